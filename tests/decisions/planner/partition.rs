//! Gossip partitions: probers that are lost at the same time while their regions are healthy.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::cycle;

const WEEK: u64 = 7 * 86_400_000;

/// The names of the probers found to be partitioned, given how many milliseconds ago each was lost.
fn partitioned(w: &mut World, lost: &[(&str, u64)]) -> Vec<String> {
    let mut input = w.input();
    let member = |(name, ago): &(&str, u64)| LostMember {
        vantage: vantage(&w.fleet, name),
        since: Mono(input.now.0 - ago * 1_000_000),
    };
    input.view.lost_members = lost.iter().map(member).collect();
    input.view.lost_members.sort_unstable();
    let output = cycle(&input);
    w.state = output.state;
    let found = w.state.partition.iter().flat_map(|p| &p.lost);
    found.map(|v| w.fleet.vantages[v.at()].name.to_string()).collect()
}

/// Vantages, and how many milliseconds ago each was lost.
type Lost<'a> = &'a [(&'a str, u64)];

#[test]
fn probers_lost_one_by_one_are_not_a_partition() {
    let none: [&str; 0] = [];
    let cases: [(Lost<'_>, &[&str]); 5] = [
        (&[("aws-1", 2_000)], &none),
        (&[("aws-1", WEEK), ("gcp-1", 2_000)], &none),
        (&[("aws-1", 12_001), ("gcp-1", 2_000)], &none),
        (&[("aws-1", 12_000), ("gcp-1", 2_000)], &["aws-1", "gcp-1"]),
        (&[("azure-1", WEEK), ("aws-1", 9_000), ("gcp-1", 2_000)], &["aws-1", "gcp-1"]),
    ];
    for (lost, expected) in cases {
        let mut w = World::settled(payroll());
        w.run(20_000);
        w.clock += 2 * WEEK;
        w.run(20_000);
        assert_eq!(partitioned(&mut w, lost), expected, "{lost:?}");
    }
}

/// A partition lasts as long as two of its probers are still lost. A prober that dies later is not part of it.
#[test]
fn partition_lasts_while_two_of_its_probers_are_lost() {
    let mut w = World::settled(payroll());
    w.run(20_000);
    assert_eq!(partitioned(&mut w, &[("aws-1", 2_000), ("gcp-1", 2_000)]).len(), 2);
    w.run(60_000);
    w.state.partition =
        Some(Partition { since: at(0), lost: vec![vantage(&w.fleet, "aws-1"), vantage(&w.fleet, "gcp-1")] });
    assert_eq!(partitioned(&mut w, &[("aws-1", 62_000), ("gcp-1", 62_000), ("azure-1", 2_000)]), ["aws-1", "gcp-1"]);
    assert!(partitioned(&mut w, &[("aws-1", 62_000), ("azure-1", 2_000)]).is_empty());
}
