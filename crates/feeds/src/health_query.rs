//! Asks Prometheus which regions are failing.

use crate::error::{FeedError, FeedErrorKind};
use crate::http::{ProviderAccess, ProviderResponse, RateLimitedClient, join_url};
use crate::providers::prometheus::{QUERY_HINT, ensure_complete, result, result_type};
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
    #[must_use]
    pub fn new(prometheus: &Url, query: &str, key_file: Option<PathBuf>) -> Self {
        let access = ProviderAccess { key_file, guard: None, tenant: None, timeout: TIMEOUT, per_minute: 60 };
        let client = RateLimitedClient::new(&access, BODY_MAX, PAUSE_MAX);
        Self { client, url: join_url(prometheus, "api/v1/query", &[("query", query)]) }
    }

    /// Runs the query, at most once a second. Returns the series, sorted.
    pub async fn poll(&self) -> Result<Vec<FailingSeries>, FeedError> {
        self.query().await.map_err(with_flag_hint)
    }

    async fn query(&self) -> Result<Vec<FailingSeries>, FeedError> {
        let (request, key) = self.client.prometheus(Method::GET, self.url.clone()).await?;
        parse(self.client.send(request).await?, &key)
    }
}

fn parse(response: ProviderResponse, key: &str) -> Result<Vec<FailingSeries>, FeedError> {
    // A failed region may take its own store with it, so the failures that the other stores report still count.
    let has_series = response.status.is_success() && result::<Vec<Series>>(&response).is_ok_and(|all| !all.is_empty());
    let response = if has_series { response } else { ensure_complete(response, key)? };
    if result_type(&response)? != "vector" {
        let fix = "make --health-query return an instant vector, such as rate(errors[1m]) > 1";
        return Err(FeedErrorKind::Malformed.error("the query returns a range, a scalar or a string", fix));
    }
    let mut failing: Vec<_> = result::<Vec<Series>>(&response)?.into_iter().map(|series| series.metric).collect();
    failing.sort();
    failing.dedup();
    Ok(failing)
}

/// Replaces the HTTP client's hints that name feed settings, which a health query does not have.
fn with_flag_hint(error: FeedError) -> FeedError {
    let fix = if error.cause == FeedErrorKind::Slow {
        format!("if it persists, check the network path, or make --health-query finish within {TIMEOUT:?}")
    } else if error.cause == FeedErrorKind::Throttled {
        "if it persists, allow one query a second from each server".to_owned()
    } else if error.fix == QUERY_HINT {
        "correct --health-query".to_owned()
    } else {
        error.fix.replace("`keyFile`", "--health-query-key").replace("`tenant`", "X-Scope-OrgID in a gateway")
    };
    FeedError { fix, ..error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Millis, Wall};

    fn outcome(status: u16, body: &str) -> Result<Vec<FailingSeries>, String> {
        let (status, body) = (status.try_into().unwrap(), body.as_bytes().to_vec());
        let response = ProviderResponse { status, date: None, age: Millis(0), etag: None, received_at: Wall(0), body };
        parse(response, "anna:s3cret").map_err(|error| with_flag_hint(error).to_string())
    }

    #[test]
    fn only_an_instant_vector_is_accepted() {
        let body = r#"{"data":{"resultType":"vector","result":[{"metric":{"region":"a/b"}}]}}"#;
        assert_eq!(outcome(200, body), Ok(vec![FailingSeries { region: "a/b".to_owned(), service: None }]));
        assert!(outcome(200, &body.replace("vector", "matrix")).unwrap_err().contains("instant vector"));
    }

    #[test]
    fn rejection_is_quoted_escaped_and_without_the_key() {
        let body = r#"{"status":"error","error":"parse error\n\u001b s3cret YW5uYTpzM2NyZXQ="}"#;
        for status in [200, 400, 422, 503] {
            let error = outcome(status, body).unwrap_err();
            assert!(error.contains(r"(parse error\n\u001b [key] [key])"), "{error}");
        }
        assert!(outcome(400, body).unwrap_err().ends_with("correct --health-query"));
        assert!(!outcome(500, "headers of the request").unwrap_err().contains("headers"));
    }

    #[test]
    fn partial_result_is_not_read_as_healthy() {
        let body = r#"{"data":{"resultType":"vector","result":[]},"warnings":["remote read failed"]}"#;
        assert!(outcome(200, body).unwrap_err().contains("partial (remote read failed)"));
        assert_eq!(outcome(200, &body.replace("[]", r#"[{"metric":{"region":"a/b"}}]"#)).unwrap().len(), 1);
    }

    #[test]
    fn hints_name_no_feed_setting() {
        assert!(outcome(401, "").unwrap_err().contains("the key in --health-query-key"));
        assert!(outcome(429, "").unwrap_err().ends_with("from each server"));
        assert!(with_flag_hint(FeedErrorKind::Slow.error("slow", "raise `timeout`")).fix.ends_with("within 2s"));
    }
}
