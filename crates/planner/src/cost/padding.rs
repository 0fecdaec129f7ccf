//! The margin added to the cost of a move before evidence is compared with it.

use tidegate_domain::PicoDollars;

/// A move's cost is inflated by half, up to this amount (five cents), so that cheap moves do not chase noise.
const PADDING: PicoDollars = PicoDollars(PicoDollars::DOLLAR.0 / 20);

/// The inflated cost of a move, which is the unit in which evidence is measured.
pub(super) fn padded(cost: PicoDollars) -> PicoDollars {
    cost + PicoDollars(cost.0 >> 1).min(PADDING)
}
