//! The file format as serde types, with the line number of every value. These types define the key names and the JSON
//! schema's descriptions, and reject unknown keys. Semantic checks are in `lower`.

mod access;
mod dns;
mod economics;
mod fleet;
mod kubernetes;
mod limits;
mod proxies;
mod tokens;

pub(crate) use access::{AccessSpec, GroupRoleSpec, OidcSpec};
pub(crate) use dns::{DnsNameSpec, DnsServerSpec, DnsZoneSpec, EdgeProbeSpec, GeographySpec};
pub(crate) use economics::{BudgetSpec, EconomicsSpec, PoolSpec, RowSpec, TariffSpec, WorkloadSpec};
pub(crate) use fleet::FleetSpec;
pub(crate) use kubernetes::{
    ClusterSpec, FencingSpec, FollowerDataSpec, FollowerSpec, PlacementSpec, PortText, ReachSpec, ScalerSpec,
    VolumesSpec, WorkloadKindSpec,
};
pub(crate) use limits::{AddressListsSpec, ClientLimitsSpec, RateLimitSpec};
pub(crate) use proxies::{
    AffinitySpec, CorsSpec, FilterSpec, HeaderModifierSpec, InboundSpec, KeyPairSpec, ListenerProtocolSpec,
    ListenerSpec, ListenerTlsSpec, OutboundSpec, PathModifierSpec, QueryParamSpec, RedirectSpec, RouteSpec,
    SidecarSpec, UpstreamProtocolSpec, UpstreamSpec, UpstreamTlsSpec,
};
pub(crate) use tidegate_yaml::At;
pub(crate) use tokens::{ClaimSpec, JwtSpec};

use crate::diagnostic::Src;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! text_units {
    ($($name:ident $pattern:expr, $about:literal;)*) => {$(
        /// A value with a unit, kept as text and parsed later by `units` so that all such errors are reported at once.
        #[derive(Debug, Clone, Deserialize)]
        #[serde(transparent)]
        pub(crate) struct $name(pub(crate) String);
        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
        impl JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }
            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "pattern": $pattern, "description": $about })
            }
        }
    )*};
}
text_units! {
    DurationText format!("^{}$", duration_pattern()), "A duration, such as 500ms, 1.5s, 30min, 1h30m or 7d.";
    TimeoutText format!("^(none|{})$", duration_pattern()), "A duration (500ms, 1.5s, 30min), or none for no limit.";
    ShareText r"^[0-9]+(\.[0-9]{1,2})? ?%$", "A share from 0 % to 100 %.";
    LoadText r"^[0-9]+(\.[0-9]{1,3})? ?rps$", "Requests per second, such as 200 rps.";
    MoneyText r"^\$ ?[0-9]+(\.[0-9]{1,12})?$", "US dollars, such as $0.35.";
    SizeText r"^[0-9]+(\.[0-9]{1,3})? ?([KMGT]i?)?B$", "A size in powers of 1024, as providers bill it, such as 300 B, 4 KB or 1.5 TB.";
    StartRateText r"^[0-9]+ ?/s$", "Pods per second, such as 20/s.";
    PowerText r"^[0-9]+ ?W$", "Watts, such as 120 W.";
    CarbonText r"^[0-9]+(\.[0-9]{1,3})? ?g/kWh$", "Grams of CO2e per kilowatt-hour, such as 350 g/kWh.";
    DayText r"^[0-9]{4}-[0-9]{2}-[0-9]{2}$", "A date, such as 2026-09-20.";
    MomentText r"^[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9:.]+ ?([Zz]|UTC|[+-][0-9:]+)$", "A time with a zone, such as 2026-12-24T00:00:00Z.";
}

fn duration_pattern() -> String {
    let units: Vec<String> = tidegate_process::duration::UNITS.iter().map(|(names, _)| names.join("|")).collect();
    format!(r"([0-9]+(\.[0-9]+)? ?({}) ?)+", units.join("|"))
}

