//! The Backups that a cluster's Velero knows, and the deletion of old ones.
//!
//! A Backup's expiry is written into the bucket, and every cluster's Velero enforces it. So a standby would delete the
//! last copy of a lost holder's data, and nothing could stop that. Backups are therefore created without a real expiry,
//! and the holder's agent deletes them when it is ordered to. The other agents delete only failed ones.
//!
//! The holder deletes a backup once the newest is `keepFor` younger. So no usable backup is deleted while backups fail,
//! the holder is down, or residency forbids the bucket. After a move, deletions wait until the new holder has three
//! recovery points. An agent without the permission to delete lets backups expire after `keepFor`, which raises an
//! alarm.
//!
//! The agent deletes only the backups that the workload's record ordered, which share the annotation `tidegate/series`.
//! Those of another fleet stay, and so do those from before the global store was lost, or before a server of an earlier
//! release last changed the record. Delete them with `velero backup delete`. If a cluster is lost for good during an
//! upload, no Velero knows that backup, so delete `backups/NAME/` in the bucket. The claims that it had uploaded stay
//! in the Kopia repository.

use super::Context;
use super::api::{Result, StepError};
use crate::cluster::has_view;
use crate::object::{Entry, Kind, Projection, text};
use crate::store::{ListState, Store};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{BackupInventory, VolumeOrder};
use tidegate_volumes::marks::WORKLOAD_LABEL;

pub(super) const BACKUPS: Kind = Kind::new("velero.io", "v1", "backups");
const DELETIONS: Kind = Kind::new("velero.io", "v1", "deletebackuprequests");
const DELETION_KIND: &str = "DeleteBackupRequest";
/// An annotation on a Backup that stays until an agent deletes it. Its value is the [`series`].
pub(super) const SERIES: &str = "tidegate/series";
/// A hundred years. Velero replaces a `ttl` of 0 with its default.
pub(super) const NO_EXPIRY: &str = "876000h";
/// Deletions after each new backup. A backlog shrinks with every one.
const DELETIONS_MAX: usize = 16;
/// The group of the backups that a new one waits for. The others are grouped by `NAMESPACE/WORKLOAD`.
const QUEUE: &str = "queue";

#[derive(Debug, PartialEq)]
pub(super) struct Backup {
    name: String,
    phase: String,
    location: String,
    /// The annotation [`SERIES`].
    series: String,
    /// Unix time. `None` if it is malformed.
    began_ms: Option<i64>,
}

impl Projection for Backup {
    type Raw = Value;
    const KIND: Kind = BACKUPS;

    fn project(raw: Value) -> Entry<Self> {
        let metadata = &raw["metadata"];
        // A backup that failed validation has never started.
        let began = raw["status"]["startTimestamp"].as_str().or(metadata["creationTimestamp"].as_str());
        let backup = Self {
            name: text(&metadata["name"]),
            phase: text(&raw["status"]["phase"]),
            location: text(&raw["spec"]["storageLocation"]),
            series: text(&metadata["annotations"][SERIES]),
            began_ms: began.and_then(|time| time.parse::<Timestamp>().ok()).map(|time| time.as_millisecond()),
        };
        // By default Velero works on one backup at a time, until that has its snapshots and only uploads are left.
        let group = if matches!(backup.phase.as_str(), "" | "New" | "Queued" | "ReadyToStart" | "InProgress") {
            QUEUE.to_owned()
        } else {
            format!("{}/{}", text(&raw["spec"]["includedNamespaces"][0]), text(&metadata["labels"][WORKLOAD_LABEL]))
        };
        Entry { key: backup.name.clone(), group, resource_version: text(&metadata["resourceVersion"]), value: backup }
    }
}

