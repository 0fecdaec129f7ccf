//! Cells: control planes that each own some client groups and regions, and decide for them alone.

use crate::fleet::{Demand, Fleet};
use crate::ids::{ClassIx, Jurisdiction, Name, RegionIx, VantageIx};
use crate::mask::PolicyMask;
use crate::observation::Observations;
use crate::units::MilliRps;

/// One group of servers with its own store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    pub name: Name,
    /// The client groups whose edges it serves, sorted. By name, because a cell's own fleet omits the others' groups.
    pub groups: Vec<Name>,
    /// The regions whose capacity it grants and whose clusters it scales, sorted.
    pub regions: Vec<RegionIx>,
    /// The gRPC URLs of its servers.
    pub servers: Vec<String>,
}

/// The limits that other cells set for one planning cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CellView {
    /// By region: the load that this cell's edges may send there.
    pub quotas: Vec<MilliRps>,
    /// Whether this cell holds the lock under which workers are placed.
    pub places_workers: bool,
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

impl Fleet {
    #[must_use]
    pub fn cell(&self, name: &str) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.name.as_str() == name)
    }

    /// The cell for which [`Self::for_cell`] made this fleet.
    #[must_use]
    pub fn own_cell(&self) -> Option<&Cell> {
        self.cell(self.local_cell.as_ref()?.as_str())
    }

    #[must_use]
    pub fn owner_of(&self, region: RegionIx) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.regions.contains(&region))
    }

    /// The probers in the regions of `cell`, sorted.
    pub fn probers_of<'a>(&'a self, cell: &'a Cell) -> impl Iterator<Item = VantageIx> + 'a {
        self.vantages.iter().enumerate().filter(|(_, v)| cell.regions.contains(&v.region)).map(|(i, _)| i.into())
    }

    /// The fleet that one cell plans for: its own client groups, and no denied country. The revision and all indexes
    /// except those of groups stay, so that every cell understands every prober.
    #[must_use]
    pub fn for_cell(&self, name: &Name, denies: &[Deny]) -> Self {
        let is_own = |group: &Name| self.cell(name.as_str()).is_some_and(|cell| cell.groups.contains(group));
        let own: Vec<usize> = (0..self.groups.len()).filter(|g| is_own(&self.groups[*g].name)).collect();
        let demand = |declared: &Demand| {
            let new_index = own.binary_search(&declared.group.at()).ok()?;
            Some(Demand { group: new_index.into(), ..*declared })
        };
        let mut fleet = self.restricted(&PolicyMask::default(), denies);
        fleet.local_cell = Some(name.clone());
        fleet.groups = own.iter().map(|g| self.groups[*g].clone()).collect();
        for class in &mut fleet.classes {
            class.demand = class.demand.iter().filter_map(demand).collect();
        }
        // A cluster's owner applies the minimum once, to the sum of all cells' needs.
        for placement in fleet.kubernetes.placements.iter_mut().filter(|placement| !placement.is_worker()) {
            placement.min_replicas = 0;
        }
        fleet
    }
}

impl Observations {
    /// The load that weights may put on a region, in ten-thousandths of a milli-rps: this cell's quota or, without
    /// cells, the region's safe capacity.
    #[must_use]
    pub fn limit(&self, fleet: &Fleet, region: RegionIx) -> u128 {
        let declared = &fleet.regions[region.at()];
        match &self.cell {
            Some(cell) => u128::from(cell.quotas.get(region.at()).map_or(0, |quota| quota.0)) * 10_000,
            None => u128::from(declared.capacity.0) * u128::from(declared.safe_utilisation.get()),
        }
    }
}
