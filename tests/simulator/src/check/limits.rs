//! I8: limits on the load our weights put on a region, and on a class's share of one provider.

use std::collections::BTreeSet;
use tidegate_domain::{
    Alarm, Bps, ClassIx, ClassSplit, Endpoint, Fleet, GroupIx, MilliRps, Observations, Plan, PlannedDemand, ProviderIx,
    RegionIx, Serving,
};

/// Headroom below this, in basis points of a split's demand, is rounding error.
const ROUNDING: u64 = 150;

/// The declared demand of a split, or what the plan expects there after clients have moved between edges.
pub(super) fn demand(fleet: &Fleet, plan: &Plan, split: &ClassSplit) -> u64 {
    let moved = plan.dns.demand.iter().find(|moved| (moved.class, moved.group) == (split.class, split.group));
    moved.map_or_else(|| fleet.demand(split.class, split.group).0, |moved| moved.load.0)
}

/// A copy of the plan for which `demand` also gives the measured demand, where the planner had to use that.
pub fn with_measured_demand(fleet: &Fleet, plan: &Plan, view: &Observations) -> Plan {
    let mut plan = plan.clone();
    // `demand` takes the first entry, so demand that has moved between edges still comes first.
    for (class, group, measured) in view.measured_demand.iter().copied() {
        let load = measured.max(fleet.demand(class, group));
        plan.dns.demand.push(PlannedDemand {
            class,
            group,
            load,
            inherited: MilliRps(0),
            earlier: load,
            earlier_load: load,
            is_estimate: false,
        });
    }
    plan
}

/// The load a split sends to a region at that demand, in milli-requests per second.
fn load(fleet: &Fleet, plan: &Plan, split: &ClassSplit, region: RegionIx) -> u64 {
    sent(split, demand(fleet, plan, split), region)
}

fn sent(split: &ClassSplit, offered: u64, region: RegionIx) -> u64 {
    let shed = if let Serving::Routed { shed } = split.serving { u64::from(shed.get()) } else { 0 };
    split.share(region).of(offered * (10_000 - shed) / 10_000)
}

/// The capacity that `load` of a class takes in a region. A removed endpoint takes its share of the capacity with it.
pub(super) fn capacity_used(fleet: &Fleet, plan: &Plan, (class, region): (ClassIx, RegionIx), load: u64) -> u64 {
    let is_own = |e: &&Endpoint| (e.service, e.region) == (fleet.classes[class.at()].service, region);
    let removed = plan.excluded_endpoints.iter().map(|e| &fleet.endpoints[e.at()]).filter(is_own).count() as u64;
    if removed == 0 {
        return load;
    }
    let all = fleet.endpoints.iter().filter(is_own).count() as u64;
    load * all / (all - removed).max(1)
}

/// Load and limit per region, over all splits.
fn loads(fleet: &Fleet, plan: &Plan) -> Vec<(u64, u64)> {
    let load_and_limit = |(r, region): (usize, &tidegate_domain::Region)| {
        let carried = plan.splits.iter().map(|s| load(fleet, plan, s, r.into())).sum();
        (carried, region.safe_utilisation.of(region.capacity.0))
    };
    fleet.regions.iter().enumerate().map(load_and_limit).collect()
}

/// I8: at declared demand our weights put no region above its safe utilisation, unless it carries a class that has lost
/// every region.
pub fn within_limits(fleet: &Fleet, plan: &Plan, alarms: &[Alarm]) -> Result<(), String> {
    let lost = |class: ClassIx| alarms.iter().any(|a| matches!(a, Alarm::AllDown { class: c } if *c == class));
    let excused: BTreeSet<RegionIx> =
        plan.splits.iter().filter(|s| lost(s.class)).flat_map(|s| &s.weights).map(|w| w.region).collect();
    let over = |(r, (load, limit)): &(usize, (u64, u64))| load > limit && !excused.contains(&RegionIx::from(*r));
    match loads(fleet, plan).into_iter().enumerate().find(over) {
        Some((r, (load, limit))) => {
            Err(format!("I8: {} carries {load} mrps, its limit is {limit}", fleet.regions[r].name))
        }
        None => Ok(()),
    }
}

