//! The fleets on which predictions are tested. Each has three clouds, of which `aws` is the cheapest, and one class.

use crate::backend::CLASS_HEADER;
use crate::databases::{EUROPE, Region, TestDatabase};
use crate::deployment::dns::DnsDeployment;
use crate::dns::DnsProgram;
use crate::fleet_builder::{FleetBuilder, ServingRegion, document, file};
use crate::fleet_dir::clusters::{cluster_document, placement_document};
use crate::fleet_dir::{self, FleetConfig};
use crate::paths::tool;
use anyhow::Result;
use serde_json::{Value, json};

/// The name of the class, its Deployment and its Service.
pub(super) const CLASS: &str = "eu";
/// Requests per second, both declared and sent.
pub(super) const RATE: u64 = 20;
/// The pods that serve [`RATE`].
pub(super) const PODS: u32 = 10;
const OUTSIDE: &str = "outside/frankfurt";
/// One prober in each cloud, and one outside.
const PROBER_REGIONS: [&str; 4] = [EUROPE[0].name, EUROPE[1].name, EUROPE[2].name, OUTSIDE];

/// A Kubernetes cluster of a fleet.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClusterPlan {
    pub name: &'static str,
    pub region: &'static str,
    /// The pods that run before Tidegate starts.
    pub pods: u32,
}

const SOURCE: ClusterPlan = ClusterPlan { name: "aws-de-1", region: EUROPE[0].name, pods: PODS };
const RECEIVER: ClusterPlan = ClusterPlan { name: "gcp-de-1", region: EUROPE[2].name, pods: 1 };

/// The parts of Tidegate that a fleet has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FleetKind {
    /// A server and an etcd member in each cloud, with mutual TLS. The other fleets have one server outside the clouds.
    Servers,
    /// The only receiver is a Kubernetes cluster with one standby pod.
    Cluster,
    /// A PostgreSQL primary in `aws`, with an asynchronous standby in each other cloud.
    Database,
    /// The fleet of the scenario `edge-lost`.
    Dns,
    /// The fleet of the scenario `volume-failover`.
    Volumes,
    /// A cluster and a PostgreSQL member in each of `aws` and `gcp`.
    Drill,
}

impl FleetKind {
    /// Why this machine cannot run the fleet, if it cannot.
    pub fn unsupported(self) -> Result<Option<String>> {
        let missing = if self != Self::Dns && tool("etcd").is_none() {
            "etcd"
        } else if !self.clusters().is_empty() && !crate::kubernetes::is_installed() {
            "Kubernetes"
        } else if !self.database_regions().is_empty() && !TestDatabase::is_available() {
            "PostgreSQL"
        } else if self == Self::Dns && crate::envoy::find().is_none() {
            "Envoy"
        } else if self == Self::Dns {
            return Ok(DnsDeployment::unsupported()?.or_else(|| DnsProgram::missing(&[DnsProgram::Unbound])));
        } else if self == Self::Volumes {
            return Ok(crate::volumes::unsupported());
        } else {
            return Ok(None);
        };
        Ok(Some(format!("{missing} was not found: run `cargo xtask setup`")))
    }

    /// The clusters with fake nodes. The last one receives the traffic.
    pub(super) fn clusters(self) -> &'static [ClusterPlan] {
        match self {
            Self::Cluster => &[RECEIVER],
            Self::Drill => &[SOURCE, RECEIVER],
            Self::Servers | Self::Database | Self::Dns | Self::Volumes => &[],
        }
    }

    /// The regions of the database's members. The first has the primary.
    pub(super) fn database_regions(self) -> Vec<Region> {
        match self {
            Self::Database => EUROPE.to_vec(),
            Self::Drill => vec![EUROPE[0], EUROPE[2]],
            Self::Servers | Self::Cluster | Self::Dns | Self::Volumes => Vec::new(),
        }
    }

    /// The file that declares where the servers and their store run.
    pub(super) fn control_plane_file(self) -> (String, String) {
        let in_clouds = EUROPE.map(|region| region.name);
        let spec = match self {
            Self::Servers => {
                let [aws, azure, gcp] = in_clouds;
                let locations = json!({"server-aws": aws, "server-azure": azure, "server-gcp": gcp,
                    "m0": aws, "m1": azure, "m2": gcp});
                json!({"servers": in_clouds, "store": in_clouds, "locations": locations})
            }
            Self::Database | Self::Drill => json!({"servers": [OUTSIDE], "store": [OUTSIDE]}),
            Self::Cluster | Self::Dns | Self::Volumes => json!({ "servers": [OUTSIDE] }),
        };
        file("control-plane.yaml", &[document("ControlPlane", "control-plane", &spec)])
    }
}

