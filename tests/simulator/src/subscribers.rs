//! Edge subscriptions with several servers. An edge switches server when its own is gone, silent or cannot confirm that
//! its plan is fresh. Like Envoy, it accepts whatever it is sent.
//!
//! Behaviour and timing mirror the client in `crates/xds`, but edges receive the committed plan untranslated. Edges are
//! located outside all providers.

use crate::check::terms::{Held, goes_on};
use crate::edges::{self, EACH, WAY};
use crate::faults::{Planned, Side};
use crate::scenario::What;
use crate::servers::Said;
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{Due, Next, World};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::ops::Range;
use std::sync::Arc;
use tidegate_controller::{Input, LoadIn};
use tidegate_domain::{Fleet, GroupIx, Plan};
use tidegate_xds::server::{Limits, Vouched};

/// Connect timeout.
const CONNECT: Nanos = SECOND;
/// Time to give up on a silent server: a PING every two seconds, plus two for the reply.
const SILENT: Range<Nanos> = 2 * SECOND..4 * SECOND;
/// Time within which subscribers leave a server that has fallen behind.
const LEAVING: Nanos = SECOND / 2;
/// Servers exchange their edges' load reports ten times a second.
const PASSED_ON: Nanos = 100 * MILLI;
/// Initial backoff between rounds over all servers. It doubles, plus up to this much jitter.
const PAUSE: Nanos = 100 * MILLI;
const PAUSE_MAX: Nanos = 2 * SECOND;

/// A plan as it is sent to edges.
#[derive(Debug, Clone)]
pub(crate) struct Offer {
    pub(crate) held: Held,
    pub(crate) plan: Arc<Plan>,
}

/// An event for an edge, valid for one connection attempt.
#[derive(Debug)]
pub(crate) struct Heard {
    edge: usize,
    attempt: u64,
    what: News,
}

#[derive(Debug)]
enum News {
    /// Time to try the next server.
    Try,
    /// The connection was refused or timed out.
    Failed,
    /// The connection is open.
    Opened,
    /// The connection was closed.
    Closed,
    /// The server's silence with this number has timed out.
    Silent(u64),
    /// The wait for a freshness confirmation has timed out.
    Unvouched,
    Offered(Offer),
}

#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) group: GroupIx,
    /// All servers in this edge's own order, and the index of the current one.
    order: Vec<usize>,
    at: usize,
    attempt: u64,
    /// The incarnation of the server process it is connected to.
    life: Option<u64>,
    /// Whether it received anything on this connection.
    served: bool,
    /// Its stream number at the server, while waiting for a freshness confirmation.
    doubted: Option<u64>,
    /// Whether its plan differs from the server's, which bounds the wait.
    differs: bool,
    /// Count of server silences, and whether one is ongoing.
    silences: u64,
    silent: bool,
    /// Consecutive failed attempts, and full rounds of them.
    failed: usize,
    rounds: u32,
    pub(crate) uses: Option<Offer>,
}

impl Subscriber {
    fn server(&self) -> usize {
        self.order[self.at]
    }
}

/// Creates the edges of all groups. Empty with a single server, which needs no connection model.
pub(crate) fn all(fleet: &Fleet, servers: usize, rng: &mut StdRng) -> Vec<Subscriber> {
    let one = |edge: usize| {
        let mut order: Vec<usize> = (0..servers).collect();
        order.shuffle(rng);
        Subscriber {
            group: edges::group(edge),
            order,
            at: 0,
            attempt: 0,
            life: None,
            served: false,
            doubted: None,
            differs: false,
            silences: 0,
            silent: false,
            failed: 0,
            rounds: 0,
            uses: None,
        }
    };
    (0..fleet.groups.len() * EACH).filter(|_| servers > 0).map(one).collect()
}

impl World {
    /// Connects every edge to its first server.
    pub(crate) fn subscribe(&mut self) {
        (0..self.subscribers.len()).for_each(|edge| self.connect(edge));
    }

