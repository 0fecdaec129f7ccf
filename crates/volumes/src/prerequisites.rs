//! Checks what a restore needs, while the writers still run.
//!
//! A failover has no alternative, so only a [`target_problem`] refuses it: the restore would certainly fail, or leave
//! the data unfenced. The other findings can pass or be mistaken. They hold back a planned move, and are warnings for a
//! failover. What an agent does not report is unknown, which holds back nothing.
//!
//! - A move and a failover are refused if the target lacks a StorageClass with a CSI provisioner, or cannot use the
//!   bucket.
//! - With `fencing: unmount`, both are refused if a cluster lacks the policy or the agent for it, a driver does not
//!   attach, or a node that may have a claim mounted is lost. An attested failover is the exception.
//! - A move is refused, and a failover warns, if the pods fit on no node and the Cluster has no `nodeAutoscaling`, if
//!   taints or a missing Velero node agent leave no node for the restore, or if a `csi-gate` of the target reports a
//!   wrong setup.
//! - A move waits, and a failover warns, if the target's Velero has not found the recent backups, if no `csi-gate`
//!   reports from one of the target's nodes although the source's does, or if the target still has pods of the
//!   workload. The failover's restore waits for those pods too.
//! - A move waits while another backup is in the source's Velero queue, or a Google disk has had its six snapshots of
//!   the hour.
//! - Both warn if a node has yet to be added, or the agent or `csi-gate` has not checked.
//!
//! All checks are repeated after the first backup. A move waits in `copying`, with its writers running, and is
//! abandoned after `backupEvery` and 3 minutes. A move out of a forbidden cluster is checked like a failover. A warning
//! shows in `migrate --dry-run`, and leaves the readiness item `backup` unverified. So does a scheduled backup that the
//! queue or Google's limit has held up for 3 minutes. An automatic failover prefers a cluster with no known fault.
//!
//! The checks do not see whether an autoscaler can add a node in a zone, snapshots that others take, or the pods'
//! anti-affinity and spread constraints. They count on no preemption.

use crate::facts::Facts;
use crate::record::{Claim, Migration, VolumeRecord};
use tidegate_domain::{Fencing, Millis, Wall};
use tidegate_proto::v1::VolumeReport;

/// A healthy Velero has found a backup of another cluster after this long. With its default settings it can take two
/// minutes.
pub(crate) const SYNC_TIMEOUT: Millis = Millis(180_000);

/// A backup that waits for less than this is not reported as late.
const DELAY_MAX: Millis = Millis(180_000);

/// The holder reports only on the recovery points in its order, so a new one may be absent from its report for a moment.
const REPORT_TIMEOUT: Millis = Millis(60_000);

/// How far a cluster's Velero has followed the recovery points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SyncState<'a> {
    Unknown,
    /// It has one, and any newer ones are too recent to be expected.
    Current,
    /// It has none, but all are too recent to be expected.
    Pending,
    /// It lacks the backup of this name, and all newer ones.
    Overdue(&'a str),
}

fn sync_state<'a>(record: &'a VolumeRecord, facts: &'a Facts, cluster: &str) -> SyncState<'a> {
    let Some(inventory) = facts.report(cluster).and_then(|(_, report)| report.backups.as_ref()) else {
        return SyncState::Unknown;
    };
    for backup in record.backups_in(&facts.settings.backup_location.bucket) {
        if inventory.visible.contains(&backup.name) {
            return SyncState::Current;
        }
        if facts.wall > backup.completed() + SYNC_TIMEOUT {
            return SyncState::Overdue(&backup.name);
        }
    }
    SyncState::Pending
}

fn unsynced(cluster: &str, backup: &str) -> String {
    format!(
        "Velero in cluster {cluster} has not found backup {backup}; unless that was deleted, check that its location is \
         the holder's, and that its `backupSyncPeriod` is at most a minute"
    )
}

/// Why a cluster's agent cannot copy volumes, if it reports a reason. Snapshots need no bucket, so they ignore its
/// problems.
pub(crate) fn copy_problem(report: &VolumeReport, snapshots: bool) -> Option<&str> {
    if !report.problem.is_empty() {
        Some(&report.problem)
    } else if !snapshots && !report.backup_problem.is_empty() {
        Some(&report.backup_problem)
    } else {
        None
    }
}

