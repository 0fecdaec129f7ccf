//! Builds the tables of a planning context from the fleet, the verdicts and the operators' requests.

use super::carbon::CarbonRank;
use super::followers::displaced_leaders;
use super::pods::Assume;
use super::volumes::endpoints_without_volumes;
use super::{
    ANY_MOVE, Action, CONFIG, Location, LocationStatus, PlanQuery, PlanningContext, ResumingSplit, SplitMode, bit,
};
use crate::health::{PRESUMED_HEALTHY, swept_flags};
use std::collections::BTreeSet;
use tidegate_domain::{
    ClassIx, Drain, EndpointIx, Fleet, GroupIx, Health, Jurisdiction, Mono, Observations, PassiveFailure, PathFrom,
    PlannedDemand, PolicyMask, RegionIx, Scope, ServiceIx,
};

/// The endpoints of one location that are not Down.
#[derive(Debug, Clone, Copy, Default)]
struct EndpointCounts {
    healthy: u32,
    degraded: u32,
    unknown: u32,
    ejected: u32,
}

impl PlanningContext<'_> {
    pub(super) fn build_order(&mut self) {
        let fleet = self.q.fleet;
        for group in (0..self.groups).map(GroupIx::from) {
            self.rings.extend(self.all_regions().map(|r| u16::try_from(fleet.ring(group, r)).unwrap_or(u16::MAX)));
            let mut order: Vec<RegionIx> = self.all_regions().filter(|r| !fleet.regions[r.at()].vantage_only).collect();
            order.sort_by_key(|r| (self.ring(group, *r), fleet.regions[r.at()].cost_per_million, r.at()));
            let cheapest = &self.q.view.cost.cheapest;
            if !cheapest.is_empty() {
                let mut priced = order.clone();
                priced.sort_by_key(|r| (self.ring(group, *r), cheapest.iter().position(|c| c == r)));
                self.priced.push(priced);
            }
            self.order.push(order);
        }
    }

    /// Must run after [`Self::build_order`], whose order by price breaks the ties.
    pub(super) fn build_carbon_order(&mut self) {
        let PlanQuery { fleet, view, .. } = self.q;
        let intensities = &view.cost.intensities;
        if intensities.is_empty() {
            return;
        }
        let workloads = fleet.economics.iter().flat_map(|economics| &economics.workloads);
        let ceilings: BTreeSet<u64> = workloads.filter_map(|workload| workload.carbon_ceiling).collect();
        for ceiling in ceilings {
            for group in (0..self.groups).map(GroupIx::from) {
                let mut order = self.priced.get(group.at()).unwrap_or(&self.order[group.at()]).clone();
                order.sort_by_key(|r| (self.ring(group, *r), CarbonRank::of(intensities, Some(ceiling), *r)));
                self.by_carbon.insert((ceiling, group), order);
            }
        }
    }

    pub(super) fn build_locations(&mut self) {
        let fleet = self.q.fleet;
        self.locations = vec![Location::EMPTY; self.backends.count() * self.regions];
        let mut counts = vec![EndpointCounts::default(); self.locations.len()];
        // Locations with recovering endpoints. Endpoints that are Down only because their region is do not count, since
        // the region may never return.
        let mut recovering = vec![false; self.locations.len()];
        let region_down = self.down_regions.clone();
        let swept = swept_flags(fleet);
        // Idle pools come last: they count only where there is nothing else.
        let idle = self.q.health.idle_endpoints(fleet);
        let absent = match self.q.assume {
            Assume::PodsStarted => BTreeSet::new(),
            Assume::ReadyPods | Assume::MovesFinished => endpoints_without_volumes(fleet, &self.q.view.pods),
        };
        let members = |of_idle: bool| {
            let idle = &idle;
            let absent = &absent;
            self.backends.members(fleet).filter(move |(i, ..)| idle.contains(i) == of_idle && !absent.contains(i))
        };
        let active_members = members(false);
        let idle_members = members(true).take(idle.len());
        for (i, e, backend) in active_members.chain(idle_members) {
            let at = backend * self.regions + e.region.at();
            let unproven = e.is_discovered() && self.awaits_probes(i, backend);
            let verdict = self.q.health.endpoints.get(i).copied().unwrap_or_default();
            let is_unswept = verdict.health == Health::Unknown && swept[i] && self.awaits_sweep(i.into(), &verdict);
            let location = &mut self.locations[at];
            if location.total > 0 && idle.contains(&i) {
                continue;
            }
            location.starting = unproven && (location.total == 0 || location.starting);
            if location.total == 0 {
                location.first = i.into();
            }
            location.total += 1;
            if self.q.view.is_withdrawn(i.into()) {
                location.evicted += 1;
                location.evicted_alive |= verdict.health != Health::Down && !region_down[e.region.at()];
                location.was_down = false;
                self.evicting[e.region.at()] |= self.q.view.cost.is_evicted(i.into());
                self.all_up = false;
                continue;
            }
            let health = if region_down[e.region.at()] { Health::Down } else { verdict.health };
            match health {
                Health::Healthy => counts[at].healthy += 1,
                Health::Unknown if unproven || is_unswept => counts[at].healthy += 1,
                Health::Degraded if self.q.health.is_ejected(i.into()) => {
                    counts[at].ejected += 1;
                    self.all_up = false;
                }
                Health::Degraded => counts[at].degraded += 1,
                Health::Unknown => counts[at].unknown += 1,
                Health::Down => {
                    let is_spared = verdict.healthy_since == Some(PRESUMED_HEALTHY);
                    location.spared += u32::from(is_spared && verdict.recoveries == 0);
                    location.recovering += u32::from(verdict.healthy_since.is_some());
                    recovering[at] |= verdict.healthy_since.is_some_and(|s| s != PRESUMED_HEALTHY);
                    location.was_down &= self.q.state.endpoints.get(i).is_some_and(|h| h.health == Health::Down);
                    self.all_up = false;
                }
            }
        }
        self.set_statuses(counts, &recovering);
        for (backend, region) in self.held_pools() {
            self.locations[backend * self.regions + region.at()].pods_held = true;
        }
        for (backend, region) in self.incomplete_locations() {
            self.locations[backend * self.regions + region.at()].starting = true;
        }
    }

    /// Whether an endpoint of a pool is unknown only because its pods are new, and a goal may count on it.
    fn awaits_probes(&self, endpoint: usize, backend: usize) -> bool {
        let is_new = self.q.assume != Assume::ReadyPods && self.q.health.awaits_first_quorum(endpoint);
        let region = self.q.fleet.endpoints[endpoint].region;
        self.health_of(endpoint.into()) == Health::Unknown && (is_new || !self.carries_pods(backend, region))
    }

    fn set_statuses(&mut self, counts: Vec<EndpointCounts>, recovering: &[bool]) {
        let any_held = !self.safety_on || !self.held_services.is_empty();
        for (at, EndpointCounts { healthy, degraded, unknown, ejected }) in counts.into_iter().enumerate() {
            // Ejected endpoints count only if no sibling is alive; a sibling may still be recovering.
            let degraded = if healthy + degraded + unknown == 0 { ejected } else { degraded };
            let service = || self.backends.service(at / self.regions.max(1));
            let held = any_held && self.is_held(service());
            let location = &mut self.locations[at];
            if location.total == 0 {
                continue;
            }
            if location.recovering > 0 {
                self.recovering.insert(service());
            }
            location.living = healthy + degraded + unknown;
            location.status = match location.living {
                0 if held => LocationStatus::Held,
                0 => LocationStatus::Down,
                living if unknown * 2 > living => LocationStatus::Unknown,
                living if degraded * 2 >= living => LocationStatus::Degraded,
                _ => LocationStatus::Healthy,
            };
            self.any_slow |= location.status == LocationStatus::Degraded;
            self.any_still_down |= location.status == LocationStatus::Down && location.was_down;
            self.any_unavailable |=
                matches!(location.status, LocationStatus::Down | LocationStatus::Held | LocationStatus::Unknown);
            if recovering[at] {
                self.recovering_regions[at % self.regions.max(1)] = true;
                if matches!(location.status, LocationStatus::Down | LocationStatus::Held) {
                    self.recovering_locations.insert(service());
                }
            }
            if held {
                location.living = location.total;
            }
        }
    }

    /// The effective health of an endpoint, including a Down region or provider and eviction notices.
    pub(crate) fn health_of(&self, endpoint: EndpointIx) -> Health {
        let region = self.q.fleet.endpoints[endpoint.at()].region;
        if self.region_is_down(region) || self.q.view.is_withdrawn(endpoint) {
            return Health::Down;
        }
        self.q.health.endpoints.get(endpoint.at()).map_or(Health::Unknown, |e| e.health)
    }
    #[inline]
    pub(crate) fn region_is_down(&self, region: RegionIx) -> bool {
        self.down_regions[region.at()]
    }

    pub(super) fn apply_intents(&mut self) {
        let fleet = self.q.fleet;
        let view = self.q.view;
        if view.intents.drains.is_empty() && view.intents.restores.is_empty() {
            return;
        }
        for (at, location) in self.locations.iter_mut().enumerate() {
            let service = self.backends.service(at / self.regions.max(1));
            let r = at % self.regions.max(1);
            let applies = |scope: Scope, only: Option<ServiceIx>| {
                only.is_none_or(|s| s == service) && scope.covers(fleet, r.into())
            };
            let placement = self.backends.placement(at / self.regions.max(1));
            let is_skipped = |d: &Drain| placement.is_some_and(|placement| d.skips(fleet, &view.pods, placement));
            let drains =
                view.intents.drains.iter().filter(|d| d.is_active(view.wall) && d.covers(fleet, service, r.into()));
            location.drain = drains.filter(|d| !is_skipped(d)).map(|d| d.id).min();
            let restores = view.intents.restores.iter().filter(|x| x.expires_at() > view.wall);
            self.restored.push(restores.filter(|x| applies(x.scope, x.service)).map(|x| x.at).max());
            self.any_unavailable |= location.drain.is_some() && location.status != LocationStatus::Empty;
        }
    }

    /// Freezes the locations of providers whose API is impaired, so that only safety moves change them.
    pub(super) fn mark_frozen(&mut self) {
        for impairment in &self.q.health.apis {
            for (at, location) in self.locations.iter_mut().enumerate() {
                let provider = self.q.fleet.regions[at % self.regions].provider;
                location.frozen |= location.status != LocationStatus::Empty && provider == impairment.provider;
                self.any_frozen |= location.frozen;
            }
        }
        // Keep pending failbacks while a location is frozen.
        self.any_unavailable |= self.any_frozen;
    }

    /// Selects the Degraded locations to drain. Gray failure alone removes at most half of a service's capacity,
    /// longest-degraded first; the others keep their traffic. If a sibling is healthy, two kinds are drained even
    /// beyond that half: the first location, and any that fail most of their requests.
    pub(super) fn mark_gray(&mut self) {
        let fleet = self.q.fleet;
        let regions = self.regions.max(1);
        if !self.any_slow {
            return;
        }
        let since = self.since(|_, health| health == Health::Degraded);
        let fails = |at: usize| self.is_failing(self.backends.service(at / regions), RegionIx::from(at % regions));
        let mut slow: Vec<(usize, bool)> = (0..self.locations.len())
            .filter(|at| self.locations[*at].status.permits(Action::LeaveInSteps))
            .map(|at| (at, fails(at)))
            .collect();
        // By backend; within one, failing locations come first, and then the longest degraded.
        slow.sort_by_key(|(at, fails)| (at / regions, !fails, since[*at], *at));
        let capacity = |at: usize| fleet.regions[at % regions].capacity.0.max(1);
        let cells = |backend: usize| backend * regions..(backend + 1) * regions;
        let total: Vec<u64> = (0..self.backends.count())
            .map(|backend| cells(backend).filter(|at| self.locations[*at].total > 0).map(capacity).sum())
            .collect();
        let mut removed = vec![0_u64; self.backends.count()];
        for (at, fails) in slow {
            let backend = at / regions;
            let part = capacity(at);
            let is_healthy = |other: &Location| other.status.permits(Action::Receive) && other.drain.is_none();
            let has_healthy_sibling = || self.locations[cells(backend)].iter().any(is_healthy);
            let within_half = (removed[backend] + part).saturating_mul(2) <= total[backend];
            if within_half || ((fails || removed[backend] == 0) && has_healthy_sibling()) {
                removed[backend] += part;
                let failures = self.passive_failures(self.backends.service(backend));
                let is_own = |failure: &&PassiveFailure| failure.region.at() == at % regions;
                self.locations[at].gray = true;
                self.locations[at].fails_requests = failures.iter().filter(is_own).any(PassiveFailure::fails_most);
            }
        }
    }
    /// Whether edges see at least half of their requests to the service fail in the region, regardless of its verdict.
    pub(super) fn is_failing(&self, service: ServiceIx, region: RegionIx) -> bool {
        let failing = |failure: &PassiveFailure| failure.health == Health::Down && failure.region == region;
        self.passive_failures(service).iter().any(failing)
    }
    /// Backend × region: the earliest verdict time among the matching endpoints.
    pub(super) fn since(&self, matches_endpoint: impl Fn(EndpointIx, Health) -> bool) -> Vec<Option<Mono>> {
        let mut since: Vec<Option<Mono>> = vec![None; self.locations.len()];
        for (i, e, backend) in self.backends.members(self.q.fleet) {
            if let Some(verdict) = self.q.health.endpoints.get(i).filter(|v| matches_endpoint(i.into(), v.health)) {
                let at = &mut since[backend * self.regions + e.region.at()];
                *at = Some(at.map_or(verdict.since, |earliest| earliest.min(verdict.since)));
            }
        }
        since
    }
    /// Marks the locations that each group cannot reach. A split that can reach none of its live locations is left
    /// unchanged, since the probers near it are then more likely to be cut off. A location that still has the
    /// split's traffic keeps it once it responds again: after a shared fault, it may recover just after its standby.
    pub(super) fn mark_unreachable(&mut self) {
        let fleet = self.q.fleet;
        let paths = &self.q.health.paths;
        if !paths.iter().any(|p| matches!(p.from, PathFrom::Group(_))) {
            return;
        }
        self.any_unavailable = true;
        let alive = |status: LocationStatus| {
            matches!(status, LocationStatus::Healthy | LocationStatus::Degraded | LocationStatus::Unknown)
        };
        let mut cut = vec![false; fleet.classes.len() * self.groups * self.regions];
        for split in 0..fleet.classes.len() * self.groups {
            let unreachable = |r: &RegionIx| self.failed_path(split, *r).is_some();
            let open = |r: &RegionIx| self.is_candidate(split, *r) && self.location(split, *r).drain.is_none();
            let known = |r: &RegionIx| {
                // Pods are started for the goal. The traffic waits until probers have seen them respond.
                let location = self.location(split, *r);
                location.status.permits(Action::ReceiveOverflow)
                    && !(location.starting && self.q.assume == Assume::ReadyPods)
            };
            let has_alternative = || self.all_regions().any(|r| open(&r) && known(&r) && !unreachable(&r));
            if self.is_held(self.service_of(split)) || !has_alternative() {
                continue;
            }
            let must_leave = |r: &RegionIx| {
                let Some(path) = self.failed_path(split, *r) else { return false };
                let is_recovering_in_use =
                    path.healthy_since.is_some() && self.weighted_regions(split).any(|w| w == *r);
                !is_recovering_in_use && alive(self.location(split, *r).status)
            };
            for r in self.all_regions().filter(must_leave) {
                cut[split * self.regions + r.at()] = true;
            }
        }
        let status = |p: &Location| if alive(p.status) { LocationStatus::Unreachable } else { p.status };
        self.cut_locations = self.locations.iter().map(|p| Location { status: status(p), ..*p }).collect();
        self.cut = cut;
    }

    pub(super) fn set_split_modes(&mut self) {
        let fleet = self.q.fleet;
        let all_down: BTreeSet<ClassIx> = self.q.health.all_down.iter().copied().collect();
        for split in 0..fleet.classes.len() * self.groups {
            let class = self.class_of(split);
            let group = self.group_of(split);
            let view = self.split_view(split);
            let candidates = || self.all_regions().filter(|r| view.is_candidate(*r));
            // All splits of a class have the same candidates.
            let width = if group.at() == 0 { candidates().count() } else { usize::from(self.width[split - 1]) };
            // Verdicts ignore eviction notices. If the only other regions are Unknown, this is all-down too.
            let evicted = |p: &Location| p.status == LocationStatus::Down && p.evicted > 0;
            let serving = candidates().any(|r| {
                let location = view.location(r);
                let unknown =
                    location.status == LocationStatus::Unknown && candidates().any(|r| evicted(view.location(r)));
                location.drain.is_none() && !location.status.permits(Action::LeaveAtOnce) && !unknown
            });
            // Pods can be started elsewhere, and take load as they become ready: nothing is gained by waiting for the old ones.
            let placed = self.backends.placement(self.backend_of(split)).is_some();
            let lost = all_down.contains(&class)
                && !(placed && self.q.assume == Assume::MovesFinished)
                && (self.weighted_regions(split).next().is_none() || self.is_stranded(split));
            let all_down = (lost && !self.is_held(self.service_of(split))) || !serving;
            let resuming = if all_down || placed { None } else { self.resuming_until(split) };
            self.resuming.extend(resuming.map(|until| ResumingSplit { split, until }));
            self.width.push(u16::try_from(width).unwrap_or(u16::MAX));
            self.mode.push(if !fleet.permits_group(class, group) {
                SplitMode::WrongJurisdiction
            } else if width == 0 {
                SplitMode::NoRegion
            } else if all_down || resuming.is_some() {
                SplitMode::AllDown
            } else {
                SplitMode::Open
            });
        }
        let routed = |split: &usize| matches!(self.mode[*split], SplitMode::Open | SplitMode::AllDown);
        let mut sequence: Vec<usize> = (0..self.mode.len()).filter(routed).collect();
        sequence.sort_by_cached_key(|s| (self.priority(*s), self.width[*s], *s));
        self.sequence = sequence;
    }
}

