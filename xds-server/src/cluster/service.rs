//! Peer I/O: renews and reads the member list, serves updates to other servers, and polls theirs.
//!
//! All connections to peers go through [`ServerDialer`]. Reports are only pulled, and only from addresses in the
//! store. With certificates, only servers may read updates.

use crate::cluster::duplicate_name::DuplicateNameDetector;
use crate::cluster::edges;
use crate::cluster::fitness;
use crate::cluster::follow::FollowerState;
use crate::cluster::handshakes::ProberHandshakes;
use crate::cluster::progress::GenerationProgress;
use crate::cluster::rebalance::{EdgeRebalancer, REBALANCE_PERIOD};
use crate::cluster::report_relay::ReportRelay;
use crate::cluster::requests::RemoteRequests;
use crate::cluster::table::{PeerTable, PeerUpdate};
use crate::cluster::updates::UpdateLog;
use crate::cluster::wire::FORMAT;
use crate::runtime::clock::earlier;
use crate::runtime::lock;
use crate::runtime::server_client::{ServerDialer, status_message};
use anyhow::{Result, anyhow, bail};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::skew::ComponentInfo;
use tidegate_api::{EdgeLine, ServerLine};
use tidegate_controller::{
    CanaryEdgeState, CanaryPlan, ConnectedEdge, ConnectedEdges, Controller, Input, LoadEvent, Now, ServerIdentity, keys,
};
use tidegate_domain::{Millis, Mono, Wall};
use tidegate_identity::{ComponentRole, Identity, expect, is_local_address};
use tidegate_proto::v1::server_news_client::ServerNewsClient;
use tidegate_proto::v1::server_news_server::{ServerNews, ServerNewsServer};
use tidegate_proto::v1::{
    PeerCertificate, PeerDnsServer, PeerRoute, PeerSaveError, RequestRow, ServerHealth, ServerRow, UpdatesReply,
    UpdatesRequest,
};
use tidegate_readiness::control_plane::Server;
use tidegate_store::{Condition, Op, Store, StoreError, Txn};
use tidegate_translate::subsets::base_variant;
use tidegate_xds::server::{Engine, FreshnessBound, LagDetector, NodeStatus, PeerInfo, StreamSummary};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// Interval between renewals and reads of the member list.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between polls of each other server.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Poll timeout. The first response contains all edges.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum response size in bytes.
const RESPONSE_MAX: usize = 64 << 20;
/// Maximum batches of other servers' request counts that wait to be taken. Further ones are dropped.
const REMOTE_REQUESTS_MAX: usize = 32_768;

/// This server's name, addresses and credentials.
#[derive(Debug, Clone)]
pub struct LocalServer {
    /// Unique among the servers of a store.
    pub name: String,
    /// Advertised URL of the operator API, such as `http://10.0.0.1:8400`.
    pub api: String,
    /// Advertised gRPC URL.
    pub grpc: String,
    /// The identity presented to other servers; `None` for plaintext.
    pub identity: Option<Arc<Identity>>,
    /// Allows plaintext to servers on other hosts.
    pub insecure_plaintext: bool,
}

impl LocalServer {
    fn dialer(&self) -> ServerDialer {
        ServerDialer { identity: self.identity.clone(), insecure_plaintext: self.insecure_plaintext }
    }
}

/// This server's view of the servers that share its store. A single server has one too, with no peers.
#[derive(Debug)]
pub struct Peers {
    me: LocalServer,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) engine: Engine,
    clock: fn() -> Now,
    updates: Mutex<OwnUpdates>,
    others: Mutex<PeerTable>,
    remote_requests: Mutex<Vec<RemoteRequests>>,
    /// See [`tidegate_controller::Model::lost_groups`].
    lost_groups: Mutex<BTreeSet<String>>,
    /// Handshakes from probers.
    pub handshakes: Arc<ProberHandshakes>,
    pub(crate) report_relay: ReportRelay,
    behind: Mutex<LagDetector>,
    /// Whether this server is persistently behind, for services other than xDS.
    is_behind: watch::Sender<bool>,
    rebalance: Mutex<EdgeRebalancer>,
    duplicate_name: Mutex<DuplicateNameDetector>,
    /// Published in this server's member list entry. `None` until it is first observed.
    health: Mutex<Option<ServerHealth>>,
    /// Whether this server has left the member list.
    left: Mutex<bool>,
    pub(crate) followed: FollowerState,
}

