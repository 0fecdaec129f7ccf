//! Observations from probers and edges, with their source and arrival time.

use crate::dns_plan::Lockout;
use crate::fleet::Fleet;
use crate::ids::{ClassIx, DnsNameIx, EdgeIx, EndpointIx, GroupIx, RegionIx, Revision, ServiceIx, VantageIx};
use crate::intent::Scope;
use crate::time::{Millis, Mono, Wall};
use crate::units::{Bps, MilliRps};
use crate::verdict::{Health, PassiveFailure};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The probe target of a pool that has lost all its addresses. Without a target the pool would be Unknown and keep its
/// traffic, and its old addresses may be answered by other pods. A prober counts this one as refused without dialling
/// it.
pub const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// One vantage's view of one target, after applying `HealthCheck::unhealthy_after` and `healthy_after`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum TargetState {
    /// Not probed, or not probed often enough yet. Does not count as a vote.
    #[default]
    Unseen,
    /// Responds normally.
    Ok,
    /// Responds, but more than three times slower than its baseline, or with intermittent errors.
    Slow,
    /// The health check passes but the user path fails (`HealthCheck::user_path`). All rules treat this as `Slow`.
    UserPath,
    /// Refuses connections, hangs, is unreachable, or returns errors.
    Failing,
}

/// The cause of a target's last failed probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeFailure {
    Refused,
    /// The connection failed for another reason: no route, or a reset.
    Unreachable,
    /// No connection within the time-out.
    NoConnection,
    /// Connected, but no complete response within the time-out.
    NoAnswer,
    Tls,
    /// The response used another protocol, or the connection closed without one.
    Protocol,
    /// The gRPC health service reported that it is not serving.
    NotServing,
    /// A response with this HTTP status.
    Status(u16),
}
impl ProbeFailure {
    #[must_use]
    pub fn is_timeout(self) -> bool {
        matches!(self, Self::NoConnection | Self::NoAnswer)
    }
    /// The code used on the wire and in records.
    #[must_use]
    pub fn code(self) -> u32 {
        match self {
            Self::Refused => 1,
            Self::Unreachable => 2,
            Self::NoConnection => 3,
            Self::NoAnswer => 4,
            Self::Tls => 5,
            Self::Protocol => 6,
            Self::NotServing => 7,
            Self::Status(status) => u32::from(status),
        }
    }
    /// Returns `None` for an absent code or one from a newer version.
    #[must_use]
    pub fn from_code(code: u32) -> Option<Self> {
        match code {
            1 => Some(Self::Refused),
            2 => Some(Self::Unreachable),
            3 => Some(Self::NoConnection),
            4 => Some(Self::NoAnswer),
            5 => Some(Self::Tls),
            6 => Some(Self::Protocol),
            7 => Some(Self::NotServing),
            100..1_000 => u16::try_from(code).ok().map(Self::Status),
            _ => None,
        }
    }
}
impl fmt::Display for ProbeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::NoConnection => "time-out, no connection",
            Self::NoAnswer => "time-out, no answer",
            Self::Tls => "TLS handshake failed",
            Self::Protocol => "connection reset or no valid response",
            Self::NotServing => "not serving",
            Self::Status(status) => return write!(f, "{status}"),
        })
    }
}

/// Round-trip time in powers of two of milliseconds: class n means below 2ⁿ ms; 15 is "not measured".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RttClass(pub u8);
impl Default for RttClass {
    /// Not measured. A report may omit its round trips, and those must not read as the fastest.
    fn default() -> Self {
        Self(15)
    }
}
impl RttClass {
    /// The midpoint of the class, or `None` if not measured.
    #[must_use]
    pub fn midpoint(self) -> Option<Millis> {
        // Class n spans 2ⁿ⁻¹ to 2ⁿ ms, so its middle is three quarters of 2ⁿ.
        (self.0 < 15).then(|| Millis((3 << self.0) / 4))
    }
}

/// A vantage's report of its own health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VantageHealth {
    /// How many configured references it reaches.
    pub references_reached: u8,
    /// Number of distinct networks among those references.
    pub reference_networks: u8,
    /// Its observations are unreliable, because its own loop ran late or it was recently cut off.
    pub unreliable: bool,
}

