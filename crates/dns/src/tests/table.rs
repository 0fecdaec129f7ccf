//! Building a table from a fleet and a plan, and validating one.

use super::{encode, percentages, query, send};
use crate::table::{Table, build};
use crate::{Outcome, fixtures};
use hickory_proto::rr::RecordType;
use tidegate_domain::{
    AreaIx, Bps, CheckKind, CheckOptions, Deny, DnsName, DnsServer, DnsZone, Edge, EdgeLocation, EdgeShare, EdgeStatus,
    EdgeWeight, Fleet, HealthCheck, Ingress, Jurisdiction, Millis, Name, NamePlan, Plan, PolicyMask, PublicAddress,
};
use tidegate_proto::v1::DnsTable;

const NAME: &str = "eu.gslb.example.";

fn country(code: &str) -> Jurisdiction {
    Jurisdiction::new(code).unwrap()
}

fn edge(group: &str, code: &str, addresses: &[&str]) -> Edge {
    let check = HealthCheck {
        kind: CheckKind::Http { path: format!("/.tidegate/alive/{group}"), tls: true, host: None },
        interval: Millis(250),
        timeout: Millis(500),
        unhealthy_after: 3,
        healthy_after: 2,
        user_path: None,
        options: CheckOptions::default(),
    };
    let location = EdgeLocation::Addresses(addresses.iter().map(|address| address.parse().unwrap()).collect());
    Edge {
        group: Name::new(group).unwrap(),
        area: AreaIx::from(0_usize),
        jurisdiction: country(code),
        region: None,
        public: Some(PublicAddress { location, port: 443, check }),
        demand: Vec::new(),
    }
}

/// One name, for a class that may enter Germany and the Netherlands. It also lists an edge in the United States.
fn fleet() -> Fleet {
    let mut fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
    let permits = |class: usize, code: &str| fleet.classes[class].permitted.contains(country(code));
    let is_european = |class: &usize| permits(*class, "DE") && permits(*class, "NL") && !permits(*class, "US");
    let class = (0..fleet.classes.len()).find(is_european).unwrap();
    let name = DnsName {
        name: "eu.gslb.example".to_owned(),
        host: "eu.example".to_owned(),
        ttl: Millis(10_000),
        classes: vec![class.into()],
        lists_classes: true,
        provider_delay: None,
        probe: Default::default(),
        tiers: vec![(0..3_usize).map(|edge| EdgeWeight { edge: edge.into(), weight: 1 }).collect()],
    };
    let server = DnsServer {
        name: Name::new("dns-a").unwrap(),
        host: "ns1.gslb.example".to_owned(),
        addresses: vec!["192.0.2.53".parse().unwrap()],
        region: None,
    };
    let zone = DnsZone {
        name: "gslb.example".to_owned(),
        hostmaster: "hostmaster.gslb.example".to_owned(),
        servers: vec![server],
        geography: Vec::new(),
    };
    let edges = vec![
        edge("de", "DE", &["192.0.2.10"]),
        edge("nl", "NL", &["192.0.2.20", "192.0.2.21"]),
        edge("us", "US", &["192.0.2.40"]),
    ];
    fleet.ingress = Ingress { edges, names: vec![name], zones: vec![zone] };
    fleet
}

/// A plan that calls every edge usable.
fn plan(shares: [u64; 3]) -> Plan {
    let share =
        |edge: usize| EdgeShare { edge: edge.into(), status: EdgeStatus::Usable, share: Bps::clamped(shares[edge]) };
    let mut plan = Plan::default();
    plan.dns.names.push(NamePlan { name: 0_usize.into(), edges: (0..3).map(share).collect() });
    plan
}

fn deny(fleet: &Fleet, codes: &[&str]) -> Fleet {
    let denies: Vec<Deny> = codes.iter().map(|code| Deny { country: country(code), scope: None }).collect();
    fleet.restricted(&PolicyMask::default(), &denies)
}

