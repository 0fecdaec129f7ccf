//! The shell: signs and reads the roster, answers the others, asks them.
//!
//! Owns the one door to another server ([`door`]), and the clock. Refuses to take what it did not ask for: reports come in from
//! the addresses that the store names alone. Refuses to tell anybody but a server, where parts have certificates.

use crate::cluster::edges;
use crate::cluster::follow::Followed;
use crate::cluster::greetings::Greetings;
use crate::cluster::namesake::Namesake;
use crate::cluster::news::News;
use crate::cluster::others::{Heard, Others};
use crate::cluster::share::{OVER, Share};
use crate::cluster::wire::FORMAT;
use anyhow::{Result, bail};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_api::present::Present;
use tidegate_api::{EdgeLine, ServerLine};
use tidegate_controller::{Connected, Controller, EdgeHere, Identity as Named, Input, LoadIn, Now, Trial, Tried, keys};
use tidegate_identity::{Fault, Identity, Part, expect, explained, is_near, may_call, whole};
use tidegate_proto::v1::server_news_client::ServerNewsClient;
use tidegate_proto::v1::server_news_server::{ServerNews, ServerNewsServer};
use tidegate_proto::v1::{NewsAsked, NewsTold, ServerRow, ToldRoute};
use tidegate_store::{Condition, Op, Row, Store, StoreError, Txn};
use tidegate_xds::server::Behind;
use tidegate_xds::server::{Engine, NodeStatus, PeerInfo, Progress, Vouched};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// The roster is signed and read so often.
const ROSTER: Duration = Duration::from_secs(1);
/// Every other server is asked so often.
const ASK: Duration = Duration::from_millis(100);
/// An answer may take so long: the first one brings all edges.
const PATIENCE: Duration = Duration::from_secs(5);
/// The largest answer that is taken, in bytes.
const ANSWER_MAX: usize = 64 << 20;
/// A connection opens, and gives a sign of life, within this time.
const ALIVE: Duration = Duration::from_secs(2);

/// What a server says of itself.
#[derive(Debug, Clone)]
pub struct Me {
    /// Its name, unique among the servers of a store.
    pub name: String,
    /// Its operator API, as others reach it: `http://10.0.0.1:8400`.
    pub api: String,
    /// Its gRPC, likewise.
    pub grpc: String,
    /// What it shows others; none: it speaks plain text.
    pub identity: Option<Arc<Identity>>,
    /// Whether it speaks plain text to servers on other machines.
    pub insecure_plaintext: bool,
}

/// One server among those of its store. One that has its store alone is this too, and knows nobody.
#[derive(Debug)]
pub struct Peers {
    me: Me,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) engine: Engine,
    clock: fn() -> Now,
    /// What the engine told last, by its count of changes.
    news: Mutex<(Option<u64>, News)>,
    others: Mutex<Others>,
    /// What probers said to this server.
    pub greetings: Arc<Greetings>,
    behind: Mutex<Behind>,
    /// Whether that lasts, for whoever serves more than edges.
    is_behind: watch::Sender<bool>,
    share: Mutex<Share>,
    namesake: Mutex<Namesake>,
    /// It has left the roster.
    left: Mutex<bool>,
    pub(crate) followed: Followed,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

fn key(name: &str) -> String {
    format!("{}{name}", keys::SERVERS)
}

/// The way to another server.
fn door(address: &str, me: &Me) -> Result<Endpoint, Fault> {
    let uri = may_call(address, address, me.identity.is_some(), me.insecure_plaintext)?;
    Ok(Endpoint::from(uri)
        .connect_timeout(ALIVE)
        .http2_keep_alive_interval(ALIVE)
        .keep_alive_timeout(ALIVE)
        .keep_alive_while_idle(true))
}

/// What a server says stands for itself; what befell the connection is told with all that it came from.
fn why(status: &Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), |cause| explained(&whole(cause)))
}

impl Peers {
    /// A server that serves its edges by `engine`. Nothing is started.
    #[must_use]
    pub fn new(me: Me, store: Arc<dyn Store>, engine: Engine, clock: fn() -> Now) -> Self {
        if store.is_shared() {
            engine.vouch(Vouched::default());
            for (url, flag) in [(&me.api, "--api-url"), (&me.grpc, "--xds-url")] {
                if is_near(url) {
                    tracing::warn!(
                        "others are told to reach this server at {url}, which only this machine can: say {flag}"
                    );
                }
            }
        }
        let process = u64::try_from(clock().wall.0).unwrap_or(0);
        let news = Mutex::new((None, News::new(me.name.clone(), process)));
        let (others, left, followed) = (Mutex::default(), Mutex::default(), Followed::default());
        let (behind, is_behind, share) = (Mutex::default(), watch::Sender::new(false), Mutex::default());
        let (greetings, namesake) = (Arc::default(), Mutex::default());
        Self { me, store, engine, clock, news, others, greetings, behind, is_behind, share, namesake, left, followed }
    }

