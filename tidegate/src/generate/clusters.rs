//! Decides which cluster runs the server, each prober and each client group's edges.

use crate::failure::Failure;
use std::net::IpAddr;
use tidegate_domain::{ClientGroup, Cluster, Fleet, GroupIx, Name, RegionName, Vantage};

/// A cluster, and what is installed in it besides its agent.
pub(super) struct ClusterPlan<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) region: &'a RegionName,
    pub(super) has_server: bool,
    pub(super) probers: Vec<&'a Vantage>,
    pub(super) groups: Vec<&'a ClientGroup>,
}

/// One entry for each cluster, with the server's first.
pub(super) fn plan<'a>(fleet: &'a Fleet, server: Option<&Name>) -> Result<Vec<ClusterPlan<'a>>, Failure> {
    let server = server_cluster(fleet, server)?;
    let mut plans: Vec<ClusterPlan<'a>> = Vec::new();
    for cluster in &fleet.kubernetes.clusters {
        let region = &fleet.regions[cluster.region.at()].name;
        let has_server = cluster.name == server.name;
        plans.push(ClusterPlan { cluster, region, has_server, probers: Vec::new(), groups: Vec::new() });
    }
    for vantage in &fleet.vantages {
        if gossip_host(vantage).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            let what = format!("prober {} gossips on loopback, which no other pod reaches", vantage.name);
            return Err(Failure::usage(what, "set its `gossip` to the DNS name or address of its load balancer"));
        }
        match choose(&mut plans, &vantage.name, |cluster| cluster.region == vantage.region) {
            Some(plan) => plan.probers.push(vantage),
            None => eprintln!("warning: no cluster is in the region of prober {}; run it elsewhere", vantage.name),
        }
    }
    for (index, group) in fleet.groups.iter().enumerate() {
        match choose(&mut plans, &group.name, |cluster| may_host(fleet, index.into(), cluster)) {
            Some(plan) => plan.groups.push(group),
            None => eprintln!("warning: no cluster is where client group {} is; run its proxies elsewhere", group.name),
        }
    }
    plans.sort_by_key(|plan| !plan.has_server);
    Ok(plans)
}

pub(super) fn gossip_host(vantage: &Vantage) -> &str {
    vantage.gossip.rsplit_once(':').map_or(vantage.gossip.as_str(), |(host, _)| host)
}

/// Among the clusters that fit, the one called `name`, or else the first.
fn choose<'p, 'a>(
    plans: &'p mut [ClusterPlan<'a>],
    name: &Name,
    fits: impl Fn(&Cluster) -> bool,
) -> Option<&'p mut ClusterPlan<'a>> {
    plans.iter_mut().filter(|plan| fits(plan.cluster)).min_by_key(|plan| plan.cluster.name != *name)
}

/// Edges read requests, so they run only in the country that their group declares.
fn may_host(fleet: &Fleet, group: GroupIx, cluster: &Cluster) -> bool {
    let group = &fleet.groups[group.at()];
    let edge = fleet.ingress.edges.iter().find(|edge| edge.group == group.name);
    match edge.and_then(|edge| edge.region) {
        Some(region) => region == cluster.region,
        None => fleet.regions[cluster.region.at()].jurisdiction == group.jurisdiction,
    }
}

/// A server cannot act on the loss of its own cluster, so by default it runs in the one that is filled last.
fn server_cluster<'a>(fleet: &'a Fleet, named: Option<&Name>) -> Result<&'a Cluster, Failure> {
    let clusters = &fleet.kubernetes.clusters;
    if let Some(name) = named {
        let names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        let unknown =
            || Failure::usage(format!("the fleet has no cluster {name}"), format!("use {}", names.join(" or ")));
        return clusters.iter().find(|cluster| cluster.name == *name).ok_or_else(unknown);
    }
    let is_declared =
        |cluster: &Cluster| fleet.control_plane.as_ref().is_some_and(|plane| plane.servers.contains(&cluster.region));
    let cost = |cluster: &Cluster| fleet.regions[cluster.region.at()].cost_per_million;
    let chosen = clusters.iter().max_by_key(|cluster| (is_declared(cluster), cost(cluster)));
    let next = "write one with `tidegate init DIR --from-kube-context NAME`, or generate files for systemd";
    chosen.ok_or_else(|| Failure::usage("the fleet has no Cluster", next))
}
