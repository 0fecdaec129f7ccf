//! Tests leader election among servers that may be killed, paused or cut off from the store at any moment. Store, write
//! and read code is the production code. Only time and the store connections are simulated.

use crate::world::{STEP_MS, drain, payroll, reload_first};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestRng, TestRunner};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::persist::{self, Heads};
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::Memory;
use tidegate_store::conformance::Hand;
use tidegate_store::record::{Driver, EntryBody};

const SERVERS: usize = 3;
/// Round-trip time to the store.
const STORE_MS: u64 = 20;

/// The state of a server's connection to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Open,
    /// Writes arrive but get no response. Heartbeats and reads are lost.
    Lossy,
    /// Nothing arrives.
    Shut,
    /// Writes and heartbeats arrive but get no response.
    Deaf,
}

struct Server {
    controller: Controller,
    heads: Heads,
    /// Offset of its monotonic clock.
    base: u64,
    alive: bool,
    /// Paused until this time.
    still: u64,
    way: Way,
    mail: BTreeMap<(u64, u64), Input>,
    generation: u64,
    /// Effects delayed by a pause. They run when it ends.
    held: Vec<Effect>,
    /// Canary plans that it was asked to serve. `None` ends a canary.
    trials: Vec<Option<Trial>>,
}

struct Cell {
    candidate: Candidate,
    store: Arc<Memory>,
    servers: Vec<Server>,
    clock: u64,
    mails: u64,
    dead: Option<ProviderIx>,
    dead_since: u64,
    /// The highest term of any persisted write.
    term: u64,
    answers: Vec<Result<Answer, Denial>>,
    terms: u64,
    /// Duration of a takeover, including the reads.
    leads_in: u64,
    /// The server to which all edges are connected, if there are any.
    edges_at: Option<usize>,
    /// The provider where every request fails, whatever the probers see.
    erring: Option<ProviderIx>,
    /// Servers that receive no prober reports.
    unheard: Vec<usize>,
}

impl Cell {
    fn new(candidate: Candidate) -> Self {
        let server = |i: usize| Server {
            controller: Controller::new(),
            heads: Heads::default(),
            base: 1_000_000_000 * (i as u64 + 1),
            alive: false,
            still: 0,
            way: Way::Open,
            mail: BTreeMap::new(),
            generation: 0,
            held: Vec::new(),
            trials: Vec::new(),
        };
        let mut cell = Self {
            candidate,
            store: Arc::new(Memory::new(Hand::default().clock(), 64)),
            servers: (0..SERVERS).map(server).collect(),
            clock: 0,
            mails: 0,
            dead: None,
            dead_since: 0,
            term: 0,
            answers: Vec::new(),
            terms: 0,
            leads_in: STORE_MS,
            edges_at: None,
            erring: None,
            unheard: Vec::new(),
        };
        (0..SERVERS).for_each(|i| cell.start(i));
        cell
    }

    fn now(&self, i: usize) -> Now {
        let base = Mono(self.servers[i].base);
        Now { mono: base + Millis(self.clock), wall: Wall(1_700_000_000_000) + Millis(self.clock) }
    }

    fn start(&mut self, i: usize) {
        let of = &mut self.servers[i];
        if of.alive || of.way != Way::Open {
            return;
        }
        let (name, api) = (format!("server-{i}"), format!("http://10.0.0.{i}:8400"));
        of.controller = Controller::among(Identity { name, api });
        (of.alive, of.generation, of.base) = (true, 0, of.base / 2 + 77_000_000_000);
        of.heads.forget();
        of.held.clear();
        of.mail.clear();
        let loaded = self.loaded();
        self.feed(i, vec![Input::Loaded(Box::new(loaded))]);
    }

    fn loaded(&self) -> Loaded {
        persist::load(&*self.store, self.candidate.clone(), "test").unwrap()
    }

