//! The state machine from vote outcome to verdict: down quickly, up slowly, and Unknown without a quorum. An endpoint
//! that fails again soon after recovering is held down for exponentially longer.

use crate::votes::tally::VoteOutcome;
use tidegate_domain::{EndpointHealth, Health, Millis, Mono};

/// Sentinel for `EndpointHealth::healthy_since`: the endpoint is not Healthy only because there was no quorum, or because
/// its region or provider is Down. No quorum ever saw it fail, so it skips the recovery delay.
pub const PRESUMED_HEALTHY: Mono = Mono(0);

/// Sentinel for `EndpointHealth::healthy_since`: no quorum has voted on the endpoint since the server learned of it. The
/// first quorum takes effect immediately, but there is no Healthy state yet that fewer votes could maintain.
pub(crate) const NO_QUORUM_YET: Mono = Mono(1);

/// One recovery is forgotten for each period of this many times `up_after` in which the endpoint's verdict lets it serve.
pub(crate) const STABLE_FACTOR: u64 = 16;

/// The next state of one endpoint, based on its own votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transition {
    pub(crate) health: Health,
    pub(crate) healthy_since: Option<Mono>,
    /// When the same votes would give a different result.
    pub(crate) wake: Option<Mono>,
}

impl Transition {
    /// The state of an endpoint on which no quorum has voted yet.
    pub(crate) const UNPROBED: Self = Self { health: Health::Unknown, healthy_since: Some(NO_QUORUM_YET), wake: None };
}

/// Whether `was` has never been evaluated.
pub(crate) fn is_unevaluated(was: &EndpointHealth) -> bool {
    *was == EndpointHealth::default()
}

/// Whether no quorum has ever voted on the endpoint.
pub(crate) fn never_had_quorum(health: &EndpointHealth) -> bool {
    health.health == Health::Unknown && (is_unevaluated(health) || health.healthy_since == Some(NO_QUORUM_YET))
}

pub(crate) fn serves(health: &EndpointHealth) -> bool {
    matches!(health.health, Health::Healthy | Health::Degraded)
}

/// Whether a quorum saw the endpoint fail, and it has not recovered since.
pub(crate) fn has_failed(health: &EndpointHealth) -> bool {
    !serves(health) && health.healthy_since != Some(PRESUMED_HEALTHY) && !never_had_quorum(health)
}

/// The transition table for one endpoint: (previous verdict, vote outcome) → new verdict.
#[inline]
pub(crate) fn step(was: &EndpointHealth, outcome: VoteOutcome, now: Mono, up_after: Millis) -> Transition {
    let unknown = |since: Mono| was.health == Health::Unknown && was.healthy_since == Some(since);
    let was_healthy = was.health == Health::Healthy || unknown(PRESUMED_HEALTHY);
    let new = is_unevaluated(was) || unknown(NO_QUORUM_YET);
    let presumed = was_healthy || new;
    let to = |health| Transition { health, healthy_since: None, wake: None };
    match outcome {
        // Go down immediately.
        VoteOutcome::Down { .. } => to(Health::Down),
        _ if was.is_held_down() && was.healthy_since != Some(PRESUMED_HEALTHY) => {
            held_down(was, outcome, now, up_after)
        }
        VoteOutcome::Unconfirmed if was.health == Health::Down => to(Health::Down),
        VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed => {
            let sentinel = if was_healthy { Some(PRESUMED_HEALTHY) } else { new.then_some(NO_QUORUM_YET) };
            Transition { healthy_since: sentinel, ..to(Health::Unknown) }
        }
        VoteOutcome::Slow if presumed || was.health == Health::Degraded => to(Health::Degraded),
        // Recovering to Degraded takes as long as recovering to Healthy.
        VoteOutcome::Slow => match was.since + up_after {
            due if now >= due => to(Health::Degraded),
            due => Transition { wake: Some(due), ..to(was.health) },
        },
        VoteOutcome::Healthy if presumed => to(Health::Healthy),
        // Recover only after being healthy without interruption.
        VoteOutcome::Healthy => {
            let start = was.healthy_since.unwrap_or(now);
            let due = start + up_after;
            if start == PRESUMED_HEALTHY || now >= due {
                to(Health::Healthy)
            } else {
                Transition { health: was.health, healthy_since: Some(start), wake: Some(due) }
            }
        }
    }
}

/// A flapping endpoint stays Down until a quorum has seen it respond, however slowly, for its whole delay. Its probers
/// disagree at every flap, so passing through Unknown must not end the hold-down.
fn held_down(was: &EndpointHealth, outcome: VoteOutcome, now: Mono, up_after: Millis) -> Transition {
    let down = Transition { health: Health::Down, healthy_since: None, wake: None };
    let health = match outcome {
        VoteOutcome::Healthy => Health::Healthy,
        VoteOutcome::Slow => Health::Degraded,
        VoteOutcome::Down { .. } | VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed => return down,
    };
    let start = was.healthy_since.unwrap_or(now);
    // After the usual delay, the hold-down is waived if a class needs the endpoint.
    let delays = [up_after, was.recovery_delay(up_after)];
    let next_due = delays.into_iter().map(|delay| start + delay).find(|due| *due > now);
    match next_due {
        None => Transition { health, ..down },
        wake => Transition { healthy_since: Some(start), wake, ..down },
    }
}

/// The verdict to store after `step`. A recovery that `is_excused` does not count as a flap. Passive failures have their
/// own exponential hold time, a swept endpoint that returns with its region has proved nothing, and a short fault in
/// which no request failed has harmed nobody.
#[inline]
pub(crate) fn apply(
    was: &EndpointHealth,
    step: Transition,
    is_excused: bool,
    now: Mono,
    up_after: Millis,
) -> EndpointHealth {
    let same = was.health == step.health && !is_unevaluated(was);
    let since = if same { was.since } else { now };
    let mut new = EndpointHealth { health: step.health, since, healthy_since: step.healthy_since, ..*was };
    if serves(was) && !same {
        let periods = now.since(was.since).0 / up_after.0.saturating_mul(STABLE_FACTOR).max(1);
        new.recoveries = was.recoveries.saturating_sub(u8::try_from(periods).unwrap_or(u8::MAX));
    } else if has_failed(was) && !has_failed(&new) && !is_excused {
        new.recoveries = was.recoveries.saturating_add(1).min(EndpointHealth::RECOVERIES_MAX);
    }
    new
}
