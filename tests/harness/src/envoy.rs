//! Locates Envoy, builds the baseline's static configuration, and reads Envoy's statistics.
//!
//! The Envoy that Tidegate controls is configured by `tidegate bootstrap envoy` instead.

use crate::paths::tool;
use crate::raw::AttemptCounts;
use crate::tls::{BACKEND_HOST, CLIENT, Certificates, LISTENER};
use crate::topology::{Class, Proxy, Topology};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use tidegate_domain::Millis;

pub(crate) const BASELINE_CONNECT_TIMEOUT: Millis = Millis(250);

/// Finds Envoy through `TIDEGATE_ENVOY`, on PATH, or where `cargo xtask setup` installs it.
pub fn find() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("TIDEGATE_ENVOY") {
        return Some(PathBuf::from(named)).filter(|path| path.is_file());
    }
    let found = tool("envoy")?;
    // `envoy` may be a Python wrapper that takes a second to start. Resolve the binary that it runs.
    let script = std::fs::read(&found).ok()?;
    if !script.starts_with(b"#!") {
        return Some(found);
    }
    let locate = "import envoy, pathlib; print(pathlib.Path(envoy.__file__).parent / '_bin' / 'envoy')";
    for python in pythons(&found) {
        if let Ok(out) = Command::new(python).args(["-c", locate]).output() {
            let path = PathBuf::from(String::from_utf8_lossy(&out.stdout).trim());
            if out.status.success() && path.is_file() {
                return Some(path);
            }
        }
    }
    Some(found)
}

/// Interpreters that may have the package: pyenv's, the one next to the script, and the one on PATH.
fn pythons(script: &Path) -> Vec<PathBuf> {
    let mut out = vec![script.with_file_name("python3"), PathBuf::from("python3")];
    if let Ok(named) = Command::new("pyenv").args(["which", "envoy"]).output() {
        let path = PathBuf::from(String::from_utf8_lossy(&named.stdout).trim());
        if path.is_file() {
            out.insert(0, path.with_file_name("python3"));
        }
    }
    out
}

/// Envoy's version, for example `1.40.0`.
pub(crate) fn version(envoy: &Path) -> Option<String> {
    let out = Command::new(envoy).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    // `PATH  version: COMMIT/1.40.0/Clean/RELEASE/BoringSSL`
    text.split("version:").nth(1)?.split('/').nth(1).map(str::to_owned)
}

/// The `--drain-time-s` that the manual asks for.
pub(crate) const DOCUMENTED_DRAIN_S: u32 = 5;

/// Arguments for an Envoy that shares its host with others.
pub fn arguments(bootstrap: &Path, base_id: u32, drain_s: u32) -> Vec<String> {
    let tokens = ["-c", &bootstrap.display().to_string(), "--concurrency", "1", "--disable-hot-restart", "--base-id"];
    let mut args: Vec<String> = tokens.map(str::to_owned).to_vec();
    args.extend([
        base_id.to_string(),
        "--log-level".into(),
        "warn".into(),
        "--drain-time-s".into(),
        drain_s.to_string(),
    ]);
    args
}

/// The baseline's traffic shares per class, as region → basis points. If a control plane is running, this is its split
/// before the fault, so that both send the same share to the failing provider.
pub(crate) type Shares = BTreeMap<String, BTreeMap<String, u64>>;

/// Shares by capacity alone, over the permitted regions.
pub(crate) fn shares_by_capacity(topology: &Topology) -> Shares {
    let capacities = |class: &Class| {
        let permitted = topology.regions.iter().filter(|r| class.is_permitted_in(&r.jurisdiction));
        permitted.map(|r| (r.name.clone(), r.capacity_milli_rps / 1000)).collect()
    };
    topology.classes.iter().map(|c| (c.name.clone(), capacities(c))).collect()
}

/// Bootstrap of the baseline (`E-t` in benchmark rows): one cluster per class, with every outage defence of a static
/// Envoy enabled.
pub(crate) fn baseline_bootstrap(topology: &Topology, proxy: &Proxy, shares: &Shares) -> Value {
    let classes: Vec<&Class> = topology.classes.iter().filter(|c| c.is_permitted_in(&proxy.jurisdiction)).collect();
    let mut clusters: Vec<Value> = classes.iter().map(|c| cluster(topology, c, shares.get(&c.name))).collect();
    let routes: Vec<Value> = classes.iter().flat_map(|c| routes(c)).collect();
    let http = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "anchor",
        "stream_idle_timeout": "0s",
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes}]},
        "http_filters": [{"name": "envoy.filters.http.router", "typed_config":
            {"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}],
    });
    let mut chain =
        json!({"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": http}]});
    if let Some(certificates) = &topology.tls {
        let (downstream, upstream) = tls_sockets(certificates);
        chain["transport_socket"] = downstream;
        clusters.iter_mut().for_each(|cluster| cluster["transport_socket"] = upstream.clone());
    }
    json!({
        "node": {"id": proxy.name, "cluster": "anchor"},
        "admin": {"address": address(proxy.admin)},
        "static_resources": {
            "listeners": [{"name": "public", "address": address(proxy.address), "filter_chains": [chain]}],
            "clusters": clusters,
        },
    })
}

