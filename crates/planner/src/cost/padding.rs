//! The margin added to the cost of a move before evidence is compared with it.

use tidegate_domain::PicoDollars;

/// The most that is added to a move's cost: five cents.
const PADDING: PicoDollars = PicoDollars(PicoDollars::DOLLAR.0 / 20);

/// The cost of a move plus a margin of half that cost, but at most [`PADDING`]. The evidence for a move, which is what
/// it would have saved so far and is forecast to save, is compared with this padded cost.
///
/// Ordinary price noise soon adds up to the cost of a cheap move, so the margin asks for half as much evidence again.
/// For an expensive move that would be a long wait, so the margin is capped.
pub(super) fn padded(cost: PicoDollars) -> PicoDollars {
    cost + PicoDollars(cost.0 >> 1).min(PADDING)
}
