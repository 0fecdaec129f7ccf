//! The values of each chart for one cluster.

use super::clusters::{ClusterPlan, gossip_host};
use super::{API_PORT, XDS_PORT};
use crate::args::generate::Helm;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use tidegate_domain::{ClientGroup, Fleet, Name, Reach, Scaler};

/// The providers whose annotations for an internal load balancer the charts know.
pub(super) const KNOWN_CLOUDS: [&str; 3] = ["aws", "gcp", "azure"];

/// The name of the Secret with a prober's or a client group's certificate.
pub(super) fn tls_secret(role: &str, name: &Name) -> String {
    format!("tidegate-{role}-{}-tls", object_name(name))
}

/// A fleet's name as part of a Kubernetes name.
pub(super) fn object_name(name: &Name) -> String {
    name.as_str().replace(['.', '_'], "-").trim_end_matches('-').to_owned()
}

/// The server's name inside its own cluster.
pub(super) fn server_service(args: &Helm) -> String {
    format!("tidegate-server.{}.svc", args.namespace)
}

fn image(args: &Helm) -> Value {
    // A colon before the last slash belongs to the registry's port.
    let name_start = args.image.rfind('/').unwrap_or(0);
    match args.image[name_start..].find(':') {
        Some(colon) => {
            let (repository, tag) = args.image.split_at(name_start + colon);
            json!({ "repository": repository, "tag": &tag[1..] })
        }
        None => json!({ "repository": args.image }),
    }
}

fn servers(args: &Helm) -> Value {
    json!([format!("https://{}:{XDS_PORT}", args.address)])
}

fn internal_load_balancer(plan: &ClusterPlan<'_>) -> Value {
    let provider = plan.region.provider.as_str();
    let mut service = json!({ "type": "LoadBalancer" });
    if KNOWN_CLOUDS.contains(&provider) {
        service["internal"] = json!(provider);
    }
    service
}

/// An internal load balancer that is reached at `host`.
fn load_balancer_at(plan: &ClusterPlan<'_>, host: &str) -> Value {
    let mut service = internal_load_balancer(plan);
    request_address(&mut service, plan, host);
    service
}

fn request_address(service: &mut Value, plan: &ClusterPlan<'_>, host: &str) {
    if host.parse::<Ipv4Addr>().is_err() {
        service["annotations"] = json!({ "external-dns.alpha.kubernetes.io/hostname": host });
    } else if plan.region.provider.as_str() == "aws" {
        let fix = "use a DNS name, or add the annotations aws-load-balancer-subnets and -private-ipv4-addresses";
        eprintln!("warning: AWS does not give a load balancer the address {host} by itself; {fix}");
    } else {
        service["loadBalancerIP"] = json!(host);
    }
}

pub(super) fn server(args: &Helm, plan: &ClusterPlan<'_>, requires_signed_reports: bool) -> Value {
    // The hook that applies the fleet runs beside the server, and so need not wait for the load balancer or its name.
    let api = format!("https://{}:{API_PORT}", server_service(args));
    let mut values = json!({
        "image": image(args),
        "externalIP": args.address,
        "service": load_balancer_at(plan, &args.address),
        // Without a ConfigMap to fall back on, the chart refuses an upgrade that forgets the fleet's files.
        "fleet": { "configMap": "", "apply": { "servers": [api] } },
    });
    if requires_signed_reports {
        values["requireSignedReports"] = json!(true);
    }
    if let Some(host) = gossip_address(args, plan) {
        // The chart takes the rest from the first Service.
        let mut service = json!({ "address": host });
        request_address(&mut service, plan, &host);
        values["gossipService"] = service;
    }
    values
}

/// The address of the server's second load balancer, if it has one in this cluster.
pub(super) fn gossip_address(args: &Helm, plan: &ClusterPlan<'_>) -> Option<String> {
    let is_derived = cannot_mix_protocols(plan) && args.address.parse::<Ipv4Addr>().is_err();
    match &args.gossip_address {
        None if is_derived => Some(format!("gossip.{}", args.address)),
        given => given.clone(),
    }
}

/// An internal load balancer of GKE carries TCP or UDP, but not both.
pub(super) fn cannot_mix_protocols(plan: &ClusterPlan<'_>) -> bool {
    plan.region.provider.as_str() == "gcp"
}

pub(super) fn agent(args: &Helm, fleet: &Fleet, plan: &ClusterPlan<'_>) -> Value {
    let mut values = json!({
        "image": image(args),
        "cluster": plan.cluster.name.as_str(),
        "servers": servers(args),
        "namespaces": namespaces(fleet, plan),
    });
    let hosts: BTreeSet<&str> = plan.probers.iter().map(|vantage| gossip_host(vantage)).collect();
    let shared_host = if hosts.len() == 1 { hosts.first() } else { None };
    if let Some(host) = shared_host {
        values["proberService"] = load_balancer_at(plan, host);
        values["proberService"]["shared"] = json!(true);
    }
    let mut probers = Vec::new();
    for vantage in &plan.probers {
        let secret = tls_secret("prober", &vantage.name);
        let mut prober = json!({ "name": vantage.name.as_str(), "gossip": vantage.gossip, "secretName": secret });
        if shared_host.is_none() {
            prober["service"] = load_balancer_at(plan, gossip_host(vantage));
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
    values
}

/// The agent may write only in the namespaces in which Tidegate scales a workload.
fn namespaces(fleet: &Fleet, plan: &ClusterPlan<'_>) -> Value {
    let mut scaled = BTreeSet::new();
    let mut observed = BTreeSet::new();
    for (pool, _) in fleet.pools().filter(|(pool, _)| fleet.cluster_of(*pool).name == plan.cluster.name) {
        let placement = fleet.placement_of(pool);
        let namespace = placement.deployment.namespace.as_str();
        if placement.scaled_by == Scaler::Nobody {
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
    json!({ "scaled": scaled, "observed": observed, "gateways": gateways })
}

pub(super) fn edge(args: &Helm, fleet: &Fleet, plan: &ClusterPlan<'_>, group: &ClientGroup) -> Value {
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
    let service = if args.public_edges { json!({ "type": "LoadBalancer" }) } else { internal_load_balancer(plan) };
    json!({
        "image": image(args),
        "group": group.name.as_str(),
        "servers": servers(args),
        "listeners": listeners,
        "service": service,
        "tls": { "secretName": tls_secret("edge", &group.name) },
    })
}
