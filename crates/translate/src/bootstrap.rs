//! Generates Envoy's bootstrap (node identity, and either ADS servers or resource files) and the files of last known
//! good resources.
//!
//! The two sources are never mixed: an ADS update cannot replace a static cluster or listener of the same name, so a
//! bootstrap with both would keep the old resources forever.
//!
//! An Envoy that restarts while no server is reachable therefore waits without listening (a running one keeps its
//! configuration). If that is unacceptable, start it with [`Source::Files`]. It then serves the last known good
//! resources, with their residency rules, and reloads the files when they are replaced by rename.

use crate::listeners::{HTTP_CONNECTION_MANAGER, http_filter};
use crate::request_stats::{self, STATS_CLUSTER};
use crate::values::any;
use crate::{GroupResources, tls};
use envoy_types::pb::envoy::config::cluster::v3::cluster::{ClusterDiscoveryType, DiscoveryType};
use envoy_types::pb::envoy::config::listener::v3::{Filter, filter};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, http_connection_manager::RouteSpecifier, http_filter::ConfigType,
};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryResponse;
use prost::{Message, Name};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidegate_proto::requests::FEATURE_STATISTICS;
use tidegate_xds::message;

pub use crate::names::ADS_CLUSTER;

/// Name of the clusters file from [`files`], with assignments inline.
pub const CLUSTERS_FILE: &str = "cds.pb";
/// Name of the listeners file from [`files`], with routes inline.
pub const LISTENERS_FILE: &str = "lds.pb";
/// File of [`secrets`] that names the certificate.
pub const CERTIFICATE_FILE: &str = "envoy-certificate.json";
/// File of [`secrets`] that names the trusted CAs.
pub const CA_FILE: &str = "envoy-authorities.json";

/// A host and port in Envoy's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// IP address, or a name where the field allows one.
    pub host: String,
    pub port: u16,
}

/// Mutual TLS to the servers, from files on Envoy's host. All paths are absolute. Envoy reloads the files when one is
/// moved into its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// CA bundle that server certificates must chain to.
    pub ca: String,
    /// The Envoy's certificate.
    pub certificate: String,
    /// The certificate's private key.
    pub key: String,
    /// Accepted server SPIFFE ids, each with whether it is a prefix match.
    pub servers: Vec<(String, bool)>,
    /// Directory for the files that [`secrets`] returns.
    pub directory: String,
}

/// Where resources come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Delta ADS.
    Servers {
        /// List at least two. When a connection fails, the next server is tried within a second.
        servers: Vec<HostPort>,
        /// `None` means plaintext.
        tls: Option<Tls>,
    },
    /// Absolute path of a directory with the output of [`files`].
    Files(String),
}

/// Identity and resource source of one Envoy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapParams {
    /// Unique among all subscribers.
    pub node_id: String,
    /// `node.cluster`, which names a sidecar's configuration ([`crate::names::sidecar`]) and is otherwise only displayed.
    pub node_cluster: String,
    /// Name of its client group.
    pub group: String,
    /// Its admin interface; keep it on loopback.
    pub admin: HostPort,
    pub source: Source,
}