/// The latest report of one vantage, as received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VantageReport {
    pub vantage: VantageIx,
    /// The start time of the vantage's process. The sequence restarts at 1 in each incarnation.
    pub incarnation: u64,
    /// Increases with every report of one incarnation.
    pub sequence: u64,
    /// The fleet revision that the target indexes refer to.
    pub revision: Revision,
    /// Arrival time at this server, by the server's clock. Set only once.
    pub arrived: Mono,
    pub local_health: VantageHealth,
    /// Indexed by target: endpoints, provider APIs, then edges. Targets beyond the end of the list are unseen.
    pub targets: Vec<TargetState>,
    /// Indexed like `targets`.
    pub rtt: Vec<RttClass>,
    /// Failure causes of unhealthy targets, sorted by target index. Unknown causes are omitted.
    pub causes: Vec<(u32, ProbeFailure)>,
}
impl VantageReport {
    /// The reported failure cause for `target`, if any.
    #[must_use]
    pub fn cause(&self, target: usize) -> Option<ProbeFailure> {
        let at = self.causes.binary_search_by_key(&target, |c| c.0 as usize).ok()?;
        Some(self.causes[at].1)
    }
}

/// Request statistics from the edges of one client group, for one service in one region, over [`TrafficStats::WINDOW`].
/// Includes only edges that sent at least [`TrafficStats::SAMPLES_MIN`] requests there, unless one has seen it keep
/// failing. An edge that sees it fail is counted since the failures began. Excludes endpoints that have their own rows
/// ([`EndpointTraffic`]), so fewer requests may remain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrafficStats {
    pub service: ServiceIx,
    /// The destination region.
    pub region: RegionIx,
    pub group: GroupIx,
    pub edges: u32,
    /// Edges with an error rate of at least [`TrafficStats::DEGRADED_RATE`] but below [`TrafficStats::FAILING_RATE`].
    /// Errors that an edge puts down to one client or one kind of request do not count here.
    pub degraded: u32,
    /// Edges with an error rate of at least [`TrafficStats::FAILING_RATE`].
    pub failing: u32,
    /// Edges whose evidence is so strong that it needs no second edge. They also count as `degraded` or `failing`.
    pub verdicts: u32,
    /// Edges whose latest report is at most [`TrafficStats::FRESH`] old and shows more successes than failures.
    pub succeeding: u32,
    /// Requests sent.
    pub issued: u64,
    /// Requests that failed.
    pub errors: u64,
}
impl TrafficStats {
    pub const WINDOW: Millis = Millis(5_000);
    /// Minimum requests for an edge to be counted.
    pub const SAMPLES_MIN: u64 = 20;
    /// Maximum age at which an edge's report counts as current.
    pub const FRESH: Millis = Millis(1_500);
    /// Once an edge has reported errors continuously for this long, its earlier successes are ignored.
    pub const ERROR_RUN: Millis = Millis(2_000);
    /// Error rate at which a location counts as degraded.
    pub const DEGRADED_RATE: Bps = Bps::clamped(500);
    /// Error rate at which a location counts as failing.
    pub const FAILING_RATE: Bps = Bps::clamped(5_000);

