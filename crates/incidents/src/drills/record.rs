//! The stored form of a drill's report, and the history of each location's drills.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_api::{DrillOutcome, DrillPhase, DrillReport};

/// A report, and what another leader needs to continue it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    pub report: DrillReport,
    /// The time of the last sample, in Unix milliseconds.
    pub measured_until_ms: i64,
    /// The hourly cost outside the location before the drill, in millionths of a US dollar.
    pub hourly_before_micros: i64,
}

/// What the drills of one location have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrillHistory {
    /// The end of the last completed drill, in Unix milliseconds.
    pub completed_at_ms: Option<i64>,
    /// Describes the last drill that errors ended, unless one has been completed since.
    pub failure: Option<String>,
}

impl DrillHistory {
    /// Takes in a report that is newer than all earlier ones.
    pub fn add(&mut self, report: &DrillReport) {
        let Some(end) = &report.end else { return };
        if end.outcome == DrillOutcome::Errors {
            self.failure = Some(format!("drill #{} ended early: {}", report.id, end.why));
        } else if report.completed_at_ms().is_some() && report.phase == DrillPhase::Finished {
            *self = Self { completed_at_ms: Some(end.at_ms), failure: None };
        }
    }
}

/// By location. `records` are newest first.
pub fn histories(records: &[DrillRecord]) -> BTreeMap<String, DrillHistory> {
    let mut histories: BTreeMap<String, DrillHistory> = BTreeMap::new();
    for record in records.iter().rev() {
        histories.entry(record.report.location.clone()).or_default().add(&record.report);
    }
    histories
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::DrillEnd;

    fn finished(id: u64, location: &str, outcome: DrillOutcome) -> DrillRecord {
        let report = DrillReport {
            id,
            location: location.to_owned(),
            started_ms: id as i64,
            phase: DrillPhase::Finished,
            end: Some(DrillEnd { at_ms: id as i64, outcome, why: String::new() }),
            ..DrillReport::default()
        };
        DrillRecord { report, ..DrillRecord::default() }
    }

    #[test]
    fn failed_drill_counts_until_a_later_one_is_completed() {
        let newest_first = [
            finished(3, "aws", DrillOutcome::Completed),
            finished(2, "aws", DrillOutcome::Stopped),
            finished(1, "aws", DrillOutcome::Errors),
        ];
        assert!(histories(&newest_first[1..])["aws"].failure.as_ref().unwrap().starts_with("drill #1 "));
        assert_eq!(histories(&newest_first)["aws"], DrillHistory { completed_at_ms: Some(3), failure: None });
    }
}
