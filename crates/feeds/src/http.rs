//! The HTTP client for all feeds: rate limited, with bounded time and response size. It never follows redirects, which
//! would leak the key.

use crate::error::{FeedError, FeedErrorKind, lock, malformed};
use crate::transport::{Transport, read_body, request_error};
use crate::{clock, decimal, secret};
use backon::{BackoffBuilder, ExponentialBuilder};
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_domain::{Millis, Wall};
use tokio::time::Instant;

/// Credentials and limits for calling a provider.
#[derive(Debug, Clone)]
pub(crate) struct ProviderAccess {
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) guard: Option<Arc<dyn secret::KeyGuard>>,
    pub(crate) tenant: Option<String>,
    pub(crate) timeout: Duration,
    pub(crate) per_minute: u32,
}

/// Shared by all pollers that count against one rate limit.
#[derive(Debug)]
pub(crate) struct RateLimitedClient {
    transport: Transport,
    access: ProviderAccess,
    body_max: usize,
    pause_max: Duration,
    /// Earliest time for the next request.
    next: Mutex<Instant>,
    /// Held while waiting for `next`, so that requests go out in the order of their arrival.
    queue: tokio::sync::Mutex<()>,
}

pub(crate) struct ProviderResponse {
    pub(crate) status: StatusCode,
    pub(crate) date: Option<Wall>,
    pub(crate) age: Millis,
    pub(crate) etag: Option<String>,
    /// When the response headers arrived.
    pub(crate) received_at: Wall,
    pub(crate) body: Vec<u8>,
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Appends `path` to `base`, with the query pairs that have a value.
pub(crate) fn join_url(base: &Url, path: &str, query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    url.set_path(&format!("{}/{path}", base.path().trim_end_matches('/')));
    for (key, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
        url.query_pairs_mut().append_pair(key, value);
    }
    url
}

/// Delay after `failures` consecutive failures: doubles from `first` up to `most`, minus up to half in jitter.
pub(crate) fn back_off(failures: u32, first: Duration, most: Duration) -> Duration {
    let doublings = failures.saturating_sub(1).min(20);
    let backoff = ExponentialBuilder::new().with_min_delay(first.min(most)).with_max_delay(most).without_max_times();
    let delay = backoff.build().nth(doublings as usize).unwrap_or(most);
    delay * fastrand::u32(500..=1000) / 1000
}

/// The longest delay in `Retry-After` or in Azure's `x-ms-ratelimit-…-retry-after`, as seconds or as a date.
fn retry_after(headers: &HeaderMap, now: Wall) -> Option<Millis> {
    let delay = |text: &str| {
        let seconds = decimal::parse(text).and_then(decimal::thousandths).map(Millis);
        seconds.or_else(|| Some(clock::from_http(text)? - now))
    };
    let values = headers.iter().filter(|(name, _)| name.as_str().ends_with("retry-after"));
    values.filter_map(|(_, value)| delay(value.to_str().ok()?)).max()
}

impl RateLimitedClient {
    /// `pause_max` caps the delay that `Retry-After` can impose.
    pub(crate) fn new(access: &ProviderAccess, body_max: usize, pause_max: Duration) -> Self {
        let transport = Transport::new(access.timeout);
        let next = Mutex::new(Instant::now());
        Self { transport, access: access.clone(), body_max, pause_max, next, queue: tokio::sync::Mutex::new(()) }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.access.timeout
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Reads the key. Empty if no key file is configured.
    pub(crate) async fn key(&self) -> Result<String, FeedError> {
        let Some(path) = self.access.key_file.clone() else { return Ok(String::new()) };
        let guard = self.access.guard.clone();
        self.transport.run_blocking("the key file", move || secret::read(&path, guard.as_deref())).await?
    }

    /// Waits for the rate limiter before building the request, so that its signature is fresh when sent.
    pub(crate) async fn request(&self, method: Method, url: Url) -> RequestBuilder {
        let _turn = self.queue.lock().await;
        loop {
            let wait = {
                let mut next = lock(&self.next);
                let now = Instant::now();
                if *next <= now {
                    *next = now + Duration::from_secs(60) / self.access.per_minute;
                    return self.transport.request(method, url);
                }
                *next
            };
            tokio::time::sleep_until(wait).await;
        }
    }

    /// Builds a request with the tenant headers of Cortex, Mimir and Thanos, and `user:password` or bearer
    /// authentication. Also returns the key, for removal from error messages.
    pub(crate) async fn prometheus(&self, method: Method, url: Url) -> Result<(RequestBuilder, String), FeedError> {
        let mut request = self.request(method, url).await;
        if let Some(tenant) = &self.access.tenant {
            request = request.header("x-scope-orgid", tenant).header("thanos-tenant", tenant);
        }
        let key = self.key().await?;
        let request = match key.split_once(':') {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None if key.is_empty() => request,
            None => request.header("authorization", secret::header(&format!("Bearer {key}"))?),
        };
        Ok((request, key))
    }

    /// Sends the request and returns the response, whatever its status.
    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<ProviderResponse, FeedError> {
        let response = self.transport.execute(request.build().map_err(|error| request_error(&error))?).await?;
        let status = response.status();
        let received_at = clock::now();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let seconds = |text: &str| text.parse::<u64>().ok().map(|s| Millis(s.saturating_mul(1000)));
        let date = header("date").and_then(clock::from_http);
        let etag = header("etag").map(str::to_owned);
        let age = header("age").and_then(seconds).unwrap_or_default();
        let pause = retry_after(response.headers(), date.unwrap_or(received_at));
        if !status.is_success()
            && let Some(pause) = pause
        {
            let mut next = lock(&self.next);
            *next = (*next).max(Instant::now() + Duration::from_millis(pause.0).min(self.pause_max));
        }
        let body = read_body(response, self.body_max).await?;
        Ok(ProviderResponse { status, date, age, etag, received_at, body })
    }
}

impl ProviderResponse {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap_or_default().trim()
    }

