//! The state machine: scheduled backups, planned moves and failovers.
//!
//! INVARIANT: the holder changes only in [`Draft::hand_over`], after the fence is proven. Until then any failure
//! restarts the source, and from then on none does.

use crate::adopt::adopt;
use crate::checks::{self, Request};
use crate::draft::Draft;
use crate::facts::Facts;
use crate::record::{Cause, Migration, Phase, VolumeRecord};
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, Wall};

/// The longest wait for proxies to acknowledge the new route.
const ROUTE_TIMEOUT: Millis = Millis(5_000);

/// One server's timers. They are not stored, so a new coordinator starts every wait again.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Coordinator {
    /// The incarnation and epoch that were found sealed, and when.
    sealed: Option<((u64, u64), Mono)>,
    /// By cluster: since when it has not reported.
    silent: BTreeMap<String, Mono>,
    /// The holder that is down, and since when.
    down: Option<(String, Mono)>,
}

/// The result of one step.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Step {
    /// The record to store by compare-and-set, if it changes (rule 1).
    pub record: Option<VolumeRecord>,
    /// A line for the journal, once the record is stored.
    pub event: Option<String>,
    /// Why the volumes cannot get to where they are needed.
    pub blocked: Option<String>,
}

impl Coordinator {
    /// Computes the next step. Call it regularly, on followers too, and store the result only under the lock.
    pub fn step(&mut self, record: Option<&VolumeRecord>, facts: &Facts) -> Step {
        let Some(record) = record.filter(|record| record.incarnation == facts.incarnation) else {
            return match adopt(record, facts) {
                Ok(first) => {
                    let event = format!("cluster {} holds the volumes", first.holder);
                    Draft { next: first, facts, event: Some(event), blocked: None }.finish(None)
                }
                Err(why) => Step { blocked: Some(why), ..Step::default() },
            };
        };
        self.update_timers(record, facts);
        let mut draft = Draft::new(record, facts);
        match &record.migration {
            None => self.serve(&mut draft),
            Some(migration) => {
                if let Err(why) = self.migrate(&mut draft, migration) {
                    draft.abandon(why);
                }
            }
        }
        draft.finish(Some(record))
    }

    /// Begins or abandons a migration, or returns the reason why that is refused.
    pub fn request(record: &VolumeRecord, facts: &Facts, request: &Request) -> Result<Step, String> {
        if record.incarnation != facts.incarnation {
            return Err("the store was restored; wait until every cluster has reported".to_owned());
        }
        let mut draft = Draft::new(record, facts);
        draft.request(request)?;
        Ok(draft.finish(Some(record)))
    }

    fn update_timers(&mut self, record: &VolumeRecord, facts: &Facts) {
        let silent = facts.clusters.keys().chain([&record.holder]).filter(|name| facts.report(name).is_none());
        self.silent = silent.map(|name| (name.clone(), self.silent.get(name).copied().unwrap_or(facts.now))).collect();
        let is_down = facts.clusters.get(&record.holder).is_some_and(|holder| holder.down);
        let before = self.down.take().filter(|(holder, _)| *holder == record.holder);
        self.down = is_down.then(|| before.unwrap_or_else(|| (record.holder.clone(), facts.now)));
        let stamp = (record.incarnation, record.epoch);
        self.sealed = self.sealed.filter(|(sealed, _)| *sealed == stamp);
        if record.phase == Phase::Fencing && record.is_sealed(facts) {
            self.sealed.get_or_insert((stamp, facts.now));
        }
    }

    /// Follows the planner's advice, or else keeps up the backups.
    fn serve(&self, draft: &mut Draft) {
        let facts = draft.facts;
        let record = &draft.next;
        let is_lost = self.down.as_ref().is_some_and(|(_, at)| facts.now >= *at + facts.settings.failover_after);
        let advice = facts.advice.clone().filter(|advice| advice.from == record.holder);
        let Some(advice) = advice.filter(|advice| advice.cause != Cause::Outage || is_lost) else {
            let why = "the holder is down, and no other cluster may take over now; see `tidegate workloads`";
            draft.blocked = is_lost.then(|| why.to_owned());
            return draft.back_up();
        };
        let pause = match advice.cause {
            Cause::Outage => facts.settings.failover_after,
            Cause::Cost => facts.min_dwell.max(Millis(facts.ready_timeout.0 * 2)),
            _ => Millis(facts.ready_timeout.0 * 2),
        };
        let last = record.last.as_ref().filter(|last| facts.wall < Wall(last.ended_ms) + pause);
        let dwells = record.moved_ms.is_some_and(|at| facts.wall < Wall(at) + facts.min_dwell);
        let is_optional = advice.cause == Cause::Cost;
        let result = match last.and_then(|last| last.error.as_ref()) {
            Some(error) => Err(format!("the last attempt failed, and is repeated after {pause}: {error}")),
            None if is_optional && dwells => Err(String::new()),
            None => draft.follow(&advice.to, &advice.cause),
        };
        if let Err(why) = result {
            draft.blocked = Some(why).filter(|_| !is_optional);
            draft.back_up();
        }
    }

