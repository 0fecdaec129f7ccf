//! One replicated database in virtual time: the real agent, watchdog, coordinator and planner around a model of
//! PostgreSQL.
//!
//! Production code makes every decision. Only the I/O is modelled; see `docs/reference/scenarios.md`.
//!
//! Every open gate receives ten writes per second regardless of routes, so safety depends only on the gate and on the
//! record in the store. The model writes fixed-size records at a constant rate, never recycles WAL, and rewinds in one
//! step. Its store is one process, and its proxy always obeys.

mod check;
mod controller;
mod faults;
mod member;
mod postgres;
mod report;
mod scenario;
mod store;
#[cfg(test)]
mod tests;
mod wal;
mod watchdog;
mod world;

pub use report::Report;
pub use scenario::Scenario;

use crate::panics::catch_panic;
use crate::units::{Nanos, SECOND};
use check::Rule;
use std::collections::BTreeSet;
use world::World;

/// The result of one seed.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// SHA-256 over the timed faults, steps and acknowledged writes. Equal for two runs of one seed.
    pub hash: [u8; 32],
    /// The trace, if requested.
    pub lines: Vec<String>,
    seed: u64,
    synchronous: bool,
    lasted: Nanos,
    broken: Vec<(Rule, String)>,
    injected: Vec<scenario::DbFaultKind>,
    /// Crash points that controllers reached after the first fault.
    points: BTreeSet<controller::CrashPoint>,
    blocked: BTreeSet<&'static str>,
    promotions: u64,
    switchovers: u64,
    rewound: u64,
    acknowledged: u64,
    longest_pause: Nanos,
    lost: u64,
    /// Writes lost under a break-glass.
    lost_by_consent: u64,
}

/// Runs one seed until the database has recovered from its faults or a rule is violated. `trace` records the trace
/// lines.
#[must_use]
pub fn run(scenario: &Scenario, seed: u64, trace: bool) -> Outcome {
    World::new(&scenario.spec, seed, trace).play(&scenario.spec).outcome
}

/// Runs these seeds on all cores and returns the outcomes in seed order.
#[must_use]
pub fn run_all(scenario: &Scenario, seeds: &[u64]) -> Vec<Outcome> {
    crate::run::on_all_cores(seeds, |seed| run(scenario, seed, false))
}

impl World {
    fn play(mut self, spec: &scenario::Spec) -> Self {
        let within = spec.expect.recovered_within;
        let played = catch_panic(|| {
            self.begin(spec);
            while self.outcome.broken.is_empty() && !self.is_recovered() {
                if self.now > self.faults.last + within.0 {
                    let phase = &self.store.current.record.phase;
                    self.violate(Rule::Recovery, &format!("not recovered {within} after the last fault: {phase:?}"));
                }
                self.run_until(self.now + SECOND);
            }
        });
        if let Err(panic) = played {
            self.violate(Rule::Panic, &panic);
        }
        (self.outcome.hash, self.outcome.lines, self.outcome.lasted) =
            (self.trace.hash(), self.trace.lines(), self.now);
        self
    }
}
