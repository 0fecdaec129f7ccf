//! Finds a fleet's cells, and derives the fleet that one cell plans for.

use crate::cell::Cell;
use crate::fleet::{Demand, Fleet};
use crate::ids::{Name, RegionIx, VantageIx};
use crate::mask::PolicyMask;
use crate::residency::Deny;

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
