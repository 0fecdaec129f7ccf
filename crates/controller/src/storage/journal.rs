//! The journal's write queue: events waiting for the next transaction, and the entries in flight.
//!
//! Assigns sequence numbers and bounds entry sizes. A failed write loses no events. Events are dropped, and counted,
//! only when the queue is full.

use crate::protocol::effect::EventNotification;
use crate::protocol::input::Now;
use crate::storage::keys;
use std::collections::VecDeque;
use tidegate_domain::{Mono, Principal, Wall};
use tidegate_store::record::{AuditRecord, ChainLink, Decision, Entry, EntryBody, Event, EventKind, encode_entry};

/// Queue limit, so that an unavailable store cannot exhaust memory. Further events are dropped and counted.
pub(crate) const WAITING_MAX: usize = 4_096;
/// Events per write. A transaction holds at most 100 operations, and some are reserved for head keys, rows and one
/// request's events.
const PER_WRITE: usize = 71;
/// Maximum bytes of free text in an entry, which must fit in one store value.
const TEXT_MAX: usize = 1_024;
/// Maximum coverage gaps listed in a reload's entry. `status` lists all of them.
const GAPS_MAX: usize = 16;

/// Builds an event of `kind` caused by `subject`.
pub(crate) fn event(subject: &str, reason: &str, kind: EventKind) -> Event {
    Event { subject: Principal(subject.to_owned()), reason: reason.to_owned(), kind, decision: None }
}

/// The journal's part of the write in flight.
#[derive(Debug, Clone, Copy)]
struct InFlight {
    last_sequence: u64,
    /// Number of queued events that the write includes.
    taken: usize,
}

/// Events queued for the journal.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The persisted journal end.
    pub(crate) end: ChainLink,
    waiting: VecDeque<(Now, Event)>,
    in_flight: Option<InFlight>,
    /// Set when another server writes the journal. Local events then go to subscribers but are not persisted.
    pub(crate) read_only: bool,
    /// Events that were never written.
    pub(crate) dropped: u64,
}

/// The entries of one transaction.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) puts: Vec<(String, Vec<u8>)>,
    pub(crate) end: ChainLink,
    /// Number of queued events that the draft includes.
    pub(crate) taken: usize,
    /// Notifications for this write's own events, sent once it is durable.
    pub(crate) notifications: Vec<EventNotification>,
}

impl Draft {
    fn chain(&mut self, at: Wall, body: EntryBody) {
        let entry = Entry::following(&self.end, at, body);
        self.end = entry.link();
        self.puts.push((keys::journal(entry.sequence), encode_entry(&entry)));
    }

    /// Appends the decision that the entries led to.
    pub(crate) fn decide(&mut self, decision: &Decision) {
        self.chain(decision.at, EntryBody::Decision(decision.clone()));
        self.puts.push((keys::decision(decision.id), self.end.sequence.to_be_bytes().to_vec()));
    }
}

impl Journal {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues an event and returns its notification. The sequence assumes that the write in flight succeeds, and is 0
    /// if the event will not be journalled.
    pub(crate) fn note(&mut self, now: Now, event: Event) -> EventNotification {
        let event = bounded(event);
        if self.read_only || self.waiting.len() >= WAITING_MAX {
            // A follower's events are not meant for the journal, so they do not count as dropped.
            if !self.read_only {
                self.dropped += 1;
            }
            return notification(0, now, &event);
        }
        let write = self.in_flight.unwrap_or(InFlight { last_sequence: self.end.sequence, taken: 0 });
        let queued_ahead = self.waiting.len() - write.taken;
        let sequence = write.last_sequence + queued_ahead as u64 + 1;
        let queued = notification(sequence, now, &event);
        self.waiting.push_back((now, event));
        queued
    }

    /// Chains the next entries: queued events, then `own`.
    pub(crate) fn draft(&self, now: Now, own: Vec<Event>) -> Draft {
        let taken = self.waiting.len().min(PER_WRITE);
        let mut draft = Draft { puts: Vec::new(), end: self.end, taken, notifications: Vec::new() };
        for (at, event) in self.waiting.iter().take(taken) {
            draft.chain(at.wall, EntryBody::Event(event.clone()));
        }
        for event in own {
            let event = bounded(event);
            draft.notifications.push(notification(draft.end.sequence + 1, now, &event));
            draft.chain(now.wall, EntryBody::Event(event));
        }
        draft
    }

    /// Marks the draft as in flight.
    pub(crate) fn sent(&mut self, draft: &Draft) {
        self.in_flight = Some(InFlight { last_sequence: draft.end.sequence, taken: draft.taken });
    }

