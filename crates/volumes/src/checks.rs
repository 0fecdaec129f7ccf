//! Decides whether a move or failover may begin.

use crate::facts::{Cause, Facts};
use crate::prerequisites::{copy_problem, node_problem, target_problem};
use crate::record::{Backup, Claim, Migration, Phase, VolumeRecord};
use tidegate_domain::{Fencing, Millis, Wall};

/// A request to change the holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Moves the volumes without losing a write.
    Move { to: String, cause: Cause },
    /// Restores the newest backup. `accept_loss` is a break-glass that replaces the configured bound, and
    /// `attestation` is an admin's statement that the holder's nodes are off.
    Failover { to: String, cause: Cause, accept_loss: Option<Millis>, attestation: Option<String> },
    /// Abandons the migration, and restarts the source.
    Abort { cause: Cause },
}

/// The period of writes that restoring `backup` would lose. A holder that seems down may still be writing until the
/// fence is proven, so the wait for that counts too.
pub(crate) fn expected_loss(record: &VolumeRecord, backup: &Backup, facts: &Facts) -> Millis {
    facts.wall + record.fence.wait() - Wall(backup.point_ms)
}

/// The first cluster that could take over if the holder failed now, or the reason why none could. With
/// [`Fencing::Unmount`], it supposes that an admin attests the fence.
pub fn failover_outlook(record: &VolumeRecord, facts: &Facts) -> Result<String, String> {
    let later = Facts { wall: facts.wall + facts.settings.failover_after, ..facts.clone() };
    let others = facts.clusters.keys().filter(|name| **name != record.holder && facts.permits(name));
    let results: Vec<_> = others.map(|to| failover(record, &later, to, &Cause::Outage, None).map(|m| m.to)).collect();
    let best = results.iter().find(|result| result.is_ok()).or(results.first());
    best.cloned().unwrap_or_else(|| Err("no other cluster is permitted; add one".to_owned()))
}

/// Checks a planned move to `to`, and returns its migration. It uses snapshots instead of the bucket if the target can
/// read those of the source.
pub(crate) fn planned(record: &VolumeRecord, facts: &Facts, to: &str, cause: &Cause) -> Result<Migration, String> {
    let from = &record.holder;
    let snapshot_scope = |name: &str| facts.clusters.get(name).and_then(|cluster| cluster.snapshot_scope.as_ref());
    let snapshots = snapshot_scope(from).is_some() && snapshot_scope(from) == snapshot_scope(to);
    check(record, facts, to, &record.claims, snapshots)?;
    if let Some(why) = record.replacement() {
        return Err(why);
    }
    if !snapshots && let Some(why) = record.address_conflict(facts) {
        return Err(why);
    }
    let Some((_, source)) = facts.report(from) else {
        return Err(format!(
            "cluster {from} is not reporting, so it cannot take a final backup; wait for it, or use --failover"
        ));
    };
    if let Some(problem) = copy_problem(source, snapshots) {
        return Err(format!("cluster {from}: {problem}"));
    }
    // The pods of a forbidden cluster are stopped already, so an attempt that fails costs nothing.
    if facts.permits(from)
        && let Some(why) = node_problem(facts, to, snapshots)
    {
        return Err(why);
    }
    Ok(Migration { snapshots, ..migration(record, facts, to, cause) })
}

/// Checks a failover to `to`, and returns its migration. Fencing stops a holder that may still be serving, so a
/// failover that could not finish is refused before it begins.
pub(crate) fn failover(
    record: &VolumeRecord,
    facts: &Facts,
    to: &str,
    cause: &Cause,
    accept_loss: Option<Millis>,
) -> Result<Migration, String> {
    let newest = record.backups_in(&facts.settings.backup_location.bucket).next();
    check(record, facts, to, newest.map_or(&record.claims, |backup| &backup.claims), false)?;
    let newest = newest.ok_or("no backup has completed yet, so there is nothing to restore")?;
    // The new volume may have been put there on purpose, and the backup would silently undo that.
    if accept_loss.is_none()
        && let Some(why) = record.replacement()
    {
        return Err(why);
    }
    let counted = &record.fence.counted;
    let needs_witness = record.fencing == Fencing::Lease && !counted.is_empty();
    if needs_witness && counted.iter().all(|witness| facts.report(witness).is_none()) {
        let names = Vec::from_iter(counted.iter().map(String::as_str)).join(" or ");
        return Err(format!("the fence cannot be proven until the agent of {names} reports"));
    }
    let loss = expected_loss(record, newest, facts);
    let allowed = accept_loss.unwrap_or(facts.settings.loss_max);
    if loss > allowed {
        return Err(too_much_loss(loss, allowed));
    }
    Ok(Migration { loss_max_ms: Some(allowed.0), ..migration(record, facts, to, cause) })
}

