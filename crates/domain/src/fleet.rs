//! The validated fleet configuration. Only `config` and tests construct it.

pub mod ingress;
mod pools;
mod upstream;

use crate::access::{Access, Oidc};
use crate::cell::Cell;
use crate::economics::Economics;
use crate::ids::{
    AreaIx, ClassIx, GroupIx, Jurisdiction, Name, ProviderIx, RegionIx, RegionName, Revision, ServiceIx, VantageIx,
};
use crate::kubernetes::Kubernetes;
use crate::limits::RateLimit;
use crate::listener::Listener;
use crate::probing::Probing;
use crate::route::{Header, Route};
use crate::sidecar::Sidecar;
use crate::time::{Millis, Wall};
use crate::token::JwtProvider;
use crate::units::{Bps, MilliRps, PicoDollars};
use crate::upstream::UpstreamSettings;
use ingress::Ingress;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The complete configuration at one revision. Indexes from one fleet are never valid in another.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fleet {
    /// Hash of the canonical encoding.
    pub revision: Revision,
    /// Cloud providers, plus non-cloud locations that only host vantages.
    pub providers: Vec<Provider>,
    /// Geographic areas, from which rings are built.
    pub areas: Vec<Area>,
    /// All regions, including vantage-only ones.
    pub regions: Vec<Region>,
    pub services: Vec<Service>,
    /// All residency classes, grouped by service in order.
    pub classes: Vec<Class>,
    /// The listed endpoints, sorted by service, then the discovered ones. An endpoint's position is its target index in
    /// vantage reports.
    pub endpoints: Vec<Endpoint>,
    /// Probed provider APIs, sorted by provider, at most one each. Their target indexes follow those of the endpoints.
    pub apis: Vec<ProviderApi>,
    /// All configured probers. Voters are drawn from this list, whether or not they are alive.
    pub vantages: Vec<Vantage>,
    /// The sample and the probe budget of a large fleet.
    pub probing: Probing,
    /// External hosts that a vantage probes to check its own connectivity.
    pub references: Vec<ReferenceHost>,
    /// Client groups: edges that get the same splits.
    pub groups: Vec<ClientGroup>,
    /// Edges, and the DNS names that lead to them.
    pub ingress: Ingress,
    pub rules: SafetyRules,
    /// Cost and carbon settings. If `None`, every class is routed by rings and `cost_per_million`.
    pub economics: Option<Economics>,
    pub kubernetes: Kubernetes,
    /// Sorted by name.
    pub sidecars: Vec<Sidecar>,
    pub control_plane: Option<ControlPlane>,
    /// Sign-in, roles and approval. No decision of the planner depends on it.
    pub access: Option<Access>,
    /// Sorted by name. Empty if one control plane owns everything.
    pub cells: Vec<Cell>,
    /// The cell to which [`Self::for_cell`] has reduced this fleet. Never set by the configuration.
    pub local_cell: Option<Name>,
}

/// The regions in which Tidegate's servers and their store run. Only checks use it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ControlPlane {
    /// One entry per server, sorted. Never empty.
    pub servers: Vec<RegionIx>,
    /// One entry per etcd member, sorted. Empty for the embedded store.
    pub store: Vec<RegionIx>,
    /// Sorted by name.
    pub locations: Vec<HostLocation>,
}

/// The region of one server or store member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostLocation {
    /// Its name, its `HOST:PORT` or its host.
    pub name: String,
    pub region: RegionIx,
}

impl Fleet {
    /// Whether both were made from the same configuration. Equal revisions almost prove it, but they are computed as if
    /// each route without a stated timeout had `timeout: 15s`.
    #[must_use]
    pub fn has_same_configuration(&self, other: &Self) -> bool {
        self.revision == other.revision && self.response_headers_timeouts().eq(other.response_headers_timeouts())
    }

    /// The [`crate::RouteOptions::response_headers_timeout`] of every route.
    pub fn response_headers_timeouts(&self) -> impl Iterator<Item = Option<Millis>> {
        self.services.iter().flat_map(|service| &service.routes).map(|route| route.options.response_headers_timeout)
    }

