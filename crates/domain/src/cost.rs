//! The results of cost evaluation: the cost broken down by term, and for each split whether a move pays off.

use crate::cost_state::CostTotals;
use crate::ids::{ClassIx, EndpointIx, GroupIx, PlacementIx, RegionIx};
use crate::plan::Weight;
use crate::time::{Millis, Wall};
use crate::units::{Bps, MilliRps, PicoDollars};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

/// One component of a cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CostTerm {
    /// Instances, including spares.
    Compute,
    /// Bytes sent to clients or, for a move, the copied state.
    Egress,
    /// NAT gateways, their traffic, and public addresses.
    Nat,
    Dns,
    /// Bytes to replicas, and the CPU that sends them.
    Replication,
    /// Snapshots of the state.
    Snapshots,
    /// Running both source and destination during a move.
    DoubleRunning,
    /// A move's `Class::migration_cost`.
    Migration,
    /// Emissions at the configured price.
    Carbon,
    /// Round-trip time at the configured price.
    Latency,
}
impl CostTerm {
    pub const ALL: [Self; 10] = [
        Self::Compute,
        Self::Egress,
        Self::Nat,
        Self::Dns,
        Self::Replication,
        Self::Snapshots,
        Self::DoubleRunning,
        Self::Migration,
        Self::Carbon,
        Self::Latency,
    ];
    /// The label used in tables and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Compute => "compute",
            Self::Egress => "egress",
            Self::Nat => "nat",
            Self::Dns => "dns",
            Self::Replication => "replication",
            Self::Snapshots => "snapshots",
            Self::DoubleRunning => "double-running",
            Self::Migration => "migration",
            Self::Carbon => "carbon",
            Self::Latency => "latency",
        }
    }
    /// Whether a provider bills for it.
    #[must_use]
    pub fn is_billed(self) -> bool {
        !matches!(self, Self::Carbon | Self::Latency)
    }
}

/// The cost of one hour or one move, by [`CostTerm`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CostTerms([PicoDollars; CostTerm::ALL.len()]);
impl CostTerms {
    #[must_use]
    #[inline]
    pub fn total(&self) -> PicoDollars {
        self.0.iter().copied().sum()
    }
    #[must_use]
    pub fn billed(&self) -> PicoDollars {
        CostTerm::ALL.into_iter().filter(|t| t.is_billed()).map(|t| self[t]).sum()
    }
}
impl Index<CostTerm> for CostTerms {
    type Output = PicoDollars;
    fn index(&self, term: CostTerm) -> &PicoDollars {
        &self.0[term as usize]
    }
}
impl IndexMut<CostTerm> for CostTerms {
    fn index_mut(&mut self, term: CostTerm) -> &mut PicoDollars {
        &mut self.0[term as usize]
    }
}

/// The justification for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveBasis {
    /// Past regret and the forecast together.
    Forecast,
    /// The cost of staying, beyond the regret that the work function records.
    Overflow,
    /// Following forecasts has cost too much more than the plain work function algorithm, which now decides instead.
    RegretLimit,
    /// The move is free, and the hourly cost is lower by at least the margin.
    Free,
    /// The current layout violates a limit of the class that can now be met again.
    Limits,
    /// A region in use is above the class's carbon ceiling.
    CarbonCeiling,
}
impl MoveBasis {
    /// Whether the move is made to meet a limit, so that it need not save money.
    #[must_use]
    pub fn is_limit(self) -> bool {
        matches!(self, Self::Limits | Self::CarbonCeiling)
    }
}

/// The figures behind a move, whether or not it is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveEvidence {
    /// The quantity that `accumulated` measures.
    pub basis: MoveBasis,
    /// The evidence accumulated so far.
    pub accumulated: PicoDollars,
    /// The evidence required to move.
    pub required: PicoDollars,
    /// How much cheaper the best history ending in the goal layout is than the best one ending in the current layout.
    pub regret: PicoDollars,
    /// The one-off cost of the move, before padding.
    pub cost: PicoDollars,
    /// Forecast saving over `horizon`, before the cost of the move. May be negative.
    pub saving: PicoDollars,
    /// The payback window if there is one, or else the longer of four hours and the expected stay.
    pub horizon: Millis,
}

