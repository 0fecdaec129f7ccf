//! Prometheus's HTTP API v1, `query`.

use super::{PollResult, ProviderClient};
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::settings::FeedSubject;
use crate::trace::Measure;
use crate::validate::{ProviderValue, ValueTime};
use crate::{decimal, secret};
use reqwest::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tidegate_domain::Wall;

/// Stops Thanos from returning partial results when some stores are unreachable. Other servers ignore it.
pub(crate) const NO_PARTIAL_RESPONSE: (&str, &str) = ("partial_response", "false");
pub(crate) const QUERY_HINT: &str = "correct the query";

/// The fields around a query's result.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Outcome {
    error: Option<String>,
    warnings: Option<Vec<String>>,
    /// Set by VictoriaMetrics instead of a warning.
    is_partial: bool,
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: Data<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Data<T> {
    result_type: String,
    result: T,
}

/// A timestamp in seconds, and a value.
#[derive(Deserialize)]
pub(crate) struct Sample(Box<RawValue>, pub(crate) String);

impl Sample {
    pub(crate) fn at(&self) -> Result<Wall, FeedError> {
        let ms = decimal::parse(self.0.get()).and_then(|seconds| i64::try_from(seconds / decimal::MILLI).ok());
        ms.map(Wall).ok_or_else(|| malformed("a sample in the response has no timestamp"))
    }
}

#[derive(Deserialize)]
struct Series {
    value: Sample,
}

/// Like [`ProviderResponse::ensure_success`], but the error quotes the server's message without `key`.
pub(crate) fn ensure_accepted(response: ProviderResponse, key: &str) -> Result<ProviderResponse, FeedError> {
    if response.status.is_success() {
        return response.ensure_success();
    }
    let status = response.status;
    let text = response.text();
    // Remote write and the tenant checks of Cortex and Mimir respond in plain text.
    let is_plain = status.is_client_error() && !text.is_empty() && !text.starts_with(['<', '{']);
    let json_message = response.json::<Outcome>().ok().and_then(|outcome| outcome.error);
    let plain_message = is_plain.then(|| text.to_owned());
    let message = json_message.or(plain_message);
    response.ensure_success().map_err(|error| {
        let Some(message) = message else { return error };
        let what = format!("{} ({})", error.what, secret::redact(&message, key));
        match status.as_u16() {
            400 | 422 => FeedErrorKind::Refused.error(what, QUERY_HINT),
            401 if message.contains("no org id") => FeedErrorKind::Key.error(what, "set `tenant`"),
            _ => FeedError { what, ..error },
        }
    })
}

/// Accepts only a complete query result. A store that cannot be reached gives status 200, a warning and a smaller sum.
pub(crate) fn ensure_complete(response: ProviderResponse, key: &str) -> Result<ProviderResponse, FeedError> {
    let response = ensure_accepted(response, key)?;
    let Outcome { error, warnings, is_partial } = response.json()?;
    if let Some(error) = error.filter(|error| !error.is_empty()) {
        return Err(
            FeedErrorKind::Refused.error(format!("the query failed ({})", secret::redact(&error, key)), QUERY_HINT)
        );
    }
    // Thanos lists remarks on style, such as a counter's name, among the warnings.
    let warning = warnings.into_iter().flatten().find(|warning| !warning.starts_with("PromQL info:"));
    match warning.or(is_partial.then(|| "isPartial is set".to_owned())) {
        None => Ok(response),
        Some(warning) => {
            let what = format!("the result may be partial ({})", secret::redact(&warning, key));
            Err(FeedErrorKind::Partial.error(what, "repair the store or the query that the warning names"))
        }
    }
}

pub(crate) fn result<'a, T: Deserialize<'a>>(response: &'a ProviderResponse) -> Result<T, FeedError> {
    Ok(response.json::<Envelope<T>>()?.data.result)
}

pub(crate) fn result_type(response: &ProviderResponse) -> Result<String, FeedError> {
    Ok(response.json::<Envelope<IgnoredAny>>()?.data.result_type)
}

pub(super) async fn instant(client: &mut ProviderClient, subject: &FeedSubject, measure: Measure) -> PollResult {
    let url = join_url(&subject.url, "api/v1/query", &[("query", &subject.provider_key), NO_PARTIAL_RESPONSE]);
    let (request, key) = client.http().prometheus(Method::GET, url).await?;
    let response = ensure_complete(client.send(request).await?, &key)?;
    let samples = match result_type(&response)?.as_str() {
        "scalar" => vec![result::<Sample>(&response)?],
        "vector" => result::<Vec<Series>>(&response)?.into_iter().map(|series| series.value).collect(),
        _ => {
            let fix = "make it return a number, for example with sum(rate(…))";
            return Err(FeedErrorKind::Missing.error("the query returns a range or a string", fix));
        }
    };
    // An empty result is not zero: a failed scrape must not remove demand.
    let [sample] = &samples[..] else {
        let what = format!("the query returns {} series instead of one", samples.len());
        return Err(FeedErrorKind::Missing.error(what, "check its labels, and wrap it in sum(…)"));
    };
    let value = decimal::parse(&sample.1).ok_or_else(|| {
        FeedErrorKind::Implausible.error("the query returns NaN or infinity", "look for a division by zero")
    })?;
    Ok(vec![ProviderValue { measure, value, when: ValueTime::MeasuredAt(sample.at()?) }])
}
