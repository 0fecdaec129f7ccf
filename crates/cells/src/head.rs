//! The head: the one record on which all cells agree through the global store. It holds the decisions that cannot be
//! merged afterwards: the configuration, the members, the regions' owners and the lifted denies.
//!
//! A *tenure* is one cell's unbroken ownership of a region, numbered by the version of the head at which it began. A
//! cell's *incarnation* rises whenever it joins.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::Fleet;

/// The operator who made a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Author {
    pub by: String,
    pub reason: String,
}

/// A second admin's consent to a change. The head holds it, so that every cell can journal it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Approval {
    /// The ID of the approved request.
    pub request: String,
    pub requested_by: String,
    /// The second admin.
    pub approver: Author,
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Approval>,
}

impl Configuration {
    #[must_use]
    pub fn of(fleet: &Fleet, documents: &[u8], author: Author) -> Self {
        let cells = fleet.cells.iter().map(|cell| {
            (cell.name.to_string(), cell.regions.iter().map(|r| fleet.regions[r.at()].name.to_string()).collect())
        });
        let revision = fleet.revision.to_string();
        let documents = crate::codec::digest(documents);
        Self { revision, documents, cells: cells.collect(), author, approval: None }
    }
}

/// A cell that has started at least once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The [`crate::Version::incarnation`] with which it joined or was evicted.
    pub incarnation: u64,
    /// The sequence at which it joined or was evicted.
    pub since: u64,
    /// Set if an admin has evicted it, which attests that the edges of this incarnation and of earlier ones are off.
    /// The other cells then stop waiting for its confirmations, and reuse its quotas.
    pub evicted: Option<Author>,
}

/// The cell that grants a region's capacity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Empty after the region has left the fleet. The entry stays, so that the region counts as inherited if it
    /// returns.
    pub cell: String,
    /// The sequence from which it has owned the region.
    pub since: u64,
    /// The region had an owner before. Cells that have not adopted this head may still be using that owner's grants.
    pub inherited: bool,
}

/// An admin's decision to end a deny. Any cell may add a deny alone, but ending one widens residency, so it is
/// committed to the head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lift {
    pub sequence: u64,
    pub author: Author,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Approval>,
}

/// The fleet's configuration and membership. Every change is a compare-and-set in the global store.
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
    /// By the id of the deny. A lift is dropped once the shared set of every cell records the end of its deny.
    pub lifted: BTreeMap<String, Lift>,
    /// The cell that ran the whole fleet before there were cells. Its edges already use every region, so it starts with
    /// all quotas instead of joining. Cleared when it registers, after it has adopted the first head with cells.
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
        approval: Option<Approval>,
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

    /// The sequence from which the present incarnation of its present owner has owned `region`. It rises when the
    /// region changes owner, and when the owner joins again or is evicted. So of two cells that have scaled the
    /// region's clusters, the later one has the higher tenure.
    #[must_use]
    pub fn tenure(&self, region: &str) -> u64 {
        let joined = |owner: &Owner| self.members.get(&owner.cell).map_or(0, |member| member.since);
        self.owners.get(region).map_or(0, |owner| owner.since.max(joined(owner)))
    }

    /// Replaces the configuration on behalf of `proposer`, as of this head's sequence.
    pub(crate) fn configure(&mut self, configuration: Configuration, proposer: &str) {
        if !self.has_cells() {
            self.members.clear();
            self.owners.clear();
            self.lifted.clear();
            self.founder = None;
        }
        // If the new configuration has no cells, the proposer goes on to run the whole fleet and the others must stop.
        // Each cell reads the same head, so the proposer stays a member to mark which one it is.
        let cells = &configuration.cells;
        self.members.retain(|name, _| cells.contains_key(name) || (cells.is_empty() && name == proposer));
        let owned = cells.iter().flat_map(|(cell, regions)| regions.iter().map(move |region| (region, cell)));
        let owned: BTreeMap<&String, &String> = owned.collect();
        for (region, owner) in &mut self.owners {
            if !owned.contains_key(region) {
                owner.cell.clear();
            }
        }
        for (region, cell) in owned {
            let previous = self.owners.get(region);
            if previous.is_none_or(|owner| owner.cell != *cell) {
                let owner = Owner { cell: cell.clone(), since: self.sequence, inherited: previous.is_some() };
                self.owners.insert(region.clone(), owner);
            }
        }
        self.configuration = configuration;
        self.revised = self.sequence;
    }
}
