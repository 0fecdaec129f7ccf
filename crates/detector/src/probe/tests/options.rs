//! A health check's own port, headers and expected statuses, from the fleet to the probe.

use super::world::{World, list, target};
use crate::probe::{Assignment, Effect, ProbeKind, ProbeList, Target, build_target_list};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tidegate_domain::{CheckOptions, Discovered, EndpointIx, Fleet, Header, Millis, UserPath};
use tidegate_proto::v1;

fn options() -> CheckOptions {
    let header = Header { name: "x-forwarded-proto".to_owned(), value: "https".to_owned() };
    CheckOptions { port: Some(9_000), headers: vec![header], expected_statuses: vec![200, 302] }
}

fn fleet() -> Fleet {
    let mut fleet = super::lists::fleet();
    fleet.services[0].check.options = options();
    fleet
}

fn wire_list(fleet: &Fleet) -> v1::TargetList {
    let all = Assignment { regions: vec![true; 5], apis: Vec::new() };
    build_target_list(fleet, &all, &[], &Discovered::default())
}

#[test]
fn options_reach_sampled_and_swept_targets() {
    let mut fleet = fleet();
    let small = ProbeList::try_from(&wire_list(&fleet)).unwrap();
    assert_eq!(small.targets[0].check.options, options());
    fleet.probing.sample = vec![EndpointIx(1)];
    let sweep = ProbeList::try_from(&wire_list(&fleet)).unwrap().sweep.unwrap();
    assert_eq!(sweep.target(sweep.position_of_index(0).unwrap()), small.targets[0]);
}

#[test]
fn list_with_invalid_options_is_rejected() {
    let header = |name: &str, value: &str| vec![v1::CheckHeader { name: name.to_owned(), value: value.to_owned() }];
    for options in [
        v1::CheckOptions { port: Some(0), ..Default::default() },
        v1::CheckOptions { expected_statuses: vec![101], ..Default::default() },
        v1::CheckOptions { headers: header("host", "a"), ..Default::default() },
        v1::CheckOptions { headers: header("x-a", "a\r\nx-b: b"), ..Default::default() },
    ] {
        let mut wire = wire_list(&fleet());
        wire.targets[0].check.as_mut().unwrap().options = Some(options.clone());
        assert!(ProbeList::try_from(&wire).is_err(), "{options:?}");
    }
}

#[test]
fn only_the_health_check_of_listed_and_discovered_targets_uses_its_own_port() {
    let time = Millis(500);
    let page = UserPath { path: "/".to_owned(), tls: false, host: None, header: None, interval: time, timeout: time };
    let mut listed = target("listed", 500);
    listed.check.options = options();
    listed.check.user_path = Some(page);
    let pod = SocketAddr::from(([10, 0, 0, 9], 8_080));
    let discovered = Target { endpoint: "pool".to_owned(), sample: vec![pod], ..listed.clone() };
    let mut world = World::with(list(1, vec![listed, discovered]));
    world.run(2_000);
    let probes = world.take(|effect| match effect {
        Effect::Probe { kind, to, .. } => Some((kind, to.to_string())),
        _ => None,
    });
    let probed: BTreeSet<_> = probes.iter().map(|(_, (kind, to))| (*kind, to.as_str())).collect();
    let expected = [
        (ProbeKind::Health, "10.0.0.1:9000"),
        (ProbeKind::Health, "10.0.0.9:9000"),
        (ProbeKind::UserPath, "10.0.0.1:80"),
        (ProbeKind::UserPath, "10.0.0.9:8080"),
    ];
    assert_eq!(probed, BTreeSet::from(expected));
}
