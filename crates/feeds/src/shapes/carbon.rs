//! Electricity Maps v3 `carbon-intensity/latest` and WattTime v3 `forecast`.

use super::{Caller, Found, expect, moment, number};
use crate::http::below;
use crate::judge::{Said, When};
use crate::secret;
use crate::settings::Subject;
use crate::trace::Measure;
use crate::trouble::{Cause, Trouble};
use serde::Deserialize;
use serde_json::value::RawValue;
use tidegate_domain::CarbonMethod;

fn silent(subject: &Subject) -> Trouble {
    Cause::Missing.says(format!("there is no figure for {}", subject.theirs), "if it lasts, check `grid`")
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Latest {
    zone: String,
    carbon_intensity: Option<Box<RawValue>>,
    datetime: String,
    emission_factor_type: String,
}

pub(super) async fn electricity_maps(caller: &mut Caller, subject: &Subject, direct: bool) -> Found {
    let (factor, method) =
        if direct { ("direct", CarbonMethod::AverageDirect) } else { ("lifecycle", CarbonMethod::AverageLifecycle) };
    let url =
        below(&subject.url, "v3/carbon-intensity/latest", &[("zone", &subject.theirs), ("emissionFactorType", factor)]);
    let request = caller.get(url).await.header("auth-token", secret::header(&caller.http().key()?)?);
    let latest: Latest = caller.send(request).await?.good()?.json()?;
    // For an unknown zone, the API may respond with the caller's own zone.
    expect("zone", &latest.zone, &subject.theirs)?;
    expect("emissionFactorType", &latest.emission_factor_type, factor)?;
    let value = number(latest.carbon_intensity.ok_or_else(|| silent(subject))?.get(), "carbonIntensity")?;
    Ok(vec![Said { measure: Measure::Carbon(method), value, when: When::Of(moment(&latest.datetime, "datetime")?) }])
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

async fn login(caller: &Caller, subject: &Subject) -> Result<String, Trouble> {
    let key = caller.http().key()?;
    let (user, password) =
        key.split_once(':').ok_or_else(|| Cause::Key.says("`keyFile` has no colon", "write it as user:password"))?;
    let request = caller.get(below(&subject.url, "login", &[])).await.basic_auth(user, Some(password));
    Ok(caller.http().send(request).await?.good()?.json::<Login>()?.token)
}

/// The first point of a forecast is the present.
pub(super) async fn watttime(caller: &mut Caller, subject: &Subject) -> Found {
    let bearer = secret::header(&format!("Bearer {}", caller.provider.token(login(caller, subject)).await?))?;
    let query = [("region", subject.theirs.as_str()), ("signal_type", "co2_moer"), ("horizon_hours", "0")];
    let request = caller.get(below(&subject.url, "v3/forecast", &query)).await.header("authorization", bearer);
    let Forecast { data, meta } = caller.send(request).await?.good()?.json()?;
    expect("region", &meta.region, &subject.theirs)?;
    expect("signal_type", &meta.signal_type, "co2_moer")?;
    expect("units", &meta.units, "lbs_co2_per_mwh")?;
    let point = data.first().ok_or_else(|| silent(subject))?;
    // A pound is 453.59237 g by definition.
    let value = number(point.value.get(), "value")?.saturating_mul(45_359_237) / 100_000_000;
    let when = When::Of(moment(&point.point_time, "point_time")?);
    Ok(vec![Said { measure: Measure::Carbon(CarbonMethod::Marginal), value, when }])
}