/// The updates that other servers poll from this one.
#[derive(Debug)]
struct OwnUpdates {
    log: UpdateLog,
    /// The engine's change count when the log's edges were last refreshed.
    refreshed_at: Option<u64>,
}

fn key(name: &str) -> String {
    format!("{}{name}", keys::SERVERS)
}

impl Peers {
    /// Creates the peer state of a server that serves edges through `engine`. Starts no tasks.
    #[must_use]
    pub fn new(me: LocalServer, store: Arc<dyn Store>, engine: Engine, clock: fn() -> Now) -> Self {
        if store.is_shared() {
            engine.confirm_freshness(FreshnessBound::default());
            for (url, flag) in [(&me.api, "--api-url"), (&me.grpc, "--xds-url")] {
                if is_local_address(url) {
                    tracing::warn!("this server advertises {url}, which other hosts cannot reach; set {flag}");
                }
            }
        }
        // The start time identifies this process, so that other servers notice a restart.
        let process = u64::try_from(clock().wall.0).unwrap_or(0);
        Self {
            updates: Mutex::new(OwnUpdates { log: UpdateLog::new(me.name.clone(), process), refreshed_at: None }),
            me,
            store,
            engine,
            clock,
            others: Mutex::default(),
            remote_requests: Mutex::default(),
            lost_groups: Mutex::default(),
            handshakes: Arc::default(),
            report_relay: ReportRelay::default(),
            behind: Mutex::default(),
            is_behind: watch::Sender::new(false),
            rebalance: Mutex::default(),
            duplicate_name: Mutex::default(),
            health: Mutex::default(),
            left: Mutex::default(),
            followed: FollowerState::default(),
        }
    }

    /// Creates the controller, with leader election if the store is shared.
    #[must_use]
    pub fn controller(&self) -> Controller {
        let LocalServer { name, api, .. } = self.me.clone();
        if self.store.is_shared() { Controller::clustered(ServerIdentity { name, api }) } else { Controller::new() }
    }

    /// Records a load report from one of this server's edges.
    pub fn record_load(&self, load: &LoadEvent) {
        if self.store.is_shared() {
            let load = load.clone();
            let now = (self.clock)().mono;
            lock(&self.updates).log.load(load, now);
        }
    }

    /// Offers other servers the requests that this server's proxies have reported since the last call.
    pub(crate) fn record_requests(&self, rows: Vec<RequestRow>) {
        if self.store.is_shared() && !rows.is_empty() {
            let now = (self.clock)().mono;
            lock(&self.updates).log.requests(rows, now);
        }
    }

    /// Takes the request counts that have arrived from other servers.
    pub(crate) fn take_remote_requests(&self) -> Vec<RemoteRequests> {
        std::mem::take(&mut *lock(&self.remote_requests))
    }

    /// The live servers that do not answer.
    pub(crate) fn unreachable_servers(&self) -> Vec<String> {
        lock(&self.others).unreachable((self.clock)().mono)
    }

    /// Sets the database routes reported to other servers.
    pub fn set_routes(&self, routes: Vec<PeerRoute>) {
        lock(&self.updates).log.routes = routes;
    }

    /// The database routes of reachable servers, with each server's name.
    #[must_use]
    pub fn routes_elsewhere(&self) -> Vec<(String, PeerRoute)> {
        lock(&self.others).routes((self.clock)().mono)
    }

    /// Sets the DNS servers that are connected to this server. Call it whenever one connects, answers or leaves.
    pub fn set_dns_servers(&self, streams: Vec<PeerDnsServer>) {
        lock(&self.updates).log.dns_servers = streams;
    }

    /// The DNS servers that are connected to this and all reachable servers, with each server's name.
    #[must_use]
    pub fn dns_streams(&self) -> Vec<(String, PeerDnsServer)> {
        let own = lock(&self.updates).log.dns_servers.clone();
        let elsewhere = lock(&self.others).dns_servers((self.clock)().mono);
        own.into_iter().map(|stream| (self.me.name.clone(), stream)).chain(elsewhere).collect()
    }

