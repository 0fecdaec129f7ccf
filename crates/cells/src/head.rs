//! The head: the one record on which all cells agree through the global store.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::Fleet;

/// The operator who made a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Author {
    pub by: String,
    pub reason: String,
}

/// The parts of a configuration that the head holds. Its documents are stored beside it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Configuration {
    pub revision: String,
    /// The [`crate::codec::digest`] of the encoded documents.
    pub documents: String,
    /// The declared cells, each with its regions.
    pub cells: BTreeMap<String, BTreeSet<String>>,
    pub author: Author,
}

impl Configuration {
    #[must_use]
    pub fn of(fleet: &Fleet, documents: &[u8], author: Author) -> Self {
        let cells = fleet.cells.iter().map(|cell| {
            (cell.name.to_string(), cell.regions.iter().map(|r| fleet.regions[r.at()].name.to_string()).collect())
        });
        let revision = fleet.revision.to_string();
        let documents = crate::codec::digest(documents);
        Self { revision, documents, cells: cells.collect(), author }
    }
}

/// A cell that has started at least once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub incarnation: u64,
    /// The sequence at which it joined or was evicted.
    pub since: u64,
    /// Set if an admin has vouched that the edges of this incarnation, and of earlier ones, are off.
    pub evicted: Option<Author>,
}

/// The cell that grants a region's capacity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Empty after the region has left the fleet.
    pub cell: String,
    /// The sequence from which it has owned the region.
    pub since: u64,
    /// The region had an owner before, whose grants may still be in use.
    pub inherited: bool,
}

/// The end of a deny.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lift {
    pub sequence: u64,
    pub author: Author,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Head {
    /// Rises with every change. 0 before the first.
    pub sequence: u64,
    pub configuration: Configuration,
    /// The sequence that brought this configuration.
    pub revised: u64,
    pub members: BTreeMap<String, Member>,
    /// By region.
    pub owners: BTreeMap<String, Owner>,
    /// By the id of the deny, until the shared set records its end.
    pub lifted: BTreeMap<String, Lift>,
    /// The cell that ran the whole fleet before there were cells, until it has adopted the first head with cells.
    pub founder: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeadChange {
    Configure(Configuration),
    /// Registers the current incarnation of the proposing cell.
    Join,
    Evict {
        cell: String,
        author: Author,
    },
    Lift {
        deny: String,
        author: Author,
    },
}

impl Head {
    #[must_use]
    pub fn has_cells(&self) -> bool {
        !self.configuration.cells.is_empty()
    }

    #[must_use]
    pub fn declares(&self, cell: &str) -> bool {
        self.configuration.cells.contains_key(cell)
    }

    #[must_use]
    pub fn has_evicted(&self, cell: &str, incarnation: u64) -> bool {
        self.members.get(cell).is_some_and(|member| member.evicted.is_some() && incarnation <= member.incarnation)
    }

    /// The sequence from which the present incarnation of its present owner has owned `region`. It orders everyone who
    /// has ever scaled the region's clusters.
    #[must_use]
    pub fn tenure(&self, region: &str) -> u64 {
        let joined = |owner: &Owner| self.members.get(&owner.cell).map_or(0, |member| member.since);
        self.owners.get(region).map_or(0, |owner| owner.since.max(joined(owner)))
    }

    /// Replaces the configuration on behalf of `proposer`, as of this head's sequence.
    pub(crate) fn configure(&mut self, configuration: Configuration, proposer: &str) {
        if !self.has_cells() {
            (self.members, self.owners, self.lifted, self.founder) = Default::default();
        }
        // When the last `Cell` goes, the proposer stays a member, which tells it apart from removed cells.
        let cells = &configuration.cells;
        self.members.retain(|name, _| cells.contains_key(name) || (cells.is_empty() && name == proposer));
        let owned = cells.iter().flat_map(|(cell, regions)| regions.iter().map(move |region| (region, cell)));
        let owned: BTreeMap<&String, &String> = owned.collect();
        self.owners.iter_mut().filter(|(region, _)| !owned.contains_key(region)).for_each(|(_, o)| o.cell.clear());
        for (region, cell) in owned {
            let previous = self.owners.get(region);
            if previous.is_none_or(|owner| owner.cell != *cell) {
                let owner = Owner { cell: cell.clone(), since: self.sequence, inherited: previous.is_some() };
                self.owners.insert(region.clone(), owner);
            }
        }
        (self.configuration, self.revised) = (configuration, self.sequence);
    }
}
