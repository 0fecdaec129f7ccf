//! Estimates how much of each region and pool a cell would like, from its plan and its demand.
//!
//! The estimates only rank claims. The planner uses whatever is granted, so they need not match its choices.

use crate::observe::cells::{pool_resource, region_resource};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_cells::{CellState, Resource, Want};
use tidegate_domain::{
    Backends, ClassIx, CycleReport, Fleet, GroupIx, Health, MoveKind, Observations, PathFailure, PlannerState,
    PolicyMask, PoolIx, RegionIx, Scaler, Serving,
};

/// The ranks of idle claims: the nearest layout, the load if the cell is cut off, and that after its worst provider loss.
const NEAREST: u16 = Want::FIRST_IDLE_RANK;
const CUT_OFF: u16 = NEAREST + 1;
const PROVIDER_LOST: u16 = NEAREST + 2;
/// Wants for a region move in this many steps up to its limit.
const STEPS: u64 = 100;

/// The configuration and observations from which wants are estimated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WantInputs<'a> {
    /// The fleet of this cell, and that of all cells.
    pub(crate) fleet: &'a Fleet,
    pub(crate) whole: &'a Fleet,
    pub(crate) mask: &'a PolicyMask,
    pub(crate) planner: &'a PlannerState,
    pub(crate) report: &'a CycleReport,
    /// Not reduced to this cell's share.
    pub(crate) view: &'a Observations,
    pub(crate) cell: &'a CellState,
}

/// One class at one client group.
struct Split {
    priority: u8,
    backend: usize,
    demand: u64,
    /// The regions that could take its load now, with their rings, nearest first.
    usable: Vec<(usize, RegionIx)>,
    /// The load that the plan sends to each region. `None` before it has a plan.
    planned: Option<Vec<(RegionIx, u64)>>,
    shed: u64,
}

/// A region's capacity at its safe utilisation.
#[must_use]
pub fn safe_limit(fleet: &Fleet, region: RegionIx) -> u64 {
    fleet.regions[region.at()].safe_utilisation.of(fleet.regions[region.at()].capacity.0)
}

fn mul_div(amount: u64, times: u64, by: u64) -> u64 {
    u64::try_from(u128::from(amount) * u128::from(times) / u128::from(by.max(1))).unwrap_or(u64::MAX)
}

