//! Runs scenarios on a deployment: executes each step, writes marks and narrates. Requests are counted separately by
//! `summary`, from the raw files.

mod application;
mod cells;
mod control;
mod cost;
mod degraded;
mod detection;
mod operator;
mod outage;
mod pods;
mod rollout;
mod splits;

pub(crate) use application::ApplicationDatabase;
pub(crate) use pods::follow_pods;

use crate::backend::BASELINE_PROXY;
use crate::clock::now_ns;
use crate::deployment::TestDeployment;
use crate::raw::{LineWriter, Mark, MarkKind};
use crate::run_metadata::CONTROL_SUFFIX;
use crate::scenarios::{DemoScenario, FailureMode, RAMP_TIMEOUT, Step};
use crate::server_api::Split;
use crate::starvation::StarvationMonitor;
use crate::timeline::{Icon, Timeline, split_table};
use crate::topology::ControlPlane;
use crate::wait::until_some;
use splits::{covers, describe_step};
use std::time::{Duration, Instant};

/// Peak demand, as a percentage of normal.
const PEAK_PERCENT: u64 = 110;
/// Time for a move that is due to be committed and seen.
const SETTLE_MARGIN: Duration = Duration::from_secs(2);

/// Runs scenarios one after another on a deployment.
#[derive(Debug)]
pub struct ScenarioRunner<'a> {
    pub(crate) clusters: Vec<crate::kubernetes::Cluster>,
    pub deployment: TestDeployment,
    pub(crate) cost_fixtures: Option<crate::cost_fixtures::CostFixtures>,
    pub(crate) application_database: Option<ApplicationDatabase>,
    marks: LineWriter,
    timeline: &'a Timeline,
    /// Name of the current scenario, including the suffix of a control run.
    scenario: String,
    /// Origin of the scenario's clock, usually the time of the fault.
    zero_ns: u64,
    /// Active faults.
    failing: Vec<(FailureMode, String)>,
    /// Processes that were killed and not yet restarted.
    killed: Vec<String>,
    /// Splits at the start of the run.
    original: Vec<Split>,
    /// Splits at the last [`Step::Before`].
    before: Vec<Split>,
    /// A weight differed from `before` at a time when none should move.
    moved: bool,
    /// The server's configuration differs from the original.
    changed_config: bool,
    demand_percent: u64,
    /// The generation that was current when the server was killed.
    last_generation: u64,
    http: reqwest::Client,
    /// Task that records a region's weight while a scenario watches it.
    weight_recorder: Option<tokio::task::AbortHandle>,
    starvation: StarvationMonitor,
}

impl<'a> ScenarioRunner<'a> {
    pub(crate) async fn new(deployment: TestDeployment, timeline: &'a Timeline) -> anyhow::Result<Self> {
        let marks = LineWriter::append(&deployment.options.runs.join("marks.jsonl"))?;
        let original = deployment.server.splits().await.map(|(_, s)| s).unwrap_or_default();
        let http = crate::http_client(Duration::from_millis(800))?;
        Ok(Self {
            clusters: Vec::new(),
            deployment,
            cost_fixtures: None,
            application_database: None,
            marks,
            timeline,
            scenario: String::new(),
            zero_ns: now_ns(),
            failing: Vec::new(),
            killed: Vec::new(),
            original,
            before: Vec::new(),
            moved: false,
            changed_config: false,
            demand_percent: 100,
            last_generation: 0,
            http,
            weight_recorder: None,
            starvation: StarvationMonitor::start()?,
        })
    }

    /// Records the run's metadata and runs `scenarios` in order. The deployment keeps running.
    pub async fn run_all(
        deployment: TestDeployment,
        scenarios: &[DemoScenario],
        timeline: &'a Timeline,
    ) -> anyhow::Result<Self> {
        deployment.write_metadata(&scenarios.iter().map(|scenario| scenario.name).collect::<Vec<_>>())?;
        let mut runner = Self::new(deployment, timeline).await?;
        for scenario in scenarios {
            runner.run(scenario).await;
        }
        Ok(runner)
    }

    fn mark(&self, what: MarkKind) {
        self.mark_at(now_ns(), what);
    }
    fn mark_at(&self, t_ns: u64, what: MarkKind) {
        self.marks.write(&Mark { t_ns, scenario: self.scenario.clone(), what });
    }
    /// Records an assertion as a mark, for the summary to pick up.
    pub(crate) fn check(&self, text: &str, held: bool) {
        self.timeline.log(if held { Icon::Passed } else { Icon::Failed }, text);
        self.mark(MarkKind::Claim { text: text.to_owned(), held });
    }
    /// Like [`Self::check`], for an assertion that must hold however slow the machine is.
    pub(crate) fn check_strictly(&self, text: &str, held: bool) {
        if held {
            return self.check(text, true);
        }
        self.timeline.log(Icon::Failed, text);
        self.mark(MarkKind::Violation { text: text.to_owned() });
    }
    fn log(&self, icon: Icon, text: &str) {
        self.timeline.log(icon, text);
    }

