//! Runs scenarios on a deployment: executes each step, writes marks and narrates. Requests are counted separately by
//! `summary`, from the raw files.

mod ailing;
mod control;
mod outage;
mod people;
mod pods;
mod priced;
mod rollout;
mod senses;
mod splits;

pub(crate) use pods::follow_pods;

use crate::backend::ANCHOR;
use crate::cast::Cast;
use crate::clock::now_ns;
use crate::process::until;
use crate::raw::{Lines, Mark, MarkKind};
use crate::server_api::Split;
use crate::stories::{Fault, Step, Story};
use crate::summary::CONTROL;
use crate::timeline::{Icon, Timeline, split_table};
use crate::topology::ControlPlane;
use splits::{covers, step_in_words};
use std::time::{Duration, Instant};

/// Longer than the fleet's settle time of 10 s.
const SETTLED: Duration = Duration::from_secs(12);

/// Runs scenarios one after another on a deployment.
#[derive(Debug)]
pub(crate) struct Player<'a> {
    /// Clusters of a Kubernetes scenario.
    pub clusters: Vec<crate::kubernetes::Cluster>,
    pub cast: Cast,
    /// Fixtures of a cost scenario.
    pub props: Option<crate::priced::Props>,
    marks: Lines,
    timeline: &'a Timeline,
    /// Name of the current scenario, including the suffix of a control run.
    story: String,
    zero_ns: u64,
    /// Active faults.
    failing: Vec<(Fault, String)>,
    /// Processes that were killed and not yet restarted.
    killed: Vec<String>,
    /// Splits at the start of the run.
    original: Vec<Split>,
    before: Vec<Split>,
    /// A weight differed from `before` at a time when none should move.
    moved: bool,
    /// The server's configuration differs from the original.
    changed_config: bool,
    demand_per_cent: u64,
    /// The generation that was current when the server was killed.
    last_generation: u64,
    http: reqwest::Client,
    /// Task that records a region's weight while a scenario watches it.
    scales: Option<tokio::task::AbortHandle>,
}

impl<'a> Player<'a> {
    pub(crate) async fn new(cast: Cast, timeline: &'a Timeline) -> anyhow::Result<Self> {
        let marks = Lines::append(&cast.options.runs.join("marks.jsonl"))?;
        let original = cast.server.splits().await.map(|(_, s)| s).unwrap_or_default();
        let http = reqwest::Client::builder().timeout(Duration::from_millis(800)).no_proxy().build()?;
        Ok(Self {
            clusters: Vec::new(),
            cast,
            props: None,
            marks,
            timeline,
            story: String::new(),
            zero_ns: now_ns(),
            failing: Vec::new(),
            killed: Vec::new(),
            original,
            before: Vec::new(),
            moved: false,
            changed_config: false,
            demand_per_cent: 100,
            last_generation: 0,
            http,
            scales: None,
        })
    }

    fn mark(&self, what: MarkKind) {
        self.mark_at(now_ns(), what);
    }
    fn mark_at(&self, t_ns: u64, what: MarkKind) {
        self.marks.write(&Mark { t_ns, story: self.story.clone(), what });
    }
    /// Records an assertion as a mark, for the summary to pick up.
    pub(crate) fn claim(&self, text: &str, held: bool) {
        self.timeline.say(if held { Icon::Held } else { Icon::Broken }, text);
        self.mark(MarkKind::Claim { text: text.to_owned(), held });
    }
    fn say(&self, icon: Icon, text: &str) {
        self.timeline.say(icon, text);
    }

