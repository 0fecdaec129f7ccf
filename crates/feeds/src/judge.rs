//! From what a provider said to a reading: whether it can be true, of when it speaks, how long it is fresh. No IO.

use crate::decimal::{self, ONE};
use crate::trace::Measure;
use crate::trouble::{Cause, Trouble};
use std::ops::RangeInclusive;
use tidegate_domain::{CarbonMethod, Millis, Reading, Wall};

/// WattTime's present point may be the five minutes that are about to begin.
const EARLY: Millis = Millis(360_000);
/// The longest notice that a provider gives: Azure's, of a termination.
pub(crate) const NOTICE_MAX: Millis = Millis(900_000);

/// One figure of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) measure: Measure,
    /// In twelve places of the trace's unit.
    pub(crate) value: i128,
    pub(crate) when: When,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// It holds until it is changed, so each answer confirms it.
    Standing,
    /// Of this moment by the provider's clock: saying it again makes it no younger.
    Of(Wall),
    /// It will happen so much after the answer.
    In(Millis),
}

/// The times of one poll.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    pub(crate) now: Wall,
    /// When its oldest page was made, by our clock.
    pub(crate) made: Wall,
    /// Milliseconds by which the provider's clock is ahead.
    pub(crate) skew: i64,
    pub(crate) fresh_for: Millis,
}

impl Times {
    pub(crate) fn fresh(&self, at: Wall) -> Result<Wall, Trouble> {
        let fix = "look for a cache on the way and at the provider's status; if it is always so late, raise `freshFor`";
        Some(at + self.fresh_for)
            .filter(|until| *until > self.now)
            .ok_or_else(|| Cause::Frozen.says(format!("the newest that it says is {} old", self.now - at), fix))
    }
}

/// Bounds on the level alone. One on the step would refuse the spike that is the reason to look.
fn plausible(measure: Measure) -> (RangeInclusive<i128>, &'static str) {
    match measure {
        Measure::OnDemand | Measure::Spot => (ONE / 10_000..=1000 * ONE, " $/h"),
        // Building a plant emits; running it need not, and curtailed wind answers a kWh more for nothing.
        Measure::Carbon(CarbonMethod::AverageLifecycle) => (ONE..=2000 * ONE, " g/kWh"),
        Measure::Carbon(_) => (0..=2000 * ONE, " g/kWh"),
        Measure::Demand | Measure::Available | Measure::Eviction => (0..=1_000_000_000 * ONE, ""),
    }
}

/// The memory of one subject.
#[derive(Debug, Default)]
pub(crate) struct Judge {
    /// The last dated figure and its moment by our clock, which a revision keeps though the measured skew wavers.
    last: Option<(Said, Wall)>,
}

impl Judge {
    /// The reading, and whether it revises one.
    pub(crate) fn reading(&mut self, subject: &str, said: Said, times: &Times) -> Result<(Reading, bool), Trouble> {
        let (range, unit) = plausible(said.measure);
        let refuse = |why: &str| {
            let what = format!("{} of {}{unit} {why}", said.measure.word(), decimal::show(said.value));
            Cause::Implausible
                .says(what, "the last good figure stands while it is fresh; if it lasts, ask the provider")
        };
        let fact = said.measure.fact(subject, said.value).filter(|_| range.contains(&said.value));
        let fact = fact.ok_or_else(|| refuse("cannot be true"))?;
        let same = self.last.filter(|(last, _)| last.when == said.when);
        let (at, fresh_until) = match said.when {
            When::Standing => (times.made, times.fresh(times.made)?),
            When::In(left) => (times.now, times.now + left.min(NOTICE_MAX) + times.fresh_for),
            When::Of(theirs) => {
                let ours = Wall(theirs.0.saturating_sub(times.skew));
                if ours - times.now > EARLY {
                    return Err(refuse(&format!("is dated {} ahead", ours - times.now)));
                }
                let at = same.map_or(ours, |(_, at)| at).min(times.now);
                let until = times.fresh(at)?;
                self.last = Some((said, at));
                (at, until)
            }
        };
        let revised = same.is_some_and(|(last, _)| last.value != said.value);
        Ok((Reading { fact, at, available_at: times.now, fresh_until }, revised))
    }
}
