//! The loop: what happens goes into the machine, and what it wants is done in that order.
//!
//! INVARIANT: the gate is shown the machine before anything else is done, and nothing but a stop is done after a stamp that the disk did not take.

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

/// The longest time between two looks at the clock: timers stand still while the machine sleeps.
const LOOK: Duration = Duration::from_millis(100);
/// A record that nobody asked for is read again after this; while a failover is under way, after a part of it.
const READ: Duration = Duration::from_secs(1);
const READ_SOON: Duration = Duration::from_millis(100);
/// And while a new primary is about to serve, whose writes may wait for this member.
const READ_NOW: Duration = Duration::from_millis(20);
/// Between two comparisons of the standby here with its primary.
const COMPARE: Duration = Duration::from_secs(1);
/// After a PostgreSQL could not be started.
const AGAIN: Duration = Duration::from_secs(1);

pub(super) struct Shell {
    machine: Agent,
    desk: Arc<Desk>,
    parts: Parts,
    guard: Link,
    inputs: mpsc::Sender<Input>,
    /// Told to the pulse: no write can be acknowledged here before the next beat.
    awaited: watch::Sender<bool>,
    /// What the machine wants, and is not done yet.
    todo: VecDeque<Effect>,
    /// Drivers that wait until all is done.
    askers: Vec<oneshot::Sender<Word>>,
    callers: Vec<(Call, oneshot::Sender<()>)>,
    /// The record as it was last seen.
    known: Option<Kept>,
    claims: Claims<Claim>,
    read_at: Instant,
    /// While the record is being read: the newest stamp that was seen before.
    reading: Option<Stamp>,
    /// The record that was read last is older than that, and the log has said so.
    is_forgotten: bool,
    /// PostgreSQL was told to stop, and has not gone yet.
    is_stopping: bool,
    /// The folder is made ready for a standby.
    is_preparing: bool,
    /// When the standby is compared with its primary next; none while it is.
    compare_at: Option<Instant>,
    /// Until when the guard lets a primary run.
    until: Mono,
    /// For whom PostgreSQL was told to wait.
    sync: SyncMode,
    /// The disk did not take that, or whom to follow: commits may hang on it, so it is tried again.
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

    /// Runs until the line to the guard is given up.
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
            // Counted from the last tick: questions that come faster must not put it off.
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
            // Until it takes writes there is no beat: it may replay for long, with its gate closed, and its agent lives.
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

