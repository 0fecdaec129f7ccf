//! The I/O of a server that belongs to a cell: gossip, the global store, and its edges' acknowledgements. The controller
//! makes every decision (`docs/concepts/cells.md`).

mod acknowledgements;
mod gossip;
mod head;
pub(crate) mod problems;
pub(crate) mod render;
mod workers;

pub(crate) use gossip::service;
pub(crate) use head::commit;

use crate::app::App;
use crate::flags::Serve;
use anyhow::{Result, bail};
use futures::FutureExt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tidegate_controller::{CellInput, Input, LoadedState, Model};
use tokio::task::JoinSet;

/// State shared by a server's cell tasks and its API.
#[derive(Debug, Default)]
pub(crate) struct Cells {
    outgoing: gossip::Outgoing,
    /// Why the committed configuration cannot be used here.
    unusable: Mutex<Option<String>>,
    /// Whether the controller refuses changes of the head, because the last read of it failed.
    head_unreadable: AtomicBool,
    /// By URL: why the last exchange with that server failed.
    link_errors: Mutex<std::collections::BTreeMap<String, String>>,
}

impl Cells {
    /// Wakes the gossip if `model` has a newly stored state.
    pub(crate) fn announce(&self, model: &Model) {
        self.outgoing.update(model);
    }
}

/// Refuses to start under a name that does not fit the store or the configuration.
pub(crate) fn check_start(flags: &Serve, loaded: &LoadedState) -> Result<()> {
    let fleet = &loaded.candidate.fleet;
    let declared = || fleet.cells.iter().map(|cell| cell.name.as_str()).collect::<Vec<_>>().join(", ");
    match (flags.cell.as_ref().map(|name| name.as_str()), loaded.cell.as_ref().map(|cell| cell.name.as_str())) {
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

pub(crate) fn spawn(app: &Arc<App>, tasks: &mut JoinSet<Result<()>>) {
    tasks.spawn(gossip::run(Arc::clone(app)).map(Ok));
    tasks.spawn(head::follow(Arc::clone(app)));
    tasks.spawn(acknowledgements::watch(Arc::clone(app)).map(Ok));
    tasks.spawn(workers::run(Arc::clone(app)));
}

async fn send(app: &App, input: CellInput) {
    // The main loop has ended if this fails, and the task is about to be aborted.
    let _ = app.inputs.send(Input::Cell(input)).await;
}
