//! Polls the PromQL health query and passes its results to the controller. A query that fails delays nothing.

use crate::runtime::{InputSender, ModelWatch, lock};
use anyhow::{Result, ensure};
use reqwest::Url;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::{Input, QueriedFailure};
use tidegate_domain::Fleet;
use tidegate_feeds::{FailingSeries, HealthQuery};
use tidegate_identity::is_local_address;

#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "health-queries")]
pub(crate) struct HealthQueryFlags {
    /// PromQL query that returns one series for each failing region, with the label `region` and optionally `service`.
    /// It can confirm a failure that a prober sees, and never moves traffic alone.
    #[arg(long, value_name = "PROMQL", requires = "health_query_url")]
    health_query: Option<String>,
    /// The Prometheus server that answers --health-query, such as https://HOST:9090.
    #[arg(long, value_name = "URL", requires = "health_query")]
    health_query_url: Option<Url>,
    /// File with a bearer token or `USER:PASSWORD` for --health-query-url.
    #[arg(long, value_name = "FILE", requires = "health_query")]
    pub(crate) health_query_key: Option<PathBuf>,
}

impl HealthQueryFlags {
    /// Validates the flags. Returns `None` without a query.
    pub(crate) fn client(&self, insecure_plaintext: bool) -> Result<Option<HealthQuery>> {
        let (Some(query), Some(url)) = (&self.health_query, &self.health_query_url) else { return Ok(None) };
        let anonymous = url.username().is_empty() && url.password().is_none();
        ensure!(anonymous, "--health-query-url: put the user and password in --health-query-key FILE");
        let is_plaintext_allowed = url.scheme() == "http" && (insecure_plaintext || is_local_address(url.as_str()));
        ensure!(
            url.scheme() == "https" || is_plaintext_allowed,
            "--health-query-url {url}: use https://, or http:// with --insecure-plaintext on a trusted network"
        );
        Ok(Some(HealthQuery::new(url, query, self.health_query_key.clone())))
    }
}

/// The outcome of the last run of the health query.
#[derive(Debug, Default)]
pub(crate) struct HealthQueryStatus {
    /// Why that run was of no use.
    problem: Mutex<Option<String>>,
}

impl HealthQueryStatus {
    /// Polls `query` until the server stops.
    pub(crate) async fn run(self: Arc<Self>, query: HealthQuery, models: ModelWatch, inputs: InputSender) {
        loop {
            let result = query.poll().await;
            let problem = match &result {
                Ok(series) => models.latest().and_then(|model| unknown_label(&model.fleet, series)),
                Err(error) => Some(error.to_string()),
            };
            let before = std::mem::replace(&mut *lock(&self.problem), problem.clone());
            if let Some(problem) = problem.filter(|problem| before.as_ref() != Some(problem)) {
                tracing::warn!("health query: {problem}");
            }
            if let Ok(series) = result {
                let failing = |FailingSeries { region, service }| QueriedFailure { region, service };
                // The queue closes only when the server stops, which ends this task too.
                let _ = inputs.send(Input::HealthQuery(series.into_iter().map(failing).collect())).await;
            }
        }
    }

    /// The line for `tidegate check`, if `flags` have a query.
    pub(crate) fn check(&self, flags: &HealthQueryFlags) -> Option<Condition> {
        flags.health_query.as_ref()?;
        Some(match lock(&self.problem).clone() {
            None => Condition::ok(Kind::HealthQueryFailing, "yes"),
            Some(problem) => Condition::warning(Kind::HealthQueryFailing, problem)
                .with_fix("run --health-query against Prometheus by hand"),
        })
    }
}

/// Describes the first series that names no region or service of the fleet.
fn unknown_label(fleet: &Fleet, all: &[FailingSeries]) -> Option<String> {
    all.iter().find_map(|FailingSeries { region, service }| {
        if !fleet.regions.iter().any(|r| r.name.to_string() == *region) {
            return Some(format!("a series has the label region={region:?}: it must name a region as PROVIDER/REGION"));
        }
        let unknown = service.as_ref().filter(|name| !fleet.services.iter().any(|s| s.name.as_str() == *name));
        unknown.map(|name| format!("a series has the label service={name:?}: it must name a service, or be absent"))
    })
}
