//! Picks the endpoint for an attempt.
//!
//! The split names a locality, in which the less loaded of two random endpoints wins. A verdict sends the request to a
//! sibling, and only then to another region, in the plan's order. A place is out only while a better one is known: if all
//! are failing, those that still answer come first, and then the split applies. A retry prefers another provider,
//! unless it must stay in its region.

use super::cluster::BalancedLocality;
use super::host::Standing;
use super::{Cluster, Host, affinity, random_below};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_balance::{Access, Aspect, Request};

/// Hosts and providers that a request has already tried.
#[derive(Debug, Default, Clone)]
pub(crate) struct TriedUpstreams {
    pub(crate) hosts: Vec<SocketAddr>,
    pub(crate) providers: Vec<Arc<str>>,
    /// The region that the next attempt should stay in, if a sibling is left there.
    pub(crate) only_region: Option<Arc<str>>,
}

#[derive(Debug)]
pub(crate) struct Picked {
    pub(crate) locality: usize,
    pub(crate) host: Arc<Host>,
    /// It has a verdict, but nothing better is left.
    pub(crate) is_last_resort: bool,
    /// What the split's own region is failing at, if that is why the request goes to another one.
    pub(crate) detour: Option<Aspect>,
}

impl Picked {
    pub(crate) fn new(locality: usize, host: Arc<Host>) -> Self {
        Self { locality, host, is_last_resort: false, detour: None }
    }

