//! Managed volumes for operators: API lines, alarms, checks and previews.

use super::Volumes;
use super::outlook::{ATTESTATION_FIX, needs_attestation};
use crate::runtime::{clock, lock};
use tidegate_api as api;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::Model;
use tidegate_domain::{Fencing, Fleet, Placement, RegionIx, VolumeSettings, Wall};
use tidegate_volumes::{Claim, Facts, Migration, Outcome, Phase, VolumeRecord, closing_blocker, risks, stop_blocker};

const SEE_VOLUMES: &str = "run `tidegate volumes`";

impl Volumes {
    /// `GET /v1/volumes`.
    pub(crate) fn status(&self, model: &Model) -> api::Volumes {
        api::Volumes {
            api_version: api::VERSION.to_owned(),
            volumes: self.lines(model),
            pinned: self.pinned(&model.fleet),
        }
    }

    pub(crate) fn lines(&self, model: &Model) -> Vec<api::VolumeLine> {
        let placements = model.fleet.kubernetes.placements.iter();
        placements.filter_map(|placement| Some(self.line(model, placement, placement.volumes.as_ref()?))).collect()
    }

    fn line(&self, model: &Model, placement: &Placement, settings: &VolumeSettings) -> api::VolumeLine {
        let workload = &placement.deployment;
        let location = &settings.backup_location;
        let now = clock::wall();
        let record = self.observed.records.borrow().get(workload).cloned();
        let status = lock(&self.observed.statuses).get(workload).cloned().unwrap_or_default();
        let place = |region: &RegionIx| {
            let region = &model.fleet.regions[region.at()];
            format!("{} ({})", region.name, region.jurisdiction)
        };
        let mut line = api::VolumeLine {
            name: placement.name.clone(),
            workload: workload.to_string(),
            phase: "unknown".to_owned(),
            blocked: status.blocker(record.as_deref()),
            bucket: format!("{} in {}", location.bucket, Vec::from_iter(location.regions.iter().map(place)).join(", ")),
            loss_max_ms: settings.loss_max.0,
            risks: Vec::from_iter(
                status.store_error.map(|error| format!("no backup or failover is possible: {error}")),
            ),
            ..api::VolumeLine::default()
        };
        let Some(record) = record else { return line };
        let Some(facts) = self.deps.facts(model, workload, record.incarnation) else { return line };
        let claim = |claim: &Claim| api::ClaimLine {
            name: claim.name.clone(),
            bytes: claim.bytes,
            storage_class: claim.storage_class.clone(),
            pinned: Some(claim.pinned.clone()).filter(|why| !why.is_empty()),
        };
        let newest = record.backups_in(&location.bucket).next();
        line.risks.extend(risks(&record, &facts).into_iter().filter(|risk| line.blocked.as_ref() != Some(risk)));
        api::VolumeLine {
            holder: Some(record.holder.clone()),
            epoch: record.epoch,
            fencing: Some(record.fencing.as_str().to_owned()),
            phase: record.phase.as_str().to_owned(),
            bytes: record.bytes(),
            claims: record.claims.iter().map(claim).collect(),
            backup: newest.map(|backup| backup.name.clone()),
            recovery_point_age_ms: newest.map(|backup| (now - Wall(backup.point_ms)).0),
            migration: running(&record, &facts),
            last: record.last.as_ref().map(ended),
            ..line
        }
    }

    /// Describes the workloads that mount claims and have no `volumes`. Their data cannot follow them, so they
    /// cannot move.
    fn pinned(&self, fleet: &Fleet) -> Vec<String> {
        let describe = |(index, placement): (usize, &Placement)| {
            let reports =
                fleet.pools_of(index.into()).filter_map(|pool| self.deps.reports.last_known(&fleet.pool_key(pool)));
            let reports: Vec<_> = reports.filter(|report| report.has_volume_claims).collect();
            let immovable = reports.iter().flat_map(|report| &report.claims).find(|claim| !claim.pinned.is_empty());
            let why = match immovable {
                Some(claim) => format!("claim {} {}, so it needs a standby instead", claim.name, claim.pinned),
                None => "it mounts volume claims; add `volumes` to its Placement to move them".to_owned(),
            };
            (!reports.is_empty()).then(|| format!("{} is pinned: {why}", placement.name))
        };
        fleet
            .kubernetes
            .placements
            .iter()
            .enumerate()
            .filter(|(_, p)| p.volumes.is_none())
            .filter_map(describe)
            .collect()
    }

