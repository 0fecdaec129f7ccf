//! Commands that pause automation, hold ramps, and override the health of providers' APIs.

use crate::protocol::effect::{Answer, Denial, DenialKind};
use crate::protocol::input::{Now, RampAsk};
use crate::state::change::{Asked, Asker, Change};
use crate::state::context::Context;
use crate::state::current::{Current, Live};
use crate::state::intents::{self, REASON_MAX, SUBJECT_MAX};
use crate::storage::journal::{clip, event};
use tidegate_domain::{ApiWord, Millis, MoveKind, ProviderIx, Subject, Switch, Wall};
use tidegate_store::record::EventKind;

/// Shortest and longest lifetime of an API override, which must always expire.
const WORD_MIN: Millis = Millis(1_000);
const WORD_MAX: Millis = Millis(7 * 86_400_000);
/// All intents must fit in one store value.
const WORDS_MAX: usize = 50;

pub(crate) fn ask_automation(
    cx: Context,
    asker: &Asker,
    pause: bool,
    (safety, economic): (bool, bool),
    until: Option<Wall>,
) -> Result<Asked, Denial> {
    if !safety && !economic {
        let why = "no kind of automation is named";
        return Err(Denial::new(DenialKind::BadRequest, why, "name `safety`, `economic` or both"));
    }
    let to = if pause { intents::paused(&asker.reason, &asker.by, until) } else { Switch::On };
    let mut intents = cx.current.intents.clone();
    let (mut sentences, mut events) = (Vec::new(), Vec::new());
    let halves = [
        (safety, MoveKind::Safety, &mut intents.automation.safety),
        (economic, MoveKind::Economic, &mut intents.automation.economic),
    ];
    for (wanted, kind, switch) in halves {
        if !wanted || *switch == to {
            continue;
        }
        *switch = to.clone();
        let (word, what) = if pause {
            ("paused", EventKind::AutomationPaused { kind, until })
        } else {
            ("on", EventKind::AutomationResumed { kind })
        };
        sentences.push(format!("automation of {} moves is {word}", kind.word()));
        events.push(event(&asker.by, &asker.reason, what));
    }
    if events.is_empty() {
        return Ok(Asked::Told(Answer::unchanged(vec!["automation is already in that state".to_owned()])));
    }
    let answer = Answer::applied(0, sentences);
    Ok(Asked::set_intents(intents, events, answer))
}

/// Sets or replaces the override of a provider's API health. A `trouble` of `None` clears it.
pub(crate) fn ask_provider_api(
    cx: Context,
    live: &Live,
    asker: &Asker,
    name: &str,
    trouble: Option<bool>,
    (lasting, wall): (Millis, Wall),
) -> Result<Asked, Denial> {
    let fleet = &live.fleet;
    if trouble.is_some() && !(WORD_MIN..=WORD_MAX).contains(&lasting) {
        let (why, lift) = (format!("an override cannot last {lasting}"), "give a duration from 1s to 7d; the override can be renewed");
        return Err(Denial::new(DenialKind::BadRequest, why, lift));
    }
    let found = fleet.providers.iter().position(|p| p.name.as_str() == name);
    let Some(provider) = found.map(ProviderIx::from) else {
        let known: Vec<&str> = fleet.providers.iter().map(|p| p.name.as_str()).collect();
        let (why, lift) = (format!("the fleet has no provider `{name}`"), format!("name one of: {}", known.join(", ")));
        return Err(Denial::new(DenialKind::NotFound, why, lift));
    };
    let (mut intents, until) = (cx.current.intents.clone(), wall + lasting);
    let stood = intents.api_words.iter().any(|w| w.provider == provider);
    intents.api_words.retain(|w| w.provider != provider);
    let of = fleet.providers[provider.at()].name.clone();
    let (sentence, kind) = match trouble {
        None if !stood => {
            let nothing = vec![format!("the API of {name} has no override")];
            return Ok(Asked::Told(Answer::unchanged(nothing)));
        }
        None => {
            let sentence = format!("probes determine the health of the API of {name} again");
            (sentence, EventKind::ApiWordEnded { provider: of })
        }
        Some(_) if intents.api_words.len() >= WORDS_MAX => {
            let why = format!("the APIs of {WORDS_MAX} providers already have overrides");
            return Err(Denial::new(DenialKind::TooMany, why, "clear one with --forget"));
        }
        Some(trouble) => {
            let (reason, by) = (clip(&asker.reason, REASON_MAX), Subject(clip(&asker.by, SUBJECT_MAX)));
            intents.api_words.push(ApiWord { provider, trouble, reason, by, until });
            intents.api_words.sort_by_key(|w| w.provider);
            let sentence = match trouble {
                true => format!("{name} keeps its traffic; nothing but safety moves changes what it carries"),
                false => format!("the API of {name} counts as healthy, whatever the probes see"),
            };
            (sentence, EventKind::ApiSaid { provider: of, trouble, until })
        }
    };
    let events = vec![event(&asker.by, &asker.reason, kind)];
    let answer = Answer::applied(0, vec![sentence]);
    Ok(Asked::set_intents(intents, events, answer))
}

pub(crate) fn ask_ramp(cx: Context, asker: &Asker, ask: RampAsk, now: Now) -> Asked {
    let mut intents = cx.current.intents.clone();
    let (sentence, what) = match ask {
        RampAsk::Pause => {
            intents.ramps_paused = true;
            ("ramps are paused; safety moves do not wait", EventKind::RampsPaused)
        }
        RampAsk::Resume => {
            intents.ramps_paused = false;
            intents.ramps_aborted_until = None;
            ("ramps are resumed", EventKind::RampsResumed)
        }
        RampAsk::Abort => {
            intents.ramps_aborted_until = Some(now.wall + intents::ABORT_LASTS);
            ("ramps end where they are; nothing voluntary or economic moves for an hour", EventKind::RampsAborted)
        }
    };
    if intents == cx.current.intents {
        return Asked::Told(Answer::unchanged(vec!["ramps are already in that state".to_owned()]));
    }
    let events = vec![event(&asker.by, &asker.reason, what)];
    let answer = Answer::applied(0, vec![sentence.to_owned()]);
    Asked::set_intents(intents, events, answer)
}

/// Returns a change that removes expired intents, if there are any.
pub(crate) fn expiry(current: &Current, now: Now) -> Option<Change> {
    let live = current.live.as_ref()?;
    let mut expired = current.intents.clone();
    let ended = intents::expire(&mut expired, now.wall);
    if ended.is_empty() {
        return None;
    }
    let events = ended.events(&live.fleet);
    Some(Change { intents: Some(expired), events, ..Change::default() })
}
