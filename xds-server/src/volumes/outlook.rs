//! Predicts what a loss would do to managed volumes, for previews and for the readiness model.

use super::Volumes;
use crate::runtime::{clock, lock};
use tidegate_api as api;
use tidegate_controller::Model;
use tidegate_domain::{DeploymentName, Fencing, Fleet, Mono, RegionIx};
use tidegate_readiness::Loss;
use tidegate_readiness::data::{Outcome, Prediction};
use tidegate_volumes::{
    Facts, VolumeRecord, backup_delay, failover_outlook, missing_backup, restore_time, target_warnings,
};

pub(super) const ATTESTATION_FIX: &str =
    "see the runbook volume-blocked, or run csi-gate and set `volumes.fencing: lease`";
const BUCKET_FIX: &str = "set `volumes.backupLocation` to a bucket at a provider that does not run the workload";
const STATUS_FIX: &str = "`tidegate volumes` shows the backups and what blocks a failover";

/// Describes the limit of [`Fencing::Unmount`].
pub(super) fn needs_attestation(workload: &DeploymentName, record: &VolumeRecord) -> String {
    format!("the volumes of {workload} fail over only when an admin attests that {} is off", record.holder)
}

/// The failover of a workload whose holder is lost.
struct Failover {
    /// Without the lost clusters.
    facts: Facts,
    is_bucket_lost: bool,
    /// Why the newest usable backup may be older than the schedule promises.
    backup_doubt: Option<String>,
}

impl Failover {
    /// `None` if the holder survives.
    fn new(fleet: &Fleet, record: &VolumeRecord, mut facts: Facts, is_lost: &dyn Fn(RegionIx) -> bool) -> Option<Self> {
        let clusters = &fleet.kubernetes.clusters;
        let is_cluster_lost =
            |name: &str| clusters.iter().any(|cluster| cluster.name.as_str() == name && is_lost(cluster.region));
        if !is_cluster_lost(&record.holder) {
            return None;
        }
        let backup_doubt = missing_backup(record, &facts).or_else(|| backup_delay(record, &facts));
        facts.clusters.retain(|name, _| !is_cluster_lost(name));
        let is_bucket_lost = facts.settings.backup_location.regions.iter().all(|region| is_lost(*region));
        Some(Self { facts, is_bucket_lost, backup_doubt })
    }

    /// The cluster that would take over, or why none could.
    fn receiver(&self, record: &VolumeRecord) -> Result<String, String> {
        if self.is_bucket_lost {
            return Err("the bucket would be lost too; use one at another provider".to_owned());
        }
        failover_outlook(record, &self.facts)
    }

    /// A cluster that could take over, if none of them is reporting.
    fn silent_receiver(&self) -> Option<&String> {
        let permitted = self.facts.clusters.iter().filter(|(_, cluster)| cluster.permitted);
        let names: Vec<&String> = permitted.map(|(name, _)| name).collect();
        if names.iter().any(|name| self.facts.report(name).is_some()) {
            return None;
        }
        names.first().copied()
    }

    fn outcome(&self, record: &VolumeRecord, workload: &DeploymentName, model: &Model) -> Outcome {
        if !self.is_bucket_lost
            && let Some(cluster) = self.silent_receiver()
        {
            let reason = format!("cluster {cluster} is not reporting the volumes of {workload}");
            return Outcome::Unknown { reason };
        }
        let receiver = match self.receiver(record) {
            Ok(receiver) => receiver,
            Err(why) if self.is_bucket_lost => return stops(workload, &why, BUCKET_FIX),
            Err(why) => return stops(workload, &why, STATUS_FIX),
        };
        // The receiver may reach the same store at another address, which only a restore would show.
        if let Some(reason) = record.address_risks(&self.facts).into_iter().next() {
            return Outcome::Unknown { reason };
        }
        if let Some(reason) = self.backup_doubt.clone() {
            return Outcome::Unknown { reason };
        }
        // None of these refuses a failover, which may choose any permitted cluster.
        let mut targets = self.facts.clusters.iter().filter(|(_, cluster)| cluster.permitted);
        let first_warning = |to: &str| target_warnings(record, &self.facts, to, false).into_iter().next();
        if let Some(reason) = targets.find_map(|(name, _)| first_warning(name)) {
            return Outcome::Unknown { reason };
        }
        let loss_max = self.facts.settings.loss_max.upper_bound();
        let how = format!(
            "cluster {receiver} can use the bucket, and a restore would lose at most {loss_max}; only a move tests the repository's password"
        );
        Outcome::Recovers { how, observed_at: last_report(model, &receiver) }
    }
}

