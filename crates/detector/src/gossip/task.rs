//! The I/O task that runs a [`Node`] on a socket and a clock. It ends when its [`Handle`] is dropped.
//!
//! Queues are bounded. Datagrams the socket cannot take and outputs the program does not read are dropped and counted;
//! a report is repeated within a second, and [`Snapshot::members`] is always current. The task also accepts and closes
//! TCP connections on the gossip port as a reachability check. It checks the keyring file every two seconds and on
//! SIGHUP, and keeps the old keys if the file is invalid.

use crate::gossip::counters::Counters;
use crate::gossip::events::{Config, Effect, Event, GossipOutput, MemberInfo};
use crate::gossip::identity::Role;
use crate::gossip::keyring::{KeyFile, Keyring, KeyringError};
use crate::gossip::lifeguard::{CONFIRM_ATTEMPTS, CONFIRM_WITHIN};
use crate::gossip::node::Node;
use crate::gossip::report::OwnReport;
use crate::gossip::seal::{DropReason, MAX_DATAGRAM};
use crate::gossip::server_clocks::own_clock;
use crate::gossip::signature::Signing;
use crate::gossip::verifier::SignatureStatus;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_domain::{Mono, Name};
use tidegate_proto::v1::ServerClock;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

/// Command queue capacity. Senders wait when it is full.
const COMMANDS: usize = 16;
/// Output queue capacity. Further outputs are dropped and counted.
const OUTPUTS: usize = 1024;
/// Capacity of the queue from the [`EnvelopePort`]. Further inputs are dropped; newer ones follow within a second.
const PORT_INPUTS: usize = 1024;
/// Datagrams handled before polling the other inputs.
const BATCH: usize = 64;
/// TCP connections accepted per snapshot refresh. The rest wait in the listen backlog.
const ACCEPTS: usize = 256;
/// Maximum concurrent TCP checks. Further ones are skipped, and their suspicions simply expire.
const CONFIRMS_MAX: usize = 64;
/// Attempts to find a port that is free for both UDP and TCP.
const BIND_ATTEMPTS: usize = 32;
/// Snapshot refresh interval. The refresh happens on the next event.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter refresh interval after a membership change, which the server's control loop waits for.
const MEMBERS_REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks of the keyring file.
const KEYRING_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A monotonic clock shared by a node and its I/O task.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);
impl Clock {
    /// Starts at one second, so that [`Mono`] is never zero.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now() - Duration::from_secs(1))
    }
    #[must_use]
    pub fn now(&self) -> Mono {
        Mono(u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }
    fn instant(&self, at: Mono) -> Instant {
        self.0 + Duration::from_nanos(at.0)
    }
}

/// The node's state, refreshed about every second and sooner on membership changes.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// Members that are up or suspect.
    pub members: Vec<MemberInfo>,
    pub counters: Counters,
    /// Outputs dropped because the program did not fetch them.
    pub outputs_dropped: u64,
    /// [`Node::is_locally_degraded`].
    pub locally_degraded: bool,
    /// [`Node::signatures`].
    pub signatures: BTreeMap<Name, SignatureStatus>,
    /// [`Node::requires_signatures`].
    pub requires_signatures: bool,
}

#[derive(Debug)]
enum Command {
    Seeds(Vec<SocketAddr>),
    Leave(oneshot::Sender<()>),
}

#[derive(Debug)]
enum PortInput {
    Envelope(Vec<u8>),
    ServerClock(ServerClock),
}

/// Connects a node to the gRPC path for reports. A prober sends its envelopes, and records the clocks with which servers
/// answer. No method blocks.
#[derive(Debug, Clone)]
pub struct EnvelopePort {
    salt: u32,
    clock: Clock,
    inputs: mpsc::Sender<PortInput>,
    newest: watch::Receiver<Vec<u8>>,
}

impl EnvelopePort {
    /// A prober's newest sealed envelope. It first changes with the first report.
    #[must_use]
    pub fn envelopes(&self) -> watch::Receiver<Vec<u8>> {
        self.newest.clone()
    }

    /// Makes a prober date and sign its next reports for this server.
    pub fn record_server_clock(&self, clock: ServerClock) {
        let _ = self.inputs.try_send(PortInput::ServerClock(clock));
    }

    /// A server's own clock.
    #[must_use]
    pub fn server_clock(&self) -> ServerClock {
        own_clock(self.salt, self.clock.now())
    }

    /// Hands a sealed envelope to a server's node. If its report counts, it appears among the outputs.
    pub fn receive(&self, envelope: Vec<u8>) {
        let _ = self.inputs.try_send(PortInput::Envelope(envelope));
    }
}

