//! The state directory of `dev`: its lock, keys and tokens, and the context that points at them.

use crate::args::{Global, Output};
use crate::client::{Client, read_secret};
use crate::context::file::{Context, Contexts, DEV_LOCK};
use crate::failure::Failure;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tidegate_api::tokens::{Role, new_token};
use tidegate_identity::TlsArgs;
use tidegate_process::file::{Mode, replace_file};

pub(super) const KEYRING: &str = "gossip.key";
pub(super) const TOKENS: &str = "tokens";
pub(super) const ADMIN_TOKEN: &str = "admin.token";
pub(super) const VIEWER_TOKEN: &str = "viewer.token";
/// Exists from the moment that the fleet is ready until it stops.
pub(super) const REPORT: &str = "dev.json";

pub(super) struct State {
    pub(super) dir: PathBuf,
    _lock: File,
}

/// The context that `dev` added.
pub(super) struct DevContext {
    pub(super) name: String,
    /// The current context, which may be another one.
    pub(super) current: String,
}

impl State {
    /// Locks the directory, and creates the secrets that it lacks.
    pub(super) fn open(fleet: &Path, chosen: Option<&Path>) -> Result<Self, Failure> {
        // The configuration loader skips hidden directories.
        let dir = chosen.map_or_else(|| fleet.join(".tidegate"), Path::to_owned);
        let unusable = |error: io::Error| {
            Failure::new(format!("cannot keep the state in {}: {error}", dir.display()), "pass another --state-dir")
        };
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        let canonical = created.and_then(|()| fs::canonicalize(&dir)).map_err(unusable)?;
        check_dedicated(&canonical, fleet).map_err(unusable)?;
        let mut lock = File::options().create(true).append(true).open(dir.join(DEV_LOCK)).map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => lock.set_len(0).and_then(|()| write!(lock, "{}", std::process::id())).map_err(unusable)?,
            Err(TryLockError::Error(error)) => return Err(unusable(error)),
            Err(TryLockError::WouldBlock) => {
                let pid = fs::read_to_string(dir.join(DEV_LOCK)).unwrap_or_default();
                let what = format!("`dev` is already running on {} as process {pid}", dir.display());
                return Err(Failure::new(what, "use that one, or stop it first"));
            }
        }
        let state = Self { dir: canonical, _lock: lock };
        let _ = fs::remove_file(state.path(REPORT));
        state.write(".gitignore", "*\n")?;
        state.create_secrets().map(|()| state)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.path(name);
        replace_file(&path, text, Mode::PRIVATE)
            .map_err(|e| Failure::new(format!("cannot write {}: {e}", path.display()), ""))
    }

    fn create_secrets(&self) -> Result<(), Failure> {
        if !self.path(KEYRING).exists() {
            self.write(KEYRING, &format!("{}\n", hex::encode(rand::random::<[u8; 32]>())))?;
        }
        if [TOKENS, ADMIN_TOKEN, VIEWER_TOKEN].iter().all(|name| self.path(name).exists()) {
            return Ok(());
        }
        // The hashes are written last, so that an interruption cannot leave them beside other tokens.
        let _ = fs::remove_file(self.path(TOKENS));
        let mut lines = String::new();
        for (file, role) in [(ADMIN_TOKEN, Role::Admin), (VIEWER_TOKEN, Role::Viewer)] {
            let (token, line) = new_token(role.as_str(), role, None).map_err(|e| Failure::new(e.to_string(), ""))?;
            self.write(file, &format!("{token}\n"))?;
            lines += &format!("{line}\n");
        }
        self.write(TOKENS, &lines)
    }

    pub(super) fn admin_token(&self) -> Result<String, Failure> {
        read_secret(&self.path(ADMIN_TOKEN), "token file", "--state-dir")
    }

    /// A client of the server at `api`, which no flag, variable or context affects.
    pub(super) fn client(&self, api: SocketAddr) -> Result<Client, Failure> {
        Client::new(&Global {
            server: vec![format!("http://{api}")],
            context: None,
            token_file: Some(self.path(ADMIN_TOKEN)),
            tls: TlsArgs::default(),
            insecure_plaintext: false,
            output: Output::Table,
            watch: false,
        })
    }

    /// Adds a context under an unused name. It becomes the current one only if there is none.
    pub(super) fn register(&self, api: SocketAddr) -> Result<DevContext, Failure> {
        Contexts::update(|contexts| {
            // A run that was killed could not remove its context.
            contexts.remove_dev(|dir| dir == self.dir);
            let mut names = std::iter::once("dev".to_owned()).chain((2..u32::MAX).map(|n| format!("dev-{n}")));
            let name = names.find(|name| !contexts.contexts.contains_key(name)).unwrap_or_default();
            let context = Context {
                servers: vec![format!("http://{api}")],
                token_file: Some(self.path(ADMIN_TOKEN)),
                dev_state: Some(self.dir.clone()),
                ..Context::default()
            };
            contexts.contexts.insert(name.clone(), context);
            let current = contexts.current.get_or_insert_with(|| name.clone()).clone();
            Ok(DevContext { name, current })
        })
    }

    /// Removes what describes a running fleet.
    pub(super) fn close(&self) {
        let _ = fs::remove_file(self.path(REPORT));
        let is_own = |context: &Context| context.dev_state.as_ref() == Some(&self.dir);
        if Contexts::load().is_ok_and(|contexts| contexts.contexts.values().any(is_own)) {
            let removed = Contexts::update(|contexts| {
                contexts.remove_dev(|dir| dir == self.dir);
                Ok(())
            });
            removed.unwrap_or_else(|failure| failure.print());
        }
    }
}

/// Refuses a directory in which `dev` would replace other files, or whose files would be read as configuration.
fn check_dedicated(dir: &Path, fleet: &Path) -> io::Result<()> {
    let is_visible = |inner: &Path| inner.iter().all(|name| !name.as_encoded_bytes().starts_with(b"."));
    if dir.strip_prefix(fs::canonicalize(fleet)?).is_ok_and(is_visible) {
        return Err(io::Error::other("it would be read as part of the fleet"));
    }
    if fs::read_dir(dir)?.next().is_some() && !dir.join(DEV_LOCK).exists() {
        return Err(io::Error::other("it holds other files"));
    }
    Ok(())
}
