//! Tests of the records' edges and DNS names, beyond their round trips.

use super::values::draw;
use tidegate_domain::*;
use tidegate_store::record::*;

#[test]
fn fleet_with_a_dangling_index_in_its_ingress_is_refused() {
    let refused_field = |damage: fn(&mut Ingress)| {
        let mut fleet = draw(&[]).edge_fleet();
        damage(&mut fleet.ingress);
        match decode_fleet(&encode_fleet(&fleet)) {
            Err(RecordError::Value { field, .. }) => field,
            other => panic!("decoded as {other:?}"),
        }
    };
    assert_eq!(refused_field(|all| all.edges[0].area = AreaIx(1)), "Edge.area");
    assert_eq!(refused_field(|all| all.edges[0].region = Some(RegionIx(1))), "Edge.region");
    assert_eq!(
        refused_field(|all| all.edges[0].demand.push(ClassDemand { class: ClassIx(1), load: MilliRps(1) })),
        "Edge.demand"
    );
    assert_eq!(refused_field(|all| all.names[0].classes.push(ClassIx(1))), "DnsName.classes");
    assert_eq!(refused_field(|all| all.names[0].classes.clear()), "DnsName.classes");
    assert_eq!(refused_field(|all| all.names[0].tiers[0][0].edge = EdgeIx(2)), "DnsName.tiers");
    assert_eq!(refused_field(|all| all.names[0].tiers[0].clear()), "DnsName.tiers");
    assert_eq!(refused_field(|all| all.zones[0].servers[0].region = Some(RegionIx(1))), "DnsServer.region");
    assert_eq!(refused_field(|all| all.zones[0].geography[0].area = AreaIx(1)), "DnsZone.geography");
}

#[test]
fn drain_of_a_group_follows_it_to_another_index() {
    let mut fleet = draw(&[]).edge_fleet();
    fleet.ingress.edges[1].group = Name::new("edge-de").unwrap();
    let drain = Drain {
        id: 7,
        scope: Scope::Edge(EdgeIx(1)),
        service: None,
        until: None,
        grace: Millis(0),
        break_glass: false,
        drill: false,
        moves_databases: false,
        reason: "test".into(),
        by: Principal("ann".into()),
        at: Wall(5),
    };
    let intents = Intents { drains: vec![drain], ..Intents::default() };
    assert_eq!(decode_intents(&encode_intents(&intents)).as_ref(), Ok(&intents));

    let stored = encode_named_intents(&NamedIntents::of(&intents, &fleet));
    let named = decode_named_intents(&stored).unwrap();
    assert_eq!(named.drains[0].location.to_string(), "group:edge-de");
    fleet.ingress.edges.remove(0);
    let (moved, _) = named.resolve(&fleet);
    assert_eq!(moved.drains[0].scope, Scope::Edge(EdgeIx(0)));
    let (_, orphaned) = named.resolve(&Fleet::default());
    assert_eq!(orphaned, [7]);
}
