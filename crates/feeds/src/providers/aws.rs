//! EC2 `DescribeSpotPriceHistory` (Query API 2016-11-15) and Price List `GetProducts` (JSON 1.1), for Linux.

use super::{
    PAGES_MAX, PollResult, ProviderClient, expect, listed, number, single_price, timestamp, too_many_pages,
    with_key_hint,
};
use crate::credentials::aws::SignedPost;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::settings::FeedSubject;
use crate::{clock, secret};
use reqwest::{Method, Url};
use roxmltree::{Document, Node};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_domain::Wall;

/// Attributes of a shared Linux instance without licensed software. `GetProducts` filters on them.
const LINUX: [(&str, &str); 4] =
    [("operatingSystem", "Linux"), ("tenancy", "Shared"), ("preInstalledSw", "NA"), ("capacitystatus", "Used")];
/// Attributes that exclude Capacity Blocks, Local Zones, Outposts and licences. They are not sent as filters, because a
/// filter also drops the products that lack the attribute.
const ORDINARY: [(&str, &str); 4] = [
    ("marketoption", "OnDemand"),
    ("locationType", "AWS Region"),
    ("operation", "RunInstances"),
    ("licenseModel", "No License required"),
];

/// The newest price and its time, by zone name and zone ID.
type ZonePrices = BTreeMap<[String; 2], (Wall, i128)>;

fn provider_now(client: &ProviderClient) -> Wall {
    Wall(clock::now().0 + client.rejection_skew_ms)
}

async fn post(
    client: &mut ProviderClient,
    url: &Url,
    region: &str,
    service: &str,
    headers: &[(&str, &str)],
    body: String,
) -> Result<ProviderResponse, FeedError> {
    let mut request = client.http().request(Method::POST, url.clone()).await;
    let credentials = client.provider.aws_credentials.get(client.http(), &client.provider.sdk, region).await?;
    let signed =
        SignedPost { url: url.as_str(), region, service, headers, body: body.as_bytes(), at: provider_now(client) };
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    for (name, value) in signed.signature_headers(credentials)? {
        request = request.header(name, secret::header(&value)?);
    }
    let result = client.send(request.body(body)).await?.ensure_success();
    if result.as_ref().is_err_and(|error| error.cause == FeedErrorKind::Key) {
        client.provider.aws_credentials.clear().await;
    }
    let fix = "check the credentials, and that they allow ec2:DescribeSpotPriceHistory and pricing:GetProducts";
    result.map_err(|error| with_key_hint(error, fix))
}

/// The mean of each zone's newest price: a pool is spread over its zones.
pub(super) async fn spot(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    if subject.provider_key.starts_with("cn-") {
        // These prices are in yuan, but the response names no currency, so they would be taken for dollars.
        return Err(FeedErrorKind::Implausible.error("AWS China quotes prices in yuan", "use a fixed `listPrice`"));
    }
    // Starting from now returns the current price in each zone, however long ago it was set.
    let start = clock::iso(provider_now(client));
    let mut token = String::new();
    let mut zones = ZonePrices::new();
    for _ in 0..PAGES_MAX {
        let form = [
            ("Action", "DescribeSpotPriceHistory"),
            ("Version", "2016-11-15"),
            ("InstanceType.1", &subject.machine),
            ("ProductDescription.1", "Linux/UNIX"),
            ("StartTime", &start),
            ("NextToken", &token),
        ];
        let body = join_url(&subject.url, "", &form).query().unwrap_or_default().to_owned();
        let headers = [("content-type", "application/x-www-form-urlencoded; charset=utf-8")];
        let response = post(client, &subject.url, &subject.provider_key, "ec2", &headers, body).await?;
        token = spot_page(response.text(), subject, &mut zones)?;
        if token.is_empty() {
            return mean_price(client, subject, &zones);
        }
    }
    Err(too_many_pages())
}

/// Whether this is one of the region's own zones, such as `us-east-1a`. Local Zones (`us-east-1-bos-1a`) and Wavelength
/// Zones are listed with them, at higher prices.
fn is_availability_zone(zone: &str, region: &str) -> bool {
    zone.strip_prefix(region).is_some_and(|suffix| matches!(suffix.as_bytes(), [b'a'..=b'z']))
}

