//! The shares of a DNS name: tiers, residency, failing open, and the pace of drains and failback.

use super::*;
use crate::fixtures::{paused_until, runner};
use proptest::prelude::*;
use tidegate_planner::{remap_state, why};

fn deny(world: &mut EdgeWorld, code: &str) {
    let deny = Deny { country: country(code), scope: None };
    world.w.fleet = world.w.fleet.restricted(&PolicyMask::default(), &[deny]);
}

#[test]
fn first_tier_answers_by_weight_and_later_ones_are_in_reserve() {
    let mut fleet = fleet();
    fleet.ingress.names[0].tiers[0][0].weight = 3;
    let world = EdgeWorld::steady(fleet);
    assert_eq!(world.shares(), [7_500, 2_500, 0]);
    assert_eq!(world.status("spare"), EdgeStatus::Usable);
    assert!(world.dns().demand.is_empty() && world.dns().recycling.is_empty());
    assert_eq!(world.w.report().alarms, []);
}

#[test]
fn i6_failover_skips_a_forbidden_tier() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de", "nl"];
    world.tick();
    assert_eq!(world.shares(), [0, 0, 10_000]);
    assert_eq!(world.status("us"), EdgeStatus::Forbidden);
}

#[test]
fn name_fails_open_to_its_configured_shares_when_all_permitted_edges_are_down() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de", "nl"];
    world.tick();
    world.failing.push("spare");
    world.run(1_000);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert!(world.has_alarm(&Alarm::NameFailsOpen { name: NAME }));
}

#[test]
fn drained_edge_answers_when_the_others_are_down() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["de", "nl"]]));
    world.drain("de");
    world.run(TTL_MS + 500);
    assert_eq!(world.shares(), [0, 10_000, 0]);
    world.failing = vec!["nl"];
    world.tick();
    assert_eq!(world.shares(), [10_000, 0, 0]);
    assert_eq!(world.dns().recycling, [world.edge("nl")]);
}

#[test]
fn i6_deny_takes_effect_during_a_pause_and_can_empty_the_name() {
    let mut world = EdgeWorld::steady(fleet());
    world.w.intents.automation.safety = paused_until(None);
    deny(&mut world, "DE");
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert_eq!(world.demand("nl"), Some(200));
    deny(&mut world, "NL");
    world.tick();
    assert_eq!(world.shares(), [0, 0, 0]);
    assert!(world.has_alarm(&Alarm::NameForbidden { name: NAME }));
}

#[test]
fn edge_that_reaches_no_region_is_withdrawn() {
    let mut world = EdgeWorld::steady(fleet());
    let path = |to: usize| PathFailure {
        from: PathFrom::Group(GroupIx(0)),
        to: to.into(),
        service: Some(ServiceIx(0)),
        since: at(0),
        healthy_since: None,
        recoveries: 0,
        failing: 1,
        near: 1,
        healthy: 0,
        elsewhere: 0,
    };
    // A finding lasts until the probers have seen the region for `upAfter`.
    world.w.state.paths = vec![path(0), path(1), path(2)];
    world.tick();
    assert_eq!(world.status("de"), EdgeStatus::NoRoute);
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn drain_steps_by_the_share_cap_and_waits_for_the_ttl() {
    let mut world = EdgeWorld::steady(fleet());
    world.drain("de");
    world.tick();
    assert_eq!(world.shares(), [1_600, 8_400, 0]);
    assert_eq!(world.dns().recycling, [world.edge("de")]);
    world.run(TTL_MS - 500);
    assert_eq!(world.shares(), [1_600, 8_400, 0]);
    assert_eq!(world.w.output().wake, Some(at(world.w.clock + 500)));
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert_eq!(world.wait(), None);
}

#[test]
fn drain_of_a_provider_includes_its_edges() {
    let mut world = EdgeWorld::steady(fleet());
    world.w.drain(1, Scope::Provider(ProviderIx(0)));
    world.run(TTL_MS + 500);
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn name_outside_every_zone_moves_in_one_step() {
    let mut fleet = fleet();
    fleet.ingress.zones.clear();
    let mut world = EdgeWorld::steady(fleet);
    world.drain("de");
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn recovered_edge_is_not_offered_to_a_dns_provider_before_its_step() {
    let mut fleet = fleet();
    fleet.ingress.zones.clear();
    let mut world = EdgeWorld::steady(fleet);
    let is_offered = |world: &EdgeWorld| world.dns().names[0].edges[0].is_offered();
    world.w.intents.ramps_paused = true;
    world.failing = vec!["de"];
    world.tick();
    world.failing.clear();
    world.run(20_000);
    assert_eq!(world.health("de"), Health::Healthy);
    assert!(!is_offered(&world));
    assert_eq!(world.w.report().alarms, []);
    world.w.intents.ramps_paused = false;
    world.tick();
    assert!(is_offered(&world));
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
}

#[test]
fn i16_freeze_window_holds_a_drain_but_not_break_glass_or_a_failover() {
    let mut world = EdgeWorld::steady(fleet());
    let window = FreezeWindow { from: Wall(0), until: Wall(i64::MAX), reason: "payday".to_owned() };
    world.w.fleet.rules.freeze.push(window);
    world.drain("de");
    world.tick();
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert!(matches!(world.wait(), Some(Reason::Frozen { .. })));
    world.w.intents.drains[0].break_glass = true;
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
    world.failing = vec!["nl"];
    world.tick();
    assert_eq!(world.shares(), [0, 0, 10_000]);
}

#[test]
fn paused_safety_automation_leaves_a_dead_edge_in_place() {
    let mut world = EdgeWorld::steady(fleet());
    world.w.intents.automation.safety = paused_until(None);
    world.failing = vec!["de"];
    world.run(2_000);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert_eq!(world.wait(), Some(&Reason::AutomationPaused { kind: MoveKind::Safety }));
}

#[test]
fn failback_is_stepped_and_makes_the_reserve_recycle_for_a_while() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["de"], &["spare"]]));
    world.failing = vec!["de"];
    world.tick();
    world.failing.clear();
    for expected in [3_400, 6_800, 10_000] {
        world.run(TTL_MS);
        assert_eq!(world.shares(), [expected, 0, 10_000 - expected]);
        assert_eq!(world.dns().recycling, [world.edge("spare")]);
    }
    world.tick_with(60_000, |_| ());
    assert!(world.dns().recycling.is_empty() && world.dns().demand.is_empty());
}

