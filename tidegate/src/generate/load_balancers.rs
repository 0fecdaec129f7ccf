//! The values of the load balancers' Services. One that should be internal is never public without the operator's word.

use super::clusters::ClusterPlan;
use crate::args::generate::Helm;
use crate::failure::Failure;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// The providers whose annotations for load balancers the charts know.
const KNOWN_CLOUDS: [&str; 3] = ["aws", "gcp", "azure"];

/// Refuses a cluster at a provider for which nothing makes a load balancer internal. Most are public by default.
pub(super) fn check(args: &Helm, plans: &[ClusterPlan<'_>]) -> Result<(), Failure> {
    for plan in plans {
        let provider = plan.region.provider.as_str();
        let is_annotated = args.internal_annotation.iter().any(|annotation| annotation.provider == provider);
        let may_be_public = args.allow_public.iter().any(|allowed| allowed == provider);
        if KNOWN_CLOUDS.contains(&provider) || is_annotated || may_be_public {
            continue;
        }
        let what = format!("the internal load balancers in {} may be public; nothing was written", plan.cluster.name);
        let next = format!(
            "pass the annotation that makes them internal as --internal-annotation {provider}:KEY=VALUE, or accept that \
             with --allow-public {provider}"
        );
        return Err(Failure::usage(what, next));
    }
    Ok(())
}

pub(super) fn public(plan: &ClusterPlan<'_>) -> Value {
    with_preset(plan, "public")
}

pub(super) fn internal(args: &Helm, plan: &ClusterPlan<'_>) -> Value {
    let mut service = with_preset(plan, "internal");
    annotate_as_internal(&mut service, args, plan);
    service
}

/// An internal load balancer that is reached at `host`.
pub(super) fn internal_at(args: &Helm, plan: &ClusterPlan<'_>, host: &str) -> Value {
    let mut service = internal(args, plan);
    request_address(&mut service, plan, host);
    service
}

/// The server's second load balancer. The chart takes its type and preset from the first, but not its annotations.
pub(super) fn for_gossip(args: &Helm, plan: &ClusterPlan<'_>, host: &str) -> Value {
    let mut service = json!({ "address": host });
    annotate_as_internal(&mut service, args, plan);
    request_address(&mut service, plan, host);
    service
}

/// `scope` is `internal` or `public`.
fn with_preset(plan: &ClusterPlan<'_>, scope: &str) -> Value {
    let provider = plan.region.provider.as_str();
    let mut service = json!({ "type": "LoadBalancer" });
    if KNOWN_CLOUDS.contains(&provider) {
        service[scope] = json!(provider);
    }
    service
}

fn annotate_as_internal(service: &mut Value, args: &Helm, plan: &ClusterPlan<'_>) {
    let provider = plan.region.provider.as_str();
    for annotation in args.internal_annotation.iter().filter(|annotation| annotation.provider == provider) {
        service["annotations"][&annotation.key] = json!(annotation.value);
    }
}

pub(super) fn request_address(service: &mut Value, plan: &ClusterPlan<'_>, host: &str) {
    if host.parse::<Ipv4Addr>().is_err() {
        // By default, ExternalDNS reads only the first since 0.22, and only the second before.
        for key in ["external-dns.kubernetes.io/hostname", "external-dns.alpha.kubernetes.io/hostname"] {
            service["annotations"][key] = json!(host);
        }
    } else if plan.region.provider.as_str() == "aws" {
        let fix = "use a DNS name, or add the annotations aws-load-balancer-subnets and -private-ipv4-addresses";
        eprintln!("warning: AWS does not give a load balancer the address {host} by itself; {fix}");
    } else {
        service["loadBalancerIP"] = json!(host);
    }
}
