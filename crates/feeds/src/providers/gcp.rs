//! Cloud Billing Catalog v1, `services.skus.list`. An instance's price is the sum of its per-core and per-GiB prices.

use super::{
    PAGES_MAX, PollResult, ProviderClient, expect, listed, number, single_price, too_many_pages, with_key_hint,
};
use crate::clock;
use crate::credentials::google;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::join_url;
use crate::settings::FeedSubject;
use serde::Deserialize;
use tidegate_domain::{Millis, Wall};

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
    effective_time: String,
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
        if !self.service_regions.contains(&subject.provider_key) {
            return None;
        }
        let plain = self.description.trim_start_matches("Spot ").trim_start_matches("Preemptible ");
        plain.strip_prefix(&subject.machine)
    }

    /// `OnDemand`, `Preemptible` or a commitment. The description wins if it names a spot instance.
    fn usage(&self) -> &str {
        let is_spot = ["Spot ", "Preemptible "].iter().any(|prefix| self.description.starts_with(prefix));
        if is_spot { "Preemptible" } else { &self.category.usage_type }
    }

    /// The price at `now` of the first tier that is not free. Later tiers are volume discounts.
    fn price(&self, units: &[&str], now: Wall) -> Result<i128, FeedError> {
        let no_rate = || malformed("a SKU has no current rate");
        let has_begun = |pricing: &&Pricing| clock::from_iso(&pricing.effective_time).is_none_or(|time| time <= now);
        // The list is in chronological order.
        let expression = &self.pricing_info.iter().rfind(has_begun).ok_or_else(no_rate)?.pricing_expression;
        if !units.contains(&expression.usage_unit.as_str()) {
            expect("usageUnit", &expression.usage_unit, units[0])?;
        }
        let mut price: Option<i128> = None;
        for Rate { unit_price: money } in &expression.tiered_rates {
            expect("currencyCode", &money.currency_code, "USD")?;
            let whole = number(money.units.as_deref().unwrap_or("0"), "units")?;
            let tier_price = whole.saturating_add(i128::from(money.nanos) * 1000);
            if matches!(price, None | Some(0)) {
                price = Some(tier_price);
            }
        }
        price.ok_or_else(no_rate)
    }
}

pub(super) async fn prices(
    client: &mut ProviderClient,
    subjects: &[FeedSubject],
) -> Result<Vec<PollResult>, FeedError> {
    let mut token = String::new();
    let mut skus = Vec::new();
    let authentication = google::headers(client.http(), &client.provider.sdk).await?;
    for _ in 0..PAGES_MAX {
        let url =
            join_url(&subjects[0].url, SKUS, &[("currencyCode", "USD"), ("pageSize", "5000"), ("pageToken", &token)]);
        let request = client.get(url).await.headers(authentication.clone());
        let fix = "check the credentials, and that the Cloud Billing API is enabled in their project";
        let response = client.send(request).await?.ensure_success().map_err(|error| with_key_hint(error, fix))?;
        // `Date` has whole seconds, and `effectiveTime` may be the time of the request. Without a margin, such a price
        // would seem to begin in the future.
        let now = response.date.unwrap_or(response.received_at) + Millis(60_000);
        // Parse off the async threads, which also serve edges: a page is megabytes.
        let page = tokio::task::spawn_blocking(move || response.json::<Page>());
        let page = page.await.map_err(|_| malformed("parsing the response was interrupted"))??;
        let is_wanted = |sku: &Sku| subjects.iter().any(|subject| sku.description_suffix(subject).is_some());
        skus.extend(page.skus.into_iter().filter(is_wanted));
        token = page.next_page_token;
        if token.is_empty() {
            let price = |subject, usage| instance_price(&skus, subject, usage, now);
            let both = |subject| listed(subject, price(subject, "OnDemand")?, price(subject, "Preemptible")?);
            return Ok(subjects.iter().map(both).collect());
        }
    }
    Err(too_many_pages())
}

fn instance_price(skus: &[Sku], subject: &FeedSubject, usage: &str, now: Wall) -> Result<Option<i128>, FeedError> {
    let rate = |part: &str, units: &[&str]| {
        let is_part = |suffix: &str| suffix.to_ascii_lowercase().starts_with(part);
        let matching =
            || skus.iter().filter(|sku| sku.usage() == usage && sku.description_suffix(subject).is_some_and(is_part));
        // A region's own SKU overrides that of its continent.
        let narrowest = matching().map(|sku| sku.service_regions.len()).min();
        let prices =
            matching().filter(|sku| Some(sku.service_regions.len()) == narrowest).map(|sku| sku.price(units, now));
        single_price(prices.collect::<Result<Vec<_>, _>>()?)
    };
    // Both are in thousandths.
    let [cores, gib] = subject.size.map(i128::from);
    // Some series label the same memory unit as GB.
    match (rate(" core running in ", &["h"])?, rate(" ram running in ", &["GiBy.h", "GBy.h"])?) {
        (None, None) => Ok(None),
        // A part at $0 would make the sum look like a bargain. Report $0, so that validation rejects it.
        (Some(core), Some(ram)) if core <= 0 || ram <= 0 => Ok(Some(0)),
        (Some(core), Some(ram)) => Ok(Some(core.saturating_mul(cores).saturating_add(ram.saturating_mul(gib)) / 1000)),
        _ => Err(FeedErrorKind::Missing.error(format!("only one of Core and Ram is listed as {usage}"), "check `sku`")),
    }
}
