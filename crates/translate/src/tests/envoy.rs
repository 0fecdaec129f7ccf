//! Validates the generated configuration with a real Envoy. Skipped, with a message, if Envoy is not installed.

use super::fixture::{EDGE_DE, fleet, plan};
use crate::bootstrap::{BootstrapParams, CLUSTERS_FILE, HostPort, LISTENERS_FILE, Source, envoy, files};
use crate::{GroupResources, translate};
use envoy_types::pb::envoy::config::bootstrap::v3::{Bootstrap, bootstrap};
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::{ApiConfigSource, Node, api_config_source};
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryResponse;
use prost::{Message, Name};
use std::path::Path;
use std::process::Command;
use tidegate_xds::message;

pub(super) fn at(host: &str, port: u16) -> HostPort {
    HostPort { host: host.to_owned(), port }
}

pub(super) fn params(source: Source) -> BootstrapParams {
    BootstrapParams {
        node_id: "edge-de-1".to_owned(),
        node_cluster: "tidegate".to_owned(),
        group: "edge-de".to_owned(),
        admin: at("127.0.0.1", 0),
        source,
    }
}

pub(super) fn envoy_installed() -> bool {
    let found = Command::new("envoy").arg("--version").output().is_ok_and(|o| o.status.success());
    if !found {
        // `cargo xtask test` requires all real dependencies to be present.
        assert!(!std::env::var("TIDEGATE_REAL_PARTS").is_ok_and(|v| v == "required"), "no `envoy` on the path");
        eprintln!("skipped: no `envoy` on the path");
    }
    found
}

/// Runs `envoy --mode validate` on a file. Returns its error output on failure.
fn validate(path: &Path) -> Result<(), String> {
    let args = ["--mode", "validate", "--log-level", "warning", "-c"];
    let out = Command::new("envoy").args(args).arg(path).output().map_err(|e| e.to_string())?;
    if out.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&out.stderr).into_owned()) }
}

fn resources() -> GroupResources {
    let fleet = fleet();
    let mut plan = plan(&fleet);
    plan.splits[0].serving = tidegate_domain::Serving::Routed { shed: tidegate_domain::Bps::clamped(1250) };
    translate(&fleet, &plan).expect("translates").swap_remove(EDGE_DE.at())
}

fn unpack<M: Message + Name + Default>(file: &[u8]) -> Vec<M> {
    let all = DiscoveryResponse::decode(file).expect("a response");
    assert_eq!(all.type_url, M::type_url());
    all.resources.iter().map(|any| M::decode(any.value.as_slice()).expect("a resource")).collect()
}

fn static_bootstrap(clusters: Vec<Cluster>, listeners: Vec<Listener>) -> Bootstrap {
    message!(Bootstrap {
        node: Some(message!(Node { id: "edge-de-1".to_owned(), cluster: "tidegate".to_owned() })),
        static_resources: Some(message!(bootstrap::StaticResources { clusters, listeners }))
    })
}

fn check(name: &str, config: &Bootstrap) -> Result<(), String> {
    let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
    let path = dir.path().join(format!("{name}.pb"));
    std::fs::write(&path, config.encode_to_vec()).map_err(|e| e.to_string())?;
    validate(&path)
}

/// Validates clusters that use EDS and listeners that use RDS, exactly as ADS sends them.
#[test]
fn envoy_accepts_the_resources_as_sent() {
    if !envoy_installed() {
        return;
    }
    let sent = resources();
    let ads = message!(Cluster { name: "ads".to_owned() });
    let clusters = sent.clusters.into_iter().map(|(_, cluster)| cluster).chain([ads]).collect();
    let mut config = static_bootstrap(clusters, sent.listeners.into_iter().map(|(_, listener)| listener).collect());
    config.dynamic_resources = Some(message!(bootstrap::DynamicResources { ads_config: Some(ads_source()) }));
    assert_eq!(check("sent", &config), Ok(()));
}

/// A minimal ADS source that uses the cluster `ads`.
fn ads_source() -> ApiConfigSource {
    use envoy_types::pb::envoy::config::core::v3::{GrpcService, grpc_service};
    let grpc = message!(grpc_service::EnvoyGrpc { cluster_name: "ads".to_owned() });
    message!(ApiConfigSource {
        api_type: api_config_source::ApiType::DeltaGrpc as i32,
        transport_api_version: 2,
        grpc_services: vec![message!(GrpcService {
            target_specifier: Some(grpc_service::TargetSpecifier::EnvoyGrpc(grpc))
        })]
    })
}

/// Envoy accepts the files, with assignments and routes inline, and detects an injected error.
#[test]
fn envoy_accepts_the_files_and_not_a_broken_one() {
    if !envoy_installed() {
        return;
    }
    let contents = files(&resources());
    let clusters: Vec<Cluster> = unpack(&contents[0].1);
    let listeners: Vec<Listener> = unpack(&contents[1].1);
    assert_eq!(check("files", &static_bootstrap(clusters.clone(), listeners.clone())), Ok(()));
    // Control: a route to a missing cluster must be rejected, or the check proves nothing.
    let error = check("broken", &static_bootstrap(clusters[..1].to_vec(), listeners)).expect_err("one cluster is gone");
    assert!(error.contains("payroll/open"), "{error}");
}

#[test]
fn envoy_accepts_the_bootstraps() {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, content) in files(&resources()) {
        std::fs::write(dir.path().join(name), content).expect("written");
    }
    assert!(dir.path().join(CLUSTERS_FILE).exists() && dir.path().join(LISTENERS_FILE).exists());
    let servers = |host: &str| Source::Servers { servers: vec![at(host, 18000), at("127.0.0.2", 18000)], tls: None };
    let by_file = Source::Files(dir.path().display().to_string());
    for (i, source) in [servers("127.0.0.1"), servers("tidegate.example"), by_file].into_iter().enumerate() {
        let text = envoy(&params(source)).to_string();
        assert!(text.contains("\"region\":\"edge-de\""), "{text}");
        assert_eq!(text.contains("load_stats_config"), i < 2, "load is reported to servers only: {text}");
        let path = dir.path().join(format!("bootstrap-{i}.json"));
        std::fs::write(&path, text).expect("written");
        if envoy_installed() {
            assert_eq!(validate(&path), Ok(()));
        }
    }
}
