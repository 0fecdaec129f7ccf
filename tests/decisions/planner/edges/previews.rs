//! Previews of outages and drains that involve edges.

use super::*;
use tidegate_planner::{DrainError, DrainPreview, drain_check, gaps, what_if};

fn all_gaps(fleet: &Fleet) -> Vec<String> {
    gaps(fleet, &allow_all(fleet))
}

fn preview(world: &EdgeWorld, drain: &Drain) -> Result<DrainPreview, DrainError> {
    let input = world.input();
    drain_check(&input.fleet, &input.mask, &input.state, &input.view, drain, input.now)
}

#[test]
fn loss_is_predicted_with_the_answers_and_demand_that_follow_it() {
    let mut world = EdgeWorld::steady(fleet());
    let predicted = what_if(&world.input(), &[Subject::Provider(ProviderIx(0))]);
    assert_eq!(predicted.gaps, []);
    world.w.kill("aws");
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert_eq!(predicted.plan.unwrap().dns, *world.dns());
    assert_eq!(all_gaps(&world.w.fleet), [""; 0]);
}

#[test]
fn loss_of_a_names_only_permitted_edge_or_of_an_unlisted_edge_is_a_gap() {
    let found = all_gaps(&fleet_with_tiers(&[&["de"], &["us"]]));
    let expected = [
        "if aws fails, eu.gslb.example would have no live, permitted edge; list a group that runs elsewhere",
        "if azure fails, no DNS name moves the clients of shop/eu off nl; list it in a DnsName",
    ];
    assert_eq!(found[..2], expected);
}

#[test]
fn reserve_with_only_ipv6_does_not_cover_an_edge_with_ipv4() {
    let mut fleet = fleet_with_tiers(&[&["de"], &["nl"]]);
    let addresses = vec!["2001:db8::1".parse().unwrap()];
    fleet.ingress.edges[1].public.as_mut().unwrap().location = EdgeLocation::Addresses(addresses);
    let found = all_gaps(&fleet);
    assert!(found[0].starts_with("if aws fails, eu.gslb.example would have no live, permitted edge with IPv4"));
    assert!(found.iter().all(|gap| gap.starts_with("if aws")), "{found:?}");
}

#[test]
fn loss_of_all_dns_servers_of_a_zone_is_a_gap() {
    let mut fleet = fleet();
    fleet.ingress.zones[0].servers.pop();
    let expected = "if aws fails, the zone gslb.example would have no DNS server left; run one elsewhere";
    assert_eq!(all_gaps(&fleet)[0], expected);
}

#[test]
fn drain_preview_lists_the_steps_of_the_name() {
    let mut world = EdgeWorld::steady(fleet());
    let drain = world.drain("de");
    let steps = preview(&world, &drain).unwrap().dns_steps;
    let found: Vec<(u64, &str)> = steps.iter().map(|step| (step.after.0, step.message.as_str())).collect();
    let first = (0, "points eu.gslb.example at de (16 %) and nl (84 %)");
    assert_eq!(found, [first, (TTL_MS, "points eu.gslb.example at nl (100 %)")]);
}

#[test]
fn last_usable_group_cannot_be_drained_but_its_region_can() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["de"], &["us"]]));
    let drain = world.drain("de");
    assert!(matches!(preview(&world, &drain), Err(DrainError::LastEdge { .. })));
    let of_region = preview(&world, &Drain { scope: Scope::Region(RegionIx(0)), ..drain }).unwrap();
    assert!(!of_region.steps.is_empty());
    assert_eq!(of_region.dns_notes, ["de stays in the answers for eu.gslb.example, which has no other usable group"]);
}

#[test]
fn drain_is_refused_if_no_name_lists_the_group_or_the_receiver_is_unknown() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["de"], &["spare"]]));
    world.unseen = vec!["spare"];
    world.tick();
    let unlisted = world.drain("nl");
    assert_eq!(preview(&world, &unlisted), Err(DrainError::NotInDns { group: "nl".to_owned() }));
    let listed = world.drain("de");
    assert!(matches!(preview(&world, &listed), Err(DrainError::ClientsCannotMove { .. })));
}
