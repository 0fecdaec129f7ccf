//! Formats a cost decision as a message, with the figures behind it.

use crate::padding::padded;
use tidegate_domain::{Bps, CostDecision, Fleet, Millis, MoveBasis, MoveEvidence, PicoDollars, StayReason, Weight};

/// `azure/westeurope`, or `aws/eu-central-1 60 % and gcp/europe-west4 40 %`.
#[must_use]
pub fn shares_message(weights: &[Weight], fleet: &Fleet) -> String {
    let one = |w: &Weight| match (&fleet.regions[w.region.at()].name, w.share) {
        (name, Bps::FULL) => name.to_string(),
        (name, share) => format!("{name} {share}"),
    };
    weights.iter().map(one).collect::<Vec<_>>().join(" and ")
}

/// Describes a cost decision, without a full stop. M is the cost of the move as the algorithm counts it.
#[must_use]
pub fn decision_message(decision: &CostDecision, fleet: &Fleet) -> String {
    let (to, e) = (shares_message(&decision.goal, fleet), decision.evidence.as_ref());
    let (why, e) = match (&decision.stay, e) {
        (Some(StayReason::Stale(region)), _) => {
            let name = &fleet.regions[region.at()].name;
            return format!("feed data for {name} is stale or missing: no economic moves until the feed responds");
        }
        (Some(StayReason::Best), _) | (_, None) => return "no feasible layout is cheaper".to_owned(),
        (None, Some(e)) => return format!("{}; {}; to {to}", evidence(e, fleet), outlook(e)),
        (Some(StayReason::Evidence), Some(e)) => (evidence(e, fleet), e),
        (Some(StayReason::Regret(least)), Some(e)) => {
            (format!("past regret needs {}, has {}", in_move_costs(*least, e), in_move_costs(e.regret, e)), e)
        }
        (Some(StayReason::ReturnBudget(left)), Some(e)) => {
            (format!("return budget 0, for {} min more", minutes(*left)), e)
        }
        (Some(StayReason::DwellTime(dwell)), Some(e)) => {
            let priced = |span| fleet.economics.as_ref().map_or(span, |e| e.to_price_time(span));
            (format!("residency {} of {} min", priced(*dwell).0 / 60_000, minutes(priced(fleet.rules.min_dwell))), e)
        }
        (Some(StayReason::Budget(left)), Some(e)) => (format!("the month's budget for moves has {left} left"), e),
        (Some(StayReason::Held(message)), Some(e)) => (message.clone(), e),
    };
    format!("not to {to}: {why}; {}", outlook(e))
}

fn minutes(span: Millis) -> u64 {
    span.0.div_ceil(60_000)
}

fn outlook(e: &MoveEvidence) -> String {
    format!("the move costs {} and is forecast to save {} in {}", e.cost, e.saving, e.horizon)
}

fn evidence(e: &MoveEvidence, fleet: &Fleet) -> String {
    let of = match e.basis {
        MoveBasis::Limits => return "a limit of the class can be met again".to_owned(),
        MoveBasis::Free if e.accumulated >= e.required => {
            return format!("cheaper by the margin of {}", fleet.rules.economic_margin);
        }
        MoveBasis::Free => return format!("cheaper, but not by the margin of {}", fleet.rules.economic_margin),
        MoveBasis::Forecast => "the evidence",
        MoveBasis::Overflow => "the cost of staying",
        MoveBasis::RegretLimit => "the regret limit",
    };
    format!("{of} needs {}, has {}", in_move_costs(e.required, e), in_move_costs(e.accumulated, e))
}

/// Formats an amount as a multiple of the move's cost: `1.15 M`. Rounds down, so that too little never looks like
/// enough.
fn in_move_costs(amount: PicoDollars, e: &MoveEvidence) -> String {
    let hundredths = amount.0.saturating_add(1).saturating_mul(100) / padded(e.cost).0.max(1);
    let sign = if hundredths < 0 { "-" } else { "" };
    format!("{sign}{}.{:02} M", hundredths.unsigned_abs() / 100, hundredths.unsigned_abs() % 100)
}
