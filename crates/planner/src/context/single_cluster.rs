//! Keeps an application with local data in one cluster at a time (I21).
//!
//! Its *home* is the region that the active plan uses. Every other region is planned as if it had no endpoint, so no
//! weight, spill, retry or price reaches it. The home changes only when it fails, is drained or becomes forbidden. All
//! traffic then leaves a region without endpoints, which takes one step.
//!
//! The first home is the nearest and cheapest region. A failure counts only if every client group sees it, and the new
//! home must be healthy and have the follower with the data ready. A home that answers and reports no ready pod gets a
//! minute to replace them first.

use super::followers::follower_pools;
use super::pauses::{has_break_glass, steps_paused};
use super::pods::{Assume, Counted, LOAD_PER_MILLI_RPS, Load};
use super::{Action, Location, LocationStatus, PlanningContext};
use std::cmp::Reverse;
use tidegate_domain::{Health, Millis, MoveKind, PlacementIx, PoolIx, RegionIx};

impl PlanningContext<'_> {
    /// Must run once the locations are complete, and before the splits' modes are set.
    pub(super) fn confine_to_one_cluster(&mut self) {
        let fleet = self.q.fleet;
        if !fleet.kubernetes.placements.iter().any(|placement| placement.has_local_data) {
            return;
        }
        for (index, spec) in fleet.kubernetes.placements.iter().enumerate() {
            let placement = PlacementIx::from(index);
            let splits = spec.classes.iter().flat_map(|class| self.splits_of(*class));
            let splits: Vec<usize> =
                splits.filter(|split| fleet.permits_group(self.class_of(*split), self.group_of(*split))).collect();
            if splits.is_empty() || !fleet.is_single_cluster(placement) {
                continue;
            }
            let home = Application { cx: self, placement, splits: &splits }.home();
            self.hide_other_regions(&splits, home);
        }
    }

    fn hide_other_regions(&mut self, splits: &[usize], home: Option<RegionIx>) {
        let backend = self.backend_of(splits[0]);
        for region in self.all_regions() {
            let at = backend * self.regions + region.at();
            if Some(region) == home {
                // While a drain waits for its destination, the application is served as before.
                self.locations[at].drain = None;
            } else {
                self.hidden_locations.insert((backend, region), *self.location(splits[0], region));
                self.locations[at] = Location::EMPTY;
            }
            for split in splits {
                if let Some(is_cut) = self.cut.get_mut(split * self.regions + region.at()) {
                    *is_cut = false;
                }
            }
        }
    }
}

struct Application<'a> {
    cx: &'a PlanningContext<'a>,
    placement: PlacementIx,
    /// Its routed splits. Never empty.
    splits: &'a [usize],
}