    /// Schedules an event for an edge's current attempt.
    fn reach(&mut self, after: Nanos, edge: usize, what: News) {
        let attempt = self.subscribers[edge].attempt;
        self.push(self.now + after, Due::Edge(Heard { edge, attempt, what }));
    }

    /// Whether a group's edges can reach a server's host.
    fn is_near(&self, group: GroupIx, server: usize) -> bool {
        let process = self.server_at() + server;
        let place = self.places[server];
        let own = Some(Side::Group(group));
        let lost = |f: &Planned| {
            f.active && f.fault.what == What::Path && f.side == own && f.whom.has_region(&self.fleet, place)
        };
        let hindered = self.network.hindered[process];
        !hindered.mute && !hindered.deaf && !self.network.is_apart(process) && !self.faults.iter().any(lost)
    }

    /// Whether a server answers the edges of a group now.
    fn is_heard(&self, group: GroupIx, server: usize) -> bool {
        self.processes[self.server_at() + server].paused == 0 && self.is_near(group, server)
    }

    fn connect(&mut self, edge: usize) {
        let of = &mut self.subscribers[edge];
        of.attempt += 1;
        let (group, server) = (of.group, of.server());
        let comes = of.uses.is_some();
        let shell = &self.servers[server].shell;
        // A server that is behind turns away edges that already have a plan.
        let takes = !(comes && shell.elsewhere.lasts && shell.is_behind());
        let listens = self.processes[self.server_at() + server].node.is_some() && shell.loaded && takes;
        match (self.is_near(group, server), listens, self.is_heard(group, server)) {
            (true, false, _) => self.reach(2 * WAY, edge, News::Failed),
            (_, _, false) => self.reach(CONNECT, edge, News::Failed),
            (_, _, true) => self.reach(3 * WAY, edge, News::Opened),
        }
    }

    /// Handles an event for an edge.
    pub(crate) fn heard(&mut self, heard: Heard) {
        let Heard { edge, attempt, what } = heard;
        let of = &mut self.subscribers[edge];
        if of.attempt != attempt {
            return;
        }
        match what {
            News::Try => self.connect(edge),
            News::Failed | News::Closed => self.leave(edge),
            News::Silent(number) if of.silent && of.silences == number => self.leave(edge),
            News::Unvouched if of.doubted.is_some() && of.differs && !of.silent => self.leave(edge),
            News::Silent(_) | News::Unvouched => {}
            News::Opened => {
                let server = of.server();
                let life = self.life(self.server_at() + server);
                let of = &mut self.subscribers[edge];
                (of.life, of.served) = (Some(life), false);
                self.doubt(edge);
                self.offer(edge);
                self.notice();
            }
            News::Offered(offer) => self.offered(edge, offer),
        }
    }

    /// Makes an edge that arrives with a plan wait until its server's plan is confirmed to be no older.
    fn doubt(&mut self, edge: usize) {
        let of = &mut self.subscribers[edge];
        let server = of.server();
        let shell = &mut self.servers[server].shell;
        shell.streams += 1;
        of.differs =
            of.uses.as_ref().is_some_and(|uses| shell.published.as_ref().is_none_or(|own| own.plan != uses.plan));
        of.doubted = (of.uses.is_some() && !self.watch.terms.credulous).then_some(shell.streams);
        if of.doubted.is_some() {
            shell.doubted = true;
            self.send(0, self.server_at() + server, Next::Said(Said::Doubted));
            self.reach(Limits::default().doubt_ms * MILLI, edge, News::Unvouched);
        }
    }

    /// Records the committed generation that a server read from the store. On failure the server retries.
    pub(crate) fn vouch(&mut self, server: usize, streams: u64, stands: Option<u64>) {
        let Some(tag) = stands else {
            self.servers[server].shell.doubted = true;
            return;
        };
        self.servers[server].shell.vouched = Vouched { streams, tag };
        for edge in 0..self.subscribers.len() {
            let of = &self.subscribers[edge];
            if of.doubted.is_some() && of.life.is_some() && of.server() == server && !of.silent {
                self.offer(edge);
            }
        }
    }

