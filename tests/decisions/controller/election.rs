//! Tests leader election among servers that may be killed, paused or cut off from the store at any moment. Store, write
//! and read code is the production code. Only time and the store connections are simulated.

use crate::edges;
use crate::world::store::SimulatedStore;
use crate::world::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestRunner};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::persist::{self, HeadPoller};
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::Store;
use tidegate_store::record::{EntryBody, LeaderRow};

const SERVERS: usize = 3;
/// Round-trip time to the store.
const STORE_MS: u64 = 20;

/// The state of a server's connection to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum StoreLink {
    #[default]
    Open,
    /// Writes arrive but get no response. Heartbeats and reads are lost.
    Lossy,
    /// Nothing arrives.
    Down,
    /// Writes and heartbeats arrive but get no response.
    NoResponses,
}

#[derive(Default)]
struct Server {
    controller: Controller,
    heads: HeadPoller,
    /// Offset of its monotonic clock.
    base: u64,
    alive: bool,
    /// Paused until this time.
    paused_until: u64,
    link: StoreLink,
    inbox: BTreeMap<(u64, u64), Input>,
    generation: u64,
    /// Effects delayed by a pause. They run when it ends.
    held: Vec<Effect>,
    /// Canary plans that it was asked to serve. `None` ends a canary.
    canaries: Vec<Option<CanaryPlan>>,
}

#[derive(Default)]
struct ServerCluster {
    candidate: Candidate,
    backend: SimulatedStore,
    servers: Vec<Server>,
    clock: u64,
    sent: u64,
    dead: Option<ProviderIx>,
    dead_since: u64,
    /// The highest term of any persisted write.
    term: u64,
    answers: Vec<Result<CommandReply, Denial>>,
    /// Number of successful takeovers.
    terms: u64,
    /// Duration of a takeover, including the reads.
    takeover_ms: u64,
    /// The server to which all edges are connected, if there are any.
    edges_at: Option<usize>,
    /// The provider where every request fails, whatever the probers see.
    failing: Option<ProviderIx>,
    /// Servers that receive no prober reports.
    without_reports: Vec<usize>,
}

impl ServerCluster {
    fn new(candidate: Candidate) -> Self {
        let servers = (1..=SERVERS as u64).map(|n| Server { base: 1_000_000_000 * n, ..Server::default() }).collect();
        let mut cluster = Self { candidate, servers, takeover_ms: STORE_MS, ..Self::default() };
        (0..SERVERS).for_each(|i| cluster.start(i));
        cluster
    }

    fn now(&self, i: usize) -> Now {
        let base = Mono(self.servers[i].base);
        Now { mono: base + Millis(self.clock), wall: Wall(1_700_000_000_000) + Millis(self.clock) }
    }

    fn start(&mut self, i: usize) {
        let server = &mut self.servers[i];
        if server.alive || server.link != StoreLink::Open {
            return;
        }
        let (name, api) = (format!("server-{i}"), format!("http://10.0.0.{i}:8400"));
        server.controller = Controller::clustered(ServerIdentity { name, api });
        (server.alive, server.generation, server.base) = (true, 0, server.base / 2 + 77_000_000_000);
        server.heads.forget();
        server.held.clear();
        server.inbox.clear();
        self.feed(i, vec![Input::Loaded(Box::new(self.loaded()))]);
    }

    fn loaded(&self) -> LoadedState {
        self.backend.load(self.candidate.clone())
    }

    fn store(&self) -> &dyn Store {
        &*self.backend.store
    }

    fn model(&self, i: usize) -> Model {
        self.servers[i].controller.model().unwrap()
    }

    fn provider(&self, name: &str) -> ProviderIx {
        self.candidate.fleet.provider(&Name::new(name).unwrap()).unwrap()
    }

    fn send(&mut self, i: usize, after: u64, input: Input) {
        self.sent += 1;
        let at = (self.clock + after, self.sent);
        self.servers[i].inbox.insert(at, input);
    }

    fn feed(&mut self, i: usize, inputs: Vec<Input>) {
        let now = self.now(i);
        let controller = &mut self.servers[i].controller;
        let mut effects: Vec<Effect> = inputs.into_iter().flat_map(|input| controller.handle(input, now)).collect();
        effects.extend(controller.step(now));
        for effect in effects {
            self.run_effect(i, effect);
        }
    }

