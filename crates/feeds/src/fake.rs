//! A fake of every provider on loopback, for tests and demos.
//!
//! Its responses follow the providers' documentation, including the near-duplicate entries found in real lists. It
//! paginates, checks keys and signatures, and supports fault injection.

mod responses;

use crate::clock;
use crate::decimal::MILLI;
use crate::error::lock;
use crate::kind::FeedKind;
use crate::trace::Measure;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use responses::FakeRequest;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tidegate_domain::{FeedValue, MilliRps, Millis, Wall};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// A failure to inject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// 429, with this many seconds in `Retry-After`.
    Throttled(u32),
    /// 500, with the request's headers in the body, as a careless gateway does.
    ServerError,
    /// Never responds.
    Slow,
    /// The connection ends in the middle of the body.
    Truncated,
    /// 200 with a web page.
    Html,
    /// The provider's clock is this many milliseconds ahead (behind, if negative).
    Skew(i64),
    /// Every value is 0.
    Zero,
    /// Every value is 10% higher, with the timestamp of the last good response.
    Revised,
    /// A cache repeats the values from when this was set, with every date older by this much.
    Frozen(Millis),
    /// Like `Frozen`, but the `Date` header keeps advancing.
    Stuck(Millis),
    /// Every page names a next one.
    Endless,
    /// A body of 33 MiB.
    Huge,
    /// 307 to this URL.
    Redirect(String),
    /// The first text is replaced by the second in every body: another currency, unit or host.
    Edited(String, String),
}

/// Values by measure and the provider's name for the subject, in fixed point.
type FakeValues = BTreeMap<(Measure, String), i128>;

#[derive(Debug, Default)]
struct FakeState {
    values: FakeValues,
    /// Deadlines, by endpoint.
    notices: BTreeMap<String, Wall>,
    /// Each failure, when it began, and the values at that time.
    failures: BTreeMap<FeedKind, (Failure, Wall, FakeValues)>,
    /// When each kind last responded without a failure.
    last_good: BTreeMap<FeedKind, Wall>,
    requests: BTreeMap<FeedKind, u64>,
    /// How often the keys have been rotated.
    rotations: u32,
}

/// The running fake server. Dropping it stops it.
#[derive(Debug)]
pub struct FakeFeeds {
    origin: String,
    state: Arc<Mutex<FakeState>>,
    _task: JoinSet<()>,
}

/// The fake's name for a region or grid: the region name without its provider.
fn provider_name(region: &str) -> &str {
    region.rsplit('/').next().unwrap_or(region)
}

