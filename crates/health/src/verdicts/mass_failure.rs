//! The mass-failure hold: when too much of a service fails at once, the observations are suspected first.
//!
//! A mass failure is the loss of more than half of a service's serving capacity within the mass-failure window. Its
//! Down verdicts wait one probe period for the other probers, and need near-unanimous votes and no contradiction from
//! edges whose requests still succeed. In a large fleet, every new Down also waits for reports from half of the
//! vantages. Endpoints that only the edges report as Down are not held; they are treated as Degraded and drained in
//! steps.
//!
//! A wrong check shows in one region after another. So an endpoint whose check answers 4xx, while no request to it
//! fails, waits one more probe period for the others. With another kind of failure, traffic may leave the first region
//! before the hold begins, and is shed if that exceeds the others' declared limits. If every endpoint fails its check
//! within 2.5 s and no request had failed, the hold restores the earlier weights and endpoints. The weights also return
//! when every permitted region of a class is down. If some endpoints there still pass their checks, only those are
//! used. When endpoints begin to recover, the hold lasts for one more probe, so that the slowest do not go down just as
//! they return.

use super::locations::LocationHealth;
use super::proposal::{Proposal, Proposed};
use crate::inputs::Inputs;
use crate::requests::signal::PassiveSignal;
use crate::transition::{self, Transition};
use crate::votes::tally::VoteOutcome;
use std::collections::BTreeMap;
use tidegate_domain::{Health, Jurisdiction, ServiceIx};

/// The services that would lose more than half of their capacity.
#[derive(Debug)]
pub(super) struct MassFailure {
    /// Indexed by service.
    services: Vec<bool>,
}

/// Counts of the endpoints of one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct SiteLoss {
    all: u32,
    /// Those that were not Down before the window began.
    serving: u32,
    /// The serving ones that are or would be Down.
    lost: u32,
}

impl MassFailure {
    /// Measures how much capacity the proposal would remove from each service.
    pub(super) fn measure(proposal: &Proposal<'_>) -> Self {
        let evidence = &proposal.evidence;
        let fleet = evidence.inputs.fleet;
        let mut services = vec![false; fleet.services.len()];
        if proposal.new_downs.is_empty() {
            return Self { services };
        }
        for &endpoint in &proposal.new_downs {
            services[evidence.inputs.service_of(endpoint).at()] = true;
        }
        let width = fleet.regions.len();
        let mut sites = vec![SiteLoss::default(); fleet.services.len() * width];
        for index in (0..fleet.endpoints.len()).filter(|index| !evidence.votes[*index].idle) {
            let site = &mut sites[evidence.inputs.service_of(index).at() * width + evidence.region_of(index).at()];
            let proposed = proposal.endpoints[index];
            let was_serving = proposed != Proposed::StaysDown || proposal.recently_down_at(index).is_some();
            site.all += 1;
            site.serving += u32::from(was_serving);
            site.lost += u32::from(was_serving && proposed != Proposed::Nothing);
        }
        let permitted = permitted_sites(evidence.inputs);
        for (service, is_mass) in services.iter_mut().enumerate().filter(|(_, is_losing)| **is_losing) {
            let row = service * width..(service + 1) * width;
            *is_mass = loses_most(evidence.inputs, service.into(), &sites[row.clone()], &permitted[row]);
        }
        Self { services }
    }

    pub(super) fn includes(&self, inputs: &Inputs<'_>, endpoint: usize) -> bool {
        self.services[inputs.service_of(endpoint).at()]
    }

    /// Returns the signals with Down lowered to Degraded wherever edges alone would cause a mass failure, or `None` if
    /// nothing changes.
    ///
    /// INVARIANT: passive health checks alone never make an endpoint Down if more than half of its service would be
    /// (test `passive_checks_never_remove_most_of_a_service_at_once`).
    pub(super) fn soften_signals(&self, proposal: &Proposal<'_>) -> Option<Vec<PassiveSignal>> {
        let evidence = &proposal.evidence;
        let mut signals: Option<Vec<PassiveSignal>> = None;
        for &endpoint in &proposal.new_downs {
            if self.includes(evidence.inputs, endpoint)
                && !evidence.votes[endpoint].outside_region.is_strong()
                && let Some(softened) = evidence.signals[endpoint].softened()
            {
                signals.get_or_insert_with(|| evidence.signals.to_vec())[endpoint] = softened;
            }
        }
        signals
    }
}