/// The fleet with placeholder addresses. [`FleetKind::Dns`] and [`FleetKind::Volumes`] bring their own.
pub(super) fn fleet(kind: FleetKind) -> Result<FleetConfig> {
    let mut added = vec![kind.control_plane_file()];
    if !kind.clusters().is_empty() {
        added.push(("kubernetes.yaml".to_owned(), kubernetes(kind)));
    }
    let mut files = vec![
        places(kind).file("places.yaml"),
        FleetBuilder::placeholder_probers(&PROBER_REGIONS).file("senses.yaml"),
        file("service.yaml", &[document("Service", "payroll", &service(kind))]),
    ];
    files.extend(added.clone());
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let mut config = fleet_dir::example_with(&files)?;
    config.policy.extend(added);
    config.keep_demand = true;
    Ok(config)
}

/// The rate that `region` can take, or `None` if it serves nothing.
///
/// Without clusters, neither receiver can carry the demand alone, so a failover needs both.
fn capacity(kind: FleetKind, region: Region) -> Option<u64> {
    let has_cluster = kind.clusters().iter().any(|cluster| cluster.region == region.name);
    if region == EUROPE[0] || has_cluster {
        Some(5 * RATE)
    } else if kind.clusters().is_empty() {
        Some(RATE)
    } else {
        None
    }
}

fn places(kind: FleetKind) -> FleetBuilder {
    let mut fleet = FleetBuilder::default();
    fleet.providers(&["aws", "azure", "gcp", "outside"]);
    fleet.areas(&["europe", "america"]);
    for (region, cost) in EUROPE.into_iter().zip(["$0.30", "$0.45", "$0.60"]) {
        match capacity(kind, region) {
            Some(rps) => fleet.region(region.name, ServingRegion::in_europe(region.jurisdiction, rps, cost)),
            None => fleet.vantage_region(region.name, region.jurisdiction),
        }
    }
    fleet.vantage_region(OUTSIDE, "DE");
    fleet
}

fn service(kind: FleetKind) -> Value {
    let mut endpoints = Vec::new();
    for (index, region) in EUROPE.into_iter().enumerate() {
        let has_cluster = kind.clusters().iter().any(|cluster| cluster.region == region.name);
        if capacity(kind, region).is_some() && !has_cluster {
            endpoints.push(json!({"region": region.name, "host": format!("127.0.1.{}", index + 1), "port": 8080}));
        }
    }
    // A cluster must not get traffic before the loss, or it would already have the pods.
    let share_max = if kind.clusters().is_empty() { "50 %" } else { "100 %" };
    let class = json!({
        "name": CLASS,
        "permitted": ["DE", "NL"],
        "match": {"header": {"name": CLASS_HEADER, "value": CLASS}},
        "clientCanSet": true,
        "demand": {"edge-de": format!("{RATE} rps")},
        "providerShareMax": share_max,
    });
    json!({
        "listener": {"name": "public", "address": "0.0.0.0", "port": 10_000},
        "domains": ["payroll.example"],
        "routes": [{"prefix": "/", "timeout": "2s", "perTryTimeout": "400ms", "retries": 3}],
        "healthCheck": {"http": {"path": "/healthz"}, "interval": "500ms", "timeout": "400ms",
            "unhealthyAfter": 2, "healthyAfter": 3},
        "classes": [class],
        "endpoints": endpoints,
    })
}

fn kubernetes(kind: FleetKind) -> String {
    let cluster = |plan: &ClusterPlan| cluster_document(plan.name, plan.region, "gateway");
    let clusters: String = kind.clusters().iter().map(cluster).collect();
    let per_pod = RATE / u64::from(PODS);
    let settings = format!("perPod: {per_pod} rps, scaledBy: tidegate, minReplicas: 1, startTime: 2s");
    clusters + &placement_document(CLASS, &settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fleets_load_again_after_the_harness_has_written_them() {
        for kind in [FleetKind::Servers, FleetKind::Cluster, FleetKind::Database, FleetKind::Drill] {
            let config = fleet(kind).unwrap();
            let documents = fleet_dir::documents(&config.fleet, &config.policy).unwrap();
            let loaded = tidegate_config::load_documents(documents).unwrap().fleet;
            assert!(loaded.control_plane.is_some(), "{kind:?}");
            assert_eq!(loaded.kubernetes.clusters.len(), kind.clusters().len(), "{kind:?}");
        }
    }
}
