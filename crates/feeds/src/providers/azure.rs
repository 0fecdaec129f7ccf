//! Azure Retail Prices (2023-01-01-preview), for Linux.

use super::{PAGES_MAX, PollResult, ProviderClient, expect, listed, moment, number, too_many_pages};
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
    /// The same machine is listed with Windows, as a Cloud Service and for Batch too.
    fn is_of(&self, subject: &FeedSubject) -> bool {
        self.arm_region_name == subject.provider_key
            && self.arm_sku_name == subject.machine
            && self.r#type == "Consumption"
            && !["Windows", "Cloud Services", "CloudServices"].iter().any(|other| self.product_name.contains(other))
            && !self.sku_name.contains("Low Priority")
    }
}

pub(super) async fn prices(caller: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let filter = format!(
        "serviceName eq 'Virtual Machines' and priceType eq 'Consumption' and armRegionName eq '{}' and armSkuName eq '{}'",
        subject.provider_key, subject.machine
    );
    let mut url =
        join_url(&subject.url, "api/retail/prices", &[("api-version", "2023-01-01-preview"), ("$filter", &filter)]);
    let (mut on_demand, mut spot) = (None, None);
    for _ in 0..PAGES_MAX {
        let request = caller.get(url.clone()).await;
        let answer = caller.send(request).await?.ensure_success()?;
        let page: Page = answer.json()?;
        for item in page.items.iter().filter(|item| item.is_of(subject)) {
            expect("currencyCode", &item.currency_code, "USD")?;
            expect("unitOfMeasure", &item.unit_of_measure, "1 Hour")?;
            let from = moment(&item.effective_start_date, "effectiveStartDate")?;
            if from <= answer.date.unwrap_or(answer.received_at) {
                let newest = if item.sku_name.ends_with(" Spot") { &mut spot } else { &mut on_demand };
                *newest = Some((from, number(item.retail_price.get(), "retailPrice")?)).max(*newest);
            }
        }
        let Some(link) = page.next_page_link.filter(|link| !link.is_empty()) else {
            return listed(subject, on_demand.map(|(_, price)| price), spot.map(|(_, price)| price));
        };
        // Use only the link's query, so a response cannot choose the next host, and paging works through a mirror.
        let next = url.join(&link).map_err(|_| malformed("the answer's NextPageLink is no URL"))?;
        url.set_query(next.query());
    }
    Err(too_many_pages())
}
