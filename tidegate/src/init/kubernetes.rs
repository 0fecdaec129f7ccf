//! Drafts a fleet from the objects of Kubernetes clusters.
//!
//! The region comes from the nodes' `providerID` and `topology.kubernetes.io/region` label, and must be given if any
//! node lacks them. `podsMax` is the nodes' allocatable pods. The port is the Service's port 80 or 443, or one with a
//! well-known name; otherwise it is the one with the readiness probe, or the first. `entry` chooses the way by
//! which proxies reach that Service, and its health check.
//!
//! The other settings have these sources:
//!
//! - Cluster names: the end of each context's name. Equal ends get the provider or region, as in `aws-prod`.
//! - `nodeAutoscaling: true`: Karpenter's NodePools or node labels, or the Cluster Autoscaler's status. Tidegate may
//!   then ask for more pods than today's nodes hold, so check `podsMax`.
//! - The target and health check: the Deployment that an Ingress, an HTTPRoute or a load balancer exposes, or
//!   `--workload`, and its readiness probe.
//! - `domains` and `routes`: its Ingress and HTTPRoute objects. A pattern becomes the prefix `/`. Certificates, filters
//!   and annotations are not copied.
//! - The Cluster's `gateway`: the Service of the ingress controller.
//! - `scaledBy`, with `--scale`: `hpa` or `keda` for a Deployment that has one, and otherwise `tidegate`.

use super::entry::{Entry, Exposed, health_check};
use super::ingress::{self, Rule};
use super::prompt::Prompt;
use super::survey::{Survey, survey};
use super::template::{Application, Backends, Cluster, Draft, HealthCheck, Target};
use super::{countries, cron_jobs, followers, service};
use crate::args::init::{Init, region_name};
use crate::failure::Failure;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, Node, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::RegionName;

const REGION_LABELS: [&str; 2] = ["topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"];
/// The kubelet's default limit, for a cluster without nodes.
const PODS_PER_NODE: u32 = 110;
const PODS_MAX: u32 = 1_000_000;
/// The lowest `podsMax` of a cluster with a node autoscaler, whose present nodes may be very few.
const AUTOSCALED_PODS: u32 = 1_000;
const WORKLOADS_SHOWN: usize = 20;
/// The domain of the clusters' default addresses. `.internal` is reserved for private DNS zones.
const PRIVATE_DOMAIN: &str = "tidegate.internal";

/// The workloads of one cluster, by `namespace/deployment`.
type Workloads = BTreeMap<String, Workload>;

/// A Deployment with a Service in front of it.
struct Workload {
    target: Target,
    check: Option<HealthCheck>,
    has_load_balancer: bool,
    replicas: u32,
}

pub(super) async fn from_clusters(args: &Init, prompt: &mut Prompt) -> Result<Draft, Failure> {
    let namespace = check_flags(args)?;
    let contexts = &args.from_kube_context;
    let surveys = futures::future::try_join_all(contexts.iter().map(|context| survey(context, namespace))).await?;
    let workloads: Vec<Workloads> =
        surveys.iter().map(|survey| workloads(survey, namespace.is_some(), args.bypass_ingress)).collect();
    let chosen = choose_workload(&surveys, &workloads, args, prompt)?;
    let first = &workloads[0][&chosen];
    let target = &first.target;
    let mut cluster_regions = Vec::new();
    for (i, survey) in surveys.iter().enumerate() {
        cluster_regions.push(region(survey, args.region.get(i), prompt)?);
    }
    let names = cluster_names(contexts, &cluster_regions);
    let mut entries = Vec::new();
    for (survey, all) in surveys.iter().zip(&workloads) {
        let workload = &all[&chosen];
        let exposed = Exposed { target: &workload.target, has_load_balancer: workload.has_load_balancer };
        entries.push(Entry::choose(survey, exposed, args, prompt)?);
    }
    let routing = ingress::routing(&entries[0].rules);
    let mut clusters = Vec::new();
    let mut regions = Vec::new();
    for (i, (name, region)) in names.into_iter().zip(cluster_regions).enumerate() {
        let survey = &surveys[i];
        let workload = &workloads[i][&chosen];
        if workload.target != *target || workload.check != first.check || ingress::routing(&entries[i].rules) != routing
        {
            let what = format!("{chosen} has another Service, port, probe or route in `{}`", survey.context);
            eprintln!("warning: {what} than in `{}`; the fleet follows the latter", contexts[0]);
        }
        if !regions.contains(&region) {
            regions.push(region.clone());
        }
        clusters.push(Cluster {
            address: args.address.get(i).cloned().unwrap_or_else(|| format!("{name}.{PRIVATE_DOMAIN}")),
            name,
            region,
            pods_max: pods_max(survey),
            node_autoscaling: survey.node_autoscaler.is_some(),
            reach: entries[i].reach.clone(),
            replicas: workload.replicas,
        });
    }
    if let Target { service, port: Some(port), .. } = target {
        eprintln!("warning: Service {service} has several ports; traffic goes to {port} unless you change `port`");
    }
    if regions.len() == 1 {
        eprintln!("warning: the fleet has one region, so it cannot fail over until you add a cluster in another");
    }
    let draft = Draft {
        regions: countries(regions, &[], args, prompt)?,
        service: service(args, &target.deployment, prompt)?,
        check: health_check(target, first.check.as_ref(), &entries, args, prompt)?,
        routing,
        trusted_hops: args.trusted_hop.clone(),
        backends: Backends::Pods { clusters, application: application(args, &surveys, target) },
        has_prices: args.prices,
        public_only: None,
    };
    for line in cron_jobs::describe(&surveys, &target.namespace, &format!("{}/default", draft.service)) {
        eprintln!("{line}");
    }
    Ok(draft)
}

