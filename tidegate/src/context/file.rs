//! The contexts file. It holds the paths of secrets, never the secrets.
//!
//! Contexts are in `tidegate/contexts.yaml` below `$XDG_CONFIG_HOME` or `~/.config`, or in the file that
//! `TIDEGATE_CONTEXTS_FILE` names.
//!
//! ```yaml
//! current: prod
//! contexts:
//!   prod:
//!     servers: [https://10.0.0.1:8400]
//!     tokenFile: /home/anna/prod.token
//!     tlsCa: ca.pem # relative to this file
//! ```
//!
//! The other keys are `tlsCert`, `tlsKey`, `tlsRoles`, `insecurePlaintext` and `loggedIn`. Commands that change the
//! file drop its comments. A context's session is a secret, in the file `NAME.session` of mode 0600 in the same
//! directory.

use crate::failure::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tidegate_process::file::{Mode, replace_file};

/// The file in its state directory that `dev` keeps locked while it runs.
pub(crate) const DEV_LOCK: &str = "dev.lock";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Context {
    pub(crate) servers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_cert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_key: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_ca: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tls_roles: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) insecure_plaintext: bool,
    /// Whether `tidegate login` has saved a session for these servers. The session is in a file of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) logged_in: bool,
    /// The state directory of the `dev` command that added this context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dev_state: Option<PathBuf>,
}

impl Context {
    /// Whether each of `urls` is one of this context's servers, and so may receive its credentials.
    pub(crate) fn has_servers(&self, urls: &[String]) -> bool {
        urls.iter().all(|url| self.servers.iter().any(|own| own.trim_end_matches('/') == url.trim_end_matches('/')))
    }
}

impl Contexts {
    /// Reads the file, without the contexts that a killed `dev` left in it.
    pub(crate) fn load() -> Result<Self, Failure> {
        let mut contexts = Self::read()?;
        contexts.remove_dev(|dir| !is_dev_running(dir));
        Ok(contexts)
    }

    /// A missing file holds no contexts.
    fn read() -> Result<Self, Failure> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let unusable = |why: String| {
            let what = format!("cannot read the contexts in {}: {why}", path.display());
            Failure::usage(what, "correct or remove the file, or pass --server")
        };
        match tidegate_process::text::read(&path) {
            Ok(text) => tidegate_yaml::from_str::<Option<Self>>(&text)
                .map(Option::unwrap_or_default)
                .map_err(|error| unusable(error.to_string())),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Self::default()),
            // After `su` or `sudo`, HOME may still name another user's directory.
            Err(_) if fs::symlink_metadata(&path).is_err() => Ok(Self::default()),
            Err(error) => Err(unusable(error.to_string())),
        }
    }

    /// Changes the file under a lock, and only if `change` succeeds.
    pub(crate) fn update<T>(change: impl FnOnce(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        let hint = "set TIDEGATE_CONTEXTS_FILE to a path that you can write";
        let path = path().ok_or_else(|| Failure::usage("HOME is not set, so contexts cannot be saved", hint))?;
        // Replacing a link would detach the file from a dotfiles repository.
        let path = fs::canonicalize(&path).unwrap_or(path);
        let unwritable = |error: io::Error| Failure::new(format!("cannot write {}: {error}", path.display()), hint);
        if path.exists() && !path.is_file() {
            return Err(unwritable(io::Error::other("it is not a regular file")));
        }
        let _lock = lock(&path).map_err(unwritable)?;
        let mut contexts = Self::load()?;
        let result = change(&mut contexts)?;
        let text = serde_saphyr::to_string(&contexts).map_err(io::Error::other).map_err(unwritable)?;
        replace_file(&path, &text, Mode::PRIVATE).map_err(unwritable)?;
        Ok(result)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        let known: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
        let create = format!("create it with `tidegate context set {name} --server URL`");
        let hint = if known.is_empty() { create } else { format!("use one of {}, or {create}", known.join(", ")) };
        match self.contexts.get(name) {
            // Without a server, the command would fall back to the default one and send it this context's token.
            Some(context) if context.servers.is_empty() => {
                Err(Failure::usage(format!("context `{name}` has no server"), "add one with `context set --server`"))
            }
            Some(context) => Ok(context),
            None => Err(Failure::usage(format!("there is no context `{name}`"), hint)),
        }
    }

    /// Removes a context, and returns whether it was the current one.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        self.contexts.remove(name);
        self.current.take_if(|current| current == name).is_some()
    }

    /// Removes the contexts that `dev` added, chosen by their state directory.
    pub(crate) fn remove_dev(&mut self, is_chosen: impl Fn(&Path) -> bool) {
        let chosen = self.contexts.iter().filter(|(_, context)| context.dev_state.as_deref().is_some_and(&is_chosen));
        for name in chosen.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.remove(&name);
        }
    }
}

/// Whether a `dev` process uses the state directory `dir`.
fn is_dev_running(dir: &Path) -> bool {
    File::open(dir.join(DEV_LOCK)).is_ok_and(|file| file.try_lock_shared().is_err())
}

fn path() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(explicit) = variable("TIDEGATE_CONTEXTS_FILE") {
        return Some(explicit);
    }
    let config_home = match variable("XDG_CONFIG_HOME") {
        // The XDG specification declares a relative path invalid.
        Some(path) if path.is_absolute() => path,
        _ => variable("HOME")?.join(".config"),
    };
    Some(config_home.join("tidegate/contexts.yaml"))
}

/// Resolves a path that is written in the contexts file.
pub(super) fn beside_contexts(written: &Path) -> PathBuf {
    path().as_deref().and_then(Path::parent).map_or_else(|| written.to_owned(), |dir| dir.join(written))
}

fn lock(path: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(Path::new("")))?;
    let file = File::create(path.with_added_extension("lock"))?;
    file.lock().map(|()| file)
}
