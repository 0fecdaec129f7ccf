//! Synthetic delta ADS subscribers that acknowledge and record every response without using it. They share the edge's
//! xDS client, and so fail over between servers in the same way.

use crate::clock::now_ns;
use crate::raw::{LineWriter, ReceivedResponse, Traffic};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::listener::v3::{Filter, Listener, filter::ConfigType};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{
    HttpConnectionManager, http_connection_manager::RouteSpecifier,
};
use hyper_util::rt::TokioIo;
use prost::{Message, Name};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{AdsClient, ClientConfig, ClientEvent, Connect, NodeIdentity, Update};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::Uri;

/// Interval between records of the total bytes transferred.
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(100);
/// Limit on concurrent first connections. Without it, some would time out and start on another server.
const MAX_CONNECTING: usize = 20;
/// The same maximum reconnection delay as in `edge-proxy`.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Configuration of the subscribers, passed as a JSON file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriberSpec {
    /// ADS addresses.
    pub servers: Vec<SocketAddr>,
    /// Start all on the first server instead of spreading them.
    pub together: bool,
    pub count: usize,
    /// Client groups, assigned round robin.
    pub groups: Vec<String>,
    /// Output file for responses.
    pub raw: PathBuf,
    /// Output file for byte counts.
    pub traffic: PathBuf,
    /// Replaces the edge's ping interval, ping timeout and connection timeout.
    pub timeouts: Option<Duration>,
}

/// Runs until standard input closes.
pub(crate) async fn run(spec: SubscriberSpec) -> anyhow::Result<()> {
    let lines = Arc::new(LineWriter::append(&spec.raw)?);
    let bytes = Arc::new(ByteCounters::default());
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(record_traffic(Arc::clone(&bytes), LineWriter::append(&spec.traffic)?));
    tasks.spawn(run_subscribers(spec, bytes, lines));
    let mut rest = Vec::new();
    let _ = tokio::io::stdin().read_to_end(&mut rest).await;
    Ok(())
}

async fn run_subscribers(spec: SubscriberSpec, bytes: Arc<ByteCounters>, lines: Arc<LineWriter>) {
    let connecting = Arc::new(Semaphore::new(MAX_CONNECTING));
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..spec.count {
        let Ok(entry) = Arc::clone(&connecting).acquire_owned().await else { return };
        tasks.spawn(subscriber(config(&spec, number, &bytes), Arc::clone(&lines), entry));
    }
    while tasks.join_next().await.is_some() {}
}

/// The identity of the subscriber with this number.
pub fn node(group: &str, number: usize) -> NodeIdentity {
    NodeIdentity {
        id: format!("subscriber-{group}-{number:03}"),
        cluster: "subscribers".to_owned(),
        region: group.to_owned(),
        user_agent: "tidegate-stage".to_owned(),
        ..NodeIdentity::default()
    }
}

fn config(spec: &SubscriberSpec, number: usize, bytes: &Arc<ByteCounters>) -> ClientConfig {
    let group = spec.groups.get(number % spec.groups.len().max(1)).cloned().unwrap_or_default();
    let mut servers: Vec<String> = spec.servers.iter().map(|at| format!("http://{at}")).collect();
    if !spec.together {
        servers.rotate_left(number % spec.servers.len().max(1));
    }
    let bytes = Arc::clone(bytes);
    let edge = ClientConfig::new(servers, node(&group, number));
    ClientConfig {
        keepalive: spec.timeouts.unwrap_or(edge.keepalive),
        connect_timeout: spec.timeouts.unwrap_or(edge.connect_timeout),
        from_first: true,
        subscriptions: [TypeUrl::Cds, TypeUrl::Lds].map(|t| (t, vec!["*".to_owned()])).to_vec(),
        backoff_max: BACKOFF_MAX,
        connect: Connect::new(move |endpoint| {
            let bytes = Arc::clone(&bytes);
            let open = tower::service_fn(move |to: Uri| CountedStream::open(to, Arc::clone(&bytes)));
            Box::pin(async move { endpoint.connect_with_connector(open).await.map_err(|e| format!("{e:?}").into()) })
        }),
        ..edge
    }
}

/// Holds the `connecting` permit until the first response arrives.
async fn subscriber(config: ClientConfig, lines: Arc<LineWriter>, connecting: OwnedSemaphorePermit) {
    let name = config.node.id.clone();
    let mut connecting = Some(connecting);
    let mut at = String::new();
    follow(config, move |event| match event {
        ClientEvent::Update(update) => {
            connecting.take();
            lines.write(&received(&name, &at, update));
        }
        ClientEvent::Connected { server, .. } => {
            eprintln!("{name} connected to {server}");
            at.clone_from(server);
        }
        ClientEvent::Disconnected { server, reason } => eprintln!("{name} disconnected from {server}: {reason}"),
    })
    .await;
}