    fn send(&mut self, i: usize, after: u64, input: Input) {
        self.mails += 1;
        let at = (self.clock + after, self.mails);
        self.servers[i].mail.insert(at, input);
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
        if self.servers[i].still > self.clock {
            return self.servers[i].held.push(effect);
        }
        let (store, way) = (Arc::clone(&self.store), self.servers[i].way);
        let away = || "time-out".to_owned();
        match effect {
            Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                let mut answer = Stored::Unavailable { words: away() };
                if way != Way::Shut {
                    let kept = persist::write(&*store, end_revision, puts, &blobs, safety, term);
                    if matches!(kept, Stored::Done { .. }) {
                        // I2: no effect under a term below the highest seen.
                        let term = term.expect("a clustered server's write carries its term");
                        assert!(term >= self.term, "persisted under term {term}, after term {}", self.term);
                        self.term = term;
                    }
                    answer = if way == Way::Open { kept } else { answer };
                }
                self.send(i, STORE_MS, Input::Stored { number, answer });
            }
            Effect::ReadHead { number } => {
                let head = if way == Way::Open { persist::head(&*store).unwrap() } else { Head::Unreadable };
                self.send(i, STORE_MS, Input::Head { number, head });
            }
            Effect::Lead { seen, me } => {
                let loaded = self.loaded();
                let taken = if way == Way::Shut { None } else { persist::lead(&*store, seen, &me, loaded).unwrap() };
                if let Some((term, _)) = &taken {
                    assert!(*term > self.term, "term {term} was taken after {}", self.term);
                    (self.term, self.terms) = (*term, self.terms + 1);
                }
                let answer = match taken {
                    _ if way != Way::Open => Led::Unavailable { words: away() },
                    Some((term, loaded)) => Led::Taken { term, loaded: Box::new(loaded) },
                    None => Led::Refused,
                };
                self.send(i, self.leads_in, Input::Led(answer));
            }
            Effect::Beat { number, row } => {
                let kept =
                    if matches!(way, Way::Shut | Way::Lossy) { None } else { Some(persist::beat(&*store, &row)) };
                let answer = kept.filter(|_| way == Way::Open).unwrap_or(Stored::Unavailable { words: away() });
                self.send(i, STORE_MS, Input::Beaten { number, answer });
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
            Effect::Answer { answer, .. } => self.answers.push(answer),
            Effect::Stop { why } => panic!("a clustered server stopped permanently: {why}"),
            Effect::Try(trial) => self.servers[i].trials.push(trial),
            Effect::Targets(_) | Effect::Tell(_) | Effect::Detected { .. } | Effect::Acked { .. } => {}
        }
    }

    fn run(&mut self, ms: u64) {
        let end = self.clock + ms;
        while self.clock < end {
            self.clock += STEP_MS;
            self.probe();
            self.drive();
            for i in 0..SERVERS {
                if self.servers[i].alive && self.servers[i].still <= self.clock {
                    self.turn(i);
                }
            }
        }
    }

    fn turn(&mut self, i: usize) {
        for effect in std::mem::take(&mut self.servers[i].held) {
            self.run_effect(i, effect);
        }
        if self.servers[i].way == Way::Open && self.clock.is_multiple_of(2 * STEP_MS) {
            let news = self.servers[i].heads.look(&*self.store).unwrap();
            if let Some((revision, driver)) = news.driver {
                self.send(i, 0, Input::Driver { revision, driver });
            }
            if news.stands {
                let loaded = Box::new(self.loaded());
                self.send(i, 0, Input::Followed(loaded));
            }
        }
        let now = self.now(i).mono;
        let of = &mut self.servers[i];
        let later = of.mail.split_off(&(self.clock + 1, 0));
        let mut batch: Vec<Input> = std::mem::replace(&mut of.mail, later).into_values().collect();
        if batch.is_empty() && of.controller.next_deadline().is_some_and(|d| d <= now) {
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
            let targets: Vec<TargetState> = fleet.endpoints.iter().map(see).collect();
            for i in 0..SERVERS {
                let report = ReportIn {
                    vantage: fleet.vantages[v].name.to_string(),
                    incarnation: 1,
                    sequence: self.clock,
                    revision: fleet.revision.short(),
                    own: VantageSelf { references_reached: 3, reference_networks: 3, self_doubt: false },
                    targets: targets.clone(),
                    rtt: vec![RttClass(4); targets.len()],
                    causes: Vec::new(),
                };
                if self.servers[i].alive && !self.unheard.contains(&i) {
                    self.send(i, 40, Input::Report(report));
                }
            }
        }
    }

