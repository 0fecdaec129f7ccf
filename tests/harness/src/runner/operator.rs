//! Operator actions during a scenario: drains and configuration changes.

use super::splits::{describe_step, points_moved};
use super::{ScenarioRunner, provider_of};
use crate::backend::BASELINE_PROXY;
use crate::clock::now_ns;
use crate::fleet_dir;
use crate::raw::MarkKind;
use crate::timeline::Icon;
use crate::wait::until_some;
use std::time::Duration;
use tidegate_domain::Fleet;

impl ScenarioRunner<'_> {
    pub(super) async fn drain(&mut self, location: &str) -> anyhow::Result<()> {
        let response = self.deployment.server.drain(location, "demo: maintenance").await?;
        for step in response.steps {
            let short: String = step.chars().take(100).collect();
            let more = if short.len() < step.len() { " …" } else { "" };
            self.log(Icon::Note, &format!("{short}{more}"));
        }
        Ok(())
    }

    pub(super) async fn drain_done(&mut self, location: &str, limit: Duration) -> anyhow::Result<()> {
        let server = self.deployment.server.clone();
        let (mut steps, mut largest) = (0_u32, 0_u64);
        let mut last = self.before.clone();
        let deadline = now_ns() + limit.as_nanos() as u64;
        loop {
            if let Ok((generation, now)) = server.splits().await {
                if now != last {
                    steps += 1;
                    largest = largest.max(points_moved(&last, &now));
                    self.log(Icon::Moved, &format!("plan {generation}: {}", describe_step(&last, &now)));
                    last = now;
                }
                let empty = !last.iter().flat_map(|s| s.shares.keys()).any(|r| r.starts_with(location));
                if empty && !last.is_empty() {
                    break;
                }
            }
            anyhow::ensure!(now_ns() < deadline, "{location} still carries traffic after {} s", limit.as_secs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let cap = u64::from(self.deployment.fleet.rules.share_cap.get());
        let (moved, share_cap) = (largest / 100, cap / 100);
        let text = format!("{location} is empty after {steps} steps of at most {moved} % each (cap: {share_cap} %)");
        self.check(&text, steps >= 2 && largest <= cap);
        let left = until_some("the drain completes", limit, || async {
            let drains = server.drains().await.ok()?;
            drains.iter().find(|d| d.location == location && d.phase == "done").map(|_| ())
        });
        let done = left.await.is_ok();
        self.mark(MarkKind::Emptied { provider: provider_of(location).to_owned() });
        self.check(&format!("{location} gets no new requests, and its open streams have ended or timed out"), done);
        Ok(())
    }

    pub(super) async fn reload(&mut self, fleet: &Fleet, why: &str) -> anyhow::Result<()> {
        let documents = fleet_dir::documents(fleet, &self.deployment.policy)?;
        fleet_dir::write(&self.deployment.paths.file("fleet"), &documents)?;
        let documents =
            documents.into_iter().map(|(name, text)| tidegate_api::Document { name, text }).collect::<Vec<_>>();
        self.deployment.server.reload(documents, why).await?;
        Ok(())
    }

    pub(super) async fn make_cheapest(&mut self, region: &str, unrestricted: bool) -> anyhow::Result<()> {
        let mut fleet = self.deployment.fleet.clone();
        fleet_dir::make_free(&mut fleet, region);
        if unrestricted {
            fleet_dir::permit_everywhere(&mut fleet);
        }
        self.changed_config = true;
        self.reload(&fleet, "demo: Belgium costs nothing").await
    }

    pub(super) async fn health_path(&mut self, path: &str) -> anyhow::Result<()> {
        let mut fleet = self.deployment.fleet.clone();
        fleet_dir::set_health_path(&mut fleet, path);
        self.changed_config = true;
        self.mark(MarkKind::LimitsChecked { checked: false });
        self.reload(&fleet, "demo: a wrong health-check path").await?;
        self.log(Icon::Fault, &format!("every health check now requests {path} and gets 404"));
        Ok(())
    }

    pub(super) async fn all_seen_down(&mut self, limit: Duration) -> anyhow::Result<()> {
        let (server, n) = (self.deployment.server.clone(), self.deployment.fleet.endpoints.len());
        until_some("every endpoint seen down", limit, || async {
            let status = server.status().await.ok()?;
            let down = server.endpoints_down().await.ok()?;
            // If the edges' passive checks report first, a mass-failure hold begins and no further endpoints are marked
            // down. What matters is that the alarm fires and the weights stay.
            let alarmed = status.alarms.iter().any(|alarm| alarm.ends_with("its traffic stays where it was"));
            (down == n || alarmed).then_some(())
        })
        .await?;
        self.log(Icon::Seen, "the probers report every endpoint as down, so an alarm fires");
        Ok(())
    }

    pub(super) async fn restore_config(&mut self) -> anyhow::Result<()> {
        let fleet = self.deployment.fleet.clone();
        self.reload(&fleet, "demo: the configuration as shipped").await?;
        self.changed_config = false;
        self.log(Icon::Act, "the original configuration is restored");
        if self.scenario == "all-down" {
            self.mark(MarkKind::LimitsChecked { checked: true });
        }
        Ok(())
    }

    /// Sets the demand and the regions' limits, each as a percentage of normal.
    pub(super) async fn demand(&mut self, percent: u64, limit_percent: u64) -> anyhow::Result<()> {
        let mut fleet = self.deployment.fleet.clone();
        fleet_dir::scale_demand(&mut fleet, percent);
        fleet_dir::scale_limits(&mut fleet, limit_percent);
        self.mark(MarkKind::LimitsScaled { percent: limit_percent });
        self.reload(&fleet, "demo: demand changes").await?;
        let rate = self.deployment.options.rate * percent / 100;
        // The baseline cannot shed, so more load on it would only slow down the host.
        for proxy in self.deployment.proxies().into_iter().filter(|p| p.name != BASELINE_PROXY) {
            self.deployment.set_rate(&proxy.name, rate).await?;
        }
        self.demand_percent = percent;
        self.log(Icon::Act, &format!("demand is {percent} % of normal: {rate} requests/s per proxy"));
        if limit_percent != 100 {
            self.log(Icon::Act, &format!("every region's safe utilisation is {limit_percent} % of its usual value"));
        }
        Ok(())
    }
}
