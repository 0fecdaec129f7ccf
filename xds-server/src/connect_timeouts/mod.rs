//! Derives the default connect timeouts of services with TLS from the probers' round trips.
//!
//! Envoy drains the connections of a cluster that changes. So only the leader measures, and it stores the result. Every
//! server publishes what is stored, and neither a restart nor a proxy's move to another server changes a cluster.
//!
//! With TLS and no `connectTimeout`, the timeout follows the probes from each client group's area to the farthest
//! region that the class may use. It is 250, 500, 750, 1,000 or 2,000 ms, and never less than without TLS. While a
//! region is not measured from some area, it is at least three times the default without TLS.
//!
//! The value never changes during a region's outage. It can fall at once in the first five minutes. Later it rises
//! after two minutes of slower probes, and falls after an hour of faster ones. The leader logs
//! `connect timeouts with TLS changed`.

mod measure;
mod tracker;

use crate::runtime::{ModelWatch, Task, clock};
use anyhow::Result;
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{Model, keys};
use tidegate_domain::{Health, Millis, Mono, PlannerState};
use tidegate_store::{Op, Store, Txn};
use tidegate_translate::ConnectTimeouts;
use tokio::sync::watch;
use tracker::Tracker;

/// Interval between measurements.
const INTERVAL: Duration = Duration::from_millis(250);
/// Interval between reads of the store.
const READ_INTERVAL: Millis = Millis(1_000);

/// Returns the stored timeouts, and the task that keeps them current. Blocks on one read of the store.
pub(crate) fn start(store: Arc<dyn Store>, model: ModelWatch) -> Result<(watch::Receiver<ConnectTimeouts>, Task)> {
    let (current, receiver) = watch::channel(read(&*store)?.unwrap_or_default());
    let worker = Worker { store, model, current, tracker: Tracker::default(), next_read: Mono(0) };
    Ok((receiver, worker.run().boxed()))
}

struct Worker {
    store: Arc<dyn Store>,
    model: ModelWatch,
    current: watch::Sender<ConnectTimeouts>,
    tracker: Tracker,
    next_read: Mono,
}

impl Worker {
    async fn run(mut self) -> Result<()> {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(model) = self.model.latest() else { continue };
            if !model.fleet.services.iter().any(ConnectTimeouts::applies_to) {
                continue;
            }
            let step = move || {
                // An unavailable store has its own alarm, and the timeouts stay as they are.
                if let Err(error) = self.step(&model, clock::mono()) {
                    tracing::debug!("cannot update the connect timeouts: {error:#}");
                }
                self
            };
            self = tokio::task::spawn_blocking(step).await?;
        }
    }

    /// Blocks.
    fn step(&mut self, model: &Model, now: Mono) -> Result<()> {
        if now >= self.next_read {
            self.next_read = now + READ_INTERVAL;
            if let Some(stored) = read(&*self.store)? {
                self.current.send_replace(stored);
            }
        }
        if !model.is_leader {
            self.tracker = Tracker::default();
            return Ok(());
        }
        let current = self.current.borrow().clone();
        let measured = measure::measure(&model.fleet, &model.reports, model.cycled);
        if let Some(next) = self.tracker.observe(&current, &measured, has_outage(&model.state), now) {
            write(&*self.store, &next)?;
            tracing::info!(milliseconds = ?next.by_area, "connect timeouts with TLS changed");
            self.current.send_replace(next);
        }
        Ok(())
    }
}

/// Whether traffic may be leaving a region. Single endpoints do not count, because a large fleet always lacks some.
fn has_outage(state: &PlannerState) -> bool {
    let mut verdicts = state.regions.iter().chain(&state.providers);
    verdicts.any(|(health, _)| matches!(health, Health::Down | Health::Degraded))
        || !state.paths.is_empty()
        || state.passive_failures.iter().any(|failure| failure.health != Health::Healthy)
}

/// A value that cannot be decoded counts as absent, so that the next measurement replaces it.
fn read(store: &dyn Store) -> Result<Option<ConnectTimeouts>> {
    let Some(row) = store.get(keys::CONNECT_TIMEOUTS)? else { return Ok(None) };
    Ok(serde_json::from_slice(&row.value).ok().map(|by_area| ConnectTimeouts { by_area }))
}

fn write(store: &dyn Store, timeouts: &ConnectTimeouts) -> Result<()> {
    let value = serde_json::to_vec(&timeouts.by_area)?;
    store.txn(Txn::of(vec![Op::put(keys::CONNECT_TIMEOUTS, value)]))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_store::Memory;

    #[test]
    fn restarted_server_begins_with_the_stored_timeouts() {
        let store: Arc<dyn Store> = Arc::new(Memory::new(8));
        let mut timeouts = ConnectTimeouts::default();
        timeouts.set("europe", "aws/eu-central-1", 250);
        write(&*store, &timeouts).unwrap();
        let stored = store.get(keys::CONNECT_TIMEOUTS).unwrap().unwrap().value;
        assert_eq!(String::from_utf8(stored).unwrap(), r#"{"europe":{"aws/eu-central-1":250}}"#);

        let (models, _) = watch::channel(None);
        let (current, _task) = start(store, ModelWatch::new(&models)).unwrap();
        assert_eq!(*current.borrow(), timeouts);
    }
}
