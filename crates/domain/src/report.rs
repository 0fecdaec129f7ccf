//! The explanation of a plan: why each region does or does not receive each class from each client group. The log,
//! `explain` and the API all use the same `Reason`.

use crate::cost::CostDecision;
use crate::ids::{ClassIx, ClusterIx, GroupIx, Jurisdiction, PoolIx, ProviderIx, RegionIx, ServiceIx, VantageIx};
use crate::mask::MoveKind;
use crate::pods::{PoolProblem, PoolReport};
use crate::time::Millis;
use crate::units::{Bps, MilliRps};
use crate::verdict::{Health, Slowness, Subject};

/// The reason for a region's share of traffic, or for a delayed move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// Receives load as the nearest and cheapest region with headroom.
    Chosen,
    /// Outside the class's permitted set.
    NotPermitted {
        /// The region's jurisdiction.
        jurisdiction: Jurisdiction,
    },
    /// Policy denied the move.
    DeniedByPolicy {
        kind: MoveKind,
        /// The reason that policy gave.
        reason: String,
    },
    /// A verdict marks it as not healthy.
    Unfit {
        /// The subject of the verdict: the region or its provider.
        subject: Subject,
        health: Health,
    },
    /// The failures followed the traffic when it moved away, so the original region may receive traffic again.
    FailureFollowed {
        /// The region that the traffic left.
        from: RegionIx,
        /// The region where the failures reappeared.
        to: RegionIx,
    },
    /// The region is up, but unreachable from near these clients.
    Unreachable {
        /// Probers near these clients that see it failing.
        failing: u16,
        /// Total probers near these clients.
        near: u16,
        /// Probers elsewhere that see it healthy.
        healthy: u16,
        /// Total probers elsewhere.
        elsewhere: u16,
    },
    /// Edges see errors on real requests to the region.
    RequestErrors {
        /// Edges that see errors.
        affected: u32,
        /// Total edges that sent it enough requests.
        edges: u32,
        /// The error rate of their requests.
        rate: Bps,
    },
    /// Edges see high latency on real requests to the region.
    Slow {
        /// Edges that see high latency.
        affected: u32,
        /// Total edges that sent it enough requests.
        edges: u32,
        slowness: Slowness,
    },
    /// The health check passes, but the user path fails or is slow.
    UserPath {
        /// Probers that report this.
        affected: u16,
        /// Total eligible probers.
        eligible: u16,
    },
    /// The region has recovered, but has not been healthy for long enough yet.
    Recovering {
        /// Time remaining.
        left: Millis,
    },
    /// Drained by an operator.
    Drained { id: u64 },
    /// The service has no endpoint there.
    NoEndpoint,
    /// Filled to its safe utilisation.
    Full {
        /// The maximum load it may carry.
        limit: MilliRps,
    },
    /// Nearer rings had enough headroom.
    FartherRing {
        /// Its ring; 0 is the nearest.
        ring: u16,
    },
    /// Cheaper regions in the same ring had enough headroom.
    MoreExpensive,
    /// Its provider already carries the maximum share.
    ProviderShare { max: Bps },
    /// A voluntary step moves at most this much at a time.
    ShareCap {
        cap: Bps,
        /// Time until the next step.
        left: Millis,
    },
    /// An economic move is waiting for the dwell time to pass.
    DwellTime {
        /// Time remaining.
        left: Millis,
    },
    /// A freeze window is open.
    Frozen { reason: String },
    /// The provider's API is impaired, so only safety moves may change anything there.
    ApiImpaired { provider: ProviderIx },
    /// Automation is paused for this kind of move.
    AutomationPaused { kind: MoveKind },
    /// An operator paused or aborted the ramp.
    RampHeld,
    /// Cheaper, but by less than the required margin.
    BelowMargin { margin: Bps },
    /// The cost decision: either the move pays off, or by how much it falls short.
    Cost(Box<CostDecision>),
    /// Instances in the region have an eviction notice.
    Evicted {
        /// Affected endpoints of the service.
        endpoints: u32,
        /// Total endpoints of the service in the region.
        total: u32,
    },
    /// A mass-failure hold is active: too much went Down at once, with too little agreement among probers.
    MassFailureHold,
    /// Every permitted region is down, so the earlier weights stay (fail open within residency).
    AllDownHeld,
    /// Economic moves wait for a safety move or ramp to end.
    SafetyFirst,
    /// A drain or failback waits until other moves into its destination have settled.
    Unsettled {
        /// Maximum time remaining.
        left: Millis,
    },
    /// The region's ready pods can take no more load.
    ReadyPods { region: RegionIx, ready: u32 },
    /// The state of the region's pods is unknown, or they are pinned: only safety moves go there.
    PodsHeld,
    /// The move would violate a safety rule.
    Assertion {
        /// A description of the rule.
        rule: String,
    },
}

