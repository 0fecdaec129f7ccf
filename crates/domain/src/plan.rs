//! The routing plan: the weights of every class for every client group.

use crate::dns_plan::DnsPlan;
use crate::ids::{ClassIx, EndpointIx, GroupIx, PoolIx, RegionIx, Revision};
use crate::pods::Replicas;
use crate::units::Bps;
use std::sync::Arc;

/// A region's share of a class at a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Weight {
    pub region: RegionIx,
    /// Its share, above zero.
    pub share: Bps,
}

/// Whether and how a class is served at a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Serving {
    /// Routed by weights; the shed share is answered 503 with Retry-After.
    Routed {
        /// Share of requests refused at the edge.
        shed: Bps,
    },
    /// The group's own jurisdiction is outside the permitted set: 451.
    WrongJurisdiction,
    /// No permitted region exists: 503.
    NoRegion,
}

/// One split: one class's weights for one client group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassSplit {
    pub class: ClassIx,
    pub group: GroupIx,
    pub serving: Serving,
    /// Sorted by region. Each is above zero and they sum to exactly 10,000. Empty unless `Routed`.
    pub weights: Vec<Weight>,
    /// Other permitted, undrained regions, grouped by ring. The data plane may fail over to them on its own, in this
    /// order, when everything in `weights` has failed.
    pub spill: Vec<Vec<RegionIx>>,
}
impl ClassSplit {
    /// The regions that receive requests. Empty if all requests are shed.
    pub fn receivers(&self) -> impl Iterator<Item = RegionIx> {
        let is_all_shed = self.serving == Serving::Routed { shed: Bps::FULL };
        let weights: &[Weight] = if is_all_shed { &[] } else { &self.weights };
        weights.iter().map(|w| w.region)
    }
    /// The share of `region`, or zero if it has none.
    #[must_use]
    #[inline]
    pub fn share(&self, region: RegionIx) -> Bps {
        self.weights.iter().find(|w| w.region == region).map_or(Bps::ZERO, |w| w.share)
    }
}

/// The share of a split that proxies shed, where that is less than its demand needs: because the measured load is
/// lower, or because the limit that it exceeds is only an estimate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeasuredShed {
    pub class: ClassIx,
    pub group: GroupIx,
    /// Below the share in the split's [`Serving::Routed`].
    pub shed: Bps,
    /// Other shares for the split's regions, if only some of them can take more. Otherwise empty.
    pub weights: Vec<Weight>,
}

/// All splits, ordered by class, then group; one per pair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The fleet revision that the indexes refer to.
    pub fleet: Revision,
    pub splits: Vec<ClassSplit>,
    /// Endpoints excluded because they are Down while siblings of the same service and region are up.
    pub excluded_endpoints: Vec<EndpointIx>,
    /// Desired replicas, sorted by pool. A pool without an entry is left alone.
    pub replicas: Vec<Replicas>,
    /// Sorted by class, then group. The splits keep the share that their demand needs, so that pods are still started
    /// for that demand, and so that it applies again when load reports stop.
    pub measured_shed: Vec<MeasuredShed>,
    /// The classes of weighted backends that are down everywhere, sorted. Their shares go to the other backends.
    pub down_backends: Vec<ClassIx>,
    pub dns: DnsPlan,
}
impl Plan {
    /// The plan that proxies enforce: its splits shed what [`Self::measured_shed`] says.
    #[must_use]
    pub fn enforced(mut self: Arc<Self>) -> Arc<Self> {
        if self.measured_shed.is_empty() {
            return self;
        }
        let plan = Arc::make_mut(&mut self);
        for MeasuredShed { class, group, shed, weights } in std::mem::take(&mut plan.measured_shed) {
            if let Ok(at) = plan.splits.binary_search_by_key(&(class, group), |split| (split.class, split.group)) {
                plan.splits[at].serving = Serving::Routed { shed };
                if !weights.is_empty() {
                    plan.splits[at].weights = weights;
                }
            }
        }
        self
    }
    /// The desired replicas of `pool`, or `None` if it is left alone.
    #[must_use]
    pub fn replicas_of(&self, pool: PoolIx) -> Option<u32> {
        self.replicas.binary_search_by_key(&pool, |r| r.pool).ok().map(|at| self.replicas[at].count)
    }
    #[must_use]
    #[inline]
    pub fn split(&self, class: ClassIx, group: GroupIx) -> Option<&ClassSplit> {
        // A complete plan has every pair, so the index can be computed. A plan remapped to another fleet may have gaps.
        let groups = self.splits.last()?.group.at() + 1;
        let at = class.at() * groups + group.at();
        if let Some(split) = self.splits.get(at).filter(|s| (s.class, s.group) == (class, group)) {
            return Some(split);
        }
        self.splits.binary_search_by(|s| (s.class, s.group).cmp(&(class, group))).ok().map(|i| &self.splits[i])
    }
}
