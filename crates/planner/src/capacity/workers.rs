//! Places the replicas of a workload that takes no traffic: the cheapest permitted clusters first.
//!
//! A worker that is safe to run twice starts at its destination before it stops at its source. Any other stops first,
//! and its replicas in an unreachable cluster are never replaced, because they may still be running.

use super::supply::current;
use crate::pace::{paused, steps_paused};
use crate::place::Ground;
use crate::pods::{Need, Situation, Supply};
use tidegate_domain::{MoveKind, PicoDollars, PlacementIx, PoolIx, PoolStatus};

/// One pool of the worker.
#[derive(Debug, Clone, Copy)]
struct Site {
    pool: PoolIx,
    /// None while the price is stale.
    price: Option<PicoDollars>,
    /// Its current or requested replicas.
    has: u32,
    /// The part of `has` that may stay.
    keeps: u32,
    /// The maximum it may be given, or `None` if its count cannot be changed.
    takes: Option<u32>,
}

/// Writes the need of each of the worker's pools.
pub(super) fn place(g: &Ground, placement: PlacementIx, replicas: u32, twice: bool, needs: &mut [Need]) -> Situation {
    let mut sites: Vec<Site> = g.q.fleet.pools_of(placement).map(|pool| site(g, pool, twice)).collect();
    sites.sort_by_key(|site| (site.price.is_none(), site.price, site.pool));
    let mut layout = fill(&sites, replicas, |site| site.keeps);
    let placed: u32 = layout.iter().sum();
    if placed >= replicas && may_move_for_cost(g, &sites) {
        let movable =
            |site: &Site| site.takes.is_some() && site.price.is_some() && allows(g, site.pool, MoveKind::Economic);
        let fixed: Vec<Site> = (sites.iter().zip(&layout))
            .map(
                |(s, count)| {
                    if movable(s) { Site { keeps: 0, ..*s } } else { Site { keeps: *count, takes: None, ..*s } }
                },
            )
            .collect();
        let cheapest = fill(&fixed, replicas, |site| site.keeps);
        let cost = |layout: &[u32]| -> i128 {
            sites.iter().zip(layout).map(|(site, n)| site.price.map_or(0, |p| p.0) * i128::from(*n)).sum()
        };
        let (saving, margin) = (cost(&layout) - cost(&cheapest), i128::from(g.q.fleet.rules.economic_margin.get()));
        if cheapest.iter().sum::<u32>() == placed && saving > 0 && saving * 10_000 >= cost(&layout) * margin {
            layout = cheapest;
        }
    }
    // Replicas that have nowhere to go stay in a drained cluster.
    let mut homeless = replicas.saturating_sub(placed);
    for (site, count) in sites.iter().zip(&mut layout).filter(|(site, _)| site.takes.is_some()) {
        let stay = homeless.min(site.has.saturating_sub(*count));
        (*count, homeless) = (*count + stay, homeless - stay);
    }
    let supply = |site: &Site| &g.pods.supply[site.pool.at()];
    let running: u32 = sites.iter().map(|site| site.has.max(supply(site).observed.running)).sum();
    let mut may_start = if twice { u32::MAX } else { replicas.saturating_sub(running) };
    // Its replicas may be in a cluster that has not reported yet, or that may not have received its zero.
    let unknown = |supply: &Supply| {
        !supply.observed.fresh && supply.wanted.is_some() == (supply.fixed == Some(PoolStatus::Forbidden))
    };
    if !twice && sites.iter().any(|site| unknown(supply(site))) {
        layout = sites.iter().map(|site| site.has).collect();
    }
    let mut situation = Situation { out_of_capacity: placed < replicas, ..Situation::default() };
    for (site, count) in sites.iter().zip(layout) {
        let more = count.saturating_sub(site.has).min(may_start);
        may_start -= more;
        let count = count.min(site.has + more);
        needs[site.pool.at()] = Need { serving: count, planned: count, with_standby: count, short: false };
        situation.moving |= twice && site.takes.is_some() && !supply(site).stalled && supply(site).ready < count;
    }
    situation.unserved = sites.iter().map(|site| supply(site).ready).sum::<u32>() < replicas;
    situation
}

fn site(g: &Ground, pool: PoolIx, twice: bool) -> Site {
    let (fleet, supply) = (g.q.fleet, &g.pods.supply[pool.at()]);
    let (placement, region) = (fleet.placement_of(pool), fleet.cluster_of(pool).region);
    let has = current(placement.scaled_by, supply).unwrap_or(supply.observed.replicas);
    let drained = g.place(placement.classes[0].at() * g.groups, region).drain.is_some();
    let frozen = g.q.judged.apis.iter().any(|trouble| trouble.provider == fleet.provider_of(region));
    let (keeps, takes) = match supply.fixed {
        Some(PoolStatus::Forbidden) => (0, None),
        Some(PoolStatus::Down) if twice && g.safety_on => (0, None),
        Some(_) => (has, None),
        None if drained && steps_paused(g).is_none() => (0, Some(0)),
        None if supply.stalled => (has.min(supply.ready), Some(supply.ready)),
        None if drained || frozen || !allows(g, pool, MoveKind::Safety) => (has, Some(has)),
        None => (has, Some(supply.obtainable())),
    };
    let prices = &g.q.view.pods.prices;
    let price = match fleet.economics.as_ref().filter(|economics| !economics.pools.is_empty()) {
        Some(_) => prices.binary_search_by_key(&region, |p| p.0).ok().map(|at| prices[at].1),
        None => Some(fleet.regions[region.at()].cost_per_million),
    };
    Site { pool, price, has, keeps, takes }
}

fn allows(g: &Ground, pool: PoolIx, kind: MoveKind) -> bool {
    let fleet = g.q.fleet;
    g.may(fleet.placement_of(pool).classes[0].at() * g.groups, fleet.cluster_of(pool).region, kind)
}

/// Starts from `start`, and reaches `replicas` by adding at the cheapest sites or removing at the most expensive.
fn fill(sites: &[Site], replicas: u32, start: impl Fn(&Site) -> u32) -> Vec<u32> {
    let mut counts: Vec<u32> = sites.iter().map(start).collect();
    let total = counts.iter().fold(0_u32, |sum, count| sum.saturating_add(*count));
    let (mut missing, mut excess) = (replicas.saturating_sub(total), total.saturating_sub(replicas));
    for (site, count) in sites.iter().zip(&mut counts) {
        let more = missing.min(site.takes.unwrap_or(0).saturating_sub(*count));
        (*count, missing) = (*count + more, missing - more);
    }
    for (_, count) in sites.iter().zip(&mut counts).rev().filter(|(site, _)| site.takes.is_some()) {
        let fewer = excess.min(*count);
        (*count, excess) = (*count - fewer, excess - fewer);
    }
    counts
}

/// Whether an economic move may begin (I10, I16). A stop-first move that already has a surplus continues.
fn may_move_for_cost(g: &Ground, sites: &[Site]) -> bool {
    let memory = |site: &Site| g.q.state.pools.get(site.pool.at()).copied().unwrap_or_default();
    let dwelt = |site: &Site| {
        memory(site).changed.map_or(site.takes.is_none(), |at| g.q.now >= at + g.q.fleet.rules.min_residency)
    };
    let under_way =
        sites.iter().any(|site| site.takes.is_some() && site.keeps > 0 && memory(site).surplus_since.is_some());
    let allowed = steps_paused(g).is_none() && paused(g, MoveKind::Economic).is_none() && g.safety_on;
    allowed && (under_way || sites.iter().all(dwelt))
}
