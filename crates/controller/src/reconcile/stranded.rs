//! Finds the classes that a new configuration would confine to endpoints that are failing now. The check for gaps
//! cannot, because it starts from a healthy fleet.

use crate::protocol::input::Now;
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Backends, ClassIx, Endpoint, Fleet, MoveKind, Name, PolicyMask, RegionIx};
use tidegate_planner::health::Failures;

/// Identifies an endpoint across revisions. One with a new address is not known to fail.
type EndpointKey<'a> = (&'a Name, &'a str, u16);

fn key(endpoint: &Endpoint) -> EndpointKey<'_> {
    (&endpoint.name, endpoint.host.as_str(), endpoint.port)
}

/// One warning for each class that `fleet` and `mask` would strand, and that the active configuration does not.
pub(super) fn warnings(cx: Context, live: &ActiveConfig, fleet: &Fleet, mask: &PolicyMask, now: Now) -> Vec<String> {
    let old = &*live.fleet;
    let state = &*cx.current.state;
    let reports = cx.view(&cx.current.intents, now).reports;
    let failures = Failures::of(old, state, &reports, now.mono);
    let is_failing = |(index, _): &(usize, &Endpoint)| failures.for_all((*index).into()).is_some();
    let failing: BTreeSet<EndpointKey> =
        old.endpoints.iter().enumerate().filter(is_failing).map(|(_, endpoint)| key(endpoint)).collect();
    if failing.is_empty() {
        return Vec::new();
    }
    let before = stranded(old, &live.mask, &failing);
    let describe = |(class, regions): (String, String)| {
        format!("requests of {class} will fail at once: it may only use {regions}, where it is down or unreachable now")
    };
    let after = stranded(fleet, mask, &failing);
    after.into_iter().filter(|(class, _)| !before.contains_key(class)).map(describe).collect()
}

/// The classes whose permitted endpoints are all `failing`, each with the names of its regions.
fn stranded(fleet: &Fleet, mask: &PolicyMask, failing: &BTreeSet<EndpointKey>) -> BTreeMap<String, String> {
    let backends = Backends::of(fleet);
    // By backend and region: whether some endpoint there may work.
    let mut works = vec![BTreeMap::<RegionIx, bool>::new(); backends.count()];
    for (_, endpoint, backend) in backends.members(fleet) {
        let may_work = !failing.contains(&key(endpoint));
        *works[backend].entry(endpoint.region).or_default() |= may_work;
    }
    let of_class = |class: ClassIx| {
        let is_permitted = |region: RegionIx| {
            let country = fleet.regions[region.at()].jurisdiction;
            fleet.permits(class, region) && mask.allows(class, country, MoveKind::Safety)
        };
        let mut failing_regions: Vec<String> = Vec::new();
        for (region, may_work) in &works[backends.of_class(class)] {
            if !is_permitted(*region) {
                continue;
            }
            if *may_work {
                return None;
            }
            failing_regions.push(fleet.regions[region.at()].name.to_string());
        }
        if failing_regions.is_empty() {
            return None;
        }
        Some((fleet.class_name(class), failing_regions.join(", ")))
    };
    (0..fleet.classes.len()).map(ClassIx::from).filter_map(of_class).collect()
}
