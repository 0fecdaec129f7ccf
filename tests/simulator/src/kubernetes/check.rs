//! The invariants, checked against the modelled clusters.

use super::world::World;
use crate::check::paced::move_kinds;
use crate::check::undo::UndoChecker;
use tidegate_controller::history;
use tidegate_domain::{Bps, ClassIx, Fleet, FollowerSize, Health, Plan, PoolIx, RegionIx, Serving, WorkloadRole};
use tidegate_store::Store;
use tidegate_store::record::{output_hash, read_input};

/// An agent that has not reported for this long is certainly silent.
const SILENT_MS: u64 = 6_000;

fn permitted(fleet: &Fleet, classes: &[ClassIx], region: RegionIx) -> bool {
    classes.iter().all(|class| fleet.classes[class.at()].permitted.contains(fleet.regions[region.at()].jurisdiction))
}

/// Whether one cluster serves all the load of `region`.
fn is_alone(fleet: &Fleet, region: RegionIx) -> bool {
    let has_listed = fleet.endpoints.iter().any(|e| e.region == region && !e.is_discovered());
    !has_listed && fleet.kubernetes.clusters.iter().filter(|c| c.region == region).count() == 1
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

    /// The pods that a follower's `pool` needs for `percent` of the load that `plan` sends to its leaders. Zero for any
    /// other workload, and where the cluster shares its region, because the model does not divide a region's load.
    pub(super) fn follower_need(&self, fleet: &Fleet, plan: &Plan, pool: PoolIx, percent: u64) -> u64 {
        let cluster = fleet.kubernetes.pools[pool.at()].cluster;
        let mut pods = 0;
        for leader in fleet.placement_of(pool).leaders() {
            let Some(leader_pool) = fleet.pool_in(leader.placement, cluster) else { continue };
            let load = self.load_on(fleet, plan, leader_pool) * percent / 100;
            let leader_per_pod = fleet.placement_of(leader_pool).per_pod().map_or(1, |each| each.0);
            pods += match leader.size {
                FollowerSize::PerPod(each) => load.div_ceil(each.0),
                FollowerSize::Ratio(ratio) => (load.div_ceil(leader_per_pod) * u64::from(ratio)).div_ceil(1_000),
            };
        }
        if is_alone(fleet, fleet.cluster_of(pool).region) { pods } else { 0 }
    }

    /// Checks that the followers of a pool whose load `plan` raises have reported the pods for it.
    fn check_followers(&mut self, fleet: &Fleet, before: &Plan, plan: &Plan, leader: PoolIx) {
        let own = fleet.kubernetes.pools[leader.at()];
        for pool in fleet.followers_of(own.placement).filter_map(|(follower, _)| fleet.pool_in(follower, own.cluster)) {
            let (cluster, deployment) = fleet.pool_key(pool);
            let ready = self.clusters[&cluster].reported.1.get(&deployment).map_or(0, |report| report.ready);
            let needed = self.follower_need(fleet, plan, pool, 99);
            let is_excused = if ready == 0 {
                !self.has_alternative(fleet, before, pool)
            } else {
                fleet.placement_of(leader).is_estimated
            };
            if u64::from(ready) < needed && !is_excused && !fleet.placement_of(pool).is_optional {
                self.violate(&format!("{} is given load for {needed} pods with {ready} ready", fleet.pool_name(pool)));
            }
        }
    }

    /// Whether nothing was shed `before`, and a live cluster that proxies could use then has reported a pod of this follower.
    fn has_alternative(&self, fleet: &Fleet, before: &Plan, follower: PoolIx) -> bool {
        let placement = fleet.placement_of(follower);
        let mut splits = before.splits.iter().filter(|split| placement.classes.contains(&split.class));
        let was_served = splits.all(|split| split.serving == Serving::Routed { shed: Bps::ZERO });
        was_served
            && fleet.pools_of(fleet.kubernetes.pools[follower.at()].placement).any(|other| {
                let cluster = &self.clusters[&fleet.cluster_of(other).name];
                let has_pod = cluster.reported.1.get(&placement.deployment).is_some_and(|report| report.ready > 0);
                let region = fleet.cluster_of(other).region;
                let is_listed =
                    before.splits.iter().filter(|split| placement.classes.contains(&split.class)).any(|split| {
                        split.share(region) > Bps::ZERO || split.spill.iter().flatten().any(|spill| *spill == region)
                    });
                has_pod && is_listed && !cluster.down
            })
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
            WorkloadRole::Follower { .. } if stopped > 0 => {
                let needed = self.applied.as_ref().map_or(0, |(_, plan)| self.follower_need(fleet, plan, pool, 88));
                if u64::from(wanted) < needed {
                    self.violate(&format!("I17: {name} is scaled to {wanted} while its leaders need {needed}"));
                }
            }
            WorkloadRole::Server { .. } | WorkloadRole::Worker { .. } | WorkloadRole::Follower { .. } => {}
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
            let alone = is_alone(fleet, cluster.region);
            let (old, new) = (self.load_on(fleet, &before, pool), self.load_on(fleet, plan, pool));
            // When everything is down, the weights fail open to where they were before.
            let verdict = spec.endpoint.and_then(|e| state.endpoints.get(e.at()));
            let exempt = verdict.is_some_and(|v| v.health == Health::Down) || self.demand_percent > 100;
            // The holder of managed volumes gets the traffic at once, since no other cluster can serve it.
            let exempt = exempt || placement.volumes.is_some();
            let capacity = placement
                .per_pod()
                .filter(|_| alone && !exempt && !(placement.is_estimated && ready > 0))
                .map(|each| u64::from(ready) * each.0);
            if capacity.is_some_and(|capacity| new > old.max(capacity) * 101 / 100) {
                self.violate(&format!("{name} is given {} rps with {ready} ready pods", new / 1_000));
            }
            if !exempt && new > old * 101 / 100 {
                self.check_followers(fleet, &before, plan, pool);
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
            let kinds = move_kinds(&input.fleet, decision, &output.report.moves);
            if let Err(violation) = undo.decided(decision.term, (&input, &output.state), plans, &kinds) {
                self.violate(&violation);
            }
        }
        Ok(decisions.len())
    }
}