    /// The generation that each connected DNS server has acknowledged, by `dns-server NAME`. It has a stream to
    /// each server that it knows, and the newest acknowledgement counts.
    #[must_use]
    pub fn dns_generations(&self) -> BTreeMap<String, u64> {
        let mut generations: BTreeMap<String, u64> = BTreeMap::new();
        for (_, stream) in self.dns_streams() {
            let acked = generations.entry(format!("dns-server {}", stream.name)).or_default();
            *acked = stream.acked.max(*acked);
        }
        generations
    }

    /// Sets or clears the expiry that a load report stream reports for its proxy's listeners.
    pub fn set_listener_certificate(&self, stream: u64, certificate: Option<PeerCertificate>) {
        let mut updates = lock(&self.updates);
        match certificate {
            Some(certificate) => updates.log.certificates.insert(stream, certificate),
            None => updates.log.certificates.remove(&stream),
        };
    }

    /// The listeners' certificates that expire first, at this and all reachable servers.
    #[must_use]
    pub fn listener_certificates(&self) -> Vec<PeerCertificate> {
        let mut all = lock(&self.updates).log.earliest_certificates();
        all.extend(lock(&self.others).listener_certificates((self.clock)().mono));
        all
    }

    /// Sets or clears the reason for which the proxy of a load report stream cannot save its state.
    pub fn set_save_error(&self, stream: u64, error: Option<PeerSaveError>) {
        let mut updates = lock(&self.updates);
        match error {
            Some(error) => updates.log.save_errors.insert(stream, error),
            None => updates.log.save_errors.remove(&stream),
        };
    }

    /// The proxies that cannot save their state, at this and all reachable servers.
    #[must_use]
    pub fn save_errors(&self) -> Vec<PeerSaveError> {
        let mut all: Vec<PeerSaveError> = lock(&self.updates).log.save_errors.values().cloned().collect();
        all.extend(lock(&self.others).save_errors((self.clock)().mono));
        all
    }

    /// Sets the client groups whose edges are not waited for.
    pub fn set_lost_groups(&self, groups: &BTreeSet<String>) {
        lock(&self.lost_groups).clone_from(groups);
    }

    /// The edges of lost groups. Their streams look open until a keepalive fails.
    fn lost_edges(&self) -> BTreeSet<String> {
        let groups = lock(&self.lost_groups).clone();
        if groups.is_empty() {
            return BTreeSet::new();
        }
        let mut lost = BTreeSet::new();
        self.for_each_stream(|stream| {
            if groups.contains(stream.region) {
                lost.insert(stream.node.to_owned());
            }
        });
        lost
    }

