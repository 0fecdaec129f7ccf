//! The linter's checks of DNS answers. Each test breaks a plan that passed.

use super::*;
use tidegate_planner::lint::{LintRule, check};

/// The rules that the last cycle violates after `edit`.
fn broken(world: &EdgeWorld, edit: impl FnOnce(&mut CycleInput, &mut DnsPlan)) -> Vec<LintRule> {
    let (mut input, mut output) = world.w.last.clone().unwrap();
    edit(&mut input, &mut output.state.plan.as_mut().unwrap().dns);
    check(&input, &output).iter().map(|violation| violation.rule).collect()
}

/// The same for these shares of `de`, `nl`, `spare` and `us`.
fn broken_by_shares(world: &EdgeWorld, shares: [u64; 4]) -> Vec<LintRule> {
    broken(world, |_, dns| {
        for (edge, share) in dns.names[0].edges.iter_mut().zip(shares) {
            edge.share = Bps::clamped(share);
        }
    })
}

#[test]
fn i6_detects_a_forbidden_edge_that_answers_or_is_offered() {
    let world = EdgeWorld::steady(fleet());
    assert_eq!(broken_by_shares(&world, [5_000, 4_999, 0, 1]), [LintRule::Permitted]);
    assert_eq!(broken(&world, |_, dns| dns.names[0].edges[3].status = EdgeStatus::Usable), [LintRule::Permitted]);
}

#[test]
fn detects_an_answer_that_health_has_emptied() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de", "nl", "spare"];
    world.run(1_000);
    assert_eq!(broken_by_shares(&world, [0; 4]), [LintRule::Shape]);
    assert_eq!(broken(&world, |_, dns| dns.excluded_targets = vec![0]), [LintRule::Endpoints]);
}

#[test]
fn detects_a_share_on_a_dead_edge_and_demand_that_vanishes() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(broken_by_shares(&world, [5_000, 5_000, 0, 0]), [LintRule::Down]);
    assert_eq!(broken(&world, |_, dns| dns.demand[1].load = rps(100)), [LintRule::Limit]);
}

#[test]
fn i9_detects_a_step_that_is_too_large_too_early_or_paused() {
    let mut world = EdgeWorld::steady(fleet());
    world.drain("de");
    world.tick();
    assert_eq!(broken_by_shares(&world, [1_599, 8_401, 0, 0]), [LintRule::ShareCap]);
    assert_eq!(broken_by_shares(&world, [5_001, 4_999, 0, 0]), [LintRule::Drain]);
    let within_ttl = at(world.w.clock - TTL_MS + 1);
    assert_eq!(broken(&world, |input, _| input.state.edges.steps[0].at = within_ttl), [LintRule::ShareCap]);
    assert_eq!(broken(&world, |input, _| input.view.intents.ramps_paused = true), [LintRule::Frozen]);
}

#[test]
fn i9_exempts_only_the_return_from_a_reported_lockout() {
    let mut world = super::lockouts::drain_with_lockout(|_| ());
    let unreported = broken(&world, |input, _| input.view.entries.lockouts.clear());
    let too_far = broken_by_shares(&world, [5_001, 4_999, 0, 0]);
    for rules in [unreported, too_far] {
        assert!(rules.contains(&LintRule::Drain) && rules.contains(&LintRule::ShareCap), "{rules:?}");
    }
    world.run(20_000);
    assert_eq!(broken_by_shares(&world, [1_600, 8_400, 0, 0]), [LintRule::Frozen]);
}
