//! Finds the probers whose sweeps do not reach this server, for `check` and the metrics.

use super::SweepStreams;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::Model;
use tidegate_domain::{Mono, Name};

/// The probers that report by gossip, but have no live sweep stream. A prober that is silent altogether has an alert of
/// its own.
#[derive(Debug, Default)]
pub(crate) struct MissingSweeps {
    fleet_has_sweep: bool,
    vantages: Vec<Name>,
}

impl MissingSweeps {
    pub(crate) fn of(model: &Model, streams: &SweepStreams, now: Mono) -> Self {
        let fleet = &model.fleet;
        if !fleet.probing.has_sweep() {
            return Self::default();
        }
        let max_age = fleet.rules.report_max_age;
        let mut vantages = Vec::new();
        for (vantage, report) in fleet.vantages.iter().zip(model.reports.iter()) {
            let is_reporting = report.as_ref().is_some_and(|report| now.since(report.arrived) <= max_age);
            if is_reporting && !streams.is_live(vantage.name.as_str(), now) {
                vantages.push(vantage.name.clone());
            }
        }
        Self { fleet_has_sweep: true, vantages }
    }

    pub(crate) fn contains(&self, vantage: &Name) -> bool {
        self.vantages.contains(vantage)
    }

    /// `None` for a fleet without a sweep.
    pub(crate) fn check(&self) -> Option<Condition> {
        if !self.fleet_has_sweep {
            return None;
        }
        if self.vantages.is_empty() {
            let found = "from every prober that reports".to_owned();
            return Some(Condition::ok(Kind::SweepsMissing, found));
        }
        let names: Vec<&str> = self.vantages.iter().map(Name::as_str).collect();
        let found = format!("none from {}, so dead endpoints outside the sample may stay in use", names.join(", "));
        let hint = "give each prober a --server for this server, and let it reach the gRPC port".to_owned();
        Some(Condition::warning(Kind::SweepsMissing, found).with_fix(hint))
    }
}
