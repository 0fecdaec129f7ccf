//! The state machine: scheduled backups, planned moves and failovers.
//!
//! INVARIANT: the holder changes only in [`Draft::hand_over`], after the fence is proven. Until then the source has the
//! newest data, so any failure restarts it. From then on the target may have written, so no failure does.
//!
//! A restore is verified if it completed without errors, and every claim of the backup is bound, was created by this
//! restore, can be fenced, and has a completed download. A failed failover is repeated after `failoverAfter`.
//!
//! A failed automatic move is repeated after twice `readyTimeout`, and one for cost after at least `minDwell`. A
//! restore fails if the target has not synced the backup within 3 minutes, or has begun no download after 5 because
//! Velero's node agent is missing.
//!
//! Pods that an abandoned move had stopped get `readyTimeout` to return. While their agent reports, their failed probes
//! count in no verdict for that long.

use crate::adopt::adopt;
use crate::checks::{self, Request};
use crate::draft::{Draft, Step};
use crate::facts::{Cause, Facts};
use crate::prerequisites::closing_blocker;
use crate::record::{Migration, Phase, VolumeRecord};
use std::collections::BTreeMap;
use tidegate_domain::{Fencing, Millis, Mono, Wall};

/// The longest wait for proxies to acknowledge the new route.
const ROUTE_TIMEOUT: Millis = Millis(5_000);

/// One server's timers. They use its monotonic clock, which means nothing to another process, so they are not stored. A
/// new coordinator starts every wait again, which can only make it longer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Coordinator {
    sealed: Option<Seal>,
    closed: Option<Closure>,
    /// By cluster: since when it has not reported.
    silent: BTreeMap<String, Mono>,
    down: Option<Outage>,
}

/// This server has seen that no lease from before an epoch can be extended any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Seal {
    incarnation: u64,
    epoch: u64,
    seen: Mono,
}

/// This server has seen the clusters of a migration refuse pods under one revision of the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Closure {
    incarnation: u64,
    revision: u64,
    seen: Mono,
}

/// The holder is down.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Outage {
    holder: String,
    since: Mono,
}