/// Runs one subscriber, which also takes the assignments of its clusters and the routes of its listeners. `observe`
/// sees each event before it is acknowledged.
pub async fn follow(config: ClientConfig, mut observe: impl FnMut(&ClientEvent)) {
    let name = config.node.id.clone();
    let (client, mut events, _task) = match AdsClient::spawn(config) {
        Ok(all) => all,
        Err(e) => return eprintln!("{name}: {e}"),
    };
    while let Some(event) = events.recv().await {
        observe(&event);
        let ClientEvent::Update(update) = event else { continue };
        let mut done = client.ack(&update.token).await;
        if update.token.type_url == TypeUrl::Cds {
            // Each assignment is named after its cluster. Existing subscriptions are not requested again.
            let names = update.added.into_iter().map(|r| r.name).collect();
            done = done.and(client.subscribe(TypeUrl::Eds, names).await);
            done = done.and(client.unsubscribe(TypeUrl::Eds, update.removed).await);
        } else if update.token.type_url == TypeUrl::Lds {
            done = done.and(client.subscribe(TypeUrl::Rds, routes_of(&update)).await);
        }
        if done.is_err() {
            return;
        }
    }
}

/// The route configurations that these listeners name.
fn routes_of(update: &Update) -> Vec<String> {
    let named = |filter: Filter| {
        let ConfigType::TypedConfig(config) = filter.config_type? else { return None };
        let config = Some(config).filter(|c| c.type_url == HttpConnectionManager::type_url())?;
        match HttpConnectionManager::decode(config.value.as_slice()).ok()?.route_specifier? {
            RouteSpecifier::Rds(rds) => Some(rds.route_config_name),
            _ => None,
        }
    };
    let listeners = update.added.iter().filter_map(|r| Listener::decode(r.value.clone()).ok());
    listeners.flat_map(|l| l.filter_chains).flat_map(|chain| chain.filters).filter_map(named).collect()
}

fn received(node: &str, server: &str, update: &Update) -> ReceivedResponse {
    let eds = update.token.type_url == TypeUrl::Eds;
    let empty = update.added.iter().filter(|r| {
        let value = ClusterLoadAssignment::decode(r.value.clone());
        !value.is_ok_and(|a| a.endpoints.iter().any(|entry| !entry.lb_endpoints.is_empty()))
    });
    ReceivedResponse {
        t_ns: now_ns(),
        node: node.to_owned(),
        kind: update.token.type_url.short().to_owned(),
        generation: update.tag,
        server: server.to_owned(),
        resources: update.added.iter().map(|r| r.name.clone()).collect(),
        versions: update.added.iter().map(|r| r.version.clone()).collect(),
        empty: if eds { empty.map(|r| r.name.clone()).collect() } else { Vec::new() },
        removed: update.removed.clone(),
    }
}

/// Cumulative bytes over all connections.
#[derive(Debug, Default)]
struct ByteCounters {
    read: AtomicU64,
    written: AtomicU64,
}

/// Records the byte counts whenever they change.
async fn record_traffic(bytes: Arc<ByteCounters>, lines: LineWriter) {
    let mut ticks = tokio::time::interval(TRAFFIC_INTERVAL);
    let mut last = (0, 0);
    loop {
        ticks.tick().await;
        let now = (bytes.read.load(Ordering::Relaxed), bytes.written.load(Ordering::Relaxed));
        if now != last {
            lines.write(&Traffic { t_ns: now_ns(), read: now.0, written: now.1 });
            last = now;
        }
    }
}

/// A connection that counts all its bytes, including HTTP/2 overhead.
struct CountedStream {
    stream: TcpStream,
    bytes: Arc<ByteCounters>,
}

impl CountedStream {
    async fn open(to: Uri, bytes: Arc<ByteCounters>) -> std::io::Result<TokioIo<Self>> {
        let stream = TcpStream::connect((to.host().unwrap_or_default(), to.port_u16().unwrap_or(80))).await?;
        stream.set_nodelay(true)?;
        Ok(TokioIo::new(Self { stream, bytes }))
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let done = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        self.bytes.read.fetch_add((buf.filled().len() - before) as u64, Ordering::Relaxed);
        Poll::Ready(done)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        let done = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        self.bytes.written.fetch_add(done.as_ref().map_or(0, |n| *n as u64), Ordering::Relaxed);
        Poll::Ready(done)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
