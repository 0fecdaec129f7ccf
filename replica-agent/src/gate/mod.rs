//! The gate: three doors, behind which PostgreSQL can be reached by a unix socket alone.
//!
//! Owns connections and the bounds on them. Who may pass is the agent's word ([`Desk`]), asked before each forward and again after
//! each reply, before it is relayed. Refuses to look at statements.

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

/// After a connection could not be accepted for want of files or memory.
const SPENT: Duration = Duration::from_millis(50);

/// What a gate is set to.
#[derive(Debug, Clone)]
pub struct Settings {
    /// PostgreSQL's unix socket.
    pub socket: PathBuf,
    /// Sessions at one time, over all doors. PostgreSQL has a limit of its own.
    pub sessions_max: usize,
    /// Threads that serve them. One adds the least to a query.
    pub threads: usize,
    /// Roles that PostgreSQL lets in without a password because of who is at its socket: that is the gate.
    pub own_roles: Vec<String>,
    /// Clients of other machines may come in without a password. To PostgreSQL all are `local`, whom it often trusts.
    pub trusts_network: bool,
    /// With it TLS is spoken, and plain text is for this machine alone.
    pub tls: Option<Arc<ServerConfig>>,
}

/// What happened at the doors since the start.
#[derive(Debug, Default)]
pub struct Counts {
    /// Sessions that were let in.
    pub admitted: AtomicU64,
    /// Connections that were refused before PostgreSQL heard of them.
    pub refused: AtomicU64,
    /// Sessions that lost their leave.
    pub cut: AtomicU64,
    /// Bytes of replies that PostgreSQL gave and no client was shown.
    pub held_back: AtomicU64,
}

/// Sessions at the standbys' door: two for each of 64 members, as a base backup takes.
const STANDBYS_MAX: usize = 128;

/// Doors that are served. They close when it is dropped, and their sessions end.
#[derive(Debug)]
pub struct Open(watch::Sender<()>);

/// The doors of one member.
pub struct Gate {
    settings: Settings,
    desk: Arc<Desk>,
    counts: Counts,
    room: Semaphore,
    /// Apart, so that clients cannot keep out the standbys for which their own commits wait.
    standbys: Semaphore,
    /// That of the settings, or what has replaced it.
    tls: ArcSwapOption<ServerConfig>,
}
impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Gate {
    /// A gate without a door.
    #[must_use]
    pub fn new(settings: Settings, desk: Arc<Desk>) -> Self {
        let room = Semaphore::new(settings.sessions_max.min(Semaphore::MAX_PERMITS));
        let tls = ArcSwapOption::new(settings.tls.clone());
        Self { settings, desk, counts: Counts::default(), room, standbys: Semaphore::new(STANDBYS_MAX), tls }
    }

    /// Shows new clients the certificate that stands in `file`, whenever that changes. It never ends.
    pub async fn follow(self: Arc<Self>, file: PathBuf) {
        tidegate_identity::follow(file, move |text| tls::of_pem(text).map(|config| self.tls.store(Some(config)))).await;
    }

    /// What happened at its doors.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Sessions of writers and readers that are open now.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.settings.sessions_max.saturating_sub(self.room.available_permits())
    }

    /// Serves these doors on threads of their own until what is given back is dropped: traffic must not delay the agent, nor the agent
    /// a query.
    ///
    /// # Errors
    /// When the system has no thread or no file left.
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
                            tracing::error!(%error, "the doors cannot be served");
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
                    tracing::warn!(?door, %error, "a connection could not be accepted");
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
            Err(Left::Cut) => tracing::info!(?door, %from, "a session lost its leave"),
            Err(Left::Gone(error)) => tracing::debug!(?door, %from, %error, "a connection broke"),
        }
    }
}

/// Why a client did not leave of itself.
#[derive(Debug)]
enum Left {
    /// It was told so.
    Refused(Refused),
    /// This member no longer stands for it.
    Cut,
    /// The connection broke, at either end.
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