    fn run_effect(&mut self, i: usize, effect: Effect) {
        if self.servers[i].paused_until > self.clock {
            return self.servers[i].held.push(effect);
        }
        let (store, link) = (Arc::clone(&self.backend.store), self.servers[i].link);
        let timeout = || "time-out".to_owned();
        match effect {
            Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                let mut answer = WriteResult::Unavailable { message: timeout() };
                if link != StoreLink::Down {
                    let result = persist::write(&*store, end_revision, puts, &blobs, safety, term);
                    if matches!(result, WriteResult::Done { .. }) {
                        // I2: no effect under a term below the highest seen.
                        let term = term.expect("a clustered server's write carries its term");
                        assert!(term >= self.term, "persisted under term {term}, after term {}", self.term);
                        self.term = term;
                    }
                    answer = if link == StoreLink::Open { result } else { answer };
                }
                self.send(i, STORE_MS, Input::Stored { number, answer });
            }
            Effect::ReadHead { number } => {
                let head = if link == StoreLink::Open { persist::head(&*store).unwrap() } else { HeadRead::Unreadable };
                self.send(i, STORE_MS, Input::Head { number, head });
            }
            Effect::Campaign { claim, me } => {
                let take_term = || persist::take_term(&*store, claim, &me, self.loaded()).unwrap();
                let taken = if link == StoreLink::Down { None } else { take_term() };
                if let Some((term, _)) = &taken {
                    assert!(*term > self.term, "term {term} was taken after {}", self.term);
                    (self.term, self.terms) = (*term, self.terms + 1);
                }
                let answer = match taken {
                    _ if link != StoreLink::Open => CampaignResult::Unavailable { message: timeout() },
                    Some((term, loaded)) => CampaignResult::Won { term, loaded: Box::new(loaded) },
                    None => CampaignResult::Lost,
                };
                self.send(i, self.takeover_ms, Input::CampaignResult(answer));
            }
            Effect::Heartbeat { number, row } => {
                let arrives = !matches!(link, StoreLink::Down | StoreLink::Lossy);
                let result = arrives.then(|| persist::heartbeat(&*store, &row)).filter(|_| link == StoreLink::Open);
                let answer = result.unwrap_or(WriteResult::Unavailable { message: timeout() });
                self.send(i, STORE_MS, Input::HeartbeatResult { number, answer });
            }
            Effect::Follow => self.servers[i].heads.forget(),
            Effect::Publish { generation, plan, .. } => {
                assert!(generation >= self.servers[i].generation, "{generation} after {}", self.servers[i].generation);
                self.servers[i].generation = generation;
                let committed = self.loaded().committed.unwrap();
                if committed.generation == generation {
                    assert_eq!(committed.plan, *plan, "what is published is what is committed");
                }
            }
            Effect::Reply { answer, .. } => self.answers.push(answer),
            Effect::CommitHead(_) => panic!("this fleet has no cells"),
            Effect::Stop { why } => panic!("a clustered server stopped permanently: {why}"),
            Effect::Canary(canary) => self.servers[i].canaries.push(canary),
            Effect::Targets(_)
            | Effect::Suspects(_)
            | Effect::Notify(_)
            | Effect::Detected { .. }
            | Effect::Acked { .. } => {}
        }
    }

    fn run(&mut self, ms: u64) {
        let end = self.clock + ms;
        while self.clock < end {
            self.clock += STEP_MS;
            self.probe();
            self.report_load();
            for i in 0..SERVERS {
                if self.servers[i].alive && self.servers[i].paused_until <= self.clock {
                    self.step_server(i);
                }
            }
        }
    }

    fn step_server(&mut self, i: usize) {
        for effect in std::mem::take(&mut self.servers[i].held) {
            self.run_effect(i, effect);
        }
        if self.servers[i].link == StoreLink::Open && self.clock.is_multiple_of(2 * STEP_MS) {
            let changes = self.servers[i].heads.poll(&*self.backend.store).unwrap();
            if let Some((revision, leader)) = changes.leader {
                self.send(i, 0, Input::Leader { revision, leader });
            }
            if changes.state_changed {
                self.send(i, 0, Input::Followed(Box::new(self.loaded())));
            }
        }
        let now = self.now(i).mono;
        let server = &mut self.servers[i];
        let later = server.inbox.split_off(&(self.clock + 1, 0));
        let mut batch: Vec<Input> = std::mem::replace(&mut server.inbox, later).into_values().collect();
        if batch.is_empty() && server.controller.next_deadline().is_some_and(|d| d <= now) {
            batch.push(Input::Tick);
        }
        if !batch.is_empty() {
            self.feed(i, batch);
        }
    }

    /// Every vantage reports to every server each half second.
    fn probe(&mut self) {
        let fleet = Arc::clone(&self.candidate.fleet);
        for v in 0..fleet.vantages.len() {
            if !(self.clock + v as u64 * 60).is_multiple_of(500) {
                continue;
            }
            let down = |e: &Endpoint| Some(fleet.provider_of(e.region)) == self.dead;
            let seen_down = self.clock >= self.dead_since + 700;
            let see = |e| if down(e) && seen_down { TargetState::Failing } else { TargetState::Ok };
            let mut states: Vec<TargetState> = fleet.endpoints.iter().map(see).collect();
            let is_in_dead_cloud = |edge: &Edge| edge.region.is_some_and(|r| Some(fleet.provider_of(r)) == self.dead);
            append_edges(&fleet, &mut states, |edge| seen_down && is_in_dead_cloud(edge));
            let report = vantage_report(&fleet, v, self.clock, states);
            for i in 0..SERVERS {
                if self.servers[i].alive && !self.without_reports.contains(&i) {
                    self.send(i, 40, Input::Report(report.clone()));
                }
            }
        }
    }

    /// Each second, two edges per group report their planned load to their server, which forwards it to the others with
    /// a delay.
    fn report_load(&mut self) {
        let Some(home) = self.edges_at.filter(|_| self.clock.is_multiple_of(1_000)) else { return };
        let Some(plan) = self.servers[home].controller.model().and_then(|m| m.plan) else { return };
        let (fleet, failing) = (Arc::clone(&self.candidate.fleet), self.failing);
        let region_load = |s: &ClassSplit, w: &Weight| {
            let issued = fleet.demand(s.class, s.group).0 * u64::from(w.share.get()) / 20_000_000;
            let errors = if Some(fleet.provider_of(w.region)) == failing { issued } else { 0 };
            let (region, timed) = (fleet.regions[w.region.at()].name.to_string(), issued - errors);
            RegionLoad { region, issued, errors, timed, took: Millis(20 * timed), ..RegionLoad::default() }
        };
        let regions = |s: &ClassSplit| s.weights.iter().map(|w| region_load(s, w)).collect();
        let class = |s: &ClassSplit| class_load(fleet.class_name(s.class), regions(s));
        for (g, edge) in (0..fleet.groups.len()).flat_map(|g| [(g, 1), (g, 2)]) {
            let classes = plan.splits.iter().filter(|s| s.group.at() == g).map(class).collect();
            let load = load_report(fleet.groups[g].name.as_str(), edge, classes);
            for i in (0..SERVERS).filter(|i| self.servers[*i].alive).collect::<Vec<_>>() {
                let (load, at) = (load.clone(), self.now(i).mono);
                let elsewhere = |load| Input::RemoteLoad { server: "home".into(), at, load };
                let (after, input) = if i == home { (0, Input::Load(load)) } else { (160, elsewhere(load)) };
                self.send(i, after, input);
            }
        }
    }

    fn leaders(&self) -> Vec<usize> {
        let leading = |i: &usize| self.servers[*i].alive && self.servers[*i].controller.is_leader();
        (0..SERVERS).filter(leading).collect()
    }

    #[track_caller]
    fn until(&mut self, ms: u64, what: &str, done: impl Fn(&Self) -> bool) -> u64 {
        let start = self.clock;
        while !done(self) {
            assert!(self.clock - start < ms, "timed out after {ms} ms waiting until: {what}");
            self.run(STEP_MS);
        }
        self.clock - start
    }

    fn command(&mut self, i: usize, command: OperatorCommand) -> Result<CommandReply, Denial> {
        let before = self.answers.len();
        self.feed(i, vec![command_input(self.clock, command)]);
        self.until(2_000, "answered", |cluster| cluster.answers.len() > before);
        self.answers.pop().unwrap()
    }

    fn weight_of(&self, i: usize, provider: ProviderIx) -> u32 {
        let model = self.model(i);
        provider_weight(&model.fleet, &model.plan.unwrap(), provider)
    }

    fn kill_provider(&mut self, provider: ProviderIx) {
        (self.dead, self.dead_since) = (Some(provider), self.clock);
    }

    fn kill(&mut self, i: usize) {
        self.servers[i].alive = false;
        self.servers[i].inbox.clear();
    }
}

