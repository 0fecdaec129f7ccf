//! The changes that a coordinator can make to a record.

use crate::checks::{self, Request};
use crate::facts::{Cause, Facts};
use crate::fence::Fence;
use crate::prerequisites::{SYNC_TIMEOUT, missing_backup, stop_blocker, target_risks};
use crate::record::{BACKUPS_MAX, Backup, Claim, Migration, Outcome, Phase, Task, VolumeRecord};
use tidegate_domain::{Millis, Wall};
use tidegate_proto::v1::task_report::State;

/// A failed scheduled backup is repeated after at most this long.
const BACKUP_RETRY: Millis = Millis(60_000);

/// The next record while it is being changed.
pub(crate) struct Draft<'a> {
    pub(crate) next: VolumeRecord,
    pub(crate) facts: &'a Facts,
    pub(crate) event: Option<String>,
    pub(crate) blocked: Option<String>,
}

impl<'a> Draft<'a> {
    /// Starts from `record`, and takes in the holder's reported claims and nodes. That stops once the epoch has risen
    /// for a migration, and a report counts only if it is of the current epoch. Until there is one, any report may
    /// supply the first claims.
    pub(crate) fn new(record: &VolumeRecord, facts: &'a Facts) -> Self {
        let mut next = record.clone();
        // A migration finds its backup again by comparing it, so that must not change meanwhile.
        let mut event = if record.migration.is_none() { next.correct_future_times(facts) } else { None };
        next.update_address(facts);
        next.count_snapshot(facts);
        if record.holder_epoch == record.epoch {
            next.fence.configure(facts, &record.holder);
            let current = facts.report(&record.holder).filter(|(_, volumes)| volumes.epoch == record.epoch);
            if let Some((report, volumes)) = current
                && record.phase != Phase::Stopping
            {
                next.claims = report.claims.iter().map(Claim::from).collect();
                next.fence.observe(&volumes.writer_nodes);
            } else if record.claims.is_empty() {
                let claims = facts.report(&record.holder).into_iter().flat_map(|(report, _)| &report.claims);
                next.claims = claims.map(Claim::from).collect();
            }
            let accepted = next.update_volumes();
            event = accepted.map(|claim| format!("an operator accepted the new volume of claim {claim}")).or(event);
            event = next.update_fencing(facts).or(event);
        }
        Self { next, facts, event, blocked: None }
    }

    /// Ends the step. It has a record to store only if that differs from `before`.
    pub(crate) fn finish(mut self, before: Option<&VolumeRecord>) -> Step {
        let changed = before != Some(&self.next);
        self.next.revision += 1;
        let event = self.event.map(|event| format!("epoch {}: {event}", self.next.epoch));
        Step { record: changed.then_some(self.next), event, blocked: self.blocked }
    }

    pub(crate) fn migration(&mut self, change: impl FnOnce(&mut Migration)) {
        if let Some(migration) = &mut self.next.migration {
            change(migration);
        }
    }

    /// Begins a migration to the advised cluster. If that is refused and the volumes have to leave, any other cluster
    /// will do. A move for cost pays only at the advised one. The error is that of the advised cluster.
    pub(crate) fn follow(&mut self, advised: &str, cause: &Cause) -> Result<(), String> {
        let request = |to: &str| {
            if *cause == Cause::Outage {
                Request::Failover { to: to.to_owned(), cause: Cause::Outage, accept_loss: None, attestation: None }
            } else {
                Request::Move { to: to.to_owned(), cause: cause.clone() }
            }
        };
        // A fault in the target does not refuse a failover, but can hold up its restore for hours.
        if *cause == Cause::Outage {
            for to in [advised].into_iter().chain(self.facts.clusters.keys().map(String::as_str)) {
                if target_risks(&self.next, self.facts, to, false).is_empty() && self.request(&request(to)).is_ok() {
                    return Ok(());
                }
            }
        }
        let Err(why) = self.request(&request(advised)) else { return Ok(()) };
        if *cause != Cause::Cost {
            for to in self.facts.clusters.keys() {
                if self.request(&request(to)).is_ok() {
                    return Ok(());
                }
            }
        }
        Err(why)
    }

