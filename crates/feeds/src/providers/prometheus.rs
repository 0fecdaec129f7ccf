//! Prometheus's HTTP API v1, `query`.

use super::{PollResult, ProviderClient};
use crate::decimal;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::settings::FeedSubject;
use crate::trace::Measure;
use crate::validate::{ProviderValue, ValueTime};
use reqwest::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tidegate_domain::Wall;

/// Stops Thanos from returning partial results when some stores are unreachable. Other servers ignore it.
pub(crate) const NO_PARTIAL_RESPONSE: (&str, &str) = ("partial_response", "false");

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

pub(crate) fn result<'a, T: Deserialize<'a>>(response: &'a ProviderResponse) -> Result<T, FeedError> {
    Ok(response.json::<Envelope<T>>()?.data.result)
}

pub(crate) fn result_type(response: &ProviderResponse) -> Result<String, FeedError> {
    Ok(response.json::<Envelope<IgnoredAny>>()?.data.result_type)
}

pub(super) async fn instant(client: &mut ProviderClient, subject: &FeedSubject, measure: Measure) -> PollResult {
    let url = join_url(&subject.url, "api/v1/query", &[("query", &subject.provider_key), NO_PARTIAL_RESPONSE]);
    let request = client.http().prometheus(Method::GET, url).await?;
    let response = client.send(request).await?.ensure_success()?;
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