    /// Number of targets in a vantage report: the endpoints, the provider APIs, then the edges' addresses.
    #[must_use]
    pub fn targets(&self) -> usize {
        self.first_edge_target() + self.ingress.target_count()
    }
    /// The provider at which users sign in, if there is one.
    #[must_use]
    pub fn oidc(&self) -> Option<&Oidc> {
        self.access.as_ref()?.oidc.as_ref()
    }
    /// Whether a widening of residency needs a second admin.
    #[must_use]
    pub fn needs_residency_approval(&self) -> bool {
        self.access.as_ref().is_some_and(|access| access.approval.residency)
    }
    /// Whether plans are only journalled, and reach no proxy, DNS server or cluster.
    #[must_use]
    pub fn is_observing(&self) -> bool {
        self.rules.mode == Mode::Observe
    }
    /// Whether plans move healthy traffic and workers to better regions. If not, failback is the only economic move.
    #[must_use]
    #[inline]
    pub fn optimises(&self) -> bool {
        self.rules.mode != Mode::Failover
    }
    /// Whether the cost model decides where the class runs.
    #[must_use]
    #[inline]
    pub fn is_cost_managed(&self, class: ClassIx) -> bool {
        self.economics.as_ref().is_some_and(|e| e.workload(class).is_some())
    }
    /// Whether the class is stateful and must run in a single region.
    #[must_use]
    pub fn is_single_site(&self, class: ClassIx) -> bool {
        self.economics.as_ref().and_then(|e| e.workload(class)).is_some_and(|w| w.single_site)
    }
    #[must_use]
    #[inline]
    pub fn provider_of(&self, region: RegionIx) -> ProviderIx {
        self.regions[region.at()].provider
    }
    /// `service/class`, as in `payroll/eu`.
    #[must_use]
    pub fn class_name(&self, class: ClassIx) -> String {
        let c = &self.classes[class.at()];
        format!("{}/{}", self.services[c.service.at()].name, c.name)
    }
    #[must_use]
    pub fn region(&self, name: &RegionName) -> Option<RegionIx> {
        self.regions.iter().position(|r| &r.name == name).map(RegionIx::from)
    }
    #[must_use]
    pub fn provider(&self, name: &Name) -> Option<ProviderIx> {
        self.providers.iter().position(|p| &p.name == name).map(ProviderIx::from)
    }
    #[must_use]
    pub fn service(&self, name: &Name) -> Option<ServiceIx> {
        self.service_named(name.as_str())
    }
    /// Like [`Self::service`], for text that may not be a valid name.
    #[must_use]
    pub fn service_named(&self, name: &str) -> Option<ServiceIx> {
        // The configuration sorts services by name, but a fleet that is built in code may have any order.
        let found = self.services.binary_search_by(|service| service.name.as_str().cmp(name)).ok();
        found.or_else(|| self.services.iter().position(|service| service.name.as_str() == name)).map(ServiceIx::from)
    }
    /// The endpoints of `service`, the listed ones first. It relies on the order of [`Self::endpoints`].
    pub fn endpoints_of(&self, service: ServiceIx) -> impl Iterator<Item = &Endpoint> {
        let (listed, discovered) = self.endpoints.split_at(self.endpoints.partition_point(|e| !e.is_discovered()));
        let start = listed.partition_point(|e| e.service < service);
        let own = listed[start..].iter().take_while(move |e| e.service == service);
        own.chain(discovered.iter().filter(move |e| e.service == service))
    }
    #[must_use]
    pub fn class_of(&self, service: ServiceIx, name: &str) -> Option<ClassIx> {
        self.services[service.at()].classes.iter().copied().find(|c| self.classes[c.at()].name.as_str() == name)
    }
    #[must_use]
    pub fn group(&self, name: &Name) -> Option<GroupIx> {
        self.groups.iter().position(|g| &g.name == name).map(GroupIx::from)
    }
    #[must_use]
    pub fn vantage(&self, name: &Name) -> Option<VantageIx> {
        self.vantages.iter().position(|v| &v.name == name).map(VantageIx::from)
    }
    /// Distance of `region` from the clients of `group`; 0 is the nearest ring. Regions outside every declared ring are
    /// one ring beyond the last.
    #[must_use]
    pub fn ring(&self, group: GroupIx, region: RegionIx) -> usize {
        let area = &self.areas[self.groups[group.at()].area.at()];
        area.rings.iter().position(|ring| ring.contains(&self.regions[region.at()].area)).unwrap_or(area.rings.len())
    }
    /// Whether `class` may be served from `region`. The policy and denies count only in a [`Self::restricted`] fleet.
    #[must_use]
    #[inline]
    pub fn permits(&self, class: ClassIx, region: RegionIx) -> bool {
        self.classes[class.at()].permitted.contains(self.regions[region.at()].jurisdiction)
    }
    /// Whether any endpoint is in `region`.
    #[must_use]
    pub fn has_endpoints(&self, region: RegionIx) -> bool {
        self.endpoints.iter().any(|e| e.region == region)
    }
    /// Whether `class` may be served in the jurisdiction of `group`.
    #[must_use]
    pub fn permits_group(&self, class: ClassIx, group: GroupIx) -> bool {
        self.classes[class.at()].permitted.contains(self.groups[group.at()].jurisdiction)
    }
    /// Declared demand of `class` at `group`.
    #[must_use]
    pub fn demand(&self, class: ClassIx, group: GroupIx) -> MilliRps {
        let found = self.classes[class.at()].demand.iter().find(|d| d.group == group);
        found.map_or(MilliRps(0), |d| d.load)
    }
}

