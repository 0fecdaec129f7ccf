//! Asks Prometheus which regions are failing.

use crate::error::{FeedError, FeedErrorKind};
use crate::http::{ProviderAccess, RateLimitedClient, join_url};
use crate::providers::prometheus::result;
use reqwest::{Method, Url};
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
const BODY_MAX: usize = 4 << 20;
/// The longest pause that a `Retry-After` header can impose.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A PromQL query that returns one series for each failing region, like the expression of an alerting rule.
#[derive(Debug)]
pub struct HealthQuery {
    client: RateLimitedClient,
    url: Url,
}

/// The labels of one series in the result.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct FailingSeries {
    /// Empty if the series has no such label.
    #[serde(default)]
    pub region: String,
    pub service: Option<String>,
}

#[derive(Deserialize)]
struct Series {
    metric: FailingSeries,
}

impl HealthQuery {
    /// `key_file` holds a bearer token or `user:password`, and is read for each request.
    pub fn new(prometheus: &Url, query: &str, key_file: Option<PathBuf>) -> Result<Self, FeedError> {
        let access = ProviderAccess { key_file, tenant: None, timeout: TIMEOUT, per_minute: 60 };
        let client = RateLimitedClient::new(prometheus, &access, BODY_MAX, PAUSE_MAX)?;
        Ok(Self { client, url: join_url(prometheus, "api/v1/query", &[("query", query)]) })
    }

    /// Runs the query, at most once a second. Returns the series, sorted.
    pub async fn poll(&self) -> Result<Vec<FailingSeries>, FeedError> {
        let request = self.client.prometheus(Method::GET, self.url.clone()).await?;
        let response = self.client.send(request).await?.ensure_success()?;
        let series = result::<Vec<Series>>(&response).map_err(|_| {
            FeedErrorKind::Malformed.error("the result is not a list of series", "return an instant vector")
        })?;
        let mut failing: Vec<FailingSeries> = series.into_iter().map(|series| series.metric).collect();
        failing.sort();
        failing.dedup();
        Ok(failing)
    }
}
