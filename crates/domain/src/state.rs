//! The planner's state between cycles, and the complete input and output of a cycle, which is the unit of replay.

use crate::fleet::Fleet;
use crate::ids::{ClassIx, DnsNameIx, EndpointIx, GroupIx, RegionIx, ServiceIx};
use crate::mask::{MoveKind, PolicyMask};
use crate::observation::Observations;
use crate::plan::{Plan, Weight};
use crate::pods::PoolState;
use crate::report::CycleReport;
use crate::time::{Millis, Mono};
use crate::units::Bps;
use crate::verdict::{
    ApiImpairment, CutOffProber, Diversion, EdgeVerdict, EndpointHealth, FollowedFailure, Health, LowVisibility,
    Outlier, Partition, PassiveFailure, PathFailure, ShortFault, SuspectedPath, Verdict,
};
use std::sync::Arc;

/// The progress of a class's voluntary or economic move at one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ramp {
    pub class: ClassIx,
    pub group: GroupIx,
    pub kind: MoveKind,
    pub started: Mono,
    /// When the last step was taken; the next waits for `SafetyRules::settle` after it.
    pub stepped: Mono,
    pub phase: RampPhase,
    /// The controller that sizes the steps of a cost-managed class.
    pub pid: PidState,
}

/// State of the PID controller that paces a ramp, in basis points of the split's demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PidState {
    /// The receivers' headroom at the last step.
    pub error: u32,
    /// Sum of `error` over the steps that the share cap did not limit.
    pub integral: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RampPhase {
    /// Waits for the settle time, then steps.
    Settling,
    /// Paused by an operator.
    Held,
}

/// A share that a split lost to a safety move or drain and has not regained. Failback restores it without requiring a
/// cost saving.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DisplacedShare {
    pub class: ClassIx,
    pub group: GroupIx,
    /// The region that had the share.
    pub region: RegionIx,
    /// The lost share of the split's demand.
    pub share: Bps,
}

/// A region that a split has left for a [`ShortFault`]. Its share returns in one step when that fault ends.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Detour {
    pub class: ClassIx,
    pub group: GroupIx,
    pub region: RegionIx,
    /// When the fault began, which tells it from later ones.
    pub fault_since: Mono,
    /// The shares of the split's demand before the first of its current detours, sorted by region.
    pub home: Vec<Weight>,
}
impl Detour {
    /// The share that `region` had, or zero.
    #[must_use]
    pub fn home_share(&self, region: RegionIx) -> Bps {
        self.home.iter().find(|weight| weight.region == region).map_or(Bps::ZERO, |weight| weight.share)
    }
}

/// The last time that a split lowered its weight in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoweredWeight {
    pub class: ClassIx,
    pub group: GroupIx,
    pub region: RegionIx,
    pub at: Mono,
}

/// An optional move of a class that raised a [`LoweredWeight`] again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reversal {
    pub class: ClassIx,
    pub at: Mono,
}

/// A service that is slow or has errors. If that is so in all its failure domains, no region is to blame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedSlowdown {
    pub service: ServiceIx,
    pub since: Mono,
    /// No region is blamed before this time. 0 once it has passed.
    pub until: Mono,
    /// Before this time the service is stalled, and probe timeouts make no endpoint Down.
    pub stalled_until: Mono,
}
impl SharedSlowdown {
    /// How long a slowdown in one domain is given to appear in the others.
    pub const ONSET: Millis = Millis(2_000);

    /// The state after [`Self::ONSET`] has passed without the slowdown spreading.
    #[must_use]
    pub fn after_onset(service: ServiceIx) -> Self {
        Self { service, since: Mono(0), until: Mono(0), stalled_until: Mono(0) }
    }

    /// Whether it was seen in every domain.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.until > self.since + Self::ONSET
    }
}

/// The plan from before the first Down verdict of a mass-failure window. It is the fallback when every region is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WeightSnapshot {
    pub at: Mono,
    pub plan: Plan,
}

/// What the planner remembers about edges between cycles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EdgeState {
    /// Indexed like [`crate::Ingress::targets`].
    pub targets: Vec<EndpointHealth>,
    /// The last change of each name, sorted by name.
    pub steps: Vec<NameStep>,
}

/// When a name's shares last changed, or when this server first planned the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameStep {
    pub name: DnsNameIx,
    pub at: Mono,
}

