//! Undoing the steps whose users did not arrive.

use super::*;

/// The controller's report on a move from `source` to `receiver`, which began with the shares `before`.
fn lockout(world: &EdgeWorld, before: &NamePlan, source: &str, receiver: &str) -> Lockout {
    Lockout {
        name: NAME,
        sources: vec![*before.edge(world.edge(source)).unwrap()],
        receivers: vec![*before.edge(world.edge(receiver)).unwrap()],
        at: world.w.wall(),
        before: rps(200),
        after: rps(130),
    }
}

/// Takes the first step of a drain of `de`, applies `meanwhile`, and reports that the step's users are missing.
pub(super) fn drain_with_lockout(meanwhile: impl FnOnce(&mut EdgeWorld)) -> EdgeWorld {
    let mut world = EdgeWorld::steady(fleet());
    let before = world.dns().names[0].clone();
    world.drain("de");
    world.tick();
    assert_eq!(world.shares(), [1_600, 8_400, 0]);
    meanwhile(&mut world);
    let reported = lockout(&world, &before, "de", "nl");
    world.tick_with(500, |input| input.view.entries.lockouts.push(reported));
    world
}

#[test]
fn step_is_undone_at_once_although_ramps_are_paused() {
    let world = drain_with_lockout(|world| world.w.intents.ramps_paused = true);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
}

#[test]
fn users_return_only_once_their_old_edge_works() {
    let mut world = drain_with_lockout(|world| world.failing = vec!["de"]);
    world.run(5_000);
    assert_eq!(world.shares(), [0, 10_000, 0]);
    world.failing.clear();
    world.run(120_000);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
}

#[test]
fn hold_ends_when_the_move_is_given_up() {
    let mut world = drain_with_lockout(|_| ());
    assert_eq!(world.dns().lockouts.len(), 1);
    world.w.intents.drains.clear();
    world.tick();
    assert!(world.dns().lockouts.is_empty());
}

#[test]
fn undone_failback_is_no_longer_offered_to_a_dns_provider() {
    let mut fleet = fleet_with_tiers(&[&["de"], &["nl"]]);
    fleet.ingress.zones.clear();
    let mut world = EdgeWorld::steady(fleet);
    world.failing = vec!["de"];
    world.run(5_000);
    let before = world.dns().names[0].clone();
    world.failing.clear();
    world.run(120_000);
    assert_eq!(world.shares(), [10_000, 0, 0]);

    let reported = lockout(&world, &before, "nl", "de");
    world.tick_with(500, |input| input.view.entries.lockouts.push(reported));
    world.run(30_000);
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert!(!world.dns().names[0].edge(world.edge("de")).unwrap().is_offered());
}
