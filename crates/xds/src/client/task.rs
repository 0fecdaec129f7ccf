//! The client's I/O task: tonic connections, failover and backoff. It retries forever; while all servers are down, the
//! caller keeps its current configuration.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::state::{AdsClientState, NodeIdentity, Update, UpdateToken};
use crate::TypeUrl;

/// Maximum requests queued for a server that is not reading. Beyond this the connection is treated as dead.
const REQUESTS_MAX: usize = 256;

/// Result of a connection attempt: a channel, or an error whose message includes its causes.
pub type Connecting = Pin<Box<dyn Future<Output = Result<Channel, Box<dyn std::error::Error + Send + Sync>>> + Send>>;

/// Connector. Called for every connection, so certificates can be rotated between connections.
#[derive(Clone)]
pub struct Connect(Arc<dyn Fn(Endpoint) -> Connecting + Send + Sync>);

impl Connect {
    pub fn new(connector: impl Fn(Endpoint) -> Connecting + Send + Sync + 'static) -> Self {
        Self(Arc::new(connector))
    }

    pub(super) fn to(&self, endpoint: Endpoint) -> Connecting {
        (self.0)(endpoint)
    }
}

impl Default for Connect {
    /// Connects without TLS.
    fn default() -> Self {
        Self::new(|endpoint| {
            Box::pin(async move { endpoint.connect().await.map_err(|error| error_text(&error).into()) })
        })
    }
}

impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connect")
    }
}

#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// Server addresses (`http://host:port` or `https://…`), at least one. Tried in an order derived from the node id.
    pub servers: Vec<String>,
    /// Start with the first server. Otherwise the node id picks the first, which spreads clients across all servers.
    pub from_first: bool,
    pub node: NodeIdentity,
    /// Initial subscriptions: names, or `*`.
    pub subscriptions: Vec<(TypeUrl, Vec<String>)>,
    /// Resources accepted by an earlier run and still held: type → name → version.
    pub known: BTreeMap<TypeUrl, BTreeMap<String, String>>,
    /// Connector. Plaintext by default.
    pub connect: Connect,
    /// Timeout for one attempt to connect and open the stream.
    pub connect_timeout: Duration,
    /// HTTP/2 PING interval and timeout, to detect a hung server.
    pub keepalive: Duration,
    /// Initial backoff after every server has failed; doubles, with jitter. After a stream that delivered responses,
    /// the delay is uniform between zero and three times this.
    pub backoff_min: Duration,
    /// Maximum backoff.
    pub backoff_max: Duration,
    /// Maximum response size, in bytes.
    pub response_bytes_max: usize,
    /// Capacity of the event queue. While it is full, nothing is read from the server.
    pub events_max: usize,
    /// ACK every update automatically and discard its content, keeping names and versions. Lets a load generator run
    /// thousands of clients on one runtime.
    pub light: bool,
}

impl ClientConfig {
    #[must_use]
    pub fn new(servers: Vec<String>, node: NodeIdentity) -> Self {
        Self {
            servers,
            node,
            from_first: false,
            subscriptions: Vec::new(),
            known: BTreeMap::new(),
            connect: Connect::default(),
            // Matches the shipped Envoy bootstrap: a hung server is abandoned after 2 to 4 s.
            connect_timeout: Duration::from_secs(1),
            keepalive: Duration::from_secs(2),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(5),
            // Above the largest resource that a server publishes.
            response_bytes_max: 1_025 << 20,
            events_max: 64,
            light: false,
        }
    }

    pub(super) fn backoff(&self) -> ExponentialBuilder {
        let delays = ExponentialBuilder::default().with_min_delay(self.backoff_min).with_max_delay(self.backoff_max);
        delays.without_max_times().with_jitter()
    }
}

/// Error creating or using a client. Retrying with the same configuration fails again.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("no server address is configured")]
    NoServer,
    #[error("server address {address}: {reason}")]
    Address { address: String, reason: String },
    /// The client's task has ended.
    #[error("the client has ended")]
    Ended,
}

/// Event delivered to the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientEvent {
    /// A stream was established.
    Connected {
        server: String,
        /// Connection number, starting at 1.
        connection: u64,
    },
    /// A stream ended, or an attempt failed. The next attempt is under way.
    Disconnected {
        server: String,
        /// Error message from the server or the transport.
        reason: String,
    },
    /// A response. Answer it with [`AdsClient::ack`] or [`AdsClient::nack`], unless `light` is set.
    Update(Update),
}