    /// Returns the response if its status is a success and it is not an HTML page.
    pub(crate) fn ensure_success(self) -> Result<Self, FeedError> {
        if self.status.is_success() {
            let start = format!("{:.14}", self.text()).to_ascii_lowercase();
            let is_html = start.starts_with("<!doctype html") || start.starts_with("<html");
            return if is_html { Err(malformed("the response is an HTML page")) } else { Ok(self) };
        }
        // AWS and Google report in the body what other providers report by status.
        let body_mentions = |codes: &[&str]| codes.iter().any(|code| self.text().contains(code));
        let key_errors =
            ["UnrecognizedClient", "InvalidSignature", "AccessDenied", "ExpiredToken", "RequestExpired", "API_KEY_"];
        let (cause, fix) = match self.status.as_u16() {
            code if code == 429 || body_mentions(&["RequestLimitExceeded", "ThrottlingException"]) => {
                (FeedErrorKind::Throttled, "if it persists, lower `requestsPerMinute` or raise `every`")
            }
            code if code == 401 || code == 403 || body_mentions(&key_errors) => {
                (FeedErrorKind::Key, "check the key in `keyFile` and its permissions")
            }
            408 => (FeedErrorKind::Slow, "it will be retried; if it persists, check the network path"),
            300..400 => (FeedErrorKind::Refused, "redirects are not followed; use the final URL"),
            500.. => (FeedErrorKind::Server, "it will be retried; if it persists, see the provider's status"),
            _ => (FeedErrorKind::Refused, "check the URL, and the names or the query that are sent"),
        };
        Err(cause.error(format!("the response status is {}", self.status), fix))
    }

    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, FeedError> {
        serde_json::from_slice(&self.body).map_err(|error| match error.to_string() {
            // The only serde message that quotes nothing from the response.
            text if text.starts_with("missing field") => malformed(format!("the response has a {text}")),
            _ => malformed(format!("the response is not the documented JSON at {}:{}", error.line(), error.column())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_retry_header_wins_in_every_format() {
        let delay = |headers: &[(&str, &str)]| {
            let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            retry_after(&headers.collect(), Wall(0)).map(|delay| delay.0)
        };
        assert_eq!(delay(&[("retry-after", "1"), ("x-ms-ratelimit-retailPrices-retry-after", "60")]), Some(60_000));
        assert_eq!(delay(&[("retry-after", "1.5")]), Some(1500));
        assert_eq!(delay(&[("retry-after", "Thu, 01 Jan 1970 00:02:00 GMT")]), Some(120_000));
        assert_eq!(delay(&[("retry-after", "soon"), ("age", "5")]), None);
    }

    #[test]
    fn backoff_doubles_up_to_the_cap_with_jitter() {
        for (failures, most) in [(1, 1000), (2, 2000), (5, 16_000), (u32::MAX, 60_000)] {
            let wait = |_| back_off(failures, Duration::from_secs(1), Duration::from_secs(60)).as_millis();
            let waits: std::collections::BTreeSet<_> = (0..100).map(wait).collect();
            assert!(waits.len() > 10 && waits.iter().all(|ms| (most / 2..=most).contains(ms)), "{waits:?}");
        }
    }
}
