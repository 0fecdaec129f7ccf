//! Answers that depend on the client's location, and the file that gives it.

use super::{EU, encode, percentages_of, query, respond};
use crate::geography::Geography;
use crate::{Request, fixtures};
use hickory_proto::op::Edns;
use hickory_proto::rr::RecordType;
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use tidegate_proto::v1::DnsTable;

const WWW: &str = "www.gslb.example.";
const EUROPE: &str = "100% 192.0.2.20";
const AMERICA: &str = "100% 192.0.2.40";
const GERMAN_RESOLVER: &str = "198.51.100.1";

struct Located {
    percentages: Vec<String>,
    scope: Option<u8>,
}

fn locate(table: &DnsTable, name: &str, resolver: &str, subnet: Option<&str>) -> Located {
    let mut sent = query(name, RecordType::A);
    if let Some(subnet) = subnet {
        let (address, prefix) = subnet.split_once('/').unwrap();
        let subnet = ClientSubnet::new(address.parse().unwrap(), prefix.parse().unwrap(), 0);
        sent.edns.insert(Edns::new()).options_mut().insert(EdnsOption::Subnet(subnet));
    }
    let bytes = sent.to_vec().unwrap();
    let geography = Geography::new(fixtures::COUNTRIES.to_vec()).unwrap();
    let request = Request { geography: Some(&geography), ..Request::udp(&bytes, resolver.parse().unwrap(), 0) };
    let answers = encode(table, None);
    let edns = respond(&answers, &request).message.edns;
    let scope = edns.map(|edns| {
        let Some(EdnsOption::Subnet(echoed)) = edns.option(EdnsCode::Subnet) else { panic!("no subnet in {edns}") };
        assert_eq!(Some(format!("{}/{}", echoed.addr(), echoed.source_prefix()).as_str()), subnet);
        echoed.scope_prefix()
    });
    Located { percentages: percentages_of(&answers, request), scope }
}

#[test]
fn resolver_gets_the_edges_of_its_area_by_country_and_then_continent() {
    let answers = |resolver| locate(&fixtures::table(), WWW, resolver, None).percentages;
    assert_eq!(answers(GERMAN_RESOLVER), [EUROPE]);
    assert_eq!(answers("198.51.100.130"), [AMERICA]);
    assert_eq!(answers("2001:db8:100::1"), [AMERICA]);
    assert_eq!(answers("198.51.100.200"), [EUROPE], "Turkey is listed");
    assert_eq!(answers("203.0.113.1"), [EUROPE], "Greenland is listed, although its continent is another area's");
    assert_eq!(answers("192.0.2.200"), ["50% 192.0.2.20", "50% 192.0.2.40"]);
}

#[test]
fn client_subnet_takes_precedence_and_gets_the_matched_prefix_as_scope() {
    for (subnet, expected, scope) in
        [("198.51.100.144/28", AMERICA, 26), ("2001:db8:1ff::/56", AMERICA, 40), ("0.0.0.0/0", EUROPE, 0)]
    {
        let located = locate(&fixtures::table(), WWW, GERMAN_RESOLVER, Some(subnet));
        assert_eq!(located.percentages, [expected], "{subnet}");
        assert_eq!(located.scope, Some(scope), "{subnet}");
    }
}

#[test]
fn scope_is_zero_if_the_response_is_the_same_everywhere() {
    let mut table = fixtures::table();
    let subnet = Some("198.51.100.144/28");
    assert_eq!(locate(&table, "ns1.gslb.example.", GERMAN_RESOLVER, subnet).scope, Some(0));
    assert_eq!(locate(&table, "none.gslb.example.", GERMAN_RESOLVER, subnet).scope, Some(0));
    table.zones[0].geography.clear();
    assert_eq!(locate(&table, WWW, GERMAN_RESOLVER, subnet).scope, Some(0));
}

#[test]
fn location_never_adds_an_edge_to_a_name() {
    let located = locate(&fixtures::table(), EU, "198.51.100.130", None);
    assert_eq!(located.percentages, ["75% 192.0.2.10 192.0.2.11", "25% 192.0.2.20"]);
}

#[test]
fn drain_moves_the_clients_of_an_area_in_steps() {
    let answers = |share: u32| {
        let mut table = fixtures::table();
        table.zones[0].names[1].members[0].share = share;
        table.zones[0].names[1].members[1].share = 10_000 - share;
        locate(&table, WWW, GERMAN_RESOLVER, None).percentages
    };
    assert_eq!(answers(4_000), ["80% 192.0.2.20", "20% 192.0.2.40"]);
    assert_eq!(answers(0), [AMERICA]);
}

#[test]
fn corrupt_file_is_refused_with_the_fix() {
    let whole = fixtures::COUNTRIES;
    let mut bad_tree = whole.to_vec();
    bad_tree[..6].fill(0xFF);
    for file in [Vec::new(), b"<html>".to_vec(), whole[..whole.len() / 2].to_vec(), whole[64..].to_vec(), bad_tree] {
        let message = Geography::new(file).unwrap_err().to_string();
        assert!(message.contains("download and unpack"), "{message}");
    }
}

#[test]
fn file_without_locations_is_refused_with_the_fix() {
    let mut file = fixtures::COUNTRIES.to_vec();
    for key in ["iso_code", "continent"] {
        let position = file.windows(key.len()).position(|window| window == key.as_bytes()).unwrap();
        file[position] = b'x';
    }
    let message = Geography::new(file).unwrap_err().to_string();
    assert!(message.contains("Country or City"), "{message}");
}
