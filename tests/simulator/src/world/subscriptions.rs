//! Connects the edges to several servers, and delivers plans and load reports between them.

use crate::check::terms::never_regresses;
use crate::edges::REPORT_LATENCY;
use crate::faults::{PathSource, PlannedFault};
use crate::scenario::FaultKind;
use crate::servers::ServerIoEvent;
use crate::subscribers::{EdgeEvent, EdgeEventKind, Offer};
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{ProcessEvent, World, WorldEvent};
use rand::RngExt;
use std::ops::Range;
use std::sync::Arc;
use tidegate_controller::{Input, LoadEvent};
use tidegate_domain::GroupIx;
use tidegate_xds::server::{FreshnessBound, Limits};

/// Connect timeout.
const CONNECT: Nanos = SECOND;
/// Time to give up on a silent server: a PING every two seconds, plus two for the reply.
const SILENT: Range<Nanos> = 2 * SECOND..4 * SECOND;
/// Time within which subscribers leave a server that has fallen behind.
const LEAVING: Nanos = SECOND / 2;
/// Servers exchange their edges' load reports ten times a second.
const LOAD_EXCHANGE: Nanos = 100 * MILLI;
/// Initial backoff between rounds over all servers. It doubles, plus up to this much jitter.
const PAUSE: Nanos = 100 * MILLI;
const PAUSE_MAX: Nanos = 2 * SECOND;

impl World {
    /// Connects every edge to its first server.
    pub(crate) fn subscribe(&mut self) {
        (0..self.subscribers.len()).for_each(|edge| self.connect(edge));
    }

    /// Schedules an event for an edge's current attempt.
    fn schedule_edge(&mut self, after: Nanos, edge: usize, what: EdgeEventKind) {
        let attempt = self.subscribers[edge].attempt;
        self.push(self.now + after, WorldEvent::Edge(EdgeEvent { edge, attempt, what }));
    }

    /// Whether a group's edges can reach a server's host.
    fn is_reachable(&self, group: GroupIx, server: usize) -> bool {
        let process = self.server_at() + server;
        let region = self.server_regions[server];
        let own = Some(PathSource::Group(group));
        let lost = |f: &PlannedFault| {
            f.active && f.fault.what == FaultKind::Path && f.side == own && f.target.has_region(&self.fleet, region)
        };
        let impairment = self.network.impairments[process];
        !impairment.mute && !impairment.deaf && !self.network.is_partitioned(process) && !self.faults.iter().any(lost)
    }

    /// Whether a server answers the edges of a group now.
    fn is_responsive(&self, group: GroupIx, server: usize) -> bool {
        self.processes[self.server_at() + server].paused == 0 && self.is_reachable(group, server)
    }

    fn connect(&mut self, edge: usize) {
        let client = &mut self.subscribers[edge];
        client.attempt += 1;
        let (group, server) = (self.edges.ids[edge].group, client.server());
        let has_plan = client.uses.is_some();
        let io = &self.servers[server].io;
        // A server that is behind turns away edges that already have a plan.
        let accepts = !(has_plan && io.elsewhere.lag_persists && io.is_behind());
        let listens = self.processes[self.server_at() + server].node.is_some() && io.loaded && accepts;
        match (self.is_reachable(group, server), listens, self.is_responsive(group, server)) {
            (true, false, _) => self.schedule_edge(2 * REPORT_LATENCY, edge, EdgeEventKind::Failed),
            (_, _, false) => self.schedule_edge(CONNECT, edge, EdgeEventKind::Failed),
            (_, _, true) => self.schedule_edge(3 * REPORT_LATENCY, edge, EdgeEventKind::Opened),
        }
    }

    /// Handles an event for an edge.
    pub(crate) fn handle_edge_event(&mut self, event: EdgeEvent) {
        let EdgeEvent { edge, attempt, what } = event;
        let client = &mut self.subscribers[edge];
        if client.attempt != attempt {
            return;
        }
        match what {
            EdgeEventKind::Try => self.connect(edge),
            EdgeEventKind::Failed | EdgeEventKind::Closed => self.leave(edge),
            EdgeEventKind::Silent(number) if client.silent && client.silences == number => self.leave(edge),
            EdgeEventKind::ConfirmTimeout if client.unconfirmed.is_some() && client.differs && !client.silent => {
                self.leave(edge)
            }
            EdgeEventKind::Silent(_) | EdgeEventKind::ConfirmTimeout => {}
            EdgeEventKind::Opened => {
                let server = client.server();
                let incarnation = self.incarnation(self.server_at() + server);
                let client = &mut self.subscribers[edge];
                (client.incarnation, client.served) = (Some(incarnation), false);
                self.await_confirmation(edge);
                self.offer(edge);
                self.update_connections();
            }
            EdgeEventKind::Offered(offer) => self.offered(edge, offer),
        }
    }

