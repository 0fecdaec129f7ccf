//! Scenario tests of the planner's guarantees.

use crate::fixtures::{paused_until, shed_bps};
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::*;

fn reasons<'a>(w: &'a World, class_name: &str, group_name: &str, location: &str) -> &'a RegionReport {
    let region = region(&w.fleet, location);
    w.split_report(class_name, group_name).regions.iter().find(|entry| entry.region == region).unwrap()
}

fn preview(w: &World, drain: &Drain) -> Result<DrainPreview, DrainError> {
    drain_check(&w.fleet, &w.mask, &w.state, &w.input().view, drain, at(w.clock))
}

#[test]
fn first_plan_is_immediate_and_stable() {
    let mut w = World::new(payroll());
    let first = w.tick(500).clone();
    assert!(first.state.plan.is_some());
    w.run(60_000);
    assert_eq!(w.plan().splits, first.state.plan.unwrap().splits);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 6000);
    assert!(w.report().alarms.is_empty(), "{:?}", w.report().alarms);
}

#[test]
fn repeated_cycle_changes_nothing() {
    let mut w = World::settled(payroll());
    w.kill("aws");
    for ms in [500, 500, 500, 500, 500, 500, 500, 500, 10_000, 500] {
        w.tick(ms);
        let mut again = w.input();
        again.now = at(w.clock);
        let output = cycle(&again);
        assert_eq!(output.state.plan, w.state.plan, "at {}", w.clock);
        assert!(output.report.moves.is_empty());
    }
}

#[test]
fn an_outage_moves_at_once_and_within_the_permitted_set() {
    let mut w = World::settled(payroll());
    w.kill("aws");
    w.run(6_000);
    for (c, g) in [("eu", "edge-de"), ("us-ca", "edge-us"), ("us", "edge-de"), ("open", "edge-us")] {
        assert_eq!(w.provider_share(&format!("payroll/{c}"), g, "aws"), 0, "{c} at {g}");
    }
    assert_eq!(w.share("payroll/eu", "edge-de", "gcp/europe-west1"), 0);
    assert!(w.state.returning.contains(&region(&w.fleet, "aws/eu-central-1")));
    let why = reasons(&w, "payroll/eu", "edge-de", "aws/eu-central-1");
    assert!(matches!(why.reasons[0], Reason::Unfit { health: Health::Down, .. }), "{why:?}");
}

#[test]
fn failback_waits_for_dwell_time_and_ramps() {
    let mut fleet = payroll();
    fleet.rules.min_dwell = Millis(80_000);
    let mut w = World::settled(fleet);
    let before = w.plan().splits.clone();
    w.kill("aws");
    let died = w.clock;
    w.run(68_000);
    w.dead.clear();
    let mut steps = Vec::new();
    while w.clock < died + 180_000 {
        w.tick(500);
        let c = class(&w.fleet, "payroll/eu");
        let moves = w.report().moves.iter().filter(|m| m.class == c);
        for m in moves {
            let message = why::move_message(m, &w.fleet);
            assert!(message.ends_with("aws/eu-central-1 is healthy and may receive traffic again"), "{message}");
            steps.push((w.clock, m.kind, m.share.get()));
        }
    }
    assert!(steps.iter().all(|s| s.1 == MoveKind::Economic && s.2 <= 3400), "{steps:?}");
    assert_eq!(steps.len(), 2, "{steps:?}");
    assert!(steps[0].0 - died >= 80_000 && steps[1].0 - steps[0].0 >= 10_000);
    assert_eq!(w.plan().splits.len(), before.len());
    for (now, then) in w.plan().splits.iter().zip(&before) {
        assert_eq!(now.weights, then.weights, "{} {:?}", w.fleet.class_name(now.class), now.group);
    }
    assert!(w.state.returning.is_empty(), "{:?}", w.state.returning);
}

#[test]
fn a_drain_of_sixty_per_cent_takes_two_steps() {
    let mut w = World::settled(payroll());
    let aws = Scope::Provider(provider(&w.fleet, "aws"));
    let drain = w.drain(1, aws);
    w.intents.drains.clear();
    let preview = preview(&w, &drain).unwrap();
    w.intents.drains.push(drain);
    let mut steps_taken = Vec::new();
    for _ in 0..60 {
        w.tick(500);
        let c = class(&w.fleet, "payroll/eu");
        steps_taken.extend(w.report().moves.iter().filter(|m| m.class == c).map(|m| m.share.get()));
    }
    assert_eq!(steps_taken, [3400, 2600]);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 0);
    assert_eq!(preview.steps.len(), 2);
    assert_eq!(preview.steps[1].after, Millis(10_000));
    assert_eq!(preview.plan.splits, w.plan().splits);
    let why = reasons(&w, "payroll/eu", "edge-de", "aws/eu-central-1");
    assert_eq!(why.reasons[0], Reason::Drained { id: 1 });
    // A restore returns the traffic in the same steps, without waiting for the dwell time.
    w.intents.drains.clear();
    w.intents.restores.push(Restore { scope: aws, service: None, at: w.wall() });
    w.run(30_000);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 6000);
}