#[derive(Debug)]
enum Command {
    Subscribe(TypeUrl, Vec<String>),
    Unsubscribe(TypeUrl, Vec<String>),
    Answer(UpdateToken, Option<String>),
    NackPartial(UpdateToken, BTreeSet<String>, String),
    Leave(u64, String),
}

/// The caller's handle. When the last clone is dropped, the client ends.
#[derive(Debug, Clone)]
pub struct AdsClient {
    commands: mpsc::Sender<Command>,
}

impl AdsClient {
    /// Returns the client handle, its event receiver and its task, which the caller must run. Fails on an invalid
    /// address.
    pub fn new(mut config: ClientConfig) -> Result<(Self, mpsc::Receiver<ClientEvent>, ClientTask), ClientError> {
        if config.servers.is_empty() {
            return Err(ClientError::NoServer);
        }
        if !config.from_first {
            let first = first_server_index(&config.node.id, config.servers.len());
            config.servers.rotate_left(first);
        }
        shuffle(&config.node.id, &mut config.servers[1..]);
        let endpoints = config.servers.iter().map(|address| endpoint(address, &config)).collect::<Result<_, _>>()?;
        let (commands, commands_rx) = mpsc::channel(64);
        let (events, events_rx) = mpsc::channel(config.events_max.max(1));
        let mut state = AdsClientState::new(config.node.clone());
        for (type_url, known) in &config.known {
            state.seed(*type_url, known.clone());
        }
        for (type_url, names) in &config.subscriptions {
            state.subscribe(*type_url, names);
        }
        let task = ClientTask {
            config,
            endpoints,
            state,
            commands: commands_rx,
            events,
            queue: VecDeque::new(),
            requests: None,
            leaving: None,
        };
        Ok((Self { commands }, events_rx, task))
    }

    /// [`AdsClient::new`], with the task spawned; the caller joins or aborts it.
    pub fn spawn(config: ClientConfig) -> Result<(Self, mpsc::Receiver<ClientEvent>, JoinHandle<()>), ClientError> {
        let (client, events, task) = Self::new(config)?;
        Ok((client, events, tokio::spawn(task.run())))
    }

    async fn send(&self, command: Command) -> Result<(), ClientError> {
        self.commands.send(command).await.map_err(|_| ClientError::Ended)
    }

    /// Subscribes to more names (`*` for all) of a type.
    pub async fn subscribe(&self, type_url: TypeUrl, names: Vec<String>) -> Result<(), ClientError> {
        self.send(Command::Subscribe(type_url, names)).await
    }

    /// Unsubscribes from names of a type.
    pub async fn unsubscribe(&self, type_url: TypeUrl, names: Vec<String>) -> Result<(), ClientError> {
        self.send(Command::Unsubscribe(type_url, names)).await
    }

    /// Accepts the update.
    pub async fn ack(&self, token: &UpdateToken) -> Result<(), ClientError> {
        self.send(Command::Answer(token.clone(), None)).await
    }

    /// Rejects the update. The reason is shown to operators.
    pub async fn nack(&self, token: &UpdateToken, reason: &str) -> Result<(), ClientError> {
        self.send(Command::Answer(token.clone(), Some(reason.to_owned()))).await
    }

    /// Rejects the resources in `rejected` and accepts the rest. The reason must name each rejected resource.
    pub async fn nack_partial(
        &self,
        token: &UpdateToken,
        rejected: BTreeSet<String>,
        reason: &str,
    ) -> Result<(), ClientError> {
        self.send(Command::NackPartial(token.clone(), rejected, reason.to_owned())).await
    }

    /// Closes the connection once queued requests are sent, and tries the next server. Use it when nothing from this
    /// server is usable. Counts as a failed attempt, so the backoff grows.
    pub async fn leave(&self, token: &UpdateToken, reason: &str) -> Result<(), ClientError> {
        self.send(Command::Leave(token.connection, reason.to_owned())).await
    }
}

/// Index of the first server that `node` tries. Stable across restarts.
fn first_server_index(node: &str, servers: usize) -> usize {
    // FNV-1a's high bits barely depend on the last bytes, which is where edge names differ, so mix further.
    let hash = node.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3));
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    mixed as usize % servers.max(1)
}

/// Shuffles the servers per node (Fisher–Yates), so the clients of a failed server spread across all the others.
fn shuffle(node: &str, servers: &mut [String]) {
    for last in (1..servers.len()).rev() {
        servers.swap(last, first_server_index(&format!("{last} {node}"), last + 1));
    }
}

