//! Prometheus metrics for managed volumes.

use super::Volumes;
use tidegate_api as api;
use tidegate_controller::Model;
use tidegate_process::metrics::Registry;

impl Volumes {
    /// The metrics in Prometheus text format.
    pub(crate) fn page(&self, model: Option<&Model>) -> String {
        let lines = model.map(|model| self.lines(model)).unwrap_or_default();
        metrics(&lines).unwrap_or_else(|error| format!("# volumes: {error}\n"))
    }
}

fn metrics(lines: &[api::VolumeLine]) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate_volumes")?;
    let blocked = registry.float_gauge("blocked", "Workloads whose volumes cannot get to where they are needed.")?;
    let at_risk = registry
        .float_gauge("at_risk", "Workloads whose volumes could not fail over, or have a copy in a forbidden place.")?;
    let phase = registry.float_gauges(
        "phase",
        "1 for the holder of a workload's volumes and their phase.",
        &["workload", "holder", "phase"],
    )?;
    let age = registry.float_gauges(
        "recovery_point_age_seconds",
        "Age of the data in the newest usable backup.",
        &["workload"],
    )?;
    for line in lines {
        blocked.add(f64::from(line.blocked.is_some()));
        at_risk.add(f64::from(!line.risks.is_empty()));
        phase.with_label_values(&[&line.name, line.holder.as_deref().unwrap_or_default(), &line.phase]).set(1.0);
        if let Some(ms) = line.recovery_point_age_ms {
            age.with_label_values(&[&line.name]).set(ms as f64 / 1000.0);
        }
    }
    registry.page()
}