    /// The controller of this server: alone, or one among several.
    #[must_use]
    pub fn controller(&self) -> Controller {
        let Me { name, api, .. } = self.me.clone();
        if self.store.is_shared() { Controller::among(Named { name, api }) } else { Controller::new() }
    }

    /// An edge of this server spoke of its load.
    pub fn heard(&self, load: &LoadIn) {
        if self.store.is_shared() {
            let (load, now) = (load.clone(), (self.clock)().mono);
            lock(&self.news).1.load(load, now);
        }
    }

    /// Sets what the others are told of the routes of databases that this server serves.
    pub fn tell_routes(&self, routes: Vec<ToldRoute>) {
        lock(&self.news).1.routes = routes;
    }

    /// The same of every other server that is heard, with its name.
    #[must_use]
    pub fn routes_elsewhere(&self) -> Vec<(String, ToldRoute)> {
        lock(&self.others).routes((self.clock)().mono)
    }

    /// Every stream of an edge at a server that is heard, with that server's name; this one's own first.
    #[must_use]
    pub fn nodes(&self) -> Vec<(String, NodeStatus)> {
        let own = self.engine.nodes().into_iter().filter(|n| n.connected).map(|n| (self.me.name.clone(), n));
        own.chain(lock(&self.others).nodes((self.clock)().mono)).collect()
    }

    /// A line for each of these, held against the generation that is committed.
    #[must_use]
    pub fn edge_lines(&self, generation: u64) -> Vec<EdgeLine> {
        self.nodes().into_iter().map(|(server, node)| edges::line(server, &node, generation)).collect()
    }

    /// The newest generation that edges were told, here or by a server that is heard; 0: none.
    pub(crate) fn told(&self) -> u64 {
        let elsewhere = lock(&self.others).generations((self.clock)().mono).max();
        elsewhere.max(self.engine.tag()).unwrap_or(0)
    }

    /// How many edges are connected, at all servers that are heard.
    #[must_use]
    pub fn edges(&self) -> usize {
        self.engine.connected() + lock(&self.others).count((self.clock)().mono)
    }

    /// Whose edges are connected where.
    #[must_use]
    pub fn connected(&self) -> Connected {
        let edges = self.nodes().into_iter().map(|(_, n)| n.node.id.clone()).collect();
        Connected { edges, unheard: lock(&self.others).unheard((self.clock)().mono) }
    }

    /// The edges that hold all of the published generation, and could try a configuration first.
    #[must_use]
    pub fn able(&self) -> Vec<EdgeHere> {
        let tag = self.engine.tag();
        let whole = |n: &NodeStatus| !n.types.is_empty() && n.types.iter().all(|t| t.synced_tag == tag);
        let here = |(server, n): (String, NodeStatus)| EdgeHere {
            name: n.node.id.clone(),
            group: n.node.region.clone(),
            elsewhere: server != self.me.name,
        };
        self.nodes().into_iter().filter(|(_, n)| whole(n)).map(here).collect()
    }

    /// How the edge does that tries a configuration; none: it has not answered yet.
    #[must_use]
    pub fn tried(&self, trial: &Trial) -> Option<Tried> {
        let nodes = self.nodes();
        let Some((_, edge)) = nodes.iter().find(|(_, n)| n.node.id == trial.edge) else { return Some(Tried::Gone) };
        let has_all = edge.variant.as_str() == trial.variant() && edge.types.iter().all(|t| t.synced_tag.is_some());
        has_all.then_some(Tried::Taken)
    }

    /// How far a generation has come among the edges of all servers that are heard.
    #[must_use]
    pub fn progress(&self, generation: u64) -> Progress {
        lock(&self.others).progress(self.engine.acked_by_all(generation), generation, (self.clock)().mono)
    }

    /// Edges are better served elsewhere where the others serve something newer that does not come here.
    fn compare(&self) {
        let (Some(own), now) = (self.engine.tag(), (self.clock)().mono) else { return };
        let mut behind = lock(&self.behind);
        let served =
            behind.look(own, lock(&self.others).generations(now), self.followed.reads(), Duration::from_nanos(now.0));
        self.engine.elsewhere(served);
        if !self.is_behind.send_if_modified(|was| replace(was, served.lasts) != served.lasts) {
            return;
        }
        if served.lasts {
            let (newest, edges) = (served.tag, self.engine.connected());
            tracing::warn!(own, newest, edges, "another server serves what does not come here: who asks is sent there");
        } else {
            tracing::info!(own, "this server has what the others serve: it takes edges again");
        }
    }

