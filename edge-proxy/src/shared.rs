//! State shared with request handlers: the routing table and process-wide flags.
//!
//! The table is never edited in place. It is swapped whole or one cluster at a time, and old values are freed on a
//! background thread.

use crate::access_log::AccessLogs;
use crate::backend_checks::BackendChecks;
use crate::balance::{Cluster, Judges};
use crate::limits::Limiter;
use crate::metrics::Metrics;
use crate::model::RouteTable;
use crate::relay::Relays;
use arc_swap::ArcSwap;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use tidegate_xds::client::{ClusterTotals, LoadSource};

/// A cluster's slot in the table. A weight change swaps only its content.
pub(crate) type Slot = Arc<ArcSwap<Cluster>>;

/// Everything that a request needs.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) routes: BTreeMap<String, Arc<RouteTable>>,
    pub(crate) clusters: BTreeMap<String, Slot>,
    /// For the listeners that take their token filter from ECDS.
    pub(crate) token_verifiers: Arc<crate::model::TokenVerifiers>,
}

/// Where the state in use came from.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateOrigin {
    pub(crate) server: Option<String>,
    pub(crate) generation: Option<u64>,
    pub(crate) accepted_at: Option<SystemTime>,
    /// When the state loaded from disk was last known good. `None` once a server has confirmed the state.
    pub(crate) disk_good_at: Option<SystemTime>,
    pub(crate) last_refusal: Option<String>,
    /// Bind errors of listeners that are not listening.
    pub(crate) unbound: Vec<String>,
    /// Why the latest write of the state to disk failed.
    pub(crate) save_error: Option<String>,
    pub(crate) ready: bool,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: ArcSwap<Table>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) judges: Judges,
    pub(crate) relays: Relays,
    pub(crate) backend_checks: BackendChecks,
    pub(crate) limiter: Limiter,
    pub(crate) access_logs: AccessLogs,
    pub(crate) stall: StallDetector,
    pub(crate) draining: AtomicBool,
    origin: Mutex<StateOrigin>,
    janitor: Janitor,
    started: Instant,
}

impl Shared {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            table: ArcSwap::default(),
            access_logs: AccessLogs::new(metrics.access_log_dropped.clone()),
            metrics,
            judges: Judges::default(),
            relays: Relays::default(),
            backend_checks: BackendChecks::default(),
            limiter: Limiter::default(),
            stall: StallDetector::default(),
            draining: AtomicBool::new(false),
            origin: Mutex::default(),
            janitor: Janitor::start(),
            started: Instant::now(),
        }
    }

    /// Milliseconds since the start.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn cluster(&self, name: &str) -> Option<Arc<Cluster>> {
        self.table.load().clusters.get(name).map(|slot| slot.load_full())
    }

    pub(crate) fn swap_table(&self, table: Table) {
        let old = self.table.swap(Arc::new(table));
        self.janitor.retire(old);
    }

    pub(crate) fn swap_cluster(&self, slot: &Slot, cluster: Cluster) {
        let old = slot.swap(Arc::new(cluster));
        self.janitor.retire(old);
    }

    pub(crate) fn origin(&self) -> StateOrigin {
        self.origin.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn update_origin(&self, change: impl FnOnce(&mut StateOrigin)) {
        change(&mut self.origin.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Drops replaced values on a dedicated thread, so freeing a large table does not delay a request.
#[derive(Debug)]
struct Janitor(SyncSender<Arc<dyn Any + Send + Sync>>);

/// Capacity of the janitor's queue. Beyond it, values are dropped inline, which is only slower.
const RETIRED_MAX: usize = 1_024;

impl Janitor {
    fn start() -> Self {
        let (sender, retired) = sync_channel(RETIRED_MAX);
        // Without the thread, values are also dropped inline.
        let spawned = std::thread::Builder::new().name("janitor".into()).spawn(move || sweep(&retired));
        if let Err(error) = spawned {
            tracing::warn!(%error, "cannot start the janitor thread; old routing tables will be freed inline");
        }
        Self(sender)
    }

    fn retire(&self, old: Arc<dyn Any + Send + Sync>) {
        drop(self.0.try_send(old));
    }
}

/// Keeps each retired value until no request references it, so that this thread is the one that frees it.
fn sweep(retired: &Receiver<Arc<dyn Any + Send + Sync>>) {
    let mut waiting: Vec<Arc<dyn Any + Send + Sync>> = Vec::new();
    loop {
        let pause_ms = if waiting.is_empty() { 60_000 } else { 50 };
        match retired.recv_timeout(Duration::from_millis(pause_ms)) {
            Ok(old) => waiting.push(old),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        waiting.retain(|old| Arc::strong_count(old) > 1);
    }
}

/// Detects stalls of the whole process (a paused or starved host), so failures during one are not attributed to
/// endpoints.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    last_tick_ms: AtomicU64,
    /// When the last stall ended, or 0 if there has been none.
    until_ms: AtomicU64,
}

/// Interval between ticks of the stall detector.
pub(crate) const TICK_MS: u64 = 100;
/// A tick that is late by more than this indicates a stall.
const LATE_MS: u64 = 500;

impl StallDetector {
    /// Returns true if a stall preceded this tick.
    pub(crate) fn tick(&self, now_ms: u64) -> bool {
        let last = self.last_tick_ms.swap(now_ms, Ordering::Relaxed);
        let late = now_ms.saturating_sub(last) > TICK_MS + LATE_MS;
        if late {
            self.until_ms.store(now_ms, Ordering::Relaxed);
        }
        late
    }

    /// Whether the result of an attempt begun at `began_ms` reflects the endpoint rather than a stall. Results may
    /// arrive before the tick that detects a stall, so an overdue tick also counts as one.
    pub(crate) fn counts(&self, began_ms: u64, now_ms: u64) -> bool {
        let overdue = now_ms.saturating_sub(self.last_tick_ms.load(Ordering::Relaxed)) > TICK_MS + LATE_MS;
        !overdue && (self.until_ms.load(Ordering::Relaxed) == 0 || began_ms > self.until_ms.load(Ordering::Relaxed))
    }
}

impl LoadSource for Shared {
    fn totals(&self) -> Vec<ClusterTotals> {
        let mut localities = self.metrics.loads.totals();
        let table = self.table.load();
        let dropped = |cluster: &str| {
            table.clusters.get(cluster).map_or(0, |slot| slot.load().runtime.dropped.load(Ordering::Relaxed))
        };
        let now = Duration::from_millis(self.now_ms());
        for (name, slot) in &table.clusters {
            slot.load().add_judgements(localities.entry(name.clone()).or_default(), now);
        }
        let all = localities.into_iter();
        all.map(|(cluster, localities)| ClusterTotals { dropped: dropped(&cluster), cluster, localities }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_that_straddle_a_stall_do_not_count() {
        let stall = StallDetector::default();
        for now in (0..=1_000).step_by(100) {
            assert!(!stall.tick(now));
        }
        assert!(stall.counts(900, 1_050));
        // Nothing ran from 1,000 to 3,000; the result comes before the tick.
        assert!(!stall.counts(950, 3_000));
        assert!(stall.tick(3_001));
        assert!(!stall.counts(950, 3_002), "begun before the stall ended");
        assert!(stall.counts(3_002, 3_050));
    }
}