    /// Whether some edge sees an error rate of at least [`Self::DEGRADED_RATE`].
    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.degraded > 0 || self.failing > 0
    }

    /// Whether an endpoint has significantly more errors than its siblings' error rate predicts: five standard
    /// deviations above the expected count. If the siblings have no errors, this requires at least five. Each
    /// argument counts the requests issued and the errors among them.
    #[must_use]
    pub fn is_high_outlier(endpoint: (u64, u64), siblings: (u64, u64)) -> bool {
        let (issued, errors) = endpoint;
        let (sibling_issued, sibling_errors) = siblings;
        // Values are in thousandths, so their squares are in millionths.
        let expected = u128::from(sibling_errors) * 1_000 * u128::from(issued) / u128::from(sibling_issued.max(1));
        let over = (u128::from(errors) * 1_000).saturating_sub(expected);
        // The variance of a count is its expected value, to which one error is added here. 25 is five squared.
        sibling_issued > 0 && over.saturating_mul(over) >= (expected + 1_000).saturating_mul(25_000)
    }

    /// Whether some edges have significantly fewer errors than the other edges' error rate predicts: four standard
    /// deviations below the expected count. This requires at least sixteen expected errors. Each argument counts
    /// the requests issued and the errors among them.
    #[must_use]
    pub fn is_low_outlier(edges: (u64, u64), others: (u64, u64)) -> bool {
        let (issued, errors) = edges;
        let (others_issued, others_errors) = others;
        // Values are in thousandths, so their squares are in millionths.
        let expected = u128::from(others_errors) * 1_000 * u128::from(issued) / u128::from(others_issued.max(1));
        let under = expected.saturating_sub(u128::from(errors) * 1_000);
        // The variance of a count is its expected value. 16 is four squared.
        under > 0 && under.saturating_mul(under) >= expected.saturating_mul(16_000)
    }

    #[must_use]
    pub fn rate(issued: u64, errors: u64) -> Bps {
        let part = u128::from(errors) * 10_000 / u128::from(issued.max(1));
        Bps::clamped(u64::try_from(part).unwrap_or(u64::MAX))
    }
}

impl PassiveFailure {
    /// Whether it is active, and most requests failed when edges last observed it.
    #[must_use]
    pub fn fails_most(&self) -> bool {
        self.health != Health::Healthy && self.rate >= TrafficStats::FAILING_RATE
    }
}

/// Request statistics for one endpoint that performs worse than most of its siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointTraffic {
    pub endpoint: EndpointIx,
    /// Counts the edges that sent enough requests to the region and at least one to this endpoint.
    pub traffic: TrafficStats,
}
impl EndpointTraffic {
    /// Maximum endpoint rows per service and region. Rows also never cover more than half of the endpoints that
    /// received traffic; beyond that, the problem is attributed to the region.
    pub const PER_REGION_MAX: usize = 16;
    /// Maximum endpoint rows in total, counting each client group separately, however many endpoints exist.
    pub const TOTAL_MAX: usize = 256;
}

/// Evidence from outside the probers about a service in a region where a prober reports it failing. It can confirm or
/// contradict the probers, and decides nothing alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteSignal {
    pub region: RegionIx,
    pub service: ServiceIx,
    /// The client group whose edges gave the signal, or `None` for the health query.
    pub group: Option<GroupIx>,
    /// The latest requests failed or hang, or the health query reports a failure. Otherwise requests succeed now.
    pub failing: bool,
    /// Most requests succeed, but a clear share has just failed, as when only writes do. False if `failing`.
    pub partly_failing: bool,
    /// A clear share of some edge's requests has just ended in an error. Requests that only hang do not count.
    pub has_errors: bool,
}

/// The last time that a database of the service began to change its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MovedPrimary {
    pub service: ServiceIx,
    /// By the server's monotonic clock.
    pub at: Mono,
}

/// A vantage that dropped out of this server's gossip membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostMember {
    pub vantage: VantageIx,
    /// When it was lost, by the server's monotonic clock.
    pub since: Mono,
}

/// All observations available to one planning cycle, already timestamped.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observations {
    /// The latest report of each vantage, by index. `None` if it never reported under a known revision.
    pub reports: Vec<Option<VantageReport>>,
    /// Demand measured at the edges, where it exceeds the declared one.
    pub measured_demand: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// The rate of all requests, shed and failed ones included, whether it is above or below the declared demand. It
    /// covers only client groups whose proxies all report their load. Sorted.
    pub measured_load: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// Edge request statistics by service, region and group, excluding the endpoints in `endpoints`.
    pub traffic: Vec<TrafficStats>,
    /// Edge request statistics, by endpoint and group, for failing endpoints whose siblings are healthy.
    pub endpoints: Vec<EndpointTraffic>,
    /// Current or recent outliers whose site has stopped answering requests, sorted.
    pub needed_outliers: Vec<EndpointIx>,
    /// Sorted. Empty while no prober reports a failure.
    pub signals: Vec<SiteSignal>,
    /// Vantages that dropped out of this server's gossip membership, sorted by index.
    pub lost_members: Vec<LostMember>,
    /// Only the changes since this server started.
    pub moved_primaries: Vec<MovedPrimary>,
    /// Regions that an operator or the data plane has marked as unfit for more load.
    pub held_receivers: Vec<RegionIx>,
    pub entries: EntryView,
    /// The result of the last cost evaluation, including evicted endpoints.
    pub cost: crate::cost::CostEvaluation,
    pub pods: crate::pods::PodView,
    /// `None` in a fleet without cells.
    pub cell: Option<crate::cell::CellView>,
    pub intents: crate::intent::Intents,
    /// Wall-clock time, used for freeze windows and expiry.
    pub wall: Wall,
}

