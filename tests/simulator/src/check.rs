//! Invariant checks as pure functions that return a message on violation. They recompute everything from the fleet and
//! share no code with the crates they check.

use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_domain::{
    CutOffProber, CycleInput, CycleOutput, Endpoint, EndpointIx, Fleet, Health, Mono, Plan, ProviderIx, RegionIx,
    ServiceIx, Serving, Subject, TargetState, Vantage, VantageReport, Verdict,
};
use tidegate_store::record::{BlobHash, ChainLink, CommittedPlan, Entry, EntryBody, replay, verify_chain_from};

/// The version of a publication, and the server start that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicationStamp {
    pub generation: u64,
    /// The term of the publishing server.
    pub term: u64,
    /// The term in which the plan was decided.
    pub decided: u64,
    /// The publishing server's incarnation, which increases with each start.
    pub start: u64,
}

/// I2: generations and terms never decrease, each server start has its own term, and a new plan is decided in that
/// term.
pub fn monotonic(last: Option<PublicationStamp>, next: PublicationStamp) -> Result<(), String> {
    let PublicationStamp { generation, term, decided, start } = next;
    let message = format!("I2: generation {generation}, decided under term {decided}, was published under term {term}");
    let Some(last) = last else { return if decided <= term { Ok(()) } else { Err(message) } };
    let term_is_valid = if start == last.start { term == last.term } else { term > last.term };
    let is_new = generation > last.generation;
    let plan_is_valid = if is_new { decided == term } else { (generation, decided) == (last.generation, last.decided) };
    let PublicationStamp { generation, term, .. } = last;
    if term_is_valid && plan_is_valid {
        Ok(())
    } else {
        Err(format!("{message}, after generation {generation} under term {term}"))
    }
}

/// I6: no weight or spill outside the permitted regions, and no route for a group in the wrong jurisdiction.
pub fn permitted(fleet: &Fleet, plan: &Plan) -> Result<(), String> {
    for split in &plan.splits {
        for region in split.weights.iter().map(|w| w.region).chain(split.spill.iter().flatten().copied()) {
            if !fleet.permits(split.class, region) || !fleet.permits_group(split.class, split.group) {
                let (class, region_name) = (fleet.class_name(split.class), &fleet.regions[region.at()].name);
                return Err(format!("I6: {class} at {region_name} for {}", fleet.groups[split.group.at()].name));
            }
        }
    }
    Ok(())
}

/// I14: a class that is routed at a group never loses its routes.
pub fn routes_stay(fleet: &Fleet, before: &Plan, after: &Plan) -> Result<(), String> {
    for old in before.splits.iter().filter(|s| matches!(s.serving, Serving::Routed { .. })) {
        let new = after.split(old.class, old.group);
        let stays = new.is_some_and(|n| matches!(n.serving, Serving::Routed { .. }) && !n.weights.is_empty());
        if !stays {
            let (class, group) = (fleet.class_name(old.class), &fleet.groups[old.group.at()].name);
            return Err(format!("I14: {class} at {group} has no routes any more"));
        }
    }
    Ok(())
}

/// The server's inputs to a verdict: the latest report per vantage, and the time.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// By vantage index.
    pub reports: &'a [Option<VantageReport>],
    /// By the server's clock.
    pub now: Mono,
    /// Services in regions, and single endpoints, where at least half of the recently reported edge requests failed.
    pub failing: &'a BTreeSet<(ServiceIx, RegionIx, Option<EndpointIx>)>,
    /// Probers marked as cut off, whose votes do not count.
    pub cut_off: &'a [CutOffProber],
}