/// The outcome for one region, for one class and group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionReport {
    pub region: RegionIx,
    pub disposition: Disposition,
    /// The deciding reason comes first.
    pub reasons: Reasons,
}

/// A list of reasons that stores a single element without allocating. A large report has a million such lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reasons(ReasonStorage);

#[derive(Debug, Clone, PartialEq, Eq)]
enum ReasonStorage {
    One(Reason),
    Other(Vec<Reason>),
}

impl From<Reason> for Reasons {
    #[inline]
    fn from(reason: Reason) -> Self {
        Self(ReasonStorage::One(reason))
    }
}
impl From<Vec<Reason>> for Reasons {
    fn from(all: Vec<Reason>) -> Self {
        Self(<[Reason; 1]>::try_from(all).map_or_else(ReasonStorage::Other, |[one]| ReasonStorage::One(one)))
    }
}
impl std::ops::Deref for Reasons {
    type Target = [Reason];
    fn deref(&self) -> &[Reason] {
        match &self.0 {
            ReasonStorage::One(one) => std::slice::from_ref(one),
            ReasonStorage::Other(all) => all,
        }
    }
}

/// Whether a region carries a class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// Carries this share.
    Carries(Bps),
    /// Permitted, but currently unused.
    Idle,
    /// Cannot carry the class.
    Excluded,
}

/// All regions of one split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitReport {
    pub class: ClassIx,
    pub group: GroupIx,
    /// One per region that has endpoints of the service, in index order.
    pub regions: Vec<RegionReport>,
    /// Reasons the split has not reached its target yet.
    pub waits: Vec<Reason>,
}

/// One change to a split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub class: ClassIx,
    pub group: GroupIx,
    pub kind: MoveKind,
    /// The share of the class's demand at this group that moves.
    pub share: Bps,
    /// The reason reported for the region that loses the most.
    pub cause: Reason,
}

/// A condition that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// Every permitted region of the class is Down or Unknown.
    AllDown { class: ClassIx },
    /// There is no region from which the class may be served.
    NoRegion { class: ClassIx },
    /// Mass-failure hold: more than half of a service's capacity would be removed on weak evidence.
    MassFailureHold { service: ServiceIx },
    /// The remaining regions cannot carry all the load.
    Shedding {
        class: ClassIx,
        group: GroupIx,
        /// The share of demand that is shed.
        shed: Bps,
    },
    /// A region has been Unknown for longer than `SafetyRules::unknown_alarm`.
    LongUnknown { region: RegionIx },
    /// A prober has been cut off for longer than `SafetyRules::unknown_alarm`.
    CutOff { vantage: VantageIx },
    /// A provider's API has been impaired for longer than `SafetyRules::unknown_alarm`.
    ApiImpaired { provider: ProviderIx },
    /// Gossip has been partitioned for longer than `SafetyRules::unknown_alarm`.
    Partition,
    /// A service's failures followed its traffic to another region, so the traffic is not moved again.
    FailureFollowed { service: ServiceIx },
    /// A cluster's agent or API has been unreachable for too long.
    ClusterUnreachable {
        cluster: ClusterIx,
        /// The agent's explanation. Empty if the agent itself is unreachable.
        api_error: String,
    },
    /// A workload has a problem in a cluster.
    Workload { pool: PoolIx, problem: PoolProblem },
    /// The plan linter found a violation, so the previous plan stays active.
    PlanRefused {
        /// The linter's message.
        violation: String,
    },
}

/// The explanation of one cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CycleReport {
    /// One per split, in plan order.
    pub splits: Vec<SplitReport>,
    /// Changes from the previous plan.
    pub moves: Vec<Move>,
    /// Sorted, no duplicates.
    pub alarms: Vec<Alarm>,
    /// Indexed by pool.
    pub pools: Vec<PoolReport>,
}