/// `workload` is `NAMESPACE/NAME`. The watch may lag, so the backup of the current `task` never counts as queued.
fn inventory(all: &Store<Backup>, workload: &str, order: &VolumeOrder, task: &str) -> BackupInventory {
    let queued = all.read(QUEUE, |queue| queue.items.keys().find(|name| *name != task).cloned());
    all.read(workload, |own| {
        let is_visible = |name: &&String| own.items.get(*name).is_some_and(|backup| backup.phase == "Completed");
        let locations = own.items.values().map(|backup| &backup.location);
        let others: BTreeSet<&String> = locations.filter(|location| **location != order.backup_location).collect();
        BackupInventory {
            visible: order.recovery_points.iter().filter(is_visible).cloned().collect(),
            queued: queued.unwrap_or_default(),
            other_locations: others.into_iter().cloned().collect(),
        }
    })
}

/// Identifies the backups that may be deleted under `order`, as `BUCKET/SERIES`. Those in an earlier bucket are not
/// among them, because residency may have forbidden it, and an operator must then decide.
pub(super) fn series(order: &VolumeOrder) -> Option<String> {
    order.backup_series.map(|series| format!("{}/{series}", order.bucket))
}

/// The names of the backups to delete next. `None` if the order wants no deletions, or Velero does not have its newest
/// recovery point.
///
/// Ages are counted from that backup, on Velero's clock. So nothing more is deleted once backups stop, a jump of a
/// server's clock changes nothing, and a deposed holder's order never reaches the backups of its successor.
///
/// Velero's sync carries the holder's deletions to the other clusters, except those of failed backups. Nor does the
/// holder see one that failed when its predecessor was lost. So every `cluster` deletes the failed ones that it has.
fn outdated(all: &Store<Backup>, workload: &str, order: &VolumeOrder, cluster: &str) -> Option<Vec<String>> {
    let age_max = order.delete_older_than_ms?;
    let own_series = series(order)?;
    let backups = all.read(workload, |own| own.items.clone());
    let newest = backups.get(order.recovery_points.first()?).filter(|backup| backup.phase == "Completed")?;
    let limit = newest.began_ms?.saturating_sub_unsigned(age_max);
    let is_outdated = |backup: &Backup| {
        backup.began_ms.is_some_and(|began| began < limit)
            && (order.holder == cluster || matches!(backup.phase.as_str(), "Failed" | "FailedValidation"))
            && backup.location == order.backup_location
            && backup.series == own_series
            && !order.recovery_points.contains(&backup.name)
    };
    let mut found: Vec<&Backup> =
        backups.values().map(|backup| &**backup).filter(|backup| is_outdated(backup)).collect();
    // A backup whose deletion has failed stays in this phase. It is tried again, but must not hold up the others.
    found.sort_by_key(|backup| backup.phase == "Deleting");
    Some(found.into_iter().take(DELETIONS_MAX).map(|backup| backup.name.clone()).collect())
}

fn deletion(backup: &str) -> Value {
    json!({"metadata": {"name": backup}, "spec": {"backupName": backup}})
}

impl Context {
    pub(super) fn backup_inventory(&self, order: &VolumeOrder, task: &str) -> Option<BackupInventory> {
        // A server that has not read the record yet names no recovery points. Reporting none would say that they are gone.
        let is_known = order.revision > 0 && has_view(&self.backups.state());
        is_known.then(|| inventory(&self.backups, &self.to_string(), order, task))
    }

    pub(super) fn has_backup_to_restore(&self, order: &VolumeOrder) -> bool {
        let Some(Task::Restore(task)) = &order.task else { return false };
        self.backups.read(&self.to_string(), |own| own.items.contains_key(&task.backup))
    }

