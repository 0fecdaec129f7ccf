//! Formats a cost decision as a message, with the figures behind it.

use crate::padding::padded;
use tidegate_domain::{Basis, Bps, Evidence, Fleet, Millis, PicoDollars, Ruling, Stay, Weight};

/// `azure/westeurope`, or `aws/eu-central-1 60 % and gcp/europe-west4 40 %`.
#[must_use]
pub fn shares_sentence(weights: &[Weight], fleet: &Fleet) -> String {
    let one = |w: &Weight| match (&fleet.regions[w.region.at()].name, w.share) {
        (name, Bps::FULL) => name.to_string(),
        (name, share) => format!("{name} {share}"),
    };
    weights.iter().map(one).collect::<Vec<_>>().join(" and ")
}

/// Describes a cost decision, without a full stop. M is the cost of the move as the algorithm counts it.
#[must_use]
pub fn ruling_sentence(ruling: &Ruling, fleet: &Fleet) -> String {
    let (to, e) = (shares_sentence(&ruling.goal, fleet), ruling.evidence.as_ref());
    let (why, e) = match (&ruling.stay, e) {
        (Some(Stay::Stale(region)), _) => {
            let name = &fleet.regions[region.at()].name;
            return format!("feed data for {name} is stale or missing: no economic moves until the feed responds");
        }
        (Some(Stay::Best), _) | (_, None) => return "no feasible layout is cheaper".to_owned(),
        (None, Some(e)) => return format!("{}; {}; to {to}", evidence(e, fleet), outlook(e)),
        (Some(Stay::Evidence), Some(e)) => (evidence(e, fleet), e),
        (Some(Stay::Regret(least)), Some(e)) => {
            (format!("past regret needs {}, has {}", moves(*least, e), moves(e.regret, e)), e)
        }
        (Some(Stay::ReturnBudget(left)), Some(e)) => (format!("return budget 0, for {} min more", minutes(*left)), e),
        (Some(Stay::Residency(stood)), Some(e)) => {
            let priced = |span| fleet.economics.as_ref().map_or(span, |e| e.priced(span));
            (
                format!(
                    "residency {} of {} min",
                    priced(*stood).0 / 60_000,
                    minutes(priced(fleet.rules.min_residency))
                ),
                e,
            )
        }
        (Some(Stay::Budget(left)), Some(e)) => (format!("the month's budget for moves has {left} left"), e),
        (Some(Stay::Held(words)), Some(e)) => (words.clone(), e),
    };
    format!("not to {to}: {why}; {}", outlook(e))
}

fn minutes(span: Millis) -> u64 {
    span.0.div_ceil(60_000)
}

fn outlook(e: &Evidence) -> String {
    format!("the move costs {} and is forecast to save {} in {}", e.cost, e.saving, e.horizon)
}

fn evidence(e: &Evidence, fleet: &Fleet) -> String {
    let of = match e.basis {
        Basis::Limits => return "a limit of the class can be met again".to_owned(),
        Basis::Free if e.has >= e.needs => return format!("cheaper by the margin of {}", fleet.rules.economic_margin),
        Basis::Free => return format!("cheaper, but not by the margin of {}", fleet.rules.economic_margin),
        Basis::Advice => "the evidence",
        Basis::Overflow => "the cost of staying",
        Basis::Guard => "the regret limit",
    };
    format!("{of} needs {}, has {}", moves(e.needs, e), moves(e.has, e))
}

/// Formats an amount as a multiple of the move's cost: `1.15 M`. Rounds down, so that too little never looks like
/// enough.
fn moves(amount: PicoDollars, e: &Evidence) -> String {
    let hundredths = amount.0.saturating_add(1).saturating_mul(100) / padded(e.cost).0.max(1);
    let sign = if hundredths < 0 { "-" } else { "" };
    format!("{sign}{}.{:02} M", hundredths.unsigned_abs() / 100, hundredths.unsigned_abs() % 100)
}