impl Evidence<'_> {
    /// The vantage's report if it may vote: fresh, on this revision, not marked unreliable, and reaching two
    /// networks if the fleet has references.
    fn voter(&self, fleet: &Fleet, vantage: usize) -> Option<&VantageReport> {
        let fresh =
            |r: &&VantageReport| self.now <= r.arrived + fleet.rules.report_max_age && r.revision == fleet.revision;
        let fit = |r: &&VantageReport| {
            let health = r.local_health;
            (fleet.references.is_empty() || health.references_reached >= 2 && health.reference_networks >= 2)
                && !health.unreliable
        };
        let connected = |r: &&VantageReport| !self.cut_off.iter().any(|c| c.vantage == r.vantage);
        self.reports.get(vantage)?.as_ref().filter(fresh).filter(fit).filter(connected)
    }

    /// The vantage's vote on a target. Without references, one that reaches no other provider cannot vote against it.
    fn vote(&self, fleet: &Fleet, vantage: usize, target: usize) -> Option<TargetState> {
        let (report, own) = (self.voter(fleet, vantage)?, fleet.provider_of(fleet.vantages[vantage].region));
        let state = report.targets.get(target).copied().unwrap_or_default();
        let responds_elsewhere = |(endpoint, state): (&Endpoint, &TargetState)| {
            fleet.provider_of(endpoint.region) != own && !matches!(state, TargetState::Unseen | TargetState::Failing)
        };
        let is_isolated =
            fleet.references.is_empty() && !fleet.endpoints.iter().zip(&report.targets).any(responds_elsewhere);
        (state == TargetState::Ok || !is_isolated).then_some(state)
    }

    /// Whether all votes see the endpoint fail, one of them from its own region, and they are at least two and half of
    /// its probers.
    fn fails_unanimously(&self, fleet: &Fleet, endpoint: usize, probers: &[usize]) -> bool {
        let vote = |v: &usize| Some((fleet.vantages[*v].region, self.vote(fleet, *v, endpoint)?));
        let votes: Vec<(RegionIx, TargetState)> = probers.iter().filter_map(vote).collect();
        votes.len() >= probers.len().div_ceil(2).max(2)
            && votes.iter().all(|(_, state)| *state == TargetState::Failing)
            && votes.iter().any(|(region, _)| *region == fleet.endpoints[endpoint].region)
    }

    /// Whether the endpoint is failing unanimously or by quorum. For a quorum, half of the `outside` vantages that probe
    /// its region must be eligible, and two thirds of those, from two providers, must see it fail. Where only some
    /// vantages probe it, half of all `outside` vantages must also be eligible.
    fn seen_failing(&self, fleet: &Fleet, endpoint: usize, outside: &impl Fn(&Vantage) -> bool) -> bool {
        let probers = self.probers_of(fleet, fleet.endpoints[endpoint].region);
        (probers.len() == fleet.vantages.len() || self.has_fleet_quorum(fleet, outside))
            && (self.probers_see_failing(fleet, endpoint, &probers, outside)
                || self.fails_unanimously(fleet, endpoint, &probers))
    }

    /// Whether half of all configured vantages `outside` may vote.
    fn has_fleet_quorum(&self, fleet: &Fleet, outside: &impl Fn(&Vantage) -> bool) -> bool {
        let all: Vec<usize> = (0..fleet.vantages.len()).filter(|v| outside(&fleet.vantages[*v])).collect();
        all.iter().filter(|v| self.voter(fleet, **v).is_some()).count() * 2 >= all.len()
    }

    fn probers_see_failing(
        &self,
        fleet: &Fleet,
        target: usize,
        probers: &[usize],
        outside: &impl Fn(&Vantage) -> bool,
    ) -> bool {
        let (mut voters, mut eligible, mut agree, mut providers) = (0, 0, 0, BTreeSet::new());
        for v in probers.iter().filter(|v| outside(&fleet.vantages[**v])) {
            voters += 1;
            let Some(state) = self.vote(fleet, *v, target) else { continue };
            eligible += 1;
            if state == TargetState::Failing {
                agree += 1;
                providers.insert(fleet.provider_of(fleet.vantages[*v].region));
            }
        }
        eligible * 2 >= voters && agree * 3 >= eligible * 2 && providers.len() >= 2
    }

    /// Whether 60 % of the region's sampled endpoints fail, across two services if it has that many.
    fn region_fails(fleet: &Fleet, region: RegionIx, fails: impl Fn(usize) -> bool) -> bool {
        let counts = |e: &usize| fleet.endpoints[*e].region == region && !fleet.probing.is_swept((*e).into());
        let endpoints = (0..fleet.endpoints.len()).filter(counts);
        let (mut total, mut failing, mut services, mut failing_services) = (0, 0, BTreeSet::new(), BTreeSet::new());
        for endpoint in endpoints {
            total += 1;
            services.insert(fleet.endpoints[endpoint].service);
            if fails(endpoint) {
                failing += 1;
                failing_services.insert(fleet.endpoints[endpoint].service);
            }
        }
        total > 0 && failing * 10 >= total * 6 && failing_services.len() >= services.len().min(2)
    }

    fn provider_fails(&self, fleet: &Fleet, provider: ProviderIx) -> bool {
        let outside = |v: &Vantage| fleet.provider_of(v.region) != provider;
        let serving: BTreeSet<RegionIx> =
            fleet.endpoints.iter().map(|e| e.region).filter(|r| fleet.provider_of(*r) == provider).collect();
        let has_quorum = |region: &&RegionIx| {
            let probers = self.probers_of(fleet, **region);
            Self::region_fails(fleet, **region, |e| self.probers_see_failing(fleet, e, &probers, &outside))
        };
        let bad = serving.iter().filter(has_quorum).count();
        self.has_fleet_quorum(fleet, &outside) && (bad >= 2 || (bad > 0 && bad == serving.len()))
    }
}