fn settled() -> ServerCluster {
    let mut cluster = ServerCluster::new(payroll(&[]));
    cluster.until(1_000, "a leader is elected", |cluster| cluster.leaders().len() == 1);
    cluster.run(15_000);
    assert_eq!((cluster.leaders().len(), cluster.terms), (1, 1), "a live leader is not replaced");
    assert!(cluster.servers.iter().all(|s| s.generation > 0 && s.generation == cluster.servers[0].generation));
    cluster
}

#[test]
fn withdrawn_edge_reaches_followers_and_outlives_the_leader() {
    let mut cluster = ServerCluster::new(edges::shop(&[]));
    cluster.run(15_000);
    let is_withdrawn = |cluster: &ServerCluster, i: usize| {
        let model = cluster.model(i);
        let is_published = cluster.servers[i].generation == model.generation;
        is_published && edges::answer(&model.fleet, &model.plan.unwrap(), "edge-de").share == Bps::ZERO
    };
    cluster.kill_provider(cluster.provider("one"));
    cluster.until(5_000, "every server publishes it", |cluster| (0..SERVERS).all(|i| is_withdrawn(cluster, i)));

    let first = cluster.leaders()[0];
    let follower = (first + 1) % SERVERS;
    let planning_term = |cluster: &ServerCluster| cluster.model(follower).planning_term(cluster.now(follower).mono);
    assert_eq!(planning_term(&cluster), Some(cluster.term));
    cluster.kill(first);
    cluster.until(1_200, "the follower stops relying on the leader", |cluster| planning_term(cluster).is_none());
    cluster.until(5_000, "another server leads", |cluster| cluster.leaders().len() == 1);
    for _ in 0..100 {
        cluster.run(100);
        assert!(is_withdrawn(&cluster, cluster.leaders()[0]));
    }
    assert_eq!(planning_term(&cluster), Some(cluster.term));
}

