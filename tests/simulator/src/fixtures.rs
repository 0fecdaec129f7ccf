//! Scenarios, worlds and domain values that the simulator's tests share.

use crate::run::{self, Outcome};
use crate::scenario::Scenario;
use crate::units::Nanos;
use crate::world::World;
use std::path::Path;
use tidegate_domain::{
    Fleet, Health, Mono, Name, PathFailure, PathFrom, ProviderIx, RegionIx, Subject, TargetState, VantageHealth,
    VantageIx, VantageReport, Verdict,
};

/// The local health of a vantage that is eligible to vote.
pub(crate) const ELIGIBLE: VantageHealth =
    VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false };

/// Parses `test.yaml`: the example fleet on a fast network without loss. `keys` are the other keys of its spec.
pub(crate) fn scenario_with(keys: &str) -> Scenario {
    let spec = format!("about: for tests, network: {{ delay: 1ms..2ms }}, {keys}");
    let text = format!("{{ apiVersion: tidegate/v1, kind: Scenario, name: test, spec: {{ {spec} }} }}");
    Scenario::parse(&text, Path::new("test.yaml")).unwrap()
}

/// Like [`scenario_with`], from the run's duration and the keys of one fault and of the expectations.
pub(crate) fn one_fault(lasts: &str, fault: &str, expect: &str) -> Scenario {
    scenario_with(&format!("lasts: {lasts}, faults: [{{ {fault} }}], expect: {{ {expect} }}"))
}

pub(crate) fn shipped(name: &str) -> Scenario {
    Scenario::read(&Path::new(crate::SHIPPED).join(format!("{name}.yaml"))).unwrap()
}

pub(crate) fn play(scenario: &Scenario, seed: u64) -> Outcome {
    run::run(scenario, &run::fleet(scenario).unwrap(), seed, false).unwrap()
}

/// A world that has run until `at`.
pub(crate) fn world_at(scenario: &Scenario, seed: u64, at: Nanos) -> World {
    let mut world = World::new(scenario, run::fleet(scenario).unwrap(), seed, false).unwrap();
    world.run_until(at).unwrap();
    world
}

/// The world's unmet expectations, on one line.
pub(crate) fn unmet(world: &World) -> String {
    world.monitor.unmet(&world.fleet, 0).join("; ")
}

/// Asserts that one of the messages contains `fragment`.
#[track_caller]
pub(crate) fn assert_mentions(messages: &[String], fragment: &str) {
    assert!(messages.iter().any(|message| message.contains(fragment)), "no `{fragment}` in {messages:?}");
}

pub(crate) fn example_fleet() -> Fleet {
    tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap_or_else(|error| panic!("{error}")).fleet
}

pub(crate) fn region(fleet: &Fleet, name: &str) -> RegionIx {
    crate::regions::region_named(fleet, name).expect(name)
}

pub(crate) fn provider(fleet: &Fleet, name: &str) -> ProviderIx {
    fleet.provider(&Name::new(name).unwrap()).expect(name)
}

pub(crate) fn vantage(fleet: &Fleet, name: &str) -> VantageIx {
    fleet.vantage(&Name::new(name).unwrap()).expect(name)
}

/// The vote counts are arbitrary, because the checkers count the reports themselves.
pub(crate) fn verdict(subject: Subject, health: Health) -> Verdict {
    let (since, votes) = (Mono(0), Vec::new());
    Verdict { subject, health, since, voters: 6, eligible: 6, agreeing: 6, agreeing_providers: 3, votes }
}

pub(crate) fn path_failure(from: PathFrom, to: RegionIx, since: Mono) -> PathFailure {
    PathFailure {
        from,
        to,
        service: None,
        recoveries: 0,
        since,
        healthy_since: None,
        failing: 2,
        near: 2,
        healthy: 4,
        elsewhere: 4,
    }
}

/// The same report from every vantage. All of them are eligible to vote.
pub(crate) fn reports(fleet: &Fleet, arrived: Mono, targets: &[TargetState]) -> Vec<Option<VantageReport>> {
    let report = |vantage: usize| VantageReport {
        vantage: vantage.into(),
        incarnation: 1,
        sequence: 1,
        revision: fleet.revision,
        arrived,
        local_health: ELIGIBLE,
        targets: targets.to_vec(),
        rtt: Vec::new(),
        causes: Vec::new(),
    };
    (0..fleet.vantages.len()).map(report).map(Some).collect()
}
