//! Builds the tables of a planning context from the fleet, the verdicts and the operators' requests.

use super::{ANY, CONFIG, Case, Ground, Place, Stand, bit};
use crate::pods::{Assume, Load};
use std::collections::BTreeSet;
use tidegate_domain::{
    Blame, ClassIx, EndpointIx, Fleet, GroupIx, Health, Jurisdiction, Mask, Mono, PathFrom, RegionIx, Scope, ServiceIx,
    View,
};

impl Ground<'_> {
    pub(super) fn lay_order(&mut self) {
        let f = self.q.fleet;
        for g in (0..self.groups).map(GroupIx::from) {
            self.rings
                .extend((0..self.regions).map(|r| u16::try_from(f.ring(g, RegionIx::from(r))).unwrap_or(u16::MAX)));
            let rings = &self.rings;
            let mut order: Vec<RegionIx> =
                (0..self.regions).map(RegionIx::from).filter(|r| !f.regions[r.at()].vantage_only).collect();
            order.sort_by_key(|r| {
                (rings[g.at() * f.regions.len() + r.at()], f.regions[r.at()].cost_per_million, r.at())
            });
            let cheapest = &self.q.view.weighed.cheapest;
            if !cheapest.is_empty() {
                let mut priced = order.clone();
                priced.sort_by_key(|r| (self.ring(g, *r), cheapest.iter().position(|c| c == r)));
                self.priced.push(priced);
            }
            self.order.push(order);
        }
    }

    pub(super) fn lay_places(&mut self) {
        let f = self.q.fleet;
        self.places = vec![Place::EMPTY; self.backends.count() * self.regions];
        // Healthy, degraded, unknown and ejected endpoints per location. The rest of `total` is Down.
        let mut seen = vec![[0_u32; 4]; self.places.len()];
        // Locations with recovering endpoints, excluding those that only wait for their region, which may stay down
        // indefinitely.
        let mut climbing = vec![false; self.places.len()];
        let fallen: Vec<bool> = (0..self.regions).map(|r| self.region_is_down(RegionIx::from(r))).collect();
        // Idle pools come last: they count only where there is nothing else.
        let idle = self.q.judged.idle_endpoints(f);
        let members = |of_idle: bool| {
            let idle = &idle;
            self.backends.members(f).filter(move |(i, ..)| idle.contains(i) == of_idle)
        };
        for (i, e, backend) in members(false).chain(members(true).take(idle.len())) {
            let at = backend * self.regions + e.region.at();
            let unproven = e.is_discovered() && self.awaits_probes(i, backend);
            let place = &mut self.places[at];
            if place.total > 0 && idle.contains(&i) {
                continue;
            }
            place.starting = unproven && (place.total == 0 || place.starting);
            let judged = self.q.judged.endpoints.get(i).copied().unwrap_or_default();
            place.first = if place.total == 0 { i.into() } else { place.first };
            place.total += 1;
            if self.q.view.weighed.is_evicted(i.into()) {
                place.evicted += 1;
                place.lingers |= judged.health != Health::Down && !fallen[e.region.at()];
                place.was_out = false;
                (self.evicting[e.region.at()], self.all_up) = (true, false);
                continue;
            }
            match if fallen[e.region.at()] { Health::Down } else { judged.health } {
                Health::Healthy => seen[at][0] += 1,
                Health::Unknown if unproven => seen[at][0] += 1,
                Health::Degraded if self.q.judged.is_left_alone(i.into()) => {
                    seen[at][3] += 1;
                    self.all_up = false;
                }
                Health::Degraded => seen[at][1] += 1,
                Health::Unknown => seen[at][2] += 1,
                Health::Down => {
                    place.answering += u32::from(judged.well_since.is_some());
                    climbing[at] |= judged.well_since.is_some_and(|s| s != crate::health::PRESUMED_WELL);
                    place.was_out &= self.q.state.endpoints.get(i).is_some_and(|h| h.health == Health::Down);
                    self.all_up = false;
                }
            }
        }
        self.lay_stands(seen, &climbing);
        for (backend, region) in self.held_pools() {
            self.places[backend * self.regions + region.at()].pods_held = true;
        }
    }

    /// Whether an endpoint of a pool is unknown only because its pods are new, and a goal may count on it.
    fn awaits_probes(&self, endpoint: usize, backend: usize) -> bool {
        let new = self.q.assume != Assume::ReadyPods && self.q.judged.is_unjudged(endpoint);
        let region = self.q.fleet.endpoints[endpoint].region;
        self.health_of(endpoint.into()) == Health::Unknown && (new || !self.carries_pods(backend, region))
    }

    fn lay_stands(&mut self, seen: Vec<[u32; 4]>, climbing: &[bool]) {
        let any_held = !self.safety_on || !self.doubted.is_empty();
        for (at, [healthy, degraded, unknown, alone]) in seen.into_iter().enumerate() {
            // Ejected endpoints count only if no sibling is alive; a sibling may still be recovering.
            let degraded = if healthy + degraded + unknown == 0 { alone } else { degraded };
            let service = self.backends.service(at / self.regions.max(1));
            let held = any_held && self.is_held(service);
            let place = &mut self.places[at];
            if place.total == 0 {
                continue;
            }
            if place.answering > 0 {
                self.rising.insert(service);
            }
            place.living = healthy + degraded + unknown;
            place.stand = match place.living {
                0 if held => Stand::Held,
                0 => Stand::Out,
                living if unknown * 2 > living => Stand::Unsure,
                living if degraded * 2 >= living => Stand::Slow,
                _ => Stand::Fit,
            };
            self.any_slow |= place.stand == Stand::Slow;
            self.long_out |= place.stand == Stand::Out && place.was_out;
            self.any_away |= matches!(place.stand, Stand::Out | Stand::Held | Stand::Unsure);
            if climbing[at] {
                self.region_rising[at % self.regions.max(1)] = true;
                if matches!(place.stand, Stand::Out | Stand::Held) {
                    self.service_rising.insert(service);
                }
            }
            if held {
                place.living = place.total;
            }
        }
    }

    /// The effective health of an endpoint, including a Down region or provider and eviction notices.
    pub(crate) fn health_of(&self, endpoint: EndpointIx) -> Health {
        let region = self.q.fleet.endpoints[endpoint.at()].region;
        if self.region_is_down(region) || self.q.view.weighed.is_evicted(endpoint) {
            return Health::Down;
        }
        self.q.judged.endpoints.get(endpoint.at()).map_or(Health::Unknown, |e| e.health)
    }
    pub(crate) fn region_is_down(&self, region: RegionIx) -> bool {
        let provider = self.q.fleet.provider_of(region);
        self.q.judged.regions.get(region.at()).is_some_and(|r| r.0 == Health::Down)
            || self.q.judged.providers.get(provider.at()).is_some_and(|p| p.0 == Health::Down)
    }

    pub(super) fn lay_intents(&mut self) {
        let (f, view) = (self.q.fleet, self.q.view);
        if view.intents.drains.is_empty() && view.intents.restores.is_empty() {
            return;
        }
        let covers = |scope: Scope, r: usize| match scope {
            Scope::Provider(p) => f.regions[r].provider == p,
            Scope::Region(x) => x.at() == r,
        };
        for (at, place) in self.places.iter_mut().enumerate() {
            let (service, r) = (self.backends.service(at / self.regions.max(1)), at % self.regions.max(1));
            let about = |s: Option<ServiceIx>| s.is_none_or(|s| s == service);
            let drains = view.intents.drains.iter().filter(|d| d.until.is_none_or(|u| u > view.wall));
            place.drain = drains.filter(|d| about(d.service) && covers(d.scope, r)).map(|d| d.id).min();
            let restores = view.intents.restores.iter().filter(|x| x.ends() > view.wall);
            self.restored.push(restores.filter(|x| about(x.service) && covers(x.scope, r)).map(|x| x.at).max());
            self.any_away |= place.drain.is_some() && place.stand != Stand::Empty;
        }
    }

    /// Freezes the locations of providers whose API is impaired, so that only safety moves change them.
    pub(super) fn lay_frozen(&mut self) {
        let n = self.regions.max(1);
        for trouble in &self.q.judged.apis {
            let places = self.places.iter_mut().enumerate().filter(|(_, p)| p.stand != Stand::Empty);
            for (_, place) in places.filter(|(at, _)| self.q.fleet.regions[at % n].provider == trouble.provider) {
                place.frozen = true;
                self.any_frozen = true;
            }
        }
        // Keep pending failbacks while a location is frozen.
        self.any_away |= self.any_frozen;
    }

    /// Selects the Degraded locations to drain. Gray failure alone removes at most half of a service's capacity,
    /// longest-degraded first; the others keep their traffic. If a sibling is healthy, there are two exceptions: the
    /// first location regardless of its size, and any that fail most of their requests.
    pub(super) fn lay_gray(&mut self) {
        let f = self.q.fleet;
        let n = self.regions.max(1);
        if !self.any_slow {
            return;
        }
        let since = self.since(|_, health| health == Health::Degraded);
        let fails = |at: usize| self.is_failing(self.backends.service(at / n), RegionIx::from(at % n));
        let mut slow: Vec<(usize, bool)> = (0..self.places.len())
            .filter(|at| self.places[*at].stand == Stand::Slow)
            .map(|at| (at, fails(at)))
            .collect();
        slow.sort_by_key(|(at, fails)| (at / n, !fails, since[*at], *at));
        let capacity = |at: usize| f.regions[at % n].capacity.0.max(1);
        let of = |s: usize| s * n..(s + 1) * n;
        let whole: Vec<u64> = (0..self.backends.count())
            .map(|s| of(s).filter(|at| self.places[*at].total > 0).map(capacity).sum())
            .collect();
        let mut gone = vec![0_u64; self.backends.count()];
        for (at, fails) in slow {
            let (service, part) = (at / n, capacity(at));
            let beside_well =
                || of(service).any(|s| self.places[s].stand == Stand::Fit && self.places[s].drain.is_none());
            let half = (gone[service] + part).saturating_mul(2) <= whole[service];
            if half || ((fails || gone[service] == 0) && beside_well()) {
                gone[service] += part;
                self.places[at].gray = true;
            }
        }
    }
    /// Whether edges see at least half of their requests to the service fail in the region, regardless of its verdict.
    fn is_failing(&self, service: ServiceIx, region: RegionIx) -> bool {
        let failing = |b: &Blame| b.health == Health::Down && (b.service, b.region) == (service, region);
        self.q.judged.blamed.iter().any(failing)
    }
    /// Backend × region: the earliest verdict time among the matching endpoints.
    pub(super) fn since(&self, such: impl Fn(EndpointIx, Health) -> bool) -> Vec<Option<Mono>> {
        let mut since: Vec<Option<Mono>> = vec![None; self.places.len()];
        for (i, e, backend) in self.backends.members(self.q.fleet) {
            if let Some(judged) = self.q.judged.endpoints.get(i).filter(|judged| such(i.into(), judged.health)) {
                let at = &mut since[backend * self.regions + e.region.at()];
                *at = at.iter().copied().chain([judged.since]).min();
            }
        }
        since
    }
    /// Marks the locations that each group cannot reach. A split that can reach none of its live locations is left
    /// unchanged, since the probers near it are then more likely to be cut off.
    pub(super) fn lay_paths(&mut self) {
        let f = self.q.fleet;
        let mut by_group = vec![false; self.groups * self.regions];
        for p in &self.q.judged.paths {
            if let PathFrom::Group(g) = p.from
                && g.at() < self.groups
                && p.to.at() < self.regions
            {
                by_group[g.at() * self.regions + p.to.at()] = true;
                self.any_away = true;
            }
        }
        if !by_group.contains(&true) {
            return;
        }
        let alive = |stand: Stand| matches!(stand, Stand::Fit | Stand::Slow | Stand::Unsure);
        let mut cut = vec![false; f.classes.len() * by_group.len()];
        for split in 0..f.classes.len() * self.groups {
            let away = |r: &RegionIx| by_group[self.group_of(split).at() * self.regions + r.at()];
            let open = |r: &RegionIx| self.lawful(split, *r) && self.place(split, *r).drain.is_none();
            let known = |r: &RegionIx| matches!(self.place(split, *r).stand, Stand::Fit | Stand::Slow);
            let regions = || (0..self.regions).map(RegionIx::from);
            if self.is_held(self.service_of(split)) || !regions().any(|r| open(&r) && known(&r) && !away(&r)) {
                continue;
            }
            for r in regions().filter(|r| away(r) && alive(self.place(split, *r).stand)) {
                cut[split * self.regions + r.at()] = true;
            }
        }
        let stand = |p: &Place| if alive(p.stand) { Stand::Cut } else { p.stand };
        self.cut_places = self.places.iter().map(|p| Place { stand: stand(p), ..*p }).collect();
        self.cut = cut;
    }

    pub(super) fn lay_cases(&mut self) {
        let f = self.q.fleet;
        let all_down: BTreeSet<ClassIx> = self.q.judged.all_down.iter().copied().collect();
        for split in 0..f.classes.len() * self.groups {
            let (class, group) = (self.class_of(split), self.group_of(split));
            let lawful = || (0..self.regions).map(RegionIx::from).filter(|r| self.lawful(split, *r));
            let width = lawful().count();
            // Verdicts ignore eviction notices. If the only other regions are Unknown, this is all-down too.
            let noticed = |p: &Place| p.stand == Stand::Out && p.evicted > 0;
            let serving = lawful().any(|r| {
                let place = self.place(split, r);
                let unsure = place.stand == Stand::Unsure && lawful().any(|r| noticed(self.place(split, r)));
                place.drain.is_none() && !matches!(place.stand, Stand::Out | Stand::Cut) && !unsure
            });
            // Pods can be started elsewhere, and take load as they become ready: nothing is gained by waiting for the old ones.
            let placed = self.backends.placement(self.backend_of(split)).is_some();
            let lost = all_down.contains(&class) && !(placed && self.q.assume == Assume::MovesFinished);
            let all_down = (lost && !self.is_held(self.service_of(split))) || !serving;
            let waking = if all_down || placed { None } else { self.waking_until(split) };
            self.waking.extend(waking.map(|until| (split, until)));
            self.width.push(u16::try_from(width).unwrap_or(u16::MAX));
            self.case.push(if !f.permits_group(class, group) {
                Case::WrongJurisdiction
            } else if width == 0 {
                Case::NoPlace
            } else if all_down || waking.is_some() {
                Case::AllDown
            } else {
                Case::Open
            });
        }
        self.sequence = (0..self.case.len()).filter(|s| matches!(self.case[*s], Case::Open | Case::AllDown)).collect();
        let mut sequence = std::mem::take(&mut self.sequence);
        sequence.sort_by_cached_key(|s| (self.priority(*s), self.width[*s], *s));
        self.sequence = sequence;
    }
}

