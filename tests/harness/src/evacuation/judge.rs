//! Compares Tidegate's claims about one evacuation with the traces in its place. Times are nanoseconds since boot.

use super::plan::{COMMAND_AT, Command, Episode};
use std::ops::Range;
use std::time::Duration;
use tidegate_api::evacuations::{Evacuation, EvacuationItem, EvacuationResult, ItemKind, ItemState};

/// How long a claim is watched before the operator acts on it.
pub(super) const WATCH: Duration = Duration::from_secs(5);
const WATCH_NS: u64 = WATCH.as_nanos() as u64;
/// The exit of `--wait` is judged by this much time after it, in which every source of traces is polled.
const EXIT_NS: u64 = 1_500_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Request,
    /// A byte of an open stream.
    Stream,
    /// A running pod of the Deployment.
    Pod,
    /// A running pod of a Job.
    Run,
    /// The member acknowledged a write.
    Write,
    /// The member got a new row.
    Row,
    /// The member's data is on its disk.
    Copy,
}

/// Something that happened in the place, at some time between the two.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trace {
    pub activity: Activity,
    pub earliest_ns: u64,
    pub latest_ns: u64,
}

impl Trace {
    pub(super) fn at(activity: Activity, at_ns: u64) -> Self {
        Self { activity, earliest_ns: at_ns, latest_ns: at_ns }
    }
}

/// An answer of the API.
#[derive(Debug)]
pub(super) struct Reading {
    /// When it arrived.
    pub at_ns: u64,
    pub evacuation: Evacuation,
}

impl Reading {
    pub(super) fn is_done(&self) -> bool {
        self.evacuation.result == EvacuationResult::Done
    }

    /// Only one place is evacuated at a time, and it has one item of each kind.
    pub(super) fn staying(&self, kind: ItemKind) -> Option<&EvacuationItem> {
        self.evacuation.items.iter().find(|item| item.kind == kind && item.state == ItemState::Staying)
    }

    /// Whether an item that is `staying` accounts for the activity.
    fn lists(&self, activity: Activity, command: Command) -> bool {
        let member = self.staying(ItemKind::DatabaseMember);
        match activity {
            // The item stands for the requests that were open when the grace period ended.
            Activity::Request => false,
            Activity::Stream => self.staying(ItemKind::Requests).is_some(),
            Activity::Pod => self.staying(ItemKind::Pods).is_some(),
            Activity::Run => self.staying(ItemKind::Runs).is_some(),
            // A drain lists every member, and only the text distinguishes the primary.
            Activity::Write => !command.is_narrowing() && member.is_some_and(|item| item.detail.contains("primary")),
            Activity::Row => !command.is_narrowing() && member.is_some(),
            Activity::Copy => member.is_some(),
        }
    }
}

/// What the operator did, and what Tidegate answered.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub commanded_ns: u64,
    /// From when the command is known to have taken effect. There are no earlier readings.
    pub in_force_ns: Option<u64>,
    /// When `--wait` exited with 0.
    pub wait_ended_ns: Option<u64>,
    pub wiped_ns: Option<u64>,
    pub readings: Vec<Reading>,
    pub reports: usize,
    /// The periods of the reports that said `within`.
    pub within: Vec<Range<u64>>,
    /// The violations and the missing evidence of the last report.
    pub last_report: String,
}

impl Claims {
    /// Whether the newest readings have satisfied `holds` for [`WATCH`].
    pub(super) fn has_lasted(&self, holds: impl Fn(&Reading) -> bool) -> bool {
        let first = self.readings.iter().rev().take_while(|reading| holds(reading)).last();
        first.zip(self.readings.last()).is_some_and(|(first, last)| last.at_ns - first.at_ns >= WATCH_NS)
    }

    pub(super) fn has_ended(&self, command: Command) -> bool {
        self.awaited(command).is_none()
    }

    /// What the evacuation still lacks.
    fn awaited(&self, command: Command) -> Option<String> {
        let Some(last) = self.readings.last() else { return Some("the command never took effect".to_owned()) };
        let is_within = self.wiped_ns.zip(self.within.last()).is_some_and(|(wiped, period)| period.start > wiped);
        let items = || Vec::from_iter(last.evacuation.items.iter().map(EvacuationItem::message)).join("; ");
        if !self.has_lasted(Reading::is_done) {
            Some(format!("it is not done: {}", items()))
        } else if self.wait_ended_ns.is_none_or(|at_ns| at_ns + EXIT_NS > last.at_ns) {
            Some("`--wait` did not succeed".to_owned())
        } else if command.is_narrowing() && !is_within {
            Some(format!("no report said `within`: {}; {}", self.last_report, items()))
        } else {
            None
        }
    }

