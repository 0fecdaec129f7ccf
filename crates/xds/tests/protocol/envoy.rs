//! Serves a real Envoy over each protocol. Skipped, with a message, if Envoy is not installed.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;
use tidegate_xds::message;

use envoy_types::pb::envoy::config::cluster::v3::{Cluster, cluster};
use envoy_types::pb::envoy::config::core::v3::{
    Address, AggregatedConfigSource, ConfigSource, Locality, SocketAddress, address, config_source, socket_address,
};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints, lb_endpoint,
};
use envoy_types::pb::envoy::config::listener::v3::{Filter, FilterChain, Listener, filter};
use envoy_types::pb::envoy::config::route::v3::{
    Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route, route_action, route_match,
};
use envoy_types::pb::envoy::extensions::filters::http::router::v3::Router;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, HttpFilter, Rds, http_connection_manager, http_filter,
};
use envoy_types::pb::envoy::service::status::v3::{ClientStatusRequest, ConfigStatus};
use envoy_types::pb::google::protobuf::{Any, Duration as WireDuration, UInt32Value};
use prost::{Message, Name};
use tidegate_xds::server::{Resource, Snapshot};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use crate::csds::fetch;
use crate::support::{SOON, Server, config, serve, until, variant};

fn envoy_installed() -> bool {
    let found = std::process::Command::new("envoy").arg("--version").output().is_ok_and(|o| o.status.success());
    if !found {
        // `cargo xtask test` requires all real dependencies to be present.
        assert!(!std::env::var("TIDEGATE_REAL_PARTS").is_ok_and(|v| v == "required"), "no `envoy` on the path");
        eprintln!("skipped: no `envoy` on the path");
    }
    found
}

fn any<M: Message + Name>(message: &M) -> Any {
    message!(Any { type_url: M::type_url(), value: message.encode_to_vec() })
}

fn loopback(port: u16) -> Option<Address> {
    let port_specifier = Some(socket_address::PortSpecifier::PortValue(port.into()));
    let socket = message!(SocketAddress { address: "127.0.0.1".into(), port_specifier });
    Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }))
}

/// Has no fetch timeout, so that only a response can end warming.
fn ads() -> Option<ConfigSource> {
    let config_source_specifier = Some(config_source::ConfigSourceSpecifier::Ads(message!(AggregatedConfigSource {})));
    Some(message!(ConfigSource { config_source_specifier, initial_fetch_timeout: Some(Default::default()) }))
}

fn eds_cluster(name: &str, connect_timeout_s: i64) -> Cluster {
    let by_locality = cluster::common_lb_config::LocalityConfigSpecifier::LocalityWeightedLbConfig(Default::default());
    message!(Cluster {
        name: name.into(),
        connect_timeout: Some(message!(WireDuration { seconds: connect_timeout_s, nanos: 0 })),
        cluster_discovery_type: Some(cluster::ClusterDiscoveryType::Type(cluster::DiscoveryType::Eds.into())),
        eds_cluster_config: Some(message!(cluster::EdsClusterConfig { eds_config: ads() })),
        common_lb_config: Some(message!(cluster::CommonLbConfig {
            locality_config_specifier: Some(by_locality),
            update_merge_window: Some(Default::default())
        }))
    })
}

/// One locality for each backend. Only that of `weighted` has a weight, and so gets traffic.
fn assignment(name: &str, backends: [u16; 2], weighted: u16) -> ClusterLoadAssignment {
    let locality = |port: u16| {
        let endpoint = lb_endpoint::HostIdentifier::Endpoint(message!(Endpoint { address: loopback(port) }));
        message!(LocalityLbEndpoints {
            locality: Some(message!(Locality { region: port.to_string() })),
            lb_endpoints: vec![message!(LbEndpoint { host_identifier: Some(endpoint) })],
            load_balancing_weight: (port == weighted).then_some(message!(UInt32Value { value: 1 }))
        })
    };
    message!(ClusterLoadAssignment { cluster_name: name.into(), endpoints: backends.map(locality).into() })
}

fn listener() -> Listener {
    let router = Some(http_filter::ConfigType::TypedConfig(any(&Router::default())));
    let rds = message!(Rds { config_source: ads(), route_config_name: "routes".into() });
    let manager = message!(HttpConnectionManager {
        stat_prefix: "public".into(),
        http_filters: vec![message!(HttpFilter { name: "router".into(), config_type: router })],
        route_specifier: Some(http_connection_manager::RouteSpecifier::Rds(rds))
    });
    let filter =
        message!(Filter { name: "http".into(), config_type: Some(filter::ConfigType::TypedConfig(any(&manager))) });
    let filter_chains = vec![message!(FilterChain { filters: vec![filter] })];
    message!(Listener { name: "public".into(), address: loopback(0), filter_chains })
}

fn routes(cluster: &str) -> RouteConfiguration {
    let cluster_specifier = Some(route_action::ClusterSpecifier::Cluster(cluster.into()));
    let path_specifier = Some(route_match::PathSpecifier::Prefix("/".into()));
    let route = message!(Route {
        r#match: Some(message!(RouteMatch { path_specifier })),
        action: Some(route::Action::Route(message!(RouteAction { cluster_specifier })))
    });
    let host = message!(VirtualHost { name: "all".into(), domains: vec!["*".into()], routes: vec![route] });
    message!(RouteConfiguration { name: "routes".into(), virtual_hosts: vec![host] })
}