pub(super) fn limit_of(capacity: u64, utilisation: u16) -> Load {
    Load::from(capacity) * Load::from(utilisation) * 10_000
}

/// Class × region: permission bits from the configuration and policy, built in one pass over the mask.
pub(super) fn leave(f: &Fleet, mask: &Mask) -> Vec<u8> {
    let laws: Vec<Jurisdiction> =
        f.regions.iter().map(|r| r.jurisdiction).collect::<BTreeSet<_>>().into_iter().collect();
    let mut answers = vec![0_u8; f.classes.len() * laws.len()];
    for ((class, law, kind), answer) in &mask.answers {
        if let (true, true, Ok(l)) = (answer.allow, class.at() < f.classes.len(), laws.binary_search(law)) {
            answers[class.at() * laws.len() + l] |= bit(*kind);
        }
    }
    let law_at: Vec<usize> = f.regions.iter().map(|r| laws.binary_search(&r.jurisdiction).unwrap_or(0)).collect();
    let mut leave = Vec::with_capacity(f.classes.len() * f.regions.len());
    for (c, class) in f.classes.iter().enumerate() {
        let answers = &mut answers[c * laws.len()..];
        answers.iter_mut().zip(&laws).filter(|(_, law)| class.permitted.holds(**law)).for_each(|(a, _)| *a |= CONFIG);
        leave.extend(
            f.regions.iter().zip(&law_at).map(|(r, law)| answers[*law] & if r.vantage_only { ANY } else { u8::MAX }),
        );
    }
    leave
}

/// Per split: the declared demand or, where it is larger, the measured one.
pub(super) fn demand(f: &Fleet, view: &View) -> Vec<u64> {
    let mut demand = vec![0_u64; f.classes.len() * f.groups.len()];
    for (c, class) in f.classes.iter().enumerate() {
        for d in &class.demand {
            demand[c * f.groups.len() + d.group.at()] = d.load.0;
        }
    }
    for (class, group, load) in &view.measured_demand {
        if let Some(at) = demand.get_mut(class.at() * f.groups.len() + group.at()) {
            *at = load.0.max(*at);
        }
    }
    demand
}
