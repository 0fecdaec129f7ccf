//! The harness's child processes, and the lookup of the tools that tests start.

use anyhow::Result;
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
