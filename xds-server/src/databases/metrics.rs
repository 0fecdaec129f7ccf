//! Prometheus metrics for databases. A follower exports only the counts, as zero.

use tidegate_api::DatabaseLine;
use tidegate_process::metrics::Registry;

pub(crate) fn page(all: &[DatabaseLine]) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate_databases")?;
    let down = registry.float_gauge("down", "Databases that are not accepting writes.")?;
    let at_risk = registry.float_gauge("at_risk", "Databases that one more failure would take down.")?;
    let second_writers = registry.float_gauge(
        "second_writers",
        "External databases with a writable member that is neither their writer nor its replica.",
    )?;
    let epoch = registry.float_gauges("epoch", "The database's current epoch.", &["database"])?;
    let phase =
        registry.float_gauges("phase", "1 for the database's current failover phase.", &["database", "phase"])?;
    let role = registry.float_gauges(
        "role",
        "1 for the role that the member last reported.",
        &["database", "member", "role"],
    )?;
    let lag = registry.float_gauges(
        "lag_seconds",
        "Age of the latest write that the standby is known to have.",
        &["database", "member"],
    )?;
    for summary in all {
        down.add(f64::from(summary.outage.is_some()));
        at_risk.add(f64::from(!summary.risks.is_empty()));
        second_writers.add(f64::from(summary.second_writer.is_some()));
        epoch.with_label_values(&[&summary.name]).set(summary.epoch as f64);
        phase.with_label_values(&[&summary.name, &summary.phase]).set(1.0);
        for member in &summary.members {
            let reported_role = &member.runs;
            role.with_label_values(&[&summary.name, &member.name, reported_role]).set(1.0);
            if let Some(ms) = member.lag_ms {
                lag.with_label_values(&[&summary.name, &member.name]).set(ms as f64 / 1000.0);
            }
        }
    }
    registry.page()
}