    fn into_last_resort(self) -> Self {
        Self { is_last_resort: true, ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PickError {
    /// The permitted set is empty.
    Empty,
    /// Every endpoint is at its limit.
    Full,
}

type HostFilter<'a> = &'a dyn Fn(&Host) -> bool;

impl Cluster {
    /// Picks the endpoint for a request's next attempt.
    pub(crate) fn pick(&self, request: &Request, tried: &TriedUpstreams, now: Duration) -> Result<Picked, PickError> {
        self.catch_up();
        if self.localities.iter().all(|locality| !locality.is_usable()) {
            return Err(PickError::Empty);
        }
        let picked =
            if tried.hosts.is_empty() { self.pick_first(request, now) } else { self.pick_again(request.access, tried) };
        picked.ok_or(PickError::Full)
    }

    fn pick_first(&self, request: &Request, now: Duration) -> Option<Picked> {
        let planned = self.next_in_split()?;
        let near_plan =
            |fits: HostFilter<'_>| self.pick_in(planned, fits).or_else(|| self.pick_anywhere(&|_| true, fits));
        let serving = near_plan(&|host| host.is(Standing::Serving, request.access));
        if serving.is_some() && !self.has_verdicts() {
            return serving;
        }
        // A trial tests only a place that would otherwise get the request, so that it is no detour of its own.
        let fallback = serving.as_ref().map(|picked| picked.locality);
        let others = (0..self.localities.len()).filter(|at| *at != planned && fallback.is_none_or(|only| only == *at));
        let picked =
            self.pick_trial(std::iter::once(planned).chain(others), request, now).or(serving).or_else(|| {
                let limping = near_plan(&|host| host.is(Standing::Limping, request.access));
                limping.or_else(|| near_plan(&|_| true)).map(Picked::into_last_resort)
            })?;
        Some(self.with_detour(picked, planned, request.access))
    }

    /// An endpoint without a verdict that a read has not tried, in the region that it should stay in.
    pub(crate) fn pick_sibling(&self, tried: &TriedUpstreams) -> Option<Picked> {
        let region = tried.only_region.as_ref()?;
        let fits = |host: &Host| !tried.hosts.contains(&host.address) && host.is(Standing::Serving, Access::Read);
        self.pick_anywhere(&|locality| locality.region == *region, &fits)
    }

    fn pick_again(&self, access: Access, tried: &TriedUpstreams) -> Option<Picked> {
        if let Some(sibling) = self.pick_sibling(tried) {
            return Some(sibling);
        }
        let is_untried = |host: &Host| !tried.hosts.contains(&host.address);
        let is_serving = |host: &Host| is_untried(host) && host.is(Standing::Serving, access);
        let is_limping = |host: &Host| is_untried(host) && host.is(Standing::Limping, access);
        let is_other_provider = |locality: &BalancedLocality| !tried.providers.contains(&locality.provider);
        let serving = self.pick_anywhere(&is_other_provider, &is_serving);
        serving.or_else(|| self.pick_anywhere(&|_| true, &is_serving)).or_else(|| {
            let steps: [HostFilter<'_>; 3] = [&is_limping, &is_untried, &|_| true];
            let picked = steps.into_iter().find_map(|fits| self.pick_anywhere(&|_| true, fits))?;
            Some(Picked { is_last_resort: !self.has_serving_host(access), ..picked })
        })
    }

    /// The endpoint for the first attempt of a session with this affinity `key`, if it can take it. Only the sessions of
    /// a failing endpoint move.
    pub(crate) fn pick_for_session(&self, key: &[u8], request: &Request, now: Duration) -> Option<Picked> {
        self.catch_up();
        let own = self.preferred(key, &|_| true)?;
        let is_serving = |host: &Host| host.is(Standing::Serving, request.access);
        let picked = if is_serving(&own.host) || self.begins_trial(&own.host, request, now) {
            own
        } else {
            match self.preferred(key, &is_serving) {
                Some(other) => self.with_detour(other, own.locality, request.access),
                None => own.into_last_resort(),
            }
        };
        self.has_capacity(&picked.host).then_some(picked)
    }

    /// The locality of `host`, if a new request could go to that host now.
    pub(crate) fn serving_locality_of(&self, host: &Arc<Host>, access: Access) -> Option<usize> {
        let has_serving_host = self.has_serving_host(access);
        let fits = |host: &Host| !has_serving_host || host.is(Standing::Serving, access);
        let mut localities = self.first_priority(&|locality| locality.hosts.iter().any(|host| fits(host))).into_iter();
        localities.find(|at| fits(host) && self.localities[*at].hosts.iter().any(|own| Arc::ptr_eq(own, host)))
    }

    /// Whether another endpoint without a verdict could take a read.
    pub(crate) fn has_alternative(&self, to: &Host) -> bool {
        self.hosts().any(|host| host.address != to.address && host.is(Standing::Serving, Access::Read))
    }

    /// Whether an endpoint of `region` has no verdict on its reads, and fits.
    pub(crate) fn has_sibling(&self, region: &str, fits: HostFilter<'_>) -> bool {
        let localities = self.localities.iter().filter(|locality| &*locality.region == region && locality.is_usable());
        localities
            .flat_map(|locality| &locality.hosts)
            .any(|host| host.is(Standing::Serving, Access::Read) && fits(host))
    }

    fn has_serving_host(&self, access: Access) -> bool {
        self.hosts().any(|host| host.is(Standing::Serving, access))
    }

    fn with_detour(&self, picked: Picked, planned: usize, access: Access) -> Picked {
        let planned = &self.localities[planned];
        if planned.region == self.localities[picked.locality].region {
            return picked;
        }
        let verdict = self.judge(|judge| planned.hosts.iter().find_map(|host| judge.verdict(host.place, access)));
        Picked { detour: verdict.map(|verdict| verdict.aspect), ..picked }
    }

    fn pick_trial(
        &self,
        mut localities: impl Iterator<Item = usize>,
        request: &Request,
        now: Duration,
    ) -> Option<Picked> {
        if !self.judge(|judge| judge.has_due_trial(now)) {
            return None;
        }
        localities.find_map(|at| {
            let hosts = &self.localities[at].hosts;
            // A region's trials start at a random endpoint, so that a single dead one cannot keep it out.
            let (before, after) = hosts.split_at(random_below(hosts.len().max(1) as u64) as usize);
            let mut failing = after.iter().chain(before).filter(|host| !host.is(Standing::Serving, request.access));
            let host = failing.find(|host| self.has_capacity(host) && self.begins_trial(host, request, now))?;
            Some(Picked::new(at, Arc::clone(host)))
        })
    }

    fn begins_trial(&self, host: &Host, request: &Request, now: Duration) -> bool {
        let Some(ejection) = &self.spec.ejection else { return false };
        self.judge(|judge| judge.begin_trial(request, host.place, &ejection.rules, now))
    }

    /// The usable localities that fit, of the first priority that has any.
    fn first_priority(&self, fits: &dyn Fn(&BalancedLocality) -> bool) -> Vec<usize> {
        let mut found: Vec<usize> = Vec::new();
        // Localities are sorted by priority.
        for (at, locality) in self.localities.iter().enumerate() {
            if found.first().is_some_and(|first| self.localities[*first].priority < locality.priority) {
                break;
            }
            if locality.is_usable() && fits(locality) {
                found.push(at);
            }
        }
        found
    }

    /// The endpoint that a session's `key` prefers among those that fit.
    fn preferred(&self, key: &[u8], fits: HostFilter<'_>) -> Option<Picked> {
        let localities = self.first_priority(&|locality| locality.hosts.iter().any(|host| fits(host))).into_iter();
        let regions = localities.map(|at| (at, &*self.localities[at].region, u64::from(self.localities[at].weight)));
        let at = affinity::preferred(key, regions)?;
        let locality = &self.localities[at];
        let fitting = locality.hosts.iter().enumerate().filter(|(_, host)| fits(host));
        let weight = |index: usize| locality.host_weights.get(index).map_or(1, |weight| u64::from(*weight));
        let candidates = fitting.map(|(index, host)| (index, host.address.to_string(), weight(index)));
        let host = &locality.hosts[affinity::preferred(key, candidates)?];
        Some(Picked::new(at, Arc::clone(host)))
    }

    /// Draws a locality by weight, in the first priority that has a fitting host with room.
    fn pick_anywhere(&self, locality_fits: &dyn Fn(&BalancedLocality) -> bool, fits: HostFilter<'_>) -> Option<Picked> {
        let has_room =
            |locality: &BalancedLocality| locality.hosts.iter().any(|host| fits(host) && self.has_capacity(host));
        let candidates = self.first_priority(&|locality| locality_fits(locality) && has_room(locality));
        let weight = |at: &usize| u64::from(self.localities[*at].weight);
        let total: u64 = candidates.iter().map(weight).sum();
        let drawn = random_below(total.max(1));
        let mut end = 0;
        let chosen = candidates.iter().position(|at| {
            end += weight(at);
            drawn < end
        })?;
        // If its hosts have filled up meanwhile, the next one is taken.
        let (before, after) = candidates.split_at(chosen);
        after.iter().chain(before).find_map(|at| self.pick_in(*at, fits))
    }

    fn pick_in(&self, locality: usize, fits: HostFilter<'_>) -> Option<Picked> {
        Some(Picked::new(locality, self.pick_host(locality, fits)?))
    }

    fn has_capacity(&self, host: &Host) -> bool {
        host.in_flight() < self.spec.per_host_max
    }

    /// Picks the less loaded of two eligible hosts, or by weight if the hosts' weights differ.
    fn pick_host(&self, locality: usize, fits: &dyn Fn(&Host) -> bool) -> Option<Arc<Host>> {
        let hosts = &self.localities[locality].hosts;
        let fits = |h: &Arc<Host>| fits(h) && self.has_capacity(h);
        let weighted = || hosts.iter().zip(&self.localities[locality].host_weights).filter(|(host, _)| fits(host));
        let total: u64 = weighted().map(|(_, weight)| u64::from(*weight)).sum();
        if total > 0 {
            let drawn = random_below(total);
            let mut sum = 0;
            let found = weighted().find(|(_, weight)| {
                sum += u64::from(**weight);
                drawn < sum
            });
            return found.or_else(|| weighted().next()).map(|(host, _)| Arc::clone(host));
        }
        let count = hosts.iter().filter(|h| fits(h)).count();
        let nth = |n: u64| hosts.iter().filter(|h| fits(h)).nth(usize::try_from(n).unwrap_or(0));
        match count {
            0 => None,
            1 => nth(0).cloned(),
            many => {
                let many = many as u64;
                let first = random_below(many);
                // Any host but the first, with equal chances.
                let second = (first + 1 + random_below(many - 1)) % many;
                // A host may have reached its limit since the count.
                let a = nth(first)?;
                let b = nth(second).or_else(|| nth(first))?;
                // A host that fails at once is always idle. It must get no more than an even share.
                let prefers_second = b.in_flight() < a.in_flight() && !b.has_failed();
                Some(Arc::clone(if prefers_second { b } else { a }))
            }
        }
    }
}
