//! Locates a run's files, the programs of this build, and the tools that `cargo xtask setup` installs.

use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The working directory of a run, and the programs that it starts.
#[derive(Debug)]
pub struct Paths {
    /// Working directory of the run. Kept short because socket paths have a length limit.
    pub work: PathBuf,
    /// Directory of the built programs.
    pub(crate) bin: PathBuf,
    /// Present if the directory is removed on drop.
    _temporary: Option<TempDir>,
}

impl Paths {
    /// Creates the working directory `work`, which stays after the run.
    pub fn create(work: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(work.join("logs"))?;
        Ok(Self { work, bin: built_programs()?, _temporary: None })
    }

    /// Works in `dir`, and removes it on drop.
    pub fn temporary(dir: TempDir) -> Result<Self> {
        let paths = Self::create(dir.path().canonicalize()?)?;
        Ok(Self { _temporary: Some(dir), ..paths })
    }

    /// Finds a program of this build, or else one on PATH.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        let beside = self.bin.join(name);
        if beside.is_file() {
            ensure_current(name)?;
            return Ok(beside);
        }
        on_path(name)
            .with_context(|| format!("`{name}` is neither in {} nor on PATH: build it first", self.bin.display()))
    }

    /// A path in the working directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.work.join(name)
    }

    /// The log of the process called `name`.
    #[must_use]
    pub fn log(&self, name: &str) -> PathBuf {
        self.work.join("logs").join(format!("{}.log", name.replace(['/', ' '], "-")))
    }

    /// The CA of the components' certificates, if the run has created one with `tidegate pki`.
    #[must_use]
    pub fn ca(&self) -> Option<PathBuf> {
        Some(self.file("pki/ca.pem")).filter(|path| path.exists())
    }

    /// The URL of a server's API or gRPC port. It uses TLS if the run has a CA.
    #[must_use]
    pub fn url(&self, address: SocketAddr) -> String {
        let scheme = if self.ca().is_some() { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// A `tidegate` command for the servers at `apis`. It trusts the run's CA and sends the token in `token_file`.
    pub fn cli(&self, apis: impl IntoIterator<Item = SocketAddr>, token_file: &Path) -> Result<Command> {
        let servers: Vec<String> = apis.into_iter().map(|api| self.url(api)).collect();
        let mut command = Command::new(self.program("tidegate")?);
        command.env("TIDEGATE_SERVER", servers.join(",")).env("TIDEGATE_TOKEN_FILE", token_file);
        if let Some(ca) = self.ca() {
            command.env("TIDEGATE_TLS_CA", ca);
        }
        Ok(command)
    }
}

/// The directory of this build's programs. Cargo keeps tests and benchmarks below it, in `build/PACKAGE/HASH/out`.
fn built_programs() -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    let dir = own.parent().context("the executable has no directory")?;
    let build = dir.ancestors().nth(3).filter(|build| build.ends_with("build") && dir.ends_with("out"));
    Ok(build.and_then(Path::parent).unwrap_or(dir).to_owned())
}

/// The path of a program of this build.
pub fn program(name: &str) -> Result<PathBuf> {
    ensure_current(name)?;
    let path = built_programs()?.join(name);
    ensure!(path.exists(), "{} is not built: run `cargo build --workspace` first", path.display());
    Ok(path)
}

/// `cargo xtask test FILTER` builds only some programs, and names them. Any other is left from an earlier build.
fn ensure_current(name: &str) -> Result<()> {
    let Ok(built) = std::env::var("TIDEGATE_BUILT_PROGRAMS") else { return Ok(()) };
    let is_current = built.split(' ').any(|program| program == name);
    ensure!(is_current, "`{name}` was not built for this test: add it to xtask/src/test/programs.rs");
    Ok(())
}

/// The directory that `cargo xtask setup` installs into.
#[must_use]
pub fn tools() -> PathBuf {
    let harness = Path::new(env!("CARGO_MANIFEST_DIR"));
    harness.ancestors().nth(2).unwrap_or(harness).join("target/tools")
}

/// Finds a program on PATH, or else in [`tools`].
#[must_use]
pub fn tool(name: &str) -> Option<PathBuf> {
    on_path(name).or_else(|| Some(tools().join(name)).filter(|path| is_program(path)))
}

/// Finds a program on PATH.
#[must_use]
pub fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|path| is_program(path))
}

fn is_program(path: &Path) -> bool {
    path.is_file() && nix::unistd::access(path, nix::unistd::AccessFlags::X_OK).is_ok()
}

/// Writes a file that only its owner can read.
pub fn write_private(path: &Path, text: &str) -> Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.create(true).write(true).truncate(true).mode(0o600);
    let mut file = options.open(path).with_context(|| path.display().to_string())?;
    Ok(std::io::Write::write_all(&mut file, text.as_bytes())?)
}
