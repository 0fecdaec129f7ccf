//! One replicated database in virtual time: the shipped agent, guard, driver and kernel around a model of PostgreSQL.
//!
//! Every decision is taken by the code that ships. The shells that do IO for it are modelled: `docs/simulation.md` says how.

mod check;
mod controller;
mod faults;
mod guard;
mod member;
mod postgres;
mod report;
mod scenario;
mod store;
#[cfg(test)]
mod tests;
mod wal;
mod world;

pub use report::Report;
pub use scenario::Scenario;

use crate::caught::caught;
use crate::units::{Nanos, SECOND};
use check::Rule;
use std::collections::BTreeSet;
use world::World;

/// What one seed came to.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// SHA-256 over its faults, steps and acknowledged writes with their times: two runs of one seed share it.
    pub hash: [u8; 32],
    /// What happened, where a trace was asked for.
    pub lines: Vec<String>,
    seed: u64,
    synchronous: bool,
    lasted: Nanos,
    broken: Vec<(Rule, String)>,
    injected: Vec<scenario::What>,
    /// Which points controllers came to after the first fault.
    points: BTreeSet<controller::CrashPoint>,
    blocked: BTreeSet<&'static str>,
    promotions: u64,
    switchovers: u64,
    rewound: u64,
    acknowledged: u64,
    longest_pause: Nanos,
    lost: u64,
    /// Under a break-glass.
    lost_by_consent: u64,
}

/// Plays one seed until its faults are over and the database is whole, or a rule is broken. With `trace` its lines are kept.
#[must_use]
pub fn run(scenario: &Scenario, seed: u64, trace: bool) -> Outcome {
    World::new(&scenario.spec, seed, trace).play(&scenario.spec).outcome
}

/// Plays these seeds on all cores; the outcomes are in the order of the seeds.
#[must_use]
pub fn run_all(scenario: &Scenario, seeds: &[u64]) -> Vec<Outcome> {
    crate::run::on_all_cores(seeds, |seed| run(scenario, seed, false))
}

impl World {
    fn play(mut self, spec: &scenario::Spec) -> Self {
        let within = spec.expect.whole_within;
        let played = caught(|| {
            self.begin(spec);
            while self.outcome.broken.is_empty() && !self.is_whole() {
                if self.now > self.faults.last + within.0 {
                    let phase = &self.store.kept.record.phase;
                    self.broke(Rule::Recovery, &format!("not whole {within} after the last fault: {phase:?}"));
                }
                self.play_until(self.now + SECOND);
            }
        });
        if let Err(panic) = played {
            self.broke(Rule::Panic, &panic);
        }
        (self.outcome.hash, self.outcome.lines, self.outcome.lasted) =
            (self.trace.hash(), self.trace.lines(), self.now);
        self
    }
}