/// Why `claims` can certainly not be restored in `to`, if there is a reason.
pub(crate) fn target_problem(facts: &Facts, to: &str, claims: &[Claim], snapshots: bool) -> Option<String> {
    let Some((workload, report)) = facts.report(to) else {
        return Some(format!("cluster {to} is not reporting its volumes; see `tidegate clusters`"));
    };
    if let Some(claim) = claims.iter().find(|claim| !report.storage_classes.contains(&claim.storage_class)) {
        let name = &claim.name;
        let class = &claim.storage_class;
        return Some(format!(
            "cluster {to} has no StorageClass `{class}` with a CSI provisioner, which claim {name} needs; create one there"
        ));
    }
    if let Some(problem) = copy_problem(report, snapshots) {
        return Some(format!("cluster {to}: {problem}"));
    }
    let pinned = workload.claims.iter().find(|claim| !claim.pinned.is_empty())?;
    Some(format!("cluster {to}: claim {} {}", pinned.name, pinned.pinned))
}

/// Why the nodes of `to` could not restore the volumes or run the pods now, if there is a reason.
pub(crate) fn node_problem(facts: &Facts, to: &str, snapshots: bool) -> Option<String> {
    let cluster = facts.clusters.get(to)?;
    let (workload, report) = facts.report(to)?;
    let replicas = facts.settings.replicas;
    if let Some(headroom) = workload.node_headroom
        && headroom < replicas
        && !cluster.node_autoscaling
    {
        return Some(format!(
            "the nodes of cluster {to} fit {headroom} of {replicas} pods; add nodes, or set the Cluster's \
             `nodeAutoscaling` if it has that"
        ));
    }
    let nodes = report.restore_nodes.as_ref()?;
    let problem = if snapshots { &nodes.snapshot_problem } else { &nodes.velero_problem };
    if !problem.is_empty() {
        return Some(format!("cluster {to}: {problem}"));
    }
    gate_problem(facts, to, &nodes.pod_nodes)
}

/// The first problem that `csi-gate` reports on one of a cluster's `nodes`.
pub(crate) fn gate_problem(facts: &Facts, cluster: &str, nodes: &[String]) -> Option<String> {
    let gates = &facts.clusters.get(cluster)?.gates;
    let (node, problem) = gates.iter().find(|(node, problem)| nodes.contains(node) && !problem.is_empty())?;
    Some(format!("csi-gate on node {node} of {cluster}: {problem}"))
}

/// Describes a node of `to` on which the pods could start, and from which no `csi-gate` reports.
fn silent_gate(facts: &Facts, to: &str) -> Option<String> {
    let gates = &facts.clusters.get(to)?.gates;
    let (_, report) = facts.report(to)?;
    let node = report.restore_nodes.as_ref()?.pod_nodes.iter().find(|node| !gates.contains_key(*node))?;
    Some(format!(
        "no csi-gate reports from node {node} of {to}, so a pod there may be unfenced or fail to start; install or \
         upgrade it, and check its --server, --cluster and --node"
    ))
}

/// Describes the workload's pods in `to`, for which a restore would wait. They can stay for good after a failover: a
/// StatefulSet with `OrderedReady` removes no pod while its last one and an earlier one are not ready.
fn leftover_pods(facts: &Facts, to: &str) -> Option<String> {
    let (pods, _) = facts.report(to)?;
    let has_pods = pods.running > 0 || pods.unschedulable > 0;
    has_pods.then(|| {
        format!(
            "cluster {to} still has pods of {}, and a restore waits until they are gone; if they stay, remove them \
             with `kubectl delete pod`",
            facts.workload
        )
    })
}

/// Why a planned move must not stop the writers yet, if there is a reason. The first backup can take hours, so this
/// repeats the checks of the target.
#[must_use]
pub fn stop_blocker(record: &VolumeRecord, facts: &Facts, migration: &Migration) -> Option<String> {
    let from = &migration.from;
    let to = &migration.to;
    // The pods of a forbidden cluster are stopped already.
    if !facts.permits(from) {
        return None;
    }
    let problem = target_problem(facts, to, &record.claims, migration.snapshots);
    if let Some(why) = problem.or_else(|| node_problem(facts, to, migration.snapshots)) {
        return Some(why);
    }
    if let Some(why) = leftover_pods(facts, to).or_else(|| record.proof_problem(facts, migration)) {
        return Some(why);
    }
    // The target's silence says something only if this server hears from the source's `csi-gate`.
    let do_gates_report = facts.clusters.get(from).is_some_and(|source| !source.gates.is_empty());
    if record.fencing == Fencing::Lease
        && do_gates_report
        && let Some(why) = silent_gate(facts, to)
    {
        return Some(why);
    }
    if !record.may_take_snapshots(1, facts) {
        return Some(no_further_snapshot(from));
    }
    if migration.snapshots {
        return None;
    }
    match sync_state(record, facts, to) {
        SyncState::Overdue(backup) => return Some(unsynced(to, backup)),
        SyncState::Pending => return Some(format!("Velero in cluster {to} has not found any of the backups yet")),
        SyncState::Current | SyncState::Unknown => {}
    }
    let (_, source) = facts.report(from)?;
    let queued = &source.backups.as_ref()?.queued;
    let fix = "delete that if it is stuck";
    (!queued.is_empty()).then(|| format!("the final backup would wait in {from} for Velero's backup {queued}; {fix}"))
}