#[test]
fn all_servers_serve_the_leaders_plan() {
    let mut cluster = settled();
    let aws = cluster.provider("aws");
    assert!((0..SERVERS).all(|i| cluster.weight_of(i, aws) > 0));
    cluster.kill_provider(aws);
    let took = cluster.until(3_000, "no server routes to aws", |c| (0..SERVERS).all(|i| c.weight_of(i, aws) == 0));
    assert!(took >= 700, "not before it could be seen: {took} ms");
    assert_eq!(cluster.terms, 1);
}

#[test]
fn killed_leader_is_replaced_within_three_seconds_and_outage_is_handled() {
    let mut cluster = settled();
    let aws = cluster.provider("aws");
    let first = cluster.leaders()[0];
    cluster.kill(first);
    cluster.kill_provider(aws);
    let took = cluster.until(3_000, "another server leads", |cluster| !cluster.leaders().is_empty());
    assert!(took > 1_000, "the election timeout was observed: {took} ms");
    let next = cluster.leaders()[0];
    // The new leader has been evaluating health all along, so its first cycle handles the outage.
    cluster.until(100, "aws has no weight", |cluster| cluster.weight_of(next, aws) == 0);
    cluster.start(first);
    cluster.run(5_000);
    assert_eq!(cluster.leaders(), [next], "the restarted server is a follower");
    assert_eq!(cluster.weight_of(first, aws), 0);
    // The verdict was reached while there was no leader, so it is journalled in the new term.
    let end = cluster.backend.end().sequence;
    let entries = history::entries(cluster.store(), 0, end, 1_000).unwrap();
    let messages: Vec<String> = entries.iter().map(|entry| entry.sentence()).collect();
    let term = messages.iter().rposition(|text| text.contains("became leader in term 2")).expect("a term was taken");
    assert!(messages[..term].iter().all(|text| !text.contains("down")), "{messages:?}");
    assert!(messages[term..].iter().any(|text| text.starts_with("aws is down (")), "{messages:?}");
}

/// The leader's heartbeats are persisted, but it gets no responses. It must not look alive to the others.
#[test]
fn leader_without_store_responses_is_replaced() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    cluster.servers[first].link = StoreLink::NoResponses;
    cluster.until(3_000, "another server leads", |cluster| cluster.terms == 2);
    cluster.run(5_000);
    cluster.servers[first].link = StoreLink::Open;
    cluster.until(5_000, "exactly one leader", |cluster| cluster.leaders().len() == 1);
    assert!(cluster.terms == 2 && cluster.leaders() != [first], "{} terms", cluster.terms);
}

#[test]
fn heartbeat_after_an_unanswered_one_does_not_delay_takeover() {
    for phase in 0..6 {
        let mut cluster = settled();
        let first = cluster.leaders()[0];
        (0..SERVERS).filter(|i| *i != first).for_each(|i| cluster.kill(i));
        cluster.servers[first].link = StoreLink::NoResponses;
        cluster.run(1_000 + phase * 500);
        cluster.start((first + 1) % SERVERS);
        cluster.until(2_000, "one election timeout is enough", |cluster| cluster.terms == 2);
    }
}

