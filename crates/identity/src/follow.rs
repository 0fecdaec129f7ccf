//! Secret files that may change while the program runs: looked at again and again, by what they hold.
//!
//! What cannot be used changes nothing: what was taken before counts, and the log says so once.

use crate::Fault;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_process::secret;
use tokio::time::MissedTickBehavior;

/// The files are looked at so often.
const LOOK: Duration = Duration::from_secs(2);

/// Looks, on a thread that may block, again and again for as long as it is polled. It never ends. `at` is what the log calls the files.
pub(crate) async fn again(at: &str, look: impl Fn() + Send + Sync + 'static) {
    let look = Arc::new(look);
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let this = Arc::clone(&look);
        if tokio::task::spawn_blocking(move || this()).await.is_err() {
            tracing::error!("looking at {at} broke off; tried again");
        }
    }
}

/// What the last look found wrong.
#[derive(Debug, Default)]
pub(crate) struct Looked {
    pub(crate) fault: Option<Fault>,
    /// It was found twice, and told: files that are being replaced are whole a moment later.
    pub(crate) told: bool,
}

impl Looked {
    /// Keeps what a look came to. A fault is given back when it is to be told.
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

/// A file that is followed.
#[derive(Debug, Default)]
struct Followed {
    /// The text that was taken last.
    taken: Option<String>,
    looked: Looked,
}

impl Followed {
    /// Looks once, and gives `take` a text that is new. A fault is given back when it is to be told.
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

/// Gives `take` what stands in the secret file `path`, at once and whenever it is something else, for as long as it is polled: it never
/// ends. `take` may refuse a text, with the line and its mend; then, as where the file cannot be read, nothing is taken, and the log says
/// why.
pub async fn follow(path: PathBuf, take: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) {
    let (at, file) = (path.display().to_string(), Mutex::new(Followed::default()));
    let look = move || {
        let fault = file.lock().unwrap_or_else(PoisonError::into_inner).look(&path, &take);
        if let Some(fault) = fault {
            tracing::error!("a changed file is refused; what it held before still counts: {fault}");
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
                return Err("line 1: mend it".to_owned());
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
        let told = format!("{}, line 1: mend it", path.display());
        assert_eq!([look(), look(), look()], [None, Some(told), None], "it might have been half written at first");
        write("bert", 0o644);
        assert_eq!(look(), None);
        assert!(look().is_some_and(|fault| fault.contains("chmod 600")), "another fault is told too");
        write("bert", 0o600);
        assert_eq!(look(), None);
        assert_eq!(*taken.borrow(), ["anna bert", "anna", "bert"]);
    }
}