#[test]
fn economic_pause_holds_failback_unless_an_operator_restores_the_edge() {
    let mut world = EdgeWorld::steady(fleet());
    world.w.intents.automation.economic = paused_until(None);
    world.failing = vec!["de"];
    world.tick();
    world.failing.clear();
    world.run(20_000);
    assert_eq!(world.shares(), [0, 10_000, 0]);
    let restore = Restore { scope: Scope::Edge(world.edge("de")), service: None, at: world.w.wall() };
    // A restore for another service does not release this name.
    let of_other_service = Restore { service: Some(ServiceIx(1)), ..restore.clone() };
    assert!(!of_other_service.covers_edge(&world.w.fleet, DnsNameIx(0), world.edge("de")));
    world.w.intents.restores.push(restore);
    world.tick();
    assert_eq!(world.shares(), [3_400, 6_600, 0]);
}

#[test]
fn new_revision_keeps_verdicts_and_shares_by_name() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["nl", "spare"]]));
    world.failing = vec!["nl"];
    world.tick();
    assert_eq!(remap_state(&world.w.fleet, &world.w.state, &world.w.fleet).plan, world.w.state.plan);
    let mut new = world.w.fleet.clone();
    new.revision = Revision([2; 32]);
    new.ingress.edges.remove(0);
    for member in &mut new.ingress.names[0].tiers[0] {
        member.edge = EdgeIx::from(member.edge.at() - 1);
    }
    let state = remap_state(&world.w.fleet, &world.w.state, &new);
    assert_eq!(state.edges.targets[0].health, Health::Down);
    let dns = state.plan.unwrap().dns;
    assert_eq!(dns.names[0].edge(edge(&new, "spare")).unwrap().share, Bps::FULL);
    assert_eq!(dns.recycling, [edge(&new, "nl")]);
}

#[test]
fn explanation_gives_the_reason_for_each_edge() {
    let mut world = EdgeWorld::steady(fleet());
    let before = world.w.plan().clone();
    world.failing = vec!["de"];
    world.tick();
    let w = &world.w;
    let messages = why::name_messages(&w.fleet, NAME, w.plan(), &w.output().edge_verdicts, w.report());
    let expected = [
        "eu.gslb.example leads to nl (100 %)",
        "Its edges must be in a country that is permitted for shop/eu",
        "de is down: 2 of 2 probers cannot reach it",
        "nl is in use: 2 of 2 probers reach it",
        "nl is planned for 200.000 req/s of shop/eu, of which 100.000 req/s come from other edges",
        "us is never given out, because shop/eu may not enter US",
        "spare is held in reserve: 2 of 2 probers reach it",
    ];
    assert_eq!(messages, expected);
    let change = why::change_message(&before, w.plan(), &w.fleet);
    assert_eq!(change, "marks de as down; points eu.gslb.example at nl (100 %)");
}

#[test]
fn explanation_names_the_ip_version_that_an_edge_has_lost() {
    let mut fleet = fleet();
    let addresses = vec!["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()];
    fleet.ingress.edges[0].public.as_mut().unwrap().location = EdgeLocation::Addresses(addresses);
    let mut world = EdgeWorld::steady(fleet);
    world.failing = vec!["192.0.2.1"];
    world.tick();
    let w = &world.w;
    let messages = why::name_messages(&w.fleet, NAME, w.plan(), &w.output().edge_verdicts, w.report());
    let expected = [
        "These addresses of de have failed: 192.0.2.1",
        "de has no live IPv4 address, so clients that have only IPv4 need another edge",
    ];
    assert_eq!(messages[3..5], expected);
}

#[test]
fn any_order_of_failures_drains_and_pauses_leaves_a_permitted_answer() {
    const GROUPS: [&str; 4] = ["de", "nl", "spare", "us"];
    let events = prop::collection::vec((0..8_u8, 0..GROUPS.len(), 1..20_u64), 1..25);
    let result = runner(64, 200).run(&events, |events| {
        let mut world = EdgeWorld::new(fleet());
        world.tick();
        for (event, index, seconds) in events {
            let group = GROUPS[index];
            match event {
                0 | 1 => world.failing.push(group),
                2 => world.failing.retain(|failing| *failing != group),
                3 => world.unseen = GROUPS[..index].to_vec(),
                4 => {
                    world.drain(group);
                    world.w.intents.drains.last_mut().unwrap().break_glass = seconds < 5;
                }
                5 => world.w.intents = Intents::default(),
                6 => world.w.intents.automation.safety = paused_until(None),
                _ => world.w.restart(),
            }
            world.tick();
            world.tick_with(seconds * 1_000, |_| ());
            prop_assert_eq!(world.shares().iter().sum::<u16>(), 10_000);
        }
        Ok(())
    });
    result.unwrap();
}
