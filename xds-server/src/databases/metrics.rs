//! Databases for Prometheus. A server that follows another shows the two counts alone, as zero.

use crate::databases::{risks, told};
use prometheus::{GaugeVec, Opts, Registry, TextEncoder};
use std::sync::Arc;
use tidegate_config::Database;
use tidegate_failover::Picture;

pub(crate) fn page(all: &[(Arc<Database>, Picture)]) -> prometheus::Result<String> {
    let registry = Registry::new_custom(Some("tidegate_databases".to_owned()), None)?;
    let gauge = |name: &str, help: &str, labels: &[&str]| {
        let made = GaugeVec::new(Opts::new(name, help), labels)?;
        registry.register(Box::new(made.clone())).map(|()| made)
    };
    let count = |name, help| gauge(name, help, &[]).map(|made| made.with_label_values::<&str>(&[]));
    let down = count("down", "Databases that take no writes.")?;
    let at_risk = count("at_risk", "Databases that the next fault would take down.")?;
    let epoch = gauge("epoch", "The epoch in force.", &["database"])?;
    let phase = gauge("phase", "1 for how far a failover is.", &["database", "phase"])?;
    let role = gauge("role", "1 for what a member ran when it answered last.", &["database", "member", "role"])?;
    let lag = gauge("lag_seconds", "Age of the newest write that a standby surely holds.", &["database", "member"])?;
    for (database, picture) in all {
        let line = told::line(database, picture);
        down.add(f64::from(risks::outage(database, picture).is_some()));
        at_risk.add(f64::from(!line.risks.is_empty()));
        epoch.with_label_values(&[&line.name]).set(line.epoch as f64);
        phase.with_label_values(&[&line.name, &line.phase]).set(1.0);
        for member in &line.members {
            role.with_label_values(&[&line.name, &member.name, &member.runs]).set(1.0);
            if let Some(ms) = member.lag_ms {
                lag.with_label_values(&[&line.name, &member.name]).set(ms as f64 / 1000.0);
            }
        }
    }
    TextEncoder::new().encode_to_string(&registry.gather())
}
