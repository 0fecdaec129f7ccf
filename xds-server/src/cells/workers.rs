//! Holds the lock under which workers are placed, records their layouts, and reads those that another cell records.

use super::CellDependencies;
use crate::runtime::lock_task::{Contender, LockTask, LockUser};
use anyhow::Result;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_cells::workers::{LOCK, Layout};
use tidegate_controller::{CellInput, Input, sync_layouts};
use tidegate_global::lock::HEARTBEAT_INTERVAL;

pub(super) async fn run(deps: CellDependencies) -> Result<()> {
    let contender = Contender::new(Arc::clone(&deps.global), LOCK, &deps.server_name);
    let task = LockTask::new(contender, LayoutSync { deps, sent: Layouts::default() });
    tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    Err(task.run().await.into())
}

/// The result of one step. The default, which an error also gives, lets no worker move.
#[derive(Debug, Clone, Default, PartialEq)]
struct Layouts {
    by_workload: Option<BTreeMap<String, Layout>>,
    holds_lock: bool,
}

struct LayoutSync {
    deps: CellDependencies,
    /// The last result that the controller received.
    sent: Layouts,
}

impl LockUser for LayoutSync {
    fn step(&mut self, contender: &mut Contender) -> Duration {
        let Some(model) = self.deps.model.latest() else { return HEARTBEAT_INTERVAL };
        let current = match sync_layouts(&*self.deps.global, &model, contender.inner()) {
            Ok((by_workload, holds_lock)) => Layouts { by_workload, holds_lock },
            Err(error) => {
                // An unreachable global store has its own alarm, so this does not warn twice a second as well.
                tracing::debug!("workers cannot move: {error}");
                Layouts::default()
            }
        };
        if current != self.sent {
            self.sent = current.clone();
            let input = CellInput::Layouts { layouts: current.by_workload, holds_lock: current.holds_lock };
            // It fails only during shutdown.
            let _ = self.deps.inputs.blocking_send(Input::Cell(input));
        }
        HEARTBEAT_INTERVAL
    }
}
