//! Turns the followers of all Placements into placements of their own.
//!
//! Placements that name one workload, and have a cluster in common, share it. It then holds the data of them all, so
//! it runs only where all are permitted, and so do they. The same name in other clusters is another workload.
//!
//! If two Placements list the same workload or selector and have a cluster in common, it is one follower. It gets the
//! sum of their needs, and must have the same `scaledBy` in both. Of their other settings, the larger floor and the
//! longer times apply. A country that policy denies to one application is denied to all that share a follower with it.
//! Removing a shared follower from one of the lists is a widening of residency if it may then run in a country that
//! this list's class forbids. In a cluster that sharing takes away, the application's other workloads keep their
//! replicas, and are no longer listed.
//!
//! A selector leaves out a Deployment that another Placement names, so the selector's application would not count
//! towards its size or its residency. Where another application's selector runs in the same namespace, the pods may be
//! that application's, so Tidegate neither watches nor removes a forbidden follower, and `tidegate config check` warns.
//!
//! A follower is named after its first Placement, as in `shop/eu+cart`, in commands, alerts and metrics.

use super::followers::Follower;
use super::placement::DeclaredPlacement;
use crate::diagnostic::Sink;
use crate::raw::At;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClassIx, DeploymentName, Fleet, Leader, Placement, WorkloadRole};

const KEY: &str = "spec.followers";

/// One entry of a Placement's `followers`.
#[derive(Debug)]
struct Entry {
    /// The position of the Placement.
    leader: usize,
    follower: At<Follower>,
}

/// The entries that name one workload, sorted by leader. Never empty.
type Group = Vec<Entry>;

/// Appends the followers of `workloads`, sorted by name, and takes the clusters that a shared follower forbids away
/// from its leaders.
pub(super) fn add_followers(workloads: &mut Vec<DeclaredPlacement>, fleet: &Fleet, has_cells: bool, sink: &mut Sink) {
    let groups = groups(workloads);
    for group in &groups {
        check_entries(group, workloads, fleet, sink);
        narrow_leaders(group, workloads, fleet, sink);
        check_local_data(group, workloads, fleet, has_cells, sink);
    }
    // A follower runs where its leaders do, which is known only after all groups have narrowed them.
    let mut followers = Vec::new();
    for group in &groups {
        let follower = join(group, workloads);
        for other in workloads.iter().chain(&followers) {
            check_overlap(&follower, group[0].follower.line, other, sink);
        }
        followers.push(follower);
    }
    followers.sort_by(|a, b| a.placement.name.cmp(&b.placement.name));
    workloads.extend(followers);
}

fn groups(leaders: &[DeclaredPlacement]) -> Vec<Group> {
    let mut by_name: BTreeMap<&DeploymentName, Vec<Group>> = BTreeMap::new();
    for (index, leader) in leaders.iter().enumerate() {
        let shares_a_cluster = |entry: &Entry| !leaders[entry.leader].clusters.is_disjoint(&leader.clusters);
        for follower in &leader.followers {
            let groups = by_name.entry(&follower.value.deployment).or_default();
            // The new entry may connect groups that had no cluster in common.
            let mut joined: Group =
                groups.extract_if(.., |group| group.iter().any(shares_a_cluster)).flatten().collect();
            joined.push(Entry { leader: index, follower: follower.clone() });
            joined.sort_by_key(|entry| entry.leader);
            groups.push(joined);
        }
    }
    by_name.into_values().flatten().collect()
}

/// Reports a floor that a cluster cannot hold, and settings of a shared follower that cannot be combined.
fn check_entries(group: &[Entry], leaders: &[DeclaredPlacement], fleet: &Fleet, sink: &mut Sink) {
    let first = &group[0].follower.value;
    let workload = &first.deployment;
    let owner = &leaders[group[0].leader].placement.name;
    for entry in group {
        let leader = &leaders[entry.leader];
        let follower = &entry.follower.value;
        let mut report = |what: String, hint: &str| sink.error(&leader.doc.src, entry.follower.line, KEY, what, hint);
        if follower.stateful_set != first.stateful_set {
            let what = format!("`{owner}` names {workload} as a workload of another kind");
            report(what, "write the same kind in both Placements");
        }
        if follower.scaled_by != first.scaled_by {
            let what =
                format!("{workload} is shared with `{owner}`, where its `scaledBy` is {}", first.scaled_by.as_str());
            report(what, "give the follower the same `scaledBy` in both Placements");
        }
        let minimum = follower.floor.min_replicas;
        let mut clusters = leader.clusters.iter().map(|i| &fleet.kubernetes.clusters[*i]);
        if let Some(cluster) = clusters.find(|cluster| cluster.pods_max < minimum) {
            let what =
                format!("the minimum of {workload}, {minimum}, is more than `podsMax` of cluster `{}`", cluster.name);
            report(what, "lower the follower's `minReplicas`, or raise `podsMax`");
        }
    }
}

/// Reports the settings under which requests could reach two copies of a follower's local data.
fn check_local_data(group: &[Entry], leaders: &[DeclaredPlacement], fleet: &Fleet, has_cells: bool, sink: &mut Sink) {
    let Some(entry) = group.iter().find(|entry| entry.follower.value.has_local_data) else { return };
    let leader = &leaders[entry.leader];
    let regions: BTreeSet<_> = leader.clusters.iter().map(|index| fleet.kubernetes.clusters[*index].region).collect();
    if leader.clusters.len() < 2 {
        return;
    }
    let (cause, hint) = if group.len() > 1 {
        ("several Placements share it, and could move apart", "make one of their targets a follower of the other")
    } else if regions.len() < leader.clusters.len() {
        ("two of its clusters share a region's traffic", "list one cluster of each region in `clusters`")
    } else if has_cells {
        ("each cell would choose a cluster of its own", "list a single cluster in `clusters`")
    } else if leader.doc.spec.standby.is_some() {
        ("`standby` sizes pods for a share of the traffic", "keep pods in the other clusters with `minReplicas`")
    } else {
        return;
    };
    let what =
        format!("{} has local data, so one cluster must serve alone, but {cause}", entry.follower.value.deployment);
    sink.error(&leader.doc.src, entry.follower.line, KEY, what, hint);
}

