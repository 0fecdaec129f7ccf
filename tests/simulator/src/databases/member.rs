//! Simulates the process around the real [`Agent`], with the timing of `replica-agent`, and a client that writes to its
//! gate continuously.

use super::check::Mutation;
use super::controller::Order;
use super::postgres::{self, Folder};
use super::scenario::What;
use super::store::{self, Kept};
use super::wal::Point;
use super::world::{Caller, Event, World, id};
use super::{controller, guard};
use crate::units::{MILLI, Nanos, SECOND};
use rand::RngExt;
use std::collections::VecDeque;
use std::mem::{replace, take};
use tidegate_domain::{Members, Mono, Stamp, SyncMode};
use tidegate_failover::core::Times;
use tidegate_failover::core::agent::{
    self, Agent, Call, Door, Effect, Guard, HeartbeatClock, Postgres, Senses, Session, Settings,
};

const TICK: Nanos = 100 * MILLI;
const BEAT: Nanos = 500 * MILLI;
/// Timeout of a call to the store.
pub(super) const STORE_TIMEOUT: Nanos = 4 * SECOND;

/// Everything on one member's host.
#[derive(Default)]
pub(super) struct Member {
    pub(super) agent: Option<Agent>,
    pub(super) shell: Shell,
    pub(super) guard: Guard,
    pub(super) postgres: Option<postgres::Postgres>,
    pub(super) folder: Folder,
    /// Foreign data that a fault put in the data directory, and the original data.
    pub(super) set_aside: Option<(Point, Point)>,
    /// The stamp on its disk.
    seal: Stamp,
}

/// State that is lost when the agent dies.
#[derive(Default)]
pub(super) struct Shell {
    todo: VecDeque<Effect>,
    askers: Vec<(Caller, Mono)>,
    callers: Vec<(Caller, Call)>,
    known: Option<Box<Kept>>,
    read_at: Nanos,
    beat_at: Nanos,
    clock: HeartbeatClock,
    is_reading: bool,
    is_stopping: bool,
    is_preparing: bool,
    promotion: Option<Stamp>,
    until: Mono,
    sync: SyncMode,
}

pub(super) enum Input {
    /// The watchdog's first message.
    Met {
        runs: bool,
    },
    Stopped,
    Tick,
    Beat(Senses),
    Asked(Caller, Mono, Order),
    Called(Caller, Call),
    Confirmed(usize, Call),
    Read(u64, Box<Kept>),
    Claimed(Mono, Option<Box<Kept>>),
    /// The data directory has been prepared to follow this primary.
    Prepared(Option<usize>),
    /// PostgreSQL's reply to a writer.
    Committed(Session, Point),
}

impl World {
    pub(super) fn at_agent(&mut self, host: usize, input: Input) {
        let (now, member) = (self.mono(host), &mut self.members[host]);
        let (Some(machine), shell) = (&member.agent, &mut member.shell) else {
            if let Input::Met { runs } = input {
                self.start_agent(host, runs);
            }
            return;
        };
        match input {
            Input::Met { runs: true } => {}
            Input::Met { runs: false } | Input::Stopped => {
                (shell.is_stopping, shell.promotion) = (false, None);
                if !shell.is_preparing {
                    self.handle(host, agent::Event::Stopped);
                }
            }
            Input::Tick => self.tick(host),
            Input::Beat(senses) => self.handle(host, agent::Event::Beat(senses)),
            Input::Asked(by, asked, order) => {
                shell.askers.push((by, asked));
                match order {
                    Order::Hear => self.work(host),
                    Order::Seal(stamp) => self.handle(host, agent::Event::Seal(stamp)),
                    Order::HandOver(stamp) => self.handle(host, agent::Event::HandOver(stamp)),
                    Order::Promote(stamp) => self.handle(host, agent::Event::Promote(stamp)),
                }
            }
            Input::Called(by, call) => {
                shell.callers.push((by, call));
                self.handle(host, agent::Event::Called(call));
            }
            Input::Confirmed(by, Call { stamp, sent, .. }) => {
                self.handle(host, agent::Event::Confirmed { from: id(by), stamp, sent });
            }
            Input::Read(call, _) if call != shell.read_at => {}
            Input::Read(_, kept) => self.learn(host, kept),
            Input::Claimed(_, None) => self.read(host),
            Input::Claimed(sent, Some(kept)) => {
                if let Some(standing) = shell.known.insert(kept).standing() {
                    self.handle(host, agent::Event::Renewed { sent, standing });
                }
            }
            Input::Prepared(leader) => self.prepared(host, leader),
            Input::Committed(session, record) => {
                if machine.passes(&session, now) || self.mutation == Some(Mutation::RelaysBlindly) {
                    self.check_acknowledged(host, session, record);
                }
            }
        }
    }

