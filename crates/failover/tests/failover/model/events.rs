//! The model's events. Each one feeds an input to a production state machine and applies the effects that it returns.

use crate::model::lies::Lie;
use crate::model::search::Model;
use crate::model::world::{Bounds, LIMITS, NODES, NOW, Restores, TIMES, WRITES, World, Write, id, sample};
use tidegate_domain::{
    Health, Incarnation, Jurisdiction, MemberId, Members, MilliRps, Millis, Mono, Obstacle, Phase, Record, Stamp,
    SyncMode,
};
use tidegate_failover::core::agent::{Agent, Call, Door, Effect, Event, Lease, Postgres, Senses, Session};
use tidegate_failover::core::{
    self as promote, Answer, Facts, MemberFacts, Proxies, Question, Runs, Standing, Times, Watch, Wish,
};

/// One event. Its numbers are indexes of nodes, coordinators or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Happens {
    Tick,
    /// An agent checks its clock.
    Looks(u8),
    /// A primary's renewal reaches the store, and the response is in flight.
    Claims(u8),
    /// The renewal response arrives.
    Renewed(u8),
    /// A primary's confirmation request reaches a member, and the response is in flight.
    Calls(u8, u8),
    /// The confirmation arrives.
    Confirmed(u8, u8),
    /// An agent reads the record.
    Reads(u8),
    /// A coordinator finds the primary or the candidate down.
    Suspects(u8),
    /// An operator requests a switchover to this member.
    Asks(u8),
    /// A primary that is handing over exits, whether or not it has sent its WAL.
    Ends(u8),
    /// A coordinator reads the record.
    Watches(u8),
    /// A coordinator seals a member and receives its status.
    Hears(u8, u8),
    /// A coordinator applies the planner's next step.
    Steps(u8),
    /// A promote command arrives.
    Ordered(u8),
    /// A standby receives everything that another member has.
    Streams(u8, u8),
    Forwards(u8, u8),
    Commits(u8),
    Replies(u8),
    Relays(u8),
    AgentCrashes(u8),
    PostgresCrashes(u8),
    Joins,
    /// A member is removed from the configuration.
    Leaves(u8),
    /// A coordinator has the proxy cut the old primary's clients, and receives the confirmation.
    Cuts(u8),
    /// The proxy routes writers to the new primary.
    Leads,
    ProxyCrashes,
    /// The store is backed up.
    Saved,
    /// The backup is restored.
    Restored,
}

impl Model for Bounds {
    type State = World;
    type Action = Happens;

    fn first(&self) -> World {
        World::first(self)
    }

    /// A primary of the latest epoch is serving.
    fn is_goal(&self, w: &World) -> bool {
        (0..NODES).any(|n| w.gate(n).is_some_and(|session| session.stamp == w.record.stamp))
    }

    fn actions(&self, w: &World, out: &mut Vec<Happens>) {
        let nodes = 0..self.nodes;
        out.push(Happens::Tick);
        for n in nodes.clone() {
            out.extend([Happens::Looks(n), Happens::Claims(n), Happens::Renewed(n), Happens::Reads(n)]);
            for m in nodes.clone().filter(|m| *m != n) {
                out.extend([Happens::Calls(n, m), Happens::Confirmed(n, m), Happens::Streams(n, m)]);
            }
            out.extend((0..self.writes).map(|write| Happens::Forwards(n, write as u8)));
            if w.crashes > 0 {
                out.extend([Happens::AgentCrashes(n), Happens::PostgresCrashes(n)]);
            }
            if self.switchovers {
                out.extend([Happens::Asks(n), Happens::Ends(n)]);
            }
            if w.musters > 0 {
                out.push(Happens::Leaves(n));
            }
        }
        for d in 0..self.drivers as u8 {
            out.extend([Happens::Suspects(d), Happens::Watches(d), Happens::Steps(d)]);
            out.extend(nodes.clone().map(|n| Happens::Hears(d, n)));
        }
        out.extend((0..w.orders.len()).map(|order| Happens::Ordered(order as u8)));
        for write in 0..self.writes as u8 {
            out.extend([Happens::Commits(write), Happens::Replies(write), Happens::Relays(write)]);
        }
        if w.musters > 0 {
            out.push(Happens::Joins);
        }
        if self.proxy {
            out.extend((0..self.drivers).map(|d| Happens::Cuts(d as u8)));
            out.extend([Happens::Leads, Happens::ProxyCrashes]);
        }
        if self.restores != Restores::Never {
            out.extend([Happens::Saved, Happens::Restored]);
        }
    }