/// A leader cut off from gossip cannot see outages, but another server can. If no server gets reports, the leader
/// stays.
#[test]
fn leader_without_prober_reports_hands_over() {
    let mut cluster = settled();
    let aws = cluster.provider("aws");
    let first = cluster.leaders()[0];
    cluster.without_reports = vec![first];
    cluster.run(1_000);
    cluster.kill_provider(aws);
    // Its last reports count for two seconds. Its next heartbeat then steps down, so no election timeout is needed.
    let took = cluster.until(2_000, "another server leads", |cluster| cluster.terms == 2);
    assert!(took > 500, "not while its reports are still fresh: {took} ms");
    cluster.until(500, "aws has no weight", |cluster| (0..SERVERS).any(|i| cluster.weight_of(i, aws) == 0));
    cluster.until(1_000, "all serve that", |cluster| (0..SERVERS).all(|i| cluster.weight_of(i, aws) == 0));
    let next = cluster.leaders()[0];
    assert_ne!(next, first);
    // Now no server gets reports, including the leader.
    cluster.without_reports = (0..SERVERS).collect();
    cluster.run(70_000);
    assert_eq!((cluster.terms, cluster.leaders()), (2, vec![next]));
    // A server without reports still takes over when the leader dies.
    cluster.kill(next);
    let took = cluster.until(3_000, "another server leads", |cluster| cluster.terms == 3);
    assert!(took > 1_000, "the election timeout was observed: {took} ms");
    cluster.until(500, "the new leader sees its win", |cluster| !cluster.leaders().is_empty());
    // This leader never got reports. Another server takes over as soon as it gets them.
    let (third, with_reports) =
        (cluster.leaders()[0], (0..SERVERS).find(|i| cluster.servers[*i].alive && !cluster.leaders().contains(i)));
    cluster.without_reports = vec![third];
    cluster.until(4_000, "the server with reports leads", |cluster| cluster.leaders() == [with_reports.unwrap()]);
}

#[test]
fn leader_with_an_expired_certificate_hands_over_only_to_a_valid_one() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    (0..SERVERS).for_each(|i| cluster.feed(i, vec![Input::CertificateExpired(true)]));
    cluster.run(10_000);
    assert_eq!((cluster.terms, cluster.leaders()), (1, vec![first]));
    let renewed = (first + 2) % SERVERS;
    cluster.feed(renewed, vec![Input::CertificateExpired(false)]);
    cluster.until(4_000, "the renewed server leads", |cluster| cluster.leaders() == [renewed]);
    cluster.run(10_000);
    assert_eq!((cluster.terms, cluster.leaders()), (2, vec![renewed]));
}

/// The leader has no edges of its own, and its successor has seen the same load reports.
#[test]
fn remote_edge_reports_count_under_every_leader() {
    let mut cluster = settled();
    let aws = cluster.provider("aws");
    let first = cluster.leaders()[0];
    let home = (first + 1) % SERVERS;
    cluster.edges_at = Some(home);
    cluster.run(10_000);
    let initial = cluster.weight_of(first, aws);
    cluster.failing = Some(aws);
    let took =
        cluster.until(20_000, "aws has no weight", |cluster| (0..SERVERS).all(|i| cluster.weight_of(i, aws) == 0));
    assert!(initial > 0 && took > 1_000, "{took} ms");

    // The same again, but the leader dies as the errors begin.
    let mut cluster = settled();
    cluster.edges_at = Some(home);
    cluster.run(10_000);
    cluster.kill(first);
    cluster.failing = Some(aws);
    cluster.until(3_000, "another server leads", |cluster| !cluster.leaders().is_empty());
    let next = cluster.leaders()[0];
    let took = cluster.until(took, "aws has no weight", |cluster| cluster.weight_of(next, aws) == 0);
    println!("left {took} ms after the takeover");
}

