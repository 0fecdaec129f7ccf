//! `clusters`, `workloads` and `explain workload`.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{age, out, print_each, show, state, table};
use tidegate_api::{ClusterLine, Clusters, PodPoolLine, WorkloadLine, Workloads};

pub(crate) async fn clusters(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Clusters = client.get("/v1/clusters").await?;
    show(out, &found, |found| {
        if found.clusters.is_empty() {
            return out!("No clusters are configured. Declare a document of kind Cluster.");
        }
        let header = ["CLUSTER", "REGION", "STATE", "REACHED VIA", "WANTED", "READY", "POD LIMIT", "FREE CAPACITY"];
        out!("{}", table(&header, found.clusters.iter().map(cluster_row)));
        for cluster in found.clusters.iter().filter(|cluster| cluster.state != "ok") {
            let cause = match cluster.api_error.as_str() {
                "" => "check that its cluster-agent is running and can reach this server",
                error => error,
            };
            let silence = age(cluster.api_age_ms);
            out!("{}: no response for {silence}, showing the last known counts; {cause}", cluster.name);
        }
    })
}

fn cluster_row(cluster: &ClusterLine) -> Vec<String> {
    let free = cluster.free.as_ref().map_or("unknown".to_owned(), |free| {
        let cores = free.cpu_millis / 1_000;
        let gibibytes = free.memory_bytes >> 30;
        format!("{} pods, {cores} cores, {gibibytes} GiB", free.pods)
    });
    vec![
        cluster.name.clone(),
        format!("{} ({})", cluster.region, cluster.jurisdiction),
        state(&cluster.state.replace('_', " ")),
        cluster.reach.clone(),
        cluster.wanted.to_string(),
        cluster.ready.to_string(),
        cluster.pods_max.to_string(),
        free,
    ]
}

pub(crate) async fn workloads(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Workloads = client.get("/v1/workloads").await?;
    show(out, &found, |found| {
        if found.workloads.is_empty() {
            return out!("No workloads are configured. Declare a document of kind Placement.");
        }
        let pools =
            || found.workloads.iter().flat_map(|workload| workload.clusters.iter().map(move |pool| (workload, pool)));
        // An empty forbidden cluster is the normal case, and only noise here.
        let shown = pools().filter(|(_, pool)| pool.permitted || pool.replicas > 0 || !pool.problems.is_empty());
        let rows = shown.map(|(workload, pool)| [vec![workload.name.clone()], pool_row(pool)].concat());
        out!("{}", table(&[&["WORKLOAD"], &POOL_HEADER[..]].concat(), rows));
        pools().for_each(|(workload, pool)| print_problems(workload, pool));
    })
}

const POOL_HEADER: [&str; 7] = ["CLUSTER", "WANTED", "READY", "SERVING", "INCOMING", "STANDBY", "STATE"];

fn pool_row(pool: &PodPoolLine) -> Vec<String> {
    vec![
        pool.cluster.clone(),
        pool.wanted.map_or("-".to_owned(), |wanted| wanted.to_string()),
        format!("{}/{}", pool.ready, pool.replicas),
        pool.serving.to_string(),
        pool.incoming.to_string(),
        pool.standby.to_string(),
        state(&pool.state.replace('_', " ")),
    ]
}

fn print_problems(workload: &WorkloadLine, pool: &PodPoolLine) {
    for problem in &pool.problems {
        let severity = if problem.kind == "warning" { "warning" } else { "alarm" };
        out!("{} {} in {}: {}", state(severity), workload.name, pool.cluster, problem.message);
    }
}

/// `name` is a Placement, a class that one serves, or `NAMESPACE/DEPLOYMENT`.
pub(crate) async fn explain(client: &Client, out: Output, name: &str) -> Result<u8, Failure> {
    let mut found: Workloads = client.get("/v1/workloads").await?;
    let known: Vec<String> = found.workloads.iter().map(|workload| workload.name.clone()).collect();
    let exact = known.iter().any(|known| known == name);
    found.workloads.retain(|w| match exact {
        true => w.name == name,
        false => w.classes.iter().any(|class| class == name) || format!("{}/{}", w.namespace, w.deployment) == name,
    });
    if found.workloads.is_empty() {
        let known = known.join(", ");
        let fix = if known.is_empty() { "declare a Placement".to_owned() } else { format!("use one of: {known}") };
        return Err(Failure::usage(format!("the fleet has no workload `{}`", name.escape_debug()), fix));
    }
    show(out, &found, |found| found.workloads.iter().for_each(print_explanation))
}

fn print_explanation(workload: &WorkloadLine) {
    let WorkloadLine { name, namespace, deployment, scaled_by, sizing, .. } = workload;
    out!("workload {name}: {namespace}/{deployment}, scaled by {scaled_by}");
    out!("  {sizing}; follows the residency rules of {}", workload.classes.join(", "));
    print_each("  waiting: ", &workload.waits);
    out!("\n{}\n", table(&POOL_HEADER, workload.clusters.iter().map(pool_row)));
    for pool in &workload.clusters {
        out!("{} ({}): {}", pool.cluster, pool.region, pool.reason);
    }
    workload.clusters.iter().for_each(|pool| print_problems(workload, pool));
}
