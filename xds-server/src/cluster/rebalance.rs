//! Rebalances edges when this server has more than its share, so that a new or last-upgraded server does not stay
//! empty. Edges are served until they are disconnected.
//!
//! It cannot oscillate. A server disconnects only the edges that it has above the mean, so another server always has
//! room for them. The newest streams are closed first, so an edge that lands on a full server is the next to move, and
//! finds room within one pass of its server list. An edge that keeps returning, because it reaches no other server, is
//! disconnected at most twice an hour.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Millis, Mono};

/// How long the imbalance must last before edges move, because counts keep changing during a rolling upgrade.
const IMBALANCE_DELAY: Millis = Millis(120_000);
/// Period over which the chosen streams are closed.
pub(crate) const REBALANCE_PERIOD: Millis = Millis(60_000);
/// Maximum disconnections of one edge within [`DISCONNECT_WINDOW`].
const MAX_DISCONNECTS: u32 = 2;
const DISCONNECT_WINDOW: Millis = Millis(3_600_000);

#[derive(Debug, Default)]
pub(crate) struct EdgeRebalancer {
    /// Start of the current imbalance.
    since: Option<Mono>,
    /// The streams to close; `None` until they are chosen.
    closing: Option<BTreeSet<u64>>,
    /// By edge.
    disconnects: BTreeMap<String, Disconnects>,
}

/// How often an edge has been disconnected in the window that began at `since`.
#[derive(Debug)]
struct Disconnects {
    count: u32,
    since: Mono,
}

/// Returns how far `own` exceeds the mean of all servers, and whether the excess is over a fifth of the mean. The mean
/// is rounded up, so one extra edge is never too many.
fn above(own: usize, others: &[usize]) -> (usize, bool) {
    let all = own + others.iter().sum::<usize>();
    let servers = others.len() + 1;
    let mean = all.div_ceil(servers);
    // This is `own > 6/5 * all / servers`, without division.
    let is_large = own * servers * 5 > all * 6;
    (own.saturating_sub(mean), is_large)
}

impl EdgeRebalancer {
    /// Returns the streams to close over [`REBALANCE_PERIOD`]. Call repeatedly: a stream that is no longer listed stays
    /// open.
    ///
    /// `own` and `others` are edge counts. `others` is `None`, which pauses rebalancing, if a server is unreachable or
    /// serves another generation. `streams` lists the open streams with their edge names.
    pub(crate) fn update(
        &mut self,
        own: usize,
        others: Option<&[usize]>,
        now: Mono,
        streams: impl FnOnce() -> Vec<(u64, String)>,
    ) -> BTreeSet<u64> {
        let Some(others) = others else { return BTreeSet::new() };
        let (above, is_large) = above(own, others);
        // Once started, continue down to the mean.
        let too_many = above > 0 && (is_large || self.closing.is_some());
        let lasted = self.since.map_or(Millis(0), |since| now.since(since));
        if !too_many || lasted >= Millis(IMBALANCE_DELAY.0 + REBALANCE_PERIOD.0) {
            self.since = None;
            self.closing = None;
        } else if lasted >= IMBALANCE_DELAY && self.closing.is_none() {
            self.closing = Some(self.choose(streams(), above, now));
        }
        if too_many {
            self.since.get_or_insert(now);
        }
        self.closing.clone().unwrap_or_default()
    }

    /// Picks the `count` newest streams whose edges may still be disconnected, and counts a disconnection for each.
    fn choose(&mut self, mut streams: Vec<(u64, String)>, count: usize, now: Mono) -> BTreeSet<u64> {
        self.disconnects.retain(|_, recent| now.since(recent.since) < DISCONNECT_WINDOW);
        streams.retain(|(_, edge)| self.disconnects.get(edge).is_none_or(|recent| recent.count < MAX_DISCONNECTS));
        streams.sort_unstable_by(|a, b| b.cmp(a));
        streams.truncate(count);
        for (_, edge) in &streams {
            self.disconnects.entry(edge.clone()).or_insert(Disconnects { count: 0, since: now }).count += 1;
        }
        streams.into_iter().map(|(stream, _)| stream).collect()
    }
}