/// I8 for the plan that proxies get, which may shed less than the `committed` one. At the load that clients really
/// offer, the requests that it admits in addition must put no region over a declared limit.
pub fn within_limits_as_published(
    fleet: &Fleet,
    committed: &Plan,
    published: &Plan,
    offered: impl Fn(&ClassSplit) -> u64,
) -> Result<(), String> {
    for (index, region) in fleet.regions.iter().enumerate().filter(|(_, region)| !region.is_estimated) {
        let carried_under =
            |plan: &Plan| -> u64 { plan.splits.iter().map(|split| sent(split, offered(split), index.into())).sum() };
        let carried = carried_under(published);
        let limit = region.safe_utilisation.of(region.capacity.0);
        // The measured load ignores a rise of up to 1/32.
        if carried > carried_under(committed).max(limit + limit / 32) {
            return Err(format!("I8: as published, {} carries {carried} mrps, its limit is {limit}", region.name));
        }
    }
    Ok(())
}

/// I8: a class's share of a provider does not grow beyond `providerShareMax`, by more than the basis point that rounding
/// can add, while another provider has headroom. `open` says where a split could move immediately.
pub fn within_shares(
    fleet: &Fleet,
    before: &Plan,
    after: &Plan,
    open: impl Fn(ClassIx, GroupIx, RegionIx) -> bool,
) -> Result<(), String> {
    let regions = || (0..fleet.regions.len()).map(RegionIx::from);
    let share = |split: &ClassSplit, provider: ProviderIx| -> u64 {
        regions().filter(|r| fleet.provider_of(*r) == provider).map(|r| u64::from(split.share(r).get())).sum()
    };
    let loads = loads(fleet, after);
    let used = |r: RegionIx| -> u64 {
        after.splits.iter().map(|s| capacity_used(fleet, after, (s.class, r), load(fleet, after, s, r))).sum()
    };
    // Shares are whole basis points, so the planner cannot use the last one of each split in a region.
    let slack = |r: RegionIx| -> u64 {
        let present = after.splits.iter().filter(|s| s.share(r) > Bps::ZERO);
        present.map(|s| demand(fleet, after, s)).sum::<u64>() / 10_000
    };
    for new in &after.splits {
        // A split that sheds everything must still name a region, but sends nothing there.
        if new.serving == (Serving::Routed { shed: Bps::FULL }) {
            continue;
        }
        let max = u64::from(fleet.classes[new.class.at()].provider_share_max.get());
        let demand = demand(fleet, after, new);
        let gains = |p: &ProviderIx| {
            let had = before.split(new.class, new.group).map_or(0, |old| share(old, *p));
            share(new, *p) > max.max(had + 1)
        };
        let Some(over) = (0..fleet.providers.len()).map(ProviderIx::from).find(gains) else { continue };
        let has_headroom = |r: &RegionIx| {
            let load = used(*r) + slack(*r);
            let (_, limit) = loads[r.at()];
            let provider = fleet.provider_of(*r);
            let headroom = limit.saturating_sub(load).min(demand * max.saturating_sub(share(new, provider)) / 10_000);
            provider != over && headroom * 10_000 > demand * ROUNDING && open(new.class, new.group, *r)
        };
        if let Some(spare) = regions().find(has_headroom) {
            let (class, group) = (fleet.class_name(new.class), &fleet.groups[new.group.at()].name);
            let (name, spare) = (&fleet.providers[over.at()].name, &fleet.regions[spare.at()].name);
            let gets = share(new, over);
            return Err(format!(
                "I8: {class} at {group}: {name} gets {gets} of 10,000, the limit is {max}, and {spare} has headroom"
            ));
        }
    }
    Ok(())
}
