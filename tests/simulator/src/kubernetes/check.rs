//! The invariants, checked against the modelled clusters.

use super::world::World;
use crate::check::paced::move_kinds;
use crate::check::undo::UndoChecker;
use tidegate_controller::history;
use tidegate_domain::{ClassIx, Fleet, Health, Plan, PoolIx, RegionIx, WorkloadRole};
use tidegate_store::Store;
use tidegate_store::record::{output_hash, read_input};

/// An agent that has not reported for this long is certainly silent.
const SILENT_MS: u64 = 6_000;

fn permitted(fleet: &Fleet, classes: &[ClassIx], region: RegionIx) -> bool {
    classes.iter().all(|class| fleet.classes[class.at()].permitted.contains(fleet.regions[region.at()].jurisdiction))
}

impl World {
    pub(super) fn violate(&mut self, what: &str) {
        self.record(&format!("BROKEN {what}"));
        self.violations.push(format!("at {} s: {what}", self.now / 1_000));
    }

    /// The load that `plan` sends to the region of `pool`, in thousandths of a request per second.
    fn load_on(&self, fleet: &Fleet, plan: &Plan, pool: PoolIx) -> u64 {
        let splits = plan.splits.iter().filter(|split| fleet.placement_of(pool).classes.contains(&split.class));
        splits.map(|split| self.sent(fleet, split, fleet.cluster_of(pool).region)).sum()
    }

    /// Checks a replica count before an agent writes it.
    pub(super) fn check_write(&mut self, fleet: &Fleet, pool: PoolIx, wanted: u32) {
        let (placement, name, now) = (fleet.placement_of(pool), fleet.pool_name(pool), self.now);
        let pods = self.pods(fleet, pool).clone();
        if !permitted(fleet, &placement.classes, fleet.cluster_of(pool).region) {
            if wanted > pods.replicas {
                self.violate(&format!("I6: {name} is scaled up in a forbidden country"));
            }
            return;
        }
        let stopped = pods.ready(now).saturating_sub(wanted);
        match placement.role {
            WorkloadRole::Server { per_pod, .. } if stopped > 0 => {
                let load = self.applied.as_ref().map_or(0, |(_, plan)| self.load_on(fleet, plan, pool));
                // The planner ignores demand that is less than an eighth above the declared one.
                let region = fleet.cluster_of(pool).region;
                let others = fleet.pools_of(fleet.kubernetes.pools[pool.at()].placement);
                let others = others.filter(|other| *other != pool && fleet.cluster_of(*other).region == region);
                let left = wanted + others.map(|other| self.pods(fleet, other).ready(now)).sum::<u32>();
                if u64::from(left) * per_pod.0 < load * 8 / 9 {
                    self.violate(&format!("I17: {name} is scaled to {wanted} under a load of {} rps", load / 1_000));
                }
            }
            WorkloadRole::Worker { replicas, safe_to_run_twice: false } if wanted > pods.replicas => {
                let all = self.clusters.values().filter_map(|cluster| cluster.deployments.get(&placement.deployment));
                if all.map(|deployment| deployment.replicas).sum::<u32>() - pods.replicas + wanted > replicas {
                    self.violate(&format!("{name} runs more than its {replicas} replicas"));
                }
            }
            WorkloadRole::Server { .. } | WorkloadRole::Worker { .. } => {}
        }
        if stopped > 0 && (wanted < placement.min_replicas || pods.min_available.is_some_and(|min| wanted < min)) {
            self.violate(&format!("I17: {name} is scaled below its minimum or its disruption budget"));
        }
    }

    /// Checks a plan before it is published.
    pub(super) fn check_plan(&mut self, fleet: &Fleet, plan: &Plan) {
        for split in &plan.splits {
            let mut regions = split.weights.iter().map(|w| w.region).chain(split.spill.iter().flatten().copied());
            if regions.any(|region| !permitted(fleet, &[split.class], region)) {
                self.violate(&format!("I6: {} is routed to a forbidden country", fleet.class_name(split.class)));
            }
        }
        let Some((_, before)) = self.published.clone().filter(|(old, _)| old.revision == fleet.revision) else {
            return;
        };
        let state = self.model().state;
        for (pool, spec) in fleet.pools() {
            let (placement, cluster, name) = (fleet.placement_of(pool), fleet.cluster_of(pool), fleet.pool_name(pool));
            let (reported_at, reports) = &self.clusters[&cluster.name].reported;
            let (silent, ready) =
                (self.now - reported_at > SILENT_MS, reports.get(&placement.deployment).map_or(0, |r| r.ready));
            let lowered = before.replicas_of(pool).zip(plan.replicas_of(pool)).is_some_and(|(old, new)| new < old);
            if lowered && silent && permitted(fleet, &placement.classes, cluster.region) {
                self.violate(&format!("I17: {name} is scaled down while its agent is silent"));
            }
            let has_listed = fleet.endpoints.iter().any(|e| e.region == cluster.region && !e.is_discovered());
            let alone =
                !has_listed && fleet.kubernetes.clusters.iter().filter(|c| c.region == cluster.region).count() == 1;
            let (old, new) = (self.load_on(fleet, &before, pool), self.load_on(fleet, plan, pool));
            // When everything is down, the weights fail open to where they were before.
            let verdict = spec.endpoint.and_then(|e| state.endpoints.get(e.at()));
            let exempt = verdict.is_some_and(|v| v.health == Health::Down) || self.demand_percent > 100;
            // The holder of managed volumes gets the traffic at once, since no other cluster can serve it.
            let exempt = exempt || placement.volumes.is_some();
            let capacity = placement.per_pod().filter(|_| alone && !exempt).map(|each| u64::from(ready) * each.0);
            if capacity.is_some_and(|capacity| new > old.max(capacity) * 101 / 100) {
                self.violate(&format!("{name} is given {} rps with {ready} ready pods", new / 1_000));
            }
        }
    }

    /// Runs every recorded decision again (I12), and checks their sequence against I19. Returns their number.
    pub(super) fn replay(&mut self) -> anyhow::Result<usize> {
        let mut decisions = history::decisions(&self.store, None, history::end(&self.store)?.sequence, usize::MAX)?;
        decisions.sort_by_key(|decision| decision.id);
        let mut undo = UndoChecker::default();
        for decision in &decisions {
            let input = read_input(decision.input, |hash| self.store.get_blob(hash).ok().flatten())?;
            let output = tidegate_planner::cycle(&input);
            if output_hash(&output) != decision.output_hash {
                self.violate(&format!("I12: decision {} does not replay", decision.id));
            }
            let Some(plans) = input.state.plan.as_ref().zip(output.state.plan.as_ref()) else { continue };
            let kinds = move_kinds(&input.fleet, decision);
            if let Err(violation) = undo.decided(decision.term, (&input, &output.state), plans, &kinds) {
                self.violate(&violation);
            }
        }
        Ok(decisions.len())
    }
}
