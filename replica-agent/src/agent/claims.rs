//! One claim at a time. Each is a compare-and-set of the same record: sent faster than the store answers, they defeat each other,
//! are tried again, and keep the store too slow for good. To the machine a claim that is passed over here is one that was lost.

use tidegate_domain::{Millis, Mono};

/// One that is unanswered for so long holds up no other: less than the time between two usual beats.
const PATIENCE: Millis = Millis(400);

/// Claims are known by the time from which their lease runs.
#[derive(Debug)]
pub(super) struct Claims<C> {
    under_way: Option<Mono>,
    next: Option<(C, Mono)>,
}

impl<C> Claims<C> {
    pub(super) const NONE: Self = Self { under_way: None, next: None };

    /// Gives what is to be sent now.
    pub(super) fn made(&mut self, claim: C, at: Mono) -> Option<(C, Mono)> {
        self.next = Some((claim, at));
        self.under_way.is_none_or(|since| at.since(since) >= PATIENCE).then(|| self.send())?
    }

    /// Likewise.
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
        assert_eq!(claims.answered(at(400)), None, "a newer one is under way");
        assert_eq!(claims.answered(at(800)), Some((1_000, at(1_000))));
        assert_eq!(claims.answered(at(1_000)), None);
        assert!(claims.made(1_025, at(1_025)).is_some(), "a fast store is asked at once");
    }
}
