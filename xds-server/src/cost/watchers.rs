//! Reports from the instances' notice watchers. They end a notice that the provider has withdrawn, and reveal a watcher
//! that would miss the next one.

use crate::cost::Market;
use crate::cost::notices::{matching_endpoints, unknown_endpoint};
use crate::runtime::lock;
use std::collections::BTreeMap;
use tidegate_api::{ApiError, Done, FeedLine, VERSION, WatcherReport};
use tidegate_controller::Model;
use tidegate_domain::{Health, Millis, Mono, Subject};
use tidegate_process::terminal::escape;

/// A watcher reports every 10 s, so this allows three lost reports.
const SILENCE_MAX: Millis = Millis(45_000);

#[derive(Debug, Default)]
pub(super) struct Watcher {
    kind: String,
    reported_at: Mono,
    last_success: Option<Mono>,
    error: Option<String>,
    reports: u64,
    failures: u64,
}

impl Watcher {
    /// The reason why the next notice may be missed. A watcher falls silent whenever its instance is stopped or
    /// evicted, so silence counts only while that instance still serves.
    fn problem(&self, now: Mono, is_serving: impl FnOnce() -> bool) -> Option<String> {
        let silence = now.since(self.reported_at);
        if silence <= SILENCE_MAX {
            return self.error.clone();
        }
        let fix = "restart the watcher on the instance (docs/runbooks/eviction.md)";
        is_serving().then(|| format!("its watcher has been silent for {} s: {fix}", silence.0 / 1000))
    }
}

/// Watchers that have reported since the server started, by endpoint name or host.
pub(super) type Watchers = BTreeMap<String, Watcher>;

/// Whether an endpoint of `name` passes its probes and has no notice.
fn is_serving(model: &Model, name: &str) -> bool {
    let is_named = |endpoint: &tidegate_domain::Endpoint| endpoint.name.as_str() == name || endpoint.host == name;
    model.verdicts.iter().any(|verdict| {
        let Subject::Endpoint(endpoint) = verdict.subject else { return false };
        matches!(verdict.health, Health::Healthy | Health::Degraded)
            && model.fleet.endpoints.get(endpoint.at()).is_some_and(is_named)
            && !model.economy.evaluation.evicted.contains(&endpoint)
    })
}

impl Market {
    /// Records a report from `by`, who must be the instance itself or an operator.
    pub(crate) async fn watcher_report(
        &self,
        model: &Model,
        by: &str,
        report: &WatcherReport,
    ) -> Result<Done, Box<ApiError>> {
        let endpoint = &report.endpoint;
        let now = (self.now)().mono;
        if matching_endpoints(model, endpoint).is_empty() {
            return Err(unknown_endpoint(endpoint));
        }
        // The texts come from the instance, so they are truncated and escaped before an operator sees them.
        let error = report.error.as_ref().map(|error| escape(&format!("{error:.400}")));
        self.record_report(endpoint, escape(&format!("{:.32}", report.kind)), error, now);
        let changed = report.clear && self.end_withdrawn_notice(model, by, endpoint).await;
        let messages = changed.then(|| format!("the notice for {endpoint} has ended")).into_iter().collect();
        Ok(Done { api_version: VERSION.to_owned(), changed, messages })
    }

    /// Updates the watcher of `endpoint`. Only the first error of a series is logged, because reports repeat.
    fn record_report(&self, endpoint: &str, kind: String, error: Option<String>, now: Mono) {
        let mut watchers = lock(&self.watchers);
        let watcher = watchers.entry(endpoint.to_owned()).or_default();
        match &error {
            None => watcher.last_success = Some(now),
            Some(error) => {
                if watcher.error.is_none() {
                    tracing::warn!(endpoint, error, "a notice watcher cannot read its metadata service");
                }
                watcher.failures += 1;
            }
        }
        watcher.kind = kind;
        watcher.reported_at = now;
        watcher.reports += 1;
        watcher.error = error;
    }

    /// A failing feed for each watcher that is silent or cannot read its metadata service.
    pub(crate) fn failing_watchers(&self, model: &Model) -> Vec<FeedLine> {
        let now = (self.now)().mono;
        let line = |(endpoint, watcher): (&String, &Watcher)| {
            let problem = watcher.problem(now, || is_serving(model, endpoint))?;
            Some(FeedLine {
                name: format!("watcher:{endpoint}"),
                kind: watcher.kind.clone(),
                success_age_ms: watcher.last_success.map(|at| now.since(at).0),
                polls: watcher.reports,
                failures: watcher.failures,
                failing: vec![problem],
                warnings: Vec::new(),
            })
        };
        lock(&self.watchers).iter().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_watcher_is_a_problem_only_while_its_instance_serves() {
        let watcher = Watcher {
            kind: String::new(),
            reported_at: Mono(0),
            last_success: None,
            error: None,
            reports: 1,
            failures: 0,
        };
        let soon = Mono(0) + SILENCE_MAX;
        let late = Mono(0) + Millis(60_000);
        assert_eq!((watcher.problem(soon, || true), watcher.problem(late, || false)), (None, None));
        assert!(watcher.problem(late, || true).unwrap().contains("silent for 60 s"));
        let failing = Watcher { error: Some("403".to_owned()), ..watcher };
        assert_eq!((failing.problem(soon, || false), failing.problem(late, || false)), (failing.error.clone(), None));
    }
}
