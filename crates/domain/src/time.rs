//! Durations, monotonic time and wall-clock time. The two clocks are never mixed.

use std::fmt;
use std::ops::{Add, Sub};

/// A length of time in whole milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);
impl Millis {
    pub const HOUR: Self = Self(3_600_000);

    /// For text that says "at most". A `Millis` itself is printed rounded down, which would understate the bound.
    #[must_use]
    pub fn upper_bound(self) -> UpperBound {
        UpperBound(self)
    }
}
impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms if ms < 1000 => write!(f, "{ms} ms"),
            ms if ms < 120_000 => write!(f, "{}.{} s", ms / 1000, ms % 1000 / 100),
            ms if ms < 7_200_000 => write!(f, "{} min", ms / 60_000),
            ms => write!(f, "{} h", ms / 3_600_000),
        }
    }
}

/// A length of time that is never printed shorter than it is.
#[derive(Debug, Clone, Copy)]
pub struct UpperBound(Millis);
impl fmt::Display for UpperBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Millis(ms) = self.0;
        let (whole, unit, rest, rest_unit) = match ms {
            0..1_000 => return write!(f, "{ms} ms"),
            1_000..120_000 => {
                let tenths = ms.div_ceil(100);
                return write!(f, "{}.{} s", tenths / 10, tenths % 10);
            }
            120_000..7_200_000 => {
                let seconds = ms.div_ceil(1_000);
                (seconds / 60, "min", seconds % 60, "s")
            }
            _ => {
                let minutes = ms.div_ceil(60_000);
                (minutes / 60, "h", minutes % 60, "min")
            }
        };
        if rest == 0 { write!(f, "{whole} {unit}") } else { write!(f, "{whole} {unit} {rest} {rest_unit}") }
    }
}

/// Monotonic time in nanoseconds, for deadlines within one process. It is never compared between processes; in a record
/// it is only input to a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Mono(pub u64);
impl Mono {
    /// Time passed since `earlier`; zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0) / 1_000_000)
    }
}
impl Add<Millis> for Mono {
    type Output = Self;
    fn add(self, rhs: Millis) -> Self {
        Self(self.0.saturating_add(rhs.0.saturating_mul(1_000_000)))
    }
}

/// Milliseconds since 1970-01-01T00:00:00Z. Used for windows, expiry and records, never for deadlines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Wall(pub i64);
impl Add<Millis> for Wall {
    type Output = Self;
    fn add(self, rhs: Millis) -> Self {
        Self(self.0.saturating_add(i64::try_from(rhs.0).unwrap_or(i64::MAX)))
    }
}
impl Sub for Wall {
    type Output = Millis;
    /// Zero when `rhs` is later.
    fn sub(self, rhs: Self) -> Millis {
        Millis(u64::try_from(self.0.saturating_sub(rhs.0)).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::Millis;

    #[test]
    fn upper_bound_is_rounded_up() {
        let cases = [
            (999, "999 ms"),
            (1_000, "1.0 s"),
            (1_001, "1.1 s"),
            (119_999, "120.0 s"),
            (240_000, "4 min"),
            (272_635, "4 min 33 s"),
            (299_001, "5 min"),
            (7_200_000, "2 h"),
            (7_200_001, "2 h 1 min"),
            (u64::MAX, "5124095576030 h 26 min"),
        ];
        for (ms, text) in cases {
            assert_eq!(Millis(ms).upper_bound().to_string(), text);
        }
    }
}
