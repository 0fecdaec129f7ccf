//! The scenario `payroll-kubernetes`: the priced payroll scenario on three real control planes with fake nodes.

use crate::databases::Region;
use crate::deployment::TestDeployment;
use crate::fleet_dir::{self, FleetConfig};
use crate::kubernetes::{Cluster, ControlPlane, NodeOptions, Rates, workload_manifest};
use crate::scenarios::Step;
use crate::scenarios::cost::CostStep;
use crate::scenarios::pods::PodStep;
use crate::timeline::{Icon, Timeline};
use crate::topology::DATA_PORT;
use crate::wait::until_some;
use anyhow::Result;
use std::time::Duration;

pub(crate) const HEADLINE: &str =
    "us-east-1 fails with its cluster and the database primary, Azure's price jumps, and Belgium is cheapest";

pub(crate) const PRICES: &str = include_str!("../../../../config/examples/payroll-kubernetes/prices.yaml");
const LOCATIONS: &str = include_str!("../../../../config/examples/payroll-kubernetes/places.yaml");
const SERVICE: &str = include_str!("../../../../config/examples/payroll-kubernetes/service.yaml");
const KUBERNETES: &str = include_str!("../../../../config/examples/payroll-kubernetes/kubernetes.yaml");

/// Requests per second per proxy. Lower than the declared demand that sizes the pods, because three control planes load
/// a small host heavily and slow responses would look like failing regions.
pub(crate) const RATE: u64 = 30;

const VIRGINIA: &str = "aws-us-1";
const NETHERLANDS: &str = "gcp-nl-1";
const BELGIUM: &str = "gcp-be-1";
const DEPLOYMENTS: [&str; 3] = ["eu", "us", "open"];
/// Each cluster, its region, and the replicas of [`DEPLOYMENTS`] that run before Tidegate starts.
const CLUSTERS: [(&str, &str, [u32; 3]); 3] = [
    (VIRGINIA, "aws/us-east-1", [0, 8, 2]),
    (NETHERLANDS, "gcp/europe-west4", [0, 0, 0]),
    (BELGIUM, "gcp/europe-west1", [0, 0, 4]),
];

/// The regions of the database's members; the first holds the primary. A standby needs a region that probes find healthy.
pub(crate) const DATABASE_REGIONS: [Region; 3] = [
    Region { name: "aws/us-east-1", jurisdiction: "US" },
    Region { name: "gcp/europe-west4", jurisdiction: "NL" },
    Region { name: "azure/westeurope", jurisdiction: "NL" },
];

/// The probers that run: one in the region that fails, and one elsewhere in each cloud. Every probe is a full mTLS
/// handshake. With the example's eight, probers and backends take over a quarter of the scenario's processor time.
const VANTAGES: [&str; 4] = ["aws-1", "aws-2", "azure-1", "gcp-1"];

/// The example `payroll-kubernetes`, without its prices.
pub(crate) fn fleet() -> Result<FleetConfig> {
    let files = [("places.yaml", LOCATIONS), ("service.yaml", SERVICE), ("kubernetes.yaml", KUBERNETES)];
    let mut config = fleet_dir::example_with(&files)?;
    config.fleet.vantages.retain(|vantage| VANTAGES.contains(&vantage.name.as_str()));
    config.policy.push(("kubernetes.yaml".to_owned(), KUBERNETES.to_owned()));
    Ok(FleetConfig { keep_demand: true, ..config })
}

pub(crate) fn steps() -> Vec<Step> {
    use Step::{After, Cost, Pods, Watch};
    // The lower bounds are the declared demand over `perPod`. Measured demand may add pods.
    let has = |cluster, deployment, pods| Pods(PodStep::Has { cluster, deployment, pods });
    let never_scaled = |cluster, deployment| Pods(PodStep::NeverScaled { cluster, deployment });
    vec![
        has(VIRGINIA, "us", 8..=12),
        has(NETHERLANDS, "us", 8..=12),
        has(NETHERLANDS, "eu", 0..=0),
        Pods(PodStep::Kubectl("get deployments")),
        Cost(CostStep::AzurePrice(3)),
        Watch(Duration::from_secs(3)),
        Cost(CostStep::KillRegion),
        Cost(CostStep::AwaitPromotion),
        Step::Carries { class: "us", region: "gcp/europe-west4", expected: true },
        has(BELGIUM, "open", 6..=9),
        Cost(CostStep::AwaitMove),
        has(NETHERLANDS, "eu", 16..=22),
        Watch(Duration::from_secs(8)),
        After,
        Cost(CostStep::Show("workloads")),
        Pods(PodStep::Kubectl("get deployments")),
        never_scaled(BELGIUM, "eu"),
        never_scaled(BELGIUM, "us"),
    ]
}

/// Starts the clusters concurrently, waits for their first pods, and attaches them to the test deployment.
pub(crate) async fn start_clusters(tidegate: &mut TestDeployment, timeline: &Timeline) -> Result<Vec<Cluster>> {
    timeline.log(Icon::Note, "starting three real Kubernetes control planes; their nodes, pods and gateways are fakes");
    let manifests = DEPLOYMENTS.map(|name| workload_manifest(Cluster::NAMESPACE, name, DATA_PORT)).join("---\n");
    let start = async |(last, (name, region, replicas)): (u8, (&str, &str, [u32; 3]))| {
        let (host, dir) = (tidegate.cluster_host(name, last)?, tidegate.paths.file(name));
        let control_plane = ControlPlane::start_on(host, &dir, Rates::Default).await?;
        let mut cluster = Cluster::new(name, region, control_plane, &manifests).await?;
        cluster.add_fake_nodes(NodeOptions::default()).await?;
        for (deployment, count) in DEPLOYMENTS.into_iter().zip(replicas) {
            cluster.scale(deployment, count).await?;
        }
        let ready = || async { cluster.replicas().await.ok().filter(|(wanted, ready)| wanted == ready) };
        until_some("the first pods are ready", Duration::from_secs(60), ready).await?;
        anyhow::Ok(cluster)
    };
    let clusters = futures::future::try_join_all((100..).zip(CLUSTERS).map(start)).await?;
    for cluster in &clusters {
        tidegate.attach(cluster).await?;
    }
    Ok(clusters)
}