/// The program's handle to the task. Dropping it stops the task without notifying peers; [`Handle::leave`] shuts down
/// gracefully.
#[derive(Debug)]
pub struct Handle {
    commands: mpsc::Sender<Command>,
    report: watch::Sender<Option<OwnReport>>,
    snapshot: watch::Receiver<Snapshot>,
    port: EnvelopePort,
}

impl Handle {
    #[must_use]
    pub fn envelope_port(&self) -> EnvelopePort {
        self.port.clone()
    }
    /// Sets the report to publish, replacing any pending one. Never blocks.
    pub fn publish_report(&self, report: OwnReport) {
        self.report.send_replace(Some(report));
    }
    /// Replaces the seeds. Does nothing when the task has ended.
    pub async fn set_seeds(&self, seeds: Vec<SocketAddr>) {
        let _ = self.commands.send(Command::Seeds(seeds)).await;
    }
    /// Members and counters, up to about a second old. Membership changes show within 250 ms.
    #[must_use]
    pub fn snapshot(&self) -> watch::Receiver<Snapshot> {
        self.snapshot.clone()
    }
    /// Notifies peers that this node is leaving, and ends the task.
    pub async fn leave(self) {
        let (done, gone) = oneshot::channel();
        if self.commands.send(Command::Leave(done)).await.is_ok() {
            let _ = gone.await;
        }
    }
}

#[derive(Debug)]
pub struct GossipOptions {
    /// Name of the vantage or server, unique in the fleet.
    pub name: Name,
    /// [`Config::incarnation`].
    pub incarnation: u64,
    /// Where to listen.
    pub bind: SocketAddr,
    /// The address peers use, if different from `bind`.
    pub advertise: Option<SocketAddr>,
    /// [`Config::seeds`].
    pub seeds: Vec<SocketAddr>,
    /// The keyring file and its keys.
    pub keys: (KeyFile, Keyring),
    pub role: Role,
    pub signing: Signing,
}

/// Failure to start gossip. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address cannot be bound; another program may be using it.
    #[error("cannot bind gossip port {address}")]
    Bind { address: SocketAddr, source: std::io::Error },
    /// The advertised address is unspecified or has port 0.
    #[error("peers cannot reach gossip address {address}: pass --advertise ip:port")]
    Unreachable { address: SocketAddr },
    #[error("the system's random source failed")]
    NoRandomness,
}

/// A running node.
#[derive(Debug)]
pub struct RunningGossip {
    pub handle: Handle,
    /// Reports and membership changes.
    pub outputs: mpsc::Receiver<GossipOutput>,
    /// Ends after [`Handle::leave`], or when the handle is dropped.
    pub task: JoinHandle<()>,
    /// The address peers use.
    pub advertise: SocketAddr,
}

/// Binds the socket and runs a node on it. Must be called within a tokio runtime.
pub async fn start(start: GossipOptions, clock: Clock) -> Result<RunningGossip, StartError> {
    let GossipOptions { name, incarnation, bind, advertise, seeds, keys: (file, keyring), role, signing } = start;
    let refused = |source| StartError::Bind { address: bind, source };
    let ports = Ports::bind(bind).await.map_err(refused)?;
    let advertise = advertise.map_or_else(|| ports.socket.local_addr(), Ok).map_err(refused)?;
    if advertise.ip().is_unspecified() || advertise.port() == 0 {
        return Err(StartError::Unreachable { address: advertise });
    }
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).map_err(|_| StartError::NoRandomness)?;
    let wall_ms = wall_ms();
    let node = Node::new(Config { name, incarnation, wall_ms, advertise, seeds, keyring, role, seed }, clock.now());
    let (handle, outputs, task) = spawn(node.with_signing(signing), ports, clock, Some(file));
    Ok(RunningGossip { handle, outputs, task, advertise })
}

/// The wall clock in milliseconds since 1970.
fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    u64::try_from(since).unwrap_or(u64::MAX)
}

/// The gossip port: a UDP socket, and a TCP listener that peers use to check a suspicion.
#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) socket: UdpSocket,
    pub(crate) listener: Option<TcpListener>,
}

impl Ports {
    /// Binds both to `address`. Port 0 picks one that is free for both. With an explicit port, UDP alone is enough.
    pub(crate) async fn bind(address: SocketAddr) -> std::io::Result<Self> {
        let mut attempts_left = if address.port() == 0 { BIND_ATTEMPTS } else { 1 };
        loop {
            attempts_left -= 1;
            let socket = UdpSocket::bind(address).await?;
            // The port is free for UDP but may be in use for TCP.
            match listen(&socket) {
                Ok(listener) => return Ok(Self { socket, listener: Some(listener) }),
                Err(error) if attempts_left == 0 => {
                    tracing::warn!(%error, "cannot listen on TCP on the gossip port: peers that suspect this node cannot check it directly");
                    return Ok(Self { socket, listener: None });
                }
                Err(_) => {}
            }
        }
    }
}

