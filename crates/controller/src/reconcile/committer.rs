//! Sends one write at a time to the store, resolves its outcome, and backs off after a rejection.
//!
//! A plan is published only after its write is durable. If a write gets no answer, the journal's head is read until the
//! outcome is known, and nothing else is written meanwhile.

use crate::protocol::effect::{Denial, DenialKind, Effect};
use crate::protocol::input::{Head, Now, StoreState, Stored};
use crate::reconcile::election::Election;
use crate::reconcile::transaction::{Pending, Phase, Transaction};
use crate::state::change::{Asker, Waiting};
use crate::storage::keys;
use crate::storage::outbox::Outbox;
use std::collections::VecDeque;
use tidegate_domain::{Millis, Mono};

/// Retry delay after the store rejects an ordinary write.
const HOLD: Millis = Millis(5_000);
/// Retry delay after the store rejects a safety move: short, but long enough to avoid a retry storm.
const HOLD_SAFETY: Millis = Millis(500);

/// A write unanswered for this long has an unknown outcome. A hung disk must not stop health evaluation.
const OVERDUE: Millis = Millis(2_000);

/// Backoff deadlines after a rejected write.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    ordinary: Option<Mono>,
    safety: Option<Mono>,
}
impl Hold {
    /// Whether ordinary (non-safety) writes are backing off.
    pub(crate) fn ordinary(&self, now: Now) -> bool {
        self.ordinary.is_some_and(|until| until > now.mono)
    }
    pub(crate) fn holds(&self, safety: bool, now: Now) -> bool {
        if safety { self.safety.is_some_and(|until| until > now.mono) } else { self.ordinary(now) }
    }
}

impl Pending {
    /// Whether the outcome is unknown.
    pub(crate) fn in_doubt(&self) -> bool {
        !matches!(self.phase, Phase::UnderWay(_))
    }
    /// When the write next needs attention. While its outcome is unknown, health evaluation continues, by `beat` at the
    /// latest.
    pub(crate) fn again_at(&self, beat: Mono) -> Mono {
        match self.phase {
            Phase::UnderWay(since) => since + OVERDUE,
            Phase::Overdue | Phase::HeadAsked => beat,
            Phase::HeadLater(at) => at.min(beat),
        }
    }
}

/// The outcome of a write.
#[derive(Debug)]
pub(crate) enum WriteResult {
    /// It is durable, and must now be applied.
    Committed(Pending),
    /// Another server wrote first.
    Conflict(Pending),
    /// It was not stored. Holds the request that must be rejected, if there was one.
    Rejected(Option<(Asker, Denial)>),
    /// It stays pending until the journal's head shows whether it was stored.
    Unknown,
}

/// What the controller does while a write is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStep {
    Wait,
    /// Run a cycle that updates verdicts but moves no traffic.
    Observe,
}

