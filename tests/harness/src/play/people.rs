//! Operator actions during a scenario: drains and configuration changes.

use super::splits::{points_moved, step_in_words};
use super::{Player, provider_of};
use crate::backend::ANCHOR;
use crate::clock::now_ns;
use crate::fleet_dir;
use crate::process::until;
use crate::raw::MarkKind;
use crate::timeline::Icon;
use std::time::Duration;
use tidegate_domain::Fleet;

impl Player<'_> {
    pub(super) async fn drain(&mut self, place: &str) -> anyhow::Result<()> {
        let answer = self.cast.server.drain(place, "demo: maintenance").await?;
        for step in answer.steps {
            let short: String = step.chars().take(100).collect();
            let more = if short.len() < step.len() { " …" } else { "" };
            self.say(Icon::Note, &format!("{short}{more}"));
        }
        Ok(())
    }

    pub(super) async fn drain_done(&mut self, place: &str, bound: Duration) -> anyhow::Result<()> {
        let server = self.cast.server.clone();
        let (mut steps, mut widest) = (0_u32, 0_u64);
        let mut last = self.before.clone();
        let deadline = now_ns() + u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX / 2);
        loop {
            if let Ok((generation, now)) = server.splits().await {
                if now != last {
                    steps += 1;
                    widest = widest.max(points_moved(&last, &now));
                    self.say(Icon::Moved, &format!("plan {generation}: {}", step_in_words(&last, &now)));
                    last = now;
                }
                let empty = !last.iter().flat_map(|s| s.shares.keys()).any(|r| r.starts_with(place));
                if empty && !last.is_empty() {
                    break;
                }
            }
            anyhow::ensure!(now_ns() < deadline, "{place} still carries traffic after {} s", bound.as_secs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let cap = u64::from(self.cast.fleet.rules.share_cap.get());
        let text = format!(
            "{place} is empty after {steps} steps; the largest moved {} percentage points (cap: {})",
            widest / 100,
            cap / 100
        );
        self.claim(&text, steps >= 2 && widest <= cap);
        let left = until("the drain completes", bound, || async {
            let drains = server.drains().await.ok()?;
            drains.iter().find(|d| d.place == place && d.phase == "done").map(|_| ())
        });
        let done = left.await.is_ok();
        self.mark(MarkKind::Emptied { provider: provider_of(place).to_owned() });
        self.claim(&format!("{place} receives no new requests, and its streams have ended or their grace period is over"), done);
        Ok(())
    }

    pub(super) async fn reload(&mut self, fleet: &Fleet, why: &str) -> anyhow::Result<()> {
        let documents = fleet_dir::documents(fleet, &self.cast.policy)?;
        fleet_dir::write(&self.cast.paths.file("fleet"), &documents)?;
        let documents =
            documents.into_iter().map(|(name, text)| tidegate_api::Document { name, text }).collect::<Vec<_>>();
        self.cast.server.reload(documents, why).await?;
        Ok(())
    }

    pub(super) async fn cheapest(&mut self, region: &str, lawless: bool) -> anyhow::Result<()> {
        let mut fleet = self.cast.fleet.clone();
        fleet_dir::free(&mut fleet, region);
        if lawless {
            fleet_dir::permit_everywhere(&mut fleet);
        }
        self.changed_config = true;
        self.reload(&fleet, "demo: Belgium costs nothing").await
    }

    pub(super) async fn health_path(&mut self, path: &str) -> anyhow::Result<()> {
        let mut fleet = self.cast.fleet.clone();
        fleet_dir::health_path(&mut fleet, path);
        self.changed_config = true;
        self.mark(MarkKind::LimitsJudged { judged: false });
        self.reload(&fleet, "demo: a wrong health-check path").await?;
        self.say(Icon::Fault, &format!("every health check now requests {path} and gets 404"));
        Ok(())
    }

    pub(super) async fn all_seen_down(&mut self, bound: Duration) -> anyhow::Result<()> {
        let (server, n) = (self.cast.server.clone(), self.cast.fleet.endpoints.len());
        until("every endpoint seen down", bound, || async {
            let status = server.status().await.ok()?;
            let down = server.endpoints_down().await.ok()?;
            // If the edges' passive checks report first, a mass-failure hold begins and no further endpoints are marked
            // down. What matters is that the alarm fires and the weights stay.
            let held = |alarm: &String| {
                ["weights are held", "the earlier weights stay"].iter().any(|w| alarm.ends_with(w))
            };
            let alarmed = status.alarms.iter().any(held);
            (down == n || alarmed).then_some(())
        })
        .await?;
        self.say(Icon::Seen, "the probers report everything down; the alarm is firing");
        Ok(())
    }

    pub(super) async fn config_back(&mut self) -> anyhow::Result<()> {
        let fleet = self.cast.fleet.clone();
        self.reload(&fleet, "demo: the configuration as shipped").await?;
        self.changed_config = false;
        self.say(Icon::Act, "the original configuration is restored");
        if self.story == "all-down" {
            self.mark(MarkKind::LimitsJudged { judged: true });
        }
        Ok(())
    }

    pub(super) async fn demand(&mut self, per_cent: u64) -> anyhow::Result<()> {
        let mut fleet = self.cast.fleet.clone();
        fleet_dir::demand_times(&mut fleet, per_cent);
        self.reload(&fleet, "demo: demand changes").await?;
        let rate = self.cast.options.rate * per_cent / 100;
        // The baseline cannot shed, so more load on it would only slow down the host.
        for proxy in self.cast.proxies().into_iter().filter(|p| p.name != ANCHOR) {
            self.cast.pace(&proxy.name, rate).await?;
        }
        self.demand_per_cent = per_cent;
        self.say(Icon::Act, &format!("demand is {per_cent} % of normal: {rate} requests/s through each proxy"));
        Ok(())
    }
}
