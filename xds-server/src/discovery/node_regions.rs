//! Tells an agent which values of a node's region label are in a permitted country, and which are not.
//!
//! A label is matched against the names of the fleet's regions. An agent at one of the large providers also knows their
//! regions, and is sent the permitted countries for those.
//!
//! Pods on a node in a forbidden country get no traffic, and neither does their gateway while one of them is ready. A
//! missing or unknown label is a warning. A Region of that name with `vantageOnly: true` makes a label known.

use super::Discovery;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::cloud_regions::{KNOWN_PROVIDERS, country_of};
use tidegate_domain::{ClusterIx, Fleet, Jurisdiction, MoveKind, Permitted, Placement, PolicyMask, PoolIx, RegionIx};
use tidegate_planner::forbids_region;
use tidegate_proto::v1::NodeRegions;
use tidegate_proto::v1::node_regions::Forbidden;

/// `None` if the pool's workload may run anywhere.
pub(super) fn of(fleet: &Fleet, mask: &PolicyMask, pool: PoolIx) -> Option<NodeRegions> {
    let placement = fleet.placement_of(pool);
    let home = fleet.cluster_of(pool).region;
    let mut regions = NodeRegions::default();
    if KNOWN_PROVIDERS.contains(&fleet.providers[fleet.provider_of(home).at()].name.as_str()) {
        regions.permitted_countries = permitted_countries(fleet, placement);
    }
    for (label, candidates) in regions_by_label(fleet, home) {
        let is_forbidden = |region: &RegionIx| forbids(fleet, mask, placement, *region);
        // Where a label may mean a permitted or a forbidden region, it is in neither list, and so unknown.
        if candidates.iter().all(is_forbidden) {
            let country = fleet.regions[candidates[0].at()].jurisdiction.to_string();
            regions.forbidden.push(Forbidden { label, country });
        } else if !candidates.iter().any(is_forbidden) {
            regions.permitted.push(label);
        }
    }
    let is_open = placement.classes.iter().all(|class| fleet.classes[class.at()].permitted == Permitted::Anywhere);
    (!is_open || !regions.forbidden.is_empty()).then_some(regions)
}

/// The countries that all the workload's classes permit. Empty if they permit any.
fn permitted_countries(fleet: &Fleet, placement: &Placement) -> Vec<String> {
    let by_class: Vec<&Permitted> =
        placement.classes.iter().map(|class| &fleet.classes[class.at()].permitted).collect();
    for permitted in &by_class {
        if let Permitted::Only(countries) = permitted {
            let common = countries.iter().filter(|country| by_class.iter().all(|other| other.contains(**country)));
            return common.map(ToString::to_string).collect();
        }
    }
    Vec::new()
}

/// The country of a node with this label in a cluster of the region `home`, if the fleet's regions leave no doubt.
pub(crate) fn country_of_label(fleet: &Fleet, home: RegionIx, label: &str) -> Option<Jurisdiction> {
    let candidates = regions_by_label(fleet, home).remove(label)?;
    let mut countries = candidates.iter().map(|region| fleet.regions[region.at()].jurisdiction);
    let first = countries.next()?;
    countries.all(|other| other == first).then_some(first)
}

impl Discovery {
    /// The known countries of the nodes that run a cluster's restricted workloads, as last reported.
    pub(crate) fn node_countries(&self, fleet: &Fleet, cluster: ClusterIx) -> Vec<Jurisdiction> {
        let mut labels: BTreeSet<String> = BTreeSet::new();
        for (index, _) in fleet.pools().filter(|(_, pool)| pool.cluster == cluster) {
            let Some(pool) = self.pools.get(&fleet.pool_key(index)) else { continue };
            labels.extend(pool.report.node_locations.iter().map(|location| location.label.clone()));
        }
        let home = fleet.kubernetes.clusters[cluster.at()].region;
        let is_known_provider = KNOWN_PROVIDERS.contains(&fleet.providers[fleet.provider_of(home).at()].name.as_str());
        let from_table = |label: &str| {
            if !is_known_provider {
                return None;
            }
            Jurisdiction::new(country_of(label)?).ok()
        };
        labels.iter().filter_map(|label| country_of_label(fleet, home, label).or_else(|| from_table(label))).collect()
    }
}