impl WantInputs<'_> {
    /// Every region, and every pool that serves requests.
    pub(crate) fn resources(&self) -> BTreeMap<String, Resource> {
        let fleet = self.fleet;
        let backends = Backends::of(self.fleet);
        let splits = self.splits(&backends);
        let mut resources = BTreeMap::new();
        for (region, want) in self.wants(&splits.iter().collect::<Vec<_>>()).into_iter().enumerate() {
            let (region, declared) = (RegionIx::from(region), &fleet.regions[region]);
            let name = region_resource(fleet, region);
            let limit = safe_limit(fleet, region);
            let margin = declared.capacity.0 - limit;
            let step = limit / STEPS;
            let want = Some(want).filter(|_| !fleet.groups.is_empty());
            if !declared.vantage_only {
                resources.insert(name.clone(), Resource { region: name, limit: Some(limit), margin, step, want });
            }
        }
        for (at, placement) in fleet.kubernetes.placements.iter().enumerate() {
            let Some(per_pod) = placement.per_pod() else { continue };
            let own: Vec<&Split> = splits.iter().filter(|s| s.backend == backends.of_placement(at.into())).collect();
            let loads = self.wants(&own);
            let pools = fleet.pools_of(at.into());
            for pool in pools.clone().filter(|pool| !tidegate_planner::is_forbidden(fleet, self.mask, *pool)) {
                let region = fleet.cluster_of(pool).region;
                let siblings = pools.clone().filter(|other| fleet.cluster_of(*other).region == region).count() as u64;
                let pods = |load: u64| load.div_ceil(per_pod.0.max(1) * siblings);
                let Want { used, tiers } = &loads[region.at()];
                let estimate =
                    Want { used: pods(*used), tiers: tiers.iter().map(|(r, load)| (*r, pods(*load))).collect() };
                resources.insert(pool_resource(fleet, pool), self.pool(pool, estimate));
            }
        }
        resources
    }

    /// The owner scales a pool for the total of every want, so a scaled pool makes no idle claim beyond its planned replicas.
    fn pool(&self, pool: PoolIx, mut want: Want) -> Resource {
        let fleet = self.fleet;
        let placement = self.whole.placement_of(pool);
        let name = pool_resource(fleet, pool);
        let region = fleet.cluster_of(pool).region;
        let observed = self.view.pods.pools.get(pool.at()).cloned().unwrap_or_default();
        let is_owner = fleet.own_cell().is_some_and(|cell| cell.regions.contains(&region));
        let elsewhere = self.cell.wanted_elsewhere(&name);
        let mut limit = u64::from(observed.ready);
        if let Some(report) = self.report.pools.get(pool.at()).filter(|_| self.cell.has_planned) {
            want.used = u64::from(report.serving);
        }
        let is_scaled = placement.scaled_by != Scaler::Nobody && !observed.has_volume_claims;
        if is_scaled {
            want.tiers.retain(|rank, _| *rank < Want::FIRST_IDLE_RANK);
            let found = u64::from(observed.replicas.min(observed.autoscaler_min.unwrap_or(u32::MAX)));
            let total = match self.planner.plan.as_ref().and_then(|plan| plan.replicas_of(pool)) {
                Some(planned) => u64::from(planned),
                None if is_owner => want.total().max(found.saturating_sub(elsewhere)),
                None => want.total(),
            };
            want.tiers.values_mut().for_each(|amount| *amount = total.min(*amount));
            want.tiers.insert(NEAREST, total);
            if placement.scaled_by == Scaler::Tidegate {
                // Granted pods are never removed, so a surplus must not be granted.
                limit = limit.min((elsewhere + total).max(u64::from(placement.min_replicas)));
            }
        }
        let want = Some(want).filter(|_| !fleet.groups.is_empty() || (is_owner && is_scaled));
        Resource {
            region: region_resource(fleet, region),
            limit: observed.fresh.then_some(limit),
            margin: u64::from(observed.ready) - limit,
            step: 0,
            want,
        }
    }

    fn splits(&self, backends: &Backends) -> Vec<Split> {
        let Self { fleet, mask, planner, view, .. } = *self;
        let is_up = |endpoint: usize| planner.endpoints.get(endpoint).is_none_or(|e| e.health != Health::Down);
        let hosted = backends.members(fleet).filter(|(endpoint, ..)| is_up(*endpoint));
        let hosted: BTreeSet<(usize, RegionIx)> = hosted.map(|(_, e, backend)| (backend, e.region)).collect();
        let measured: BTreeMap<(ClassIx, GroupIx), u64> =
            view.measured_demand.iter().map(|(class, group, load)| ((*class, *group), load.0)).collect();
        let split = |class: ClassIx, group: GroupIx| {
            let backend = backends.of_class(class);
            let service = fleet.classes[class.at()].service;
            let is_usable = |region: &RegionIx| {
                hosted.contains(&(backend, *region))
                    && fleet.permits(class, *region)
                    && mask.allows(class, fleet.regions[region.at()].jurisdiction, MoveKind::Safety)
                    && !view.intents.drains.iter().any(|drain| drain.covers(fleet, service, *region))
                    && PathFailure::blocking(&planner.paths, group, service, *region).is_none()
            };
            let usable = (0..fleet.regions.len()).map(RegionIx::from).filter(is_usable);
            let mut usable: Vec<(usize, RegionIx)> = usable.map(|region| (fleet.ring(group, region), region)).collect();
            usable.sort_unstable();
            let demand = fleet.demand(class, group).0.max(measured.get(&(class, group)).copied().unwrap_or(0));
            let routed =
                planner.plan.as_ref().and_then(|plan| plan.split(class, group)).filter(|_| self.cell.has_planned);
            let shed = match routed.map(|split| split.serving) {
                Some(Serving::Routed { shed }) => u64::from(shed.get()),
                Some(Serving::WrongJurisdiction | Serving::NoRegion) | None => 0,
            };
            let load = |share: u16| mul_div(demand, (10_000 - shed) * u64::from(share), 100_000_000);
            let planned = routed.map(|split| split.weights.iter().map(|w| (w.region, load(w.share.get()))).collect());
            let priority = fleet.classes[class.at()].priority;
            let shed = mul_div(demand, shed, 10_000);
            Split { priority, backend, demand, usable, planned, shed }
        };
        let groups = || (0..fleet.groups.len()).map(GroupIx::from);
        let pairs =
            (0..fleet.classes.len()).map(ClassIx::from).flat_map(|class| groups().map(move |group| (class, group)));
        pairs.filter(|(class, group)| fleet.permits_group(*class, *group)).map(|(c, g)| split(c, g)).collect()
    }

    /// The wants of `splits`, by region.
    fn wants(&self, splits: &[&Split]) -> Vec<Want> {
        let fleet = self.fleet;
        let empty = vec![0_u64; fleet.regions.len()];
        let mut wants = vec![Want::default(); empty.len()];
        let mut claim = |rank: u16, loads: &[u64]| {
            for (want, load) in wants.iter_mut().zip(loads).filter(|(want, load)| **load > want.total()) {
                want.tiers.insert(rank, *load);
            }
        };
        let mut loads = empty.clone();
        let mut used = empty.clone();
        for priority in splits.iter().map(|split| split.priority).collect::<BTreeSet<u8>>() {
            let splits = || splits.iter().filter(|split| split.priority == priority);
            for (region, load) in splits().flat_map(|split| split.planned.iter().flatten()) {
                loads[region.at()] = loads[region.at()] + load;
                used[region.at()] = used[region.at()] + load;
            }
            claim(2 * u16::from(priority), &loads);
            for split in splits() {
                match split.planned {
                    // The nearest regions may be full of other cells' load, so ask everywhere.
                    Some(_) => self.spread(&mut loads, split.shed, split.usable.iter().map(|(_, region)| *region)),
                    None => self.fill_nearest(&mut loads, split),
                }
            }
            claim(2 * u16::from(priority) + 1, &loads);
        }
        let mut nearest = empty.clone();
        splits.iter().for_each(|split| self.fill_nearest(&mut nearest, split));
        claim(NEAREST, &nearest);

        let without = |is_lost: &dyn Fn(RegionIx) -> bool| {
            let mut loads = empty.clone();
            for split in splits {
                let stays = split.planned.iter().flatten().filter(|(region, _)| !is_lost(*region));
                stays.clone().for_each(|(region, load)| loads[region.at()] += load);
                let displaced = split.demand.saturating_sub(stays.map(|(_, load)| load).sum());
                self.spread(&mut loads, displaced, split.usable.iter().map(|(_, r)| *r).filter(|r| !is_lost(*r)));
            }
            loads
        };
        claim(CUT_OFF, &without(&|region| fleet.own_cell().is_none_or(|cell| !cell.regions.contains(&region))));
        for provider in 0..fleet.providers.len() {
            claim(PROVIDER_LOST, &without(&|region| fleet.provider_of(region).at() == provider));
        }
        wants.into_iter().zip(used).map(|(want, used)| Want { used, ..want }).collect()
    }

    /// Adds `load` to `regions` in proportion to their limits.
    fn spread(&self, loads: &mut [u64], load: u64, regions: impl Iterator<Item = RegionIx> + Clone) {
        let total: u64 = regions.clone().map(|region| safe_limit(self.fleet, region)).sum();
        for region in regions.filter(|_| load > 0) {
            loads[region.at()] += mul_div(load, safe_limit(self.fleet, region), total) + 1;
        }
    }

    /// Adds the split's demand to its nearest ring, and what does not fit there to the next.
    fn fill_nearest(&self, loads: &mut [u64], split: &Split) {
        let mut left = split.demand;
        for ring in split.usable.chunk_by(|a, b| a.0 == b.0) {
            let regions = ring.iter().map(|(_, region)| *region);
            let free: u64 = regions.clone().map(|r| safe_limit(self.fleet, r).saturating_sub(loads[r.at()])).sum();
            self.spread(loads, left.min(free), regions);
            left -= left.min(free);
        }
    }
}
