//! One open incident: its diagnosis, its impact so far, and when it needs another record in the journal.

use crate::subjects::are_related;
use std::collections::BTreeSet;
use tidegate_api::ImpactLine;
use tidegate_api::problems::{Problem, ProblemSeverity};
use tidegate_api::tokens::hex;
use tidegate_controller::{Now, clip};
use tidegate_domain::{Millis, Mono, Wall};
use tidegate_process::timestamp::format_millis;
use tidegate_store::record::{IncidentRecord, IncidentStep, IncidentSubject, ServiceFailures, sha256};

/// A problem that is gone sooner than this is no incident.
const CONFIRM_AFTER: Millis = Millis(2_000);
/// An incident ends once it has had no problem for this long, so that a cause that flaps stays one incident.
const QUIET_PERIOD: Millis = Millis(30_000);
/// A problem that is older than this when it becomes serious was only a warning before, and its start is no symptom.
const LEAD_MAX: Millis = Millis(5 * 60_000);
/// The pause between records of new figures is a quarter of the incident's age, within these bounds.
const PAUSE_MIN: Millis = Millis(4_000);
const PAUSE_MAX: Millis = Millis(5 * 60_000);
/// An unchanged incident is journaled again this often, so that pruning cannot remove it for good while it is open.
const HEARTBEAT: Millis = Millis(10 * 60_000);

// These limits keep a record so small that a full batch of events fits one transaction.
const TITLE_BYTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 400;
const NAME_BYTES_MAX: usize = 128;
const SUBJECTS_MAX: usize = 48;
const PROBLEMS_MAX: usize = 8;
const SERVICES_MAX: usize = 20;

/// A problem that is listed now.
#[derive(Debug)]
pub(crate) struct ListedProblem<'a> {
    pub(crate) problem: &'a Problem,
    pub(crate) subjects: Vec<IncidentSubject>,
}

/// An observation that may have come before the problem that it led to.
#[derive(Debug)]
pub struct Symptom {
    pub(crate) at_ms: i64,
    pub(crate) text: String,
}

/// An earlier title and cause.
#[derive(Debug)]
struct Diagnosis {
    title: String,
    cause: String,
    held: Millis,
}

/// The last record that went to the journal.
#[derive(Debug)]
struct Written {
    at: Mono,
    record: IncidentRecord,
}

#[derive(Debug)]
pub(crate) struct Tracked {
    record: IncidentRecord,
    /// The IDs of the problems that it had when it last had any.
    problems: BTreeSet<String>,
    is_confirmed: bool,
    /// Since when it has had no problem.
    quiet_since: Option<Now>,
    /// When it got its current title.
    titled: Wall,
    longest: Option<Diagnosis>,
    written: Option<Written>,
}

impl Tracked {
    /// Begins an incident. Call [`Self::update`] in the same round.
    pub(crate) fn new(problem: &Problem, earlier: Option<Symptom>, now: Wall) -> Self {
        let is_recent = now - Wall(problem.since_ms) <= LEAD_MAX;
        let since_ms = if is_recent { problem.since_ms.min(now.0) } else { now.0 };
        let symptom = match earlier {
            Some(symptom) if symptom.at_ms <= since_ms => symptom,
            _ => Symptom { at_ms: since_ms, text: problem.title.clone() },
        };
        let record = IncidentRecord {
            id: incident_id(&problem.id, now),
            started_ms: symptom.at_ms,
            first_symptom: clip(&symptom.text, TITLE_BYTES_MAX),
            detected_ms: now.0,
            ..IncidentRecord::default()
        };
        let problems = BTreeSet::new();
        Self { record, problems, is_confirmed: false, quiet_since: None, titled: now, longest: None, written: None }
    }

    /// Continues an incident that is open in the journal, and that this server does not see yet.
    pub(crate) fn resumed(record: &IncidentRecord, now: Now) -> Self {
        Self {
            record: record.clone(),
            problems: record.problems.iter().cloned().collect(),
            is_confirmed: true,
            quiet_since: Some(now),
            titled: Wall(record.detected_ms),
            longest: None,
            written: Some(Written { at: now.mono, record: record.clone() }),
        }
    }

