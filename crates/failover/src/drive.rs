//! The driver's loop: reads the record, asks the kernel for the next step, keeps it, and does then what it says.
//!
//! Any number may run at once: a step counts only for whom the store took it from, and every effect may come twice.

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

/// Between two looks at the record where nothing else happens.
const LOOK: Duration = Duration::from_millis(200);
/// How often a wish is judged anew because the primary renewed its lease in between.
const TRIES: usize = 5;

/// A step that was kept, for whoever writes a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// The record since then.
    pub record: Record,
    /// What happened.
    pub sentence: &'static str,
}

/// A person's wish on its way to the driver.
#[derive(Debug)]
pub struct Request {
    /// What is wanted.
    pub wish: Wish,
    /// Only say what would be kept.
    pub dry_run: bool,
    /// For the record that it leads to. Where nobody waits any more, nothing is done.
    pub reply: oneshot::Sender<Result<Record, Unmet>>,
}

/// Why a wish led to no record.
#[derive(Debug)]
pub enum Unmet {
    /// The kernel says no. Nothing has changed.
    Declined(Declined),
    /// The record could not be read or kept.
    Store(KeptError),
}

/// How a database is, for readers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Picture {
    /// As it was read last; none: it was not read yet.
    pub record: Option<Record>,
    /// Why it cannot be read now.
    pub unread: Option<String>,
    /// Why a primary that is down is left alone.
    pub held: Option<Obstacle>,
    /// The primary's newest sign of life, by its own clock.
    pub alive: Option<Wall>,
    /// Of each member that is configured the verdict, and its agent's last answer.
    pub members: BTreeMap<MemberId, (Health, Option<Answer>)>,
    /// What would speak against each standby if the primary stopped now.
    pub outlook: Vec<(MemberId, Vec<Refusal>)>,
    /// No failover begins by itself.
    pub paused: bool,
}

/// All that a driver of one database needs.
#[derive(Debug)]
pub struct Drive {
    /// Where its record is.
    pub ledger: Ledger,
    /// Its agents.
    pub agents: Arc<Agents>,
    /// What is known from elsewhere; the driver ends when nobody tells any more.
    pub known: watch::Receiver<Known>,
    /// What people ask for.
    pub requests: mpsc::Receiver<Request>,
    /// For whoever writes a history. What does not fit is in the log alone.
    pub moved: mpsc::Sender<Moved>,
    /// For readers.
    pub picture: watch::Sender<Picture>,
    /// As all agents have them.
    pub times: Times,
    /// What is accepted.
    pub limits: Limits,
    /// A clock that goes on while the machine sleeps.
    pub clock: fn() -> Mono,
}

type Answers = JoinSet<(MemberId, Mono, Result<Told, String>)>;

/// Who is being asked, and when each was asked last.
#[derive(Default)]
struct Asking {
    answers: Answers,
    turns: Turns,
}

impl Drive {
    /// Drives until nobody holds the other end of [`Self::known`].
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

    /// The effects of what is kept here are run by the next look, as those of another driver's step would be.
    async fn serve(&self, driver: &mut Driver, request: Request) {
        let mut outcome = Err(Unmet::Store(KeptError::Overtaken));
        for _ in 0..TRIES {
            if request.reply.is_closed() || !matches!(outcome, Err(Unmet::Store(KeptError::Overtaken))) {
                break;
            }
            outcome = self.grant(driver, &request).await;
        }
        // what was kept stands though nobody hears of it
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
        // Whoever gave an order must not find the record of before.
        self.picture.send_modify(|picture| picture.record = Some(now.record.clone()));
        Ok(now)
    }

    fn take(&self, driver: &mut Driver, member: MemberId, asked: Mono, told: Result<Told, String>) {
        match told {
            Ok(Told { word, replica }) => {
                driver.heard(member, word.answer(asked, (self.clock)(), replica), word.alive);
            }
            Err(why) => {
                tracing::debug!(%member, why, "an agent was not heard");
                driver.unheard(member);
            }
        }
    }

    /// Takes steps for as long as there are any; when time alone changes something.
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
                tracing::error!("the primary is down and is left alone, since nobody could follow it: {why}");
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
                // Somebody else drives too, or the primary has renewed its lease.
                Err(KeptError::Overtaken) => return Some((self.clock)()),
                Err(error) => {
                    tracing::warn!("a step of a failover could not be kept: {error}");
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
                // Agents do that by themselves: each sees that it does not follow.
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
