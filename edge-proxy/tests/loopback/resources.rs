//! Hand-built xDS resources in the form that the control plane generates.

use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection,
    circuit_breakers::{Thresholds, thresholds::RetryBudget},
    cluster::{ClusterDiscoveryType, DiscoveryType, EdsClusterConfig},
};
use envoy_types::pb::envoy::config::core::v3::{
    Address, DataSource, HeaderValue, HeaderValueOption, HealthStatus, Http1ProtocolOptions, Locality, Metadata,
    RoutingPriority, SocketAddress, address, data_source, socket_address,
};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints,
    cluster_load_assignment::{Policy, policy::DropOverload},
    lb_endpoint::HostIdentifier,
};
use envoy_types::pb::envoy::config::listener::v3::{Filter, FilterChain, Listener, filter};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, HeaderMatcher, RetryPolicy, Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost,
    header_matcher::HeaderMatchSpecifier,
    route::Action,
    route_action::{ClusterSpecifier, UpgradeConfig},
    route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, Rds, http_connection_manager::RouteSpecifier, http_filter,
};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy};
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, StringMatcher, string_matcher::MatchPattern};
use envoy_types::pb::envoy::r#type::v3::{FractionalPercent, Percent, fractional_percent::DenominatorType};
use envoy_types::pb::google::protobuf::{Any, Duration, ListValue, Struct, UInt32Value, Value, value::Kind};
use prost::{Message, Name};
use std::collections::HashMap;
use std::net::SocketAddr;
use tidegate_proto::metadata;
use tidegate_xds::message;

fn millis(ms: u64) -> Option<Duration> {
    Some(message!(Duration { seconds: (ms / 1000) as i64, nanos: (ms % 1000) as i32 * 1_000_000 }))
}

fn uint(value: u32) -> Option<UInt32Value> {
    Some(message!(UInt32Value { value }))
}

fn any<M: Message + Name>(message: &M) -> Any {
    message!(Any { type_url: M::type_url(), value: message.encode_to_vec() })
}

fn text(value: &str) -> Value {
    message!(Value { kind: Some(Kind::StringValue(value.to_owned())) })
}

fn tidegate(fields: Vec<(&str, Value)>) -> Option<Metadata> {
    let fields = fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
    let filter_metadata = HashMap::from([(metadata::NAMESPACE.to_owned(), message!(Struct { fields }))]);
    Some(message!(Metadata { filter_metadata }))
}

fn socket(target: SocketAddr) -> Option<Address> {
    let socket = message!(SocketAddress {
        address: target.ip().to_string(),
        port_specifier: Some(socket_address::PortSpecifier::PortValue(u32::from(target.port())))
    });
    Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }))
}

fn lb_endpoint(address: SocketAddr, metadata: Option<Metadata>) -> LbEndpoint {
    let endpoint = message!(Endpoint { address: socket(address) });
    message!(LbEndpoint { host_identifier: Some(HostIdentifier::Endpoint(endpoint)), metadata })
}

/// A class's cluster. `*` permits any country; an empty list omits the field.
pub(crate) fn cluster(name: &str, permitted: &[&str]) -> Cluster {
    let mut fields = vec![(metadata::CLASS, text(name))];
    if !permitted.is_empty() {
        let values = permitted.iter().map(|p| text(p)).collect();
        fields.push((
            metadata::PERMITTED,
            message!(Value { kind: Some(Kind::ListValue(message!(ListValue { values }))) }),
        ));
    }
    let budget = message!(RetryBudget {
        budget_percent: Some(message!(Percent { value: 50.0 })),
        min_retry_concurrency: uint(64),
        budget_interval: None,
    });
    let limits = message!(Thresholds { max_requests: uint(1024), retry_budget: Some(budget) });
    message!(Cluster {
        name: name.to_owned(),
        metadata: tidegate(fields),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds as i32)),
        eds_cluster_config: Some(EdsClusterConfig::default()),
        connect_timeout: millis(300),
        circuit_breakers: Some(message!(CircuitBreakers {
            thresholds: vec![limits],
            per_host_thresholds: vec![message!(Thresholds { max_connections: uint(256) })],
        })),
        outlier_detection: Some(message!(OutlierDetection {
            consecutive_5xx: uint(3),
            enforcing_consecutive_5xx: uint(100),
            consecutive_gateway_failure: uint(3),
            enforcing_consecutive_gateway_failure: uint(100),
            interval: millis(500),
            base_ejection_time: millis(5_000),
            max_ejection_time: millis(10_000),
            max_ejection_percent: uint(100)
        }))
    })
}

