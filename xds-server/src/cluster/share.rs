//! Whether this server has more than its share of the edges: then some are sent on, so that a server that joins, or is renewed last,
//! does not stay empty.
//!
//! Owns how many go, which, and when. Refuses to hurry: whoever is connected is served.
//!
//! It cannot swing. A server lets nobody go but whom it has above the mean, so none falls below it by this: for every edge that goes
//! there is a place at another one, and the places only become fewer. The newest go first: one that found a full server goes on from
//! there and not another in its stead, and has found its place when it is once through its list. And an edge that comes back all the same, because
//! it knows or reaches no other server, is let go twice an hour and then left where it is.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Millis, Mono};

/// It has had too many for so long before anybody goes: while servers are renewed one after the other nothing stays as it is.
const LASTS: Millis = Millis(120_000);
/// Then streams end over so long.
pub(crate) const OVER: Millis = Millis(60_000);
/// An edge is let go so often within so long.
const TIMES: u32 = 2;
const WITHIN: Millis = Millis(3_600_000);

/// Its memory.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// Since when it has had too many.
    since: Option<Mono>,
    /// The streams that go; none: they are not chosen yet.
    going: Option<BTreeSet<u64>>,
    /// How often an edge was let go, and since when that is counted.
    sent: BTreeMap<String, (u32, Mono)>,
}

/// How many edges `own` is above the mean of all servers, and whether that is worth a move: more than a fifth of the mean. The mean is
/// rounded up, so that one edge more than the others have is never too many.
fn above(own: usize, others: &[usize]) -> (usize, bool) {
    let (all, servers) = (own + others.iter().sum::<usize>(), others.len() + 1);
    (own.saturating_sub(all.div_ceil(servers)), own * servers * 5 > all * 6)
}

impl Share {
    /// The streams that are to end over [`OVER`], to be asked again and again: who is not named any more stays. This server has `own`
    /// edges, and `others` are those of each other server; none: one of them is not heard, or serves another generation, and nobody
    /// goes meanwhile. `streams` gives the open ones with the name of each one's edge.
    pub(crate) fn look(
        &mut self,
        own: usize,
        others: Option<&[usize]>,
        now: Mono,
        streams: impl FnOnce() -> Vec<(u64, String)>,
    ) -> BTreeSet<u64> {
        let Some(others) = others else { return BTreeSet::new() };
        let (above, much) = above(own, others);
        // Who has begun goes down to the mean.
        let too_many = above > 0 && (much || self.going.is_some());
        let lasted = self.since.map_or(Millis(0), |since| now.since(since));
        if !too_many || lasted >= Millis(LASTS.0 + OVER.0) {
            (self.since, self.going) = (None, None);
        } else if lasted >= LASTS && self.going.is_none() {
            self.going = Some(self.choose(streams(), above, now));
        }
        if too_many {
            self.since.get_or_insert(now);
        }
        self.going.clone().unwrap_or_default()
    }

    fn choose(&mut self, mut streams: Vec<(u64, String)>, count: usize, now: Mono) -> BTreeSet<u64> {
        self.sent.retain(|_, (_, since)| now.since(*since) < WITHIN);
        streams.retain(|(_, edge)| self.sent.get(edge).is_none_or(|(times, _)| *times < TIMES));
        streams.sort_unstable_by(|a, b| b.cmp(a));
        streams.truncate(count);
        for (_, edge) in &streams {
            self.sent.entry(edge.clone()).or_insert((0, now)).0 += 1;
        }
        streams.into_iter().map(|(stream, _)| stream).collect()
    }
}
