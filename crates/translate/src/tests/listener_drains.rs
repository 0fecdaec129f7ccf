//! Tests which changes of a fleet are reported as cutting Envoy's open streams.

use super::fixture::{EU, country, fleet};
use crate::listener_drains;
use tidegate_domain::{
    AddressLists, Cors, Fleet, JwtProvider, KeyPairFiles, ListenerTls, Millis, Name, Permitted, RateLimit, ServiceIx,
    Sidecar, SidecarOutbound, TrustedHops,
};

type Edit = fn(&mut Fleet);

fn drains(old: &Fleet, new: &Fleet) -> Vec<String> {
    listener_drains(old, new).unwrap().iter().map(ToString::to_string).collect()
}

fn edited(base: &Fleet, edit: Edit) -> Fleet {
    let mut fleet = base.clone();
    edit(&mut fleet);
    fleet
}

fn add_certificate(fleet: &mut Fleet) {
    let tls = fleet.services[0].listener.settings.tls.get_or_insert_with(ListenerTls::default);
    let file = format!("/tls/{}.pem", tls.certificates.len());
    tls.certificates.push(KeyPairFiles { certificate_file: file.clone(), key_file: file });
}

fn add_inline_keys(fleet: &mut Fleet) {
    let jwks = r#"{"keys":[]}"#.to_owned();
    fleet.services[0].jwt = Some(JwtProvider { issuer: "https://id.test".to_owned(), jwks, ..JwtProvider::default() });
}

fn add_cors(fleet: &mut Fleet) {
    let allow_origins = vec!["https://a.test".to_owned()];
    fleet.services[0].routes[1].options.cors = Some(Cors { allow_origins, ..Cors::default() });
}

fn deny_addresses(fleet: &mut Fleet) {
    let deny = vec!["10.0.0.0/8".parse().unwrap()];
    fleet.services[0].listener.settings.addresses = Some(AddressLists { allow: Vec::new(), deny });
}

fn narrow_residency(fleet: &mut Fleet) {
    fleet.classes[EU.at()].permitted = Permitted::Only([country("DE")].into());
}

const LISTENER_CHANGES: [(&str, Edit); 9] = [
    ("certificate", add_certificate),
    ("inline keys", add_inline_keys),
    ("first CORS policy", add_cors),
    ("address list", deny_addresses),
    ("residency", narrow_residency),
    ("first body limit", |fleet| fleet.services[0].routes[1].options.max_body_bytes = Some(10)),
    ("class rate", |fleet| fleet.classes[EU.at()].rate_limit = Some(RateLimit { per_second: 1, burst: 1 })),
    ("idle timeout", |fleet| fleet.services[0].listener.settings.idle_timeout = Some(Millis(9))),
    ("port", |fleet| fleet.services[0].listener.port += 1),
];

#[test]
fn changed_listener_is_reported_in_both_directions() {
    let before = edited(&fleet(), add_certificate);
    let expected = ["open streams of payroll on Envoy, which drains listener edge"];
    for (name, edit) in LISTENER_CHANGES {
        let after = edited(&before, edit);
        assert_eq!(drains(&before, &after), expected, "{name} added");
        assert_eq!(drains(&after, &before), expected, "{name} removed");
    }
}

#[test]
fn routine_changes_cut_nothing_on_a_listener_with_every_feature() {
    let mut before = fleet();
    for (_, edit) in LISTENER_CHANGES {
        edit(&mut before);
    }
    before.services[0].listener.settings.trusted_hops = Some(TrustedHops::default());
    let edits: [(&str, Edit); 7] = [
        ("nothing", |_| {}),
        ("endpoint", |fleet| fleet.endpoints[0].port += 1),
        ("domain", |fleet| fleet.services[0].domains.push("new.example".to_owned())),
        ("route timeout", |fleet| fleet.services[0].routes[1].timeout = Millis(3_000)),
        ("other body limit", |fleet| fleet.services[0].routes[1].options.max_body_bytes = Some(20)),
        ("health port", |fleet| fleet.services[0].listener.settings.health_port = Some(8_081)),
        ("first trusted hop", |fleet| {
            let ranges = vec!["192.168.0.0/16".parse().unwrap()];
            fleet.services[0].listener.settings.trusted_hops = Some(TrustedHops { is_chained: false, ranges });
        }),
    ];
    for (name, edit) in edits {
        assert_eq!(drains(&before, &edited(&before, edit)), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn drain_names_other_services_on_the_listener_and_sidecars() {
    let mut before = fleet();
    let mut neighbour = before.services[0].clone();
    neighbour.name = Name::new("chat").unwrap();
    neighbour.domains = vec!["chat.example".to_owned()];
    neighbour.classes.clear();
    before.services.push(neighbour);
    let outbound = vec![SidecarOutbound { service: ServiceIx(0), port: 15_001, class: None, filters: Vec::new() }];
    let name = Name::new("app").unwrap();
    before.sidecars.push(Sidecar { name, identity: None, outbound, inbound: None, access_log: None });
    let expected = [
        "open streams of payroll, chat on Envoy, which drains listener edge",
        "open streams of payroll on Envoy, which drains listener outbound/payroll-15001 of sidecar app",
    ];
    assert_eq!(drains(&before, &edited(&before, narrow_residency)), expected);
}