    fn after(&self, w: &World, happens: Happens) -> Result<Option<World>, &'static str> {
        // Most events are impossible in most states, so run the cheap check before copying the world.
        if !self.is_possible(w, happens) {
            return Ok(None);
        }
        let mut next = w.clone();
        match happens {
            Happens::Tick => next.tick(),
            Happens::Looks(n) => {
                let effects = next.nodes[n as usize].agent.handle(Event::Tick, NOW);
                next.obey(n as usize, effects);
            }
            Happens::Claims(n) => self.claims(&mut next, n as usize),
            Happens::Renewed(n) => self.renewed(&mut next, n as usize),
            Happens::Calls(n, m) => self.calls(&mut next, n as usize, m as usize),
            Happens::Confirmed(n, m) => self.confirmed(&mut next, n as usize, m as usize),
            Happens::Reads(n) => self.reads(&mut next, n as usize),
            Happens::Suspects(d) => self.steps(&mut next, d as usize, true),
            Happens::Asks(n) => self.asks(&mut next, n as usize),
            Happens::Ends(n) => next.stop_postgres(n as usize),
            Happens::Watches(d) => self.watches(&mut next, d as usize),
            Happens::Hears(d, n) => self.hears(&mut next, d as usize, n as usize),
            Happens::Steps(d) => self.steps(&mut next, d as usize, false),
            Happens::Ordered(order) => self.ordered(&mut next, order as usize),
            Happens::Streams(n, m) => streams(&mut next, n as usize, m as usize),
            Happens::Forwards(n, write) => self.forwards(&mut next, n as usize, write as usize)?,
            Happens::Commits(write) => commits(&mut next, write as usize),
            Happens::Replies(write) => self.replies(&mut next, write as usize),
            Happens::Relays(write) => self.relays(&mut next, write as usize)?,
            Happens::AgentCrashes(n) => self.agent_crashes(&mut next, n as usize),
            Happens::PostgresCrashes(n) => {
                next.crashes -= 1;
                next.stop_postgres(n as usize);
            }
            Happens::Joins => self.musters(&mut next, None),
            Happens::Leaves(n) => self.musters(&mut next, Some(n as usize)),
            Happens::Cuts(d) => self.cuts(&mut next, d as usize),
            Happens::Leads => next.route = next.record.primary,
            Happens::ProxyCrashes => {
                next.crashes -= 1;
                next.close_sessions();
                next.route = Some(MemberId(0)).filter(|_| self.lie(Lie::RoutesFromDisk));
            }
            Happens::Saved => next.snapshot = Some(next.record.clone()),
            Happens::Restored => self.restored(&mut next),
        }
        next.check(self)?;
        next.settle(self);
        Ok((next != *w).then_some(next))
    }
}