    /// Marks the draft as durable up to `end`.
    pub(crate) fn on_persisted(&mut self, end: ChainLink) {
        let taken = self.in_flight.take().map_or(0, |write| write.taken);
        self.waiting.drain(..taken.min(self.waiting.len()));
        self.end = end;
    }

    /// Drops queued events, because another server now writes the journal.
    pub(crate) fn abandon(&mut self) {
        self.dropped += self.waiting.len() as u64;
        self.waiting.clear();
        self.in_flight = None;
        self.read_only = true;
    }

    /// Marks the write as failed. Its events stay queued.
    pub(crate) fn on_write_failed(&mut self) {
        self.in_flight = None;
    }
}

/// Truncates to `max` bytes at a character boundary, and marks the cut with an ellipsis.
#[must_use]
pub fn clip(text: &str, max: usize) -> String {
    if text.len() <= max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(max.saturating_sub('…'.len_utf8()))])
}

/// Truncates every free text in the event to [`TEXT_MAX`].
fn bounded(mut event: Event) -> Event {
    let texts = match &mut event.kind {
        EventKind::Refused { request, why } => vec![request, why],
        EventKind::ConfigReloaded { gaps, .. } => {
            gaps.truncate(GAPS_MAX);
            gaps.iter_mut().collect()
        }
        EventKind::RolloutMoved { edge, message, .. } => vec![edge, message],
        EventKind::Acked { node, resource_type, version, .. } => vec![node, resource_type, version],
        EventKind::Nacked { node, resource_type, version, message } => vec![node, resource_type, version, message],
        EventKind::AlarmRaised { alarm } | EventKind::AlarmCleared { alarm } => vec![alarm],
        EventKind::VerdictChanged { subject, evidence, .. } => vec![subject, evidence],
        EventKind::FindingChanged { about, finding, evidence, .. } => vec![about, finding, evidence],
        EventKind::DatabaseCommand { database, command } => vec![database, command],
        EventKind::VolumeCommand { workload, command } => vec![workload, command],
        EventKind::Started { version } => vec![version],
        EventKind::CellChanged { message } => vec![message],
        EventKind::Audit(AuditRecord::ApprovalRequested { description, reason, .. }) => vec![description, reason],
        EventKind::Audit(AuditRecord::ApprovalRejected { requested_by, reason, .. }) => vec![requested_by, reason],
        EventKind::Audit(AuditRecord::ApprovalGiven { requested_by, .. }) => vec![requested_by],
        EventKind::Audit(AuditRecord::Widened { changes, canary_edge, .. }) => {
            changes.iter_mut().chain(canary_edge).collect()
        }
        EventKind::Audit(AuditRecord::TokenCreated { token, grant, reason, .. }) => vec![token, grant, reason],
        EventKind::Audit(
            AuditRecord::TokenRevoked { token, reason, .. } | AuditRecord::TokenResumed { token, reason, .. },
        ) => vec![token, reason],
        EventKind::Audit(AuditRecord::TokenServerForgotten { server, reason }) => vec![server, reason],
        EventKind::Audit(AuditRecord::BackupTaken { server, .. }) => vec![server],
        EventKind::Audit(AuditRecord::RunGranted(grant)) => vec![&mut grant.run, &mut grant.why],
        EventKind::Audit(AuditRecord::RunAttested { run, reason, .. }) => vec![run, reason],
        EventKind::Audit(AuditRecord::EvacuationAttested { statements, .. }) => statements.iter_mut().collect(),
        // The server bounds its texts and lists.
        EventKind::Audit(AuditRecord::Incident(_)) => Vec::new(),
        // The server bounds the first of these when it builds it.
        EventKind::Audit(AuditRecord::InUse { .. } | AuditRecord::Leaderless { .. })
        | EventKind::DrainRequested { .. }
        | EventKind::Restored { .. }
        | EventKind::DrainExpired { .. }
        | EventKind::AutomationPaused { .. }
        | EventKind::AutomationResumed { .. }
        | EventKind::ProberInvited { .. }
        | EventKind::ProberJoined { .. }
        | EventKind::RampsPaused
        | EventKind::RampsResumed
        | EventKind::RampsAborted
        | EventKind::ApiOverrideSet { .. }
        | EventKind::ApiOverrideEnded { .. }
        | EventKind::TermTaken { .. } => Vec::new(),
    };
    for text in texts.into_iter().chain([&mut event.subject.0, &mut event.reason]) {
        if text.len() > TEXT_MAX {
            *text = clip(text, TEXT_MAX);
        }
    }
    event
}

