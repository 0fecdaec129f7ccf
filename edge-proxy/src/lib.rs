//! Tidegate's edge proxy, built on Pingora. It accepts requests at the network edge and routes them as the control
//! plane directs.
//!
//! It enforces the traffic split, permitted locations and refusals, and keeps serving the last known good state while
//! all servers are unreachable. It makes no routing decisions of its own. [`Edge`] is the whole program except the
//! command line.

mod accept;
mod access_log;
mod added_headers;
mod admin;
mod ads;
mod backend_checks;
mod balance;
mod cli;
mod client_certificate;
#[cfg(test)]
mod corpus;
mod finished_requests;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
#[cfg(test)]
mod golden;
mod jwt;
mod limits;
mod listen;
mod lkg;
mod load;
mod metrics;
mod model;
mod pool;
mod preflight;
mod proxy;
mod relay;
mod report_metadata;
mod requests;
mod retry;
mod shared;
mod state;
mod state_writer;
mod tcp;
#[cfg(test)]
mod tests;
mod transport;
mod upkeep;
mod upstream;

pub use cli::Args;

use anyhow::Context;
use listen::Listeners;
use metrics::Metrics;
use report_metadata::ReportsWithMetadata;
use shared::{Shared, TICK_MS};
use state::State;
use state_writer::{StateFile, StateWriter};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_identity::{ComponentRole, Identity};
use tidegate_xds::client::{AdsClient, Connect, LoadReporter};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use upkeep::Upkeep;

pub struct Edge {
    shared: Arc<Shared>,
    listeners: Arc<Listeners>,
    admin: SocketAddr,
    subscription: JoinHandle<()>,
    client: JoinHandle<()>,
    reporter: JoinHandle<()>,
    background_tasks: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for Edge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Edge").field("admin", &self.admin).finish_non_exhaustive()
    }
}

impl Edge {
    /// Starts the edge on the current runtime. It loads the state on disk first, then subscribes to the servers.
    pub async fn start(args: &Args) -> anyhow::Result<Self> {
        let overrides = args.check()?;
        // An edge must be able to start from its saved state even if its certificate files are invalid.
        let identity = Identity::open_or_wait(&args.tls, ComponentRole::Edge, Some(&args.group))?;
        let metrics = Arc::new(Metrics::new().context("metrics")?);
        let shared = Arc::new(Shared::new(metrics));
        shared.stall.tick(shared.now_ms());
        let listeners = Arc::new(Listeners::new(Arc::clone(&shared), overrides, args.reuse_port));
        std::fs::create_dir_all(&args.state_dir)
            .with_context(|| format!("--state-dir {}", args.state_dir.display()))?;
        let state = boot(&args.state_dir, &args.group, &shared).unwrap_or_else(|error| {
            reject_saved_state(&args.state_dir, &error.to_string());
            State::default()
        });
        let content = state.is_complete().then(|| state.save(&args.group, "", None));
        let file = StateFile { directory: args.state_dir.clone(), content };
        let writer = StateWriter::start(file, Arc::clone(&shared)).context("cannot start the state writer")?;
        let metrics_socket = match args.metrics {
            Some(at) => Some((at, admin_socket(at).await.with_context(|| format!("--metrics {at}"))?)),
            None => None,
        };
        let admin_socket = admin_socket(args.admin).await.with_context(|| format!("--admin {}", args.admin))?;
        let admin = admin_socket.as_ref().map_or(Ok(args.admin), TcpListener::local_addr).context("--admin")?;

        let mut background_tasks =
            vec![tokio::spawn(tick(Arc::clone(&shared))), tokio::spawn(Identity::watch(identity.clone()))];
        // The subscriber logs and retries any address that cannot be bound yet.
        let (bound, _bind_errors) = listeners.bind(&state.listeners, &[]);
        listeners.reconcile(&state.listeners, bound);
        let pages = admin::Admin {
            shared: Arc::clone(&shared),
            listeners: Arc::clone(&listeners),
            node: args.node.clone(),
            group: args.group.clone(),
            identity: identity.clone(),
        };
        if let Some((address, socket)) = metrics_socket {
            background_tasks.push(tokio::spawn(serve_pages(address, socket, admin::metrics_router(pages.clone()))));
        }
        background_tasks.push(tokio::spawn(serve_pages(admin, admin_socket, admin::router(pages))));
        let mut config = ads::client_config(args.servers.clone(), &args.node, &args.group, &state);
        config.connect = identity_connector(identity);
        // Load reports go to whichever server the subscriber is connected to.
        let (reports_to, server) = watch::channel(None);
        let reports = ReportsWithMetadata { shared: Arc::clone(&shared), listeners: Arc::clone(&listeners) };
        let reporter = LoadReporter::spawn(config.clone(), Arc::new(reports), server)?;
        let (client, events, task) = AdsClient::spawn(config)?;
        let subscriber = ads::Subscriber {
            shared: Arc::clone(&shared),
            listeners: Arc::clone(&listeners),
            state,
            waiting: Vec::new(),
            writer,
            group: args.group.clone(),
            server: String::new(),
            reports_to,
            bind_errors: Vec::new(),
            answered: BTreeSet::new(),
            accept_older: args.accept_older,
        };
        let subscription = tokio::spawn(subscriber.run(client, events));
        tracing::info!(node = args.node, group = args.group, %admin, "edge started");
        Ok(Self { shared, listeners, admin, subscription, client: task, reporter, background_tasks })
    }

