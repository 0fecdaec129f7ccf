//! Checks that shedding less than the demand needs keeps regions and pods within their limits at the measured load (I8).

use super::{Lint, LintRule, demand_share, limits, pods, shed};
use std::sync::Arc;
use tidegate_domain::plan::MeasuredShed;
use tidegate_domain::{Bps, Plan};

pub(super) fn check(lint: &mut Lint) {
    let plan = lint.plan;
    if plan.measured_shed.is_empty() {
        return;
    }
    let is_sorted = plan.measured_shed.is_sorted_by(|a, b| (a.class, a.group) < (b.class, b.group));
    if !is_sorted || !plan.measured_shed.iter().all(|entry| is_well_formed(plan, entry)) {
        return lint.report(
            LintRule::Shape,
            None,
            None,
            "the measured shed shares are unsorted, lower nothing or add a region",
        );
    }
    let regions = lint.fleet.regions.len();
    let enforced = Arc::new(plan.clone()).enforced();
    let mut by_region = vec![0_u128; regions];
    let mut by_backend = vec![0_u128; lint.sites.len()];
    for (s, demand) in enforced.splits.iter().zip(limits::demands(lint)) {
        let rate = lint.input.view.load_of(s.class, s.group).map_or(demand, |load| demand.min(load.0.into()));
        for w in &s.weights {
            let load = rate * u128::from(10_000 - shed(s)) * u128::from(w.share.get());
            by_region[w.region.at()] += load;
            by_backend[lint.backends.of_class(s.class) * regions + w.region.at()] += load;
        }
    }
    for s in plan.measured_shed.iter().filter_map(|m| plan.split(m.class, m.group)) {
        let backend = lint.backends.of_class(s.class);
        let placement = lint.backends.placement(backend).map(|index| &lint.fleet.kubernetes.placements[index.at()]);
        let has_estimated_pods = placement.is_some_and(|placement| placement.is_estimated);
        let published = enforced.split(s.class, s.group);
        let is_reweighted = published.is_some_and(|published| published.weights != s.weights);
        for region in s.weights.iter().map(|w| w.region) {
            if is_reweighted && demand_share(published, region) <= demand_share(Some(s), region) {
                continue;
            }
            let limit = lint.input.view.limit(lint.fleet, region) * 10_000;
            let pod_capacity = pods::capacity(lint, backend, region, false).unwrap_or(u128::MAX);
            let is_over_region = !lint.fleet.regions[region.at()].is_estimated && by_region[region.at()] > limit;
            let is_over_pods = !has_estimated_pods && by_backend[backend * regions + region.at()] > pod_capacity;
            if is_over_region || is_over_pods || lint.is_drained(s.class, region) {
                lint.report(LintRule::Limit, Some(s), Some(region), "is admitted beyond what its measured load allows");
            }
        }
    }
}

/// Whether the entry sheds less than its split, and uses only regions that the split does.
fn is_well_formed(plan: &Plan, entry: &MeasuredShed) -> bool {
    let Some(split) = plan.split(entry.class, entry.group) else { return false };
    let total: u32 = entry.weights.iter().map(|weight| u32::from(weight.share.get())).sum();
    u32::from(entry.shed.get()) < shed(split)
        && (entry.weights.is_empty() || total == 10_000)
        && entry.weights.iter().all(|weight| split.share(weight.region) > Bps::ZERO)
}
