//! Prometheus metrics for cost. Series used by alerts have no labels and are zero when nothing is evaluated. There are
//! no per-class series, because a fleet may have ten thousand classes; their costs are in the history.

use crate::cost::Market;
use crate::cost::render::{month, outcome};
use prometheus::Result;
use tidegate_api::CostFeeds;
use tidegate_controller::Model;
use tidegate_domain::PicoDollars;
use tidegate_process::metrics::Registry;

impl Market {
    /// Renders the metrics in Prometheus text format; empty before the first snapshot.
    #[must_use]
    pub(crate) fn page(&self, model: Option<&Model>) -> String {
        model.and_then(|model| self.render(model).ok()).unwrap_or_default()
    }

    fn render(&self, model: &Model) -> Result<String> {
        let registry = Registry::new("tidegate_cost")?;
        let all = self.feeds(model);
        let failing = all.feeds.iter().filter(|f| !f.failing.is_empty()).count();
        registry.gauge_of("feeds_failing", "Feeds whose last poll of a subject failed.", failing)?;
        let stale = all.pools.iter().filter(|p| p.stale).count();
        registry.gauge_of("pools_stale", "Pools with a figure that is too old or missing.", stale)?;
        let over_budget = month(model).iter().filter(|s| s.over_budget && !model.fleet.is_observing()).count();
        registry.gauge_of("budgets_passed", "Services that have exceeded a budget this month.", over_budget)?;
        let evicted = model.economy.evaluation.evicted.len();
        let errors = all.persistence_errors.len();
        registry.gauge_of("endpoints_evicted", "Endpoints with an active eviction notice.", evicted)?;
        registry.gauge_of("unkept", "Number of cost outputs (cost state, history) that cannot be written.", errors)?;
        let help = "Feed polls by outcome: ok or the cause of the failure.";
        let polls = registry.counters("feed_polls_total", help, &["feed", "outcome"])?;
        for feed in self.polled() {
            let good = feed.polls - feed.failures.values().sum::<u64>();
            for (outcome, count) in feed.failures.iter().map(|(cause, n)| (cause.as_str(), *n)).chain([("ok", good)]) {
                polls.with_label_values(&[feed.name.as_str(), outcome]).inc_by(count);
            }
        }
        let help = "Readings and cost records written to the history or dropped.";
        let records = registry.counters("history_records_total", help, &["outcome"])?;
        if let Some(status) = self.history.get().map(|history| history.status()) {
            records.with_label_values(&["written"]).inc_by(status.written);
            records.with_label_values(&["dropped"]).inc_by(status.dropped);
        }
        figures(&registry, &all)?;
        totals(&registry, model)?;
        registry.page()
    }
}

fn figures(registry: &Registry, all: &CostFeeds) -> Result<()> {
    let help = "Feed readings by outcome: believed (accepted) or the reason for rejection.";
    let readings = registry.counters("readings_total", help, &["outcome"])?;
    readings.with_label_values(&["believed"]).inc_by(all.accepted);
    all.rejected.iter().for_each(|(why, count)| readings.with_label_values(&[why]).inc_by(*count));
    let price = registry.float_gauges(
        "machine_hour_dollars",
        "Accepted price per instance-hour in US dollars.",
        &["region", "bought"],
    )?;
    let carbon = registry.float_gauges(
        "grid_grams_per_kwh",
        "Accepted grid carbon intensity in grams of CO2e per kWh.",
        &["region"],
    )?;
    for pool in &all.pools {
        let spot = pool.spot_micros.map(|micros| ("spot", micros));
        for (bought, micros) in spot.into_iter().chain([("on_demand", pool.on_demand_micros)]) {
            price.with_label_values(&[pool.region.as_str(), bought]).set(micros as f64 / 1e6);
        }
        if let Some(mg) = pool.carbon_mg_per_kwh {
            carbon.with_label_values(&[&pool.region]).set(mg as f64 / 1e3);
        }
    }
    Ok(())
}

/// Exports the sums over all classes. They fall when a class is removed, which Prometheus would take for the reset of
/// a counter, so they are gauges.
fn totals(registry: &Registry, model: &Model) -> Result<()> {
    let help = "Cost totals of all classes since cost tracking began, in US dollars.";
    let sums = registry.float_gauges("booked_dollars", help, &["sum"])?;
    let carbon = registry.float_gauge("booked_carbon_grams", "Grams of CO2e since cost tracking began.")?;
    for t in model.economy.cost_state.accounts.iter().map(|account| &account.totals) {
        for (sum, amount) in
            [("paid", t.paid), ("moving", t.moving), ("best", t.best), ("bound", t.bound()), ("forgone", t.forgone)]
        {
            sums.with_label_values(&[sum]).add(amount.0 as f64 / PicoDollars::DOLLAR.0 as f64);
        }
        carbon.add(t.carbon as f64 / 1e3);
    }
    let decisions =
        registry.float_gauges("rulings", "Splits by the outcome of their latest cost evaluation.", &["outcome"])?;
    for decision in model.economy.evaluation.decisions.iter() {
        decisions.with_label_values(&[outcome(decision)]).inc();
    }
    Ok(())
}
