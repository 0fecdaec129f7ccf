//! The values of each chart for one cluster.

use super::clusters::{ClusterPlan, ServerPlan, gossip_host};
use super::sites::{Layout, Site};
use super::{API_PORT, ETCD_QUOTA, XDS_PORT, load_balancers, object_name, urls};
use crate::args::generate::Helm;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClientGroup, DnsServer, EdgeLocation, Fleet, Name, Reach, Scaler};

/// The Secret with a server's certificate for etcd.
pub(super) const STORE_CLIENT_SECRET: &str = "tidegate-store-tls";
const BACKUP_SCHEDULE: &str = "17 3 * * *";

/// The name of the Secret with the certificate of a prober, client group or DNS server.
pub(super) fn tls_secret(role: &str, name: &Name) -> String {
    format!("tidegate-{role}-{}-tls", object_name(name))
}

/// The server's name inside its own cluster.
pub(super) fn server_service(args: &Helm, server: &ServerPlan<'_>) -> String {
    format!("{}.{}.svc", server.release(), args.namespace())
}

pub(super) fn image(reference: &str) -> Value {
    // A colon before the last slash belongs to the registry's port.
    let name_start = reference.rfind('/').unwrap_or(0);
    match reference[name_start..].find(':') {
        Some(colon) => {
            let (repository, tag) = reference.split_at(name_start + colon);
            json!({ "repository": repository, "tag": &tag[1..] })
        }
        None => json!({ "repository": reference }),
    }
}

pub(super) fn server(
    args: &Helm,
    layout: &Layout,
    plan: &ClusterPlan<'_>,
    server: &ServerPlan<'_>,
    requires_signed_reports: bool,
) -> Value {
    // The hook that applies the fleet runs beside the server, and so need not wait for the load balancer or its name.
    let api = format!("https://{}:{API_PORT}", server_service(args, server));
    let mut values = json!({
        "image": image(&args.image),
        "externalIP": server.host,
        "service": load_balancers::internal_at(args, plan, &server.host),
        // Without a ConfigMap to fall back on, the chart refuses an upgrade that forgets the fleet's files.
        "fleet": { "configMap": "", "apply": { "servers": [api] } },
    });
    if requires_signed_reports {
        values["requireSignedReports"] = json!(true);
    }
    if let Some(host) = &server.gossip_host {
        values["gossipService"] = load_balancers::for_gossip(args, plan, host);
    }
    if let Some(site) = server.site {
        values["etcd"] = json!({ "endpoints": layout.store_endpoints(site), "secretName": STORE_CLIENT_SECRET });
        values["extraArgs"] = json!([format!("--store-quota={ETCD_QUOTA}")]);
        values["backups"] = json!({ "schedule": BACKUP_SCHEDULE, "servers": [api] });
        values["fleet"]["apply"]["enabled"] = json!(server.applies_fleet);
    } else {
        values["region"] = json!(plan.region.to_string());
    }
    values
}

pub(super) fn etcd(args: &Helm, layout: &Layout, plan: &ClusterPlan<'_>, site: &Site) -> Value {
    let members: BTreeMap<&String, &String> = layout.sites.iter().map(|site| (&site.name, &site.store_host)).collect();
    let mut values = json!({
        "name": site.name,
        "members": members,
        "clusterToken": layout.store_id,
        "service": load_balancers::internal_at(args, plan, &site.store_host),
    });
    if let Some(reference) = &args.etcd_image {
        values["image"] = image(reference);
    }
    values
}

pub(super) fn dns(args: &Helm, servers: &[String], plan: &ClusterPlan<'_>, server: &DnsServer) -> Value {
    let name = &server.name;
    let mut service = load_balancers::public(plan);
    match server.addresses.iter().find(|address| address.is_ipv4()) {
        Some(address) if plan.region.provider.as_str() == "aws" => {
            let fix = "add the annotations aws-load-balancer-eip-allocations and -subnets";
            eprintln!("warning: AWS does not give DNS server {name} the address {address} by itself; {fix}");
        }
        Some(address) => service["loadBalancerIP"] = json!(address.to_string()),
        None => eprintln!("warning: DNS server {name} has no IPv4 address; reserve one, and add it to its `addresses`"),
    }
    json!({
        "image": image(&args.image),
        "name": name.as_str(),
        "servers": urls(servers, XDS_PORT),
        "service": service,
        "tls": { "secretName": tls_secret("dns", name) },
    })
}

pub(super) fn agent(args: &Helm, servers: &[String], fleet: &Fleet, plan: &ClusterPlan<'_>) -> Value {
    let mut values = json!({
        "image": image(&args.image),
        "cluster": plan.cluster.name.as_str(),
        "servers": urls(servers, XDS_PORT),
        "namespaces": Namespaces::of(fleet, plan),
    });
    let hosts: BTreeSet<&str> = plan.probers.iter().map(|vantage| gossip_host(vantage)).collect();
    let shared_host = if hosts.len() == 1 { hosts.first() } else { None };
    if let Some(host) = shared_host {
        values["proberService"] = load_balancers::internal_at(args, plan, host);
        values["proberService"]["shared"] = json!(true);
    }
    let mut probers = Vec::new();
    for vantage in &plan.probers {
        let secret = tls_secret("prober", &vantage.name);
        let mut prober = json!({ "name": vantage.name.as_str(), "gossip": vantage.gossip, "secretName": secret });
        if shared_host.is_none() {
            prober["service"] = load_balancers::internal_at(args, plan, gossip_host(vantage));
        }
        probers.push(prober);
    }
    values["probers"] = probers.into();
    let kinds = &fleet.kubernetes.kinds;
    if !kinds.is_empty() {
        let entries = kinds.iter().map(|kind| json!({ "name": kind.name(), "replicasPath": kind.replicas_path }));
        values["workloadKinds"] = entries.collect();
    }
    if fleet.kubernetes.placements.iter().any(|placement| placement.volumes.is_some()) {
        values["volumes"] = json!({ "enabled": true });
    }
    let with_batches = batch_namespaces(fleet, plan);
    if !with_batches.is_empty() {
        values["batch"] = json!({ "namespaces": with_batches, "readOnly": fleet.is_observing() });
    }
    values
}

