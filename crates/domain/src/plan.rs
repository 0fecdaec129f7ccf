//! Weights: what every client group is told about every class.

use crate::ids::{ClassIx, EndpointIx, GroupIx, PoolIx, RegionIx, Revision};
use crate::pods::Replicas;
use crate::units::Bps;

/// A region's share of a class at a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Weight {
    /// The region.
    pub region: RegionIx,
    /// Its share, above zero.
    pub share: Bps,
}

/// Whether and how a class is answered at a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Serving {
    /// Routed by weights; the shed share is answered 503 with Retry-After.
    Routed {
        /// Part of the requests refused at the edge.
        shed: Bps,
    },
    /// The group's own jurisdiction is outside the permitted set: 451.
    WrongJurisdiction,
    /// No permitted place at all: 503.
    NoPlace,
}

/// One split: one class's weights for one client group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassSplit {
    /// Which class.
    pub class: ClassIx,
    /// Told to whom.
    pub group: GroupIx,
    /// How.
    pub serving: Serving,
    /// By region index, each above zero, summing to exactly 10,000; empty unless `Routed`.
    pub weights: Vec<Weight>,
    /// Permitted, undrained places besides, by rings: where the data plane may spill on its own when everything in
    /// `weights` has failed. The kernel's authorised order.
    pub spill: Vec<Vec<RegionIx>>,
}
impl ClassSplit {
    /// The regions to which requests are sent: none if all of them are shed.
    pub fn receivers(&self) -> impl Iterator<Item = RegionIx> {
        let routed = self.serving != Serving::Routed { shed: Bps::FULL };
        self.weights.iter().filter(move |_| routed).map(|w| w.region)
    }
    /// The share of `region`, zero where it has none.
    #[must_use]
    #[inline]
    pub fn share(&self, region: RegionIx) -> Bps {
        self.weights.iter().find(|w| w.region == region).map_or(Bps::ZERO, |w| w.share)
    }
}

/// All splits, ordered by class, then group; one per pair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The fleet's revision whose indexes these are.
    pub fleet: Revision,
    /// Splits.
    pub splits: Vec<ClassSplit>,
    /// Endpoints that are Down beside living siblings of the same service and region: left out of their locality.
    pub endpoints_out: Vec<EndpointIx>,
    /// Wanted replicas, by pool. A pool without an entry is left alone.
    pub replicas: Vec<Replicas>,
}
impl Plan {
    /// The replicas wanted in `pool`; none if it is left alone.
    #[must_use]
    pub fn replicas_of(&self, pool: PoolIx) -> Option<u32> {
        self.replicas.binary_search_by_key(&pool, |r| r.pool).ok().map(|at| self.replicas[at].count)
    }
    /// The split of `class` for `group`.
    #[must_use]
    #[inline]
    pub fn split(&self, class: ClassIx, group: GroupIx) -> Option<&ClassSplit> {
        // A whole plan has every pair, so its place is known; one that was carried to another fleet may have gaps.
        let at = class.at() * (self.splits.last()?.group.at() + 1) + group.at();
        if let Some(split) = self.splits.get(at).filter(|s| (s.class, s.group) == (class, group)) {
            return Some(split);
        }
        self.splits.binary_search_by(|s| (s.class, s.group).cmp(&(class, group))).ok().map(|i| &self.splits[i])
    }
}
