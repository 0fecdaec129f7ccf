//! Detects that this server has been serving an older generation than its peers for too long, so that its edges should
//! move to them.
//!
//! The cause does not matter: the store may be unreachable, or the plan unreadable.

use crate::server::Elsewhere;
use std::time::Duration;

/// Time allowed for another server's publication to arrive through the store: two regular polls.
const COMES: Duration = Duration::from_secs(1);
/// Time allowed while it is being read, which covers a distant store.
const READ: Duration = Duration::from_secs(3);

/// Tracks how long this server has been behind.
#[derive(Debug, Default)]
pub struct Behind {
    /// Start of the current period without progress.
    since: Option<Duration>,
    own: u64,
    lasts: bool,
}

impl Behind {
    /// Tells the engine what other servers serve. `own` is this server's generation and `others` are those of reachable
    /// servers. `reads` is true while a newer state is being read from the store.
    pub fn look(&mut self, own: u64, others: impl IntoIterator<Item = u64>, reads: bool, now: Duration) -> Elsewhere {
        let tag = others.into_iter().max().unwrap_or(0);
        if tag <= own {
            *self = Self { own, ..Self::default() };
            return Elsewhere { tag, lasts: false };
        }
        if std::mem::replace(&mut self.own, own) != own {
            // Progress restarts the timer. Peers may stay ahead while plans follow each other quickly.
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        // Stay behind until caught up, so that a retried read does not bounce edges between servers.
        self.lasts |= now.saturating_sub(since) >= if reads { READ } else { COMES };
        Elsewhere { tag, lasts: self.lasts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_behind_only_where_what_is_newer_does_not_come() {
        let mut behind = Behind::default();
        let mut look = |ms: u64, own: u64, others: &[u64]| {
            let Elsewhere { tag, lasts } = behind.look(own, others.iter().copied(), false, Duration::from_millis(ms));
            (tag, lasts)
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
    fn what_is_being_read_is_on_its_way() {
        let mut behind = Behind::default();
        let mut lasts = |ms: u64, own: u64, other: u64, reads: bool| {
            behind.look(own, [other], reads, Duration::from_millis(ms)).lasts
        };
        for n in 0..9 {
            assert!(!lasts(n * 900, 7 + n, 9 + n, false), "plans are committed faster than they arrive");
        }
        assert!(!lasts(9_000, 15, 20, true), "a slow read");
        assert!(lasts(10_300, 15, 20, true), "the store was lost during the read");
        assert!(lasts(10_400, 16, 20, true) && lasts(10_500, 16, 20, false), "until it has caught up");
        assert!(!lasts(10_600, 20, 20, false));
    }
}
