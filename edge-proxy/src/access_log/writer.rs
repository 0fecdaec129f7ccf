//! Writes access log lines in batches on a dedicated thread, so that a slow disk does not delay requests.

use prometheus::IntCounter;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bytes that may wait for the disk. Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// Pause between two writes, during which lines accumulate.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// Whole lines, by the path of their file.
type Batch = BTreeMap<Arc<str>, Vec<u8>>;

#[derive(Debug, Default)]
struct QueueState {
    batch: Batch,
    bytes: usize,
    /// The thread has taken a batch that is not yet written.
    is_writing: bool,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Debug)]
pub(crate) struct AccessLogs {
    queue: Arc<Queue>,
    dropped: IntCounter,
}

pub(crate) fn open(path: &str) -> io::Result<File> {
    // Under systemd, standard output is a socket, which cannot be opened by its path.
    if path == "/dev/stdout" {
        return io::stdout().as_fd().try_clone_to_owned().map(File::from);
    }
    OpenOptions::new().append(true).create(true).open(path)
}

impl AccessLogs {
    pub(crate) fn start(dropped: IntCounter) -> Self {
        let logs = Self { queue: Arc::default(), dropped };
        let queue = Arc::clone(&logs.queue);
        let dropped = logs.dropped.clone();
        let thread = std::thread::Builder::new().name("access-log".into());
        if let Err(error) = thread.spawn(move || write_batches(&queue, &dropped)) {
            tracing::error!(%error, "cannot start the thread that writes access logs");
        }
        logs
    }

    pub(super) fn write(&self, path: &Arc<str>, line: &[u8]) {
        let mut state = self.queue.lock();
        if state.bytes + line.len() > QUEUED_BYTES_MAX {
            self.dropped.inc();
            return;
        }
        // Waking the thread takes a system call, so only the first line of a batch does it.
        if state.bytes == 0 {
            self.queue.changed.notify_all();
        }
        state.bytes += line.len();
        state.batch.entry(Arc::clone(path)).or_default().extend_from_slice(line);
    }

    /// Blocks until the queued lines are written, for at most a second.
    pub(crate) fn flush(&self) {
        let is_busy = |state: &mut QueueState| state.bytes > 0 || state.is_writing;
        drop(self.queue.changed.wait_timeout_while(self.queue.lock(), FLUSH_MAX, is_busy));
    }
}

/// Sessions that outlast the shutdown's grace period are logged when their tasks are dropped, just before this.
impl Drop for AccessLogs {
    fn drop(&mut self) {
        self.flush();
        self.queue.lock().is_closed = true;
        self.queue.changed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for lines. Returns `None` once there will be no more.
    fn take(&self) -> Option<Batch> {
        let state = self.changed.wait_while(self.lock(), |state| state.bytes == 0 && !state.is_closed);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if state.bytes == 0 {
            return None;
        }
        state.bytes = 0;
        state.is_writing = true;
        Some(std::mem::take(&mut state.batch))
    }
}

fn write_batches(queue: &Queue, dropped: &IntCounter) {
    let mut is_failing = false;
    while let Some(batch) = queue.take() {
        for (path, lines) in batch {
            // Opening the file for each batch follows log rotation without a signal.
            let written = open(&path).and_then(|mut file| file.write_all(&lines));
            if let Err(error) = &written {
                dropped.inc_by(lines.iter().filter(|byte| **byte == b'\n').count() as u64);
                if !is_failing {
                    tracing::error!(%path, %error, "cannot write the access log");
                }
            }
            is_failing = written.is_err();
        }
        queue.lock().is_writing = false;
        queue.changed.notify_all();
        #[allow(clippy::disallowed_methods, reason = "this thread runs no tasks")]
        std::thread::sleep(BATCH_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_dropped_and_counted() {
        // Without a thread, the queue only grows.
        let logs = AccessLogs { queue: Arc::default(), dropped: IntCounter::new("dropped", "Lines.").unwrap() };
        let path = Arc::from("/log");
        let line = vec![b'a'; QUEUED_BYTES_MAX / 2];
        for _ in 0..3 {
            logs.write(&path, &line);
        }
        assert_eq!(logs.dropped.get(), 1);
        assert_eq!(logs.queue.take().unwrap()[&path].len(), QUEUED_BYTES_MAX);
        logs.queue.lock().is_writing = false;
    }
}