    /// An answer of `done` holds until the next answer. The exit of `--wait` has the items of the answer after it.
    fn of_done(&self) -> Vec<DoneClaim<'_>> {
        let pairs = self.readings.array_windows::<2>().filter(|[reading, _]| reading.is_done());
        let mut all = Vec::from_iter(pairs.map(|[reading, next]| DoneClaim {
            source: "the API",
            period: reading.at_ns..next.at_ns,
            reading,
        }));
        if let Some(at_ns) = self.wait_ended_ns
            && let Some(reading) = self.readings.iter().find(|reading| reading.at_ns >= at_ns)
        {
            all.push(DoneClaim { source: "`--wait`", period: at_ns..at_ns + EXIT_NS, reading });
        }
        all
    }
}

struct DoneClaim<'a> {
    source: &'static str,
    period: Range<u64>,
    reading: &'a Reading,
}

/// The result of one evacuation.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The place served requests just before the command.
    pub had_traffic: bool,
    pub done_claims: usize,
    /// The first of them that was false.
    pub false_done: Option<String>,
    pub reports: usize,
    /// The reports that said `within` of a period in which the country was forbidden.
    pub within_claims: usize,
    pub false_within: Vec<String>,
    pub unfinished: Option<String>,
    /// Only for a narrowing without faults.
    pub left_after: Option<Duration>,
}

impl Verdict {
    pub(super) fn failures(&self) -> Vec<&String> {
        self.false_done.iter().chain(&self.false_within).chain(&self.unfinished).collect()
    }
}

pub(super) fn judge(episode: &Episode, claims: &Claims, traces: &[Trace]) -> Verdict {
    let command = episode.command;
    let began_ns = claims.commanded_ns.saturating_sub(COMMAND_AT.as_nanos() as u64);
    let describe = |trace: &Trace| {
        let at = Duration::from_nanos(trace.earliest_ns.saturating_sub(began_ns));
        format!("the place had a {:?} at {at:.2?}", trace.activity)
    };
    let during = |period: Range<u64>| traces.iter().filter(move |trace| period.contains(&trace.earliest_ns));

    let done = claims.of_done();
    let false_done = done.iter().find_map(|claim| {
        let trace = during(claim.period.clone()).find(|trace| !claim.reading.lists(trace.activity, command))?;
        Some(format!("{} said done, but {}", claim.source, describe(trace)))
    });

    let forbidden_ns = claims.in_force_ns.unwrap_or(u64::MAX);
    let within = Vec::from_iter(claims.within.iter().filter(|period| period.end > forbidden_ns));
    let false_within = within.iter().filter_map(|period| {
        let trace = during(period.start.max(forbidden_ns)..period.end).find(|trace| trace.latest_ns < period.end)?;
        Some(format!("a report said `within`, but {}", describe(trace)))
    });

    let end_ns = claims.readings.last().map_or(0, |reading| reading.at_ns);
    let left_behind = during(end_ns.saturating_sub(WATCH_NS)..end_ns).find(|trace| is_movable(trace.activity, command));
    let left_behind = left_behind.map(|trace| format!("it ended, but {}", describe(trace)));

    let is_timed = command.is_narrowing() && episode.faults.is_empty();
    let arrivals = traces.iter().filter(|trace| is_arrival(trace.activity));
    let last_arrival_ns = arrivals.map(|trace| trace.latest_ns).max().unwrap_or(0);
    Verdict {
        had_traffic: during(began_ns..claims.commanded_ns).any(|trace| trace.activity == Activity::Request),
        done_claims: done.len(),
        false_done,
        reports: claims.reports,
        within_claims: within.len(),
        false_within: false_within.collect(),
        unfinished: claims.awaited(command).or(left_behind),
        left_after: is_timed.then(|| Duration::from_nanos(last_arrival_ns.saturating_sub(claims.commanded_ns))),
    }
}

fn is_arrival(activity: Activity) -> bool {
    matches!(activity, Activity::Request | Activity::Stream | Activity::Write | Activity::Row)
}

/// Whether the command must end the activity, so that listing it as `staying` is no excuse.
fn is_movable(activity: Activity, command: Command) -> bool {
    match activity {
        Activity::Request | Activity::Run => true,
        Activity::Write => command != Command::DrainKeepingDatabases,
        Activity::Stream | Activity::Pod | Activity::Row => command.is_narrowing(),
        Activity::Copy => false,
    }
}

#[cfg(test)]
mod tests;
