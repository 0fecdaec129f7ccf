//! Limits lease claims to one in flight.
//!
//! Each claim is a compare-and-set on the same record. If they are sent faster than the store responds, they conflict,
//! retry, and keep the store overloaded indefinitely. The state machine treats a claim skipped here as lost.

use tidegate_domain::{Millis, Mono};

/// A claim unanswered for this long no longer blocks the next. Shorter than the normal heartbeat interval.
const CLAIM_TIMEOUT: Millis = Millis(400);

/// The claim in flight and the newest one waiting. Claims are identified by the start time of their lease.
#[derive(Debug)]
pub(super) struct ClaimThrottle<C> {
    in_flight: Option<Mono>,
    next: Option<(C, Mono)>,
}

impl<C> ClaimThrottle<C> {
    pub(super) const NONE: Self = Self { in_flight: None, next: None };

    /// Queues a new claim and returns the claim to send now, if any.
    pub(super) fn submit(&mut self, claim: C, at: Mono) -> Option<(C, Mono)> {
        self.next = Some((claim, at));
        let is_awaited = self.in_flight.is_some_and(|since| at.since(since) < CLAIM_TIMEOUT);
        if is_awaited { None } else { self.send() }
    }

    /// Records a response and returns the claim to send now, if any.
    pub(super) fn on_response(&mut self, sent: Mono) -> Option<(C, Mono)> {
        if self.in_flight == Some(sent) { self.send() } else { None }
    }

    fn send(&mut self) -> Option<(C, Mono)> {
        self.in_flight = self.next.as_ref().map(|(_, at)| *at);
        self.next.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_throttled_while_the_store_is_slow() {
        let (mut claims, at) = (ClaimThrottle::NONE, |ms| Mono(0) + Millis(ms));
        let sent: Vec<u64> = (0..=1_000).step_by(25).filter_map(|ms| Some(claims.submit(ms, at(ms))?.0)).collect();
        assert_eq!(sent, [0, 400, 800]);
        assert_eq!(claims.on_response(at(400)), None, "a newer claim is in flight");
        assert_eq!(claims.on_response(at(800)), Some((1_000, at(1_000))));
        assert_eq!(claims.on_response(at(1_000)), None);
        assert!(claims.submit(1_025, at(1_025)).is_some(), "with a fast store, claims are sent immediately");
    }
}
