//! Operator intents. An intent is only an input: the planning cycle decides whether and how to satisfy it.

use crate::fleet::Fleet;
use crate::ids::{ClassIx, DnsNameIx, EdgeIx, EndpointIx, PlacementIx, ProviderIx, RegionIx, ServiceIx};
use crate::kubernetes::WorkloadRole;
use crate::pods::PodView;
use crate::time::{Millis, Wall};
use crate::verdict::Subject;

/// The identity that made a request: the subject of its token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Principal(pub String);

/// The target of a drain or restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Every region of a provider.
    Provider(ProviderIx),
    /// One region.
    Region(RegionIx),
    /// One endpoint. Its region keeps serving from the others.
    Endpoint(EndpointIx),
    /// One client group. DNS names stop leading to it.
    Edge(EdgeIx),
}

impl Scope {
    /// Whether `region` is, or belongs to, the target.
    #[must_use]
    pub fn covers(self, fleet: &Fleet, region: RegionIx) -> bool {
        self == Self::Region(region) || self == Self::Provider(fleet.provider_of(region))
    }

    /// Whether `inner` is the target or lies within it.
    #[must_use]
    pub fn contains(self, fleet: &Fleet, inner: Self) -> bool {
        self == inner
            || match inner {
                Self::Provider(_) => false,
                Self::Region(region) => self.covers(fleet, region),
                Self::Endpoint(endpoint) => self.covers(fleet, fleet.endpoints[endpoint.at()].region),
                Self::Edge(edge) => {
                    fleet.ingress.edges[edge.at()].region.is_some_and(|region| self.covers(fleet, region))
                }
            }
    }

    /// The name that commands accept: `aws`, `aws/us-east-1`, `endpoint:web-1` or `group:edge-de`.
    #[must_use]
    pub fn name(self, fleet: &Fleet) -> String {
        match self {
            Self::Provider(provider) => fleet.providers[provider.at()].name.to_string(),
            Self::Region(region) => fleet.regions[region.at()].name.to_string(),
            Self::Endpoint(endpoint) => format!("{}{}", Self::ENDPOINT_PREFIX, fleet.endpoints[endpoint.at()].name),
            Self::Edge(edge) => format!("{}{}", Self::GROUP_PREFIX, fleet.ingress.edges[edge.at()].group),
        }
    }

    /// The target as the subject of a verdict. `None` for an edge, which has an [`crate::EdgeVerdict`] instead.
    #[must_use]
    pub fn subject(self) -> Option<Subject> {
        match self {
            Self::Provider(provider) => Some(Subject::Provider(provider)),
            Self::Region(region) => Some(Subject::Region(region)),
            Self::Endpoint(endpoint) => Some(Subject::Endpoint(endpoint)),
            Self::Edge(_) => None,
        }
    }

    /// Tells an endpoint's name from a provider's.
    pub const ENDPOINT_PREFIX: &str = "endpoint:";
    /// Tells a client group's name from a provider's.
    pub const GROUP_PREFIX: &str = "group:";
}

/// One operator's request to move all traffic away from a provider, region, endpoint or client group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    /// Unique and increasing.
    pub id: u64,
    pub scope: Scope,
    /// Limits the drain to one service. `None` means all.
    pub service: Option<ServiceIx>,
    /// Expiry time. `None` means until restored.
    pub until: Option<Wall>,
    /// How long open streams may continue after new requests stop.
    pub grace: Millis,
    /// Traffic leaves at once, whatever holds or paces voluntary moves. Residency, policy and capacity still apply.
    pub break_glass: bool,
    /// The drain rehearses a loss. It keeps the location's pods, [skips](Self::skips) workloads whose move would stop
    /// them, and ends early if errors rise or an outage begins.
    pub drill: bool,
    /// Primaries in the location are switched over to undrained members.
    pub moves_databases: bool,
    pub reason: String,
    /// The requester.
    pub by: Principal,
    /// Creation time.
    pub at: Wall,
}

impl Drain {
    /// Whether the drain has not expired by `wall`.
    #[must_use]
    pub fn is_active(&self, wall: Wall) -> bool {
        self.until.is_none_or(|until| until > wall)
    }

    /// Whether the drain is meant for the service. A drill leaves out those that accept the loss of its location.
    #[must_use]
    pub fn applies_to(&self, fleet: &Fleet, service: ServiceIx) -> bool {
        if self.drill && fleet.accepted_gap(service, |region| self.scope.covers(fleet, region)).is_some() {
            return false;
        }
        self.service.is_none_or(|only| only == service)
    }

    /// Whether the drain takes the whole region away from the service.
    #[must_use]
    pub fn covers(&self, fleet: &Fleet, service: ServiceIx, region: RegionIx) -> bool {
        self.scope.covers(fleet, region) && self.applies_to(fleet, service)
    }

