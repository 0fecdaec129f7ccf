//! Tracks the other servers: membership from the store, their edges, and their clock offsets. A member that does not
//! respond is reported as unreachable.

use crate::cluster::{fitness, wire};
use anyhow::bail;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_api::ServerLine;
use tidegate_controller::{Input, Now};
use tidegate_domain::{Millis, Mono, Wall};
use tidegate_proto::v1::{
    PeerCertificate, PeerDnsServer, PeerEdge, PeerRoute, PeerSaveError, ServerHealth, ServerRow, UpdatesReply,
    UpdatesRequest,
};
use tidegate_readiness::control_plane::{ComponentHealth, Server};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{NodeStatus, Progress, StreamSummary};

/// Member list polls (one per second) without renewal after which an unreachable server counts as gone. Failed polls do
/// not count, and a server cut off from the store may still serve its edges.
const MISSED_POLLS_GONE: u32 = 5;
/// Polls without renewal after which its row is deleted.
const MISSED_POLLS_DELETE: u32 = 60;
/// A server is unreachable, and its edges unknown, after this long without a response.
const UNREACHABLE_AFTER: Millis = Millis(2_000);

/// The result of processing one response.
#[derive(Debug, Default)]
pub(crate) struct PeerUpdate {
    /// Inputs for the controller.
    pub(crate) inputs: Vec<Input>,
    /// More updates are already waiting.
    pub(crate) more: bool,
    /// The server was unreachable before this response.
    pub(crate) recovered: bool,
}

/// The edges of other servers, by whether they have acknowledged a generation. An edge is listed once for each stream.
#[derive(Debug, Default)]
pub(crate) struct RemoteProgress<'a> {
    /// Sorted.
    acked: Vec<&'a str>,
    pub(crate) outstanding: Vec<&'a str>,
}

impl RemoteProgress<'_> {
    /// An edge that is moving has streams at two servers, and an acknowledgement at either counts.
    pub(crate) fn has_acked(&self, node: &str) -> bool {
        self.acked.binary_search(&node).is_ok()
    }
}

#[derive(Debug, Default)]
struct PeerState {
    row: ServerRow,
    /// Store revision of the row. `missed` counts the polls since it last changed.
    written: u64,
    missed: u32,
    /// Since when the store has had a later layout than it knows.
    shut_out_since: Option<Mono>,
    /// Time of its last response.
    last_seen: Option<Mono>,
    /// Reason it is unreachable; empty if it is reachable.
    why_not: String,
    /// Identifies its process, and the last update received from that process.
    process: u64,
    last: u64,
    /// Identifies the process, because stream numbers restart with every start.
    process_id: Arc<str>,
    /// Edge state by stream, with the time it was reported.
    edges: BTreeMap<u64, (Mono, PeerEdge)>,
    generation: u64,
    routes: Vec<PeerRoute>,
    dns_servers: Vec<PeerDnsServer>,
    certificates: Vec<PeerCertificate>,
    save_errors: Vec<PeerSaveError>,
    /// When it last served the same generation as this server.
    in_sync_at: Mono,
    clock_offset: Option<ClockOffset>,
}

#[derive(Debug, Clone, Copy)]
struct ClockOffset {
    /// The other server's clock minus this server's.
    ahead_ms: i64,
    /// The margin of error, which is half the round trip.
    error_ms: u64,
    /// The other server's clock at `measured`. Unlike the offset, it stays true if this server's clock jumps.
    wall: Wall,
    measured: Mono,
}

impl PeerState {
    fn is_live(&self, now: Mono) -> bool {
        self.missed < MISSED_POLLS_GONE || self.is_reachable(now)
    }
    fn is_reachable(&self, now: Mono) -> bool {
        self.last_seen.is_some_and(|at| now.since(at) < UNREACHABLE_AFTER)
    }

