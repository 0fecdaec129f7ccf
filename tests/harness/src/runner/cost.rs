//! Steps and narration of the cost scenarios. `summary` evaluates the results.

use super::ScenarioRunner;
use crate::clock::now_ns;
use crate::cost_fixtures::{CostFixtures, set_spot};
use crate::databases::scenarios::outcome::DatabaseOutcome;
use crate::databases::{ALL_PROCESSES, WriteEvidence, output};
use crate::fleet_dir::US_REGIONS;
use crate::raw::{MarkKind, ServerLine};
use crate::scenarios::cost::{CLASS, CostStep, PAYROLL, POOL};
use crate::scenarios::{DemoScenario, FailureMode};
use crate::server_api::{ApiClient, EventLog, Split};
use crate::timeline::{Icon, Timeline};
use crate::wait::until_some;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tidegate_api::{CostDecisionLine, CostExplanation, CostFeeds};
use tidegate_domain::{Bps, Millis, PicoDollars};

const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Azure's eviction notice for a spot instance, in seconds.
const NOTICE_SECONDS: u64 = 30;

impl ScenarioRunner<'_> {
    /// Runs a scenario while narrating cost decisions.
    pub(crate) async fn run_cost_scenario(&mut self, scenario: &DemoScenario) {
        let (server, event_log, timeline) =
            (self.deployment.server.clone(), self.deployment.event_log.clone(), self.timeline);
        tokio::select! {
            () = self.run(scenario) => {}
            never = super::follow_pods(&server, timeline) => match never {},
            never = follow_cost_decisions(&server, &event_log, timeline) => match never {},
        }
    }

    fn cost_fixtures(&mut self) -> Result<&mut CostFixtures> {
        self.cost_fixtures.as_mut().context("this deployment has no feeds")
    }

    pub(super) async fn cost_step(&mut self, step: &CostStep) -> Result<()> {
        match step {
            CostStep::AwaitPrices => {
                let fresh = |all: &CostFeeds| all.pools.iter().all(|pool| !pool.stale);
                let poll = || async { self.deployment.server.get("/v1/cost/feeds").await.ok().filter(fresh) };
                until_some("every pool has fresh data", STEP_TIMEOUT, poll).await?;
            }
            CostStep::AzurePrice(1) => {
                set_spot(&self.cost_fixtures()?.feeds, "azure", 1);
                self.log(Icon::Act, "Azure's spot price is back to normal");
            }
            CostStep::AzurePrice(times) => {
                set_spot(&self.cost_fixtures()?.feeds, "azure", *times);
                self.mark(MarkKind::Spiked);
                self.log(Icon::Fault, &format!("Azure's spot price jumps to {times} times its normal value"));
            }
            CostStep::AwaitMove => {
                let left = || async {
                    tokio::time::sleep(Duration::from_millis(250)).await;
                    let has_left = |split: &Split| !split.shares.is_empty() && !split.shares.contains_key(POOL);
                    self.splits().await.into_iter().find(|split| split.class == CLASS && has_left(split))
                };
                until_some("the class leaves the expensive pool", Duration::from_secs(120), left).await?;
            }
            CostStep::Show(command_line) => self.timeline.block(&self.tidegate(command_line).await?),
            CostStep::Storm(seconds) => self.storm(seconds).await?,
            CostStep::KillRegion => self.kill_region().await?,
            CostStep::AwaitPromotion => self.await_promotion().await?,
            CostStep::Explain => {
                let id = self.cost_fixtures()?.decision;
                let explained = self.tidegate(&format!("explain decision {id}")).await?;
                // Omit the tables, which have a line for every class, region and vote.
                let head = explained.lines().take_while(|line| line.starts_with("decision") || line.starts_with("  "));
                self.timeline.block(&head.chain(["…"]).collect::<Vec<_>>().join("\n"));
                self.timeline.block(&self.tidegate(&format!("replay {id}")).await?);
            }
        }
        Ok(())
    }

    async fn tidegate(&self, command_line: &str) -> Result<String> {
        let api = self.deployment.topology.servers[0].api;
        let mut command =
            tokio::process::Command::from(self.deployment.paths.cli([api], &self.deployment.secrets.token_file)?);
        let printed = output(command.args(command_line.split(' '))).await;
        self.timeline.table_command(&format!("tidegate {command_line}"));
        printed
    }

    async fn storm(&mut self, seconds: &[u64]) -> Result<()> {
        let (begun, machines) = (tokio::time::Instant::now(), self.deployment.machines(POOL));
        let notice_and_kill =
            |(at, name): (&u64, String)| [(*at, false, name.clone()), (at + NOTICE_SECONDS, true, name)];
        let mut events: Vec<_> = seconds.iter().zip(machines).flat_map(notice_and_kill).collect();
        events.sort();
        for (at, is_kill, endpoint) in events {
            tokio::time::sleep_until(begun + Duration::from_secs(at)).await;
            if is_kill {
                self.kill(&[format!("backend {endpoint}"), format!("watcher {endpoint}")]).await;
                self.log(Icon::Fault, &format!("{endpoint} is killed"));
                self.mark(MarkKind::Evicted { endpoint });
            } else {
                self.cost_fixtures()?.feeds.evict(&endpoint, Millis(NOTICE_SECONDS * 1_000));
                self.log(Icon::Fault, &format!("{endpoint} receives an eviction notice"));
                self.mark(MarkKind::Noticed { endpoint });
            }
        }
        Ok(())
    }

    async fn kill(&mut self, names: &[String]) {
        self.deployment.kill(names).await;
        self.killed.extend_from_slice(names);
    }

    async fn kill_region(&mut self) -> Result<()> {
        let (region, fleet) = (US_REGIONS[0], &self.deployment.fleet);
        let probers = fleet.vantages.iter().filter(|v| fleet.regions[v.region.at()].name.to_string() == region);
        let mut affected: Vec<String> =
            probers.map(|v| format!("prober {}", v.name)).chain([format!("backend {region}")]).collect();
        affected.extend(self.deployment.cluster_processes(region));
        self.start_clock(vec![region.to_owned()]);
        self.kill(&affected).await;
        for cluster in self.clusters.extract_if(.., |cluster| cluster.region == region) {
            let text = format!("{}: its control plane, nodes, gateways and agent are killed", cluster.name);
            self.timeline.log_at(self.zero_ns, Icon::Fault, &text);
        }
        self.cost_fixtures()?.database.as_mut().context("no database")?.1.members[0].kill(ALL_PROCESSES).await;
        self.failing.push((FailureMode::Refused, region.to_owned()));
        let text = format!("{region}: backends, prober and the database's primary are killed");
        self.timeline.log_at(self.zero_ns, Icon::Fault, &text);
        let t_ns = until_some("the verdict", STEP_TIMEOUT, || async {
            self.deployment.event_log.provider_down(region, self.zero_ns)
        })
        .await?;
        self.deployment.event_log.write(&ServerLine::Verdict { t_ns, provider: region.to_owned(), down: true });
        self.timeline.log_at(t_ns, Icon::Seen, &format!("verdict: {region} is down"));
        self.await_acks(STEP_TIMEOUT).await?;
        self.cost_fixtures()?.decision = self.deployment.server.status().await?.decision.context("no decision")?.id;
        Ok(())
    }

    async fn await_promotion(&mut self) -> Result<()> {
        let (load, db) =
            self.cost_fixtures.as_ref().and_then(|fixtures| fixtures.database.as_ref()).context("no database")?;
        let new_primary = db.await_first_commit(load, self.timeline).await.with_context(|| db.logs())?;
        let reported = db.wait_for("the promotion is reported", |line| {
            line.last_promotion.as_ref().is_some_and(|p| p.to == new_primary.name)
        });
        let (promotion, evidence) = (reported.await?.last_promotion, WriteEvidence::gather(db, load).await?);
        DatabaseOutcome { fault_ns: self.zero_ns, promotion, evidence, ..DatabaseOutcome::default() }
            .write(&self.deployment.options.runs, PAYROLL)
    }
}

