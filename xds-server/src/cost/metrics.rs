//! Money for Prometheus. What alerts read is there without labels, as zero, where nothing is weighed. No series is by class:
//! a fleet may have ten thousand, and their costs are in the history.

use crate::cost::Market;
use crate::cost::told::{month, outcome};
use prometheus::{Gauge, GaugeVec, IntCounterVec, Opts, Registry, Result, TextEncoder};
use tidegate_api::CostFeeds;
use tidegate_controller::Model;
use tidegate_domain::PicoDollars;

struct Page(Registry);

impl Page {
    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> Result<GaugeVec> {
        let made = GaugeVec::new(Opts::new(name, help), labels)?;
        self.0.register(Box::new(made.clone())).map(|()| made)
    }
    fn gauge(&self, name: &str, help: &str) -> Result<Gauge> {
        Ok(self.gauges(name, help, &[])?.with_label_values::<&str>(&[]))
    }
    fn counters(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
        let made = IntCounterVec::new(Opts::new(name, help), labels)?;
        self.0.register(Box::new(made.clone())).map(|()| made)
    }
}

impl Market {
    /// In Prometheus's text format; empty before the first picture.
    #[must_use]
    pub(crate) fn page(&self, model: Option<&Model>) -> String {
        model.and_then(|model| self.written(model).ok()).unwrap_or_default()
    }

    fn written(&self, model: &Model) -> Result<String> {
        let (page, all) = (Page(Registry::new_custom(Some("tidegate_cost".to_owned()), None)?), self.feeds(model));
        for (name, help, count) in [
            (
                "feeds_failing",
                "Feeds whose last poll of a subject failed.",
                all.feeds.iter().filter(|f| !f.failing.is_empty()).count(),
            ),
            (
                "pools_stale",
                "Pools with a figure that is too old or missing.",
                all.pools.iter().filter(|p| p.stale).count(),
            ),
            (
                "budgets_passed",
                "Services over a budget of this month.",
                month(model).iter().filter(|s| s.passed).count(),
            ),
            ("endpoints_evicted", "Endpoints under a notice of eviction.", model.economy.weighed.evicted.len()),
            ("unkept", "Of books and history, how many cannot be written.", all.unkept.len()),
        ] {
            page.gauge(name, help)?.set(count as f64);
        }
        let polls =
            page.counters("feed_polls_total", "Polls: ok, or the cause of their failure.", &["feed", "outcome"])?;
        for feed in self.polled() {
            let good = feed.polls - feed.failures.values().sum::<u64>();
            for (outcome, count) in feed.failures.iter().map(|(cause, n)| (cause.word(), *n)).chain([("ok", good)]) {
                polls.with_label_values(&[feed.name.as_str(), outcome]).inc_by(count);
            }
        }
        let records = page.counters("history_records_total", "Readings and cost records.", &["outcome"])?;
        if let Some(status) = self.history.get().map(|history| history.status()) {
            records.with_label_values(&["written"]).inc_by(status.written);
            records.with_label_values(&["dropped"]).inc_by(status.dropped);
        }
        figures(&page, &all)?;
        books(&page, model)?;
        TextEncoder::new().encode_to_string(&page.0.gather())
    }
}

fn figures(page: &Page, all: &CostFeeds) -> Result<()> {
    let readings = page.counters("readings_total", "Readings: believed, or why not.", &["outcome"])?;
    readings.with_label_values(&["believed"]).inc_by(all.believed);
    all.unbelieved.iter().for_each(|(why, count)| readings.with_label_values(&[why]).inc_by(*count));
    let price = page.gauges("machine_hour_dollars", "The price that is believed.", &["region", "bought"])?;
    let carbon = page.gauges("grid_grams_per_kwh", "The CO2e that is believed.", &["region"])?;
    for pool in &all.pools {
        for (bought, micros) in
            pool.spot_micros.map(|m| ("spot", m)).into_iter().chain([("on_demand", pool.on_demand_micros)])
        {
            price.with_label_values(&[pool.region.as_str(), bought]).set(micros as f64 / 1e6);
        }
        if let Some(mg) = pool.carbon_mg_per_kwh {
            carbon.with_label_values(&[&pool.region]).set(mg as f64 / 1e3);
        }
    }
    Ok(())
}

/// Gauges: a class that is dropped takes its sums along.
fn books(page: &Page, model: &Model) -> Result<()> {
    let sums = page.gauges("booked_dollars", "Since the books were opened, all classes together.", &["sum"])?;
    let carbon = page.gauge("booked_carbon_grams", "CO2e since the books were opened.")?;
    for t in model.economy.books.accounts.iter().map(|account| &account.totals) {
        for (sum, amount) in
            [("paid", t.paid), ("moving", t.moving), ("best", t.best), ("bound", t.bound()), ("forgone", t.forgone)]
        {
            sums.with_label_values(&[sum]).add(amount.0 as f64 / PicoDollars::DOLLAR.0 as f64);
        }
        carbon.add(t.carbon as f64 / 1e3);
    }
    let rulings = page.gauges("rulings", "Splits by what the last weighing said of them.", &["outcome"])?;
    model.economy.weighed.rulings.iter().for_each(|ruling| rulings.with_label_values(&[outcome(ruling)]).inc());
    Ok(())
}
