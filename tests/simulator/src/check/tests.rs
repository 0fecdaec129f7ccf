//! Each checker trips on a mutation of what it passes.

use super::limits::{within_limits, within_limits_as_published, within_shares};
use super::*;
use crate::fixtures::{self, example_fleet, one_fault, provider, region, verdict, world_at};
use tidegate_domain::{Alarm, Bps, ClassIx, ClassSplit, GroupIx, Name, Weight};

fn class(fleet: &Fleet, name: &str) -> ClassIx {
    (0..fleet.classes.len()).map(ClassIx::from).find(|c| fleet.class_name(*c) == name).expect(name)
}

/// Checks a Down verdict on `subject` against reports that arrived 100 ms ago. No edge sees errors.
fn check_down(fleet: &Fleet, subject: Subject, reports: &[Option<VantageReport>]) -> Result<(), String> {
    let evidence = Evidence { reports, now: Mono(5_100_000_000), failing: &BTreeSet::new(), cut_off: &[] };
    meets_quorum(fleet, &verdict(subject, Health::Down), evidence)
}

/// All of `payroll/eu` in Frankfurt.
fn plan(fleet: &Fleet) -> Plan {
    let split = ClassSplit {
        class: class(fleet, "payroll/eu"),
        group: fleet.group(&Name::new("edge-de").unwrap()).unwrap(),
        serving: Serving::Routed { shed: Bps::ZERO },
        weights: vec![Weight { region: region(fleet, "aws/eu-central-1"), share: Bps::FULL }],
        spill: vec![vec![region(fleet, "gcp/europe-west4")]],
    };
    Plan { fleet: fleet.revision, splits: vec![split], ..Plan::default() }
}

#[test]
fn i2_a_generation_or_a_term_that_falls_trips() {
    let stamp = |generation, decided, term, start| PublicationStamp { generation, term, decided, start };
    let last = stamp(3, 5, 5, 2);
    assert_eq!(monotonic(None, stamp(1, 1, 1, 1)), Ok(()));
    for (good, what) in [
        (last, "published again"),
        (stamp(4, 5, 5, 2), "the next generation"),
        (stamp(3, 5, 6, 3), "another server takes over the stored plan"),
        (stamp(4, 6, 6, 3), "that server decides a new plan"),
    ] {
        assert_eq!(monotonic(Some(last), good), Ok(()), "{what}");
    }
    for (bad, what) in [
        (stamp(2, 5, 5, 2), "the generation falls"),
        (stamp(4, 4, 4, 3), "the term falls"),
        (stamp(4, 5, 5, 3), "two starts have one term"),
        (stamp(4, 6, 6, 2), "a term rises without a start"),
        (stamp(4, 5, 6, 3), "it was decided under the term before"),
        (stamp(3, 6, 6, 3), "one generation has two plans"),
    ] {
        assert!(monotonic(Some(last), bad).unwrap_err().starts_with("I2"), "{what}");
    }
    assert!(monotonic(None, stamp(1, 2, 1, 1)).is_err());
}

#[test]
fn i6_forbidden_region_trips_as_weight_and_as_spill() {
    let fleet = example_fleet();
    let good = plan(&fleet);
    assert_eq!(permitted(&fleet, &good), Ok(()));
    let belgium = region(&fleet, "gcp/europe-west1");
    let mut weight = good.clone();
    weight.splits[0].weights[0].region = belgium;
    let mut spill = good;
    spill.splits[0].spill.push(vec![belgium]);
    for bad in [weight, spill] {
        assert!(permitted(&fleet, &bad).unwrap_err().starts_with("I6"));
    }
}

#[test]
fn i8_region_over_limit_trips_unless_all_are_down() {
    let mut fleet = example_fleet();
    let good = plan(&fleet);
    assert_eq!(within_limits(&fleet, &good, &[]), Ok(()));
    let frankfurt = region(&fleet, "aws/eu-central-1").at();
    fleet.regions[frankfurt].capacity.0 = 10_000;
    assert!(within_limits(&fleet, &good, &[]).unwrap_err().starts_with("I8"));
    assert_eq!(within_limits(&fleet, &good, &[Alarm::AllDown { class: good.splits[0].class }]), Ok(()));
    let other = Alarm::AllDown { class: class(&fleet, "payroll/open") };
    assert!(within_limits(&fleet, &good, &[other]).is_err(), "another class's loss excuses nothing here");
}

