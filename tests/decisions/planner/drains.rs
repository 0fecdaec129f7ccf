//! Break-glass drains and their check by the linter (I9).

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::lint::{LintRule, check};

/// A world in which a freeze, paused ramps, an impaired API and `minRegionsOn` all hold a drain of aws.
fn held_drain() -> World {
    let mut w = World::steady(payroll());
    w.fleet.rules.min_serving_regions = 2;
    w.fleet.rules.freeze.push(FreezeWindow { from: w.wall(), until: Wall(i64::MAX), reason: "payday".to_owned() });
    w.intents.ramps_paused = true;
    w.override_api("aws", true, 600_000);
    w.drain(1, Scope::Provider(provider(&w.fleet, "aws")));
    w.run(2_000);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 6_000);
    w
}

#[test]
fn i9_exempts_only_moves_out_of_a_recorded_break_glass_drain() {
    let mut w = held_drain();
    w.intents.drains[0].break_glass = true;
    w.tick(500);
    assert_eq!(w.provider_share("payroll/eu", "edge-de", "aws"), 0);
    w.repeat_cycle();
    let (input, output) = w.last.clone().unwrap();
    let edits: [fn(&mut Drain); 3] = [
        |drain| drain.break_glass = false,
        |drain| drain.until = Some(Wall(0)),
        |drain| drain.scope = Scope::Provider(ProviderIx(2)),
    ];
    for edit in edits {
        let mut input = input.clone();
        edit(&mut input.view.intents.drains[0]);
        let broken: Vec<LintRule> = check(&input, &output).iter().map(|violation| violation.rule).collect();
        assert!([LintRule::ShareCap, LintRule::Frozen, LintRule::Api].iter().all(|r| broken.contains(r)), "{broken:?}");
    }
}

#[test]
fn break_glass_keeps_residency_and_limits_when_the_rest_does_not_fit() {
    let mut w = held_drain();
    w.demand = vec![(class(&w.fleet, "payroll/eu"), group(&w.fleet, "edge-de"), rps(1_500))];
    w.run(2_000);
    w.intents.drains[0].break_glass = true;
    // Every tick is linted.
    w.run(5_000);
    assert!(w.provider_share("payroll/eu", "edge-de", "aws") > 0);
    assert_eq!(w.share("payroll/eu", "edge-de", "gcp/europe-west1"), 0);
    assert_eq!(w.provider_share("payroll/us-ca", "edge-us", "aws"), 0);
    w.repeat_cycle();
}

#[test]
fn break_glass_leaves_a_down_region_for_unknown_ones_when_failing_open() {
    let mut w = World::steady(payroll());
    let aws = region(&w.fleet, "aws/eu-central-1");
    let sees = |_: VantageIx, e: &Endpoint| if e.region == aws { TargetState::Failing } else { TargetState::Unseen };
    w.fleet.classes[0].provider_share_max = Bps::FULL;
    w.state.plan.as_mut().unwrap().splits[0].weights = vec![Weight { region: aws, share: Bps::FULL }];
    w.drain(1, Scope::Region(aws));
    w.intents.ramps_paused = true;
    (0..10).for_each(|_| _ = w.tick_seeing(500, sees));
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 10_000);
    w.intents.drains[0].break_glass = true;
    w.tick_seeing(500, sees);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws/eu-central-1"), 0);
}
