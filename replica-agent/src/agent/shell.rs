//! The agent's event loop: feeds events to the state machine and executes its effects in order.
//!
//! INVARIANT: the new state is published to the gate before any effect runs, and after a stamp fails to persist, no
//! effect other than a stop runs.

use super::claims::Claims;
use super::folder::Leader;
use super::link::{Heard, Link};
use super::promote::promote;
use super::rejoin::Fate;
use super::{Input, Parts};
use crate::clock;
use crate::gate::Desk;
use crate::guard::{News, Order as ToGuard, reload};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Members, Mono, Phase, Stamp, SyncMode};
use tidegate_failover::core::agent::{Agent, Call, Effect, Event, Postgres, Word};
use tidegate_failover::core::{Claim, Denied};
use tidegate_failover::wire::Order;
use tidegate_failover::{Kept, KeptError, Ledger};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum time between clock checks, because timers do not advance while the host is suspended.
const LOOK: Duration = Duration::from_millis(100);
/// Interval between unprompted reads of the record. `READ_SOON` applies during a failover.
const READ: Duration = Duration::from_secs(1);
const READ_SOON: Duration = Duration::from_millis(100);
/// Read interval while a new primary is about to serve, since its writes may be waiting for this member.
const READ_NOW: Duration = Duration::from_millis(20);
/// Interval between comparisons of the local standby with its primary.
const COMPARE: Duration = Duration::from_secs(1);
/// Delay after PostgreSQL fails to start.
const AGAIN: Duration = Duration::from_secs(1);

pub(super) struct Shell {
    machine: Agent,
    desk: Arc<Desk>,
    parts: Parts,
    guard: Link,
    inputs: mpsc::Sender<Input>,
    /// Signals the heartbeat task that no write can be acknowledged until the next heartbeat.
    awaited: watch::Sender<bool>,
    /// Effects not yet executed.
    todo: VecDeque<Effect>,
    /// Coordinators waiting for all pending effects to finish.
    askers: Vec<oneshot::Sender<Word>>,
    callers: Vec<(Call, oneshot::Sender<()>)>,
    /// The most recently seen record.
    known: Option<Kept>,
    claims: Claims<Claim>,
    read_at: Instant,
    /// While a read is in flight, the newest stamp seen before it started.
    reading: Option<Stamp>,
    /// The last record read was older than that stamp, and this has been logged.
    is_forgotten: bool,
    /// A stop was requested, and PostgreSQL has not exited yet.
    is_stopping: bool,
    /// The data directory is being prepared for a standby.
    is_preparing: bool,
    /// Time of the next comparison with the primary. `None` while one is running.
    compare_at: Option<Instant>,
    /// The watchdog's deadline for running as primary.
    until: Mono,
    /// The synchronous standbys that PostgreSQL was configured to wait for.
    sync: SyncMode,
    /// Writing that setting or the upstream failed. It is retried, because commits may depend on it.
    is_untold: bool,
    promotion: Option<AbortHandle>,
    jobs: JoinSet<()>,
}

impl Shell {
    pub(super) fn new(
        machine: Agent,
        desk: Arc<Desk>,
        parts: Parts,
        guard: Link,
        (inputs, awaited): (mpsc::Sender<Input>, watch::Sender<bool>),
    ) -> Self {
        Self {
            sync: SyncMode { quorum: machine.settings.sync.quorum, of: Members::NONE },
            machine,
            desk,
            parts,
            guard,
            inputs,
            awaited,
            todo: VecDeque::new(),
            askers: Vec::new(),
            callers: Vec::new(),
            known: None,
            claims: Claims::NONE,
            read_at: Instant::now(),
            reading: None,
            is_forgotten: false,
            is_stopping: false,
            is_preparing: false,
            compare_at: Some(Instant::now()),
            until: Mono(0),
            is_untold: false,
            promotion: None,
            jobs: JoinSet::new(),
        }
    }

    /// Runs until the watchdog link closes.
    pub(super) async fn run(
        mut self,
        effects: Vec<Effect>,
        mut given: mpsc::Receiver<Input>,
        mut heard: mpsc::Receiver<Heard>,
    ) {
        self.todo.extend(effects);
        self.work().await;
        let mut ticked = Instant::now();
        loop {
            let now = clock::now();
            let left = self.machine.deadline(now).map_or(LOOK, |at| Duration::from_nanos(at.0.saturating_sub(now.0)));
            // Measured from the last tick, so that frequent requests cannot postpone it.
            let due = (Instant::now() + left).min(ticked + LOOK.min(self.reads_every()));
            tokio::select! {
                news = heard.recv() => match news {
                    Some(news) => self.hear(news).await,
                    None => return,
                },
                Some(input) = given.recv() => self.take(input).await,
                Some(_) = self.jobs.join_next() => {}
                () = sleep_until(due) => {
                    ticked = Instant::now();
                    self.tick().await;
                }
            }
        }
    }

