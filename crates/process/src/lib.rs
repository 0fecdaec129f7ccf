//! Process set-up shared by every program: the command line, logging, metrics, shutdown signals, reading and replacing
//! files, and the syntax of decimals, durations and times.

pub mod command_line;
pub mod decimal;
pub mod duration;
pub mod file;
pub mod log;
pub mod metrics;
pub mod secret;
pub mod terminal;
pub mod text;
pub mod timestamp;

use std::io;
use tokio::signal::unix::{SignalKind, signal};

/// Installs handlers for SIGTERM and SIGINT, and returns a future that completes when either arrives.
///
/// The handlers are installed by this call, not by the first poll, so a signal during startup is not lost.
pub fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
