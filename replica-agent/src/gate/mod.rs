//! The gate: a proxy with three ports in front of a PostgreSQL that listens only on a Unix socket.
//!
//! It enforces connection limits and checks the agent's state ([`Desk`]) before forwarding each request and again
//! before relaying each reply. It never inspects statements.

mod desk;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod session;
#[cfg(test)]
mod tests;
mod tls;
pub mod wire;

pub use desk::Desk;
pub use tls::certificate;

use arc_swap::ArcSwapOption;
use rustls::ServerConfig;
use session::Visit;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidegate_failover::core::agent::Door;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use wire::Refused;

/// Delay after `accept` fails for lack of file descriptors or memory.
const SPENT: Duration = Duration::from_millis(50);

/// Gate configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// PostgreSQL's unix socket.
    pub socket: PathBuf,
    /// Maximum concurrent writer and reader sessions. PostgreSQL has its own limit.
    pub sessions_max: usize,
    /// Number of serving threads. A single thread adds the least latency.
    pub threads: usize,
    /// Roles that PostgreSQL admits by peer authentication. The gate rejects them, because it is the peer on the
    /// socket.
    pub own_roles: Vec<String>,
    /// Admit remote clients without a password. PostgreSQL sees every client as `local`, which is often set to `trust`.
    pub trusts_network: bool,
    /// If set, TLS is offered, and plaintext is accepted only from loopback.
    pub tls: Option<Arc<ServerConfig>>,
}

/// Gate counters since startup.
#[derive(Debug, Default)]
pub struct Counts {
    /// Sessions admitted.
    pub admitted: AtomicU64,
    /// Connections refused before reaching PostgreSQL.
    pub refused: AtomicU64,
    /// Sessions terminated because this member may no longer serve them.
    pub cut: AtomicU64,
    /// Bytes of PostgreSQL's replies that were withheld from clients.
    pub held_back: AtomicU64,
}

/// Session limit of the replication port: two for each of 64 members, as a base backup needs.
const STANDBYS_MAX: usize = 128;

/// Handle to the open ports. Dropping it closes them and ends their sessions.
#[derive(Debug)]
pub struct Open(watch::Sender<()>);

/// One member's gate.
pub struct Gate {
    settings: Settings,
    desk: Arc<Desk>,
    counts: Counts,
    room: Semaphore,
    /// A separate limit, so that clients cannot lock out the standbys that their own commits wait for.
    standbys: Semaphore,
    /// The current TLS configuration, which reloads may replace.
    tls: ArcSwapOption<ServerConfig>,
}
impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Gate {
    /// Creates a gate with no open ports.
    #[must_use]
    pub fn new(settings: Settings, desk: Arc<Desk>) -> Self {
        let room = Semaphore::new(settings.sessions_max.min(Semaphore::MAX_PERMITS));
        let tls = ArcSwapOption::new(settings.tls.clone());
        Self { settings, desk, counts: Counts::default(), room, standbys: Semaphore::new(STANDBYS_MAX), tls }
    }

    /// Reloads the certificate for new clients whenever `file` changes. Never returns.
    pub async fn follow(self: Arc<Self>, file: PathBuf) {
        tidegate_identity::follow(file, move |text| tls::of_pem(text).map(|config| self.tls.store(Some(config)))).await;
    }

    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Number of open writer and reader sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.settings.sessions_max.saturating_sub(self.room.available_permits())
    }

    /// Serves these ports until the returned handle is dropped. They get their own threads, so that traffic and the
    /// agent cannot delay each other.
    ///
    /// # Errors
    /// If no thread or file descriptor is available.
    pub fn open(self: &Arc<Self>, doors: &BTreeMap<Door, StdListener>) -> io::Result<Open> {
        let open = Open(watch::Sender::new(()));
        for _ in 0..self.settings.threads.max(1) {
            let mine = doors.iter().map(|(door, listener)| Ok((*door, listener.try_clone()?)));
            let mine = mine.collect::<io::Result<BTreeMap<_, _>>>()?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (gate, mut until) = (Arc::clone(self), open.0.subscribe());
            std::thread::Builder::new().name("gate".to_owned()).spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        served = gate.serve(mine) => if let Err(error) = served {
                            tracing::error!(%error, "cannot serve the gate's ports");
                        },
                        _ = until.changed() => {}
                    }
                });
            })?;
        }
        Ok(open)
    }

    async fn serve(self: Arc<Self>, doors: BTreeMap<Door, StdListener>) -> io::Result<()> {
        let mut open = JoinSet::new();
        for (door, listener) in doors {
            listener.set_nonblocking(true)?;
            open.spawn(Arc::clone(&self).attend(door, TcpListener::from_std(listener)?));
        }
        while open.join_next().await.is_some() {}
        Ok(())
    }

    async fn attend(self: Arc<Self>, door: Door, listener: TcpListener) {
        let mut sessions = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((client, from)) => {
                    let gate = Arc::clone(&self);
                    sessions.spawn(async move { gate.visit(door, client, from).await });
                }
                Err(error) => {
                    tracing::warn!(?door, %error, "cannot accept a connection");
                    tokio::time::sleep(SPENT).await;
                }
            }
            while sessions.try_join_next().is_some() {}
        }
    }

    async fn visit(&self, door: Door, client: TcpStream, from: SocketAddr) {
        let place = if door == Door::Replication { &self.standbys } else { &self.room }.try_acquire();
        let visit = Visit { gate: self, door, from, is_full: place.is_err() };
        match visit.run(client).await {
            Ok(()) => {}
            Err(Left::Refused(refused)) => {
                self.counts.refused.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(?door, %from, %refused, "refused");
            }
            Err(Left::Cut) => tracing::info!(?door, %from, "session terminated: this member may no longer serve it"),
            Err(Left::Gone(error)) => tracing::debug!(?door, %from, %error, "connection lost"),
        }
    }
}

/// Reason that a session ended other than by a normal close.
#[derive(Debug)]
enum Left {
    /// The client was sent this error.
    Refused(Refused),
    /// This member may no longer serve the session.
    Cut,
    /// The connection failed at either end.
    Gone(io::Error),
}
impl From<io::Error> for Left {
    fn from(error: io::Error) -> Self {
        Self::Gone(error)
    }
}
impl From<Refused> for Left {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}
