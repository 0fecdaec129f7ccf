//! Limits lease claims to one in flight.
//!
//! Each claim is a compare-and-set on the same record. If they are sent faster than the store responds, they conflict,
//! retry, and keep the store overloaded indefinitely. The state machine treats a claim skipped here as lost.

use tidegate_domain::{Millis, Mono};

/// A claim unanswered for this long no longer blocks the next. Shorter than the normal heartbeat interval.
const PATIENCE: Millis = Millis(400);

/// Claims are identified by the start time of their lease.
#[derive(Debug)]
pub(super) struct Claims<C> {
    under_way: Option<Mono>,
    next: Option<(C, Mono)>,
}

impl<C> Claims<C> {
    pub(super) const NONE: Self = Self { under_way: None, next: None };

    /// Queues a new claim and returns the claim to send now, if any.
    pub(super) fn made(&mut self, claim: C, at: Mono) -> Option<(C, Mono)> {
        self.next = Some((claim, at));
        self.under_way.is_none_or(|since| at.since(since) >= PATIENCE).then(|| self.send())?
    }

    /// Records a response and returns the claim to send now, if any.
    pub(super) fn answered(&mut self, which: Mono) -> Option<(C, Mono)> {
        (self.under_way == Some(which)).then(|| self.send())?
    }

    fn send(&mut self) -> Option<(C, Mono)> {
        self.under_way = self.next.as_ref().map(|(_, at)| *at);
        self.next.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_store_gets_the_newest_claim_and_no_flood() {
        let (mut claims, at) = (Claims::NONE, |ms| Mono(0) + Millis(ms));
        let sent: Vec<u64> = (0..=1_000).step_by(25).filter_map(|ms| Some(claims.made(ms, at(ms))?.0)).collect();
        assert_eq!(sent, [0, 400, 800]);
        assert_eq!(claims.answered(at(400)), None, "a newer claim is in flight");
        assert_eq!(claims.answered(at(800)), Some((1_000, at(1_000))));
        assert_eq!(claims.answered(at(1_000)), None);
        assert!(claims.made(1_025, at(1_025)).is_some(), "with a fast store, claims are sent immediately");
    }
}