/// One region of an assignment.
#[derive(Debug, Clone)]
pub(crate) struct TestLocality {
    pub(crate) region: &'static str,
    pub(crate) jurisdiction: &'static str,
    /// Locality weight. A weight of 0 marks its endpoints as draining.
    pub(crate) weight: u32,
    pub(crate) priority: u32,
    pub(crate) endpoints: Vec<SocketAddr>,
}

pub(crate) fn at(
    region: &'static str,
    jurisdiction: &'static str,
    weight: u32,
    endpoints: &[SocketAddr],
) -> TestLocality {
    TestLocality { region, jurisdiction, weight, priority: 0, endpoints: endpoints.to_vec() }
}

/// An assignment that sheds `shed_bps`.
pub(crate) fn assignment(name: &str, localities: &[TestLocality], shed_bps: u32) -> ClusterLoadAssignment {
    let endpoints = localities.iter().map(|locality| {
        let jurisdiction = || (metadata::JURISDICTION, text(locality.jurisdiction));
        let provider = locality.region.split('/').next().unwrap_or_default();
        let region = (metadata::REGION, text(locality.region));
        let location = vec![jurisdiction(), (metadata::PROVIDER, text(provider)), region];
        let endpoint = |address: &SocketAddr| {
            message!(LbEndpoint {
                health_status: if locality.weight == 0 { HealthStatus::Draining as i32 } else { 0 },
                ..lb_endpoint(*address, tidegate(location.clone()))
            })
        };
        message!(LocalityLbEndpoints {
            locality: Some(message!(Locality { region: locality.region.to_owned() })),
            metadata: tidegate(vec![jurisdiction()]),
            lb_endpoints: locality.endpoints.iter().map(endpoint).collect(),
            load_balancing_weight: uint(locality.weight).filter(|w| w.value > 0),
            priority: locality.priority
        })
    });
    let share = message!(FractionalPercent { numerator: shed_bps, denominator: DenominatorType::TenThousand as i32 });
    let drop = message!(DropOverload { category: "shed".to_owned(), drop_percentage: Some(share) });
    message!(ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints: endpoints.collect(),
        policy: Some(message!(Policy {
            drop_overloads: if shed_bps > 0 { vec![drop] } else { Vec::new() },
            overprovisioning_factor: uint(140)
        }))
    })
}

/// Names these endpoints of the assignment's last locality as down.
pub(crate) fn with_down(mut assignment: ClusterLoadAssignment, down: &[SocketAddr]) -> ClusterLoadAssignment {
    let values = down.iter().map(|address| text(&address.to_string())).collect();
    let list = message!(Value { kind: Some(Kind::ListValue(message!(ListValue { values }))) });
    let own = assignment.endpoints.last_mut().unwrap().metadata.as_mut().unwrap();
    own.filter_metadata.get_mut(metadata::NAMESPACE).unwrap().fields.insert(metadata::DOWN.to_owned(), list);
    assignment
}

pub(crate) fn listener(name: &str, address: SocketAddr) -> Listener {
    listener_with_default_host(name, address, "")
}

/// `default_host` is for HTTP/1.0 requests without a host. Empty means none.
pub(crate) fn listener_with_default_host(name: &str, address: SocketAddr, default_host: &str) -> Listener {
    let http1 = message!(Http1ProtocolOptions { default_host_for_http_10: default_host.to_owned() });
    let router = message!(HttpFilter {
        name: "envoy.filters.http.router".to_owned(),
        config_type: Some(http_filter::ConfigType::TypedConfig(any(&Router::default())))
    });
    let manager = message!(HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::Rds(message!(Rds {
            config_source: None,
            route_config_name: name.to_owned()
        }))),
        http_filters: vec![router],
        http_protocol_options: Some(http1)
    });
    let filter = message!(Filter {
        name: "envoy.filters.network.http_connection_manager".to_owned(),
        config_type: Some(filter::ConfigType::TypedConfig(any(&manager))),
    });
    message!(Listener {
        name: name.to_owned(),
        address: socket(address),
        filter_chains: vec![message!(FilterChain { filters: vec![filter] })]
    })
}