/// Deserialises an optional key for which an empty value must not mean the default.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// A structurally valid document.
#[derive(Debug)]
pub(crate) struct Doc<S> {
    pub(crate) src: Src,
    pub(crate) name: At<String>,
    pub(crate) spec: S,
}

/// A whole document as written in the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Body<S> {
    #[serde(rename = "apiVersion")]
    pub(crate) _api_version: String,
    #[serde(rename = "kind")]
    pub(crate) _kind: String,
    pub(crate) name: At<String>,
    pub(crate) spec: Option<S>,
}

/// All parsed documents and policy files.
#[derive(Debug, Default)]
pub(crate) struct Raw {
    pub(crate) providers: Vec<Doc<ProviderSpec>>,
    pub(crate) areas: Vec<Doc<AreaSpec>>,
    pub(crate) regions: Vec<Doc<RegionSpec>>,
    pub(crate) services: Vec<Doc<ServiceSpec>>,
    pub(crate) vantages: Vec<Doc<VantageSpec>>,
    pub(crate) references: Vec<Doc<ReferenceSpec>>,
    pub(crate) groups: Vec<Doc<ClientGroupSpec>>,
    pub(crate) rules: Vec<Doc<RulesSpec>>,
    pub(crate) policies: Vec<Doc<PolicySpec>>,
    pub(crate) economics: Vec<Doc<EconomicsSpec>>,
    pub(crate) pools: Vec<Doc<PoolSpec>>,
    pub(crate) workloads: Vec<Doc<WorkloadSpec>>,
    pub(crate) budgets: Vec<Doc<BudgetSpec>>,
    pub(crate) tariffs: Vec<Doc<TariffSpec>>,
    pub(crate) clusters: Vec<Doc<ClusterSpec>>,
    pub(crate) placements: Vec<Doc<PlacementSpec>>,
    pub(crate) workload_kinds: Vec<Doc<WorkloadKindSpec>>,
    pub(crate) sidecars: Vec<Doc<SidecarSpec>>,
    pub(crate) control_planes: Vec<Doc<ControlPlaneSpec>>,
    pub(crate) access: Vec<Doc<AccessSpec>>,
    pub(crate) cells: Vec<Doc<CellSpec>>,
    pub(crate) dns_names: Vec<Doc<DnsNameSpec>>,
    pub(crate) dns_zones: Vec<Doc<DnsZoneSpec>>,
    /// (kind, name) of documents that failed to parse. References to them are not reported as dangling. An empty kind
    /// or name is unknown, and could be any.
    pub(crate) broken: BTreeSet<(String, String)>,
    /// Services that failed to parse and list no endpoints.
    pub(crate) unparsed_services_without_endpoints: Vec<(Src, At<String>)>,
    /// Rego texts by path.
    pub(crate) texts: BTreeMap<String, String>,
}

impl Raw {
    /// Whether a document of `kind` may have failed to parse, which makes counts of that kind unreliable.
    pub(crate) fn may_have_unparsed(&self, kind: &str) -> bool {
        self.broken.iter().any(|(k, _)| k == kind || k.is_empty())
    }
}

/// A cloud provider, or a location outside the clouds that only hosts vantages.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ProviderSpec {
    /// Health probe for the provider's own API. While the API is impaired, only safety moves change the provider's
    /// traffic.
    pub(crate) api_status: Option<At<ApiStatusSpec>>,
}

/// A URL of the provider's API that returns 200 to 299, without credentials, when it is healthy.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ApiStatusSpec {
    /// URL to probe: `https://host/path` or `http://host/path`.
    pub(crate) url: At<String>,
    /// Interval between probes. Defaults to 5s.
    pub(crate) interval: Option<At<DurationText>>,
    /// Probe timeout. Defaults to 3s.
    pub(crate) timeout: Option<At<DurationText>>,
    /// Consecutive failures before a vantage reports the API as failing. Defaults to 3.
    pub(crate) unhealthy_after: Option<At<u8>>,
    /// Consecutive successes before a vantage reports the API as healthy again. Defaults to 3.
    pub(crate) healthy_after: Option<At<u8>>,
}

