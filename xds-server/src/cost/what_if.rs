//! Parses a what-if query and renders the controller's forecast.

use crate::cost::told::{is_refusal, micros, ruling};
use tidegate_api::{CostOutlook, LaterMove, WhatIf, repriced, words};
use tidegate_controller::{Denial, DenialKind, Foreseen, Model, Now, Repriced};
use tidegate_domain::{Fleet, Ruling};

/// The query of `GET /v1/plan`: two comma-separated lists.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Suppose {
    lose: String,
    price: String,
}

impl Suppose {
    /// Computes the immediate result and, if cost evaluation is configured, the following day. May take seconds.
    ///
    /// # Errors
    /// Fails if the query is empty, a price is invalid, or [`Model::foresee`] fails.
    pub(crate) fn answer(&self, model: &Model, now: Now) -> Result<WhatIf, Denial> {
        let list = |text: &str| text.split(',').filter(|one| !one.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        let (fleet, lost, asked) = (&model.fleet, list(&self.lose), list(&self.price));
        let bad = |why: String| {
            let lift = "pass `lose=aws`, `price=azure/westeurope=3x`, or both".to_owned();
            Denial { kind: DenialKind::BadRequest, why, lift, details: Vec::new(), elsewhere: None }
        };
        if lost.is_empty() && asked.is_empty() {
            return Err(bad("the query specifies neither a lost location nor a price change".to_owned()));
        }
        let prices = asked.iter().map(|text| repriced(text).map(|(place, per_cent)| Repriced { place, per_cent }));
        let prices = prices.collect::<Result<Vec<_>, _>>().map_err(bad)?;
        let (cost, found) = if prices.is_empty() && fleet.economics.is_none() {
            (None, model.what_if(&lost, now)?)
        } else {
            let foreseen = model.foresee(&lost, &prices, now)?;
            (Some(outlook(fleet, asked, &foreseen)), foreseen.at_once)
        };
        let pod_starts = tidegate_api::PodStartLine::all(fleet, &found.starts);
        Ok(WhatIf {
            cost,
            pod_starts,
            ..words::what_if(fleet, &lost, Some(&*found.before), found.after.as_ref(), found.gaps)
        })
    }
}

fn outlook(fleet: &Fleet, prices: Vec<String>, foreseen: &Foreseen) -> CostOutlook {
    let group = |of: &Ruling| fleet.groups[of.group.at()].name.to_string();
    let moves = foreseen.moves.iter().map(|later| LaterMove {
        after_ms: later.after.0,
        class: fleet.class_name(later.ruling.class),
        group: group(&later.ruling),
        ruling: ruling(fleet, &later.ruling),
    });
    let refused = foreseen.sheets.iter().filter_map(|sheet| sheet.ruling.as_ref()).filter(|r| is_refusal(r));
    let refused =
        refused.map(|r| format!("{} at {}: {}", fleet.class_name(r.class), group(r), ruling(fleet, r).sentence));
    let [hourly_now_micros, hourly_at_once_micros, hourly_end_micros] = foreseen.hourly.map(micros);
    let (moves, refused, end) = (moves.collect(), refused.collect(), words::splits(fleet, &foreseen.end));
    CostOutlook { prices, hourly_now_micros, hourly_at_once_micros, hourly_end_micros, moves, refused, end }
}
