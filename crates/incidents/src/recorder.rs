//! Decides which incident each problem belongs to, and which records the journal needs. It does no I/O.
//!
//! One cause often shows as several problems in turn: failing requests, then a region, then its provider, and the same
//! in reverse. A problem therefore continues a related incident whose own problems have just disappeared.
//!
//! Followers run a recorder too and discard its records. A new leader thus knows what happened while nobody led.
//!
//! An incident ends at the time at which its problem disappeared. A cause that returns within 30 s stays one incident.
//! If two incidents turn out to have one cause, they are merged, and both IDs lead to the result. An incident that ends
//! more than 30 s before there is a leader again is not recorded. If it was already open, it ends when the new leader
//! takes over.
//!
//! The impact adds up the failure rates that proxies report for at most 20 affected services, while at least 5 % of a
//! service's requests fail. The figures of an open incident lag by up to a quarter of its age, and by at most 5 min.

#[cfg(test)]
mod tests;

use crate::subjects;
use crate::tracked::{ListedProblem, Symptom, Tracked};
use std::collections::BTreeSet;
use std::fmt;
use tidegate_api::ImpactLine;
use tidegate_api::problems::{Problem, ProblemSeverity};
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};
use tidegate_store::record::{IncidentRecord, IncidentSubject};

/// Further problems wait until an incident has ended.
const OPEN_MAX: usize = 256;
/// Records of open incidents in one round. The others follow in the next rounds.
const RECORDS_PER_ROUND: usize = 20;
/// The symptoms of one cause may look like separate problems for this long.
const SETTLE_TIME: Millis = Millis(60_000);
/// A rate is not assumed to have held for longer than this, as when the server has stalled.
const ELAPSED_MAX: Millis = Millis(10_000);
/// The problem of paused automation. It is an operator's choice, and shows in the timelines of real incidents.
const PAUSED_AUTOMATION: &str = "automation";

/// The observations of one moment.
pub struct Round<'a> {
    /// The worst first.
    pub problems: &'a [Problem],
    /// The services whose requests fail.
    pub failing: &'a [ImpactLine],
    /// Finds the first recent sign of trouble at some subjects. It is called once for each new incident.
    pub first_symptom: &'a dyn Fn(&[IncidentSubject]) -> Option<Symptom>,
    pub now: Now,
}

impl fmt::Debug for Round<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Round")
            .field("problems", &self.problems)
            .field("failing", &self.failing)
            .finish_non_exhaustive()
    }
}

/// A listed problem and its incident.
struct Assignment<'a> {
    listed: ListedProblem<'a>,
    /// An index of the open incidents.
    incident: usize,
    /// Whether no incident had the problem before this round.
    is_new: bool,
}

#[derive(Debug, Default)]
pub struct Recorder {
    open: Vec<Tracked>,
    last_round: Option<Mono>,
}

impl Recorder {
    /// Updates the incidents, and returns the last record of each one that has ended.
    pub fn observe(&mut self, round: &Round<'_>) -> Vec<IncidentRecord> {
        let now = round.now;
        let elapsed = self.last_round.map_or(Millis(0), |last| now.mono.since(last).min(ELAPSED_MAX));
        self.last_round = Some(now.mono);

        let assignments = self.assign(round);
        let mut merges = Vec::new();
        for (index, incident) in self.open.iter_mut().enumerate() {
            let own = assignments.iter().filter(|assignment| assignment.incident == index);
            let listed: Vec<&ListedProblem<'_>> = own.map(|assignment| &assignment.listed).collect();
            let has_just_vanished = listed.is_empty() && !incident.is_quiet();
            if has_just_vanished && let Some(into) = successor(incident, &assignments, now) {
                merges.push(Merge { from: index, into });
            }
            incident.update(&listed, now);

            let affected = listed.iter().flat_map(|listed| &listed.problem.impact.services);
            let services: BTreeSet<&str> = affected.map(|affected| affected.service.as_str()).collect();
            for line in round.failing.iter().filter(|line| services.contains(line.name.as_str())) {
                incident.count_failures(line, elapsed);
            }
        }

        let mut slots: Vec<Option<Tracked>> = std::mem::take(&mut self.open).into_iter().map(Some).collect();
        let mut ended = Vec::new();
        for Merge { from, into } in merges {
            if let Some(absorbed) = slots[from].take()
                && let Some(survivor) = &mut slots[into]
            {
                ended.extend(survivor.absorb(&absorbed, now.wall));
            }
        }
        for incident in slots.into_iter().flatten() {
            if incident.is_over(now.mono) {
                ended.extend(incident.finish());
            } else {
                self.open.push(incident);
            }
        }
        ended
    }

