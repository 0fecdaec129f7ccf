//! The mass-failure hold: when too much of a service fails at once, the observations are suspected first.
//!
//! A mass failure is the loss of more than half of a service's serving capacity within the mass-failure window. Its
//! Down verdicts wait one probe period for the other probers, and need near-unanimous votes and no contradiction from
//! edges whose requests still succeed. In a large fleet, every new Down also waits for reports from half of the
//! vantages. Endpoints that only the edges report as Down are not held; they are treated as Degraded and drained in
//! steps.

use super::traffic::EdgeWord;
use super::{Places, Session};
use std::collections::BTreeMap;
use tidegate_domain::{Endpoint, EndpointHealth, EndpointIx, Health, Jurisdiction, Mono, Scope, ServiceIx};

/// The scope of a possible mass failure, or of verdicts that await reports from a large fleet.
#[derive(Debug, Clone, Default)]
pub(super) struct Doubt {
    pub(super) any: bool,
    /// By service: it would lose more than half of its capacity.
    mass: Vec<bool>,
    /// By region: it has endpoints of such a service.
    pub(super) regions: Vec<bool>,
    /// By provider, like `regions`.
    pub(super) providers: Vec<bool>,
}

/// Measures how much capacity the proposed Down verdicts would remove from each service.
pub(super) fn weigh(session: &Session<'_>, asked: &Places) -> Doubt {
    let fleet = session.fleet;
    let mut newly = session.stirred().filter(|i| !session.was_down(*i) && session.asked_down(*i, asked)).peekable();
    if newly.peek().is_none() {
        return Doubt::default();
    }
    let mut losing = vec![false; fleet.services.len()];
    newly.for_each(|i| losing[fleet.endpoints[i].service.at()] = true);
    // Measure against all regions, and against the undrained ones only. A drained region serves until its drain
    // completes, but is not available afterwards. More than half by either measure is a mass failure.
    let mut all = vec![[0_u128; 2]; fleet.services.len()];
    let mut lost = all.clone();
    for (i, part) in serving_capacity(session, &losing) {
        let service = fleet.endpoints[i].service.at();
        let (was_down, asked) = (session.was_down(i), session.asked_down(i, asked));
        let recent = was_down && in_window(session, i);
        for (measure, weight) in part.into_iter().map(u128::from).enumerate() {
            all[service][measure] += if !was_down || recent { weight } else { 0 };
            lost[service][measure] += if asked && (!was_down || recent) { weight } else { 0 };
        }
    }
    let over = |s: usize| (0..2).any(|measure| lost[s][measure] * 2 > all[s][measure]);
    let mass: Vec<bool> = (0..losing.len()).map(|s| losing[s] && over(s)).collect();
    let mut regions = vec![false; fleet.regions.len()];
    let mut providers = vec![false; fleet.providers.len()];
    for e in fleet.endpoints.iter().filter(|e| mass[e.service.at()]) {
        regions[e.region.at()] = true;
        providers[fleet.provider_of(e.region).at()] = true;
    }
    let any = mass.contains(&true) || session.crowd.is_asked();
    Doubt { any, mass, regions, providers }
}

/// The endpoints of `services`, each with its share of its region's capacity: once regardless of drains, and once as
/// zero if it is drained. The share is zero where configuration or policy allows no class of the service. If the
/// regions declare no capacity, all endpoints count equally.
fn serving_capacity(session: &Session<'_>, services: &[bool]) -> Vec<(usize, [u64; 2])> {
    let (fleet, view) = (session.fleet, session.view);
    let width = fleet.regions.len();
    let mut siblings = vec![0_u64; fleet.services.len() * width];
    let counted = |(i, e): &(usize, &Endpoint)| services[e.service.at()] && !session.counts[*i].idle;
    let own: Vec<_> = fleet.endpoints.iter().enumerate().filter(counted).collect();
    for (_, e) in &own {
        siblings[e.service.at() * width + e.region.at()] += 1;
    }
    let mut serves = vec![false; siblings.len()];
    let mut under: BTreeMap<Jurisdiction, Vec<usize>> = BTreeMap::new();
    for (r, region) in fleet.regions.iter().enumerate() {
        under.entry(region.jurisdiction).or_default().push(r);
    }
    for ((class, law, _), _) in session.mask.answers.iter().filter(|(_, answer)| answer.allow) {
        let class = fleet.classes.get(class.at()).filter(|c| services[c.service.at()] && c.permitted.holds(*law));
        let Some(class) = class else { continue };
        for r in under.get(law).into_iter().flatten() {
            serves[class.service.at() * width + r] = true;
        }
    }
    let drained = |e: &Endpoint| {
        let covers = |scope: Scope| match scope {
            Scope::Provider(p) => fleet.provider_of(e.region) == p,
            Scope::Region(one) => one == e.region,
        };
        let mut drains = view.intents.drains.iter().filter(|d| d.until.is_none_or(|u| u > view.wall));
        drains.any(|d| d.service.is_none_or(|s| s == e.service) && covers(d.scope))
    };
    let one = |(i, e): (usize, &Endpoint)| {
        let at = e.service.at() * width + e.region.at();
        let part = fleet.regions[e.region.at()].capacity.0 / siblings[at].max(1);
        let part = if serves[at] { part.max(1) } else { 0 };
        (i, [part, if drained(e) { 0 } else { part }])
    };
    own.into_iter().map(one).collect()
}