/// The bootstrap, as `envoy -c FILE.json` reads it.
#[must_use]
pub fn envoy(params: &BootstrapParams) -> Value {
    let mut bootstrap = json!({
        "node": {
            "id": params.node_id,
            "cluster": params.node_cluster,
            "locality": { "region": params.group },
        },
        "admin": { "address": address(&params.admin) },
    });
    match &params.source {
        Source::Servers { servers, tls } => {
            let clusters = [ADS_CLUSTER, STATS_CLUSTER].map(|name| server_cluster(name, servers, tls.as_ref()));
            bootstrap["static_resources"] = json!({ "clusters": clusters });
            bootstrap["stats_sinks"] = json!([request_stats::sink(&params.node_id)]);
            bootstrap["node"]["client_features"] = json!([FEATURE_STATISTICS]);
            bootstrap["dynamic_resources"] = json!({
                "ads_config": {
                    "api_type": "DELTA_GRPC",
                    "transport_api_version": "V3",
                    "set_node_on_first_message_only": true,
                    "grpc_services": [{ "envoy_grpc": {
                        "cluster_name": ADS_CLUSTER,
                        // With Envoy's default maximum backoff of 30 s, it could stay disconnected for longer than many
                        // outages last, and miss the failover.
                        "retry_policy": { "retry_back_off": { "base_interval": "0.2s", "max_interval": "1s" } },
                    } }],
                },
                "cds_config": { "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s" },
                "lds_config": { "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s" },
            });
            // Load reports go to the ADS servers, which use them to detect that a drained location is empty.
            bootstrap["cluster_manager"] = json!({
                "load_stats_config": {
                    "api_type": "GRPC",
                    "transport_api_version": "V3",
                    "grpc_services": [{ "envoy_grpc": { "cluster_name": ADS_CLUSTER } }],
                },
            });
        }
        Source::Files(directory) => {
            let file = |name| file_source(directory, name);
            bootstrap["dynamic_resources"] =
                json!({ "cds_config": file(CLUSTERS_FILE), "lds_config": file(LISTENERS_FILE) });
        }
    }
    bootstrap
}

/// PEM files on a gRPC client's host. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcFiles {
    pub ca: String,
    /// The certificate and its key.
    pub key_pair: Option<(String, String)>,
}

/// The file that `GRPC_XDS_BOOTSTRAP` names. `control` is for the connection to the `servers`, and `backends` for
/// services with TLS. gRPC tries the servers in order.
#[must_use]
pub fn grpc(
    node: &str,
    group: &str,
    servers: &[String],
    control: Option<&GrpcFiles>,
    backends: Option<&GrpcFiles>,
) -> Value {
    let files = |GrpcFiles { ca, key_pair }: &GrpcFiles| {
        let mut config = json!({ "ca_certificate_file": ca, "refresh_interval": "5s" });
        if let Some((certificate, key)) = key_pair {
            config["certificate_file"] = json!(certificate);
            config["private_key_file"] = json!(key);
        }
        config
    };
    let credentials =
        control.map_or(json!({ "type": "insecure" }), |tls| json!({ "type": "tls", "config": files(tls) }));
    let server = |uri| json!({ "server_uri": uri, "channel_creds": [credentials], "server_features": ["xds_v3"] });
    let mut bootstrap = json!({
        "xds_servers": servers.iter().map(server).collect::<Vec<_>>(),
        "node": { "id": node, "cluster": group, "locality": { "region": group } },
    });
    if let Some(backends) = backends {
        bootstrap["certificate_providers"][tls::GRPC_PROVIDER] =
            json!({ "plugin_name": "file_watcher", "config": files(backends) });
    }
    bootstrap
}

fn server_cluster(name: &str, servers: &[HostPort], tls: Option<&Tls>) -> Value {
    let by_name = servers.iter().any(|s| s.host.parse::<IpAddr>().is_err());
    let endpoints: Vec<Value> = servers.iter().map(|s| json!({ "endpoint": { "address": address(s) } })).collect();
    let mut cluster = json!({
        "name": name,
        "type": if by_name { "STRICT_DNS" } else { "STATIC" },
        "connect_timeout": "1s",
        "lb_policy": "ROUND_ROBIN",
        // A hung server still accepts connections, so each round-robin attempt on it would cost another keepalive
        // timeout. One failure ejects it temporarily; if all are ejected, all are tried.
        "outlier_detection": {
            "consecutive_5xx": 1,
            "interval": "1s",
            "base_ejection_time": "5s",
            "max_ejection_time": "15s",
            "max_ejection_percent": 100,
            "enforcing_success_rate": 0,
        },
        "common_lb_config": { "healthy_panic_threshold": { "value": 1 } },
        "load_assignment": { "cluster_name": name, "endpoints": [{ "lb_endpoints": endpoints }] },
        "typed_extension_protocol_options": {
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
                "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
                "explicit_http_config": {
                    // A server whose host has died sends nothing, so without keepalives the stream would look alive.
                    "http2_protocol_options": { "connection_keepalive": { "interval": "2s", "timeout": "2s" } },
                },
            },
        },
    });
    if let Some(tls) = tls {
        cluster["transport_socket"] = json!({
            "name": "envoy.transport_sockets.tls",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
                "common_tls_context": {
                    "alpn_protocols": ["h2"],
                    // An operator's own PKI may issue P-384 or Ed25519 keys, which Envoy's defaults refuse.
                    "tls_params": { "ecdh_curves": tls::CURVES, "signature_algorithms": tls::SIGNATURE_ALGORITHMS },
                    "tls_certificate_sds_secret_configs": [sds_secret(tls, CERTIFICATE_FILE)],
                    "validation_context_sds_secret_config": sds_secret(tls, CA_FILE),
                },
            },
        });
    }
    cluster
}