impl Bounds {
    fn is_possible(&self, w: &World, happens: Happens) -> bool {
        let node = |n: u8| &w.nodes[n as usize];
        let is_primary = |n: u8| matches!(node(n).agent.postgres, Postgres::Primary(_));
        match happens {
            Happens::Looks(n) => node(n).agent.lease.is_some_and(|lease| lease.until <= NOW),
            Happens::Claims(n) => is_primary(n),
            Happens::Calls(n, _) => {
                self.calls && is_primary(n) && (node(n).agent.lease.is_some() || self.lie(Lie::ConfirmationsOpen))
            }
            Happens::Renewed(n) => node(n).renewed.is_some(),
            Happens::Confirmed(n, m) => node(n).confirming.is_some_and(|(_, from)| from.has(MemberId(m))),
            Happens::Streams(n, m) => is_primary(n) && node(m).agent.postgres == Postgres::Standby,
            Happens::Forwards(n, write) => w.writes[write as usize] == Write::New && self.door(w, n as usize).is_some(),
            Happens::Commits(write) => matches!(w.writes[write as usize], Write::Forwarded(..)),
            Happens::Replies(write) => matches!(w.writes[write as usize], Write::Committed(..)),
            Happens::Relays(write) => matches!(w.writes[write as usize], Write::Replied(..)),
            Happens::PostgresCrashes(n) => node(n).agent.postgres != Postgres::Stopped,
            Happens::Watches(d) => is_failing_over(w) && !w.drivers[d as usize].watches(&w.record, w.store),
            Happens::Hears(d, _) | Happens::Steps(d) => w.drivers[d as usize].watch.is_some(),
            Happens::Ends(n) => node(n).agent.hands_over,
            Happens::Suspects(_) if self.switchovers => false,
            Happens::Suspects(_) | Happens::Asks(_) => !is_failing_over(w) && w.record.stamp.epoch.0 < self.top,
            Happens::Joins | Happens::Leaves(_) => w.record.phase == Phase::Steady,
            Happens::Cuts(d) => w.drivers[d as usize].watch.is_some(),
            Happens::Leads => w.record.phase == Phase::Steady,
            Happens::ProxyCrashes => w.crashes > 0,
            Happens::Saved => {
                let fits = self.restores == Restores::Once || w.record.phase == Phase::Fencing;
                fits && w.snapshot.is_none() && w.store == Incarnation(1)
            }
            Happens::Restored => w.snapshot.is_some(),
            Happens::Tick | Happens::Reads(_) | Happens::Ordered(_) | Happens::AgentCrashes(_) => true,
        }
    }

    fn claims(&self, w: &mut World, n: usize) {
        let senses = senses(w, n);
        let effects = self.unbound(&mut w.nodes[n].agent, |agent| agent.handle(Event::Beat(senses), NOW));
        for effect in w.obey(n, effects) {
            let Effect::Claim { claim, sent } = effect else { continue };
            let Ok(record) = promote::renew(&w.record, w.store, &claim) else { continue };
            w.record = record;
            w.nodes[n].renewed = Standing::of(&w.record, w.store).map(|standing| (sent, standing));
        }
    }

    fn renewed(&self, w: &mut World, n: usize) {
        let Some((mut sent, standing)) = w.nodes[n].renewed.take() else { return };
        if self.lie(Lie::LeaseFromReceipt) {
            sent = NOW;
        }
        let effects = self.unbound(&mut w.nodes[n].agent, |agent| agent.handle(Event::Renewed { sent, standing }, NOW));
        w.obey(n, effects);
    }

    fn calls(&self, w: &mut World, n: usize, m: usize) {
        let senses = senses(w, n);
        let effects = w.nodes[n].agent.handle(Event::Beat(senses), NOW);
        let messages = w.obey(n, effects);
        let mut call = messages.iter().find_map(|effect| match effect {
            Effect::Call(call, to) if to.has(id(m)) => Some(*call),
            _ => None,
        });
        if self.lie(Lie::ConfirmationsOpen) && w.nodes[n].agent.lease.is_none() {
            call = calls_without_lease(&mut w.nodes[n].agent);
        }
        let Some(call) = call else { return };
        let before = w.nodes[m].agent.promised;
        let effects = w.nodes[m].agent.handle(Event::Called(call), NOW);
        for effect in w.obey(m, effects) {
            let Effect::Confirm(call) = effect else { continue };
            if self.lie(Lie::ShortPromise) {
                w.nodes[m].agent.promised = before.max(NOW + Millis(TIMES.promise().0 - 1));
            }
            let others = w.nodes[n].confirming.filter(|(sent, _)| *sent == call.sent).map_or(Members::NONE, |c| c.1);
            w.nodes[n].confirming = Some((call.sent, others.and(Members::only(id(m)))));
        }
    }

