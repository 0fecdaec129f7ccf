//! The mass-failure hold: when too much of a service fails at once, the observations are suspected first.
//!
//! A mass failure is the loss of more than half of a service's serving capacity within the mass-failure window. Its
//! Down verdicts wait one probe period for the other probers, and need near-unanimous votes and no contradiction from
//! edges whose requests still succeed. In a large fleet, every new Down also waits for reports from half of the
//! vantages. Endpoints that only the edges report as Down are not held; they are treated as Degraded and drained in
//! steps.
//!
//! A wrong health check shows on one endpoint after another, so traffic can leave the first regions before the rest are
//! reported. If every endpoint of that one service has failed for a probe interval within 2.5 s of the first Down, and
//! no request failed in those first regions, successful requests do not hold the rest back. In other cases, such as
//! several services at once, the weights stay where they were when the hold began.

use super::traffic::PassiveSignal;
use super::{HealthPass, LocationHealth};
use std::collections::BTreeMap;
use tidegate_domain::{
    Endpoint, EndpointHealth, EndpointIx, Health, Jurisdiction, Millis, Mono, ServiceIx, TrafficStats,
};

/// The scope of a possible mass failure, or of verdicts that await reports from a large fleet.
#[derive(Debug, Clone, Default)]
pub(super) struct MassFailure {
    pub(super) any: bool,
    /// By service: it would lose more than half of its capacity.
    mass: Vec<bool>,
    /// By region: it has endpoints of such a service.
    pub(super) regions: Vec<bool>,
    /// By provider, like `regions`.
    pub(super) providers: Vec<bool>,
    /// By service: see [`Onset::is_too_late_to_hold`].
    too_late: Vec<bool>,
}

/// The result of [`MassFailure::record`].
pub(super) struct HoldRecord {
    /// The Downs within the window, and those that are pending.
    pub(super) recent_downs: Vec<(EndpointIx, Mono)>,
    /// The services under a mass-failure hold.
    pub(super) held_services: Vec<ServiceIx>,
    /// The next time at which either could change without new input.
    pub(super) wake: Option<Mono>,
}

/// When the endpoints of one service began to fail.
#[derive(Debug, Clone, Copy, Default)]
struct Onset {
    first_down: Option<Mono>,
    last_proposed: Option<Mono>,
    any_passes: bool,
    /// Requests failed where endpoints are already Down.
    is_real: bool,
}

impl Onset {
    /// Whether the check failed everywhere at once, but some Downs took effect before that was known. A hold would keep
    /// the weights half moved, whereas with every endpoint Down the earlier weights come back.
    fn is_too_late_to_hold(&self, now: Mono) -> bool {
        let is_one_event = |(first, last): (Mono, Mono)| first <= last && now <= first + ONSET_MAX;
        !self.any_passes && !self.is_real && self.first_down.zip(self.last_proposed).is_some_and(is_one_event)
    }
}

/// How long after the first Down the edges' statistics should still show the errors of a real outage.
const ONSET_MAX: Millis = Millis(TrafficStats::WINDOW.0 / 2);