    async fn handle(&mut self, event: Event) {
        let effects = self.machine.handle(event, clock::now());
        self.desk.show(&self.machine);
        self.todo.extend(effects);
        self.work().await;
    }

    async fn tick(&mut self) {
        self.handle(Event::Tick).await;
        let comes = self.machine.postgres == Postgres::Primary(self.machine.seen) && self.machine.lease.is_none();
        if comes && !self.is_stopping {
            // There is no heartbeat until it accepts writes. Replay may take long, which is safe while the gate is
            // closed and the agent is alive.
            self.allow(clock::now() + self.parts.me.times.lease);
        }
        let alone = self.machine.lease.is_some() && self.sync.of.len() < u32::from(self.sync.quorum);
        let awaited = comes || alone;
        self.awaited.send_if_modified(|before| std::mem::replace(before, awaited) != awaited);
        if self.is_untold && !self.is_preparing {
            self.tell();
        }
        if self.read_at.elapsed() >= self.reads_every() {
            self.read();
        }
    }

    /// Reads more often during a failover, so that standbys follow a new primary as soon as it exists.
    fn reads_every(&self) -> Duration {
        let Some(Kept { record, .. }) = &self.known else { return READ_SOON };
        match record.phase {
            Phase::Promoting(_) => READ_NOW,
            Phase::Fencing if record.heir.is_some() => READ_NOW,
            Phase::Steady | Phase::Routing | Phase::Rebuilding if record.stamp == self.machine.seen => READ,
            Phase::Steady | Phase::Routing | Phase::Rebuilding | Phase::Fencing | Phase::Blocked(_) => READ_SOON,
        }
    }

    async fn hear(&mut self, news: Heard) {
        match news {
            Heard::Lost => tracing::error!("the watchdog is gone, so PostgreSQL is shutting down"),
            Heard::Met(News::Runs) if self.machine.postgres == Postgres::Stopped => self.stop(),
            Heard::Met(News::Runs) => self.guard.order(ToGuard::Allow(self.until)),
            Heard::Said(News::Runs) => {}
            Heard::Met(News::Stopped) | Heard::Said(News::Stopped) => {
                self.is_stopping = false;
                self.promotion.take().iter().for_each(AbortHandle::abort);
                // PostgreSQL is expected to be stopped while the data directory is being prepared.
                if !self.is_preparing {
                    self.handle(Event::Stopped).await;
                }
            }
        }
    }

    async fn take(&mut self, input: Input) {
        match input {
            Input::Event(Event::Beat(mut senses)) => {
                if self.sync.quorum == 0 {
                    // In asynchronous mode it waits for no standby, whatever it was configured with.
                    senses.waits_for = self.sync.of;
                }
                self.handle(Event::Beat(senses)).await;
            }
            Input::Event(event) => self.handle(event).await,
            Input::Asked(order, reply) => {
                self.askers.push(reply);
                match order {
                    Order::Hear | Order::Checkpoint => self.work().await,
                    Order::HandOver(stamp) => self.handle(Event::HandOver(stamp)).await,
                    Order::Seal(stamp) => self.handle(Event::Seal(stamp)).await,
                    Order::Promote(stamp) => self.handle(Event::Promote(stamp)).await,
                }
            }
            Input::Called(call, reply) => {
                self.callers.push((call, reply));
                self.handle(Event::Called(call)).await;
            }
            Input::Read(read) => self.learn(read).await,
            Input::Claimed(sent, answer) => {
                self.claimed(sent, answer).await;
                let due = self.claims.answered(sent);
                self.claim(due);
            }
            Input::Compared(stamp, fate) => self.rejoin(stamp, fate),
            Input::Prepared(done) => {
                self.is_preparing = false;
                match done {
                    Ok(()) if self.machine.postgres == Postgres::Stopped => {}
                    Ok(()) => self.guard.order(ToGuard::Start(None)),
                    Err(error) => {
                        tracing::error!("cannot start PostgreSQL as a standby: {error}");
                        self.handle(Event::Stopped).await;
                    }
                }
            }
        }
    }

    fn claim(&mut self, due: Option<(Claim, Mono)>) {
        let Some((claim, sent)) = due else { return };
        let (ledger, known, inputs) = (self.parts.ledger.clone(), self.known.clone(), self.inputs.clone());
        self.jobs.spawn(async move {
            let claimed = ledger.with(move |ledger| ledger.renew(known, &claim)).await;
            let _ = inputs.send(Input::Claimed(sent, claimed)).await;
        });
    }