/// The baseline's transport sockets for HTTPS from clients and for mTLS to backends.
fn tls_sockets(certificates: &Certificates) -> (Value, Value) {
    let socket = |side: &str, own: &str| {
        let own = certificates.key_pair(own);
        json!({"name": "envoy.transport_sockets.tls", "typed_config": {
            "@type": format!("type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.{side}TlsContext"),
            "common_tls_context": {"tls_params": {"tls_maximum_protocol_version": "TLSv1_3"}, "tls_certificates":
                [{"certificate_chain": {"filename": own.certificate_file}, "private_key": {"filename": own.key_file}}]}}})
    };
    let mut upstream = socket("Upstream", CLIENT);
    upstream["typed_config"]["sni"] = json!(BACKEND_HOST);
    upstream["typed_config"]["common_tls_context"]["validation_context"] = json!({
        "trusted_ca": {"filename": certificates.ca_file()},
        "match_typed_subject_alt_names": [{"san_type": "DNS", "matcher": {"exact": BACKEND_HOST}}],
    });
    (socket("Downstream", LISTENER), upstream)
}

fn address(at: std::net::SocketAddr) -> Value {
    json!({"socket_address": {"address": at.ip().to_string(), "port_value": at.port()}})
}

fn routes(class: &Class) -> Vec<Value> {
    let cluster = format!("class_{}", class.name);
    let of_class = json!({"name": "x-residency-class", "string_match": {"exact": class.name}});
    let post = json!({"name": ":method", "string_match": {"exact": "POST"}});
    let previous = json!([{"name": "envoy.retry_host_predicates.previous_hosts", "typed_config":
        {"@type": "type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate"}}]);
    let retry = |on: &str| {
        json!({"retry_on": on, "num_retries": 2, "per_try_timeout": "0.25s", "retriable_status_codes": [503],
            "retry_back_off": {"base_interval": "0.005s", "max_interval": "0.02s"},
            "retry_host_predicate": previous, "host_selection_retry_max_attempts": 8})
    };
    // Retry a POST only if the upstream cannot have received any of it. One attempt may use the whole route timeout.
    let mut safe = retry("connect-failure,refused-stream");
    if let Some(map) = safe.as_object_mut() {
        map.remove("per_try_timeout");
    }
    vec![
        json!({"match": {"prefix": "/stream", "headers": [of_class]},
            "route": {"cluster": cluster, "timeout": "0s"}}),
        json!({"match": {"prefix": "/", "headers": [of_class, post]},
            "route": {"cluster": cluster, "timeout": "2s", "retry_policy": safe}}),
        json!({"match": {"prefix": "/", "headers": [of_class]},
            "route": {"cluster": cluster, "timeout": "2s",
                "retry_policy": retry("connect-failure,refused-stream,5xx,reset,retriable-status-codes")}}),
    ]
}

fn cluster(topology: &Topology, class: &Class, shares: Option<&BTreeMap<String, u64>>) -> Value {
    let mut endpoints = Vec::new();
    for region in topology.regions.iter().filter(|r| class.is_permitted_in(&r.jurisdiction)) {
        let share = shares.and_then(|s| s.get(&region.name)).copied().unwrap_or(0);
        // Envoy rejects a weight of 0, so a region without a share stays as a last resort.
        let weight = (share / (region.endpoints.len().max(1) as u64)).max(1);
        for at in region.endpoints.values() {
            endpoints.push(json!({"endpoint": {"address": address(*at)}, "load_balancing_weight": weight}));
        }
    }
    json!({
        "name": format!("class_{}", class.name),
        "type": "STATIC",
        "connect_timeout": format!("{}s", BASELINE_CONNECT_TIMEOUT.0 as f64 / 1e3),
        "lb_policy": "ROUND_ROBIN",
        "load_assignment": {"cluster_name": format!("class_{}", class.name), "endpoints": [{"lb_endpoints": endpoints}]},
        "common_lb_config": {"healthy_panic_threshold": {"value": 0.0}, "update_merge_window": "0s"},
        "circuit_breakers": {"thresholds": [{"max_connections": 20000, "max_pending_requests": 20000,
            "max_requests": 20000, "max_retries": 20000}]},
        "health_checks": [{"timeout": "0.25s", "interval": "0.5s", "no_traffic_interval": "0.5s",
            "unhealthy_threshold": 3, "healthy_threshold": 2, "http_health_check":
                {"path": "/healthz", "retriable_statuses": [{"start": 500, "end": 600}]}}],
        "outlier_detection": {"consecutive_5xx": 3, "enforcing_consecutive_5xx": 100,
            "consecutive_gateway_failure": 3, "enforcing_consecutive_gateway_failure": 100,
            "consecutive_local_origin_failure": 3, "enforcing_consecutive_local_origin_failure": 100,
            "split_external_local_origin_errors": false, "interval": "0.5s", "base_ejection_time": "5s",
            "max_ejection_time": "10s", "max_ejection_percent": 100, "enforcing_success_rate": 0,
            "failure_percentage_threshold": 8, "enforcing_failure_percentage": 100,
            "failure_percentage_minimum_hosts": 1, "failure_percentage_request_volume": 15,
            "successful_active_health_check_uneject_host": false},
    })
}