pub(super) fn endpoint(address: &str, config: &ClientConfig) -> Result<Endpoint, ClientError> {
    let invalid = |reason: String| ClientError::Address { address: address.to_owned(), reason };
    let endpoint = Endpoint::from_shared(address.to_owned()).map_err(|e| invalid(e.to_string()))?;
    let endpoint = endpoint.connect_timeout(config.connect_timeout).tcp_nodelay(true).keep_alive_while_idle(true);
    Ok(endpoint.http2_keep_alive_interval(config.keepalive).keep_alive_timeout(config.keepalive))
}

/// The caller dropped its handle or its receiver.
struct CallerGone;

/// The client's background task. Start it with [`ClientTask::run`].
#[derive(Debug)]
pub struct ClientTask {
    config: ClientConfig,
    endpoints: Vec<Endpoint>,
    state: AdsClientState,
    commands: mpsc::Receiver<Command>,
    events: mpsc::Sender<ClientEvent>,
    /// Events not yet delivered to the caller. While any are queued, nothing is read from the server.
    queue: VecDeque<ClientEvent>,
    requests: Option<mpsc::Sender<DeltaDiscoveryRequest>>,
    leaving: Option<Leaving>,
}

/// The caller's request to leave the current server.
#[derive(Debug, Clone)]
struct Leaving {
    reason: String,
    /// The server has until then to read the remaining requests.
    deadline: Instant,
}

