//! Takes the inventory of everything that holds or uses a class's data: database members and the receivers of their logs,
//! pods, Jobs, volumes and backups.

use super::uses::{self, used, used_in};
use crate::app::App;
use crate::databases::DatabaseView;
use crate::evacuations::{Holder, Identity, Ledger, MemberRef, PodSighting, Sighting, pool_id};
use crate::run_views::{JobEvidence, live_jobs, newly_ungranted_jobs, region_of};
use crate::runs::BatchState;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::evacuations::ItemKind;
use tidegate_config::DatabaseMember;
use tidegate_controller::Model;
use tidegate_domain::{Batch, ClassIx, Fleet, MemberId, Placement, PoolIx, RegionIx, Scaler};
use tidegate_proto::v1::WorkloadReport;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_volumes::VolumeRecord;

/// The `ledger` has the former members of databases, and the countries of regions that the fleet has lost.
pub(super) fn take(app: &App, model: &Model, ledger: &Ledger) -> Vec<Holder> {
    let fleet = &*model.fleet;
    let mut all = Vec::new();
    let own_servers = app.peers.listed_addresses().into_keys().chain([app.flags.name.clone()]).collect();
    for view in app.databases.views(&own_servers) {
        all.extend(copies(fleet, &view, ledger));
    }
    let records = app.volumes.records().borrow().clone();
    let mut unmanaged = UnmanagedPods::default();
    for (pool, _) in fleet.pools() {
        let observed = model.pods.pools.get(pool.at()).filter(|observed| observed.fresh);
        let report = observed.and_then(|_| app.discovery.live_report(&fleet.pool_key(pool)));
        let has_claims = observed.is_some_and(|observed| observed.has_volume_claims);
        let record = records.get(&fleet.placement_of(pool).deployment).map(|record| &**record);
        all.push(pods(fleet, pool, report.as_ref(), has_claims));
        all.extend(volumes(fleet, pool, report.as_ref(), has_claims, record));
        all.extend(report.iter().flat_map(|report| foreign_nodes(fleet, pool, report)));
        unmanaged.note(fleet, pool, report.unwrap_or_default());
    }
    all.extend(unmanaged.holders(fleet));
    for placement in &fleet.kubernetes.placements {
        all.extend(backups(fleet, placement, records.get(&placement.deployment).map(|record| &**record)));
    }
    let runs = app.runs.snapshot();
    for batch in &fleet.kubernetes.batches {
        all.extend(jobs(fleet, batch, runs.get(batch.name.as_str())));
    }
    all
}

fn names(fleet: &Fleet, classes: &[ClassIx]) -> Vec<String> {
    classes.iter().map(|class| fleet.class_name(*class)).collect()
}

/// Every member counts. One that is stopped or was removed still has the data on its disk.
fn copies(fleet: &Fleet, view: &DatabaseView, ledger: &Ledger) -> Vec<Holder> {
    let database = &view.database;
    let classes = Vec::from_iter(database.class.clone());
    let mut all = Vec::from_iter(database.members.iter().map(|member| configured_member(fleet, view, member, ledger)));
    for known in ledger.members(database.name.as_str()) {
        let Some(id) = known.member.as_ref().map(|member| MemberId(member.number)) else { continue };
        if database.member(id).is_none() && all.iter().all(|holder| holder.identity.id != known.id) {
            let identity = Identity { classes: classes.clone(), ..known.clone() };
            let sighting = Sighting::Member { sighting: view.member(id), is_configured: false };
            all.push(Holder { identity, sighting, uses: Vec::new() });
        }
    }
    let members: BTreeSet<u8> = all.iter().filter_map(|holder| Some(holder.identity.member.as_ref()?.number)).collect();
    let mut others: BTreeMap<String, Holder> = BTreeMap::new();
    for receiver in view.receivers() {
        let id = match receiver.member {
            Some(member) if members.contains(&member.0) => continue,
            // A new member may start before the server's file lists it. It then continues under the same ID.
            Some(_) => format!("member:{}/{}", database.name, receiver.name),
            None => format!("receiver:{}/{}@{}", database.name, receiver.name.replace(' ', "_"), receiver.address),
        };
        let name = format!("replication client `{}` of {} at {}", receiver.name, database.name, receiver.address);
        let identity = Identity::new(id.clone(), ItemKind::LogReceiver, name, classes.clone());
        let holder =
            Holder { identity, sighting: Sighting::Receiver { is_connected: receiver.is_connected }, uses: Vec::new() };
        // Several gates may know it, and one of them may have its session.
        if receiver.is_connected || !others.contains_key(&id) {
            others.insert(id, holder);
        }
    }
    others.retain(|id, _| all.iter().all(|member| member.identity.id != *id));
    all.extend(others.into_values());
    all
}

