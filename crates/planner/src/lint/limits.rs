//! Checks that no region is over its limit (invariant I8 of ARCHITECTURE.md), and that nothing is shed while a region
//! could serve it. Every region's load is summed independently of the planner.
//!
//! A load here is a demand in milli-rps, times the part that is not shed, times the region's share. Both factors are in
//! basis points and nothing is divided, so one milli-rps is 10,000 × 10,000.
//!
//! A backend is the set of endpoints that serves a class (see `Backends`), and a site is one backend in one region.
//! Tables of sites are indexed by `backend * regions + region`.

use super::{Lint, LintRule, followers, pods, shed};
use std::collections::BTreeMap;
use tidegate_domain::{ClassSplit, Health, RegionIx, Serving};

/// Rounding that a shed split may leave unused, in basis points of its demand.
const SLACK: u128 = 150;

pub(super) fn check(lint: &mut Lint) {
    let fleet = lint.fleet;
    let regions = fleet.regions.len();
    let demand = demands(lint);
    let mut load = vec![0_u128; regions];
    let mut by_backend = vec![0_u128; lint.sites.len()];
    let mut exempt = vec![lint.paused; regions];
    let mut slack = vec![0_u128; regions];
    for (i, s) in lint.plan.splits.iter().enumerate() {
        let is_exempt = lint.is_held(s.class) || lint.is_all_down(s.class);
        for w in &s.weights {
            let site = lint.site(s.class, w.region);
            let part = u128::from(10_000 - shed(s)) * u128::from(w.share.get());
            let here = demand[i] * part;
            load[w.region.at()] += site.usage(demand[i], part);
            by_backend[lint.backends.of_class(s.class) * regions + w.region.at()] += here;
            exempt[w.region.at()] |= is_exempt && here > 0;
            // Every shed split leaves up to three basis points of its own demand unused there.
            slack[w.region.at()] += if shed(s) > 0 { site.usage(demand[i], 3 * 10_000) } else { 0 };
        }
    }
    // The view's limit already has one of the two factors of 10,000.
    let limit: Vec<u128> = (0..regions).map(|r| lint.input.view.limit(fleet, r.into()) * 10_000).collect();
    // A site can use its region's limit in proportion to its endpoints that are not Down.
    let usable = |backend: usize, r: usize| {
        let site = lint.sites[backend * regions + r];
        limit[r] * u128::from(site.total - site.down) / u128::from(site.total.max(1))
    };
    let before = std::cell::LazyCell::new(|| own_before(lint, &demand));
    // Existing load may stay while endpoints that respond again are still in their recovery delay.
    let keeps = |backend: usize, r: usize| {
        let site = lint.sites[backend * regions + r];
        let living = site.total - site.down + site.recovering;
        let living_limit = limit[r] * u128::from(living) / u128::from(site.total.max(1));
        by_backend[backend * regions + r] <= before[backend * regions + r].min(living_limit)
    };
    let mut is_over: Vec<bool> = load.iter().zip(&limit).map(|(load, limit)| load > limit).collect();
    for (at, here) in by_backend.iter().enumerate().filter(|(_, here)| **here > 0) {
        let backend = at / regions;
        let region = at % regions;
        let only_proven_pods = false;
        let pod_capacity = pods::capacity(lint, backend, region.into(), only_proven_pods);
        let shared = followers::shared_capacity(lint, backend, region.into(), only_proven_pods, |at| by_backend[at]);
        let over_pods = pod_capacity.is_some_and(|capacity| *here > capacity.min(shared).max(before[at]));
        is_over[region] |= over_pods || (*here > usable(backend, region) && !keeps(backend, region));
    }
    let over: Vec<usize> = (0..regions).filter(|r| is_over[*r] && !exempt[*r]).collect();
    let movable = std::cell::LazyCell::new(|| Movable::of(lint, &demand));
    let mut wrongly_shed = Vec::new();
    // The safety tier decides what to shed. A paced move later in the cycle may free headroom that the tier did not
    // have, so headroom proves a mistake only in a cycle without such moves.
    let only_safety_moves = lint.moves.values().all(|m| m.kind == tidegate_domain::MoveKind::Safety);
    if over.is_empty() && !lint.paused {
        for (i, s) in lint.plan.splits.iter().enumerate() {
            let shed_load = demand[i] * 10_000 * u128::from(shed(s));
            let rounding = demand[i] * 10_000 * SLACK;
            if shed_load <= rounding || lint.is_held(s.class) {
                continue;
            }
            for r in (0..regions).filter(|r| open(lint, s, RegionIx::from(*r))) {
                let backend = lint.backends.of_class(s.class);
                // Classes of lower priority must be shed first, so their load counts as headroom. The split needs
                // headroom both in the region as a whole and at its own backend's site.
                let (lower, lower_on_backend) = movable.below(lint, s, r);
                let (living, total) = lint.sites[backend * regions + r].fraction();
                let region_headroom = (limit[r].saturating_sub(load[r]) + lower) * living / total;
                let only_proven_pods = true;
                let pod_capacity = pods::capacity(lint, backend, r.into(), only_proven_pods);
                let still_sent = |at: usize| by_backend[at].max(before[at]);
                let shared = followers::shared_capacity(lint, backend, r.into(), only_proven_pods, still_sent);
                let usable = usable(backend, r).min(pod_capacity.unwrap_or(u128::MAX)).min(shared);
                let site_headroom = usable.saturating_sub(by_backend[backend * regions + r]) + lower_on_backend;
                if region_headroom.min(site_headroom) > rounding + slack[r] && only_safety_moves {
                    wrongly_shed.push(WronglyShed { split: i, region: r.into(), serves_lower_class: lower > 0 });
                }
            }
        }
    }
    pods::check(lint, &by_backend);
    report(lint, over, wrongly_shed);
}

