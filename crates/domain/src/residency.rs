//! The permitted set of each class: its configured countries, less those that the policy or a deny takes away.
//!
//! The result is written into a copy of the fleet. The planner, the checker, xDS, pods, databases and backups all read
//! that copy, so none of them can overlook one of the three sources.
//!
//! The class behind a `backendRef` loses the countries that the sender's class loses.

use crate::fleet::{ClassMatch, Fleet, Permitted};
use crate::ids::{ClassIx, Jurisdiction, PlacementIx, RegionIx, ServiceIx};
use crate::mask::PolicyMask;
use std::collections::BTreeSet;
use std::mem::discriminant;

/// Placeholder for a class that has no country left, because a permitted set is never empty. ISO 3166 leaves it
/// unassigned.
const NO_COUNTRY: &str = "ZZ";

impl Fleet {
    /// This fleet without the countries that the policy excludes or that `denies` forbid. The revision and all indexes
    /// stay.
    #[must_use]
    pub fn restricted(&self, mask: &PolicyMask, denies: &[Deny]) -> Self {
        let mut lost = vec![BTreeSet::new(); self.classes.len()];
        for (class, country) in mask.excluded.keys() {
            for receiver in self.receivers(*class) {
                lost[receiver.at()].insert(*country);
            }
        }
        for (class, countries) in lost.iter_mut().enumerate() {
            let covering = denies.iter().filter(|deny| deny.covers(self, class.into()));
            countries.extend(covering.map(|deny| deny.country));
        }
        let known = self.named_countries();
        let mut fleet = self.clone();
        for (class, countries) in fleet.classes.iter_mut().zip(&lost) {
            if !countries.is_empty() {
                class.permitted = without(&class.permitted, countries, &known);
            }
        }
        fleet
    }

    /// The classes that serve requests of `class`: itself, and those to which its routes pass requests.
    fn receivers(&self, class: ClassIx) -> impl Iterator<Item = ClassIx> {
        let own = &self.classes[class.at()];
        let routes = self.services[own.service.at()].routes.iter();
        let backends = routes.flat_map(|route| route.options.backend_names()).filter_map(|name| self.service(name));
        backends.filter_map(|backend| self.class_of(backend, own.name.as_str())).chain([class])
    }

    /// The countries that stand for "anywhere" once a class loses one. Those that only a class names are included, or
    /// that class would stop lying within the wider one, and requests that match both would be refused.
    fn named_countries(&self) -> BTreeSet<Jurisdiction> {
        let mut countries: BTreeSet<Jurisdiction> = self.regions.iter().map(|region| region.jurisdiction).collect();
        countries.extend(self.groups.iter().map(|group| group.jurisdiction));
        // A cell's fleet lacks the other cells' groups, but its DNS names still lead to them.
        countries.extend(self.ingress.edges.iter().map(|edge| edge.jurisdiction));
        for class in &self.classes {
            if let Permitted::Only(listed) = &class.permitted {
                countries.extend(listed);
            }
        }
        countries
    }

    /// Whether the workload and all of its followers are permitted in `region`. A follower that another application
    /// shares must be permitted for that application's classes too.
    #[must_use]
    pub fn permits_application(&self, placement: PlacementIx, region: RegionIx) -> bool {
        let parts = self.followers_of(placement).map(|(follower, _)| follower).chain([placement]);
        let mut classes = parts.flat_map(|part| &self.kubernetes.placements[part.at()].classes);
        classes.all(|class| self.permits(*class, region))
    }

    /// Whether `outer` permits every country that `inner` does.
    #[must_use]
    pub fn is_class_within(&self, inner: ClassIx, outer: ClassIx) -> bool {
        self.classes[inner.at()].permitted.is_within(&self.classes[outer.at()].permitted)
    }

    /// The class of `service` whose permitted set lies within those of all the others.
    #[must_use]
    pub fn strictest_class(&self, service: ServiceIx) -> Option<ClassIx> {
        let classes = &self.services[service.at()].classes;
        classes.iter().copied().find(|own| classes.iter().all(|other| self.is_class_within(*own, *other)))
    }

    /// The class for requests that match none: the configured one, or else the strictest. `None` means 451.
    #[must_use]
    pub fn fallback_class(&self, service: ServiceIx) -> Option<ClassIx> {
        self.services[service.at()].unmatched.or_else(|| self.strictest_class(service))
    }

    /// The classes whose requests could leave their countries if they lost their selector, because `unmatched` names a
    /// wider class.
    #[must_use]
    pub fn exposed_classes(&self, service: ServiceIx) -> Vec<ClassIx> {
        let service = &self.services[service.at()];
        let Some(unmatched) = service.unmatched else { return Vec::new() };
        service.classes.iter().copied().filter(|class| !self.is_class_within(unmatched, *class)).collect()
    }

    /// A wider class that a request of `class` can still select, by its host for example, after it has lost the header
    /// or token that selects `class`.
    #[must_use]
    pub fn wider_class_without_header(&self, class: ClassIx) -> Option<ClassIx> {
        let own = &self.classes[class.at()];
        if !matches!(own.matched_by, ClassMatch::Header { .. } | ClassMatch::Claim { .. }) {
            return None;
        }
        let is_other_kind =
            |other: ClassIx| discriminant(&self.classes[other.at()].matched_by) != discriminant(&own.matched_by);
        let mut others = self.services[own.service.at()].classes.iter().copied();
        others.find(|other| is_other_kind(*other) && !self.is_class_within(*other, class))
    }
}

impl PolicyMask {
    /// Whether [`Self::withholds`] holds for a class of the pool, in the country of its cluster.
    #[must_use]
    pub fn withholds_pool(&self, fleet: &Fleet, pool: crate::PoolIx) -> bool {
        let country = fleet.regions[fleet.cluster_of(pool).region.at()].jurisdiction;
        fleet.placement_of(pool).classes.iter().any(|class| self.withholds(*class, country))
    }
}

fn without(permitted: &Permitted, lost: &BTreeSet<Jurisdiction>, known: &BTreeSet<Jurisdiction>) -> Permitted {
    let before = match permitted {
        Permitted::Anywhere => known,
        Permitted::Only(countries) => countries,
    };
    let mut left: BTreeSet<Jurisdiction> = before.difference(lost).copied().collect();
    if left.is_empty() {
        left.extend(Jurisdiction::new(NO_COUNTRY));
    }
    Permitted::Only(left)
}

/// An emergency ban on a country, in addition to the configuration's rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deny {
    pub country: Jurisdiction,
    /// A service (`payroll`) or a class (`payroll/eu`). `None` covers every class.
    pub scope: Option<String>,
}

impl Deny {
    /// Whether `class` is in its scope, or receives requests that a route forwards from a class in its scope.
    #[must_use]
    pub fn covers(&self, fleet: &Fleet, class: ClassIx) -> bool {
        let Some(scope) = &self.scope else { return true };
        let (service_name, class_name) = match scope.split_once('/') {
            Some((service, class)) => (service, Some(class)),
            None => (scope.as_str(), None),
        };
        let Some(service) = fleet.service_named(service_name) else { return false };
        let class = &fleet.classes[class.at()];
        if class_name.is_some_and(|name| name != class.name.as_str()) {
            return false;
        }
        // A forwarded request keeps the name of its class, so the denied service must have a class of that name.
        if fleet.class_of(service, class.name.as_str()).is_none() {
            return false;
        }
        let backend = &fleet.services[class.service.at()].name;
        let routes = &fleet.services[service.at()].routes;
        class.service == service || routes.iter().any(|route| route.options.backend_names().any(|name| name == backend))
    }
}