/// Timeouts and retries of one class's routes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteTimeouts {
    pub(crate) timeout_ms: u64,
    pub(crate) per_try_ms: u64,
    pub(crate) retries: u32,
}

pub(crate) const TIMES: RouteTimeouts = RouteTimeouts { timeout_ms: 3_000, per_try_ms: 500, retries: 2 };

fn string_match(name: &str, pattern: MatchPattern) -> HeaderMatcher {
    let matcher = message!(StringMatcher { match_pattern: Some(pattern) });
    message!(HeaderMatcher {
        name: name.to_owned(),
        header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(matcher))
    })
}

fn class_header_matchers(classes: &[&str], class: Option<&str>) -> Vec<HeaderMatcher> {
    let matcher = |candidate: &&str| {
        let value = candidate.rsplit('/').next().unwrap_or_default().to_owned();
        let wanted = Some(*candidate) == class;
        message!(HeaderMatcher {
            invert_match: !wanted,
            treat_missing_header_as_empty: !wanted,
            ..string_match("x-residency-class", MatchPattern::Exact(value))
        })
    };
    classes.iter().map(matcher).collect()
}

fn route(name: String, prefix: &str, headers: Vec<HeaderMatcher>, class: Option<&str>, action: Action) -> Route {
    let path_specifier = Some(PathSpecifier::Prefix(prefix.to_owned()));
    message!(Route {
        name,
        r#match: Some(message!(RouteMatch { path_specifier, headers })),
        metadata: class.and_then(|c| tidegate(vec![(metadata::CLASS, text(c))])),
        action: Some(action)
    })
}

fn websocket() -> UpgradeConfig {
    message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })
}

fn forwarding_routes(class: &str, select: &[HeaderMatcher], times: RouteTimeouts) -> Vec<Route> {
    let mut all = Vec::new();
    let stream = RouteTimeouts { timeout_ms: 0, per_try_ms: 0, retries: 0 };
    for (prefix, times) in [("/stream", stream), ("/", times)] {
        for (kind, retry_on) in [
            ("safe", "connect-failure,refused-stream,reset,gateway-error"),
            ("other", "connect-failure,refused-stream"),
        ] {
            let mut headers = select.to_vec();
            if kind == "safe" {
                let regex = message!(RegexMatcher { regex: "GET|HEAD|OPTIONS".to_owned() });
                headers.push(string_match(":method", MatchPattern::SafeRegex(regex)));
            }
            let per_try = (kind == "safe" && times.per_try_ms > 0).then_some(times.per_try_ms);
            let policy = message!(RetryPolicy {
                retry_on: retry_on.to_owned(),
                num_retries: uint(times.retries),
                per_try_timeout: per_try.and_then(millis)
            });
            let action = message!(RouteAction {
                cluster_specifier: Some(ClusterSpecifier::Cluster(class.to_owned())),
                timeout: millis(times.timeout_ms),
                priority: if times.timeout_ms == 0 { RoutingPriority::High } else { RoutingPriority::Default } as i32,
                retry_policy: (times.retries > 0).then_some(policy),
                upgrade_configs: if times.timeout_ms == 0 { vec![websocket()] } else { Vec::new() }
            });
            all.push(route(format!("{class}{prefix}.{kind}"), prefix, headers, Some(class), Action::Route(action)));
        }
    }
    all
}

/// The routes of `class` where none states a timeout, except that response headers must arrive within `headers_ms`.
pub(crate) fn default_routes(name: &str, class: &str, headers_ms: u64) -> RouteConfiguration {
    let mut config = routes(name, &[class], &[], RouteTimeouts { timeout_ms: 1, per_try_ms: 0, retries: 2 });
    for route in &mut config.virtual_hosts[0].routes {
        let Some(Action::Route(action)) = &mut route.action else { continue };
        action.timeout = millis(0);
        let limit = text(&headers_ms.to_string());
        route.metadata = tidegate(vec![(metadata::CLASS, text(class)), (metadata::RESPONSE_HEADERS_TIMEOUT, limit)]);
    }
    config
}

