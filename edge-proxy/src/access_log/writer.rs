//! Writes access log lines in batches. Each log has its own queue and thread, so that a slow disk or a stalled pipe
//! delays neither requests nor other logs.

use super::file::LogFile;
use prometheus::IntCounter;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bytes that may wait for one log. Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// Most bytes that are allocated for a batch before its lines arrive.
const RESERVED_BYTES_MAX: usize = 1 << 20;
/// Pause between two writes, during which lines accumulate.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// A log's thread ends after this long without a line, because its listener may be gone.
const IDLE_MAX: Duration = Duration::from_secs(60);
const FLUSH_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Queue {
    lines: Vec<u8>,
    /// The thread has taken a batch that is not yet written.
    is_writing: bool,
}

#[derive(Debug, Default)]
struct State {
    /// By the log's path. A queue exists as long as its thread.
    queues: BTreeMap<Arc<str>, Queue>,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Queues {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
pub(crate) struct AccessLogs {
    queues: Arc<Queues>,
    dropped: IntCounter,
}

impl AccessLogs {
    pub(crate) fn new(dropped: IntCounter) -> Self {
        Self { queues: Arc::default(), dropped }
    }

    pub(super) fn write(&self, path: &Arc<str>, line: &[u8]) {
        let mut state = self.queues.lock();
        let Some(queue) = state.queues.get_mut(path) else {
            // The thread needs the lock, so it finds its queue. If it cannot start, the next line tries again.
            if self.start_thread(path).is_ok() {
                state.queues.insert(Arc::clone(path), Queue { lines: line.to_vec(), is_writing: false });
            } else {
                self.dropped.inc();
            }
            return;
        };
        if queue.lines.len() + line.len() > QUEUED_BYTES_MAX {
            self.dropped.inc();
            return;
        }
        // Waking the thread takes a system call, so only the first line of a batch does it.
        if queue.lines.is_empty() {
            self.queues.changed.notify_all();
        }
        queue.lines.extend_from_slice(line);
    }

    fn start_thread(&self, path: &Arc<str>) -> std::io::Result<()> {
        let queues = Arc::clone(&self.queues);
        let path = Arc::clone(path);
        let dropped = self.dropped.clone();
        let thread = std::thread::Builder::new().name("access-log".into());
        thread.spawn(move || write_batches(&queues, &path, &dropped)).map(drop)
    }

    /// Blocks until the queued lines are written, for at most a second.
    pub(crate) fn flush(&self) {
        let is_busy =
            |state: &mut State| state.queues.values().any(|queue| !queue.lines.is_empty() || queue.is_writing);
        drop(self.queues.changed.wait_timeout_while(self.queues.lock(), FLUSH_MAX, is_busy));
    }
}

/// Sessions that outlast the shutdown's grace period are logged when their tasks are dropped, just before this.
impl Drop for AccessLogs {
    fn drop(&mut self) {
        self.flush();
        self.queues.lock().is_closed = true;
        self.queues.changed.notify_all();
    }
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the lines of one log. Returns `None` and removes its queue if its thread should end.
    fn take(&self, path: &str, stays_when_idle: bool) -> Option<Vec<u8>> {
        let mut state = self.lock();
        let mut is_idle = false;
        loop {
            let queue = state.queues.get_mut(path)?;
            if !queue.lines.is_empty() {
                queue.is_writing = true;
                // The next batch is probably as large. Growing it from nothing would copy its lines repeatedly.
                let capacity = (2 * queue.lines.len()).min(RESERVED_BYTES_MAX);
                return Some(std::mem::replace(&mut queue.lines, Vec::with_capacity(capacity)));
            }
            if state.is_closed || (is_idle && !stays_when_idle) {
                state.queues.remove(path);
                return None;
            }
            let must_wait = |state: &mut State| {
                !state.is_closed && state.queues.get(path).is_some_and(|queue| queue.lines.is_empty())
            };
            let waited = self.changed.wait_timeout_while(state, IDLE_MAX, must_wait);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            is_idle = true;
        }
    }
}

fn write_batches(queues: &Queues, path: &str, dropped: &IntCounter) {
    let mut file = LogFile::default();
    let mut is_failing = false;
    while let Some(lines) = queues.take(path, file.holds_pipe()) {
        let written = file.append(path, &lines);
        if let Err(error) = &written {
            dropped.inc_by(lines.iter().filter(|byte| **byte == b'\n').count() as u64);
            if !is_failing {
                tracing::error!(%path, %error, "cannot write the access log");
            }
        }
        is_failing = written.is_err();
        if let Some(queue) = queues.lock().queues.get_mut(path) {
            queue.is_writing = false;
        }
        queues.changed.notify_all();
        #[allow(clippy::disallowed_methods, reason = "this thread runs no tasks")]
        std::thread::sleep(BATCH_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::Mode;
    use std::fs::OpenOptions;

    fn logs() -> AccessLogs {
        AccessLogs::new(IntCounter::new("dropped", "Lines.").unwrap())
    }

    fn wait_until_written(logs: &AccessLogs, path: &str) {
        let is_busy = |state: &mut State| state.queues[path].is_writing || !state.queues[path].lines.is_empty();
        let waited = logs.queues.changed.wait_timeout_while(logs.queues.lock(), IDLE_MAX / 2, is_busy);
        assert!(!waited.unwrap().1.timed_out(), "{path} is blocked");
    }

    #[test]
    fn lines_beyond_the_limit_are_dropped_and_counted() {
        let logs = logs();
        let path: Arc<str> = Arc::from("unused");
        // Without a thread, the queue only grows.
        logs.queues.lock().queues.insert(Arc::clone(&path), Queue::default());
        let line = vec![b'a'; QUEUED_BYTES_MAX / 2];
        for _ in 0..3 {
            logs.write(&path, &line);
        }
        assert_eq!(logs.dropped.get(), 1);
        assert_eq!(logs.queues.take(&path, false).unwrap().len(), QUEUED_BYTES_MAX);
        logs.queues.lock().queues.clear();
    }

    #[test]
    fn stalled_or_unread_pipe_stops_no_other_log() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| Arc::<str>::from(directory.path().join(name).to_str().unwrap());
        let logs = logs();
        for name in ["stalled", "unread"] {
            nix::unistd::mkfifo(&*path(name), Mode::S_IRWXU).unwrap();
        }
        let _reader = OpenOptions::new().read(true).write(true).open(&*path("stalled")).unwrap();
        // This is more than a pipe holds.
        logs.write(&path("stalled"), &vec![b'a'; QUEUED_BYTES_MAX / 4]);
        for name in ["unread", "working"] {
            logs.write(&path(name), b"{}\n");
            wait_until_written(&logs, &path(name));
        }
        assert_eq!(logs.dropped.get(), 1);
        assert_eq!(std::fs::read_to_string(&*path("working")).unwrap(), "{}\n");
    }
}