    fn confirmed(&self, w: &mut World, n: usize, m: usize) {
        let Some((mut sent, from)) = w.nodes[n].confirming else { return };
        w.nodes[n].confirming = Some((sent, from.but(Members::only(id(m))))).filter(|(_, from)| !from.is_empty());
        let agent = &mut w.nodes[n].agent;
        let Postgres::Primary(stamp) = agent.postgres else { return };
        if self.lie(Lie::ConfirmedFromReceipt) {
            sent = NOW;
            agent.round.iter_mut().for_each(|round| round.sent = NOW);
        }
        let _ = agent.handle(Event::Confirmed { from: id(m), stamp, sent }, NOW);
        let all = agent.round.is_some_and(|round| agent.counts.within(round.confirmed));
        if self.lie(Lie::ConfirmationsOpen) && agent.lease.is_none() && all {
            agent.lease = Some(Lease { stamp, until: sent + TIMES.lease });
        }
    }

    fn reads(&self, w: &mut World, n: usize) {
        let Some(mut standing) = Standing::of(&w.record, w.store) else { return };
        let restarts = self.lie(Lie::CandidatesRestart) && w.nodes[n].agent.postgres == Postgres::Stopped;
        if restarts && w.record.phase == Phase::Promoting(id(n)) {
            standing.primary = Some(id(n));
            w.nodes[n].agent.promised = Mono(0);
        }
        let effects = w.nodes[n].agent.handle(Event::Recorded(standing), NOW);
        w.obey(n, effects);
    }

    fn ordered(&self, w: &mut World, order: usize) {
        let (stamp, to) = w.orders[order];
        let n = usize::from(to.0);
        let effects = self.unbound(&mut w.nodes[n].agent, |agent| agent.handle(Event::Promote(stamp), NOW));
        let promoted = effects.contains(&Effect::Promote);
        w.obey(n, effects);
        if promoted && self.lie(Lie::PromotionOpens) {
            w.nodes[n].agent.lease = Some(Lease { stamp, until: NOW + TIMES.lease });
        }
    }

    /// Runs `act`, with the agent ignoring its promises if that mutation is enabled.
    fn unbound(&self, agent: &mut Agent, act: impl FnOnce(&mut Agent) -> Vec<Effect>) -> Vec<Effect> {
        let promised = agent.promised;
        if self.lie(Lie::PromisesAreBroken) {
            agent.promised = Mono(0);
        }
        let effects = act(agent);
        agent.promised = promised;
        effects
    }

    fn watches(&self, w: &mut World, d: usize) {
        w.drivers[d].read(&w.record, w.store);
        if self.lie(Lie::WaitIsInherited) {
            w.drivers[d].clock = TIMES.wait().0;
        }
    }

    fn hears(&self, w: &mut World, d: usize, n: usize) {
        let (now, stamp) = (w.drivers[d].now(), w.record.stamp);
        let foreign = stamp.incarnation != w.store;
        if !foreign && !self.lie(Lie::NothingIsSealed) {
            let seal = if w.record.heir.is_some() { Event::HandOver } else { Event::Seal };
            let effects = w.nodes[n].agent.handle(seal(stamp), NOW);
            w.obey(n, effects);
        }
        let mut answer = w.nodes[n].agent.word(NOW).answer(now, now, w.replica(n));
        if self.lie(Lie::NothingIsSealed) && !foreign {
            (answer.seen, answer.promised) = (answer.seen.max(stamp), false);
        }
        w.drivers[d].answers[n] = Some(answer).filter(|a| foreign || self.is_of_use(w, d, n, a));
    }