impl Application<'_> {
    /// The region that serves in this cycle. `None` if none is permitted.
    fn home(&self) -> Option<RegionIx> {
        let ranked = self.cx.ranked(self.splits[0]).iter().copied();
        let is_candidate = |region: &RegionIx| self.splits.iter().all(|split| self.cx.is_candidate(*split, *region));
        let Some(current) = ranked
            .filter(is_candidate)
            .filter(|region| self.weight_in(*region) > 0)
            .min_by_key(|region| Reverse(self.weight_in(*region)))
        else {
            // The first home must not depend on which cluster happens to report first.
            let by_carbon = self.cx.ranked_by_carbon(self.splits[0]).iter().copied().filter(is_candidate);
            return by_carbon.min_by_key(|region| self.location(*region).drain.is_some());
        };
        let preferred = self.cx.fill_order(self.splits[0], MoveKind::Safety).iter().copied().filter(is_candidate);
        let mut receivers = preferred.filter(|region| *region != current && self.can_replace(current, *region));
        let next = if self.has_failed(current) {
            receivers.min_by_key(|region| !self.has_room(*region))
        } else if self.must_drain(current) {
            receivers.find(|region| self.is_ready_for_drain(*region))
        } else {
            None
        };
        Some(next.unwrap_or(current))
    }

    fn location(&self, region: RegionIx) -> &Location {
        self.cx.location_of(self.cx.backend_of(self.splits[0]), region)
    }

    fn weight_in(&self, region: RegionIx) -> u64 {
        let active = self.splits.iter().filter_map(|split| self.cx.active_split(*split));
        active.map(|split| u64::from(split.share(region).get())).sum()
    }

    /// Whether the region fails for every client group, and shows no sign of recovery. A region that some clients still
    /// reach keeps the application, because a move leaves their data behind.
    fn has_failed(&self, region: RegionIx) -> bool {
        let cx = self.cx;
        let service = cx.service_of(self.splits[0]);
        let location = self.location(region);
        let is_down = location.status == LocationStatus::Down && location.recovering == 0;
        let fails_requests = location.gray && cx.is_failing(service, region);
        let mut paths = self.splits.iter().map(|split| cx.failed_path(*split, region));
        let is_unreachable = paths.all(|path| path.is_some_and(|path| path.healthy_since.is_none()));
        let is_absent = cx.serving_pools(self.placement, region).all(|pool| {
            let supply = &cx.pods.supply[pool.at()];
            supply.observed.fresh && supply.observed.replicas == 0 && supply.obtainable() == 0 && location.starting
        });
        !cx.is_held(service)
            && !self.is_replacing_pods(region)
            && (is_down || fails_requests || is_unreachable || is_absent)
    }

    /// Whether Kubernetes has only just lost the last ready pod, as when it replaces a workload's only one.
    fn is_replacing_pods(&self, region: RegionIx) -> bool {
        const REPLACEMENT_WAIT: Millis = Millis(60_000);
        let query = self.cx.q;
        self.cx.serving_pools(self.placement, region).any(|pool| {
            let observed = &self.cx.pods.supply[pool.at()].observed;
            let Some(endpoint) = query.fleet.kubernetes.pools[pool.at()].endpoint else { return false };
            let verdict = &query.health.endpoints[endpoint.at()];
            let is_recent = verdict.health == Health::Healthy || query.now < verdict.since + REPLACEMENT_WAIT;
            observed.fresh && observed.replicas > 0 && observed.ready == 0 && is_recent
        })
    }

    fn must_drain(&self, region: RegionIx) -> bool {
        let cx = self.cx;
        let location = self.location(region);
        let is_held = steps_paused(cx).is_some() || location.frozen;
        location.drain.is_some() && (!is_held || has_break_glass(cx, cx.class_of(self.splits[0]), region))
    }

    /// Whether `to` is healthy, and has the data's workloads and every follower that `from` has. Nothing moves the
    /// application back by itself, so it must not move to a worse cluster.
    fn can_replace(&self, from: RegionIx, to: RegionIx) -> bool {
        let cx = self.cx;
        let location = self.location(to);
        let is_open = self
            .splits
            .iter()
            .all(|split| cx.may(*split, to, MoveKind::Safety) && cx.failed_path(*split, to).is_none());
        let counted = if cx.q.assume == Assume::ReadyPods { Counted::Ready } else { Counted::Obtainable };
        let is_complete = cx.serving_pools(self.placement, to).all(|pool| {
            let followers = follower_pools(cx.q.fleet, pool).into_iter().map(|link| link.pool);
            let mut needed = followers.filter(|follower| self.is_needed(*follower, from)).chain([pool]);
            needed.all(|part| cx.pods.supply[part.at()].count(counted) > 0)
        });
        location.status.permits(Action::Receive) && location.drain.is_none() && is_open && is_complete
    }

    /// Whether a follower has the data, or by its last report runs in `home`.
    fn is_needed(&self, follower: PoolIx, home: RegionIx) -> bool {
        let fleet = self.cx.q.fleet;
        let spec = fleet.placement_of(follower);
        let mut pools = fleet.pools_of(fleet.kubernetes.pools[follower.at()].placement);
        let runs_at_home = pools
            .any(|pool| fleet.cluster_of(pool).region == home && self.cx.pods.supply[pool.at()].observed.ready > 0);
        spec.has_local_data || (runs_at_home && !spec.is_optional)
    }

    fn demand(&self) -> Load {
        self.splits.iter().map(|split| Load::from(self.cx.demand[*split]) * LOAD_PER_MILLI_RPS).sum()
    }

    /// Whether no declared limit would shed the application in `region`, once its pods have started.
    fn has_room(&self, region: RegionIx) -> bool {
        let cx = self.cx;
        let fleet = cx.q.fleet;
        let backend = cx.backend_of(self.splits[0]);
        let fits_region = fleet.regions[region.at()].is_estimated || cx.living_limit(backend, region) >= self.demand();
        let fits_pods = fleet.kubernetes.placements[self.placement.at()].is_estimated
            || cx.pod_limit(backend, region, true) >= self.demand();
        fits_region && fits_pods
    }

    /// A drain can wait, so its pods start first.
    fn is_ready_for_drain(&self, region: RegionIx) -> bool {
        let cx = self.cx;
        let backend = cx.backend_of(self.splits[0]);
        let has_started =
            cx.pod_limit(backend, region, false) >= cx.pod_limit(backend, region, true).min(self.demand());
        let is_allowed = self.splits.iter().all(|split| cx.may(*split, region, MoveKind::Voluntary));
        let location = self.location(region);
        is_allowed && has_started && self.has_room(region) && !location.frozen && !location.pods_held
    }
}
