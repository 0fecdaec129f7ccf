//! Checks that an application with local data is served by one cluster, and leaves it only for a cause (I21).

use super::{Lint, LintRule, Site};
use std::collections::BTreeSet;
use tidegate_domain::{ClassIx, Plan, RegionIx};

/// Afterwards the other rules see the chosen region as the application's only one.
pub(super) fn check(lint: &mut Lint) {
    let fleet = lint.fleet;
    if !fleet.kubernetes.placements.iter().any(|placement| placement.has_local_data) {
        return;
    }
    let placements = fleet.kubernetes.placements.iter().enumerate();
    for (index, placement) in placements.filter(|(index, _)| fleet.is_single_cluster((*index).into())) {
        let used = used_regions(lint.plan, &placement.classes);
        let before =
            lint.input.state.plan.as_ref().map(|plan| used_regions(plan, &placement.classes)).unwrap_or_default();
        let stays_usable = |region: &RegionIx| placement.classes.iter().all(|class| is_usable(lint, *class, *region));
        let has_left_needlessly = !before.is_empty() && !used.is_subset(&before) && before.iter().all(stays_usable);
        if used.len() > 1 || has_left_needlessly {
            let message = format!("{} has local data, but is sent to another cluster", placement.name);
            lint.report(LintRule::LocalData, None, used.last().copied(), &message);
        }
        let backend = lint.backends.of_placement(index.into());
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            let at = backend * fleet.regions.len() + region.at();
            if used.contains(&region) {
                lint.drained[at] = false;
            } else {
                lint.sites[at] = Site::default();
            }
        }
    }
}

/// The regions with weight or in a spill order.
fn used_regions(plan: &Plan, classes: &[ClassIx]) -> BTreeSet<RegionIx> {
    let mut regions = BTreeSet::new();
    for split in plan.splits.iter().filter(|split| classes.contains(&split.class)) {
        regions.extend(split.weights.iter().map(|weight| weight.region));
        regions.extend(split.spill.iter().flatten());
    }
    regions
}

fn is_usable(lint: &Lint, class: ClassIx, region: RegionIx) -> bool {
    if region.at() >= lint.fleet.regions.len() || !lint.is_candidate(class, region) {
        return false;
    }
    let site = lint.site(class, region);
    site.healthy == site.total && !lint.is_drained(class, region) && lint.cut.iter().all(|(_, to, _)| *to != region)
}