impl ClientTask {
    /// Runs until the caller drops its handles or its receiver.
    pub async fn run(mut self) {
        let backoff = self.config.backoff();
        let mut delays = backoff.build();
        let mut server = 0;
        let mut failed = 0;
        loop {
            let Ok(got_response) = self.connection(server).await else { return };
            server = (server + 1) % self.endpoints.len();
            if got_response {
                // A stream that closes after delivering responses is not an error (gRPC A57), but a failed server's
                // clients must not all reach the next server at once.
                delays = backoff.build();
                failed = 0;
            } else {
                failed += 1;
            }
            // After a failure the next server is tried at once, until every one has failed.
            if got_response || failed % self.endpoints.len() == 0 {
                let pause = delays.next().unwrap_or(self.config.backoff_max);
                // The first delay is `backoff_min` plus up to the same again in jitter. After a working stream only the
                // jitter is used, which spreads the clients over zero to three times `backoff_min`.
                let jitter = pause.saturating_sub(self.config.backoff_min);
                let pause = if got_response { jitter * 3 } else { pause.min(self.config.backoff_max) };
                if self.serve_caller_during(sleep(pause)).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Runs one connection until it ends. Returns whether it delivered any response.
    async fn connection(&mut self, server: usize) -> Result<bool, CallerGone> {
        let address = self.config.servers[server].clone();
        let endpoint = self.endpoints[server].clone();
        let limit = self.config.connect_timeout;
        let connecting = timeout(limit, self.config.connect.to(endpoint));
        let channel = match self.serve_caller_during(connecting).await? {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return self.disconnected(address, &error.to_string()).map(|()| false),
            Err(_) => return self.disconnected(address, "timed out while connecting").map(|()| false),
        };
        let (requests, outgoing) = mpsc::channel(REQUESTS_MAX);
        let opening = self.state.on_connected();
        self.requests = Some(requests);
        for request in opening {
            self.request(Some(request));
        }
        let mut rpc =
            AggregatedDiscoveryServiceClient::new(channel).max_decoding_message_size(self.config.response_bytes_max);
        let call = async move { timeout(limit, rpc.delta_aggregated_resources(ReceiverStream::new(outgoing))).await };
        let (got_response, reason) = match self.serve_caller_during(call).await? {
            Err(_) => (false, "timed out while opening the stream".to_owned()),
            Ok(Err(status)) => (false, status_text(&status)),
            Ok(Ok(response)) => self.stream(&address, response.into_inner()).await?,
        };
        self.requests = None;
        self.leaving = None;
        self.state.on_disconnected();
        self.disconnected(address, &reason)?;
        Ok(got_response)
    }

    /// Runs an open stream until it ends. Returns whether it delivered any response, and why it ended.
    async fn stream(
        &mut self,
        address: &str,
        mut responses: Streaming<DeltaDiscoveryResponse>,
    ) -> Result<(bool, String), CallerGone> {
        let connection = self.state.connection();
        self.queue.push_back(ClientEvent::Connected { server: address.to_owned(), connection });
        let events = self.events.clone();
        let mut got_response = false;
        // Leaving counts as a failed attempt, even if the server had responded.
        let left = |leaving: Option<Leaving>| Ok((false, leaving.map(|leaving| leaving.reason).unwrap_or_default()));
        loop {
            let leaving = self.leaving.clone();
            let leave_deadline = leaving.as_ref().map_or_else(Instant::now, |leaving| leaving.deadline);
            if self.requests.is_none() && leaving.is_none() {
                return Ok((got_response, "the server stopped reading requests".to_owned()));
            }
            tokio::select! {
                command = self.commands.recv() => self.command(command)?,
                () = sleep_until(leave_deadline), if leaving.is_some() => return left(leaving),
                permit = events.reserve(), if !self.queue.is_empty() => self.deliver(permit.map_err(|_| CallerGone)?),
                message = responses.message(), if self.queue.is_empty() => match message {
                    // The request stream is closed. The server reads what remains and then closes the response stream.
                    Ok(Some(_)) if leaving.is_some() => {}
                    Ok(None) | Err(_) if leaving.is_some() => return left(leaving),
                    Ok(Some(response)) => {
                        got_response = true;
                        self.response(response);
                    }
                    Ok(None) => return Ok((got_response, "the server closed the stream".to_owned())),
                    Err(status) => return Ok((got_response, status_text(&status))),
                },
            }
        }
    }

    /// Passes the oldest queued event to the caller.
    fn deliver(&mut self, permit: mpsc::Permit<'_, ClientEvent>) {
        if let Some(event) = self.queue.pop_front() {
            permit.send(event);
        }
    }

    fn response(&mut self, response: DeltaDiscoveryResponse) {
        let light = self.config.light;
        let Some(update) = self.state.on_response(response, !light) else { return };
        if light {
            let answer = self.state.answer(&update.token, None);
            self.request(answer);
        }
        self.queue.push_back(ClientEvent::Update(update));
    }

    fn disconnected(&mut self, server: String, reason: &str) -> Result<(), CallerGone> {
        tracing::debug!(server, reason, "xDS stream ended");
        // While the caller is not reading events, keep only the latest failure.
        if matches!(self.queue.back(), Some(ClientEvent::Disconnected { .. })) {
            self.queue.pop_back();
        }
        self.queue.push_back(ClientEvent::Disconnected { server, reason: reason.to_owned() });
        if self.events.is_closed() { Err(CallerGone) } else { Ok(()) }
    }

    /// Awaits `work` while still handling commands and delivering events.
    async fn serve_caller_during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, CallerGone> {
        tokio::pin!(work);
        let events = self.events.clone();
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                command = self.commands.recv() => self.command(command)?,
                permit = events.reserve(), if !self.queue.is_empty() => self.deliver(permit.map_err(|_| CallerGone)?),
            }
        }
    }

    fn command(&mut self, command: Option<Command>) -> Result<(), CallerGone> {
        let request = match command.ok_or(CallerGone)? {
            Command::Subscribe(type_url, names) => self.state.subscribe(type_url, &names),
            Command::Unsubscribe(type_url, names) => self.state.unsubscribe(type_url, &names),
            Command::Answer(token, rejection) => self.state.answer(&token, rejection),
            Command::NackPartial(token, rejected, reason) => self.state.nack_partial(&token, &rejected, reason),
            Command::Leave(connection, reason) => {
                if connection == self.state.connection() && self.requests.is_some() {
                    // Dropping the sender closes the request stream once the queued requests are sent.
                    self.requests = None;
                    self.leaving = Some(Leaving { reason, deadline: Instant::now() + self.config.connect_timeout });
                }
                return Ok(());
            }
        };
        self.request(request);
        Ok(())
    }

    fn request(&mut self, request: Option<DeltaDiscoveryRequest>) {
        let Some(request) = request else { return };
        if self.leaving.is_some() {
            return;
        }
        let sent = self.requests.as_ref().is_some_and(|r| r.try_send(request).is_ok());
        if !sent {
            // Losing a request would lose a subscription: start over instead.
            self.requests = None;
        }
    }
}

/// Formats a status with its source chain, which is the only explanation a broken connection gives.
pub(super) fn status_text(status: &tonic::Status) -> String {
    let text = format!("{:?}: {}", status.code(), status.message());
    let Some(cause) = std::error::Error::source(status) else { return text };
    format!("{text}: {}", error_text(cause))
}

fn error_text(error: &dyn std::error::Error) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
