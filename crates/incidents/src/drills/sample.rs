//! Reads the state of a drill from the controller's snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::{Model, Now, RequestCounts, RequestTotals};
use tidegate_domain::{PicoDollars, Scope, Wall};

/// The rates in a report are means over this many seconds.
const RATE_SECONDS: usize = 3;

#[derive(Debug, Clone, Default)]
pub struct Sample {
    pub wall: Wall,
    /// The drill's drain is active.
    pub is_running: bool,
    pub is_evacuated: bool,
    /// The load that is measured in the location although every proxy has a plan without it.
    pub remaining_load: Option<String>,
    /// The first item that keeps the drill's evacuation from being done.
    pub unfinished: Option<String>,
    /// By client group, in thousandths of a request per second.
    pub edge_rates: BTreeMap<String, u64>,
    pub has_returned: bool,
    /// Another drain keeps the traffic away, or the location has left the fleet.
    pub cannot_return: bool,
    pub requests: RequestTotals,
    pub region_requests: Arc<BTreeMap<String, RequestCounts>>,
    /// The ready pods outside the location, by pool.
    pub ready_pods: BTreeMap<String, u32>,
    /// `None` if the plan is the one that was priced last.
    pub price: Option<PlanPrice>,
}

#[derive(Debug, Clone, Copy)]
pub struct PlanPrice {
    pub generation: u64,
    /// The cost of the traffic outside the location.
    pub hourly: PicoDollars,
}

impl Sample {
    /// Samples the drill `id` of the location `scope`. The caller adds the evacuation, and the [`price`], which takes
    /// longer.
    pub fn without_price(model: &Model, id: u64, scope: Scope, now: Now) -> Self {
        let drill = model.drill().filter(|drill| drill.id == id);
        let evacuated = drill.filter(|drill| model.is_evacuated(drill, now.mono));
        let mut others = model.intents.drains.iter().filter(|drain| drain.id != id);
        Self {
            wall: now.wall,
            is_running: drill.is_some(),
            is_evacuated: evacuated.is_some(),
            remaining_load: evacuated.and_then(|drill| model.remaining_load(drill, now.mono)),
            unfinished: None,
            edge_rates: model.edge_rates.means(RATE_SECONDS),
            has_returned: model.has_returned(scope),
            cannot_return: others.any(|drain| drain.drill || drain.scope.contains(&model.fleet, scope)),
            requests: model.requests,
            region_requests: Arc::clone(&model.drill_requests),
            ready_pods: model.ready_pods_outside(scope),
            price: None,
        }
    }
}

/// Prices the published plan outside `scope`. `None` until there is a plan for the present configuration.
pub fn price(model: &Model, scope: Scope, now: Now) -> Option<PlanPrice> {
    let plan = model.plan.as_deref().filter(|plan| plan.fleet == model.fleet.revision)?;
    Some(PlanPrice { generation: model.generation, hourly: model.hourly_cost_outside(scope, plan, now) })
}