/// Starts an HTTP server that answers every request with `name`, and returns its port.
async fn backend(name: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut socket).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            let response =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{name}", name.len());
            let _ = socket.write_all(response.as_bytes()).await;
        }
    });
    port
}

/// Repeats a GET until the response contains `expected`, and returns that response.
async fn get_until(address: SocketAddr, path: &str, expected: &str) -> String {
    let mut response = String::new();
    let polling = async {
        while !response.contains(expected) {
            tokio::time::sleep(Duration::from_millis(5)).await;
            let Ok(mut socket) = TcpStream::connect(address).await else { continue };
            let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
            socket.write_all(request.as_bytes()).await.unwrap();
            response.clear();
            socket.read_to_string(&mut response).await.unwrap();
        }
    };
    assert!(tokio::time::timeout(SOON, polling).await.is_ok(), "{path} never had {expected:?}: {response}");
    response
}

/// Starts Envoy, and returns it with its admin address.
async fn start_envoy(server: &Server, api_type: &str) -> (Child, SocketAddr) {
    let port = server.address.port();
    let bootstrap = format!(
        "
node: {{ id: envoy-1, cluster: test }}
admin: {{ address: {{ socket_address: {{ address: 127.0.0.1, port_value: 0 }} }} }}
dynamic_resources:
  ads_config:
    api_type: {api_type}
    set_node_on_first_message_only: true
    grpc_services: [{{ envoy_grpc: {{ cluster_name: xds }} }}]
  cds_config: {{ ads: {{}}, initial_fetch_timeout: 0s }}
  lds_config: {{ ads: {{}}, initial_fetch_timeout: 0s }}
static_resources:
  clusters:
  - name: xds
    http2_protocol_options: {{}}
    load_assignment:
      cluster_name: xds
      endpoints:
      - lb_endpoints:
        - endpoint: {{ address: {{ socket_address: {{ address: 127.0.0.1, port_value: {port} }} }} }}
"
    );
    let admin_file = format!("{}/envoy-admin-{}-{port}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let mut command = Command::new("envoy");
    command.args(["--disable-hot-restart", "--concurrency", "1", "--log-level", "error"]);
    command.args(["--admin-address-path", &admin_file, "--config-yaml", &bootstrap]);
    let envoy = command.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let admin = || std::fs::read_to_string(&admin_file).ok()?.parse().ok();
    until("Envoy has started", || admin().is_some()).await;
    let admin = admin().unwrap();
    std::fs::remove_file(admin_file).unwrap();
    (envoy, admin)
}

async fn follows_changes_and_reports_a_nack(api_type: &str) {
    if !envoy_installed() {
        return;
    }
    let server = serve(config()).await;
    let backends @ [east, west] = [backend("from-east").await, backend("from-west").await];
    let publish = |tag, name: &str, connect_timeout_s, weighted| {
        let mut builder = Snapshot::builder();
        for resource in [
            Resource::from_message(name, &eds_cluster(name, connect_timeout_s)),
            Resource::from_message(name, &assignment(name, backends, weighted)),
            Resource::from_message("public", &listener()),
            Resource::from_message("routes", &routes(name)),
        ] {
            builder.insert(&variant(), resource.unwrap());
        }
        server.engine.publish(builder.build(), tag).unwrap();
    };
    let synced = |tag| {
        let engine = server.engine.clone();
        until("all four types are synced", move || {
            engine.acked_by_all(tag).acked == 1 && engine.nodes()[0].types.len() == 4
        })
    };
    publish(1, "blue", 1, east);
    let (_envoy, admin) = start_envoy(&server, api_type).await;
    synced(1).await;
    let listeners = get_until(admin, "/listeners", "public::").await;
    let public = listeners.lines().find_map(|line| line.strip_prefix("public::")?.parse().ok()).unwrap();
    get_until(public, "/", "from-east").await;

    publish(2, "blue", 1, west);
    get_until(public, "/", "from-west").await;

    // Only the cluster changes, so Envoy warms it until the server repeats the endpoints.
    publish(3, "blue", 2, west);
    synced(3).await;
    get_until(admin, "/stats?filter=cluster_manager", "cluster_modified: 1\n").await;
    get_until(admin, "/stats?filter=cluster_manager", "warming_clusters: 0\n").await;

    publish(4, "green", 2, east);
    synced(4).await;
    get_until(public, "/", "from-east").await;
    get_until(admin, "/stats?filter=cluster_manager", "cluster_removed: 1\n").await;

    publish(5, "green", -1, east);
    let nack = || server.engine.nodes()[0].types[0].nacked.clone();
    until("the NACK is shown", || nack().is_some_and(|nack| nack.generation.tag == 5)).await;
    let status = fetch(&server, ClientStatusRequest::default()).await.unwrap();
    let rejected = &status.config[0].generic_xds_configs[0];
    assert_eq!((&*rejected.name, rejected.config_status()), ("green", ConfigStatus::Error));
    let details = &rejected.error_state.as_ref().unwrap().details;
    assert!(details.to_lowercase().contains("duration"), "{details}");

    publish(6, "green", 2, west);
    synced(6).await;
    get_until(public, "/", "from-west").await;
    assert_eq!((nack(), server.engine.streams()), (None, 1), "one stream carried everything");
}

#[tokio::test]
async fn envoy_follows_changes_and_reports_a_nack_over_state_of_the_world() {
    follows_changes_and_reports_a_nack("GRPC").await;
}

#[tokio::test]
async fn envoy_follows_changes_and_reports_a_nack_over_delta() {
    follows_changes_and_reports_a_nack("DELTA_GRPC").await;
}
