//! Headers, EDNS, truncation, refusals and malformed queries.

use super::{EU, RESOLVER, Response, encode, query, respond, send};
use crate::{Outcome, Request, Transport, answer, fixtures, fuzzing};
use hickory_proto::op::{Edns, Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsOption};
use hickory_proto::rr::{DNSClass, RecordType};
use proptest::prelude::*;

fn with_edns(configure: impl FnOnce(&mut Edns)) -> Message {
    let mut edns = Edns::new();
    configure(&mut edns);
    let mut message = query(EU, RecordType::A);
    message.edns = Some(edns);
    message
}

fn with_option(code: u16, data: &[u8]) -> Message {
    with_edns(|edns| edns.options_mut().insert(EdnsOption::Unknown(code, data.to_vec())))
}

fn send_fixture(query: &Message) -> Response {
    send(&encode(&fixtures::table(), None), query)
}

#[test]
fn response_echoes_the_id_the_flags_and_the_case_of_the_name() {
    let name = "Eu.sHOp.GsLb.exAMple.";
    let mut sent = query(name, RecordType::A);
    sent.metadata.recursion_desired = true;
    sent.metadata.checking_disabled = true;
    sent.metadata.authentic_data = true;
    let message = send_fixture(&sent).message;
    assert_eq!(message.metadata.id, 0x1234);
    assert!(message.metadata.recursion_desired && message.metadata.checking_disabled);
    assert!(!message.metadata.authentic_data && message.edns.is_none());
    assert_eq!(message.queries[0].name.to_ascii(), name);
    assert_eq!(message.answers[0].name.to_ascii(), name);
}

#[test]
fn edns_response_has_our_payload_size_and_no_unknown_option_or_flag() {
    let sent = with_edns(|edns| {
        edns.set_max_payload(4_096).set_dnssec_ok(true);
        edns.flags_mut().z = 0x40;
        edns.options_mut().insert(EdnsOption::Unknown(100, vec![1, 2]));
    });
    let mut expected = Edns::new();
    expected.set_max_payload(1_232).set_dnssec_ok(true);
    let response = send_fixture(&sent);
    assert_eq!(response.outcome, Outcome::Answer);
    assert_eq!(response.message.edns, Some(expected));
}

#[test]
fn later_edns_version_gets_badvers() {
    let sent = with_edns(|edns| {
        edns.set_version(1);
    });
    let message = send_fixture(&sent).message;
    assert_eq!(u16::from(message.metadata.response_code), 16);
    assert!(message.answers.is_empty());
    assert_eq!(message.edns.unwrap().version(), 0);
}

#[test]
fn response_is_truncated_only_if_it_exceeds_the_transports_size() {
    let is_truncated = |addresses: u8, payload: Option<u16>, transport: Transport| {
        let hosts: Vec<String> = (0..addresses).map(|host| format!("192.0.2.{host}")).collect();
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let mut table = fixtures::table();
        table.edges[0] = fixtures::edge("de", "europe", &hosts);
        let mut sent = query(EU, RecordType::A);
        if let Some(payload) = payload {
            sent.edns.insert(Edns::new()).set_max_payload(payload);
        }
        let bytes = sent.to_vec().unwrap();
        let message =
            respond(&encode(&table, None), &Request { transport, ..Request::udp(&bytes, RESOLVER, 0) }).message;
        assert_eq!(message.queries, sent.queries);
        assert_eq!(message.edns.is_some(), payload.is_some());
        assert_eq!(message.answers.len(), if message.metadata.truncation { 0 } else { usize::from(addresses) });
        message.metadata.truncation
    };
    // The header and the question have 38 bytes, the OPT record has 11, and each address has 16.
    assert!(!is_truncated(29, None, Transport::Udp));
    assert!(is_truncated(30, None, Transport::Udp));
    assert!(!is_truncated(30, Some(529), Transport::Udp));
    assert!(is_truncated(30, Some(528), Transport::Udp));
    assert!(!is_truncated(73, Some(4_096), Transport::Udp));
    assert!(is_truncated(74, Some(4_096), Transport::Udp));
    assert!(!is_truncated(200, None, Transport::Tcp));
    assert!(is_truncated(1, Some(4_096), Transport::LimitedUdp));
}

