//! Holds the lock under which workers are placed, records their layouts, and reads those that another cell records.

use super::send;
use crate::app::App;
use crate::runtime::clock::boot_time;
use anyhow::Result;
use std::sync::Arc;
use tidegate_cells::workers::LOCK;
use tidegate_controller::{CellInput, sync_layouts};
use tidegate_global::lock::{HEARTBEAT_INTERVAL, Lock};

pub(super) async fn run(app: Arc<App>) -> Result<()> {
    let mut lock = Lock::new(Arc::clone(&app.global), LOCK, &app.flags.name, Arc::new(boot_time));
    let mut sent = (None, false);
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let (shared, Some(model)) = (Arc::clone(&app), app.model.load_full()) else { continue };
        let (result, returned) =
            tokio::task::spawn_blocking(move || (sync_layouts(&*shared.global, &model, &mut lock), lock)).await?;
        lock = returned;
        let current = result.unwrap_or_else(|error| {
            // The global store's own alarm tells operators.
            tracing::debug!("workers cannot move: {error}");
            (None, false)
        });
        if current != sent {
            sent = current.clone();
            send(&app, CellInput::Layouts { layouts: current.0, holds_lock: current.1 }).await;
        }
    }
}
