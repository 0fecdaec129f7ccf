//! `clusters`, `workloads` and `explain workload`.
//!
//! `SERVING` counts the pods needed for current traffic, `INCOMING` those for traffic waiting to move in, and `STANDBY`
//! those kept for an outage.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{age, out, print_each, show, state, table};
use std::collections::BTreeSet;
use tidegate_api::{ClusterLine, Clusters, PodPoolLine, WorkloadLine, Workloads};

/// The warnings to print. Alarms are always printed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Warnings {
    All,
    /// Every Deployment of an application may have the same warning, which would bury a rare one.
    OnePerFix,
}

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

pub(crate) async fn workloads(client: &Client, out: Output, all: bool) -> Result<u8, Failure> {
    let found: Workloads = client.get("/v1/workloads").await?;
    show(out, &found, |found| {
        if found.workloads.is_empty() {
            return out!("No workloads are configured. Declare a document of kind Placement.");
        }
        print_pools(&Vec::from_iter(&found.workloads), if all { Warnings::All } else { Warnings::OnePerFix });
    })
}

/// Prints a table with a row for each workload and cluster, and then their problems.
fn print_pools(workloads: &[&WorkloadLine], warnings: Warnings) {
    let pools = || workloads.iter().flat_map(|workload| workload.clusters.iter().map(move |pool| (*workload, pool)));
    // An empty forbidden cluster is the normal case, and only noise here.
    let shown = pools().filter(|(_, pool)| pool.permitted || pool.replicas > 0 || !pool.problems.is_empty());
    let rows = shown.map(|(workload, pool)| [vec![workload.name.clone()], pool_row(pool)].concat());
    out!("{}", table(&[&["WORKLOAD"], &POOL_HEADER[..]].concat(), rows));
    print_problems(pools(), warnings);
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

fn print_problems<'a>(pools: impl Iterator<Item = (&'a WorkloadLine, &'a PodPoolLine)>, warnings: Warnings) {
    let mut printed_fixes = BTreeSet::new();
    let mut omitted = 0;
    for (workload, pool) in pools {
        for problem in &pool.problems {
            let is_warning = problem.kind == "warning";
            let fix = problem.message.split_once(": ").map_or(problem.message.as_str(), |(_, fix)| fix);
            if is_warning && warnings == Warnings::OnePerFix && !printed_fixes.insert(fix) {
                omitted += 1;
                continue;
            }
            let severity = if is_warning { "warning" } else { "alarm" };
            out!("{} {} in {}: {}", state(severity), workload.name, pool.cluster, problem.message);
        }
    }
    if omitted > 0 {
        out!("and {omitted} more with the same fixes: `tidegate workloads --all` prints every warning");
    }
}

/// The workloads that `name` refers to, and their followers. It is a Placement, a follower, a class, or
/// `NAMESPACE/DEPLOYMENT`.
fn select(all: &[WorkloadLine], name: &str) -> Vec<WorkloadLine> {
    let exact = all.iter().any(|workload| workload.name == name);
    let is_named = |workload: &&WorkloadLine| match exact {
        true => workload.name == name,
        false => workload.classes.iter().any(|class| class == name) || has_object(workload, name),
    };
    let named = all.iter().filter(is_named);
    let names: BTreeSet<&String> =
        named.flat_map(|workload| workload.followers.iter().chain([&workload.name])).collect();
    all.iter().filter(|workload| names.contains(&workload.name)).cloned().collect()
}

/// Whether `name` is the workload's `NAMESPACE/DEPLOYMENT`, or that of a Deployment which its labels select.
fn has_object(workload: &WorkloadLine, name: &str) -> bool {
    let Some((namespace, object)) = name.split_once('/') else { return false };
    let mut members = workload.clusters.iter().flat_map(|pool| &pool.members);
    namespace == workload.namespace && (object == workload.deployment || members.any(|member| member == object))
}