#[test]
fn i8_provider_share_above_max_trips_when_headroom_exists() {
    let mut fleet = example_fleet();
    let after = plan(&fleet);
    let (eu, frankfurt) = (after.splits[0].class, region(&fleet, "aws/eu-central-1"));
    let west = region(&fleet, "gcp/europe-west4");
    fleet.classes[eu.at()].provider_share_max = Bps::clamped(6_000);
    let mut before = after.clone();
    before.splits[0].weights = vec![
        Weight { region: frankfurt, share: Bps::clamped(6_000) },
        Weight { region: west, share: Bps::clamped(4_000) },
    ];
    let has_headroom = |_: ClassIx, _: GroupIx, r: RegionIx| r == west;
    assert_eq!(within_shares(&fleet, &after, &before, has_headroom), Ok(()));
    let violation = within_shares(&fleet, &before, &after, has_headroom).unwrap_err();
    assert!(violation.starts_with("I8: payroll/eu at edge-de: aws gets 10000"), "{violation}");
    assert!(violation.contains("europe-west4"), "{violation}");
    assert_eq!(within_shares(&fleet, &before, &after, |_, _, _| false), Ok(()), "there is no other region");
    assert_eq!(within_shares(&fleet, &after, &after, has_headroom), Ok(()), "the share did not grow");
    fleet.regions[west.at()].capacity.0 = 0;
    assert_eq!(within_shares(&fleet, &before, &after, has_headroom), Ok(()), "it has no headroom");
}

#[test]
fn a_lost_route_trips() {
    let fleet = example_fleet();
    let good = plan(&fleet);
    assert_eq!(routes_stay(&fleet, &good, &good), Ok(()));
    let mut none = good.clone();
    none.splits[0].serving = Serving::NoRegion;
    let mut empty = good.clone();
    empty.splits[0].weights.clear();
    for bad in [none, empty, Plan::default()] {
        assert!(routes_stay(&fleet, &good, &bad).unwrap_err().starts_with("I14"));
    }
}

/// Reports in which every vantage is eligible and sees all of AWS fail.
fn reports(fleet: &Fleet, aws: ProviderIx) -> Vec<Option<VantageReport>> {
    let state = |e: &tidegate_domain::Endpoint| {
        if fleet.provider_of(e.region) == aws { TargetState::Failing } else { TargetState::Ok }
    };
    fixtures::reports(fleet, Mono(5_000_000_000), &fleet.endpoints.iter().map(state).collect::<Vec<_>>())
}

#[test]
fn i15_unsupported_verdict_trips() {
    let fleet = example_fleet();
    let aws = provider(&fleet, "aws");
    let virginia = region(&fleet, "aws/us-east-1");
    let endpoint = fleet.endpoints.iter().position(|e| e.region == virginia).unwrap();
    let subjects = [Subject::Provider(aws), Subject::Region(virginia), Subject::Endpoint(endpoint.into())];
    let good = reports(&fleet, aws);
    let inside = |v: usize| fleet.provider_of(fleet.vantages[v].region) == aws;
    type Mutation = fn(&mut VantageReport);
    let blind: Mutation = |r| r.targets.iter_mut().for_each(|t| *t = TargetState::Ok);
    let mutations: [(&str, Mutation); 5] = [
        ("stale", |r| r.arrived = Mono(0)),
        ("cut off", |r| r.local_health.reference_networks = 1),
        ("unreliable", |r| r.local_health.unreliable = true),
        ("on another revision", |r| r.revision = tidegate_domain::Revision([9; 32])),
        ("sees it healthy", blind),
    ];
    for subject in subjects {
        assert_eq!(check_down(&fleet, subject, &good), Ok(()));
        // Mutate four of the six vantages outside AWS; those inside see nothing wrong.
        for (what, mutate) in mutations {
            let mut bad = good.clone();
            let outside: Vec<usize> = (0..bad.len()).filter(|v| !inside(*v)).collect();
            for (v, report) in bad.iter_mut().enumerate() {
                let Some(report) = report.as_mut() else { continue };
                if inside(v) {
                    blind(report);
                } else if outside[..4].contains(&v) {
                    mutate(report);
                }
            }
            assert!(check_down(&fleet, subject, &bad).is_err(), "{what}: {subject:?}");
        }
        // Votes from only one provider.
        let mut one_provider = good.clone();
        let first = fleet.provider_of(fleet.vantages[(0..good.len()).find(|v| !inside(*v)).unwrap()].region);
        for v in (0..one_provider.len()).filter(|v| fleet.provider_of(fleet.vantages[*v].region) != first) {
            one_provider[v] = None;
        }
        assert!(check_down(&fleet, subject, &one_provider).unwrap_err().starts_with("I15"));
    }
}

