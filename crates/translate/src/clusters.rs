//! One Envoy cluster per (service, class), with load balancing, timeout, circuit breaker and outlier detection
//! settings. Clusters depend only on the fleet, so a weight change never makes one warm again.
//!
//! There are no active health checks: the servers' verdicts move weights, outlier detection covers the seconds before
//! that, and a wrong check path would empty every cluster.
//!
//! Within a region, Envoy picks by least request, or by ring hash with session affinity. Least request compares two
//! hosts, or more in the clusters of [`crate::subsets`].
//!
//! With session affinity no status counts towards an ejection, so that one user's errors move no other session.
//! Sessions still leave a region whose load reports show it failing. The affinity cookie is `Secure` on an HTTPS
//! listener, or if a trusted hop reports HTTPS.

use crate::frontends::Profile;
use crate::index::FleetIndex;
use crate::names;
use crate::tls::{self, SecretNames};
use crate::values::{ads, any, keepalive, list, millis, text, tidegate, uint};
use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection, UpstreamConnectionOptions,
    circuit_breakers::{Thresholds, thresholds::RetryBudget},
    cluster::{
        ClusterDiscoveryType, CommonLbConfig, DiscoveryType, EdsClusterConfig, LbConfig, LbPolicy, RingHashLbConfig,
        TransportSocketMatch,
        common_lb_config::{LocalityConfigSpecifier, LocalityWeightedLbConfig},
    },
};
use envoy_types::pb::envoy::config::core::v3::{
    ConfigSource, Http1ProtocolOptions, Http2ProtocolOptions, HttpProtocolOptions as CommonOptions, Metadata,
    RoutingPriority, SelfConfigSource, config_source::ConfigSourceSpecifier,
};
use envoy_types::pb::envoy::extensions::upstreams::http::v3::{
    HttpProtocolOptions,
    http_protocol_options::{ExplicitHttpConfig, UpstreamProtocolOptions, explicit_http_config::ProtocolConfig},
};
use envoy_types::pb::envoy::r#type::v3::Percent;
use envoy_types::pb::google::protobuf::{Any, BoolValue, Struct, UInt64Value, Value};
use prost::Name;
use std::collections::HashMap;
use tidegate_domain::{ClassIx, Fleet, Permitted, Service, UpstreamProtocol, UpstreamSettings};
use tidegate_proto::{metadata, secrets};
use tidegate_xds::message;

/// Upper bound on the connect timeout, in milliseconds.
const CONNECT_MS_MAX: u64 = 500;
/// Lower bound on the connect timeout. Below this, the round trip to a distant region would look like an outage.
const CONNECT_MS_MIN: u64 = 100;
/// Lower bound on the requests of one class that a proxy keeps open, and on its streams. Long polls, event streams and
/// downloads are requests too, and their number has little to do with a region's rate.
const IN_FLIGHT_MIN: u64 = 10_000;
/// The duration of a request that circuit breakers assume, to turn a rate into requests in flight.
const SECONDS_PER_REQUEST: u64 = 2;
/// An estimated capacity counts this many times, so that a low guess trips no circuit breaker.
const ESTIMATE_MARGIN: u64 = 100;
/// Lower bound on the limit of connections to one host.
const HOST_CONNECTIONS_MIN: u64 = 256;

/// Points on the hash ring of a class with session affinity. Shares then follow the weights to within about 1 %.
const RING_SIZE: u64 = 16_384;

