//! Parses a CDS cluster: one residency class of one service, and the settings for its hosts.
//!
//! Absent fields get Envoy's documented defaults. Only EDS clusters are accepted.

use super::{InvalidResourceError, decode, duration, field, only_fields, refused, text};
use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection,
    cluster::{ClusterDiscoveryType, DiscoveryType},
};
use envoy_types::pb::envoy::config::core::v3::RoutingPriority;
use envoy_types::pb::envoy::extensions::upstreams::http::v3::{
    HttpProtocolOptions,
    http_protocol_options::{UpstreamProtocolOptions, explicit_http_config::ProtocolConfig},
};
use envoy_types::pb::google::protobuf::{UInt32Value, Value, value::Kind};
use prost::Name;
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_balance::Rules;
use tidegate_identity::traffic::BackendTls;
use tidegate_proto::{metadata, secrets};

/// Outlier ejection settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ejection {
    pub(crate) rules: Rules,
    pub(crate) statuses: CountedStatuses,
}

/// The error responses that count against an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountedStatuses {
    /// Every 5xx, as far as it is unusual for its kind of request.
    Unusual,
    /// Every 5xx, for any kind of request and any client.
    All,
}

/// How many retries may be in flight.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RetryBudget {
    /// A percentage of the requests in flight, but at least `floor`.
    Share {
        percent: f64,
        floor: u32,
    },
    Fixed(u32),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ClusterSpec {
    pub(crate) name: String,
    /// `service/class`, for metrics.
    pub(crate) class: String,
    /// Permitted countries. `None` means anywhere.
    pub(crate) permitted: Option<BTreeSet<String>>,
    /// Regions to which open streams must end, even if they began when the region was in a permitted country.
    pub(crate) forbidden_regions: BTreeSet<String>,
    pub(crate) tls: Option<BackendTls>,
    /// The endpoints that `tls` is meant for, as `host:port`. Empty if all are discovered.
    pub(crate) tls_endpoints: BTreeSet<String>,
    pub(crate) http2: bool,
    pub(crate) connect_timeout: Duration,
    /// How long an unused connection is kept. `None` means for ever.
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) ejection: Option<Ejection>,
    pub(crate) requests_max: u32,
    pub(crate) streams_max: u32,
    pub(crate) per_host_max: u32,
    pub(crate) budget: RetryBudget,
    /// Name of its assignment.
    pub(crate) assignment: String,
}

impl ClusterSpec {
    /// The service that the class belongs to: its endpoints are the same program for every class.
    pub(crate) fn service(&self) -> &str {
        self.class.split_once('/').map_or(self.class.as_str(), |(service, _)| service)
    }

    /// Whether the class's residency rules permit an endpoint in `jurisdiction`. An endpoint with no jurisdiction
    /// matches no country.
    pub(crate) fn permits(&self, jurisdiction: &str) -> bool {
        self.permitted.as_ref().is_none_or(|set| set.contains(jurisdiction))
    }
}