/// The recorded time of endpoint `i`'s Down, whether it is within the window or still pending.
fn remembered(session: &Session<'_>, i: usize) -> Option<Mono> {
    let list = &session.before.recent_downs;
    list.binary_search_by_key(&i, |d| d.0.at()).ok().map(|at| list[at].1)
}
/// When a Down of endpoint `i` was first proposed, or now if it is new.
pub(super) fn asked_since(session: &Session<'_>, i: usize) -> Mono {
    remembered(session, i).unwrap_or(session.now)
}
/// INVARIANT: in a large fleet, a quorum's Down takes effect only after half of all outside vantages have reported
/// since it was first proposed. Otherwise, until they go stale, reports from before a partition would count as the
/// fleet's current view (`tests/visibility.rs`, `a_large_fleet_speaks_before_a_down_stands`). Passive health checks
/// need no such confirmation.
fn awaits_the_fleet(session: &Session<'_>, i: usize) -> bool {
    let (spoke, _) = session.crowd.spoke_on(session.fleet, session.region_of(i), asked_since(session, i));
    !spoke && !session.was_down(i) && session.edges[i].blamed != Some(Health::Down)
}
fn in_window(session: &Session<'_>, i: usize) -> bool {
    remembered(session, i).is_some_and(|at| session.now <= at + session.fleet.rules.doubt_window)
}

impl Doubt {
    /// Returns the edge signals with Down lowered to Degraded wherever edges alone would cause a mass failure. Returns
    /// `None` if nothing changes.
    ///
    /// INVARIANT: passive health checks alone never make an endpoint Down if more than half of its service would be
    /// (`tests/traffic.rs`, `most_of_a_service_is_never_taken_at_once_by_the_edges_word`).
    pub(super) fn eased(&self, session: &Session<'_>) -> Option<Vec<EdgeWord>> {
        if !self.mass.contains(&true) {
            return None;
        }
        let mut words: Option<Vec<EdgeWord>> = None;
        for i in session.stirred() {
            let new = self.is_mass(session.fleet.endpoints[i].service) && !session.was_down(i);
            if let Some(eased) =
                session.edges[i].eased().filter(|_| new && !session.counts[i].outside_region.is_strong())
            {
                words.get_or_insert_with(|| session.edges.to_vec())[i] = eased;
            }
        }
        words
    }
    fn is_mass(&self, service: ServiceIx) -> bool {
        self.mass.get(service.at()).copied().unwrap_or(false)
    }
    /// When the proposed Down of endpoint `i` will have waited one probe period. `None` if it is already Down.
    fn ripens(session: &Session<'_>, i: usize) -> Option<Mono> {
        if session.was_down(i) {
            return None;
        }
        let interval = session.fleet.services[session.fleet.endpoints[i].service.at()].check.interval;
        Some(asked_since(session, i) + interval)
    }
    pub(super) fn is_ripe(&self, session: &Session<'_>, i: usize) -> bool {
        Self::ripens(session, i).is_none_or(|at| session.now >= at)
    }
    /// Whether the Down proposed by endpoint `i`'s own votes must wait.
    pub(super) fn withholds(&self, session: &Session<'_>, i: usize) -> bool {
        let in_doubt = self.is_mass(session.fleet.endpoints[i].service)
            && !session.was_down(i)
            && !(session.counts[i].outside_region.is_strong()
                && session.edges[i].admits_down
                && self.is_ripe(session, i));
        in_doubt || awaits_the_fleet(session, i)
    }

    /// Returns the Downs to record, the services under a mass-failure hold, and the next time at which either could
    /// change without new input.
    pub(super) fn remember(
        &self,
        session: &Session<'_>,
        asked: &Places,
        stands: &[EndpointHealth],
    ) -> (Vec<(EndpointIx, Mono)>, Vec<ServiceIx>, Option<Mono>) {
        let now = session.now;
        let mut downs = Vec::new();
        let mut wake: Option<Mono> = None;
        let mut earlier = |at: Mono| wake = Some(wake.map_or(at, |w| w.min(at)));
        let mut waiting = vec![false; session.fleet.services.len()];
        let mut overdue = waiting.clone();
        for i in session.stirred() {
            let is_down = stands[i].health == Health::Down;
            let service = session.fleet.endpoints[i].service.at();
            if is_down && session.was_down(i) {
                if in_window(session, i) {
                    downs.extend(remembered(session, i).map(|at| (EndpointIx::from(i), at)));
                }
            } else if is_down {
                downs.push((EndpointIx::from(i), now));
            } else if session.asked_down(i, asked) {
                downs.push((EndpointIx::from(i), asked_since(session, i)));
                if awaits_the_fleet(session, i) && !self.is_mass(ServiceIx::from(service)) {
                    // This is not a mass-failure hold, and the awaited reports trigger a cycle themselves.
                    continue;
                }
                match Self::ripens(session, i) {
                    Some(at) if at > now => {
                        waiting[service] = true;
                        earlier(at);
                    }
                    _ => overdue[service] = true,
                }
            }
        }
        let held = |s: &usize| overdue[*s] && !waiting[*s];
        let doubted: Vec<ServiceIx> = (0..overdue.len()).filter(held).map(ServiceIx::from).collect();
        if overdue.contains(&true) || session.eased {
            // When an earlier Down leaves the window, the held capacity may drop to half or less.
            for (_, at) in downs.iter().filter(|d| stands[d.0.at()].health == Health::Down) {
                earlier(Mono((*at + session.fleet.rules.doubt_window).0.saturating_add(1)));
            }
        }
        (downs, doubted, wake)
    }
}