    /// Each second, two edges per group report their planned load to their server, which forwards it to the others with
    /// a delay.
    fn drive(&mut self) {
        let Some(home) = self.edges_at.filter(|_| self.clock.is_multiple_of(1_000)) else { return };
        let Some(plan) = self.servers[home].controller.model().and_then(|m| m.plan) else { return };
        let (fleet, erring) = (Arc::clone(&self.candidate.fleet), self.erring);
        let place = |s: &ClassSplit, w: &Weight| {
            let issued = fleet.demand(s.class, s.group).0 * u64::from(w.share.get()) / 20_000_000;
            let errors = if Some(fleet.provider_of(w.region)) == erring { issued } else { 0 };
            let (region, timed) = (fleet.regions[w.region.at()].name.to_string(), issued - errors);
            PlaceLoad { region, issued, errors, open: 0, timed, took: Millis(20 * timed) }
        };
        let class = |s: &ClassSplit| ClassLoad {
            class: fleet.class_name(s.class),
            interval: Millis(1_000),
            dropped: 0,
            places: s.weights.iter().map(|w| place(s, w)).collect(),
        };
        for (g, edge) in (0..fleet.groups.len()).flat_map(|g| [(g, 1), (g, 2)]) {
            let group = fleet.groups[g].name.to_string();
            let classes = plan.splits.iter().filter(|s| s.group.at() == g).map(class).collect();
            let (edge, endpoints) = (format!("{group}-{edge}"), EndpointLoads::default());
            let load = LoadIn::Reported { edge, group, stream: 1, classes, endpoints };
            for i in (0..SERVERS).filter(|i| self.servers[*i].alive).collect::<Vec<_>>() {
                let (load, at) = (load.clone(), self.now(i).mono);
                let elsewhere = |load| Input::LoadElsewhere { server: "home".into(), at, load };
                let (after, input) = if i == home { (0, Input::Load(load)) } else { (160, elsewhere(load)) };
                self.send(i, after, input);
            }
        }
    }

    fn drivers(&self) -> Vec<usize> {
        let drives = |i: &usize| self.servers[*i].alive && self.servers[*i].controller.drives();
        (0..SERVERS).filter(drives).collect()
    }

    #[track_caller]
    fn until(&mut self, ms: u64, what: &str, done: impl Fn(&Self) -> bool) -> u64 {
        let start = self.clock;
        while !done(self) {
            assert!(self.clock - start < ms, "after {ms} ms still not: {what}");
            self.run(STEP_MS);
        }
        self.clock - start
    }

    fn ask(&mut self, i: usize, ask: Ask) -> Result<Answer, Denial> {
        let before = self.answers.len();
        self.feed(i, vec![Input::Ask { ticket: Ticket(self.clock), by: "ann".into(), reason: "test".into(), ask }]);
        self.until(2_000, "answered", |cell| cell.answers.len() > before);
        self.answers.pop().unwrap()
    }

    fn weight_of(&self, i: usize, provider: ProviderIx) -> u32 {
        let model = self.servers[i].controller.model().unwrap();
        let plan = model.plan.unwrap();
        let there = |w: &&Weight| model.fleet.provider_of(w.region) == provider;
        plan.splits.iter().flat_map(|s| &s.weights).filter(there).map(|w| u32::from(w.share.get())).sum()
    }

    fn kill(&mut self, i: usize) {
        self.servers[i].alive = false;
        self.servers[i].mail.clear();
    }
}

fn settled() -> Cell {
    let mut cell = Cell::new(payroll(&[]));
    cell.until(1_000, "a leader is elected", |cell| cell.drivers().len() == 1);
    cell.run(15_000);
    assert_eq!((cell.drivers().len(), cell.terms), (1, 1), "a live leader is not replaced");
    assert!(cell.servers.iter().all(|s| s.generation > 0 && s.generation == cell.servers[0].generation));
    cell
}