/// I15: every Down verdict meets the quorum rule, recomputed from the reports: a quorum of the region's probers, with
/// half of the whole fleet reporting. With up to nine vantages these are the same rule. Regions and endpoints are also
/// down if their provider or region is, and an endpoint is down if it or its service there fails the edges' requests.
pub fn meets_quorum(fleet: &Fleet, verdict: &Verdict, evidence: Evidence<'_>) -> Result<(), String> {
    if verdict.health != Health::Down {
        return Ok(());
    }
    let region_fails = |region: RegionIx| {
        let outside = |v: &Vantage| v.region != region;
        Evidence::region_fails(fleet, region, |e| evidence.seen_failing(fleet, e, &outside))
            || evidence.provider_fails(fleet, fleet.provider_of(region))
    };
    let supported = match verdict.subject {
        Subject::Provider(p) => evidence.provider_fails(fleet, p),
        Subject::Region(r) => region_fails(r),
        Subject::Endpoint(e) => {
            let Endpoint { service, region, .. } = fleet.endpoints[e.at()];
            let outside = |v: &Vantage| v.region != region;
            evidence.failing.contains(&(service, region, None))
                || evidence.failing.contains(&(service, region, Some(e)))
                || evidence.seen_failing(fleet, e.at(), &outside)
                || region_fails(region)
        }
    };
    let name = fleet.subject_name(verdict.subject);
    if supported { Ok(()) } else { Err(format!("I15: {name} was declared down, but the reports do not support it")) }
}

/// I11: the published plan is the committed plan, in the form that proxies enforce.
pub fn is_committed(committed: Option<&CommittedPlan>, generation: u64, plan: &Plan) -> Result<(), String> {
    match committed {
        Some(c) if c.generation == generation && *Arc::new(c.plan.clone()).enforced() == *plan => Ok(()),
        _ => Err(format!("I11: generation {generation} was published and is not what is committed")),
    }
}

/// I12: the journal is one chain up to `end`, and `run` replays every decision to the recorded bytes. Returns the
/// number of decisions.
pub fn replays(
    entries: &[Entry],
    end: ChainLink,
    blob: impl Fn(BlobHash) -> Option<Vec<u8>>,
    run: impl Fn(&CycleInput) -> CycleOutput,
) -> Result<u64, String> {
    let last = verify_chain_from(ChainLink::default(), entries).map_err(|e| format!("I12: {e}"))?;
    if last != end {
        return Err(format!("I12: the chain ends at {}, the head says {}", last.sequence, end.sequence));
    }
    let mut count = 0;
    for entry in entries {
        let EntryBody::Decision(decision) = &entry.body else { continue };
        let outcome = replay(decision, &blob, tidegate_planner::VERSION, &run).map_err(|e| format!("I12: {e}"))?;
        if !outcome.same {
            return Err(format!("I12: decision {} replays to other bytes", decision.id));
        }
        count += 1;
    }
    Ok(count)
}

pub mod answers;
mod detour;
pub mod limits;
pub mod paced;
pub mod terms;
#[cfg(test)]
mod tests;
pub mod undo;
pub(crate) mod voters;