/// A cloud provider, or a non-cloud location that only hosts vantages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// For example `aws`.
    pub name: Name,
}

/// The probe target for a provider's control-plane API, which launches instances and changes load balancers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderApi {
    pub provider: ProviderIx,
    /// IP address or host name.
    pub host: String,
    pub port: u16,
    /// How it is probed: always HTTP.
    pub check: HealthCheck,
}

/// A geographic area. `rings[0]` is the nearest ring and contains the area itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Area {
    /// For example `europe`.
    pub name: Name,
    /// Areas in order of increasing distance.
    pub rings: Vec<Vec<AreaIx>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Region {
    /// For example `aws/us-east-1`.
    pub name: RegionName,
    pub provider: ProviderIx,
    /// The country whose law applies.
    pub jurisdiction: Jurisdiction,
    pub area: AreaIx,
    /// Envoy's zone within the locality, where declared.
    pub zone: Option<Name>,
    /// Capacity at 100% utilisation with every endpoint up, shared by all services.
    pub capacity: MilliRps,
    /// The share of `capacity` that weights may fill.
    pub safe_utilisation: Bps,
    /// Static cost of a million requests, everything included.
    pub cost_per_million: PicoDollars,
    /// The region hosts only vantages and may not have endpoints.
    pub vantage_only: bool,
    /// `capacity` is a guess. It steers weights, but no request is shed for it.
    pub is_estimated: bool,
    /// If not empty, the only addresses that its endpoints may have. Sorted.
    pub address_ranges: Vec<IpNet>,
}

/// A service: one listener, its domains and routes, its classes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// For example `payroll`.
    pub name: Name,
    pub listener: Listener,
    /// Host names, lower case; `*` alone or a leading `*.` as in Envoy.
    pub domains: Vec<String>,
    /// Routes in order, at least one.
    pub routes: Vec<Route>,
    /// Its classes, in order of `Fleet::classes`.
    pub classes: Vec<ClassIx>,
    /// The class for requests that match no other. If `None`, they may be served only from the intersection of all
    /// permitted sets.
    pub unmatched: Option<ClassIx>,
    pub check: HealthCheck,
    pub upstream: UpstreamSettings,
    pub jwt: Option<JwtProvider>,
    pub accepted_gaps: Vec<AcceptedGap>,
}

