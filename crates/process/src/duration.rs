//! The duration syntax of flags and files: decimal numbers with units, largest first, such as `1.5s` or `1h 30min`.

use crate::decimal;
use std::time::Duration;

/// The spellings of each unit, and its length in microseconds. Upper case is refused, because `1M` may mean a month.
pub const UNITS: [(&[&str], u128); 7] = [
    (&["us", "µs"], 1),
    (&["ms", "msec", "millisecond", "milliseconds"], 1_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000_000),
    (&["d", "day", "days"], 86_400_000_000),
    (&["w", "week", "weeks"], 604_800_000_000),
];

/// The text is not a duration, or cannot be represented without rounding.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a duration: write 500ms, 90s, 30m, 1h30m or 1d")]
pub struct DurationError(String);

/// Parses a duration that is a whole number of nanoseconds.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    in_units(text, 1).map(Duration::from_nanos)
}

/// Parses a duration that is a whole number of milliseconds: `0.5min` is accepted, and `0.5ms` is not.
pub fn parse_millis(text: &str) -> Result<u64, DurationError> {
    in_units(text, 1_000_000)
}

fn in_units(text: &str, unit_nanos: u128) -> Result<u64, DurationError> {
    let exact = nanos(text.trim()).filter(|nanos| nanos.is_multiple_of(unit_nanos));
    exact.and_then(|nanos| u64::try_from(nanos / unit_nanos).ok()).ok_or_else(|| DurationError(text.to_owned()))
}

/// Adds up terms such as `1h` and `30min`. Each must have a smaller unit than the one before.
fn nanos(mut text: &str) -> Option<u128> {
    let mut sum = 0_u128;
    let mut previous_unit = u128::MAX;
    loop {
        let number_end = text.find(char::is_alphabetic)?;
        let (number, rest) = text.split_at(number_end);
        let unit_end = rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len());
        let (unit, rest) = rest.split_at(unit_end);
        let &(_, micros) = UNITS.iter().find(|(names, micros)| names.contains(&unit) && *micros < previous_unit)?;
        let term = decimal::exact(number.trim(), micros * 1_000)?;
        sum = sum.checked_add(term)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
        previous_unit = micros;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_parsed_exactly() {
        let cases = [("500ms", 500), ("90s", 90_000), ("0.5min", 30_000), ("2 m", 120_000), ("1.5h", 5_400_000)];
        for (text, millis) in cases.into_iter().chain([("2h", 7_200_000), ("1d", 86_400_000)]) {
            assert_eq!(parse_millis(text), Ok(millis), "{text}");
        }
        assert_eq!(parse("500us"), Ok(Duration::from_micros(500)));
    }

    #[test]
    fn compound_and_spelled_out_durations_are_summed() {
        for text in ["1h30m", "1h30m0s", "1h 30min", "1 hour 30 minutes", "1.25hr 900sec", " 90 mins "] {
            assert_eq!(parse_millis(text), Ok(5_400_000), "{text}");
        }
        assert_eq!(parse_millis("1w1d1ms"), Ok(8 * 86_400_000 + 1));
    }

    #[test]
    fn malformed_rounded_and_huge_durations_are_refused() {
        for text in [
            "",
            "5",
            "h",
            "1M",
            "1h30",
            "30m1h",
            "1m1m",
            "-1s",
            "1e3s",
            "0.5ms",
            "1.s",
            ".5s",
            "½s",
            "999999999999999999999999999999d",
        ] {
            assert!(parse_millis(text).is_err(), "{text}");
        }
    }
}
