//! Reloads secret files at run time by polling their contents.
//!
//! An unusable file changes nothing: the previous contents stay in effect, and the error is logged once.

use crate::Fault;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_process::secret;
use tokio::time::MissedTickBehavior;

/// Polling interval.
const LOOK: Duration = Duration::from_secs(2);

/// Runs `look` periodically on a blocking thread, forever. `at` names the files in the log.
pub(crate) async fn again(at: &str, look: impl Fn() + Send + Sync + 'static) {
    let look = Arc::new(look);
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let this = Arc::clone(&look);
        if tokio::task::spawn_blocking(move || this()).await.is_err() {
            tracing::error!("checking {at} failed; retrying");
        }
    }
}

/// The error from the last poll.
#[derive(Debug, Default)]
pub(crate) struct Looked {
    pub(crate) fault: Option<Fault>,
    /// Whether the error was seen twice and logged. A single failure may be a file in mid-replacement.
    pub(crate) told: bool,
}

impl Looked {
    /// Records a poll's result. Returns the error if it should be logged now.
    pub(crate) fn keep(&mut self, found: Result<(), Fault>) -> Option<Fault> {
        let Err(fault) = found else {
            *self = Self::default();
            return None;
        };
        let again = self.fault.as_ref() == Some(&fault);
        let tell = again && !self.told;
        *self = Self { fault: Some(fault.clone()), told: again };
        tell.then_some(fault)
    }
}

/// A watched file.
#[derive(Debug, Default)]
struct Followed {
    /// The contents last accepted.
    taken: Option<String>,
    looked: Looked,
}

impl Followed {
    /// Polls once and passes changed contents to `take`. Returns an error if it should be logged now.
    fn look(&mut self, path: &Path, take: &impl Fn(&str) -> Result<(), String>) -> Option<Fault> {
        let found = secret::read(path).map_err(Fault::from).and_then(|text| {
            if self.taken.as_ref() != Some(&text) {
                take(&text).map_err(|why| Fault(format!("{}, {why}", path.display())))?;
                self.taken = Some(text);
            }
            Ok(())
        });
        self.looked.keep(found)
    }
}

/// Passes the contents of the secret file `path` to `take`, immediately and on every change, forever. If `take` rejects
/// them (with the line and a hint) or the file is unreadable, the previous contents stay and the error is logged.
pub async fn follow(path: PathBuf, take: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) {
    let (at, file) = (path.display().to_string(), Mutex::new(Followed::default()));
    let look = move || {
        let fault = file.lock().unwrap_or_else(PoisonError::into_inner).look(&path, &take);
        if let Some(fault) = fault {
            tracing::error!("a changed file is refused; its previous contents stay in effect: {fault}");
        }
    };
    again(&at, look).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_is_taken_when_it_holds_something_else_and_a_fault_told_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let write = |text: &str, mode: u32| {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        };
        let taken = RefCell::new(Vec::new());
        let take = |text: &str| {
            if text == "bad" {
                return Err("line 1: fix it".to_owned());
            }
            taken.borrow_mut().push(text.to_owned());
            Ok(())
        };
        let mut file = Followed::default();
        let mut look = || file.look(&path, &take).map(|fault| fault.to_string());
        write("anna bert", 0o600);
        assert_eq!([look(), look()], [None, None]);
        write("anna", 0o600);
        assert_eq!(look(), None);
        assert_eq!(*taken.borrow(), ["anna bert", "anna"], "each once");
        write("bad", 0o600);
        let told = format!("{}, line 1: fix it", path.display());
        assert_eq!([look(), look(), look()], [None, Some(told), None], "it might have been half written at first");
        write("bert", 0o644);
        assert_eq!(look(), None);
        assert!(look().is_some_and(|fault| fault.contains("chmod 600")), "a different error is reported too");
        write("bert", 0o600);
        assert_eq!(look(), None);
        assert_eq!(*taken.borrow(), ["anna bert", "anna", "bert"]);
    }
}
