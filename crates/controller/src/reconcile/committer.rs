//! Sends one write at a time to the store, resolves its outcome, and backs off after a rejection.
//!
//! A plan is published only after its write is durable. If a write gets no answer, the journal's head is read until the
//! outcome is known, and nothing else is written meanwhile.

use crate::protocol::effect::{Denial, DenialKind, Effect};
use crate::protocol::input::{HeadRead, Now, StoreState, WriteResult};
use crate::reconcile::election::Election;
use crate::reconcile::transaction::{PendingWrite, Transaction, WritePhase};
use crate::state::change::{CommandQueue, Requester};
use crate::storage::keys;
use crate::storage::outbox::Outbox;
use tidegate_domain::{Millis, Mono};

/// Retry delay after the store rejects an ordinary write.
const WRITE_BACKOFF: Millis = Millis(5_000);
/// Retry delay after the store rejects a safety move: short, but long enough to avoid a retry storm.
const SAFETY_WRITE_BACKOFF: Millis = Millis(500);

/// A write unanswered for this long has an unknown outcome. A hung disk must not stop health evaluation.
const OVERDUE: Millis = Millis(2_000);

/// Backoff deadlines after a rejected write.
#[derive(Debug, Default)]
pub(crate) struct WriteBackoff {
    ordinary: Option<Mono>,
    safety: Option<Mono>,
}
impl WriteBackoff {
    /// Whether ordinary (non-safety) writes are backing off.
    pub(crate) fn ordinary(&self, now: Now) -> bool {
        self.ordinary.is_some_and(|until| until > now.mono)
    }
    pub(crate) fn is_active(&self, safety: bool, now: Now) -> bool {
        if safety { self.safety.is_some_and(|until| until > now.mono) } else { self.ordinary(now) }
    }
}

impl PendingWrite {
    pub(crate) fn outcome_unknown(&self) -> bool {
        !matches!(self.phase, WritePhase::InFlight(_))
    }
    /// When the write next needs attention. While its outcome is unknown, health evaluation continues, by `next_cycle`
    /// at the latest.
    pub(crate) fn next_deadline(&self, next_cycle: Mono) -> Mono {
        match self.phase {
            WritePhase::InFlight(since) => since + OVERDUE,
            WritePhase::Overdue | WritePhase::ReadingHead => next_cycle,
            WritePhase::RetryHeadAt(at) => at.min(next_cycle),
        }
    }
}

#[derive(Debug)]
pub(crate) enum CommitOutcome {
    /// The write is durable, and must now be applied.
    Committed(PendingWrite),
    /// Another server wrote first.
    Conflict(PendingWrite),
    /// The write was not stored. Holds the request that must be rejected, if there was one.
    Rejected(Option<(Requester, Denial)>),
    /// The write stays pending until the journal's head shows whether it was stored.
    Unknown,
}

/// The controller's action while a write is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStep {
    Wait,
    /// Run a cycle that updates verdicts but moves no traffic.
    Observe,
}

/// The one write in flight, and the health of the store.
#[derive(Debug, Default)]
pub(crate) struct Committer {
    pub(crate) pending: Option<PendingWrite>,
    pub(crate) end_revision: u64,
    pub(crate) store: StoreState,
    pub(crate) backoff: WriteBackoff,
    /// Number of decisions that the store failed to write.
    pub(crate) held: u64,
}