pub(crate) fn cluster(
    fleet: &Fleet,
    class: ClassIx,
    profile: Profile<'_>,
    index: &FleetIndex,
    used: &mut SecretNames,
) -> Cluster {
    let service = &fleet.services[fleet.classes[class.at()].service.at()];
    let mut upstream_tls = fleet.upstream_tls(class);
    if let Some(settings) = &mut upstream_tls
        && let Profile::Sidecar(sidecar) = profile
        && let Some(identity) = &sidecar.identity
    {
        settings.client_certificate = Some(identity.clone());
    }
    let sticky = service.upstream.affinity.is_some();
    let basic = message!(Cluster {
        name: names::cluster(fleet, class),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds as i32)),
        eds_cluster_config: Some(message!(EdsClusterConfig { eds_config: ads(), service_name: String::new() })),
        circuit_breakers: Some(breakers(fleet, class, index))
    });
    if let Profile::Grpc = profile {
        let same_server = Some(ConfigSourceSpecifier::Self_(SelfConfigSource::default()));
        let lrs_server = Some(message!(ConfigSource { config_source_specifier: same_server }));
        return message!(Cluster {
            lrs_server,
            transport_socket: upstream_tls.as_ref().map(tls::upstream_for_grpc),
            ..basic
        });
    }
    let alpn: &[&str] = match service.upstream_protocol() {
        _ if service.listener.settings.tcp => &[],
        UpstreamProtocol::Http1 => &["http/1.1"],
        UpstreamProtocol::Http2 => &["h2"],
    };
    let transport_socket = upstream_tls.map(|upstream_tls| tls::upstream(&upstream_tls, alpn, used));
    // No endpoint matches this socket. It names the TLS files directly, so that Envoy rejects the cluster if they are
    // unusable; see `crate::tls`.
    let file_check = transport_socket.iter().map(|socket| {
        message!(TransportSocketMatch {
            name: secrets::FILE_CHECK.to_owned(),
            r#match: Some(message!(Struct { fields: [(secrets::FILE_CHECK.to_owned(), text("no endpoint"))].into() })),
            transport_socket: Some(tls::without_sds(socket)),
        })
    });
    let ring = message!(RingHashLbConfig { minimum_ring_size: Some(message!(UInt64Value { value: RING_SIZE })) });
    message!(Cluster {
        metadata: class_metadata(fleet, class, index),
        connect_timeout: millis(connect_ms(service)),
        lb_policy: if sticky { LbPolicy::RingHash } else { LbPolicy::LeastRequest } as i32,
        lb_config: sticky.then_some(LbConfig::RingHashLbConfig(ring)),
        common_lb_config: Some(balancing()),
        // Envoy ends no open stream for a verdict. These at least end those to a host that has vanished.
        upstream_connection_options: Some(message!(UpstreamConnectionOptions { tcp_keepalive: keepalive() })),
        outlier_detection: ejection(&service.upstream),
        typed_extension_protocol_options: protocol_options(service),
        transport_socket_matches: file_check.collect(),
        transport_socket,
        ..basic
    })
}

fn class_metadata(fleet: &Fleet, class: ClassIx, index: &FleetIndex) -> Option<Metadata> {
    let name = (metadata::CLASS, text(fleet.class_name(class)));
    let permitted = (metadata::PERMITTED, permitted(fleet, class));
    let forbidden = forbidden_regions(fleet, class, index);
    let mut fields = vec![name, permitted];
    if !forbidden.is_empty() {
        fields.push((metadata::FORBIDDEN, list(forbidden)));
    }
    let tls_endpoints = tls_endpoints(fleet, class, index);
    if !tls_endpoints.is_empty() {
        fields.push((metadata::TLS_ENDPOINTS, list(tls_endpoints)));
    }
    tidegate(fields)
}

/// `host:port` of each listed endpoint that `class` may use, if its service uses TLS to them.
fn tls_endpoints(fleet: &Fleet, class: ClassIx, index: &FleetIndex) -> Vec<String> {
    let service = fleet.classes[class.at()].service;
    if !fleet.services[service.at()].uses_upstream_tls() {
        return Vec::new();
    }
    let all = index.endpoints(service).iter().map(|endpoint| &fleet.endpoints[endpoint.at()]);
    let listed = all.filter(|endpoint| !endpoint.is_discovered());
    let permitted = listed.filter(|endpoint| fleet.permits(class, endpoint.region));
    permitted.map(|endpoint| format!("{}:{}", endpoint.host.to_ascii_lowercase(), endpoint.port)).collect()
}