#[test]
fn i15_without_quorum_accepts_only_unanimous_verdicts_below_provider() {
    let mut fleet = example_fleet();
    let (aws, gcp) = (provider(&fleet, "aws"), provider(&fleet, "gcp"));
    let providers: Vec<ProviderIx> = fleet.regions.iter().map(|region| region.provider).collect();
    fleet.vantages.retain(|v| v.name.as_str() == "aws-1" || providers[v.region.at()] == gcp);
    let inside = fleet.vantages.iter().position(|v| fleet.provider_of(v.region) == aws).unwrap();
    let home = Subject::Region(fleet.vantages[inside].region);
    let mut all = reports(&fleet, aws);
    assert_eq!(check_down(&fleet, home, &all), Ok(()));
    assert!(check_down(&fleet, Subject::Provider(aws), &all).is_err());
    all[inside].as_mut().unwrap().targets.fill(TargetState::Ok);
    assert!(check_down(&fleet, home, &all).is_err(), "the vantage inside disagrees");
    let blind = fixtures::reports(&fleet, Mono(5_000_000_000), &vec![TargetState::Failing; fleet.endpoints.len()]);
    assert_eq!(check_down(&fleet, home, &blind), Ok(()));
    fleet.references.clear();
    assert!(check_down(&fleet, home, &blind).is_err(), "no vantage reaches another provider");
}

#[test]
fn i11_uncommitted_publication_trips() {
    let fleet = example_fleet();
    let plan = plan(&fleet);
    let mut committed = CommittedPlan {
        generation: 4,
        term: 1,
        fleet: fleet.revision,
        decision: 9,
        plan: plan.clone(),
        fleet_blob: BlobHash([0; 32]),
        returning: Vec::new(),
        displaced: Vec::new(),
        ramps: Vec::new(),
    };
    assert_eq!(is_committed(Some(&committed), 4, &plan), Ok(()));
    assert!(is_committed(None, 4, &plan).unwrap_err().starts_with("I11"));
    assert!(is_committed(Some(&committed), 5, &plan).unwrap_err().starts_with("I11"));
    committed.plan.splits[0].weights[0].share = Bps::clamped(9_999);
    assert!(is_committed(Some(&committed), 4, &plan).unwrap_err().starts_with("I11"));
}

