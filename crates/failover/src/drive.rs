//! The failover coordinator's loop: read the record, ask the planner for the next step, persist it, then run its
//! effects.
//!
//! Any number of coordinators may run at once. A step counts only for the one whose write succeeds, and every effect is
//! idempotent.

use crate::asking::{Turns, pause};
use crate::calls::Agents;
use crate::core::driver::{Driver, Known, Seen};
use crate::core::{Act, Answer, Declined, Effect, Limits, Row, Step, Times, Wish};
use crate::kept::{Kept, KeptError, Ledger};
use crate::wire::{Order, Told};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Health, MemberId, Members, Mono, Obstacle, Record, Refusal, Wall};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Interval between reads of the record when idle.
const LOOK: Duration = Duration::from_millis(200);
/// Maximum attempts for an operator request, which is re-evaluated if the primary renews its lease in between.
const TRIES: usize = 5;

/// A persisted step, for the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// The record after the step.
    pub record: Record,
    /// Description of the step.
    pub sentence: &'static str,
}

/// An operator's request to the coordinator.
#[derive(Debug)]
pub struct Request {
    pub wish: Wish,
    /// Preview only.
    pub dry_run: bool,
    /// Receives the resulting record. The request is skipped if the receiver has gone.
    pub reply: oneshot::Sender<Result<Record, Unmet>>,
}

/// Why a request failed.
#[derive(Debug)]
pub enum Unmet {
    /// The planner rejected it. Nothing has changed.
    Declined(Declined),
    /// The record could not be read or written.
    Store(KeptError),
}

/// A snapshot of a database's state, for readers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Picture {
    /// The record as last read. `None` before the first read.
    pub record: Option<Record>,
    /// The error, if the record cannot be read now.
    pub unread: Option<String>,
    /// Why a primary that is down is not being failed over.
    pub held: Option<Obstacle>,
    /// The primary's latest heartbeat, by its own clock.
    pub alive: Option<Wall>,
    /// Each configured member's verdict and its agent's last answer.
    pub members: BTreeMap<MemberId, (Health, Option<Answer>)>,
    /// The reasons that each standby could not be promoted if the primary stopped now.
    pub outlook: Vec<(MemberId, Vec<Refusal>)>,
    /// Whether automatic failover is paused.
    pub paused: bool,
}

/// The dependencies of one database's failover coordinator.
#[derive(Debug)]
pub struct Drive {
    /// Access to the database's record.
    pub ledger: Ledger,
    pub agents: Arc<Agents>,
    /// Configuration and health from outside. The coordinator stops when the sender is dropped.
    pub known: watch::Receiver<Known>,
    /// Operator requests.
    pub requests: mpsc::Receiver<Request>,
    /// Persisted steps, for the journal. If the channel is full, a step is only logged.
    pub moved: mpsc::Sender<Moved>,
    /// The snapshot for readers.
    pub picture: watch::Sender<Picture>,
    /// Timing settings, which must match the agents'.
    pub times: Times,
    /// Limits that a promotion must meet.
    pub limits: Limits,
    /// A clock that keeps running while the host is suspended.
    pub clock: fn() -> Mono,
}

type Answers = JoinSet<(MemberId, Mono, Result<Told, String>)>;

/// Calls in flight, and the polling schedule.
#[derive(Default)]
struct Asking {
    answers: Answers,
    turns: Turns,
}

impl Drive {
    /// Runs until the sender of [`Self::known`] is dropped.
    pub async fn run(mut self) {
        let mut driver = Driver::new(self.times, self.limits, (self.clock)());
        let (mut asking, mut held) = (Asking::default(), None);
        loop {
            let wake = match self.ledger.with(Ledger::read).await {
                Ok(kept) => {
                    driver.read(&kept.record, kept.store, (self.clock)());
                    self.step(&mut driver, kept, &mut asking, &mut held).await
                }
                Err(error) => {
                    tracing::warn!("a failover waits for its record: {error}");
                    self.picture.send_modify(|picture| picture.unread = Some(error.to_string()));
                    None
                }
            };
            let now = (self.clock)();
            let left = wake.map_or(LOOK, |at| Duration::from_nanos(at.0.saturating_sub(now.0) + 1).min(LOOK));
            let left = left.min(asking.turns.next(Instant::now()).unwrap_or(LOOK));
            tokio::select! {
                Some(request) = self.requests.recv() => self.serve(&mut driver, request).await,
                Some(answer) = asking.answers.join_next() => {
                    if let Ok((member, asked, told)) = answer {
                        asking.turns.ended(member, &told);
                        self.take(&mut driver, member, asked, told);
                    }
                }
                changed = self.known.changed() => if changed.is_err() { return },
                () = sleep(left) => {}
            }
        }
    }

    /// Handles a request. Its effects run in the next iteration, as those of another coordinator's step would.
    async fn serve(&self, driver: &mut Driver, request: Request) {
        let mut outcome = Err(Unmet::Store(KeptError::Overtaken));
        for _ in 0..TRIES {
            if request.reply.is_closed() || !matches!(outcome, Err(Unmet::Store(KeptError::Overtaken))) {
                break;
            }
            outcome = self.grant(driver, &request).await;
        }
        // The change is persisted even if the caller has gone.
        let _ = request.reply.send(outcome);
    }

