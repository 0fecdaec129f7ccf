//! Walks the journal from its first entry: checks the hash chain, follows the state that the entries describe, and
//! notes each period that they do not account for.

use crate::decisions::{Blobs, Decisions};
use crate::findings::Findings;
use crate::in_use::{self, RecordedUses};
use crate::period::Period;
use std::rc::Rc;
use tidegate_api::residency::{
    BreakGlassUse, JournalHead, JournalSummary, MissingCause, ReportedAttestation, ReportedRun, ResidencyWidening,
};
use tidegate_domain::{Millis, RolloutStage, Wall};
use tidegate_store::archive::Segment;
use tidegate_store::record::journal_text;
use tidegate_store::record::{
    AuditRecord, ChainLink, ClassUses, Entry, EntryBody, Event, EventKind, IN_USE_HEARTBEAT, verify_chain_from,
};

/// The longest time between two complete records of a leader that works.
const SILENCE_MAX: Millis = Millis(IN_USE_HEARTBEAT.0 + 5 * 60_000);
/// The time that a new leader has for its first record. A leader that takes longer is of a release that writes none.
const FIRST_RECORD_MAX: Millis = Millis(60_000);
/// Servers' clocks differ a little, so an entry may be this much older than its predecessor.
const CLOCK_STEP_MAX: Millis = Millis(60_000);
/// Earlier than every entry.
const BEGINNING: Wall = Wall(i64::MIN);

/// Where the entries come from, which decides what is known of the time after the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The head was the newest entry when reading began, so nothing has been recorded since.
    Server,
    /// The same, but the fleet had no leader or its store took no writes, so changes may have gone unrecorded.
    StalledServer,
    /// The store may hold later entries.
    Archive,
}

/// The time before a leader's first record. It is held back, because the entries that follow can move both its ends.
#[derive(Debug)]
struct Takeover {
    cause: MissingCause,
    period: Period,
}

/// Reads the journal up to a head, for a report on one period.
#[derive(Debug)]
pub struct JournalReader {
    findings: Findings,
    /// The entry read last. `None` after unreadable entries.
    link: Option<ChainLink>,
    /// The time of the entry read last.
    now: Wall,
    /// Permitted sets and uses have been added to the findings up to this time.
    accounted_until: Wall,
    /// Why the entries after `now` are lost, until the next readable one.
    damage: Option<String>,
    decisions: Decisions,
    /// `None` until the current leader has recorded what is in use.
    recorded: Option<RecordedUses>,
    /// The time of the last complete record.
    repeated_at: Wall,
    /// Since when `recorded` has been `None`.
    unrecorded_since: Wall,
    takeover: Option<Takeover>,
}

impl JournalReader {
    #[must_use]
    pub fn new(period: Period, head: JournalHead) -> Self {
        let JournalHead { sequence, hash } = head;
        let journal = JournalSummary { sequence, hash, entries_checked: 0, intact: true, error: None };
        Self {
            findings: Findings::new(period, journal),
            link: Some(ChainLink::default()),
            now: BEGINNING,
            accounted_until: BEGINNING,
            damage: None,
            decisions: Decisions::default(),
            recorded: None,
            repeated_at: BEGINNING,
            unrecorded_since: BEGINNING,
            takeover: None,
        }
    }

    /// Reads the next entries. Those after the head are ignored.
    pub fn read(&mut self, page: Segment) {
        let blobs = Rc::new(page.blobs);
        for entry in page.entries {
            if entry.sequence > self.findings.journal.sequence {
                break;
            }
            self.check_chain(&entry);
            self.advance_to(&entry);
            self.apply(entry, &blobs);
        }
    }

    /// Notes that the next entries cannot be read.
    pub fn skip(&mut self, why: String) {
        self.findings.journal.intact = false;
        self.findings.journal.error.get_or_insert_with(|| why.clone());
        self.link = None;
        self.end_state();
        self.damage.get_or_insert(why);
    }

