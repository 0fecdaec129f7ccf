//! Verbs and their flags.

use crate::guard::{Cluster, Watchman, exec};
use crate::{epoch_trigger, found, serve};
use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tidegate_identity::Access;
use tidegate_process::log::LogFormat;
use tidegate_process::shutdown_signal;
use tokio::net::UnixListener;

/// Stands beside one PostgreSQL of a replicated database: lets clients in while it may serve them, and stops it when it may not.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
    /// Form of the log.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Starts and owns PostgreSQL as the agent says, and stops it when the agent is silent.
    Guard(Owned),
    /// The agent itself: the gate, the lease, and what others ask.
    Run(Box<Run>),
    /// Writes the first record of a database, whose primary is the member that is named here. Run it beside that member's data.
    Found(Found),
    /// Has tables refuse writes of a session that states an old epoch. Run it beside the primary; standbys get it by the log.
    EpochTrigger(epoch_trigger::Flags),
    /// Becomes a program that ends with the process of this number.
    #[command(hide = true)]
    Exec {
        guard: u32,
        program: PathBuf,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
}

/// Where PostgreSQL is.
#[derive(Debug, Clone, Args)]
pub(crate) struct Owned {
    /// Its data folder.
    #[arg(long, env = "PGDATA")]
    pub(crate) data: PathBuf,
    /// The folder of its programs.
    #[arg(long, default_value = "/usr/lib/postgresql/15/bin")]
    pub(crate) bin: PathBuf,
    /// A folder for sockets that only PostgreSQL's user can enter: whoever can, passes by the gate.
    #[arg(long, default_value = "/run/tidegate")]
    pub(crate) run: PathBuf,
}
impl Owned {
    pub(crate) fn guard(&self) -> PathBuf {
        self.run.join("guard")
    }
}

/// Which member of which database, and where its record is.
#[derive(Debug, Clone, Args)]
pub(crate) struct Which {
    /// The file of the database, the same for all its members: one document of `kind: Database`.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// The name of this member in it.
    #[arg(long, value_name = "NAME")]
    pub(crate) member: String,
    /// Where the record is: `etcd://HOST:2379,HOST:2379/PREFIX`.
    #[arg(long, value_name = "etcd://...")]
    pub(crate) store: String,
    /// What opens the store.
    #[cfg(feature = "etcd")]
    #[command(flatten)]
    pub(crate) store_access: tidegate_store_etcd::Access,
    /// Speak plain text beyond this machine.
    #[arg(long)]
    pub(crate) insecure_plaintext: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) which: Which,
    #[command(flatten)]
    pub(crate) owned: Owned,
    /// Folder for what the agent must not forget.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: PathBuf,
    /// Address at which drivers and other agents ask.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: SocketAddr,
    /// The writers' door.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) writer: SocketAddr,
    /// The standbys' door.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) replication: SocketAddr,
    /// The readers' door.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) reader: Option<SocketAddr>,
    /// PEM with certificate and key, mode 0600: clients of the doors speak TLS by it.
    #[arg(long, value_name = "FILE")]
    pub(crate) door_cert: Option<PathBuf>,
    /// Let clients of other machines in where PostgreSQL asks for no password (`trust` in pg_hba.conf).
    #[arg(long)]
    pub(crate) insecure_trust: bool,
    /// Sessions of writers and readers at one time. Standbys have room beside them.
    #[arg(long, default_value_t = 1000)]
    pub(crate) sessions_max: usize,
    /// Threads that serve the doors.
    #[arg(long, default_value_t = 1)]
    pub(crate) gate_threads: usize,
    /// Address of /metrics and /healthz.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) metrics: Option<SocketAddr>,
    /// The agent's own role, a superuser that PostgreSQL lets in at its socket. It does not pass the gate.
    #[arg(long, default_value = "postgres")]
    pub(crate) role: String,
    /// The role as which standbys come to the primary.
    #[arg(long, default_value = "tidegate_standby")]
    pub(crate) standby_user: String,
    /// A `.pgpass` file with its password.
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_passfile: Option<PathBuf>,
    /// How standbys speak to the primary, as libpq has it.
    #[arg(long, default_value = "verify-full")]
    pub(crate) standby_sslmode: String,
    /// Who signs the members' --door-cert, where that is not --tls-ca.
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_ca: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tls: Access,
}

#[derive(Debug, Args)]
pub(crate) struct Found {
    #[command(flatten)]
    pub(crate) which: Which,
    #[command(flatten)]
    pub(crate) owned: Owned,
}

/// Reads the flags and runs to the end; the exit code is 0 after SIGTERM or SIGINT, 1 after an error.
#[must_use]
pub fn main() -> ExitCode {
    let Cli { verb, log_format } = Cli::parse();
    tidegate_process::log::init(log_format, "info");
    // One thread, the first: PostgreSQL ends with the thread that started it, and the gate has threads of its own.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(anyhow::Error::from).and_then(|runtime| match verb {
        Verb::Guard(owned) => runtime.block_on(guard(owned)),
        Verb::Run(run) => runtime.block_on(async { serve::serve(*run, shutdown_signal()?).await }),
        Verb::Found(found) => runtime.block_on(found::found(found)),
        Verb::EpochTrigger(flags) => runtime.block_on(epoch_trigger::install(flags)),
        Verb::Exec { guard, program, args } => {
            Err(exec(guard, &program, &args)).with_context(|| format!("{} cannot be started", program.display()))
        }
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("replica-agent: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Listens at a socket whose folder lets nobody else in.
fn bind(socket: &Path) -> anyhow::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    UnixListener::bind(socket).with_context(|| format!("{} cannot be had", socket.display()))
}

async fn guard(owned: Owned) -> anyhow::Result<()> {
    let until = shutdown_signal()?;
    let agents = bind(&owned.guard())?;
    let own = PathBuf::from("/proc/self/exe");
    let Owned { data, bin, run } = owned;
    let watchman = Watchman::new(Cluster { bin, data, run, own }).await;
    tracing::info!("the guard waits for its agent");
    Ok(watchman.run(agents, until).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn flags_fit_together() {
        Cli::command().debug_assert();
        let exec =
            Cli::try_parse_from(["replica-agent", "exec", "7", "/bin/postgres", "-D", "data", "-c", "x="]).unwrap();
        assert!(matches!(exec.verb, Verb::Exec { guard: 7, args, .. } if args == ["-D", "data", "-c", "x="]));
    }
}