    /// Applies the planner's step for everything that this coordinator knows. With `down`, the primary or candidate is
    /// found down.
    fn steps(&self, w: &mut World, d: usize, down: bool) {
        let record = self.as_believed(w);
        let accused = match record.phase {
            Phase::Promoting(candidate) => Some(candidate),
            Phase::Steady | Phase::Routing | Phase::Rebuilding => record.primary,
            Phase::Fencing | Phase::Blocked(_) => None,
        };
        let mut members = self.facts(w, d);
        for m in &mut members {
            if down && Some(m.id) == accused {
                m.health = Health::Down;
            }
            m.destroyed = self.lie(Lie::UnheardAreLeftOut) && record.stamp.incarnation != w.store && m.answer.is_none();
        }
        let Some(next) = self.ask(w, d, &record, &members) else { return };
        if matches!(next.phase, Phase::Blocked(_)) {
            // Blocked allows the same events as Fencing, so it needs no state of its own.
            return;
        }
        let old = std::mem::replace(&mut w.record, next);
        if let Phase::Promoting(candidate) = w.record.phase {
            w.record.roster = old.roster;
            w.record.sync = old.sync;
            let order = (w.record.stamp, candidate);
            if !w.orders.contains(&order) {
                w.orders.push(order);
            }
        }
        if self.lie(Lie::RestoredPrimaryCounts) && old.stamp.incarnation != w.record.stamp.incarnation {
            w.record.primary = old.primary;
        }
        w.drivers[d].read(&w.record, w.store);
    }

    fn asks(&self, w: &mut World, n: usize) {
        let mut members = self.facts(w, 0);
        members[n].answer = Some(w.nodes[n].agent.word(NOW).answer(NOW, NOW, w.replica(n)));
        let (load, proxies) = (Some(MilliRps(1)), Proxies::default());
        let facts = Facts { store: w.store, members: &members, load, alive: None, proxies, glass: None, paused: false };
        let question = Question::new(&w.record, Watch::begin(&w.record, w.store, NOW), &facts, &TIMES, &LIMITS, NOW);
        if let Some(next) = question.grant(Wish::Switchover(Members::only(id(n)))).ok().and_then(|step| step.record) {
            w.record = next;
        }
    }

    fn ask(&self, w: &World, d: usize, record: &Record, members: &[MemberFacts]) -> Option<Record> {
        let driver = &w.drivers[d];
        let cut = u32::from(driver.cut.is_some());
        let proxies = Proxies { all: 1, stamp: record.stamp, cut, cut_at: driver.cut.unwrap_or_default(), led: 0 };
        let facts = Facts {
            store: w.store,
            members,
            load: Some(MilliRps(1)),
            alive: None,
            proxies,
            glass: None,
            paused: false,
        };
        let times = self.times();
        let watch = driver.watch.unwrap_or_else(|| Watch::begin(record, w.store, driver.now()));
        let ask = |record: &Record| promote::step(record, watch, &facts, &times, &LIMITS, driver.now()).record;
        if !self.lie(Lie::OneIsRead) || !is_failing_over(w) {
            return ask(record);
        }
        // Evaluate each candidate alone, as if no other member could have acknowledged writes.
        let alone = |m: &MemberFacts| {
            let sync = SyncMode { of: Members::only(m.id), ..record.sync };
            ask(&Record { sync, ..record.clone() }).filter(|next| next.phase == Phase::Promoting(m.id))
        };
        members.iter().find_map(alone)
    }

    /// Whether a response is worth keeping. One that was requested too early never proves anything, unless it reports a
    /// stop or the coordinator needs a response from every member.
    fn is_of_use(&self, w: &World, d: usize, n: usize, answer: &Answer) -> bool {
        let waited = answer.asked >= Mono(0) + self.times().wait();
        let stop = |m: usize, a: &Answer| {
            (w.record.primary == Some(id(m)) || w.record.tried.has(id(m))) && a.runs != Runs::Primary
        };
        let stopped = w.drivers[d].answers.iter().enumerate().any(|(m, a)| a.is_some_and(|a| stop(m, &a)));
        waited || stopped || w.drivers[d].cut.is_some() || stop(n, answer) || w.record.primary.is_none()
    }

    /// The lease times that a coordinator assumes.
    fn times(&self) -> Times {
        let lease = Millis(TIMES.lease.0 - u64::from(self.lie(Lie::ShortWait)));
        Times { lease, ..TIMES }
    }

