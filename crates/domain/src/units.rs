//! Integer units for shares, load and cost.

use crate::time::Millis;
use std::fmt;
use std::ops::{Add, AddAssign, Sub};

/// Basis points, 0 to 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Bps(u16);

/// A share above 10,000 basis points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} basis points are more than 10000")]
pub struct BpsError(pub u64);

impl Bps {
    pub const ZERO: Self = Self(0);
    /// 100%, or 10,000 basis points.
    pub const FULL: Self = Self(10_000);

    /// Accepts 0 to 10,000.
    pub fn new(value: u16) -> Result<Self, BpsError> {
        if value <= 10_000 { Ok(Self(value)) } else { Err(BpsError(u64::from(value))) }
    }
    #[must_use]
    pub const fn clamped(value: u64) -> Self {
        if value < 10_000 { Self(value as u16) } else { Self(10_000) }
    }
    /// The number of basis points.
    #[must_use]
    pub fn get(self) -> u16 {
        self.0
    }
    /// This share of `whole`, rounded down.
    #[must_use]
    pub fn of(self, whole: u64) -> u64 {
        u64::try_from(u128::from(whole) * u128::from(self.0) / 10_000).unwrap_or(u64::MAX)
    }
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}
impl fmt::Display for Bps {
    /// Formats as a percentage with up to two decimals: `34 %`, `12.5 %`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / 100;
        let part = self.0 % 100;
        match part {
            0 => write!(f, "{whole} %"),
            p if p % 10 == 0 => write!(f, "{whole}.{} %", p / 10),
            p => write!(f, "{whole}.{p:02} %"),
        }
    }
}

/// One amount's share in whole basis points, rounded down, and what the rounding left over.
struct Portion {
    share: u16,
    remainder: u128,
}

/// Divides 10,000 basis points in proportion to `amounts`: largest remainder, ties to the lower index.
///
/// Returns one share per amount, summing to exactly 10,000, or all zero where every amount is zero.
#[must_use]
pub fn apportion(amounts: &[u64]) -> Vec<Bps> {
    let total: u128 = amounts.iter().map(|a| u128::from(*a)).sum();
    if total == 0 {
        return vec![Bps::ZERO; amounts.len()];
    }
    let scaled = amounts.iter().map(|amount| u128::from(*amount) * 10_000);
    let divide =
        |amount: u128| Portion { share: u16::try_from(amount / total).unwrap_or(10_000), remainder: amount % total };
    let mut portions: Vec<Portion> = scaled.map(divide).collect();
    let given: u32 = portions.iter().map(|portion| u32::from(portion.share)).sum();
    let mut order: Vec<usize> = (0..portions.len()).collect();
    order.sort_by(|a, b| portions[*b].remainder.cmp(&portions[*a].remainder).then(a.cmp(b)));
    for i in order.into_iter().take((10_000 - given) as usize) {
        portions[i].share += 1;
    }
    portions.into_iter().map(|portion| Bps(portion.share)).collect()
}

/// Load in thousandths of a request per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MilliRps(pub u64);
impl fmt::Display for MilliRps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03} req/s", self.0 / 1000, self.0 % 1000)
    }
}

/// An amount in pico-dollars (10⁻¹² $).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct PicoDollars(pub i128);

impl PicoDollars {
    pub const ZERO: Self = Self(0);
    pub const DOLLAR: Self = Self(1_000_000_000_000);

    /// Computes `self` × `factor` ÷ `divisor`, rounded towards zero. Saturates, and returns zero if `divisor` is zero.
    #[must_use]
    #[inline]
    pub fn mul_div(self, factor: u64, divisor: u64) -> Self {
        match (self.0, factor, divisor) {
            (0, _, _) | (_, 0, _) | (_, _, 0) => Self::ZERO,
            _ if factor == divisor => self,
            _ => Self(self.0.saturating_mul(i128::from(factor)) / i128::from(divisor)),
        }
    }
    #[must_use]
    #[inline]
    pub fn share(self, share: Bps) -> Self {
        self.mul_div(u64::from(share.0), 10_000)
    }
    /// Treats `self` as an hourly rate and returns the total over `span`.
    #[must_use]
    #[inline]
    pub fn over(self, span: Millis) -> Self {
        self.mul_div(span.0, Millis::HOUR.0)
    }
}
impl Add for PicoDollars {
    type Output = Self;
    #[inline]
    fn add(self, rhs: Self) -> Self {
        Self(self.0.saturating_add(rhs.0))
    }
}
impl AddAssign for PicoDollars {
    #[inline]
    fn add_assign(&mut self, rhs: Self) {
        *self = *self + rhs;
    }
}
impl Sub for PicoDollars {
    type Output = Self;
    #[inline]
    fn sub(self, rhs: Self) -> Self {
        Self(self.0.saturating_sub(rhs.0))
    }
}
impl std::iter::Sum for PicoDollars {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::ZERO, Add::add)
    }
}
impl fmt::Display for PicoDollars {
    /// Rounds to cents or, below one dollar, to hundredths of a cent if needed: `$184.32`, `$0.50`, `-$0.0421`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // In hundredths of a cent, rounded to the nearest.
        let fine = (self.0.unsigned_abs() + 50_000_000) / 100_000_000;
        let sign = if self.0 < 0 && fine > 0 { "-" } else { "" };
        if fine < 10_000 && !fine.is_multiple_of(100) {
            return write!(f, "{sign}$0.{fine:04}");
        }
        let cents = (fine + 50) / 100;
        write!(f, "{sign}${}.{:02}", cents / 100, cents % 100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn shares_sum_to_ten_thousand(amounts in prop::collection::vec(0_u64..1 << 50, 1..40)) {
            let total: u64 = apportion(&amounts).iter().map(|b| u64::from(b.get())).sum();
            let expected = if amounts.iter().all(|a| *a == 0) { 0 } else { 10_000 };
            prop_assert_eq!(total, expected);
        }
        #[test]
        fn zero_amount_gets_zero_share(amounts in prop::collection::vec(0_u64..100, 1..40)) {
            for (a, s) in amounts.iter().zip(apportion(&amounts)) {
                prop_assert!(*a > 0 || s == Bps::ZERO);
            }
        }
    }

    #[test]
    fn ties_go_to_the_lower_index() {
        let got: Vec<u16> = apportion(&[1, 1, 1]).iter().map(|b| b.get()).collect();
        assert_eq!(got, [3334, 3333, 3333]);
    }
    #[test]
    fn dollars_print_in_cents_and_small_amounts_more_precisely() {
        for (micro, text) in [(184_319_000, "$184.32"), (500_000, "$0.50"), (-42_100, "-$0.0421"), (-1, "$0.00")] {
            assert_eq!(PicoDollars(micro * 1_000_000).to_string(), text);
        }
    }
    #[test]
    fn shares_print_as_per_cent() {
        for (bps, text) in [(3400, "34 %"), (1250, "12.5 %"), (1, "0.01 %"), (10_000, "100 %")] {
            assert_eq!(Bps::clamped(bps).to_string(), text);
        }
    }
}