    /// Whether the drain leaves a workload where it is. Only a drill does, for a workload that has volumes or local
    /// data, or is unsafe to run twice: moving it would interrupt it.
    #[must_use]
    pub fn skips(&self, fleet: &Fleet, pods: &PodView, placement: PlacementIx) -> bool {
        if !self.drill {
            return false;
        }
        let workload = &fleet.kubernetes.placements[placement.at()];
        let stops_first = matches!(workload.role, WorkloadRole::Worker { safe_to_run_twice: false, .. });
        if workload.is_follower() {
            return workload.leaders().iter().all(|leader| self.skips(fleet, pods, leader.placement));
        }
        if fleet.is_single_cluster(placement) {
            return true;
        }
        // An application cannot move without a follower that its volumes hold in place.
        let parts = fleet.followers_of(placement).map(|(follower, _)| follower).chain([placement]);
        let parts = parts.filter(|part| !fleet.kubernetes.placements[part.at()].is_fixed());
        let mut observed = parts.flat_map(|part| fleet.pools_of(part)).filter_map(|pool| pods.pools.get(pool.at()));
        stops_first || workload.volumes.is_some() || observed.any(|pool| pool.has_volume_claims)
    }

    /// Whether the drain moves the requests of a class: it applies to its service, and does not skip the workload that
    /// serves it.
    #[must_use]
    pub fn moves_class(&self, fleet: &Fleet, pods: &PodView, class: ClassIx) -> bool {
        if !self.applies_to(fleet, fleet.classes[class.at()].service) {
            return false;
        }
        if !self.drill {
            return true;
        }
        let mut workloads = fleet.kubernetes.placements.iter().enumerate();
        let serving = workloads.find(|(_, workload)| workload.per_pod().is_some() && workload.classes.contains(&class));
        serving.is_none_or(|(index, _)| !self.skips(fleet, pods, index.into()))
    }

    /// Whether the drain takes `edge` away from the DNS name. A drain that is limited to a service does so only if the
    /// name serves no other service, because DNS cannot move a part of a name's clients.
    #[must_use]
    pub fn covers_edge(&self, fleet: &Fleet, name: DnsNameIx, edge: EdgeIx) -> bool {
        let classes = &fleet.ingress.names[name.at()].classes;
        let is_only_service = |service| classes.iter().all(|class| fleet.classes[class.at()].service == service);
        let stays = self.drill && fleet.accepts_loss(classes, |region| self.scope.covers(fleet, region));
        self.scope.contains(fleet, Scope::Edge(edge)) && self.service.is_none_or(is_only_service) && !stays
    }
}

/// An operator's permission to refill a location without waiting for the dwell time. The slow ramp still applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    pub scope: Scope,
    /// Limits the restore to one service. `None` means all.
    pub service: Option<ServiceIx>,
    /// Creation time. The restore expires after [`Restore::DURATION`].
    pub at: Wall,
}
impl Restore {
    /// How long a restore stays in effect.
    pub const DURATION: Millis = Millis(3_600_000);

    #[must_use]
    pub fn expires_at(&self) -> Wall {
        self.at + Self::DURATION
    }

    /// Whether the restore lets the DNS name return to `edge`. As with [`Drain::covers_edge`], a restore that is limited
    /// to a service does so only if the name serves no other service.
    #[must_use]
    pub fn covers_edge(&self, fleet: &Fleet, name: DnsNameIx, edge: EdgeIx) -> bool {
        let classes = &fleet.ingress.names[name.at()].classes;
        let is_only_service = |service| classes.iter().all(|class| fleet.classes[class.at()].service == service);
        self.scope.contains(fleet, Scope::Edge(edge)) && self.service.is_none_or(is_only_service)
    }
}

/// An operator's override of the probed status of a provider's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiOverride {
    pub provider: ProviderIx,
    /// Marks the API as impaired if true, and as healthy if false.
    pub impaired: bool,
    pub reason: String,
    /// The requester.
    pub by: Principal,
    /// Expiry time.
    pub until: Wall,
}

/// The automation state for one kind of move.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum AutomationSwitch {
    /// Moves are applied automatically.
    #[default]
    On,
    /// Moves are proposed but not applied.
    Paused {
        reason: String,
        /// The requester.
        by: Principal,
        /// Expiry time. `None` means until resumed.
        until: Option<Wall>,
    },
}
impl AutomationSwitch {
    #[must_use]
    pub fn is_on(&self, wall: Wall) -> bool {
        match self {
            Self::On => true,
            Self::Paused { until, .. } => until.is_some_and(|u| u <= wall),
        }
    }
}

/// Separate automation switches for safety and economic moves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Automation {
    /// Moves away from outages.
    pub safety: AutomationSwitch,
    /// Cost-driven moves and failback.
    pub economic: AutomationSwitch,
}

/// All active intents, sorted by id. The controller removes expired ones and emits an event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Intents {
    pub drains: Vec<Drain>,
    /// Restores from the last hour.
    pub restores: Vec<Restore>,
    pub automation: Automation,
    /// Ramps are paused (`ramp pause`).
    pub ramps_paused: bool,
    /// Set by `ramp abort`: running ramps stop where they are, and their classes keep their weights until this time.
    pub ramps_aborted_until: Option<Wall>,
    /// Provider API overrides, sorted by provider, at most one each.
    pub api_overrides: Vec<ApiOverride>,
}