    /// Makes an edge that arrives with a plan wait until its server's plan is confirmed to be no older.
    fn await_confirmation(&mut self, edge: usize) {
        let client = &mut self.subscribers[edge];
        let server = client.server();
        let io = &mut self.servers[server].io;
        io.streams += 1;
        client.differs =
            client.uses.as_ref().is_some_and(|uses| io.published.as_ref().is_none_or(|own| own.plan != uses.plan));
        client.unconfirmed = (client.uses.is_some() && !self.monitor.terms.trusts_stale_state).then_some(io.streams);
        if client.unconfirmed.is_some() {
            io.confirm_pending = true;
            self.send_io(0, server, ServerIoEvent::ConfirmPending);
            self.start_confirm_timeout(edge);
        }
    }

    fn start_confirm_timeout(&mut self, edge: usize) {
        self.schedule_edge(Limits::default().freshness_wait_ms * MILLI, edge, EdgeEventKind::ConfirmTimeout);
    }

    /// Records the committed generation that a server read from the store. On failure the server retries.
    pub(crate) fn confirm_freshness(&mut self, server: usize, streams: u64, committed: Option<u64>) {
        let Some(tag) = committed else {
            self.servers[server].io.confirm_pending = true;
            return;
        };
        self.servers[server].io.confirmed = FreshnessBound { streams, tag };
        for edge in 0..self.subscribers.len() {
            let client = &self.subscribers[edge];
            if client.unconfirmed.is_some() && client.is_listening_to(server) {
                self.offer(edge);
            }
        }
    }

    /// Sends an edge its server's latest plan. A server that is behind only sends it to edges that have none.
    fn offer(&mut self, edge: usize) {
        let client = &mut self.subscribers[edge];
        let io = &self.servers[client.server()].io;
        let current = io.published.as_ref().is_some_and(|own| io.confirmed.tag <= own.held.generation);
        client.unconfirmed.take_if(|stream| *stream <= io.confirmed.streams && current);
        if client.unconfirmed.is_some() || (client.uses.is_some() && io.is_behind()) {
            return;
        }
        if let Some(offer) = io.published.clone() {
            self.schedule_edge(REPORT_LATENCY, edge, EdgeEventKind::Offered(offer));
        }
    }

    /// Whether a server gets responses from another.
    fn reaches_server(&self, server: usize, other: usize) -> bool {
        let (from, to) = (self.server_at() + server, self.server_at() + other);
        let (state, impairment) = (&self.processes[to], self.network.impairments[to]);
        let answers = state.node.is_some() && state.paused == 0 && !impairment.mute && !impairment.deaf;
        server != other && answers && !self.network.is_lost(from, self.server_regions[other])
    }

    /// Delivers an edge's load report to its server, and from there to the servers that can reach it.
    pub(crate) fn send_load(&mut self, server: usize, load: LoadEvent) {
        let first = self.server_at();
        for other in 0..self.servers.len() {
            if self.reaches_server(other, server) {
                let named = format!("{server}/{}", self.incarnation(first + server)).into();
                let input = Input::RemoteLoad { server: named, at: self.mono(first + other), load: load.clone() };
                self.send(REPORT_LATENCY + LOAD_EXCHANGE, first + other, ProcessEvent::Fed(Box::new(input)));
            }
        }
        self.send(REPORT_LATENCY, first + server, ProcessEvent::Fed(Box::new(Input::Load(load))));
    }

    /// Servers compare the generations they serve and update their subscribers accordingly.
    pub(crate) fn compare(&mut self) {
        for server in 0..self.servers.len() {
            let state = &self.processes[self.server_at() + server];
            let published = |s: usize| self.servers[s].io.published.as_ref().map(|p| p.held.generation);
            let Some(own) = published(server).filter(|_| state.node.is_some() && state.paused == 0) else { continue };
            let others: Vec<u64> =
                (0..self.servers.len()).filter(|o| self.reaches_server(server, *o)).filter_map(published).collect();
            let now = self.server_now(server).mono;
            let io = &mut self.servers[server].io;
            let (was_behind, lasted) = (io.is_behind(), io.elsewhere.lag_persists);
            let reads = io.reads();
            io.elsewhere = io.behind.update(own, others, reads, std::time::Duration::from_nanos(now.0));
            let (is_behind, lasts) = (io.is_behind(), io.elsewhere.lag_persists);
            let subscribed: Vec<usize> =
                (0..self.subscribers.len()).filter(|e| self.subscribers[*e].is_listening_to(server)).collect();
            for edge in subscribed {
                if lasts && !lasted {
                    let after = self.rng.random_range(0..LEAVING);
                    self.schedule_edge(after, edge, EdgeEventKind::Closed);
                } else if was_behind && !is_behind {
                    self.offer(edge);
                }
            }
        }
    }