/// A loss that a service is not meant to survive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcceptedGap {
    /// The name of a provider or region.
    pub location: String,
    pub reason: String,
}

/// The rule that assigns a request to a class.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassMatch {
    /// The header has exactly this value. `name` is in lower case.
    Header { name: String, value: String },
    /// The request's host is this domain.
    Host(String),
    /// The path is this one or below it, in any case. It does not end with `/`.
    PathPrefix(String),
    /// The client's verified certificate has this URI or DNS name, which may start or end with `*`.
    ClientCertificate(String),
    /// The request's verified token has a claim with exactly this value.
    Claim {
        /// The objects that contain the claim, outermost first. Empty for a top-level claim.
        parents: Vec<String>,
        name: String,
        value: String,
        /// The claim may also be an array that contains the value.
        in_array: bool,
    },
    /// Every request, because the service has no other class.
    All,
}

impl ClassMatch {
    /// Whether this is the selector `other`, or the same claim and value with arrays accepted too.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Claim { value, in_array: true, .. }, Self::Claim { value: theirs, .. }) => {
                self.reads_same_claim(other) && value == theirs
            }
            _ => self == other,
        }
    }

    /// Whether both selectors read the same claim of a token, whatever values they want.
    #[must_use]
    pub fn reads_same_claim(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Claim { parents, name, .. }, Self::Claim { parents: their_parents, name: their_name, .. }) => {
                parents == their_parents && name == their_name
            }
            _ => false,
        }
    }
}

/// The countries in which a class may be served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Permitted {
    Anywhere,
    /// Never empty.
    Only(BTreeSet<Jurisdiction>),
}
impl Permitted {
    #[must_use]
    #[inline]
    pub fn contains(&self, jurisdiction: Jurisdiction) -> bool {
        match self {
            Self::Anywhere => true,
            Self::Only(set) => set.contains(&jurisdiction),
        }
    }
    /// Whether `outer` permits every country that this does.
    #[must_use]
    pub fn is_within(&self, outer: &Self) -> bool {
        match (self, outer) {
            (_, Self::Anywhere) => true,
            (Self::Anywhere, Self::Only(_)) => false,
            (Self::Only(inner), Self::Only(outer)) => inner.is_subset(outer),
        }
    }
}

/// A residency class: the part of a service's traffic that shares one set of permitted countries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Class {
    /// For example `eu`.
    pub name: Name,
    pub service: ServiceIx,
    pub permitted: Permitted,
    pub matched_by: ClassMatch,
    /// Whether a client can choose the class itself, through a header that nothing in front of the edge sets or strips.
    pub client_can_set: bool,
    /// 0 is the most important. The class with the largest number is shed first.
    pub priority: u8,
    /// Load per client group.
    pub demand: Vec<Demand>,
    /// Maximum share on one provider, as long as other providers can carry the rest.
    pub provider_share_max: Bps,
    /// One-off cost of moving this class. If 0, a move does not wait for regret to accumulate.
    pub migration_cost: PicoDollars,
    /// The most requests that each proxy accepts for this class.
    pub rate_limit: Option<RateLimit>,
}

/// Declared load of a class at one client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    pub group: GroupIx,
    pub load: MilliRps,
}

/// An address that serves a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Unique name, such as `payroll-aws-us-east-1-0`.
    pub name: Name,
    pub service: ServiceIx,
    pub region: RegionIx,
    /// IP address or host name. Empty where the addresses are discovered.
    pub host: String,
    /// TCP port. 0 where the addresses are discovered.
    pub port: u16,
}

/// How an endpoint is probed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    pub kind: CheckKind,
    /// Interval between the starts of consecutive probes.
    pub interval: Millis,
    /// Time allowed for the answer, once the connection is open. The limit for connecting follows the target's usual
    /// latency, and is shorter.
    pub timeout: Millis,
    /// Consecutive failures before a vantage reports the target as failing.
    pub unhealthy_after: u8,
    /// Consecutive successes before a vantage reports it as healthy again.
    pub healthy_after: u8,
    /// An optional additional probe that imitates a user request.
    pub user_path: Option<UserPath>,
    pub options: CheckOptions,
}

