//! Contingency planning: computes and checks the plan for an outage before it happens.
//!
//! A loss includes the edges that declare a `region` there. Other edges are assumed to survive.

use super::clients;
use super::gap::{DeclaredGap, Gap, GapKind};
use crate::capacity;
use crate::context::PlanQuery;
use crate::context::pods::Assume;
use crate::cycle::{decide, plan_traffic};
use crate::health::{self, HealthAssessment};
use crate::lint;
use crate::why;
use std::borrow::Cow;
use std::sync::Arc;
use tidegate_domain::{
    Alarm, Backends, ClassIx, CycleInput, CycleOutput, CycleReport, EndpointHealth, Fleet, Health, Mono, Plan,
    PlannerState, PodStart, PolicyMask, RegionIx, Subject,
};

/// One outage and its plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contingency {
    /// The subjects that fail, all at the same time.
    pub lost: Vec<Subject>,
    /// The resulting plan, or `None` if the linter rejected it.
    pub plan: Option<Plan>,
    pub report: CycleReport,
    /// Describes what would not be served, or why there is no plan. Empty if the outage is covered.
    pub gaps: Vec<Gap>,
    /// The pods that would have to start. `plan` is the one that follows once they are ready.
    pub starts: Vec<PodStart>,
}

/// The loss of each provider and of each region that has endpoints, edges or DNS servers.
#[must_use]
pub fn single_losses(fleet: &Fleet) -> Vec<Vec<Subject>> {
    let mut has_endpoints = vec![false; fleet.regions.len()];
    for endpoint in &fleet.endpoints {
        has_endpoints[endpoint.region.at()] = true;
    }
    let is_used = |region: RegionIx| has_endpoints[region.at()] || clients::hosts_ingress(fleet, region);
    let used: Vec<usize> = (0..fleet.regions.len()).filter(|r| is_used((*r).into())).collect();
    let providers = (0..fleet.providers.len()).filter(|p| used.iter().any(|r| fleet.regions[*r].provider.at() == *p));
    let providers = providers.map(|p| vec![Subject::Provider(p.into())]);
    providers.chain(used.iter().map(|r| vec![Subject::Region((*r).into())])).collect()
}

/// Plans each outage as the safety tier would, starting from the layout of a healthy fleet, and checks the plan.
#[must_use]
pub fn contingencies(fleet: &Fleet, mask: &PolicyMask, losses: &[Vec<Subject>]) -> Vec<Contingency> {
    let now = Mono(1 << 50);
    let fleet = Arc::new(fleet.clone());
    let mask = Arc::new(mask.clone());
    let view = capacity::assumed_view(&fleet, None);
    let mut input = CycleInput { fleet, mask, state: PlannerState::default(), view, now };
    // The first plan starts the pods, the second gives them traffic, and the third adds the standby that waited for them.
    let rounds = if input.fleet.kubernetes.pools.is_empty() { 1 } else { 3 };
    for _ in 0..rounds {
        input.state = plan(&input, &assumed_verdicts(&input, &[])).state;
        input.view = capacity::assumed_view(&input.fleet, input.state.plan.as_ref());
    }
    losses.iter().map(|lost| contingency(&input, assumed_verdicts(&input, lost), lost)).collect()
}

/// Finds each single provider or region outage for which no plan serves all traffic.
#[must_use]
pub fn declared_gaps(fleet: &Fleet, mask: &PolicyMask) -> Vec<DeclaredGap> {
    let outages = contingencies(fleet, mask, &single_losses(fleet));
    let mut declared = Vec::new();
    for outage in outages.iter().filter(|outage| !outage.gaps.is_empty()) {
        let lost: Vec<String> = outage.lost.iter().map(|subject| fleet.subject_name(*subject)).collect();
        let location = lost.join(" and ");
        let message = format!("if {location} fails, {}", Gap::messages(&outage.gaps).join("; "));
        declared.push(DeclaredGap { location, message });
    }
    declared
}