impl Committer {
    /// Sends the write to the store. Every write carries the term and advances the journal end.
    pub(crate) fn send(
        &mut self,
        transaction: Transaction,
        rows: Vec<(String, Vec<u8>)>,
        election: &Election,
        out: &mut Outbox,
        now: Now,
    ) {
        let Transaction { mut draft, blobs, mut pending } = transaction;
        pending.number = out.next_number();
        // A standalone server takes its term with its first write. A leader already has one.
        let term = (!election.is_standalone()).then_some(election.term);
        if term.is_none() {
            draft.puts.push((keys::TERM.to_owned(), election.term.to_be_bytes().to_vec()));
        }
        draft.puts.push((keys::END.to_owned(), keys::encode_end(&draft.end)));
        draft.puts.extend(rows);
        out.journal.sent(&draft);
        pending.end = draft.end;
        pending.notifications = draft.notifications;
        pending.phase = WritePhase::InFlight(now.mono);
        out.push(Effect::Persist {
            number: pending.number,
            end_revision: self.end_revision,
            puts: draft.puts,
            blobs: blobs.0,
            safety: pending.safety,
            term,
        });
        self.pending = Some(pending);
    }

    /// Delays all writes, as after a rejected one.
    pub(crate) fn hold_all(&mut self, now: Now) {
        self.backoff.ordinary = Some(now.mono + WRITE_BACKOFF);
        self.backoff.safety = Some(now.mono + SAFETY_WRITE_BACKOFF);
    }

    /// Handles a write's result. `None` if that write is no longer pending.
    pub(crate) fn on_write_result(
        &mut self,
        number: u64,
        answer: WriteResult,
        commands: &mut CommandQueue,
        out: &mut Outbox,
        now: Now,
    ) -> Option<CommitOutcome> {
        let awaits_result = |phase| matches!(phase, WritePhase::InFlight(_) | WritePhase::Overdue);
        let mut pending = self.pending.take_if(|p| p.number == number && awaits_result(p.phase))?;
        Some(match answer {
            WriteResult::Done { revision } => self.on_committed(pending, revision),
            WriteResult::Conflict => CommitOutcome::Conflict(pending),
            WriteResult::Full { message } => {
                self.store = StoreState::Full { message: message.clone() };
                self.on_write_failed(pending, DenialKind::Full, &message, out, now)
            }
            WriteResult::Unavailable { message } => {
                self.on_unknown_outcome(&mut pending, message, commands, out, now);
                pending.phase = WritePhase::ReadingHead;
                out.push(Effect::ReadHead { number });
                self.pending = Some(pending);
                CommitOutcome::Unknown
            }
        })
    }

    /// Fails the waiting commands immediately. The write's outcome is determined afterwards.
    fn on_unknown_outcome(
        &mut self,
        pending: &mut PendingWrite,
        message: String,
        commands: &mut CommandQueue,
        out: &mut Outbox,
        now: Now,
    ) {
        self.store = StoreState::Unavailable { message: message.clone() };
        let remedy = "it is not known whether this was recorded: check `status` once the store answers";
        let denial = Denial::new(DenialKind::Unavailable, message, remedy);
        // A canary's promotion stays pending until the outcome is known.
        if let Some((requester, _)) = pending.reply.take_if(|(requester, _)| requester.ticket.is_some()) {
            requester.refuse(denial.clone(), out, now);
        }
        let denial = Denial { remedy: "nothing was changed; try again".to_owned(), ..denial };
        for (requester, _) in std::mem::take(commands) {
            requester.refuse(denial.clone(), out, now);
        }
    }

    /// Resolves a write of unknown outcome from the journal's head; none if that write is no longer pending.
    pub(crate) fn on_head_read(
        &mut self,
        number: u64,
        head: &HeadRead,
        is_standalone: bool,
        out: &mut Outbox,
        now: Now,
    ) -> Option<CommitOutcome> {
        let mut pending = self.pending.take_if(|p| p.number == number && p.phase == WritePhase::ReadingHead)?;
        // A change of the cell's state may have no journal entry, so its write leaves the end's value as it was.
        // Another server's takeover does the same, so finding that value proves nothing. Only on a standalone server,
        // where no takeover happens, does a new revision show that the write was stored.
        let is_ambiguous = pending.cell.is_some() && pending.end == out.journal.end;
        let proves_write = |revision: u64| !is_ambiguous || (is_standalone && revision != self.end_revision);
        Some(match head {
            HeadRead::Found { end, revision } if *end == pending.end && proves_write(*revision) => {
                self.on_committed(pending, *revision)
            }
            HeadRead::Found { revision, .. } if *revision == self.end_revision => {
                let message = "the last write was not persisted";
                self.on_write_failed(pending, DenialKind::Unavailable, message, out, now)
            }
            HeadRead::Found { .. } => CommitOutcome::Conflict(pending),
            HeadRead::Unreadable => {
                pending.phase = WritePhase::RetryHeadAt(now.mono + SAFETY_WRITE_BACKOFF);
                self.pending = Some(pending);
                CommitOutcome::Unknown
            }
        })
    }

