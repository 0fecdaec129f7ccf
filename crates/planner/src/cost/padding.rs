//! The margin added to the cost of a move before evidence is compared with it.

use tidegate_domain::PicoDollars;

/// The most that is added to a move's cost: five cents.
const PADDING: PicoDollars = PicoDollars(PicoDollars::DOLLAR.0 / 20);

/// The cost of a move plus half, but at most [`PADDING`] more. Evidence is measured in this unit.
///
/// A move that costs almost nothing would be justified by almost any difference in price, so traffic would follow
/// noise. The margin prevents that, and its cap keeps it from delaying expensive moves.
pub(super) fn padded(cost: PicoDollars) -> PicoDollars {
    cost + PicoDollars(cost.0 >> 1).min(PADDING)
}
