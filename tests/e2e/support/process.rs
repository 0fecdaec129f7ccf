//! The harness's child processes, and the lookup of the tools that tests start.

use anyhow::{Context, Result};
use std::path::PathBuf;
pub use tidegate_harness::Process;
pub use tidegate_harness::paths::program;
use tidegate_harness::paths::tool;

/// Finds a program on PATH or in `target/tools`. If it is missing, [skips](crate::skip) the test and returns `None`.
pub(crate) fn installed(name: &str) -> Result<Option<PathBuf>> {
    let found = tool(name);
    if found.is_none() {
        crate::skip(&format!("{name} is not on PATH or in target/tools: run `cargo xtask setup`"))?;
    }
    Ok(found)
}

/// The path of a program of the last release, which `cargo xtask bench upgrade` builds.
pub fn released_program(name: &str) -> Result<PathBuf> {
    let dir = std::env::var_os("TIDEGATE_BEFORE").context("run this test with `cargo xtask bench upgrade`")?;
    Ok(PathBuf::from(dir).join(name))
}

/// The real Envoy, from PATH or `target/tools`.
#[must_use]
pub fn envoy() -> Option<PathBuf> {
    tool("envoy")
}

/// `etcdctl`, from PATH or `target/tools`. If it is missing, starting it fails.
#[must_use]
pub fn etcdctl() -> PathBuf {
    tool("etcdctl").unwrap_or_else(|| "etcdctl".into())
}