/// The conclusion of a cost evaluation, without the figures, which change at every tick.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Conclusion {
    outcome: String,
    regions: Vec<String>,
}

impl Conclusion {
    fn of(decision: &CostDecisionLine) -> Self {
        // Both outcomes mean that the saving has not lasted long enough, and have the same summary.
        let outcome = if decision.outcome == "regret" { "evidence" } else { decision.outcome.as_str() };
        let regions = decision.goal.iter().map(|share| share.region.clone()).collect();
        Self { outcome: outcome.to_owned(), regions }
    }
}

/// Records every cost decision. Narrates every move, plus the shares of [`CLASS`] and each of its refusals once.
async fn follow_cost_decisions(server: &ApiClient, event_log: &EventLog, timeline: &Timeline) -> Infallible {
    let mut last = BTreeMap::new();
    let mut last_summary = String::new();
    let mut last_narrated = None;
    loop {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let Ok(all) = server.get::<CostExplanation>("/v1/cost/explain/payroll").await else { continue };
        for breakdown in all.breakdowns {
            let (Some(decision), t_ns) = (breakdown.decision, now_ns()) else { continue };
            let (class, group, hourly_micros) = (breakdown.class, breakdown.group, breakdown.hourly_micros);
            let label = group.as_ref().map_or_else(|| class.clone(), |group| format!("{class} for {group}"));
            let before = last.insert(label.clone(), (decision.clone(), hourly_micros));
            let changed = before.as_ref().is_none_or(|(was, _)| was.outcome != decision.outcome);
            if before == Some((decision.clone(), hourly_micros)) {
                continue;
            }
            if decision.outcome == "moves" && changed {
                timeline.log(Icon::Moved, &format!("{label}: {}", decision.message));
                if class == CLASS {
                    last_narrated = None;
                }
            } else if class == CLASS && decision.outcome != "moves" {
                // Each client group has an evaluation of its own, so compare with this group's and with the last line.
                let conclusion = Conclusion::of(&decision);
                let is_new = before.as_ref().is_none_or(|(was, _)| Conclusion::of(was) != conclusion);
                if is_new && last_narrated.as_ref() != Some(&conclusion) {
                    timeline.log(Icon::Seen, &format!("{label}: {}", decision.summary));
                    last_narrated = Some(conclusion);
                }
            }
            let serving = breakdown.regions.iter().filter(|region| region.share_bps > 0);
            let shares =
                serving.map(|region| format!("{} in {}", Bps::clamped(region.share_bps.into()), region.region));
            let cost = PicoDollars(i128::from(hourly_micros) * 1_000_000);
            let summary = format!("{label} costs {cost} per hour: {}", shares.collect::<Vec<_>>().join(", "));
            if class == CLASS && summary != last_summary {
                timeline.log(Icon::Note, &summary);
                last_summary = summary;
            }
            event_log.write(&ServerLine::CostDecided { t_ns, class, group, hourly_micros, decision });
        }
    }
}