fn mean_price(client: &mut ProviderClient, subject: &FeedSubject, zones: &ZonePrices) -> PollResult {
    let is_wanted = |names: &[String; 2]| match &subject.zones[..] {
        [] => is_availability_zone(&names[0], &subject.provider_key),
        wanted => wanted.iter().any(|zone| names.contains(zone)),
    };
    let prices: Vec<i128> = zones.iter().filter(|(names, _)| is_wanted(names)).map(|(_, (_, price))| *price).collect();
    let absent: Vec<_> = subject.zones.iter().filter(|zone| !zones.keys().any(|names| names.contains(zone))).collect();
    if !absent.is_empty() {
        let what = format!("no price of {} is listed in the zones {absent:?}", subject.machine);
        let error = FeedErrorKind::Missing.error(what, "correct them in `zones`, or remove them");
        if prices.is_empty() {
            return Err(error);
        }
        client.warn(error.to_string());
    }
    let mean = prices.iter().copied().fold(0, i128::saturating_add).checked_div(prices.len() as i128);
    // A zone at $0 would make the mean look like a bargain. Report that price itself, so that validation rejects it.
    let implausible = prices.into_iter().find(|price| *price <= 0);
    listed(subject, None, implausible.or(mean))
}

fn child<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    node.children().find(|child| child.tag_name().name() == name).and_then(|child| child.text()).unwrap_or("").trim()
}

/// Returns the next page's token.
fn spot_page(xml: &str, subject: &FeedSubject, zones: &mut ZonePrices) -> Result<String, FeedError> {
    let document =
        Document::parse(xml).map_err(|e| malformed(format!("the response is not valid XML at {}", e.pos())))?;
    let root = document.root_element();
    let set = root.children().find(|node| node.tag_name().name() == "spotPriceHistorySet");
    for item in set.ok_or_else(|| malformed("the response has no spotPriceHistorySet"))?.children() {
        let names = [child(item, "availabilityZone"), child(item, "availabilityZoneId")];
        if names[0].starts_with(&subject.provider_key)
            && child(item, "instanceType") == subject.machine
            && matches!(child(item, "productDescription"), "Linux/UNIX" | "Linux/UNIX (Amazon VPC)")
        {
            let set_at = timestamp(child(item, "timestamp"), "timestamp")?;
            let price = number(child(item, "spotPrice"), "spotPrice")?;
            let point = (set_at, price);
            let newest = zones.entry(names.map(str::to_owned)).or_insert(point);
            *newest = point.max(*newest);
        }
    }
    Ok(child(root, "nextToken").to_owned())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Products {
    /// Each entry is itself a JSON document.
    price_list: Vec<String>,
    next_token: Option<String>,
}

pub(super) async fn on_demand(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    let identity = [("instanceType", subject.machine.as_str()), ("regionCode", &subject.provider_key)];
    let term = |(field, value): &(&str, &str)| json!({"Type": "TERM_MATCH", "Field": field, "Value": value});
    let filters: Vec<_> = identity.iter().chain(&LINUX).map(term).collect();
    let mut body = json!({"ServiceCode": "AmazonEC2", "FormatVersion": "aws_v1", "Filters": filters});
    let headers = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", "AWSPriceListService.GetProducts")];
    // Sign for the region that serves the price list, not the region being queried.
    // It follows `pricing` in a host such as `api.pricing.us-east-1.amazonaws.com`.
    let host_labels = subject.url.authority().split('.');
    let signing_region = host_labels.skip_while(|label| *label != "pricing").nth(1).unwrap_or("us-east-1");
    let mut prices = Vec::new();
    for _ in 0..PAGES_MAX {
        let response = post(client, &subject.url, signing_region, "pricing", &headers, body.to_string()).await?;
        let page: Products = response.json()?;
        for product in &page.price_list {
            let product: Value =
                serde_json::from_str(product).map_err(|_| malformed("a product in PriceList is not valid JSON"))?;
            let agrees = |(name, wanted): &(&str, &str)| {
                product["product"]["attributes"][*name].as_str().is_none_or(|value| value.eq_ignore_ascii_case(wanted))
            };
            if identity.iter().chain(&LINUX).chain(&ORDINARY).all(agrees) {
                prices.extend(hourly_rates(&product)?);
            }
        }
        match page.next_token.filter(|token| !token.is_empty()) {
            Some(token) => body["NextToken"] = token.into(),
            None => return listed(subject, single_price(prices)?, None),
        }
    }
    Err(too_many_pages())
}

fn hourly_rates(product: &Value) -> Result<Vec<i128>, FeedError> {
    fn each(map: &Value) -> impl Iterator<Item = &Value> {
        map.as_object().into_iter().flat_map(|map| map.values())
    }
    let price = |rate: &Value| {
        let dollars = rate["pricePerUnit"]["USD"].as_str();
        expect("unit", rate["unit"].as_str().unwrap_or(""), "Hrs")?;
        expect("currency", dollars.map_or("", |_| "USD"), "USD")?;
        number(dollars.unwrap_or(""), "pricePerUnit")
    };
    each(&product["terms"]["OnDemand"]).flat_map(|term| each(&term["priceDimensions"])).map(price).collect()
}
