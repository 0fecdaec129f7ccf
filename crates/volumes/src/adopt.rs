//! Creates a workload's record from what its clusters report: at first, and after the store was restored or lost.

use crate::facts::Facts;
use crate::fence::UNKNOWN_SESSIONS;
use crate::record::VolumeRecord;
use tidegate_domain::Fencing;
use tidegate_proto::v1::WorkloadReport;

/// Returns the record, or the reason why there cannot be one yet (rule 12).
///
/// The volumes may have moved since the `old` record was backed up, and any one cluster may be the only one that knows.
/// Choosing an earlier holder would serve outdated data. So every permitted cluster and the old holder must report, and
/// the holder with the highest epoch continues.
pub(crate) fn adopt(old: Option<&VolumeRecord>, facts: &Facts) -> Result<VolumeRecord, String> {
    let needed = |name: &&String| facts.permits(name) || old.is_some_and(|old| old.holder == **name);
    if let Some(silent) = facts.clusters.keys().filter(needed).find(|name| facts.report(name).is_none()) {
        return Err(format!(
            "waiting for cluster {silent} to report its volumes; check its agent's version and permissions, or remove it from the Placement's `clusters`"
        ));
    }
    let reports = || facts.clusters.keys().filter_map(|name| facts.report(name)).map(|(_, volumes)| volumes);
    let stored = old.map(|old| (old.holder_epoch, &old.holder));
    let newest_holder = reports().map(|report| (report.holder_epoch, &report.holder)).chain(stored).max();
    let mut record = VolumeRecord { incarnation: facts.incarnation, since_ms: facts.wall.0, ..VolumeRecord::default() };
    match newest_holder.filter(|(epoch, _)| *epoch > 0) {
        Some((_, holder)) => {
            record.holder.clone_from(holder);
            // Its nodes may hold leases that this store has never heard of.
            record.fence.sessions.insert(UNKNOWN_SESSIONS.to_owned());
            record.fence.longest_ms = old.map_or(0, |old| old.fence.longest_ms);
        }
        None => record.holder = first_holder(facts)?,
    }
    // A change back to leases must wait until the holder shows that its pods have them.
    let was_unmount = old.is_some_and(|old| old.fencing == Fencing::Unmount);
    record.fencing = if was_unmount { Fencing::Unmount } else { facts.settings.fencing };
    record.address = old.and_then(|old| old.address.clone());
    record.backup_series = old.and_then(|old| old.backup_series);
    // If the volumes have moved since the store's backup, even to come back, their handles have changed.
    let is_unmoved = |old: &&VolumeRecord| newest_holder == Some((old.holder_epoch, &old.holder));
    record.volumes = old.filter(is_unmoved).map(|old| old.volumes.clone()).unwrap_or_default();
    // Agents ignore an order that is older than the newest that they have seen. If the store was replaced by an empty
    // one, a record that began at revision 0 would never be obeyed, so it continues from theirs.
    record.revision = reports().map(|report| report.revision).max().unwrap_or(0);
    if let Some(newer) = reports().map(|report| report.incarnation).find(|seen| *seen > facts.incarnation) {
        return Err(format!(
            "the clusters have seen incarnation {newer} of the store, which is newer than this one; restore the store from its backup"
        ));
    }
    let known_epochs = reports().map(|report| report.epoch).chain(old.map(|old| old.epoch));
    record.epoch = known_epochs.max().unwrap_or(0) + 1;
    record.holder_epoch = record.epoch;
    record.fence.configure(facts, &record.holder.clone());
    Ok(record)
}

/// Chooses the holder if there has never been one: the cluster that runs the workload, or else the one with bound
/// claims, or else the first that may run it. If several qualify, a guess could serve the wrong data, so an operator
/// must decide.
fn first_holder(facts: &Facts) -> Result<String, String> {
    let having = |test: fn(&WorkloadReport) -> bool| -> Vec<&str> {
        let names = facts.clusters.keys().map(String::as_str);
        names.filter(|name| facts.report(name).is_some_and(|(report, _)| test(report))).collect()
    };
    let running = having(|report| report.replicas > 0 || report.running > 0);
    let with_data = having(|report| report.claims.iter().any(|claim| claim.bound));
    let candidates = if running.is_empty() { with_data } else { running };
    match candidates.as_slice() {
        [one] => Ok((*one).to_owned()),
        [] => {
            let first = facts.clusters.iter().find(|(_, cluster)| cluster.permitted && cluster.closed.is_none());
            first.map(|(name, _)| name.clone()).ok_or_else(|| "no cluster can run the workload".to_owned())
        }
        several => Err(format!(
            "it is not clear which of {} has the real data; run the workload there, and scale it to 0 in the others",
            several.join(" and ")
        )),
    }
}
