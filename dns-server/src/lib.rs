//! An authoritative DNS server that leads clients to a live, permitted edge, also while every Tidegate server is dead.
//!
//! This crate holds the sockets, files and metrics. The decisions are in `tidegate-dns`, and the probes are those of
//! `health-prober`.
//!
//! A deployment has these limits:
//!
//! - `--listen` refuses a wildcard, because a reply could then leave from another address than the query went to.
//! - To probe a `hostname` group, a DNS server needs a working resolver on its host.
//! - Several processes may share a name and an address if they list the same servers. One that has lost all of them
//!   goes unnoticed in `tidegate dns` while another is connected, but raises `TidegateDnsServerNoLeader`.

pub mod cli;
mod feed;
mod metrics;
mod probes;
mod responder;
mod run;
mod saved;
mod state;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::process::ExitCode;
use std::time::Duration;

/// A lookup of an edge's host name cannot be cancelled, so the program waits only this long for its threads at exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Parses the flags and runs the server. Exits with 0 after SIGTERM or SIGINT, and 1 on error.
pub fn main() -> ExitCode {
    let args = tidegate_process::command_line::parse::<cli::Args>();
    tidegate_process::log::init(args.log_format, "info");
    match serve(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("dns-server: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn serve(args: &cli::Args) -> anyhow::Result<()> {
    // These threads serve TCP, the feed and the probes. Each UDP address has a thread of its own.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let shutdown = tidegate_process::shutdown_signal()?;
        run::Instance::start(args).await?.run(shutdown).await
    });
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    result
}