fn configured_member(fleet: &Fleet, view: &DatabaseView, member: &DatabaseMember, ledger: &Ledger) -> Holder {
    let database = &view.database;
    let id = format!("member:{}/{}", database.name, member.name);
    let name = format!("member {} of {}", member.name, database.name);
    let region = member.region.as_ref().map(ToString::to_string);
    let reference =
        MemberRef { database: database.name.to_string(), name: member.name.to_string(), number: member.id.0 };
    let mut identity = Identity {
        region,
        member: Some(reference),
        ..Identity::new(id, ItemKind::DatabaseMember, name.clone(), Vec::from_iter(database.class.clone()))
    };
    let uses = if let Some(region) = member.region.as_ref().and_then(|name| fleet.region(name)) {
        identity = identity.in_region(fleet, region);
        used_in(UseKind::Database, fleet, region, &name)
    } else {
        // A narrowing often removes the region together with its country.
        let known = ledger.get(&identity.id).filter(|known| known.region == identity.region);
        identity.country = known.and_then(|known| known.country.clone());
        let name = if identity.country.is_some() { name } else { format!("{name}: it names no region of the fleet") };
        vec![CountryUse { kind: UseKind::Database, country: identity.country.clone(), is_foreign_node: false, name }]
    };
    Holder { identity, sighting: Sighting::Member { sighting: view.member(member.id), is_configured: true }, uses }
}

/// `noun` is `pods` or `volumes`.
fn of_pool(fleet: &Fleet, pool: PoolIx, kind: ItemKind, noun: &str) -> Identity {
    let placement = fleet.placement_of(pool);
    let cluster = fleet.cluster_of(pool);
    let name = format!("{noun} of {} in cluster {}", placement.deployment, cluster.name);
    Identity::new(pool_id(noun, fleet, pool), kind, name, names(fleet, &placement.classes))
        .in_region(fleet, cluster.region)
}

/// `report` is `None` if the agent has no current view of the pool.
fn pods(fleet: &Fleet, pool: PoolIx, report: Option<&WorkloadReport>, has_claims: bool) -> Holder {
    let uses = uses::pods(fleet, pool, report);
    let placement = fleet.placement_of(pool);
    let is_scaled = placement.scaled_by != Scaler::Nobody && !has_claims;
    let is_stoppable = !fleet.is_observing() && (is_scaled || placement.volumes.is_some());
    let lacks_permission =
        |report: &WorkloadReport| report.problems.iter().any(|found| found.kind() == Kind::Permission);
    let sighting = match report {
        None => Sighting::Silent("its agent has no current report"),
        Some(_) if uses.is_empty() => Sighting::Empty,
        Some(report) if report.running == 0 && lacks_permission(report) => {
            Sighting::Silent("its agent lacks a permission")
        }
        Some(report) => Sighting::Pods(PodSighting { pool, running: report.running.max(1), is_stoppable }),
    };
    Holder { identity: of_pool(fleet, pool, ItemKind::Pods, "pods"), sighting, uses }
}

