//! The state machine: scheduled backups, planned moves and failovers.
//!
//! INVARIANT: the holder changes only in [`Draft::hand_over`], after the fence is proven. Until then any failure
//! restarts the source, and from then on none does.

use crate::adopt::adopt;
use crate::checks::{self, Request};
use crate::facts::Facts;
use crate::fence::Fence;
use crate::record::{Backup, Cause, Claim, Migration, Outcome, Phase, Task, VolumeRecord};
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, Wall};
use tidegate_proto::v1::task_report::State;

/// Recovery points that are remembered. A failover tries the older ones if the newest cannot be restored.
const BACKUPS_MAX: usize = 3;
/// A failed scheduled backup is repeated after at most this long.
const BACKUP_RETRY: Millis = Millis(60_000);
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
        let (facts, record) = (draft.facts, &draft.next);
        let is_lost = self.down.as_ref().is_some_and(|(_, at)| facts.now >= *at + facts.settings.failover_after);
        let advice = facts.advice.clone().filter(|advice| advice.from == record.holder);
        let Some(advice) = advice.filter(|advice| advice.cause != Cause::Outage || is_lost) else {
            let why = "the holder is down, and no other cluster may take over now; see `tidegate workloads`";
            draft.blocked = is_lost.then(|| why.to_owned());
            return draft.back_up();
        };
        let is_outage = advice.cause == Cause::Outage;
        let pause = if is_outage { facts.settings.failover_after } else { Millis(facts.ready_timeout.0 * 2) };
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
        let (facts, phase, waited) = (draft.facts, draft.next.phase, draft.next.time_in_phase(draft.facts.wall));
        let (from, to) = (migration.from.as_str(), migration.to.as_str());
        if phase < Phase::Starting {
            self.check_progress(facts, migration, phase)?;
            draft.next.immovable().map_or(Ok(()), Err)?;
        }
        let (is_failover, is_overdue) = (migration.loss_max_ms.is_some(), waited > facts.ready_timeout);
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
            Phase::Starting => draft.await_pods(to, is_overdue),
            Phase::Routing if facts.routed_to.as_deref() == Some(to) || waited > ROUTE_TIMEOUT => draft.end(None),
            Phase::Serving | Phase::Fencing | Phase::Routing => {}
        }
        Ok(())
    }

    /// Fails if a migration that can still be abandoned should be.
    fn check_progress(&self, facts: &Facts, migration: &Migration, phase: Phase) -> Result<(), String> {
        let (from, to) = (&migration.from, &migration.to);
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

/// The next record while it is being changed.
struct Draft<'a> {
    next: VolumeRecord,
    facts: &'a Facts,
    event: Option<String>,
    blocked: Option<String>,
}

impl<'a> Draft<'a> {
    /// Starts from `record`, with the holder's current claims and nodes.
    fn new(record: &VolumeRecord, facts: &'a Facts) -> Self {
        let mut next = record.clone();
        if record.holder_epoch == record.epoch {
            next.fence.configure(facts, &record.holder);
            let current = facts.report(&record.holder).filter(|(_, volumes)| volumes.epoch == record.epoch);
            if let Some((report, volumes)) = current.filter(|_| record.phase != Phase::Stopping) {
                next.claims = report.claims.iter().map(Claim::from).collect();
                next.fence.observe(&volumes.writer_nodes);
            } else if record.claims.is_empty() {
                let claims = facts.report(&record.holder).into_iter().flat_map(|(report, _)| &report.claims);
                next.claims = claims.map(Claim::from).collect();
            }
        }
        Self { next, facts, event: None, blocked: None }
    }

    fn finish(mut self, before: Option<&VolumeRecord>) -> Step {
        let changed = before != Some(&self.next);
        self.next.revision += 1;
        let event = self.event.map(|event| format!("epoch {}: {event}", self.next.epoch));
        Step { record: changed.then_some(self.next), event, blocked: self.blocked }
    }

    fn migration(&mut self, change: impl FnOnce(&mut Migration)) {
        if let Some(migration) = &mut self.next.migration {
            change(migration);
        }
    }

    /// Tries the advised cluster and then, unless cost is the cause, the others.
    fn follow(&mut self, advised: &str, cause: &Cause) -> Result<(), String> {
        let request = |to: &str| match (to.to_owned(), cause.clone()) {
            (to, cause @ Cause::Outage) => Request::Failover { to, cause, accept_loss: None },
            (to, cause) => Request::Move { to, cause },
        };
        let mut others = self.facts.clusters.keys().filter(|_| *cause != Cause::Cost);
        self.request(&request(advised)).or_else(|why| others.find_map(|to| self.request(&request(to)).ok()).ok_or(why))
    }

