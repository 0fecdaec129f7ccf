//! Finds the classes that a new configuration would confine to endpoints that are failing now. The check for gaps
//! cannot, because it starts from a healthy fleet.

use crate::protocol::input::Now;
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Backends, ClassIx, Endpoint, Fleet, GroupIx, Health, MoveKind, Name, PathFailure, PolicyMask, RegionIx,
};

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
    let unconfirmed = tidegate_planner::unconfirmed_failures(old, state, &reports, now.mono);
    let is_failing = |(i, e): &(usize, &Endpoint)| {
        let is_cut = |g| PathFailure::blocking(&state.paths, GroupIx::from(g), e.service, e.region).is_some();
        unconfirmed.contains(&(*i).into())
            || state.endpoints.get(*i).is_some_and(|verdict| verdict.health == Health::Down)
            || state.regions.get(e.region.at()).is_some_and(|(health, _)| *health == Health::Down)
            || (!state.paths.is_empty() && (0..old.groups.len()).all(is_cut))
    };
    let failing: BTreeSet<EndpointKey> =
        old.endpoints.iter().enumerate().filter(is_failing).map(|(_, e)| key(e)).collect();
    if failing.is_empty() {
        return Vec::new();
    }
    let before = stranded(old, &live.mask, &failing);
    let describe = |(class, regions): (String, String)| {
        format!("requests of {class} will fail at once: it may only use {regions}, where it is down or unreachable now")
    };
    stranded(fleet, mask, &failing).into_iter().filter(|(class, _)| !before.contains_key(class)).map(describe).collect()
}

/// The classes whose permitted endpoints are all `failing`, each with the names of its regions.
fn stranded(fleet: &Fleet, mask: &PolicyMask, failing: &BTreeSet<EndpointKey>) -> BTreeMap<String, String> {
    let backends = Backends::of(fleet);
    // By backend and region: whether some endpoint there may work.
    let mut works = vec![BTreeMap::<RegionIx, bool>::new(); backends.count()];
    for (_, endpoint, backend) in backends.members(fleet) {
        *works[backend].entry(endpoint.region).or_default() |= !failing.contains(&key(endpoint));
    }
    let of_class = |class: ClassIx| {
        let is_permitted = |(r, _): &(&RegionIx, &bool)| {
            fleet.permits(class, **r) && mask.allows(class, fleet.regions[r.at()].jurisdiction, MoveKind::Safety)
        };
        let permitted = works[backends.of_class(class)].iter().filter(is_permitted);
        let names = permitted.map(|(r, works)| (!works).then(|| fleet.regions[r.at()].name.to_string()));
        let names = names.collect::<Option<Vec<String>>>().filter(|names| !names.is_empty())?;
        Some((fleet.class_name(class), names.join(", ")))
    };
    (0..fleet.classes.len()).map(ClassIx::from).filter_map(of_class).collect()
}
