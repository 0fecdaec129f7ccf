//! The handles and tools that every subsystem may use. It imports no other module of the server.
//!
//! A subsystem reads the controller's state through a [`ModelWatch`], and sends what it observes to an
//! [`InputSender`]. If it needs something from another subsystem, it declares a trait for just that, which the module
//! `adapters` implements.

pub(crate) mod clock;
mod evacuations;
pub(crate) mod lock_task;
mod model;
pub(crate) mod outbound;
pub(crate) mod own_secrets;
pub(crate) mod server_client;
mod trusted_time;

pub(crate) use evacuations::{EvacuationWatch, EvacuationsById};
pub(crate) use model::{ModelWatch, require_leader};

use anyhow::Context;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use futures::future::BoxFuture;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_controller::Input;
use tidegate_xds::server::Engine;
use tokio::sync::mpsc;

/// The sending end of the controller's input queue. It is bounded, and closes only when the main loop has ended.
pub(crate) type InputSender = mpsc::Sender<Input>;

/// A subsystem's background work. It must run until shutdown, because the server exits when any task returns.
pub(crate) type Task = BoxFuture<'static, anyhow::Result<()>>;

/// Minimum time between checks of the edges' acknowledgements: 1 ms for every 50 streams. Each check visits every
/// stream, so checking after each ACK would make a publication's cost quadratic.
pub(crate) fn progress_interval(engine: &Engine) -> Duration {
    Duration::from_millis(engine.connected() as u64 / 50)
}

/// Sixteen random hexadecimal digits.
pub(crate) fn random_id() -> anyhow::Result<String> {
    let mut bytes = [0_u8; 8];
    SystemRandom::new().fill(&mut bytes).ok().context("cannot read the system's random source")?;
    Ok(tidegate_api::tokens::hex(&bytes))
}

/// Locks a mutex even if a thread panicked while holding it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