/// The regions that each label may mean in a cluster of the region `home`. A label has no provider, and several may use
/// one name, so the cluster's own provider takes precedence.
fn regions_by_label(fleet: &Fleet, home: RegionIx) -> BTreeMap<String, Vec<RegionIx>> {
    let mut by_label: BTreeMap<String, Vec<RegionIx>> = BTreeMap::new();
    for (index, region) in fleet.regions.iter().enumerate() {
        by_label.entry(region.name.region.as_str().to_ascii_lowercase()).or_default().push(index.into());
    }
    let is_at_own_provider = |region: &RegionIx| fleet.provider_of(*region) == fleet.provider_of(home);
    for candidates in by_label.values_mut() {
        if candidates.iter().any(is_at_own_provider) {
            candidates.retain(is_at_own_provider);
        }
    }
    by_label
}

/// Policy is not asked about a country that only hosts probers. Its missing answer would count as a denial.
fn forbids(fleet: &Fleet, mask: &PolicyMask, placement: &Placement, region: RegionIx) -> bool {
    let country = fleet.regions[region.at()].jurisdiction;
    let has_answers = placement.classes.iter().all(|c| mask.answers.contains_key(&(*c, country, MoveKind::Safety)));
    if has_answers {
        forbids_region(fleet, mask, placement, region)
    } else {
        !placement.classes.iter().all(|class| fleet.permits(*class, region))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Deny;
    use tidegate_proto::v1::NodeLocation;

    const FLEET: &str = include_str!("../../../tests/simulator/scenarios/fleets/kubernetes/fleet.yaml");

    fn regions_of(fleet: &Fleet, pool_name: &str) -> Option<NodeRegions> {
        let (pool, _) = fleet.pools().find(|(pool, _)| fleet.pool_name(*pool) == pool_name).unwrap();
        of(fleet, &PolicyMask::default(), pool)
    }

    #[test]
    fn countries_of_nodes_come_from_the_fleet_or_the_providers_table() {
        let documents = vec![("fleet.yaml".to_owned(), FLEET.to_owned())];
        let fleet = tidegate_config::load_documents(documents).unwrap().fleet;
        let (index, pool) = fleet.pools().find(|(pool, _)| fleet.pool_name(*pool) == "shop/eu in aws-de").unwrap();
        let location = |label: &str| NodeLocation { label: label.to_owned(), ..NodeLocation::default() };
        let locations = ["", "frankfurt", "nowhere", "us-east-1"].map(location).to_vec();
        let discovery = Discovery::default();
        discovery.pools.entry(fleet.pool_key(index)).or_default().report.node_locations = locations;
        let expected = ["DE", "US"].map(|code| Jurisdiction::new(code).unwrap());
        assert_eq!(discovery.node_countries(&fleet, pool.cluster), expected);
        let (_, other) = fleet.pools().find(|(_, other)| other.cluster != pool.cluster).unwrap();
        assert!(discovery.node_countries(&fleet, other.cluster).is_empty());
    }

    #[test]
    fn agent_is_sent_the_permitted_set_less_its_denies() {
        let documents = vec![("fleet.yaml".to_owned(), FLEET.to_owned())];
        let fleet = tidegate_config::load_documents(documents).unwrap().fleet;
        assert_eq!(regions_of(&fleet, "shop/open in aws-de"), None);
        let regions = regions_of(&fleet, "shop/eu in aws-de").unwrap();
        assert_eq!(regions.permitted_countries, ["DE", "NL"]);
        assert_eq!(regions.forbidden, [Forbidden { label: "europe-west1".to_owned(), country: "BE".to_owned() }]);

        let deny = Deny { country: Jurisdiction::new("NL").unwrap(), scope: None };
        let denied = fleet.restricted(&PolicyMask::default(), &[deny]);
        let regions = regions_of(&denied, "shop/eu in aws-de").unwrap();
        assert_eq!(regions.permitted_countries, ["DE"]);
        assert_eq!(regions.permitted, ["eu-central-1", "frankfurt"]);
    }
}
