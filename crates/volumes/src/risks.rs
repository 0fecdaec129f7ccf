//! Describes what endangers a workload's data, its failover or its residency, each with the fix.
//!
//! If the holder's Velero loses the newest backup, an alarm is raised and readiness is unverified until there is
//! another. Tidegate takes that ahead of the schedule, but not twice in a row. The check begins a minute after each
//! backup is complete.
//!
//! An alarm names the volumes and backups that remain in a forbidden location. Tidegate cannot see disks without a
//! PersistentVolume, snapshots, clusters that the Placement no longer lists, or a bucket to which no location points
//! any more.

use crate::checks::failover_outlook;
use crate::estimate::restore_time;
use crate::facts::Facts;
use crate::prerequisites::{backup_delay, gate_problem, missing_backup, target_risks};
use crate::record::{Phase, VolumeRecord};
use std::collections::BTreeSet;

/// What Velero's uploader, Kopia, leaves out of a copy without any error. No field of a Backup changes that, and
/// Tidegate cannot see the files.
pub const NOT_PRESERVED: [&str; 7] = [
    "the contents of directories with a CACHEDIR.TAG file",
    "files that a .kopiaignore file names",
    "hard links, which become separate files",
    "extended attributes and ACLs",
    "sockets, named pipes and device files",
    "file names that are not valid UTF-8, which are changed and may overwrite each other",
    "changes that leave a file's size and modification time the same",
];

/// A former holder keeps this object, for which its Velero decrypts and rewrites the backups every hour.
const REPOSITORY: &str = "Velero's BackupRepository for the namespace";

/// All risks of a workload.
#[must_use]
pub fn risks(record: &VolumeRecord, facts: &Facts) -> Vec<String> {
    let mut all = Vec::from_iter(record.backup_error.clone());
    // No backup is attempted during a move, so there may be no error that says this.
    if facts.bucket_forbidden != record.backup_error {
        all.extend(facts.bucket_forbidden.clone());
    }
    if record.phase == Phase::Serving {
        if let Err(why) = failover_outlook(record, facts)
            && !all.contains(&why)
        {
            all.push(format!("it could not fail over: {why}"));
        }
        let targets = facts.clusters.keys().filter(|name| **name != record.holder && facts.permits(name));
        all.extend(targets.flat_map(|to| target_risks(record, facts, to, false)));
    }
    all.extend(record.address_risks(facts));
    all.extend(holder_risks(record, facts));
    all.extend(record.unmount_risks(facts));
    all.extend(forbidden_copies(record, facts));
    all.extend(undeclared_backups(facts));
    all
}

fn holder_risks(record: &VolumeRecord, facts: &Facts) -> Vec<String> {
    let holder = &record.holder;
    let settings = &facts.settings;
    let mut all = Vec::from_iter(backup_delay(record, facts));
    all.extend(missing_backup(record, facts));
    if record.backups.first().is_some_and(|newest| !newest.is_kept) {
        all.push(format!(
            "Velero deletes the newest backup {} after it began, even if it is the last copy; upgrade the agent of \
             {holder} and its permissions, so that it can delete old backups itself",
            settings.keep_for
        ));
    }
    let restore = restore_time(record, facts);
    let limit = settings.copy_timeout;
    if restore > limit {
        all.push(format!("a restore at `copyRate` takes {restore}, but `copyTimeout` is {limit}; raise it"));
    }
    if let Some((_, report)) = facts.report(holder) {
        if !report.problem.is_empty() {
            all.push(format!("cluster {holder}: {}", report.problem));
        }
        all.extend(gate_problem(facts, holder, &report.writer_nodes));
    }
    all
}

/// The volumes in clusters that residency forbids. They are retained, so they outlast their claims and namespace.
fn forbidden_copies(record: &VolumeRecord, facts: &Facts) -> Vec<String> {
    let mut all = Vec::new();
    for name in facts.clusters.keys().filter(|name| **name != record.holder && !facts.permits(name)) {
        let Some((workload, report)) = facts.report(name) else { continue };
        let subject = format!("cluster {name}, which residency forbids, has a copy");
        if !report.persistent_volumes.is_empty() {
            let volumes = report.persistent_volumes.join(", ");
            all.push(format!(
                "{subject} in {volumes}; delete {REPOSITORY}, and these volumes with their claims, disks and snapshots"
            ));
        } else if workload.claims.iter().any(|claim| claim.bound) {
            all.push(format!("{subject}; delete {REPOSITORY}, and its claims and volumes"));
        }
    }
    all
}

/// The backups in earlier locations. One may have been given up because its country became forbidden.
fn undeclared_backups(facts: &Facts) -> Vec<String> {
    let inventories = facts.clusters.keys().filter_map(|name| facts.report(name)?.1.backups.as_ref());
    let locations: BTreeSet<&String> = inventories.flat_map(|inventory| &inventory.other_locations).collect();
    let describe = |location: &String| {
        format!("backups remain in location {location}, whose country is not declared; delete them with Velero")
    };
    locations.into_iter().map(describe).collect()
}
