//! Leader election among the members of the shared store. The data itself is stored once, whichever member leads.

use crate::units::{Nanos, SECOND};
use rand::RngExt;
use rand::rngs::StdRng;
use std::ops::Range;
use tidegate_domain::RegionIx;

/// etcd's election timeout: one second plus up to one more at random.
const ELECTION: Range<Nanos> = SECOND..2 * SECOND;

#[derive(Debug)]
pub(crate) struct Quorum {
    /// Each member's region.
    pub(crate) regions: Vec<RegionIx>,
    leader: Option<usize>,
    /// The next leader and when it takes over.
    next: Option<(Nanos, usize)>,
}

impl Quorum {
    pub(crate) fn new(regions: Vec<RegionIx>, rng: &mut StdRng) -> Self {
        let leader = Some(rng.random_range(0..regions.len()));
        Self { regions, leader, next: None }
    }

    /// The leader's region, if there is a leader.
    pub(crate) fn leader(&mut self, now: Nanos) -> Option<RegionIx> {
        if let Some((_, next)) = self.next.take_if(|(at, _)| *at <= now) {
            self.leader = Some(next);
        }
        self.leader.map(|leader| self.regions[leader])
    }

    /// Re-evaluates leadership after a change. `connected` says whether the members in two regions are alive and
    /// connected.
    pub(crate) fn reevaluate(&mut self, now: Nanos, rng: &mut StdRng, connected: impl Fn(RegionIx, RegionIx) -> bool) {
        self.leader(now);
        let regions = &self.regions;
        let has_majority =
            |m: &usize| regions.iter().filter(|p| connected(regions[*m], **p)).count() * 2 > regions.len();
        if self.leader.iter().chain(self.next.iter().map(|(_, next)| next)).any(has_majority) {
            return;
        }
        let able: Vec<usize> = (0..regions.len()).filter(has_majority).collect();
        self.leader = None;
        self.next =
            (!able.is_empty()).then(|| (now + rng.random_range(ELECTION), able[rng.random_range(0..able.len())]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn majority_elects_within_two_seconds_and_minority_never() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut quorum = Quorum::new([0, 1, 2].map(RegionIx).to_vec(), &mut rng);
        let first = quorum.leader(0).unwrap();
        let without = |lost: Vec<RegionIx>| move |a: RegionIx, b: RegionIx| !lost.contains(&a) && !lost.contains(&b);
        let others: Vec<RegionIx> = quorum.regions.iter().copied().filter(|p| *p != first).collect();
        quorum.reevaluate(SECOND, &mut rng, without(vec![others[0]]));
        assert_eq!(quorum.leader(SECOND), Some(first), "it still has a majority");
        quorum.reevaluate(2 * SECOND, &mut rng, without(vec![first]));
        assert_eq!(quorum.leader(3 * SECOND - 1), None);
        let second = quorum.leader(4 * SECOND).unwrap();
        assert!(others.contains(&second));
        quorum.reevaluate(5 * SECOND, &mut rng, without(vec![first, second]));
        assert_eq!(quorum.leader(100 * SECOND), None, "one of three is not a majority");
        quorum.reevaluate(100 * SECOND, &mut rng, |_, _| true);
        assert!(quorum.leader(102 * SECOND).is_some());
    }
}
