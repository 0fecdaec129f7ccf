//! Eviction notices from instance metadata services. A deadline is compared with the response's own `Date`, so clock
//! skew cannot hide a notice. An unparsable deadline means now.

use super::{PollResult, ProviderClient};
use crate::decimal::ONE;
use crate::error::{FeedError, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::trace::Measure;
use crate::validate::{NOTICE_MAX, ProviderValue, ValueTime};
use crate::{clock, secret};
use reqwest::{Method, Url};
use serde::Deserialize;
use tidegate_domain::{Millis, Wall};

fn notice(left: Millis) -> Vec<ProviderValue> {
    vec![ProviderValue { measure: Measure::Eviction, value: ONE, when: ValueTime::DueIn(left) }]
}

fn left(deadline: Option<Wall>, response: &ProviderResponse) -> Millis {
    deadline.map_or(Millis(0), |deadline| deadline - response.date.unwrap_or(response.received_at))
}

/// Validates a token or instance name. It is cached, so a bad value would persist.
fn validated_text(response: &ProviderResponse) -> Result<String, FeedError> {
    let text = response.text();
    let plain = (1..=1024).contains(&text.len()) && !text.contains(|c: char| c.is_control() || "<{".contains(c));
    plain.then(|| text.to_owned()).ok_or_else(|| malformed("the response is not in the documented format"))
}

#[derive(Deserialize)]
struct Action {
    action: String,
    time: String,
}

/// IMDSv2, `spot/instance-action`: 404 until two minutes before the end.
pub(super) async fn aws(client: &mut ProviderClient, base: &Url) -> PollResult {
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
        return Ok(Vec::new());
    }
    let response = response.ensure_success()?;
    let Action { action, time } = response.json()?;
    match action.as_str() {
        "terminate" | "stop" | "hibernate" => Ok(notice(left(clock::from_iso(&time), &response))),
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
pub(super) async fn azure(client: &mut ProviderClient, base: &Url) -> PollResult {
    let http = client.http();
    let fetch_name = async {
        let url =
            join_url(base, "metadata/instance/compute/name", &[("api-version", "2021-02-01"), ("format", "text")]);
        let request = http.request(Method::GET, url).await.header("metadata", "true");
        validated_text(&http.send(request).await?.ensure_success()?)
    };
    let name = client.provider.token(fetch_name).await?;
    let request = client.get(join_url(base, "metadata/scheduledevents", &[("api-version", "2020-07-01")])).await;
    let response = client.send(request.header("metadata", "true")).await;
    let response = response.inspect_err(|_| clear_cached_name(client))?.ensure_success()?;
    let last = (response.json::<Scheduled>()?.events.iter())
        .filter(|event| ["Preempt", "Terminate", "Reboot", "Redeploy"].contains(&event.event_type.as_str()))
        .filter(|event| event.resources.iter().any(|resource| resource.eq_ignore_ascii_case(&name)))
        .map(|event| left(event.not_before.as_deref().and_then(clock::from_http), &response))
        // Failing hardware is announced days ahead.
        .filter(|left| *left <= NOTICE_MAX)
        .max();
    Ok(last.map(notice).unwrap_or_default())
}

/// Clears the cached name: after an outage, another instance may have the address.
fn clear_cached_name(client: &ProviderClient) {
    if let Ok(mut name) = client.provider.session.try_lock() {
        *name = None;
    }
}

/// `instance/preempted`: `TRUE` for the last 30 s.
pub(super) async fn gcp(client: &mut ProviderClient, base: &Url) -> PollResult {
    let request = client.get(join_url(base, "computeMetadata/v1/instance/preempted", &[])).await;
    match client.send(request.header("metadata-flavor", "Google")).await?.ensure_success()?.text() {
        "TRUE" => Ok(notice(Millis(30_000))),
        "FALSE" => Ok(Vec::new()),
        _ => Err(malformed("the response is neither TRUE nor FALSE")),
    }
}