    /// Runs one scenario. A failed step is reported and ends this scenario only.
    pub(crate) async fn run(&mut self, scenario: &DemoScenario) {
        let reset_result = if scenario.name == "recovery" { Ok(()) } else { self.reset().await };
        // Voluntary moves wait for earlier ones, so the tail of the previous scenario's ramp would count against this
        // one.
        let unfinished = scenario.steps.contains(&Step::SharesSame) && self.splits().await != self.original;
        let needs_settled_plan = |s: &Step| unfinished || matches!(s, Step::Degrade(..) | Step::Apply { .. });
        let reset_result = match reset_result {
            Ok(()) if scenario.steps.iter().any(needs_settled_plan) => self.settled(RAMP_TIMEOUT).await,
            other => other,
        };
        self.timeline.title(scenario.name, scenario.headline);
        scenario.name.clone_into(&mut self.scenario);
        self.zero_ns = now_ns();
        self.mark(MarkKind::Begin);
        if let Some(fault) = not_restored(&reset_result) {
            self.check(&fault, false);
        }
        if let Some(why) = self.skip_reason(scenario) {
            self.log(Icon::Note, &format!("skipped: {why}"));
            self.mark(MarkKind::Skipped { why });
            self.mark(MarkKind::End);
            return;
        }
        for step in &scenario.steps {
            if let Err(e) = self.step(step).await {
                self.check(&format!("step {step:?} failed: {e:#}"), false);
                break;
            }
        }
        for exit in self.deployment.unexpected_exits(&self.killed) {
            self.check_strictly(&exit, false);
        }
        if let Some(recorder) = self.weight_recorder.take() {
            recorder.abort();
        }
        if let Some(delay_ms) = self.starvation.take_ms() {
            self.log(Icon::Note, &format!("this machine is starved: the harness waited {delay_ms} ms for a CPU"));
            self.mark(MarkKind::Starved { delay_ms });
        }
        self.mark(MarkKind::End);
    }

    fn skip_reason(&self, scenario: &DemoScenario) -> Option<String> {
        let on_loopback = self.deployment.network.name() == "loopback";
        let injects = |mode| scenario.steps.iter().any(|step| matches!(step, Step::Fault(fault, _) if *fault == mode));
        if on_loopback && injects(FailureMode::BlackHoled) {
            return Some("packets cannot be dropped on loopback".to_owned());
        }
        // In this mode a failing server and store respond with TCP resets.
        if on_loopback && injects(FailureMode::ReturnsErrors) && scenario.control() == ControlPlane::EachProvider {
            return Some("connections cannot be reset on loopback".to_owned());
        }
        if scenario.name == "recovery" && self.failing.is_empty() {
            return Some("nothing has failed: run an outage scenario first".to_owned());
        }
        let steered = self.deployment.proxies().iter().filter(|p| p.name != BASELINE_PROXY).count();
        if scenario.steps.iter().any(|s| matches!(s, Step::Apply { .. })) && steered < 2 {
            return Some("two proxies are needed to show that only one gets the configuration".to_owned());
        }
        None
    }

    /// Replays every decision from the server's record and checks that the output is byte-identical.
    ///
    /// The result is attributed to the last scenario, so a mismatch fails that one.
    pub(crate) async fn replay_all(&mut self) {
        self.scenario = base_name(&self.scenario).to_owned();
        let all = match self.deployment.server.decisions().await {
            Ok(all) => all,
            Err(e) => return self.check(&format!("cannot read the recorded decisions: {e:#}"), false),
        };
        let (mut same, mut other) = (0_u64, Vec::new());
        for decision in &all {
            match self.deployment.server.replay(decision.line.id).await {
                Ok(replay) if replay.same => same += 1,
                Ok(replay) => other.push(format!("{} ({} instead of {})", replay.id, replay.got, replay.expected)),
                Err(e) => other.push(format!("{} ({e:#})", decision.line.id)),
            }
        }
        if other.is_empty() {
            self.check(&format!("all {same} recorded decisions give the same result when replayed"), same > 0);
        } else {
            self.check_strictly(
                &format!("these decisions give a different result when replayed: {}", other.join(", ")),
                false,
            );
        }
    }

    /// Stops the deployment and the clusters.
    pub async fn close(self) {
        // Keep the pods serving until the load has stopped.
        let Self { clusters, deployment, .. } = self;
        deployment.close().await;
        drop(clusters);
    }

