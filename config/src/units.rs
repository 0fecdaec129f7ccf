//! Parsers for values with units: `500ms`, `60 %`, `200 rps`, `$0.35`, `2026-12-24T00:00:00Z`. Values that would need
//! rounding are rejected.
//!
//! The units have these limits:
//!
//! | Unit | Examples | Limits |
//! |---|---|---|
//! | Duration, also in flags | `500ms`, `1.5s`, `1h30m`, `7d`, `none` | Whole milliseconds, up to 3,660 days |
//! | Share | `60 %` | Two decimals |
//! | Load | `200 rps` | Three decimals, up to 10⁹ |
//! | Cost | `$0.35` | Twelve decimals, up to $10⁹ |
//! | Size | `4 KB`, `1.5 TB` | Up to 10,240 TB, in powers of 1,024, as providers bill |
//! | Power, carbon | `120 W`, `350 g/kWh` | Up to 100,000 W and 2,500 g/kWh |
//! | Time | `2026-12-24T00:00:00Z` | Needs a time of day and a zone |
//! | Country | `DE` | ISO 3166-1 alpha-2, so not `UK` or `EU` |

use tidegate_domain::{Bps, GB, MilliRps, Millis, PicoDollars, Wall};
use tidegate_process::decimal;

/// A description of the valid format, used in the error's hint.
pub(crate) type Expected = &'static str;

pub(crate) const DURATION: Expected =
    "a duration such as `500ms`, `1.5s`, `30min`, `1h30m` or `7d`, in whole milliseconds, up to `3660d`";
pub(crate) const SHARE: Expected = "a share from `0 %` to `100 %`, two decimals at most";
pub(crate) const LOAD: Expected = "a load such as `200 rps`, three decimals at most, up to 10^9";
pub(crate) const MONEY: Expected = "an amount such as `$0.35`, not negative, twelve decimals at most, up to 10^9";
pub(crate) const MOMENT: Expected =
    "a time with its zone, such as `2026-12-24T00:00:00Z` or `2026-12-24T01:00:00+01:00`";
const SIZE: Expected = "a whole number of bytes such as `300 B`, `4 KB` or `1.5 TB` (powers of 1024), up to `10240 TB`";
const GIGABYTES: Expected = "whole gigabytes such as `100 GB` or `10 TB`";
const POWER: Expected = "whole watts such as `120 W`, up to `100000 W`";
const CARBON: Expected = "an intensity such as `350 g/kWh`, up to `2500 g/kWh`";
const DAY: Expected = "a date such as `2026-09-20`";

const DURATION_MAX_MS: u64 = 3660 * 24 * 3_600_000;
/// Maximum size: 10,240 TB.
const SIZE_MAX_BYTES: u64 = 10 << 50;
/// Maximum load: 10⁹ requests per second.
const LOAD_MAX_MILLI: u128 = 1_000_000_000_000;
/// Maximum amount: 10⁹ dollars.
const MONEY_MAX_PICO: u128 = 1_000_000_000_000_000_000_000;

/// Parses a duration such as `500ms`, `1.5s`, `30min`, `2h` or `7d`.
pub(crate) fn duration(text: &str) -> Result<Millis, Expected> {
    tidegate_process::duration::parse_millis(text).ok().filter(|ms| *ms <= DURATION_MAX_MS).map(Millis).ok_or(DURATION)
}

/// Like [`duration`], but `none` means no limit, which the domain represents as 0.
pub(crate) fn duration_or_none(text: &str) -> Result<Millis, Expected> {
    if text.trim() == "none" { Ok(Millis(0)) } else { duration(text) }
}

/// Parses a share such as `60 %`.
pub(crate) fn share(text: &str) -> Result<Bps, Expected> {
    let number = text.trim().strip_suffix('%').ok_or(SHARE)?.trim_end();
    let value = decimal::exact(number, 100).ok_or(SHARE)?;
    u16::try_from(value).ok().and_then(|v| Bps::new(v).ok()).ok_or(SHARE)
}

