//! Commands that pause automation, hold ramps, and override the health of providers' APIs.
//!
//! A pause never shortens another operator's, and any operator's `resume` ends it.

use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{Now, RampCommand};
use crate::state::change::{CommandAction, Requester, StateChange};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, Current};
use crate::state::intents::{self, REASON_MAX};
use crate::state::subject;
use crate::storage::journal::clip;
use tidegate_domain::{ApiOverride, AutomationSwitch, Millis, MoveKind, Principal, ProviderIx, Wall};
use tidegate_store::record::EventKind;

/// Shortest and longest lifetime of an API override, which must always expire.
const API_OVERRIDE_MIN: Millis = Millis(1_000);
const API_OVERRIDE_MAX: Millis = Millis(7 * 86_400_000);
/// All intents must fit in one store value.
const API_OVERRIDE_COUNT_MAX: usize = 50;

pub(crate) fn request_automation(
    cx: Context,
    requester: &Requester,
    pause: bool,
    safety: bool,
    economic: bool,
    duration: Option<Millis>,
    wall: Wall,
) -> Result<CommandAction, Denial> {
    if !safety && !economic {
        let why = "no kind of automation is named";
        return Err(Denial::new(DenialKind::BadRequest, why, "name `safety`, `economic` or both"));
    }
    if !pause && duration.is_some() {
        return Err(Denial::new(DenialKind::BadRequest, "only a pause can have a duration", "omit --for"));
    }
    let until = intents::expiry_time(duration, wall)?;
    let describe_end =
        |until: Option<Wall>| until.map_or("until resumed".to_owned(), |until| format!("for {}", until - wall));
    let new_switch =
        if pause { intents::paused(&requester.reason, &requester.by, until) } else { AutomationSwitch::On };
    let mut intents = cx.current.intents.clone();
    let mut messages = Vec::new();
    let mut events = Vec::new();
    let switches = [
        (safety, MoveKind::Safety, &mut intents.automation.safety),
        (economic, MoveKind::Economic, &mut intents.automation.economic),
    ];
    for (is_named, kind, switch) in switches {
        if !is_named || *switch == new_switch {
            continue;
        }
        // A pause never shortens another operator's.
        if let AutomationSwitch::Paused { by, until: theirs, reason } = &*switch
            && by.0 != requester.by
            && until.is_some_and(|until| theirs.is_none_or(|theirs| theirs > until))
        {
            let kind = kind.as_str();
            let end = describe_end(*theirs);
            messages.push(format!("automation of {kind} moves stays paused {end}, by {} ({reason})", by.0));
            continue;
        }
        *switch = new_switch.clone();
        let (state, event_kind) = if pause {
            (format!("paused {}", describe_end(until)), EventKind::AutomationPaused { kind, until })
        } else {
            ("on".to_owned(), EventKind::AutomationResumed { kind })
        };
        messages.push(format!("automation of {} moves is {state}", kind.as_str()));
        events.push(requester.event(event_kind));
    }
    if messages.is_empty() {
        return Ok(CommandAction::unchanged("automation is already in that state"));
    }
    if events.is_empty() {
        return Ok(CommandAction::Reply(CommandReply::unchanged(messages)));
    }
    Ok(CommandAction::set_intents(intents, events, CommandReply::applied(0, messages)))
}

/// Sets or replaces the override of a provider's API health. An `impaired` of `None` clears it.
pub(crate) fn request_provider_api(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    name: &str,
    impaired: Option<bool>,
    duration: Millis,
    wall: Wall,
) -> Result<CommandAction, Denial> {
    let fleet = &live.fleet;
    if impaired.is_some() && !(API_OVERRIDE_MIN..=API_OVERRIDE_MAX).contains(&duration) {
        let remedy = "give a duration from 1s to 7d; the override can be renewed";
        return Err(Denial::new(DenialKind::BadRequest, format!("an override cannot last {duration}"), remedy));
    }
    let names = || fleet.providers.iter().map(|p| &p.name);
    let found = names().position(|known| known.as_str() == name).map(ProviderIx::from);
    let provider = found.ok_or_else(|| Denial::unknown_name("provider", name, names()))?;
    let mut intents = cx.current.intents.clone();
    let until = wall + duration;
    let existed = intents.api_overrides.iter().any(|entry| entry.provider == provider);
    intents.api_overrides.retain(|entry| entry.provider != provider);
    let provider_name = fleet.providers[provider.at()].name.clone();
    let (message, kind) = match impaired {
        None if !existed => return Ok(CommandAction::unchanged(format!("the API of {name} has no override"))),
        None => {
            let message = format!("probes determine the health of the API of {name} again");
            (message, EventKind::ApiOverrideEnded { provider: provider_name })
        }
        Some(_) if intents.api_overrides.len() >= API_OVERRIDE_COUNT_MAX => {
            let why = format!("the APIs of {API_OVERRIDE_COUNT_MAX} providers already have overrides");
            return Err(Denial::new(DenialKind::TooMany, why, "clear one with --forget"));
        }
        Some(impaired) => {
            let reason = clip(&requester.reason, REASON_MAX);
            let by = Principal(subject::short(&requester.by));
            intents.api_overrides.push(ApiOverride { provider, impaired, reason, by, until });
            intents.api_overrides.sort_by_key(|entry| entry.provider);
            let message = match impaired {
                true => format!("{name} keeps its current traffic; only safety moves can change its share"),
                false => format!("the API of {name} counts as healthy, whatever the probes see"),
            };
            (message, EventKind::ApiOverrideSet { provider: provider_name, impaired, until })
        }
    };
    Ok(CommandAction::set_intents(intents, vec![requester.event(kind)], CommandReply::applied(0, vec![message])))
}

pub(crate) fn request_ramp(cx: Context, requester: &Requester, command: RampCommand, now: Now) -> CommandAction {
    let mut intents = cx.current.intents.clone();
    let (message, event_kind) = match command {
        RampCommand::Pause => {
            intents.ramps_paused = true;
            ("ramps are paused; safety moves do not wait", EventKind::RampsPaused)
        }
        RampCommand::Resume => {
            intents.ramps_paused = false;
            intents.ramps_aborted_until = None;
            ("ramps are resumed", EventKind::RampsResumed)
        }
        RampCommand::Abort => {
            intents.ramps_aborted_until = Some(now.wall + intents::ABORT_DURATION);
            ("ramps stop at their current weights; only safety moves run for an hour", EventKind::RampsAborted)
        }
    };
    if intents == cx.current.intents {
        return CommandAction::unchanged("ramps are already in that state");
    }
    let answer = CommandReply::applied(0, vec![message.to_owned()]);
    CommandAction::set_intents(intents, vec![requester.event(event_kind)], answer)
}

/// Returns a change that removes expired intents, if there are any.
pub(crate) fn expiry(current: &Current, now: Now) -> Option<StateChange> {
    let live = current.live.as_ref()?;
    let mut remaining = current.intents.clone();
    let ended = intents::expire(&mut remaining, now.wall);
    if ended.is_empty() {
        return None;
    }
    Some(StateChange { intents: Some(remaining), events: ended.events(&live.fleet), ..StateChange::default() })
}