    /// Sends an edge its server's latest plan. A server that is behind only sends it to edges that have none.
    fn offer(&mut self, edge: usize) {
        let of = &mut self.subscribers[edge];
        let shell = &self.servers[of.server()].shell;
        let current = shell.published.as_ref().is_some_and(|own| shell.vouched.tag <= own.held.generation);
        of.doubted.take_if(|stream| *stream <= shell.vouched.streams && current);
        if of.doubted.is_some() || (of.uses.is_some() && shell.is_behind()) {
            return;
        }
        if let Some(offer) = shell.published.clone() {
            self.reach(WAY, edge, News::Offered(offer));
        }
    }

    /// Whether a server gets responses from another.
    fn hears(&self, server: usize, other: usize) -> bool {
        let (from, to) = (self.server_at() + server, self.server_at() + other);
        let (of, hindered) = (&self.processes[to], self.network.hindered[to]);
        let answers = of.node.is_some() && of.paused == 0 && !hindered.mute && !hindered.deaf;
        server != other && answers && !self.network.is_lost(from, self.places[other])
    }

    /// Delivers an edge's load report to its server, and from there to the servers that can reach it.
    pub(crate) fn tell_load(&mut self, server: usize, load: LoadIn) {
        let first = self.server_at();
        for other in 0..self.servers.len() {
            if self.hears(other, server) {
                let named = format!("{server}/{}", self.life(first + server)).into();
                let input = Input::LoadElsewhere { server: named, at: self.mono(first + other), load: load.clone() };
                self.send(WAY + PASSED_ON, first + other, Next::Fed(Box::new(input)));
            }
        }
        self.send(WAY, first + server, Next::Fed(Box::new(Input::Load(load))));
    }

    /// Servers compare the generations they serve and update their subscribers accordingly.
    pub(crate) fn compare(&mut self) {
        for server in 0..self.servers.len() {
            let of = &self.processes[self.server_at() + server];
            let published = |s: usize| self.servers[s].shell.published.as_ref().map(|p| p.held.generation);
            let Some(own) = published(server).filter(|_| of.node.is_some() && of.paused == 0) else { continue };
            let others: Vec<u64> =
                (0..self.servers.len()).filter(|o| self.hears(server, *o)).filter_map(published).collect();
            let now = self.server_now(server).mono;
            let shell = &mut self.servers[server].shell;
            let (was_behind, lasted) = (shell.is_behind(), shell.elsewhere.lasts);
            let reads = shell.reads();
            shell.elsewhere = shell.behind.look(own, others, reads, std::time::Duration::from_nanos(now.0));
            let (is_behind, lasts) = (shell.is_behind(), shell.elsewhere.lasts);
            let own = |s: &Subscriber| s.life.is_some() && s.server() == server && !s.silent;
            let subscribed: Vec<usize> = (0..self.subscribers.len()).filter(|e| own(&self.subscribers[*e])).collect();
            for edge in subscribed {
                if lasts && !lasted {
                    let after = self.rng.random_range(0..LEAVING);
                    self.reach(after, edge, News::Closed);
                } else if was_behind && !is_behind {
                    self.offer(edge);
                }
            }
        }
    }

    /// Sends a newly published plan to the server's subscribers.
    pub(crate) fn offer_all(&mut self, server: usize, offer: Offer) {
        self.servers[server].shell.published = Some(offer);
        for edge in 0..self.subscribers.len() {
            let of = &mut self.subscribers[edge];
            if of.life.is_some() && of.server() == server && !of.silent {
                if of.doubted.is_some() && !std::mem::replace(&mut of.differs, true) {
                    self.reach(Limits::default().doubt_ms * MILLI, edge, News::Unvouched);
                }
                self.offer(edge);
            }
        }
        // Notify the server even if it has no subscribers.
        self.tell(server);
    }

