//! Clusters and placements, and the pools and discovered endpoints that follow from them.

mod applications;
mod batches;
mod followers;
mod kinds;
mod placement;
mod settings;
mod volumes;

use super::economics::SpecReader;
use super::{PartialFleet, SourcePosition, Table, Tables, name, names, placeholder_name};
use crate::diagnostic::Sink;
use crate::raw::{At, ClusterSpec, Doc, PortText, Raw, ReachSpec};
use crate::units;
use placement::DeclaredPlacement;
use tidegate_domain::{Cluster, Endpoint, Fleet, Name, PlacementIx, PodPool, Reach, ServicePort};

/// Pods per second that kube-controller-manager creates with its default flags.
const START_RATE: u32 = 20;
/// Maximum pods per cluster or worker.
const PODS_MAX: u32 = 1_000_000;
/// Maximum length of the name of a Kubernetes object, or of a workload in an agent's report.
const NAME_BYTES_MAX: usize = 253;
/// Maximum workload and cluster pairs.
const POOLS_MAX: usize = 20_000;

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) {
    built.fleet.kubernetes.kinds = kinds::lower(raw, sink);
    let clusters: Vec<Option<Cluster>> =
        raw.clusters.iter().map(|doc| cluster(doc, tables, &built.fleet, sink)).collect();
    let Some(clusters) = clusters.into_iter().collect::<Option<Vec<Cluster>>>() else {
        built.incomplete = true;
        return;
    };
    built.fleet.kubernetes.clusters = clusters;
    let table = Table::new("Cluster", names(&raw.clusters), raw);
    built.fleet.kubernetes.batches = batches::lower(raw, &table, built, sink);
    let with_pools = || raw.placements.iter().filter(|doc| doc.spec.target.cron_job.is_none());
    let declared: Vec<DeclaredPlacement> =
        with_pools().filter_map(|doc| placement::read(doc, raw, tables, &table, built, sink)).collect();
    built.incomplete |= declared.len() < with_pools().count();
    if built.incomplete {
        return;
    }
    let mut workloads = placement::merge(declared, &built.fleet, sink);
    applications::add_followers(&mut workloads, &built.fleet, !raw.cells.is_empty(), sink);
    for (i, workload) in workloads.iter().enumerate() {
        add_pools(i.into(), workload, &workloads, built, sink);
        built.fleet.kubernetes.placements.push(workload.placement.clone());
    }
    let pools = built.fleet.kubernetes.pools.len();
    if let Some(doc) = raw.placements.last()
        && pools > POOLS_MAX
    {
        let what = format!("{pools} pairs of a workload and a cluster exceed the limit of {POOLS_MAX}");
        let hint = "list fewer clusters per Placement, or split the fleet";
        sink.error(&doc.src, doc.name.line, "spec.clusters", what, hint);
    }
}

fn cluster(doc: &Doc<ClusterSpec>, tables: &Tables, fleet: &Fleet, sink: &mut Sink) -> Option<Cluster> {
    let raw = &doc.spec;
    let name = name(&doc.name, &doc.src, "name", sink);
    let region = tables.regions.at(&raw.region, &doc.src, "spec.region", sink);
    let mut spec = SpecReader { src: &doc.src, sink };
    if region.and_then(|r| fleet.regions.get(r)).is_some_and(|r| r.vantage_only) {
        spec.error(&raw.region, "region", "this region is vantage-only", "remove `vantageOnly` from the Region");
    }
    if !(1..=PODS_MAX).contains(&raw.pods_max.value) {
        spec.error(&raw.pods_max, "podsMax", "is out of range", &format!("write 1 to {PODS_MAX}"));
    }
    let gateway = raw.gateway.as_ref().map(|gateway| ServicePort {
        namespace: object_name(&gateway.value.namespace, "gateway.namespace", &mut spec),
        name: object_name(&gateway.value.service, "gateway.service", &mut spec),
        port: port(gateway.value.port.as_ref(), "gateway.port", &mut spec),
    });
    let by_pods = raw.reach.as_ref().is_some_and(|reach| reach.value == ReachSpec::Pods);
    if let Some(gateway) = &raw.gateway
        && by_pods
    {
        spec.error(gateway, "gateway", "`reach: pods` uses no gateway", "remove one of the two keys");
    }
    Some(Cluster {
        name,
        pods_max: raw.pods_max.value,
        start_rate: spec.optional(&raw.start_rate, units::start_rate, "startRate").unwrap_or(START_RATE),
        reach: if by_pods { Reach::Pods } else { Reach::Gateway(gateway) },
        node_autoscaling: raw.node_autoscaling,
        storage: volumes::storage(raw, tables, &mut spec),
        region: region?.into(),
    })
}

