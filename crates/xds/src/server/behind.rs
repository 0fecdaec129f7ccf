//! Whether what this server serves is older than what others do: then its edges are better off there.
//!
//! Owns how long that may last. Refuses to know why it is so: its way to the store may be lost, or a plan that it cannot read.

use crate::server::Elsewhere;
use std::time::Duration;

/// What another server has published comes here by the store within so long: that is two of the regular looks.
const COMES: Duration = Duration::from_secs(1);
/// And while it is being read, within so long: the way to the store may be far, but not so far.
const READ: Duration = Duration::from_secs(3);

/// How long it has been so.
#[derive(Debug, Default)]
pub struct Behind {
    /// Since when nothing newer has come here.
    since: Option<Duration>,
    own: u64,
    lasts: bool,
}

impl Behind {
    /// What is served elsewhere, for the engine. `own` is the generation that this server serves, `others` are those of the servers
    /// that it hears; `reads`: the store has told of something newer, which is being read.
    pub fn look(&mut self, own: u64, others: impl IntoIterator<Item = u64>, reads: bool, now: Duration) -> Elsewhere {
        let tag = others.into_iter().max().unwrap_or(0);
        if tag <= own {
            *self = Self { own, ..Self::default() };
            return Elsewhere { tag, lasts: false };
        }
        if std::mem::replace(&mut self.own, own) != own {
            // Something came; that the others are further by now is the way of plans that follow each other fast.
            self.since = None;
        }
        let since = *self.since.get_or_insert(now);
        // Until it has caught up: a reading that fails and begins anew must not send edges to and fro.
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
        assert_eq!(look(1_000, 8, &[8, 8]), (8, false), "it came");
        assert_eq!(look(2_000, 8, &[9]), (9, false));
        assert_eq!(look(2_900, 8, &[10]), (10, false));
        assert_eq!(look(3_000, 8, &[10]), (10, true), "whatever it is that does not come");
        assert_eq!(look(3_100, 8, &[]), (0, false), "nobody is heard who has more: what stands here is served");
        assert_eq!(look(3_200, 8, &[10]), (10, false));
    }

    #[test]
    fn what_is_being_read_is_on_its_way() {
        let mut behind = Behind::default();
        let mut lasts = |ms: u64, own: u64, other: u64, reads: bool| {
            behind.look(own, [other], reads, Duration::from_millis(ms)).lasts
        };
        for n in 0..9 {
            assert!(!lasts(n * 900, 7 + n, 9 + n, false), "plans that follow each other faster than they come");
        }
        assert!(!lasts(9_000, 15, 20, true), "over a long way");
        assert!(lasts(10_300, 15, 20, true), "the way was lost while it read");
        assert!(lasts(10_400, 16, 20, true) && lasts(10_500, 16, 20, false), "until it has caught up");
        assert!(!lasts(10_600, 20, 20, false));
    }
}