/// Returns the only namespace that needs to be read, if the flags name one.
fn check_flags(args: &Init) -> Result<Option<&str>, Failure> {
    let contexts = &args.from_kube_context;
    if contexts.iter().collect::<BTreeSet<_>>().len() < contexts.len() {
        return Err(Failure::usage("--from-kube-context names a context twice", "name each cluster once"));
    }
    for (flag, count) in [("region", args.region.len()), ("address", args.address.len())] {
        if count > 0 && count != contexts.len() {
            let what = format!("the numbers of --{flag} and --from-kube-context differ");
            return Err(Failure::usage(what, format!("give one {flag} per context, in the same order, or none")));
        }
    }
    let of_workload = args.workload.as_deref().and_then(|workload| workload.split('/').next());
    match (args.namespace.as_ref().map(|name| name.as_str()), of_workload) {
        (Some(whole), Some(other)) if whole != other => {
            Err(Failure::usage(format!("--workload is not in the namespace {whole}"), "correct one of the two flags"))
        }
        (whole, other) => Ok(whole.or(other)),
    }
}

fn application(args: &Init, surveys: &[Survey], target: &Target) -> Application {
    let followers = if args.namespace.is_some() { followers::followers(surveys, target) } else { Vec::new() };
    followers::warn_of_assumptions(&followers, target, args.scale);
    let scaler = args.scale.then(|| followers::scaler(surveys, &target.namespace, &target.deployment));
    Application { target: target.clone(), scaler, followers }
}

fn workloads(survey: &Survey, is_namespace_named: bool, bypasses_ingress: bool) -> Workloads {
    let all = survey.deployments.iter().filter_map(|deployment| {
        let rules = if bypasses_ingress { Vec::new() } else { ingress::rules(survey, &deployment.namespace()?) };
        workload(deployment, &survey.services, &rules)
    });
    let wanted = all.filter(|found| is_namespace_named || !found.target.namespace.starts_with("kube-"));
    wanted.map(|found| (format!("{}/{}", found.target.namespace, found.target.deployment), found)).collect()
}

fn choose_workload(
    surveys: &[Survey],
    workloads: &[Workloads],
    args: &Init,
    prompt: &mut Prompt,
) -> Result<String, Failure> {
    let next = "deploy the application and a Service that selects its pods to every cluster, under the same names";
    let lacking = |name: &str| workloads.iter().position(|all| !all.contains_key(name));
    if let Some(name) = &args.workload {
        let Some(index) = lacking(name) else { return Ok(name.clone()) };
        let context = &surveys[index].context;
        return Err(Failure::new(format!("kube context `{context}` has no Deployment {name} with a Service"), next));
    }
    let mut common: Vec<&str> = workloads[0].keys().map(String::as_str).filter(|n| lacking(n).is_none()).collect();
    if let Some(namespace) = &args.namespace {
        let rules = ingress::rules(&surveys[0], namespace.as_str());
        let exposure = |name: &str| exposure(&workloads[0][name], &rules);
        let highest = common.iter().map(|name| exposure(name)).max();
        common.retain(|name| Some(exposure(name)) == highest);
    }
    match common.as_slice() {
        [] => Err(Failure::new("no Deployment with a Service exists in all of the clusters", next)),
        [only] => Ok((*only).to_owned()),
        several => {
            let more = if several.len() > WORKLOADS_SHOWN { ", ..." } else { "" };
            let question = format!("Deployment ({}{more})", several[..several.len().min(WORKLOADS_SHOWN)].join(", "));
            prompt.ask(&question, None, "--workload NAMESPACE/NAME", |name| {
                several.contains(&name).then(|| name.to_owned()).ok_or_else(|| "write one of those".to_owned())
            })
        }
    }
}