    /// Continues an incident that is open in the journal, and that this server has watched too.
    pub(crate) fn adopt(&mut self, journaled: &IncidentRecord, now: Now) {
        let own = std::mem::replace(&mut self.record, journaled.clone());
        self.record.is_critical |= own.is_critical;
        self.record.counts_retries |= own.counts_retries;
        // Both servers have counted the same requests.
        for failures in &own.failures {
            self.add_failures(failures, u64::max);
        }
        self.is_confirmed = true;
        self.written = Some(Written { at: now.mono, record: journaled.clone() });
    }

    /// Forgets that the incident was journaled, because the record may have been lost.
    pub(crate) fn forget_written(&mut self) {
        self.written = None;
    }

    pub(crate) fn is_written(&self) -> bool {
        self.written.is_some()
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet_since.is_some()
    }

    pub(crate) fn age(&self, now: Wall) -> Millis {
        now - Wall(self.record.detected_ms)
    }

    pub(crate) fn has_problem(&self, id: &str) -> bool {
        self.problems.contains(id)
    }

    pub(crate) fn is_related_to(&self, subjects: &[IncidentSubject]) -> bool {
        are_related(&self.record.subjects, subjects)
    }

    /// Whether `record`, which another server may have written, describes this incident.
    pub(crate) fn is_same_as(&self, record: &IncidentRecord) -> bool {
        let overlaps = record.is_open() || record.at_ms >= self.record.started_ms;
        record.id == self.record.id || (overlaps && record.problems.iter().any(|id| self.has_problem(id)))
    }

