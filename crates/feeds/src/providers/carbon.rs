//! Electricity Maps v4 `carbon-intensity/latest` and WattTime v3 `forecast`.

use super::{PollResult, ProviderClient, expect, number, timestamp, with_key_hint};
use crate::error::{FeedError, FeedErrorKind};
use crate::http::join_url;
use crate::secret;
use crate::settings::FeedSubject;
use crate::trace::Measure;
use crate::validate::{ProviderValue, ValueTime};
use serde::Deserialize;
use serde_json::value::RawValue;
use tidegate_domain::CarbonMethod;

const KEY_HINT: &str = "check the key in `keyFile`, and that its plan covers this `grid`: a free key covers one";

fn no_value(subject: &FeedSubject) -> FeedError {
    FeedErrorKind::Missing
        .error(format!("there is no value for {}", subject.provider_key), "if it persists, check `grid`")
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Latest {
    zone: String,
    carbon_intensity: Option<Box<RawValue>>,
    datetime: String,
    emission_factor_type: String,
    estimation_method: Option<String>,
    #[serde(rename = "_disclaimer")]
    disclaimer: Option<String>,
    unit: Option<String>,
    temporal_granularity: Option<String>,
    /// False for the intensity of production, which ignores imports.
    flow_traced: Option<bool>,
}

impl Latest {
    /// Checks that this is the real, current intensity of the subject's consumption.
    fn check(&self, subject: &FeedSubject, factor: &str) -> Result<(), FeedError> {
        let mut labels = self.estimation_method.iter().chain(&self.disclaimer);
        if labels.any(|text| text.to_ascii_lowercase().contains("sandbox")) {
            let what = "the key is a sandbox key, for which Electricity Maps returns made-up data";
            return Err(FeedErrorKind::Key.error(what, "put a production key in `keyFile`"));
        }
        // For an unknown zone, the API may respond with the caller's own zone.
        expect("zone", &self.zone, &subject.provider_key).map_err(|e| FeedError { fix: KEY_HINT.into(), ..e })?;
        expect("emissionFactorType", &self.emission_factor_type, factor)?;
        expect("flowTraced", &self.flow_traced.unwrap_or(true).to_string(), "true")?;
        expect("unit", self.unit.as_deref().unwrap_or("gCO2eq/kWh"), "gCO2eq/kWh")?;
        // Periods of minutes are accepted too, but none longer than an hour.
        let period = self.temporal_granularity.as_deref().filter(|period| !period.ends_with("_minutes"));
        expect("temporalGranularity", period.unwrap_or("hourly"), "hourly")
    }
}

pub(super) async fn electricity_maps(client: &mut ProviderClient, subject: &FeedSubject, direct: bool) -> PollResult {
    let factor = if direct { "direct" } else { "lifecycle" };
    let method = if direct { CarbonMethod::AverageDirect } else { CarbonMethod::AverageLifecycle };
    let query = [("zone", subject.provider_key.as_str()), ("emissionFactorType", factor)];
    let url = join_url(&subject.url, "v4/carbon-intensity/latest", &query);
    let request = client.get(url).await.header("auth-token", secret::header(&client.key().await?)?);
    let response = client.send(request).await?.ensure_success().map_err(|error| with_key_hint(error, KEY_HINT))?;
    let latest: Latest = response.json()?;
    latest.check(subject, factor)?;
    let intensity = latest.carbon_intensity.ok_or_else(|| no_value(subject))?;
    let value = number(intensity.get(), "carbonIntensity")?;
    let when = ValueTime::MeasuredAt(timestamp(&latest.datetime, "datetime")?);
    Ok(vec![ProviderValue { measure: Measure::Carbon(method), value, when }])
}

#[derive(Deserialize)]
struct Login {
    token: String,
}

#[derive(Deserialize)]
struct Forecast {
    data: Vec<Point>,
    meta: Meta,
}

#[derive(Deserialize)]
struct Point {
    point_time: String,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
struct Meta {
    region: String,
    signal_type: String,
    units: String,
}

async fn login(client: &ProviderClient, subject: &FeedSubject) -> Result<String, FeedError> {
    let key = client.key().await?;
    let (user, password) = key
        .split_once(':')
        .ok_or_else(|| FeedErrorKind::Key.error("`keyFile` has no colon", "write it as user:password"))?;
    let request = client.get(join_url(&subject.url, "login", &[])).await.basic_auth(user, Some(password));
    let response = client.http().send(request).await?.ensure_success()?;
    let Login { token } = response.json()?;
    Ok(token)
}

/// The earliest point of a forecast is the present.
pub(super) async fn watttime(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let token = client.provider.token(login(client, subject)).await?;
    let bearer = secret::header(&format!("Bearer {token}"))?;
    let query = [("region", subject.provider_key.as_str()), ("signal_type", "co2_moer"), ("horizon_hours", "0")];
    let request = client.get(join_url(&subject.url, "v3/forecast", &query)).await.header("authorization", bearer);
    let response = client.send(request).await?.ensure_success().map_err(|error| with_key_hint(error, KEY_HINT))?;
    let Forecast { data, meta } = response.json()?;
    expect("region", &meta.region, &subject.provider_key)?;
    expect("signal_type", &meta.signal_type, "co2_moer")?;
    expect("units", &meta.units, "lbs_co2_per_mwh")?;
    let dated = data.iter().map(|point| Ok((timestamp(&point.point_time, "point_time")?, point)));
    let earliest = dated.collect::<Result<Vec<_>, FeedError>>()?.into_iter().min_by_key(|(at, _)| *at);
    let (at, point) = earliest.ok_or_else(|| no_value(subject))?;
    // Converts pounds per MWh to grams per kWh. A pound is 453.59237 g by definition.
    let value = number(point.value.get(), "value")?.saturating_mul(45_359_237) / 100_000_000;
    let when = ValueTime::MeasuredAt(at);
    Ok(vec![ProviderValue { measure: Measure::Carbon(CarbonMethod::Marginal), value, when }])
}