/// Runs `node` on `ports` and returns its handle, outputs and task. `clock` must be the one the node was created with.
/// `keys` is the keyring file to watch, if any. Must be called within a tokio runtime.
#[must_use]
pub(crate) fn spawn(
    node: Node,
    ports: Ports,
    clock: Clock,
    keys: Option<KeyFile>,
) -> (Handle, mpsc::Receiver<GossipOutput>, JoinHandle<()>) {
    let (commands, command_in) = mpsc::channel(COMMANDS);
    let (outputs, output_in) = mpsc::channel(OUTPUTS);
    let (report, report_in) = watch::channel(None);
    let (snapshot_out, snapshot) = watch::channel(Snapshot::default());
    let (key_out, keyrings) = mpsc::channel(1);
    let mut watcher = JoinSet::new();
    if let Some(file) = keys {
        watcher.spawn(watch_keyring(file, key_out));
    }
    let Ports { socket, listener } = ports;
    let (inputs, port_inputs) = mpsc::channel(PORT_INPUTS);
    let (envelope_out, newest) = watch::channel(Vec::new());
    let port = EnvelopePort { salt: node.salt(), clock, inputs, newest };
    let task = Task {
        node,
        port_inputs,
        envelope_out,
        socket,
        clock,
        outputs,
        snapshot_out,
        outputs_dropped: 0,
        members_changed: false,
        listener,
        accepts_left: ACCEPTS,
        confirms: JoinSet::new(),
        keyrings,
        _watcher: watcher,
    };
    let joined = tokio::spawn(task.run(command_in, report_in));
    (Handle { commands, report, snapshot, port }, output_in, joined)
}

/// Watches the keyring file while polled, and checks it at once on SIGHUP.
async fn watch_keyring(file: KeyFile, to: mpsc::Sender<Result<Keyring, KeyringError>>) {
    let (wake, wakeups) = std::sync::mpsc::channel();
    let thread = std::thread::Builder::new().name("keyring".to_owned());
    if let Err(error) = thread.spawn(move || poll_keyring(file, &wakeups, &to)) {
        tracing::error!(%error, "cannot start the keyring watcher thread: keyring changes need a restart");
        return;
    }
    if let Ok(mut hangups) = signal(SignalKind::hangup()) {
        while hangups.recv().await.is_some() {
            if wake.send(()).is_err() {
                return;
            }
        }
    }
    // The thread stops when `wake` is dropped, so hold on to it even without signals.
    std::future::pending().await
}

/// Sends each new version of the keyring file until the channel closes. Runs in its own thread, so the node's task
/// neither blocks on disk nor wakes while nothing changes.
fn poll_keyring(
    mut file: KeyFile,
    wakeups: &std::sync::mpsc::Receiver<()>,
    to: &mpsc::Sender<Result<Keyring, KeyringError>>,
) {
    while wakeups.recv_timeout(KEYRING_POLL_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
        if let Some(read) = file.reload_if_changed()
            && to.blocking_send(read).is_err()
        {
            return;
        }
    }
}

fn listen(socket: &UdpSocket) -> std::io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(socket.local_addr()?)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Accepts one connection and closes it.
async fn accept(listener: Option<&TcpListener>) {
    match listener {
        Some(listener) => drop(listener.accept().await),
        None => std::future::pending().await,
    }
}

/// Whether the member accepts a TCP connection within the timeout. The first result decides, since a refusal means the
/// process is gone.
async fn accepts_connection(to: SocketAddr) -> bool {
    let mut attempts: JoinSet<bool> = JoinSet::new();
    for after in CONFIRM_ATTEMPTS {
        attempts.spawn(async move {
            tokio::time::sleep(Duration::from_millis(after.0)).await;
            TcpStream::connect(to).await.is_ok()
        });
    }
    let within = Duration::from_millis(CONFIRM_WITHIN.0);
    matches!(tokio::time::timeout(within, attempts.join_next()).await, Ok(Some(Ok(true))))
}

struct Task {
    node: Node,
    port_inputs: mpsc::Receiver<PortInput>,
    envelope_out: watch::Sender<Vec<u8>>,
    socket: UdpSocket,
    clock: Clock,
    outputs: mpsc::Sender<GossipOutput>,
    snapshot_out: watch::Sender<Snapshot>,
    outputs_dropped: u64,
    /// Whether membership has changed since the last snapshot.
    members_changed: bool,
    listener: Option<TcpListener>,
    accepts_left: usize,
    /// TCP checks in flight. Each yields its number, and whether the member was reached.
    confirms: JoinSet<(u64, bool)>,
    keyrings: mpsc::Receiver<Result<Keyring, KeyringError>>,
    /// Ends with the task.
    _watcher: JoinSet<()>,
}

