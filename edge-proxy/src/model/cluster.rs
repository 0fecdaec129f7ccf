//! Parses a CDS cluster: one residency class of one service, and the settings for its hosts.
//!
//! Absent fields get Envoy's documented defaults. Only EDS clusters are accepted.

use super::{InvalidResourceError, decode, duration, field, refused, text};
use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection,
    cluster::{ClusterDiscoveryType, DiscoveryType},
};
use envoy_types::pb::envoy::config::core::v3::RoutingPriority;
use envoy_types::pb::google::protobuf::{UInt32Value, value::Kind};
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_proto::metadata;

/// Outlier ejection settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ejection {
    /// Consecutive 5xx responses that eject a host. `None` disables this.
    pub(crate) consecutive_5xx: Option<u32>,
    /// Consecutive 502 to 504 responses or connection failures that eject a host.
    pub(crate) consecutive_gateway: Option<u32>,
    pub(crate) interval: Duration,
    pub(crate) base: Duration,
    pub(crate) max_duration: Duration,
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
    pub(crate) connect_timeout: Duration,
    pub(crate) ejection: Option<Ejection>,
    pub(crate) requests_max: u32,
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
    if cluster.transport_socket.is_some() || !cluster.transport_socket_matches.is_empty() {
        return refused(format!("cluster `{name}`: TLS to endpoints is not supported"));
    }
    let permitted = permitted(name, &cluster)?;
    let assignment = cluster.eds_cluster_config.as_ref().map(|e| e.service_name.clone()).filter(|s| !s.is_empty());
    let (requests_max, per_host_max, budget) = limits(cluster.circuit_breakers.as_ref());
    Ok(ClusterSpec {
        class: text(cluster.metadata.as_ref(), metadata::CLASS).unwrap_or_else(|| name.to_owned()),
        permitted,
        connect_timeout: connect_timeout(&cluster),
        ejection: cluster.outlier_detection.as_ref().map(ejection),
        requests_max,
        per_host_max,
        budget,
        assignment: assignment.unwrap_or_else(|| name.to_owned()),
        name: cluster.name,
    })
}

pub(super) fn connect_timeout(cluster: &Cluster) -> Duration {
    duration(cluster.connect_timeout.as_ref()).filter(|d| !d.is_zero()).unwrap_or(Duration::from_secs(5))
}

pub(super) fn permitted(name: &str, cluster: &Cluster) -> Result<Option<BTreeSet<String>>, InvalidResourceError> {
    // A missing field must not mean "anywhere", or losing it would permit every country.
    let Some(value) = field(cluster.metadata.as_ref(), metadata::PERMITTED) else {
        return refused(format!("cluster `{name}`: the permitted countries are missing (use `*` for anywhere)"));
    };
    let Some(Kind::ListValue(list)) = &value.kind else {
        return refused(format!("cluster `{name}`: the permitted countries are not a list"));
    };
    let mut all = BTreeSet::new();
    for value in &list.values {
        match &value.kind {
            Some(Kind::StringValue(country)) => all.insert(country.clone()),
            _ => return refused(format!("cluster `{name}`: a permitted country is not a string")),
        };
    }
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

fn ejection(config: &OutlierDetection) -> Ejection {
    // A rule is off if its enforcement percentage or its threshold is 0. Envoy's default threshold is 5.
    let rule = |enforcing: u32, threshold| Some(value_or(threshold, 5)).filter(|count| enforcing > 0 && *count > 0);
    let enforcing_gateway = value_or(config.enforcing_consecutive_gateway_failure, 0);
    let base = duration(config.base_ejection_time.as_ref()).unwrap_or(Duration::from_secs(30));
    Ejection {
        consecutive_5xx: rule(value_or(config.enforcing_consecutive_5xx, 100), config.consecutive_5xx),
        consecutive_gateway: rule(enforcing_gateway, config.consecutive_gateway_failure),
        interval: duration(config.interval.as_ref()).filter(|d| !d.is_zero()).unwrap_or(Duration::from_secs(10)),
        base,
        max_duration: duration(config.max_ejection_time.as_ref()).unwrap_or(Duration::from_secs(300)).max(base),
    }
}

fn limits(breakers: Option<&CircuitBreakers>) -> (u32, u32, RetryBudget) {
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
    let requests = value_or(cluster.and_then(|t| t.max_requests), 1024);
    // A connection carries one request at a time, so a connection limit is also a request limit.
    let host = value_or(per_host.and_then(|t| t.max_connections), u32::MAX);
    (requests, host, budget)
}
