//! Detects that this server has been serving an older generation than its peers for too long, so that its edges should
//! move to them.
//!
//! The cause does not matter: the store may be unreachable, or the plan unreadable.

use crate::server::PeerGeneration;
use std::time::Duration;

/// Time allowed for another server's publication to arrive through the store: two regular polls.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed while it is being read, which covers a distant store.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Tracks how long this server has been behind.
#[derive(Debug, Default)]
pub struct LagDetector {
    /// Start of the current period without progress.
    since: Option<Duration>,
    own: u64,
    lasts: bool,
}

impl LagDetector {
    /// Tells the engine what other servers serve. `own` is this server's generation and `others` are those of reachable
    /// servers. `reads` is true while a newer state is being read from the store.
    pub fn update(
        &mut self,
        own: u64,
        others: impl IntoIterator<Item = u64>,
        reads: bool,
        now: Duration,
    ) -> PeerGeneration {
        let tag = others.into_iter().max().unwrap_or(0);
        if tag <= own {
            *self = Self { own, ..Self::default() };
            return PeerGeneration { tag, lag_persists: false };
        }
        if std::mem::replace(&mut self.own, own) != own {
            // Progress restarts the timer. Peers may stay ahead while plans follow each other quickly.
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        // Stay behind until caught up, so that a retried read does not bounce edges between servers.
        self.lasts |= now.saturating_sub(since) >= if reads { READ_TIMEOUT } else { PROPAGATION_TIMEOUT };
        PeerGeneration { tag, lag_persists: self.lasts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_behind_only_if_newer_generation_does_not_arrive() {
        let mut behind = LagDetector::default();
        let mut look = |ms: u64, own: u64, others: &[u64]| {
            let PeerGeneration { tag, lag_persists } =
                behind.update(own, others.iter().copied(), false, Duration::from_millis(ms));
            (tag, lag_persists)
        };
        assert_eq!(look(0, 7, &[7, 6]), (7, false));
        assert_eq!(look(100, 7, &[8, 6]), (8, false), "it has just been decided");
        assert_eq!(look(1_000, 8, &[8, 8]), (8, false), "it arrived");
        assert_eq!(look(2_000, 8, &[9]), (9, false));
        assert_eq!(look(2_900, 8, &[10]), (10, false));
        assert_eq!(look(3_000, 8, &[10]), (10, true), "the newer generation did not arrive");
        assert_eq!(look(3_100, 8, &[]), (0, false), "no reachable server is ahead, so this one keeps serving");
        assert_eq!(look(3_200, 8, &[10]), (10, false));
    }

    #[test]
    fn read_in_progress_extends_the_timeout() {
        let mut behind = LagDetector::default();
        let mut lag_persists = |ms: u64, own: u64, other: u64, reads: bool| {
            behind.update(own, [other], reads, Duration::from_millis(ms)).lag_persists
        };
        for n in 0..9 {
            assert!(!lag_persists(n * 900, 7 + n, 9 + n, false), "plans are committed faster than they arrive");
        }
        assert!(!lag_persists(9_000, 15, 20, true), "a slow read");
        assert!(lag_persists(10_300, 15, 20, true), "the store was lost during the read");
        assert!(lag_persists(10_400, 16, 20, true) && lag_persists(10_500, 16, 20, false), "until it has caught up");
        assert!(!lag_persists(10_600, 20, 20, false));
    }
}