    async fn claimed(&mut self, sent: Mono, answer: Result<Kept, KeptError>) {
        match answer {
            Ok(kept) => {
                let standing = kept.standing();
                self.known = Some(kept);
                if let Some(standing) = standing {
                    self.handle(Event::Renewed { sent, standing }).await;
                }
            }
            Err(KeptError::Denied(why @ (Denied::OtherSystem | Denied::WentBack))) => {
                tracing::error!("lease denied: {why}");
                // Its heartbeats would soon advance it past the recorded position, on divergent WAL.
                let comes = matches!(self.machine.postgres, Postgres::Primary(_)) && self.machine.lease.is_none();
                if why == Denied::WentBack && comes {
                    if let Err(error) = self.parts.folder.mark(Fate::Copy) {
                        tracing::error!("cannot mark the data directory as unusable: {error}");
                    }
                    self.stop();
                }
            }
            // Its members would keep confirming it alongside the primary that the old record names.
            Err(KeptError::Denied(why @ Denied::Forgotten(_))) => {
                tracing::error!("stopping this primary: {why}");
                self.stop();
            }
            // The record has more detail than the refusal.
            Err(KeptError::Denied(_) | KeptError::Overtaken) => self.read(),
            Err(error) => tracing::warn!("lease renewal failed: {error}"),
        }
    }

    async fn learn(&mut self, read: Result<Kept, KeptError>) {
        let seen = self.reading.take();
        let kept = match read {
            Ok(kept) => kept,
            Err(error) => return tracing::warn!("cannot read the record: {error}"),
        };
        let standing = kept.standing();
        if let Some((standing, seen)) = standing.zip(seen).filter(|(standing, seen)| !standing.stamp.follows(*seen)) {
            if !std::mem::replace(&mut self.is_forgotten, true) {
                let why = Denied::Forgotten(standing.stamp);
                tracing::error!("this member has seen epoch {} and ignores the older record: {why}", seen.epoch);
            }
            return;
        }
        (self.known, self.is_forgotten) = (Some(kept), false);
        let Some(standing) = standing else { return };
        self.handle(Event::Recorded(standing)).await;
        let primary = standing.primary.and_then(|id| self.parts.me.database.member(id));
        self.desk.name_primary(primary.map(|member| format!("{} at {}", member.name, member.writer)));
        // During a switchover, stay with the old primary, which is still sending WAL.
        if self.is_standby() && !standing.handover {
            self.tell();
            self.compare(standing.stamp);
        }
    }

    fn is_standby(&self) -> bool {
        self.machine.postgres == Postgres::Standby && !self.is_preparing && !self.is_stopping
    }

    fn compare(&mut self, stamp: Stamp) {
        let Some(leader) = self.leader() else { return };
        if self.compare_at.take_if(|at| *at <= Instant::now()).is_some() {
            let (folder, sql, inputs) = (self.parts.folder.clone(), self.parts.sql.clone(), self.inputs.clone());
            self.jobs.spawn(async move {
                // It may have just been pointed at this primary, and usually follows on its own.
                sleep(COMPARE / 2).await;
                let fate = tokio::time::timeout(COMPARE * 10, folder.compare(&sql, &leader)).await;
                let _ = inputs.send(Input::Compared(stamp, fate.ok().flatten().unwrap_or(Fate::Waits))).await;
            });
        }
    }

    fn rejoin(&mut self, stamp: Stamp, fate: Fate) {
        self.compare_at = Some(Instant::now() + COMPARE);
        if stamp != self.machine.seen || !self.is_standby() {
            return;
        }
        match (self.parts.folder.mark(fate), fate) {
            (Err(error), _) => {
                tracing::error!(?fate, "cannot persist this standby's rejoin action: {error}")
            }
            (Ok(()), Fate::Follows | Fate::Waits) => {}
            (Ok(()), Fate::Rewind | Fate::Copy) => {
                tracing::warn!(?fate, "stopping this standby: it cannot follow the primary without a rewind or a new copy");
                self.shut_down();
            }
        }
    }

    /// The primary to follow, according to the record.
    fn leader(&self) -> Option<Leader> {
        self.parts.me.leader(self.known.as_ref()?.standing()?.primary?)
    }

    /// Configures PostgreSQL's upstream and synchronous standbys.
    fn tell(&mut self) {
        let (leader, names) = (self.leader(), self.parts.me.names(self.sync));
        let told = self.parts.folder.tell(leader.as_ref(), &names);
        let again = std::mem::replace(&mut self.is_untold, told.is_err());
        match told {
            Ok(changed) if changed || again => reload(&self.parts.folder.data),
            Err(error) if !again => tracing::error!("cannot write PostgreSQL's replication settings: {error}"),
            Ok(_) | Err(_) => {}
        }
    }

