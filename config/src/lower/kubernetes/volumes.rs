//! Reads the keys for managed volumes, and checks that every copy of the data stays in a permitted country.
//!
//! A Placement with `volumes` needs `replicas` and `scaledBy: tidegate`, and takes no `standby`, `minReplicas` or
//! `moveWithin`. Its class cannot have a `providerShareMax`, and `minRegionsOn` must be 1.

use super::super::Tables;
use super::super::economics::SpecReader;
use super::placement::{DeclaredPlacement, line};
use super::{PODS_MAX, is_label, object_name};
use crate::raw::{At, ClusterSpec, Doc, DurationText, FencingSpec, PlacementSpec, VolumesSpec};
use crate::units;
use std::collections::BTreeSet;
use tidegate_domain::{
    BackupLocation, Bps, ClusterStorage, Fencing, Fleet, Millis, ObjectStore, RegionIx, Scaler, VolumeSettings,
};

const SECOND: Millis = Millis(1_000);
const BACKUP_EVERY: Millis = Millis(900_000);
/// Google allows six snapshots of a disk in an hour. This interval takes four, and leaves two for a move.
const GOOGLE_BACKUP_EVERY_MIN: Millis = Millis(900_000);
const FAILOVER_AFTER: Millis = Millis(60_000);
const LEASE: Millis = Millis(30_000);
const LEASE_MIN: Millis = Millis(2_000);
const KEEP_FOR: Millis = Millis(7 * 24 * Millis::HOUR.0);
const COPY_RATE: u64 = 100 << 20;
const COPY_TIMEOUT: Millis = Millis(4 * Millis::HOUR.0);

pub(super) fn storage(raw: &ClusterSpec, tables: &Tables, spec: &mut SpecReader) -> ClusterStorage {
    if let Some(url) = raw.witness.as_ref().filter(|url| !is_url(&url.value)) {
        let what = format!("`{}` is not a URL with a host and a port", url.value.escape_debug());
        spec.error(url, "witness", &what, "write https://HOST:PORT, with the port of the agent's --witness");
    }
    let class = raw.snapshots.as_ref().and_then(|snapshots| snapshots.class.as_ref());
    let listed = raw.snapshots.as_ref().map_or(&[][..], |snapshots| &snapshots.regions);
    ClusterStorage {
        witness: raw.witness.as_ref().map(|url| url.value.clone()).unwrap_or_default(),
        snapshot_class: class.map(|name| object_name(name, "snapshots.class", spec)).unwrap_or_default(),
        snapshot_regions: regions(listed, "spec.snapshots.regions", tables, spec),
    }
}

