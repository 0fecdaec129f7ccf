//! Decides which of a cycle's alarms reach operators.

use crate::state::model::AlarmLine;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use tidegate_domain::{Alarm, ClassIx, CycleReport, Fleet, Health, Millis, Mono, PlannerState};

/// A prober whose network has just returned reports failures until it has probed again. An endpoint that is Unknown for
/// that reason is Healthy again within this time.
const VERDICT_SETTLES: Millis = Millis(1_000);

/// The report's alarms, without an `AllDown` that could page in vain. `raised` are the alarms of the previous cycle.
///
/// A class whose requests still succeed gets none, because its region's verdict pages already. A new alarm also waits
/// while one of the class's endpoints has only just become Unknown.
pub(super) fn select(
    fleet: &Fleet,
    state: &PlannerState,
    report: &CycleReport,
    raised: &[AlarmLine],
    now: Mono,
) -> Vec<Alarm> {
    let spared = LazyCell::new(|| tidegate_planner::health::spared_classes(fleet, state));
    let unsettled = LazyCell::new(|| unsettled_classes(fleet, state, now));
    let is_raised = |alarm: &&Alarm| {
        let Alarm::AllDown { class } = alarm else { return true };
        let waits = unsettled.contains(class) && raised.iter().all(|line| line.alarm != **alarm);
        !spared.contains(class) && !waits
    };
    report.alarms.iter().filter(is_raised).cloned().collect()
}

/// The classes that may use an endpoint which has only just become Unknown, in a region that is still Healthy.
fn unsettled_classes(fleet: &Fleet, state: &PlannerState, now: Mono) -> BTreeSet<ClassIx> {
    let mut classes = BTreeSet::new();
    for (endpoint, verdict) in fleet.endpoints.iter().zip(&state.endpoints) {
        let is_unsettled = verdict.health == Health::Unknown && now < verdict.since + VERDICT_SETTLES;
        let region_health = state.regions.get(endpoint.region.at()).map(|(health, _)| *health);
        if is_unsettled && region_health == Some(Health::Healthy) {
            let of_service = fleet.services[endpoint.service.at()].classes.iter().copied();
            classes.extend(of_service.filter(|class| fleet.permits(*class, endpoint.region)));
        }
    }
    classes
}