    /// Whether others serve something newer that does not come here: then probers, like edges, are better served there. Never so of a
    /// server that hears no other.
    #[must_use]
    pub fn is_behind(&self) -> watch::Receiver<bool> {
        self.is_behind.subscribe()
    }

    /// Sends edges on where this server has more than its share of them.
    fn share(&self) {
        let (Some(generation), now) = (self.engine.tag(), (self.clock)().mono) else { return };
        let (own, others) = (self.engine.connected(), lock(&self.others).shares(generation, now));
        let mut chosen = false;
        let streams = || {
            chosen = true;
            let open = self.engine.nodes().into_iter().filter(|n| n.connected);
            open.map(|n| (n.stream, n.node.id.clone())).collect()
        };
        let going = lock(&self.share).look(own, others.as_deref(), now, streams);
        if chosen && !going.is_empty() {
            tracing::info!(own, ?others, go = going.len(), "other servers have fewer edges: some are sent there");
        }
        self.engine.spare(going, Duration::from_millis(OVER.0));
    }

    /// A line for each server of the store, this one first; none where it has its store alone. `driver` is who drives.
    #[must_use]
    pub fn lines(&self, driver: &str) -> Vec<ServerLine> {
        if !self.store.is_shared() {
            return Vec::new();
        }
        let own = ServerLine {
            name: self.me.name.clone(),
            api: self.me.api.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            drives: false,
            state: "alive".to_owned(),
            why_not: String::new(),
            edges: u32::try_from(self.engine.connected()).unwrap_or(u32::MAX),
            generation: self.engine.tag().unwrap_or(0),
            apart_ms: 0,
            ahead_ms: Some(0),
            ahead_error_ms: 0,
        };
        let others = lock(&self.others).lines((self.clock)().mono);
        let all = std::iter::once(own).chain(others);
        all.map(|line| ServerLine { drives: line.name == driver, ..line }).collect()
    }

    /// This server, the others that are there, and the probers that have greeted this one.
    #[must_use]
    pub fn present(&self) -> Vec<Present> {
        let (now, version) = ((self.clock)().mono, env!("CARGO_PKG_VERSION").to_owned());
        let own = Present { name: self.me.name.clone(), version, ahead: Some((0, 0)) };
        let others = lock(&self.others).lines(now).into_iter().filter(|line| line.state != "silent");
        let mut all: Vec<Present> = std::iter::once(own).chain(others.map(|line| Present::from(&line))).collect();
        all.extend(self.greetings.present(now));
        all
    }

    /// The gRPC service that the others ask.
    #[must_use]
    pub fn service(self: &Arc<Self>) -> ServerNewsServer<Self> {
        ServerNewsServer::from_arc(Arc::clone(self))
    }

    /// Signs the roster as this `start` of the server, reads it, and takes away the rows of those who have long been gone. Gives the row of
    /// another server that has run under this name for longer: then this one has left.
    pub(crate) fn sign(&self, start: u64) -> Result<Option<ServerRow>, StoreError> {
        let mut left = lock(&self.left);
        if *left {
            return Ok(None);
        }
        let Me { name, api, grpc, .. } = self.me.clone();
        let (own, version, wall_ms) = (key(&name), env!("CARGO_PKG_VERSION").to_owned(), (self.clock)().wall.0);
        let (_, rows) = self.store.range(keys::SERVERS)?;
        let read = |(key, row): (String, Row)| Some((key, row.modified, ServerRow::decode(row.value.as_slice()).ok()?));
        let (stands, others): (Vec<_>, Vec<_>) = rows.into_iter().filter_map(read).partition(|(key, ..)| *key == own);
        let stands = stands.into_iter().next().map(|(_, written, row)| (written, row));
        if lock(&self.namesake).is_in_the_way(start, stands.as_ref().map(|(written, row)| (*written, row))) {
            *left = true;
            return Ok(stands.map(|(_, row)| row));
        }
        let row = ServerRow { name, api, grpc, version, wall_ms, layout: keys::LAYOUT_NOW, start };
        // Also in a store that is nearly full: whoever is missing there is not heard.
        let signed = self.store.txn(Txn::of(vec![Op::put(own, row.encode_to_vec())]).urgent())?;
        lock(&self.namesake).signed(signed.revision);
        let others = others.into_iter().map(|(_, written, row)| (written, row)).collect();
        let gone = lock(&self.others).roster(others, (self.clock)().mono);
        for (name, written) in gone {
            let (key, condition) = (key(&name), Condition::Modified(written));
            self.store.txn(Txn::of(vec![Op::delete(key.clone())]).when(key, condition))?;
        }
        Ok(None)
    }

    /// This server ends: the roster need not miss it first.
    pub(crate) fn leave(&self) -> Result<(), StoreError> {
        if replace(&mut *lock(&self.left), true) {
            return Ok(());
        }
        self.store.txn(Txn::of(vec![Op::delete(key(&self.me.name))])).map(|_| ())
    }