/// The messages of [`declared_gaps`].
#[must_use]
pub fn gaps(fleet: &Fleet, mask: &PolicyMask) -> Vec<String> {
    declared_gaps(fleet, mask).into_iter().map(|gap| gap.message).collect()
}

/// The plan that would follow immediately if all of `lost` failed now with certainty. It starts from the current
/// drains, shares, verdicts and measured demand, and is linted like any other plan.
#[must_use]
pub fn what_if(input: &CycleInput, lost: &[Subject]) -> Contingency {
    let CycleInput { fleet, mask, state, view, now } = input;
    let assessment = health::evaluate(fleet, mask, view, state, *now).with_down(fleet, lost, *now);
    contingency(input, assessment, lost)
}

/// The result of [`what_if`] for each of these losses, in their order. Health is evaluated once for all of them.
pub fn what_if_each(input: &CycleInput, losses: &[Vec<Subject>]) -> impl Iterator<Item = Contingency> {
    let assessment = health::evaluate(&input.fleet, &input.mask, &input.view, &input.state, input.now);
    losses.iter().map(move |lost| contingency(input, assessment.clone().with_down(&input.fleet, lost, input.now), lost))
}

/// Runs a hypothetical cycle in which `lost` are down and all other verdicts stay as in `input.state`. The result must
/// never be acted on.
#[must_use]
pub fn simulate_cycle(input: &CycleInput, lost: &[Subject]) -> CycleOutput {
    let CycleInput { fleet, state, now, .. } = input;
    let mut assessment = HealthAssessment::from_state(state);
    assessment.endpoints.resize(fleet.endpoints.len(), EndpointHealth::default());
    assessment.regions.resize(fleet.regions.len(), Default::default());
    plan_traffic(PlanQuery::new(input, &assessment.with_down(fleet, lost, *now), Assume::PodsStarted))
}

fn plan(input: &CycleInput, assessment: &HealthAssessment) -> CycleOutput {
    decide(PlanQuery::new(input, assessment, Assume::ReadyPods))
}

/// Plans the loss. Where pods must start, plans it again with those pods ready.
fn contingency(input: &CycleInput, mut assessment: HealthAssessment, lost: &[Subject]) -> Contingency {
    let fleet = &input.fleet;
    let mut input = Cow::Borrowed(input);
    let is_lost = |region: RegionIx| health::is_region_within(fleet, region, lost);
    // The proxies of a lost edge report no more load.
    for (index, edge) in fleet.ingress.edges.iter().enumerate() {
        if edge.region.is_some_and(is_lost) {
            let lost_group = fleet.group_of(index.into());
            input.to_mut().view.measured_load.retain(|(_, group, _)| Some(*group) != lost_group);
        }
    }
    for (pool, _) in fleet.pools().filter(|(pool, _)| is_lost(fleet.cluster_of(*pool).region)) {
        if let Some(observed) = input.to_mut().view.pods.pools.get_mut(pool.at()) {
            observed.fresh = false;
        }
    }
    let mut output = plan(&input, &assessment);
    let starts = capacity::pod_starts(fleet, &input.view, &output);
    if !starts.is_empty() {
        if let (Some(before), Some(after)) = (&mut input.to_mut().state.plan, output.state.plan) {
            before.replicas = after.replicas;
        }
        for start in &starts {
            let observed = &mut input.to_mut().view.pods.pools[start.pool.at()];
            observed.ready = start.ready + start.pods;
            observed.has_address = true;
            let Some(endpoint) = fleet.kubernetes.pools[start.pool.at()].endpoint else { continue };
            assessment.endpoints[endpoint.at()].health = Health::Healthy;
            if let Some(idle) = assessment.idle.get_mut(start.pool.at()) {
                *idle = false;
            }
        }
        assessment.update_unservable_classes(fleet);
        output = plan(&input, &assessment);
    }
    let violations = lint::check(&input, &output);
    let mut gaps: Vec<Gap> =
        violations.iter().map(|violation| Gap { kind: GapKind::Violation, message: violation.to_string() }).collect();
    // Cluster and workload problems are reported separately. Here they show up as shedding.
    let relevant = |a: &&Alarm| {
        !matches!(a, Alarm::LongUnknown { .. } | Alarm::ClusterUnreachable { .. } | Alarm::Workload { .. })
    };
    // A dead edge is a gap only if its clients stay, which `clients::gaps` finds out.
    let is_about_edges = |a: &Alarm| matches!(a, Alarm::EdgeDown { .. } | Alarm::NameFailsOpen { .. });
    let alarms = output.report.alarms.iter().filter(relevant).filter(|a| !is_about_edges(a));
    let is_accepted = |alarm: &Alarm| match alarm {
        Alarm::AllDown { class } | Alarm::Shedding { class, .. } => fleet.accepts_loss(&[*class], is_lost),
        _ => false,
    };
    for alarm in alarms.filter(|alarm| !is_accepted(alarm)) {
        let message = why::gap_message(alarm, fleet, &output.report, lost);
        gaps.push(Gap { kind: GapKind::Alarm(alarm.clone()), message });
    }
    gaps.extend(clients::gaps(&input, &output, lost));
    gaps.extend(capacity::late(fleet, &starts).into_iter().map(|message| Gap { kind: GapKind::LatePods, message }));
    let plan = if violations.is_empty() { output.state.plan } else { None };
    Contingency { lost: lost.to_vec(), plan, report: output.report, gaps, starts }
}

