//! TCP routes to databases: a `tcp_proxy` listener and a cluster for each, with the members' addresses inline.
//!
//! Client groups and members outside the class's permitted set are always excluded. See also
//! `docs/reference/envoy.md`.
//!
//! Envoy acknowledges an update before it closes the affected connections, so its acknowledgement never proves that
//! clients have left the old primary. This is the state of an open `tcp_proxy` connection 2 s after each change, on
//! Envoy 1.40.0 with `close_connections_on_host_health_failure`:
//!
//! | Change | Connection |
//! |---|---|
//! | Endpoint removed or marked `UNHEALTHY`, with or without active health checks | Open |
//! | Endpoint removed, with `close_connections_on_host_set_change` | Open |
//! | Cluster changed or removed | Open |
//! | Filter chain changed or listener removed, with the default drain time (600 s) | Open |
//! | Filter chain changed, with `check_drain_close` and `--drain-strategy immediate` | Forwards one more write, then closes |
//! | Filter chain changed or listener removed, with `--drain-time-s 1` | Closed |

use crate::clusters::permitted;
use crate::values::{address, ip, keepalive, lb_endpoint, millis, text, tidegate, uint};
use envoy_types::pb::envoy::config::cluster::v3::{
    CircuitBreakers, Cluster, OutlierDetection, UpstreamConnectionOptions,
    circuit_breakers::Thresholds,
    cluster::{ClusterDiscoveryType, CommonLbConfig, DiscoveryType, DnsLookupFamily},
};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, LocalityLbEndpoints};
use envoy_types::pb::envoy::config::listener::v3::{FilterChain, Listener};
use envoy_types::pb::envoy::extensions::filters::network::tcp_proxy::v3::{TcpProxy, tcp_proxy::ClusterSpecifier};
use envoy_types::pb::envoy::r#type::v3::Percent;
use envoy_types::pb::google::protobuf::BoolValue;
use std::net::SocketAddr;
use tidegate_domain::{ClassIx, Epoch, Fleet, GroupIx, Name, RegionIx, RegionName};
use tidegate_proto::metadata;
use tidegate_xds::message;
use tidegate_xds::server::{Resource, ResourceError};

/// Timeout for connecting to a member, in milliseconds.
const CONNECT_MS: u64 = 1_000;
/// Connection attempts for one reader session.
const READER_ATTEMPTS: u32 = 3;
/// Maximum sessions per route and Envoy. The default of 1,024 would be hit before a large `max_connections` is.
const SESSIONS_MAX: u32 = 20_000;

/// The kind of client a route serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Writers in this epoch. Their sessions are closed when the epoch ends.
    Writer(Epoch),
    /// Clients that accept stale reads.
    Reader,
}

/// The address of a database member that a route forwards to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    pub member: Name,
    pub region: RegionName,
    /// IP address, or a host name that the proxy resolves.
    pub host: String,
    pub port: u16,
}

/// One TCP listener on the proxies, and its current upstreams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseRoute {
    pub database: Name,
    /// The class whose permitted set applies, such as `payroll/eu`.
    pub class: String,
    pub role: Role,
    /// Where proxies listen.
    pub listen: SocketAddr,
    /// If this is empty, connections are accepted and closed at once.
    pub upstreams: Vec<Upstream>,
}

/// `database/payroll/writer`. Cannot collide with a fleet's listeners or classes, whose names never have two slashes.
#[must_use]
pub fn listener_name(database: &Name, role: &str) -> String {
    format!("database/{database}/{role}")
}

impl DatabaseRoute {
    #[must_use]
    pub fn name(&self) -> String {
        listener_name(&self.database, if self.role == Role::Reader { "reader" } else { "writer" })
    }

    /// Explains why `fleet` cannot serve this route, and how to fix it. `None` if it can.
    #[must_use]
    pub fn problem(&self, fleet: &Fleet) -> Option<String> {
        let class = match self.class_in(fleet) {
            Ok(class) => class,
            Err(why) => return Some(why),
        };
        let is_permitted = |to: &Upstream| fleet.region(&to.region).is_some_and(|region| fleet.permits(class, region));
        let Upstream { member, region, .. } = self.upstreams.iter().find(|to| !is_permitted(to))?;
        Some(format!("{member} is in {region}, where {} is not permitted; switch over", self.class))
    }

    /// The route's class in `fleet`, or a message that explains why no proxy gets the route.
    fn class_in(&self, fleet: &Fleet) -> Result<ClassIx, String> {
        let port = self.listen.port();
        // If two listeners have one port, a proxy gives it to whichever comes first. The service could lose its traffic
        // that way, so the database's route is withheld.
        if let Some(service) = fleet.services.iter().find(|service| service.listener.port == port) {
            return Err(format!("service {} also listens on port {port}; choose another in spec.routes", service.name));
        }
        let unknown = || format!("the fleet has no class `{}`; correct spec.class", self.class);
        crate::names::class(fleet, &self.class).ok_or_else(unknown)
    }