#[test]
fn transfers_updates_and_other_classes_are_refused() {
    let with_opcode = |opcode| {
        let mut message = query("gslb.example.", RecordType::SOA);
        message.metadata.op_code = opcode;
        message
    };
    let mut chaos = query(EU, RecordType::TXT);
    chaos.queries[0].query_class = DNSClass::CH;
    for (sent, code) in [
        (query("gslb.example.", RecordType::AXFR), ResponseCode::Refused),
        (query("gslb.example.", RecordType::IXFR), ResponseCode::Refused),
        (chaos, ResponseCode::Refused),
        (with_opcode(OpCode::Update), ResponseCode::Refused),
        (with_opcode(OpCode::Notify), ResponseCode::Refused),
        (with_opcode(OpCode::Status), ResponseCode::NotImp),
    ] {
        let message = send_fixture(&sent).message;
        assert_eq!(message.metadata.response_code, code, "{sent}");
        assert_eq!(message.metadata.op_code, sent.metadata.op_code);
        assert!(message.answers.is_empty());
    }
}

#[test]
fn instance_without_a_table_answers_servfail() {
    let mut response = Vec::new();
    answer(None, &Request::udp(&query(EU, RecordType::A).to_vec().unwrap(), RESOLVER, 0), &mut response);
    assert_eq!(Message::from_vec(&response).unwrap().metadata.response_code, ResponseCode::ServFail);
}

#[test]
fn query_that_is_cut_short_gets_formerr_or_silence() {
    let answers = encode(&fixtures::table(), None);
    let whole = with_option(8, &[0, 1, 24, 0, 198, 51, 100]).to_vec().unwrap();
    let outcome = |bytes: &[u8]| answer(Some(&answers), &Request::udp(bytes, RESOLVER, 0), &mut Vec::new());
    assert_eq!(outcome(&whole), Outcome::Answer);
    for length in 0..whole.len() {
        let expected = if length < 12 { Outcome::Ignored } else { Outcome::FormErr };
        assert_eq!(outcome(&whole[..length]), expected, "{length} bytes");
    }
}

#[test]
fn response_to_a_query_that_is_cut_short_is_no_longer_than_the_query() {
    let answers = encode(&fixtures::table(), None);
    let whole = with_option(8, &[0, 1, 24, 0, 198, 51, 100]).to_vec().unwrap();
    for length in 0..whole.len() {
        let mut response = Vec::new();
        answer(Some(&answers), &Request::udp(&whole[..length], RESOLVER, 0), &mut response);
        assert!(response.len() <= length, "{length} bytes got {}", response.len());
    }
}

#[test]
fn malformed_client_subnet_gets_formerr_with_edns() {
    let subnets: [&[u8]; 5] = [
        &[0, 3, 8, 0, 10],
        &[0, 1, 24, 0, 198, 51],
        &[0, 1, 8, 0, 198, 51],
        &[0, 1, 23, 0, 198, 51, 101],
        &[0, 1, 40, 0, 198, 51, 100, 0, 0],
    ];
    for subnet in subnets {
        let message = send_fixture(&with_option(8, subnet)).message;
        assert_eq!(message.metadata.response_code, ResponseCode::FormErr, "{subnet:?}");
        assert!(message.edns.is_some());
    }
}

#[test]
fn outcomes_are_listed_in_the_order_of_their_discriminants() {
    assert!(Outcome::ALL.iter().enumerate().all(|(index, outcome)| *outcome as usize == index));
}

proptest! {
    #[test]
    fn any_query_that_hickory_encodes_is_understood(
        labels in "([a-zA-Z0-9]{1,20}\\.){0,4}",
        record_type in 1_u16..251,
        has_edns: bool,
    ) {
        let mut sent = query(&format!("{labels}gslb.example."), RecordType::from(record_type));
        sent.edns = has_edns.then(Edns::new);
        let message = send_fixture(&sent).message;
        prop_assert!(message.metadata.authoritative);
        prop_assert!(message.queries[0].name.eq_case(&sent.queries[0].name));
        prop_assert_eq!(message.queries[0].query_type, sent.queries[0].query_type);
    }

    #[test]
    fn damaged_query_gets_a_well_formed_response_or_none(changes in prop::collection::vec(any::<[u8; 2]>(), 1..4)) {
        let subnet = EdnsOption::Subnet(ClientSubnet::new("198.51.100.0".parse().unwrap(), 24, 0));
        let mut bytes = with_edns(|edns| edns.options_mut().insert(subnet)).to_vec().unwrap();
        for [position, value] in changes {
            let position = usize::from(position) % bytes.len();
            bytes[position] = value;
        }
        // It asserts the properties of the response.
        fuzzing::query(&bytes);
    }
}