fn classes(group: &[Entry], leaders: &[DeclaredPlacement]) -> BTreeSet<ClassIx> {
    group.iter().flat_map(|entry| &leaders[entry.leader].placement.classes).copied().collect()
}

fn narrow_leaders(group: &[Entry], leaders: &mut [DeclaredPlacement], fleet: &Fleet, sink: &mut Sink) {
    let classes = classes(group, leaders);
    for entry in group {
        let leader = &mut leaders[entry.leader];
        for index in leader.clusters.clone() {
            let cluster = &fleet.kubernetes.clusters[index];
            let Some(class) = classes.iter().find(|class| !fleet.permits(**class, cluster.region)) else { continue };
            leader.clusters.remove(&index);
            // Only a warning, because an error would block narrowing a class.
            let what = format!(
                "`{}` is not served in cluster `{}` ({}): it shares {} with {}, which forbids that country",
                leader.placement.name,
                cluster.name,
                fleet.regions[cluster.region.at()].jurisdiction,
                entry.follower.value.deployment,
                fleet.class_name(*class),
            );
            let hint = "give each application its own copy of that workload, or list the other clusters in `clusters`; \
                Tidegate does not scale the application's own workloads there, so stop any pods that are left";
            sink.warn(&leader.doc.src, entry.follower.line, KEY, what, hint);
        }
    }
}

/// Builds the follower's placement. Where its leaders differ, it gets the more cautious value.
fn join<'a>(group: &[Entry], leaders: &[DeclaredPlacement<'a>]) -> DeclaredPlacement<'a> {
    let first = &group[0].follower.value;
    let first_leader = &leaders[group[0].leader];
    let stated = || group.iter().map(|entry| &entry.follower.value);
    let followed = || group.iter().map(|entry| &leaders[entry.leader]);
    let sizes = group.iter().map(|entry| Leader { placement: entry.leader.into(), size: entry.follower.value.size });
    let placement = Placement {
        name: name(&first_leader.placement, &first.deployment),
        classes: classes(group, leaders).into_iter().collect(),
        deployment: first.deployment.clone(),
        role: WorkloadRole::Follower { leaders: sizes.collect() },
        scaled_by: first.scaled_by,
        min_replicas: stated().map(|follower| follower.floor.min_replicas).max().unwrap_or(0),
        zero_minimum: stated().all(|follower| follower.floor.zero_minimum),
        move_within: followed().filter_map(|leader| leader.placement.move_within).min(),
        start_time: stated().map(|follower| follower.start_time).max().unwrap_or_default(),
        ready_timeout: stated().map(|follower| follower.ready_timeout).max().unwrap_or_default(),
        scale_down_after: followed().map(|leader| leader.placement.scale_down_after).max().unwrap_or_default(),
        stateful_set: first.stateful_set,
        volumes: None,
        is_estimated: false,
        is_optional: stated().all(|follower| follower.is_optional),
        has_local_data: stated().any(|follower| follower.has_local_data),
    };
    let clusters = followed().flat_map(|leader| &leader.clusters).copied().collect();
    DeclaredPlacement { doc: first_leader.doc, placement, clusters, followers: Vec::new() }
}

/// Such as `shop/eu+cart`, or `shop/eu+billing/ledger` for a workload in another namespace.
fn name(leader: &Placement, workload: &DeploymentName) -> String {
    if workload.namespace == leader.deployment.namespace {
        format!("{}+{}", leader.name, workload.name)
    } else {
        format!("{}+{workload}", leader.name)
    }
}

/// Reports a follower whose pods `other` would size as well.
fn check_overlap(follower: &DeclaredPlacement, line: usize, other: &DeclaredPlacement, sink: &mut Sink) {
    let workload = &follower.placement.deployment;
    let others = &other.placement.deployment;
    if workload.namespace != others.namespace || follower.clusters.is_disjoint(&other.clusters) {
        return;
    }
    if workload == others {
        let what = format!("{workload} is the target of `{}`, which sizes it already", other.placement.name);
        sink.error(&follower.doc.src, line, KEY, what, "remove it from `followers`");
    } else if is_selector_within(workload, others) || is_selector_within(others, workload) {
        let what = format!("the selectors {workload} and {others} match the same Deployments");
        let hint = "use labels that tell them apart, or name the Deployments that need a size of their own";
        sink.error(&follower.doc.src, line, KEY, what, hint);
    }
}

/// For a follower, a label selector that runs in its namespace in `cluster`.
pub(super) fn foreign_selector<'a>(
    follower: &DeclaredPlacement,
    cluster: usize,
    all: &'a [DeclaredPlacement],
) -> Option<&'a Placement> {
    if !follower.placement.is_follower() {
        return None;
    }
    let namespace = &follower.placement.deployment.namespace;
    let mut running = all.iter().filter(|other| other.clusters.contains(&cluster)).map(|other| &other.placement);
    running.find(|other| other.deployment.selector().is_some() && other.deployment.namespace == *namespace)
}

/// Whether both are selectors, and `outer` matches every Deployment that `inner` does.
fn is_selector_within(inner: &DeploymentName, outer: &DeploymentName) -> bool {
    let Some(inner) = inner.selector() else { return false };
    let Some(outer) = outer.selector() else { return false };
    outer.split_terminator(',').all(|label| inner.split(',').any(|own| own == label))
}