    /// The record as a coordinator sees it under the enabled mutations.
    fn as_believed(&self, w: &World) -> Record {
        let mut record = w.record.clone();
        if self.lie(Lie::AnybodyMayFollow) {
            record.roster.acknowledged = record.roster.members;
        }
        record
    }

    fn facts(&self, w: &World, d: usize) -> Vec<MemberFacts> {
        let place = Jurisdiction::new("DE").expect("a country");
        let member = |m: MemberId| MemberFacts {
            id: m,
            place,
            permitted: true,
            health: Health::Healthy,
            capacity: Some(MilliRps(1)),
            silent: Millis(0),
            destroyed: false,
            stopped: None,
            answer: w.drivers[d].answers[usize::from(m.0)],
        };
        // A restored record may lack members that joined since, but the configuration has them.
        let named = if self.musters > 0 && w.record.stamp.incarnation != w.store { NODES } else { 0 };
        let named: Members = (0..named).map(id).collect();
        w.record.roster.members.and(named).iter().map(member).collect()
    }

    /// Changes the membership: the third node joins, or `gone` is marked as leaving.
    fn musters(&self, w: &mut World, gone: Option<usize>) {
        let mut members = self.facts(w, 0);
        if gone.is_none() && members.len() < NODES {
            members.push(MemberFacts { id: id(NODES - 1), ..members[0] });
        }
        if let Some(m) = members.iter_mut().find(|m| gone.map(id) == Some(m.id)) {
            m.silent = LIMITS.silence;
        }
        for m in &mut members {
            m.answer = Some(w.nodes[usize::from(m.id.0)].agent.word(NOW).answer(NOW, NOW, None));
        }
        let record = w.record.clone();
        let Some(mut next) = self.ask(w, 0, &record, &members) else { return };
        if next.phase != Phase::Steady {
            return;
        }
        if self.lie(Lie::RemovedAtOnce) {
            next.roster.acknowledged = next.roster.acknowledged.but(next.roster.leaving);
            next.sync.of = next.sync.of.but(next.roster.leaving);
            next.roster.leaving = Members::NONE;
        }
        w.musters -= 1;
        w.record = next;
    }

    /// The session through which a write reaches PostgreSQL: via the gate or, if there is none, via the proxy.
    fn door(&self, w: &World, n: usize) -> Option<Session> {
        let Postgres::Primary(stamp) = w.nodes[n].agent.postgres else { return None };
        let led = (w.route == Some(id(n))).then_some(Session { door: Door::Writer, stamp });
        if self.proxy { led } else { w.gate(n) }
    }

