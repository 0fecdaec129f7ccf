//! Chooses the journal entries of an incident's timeline, or of a chart's markers.
//!
//! A timeline runs from the first symptom until 5 min after the recovery. It has refused commands, requests for
//! approval, and the verdicts, moves, acknowledgements and failovers of the affected subjects. Operators' actions are
//! included from 15 min earlier.
//!
//! A timeline has at most 20 verdicts on endpoints, 200 each of rollouts, drains and other actions, and 60 entries of
//! any other kind. It keeps the first and the last, and counts the rest. The same holds for markers. Old entries are
//! matched against the current configuration, so a removed endpoint disappears from old timelines.

use crate::index::Index;
use crate::lines::{Line, Topic};
use crate::scope::{Scope, Topology};
use crate::subjects::are_related;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::incidents::TimelineKind;
use tidegate_store::record::IncidentRecord;

/// A timeline shows what operators did in this time before the first symptom, because it may be the cause.
const CHANGES_BEFORE_MS: i64 = 15 * 60_000;
/// A timeline shows verdicts and moves from this long before the first symptom, whose time is not exact.
const SLACK_MS: i64 = 5_000;
/// A timeline goes on for this long after the recovery, while the traffic returns.
const AFTERMATH_MS: i64 = 5 * 60_000;

/// Unix milliseconds. Both ends are included.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    pub from_ms: i64,
    pub to_ms: i64,
}

impl Period {
    fn contains(self, at_ms: i64) -> bool {
        (self.from_ms..=self.to_ms).contains(&at_ms)
    }
}

/// An entry to read from the store.
#[derive(Debug, Clone, Copy)]
pub struct Selected {
    pub sequence: u64,
    pub(crate) at_ms: i64,
    pub(crate) kind: TimelineKind,
}

#[derive(Debug)]
pub struct Selection {
    /// Oldest first.
    pub entries: Vec<Selected>,
    pub omitted: u32,
}

/// The timeline of `incident`, whose subjects gave `scope`.
pub(crate) fn timeline(
    index: &Index,
    incident: &IncidentRecord,
    scope: &Scope<'_>,
    topology: Topology<'_>,
) -> Selection {
    let to_ms = timeline_end(index, incident);
    let events = Period { from_ms: incident.started_ms.saturating_sub(SLACK_MS), to_ms };
    let changes = Period { from_ms: incident.started_ms.saturating_sub(CHANGES_BEFORE_MS), to_ms };
    let is_relevant = |line: &&Line| match &line.topic {
        Topic::Incident(id) => index.resolve(id).is_some_and(|record| record.id == incident.id),
        Topic::NoChange => events.contains(line.at_ms),
        // Whatever operators did may have caused it or ended it.
        _ if is_change(line.kind) => changes.contains(line.at_ms),
        topic => events.contains(line.at_ms) && scope.covers(topic),
    };
    let mut lines: Vec<&Line> = index.lines().filter(is_relevant).collect();

    let decisions: BTreeSet<u64> = lines.iter().filter_map(|line| line.decision).collect();
    let is_linked = |line: &&Line| {
        matches!(line.topic, Topic::SameDecision)
            && events.contains(line.at_ms)
            && line.decision.is_some_and(|decision| decisions.contains(&decision))
    };
    lines.extend(index.lines().filter(is_linked));
    limited(lines.into_iter().map(|line| selected(line, topology)).collect())
}

/// The end of the aftermath, or the start of the next incident at the same subjects if that comes first.
fn timeline_end(index: &Index, incident: &IncidentRecord) -> i64 {
    if incident.is_open() {
        return i64::MAX;
    }
    let later = index.records().filter(|other| other.started_ms > incident.at_ms);
    let related = later.filter(|other| are_related(&other.subjects, &incident.subjects));
    let starts = related.map(|other| other.started_ms.saturating_sub(SLACK_MS).max(incident.at_ms));
    starts.fold(incident.at_ms.saturating_add(AFTERMATH_MS), i64::min)
}

/// The markers of one service, or of the fleet if there is no `scope`.
pub(crate) fn markers(index: &Index, period: Period, scope: Option<&Scope<'_>>, topology: Topology<'_>) -> Selection {
    let is_covered = |line: &&Line| match scope {
        Some(scope) => scope.covers(&line.topic),
        None => !matches!(line.topic, Topic::SameDecision),
    };
    let is_marker = |entry: &Selected| match entry.kind {
        TimelineKind::Verdict
        | TimelineKind::Move
        | TimelineKind::Rollout
        | TimelineKind::Drain
        | TimelineKind::Database => true,
        TimelineKind::Endpoint => scope.is_some(),
        TimelineKind::Symptom
        | TimelineKind::Diagnosis
        | TimelineKind::Acknowledgement
        | TimelineKind::Action
        | TimelineKind::Server
        | TimelineKind::Recovery => false,
    };
    let lines = index.lines().filter(|line| period.contains(line.at_ms)).filter(is_covered);
    limited(lines.map(|line| selected(line, topology)).filter(is_marker).collect())
}

fn is_change(kind: TimelineKind) -> bool {
    matches!(kind, TimelineKind::Rollout | TimelineKind::Drain | TimelineKind::Action)
}

fn selected(line: &Line, topology: Topology<'_>) -> Selected {
    let is_endpoint = matches!(&line.topic, Topic::Location { name, .. } if topology.is_endpoint(name));
    let kind = if line.kind == TimelineKind::Verdict && is_endpoint { TimelineKind::Endpoint } else { line.kind };
    Selected { sequence: line.sequence, at_ms: line.at_ms, kind }
}

/// Each kind has its own limit, so that a thousand endpoints cannot hide an operator's action.
fn limit(kind: TimelineKind) -> usize {
    if kind == TimelineKind::Endpoint {
        20
    } else if is_change(kind) {
        200
    } else {
        60
    }
}

/// Sorts the entries, and keeps the first and the last of each kind that has too many.
fn limited(mut all: Vec<Selected>) -> Selection {
    all.sort_by_key(|entry| (entry.at_ms, entry.sequence));
    let mut by_kind: BTreeMap<TimelineKind, Vec<Selected>> = BTreeMap::new();
    for entry in &all {
        by_kind.entry(entry.kind).or_default().push(*entry);
    }
    let mut entries = Vec::new();
    for (kind, mut of_kind) in by_kind {
        let half = limit(kind) / 2;
        let count = of_kind.len();
        if count > limit(kind) {
            of_kind.drain(half..count - half);
        }
        entries.append(&mut of_kind);
    }
    entries.sort_by_key(|entry| (entry.at_ms, entry.sequence));
    let omitted = u32::try_from(all.len() - entries.len()).unwrap_or(u32::MAX);
    Selection { entries, omitted }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_endpoints_keep_their_first_and_last_and_hide_no_action() {
        let entry = |sequence| {
            let kind = if sequence == 500 { TimelineKind::Action } else { TimelineKind::Endpoint };
            Selected { sequence, at_ms: 0, kind }
        };
        let selection = limited((0..1_000).map(entry).collect());
        let kept: Vec<u64> = selection.entries.iter().map(|entry| entry.sequence).collect();
        let expected: Vec<u64> = (0..10).chain([500]).chain(990..1_000).collect();
        assert_eq!(kept, expected);
        assert_eq!(selection.omitted, 979);
    }
}
