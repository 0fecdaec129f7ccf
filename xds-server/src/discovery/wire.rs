//! Checks and converts what a cluster agent sends.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use tidegate_controller::AddressChange;
use tidegate_domain::{DeploymentName, PoolObservation, PoolProblem, ProblemKind, SpotUse};
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{ScalingPrerequisites, SpotReport, VolumeReport, WorkloadReport};

/// Maximum characters kept of an agent's message.
const TEXT_MAX: usize = 400;
/// Maximum problems kept per workload.
const PROBLEMS_MAX: usize = 8;
/// Maximum members kept per label selector.
const MEMBERS_MAX: usize = 1_000;
/// Maximum limits of quotas kept per workload. The agent sends the tightest first.
const QUOTA_CHARGES_MAX: usize = 32;

/// A rejected report. None of it was applied, and its stream ends.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReportError {
    #[error("another agent has connected for this cluster; run one cluster-agent per cluster")]
    Replaced,
    #[error("an address of {0} is malformed; run a cluster-agent of this server's version")]
    Address(DeploymentName),
    #[error(
        "the report exceeds {workloads} workloads per cluster or {addresses} addresses per workload; use `reach: gateway`"
    )]
    TooLarge { workloads: usize, addresses: usize },
}

/// One workload of a report.
pub(super) struct Workload {
    pub(super) deployment: DeploymentName,
    /// The report, without its addresses.
    pub(super) report: WorkloadReport,
    pub(super) change: AddressChange,
}

pub(super) fn workload(mut report: WorkloadReport) -> Result<Workload, ReportError> {
    let deployment = DeploymentName { namespace: printable(&report.namespace), name: printable(&report.deployment) };
    let decode = |all: Vec<Vec<u8>>| -> Result<Vec<SocketAddr>, ReportError> {
        all.iter().map(|bytes| decode_address(bytes).ok_or_else(|| ReportError::Address(deployment.clone()))).collect()
    };
    let has_no_pods = report.replicas == 0 && report.running == 0 && report.terminating == 0;
    let lacks_permission = report.problems.iter().any(|problem| problem.kind() == Kind::Permission);
    let held = match report.held.take() {
        Some(held) => {
            let decoded: Option<BTreeSet<SocketAddr>> = held.addresses.iter().map(|bytes| decode_any(bytes)).collect();
            Some(decoded.ok_or_else(|| ReportError::Address(deployment.clone()))?)
        }
        // The agent cannot tell, as when the Service is gone. A workload without pods holds nothing anyway.
        None => (has_no_pods && !lacks_permission).then(BTreeSet::new),
    };
    let change = AddressChange {
        reset: report.addresses_reset,
        added: decode(std::mem::take(&mut report.added))?,
        removed: decode(std::mem::take(&mut report.removed))?,
        ready: report.ready,
        held,
    };
    // This kind pages, but its number sorts it last.
    report.problems.sort_by_key(|problem| problem.kind() != Kind::ForbiddenNode);
    report.problems.truncate(PROBLEMS_MAX);
    report.problems.iter_mut().for_each(|problem| problem.message = printable(&problem.message));
    report.members.truncate(MEMBERS_MAX);
    report.members.iter_mut().for_each(|name| *name = printable(name));
    report.other_pod_owners.truncate(MEMBERS_MAX);
    report.other_pod_owners.iter_mut().for_each(|name| *name = printable(name));
    clean_volumes(&mut report);
    clean_node_locations(&mut report);
    if let Some(prerequisites) = &mut report.prerequisites {
        clean_prerequisites(prerequisites);
    }
    Ok(Workload { deployment, report, change })
}

/// Bounds the locations of nodes. Forbidden ones come first, so that the limit never hides them.
fn clean_node_locations(report: &mut WorkloadReport) {
    const LOCATIONS_MAX: usize = 32;
    report.node_locations.sort_by_key(|location| location.forbidden_country.is_empty());
    report.node_locations.truncate(LOCATIONS_MAX);
    for location in &mut report.node_locations {
        location.label = printable(&location.label);
        location.forbidden_country = printable(&location.forbidden_country);
        location.node = printable(&location.node);
    }
}

