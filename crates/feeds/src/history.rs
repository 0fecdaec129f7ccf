//! History of readings and costs, stored on disk or in Prometheus. Recording never blocks on either.
//!
//! While the history cannot be written, up to 500,000 records wait in memory, where a crash loses them. Further records
//! are dropped and counted, as is a batch that the receiver rejects permanently.

mod remote;
mod ring;

pub use ring::RingReader;

use crate::clock;
use crate::error::{FeedError, FeedErrorKind, lock};
use crate::focus::CostRecord;
use crate::http::back_off;
use crate::settings::{HistoryLocation, HistorySettings};
use remote::PrometheusHistory;
use ring::LazyRing;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_domain::{FeedReading, PicoDollars, Wall};
use tokio::sync::{mpsc, watch};

/// Queue capacity. Records beyond it are dropped and counted.
const QUEUE: usize = 500_000;
/// Maximum records per write. It is halved each time that the receiver finds a request too large.
const BATCH: usize = 1000;

#[derive(Debug, Clone)]
enum Entry {
    Reading(FeedReading),
    Cost(CostRecord),
}

/// Write status of the history. Counts are records since startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// Synced to disk, or acknowledged.
    pub written: u64,
    /// In memory only.
    pub waiting: u64,
    /// Lost because the queue was full or the write was permanently rejected.
    pub dropped: u64,
    /// The last write failed.
    pub failing: bool,
    /// The last error, even if since resolved.
    pub last_error: Option<(Wall, FeedError)>,
}

#[derive(Debug, Clone)]
enum HistoryBackend {
    Disk(Arc<Mutex<LazyRing>>),
    Remote(Arc<PrometheusHistory>),
}

/// A handle on the history; clones share it.
#[derive(Debug, Clone)]
pub struct History {
    backend: HistoryBackend,
    queue: mpsc::Sender<Entry>,
    status: watch::Sender<HistoryStatus>,
}

impl History {
    /// Opens the history and starts its writer on the current tokio runtime. `directory` is the default for the on-disk
    /// ring, which allows only one writer. `server` distinguishes this writer's series from its peers' in Prometheus.
    ///
    /// Does no I/O. While the store is unusable, records wait and [`status`](Self::status) has the cause.
    #[must_use]
    pub fn open(settings: &HistorySettings, directory: &Path, server: &str) -> Self {
        let backend = match &settings.0 {
            HistoryLocation::Disk { directory: named, bytes } => {
                let directory = named.as_deref().unwrap_or(directory);
                HistoryBackend::Disk(Arc::new(Mutex::new(LazyRing::new(directory, *bytes))))
            }
            HistoryLocation::Prometheus(prometheus) => {
                HistoryBackend::Remote(Arc::new(PrometheusHistory::new(prometheus, server)))
            }
        };
        let (queue, entries) = mpsc::channel(QUEUE);
        let status = watch::Sender::new(HistoryStatus::default());
        tokio::spawn(write(backend.clone(), entries, status.clone()));
        Self { backend, queue, status }
    }

    /// Queues readings and returns at once.
    pub fn record_readings(&self, readings: &[FeedReading]) {
        self.record(readings.iter().cloned().map(Entry::Reading));
    }

    /// Queues cost records and returns at once. Submit each period once, complete, after it has ended. Records in one
    /// call that differ only in cost are summed, and one equal to a record from an earlier call is treated as a
    /// duplicate.
    pub fn record_costs(&self, records: &[CostRecord]) {
        let mut sums = BTreeMap::<_, PicoDollars>::new();
        for record in records {
            *sums.entry(CostRecord { cost: PicoDollars::ZERO, ..record.clone() }).or_default() += record.cost;
        }
        self.record(sums.into_iter().map(|(record, cost)| Entry::Cost(CostRecord { cost, ..record })));
    }

    fn record(&self, entries: impl Iterator<Item = Entry>) {
        self.status.send_modify(|status| {
            for entry in entries {
                match self.queue.try_send(entry) {
                    Ok(()) => status.waiting += 1,
                    Err(_) => status.dropped += 1,
                }
            }
        });
    }