impl Task {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>, mut report: watch::Receiver<Option<OwnReport>>) {
        // One extra byte, to detect oversized datagrams.
        let mut buffer = [0_u8; MAX_DATAGRAM + 1];
        let mut refreshed: Option<Instant> = None;
        loop {
            let deadline = self.node.next_deadline().map_or_else(Instant::now, |at| self.clock.instant(at));
            tokio::select! {
                command = commands.recv() => match command {
                    Some(Command::Seeds(seeds)) => self.step(Event::Seeds(seeds)),
                    Some(Command::Leave(done)) => {
                        self.leave().await;
                        let _ = done.send(());
                        return;
                    }
                    None => return,
                },
                Ok(()) = report.changed() => {
                    let newest = report.borrow_and_update().clone();
                    if let Some(newest) = newest {
                        self.step(Event::Publish(newest));
                    }
                }
                ready = self.socket.readable() => {
                    match ready {
                        Ok(()) => self.read(&mut buffer),
                        Err(error) => tracing::warn!(%error, "cannot poll the gossip socket"),
                    }
                }
                () = accept(self.listener.as_ref()), if self.accepts_left > 0 => self.accepts_left -= 1,
                Some(input) = self.port_inputs.recv() => self.port_input(input),
                Some(read) = self.keyrings.recv() => self.keyring(read),
                Some(Ok((number, reached))) = self.confirms.join_next() => {
                    self.step(Event::Confirmed { number, reached });
                }
                () = tokio::time::sleep_until(deadline) => self.step(Event::Tick),
            }
            let every = if self.members_changed { MEMBERS_REFRESH_INTERVAL } else { REFRESH_INTERVAL };
            if refreshed.is_none_or(|last| last.elapsed() >= every) {
                refreshed = Some(Instant::now());
                self.step(Event::Clock(wall_ms()));
                self.refresh_snapshot();
            }
        }
    }

    fn keyring(&mut self, read: Result<Keyring, KeyringError>) {
        match read {
            Ok(keyring) => {
                tracing::info!(keys = ?keyring, "keyring reloaded; encrypting with its first key");
                self.step(Event::Keyring(keyring));
            }
            Err(error) => {
                self.node.counters_mut().keyrings_refused += 1;
                tracing::error!(%error, "changed keyring rejected; keeping the previous keys");
            }
        }
    }

    fn refresh_snapshot(&mut self) {
        self.accepts_left = ACCEPTS;
        self.members_changed = false;
        let members = self.node.members();
        let counters = *self.node.counters();
        let locally_degraded = self.node.is_locally_degraded(self.clock.now());
        self.snapshot_out.send_replace(Snapshot {
            members,
            counters,
            outputs_dropped: self.outputs_dropped,
            locally_degraded,
            signatures: self.node.signatures(self.clock.now()),
            requires_signatures: self.node.requires_signatures(),
        });
    }

    fn read(&mut self, buffer: &mut [u8]) {
        for _ in 0..BATCH {
            match self.socket.try_recv_from(buffer) {
                Ok((length, from)) => self.step(Event::Datagram { from, bytes: &buffer[..length] }),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(error) => return tracing::debug!(%error, "cannot read from the gossip socket"),
            }
        }
    }

    fn port_input(&mut self, input: PortInput) {
        let now = self.clock.now();
        match input {
            PortInput::ServerClock(clock) => self.node.record_server_clock(clock, now),
            PortInput::Envelope(sealed) => {
                let delivery = self.node.receive_envelope(&sealed, now);
                self.perform(delivery);
            }
        }
    }

    fn step(&mut self, event: Event<'_>) {
        let effects = self.node.handle(event, self.clock.now());
        self.perform(effects);
        if let Some(envelope) = self.node.take_envelope() {
            self.envelope_out.send_replace(envelope);
        }
    }

    fn perform(&mut self, effects: impl IntoIterator<Item = Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { to, bytes } => {
                    if self.socket.try_send_to(&bytes, to).is_err() {
                        self.node.counters_mut().drop_one(DropReason::NotSent);
                    }
                }
                Effect::Confirm { to, number } => {
                    if self.confirms.len() < CONFIRMS_MAX {
                        self.confirms.spawn(async move { (number, accepts_connection(to).await) });
                    }
                }
                Effect::Output(output) => {
                    self.members_changed |= !matches!(output, GossipOutput::Report(_));
                    if let Err(mpsc::error::TrySendError::Full(_)) = self.outputs.try_send(output) {
                        self.outputs_dropped += 1;
                    }
                }
            }
        }
    }

    /// Waits for the socket when sending the final datagrams, since they will not be retransmitted.
    async fn leave(&mut self) {
        for effect in self.node.handle(Event::Leave, self.clock.now()) {
            if let Effect::Send { to, bytes } = effect {
                let _ = self.socket.send_to(&bytes, to).await;
            }
        }
    }
}
