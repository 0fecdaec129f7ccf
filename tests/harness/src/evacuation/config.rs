//! The fleet's configuration: one class, and one region in each of three providers and countries.

use crate::backend::CLASS_HEADER;
use crate::batch::{BatchPlan, ClusterPlan, EVERY_MINUTE, Setup};
use crate::fleet_builder::{FleetBuilder, ServingRegion, document, file};
use crate::fleet_dir::clusters::{cluster_document, placement_document};
use crate::fleet_dir::{self, FleetConfig};
use crate::kubernetes::Cluster;
use anyhow::Result;
use serde_json::{Value, json};

/// The name of the class, its Deployment and its Service.
pub(super) const CLASS: &str = "eu";
pub(super) const HOST: &str = "payroll.example";
/// Requests per second through each of the two proxies.
pub(super) const RATE: u64 = 15;
const BATCH: &str = "payslips";
/// The server and the proxies run in Germany, which is never forbidden.
const OUTSIDE: &str = "outside/frankfurt";

/// Each has a database member, and the first starts with the primary.
pub(super) const PLACES: [ClusterPlan; 3] = [
    ClusterPlan { name: "aws-ie-1", region: "aws/eu-west-1", country: "IE", cost: "$0.30" },
    ClusterPlan { name: "azure-nl-1", region: "azure/westeurope", country: "NL", cost: "$0.45" },
    ClusterPlan { name: "gcp-fr-1", region: "gcp/europe-west9", country: "FR", cost: "$0.60" },
];
/// The first places have a cluster. The other has a backend on a fixed address.
pub(super) const CLUSTERS: usize = 2;

pub(super) fn provider(place: usize) -> &'static str {
    PLACES[place].region.split('/').next().unwrap_or_default()
}

pub(super) fn clusters() -> Setup {
    let batches = vec![BatchPlan::new(BATCH, EVERY_MINUTE).safe_to_run_twice()];
    Setup { clusters: PLACES[..CLUSTERS].to_vec(), batches, ..Setup::default() }
}

/// The fleet with placeholder addresses.
pub(super) fn fleet() -> Result<FleetConfig> {
    let mut places = FleetBuilder::default();
    places.providers(&["aws", "azure", "gcp", "outside"]);
    places.areas(&["europe", "america"]);
    for place in PLACES {
        places.region(place.region, ServingRegion::in_europe(place.country, 10 * RATE, place.cost));
    }
    places.vantage_region(OUTSIDE, "DE");
    let vantages = Vec::from_iter(PLACES.iter().map(|place| place.region).chain([OUTSIDE]));
    let kubernetes = ("kubernetes.yaml".to_owned(), kubernetes());
    let files = [
        places.file("places.yaml"),
        FleetBuilder::placeholder_probers(&vantages).file("senses.yaml"),
        file("service.yaml", &[document("Service", "payroll", &service())]),
        // It replaces the example's file, which also sets rules.
        file("policy.yaml", &[document("Policy", "residency", &json!({"files": ["policy/residency.rego"]}))]),
        kubernetes.clone(),
    ];
    let files = Vec::from_iter(files.iter().map(|(name, text)| (name.as_str(), text.as_str())));
    let mut config = fleet_dir::example_with(&files)?;
    config.policy.push(kubernetes);
    config.keep_demand = true;
    Ok(config)
}

fn service() -> Value {
    let class = json!({
        "name": CLASS,
        "permitted": Vec::from_iter(PLACES.iter().map(|place| place.country).chain(["DE"])),
        "match": {"header": {"name": CLASS_HEADER, "value": CLASS}},
        "clientCanSet": true,
        "demand": {"edge-de": format!("{} rps", 2 * RATE)},
        // Every place then has traffic.
        "providerShareMax": "40 %",
    });
    json!({
        "listener": {"name": "public", "address": "0.0.0.0", "port": 10_000},
        "domains": [HOST],
        "routes": [
            {"prefix": "/stream", "timeout": "none", "perTryTimeout": "none", "retries": 0},
            {"prefix": "/", "timeout": "2s", "perTryTimeout": "400ms", "retries": 3},
        ],
        "healthCheck": {"http": {"path": "/healthz"}},
        "classes": [class],
        "endpoints": [{"region": PLACES[CLUSTERS].region, "host": "127.0.1.1", "port": 8080}],
    })
}

fn kubernetes() -> String {
    let target = json!({"namespace": Cluster::NAMESPACE, "cronJob": BATCH});
    let batch = json!({"class": format!("payroll/{CLASS}"), "target": target, "safeToRunTwice": true});
    let mut documents = vec![document("Placement", BATCH, &batch)];
    documents.extend(PLACES[..CLUSTERS].iter().map(|place| cluster_document(place.name, place.region, "gateway")));
    documents.push(placement_document(CLASS, "perPod: 10 rps, scaledBy: tidegate, minReplicas: 1, startTime: 2s"));
    documents.concat()
}