#[test]
fn a_drain_that_leaves_nothing_is_refused() {
    let mut w = World::settled(payroll());
    let aws = Scope::Provider(provider(&w.fleet, "aws"));
    for (i, cloud) in ["azure", "gcp"].into_iter().enumerate() {
        w.drain(i as u64 + 1, Scope::Provider(provider(&w.fleet, cloud)));
    }
    let drain = w.drain(3, aws);
    w.intents.drains.pop();
    let refused = preview(&w, &drain);
    assert!(matches!(refused, Err(DrainError::NoRegionLeft { .. })), "{refused:?}");
    // A drain in a freeze window is refused too.
    w.intents.drains.clear();
    let (from, until) = (w.wall(), w.wall() + Millis(60_000));
    w.fleet.rules.freeze.push(FreezeWindow { from, until, reason: "payday".to_owned() });
    let refused = preview(&w, &drain);
    assert!(matches!(refused, Err(DrainError::Held { .. })), "{refused:?}");
}

#[test]
fn drain_without_verdicts_is_refused_as_health_unknown() {
    let mut w = World::settled(payroll());
    let drain = w.drain(1, Scope::Provider(provider(&w.fleet, "aws")));
    w.intents.drains.clear();
    w.clock += 10_000;
    let mut input = w.input();
    input.view.reports.iter_mut().for_each(|r| *r = None);
    w.state = cycle(&input).state;
    let refused = drain_check(&w.fleet, &w.mask, &w.state, &input.view, &drain, input.now).unwrap_err();
    assert!(matches!(refused, DrainError::HealthUnknown { .. }), "{refused:?}");
    let message = refused.to_string();
    assert!(message.contains("known to be healthy") && message.contains("probers"), "{message}");
    assert!(!message.contains("restore"), "nothing is drained: {message}");
}

#[test]
fn a_drain_that_survivors_cannot_hold_is_refused() {
    let mut w = World::settled(payroll());
    let (eu, de) = (class(&w.fleet, "payroll/eu"), group(&w.fleet, "edge-de"));
    w.demand = vec![(eu, de, rps(1500))];
    w.run(60_000);
    let drain = w.drain(3, Scope::Provider(provider(&w.fleet, "aws")));
    w.intents.drains.clear();
    let refused = preview(&w, &drain);
    assert!(matches!(refused, Err(DrainError::DoesNotFit { .. })), "{refused:?}");
}

#[test]
fn overload_after_outage_sheds_only_the_low_priority_class() {
    let mut w = World::settled(payroll());
    let groups = ["edge-de", "edge-us"].map(|g| group(&w.fleet, g));
    let low = class(&w.fleet, "payroll/open");
    w.demand = groups.map(|g| (low, g, rps(1700))).to_vec();
    w.run(20_000);
    assert!(w.report().alarms.is_empty(), "{:?}", w.report().alarms);
    w.kill("aws");
    w.run(10_000);
    let shed: Vec<ClassIx> = w.plan().splits.iter().filter(|s| shed_bps(s) > 0).map(|s| s.class).collect();
    assert!(!shed.is_empty() && shed.iter().all(|c| *c == low), "{:?}", w.report().alarms);
    w.run(60_000);
}

#[test]
fn group_is_refused_and_served_again_when_only_its_own_country_changes_status() {
    let mut w = World::settled(payroll());
    let permitted = w.fleet.groups[0].jurisdiction;
    for (country, is_refused) in [(w.fleet.groups[1].jurisdiction, true), (permitted, false)] {
        w.fleet.groups[0].jurisdiction = country;
        assert_eq!(w.try_tick(500), []);
        assert_eq!(w.split("payroll/eu", "edge-de").weights.is_empty(), is_refused);
    }
}