#[test]
fn follower_redirects_to_leader_and_resignation_hands_over_immediately() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    let other = (first + 1) % SERVERS;
    let denial = cluster.command(other, drain("azure")).unwrap_err();
    assert_eq!(denial.leader_url, Some(format!("http://10.0.0.{first}:8400")));
    assert!(denial.why.contains(&format!("server-{first} is the leader")), "{denial:?}");
    assert!(cluster.command(first, drain("azure")).is_ok());
    cluster.run(1_000);
    assert_eq!(cluster.model(other).intents.drains.len(), 1, "it knows the drain too");
    persist::resign(cluster.store(), cluster.term).unwrap();
    cluster.kill(first);
    let took = cluster.until(500, "another server leads", |cluster| !cluster.leaders().is_empty());
    assert!(took < 300, "{took} ms");
    let next = cluster.leaders()[0];
    assert_eq!(cluster.model(next).intents.drains.len(), 1, "a drain outlives its server");
}

/// Every server serves a canary, because its edge may connect to any. The next leader rolls it back, and it is never
/// served again.
#[test]
fn canary_ends_with_its_leader() {
    let mut cluster = settled();
    let (first, from) = (cluster.leaders()[0], cluster.candidate.fleet.revision);
    let new = payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")]);
    let edge = ConnectedEdge {
        name: "edge-de-1".to_owned(),
        group: "edge-de".to_owned(),
        profile: String::new(),
        has_own_routes: false,
        remote: true,
    };
    cluster.command(first, reload_with_canary(&new, from, vec![edge])).unwrap();
    let serves = |server: &Server| server.canaries.last().is_some_and(Option::is_some);
    cluster.until(1_000, "all serve it", |cluster| cluster.servers.iter().all(serves));
    cluster.kill(first);
    cluster.servers.iter_mut().for_each(|server| server.canaries.clear());
    cluster.until(3_000, "another server leads", |cluster| !cluster.leaders().is_empty());
    cluster.run(1_000);
    for server in cluster.servers.iter().filter(|server| server.alive) {
        let again = server.canaries.iter().filter(|canary| canary.is_some()).count();
        assert_eq!((server.canaries.is_empty(), again), (false, 0), "{:?}", server.canaries);
    }
    let row = cluster.loaded().rollout.unwrap();
    assert_eq!((row.to, row.stage), (new.fleet.revision, RolloutStage::RolledBack));
}

#[test]
fn follower_previews_a_drain_only_while_no_leader_is_known() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    let other = (first + 1) % SERVERS;
    let preview = DrainCommand { location: "azure".to_owned(), dry_run: true, ..DrainCommand::default() };
    let denial = cluster.command(other, OperatorCommand::Drain(preview.clone())).unwrap_err();
    assert!(denial.leader_url.is_some(), "{denial:?}");
    cluster.servers.iter_mut().for_each(|server| server.link = StoreLink::Down);
    cluster.kill(first);
    cluster.until(7_000, "no leader is reported", |cluster| cluster.model(other).leader.is_none());
    let reply = cluster.command(other, OperatorCommand::Drain(preview)).unwrap();
    assert!(reply.messages[0].starts_with("no leader is known"), "{reply:?}");
    assert!(reply.plans.is_some() && !reply.changed, "{reply:?}");
    assert!(cluster.model(other).intents.drains.is_empty());
}

/// The leader dies while the store is unreachable, so nobody can take over and its row remains.
#[test]
fn long_silent_leader_is_reported_as_absent() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    let other = (first + 1) % SERVERS;
    let named = |cluster: &ServerCluster| cluster.model(other).leader.map(|leader| leader.name);
    cluster.servers.iter_mut().for_each(|server| server.link = StoreLink::Down);
    cluster.kill(first);
    cluster.run(4_000);
    assert_eq!(named(&cluster), Some(format!("server-{first}")), "it may only be slow");
    cluster.until(3_000, "no leader is reported", |cluster| named(cluster).is_none());
    assert!(cluster.model(other).is_leaderless(), "this raises an alert");
    let denial = cluster.command(other, drain("azure")).unwrap_err();
    assert!(denial.leader_url.is_none() && denial.why == "no server is the leader now", "{denial:?}");
    let message = "no leader".to_owned();
    cluster.feed(other, vec![Input::StoreHealth(StoreState::Unavailable { message })]);
    let denial = cluster.command(other, drain("azure")).unwrap_err();
    assert!(denial.leader_url.is_none() && denial.why.ends_with("does not answer: no leader"), "{denial:?}");
    assert!(denial.remedy.contains("store-away"), "{denial:?}");
    assert!(!cluster.model(other).is_leaderless(), "a server that reaches the store may be leading");
    cluster.servers.iter_mut().for_each(|server| server.link = StoreLink::Open);
    let dead = format!("server-{first}");
    cluster.until(3_000, "the next one is named", |cluster| named(cluster).is_some_and(|name| name != dead));
}

