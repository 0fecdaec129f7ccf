//! The gate: a proxy with three ports in front of a PostgreSQL that listens only on a Unix socket.
//!
//! It enforces connection limits and checks the agent's state ([`GateState`]) before forwarding each request and again
//! before relaying each reply. It never inspects statements.
//!
//! The gate's ports are open at these times:
//!
//! | Port | Open |
//! |---|---|
//! | `--writer` | While the lease is valid |
//! | `--replication` | While this member is primary in the newest epoch that it knows |
//! | `--reader` | On a standby. On a primary, readers are treated as writers |
//!
//! A member that the record bars serves only the other members, and no gate serves it.
//!
//! Cancelling a commit's wait for standbys ends the session with SQLSTATE 08007 (outcome unknown).
//!
//! The gate applies the `host` lines of `pg_hba.conf`:
//!
//! - The first matching `host` line decides, from PostgreSQL's next reload. A client that matches none is refused,
//!   unless the lines admit only loopback. Lines for `replication` count separately.
//! - Host names and `samenet` admit nobody, and reject everybody. A `host` line's method and `clientcert` have no
//!   effect.
//! - Unless a line names it, the replication role is admitted from the members' addresses, and from elsewhere only at
//!   the replication port.
//! - The gate refuses remote clients that need no password, unless you pass `--insecure-trust`.
//! - `sslnegotiation=direct` works. `channel_binding=require` needs a gate certificate signed by RSA or ECDSA, with
//!   SHA-256, -384 or -512.
//! - The agent logs each login. `RUST_LOG=info,gate_access=off` turns that off.
//!
//! A standby's writer port answers with SQLSTATE 57P03, so that a client tries its next host.

mod feedback;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod login;
mod member;
mod receivers;
mod scram;
mod session;
mod state;
#[cfg(test)]
mod tests;
mod tls;
pub mod wire;

pub use member::MemberAccess;
pub use state::GateState;
pub use tls::{GateTls, certificate};

use arc_swap::ArcSwapOption;
use session::ClientConnection;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidegate_failover::core::agent::GateAccess;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use wire::FatalError;

/// Delay after `accept` fails for lack of file descriptors or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Gate configuration.
#[derive(Debug, Clone)]
pub struct GateSettings {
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
    pub tls: Option<Arc<GateTls>>,
    /// Without it, the gate checks no client addresses, offers no channel binding, and passes no cancel requests on.
    pub member: Option<Arc<MemberAccess>>,
}

/// Gate counters since startup.
#[derive(Debug, Default)]
pub struct GateCounters {
    /// Sessions admitted.
    pub admitted: AtomicU64,
    /// Connections refused before reaching PostgreSQL.
    pub refused: AtomicU64,
    /// Sessions terminated because this member may no longer serve them.
    pub cut: AtomicU64,
    /// Bytes of PostgreSQL's replies that were withheld from clients.
    pub held_back: AtomicU64,
}

/// Session limit of the replication port: 64 members with two sessions each, because a base backup needs two.
const STANDBYS_MAX: usize = 128;

/// Handle to the open ports. Dropping it closes them and ends their sessions.
#[derive(Debug)]
pub struct OpenPorts(watch::Sender<()>);

/// One member's gate.
pub struct Gate {
    settings: GateSettings,
    state: Arc<GateState>,
    counts: GateCounters,
    client_permits: Semaphore,
    /// A separate limit, so that clients cannot lock out the standbys that their own commits wait for.
    standby_permits: Semaphore,
    /// The current TLS configuration, which reloads may replace.
    tls: ArcSwapOption<GateTls>,
}
impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Gate {
    /// Creates a gate with no open ports.
    #[must_use]
    pub fn new(settings: GateSettings, state: Arc<GateState>) -> Self {
        let client_permits = Semaphore::new(settings.sessions_max.min(Semaphore::MAX_PERMITS));
        let tls = ArcSwapOption::new(settings.tls.clone());
        Self {
            settings,
            state,
            counts: GateCounters::default(),
            client_permits,
            standby_permits: Semaphore::new(STANDBYS_MAX),
            tls,
        }
    }

    /// Reloads the certificate for new clients whenever `file` changes. Never returns.
    pub async fn watch_certificate(self: Arc<Self>, file: PathBuf) {
        tidegate_identity::follow(file, move |text| tls::from_pem(text).map(|config| self.tls.store(Some(config))))
            .await;
    }

    #[must_use]
    pub fn counts(&self) -> &GateCounters {
        &self.counts
    }

    /// Number of open writer and reader sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.settings.sessions_max.saturating_sub(self.client_permits.available_permits())
    }

    /// Serves these ports until the returned handle is dropped. They get their own threads, so that traffic and the
    /// agent cannot delay each other.
    pub fn open(self: &Arc<Self>, ports: &BTreeMap<GateAccess, StdListener>) -> io::Result<OpenPorts> {
        let open = OpenPorts(watch::Sender::new(()));
        for _ in 0..self.settings.threads.max(1) {
            let listeners = ports.iter().map(|(port, listener)| Ok((*port, listener.try_clone()?)));
            let listeners = listeners.collect::<io::Result<BTreeMap<_, _>>>()?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let gate = Arc::clone(self);
            let mut closed = open.0.subscribe();
            std::thread::Builder::new().name("gate".to_owned()).spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        served = gate.serve(listeners) => if let Err(error) = served {
                            tracing::error!(%error, "cannot serve the gate's ports");
                        },
                        _ = closed.changed() => {}
                    }
                });
            })?;
        }
        Ok(open)
    }

    async fn serve(self: Arc<Self>, ports: BTreeMap<GateAccess, StdListener>) -> io::Result<()> {
        let mut open = JoinSet::new();
        for (port, listener) in ports {
            listener.set_nonblocking(true)?;
            open.spawn(Arc::clone(&self).accept_loop(port, TcpListener::from_std(listener)?));
        }
        while open.join_next().await.is_some() {}
        Ok(())
    }

    async fn accept_loop(self: Arc<Self>, port: GateAccess, listener: TcpListener) {
        let mut sessions = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((client, from)) => {
                    let gate = Arc::clone(&self);
                    sessions.spawn(async move { gate.handle_connection(port, client, from).await });
                }
                Err(error) => {
                    tracing::warn!(?port, %error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
            while sessions.try_join_next().is_some() {}
        }
    }

    async fn handle_connection(&self, port: GateAccess, client: TcpStream, from: SocketAddr) {
        let permits = if port == GateAccess::Replication { &self.standby_permits } else { &self.client_permits };
        let permit = permits.try_acquire();
        let connection = ClientConnection { gate: self, port, from, is_full: permit.is_err() };
        match connection.run(client).await {
            Ok(()) => {}
            Err(SessionError::Refused(refused)) => {
                self.counts.refused.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(?port, %from, %refused, "refused");
            }
            Err(SessionError::Cut) => {
                tracing::info!(?port, %from, "session terminated: this member may no longer serve it")
            }
            Err(SessionError::Io(error)) => tracing::debug!(?port, %from, %error, "connection lost"),
        }
    }
}

/// Reason that a session ended other than by a normal close.
#[derive(Debug)]
enum SessionError {
    /// The client was sent this error.
    Refused(FatalError),
    /// This member may no longer serve the session.
    Cut,
    /// The connection failed at either end.
    Io(io::Error),
}
impl From<io::Error> for SessionError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}
impl From<FatalError> for SessionError {
    fn from(refused: FatalError) -> Self {
        Self::Refused(refused)
    }
}
