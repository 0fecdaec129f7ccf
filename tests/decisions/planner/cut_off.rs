//! Tests when a cut-off prober's votes are ignored, that ignoring them moves no traffic, and when the alarm is raised.

use crate::fixtures::failing_if;
use crate::support::{all_healthy, allow_all, at, dead_providers, payroll, provider, region, vantage, view_of};
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;
use tidegate_planner::health::{HealthAssessment, evaluate};
use tidegate_planner::why;

/// Evaluates `view` on a fleet that was healthy before.
fn evaluate_after_healthy(fleet: &Fleet, view: &Observations) -> HealthAssessment {
    let mask = allow_all(fleet);
    let first = evaluate(fleet, &mask, &all_healthy(fleet, at(0)), &PlannerState::default(), at(0));
    evaluate(fleet, &mask, view, &into_state(first), at(1_000))
}

fn into_state(result: HealthAssessment) -> PlannerState {
    let HealthAssessment { endpoints, regions, providers, recent_downs, cut_off, .. } = result;
    PlannerState { endpoints, regions, providers, recent_downs, cut_off, ..PlannerState::default() }
}

#[test]
fn prober_is_excluded_only_when_broadly_contradicted() {
    let fleet = payroll();
    let (aws, gcp) = (provider(&fleet, "aws"), provider(&fleet, "gcp"));
    let region_of = |e: EndpointIx| fleet.endpoints[e.at()].region;
    let provider_of = |e: EndpointIx| fleet.provider_of(region_of(e));
    let own = region(&fleet, "aws/eu-central-1");
    type SeesFailing<'a> = &'a dyn Fn(usize, EndpointIx) -> bool;
    // Each row gives what each prober reports as failing, and which probers are excluded for it.
    let rows: [(&str, SeesFailing, &[u16]); 8] = [
        ("everything", &|v, _| v == 0, &[0]),
        ("all but its own region", &|v, e| v == 0 && region_of(e) != own, &[0]),
        ("two of one cloud", &|v, _| v < 2, &[0, 1]),
        ("one provider only, which suggests a path failure", &|v, e| v == 0 && provider_of(e) == gcp, &[]),
        ("two thirds of everything", &|v, e| v == 0 && provider_of(e) != aws, &[]),
        ("only targets that really are dead", &|_, e| provider_of(e) != gcp, &[]),
        ("four of eight: no majority either way", &|v, _| v < 4, &[]),
        ("three of eight: five of the other seven contradict each", &|v, _| v < 3, &[0, 1, 2]),
    ];
    for (case, fails, excluded) in rows {
        let result = evaluate_after_healthy(&fleet, &view_of(&fleet, at(1_000), |v, e| failing_if(fails(v.at(), e))));
        let found: Vec<u16> = result.cut_off.iter().map(|c| c.vantage.0).collect();
        assert_eq!(found, excluded, "{case}: {:?}", result.cut_off);
    }
}

/// Two of three clouds fail at once. The first prober to notice counts as cut off only until the others notice too.
#[test]
fn first_prober_to_notice_an_outage_keeps_its_vote() {
    let fleet = payroll();
    let azure = provider(&fleet, "azure");
    let first = vantage(&fleet, "azure-1");
    let lost = |e: EndpointIx| fleet.provider_of(fleet.endpoints[e.at()].region) != azure;
    let result = evaluate_after_healthy(&fleet, &view_of(&fleet, at(1_000), |v, e| failing_if(v == first && lost(e))));
    assert_eq!(result.cut_off.iter().map(|c| c.vantage).collect::<Vec<_>>(), [first]);
    let mut view = view_of(&fleet, at(1_500), |_, e| failing_if(lost(e)));
    for dead in ["aws-1", "aws-2", "gcp-1", "gcp-2"] {
        view.reports[vantage(&fleet, dead).at()] = None;
    }
    let noticed = evaluate(&fleet, &allow_all(&fleet), &view, &into_state(result.clone()), at(1_500));
    assert_eq!(noticed.cut_off, []);
    // A prober that sees everything healthy again really was cut off, and waits out the recovery delay.
    let healthy = evaluate(&fleet, &allow_all(&fleet), &all_healthy(&fleet, at(1_500)), &into_state(result), at(1_500));
    assert_eq!(healthy.cut_off.len(), 1);
}

#[test]
fn cut_off_prober_is_ineligible_and_reported() {
    let fleet = payroll();
    let result = evaluate_after_healthy(&fleet, &view_of(&fleet, at(1_000), |v, _| failing_if(v.0 == 0)));
    assert!(result.endpoints.iter().all(|e| e.health == Health::Healthy));
    let gcp = Subject::Provider(provider(&fleet, "gcp"));
    let verdict = result.verdicts.iter().find(|v| v.subject == gcp).unwrap();
    assert_eq!((verdict.voters, verdict.eligible, verdict.votes[0].kind), (6, 5, VoteKind::CutOff));
    let cut = result.cut_off[0];
    let cause = CutOffCause::Contradicted { failing: 16, targets: 16, providers: 3, others: 6 };
    assert_eq!((cut.vantage, cut.since, cut.cause), (vantage(&fleet, "aws-1"), at(1_000), cause));
    assert_eq!(
        why::cut_off_message(&cut),
        "reports 16 of 16 targets in 3 providers as failing, but 6 or more other probers see them healthy"
    );
    // A prober that reaches too few references is on the same list.
    let mut view = all_healthy(&fleet, at(1_000));
    view.reports[3].as_mut().unwrap().local_health.references_reached = 1;
    let result = evaluate_after_healthy(&fleet, &view);
    assert_eq!(result.cut_off.len(), 1);
    assert_eq!(result.cut_off[0].cause, CutOffCause::References { reached: 1 });
}