    pub(crate) fn request(&mut self, request: &Request) -> Result<(), String> {
        let migration = match request {
            Request::Move { to, cause } => checks::planned(&self.next, self.facts, to, cause)?,
            Request::Failover { to, cause, accept_loss, attestation } => {
                self.next.check_attestation(self.facts, to, cause, attestation.is_some())?;
                let failover = checks::failover(&self.next, self.facts, to, cause, *accept_loss)?;
                Migration { attestation: attestation.clone(), ..failover }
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
        if let Some(why) = self.next.proof_problem(self.facts, &migration) {
            return Err(why);
        }
        let Migration { from, to, cause, loss_max_ms, .. } = migration.clone();
        self.next.migration = Some(migration);
        match loss_max_ms {
            Some(_) => self.close_or_stop_source(Phase::Fencing),
            // The first backup exists to shorten the pause in writes. The pods of a forbidden cluster are stopped
            // already, so it is skipped.
            None if !self.facts.permits(&from) => self.close_or_stop_source(Phase::Stopping),
            // It is also skipped if it would use up the snapshot that the final backup needs.
            None if !self.next.may_take_snapshots(2, self.facts) => self.next.enter(Phase::Copying, self.facts.wall),
            None => self.begin_task(Phase::Copying, String::new()),
        }
        let kind = match loss_max_ms {
            Some(ms) => format!("failover that may lose {}", Millis(ms).upper_bound()),
            None => "move".to_owned(),
        };
        let attested = self.next.attestation().map(|how| format!("; an admin attests that {from} is fenced: {how}"));
        let attested = attested.unwrap_or_default();
        self.event = Some(format!("beginning a {kind} from {from} to {to} ({}){attested}", cause.describe()));
        Ok(())
    }

    /// Stops the writers of a planned move, once its first backup is done and nothing would keep them stopped for
    /// longer than the copy takes.
    pub(crate) fn finish_copying(&mut self, migration: &Migration) -> Result<(), String> {
        let facts = self.facts;
        if self.next.task.is_some() {
            let Some(backup) = self.finished_backup()? else { return Ok(()) };
            self.keep(backup, migration.snapshots);
            self.next.enter(Phase::Copying, facts.wall);
        }
        let Some(why) = stop_blocker(&self.next, facts, migration) else {
            self.close_or_stop_source(Phase::Stopping);
            return Ok(());
        };
        // No scheduled backup runs during a move, so a longer wait would let the recovery point grow old.
        let limit = Millis(facts.settings.backup_every.0.saturating_add(SYNC_TIMEOUT.0));
        if self.next.time_in_phase(facts.wall) > limit {
            return Err(format!("the writers were not stopped, because after {limit} of waiting {why}"));
        }
        Ok(())
    }

    /// Enters [`Phase::Closing`] if the source must prove its unmount, and otherwise `phase`. The wait for the API
    /// servers comes before the writers stop, so that it is no part of the pause.
    fn close_or_stop_source(&mut self, phase: Phase) {
        if self.next.needs_unmount_proof() {
            self.next.enter(Phase::Closing, self.facts.wall);
            self.event = Some(format!("closing {} and the target to new pods", self.next.holder));
        } else {
            self.stop_source(phase);
        }
    }

    /// Enters [`Phase::Stopping`] or [`Phase::Fencing`]. The latter raises the epoch, which ends the renewal of leases.
    /// A backup that is still running is forgotten, because it could complete after its epoch has ended (rule 10).
    pub(crate) fn stop_source(&mut self, phase: Phase) {
        let now = self.facts.wall;
        self.migration(|m| m.stopped_ms = m.stopped_ms.or(Some(now.0)));
        self.next.enter(phase, now);
        if phase == Phase::Fencing {
            self.next.epoch += 1;
        }
        self.event = Some(format!("{} the writers in {}", phase.as_str(), self.next.holder));
    }

    pub(crate) fn begin_task(&mut self, phase: Phase, event: String) {
        self.next.enter(phase, self.facts.wall);
        self.order_task();
        self.event = Some(event);
    }

    fn order_task(&mut self) {
        let Facts { workload, settings, wall, .. } = self.facts;
        // Velero puts the backups of all namespaces into its own, so the name must identify the workload. It has space
        // for only the start of `NAMESPACE/NAME`, and a hash (FNV-1a) tells apart those that start alike.
        let hash = workload.bytes().fold(0x811c_9dc5_u32, |hash, b| (hash ^ u32::from(b)).wrapping_mul(0x0100_0193));
        let short: String =
            workload.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(20).collect();
        let name = format!("{short}-{hash:08x}-{}-{}", wall.0 / 1_000, self.next.revision + 1);
        self.next.task = Some(Task { name, bucket: settings.backup_location.bucket.clone(), since_ms: wall.0 });
        self.next.backup_series = self.next.backup_series.or(Some(wall.0));
    }

    /// The claims that the task in `cluster` has copied, once it is done and includes all of `expected`.
    fn finished_task(&self, cluster: &str, what: &str, expected: &[Claim]) -> Result<Option<Vec<Claim>>, String> {
        let Some(task) = &self.next.task else { return Ok(None) };
        let report = self.facts.report(cluster).and_then(|(_, report)| report.task.as_ref());
        let report = report.filter(|r| r.name == task.name);
        let subject = format!("{what} {} in {cluster}", task.name);
        match report.map(|report| (report.state(), report)) {
            Some((State::Failed, report)) => Err(format!("{subject} failed: {}", report.message)),
            Some((State::Done, report)) => {
                let is_copied = |wanted: &&Claim| report.claims.iter().any(|claim| claim.name == wanted.name);
                match expected.iter().find(|claim| !is_copied(claim)) {
                    Some(missing) => Err(format!("{subject} lacks claim {}", missing.name)),
                    None => Ok(Some(report.claims.iter().map(Claim::from).collect())),
                }
            }
            _ if self.facts.wall - Wall(task.since_ms) > self.facts.settings.copy_timeout => {
                let state = report.map_or("the agent did not report it", |report| &report.message);
                Err(format!("{subject} did not finish within `copyTimeout`: {state}"))
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn finished_backup(&self) -> Result<Option<Backup>, String> {
        let holder = &self.next.holder;
        // A claim may have been created after the record was last updated, and restoring a backup without it would lose
        // its data. So the backup must have the claims that are reported now, too.
        let reported = self.facts.report(holder).into_iter().flat_map(|(report, _)| &report.claims);
        let expected: Vec<Claim> = reported.map(Claim::from).chain(self.next.claims.clone()).collect();
        let Some(claims) = self.finished_task(holder, "backup", &expected)? else { return Ok(None) };
        if let Some(why) = self.next.replacement_in(&claims) {
            return Err(why);
        }
        let Some(Task { name, bucket, since_ms }) = self.next.task.clone() else { return Ok(None) };
        let report = self.facts.report(holder).and_then(|(_, report)| report.task.as_ref());
        Ok(Some(Backup {
            name,
            bucket,
            point_ms: since_ms,
            claims,
            duration_ms: (self.facts.wall - Wall(since_ms)).0,
            bytes: report.map_or(0, |report| report.bytes_total),
            is_kept: report.is_some_and(|report| report.is_kept),
        }))
    }

    pub(crate) fn finished_restore(&self, migration: &Migration) -> Result<Option<Vec<Claim>>, String> {
        let to = &migration.to;
        let expected: &[Claim] = migration.source.as_ref().map_or(&[], |source| &source.claims);
        let Some(claims) = self.finished_task(to, "restore", expected)? else { return Ok(None) };
        // Only the volume shows what its provisioner makes. A pinned one could be neither fenced nor backed up.
        if let Some(Claim { name, pinned, .. }) = claims.iter().find(|claim| !claim.pinned.is_empty()) {
            return Err(format!("the restored claim {name} in {to} {pinned}; fix that there, and delete the claim"));
        }
        Ok(Some(claims))
    }

    /// Records a backup as a recovery point. A snapshot is not recorded: it stays with its provider, so it would be
    /// unreachable in the outage that a failover needs it for.
    pub(crate) fn keep(&mut self, backup: Backup, snapshots: bool) {
        if !snapshots {
            self.next.next_backup_ms = (Wall(backup.point_ms) + self.facts.settings.backup_every).0;
            self.next.backups.insert(0, backup);
            self.next.backups.truncate(BACKUPS_MAX);
            self.next.backup_error = None;
            self.next.forget_removed_claims();
        }
    }

    /// Whether to replace a deleted backup ahead of the schedule.
    fn needs_early_backup(&self) -> bool {
        // If something deletes every backup, replacing each would use up the provider's snapshots.
        let was_early = match self.next.backups.as_slice() {
            [newest, previous, ..] => {
                Wall(newest.point_ms) - Wall(previous.point_ms) < self.facts.settings.backup_every
            }
            _ => false,
        };
        // After an error, the schedule has the time of the retry.
        !was_early && self.next.backup_error.is_none() && missing_backup(&self.next, self.facts).is_some()
    }

    /// Runs the scheduled backups.
    pub(crate) fn back_up(&mut self) {
        let facts = self.facts;
        let holder = self.next.holder.clone();
        let forbidden = checks::forbidden(facts, &holder, false)
            .or_else(|| self.next.replacement())
            .or_else(|| self.next.address_conflict(facts));
        let has_data = !self.next.claims.is_empty() && self.next.claims.iter().all(|c| c.bound && c.pinned.is_empty());
        // No backup is taken while a claim is unbound. Every new claim is unbound for a moment, so that is an error
        // only once the backup is `readyTimeout` late.
        let is_overdue = facts.wall > Wall(self.next.next_backup_ms.max(self.next.since_ms)) + facts.ready_timeout;
        let unbound = self.next.claims.iter().find(|claim| !claim.bound);
        let is_running = self.next.task.is_some();
        let is_time = self.needs_early_backup() || facts.wall.0 >= self.next.next_backup_ms;
        let is_due = has_data && is_time && facts.report(&holder).is_some();
        let result = if let Some(why) = forbidden {
            let is_recorded = self.next.backup_error.as_ref() == Some(&why);
            if is_recorded && !is_running {
                return;
            }
            Err(why)
        } else if is_running {
            self.finished_backup()
        } else if is_due && self.next.may_take_snapshots(1, facts) {
            self.order_task();
            return;
        } else if is_overdue && let Some(Claim { name, .. }) = unbound {
            Err(format!("claim {name} is not bound, so no backup can be taken; fix its pod, or delete the claim"))
        } else {
            return;
        };
        match result {
            Ok(None) => return,
            Ok(Some(backup)) => {
                self.event = self.next.backup_error.is_some().then(|| "backups succeed again".to_owned());
                self.keep(backup, false);
            }
            Err(why) => {
                // Only the first of a series of failures goes into the journal.
                self.event = if self.next.backup_error.is_none() { Some(why.clone()) } else { None };
                self.next.backup_error = Some(why);
                self.next.next_backup_ms = (facts.wall + facts.settings.backup_every.min(BACKUP_RETRY)).0;
            }
        }
        self.next.task = None;
    }

    /// Restores the newest recovery point or, after a second `error`, the next older one (rule 11). An older one loses
    /// more writes, so the bound on the loss is checked for each.
    pub(crate) fn restore_recovery_point(&mut self, error: Option<String>) -> Result<(), String> {
        let Some(migration) = self.next.migration.clone() else { return Ok(()) };
        let Migration { to, source: tried, is_retry, began_ms, fenced_ms, loss_max_ms, .. } = migration;
        // Most errors, such as a restart of Velero, say nothing about the backup.
        if !is_retry
            && let (Some(backup), Some(error)) = (&tried, &error)
            && !self.target_lacks(&to, backup)
        {
            self.migration(|m| m.is_retry = true);
            self.restore(backup.clone());
            self.event = Some(format!("{error}. Restoring backup {} once more", backup.name));
            return Ok(());
        }
        self.migration(|m| m.is_retry = false);
        self.migration(|m| m.failed_backups.extend(tried.iter().map(|backup| backup.name.clone())));
        let bucket = &self.facts.settings.backup_location.bucket;
        let next = match &tried {
            None => self.next.backups_in(bucket).next().cloned(),
            Some(tried) => self.next.backups_in(bucket).skip_while(|backup| *backup != tried).nth(1).cloned(),
        };
        let Some(backup) = next else { return Err(error.unwrap_or_else(|| "there is no backup".to_owned())) };
        // If the clock was set back during the failover, the time of the fence is unknown. The limit is then checked
        // against the time that was expected, and no bound is reported.
        let fenced = Some(Wall(fenced_ms.unwrap_or(i64::MAX))).filter(|fenced| *fenced >= Wall(began_ms));
        let expected = Wall(began_ms) + self.next.fence.wait();
        let loss = fenced.unwrap_or(expected) - Wall(backup.point_ms);
        let allowed = loss_max_ms.unwrap_or(0);
        let cause = error.map(|error| format!("{error}. With an older backup, ")).unwrap_or_default();
        if loss.0 > allowed {
            return Err(format!("{cause}{}", checks::too_much_loss(loss, Millis(allowed))));
        }
        let lost = match fenced {
            Some(_) => format!("at most {} of writes is lost", loss.upper_bound()),
            None => "the loss is unknown, because the clock was set back".to_owned(),
        };
        let event = format!("{cause}{lost}; restoring backup {}", backup.name);
        self.migration(|m| m.loss_ms = fenced.is_some().then_some(loss.0));
        self.restore(backup);
        self.event = Some(event);
        Ok(())
    }

    /// Whether the Velero of cluster `to` is known not to have `backup`. Another attempt would only wait for it again.
    fn target_lacks(&self, to: &str, backup: &Backup) -> bool {
        let inventory = self.facts.report(to).and_then(|(_, report)| report.backups.as_ref());
        inventory.is_some_and(|inventory| !inventory.visible.contains(&backup.name))
    }

    pub(crate) fn restore(&mut self, backup: Backup) {
        let event = format!("restoring backup {}", backup.name);
        self.migration(|m| m.source = Some(backup));
        self.begin_task(Phase::Restoring, event);
    }

    /// Makes the target the holder. The source's backups are forgotten: the target's data continues from the restored
    /// backup, and they may hold writes that it never had (rule 10). The restored backup is its first recovery point,
    /// and is complete as of now, because the target has not written yet.
    pub(crate) fn hand_over(&mut self, migration: &Migration, claims: Vec<Claim>) {
        let now = self.facts.wall;
        let next = &mut self.next;
        next.holder = migration.to.clone();
        next.holder_epoch = next.epoch;
        next.moved_ms = Some(now.0);
        next.claims = claims;
        next.volumes.clear();
        next.update_volumes();
        next.follow_holder(self.facts, migration.snapshots);
        next.backups = Vec::new();
        next.next_backup_ms = 0;
        next.snapshots_ms.clear();
        next.fence = Fence::default();
        next.fence.configure(self.facts, &migration.to);
        if let Some(source) = migration.source.clone() {
            self.keep(Backup { point_ms: now.0, ..source }, migration.snapshots);
        }
        self.migration(|m| m.copy_ms = (now - Wall(m.fenced_ms.unwrap_or(now.0))).0);
        self.next.enter(Phase::Starting, now);
        self.event = Some(format!("the restored claims are verified; starting the pods in {}", migration.to));
    }

    /// Continues once the pods are ready. Returns why the move is blocked, if they are overdue.
    pub(crate) fn await_pods(&mut self, cluster: &str, is_overdue: bool) -> Option<String> {
        let report = self.facts.report(cluster).filter(|(_, volumes)| volumes.holder_epoch == self.next.epoch);
        if report.is_some_and(|(pods, _)| pods.ready >= self.facts.settings.replicas) {
            self.next.enter(Phase::Routing, self.facts.wall);
            self.event = Some(format!("the pods in {cluster} are ready"));
            return None;
        }
        if !is_overdue {
            return None;
        }
        Some(format!(
            "the pods in {cluster} are not ready. They may have written, so the source stays stopped; fix them, or move the volumes again"
        ))
    }

    /// Abandons the migration, and lets the source write in the current epoch. No other cluster has written, so this
    /// needs no fence. The source's earlier sessions may still hold leases, so they stay on record for the next fence
    /// (rule 9).
    pub(crate) fn abandon(&mut self, why: String) {
        self.next.holder_epoch = self.next.epoch;
        // Without an error, the next order would have old backups deleted from the forbidden bucket (rule 14).
        if let Some(why) = &self.facts.bucket_forbidden {
            self.next.backup_error = Some(why.clone());
            self.next.next_backup_ms = 0;
        }
        self.end(Some(why));
    }

    pub(crate) fn end(&mut self, error: Option<String>) {
        let now = self.facts.wall;
        let holder = &self.next.holder;
        self.event = Some(match &error {
            Some(why) => format!("the move is abandoned, and {holder} keeps the volumes: {why}"),
            None => format!("the volumes have moved to {holder}"),
        });
        self.next.last = self.next.migration.take().map(|migration| Outcome { migration, ended_ms: now.0, error });
        self.next.enter(Phase::Serving, now);
    }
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