/// Envoy reads a certificate that the bootstrap names only once, and would miss its renewal. It reloads secrets that
/// come through SDS, so this names an SDS file instead.
fn sds_secret(tls: &Tls, name: &str) -> Value {
    json!({ "name": name, "sds_config": file_source(&tls.directory, name) })
}

/// A config source that reads the file `name` in `directory`.
fn file_source(directory: &str, name: &str) -> Value {
    let path = format!("{}/{name}", directory.trim_end_matches('/'));
    json!({ "path_config_source": { "path": path }, "resource_api_version": "V3" })
}

/// File-based SDS resources for Envoy's certificate and trusted CAs, as (name, content).
#[must_use]
pub fn secrets(tls: &Tls) -> [(&'static str, Value); 2] {
    let watched = |file: &str| json!({ "path": file.rsplit_once('/').map_or("/", |(directory, _)| directory) });
    let secret = |name: &str, kind: &str, content: Value| {
        let type_url = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";
        json!({ "resources": [{ "@type": type_url, "name": name, kind: content }] })
    };
    let certificate = json!({
        "certificate_chain": { "filename": tls.certificate },
        "private_key": { "filename": tls.key },
        "watched_directory": watched(&tls.certificate),
    });
    let is_server = |(id, is_prefix): &(String, bool)| {
        let match_kind = if *is_prefix { "prefix" } else { "exact" };
        json!({ "san_type": "URI", "matcher": { match_kind: id } })
    };
    let trusted_cas = json!({
        "trusted_ca": { "filename": tls.ca },
        "match_typed_subject_alt_names": tls.servers.iter().map(is_server).collect::<Vec<_>>(),
        "watched_directory": watched(&tls.ca),
    });
    [
        (CERTIFICATE_FILE, secret(CERTIFICATE_FILE, "tls_certificate", certificate)),
        (CA_FILE, secret(CA_FILE, "validation_context", trusted_cas)),
    ]
}

fn address(target: &HostPort) -> Value {
    json!({ "socket_address": { "address": target.host, "port_value": target.port } })
}

/// The resources of one group as files for [`Source::Files`]: name and content. Write each to a temporary name and
/// rename it; Envoy reads a file when it is moved into place.
#[must_use]
pub fn files(resources: &GroupResources) -> Vec<(&'static str, Vec<u8>)> {
    vec![(CLUSTERS_FILE, clusters(resources).encode_to_vec()), (LISTENERS_FILE, listeners(resources).encode_to_vec())]
}

/// The names of the assignments and of the route configurations that the clusters and listeners of `resources` use.
#[must_use]
pub fn references(resources: &GroupResources) -> (Vec<String>, Vec<String>) {
    let by_eds = resources.clusters.iter().filter(|(_, cluster)| cluster.eds_cluster_config.is_some());
    let filters =
        resources.listeners.iter().flat_map(|(_, listener)| &listener.filter_chains).flat_map(|chain| &chain.filters);
    let assignment_names = by_eds.map(|(name, _)| name.clone()).collect();
    let route_names = filters.filter_map(with_rds).map(|(_, name)| name).collect();
    (assignment_names, route_names)
}

/// The names of the filter configurations that the listeners of `resources` take by ECDS.
#[must_use]
pub fn extension_references(resources: &GroupResources) -> Vec<String> {
    let chains = resources.listeners.iter().flat_map(|(_, listener)| &listener.filter_chains);
    let managers = chains.flat_map(|chain| &chain.filters).filter_map(with_rds);
    let filters = managers.flat_map(|(manager, _)| manager.http_filters);
    let names: BTreeSet<String> = filters.filter(is_discovered).map(|filter| filter.name).collect();
    names.into_iter().collect()
}

fn is_discovered(filter: &HttpFilter) -> bool {
    matches!(filter.config_type, Some(ConfigType::ConfigDiscovery(_)))
}

/// Puts the configurations from ECDS into the filters that name them.
fn inline_extensions(filters: &mut [HttpFilter], resources: &GroupResources) {
    for filter in filters.iter_mut().filter(|filter| is_discovered(filter)) {
        let extension = resources.extensions.iter().find(|(name, _)| *name == filter.name);
        if let Some(config) = extension.and_then(|(_, extension)| extension.typed_config.clone()) {
            filter.config_type = Some(ConfigType::TypedConfig(config));
        }
    }
}

/// The connection manager in `filter` and the name of its routes, if it takes them from RDS.
fn with_rds(filter: &Filter) -> Option<(HttpConnectionManager, String)> {
    let Some(filter::ConfigType::TypedConfig(config)) = &filter.config_type else { return None };
    if filter.name != HTTP_CONNECTION_MANAGER {
        return None;
    }
    let manager = HttpConnectionManager::decode(config.value.as_slice()).ok()?;
    let Some(RouteSpecifier::Rds(rds)) = manager.route_specifier.clone() else { return None };
    Some((manager, rds.route_config_name))
}

/// The clusters with their assignments and TLS files inline.
fn clusters(resources: &GroupResources) -> DiscoveryResponse {
    response(resources.clusters.iter().map(|(name, cluster)| {
        let mut cluster = cluster.clone();
        if cluster.eds_cluster_config.is_some() {
            cluster.eds_cluster_config = None;
            cluster.cluster_discovery_type = Some(ClusterDiscoveryType::Type(DiscoveryType::Static as i32));
            cluster.load_assignment = resources.endpoints.iter().find(|(n, _)| n == name).map(|(_, a)| a.clone());
        }
        cluster.transport_socket = cluster.transport_socket.as_ref().map(tls::without_sds);
        cluster
    }))
}

/// The listeners with their routes, filters and TLS files inline. A database's writer route is left out, because the
/// primary may have changed by the time the file is read.
fn listeners(resources: &GroupResources) -> DiscoveryResponse {
    let is_writer = |name: &str| name.starts_with("database/") && name.ends_with("/writer");
    response(resources.listeners.iter().filter(|(name, _)| !is_writer(name)).map(|(_, listener)| {
        let mut listener = listener.clone();
        for chain in &mut listener.filter_chains {
            chain.transport_socket = chain.transport_socket.as_ref().map(tls::without_sds);
            for filter in &mut chain.filters {
                let Some((mut manager, name)) = with_rds(filter) else { continue };
                inline_extensions(&mut manager.http_filters, resources);
                let routes = resources.routes.iter().find(|(n, _)| *n == name).map(|(_, routes)| routes.clone());
                *filter = http_filter(&message!(HttpConnectionManager {
                    route_specifier: routes.map(RouteSpecifier::RouteConfig),
                    ..manager
                }));
            }
        }
        listener
    }))
}

fn response<M: Message + Name>(messages: impl Iterator<Item = M>) -> DiscoveryResponse {
    let resources = messages.map(|m| any(&m)).collect();
    let type_url = M::type_url();
    message!(DiscoveryResponse { version_info: "files".to_owned(), resources, type_url })
}