#[test]
fn table_has_the_plans_shares_and_exclusions_and_the_edges_probe() {
    let fleet = fleet();
    let mut plan = plan([2_000, 8_000, 0]);
    plan.dns.excluded_targets = vec![1];
    let wire = build(&fleet, &plan, "dns-a");
    assert_eq!(percentages(&encode(&wire, None), NAME, RecordType::A), ["20% 192.0.2.10", "80% 192.0.2.21"]);
    let table = Table::try_from(&wire).unwrap();
    assert_eq!(table.edges[0].port, 443);
    assert_eq!(table.edges[0].check, fleet.ingress.edges[0].public.as_ref().unwrap().check);
    assert_eq!(table.zones[0].names[0].ttl_seconds, 10);
}

#[test]
fn i6_table_omits_a_forbidden_edge_even_if_the_plan_uses_it() {
    let wire = build(&fleet(), &plan([0, 0, 10_000]), "dns-a");
    assert!(!format!("{wire:?}").contains("192.0.2.40"));
    let expected = ["50% 192.0.2.10", "50% 192.0.2.20 192.0.2.21"];
    assert_eq!(percentages(&encode(&wire, None), NAME, RecordType::A), expected);
}

#[test]
fn i6_deny_removes_an_edge_and_its_cname_target() {
    let mut fleet = fleet();
    fleet.ingress.edges[2].public.as_mut().unwrap().location = EdgeLocation::Hostname("lb.cloud.example".to_owned());
    let answers = encode(&build(&deny(&fleet, &["NL"]), &plan([5_000, 5_000, 0]), "dns-a"), None);
    assert_eq!(percentages(&answers, NAME, RecordType::A), ["100% de.edge.gslb.example. 192.0.2.10"]);
    assert_eq!(send(&answers, &query("nl.edge.gslb.example.", RecordType::A)).outcome, Outcome::NxDomain);
}

#[test]
fn i6_name_whose_every_edge_is_denied_gets_nodata() {
    let wire = build(&deny(&fleet(), &["DE", "NL"]), &plan([5_000, 5_000, 0]), "dns-a");
    assert!(wire.edges.is_empty());
    assert_eq!(send(&encode(&wire, None), &query(NAME, RecordType::A)).outcome, Outcome::NoData);
}

#[test]
fn name_that_the_plan_lacks_is_answered_by_its_weights() {
    let answers = encode(&build(&fleet(), &Plan::default(), "dns-a"), None);
    assert_eq!(percentages(&answers, NAME, RecordType::A), ["50% 192.0.2.10", "50% 192.0.2.20 192.0.2.21"]);
}

#[test]
fn instance_gets_only_the_zones_that_list_it() {
    let wire = build(&fleet(), &Plan::default(), "dns-b");
    assert!(wire.zones.is_empty() && wire.edges.is_empty());
}

#[test]
fn invalid_table_is_refused_with_the_cause() {
    let check = |cause: &str, damage: fn(&mut DnsTable)| {
        let mut wire = fixtures::table();
        damage(&mut wire);
        let message = Table::try_from(&wire).unwrap_err().to_string();
        assert!(message.contains(cause), "{cause}: {message}");
    };
    check("upgrade dns-server", |wire| wire.format = 2);
    check("no name server", |wire| wire.zones[0].name_servers.clear());
    check("outside its zone", |wire| wire.zones[0].names[0].name = "other.example".to_owned());
    check("cannot be a CNAME", |wire| wire.zones[0].names[2].name = "gslb.example".to_owned());
    check("does not use CNAMEs", |wire| wire.zones[0].names[2].uses_cname = false);
    check("not among", |wire| wire.zones[0].names[0].members[2].edge = 9);
    check("no weight", |wire| wire.zones[0].names[0].members[2].weight = 0);
    check("unknown status", |wire| wire.zones[0].names[0].members[2].status = 9);
    check("not a valid DNS name", |wire| wire.edges[2].group = "f..r".to_owned());
    check("either addresses", |wire| wire.edges[2].targets.clear());
    check("cannot be sent", |wire| wire.edges[2].probe.as_mut().unwrap().path = "/\r\n".to_owned());
}
