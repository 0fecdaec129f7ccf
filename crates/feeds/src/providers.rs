//! Request and response formats of each provider, and the code they share.

mod aws;
mod azure;
mod carbon;
mod gcp;
mod notices;
pub(crate) mod prometheus;

use crate::clock::{self, ProviderClock};
use crate::decimal;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, RateLimitedClient};
use crate::kind::FeedKind;
use crate::settings::{Feed, FeedSubject};
use crate::trace::Measure;
use crate::validate::{PollTimes, ProviderValue, ValueTime};
use reqwest::{Method, RequestBuilder, Url};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Millis, Wall};
use tokio::time::Instant;

/// Maximum pages per poll. A longer list is discarded rather than used in part.
const PAGES_MAX: usize = 50;

/// Result of polling one subject.
pub(crate) type PollResult = Result<Vec<ProviderValue>, FeedError>;

/// State shared by the pollers of one account.
pub(crate) struct Provider {
    http: RateLimitedClient,
    /// The login token, and when to stop using it.
    session: tokio::sync::Mutex<Option<(String, Instant)>>,
}

impl Provider {
    pub(crate) fn new(feed: &Feed, url: &Url) -> Result<Self, FeedError> {
        let body_max = if feed.kind == FeedKind::GcpPrices { 32 << 20 } else { 4 << 20 };
        let pause_max = Duration::from_secs(if feed.kind.is_notices() { 5 } else { 3600 });
        let http = RateLimitedClient::new(url, &feed.access, body_max, pause_max)?;
        Ok(Self { http, session: tokio::sync::Mutex::new(None) })
    }

    /// Returns the cached token, or a new one from `login`. WattTime's tokens last 30 minutes.
    async fn token(&self, login: impl Future<Output = Result<String, FeedError>>) -> Result<String, FeedError> {
        let mut session = self.session.lock().await;
        match &*session {
            Some((token, until)) if Instant::now() < *until => Ok(token.clone()),
            _ => Ok(session.insert((login.await?, Instant::now() + Duration::from_secs(1500))).0.clone()),
        }
    }
}

/// One poller's client for a provider.
pub(crate) struct ProviderClient {
    provider: Arc<Provider>,
    clock: ProviderClock,
    /// When the oldest response of this poll was generated.
    generated_at: Wall,
    /// Clock skew seen in the last 4xx response, in milliseconds. AWS rejects requests signed with a wrong time.
    rejection_skew_ms: i64,
}

impl ProviderClient {
    pub(crate) fn new(provider: Arc<Provider>) -> Self {
        Self { provider, clock: ProviderClock::default(), generated_at: Wall(i64::MAX), rejection_skew_ms: 0 }
    }

    /// One poll; a result for each subject.
    pub(crate) async fn poll(&mut self, feed: &Feed, subjects: &[FeedSubject]) -> Vec<PollResult> {
        self.generated_at = Wall(i64::MAX);
        let subject = &subjects[0];
        vec![match feed.kind {
            FeedKind::GcpPrices => {
                return gcp::prices(self, subjects).await.unwrap_or_else(|e| vec![Err(e); subjects.len()]);
            }
            FeedKind::AwsSpot => aws::spot(self, subject).await,
            FeedKind::AwsOnDemand => aws::on_demand(self, subject).await,
            FeedKind::AzurePrices => azure::prices(self, subject).await,
            FeedKind::ElectricityMaps => carbon::electricity_maps(self, subject, feed.direct).await,
            FeedKind::WattTime => carbon::watttime(self, subject).await,
            FeedKind::AwsNotices => notices::aws(self, &subject.url).await,
            FeedKind::AzureNotices => notices::azure(self, &subject.url).await,
            FeedKind::GcpNotices => notices::gcp(self, &subject.url).await,
            FeedKind::PrometheusDemand => prometheus::instant(self, subject, Measure::Demand).await,
            FeedKind::PrometheusAvailability => prometheus::instant(self, subject, Measure::Available).await,
        }]
    }

    pub(crate) fn times(&self, now: Wall, fresh_for: Millis) -> PollTimes {
        PollTimes { now, generated_at: self.generated_at.min(now), skew: self.clock.skew(), fresh_for }
    }

    fn http(&self) -> &RateLimitedClient {
        &self.provider.http
    }

    async fn get(&self, url: Url) -> RequestBuilder {
        self.http().request(Method::GET, url).await
    }

    async fn send(&mut self, request: RequestBuilder) -> Result<ProviderResponse, FeedError> {
        let response = self.http().send(request).await?;
        self.generated_at =
            self.generated_at.min(self.clock.generated_at(response.date, response.age, response.received_at));
        if response.status.is_client_error()
            && let Some(date) = response.date
        {
            self.rejection_skew_ms = date.0 - response.received_at.0;
        }
        if response.status == 401 {
            *self.provider.session.lock().await = None;
        }
        Ok(response)
    }
}

fn too_many_pages() -> FeedError {
    malformed(format!("the list has not ended after {PAGES_MAX} pages"))
}

fn number(text: &str, field: &str) -> Result<i128, FeedError> {
    decimal::parse(text).ok_or_else(|| malformed(format!("the response's {field} is not a number")))
}

fn timestamp(text: &str, field: &str) -> Result<Wall, FeedError> {
    clock::from_iso(text).ok_or_else(|| malformed(format!("the response's {field} is not a timestamp")))
}

/// Rejects a response whose unit, currency or method is not the expected one.
fn expect(field: &str, actual: &str, wanted: &str) -> Result<(), FeedError> {
    let fix = "check the URL and the key's permissions";
    let wrong = || FeedErrorKind::Implausible.error(format!("the response's {field} is not {wanted}"), fix);
    if actual == wanted { Ok(()) } else { Err(wrong()) }
}

/// The listed prices. An instance type must have at least one of the two.
fn listed(subject: &FeedSubject, on_demand: Option<i128>, spot: Option<i128>) -> PollResult {
    if on_demand.or(spot).is_none() {
        let what = format!("no price of {} is listed in {}", subject.machine, subject.provider_key);
        return Err(FeedErrorKind::Missing.error(what, "check the subject's names as the provider spells them"));
    }
    let price = |measure, value: Option<i128>| {
        value.map(|value| ProviderValue { measure, value, when: ValueTime::UntilChanged })
    };
    Ok(price(Measure::OnDemand, on_demand).into_iter().chain(price(Measure::Spot, spot)).collect())
}