#[test]
fn all_serve_what_one_decides() {
    let mut cell = settled();
    let aws = cell.candidate.fleet.provider(&Name::new("aws").unwrap()).unwrap();
    assert!((0..SERVERS).all(|i| cell.weight_of(i, aws) > 0));
    (cell.dead, cell.dead_since) = (Some(aws), cell.clock);
    let took = cell.until(3_000, "all have left aws", |c| (0..SERVERS).all(|i| c.weight_of(i, aws) == 0));
    assert!(took >= 700, "not before it could be seen: {took} ms");
    assert_eq!(cell.terms, 1);
}

#[test]
fn a_killed_driver_is_followed_within_three_seconds_and_a_loss_meanwhile_is_answered() {
    let mut cell = settled();
    let aws = cell.candidate.fleet.provider(&Name::new("aws").unwrap()).unwrap();
    let first = cell.drivers()[0];
    cell.kill(first);
    (cell.dead, cell.dead_since) = (Some(aws), cell.clock);
    let took = cell.until(3_000, "another server leads", |cell| !cell.drivers().is_empty());
    assert!(took > 1_000, "the election timeout was observed: {took} ms");
    let next = cell.drivers()[0];
    // The new leader has been evaluating health all along, so its first cycle handles the outage.
    cell.until(100, "aws is left", |cell| cell.weight_of(next, aws) == 0);
    cell.start(first);
    cell.run(5_000);
    assert_eq!(cell.drivers(), [next], "the restarted server is a follower");
    assert_eq!(cell.weight_of(first, aws), 0);
    // The verdict was reached while there was no leader, so it is journalled in the new term.
    let end = history::end(&*cell.store).unwrap().sequence;
    let entries = history::entries(&*cell.store, 0, end, 1_000).unwrap();
    let told: Vec<String> = entries.iter().map(|entry| entry.sentence()).collect();
    let term = told.iter().rposition(|text| text.contains("became leader in term 2")).expect("a term was taken");
    assert!(told[..term].iter().all(|text| !text.contains("down")), "{told:?}");
    assert!(told[term..].iter().any(|text| text.starts_with("aws is down (")), "{told:?}");
}

/// Its heartbeats are persisted but it gets no responses. It must not look alive meanwhile.
#[test]
fn a_driver_without_answers_of_the_store_is_followed_though_its_beats_get_there() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    cell.servers[first].way = Way::Deaf;
    cell.until(3_000, "another server leads", |cell| cell.terms == 2);
    cell.run(5_000);
    cell.servers[first].way = Way::Open;
    cell.until(5_000, "exactly one leader", |cell| cell.drivers().len() == 1);
    assert!(cell.terms == 2 && cell.drivers() != [first], "{} terms", cell.terms);
}

#[test]
fn a_beat_after_one_without_an_answer_holds_nobody_up() {
    for phase in 0..6 {
        let mut cell = settled();
        let first = cell.drivers()[0];
        (0..SERVERS).filter(|i| *i != first).for_each(|i| cell.kill(i));
        cell.servers[first].way = Way::Deaf;
        cell.run(1_000 + phase * 500);
        cell.start((first + 1) % SERVERS);
        cell.until(2_000, "one election timeout is enough", |cell| cell.terms == 2);
    }
}

