//! Request and response formats of each provider, and the code they share.

mod aws;
mod azure;
mod carbon;
pub(crate) mod file;
mod gcp;
pub(crate) mod notices;
pub(crate) mod prometheus;

use crate::clock::{self, ProviderClock};
use crate::credentials::SdkThread;
use crate::credentials::aws::CredentialCache;
use crate::decimal;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, RateLimitedClient};
use crate::kind::FeedKind;
use crate::settings::{Feed, FeedSubject};
use crate::trace::Measure;
use crate::validate::{PollTimes, ProviderValue, ValueTime};
use reqwest::{Method, RequestBuilder, Url};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{CarbonMethod, Millis, Wall};
use tokio::time::Instant;

/// Maximum pages per poll. A longer list is discarded rather than used in part.
const PAGES_MAX: usize = 50;

/// How long a login token is reused. WattTime's tokens last 30 minutes.
const TOKEN_TTL: Duration = Duration::from_secs(25 * 60);

/// Result of polling one subject.
pub(crate) type PollResult = Result<Vec<ProviderValue>, FeedError>;

/// State shared by the pollers of one account.
pub(crate) struct Provider {
    http: RateLimitedClient,
    /// The login token, and when to stop using it.
    session: tokio::sync::Mutex<Option<(String, Instant)>>,
    sdk: SdkThread,
    aws_credentials: CredentialCache,
}

impl Provider {
    pub(crate) fn new(feed: &Feed) -> Self {
        let body_max = if feed.kind == FeedKind::GcpPrices { 32 << 20 } else { 4 << 20 };
        let pause_max = Duration::from_secs(if feed.kind.is_notices() { 5 } else { 3600 });
        let http = RateLimitedClient::new(&feed.access, body_max, pause_max);
        Self { http, session: Default::default(), sdk: Default::default(), aws_credentials: Default::default() }
    }

    /// Returns the cached token, or a new one from `login`.
    async fn token(&self, login: impl Future<Output = Result<String, FeedError>>) -> Result<String, FeedError> {
        let mut session = self.session.lock().await;
        match &*session {
            Some((token, until)) if Instant::now() < *until => Ok(token.clone()),
            _ => {
                let token = login.await?;
                *session = Some((token.clone(), Instant::now() + TOKEN_TTL));
                Ok(token)
            }
        }
    }
}

/// One poller's client for a provider.
pub(crate) struct ProviderClient {
    provider: Arc<Provider>,
    clock: ProviderClock,
    /// When the oldest response of this poll was generated. The latest possible time until one has arrived.
    generated_at: Wall,
    /// Clock skew seen in the last 4xx response, in milliseconds. AWS rejects requests signed with a wrong time.
    rejection_skew_ms: i64,
    warning: Option<String>,
    notices: notices::NoticeState,
}

impl ProviderClient {
    pub(crate) fn new(provider: Arc<Provider>) -> Self {
        Self {
            provider,
            clock: ProviderClock::default(),
            generated_at: Wall(i64::MAX),
            rejection_skew_ms: 0,
            warning: None,
            notices: notices::NoticeState::default(),
        }
    }

    /// One poll; a result for each subject.
    pub(crate) async fn poll(&mut self, feed: &Feed, subjects: &[FeedSubject]) -> Vec<PollResult> {
        self.generated_at = Wall(i64::MAX);
        let subject = &subjects[0];
        vec![match feed.kind {
            FeedKind::GcpPrices => {
                return gcp::prices(self, subjects).await.unwrap_or_else(|e| vec![Err(e); subjects.len()]);
            }
            FeedKind::File => return file::poll(self, feed).await.unwrap_or_else(|e| vec![Err(e); subjects.len()]),
            FeedKind::AwsSpot => aws::spot(self, subject).await,
            FeedKind::AwsOnDemand => aws::on_demand(self, subject).await,
            FeedKind::AzurePrices => azure::prices(self, subject).await,
            FeedKind::ElectricityMaps => {
                carbon::electricity_maps(self, subject, feed.method == CarbonMethod::AverageDirect).await
            }
            FeedKind::WattTime => carbon::watttime(self, subject).await,
            FeedKind::AwsNotices | FeedKind::AzureNotices | FeedKind::GcpNotices => {
                notices::poll(self, feed, &subject.url).await
            }
            FeedKind::PrometheusDemand => prometheus::instant(self, subject, Measure::Demand).await,
            FeedKind::PrometheusAvailability => prometheus::instant(self, subject, Measure::Available).await,
        }]
    }

    pub(crate) fn times(&self, now: Wall, fresh_for: Millis) -> PollTimes {
        PollTimes { now, generated_at: self.generated_at.min(now), skew: self.clock.skew(), fresh_for }
    }

    pub(crate) async fn key(&self) -> Result<String, FeedError> {
        self.http().key().await
    }

    /// The warning of the last poll.
    pub(crate) fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    /// Reports something that does not invalidate this poll's value.
    fn warn(&mut self, warning: String) {
        self.warning = Some(warning);
    }

    fn http(&self) -> &RateLimitedClient {
        &self.provider.http
    }

    async fn get(&self, url: Url) -> RequestBuilder {
        self.http().request(Method::GET, url).await
    }

    async fn send(&mut self, request: RequestBuilder) -> Result<ProviderResponse, FeedError> {
        let response = self.http().send(request).await?;
        let generated_at = self.clock.generated_at(response.date, response.age, response.received_at);
        self.generated_at = self.generated_at.min(generated_at);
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

/// The one price among the matching entries of a price list. Entries at $0 are placeholders if there is another.
fn single_price(prices: impl IntoIterator<Item = i128>) -> Result<Option<i128>, FeedError> {
    let prices: BTreeSet<i128> = prices.into_iter().collect();
    let paid: Vec<_> = prices.iter().filter(|price| **price != 0).collect();
    if let [first, .., last] = paid[..] {
        let first = decimal::show(*first);
        let last = decimal::show(*last);
        let what = format!("the price list has {} prices for this instance type, from ${first} to ${last}", paid.len());
        return Err(
            FeedErrorKind::Implausible.error(what, "compare with the provider's console, and report it as a bug")
        );
    }
    Ok(paid.first().map(|price| **price).or(prices.first().copied()))
}

/// Replaces the hint of an error that the key caused.
fn with_key_hint(error: FeedError, fix: &str) -> FeedError {
    if error.cause == FeedErrorKind::Key { FeedError { fix: fix.to_owned(), ..error } } else { error }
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
