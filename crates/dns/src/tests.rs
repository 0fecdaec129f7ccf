//! Tests from a table and a query to the response, which Hickory decodes.

mod choice;
mod geography;
mod protocol;
#[path = "../../../fuzz/replay.rs"]
mod replay;
mod table;
mod zone;

use crate::answers::Answers;
use crate::choice::ProbeResults;
use crate::table::Table;
use crate::{Outcome, Request, answer, fuzzing};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, Record, RecordType};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use tidegate_proto::v1::DnsTable;

const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 200));
const EU: &str = "eu.shop.gslb.example.";

fn encode(wire: &DnsTable, own: Option<&ProbeResults>) -> Answers {
    Answers::new(&Table::try_from(wire).unwrap(), own).unwrap()
}

fn query(name: &str, record_type: RecordType) -> Message {
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), record_type));
    message
}

struct Response {
    outcome: Outcome,
    message: Message,
}

fn respond(answers: &Answers, request: &Request<'_>) -> Response {
    let mut bytes = Vec::new();
    let outcome = answer(Some(answers), request, &mut bytes);
    Response { outcome, message: Message::from_vec(&bytes).unwrap() }
}

fn send(answers: &Answers, query: &Message) -> Response {
    respond(answers, &Request::udp(&query.to_vec().unwrap(), RESOLVER, 0))
}

/// The data of the records, separated by spaces.
fn data(records: &[Record]) -> String {
    let all: Vec<String> = records.iter().map(|record| record.data.to_string()).collect();
    all.join(" ")
}

/// Each distinct answer and its percentage, over evenly spaced random numbers.
fn percentages_of(answers: &Answers, request: Request<'_>) -> Vec<String> {
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for step in 0..100 {
        let response = respond(answers, &Request { random: step * 100, ..request });
        *counts.entry(data(&response.message.answers)).or_default() += 1;
    }
    counts.into_iter().map(|(answer, count)| format!("{count}% {answer}")).collect()
}

fn percentages(answers: &Answers, name: &str, record_type: RecordType) -> Vec<String> {
    percentages_of(answers, Request::udp(&query(name, record_type).to_vec().unwrap(), RESOLVER, 0))
}

#[test]
fn corpus_entries_are_accepted_or_rejected_as_named() {
    replay::replay("dns_query", fuzzing::query);
    replay::replay("dns_table", fuzzing::table);
}
