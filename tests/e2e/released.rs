//! Opens the files that the programs of earlier releases wrote, and checks their contents. Each release's `README.md`
//! in `released/` says how they were made. A failure here means that an upgrade would lose data: fix the code, and never
//! rewrite a file.

mod backup;
mod cells;
mod console;
mod cost;
mod databases;
mod deltas;
mod dns;
mod hops;
mod proxy_and_prober;
mod reports;
mod runs;
mod server;
mod sign_in;
mod tokens;
mod volumes;

use crate::own_network::enter_own_network;
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{Process, program};

/// A release that has a directory of fixtures.
#[derive(Debug, Clone, Copy)]
struct Release {
    version: &'static str,
    /// The planner version in its decisions.
    planner: &'static str,
}

const V0_2: Release = Release { version: "0.2.0", planner: "kernel-0.1.0+d61aa6d515f157c0" };
const V0_3: Release = Release { version: "0.3.0", planner: "kernel-0.3.0+4bf23126574de281" };
const V0_4: Release = Release { version: "0.4.0", planner: "kernel-0.4.0+734b3286353a3a7b" };

impl Release {
    /// The path of a file or directory that this release wrote.
    fn fixture(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(self.version).join(name)
    }
}

fn json_output<T: DeserializeOwned>(tidegate: &mut Command) -> Result<T> {
    let output = tidegate.args(["--output", "json"]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn free_address() -> Result<SocketAddr> {
    free(LISTEN_IP)
}

/// A temporary directory in which programs run on copies of the fixtures, because they change their state files.
struct Workspace {
    dir: TempDir,
    /// The release whose fixtures are copied.
    release: Release,
}

impl Workspace {
    fn new(release: Release) -> Result<Self> {
        // Tests go through several releases, and a failure must show which.
        eprintln!("using the files of {}", release.version);
        Ok(Self { dir: tempfile::tempdir()?, release })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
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
        let source = self.release.fixture(from);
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