    fn request(&mut self, request: &Request) -> Result<(), String> {
        let migration = match request {
            Request::Move { to, cause } => checks::planned(&self.next, self.facts, to, cause)?,
            Request::Failover { to, cause, accept_loss } => {
                checks::failover(&self.next, self.facts, to, cause, *accept_loss)?
            }
            Request::Abort { cause } => {
                return match self.next.phase {
                    Phase::Serving => Err("no move is in progress".to_owned()),
                    Phase::Starting | Phase::Routing => Err(format!(
                        "{} may already have written, so the source cannot be restarted; move the volumes back instead",
                        self.next.holder
                    )),
                    _ => {
                        self.abandon(format!("aborted by {}", cause.describe()));
                        Ok(())
                    }
                };
            }
        };
        let Migration { from, to, cause, loss_max_ms, .. } = self.next.migration.insert(migration).clone();
        match loss_max_ms {
            Some(_) => self.stop_source(Phase::Fencing),
            // The pods of a forbidden cluster are stopped already.
            None if !self.facts.permits(&from) => self.stop_source(Phase::Stopping),
            None => self.begin_task(Phase::Copying, String::new()),
        }
        let kind = loss_max_ms.map_or("move".to_owned(), |ms| format!("failover that may lose {}", Millis(ms)));
        self.event = Some(format!("beginning a {kind} from {from} to {to} ({})", cause.describe()));
        Ok(())
    }

    /// Enters [`Phase::Stopping`] or [`Phase::Fencing`]. Any running backup is forgotten (rule 10).
    fn stop_source(&mut self, phase: Phase) {
        let now = self.facts.wall;
        self.migration(|m| m.stopped_ms = m.stopped_ms.or(Some(now.0)));
        self.next.enter(phase, now);
        self.next.epoch += u64::from(phase == Phase::Fencing);
        self.event = Some(format!("{} the writers in {}", phase.as_str(), self.next.holder));
    }

    fn begin_task(&mut self, phase: Phase, event: String) {
        self.next.enter(phase, self.facts.wall);
        (self.next.task, self.event) = (Some(self.new_task()), Some(event));
    }

    fn new_task(&self) -> Task {
        let Facts { workload, settings, wall, .. } = self.facts;
        // Velero keeps the backups of all namespaces in one. The hash (FNV-1a) tells shortened names apart.
        let hash = workload.bytes().fold(0x811c_9dc5_u32, |hash, b| (hash ^ u32::from(b)).wrapping_mul(0x0100_0193));
        let short: String =
            workload.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(20).collect();
        let name = format!("{short}-{hash:08x}-{}-{}", wall.0 / 1_000, self.next.revision + 1);
        Task { name, bucket: settings.backup_location.bucket.clone(), since_ms: wall.0 }
    }

    /// The claims that the task in `cluster` has copied, once it is done and includes all of `expected`.
    fn finished_task(&self, cluster: &str, what: &str, expected: &[Claim]) -> Result<Option<Vec<Claim>>, String> {
        let Some(task) = &self.next.task else { return Ok(None) };
        let report = self.facts.report(cluster).and_then(|(_, report)| report.task.as_ref());
        let (report, failed) = (report.filter(|r| r.name == task.name), format!("{what} {} in {cluster}", task.name));
        match report.map(|report| (report.state(), report)) {
            Some((State::Failed, report)) => Err(format!("{failed} failed: {}", report.message)),
            Some((State::Done, report)) => {
                let is_copied = |wanted: &&Claim| report.claims.iter().any(|claim| claim.name == wanted.name);
                match expected.iter().find(|claim| !is_copied(claim)) {
                    Some(missing) => Err(format!("{failed} lacks claim {}", missing.name)),
                    None => Ok(Some(report.claims.iter().map(Claim::from).collect())),
                }
            }
            _ if self.facts.wall - Wall(task.since_ms) > self.facts.settings.copy_timeout => {
                let state = report.map_or("the agent did not report it", |report| &report.message);
                Err(format!("{failed} did not finish within `copyTimeout`: {state}"))
            }
            _ => Ok(None),
        }
    }

    fn finished_backup(&self) -> Result<Option<Backup>, String> {
        let holder = &self.next.holder;
        // A claim may have been created after the record was last updated.
        let reported = self.facts.report(holder).into_iter().flat_map(|(report, _)| &report.claims);
        let expected: Vec<Claim> = reported.map(Claim::from).chain(self.next.claims.clone()).collect();
        let done = self.finished_task(holder, "backup", &expected)?.zip(self.next.task.clone());
        Ok(done.map(|(claims, Task { name, bucket, since_ms })| Backup { name, bucket, point_ms: since_ms, claims }))
    }

    fn finished_restore(&self, migration: &Migration) -> Result<Option<Vec<Claim>>, String> {
        self.finished_task(&migration.to, "restore", migration.source.as_ref().map_or(&[], |source| &source.claims))
    }

    /// Records a recovery point. Snapshots are none, because they fail together with their provider.
    fn keep(&mut self, backup: Backup, snapshots: bool) {
        if !snapshots {
            self.next.next_backup_ms = (Wall(backup.point_ms) + self.facts.settings.backup_every).0;
            self.next.backups.insert(0, backup);
            self.next.backups.truncate(BACKUPS_MAX);
            self.next.backup_error = None;
        }
    }