    /// Takes in the incident's current problems, the worst first.
    pub(crate) fn update(&mut self, listed: &[&ListedProblem<'_>], now: Now) {
        let Some(worst) = listed.first() else {
            if self.quiet_since.is_none() {
                self.quiet_since = Some(now);
            }
            return;
        };
        self.quiet_since = None;
        self.is_confirmed |= self.age(now.wall) >= CONFIRM_AFTER;
        let ids = || listed.iter().map(|listed| listed.problem.id.clone());
        self.problems = ids().collect();
        self.record.problems = ids().take(PROBLEMS_MAX).collect();

        let title = clip(&worst.problem.title, TITLE_BYTES_MAX);
        if title != self.record.title {
            self.end_diagnosis(now.wall);
            self.record.title = title;
        }
        self.record.cause = clip(&worst.problem.cause, TEXT_BYTES_MAX);
        let is_critical = worst.problem.severity == ProblemSeverity::Critical;
        if is_critical || !self.record.is_critical {
            self.record.is_critical = is_critical;
            self.record.effect = clip(&worst.problem.impact.summary, TEXT_BYTES_MAX);
        }
        for listed in listed {
            self.add_subjects(&listed.subjects);
        }
        // The main subject stays while the cause recedes, so that the timeline keeps covering all of it.
        let has_main = self.record.subjects.first().is_some_and(|main| worst.subjects.contains(main));
        if has_main && let Some(main) = worst.subjects.first() {
            self.make_main(main);
        }
    }

    fn add_subjects(&mut self, subjects: &[IncidentSubject]) {
        let own = &mut self.record.subjects;
        for subject in subjects {
            if own.len() < SUBJECTS_MAX && subject.name.len() <= NAME_BYTES_MAX && !own.contains(subject) {
                own.push(subject.clone());
            }
        }
    }

    fn make_main(&mut self, main: &IncidentSubject) {
        let subjects = &mut self.record.subjects;
        if let Some(position) = subjects.iter().position(|subject| subject == main) {
            subjects[..=position].rotate_right(1);
        }
    }

    fn end_diagnosis(&mut self, at: Wall) {
        let held = at - self.titled;
        self.titled = at;
        if self.longest.as_ref().is_none_or(|longest| held >= longest.held) {
            self.longest = Some(Diagnosis { title: self.record.title.clone(), cause: self.record.cause.clone(), held });
        }
    }

    /// Counts the failures of a service at its current rate, for the time since the last round.
    pub(crate) fn count_failures(&mut self, line: &ImpactLine, elapsed: Millis) {
        let figures = &line.figures;
        let Some(success_bps) = figures.success_bps else { return };
        let error_bps = 10_000_u16.saturating_sub(success_bps);
        let failing_milli_rps = figures.milli_rps.saturating_mul(u64::from(error_bps)) / 10_000;
        let milli_failed = failing_milli_rps.saturating_mul(elapsed.0) / 1_000;
        let failures = ServiceFailures { service: line.name.clone(), peak_error_bps: error_bps, milli_failed };
        self.add_failures(&failures, u64::saturating_add);
        self.record.counts_retries |= figures.tries > 0;
    }

    fn add_failures(&mut self, more: &ServiceFailures, combine: fn(u64, u64) -> u64) {
        let all = &mut self.record.failures;
        if let Some(known) = all.iter_mut().find(|known| known.service == more.service) {
            known.peak_error_bps = known.peak_error_bps.max(more.peak_error_bps);
            known.milli_failed = combine(known.milli_failed, more.milli_failed);
        } else if all.len() < SERVICES_MAX {
            all.push(more.clone());
        }
    }

    /// Takes over an incident that has the same cause. Returns the record that ends it, if the journal has it.
    pub(crate) fn absorb(&mut self, other: &Self, now: Wall) -> Option<IncidentRecord> {
        if other.record.started_ms < self.record.started_ms {
            self.record.started_ms = other.record.started_ms;
            self.record.first_symptom.clone_from(&other.record.first_symptom);
        }
        self.record.detected_ms = self.record.detected_ms.min(other.record.detected_ms);
        self.record.is_critical |= other.record.is_critical;
        self.record.counts_retries |= other.record.counts_retries;
        self.is_confirmed |= other.is_confirmed;
        self.add_subjects(&other.record.subjects);
        for failures in &other.record.failures {
            self.add_failures(failures, u64::saturating_add);
        }
        other.is_written().then(|| IncidentRecord {
            step: IncidentStep::Merged,
            at_ms: now.0,
            merged_into: Some(self.record.id.clone()),
            ..other.record.clone()
        })
    }

    pub(crate) fn is_over(&self, now: Mono) -> bool {
        self.quiet_since.is_some_and(|since| now.since(since.mono) >= QUIET_PERIOD)
    }

    /// The last record of an incident that is over, unless it was too short to be one.
    pub(crate) fn finish(mut self) -> Option<IncidentRecord> {
        if !self.is_confirmed {
            return None;
        }
        let ended = self.quiet_since?.wall;
        // The last title often names only a remnant, such as the region that recovered last.
        self.end_diagnosis(ended);
        let Diagnosis { title, cause, .. } = self.longest?;
        Some(IncidentRecord { step: IncidentStep::Recovered, at_ms: ended.0, title, cause, ..self.record })
    }

    /// The record that the journal needs now, if any. It counts as written from here on.
    pub(crate) fn take_due_record(&mut self, now: Now) -> Option<IncidentRecord> {
        if !self.is_confirmed {
            return None;
        }
        let pause = Millis(self.age(now.wall).0 / 4).clamp(PAUSE_MIN, PAUSE_MAX);
        let (step, at_ms) = match &self.written {
            None => (IncidentStep::Opened, self.record.detected_ms),
            Some(written) => {
                let waited = now.mono.since(written.at);
                let has_new_title = written.record.title != self.record.title;
                if has_new_title && waited >= Millis(pause.0 / 4) {
                    (IncidentStep::Changed, self.titled.0)
                } else if waited >= HEARTBEAT || (waited >= pause && written.record != self.record) {
                    (IncidentStep::Continues, now.wall.0)
                } else {
                    return None;
                }
            }
        };
        self.record.step = step;
        self.record.at_ms = at_ms;
        self.written = Some(Written { at: now.mono, record: self.record.clone() });
        Some(self.record.clone())
    }
}

/// The time in UTC, and a hash that separates incidents of the same second: `20260301-080000-3fa2c1`.
fn incident_id(problem: &str, at: Wall) -> String {
    let digits: String = format_millis(at.0).chars().filter(char::is_ascii_digit).take(14).collect();
    let (date, time) = digits.split_at(digits.len().min(8));
    format!("{date}-{time}-{}", hex(&sha256(problem.as_bytes())[..3]))
}
