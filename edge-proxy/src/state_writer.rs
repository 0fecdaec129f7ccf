//! Saves the accepted state in the background, with a pause between writes of about a second per 4 MiB, and at most 5 s.
//!
//! If a write fails, the old file stays for a restart to serve from, unless it permits something that the new state
//! does not. A restart without a server would otherwise undo a narrowing of residency.

use crate::lkg::{self, SavedResource, SavedState};
use crate::model;
use crate::shared::Shared;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tidegate_xds::TypeUrl;

/// The writer pauses for a millisecond for every so many bytes of resources that it wrote. A large update arrives in
/// several responses, and writing the whole state after each would take processor time from applying the next.
const BYTES_PER_PAUSE_MS: usize = 4_096;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The time after which a failed write is repeated, unless a newer state arrives first.
const RETRY_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("a restart without a server would find an older state or none: {0}")]
    NotSaved(io::Error),
    #[error("its old state may permit forbidden countries, and cannot be removed either: {0}")]
    NotDiscarded(io::Error),
}

#[derive(Debug, Default)]
struct PendingWrite {
    next: Option<SavedState>,
    closed: bool,
}

impl PendingWrite {
    fn is_idle(&self) -> bool {
        self.next.is_none() && !self.closed
    }
}

/// The newest state that waits for the writer's thread.
#[derive(Debug, Default)]
struct Inbox {
    pending: Mutex<PendingWrite>,
    changed: Condvar,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, PendingWrite> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the next state. Returns `None` once the writer is closed and nothing is pending.
    fn next(&self) -> Option<SavedState> {
        let woken = self.changed.wait_while(self.lock(), |pending| pending.is_idle());
        woken.unwrap_or_else(PoisonError::into_inner).next.take()
    }

    /// Waits for `duration`, or until the writer is closed.
    fn pause(&self, duration: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), duration, |pending| !pending.closed));
    }

    /// Waits for a newer state, and queues `failed` again if none comes.
    fn retry(&self, failed: SavedState) {
        let woken = self.changed.wait_timeout_while(self.lock(), RETRY_AFTER, |pending| pending.is_idle());
        let (mut pending, _) = woken.unwrap_or_else(PoisonError::into_inner);
        if pending.is_idle() {
            pending.next = Some(failed);
        }
    }
}

/// Writes states on a dedicated thread. Of those that arrive during a write or the pause after it, only the newest is
/// written.
#[derive(Debug)]
pub(crate) struct StateWriter {
    inbox: Arc<Inbox>,
    thread: Option<JoinHandle<()>>,
}

impl StateWriter {
    pub(crate) fn start(file: StateFile, shared: Arc<Shared>) -> io::Result<Self> {
        std::fs::create_dir_all(&file.directory)?;
        let inbox = Arc::new(Inbox::default());
        let for_thread = Arc::clone(&inbox);
        let work = move || write_until_closed(file, &for_thread, &shared);
        let thread = std::thread::Builder::new().name("state-writer".into()).spawn(work)?;
        Ok(Self { inbox, thread: Some(thread) })
    }

    pub(crate) fn write(&self, state: SavedState) {
        self.inbox.lock().next = Some(state);
        self.inbox.changed.notify_one();
    }
}

