//! The explanation of a plan: why each region does or does not receive each class from each client group. The log,
//! `explain` and the API all use the same `Reason`.

use crate::cost::CostDecision;
use crate::ids::{
    ClassIx, ClusterIx, DnsNameIx, EdgeIx, GroupIx, Jurisdiction, PoolIx, ProviderIx, RegionIx, ServiceIx, VantageIx,
};
use crate::mask::MoveKind;
use crate::pods::{PoolProblem, PoolReport};
use crate::time::Millis;
use crate::units::{Bps, MilliRps};
use crate::verdict::{Health, Subject};

/// The reason for a region's share of traffic, or for a delayed move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// Receives load, and is permitted and healthy. It need not be the nearest or the cheapest region.
    Chosen,
    /// The region's `jurisdiction` is outside the class's permitted set.
    NotPermitted { jurisdiction: Jurisdiction },
    /// Policy denied the move and gave this `reason`.
    DeniedByPolicy { kind: MoveKind, reason: String },
    /// The verdict on `subject`, which is the region, its provider or one of its endpoints.
    Unfit { subject: Subject, health: Health },
    /// The failures reappeared in `to` when the traffic left `from`, so `from` may receive traffic again.
    FailureFollowed { from: RegionIx, to: RegionIx },
    /// The region is up, but unreachable from near these clients: `failing` of the `near` probers see it failing,
    /// while `healthy` of the probers `elsewhere` see it healthy.
    Unreachable { failing: u16, near: u16, healthy: u16, elsewhere: u16 },
    /// Of the `edges` that sent the region enough real requests, `affected` see errors. `rate` is the error rate.
    RequestErrors { affected: u32, edges: u32, rate: Bps },
    /// Of the `edges`, `affected` saw a mean latency of `mean` instead of `baseline`. Only stored decisions have this
    /// reason, because the mean changes with the mix of requests.
    Slow { affected: u32, edges: u32, mean: Millis, baseline: Millis },
    /// For `affected` of the `eligible` probers, the health check passes but the user path fails or is slow.
    UserPath { affected: u16, eligible: u16 },
    /// The region has recovered, but must stay healthy for the time `left`.
    Recovering { left: Millis },
    /// After a short fault, the share of `region` returns in one step, once the time `left` has passed.
    Detour { region: RegionIx, left: Millis },
    /// The fault in `region` was short, so its share has returned in one step.
    DetourEnded { region: RegionIx },
    /// Drained by an operator.
    Drained { id: u64 },
    /// The service has no endpoint there, or only those of a workload whose volumes are elsewhere.
    NoEndpoint,
    /// Filled to its safe utilisation, which allows a load of `limit`.
    Full { limit: MilliRps },
    /// Nearer rings had enough headroom. Ring 0 is the nearest.
    FartherRing { ring: u16 },
    /// Cheaper regions in the same ring had enough headroom.
    MoreExpensive,
    /// Its provider already carries the maximum share.
    ProviderShare { max: Bps },
    /// A voluntary step moves at most `cap`. `left` is the time until the next step.
    ShareCap { cap: Bps, left: Millis },
    /// An economic move is waiting for the dwell time to pass, of which `left` remains.
    DwellTime { left: Millis },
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
    /// Of the service's `total` endpoints in the region, this many `endpoints` have an eviction notice.
    Evicted { endpoints: u32, total: u32 },
    /// A mass-failure hold is active: too much went Down at once, with too little agreement among probers.
    MassFailureHold,
    /// Every permitted region is down, so the earlier weights stay (fail open within residency).
    AllDownHeld,
    /// Economic moves wait for a safety move or ramp to end.
    SafetyFirst,
    /// A drain or failback waits until other moves into its destination have settled, for at most the time `left`.
    Unsettled { left: Millis },
    /// The region's ready pods can take no more load.
    ReadyPods { region: RegionIx, ready: u32 },
    /// The state of the region's pods is unknown, or they are pinned: only safety moves go there.
    PodsHeld,
    /// The move would violate the safety rule that `rule` describes.
    Assertion { rule: String },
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

/// The reason that a name's shares have not reached their goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameWait {
    pub name: DnsNameIx,
    pub reason: Reason,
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
    /// The remaining regions cannot carry all the load, so the share `shed` of the demand is refused.
    Shedding { class: ClassIx, group: GroupIx, shed: Bps },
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
    /// A cluster's agent or API has been unreachable for too long. `api_error` is empty if the agent itself is.
    ClusterUnreachable { cluster: ClusterIx, api_error: String },
    /// A workload has a problem in a cluster.
    Workload { pool: PoolIx, problem: PoolProblem },
    /// An edge that a DNS name lists is Down.
    EdgeDown { edge: EdgeIx },
    /// No permitted edge of the name is usable, so it answers with those that it has (fail open within residency).
    NameFailsOpen { name: DnsNameIx },
    /// Every edge of the name is forbidden, so it has no answer.
    NameForbidden { name: DnsNameIx },
    /// The plan linter found a violation, so the previous plan stays active.
    PlanRefused { violation: String },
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
    /// Sorted by name, at most one each.
    pub name_waits: Vec<NameWait>,
}