/// Applies [`printable`] to every text about claims and volumes.
fn clean_volumes(WorkloadReport { claims, volumes, .. }: &mut WorkloadReport) {
    let mut texts = Vec::new();
    let mut copied = None;
    if let Some(volumes) = volumes {
        let VolumeReport {
            holder,
            writer_nodes,
            backup_problem,
            problem,
            task,
            backups,
            restore_nodes,
            persistent_volumes,
            unmount,
            ..
        } = volumes;
        texts.extend([holder, backup_problem, problem].into_iter().chain(writer_nodes).chain(persistent_volumes));
        if let Some(backups) = backups {
            texts.push(&mut backups.queued);
            texts.extend(&mut backups.other_locations);
        }
        if let Some(nodes) = restore_nodes {
            texts.extend([&mut nodes.velero_problem, &mut nodes.snapshot_problem, &mut nodes.warning]);
            texts.extend(&mut nodes.pod_nodes);
        }
        if let Some(unmount) = unmount {
            texts.extend([&mut unmount.problem, &mut unmount.blocker]);
        }
        if let Some(task) = task {
            texts.push(&mut task.message);
            copied = Some(&mut task.claims);
        }
    }
    for claim in claims.iter_mut().chain(copied.into_iter().flatten()) {
        texts.extend([&mut claim.name, &mut claim.storage_class, &mut claim.pinned]);
    }
    texts.into_iter().for_each(|text| *text = printable(text));
}

/// Limits the number of quotas, and applies [`printable`] to every text.
fn clean_prerequisites(prerequisites: &mut ScalingPrerequisites) {
    let ScalingPrerequisites { quotas, autoscaler, scale_up, pod_creation, images, .. } = prerequisites;
    *images =
        images.iter().take(MEMBERS_MAX).map(|(container, image)| (printable(container), printable(image))).collect();
    quotas.truncate(QUOTA_CHARGES_MAX);
    for charge in quotas {
        charge.quota = printable(&charge.quota);
        charge.resource = printable(&charge.resource);
    }
    for check in [autoscaler, scale_up, pod_creation].into_iter().flatten() {
        check.message = printable(&check.message);
        check.fix = printable(&check.fix);
    }
}

pub(super) fn observation(report: &WorkloadReport, fresh: bool, has_address: bool) -> PoolObservation {
    let problems = report.problems.iter().map(|problem| {
        let kind = match problem.kind() {
            Kind::Missing => ProblemKind::Missing,
            Kind::Permission => ProblemKind::Permission,
            Kind::Quota => ProblemKind::Quota,
            Kind::Unschedulable => ProblemKind::Unschedulable,
            Kind::ForbiddenNode => ProblemKind::Forbidden,
            Kind::NotStarting => ProblemKind::NotStarting,
            Kind::Conflict => ProblemKind::Conflict,
            Kind::WriteRefused => ProblemKind::WriteRefused,
            Kind::Warning | Kind::Unspecified => ProblemKind::Warning,
        };
        PoolProblem { kind, message: problem.message.clone() }
    });
    PoolObservation {
        fresh,
        replicas: report.replicas,
        ready: report.ready,
        running: report.running,
        has_address,
        node_headroom: report.node_headroom,
        replicas_max: report.replicas_max,
        disruptions_allowed: report.disruptions_allowed,
        autoscaler_min: report.autoscaler_min,
        kept_replicas: report.kept_replicas,
        externally_scaled: report.externally_scaled,
        spot: report.spot.map(spot_use).unwrap_or_default(),
        has_volume_claims: report.has_volume_claims,
        problems: problems.collect(),
        members: report.members.clone(),
    }
}

fn spot_use(report: SpotReport) -> SpotUse {
    SpotUse { pods: report.pods, on_spot: report.on_spot.min(report.pods), unavailable: report.unavailable }
}

/// Sanitizes text from a cluster for the terminal and the journal.
pub(super) fn printable(text: &str) -> String {
    text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Parses an address that can be dialled.
fn decode_address(bytes: &[u8]) -> Option<SocketAddr> {
    decode_any(bytes).filter(|address| address.port() > 0)
}

/// Parses the 4 or 16 bytes of an IP address, followed by a big-endian port.
fn decode_any(bytes: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = bytes.split_last_chunk()?;
    let ip = <[u8; 4]>::try_from(ip).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
}

pub(super) fn encode_address(address: &SocketAddr) -> Vec<u8> {
    let mut bytes = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    bytes.extend(address.port().to_be_bytes());
    bytes
}
