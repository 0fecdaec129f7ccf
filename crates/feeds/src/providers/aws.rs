//! EC2 `DescribeSpotPriceHistory` (Query API 2016-11-15) and Price List `GetProducts` (JSON 1.1), for Linux.

use super::{PAGES_MAX, PollResult, ProviderClient, expect, listed, number, timestamp, too_many_pages};
use crate::error::{FeedError, malformed};
use crate::http::{ProviderResponse, join_url};
use crate::settings::FeedSubject;
use crate::sigv4::{Credentials, SignedRequest};
use crate::{clock, secret};
use reqwest::{Method, Url};
use roxmltree::{Document, Node};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_domain::Wall;

fn provider_now(client: &ProviderClient) -> String {
    clock::iso(Wall(clock::now().0 + client.rejection_skew_ms))
}

async fn post(
    client: &mut ProviderClient,
    url: &Url,
    (region, service): (&str, &str),
    headers: &[(&str, &str)],
    body: String,
) -> Result<ProviderResponse, FeedError> {
    let mut request = client.http().request(Method::POST, url.clone()).await;
    let (key, stamp) = (client.http().key()?, provider_now(client).replace(['-', ':'], ""));
    let credentials = Credentials::parse(&key)?;
    let mut headers: BTreeMap<&str, &str> = headers.iter().copied().collect();
    headers.insert("x-amz-date", &stamp);
    headers.extend(credentials.session.map(|token| ("x-amz-security-token", token)));
    for (name, value) in &headers {
        request = request.header(*name, secret::header(value)?);
    }
    headers.insert("host", url.authority());
    let signed =
        SignedRequest { method: "POST", path: url.path(), query: "", headers: &headers, body: body.as_bytes() };
    let authorization = secret::header(&signed.authorization(&credentials, region, service))?;
    client.send(request.header("authorization", authorization).body(body)).await?.ensure_success()
}

/// The mean of each zone's newest price: a pool is spread over its zones.
pub(super) async fn spot(client: &mut ProviderClient, subject: &FeedSubject) -> PollResult {
    // Starting from now returns the current price in each zone, however long ago it was set.
    let (start, mut token, mut zones) = (provider_now(client), String::new(), BTreeMap::new());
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
        let response = post(client, &subject.url, (&subject.provider_key, "ec2"), &headers, body).await?;
        token = spot_page(response.text(), subject, &mut zones)?;
        if token.is_empty() {
            let prices = || zones.values().map(|(_, price)| *price);
            let mean = prices().fold(0, i128::saturating_add).checked_div(zones.len() as i128);
            // One zone at $0 must not hide in a mean that looks like a bargain.
            return listed(subject, None, prices().find(|price| *price <= 0).or(mean));
        }
    }
    Err(too_many_pages())
}

fn child<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    node.children().find(|child| child.tag_name().name() == name).and_then(|child| child.text()).unwrap_or("").trim()
}

/// Returns the next page's token.
fn spot_page(
    xml: &str,
    subject: &FeedSubject,
    zones: &mut BTreeMap<String, (Wall, i128)>,
) -> Result<String, FeedError> {
    let document =
        Document::parse(xml).map_err(|e| malformed(format!("the response is not valid XML at {}", e.pos())))?;
    let root = document.root_element();
    let set = root.children().find(|node| node.tag_name().name() == "spotPriceHistorySet");
    for item in set.ok_or_else(|| malformed("the response has no spotPriceHistorySet"))?.children() {
        let names = [child(item, "availabilityZone"), child(item, "availabilityZoneId")];
        let wanted = subject.zones.is_empty() || subject.zones.iter().any(|zone| names.contains(&zone.as_str()));
        if wanted
            && child(item, "instanceType") == subject.machine
            && child(item, "productDescription").starts_with("Linux/UNIX")
        {
            let point =
                (timestamp(child(item, "timestamp"), "timestamp")?, number(child(item, "spotPrice"), "spotPrice")?);
            let newest = zones.entry(names[0].to_owned()).or_insert(point);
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
    let filters = [
        ("instanceType", subject.machine.as_str()),
        ("regionCode", &subject.provider_key),
        ("operatingSystem", "Linux"),
        ("tenancy", "Shared"),
        ("preInstalledSw", "NA"),
        ("capacitystatus", "Used"),
    ];
    let filters = filters.map(|(field, value)| json!({"Type": "TERM_MATCH", "Field": field, "Value": value}));
    let mut body = json!({"ServiceCode": "AmazonEC2", "FormatVersion": "aws_v1", "Filters": filters});
    let headers = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", "AWSPriceListService.GetProducts")];
    // Sign for the region that serves the price list, not the region being queried.
    let served = subject.url.authority().split('.').skip_while(|part| *part != "pricing").nth(1).unwrap_or("us-east-1");
    let mut price = None;
    for _ in 0..PAGES_MAX {
        let page: Products =
            post(client, &subject.url, (served, "pricing"), &headers, body.to_string()).await?.json()?;
        for product in &page.price_list {
            // Take the highest price: Capacity Blocks match the same filters and are listed at $0.
            price = price.max(hourly(product)?);
        }
        match page.next_token.filter(|token| !token.is_empty()) {
            Some(token) => body["NextToken"] = token.into(),
            None => return listed(subject, price, None),
        }
    }
    Err(too_many_pages())
}

fn hourly(product: &str) -> Result<Option<i128>, FeedError> {
    fn each(map: &Value) -> impl Iterator<Item = &Value> {
        map.as_object().into_iter().flat_map(|map| map.values())
    }
    let product: Value =
        serde_json::from_str(product).map_err(|_| malformed("a product in PriceList is not valid JSON"))?;
    let mut price = None;
    for rate in each(&product["terms"]["OnDemand"]).flat_map(|term| each(&term["priceDimensions"])) {
        let dollars = rate["pricePerUnit"]["USD"].as_str();
        expect("unit", rate["unit"].as_str().unwrap_or(""), "Hrs")?;
        expect("currency", dollars.map_or("", |_| "USD"), "USD")?;
        price = price.max(Some(number(dollars.unwrap_or(""), "pricePerUnit")?));
    }
    Ok(price)
}
