//! Database TCP routes: which groups get them, their upstreams, and which changes close sessions.

use super::fixture::{EDGE_DE, EDGE_US, EU, country, fleet};
use crate::databases::{DatabaseRoute, Role, Upstream};
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use tidegate_domain::{Epoch, Name, Permitted, RegionName};

fn route(role: Role, regions: &[&str]) -> DatabaseRoute {
    let upstream = |region: &&str| Upstream {
        member: Name::new(&region.replace('/', "-")).unwrap(),
        region: RegionName::new(region).unwrap(),
        host: "127.0.0.1".to_owned(),
        port: 5432,
    };
    DatabaseRoute {
        database: Name::new("ledger").unwrap(),
        class: "payroll/eu".to_owned(),
        role,
        listen: "127.0.0.1:6432".parse().unwrap(),
        upstreams: regions.iter().map(upstream).collect(),
    }
}

fn members(cluster: &Cluster) -> usize {
    cluster.load_assignment.as_ref().unwrap().endpoints[0].lb_endpoints.len()
}

#[test]
fn neither_a_group_nor_a_member_outside_the_permitted_set_is_routed() {
    let fleet = fleet();
    let readers = route(Role::Reader, &["azure/westeurope", "gcp/europe-west1", "aws/unknown"]);
    assert_eq!(readers.translate(&fleet, EDGE_US), None);
    assert_eq!(members(&readers.translate(&fleet, EDGE_DE).unwrap().0), 1);
    let abroad = route(Role::Writer(Epoch(1)), &["gcp/us-east4"]);
    assert_eq!(members(&abroad.translate(&fleet, EDGE_DE).unwrap().0), 0);
    assert!(abroad.problem(&fleet).unwrap().contains("is in gcp/us-east4, where payroll/eu is not permitted"));
}

#[test]
fn a_route_takes_no_port_from_a_service_and_needs_its_class() {
    let (fleet, good) = (fleet(), route(Role::Reader, &["azure/westeurope"]));
    assert_eq!(good.problem(&fleet), None);
    let clashing = DatabaseRoute { listen: "0.0.0.0:18080".parse().unwrap(), ..good.clone() };
    let classless = DatabaseRoute { class: "payroll/none".to_owned(), ..good };
    for (route, fragment) in
        [(clashing, "service payroll also listens on port 18080"), (classless, "no class `payroll/none`")]
    {
        assert_eq!(route.translate(&fleet, EDGE_DE), None);
        assert!(route.problem(&fleet).unwrap().contains(fragment));
    }
}

#[test]
fn the_filter_chain_changes_exactly_when_sessions_must_end() {
    let (wide, mut narrow) = (fleet(), fleet());
    narrow.classes[EU.at()].permitted = Permitted::Only([country("DE")].into());
    let chain = |role, regions: &[&str], fleet| route(role, regions).translate(fleet, EDGE_DE).unwrap().1.filter_chains;
    let (dutch, german) = (["azure/westeurope"], ["aws/eu-central-1"]);
    let writer = Role::Writer(Epoch(1));
    assert_ne!(chain(writer, &dutch, &wide), chain(Role::Writer(Epoch(2)), &dutch, &wide));
    assert_ne!(chain(writer, &dutch, &wide), chain(writer, &dutch, &narrow));
    assert_eq!(chain(writer, &german, &wide), chain(writer, &german, &narrow));
    assert_eq!(chain(Role::Reader, &dutch, &wide), chain(Role::Reader, &german, &wide));
    assert_ne!(chain(Role::Reader, &dutch, &wide), chain(Role::Reader, &dutch, &narrow));
}
