//! Metrics of the readiness model.

use super::SERIES_MAX;
use prometheus::Result;
use tidegate_api::{ItemState, Protection, Readiness};
use tidegate_process::metrics::Registry;

const PROTECTIONS: [Protection; 3] = [Protection::Protected, Protection::Unverified, Protection::Unprotected];
const MANUAL: &str = "manual";

pub(super) fn export(make: &Registry, readiness: &Readiness) -> Result<()> {
    let help =
        "1 for the current protection against this loss. `manual` means that only an admin's decision is missing.";
    let protections = make.gauges("loss_protection", help, &["location", "protection"])?;
    let help = "Prerequisites of the failover after this loss that have failed, by kind.";
    let failed = make.gauges("loss_failed_items", help, &["location", "kind"])?;
    let help = "Unix time at which the last complete drill of this provider or region ended; 0 if there was none.";
    let drilled = make.gauges("loss_drilled_timestamp_seconds", help, &["location"])?;
    for loss in readiness.losses.iter().take(SERIES_MAX / PROTECTIONS.len()) {
        let location = loss.location.as_str();
        // The alert rules select `unprotected` and `unverified`. A manual failover is neither a fault nor protection.
        let repairable = loss.without_manual_items().protection;
        let has_manual_item = loss.items.iter().any(|item| item.is_manual);
        let current = if has_manual_item && repairable == Protection::Protected { MANUAL } else { repairable.name() };
        for name in PROTECTIONS.map(Protection::name).into_iter().chain(has_manual_item.then_some(MANUAL)) {
            protections.with_label_values(&[location, name]).set(i64::from(name == current));
        }
        for item in &loss.items {
            let has_failed = matches!(item.state, ItemState::Failed { .. });
            failed.with_label_values(&[location, item.kind.name()]).add(i64::from(has_failed));
        }
        drilled.with_label_values(&[location]).set(loss.last_drilled_ms.map_or(0, |at| at / 1_000));
    }
    Ok(())
}
