//! Parses decimal text into integers, so that no value passes through a float.

/// A number such as `12` or `1.50`, times `unit`. `None` unless the product is a whole number. A sign, an
/// exponent, `1.` and `.5` are refused.
#[must_use]
pub fn exact(text: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.is_empty() {
        return None;
    }
    // To stay in integers, 1.25 is computed as 125 / 100.
    let fraction = fraction.trim_end_matches('0');
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let product = integer(digits(whole, fraction)?)?.checked_mul(unit)?;
    product.is_multiple_of(divisor).then_some(product / divisor)
}

/// A number such as `-1.5` or `4e-05`, as programs write them, times 10^`places`. It is rounded half away from zero.
#[must_use]
pub fn rounded(text: &str, places: usize) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent: i16 = exponent.parse().ok()?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut padded = digits(whole, fraction)?.chain(std::iter::repeat(0));
    // The result consists of the digits up to the last place, which the exponent moves. If it moves that place before
    // the first digit, the value is too small to represent.
    let Some(digit_count) = (whole.len() + places).checked_add_signed(isize::from(exponent)) else {
        return Some(0);
    };
    let truncated = integer(padded.by_ref().take(digit_count))?;
    let rounds_up = padded.next()? >= 5;
    let magnitude = truncated.checked_add(u128::from(rounds_up))?;
    Some(sign * i128::try_from(magnitude).ok()?)
}

/// The digits before and after the decimal point. `None` if there is another character, or no digit before the point.
fn digits(whole: &str, fraction: &str) -> Option<impl Iterator<Item = u8>> {
    let bytes = whole.bytes().chain(fraction.bytes());
    let is_number = !whole.is_empty() && bytes.clone().all(|byte| byte.is_ascii_digit());
    is_number.then(|| bytes.map(|byte| byte - b'0'))
}

/// `None` if it overflows.
fn integer(mut digits: impl Iterator<Item = u8>) -> Option<u128> {
    digits.try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(u128::from(digit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_product_must_be_whole() {
        assert_eq!(exact("12", 100), Some(1_200));
        assert_eq!(exact("007.2500", 100), Some(725));
        assert_eq!(exact("1.5", 1_024), Some(1_536));
        assert_eq!(exact("0.125", 100), None);
        assert_eq!(exact("2", u128::MAX), None);
    }

    #[test]
    fn exact_number_has_only_digits_on_both_sides_of_its_point() {
        for text in ["", ".", "1.", ".5", "-1", "+1", "1e3", "1,5", "1.2.0", " 1", "½"] {
            assert_eq!(exact(text, 1_000), None, "{text}");
        }
    }

    #[test]
    fn halves_are_rounded_away_from_zero() {
        for (text, hundredths) in
            [("0.004", 0), ("0.005", 1), ("-0.005", -1), ("5e-3", 1), ("9e-4", 0), ("2E+1", 2_000)]
        {
            assert_eq!(rounded(text, 2), Some(hundredths), "{text}");
        }
        assert_eq!(rounded(&format!("0.{}", "9".repeat(60)), 2), Some(100));
    }
}
