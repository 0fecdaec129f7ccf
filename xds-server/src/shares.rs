//! Sums the plan's splits into one share per region, weighted by demand.

use std::collections::BTreeMap;
use tidegate_api::RegionShare;
use tidegate_controller::Model;
use tidegate_domain::{ClassIx, GroupIx, RegionIx, Serving};

pub(crate) struct Shares<'a> {
    model: &'a Model,
    /// Demand in thousandths of a request per second, where it is measured or inherited instead of declared.
    measured: BTreeMap<(ClassIx, GroupIx), u64>,
}

impl<'a> Shares<'a> {
    pub(crate) fn new(model: &'a Model) -> Self {
        let measured = model.edge_measurements.demand.iter().map(|(class, group, rate)| ((*class, *group), rate.0));
        let planned = model.plan.iter().flat_map(|plan| &plan.dns.demand);
        let inherited = planned.map(|demand| ((demand.class, demand.group), demand.load.0));
        Self { model, measured: measured.chain(inherited).collect() }
    }

    /// The shares of the served traffic of `classes`, at one client group or at all.
    pub(crate) fn of(&self, classes: &[ClassIx], only: Option<GroupIx>) -> Vec<RegionShare> {
        let fleet = &self.model.fleet;
        let Some(plan) = &self.model.plan else { return Vec::new() };
        let groups = match only {
            Some(group) => group.at()..group.at() + 1,
            None => 0..fleet.groups.len(),
        };
        let mut loads: BTreeMap<RegionIx, u128> = BTreeMap::new();
        let splits =
            classes.iter().flat_map(|class| groups.clone().filter_map(move |group| plan.split(*class, group.into())));
        for split in splits {
            let Serving::Routed { shed } = split.serving else { continue };
            let declared = || fleet.demand(split.class, split.group).0;
            let demand = self.measured.get(&(split.class, split.group)).copied().unwrap_or_else(declared);
            // Splits without any demand count equally, so that an idle service still has shares.
            let served = u128::from(demand.max(1)) * u128::from(10_000 - shed.get());
            for weight in &split.weights {
                *loads.entry(weight.region).or_default() += served * u128::from(weight.share.get());
            }
        }
        let total = loads.values().sum::<u128>().max(1);
        let share = |(region, load): (RegionIx, u128)| RegionShare {
            region: fleet.regions[region.at()].name.to_string(),
            // Adding half of the divisor rounds to the nearest basis point.
            share_bps: u16::try_from((load * 10_000 + total / 2) / total).unwrap_or(10_000),
        };
        loads.into_iter().map(share).filter(|share| share.share_bps > 0).collect()
    }
}