/// When the cluster's API last answered its agent.
fn last_report(model: &Model, name: &str) -> Mono {
    let mut clusters = model.fleet.kubernetes.clusters.iter().zip(&model.pods.clusters);
    let found = clusters.find(|(cluster, _)| cluster.name.as_str() == name);
    found.map_or(Mono(0), |(_, observed)| clock::earlier(model.cycled, observed.age))
}

fn stops(workload: &DeploymentName, why: &str, fix: &str) -> Outcome {
    let problem = format!("the volumes of {workload} could not fail over: {why}");
    Outcome::Stops { problem, fix: fix.to_owned() }
}

impl Volumes {
    /// Adds to a preview what would become of the volumes in the lost regions.
    pub(crate) fn what_if(&self, model: &Model, mut plan: api::WhatIf) -> api::WhatIf {
        let fleet = &model.fleet;
        let lost = plan.lost.clone();
        let is_lost = |region: RegionIx| {
            let own = &fleet.regions[region.at()].name;
            let provider = &fleet.providers[fleet.provider_of(region).at()];
            lost.iter().any(|lost| *lost == own.to_string() || lost == provider.name.as_str())
        };
        let records = self.observed.records.borrow().clone();
        for (workload, record) in records {
            let Some(facts) = self.deps.facts(model, &workload, record.incarnation) else { continue };
            let Some(failover) = Failover::new(fleet, &record, facts, &is_lost) else { continue };
            match failover.receiver(&record) {
                Ok(_) if record.fencing == Fencing::Unmount => plan.gaps.push(needs_attestation(&workload, &record)),
                Ok(to) => plan.volumes.push(downtime(&workload, &record, &failover.facts, &to)),
                Err(why) => plan.gaps.push(format!("the volumes of {workload} could not fail over: {why}")),
            }
        }
        plan
    }

    /// The effect of `loss` on each workload whose record has been read.
    pub(crate) fn predictions(&self, model: &Model, loss: &Loss<'_>) -> Vec<Prediction> {
        let records = self.observed.records.borrow().clone();
        let mut predictions = Vec::new();
        for (workload, record) in records {
            let Some(facts) = self.deps.facts(model, &workload, record.incarnation) else { continue };
            let status = lock(&self.observed.statuses).get(&workload).cloned().unwrap_or_default();
            let failover = Failover::new(loss.fleet, &record, facts, &|region| loss.includes(region));
            let is_manual = failover.is_some() && record.fencing == Fencing::Unmount;
            let mut outcome = match (failover, status.store_error) {
                (None, _) => Outcome::Unaffected,
                (Some(_), Some(error)) => stops(&workload, &error, STATUS_FIX),
                (Some(failover), None) => failover.outcome(&record, &workload, model),
            };
            if is_manual {
                let problem = needs_attestation(&workload, &record);
                outcome = Outcome::Manual { problem, fix: ATTESTATION_FIX.to_owned(), afterwards: Box::new(outcome) };
            }
            predictions.push(Prediction { name: workload.to_string(), outcome });
        }
        predictions
    }
}

fn downtime(workload: &DeploymentName, record: &VolumeRecord, facts: &Facts, to: &str) -> String {
    let after = facts.settings.failover_after;
    let fencing = record.fence.wait();
    let copy = restore_time(record, facts);
    let loss = facts.settings.loss_max.upper_bound();
    format!(
        "{workload} would be down until it is restored in {to}: {after} of waiting, {fencing} of fencing and about \
         {copy} of copying, with a loss of at most {loss}"
    )
}
