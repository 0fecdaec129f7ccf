//! The margin added to the cost of a move, shared by the cost rule and its explanation.

use tidegate_domain::PicoDollars;

/// The rule takes a move for dearer by half, and by five cents at most: it keeps cheap moves from chasing noise.
const PADDING: PicoDollars = PicoDollars(PicoDollars::DOLLAR.0 / 20);

/// The cost of a move as the rule counts it: the unit of its evidence.
pub(crate) fn padded(cost: PicoDollars) -> PicoDollars {
    cost + PicoDollars(cost.0 >> 1).min(PADDING)
}
