//! Converts decimal text to and from fixed point with twelve decimal places, so feed values never pass through a float.

/// 1 in fixed point.
pub(crate) const ONE: i128 = 1_000_000_000_000;
/// 0.001 in fixed point.
pub(crate) const MILLI: i128 = ONE / 1000;

/// `-1.5`, `4e-05`: exact up to twelve places, and rounded half away from zero beyond.
pub(crate) fn parse(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: Vec<u32> = whole.chars().chain(fraction.chars()).map(|c| c.to_digit(10)).collect::<Option<_>>()?;
    if whole.is_empty() {
        return None;
    }
    let exponent: i16 = exponent.parse().ok()?;
    // The fixed-point value consists of the digits up to the twelfth decimal place, which the exponent moves. If it
    // moves that place before the first digit, the value is too small to represent.
    let Some(digit_count) = (whole.len() + 12).checked_add_signed(isize::from(exponent)) else {
        return Some(0);
    };
    let digit = |at| i128::from(digits.get(at).copied().unwrap_or(0u32));
    let value = (0..digit_count).try_fold(0i128, |sum, at: usize| sum.checked_mul(10)?.checked_add(digit(at)))?;
    let rounds_up = digit(digit_count) >= 5;
    let magnitude = value.checked_add(i128::from(rounds_up))?;
    Some(sign * magnitude)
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