    /// Advances a migration. An error abandons it.
    fn migrate(&self, draft: &mut Draft, migration: &Migration) -> Result<(), String> {
        let facts = draft.facts;
        let phase = draft.next.phase;
        let waited = draft.next.time_in_phase(draft.facts.wall);
        let from = migration.from.as_str();
        let to = migration.to.as_str();
        if phase < Phase::Starting {
            self.check_progress(facts, migration, phase)?;
            draft.next.immovable().map_or(Ok(()), Err)?;
        }
        let is_failover = migration.loss_max_ms.is_some();
        let is_overdue = waited > facts.ready_timeout;
        match phase {
            Phase::Copying => {
                if let Some(backup) = draft.finished_backup()? {
                    draft.keep(backup, migration.snapshots);
                    draft.stop_source(Phase::Stopping);
                }
            }
            Phase::Stopping => match facts.report(from) {
                Some((pods, _)) if pods.replicas == 0 && pods.running == 0 => draft.stop_source(Phase::Fencing),
                _ if is_overdue => return Err(format!("the pods in {from} did not stop within `readyTimeout`")),
                _ => {}
            },
            Phase::Fencing if self.is_fenced(&draft.next, facts) => {
                draft.migration(|m| m.fenced_ms = Some(facts.wall.0));
                if is_failover {
                    return draft.restore_recovery_point(None);
                }
                draft.begin_task(Phase::FinalBackup, "the fence is proven; taking the final backup".to_owned());
            }
            Phase::Fencing if waited.0 > facts.ready_timeout.0.saturating_add(draft.next.fence.wait().0) => {
                return Err("the fence was not proven, because no witness reported the new epoch".to_owned());
            }
            Phase::FinalBackup => {
                if let Some(backup) = draft.finished_backup()? {
                    draft.keep(backup.clone(), migration.snapshots);
                    draft.restore(backup);
                }
            }
            Phase::Restoring => match draft.finished_restore(migration) {
                Ok(Some(claims)) => draft.hand_over(migration, claims),
                Ok(None) => {}
                Err(why) if is_failover => draft.restore_recovery_point(Some(why))?,
                Err(why) => return Err(why),
            },
            Phase::Starting => {
                if let Some(why) = draft.await_pods(to, is_overdue) {
                    // Some pods may be writing, so they need backups and failover.
                    self.serve(draft);
                    draft.blocked.get_or_insert(why);
                }
            }
            Phase::Routing if facts.routed_to.as_deref() == Some(to) || waited > ROUTE_TIMEOUT => draft.end(None),
            Phase::Serving | Phase::Fencing | Phase::Routing => {}
        }
        Ok(())
    }

    /// Fails if a migration that can still be abandoned should be.
    fn check_progress(&self, facts: &Facts, migration: &Migration, phase: Phase) -> Result<(), String> {
        let from = &migration.from;
        let to = &migration.to;
        if let Some(why) = checks::forbidden(facts, to, migration.snapshots) {
            return Err(why);
        }
        if migration.cause == Cause::Outage && facts.report(from).is_some() && facts.permits(from) {
            return Err(format!("cluster {from} returned, so it continues without losing a write"));
        }
        let source = Some(from).filter(|_| migration.loss_max_ms.is_none() && phase < Phase::Restoring);
        let is_gone = |name: &&String| {
            self.silent.get(*name).is_some_and(|since| facts.now >= *since + facts.settings.failover_after)
        };
        source.into_iter().chain([to]).find(is_gone).map_or(Ok(()), |name| Err(format!("{name} stopped reporting")))
    }

    /// Rule 8: every session is released, or no lease can have outlasted the seal.
    fn is_fenced(&self, record: &VolumeRecord, facts: &Facts) -> bool {
        record.fence.sessions.is_empty() || self.sealed.is_some_and(|(_, at)| facts.now >= at + record.fence.wait())
    }
}