    /// Calls `visit` for each stream of [`Self::nodes`], without copying it. Locks are held meanwhile, so `visit` must
    /// be brief and must call neither `self` nor the engine.
    pub(crate) fn for_each_stream(&self, mut visit: impl FnMut(StreamSummary<'_>)) {
        self.engine.for_each_stream(&mut visit);
        lock(&self.others).for_each_stream((self.clock)().mono, visit);
    }

    /// All edge streams at reachable servers, with each server's name; this server's first.
    #[must_use]
    pub fn nodes(&self) -> Vec<(String, NodeStatus)> {
        let own = self.engine.nodes().into_iter().filter(|n| n.connected).map(|n| (self.me.name.clone(), n));
        own.chain(lock(&self.others).nodes((self.clock)().mono)).collect()
    }

    /// One API line per edge stream, relative to the committed generation.
    #[must_use]
    pub fn edge_lines(&self, generation: u64) -> Vec<EdgeLine> {
        self.nodes().into_iter().map(|(server, node)| edges::line(server, &node, generation)).collect()
    }

    /// The latest generation published here or by a reachable server; 0 if none.
    pub(crate) fn latest_published(&self) -> u64 {
        let elsewhere = lock(&self.others).generations((self.clock)().mono).max();
        elsewhere.max(self.engine.tag()).unwrap_or(0)
    }

    /// Number of edges connected to this and all reachable servers.
    #[must_use]
    pub fn edges(&self) -> usize {
        self.engine.connected() + lock(&self.others).count((self.clock)().mono)
    }

    /// The connected edges, except those of lost groups, and the unreachable servers.
    #[must_use]
    pub fn connected(&self) -> ConnectedEdges {
        let lost = self.lost_edges();
        let mut edges = BTreeSet::new();
        self.for_each_stream(|stream| {
            if !lost.contains(stream.node) {
                edges.insert(stream.node.to_owned());
            }
        });
        ConnectedEdges { edges, unreachable_servers: self.unreachable_servers() }
    }

    /// The edges that have acknowledged the whole published generation and so can run a canary.
    #[must_use]
    pub fn canary_candidates(&self) -> Vec<ConnectedEdge> {
        let tag = self.engine.tag();
        let is_synced = |n: &NodeStatus| !n.types.is_empty() && n.types.iter().all(|t| t.synced_tag == tag);
        let connected = |(server, n): (String, NodeStatus)| {
            let remote = server != self.me.name;
            let profile =
                base_variant(n.variant.as_str()).split_once('/').map_or("", |(_, profile)| profile).to_owned();
            let has_own_routes = n.types.iter().all(|subscribed| subscribed.type_url != tidegate_xds::TypeUrl::Lds);
            ConnectedEdge { name: n.node.id.clone(), group: n.node.region.clone(), profile, has_own_routes, remote }
        };
        self.nodes().into_iter().filter(|(_, n)| is_synced(n)).map(connected).collect()
    }

    /// The canary edge's status; `None` if it has not responded yet.
    #[must_use]
    pub fn canary_status(&self, canary: &CanaryPlan) -> Option<CanaryEdgeState> {
        let nodes = self.nodes();
        let Some((_, edge)) = nodes.iter().find(|(_, n)| n.node.id == canary.edge) else {
            return Some(CanaryEdgeState::Disconnected);
        };
        // The edge's variant must be the canary's, or one below it. The slashes make it a match of whole segments.
        let is_served = format!("{}/", edge.variant.as_str()).starts_with(&format!("{}/", canary.variant()));
        let has_all = is_served && edge.types.iter().all(|t| t.synced_tag.is_some());
        has_all.then_some(CanaryEdgeState::Acked)
    }

    /// Acknowledgement progress of a generation across this and all reachable servers. DNS servers are waited for like
    /// edges, but are not counted as edges. The edges of lost groups are not waited for.
    #[must_use]
    pub fn progress(&self, generation: u64) -> GenerationProgress {
        let own = self.engine.acked_by_all(generation);
        let mut progress = lock(&self.others).progress(own, generation, (self.clock)().mono);
        let lost = self.lost_edges();
        progress.outstanding.retain(|edge| !lost.contains(edge));
        let behind = self.dns_generations().into_iter().filter(|(_, acked)| *acked < generation);
        GenerationProgress::new(progress, behind.map(|(name, _)| name))
    }

    /// [`Self::progress`], if it is complete. This is polled after each publication, so it does not list the edges
    /// while one is still awaited.
    pub(crate) fn complete_progress(&self, generation: u64) -> Option<GenerationProgress> {
        if self.awaits_an_edge(generation) {
            return None;
        }
        let progress = self.progress(generation);
        progress.is_complete().then_some(progress)
    }

    fn awaits_an_edge(&self, generation: u64) -> bool {
        let lost = self.lost_edges();
        let others = lock(&self.others);
        let remote = others.remote_progress(generation, (self.clock)().mono);
        let is_awaited = |node: &str| !lost.contains(node) && !remote.has_acked(node);
        remote.outstanding.iter().copied().any(is_awaited) || self.engine.any_outstanding(generation, is_awaited)
    }

    /// Redirects edges while other servers serve a newer generation that does not arrive here.
    fn check_lag(&self) {
        let Some(own) = self.engine.tag() else { return };
        let now = (self.clock)().mono;
        let mut behind = lock(&self.behind);
        let reading = self.followed.reading.load(Ordering::Relaxed);
        let served = behind.update(own, lock(&self.others).generations(now), reading, Duration::from_nanos(now.0));
        self.engine.set_peer_generation(served);
        let changed = self.is_behind.send_if_modified(|is_behind| {
            let was_behind = replace(is_behind, served.lag_persists);
            was_behind != served.lag_persists
        });
        if !changed {
            return;
        }
        if served.lag_persists {
            let newest = served.tag;
            let edges = self.engine.connected();
            tracing::warn!(own, newest, edges, "this server is behind another one: redirecting clients");
        } else {
            tracing::info!(own, "this server has caught up: accepting edges again");
        }
    }

    /// Whether this server is persistently behind, so that probers should also move. Always false if no other server is
    /// reachable.
    #[must_use]
    pub fn is_behind(&self) -> watch::Receiver<bool> {
        self.is_behind.subscribe()
    }

    /// Sheds edges if this server has more than its share.
    fn rebalance(&self) {
        let Some(generation) = self.engine.tag() else { return };
        let now = (self.clock)().mono;
        let own = self.engine.connected();
        let others = lock(&self.others).shares(generation, now);
        // The rebalancer lists the streams only when it starts a round, so this logs each round once.
        let mut starts_round = false;
        let streams = || {
            starts_round = true;
            let open = self.engine.nodes().into_iter().filter(|n| n.connected);
            open.map(|n| (n.stream, n.node.id.clone())).collect()
        };
        let closing = lock(&self.rebalance).update(own, others.as_deref(), now, streams);
        if starts_round && !closing.is_empty() {
            tracing::info!(own, ?others, closing = closing.len(), "rebalancing edges to servers that have fewer");
        }
        self.engine.rebalance(closing, Duration::from_millis(REBALANCE_PERIOD.0));
    }

    /// One API line per server, this one first; empty for a single server. `leader` is the leader's name.
    #[must_use]
    pub fn lines(&self, leader: &str) -> Vec<ServerLine> {
        if !self.store.is_shared() {
            return Vec::new();
        }
        let own = ServerLine {
            name: self.me.name.clone(),
            api: self.me.api.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            is_leader: false,
            state: "alive".to_owned(),
            why_not: String::new(),
            edges: u32::try_from(self.engine.connected()).unwrap_or(u32::MAX),
            generation: self.engine.tag().unwrap_or(0),
            diverged_ms: 0,
            ahead_ms: Some(0),
            ahead_error_ms: 0,
        };
        let others = lock(&self.others).lines((self.clock)().mono);
        let all = std::iter::once(own).chain(others);
        all.map(|line| ServerLine { is_leader: line.name == leader, ..line }).collect()
    }

    /// The gRPC address of each other server in the member list, live or not, by name.
    pub(crate) fn listed_addresses(&self) -> BTreeMap<String, String> {
        lock(&self.others).addresses()
    }

    /// Sets the health reported to other servers.
    pub(crate) fn set_health(&self, health: ServerHealth) {
        *lock(&self.health) = Some(health);
    }

    /// This server and the listed ones, each with whether it could lead. Empty until the health is set.
    pub(crate) fn servers(&self, now: Mono) -> Vec<Server> {
        let Some(health) = lock(&self.health).clone() else { return Vec::new() };
        let condition = fitness::condition(Some(&health), &health, now);
        let mut servers = vec![fitness::server(&self.me.name, &self.me.grpc, Some(&health), condition)];
        servers.extend(lock(&self.others).servers(&health, now));
        servers
    }

    /// This server, other live servers, and probers with a recent handshake.
    #[must_use]
    pub fn components(&self) -> Vec<ComponentInfo> {
        let now = (self.clock)().mono;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let own = ComponentInfo { name: self.me.name.clone(), version, ahead: Some((0, 0)) };
        let others = lock(&self.others).lines(now).into_iter().filter(|line| line.state != "silent");
        let servers = std::iter::once(own).chain(others.map(|line| ComponentInfo::from(&line)));
        servers.chain(self.handshakes.components(now)).collect()
    }

    /// The present system time of each other live server; `None` for one that is unreachable.
    #[must_use]
    pub fn clocks(&self) -> Vec<Option<Wall>> {
        lock(&self.others).clocks((self.clock)().mono)
    }

    /// The gRPC service that other servers poll.
    #[must_use]
    pub fn service(self: &Arc<Self>) -> ServerNewsServer<Self> {
        ServerNewsServer::from_arc(Arc::clone(self))
    }

    /// Renews this server's row as incarnation `start`, reads the member list, and deletes long-dead rows. If an older
    /// live server has the same name, leaves the list and returns that server's row.
    pub(crate) fn renew_membership(&self, start: u64) -> Result<Option<ServerRow>, StoreError> {
        let mut left = lock(&self.left);
        if *left {
            return Ok(None);
        }
        let LocalServer { name, api, grpc, .. } = self.me.clone();
        let own = key(&name);
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let wall_ms = (self.clock)().wall.0;
        let (_, rows) = self.store.range(keys::SERVERS)?;
        let mut own_row = None;
        let mut others = Vec::new();
        for (key, stored) in rows {
            let Ok(row) = ServerRow::decode(stored.value.as_slice()) else { continue };
            if key == own {
                own_row = Some((stored.modified, row));
            } else {
                others.push((stored.modified, row));
            }
        }
        if lock(&self.duplicate_name).must_exit(start, own_row.as_ref().map(|(written, row)| (*written, row))) {
            *left = true;
            return Ok(own_row.map(|(_, row)| row));
        }
        let health = lock(&self.health).clone();
        let row = ServerRow { name, api, grpc, version, wall_ms, layout: keys::CURRENT_LAYOUT, start, health };
        // Write even if the store is nearly full, because unlisted servers are not polled.
        let committed = self.store.txn(Txn::of(vec![Op::put(own, row.encode_to_vec())]).urgent())?;
        lock(&self.duplicate_name).record_write(committed.revision);
        // The layout matters only beside an older server, so the others are spared this read.
        let has_older = others.iter().any(|(_, row)| row.layout < keys::CURRENT_LAYOUT);
        let layout = if has_older { self.stored_layout()? } else { keys::CURRENT_LAYOUT };
        let now = (self.clock)().mono;
        let gone = lock(&self.others).update_members(others, now);
        lock(&self.others).mark_shut_out(layout, now);
        for (name, written) in gone {
            let key = key(&name);
            let condition = Condition::Modified(written);
            self.store.txn(Txn::of(vec![Op::delete(key.clone())]).when(key, condition))?;
        }
        Ok(None)
    }

    fn stored_layout(&self) -> Result<u32, StoreError> {
        let row = self.store.get(keys::LAYOUT)?;
        let bytes = row.and_then(|row| row.value.as_slice().try_into().ok());
        Ok(bytes.map_or(0, u32::from_be_bytes))
    }

    /// The names of the servers that know only an earlier layout and still use the store. Blocks.
    ///
    /// The list is read again, so a server that has just left is not waited for, and one that has just joined or
    /// returned is.
    pub(super) fn older_servers(&self) -> Result<Vec<String>, StoreError> {
        let (_, rows) = self.store.range(keys::SERVERS)?;
        let others = lock(&self.others);
        let mut older = Vec::new();
        for (_, stored) in rows {
            let Ok(row) = ServerRow::decode(stored.value.as_slice()) else { continue };
            if row.layout < keys::CURRENT_LAYOUT && !others.has_lapsed(&row.name, stored.modified) {
                older.push(row.name);
            }
        }
        Ok(older)
    }

    /// Removes this server's row at shutdown, so that others need not wait for it to time out.
    pub(crate) fn leave(&self) -> Result<(), StoreError> {
        let has_already_left = replace(&mut *lock(&self.left), true);
        if has_already_left {
            return Ok(());
        }
        self.store.txn(Txn::of(vec![Op::delete(key(&self.me.name))])).map(|_| ())
    }

    /// Maintains the member list and polls all live servers. Load reports go to `loads` and are dropped if it is full;
    /// NACKs go to `inputs`. `start` is this process's incarnation, higher than all earlier ones.
    ///
    /// Fails if another server has the same name, because the edges of both would go unreported.
    pub async fn run(
        self: Arc<Self>,
        start: u64,
        loads: mpsc::Sender<Input>,
        inputs: mpsc::Sender<Input>,
    ) -> Result<()> {
        let mut pollers: BTreeMap<(String, String), AbortHandle> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        let mut ticks = interval(MEMBERSHIP_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.check_lag();
            self.rebalance();
            let me = Arc::clone(&self);
            match tokio::task::spawn_blocking(move || me.renew_membership(start)).await {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(other))) => {
                    bail!("{} is already running at {}: choose another --name", other.name, other.api)
                }
                // Other tasks already warn about an unavailable store.
                Ok(Err(error)) => tracing::debug!("cannot update the member list: {error}"),
                Err(_) => return Ok(()),
            }
            let live: BTreeSet<(String, String)> = lock(&self.others).live((self.clock)().mono);
            pollers.extract_if(.., |server, _| !live.contains(server)).for_each(|(_, task)| task.abort());
            for server in live {
                pollers.entry(server).or_insert_with_key(|(name, address)| {
                    let name = name.clone();
                    let address = address.clone();
                    tasks.spawn(Arc::clone(&self).poll_peer(name, address, loads.clone(), inputs.clone()))
                });
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn poll_peer(
        self: Arc<Self>,
        name: String,
        address: String,
        loads: mpsc::Sender<Input>,
        inputs: mpsc::Sender<Input>,
    ) {
        let mark_unreachable = |why: String| {
            if lock(&self.others).mark_unreachable(&name, why.clone()) {
                tracing::warn!(server = name, why, "server unreachable: its edges' reports are missing here");
            }
        };
        let endpoint = match self.me.dialer().endpoint(&address) {
            Ok(endpoint) => endpoint,
            Err(error) => return mark_unreachable(error.to_string()),
        };
        let mut client = None;
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let update = timeout(POLL_TIMEOUT, self.poll_once(&name, &endpoint, &mut client)).await;
            let update = update.unwrap_or_else(|_| Err(anyhow!("no answer within {POLL_TIMEOUT:?}")));
            self.check_lag();
            let update = match update {
                Ok(update) => update,
                Err(why) => {
                    mark_unreachable(why.to_string());
                    continue;
                }
            };
            if update.recovered {
                tracing::info!(server = name, "server reachable again");
            }
            for input in update.inputs {
                if !matches!(input, Input::Nacked { .. }) {
                    // Drop if full: the next report arrives within a second.
                    let _ = loads.try_send(input);
                } else if inputs.send(input).await.is_err() {
                    return;
                }
            }
            if update.more {
                ticks.reset_immediately();
            }
        }
    }

    /// Polls once. A failed connection is dropped, so that the next one uses the current certificates.
    async fn poll_once(
        &self,
        name: &str,
        endpoint: &Endpoint,
        client: &mut Option<ServerNewsClient<Channel>>,
    ) -> Result<PeerUpdate> {
        let mut connected = match client.take() {
            Some(client) => client,
            None => {
                let channel = self.me.dialer().connect(endpoint.clone()).await?;
                ServerNewsClient::new(channel).max_decoding_message_size(RESPONSE_MAX)
            }
        };
        let mut request = lock(&self.others).next_request(name);
        request.clock = self.report_relay.own_clock();
        let sent_at = (self.clock)();
        let answer = connected.news(request).await.map_err(|status| anyhow!(status_message(&status)))?;
        let mut response = answer.into_inner();
        *client = Some(connected);
        for envelope in std::mem::take(&mut response.envelopes) {
            self.report_relay.receive(envelope);
        }
        let generation = self.engine.tag().unwrap_or(0);
        let requests = std::mem::take(&mut response.requests);
        let update = lock(&self.others).apply_response(name, response, generation, sent_at, (self.clock)())?;
        let mut waiting = lock(&self.remote_requests);
        for batch in requests {
            waiting.push(RemoteRequests { at: earlier(sent_at.mono, Millis(batch.age_ms)), rows: batch.rows });
        }
        waiting.truncate(REMOTE_REQUESTS_MAX);
        Ok(update)
    }
}

#[tonic::async_trait]
impl ServerNews for Peers {
    async fn news(&self, request: Request<UpdatesRequest>) -> Result<Response<UpdatesReply>, Status> {
        let proven = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.as_deref());
        expect(proven, ComponentRole::Server, None).map_err(|e| Status::permission_denied(e.to_string()))?;
        let request = request.into_inner();
        if request.format != FORMAT {
            let why = format!("unsupported message version {}; this server uses {FORMAT}", request.format);
            return Err(Status::invalid_argument(why));
        }
        let mut updates = lock(&self.updates);
        let changes = self.engine.changes();
        if updates.refreshed_at != Some(changes) {
            updates.log.edges(&self.engine.nodes(), (self.clock)().mono);
            updates.refreshed_at = Some(changes);
        }
        let response = updates.log.respond(&request, self.engine.tag().unwrap_or(0), (self.clock)());
        let now = (self.clock)().mono;
        let envelopes = request.clock.map(|poller| self.report_relay.collect(poller, now)).unwrap_or_default();
        Ok(Response::new(UpdatesReply { counts_requests: true, envelopes, ..response }))
    }
}