    /// Checks that the entries ended with the head, and accounts for the rest of the period.
    #[must_use]
    pub fn finish(mut self, source: Source) -> Findings {
        let head = &self.findings.journal;
        match self.link {
            Some(last) if last.sequence != head.sequence => {
                self.skip(format!("the journal's entries after {} are missing", last.sequence));
            }
            Some(last) if hex::encode(last.hash) != head.hash => {
                self.skip("the journal's last entry was changed".to_owned())
            }
            Some(_) | None => {}
        }
        let rest = Period { from: self.now, to: self.findings.period.to };
        if let Some(why) = self.damage.take() {
            self.findings.add_gap(MissingCause::Damaged, why, rest);
        } else if self.now == BEGINNING {
            self.findings.add_gap(MissingCause::BeforeJournal, "the journal is empty", rest);
        } else if source == Source::Archive {
            self.findings.add_gap(MissingCause::AfterArchive, "the archive ends here; a server has the rest", rest);
        } else {
            if source == Source::StalledServer {
                let detail = "when this report was made, there was no leader or its store took no writes";
                self.findings.add_gap(MissingCause::NoLeader, detail, rest);
            }
            self.check_silence(rest.to);
            self.now = self.now.max(rest.to);
        }
        self.end_state();
        self.findings
    }

    fn check_chain(&mut self, entry: &Entry) {
        let link = match self.link.map(|link| verify_chain_from(link, [entry])) {
            Some(Ok(link)) => link,
            Some(Err(broken)) => {
                self.skip(broken.to_string());
                entry.link()
            }
            None => entry.link(),
        };
        self.link = Some(link);
        self.findings.journal.entries_checked += 1;
    }

    /// Accounts for the time between the previous entry and this one.
    fn advance_to(&mut self, entry: &Entry) {
        let elapsed = Period { from: self.now, to: entry.at };
        if let Some(why) = self.damage.take() {
            self.findings.add_gap(MissingCause::Damaged, why, elapsed);
            self.restart_at(entry.at);
        } else if self.now == BEGINNING {
            self.restart_at(entry.at);
            self.takeover = Some(Takeover { cause: MissingCause::BeforeJournal, period: elapsed });
        } else if self.now - entry.at > CLOCK_STEP_MAX {
            // Staying at the later time would put every following entry there, and perhaps outside the report's period.
            let repeated = Period { from: entry.at, to: self.now };
            self.findings.add_gap(MissingCause::Clock, "a server's clock went back over this period", repeated);
            self.jump_to(entry.at);
        } else if is_restore(entry) {
            // The lost entries may have changed anything, so the last known state does not reach into their time.
            self.jump_to(self.now.max(entry.at));
            self.takeover = Some(Takeover { cause: MissingCause::Restored, period: elapsed });
        } else if begins_term(entry) {
            self.now = self.now.max(entry.at);
            self.begin_term(elapsed);
        } else {
            self.check_silence(entry.at);
            self.now = self.now.max(entry.at);
        }
    }

    /// Continues at another time with the same decision in effect, and claims nothing for the time between.
    fn jump_to(&mut self, now: Wall) {
        let is_decision_known = !self.decisions.is_outdated;
        self.end_state();
        self.restart_at(now);
        if is_decision_known {
            self.decisions.resume(now);
        }
    }

    fn restart_at(&mut self, now: Wall) {
        self.now = now;
        self.accounted_until = now;
        self.unrecorded_since = now;
    }

    /// Other entries do not show that changes are still being recorded, so only complete records count. A release that
    /// records nothing has none that could be overdue.
    fn check_silence(&mut self, until: Wall) {
        if self.recorded.is_some() && until - self.repeated_at > SILENCE_MAX {
            let detail = format!("the leader's record of what is in use, due every {IN_USE_HEARTBEAT}, is missing");
            self.findings.add_gap(MissingCause::Silence, detail, Period { from: self.repeated_at, to: until });
        }
    }