/// One holder for each country other than their cluster's in which residency forbids these pods. The pool has their uses.
fn foreign_nodes(fleet: &Fleet, pool: PoolIx, report: &WorkloadReport) -> Vec<Holder> {
    let home = fleet.regions[fleet.cluster_of(pool).region.at()].jurisdiction;
    let forbidden = report.node_locations.iter().map(|location| location.forbidden_country.as_str());
    let countries: BTreeSet<&str> = forbidden.filter(|code| !code.is_empty() && *code != home.as_str()).collect();
    let holder = |country: &str| {
        let own = of_pool(fleet, pool, ItemKind::Pods, "pods");
        let id = format!("{}/{country}", own.id);
        let identity = Identity { id, country: Some(country.to_owned()), reported_with: Some(own.id.clone()), ..own };
        Holder { identity, sighting: Sighting::ForeignNodes, uses: Vec::new() }
    };
    countries.into_iter().map(holder).collect()
}

fn volumes(
    fleet: &Fleet,
    pool: PoolIx,
    report: Option<&WorkloadReport>,
    has_claims: bool,
    record: Option<&VolumeRecord>,
) -> Option<Holder> {
    let cluster = fleet.cluster_of(pool);
    let is_mounted = has_claims && report.is_some_and(|report| report.running > 0);
    let has_volumes = |report: &WorkloadReport| {
        let mut retained = report.volumes.iter().flat_map(|volumes| &volumes.persistent_volumes);
        report.claims.iter().any(|claim| claim.bound) || retained.next().is_some()
    };
    let sighting = if record.is_some_and(|record| record.holder == cluster.name.as_str()) {
        Sighting::CurrentVolumes
    } else if is_mounted || report.is_some_and(has_volumes) {
        Sighting::Volumes { is_mounted }
    } else {
        return None;
    };
    let identity = of_pool(fleet, pool, ItemKind::Volumes, "volumes");
    let uses = used_in(UseKind::Volume, fleet, cluster.region, &identity.name);
    Some(Holder { identity, sighting, uses })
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

    pub(super) fn holders(&self, fleet: &Fleet) -> Vec<Holder> {
        let mut by_id: BTreeMap<String, Holder> = BTreeMap::new();
        for (pool, owner) in &self.seen {
            let placement = fleet.placement_of(*pool);
            let namespace = &placement.deployment.namespace;
            let cluster = fleet.cluster_of(*pool);
            let mut classes = placement.classes.clone();
            classes.retain(|class| !fleet.permits(*class, cluster.region));
            if classes.is_empty() || self.managed.get(namespace).is_some_and(|managed| managed.contains(owner)) {
                continue;
            }
            let id = format!("unmanaged:{namespace}/{owner}@{}", cluster.name);
            let country = fleet.regions[cluster.region.at()].jurisdiction;
            let owner = if owner.is_empty() { "Jobs or other owners" } else { owner };
            let place = format!("namespace {namespace} of cluster {}", cluster.name);
            let doubt = used(UseKind::Pods, None, &format!("unmanaged pods of {owner} ran in {place}, in {country}"));
            let identity =
                Identity::new(id.clone(), ItemKind::Pods, format!("unmanaged pods of {owner} in {place}"), Vec::new());
            let reported_with = Some(pool_id("pods", fleet, *pool));
            let identity = Identity { reported_with, ..identity.in_region(fleet, cluster.region) };
            let holder =
                by_id.entry(id).or_insert(Holder { identity, sighting: Sighting::UnmanagedPods, uses: vec![doubt] });
            holder.identity.classes.extend(names(fleet, &classes));
        }
        by_id.into_values().collect()
    }
}

