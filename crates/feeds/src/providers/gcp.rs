//! Cloud Billing Catalog v1, `services.skus.list`. An instance's price is the sum of its per-core and per-GiB prices.

use super::{PAGES_MAX, PollResult, ProviderClient, expect, listed, number, too_many_pages};
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::join_url;
use crate::secret;
use crate::settings::FeedSubject;
use serde::Deserialize;

/// Path of the Compute Engine SKUs.
const SKUS: &str = "v1/services/6F81-5844-456A/skus";

// Protobuf JSON may omit zero and empty fields.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Page {
    skus: Vec<Sku>,
    next_page_token: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Sku {
    description: String,
    category: Category,
    service_regions: Vec<String>,
    pricing_info: Vec<Pricing>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Category {
    usage_type: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Pricing {
    pricing_expression: Expression,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Expression {
    usage_unit: String,
    tiered_rates: Vec<Rate>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Rate {
    unit_price: Money,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Money {
    currency_code: String,
    units: Option<String>,
    nanos: i32,
}

impl Sku {
    /// The rest of the description after the machine family, if this SKU belongs to the subject.
    fn description_suffix(&self, subject: &FeedSubject) -> Option<&str> {
        let plain = self.description.trim_start_matches("Spot ").trim_start_matches("Preemptible ");
        plain.strip_prefix(&subject.machine).filter(|_| self.service_regions.contains(&subject.provider_key))
    }

    /// Price of the last tier, since the first may be free.
    fn price(&self, unit: &str) -> Result<i128, FeedError> {
        let none = || malformed("a SKU has no rate");
        let expression = &self.pricing_info.last().ok_or_else(none)?.pricing_expression;
        let money = &expression.tiered_rates.last().ok_or_else(none)?.unit_price;
        expect("usageUnit", &expression.usage_unit, unit)?;
        expect("currencyCode", &money.currency_code, "USD")?;
        Ok(number(money.units.as_deref().unwrap_or("0"), "units")?.saturating_add(i128::from(money.nanos) * 1000))
    }
}

pub(super) async fn prices(
    client: &mut ProviderClient,
    subjects: &[FeedSubject],
) -> Result<Vec<PollResult>, FeedError> {
    let (mut token, mut skus) = (String::new(), Vec::new());
    for _ in 0..PAGES_MAX {
        let url =
            join_url(&subjects[0].url, SKUS, &[("currencyCode", "USD"), ("pageSize", "5000"), ("pageToken", &token)]);
        let request = client.get(url).await.header("x-goog-api-key", secret::header(&client.http().key()?)?);
        let response = client.send(request).await?.ensure_success()?;
        // Parse off the async threads, which also serve edges: a page is megabytes.
        let page = tokio::task::spawn_blocking(move || response.json::<Page>());
        let page = page.await.map_err(|_| malformed("parsing the response was interrupted"))??;
        let is_wanted = |sku: &Sku| subjects.iter().any(|subject| sku.description_suffix(subject).is_some());
        skus.extend(page.skus.into_iter().filter(is_wanted));
        token = page.next_page_token;
        if token.is_empty() {
            let price = |subject, usage| instance_price(&skus, subject, usage);
            let both = |subject| listed(subject, price(subject, "OnDemand")?, price(subject, "Preemptible")?);
            return Ok(subjects.iter().map(both).collect());
        }
    }
    Err(too_many_pages())
}

fn instance_price(skus: &[Sku], subject: &FeedSubject, usage: &str) -> Result<Option<i128>, FeedError> {
    let rate = |part: &str, unit| {
        let prices_part = |sku: &&Sku| sku.description_suffix(subject).is_some_and(|suffix| suffix.starts_with(part));
        let mut matching = skus.iter().filter(|sku| sku.category.usage_type == usage).filter(prices_part);
        matching.try_fold(None, |most: Option<i128>, sku| sku.price(unit).map(|price| most.max(Some(price))))
    };
    let [cores, gib] = subject.size.map(i128::from);
    // Some series label the same memory unit as GB.
    let ram = rate(" Ram running in ", "GiBy.h").or_else(|why| rate(" Ram running in ", "GBy.h").map_err(|_| why))?;
    match (rate(" Core running in ", "h")?, ram) {
        (None, None) => Ok(None),
        // One part at $0 must not hide in a sum that looks like a bargain.
        (Some(core), Some(ram)) if core <= 0 || ram <= 0 => Ok(Some(0)),
        (Some(core), Some(ram)) => Ok(Some(core.saturating_mul(cores).saturating_add(ram.saturating_mul(gib)) / 1000)),
        _ => Err(FeedErrorKind::Missing.error(format!("only one of Core and Ram is listed as {usage}"), "check `sku`")),
    }
}