#[test]
fn group_outside_the_permitted_set_is_refused() {
    let w = World::settled(payroll());
    assert_eq!(w.split("payroll/us-ca", "edge-de").serving, Serving::WrongJurisdiction);
    assert!(w.split("payroll/us-ca", "edge-de").weights.is_empty());
    assert!(matches!(w.split("payroll/us-ca", "edge-us").serving, Serving::Routed { .. }));
}

#[test]
fn free_region_gets_a_class_only_if_permitted() {
    let mut fleet = payroll();
    let belgium = region(&fleet, "gcp/europe-west1");
    fleet.regions[belgium.at()].cost_per_million = PicoDollars(0);
    let mut w = World::settled(fleet.clone());
    w.kill("aws");
    w.run(60_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "gcp/europe-west1"), 0);
    assert!(w.share("payroll/open", "edge-de", "gcp/europe-west1") > 0, "Belgium serves its own class");
    let why = reasons(&w, "payroll/eu", "edge-de", "gcp/europe-west1");
    assert_eq!(why.disposition, Disposition::Excluded);
    assert!(matches!(why.reasons[0], Reason::NotPermitted { .. }));
    // Control: with Belgium permitted, the class does go there.
    let eu = class(&fleet, "payroll/eu");
    fleet.classes[eu.at()].permitted = only(&["DE", "NL", "BE"]);
    let w = World::settled(fleet);
    assert!(w.share("payroll/eu", "edge-de", "gcp/europe-west1") > 0);
}

#[test]
fn policy_denial_affects_only_its_class() {
    let mut w = World::new(payroll());
    let eu = class(&w.fleet, "payroll/eu");
    for ((c, jurisdiction, _), answer) in &mut w.mask.answers {
        if *c == eu && jurisdiction.as_str() == "NL" {
            *answer = PolicyAnswer { allow: false, reason: "not there".to_owned() };
        }
    }
    w.run(7_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 10_000);
    assert!(w.share("payroll/us", "edge-de", "azure/westeurope") > 0);
    w.mask.answers.retain(|(c, _, _), _| *c != eu);
    w.tick(500);
    assert_eq!(w.split("payroll/eu", "edge-de").serving, Serving::NoRegion);
    assert!(w.report().alarms.contains(&Alarm::NoRegion { class: eu }));
}

#[test]
fn all_down_keeps_the_weights_from_before() {
    let mut w = World::settled(payroll());
    let before = w.weights();
    for cloud in ["aws", "azure", "gcp"] {
        w.kill(cloud);
    }
    // All probers stay alive, so this is a misconfigured health check rather than a real outage.
    let mut alarmed = false;
    for _ in 0..40 {
        let output = w.tick_seeing(500, |_, _| TargetState::Failing);
        alarmed |= output.report.alarms.iter().any(|a| matches!(a, Alarm::AllDown { .. }));
        assert_eq!(w.weights(), before, "at {}", w.clock);
    }
    assert!(alarmed);
}

/// Two clouds are dead and the third has taken over. When it becomes Unknown, no traffic returns to the dead ones.
#[test]
fn unknown_region_keeps_traffic_taken_from_dead_ones() {
    let mut w = World::settled(payroll());
    w.kill("azure");
    w.kill("gcp");
    w.run(10_000);
    let (aws, fleet) = (provider(&w.fleet, "aws"), w.fleet.clone());
    let on_aws = |w: &World| w.provider_share("payroll/eu", "edge-de", "aws");
    assert_eq!(on_aws(&w), 10_000);
    let see = |w: &mut World, aws_is: TargetState| {
        let sees = |e: &Endpoint| if fleet.provider_of(e.region) == aws { aws_is } else { TargetState::Failing };
        let output = w.tick_seeing(500, |_, e| sees(e));
        output.report.alarms.iter().any(|a| matches!(a, Alarm::AllDown { .. }))
    };
    for _ in 0..10 {
        assert!(!see(&mut w, TargetState::Unseen), "nothing is known to fail where the traffic is");
        assert_eq!(on_aws(&w), 10_000, "at {}", w.clock);
    }
    for _ in 0..4 {
        see(&mut w, TargetState::Failing);
    }
    assert!(on_aws(&w) < 10_000, "once it is known to be down, the earlier weights apply");
}

#[test]
fn silent_probers_raise_long_unknown_and_never_all_down() {
    let mut w = World::settled(payroll());
    let before = w.plan().clone();
    for ms in (5_000..=70_000).step_by(5_000) {
        let alarms = &w.tick_with(5_000, |input| input.view.reports.fill(None)).report.alarms;
        assert!(alarms.iter().all(|a| matches!(a, Alarm::LongUnknown { .. })), "{alarms:?}");
        assert_eq!(alarms.is_empty(), ms <= 60_000);
        assert_eq!(*w.plan(), before, "unknown holds the plan");
    }
    w.run(1_000);
    assert_eq!(w.report().alarms, []);
}