/// How much of a workload users can reach. The most exposed one of a namespace takes the application's traffic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exposure {
    Internal,
    SomePaths,
    AllPaths,
}

fn exposure(workload: &Workload, rules: &[Rule]) -> Exposure {
    let own: Vec<&Rule> = rules.iter().filter(|rule| rule.service == workload.target.service).collect();
    if workload.has_load_balancer || own.iter().any(|rule| rule.is_root()) {
        Exposure::AllPaths
    } else if own.is_empty() {
        Exposure::Internal
    } else {
        Exposure::SomePaths
    }
}

/// Pairs a Deployment with a Service that selects its pods. It prefers one that `rules` lead to, then a load balancer,
/// then the same name.
fn workload(deployment: &Deployment, services: &[Service], rules: &[Rule]) -> Option<Workload> {
    let name = deployment.name_any();
    let namespace = deployment.namespace()?;
    let template = &deployment.spec.as_ref()?.template;
    let containers = &template.spec.as_ref()?.containers;
    let replicas = followers::replicas(deployment);
    let selecting = services.iter().filter(|service| followers::selects(service, deployment));
    let candidates = selecting.filter_map(|service| {
        let spec = service.spec.as_ref()?;
        let all = spec.ports.as_ref()?;
        let tcp = all.iter().filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
        let checked = tcp.map(|port| (port, containers.iter().find_map(|container| check(container, port))));
        // A readiness probe is often on a management port, so it only breaks ties.
        let (port, check) = checked.min_by_key(|(port, check)| (!is_for_users(port), check.is_none()))?;
        let port = (all.len() > 1).then_some(port.port);
        let target =
            Target { namespace: namespace.clone(), deployment: name.clone(), service: service.name_any(), port };
        let has_external_ips = spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty());
        let has_load_balancer = spec.type_.as_deref() == Some("LoadBalancer") || has_external_ips;
        Some(Workload { target, check, has_load_balancer, replicas })
    });
    let is_routed = |found: &Workload| rules.iter().any(|rule| rule.service == found.target.service);
    candidates.min_by_key(|found| (!is_routed(found), !found.has_load_balancer, found.target.service != name))
}

fn is_for_users(port: &ServicePort) -> bool {
    [80, 443].contains(&port.port) || matches!(port.name.as_deref(), Some("http" | "https" | "http2" | "grpc" | "web"))
}

/// The container's readiness probe, if it is on the port behind `served`, which is the one that probers reach.
fn check(container: &Container, served: &ServicePort) -> Option<HealthCheck> {
    let number = |port: &IntOrString| match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            let mut ports = container.ports.iter().flatten();
            ports.find(|port| port.name.as_ref() == Some(name)).map(|port| port.container_port)
        }
    };
    let probe = container.readiness_probe.as_ref()?;
    let target = served.target_port.as_ref().and_then(number)?;
    if let Some(http) = probe.http_get.as_ref().filter(|http| number(&http.port) == Some(target)) {
        let path = format!("/{}", http.path.as_deref().unwrap_or_default().trim_start_matches('/'));
        return Some(HealthCheck::Http { path, tls: http.scheme.as_deref() == Some("HTTPS") });
    }
    if let Some(grpc) = probe.grpc.as_ref().filter(|grpc| grpc.port == target) {
        return Some(HealthCheck::Grpc { service: grpc.service.clone().filter(|name| !name.is_empty()) });
    }
    probe.tcp_socket.as_ref().filter(|tcp| number(&tcp.port) == Some(target)).map(|_| HealthCheck::Tcp)
}