    /// Keeps the roster, and asks all who are there. What their edges say of load goes to `loads`, and is lost where that is full:
    /// more comes within a second. What they refuse goes to `inputs`. `start` is the number of this start, above that of every one before.
    ///
    /// # Errors
    /// When another server runs under this one's name: nobody would hear of the edges of either.
    pub async fn run(
        self: Arc<Self>,
        start: u64,
        loads: mpsc::Sender<Input>,
        inputs: mpsc::Sender<Input>,
    ) -> Result<()> {
        let mut asked: BTreeMap<(String, String), AbortHandle> = BTreeMap::new();
        let (mut tasks, mut beat) = (JoinSet::new(), interval(ROSTER));
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            beat.tick().await;
            self.compare();
            self.share();
            let me = Arc::clone(&self);
            match tokio::task::spawn_blocking(move || me.sign(start)).await {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(other))) => bail!("{} runs already at {}: choose another --name", other.name, other.api),
                // That the store is away is said aloud by those who need it more.
                Ok(Err(error)) => tracing::debug!("the roster is not kept: {error}"),
                Err(_) => return Ok(()),
            }
            let there: BTreeSet<(String, String)> = lock(&self.others).there((self.clock)().mono);
            asked.retain(|server, task| {
                let stays = there.contains(server);
                if !stays {
                    task.abort();
                }
                stays
            });
            for server in there {
                asked.entry(server).or_insert_with_key(|(name, address)| {
                    let (name, address) = (name.clone(), address.clone());
                    tasks.spawn(Arc::clone(&self).ask(name, address, loads.clone(), inputs.clone()))
                });
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn ask(
        self: Arc<Self>,
        name: String,
        address: String,
        loads: mpsc::Sender<Input>,
        inputs: mpsc::Sender<Input>,
    ) {
        let silent = |why: String| {
            if lock(&self.others).silent(&name, why.clone()) {
                tracing::warn!(server = name, why, "another server is not heard: what its edges see is not known here");
            }
        };
        let endpoint = match door(&address, &self.me) {
            Ok(endpoint) => endpoint,
            Err(fault) => return silent(fault.to_string()),
        };
        let (mut client, mut beat) = (None, interval(ASK));
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            beat.tick().await;
            let heard = match timeout(PATIENCE, self.hear(&name, &endpoint, &mut client)).await {
                Ok(heard) => heard,
                Err(_) => Err(format!("no answer within {PATIENCE:?}")),
            };
            self.compare();
            let heard = match heard {
                Ok(heard) => heard,
                Err(why) => {
                    silent(why);
                    continue;
                }
            };
            if heard.again {
                tracing::info!(server = name, "another server is heard again");
            }
            for input in heard.inputs {
                if !matches!(input, Input::Nacked { .. }) {
                    // Full: the next report comes within a second.
                    let _ = loads.try_send(input);
                } else if inputs.send(input).await.is_err() {
                    return;
                }
            }
            if heard.more {
                beat.reset_immediately();
            }
        }
    }

    /// Asks once. A connection that failed is left: the next one shows the certificates as they stand then.
    async fn hear(
        &self,
        name: &str,
        endpoint: &Endpoint,
        client: &mut Option<ServerNewsClient<Channel>>,
    ) -> Result<Heard, String> {
        let mut connected = match client.take() {
            Some(client) => client,
            None => {
                let channel = tidegate_identity::connect(endpoint.clone(), self.me.identity.as_deref()).await?;
                ServerNewsClient::new(channel).max_decoding_message_size(ANSWER_MAX)
            }
        };
        let (question, asked) = (lock(&self.others).question(name), (self.clock)());
        let told = connected.news(question).await.map_err(|status| why(&status))?.into_inner();
        *client = Some(connected);
        let generation = self.engine.tag().unwrap_or(0);
        lock(&self.others).told(name, told, generation, (asked, (self.clock)()))
    }
}

#[tonic::async_trait]
impl ServerNews for Peers {
    async fn news(&self, request: Request<NewsAsked>) -> Result<Response<NewsTold>, Status> {
        let proven = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.as_deref());
        expect(proven, Part::Server, None).map_err(Status::permission_denied)?;
        let asked = request.into_inner();
        if asked.format != FORMAT {
            let why = format!("version {} of these messages is not spoken here, {FORMAT} is", asked.format);
            return Err(Status::invalid_argument(why));
        }
        let mut news = lock(&self.news);
        let changes = self.engine.changes();
        if news.0 != Some(changes) {
            news.1.edges(&self.engine.nodes(), (self.clock)().mono);
            news.0 = Some(changes);
        }
        Ok(Response::new(news.1.tell(&asked, self.engine.tag().unwrap_or(0), (self.clock)())))
    }
}
