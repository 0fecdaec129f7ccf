//! Builds the cost breakdown: every term for every region, why a region is infeasible, and which term is decisive.

use super::feasible::{BarReason, CostSubject, Feasible};
use super::moves::share;
use super::{CostContext, CostInput};
use crate::context::LocationStatus;
use crate::explain;
use crate::why::reason_message;
use tidegate_domain::{
    Bps, CostBreakdown, CostLine, CostState, CostTerm, CostTerms, PicoDollars, Reason, RegionIx, ServiceIx, Wall,
};

/// The breakdowns of one service or of all, sorted by class and group. Empty without a plan or cost-managed classes.
#[must_use]
pub fn breakdowns(input: &CostInput, costs: &CostState, service: Option<ServiceIx>) -> Vec<CostBreakdown> {
    CostContext::with(input, |evaluator| {
        let all = evaluator.economics.workloads.iter();
        let selected = all.filter(|w| service.is_none_or(|s| input.fleet.classes[w.class.at()].service == s));
        selected.flat_map(|w| evaluator.subjects(w)).map(|subject| breakdown(evaluator, costs, &subject)).collect()
    })
}

fn breakdown(evaluator: &CostContext, costs: &CostState, subject: &CostSubject) -> CostBreakdown {
    let cx = evaluator.cx;
    let model = &subject.model;
    let first = subject.splits[0];
    let feasible = Feasible::of(evaluator, subject);
    let hourly = |r: RegionIx| evaluator.hourly(subject, r);
    let current = mean(subject, hourly);
    let line = |region: RegionIx| CostLine {
        region,
        share: share(&subject.current, region),
        hourly: hourly(region),
        carbon: evaluator.prices[region.at()].map_or(0, |p| model.carbon(&p)),
        moving: mean(subject, |from| model.moving(from, region)),
        rtt: evaluator.rtt(subject, region),
        max_share: match feasible.bars[region.at()] {
            Some(bar) if bar.is_outranked() => Bps::ZERO,
            _ => feasible.max_share[region.at()],
        },
        barred: feasible.bars[region.at()].map(|bar| bar_message(evaluator, subject, region, bar)),
        deciding_term: deciding_term(&current, &hourly(region)),
    };
    let regions = cx.all_regions().filter(|r| cx.location(first, *r).status != LocationStatus::Empty);
    let account = costs.accounts.binary_search_by_key(&subject.key, |a| (a.class, a.group));
    CostBreakdown {
        class: subject.key.0,
        group: subject.key.1,
        demand: model.demand,
        lines: regions.map(line).collect(),
        decision: cx.q.view.cost.decision(subject.key.0, cx.group_of(first)).cloned(),
        totals: account.map(|at| costs.accounts[at].totals).unwrap_or_default(),
    }
}

/// The mean over the regions in use, weighted by their shares.
fn mean(subject: &CostSubject, terms_in: impl Fn(RegionIx) -> CostTerms) -> CostTerms {
    let mut sum = CostTerms::default();
    for w in &subject.current {
        let terms = terms_in(w.region);
        CostTerm::ALL.into_iter().for_each(|term| sum[term] += terms[term].share(w.share));
    }
    sum
}

/// The term in which the more expensive of the two exceeds the other by most.
fn deciding_term(current: &CostTerms, other: &CostTerms) -> Option<CostTerm> {
    let (low, high) = if other.total() < current.total() { (other, current) } else { (current, other) };
    let gap = |term: &CostTerm| high[*term] - low[*term];
    CostTerm::ALL.into_iter().rev().max_by_key(gap).filter(|term| gap(term) > PicoDollars::ZERO)
}

fn bar_message(evaluator: &CostContext, subject: &CostSubject, region: RegionIx, bar: BarReason) -> String {
    let cx = evaluator.cx;
    let first = subject.splits[0];
    let reason = match bar {
        BarReason::Closed(split) => explain::economic_block_reason(cx, split, region),
        BarReason::Evicted | BarReason::Full => explain::full(cx, first, region),
        BarReason::Ring(ring) => Reason::FartherRing { ring },
        BarReason::Carbon => {
            let ceiling = grams(subject.model.workload.carbon_ceiling.unwrap_or_default());
            return match evaluator.intensity(region) {
                Some(mg) => format!("its grid emits {}, above the carbon ceiling of {ceiling}", grams(mg)),
                None => format!("its carbon intensity is stale or missing, and the carbon ceiling is {ceiling}"),
            };
        }
        BarReason::Unmeasured => return "no prober near the clients has measured its round trip".to_owned(),
        BarReason::Slow(rtt) => {
            let limit = subject.model.workload.rtt_max.unwrap_or_default();
            return format!("its round trip is {rtt}, above the limit of {limit}");
        }
        BarReason::Stale if evaluator.fresh_until(region) == Wall(i64::MIN) => {
            return "no feed has reported its spot price or carbon intensity".to_owned();
        }
        BarReason::Stale => {
            return format!("its feed data has been stale for {}", cx.q.view.wall - evaluator.fresh_until(region));
        }
    };
    reason_message(&reason, cx.q.fleet)
}

fn grams(mg: u64) -> String {
    let exact = format!("{}.{:03}", mg / 1_000, mg % 1_000);
    format!("{} g/kWh", exact.trim_end_matches('0').trim_end_matches('.'))
}