    /// Between scenarios, restores every process and waits for the original traffic split.
    pub(crate) async fn reset(&mut self) -> anyhow::Result<()> {
        let idle =
            self.failing.is_empty() && self.killed.is_empty() && !self.changed_config && self.demand_percent == 100;
        // If an earlier scenario did not restore the split, wait for it here and report any failure.
        if idle && (self.original.is_empty() || covers(&self.splits().await, &self.original)) {
            return Ok(());
        }
        "between".clone_into(&mut self.scenario);
        self.timeline.zero(now_ns());
        self.log(Icon::Act, "restoring the initial state");
        self.repair().await?;
        if self.demand_percent != 100 {
            self.demand(100, 100).await?;
        }
        if self.changed_config {
            self.restore_config().await?;
        }
        self.await_original_shares(RAMP_TIMEOUT).await
    }

    async fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::Before => (self.before, self.moved) = (self.splits().await, false),
            Step::After => {
                let after = self.splits().await;
                self.timeline.block(&split_table(&self.before, &after));
            }
            Step::Fault(fault, providers) => self.inject_fault(*fault, providers).await?,
            Step::Degrade(fault, region) => self.degrade(*fault, region).await?,
            Step::AwaitZeroWeight(region, limit) => self.await_zero_weight(region, *limit).await?,
            Step::Act(text) => {
                self.start_clock(Vec::new());
                self.log(Icon::Act, text);
            }
            Step::Verdict(limit) => self.await_verdict(*limit).await?,
            Step::Acked(limit) => self.await_acks(*limit).await?,
            Step::Watch(time) => self.watch(*time).await,
            Step::CheckAllHealthy(time) => self.check_all_healthy(*time).await?,
            Step::CheckNoFalsePositives => self.check_no_false_positives()?,
            Step::Repair => self.repair().await?,
            Step::SharesBack(limit) => {
                let back = self.await_original_shares(*limit).await;
                self.check("every region has its original share again", back.is_ok());
            }
            Step::Drain(location) => self.drain(location).await?,
            Step::DrainDone(location, limit) => self.drain_done(location, *limit).await?,
            Step::Restore(location) => {
                self.mark(MarkKind::Refilling { provider: provider_of(location).to_owned() });
                self.deployment.server.restore(location, "demo: maintenance is over").await?;
                self.log(Icon::Act, &format!("the operator puts {location} back into service"));
            }
            Step::Cheapest { region, unrestricted } => self.make_cheapest(region, *unrestricted).await?,
            Step::RestoreConfig => self.restore_config().await?,
            Step::Apply { replace } => self.apply(*replace).await?,
            Step::HealthPath(path) => self.health_path(path).await?,
            Step::AllSeenDown(limit) => self.all_seen_down(*limit).await?,
            Step::Demand(percent) => self.demand(*percent, 100).await?,
            Step::DemandOver(provider) => self.demand_over(provider).await?,
            Step::Pause(time) => self.pause(*time).await,
            Step::KillServer => self.kill_server().await,
            Step::MoveLeader { provider, store_leads } => self.move_leader_to(provider, *store_leads).await?,
            Step::KillLeader => self.kill_leader().await?,
            Step::TakenOver(limit) => self.await_takeover(*limit).await?,
            Step::AwaitSingleLeader(limit) => self.await_single_leader(*limit).await?,
            Step::RollingRestart => self.rolling_restart().await?,
            Step::ServerBack(limit) => self.server_back(*limit).await?,
            Step::RestartEdge => self.restart_edge().await?,
            Step::Cost(cost_step) => self.cost_step(cost_step).await?,
            Step::Pods(step) => self.pod_step(step).await?,
            Step::Application(step) => self.application_step(*step).await?,
            Step::Cells(scenario) => self.cell_scenario(*scenario).await?,
            Step::Control => self.begin_control_run(),
            Step::SharesSame => {
                let now = self.splits().await;
                let same = now == self.before && !now.is_empty() && !self.moved;
                self.check("no weight has moved", same);
            }
            Step::CarriesWithin { class, region, limit } => {
                let what = format!("{region} serves {class}");
                let found =
                    until_some(&what, *limit, || async { (self.share(class, region).await > 0).then_some(()) }).await;
                self.check(&format!("without the rule {what}, so violations are detectable"), found.is_ok());
            }
            Step::Carries { class, region, expected } => self.carries(class, region, *expected).await,
        }
        Ok(())
    }

    /// Raises demand, and lowers the regions' limits until those that remain without `provider` cannot carry it. Raising
    /// demand alone would take more CPU than a small host has.
    async fn demand_over(&mut self, provider: &str) -> anyhow::Result<()> {
        let left = |r: &&crate::topology::Region| r.provider != provider;
        let capacity: u64 = self.deployment.topology.regions.iter().filter(left).map(|r| r.safe_milli_rps).sum();
        let declared: u64 = self.deployment.fleet.classes.iter().flat_map(|c| &c.demand).map(|d| d.load.0).sum();
        // Exceed the remaining capacity only slightly. High-priority classes cannot go everywhere, so a larger
        // excess would shed them too.
        self.demand(PEAK_PERCENT, declared * PEAK_PERCENT * 100 / (capacity * 101).max(1)).await
    }

    /// Keeps the load running, and checks several times a second whether a weight has moved.
    async fn watch(&mut self, time: Duration) {
        let end = tokio::time::Instant::now() + time;
        let mut ticks = crate::clock::ticks(Duration::from_millis(250));
        while tokio::time::timeout_at(end, ticks.tick()).await.is_ok() {
            // While the server is down there is no response, and nothing moves.
            if let Ok(Ok((_, now))) = tokio::time::timeout_at(end, self.deployment.server.splits()).await {
                self.moved |= now != self.before;
            }
        }
    }

    /// Starts the scenario's clock, and records that these providers or regions fail now.
    fn start_clock(&mut self, providers: Vec<String>) {
        self.zero_ns = now_ns();
        self.timeline.zero(self.zero_ns);
        self.mark_at(self.zero_ns, MarkKind::Fault { providers });
    }

    async fn splits(&self) -> Vec<Split> {
        self.deployment.server.splits().await.map(|(_, s)| s).unwrap_or_default()
    }

    /// Waits until every region has at least 90% of its original share.
    async fn await_original_shares(&mut self, limit: Duration) -> anyhow::Result<()> {
        let (original, server) = (self.original.clone(), self.deployment.server.clone());
        let mut last: Vec<Split> = Vec::new();
        let timeline = self.timeline;
        let deadline = now_ns() + limit.as_nanos() as u64;
        loop {
            if let Ok((generation, now)) = server.splits().await {
                if !last.is_empty() && now != last {
                    timeline.log(Icon::Moved, &format!("plan {generation}: {}", describe_step(&last, &now)));
                }
                if covers(&now, &original) {
                    return Ok(());
                }
                last = now;
            }
            anyhow::ensure!(now_ns() < deadline, "the original shares were not back within {} s", limit.as_secs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until everything has been healthy, and the plan unchanged, for longer than any remaining move can wait. Until
    /// the original split is back exactly, the rest of a failback may be waiting for the dwell time.
    async fn settled(&self, limit: Duration) -> anyhow::Result<()> {
        let (server, rules, began) = (self.deployment.server.clone(), &self.deployment.fleet.rules, Instant::now());
        let (mut last, mut since, mut wait) = (0, began, rules.settle);
        while since.elapsed() < Duration::from_millis(wait.0) + SETTLE_MARGIN {
            if let Ok((generation, splits)) = server.splits().await
                && (generation != last || server.status().await.is_ok_and(|status| !status.unhealthy.is_empty()))
            {
                wait = if splits == self.original { rules.settle } else { rules.settle.max(rules.min_dwell) };
                (last, since) = (generation, Instant::now());
            }
            anyhow::ensure!(began.elapsed() < limit, "the fleet has not settled after {} s", limit.as_secs());
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }

    fn begin_control_run(&mut self) {
        self.mark(MarkKind::End);
        self.scenario.push_str(CONTROL_SUFFIX);
        self.mark(MarkKind::Begin);
    }

    /// The weight of `region` for `class` in basis points, summed over all client groups.
    async fn share(&self, class: &str, region: &str) -> u64 {
        let splits = self.splits().await;
        let class = format!("{}/{class}", self.deployment.fleet.services[0].name);
        splits.iter().filter(|s| s.class == class).filter_map(|s| s.shares.get(region)).sum()
    }

    async fn carries(&self, class: &str, region: &str, expected: bool) {
        let share = self.share(class, region).await;
        let text = if expected {
            format!("{region} serves the class `{class}`")
        } else {
            format!("{region} serves no `{class}` traffic")
        };
        self.check(&text, (share > 0) == expected);
    }
}

/// Strips the control run suffix from a scenario name.
fn base_name(scenario: &str) -> &str {
    scenario.strip_suffix(CONTROL_SUFFIX).unwrap_or(scenario)
}

/// The violation to report if the deployment was not restored before a scenario.
fn not_restored(reset_result: &anyhow::Result<()>) -> Option<String> {
    reset_result.as_ref().err().map(|e| format!("the deployment was not back to normal when the scenario began: {e:#}"))
}

fn provider_of(region: &str) -> &str {
    region.split('/').next().unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_reset_fails_the_next_scenario() {
        assert_eq!(not_restored(&Ok(())), None);
        let violation = not_restored(&Err(anyhow::anyhow!("not within 120 s")));
        assert!(violation.is_some_and(|s| s.contains("not within 120 s")));
        assert_eq!(base_name("forbidden-cheapest/control"), "forbidden-cheapest");
        assert_eq!(base_name("recovery"), "recovery");
    }
}