    /// Waits until the queue is empty. Returns an error at once while writes are failing; they are still retried.
    pub async fn flush(&self) -> Result<(), FeedError> {
        let mut changes = self.status.subscribe();
        let status = changes.wait_for(|status| status.waiting == 0 || status.failing).await;
        let error = status.ok().filter(|status| status.failing).and_then(|status| status.last_error.clone());
        error.map_or(Ok(()), |(_, failure)| Err(failure))
    }

    #[must_use]
    pub fn status(&self) -> HistoryStatus {
        self.status.borrow().clone()
    }

    /// The written readings with `from <= available_at < to`, in that order. A Prometheus backend allows at most 400
    /// days.
    pub async fn readings(&self, from: Wall, to: Wall) -> Result<Vec<FeedReading>, FeedError> {
        match self.backend.clone() {
            HistoryBackend::Disk(ring) => read_ring(ring, move |reader| reader.readings(from, to)).await,
            HistoryBackend::Remote(remote) => remote.readings(from, to).await,
        }
    }

    /// The written cost records with `from < end <= to`, sorted. Adjacent ranges count each record once.
    pub async fn costs(&self, from: Wall, to: Wall) -> Result<Vec<CostRecord>, FeedError> {
        match self.backend.clone() {
            HistoryBackend::Disk(ring) => read_ring(ring, move |reader| reader.costs(from, to)).await,
            HistoryBackend::Remote(remote) => remote.costs(from, to).await,
        }
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FeedError> + Send + 'static,
) -> Result<T, FeedError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|e| FeedErrorKind::Disk.error(format!("history: {e}"), "try again"))?
}

async fn read_ring<T: Send + 'static>(
    ring: Arc<Mutex<LazyRing>>,
    read: impl FnOnce(RingReader) -> Result<T, FeedError> + Send + 'static,
) -> Result<T, FeedError> {
    run_blocking(move || {
        // Release the lock before reading, so that the writer does not wait.
        let reader = lock(&ring).reader()?;
        read(reader)
    })
    .await
}

/// Writes the queue in order, because Prometheus rejects a sample that is older than the last of its series.
async fn write(backend: HistoryBackend, mut queue: mpsc::Receiver<Entry>, status: watch::Sender<HistoryStatus>) {
    let mut pending = Vec::new();
    let mut batch_max = BATCH;
    let mut failures = 0u32;
    while !pending.is_empty() || queue.recv_many(&mut pending, batch_max).await > 0 {
        let count = pending.len().min(batch_max);
        let batch = pending[..count].to_vec();
        let result = match backend.clone() {
            HistoryBackend::Disk(ring) => run_blocking(move || lock(&ring).open()?.append(&batch)).await,
            HistoryBackend::Remote(remote) => remote.append(&batch).await,
        };
        match result.as_ref().map_err(|error| error.cause) {
            Err(FeedErrorKind::TooLarge) if count > 1 => batch_max = count / 2,
            // Keep the batch and try again, unless every handle on the history is gone.
            Err(cause) if is_retryable(cause) && !queue.is_closed() => {
                status.send_modify(|status| status.record_write(result, 0));
                failures = failures.saturating_add(1);
                tokio::time::sleep(back_off(failures, Duration::from_millis(200), Duration::from_secs(30))).await;
            }
            // The batch is written, or dropped.
            _ => {
                status.send_modify(|status| status.record_write(result, count as u64));
                pending.drain(..count);
                failures = 0;
            }
        }
    }
}

/// Whether the same write may succeed later.
fn is_retryable(cause: FeedErrorKind) -> bool {
    !matches!(cause, FeedErrorKind::Refused | FeedErrorKind::TooLarge)
}

impl HistoryStatus {
    /// Records a write result. `settled` is the number of records that left the queue.
    fn record_write(&mut self, result: Result<(), FeedError>, settled: u64) {
        let was_failing = std::mem::replace(&mut self.failing, result.is_err());
        self.waiting -= settled;
        match result {
            Ok(()) => self.written += settled,
            Err(failure) => {
                if !was_failing {
                    tracing::warn!(%failure, "failed to write history");
                }
                self.dropped += settled;
                self.last_error = Some((clock::now(), failure));
            }
        }
    }
}
