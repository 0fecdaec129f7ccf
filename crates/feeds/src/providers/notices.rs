//! Eviction notices from instance metadata services. A deadline is compared with the response's own `Date`, so clock
//! skew cannot hide a notice. An unparsable deadline means now.

use super::{PollResult, ProviderClient};
use crate::decimal::ONE;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::kind::FeedKind;
use crate::settings::Feed;
use crate::trace::Measure;
use crate::validate::{NOTICE_MAX, ProviderValue, ValueTime};
use crate::{clock, secret};
use reqwest::{Method, Url};
use serde::Deserialize;
use std::time::Duration;
use tidegate_domain::{Millis, Wall};

/// Azure enables Scheduled Events on the first request, which can take two minutes.
const AZURE_FIRST_TIMEOUT: Duration = Duration::from_secs(130);
/// An AWS notice that is overdue by more than this was not carried out.
const AWS_OVERDUE_MAX: Millis = Millis(600_000);
/// The same for Azure, whose date is only the earliest start.
const AZURE_OVERDUE_MAX: Millis = Millis::HOUR;
/// How long Google holds a request while nothing changes.
const LONG_POLL: Duration = Duration::from_secs(10);

/// State carried between polls of one metadata service.
#[derive(Debug, Default)]
pub(super) struct NoticeState {
    /// Whether the last successful poll had a notice; `None` before the first.
    had_notice: Option<bool>,
    /// The ETag of Google's `FALSE` (not preempted), while that is the latest answer.
    etag: Option<String>,
}

impl ProviderClient {
    /// Whether the next poll waits at the provider. A pause before it would be a gap in which a notice is not seen.
    pub(crate) fn is_long_polling(&self) -> bool {
        self.notices.etag.is_some()
    }
}

/// The time left until the eviction, if there is a notice.
type NoticeResult = Result<Option<Millis>, FeedError>;

/// Polls the metadata service at `base`. A notice that has disappeared gives one withdrawal.
pub(super) async fn poll(client: &mut ProviderClient, feed: &Feed, base: &Url) -> PollResult {
    let left = match feed.kind {
        FeedKind::AwsNotices => aws(client, base).await?,
        FeedKind::AzureNotices => azure(client, feed, base).await?,
        _ => gcp(client, feed, base).await?,
    };
    let had_notice = client.notices.had_notice == Some(true);
    client.notices.had_notice = Some(left.is_some());
    let when = match left {
        Some(left) => ValueTime::DueIn(left),
        None if had_notice => ValueTime::Withdrawn,
        None => return Ok(Vec::new()),
    };
    Ok(vec![ProviderValue { measure: Measure::Eviction, value: ONE, when }])
}

/// Replaces hints about keys and settings: a metadata service has no key, and a watcher has no settings file.
pub(crate) fn with_metadata_hint(kind: FeedKind, error: FeedError) -> FeedError {
    let fix = match (error.cause, kind) {
        _ if !kind.is_notices() => return error,
        (FeedErrorKind::Key, FeedKind::AwsNotices) if error.what.contains("401") => {
            "the next poll uses a new session token"
        }
        (FeedErrorKind::Key, FeedKind::AwsNotices) => {
            "turn the metadata service on with `aws ec2 modify-instance-metadata-options --http-endpoint enabled`, \
             and reach it without a proxy"
        }
        (FeedErrorKind::Slow, FeedKind::AwsNotices) => {
            "check the instance's firewall; in a container, set the instance's `HttpPutResponseHopLimit` to 2"
        }
        (FeedErrorKind::Key | FeedErrorKind::Refused, _) => {
            "check that the instance is in this cloud, and that no proxy or metadata filter is in the way"
        }
        (FeedErrorKind::Slow | FeedErrorKind::Unreachable, _) => {
            "check that the instance is in this cloud, and that its firewall allows the metadata address"
        }
        (FeedErrorKind::Throttled, _) => "if it persists, look for other programs that poll the metadata service",
        (FeedErrorKind::Frozen, _) => "check the instance's clock, and that no cache is in the way",
        _ => return error,
    };
    FeedError { fix: fix.to_owned(), ..error }
}

/// The time until `deadline`. Fails if it passed more than `overdue_max` ago, since the instance is still running.
fn left(deadline: Option<Wall>, response: &ProviderResponse, overdue_max: Millis) -> Result<Millis, FeedError> {
    let Some(deadline) = deadline else { return Ok(Millis(0)) };
    let now = response.date.unwrap_or(response.received_at);
    if now - deadline > overdue_max {
        let what = format!("the notice is stale: it was due at {}", clock::iso(deadline));
        return Err(FeedErrorKind::Implausible
            .error(what, "it is ignored; if it stays, stop and start or replace the instance"));
    }
    Ok(deadline - now)
}

/// Validates a token or instance name. It is cached, so a bad value would persist.
fn validated_text(response: &ProviderResponse) -> Result<String, FeedError> {
    let text = response.text();
    let plain = (1..=1024).contains(&text.len()) && !text.contains(|c: char| c.is_control() || "<{".contains(c));
    if plain { Ok(text.to_owned()) } else { Err(malformed("the response is not in the documented format")) }
}