/// The verdicts of a fleet in which `lost` are down and all else is healthy.
fn assumed_verdicts(input: &CycleInput, lost: &[Subject]) -> HealthAssessment {
    let CycleInput { fleet, mask, now, .. } = input;
    let now = *now;
    let assumed = |e: usize| if health::is_within(fleet, e.into(), lost) { Health::Down } else { Health::Healthy };
    let healths: Vec<Health> = (0..fleet.endpoints.len()).map(assumed).collect();
    let endpoint = |h: &Health| EndpointHealth { health: *h, since: now, ..EndpointHealth::default() };
    let backends = Backends::of(fleet);
    let regions = fleet.regions.len();
    // Backend × region.
    let mut has_healthy = vec![false; backends.count() * regions];
    for (i, e, backend) in backends.members(fleet) {
        has_healthy[backend * regions + e.region.at()] |= healths[i] == Health::Healthy;
    }
    let alive = |c: ClassIx, r: RegionIx| has_healthy[backends.of_class(c) * regions + r.at()];
    let allowed = |c: ClassIx, r: RegionIx| {
        let jurisdiction = fleet.regions[r.at()].jurisdiction;
        fleet.permits(c, r) && tidegate_domain::MoveKind::ALL.iter().any(|k| mask.allows(c, jurisdiction, *k))
    };
    let can_serve = |c: ClassIx| (0..fleet.regions.len()).map(RegionIx::from).any(|r| allowed(c, r) && alive(c, r));
    // A region or provider is Unknown without endpoints, and Healthy with a healthy one.
    let mut region_verdicts = vec![(Health::Unknown, now); regions];
    let mut provider_verdicts = vec![(Health::Unknown, now); fleet.providers.len()];
    for (e, own) in fleet.endpoints.iter().zip(&healths) {
        let provider = fleet.provider_of(e.region);
        for (health, _) in [&mut region_verdicts[e.region.at()], &mut provider_verdicts[provider.at()]] {
            if *health != Health::Healthy {
                *health = *own;
            }
        }
    }
    let mut edge_targets = vec![endpoint(&Health::Healthy); fleet.ingress.target_count()];
    health::mark_lost_edges(fleet, &mut edge_targets, lost, now);
    HealthAssessment {
        edge_targets,
        endpoints: healths.iter().map(endpoint).collect(),
        regions: region_verdicts,
        providers: provider_verdicts,
        all_down: (0..fleet.classes.len()).map(ClassIx::from).filter(|c| !can_serve(*c)).collect(),
        ..HealthAssessment::default()
    }
}
