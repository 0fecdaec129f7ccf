//! Electricity Maps v3 `carbon-intensity/latest` and WattTime v3 `forecast`.

use super::{PollResult, ProviderClient, expect, number, timestamp};
use crate::error::{FeedError, FeedErrorKind};
use crate::http::join_url;
use crate::secret;
use crate::settings::FeedSubject;
use crate::trace::Measure;
use crate::validate::{ProviderValue, ValueTime};
use serde::Deserialize;
use serde_json::value::RawValue;
use tidegate_domain::CarbonMethod;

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
}

pub(super) async fn electricity_maps(client: &mut ProviderClient, subject: &FeedSubject, direct: bool) -> PollResult {
    let (factor, method) =
        if direct { ("direct", CarbonMethod::AverageDirect) } else { ("lifecycle", CarbonMethod::AverageLifecycle) };
    let query = [("zone", subject.provider_key.as_str()), ("emissionFactorType", factor)];
    let url = join_url(&subject.url, "v3/carbon-intensity/latest", &query);
    let request = client.get(url).await.header("auth-token", secret::header(&client.http().key()?)?);
    let latest: Latest = client.send(request).await?.ensure_success()?.json()?;
    // For an unknown zone, the API may respond with the caller's own zone.
    expect("zone", &latest.zone, &subject.provider_key)?;
    expect("emissionFactorType", &latest.emission_factor_type, factor)?;
    let value = number(latest.carbon_intensity.ok_or_else(|| no_value(subject))?.get(), "carbonIntensity")?;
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
    let key = client.http().key()?;
    let (user, password) = key
        .split_once(':')
        .ok_or_else(|| FeedErrorKind::Key.error("`keyFile` has no colon", "write it as user:password"))?;
    let request = client.get(join_url(&subject.url, "login", &[])).await.basic_auth(user, Some(password));
    Ok(client.http().send(request).await?.ensure_success()?.json::<Login>()?.token)
}

/// The first point of a forecast is the present.
pub(super) async fn watttime(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let bearer = secret::header(&format!("Bearer {}", client.provider.token(login(client, subject)).await?))?;
    let query = [("region", subject.provider_key.as_str()), ("signal_type", "co2_moer"), ("horizon_hours", "0")];
    let request = client.get(join_url(&subject.url, "v3/forecast", &query)).await.header("authorization", bearer);
    let Forecast { data, meta } = client.send(request).await?.ensure_success()?.json()?;
    expect("region", &meta.region, &subject.provider_key)?;
    expect("signal_type", &meta.signal_type, "co2_moer")?;
    expect("units", &meta.units, "lbs_co2_per_mwh")?;
    let point = data.first().ok_or_else(|| no_value(subject))?;
    // A pound is 453.59237 g by definition.
    let value = number(point.value.get(), "value")?.saturating_mul(45_359_237) / 100_000_000;
    let when = ValueTime::MeasuredAt(timestamp(&point.point_time, "point_time")?);
    Ok(vec![ProviderValue { measure: Measure::Carbon(CarbonMethod::Marginal), value, when }])
}