/// The regions that have endpoints of the class's service, but that the class does not permit.
pub(crate) fn forbidden_regions(fleet: &Fleet, class: ClassIx, index: &FleetIndex) -> Vec<String> {
    let regions = index.regions(fleet.classes[class.at()].service).map(|(region, _)| region);
    regions
        .filter(|region| !fleet.permits(class, *region))
        .map(|region| names::locality_region(fleet, region))
        .collect()
}

pub(crate) fn protocol_options(service: &Service) -> HashMap<String, Any> {
    let protocol = match service.upstream_protocol() {
        UpstreamProtocol::Http1 => ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default()),
        UpstreamProtocol::Http2 => ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default()),
    };
    let idle_timeout = millis(service.upstream_idle_timeout().0);
    let explicit = message!(ExplicitHttpConfig { protocol_config: Some(protocol) });
    let options = message!(HttpProtocolOptions {
        common_http_protocol_options: Some(message!(CommonOptions { idle_timeout })),
        upstream_protocol_options: Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit))
    });
    HashMap::from([(HttpProtocolOptions::full_name(), any(&options))])
}

/// The countries permitted for `class`, as metadata.
pub(crate) fn permitted(fleet: &Fleet, class: ClassIx) -> Value {
    match &fleet.classes[class.at()].permitted {
        Permitted::Anywhere => list([metadata::ANYWHERE.to_owned()]),
        Permitted::Only(set) => list(set.iter().map(ToString::to_string)),
    }
}

/// The default connect timeout without TLS: the shortest per-try timeout among the service's routes, clamped. A longer
/// one would have no effect, because the attempt ends first.
pub(crate) fn plaintext_connect_ms(service: &Service) -> u64 {
    let timeouts = service.routes.iter().map(|r| r.per_try_timeout.0).filter(|ms| *ms > 0);
    timeouts.min().unwrap_or(CONNECT_MS_MAX).clamp(CONNECT_MS_MIN, CONNECT_MS_MAX)
}

/// The connect timeout while no distance is measured. With TLS the default is tripled, because the handshake adds up to
/// two round trips.
pub(crate) fn connect_ms(service: &Service) -> u64 {
    let round_trips = if service.uses_upstream_tls() { 3 } else { 1 };
    let default = round_trips * plaintext_connect_ms(service);
    service.upstream.connect_timeout.map_or(default, |time| time.0)
}

/// Locality-weighted balancing. Panic mode is off unless [`crate::subsets`] hides the drained hosts from it. Updates apply at
/// once: the default merges those within a second, delaying the second of two verdicts.
fn balancing() -> CommonLbConfig {
    message!(CommonLbConfig {
        healthy_panic_threshold: Some(message!(Percent { value: 0.0 })),
        update_merge_window: millis(0),
        locality_config_specifier: Some(LocalityConfigSpecifier::LocalityWeightedLbConfig(message!(
            LocalityWeightedLbConfig {}
        )))
    })
}