fn notification(sequence: u64, now: Now, event: &Event) -> EventNotification {
    let (kind, about, by) = describe(&event.kind, &event.subject.0);
    let decision = event.decision;
    EventNotification { sequence, at: now.wall, mono: now.mono, decision, kind, about, by, text: event.sentence() }
}

/// Builds the notification for a decision.
pub(crate) fn decision_notification(sequence: u64, mono: Mono, decision: &Decision) -> EventNotification {
    EventNotification {
        sequence,
        at: decision.at,
        mono,
        decision: Some(decision.id),
        kind: "decision",
        about: format!("generation {}", decision.generation),
        by: None,
        text: decision.summary.clone(),
    }
}

/// Rebuilds the notification for a journal entry. Monotonic time is not persisted.
#[must_use]
pub fn notification_from_entry(entry: &Entry) -> EventNotification {
    let then = Now { mono: Mono(0), wall: entry.at };
    match &entry.body {
        EntryBody::Decision(decision) => decision_notification(entry.sequence, then.mono, decision),
        EntryBody::Event(event) => notification(entry.sequence, then, event),
    }
}

/// Returns an event's kind, subject and actor for its notification.
fn describe(kind: &EventKind, subject: &str) -> (&'static str, String, Option<String>) {
    let by = Some(subject.to_owned());
    match kind {
        EventKind::DrainRequested { location, .. } => ("drain", location.to_string(), by),
        EventKind::Restored { location, .. } => ("restore", location.to_string(), by),
        EventKind::DrainExpired { location, .. } => ("expiry", location.to_string(), None),
        EventKind::AutomationPaused { kind, .. } | EventKind::AutomationResumed { kind } => {
            ("automation", kind.as_str().to_owned(), by)
        }
        EventKind::ConfigReloaded { to, .. } => ("config", to.to_string(), by),
        EventKind::RolloutMoved { to, .. } => ("rollout", to.to_string(), by),
        EventKind::Refused { request, .. } => ("refused", request.clone(), by),
        EventKind::Acked { node, .. } => ("acked", node.clone(), None),
        EventKind::Nacked { node, .. } => ("nacked", node.clone(), None),
        EventKind::AlarmRaised { alarm } | EventKind::AlarmCleared { alarm } => ("alarm", alarm.clone(), None),
        EventKind::VerdictChanged { subject: subject_name, .. } => ("verdict", subject_name.clone(), None),
        EventKind::FindingChanged { about, .. } => ("finding", about.clone(), None),
        EventKind::ProberInvited { vantage, .. } => ("join", vantage.to_string(), by),
        EventKind::DatabaseCommand { database, .. } => ("promotion", database.clone(), None),
        EventKind::VolumeCommand { workload, .. } => ("migration", workload.clone(), None),
        EventKind::ProberJoined { vantage } => ("join", vantage.to_string(), None),
        EventKind::ApiOverrideSet { provider, .. } | EventKind::ApiOverrideEnded { provider } => {
            ("api", provider.to_string(), by)
        }
        EventKind::CellChanged { .. } => ("cell", String::new(), by),
        EventKind::Audit(
            AuditRecord::ApprovalRequested { request, .. }
            | AuditRecord::ApprovalRejected { request, .. }
            | AuditRecord::ApprovalGiven { request, .. },
        ) => ("approval", request.clone(), by),
        EventKind::RampsPaused | EventKind::RampsResumed | EventKind::RampsAborted => ("ramp", String::new(), by),
        EventKind::TermTaken { .. } | EventKind::Started { .. } | EventKind::Audit(AuditRecord::Leaderless { .. }) => {
            ("server", String::new(), None)
        }
        EventKind::Audit(AuditRecord::Incident(incident)) => ("incident", incident.id.clone(), None),
        EventKind::Audit(AuditRecord::InUse { .. }) => ("residency", String::new(), None),
        EventKind::Audit(AuditRecord::Widened { revision, .. }) => ("widening", revision.clone(), by),
        EventKind::Audit(
            AuditRecord::TokenCreated { token, .. }
            | AuditRecord::TokenRevoked { token, .. }
            | AuditRecord::TokenResumed { token, .. },
        ) => ("token", token.clone(), by),
        EventKind::Audit(AuditRecord::TokenServerForgotten { server, .. }) => ("token", server.clone(), by),
        EventKind::Audit(AuditRecord::RunGranted(grant)) => ("run", grant.placement.clone(), None),
        EventKind::Audit(AuditRecord::RunAttested { placement, .. }) => ("run", placement.clone(), by),
        EventKind::Audit(AuditRecord::EvacuationAttested { evacuation, .. }) => ("residency", evacuation.clone(), by),
        EventKind::Audit(AuditRecord::BackupTaken { server, .. }) => ("backup", server.clone(), by),
    }
}