    /// Runs the scheduled backups.
    fn back_up(&mut self) {
        let (facts, holder) = (self.facts, self.next.holder.clone());
        let forbidden = checks::forbidden(facts, &holder, false);
        let has_data = !self.next.claims.is_empty() && self.next.claims.iter().all(|c| c.bound && c.pinned.is_empty());
        let result = match (&self.next.task, forbidden) {
            (_, Some(why)) if self.next.task.is_some() || self.next.backup_error.as_ref() != Some(&why) => Err(why),
            (Some(_), _) => self.finished_backup(),
            (None, None) if has_data && facts.wall.0 >= self.next.next_backup_ms && facts.report(&holder).is_some() => {
                self.next.task = Some(self.new_task());
                return;
            }
            (None, _) => return,
        };
        match result {
            Ok(None) => return,
            Ok(Some(backup)) => {
                self.event = self.next.backup_error.is_some().then(|| "backups succeed again".to_owned());
                self.keep(backup, false);
            }
            Err(why) => {
                self.event = Some(why.clone()).filter(|_| self.next.backup_error.is_none());
                self.next.backup_error = Some(why);
                self.next.next_backup_ms = (facts.wall + facts.settings.backup_every.min(BACKUP_RETRY)).0;
            }
        }
        self.next.task = None;
    }

    /// Restores the newest recovery point or, after an `error`, the next older one (rule 11).
    fn restore_recovery_point(&mut self, error: Option<String>) -> Result<(), String> {
        let Some(Migration { source: tried, fenced_ms, loss_max_ms, .. }) = self.next.migration.clone() else {
            return Ok(());
        };
        let all = self.next.backups_in(&self.facts.settings.backup_location.bucket);
        let is_newer = |backup: &&Backup| tried.as_ref().is_some_and(|tried| tried != *backup);
        let next = all.skip_while(is_newer).nth(usize::from(tried.is_some())).cloned();
        let Some(backup) = next else { return Err(error.unwrap_or_else(|| "there is no backup".to_owned())) };
        let (loss, allowed) = (Wall(fenced_ms.unwrap_or(i64::MAX)) - Wall(backup.point_ms), loss_max_ms.unwrap_or(0));
        let cause = error.map(|error| format!("{error}. With an older backup, ")).unwrap_or_default();
        if loss.0 > allowed {
            return Err(format!("{cause}{}", checks::too_much_loss(loss, Millis(allowed))));
        }
        let event = format!("{cause}at most {loss} of writes is lost; restoring backup {}", backup.name);
        self.migration(|m| m.loss_ms = Some(loss.0));
        self.restore(backup);
        self.event = Some(event);
        Ok(())
    }

    fn restore(&mut self, backup: Backup) {
        let event = format!("restoring backup {}", backup.name);
        self.migration(|m| m.source = Some(backup));
        self.begin_task(Phase::Restoring, event);
    }

    /// Makes the target the holder. Its history begins with the restored backup, and the source's backups are void.
    fn hand_over(&mut self, migration: &Migration, claims: Vec<Claim>) {
        let (now, next) = (self.facts.wall, &mut self.next);
        (next.holder, next.holder_epoch, next.moved_ms) = (migration.to.clone(), next.epoch, Some(now.0));
        (next.claims, next.backups, next.next_backup_ms, next.fence) = (claims, Vec::new(), 0, Fence::default());
        next.fence.configure(self.facts, &migration.to);
        if let Some(source) = migration.source.clone() {
            self.keep(Backup { point_ms: now.0, ..source }, migration.snapshots);
        }
        self.migration(|m| m.copy_ms = (now - Wall(m.fenced_ms.unwrap_or(now.0))).0);
        self.next.enter(Phase::Starting, now);
        self.event = Some(format!("the restored claims are verified; starting the pods in {}", migration.to));
    }

    fn await_pods(&mut self, cluster: &str, is_overdue: bool) {
        let report = self.facts.report(cluster).filter(|(_, volumes)| volumes.holder_epoch == self.next.epoch);
        if report.is_some_and(|(pods, _)| pods.ready >= self.facts.settings.replicas) {
            self.next.enter(Phase::Routing, self.facts.wall);
            self.event = Some(format!("the pods in {cluster} are ready"));
        } else if is_overdue {
            self.blocked = Some(format!(
                "the pods in {cluster} are not ready. They may have written, so the source stays stopped; fix them, or move the volumes again"
            ));
        }
    }

    /// Gives the current epoch to the source. It needs no fence, and its earlier sessions stay on record (rule 9).
    fn abandon(&mut self, why: String) {
        self.next.holder_epoch = self.next.epoch;
        self.end(Some(why));
    }

    fn end(&mut self, error: Option<String>) {
        let (now, holder) = (self.facts.wall, &self.next.holder);
        self.event = Some(match &error {
            Some(why) => format!("the move is abandoned, and {holder} keeps the volumes: {why}"),
            None => format!("the volumes have moved to {holder}"),
        });
        self.next.last = self.next.migration.take().map(|migration| Outcome { migration, ended_ms: now.0, error });
        self.next.enter(Phase::Serving, now);
    }
}