    /// Starts over with a new leader. Proxies keep their routes meanwhile, so the decision stays in effect.
    fn begin_term(&mut self, elapsed: Period) {
        self.account();
        let is_same_takeover = self.recorded.is_none() && self.now - self.unrecorded_since <= FIRST_RECORD_MAX;
        if let Some(takeover) = &mut self.takeover
            && is_same_takeover
        {
            // One start is journalled as several events.
            takeover.period.to = self.now;
            return;
        }
        self.end_records();
        self.takeover = Some(Takeover { cause: MissingCause::NoLeader, period: elapsed });
    }

    /// Adds the permitted sets and uses up to now. It must be called before they change.
    fn account(&mut self) {
        let period = Period { from: self.accounted_until, to: self.now };
        self.accounted_until = self.now;
        if !self.findings.covers(period) {
            return;
        }
        self.decisions.add_permitted(period, &mut self.findings);
        let input = self.decisions.input();
        if let Some(recorded) = &self.recorded {
            in_use::add_recorded(recorded, input.map(|input| &*input.fleet), period, &mut self.findings);
        } else if let Some(input) = input {
            in_use::add_reconstructed(input, period, &mut self.findings);
        }
    }

    /// Forgets the current state, because what follows does not continue it.
    fn end_state(&mut self) {
        self.account();
        self.decisions.end(self.now, &mut self.findings);
        self.end_records();
    }

    /// Forgets the leader's records. If it made none, that is missing evidence.
    fn end_records(&mut self) {
        if self.recorded.take().is_none() {
            self.add_unrecorded();
        }
        self.unrecorded_since = self.now;
    }

    /// Adds the gaps of a leader that has made no record until now.
    fn add_unrecorded(&mut self) {
        if let Some(Takeover { cause, period }) = self.takeover.take() {
            self.findings.add_gap(cause, takeover_detail(cause), period);
        }
        let detail = "the journal has no record of pods, databases and backups; pods are known only at each decision";
        self.findings.add_gap(MissingCause::NotRecorded, detail, Period { from: self.unrecorded_since, to: self.now });
    }

    /// Adds the gaps before a leader's first record. The usual short wait for it counts as part of the takeover.
    fn note_first_record(&mut self) {
        if let Some(takeover) = &mut self.takeover
            && self.now - self.unrecorded_since <= FIRST_RECORD_MAX
        {
            takeover.period.to = self.now;
            self.unrecorded_since = self.now;
        }
        self.add_unrecorded();
    }

    fn apply(&mut self, entry: Entry, blobs: &Rc<Blobs>) {
        match entry.body {
            EntryBody::Decision(decision) => {
                self.account();
                self.decisions.begin(decision, entry.sequence, Rc::clone(blobs), self.now, &mut self.findings);
            }
            EntryBody::Event(event) => self.apply_event(entry.sequence, &event),
        }
    }

    fn apply_event(&mut self, sequence: u64, event: &Event) {
        if is_break_glass(&event.kind) {
            let action = Event { reason: String::new(), ..event.clone() }.sentence();
            let by = event.subject.0.clone();
            let reason = event.reason.clone();
            self.findings.add_break_glass(BreakGlassUse { at_ms: self.now.0, sequence, by, reason, action });
        }
        if may_widen(&event.kind) {
            self.decisions.note_author(event);
        }
        if ends_canary(&event.kind) {
            self.account();
            self.decisions.end_canary(self.now, &mut self.findings);
        }
        if let EventKind::Audit(record) = &event.kind {
            self.apply_record(sequence, event, record);
        }
    }