pub(crate) fn cluster(name: &str, value: &[u8]) -> Result<ClusterSpec, InvalidResourceError> {
    let cluster: Cluster = decode("cluster", name, value)?;
    if cluster.name != name {
        return refused(format!("cluster `{name}`: the resource is named `{}`", cluster.name));
    }
    if cluster.cluster_discovery_type != Some(ClusterDiscoveryType::Type(DiscoveryType::Eds as i32)) {
        return refused(format!("cluster `{name}`: only endpoint discovery (EDS) is supported"));
    }
    if cluster.transport_socket_matches.iter().any(|matched| matched.name != secrets::FILE_CHECK) {
        return refused(format!("cluster `{name}`: TLS that differs between endpoints is not supported"));
    }
    // `lb_config` sizes Envoy's hash ring. The edge's own hashing needs none, and it always sends keepalives.
    only_fields!(format!("cluster `{name}`: "), &cluster; name, metadata, cluster_discovery_type, eds_cluster_config,
        connect_timeout, lb_policy, lb_config, common_lb_config, circuit_breakers, outlier_detection,
        typed_extension_protocol_options, transport_socket, transport_socket_matches, upstream_connection_options)?;
    let tls = cluster.transport_socket.as_ref().map(super::tls::upstream).transpose();
    let permitted = permitted(name, &cluster)?;
    let (http2, idle_timeout) = protocol(name, &cluster)?;
    // Routes for streams have the high priority, so that streams have a limit of their own.
    let mut thresholds = cluster.circuit_breakers.iter().flat_map(|breakers| &breakers.thresholds);
    let streams = thresholds.find(|thresholds| thresholds.priority == RoutingPriority::High as i32);
    let assignment = cluster.eds_cluster_config.as_ref().map(|e| e.service_name.clone()).filter(|s| !s.is_empty());
    let RequestLimits { requests_max, per_host_max, budget } = limits(cluster.circuit_breakers.as_ref());
    Ok(ClusterSpec {
        class: text(cluster.metadata.as_ref(), metadata::CLASS).unwrap_or_else(|| name.to_owned()),
        permitted,
        forbidden_regions: strings(name, &cluster, metadata::FORBIDDEN, "forbidden regions")?.unwrap_or_default(),
        tls: tls.or_else(|error| refused(format!("cluster `{name}`: {error}")))?,
        tls_endpoints: strings(name, &cluster, metadata::TLS_ENDPOINTS, "TLS endpoints")?.unwrap_or_default(),
        http2,
        idle_timeout,
        streams_max: value_or(streams.and_then(|thresholds| thresholds.max_requests), 1024),
        connect_timeout: connect_timeout(&cluster),
        ejection: cluster.outlier_detection.as_ref().and_then(ejection),
        requests_max,
        per_host_max,
        budget,
        assignment: assignment.unwrap_or_else(|| name.to_owned()),
        name: cluster.name,
    })
}

/// Whether the endpoints speak HTTP/2, and the idle timeout of connections to them.
fn protocol(name: &str, cluster: &Cluster) -> Result<(bool, Option<Duration>), InvalidResourceError> {
    let mut all = cluster.typed_extension_protocol_options.clone();
    let encoded = all.remove(&HttpProtocolOptions::full_name()).unwrap_or_default();
    if let Some(other) = all.keys().next() {
        return refused(format!("cluster `{name}`: the protocol options `{other}` are not supported"));
    }
    let options: HttpProtocolOptions = decode("cluster", name, &encoded.value)?;
    let prefix = format!("cluster `{name}`: ");
    only_fields!(prefix, &options; common_http_protocol_options, upstream_protocol_options)?;
    let common = options.common_http_protocol_options.unwrap_or_default();
    only_fields!(prefix, &common; idle_timeout)?;
    let protocol = match options.upstream_protocol_options {
        None => None,
        Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit)) => explicit.protocol_config,
        Some(_) => return refused(format!("{prefix}only an explicit upstream protocol is supported")),
    };
    let http2 = match protocol {
        None | Some(ProtocolConfig::HttpProtocolOptions(_)) => false,
        Some(ProtocolConfig::Http2ProtocolOptions(_)) => true,
        Some(ProtocolConfig::Http3ProtocolOptions(_)) => return refused(format!("{prefix}HTTP/3 is not supported")),
        Some(_) => return refused(format!("{prefix}only HTTP/1 and HTTP/2 are supported")),
    };
    // Envoy's default of an hour outlasts that of most backends.
    let idle_timeout = duration(common.idle_timeout.as_ref()).unwrap_or(Duration::from_secs(30));
    Ok((http2, (!idle_timeout.is_zero()).then_some(idle_timeout)))
}

/// A list of strings in the cluster's metadata. `what` names it in errors.
fn strings(
    name: &str,
    cluster: &Cluster,
    key: &str,
    what: &str,
) -> Result<Option<BTreeSet<String>>, InvalidResourceError> {
    let Some(value) = field(cluster.metadata.as_ref(), key) else { return Ok(None) };
    let Some(Kind::ListValue(list)) = &value.kind else {
        return refused(format!("cluster `{name}`: the {what} are not a list"));
    };
    let string = |value: &Value| match &value.kind {
        Some(Kind::StringValue(text)) => Ok(text.clone()),
        _ => refused(format!("cluster `{name}`: one of the {what} is not a string")),
    };
    list.values.iter().map(string).collect::<Result<_, _>>().map(Some)
}