/// A store that was wiped, or restored at the same address, restarts its revisions.
#[test]
fn leader_row_with_a_lower_revision_is_accepted() {
    let mut cluster = settled();
    let other = (cluster.leaders()[0] + 1) % SERVERS;
    let leader = LeaderRow { term: 7, name: "server-9".into(), ..LeaderRow::default() };
    cluster.feed(other, vec![Input::Leader { revision: 1, leader: Some(leader.clone()) }]);
    assert_eq!(cluster.model(other).leader, Some(leader));
}

/// With no commands or changes, only heartbeats reveal the failure.
#[test]
fn idle_leader_detects_unavailable_store() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    (0..SERVERS).filter(|i| *i != first).for_each(|i| cluster.kill(i));
    let store = |cluster: &ServerCluster| cluster.model(first).store;
    assert_eq!(store(&cluster), StoreState::Healthy);
    let end = cluster.backend.end();
    cluster.servers[first].link = StoreLink::Down;
    cluster.until(1_000, "the store is unavailable", |c| matches!(store(c), StoreState::Unavailable { .. }));
    cluster.servers[first].link = StoreLink::Open;
    // It gives the others time to take over before its next heartbeat.
    cluster.until(4_000, "the store is reported healthy", |cluster| store(cluster) == StoreState::Healthy);
    assert_eq!((cluster.leaders(), cluster.backend.end()), (vec![first], end), "nothing was written");
}

/// For example, the prefix is deleted or the members start with new disks.
#[test]
fn wiped_store_is_refilled_with_current_state() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    cluster.kill(first);
    cluster.until(3_000, "another server leads", |cluster| !cluster.leaders().is_empty());
    cluster.start(first);
    cluster.run(1_000);
    let leading = cluster.leaders()[0];
    cluster.command(leading, drain("azure")).unwrap();
    cluster.run(1_000);
    let generation = cluster.servers[leading].generation;
    cluster.backend = SimulatedStore::default();
    // Every write checks that no term is reused.
    cluster.until(3_000, "a plan is stored", |cluster| cluster.backend.committed().is_some());
    assert!(persist::term(cluster.store()).unwrap() > 2);
    cluster.run(1_000);
    (0..SERVERS).for_each(|i| cluster.kill(i));
    (0..SERVERS).for_each(|i| cluster.start(i));
    cluster.until(3_000, "exactly one leader", |cluster| cluster.leaders().len() == 1);
    cluster.run(2_000);
    let azure = cluster.provider("azure");
    for i in 0..SERVERS {
        let model = cluster.model(i);
        assert!(model.generation > generation, "generation {} after {generation}", model.generation);
        assert_eq!((model.intents.drains.len(), cluster.weight_of(i, azure)), (1, 0), "the drain at server-{i}");
    }
}

#[test]
fn unanswered_takeover_recognises_its_own_row() {
    let mut cluster = settled();
    let first = cluster.leaders()[0];
    let (second, third) = ((first + 1) % SERVERS, (first + 2) % SERVERS);
    cluster.kill(first);
    cluster.kill(third);
    // Let it see the last heartbeat.
    cluster.run(500);
    cluster.servers[second].link = StoreLink::NoResponses;
    cluster.until(3_000, "it has the term", |cluster| cluster.terms == 2);
    cluster.servers[second].link = StoreLink::Open;
    cluster.run(100);
    assert!(cluster.leaders().is_empty(), "it got no response");
    let denial = cluster.command(second, drain("azure")).unwrap_err();
    assert!(denial.leader_url.is_none() && denial.why == "no server is the leader now", "{denial:?}");
    let took = cluster.until(600, "it leads before the election timeout", |cluster| cluster.leaders() == [second]);
    println!("after {took} ms more");
    assert_eq!(cluster.terms, 3);
}

#[test]
fn stale_leader_writes_nothing() {
    let mut cluster = settled();
    let aws = cluster.provider("aws");
    let first = cluster.leaders()[0];
    // The process pauses while a command's write is on its way to the store.
    cluster.servers[first].paused_until = cluster.clock + 6_000;
    cluster.feed(first, vec![command_input(7, drain("aws"))]);
    assert!(!cluster.servers[first].held.is_empty(), "an effect was delayed by the pause");
    cluster.run(5_000);
    assert_eq!(cluster.terms, 2);
    cluster.until(3_000, "the answer", |cluster| !cluster.answers.is_empty());
    let denial = cluster.answers.pop().unwrap().unwrap_err();
    assert!(matches!(denial.kind, DenialKind::NotLeader | DenialKind::Unavailable), "{denial:?}");
    cluster.run(1_000);
    assert_ne!(cluster.leaders(), [first]);
    assert!(cluster.weight_of(first, aws) > 0, "the late command was not persisted");
}

