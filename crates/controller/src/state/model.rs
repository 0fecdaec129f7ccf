//! What readers get: one immutable picture after every step, never the controller itself.

use crate::observe::economy::Economy;
use crate::observe::loads::{self, Connected, DrainPhase, DrainProgress, Loads};
use crate::observe::reports::Unused;
use crate::protocol::input::StoreState;
use crate::state::decisions::LastDecision;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{
    Alarm, ClassIx, Disposition, Drain, EndpointTraffic, Finding, Fleet, GroupIx, Intents, LostMember, Mask, MilliRps,
    Mono, Plan, PodView, Reason, Report, Serving, SplitReport, State, Traffic, VantageReport, Verdict, VoteKind, Wall,
};
use tidegate_store::record::{Driver, Rollout};

/// An alarm that stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmLine {
    /// Which.
    pub alarm: Alarm,
    /// In a sentence.
    pub text: String,
    /// Since when.
    pub since: Mono,
}

/// What the edges measured, as the last cycle read it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AtEdges {
    /// Demand, where it exceeds the declared one.
    pub demand: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// Requests and errors by place.
    pub traffic: Vec<Traffic>,
    /// The same of endpoints that are told apart.
    pub endpoints: Vec<EndpointTraffic>,
}

/// Everything that the operator API shows.
#[derive(Debug, Clone)]
pub struct Model {
    /// The fleet.
    pub fleet: Arc<Fleet>,
    /// Policy's answers.
    pub mask: Arc<Mask>,
    /// The committed plan; none before the first.
    pub plan: Option<Arc<Plan>>,
    /// Its generation.
    pub generation: u64,
    /// The term of this server, the last one that it had.
    pub term: u64,
    /// Whether this server decides; one that does not follows another.
    pub drives: bool,
    /// Which of several servers drives; none: this one has its store alone, or has seen nobody drive for some seconds.
    pub driver: Option<Driver>,
    /// The kernel's memory.
    pub state: Arc<State>,
    /// Verdicts of the last cycle.
    pub verdicts: Arc<Vec<Verdict>>,
    /// Explanation of the last cycle.
    pub report: Arc<Report>,
    /// What the last cycle read of vantages.
    pub reports: Arc<Vec<Option<VantageReport>>>,
    /// What the last cycle read of the edges.
    pub at_edges: Arc<AtEdges>,
    /// What the last cycle read of clusters and pods.
    pub pods: Arc<PodView>,
    /// What edges report of their load.
    pub loads: Arc<Loads>,
    /// Prices, books and rulings.
    pub economy: Arc<Economy>,
    /// Standing intents.
    pub intents: Arc<Intents>,
    /// The newest decision.
    pub decision: Option<LastDecision>,
    /// The configuration that was sent last, and how far it is.
    pub rollout: Option<Rollout>,
    /// Configurations taken by all, and taken back from one edge, since the start.
    pub rollouts: (u64, u64),
    /// Standing alarms.
    pub alarms: Vec<AlarmLine>,
    /// Losses without a plan that serves everything, in sentences.
    pub gaps: Arc<Vec<String>>,
    /// When the last cycle ran.
    pub cycled: Mono,
    /// The same by the clock of windows.
    pub cycled_at: Wall,
    /// Cycles run.
    pub cycles: u64,
    /// Plans that the checker refused.
    pub refused: u64,
    /// Plans that the store did not keep, or that waited for it.
    pub held: u64,
    /// Decisions that were followed by another before all edges had acknowledged them.
    pub superseded: u64,
    /// Configured vantages that were members of the gossip and are lost to it.
    pub lost_members: Vec<LostMember>,
    /// Reports of no use, by reason.
    pub unused: BTreeMap<Unused, u64>,
    /// Journal entries lost.
    pub journal_dropped: u64,
    /// The store.
    pub store: StoreState,
}

impl Model {
    /// Whether nobody drives, for all that this server can know: one that does not reach the store cannot.
    #[must_use]
    pub fn nobody_drives(&self) -> bool {
        !self.drives && self.driver.is_none() && !matches!(self.store, StoreState::Unavailable { .. })
    }