/// Parses a load such as `200 rps`.
pub(crate) fn load(text: &str) -> Result<MilliRps, Expected> {
    let number = text.trim().strip_suffix("rps").ok_or(LOAD)?.trim_end();
    let value = decimal::exact(number, 1_000).filter(|v| *v <= LOAD_MAX_MILLI).ok_or(LOAD)?;
    u64::try_from(value).map(MilliRps).map_err(|_| LOAD)
}

/// Parses an amount such as `$0.35`.
pub(crate) fn money(text: &str) -> Result<PicoDollars, Expected> {
    let number = text.trim().strip_prefix('$').ok_or(MONEY)?.trim_start();
    let value = decimal::exact(number, 10_u128.pow(12)).filter(|v| *v <= MONEY_MAX_PICO).ok_or(MONEY)?;
    i128::try_from(value).map(PicoDollars).map_err(|_| MONEY)
}

/// Parses a size such as `4 KB` into bytes. Providers write GB but bill 2³⁰ bytes, so GB and GiB are the same.
pub(crate) fn size(text: &str) -> Result<u64, Expected> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).ok_or(SIZE)?);
    let shift = match unit.trim() {
        "B" => 0,
        "KB" | "KiB" => 10,
        "MB" | "MiB" => 20,
        "GB" | "GiB" => 30,
        "TB" | "TiB" => 40,
        _ => return Err(SIZE),
    };
    let thousandths =
        decimal::exact(number.trim(), 1_000).and_then(|units| units.checked_mul(1 << shift)).ok_or(SIZE)?;
    if !thousandths.is_multiple_of(1_000) {
        return Err(SIZE);
    }
    u64::try_from(thousandths / 1_000).ok().filter(|bytes| *bytes <= SIZE_MAX_BYTES).ok_or(SIZE)
}

/// Parses a size such as `10 TB` into whole GB.
pub(crate) fn gigabytes(text: &str) -> Result<u64, Expected> {
    size(text).ok().filter(|bytes| bytes.is_multiple_of(GB)).map(|bytes| bytes / GB).ok_or(GIGABYTES)
}

/// Parses a rate such as `20/s` into pods per second.
pub(crate) fn start_rate(text: &str) -> Result<u32, Expected> {
    let rate = text.strip_suffix("/s").and_then(|number| number.trim_end().parse().ok());
    rate.filter(|rate| *rate > 0).ok_or("a whole number of pods per second above 0, such as `20/s`")
}

/// Parses a number of pods per pod, such as `0.5`, into thousandths.
pub(crate) fn ratio(text: &str) -> Result<u32, Expected> {
    let thousandths = decimal::exact(text.trim(), 1_000).filter(|value| (1..=1_000_000).contains(value));
    thousandths.map(|value| value as u32).ok_or("a number from 0.001 to 1000, such as `0.5`, three decimals at most")
}

/// Parses a power draw such as `120 W` into watts.
pub(crate) fn power(text: &str) -> Result<u32, Expected> {
    let number = text.trim().strip_suffix('W').ok_or(POWER)?.trim_end();
    decimal::exact(number, 1).filter(|watts| *watts <= 100_000).map(|watts| watts as u32).ok_or(POWER)
}

/// Parses a carbon intensity such as `350 g/kWh` into milligrams per kWh.
pub(crate) fn carbon(text: &str) -> Result<u64, Expected> {
    let number = text.trim().strip_suffix("g/kWh").ok_or(CARBON)?.trim_end();
    decimal::exact(number, 1_000).filter(|mg| *mg <= 2_500_000).map(|mg| mg as u64).ok_or(CARBON)
}

/// Parses a date such as `2026-09-20` as midnight UTC.
pub(crate) fn day(text: &str) -> Result<Wall, Expected> {
    moment(&format!("{}T00:00:00Z", text.trim())).map_err(|_| DAY)
}