/// Measures how much capacity the proposed Down verdicts would remove from each service.
pub(super) fn measure(pass: &HealthPass<'_>, proposed: &LocationHealth) -> MassFailure {
    let fleet = pass.fleet;
    let mut new_downs = pass.dirty().filter(|i| !pass.was_down(*i) && pass.proposed_down(*i, proposed)).peekable();
    if new_downs.peek().is_none() {
        return MassFailure::default();
    }
    let mut losing = vec![false; fleet.services.len()];
    for i in new_downs {
        losing[fleet.endpoints[i].service.at()] = true;
    }
    // Measure against all regions, and against the undrained ones only. A drained region serves until its drain
    // completes, but is not available afterwards. More than half by either measure is a mass failure.
    let mut all = vec![[0_u128; 2]; fleet.services.len()];
    let mut lost = all.clone();
    let mut onsets = vec![Onset::default(); fleet.services.len()];
    for (i, part) in serving_capacity(pass, &losing) {
        let service = fleet.endpoints[i].service.at();
        let was_down = pass.was_down(i);
        let proposed = pass.proposed_down(i, proposed);
        let recent = was_down && in_window(pass, i);
        let onset = &mut onsets[service];
        onset.any_passes |= !proposed;
        if recent {
            onset.is_real |= pass.edges[i].has_errors;
            onset.first_down = onset.first_down.into_iter().chain(recorded_at(pass, i)).min();
        } else if !was_down {
            onset.last_proposed = onset.last_proposed.max(Some(proposed_at(pass, i)));
        }
        let was_serving = !was_down || recent;
        for (measure, weight) in part.into_iter().map(u128::from).enumerate() {
            all[service][measure] += if was_serving { weight } else { 0 };
            lost[service][measure] += if was_serving && proposed { weight } else { 0 };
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
    let any = mass.contains(&true) || pass.visibility.is_required();
    // Several services could take their regions Down, and healthy services with them.
    let is_alone = losing.iter().filter(|losing| **losing).count() == 1;
    let too_late = onsets.iter().map(|onset| is_alone && onset.is_too_late_to_hold(pass.now)).collect();
    MassFailure { any, mass, regions, providers, too_late }
}

/// The endpoints of `services`, each with its share of its region's capacity: once regardless of drains, and once as
/// zero if it is drained. The share is zero where configuration or policy allows no class of the service. If the
/// regions declare no capacity, all endpoints count equally.
fn serving_capacity(pass: &HealthPass<'_>, services: &[bool]) -> Vec<(usize, [u64; 2])> {
    let fleet = pass.fleet;
    let view = pass.view;
    let width = fleet.regions.len();
    let mut siblings = vec![0_u64; fleet.services.len() * width];
    let counted = |(i, e): &(usize, &Endpoint)| services[e.service.at()] && !pass.counts[*i].idle;
    let own: Vec<_> = fleet.endpoints.iter().enumerate().filter(counted).collect();
    for (_, e) in &own {
        siblings[e.service.at() * width + e.region.at()] += 1;
    }
    let mut serves = vec![false; siblings.len()];
    let mut regions_by_country: BTreeMap<Jurisdiction, Vec<usize>> = BTreeMap::new();
    for (r, region) in fleet.regions.iter().enumerate() {
        regions_by_country.entry(region.jurisdiction).or_default().push(r);
    }
    let mut last = None;
    for ((class, jurisdiction, _), _) in pass.mask.answers.iter().filter(|(_, answer)| answer.allow) {
        // One kind of move is enough, and the kinds of a pair are adjacent.
        if last == Some((class, jurisdiction)) {
            continue;
        }
        last = Some((class, jurisdiction));
        let class =
            fleet.classes.get(class.at()).filter(|c| services[c.service.at()] && c.permitted.contains(*jurisdiction));
        let Some(class) = class else { continue };
        for r in regions_by_country.get(jurisdiction).into_iter().flatten() {
            serves[class.service.at() * width + r] = true;
        }
    }
    let drained = |e: &Endpoint| {
        let mut drains = view.intents.drains.iter().filter(|d| d.until.is_none_or(|u| u > view.wall));
        drains.any(|d| d.service.is_none_or(|s| s == e.service) && d.scope.covers(fleet, e.region))
    };
    let share = |(i, e): (usize, &Endpoint)| {
        let at = e.service.at() * width + e.region.at();
        let part = fleet.regions[e.region.at()].capacity.0 / siblings[at].max(1);
        let part = if serves[at] { part.max(1) } else { 0 };
        (i, [part, if drained(e) { 0 } else { part }])
    };
    own.into_iter().map(share).collect()
}

/// The recorded time of endpoint `i`'s Down, whether it is within the window or still pending.
fn recorded_at(pass: &HealthPass<'_>, i: usize) -> Option<Mono> {
    let list = &pass.before.recent_downs;
    list.binary_search_by_key(&i, |d| d.0.at()).ok().map(|at| list[at].1)
}
/// When a Down of endpoint `i` was first proposed, or now if it is new.
pub(super) fn proposed_at(pass: &HealthPass<'_>, i: usize) -> Mono {
    recorded_at(pass, i).unwrap_or(pass.now)
}
/// INVARIANT: in a large fleet, a quorum's Down takes effect only after half of all outside vantages have reported
/// since it was first proposed. Otherwise, until they go stale, reports from before a partition would count as the
/// fleet's current view (test `down_waits_for_newer_reports_from_half_the_fleet`). Passive health checks need no such
/// confirmation.
fn awaits_fleet_reports(pass: &HealthPass<'_>, i: usize) -> bool {
    let reported = pass.visibility.reported_since(pass.fleet, pass.region_of(i), proposed_at(pass, i));
    !reported.outside_region && !pass.was_down(i) && pass.edges[i].status != Some(Health::Down)
}
fn in_window(pass: &HealthPass<'_>, i: usize) -> bool {
    recorded_at(pass, i).is_some_and(|at| pass.now <= at + pass.fleet.rules.mass_failure_window)
}

impl MassFailure {
    /// Returns the edge signals with Down lowered to Degraded wherever edges alone would cause a mass failure, or
    /// `None` if nothing changes.
    ///
    /// INVARIANT: passive health checks alone never make an endpoint Down if more than half of its service would be
    /// (test `passive_checks_never_remove_most_of_a_service_at_once`).
    pub(super) fn soften_edge_signals(&self, pass: &HealthPass<'_>) -> Option<Vec<PassiveSignal>> {
        if !self.mass.contains(&true) {
            return None;
        }
        let mut softened_signals: Option<Vec<PassiveSignal>> = None;
        for i in pass.dirty() {
            let new = self.is_mass(pass.fleet.endpoints[i].service) && !pass.was_down(i);
            if new
                && !pass.counts[i].outside_region.is_strong()
                && let Some(softened) = pass.edges[i].softened()
            {
                let signals = softened_signals.get_or_insert_with(|| pass.edges.to_vec());
                signals[i] = softened;
            }
        }
        softened_signals
    }
    fn is_mass(&self, service: ServiceIx) -> bool {
        self.mass.get(service.at()).copied().unwrap_or(false)
    }
    /// When the proposed Down of endpoint `i` will have waited one probe period. `None` if it is already Down.
    fn wait_ends(pass: &HealthPass<'_>, i: usize) -> Option<Mono> {
        if pass.was_down(i) {
            return None;
        }
        let interval = pass.fleet.services[pass.fleet.endpoints[i].service.at()].check.interval;
        Some(proposed_at(pass, i) + interval)
    }
    /// Whether the Down of endpoint `i` has waited, and no successful requests hold it back.
    pub(super) fn admits(&self, pass: &HealthPass<'_>, i: usize) -> bool {
        let too_late = self.too_late.get(pass.fleet.endpoints[i].service.at()) == Some(&true);
        (pass.edges[i].admits_down || too_late) && Self::wait_ends(pass, i).is_none_or(|at| pass.now >= at)
    }
    /// Whether the Down proposed by endpoint `i`'s own votes must wait.
    pub(super) fn withholds(&self, pass: &HealthPass<'_>, i: usize) -> bool {
        let is_confirmed = || pass.counts[i].outside_region.is_strong() && self.admits(pass, i);
        let on_hold = self.is_mass(pass.fleet.endpoints[i].service) && !pass.was_down(i) && !is_confirmed();
        on_hold || awaits_fleet_reports(pass, i)
    }

    /// Lists the Downs to remember and the services on hold, given the `current` verdicts.
    pub(super) fn record(
        &self,
        pass: &HealthPass<'_>,
        proposed: &LocationHealth,
        current: &[EndpointHealth],
    ) -> HoldRecord {
        let now = pass.now;
        let mut downs = Vec::new();
        let mut wake: Option<Mono> = None;
        let mut wake_at = |at: Mono| wake = Some(wake.map_or(at, |w| w.min(at)));
        let mut waiting = vec![false; pass.fleet.services.len()];
        let mut overdue = waiting.clone();
        for i in pass.dirty() {
            let is_down = current[i].health == Health::Down;
            let service = pass.fleet.endpoints[i].service.at();
            if is_down && pass.was_down(i) {
                if in_window(pass, i) {
                    downs.extend(recorded_at(pass, i).map(|at| (EndpointIx::from(i), at)));
                }
            } else if is_down {
                downs.push((EndpointIx::from(i), now));
            } else if pass.proposed_down(i, proposed) {
                downs.push((EndpointIx::from(i), proposed_at(pass, i)));
                if awaits_fleet_reports(pass, i) {
                    // This is not a mass-failure hold, and the awaited reports trigger a cycle themselves.
                    continue;
                }
                match Self::wait_ends(pass, i) {
                    Some(at) if at > now => {
                        waiting[service] = true;
                        wake_at(at);
                    }
                    _ => overdue[service] = true,
                }
            }
        }
        let held = |s: &usize| overdue[*s] && !waiting[*s];
        let held_services: Vec<ServiceIx> = (0..overdue.len()).filter(held).map(ServiceIx::from).collect();
        if overdue.contains(&true) || pass.softened {
            // When an earlier Down leaves the window, the held capacity may drop to half or less.
            for (_, at) in downs.iter().filter(|d| current[d.0.at()].health == Health::Down) {
                let window_end = *at + pass.fleet.rules.mass_failure_window;
                wake_at(Mono(window_end.0.saturating_add(1)));
            }
        }
        HoldRecord { recent_downs: downs, held_services, wake }
    }
}