    /// Whether no switch, held ramp or freeze window stood against economic moves in the last cycle.
    #[must_use]
    pub fn may_move_for_money(&self) -> bool {
        let (wall, intents) = (self.cycled_at, &self.intents);
        let frozen = self.fleet.rules.freeze.iter().any(|f| (f.from..f.until).contains(&wall));
        let held = intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > wall);
        intents.automation.economic.is_on(wall) && intents.automation.safety.is_on(wall) && !frozen && !held
    }

    /// Whether this edge tries a configuration that the others do not have.
    #[must_use]
    pub fn tries(&self, edge: &str) -> bool {
        self.rollout.as_ref().is_some_and(|r| r.stage.is_trial() && r.edge == edge)
    }

    /// Where a standing drain is.
    #[must_use]
    pub fn drain_progress(&self, drain: &Drain, connected: &Connected, now: Mono) -> DrainProgress {
        let mut progress = loads::progress(&self.loads, &self.fleet, self.plan.as_deref(), drain, connected, now);
        if progress.phase == DrainPhase::Stepping {
            progress.waits = self.waits_but_for_money();
        }
        progress
    }

    /// For each kind of override the next moment at which one ends by itself: `drain`, `safety_pause`, `economic_pause`,
    /// `ramp_abort`.
    #[must_use]
    pub fn override_ends(&self, wall: Wall) -> BTreeMap<&'static str, Option<Wall>> {
        crate::state::intents::next_ends(&self.intents, wall)
    }

    /// What was found besides verdicts.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        tidegate_planner::why::findings(&self.state, &self.fleet)
    }

    /// What splits wait for, in sentences, each once. A split that is refused at its group by law (no place is permitted,
    /// or the group's own country is not) waits for nothing: nothing will ever change that. Moves that money
    /// refuses come last: a large fleet always has some.
    #[must_use]
    pub fn waits(&self) -> Vec<String> {
        let mut all = self.waits_but_for_money();
        all.extend(self.waits_for(|reason| matches!(reason, Reason::Weighed(_))));
        all
    }

    fn waits_but_for_money(&self) -> Vec<String> {
        self.waits_for(|reason| !matches!(reason, Reason::Weighed(_)))
    }

    fn waits_for(&self, such: impl Fn(&Reason) -> bool) -> Vec<String> {
        let fleet = &self.fleet;
        let mut all: Vec<String> = Vec::new();
        let law = |r: &Reason| matches!(r, Reason::NotPermitted { .. });
        let forbidden = |s: &SplitReport| {
            let places = s.regions.iter().all(|r| r.disposition == Disposition::Excluded && r.reasons.iter().any(law));
            let serving = self.plan.as_ref().and_then(|p| p.split(s.class, s.group)).map(|s| s.serving);
            serving == Some(Serving::WrongJurisdiction) || (!s.regions.is_empty() && places)
        };
        for split in self.report.splits.iter().filter(|s| !forbidden(s)) {
            let first = all.len();
            for reason in split.waits.iter().filter(|reason| such(reason)) {
                let (class, group) = (fleet.class_name(split.class), &fleet.groups[split.group.at()].name);
                let text = format!("{class} at {group}: {}", tidegate_planner::why::sentence(reason, fleet));
                if !all[first..].contains(&text) {
                    all.push(text);
                }
            }
        }
        all
    }

    /// Whether a vantage votes, by the rule of the electorate; the reason if not.
    ///
    /// # Errors
    /// The reason if not.
    pub fn vantage_state(&self, vantage: usize, now: Mono) -> Result<(), String> {
        let Some(report) = self.reports.get(vantage).and_then(Option::as_ref) else {
            return Err("never reported".to_owned());
        };
        let why = match tidegate_planner::health::not_eligible(&self.fleet, Some(report), now) {
            None => match self.state.cut_off.iter().find(|c| c.vantage.at() == vantage) {
                Some(cut) => tidegate_planner::why::cut_off_sentence(cut),
                None => return Ok(()),
            },
            Some(VoteKind::Stale) => format!("its newest report is {} old", now.since(report.arrived)),
            Some(VoteKind::CutOff) => format!("reaches only {} references", report.own.references_reached),
            Some(VoteKind::SelfDoubt) => {
                "it doubts what it sees: its loop ran late, or it was cut off just before".to_owned()
            }
            Some(VoteKind::OtherRevision) => "speaks of another fleet revision".to_owned(),
            Some(VoteKind::Up | VoteKind::Slow | VoteKind::UserPath | VoteKind::Down | VoteKind::Unseen) => {
                "its vote does not count".to_owned()
            }
        };
        Err(why)
    }
}
