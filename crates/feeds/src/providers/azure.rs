//! Azure Retail Prices (2023-01-01-preview), for Linux.

use super::{PAGES_MAX, PollResult, ProviderClient, expect, listed, number, single_price, timestamp, too_many_pages};
use crate::error::{FeedError, malformed};
use crate::http::join_url;
use crate::settings::FeedSubject;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tidegate_domain::Wall;

/// Other products that share an instance type's name. Azure spells them with and without spaces.
const OTHER_PRODUCTS: [&str; 9] =
    ["windows", "cloudservices", "dedicatedhost", "redhat", "rhel", "suse", "sles", "sql", "ubuntu"];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    items: Vec<Item>,
    next_page_link: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    currency_code: String,
    retail_price: Box<RawValue>,
    unit_of_measure: String,
    arm_region_name: String,
    arm_sku_name: Option<String>,
    service_name: Option<String>,
    product_name: String,
    sku_name: String,
    meter_name: Option<String>,
    effective_start_date: String,
    effective_end_date: Option<String>,
    tier_minimum_units: Option<f64>,
    is_primary_meter_region: Option<bool>,
    r#type: String,
}

impl Item {
    fn matches(&self, subject: &FeedSubject) -> bool {
        let product = self.product_name.to_ascii_lowercase();
        let joined = product.replace(' ', "");
        self.arm_region_name == subject.provider_key
            && self.arm_sku_name.as_ref() == Some(&subject.machine)
            && self.service_name.as_ref().is_none_or(|name| name == "Virtual Machines")
            && self.r#type == "Consumption"
            && self.tier_minimum_units.is_none_or(|units| units == 0.0)
            && !OTHER_PRODUCTS.iter().any(|other| joined.contains(other))
            && !product.ends_with(" win")
            && !self.is_named(" Low Priority")
    }

    fn is_named(&self, offer: &str) -> bool {
        self.sku_name.contains(offer) || self.meter_name.as_ref().is_some_and(|name| name.contains(offer))
    }

    /// The start date, if the price is in effect at `now`.
    fn effective_since(&self, now: Wall) -> Result<Option<Wall>, FeedError> {
        let start = timestamp(&self.effective_start_date, "effectiveStartDate")?;
        let end = self.effective_end_date.as_deref().filter(|date| !date.is_empty());
        let end = end.map(|date| timestamp(date, "effectiveEndDate")).transpose()?;
        Ok((start <= now && end.is_none_or(|end| now <= end)).then_some(start))
    }
}

/// Each product's prices, by whether the meter is primary and by start date. The last entry is the one that is billed.
#[derive(Default)]
struct Offer(BTreeMap<String, BTreeMap<(bool, Wall), Vec<i128>>>);

impl Offer {
    fn price(self) -> Result<Option<i128>, FeedError> {
        let billed = self.0.into_values().filter_map(|prices| prices.into_values().next_back());
        single_price(billed.flatten())
    }
}

pub(super) async fn prices(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let filter = format!(
        "serviceName eq 'Virtual Machines' and priceType eq 'Consumption' and armRegionName eq '{}' and armSkuName eq '{}'",
        subject.provider_key, subject.machine
    );
    let mut url =
        join_url(&subject.url, "api/retail/prices", &[("api-version", "2023-01-01-preview"), ("$filter", &filter)]);
    let mut on_demand = Offer::default();
    let mut spot = Offer::default();
    for _ in 0..PAGES_MAX {
        let request = client.get(url.clone()).await;
        let response = client.send(request).await?.ensure_success()?;
        let page: Page = response.json()?;
        let now = response.date.unwrap_or(response.received_at);
        for item in page.items.into_iter().filter(|item| item.matches(subject)) {
            let Some(start) = item.effective_since(now)? else { continue };
            expect("currencyCode", &item.currency_code, "USD")?;
            expect("unitOfMeasure", &item.unit_of_measure, "1 Hour")?;
            let offer = if item.is_named(" Spot") { &mut spot } else { &mut on_demand };
            // Many instance types have no primary meter in a region, so the others cannot be filtered out.
            let rank = (item.is_primary_meter_region.unwrap_or(true), start);
            let price = number(item.retail_price.get(), "retailPrice")?;
            offer.0.entry(item.product_name).or_default().entry(rank).or_default().push(price);
        }
        let Some(link) = page.next_page_link.filter(|link| !link.is_empty()) else {
            return listed(subject, on_demand.price()?, spot.price()?);
        };
        // Use only the link's query, so a response cannot choose the next host, and paging works through a mirror.
        let next = url.join(&link).map_err(|_| malformed("the response's NextPageLink is not a valid URL"))?;
        url.set_query(next.query());
    }
    Err(too_many_pages())
}