impl Observations {
    /// Whether an active drain names the endpoint itself.
    #[must_use]
    pub fn is_endpoint_drained(&self, endpoint: EndpointIx) -> bool {
        self.intents.drains.iter().any(|d| d.scope == Scope::Endpoint(endpoint) && d.is_active(self.wall))
    }

    /// Whether a drain or an eviction notice takes the endpoint out of service, whatever its health.
    #[must_use]
    pub fn is_withdrawn(&self, endpoint: EndpointIx) -> bool {
        self.cost.is_evicted(endpoint) || self.is_endpoint_drained(endpoint)
    }

    /// The measured load of a class at a client group, or `None` without fresh load reports.
    #[must_use]
    pub fn load_of(&self, class: ClassIx, group: GroupIx) -> Option<MilliRps> {
        let found = self.measured_load.binary_search_by_key(&(class, group), |(class, group, _)| (*class, *group));
        let (_, _, load) = self.measured_load[found.ok()?];
        Some(load)
    }

    /// The load that weights may put on a region, in ten-thousandths of a milli-rps: this cell's quota or, without
    /// cells, the region's safe capacity.
    #[must_use]
    pub fn limit(&self, fleet: &Fleet, region: RegionIx) -> u128 {
        let declared = &fleet.regions[region.at()];
        match &self.cell {
            Some(cell) => u128::from(cell.quotas.get(region.at()).map_or(0, |quota| quota.0)) * 10_000,
            None => u128::from(declared.capacity.0) * u128::from(declared.safe_utilisation.get()),
        }
    }
}

/// Evidence about users' way in. Empty while nothing is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryView {
    /// All permitted edges of the names that have a failing edge.
    pub verdicts: Vec<EntryVerdict>,
    /// The edges at which the users of the last step have not arrived.
    pub unreached: Vec<UnreachedEdge>,
    /// The location of a drill that this cycle aborts. Its traffic returns in one step.
    pub aborted_drill: Option<Scope>,
    /// The drains and failbacks whose users are missing, and which the active plan does not hold yet.
    pub lockouts: Vec<Lockout>,
    /// The names whose lockout in the active plan has turned out to be a fall in demand.
    pub refuted_lockouts: Vec<DnsNameIx>,
}

/// Whether an edge can serve a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryVerdict {
    pub name: DnsNameIx,
    pub edge: EdgeIx,
    /// It is seen to serve. Without evidence, it neither serves nor fails.
    pub serves: bool,
    pub fails: bool,
    /// Only some of its addresses or classes fail.
    pub is_partial: bool,
    /// It fails, or has not worked for long enough since.
    pub is_held_down: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreachedEdge {
    pub name: DnsNameIx,
    pub edge: EdgeIx,
}

impl EntryView {
    #[must_use]
    pub fn verdict(&self, name: DnsNameIx, edge: EdgeIx) -> Option<&EntryVerdict> {
        self.verdicts.iter().find(|verdict| verdict.name == name && verdict.edge == edge)
    }

    #[must_use]
    pub fn is_held_down(&self, name: DnsNameIx, edge: EdgeIx) -> bool {
        self.verdict(name, edge).is_some_and(|verdict| verdict.is_held_down)
    }

    /// Whether traffic returns to `target` in one step.
    #[must_use]
    pub fn returns_at_once(&self, fleet: &Fleet, target: Scope) -> bool {
        self.aborted_drill.is_some_and(|drilled| drilled.contains(fleet, target))
    }
}
