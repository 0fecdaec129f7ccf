//! Journals the evidence for auditors that no decision contains.
//!
//! The leader records where pods, databases and backups are: all of it when its term begins and at each heartbeat, and
//! in between the classes that have changed. The same observation advances the evacuations. The leader also records when
//! incidents begin, change and end.

mod incidents;
mod inventory;
mod outbox;
mod rounds;
#[cfg(test)]
mod tests;
mod uses;

#[cfg(test)]
pub(crate) use inventory::jobs as job_holders;
pub(crate) use outbox::{submit, submit_or_fail};
pub(crate) use rounds::save as save_evacuations;

use crate::app::App;
use crate::evacuations::Ledger;
use crate::runtime::{Task, clock};
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{Input, Model, Now};
use tidegate_domain::{Mono, Wall};
use tidegate_store::record::{AuditRecord, ClassUses, IN_USE_HEARTBEAT, LeaderRow};
use tokio::time::Instant;
use uses::Uses;

/// The time between two observations.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same while something is being evacuated.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// A new configuration or drain is observed within this time.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// In a large fleet, the pause after an observation is this many times as long as the observation.
const PAUSE_FACTOR: u64 = 50;
/// The longest pause. An observation also takes long if the machine has stalled.
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(crate) fn tasks(app: &Arc<App>) -> Vec<Task> {
    let mut tasks: Vec<Task> = vec![Box::pin(record(Arc::clone(app))), Box::pin(incidents::record(Arc::clone(app)))];
    if app.store.is_shared() {
        tasks.push(Box::pin(outbox::deliver(Arc::clone(app))));
    }
    tasks
}

/// The countries that the configured workloads and databases use now. It visits every pool.
pub(crate) fn countries_in_use(app: &App, model: &Model) -> Uses {
    let mut all = Vec::new();
    for holder in inventory::take(app, model, &Ledger::default()) {
        for class in &holder.identity.classes {
            all.extend(holder.uses.iter().map(|used| (class.clone(), used.clone())));
        }
    }
    uses::by_class(model, all)
}

/// Identifies a period in which the controller has lost none of the events that it was sent. A leader that steps down
/// or whose queue overflows drops them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Delivery {
    term: u64,
    dropped: u64,
}

impl Delivery {
    /// `None` on a follower, which journals nothing.
    fn of(model: &Model) -> Option<Self> {
        model.is_leader.then_some(Self { term: model.term, dropped: model.journal_dropped })
    }
}

/// The uses that the journal has.
#[derive(Debug)]
struct Journaled {
    delivery: Delivery,
    /// When all of them were last written.
    repeated: Mono,
    uses: Uses,
}

/// Decides which records an observation needs.
#[derive(Debug, Default)]
struct UseRecorder {
    journaled: Option<Journaled>,
}

impl UseRecorder {
    fn records(&mut self, delivery: Delivery, uses: Uses, now: Mono) -> Vec<AuditRecord> {
        let item = |class: &String| {
            let uses = uses.get(class).cloned().unwrap_or_default();
            ClassUses { class: class.clone(), uses }
        };
        if let Some(journaled) = &mut self.journaled
            && journaled.delivery == delivery
            && now.since(journaled.repeated) < IN_USE_HEARTBEAT
        {
            let ended = journaled.uses.keys().filter(|class| !uses.contains_key(*class));
            let changed = uses.keys().filter(|class| journaled.uses.get(*class) != uses.get(*class));
            let classes: Vec<ClassUses> = changed.chain(ended).map(item).collect();
            journaled.uses = uses;
            return if classes.is_empty() { Vec::new() } else { AuditRecord::in_use(false, classes) };
        }
        let classes = uses.keys().map(item).collect();
        self.journaled = Some(Journaled { delivery, repeated: now, uses });
        AuditRecord::in_use(true, classes)
    }
}

/// Follows another server's heartbeats, so that its successor can say since when there was no leader.
#[derive(Debug, Default)]
struct LeaderWatch {
    /// The leader's row at the last look, and the time of that look.
    seen: Option<Sighting>,
    /// The last look after which the leader still wrote its row.
    alive: Option<Sighting>,
}

#[derive(Debug, Clone, Copy)]
struct Sighting {
    term: u64,
    heartbeat: u64,
    at: Wall,
}

impl LeaderWatch {
    fn follow(&mut self, leader: Option<&LeaderRow>, at: Wall) {
        let current = leader.map(|row| Sighting { term: row.term, heartbeat: row.heartbeat, at });
        if let (Some(before), Some(current)) = (self.seen, current)
            && before.term == current.term
            && before.heartbeat != current.heartbeat
        {
            self.alive = Some(before);
        }
        self.seen = current;
    }

    /// The record with which `term` begins. There is none if this server has not watched the term before it.
    fn take_over(&mut self, term: u64) -> Option<AuditRecord> {
        let alive = std::mem::take(self).alive?;
        (alive.term + 1 == term).then_some(AuditRecord::Leaderless { since_ms: alive.at.0 })
    }
}

/// Runs until the server stops.
async fn record(app: Arc<App>) -> Result<()> {
    let mut recorder = UseRecorder::default();
    let mut leader_watch = LeaderWatch::default();
    let mut pause = INTERVAL;
    let mut has_observed = false;
    loop {
        wait(&app, pause, has_observed).await;
        pause = INTERVAL;
        has_observed = false;
        let Some(model) = app.model.latest() else { continue };
        let Now { mono: started, wall } = clock::now();
        let Some(delivery) = Delivery::of(&model) else {
            leader_watch.follow(model.leader.as_ref(), wall);
            rounds::follow(&app, &model).await;
            continue;
        };
        let Some(uses) = rounds::lead(&app, model).await? else { continue };
        has_observed = true;
        let took = clock::mono().since(started);
        let mut records = Vec::from_iter(leader_watch.take_over(delivery.term));
        records.extend(recorder.records(delivery, uses, started));
        for record in records {
            app.inputs.send(Input::Audit { by: "server".to_owned(), record }).await?;
        }
        app.evacuations.note_journaled(started);
        let mut slot = app.evacuations.tracker.lock().await;
        let Some(tracker) = &mut *slot else { continue };
        let shortest = if tracker.is_busy() { BUSY_INTERVAL } else { INTERVAL };
        pause = Duration::from_millis(took.0 * PAUSE_FACTOR).clamp(shortest, PAUSE_MAX);
        if let Err(error) = rounds::save(&app, tracker).await {
            // A store that fails has its own alarm.
            tracing::debug!("cannot store the evacuations: {error}");
        }
    }
}

/// Waits for `pause`, or until the leader has a configuration or a drain that its last round has not seen.
async fn wait(app: &App, pause: Duration, has_observed: bool) {
    let due = Instant::now() + pause;
    let has_changed = || app.model.latest().is_some_and(|model| !app.evacuations.has_seen(&model));
    loop {
        tokio::time::sleep_until(due.min(Instant::now() + CHANGE_INTERVAL)).await;
        if Instant::now() >= due || (has_observed && has_changed()) {
            return;
        }
    }
}