/// Accumulates one Envoy's per-host counters. They disappear when a host leaves the cluster and restart at 0 when it
/// returns, so only the increase since the last reading is added.
#[derive(Debug, Default)]
pub(crate) struct HostCounts {
    last: BTreeMap<String, u64>,
    total: BTreeMap<String, AttemptCounts>,
}

impl HostCounts {
    /// Parses `/clusters` and returns attempts per provider: requests plus failed connections, since `rq_total`
    /// excludes refused connections. Envoy has no counter for started attempts, so `begun` counts opened
    /// connections, any of which may still fail.
    pub(crate) fn read(&mut self, clusters: &str, topology: &Topology) -> BTreeMap<String, AttemptCounts> {
        let regions = topology.regions.iter();
        let provider_at: BTreeMap<String, &str> =
            regions.flat_map(|r| r.endpoints.values().map(|at| (at.to_string(), r.provider.as_str()))).collect();
        for provider in topology.providers() {
            self.total.entry(provider).or_default();
        }
        let mut seen = BTreeMap::new();
        for line in clusters.lines() {
            let Some((name, value)) = line.rsplit_once("::") else { continue };
            let mut tokens = name.split("::");
            let (_cluster, at, key) = (tokens.next(), tokens.next(), tokens.next());
            let (Some(at), Some(key @ ("rq_total" | "cx_connect_fail" | "cx_total"))) = (at, key) else { continue };
            let (Some(provider), Ok(now)) = (provider_at.get(at), value.parse::<u64>()) else { continue };
            let was = self.last.get(name).copied().unwrap_or(0);
            if let Some(sum) = self.total.get_mut(*provider) {
                let added = if now >= was { now - was } else { now };
                sum.tries += if key == "cx_total" { 0 } else { added };
                sum.begun += if key == "cx_connect_fail" { 0 } else { added };
            }
            seen.insert(name.to_owned(), now);
        }
        self.last = seen;
        self.total.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::tests::topology;

    #[test]
    fn baseline_enables_outage_defences() {
        let topology = topology();
        let proxy = topology.proxy("anchor").expect("anchor").clone();
        let all = baseline_bootstrap(&topology, &proxy, &shares_by_capacity(&topology));
        let clusters = all["static_resources"]["clusters"].as_array().expect("clusters");
        assert_eq!(clusters.len(), 4, "us-ca is not permitted in DE");
        for cluster in clusters {
            assert_eq!(cluster["common_lb_config"]["update_merge_window"], "0s");
            assert_eq!(cluster["common_lb_config"]["healthy_panic_threshold"]["value"], 0.0);
            assert_eq!(cluster["health_checks"][0]["no_traffic_interval"], "0.5s");
            assert_eq!(cluster["outlier_detection"]["split_external_local_origin_errors"], false);
        }
        let eu = clusters.iter().find(|c| c["name"] == "class_eu").expect("eu");
        let hosts = eu["load_assignment"]["endpoints"][0]["lb_endpoints"].as_array().expect("hosts").len();
        assert_eq!(hosts, 6, "two each in DE, NL and NL; none in Belgium");
    }
    #[test]
    fn refused_connections_count_as_attempts() {
        let topology = topology();
        let at = *topology.regions[0].endpoints.values().next().expect("endpoint");
        let text = format!(
            "class_eu::{at}::cx_total::9\nclass_eu::{at}::rq_total::40\nclass_us::{at}::rq_total::2\n\
             class_eu::{at}::cx_connect_fail::3\nclass_eu::default_priority::max_retries::3\n"
        );
        let mut counts = HostCounts::default();
        let first = counts.read(&text, &topology);
        assert_eq!((first["aws"], first["gcp"]), (AttemptCounts { tries: 45, begun: 51 }, AttemptCounts::default()));
        assert_eq!(counts.read("", &topology)["aws"].tries, 45, "a removed host keeps its count");
        assert_eq!(counts.read(&text, &topology)["aws"].tries, 90, "a returning host counts from zero");
        assert_eq!(counts.read(&text, &topology)["aws"], AttemptCounts { tries: 90, begun: 102 });
    }
}
