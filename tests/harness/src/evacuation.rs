//! Seeded rounds of drains and narrowings, mixed with restarts, partitions and full disks. It needs root.
//!
//! A round starts a fleet with default rules in three countries. It has Envoy and `edge-proxy`, requests and streams,
//! two Kubernetes control planes with fake nodes, a Deployment, a CronJob and a synchronous PostgreSQL. Each country is
//! then evacuated once. With an odd seed the server is a cell, because only a cell takes a deny.
//!
//! `evidence` reads only the backends, clusters and database members, `operator` collects Tidegate's claims, and
//! `judge` compares the two.

mod config;
mod episode;
mod evidence;
mod faults;
mod fleet;
mod judge;
mod operator;
mod plan;
mod pods;

pub use judge::Verdict;

use anyhow::Result;
use fleet::EvacuationFleet;
use plan::Plan;
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub struct RoundOutcome {
    /// One for each evacuation.
    pub verdicts: Vec<Verdict>,
    pub faults: usize,
    pub acknowledged: usize,
    /// Acknowledged rows that the primary lacked.
    pub lost: usize,
    /// Why the round ended early.
    pub stall: Option<String>,
    /// Everything that was done and claimed, one line each.
    history: Vec<String>,
    /// The directory with the logs of a failed round.
    logs: Option<PathBuf>,
}

impl RoundOutcome {
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.lost > 0 || self.stall.is_some() || self.verdicts.iter().any(|verdict| !verdict.failures().is_empty())
    }
}

/// One line of results, and the history. It shows what a round that passed has really tried.
impl fmt::Display for RoundOutcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { verdicts, faults, acknowledged, lost, .. } = self;
        let left_after = Vec::from_iter(verdicts.iter().filter_map(|verdict| verdict.left_after));
        write!(out, "{} evacuations, {faults} faults, {lost} of {acknowledged} rows lost", verdicts.len())?;
        write!(out, ", narrowings without faults left after {left_after:.1?}")?;
        write!(out, "\n{}", self.history.join("\n"))?;
        if let Some(why) = &self.stall {
            write!(out, "\nSTALLED: {why}")?;
        }
        if let Some(logs) = &self.logs {
            write!(out, "\nlogs: {}", logs.display())?;
        }
        Ok(())
    }
}

/// Plays one round on a new fleet. If it fails, its logs stay in a new directory of `failures_dir`.
pub async fn play(seed: u64, failures_dir: &Path) -> Result<RoundOutcome> {
    std::fs::create_dir_all(failures_dir)?;
    let dir = tempfile::Builder::new().prefix(&format!("chaos-evacuate-{seed}-")).tempdir_in(failures_dir)?;
    let mut outcome = RoundOutcome::default();
    let result = play_plan(&Plan::new(seed), dir.path(), &mut outcome).await;
    outcome.stall = result.err().map(|error| format!("{error:#}"));
    if outcome.has_failed() {
        let logs = dir.keep();
        outcome.logs = Some(logs.clone());
        std::fs::write(logs.join("history.txt"), format!("{outcome}\n"))?;
    }
    Ok(outcome)
}

async fn play_plan(plan: &Plan, dir: &Path, outcome: &mut RoundOutcome) -> Result<()> {
    let mut fleet = Box::pin(EvacuationFleet::start(plan.is_cell, dir)).await?;
    for episode in &plan.episodes {
        episode::play(&mut fleet, episode, outcome).await?;
    }
    Ok(())
}