fn no_further_snapshot(cluster: &str) -> String {
    format!("the provider of {cluster} allows no further snapshot of the disks within the hour")
}

/// Why the scheduled backup has not begun to copy for minutes, if the cause is known. The recovery point ages meanwhile.
#[must_use]
pub fn backup_delay(record: &VolumeRecord, facts: &Facts) -> Option<String> {
    if record.migration.is_some() {
        return None;
    }
    let holder = &record.holder;
    let (_, volumes) = facts.report(holder)?;
    let Some(task) = &record.task else {
        let is_late = facts.wall > Wall(record.next_backup_ms) + DELAY_MAX;
        let is_limited = is_late && !record.may_take_snapshots(1, facts);
        return is_limited
            .then(|| format!("backups are late, because {}; raise `backupEvery`", no_further_snapshot(holder)));
    };
    let is_late = facts.wall > Wall(task.since_ms) + DELAY_MAX;
    let has_begun = volumes.task.as_ref().is_some_and(|report| report.bytes_done > 0);
    let queued = &volumes.backups.as_ref()?.queued;
    (is_late && !has_begun && !queued.is_empty()).then(|| {
        format!("backups are late, and Velero in {holder} is busy with backup {queued}; delete that if it is stuck")
    })
}

/// Describes the newest recovery point, if the holder's Velero no longer has it.
///
/// It stays on record. Velero also forgets its backups while it is reinstalled or has a wrong location, and they may
/// then still be in the bucket.
#[must_use]
pub fn missing_backup(record: &VolumeRecord, facts: &Facts) -> Option<String> {
    if record.migration.is_some() {
        return None;
    }
    let holder = &record.holder;
    let (_, volumes) = facts.report(holder)?;
    let inventory = volumes.backups.as_ref()?;
    let newest = record.backups_in(&facts.settings.backup_location.bucket).next()?;
    if inventory.visible.contains(&newest.name) || facts.wall <= newest.completed() + REPORT_TIMEOUT {
        return None;
    }
    Some(format!(
        "Velero in {holder} no longer has the newest backup {}, so a failover could lose more until the next one is \
         complete; find out what deleted it",
        newest.name
    ))
}

/// Why a migration that is closing its clusters must not stop the writers yet, if there is a reason besides the wait.
#[must_use]
pub fn closing_blocker(record: &VolumeRecord, facts: &Facts, migration: &Migration) -> Option<String> {
    let problem = record.proof_problem(facts, migration).or_else(|| record.unmount_problem(facts, &migration.to));
    if problem.is_some() {
        return problem;
    }
    if let Some(cluster) = record.open_cluster(facts, migration) {
        return Some(format!("cluster {cluster} has not yet confirmed that it is closed to new pods"));
    }
    if migration.is_failover() { None } else { stop_blocker(record, facts, migration) }
}

/// The faults in `to` that could make a restore there fail, and that an operator can fix.
pub(crate) fn target_risks(record: &VolumeRecord, facts: &Facts, to: &str, snapshots: bool) -> Vec<String> {
    let mut risks = Vec::from_iter(node_problem(facts, to, snapshots));
    risks.extend(leftover_pods(facts, to));
    risks.extend(match record.fencing {
        Fencing::Lease => silent_gate(facts, to),
        Fencing::Unmount => record.target_unmount_problem(facts, to),
    });
    if !snapshots && let SyncState::Overdue(backup) = sync_state(record, facts, to) {
        risks.push(unsynced(to, backup));
    }
    risks
}

/// The faults that could make a restore in `to` fail, followed by what could not be checked.
#[must_use]
pub fn target_warnings(record: &VolumeRecord, facts: &Facts, to: &str, snapshots: bool) -> Vec<String> {
    let Some((_, report)) = facts.report(to) else { return Vec::new() };
    let mut warnings = target_risks(record, facts, to, snapshots);
    let unchecked =
        |subject: &str| format!("the agent of cluster {to} has not checked {subject}; upgrade it and its permissions");
    match &report.restore_nodes {
        None => warnings.push(unchecked("its nodes")),
        Some(nodes) if !nodes.warning.is_empty() => warnings.push(format!("cluster {to}: {}", nodes.warning)),
        Some(_) => {}
    }
    if !snapshots && report.backups.is_none() {
        warnings.push(unchecked("that Velero finds the backups"));
    }
    warnings
}