impl FakeFeeds {
    /// Listens on a free port, with no values set.
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let origin = format!("http://{}", listener.local_addr()?);
        let state = Arc::<Mutex<FakeState>>::default();
        let mut task = JoinSet::new();
        let shared = state.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let state = shared.clone();
                let service = hyper::service::service_fn(move |request| serve(state.clone(), request));
                let stream = hyper_util::rt::TokioIo::new(stream);
                connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { origin, state, _task: task })
    }

    /// The `url` of a feed of this kind.
    #[must_use]
    pub fn url(&self, kind: FeedKind) -> String {
        format!("{}/{}", self.origin, kind.as_str())
    }

    /// The `url` of one endpoint's metadata service.
    #[must_use]
    pub fn notices_url(&self, kind: FeedKind, endpoint: &str) -> String {
        format!("{}/{endpoint}/~", self.url(kind))
    }

    /// Sets a value for a region such as `azure/westeurope`.
    pub fn set(&self, region: &str, signal: FeedValue) {
        let (measure, value) = Measure::of(signal);
        lock(&self.state).values.insert((measure, provider_name(region).into()), value);
    }

    /// Sets the demand of `service/class@group`.
    pub fn set_demand(&self, subject: &str, load: MilliRps) {
        lock(&self.state).values.insert((Measure::Demand, subject.into()), i128::from(load.0) * MILLI);
    }

    /// Issues an eviction notice for an endpoint's instance, with the deadline `notice` from now. It is never withdrawn.
    pub fn evict(&self, endpoint: &str, notice: Millis) {
        lock(&self.state).notices.insert(endpoint.into(), clock::now() + notice);
    }

    /// Makes every response of a kind fail until [`clear_failure`](Self::clear_failure).
    pub fn fail(&self, kind: FeedKind, failure: Failure) {
        let state = &mut *lock(&self.state);
        state.failures.insert(kind, (failure, clock::now(), state.values.clone()));
    }

    pub fn clear_failure(&self, kind: FeedKind) {
        lock(&self.state).failures.remove(&kind);
    }

    /// How many requests a kind has had.
    #[must_use]
    pub fn requests(&self, kind: FeedKind) -> u64 {
        lock(&self.state).requests.get(&kind).copied().unwrap_or(0)
    }

    /// Revokes every key and token; [`write_keys`](Self::write_keys) hands out the new ones.
    pub fn rotate_keys(&self) {
        lock(&self.state).rotations += 1;
    }

    /// Writes `KIND.key` for each kind that needs one. Every key contains the text `fake-secret`.
    pub fn write_keys(&self, directory: &Path) -> io::Result<()> {
        const AWS_PROFILE: &str = "[default]\naws_access_key_id = FAKE";
        let key = lock(&self.state).key();
        for kind in FeedKind::REMOTE.into_iter().filter(|kind| kind.takes_key()) {
            let text = match kind {
                FeedKind::AwsSpot | FeedKind::AwsOnDemand => {
                    format!("{AWS_PROFILE}\naws_secret_access_key = {key}\naws_session_token = {key}=")
                }
                FeedKind::WattTime => format!("fake:{key}"),
                _ => key.clone(),
            };
            let path = directory.join(format!("{}.key", kind.as_str()));
            let mut file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
            writeln!(file, "{text}")?;
        }
        Ok(())
    }

    /// Writes the keys and a `signals.yaml` that points here, and returns its path. Subjects are regions, endpoints or
    /// `service/class@group`, depending on the kind. `every` and `fresh_for` must be at least 200 ms.
    pub fn write_settings(
        &self,
        directory: &Path,
        feeds: &[(FeedKind, &[&str])],
        every: Millis,
        fresh_for: Millis,
    ) -> io::Result<PathBuf> {
        self.write_keys(directory)?;
        let mut text = String::from("apiVersion: tidegate/v1\nkind: Signals\nname: fake\nspec:\n  feeds:\n");
        for &(kind, subjects) in feeds {
            text += &format!("    - kind: {}\n      url: {}\n", kind.as_str(), self.url(kind));
            if kind.takes_key() {
                text += &format!("      keyFile: {}.key\n", kind.as_str());
            }
            text += &format!("      every: {}ms\n      freshFor: {}ms\n", every.0, fresh_for.0);
            text += "      timeout: 5s\n      requestsPerMinute: 60000\n      subjects:\n";
            for subject in subjects {
                text += &format!("        - {{ {} }}\n", self.subject(kind, subject));
            }
        }
        let path = directory.join("signals.yaml");
        std::fs::write(&path, text)?;
        Ok(path)
    }

    fn subject(&self, kind: FeedKind, name: &str) -> String {
        match kind {
            FeedKind::AwsSpot | FeedKind::AwsOnDemand => format!("region: {name}, machine: m5.large"),
            FeedKind::File => format!("region: {name}"),
            FeedKind::AzurePrices => format!("region: {name}, machine: Standard_D2s_v5"),
            FeedKind::GcpPrices => format!("region: {name}, sku: N2 Instance, cores: 2, gib: 8"),
            FeedKind::ElectricityMaps | FeedKind::WattTime => format!("region: {name}, grid: {}", provider_name(name)),
            FeedKind::AwsNotices | FeedKind::AzureNotices | FeedKind::GcpNotices => {
                format!("endpoint: '{name}', url: '{}'", self.notices_url(kind, name))
            }
            FeedKind::PrometheusAvailability => {
                format!("region: {name}, query: 'spot{{of=\"{}\"}}'", provider_name(name))
            }
            FeedKind::PrometheusDemand => {
                let (class, group) = name.split_once('@').unwrap_or((name, ""));
                format!("class: {class}, group: {group}, query: 'demand{{of=\"{name}\"}}'")
            }
        }
    }
}

