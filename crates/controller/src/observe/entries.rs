//! Everything observed of users' way in: the probers' entry reports, the verdicts on them, and arrivals after a move.
//!
//! It is all kept by name, so a change of the configuration loses no verdict.
//!
//! An edge that could not serve returns once it has worked for `upAfter`. If only its requests showed the fault, it is
//! tried again after a minute. Each relapse within ten minutes doubles the wait, up to 32 times.

use crate::observe::arrivals::Arrivals;
use crate::observe::edge_rates::RateHistory;
use crate::observe::entry_votes::{Ballot, NameEntry, Voter};
use crate::protocol::entry::EntryReport;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{
    EdgeStatus, EntryFinding, EntryVerdict, EntryView, Fleet, Millis, Mono, PlannerState, VantageReport,
};
use tidegate_planner::health::not_eligible;

pub(crate) const SAMPLE_INTERVAL: Millis = Millis(1_000);
/// Probers report every second.
const REPORT_FRESH: Millis = Millis(4_000);
/// An edge that was withdrawn for its requests has none to show its recovery, so it is tried again after this long.
const REQUESTS_HOLD: Millis = Millis(60_000);
/// A server that has just started needs this long for its first verdicts.
const FIRST_VERDICTS: Millis = Millis(10_000);
/// Each failure within this time of the last recovery doubles the hold-down, at most [`DOUBLINGS_MAX`] times.
const RELAPSE_WINDOW: Millis = Millis(600_000);
const DOUBLINGS_MAX: u32 = 5;

#[derive(Debug)]
struct ReceivedReport {
    report: EntryReport,
    at: Mono,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct NameAtEdge {
    name: String,
    group: String,
}

impl NameAtEdge {
    fn new(name: &str, group: &str) -> Self {
        Self { name: name.to_owned(), group: group.to_owned() }
    }
}

#[derive(Debug)]
struct HoldDown {
    cause: EntryFinding,
    until: Mono,
    relapses: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Entries {
    reports: BTreeMap<String, ReceivedReport>,
    /// By DNS name. Shared with the read snapshot, as `rates` is.
    pub(crate) names: Arc<BTreeMap<String, NameEntry>>,
    pub(crate) rates: Arc<RateHistory>,
    pub(crate) arrivals: Arrivals,
    hold_downs: BTreeMap<NameAtEdge, HoldDown>,
    pub(crate) next_sample: Mono,
    /// A report has changed since the verdicts were made.
    pub(crate) has_changed: bool,
}

impl Entries {
    pub(crate) fn record(&mut self, report: EntryReport, at: Mono) {
        self.has_changed |= self.reports.get(&report.vantage).is_none_or(|earlier| earlier.report != report);
        self.reports.insert(report.vantage.clone(), ReceivedReport { report, at });
    }

    /// Makes the verdicts again. `gossiped` decides which probers may vote.
    pub(crate) fn judge(&mut self, fleet: &Fleet, state: &PlannerState, gossiped: &[Option<VantageReport>], now: Mono) {
        self.has_changed = false;
        self.reports.retain(|_, received| now.since(received.at) <= REPORT_FRESH);
        self.hold_downs.retain(|_, hold| now < hold.until + RELAPSE_WINDOW);
        if self.names.is_empty() {
            self.keep_withdrawn(fleet, state, now);
        }
        let intervals = fleet.entry_intervals();
        let mut names = BTreeMap::new();
        for (index, name) in fleet.ingress.names.iter().enumerate() {
            let mut voters = Vec::new();
            for (vantage, own) in fleet.vantages.iter().zip(gossiped) {
                let report =
                    self.reports.get(vantage.name.as_str()).and_then(|received| received.report.names.get(&name.name));
                if let Some(report) = report
                    && not_eligible(fleet, own.as_ref(), now).is_none()
                {
                    voters.push(Voter { region: vantage.region, report });
                }
            }
            let ballot =
                Ballot { fleet, state, rates: &self.rates, name: index.into(), voters, interval: intervals[index] };
            let mut entry = ballot.count(self.names.get(&name.name), now);
            self.hold_down(&name.name, &mut entry, fleet.rules.up_after, now);
            names.insert(name.name.clone(), entry);
        }
        self.names = Arc::new(names);
    }

