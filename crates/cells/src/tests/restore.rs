//! When cells that join on a restored global store must compare its head with an operator's files.

use crate::global::{self, Proposer};
use crate::{Author, CellState, Configuration, Facts, HeadChange, Inbox, Phase, codec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::Wall;
use tidegate_global::{GlobalStore, backup, over};
use tidegate_store::Memory;
use tidegate_store::record::BackupHeader;

const CELLS: [&str; 2] = ["a", "b"];
const DOCUMENTS: &[u8] = b"the first configuration";
/// Enough exchanges for all cells to join, one after the other.
const ROUNDS: usize = 20;

fn empty_cell(name: &str) -> CellState {
    CellState::load(None, name, true, 0)
}

fn configuration(documents: &[u8]) -> Configuration {
    let cells = CELLS.into_iter().map(|name| (name.to_owned(), BTreeSet::new())).collect();
    Configuration { documents: codec::digest(documents), cells, ..Configuration::default() }
}

/// Cells that all hear each other and reach the global store.
struct Fleet {
    store: Arc<dyn GlobalStore>,
    cells: Vec<CellState>,
    wall: Wall,
}

impl Fleet {
    /// A fleet whose cells are active, and whose global store has just been restored.
    fn restored() -> Self {
        let store = over(Arc::new(Memory::new(8)));
        let mut fleet = Self { store, cells: CELLS.map(empty_cell).into(), wall: Wall(1_000_000) };
        fleet.run();
        assert!(fleet.is_active());
        fleet.restore_global_store();
        fleet
    }

    fn restore_global_store(&mut self) {
        let mut bytes = Vec::new();
        backup::write(&*self.store, &BackupHeader { at: self.wall, version: String::new() }, &mut bytes).unwrap();
        self.store = over(Arc::new(Memory::new(8)));
        backup::restore(bytes.as_slice(), &*self.store, self.wall).unwrap();
    }

    fn names(&self) -> BTreeSet<String> {
        self.cells.iter().map(|cell| cell.name.clone()).collect()
    }

    fn run(&mut self) {
        let agreeing = self.names();
        for _ in 0..ROUNDS {
            self.wall = Wall(self.wall.0 + 1_000);
            let mut inbox = Inbox::default();
            for message in self.cells.iter().filter_map(CellState::message) {
                inbox.receive(message);
            }
            for cell in &mut self.cells {
                let state = cell.advance(&inbox, &Facts { wall: self.wall, ..Facts::default() });
                let proposer = Proposer { state: &state, agreeing: &agreeing, wall: self.wall };
                let running = || Ok((configuration(DOCUMENTS), DOCUMENTS.to_vec()));
                *cell = match global::poll(&*self.store, proposer, running) {
                    Ok(head) if state.is_behind(&head) => state.with_head(head, &BTreeMap::new()),
                    Ok(_) | Err(_) => state,
                };
            }
        }
    }

    /// Commits a change in the first cell, and lets all cells follow it.
    fn commit(&mut self, change: HeadChange, documents: Option<&[u8]>) {
        let agreeing = self.names();
        let proposer = Proposer { state: &self.cells[0], agreeing: &agreeing, wall: self.wall };
        global::commit(&*self.store, proposer, change, documents).unwrap();
        self.run();
    }

    fn is_active(&self) -> bool {
        self.cells.iter().all(|cell| cell.phase == Phase::Active)
    }

    fn is_joining(&self) -> bool {
        self.cells.iter().all(|cell| cell.phase == Phase::Joining)
    }

    fn awaits_comparison(&self) -> bool {
        self.cells.iter().any(|cell| global::awaits_comparison(&*self.store, cell).unwrap())
    }
}

#[test]
fn no_cell_joins_before_the_comparison_if_all_have_lost_their_stores() {
    let mut fleet = Fleet::restored();
    // The first cell is restored from a backup, in which the other one is active.
    fleet.cells = vec![CellState::load(Some(fleet.cells[0].clone()), "a", true, 1), empty_cell("b")];
    fleet.run();
    assert!(fleet.is_joining() && fleet.awaits_comparison());

    let limited: &[u8] = b"the first configuration, limited";
    fleet.commit(HeadChange::Configure(configuration(limited)), Some(limited));
    assert!(fleet.is_active() && !fleet.awaits_comparison());
    assert!(fleet.cells.iter().all(|cell| cell.head.configuration == configuration(limited)));
}

#[test]
fn cell_joins_without_a_comparison_if_another_has_kept_its_store() {
    let mut fleet = Fleet::restored();
    fleet.cells[1] = empty_cell("b");
    fleet.run();
    assert!(fleet.is_active() && !fleet.awaits_comparison());
}

#[test]
fn eviction_of_a_lost_cell_does_not_skip_the_comparison() {
    let mut fleet = Fleet::restored();
    fleet.cells = vec![empty_cell("a")];
    fleet.run();
    assert!(!fleet.awaits_comparison(), "the silent cell may have kept its store");
    fleet.commit(HeadChange::Evict { cell: "b".to_owned(), author: Author::default() }, None);
    assert!(fleet.is_joining() && fleet.awaits_comparison());
}

#[test]
fn files_of_a_restore_are_not_used_after_the_next_one() {
    let mut fleet = Fleet::restored();
    global::save_restore_files(&*fleet.store, b"files").unwrap();
    assert_eq!(global::restore_files(&*fleet.store).unwrap(), Some(b"files".to_vec()));
    fleet.restore_global_store();
    assert_eq!(global::restore_files(&*fleet.store).unwrap(), None);
}
