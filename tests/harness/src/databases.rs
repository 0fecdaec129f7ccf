//! Runs real databases locally: PostgreSQL with watchdogs and agents, MySQL groups, etcd, Tidegate servers, and Patroni.
//!
//! Covers setup, load, fault injection and teardown. Only processes started here are stopped, by pid.

pub mod chaos;
mod database;
mod evidence;
mod external;
mod faults;
mod fleet;
mod load;
mod member;
pub mod mysql;
pub mod patroni;
pub mod postgres;
pub mod proxy;
pub(crate) mod scenarios;
mod server;
mod testbed;

pub use crate::clock::now_ns;
pub use crate::process::output;
pub use database::{TestDatabase, TestDatabaseSpec};
pub use evidence::WriteEvidence;
pub use external::ExternalPostgres;
pub(crate) use external::{PRIMARY, STANDBY};
pub use faults::stall_fsync;
pub use fleet::{EUROPE, FORBIDDEN, Fleet, Region};
pub use load::{Ack, WriteLoad, app};
pub use member::{ALL_PROCESSES, Member, MemberProcess, OWN_DIRECTORY};
pub use patroni::Patroni;
pub use postgres::{Postgres, bin};
pub use server::Server;
pub use testbed::{DatabaseTestbed, Host};

use anyhow::Result;
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;

/// Name of the test database.
pub const DATABASE: &str = "payroll";
/// Timeout for operations that take seconds on an idle host.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// Whether `tidegate switchover` failed because its target has promised the primary to wait.
///
/// A primary whose lease is renewed late, as on a busy host, asks its standbys for promises. That can happen just after
/// the database was seen steady. The server then refuses a switchover and changes nothing, until the promise expires.
#[must_use]
pub fn is_refused_for_promise(error: &anyhow::Error) -> bool {
    let printed = error.to_string();
    printed.contains("nothing was changed") && printed.contains("for the primary's lease to end")
}

/// Issues a certificate and key from the testbed's CA into `file`.
async fn certificate(testbed: &DatabaseTestbed, role: &str, name: &str, host: Host, file: &Path) -> Result<()> {
    let mut command = Command::new(testbed.program("tidegate")?);
    command.args(["pki", "issue", role, name, "--san", &testbed.ip(host).to_string(), "--dir"]).arg(testbed.folder());
    output(command.arg("--out").arg(file)).await?;
    postgres::chown_to_postgres(file)
}