/// A leader cut off from gossip cannot see outages, but another server can. If no server gets reports, the leader
/// stays.
#[test]
fn a_driver_that_hears_no_prober_hands_over_to_one_that_does() {
    let mut cell = settled();
    let aws = cell.candidate.fleet.provider(&Name::new("aws").unwrap()).unwrap();
    let first = cell.drivers()[0];
    cell.unheard = vec![first];
    cell.run(1_000);
    (cell.dead, cell.dead_since) = (Some(aws), cell.clock);
    // Its last reports count for two seconds. Its next heartbeat then steps down, so no election timeout is needed.
    let took = cell.until(2_000, "another server leads", |cell| cell.terms == 2);
    assert!(took > 500, "not while its reports are still fresh: {took} ms");
    cell.until(500, "aws is left", |cell| (0..SERVERS).any(|i| cell.weight_of(i, aws) == 0));
    cell.until(1_000, "all serve that", |cell| (0..SERVERS).all(|i| cell.weight_of(i, aws) == 0));
    let next = cell.drivers()[0];
    assert_ne!(next, first);
    // Now no server gets reports, including the leader.
    cell.unheard = (0..SERVERS).collect();
    cell.run(70_000);
    assert_eq!((cell.terms, cell.drivers()), (2, vec![next]));
    // A server without reports still takes over when the leader dies.
    cell.kill(next);
    let took = cell.until(3_000, "another server leads", |cell| cell.terms == 3);
    assert!(took > 1_000, "the election timeout was observed: {took} ms");
    cell.until(500, "it knows", |cell| !cell.drivers().is_empty());
    // This leader never got reports. Another server takes over as soon as it gets them.
    let (third, hears) =
        (cell.drivers()[0], (0..SERVERS).find(|i| cell.servers[*i].alive && !cell.drivers().contains(i)));
    cell.unheard = vec![third];
    cell.until(4_000, "the server with reports leads", |cell| cell.drivers() == [hears.unwrap()]);
}

/// The leader has no edges of its own, and its successor has seen the same load reports.
#[test]
fn what_edges_see_at_another_server_counts_with_every_driver() {
    let mut cell = settled();
    let aws = cell.candidate.fleet.provider(&Name::new("aws").unwrap()).unwrap();
    let first = cell.drivers()[0];
    let home = (first + 1) % SERVERS;
    cell.edges_at = Some(home);
    cell.run(10_000);
    let stood = cell.weight_of(first, aws);
    cell.erring = Some(aws);
    let took = cell.until(20_000, "aws is left", |cell| (0..SERVERS).all(|i| cell.weight_of(i, aws) == 0));
    assert!(stood > 0 && took > 1_000, "{took} ms");

    // The same again, but the leader dies as the errors begin.
    let mut cell = settled();
    cell.edges_at = Some(home);
    cell.run(10_000);
    cell.kill(first);
    cell.erring = Some(aws);
    cell.until(3_000, "another server leads", |cell| !cell.drivers().is_empty());
    let next = cell.drivers()[0];
    let took = cell.until(took, "aws is left", |cell| cell.weight_of(next, aws) == 0);
    println!("left {took} ms after the takeover");
}

#[test]
fn one_that_follows_names_the_driver_and_one_that_resigns_is_followed_at_once() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    let other = (first + 1) % SERVERS;
    let denial = cell.ask(other, drain("azure")).unwrap_err();
    assert_eq!(denial.elsewhere, Some(format!("http://10.0.0.{first}:8400")));
    assert!(denial.why.contains(&format!("server-{first} is the leader")), "{denial:?}");
    assert!(cell.ask(first, drain("azure")).is_ok());
    cell.run(1_000);
    assert_eq!(cell.servers[other].controller.model().unwrap().intents.drains.len(), 1, "it knows the drain too");
    persist::resign(&*cell.store, cell.term).unwrap();
    cell.kill(first);
    let took = cell.until(500, "another server leads", |cell| !cell.drivers().is_empty());
    assert!(took < 300, "{took} ms");
    let next = cell.drivers()[0];
    assert_eq!(cell.servers[next].controller.model().unwrap().intents.drains.len(), 1, "a drain outlives its server");
}