/// All state that the planner carries between cycles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlannerState {
    /// Indexed by endpoint.
    pub endpoints: Vec<EndpointHealth>,
    /// Indexed by region: the verdict and when it last changed.
    pub regions: Vec<(Health, Mono)>,
    /// Indexed by provider: the verdict and when it last changed.
    pub providers: Vec<(Health, Mono)>,
    /// Endpoints that went Down within the mass-failure window, and when.
    pub recent_downs: Vec<(EndpointIx, Mono)>,
    /// The active plan. `None` before the first cycle.
    pub plan: Option<Plan>,
    /// The plans from before each Down in the window, oldest first. The first one predates all of them.
    pub before_downs: Vec<WeightSnapshot>,
    /// Running ramps, by class and group.
    pub ramps: Vec<Ramp>,
    /// Indexed by class: the time of the last move of any kind, if any.
    pub moved: Vec<Option<Mono>>,
    /// Indexed by class: the time of the last non-economic move, which must settle before other classes move.
    pub forced: Vec<Option<Mono>>,
    /// Regions that were Down or drained and have not been refilled by a ramp since.
    pub returning: Vec<RegionIx>,
    /// Shares that safety moves and drains took from splits that have not reached their goal since. Sorted, one per
    /// split and region.
    pub displaced: Vec<DisplacedShare>,
    /// Sorted, one per split and region. They are not committed, so after a change of leader the shares return by an
    /// ordinary failback.
    pub detours: Vec<Detour>,
    /// Weights that each split lowered recently, since its last reversal. Sorted.
    pub lowered: Vec<LoweredWeight>,
    /// Recent reversals, whose number is limited (I19). Sorted.
    pub reversals: Vec<Reversal>,
    /// Probers whose votes are ignored because they are cut off, sorted by vantage.
    pub cut_off: Vec<CutOffProber>,
    /// Regions that are unreachable from one side, sorted by side, region and service.
    pub paths: Vec<PathFailure>,
    /// Path failures that ended recently, at the time `since`. Sorted like `paths`.
    pub ended_paths: Vec<PathFailure>,
    /// Services that fail passive health checks in a region, sorted by service and region.
    pub passive_failures: Vec<PassiveFailure>,
    /// Individual endpoints that fail passive health checks while their siblings are healthy, sorted by endpoint.
    pub outliers: Vec<Outlier>,
    /// Providers whose API is impaired, sorted by provider.
    pub apis: Vec<ApiImpairment>,
    pub partition: Option<Partition>,
    /// Path failures awaiting confirmation from probers elsewhere, sorted by side and region.
    pub suspected_paths: Vec<SuspectedPath>,
    /// Regions that took over traffic from one failing passive health checks, sorted by service, source, destination.
    pub diversions: Vec<Diversion>,
    /// Services whose failures followed their traffic to another region, sorted by service and source.
    pub followed_failures: Vec<FollowedFailure>,
    /// Sorted by service.
    pub slowdowns: Vec<SharedSlowdown>,
    /// Sorted by service and region.
    pub short_faults: Vec<ShortFault>,
    /// In a large fleet: providers for which too few outside vantages are, or recently were, reporting. Sorted.
    pub low_visibility: Vec<LowVisibility>,
    /// Indexed by pool.
    pub pools: Vec<PoolState>,
    pub edges: EdgeState,
}

/// The input of a planning cycle. A replay starts from its encoded form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CycleInput {
    /// The configuration. Shared, because a cycle runs per report and must not copy it.
    pub fleet: Arc<Fleet>,
    /// The policy answers. Shared for the same reason.
    pub mask: Arc<PolicyMask>,
    /// State from the previous cycle.
    pub state: PlannerState,
    pub view: Observations,
    pub now: Mono,
}

/// The output of a planning cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CycleOutput {
    /// State for the next cycle, including the plan.
    pub state: PlannerState,
    /// Verdicts: providers, regions, endpoints, each in index order.
    pub verdicts: Vec<Verdict>,
    /// One for each edge that is probed, in index order.
    pub edge_verdicts: Vec<EdgeVerdict>,
    pub report: CycleReport,
    /// The earliest time at which a cycle on the same observations could give a different result. `None` if only new
    /// input can.
    pub wake: Option<Mono>,
}
