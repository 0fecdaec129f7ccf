//! Problems that Tidegate's own changes of the configuration have caused, or may have.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::Symptom;
use tidegate_api::problems::{Origin, ProblemSeverity};
use tidegate_controller::stages::{self, CanaryEvent};
use tidegate_domain::{Millis, Revision, RolloutStage};

/// A fault that begins this soon after a rollout may be its effect.
const SOON_AFTER: Millis = Millis(30_000);
/// A rollback is listed for this long.
const ROLLBACK_SHOWN: Millis = Millis(60_000);
/// Errors are counted over the last seconds, so those of a canary still show for this long after its rollback.
const CANARY_ERRORS_SHOWN: Millis = Millis(20_000);

/// Whether the latest errors may be those of a canary that was rolled back for them. Backends send errors for a wrong
/// rewrite too, so these say nothing about the application.
pub(super) fn may_be_canary_errors(inputs: &Inputs<'_>) -> bool {
    let Some(rollout) = &inputs.model.rollout else { return false };
    let is_recent = rollout.ended.is_some_and(|ended| inputs.now.wall < ended + CANARY_ERRORS_SHOWN);
    let got_worse = matches!(stages::event_of(&rollout.why), Some(CanaryEvent::Worse));
    rollout.stage == RolloutStage::RolledBack && got_worse && is_recent
}

/// Names a rollout that came just before the symptom. A wrong port or route looks like a failing application, so the
/// symptom then claims no origin.
pub(super) fn with_recent_change(mut symptom: Symptom, inputs: &Inputs<'_>) -> Symptom {
    let Some(rollout) = &inputs.model.rollout else { return symptom };
    let now = inputs.now;
    let age = symptom.since.map_or(Millis(0), |since| now.mono.since(since));
    let began_after = rollout.at + age <= now.wall;
    let began_soon = rollout.ended.is_none_or(|ended| now.wall <= ended + SOON_AFTER + age);
    let is_in_effect = rollout.from != Revision::default() && rollout.stage != RolloutStage::RolledBack;
    if !(is_in_effect && began_after && began_soon) {
        return symptom;
    }
    let observed = symptom.problem.cause.trim_end_matches('.');
    let change = format!("rollout #{} by {} ({})", rollout.id, rollout.by.0, rollout.reason);
    symptom.problem.cause = format!("{observed}. Tidegate's configuration had just changed, so check {change} too.");
    symptom.origin(None)
}

/// Accounts for the errors that the users of a canary have just seen.
pub(super) fn add_rollback(board: &mut Board, inputs: &Inputs<'_>) {
    let Some(rollout) = &inputs.model.rollout else { return };
    let is_recent = rollout.ended.is_some_and(|ended| inputs.now.wall < ended + ROLLBACK_SHOWN);
    if rollout.stage != RolloutStage::RolledBack || !is_recent {
        return;
    }
    let symptom = Symptom::new("rollback", ProblemSeverity::Notice, "bad-rollout")
        .title(format!("Rollout #{} was rolled back", rollout.id))
        .cause(&rollout.why)
        .impact(format!("Only the proxy {} was sent the change.", rollout.edge))
        .response("Tidegate has sent that proxy the earlier configuration.");
    let history = "tidegate config history";
    let has_errors = !inputs.failing.is_empty() || !inputs.failing_tries.is_empty();
    let symptom = match stages::event_of(&rollout.why) {
        Some(CanaryEvent::Overtaken | CanaryEvent::Orphaned) => {
            symptom.next_step("Its trial was interrupted. Apply it again once the fleet is stable.", history)
        }
        // The change may have harmed the proxy, or the proxy may have had trouble of its own.
        Some(CanaryEvent::Left | CanaryEvent::Silent) => {
            symptom.next_step("Check the proxy's log before you apply the change again.", history)
        }
        // An outage that begins during a canary makes its requests worse too.
        Some(CanaryEvent::Worse) if has_errors || !inputs.model.is_rollback_confirmed => {
            symptom.next_step("If the errors end now, correct the change. If not, they have another cause.", history)
        }
        Some(_) | None => {
            symptom.origin(Origin::OwnChange).next_step("Correct the change, and apply it again.", history)
        }
    };
    board.add(symptom);
}
