//! Operator commands that the controller only validates and records: join tokens, and commands for databases and volumes.

use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::Now;
use crate::state::change::{CommandAction, Requester};
use crate::state::context::Context;
use crate::storage::outbox::Outbox;
use tidegate_domain::{Fleet, Wall};
use tidegate_store::record::EventKind;

/// The ID in the reply to a command that starts neither a drain nor a rollout.
const NO_ID: u64 = 0;

/// Records the invitation without changing the plan. The I/O task creates the token.
pub(crate) fn request_invite(
    fleet: &Fleet,
    requester: &Requester,
    vantage: &str,
    until: Wall,
    out: &mut Outbox,
    now: Now,
) -> Result<CommandAction, Denial> {
    let found = fleet.vantages.iter().find(|v| v.name.as_str() == vantage).map(|v| v.name.clone());
    let Some(vantage) = found else {
        let known: Vec<&str> = fleet.vantages.iter().map(|v| v.name.as_str()).collect();
        let remedy = format!("name one of: {}; add a new vantage to the configuration first", known.join(", "));
        return Err(Denial::new(DenialKind::NotFound, format!("the fleet has no vantage `{vantage}`"), remedy));
    };
    let message = format!("the token lets one prober join as {vantage}, once");
    out.note(now, &requester.by, &requester.reason, EventKind::ProberInvited { vantage, until });
    Ok(CommandAction::Reply(CommandReply::applied(NO_ID, vec![message])))
}

/// Journals a command that the caller carries out once it is stored.
pub(crate) fn journal_command(cx: Context, requester: &Requester, event: EventKind) -> CommandAction {
    let events = vec![requester.event(event)];
    // The caller must not act before the event is stored, and only a command that sets the intents (the operators'
    // drains, pauses and other overrides) is answered after its write. So this sets them to their current value.
    CommandAction::set_intents(cx.current.intents.clone(), events, CommandReply::unchanged(Vec::new()))
}