    fn forwards(&self, w: &mut World, n: usize, write: usize) -> Result<(), &'static str> {
        let Some(session) = self.door(w, n) else { return Ok(()) };
        w.writes[write] = Write::Forwarded(id(n), session);
        if session.stamp.epoch < w.forwarded && !self.proxy {
            return Err("I1a");
        }
        w.forwarded = w.forwarded.max(session.stamp.epoch);
        Ok(())
    }

    fn cuts(&self, w: &mut World, d: usize) {
        w.route = None;
        if !self.lie(Lie::ConfirmedBeforeCut) {
            w.close_sessions();
        }
        let driver = &mut w.drivers[d];
        // Drop earlier responses, and order later ones after the cut even if the clock does not advance.
        driver.answers = [None; NODES];
        driver.cut = Some(Mono(driver.now().0.saturating_sub(1)));
    }

    fn replies(&self, w: &mut World, write: usize) {
        let Write::Committed(at, session, late) = w.writes[write] else { return };
        let waits_for = w.nodes[usize::from(at.0)].waits_for;
        let holds = |m: &MemberId| w.nodes[usize::from(m.0)].log & (1 << write) != 0;
        if waits_for.iter().filter(holds).count() >= usize::from(self.quorum) {
            w.writes[write] = Write::Replied(at, session, late);
        }
    }

    fn relays(&self, w: &mut World, write: usize) -> Result<(), &'static str> {
        let Write::Replied(at, mut session, late) = w.writes[write] else { return Ok(()) };
        let n = usize::from(at.0);
        if let Some(now) = w.gate(n).filter(|_| self.lie(Lie::SessionsOutlive)) {
            session = now;
        }
        // A proxy relays for as long as the session is open.
        if !self.proxy && !w.nodes[n].agent.passes(&session, NOW) && !self.lie(Lie::RelayedBlindly) {
            w.writes[write] = Write::Unknown;
            return Ok(());
        }
        w.writes[write] = Write::Acknowledged;
        if late { Err("I1c") } else { Ok(()) }
    }

    fn agent_crashes(&self, w: &mut World, n: usize) {
        w.crashes -= 1;
        for write in &mut w.writes {
            if matches!(write, Write::Forwarded(at, _) | Write::Committed(at, ..) | Write::Replied(at, ..) if *at == id(n))
            {
                *write = Write::Unknown;
            }
        }
        let old = w.nodes[n].agent.clone();
        let (agent, effects) = Agent::start(old.settings, old.seen, old.postgres, NOW);
        w.nodes[n].agent = agent;
        if self.lie(Lie::NoQuarantine) {
            w.nodes[n].agent.promised = Mono(0);
        }
        (w.nodes[n].renewed, w.nodes[n].confirming) = (None, None);
        w.obey(n, effects);
    }

    fn restored(&self, w: &mut World) {
        let Some(old) = w.snapshot.take() else { return };
        w.record = old;
        if !self.lie(Lie::RestoreUnnoticed) {
            w.store.0 += 1;
        }
    }
}

/// Whether a coordinator has more to do than detect failures.
fn is_failing_over(w: &World) -> bool {
    let fencing = matches!(w.record.phase, Phase::Fencing | Phase::Blocked(Obstacle::Unheard(_)));
    fencing || w.record.stamp.incarnation != w.store
}

fn senses(w: &World, n: usize) -> Senses {
    let node = &w.nodes[n];
    let follows = |m: &usize| {
        let other = &w.nodes[*m];
        let streams = *m != n && other.agent.postgres == Postgres::Standby && other.timeline == node.timeline;
        streams && other.log & node.log == node.log
    };
    Senses {
        sample: Some(sample(node.timeline)),
        waits_for: node.waits_for,
        overridden: false,
        caught_up: (0..NODES).filter(follows).map(id).collect(),
    }
}

/// The confirmation request that a primary without a lease would send, if it were allowed to.
fn calls_without_lease(agent: &mut Agent) -> Option<Call> {
    let Postgres::Primary(stamp) = agent.postgres else { return None };
    let me = Members::only(agent.settings.me);
    let fresh = tidegate_failover::core::agent::Round { sent: NOW, confirmed: me };
    let round = *agent.round.get_or_insert(fresh);
    Some(Call { from: agent.settings.me, stamp, sent: round.sent, alive: None })
}

/// A standby replicates on the same timeline, and is rebuilt once the new primary serves.
fn streams(w: &mut World, n: usize, m: usize) {
    let (from, to) = (w.nodes[n].clone(), &mut w.nodes[m]);
    let Postgres::Primary(stamp) = from.agent.postgres else { return };
    if from.timeline == to.timeline {
        to.log |= from.log;
    } else if from.agent.seen == stamp && w.record.stamp == stamp && w.record.primary == Some(id(n)) {
        (to.timeline, to.log) = (from.timeline, from.log);
    }
}

fn commits(w: &mut World, write: usize) {
    let Write::Forwarded(at, session) = w.writes[write] else { return };
    let node = &mut w.nodes[usize::from(at.0)];
    let Postgres::Primary(Stamp { epoch, .. }) = node.agent.postgres else { return };
    node.log |= 1 << write;
    w.writes[write] = Write::Committed(at, session, epoch < w.committed);
    w.committed = w.committed.max(epoch);
}

const _: () = assert!(WRITES <= 8, "a log is a byte");
