//! Turns a provider's value into a reading: checks plausibility and works out its timestamp and freshness. Does no I/O.
//!
//! Implausible values are rejected, such as a price outside $0.0001 to $1,000 an hour or carbon above 2,000 g/kWh, but
//! a price that triples is accepted at once.
//!
//! A price is as old as the last response that confirmed it, by its `Date` and `Age` headers, so old prices served with
//! a current `Date` cannot be detected. Other readings age from the time that they refer to.

use crate::decimal::{self, ONE};
use crate::error::{FeedError, FeedErrorKind};
use crate::trace::Measure;
use std::ops::RangeInclusive;
use tidegate_domain::{CarbonMethod, FeedReading, Millis, Wall};

/// How far ahead a value may be dated. WattTime may date its latest value up to five minutes ahead.
const FUTURE_TOLERANCE: Millis = Millis(360_000);
/// The longest eviction notice of any provider: Azure's 15 minutes before a termination.
pub(crate) const NOTICE_MAX: Millis = Millis(900_000);

/// One value from a provider's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProviderValue {
    pub(crate) measure: Measure,
    /// In the trace's unit, with twelve decimal places.
    pub(crate) value: i128,
    pub(crate) when: ValueTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueTime {
    /// Valid until changed, so each response confirms it.
    UntilChanged,
    /// Measured at this time by the provider's clock. Repeating it does not make it fresher.
    MeasuredAt(Wall),
    /// An event due this long after the response.
    DueIn(Millis),
    /// An event that is no longer announced. Its reading has no duration.
    Withdrawn,
}

/// The times of one poll.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PollTimes {
    pub(crate) now: Wall,
    /// When the oldest page of the response was generated, by our clock.
    pub(crate) generated_at: Wall,
    /// Milliseconds by which the provider's clock is ahead.
    pub(crate) skew: i64,
    pub(crate) fresh_for: Millis,
}

impl PollTimes {
    /// When a value from the time `at` goes stale. Fails if it already has.
    pub(crate) fn fresh_until(&self, at: Wall) -> Result<Wall, FeedError> {
        let fix =
            "check for a cache in between and the provider's status; if values are always this late, raise `freshFor`";
        let until = at + self.fresh_for;
        if until <= self.now {
            return Err(FeedErrorKind::Frozen.error(format!("the newest value is {} old", self.now - at), fix));
        }
        Ok(until)
    }
}

/// Plausible range of a value. The rate of change is not limited, since that would reject the very spikes that matter.
pub(crate) fn plausible(measure: Measure) -> (RangeInclusive<i128>, &'static str) {
    match measure {
        Measure::OnDemand | Measure::Spot => (ONE / 10_000..=1000 * ONE, " $/h"),
        // Lifecycle intensity is never zero, because building a plant emits. Direct and marginal intensity can be, as
        // with curtailed wind.
        Measure::Carbon(CarbonMethod::AverageLifecycle) => (ONE..=2000 * ONE, " g/kWh"),
        Measure::Carbon(_) => (0..=2000 * ONE, " g/kWh"),
        Measure::Demand | Measure::Available | Measure::Eviction => (0..=1_000_000_000 * ONE, ""),
    }
}

/// Validation state for one subject.
#[derive(Debug, Default)]
pub(crate) struct ReadingValidator {
    /// The last dated value and its time by our clock. A corrected value keeps that time even if the skew drifts.
    last: Option<(ProviderValue, Wall)>,
}

impl ReadingValidator {
    /// Returns the reading, and whether it revises an earlier one.
    pub(crate) fn reading(
        &mut self,
        subject: &str,
        reported: ProviderValue,
        times: &PollTimes,
    ) -> Result<(FeedReading, bool), FeedError> {
        let (range, unit) = plausible(reported.measure);
        let refuse = |why: &str| {
            let what = format!("{} of {}{unit} {why}", reported.measure.as_str(), decimal::show(reported.value));
            FeedErrorKind::Implausible
                .error(what, "the last good value is used while it is fresh; if this persists, contact the provider")
        };
        let fact = match reported.measure.fact(subject, reported.value) {
            Some(fact) if range.contains(&reported.value) => fact,
            Some(_) | None => return Err(refuse("is implausible")),
        };
        // The previous value, if the provider gave it the same timestamp.
        let earlier_version = self.last.filter(|(last, _)| last.when == reported.when);
        let (at, fresh_until) = match reported.when {
            ValueTime::UntilChanged => (times.generated_at, times.fresh_until(times.generated_at)?),
            ValueTime::DueIn(left) => (times.now, times.now + left.min(NOTICE_MAX) + times.fresh_for),
            ValueTime::Withdrawn => (times.now, times.now),
            ValueTime::MeasuredAt(provider_time) => {
                let local_time = Wall(provider_time.0.saturating_sub(times.skew));
                if local_time - times.now > FUTURE_TOLERANCE {
                    return Err(refuse(&format!("is dated {} ahead", local_time - times.now)));
                }
                let at = earlier_version.map_or(local_time, |(_, at)| at).min(times.now);
                let until = times.fresh_until(at)?;
                self.last = Some((reported, at));
                (at, until)
            }
        };
        let revised = earlier_version.is_some_and(|(last, _)| last.value != reported.value);
        Ok((FeedReading { fact, at, available_at: times.now, fresh_until }, revised))
    }
}