    fn offered(&mut self, edge: usize, offer: Offer) {
        let (now, of) = (self.now, &mut self.subscribers[edge]);
        let used = of.uses.as_ref().map(|o| o.held);
        if let Err(fault) = goes_on(used, offer.held) {
            self.watch.fault(now, &fault);
        }
        (of.served, of.failed, of.rounds) = (true, 0, 0);
        of.uses = Some(offer);
        let server = of.server();
        self.tell(server);
        let fleet = Arc::clone(&self.fleet);
        self.watch.in_use = self.subscribers.iter().filter_map(|s| Some(Arc::clone(&s.uses.as_ref()?.plan))).collect();
        self.watch.mark_moved(&fleet, now);
    }

    /// Notifies a server that its subscribers changed.
    fn tell(&mut self, server: usize) {
        let process = self.server_at() + server;
        self.send(WAY, process, Next::Said(Said::Acked));
    }

    /// The acknowledgement progress of a server's plan among its subscribers.
    pub(crate) fn progress(&self, server: usize) -> Option<Input> {
        let generation = self.servers[server].shell.published.as_ref()?.held.generation;
        let life = self.life(self.server_at() + server);
        let own = self.subscribers.iter().enumerate().filter(|(_, s)| s.life == Some(life) && s.server() == server);
        let (acked, behind): (Vec<_>, Vec<_>) =
            own.partition(|(_, s)| s.uses.as_ref().is_some_and(|o| o.held.generation == generation));
        let outstanding = behind.into_iter().map(|(edge, _)| edges::name(&self.fleet, edge)).collect();
        Some(Input::Progress { generation, acked: u32::try_from(acked.len()).unwrap_or(u32::MAX), outstanding })
    }

    /// Moves an edge to the next server. Leaving a server that served it is not a failure, but is jittered.
    fn leave(&mut self, edge: usize) {
        let of = &mut self.subscribers[edge];
        let (server, stood) = (of.server(), of.life.take().is_some());
        let stream = of.attempt;
        // Invalidate events still in flight for this connection.
        (of.attempt, of.silent) = (stream + 1, false);
        let drawn = self.rng.random_range(0..PAUSE);
        let pause = (PAUSE << of.rounds.min(5)).min(PAUSE_MAX) + drawn;
        let wait = if of.served {
            (of.failed, of.rounds) = (0, 0);
            drawn * 3
        } else {
            of.failed += 1;
            let round = of.failed.is_multiple_of(of.order.len());
            of.rounds += u32::from(round);
            if round { pause } else { 0 }
        };
        (of.at, of.served) = ((of.at + 1) % of.order.len(), false);
        self.reach(wait, edge, News::Try);
        if stood {
            let gone = LoadIn::Gone { edge: edges::name(&self.fleet, edge), stream };
            self.tell_load(server, gone);
            self.tell(server);
        }
    }

    /// Updates connections after processes or paths change: they end, fall silent or resume.
    pub(crate) fn notice(&mut self) {
        for edge in 0..self.subscribers.len() {
            let of = &self.subscribers[edge];
            let Some(life) = of.life else { continue };
            let (group, server, silent) = (of.group, of.server(), of.silent);
            let process = self.server_at() + server;
            let ended = self.processes[process].node.is_none() || self.life(process) != life;
            if ended && self.is_near(group, server) {
                self.reach(WAY, edge, News::Closed);
                continue;
            }
            match (silent, ended || !self.is_heard(group, server)) {
                (true, false) => {
                    self.subscribers[edge].silent = false;
                    self.offer(edge);
                    if self.subscribers[edge].doubted.is_some() {
                        self.reach(WAY, edge, News::Unvouched);
                    }
                }
                (false, true) => {
                    let after = self.rng.random_range(SILENT);
                    let of = &mut self.subscribers[edge];
                    (of.silent, of.silences) = (true, of.silences + 1);
                    let number = of.silences;
                    self.reach(after, edge, News::Silent(number));
                }
                (true, true) | (false, false) => {}
            }
        }
    }

    /// The server and stream to which an edge reports its load, if any.
    pub(crate) fn reports_to(&self, edge: usize) -> Option<(usize, u64)> {
        let of = self.subscribers.get(edge)?;
        of.life.filter(|_| !of.silent).map(|_| (of.server(), of.attempt))
    }
}
