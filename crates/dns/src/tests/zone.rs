//! The records of a zone, and its negative answers.

use super::{EU, data, encode, percentages, query, send};
use crate::{Outcome, fixtures};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, RecordType};

#[test]
fn answer_has_the_addresses_of_one_group_drawn_by_weight() {
    let answers = encode(&fixtures::table(), None);
    assert_eq!(percentages(&answers, EU, RecordType::A), ["75% 192.0.2.10 192.0.2.11", "25% 192.0.2.20"]);
    let message = send(&answers, &query(EU, RecordType::A)).message;
    assert!(message.metadata.authoritative && !message.metadata.recursion_available);
    assert!(message.answers.iter().all(|record| record.ttl == 10 && record.name.to_ascii() == EU));
}

#[test]
fn existing_name_without_the_type_gets_nodata_with_the_soa() {
    let mut table = fixtures::table();
    table.zones[0].names[1].ttl_seconds = 7;
    let answers = encode(&table, None);
    for (name, record_type) in [
        (EU, RecordType::HTTPS),
        (EU, RecordType::CAA),
        (EU, RecordType::NS),
        ("www.gslb.example.", RecordType::AAAA),
        ("shop.gslb.example.", RecordType::A),
        ("edge.gslb.example.", RecordType::A),
        ("gslb.example.", RecordType::DNSKEY),
        ("denied.gslb.example.", RecordType::A),
        ("denied.gslb.example.", RecordType::ANY),
    ] {
        let response = send(&answers, &query(name, record_type));
        let message = response.message;
        assert_eq!(response.outcome, Outcome::NoData, "{name} {record_type}");
        assert_eq!(message.metadata.response_code, ResponseCode::NoError);
        assert!(message.metadata.authoritative && message.answers.is_empty());
        let record = &message.authorities[0];
        assert_eq!(record.name.to_ascii(), "gslb.example.");
        assert_eq!(record.ttl, 7);
        assert!(matches!(&record.data, RData::SOA(soa) if soa.minimum == 7));
    }
}

#[test]
fn unknown_name_gets_nxdomain_in_the_zone_and_a_refusal_outside() {
    let answers = encode(&fixtures::table(), None);
    for name in ["other.gslb.example.", "a.b.eu.shop.gslb.example."] {
        let message = send(&answers, &query(name, RecordType::A)).message;
        assert_eq!(message.metadata.response_code, ResponseCode::NXDomain, "{name}");
        assert!(message.metadata.authoritative);
        assert!(data(&message.authorities).starts_with("ns1.gslb.example. hostmaster.gslb.example. 1 "));
    }
    for name in [".", "example.", "xgslb.example.", "ns2.other.example.", "lb.cloud.example."] {
        let message = send(&answers, &query(name, RecordType::A)).message;
        assert_eq!(message.metadata.response_code, ResponseCode::Refused, "{name}");
        assert!(!message.metadata.authoritative && message.authorities.is_empty());
    }
}

#[test]
fn apex_has_its_soa_and_its_name_servers_with_glue() {
    let answers = encode(&fixtures::table(), None);
    let soa = send(&answers, &query("gslb.example.", RecordType::SOA)).message;
    assert_eq!(data(&soa.answers), "ns1.gslb.example. hostmaster.gslb.example. 1 14400 3600 1209600 10");
    let ns = send(&answers, &query("gslb.example.", RecordType::NS)).message;
    assert_eq!(data(&ns.answers), "ns1.gslb.example. ns2.other.example.");
    assert_eq!(data(&ns.additionals), "192.0.2.53 2001:db8::53");
    assert!(ns.answers.iter().chain(&ns.additionals).all(|record| record.ttl == 3_600));
    assert_eq!(percentages(&answers, "ns1.gslb.example.", RecordType::AAAA), ["100% 2001:db8::53"]);
}

#[test]
fn name_with_a_host_name_group_always_answers_with_a_cname() {
    let answers = encode(&fixtures::table(), None);
    let alias = |record_type| percentages(&answers, "alias.gslb.example.", record_type);
    assert_eq!(alias(RecordType::A), ["50% lb.cloud.example.", "50% nl.edge.gslb.example. 192.0.2.20"]);
    for record_type in [RecordType::AAAA, RecordType::CNAME, RecordType::CAA, RecordType::SOA, RecordType::ANY] {
        assert_eq!(alias(record_type), ["50% lb.cloud.example.", "50% nl.edge.gslb.example."], "{record_type}");
    }
}

#[test]
fn only_members_of_a_cname_have_an_edge_name() {
    let answers = encode(&fixtures::table(), None);
    assert_eq!(percentages(&answers, "fr.edge.gslb.example.", RecordType::A), ["100% 192.0.2.30"]);
    assert_eq!(send(&answers, &query("us.edge.gslb.example.", RecordType::A)).outcome, Outcome::NxDomain);
}

#[test]
fn any_gets_one_record_set() {
    let answers = encode(&fixtures::table(), None);
    assert_eq!(data(&send(&answers, &query(EU, RecordType::ANY)).message.answers), "192.0.2.10 192.0.2.11");
    let apex = send(&answers, &query("gslb.example.", RecordType::ANY)).message;
    assert_eq!(apex.answers.iter().map(|record| record.record_type()).collect::<Vec<_>>(), [RecordType::SOA]);
}
