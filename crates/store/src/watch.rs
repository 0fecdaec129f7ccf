//! Watches as bounded queues of batches. A slow reader gets an error and must start over, so it never blocks the store.

use crate::record::Batch;
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::{TryRecvError, TrySendError};

/// Queue capacity beyond the requested history.
const QUEUE: usize = 1024;

/// Why a watch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WatchEndedError {
    /// The reader was too slow. Read the range and watch from its revision on.
    #[error("the reader of the watch was too slow")]
    Lagged,
    /// The store compacted changes before delivering them. Read the range and watch from its revision on.
    #[error("history before revision {oldest} is gone")]
    Compacted {
        /// The oldest revision that can still be watched from.
        oldest: u64,
    },
    #[error("the store was closed")]
    Closed,
}

/// The receiving end of a watch.
#[derive(Debug)]
pub struct Watch {
    queue: mpsc::Receiver<Batch>,
    end: Arc<OnceLock<WatchEndedError>>,
}
impl Watch {
    /// Waits for the next batch.
    pub async fn next(&mut self) -> Result<Batch, WatchEndedError> {
        match self.queue.recv().await {
            Some(batch) => Ok(batch),
            None => Err(self.end()),
        }
    }
    /// Returns the next batch if one is ready.
    pub fn try_next(&mut self) -> Result<Option<Batch>, WatchEndedError> {
        match self.queue.try_recv() {
            Ok(batch) => Ok(Some(batch)),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(self.end()),
        }
    }
    /// Blocks until the next batch. Never call this on the async runtime.
    pub fn blocking_next(&mut self) -> Result<Batch, WatchEndedError> {
        self.queue.blocking_recv().ok_or_else(|| self.end())
    }
    fn end(&self) -> WatchEndedError {
        self.end.get().copied().unwrap_or(WatchEndedError::Closed)
    }
}

/// The sending end of a watch, filled by a backend.
#[derive(Debug)]
pub struct WatchSender {
    queue: mpsc::Sender<Batch>,
    end: Arc<OnceLock<WatchEndedError>>,
}
impl WatchSender {
    /// Creates a watch and its sender, with room for `history` extra batches.
    #[must_use]
    pub fn new(history: usize) -> (Self, Watch) {
        let (send, queue) = mpsc::channel(QUEUE + history);
        let end = Arc::new(OnceLock::new());
        (Self { queue: send, end: Arc::clone(&end) }, Watch { queue, end })
    }
    /// Sends a batch. Returns false if the sender should be dropped, because the reader has gone or lagged.
    #[must_use]
    pub fn send(&self, batch: Batch) -> bool {
        match self.queue.try_send(batch) {
            Ok(()) => true,
            Err(TrySendError::Full(_)) => {
                let _ = self.end.set(WatchEndedError::Lagged);
                false
            }
            Err(TrySendError::Closed(_)) => false,
        }
    }
    /// Ends the watch after the reader has drained its queue.
    pub fn end(self, end: WatchEndedError) {
        let _ = self.end.set(end);
    }
    /// Returns when the reader has gone.
    pub async fn closed(&self) {
        self.queue.closed().await;
    }
}

#[derive(Debug)]
struct Watcher {
    prefix: String,
    from: u64,
    feed: WatchSender,
}
impl Watcher {
    /// False when the watcher is to be dropped.
    fn offer(&self, batch: &Batch) -> bool {
        if batch.revision < self.from {
            return !self.feed.queue.is_closed();
        }
        let changes: Vec<_> = batch.changes.iter().filter(|(key, _)| key.starts_with(&self.prefix)).cloned().collect();
        if changes.is_empty() {
            return !self.feed.queue.is_closed();
        }
        self.feed.send(Batch { revision: batch.revision, changes })
    }
}

/// The sending ends of all watches of one store.
#[derive(Debug, Default)]
pub(crate) struct WatchHub {
    watchers: Vec<Watcher>,
}
impl WatchHub {
    /// Creates a watch, preloaded with the matching part of `history`.
    pub(crate) fn add(&mut self, prefix: &str, from: u64, history: &[Batch]) -> Watch {
        let (feed, watch) = WatchSender::new(history.len());
        let watcher = Watcher { prefix: prefix.to_owned(), from, feed };
        if history.iter().all(|batch| watcher.offer(batch)) {
            self.watchers.push(watcher);
        }
        watch
    }
    pub(crate) fn publish(&mut self, batch: &Batch) {
        self.watchers.retain(|w| w.offer(batch));
    }
    pub(crate) fn len(&self) -> u64 {
        self.watchers.len() as u64
    }
}
