//! Azure Retail Prices (2023-01-01-preview), for Linux.

use super::{PAGES_MAX, PollResult, ProviderClient, expect, listed, number, timestamp, too_many_pages};
use crate::error::malformed;
use crate::http::join_url;
use crate::settings::FeedSubject;
use serde::Deserialize;
use serde_json::value::RawValue;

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
    arm_sku_name: String,
    product_name: String,
    sku_name: String,
    effective_start_date: String,
    r#type: String,
}

impl Item {
    /// The same instance type is also listed for Windows, Cloud Services and Batch.
    fn matches(&self, subject: &FeedSubject) -> bool {
        self.arm_region_name == subject.provider_key
            && self.arm_sku_name == subject.machine
            && self.r#type == "Consumption"
            && !["Windows", "Cloud Services", "CloudServices"].iter().any(|other| self.product_name.contains(other))
            && !self.sku_name.contains("Low Priority")
    }
}

pub(super) async fn prices(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let filter = format!(
        "serviceName eq 'Virtual Machines' and priceType eq 'Consumption' and armRegionName eq '{}' and armSkuName eq '{}'",
        subject.provider_key, subject.machine
    );
    let mut url =
        join_url(&subject.url, "api/retail/prices", &[("api-version", "2023-01-01-preview"), ("$filter", &filter)]);
    let (mut on_demand, mut spot) = (None, None);
    for _ in 0..PAGES_MAX {
        let request = client.get(url.clone()).await;
        let response = client.send(request).await?.ensure_success()?;
        let page: Page = response.json()?;
        for item in page.items.iter().filter(|item| item.matches(subject)) {
            expect("currencyCode", &item.currency_code, "USD")?;
            expect("unitOfMeasure", &item.unit_of_measure, "1 Hour")?;
            let from = timestamp(&item.effective_start_date, "effectiveStartDate")?;
            if from <= response.date.unwrap_or(response.received_at) {
                let newest = if item.sku_name.ends_with(" Spot") { &mut spot } else { &mut on_demand };
                *newest = Some((from, number(item.retail_price.get(), "retailPrice")?)).max(*newest);
            }
        }
        let Some(link) = page.next_page_link.filter(|link| !link.is_empty()) else {
            return listed(subject, on_demand.map(|(_, price)| price), spot.map(|(_, price)| price));
        };
        // Use only the link's query, so a response cannot choose the next host, and paging works through a mirror.
        let next = url.join(&link).map_err(|_| malformed("the response's NextPageLink is not a valid URL"))?;
        url.set_query(next.query());
    }
    Err(too_many_pages())
}