#[test]
fn i12_tampered_journal_and_diverging_planner_trip() {
    let scenario = one_fault("60s", "at: 35s, lasts: 20s, what: down, of: aws, how: refuse", "falseVerdicts: 0");
    let world = world_at(&scenario, 1, scenario.spec.lasts.0);
    let (entries, end) = (world.store.entries().unwrap(), world.store.end().unwrap());
    let check = |entries: &[Entry], end: ChainLink, run: fn(&CycleInput) -> CycleOutput| {
        replays(entries, end, |hash| world.store.blob(hash), run)
    };
    let count = check(&entries, end, tidegate_planner::cycle).unwrap();
    assert!(count >= 2, "{count} decisions");
    // An entry missing at the end, and one in the middle.
    assert!(check(&entries[..entries.len() - 1], end, tidegate_planner::cycle).unwrap_err().starts_with("I12"));
    let mut with_gap = entries.clone();
    with_gap.remove(entries.len() / 2);
    assert!(check(&with_gap, end, tidegate_planner::cycle).unwrap_err().starts_with("I12"));
    // A decision modified after it was chained.
    let mut other = entries.clone();
    let decision = other.iter_mut().rev().find_map(|e| match &mut e.body {
        EntryBody::Decision(d) => Some(d),
        EntryBody::Event(_) => None,
    });
    decision.unwrap().summary.push('!');
    assert!(check(&other, end, tidegate_planner::cycle).unwrap_err().starts_with("I12"));
    // A planner whose output differs from the record.
    fn diverging_planner(input: &CycleInput) -> CycleOutput {
        let mut output = tidegate_planner::cycle(input);
        output.report.alarms.push(Alarm::NoRegion { class: ClassIx(0) });
        output
    }
    assert!(check(&entries, end, diverging_planner).unwrap_err().contains("replays to other bytes"));
}

#[test]
fn edge_errors_support_endpoint_verdicts_only() {
    let fleet = example_fleet();
    let virginia = region(&fleet, "aws/us-east-1");
    let endpoint = fleet.endpoints.iter().position(|e| e.region == virginia).unwrap();
    let service = fleet.endpoints[endpoint].service;
    let (whole, one) = ((service, virginia, None), (service, virginia, Some(endpoint.into())));
    let other = fleet.endpoints.iter().position(|e| e.region != virginia).unwrap();
    let sibling = fleet.endpoints.iter().rposition(|e| e.region == virginia).unwrap();
    let check_with = |failing, subject| {
        let (verdict, failing) = (verdict(subject, Health::Down), BTreeSet::from([failing]));
        meets_quorum(&fleet, &verdict, Evidence { reports: &[], now: Mono(1), failing: &failing, cut_off: &[] })
    };
    let check = |subject| check_with(whole, subject);
    assert_eq!(check(Subject::Endpoint(endpoint.into())), Ok(()));
    assert_eq!(check(Subject::Endpoint(sibling.into())), Ok(()));
    assert_eq!(check_with(one, Subject::Endpoint(endpoint.into())), Ok(()));
    assert!(check_with(one, Subject::Endpoint(sibling.into())).is_err());
    for subject in [Subject::Endpoint(other.into()), Subject::Region(virginia)] {
        assert!(check(subject).unwrap_err().starts_with("I15"), "{subject:?}");
    }
}

/// A cut-off prober neither supports nor blocks a verdict.
#[test]
fn cut_off_probers_do_not_vote() {
    let fleet = example_fleet();
    let aws = provider(&fleet, "aws");
    let (verdict, failing) = (verdict(Subject::Provider(aws), Health::Down), BTreeSet::new());
    let mut reports = reports(&fleet, aws);
    let outside: Vec<usize> =
        (0..reports.len()).filter(|v| fleet.provider_of(fleet.vantages[*v].region) != aws).collect();
    // Three of six see it healthy, so two thirds is only reached if two of those are cut off.
    for v in &outside[..3] {
        reports[*v].as_mut().unwrap().targets.fill(TargetState::Ok);
    }
    let cut = |v: &usize| CutOffProber {
        vantage: (*v).into(),
        since: Mono(0),
        cause: tidegate_domain::CutOffCause::References { reached: 0 },
        healthy_since: None,
    };
    let all: Vec<CutOffProber> = outside[..2].iter().map(cut).collect();
    let check = |cut_off: &[CutOffProber]| {
        let evidence = Evidence { reports: &reports, now: Mono(5_100_000_000), failing: &failing, cut_off };
        meets_quorum(&fleet, &verdict, evidence)
    };
    assert!(check(&[]).unwrap_err().starts_with("I15"));
    assert_eq!(check(&all), Ok(()));
}

