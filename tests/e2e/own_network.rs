//! Keeps a test apart from the host's interfaces and ports.

use anyhow::{Result, ensure};
use nix::sched::{CloneFlags, unshare};
use std::process::Command;
use tidegate_harness::paths::on_path;

/// Moves the calling thread, and the programs that it starts later, into a new network namespace. Other threads stay
/// outside, so the test must use a single-threaded runtime. Does nothing without `ip` or the privilege to do so.
pub(crate) fn enter_own_network() -> Result<()> {
    let Some(ip) = on_path("ip") else { return Ok(()) };
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        eprintln!("using the host's network, because no namespace can be created: {error}");
        return Ok(());
    }
    let output = Command::new(ip).args(["link", "set", "lo", "up"]).output()?;
    ensure!(output.status.success(), "the namespace has no loopback interface: {output:?}");
    Ok(())
}
