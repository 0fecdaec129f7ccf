//! The probes that go ahead of the sweep. Each slot is in at most one queue, which bounds their length.

use std::collections::BTreeSet;
use tidegate_domain::Mono;

/// A slot's place in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ticket {
    /// The result is not settled, and the next probe is due at this time.
    FollowUp(Mono),
    /// A server has named the endpoint as a suspect. The lowest rank goes first.
    Suspect(u64),
    /// The endpoint has begun to recover, and the next probe is due at this time.
    Recovery(Mono),
    /// The result is settled but not healthy, and the next probe is due at this time.
    Recheck(Mono),
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    follow_ups: BTreeSet<(Mono, usize)>,
    suspects: BTreeSet<(u64, usize)>,
    recoveries: BTreeSet<(Mono, usize)>,
    rechecks: BTreeSet<(Mono, usize)>,
}

impl Queues {
    pub(super) fn insert(&mut self, ticket: Ticket, slot: usize) {
        match ticket {
            Ticket::FollowUp(due) => self.follow_ups.insert((due, slot)),
            Ticket::Suspect(rank) => self.suspects.insert((rank, slot)),
            Ticket::Recovery(due) => self.recoveries.insert((due, slot)),
            Ticket::Recheck(due) => self.rechecks.insert((due, slot)),
        };
    }

    pub(super) fn remove(&mut self, ticket: Ticket, slot: usize) {
        match ticket {
            Ticket::FollowUp(due) => self.follow_ups.remove(&(due, slot)),
            Ticket::Suspect(rank) => self.suspects.remove(&(rank, slot)),
            Ticket::Recovery(due) => self.recoveries.remove(&(due, slot)),
            Ticket::Recheck(due) => self.rechecks.remove(&(due, slot)),
        };
    }

    /// Follow-ups go before new suspects. In a flood of suspects, those that were begun then still settle in time.
    /// Recoveries go last, because they fill this lane for minutes after a large outage.
    pub(super) fn first_urgent(&self, now: Mono) -> Option<usize> {
        let suspect = self.suspects.first().map(|(_, slot)| *slot);
        first_due(&self.follow_ups, now).or(suspect).or_else(|| first_due(&self.recoveries, now))
    }

    /// Recoveries go first here, so that a flood of suspects cannot hold them up.
    pub(super) fn first_recheck(&self, now: Mono) -> Option<usize> {
        first_due(&self.recoveries, now).or_else(|| first_due(&self.rechecks, now))
    }
}

fn first_due(queue: &BTreeSet<(Mono, usize)>, now: Mono) -> Option<usize> {
    let (due, slot) = queue.first()?;
    (*due <= now).then_some(*slot)
}