/// Every server serves a canary, because its edge may connect to any. The next leader rolls it back, and it is never
/// served again.
#[test]
fn a_trial_ends_with_its_driver() {
    let mut cell = settled();
    let (first, from) = (cell.drivers()[0], cell.candidate.fleet.revision);
    let new = payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")]);
    let edge = EdgeHere { name: "edge-de-1".to_owned(), group: "edge-de".to_owned(), elsewhere: true };
    cell.ask(first, reload_first(&new, from, First::Edge { named: None, edges: vec![edge] })).unwrap();
    let serves = |server: &Server| server.trials.last().is_some_and(Option::is_some);
    cell.until(1_000, "all serve it", |cell| cell.servers.iter().all(serves));
    cell.kill(first);
    cell.servers.iter_mut().for_each(|server| server.trials.clear());
    cell.until(3_000, "another server leads", |cell| !cell.drivers().is_empty());
    cell.run(1_000);
    for server in cell.servers.iter().filter(|server| server.alive) {
        let again = server.trials.iter().filter(|trial| trial.is_some()).count();
        assert_eq!((server.trials.is_empty(), again), (false, 0), "{:?}", server.trials);
    }
    let row = persist::load(&*cell.store, cell.candidate.clone(), "test").unwrap().rollout.unwrap();
    assert_eq!((row.to, row.stage), (new.fleet.revision, RolloutStage::Back));
}

/// The leader dies while the store is unreachable, so nobody can take over and its row remains.
#[test]
fn a_driver_that_has_long_been_silent_is_nobody() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    let other = (first + 1) % SERVERS;
    let named = |cell: &Cell| cell.servers[other].controller.model().unwrap().driver.map(|driver| driver.name);
    cell.servers.iter_mut().for_each(|server| server.way = Way::Shut);
    cell.kill(first);
    cell.run(4_000);
    assert_eq!(named(&cell), Some(format!("server-{first}")), "it may only be slow");
    cell.until(3_000, "it is named no more", |cell| named(cell).is_none());
    assert!(cell.servers[other].controller.model().unwrap().nobody_drives(), "this raises an alert");
    let denial = cell.ask(other, drain("azure")).unwrap_err();
    assert!(denial.elsewhere.is_none() && denial.why == "no server is the leader now", "{denial:?}");
    let words = "no leader".to_owned();
    cell.feed(other, vec![Input::Looked(StoreState::Unavailable { words })]);
    let denial = cell.ask(other, drain("azure")).unwrap_err();
    assert!(denial.elsewhere.is_none() && denial.why.ends_with("does not answer: no leader"), "{denial:?}");
    assert!(denial.lift.contains("store-away"), "{denial:?}");
    assert!(!cell.servers[other].controller.model().unwrap().nobody_drives(), "a server that reaches the store may be the leader");
    cell.servers.iter_mut().for_each(|server| server.way = Way::Open);
    let dead = format!("server-{first}");
    cell.until(3_000, "the next one is named", |cell| named(cell).is_some_and(|name| name != dead));
}

/// A store that was wiped, or restored at the same address, restarts its revisions.
#[test]
fn a_driver_is_seen_though_its_row_has_a_lower_revision() {
    let mut cell = settled();
    let other = (cell.drivers()[0] + 1) % SERVERS;
    let driver = Driver { term: 7, name: "server-9".into(), ..Driver::default() };
    cell.feed(other, vec![Input::Driver { revision: 1, driver: Some(driver.clone()) }]);
    assert_eq!(cell.servers[other].controller.model().unwrap().driver, Some(driver));
}

/// With no commands or changes, only heartbeats reveal the failure.
#[test]
fn a_driver_with_nothing_to_write_knows_that_its_store_is_away() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    (0..SERVERS).filter(|i| *i != first).for_each(|i| cell.kill(i));
    let store = |cell: &Cell| cell.servers[first].controller.model().unwrap().store;
    assert_eq!(store(&cell), StoreState::Well);
    let end = history::end(&*cell.store).unwrap();
    cell.servers[first].way = Way::Shut;
    cell.until(1_000, "it knows", |cell| matches!(store(cell), StoreState::Unavailable { .. }));
    cell.servers[first].way = Way::Open;
    // It gives the others time to take over before its next heartbeat.
    cell.until(4_000, "it knows that the store is back", |cell| store(cell) == StoreState::Well);
    assert_eq!((cell.drivers(), history::end(&*cell.store).unwrap()), (vec![first], end), "nothing was written");
}

