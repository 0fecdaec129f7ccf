//! Finds the countries of pods, databases and backups: in the leader's records, or else in a decision's input.

use crate::decisions::class_named;
use crate::findings::{Findings, Use, Violation};
use crate::period::Period;
use std::collections::BTreeMap;
use tidegate_api::residency::{MissingCause, ResidencyUse};
use tidegate_domain::{ClassIx, CycleInput, Fleet, Jurisdiction, Permitted, ProblemKind, RegionIx};
use tidegate_store::record::{CountryUse, UseKind};

/// The leader's latest record of each class.
pub(crate) type RecordedUses = BTreeMap<String, Vec<CountryUse>>;

/// Adds what the leader recorded. Without `fleet`, only the nodes that an agent reported count as violations.
pub(crate) fn add_recorded(recorded: &RecordedUses, fleet: Option<&Fleet>, period: Period, findings: &mut Findings) {
    for (class, uses) in recorded {
        let permitted = fleet.and_then(|fleet| Some(&fleet.classes[class_named(fleet, class)?.at()].permitted));
        for CountryUse { kind, country, is_foreign_node, name } in uses {
            let Some(country) = country.as_deref().and_then(|code| Jurisdiction::new(code).ok()) else {
                if *is_foreign_node && permitted != Some(&Permitted::Anywhere) {
                    findings.add_violation(foreign_pods(class.clone(), name.clone()), period);
                } else {
                    let detail = format!("the country of some {} of {class} is unknown: {name}", kind.plural());
                    findings.add_gap(MissingCause::UnknownCountry, detail, period);
                }
                continue;
            };
            let kind = match kind {
                UseKind::Pods => ResidencyUse::Pods,
                UseKind::Database => ResidencyUse::Databases,
                UseKind::Backup => ResidencyUse::Backups,
                UseKind::Volume => ResidencyUse::Volumes,
                UseKind::Requests => ResidencyUse::Requests,
            };
            // A node is foreign to a workload if one of its classes forbids it. The others may permit it.
            let is_permitted = permitted.map_or(!is_foreign_node, |permitted| permitted.contains(country));
            let used = Use { class: class.clone(), kind, country: country.to_string() };
            findings.add_use(used, name, is_permitted, period);
        }
    }
}

/// Adds what a decision's input shows, for a period without records: the clusters that had pods when it was made, and
/// the configured backup locations. An input has nothing about databases.
pub(crate) fn add_reconstructed(input: &CycleInput, period: Period, findings: &mut Findings) {
    let fleet = &input.fleet;
    // The pods in such an input are assumed.
    if fleet.is_observing() {
        return;
    }
    for ((pool, _), observed) in fleet.pools().zip(&input.view.pods.pools) {
        let cluster = fleet.cluster_of(pool);
        for class in &fleet.placement_of(pool).classes {
            if observed.running > 0 || observed.ready > 0 {
                let place = Place {
                    kind: ResidencyUse::Pods,
                    region: cluster.region,
                    name: format!("cluster {}", cluster.name),
                };
                place.add(input, *class, period, findings);
            }
            if fleet.classes[class.at()].permitted == Permitted::Anywhere || input.mask.withholds_pool(fleet, pool) {
                continue;
            }
            for problem in observed.problems.iter().filter(|problem| problem.kind == ProblemKind::Forbidden) {
                let detail = format!("cluster {}: {}", cluster.name, problem.message);
                findings.add_violation(foreign_pods(fleet.class_name(*class), detail), period);
            }
        }
    }
    for placement in &fleet.kubernetes.placements {
        let Some(volumes) = &placement.volumes else { continue };
        for region in &volumes.backup_location.regions {
            let name = format!("bucket {}", volumes.backup_location.bucket);
            let place = Place { kind: ResidencyUse::Backups, region: *region, name };
            for class in &placement.classes {
                place.add(input, *class, period, findings);
            }
        }
    }
}

/// A cluster or a bucket.
struct Place {
    kind: ResidencyUse,
    region: RegionIx,
    name: String,
}

impl Place {
    fn add(&self, input: &CycleInput, class: ClassIx, period: Period, findings: &mut Findings) {
        let fleet = &input.fleet;
        let country = fleet.regions[self.region.at()].jurisdiction;
        let is_permitted = fleet.permits(class, self.region) || input.mask.withholds(class, country);
        let country = country.to_string();
        let used = Use { class: fleet.class_name(class), kind: self.kind, country };
        findings.add_use(used, &self.name, is_permitted, period);
    }
}

/// Pods on a forbidden node, whose country only `detail` names.
fn foreign_pods(class: String, detail: String) -> Violation {
    Violation { class, kind: ResidencyUse::Pods, country: None, detail }
}