/// Where Tidegate's servers and their store run. With it, `config check` and `check` fail if a loss would take the last
/// server or the store's majority with it.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ControlPlaneSpec {
    /// The region of each server.
    pub(crate) servers: At<Vec<At<String>>>,
    /// The region of each etcd member. Leave it out for a single server with the embedded store.
    pub(crate) store: Option<At<Vec<At<String>>>>,
    /// The region of each server and store member, by its name, `HOST:PORT` or host. While one is down, this tells which
    /// losses are unprotected. List the members of a separate global store too.
    #[serde(default)]
    pub(crate) locations: BTreeMap<String, At<String>>,
}

/// A group of servers with its own store, which plans for its client groups and grants the capacity of its regions. With
/// any Cell, every client group and every region that is not vantage-only belongs to exactly one.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CellSpec {
    /// Providers whose regions all belong to the cell.
    #[serde(default)]
    pub(crate) providers: Vec<At<String>>,
    /// Single regions that belong to the cell.
    #[serde(default)]
    pub(crate) regions: Vec<At<String>>,
    /// The client groups whose edges the cell serves.
    #[serde(default)]
    pub(crate) client_groups: Vec<At<String>>,
    /// The gRPC URL of each of the cell's servers, such as `https://10.0.0.1:8401`.
    pub(crate) servers: At<Vec<At<String>>>,
}

/// A geographic area, used to rank regions by distance from clients.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct AreaSpec {
    /// Groups of equally distant areas (rings), nearest first. The first ring must contain this area.
    pub(crate) rings: At<Vec<Vec<At<String>>>>,
}

/// A provider's region, named `provider/region`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RegionSpec {
    /// The region's country, as an upper-case ISO 3166-1 code.
    pub(crate) jurisdiction: At<String>,
    /// The area that contains the region.
    pub(crate) area: At<String>,
    /// Zone of the region's Envoy locality.
    pub(crate) zone: Option<At<String>>,
    /// Total load that the region can serve at 100 % utilisation, across all services. Required unless `vantageOnly`.
    pub(crate) capacity: Option<At<LoadText>>,
    /// Share of the capacity that Tidegate may use. Defaults to 80 %.
    pub(crate) safe_utilisation: Option<At<ShareText>>,
    /// `capacity` is a guess: it steers weights, but no request is shed for it.
    #[serde(default)]
    pub(crate) estimated: bool,
    /// Total cost per million requests. Required unless `vantageOnly`.
    pub(crate) cost_per_million: Option<At<MoneyText>>,
    /// The region only hosts vantages and may have no endpoints.
    #[serde(default)]
    pub(crate) vantage_only: bool,
    /// The region's networks in CIDR notation, such as `10.1.0.0/16`. If set, no request goes to an endpoint of this
    /// region whose address is outside them, whether it is listed, resolved or discovered.
    #[serde(default)]
    pub(crate) address_ranges: Vec<At<String>>,
}

/// A service: its listener, domains, routes, residency classes and endpoints.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ServiceSpec {
    /// The address on which edges listen.
    pub(crate) listener: ListenerSpec,
    /// Lower-case host names. As in Envoy, `*` and a leading `*.` are wildcards. Defaults to `*`.
    pub(crate) domains: Option<At<Vec<At<String>>>>,
    /// Routes, with the most specific first. Defaults to one route with `prefix: /`.
    pub(crate) routes: Option<At<Vec<At<RouteSpec>>>>,
    /// Health check for the endpoints. Defaults to a TCP check.
    pub(crate) health_check: Option<At<HealthCheckSpec>>,
    /// Residency classes. If omitted, the service has one class, `default`, that may be served anywhere.
    #[serde(default, deserialize_with = "present")]
    pub(crate) classes: Option<At<Vec<ClassSpec>>>,
    /// Class for requests that select none. If omitted, they are served only in countries that every class permits.
    /// It must not permit a country that another class forbids.
    pub(crate) unmatched: Option<At<String>>,
    /// Static addresses of the service. Optional if its classes have Placements.
    pub(crate) endpoints: Option<At<Vec<EndpointSpec>>>,
    /// How proxies connect to the endpoints.
    pub(crate) upstream: Option<UpstreamSpec>,
    /// Verifies bearer tokens, so that a claim can select the class.
    pub(crate) jwt: Option<JwtSpec>,
    /// Losses that the service is not meant to survive. Readiness lists them apart, and their drills leave it in place.
    #[serde(default)]
    pub(crate) accepted_gaps: Vec<AcceptedGapSpec>,
}