    /// Runs one scenario. A failed step is reported and ends this scenario only.
    pub(crate) async fn play(&mut self, story: &Story) {
        let whole = if story.name == "recovery" { Ok(()) } else { self.make_whole().await };
        // Voluntary moves wait for earlier ones, so the tail of the previous scenario's ramp would count against this
        // one.
        let wants_calm = |s: &Step| matches!(s, Step::Ail(..) | Step::Apply { .. });
        let whole = match whole {
            Ok(()) if story.steps.iter().any(wants_calm) => self.settled(Duration::from_secs(120)).await,
            other => other,
        };
        self.timeline.title(story.name, story.headline);
        story.name.clone_into(&mut self.story);
        self.zero_ns = now_ns();
        self.mark(MarkKind::Begin);
        if let Some(fault) = not_restored(&whole) {
            self.claim(&fault, false);
        }
        if let Some(why) = self.cannot(story) {
            self.say(Icon::Note, &format!("skipped: {why}"));
            self.mark(MarkKind::Skipped { why });
            self.mark(MarkKind::End);
            return;
        }
        for step in &story.steps {
            if let Err(e) = self.step(step).await {
                self.claim(&format!("{step:?}: {e:#}"), false);
                break;
            }
        }
        for stray in self.cast.strays(&self.killed) {
            self.claim(&stray, false);
        }
        if let Some(scales) = self.scales.take() {
            scales.abort();
        }
        self.mark(MarkKind::End);
    }

    fn cannot(&self, story: &Story) -> Option<String> {
        let holed = story.steps.iter().any(|s| matches!(s, Step::Fault(Fault::BlackHoled, _)));
        if holed && self.cast.network.name() == "loopback" {
            return Some("packets cannot be dropped on loopback".to_owned());
        }
        // In this mode a failing server and store respond with TCP resets.
        let errs = story.steps.iter().any(|s| matches!(s, Step::Fault(Fault::Erring, _)));
        if errs && story.control() == ControlPlane::EachProvider && self.cast.network.name() == "loopback" {
            return Some("connections cannot be reset on loopback".to_owned());
        }
        if story.name == "recovery" && self.failing.is_empty() {
            return Some("nothing has failed: run an outage scenario first".to_owned());
        }
        let steered = self.cast.proxies().iter().filter(|p| p.name != ANCHOR).count();
        if story.steps.iter().any(|s| matches!(s, Step::Apply { .. })) && steered < 2 {
            return Some("two proxies are needed to show that only one gets the configuration".to_owned());
        }
        None
    }

    /// Replays every decision from the server's record and checks that the output is byte-identical.
    ///
    /// The result is attributed to the last scenario, so a mismatch fails that one.
    pub(crate) async fn replay_all(&mut self) {
        self.story = main_of(&self.story).to_owned();
        let all = match self.cast.server.decisions().await {
            Ok(all) => all,
            Err(e) => return self.claim(&format!("the decisions can be read: {e:#}"), false),
        };
        let (mut same, mut other) = (0_u64, Vec::new());
        for decision in &all {
            match self.cast.server.replay(decision.line.id).await {
                Ok(replay) if replay.same => same += 1,
                Ok(replay) => other.push(format!("{} ({} instead of {})", replay.id, replay.got, replay.expected)),
                Err(e) => other.push(format!("{} ({e:#})", decision.line.id)),
            }
        }
        if other.is_empty() {
            self.claim(&format!("replaying {same} recorded decisions gives identical bytes"), same > 0);
        } else {
            self.claim(&format!("replay differs for: {}", other.join(", ")), false);
        }
    }

    /// Stops the deployment and the clusters.
    pub(crate) async fn close(self) {
        // Keep the pods serving until the load has stopped.
        let Self { clusters, cast, .. } = self;
        cast.close().await;
        drop(clusters);
    }

    /// Between scenarios, restores every process and waits for the original traffic split.
    pub(crate) async fn make_whole(&mut self) -> anyhow::Result<()> {
        let idle =
            self.failing.is_empty() && self.killed.is_empty() && !self.changed_config && self.demand_per_cent == 100;
        // If an earlier scenario did not restore the split, wait for it here and report any failure.
        if idle && (self.original.is_empty() || covers(&self.splits().await, &self.original)) {
            return Ok(());
        }
        "between".clone_into(&mut self.story);
        self.timeline.zero(now_ns());
        self.say(Icon::Act, "restoring the initial state");
        self.repair().await?;
        if self.demand_per_cent != 100 {
            self.demand(100).await?;
        }
        if self.changed_config {
            self.config_back().await?;
        }
        self.shares_back(Duration::from_secs(120)).await
    }