fn region(survey: &Survey, given: Option<&RegionName>, prompt: &mut Prompt) -> Result<RegionName, Failure> {
    let Survey { context, nodes, .. } = survey;
    let label = |node: &Node| REGION_LABELS.iter().find_map(|label| node.labels().get(*label)).cloned();
    let labels: Vec<String> = nodes.iter().filter_map(label).collect::<BTreeSet<_>>().into_iter().collect();
    if labels.len() > 1 && given.is_none() {
        let what = format!("the nodes of kube context `{context}` are in several regions: {}", labels.join(", "));
        return Err(Failure::new(what, "a cluster has one region and country; if that holds, name it with --region"));
    }
    let of_node = |node: &Node| {
        let provider_id = node.spec.as_ref()?.provider_id.as_ref()?;
        let (scheme, _) = provider_id.split_once("://")?;
        let provider = match scheme {
            "gce" => "gcp",
            "hcloud" => "hetzner",
            other => other,
        };
        RegionName::new(&format!("{provider}/{}", label(node)?.to_lowercase())).ok()
    };
    let found = nodes.first().and_then(of_node);
    let found = found.filter(|first| nodes.iter().all(|node| of_node(node).as_ref() == Some(first)));
    if let Some(region) = given.cloned().or(found) {
        return Ok(region);
    }
    let question = format!("PROVIDER/REGION of kube context `{context}`, whose nodes do not all name one");
    prompt.ask(&question, None, "--region PROVIDER/REGION for each context, in the same order", region_name)
}

fn pods_max(survey: &Survey) -> u32 {
    let pods = |node: &Node| {
        let allocatable = node.status.as_ref()?.allocatable.as_ref()?;
        let quantity = allocatable.get("pods")?;
        quantity.0.parse::<u32>().ok()
    };
    let total = survey.nodes.iter().map(|node| pods(node).unwrap_or(PODS_PER_NODE)).fold(0, u32::saturating_add);
    let present = if total == 0 { PODS_PER_NODE } else { total.min(PODS_MAX) };
    let Some(autoscaler) = survey.node_autoscaler else { return present };
    let limit = present.max(AUTOSCALED_PODS);
    eprintln!("warning: {autoscaler} adds nodes to `{}`; set `podsMax` ({limit}) to what it may reach", survey.context);
    limit
}

/// A name from the end of a context's name, which may be an ARN or `user@cluster`.
fn short_name(context: &str) -> String {
    let last = context.rsplit(['/', '@']).next().unwrap_or_default();
    dns_label(if last.starts_with("gke_") { last.rsplit('_').next().unwrap_or_default() } else { last })
}

/// Text that is valid in a DNS name, and short enough for the names of the charts' objects.
fn dns_label(text: &str) -> String {
    let name: String =
        text.chars().take(36).map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    let trimmed = name.trim_matches('-');
    if trimmed.is_empty() { "cluster".to_owned() } else { trimmed.to_owned() }
}

/// Names that tell the clusters apart. `prod` and `prod-2` would be easy to swap, so equal names get their provider or
/// region, and a number only if that is the same too.
fn cluster_names(contexts: &[String], regions: &[RegionName]) -> Vec<String> {
    let short: Vec<String> = contexts.iter().map(|context| short_name(context)).collect();
    let mut names: Vec<String> = Vec::new();
    for (name, region) in short.iter().zip(regions) {
        let sharing = || short.iter().zip(regions).filter(|(other, _)| *other == name);
        let located = if sharing().count() == 1 {
            name.clone()
        } else if sharing().filter(|(_, other)| other.provider == region.provider).count() == 1 {
            dns_label(&format!("{}-{name}", region.provider))
        } else {
            dns_label(&format!("{region}-{name}"))
        };
        let mut candidate = located.clone();
        let mut number = 1;
        while names.contains(&candidate) {
            number += 1;
            candidate = format!("{located}-{number}");
        }
        names.push(candidate);
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_with_the_same_end_are_named_after_their_location() {
        let names = |regions: [&str; 3]| {
            let contexts = ["arn:aws:eks:eu-west-1:1:cluster/prod", "gke_shop_europe-west4_prod", "anna@Test"];
            cluster_names(&contexts.map(str::to_owned), &regions.map(|region| RegionName::new(region).unwrap()))
        };
        assert_eq!(names(["aws/a", "gcp/b", "aws/a"]), ["aws-prod", "gcp-prod", "test"]);
        assert_eq!(names(["aws/a", "aws/b", "aws/a"]), ["aws-a-prod", "aws-b-prod", "test"]);
        assert_eq!(names(["aws/a", "aws/a", "aws/a"]), ["aws-a-prod", "aws-a-prod-2", "test"]);
    }
}