    async fn grant(&self, driver: &mut Driver, request: &Request) -> Result<Record, Unmet> {
        let kept = self.ledger.with(Ledger::read).await.map_err(Unmet::Store)?;
        let (known, now) = (self.known.borrow().clone(), (self.clock)());
        driver.read(&kept.record, kept.store, now);
        let step = driver.ask(&kept.record, kept.store, &known, now, |question| question.grant(request.wish));
        let Step { row, record, .. } = step.map_err(Unmet::Declined)?;
        match record {
            Some(next) if !request.dry_run => {
                Ok(self.keep(driver, kept, next, row).await.map_err(Unmet::Store)?.record)
            }
            would => Ok(would.unwrap_or(kept.record)),
        }
    }

    async fn keep(&self, driver: &mut Driver, from: Kept, next: Record, row: Option<&Row>) -> Result<Kept, KeptError> {
        let now = self.ledger.with(move |ledger| ledger.keep(&from, next)).await?;
        let sentence = row.map_or("", |row| row.sentence);
        tracing::info!(epoch = %now.record.stamp.epoch, phase = ?now.record.phase, "{sentence}");
        let _ = self.moved.try_send(Moved { record: now.record.clone(), sentence });
        driver.read(&now.record, now.store, (self.clock)());
        // Update the snapshot before replying, so that the caller does not see the old record.
        self.picture.send_modify(|picture| picture.record = Some(now.record.clone()));
        Ok(now)
    }

    fn take(&self, driver: &mut Driver, member: MemberId, asked: Mono, told: Result<Told, String>) {
        match told {
            Ok(Told { word, replica }) => {
                driver.heard(member, word.answer(asked, (self.clock)(), replica), word.alive);
            }
            Err(why) => {
                tracing::debug!(%member, why, "an agent did not answer");
                driver.unheard(member);
            }
        }
    }

    /// Takes steps until none is left. Returns when the next one may be due.
    async fn step(
        &self,
        driver: &mut Driver,
        mut kept: Kept,
        asking: &mut Asking,
        held: &mut Option<Obstacle>,
    ) -> Option<Mono> {
        loop {
            let known = self.known.borrow().clone();
            let step = driver.step(&kept.record, kept.store, &known, (self.clock)());
            let Step { row, record, effects, wake, held: why } = step;
            if let Some(why) = why.as_ref().filter(|why| held.as_ref() != Some(*why)) {
                tracing::error!("the primary is down and is left alone, since no standby could replace it: {why}");
            }
            *held = why;
            self.show(driver, &kept, held.as_ref(), &known);
            let Some(next) = record else {
                self.act(&kept.record, effects, &known, asking);
                return wake;
            };
            match self.keep(driver, kept, next, row).await {
                Ok(now) => {
                    self.act(&now.record, effects, &known, asking);
                    kept = now;
                }
                // Another coordinator wrote, or the primary renewed its lease.
                Err(KeptError::Overtaken) => return Some((self.clock)()),
                Err(error) => {
                    tracing::warn!("a failover step could not be persisted: {error}");
                    return wake;
                }
            }
        }
    }

    fn show(&self, driver: &Driver, kept: &Kept, held: Option<&Obstacle>, known: &Known) {
        let (record, now) = (&kept.record, (self.clock)());
        let member =
            |seen: &Seen| (seen.id, (driver.health(record, seen.id, seen.health, now), driver.answer(seen.id)));
        self.picture.send_replace(Picture {
            record: Some(record.clone()),
            unread: None,
            held: held.cloned(),
            alive: driver.alive(),
            members: known.members.iter().map(member).collect(),
            outlook: driver.ask(record, kept.store, known, now, |question| question.outlook()),
            paused: known.paused,
        });
    }

    fn act(&self, record: &Record, effects: Vec<Effect>, known: &Known, asking: &mut Asking) {
        let mut orders: BTreeMap<MemberId, Order> = BTreeMap::new();
        let mut tell = |members: Members, order| orders.extend(members.iter().map(|member| (member, order)));
        for Effect { stamp, act } in effects {
            match act {
                Act::Hear(members) => tell(members, Order::Hear),
                Act::Seal(members) => tell(members, Order::Seal(stamp)),
                Act::HandOver(members) => tell(members, Order::HandOver(stamp)),
                Act::Promote(member) => tell(Members::only(member), Order::Promote(stamp)),
                // Every server derives the routes from the record.
                Act::CutRoutes | Act::Route(_) => {}
                // Agents rebuild by themselves when they find that they are not replicating.
                Act::Rebuild(_) => {}
            }
        }
        for seen in &known.members {
            let order = orders.get(&seen.id).copied().unwrap_or(Order::Hear);
            if asking.turns.take(seen.id, order, pause(record, seen.id), Instant::now()) {
                let (agents, member, asked) = (Arc::clone(&self.agents), seen.id, (self.clock)());
                asking.answers.spawn(async move { (member, asked, agents.ask(member, order).await) });
            }
        }
    }
}