/// A loss that a service is not meant to survive.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcceptedGapSpec {
    /// A provider or region, such as `aws` or `aws/eu-central-1`.
    pub(crate) location: At<String>,
    /// Why that is acceptable, in one line.
    pub(crate) reason: At<String>,
}

impl ServiceSpec {
    pub(crate) fn declared_classes(&self) -> &[ClassSpec] {
        self.classes.as_ref().map_or(&[], |classes| &classes.value)
    }
}

impl ClassSpec {
    /// The header that selects the class, if one does.
    pub(crate) fn header(&self) -> Option<&HeaderSpec> {
        self.matched_by.as_ref()?.value.header.as_ref()
    }
}

/// Health check for endpoints. Set exactly one of `tcp`, `http` and `grpc`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct HealthCheckSpec {
    /// Passes if a TCP connection opens.
    pub(crate) tcp: Option<At<TcpSpec>>,
    /// Passes if a GET returns an expected status.
    pub(crate) http: Option<At<HttpSpec>>,
    /// Passes if `grpc.health.v1.Health/Check` returns SERVING.
    pub(crate) grpc: Option<At<GrpcSpec>>,
    /// Interval between probes. Defaults to 500ms, or to half of `timeout` if that is longer.
    pub(crate) interval: Option<At<DurationText>>,
    /// Time allowed for the answer, once the probe has connected. Defaults to 1s, or to twice the `interval` if that is
    /// shorter.
    pub(crate) timeout: Option<At<DurationText>>,
    /// Consecutive failures before a vantage reports the endpoint as failing. Defaults to 2.
    pub(crate) unhealthy_after: Option<At<u8>>,
    /// Consecutive successes before a vantage reports the endpoint as healthy again. Defaults to 3.
    pub(crate) healthy_after: Option<At<u8>>,
    /// An additional probe that imitates a user request. If it fails while the health check passes, the endpoint is
    /// degraded but never down.
    pub(crate) user_path: Option<At<UserPathSpec>>,
}

/// A probe that imitates a user request. Passes if a GET returns 200 to 299, and its body neither breaks off nor hangs.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct UserPathSpec {
    /// Path starting with `/`. Choose one that needs the same dependencies as real requests.
    pub(crate) path: At<String>,
    /// Use TLS. Defaults to the health check's setting.
    pub(crate) tls: Option<bool>,
    /// `Host` header to send. Defaults to the health check's.
    pub(crate) host: Option<At<String>>,
    /// An extra header, for example to select a class.
    pub(crate) header: Option<HeaderSpec>,
    /// Interval between probes. Defaults to 2s.
    pub(crate) interval: Option<At<DurationText>>,
    /// Timeout for the status, and for each pause in the body. Defaults to 1s.
    pub(crate) timeout: Option<At<DurationText>>,
}

/// A TCP probe.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TcpSpec {
    /// Port to probe. Defaults to the endpoint's.
    pub(crate) port: Option<At<u16>>,
}

/// An HTTP probe.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct HttpSpec {
    /// Path starting with `/`.
    pub(crate) path: At<String>,
    /// Use TLS.
    #[serde(default)]
    pub(crate) tls: bool,
    /// `Host` header to send. Defaults to the endpoint's host.
    pub(crate) host: Option<At<String>>,
    /// Port to probe. Defaults to the endpoint's.
    pub(crate) port: Option<At<u16>>,
    /// Further headers to send, at most 16. Everyone who can read the configuration sees their values.
    #[serde(default)]
    pub(crate) http_headers: Vec<HeaderSpec>,
    /// The statuses with which the check passes, such as `[200, 302]`. Defaults to 200 to 299.
    pub(crate) expected_statuses: Option<At<Vec<At<u16>>>>,
}