    /// Finds or begins the incident of each serious problem.
    fn assign<'a>(&mut self, round: &Round<'a>) -> Vec<Assignment<'a>> {
        let serious: Vec<&'a Problem> = round.problems.iter().filter(|problem| is_serious(problem)).collect();
        let is_listed = |incident: &Tracked| serious.iter().any(|problem| incident.has_problem(&problem.id));
        let vanished: Vec<usize> = (0..self.open.len()).filter(|index| !is_listed(&self.open[*index])).collect();

        let mut assignments = Vec::new();
        for problem in serious {
            let listed = ListedProblem { problem, subjects: subjects::of_problem(problem) };
            let owner = self.open.iter().position(|incident| incident.has_problem(&problem.id));
            let related = || vanished.iter().copied().find(|index| self.open[*index].is_related_to(&listed.subjects));
            let incident = match owner.or_else(related) {
                Some(index) => index,
                None if self.open.len() < OPEN_MAX => {
                    let symptom = (round.first_symptom)(&listed.subjects);
                    self.open.push(Tracked::new(problem, symptom, round.now.wall));
                    self.open.len() - 1
                }
                None => continue,
            };
            assignments.push(Assignment { listed, incident, is_new: owner.is_none() });
        }
        assignments
    }

    /// The records that open incidents need now. Only the leader calls this, after [`Self::take_over`].
    pub fn take_due_records(&mut self, now: Now) -> Vec<IncidentRecord> {
        self.open.iter_mut().filter_map(|incident| incident.take_due_record(now)).take(RECORDS_PER_ROUND).collect()
    }

    /// Aligns the incidents with the journal, of which `journaled` has the latest record of each. Call it on becoming
    /// leader, and whenever records may have been lost.
    pub fn take_over(&mut self, journaled: &[IncidentRecord], now: Now) {
        self.open.iter_mut().for_each(Tracked::forget_written);
        for record in journaled {
            if !record.is_open() {
                // The previous leader has seen the recovery a little earlier than this server.
                self.open.retain(|own| own.is_written() || !own.is_quiet() || !own.is_same_as(record));
            } else if let Some(own) = self.open.iter_mut().find(|own| !own.is_written() && own.is_same_as(record)) {
                own.adopt(record, now);
            } else {
                self.open.push(Tracked::resumed(record, now));
            }
        }
        // A server that has just started may see only part of an outage. Its problem continues the resumed incident
        // from the next round on.
        for record in journaled.iter().filter(|record| record.is_open()) {
            if self.open.iter().any(|own| own.is_quiet() && own.is_same_as(record)) {
                self.open.retain(|own| own.is_written() || !own.is_related_to(&record.subjects));
            }
        }
    }
}

/// Two indexes of the open incidents.
struct Merge {
    from: usize,
    into: usize,
}

fn is_serious(problem: &Problem) -> bool {
    problem.severity >= ProblemSeverity::Major && problem.id != PAUSED_AUTOMATION
}

/// The incident that has swallowed the problems of `vanished`, if they have not simply ended.
///
/// A fault that has lasted beside another, such as a blocked failover during an outage, ends as an incident of its own.
fn successor(vanished: &Tracked, assignments: &[Assignment<'_>], now: Now) -> Option<usize> {
    let is_young = vanished.age(now.wall) < SETTLE_TIME;
    let mut candidates = assignments.iter().filter(|assignment| is_young || assignment.is_new);
    let found = candidates.find(|assignment| vanished.is_related_to(&assignment.listed.subjects))?;
    Some(found.incident)
}
