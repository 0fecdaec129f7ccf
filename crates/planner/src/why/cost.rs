//! Formats a cost decision as a message, with the figures behind it.

use crate::padding::padded;
use tidegate_domain::{Bps, CostDecision, Fleet, Millis, MoveBasis, MoveEvidence, PicoDollars, StayReason, Weight};

/// Describes a layout: `azure/westeurope`, or `aws/eu-central-1 60 % and gcp/europe-west4 40 %`.
#[must_use]
pub fn shares_message(weights: &[Weight], fleet: &Fleet) -> String {
    let describe = |w: &Weight| match (&fleet.regions[w.region.at()].name, w.share) {
        (name, Bps::FULL) => name.to_string(),
        (name, share) => format!("{name} {share}"),
    };
    weights.iter().map(describe).collect::<Vec<_>>().join(" and ")
}

/// Describes a cost decision, without a full stop.
#[must_use]
pub fn decision_message(decision: &CostDecision, fleet: &Fleet) -> String {
    let (to, evidence) = (shares_message(&decision.goal, fleet), decision.evidence.as_ref());
    let minutes = |span: Millis| span.0.div_ceil(60_000);
    let (why, evidence) = match (&decision.stay, evidence) {
        (Some(StayReason::Stale(region)), _) => {
            let name = &fleet.regions[region.at()].name;
            return format!("feed data for {name} is stale or missing: no economic moves until the feed responds");
        }
        (Some(StayReason::Best), _) | (_, None) => return "no feasible layout is cheaper".to_owned(),
        (None, Some(e)) => return format!("{}; {}; to {to}", justification(e, fleet), outlook(e)),
        (Some(StayReason::Evidence), Some(e)) => (shortfall(e, fleet), e),
        (Some(StayReason::Regret(least)), Some(e)) => {
            (format!("past savings alone count for {}, and a move needs at least {least}", e.regret), e)
        }
        (Some(StayReason::ReturnBudget(left)), Some(e)) => {
            (format!("traffic left there recently and may return in {} min", minutes(*left)), e)
        }
        (Some(StayReason::DwellTime(dwell)), Some(e)) => {
            let priced = |span| fleet.economics.as_ref().map_or(span, |economics| economics.to_price_time(span));
            let (ago, required) = (priced(*dwell).0 / 60_000, minutes(priced(fleet.rules.min_dwell)));
            (format!("the last move was {ago} min ago, and the dwell time is {required} min"), e)
        }
        (Some(StayReason::Budget(left)), Some(e)) => (format!("the month's budget for moves has {left} left"), e),
        (Some(StayReason::Held(message)), Some(e)) => (message.clone(), e),
    };
    format!("not moving to {to} yet: {why}; {}", outlook(evidence))
}

fn outlook(MoveEvidence { cost, saving, horizon, .. }: &MoveEvidence) -> String {
    format!("the move costs {cost} and is forecast to save {saving} in {horizon}")
}

/// Describes evidence that is not enough for a move.
fn shortfall(MoveEvidence { basis, accumulated, required, .. }: &MoveEvidence, fleet: &Fleet) -> String {
    match basis {
        MoveBasis::Free => format!("it saves less than the required {}", fleet.rules.economic_margin),
        MoveBasis::Forecast => {
            format!("past and forecast savings count for {accumulated}, and the move triggers at {required}")
        }
        MoveBasis::Overflow | MoveBasis::RegretLimit | MoveBasis::Limits => {
            format!("staying has cost {accumulated} extra, and the move triggers at {required}")
        }
    }
}

/// Describes the evidence for a move that is made. Decision records store this text.
fn justification(evidence: &MoveEvidence, fleet: &Fleet) -> String {
    let measure = match evidence.basis {
        MoveBasis::Limits => return "a limit of the class can be met again".to_owned(),
        MoveBasis::Free => return format!("cheaper by the margin of {}", fleet.rules.economic_margin),
        MoveBasis::Forecast => "the evidence",
        MoveBasis::Overflow => "the cost of staying",
        MoveBasis::RegretLimit => "the regret limit",
    };
    let [required, accumulated] = [evidence.required, evidence.accumulated].map(|n| in_move_costs(n, evidence.cost));
    format!("{measure} needs {required}, has {accumulated}")
}

/// Formats an amount as a multiple of M, the padded `cost` of the move: `1.15 M`. Rounds down.
fn in_move_costs(amount: PicoDollars, cost: PicoDollars) -> String {
    let hundredths = amount.0.saturating_add(1).saturating_mul(100) / padded(cost).0.max(1);
    let sign = if hundredths < 0 { "-" } else { "" };
    format!("{sign}{}.{:02} M", hundredths.unsigned_abs() / 100, hundredths.unsigned_abs() % 100)
}
