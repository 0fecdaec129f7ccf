//! Starts the programs in `python`, with the interpreter and packages that `cargo xtask setup` installs.

use anyhow::{Result, ensure};
use std::path::PathBuf;
use std::time::Duration;
use tidegate_harness::Process;
use tidegate_harness::paths::{Paths, tools};
use tidegate_harness::process::ProcessSpec;

/// The packages that `setup` installs for the default tier.
pub(super) const WEB_APPS: &str = "web-apps";
/// The packages that it adds for the slow suites.
pub(super) const REAL_APPS: &str = "real-apps";

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/real_apps/python");
const RUN_TIMEOUT: Duration = Duration::from_secs(240);
/// Keeps the proxies, accounts and settings of the invoking user away from the programs.
const ISOLATION: [(&str, &str); 7] = [
    ("no_proxy", "*"),
    ("no_grpc_proxy", "0.0.0.0/0"),
    ("AWS_CONFIG_FILE", "/dev/null"),
    ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ("GIT_CONFIG_GLOBAL", "/dev/null"),
    ("GIT_CONFIG_SYSTEM", "/dev/null"),
    ("PYTHONDONTWRITEBYTECODE", "1"),
];

fn interpreter() -> PathBuf {
    tools().join("python/bin/python3")
}

pub(super) fn is_installed(packages: &str) -> bool {
    interpreter().exists() && tools().join(packages).exists()
}

/// Runs `python -m` with `args`.
pub(super) fn module(paths: &Paths, name: &str, site: &str, args: Vec<String>) -> ProcessSpec {
    let mut search_path = vec![SOURCES.to_owned()];
    search_path.extend([WEB_APPS, REAL_APPS].map(|packages| tools().join(packages).display().to_string()));
    let mut spec = paths.process(name, site, interpreter(), [vec!["-P".to_owned(), "-m".to_owned()], args].concat());
    spec.env.extend(ISOLATION.map(|(name, value)| (name.to_owned(), value.to_owned())));
    spec.env.push(("PYTHONPATH".to_owned(), search_path.join(":")));
    spec
}

pub(super) async fn wait_for_success(mut process: Process) -> Result<()> {
    let status = process.wait_for_exit(RUN_TIMEOUT).await?;
    ensure!(status.success(), "{} failed:\n{}", process.spec.name, process.log_tail());
    Ok(())
}
