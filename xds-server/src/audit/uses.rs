//! Finds the countries in which each class has pods, database members and backups.
//!
//! Whatever cannot be observed is listed without a country, so that silence never reads as an empty country.
//!
//! The country depends on the kind of data:
//!
//! - Pods: that of their nodes' region label. For a workload that may run anywhere, that of the cluster. It is unknown
//!   if the agent is silent or lacks a permission, or the label names no region of the fleet.
//! - Jobs of a managed CronJob: that of their cluster, because agents do not report their nodes. A Job counts until its
//!   cluster reports that it has stopped. If that cluster is silent and forbidden, the country is unknown. A Job
//!   without a grant counts when it is first reported, even if it has finished.
//! - Databases with a `class`: that of each configured member's region. It is unknown if the member names no region of
//!   the fleet.
//! - Backups of volumes: those of the `backupLocation`, or of the holder's snapshots. It is unknown if the backup is in
//!   a bucket that is not the configured one.
//!
//! The leader writes each change, and everything at the start of its term and every 30 minutes. A new leader that had
//! watched the previous one records when it last saw it. `tidegate events` shows these entries.

use crate::app::App;
use crate::discovery::country_of_label;
use crate::run_views::{JobEvidence, LiveJob, live_jobs, newly_ungranted_jobs, region_of};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_config::Database;
use tidegate_controller::Model;
use tidegate_domain::{
    Batch, ClassIx, Fleet, Jurisdiction, Permitted, Placement, PolicyMask, PoolIx, RegionIx, RestoreLimits,
};
use tidegate_proto::v1::WorkloadReport;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_volumes::VolumeRecord;

/// The most names that are listed for one kind of use in one country.
const NAMES_MAX: usize = 3;
/// The most characters in a name.
const NAME_CHARS_MAX: usize = 200;

/// By the name of the class. A class that uses nothing is absent.
pub(super) type Uses = BTreeMap<String, Vec<CountryUse>>;

pub(crate) fn observe(app: &App, model: &Model) -> Uses {
    let fleet = &*model.fleet;
    let mut found = Collector::default();
    for database in app.databases.definitions() {
        if let Some(class) = database.class_in(fleet) {
            found.add(&[class], &members(fleet, &database));
        }
    }
    let mut unmanaged = UnmanagedPods::default();
    for (pool, _) in fleet.pools() {
        let is_fresh = model.pods.pools.get(pool.at()).is_some_and(|observed| observed.fresh);
        let report = if is_fresh { app.discovery.live_report(&fleet.pool_key(pool)) } else { None };
        found.add(&fleet.placement_of(pool).classes, &pods(fleet, pool, report.as_ref()));
        unmanaged.note(fleet, pool, report.unwrap_or_default());
    }
    unmanaged.add_to(fleet, &mut found);
    let records = app.volumes.records().borrow().clone();
    for placement in &fleet.kubernetes.placements {
        let record = records.get(&placement.deployment).map(|record| &**record);
        found.add(&placement.classes, &backups(fleet, placement, record));
    }
    let runs = app.runs.snapshot();
    for batch in &fleet.kubernetes.batches {
        let state = runs.get(batch.name.as_str());
        if state.is_none_or(|state| state.store_error.is_some()) {
            let doubt = format!("Jobs of {}: their record has not been read", batch.cron_job);
            found.add(&[batch.class], &[used(UseKind::Pods, None, &doubt)]);
        }
        let Some(state) = state else { continue };
        let mut jobs = live_jobs(&state.record, &state.facts);
        jobs.extend(newly_ungranted_jobs(&state.record, state.facts.now_ms));
        for job in jobs {
            found.add(&[batch.class], &job_pods(fleet, batch, job));
        }
    }
    found.mark_withheld(&model.mask);
    if RestoreLimits::is_unconfirmed(model.bundle.files()) {
        let classes: Vec<ClassIx> = (0..fleet.classes.len()).map(ClassIx::from).collect();
        let doubt = format!("its permitted countries were {}", PolicyMask::WITHHELD);
        found.add(&classes, &[used(UseKind::Requests, None, &doubt)]);
    }
    found.by_name(fleet)
}

/// Pods that share a workload's namespace in a cluster that is forbidden to it. They may hold its data, as a Job with the
/// same image would, but nothing shows that.
#[derive(Debug, Default)]
pub(super) struct UnmanagedPods {
    /// The pool whose agent saw them, and the name of their owner.
    seen: Vec<(PoolIx, String)>,
    /// The names that the fleet knows, by namespace. Their pods are judged by their own classes.
    managed: BTreeMap<String, BTreeSet<String>>,
}