/// A cloud dies while a prober elsewhere is cut off. The outage is detected despite the prober's false votes.
#[test]
fn dead_cloud_is_detected_despite_a_cut_off_prober() {
    let fleet = payroll();
    let aws = provider(&fleet, "aws");
    let mut view = dead_providers(&fleet, at(1_000), &[aws]);
    view.reports[2] = Some(crate::support::report(&fleet, VantageIx(2), at(1_000), |_| TargetState::Failing));
    let result = evaluate_after_healthy(&fleet, &view);
    assert_eq!(result.providers[aws.at()].0, Health::Down);
    assert!(result.regions.iter().zip(&fleet.regions).all(|(h, r)| h.0 == Health::Healthy || r.provider == aws));
    // Six of its sixteen targets really are dead, so those votes do not count towards excluding it.
    assert!(result.cut_off.is_empty());
    assert_eq!(result.providers[provider(&fleet, "gcp").at()].0, Health::Healthy);
}

#[test]
fn cut_off_prober_alarms_after_a_minute_and_moves_nothing() {
    let mut w = World::settled(payroll());
    let plan = w.plan().clone();
    let tick = |w: &mut World, cut: bool| {
        let report =
            cut.then(|| crate::support::report(&w.fleet, VantageIx(5), at(w.clock + 500), |_| TargetState::Failing));
        w.try_tick_with(500, |input| input.view.reports[5] = report.or(input.view.reports[5].take()));
        w.output().clone()
    };
    let start = w.clock;
    let alarm = Alarm::CutOff { vantage: VantageIx(5) };
    while w.clock < start + 70_000 {
        let out = tick(&mut w, true);
        let long = w.clock >= start + 500 + 60_000;
        assert_eq!(out.report.alarms.contains(&alarm), long, "{} ms", w.clock - start);
        assert_eq!(out.state.plan.as_ref(), Some(&plan));
        if !long {
            assert!(out.wake.is_some_and(|w| w <= at(start + 60_500)), "it wakes up for the alarm");
        }
    }
    assert_eq!(why::findings(&w.state, &w.fleet)[0].name, "gcp-2");
    // It ends only after the recovery delay, so an intermittent cut is a single finding.
    let up = w.fleet.rules.up_after.0;
    for cut in [false, false, true] {
        assert_eq!(tick(&mut w, cut).state.cut_off.len(), 1);
    }
    let healthy = w.clock + 500;
    while w.clock < healthy + up - 500 {
        let out = tick(&mut w, false);
        assert_eq!((out.state.cut_off.len(), out.wake.is_some_and(|t| t <= at(healthy + up))), (1, true));
    }
    let out = tick(&mut w, false);
    assert!(out.report.alarms.is_empty() && out.state.cut_off.is_empty());
}

fn any_state() -> impl Strategy<Value = TargetState> {
    prop_oneof![1 => Just(TargetState::Unseen), 4 => Just(TargetState::Ok), 1 => Just(TargetState::Slow), 4 => Just(TargetState::Failing)]
}

proptest! {
    /// For any votes: an excluded prober is contradicted on each target by two thirds of the others, and the verdicts
    /// are the same as if it had reported being cut off itself.
    #[test]
    fn prober_is_excluded_only_by_a_quorum(
        votes in prop::collection::vec(any_state(), 8 * 18), blind in prop::collection::btree_set(0_u16..8, 0..4),
    ) {
        let fleet = payroll();
        let reported = |v: VantageIx, e: EndpointIx| {
            if blind.contains(&v.0) { TargetState::Failing } else { votes[v.at() * 18 + e.at()] }
        };
        let view = view_of(&fleet, at(1_000), reported);
        let result = evaluate_after_healthy(&fleet, &view);
        let mut honest = view.clone();
        for cut in &result.cut_off {
            let own_region = fleet.vantages[cut.vantage.at()].region;
            let (mut all, mut against) = (0, 0);
            for (i, endpoint) in fleet.endpoints.iter().enumerate().filter(|(_, e)| e.region != own_region) {
                let e = EndpointIx::from(i);
                all += usize::from(reported(cut.vantage, e) != TargetState::Unseen);
                let others: Vec<VantageIx> = (0..8).map(VantageIx).filter(|v| {
                    *v != cut.vantage && fleet.vantages[v.at()].region != endpoint.region && reported(*v, e) != TargetState::Unseen
                }).collect();
                let healthy = others.iter().filter(|v| reported(**v, e) != TargetState::Failing).count();
                against += usize::from(reported(cut.vantage, e) == TargetState::Failing && healthy * 3 >= others.len() * 2);
            }
            prop_assert!(against * 10 >= all * 8, "{cut:?}: {against} of {all}");
            honest.reports[cut.vantage.at()].as_mut().unwrap().local_health.references_reached = 0;
        }
        let same = evaluate_after_healthy(&fleet, &honest);
        prop_assert_eq!(same.endpoints, result.endpoints);
        prop_assert_eq!(same.regions, result.regions);
        prop_assert_eq!(same.providers, result.providers);
    }
}