pub(super) fn connect_timeout(cluster: &Cluster) -> Duration {
    duration(cluster.connect_timeout.as_ref()).filter(|d| !d.is_zero()).unwrap_or(Duration::from_secs(5))
}

pub(super) fn permitted(name: &str, cluster: &Cluster) -> Result<Option<BTreeSet<String>>, InvalidResourceError> {
    // A missing field must not mean "anywhere", or losing it would permit every country.
    let Some(all) = strings(name, cluster, metadata::PERMITTED, "permitted countries")? else {
        return refused(format!("cluster `{name}`: the permitted countries are missing (use `*` for anywhere)"));
    };
    if !all.contains(metadata::ANYWHERE) {
        return Ok(Some(all));
    }
    if all.len() > 1 {
        return refused(format!("cluster `{name}`: `*` cannot be combined with individual countries"));
    }
    Ok(None)
}

fn value_or(wrapper: Option<UInt32Value>, default: u32) -> u32 {
    wrapper.map_or(default, |wrapper| wrapper.value)
}

fn ejection(config: &OutlierDetection) -> Option<Ejection> {
    // A rule is off if its enforcement percentage or its threshold is 0. Envoy's default threshold is 5.
    let rule = |enforcing: u32, threshold: Option<UInt32Value>| {
        let count = value_or(threshold, 5);
        if enforcing > 0 && count > 0 { Some(count) } else { None }
    };
    let enforcing_gateway = value_or(config.enforcing_consecutive_gateway_failure, 0);
    let base = duration(config.base_ejection_time.as_ref()).unwrap_or(Duration::from_secs(30));
    let consecutive_gateway = if config.split_external_local_origin_errors {
        rule(value_or(config.enforcing_consecutive_local_origin_failure, 100), config.consecutive_local_origin_failure)
    } else {
        rule(enforcing_gateway, config.consecutive_gateway_failure)
    };
    let consecutive_5xx = rule(value_or(config.enforcing_consecutive_5xx, 100), config.consecutive_5xx);
    // With session affinity, Envoy counts no status, so that one user cannot eject an endpoint. The judge sees to that.
    let counts_all = consecutive_5xx.is_some() && !config.split_external_local_origin_errors;
    let statuses = if counts_all { CountedStatuses::All } else { CountedStatuses::Unusual };
    let wait_max = duration(config.max_ejection_time.as_ref()).unwrap_or(Duration::from_secs(300)).max(base);
    let rules = Rules { failures: consecutive_gateway.or(consecutive_5xx)?, wait_min: base, wait_max };
    Some(Ejection { rules, statuses })
}

/// The limits that a cluster's circuit breakers set at the default priority.
struct RequestLimits {
    requests_max: u32,
    per_host_max: u32,
    budget: RetryBudget,
}

fn limits(breakers: Option<&CircuitBreakers>) -> RequestLimits {
    let default = RoutingPriority::Default as i32;
    let cluster = breakers.and_then(|b| b.thresholds.iter().find(|t| t.priority == default));
    let per_host = breakers.and_then(|b| b.per_host_thresholds.iter().find(|t| t.priority == default));
    let budget = match cluster.and_then(|t| t.retry_budget.as_ref()) {
        Some(budget) => RetryBudget::Share {
            percent: budget.budget_percent.as_ref().map_or(20.0, |p| p.value),
            floor: value_or(budget.min_retry_concurrency, 3),
        },
        None => RetryBudget::Fixed(value_or(cluster.and_then(|t| t.max_retries), 3)),
    };
    let requests_max = value_or(cluster.and_then(|t| t.max_requests), 1024);
    // A connection carries one request at a time, so a connection limit is also a request limit.
    let per_host_max = value_or(per_host.and_then(|t| t.max_connections), u32::MAX);
    RequestLimits { requests_max, per_host_max, budget }
}
