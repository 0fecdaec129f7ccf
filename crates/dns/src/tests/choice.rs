//! The choice of edges and addresses, by the plan and by own probes.

use super::{EU, data, encode, percentages, query, send};
use crate::choice::{ProbeResults, Reachability, choose};
use crate::fixtures::{self, DE, FR, NL};
use crate::table::Table;
use hickory_proto::rr::RecordType;
use proptest::prelude::*;
use tidegate_proto::v1::{DnsTable, DnsTableStatus};

const PLANNED: [&str; 2] = ["75% 192.0.2.10 192.0.2.11", "25% 192.0.2.20"];

/// Every target passes, except those of the groups, and the hosts, in `failing`.
fn probes(table: &DnsTable, failing: &[&str]) -> ProbeResults {
    let mut results = ProbeResults::default();
    for edge in &table.edges {
        for target in &edge.targets {
            let fails = failing.contains(&edge.group.as_str()) || failing.contains(&target.host.as_str());
            results.set(&edge.group, &target.host, if fails { Reachability::Failing } else { Reachability::Passing });
        }
    }
    results
}

/// The answers for the first name while there is no leader.
fn without_leader(table: &DnsTable, failing: &[&str], record_type: RecordType) -> Vec<String> {
    percentages(&encode(table, Some(&probes(table, failing))), EU, record_type)
}

/// Changes the plan for a member of the first name.
fn plan(table: &mut DnsTable, edge: u32, status: DnsTableStatus, share: u32) {
    let member = table.zones[0].names[0].members.iter_mut().find(|member| member.edge == edge).unwrap();
    member.set_status(status);
    member.share = share;
}

#[test]
fn own_probes_fail_over_within_the_tier_and_then_to_the_next() {
    let table = fixtures::table();
    assert_eq!(without_leader(&table, &["fr"], RecordType::A), PLANNED);
    assert_eq!(without_leader(&table, &["de"], RecordType::A), ["100% 192.0.2.20"]);
    assert_eq!(without_leader(&table, &["de", "nl"], RecordType::A), ["100% 192.0.2.30"]);
}

#[test]
fn plan_stays_if_no_member_is_reachable_although_another_edge_is() {
    assert_eq!(without_leader(&fixtures::table(), &["de", "nl", "fr"], RecordType::A), PLANNED);
}

#[test]
fn plan_stays_until_probes_have_results() {
    assert_eq!(percentages(&encode(&fixtures::table(), Some(&ProbeResults::default())), EU, RecordType::A), PLANNED);
}

#[test]
fn drained_edge_is_used_only_if_no_other_is_alive() {
    let mut table = fixtures::table();
    plan(&mut table, DE, DnsTableStatus::Usable, 10_000);
    plan(&mut table, NL, DnsTableStatus::Drained, 0);
    assert_eq!(without_leader(&table, &[], RecordType::A), ["100% 192.0.2.10 192.0.2.11"]);
    assert_eq!(without_leader(&table, &["de"], RecordType::A), ["100% 192.0.2.30"]);
    assert_eq!(without_leader(&table, &["de", "fr"], RecordType::A), ["100% 192.0.2.20"]);
}

#[test]
fn recovered_edge_replaces_a_dead_one_but_an_edge_without_a_route_does_not() {
    let mut table = fixtures::table();
    plan(&mut table, DE, DnsTableStatus::NoRoute, 0);
    plan(&mut table, NL, DnsTableStatus::Down, 0);
    plan(&mut table, FR, DnsTableStatus::Usable, 10_000);
    assert_eq!(without_leader(&table, &["fr"], RecordType::A), ["100% 192.0.2.20"]);
    assert_eq!(without_leader(&table, &["fr", "nl"], RecordType::A), ["100% 192.0.2.30"]);
}

#[test]
fn edge_fails_although_this_host_cannot_probe_its_ipv6_address() {
    let table = fixtures::table();
    let mut own = probes(&table, &["de"]);
    own.set("de", "2001:db8::10", Reachability::Unknown);
    assert_eq!(percentages(&encode(&table, Some(&own)), EU, RecordType::A), ["100% 192.0.2.20"]);
}