/// A gRPC health probe.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GrpcSpec {
    /// The gRPC service to check, such as `payroll.v1.Payroll`. Defaults to the whole server.
    pub(crate) service: Option<At<String>>,
    /// Use TLS.
    #[serde(default)]
    pub(crate) tls: bool,
    /// `:authority` to send. Defaults to the endpoint's host.
    pub(crate) host: Option<At<String>>,
    /// Port to probe. Defaults to the endpoint's.
    pub(crate) port: Option<At<u16>>,
}

/// A residency class.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClassSpec {
    /// Class name, unique within the service.
    pub(crate) name: At<String>,
    /// Countries in which the class may be served, or `[anywhere]`.
    pub(crate) permitted: At<Vec<At<String>>>,
    /// Selects the requests of this class. A service's only class needs none.
    #[serde(rename = "match")]
    pub(crate) matched_by: Option<At<MatchSpec>>,
    /// Whether a client can choose the class itself. A header match needs `true`, or else the listener's `trustedHops`.
    pub(crate) client_can_set: Option<At<bool>>,
    /// Priority under overload. 0 is the highest; the largest number is shed first. Defaults to 0.
    pub(crate) priority: Option<At<u8>>,
    /// Expected load by client group.
    #[serde(default)]
    pub(crate) demand: BTreeMap<String, At<LoadText>>,
    /// Maximum share at one provider, as long as others can serve the rest. Defaults to 100 %.
    pub(crate) provider_share_max: Option<At<ShareText>>,
    /// One-off cost of moving this class. Defaults to $0.
    pub(crate) migration_cost: Option<At<MoneyText>>,
    /// The most requests that each proxy accepts for this class. Further ones get 429.
    pub(crate) rate_limit: Option<RateLimitSpec>,
}

/// Selects a class's requests. Set exactly one key. If a request selects several classes, the strictest wins.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct MatchSpec {
    /// Matches requests with exactly this header value.
    pub(crate) header: Option<HeaderSpec>,
    /// Matches requests for this host.
    pub(crate) host: Option<At<String>>,
    /// Matches this path and all below it, in any case.
    pub(crate) path_prefix: Option<At<String>>,
    /// Matches clients whose verified certificate has this DNS name (which may start with `*.`) or URI (which may end
    /// with `/*`).
    pub(crate) client_certificate: Option<At<String>>,
    /// Matches requests whose verified token has this claim.
    pub(crate) jwt_claim: Option<At<ClaimSpec>>,
}

/// A header and its exact value.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct HeaderSpec {
    /// Header name in lower case.
    pub(crate) name: At<String>,
    /// Exact value.
    pub(crate) value: At<String>,
}

/// A backend address of the service.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct EndpointSpec {
    /// Unique name. Defaults to `SERVICE-PROVIDER-REGION-N`.
    pub(crate) name: Option<At<String>>,
    /// The endpoint's region, as `provider/region`.
    pub(crate) region: At<String>,
    /// IP address or host name.
    pub(crate) host: At<String>,
    /// TCP port.
    pub(crate) port: At<u16>,
}

/// A prober and its location.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct VantageSpec {
    /// The prober's region, as `provider/region`.
    pub(crate) region: At<String>,
    /// The prober's UDP gossip address, as `ip:port`, or as `host:port` for a load balancer that has only a name.
    pub(crate) gossip: At<String>,
}

/// A host outside the fleet that vantages probe to confirm their own connectivity.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ReferenceSpec {
    /// `host:port` to probe. It counts as reached if a TCP connection opens.
    pub(crate) address: At<String>,
    /// Name of the network that the host is in.
    pub(crate) network: At<String>,
}