/// One holder for each cluster of a batch. `state` is `None` until its record has been read.
pub(crate) fn jobs(fleet: &Fleet, batch: &Batch, state: Option<&BatchState>) -> Vec<Holder> {
    let mut live = state.map(|state| live_jobs(&state.record, &state.facts)).unwrap_or_default();
    live.extend(state.iter().flat_map(|state| newly_ungranted_jobs(&state.record, state.facts.now_ms)));
    let is_unread = state.is_none_or(|state| state.store_error.is_some());
    let listed = batch.clusters.iter().map(|cluster| fleet.kubernetes.clusters[cluster.at()].name.as_str());
    let watched = state.iter().flat_map(|state| &state.facts.clusters).map(|cluster| cluster.name.as_str());
    let clusters: BTreeSet<&str> = listed.chain(watched).collect();
    let holder = |cluster: &str| {
        let name = format!("Jobs of {} in cluster {cluster}", batch.cron_job);
        let identity =
            Identity::new(format!("runs:{}@{cluster}", batch.name), ItemKind::Runs, name, names(fleet, &[batch.class]));
        let identity = identity.in_region(fleet, region_of(fleet, cluster)?);
        let here = Vec::from_iter(live.iter().filter(|job| job.cluster == cluster));
        let mut uses = Vec::from_iter(here.iter().flat_map(|job| uses::job_pods(fleet, batch, **job)));
        let sighting = if is_unread {
            uses.push(used(
                UseKind::Pods,
                None,
                &format!("Jobs of {}: their record has not been read", batch.cron_job),
            ));
            Sighting::Silent("their record has not been read")
        } else if here.iter().any(|job| matches!(job.evidence, JobEvidence::Silent | JobEvidence::Abandoned)) {
            Sighting::Silent("a run was granted there, and its agent has not reported that it stopped")
        } else if here.is_empty() {
            Sighting::Empty
        } else {
            Sighting::Jobs(here.iter().map(|job| job.name.to_owned()).collect())
        };
        Some(Holder { identity, sighting, uses })
    };
    clusters.into_iter().filter_map(holder).collect()
}

/// One holder for each region with recovery points of a workload's `record`, which is `None` until it has been read.
pub(super) fn backups(fleet: &Fleet, placement: &Placement, record: Option<&VolumeRecord>) -> Vec<Holder> {
    let Some(settings) = &placement.volumes else { return Vec::new() };
    let workload = &placement.deployment;
    let identity =
        |id: String, name: String| Identity::new(id, ItemKind::Backups, name, names(fleet, &placement.classes));
    let Some(record) = record else {
        let name = format!("backups of {workload}");
        let uses = vec![used(UseKind::Backup, None, &format!("{name}: their record has not been read"))];
        let sighting = Sighting::Silent("their record has not been read");
        return vec![Holder { identity: identity(format!("backups:{workload}"), name), sighting, uses }];
    };
    let location = &settings.backup_location;
    let holder = fleet.kubernetes.clusters.iter().find(|cluster| cluster.name.as_str() == record.holder);
    let mut by_id = BTreeMap::new();
    for backup in &record.backups {
        let is_snapshot = backup.claims.iter().any(|claim| !claim.snapshot_handle.is_empty());
        let mut regions: Vec<RegionIx> = Vec::new();
        if is_snapshot {
            regions.extend(holder.map(|cluster| cluster.region));
            regions.extend(holder.iter().flat_map(|cluster| &cluster.storage.snapshot_regions));
        } else if backup.bucket == location.bucket {
            regions.clone_from(&location.regions);
        }
        let place = if is_snapshot { format!("snapshots of {workload}") } else { format!("bucket {}", backup.bucket) };
        let name = if is_snapshot { place.clone() } else { format!("backups of {workload} in {place}") };
        let id = format!("backups:{workload}@{}", if is_snapshot { "snapshots" } else { &backup.bucket });
        if regions.is_empty() {
            let uses = vec![used(UseKind::Backup, None, &format!("{place}: no region is declared for it"))];
            by_id.insert(
                id.clone(),
                Holder { identity: identity(id.clone(), name.clone()), sighting: Sighting::Backups, uses },
            );
        }
        for region in regions {
            let id = format!("{id}/{}", fleet.regions[region.at()].name);
            let identity = identity(id.clone(), name.clone()).in_region(fleet, region);
            by_id.insert(
                id,
                Holder { identity, sighting: Sighting::Backups, uses: used_in(UseKind::Backup, fleet, region, &place) },
            );
        }
    }
    by_id.into_values().collect()
}