#[test]
fn dead_address_of_a_live_edge_is_omitted() {
    let mut table = fixtures::table();
    assert_eq!(without_leader(&table, &["192.0.2.10"], RecordType::A), ["75% 192.0.2.11", "25% 192.0.2.20"]);
    table.edges[0].targets[1].excluded = true;
    assert_eq!(percentages(&encode(&table, None), EU, RecordType::A), ["75% 192.0.2.10", "25% 192.0.2.20"]);
}

#[test]
fn ipv6_is_drawn_among_the_edges_in_use_that_have_it() {
    let table = fixtures::table();
    assert_eq!(without_leader(&table, &[], RecordType::AAAA), ["100% 2001:db8::10"]);
    assert_eq!(without_leader(&table, &["de"], RecordType::AAAA), ["100% "], "the reserve must get no clients");
    assert_eq!(without_leader(&table, &["2001:db8::10"], RecordType::AAAA), ["100% "]);
    assert_eq!(without_leader(&table, &["de", "nl"], RecordType::AAAA), ["100% 2001:db8::30"]);
}

#[test]
fn reserve_answers_for_ipv4_if_the_edges_in_use_have_only_ipv6_left() {
    let failing = ["192.0.2.10", "192.0.2.11", "nl"];
    assert_eq!(without_leader(&fixtures::table(), &failing, RecordType::A), ["100% 192.0.2.30"]);
}

#[test]
fn cname_fails_over_too() {
    let table = fixtures::table();
    let answers = encode(&table, Some(&probes(&table, &["nl"])));
    assert_eq!(percentages(&answers, "alias.gslb.example.", RecordType::A), ["100% lb.cloud.example."]);
}

#[test]
fn cname_avoids_an_edge_that_has_only_ipv6_left() {
    let mut table = fixtures::table();
    table.edges[NL as usize] = fixtures::edge("nl", "europe", &["192.0.2.20", "2001:db8::20"]);
    table.edges[NL as usize].targets[0].excluded = true;
    let answers = encode(&table, None);
    for record_type in [RecordType::A, RecordType::AAAA, RecordType::CNAME] {
        assert_eq!(percentages(&answers, "alias.gslb.example.", record_type), ["100% lb.cloud.example."]);
    }
    let answers = encode(&table, Some(&probes(&table, &["192.0.2.20", "balanced"])));
    assert_eq!(percentages(&answers, "alias.gslb.example.", RecordType::A), ["100% fr.edge.gslb.example. 192.0.2.30"]);
}

#[test]
fn name_without_planned_shares_uses_its_first_usable_tier() {
    let mut table = fixtures::table();
    plan(&mut table, DE, DnsTableStatus::Usable, 0);
    plan(&mut table, NL, DnsTableStatus::Usable, 0);
    assert_eq!(percentages(&encode(&table, None), EU, RecordType::A), PLANNED);
}

proptest! {
    #[test]
    fn health_never_empties_an_answer_or_leads_outside_the_members(
        statuses in prop::array::uniform3(1_i32..=4),
        shares in prop::array::uniform3(prop_oneof![Just(0_u32), 1_u32..5_000]),
        results in prop::array::uniform8(0_usize..3),
        excluded: [bool; 8],
        has_leader: bool,
    ) {
        let mut wire = fixtures::table();
        for (index, member) in wire.zones[0].names[0].members.iter_mut().enumerate() {
            member.status = statuses[index];
            member.share = shares[index];
        }
        let mut own = ProbeResults::default();
        let mut index = 0;
        for edge in &mut wire.edges {
            for target in &mut edge.targets {
                let result = [Reachability::Unknown, Reachability::Passing, Reachability::Failing][results[index]];
                own.set(&edge.group, &target.host, result);
                target.excluded = excluded[index];
                index += 1;
            }
        }
        let own = if has_leader { None } else { Some(&own) };
        let table = Table::try_from(&wire).unwrap();
        let chosen = choose(&table, &table.zones[0].names[0], own);
        prop_assert!(!chosen.is_empty());
        prop_assert!(chosen.iter().all(|choice| choice.share > 0 && choice.edge <= FR as usize));
        let addresses = data(&send(&encode(&wire, own), &query(EU, RecordType::A)).message.answers);
        let permitted = ["192.0.2.10", "192.0.2.11", "192.0.2.20", "192.0.2.30"];
        prop_assert!(addresses.split(' ').all(|address| permitted.contains(&address)), "{:?}", addresses);
    }
}
