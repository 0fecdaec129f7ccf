//! Derives the inputs of a volume coordinator from the last cycle.

use crate::protocol::input::Now;
use crate::state::model::Model;
use tidegate_domain::{DeploymentName, MoveKind, Name, Placement, PoolIx, PoolStatus, ProblemKind, RegionIx};
use tidegate_planner::forbids_region;
use tidegate_volumes::{Advice, Cause, ClusterFacts, Facts, WorkloadReport};

impl Model {
    /// The facts of a workload with managed volumes, or `None` if there is no such workload. `report` returns the last
    /// report of a connected agent. `now` is read after the reports.
    pub fn volume_facts(
        &self,
        workload: &DeploymentName,
        report: impl Fn(&Name) -> Option<WorkloadReport>,
        incarnation: u64,
        now: impl FnOnce() -> Now,
    ) -> Option<Facts> {
        let fleet = &*self.fleet;
        let mut placements = fleet.kubernetes.placements.iter().enumerate();
        let (index, placement) = placements.find(|(_, p)| p.deployment == *workload && p.volumes.is_some())?;
        let settings = placement.volumes.clone()?;
        // After a change of the configuration, the last cycle's tables belong to another fleet for a moment.
        let is_planned = self.plan.as_ref().is_some_and(|plan| plan.fleet == fleet.revision);
        let status = |pool: PoolIx| Some(self.report.pools.get(pool.at()).filter(|_| is_planned)?.status);
        let name = |pool: PoolIx| fleet.cluster_of(pool).name.to_string();
        let holder = self.pods.volume_site(index.into()).map(|site| site.holder).filter(|_| is_planned);
        let cause = match holder.and_then(status) {
            Some(PoolStatus::Down) => Cause::Outage,
            Some(PoolStatus::Forbidden) => Cause::Residency,
            Some(PoolStatus::AwaitingMove) => Cause::Drain,
            _ => Cause::Cost,
        };
        let kind =
            if matches!(cause, Cause::Outage | Cause::Residency) { MoveKind::Safety } else { MoveKind::Voluntary };
        let cluster = |pool: PoolIx| {
            let cluster = fleet.cluster_of(pool);
            let observed = self.pods.pools.get(pool.at()).filter(|_| is_planned);
            let is_fresh = observed.is_some_and(|observed| observed.fresh);
            let mut stored_in = cluster.storage.snapshot_regions.iter().chain([&cluster.region]);
            let facts = ClusterFacts {
                report: report(&cluster.name).filter(|_| is_fresh),
                permitted: !stored_in.any(|region| forbids_region(fleet, &self.mask, placement, *region)),
                closed: self.closed_to_volumes(pool, kind),
                down: status(pool) == Some(PoolStatus::Down) && !is_fresh,
                provider: fleet.providers[fleet.provider_of(cluster.region).at()].name.to_string(),
                witness: cluster.storage.witness.clone(),
                snapshot_class: cluster.storage.snapshot_class.clone(),
            };
            (name(pool), facts)
        };
        let clusters = fleet.pools_of(index.into()).map(cluster).collect();
        let wanted = fleet.pools_of(index.into()).find(|pool| status(*pool) == Some(PoolStatus::WantsVolumes));
        let is_routed = |pool: &PoolIx| {
            self.pods.plan_acknowledged && self.pods.pools.get(pool.at()).is_some_and(|observed| observed.ready > 0)
        };
        let Now { mono, wall } = now();
        Some(Facts {
            workload: workload.to_string(),
            bucket_forbidden: self.forbidden_bucket(placement, &settings.backup_location.regions),
            settings,
            ready_timeout: placement.ready_timeout,
            min_dwell: fleet.rules.min_dwell,
            clusters,
            advice: holder.zip(wanted).map(|(from, to)| Advice { from: name(from), to: name(to), cause }),
            routed_to: holder.filter(is_routed).map(name),
            incarnation,
            wall,
            now: mono,
        })
    }

    fn forbidden_bucket(&self, placement: &Placement, regions: &[RegionIx]) -> Option<String> {
        let region = regions.iter().find(|region| forbids_region(&self.fleet, &self.mask, placement, **region))?;
        let country = self.fleet.regions[region.at()].jurisdiction;
        Some(format!(
            "residency forbids the bucket in {country}, so no backup is taken or restored; name another `backupLocation`, and delete the old backups"
        ))
    }

    /// Why volumes may not be moved to `pool` by a move of this kind.
    fn closed_to_volumes(&self, pool: PoolIx, kind: MoveKind) -> Option<String> {
        let fleet = &*self.fleet;
        let placement = self.fleet.placement_of(pool);
        let cluster = self.fleet.cluster_of(pool);
        let name = &cluster.name;
        let country = fleet.regions[cluster.region.at()].jurisdiction;
        let service = fleet.classes[placement.classes[0].at()].service;
        let mut drains = self.intents.drains.iter().filter(|d| d.until.is_none_or(|until| until > self.cycled_at));
        if drains.any(|d| d.service.is_none_or(|only| only == service) && d.scope.covers(fleet, cluster.region)) {
            return Some(format!("cluster {name} is drained; restore it first"));
        }
        if !placement.classes.iter().all(|class| self.mask.allows(*class, country, kind)) {
            return Some(format!("policy denies a move to {country}"));
        }
        if self.report.pools.get(pool.at()).is_some_and(|report| report.status == PoolStatus::Down) {
            return Some(format!("cluster {name} is down"));
        }
        let prevents_start = [ProblemKind::Missing, ProblemKind::Permission, ProblemKind::Conflict];
        let mut problems = self.pods.pools.get(pool.at())?.problems.iter();
        problems.find(|p| prevents_start.contains(&p.kind)).map(|p| format!("cluster {name}: {}", p.message))
    }
}