/// A group of edges with the same location and jurisdiction.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClientGroupSpec {
    /// The area that the edges are in.
    pub(crate) area: At<String>,
    /// The country in which the edges terminate TLS.
    pub(crate) jurisdiction: At<String>,
    /// The region that hosts the edges, as `provider/region`. It may be vantage-only. With it, a drain or loss of the
    /// region includes the group, and the cost model prices the hop from a backend to the edges.
    pub(crate) region: Option<At<String>>,
    /// The public IP addresses at which clients reach the edges. Probers check each, and a DnsName can list the group.
    pub(crate) addresses: Option<At<Vec<At<String>>>>,
    /// The host name of a load balancer in front of the edges, instead of `addresses`.
    pub(crate) hostname: Option<At<String>>,
    /// How probers check the `addresses` or the `hostname`.
    pub(crate) probe: Option<At<EdgeProbeSpec>>,
}

/// How much of its plans Tidegate carries out.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ModeSpec {
    /// Plans and reports, but changes nothing.
    Observe,
    /// Acts on outages, drains, residency and failback, and only reports cost and carbon moves.
    Failover,
    /// Also moves for cost and carbon.
    Full,
}

/// Safety rules, which also apply to operators. Omitted keys keep their defaults.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RulesSpec {
    /// How much of its plans Tidegate carries out. Defaults to `full`.
    pub(crate) mode: Option<At<ModeSpec>>,
    /// Minimum number of regions serving each class, if that many are permitted. Defaults to 1.
    pub(crate) min_regions_on: Option<At<u16>>,
    /// Maximum share of a class's demand that one voluntary step moves. Defaults to 34 %.
    pub(crate) share_cap: Option<At<ShareText>>,
    /// Minimum time between two voluntary steps of one class. Defaults to 10s.
    pub(crate) settle: Option<At<DurationText>>,
    /// Dwell time: how long a cost move or failback waits after any move of the class. The return from a fault of under
    /// a minute does not wait. Defaults to 30min.
    #[serde(alias = "minResidency")]
    pub(crate) min_dwell: Option<At<DurationText>>,
    /// Age at which a vantage report becomes stale. Defaults to 3s.
    pub(crate) report_fresh: Option<At<DurationText>>,
    /// Window in which down verdicts are evaluated together to detect a mass failure. Defaults to 60s.
    #[serde(alias = "doubtWindow")]
    pub(crate) mass_failure_window: Option<At<DurationText>>,
    /// How long health may be unknown before an alarm is raised. Defaults to 60s. A region that a client group has
    /// left because of a path failure raises none.
    pub(crate) unknown_alarm: Option<At<DurationText>>,
    /// How long an endpoint must pass its checks before it is healthy again. Defaults to 4.5s.
    pub(crate) up_after: Option<At<DurationText>>,
    /// Probes per second for each prober, from 1 to 1,000,000. It applies only to a fleet with more than 4,000 probe
    /// targets. Defaults to 2000.
    pub(crate) probe_budget: Option<At<u32>>,
    /// How much cheaper a region must be to justify a cost move. Defaults to 5 %.
    pub(crate) economic_margin: Option<At<ShareText>>,
    /// Periods in which only safety moves, and returns from faults of under a minute, are allowed.
    #[serde(default)]
    pub(crate) freeze: Vec<FreezeSpec>,
}

/// A period in which only safety moves, and returns from faults of under a minute, are allowed.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FreezeSpec {
    /// Start of the freeze, inclusive.
    pub(crate) from: At<MomentText>,
    /// End of the freeze, exclusive.
    pub(crate) until: At<MomentText>,
    /// Reason for the freeze.
    pub(crate) reason: At<String>,
}

/// Rego files that can further restrict what the classes permit. Without a Policy document, the built-in policy is
/// used.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PolicySpec {
    /// Paths of Rego files, relative to the configuration directory.
    pub(crate) files: At<Vec<At<String>>>,
    /// Paths of Rego tests. They are run by `tidegate policy check` and never used for decisions.
    #[serde(default)]
    pub(crate) tests: Vec<At<String>>,
}