    fn apply_record(&mut self, sequence: u64, event: &Event, record: &AuditRecord) {
        if let AuditRecord::InUse { replaces_all, classes } = record {
            self.apply_in_use(*replaces_all, classes);
        } else if let AuditRecord::ApprovalGiven { .. } = record {
            self.decisions.note_approver(event);
        } else if let AuditRecord::Widened { changes, canary_edge, .. } = record {
            let approved_by = self.decisions.note_recorded_widening();
            self.findings.add_widening(ResidencyWidening {
                at_ms: self.now.0,
                sequence,
                by: Some(event.subject.0.clone()),
                approved_by,
                reason: event.reason.clone(),
                changes: changes.clone(),
                canary: canary_edge.is_some(),
            });
        } else if let AuditRecord::RunGranted(grant) = record
            && !grant.is_observed
        {
            self.findings.add_run(ReportedRun {
                at_ms: grant.at_ms,
                sequence,
                batch: grant.placement.clone(),
                job: grant.run.clone(),
                attempt: grant.attempt,
                cluster: grant.cluster.clone(),
                country: grant.country.clone(),
                reason: grant.why.clone(),
            });
        } else if let AuditRecord::RunAttested { placement, run, reason, .. } = record {
            self.findings.add_break_glass(BreakGlassUse {
                at_ms: self.now.0,
                sequence,
                by: event.subject.0.clone(),
                reason: reason.clone(),
                action: format!("attested that the run {run} of {placement} has stopped"),
            });
        } else if let AuditRecord::EvacuationAttested { statements, .. } = record {
            for statement in statements {
                self.findings.add_attestation(ReportedAttestation {
                    at_ms: self.now.0,
                    sequence,
                    by: event.subject.0.clone(),
                    reason: event.reason.clone(),
                    statement: statement.clone(),
                });
            }
        } else if let AuditRecord::Leaderless { since_ms } = record
            && let Some(Takeover { cause: MissingCause::NoLeader, period }) = &mut self.takeover
            && Wall(*since_ms) - self.repeated_at <= SILENCE_MAX
        {
            // The old leader outlived its last entry, and would have recorded a change in that time.
            period.from = period.from.max(Wall(*since_ms));
        }
    }

    fn apply_in_use(&mut self, replaces_all: bool, classes: &[ClassUses]) {
        self.account();
        if replaces_all {
            if self.recorded.is_none() {
                self.note_first_record();
            }
            self.recorded = Some(RecordedUses::new());
            self.repeated_at = self.now;
        }
        // After lost entries, a change says nothing of the other classes. It is added as a single observation.
        let changed = classes.iter().map(|class| (class.class.clone(), class.uses.clone()));
        if let Some(recorded) = &mut self.recorded {
            recorded.extend(changed);
        } else {
            let fleet = self.decisions.input().map(|input| &*input.fleet);
            in_use::add_recorded(&changed.collect(), fleet, Period::instant(self.now), &mut self.findings);
        }
    }
}

/// Whether the journal has a new writer from this entry on.
fn begins_term(entry: &Entry) -> bool {
    let EntryBody::Event(event) = &entry.body else { return false };
    matches!(event.kind, EventKind::Started { .. } | EventKind::TermTaken { .. })
}

fn is_restore(entry: &Entry) -> bool {
    let EntryBody::Event(event) = &entry.body else { return false };
    matches!(&event.kind, EventKind::AlarmRaised { alarm } if journal_text::is_restore_alarm(alarm))
}

fn takeover_detail(cause: MissingCause) -> &'static str {
    if cause == MissingCause::BeforeJournal {
        "recording had not begun"
    } else if cause == MissingCause::Restored {
        "the store was restored from a backup, so the entries of this period are lost"
    } else {
        "there may have been no leader: proxies kept their routes, but nothing was recorded"
    }
}

/// Commands for databases and volumes are journalled as text.
fn is_break_glass(kind: &EventKind) -> bool {
    if let EventKind::DatabaseCommand { command, .. } | EventKind::VolumeCommand { command, .. } = kind {
        return journal_text::is_break_glass_command(command);
    }
    matches!(kind, EventKind::DrainRequested { break_glass: true, .. })
}

/// Whether the next decision can have wider permitted sets because of this event.
fn may_widen(kind: &EventKind) -> bool {
    let lifts_deny = matches!(kind, EventKind::CellChanged { message } if journal_text::is_widening(message));
    let starts_canary = matches!(kind, EventKind::RolloutMoved { stage: RolloutStage::CanarySent, .. });
    lifts_deny || starts_canary || matches!(kind, EventKind::ConfigReloaded { .. })
}

fn ends_canary(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::ConfigReloaded { .. }
            | EventKind::RolloutMoved { stage: RolloutStage::Complete | RolloutStage::RolledBack, .. }
    )
}
