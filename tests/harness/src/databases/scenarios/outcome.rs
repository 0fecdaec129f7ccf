//! The raw file of a database scenario and its summary row. Used by both the demo and `verify-run`.

use super::DatabaseScenario;
use crate::clock::ms_between;
use crate::databases::WriteEvidence;
use crate::schema::{DatabaseMeasures, Measures, ScenarioRow};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use tidegate_api::PromotionLine;

/// Subdirectory of a run, with one file per scenario.
pub(crate) const FOLDER: &str = "databases";

/// Recorded results. The initial primary is the first member.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct DatabaseOutcome {
    /// Time of the kill or switchover command, in ns since boot.
    pub fault_ns: u64,
    pub refusals: Vec<String>,
    pub break_glass: bool,
    /// The promotion as reported by the server.
    pub promotion: Option<PromotionLine>,
    pub diverged_rows: u64,
    pub diverged_bytes: u64,
    /// The error that ended the scenario early.
    pub failure: Option<String>,
    pub evidence: WriteEvidence,
    /// Set if clients connected through Envoy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub envoy_version: Option<String>,
}

/// One row per scenario that has a file under `runs`.
pub(crate) fn rows(runs: &Path) -> Result<Vec<ScenarioRow>> {
    DatabaseScenario::ALL.into_iter().filter_map(|scenario| row(runs, scenario.name()).transpose()).collect()
}

/// The Envoy of the only scenario that has one.
pub(crate) fn envoy_version(runs: &Path) -> Result<Option<String>> {
    Ok(read(runs, DatabaseScenario::MysqlFailover.name())?.and_then(|outcome| outcome.envoy_version))
}

fn read(runs: &Path, scenario: &str) -> Result<Option<DatabaseOutcome>> {
    let Some(path) = Some(file(runs, scenario)).filter(|path| path.exists()) else { return Ok(None) };
    serde_json::from_slice(&std::fs::read(&path)?).with_context(|| path.display().to_string())
}

/// Returns `None` if the scenario has no file.
pub(crate) fn row(runs: &Path, scenario: &str) -> Result<Option<ScenarioRow>> {
    let Some(outcome) = read(runs, scenario)? else { return Ok(None) };
    let (database, violations) = (outcome.measures(), outcome.violations());
    let measures = Measures { database, ..Measures::default() };
    Ok(Some(ScenarioRow { name: scenario.to_owned(), measures, violations, ..ScenarioRow::default() }))
}

fn file(runs: &Path, scenario: &str) -> PathBuf {
    runs.join(FOLDER).join(format!("{scenario}.json"))
}

impl DatabaseOutcome {
    pub(crate) fn write(&self, runs: &Path, scenario: &str) -> Result<()> {
        std::fs::create_dir_all(runs.join(FOLDER))?;
        Ok(std::fs::write(file(runs, scenario), serde_json::to_vec(self)?)?)
    }

    fn measures(&self) -> Option<DatabaseMeasures> {
        let (acks, promotion) = (&self.evidence.acks, self.promotion.as_ref()?);
        let (last, first) = (acks.iter().rfind(|ack| ack.member == 0)?, acks.iter().find(|ack| ack.member != 0)?);
        Some(DatabaseMeasures {
            promoted: promotion.to.clone(),
            kill_to_first_commit_ms: ms_between(self.fault_ns, first.acked_ns),
            writes_paused_ms: ms_between(last.acked_ns, first.acked_ns),
            acked_rows: acks.len() as u64,
            lost_rows: self.evidence.lost().count() as u64,
            bound_bytes: promotion.bound_bytes,
            bound_ms: promotion.bound_ms,
            diverged_rows: self.diverged_rows,
            diverged_bytes: self.diverged_bytes,
            fence_proof: promotion.fence_proof.clone(),
            refusals: self.refusals.clone(),
            break_glass: self.break_glass,
        })
    }

    fn violations(&self) -> Vec<String> {
        let (None, Some(promotion), Some(found)) = (&self.failure, &self.promotion, self.measures()) else {
            return vec![self.failure.clone().unwrap_or_else(|| "no other member accepted writes".to_owned())];
        };
        let mut violations = self.evidence.split_brain();
        let beyond = self.evidence.lost_beyond(promotion.safe_until_ms);
        if beyond > 0 {
            violations.push(format!("{beyond} acknowledged rows were lost despite being reported safe"));
        }
        if found.lost_rows > 0 && found.bound_bytes < Some(found.diverged_bytes) {
            violations.push(format!("{} bytes of WAL were lost, which exceeds the bound", found.diverged_bytes));
        }
        if found.lost_rows > found.diverged_rows {
            violations
                .push(format!("{} rows were lost, but only {} were reported", found.lost_rows, found.diverged_rows));
        }
        violations
    }
}