/// Whether the service loses more than half of its capacity. `sites` and `permitted` are indexed by region.
///
/// It is measured against all regions, and against the undrained ones only, because a drained region serves until its
/// drain completes, but is not available afterwards. If the regions declare no capacity, all endpoints count equally.
fn loses_most(inputs: &Inputs<'_>, service: ServiceIx, sites: &[SiteLoss], permitted: &[bool]) -> bool {
    let Inputs { fleet, view, .. } = *inputs;
    let is_drained = |region: usize| {
        let mut drains = view.intents.drains.iter();
        drains.any(|drain| drain.is_active(view.wall) && drain.covers(fleet, service, region.into()))
    };
    let is_most = |includes: &dyn Fn(usize) -> bool| {
        let mut serving = 0;
        let mut lost = 0;
        for (region, site) in sites.iter().enumerate().filter(|(r, site)| site.all > 0 && permitted[*r] && includes(*r))
        {
            let share = u128::from((fleet.regions[region].capacity.0 / u64::from(site.all)).max(1));
            serving += share * u128::from(site.serving);
            lost += share * u128::from(site.lost);
        }
        lost * 2 > serving
    };
    is_most(&|_| true) || (!view.intents.drains.is_empty() && is_most(&|region| !is_drained(region)))
}

/// Service × region: whether configuration and policy allow some class of the service there.
fn permitted_sites(inputs: &Inputs<'_>) -> Vec<bool> {
    let fleet = inputs.fleet;
    let width = fleet.regions.len();
    let mut regions_by_country: BTreeMap<Jurisdiction, Vec<usize>> = BTreeMap::new();
    for (index, region) in fleet.regions.iter().enumerate() {
        regions_by_country.entry(region.jurisdiction).or_default().push(index);
    }
    let mut permitted = vec![false; fleet.services.len() * width];
    let mut last = None;
    for ((class, country, _), _) in inputs.mask.answers.iter().filter(|(_, answer)| answer.allow) {
        // One kind of move is enough, and the kinds of a pair are adjacent.
        if last == Some((class, country)) {
            continue;
        }
        last = Some((class, country));
        let Some(class) = fleet.classes.get(class.at()).filter(|c| c.permitted.contains(*country)) else { continue };
        for region in regions_by_country.get(country).into_iter().flatten() {
            permitted[class.service.at() * width + region] = true;
        }
    }
    permitted
}

/// What a location's Down would take with it, beyond the endpoints that are Down already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stake {
    Nothing,
    Endpoints,
    /// Endpoints of a service that would lose more than half of its capacity.
    MassFailure,
}

/// The parts of a proposal that may take effect now.
#[derive(Debug)]
pub(super) struct Hold<'a> {
    proposal: &'a Proposal<'a>,
    mass: &'a MassFailure,
    /// By endpoint: it stays Down, or its own Down is admitted.
    is_down: Vec<bool>,
}

impl<'a> Hold<'a> {
    pub(super) fn of(proposal: &'a Proposal<'a>, mass: &'a MassFailure) -> Self {
        let evidence = &proposal.evidence;
        let is_down = proposal.endpoints.iter().map(|proposed| *proposed == Proposed::StaysDown).collect();
        let mut hold = Self { proposal, mass, is_down };
        for &endpoint in proposal.new_downs.iter().filter(|e| evidence.health[**e] == Health::Down) {
            let is_accepted = !mass.includes(evidence.inputs, endpoint)
                || hold.is_beyond_doubt(endpoint, false, evidence.votes[endpoint].outside_region);
            hold.is_down[endpoint] = is_accepted
                && !proposal.is_postponed(endpoint)
                && !proposal.awaits_fleet_reports(endpoint)
                && !proposal.awaits_other_regions(endpoint);
        }
        hold
    }

    /// Whether the votes are nearly unanimous and have waited, and no successful requests contradict them.
    fn is_beyond_doubt(&self, endpoint: usize, is_down: bool, votes: VoteOutcome) -> bool {
        let evidence = &self.proposal.evidence;
        let has_waited = is_down || evidence.inputs.now >= self.proposal.wait_ends(endpoint);
        votes.is_strong() && has_waited && evidence.signals[endpoint].admits_down
    }

