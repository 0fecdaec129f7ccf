//! Parses a what-if query and renders the controller's forecast.

use crate::cost::render::{decision_line, is_blocked, micros};
use tidegate_api::{CostOutlook, LaterMove, WhatIf, parse_price_change, render};
use tidegate_controller::{Denial, DenialKind, Model, Now, PriceChange, WhatIfForecast};
use tidegate_domain::{CostDecision, Fleet};
use tidegate_planner::Gap;

/// The query of `GET /v1/plan`: two comma-separated lists.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct WhatIfQuery {
    lose: String,
    price: String,
}

impl WhatIfQuery {
    /// Computes the immediate plan and, with `Economics` or a price change, forecasts the next day's cost moves. May
    /// take seconds.
    pub(crate) fn answer(&self, model: &Model, now: Now) -> Result<WhatIf, Denial> {
        let list = |text: &str| text.split(',').filter(|one| !one.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        let fleet = &model.fleet;
        let lost = list(&self.lose);
        let price_args = list(&self.price);
        let bad = |why: String| {
            let remedy = "pass `lose=aws`, `price=azure/westeurope=3x`, or both".to_owned();
            Denial { kind: DenialKind::BadRequest, why, remedy, details: Vec::new(), leader_url: None }
        };
        if lost.is_empty() && price_args.is_empty() {
            return Err(bad("the query specifies neither a lost location nor a price change".to_owned()));
        }
        let parse =
            |text: &String| parse_price_change(text).map(|(location, percent)| PriceChange { location, percent });
        let prices =
            price_args.iter().map(parse).collect::<Result<Vec<_>, _>>().map_err(|error| bad(error.to_string()))?;
        let (cost, found) = if prices.is_empty() && fleet.economics.is_none() {
            (None, model.what_if(&lost, now)?)
        } else {
            let forecast = model.forecast(&lost, &prices, now)?;
            (Some(outlook(fleet, price_args, &forecast)), forecast.immediate)
        };
        let pod_starts = tidegate_api::PodStartLine::all(fleet, &found.starts);
        let traffic =
            render::what_if(fleet, &lost, Some(&*found.before), found.after.as_ref(), Gap::messages(&found.gaps));
        Ok(WhatIf { cost, pod_starts, ..traffic })
    }
}

fn outlook(fleet: &Fleet, prices: Vec<String>, forecast: &WhatIfForecast) -> CostOutlook {
    let group = |decision: &CostDecision| fleet.groups[decision.group.at()].name.to_string();
    let moves = forecast.moves.iter().map(|later| LaterMove {
        after_ms: later.after.0,
        class: fleet.class_name(later.decision.class),
        group: group(&later.decision),
        decision: decision_line(fleet, &later.decision),
    });
    let refused =
        forecast.breakdowns.iter().filter_map(|breakdown| breakdown.decision.as_ref()).filter(|r| is_blocked(r));
    let refused =
        refused.map(|r| format!("{} at {}: {}", fleet.class_name(r.class), group(r), decision_line(fleet, r).message));
    let [hourly_now_micros, hourly_at_once_micros, hourly_end_micros] = forecast.hourly.map(micros);

    CostOutlook {
        prices,
        hourly_now_micros,
        hourly_at_once_micros,
        hourly_end_micros,
        moves: moves.collect(),
        refused: refused.collect(),
        end: render::splits(fleet, &forecast.end),
    }
}
