//! The immutable snapshot that readers get after every step, in place of access to the controller.

use crate::observe::arrivals::MissingUsers;
use crate::observe::economy::Economy;
use crate::observe::edge_rates::RateHistory;
use crate::observe::entry_votes::NameEntry;
use crate::observe::errors::{RequestCounts, RequestTotals};
use crate::observe::failing_sites::FailingSite;
use crate::observe::loads::Loads;
use crate::observe::loads::progress::{ConnectedEdges, DrainPhase, DrainProgress, DrainView, RemainderState, Traffic};
use crate::observe::reports::DiscardReason;
use crate::protocol::input::StoreState;
use crate::state::decisions::LastDecision;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_cells::{CellState, Phase};
use tidegate_domain::{
    Alarm, Bps, CellView, ClassIx, CycleReport, Disposition, DnsNameIx, Drain, EdgeIx, EdgeVerdict, EndpointTraffic,
    EntryView, Finding, Fleet, GroupIx, Health, Intents, LostMember, MilliRps, Mono, Plan, PlannerState, PodView,
    PolicyMask, Reason, ServiceIx, Serving, SplitReport, StayReason, TrafficStats, VantageReport, Verdict, VoteKind,
    Wall,
};
use tidegate_planner::DeclaredGap;
use tidegate_store::record::{LeaderRow, Rollout};

/// An active alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmLine {
    pub alarm: Alarm,
    pub text: String,
    pub since: Mono,
}

/// Edge measurements as read by the last cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EdgeMeasurements {
    /// Demand, where it exceeds the declared one.
    pub demand: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// The quotas, in a fleet with cells.
    pub cell: Option<CellView>,
    /// Requests and errors by site.
    pub traffic: Vec<TrafficStats>,
    /// Requests and errors of outlier endpoints.
    pub endpoints: Vec<EndpointTraffic>,
    pub entries: EntryView,
}

/// This server's cell and its knowledge of the others.
#[derive(Debug, Clone)]
pub struct CellSnapshot {
    /// As stored.
    pub state: Arc<CellState>,
    /// When each cell was last heard, directly or through another.
    pub heard: BTreeMap<String, Mono>,
    /// When this server began to listen.
    pub since: Mono,
    /// The cells that were heard just now and have no newer head.
    pub agreeing: BTreeSet<String>,
}

/// The term of a leader that is planning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveTerm {
    pub term: u64,
    /// Without a newer sign of life, the leader counts as absent from this time.
    pub until: Mono,
}

/// Everything that the operator API shows.
#[derive(Debug, Clone)]
pub struct Model {
    /// The fleet that this server plans for. With cells, it is its cell's part, without the denied countries.
    pub fleet: Arc<Fleet>,
    /// The fleet as it is configured.
    pub whole_fleet: Arc<Fleet>,
    /// `None` unless this server was given the name of a cell.
    pub cell: Option<CellSnapshot>,
    pub bundle: Arc<crate::policy::Bundle>,
    pub mask: Arc<PolicyMask>,
    /// The committed plan; none before the first. While the fleet observes, nothing follows it.
    pub plan: Option<Arc<Plan>>,
    pub generation: u64,
    /// The last term that this server held.
    pub term: u64,
    pub is_leader: bool,
    /// The current leader. `None` if this server is standalone or has seen no leader for some seconds.
    pub leader: Option<LeaderRow>,
    /// Read it through [`Self::planning_term`].
    pub active_term: Option<ActiveTerm>,
    pub state: Arc<PlannerState>,
    /// Verdicts of the last cycle.
    pub verdicts: Arc<Vec<Verdict>>,
    /// Verdicts of the last cycle on the edges that are probed, in index order.
    pub edge_verdicts: Arc<Vec<EdgeVerdict>>,
    /// Explanation of the last cycle.
    pub report: Arc<CycleReport>,
    /// Vantage reports as read by the last cycle.
    pub reports: Arc<Vec<Option<VantageReport>>>,
    /// Edge measurements as read by the last cycle.
    pub edge_measurements: Arc<EdgeMeasurements>,
    /// Cluster and pod observations as read by the last cycle.
    pub pods: Arc<PodView>,
    /// The edges' load reports.
    pub loads: Arc<Loads>,
    /// The regions in which the latest requests of a class all failed, however long ago.
    pub failing_sites: Vec<FailingSite>,
    /// The way in to each DNS name.
    pub entries: Arc<BTreeMap<String, NameEntry>>,
    pub edge_rates: Arc<RateHistory>,
    pub missing_users: Vec<MissingUsers>,
    /// The DNS names whose users the running drill has not seen at other edges.
    pub awaited_names: Vec<String>,
    pub requests: RequestTotals,
    /// The requests sent to each region during drills, since this server started.
    pub drill_requests: Arc<BTreeMap<String, RequestCounts>>,
    /// Prices, cost state and cost decisions.
    pub economy: Arc<Economy>,
    pub intents: Arc<Intents>,
    /// The newest decision.
    pub decision: Option<LastDecision>,
    /// The most recent rollout and its progress.
    pub rollout: Option<Rollout>,
    /// This server rolled it back, and saw any errors end with it. Otherwise they may have another cause.
    pub is_rollback_confirmed: bool,
    /// Rollouts completed and canaries rolled back since startup.
    pub rollouts: (u64, u64),
    pub alarms: Vec<AlarmLine>,
    /// The failures for which no plan serves all demand.
    pub gaps: Arc<Vec<DeclaredGap>>,
    /// When the last cycle ran.
    pub cycled: Mono,
    /// When the last cycle ran, by the wall clock.
    pub cycled_at: Wall,
    pub cycles: u64,
    /// Plans that the checker refused.
    pub refused: u64,
    /// Plans that the store rejected or delayed.
    pub held: u64,
    /// Decisions that were followed by another before all edges had acknowledged them.
    pub superseded: u64,
    /// Configured vantages that have dropped out of the gossip.
    pub lost_members: Vec<LostMember>,
    /// Discarded reports, by reason.
    pub discarded_reports: BTreeMap<DiscardReason, u64>,
    /// Number of events that were never written to the journal.
    pub journal_dropped: u64,
    pub store: StoreState,
}

