//! The scenario `fleets`, in which the seed generates the topology as well as the faults.
//!
//! Each seed yields a configuration and a scenario file as text, which then run like any others.
//!
//! | Drawn | Range |
//! |---|---|
//! | Locations | 1 to 4 providers with 1 to 3 regions each, in up to three countries; 1 or 2 probers per region |
//! | Optional parts | An outside site with 1 or 2 probers; reference hosts |
//! | Traffic | 1 to 20 services with 1 or 2 classes, some restricted to countries; 1 to 3 client groups of 1 to 3 proxies |
//! | Capacity | Ample (any region can carry everything) or tight (the fleet needs most of its regions) |
//! | Outages | A provider, a region or a service in a region, in any mode; often a second within 15 s; sometimes a repair |
//! | Shared stalls | 1 to 4 bursts of 1 to 6 s, in which all backends and proxies are slow or frozen, sometimes with the probers and the server |
//! | Flapping | An endpoint or a location fails 3 to 6 times, with 2 to 8 s between changes |
//!
//! Every seed expects `failoverWithin: 4s`, `settledWithin: 30s`, and no false page, false region verdict or wrong
//! prediction.
//!
//! The scenario `fleets-with-edges` draws the same fleets, and adds up to two reserve groups, a region and addresses for
//! each group, a DNS name for each service and two DNS servers. Edges die with their regions and alone.
//!
//! The scenario `fleets-readiness` gives them three servers on a shared store. It breaks one prerequisite of a failover,
//! reads the readiness model, plays a loss, and compares.
//!
//! `fleets` has one server, which no outage kills. `fleets-with-edges` lets it die, queries each DNS server for each
//! name every second, and fails on a forbidden or empty answer. `fleets-readiness` breaks servers, a store member, the
//! store, probers or a receiver. It fails if a protected loss leaves demand unserved, or if a healthy fleet was warned
//! of a loss that it survives. Clusters, databases and certificates are broken only with real processes.
//!
//! To edit a case, save the configuration that `--trace` prints in a directory, and name that as a scenario's `fleet`.

mod ingress;
mod prerequisites;
mod schedule;
#[cfg(test)]
mod tests;
mod topology;

use crate::run::{self, Outcome};
use crate::scenario::{FleetSource, Scenario};
use anyhow::Result;
use ingress::Ingress;
use prerequisites::ControlPlane;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use topology::Topology;

/// The scenario's name on the command line.
pub const NAME: &str = "fleets";
pub const ABOUT: &str = "Each seed generates a fleet of 1 to 4 providers, with outages, shared stalls or flapping";
pub const WITH_EDGES: &str = "fleets-with-edges";
pub const ABOUT_WITH_EDGES: &str = "The same fleets with DNS names, whose edges, DNS servers and server die too";
pub const READINESS: &str = "fleets-readiness";
pub const ABOUT_READINESS: &str = "The same fleets break one prerequisite, predict a loss, and then play it";
/// Tells the fleets' random numbers from those of their runs.
const SEED_MASK: u64 = 0x0066_6c65_6574;
/// Maximum seeds listed for each kind of violation.
const LISTED_SEEDS: usize = 12;

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// One seed's fleet and faults.
#[derive(Debug)]
pub struct GeneratedCase {
    seed: u64,
    topology: Topology,
    ingress: Option<Ingress>,
    control_plane: Option<ControlPlane>,
    /// The text of the scenario file, without the key `fleet`.
    scenario: String,
}

impl GeneratedCase {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ SEED_MASK);
        let topology = Topology::draw(&mut rng);
        let scenario = schedule::scenario(&mut rng, &topology);
        Self { seed, scenario, topology, ingress: None, control_plane: None }
    }

    #[must_use]
    pub fn with_edges(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ SEED_MASK);
        let mut topology = Topology::draw(&mut rng);
        for _ in 0..rng.random_range(0..=2) {
            topology.add_reserve_group(&mut rng);
        }
        let ingress = Some(Ingress::draw(&mut rng, &topology));
        let scenario = schedule::scenario_with_edges(&mut rng, &topology);
        Self { seed, scenario, topology, ingress, control_plane: None }
    }

    #[must_use]
    pub fn with_broken_prerequisite(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ SEED_MASK);
        let topology = Topology::draw(&mut rng);
        let control_plane = ControlPlane::of(&topology);
        let scenario = prerequisites::scenario(&mut rng, &topology, &control_plane);
        Self { seed, scenario, topology, ingress: None, control_plane: Some(control_plane) }
    }

    /// A summary of the fleet, followed by the scenario file.
    #[must_use]
    pub fn describe(&self) -> String {
        format!("{}{}", self.topology, self.scenario)
    }

    /// The fleet's configuration file.
    pub fn configuration(&self) -> Result<String> {
        let mut text = self.topology.configuration(self.ingress.as_ref())?;
        if let Some(control_plane) = &self.control_plane {
            control_plane.write_documents(&mut text)?;
        }
        Ok(text)
    }

    fn try_run(&self, trace_lines: bool) -> Result<Outcome> {
        let mut scenario = Scenario::parse(&self.scenario, Path::new(NAME))?;
        scenario.spec.fleet = Some(FleetSource::Text(self.configuration()?));
        run::run(&scenario, &run::fleet(&scenario)?, self.seed, trace_lines)
    }

    /// Runs the case. Every generated fleet is a reasonable one, so a refused configuration is a violation.
    #[must_use]
    pub fn run(&self, trace_lines: bool) -> Outcome {
        let refused = |error| vec![format!("0.000 s: refused: {error:#}")];
        self.try_run(trace_lines).unwrap_or_else(|e| Outcome {
            seed: self.seed,
            broken: refused(e),
            ..Outcome::default()
        })
    }
}

/// Draws the case for a seed.
pub type Generator = fn(u64) -> GeneratedCase;

/// The generator of the scenario with this name.
#[must_use]
pub fn generator(scenario: &str) -> Option<Generator> {
    match scenario {
        NAME => Some(GeneratedCase::new),
        WITH_EDGES => Some(GeneratedCase::with_edges),
        READINESS => Some(GeneratedCase::with_broken_prerequisite),
        _ => None,
    }
}

/// Runs these seeds on all cores and returns the outcomes in seed order.
#[must_use]
pub fn run_all(generate: Generator, seeds: &[u64]) -> Vec<Outcome> {
    run::on_all_cores(seeds, |seed| generate(seed).run(false))
}

/// One line for each kind of violation, with its first seeds.
#[must_use]
pub fn violations_by_kind(outcomes: &[Outcome]) -> Vec<String> {
    let mut seeds: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for outcome in outcomes {
        for message in &outcome.broken {
            // Most messages read `time: kind: details`.
            let kind = message.split(": ").nth(1).unwrap_or("other");
            let seeds = seeds.entry(kind).or_default();
            seeds.extend((seeds.last() != Some(&outcome.seed)).then_some(outcome.seed));
        }
    }
    let line = |(kind, seeds): (&str, Vec<u64>)| {
        format!("{kind}: {} seeds, first {:?}", seeds.len(), &seeds[..seeds.len().min(LISTED_SEEDS)])
    };
    seeds.into_iter().map(line).collect()
}