/// The one write in flight, and the health of the store.
#[derive(Debug, Default)]
pub(crate) struct Committer {
    pub(crate) pending: Option<Pending>,
    pub(crate) end_revision: u64,
    pub(crate) store: StoreState,
    pub(crate) hold: Hold,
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
        let Transaction { mut draft, bodies, mut pending } = transaction;
        pending.number = out.number();
        // A standalone server takes its term with its first write. A leader already has one.
        let term = (!election.is_alone()).then_some(election.term);
        if term.is_none() {
            draft.puts.push((keys::TERM.to_owned(), election.term.to_be_bytes().to_vec()));
        }
        draft.puts.push((keys::END.to_owned(), keys::encode_end(&draft.end)));
        draft.puts.extend(rows);
        out.journal.sent(&draft);
        (pending.end, pending.told, pending.phase) = (draft.end, draft.told, Phase::UnderWay(now.mono));
        let (number, safety, end_revision) = (pending.number, pending.safety, self.end_revision);
        self.pending = Some(pending);
        out.push(Effect::Persist { number, end_revision, puts: draft.puts, blobs: bodies.0, safety, term });
    }

    /// Delays all writes, as after a rejected one.
    pub(crate) fn hold_all(&mut self, now: Now) {
        self.hold.ordinary = Some(now.mono + HOLD);
        self.hold.safety = Some(now.mono + HOLD_SAFETY);
    }

    /// Takes the store's answer to a write; none if that write is no longer pending.
    pub(crate) fn stored(
        &mut self,
        number: u64,
        answer: Stored,
        asks: &mut VecDeque<Waiting>,
        out: &mut Outbox,
        now: Now,
    ) -> Option<WriteResult> {
        let open = |phase| matches!(phase, Phase::UnderWay(_) | Phase::Overdue);
        let known = |p: &mut Pending| p.number == number && open(p.phase);
        let mut pending = self.pending.take_if(known)?;
        Some(match answer {
            Stored::Done { revision } => self.kept(pending, revision),
            Stored::Lost => WriteResult::Conflict(pending),
            Stored::Full { words } => {
                self.store = StoreState::Full { words: words.clone() };
                self.not_kept(pending, DenialKind::Full, &words, out, now)
            }
            Stored::Unavailable { words } => {
                self.doubt(&mut pending, words, asks, out, now);
                pending.phase = Phase::HeadAsked;
                out.push(Effect::ReadHead { number });
                self.pending = Some(pending);
                WriteResult::Unknown
            }
        })
    }

    /// Fails the waiting commands immediately. The write's outcome is determined afterwards.
    fn doubt(
        &mut self,
        pending: &mut Pending,
        words: String,
        asks: &mut VecDeque<Waiting>,
        out: &mut Outbox,
        now: Now,
    ) {
        self.store = StoreState::Unavailable { words: words.clone() };
        let lift = "it is not known whether this was recorded: check `status` once the store answers";
        let denial = Denial::new(DenialKind::Unavailable, words, lift);
        // A canary's promotion stays pending until the outcome is known.
        if let Some((asker, _)) = pending.asked.take_if(|(asker, _)| asker.ticket.is_some()) {
            asker.refuse(denial.clone(), out, now);
        }
        for waiting in std::mem::take(asks) {
            let denial = Denial { lift: "nothing was changed; try again".to_owned(), ..denial.clone() };
            waiting.asker.refuse(denial, out, now);
        }
    }

    /// Resolves a write of unknown outcome from the journal's head; none if that write is no longer pending.
    pub(crate) fn head(&mut self, number: u64, head: &Head, out: &mut Outbox, now: Now) -> Option<WriteResult> {
        let asked = |p: &mut Pending| p.number == number && p.phase == Phase::HeadAsked;
        let mut pending = self.pending.take_if(asked)?;
        Some(match head {
            Head::Is { end, revision } if *end == pending.end => self.kept(pending, *revision),
            Head::Is { revision, .. } if *revision == self.end_revision => {
                let words = "the store did not keep the last write";
                self.not_kept(pending, DenialKind::Unavailable, words, out, now)
            }
            Head::Is { .. } => WriteResult::Conflict(pending),
            Head::Unreadable => {
                pending.phase = Phase::HeadLater(now.mono + HOLD_SAFETY);
                self.pending = Some(pending);
                WriteResult::Unknown
            }
        })
    }

    /// While a write is pending, only resolves its outcome and evaluates health.
    pub(crate) fn wait_for_store(
        &mut self,
        due: bool,
        asks: &mut VecDeque<Waiting>,
        out: &mut Outbox,
        now: Now,
    ) -> NextStep {
        let Some(pending) = &mut self.pending else { return NextStep::Wait };
        if let Phase::UnderWay(since) = pending.phase {
            if since + OVERDUE > now.mono {
                return NextStep::Wait;
            }
            pending.phase = Phase::Overdue;
            let Some(mut pending) = self.pending.take() else { return NextStep::Wait };
            self.doubt(&mut pending, format!("no answer to a write for {OVERDUE}"), asks, out, now);
            pending.sensed = true;
            self.pending = Some(pending);
            return NextStep::Observe;
        }
        if matches!(pending.phase, Phase::HeadLater(at) if at <= now.mono) {
            pending.phase = Phase::HeadAsked;
            out.push(Effect::ReadHead { number: pending.number });
        }
        if due {
            pending.sensed = true;
            return NextStep::Observe;
        }
        NextStep::Wait
    }

    /// Discards a failed write and notifies the caller.
    fn not_kept(&mut self, pending: Pending, kind: DenialKind, words: &str, out: &mut Outbox, now: Now) -> WriteResult {
        self.held += u64::from(pending.decision.is_some());
        out.journal.not_kept();
        if pending.safety {
            self.hold.safety = Some(now.mono + HOLD_SAFETY);
        } else {
            self.hold.ordinary = Some(now.mono + HOLD);
        }
        WriteResult::Rejected(pending.asked.map(|(asker, _)| {
            let lift = match kind {
                DenialKind::Full => "free space on the store's disk, or make room under its etcd's quota",
                _ => "check the server's log; the committed plan stays published",
            };
            (asker, Denial::new(kind, words, lift))
        }))
    }

    /// Advances to the revision of a committed write, and ends the back-off.
    fn kept(&mut self, pending: Pending, revision: u64) -> WriteResult {
        self.end_revision = revision;
        self.hold.safety = None;
        if !(pending.safety && matches!(self.store, StoreState::Full { .. })) {
            // A safety move written from the reserve does not mean that the disk has space again.
            self.store = StoreState::Well;
            self.hold.ordinary = None;
        }
        WriteResult::Committed(pending)
    }

    /// Updates the store's health from the answer to a heartbeat.
    pub(crate) fn beaten(&mut self, answer: &Stored) {
        match answer {
            // A pending write is better evidence.
            _ if self.pending.is_some() => {}
            Stored::Unavailable { words } => self.store = StoreState::Unavailable { words: words.clone() },
            // Heartbeats may use a full store's reserve, so only a real write shows that it has space again.
            Stored::Done { .. } if matches!(self.store, StoreState::Unavailable { .. }) => {
                self.store = StoreState::Well;
            }
            Stored::Done { .. } | Stored::Full { .. } | Stored::Lost => {}
        }
    }
}