impl Coordinator {
    /// Computes the next step. Call it regularly, and on followers too, so that their timers are already running when
    /// they take over. Store the result only under the lock.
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
            None => {
                self.serve(&mut draft);
                if draft.next.migration.is_none() {
                    draft.blocked = draft.next.replacement().or(draft.blocked);
                }
            }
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
        if !is_down {
            self.down = None;
        } else if self.down.as_ref().is_none_or(|outage| outage.holder != record.holder) {
            self.down = Some(Outage { holder: record.holder.clone(), since: facts.now });
        }
        // A seal says nothing about the leases of a later epoch, or about those from a restored store.
        self.sealed = self.sealed.filter(|seal| seal.incarnation == record.incarnation && seal.epoch == record.epoch);
        if record.fencing == Fencing::Lease && record.phase == Phase::Fencing && record.is_sealed(facts) {
            self.sealed.get_or_insert(Seal { incarnation: record.incarnation, epoch: record.epoch, seen: facts.now });
        }
        // A cluster may have been opened between two revisions, so the wait counts under one only (rule 16).
        let VolumeRecord { incarnation, revision, .. } = *record;
        let running = self.closed.filter(|closure| closure.incarnation == incarnation && closure.revision == revision);
        let closure = running.unwrap_or(Closure { incarnation, revision, seen: facts.now });
        self.closed = record.is_closed(facts).then_some(closure);
    }

    /// Follows the planner's advice, or else keeps up the backups.
    fn serve(&self, draft: &mut Draft) {
        let facts = draft.facts;
        let record = &draft.next;
        let is_lost =
            self.down.as_ref().is_some_and(|outage| facts.now >= outage.since + facts.settings.failover_after);
        // Advice from before the last move is outdated. And a failover loses writes, so advice to leave a holder that
        // is down is followed only after `failoverAfter`.
        let current_advice = facts.advice.clone().filter(|advice| advice.from == record.holder);
        let Some(advice) = current_advice.filter(|advice| advice.cause != Cause::Outage || is_lost) else {
            let why = "the holder is down, and no other cluster may take over now; see `tidegate workloads`";
            draft.blocked = is_lost.then(|| why.to_owned());
            return draft.back_up();
        };
        let retry_delay = match advice.cause {
            Cause::Outage => facts.settings.failover_after,
            Cause::Cost => facts.min_dwell.max(Millis(facts.ready_timeout.0 * 2)),
            _ => Millis(facts.ready_timeout.0 * 2),
        };
        let recent_attempt = record.last.as_ref().filter(|last| facts.wall < Wall(last.ended_ms) + retry_delay);
        let is_within_dwell_time = record.moved_ms.is_some_and(|at| facts.wall < Wall(at) + facts.min_dwell);
        let is_optional = advice.cause == Cause::Cost;
        if is_optional && is_within_dwell_time {
            return draft.back_up();
        }
        // An attempt may stop the workload, so one that has failed is not repeated at once.
        let result = match recent_attempt.and_then(|last| last.error.as_ref()) {
            Some(error) => Err(format!("the last attempt failed, and is repeated after {retry_delay}: {error}")),
            None => draft.follow(&advice.to, &advice.cause),
        };
        if let Err(why) = result {
            // Staying in a more expensive cluster needs no operator, so it does not count as blocked.
            if !is_optional {
                draft.blocked = Some(why);
            }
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
            self.check_progress(&draft.next, facts, migration)?;
            if let Some(why) = draft.next.immovable() {
                return Err(why);
            }
        }
        let is_failover = migration.is_failover();
        let is_overdue = waited > facts.ready_timeout;
        let is_fence_overdue = waited.0 > facts.ready_timeout.0.saturating_add(draft.next.fence.wait().0);
        // GitOps may scale a closed cluster up again, which starts no pod.
        let is_closed = draft.next.needs_unmount_proof();
        match phase {
            Phase::Copying => draft.finish_copying(migration)?,
            Phase::Closing => match closing_blocker(&draft.next, facts, migration) {
                None if self.has_waited_closed(&draft.next, facts) => draft.stop_source(Phase::Stopping),
                Some(why) if is_fence_overdue => return Err(format!("the writers were not stopped, because {why}")),
                _ => {}
            },
            Phase::Stopping => match facts.report(from) {
                Some((pods, _)) if pods.running == 0 && (is_closed || pods.replicas == 0) => {
                    draft.stop_source(Phase::Fencing);
                }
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
            Phase::Fencing if is_fence_overdue && draft.next.needs_unmount_proof() => {
                let why = draft.next.proof_blocker(facts).unwrap_or("its agent reported no result");
                return Err(format!("the unmount in {from} was not proven: {why}"));
            }
            Phase::Fencing if is_fence_overdue && draft.next.fencing == Fencing::Lease => {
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
                    // The move cannot finish, but the pods that did start may be writing. So the new holder gets
                    // backups and can fail over, like one that is serving.
                    self.serve(draft);
                    draft.blocked.get_or_insert(why);
                }
            }
            Phase::Routing if facts.routed_to.as_deref() == Some(to) || waited > ROUTE_TIMEOUT => draft.end(None),
            Phase::Serving | Phase::Fencing | Phase::Routing => {}
        }
        Ok(())
    }

    /// Returns why a migration that has not reached the hand-over must be abandoned, if there is a reason.
    fn check_progress(&self, record: &VolumeRecord, facts: &Facts, migration: &Migration) -> Result<(), String> {
        let phase = record.phase;
        let from = &migration.from;
        let to = &migration.to;
        if let Some(why) = checks::forbidden(facts, to, migration.snapshots) {
            return Err(why);
        }
        // A cluster that was rebuilt returns under its name, but without its data.
        let has_returned = facts.report(from).is_some_and(|(report, _)| record.has_its_volumes(&report.claims));
        if migration.cause == Cause::Outage && has_returned && facts.permits(from) {
            return Err(format!("cluster {from} returned, so it continues without losing a write"));
        }
        if let Some(why) = record.broken_fence(facts, migration) {
            return Err(why);
        }
        // The source is needed only for a final backup, and to prove its unmount.
        let needs_source = (!migration.is_failover() || record.needs_unmount_proof()) && phase < Phase::Restoring;
        if needs_source && self.is_gone(from, facts) {
            return Err(format!("{from} stopped reporting"));
        }
        if self.is_gone(to, facts) {
            return Err(format!("{to} stopped reporting"));
        }
        Ok(())
    }

    /// Whether `cluster` has not reported for `failoverAfter`.
    fn is_gone(&self, cluster: &str, facts: &Facts) -> bool {
        self.silent.get(cluster).is_some_and(|since| facts.now >= *since + facts.settings.failover_after)
    }

    /// Whether every API server of the closed clusters must by now refuse pods (rule 16).
    fn has_waited_closed(&self, record: &VolumeRecord, facts: &Facts) -> bool {
        self.closed.is_some_and(|closure| facts.now >= closure.seen + record.fence.wait())
    }

    /// Whether the source cannot write.
    fn is_fenced(&self, record: &VolumeRecord, facts: &Facts) -> bool {
        match record.fencing {
            Fencing::Lease => self.have_leases_ended(record, facts),
            // Without gates there are no sessions, so their absence proves nothing.
            Fencing::Unmount if record.needs_unmount_proof() => record.is_unmounted(facts),
            // A target without the policy never reports closed. That delays a failover, but
            // must not prevent it.
            Fencing::Unmount => {
                let limit = Millis(record.fence.wait().0.saturating_mul(2));
                self.has_waited_closed(record, facts) || record.time_in_phase(facts.wall) >= limit
            }
        }
    }

    /// Rule 8: either the source's nodes have released every session, or the longest lease has run out since the seal,
    /// after which none could be extended.
    fn have_leases_ended(&self, record: &VolumeRecord, facts: &Facts) -> bool {
        record.fence.sessions.is_empty() || self.sealed.is_some_and(|seal| facts.now >= seal.seen + record.fence.wait())
    }
}
