//! Further rules for a drain by an operator whose role is limited to services. They protect the other services.
//!
//! Services share each region's capacity. For a limited operator's drain, Tidegate guarantees this:
//!
//! - Traffic that leaves a region, provider or client group takes only free headroom, even with break-glass. It never
//!   pushes out another service. A DNS name moves only if it serves no other service.
//! - The drain of an endpoint is refused if it would move or shed another service's traffic at that moment.
//! - It is refused once 50 drains are active, which keeps the other 50 for operators of the whole fleet.
//! - While a cell is silent, it is refused once 500 of the 1,000 shared entries are used. A restore with `--service`
//!   then still ends drains, but no longer skips the dwell time. Cells that cannot reach each other count separately.
//!
//! A limited drain has two more effects on others. A drill of its location still runs, but its report may lack the time
//! that traffic took to return. The planner treats a region that the drain has emptied as one to refill for every
//! service.

use crate::protocol::effect::{Denial, DenialKind};
use crate::state::intents::DRAINS_MAX;
use tidegate_cells::ENTRIES_MAX;
use tidegate_domain::{Drain, Fleet};
use tidegate_planner::DrainPreview;

/// All drains share one table. Limited operators may fill only this much of it, so that one team cannot prevent the
/// drain of a region during an incident.
const LIMITED_DRAINS_MAX: usize = DRAINS_MAX / 2;
/// The same reserve among the entries that cells share. Every drain, change of a drain and restore adds one, and none is
/// freed while a cell is silent.
const LIMITED_ENTRIES_MAX: usize = ENTRIES_MAX / 2;

/// Refuses a new drain if `active` drains leave only the part of the table that is reserved for unlimited operators.
pub(super) fn check_count(active: usize) -> Result<(), Denial> {
    if active < LIMITED_DRAINS_MAX {
        return Ok(());
    }
    let why = format!("{active} drains are already active, and only an operator of the whole fleet may add more");
    Err(Denial::new(DenialKind::TooMany, why, "restore a location, or ask an operator who is not limited to services"))
}

/// Whether a command that a limited operator can give may add to the cells' `entries`.
pub(super) fn may_add_entry(entries: usize) -> bool {
    entries < LIMITED_ENTRIES_MAX
}

/// Refuses a new or changed drain if the cells' `entries` leave only the part that is reserved for unlimited operators.
pub(super) fn check_entries(entries: usize) -> Result<(), Denial> {
    if may_add_entry(entries) {
        return Ok(());
    }
    let why = format!(
        "{entries} drains, pauses and overrides are waiting for a silent cell, and only an operator of the whole fleet \
         may add more"
    );
    let remedy = "ask an operator who is not limited to services, or have that cell brought back; restores still work";
    Err(Denial::new(DenialKind::Cells, why, remedy))
}

/// Refuses a drain that would move or shed another service's traffic.
///
/// The drain of a region only fills free headroom. But a service that loses an endpoint uses more of its region's shared
/// capacity, and the planner makes room at once by moving the classes of lower priority, whatever their service.
pub(super) fn check_moves(fleet: &Fleet, drain: &Drain, preview: &DrainPreview) -> Result<(), Denial> {
    let mut classes = preview.steps.iter().flat_map(|step| &step.moves).map(|made| made.class);
    let Some(displaced) = classes.find(|class| Some(fleet.classes[class.at()].service) != drain.service) else {
        return Ok(());
    };
    let why = format!("the drain would displace {}, which belongs to another service", fleet.class_name(displaced));
    let remedy = "drain the whole region for your service, or ask an operator who is not limited to services";
    Err(Denial::new(DenialKind::Unsafe, why, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_drains_are_reserved() {
        assert!(check_count(DRAINS_MAX / 2 - 1).is_ok());
        assert_eq!(check_count(DRAINS_MAX / 2).unwrap_err().kind, DenialKind::TooMany);
    }

    #[test]
    fn half_of_the_shared_entries_are_reserved() {
        assert!(check_entries(ENTRIES_MAX / 2 - 1).is_ok());
        assert_eq!(check_entries(ENTRIES_MAX / 2).unwrap_err().kind, DenialKind::Cells);
    }
}