    #[must_use]
    pub fn admin_addr(&self) -> SocketAddr {
        self.admin
    }

    /// Bound address of each listener.
    #[must_use]
    pub fn listeners(&self) -> BTreeMap<String, SocketAddr> {
        self.listeners.addresses()
    }

    /// Stops accepting, waits at most `grace` for requests in flight, and shuts down. Returns whether they all
    /// finished.
    pub async fn shutdown(self, grace: Duration) -> bool {
        self.shared.draining.store(true, Ordering::Relaxed);
        // Do this first, so that a replacement process can bind the addresses.
        self.listeners.stop_all();
        // Stop the subscription, so that no update opens a listener.
        self.subscription.abort();
        let _ = self.subscription.await;
        self.client.abort();
        // Stop the listeners again, because the subscription may have opened one before it ended.
        self.listeners.stop_all();
        let finished = tokio::time::timeout(grace, self.listeners.tasks.wait()).await.is_ok();
        // Close database sessions: this edge no longer follows route changes, so it could not cut them later.
        self.shared.relays.apply_routes(std::iter::empty());
        let shared = Arc::clone(&self.shared);
        let _ = tokio::task::spawn_blocking(move || shared.access_logs.flush()).await;
        self.reporter.abort();
        self.background_tasks.iter().for_each(JoinHandle::abort);
        finished
    }
}

/// Connector that uses the current certificates for each connection.
fn identity_connector(identity: Option<Arc<Identity>>) -> Connect {
    Connect::new(move |endpoint| {
        let identity = identity.clone();
        Box::pin(async move { Ok(tidegate_identity::connect(endpoint, identity.as_deref()).await?) })
    })
}

/// Binds the admin socket. Returns `None` if the address is in use, possibly by this edge's predecessor while it
/// drains. Serving requests must not wait for that.
async fn admin_socket(address: SocketAddr) -> std::io::Result<Option<TcpListener>> {
    match TcpListener::bind(address).await {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            tracing::warn!(%address, "the admin address is in use; serving without it until it is free");
            Ok(None)
        }
        bound => bound.map(Some),
    }
}

async fn serve_pages(address: SocketAddr, socket: Option<TcpListener>, pages: axum::Router) {
    let socket = match socket {
        Some(socket) => socket,
        None => bind_when_free(address).await,
    };
    if let Err(error) = axum::serve(socket, pages).await {
        tracing::error!(%address, %error, "the admin server stopped");
    }
}

async fn bind_when_free(address: SocketAddr) -> TcpListener {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if let Ok(socket) = TcpListener::bind(address).await {
            tracing::info!(%address, "the admin address is free");
            return socket;
        }
    }
}

/// Loads and applies the state on disk, before any server has responded.
fn boot(directory: &Path, group: &str, shared: &Shared) -> anyhow::Result<State> {
    let mut state = State::default();
    let Some(saved) = lkg::load(directory, group)? else {
        tracing::info!(directory = %directory.display(), "no state on disk; waiting for a server");
        return Ok(state);
    };
    state.commit_all(State::restore(&saved)?, shared);
    let good_at = saved.good_at();
    shared.metrics.lkg_written.set(ads::unix_seconds(good_at));
    shared.metrics.from_disk.set(1);
    let generation = saved.generation;
    let server = &saved.server;
    shared.update_origin(|origin| {
        origin.disk_good_at = Some(good_at);
        origin.generation = generation;
        origin.ready = true;
    });
    tracing::warn!(generation, server, "serving the state on disk until a server responds");
    Ok(state)
}

fn reject_saved_state(directory: &Path, why: &str) {
    match lkg::set_aside(directory) {
        Ok(aside) => {
            tracing::error!(why, moved_to = %aside.display(), "the state on disk is unusable; waiting for a server")
        }
        Err(error) => tracing::error!(why, %error, "the state on disk is unusable and could not be moved aside"),
    }
}

/// Periodically ends verdicts that have lapsed, closes idle connections, and detects stalls of this process.
async fn tick(shared: Arc<Shared>) {
    let mut ticks = ads::ticks(Duration::from_millis(TICK_MS));
    let mut upkeep = Upkeep::default();
    loop {
        ticks.tick().await;
        let now_ms = shared.now_ms();
        if shared.stall.tick(now_ms) {
            shared.metrics.stalls.inc();
            tracing::warn!("this process stalled; failures during the stall are not counted against any host");
        }
        upkeep.tick(&shared, now_ms);
    }
}