pub(crate) fn too_much_loss(loss: Millis, allowed: Millis) -> String {
    let loss = loss.upper_bound();
    let allowed = allowed.upper_bound();
    format!(
        "a failover could lose {loss} of writes, and only {allowed} is allowed; an admin can accept more with --failover --accept-loss"
    )
}

fn migration(record: &VolumeRecord, facts: &Facts, to: &str, cause: &Cause) -> Migration {
    Migration {
        from: record.holder.clone(),
        to: to.to_owned(),
        cause: cause.clone(),
        loss_max_ms: None,
        attestation: None,
        snapshots: false,
        began_ms: facts.wall.0,
        stopped_ms: None,
        fenced_ms: None,
        source: None,
        is_retry: false,
        failed_backups: Vec::new(),
        loss_ms: None,
        copy_ms: 0,
    }
}

/// Checks the conditions of every migration. No break-glass overrides them.
fn check(record: &VolumeRecord, facts: &Facts, to: &str, claims: &[Claim], snapshots: bool) -> Result<(), String> {
    // From `Starting` on, the target is the holder. If its pods never become ready, another move is the way out.
    if let Some(running) = &record.migration
        && record.phase < Phase::Starting
    {
        return Err(format!("a move to {} is in progress; wait for it, or use --abort", running.to));
    }
    let Some(target) = facts.clusters.get(to) else {
        let known = Vec::from_iter(facts.clusters.keys().map(String::as_str).filter(|name| facts.permits(name)));
        return Err(format!("`{}` is not a cluster of this workload; it has {}", to.escape_debug(), known.join(", ")));
    };
    if to == record.holder {
        return Err(format!("cluster {to} already holds the volumes"));
    }
    if let Some(why) = forbidden(facts, to, snapshots).or_else(|| target.closed.clone()) {
        return Err(why);
    }
    if let Some(why) = record.immovable() {
        return Err(why);
    }
    target_problem(facts, to, claims, snapshots).map_or(Ok(()), Err)
}

/// Why residency forbids a migration to `to`, if it does (I6). Unless it uses snapshots, the data passes through the
/// bucket, so that must be permitted too.
pub(crate) fn forbidden(facts: &Facts, to: &str, snapshots: bool) -> Option<String> {
    if !facts.permits(to) {
        return Some(format!("residency forbids cluster {to} or its snapshots"));
    }
    if snapshots { None } else { facts.bucket_forbidden.clone() }
}

impl VolumeRecord {
    /// Why the volumes cannot be moved to any cluster, if there is a reason.
    #[must_use]
    pub fn immovable(&self) -> Option<String> {
        if let Some(claim) = self.claims.iter().find(|claim| !claim.pinned.is_empty()) {
            let name = &claim.name;
            let why = &claim.pinned;
            return Some(format!("claim {name} {why}, so the workload is pinned and needs a standby instead"));
        }
        if self.claims.is_empty() {
            return Some(format!("the workload has no claim in cluster {}", self.holder));
        }
        if self.fencing == Fencing::Unmount {
            return None;
        }
        let node = self.fence.unfenced.first()?;
        let holder = &self.holder;
        Some(format!(
            "node {node} of {holder} runs a pod without a lease, so it cannot be fenced; run csi-gate there, or set \
             `volumes.fencing: unmount`"
        ))
    }
}