    /// Standbys follow a new primary as soon as there is one.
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
            Heard::Lost => tracing::error!("the guard is gone, and PostgreSQL goes with it"),
            Heard::Met(News::Runs) if self.machine.postgres == Postgres::Stopped => self.stop(),
            Heard::Met(News::Runs) => self.guard.order(ToGuard::Allow(self.until)),
            Heard::Said(News::Runs) => {}
            Heard::Met(News::Stopped) | Heard::Said(News::Stopped) => {
                self.is_stopping = false;
                self.promotion.take().iter().for_each(AbortHandle::abort);
                // while a folder is made ready nothing runs, and nothing is meant to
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
                    // it waits for nobody, whomever it was told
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
                        tracing::error!("no standby can be started here: {error}");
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
                tracing::error!("this member gets no lease: {why}");
                // Its heartbeats would soon carry it past the recorded position, on a log of its own.
                let comes = matches!(self.machine.postgres, Postgres::Primary(_)) && self.machine.lease.is_none();
                if why == Denied::WentBack && comes {
                    if let Err(error) = self.parts.folder.mark(Fate::Copy) {
                        tracing::error!("the disk does not take that this data is unfit: {error}");
                    }
                    self.stop();
                }
            }
            // Its members would go on confirming it, beside whomever the old record names.
            Err(KeptError::Denied(why @ Denied::Forgotten(_))) => {
                tracing::error!("this primary stops: {why}");
                self.stop();
            }
            // the record says more than the refusal
            Err(KeptError::Denied(_) | KeptError::Overtaken) => self.read(),
            Err(error) => tracing::warn!("the lease is not renewed: {error}"),
        }
    }

    async fn learn(&mut self, read: Result<Kept, KeptError>) {
        let seen = self.reading.take();
        let kept = match read {
            Ok(kept) => kept,
            Err(error) => return tracing::warn!("the record is not read: {error}"),
        };
        let standing = kept.standing();
        if let Some((standing, seen)) = standing.zip(seen).filter(|(standing, seen)| !standing.stamp.follows(*seen)) {
            if !std::mem::replace(&mut self.is_forgotten, true) {
                let why = Denied::Forgotten(standing.stamp);
                tracing::error!("this member has seen epoch {}, and obeys no older record: {why}", seen.epoch);
            }
            return;
        }
        (self.known, self.is_forgotten) = (Some(kept), false);
        let Some(standing) = standing else { return };
        self.handle(Event::Recorded(standing)).await;
        let primary = standing.primary.and_then(|id| self.parts.me.database.member(id));
        self.desk.name_primary(primary.map(|member| format!("{} at {}", member.name, member.writer)));
        // In a switchover it stays with the old primary, whose log is still coming.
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
                // It may have been told of this primary just now, and mostly follows by itself.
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
                tracing::error!(?fate, "the disk does not take what is to become of this standby: {error}")
            }
            (Ok(()), Fate::Follows | Fate::Waits) => {}
            (Ok(()), Fate::Rewind | Fate::Copy) => {
                tracing::warn!(?fate, "this standby cannot follow the primary as it is, and is stopped");
                self.shut_down();
            }
        }
    }

    /// Whom to follow now, by the record.
    fn leader(&self) -> Option<Leader> {
        self.parts.me.leader(self.known.as_ref()?.standing()?.primary?)
    }

    /// Has PostgreSQL know whom to follow and for whom to wait.
    fn tell(&mut self) {
        let (leader, names) = (self.leader(), self.parts.me.names(self.sync));
        let told = self.parts.folder.tell(leader.as_ref(), &names);
        let again = std::mem::replace(&mut self.is_untold, told.is_err());
        match told {
            Ok(changed) if changed || again => reload(&self.parts.folder.data),
            Err(error) if !again => tracing::error!("PostgreSQL cannot be told whom to follow and wait for: {error}"),
            Ok(_) | Err(_) => {}
        }
    }

    fn read(&mut self) {
        if self.reading.is_none() {
            (self.reading, self.read_at) = (Some(self.machine.seen), Instant::now());
            let (ledger, inputs) = (self.parts.ledger.clone(), self.inputs.clone());
            self.jobs.spawn(async move {
                let read = ledger.with(Ledger::read).await;
                // the loop has ended where nobody takes it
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

    /// Does what is to be done, in order, and answers whoever waited for it.
    async fn work(&mut self) {
        while let Some(effect) = self.todo.front().copied() {
            if let Err(error) = self.run_one(effect).await {
                tracing::error!("the disk does not take the newest epoch, and nothing goes on before it does: {error}");
                if matches!(self.machine.postgres, Postgres::Primary(mine) if mine != self.machine.seen) {
                    // Its gate is shut, but jobs on this machine would go on committing (rule 6).
                    self.stop();
                }
                return;
            }
            self.todo.pop_front();
        }
        let word = self.machine.word(clock::now());
        for asker in self.askers.drain(..) {
            // who waits no longer needs no word
            let _ = asker.send(word);
        }
        // to whom nothing was confirmed it is refused
        self.callers.clear();
    }

    async fn run_one(&mut self, effect: Effect) -> io::Result<()> {
        match effect {
            Effect::Keep(stamp) => {
                let seals = self.parts.seals.clone();
                let kept = tokio::task::spawn_blocking(move || seals.keep(stamp)).await;
                return kept.unwrap_or_else(|error| Err(io::Error::other(error)));
            }
            // the gate was shown it
            Effect::Cut => {}
            Effect::Stop => self.stop(),
            Effect::ShutDown => self.shut_down(),
            Effect::Read => self.read(),
            Effect::StartStandby => self.start_standby(),
            Effect::StartPrimary => match self.parts.folder.to_primary() {
                Ok(()) => self.guard.order(ToGuard::Start(Some(self.until))),
                Err(error) => {
                    tracing::error!("no primary can be started here: {error}");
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
                        Err(why) => tracing::warn!(%member, why, "a member does not confirm while the store is away"),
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
