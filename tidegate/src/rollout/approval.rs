//! The approval that an unattended rollout needs before it may widen residency.
//!
//! Nobody reads the diff of a Helm hook, and a rollback runs it with old values. An approval therefore names the new
//! revision, the new policy and the last applied rollout. The last part makes it single-use: an approval that is left in
//! Git, or in an old release, cannot undo a later narrowing.
//!
//! The value of `--approve-widening` names the new revision, the new policy and the last applied rollout. With a second
//! admin, the chart's hook instead fails with the ID of a request. The approval applies the change, and the next sync
//! finds nothing to change.

use crate::client::Client;
use crate::diff::Diff;
use crate::failure::{DENIED, Failure};
use crate::ui::short;
use tidegate_api::Rollouts;
use tidegate_process::terminal::escape;

/// Fails if `diff` widens residency, unless `given` approves exactly this change.
pub(super) async fn check(client: &Client, diff: &Diff, given: Option<&str>) -> Result<(), Failure> {
    if diff.widens.is_empty() {
        return Ok(());
    }
    let history: Rollouts = client.get("/v1/config/rollouts").await?;
    // `taken` is the API's name for the stage of an applied rollout.
    let last_applied = history.rollouts.iter().rfind(|rollout| rollout.stage == "taken");
    let last_id = last_applied.map_or(0, |rollout| rollout.id);
    let revision = &diff.revisions[1];
    let policy = short(&diff.policies[1]);
    let needed = format!("{revision}-{policy}-{last_id}");
    if given == Some(needed.as_str()) {
        return Ok(());
    }

    let cause = match given {
        Some(other) => format!("the approval {} is for another change, or was used before", escape(other)),
        None => "nothing approves that".to_owned(),
    };
    let mut what = format!("revision {revision} widens residency, and {cause}; nothing was changed");
    for widening in &diff.widens {
        what.push_str(&format!("\n  - {}", escape(widening)));
    }
    if !diff.narrows.is_empty() {
        what.push_str("\nit also narrows residency, which needs no approval as a change of its own");
    }
    let next = format!(
        "if this is intended, pass --approve-widening {needed}, or set the chart's fleet.apply.approveWidening to it"
    );
    Err(Failure::new(what, next).with_code(DENIED))
}