/// The name of a Kubernetes object: a DNS subdomain in lower case (RFC 1123).
fn object_name(text: &At<String>, key: &str, spec: &mut SpecReader) -> String {
    if text.value.len() > NAME_BYTES_MAX || !text.value.split('.').all(is_label) {
        let what = format!("`{}` is not a Kubernetes name", text.value.escape_debug());
        spec.error(text, key, &what, "use lower-case letters, digits and `-`, as `kubectl get` prints it");
    }
    text.value.clone()
}

fn is_label(text: &str) -> bool {
    let allowed = text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    allowed && !text.is_empty() && !text.starts_with('-') && !text.ends_with('-')
}

fn port(text: Option<&At<PortText>>, key: &str, spec: &mut SpecReader) -> String {
    let Some(text) = text else { return String::new() };
    let port = &text.value.0;
    let numeric = port.bytes().all(|b| b.is_ascii_digit());
    let valid = if numeric { port.parse::<u16>().is_ok_and(|n| n > 0) } else { port.len() <= 63 && is_label(port) };
    if !valid {
        let what = format!("`{}` is not a port", port.escape_debug());
        spec.error(text, key, &what, "write the name of the Service's port, or its number");
    }
    port.clone()
}

/// Adds a pool for each cluster that runs the workload, and for each forbidden one, where it is only watched.
fn add_pools(
    index: PlacementIx,
    workload: &DeclaredPlacement,
    all: &[DeclaredPlacement],
    built: &mut PartialFleet,
    sink: &mut Sink,
) {
    let fleet = &mut built.fleet;
    let placement = &workload.placement;
    for (i, cluster) in fleet.kubernetes.clusters.clone().iter().enumerate() {
        let uses = |other: &DeclaredPlacement| {
            other.placement.deployment == placement.deployment && other.clusters.contains(&i)
        };
        let forbidden = placement.classes.iter().any(|class| !fleet.permits(*class, cluster.region));
        let runs = workload.clusters.contains(&i);
        // In a cluster where another placement runs a Deployment of the same name, those pods are the other's.
        let is_only_watched = forbidden && !all.iter().any(uses);
        if !runs && !is_only_watched {
            continue;
        }
        // The same goes for a follower where another application's labels may select it. Watching it would empty it.
        if is_only_watched && let Some(selector) = applications::foreign_selector(workload, i, all) {
            let what = format!(
                "{} is not removed from the forbidden cluster `{}`, because `{}` may select it there",
                placement.deployment, cluster.name, selector.name
            );
            let hint = "write the same entry in both Placements, or give each application its own namespace";
            sink.warn(&workload.doc.src, workload.doc.name.line, "spec.followers", what, hint);
            continue;
        }
        let endpoint = (runs && placement.per_pod().is_some()).then(|| fleet.endpoints.len().into());
        if endpoint.is_some() {
            let namespace = &placement.deployment.namespace;
            // The name of a workload of a declared kind contains a slash, which an endpoint's may not.
            let workload_name = placement.deployment.name.replace('/', "_");
            fleet.endpoints.push(Endpoint {
                name: endpoint_name(&format!("{namespace}.{workload_name}.{}", cluster.name)),
                service: fleet.classes[placement.classes[0].at()].service,
                region: cluster.region,
                host: String::new(),
                port: 0,
            });
            let src = workload.doc.src.clone();
            let line = workload.doc.name.line;
            built.endpoint_at.push(SourcePosition {
                src,
                line,
                key: "spec.target".to_owned(),
                nested_lines: Vec::new(),
            });
        }
        fleet.kubernetes.pools.push(PodPool { placement: index, cluster: i.into(), endpoint });
    }
}

/// Converts `text` to a name. If it is too long, it is truncated and ends in a hash of the full text.
fn endpoint_name(text: &str) -> Name {
    Name::new(text).unwrap_or_else(|_| {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
        let suffix = hex::encode(&digest.as_ref()[..4]);
        // With the hyphen and eight hex digits, this makes 63 characters, the limit for a name.
        let start: String = text.chars().take(54).collect();
        Name::new(&format!("{start}-{suffix}")).unwrap_or_else(|_| placeholder_name())
    })
}