fn is_url(text: &str) -> bool {
    let address = text.strip_prefix("https://").or(text.strip_prefix("http://"));
    address.and_then(|address| address.rsplit_once(':')).is_some_and(|(host, port)| {
        let is_host = host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-:[]".contains(&b));
        is_host && !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn regions(names: &[At<String>], key: &str, tables: &Tables, spec: &mut SpecReader) -> Vec<RegionIx> {
    let found: BTreeSet<usize> =
        names.iter().filter_map(|name| tables.regions.at(name, spec.src, key, spec.sink)).collect();
    found.into_iter().map(RegionIx::from).collect()
}

pub(super) fn settings(
    doc: &Doc<PlacementSpec>,
    at: &At<VolumesSpec>,
    tables: &Tables,
    spec: &mut SpecReader,
) -> VolumeSettings {
    let raw = &at.value;
    let location = &at.value.backup_location;
    let replicas = doc.spec.replicas.as_ref().map(|at| at.value).filter(|count| (1..=PODS_MAX).contains(count));
    if replicas.is_none() {
        spec.error(at, "replicas", "missing or out of range", "write the number of pods that the workload runs");
    }
    if location.regions.value.is_empty() {
        let hint = "list every region in which the bucket stores data";
        spec.error(&location.regions, "volumes.backupLocation.regions", "is empty", hint);
    }
    if location.bucket.value.is_empty() || !location.bucket.value.bytes().all(|b| b.is_ascii_graphic() && b != b'/') {
        let hint = "write the location's `spec.objectStorage.bucket`, without a scheme or a path";
        spec.error(&location.bucket, "volumes.backupLocation.bucket", "is not a bucket's name", hint);
    }
    let copy_rate = spec.optional(&raw.copy_rate, units::size, "volumes.copyRate").unwrap_or(COPY_RATE);
    if let Some(rate) = &raw.copy_rate
        && copy_rate == 0
    {
        spec.error(rate, "volumes.copyRate", "is zero", "write the amount per second, such as 100 MB");
    }
    let fencing = match raw.fencing.as_ref().map(|at| at.value) {
        None | Some(FencingSpec::Lease) => Fencing::Lease,
        Some(FencingSpec::Unmount) => Fencing::Unmount,
    };
    let mut time = |text: &Option<At<DurationText>>, key: &str, least: Millis, default: Millis| {
        let key = format!("volumes.{key}");
        let value = spec.optional(text, units::duration, &key).unwrap_or(default);
        if let Some(text) = text
            && value < least
        {
            spec.error(text, &key, "is too short", &format!("write {}s or more", least.0 / 1_000));
        }
        value
    };
    VolumeSettings {
        backup_every: time(&raw.backup_every, "backupEvery", SECOND, BACKUP_EVERY),
        failover_after: time(&raw.failover_after, "failoverAfter", SECOND, FAILOVER_AFTER),
        lease: time(&raw.lease, "lease", LEASE_MIN, LEASE),
        keep_for: time(&raw.keep_for, "keepFor", SECOND, KEEP_FOR),
        copy_timeout: time(&raw.copy_timeout, "copyTimeout", SECOND, COPY_TIMEOUT),
        loss_max: spec.read(&raw.loss_max, units::duration, "volumes.lossMax"),
        backup_location: BackupLocation {
            name: object_name(&location.name, "volumes.backupLocation.name", spec),
            bucket: location.bucket.value.clone(),
            regions: regions(&location.regions.value, "spec.volumes.backupLocation.regions", tables, spec),
            store: object_store(raw, spec),
        },
        replicas: replicas.unwrap_or(1),
        fencing,
        copy_rate,
    }
}

/// Reads the rest of the bucket's address, in the form in which agents report it.
fn object_store(raw: &VolumesSpec, spec: &mut SpecReader) -> Option<ObjectStore> {
    let location = &raw.backup_location;
    let Some(declared) = location.provider.as_ref().filter(|provider| !provider.value.is_empty()) else {
        let has_other_parts = location.account.is_some() || location.urls.is_some() || location.prefix.is_some();
        if has_other_parts || location.provider.is_some() {
            let hint = "write the location's `spec.provider`, such as aws, azure or gcp";
            spec.error(&location.bucket, "volumes.backupLocation.provider", "is missing", hint);
        }
        return None;
    };
    let text = |key: &Option<At<String>>| key.as_ref().map(|at| at.value.clone()).unwrap_or_default();
    let provider = declared.value.trim_start_matches("velero.io/").to_owned();
    let account = text(&location.account);
    if provider == "azure" && account.is_empty() {
        let hint = "write the location's `spec.config.storageAccount`";
        spec.error(declared, "volumes.backupLocation.account", "is missing", hint);
    }
    let mut urls = BTreeSet::new();
    for url in location.urls.iter().flat_map(|urls| &urls.value) {
        // The plugins for Azure and GCP document theirs without a scheme.
        if url.value.is_empty() || !url.value.bytes().all(|b| b.is_ascii_graphic()) {
            let what = format!("`{}` is not a URL", url.value.escape_debug());
            spec.error(url, "volumes.backupLocation.urls", &what, "copy it from the location's `spec.config`");
        }
        urls.insert(url.value.trim_end_matches('/').to_owned());
    }
    let prefix = text(&location.prefix).trim_matches('/').to_owned();
    Some(ObjectStore { provider, account, urls: urls.into_iter().collect(), prefix })
}

/// Checks a placement with volumes against its other keys and the rest of the fleet.
pub(super) fn check(declared: &DeclaredPlacement, fleet: &Fleet, spec: &mut SpecReader) {
    let raw = &declared.doc.spec;
    let placement = &declared.placement;
    let (Some(at), Some(settings)) = (&raw.volumes, &placement.volumes) else { return };
    let unused = [
        ("standby", line(&raw.standby)),
        ("minReplicas", line(&raw.min_replicas)),
        ("moveWithin", line(&raw.move_within)),
        ("safeToRunTwice", line(&raw.safe_to_run_twice)),
    ];
    for (key, line) in unused {
        let Some(line) = line else { continue };
        let what = "does not apply with `volumes`, because the workload runs in one cluster at a time";
        spec.sink.error(spec.src, line, &format!("spec.{key}"), what, "remove it");
    }
    if placement.scaled_by != Scaler::Tidegate {
        spec.error(at, "scaledBy", "a move of volumes must stop and start the pods", "write `scaledBy: tidegate`");
    }
    if placement.deployment.kind_name().is_some() {
        spec.error(at, "volumes", "only those of a Deployment or StatefulSet can move", "remove the key");
    } else if placement.deployment.name.len() > 63 || !placement.deployment.name.split('.').all(is_label) {
        spec.error(at, "target", "the workload's name must fit in a label", "use at most 63 characters");
    }
    let class = &fleet.classes[placement.classes[0].at()];
    if placement.per_pod().is_some() && (class.provider_share_max < Bps::FULL || fleet.rules.min_serving_regions > 1) {
        let hint = "remove the class's `providerShareMax`, and set `minRegionsOn: 1`";
        spec.error(at, "volumes", "one cluster serves all requests, but the class must be spread", hint);
    }
    let least = settings.backup_every.0.saturating_add(settings.failover_after.0).saturating_add(settings.lease.0);
    if settings.loss_max.0 <= least {
        let what = format!("a failover can lose more than {}, so it may need a break-glass", Millis(least));
        let hint = "allow for `backupEvery`, `failoverAfter`, `lease` and the duration of a backup";
        spec.sink.warn(spec.src, at.value.loss_max.line, "spec.volumes.lossMax", what, hint);
    }
    if let Some(keep) = &at.value.keep_for
        && settings.keep_for <= settings.backup_every
    {
        spec.error(keep, "volumes.keepFor", "each backup would expire before the next", "exceed `backupEvery`");
    }
    if settings.keep_for <= settings.loss_max {
        let what = "an agent that cannot delete backups lets them expire while a failover may still need them";
        let line = at.value.keep_for.as_ref().map_or(at.line, |keep| keep.line);
        spec.sink.warn(spec.src, line, "spec.volumes.keepFor", what, "exceed `lossMax`");
    }
    if let Some(every) = &at.value.backup_every
        && settings.backup_every < GOOGLE_BACKUP_EVERY_MIN
        && declared.clusters.iter().any(|i| fleet.is_at_google(&fleet.kubernetes.clusters[*i]))
    {
        let what = "Google allows six snapshots of a disk in an hour, so backups or moves would have to wait";
        spec.sink.warn(spec.src, every.line, "spec.volumes.backupEvery", what, "write 15min or more");
    }
    check_clusters(declared, at, settings, fleet, spec);
}

fn check_clusters(
    declared: &DeclaredPlacement,
    at: &At<VolumesSpec>,
    settings: &VolumeSettings,
    fleet: &Fleet,
    spec: &mut SpecReader,
) {
    let class = declared.placement.classes[0];
    let forbidden = |regions: &[RegionIx]| {
        let first_forbidden = regions.iter().find(|region| !fleet.permits(class, **region))?;
        let region = &fleet.regions[first_forbidden.at()];
        Some(format!("`{}` ({}), which {} forbids", region.name, region.jurisdiction, fleet.class_name(class)))
    };
    if let Some(place) = forbidden(&settings.backup_location.regions) {
        let what = format!("backups would be stored in {place}");
        let hint = "use a bucket in a permitted country";
        spec.error(&at.value.backup_location.regions, "volumes.backupLocation.regions", &what, hint);
    }
    for cluster in declared.clusters.iter().map(|i| &fleet.kubernetes.clusters[*i]) {
        let name = &cluster.name;
        if let Some(place) = forbidden(&cluster.storage.snapshot_regions) {
            let hint = "store its snapshots in a permitted country, or list only the other clusters in `clusters`";
            spec.error(at, "clusters", &format!("cluster `{name}` stores snapshots in {place}"), hint);
        }
        if settings.fencing == Fencing::Lease && cluster.storage.witness.is_empty() && declared.clusters.len() > 1 {
            let what = format!("cluster `{name}` has no `witness`, so an outage of all servers may stop the writer");
            spec.sink.warn(spec.src, at.line, "spec.volumes", what, "set `witness` in the Cluster");
        }
    }
}