/// Per region: it or its provider is Down.
pub(super) fn down_regions(q: &PlanQuery) -> Vec<bool> {
    let is_down = |verdict: Option<&(Health, Mono)>| verdict.is_some_and(|(health, _)| *health == Health::Down);
    let mut down = Vec::with_capacity(q.fleet.regions.len());
    for (index, region) in q.fleet.regions.iter().enumerate() {
        down.push(is_down(q.health.regions.get(index)) || is_down(q.health.providers.get(region.provider.at())));
    }
    down
}

/// Class × region: permission bits from the configuration and policy, built in one pass over the mask.
pub(super) fn permission_bits(fleet: &Fleet, mask: &PolicyMask) -> Vec<u8> {
    let jurisdictions: Vec<Jurisdiction> =
        fleet.regions.iter().map(|r| r.jurisdiction).collect::<BTreeSet<_>>().into_iter().collect();
    let mut answers = vec![0_u8; fleet.classes.len() * jurisdictions.len()];
    for ((class, jurisdiction, kind), answer) in &mask.answers {
        if answer.allow
            && class.at() < fleet.classes.len()
            && let Ok(at) = jurisdictions.binary_search(jurisdiction)
        {
            answers[class.at() * jurisdictions.len() + at] |= bit(*kind);
        }
    }
    for (leader, country) in displaced_leaders(fleet) {
        let Ok(at) = jurisdictions.binary_search(&country) else { continue };
        for class in &leader.classes {
            answers[class.at() * jurisdictions.len() + at] = 0;
        }
    }
    let jurisdiction_at: Vec<usize> =
        fleet.regions.iter().map(|r| jurisdictions.binary_search(&r.jurisdiction).unwrap_or(0)).collect();
    let mut bits = Vec::with_capacity(fleet.classes.len() * fleet.regions.len());
    for (c, class) in fleet.classes.iter().enumerate() {
        let answers = &mut answers[c * jurisdictions.len()..];
        for (answer, jurisdiction) in answers.iter_mut().zip(&jurisdictions) {
            if class.permitted.contains(*jurisdiction) {
                *answer |= CONFIG;
            }
        }
        // A region that only hosts probers is never permitted, so it loses the `CONFIG` bit.
        let regions = fleet.regions.iter().zip(&jurisdiction_at);
        bits.extend(
            regions.map(|(region, at)| if region.vantage_only { answers[*at] & ANY_MOVE } else { answers[*at] }),
        );
    }
    bits
}

/// Per split: the declared demand or, where it is larger, the measured one. An entry of `planned` replaces both.
pub(crate) fn demand_table(fleet: &Fleet, view: &Observations, planned: &[PlannedDemand]) -> Vec<u64> {
    let mut demand = vec![0_u64; fleet.classes.len() * fleet.groups.len()];
    for (c, class) in fleet.classes.iter().enumerate() {
        for d in &class.demand {
            demand[c * fleet.groups.len() + d.group.at()] = d.load.0;
        }
    }
    for (class, group, load) in &view.measured_demand {
        if let Some(at) = demand.get_mut(class.at() * fleet.groups.len() + group.at()) {
            *at = load.0.max(*at);
        }
    }
    for entry in planned {
        if let Some(at) = demand.get_mut(entry.class.at() * fleet.groups.len() + entry.group.at()) {
            *at = entry.load.0;
        }
    }
    demand
}