    fn start_agent(&mut self, host: usize, runs: bool) {
        let sync = SyncMode { quorum: self.shape.writes_wait_for, of: (0..self.members.len()).map(id).collect() };
        let settings = Settings { me: id(host), times: Times::DEFAULT, sync };
        let (now, member) = (self.mono(host), &mut self.members[host]);
        let postgres = match (runs, member.folder.standby) {
            (false, _) => Postgres::Stopped,
            (true, true) => Postgres::Standby,
            (true, false) => Postgres::Primary(member.seal),
        };
        let (machine, effects) = Agent::start(settings, member.seal, postgres, now);
        member.agent = Some(machine);
        member.shell = Shell { todo: effects.into(), sync: SyncMode { of: Members::NONE, ..sync }, ..Shell::default() };
        self.work(host);
        let first = self.rng.random_range(0..TICK);
        self.post(first, host, Event::Agent(Input::Tick));
    }

    fn handle(&mut self, host: usize, event: agent::Event) {
        let (now, member) = (self.mono(host), &mut self.members[host]);
        let Some(machine) = &mut member.agent else { return };
        let before = machine.lease;
        member.shell.todo.extend(machine.handle(event, now));
        if machine.lease != before {
            self.check_gate(host);
        }
        self.work(host);
    }

    fn tick(&mut self, host: usize) {
        self.post(TICK, host, Event::Agent(Input::Tick));
        self.handle(host, agent::Event::Tick);
        let Member { agent: Some(machine), shell, .. } = &self.members[host] else { return };
        let primary = matches!(machine.postgres, Postgres::Primary(_));
        let comes = primary && machine.lease.is_none() && !shell.is_stopping;
        let alone = shell.sync.of.len() < u32::from(shell.sync.quorum);
        let beats = primary && (comes || alone || self.now >= shell.beat_at + BEAT);
        let calm = shell
            .known
            .as_ref()
            .is_some_and(|k| k.standing().is_some_and(|s| s.primary.is_some()) && k.record.stamp == machine.seen);
        if !calm || self.now >= shell.read_at + SECOND {
            self.read(host);
        }
        if comes {
            self.allow(host, self.mono(host) + Times::DEFAULT.lease);
            self.promote(host);
        }
        if beats {
            let (wall, now, shell) = (self.wall(host), self.mono(host), &mut self.members[host].shell);
            shell.beat_at = self.now;
            let dated = shell.clock.read(wall, now);
            self.hand(host, Event::Postgres(postgres::Input::Heartbeat(dated)));
        }
        self.write(host);
    }

    /// Writers ignore routes: every open gate gets statements, and some outlast a lease.
    fn write(&mut self, host: usize) {
        if let Some(session) = self.open_gate(host).filter(|_| !self.has(host, What::Idle)) {
            let takes = if self.rng.random_ratio(1, 10) { self.millis(100..12_000) } else { self.millis(1..100) };
            self.post(takes, host, Event::Postgres(postgres::Input::Commit(session)));
        }
    }

    pub(super) fn open_gate(&self, host: usize) -> Option<Session> {
        let machine = self.members[host].agent.as_ref().filter(|machine| machine.lease.is_some())?;
        machine.admit(Door::Writer, self.mono(host)).ok()
    }

    /// Retried until PostgreSQL accepts the command.
    fn promote(&mut self, host: usize) {
        if let Some(stamp) = self.members[host].shell.promotion
            && self.replica(host).is_some_and(|replica| u64::from(replica.timeline) < stamp.epoch.0)
            && !self.has(host, What::DiskFull)
        {
            (self.members[host].shell.promotion, self.members[host].folder.led) = (None, true);
            let replays = self.millis(50..600);
            self.post(replays, host, Event::Postgres(postgres::Input::Promote(stamp)));
        }
    }

    fn read(&mut self, host: usize) {
        let shell = &mut self.members[host].shell;
        if !replace(&mut shell.is_reading, true) || self.now >= shell.read_at + STORE_TIMEOUT {
            shell.read_at = self.now;
            self.send(host, self.store_host(), Event::Store(store::Input::Read(self.caller(host), self.now)));
        }
    }

    fn learn(&mut self, host: usize, kept: Box<Kept>) {
        let shell = &mut self.members[host].shell;
        shell.is_reading = false;
        let Some(standing) = shell.known.insert(kept).standing() else { return };
        self.handle(host, agent::Event::Recorded(standing));
        let Member { agent: Some(machine), shell, .. } = &self.members[host] else { return };
        if machine.postgres != Postgres::Standby || shell.is_preparing || shell.is_stopping || standing.handover {
            return;
        }
        if self.leader(host).is_some_and(|leader| self.is_ahead(host, leader)) {
            self.members[host].folder.led = true;
            return self.stop(host);
        }
        self.tell(host);
    }

    /// Whether the member has WAL that its primary never had.
    fn is_ahead(&self, host: usize, leader: usize) -> bool {
        let theirs = self.log_behind(leader, Door::Writer).filter(|_| self.reaches(host, leader));
        self.members[host].folder.tip.zip(theirs).is_some_and(|(own, theirs)| {
            own.system == theirs.system
                && own.position.timeline != theirs.position.timeline
                && !self.wal.holds(theirs, own)
        })
    }

    fn leader(&self, host: usize) -> Option<usize> {
        let primary = self.members[host].shell.known.as_ref()?.standing()?.primary?;
        Some(usize::from(primary.0)).filter(|leader| *leader != host)
    }