pub(crate) async fn explain(client: &Client, out: Output, name: &str) -> Result<u8, Failure> {
    let mut found: Workloads = client.get("/v1/workloads").await?;
    let known: Vec<String> = found.workloads.iter().map(|workload| workload.name.clone()).collect();
    found.workloads = select(&found.workloads, name);
    if found.workloads.is_empty() {
        let known = known.join(", ");
        let fix = if known.is_empty() { "declare a Placement".to_owned() } else { format!("use one of: {known}") };
        return Err(Failure::usage(format!("the fleet has no workload `{}`", name.escape_debug()), fix));
    }
    show(out, &found, |found| print_applications(&found.workloads))
}

/// Explains each workload. Followers whose leader is among them share one table below it, since there may be dozens.
fn print_applications(workloads: &[WorkloadLine]) {
    let is_shown_with_leader =
        |workload: &WorkloadLine| workloads.iter().any(|other| workload.follows.contains(&other.name));
    for workload in workloads.iter().filter(|workload| !is_shown_with_leader(workload)) {
        print_explanation(workload);
        let followers: Vec<&WorkloadLine> =
            workloads.iter().filter(|other| other.follows.contains(&workload.name)).collect();
        if followers.is_empty() {
            continue;
        }
        out!("\nIts followers. A cluster gets only the traffic that all of them can serve:");
        for follower in &followers {
            out!("  {}: {}, scaled by {}", follower.name, follower.sizing, follower.scaled_by);
        }
        out!("");
        print_pools(&followers, Warnings::All);
    }
}

fn print_explanation(workload: &WorkloadLine) {
    let WorkloadLine { name, namespace, deployment, scaled_by, sizing, .. } = workload;
    out!("workload {name}: {namespace}/{deployment}, scaled by {scaled_by}");
    out!("  {sizing}; follows the residency rules of {}", workload.classes.join(", "));
    print_each("  waiting: ", &workload.waits);
    out!("\n{}\n", table(&POOL_HEADER, workload.clusters.iter().map(pool_row)));
    for pool in &workload.clusters {
        out!("{} ({}): {}", pool.cluster, pool.region, pool.reason);
        if !pool.members.is_empty() {
            out!("  its labels select {}; the counts are those of the scarcest", pool.members.join(", "));
        }
    }
    print_problems(workload.clusters.iter().map(|pool| (workload, pool)), Warnings::All);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn workload(name: &str, deployment: &str, followers: &[&str], members: &[&str]) -> WorkloadLine {
        let pool = json!({
            "cluster": "nl", "region": "gcp/europe-west4", "permitted": true, "replicas": 1, "ready": 1,
            "unschedulable": 0, "terminating": 0, "addresses": 0, "serving": 1, "incoming": 0, "standby": 0,
            "state": "steady", "reason": "", "problems": [], "members": members,
        });
        let workload = json!({
            "name": name, "classes": ["shop/eu"], "namespace": "shop", "deployment": deployment,
            "scaled_by": "tidegate", "sizing": "", "waits": [], "clusters": [pool], "followers": followers,
        });
        serde_json::from_value(workload).unwrap()
    }

    #[test]
    fn explanation_covers_a_workload_and_its_followers() {
        let all = [
            workload("mailer", "mailer", &[], &[]),
            workload("shop/eu", "web", &["shop/eu+cart", "shop/eu+{tier=back}"], &[]),
            workload("shop/eu+cart", "cart", &[], &[]),
            workload("shop/eu+{tier=back}", "{tier=back}", &[], &["ads", "email"]),
        ];
        let selected = |name| Vec::from_iter(select(&all, name).into_iter().map(|workload| workload.deployment));
        assert_eq!(selected("shop/eu"), ["web", "cart", "{tier=back}"]);
        assert_eq!(selected("shop/web"), ["web", "cart", "{tier=back}"]);
        assert_eq!(selected("shop/eu+cart"), ["cart"]);
        assert_eq!(selected("shop/email"), ["{tier=back}"]);
        assert!(selected("other/email").is_empty());
    }
}