/// Circuit breaker limits derived from the fleet's declared capacity. They bound a runaway edge; load shedding is left
/// to the plan.
///
/// Concurrency assumes two seconds per request (Little's law with a slow backend), and is never below
/// [`IN_FLIGHT_MIN`]. The retry budget is half of the requests in flight, and at least half a second of the class's demand. That
/// is enough to retry everything a dead provider fails. It counts concurrent retries, so it hardly limits those of quick
/// errors. Envoy has no budget for them alone, and a lower one would also refuse the retries that hide a cloud's death.
///
/// WebSockets and routes with `timeout: none` use the high priority, which has its own limits, so that they cannot crowd
/// out requests.
fn breakers(fleet: &Fleet, class: ClassIx, index: &FleetIndex) -> CircuitBreakers {
    let spec = &fleet.classes[class.at()];
    let service = &fleet.services[spec.service.at()];
    let mut cluster_rps = 0_u64;
    let mut host_rps = 0_u64;
    for (region, count) in index.regions(spec.service).filter(|(region, _)| fleet.permits(class, *region)) {
        let region = &fleet.regions[region.at()];
        let margin = if region.is_estimated { ESTIMATE_MARGIN } else { 1 };
        let rps = region.capacity.0 / 1000 * margin;
        cluster_rps = cluster_rps.saturating_add(rps);
        host_rps = host_rps.max(rps.div_ceil(count.max(1)));
    }
    let demand_rps = spec.demand.iter().fold(0_u64, |sum, d| sum.saturating_add(d.load.0)) / 1000;
    let limit = |value: u64| uint(u32::try_from(value).unwrap_or(u32::MAX));
    let thresholds = |priority: RoutingPriority, in_flight: u64| {
        message!(Thresholds {
            priority: priority as i32,
            // At the limit on connections Envoy queues a request, which then hangs; at the limit on requests it refuses at
            // once. So HTTP gets twice as many connections, and the limit on requests is reached first.
            max_connections: limit(if service.listener.settings.tcp { in_flight } else { in_flight.saturating_mul(2) }),
            max_pending_requests: limit(in_flight),
            max_requests: limit(in_flight),
            retry_budget: Some(message!(RetryBudget {
                budget_percent: Some(message!(Percent { value: 50.0 })),
                min_retry_concurrency: limit((demand_rps / 2).max(64)),
                budget_interval: None,
            })),
            track_remaining: true
        })
    };
    let by_capacity = cluster_rps.saturating_mul(SECONDS_PER_REQUEST).max(IN_FLIGHT_MIN);
    let streams = service.upstream.max_streams.map_or(by_capacity, u64::from);
    let requests = service.upstream.max_requests.map(u64::from);
    // TCP sessions always have the default priority.
    let default = if service.listener.settings.tcp { streams } else { requests.unwrap_or(by_capacity) };
    let all = vec![thresholds(RoutingPriority::Default, default), thresholds(RoutingPriority::High, streams)];
    let host_connections_min = requests.unwrap_or(0).max(HOST_CONNECTIONS_MIN);
    let host_requests = host_rps.saturating_mul(SECONDS_PER_REQUEST).max(host_connections_min);
    // Envoy counts a host's connections across both priorities, and one host may hold every stream.
    let host_connections = host_requests.saturating_add(streams);
    // Connections are the only limit that Envoy keeps per host.
    let per_host = message!(Thresholds { max_connections: limit(host_connections) });
    message!(CircuitBreakers { thresholds: all, per_host_thresholds: vec![per_host] })
}

/// Ejects a host after consecutive failures, by default three.
///
/// A 500 usually comes from one broken page, so it does not count. With session affinity no response does, because one
/// user's errors would move other users' sessions. Envoy must then count connection errors separately, which is otherwise
/// avoided: a host that accepts connections and never responds resets that count on every connect.
///
/// Success rate and failure percentage are off: the servers detect gray failures, and a ratio over few requests ejects
/// healthy hosts when the edge itself stalls.
fn ejection(settings: &UpstreamSettings) -> Option<OutlierDetection> {
    let failures = settings.eject_after.unwrap_or(3);
    if failures == 0 {
        return None;
    }
    let ejection_ms = settings.ejection_time.map_or(5_000, |time| time.0);
    let counts_responses = settings.ejects_for_any_5xx || settings.affinity.is_none();
    Some(message!(OutlierDetection {
        consecutive_5xx: uint(failures),
        enforcing_consecutive_5xx: uint(if settings.ejects_for_any_5xx { 100 } else { 0 }),
        consecutive_gateway_failure: uint(failures),
        // Without this, released versions of `edge-proxy` would eject nothing. See `subsets::cluster` for Envoy.
        enforcing_consecutive_gateway_failure: uint(100),
        interval: millis(500),
        base_ejection_time: millis(ejection_ms),
        max_ejection_time: millis(ejection_ms.saturating_mul(2)),
        max_ejection_time_jitter: millis(0),
        // A URL that fails everywhere is retried on every host. Ejecting them all would fail the class's other requests.
        max_ejection_percent: uint(99),
        enforcing_success_rate: uint(0),
        enforcing_failure_percentage: uint(0),
        split_external_local_origin_errors: !counts_responses,
        consecutive_local_origin_failure: uint(failures),
        enforcing_local_origin_success_rate: uint(0),
        successful_active_health_check_uneject_host: Some(message!(BoolValue { value: false }))
    }))
}