    async fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::Before => (self.before, self.moved) = (self.splits().await, false),
            Step::After => {
                let after = self.splits().await;
                self.timeline.block(&split_table(&self.before, &after));
            }
            Step::Fault(fault, providers) => self.fault(*fault, providers).await?,
            Step::Ail(fault, region) => self.ail(*fault, region).await?,
            Step::Leaves(region, bound) => self.leaves(region, *bound).await?,
            Step::Act(text) => self.act(text),
            Step::Verdict(bound) => self.verdict(*bound).await?,
            Step::Acked(bound) => self.acked(*bound).await?,
            Step::Watch(time) => self.watch(*time).await,
            Step::AllIsWell(time) => self.all_is_well(*time).await?,
            Step::OnlyTheDead => self.only_the_dead()?,
            Step::Repair => self.repair().await?,
            Step::SharesBack(bound) => {
                let back = self.shares_back(*bound).await;
                self.claim("every region carries its share again", back.is_ok());
            }
            Step::Drain(place) => self.drain(place).await?,
            Step::DrainDone(place, bound) => self.drain_done(place, *bound).await?,
            Step::Restore(place) => {
                self.mark(MarkKind::Refilling { provider: provider_of(place).to_owned() });
                self.cast.server.restore(place, "demo: maintenance is over").await?;
                self.say(Icon::Act, &format!("{place} is restored by the operator"));
            }
            Step::Cheapest { region, lawless } => self.cheapest(region, *lawless).await?,
            Step::ConfigBack => self.config_back().await?,
            Step::Apply { forgets } => self.apply(*forgets).await?,
            Step::HealthPath(path) => self.health_path(path).await?,
            Step::AllSeenDown(bound) => self.all_seen_down(*bound).await?,
            Step::Demand(per_cent) => self.demand(*per_cent).await?,
            Step::DemandOver(provider) => {
                let left = |r: &&crate::topology::Region| r.provider != *provider;
                let room: u64 = self.cast.topology.regions.iter().filter(left).map(|r| r.safe_milli_rps).sum();
                let declared: u64 = self.cast.fleet.classes.iter().flat_map(|c| &c.demand).map(|d| d.load.0).sum();
                // Exceed the remaining capacity only slightly. High-priority classes cannot go everywhere, so a larger
                // excess would shed them too.
                self.demand((room * 102).div_ceil(declared.max(1))).await?;
            }
            Step::Pause(time) => self.pause(*time).await,
            Step::KillServer => self.kill_server().await,
            Step::DriveFrom { provider, store_leads } => self.drive_from(provider, *store_leads).await?,
            Step::KillDriver => self.kill_driver().await?,
            Step::TakenOver(bound) => self.taken_over(*bound).await?,
            Step::OneDrives(bound) => self.one_drives(*bound).await?,
            Step::RenewAll => self.renew_all().await?,
            Step::ServerBack(bound) => self.server_back(*bound).await?,
            Step::RestartEdge => self.restart_edge().await?,
            Step::Money(turn) => self.turn(turn).await?,
            Step::Pods(step) => self.pod_step(step).await?,
            Step::Control => self.control(),
            Step::SharesSame => {
                let now = self.splits().await;
                let same = now == self.before && !now.is_empty() && !self.moved;
                self.claim("no weight has moved", same);
            }
            Step::CarriesWithin { class, region, bound } => {
                let what = format!("{region} serves {class}");
                let found =
                    until(&what, *bound, || async { (self.share(class, region).await > 0).then_some(()) }).await;
                self.claim(&format!("without the rule, {what}, which exercises the counter"), found.is_ok());
            }
            Step::Carries { class, region, something } => self.carries(class, region, *something).await,
        }
        Ok(())
    }

    /// Starts the scenario's clock without injecting a fault.
    fn act(&mut self, text: &str) {
        self.start_clock();
        self.say(Icon::Act, text);
        self.mark_at(self.zero_ns, MarkKind::Fault { providers: Vec::new() });
    }

    /// Keeps the load running, and checks several times a second whether a weight has moved.
    async fn watch(&mut self, time: Duration) {
        let end = tokio::time::Instant::now() + time;
        let mut ticks = tokio::time::interval(Duration::from_millis(250));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while tokio::time::timeout_at(end, ticks.tick()).await.is_ok() {
            // While the server is down there is no response, and nothing moves.
            if let Ok(Ok((_, now))) = tokio::time::timeout_at(end, self.cast.server.splits()).await {
                self.moved |= now != self.before;
            }
        }
    }

    fn start_clock(&mut self) {
        self.zero_ns = now_ns();
        self.timeline.zero(self.zero_ns);
    }

    async fn splits(&self) -> Vec<Split> {
        self.cast.server.splits().await.map(|(_, s)| s).unwrap_or_default()
    }

    /// Waits until every region has at least 90% of its original share.
    async fn shares_back(&mut self, bound: Duration) -> anyhow::Result<()> {
        let (original, server) = (self.original.clone(), self.cast.server.clone());
        let mut last: Vec<Split> = Vec::new();
        let timeline = self.timeline;
        let deadline = now_ns() + u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX / 2);
        loop {
            if let Ok((generation, now)) = server.splits().await {
                if !last.is_empty() && now != last {
                    timeline.say(Icon::Moved, &format!("plan {generation}: {}", step_in_words(&last, &now)));
                }
                if covers(&now, &original) {
                    return Ok(());
                }
                last = now;
            }
            anyhow::ensure!(now_ns() < deadline, "not within {} s", bound.as_secs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the plan has been unchanged for slightly longer than the settle time.
    async fn settled(&self, bound: Duration) -> anyhow::Result<()> {
        let (server, began) = (self.cast.server.clone(), Instant::now());
        let (mut last, mut since) = (0, began);
        while since.elapsed() < SETTLED {
            if let Ok((generation, _)) = server.splits().await
                && generation != last
            {
                (last, since) = (generation, Instant::now());
            }
            anyhow::ensure!(began.elapsed() < bound, "the plan is still changing after {} s", bound.as_secs());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    fn control(&mut self) {
        self.mark(MarkKind::End);
        self.story.push_str(CONTROL);
        self.mark(MarkKind::Begin);
    }

    /// Basis points of `class` at `region`, all client groups together.
    async fn share(&self, class: &str, region: &str) -> u64 {
        let splits = self.splits().await;
        let of = |s: &&Split| s.class.rsplit('/').next() == Some(class);
        splits.iter().filter(of).filter_map(|s| s.shares.get(region)).sum()
    }

    async fn carries(&self, class: &str, region: &str, something: bool) {
        let share = self.share(class, region).await;
        let text =
            if something { format!("{region} serves {class}") } else { format!("{region} serves no {class} traffic") };
        self.claim(&text, (share > 0) == something);
    }
}

/// Strips the control run suffix from a scenario name.
fn main_of(story: &str) -> &str {
    story.strip_suffix(CONTROL).unwrap_or(story)
}

/// The violation to report if the deployment was not restored before a scenario.
fn not_restored(whole: &anyhow::Result<()>) -> Option<String> {
    whole.as_ref().err().map(|e| format!("the deployment was not back to normal when the scenario began: {e:#}"))
}

fn provider_of(region: &str) -> &str {
    region.split('/').next().unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_is_not_put_back_is_held_against_the_next_story() {
        assert_eq!(not_restored(&Ok(())), None);
        let said = not_restored(&Err(anyhow::anyhow!("not within 120 s")));
        assert!(said.is_some_and(|s| s.contains("not within 120 s")));
        assert_eq!(main_of("forbidden-cheapest/control"), "forbidden-cheapest");
        assert_eq!(main_of("recovery"), "recovery");
    }
}
