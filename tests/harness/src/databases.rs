//! Real databases on this machine: PostgreSQL servers with their guards and agents, etcd, the servers that drive them, and Patroni.
//!
//! Owns how they are made, loaded, broken and ended. Only what was started here is ended, by its id.

mod cell;
mod evidence;
mod faults;
mod fleet;
mod ground;
mod load;
mod member;
pub mod patroni;
pub mod postgres;
pub mod proxy;
mod server;
pub(crate) mod stories;

pub use crate::clock::now_ns;
pub use crate::process::Running;
pub use cell::{Cell, Plan};
pub use evidence::Evidence;
pub use faults::stall_fsync;
pub use fleet::{EUROPE, FORBIDDEN, Fleet, Region};
pub use ground::{Ground, Host};
pub use load::{Ack, Load, app};
pub use member::{MACHINE, Member, Part};
pub use patroni::Patroni;
pub use postgres::{Postgres, bin};
pub use server::Server;

use anyhow::{Context, Result, bail, ensure};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::time::timeout;

/// The name of a cell's database.
pub const DATABASE: &str = "payroll";
/// For what takes seconds on an idle machine.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Asks `condition` until it gives a value, at most for `limit`.
///
/// # Errors
/// Names `what` and the last reason when the time is over.
pub async fn until<T, F>(what: &str, limit: Duration, mut condition: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let (begun, soon) = (Instant::now(), Duration::from_millis(10));
    loop {
        match timeout(limit, condition()).await.with_context(|| what.to_owned())? {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() >= limit => bail!("{what}: not within {limit:?}: {error:#}"),
            Err(_) => tokio::time::sleep((begun.elapsed() / 20).clamp(soon, soon * 10)).await,
        }
    }
}

/// For a test that cannot run here, because of `want`: aloud it is left out, unless real parts are required.
///
/// # Errors
/// Says `want` where all is to be tested.
pub fn left_out(want: &str) -> Result<()> {
    if crate::real_parts_required() {
        bail!("{want}");
    }
    eprintln!("LEFT OUT: {want}");
    Ok(())
}

/// Runs a command to its end, and gives its standard output.
///
/// # Errors
/// With its exit status and all that it printed, when it fails.
pub async fn output(command: &mut Command) -> Result<String> {
    let shown = format!("{:?}", command.as_std());
    let done = timeout(PATIENCE * 2, command.kill_on_drop(true).output()).await.context(shown.clone())?;
    let done = done.context(shown.clone())?;
    let [out, err] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    ensure!(done.status.success(), "{shown}: {}\n{out}{err}", done.status);
    Ok(out)
}

/// Has the ground's authority issue a certificate, with its key, into `file`.
async fn certificate(ground: &Ground, part: &str, name: &str, host: Host, file: &Path) -> Result<()> {
    let mut command = Command::new(ground.program("tidegate")?);
    command.args(["pki", "issue", part, name, "--san", &ground.ip(host).to_string(), "--dir"]).arg(ground.folder());
    output(command.arg("--out").arg(file)).await?;
    postgres::give(file)
}