/// In a large fleet the region's probers decide, but only while half of all vantages report.
#[test]
fn large_fleet_verdict_needs_half_of_all_vantages_reporting() {
    let mut fleet = example_fleet();
    for copy in 1..4 {
        for v in 0..8 {
            let mut vantage = fleet.vantages[v].clone();
            vantage.name = Name::new(&format!("{}-{copy}", vantage.name)).unwrap();
            fleet.vantages.push(vantage);
        }
    }
    let virginia = region(&fleet, "aws/us-east-1");
    let aws = fleet.provider_of(virginia);
    let probers: Vec<usize> = tidegate_planner::health::assigned(&fleet, virginia).iter().map(|v| v.at()).collect();
    let outside: Vec<usize> = (0..fleet.vantages.len()).filter(|v| fleet.vantages[*v].region != virginia).collect();
    let check = |reports: &[Option<VantageReport>]| check_down(&fleet, Subject::Region(virginia), reports);
    // Only one region fails, so no provider verdict supports it.
    let failing_there = || {
        let mut all = reports(&fleet, aws);
        for (e, _) in fleet.endpoints.iter().enumerate().filter(|(_, e)| e.region != virginia) {
            all.iter_mut().flatten().for_each(|r| r.targets[e] = TargetState::Ok);
        }
        all
    };
    // Vantages other than the region's seven probers do not matter.
    let mut few = failing_there();
    for v in outside.iter().filter(|v| !probers.contains(v)) {
        few[*v].as_mut().unwrap().targets.fill(TargetState::Unseen);
    }
    assert_eq!((probers.len(), check(&few)), (7, Ok(())));
    let mut reporting = outside.len();
    for v in outside.iter().filter(|v| !probers.contains(v)) {
        few[*v] = None;
        reporting -= 1;
        assert_eq!(check(&few).is_ok(), reporting * 2 >= outside.len(), "{reporting} of {}", outside.len());
    }
    // Probers that have results count, whatever the planner says about its panel.
    let mut outvoted = failing_there();
    for v in outside.iter().filter(|v| !probers.contains(v)) {
        outvoted[*v].as_mut().unwrap().targets.fill(TargetState::Ok);
    }
    assert!(check(&outvoted).unwrap_err().starts_with("I15"));
    // Too many of the seven disagree.
    let mut all = failing_there();
    let others: Vec<usize> = (0..all.len()).filter(|v| !probers.contains(v)).collect();
    others.iter().for_each(|v| all[*v].as_mut().unwrap().targets.fill(TargetState::Unseen));
    probers[..3].iter().for_each(|v| all[*v].as_mut().unwrap().targets.fill(TargetState::Ok));
    assert!(check(&all).unwrap_err().starts_with("I15"));
}

#[test]
fn i8_published_plan_that_admits_too_much_trips() {
    let fleet = example_fleet();
    let published = plan(&fleet);
    let mut committed = published.clone();
    committed.splits[0].serving = Serving::Routed { shed: Bps::clamped(5_000) };
    let capacity = fleet.regions[region(&fleet, "aws/eu-central-1").at()].capacity.0;
    assert_eq!(within_limits_as_published(&fleet, &committed, &published, |_| capacity / 2), Ok(()));
    assert!(within_limits_as_published(&fleet, &committed, &published, |_| capacity).unwrap_err().starts_with("I8"));
}

#[test]
fn i15_wrongly_excluded_voter_trips() {
    let mut fleet = example_fleet();
    fleet.references.clear();
    let aws = provider(&fleet, "aws");
    let mut reports = reports(&fleet, aws);
    let outside =
        reports.iter_mut().flatten().filter(|r| fleet.provider_of(fleet.vantages[r.vantage.at()].region) != aws);
    for dissenter in outside.take(3) {
        dissenter.targets.fill(TargetState::Ok);
        dissenter.causes = vec![(0, tidegate_domain::ProbeFailure::NoAnswer)];
    }
    let evidence = Evidence { reports: &reports, now: Mono(5_100_000_000), failing: &BTreeSet::new(), cut_off: &[] };
    let verdict = verdict(Subject::Provider(aws), Health::Down);
    let check =
        |was_disconnected: bool| voters::meets_quorum_after_faults(&fleet, &verdict, evidence, |_| was_disconnected);
    assert_eq!(check(true), Ok(()));
    assert!(check(false).unwrap_err().starts_with("I15"));
}
