//! Tests of the fleet generator.

use super::*;
use std::collections::BTreeSet;

#[test]
fn generator_covers_every_size_and_fault() {
    let cases: Vec<GeneratedCase> = (0..2_000).map(GeneratedCase::new).collect();
    let range = |count: fn(&Topology) -> usize| cases.iter().map(|c| count(&c.topology)).collect::<BTreeSet<_>>();
    assert_eq!(range(|t| t.providers), (1..=4).collect());
    assert_eq!(range(|t| t.regions.iter().filter(|r| r.provider == 0).count()), (1..=3).collect());
    assert_eq!(range(|t| t.services.len()), (1..=20).collect());
    assert_eq!(range(|t| t.groups.len()), (1..=3).collect());
    let texts: Vec<String> = cases.iter().map(GeneratedCase::describe).collect();
    let fleets = ["hub: 0", "hub: 2", "hosts: true", "hosts: false", "probers: 1", "probers: 2", "DE+FR", "g1: 1"];
    let targets = ["of: p2, ", "of: p2/r1, ", "of: s2 in p1/r1", "of: s1-p1-r1-0", "what: stall", "what: pause"];
    for fragment in fleets.into_iter().chain(targets).chain(["refuse", "hang", "black-hole", "how: err"]) {
        assert!(texts.iter().filter(|text| text.contains(fragment)).count() >= 20, "{fragment}");
    }
}

#[test]
fn printed_files_reproduce_the_seed() {
    let case = GeneratedCase::new(3);
    let text = case.describe();
    let mut scenario = Scenario::parse(&text[text.find("apiVersion").unwrap()..], Path::new("copy.yaml")).unwrap();
    scenario.spec.fleet = Some(FleetSource::Text(case.configuration().unwrap()));
    let (copy, original) = (crate::fixtures::play(&scenario, 3), GeneratedCase::new(3).run(false));
    assert!(copy.events > 1_000 && copy.hash == original.hash, "{copy:?}");
}

#[test]
fn violations_are_grouped_by_kind() {
    let outcome = |seed, broken: &[&str]| Outcome {
        seed,
        broken: broken.iter().map(|&m| m.into()).collect(),
        ..Outcome::default()
    };
    let outcomes = [outcome(1, &["1 s: I8: a", "2 s: I8: b", "2 moves"]), outcome(2, &[]), outcome(3, &["1 s: I8: c"])];
    assert_eq!(violations_by_kind(&outcomes), ["I8: 2 seeds, first [1, 3]", "other: 1 seeds, first [1]"]);
}