    /// The next state of an endpoint whose region is not Down. It is Unknown while its own Down must wait.
    pub(super) fn admitted_step(&self, endpoint: usize) -> Transition {
        let evidence = &self.proposal.evidence;
        let inputs = evidence.inputs;
        if evidence.health[endpoint] == Health::Down && !self.is_down[endpoint] {
            return transition::step(
                &inputs.was(endpoint),
                VoteOutcome::NoQuorum,
                inputs.now,
                inputs.fleet.rules.up_after,
            );
        }
        evidence.step(endpoint)
    }

    /// The verdicts on regions and providers, from the votes that pass the hold.
    pub(super) fn admitted_locations(&self) -> LocationHealth {
        let Proposal { evidence, still_down, locations, new_downs, .. } = self.proposal;
        if new_downs.iter().all(|endpoint| self.is_down[*endpoint]) {
            return locations.clone();
        }
        let fleet = evidence.inputs.fleet;
        let region_of = |endpoint: usize| evidence.region_of(endpoint).at();
        let provider_of = |endpoint: usize| fleet.provider_of(evidence.region_of(endpoint)).at();
        let reported = |endpoint: usize| {
            evidence.visibility.reported_since(fleet, evidence.region_of(endpoint), self.proposal.proposed_at(endpoint))
        };

        let stakes = self.stakes(fleet.regions.len(), region_of, |endpoint| self.is_down[endpoint]);
        let regions = still_down.region_health(evidence, |endpoint| {
            let is_down = self.is_down[endpoint];
            let votes = evidence.votes[endpoint].outside_region;
            self.counts(stakes[region_of(endpoint)], endpoint, is_down, votes, reported(endpoint).outside_region)
        });

        let is_down = |endpoint: usize| self.is_down[endpoint] || regions[region_of(endpoint)] == Health::Down;
        let stakes = self.stakes(fleet.providers.len(), provider_of, is_down);
        let mut admitted = still_down.with_providers(evidence, regions.clone(), |endpoint| {
            let votes = evidence.votes[endpoint].outside_provider;
            let is_reported = reported(endpoint).outside_provider;
            self.counts(stakes[provider_of(endpoint)], endpoint, is_down(endpoint), votes, is_reported)
        });
        // Degraded marks a provider's failure as old, and so shapes the next proposal. The hold must not change that mark.
        for (provider, health) in admitted.providers.iter_mut().enumerate() {
            let was_degraded =
                evidence.inputs.before.providers.get(provider).is_some_and(|was| was.0 == Health::Degraded);
            *health = match (locations.providers[provider], *health) {
                (Health::Down, Health::Degraded) if !was_degraded => Health::Unknown,
                (Health::Degraded, Health::Healthy | Health::Unknown) => Health::Degraded,
                (_, admitted) => admitted,
            };
        }
        admitted
    }

    /// The stake of each of `count` locations.
    fn stakes(
        &self,
        count: usize,
        location_of: impl Fn(usize) -> usize,
        is_down: impl Fn(usize) -> bool,
    ) -> Vec<Stake> {
        let mut stakes = vec![Stake::Nothing; count];
        for &endpoint in self.proposal.new_downs.iter().filter(|endpoint| !is_down(**endpoint)) {
            let is_mass = self.mass.includes(self.proposal.evidence.inputs, endpoint);
            let stake = &mut stakes[location_of(endpoint)];
            *stake = (*stake).max(if is_mass { Stake::MassFailure } else { Stake::Endpoints });
        }
        stakes
    }

    /// Whether the endpoint's `votes` for Down count towards the verdict on a location with this stake.
    fn counts(&self, stake: Stake, endpoint: usize, is_down: bool, votes: VoteOutcome, is_reported: bool) -> bool {
        let is_waiting = self.proposal.is_postponed(endpoint) || self.proposal.awaits_other_regions(endpoint);
        let is_current = is_down || (is_reported && !is_waiting);
        match stake {
            Stake::Nothing => true,
            Stake::Endpoints => is_current,
            Stake::MassFailure => is_current && self.is_beyond_doubt(endpoint, is_down, votes),
        }
    }
}