    /// The workloads that are blocked, followed by those at risk.
    fn alarms(&self, model: &Model) -> Vec<Condition> {
        let mut blocked = Vec::new();
        let mut at_risk = Vec::new();
        for line in self.lines(model) {
            if let Some(why) = &line.blocked {
                let message = format!("the volumes of {} are BLOCKED: {why}", line.name);
                blocked.push(
                    Condition::failed(Kind::VolumeBlocked, message).about("workload", &line.name).with_fix(SEE_VOLUMES),
                );
            }
            for risk in &line.risks {
                let message = format!("the volumes of {}: {risk}", line.name);
                at_risk.push(
                    Condition::failed(Kind::VolumeAtRisk, message).about("workload", &line.name).with_fix(SEE_VOLUMES),
                );
            }
        }
        [blocked, at_risk].concat()
    }

    /// Describes the workloads that fail over only on an attestation.
    fn manual_failovers(&self, fleet: &Fleet) -> Vec<String> {
        let records = self.observed.records.borrow();
        let mut all = Vec::new();
        for workload in super::managed(fleet) {
            if let Some(record) = records.get(workload)
                && record.fencing == Fencing::Unmount
            {
                all.push(needs_attestation(workload, record));
            }
        }
        all
    }

    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let mut all = self.alarms(model);
        let manual = self.manual_failovers(&model.fleet);
        let automatic = super::managed(&model.fleet).count().saturating_sub(manual.len());
        if all.is_empty() && automatic > 0 {
            all.push(Condition::ok(Kind::VolumeHazard, api::render::counted(automatic, "workload")));
        }
        all.extend(
            manual.into_iter().map(|found| Condition::warning(Kind::VolumeNeedsAdmin, found).with_fix(ATTESTATION_FIX)),
        );
        all.extend(
            self.pinned(&model.fleet)
                .into_iter()
                .map(|found| Condition::warning(Kind::VolumeHazard, found).with_fix(SEE_VOLUMES)),
        );
        all
    }
}

/// The migration in progress.
pub(crate) fn running(record: &VolumeRecord, facts: &Facts) -> Option<api::MigrationLine> {
    let migration = record.migration.as_ref()?;
    let cluster = if record.phase == Phase::Restoring { &migration.to } else { &migration.from };
    // The agent may still report on an earlier task, whose progress is not this migration's.
    let task = facts.report(cluster).and_then(|(_, report)| report.task.clone());
    let task = task.filter(|task| record.task.as_ref().is_some_and(|own| own.name == task.name)).unwrap_or_default();
    let waiting = |why: String| format!("waiting to stop the writers: {why}");
    let progress = match record.phase {
        Phase::Copying if record.task.is_none() => stop_blocker(record, facts, migration).map(waiting),
        Phase::Closing => closing_blocker(record, facts, migration).map(waiting),
        Phase::Fencing => record.proof_blocker(facts).map(str::to_owned),
        _ => Some(task.message).filter(|message| !message.is_empty()),
    };
    Some(api::MigrationLine {
        progress,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        ..migration_line(migration, facts.wall)
    })
}

pub(crate) fn ended(Outcome { migration, ended_ms, error }: &Outcome) -> api::MigrationLine {
    let loss_ms = if error.is_none() { migration.loss_ms } else { None };
    let line = migration_line(migration, Wall(*ended_ms));
    api::MigrationLine { ended_ms: Some(*ended_ms), error: error.clone(), loss_ms, ..line }
}

fn migration_line(migration: &Migration, until: Wall) -> api::MigrationLine {
    // If the clock was set back during the pause, the length of that is unknown, and not zero.
    let stopped = migration.stopped_ms.map(Wall).filter(|stopped| *stopped <= until);
    api::MigrationLine {
        kind: if migration.loss_max_ms.is_some() { "failover" } else { "move" }.to_owned(),
        method: if migration.snapshots { "snapshots" } else { "velero" }.to_owned(),
        from: migration.from.clone(),
        to: migration.to.clone(),
        reason: migration.cause.describe().to_owned(),
        attestation: migration.attestation.clone(),
        began_ms: migration.began_ms,
        backup: migration.source.as_ref().map(|backup| backup.name.clone()),
        failed_backups: migration.failed_backups.clone(),
        write_pause_ms: stopped.map(|stopped| (until - stopped).0),
        copy_ms: migration.copy_ms,
        loss_ms: migration.loss_ms,
        ..api::MigrationLine::default()
    }
}