/// The leader's write is persisted but unanswered, its heartbeats are lost, and another server takes over slowly. The
/// journal end matches its own write, yet its term is over.
#[test]
fn unanswered_write_does_not_revive_an_ended_term() {
    // Timing decides whether it reads the end before its next heartbeat is rejected.
    for phase in 0..13 {
        let mut cluster = settled();
        let first = cluster.leaders()[0];
        cluster.takeover_ms = 1_500;
        cluster.run(phase * 2 * STEP_MS);
        cluster.servers[first].link = StoreLink::Lossy;
        cluster.feed(first, vec![command_input(7, drain("azure"))]);
        cluster.until(4_000, "another has the term", |cluster| cluster.terms == 2);
        cluster.servers[first].link = StoreLink::Open;
        cluster.run(5_000);
        assert_eq!(cluster.leaders().len(), 1);
        assert_ne!(cluster.leaders(), [first]);
    }
}

/// A random fault: (action, server, duration).
type RandomFault = (u8, u8, u16);

fn apply(cluster: &mut ServerCluster, (what, server, duration): RandomFault) {
    let i = usize::from(server) % SERVERS;
    let provider = ProviderIx::from(usize::from(server) % cluster.candidate.fleet.providers.len());
    match what {
        0 => cluster.kill(i),
        1 | 2 => cluster.start(i),
        3 | 4 => cluster.servers[i].paused_until = cluster.clock + u64::from(duration) * 4,
        5 => cluster.servers[i].link = StoreLink::Down,
        6 => cluster.servers[i].link = if server % 2 == 0 { StoreLink::NoResponses } else { StoreLink::Lossy },
        7 | 8 => cluster.servers[i].link = StoreLink::Open,
        9 => cluster.kill_provider(provider),
        10 => cluster.dead = None,
        _ if cluster.servers[i].alive && cluster.servers[i].paused_until <= cluster.clock => {
            let location = ["aws", "azure", "gcp"][usize::from(server) % 3];
            let command = if duration.is_multiple_of(2) { drain(location) } else { restore(location) };
            cluster.feed(i, vec![command_input(0, command)]);
        }
        _ => {}
    }
    cluster.run(u64::from(duration));
}

/// Under simultaneous leaders, pauses and lost responses, no write uses an old term (I2, checked in `run_effect`) and
/// the journal stays one chain. After recovery there is one leader and all servers serve the same plan.
#[test]
fn random_faults_yield_a_single_history() {
    // Run a tenth of `PROPTEST_CASES`, because each case simulates a minute of three servers.
    let cases = (Config::default().cases / 10).max(1);
    let mut runner = TestRunner::new(Config { cases, source_file: Some(file!()), ..Config::default() });
    let faults = prop::collection::vec((0u8..13, any::<u8>(), 20u16..2_500), 4..24);
    let candidate = payroll(&[]);
    let run = runner.run(&faults, |faults| {
        let mut cluster = ServerCluster::new(candidate.clone());
        cluster.run(2_000);
        for fault in faults {
            apply(&mut cluster, fault);
        }
        for i in 0..SERVERS {
            cluster.servers[i].link = StoreLink::Open;
            cluster.start(i);
        }
        cluster.run(20_000);
        let leaders = cluster.leaders();
        prop_assert_eq!(leaders.len(), 1, "exactly one leader in the end");
        let generations: Vec<u64> = cluster.servers.iter().map(|s| s.generation).collect();
        prop_assert!(generations.iter().all(|g| *g == generations[0]), "all serve the same: {:?}", generations);
        one_chain(&cluster)
    });
    run.unwrap_or_else(|e| panic!("{e}"));
}

/// Checks that the journal is intact and that its terms and generations only increase.
fn one_chain(cluster: &ServerCluster) -> Result<(), TestCaseError> {
    let (mut next, mut last) = (Some(0), (0, 0));
    while let Some(after) = next {
        let page = history::verified_page(cluster.store(), after, 1_000)?;
        prop_assert!(page.chain_error.is_none(), "{:?}", page.chain_error);
        for entry in &page.entries {
            if let EntryBody::Decision(d) = &entry.body {
                prop_assert!((d.term, d.generation) > last, "{:?} after {last:?}", (d.term, d.generation));
                last = (d.term, d.generation);
            }
        }
        next = page.next;
    }
    Ok(())
}
