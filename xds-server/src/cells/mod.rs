//! The I/O of a server that belongs to a cell: gossip, the global store, and its edges' acknowledgements. The controller
//! makes every decision (`docs/concepts/cells.md`).
//!
//! After a restore of the global store, a cell with a newer configuration writes it back, and no change commits until
//! every cell has reported. Only a new fleet fills an empty global store. Cells that already have a configuration
//! refuse it, because a mistyped address looks the same. An etcd snapshot of a cell's own store is noticed only if the
//! cell reaches another before it changes anything. On an empty store, a server with `--cell` refuses to start without
//! `Cell` documents.
//!
//! A region's new owner grants quota after all cells have adopted the revision. The quotas in an evicted cell's regions
//! stay, although `tidegate cells` omits them. `config apply` cannot see the versions of another cell's servers and
//! probers.

mod acknowledgements;
mod gossip;
mod head;
pub(crate) mod problems;
mod remote_servers;
pub(crate) mod render;
mod store_identity;
mod workers;

pub(crate) use acknowledgements::CellEdges;
pub(crate) use head::ConfigurationLoader;

use crate::ownership::Claimant;
use crate::runtime::server_client::ServerDialer;
use crate::runtime::{EvacuationWatch, InputSender, ModelWatch, Task};
use anyhow::{Result, bail};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tidegate_controller::{CellInput, Input, LoadedState, Model, Now};
use tidegate_global::GlobalStore;
use tidegate_store::Store;
use tidegate_xds::server::Engine;

/// The server components that a cell's I/O depends on.
#[derive(Debug, Clone)]
pub(crate) struct CellDependencies {
    pub(crate) server_name: String,
    /// The URL of this server's operator API.
    pub(crate) api_url: String,
    pub(crate) claimant: Claimant,
    /// Whether `--cell` is given.
    pub(crate) is_in_cell: bool,
    /// `--config`, with which a restored head is compared.
    pub(crate) config_dir: Option<PathBuf>,
    /// The cell's own store.
    pub(crate) store: Arc<dyn Store>,
    /// Holds the head, and the layouts of workers with their lock.
    pub(crate) global: Arc<dyn GlobalStore>,
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
    pub(crate) evacuations: EvacuationWatch,
    /// Connects to the servers of other cells.
    pub(crate) dialer: ServerDialer,
}

/// State shared by a server's cell tasks and its API.
#[derive(Debug)]
pub(crate) struct Cells {
    deps: CellDependencies,
    outgoing: gossip::Outgoing,
    agreement: store_identity::StoreAgreement,
    /// By URL: the clock of that server of another cell, at its last answer.
    clocks: Mutex<BTreeMap<String, Now>>,
    /// Why the committed configuration cannot be used here.
    unusable: Mutex<Option<String>>,
    /// Whether the controller refuses changes of the head, because the last read of it failed.
    head_unreadable: AtomicBool,
    /// By URL: what that server of another cell last reported about itself.
    introductions: Mutex<BTreeMap<String, remote_servers::Introduction>>,
    /// By URL: why the last exchange with that server failed.
    link_errors: Mutex<BTreeMap<String, String>>,
}

impl Cells {
    /// Starts nothing until [`Self::tasks`] are spawned.
    pub(crate) fn new(deps: CellDependencies) -> Self {
        Self {
            deps,
            outgoing: gossip::Outgoing::default(),
            agreement: store_identity::StoreAgreement::default(),
            clocks: Mutex::default(),
            unusable: Mutex::default(),
            head_unreadable: AtomicBool::default(),
            introductions: Mutex::default(),
            link_errors: Mutex::default(),
        }
    }

    /// Reads which global store the cell has used. Call this before any gossip, which is judged by it. Blocks.
    pub(crate) fn recall_global_store(&self) -> Result<()> {
        self.agreement.recall(&self.deps).map(drop)
    }

    /// The background work, of which a server outside a cell has none. `engine` serves this server's own edges.
    pub(crate) fn tasks(
        self: &Arc<Self>,
        engine: Engine,
        edges: Arc<dyn CellEdges>,
        loader: Arc<dyn ConfigurationLoader>,
    ) -> Vec<Task> {
        if !self.deps.is_in_cell {
            return Vec::new();
        }
        vec![
            gossip::run(Arc::clone(self)).map(Ok).boxed(),
            head::follow(Arc::clone(self), loader).boxed(),
            acknowledgements::watch(Arc::clone(self), engine, edges).map(Ok).boxed(),
            workers::run(self.deps.clone()).boxed(),
        ]
    }

    /// Wakes the gossip if `model` has a newly stored state.
    pub(crate) fn announce(&self, model: &Model) {
        self.outgoing.update(model);
    }

    async fn send(&self, input: CellInput) {
        // The main loop has ended if this fails, and the task is about to be aborted.
        let _ = self.deps.inputs.send(Input::Cell(input)).await;
    }
}

/// Refuses to start under a name that does not fit the store or the configuration.
pub(crate) fn check_start(given: Option<&str>, loaded: &LoadedState) -> Result<()> {
    let fleet = &loaded.candidate.fleet;
    let declared = || fleet.cells.iter().map(|cell| cell.name.as_str()).collect::<Vec<_>>().join(", ");
    let stored = loaded.cell.as_ref().map(|cell| cell.name.as_str());
    match (given, stored) {
        (given, Some(stored)) if given != Some(stored) => {
            bail!("this store belongs to cell {stored}: pass --cell {stored} and --global-store, or use another store")
        }
        (None, _) if !fleet.cells.is_empty() => {
            bail!("the fleet has cells: pass --global-store URL and --cell with one of: {}", declared())
        }
        (Some(name), None) if fleet.cells.is_empty() && loaded.committed.is_none() => {
            bail!("--cell {name} is set, but the configuration has no Cell documents: add them, or omit --cell")
        }
        (Some(name), None) if !fleet.cells.is_empty() && fleet.cell(name).is_none() => {
            bail!("the configuration has no cell `{name}`: declare it, or set --cell to one of: {}", declared())
        }
        _ => Ok(()),
    }
}
