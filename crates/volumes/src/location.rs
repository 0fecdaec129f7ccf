//! Decides which bucket address a workload's backups may use, and compares the clusters' locations with it.
//!
//! A bucket's name does not say where its data is: an Azure container's name is unique only within its storage account,
//! and any S3 server can have a bucket of any name. If the configuration declares only the name, the record keeps the
//! address that the holder had first. That one is enforced for backups, and a cluster that differs raises an alarm.
//!
//! If only the bucket is declared, the first backup waits until all clusters agree, and the holder must then keep that
//! location. A cluster that differs later raises an alarm, but may still take over. If it does so by snapshots, only
//! its URL may differ, or its backups are refused.

use crate::facts::Facts;
use crate::record::{Address, VolumeRecord};
use tidegate_domain::BackupLocation;

/// The end of every message about a location that points elsewhere.
pub const LOCATION_FIX: &str =
    "correct the location, or declare its `provider`, `account`, `urls` and `prefix` in `backupLocation`";
/// The AWS plugin reaches Google Cloud Storage at this URL, which is the GCP plugin's default.
const GOOGLE_URL: &str = "https://storage.googleapis.com";

impl Address {
    fn declared(location: &BackupLocation) -> Option<Self> {
        let store = location.store.clone()?;
        // A location that names no URL reports an empty one.
        let urls = if store.urls.is_empty() { vec![String::new()] } else { store.urls };
        let bucket = location.bucket.clone();
        Some(Self { provider: store.provider, account: store.account, urls, bucket, prefix: store.prefix })
    }

    /// The first part in which `found` differs from this address, such as "account `b` instead of `a`".
    #[must_use]
    pub fn difference(&self, found: &Self) -> Option<String> {
        let describe = |part: &str, found: &str, expected: &str| {
            format!("{part} `{}` instead of `{}`", found.escape_debug(), expected.escape_debug())
        };
        let are_both_google = self.is_google() && found.is_google();
        if !are_both_google && found.provider != self.provider {
            return Some(describe("provider", &found.provider, &self.provider));
        }
        let parts = [
            ("account", &found.account, &self.account),
            ("bucket", &found.bucket, &self.bucket),
            ("prefix", &found.prefix, &self.prefix),
        ];
        if let Some((part, found, expected)) = parts.into_iter().find(|(_, found, expected)| found != expected) {
            return Some(describe(part, found, expected));
        }
        let has_url = are_both_google || self.urls.is_empty() || found.urls.iter().any(|url| self.urls.contains(url));
        (!has_url).then(|| describe("URL", &found.urls.join(", "), &self.urls.join(", ")))
    }

    fn is_google(&self) -> bool {
        self.urls.iter().any(|url| url == GOOGLE_URL || (url.is_empty() && self.provider == "gcp"))
    }

    fn at_any_url(&self) -> Self {
        Self { urls: Vec::new(), ..self.clone() }
    }
}

/// The address that the agent of `cluster` must find in its location, if it is known.
pub(crate) fn expected(record: Option<&VolumeRecord>, location: &BackupLocation, cluster: &str) -> Option<Address> {
    if let Some(declared) = Address::declared(location) {
        return Some(declared);
    }
    // Another cluster only reads, which leaks nothing. A restore shows whether it has another way to the same store.
    let record = record.filter(|record| record.holder == cluster)?;
    record.address.clone().filter(|address| address.bucket == location.bucket)
}

/// Where the location of `cluster` points, if that is to a bucket of the declared name.
fn reported(facts: &Facts, cluster: &str) -> Option<Address> {
    let (_, report) = facts.report(cluster)?;
    let address = Address::from(report.address.clone()?);
    (address.bucket == facts.settings.backup_location.bucket).then_some(address)
}

/// One message for each permitted cluster whose location differs from `address`.
fn differences(address: &Address, facts: &Facts) -> Vec<String> {
    let describe = |cluster: &String| {
        let difference = address.difference(&reported(facts, cluster)?)?;
        Some(format!("the backup location of cluster {cluster} has {difference}: {LOCATION_FIX}"))
    };
    facts.clusters.keys().filter(|name| facts.permits(name)).filter_map(describe).collect()
}

impl VolumeRecord {
    /// Records the address that backups go to. If it changes, a backup is due at once. The recovery points are kept,
    /// because the change may be a mistake or another way to the same store, and a restore shows whether they are there.
    pub(crate) fn update_address(&mut self, facts: &Facts) {
        let location = &facts.settings.backup_location;
        let before = self.address.take().filter(|address| address.bucket == location.bucket);
        let Some(declared) = Address::declared(location) else {
            self.address = before;
            if self.address.is_none() && self.address_conflict(facts).is_none() {
                self.address = reported(facts, &self.holder);
            }
            return;
        };
        if before.is_some_and(|before| declared.difference(&before).is_some()) {
            self.next_backup_ms = 0;
            if self.migration.is_none() {
                self.task = None;
            }
        }
        self.address = Some(declared);
    }

    /// Takes the address of a cluster that has just become the holder.
    pub(crate) fn follow_holder(&mut self, facts: &Facts, snapshots: bool) {
        let found = reported(facts, &self.holder);
        let is_same_bucket =
            |recorded: &Address| found.as_ref().is_some_and(|found| recorded.at_any_url().difference(found).is_none());
        // A restore from the bucket has shown that it is the same store. Snapshots show nothing, so after them only the
        // URL may differ.
        if !snapshots || self.address.as_ref().is_some_and(is_same_bucket) {
            self.address = found;
        }
    }

    /// Why no first backup may be taken: the clusters name different stores, and either could be in a forbidden place.
    /// Backups that have already begun continue where they are, because stopping them would only add a second risk.
    pub(crate) fn address_conflict(&self, facts: &Facts) -> Option<String> {
        let location = &facts.settings.backup_location;
        if self.address.is_some() || self.backups_in(&location.bucket).next().is_some() {
            return None;
        }
        let holders = reported(facts, &self.holder)?;
        differences(&holders, facts).into_iter().next()
    }

    /// One message for each cluster whose location differs from the recorded address, or is not compared with it.
    #[must_use]
    pub fn address_risks(&self, facts: &Facts) -> Vec<String> {
        let mut all = self.address.as_ref().map(|address| differences(address, facts)).unwrap_or_default();
        if facts.settings.backup_location.store.is_none() {
            return all;
        }
        for cluster in facts.clusters.keys().filter(|name| facts.permits(name)) {
            let Some((_, report)) = facts.report(cluster) else { continue };
            if report.address.is_none() && report.backup_problem.is_empty() {
                all.push(format!("the agent of cluster {cluster} has compared only the bucket's name: upgrade it"));
            }
        }
        all
    }
}