impl Model {
    /// Whether this server may promote databases. A cell that is joining or removed may not know of a deny, and could
    /// promote a member in a denied country, so even its leader may not.
    #[must_use]
    pub fn may_coordinate(&self) -> bool {
        let is_informed = |cell: &CellSnapshot| matches!(cell.state.phase, Phase::Standalone | Phase::Active);
        self.is_leader && !self.fleet.is_observing() && self.cell.as_ref().is_none_or(is_informed)
    }

    /// The leader's term, if a leader could commit a plan for a failure that began now. Otherwise DNS servers must rely
    /// on their own probes, so this ends within a second or two of a leader's death, and sooner than [`Self::leader`].
    #[must_use]
    pub fn planning_term(&self, now: Mono) -> Option<u64> {
        let active = self.active_term?;
        let can_write = matches!(self.store, StoreState::Healthy | StoreState::Full { .. });
        let may_publish = self.cell.as_ref().is_none_or(|cell| cell.state.may_publish());
        (now < active.until && can_write && may_publish).then_some(active.term)
    }

    /// Whether clients are sent to an edge on which the probers have no verdict, for example because too few of them are
    /// left. The plan would keep that edge even if it were dead, so DNS servers must rely on their own probes. They
    /// must not while an operator has paused safety moves.
    #[must_use]
    pub fn needs_own_dns_probes(&self, wall: Wall) -> bool {
        let Some(plan) = self.plan.as_ref().filter(|plan| plan.fleet == self.fleet.revision) else { return false };
        let shares = plan.dns.names.iter().flat_map(|name| &name.edges);
        let in_use: BTreeSet<EdgeIx> = shares.filter(|edge| edge.share > Bps::ZERO).map(|edge| edge.edge).collect();
        let mut unknown = self.edge_verdicts.iter().filter(|verdict| verdict.health == Health::Unknown);
        self.intents.automation.safety.is_on(wall) && unknown.any(|verdict| in_use.contains(&verdict.edge))
    }

    /// Whether this server knows that there is no leader. It cannot know while the store is unreachable.
    #[must_use]
    pub fn is_leaderless(&self) -> bool {
        !self.is_leader && self.leader.is_none() && !matches!(self.store, StoreState::Unavailable { .. })
    }

