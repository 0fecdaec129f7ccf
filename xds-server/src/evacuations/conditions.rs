//! The alerts of the evacuation `residency`.

use super::Evacuations;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::evacuations::{EvacuationItem, ItemAction, ItemKind, ItemState};
use tidegate_controller::Model;
use tidegate_domain::{Millis, Wall};

/// An item that has had its state for this long is not about to change by itself.
const SETTLED_AFTER: Millis = Millis(60_000);

impl Evacuations {
    pub(crate) fn conditions(&self, model: &Model, now: Wall) -> Vec<Condition> {
        let Some(residency) = self.residency() else { return Vec::new() };
        if model.fleet.is_observing() {
            return Vec::new();
        }
        let fix = "run `tidegate evacuation show residency`";
        let mut all = Vec::new();
        let mut open = Vec::new();
        for item in residency.items.iter().filter(|item| item.state != ItemState::Gone) {
            let is_settled = now - Wall(item.since_ms) >= SETTLED_AFTER;
            if is_database_in_use(item, is_settled) {
                all.push(Condition::failed(Kind::DatabaseAbroad, &item.detail).with_fix(fix));
            } else if is_settled {
                open.push(item);
            }
        }
        if let [first, others @ ..] = &open[..] {
            let more = if others.is_empty() { String::new() } else { format!("; and {} more", others.len()) };
            all.push(Condition::warning(Kind::EvacuationOpen, format!("{}{more}", first.message())).with_fix(fix));
        }
        all
    }
}

fn is_database_in_use(item: &EvacuationItem, is_settled: bool) -> bool {
    let is_stuck = is_settled && item.state == ItemState::Moving;
    let awaits_admin = matches!(item.action, Some(ItemAction::Confirm | ItemAction::ConfirmRestore));
    item.kind == ItemKind::DatabaseMember && (is_stuck || awaits_admin)
}