/// The namespaces of the batches that may run in the cluster, and of those that residency forbids there, whose Jobs the
/// agent must still see and suspend.
pub(super) fn batch_namespaces<'a>(fleet: &'a Fleet, plan: &ClusterPlan<'_>) -> BTreeSet<&'a str> {
    let clusters = &fleet.kubernetes.clusters;
    let mut namespaces = BTreeSet::new();
    for batch in &fleet.kubernetes.batches {
        let may_run = batch.clusters.iter().any(|cluster| clusters[cluster.at()].name == plan.cluster.name);
        if may_run || !fleet.permits(batch.class, plan.cluster.region) {
            namespaces.insert(batch.cron_job.namespace.as_str());
        }
    }
    namespaces
}

/// The agent may write only in the namespaces in which Tidegate scales a workload.
#[derive(Serialize)]
pub(super) struct Namespaces<'a> {
    scaled: BTreeSet<&'a str>,
    observed: BTreeSet<&'a str>,
    gateways: Vec<&'a str>,
}

impl<'a> Namespaces<'a> {
    pub(super) fn of(fleet: &'a Fleet, plan: &ClusterPlan<'a>) -> Self {
        let mut scaled = BTreeSet::new();
        let mut observed = BTreeSet::new();
        for (pool, _) in fleet.pools().filter(|(pool, _)| fleet.cluster_of(*pool).name == plan.cluster.name) {
            let placement = fleet.placement_of(pool);
            let namespace = placement.deployment.namespace.as_str();
            if fleet.is_observing() || placement.scaled_by == Scaler::Nobody {
                observed.insert(namespace);
            } else {
                scaled.insert(namespace);
            }
        }
        observed.retain(|namespace| !scaled.contains(namespace));
        let gateways = match &plan.cluster.reach {
            Reach::Gateway(Some(gateway)) => vec![gateway.namespace.as_str()],
            Reach::Gateway(None) | Reach::Pods => Vec::new(),
        };
        Self { scaled, observed, gateways }
    }

    pub(super) fn all(&self) -> Vec<&'a str> {
        self.scaled.iter().chain(&self.observed).chain(&self.gateways).copied().collect()
    }
}

/// Existing public edges get no preset. On AWS it would replace their load balancer, or Kubernetes would refuse it.
fn edge_service(args: &Helm, layout: &Layout, plan: &ClusterPlan<'_>) -> Value {
    if args.public_edges != Some(true) {
        return load_balancers::internal(args, plan);
    }
    if !layout.is_from_earlier_release {
        return load_balancers::public(plan);
    }
    if plan.region.provider.as_str() == "aws" {
        let fix = "to replace it, delete the Service and set `service.public: aws` in your own values";
        eprintln!(
            "warning: edges in {} keep the default load balancer, which may be internal; {fix}",
            plan.cluster.name
        );
    }
    json!({ "type": "LoadBalancer" })
}

fn declared_hostname<'a>(fleet: &'a Fleet, group: &ClientGroup) -> Option<&'a str> {
    let edge = fleet.ingress.edges.iter().find(|edge| edge.group == group.name)?;
    match &edge.public.as_ref()?.location {
        EdgeLocation::Hostname(host) => Some(host),
        EdgeLocation::Addresses(_) => None,
    }
}

pub(super) fn edge(args: &Helm, layout: &Layout, fleet: &Fleet, plan: &ClusterPlan<'_>, group: &ClientGroup) -> Value {
    let mut ports = BTreeMap::new();
    for listener in fleet.services.iter().map(|service| &service.listener) {
        let name = &listener.name;
        ports.insert(name.to_string(), listener.port);
        if let Some(port) = listener.settings.health_port {
            ports.insert(format!("{name}/health"), port);
        }
        if let Some(port) = listener.settings.tls.as_ref().and_then(|tls| tls.redirect_port) {
            ports.insert(format!("{name}/redirect"), port);
        }
    }
    let listeners: Vec<Value> = ports.iter().map(|(name, port)| json!({ "name": name, "port": port })).collect();
    let mut service = edge_service(args, layout, plan);
    // The owner of an earlier installation has published the name in another way.
    if !layout.is_from_earlier_release
        && let Some(host) = declared_hostname(fleet, group)
    {
        load_balancers::request_address(&mut service, plan, host);
    }
    json!({
        "image": image(&args.image),
        "group": group.name.as_str(),
        "servers": urls(&layout.server_hosts(args), XDS_PORT),
        "listeners": listeners,
        "service": service,
        "tls": { "secretName": tls_secret("edge", &group.name) },
    })
}