/// A health check's optional settings. None of them applies to its user path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckOptions {
    /// The port to probe instead of the endpoint's.
    pub port: Option<u16>,
    /// Extra headers of an HTTP check.
    pub headers: Vec<Header>,
    /// The statuses with which an HTTP check passes, sorted. If empty, 200 to 299.
    pub expected_statuses: Vec<u16>,
}

impl CheckOptions {
    pub const HEADERS_MAX: usize = 16;
    /// The final statuses of HTTP.
    pub const STATUSES: RangeInclusive<u16> = 200..=599;

    /// Whether a check may add a header of this lower-case name. Proxies send the check too, possibly over HTTP/2,
    /// which forbids headers about the connection.
    #[must_use]
    pub fn is_header_name(name: &str) -> bool {
        let is_about_connection = ["keep-alive", "proxy-connection", "te"].contains(&name);
        name == "accept" || (UserPath::is_header_name(name) && !is_about_connection)
    }
}

impl HealthCheck {
    /// The shortest interval between two probes of one target.
    pub const INTERVAL_MIN: Millis = Millis(50);
    /// The longest interval between two probes of one target.
    pub const INTERVAL_MAX: Millis = Millis(600_000);
    /// The shortest time-out of a probe.
    pub const TIMEOUT_MIN: Millis = Millis(10);
    /// The longest time-out of a probe.
    pub const TIMEOUT_MAX: Millis = Millis(60_000);
    /// Maximum targets that are probed at the full rate. Their states must fit in one datagram.
    pub const TARGETS_MAX: usize = 4_000;

    /// Whether `text` is valid as a probe's path, host or gRPC service: no spaces, control characters or other
    /// characters that HTTP forbids there.
    #[must_use]
    pub fn is_sendable(text: &str) -> bool {
        text.bytes().all(|b| b.is_ascii_graphic())
    }

    /// Whether `text` is a lower-case header name (RFC 9110, token).
    #[must_use]
    pub fn is_header(text: &str) -> bool {
        let token = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&b);
        (1..=128).contains(&text.len()) && text.bytes().all(token)
    }

    /// Converts the user path to a standalone check with the same thresholds as this one.
    #[must_use]
    pub fn user_path_check(&self) -> Option<Self> {
        let UserPath { path, tls, host, header: _, interval, timeout } = self.user_path.as_ref()?;
        Some(Self {
            kind: CheckKind::Http { path: path.clone(), tls: *tls, host: host.clone() },
            interval: *interval,
            timeout: *timeout,
            unhealthy_after: self.unhealthy_after,
            healthy_after: self.healthy_after,
            user_path: None,
            options: CheckOptions::default(),
        })
    }
}

/// A probe that imitates a user request: a GET that must return 200-299. If it fails while the health check passes, the
/// endpoint is gray, never Down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserPath {
    /// Path with leading `/`.
    pub path: String,
    pub tls: bool,
    /// `Host` header to send. Defaults to the endpoint's host.
    pub host: Option<String>,
    /// An extra header as (lower-case name, value), for classes that are matched by header.
    pub header: Option<(String, String)>,
    /// Interval between the starts of consecutive probes, within the bounds of [`HealthCheck`].
    pub interval: Millis,
    /// As for [`HealthCheck::timeout`].
    pub timeout: Millis,
}

impl UserPath {
    /// Headers that the probe sets itself, or that would change the meaning of the request.
    const RESERVED_HEADERS: [&str; 8] =
        ["accept", "connection", "content-length", "expect", "host", "transfer-encoding", "upgrade", "user-agent"];

    /// Whether `name` is valid for the extra header: it passes [`HealthCheck::is_header`] and is not reserved.
    #[must_use]
    pub fn is_header_name(name: &str) -> bool {
        HealthCheck::is_header(name) && !Self::RESERVED_HEADERS.contains(&name)
    }

