//! Parses the command line and runs a subcommand.

use crate::args::{BootstrapArgs, PostgresPaths, RunArgs};
use crate::watchdog::{PostgresInstance, WatchdogProcess, exec};
use crate::{bootstrap, epoch_trigger, serve};
use anyhow::Context;
use clap::{Parser, Subcommand};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tidegate_process::log::LogFormat;
use tidegate_process::shutdown_signal;
use tokio::net::UnixListener;

/// Runs alongside one PostgreSQL or MySQL server of a replicated database, and lets it accept writes only while it is
/// the primary.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Subcommands,
    /// Log format.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Run the watchdog, which starts PostgreSQL on the agent's command and stops it if the agent goes silent.
    #[command(name = "watchdog", alias = "guard", mut_arg("data", |data| data.required(true)))]
    Watchdog(PostgresPaths),
    /// Run the agent. For PostgreSQL, this includes the client gate and lease renewal.
    #[command(mut_arg("data", |data| data.required_unless_present("mysql_socket")))]
    Run(Box<RunArgs>),
    /// Create a database's initial record, with this member as primary. Run it on that member's host.
    #[command(mut_arg("data", |data| data.required_unless_present("mysql_socket")))]
    Found(Box<BootstrapArgs>),
    /// Install a trigger that rejects writes from sessions that declare an old epoch. Run it on the primary; standbys
    /// get it through replication.
    EpochTrigger(epoch_trigger::EpochTriggerArgs),
    /// Execute a program that exits when the process with this pid does.
    #[command(hide = true)]
    Exec {
        watchdog_pid: u32,
        program: PathBuf,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
}

/// Runs the program. Exits with 0 after SIGTERM or SIGINT, and 1 after an error.
pub fn main() -> ExitCode {
    let Cli { command, log_format } = tidegate_process::command_line::parse::<Cli>();
    tidegate_process::log::init(log_format, "info");
    // Run on the main thread, because PostgreSQL exits when the thread that started it does. The gate has its own
    // threads.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(anyhow::Error::from).and_then(|runtime| match command {
        Subcommands::Watchdog(paths) => runtime.block_on(run_watchdog(paths)),
        Subcommands::Run(run) => runtime.block_on(async { serve::serve(*run, shutdown_signal()?).await }),
        Subcommands::Found(found) => runtime.block_on(bootstrap::bootstrap(*found)),
        Subcommands::EpochTrigger(flags) => runtime.block_on(epoch_trigger::install(flags)),
        Subcommands::Exec { watchdog_pid, program, args } => {
            Err(exec(watchdog_pid, &program, &args)).with_context(|| format!("cannot start {}", program.display()))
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

/// Binds a Unix socket, relying on its directory's permissions for access control.
fn bind(socket: &Path) -> anyhow::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    UnixListener::bind(socket).with_context(|| format!("cannot listen on {}", socket.display()))
}

async fn run_watchdog(paths: PostgresPaths) -> anyhow::Result<()> {
    let until = shutdown_signal()?;
    let agents = bind(&paths.watchdog_socket())?;
    let self_exe = PathBuf::from("/proc/self/exe");
    let data = paths.data()?;
    let PostgresPaths { bin, run, .. } = paths;
    let watchdog = WatchdogProcess::new(PostgresInstance { bin, data, run, self_exe }).await;
    tracing::info!("watchdog started; waiting for the agent");
    Ok(watchdog.run(agents, until).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
        let exec =
            Cli::try_parse_from(["replica-agent", "exec", "7", "/bin/postgres", "-D", "data", "-c", "x="]).unwrap();
        let expected = ["-D", "data", "-c", "x="];
        assert!(matches!(exec.command, Subcommands::Exec { watchdog_pid: 7, args, .. } if args == expected));
    }
}