    /// The cluster and listener for the proxies of `group`. `None` if they may not carry this data.
    pub(crate) fn translate(&self, fleet: &Fleet, group: GroupIx) -> Option<(Cluster, Listener)> {
        let class = self.class_in(fleet).ok().filter(|class| fleet.permits_group(*class, group))?;
        let located = self.upstreams.iter().filter_map(|upstream| Some((upstream, fleet.region(&upstream.region)?)));
        let upstreams: Vec<_> = located.filter(|(_, region)| fleet.permits(class, *region)).collect();
        // If a switch changed both the cluster and the listener, a session could start between the two updates. So each
        // primary has a cluster of its own name, and the listener's update is the whole switch.
        let name = match (self.role, upstreams.first()) {
            (Role::Writer(_), Some((primary, _))) => format!("{}/{}", self.name(), primary.member),
            (Role::Writer(_), None) | (Role::Reader, _) => self.name(),
        };
        let listener = self.listener(fleet, class, &name);
        Some((cluster(fleet, class, name, &upstreams), listener))
    }

    fn listener(&self, fleet: &Fleet, class: ClassIx, cluster: &str) -> Listener {
        // Envoy closes open connections only when their filter chain changes. A writer's session must end with its
        // epoch, and a reader's when the permitted countries change, so the chain's metadata holds those values.
        let (metadata, attempts) = match self.role {
            Role::Writer(epoch) => (tidegate([(metadata::EPOCH, text(epoch.to_string()))]), 1),
            Role::Reader => (tidegate([(metadata::PERMITTED, permitted(fleet, class))]), READER_ATTEMPTS),
        };
        let proxy = message!(TcpProxy {
            stat_prefix: self.name().replace('/', "_"),
            cluster_specifier: Some(ClusterSpecifier::Cluster(cluster.to_owned())),
            // Disabled, because connection pools keep sessions idle for longer than Envoy's default of one hour.
            idle_timeout: millis(0),
            max_connect_attempts: uint(attempts)
        });
        let filter = crate::listeners::tcp_filter(&proxy);
        message!(Listener {
            name: self.name(),
            address: address(&self.listen.ip().to_string(), self.listen.port()),
            filter_chains: vec![message!(FilterChain { filters: vec![filter], metadata })],
            tcp_keepalive: keepalive()
        })
    }
}

/// The encoded resources of all `routes` that `group` gets.
pub(crate) fn resources(
    routes: &[DatabaseRoute],
    fleet: &Fleet,
    group: GroupIx,
) -> Result<Vec<Resource>, ResourceError> {
    let encode = |(cluster, listener): (Cluster, Listener)| {
        [Resource::from_message(&cluster.name, &cluster), Resource::from_message(&listener.name, &listener)]
    };
    routes.iter().filter_map(|route| route.translate(fleet, group)).flat_map(encode).collect()
}

fn cluster(fleet: &Fleet, class: ClassIx, name: String, upstreams: &[(&Upstream, RegionIx)]) -> Cluster {
    let endpoint = |(upstream, region): &(&Upstream, RegionIx)| {
        let country = text(fleet.regions[region.at()].jurisdiction.to_string());
        lb_endpoint(&upstream.host, upstream.port, String::new(), tidegate([(metadata::JURISDICTION, country)]))
    };
    let lb_endpoints = upstreams.iter().map(endpoint).collect();
    let by_name = upstreams.iter().any(|(upstream, _)| ip(&upstream.host).is_none());
    let discovery = if by_name { DiscoveryType::StrictDns } else { DiscoveryType::Static };
    let sessions = uint(SESSIONS_MAX);
    let limits = message!(Thresholds { max_connections: sessions, max_pending_requests: sessions });
    message!(Cluster {
        metadata: tidegate([(metadata::PROTOCOL, text(metadata::TCP)), (metadata::PERMITTED, permitted(fleet, class))]),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(discovery as i32)),
        dns_lookup_family: DnsLookupFamily::V4Preferred as i32,
        // Envoy accepts no other cluster update while one is warming, and traffic must not wait for DNS.
        wait_for_warm_on_init: Some(message!(BoolValue { value: false })),
        load_assignment: Some(message!(ClusterLoadAssignment {
            cluster_name: name.clone(),
            endpoints: vec![message!(LocalityLbEndpoints { lb_endpoints })]
        })),
        connect_timeout: millis(CONNECT_MS),
        circuit_breakers: Some(message!(CircuitBreakers { thresholds: vec![limits] })),
        // One failed connection ejects a standby, so the next attempt goes elsewhere. If all are ejected, all are
        // tried.
        outlier_detection: (upstreams.len() > 1).then(|| message!(OutlierDetection {
            consecutive_5xx: uint(1),
            interval: millis(1_000),
            base_ejection_time: millis(5_000),
            max_ejection_time: millis(10_000),
            max_ejection_percent: uint(100)
        })),
        common_lb_config: Some(message!(CommonLbConfig {
            healthy_panic_threshold: Some(message!(Percent { value: 1.0 }))
        })),
        upstream_connection_options: Some(message!(UpstreamConnectionOptions { tcp_keepalive: keepalive() })),
        name
    })
}