#[derive(Deserialize)]
struct Action {
    action: String,
    time: String,
}

/// IMDSv2, `spot/instance-action`: 404 until two minutes before the end.
async fn aws(client: &mut ProviderClient, base: &Url) -> NoticeResult {
    let http = client.http();
    let login = async {
        let request = http.request(Method::PUT, join_url(base, "latest/api/token", &[])).await;
        let request = request.header("x-aws-ec2-metadata-token-ttl-seconds", "21600");
        validated_text(&http.send(request).await?.ensure_success()?)
    };
    let token = secret::header(&client.provider.token(login).await?)?;
    let request = client.get(join_url(base, "latest/meta-data/spot/instance-action", &[])).await;
    let response = client.send(request.header("x-aws-ec2-metadata-token", token)).await?;
    if response.status == 404 {
        return Ok(None);
    }
    let response = response.ensure_success()?;
    let Action { action, time } = response.json()?;
    match action.as_str() {
        "terminate" | "stop" | "hibernate" => left(clock::from_iso(&time), &response, AWS_OVERDUE_MAX).map(Some),
        _ => Err(malformed("the response's action is not terminate, stop or hibernate")),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Scheduled {
    events: Vec<Event>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    event_type: String,
    resources: Vec<String>,
    /// Empty once it has started.
    not_before: Option<String>,
}

/// Scheduled Events (2020-07-01). Events cover all instances of a set, so the instance's name is fetched to filter
/// them. Events are never approved, since that would bring them forward.
async fn azure(client: &mut ProviderClient, feed: &Feed, base: &Url) -> NoticeResult {
    let timeout = feed.access.timeout;
    let is_first_poll = client.notices.had_notice.is_none();
    let events_timeout = if is_first_poll { timeout.max(AZURE_FIRST_TIMEOUT) } else { timeout };
    let name_timeout = if timeout == feed.kind.defaults().timeout { events_timeout } else { timeout };
    let http = client.http();
    let fetch_name = async {
        let url =
            join_url(base, "metadata/instance/compute/name", &[("api-version", "2021-02-01"), ("format", "text")]);
        let request = http.request(Method::GET, url).await.header("metadata", "true").timeout(name_timeout);
        validated_text(&http.send(request).await?.ensure_success()?)
    };
    let name = client.provider.token(fetch_name).await?;
    let request = client.get(join_url(base, "metadata/scheduledevents", &[("api-version", "2020-07-01")])).await;
    let response = client.send(request.header("metadata", "true").timeout(events_timeout)).await;
    let response = response.inspect_err(|_| clear_cached_name(client))?.ensure_success()?;
    let Scheduled { events } = response.json()?;
    let due: Vec<_> = events
        .iter()
        .filter(|event| ["Preempt", "Terminate", "Reboot", "Redeploy"].contains(&event.event_type.as_str()))
        .filter(|event| event.resources.iter().any(|resource| resource.eq_ignore_ascii_case(&name)))
        .map(|event| left(event.not_before.as_deref().and_then(clock::from_http), &response, AZURE_OVERDUE_MAX))
        .collect();
    // Failing hardware is announced days ahead. Such an event counts only once it is as close as an eviction notice.
    let last = due.iter().flatten().copied().filter(|left| *left <= NOTICE_MAX).max();
    // A stale event must not hide a current one.
    if last.is_none()
        && let Some(error) = due.into_iter().find_map(Result::err)
    {
        return Err(error);
    }
    Ok(last)
}

/// Clears the cached name: after an outage, another instance may have the address.
fn clear_cached_name(client: &ProviderClient) {
    if let Ok(mut name) = client.provider.session.try_lock() {
        *name = None;
    }
}

/// `instance/preempted`: `TRUE` for at most 30 s, but the instance may power off at once. After a `FALSE`, the request
/// therefore waits at the server for a change.
async fn gcp(client: &mut ProviderClient, feed: &Feed, base: &Url) -> NoticeResult {
    let etag = client.notices.etag.take();
    let seconds = LONG_POLL.as_secs().to_string();
    let (query, wait) = match &etag {
        Some(etag) => (vec![("wait_for_change", "true"), ("last_etag", etag), ("timeout_sec", &seconds)], LONG_POLL),
        None => (Vec::new(), Duration::ZERO),
    };
    let request = client.get(join_url(base, "computeMetadata/v1/instance/preempted", &query)).await;
    let request = request.header("metadata-flavor", "Google").timeout(wait + feed.access.timeout);
    let response = client.send(request).await?.ensure_success()?;
    match response.text() {
        "TRUE" => Ok(Some(Millis(30_000))),
        "FALSE" => {
            client.notices.etag = response.etag;
            Ok(None)
        }
        _ => Err(malformed("the response is neither TRUE nor FALSE")),
    }
}
