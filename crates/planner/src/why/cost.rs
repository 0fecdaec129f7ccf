//! Formats a cost decision as a message, with the figures behind it.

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
    let to = shares_message(&decision.goal, fleet);
    let evidence = decision.evidence.as_ref();
    let margin = fleet.rules.economic_margin;
    let minutes = |span: Millis| span.0.div_ceil(60_000);
    let (why, evidence) = match (&decision.stay, evidence) {
        (Some(StayReason::Stale(region)), _) => {
            let name = &fleet.regions[region.at()].name;
            return format!("feed data for {name} is stale or missing: no economic moves until the feed responds");
        }
        (Some(StayReason::AboveCeiling(region)), _) => {
            let name = &fleet.regions[region.at()].name;
            return format!("{name} is above the carbon ceiling, but no region below it can take the load");
        }
        (Some(StayReason::Best), _) | (_, None) => return "no feasible layout is cheaper".to_owned(),
        (None, Some(e)) => return format!("moving to {to}: {}; {}", cause(e, margin), outlook(e)),
        (Some(StayReason::Payback), Some(e)) => {
            (format!("it would not pay for itself within the payback window of {}", duration(e.horizon)), e)
        }
        (Some(StayReason::Vetoed(reason)), Some(e)) => (format!("the economics policy vetoes it: {reason}"), e),
        (Some(StayReason::Evidence), Some(e)) if e.basis == MoveBasis::Free => {
            (format!("it saves less than the required {margin}"), e)
        }
        (Some(StayReason::Evidence), Some(e)) => (too_soon(e.accumulated, e.required), e),
        (Some(StayReason::Regret(least)), Some(e)) => (too_soon(e.regret, *least), e),
        (Some(StayReason::ReturnBudget(left)), Some(e)) => {
            (format!("traffic left there recently and may return in {} min", minutes(*left)), e)
        }
        (Some(StayReason::DwellTime(dwell)), Some(e)) => {
            let priced = |span| fleet.economics.as_ref().map_or(span, |economics| economics.to_price_time(span));
            let ago = priced(*dwell).0 / 60_000;
            let required = minutes(priced(fleet.rules.min_dwell));
            (format!("the last move was {ago} min ago, and the dwell time is {required} min"), e)
        }
        (Some(StayReason::Budget(left)), Some(e)) => (format!("the month's budget for moves has {left} left"), e),
        (Some(StayReason::Held(message)), Some(e)) => (message.clone(), e),
    };
    format!("not moving to {to} yet: {why}; {}", outlook(evidence))
}

fn cause(evidence: &MoveEvidence, margin: Bps) -> String {
    match evidence.basis {
        MoveBasis::Limits => "there, the class is within its limits again".to_owned(),
        MoveBasis::CarbonCeiling => "a region in use is above the carbon ceiling".to_owned(),
        MoveBasis::Free => format!("it saves at least the required {margin}"),
        MoveBasis::Forecast | MoveBasis::Overflow | MoveBasis::RegretLimit => {
            "it has been cheaper there for long enough".to_owned()
        }
    }
}

fn outlook(&MoveEvidence { cost, saving, horizon, .. }: &MoveEvidence) -> String {
    let hourly = saving.mul_div(Millis::HOUR.0, horizon.0.max(1));
    let within = duration(horizon);
    if saving < PicoDollars::ZERO {
        return format!("the move costs {cost} and is forecast to add {} an hour", PicoDollars::ZERO - hourly);
    }
    let forecast = format!("the move costs {cost} and is forecast to save {hourly} an hour ({saving} in {within})");
    if cost == PicoDollars::ZERO || hourly == PicoDollars::ZERO {
        return forecast;
    }
    let payback = u64::try_from(cost.0.saturating_mul(Millis::HOUR.0.into()) / hourly.0).unwrap_or(u64::MAX);
    format!("{forecast}, so it pays for itself after {}", duration(Millis(payback)))
}

/// Rounds up to minutes: `12 min`, `4 h`, `4 h 10 min`.
fn duration(span: Millis) -> String {
    let minutes = span.0.div_ceil(60_000);
    match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes} min"),
        (hours, 0) | (hours @ 24.., _) => format!("{hours} h"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    }
}

/// Compares the evidence for a move with the amount that it still has to reach.
fn too_soon(has: PicoDollars, needs: PicoDollars) -> String {
    // Both amounts are rounded, and too little must not look like enough.
    let almost = if has.to_string() == needs.to_string() { "almost " } else { "" };
    let has = has.max(PicoDollars::ZERO);
    format!("it has not been cheaper there for long enough (savings count for {almost}{has} of the {needs} needed)")
}
