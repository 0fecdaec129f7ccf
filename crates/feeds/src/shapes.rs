//! Request and response formats of each provider, and the code they share.

mod aws;
mod azure;
mod carbon;
mod gcp;
mod notices;
pub(crate) mod prometheus;

use crate::clock::{self, TheirClock};
use crate::decimal;
use crate::http::{Answer, Http};
use crate::judge::{Said, Times, When};
use crate::kind::Kind;
use crate::settings::{Feed, Subject};
use crate::trace::Measure;
use crate::trouble::{Cause, Trouble, malformed};
use reqwest::{Method, RequestBuilder, Url};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Millis, Wall};
use tokio::time::Instant;

/// Maximum pages per poll. A longer list is discarded rather than used in part.
const PAGES_MAX: usize = 50;

/// Result of polling one subject.
pub(crate) type Found = Result<Vec<Said>, Trouble>;

/// What the pollers of one account share.
pub(crate) struct Provider {
    http: Http,
    /// The login token, and when to stop using it.
    session: tokio::sync::Mutex<Option<(String, Instant)>>,
}

impl Provider {
    pub(crate) fn new(feed: &Feed, url: &Url) -> Result<Self, Trouble> {
        let body_max = if feed.kind == Kind::GcpPrices { 32 << 20 } else { 4 << 20 };
        let pause_max = Duration::from_secs(if feed.kind.is_notices() { 5 } else { 3600 });
        Ok(Self { http: Http::new(url, &feed.access, body_max, pause_max)?, session: tokio::sync::Mutex::new(None) })
    }

    /// Returns the cached token, or a new one from `login`. WattTime's tokens last 30 minutes.
    async fn token(&self, login: impl Future<Output = Result<String, Trouble>>) -> Result<String, Trouble> {
        let mut session = self.session.lock().await;
        match &*session {
            Some((token, until)) if Instant::now() < *until => Ok(token.clone()),
            _ => Ok(session.insert((login.await?, Instant::now() + Duration::from_secs(1500))).0.clone()),
        }
    }
}

/// One poller's client for a provider.
pub(crate) struct Caller {
    provider: Arc<Provider>,
    clock: TheirClock,
    /// When the oldest answer of this poll was made.
    made: Wall,
    /// Clock skew seen in the last 4xx response, in milliseconds. AWS rejects requests signed with a wrong time.
    refused_ahead: i64,
}

impl Caller {
    pub(crate) fn new(provider: Arc<Provider>) -> Self {
        Self { provider, clock: TheirClock::default(), made: Wall(i64::MAX), refused_ahead: 0 }
    }

    /// One poll; a result for each subject.
    pub(crate) async fn ask(&mut self, feed: &Feed, subjects: &[Subject]) -> Vec<Found> {
        self.made = Wall(i64::MAX);
        let subject = &subjects[0];
        vec![match feed.kind {
            Kind::GcpPrices => {
                return gcp::prices(self, subjects).await.unwrap_or_else(|e| vec![Err(e); subjects.len()]);
            }
            Kind::AwsSpot => aws::spot(self, subject).await,
            Kind::AwsOnDemand => aws::on_demand(self, subject).await,
            Kind::AzurePrices => azure::prices(self, subject).await,
            Kind::ElectricityMaps => carbon::electricity_maps(self, subject, feed.direct).await,
            Kind::WattTime => carbon::watttime(self, subject).await,
            Kind::AwsNotices => notices::aws(self, &subject.url).await,
            Kind::AzureNotices => notices::azure(self, &subject.url).await,
            Kind::GcpNotices => notices::gcp(self, &subject.url).await,
            Kind::PrometheusDemand => prometheus::instant(self, subject, Measure::Demand).await,
            Kind::PrometheusAvailability => prometheus::instant(self, subject, Measure::Available).await,
        }]
    }

    pub(crate) fn times(&self, now: Wall, fresh_for: Millis) -> Times {
        Times { now, made: self.made.min(now), skew: self.clock.skew(), fresh_for }
    }

    fn http(&self) -> &Http {
        &self.provider.http
    }

    async fn get(&self, url: Url) -> RequestBuilder {
        self.http().request(Method::GET, url).await
    }

    async fn send(&mut self, request: RequestBuilder) -> Result<Answer, Trouble> {
        let answer = self.http().send(request).await?;
        self.made = self.made.min(self.clock.made(answer.date, answer.age, answer.came));
        if answer.status.is_client_error()
            && let Some(date) = answer.date
        {
            self.refused_ahead = date.0 - answer.came.0;
        }
        if answer.status == 401 {
            *self.provider.session.lock().await = None;
        }
        Ok(answer)
    }
}

fn endless() -> Trouble {
    malformed(format!("the list has not ended after {PAGES_MAX} pages"))
}

fn number(text: &str, field: &str) -> Result<i128, Trouble> {
    decimal::parse(text).ok_or_else(|| malformed(format!("the answer's {field} is no number")))
}

fn moment(text: &str, field: &str) -> Result<Wall, Trouble> {
    clock::from_iso(text).ok_or_else(|| malformed(format!("the answer's {field} is no time")))
}

/// Units and methods are never guessed.
fn expect(field: &str, is: &str, wanted: &str) -> Result<(), Trouble> {
    let fix = "check the URL, and what the key is allowed";
    if is == wanted {
        Ok(())
    } else {
        Err(Cause::Implausible.says(format!("the answer's {field} is not {wanted}"), fix))
    }
}

/// The listed prices. An instance type must have at least one of the two.
fn listed(subject: &Subject, on_demand: Option<i128>, spot: Option<i128>) -> Found {
    if on_demand.or(spot).is_none() {
        let what = format!("no price of {} is listed in {}", subject.machine, subject.theirs);
        return Err(Cause::Missing.says(what, "check the subject's names as the provider spells them"));
    }
    let said = |measure, value: Option<i128>| value.map(|value| Said { measure, value, when: When::Standing });
    Ok(said(Measure::OnDemand, on_demand).into_iter().chain(said(Measure::Spot, spot)).collect())
}
