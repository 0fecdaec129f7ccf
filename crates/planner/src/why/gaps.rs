//! Describes the alarms that an assumed outage would raise, with the regions that are to blame.

use super::{NAMED_MAX, alarm_message};
use crate::health::is_region_within;
use tidegate_domain::{Alarm, ClassIx, CycleReport, Fleet, Health, Reason, RegionReport, SplitReport, Subject};

/// The start of every alarm and gap about a class without a usable region.
pub(super) fn nowhere_to_go(class: ClassIx, fleet: &Fleet) -> String {
    format!("{} has nowhere to go: ", fleet.class_name(class))
}

/// Describes an alarm in the `report` of a plan that assumes the loss of `lost`, without a full stop.
///
/// A real alarm is identified by its text, which therefore cannot follow the state of each region. A gap can.
#[must_use]
pub fn gap_message(alarm: &Alarm, fleet: &Fleet, report: &CycleReport, lost: &[Subject]) -> String {
    let Alarm::AllDown { class } = *alarm else { return alarm_message(alarm, fleet) };
    let Some(split) = stranded_split(report, class) else { return alarm_message(alarm, fleet) };
    let is_other = |entry: &&RegionReport| is_permitted(entry) && !is_region_within(fleet, entry.region, lost);
    let others: Vec<&RegionReport> = split.regions.iter().filter(is_other).collect();
    nowhere_to_go(class, fleet) + &other_regions_message(&others, fleet)
}

/// The first split of `class` that keeps its earlier weights because every region is down.
fn stranded_split(report: &CycleReport, class: ClassIx) -> Option<&SplitReport> {
    let first = report.splits.partition_point(|split| split.class < class);
    let mut own = report.splits[first..].iter().take_while(|split| split.class == class);
    own.find(|split| split.regions.iter().any(|entry| entry.reasons.contains(&Reason::AllDownHeld)))
}

fn is_permitted(entry: &RegionReport) -> bool {
    !entry.reasons.iter().any(|reason| matches!(reason, Reason::NotPermitted { .. } | Reason::DeniedByPolicy { .. }))
}

fn other_regions_message(others: &[&RegionReport], fleet: &Fleet) -> String {
    match others {
        [] => "no other region may serve it".to_owned(),
        [only] => format!("its only other region, {}, {}", fleet.regions[only.region.at()].name, condition(only)),
        several => {
            let mut clauses = Vec::new();
            for entry in several.iter().take(NAMED_MAX) {
                clauses.push(format!("{} {}", fleet.regions[entry.region.at()].name, condition(entry)));
            }
            if several.len() > NAMED_MAX {
                clauses.push(format!("and {} more cannot take it", several.len() - NAMED_MAX));
            }
            format!("of its {} other regions, {}", several.len(), clauses.join(", "))
        }
    }
}

/// Why a permitted region cannot take the traffic, as a predicate.
fn condition(entry: &RegionReport) -> &'static str {
    // `AllDownHeld` is about the whole class. The reason after it is about this region.
    match entry.reasons.iter().find(|reason| **reason != Reason::AllDownHeld) {
        Some(Reason::Unfit { health: Health::Down, .. }) => "is down",
        Some(Reason::Unfit { health: Health::Degraded, .. }) => "is degraded",
        Some(Reason::Unfit { health: Health::Unknown, .. }) => "has unknown health",
        Some(Reason::RequestErrors { .. }) => "is failing requests",
        Some(Reason::Unreachable { .. }) => "is out of its clients' reach",
        Some(Reason::Drained { .. }) => "is drained",
        Some(_) | None => "cannot take it",
    }
}