    /// Whether the last cycle allowed economic moves: no mode, pause, held ramp or freeze window forbade them.
    #[must_use]
    pub fn economic_moves_allowed(&self) -> bool {
        let wall = self.cycled_at;
        let intents = &self.intents;
        let frozen = self.fleet.rules.freeze.iter().any(|f| (f.from..f.until).contains(&wall));
        let ramps_held = intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > wall);
        let is_on = intents.automation.economic.is_on(wall) && intents.automation.safety.is_on(wall);
        self.fleet.optimises() && is_on && !frozen && !ramps_held
    }

    /// Whether this edge is running a canary configuration.
    #[must_use]
    pub fn is_canary(&self, edge: &str) -> bool {
        self.rollout.as_ref().is_some_and(|r| r.stage.is_canary() && r.edge == edge)
    }

    /// Returns the progress of an active drain's traffic.
    #[must_use]
    pub fn drain_progress(&self, drain: &Drain, connected: &ConnectedEdges, now: Mono) -> DrainProgress {
        let view = DrainView {
            loads: &self.loads,
            fleet: &self.fleet,
            plan: self.plan.as_deref(),
            pods: &self.pods,
            entries: &self.entries,
            connected,
            now,
        };
        let mut progress = view.progress(drain);
        progress.waits.extend(self.drain_waits(&progress.left));
        let is_leaving = |name: DnsNameIx| progress.names_left.iter().any(|left| left.name == name);
        let name_waits = self.name_waits(is_leaving);
        progress.waits.extend(name_waits);
        // An edge whose users are locked out elsewhere is empty too.
        for missing in &self.missing_users {
            let Some(name) = self.fleet.ingress.name(&missing.name) else { continue };
            let is_moved =
                self.fleet.ingress.names[name.at()].edges().any(|edge| drain.covers_edge(&self.fleet, name, edge));
            if is_moved && progress.phase == DrainPhase::Done && !drain.break_glass {
                progress.add(Traffic::Clients, RemainderState::Moving, missing.to_string());
            }
        }
        progress
    }

    /// The client groups that are Down, withdrawn from DNS, and report no load. They have no measured demand, and
    /// nothing waits for them.
    #[must_use]
    pub fn lost_groups(&self) -> &BTreeSet<String> {
        self.loads.lost_groups()
    }

    /// Returns the next expiry time of each kind of override: `drain`, `safety_pause`, `economic_pause`, `ramp_abort`
    /// and `api_word` (a provider API override).
    #[must_use]
    pub fn override_ends(&self, wall: Wall) -> BTreeMap<&'static str, Option<Wall>> {
        crate::state::intents::next_ends(&self.intents, wall)
    }

    /// Returns findings other than verdicts.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        tidegate_planner::why::findings(&self.state, &self.fleet)
    }

    /// Describes what splits and DNS names are waiting for, without duplicates. Splits forbidden by residency rules (no
    /// region is permitted, or the group's own country is not) are omitted, because waiting cannot change that. Moves
    /// rejected on cost come last, because a large fleet always has some.
    #[must_use]
    pub fn waits(&self) -> Vec<String> {
        self.class_waits(|_| true)
    }

    /// Like [`Self::waits`], for one service's splits and the DNS names that lead to it.
    #[must_use]
    pub fn waits_of(&self, service: ServiceIx) -> Vec<String> {
        self.class_waits(|class| self.fleet.classes[class.at()].service == service)
    }

    fn class_waits(&self, is_wanted: impl Fn(ClassIx) -> bool) -> Vec<String> {
        let has_wanted_class = |name: DnsNameIx| {
            let name = self.fleet.ingress.names.get(name.at());
            name.is_some_and(|name| name.classes.iter().any(|class| is_wanted(*class)))
        };
        let mut all = self.waits_for(|class, reason| is_wanted(class) && !matches!(reason, Reason::Cost(_)));
        all.extend(self.name_waits(has_wanted_class));
        all.extend(self.waits_for(|class, reason| is_wanted(class) && matches!(reason, Reason::Cost(_))));
        for worker in &self.economy.evaluation.workers {
            let Some(placement) = self.fleet.kubernetes.placements.get(worker.placement.at()) else { continue };
            if !matches!(worker.outcome.stay, None | Some(StayReason::Best)) && is_wanted(worker.outcome.class) {
                let reason = tidegate_planner::why::decision_summary(&worker.outcome, &self.fleet);
                all.push(format!("worker {}: {reason}", placement.name));
            }
        }
        all
    }

    /// Describes why the splits that a drain has `left` to move are waiting. Splits often wait for the same reason, so
    /// each reason appears once, with its first split and the number of others.
    fn drain_waits(&self, left: &[(ClassIx, GroupIx, Bps)]) -> Vec<String> {
        let fleet = &self.fleet;
        let left: BTreeSet<(ClassIx, GroupIx)> = left.iter().map(|(class, group, _)| (*class, *group)).collect();
        let mut splits_by_reason: BTreeMap<String, BTreeSet<(ClassIx, GroupIx)>> = BTreeMap::new();
        for split in self.report.splits.iter().filter(|split| left.contains(&(split.class, split.group))) {
            for reason in split.waits.iter().filter(|reason| !matches!(reason, Reason::Cost(_))) {
                let reason = tidegate_planner::why::reason_message(reason, fleet);
                splits_by_reason.entry(reason).or_default().insert((split.class, split.group));
            }
        }
        let mut waits = Vec::new();
        for (reason, mut splits) in splits_by_reason {
            let Some((class, group)) = splits.pop_first() else { continue };
            let others = if splits.is_empty() { String::new() } else { format!(" and {} more", splits.len()) };
            waits.push(format!("{} at {}{others}: {reason}", fleet.class_name(class), fleet.groups[group.at()].name));
        }
        waits
    }

    fn waits_for(&self, filter: impl Fn(ClassIx, &Reason) -> bool) -> Vec<String> {
        let fleet = &self.fleet;
        let mut all: Vec<String> = Vec::new();
        for split in self.report.splits.iter().filter(|split| !self.is_forbidden(split)) {
            let first = all.len();
            for reason in split.waits.iter().filter(|reason| filter(split.class, reason)) {
                let class = fleet.class_name(split.class);
                let group = &fleet.groups[split.group.at()].name;
                let text = format!("{class} at {group}: {}", tidegate_planner::why::reason_message(reason, fleet));
                if !all[first..].contains(&text) {
                    all.push(text);
                }
            }
        }
        all
    }

    fn name_waits(&self, filter: impl Fn(DnsNameIx) -> bool) -> Vec<String> {
        let fleet = &self.fleet;
        let mut all = Vec::new();
        for wait in self.report.name_waits.iter().filter(|wait| filter(wait.name)) {
            let Some(name) = fleet.ingress.names.get(wait.name.at()) else { continue };
            all.push(format!("{}: {}", name.name, tidegate_planner::why::reason_message(&wait.reason, fleet)));
        }
        all
    }

    /// Whether residency rules permit no region for the split, or not the country of its client group.
    fn is_forbidden(&self, split: &SplitReport) -> bool {
        let planned = self.plan.as_ref().and_then(|plan| plan.split(split.class, split.group));
        if planned.is_some_and(|planned| planned.serving == Serving::WrongJurisdiction) {
            return true;
        }
        let not_permitted = |reason: &Reason| matches!(reason, Reason::NotPermitted { .. });
        !split.regions.is_empty()
            && split
                .regions
                .iter()
                .all(|r| r.disposition == Disposition::Excluded && r.reasons.iter().any(not_permitted))
    }

    /// Explains why a vantage is not eligible to vote. `None` if it is.
    #[must_use]
    pub fn ineligible_reason(&self, vantage: usize, now: Mono) -> Option<String> {
        let Some(report) = self.reports.get(vantage).and_then(Option::as_ref) else {
            return Some("never reported".to_owned());
        };
        let why = match tidegate_planner::health::not_eligible(&self.fleet, Some(report), now) {
            None => {
                // Its own report is in order, but the planner may have found it to be cut off.
                let cut_off = self.state.cut_off.iter().find(|cut_off| cut_off.vantage.at() == vantage)?;
                tidegate_planner::why::cut_off_message(cut_off)
            }
            Some(VoteKind::Stale) => format!("its newest report is {} old", now.since(report.arrived)),
            Some(VoteKind::CutOff) => format!("reaches only {} references", report.local_health.references_reached),
            Some(VoteKind::Unreliable) => {
                "its local health is poor: its loop ran late, it ran out of file descriptors, or it was just cut off; \
                 see its log"
                    .to_owned()
            }
            Some(VoteKind::OtherRevision) => "reports on another fleet revision".to_owned(),
            Some(
                VoteKind::Up
                | VoteKind::Slow
                | VoteKind::UserPath
                | VoteKind::Down
                | VoteKind::Unseen
                | VoteKind::Isolated,
            ) => "its vote does not count".to_owned(),
        };
        Some(why)
    }
}
