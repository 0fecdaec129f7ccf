//! Converts decimal text to and from fixed point with twelve decimal places, so feed values never pass through a float.

/// 1 in fixed point.
pub(crate) const ONE: i128 = 1_000_000_000_000;
/// 0.001 in fixed point.
pub(crate) const MILLI: i128 = ONE / 1000;

/// `-1.5`, `4e-05`: exact up to twelve places, and rounded half away from zero beyond.
pub(crate) fn parse(text: &str) -> Option<i128> {
    tidegate_process::decimal::rounded(text, 12)
}

/// Formats the shortest text that [`parse`] reads back as the same value.
pub(crate) fn show(value: i128) -> String {
    let sign = if value < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:012}", (value / ONE).abs(), (value % ONE).abs());
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Rounds to thousandths. `None` if negative.
pub(crate) fn thousandths(value: i128) -> Option<u64> {
    if value < 0 {
        return None;
    }
    u64::try_from(value.checked_add(MILLI / 2)? / MILLI).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_exactly_or_fails() {
        assert_eq!(parse("0.0416"), Some(41_600_000_000));
        assert_eq!(parse("9007199254.740993000001"), Some(9_007_199_254_740_993_000_001));
        assert_eq!(parse("4E-05"), Some(40_000_000));
        assert_eq!(parse("-1.5e+3"), Some(-1500 * ONE));
        assert_eq!((parse("4e-13"), parse("5e-13"), parse("9e-300")), (Some(0), Some(1), Some(0)));
        for bad in ["", "-", "NaN", "+Inf", "1,5", "1.2.3", "1e", "1e40", "null", "\"1\""] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        for value in [0, 1, -1, 100 * ONE, -ONE / 2, i128::MAX] {
            assert_eq!(parse(&show(value)), Some(value));
        }
    }
}
