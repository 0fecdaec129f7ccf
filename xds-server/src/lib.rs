//! `xds-server` decides where traffic goes and publishes the result to edges over xDS.
//!
//! This crate holds the sockets, flags and wiring. Its main loop turns events into inputs for `tidegate-controller` and
//! runs the resulting effects.
//!
//! The modules form layers, and none imports a later one:
//!
//! 1. `runtime` has the handles that all others share.
//! 2. The subsystems are `alerting`, `cells`, `cluster`, `cost`, `databases`, `discovery`, `dns`, `opa`, `readiness`,
//!    `retention`, `runs`, `sign_in`, `token_keys` and `volumes`. Each takes the handles that it needs, and returns its
//!    tasks, its gRPC service and its conditions. They do not import each other: `adapters` connects them.
//! 3. `app` constructs them, `http` serves the operator API from them, and `run` starts their tasks.

mod adapters;
mod admission;
mod alerting;
mod app;
mod approvals;
mod audit;
pub mod backup;
mod cells;
pub mod cluster;
mod connect_timeouts;
mod control_plane;
mod cost;
mod databases;
mod dependants;
mod discovery;
mod dns;
mod drills;
mod entries;
mod evacuations;
mod evidence;
mod faults;
mod flags;
mod global;
mod health_query;
mod http;
mod impact;
mod incidents;
mod metrics;
mod observations;
mod opa;
mod ownership;
mod preflight;
mod probed_fleet;
mod prober_reports;
mod problems;
mod publication;
mod readiness;
mod restarts;
mod retention;
mod run;
mod run_views;
mod runs;
mod runtime;
mod service_history;
mod shares;
mod sign_in;
mod signed_reports;
mod stale_files;
mod start;
mod stored_tokens;
mod sweeps;
mod targets;
mod token_keys;
mod volumes;

pub use crate::http::Assets;
#[cfg(feature = "openapi")]
pub use crate::http::openapi::derive_openapi;

use anyhow::{Context, Result};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use flags::{Cli, Verb};
use runtime::clock;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;
use tidegate_api::tokens;
use tidegate_domain::Millis;

/// An idle thread for blocking work ends after this long, which frees the memory that the allocator keeps for it. The
/// threads take turns, so with Tokio's ten seconds the periodic tasks would keep all those of a burst alive.
const IDLE_THREAD_TTL: Duration = Duration::from_millis(250);

/// Parses the command line and runs the program.
pub fn main(assets: &'static Assets) -> Result<()> {
    let cli = tidegate_process::command_line::parse::<Cli>();
    match cli.verb {
        Some(Verb::Openapi) => print!("{}", assets.openapi),
        Some(Verb::Token { subject, role, days, token_file }) => {
            let until = days.map(|d| clock::wall() + Millis(u64::from(d) * 86_400_000));
            let (token, line) = tokens::new_token(&subject, role, until)?;
            // Save the token first, so that no line is printed for a token that nobody has.
            if let Some(path) = &token_file {
                save_token(path, &token).with_context(|| format!("cannot create --token-file {}", path.display()))?;
            }
            println!("{line}");
            if token_file.is_none() {
                eprintln!("token (shown only once): {token}");
            }
            eprintln!("add the line above to the server's token file");
        }
        Some(Verb::Key) => {
            let mut key = [0_u8; 32];
            SystemRandom::new().fill(&mut key).ok().context("cannot read the system's random source")?;
            println!("{}", tokens::hex(&key));
        }
        None => {
            tidegate_process::log::init(cli.serve.log_format, "info");
            if cli.serve.global.run_command(cli.serve.config.as_deref(), cli.serve.insecure_plaintext)? {
                return Ok(());
            }
            let runtime =
                tokio::runtime::Builder::new_multi_thread().thread_keep_alive(IDLE_THREAD_TTL).enable_all().build()?;
            match cli.serve.restore.clone() {
                Some(backup) => runtime.block_on(start::restore(cli.serve, backup))?,
                None => runtime.block_on(run::serve(cli.serve, assets))?,
            }
        }
    }
    Ok(())
}

/// Writes a file that only its owner can read. An existing file may hold the only copy of another token, so it stays.
fn save_token(path: &Path, token: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{token}")
}

#[cfg(test)]
mod tests;
