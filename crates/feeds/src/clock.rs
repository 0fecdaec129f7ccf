//! Parses providers' date formats and estimates a provider's clock skew from its responses.

use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_domain::{Millis, Wall};
use time::OffsetDateTime;

/// Tolerance in milliseconds: `Date` has whole seconds, and servers update it once a second.
const DATE_TOLERANCE_MS: i64 = 2000;

fn wall(time: SystemTime) -> Wall {
    Wall(time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64))
}

pub(crate) fn now() -> Wall {
    wall(SystemTime::now())
}

pub(crate) fn from_http(text: &str) -> Option<Wall> {
    httpdate::parse_http_date(text).ok().map(wall)
}

pub(crate) fn from_iso(text: &str) -> Option<Wall> {
    tidegate_process::timestamp::parse_millis(text).map(Wall)
}

pub(crate) fn civil(at: Wall) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(at.0.div_euclid(1000)).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// `2015-08-30T12:36:00Z`.
pub(crate) fn iso(at: Wall) -> String {
    let t = civil(at);
    format!("{}T{:02}:{:02}:{:02}Z", t.date(), t.hour(), t.minute(), t.second())
}

/// Distinguishes a provider clock that is behind from a stale cache: only the clock keeps advancing.
#[derive(Debug, Default)]
pub(crate) struct ProviderClock {
    /// Estimated milliseconds by which the provider's clock is ahead of ours.
    ahead: i64,
    /// The last `Date`, and by how much it was ahead.
    last: Option<(Wall, i64)>,
}

impl ProviderClock {
    /// When the provider generated a response with this `Date` and `Age`, by our clock (RFC 9111, 4.2.3).
    pub(crate) fn generated_at(&mut self, date: Option<Wall>, age: Millis, now: Wall) -> Wall {
        let by_age = Wall(now.0.saturating_sub_unsigned(age.0));
        let Some(date) = date else { return by_age };
        let ahead = date.0 - now.0;
        let kept_pace = self
            .last
            .is_some_and(|(last_date, last_ahead)| date > last_date && (ahead - last_ahead).abs() <= DATE_TOLERANCE_MS);
        let advancing = age.0 == 0 && kept_pace;
        // A cache cannot make a date later, so a larger offset is real skew.
        if advancing || ahead > self.ahead {
            self.ahead = ahead;
        }
        self.last = Some((date, ahead));
        let by_date = Wall(date.0 - self.ahead + DATE_TOLERANCE_MS);
        by_age.min(by_date)
    }

    /// Milliseconds by which the provider's clock is ahead of ours. 0 if that is within the resolution of `Date`.
    pub(crate) fn skew(&self) -> i64 {
        if self.ahead.abs() <= DATE_TOLERANCE_MS { 0 } else { self.ahead }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frozen_date_header_never_counts_as_fresh() {
        for skew in [-3_600_000, 0, 3_600_000] {
            let mut clock = ProviderClock::default();
            clock.generated_at(Some(Wall(skew - 60_000)), Millis(0), Wall(-60_000));
            assert_eq!(clock.generated_at(Some(Wall(skew)), Millis(0), Wall(0)), Wall(0));
            for second in 2..3 * 3600 {
                let generated_at = clock.generated_at(Some(Wall(skew)), Millis(0), Wall(second * 1000));
                assert_eq!(generated_at, Wall(DATE_TOLERANCE_MS));
            }
            assert_eq!(clock.skew(), skew);
        }
    }

    #[test]
    fn age_header_reveals_a_cache_that_rewrites_date() {
        assert_eq!(ProviderClock::default().generated_at(Some(Wall(0)), Millis::HOUR, Wall(0)), Wall(-3_600_000));
    }
}
