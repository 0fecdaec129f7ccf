//! Detects that this server has been serving an older generation than its peers for too long, so that its edges should
//! move to them.
//!
//! The cause does not matter: the store may be unreachable, or the plan unreadable.

use crate::server::PeerGeneration;
use std::time::Duration;

/// Time allowed for another server's publication to arrive through the store: two regular polls.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed while the newer state is being read, which covers a distant store.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Tracks how long this server has been behind.
#[derive(Debug, Default)]
pub struct LagDetector {
    /// Start of the current period without progress.
    since: Option<Duration>,
    own: u64,
    persists: bool,
}

impl LagDetector {
    /// Returns the peers' generation to report to the engine. `own` is this server's generation and `others` are those
    /// of reachable servers. `reading` is true while a newer state is being read from the store.
    pub fn update(
        &mut self,
        own: u64,
        others: impl IntoIterator<Item = u64>,
        reading: bool,
        now: Duration,
    ) -> PeerGeneration {
        let tag = others.into_iter().max().unwrap_or(0);
        if tag <= own {
            *self = Self { own, ..Self::default() };
            return PeerGeneration { tag, lag_persists: false };
        }
        if self.own != own {
            self.own = own;
            // Progress restarts the timer. Peers may stay ahead while plans follow each other quickly.
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        let timeout = if reading { READ_TIMEOUT } else { PROPAGATION_TIMEOUT };
        // Once set, this stays set until the server has caught up. Otherwise each retried read would lengthen the
        // timeout, clear it, and bounce edges between servers.
        self.persists |= now.saturating_sub(since) >= timeout;
        PeerGeneration { tag, lag_persists: self.persists }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_behind_only_if_newer_generation_does_not_arrive() {
        let mut detector = LagDetector::default();
        let mut update = |ms: u64, own: u64, others: &[u64]| {
            let PeerGeneration { tag, lag_persists } =
                detector.update(own, others.iter().copied(), false, Duration::from_millis(ms));
            (tag, lag_persists)
        };
        assert_eq!(update(0, 7, &[7, 6]), (7, false));
        assert_eq!(update(100, 7, &[8, 6]), (8, false), "the newer generation was just published");
        assert_eq!(update(1_000, 8, &[8, 8]), (8, false), "it arrived");
        assert_eq!(update(2_000, 8, &[9]), (9, false));
        assert_eq!(update(2_900, 8, &[10]), (10, false));
        assert_eq!(update(3_000, 8, &[10]), (10, true), "the newer generation did not arrive");
        assert_eq!(update(3_100, 8, &[]), (0, false), "no reachable server is ahead, so this one keeps serving");
        assert_eq!(update(3_200, 8, &[10]), (10, false));
    }

    #[test]
    fn read_in_progress_extends_the_timeout() {
        let mut detector = LagDetector::default();
        let mut lag_persists = |ms: u64, own: u64, other: u64, reading: bool| {
            detector.update(own, [other], reading, Duration::from_millis(ms)).lag_persists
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