    /// Writes PostgreSQL's configuration.
    fn tell(&mut self, host: usize) {
        if !self.has(host, What::DiskFull) {
            let (leader, member) = (self.leader(host), &mut self.members[host]);
            (member.folder.follows, member.folder.sync) = (leader, member.shell.sync);
            if self.mutation == Some(Mutation::WaitsForNobody) {
                member.folder.sync.quorum = 0;
            }
        }
    }

    fn stop(&mut self, host: usize) {
        if !replace(&mut self.members[host].shell.is_stopping, true) {
            self.hand(host, Event::Guard(guard::Input::Stop));
        }
    }

    fn allow(&mut self, host: usize, until: Mono) {
        let shell = &mut self.members[host].shell;
        shell.until = shell.until.max(until);
        self.hand(host, Event::Guard(guard::Input::Allow(until)));
    }

    /// Runs pending effects and answers requests. Stops at a stamp that cannot be written to disk.
    fn work(&mut self, host: usize) {
        while let Some(effect) = self.members[host].shell.todo.front().copied() {
            if matches!(effect, Effect::Keep(_)) && self.has(host, What::DiskFull) {
                return;
            }
            self.members[host].shell.todo.pop_front();
            self.check_effect(host, effect);
            self.run_effect(host, effect);
        }
        self.members[host].shell.callers.clear();
        for (asker, asked) in take(&mut self.members[host].shell.askers) {
            let Some(word) = self.members[host].agent.as_ref().map(|agent| agent.word(self.mono(host))) else { return };
            let told = controller::Input::Told(id(host), asked, word, self.replica(host));
            self.reply(host, asker, Event::Controller(told));
        }
    }

    fn run_effect(&mut self, host: usize, effect: Effect) {
        let (me, member) = (self.caller(host), &mut self.members[host]);
        match effect {
            Effect::Keep(stamp) => member.seal = stamp,
            Effect::Cut => self.note(host, || "the gate closes".to_owned()),
            Effect::Stop => self.stop(host),
            Effect::ShutDown => {
                member.shell.is_stopping = true;
                self.hand(host, Event::Guard(guard::Input::ShutDown));
            }
            Effect::Read => self.read(host),
            Effect::StartStandby => {
                if !replace(&mut member.shell.is_preparing, true) {
                    let (fetches, leader) = (member.folder.led || member.folder.tip.is_none(), self.leader(host));
                    let takes = if fetches && leader.is_some() { self.millis(300..2000) } else { self.millis(5..50) };
                    self.post(takes, host, Event::Agent(Input::Prepared(leader)));
                }
            }
            Effect::StartPrimary => {
                (member.folder.led, member.folder.standby) = (true, false);
                let start = guard::Input::Start(Some(member.shell.until));
                self.hand(host, Event::Guard(start));
            }
            Effect::Promote => {
                (member.shell.promotion, member.shell.clock) = (Some(member.seal), HeartbeatClock::default());
                self.promote(host);
            }
            Effect::WaitFor(sync) => {
                member.shell.sync = sync;
                self.tell(host);
            }
            Effect::Guard(until) => self.allow(host, until),
            Effect::Claim { claim, sent } => {
                self.send(host, self.store_host(), Event::Store(store::Input::Renew(me, sent, claim)));
            }
            Effect::Call(call, members) => {
                members.iter().for_each(|to| self.send(host, usize::from(to.0), Event::Agent(Input::Called(me, call))));
            }
            Effect::Confirm(call) => {
                if let Some((by, _)) = member.shell.callers.iter().find(|(_, asked)| *asked == call).copied() {
                    self.reply(host, by, Event::Agent(Input::Confirmed(host, call)));
                }
            }
        }
    }

    fn prepared(&mut self, host: usize, leader: Option<usize>) {
        self.members[host].shell.is_preparing = false;
        if self.make_standby(host, leader).is_none() {
            return self.handle(host, agent::Event::Stopped);
        }
        self.hand(host, Event::Guard(guard::Input::Start(None)));
    }

    /// Runs `pg_basebackup` into an empty directory, or `pg_rewind` on a former primary. Returns `None` on failure.
    fn make_standby(&mut self, host: usize, leader: Option<usize>) -> Option<()> {
        let Folder { tip, led, .. } = self.members[host].folder;
        let fetch = |leader, door| self.log_behind(leader, door).filter(|_| self.reaches(host, leader));
        let tip = match (tip, leader) {
            _ if self.has(host, What::DiskFull) => return None,
            (None, _) => fetch(leader?, Door::Replication)?,
            (Some(own), Some(leader)) if led && self.mutation != Some(Mutation::NeverRewinds) => {
                let theirs = fetch(leader, Door::Writer)?;
                self.outcome.rewound += u64::from(!self.wal.holds(theirs, own));
                theirs
            }
            (Some(own), _) => own,
        };
        let sync = SyncMode { quorum: self.shape.writes_wait_for, of: Members::NONE };
        self.members[host].folder =
            Folder { tip: Some(tip), standby: true, led: led && leader.is_none(), follows: leader, sync };
        Some(())
    }
}