fn http_date(at: Wall) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis((at - Wall(0)).0))
}

/// Snapshot of the fake's state for one request.
struct RequestSnapshot {
    failure: Option<Failure>,
    values: FakeValues,
    /// Deadlines by the clock of `date`.
    notices: BTreeMap<String, Wall>,
    key: String,
    /// The time that signatures are checked against.
    clock: Wall,
    /// The response's `Date`.
    date: Wall,
    /// Timestamp of the values in the response.
    values_at: Wall,
}

impl FakeState {
    fn key(&self) -> String {
        format!("fake-secret-{}", self.rotations)
    }

    fn snapshot(&mut self, kind: FeedKind) -> RequestSnapshot {
        *self.requests.entry(kind).or_default() += 1;
        let now = clock::now();
        let mut values = self.values.clone();
        let mut notices = self.notices.clone();
        let mut clock = now;
        let mut date = now;
        let mut values_at = now;
        match self.failures.get(&kind) {
            None => drop(self.last_good.insert(kind, now)),
            Some((Failure::Skew(ahead), ..)) => {
                clock = Wall(now.0 + ahead);
                date = clock;
                values_at = clock;
            }
            Some((Failure::Zero, ..)) => values.values_mut().for_each(|value| *value = 0),
            Some((Failure::Revised, since, _)) => {
                values.values_mut().for_each(|value| *value += *value / 10);
                values_at = *self.last_good.get(&kind).unwrap_or(since);
            }
            Some((failure @ (Failure::Frozen(age) | Failure::Stuck(age)), since, frozen_values)) => {
                values.clone_from(frozen_values);
                values_at = Wall(since.0.saturating_sub_unsigned(age.0));
                date = if matches!(failure, Failure::Frozen(_)) { values_at } else { now };
            }
            Some(_) => {}
        }
        notices.values_mut().for_each(|deadline| deadline.0 += date.0 - now.0);
        let failure = self.failures.get(&kind).map(|(failure, ..)| failure.clone());
        RequestSnapshot { failure, values, notices, key: self.key(), clock, date, values_at }
    }
}

type Served = Response<http_body_util::combinators::BoxBody<Bytes, std::convert::Infallible>>;

async fn serve(state: Arc<Mutex<FakeState>>, request: Request<Incoming>) -> io::Result<Served> {
    let (head, body) = request.into_parts();
    let request = FakeRequest::new(head, body.collect().await.map_err(io::Error::other)?.to_bytes());
    let request = request.ok_or_else(|| io::Error::other("no such kind"))?;
    let snapshot = lock(&state).snapshot(request.kind);
    let (mut status, mut body) = responses::answer(&request, &snapshot);
    let mut response = Response::builder().header("date", http_date(snapshot.date));
    match &snapshot.failure {
        Some(Failure::Throttled(seconds)) => {
            status = 429;
            body = "Too Many Requests".into();
            response = response.header("retry-after", *seconds);
        }
        Some(Failure::ServerError) => {
            status = 500;
            body = format!("{:?}", request.head.headers);
        }
        Some(Failure::Slow) => std::future::pending().await,
        Some(Failure::Html) => {
            status = 200;
            body = "<!DOCTYPE html><html><body>Please sign in</body></html>".into();
        }
        Some(Failure::Huge) => body += &" ".repeat(33 << 20),
        Some(Failure::Redirect(to)) => {
            status = 307;
            response = response.header("location", to);
        }
        Some(Failure::Edited(old, new)) => body = body.replace(old, new),
        _ => {}
    }
    response = response.status(status).header("content-length", body.len());
    let mut body = Bytes::from(body);
    if snapshot.failure != Some(Failure::Truncated) {
        return response.body(Full::new(body).boxed()).map_err(io::Error::other);
    }
    body.truncate(body.len() / 2);
    // Mapping the body hides its length from hyper, which would otherwise reject a wrong Content-Length.
    let half = Full::new(body).map_frame(|frame| frame);
    // When a body ends early, hyper drops what it has not sent. It sends the half while the body waits.
    let paused = half.with_trailers(async {
        tokio::task::yield_now().await;
        None
    });
    response.header("connection", "close").body(paused.boxed()).map_err(io::Error::other)
}