impl UnmanagedPods {
    pub(super) fn note(&mut self, fleet: &Fleet, pool: PoolIx, report: WorkloadReport) {
        let workload = &fleet.placement_of(pool).deployment;
        let managed = self.managed.entry(workload.namespace.clone()).or_default();
        managed.insert(workload.name.clone());
        managed.extend(report.members);
        self.seen.extend(report.other_pod_owners.into_iter().map(|owner| (pool, owner)));
    }

    pub(super) fn add_to(&self, fleet: &Fleet, found: &mut Collector) {
        for (pool, owner) in &self.seen {
            let placement = fleet.placement_of(*pool);
            let namespace = &placement.deployment.namespace;
            if self.managed.get(namespace).is_some_and(|managed| managed.contains(owner)) {
                continue;
            }
            let cluster = fleet.cluster_of(*pool);
            let country = fleet.regions[cluster.region.at()].jurisdiction;
            let owner = if owner.is_empty() { "Jobs or other owners" } else { owner };
            let place = format!("namespace {namespace} of cluster {}, in {country}", cluster.name);
            let doubt = used(UseKind::Pods, None, &format!("unmanaged pods of {owner} ran in {place}"));
            let mut classes = placement.classes.clone();
            classes.retain(|class| !fleet.permits(*class, cluster.region));
            found.add(&classes, &[doubt]);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Collector(BTreeMap<ClassIx, BTreeSet<CountryUse>>);

impl Collector {
    pub(super) fn add(&mut self, classes: &[ClassIx], uses: &[CountryUse]) {
        for class in classes {
            for used in uses {
                self.0.entry(*class).or_default().insert(used.clone());
            }
        }
    }

    /// Nobody knows yet whether a withheld country is forbidden. What stays there is a doubt, and no violation.
    fn mark_withheld(&mut self, mask: &PolicyMask) {
        for (class, uses) in &mut self.0 {
            let marked = |found: CountryUse| {
                let country = found.country.as_deref().and_then(|code| Jurisdiction::new(code).ok());
                let Some(country) = country.filter(|country| mask.withholds(*class, *country)) else { return found };
                used(found.kind, None, &format!("{} is in {country}, which was {}", found.name, PolicyMask::WITHHELD))
            };
            *uses = std::mem::take(uses).into_iter().map(marked).collect();
        }
    }

    /// Keeps every country, but only the first few names in each.
    pub(super) fn by_name(self, fleet: &Fleet) -> Uses {
        let mut all = Uses::new();
        for (class, uses) in self.0 {
            let sorted = Vec::from_iter(uses);
            let groups = sorted
                .chunk_by(|a, b| a.kind == b.kind && a.country == b.country && a.is_foreign_node == b.is_foreign_node);
            let kept = groups.flat_map(|group| group.iter().take(NAMES_MAX));
            all.insert(fleet.class_name(class), kept.cloned().collect());
        }
        all
    }
}

fn used(kind: UseKind, country: Option<Jurisdiction>, name: &str) -> CountryUse {
    let country = country.map(|country| country.to_string());
    CountryUse { kind, country, is_foreign_node: false, name: name.chars().take(NAME_CHARS_MAX).collect() }
}

/// A use of `region`. Its country is unknown if the provider contradicts the declaration.
fn used_in(kind: UseKind, fleet: &Fleet, region: RegionIx, name: &str) -> Vec<CountryUse> {
    let region = &fleet.regions[region.at()];
    let mut uses = vec![used(kind, Some(region.jurisdiction), name)];
    uses.extend(region.contradiction().map(|why| used(kind, None, &format!("{name}: {why}"))));
    uses
}

/// Every configured member counts. One that is stopped or has left the group still has the data on its disk.
fn members(fleet: &Fleet, database: &Database) -> Vec<CountryUse> {
    let mut uses = Vec::new();
    for member in &database.members {
        let name = format!("member {} of {}", member.name, database.name);
        match member.region.as_ref().and_then(|name| fleet.region(name)) {
            Some(region) => uses.extend(used_in(UseKind::Database, fleet, region, &name)),
            None => uses.push(used(UseKind::Database, None, &format!("{name}: it names no region of the fleet"))),
        }
    }
    uses
}

/// The countries of a pool's pods. `report` is `None` if the agent has no current view of them.
pub(super) fn pods(fleet: &Fleet, pool: PoolIx, report: Option<&WorkloadReport>) -> Vec<CountryUse> {
    let cluster = fleet.cluster_of(pool);
    let name = format!("cluster {}", cluster.name);
    let unknown = |why: &str| used(UseKind::Pods, None, &format!("{name}: {why}"));
    let Some(report) = report else { return vec![unknown("its agent has no current report")] };
    let has_problem = |kind: Kind| report.problems.iter().any(|problem| problem.kind() == kind);
    // The count of a label selector is that of its scarcest member, so another member may still have pods.
    let has_member_with_pods = !report.members.is_empty() && !report.node_locations.is_empty();
    if report.running == 0 && !has_member_with_pods {
        return Vec::from_iter(has_problem(Kind::Permission).then(|| unknown("its agent lacks a permission")));
    }
    let home = &fleet.regions[cluster.region.at()];
    let declared = used(UseKind::Pods, Some(home.jurisdiction), &name);
    let mut uses = Vec::from_iter(home.contradiction().map(|why| unknown(&why)));
    for location in &report.node_locations {
        if let Ok(country) = Jurisdiction::new(&location.forbidden_country) {
            let node = used(UseKind::Pods, Some(country), &format!("node {} of {name}", location.node));
            uses.push(CountryUse { is_foreign_node: true, ..node });
        } else if let Some(country) = country_of_label(fleet, cluster.region, &location.label) {
            uses.push(used(UseKind::Pods, Some(country), &name));
        } else {
            uses.push(declared.clone());
            uses.push(unknown("the region label of a node names no region of the fleet"));
        }
    }
    if report.node_locations.is_empty() {
        uses.push(declared);
        // An agent looks at nodes only where residency restricts the workload, and an older one sends no locations.
        let is_restricted = |class: &ClassIx| fleet.classes[class.at()].permitted != Permitted::Anywhere;
        if has_problem(Kind::ForbiddenNode) {
            uses.push(CountryUse { is_foreign_node: true, ..unknown("its agent reports a forbidden node") });
        } else if fleet.placement_of(pool).classes.iter().any(is_restricted) {
            uses.push(unknown("its agent does not report the countries of nodes"));
        }
    }
    uses
}

fn job_pods(fleet: &Fleet, batch: &Batch, job: LiveJob<'_>) -> Vec<CountryUse> {
    let Some(region) = region_of(fleet, job.cluster) else { return Vec::new() };
    let name = format!("Jobs of {} in cluster {}", batch.cron_job, job.cluster);
    match job.evidence {
        JobEvidence::Starting => Vec::new(),
        JobEvidence::Silent | JobEvidence::Abandoned if !fleet.permits(batch.class, region) => {
            vec![used(UseKind::Pods, None, &format!("{name}: its agent has not reported that they stopped"))]
        }
        JobEvidence::Running | JobEvidence::Silent | JobEvidence::Abandoned => {
            used_in(UseKind::Pods, fleet, region, &name)
        }
    }
}

/// The countries of the recovery points in a workload's `record`, which is `None` until it has been read.
pub(super) fn backups(fleet: &Fleet, placement: &Placement, record: Option<&VolumeRecord>) -> Vec<CountryUse> {
    let Some(settings) = &placement.volumes else { return Vec::new() };
    let workload = &placement.deployment;
    let Some(record) = record else {
        return vec![used(UseKind::Backup, None, &format!("backups of {workload}: their record has not been read"))];
    };
    let location = &settings.backup_location;
    let holder = fleet.kubernetes.clusters.iter().find(|cluster| cluster.name.as_str() == record.holder);
    let mut uses = Vec::new();
    for backup in &record.backups {
        let is_snapshot = backup.claims.iter().any(|claim| !claim.snapshot_handle.is_empty());
        let mut regions: Vec<RegionIx> = Vec::new();
        if is_snapshot {
            regions.extend(holder.map(|cluster| cluster.region));
            regions.extend(holder.iter().flat_map(|cluster| &cluster.storage.snapshot_regions));
        } else if backup.bucket == location.bucket {
            regions.clone_from(&location.regions);
        }
        let name = if is_snapshot { format!("snapshots of {workload}") } else { format!("bucket {}", backup.bucket) };
        if regions.is_empty() {
            uses.push(used(UseKind::Backup, None, &format!("{name}: no region is declared for it")));
        }
        uses.extend(regions.into_iter().flat_map(|region| used_in(UseKind::Backup, fleet, region, &name)));
    }
    uses
}