#[test]
fn paused_automation_holds_weights_and_reports_why() {
    let mut w = World::settled(payroll());
    let before = w.share("payroll/eu", "edge-de", "aws/eu-central-1");
    w.intents.automation.safety = paused_until(None);
    w.kill("aws");
    w.run(10_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), before);
    let why = reasons(&w, "payroll/eu", "edge-de", "aws/eu-central-1");
    assert!(why.reasons.contains(&Reason::AutomationPaused { kind: MoveKind::Safety }), "{why:?}");
    w.intents.automation.safety = AutomationSwitch::On;
    w.run(1_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0);
}

#[test]
fn gap_names_the_surviving_regions_that_cannot_take_over() {
    let fleet = payroll();
    let eu = class(&fleet, "payroll/eu");
    let entry = |location: &str, reasons: Vec<Reason>| RegionReport {
        region: region(&fleet, location),
        disposition: Disposition::Idle,
        reasons: reasons.into(),
    };
    let down = Reason::Unfit { subject: Subject::Provider(provider(&fleet, "gcp")), health: Health::Down };
    let forbidden = Reason::NotPermitted { jurisdiction: Jurisdiction::new("US").unwrap() };
    let regions = vec![
        entry("aws/eu-central-1", vec![Reason::AllDownHeld]),
        entry("azure/westeurope", vec![Reason::Drained { id: 7 }]),
        entry("gcp/europe-west4", vec![Reason::AllDownHeld, down]),
        entry("gcp/us-east4", vec![forbidden]),
    ];
    let splits = vec![SplitReport { class: eu, group: GroupIx(0), regions, waits: Vec::new() }];
    let report =
        CycleReport { splits, moves: Vec::new(), alarms: Vec::new(), pools: Vec::new(), name_waits: Vec::new() };
    let gap = |lost: &[&str]| {
        let lost: Vec<Subject> = lost.iter().map(|name| Subject::Provider(provider(&fleet, name))).collect();
        why::gap_message(&Alarm::AllDown { class: eu }, &fleet, &report, &lost)
    };
    let one_left = "payroll/eu has nowhere to go: its only other region, gcp/europe-west4, is down";
    assert_eq!(gap(&["aws", "azure"]), one_left);
    let two_left = "of its 2 other regions, azure/westeurope is drained, gcp/europe-west4 is down";
    assert_eq!(gap(&["aws"]), format!("payroll/eu has nowhere to go: {two_left}"));
}

#[test]
fn contingencies_cover_every_single_loss() {
    let fleet = payroll();
    let losses = single_losses(&fleet);
    assert_eq!(losses.len(), 3 + 9);
    for c in contingencies(&fleet, &allow_all(&fleet), &losses) {
        assert!(c.plan.is_some() && c.gaps.is_empty(), "{:?}: {:?}", c.lost, c.gaps);
    }
    let all: Vec<Subject> = (0..3_usize).map(|p| Subject::Provider(p.into())).collect();
    let two = &all[1..];
    let found = contingencies(&fleet, &allow_all(&fleet), &[two.to_vec(), all.clone()]);
    assert!(found[0].gaps.is_empty(), "{:?}", found[0].gaps);
    assert!(
        found[1].gaps.iter().any(|g| g.message == "payroll/eu has nowhere to go: no other region may serve it"),
        "{:?}",
        found[1].gaps
    );
    assert!(gaps(&fleet, &allow_all(&fleet)).is_empty());
    let mut small = fleet;
    small.regions.iter_mut().for_each(|r| r.capacity = rps(30));
    let found = gaps(&small, &allow_all(&small));
    assert_eq!(found.len(), losses.len(), "one message for each loss: {found:#?}");
    assert!(found[0].starts_with("if aws fails, "), "{}", found[0]);
}

#[test]
fn losses_planned_together_equal_those_planned_alone() {
    let input = World::settled(payroll()).input();
    let losses = single_losses(&input.fleet);
    let alone: Vec<Contingency> = losses.iter().map(|lost| what_if(&input, lost)).collect();
    assert_eq!(what_if_each(&input, &losses).collect::<Vec<_>>(), alone);
}

