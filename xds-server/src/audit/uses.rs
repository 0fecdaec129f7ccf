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
//! - Databases with a `class`: that of each member's region. It is unknown if the fleet never had that region.
//! - Claims and volumes: that of their cluster.
//! - Backups of volumes: those of the `backupLocation`, or of the holder's snapshots. It is unknown if the backup is in
//!   a bucket that is not the configured one.
//!
//! The leader writes each change, and everything at the start of its term and every 30 minutes. A new leader that had
//! watched the previous one records when it last saw it. `tidegate events` shows these entries.

use crate::discovery::country_of_label;
use crate::run_views::{JobEvidence, LiveJob, region_of};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_controller::Model;
use tidegate_domain::{Batch, ClassIx, Fleet, Jurisdiction, Permitted, PolicyMask, PoolIx, RegionIx, RestoreLimits};
use tidegate_proto::v1::WorkloadReport;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_store::record::{CountryUse, UseKind};

/// The most names that are listed for one kind of use in one country.
const NAMES_MAX: usize = 3;
/// The most characters in a name.
const NAME_CHARS_MAX: usize = 200;

/// By the name of the class. A class that uses nothing is absent.
pub(crate) type Uses = BTreeMap<String, Vec<CountryUse>>;

/// Sorts the uses, each of which comes with the name of its class, into what the journal records.
pub(super) fn by_class(model: &Model, uses: impl IntoIterator<Item = (String, CountryUse)>) -> Uses {
    let fleet = &*model.fleet;
    let classes: Vec<ClassIx> = (0..fleet.classes.len()).map(ClassIx::from).collect();
    let by_name: BTreeMap<String, ClassIx> = classes.iter().map(|class| (fleet.class_name(*class), *class)).collect();
    let mut found = Collector::default();
    let mut of_removed_classes = Uses::new();
    for (class, mut used) in uses {
        used.name = used.name.chars().take(NAME_CHARS_MAX).collect();
        match by_name.get(&class) {
            Some(class) => found.add(&[*class], &[used]),
            // A proxy may still route a class that the fleet has lost.
            None if used.kind == UseKind::Requests => of_removed_classes.entry(class).or_default().push(used),
            None => {}
        }
    }
    found.mark_withheld(&model.mask);
    if RestoreLimits::is_unconfirmed(model.bundle.files()) {
        let doubt = format!("its permitted countries were {}", PolicyMask::WITHHELD);
        found.add(&classes, &[used(UseKind::Requests, None, &doubt)]);
    }
    let mut all = found.by_name(fleet);
    all.extend(of_removed_classes);
    all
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

pub(super) fn used(kind: UseKind, country: Option<Jurisdiction>, name: &str) -> CountryUse {
    let country = country.map(|country| country.to_string());
    CountryUse { kind, country, is_foreign_node: false, name: name.to_owned() }
}

/// A use of `region`. Its country is unknown if the provider contradicts the declaration.
pub(super) fn used_in(kind: UseKind, fleet: &Fleet, region: RegionIx, name: &str) -> Vec<CountryUse> {
    let region = &fleet.regions[region.at()];
    let mut uses = vec![used(kind, Some(region.jurisdiction), name)];
    uses.extend(region.contradiction().map(|why| used(kind, None, &format!("{name}: {why}"))));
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

pub(super) fn job_pods(fleet: &Fleet, batch: &Batch, job: LiveJob<'_>) -> Vec<CountryUse> {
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
