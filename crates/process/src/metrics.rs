//! Creates Prometheus metrics, registers them, and renders their page.

use prometheus::core::Collector;
use prometheus::{
    Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Result, TextEncoder,
};

/// Metrics whose names share a prefix. The methods with plural names create a family with one series for each set of
/// label values.
#[derive(Debug)]
pub struct Registry(prometheus::Registry);

impl Registry {
    /// An underscore joins `prefix` to each name.
    pub fn new(prefix: &str) -> Result<Self> {
        prometheus::Registry::new_custom(Some(prefix.to_owned()), None).map(Self)
    }

    /// Registers a metric that was created elsewhere, and returns it.
    pub fn register<M: Collector + Clone + 'static>(&self, metric: M) -> Result<M> {
        self.0.register(Box::new(metric.clone()))?;
        Ok(metric)
    }

    pub fn counter(&self, name: &str, help: &str) -> Result<IntCounter> {
        self.register(IntCounter::new(name, help)?)
    }

    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
        self.register(IntCounterVec::new(Opts::new(name, help), labels)?)
    }

    pub fn gauge(&self, name: &str, help: &str) -> Result<IntGauge> {
        self.register(IntGauge::new(name, help)?)
    }

    /// Creates a gauge with its value, for a registry that lasts for one scrape. Too large a value becomes `i64::MAX`.
    pub fn gauge_of(&self, name: &str, help: &str, value: impl TryInto<i64>) -> Result<()> {
        self.gauge(name, help)?.set(value.try_into().unwrap_or(i64::MAX));
        Ok(())
    }

    pub fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec> {
        self.register(IntGaugeVec::new(Opts::new(name, help), labels)?)
    }

    pub fn float_gauge(&self, name: &str, help: &str) -> Result<Gauge> {
        self.register(Gauge::new(name, help)?)
    }

    pub fn float_gauges(&self, name: &str, help: &str, labels: &[&str]) -> Result<GaugeVec> {
        self.register(GaugeVec::new(Opts::new(name, help), labels)?)
    }

    pub fn histogram(&self, name: &str, help: &str, buckets: &[f64]) -> Result<Histogram> {
        self.register(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.to_vec()))?)
    }

    pub fn histograms(&self, name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> Result<HistogramVec> {
        self.register(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets.to_vec()), labels)?)
    }

    /// The metrics in Prometheus text format. The pages of several registries can be concatenated.
    pub fn page(&self) -> Result<String> {
        TextEncoder::new().encode_to_string(&self.0.gather())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_prefixed_names_and_current_values() -> Result<()> {
        let registry = Registry::new("tidegate_test")?;
        let calls = registry.counters("calls_total", "Calls.", &["result"])?;
        calls.with_label_values(&["ok"]).inc_by(3);
        registry.gauge_of("queued", "Queued calls.", 7_usize)?;
        let page = registry.page()?;
        let samples: Vec<&str> = page.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(samples, ["tidegate_test_calls_total{result=\"ok\"} 3", "tidegate_test_queued 7"]);
        Ok(())
    }
}