    /// Whether `value` is valid for the extra header: visible characters, with no leading or trailing spaces.
    #[must_use]
    pub fn is_header_value(value: &str) -> bool {
        let visible = value.bytes().all(|b| b.is_ascii_graphic() || b == b' ');
        (1..=1_024).contains(&value.len()) && visible && value.trim() == value
    }
}

/// Probe protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckKind {
    /// Passes if a connection opens.
    Tcp,
    /// Passes if a GET returns an [expected status](CheckOptions::expected_statuses).
    Http {
        /// Path with leading `/`.
        path: String,
        tls: bool,
        /// `Host` header to send. Defaults to the endpoint's host.
        host: Option<String>,
    },
    /// Passes if `grpc.health.v1.Health/Check` returns SERVING
    /// (<https://github.com/grpc/grpc/blob/master/doc/health-checking.md>).
    Grpc {
        /// The gRPC service to check. Empty means the whole server.
        service: String,
        tls: bool,
        /// `:authority` to send. Defaults to the endpoint's host.
        host: Option<String>,
    },
}

/// A prober and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vantage {
    /// Unique name, such as `aws-1`.
    pub name: Name,
    pub region: RegionIx,
    /// UDP `ip:port` of its gossip.
    pub gossip: String,
}

/// A host outside the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReferenceHost {
    pub name: Name,
    /// `host:port`; a TCP connection that opens counts as reached.
    pub address: String,
    /// The network that hosts it. A vantage needs references in at least two different networks.
    pub network: Name,
}

/// Edges with the same locality and permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientGroup {
    /// Also the xDS node's `locality.region`.
    pub name: Name,
    pub area: AreaIx,
    /// The jurisdiction in which they terminate TLS.
    pub jurisdiction: Jurisdiction,
}

/// A period in which only safety moves are allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FreezeWindow {
    /// Start, inclusive.
    pub from: Wall,
    /// End, exclusive.
    pub until: Wall,
    pub reason: String,
}

/// How much of its plans Tidegate carries out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    #[default]
    Full,
    /// Everything but moves for cost, carbon or distance.
    Failover,
    /// Nothing. Plans are only journalled, and assume that the pods which they request start.
    Observe,
}

impl Mode {
    /// Every mode, in the order of their numbers in records.
    pub const ALL: [Self; 3] = [Self::Full, Self::Failover, Self::Observe];

    /// The name in the configuration.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Failover => "failover",
            Self::Observe => "observe",
        }
    }
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Safety rules. They also apply to operator commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SafetyRules {
    pub mode: Mode,
    /// Minimum number of serving regions per class, if that many are permitted.
    pub min_serving_regions: u16,
    /// Maximum share of a class's demand that one voluntary step moves.
    pub share_cap: Bps,
    /// Time between two voluntary steps of one class.
    pub settle: Millis,
    /// Dwell time: how long an economic move must wait after any move of the class.
    pub min_dwell: Millis,
    /// Maximum age of a vantage report. A vantage with an older report is not eligible to vote.
    pub report_max_age: Millis,
    /// Down verdicts within this window are counted together for the mass-failure hold.
    pub mass_failure_window: Millis,
    /// An alarm is raised when a subject is unknown or cut off for longer than this.
    pub unknown_alarm: Millis,
    /// An endpoint must pass probes for this long before it is Healthy again.
    pub up_after: Millis,
    /// Minimum relative saving that justifies an economic move.
    pub economic_margin: Bps,
    /// Periods in which voluntary and economic moves are blocked.
    pub freeze: Vec<FreezeWindow>,
}

impl Default for SafetyRules {
    fn default() -> Self {
        Self {
            mode: Mode::Full,
            min_serving_regions: 1,
            share_cap: Bps::clamped(3400),
            settle: Millis(10_000),
            min_dwell: Millis(30 * 60_000),
            report_max_age: Millis(3_000),
            mass_failure_window: Millis(60_000),
            unknown_alarm: Millis(60_000),
            up_after: Millis(4_500),
            economic_margin: Bps::clamped(500),
            freeze: Vec::new(),
        }
    }
}