    /// While a write is pending, only resolves its outcome and evaluates health.
    pub(crate) fn wait_for_store(
        &mut self,
        due: bool,
        commands: &mut CommandQueue,
        out: &mut Outbox,
        now: Now,
    ) -> NextStep {
        let Some(pending) = &mut self.pending else { return NextStep::Wait };
        if let WritePhase::InFlight(since) = pending.phase {
            if since + OVERDUE > now.mono {
                return NextStep::Wait;
            }
            pending.phase = WritePhase::Overdue;
            let Some(mut pending) = self.pending.take() else { return NextStep::Wait };
            self.on_unknown_outcome(&mut pending, format!("no answer to a write for {OVERDUE}"), commands, out, now);
            pending.observed_since = true;
            self.pending = Some(pending);
            return NextStep::Observe;
        }
        if matches!(pending.phase, WritePhase::RetryHeadAt(at) if at <= now.mono) {
            pending.phase = WritePhase::ReadingHead;
            out.push(Effect::ReadHead { number: pending.number });
        }
        if due {
            pending.observed_since = true;
            return NextStep::Observe;
        }
        NextStep::Wait
    }

    /// Discards a failed write and notifies the caller.
    fn on_write_failed(
        &mut self,
        pending: PendingWrite,
        kind: DenialKind,
        message: &str,
        out: &mut Outbox,
        now: Now,
    ) -> CommitOutcome {
        self.held += u64::from(pending.decision.is_some());
        out.journal.on_write_failed();
        if pending.safety {
            self.backoff.safety = Some(now.mono + SAFETY_WRITE_BACKOFF);
        } else {
            self.backoff.ordinary = Some(now.mono + WRITE_BACKOFF);
        }
        CommitOutcome::Rejected(pending.reply.map(|(requester, _)| {
            let remedy = match kind {
                DenialKind::Full => "free space on the store's disk or in its etcd quota",
                _ => "check the server's log; the committed plan stays published",
            };
            (requester, Denial::new(kind, message, remedy))
        }))
    }

    /// Advances to the revision of a committed write, and ends the back-off.
    fn on_committed(&mut self, pending: PendingWrite, revision: u64) -> CommitOutcome {
        self.end_revision = revision;
        self.backoff.safety = None;
        // A safety move written from the reserve does not mean that the disk has space again.
        let may_have_used_reserve = pending.safety && matches!(self.store, StoreState::Full { .. });
        if !may_have_used_reserve {
            self.store = StoreState::Healthy;
            self.backoff.ordinary = None;
        }
        CommitOutcome::Committed(pending)
    }

    /// Updates the store's health from the answer to a heartbeat.
    pub(crate) fn on_heartbeat_result(&mut self, answer: &WriteResult) {
        match answer {
            // A pending write is better evidence.
            _ if self.pending.is_some() => {}
            WriteResult::Unavailable { message } => self.store = StoreState::Unavailable { message: message.clone() },
            // Heartbeats may use a full store's reserve, so only a real write shows that it has space again.
            WriteResult::Done { .. } if matches!(self.store, StoreState::Unavailable { .. }) => {
                self.store = StoreState::Healthy;
            }
            WriteResult::Done { .. } | WriteResult::Full { .. } | WriteResult::Conflict => {}
        }
    }
}