impl Drop for StateWriter {
    /// Writes any pending state before returning.
    fn drop(&mut self) {
        self.inbox.lock().closed = true;
        self.inbox.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn write_until_closed(mut file: StateFile, inbox: &Inbox, shared: &Shared) {
    while let Some(state) = inbox.next() {
        let saved = file.save(&state);
        shared.update_origin(|origin| origin.save_error = saved.as_ref().err().map(ToString::to_string));
        let pause = pause_after(&state);
        match saved {
            Ok(()) => shared.metrics.lkg_written.set(i64::try_from(state.wall_ms / 1000).unwrap_or(i64::MAX)),
            Err(error) => {
                shared.metrics.lkg_errors.inc();
                tracing::error!(%error, directory = %file.directory.display(), "failed to write the state to disk");
                inbox.retry(state);
            }
        }
        inbox.pause(pause);
    }
}

#[derive(Debug)]
pub(crate) struct StateFile {
    pub(crate) directory: PathBuf,
    /// The state that it holds, if it holds a usable one. Whatever fails a write can fail a read too.
    pub(crate) content: Option<SavedState>,
}

impl StateFile {
    fn save(&mut self, state: &SavedState) -> Result<(), SaveError> {
        let Err(error) = self.replace(state) else { return Ok(()) };
        if self.content.as_ref().is_some_and(|old| grants(old).is_subset(&grants(state))) {
            return Err(SaveError::NotSaved(error));
        }
        lkg::discard(&self.directory).map_err(SaveError::NotDiscarded)?;
        self.content = None;
        // On a full disk, the space of the old file may be enough.
        self.replace(state).map_err(SaveError::NotSaved)
    }

    fn replace(&mut self, state: &SavedState) -> io::Result<()> {
        lkg::store(&self.directory, state)?;
        self.content = Some(state.clone());
        Ok(())
    }
}

/// A part of a state that decides which country a request can reach.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Grant<'a> {
    /// Listeners and routes select a request's class, and a cluster has the class's countries.
    Resource { type_url: &'a str, name: &'a str, version: &'a str },
    /// The weights and addresses within a region change often, and permit nothing.
    Region { assignment: &'a str, region: String, country: String },
}

fn grants(state: &SavedState) -> BTreeSet<Grant<'_>> {
    let mut all = BTreeSet::new();
    for SavedResource { type_url, name, version, value } in &state.resources {
        if type_url == TypeUrl::Eds.as_str()
            && let Ok(assignment) = model::assignment(name, value)
        {
            for locality in assignment.localities {
                all.insert(Grant::Region { assignment: name, region: locality.region, country: locality.jurisdiction });
            }
        } else {
            all.insert(Grant::Resource { type_url, name, version });
        }
    }
    all
}

fn pause_after(state: &SavedState) -> Duration {
    let bytes: usize = state.resources.iter().map(|resource| resource.value.len()).sum();
    Duration::from_millis((bytes / BYTES_PER_PAUSE_MS) as u64).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use crate::tests::resources as xds;
    use prost::Message;

    const CLASS: &str = "payroll/eu";

    /// A class whose cluster has `version`, with these regions as name, country and weight.
    fn state(version: &str, regions: &[(&'static str, &'static str, u32)]) -> SavedState {
        let endpoint = [([127, 0, 0, 1], 80).into()];
        let localities: Vec<_> =
            regions.iter().map(|&(region, country, weight)| xds::at(region, country, weight, &endpoint)).collect();
        let resource = |type_url: TypeUrl, version: String, value: Vec<u8>| SavedResource {
            type_url: type_url.as_str().into(),
            name: CLASS.into(),
            version,
            value: value.into(),
        };
        let resources = vec![
            resource(TypeUrl::Cds, version.into(), Vec::new()),
            resource(TypeUrl::Eds, format!("{regions:?}"), xds::assignment(CLASS, &localities, 0).encode_to_vec()),
        ];
        SavedState { group: "edge-de".into(), resources, ..SavedState::default() }
    }

    #[test]
    fn failed_write_leaves_the_old_state_only_if_it_permits_no_more() {
        let old = state("1", &[("aws/a", "DE", 1), ("gcp/b", "NL", 1)]);
        for (change, new, stays) in [
            ("weights", state("1", &[("aws/a", "DE", 1), ("gcp/b", "NL", 9)]), true),
            ("a further region", state("1", &[("aws/a", "DE", 1), ("gcp/b", "NL", 1), ("gcp/c", "NL", 1)]), true),
            ("the class", state("2", &[("aws/a", "DE", 1), ("gcp/b", "NL", 1)]), false),
            ("a region's country", state("1", &[("aws/a", "US", 1), ("gcp/b", "NL", 1)]), false),
            ("a region less", state("1", &[("gcp/b", "NL", 1)]), false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let mut file = StateFile { directory: directory.path().to_owned(), content: None };
            file.save(&old).unwrap();
            // A directory in the place of the temporary file fails every write, also for root.
            std::fs::create_dir(directory.path().join("last-known-good.new")).unwrap();
            assert!(matches!(file.save(&new), Err(SaveError::NotSaved(_))), "{change}");
            let found = lkg::load(directory.path(), "edge-de").unwrap();
            assert_eq!(found.as_ref(), stays.then_some(&old), "{change}");
        }
    }

    #[test]
    fn pause_grows_with_the_state_up_to_a_limit() {
        let mebibyte = SavedResource { value: vec![0_u8; 1 << 20].into(), ..SavedResource::default() };
        let of_size = |count: usize| SavedState { resources: vec![mebibyte.clone(); count], ..SavedState::default() };
        assert_eq!(pause_after(&state("1", &[("aws/a", "DE", 1)])), Duration::ZERO);
        assert_eq!(pause_after(&of_size(4)), Duration::from_millis(1_024));
        assert_eq!(pause_after(&of_size(64)), PAUSE_MAX);
    }

    #[test]
    fn writer_flushes_pending_state_on_drop() {
        let directory = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::new(Arc::new(Metrics::new().unwrap())));
        let file = StateFile { directory: directory.path().join("new"), content: None };
        let writer = StateWriter::start(file, shared).unwrap();
        for generation in 0..50 {
            writer.write(SavedState { generation: Some(generation), ..state("1", &[]) });
        }
        drop(writer);
        let found = lkg::load(&directory.path().join("new"), "edge-de").unwrap().unwrap();
        assert_eq!(found.generation, Some(49));
    }
}