    /// A restart must not offer an edge again before the probers have reported.
    fn keep_withdrawn(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) {
        for name in state.plan.iter().flat_map(|plan| &plan.dns.names) {
            for share in name.edges.iter().filter(|share| share.status == EdgeStatus::NoRoute) {
                let group = fleet.ingress.edges[share.edge.at()].group.as_str();
                let key = NameAtEdge::new(&fleet.ingress.names[name.name.at()].name, group);
                self.hold_downs.insert(
                    key,
                    HoldDown { cause: EntryFinding::Unreported, until: now + FIRST_VERDICTS, relapses: 0 },
                );
            }
        }
    }

    fn hold_down(&mut self, name: &str, entry: &mut NameEntry, up_after: Millis, now: Mono) {
        for (group, edge) in &mut entry.edges {
            let key = NameAtEdge::new(name, group);
            if let Some(cause) = edge.failure {
                let hold = self.hold_downs.entry(key).or_insert(HoldDown { cause, until: now, relapses: 0 });
                if hold.until < now {
                    hold.relapses = DOUBLINGS_MAX.min(hold.relapses + 1);
                }
                let base = if cause == EntryFinding::RequestsFail { REQUESTS_HOLD } else { up_after };
                hold.cause = cause;
                hold.until = now + Millis(base.0 << hold.relapses) + SAMPLE_INTERVAL;
            } else if let Some(hold) = self.hold_downs.get_mut(&key)
                && now <= hold.until
            {
                let is_unseen = matches!(
                    edge.listener,
                    EntryFinding::Unreported | EntryFinding::Unsettled | EntryFinding::NotReached
                ) || edge.backends.values().any(|finding| *finding == EntryFinding::Unsettled);
                if hold.cause == EntryFinding::RequestsFail {
                    edge.failure = Some(hold.cause);
                    edge.is_partial = true;
                    edge.serves = false;
                } else if hold.cause.is_failure() && is_unseen && !edge.serves {
                    // Losing sight of a failure does not repair it.
                    hold.until = hold.until.max(now + up_after + SAMPLE_INTERVAL);
                }
            }
        }
    }

    /// Whether the group's errors are known to be its own, and so say nothing about the backends.
    pub(crate) fn is_cut_off(&self, group: &str) -> bool {
        let own = || self.names.values().filter_map(|name| name.edges.get(group));
        own().next().is_some() && own().all(|edge| edge.failure == Some(EntryFinding::NoBackend) && !edge.is_partial)
    }

    pub(crate) fn view(&self, fleet: &Fleet, now: Mono) -> EntryView {
        let mut verdicts = Vec::new();
        for (index, name) in fleet.ingress.names.iter().enumerate() {
            let mut own = Vec::new();
            for edge in name.edges() {
                let group = fleet.ingress.edges[edge.at()].group.as_str();
                let Some(entry) = self.names.get(&name.name).and_then(|entry| entry.edges.get(group)) else { continue };
                let hold = self.hold_downs.get(&NameAtEdge::new(&name.name, group));
                own.push(EntryVerdict {
                    name: index.into(),
                    edge,
                    serves: entry.serves,
                    fails: entry.failure.is_some(),
                    is_partial: entry.is_partial,
                    is_held_down: hold.is_some_and(|hold| now <= hold.until),
                });
            }
            if own.iter().any(|verdict| verdict.is_held_down) {
                verdicts.extend(own);
            }
        }
        EntryView {
            verdicts,
            unreached: self.arrivals.unreached(fleet),
            aborted_drill: None,
            lockouts: self.arrivals.lockouts(fleet),
            refuted_lockouts: self.arrivals.refuted_lockouts(fleet),
        }
    }
}
