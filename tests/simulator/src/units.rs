//! Parsing and formatting of durations, ranges and shares in scenario files. Units are required.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::fmt;

/// Nanoseconds of virtual time.
pub type Nanos = u64;
pub const SECOND: Nanos = 1_000_000_000;
pub const MILLI: Nanos = 1_000_000;

/// A duration: `500us`, `200ms`, `3s`, `10min`, `2h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Length(pub Nanos);

impl Length {
    fn read(text: &str) -> Option<Self> {
        u64::try_from(tidegate_process::duration::parse(text).ok()?.as_nanos()).ok().map(Self)
    }
}
impl fmt::Display for Length {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            t if t > 0 && t.is_multiple_of(60 * SECOND) => write!(f, "{} min", t / (60 * SECOND)),
            t if t >= SECOND => write!(f, "{} s", t as f64 / SECOND as f64),
            t => write!(f, "{} ms", t as f64 / MILLI as f64),
        }
    }
}
impl<'de> Deserialize<'de> for Length {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse_with(from, Self::read, "a duration: write 500us, 200ms, 3s, 10min or 2h")
    }
}

/// A duration, or a range to draw one from: `3s`, `50ms..500ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    pub from: Nanos,
    pub to: Nanos,
}
impl Span {
    fn read(text: &str) -> Option<Self> {
        let (from, to) = text.split_once("..").unwrap_or((text, text));
        let (from, to) = (Length::read(from)?.0, Length::read(to)?.0);
        (from <= to).then_some(Self { from, to })
    }
}
impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.from == self.to {
            return Length(self.to).fmt(f);
        }
        write!(f, "{} to {}", Length(self.from), Length(self.to))
    }
}
impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse_with(from, Self::read, "a duration or range: write `3s`, or `50ms..500ms`, the shorter first")
    }
}

/// A share in millionths: `5 %`, `0.5 %`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Share(pub u32);

impl Share {
    /// 100 %.
    pub const ALL: u32 = 1_000_000;

    fn read(text: &str) -> Option<Self> {
        let number = text.trim().strip_suffix('%')?.trim();
        let (whole, part) = number.split_once('.').unwrap_or((number, ""));
        if part.len() > 4 || whole.is_empty() || !part.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let part: u32 = format!("{part:0<4}").parse().ok()?;
        let millionths = whole.parse::<u32>().ok()?.checked_mul(10_000)?.checked_add(part)?;
        (millionths <= Self::ALL).then_some(Self(millionths))
    }
}
impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} %", f64::from(self.0) / 10_000.0)
    }
}
impl<'de> Deserialize<'de> for Share {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse_with(from, Self::read, "a share: write `5 %` or `0.5 %`, from 0 to 100 with four decimals at most")
    }
}

/// Clock drift in parts per million: `50 ppm`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Drift(pub i32);

impl Drift {
    /// 10 %, worse than any usable clock.
    pub const MAX: i32 = 100_000;

    fn read(text: &str) -> Option<Self> {
        let ppm = text.trim().strip_suffix("ppm")?.trim().parse().ok()?;
        (1..=Self::MAX).contains(&ppm).then_some(Self(ppm))
    }
}
impl<'de> Deserialize<'de> for Drift {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let hint = format!("write `50 ppm`, from 1 to {}; `back: true` makes the clock slow", Self::MAX);
        parse_with(from, Self::read, &format!("a clock drift: {hint}"))
    }
}

/// Deserialises a string with `read`. `expected` completes the error message "`text` is not …".
fn parse_with<'de, D: Deserializer<'de>, T>(
    from: D,
    read: fn(&str) -> Option<T>,
    expected: &str,
) -> Result<T, D::Error> {
    let text = String::deserialize(from)?;
    read(&text).ok_or_else(|| D::Error::custom(format!("`{text}` is not {expected}")))
}

/// Deserialises a whole number.
pub(crate) fn whole<'de, D: Deserializer<'de>, T: std::str::FromStr>(from: D) -> Result<T, D::Error> {
    parse_with(from, |text| text.trim().parse().ok(), "a whole number: write one without a unit, such as 3")
}

/// Deserialises an optional whole number.
pub(crate) fn some_whole<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    whole(from).map(Some)
}

/// Formats a time within a run.
pub(crate) fn moment(at: Nanos) -> String {
    format!("{}.{:03} s", at / SECOND, at % SECOND / MILLI)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_display_with_their_units() {
        let texts = [(500_000, "0.5 ms"), (150 * MILLI, "150 ms"), (SECOND * 3 / 2, "1.5 s"), (90 * SECOND, "90 s")];
        for (nanos, text) in texts.into_iter().chain([(0, "0 ms"), (600 * SECOND, "10 min")]) {
            assert_eq!(Length(nanos).to_string(), text);
        }
        assert_eq!((Share(1_000).to_string(), Share(50_000).to_string()), ("0.1 %".to_owned(), "5 %".to_owned()));
        assert_eq!(Span { from: SECOND, to: SECOND }.to_string(), "1 s");
    }

    #[test]
    fn lengths_and_shares_need_their_units() {
        for (text, nanos) in [("500us", 500_000), ("200ms", 200 * MILLI), ("3 s", 3 * SECOND), ("10min", 600 * SECOND)]
        {
            assert_eq!(Length::read(text), Some(Length(nanos)), "{text}");
        }
        for bad in ["", "5", "s", "1.s", "-1s", "99999999999999h"] {
            assert_eq!(Length::read(bad), None, "{bad}");
        }
        for (text, millionths) in [("5 %", 50_000), ("0.5%", 5_000), ("100 %", 1_000_000), ("0.0001 %", 1)] {
            assert_eq!(Share::read(text), Some(Share(millionths)), "{text}");
        }
        for bad in ["", "5", "%", "101 %", "0.00001 %", "-1 %", "1.x %"] {
            assert_eq!(Share::read(bad), None, "{bad}");
        }
        assert_eq!((Drift::read("50 ppm"), Drift::read("100000ppm")), (Some(Drift(50)), Some(Drift(100_000))));
        for bad in ["", "50", "0 ppm", "-5 ppm", "100001 ppm", "1 %"] {
            assert_eq!(Drift::read(bad), None, "{bad}");
        }
    }
}