/// A split that is shed although a region could take its load.
struct WronglyShed {
    split: usize,
    region: RegionIx,
    /// The region serves a class of lower priority.
    serves_lower_class: bool,
}

/// Reports the regions that are `over` their limit, and each wrongly shed split.
fn report(lint: &mut Lint, over: Vec<usize>, wrongly_shed: Vec<WronglyShed>) {
    for r in over {
        lint.report(LintRule::Limit, None, Some(RegionIx::from(r)), "carries more than its limit");
    }
    for WronglyShed { split, region, serves_lower_class } in wrongly_shed {
        let message = if serves_lower_class {
            "is shed while a lower-priority class is served"
        } else {
            "is shed although there is headroom"
        };
        lint.report(LintRule::ShedOrder, Some(&lint.plan.splits[split]), Some(region), message);
    }
}

/// Each service's load on each region under the active plan, at current demand and with one basis point for rounding.
fn own_before(lint: &Lint, demand: &[u128]) -> Vec<u128> {
    let regions = lint.fleet.regions.len();
    let mut own = vec![0_u128; lint.sites.len()];
    for (i, s) in lint.plan.splits.iter().enumerate() {
        for w in lint.old(s).into_iter().flat_map(|old| &old.weights).filter(|w| w.region.at() < regions) {
            let carried = u128::from(10_000 - lint.old(s).map_or(0, shed));
            own[lint.backends.of_class(s.class) * regions + w.region.at()] +=
                demand[i] * (carried * u128::from(w.share.get()) + 10_000);
        }
    }
    own
}

/// Declared or, where larger, measured demand per split of the plan, in milli-rps. Where clients have moved between
/// edges, it is the demand that the plan gives.
pub(super) fn demands(lint: &Lint) -> Vec<u128> {
    let groups = lint.fleet.groups.len();
    let mut demand = vec![0; lint.plan.splits.len()];
    for (c, class) in lint.fleet.classes.iter().enumerate() {
        for d in &class.demand {
            demand[c * groups + d.group.at()] = u128::from(d.load.0);
        }
    }
    for (c, g, load) in &lint.input.view.measured_demand {
        if let Some(d) = demand.get_mut(c.at() * groups + g.at()) {
            *d = u128::from(load.0).max(*d);
        }
    }
    for entry in &lint.plan.dns.demand {
        if let Some(d) = demand.get_mut(entry.class.at() * groups + entry.group.at()) {
            *d = u128::from(entry.load.0);
        }
    }
    demand
}

/// Whether the split could be served from the region right now.
fn open(lint: &Lint, s: &ClassSplit, r: RegionIx) -> bool {
    let site = lint.site(s.class, r);
    let living = site.total - site.down;
    matches!(s.serving, Serving::Routed { .. })
        && lint.is_candidate(s.class, r)
        && lint.allowed(s.class, r, tidegate_domain::MoveKind::Safety)
        && !lint.is_drained(s.class, r)
        && !lint.may_be_cut(s, r)
        && site.healthy * 2 > living
        && lint.input.state.regions.get(r.at()).is_none_or(|h| h.0 != Health::Down)
        && lint.down_or_unknown.get(r.at()) != Some(&true)
        && !lint.input.view.held_receivers.contains(&r)
}

/// The load that could be moved or shed, by region, backend and priority. Each load is entered twice: under its
/// backend, and under `None`, which is the total of all backends.
struct Movable(BTreeMap<(usize, Option<usize>, u8), u128>);

impl Movable {
    fn of(lint: &Lint, demand: &[u128]) -> Self {
        let mut sums = BTreeMap::new();
        let splits = lint.plan.splits.iter().zip(demand);
        for (s, demand) in splits.filter(|(s, _)| !lint.is_held(s.class) && !lint.is_all_down(s.class)) {
            let class = &lint.fleet.classes[s.class.at()];
            for (w, owner) in s.weights.iter().flat_map(|w| [(w, None), (w, Some(lint.backends.of_class(s.class)))]) {
                *sums.entry((w.region.at(), owner, class.priority)).or_default() +=
                    demand * u128::from(10_000 - shed(s)) * u128::from(w.share.get());
            }
        }
        Self(sums)
    }

    /// The load of lower-priority classes on a region: on all backends, and on the split's own. A larger number is a
    /// lower priority.
    fn below(&self, lint: &Lint, s: &ClassSplit, r: usize) -> (u128, u128) {
        let class = &lint.fleet.classes[s.class.at()];
        let Some(next) = class.priority.checked_add(1) else { return (0, 0) };
        let sum = |owner| self.0.range((r, owner, next)..=(r, owner, u8::MAX)).map(|(_, load)| load).sum();
        (sum(None), sum(Some(lint.backends.of_class(s.class))))
    }
}