    fn read(&mut self) {
        if self.reading.is_none() {
            (self.reading, self.read_at) = (Some(self.machine.seen), Instant::now());
            let (ledger, inputs) = (self.parts.ledger.clone(), self.inputs.clone());
            self.jobs.spawn(async move {
                let read = ledger.with(Ledger::read).await;
                // Sending fails only if the loop has ended.
                let _ = inputs.send(Input::Read(read)).await;
            });
        }
    }

    fn stop(&mut self) {
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.guard.order(ToGuard::Stop);
        }
    }

    fn shut_down(&mut self) {
        self.is_stopping = true;
        self.guard.order(ToGuard::ShutDown);
    }

    fn allow(&mut self, until: Mono) {
        self.until = self.until.max(until);
        self.guard.order(ToGuard::Allow(until));
    }

    /// Executes pending effects in order, then replies to the waiting callers.
    async fn work(&mut self) {
        while let Some(effect) = self.todo.front().copied() {
            if let Err(error) = self.run_one(effect).await {
                tracing::error!("cannot persist the newest epoch; the agent is blocked until it can: {error}");
                if matches!(self.machine.postgres, Postgres::Primary(mine) if mine != self.machine.seen) {
                    // The gate is closed, but local jobs would keep committing (rule 6).
                    self.stop();
                }
                return;
            }
            self.todo.pop_front();
        }
        let word = self.machine.word(clock::now());
        for asker in self.askers.drain(..) {
            // The caller may have stopped waiting.
            let _ = asker.send(word);
        }
        // Dropping the senders refuses every hold request that was not confirmed.
        self.callers.clear();
    }

    async fn run_one(&mut self, effect: Effect) -> io::Result<()> {
        match effect {
            Effect::Keep(stamp) => {
                let seals = self.parts.seals.clone();
                let kept = tokio::task::spawn_blocking(move || seals.keep(stamp)).await;
                return kept.unwrap_or_else(|error| Err(io::Error::other(error)));
            }
            // Already done by publishing the state to the gate.
            Effect::Cut => {}
            Effect::Stop => self.stop(),
            Effect::ShutDown => self.shut_down(),
            Effect::Read => self.read(),
            Effect::StartStandby => self.start_standby(),
            Effect::StartPrimary => match self.parts.folder.to_primary() {
                Ok(()) => self.guard.order(ToGuard::Start(Some(self.until))),
                Err(error) => {
                    tracing::error!("cannot start PostgreSQL as primary: {error}");
                    self.later(Input::Event(Event::Stopped));
                }
            },
            Effect::Promote => {
                let (sql, folder, epoch) = (self.parts.sql.clone(), self.parts.folder.clone(), self.machine.seen.epoch);
                self.promotion = Some(self.jobs.spawn(promote(sql, folder, epoch)));
            }
            Effect::WaitFor(sync) => {
                self.sync = sync;
                self.tell();
            }
            Effect::Guard(until) => self.allow(until),
            Effect::Claim { claim, sent } => {
                let due = self.claims.made(claim, sent);
                self.claim(due);
            }
            Effect::Call(call, members) => members.iter().for_each(|member| {
                let (agents, inputs) = (Arc::clone(&self.parts.agents), self.inputs.clone());
                self.jobs.spawn(async move {
                    match agents.call(member, call).await {
                        Ok(()) => {
                            let (stamp, sent) = (call.stamp, call.sent);
                            let _ = inputs.send(Input::Event(Event::Confirmed { from: member, stamp, sent })).await;
                        }
                        Err(why) => tracing::warn!(%member, why, "a member did not confirm this primary while the store is unavailable"),
                    }
                });
            }),
            Effect::Confirm(call) => {
                if let Some(at) = self.callers.iter().position(|(asked, _)| *asked == call) {
                    let _ = self.callers.swap_remove(at).1.send(());
                }
            }
        }
        Ok(())
    }

    fn start_standby(&mut self) {
        if std::mem::replace(&mut self.is_preparing, true) {
            return;
        }
        let (folder, leader, inputs) = (self.parts.folder.clone(), self.leader(), self.inputs.clone());
        let names = self.parts.me.names(SyncMode { of: Members::NONE, ..self.sync });
        self.jobs.spawn(async move {
            let done = folder.to_standby(leader.as_ref()).await;
            let done = done.and_then(|()| folder.tell(leader.as_ref(), &names).map(drop));
            if done.is_err() {
                sleep(AGAIN).await;
            }
            let _ = inputs.send(Input::Prepared(done)).await;
        });
    }

    fn later(&mut self, input: Input) {
        let inputs = self.inputs.clone();
        self.jobs.spawn(async move {
            sleep(AGAIN).await;
            let _ = inputs.send(input).await;
        });
    }
}