    /// Whether this agent could delete a backup of this name later. Without that permission,
    /// backups that do not expire would fill the bucket.
    pub(super) async fn may_delete_backup(&self, name: &str) -> Result<bool> {
        match self.velero(DELETIONS).dry_run_create(DELETION_KIND, deletion(name)).await {
            Ok(()) => Ok(!matches!(self.backups.state(), ListState::Denied(_))),
            Err(StepError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn outdated_backups(&self, order: &VolumeOrder) -> Option<Vec<String>> {
        outdated(&self.backups, &self.to_string(), order, &self.settings.cluster)
    }

    pub(super) async fn delete_backups(&self, names: &[String]) -> Result<()> {
        for name in names {
            match self.velero(DELETIONS).create(DELETION_KIND, deletion(name)).await {
                // The request exists already. If it has failed, Velero removes it after a day.
                Ok(_) | Err(StepError::Outdated) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;

    /// A completed backup of `pay/db` from the first second of 1970, in series 7 of the location and bucket `eu`.
    fn backup(name: &str) -> Value {
        json!({
            "metadata": {"name": name, "labels": {WORKLOAD_LABEL: "db"}, "annotations": {SERIES: "eu/7"}},
            "spec": {"includedNamespaces": ["pay"], "storageLocation": "eu"},
            "status": {"phase": "Completed", "startTimestamp": "1970-01-01T00:00:01Z"},
        })
    }

    fn store() -> Store<Backup> {
        let all = Store::default();
        for (name, pointer, value) in [
            ("old", "/status/phase", "Completed"),
            ("failed", "/status/phase", "Failed"),
            ("partial", "/status/phase", "PartiallyFailed"),
            ("recovery-point", "/status/phase", "Completed"),
            ("deleting", "/status/phase", "Deleting"),
            ("recent", "/status/startTimestamp", "1970-01-01T00:00:06Z"),
            ("newest", "/status/startTimestamp", "1970-01-01T00:00:09Z"),
            ("of-a-successor", "/status/startTimestamp", "1971-01-01T00:00:00Z"),
            ("running", "/status/phase", "InProgress"),
            ("other-bucket", "/metadata/annotations/tidegate~1series", "us/7"),
            ("other-fleet", "/metadata/annotations/tidegate~1series", "eu/8"),
            ("other-workload", "/metadata/labels/tidegate~1workload", "cache"),
            ("other-location", "/spec/storageLocation", "us"),
            ("other-namespace", "/spec/includedNamespaces/0", "shop"),
        ] {
            let mut raw = backup(name);
            *raw.pointer_mut(pointer).unwrap() = json!(value);
            all.insert(project(raw));
        }
        all
    }

    fn order() -> VolumeOrder {
        VolumeOrder {
            holder: "holder".into(),
            backup_location: "eu".into(),
            bucket: "eu".into(),
            recovery_points: vec!["newest".into(), "unsynced".into(), "recovery-point".into()],
            backup_series: Some(7),
            delete_older_than_ms: Some(4_000),
            ..VolumeOrder::default()
        }
    }

    #[test]
    fn only_old_backups_of_the_ordered_series_are_deleted() {
        assert_eq!(outdated(&store(), "pay/db", &order(), "holder").unwrap(), ["failed", "old", "partial", "deleting"]);
        assert_eq!(outdated(&store(), "pay/db", &order(), "standby").unwrap(), ["failed"]);
    }

    #[test]
    fn nothing_is_deleted_without_an_order_or_without_the_newest_recovery_point() {
        for order in [
            VolumeOrder { delete_older_than_ms: None, ..order() },
            VolumeOrder { backup_series: None, ..order() },
            VolumeOrder { recovery_points: vec!["unsynced".into(), "newest".into()], ..order() },
            VolumeOrder { recovery_points: vec!["deleting".into()], ..order() },
        ] {
            assert_eq!(outdated(&store(), "pay/db", &order, "holder"), None);
        }
    }

    #[test]
    fn inventory_has_the_queue_the_visible_recovery_points_and_other_locations() {
        let found = inventory(&store(), "pay/db", &order(), "");
        assert_eq!(found.visible, ["newest", "recovery-point"]);
        assert_eq!(found.queued, "running");
        assert_eq!(found.other_locations, ["us"]);
        assert_eq!(inventory(&store(), "pay/db", &order(), "running").queued, "");
    }
}