/// The reason a split makes no economic move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StayReason {
    /// No feasible layout is better.
    Best,
    /// The evidence is below the threshold.
    Evidence,
    /// Past regret is below this amount.
    Regret(PicoDollars),
    /// The move would return to a recently left region, and the account has already made as many such returns as the
    /// best sequence in hindsight. The move is allowed after this much more time.
    ReturnBudget(Millis),
    /// The current layout has been active for only this long.
    DwellTime(Millis),
    /// Only this much of the month's move budget remains.
    Budget(PicoDollars),
    /// A feed value for this region, which carries traffic, is stale or missing.
    Stale(RegionIx),
    /// A freeze, a pause or another move blocks it, as described by the message.
    Held(String),
    /// The move would not save its cost within the payback window.
    Payback,
    /// The economics policy denied the move, or failed, for this reason.
    Vetoed(String),
    /// This region is above the class's carbon ceiling, and no region below it can take the load.
    AboveCeiling(RegionIx),
}

/// The cost decision for one split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CostDecision {
    pub class: ClassIx,
    pub group: GroupIx,
    /// The best alternative weights. Empty if there are none.
    pub goal: Vec<Weight>,
    /// The evidence for moving to `goal`.
    pub evidence: Option<MoveEvidence>,
    /// The reason to stay. `None` means move.
    pub stay: Option<StayReason>,
    /// The time at which the decision, or a value behind it, becomes stale.
    pub until: Wall,
}

/// The cost decision for one worker. Its counts are in the order of the worker's pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerDecision {
    pub placement: PlacementIx,
    /// The replicas up to which its moves have been charged. Empty until all have been placed.
    pub charged: Vec<u32>,
    /// The replicas after the move. Empty if there is no better layout.
    pub goal: Vec<u32>,
    /// Whether it moves, and why. A worker has no clients, so the group means nothing.
    pub outcome: CostDecision,
}

/// The last known carbon intensity of a region's grid, however old.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GridIntensity {
    pub region: RegionIx,
    /// Milligrams of CO₂e per kWh.
    pub milligrams: u64,
}

/// The cost evaluation results that a planning cycle uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CostEvaluation {
    /// Sorted by class and group.
    pub decisions: Arc<Vec<CostDecision>>,
    /// Regions, cheapest first. Cost-managed classes that are forced to move use this order. With standby pods and a
    /// price feed, differences below the economic margin do not change it.
    pub cheapest: Vec<RegionIx>,
    /// Endpoints with an eviction notice, sorted.
    pub evicted: Vec<EndpointIx>,
    /// Sorted by region. Empty unless a class has a carbon ceiling.
    pub intensities: Vec<GridIntensity>,
    /// Sorted by placement. Only the workers to which a ceiling, payback window, budget or economics policy applies.
    pub workers: Vec<WorkerDecision>,
    /// `cheapest` comes from a price feed, so volumes and displaced load follow it too.
    pub has_price_feed: bool,
}
impl CostEvaluation {
    #[must_use]
    pub fn worker(&self, placement: PlacementIx) -> Option<&WorkerDecision> {
        self.workers.binary_search_by_key(&placement, |worker| worker.placement).ok().map(|at| &self.workers[at])
    }
    #[must_use]
    pub fn decision(&self, class: ClassIx, group: GroupIx) -> Option<&CostDecision> {
        self.decisions.binary_search_by_key(&(class, group), |r| (r.class, r.group)).ok().map(|at| &self.decisions[at])
    }
    #[must_use]
    #[inline]
    pub fn is_evicted(&self, endpoint: EndpointIx) -> bool {
        self.evicted.binary_search(&endpoint).is_ok()
    }
}

/// One region of a [`CostBreakdown`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CostLine {
    pub region: RegionIx,
    /// Its current share.
    pub share: Bps,
    /// Hourly cost if it carried all the load, using the latest values even if they are stale.
    pub hourly: CostTerms,
    /// Milligrams of CO₂e per hour if it carried all the load.
    pub carbon: u64,
    /// Cost of moving all remaining load to it.
    pub moving: CostTerms,
    /// Round-trip time measured from near the clients.
    pub rtt: Option<Millis>,
    /// The maximum share that an economic move may give it.
    pub max_share: Bps,
    /// The reason an economic move may not add load here, if any.
    pub barred: Option<String>,
    /// The term that differs most from the current layout, in the same direction as the total difference.
    pub deciding_term: Option<CostTerm>,
}

/// The cost of one class for a client group, broken down by region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CostBreakdown {
    pub class: ClassIx,
    /// `None` covers all groups together, for a single-site class.
    pub group: Option<GroupIx>,
    /// The demand that is priced.
    pub demand: MilliRps,
    /// Every region with an endpoint of the service.
    pub lines: Vec<CostLine>,
    pub decision: Option<CostDecision>,
    /// Totals since the cost state was created.
    pub totals: CostTotals,
}