    /// Applies its edge updates and returns any new NACKs.
    fn edges(&mut self, response: &mut UpdatesReply, now: Mono) -> Vec<Input> {
        let is_snapshot = response.whole || response.process != self.process;
        // A snapshot replaces all edges. The old ones are still needed to recognise NACKs that were reported before,
        // unless the server has restarted, which gives their stream numbers to other edges.
        let mut before = if is_snapshot { std::mem::take(&mut self.edges) } else { BTreeMap::new() };
        if response.process != self.process {
            before.clear();
        }
        let mut nacks = Vec::new();
        for edge in std::mem::take(&mut response.edges) {
            let previous = self.edges.get(&edge.stream).or_else(|| before.get(&edge.stream));
            let previous_types = previous.map_or(&[][..], |(_, previous)| previous.types.as_slice());
            for status in &edge.types {
                let Some(generation) = status.nacked else { continue };
                let Some(kind) = TypeUrl::ALL.get(status.kind as usize) else { continue };
                let previous_status = previous_types.iter().find(|previous| previous.kind == status.kind);
                if previous_status.is_some_and(|previous| previous.nacked == Some(generation)) {
                    continue;
                }
                let node = edge.node.clone();
                let resource_type = kind.short().to_owned();
                nacks.push(Input::Nacked { node, resource_type, generation, message: status.message.clone() });
            }
            self.edges.insert(edge.stream, (now, edge));
        }
        for stream in &response.gone {
            self.edges.remove(stream);
        }
        nacks
    }
}

/// All other servers, by name.
#[derive(Debug, Default)]
pub(crate) struct PeerTable(BTreeMap<String, PeerState>);

impl PeerTable {
    /// Updates membership from the other servers' rows and their store revisions. Returns the rows to delete.
    pub(crate) fn update_members(&mut self, rows: Vec<(u64, ServerRow)>, now: Mono) -> Vec<(String, u64)> {
        let listed: BTreeSet<&str> = rows.iter().map(|(_, row)| row.name.as_str()).collect();
        self.0.retain(|name, _| listed.contains(name.as_str()));
        for (written, row) in rows {
            let other = self.0.entry(row.name.clone()).or_default();
            other.missed = if other.written == written { other.missed.saturating_add(1) } else { 0 };
            other.written = written;
            other.row = row;
        }
        let long_dead = self.0.iter().filter(|(_, peer)| peer.missed >= MISSED_POLLS_DELETE && !peer.is_reachable(now));
        long_dead.map(|(name, peer)| (name.clone(), peer.written)).collect()
    }

    /// Marks the servers that can never lead on a store with the layout `of_store`.
    pub(crate) fn mark_shut_out(&mut self, of_store: u32, now: Mono) {
        for peer in self.0.values_mut() {
            let since = peer.shut_out_since.unwrap_or(now);
            peer.shut_out_since = (peer.row.layout < of_store).then_some(since);
        }
    }

    /// Whether the row of `name` that the revision `written` stored has not been renewed for so long that its server is
    /// down or cut off from the store.
    pub(crate) fn has_lapsed(&self, name: &str, written: u64) -> bool {
        self.0.get(name).is_some_and(|peer| peer.written == written && peer.missed >= MISSED_POLLS_GONE)
    }

    /// Names and gRPC addresses of live servers.
    pub(crate) fn live(&self, now: Mono) -> BTreeSet<(String, String)> {
        self.0
            .iter()
            .filter(|(_, peer)| peer.is_live(now))
            .map(|(name, peer)| (name.clone(), peer.row.grpc.clone()))
            .collect()
    }