/// For example, the prefix is deleted or the members start with new disks.
#[test]
fn a_store_that_is_emptied_under_its_servers_is_filled_with_all_that_stood() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    cell.kill(first);
    cell.until(3_000, "another server leads", |cell| !cell.drivers().is_empty());
    cell.start(first);
    cell.run(1_000);
    let drives = cell.drivers()[0];
    cell.ask(drives, drain("azure")).unwrap();
    cell.run(1_000);
    let generation = cell.servers[drives].generation;
    cell.store = Arc::new(Memory::new(Hand::default().clock(), 64));
    // Every write checks that no term is reused.
    cell.until(3_000, "a plan is stored", |cell| persist::committed(&*cell.store).unwrap().is_some());
    assert!(persist::term(&*cell.store).unwrap() > 2);
    cell.run(1_000);
    (0..SERVERS).for_each(|i| cell.kill(i));
    (0..SERVERS).for_each(|i| cell.start(i));
    cell.until(3_000, "exactly one leader", |cell| cell.drivers().len() == 1);
    cell.run(2_000);
    let azure = cell.candidate.fleet.provider(&Name::new("azure").unwrap()).unwrap();
    for i in 0..SERVERS {
        let model = cell.servers[i].controller.model().unwrap();
        assert!(model.generation > generation, "generation {} after {generation}", model.generation);
        assert_eq!((model.intents.drains.len(), cell.weight_of(i, azure)), (1, 0), "the drain is active at server-{i}");
    }
}

#[test]
fn one_whose_wish_was_granted_without_a_word_does_not_take_itself_for_another() {
    let mut cell = settled();
    let first = cell.drivers()[0];
    let (second, third) = ((first + 1) % SERVERS, (first + 2) % SERVERS);
    cell.kill(first);
    cell.kill(third);
    // Let it see the last heartbeat.
    cell.run(500);
    cell.servers[second].way = Way::Deaf;
    cell.until(3_000, "it has the term", |cell| cell.terms == 2);
    cell.servers[second].way = Way::Open;
    cell.run(100);
    assert!(cell.drivers().is_empty(), "it got no response");
    let denial = cell.ask(second, drain("azure")).unwrap_err();
    assert!(denial.elsewhere.is_none() && denial.why == "no server is the leader now", "{denial:?}");
    let took = cell.until(600, "it leads without waiting for the election timeout", |cell| cell.drivers() == [second]);
    println!("after {took} ms more");
    assert_eq!(cell.terms, 3);
}

#[test]
fn a_driver_that_wakes_late_does_nothing() {
    let mut cell = settled();
    let aws = cell.candidate.fleet.provider(&Name::new("aws").unwrap()).unwrap();
    let first = cell.drivers()[0];
    // The process pauses while a command's write is on its way to the store.
    cell.servers[first].still = cell.clock + 6_000;
    let ask = Input::Ask { ticket: Ticket(7), by: "ann".into(), reason: "late".into(), ask: drain("aws") };
    cell.feed(first, vec![ask]);
    assert!(!cell.servers[first].held.is_empty(), "an effect was delayed by the pause");
    cell.run(5_000);
    assert_eq!(cell.terms, 2);
    cell.until(3_000, "the answer", |cell| !cell.answers.is_empty());
    let denial = cell.answers.pop().unwrap().unwrap_err();
    assert!(matches!(denial.kind, DenialKind::Follows | DenialKind::Unavailable), "{denial:?}");
    cell.run(1_000);
    assert_ne!(cell.drivers(), [first]);
    assert!(cell.weight_of(first, aws) > 0, "the late command was not persisted");
}

/// The leader's write is persisted but unanswered, its heartbeats are lost, and another server takes over slowly. The
/// journal end matches its own write, yet its term is over.
#[test]
fn a_write_without_an_answer_gives_no_term_back() {
    // Timing decides whether it reads the end before its next heartbeat is rejected.
    for phase in 0..13 {
        let mut cell = settled();
        let first = cell.drivers()[0];
        cell.leads_in = 1_500;
        cell.run(phase * 2 * STEP_MS);
        cell.servers[first].way = Way::Lossy;
        let ask = Input::Ask { ticket: Ticket(7), by: "ann".into(), reason: "r".into(), ask: drain("azure") };
        cell.feed(first, vec![ask]);
        cell.until(4_000, "another has the term", |cell| cell.terms == 2);
        cell.servers[first].way = Way::Open;
        cell.run(5_000);
        assert_eq!(cell.drivers().len(), 1);
        assert_ne!(cell.drivers(), [first]);
    }
}

