//! Entry points for the fuzz targets. Each returns whether the input was accepted, and panics if a property fails.

use crate::answers::Answers;
use crate::choice::{ProbeResults, Reachability};
use crate::fixtures;
use crate::geography::Geography;
use crate::query::HEADER_LEN;
use crate::table::Table;
use crate::{Outcome, Request, UDP_PAYLOAD_MAX, answer};
use hickory_proto::op::Message;
use prost::Message as _;
use std::net::IpAddr;
use std::sync::LazyLock;
use tidegate_proto::v1::DnsTable;

static ANSWERS: LazyLock<Answers> = LazyLock::new(|| {
    let table = Table::try_from(&fixtures::table()).expect("a valid table");
    Answers::new(&table, None).expect("a table that can be encoded")
});
static GEOGRAPHY: LazyLock<Geography> =
    LazyLock::new(|| Geography::new(fixtures::COUNTRIES.to_vec()).expect("a valid file"));

/// Answers a datagram. The response must fit a datagram, and Hickory must be able to decode it.
pub fn query(data: &[u8]) -> bool {
    let request = Request::udp(data, IpAddr::from([198, 51, 100, 1]), data.len() as u32);
    let mut response = Vec::new();
    let outcome = answer(Some(&*ANSWERS), &Request { geography: Some(&*GEOGRAPHY), ..request }, &mut response);
    if outcome == Outcome::Ignored {
        assert!(response.is_empty());
        return false;
    }
    assert!((HEADER_LEN..=usize::from(UDP_PAYLOAD_MAX)).contains(&response.len()));
    assert_eq!(response[..2], data[..2]);
    let decoded = Message::from_vec(&response).expect("a well-formed response");
    assert_eq!(decoded.answers.is_empty(), outcome != Outcome::Answer);
    if outcome == Outcome::FormErr {
        assert!(response.len() <= data.len(), "a malformed query must not be amplified");
    }
    outcome != Outcome::FormErr
}

/// Decodes a table, and encodes its answers by the plan and with its first edge failing.
pub fn table(data: &[u8]) -> bool {
    let Ok(wire) = DnsTable::decode(data) else { return false };
    let Ok(table) = Table::try_from(&wire) else { return false };
    let mut own = ProbeResults::default();
    if let Some(edge) = table.edges.first() {
        for target in &edge.targets {
            own.set(&edge.group, &target.host, Reachability::Failing);
        }
    }
    Answers::new(&table, None).is_ok() && Answers::new(&table, Some(&own)).is_ok()
}