/// Parses a time such as `2026-12-24T00:00:00Z`, in whole milliseconds and not before 1970.
pub(crate) fn moment(text: &str) -> Result<Wall, Expected> {
    let nanos = tidegate_process::timestamp::parse(text).map(|time| time.unix_timestamp_nanos());
    nanos
        .filter(|nanos| *nanos >= 0 && nanos % 1_000_000 == 0)
        .map(|nanos| Wall((nanos / 1_000_000) as i64))
        .ok_or(MOMENT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn duration_round_trips(ms in 0_u64..300_000_000_000) {
            prop_assert_eq!(duration(&format!("{ms}ms")), Ok(Millis(ms)));
            prop_assert_eq!(duration(&format!("{}.{:03} s", ms / 1000, ms % 1000)), Ok(Millis(ms)));
            prop_assert_eq!(duration(&format!("{}h", ms / 3_600_000)), Ok(Millis(ms / 3_600_000 * 3_600_000)));
        }
        #[test]
        fn share_round_trips(bps in 0_u16..=10_000) {
            let share_of = Bps::clamped(u64::from(bps));
            prop_assert_eq!(share(&share_of.to_string()), Ok(share_of));
            prop_assert_eq!(share(&format!("{}.{:02}%", bps / 100, bps % 100)), Ok(share_of));
        }
        #[test]
        fn share_above_100_percent_is_rejected(bps in 10_001_u32..2_000_000) {
            prop_assert_eq!(share(&format!("{}.{:02} %", bps / 100, bps % 100)), Err(SHARE));
        }
        #[test]
        fn load_round_trips(milli in 0_u64..1_000_000_000_000) {
            prop_assert_eq!(load(&format!("{}.{:03} rps", milli / 1000, milli % 1000)), Ok(MilliRps(milli)));
        }
        #[test]
        fn amount_round_trips(pico in 0_i128..1_000_000_000_000_000_000) {
            let text = format!("${}.{:012}", pico / 1_000_000_000_000, pico % 1_000_000_000_000);
            prop_assert_eq!(money(&text), Ok(PicoDollars(pico)));
        }
        #[test]
        fn timestamps_follow_the_calendar(day in 0_i64..2_900_000, second in 0_i64..86_400) {
            // Compute the date independently by stepping through years and months.
            let mut year = 1970_i64;
            let mut left = day;
            let leap = |y: i64| (y % 4 == 0 && y % 100 != 0) || y % 400 == 0;
            while left >= if leap(year) { 366 } else { 365 } {
                left -= if leap(year) { 366 } else { 365 };
                year += 1;
            }
            let mut month = 1;
            for length in [31, if leap(year) { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
                if left < length { break; }
                left -= length;
                month += 1;
            }
            let text = format!("{year:04}-{month:02}-{:02}T{:02}:{:02}:{:02}Z", left + 1, second / 3600,
                second / 60 % 60, second % 60);
            prop_assert_eq!(moment(&text), Ok(Wall((day * 86_400 + second) * 1000)), "{}", text);
        }
        #[test]
        fn no_text_panics(text in "\\PC{0,24}") {
            let _ = (duration(&text), share(&text), load(&text), money(&text), moment(&text), duration_or_none(&text));
            let _ = (gigabytes(&text), power(&text), carbon(&text), day(&text));
        }
    }

    #[test]
    fn values_that_need_rounding_are_rejected() {
        for text in ["", "5", "ms", "-1s", "1e3s", "0.5ms", "1 fortnight", "1.s", ".5s", "99999999999d", "½s"] {
            assert_eq!(duration(text), Err(DURATION), "{text}");
        }
        for text in ["60", "60.001 %", "100.01 %", "-1 %", "% 60"] {
            assert_eq!(share(text), Err(SHARE), "{text}");
        }
        for text in ["200", "0.0001 rps", "many rps", "9999999999999 rps"] {
            assert_eq!(load(text), Err(LOAD), "{text}");
        }
        for text in ["0.35", "$-1", "$0.0000000000001", "€1"] {
            assert_eq!(money(text), Err(MONEY), "{text}");
        }
        for text in [
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-12-24",
            "2026-12-24T25:00:00Z",
            "2026-12-24T00:00:00.0001Z",
        ] {
            assert_eq!(moment(text), Err(MOMENT), "{text}");
        }
        // The last is 2^88, whose product with a terabyte wraps around to zero.
        for text in ["4", "0.5 B", "0.0625 KB", "10241 TB", "309485009821345068724781056 TB"] {
            assert_eq!(size(text), Err(SIZE), "{text}");
        }
        assert_eq!(duration_or_none("none"), Ok(Millis(0)));
    }
}