pub(crate) fn refusal(class: Option<&str>, select: Vec<HeaderMatcher>, status: u32, why: &str) -> Route {
    let header = |key: &str, value: &str| {
        message!(HeaderValueOption {
            header: Some(message!(HeaderValue { key: key.to_owned(), value: value.to_owned() }))
        })
    };
    let specifier = Some(data_source::Specifier::InlineString(format!("{status}: {why}.\n")));
    let body = Some(message!(DataSource { specifier }));
    let direct = message!(DirectResponseAction { status, body });
    let name = format!("{}!{why}", class.unwrap_or("none"));
    message!(Route {
        response_headers_to_add: vec![header("x-tidegate-refusal", why)],
        ..route(name, "/", select, class, Action::DirectResponse(direct))
    })
}

/// Routes of one service at `payroll.example`. `served` classes are routed and `elsewhere` ones get 451. A request that
/// names no class, or two, in `x-residency-class` also gets 451.
pub(crate) fn routes(name: &str, served: &[&str], elsewhere: &[&str], times: RouteTimeouts) -> RouteConfiguration {
    let classes: Vec<&str> = served.iter().chain(elsewhere).copied().collect();
    let mut routes = Vec::new();
    for class in served {
        routes.extend(forwarding_routes(class, &class_header_matchers(&classes, Some(class)), times));
    }
    for class in elsewhere {
        routes.push(refusal(Some(class), class_header_matchers(&classes, Some(class)), 451, "jurisdiction"));
    }
    routes.push(refusal(None, Vec::new(), 451, "no-class"));
    let own_host = message!(VirtualHost {
        name: "own".to_owned(),
        domains: vec!["own.payroll.example".to_owned()],
        routes: forwarding_routes(served[0], &[], times)
    });
    let shared = message!(VirtualHost {
        name: "payroll".to_owned(),
        domains: vec!["payroll.example".to_owned(), "*.wide.example".to_owned()],
        routes
    });
    message!(RouteConfiguration {
        name: name.to_owned(),
        virtual_hosts: vec![shared, own_host],
        ignore_port_in_host_matching: true
    })
}

/// A database cluster permitted only in Germany. Each member is given with its country.
pub(crate) fn tcp_cluster(name: &str, members: &[(SocketAddr, &str)]) -> Cluster {
    let endpoint = |(address, country): &(SocketAddr, &str)| {
        lb_endpoint(*address, tidegate(vec![(metadata::JURISDICTION, text(country))]))
    };
    let locality = message!(LocalityLbEndpoints { lb_endpoints: members.iter().map(endpoint).collect() });
    let permitted = message!(Value { kind: Some(Kind::ListValue(message!(ListValue { values: vec![text("DE")] }))) });
    message!(Cluster {
        name: name.to_owned(),
        metadata: tidegate(vec![(metadata::PROTOCOL, text(metadata::TCP)), (metadata::PERMITTED, permitted)]),
        load_assignment: Some(message!(ClusterLoadAssignment { endpoints: vec![locality] }))
    })
}

/// A TCP listener on a free port. With an epoch it is a writer route.
pub(crate) fn tcp_listener(name: &str, cluster: &str, epoch: Option<u64>) -> Listener {
    let cluster_specifier = Some(tcp_proxy::ClusterSpecifier::Cluster(cluster.to_owned()));
    let proxy = message!(TcpProxy { cluster_specifier });
    let filter =
        message!(Filter { name: "tcp".to_owned(), config_type: Some(filter::ConfigType::TypedConfig(any(&proxy))) });
    let metadata = epoch.and_then(|epoch| tidegate(vec![(metadata::EPOCH, text(&epoch.to_string()))]));
    message!(Listener {
        name: name.to_owned(),
        address: socket(([127, 0, 0, 1], 0).into()),
        filter_chains: vec![message!(FilterChain { filters: vec![filter], metadata })]
    })
}

/// Gives every forwarding route an idle timeout.
pub(crate) fn with_idle_timeout(mut routes: RouteConfiguration, ms: u64) -> RouteConfiguration {
    for route in routes.virtual_hosts.iter_mut().flat_map(|host| &mut host.routes) {
        if let Some(Action::Route(action)) = &mut route.action {
            action.idle_timeout = millis(ms);
        }
    }
    routes
}
