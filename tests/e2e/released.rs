//! Opens the files that the programs of release 0.2.0 wrote, and checks their contents. `released/0.2.0/README.md` says
//! how each was made. A failure here means that an upgrade would lose data: fix the code, and never rewrite a file.

mod backup;
mod cells;
mod cost;
mod databases;
mod proxy_and_prober;
mod server;
mod volumes;

use anyhow::{Context, Result};
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{Process, program};

/// The path of a file or directory that 0.2.0 wrote.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released/0.2.0").join(name)
}

fn free_address() -> Result<SocketAddr> {
    free(LISTEN_IP)
}

/// A temporary directory in which programs run on copies of the fixtures, because they change their state files.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a file that only its owner can read, as the programs require of secrets.
    fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        let path = self.path(name);
        fs::create_dir_all(path.parent().context("a file needs a directory")?)?;
        fs::write(&path, contents)?;
        Ok(fs::set_permissions(path, Permissions::from_mode(0o600))?)
    }

    /// Copies the fixture `from`, a file or a directory, to the path `to` in the workspace.
    fn copy(&self, from: &str, to: &str) -> Result<()> {
        let source = fixture(from);
        if !source.is_dir() {
            return self.write(to, fs::read(source).with_context(|| from.to_owned())?);
        }
        for entry in fs::read_dir(source)? {
            let name = entry?.file_name().display().to_string();
            self.copy(&format!("{from}/{name}"), &format!("{to}/{name}"))?;
        }
        Ok(())
    }

    /// Starts this version's program `name`. `args` is split at spaces, and a word that begins with `./` is a path in
    /// the workspace.
    fn start(&self, name: &str, args: &str) -> Result<Process> {
        let resolve = |word: &str| match word.strip_prefix("./") {
            Some(file) => self.path(file).display().to_string(),
            None => word.to_owned(),
        };
        let args: Vec<String> = args.split_whitespace().map(resolve).collect();
        Process::start(&program(name)?, &args, &self.path(&format!("{name}.log")))
    }
}
