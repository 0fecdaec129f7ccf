//! Orders regions by current prices, for moves that cannot wait.
//!
//! Standby pods wait where a failover would go, so two prices that keep crossing would restart them at every tick. In a
//! fleet with standby pods and a price feed, the order therefore changes only to save `economicMargin`. Failovers use
//! the same order, and so find the pods. A restart resumes from the last decision's order.

use super::CostContext;
use super::feasible::CostSubject;
use tidegate_domain::{Bps, Fleet, PicoDollars, RegionIx, WorkloadRole};

/// What a region would cost. The least is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    is_stale: bool,
    hourly: PicoDollars,
    region: RegionIx,
}

impl Offer {
    fn beats(&self, other: &Self, margin: Bps) -> bool {
        if self.is_stale != other.is_stale {
            return other.is_stale;
        }
        self.hourly < other.hourly && self.hourly + other.hourly.share(margin) <= other.hourly
    }
}

/// Regions sorted by what the busiest subject would cost there, with stale ones last.
pub(super) fn cheapest(evaluator: &CostContext, subjects: &[CostSubject]) -> Vec<RegionIx> {
    let Some(busiest) = subjects.iter().max_by_key(|subject| subject.model.demand) else {
        return Vec::new();
    };
    let cx = evaluator.cx;
    let offer_of = |region: RegionIx| Offer {
        is_stale: evaluator.fresh_until(region) <= cx.q.view.wall,
        hourly: busiest.hourly(region, evaluator.price(busiest, region).as_ref(), None).total(),
        region,
    };
    let mut offers: Vec<Offer> = cx.all_regions().map(offer_of).collect();
    offers.sort_unstable();
    if has_price_feed(evaluator) && has_standby(cx.q.fleet) {
        let last_order = &cx.q.view.cost.cheapest;
        offers.sort_by_cached_key(|offer| last_order.iter().position(|region| *region == offer.region));
        promote_cheaper(&mut offers, cx.q.fleet.rules.economic_margin);
    }
    offers.iter().map(|offer| offer.region).collect()
}

/// Moves offers forward until none beats an earlier one.
fn promote_cheaper(offers: &mut [Offer], margin: Bps) {
    for start in 0..offers.len() {
        let rest = &mut offers[start..];
        let mut best = 0;
        while let Some(better) = rest.iter().position(|offer| offer.beats(&rest[best], margin)) {
            best = better;
        }
        rest[..=best].rotate_right(1);
    }
}

/// Whether a feed has given any price. One that was never fresh is a placeholder for a file that has not been read.
pub(super) fn has_price_feed(evaluator: &CostContext) -> bool {
    let mut prices = evaluator.quotes.iter().flat_map(|quote| [quote.on_demand, quote.spot]).flatten();
    prices.any(|price| price.fresh_until > price.at)
}

fn has_standby(fleet: &Fleet) -> bool {
    let mut placements = fleet.kubernetes.placements.iter();
    placements.any(|placement| matches!(placement.role, WorkloadRole::Server { standby, .. } if standby > Bps::ZERO))
}
