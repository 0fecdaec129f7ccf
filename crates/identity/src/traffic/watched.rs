//! Reads TLS files again when they change.

use super::files::Source;
use crate::IdentityError;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum time between two looks at the same files.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The latest usable value of a source. Files that are unusable or have a defect never replace a loaded value.
#[derive(Debug)]
pub(super) struct Watched<S: Source> {
    source: S,
    state: Mutex<WatchState<S::Value>>,
}

#[derive(Debug)]
struct WatchState<V> {
    value: Option<V>,
    checked: Option<Instant>,
    /// The stamp of each file when the value was read.
    stamps: Vec<Option<FileStamp>>,
    /// The last error that was logged, so that it is not logged again at every check.
    logged: Option<IdentityError>,
}

/// The inode, size and change time of a file, which differ once it has been rewritten or replaced. The time alone is
/// too coarse to tell the steps of one `cat` apart.
#[derive(Debug, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    size: u64,
    changed_seconds: i64,
    changed_nanos: i64,
}

impl FileStamp {
    fn of(path: impl AsRef<std::path::Path>) -> Option<Self> {
        let file = std::fs::metadata(path).ok()?;
        Some(Self {
            inode: file.ino(),
            size: file.size(),
            changed_seconds: file.ctime(),
            changed_nanos: file.ctime_nsec(),
        })
    }
}

impl<S: Source<Value: Clone>> Watched<S> {
    pub(super) fn new(source: S) -> Self {
        Self { source, state: Mutex::new(WatchState { value: None, checked: None, stamps: Vec::new(), logged: None }) }
    }

    /// Returns `None` if the files have never been usable.
    pub(super) fn get(&self) -> Option<S::Value> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked.is_none_or(|checked| checked.elapsed() >= RECHECK_INTERVAL) {
            state.checked = Some(Instant::now());
            self.reload(&mut state);
        }
        state.value.clone()
    }

    fn reload(&self, state: &mut WatchState<S::Value>) {
        let stamps: Vec<_> = self.source.paths().into_iter().map(FileStamp::of).collect();
        if stamps == state.stamps {
            return;
        }
        let read = self.source.read().and_then(|parsed| {
            if state.value.is_some() {
                return parsed.without_defect();
            }
            // With nothing else to use, files with a defect are better than none. Even an expired certificate at least
            // gives the peer a clear error.
            if let Some(defect) = &parsed.defect {
                tracing::warn!("using TLS files that would be refused as a replacement: {defect}");
            }
            Ok(parsed.value)
        });
        match read {
            Ok(value) => {
                let previous = state.value.replace(value);
                if previous.is_some() {
                    tracing::info!(files = ?self.source.paths(), "reloaded TLS files");
                }
                state.stamps = stamps;
                state.logged = None;
            }
            Err(error) if state.logged.as_ref() == Some(&error) => {}
            Err(error) => {
                let keeps_previous = state.value.is_some();
                let effect = if keeps_previous { "keeping the previous TLS files" } else { "handshakes will fail" };
                tracing::error!(keeps_previous, "{effect}: {error}");
                state.logged = Some(error);
            }
        }
    }
}