/// A what-if prediction matches the real outcome of the loss, starting from a state that is not the steady one.
#[test]
fn what_if_predicts_the_actual_plan() {
    let mut w = World::settled(payroll());
    assert!(w.share("payroll/eu", "edge-de", "aws/eu-central-1") > 0);
    let drained = region(&w.fleet, "aws/eu-central-1");
    w.drain(1, Scope::Region(drained));
    w.run(120_000);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0, "the drain is done");
    let mut changed = 0;
    for lost in single_losses(&w.fleet) {
        let predicted = what_if(&w.input(), &lost);
        let is_lost =
            |r: &RegionIx| [Subject::Region(*r), Subject::Provider(w.fleet.provider_of(*r))].contains(&lost[0]);
        let locations: Vec<RegionIx> = (0..w.fleet.regions.len()).map(RegionIx::from).filter(is_lost).collect();
        let mut then = World::new(w.fleet.clone());
        (then.state, then.intents, then.clock) = (w.state.clone(), w.intents.clone(), w.clock);
        let before = then.plan().splits.clone();
        then.dead = locations;
        for _ in 0..10 {
            then.tick(500);
            if then.plan().splits != before {
                break;
            }
        }
        let after = predicted.plan.expect("the linter found no violation");
        assert_eq!(after.splits, then.plan().splits, "{lost:?}");
        changed += usize::from(after.splits != before);
    }
    assert!(changed >= 6, "most losses move something: {changed}");
    let unchanged = what_if(&w.input(), &[]).plan.expect("the linter found no violation");
    assert_eq!(unchanged.splits, w.plan().splits, "nothing moves if nothing is lost");
}

#[test]
fn move_out_of_a_region_without_endpoints_is_not_blamed_on_policy() {
    let w = World::settled(payroll());
    let mut new = payroll();
    new.revision = Revision([2; 32]);
    let emptied = region(&new, "aws/eu-central-1");
    new.endpoints.retain(|e| e.region != emptied);
    let state = remap_state(&w.fleet, &w.state, &new);
    let mut next = World::new(new);
    (next.state, next.clock) = (state, w.clock);
    next.tick(500);
    let eu = next.report().moves.iter().find(|m| next.fleet.class_name(m.class) == "payroll/eu").unwrap();
    assert_eq!(eu.cause, Reason::NoEndpoint);
}

#[test]
fn new_revision_remaps_weights_by_name() {
    let w = World::settled(payroll());
    let mut new = payroll();
    new.revision = Revision([2; 32]);
    // Remove Frankfurt: first its endpoints, then the region itself, which shifts every index.
    let gone = region(&new, "aws/eu-central-1");
    new.endpoints.retain(|e| e.region != gone);
    new.regions.remove(gone.at());
    for e in &mut new.endpoints {
        e.region = RegionIx::from(e.region.at() - usize::from(e.region > gone));
    }
    new.vantages.retain(|v| v.region != gone);
    for v in &mut new.vantages {
        v.region = RegionIx::from(v.region.at() - usize::from(v.region > gone));
    }
    let state = remap_state(&w.fleet, &w.state, &new);
    for s in &state.plan.as_ref().unwrap().splits {
        let sum: u16 = s.weights.iter().map(|x| x.share.get()).sum();
        assert!(s.weights.is_empty() || sum == 10_000);
    }
    assert_eq!(remap_state(&w.fleet, &w.state, &w.fleet).plan, w.state.plan);
    let mut next = World::new(new);
    (next.state, next.clock) = (state, w.clock);
    next.run(5_000);
    assert!(next.share("payroll/eu", "edge-de", "azure/westeurope") > 0);
}

#[test]
fn the_traffic_of_a_service_returns_when_its_own_drain_ends() {
    for with_restore in [false, true] {
        let mut w = World::settled(two_services());
        assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 10_000);
        let location = Scope::Region(region(&w.fleet, "aws/eu-central-1"));
        w.drain(1, location);
        w.intents.drains[0].service = Some(ServiceIx(0));
        w.run(60_000);
        assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 0);
        assert_eq!(w.share("b/eu", "edge-de", "aws/eu-central-1"), 10_000);
        w.intents.drains.clear();
        if with_restore {
            w.intents.restores.push(Restore { scope: location, service: Some(ServiceIx(0)), at: w.wall() });
        }
        w.run(90_000);
        assert_eq!(w.share("a/eu", "edge-de", "aws/eu-central-1"), 10_000, "explicit restore: {with_restore}");
        assert!(w.state.returning.is_empty());
    }
}