/// A random fault: (action, server, duration).
type Deed = (u8, u8, u16);

fn apply(cell: &mut Cell, (what, who, lasts): Deed) {
    let i = usize::from(who) % SERVERS;
    let providers = cell.candidate.fleet.providers.len();
    match what {
        0 => cell.kill(i),
        1 | 2 => cell.start(i),
        3 | 4 => cell.servers[i].still = cell.clock + u64::from(lasts) * 4,
        5 => cell.servers[i].way = Way::Shut,
        6 => cell.servers[i].way = if who % 2 == 0 { Way::Deaf } else { Way::Lossy },
        7 | 8 => cell.servers[i].way = Way::Open,
        9 => (cell.dead, cell.dead_since) = (Some(ProviderIx::from(usize::from(who) % providers)), cell.clock),
        10 => cell.dead = None,
        _ if cell.servers[i].alive && cell.servers[i].still <= cell.clock => {
            let place = ["aws", "azure", "gcp"][usize::from(who) % 3];
            let ask = drain_or_not(place, lasts);
            cell.feed(i, vec![Input::Ask { ticket: Ticket(0), by: "ann".into(), reason: "random".into(), ask }]);
        }
        _ => {}
    }
    cell.run(u64::from(lasts));
}

fn drain_or_not(place: &str, lasts: u16) -> Ask {
    if lasts.is_multiple_of(2) { drain(place) } else { crate::world::restore(place) }
}

/// Under simultaneous leaders, pauses and lost responses, no write uses an old term (I2, checked in `run_effect`) and
/// the journal stays one chain. After recovery there is one leader and all servers serve the same plan.
#[test]
fn whatever_happens_to_them_one_history_comes_of_it() {
    // Run a tenth of `PROPTEST_CASES`, because each case simulates a minute of three servers.
    let cases = (Config::default().cases / 10).max(1);
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(proptest::test_runner::RngAlgorithm::ChaCha));
    let deeds = prop::collection::vec((0u8..13, any::<u8>(), 20u16..2_500), 4..24);
    let candidate = payroll(&[]);
    let run = runner.run(&deeds, |deeds| {
        let mut cell = Cell::new(candidate.clone());
        cell.run(2_000);
        for deed in deeds {
            apply(&mut cell, deed);
        }
        for i in 0..SERVERS {
            cell.servers[i].way = Way::Open;
            cell.start(i);
        }
        cell.run(20_000);
        let drivers = cell.drivers();
        prop_assert_eq!(drivers.len(), 1, "exactly one leader in the end");
        let generations: Vec<u64> = cell.servers.iter().map(|s| s.generation).collect();
        prop_assert!(generations.iter().all(|g| *g == generations[0]), "all serve the same: {:?}", generations);
        one_chain(&cell)
    });
    run.unwrap_or_else(|e| panic!("{e}"));
}

/// Checks that the journal is intact and that its terms and generations only increase.
fn one_chain(cell: &Cell) -> Result<(), TestCaseError> {
    let (mut after, mut last) = (0, (0, 0));
    while let Some(slice) = Some(persist_slice(cell, after)?) {
        for entry in &slice.entries {
            if let EntryBody::Decision(d) = &entry.body {
                prop_assert!((d.term, d.generation) > last, "{:?} after {last:?}", (d.term, d.generation));
                last = (d.term, d.generation);
            }
        }
        match slice.next {
            Some(next) => after = next,
            None => break,
        }
    }
    Ok(())
}

fn persist_slice(cell: &Cell, after: u64) -> Result<history::Checked, TestCaseError> {
    let slice = history::checked(&*cell.store, after, 1_000).map_err(|e| TestCaseError::fail(e.to_string()))?;
    prop_assert!(slice.fault.is_none(), "{:?}", slice.fault);
    Ok(slice)
}