    /// The gRPC address of each listed server, live or not, by name.
    pub(crate) fn addresses(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(name, peer)| (name.clone(), peer.row.grpc.clone())).collect()
    }

    /// The next request to send to a server.
    pub(crate) fn next_request(&self, name: &str) -> UpdatesRequest {
        let (after, process) = self.0.get(name).map_or((0, 0), |peer| (peer.last, peer.process));
        UpdatesRequest { format: wire::FORMAT, after, process, clock: None }
    }

    /// Applies the response of `name` to a request sent at `sent_at`. Half the round trip is added to the ages in it.
    /// `generation` is the one this server serves.
    pub(crate) fn apply_response(
        &mut self,
        name: &str,
        mut response: UpdatesReply,
        generation: u64,
        sent_at: Now,
        now: Now,
    ) -> anyhow::Result<PeerUpdate> {
        let Some(other) = self.0.get_mut(name) else { return Ok(PeerUpdate::default()) };
        if response.name != name {
            let found = &response.name;
            let at = &other.row.grpc;
            bail!("{at} leads to {found}: start {name} with an --xds-url that other servers can reach");
        }
        let loads = wire::loads(&response)?;
        let round_trip = now.mono.since(sent_at.mono).0;
        let answered = sent_at.mono + Millis(round_trip / 2);
        if response.process != other.process {
            other.process_id = format!("{name} {}", response.process).into();
        }
        let mut inputs = other.edges(&mut response, answered);
        inputs.extend(loads.into_iter().map(|(age, load)| {
            let at = Mono(answered.0.saturating_sub(age.0.saturating_mul(1_000_000)));
            Input::RemoteLoad { server: Arc::clone(&other.process_id), at, load }
        }));
        let answered_wall = sent_at.wall + Millis(round_trip / 2);
        let ahead_ms = response.wall_ms.saturating_sub(answered_wall.0);
        other.clock_offset = Some(ClockOffset {
            ahead_ms,
            error_ms: round_trip / 2 + 1,
            wall: Wall(response.wall_ms),
            measured: answered,
        });
        other.process = response.process;
        other.last = response.last;
        other.generation = response.generation;
        if response.generation == generation || other.last_seen.is_none() {
            other.in_sync_at = now.mono;
        }
        other.last_seen = Some(now.mono);
        other.routes = response.routes;
        other.dns_servers = response.dns_servers;
        other.certificates = response.certificates;
        other.save_errors = response.save_errors;
        let recovered = !std::mem::take(&mut other.why_not).is_empty();
        Ok(PeerUpdate { inputs, more: response.more, recovered })
    }

    /// Records a failed request. Returns true if the server was reachable before.
    pub(crate) fn mark_unreachable(&mut self, name: &str, why: String) -> bool {
        let Some(other) = self.0.get_mut(name) else { return false };
        std::mem::replace(&mut other.why_not, why).is_empty()
    }

    fn reachable(&self, now: Mono) -> impl Iterator<Item = (&String, &PeerState)> {
        self.0.iter().filter(move |(_, peer)| peer.is_reachable(now))
    }

    /// The present system time of each live server; `None` for one that is unreachable.
    pub(crate) fn clocks(&self, now: Mono) -> Vec<Option<Wall>> {
        let clock = |peer: &PeerState| {
            let offset = peer.clock_offset?;
            peer.is_reachable(now).then(|| offset.wall + now.since(offset.measured))
        };
        self.0.values().filter(|peer| peer.is_live(now)).map(clock).collect()
    }

    /// The generations served by reachable servers.
    pub(crate) fn generations(&self, now: Mono) -> impl Iterator<Item = u64> {
        self.reachable(now).map(|(_, peer)| peer.generation)
    }

    /// The database routes of reachable servers, with each server's name.
    pub(crate) fn routes(&self, now: Mono) -> Vec<(String, PeerRoute)> {
        self.reachable(now)
            .flat_map(|(name, peer)| peer.routes.iter().map(|route| (name.clone(), route.clone())))
            .collect()
    }

    /// The DNS servers of reachable servers, with each server's name.
    pub(crate) fn dns_servers(&self, now: Mono) -> Vec<(String, PeerDnsServer)> {
        self.reachable(now)
            .flat_map(|(name, peer)| peer.dns_servers.iter().map(|stream| (name.clone(), stream.clone())))
            .collect()
    }

    /// The listeners' certificates that the proxies of reachable servers report.
    pub(crate) fn listener_certificates(&self, now: Mono) -> Vec<PeerCertificate> {
        self.reachable(now).flat_map(|(_, peer)| peer.certificates.iter().cloned()).collect()
    }

    /// The proxies of reachable servers that cannot save their state.
    pub(crate) fn save_errors(&self, now: Mono) -> Vec<PeerSaveError> {
        self.reachable(now).flat_map(|(_, peer)| peer.save_errors.iter().cloned()).collect()
    }

    /// The edge count of each live server; `None` if any is unreachable or serves a generation other than `generation`.
    pub(crate) fn shares(&self, generation: u64, now: Mono) -> Option<Vec<usize>> {
        let share =
            |peer: &PeerState| (peer.is_reachable(now) && peer.generation == generation).then_some(peer.edges.len());
        self.0.values().filter(|peer| peer.is_live(now)).map(share).collect()
    }

    /// Live servers that are unreachable.
    pub(crate) fn unreachable(&self, now: Mono) -> Vec<String> {
        self.0
            .iter()
            .filter(|(_, peer)| peer.is_live(now) && !peer.is_reachable(now))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Total number of edges at reachable servers.
    pub(crate) fn count(&self, now: Mono) -> usize {
        self.reachable(now).map(|(_, peer)| peer.edges.len()).sum()
    }

    /// The edges of reachable servers, with each server's name.
    pub(crate) fn nodes(&self, now: Mono) -> Vec<(String, NodeStatus)> {
        let edges = self.reachable(now).flat_map(|(name, peer)| peer.edges.values().map(move |edge| (name, edge)));
        edges.map(|(name, (at, edge))| (name.clone(), wire::node(&wire::aged(edge, now.since(*at))))).collect()
    }

    /// Calls `visit` for each edge stream of reachable servers, in the order of [`Self::nodes`].
    pub(crate) fn for_each_stream(&self, now: Mono, mut visit: impl FnMut(StreamSummary<'_>)) {
        for (at, edge) in self.reachable(now).flat_map(|(_, peer)| peer.edges.values()) {
            visit(wire::summary(edge, now.since(*at)));
        }
    }

    /// How far the edges of reachable servers are with `generation`.
    pub(crate) fn remote_progress(&self, generation: u64, now: Mono) -> RemoteProgress<'_> {
        let mut remote = RemoteProgress::default();
        for (_, edge) in self.reachable(now).flat_map(|(_, peer)| peer.edges.values()) {
            if edge.types.is_empty() {
                continue;
            }
            if edge.types.iter().all(|t| t.synced.is_some_and(|synced| synced >= generation)) {
                remote.acked.push(edge.node.as_str());
            } else {
                remote.outstanding.push(edge.node.as_str());
            }
        }
        remote.acked.sort_unstable();
        remote
    }

    /// Adds other servers' edges to this server's acknowledgement progress.
    pub(crate) fn progress(&self, mut own: Progress, generation: u64, now: Mono) -> Progress {
        let remote = self.remote_progress(generation, now);
        own.acked += remote.acked.len();
        own.outstanding.extend(remote.outstanding.iter().map(|node| (*node).to_owned()));
        own.outstanding.retain(|node| !remote.has_acked(node));
        own.outstanding.sort();
        own.outstanding.dedup();

        own
    }

    /// Each server, with whether it could lead. `own` is this server's health.
    pub(crate) fn servers(&self, own: &ServerHealth, now: Mono) -> Vec<Server> {
        let mut servers = Vec::new();
        for (name, peer) in &self.0 {
            let health = peer.row.health.as_ref();
            // A server that answers but cannot write to the store could not lead either.
            let condition = if peer.missed >= MISSED_POLLS_GONE {
                // The list is read once a second, so the fault began `missed` seconds ago.
                let since = Mono(now.0.saturating_sub(u64::from(peer.missed) * 1_000_000_000));
                ComponentHealth::broken("it is down, or cannot write to the store", since)
            } else if let Some(since) = peer.shut_out_since {
                ComponentHealth::broken("it runs an earlier release, which cannot lead on this store", since)
            } else if peer.is_reachable(now) {
                fitness::condition(health, own, now)
            } else {
                ComponentHealth::Unknown("this server cannot reach it".to_owned())
            };
            servers.push(fitness::server(name, &peer.row.grpc, health, condition));
        }
        servers
    }

    /// One API line per server.
    pub(crate) fn lines(&self, now: Mono) -> Vec<ServerLine> {
        let line = |(name, peer): (&String, &PeerState)| {
            let reachable = peer.is_reachable(now);
            let (state, why_not) = if reachable {
                ("alive", "")
            } else if !peer.is_live(now) {
                ("silent", "it has not renewed its member list entry in the store for 5 s")
            } else if peer.why_not.is_empty() {
                ("unheard", "not contacted yet")
            } else {
                ("unheard", peer.why_not.as_str())
            };
            ServerLine {
                name: name.clone(),
                api: peer.row.api.clone(),
                version: peer.row.version.clone(),
                is_leader: false,
                state: state.to_owned(),
                why_not: why_not.to_owned(),
                edges: if reachable { u32::try_from(peer.edges.len()).unwrap_or(u32::MAX) } else { 0 },
                generation: peer.generation,
                diverged_ms: if reachable { now.since(peer.in_sync_at).0 } else { 0 },
                ahead_ms: if reachable { peer.clock_offset.map(|offset| offset.ahead_ms) } else { None },
                ahead_error_ms: peer.clock_offset.map_or(0, |offset| offset.error_ms),
            }
        };
        self.0.iter().map(line).collect()
    }
}