    /// Sends a newly published plan to the server's subscribers.
    pub(crate) fn offer_all(&mut self, server: usize, offer: Offer) {
        self.servers[server].io.published = Some(offer);
        for edge in 0..self.subscribers.len() {
            let client = &mut self.subscribers[edge];
            if client.is_listening_to(server) {
                if client.unconfirmed.is_some() && !std::mem::replace(&mut client.differs, true) {
                    self.start_confirm_timeout(edge);
                }
                self.offer(edge);
            }
        }
        // Notify the server even if it has no subscribers.
        self.notify_subscribers_changed(server);
    }

    fn offered(&mut self, edge: usize, offer: Offer) {
        let (now, client) = (self.now, &mut self.subscribers[edge]);
        let used = client.uses.as_ref().map(|o| o.held);
        self.monitor.check(now, never_regresses(used, offer.held));
        (client.served, client.failed, client.rounds) = (true, 0, 0);
        client.uses = Some(offer);
        let server = client.server();
        self.notify_subscribers_changed(server);
        let fleet = Arc::clone(&self.fleet);
        self.monitor.in_use =
            self.subscribers.iter().filter_map(|s| Some(Arc::clone(&s.uses.as_ref()?.plan))).collect();
        self.monitor.mark_moved(&fleet, now);
    }

    /// Notifies a server that its subscribers changed.
    fn notify_subscribers_changed(&mut self, server: usize) {
        self.send_io(REPORT_LATENCY, server, ServerIoEvent::Acked);
    }

    /// The acknowledgement progress of a server's plan among its subscribers.
    pub(crate) fn progress(&self, server: usize) -> Option<Input> {
        let generation = self.servers[server].io.published.as_ref()?.held.generation;
        let incarnation = self.incarnation(self.server_at() + server);
        let edges = self.subscribers.iter().enumerate();
        let own = edges.filter(|(_, s)| s.incarnation == Some(incarnation) && s.server() == server);
        let (acked, behind): (Vec<_>, Vec<_>) =
            own.partition(|(_, s)| s.uses.as_ref().is_some_and(|o| o.held.generation == generation));
        let outstanding = behind.into_iter().map(|(edge, _)| self.edges.ids[edge].name.clone()).collect();
        Some(Input::Progress { generation, acked: u32::try_from(acked.len()).unwrap_or(u32::MAX), outstanding })
    }

    /// Moves an edge to the next server. Leaving a server that served it is not a failure, but is jittered.
    fn leave(&mut self, edge: usize) {
        let client = &mut self.subscribers[edge];
        let (server, was_connected) = (client.server(), client.incarnation.take().is_some());
        let stream = client.attempt;
        // Invalidate events still in flight for this connection.
        (client.attempt, client.silent) = (stream + 1, false);
        let drawn = self.rng.random_range(0..PAUSE);
        let pause = (PAUSE << client.rounds.min(5)).min(PAUSE_MAX) + drawn;
        let wait = if client.served {
            (client.failed, client.rounds) = (0, 0);
            drawn * 3
        } else {
            client.failed += 1;
            let round = client.failed.is_multiple_of(client.order.len());
            client.rounds += u32::from(round);
            if round { pause } else { 0 }
        };
        (client.at, client.served) = ((client.at + 1) % client.order.len(), false);
        self.schedule_edge(wait, edge, EdgeEventKind::Try);
        if was_connected {
            let gone = LoadEvent::Gone { edge: self.edges.ids[edge].name.clone(), stream };
            self.send_load(server, gone);
            self.notify_subscribers_changed(server);
        }
    }

    /// Updates connections after processes or paths change: they end, fall silent or resume.
    pub(crate) fn update_connections(&mut self) {
        for edge in 0..self.subscribers.len() {
            let client = &self.subscribers[edge];
            let Some(incarnation) = client.incarnation else { continue };
            let (group, server, silent) = (self.edges.ids[edge].group, client.server(), client.silent);
            let process = self.server_at() + server;
            let ended = self.processes[process].node.is_none() || self.incarnation(process) != incarnation;
            if ended && self.is_reachable(group, server) {
                self.schedule_edge(REPORT_LATENCY, edge, EdgeEventKind::Closed);
                continue;
            }
            match (silent, ended || !self.is_responsive(group, server)) {
                (true, false) => {
                    self.subscribers[edge].silent = false;
                    self.offer(edge);
                    if self.subscribers[edge].unconfirmed.is_some() {
                        self.schedule_edge(REPORT_LATENCY, edge, EdgeEventKind::ConfirmTimeout);
                    }
                }
                (false, true) => {
                    let after = self.rng.random_range(SILENT);
                    let client = &mut self.subscribers[edge];
                    (client.silent, client.silences) = (true, client.silences + 1);
                    let number = client.silences;
                    self.schedule_edge(after, edge, EdgeEventKind::Silent(number));
                }
                (true, true) | (false, false) => {}
            }
        }
    }

    /// The server and stream to which an edge reports its load, if any.
    pub(crate) fn reports_to(&self, edge: usize) -> Option<(usize, u64)> {
        let client = self.subscribers.get(edge)?;
        client.incarnation.filter(|_| !client.silent).map(|_| (client.server(), client.attempt))
    }
}
