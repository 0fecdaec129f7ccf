//! Opens the instance's files and sockets, and owns its tasks.

use crate::cli::Args;
use crate::feed::Feed;
use crate::metrics::{Metrics, Pages};
use crate::probes::OwnProbes;
use crate::responder::Responder;
use crate::saved::{OnDisk, SavedTable};
use crate::state::{SharedState, State};
use crate::{tcp, udp};
use anyhow::{Context, anyhow};
use arc_swap::ArcSwapOption;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::gossip::OwnReport;
use tidegate_detector::gossip::task::Clock;
use tidegate_dns::geography::Geography;
use tidegate_identity::{ComponentRole, Identity, check_url};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

/// How often the instance checks whether it has lost its leader.
const REFRESH_INTERVAL: Duration = Duration::from_millis(50);
/// How long a stopping instance waits for its last table to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A running instance.
pub(crate) struct Instance {
    /// Tasks that end only if they fail.
    services: JoinSet<anyhow::Result<()>>,
    /// The task that saves tables. It ends after the services, which hold the sender of its tables.
    saver: JoinSet<()>,
}

impl Instance {
    pub(crate) async fn start(args: &Args) -> anyhow::Result<Self> {
        let addresses = args.addresses()?;
        let endpoints = endpoints(args)?;
        let geography = args.geography.as_deref().map(read_geography).transpose()?;
        let saved = SavedTable::open(&args.state_dir).with_context(|| {
            format!("--state-dir {}: name a directory that this user can write", args.state_dir.display())
        })?;
        // The saved table is served even if the certificate files are not valid yet.
        let identity = Identity::open_or_wait(&args.tls, ComponentRole::Dns, Some(args.name.as_str()))?;
        let metrics = Arc::new(Metrics::new()?);
        let responder = Arc::new(Responder { answers: ArcSwapOption::empty(), geography, metrics: metrics.clone() });

        let (list_sender, lists) = watch::channel(None);
        let (table_sender, tables) = watch::channel(None);
        let mut state = State::new(args.name.clone(), responder.clone(), OwnProbes::new(list_sender), table_sender);
        state.accept_older = args.accept_older;
        if let Err(error) = restore(&saved, &mut state) {
            metrics.damaged_tables.inc();
            let path = saved.path();
            tracing::error!(?path, %error, "the saved table is unusable; answering SERVFAIL until a server sends one");
        }
        let (disk_sender, on_disk) = watch::channel(OnDisk { table: state.table().cloned(), has_failed: false });
        let state = SharedState::new(state);

        let mut instance = Self { services: JoinSet::new(), saver: JoinSet::new() };
        instance.listen(args, &addresses, responder).await?;
        if let Some(address) = args.metrics {
            let listener = TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?;
            instance.services.spawn(Pages { metrics: metrics.clone(), identity: identity.clone() }.serve(listener));
        }
        instance.saver.spawn(saved.follow(tables, disk_sender, metrics.clone()));
        let clock = Clock::start();
        for endpoint in endpoints {
            let feed = Feed {
                name: args.name.clone(),
                endpoint,
                identity: identity.clone(),
                state: state.clone(),
                on_disk: on_disk.clone(),
                metrics: metrics.clone(),
                clock,
            };
            instance.spawn(feed.run());
        }
        instance.spawn(Identity::watch(identity));
        instance.spawn(refresh(state.clone(), clock));
        let record = move |report: OwnReport| state.lock().record_probes(&report, clock.now());
        instance.spawn(health_prober::probe_lists(lists, Box::new(record))?);
        Ok(instance)
    }

    async fn listen(&mut self, args: &Args, addresses: &[SocketAddr], responder: Arc<Responder>) -> anyhow::Result<()> {
        let mut listeners = Vec::new();
        for &address in addresses {
            let socket = udp::bind(address).map_err(|error| bind_error(address, &error))?;
            let address = socket.local_addr()?;
            listeners.push(TcpListener::bind(address).await.map_err(|error| bind_error(address, &error))?);
            self.services.spawn(udp::serve(socket, responder.clone(), args.rate_limit));
            tracing::info!(%address, "listening on UDP and TCP");
        }
        self.spawn(tcp::serve(listeners, responder, args.max_tcp_connections));
        Ok(())
    }

    /// Adds a service that cannot fail.
    fn spawn(&mut self, service: impl Future<Output = ()> + Send + 'static) {
        self.services.spawn(async move {
            service.await;
            Ok(())
        });
    }

    /// Serves until `shutdown` completes or a service fails.
    pub(crate) async fn run(mut self, shutdown: impl Future<Output = ()>) -> anyhow::Result<()> {
        let result = tokio::select! {
            () = shutdown => Ok(()),
            Some(ended) = self.services.join_next() => match ended {
                Ok(Ok(())) => Err(anyhow!("a background task exited unexpectedly")),
                Ok(Err(error)) => Err(error),
                Err(panic) => Err(panic.into()),
            },
        };
        self.services.shutdown().await;
        if timeout(SAVE_TIMEOUT, self.saver.join_next()).await.is_err() {
            tracing::error!("stopping before the last table was saved");
        }
        result
    }
}

fn endpoints(args: &Args) -> anyhow::Result<Vec<Endpoint>> {
    let mut endpoints = Vec::new();
    for server in &args.servers {
        let uri = check_url(&format!("--server {server}"), server, args.tls.is_given(), args.insecure_plaintext)?;
        endpoints.push(Endpoint::from(uri));
    }
    Ok(endpoints)
}

fn read_geography(path: &Path) -> anyhow::Result<Geography> {
    let flag = || format!("--geography {}", path.display());
    Geography::new(std::fs::read(path).with_context(flag)?).with_context(flag)
}

fn restore(saved: &SavedTable, state: &mut State) -> anyhow::Result<()> {
    if let Some(table) = saved.load()? {
        state.restore(&table)?;
    }
    Ok(())
}

async fn refresh(state: SharedState, clock: Clock) {
    loop {
        state.lock().refresh(clock.now());
        sleep(REFRESH_INTERVAL).await;
    }
}

fn bind_error(address: SocketAddr, error: &io::Error) -> anyhow::Error {
    let fix = match error.kind() {
        io::ErrorKind::PermissionDenied => "a port below 1024 needs the capability CAP_NET_BIND_SERVICE",
        io::ErrorKind::AddrInUse => "stop the program that listens there, or choose another address",
        io::ErrorKind::AddrNotAvailable => "name an address of this host; behind NAT, that is its private address",
        _ => "check the address",
    };
    anyhow!("--listen {address}: {error}: {fix}")
}
