//! Each provider's responses.

use super::{Failure, RequestSnapshot, http_date};
use crate::clock::{from_iso, iso};
use crate::credentials::aws::SignedPost;
use crate::decimal::{MILLI, show};
use crate::kind::FeedKind;
use crate::trace::Measure;
use aws_credential_types::Credentials;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::http::request::Parts;
use reqwest::Url;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_domain::{CarbonMethod, Millis, Wall};

/// Status and body.
type Reply = (u16, String);

pub(super) struct FakeRequest {
    pub(super) kind: FeedKind,
    pub(super) head: Parts,
    body: Bytes,
    /// The endpoint whose metadata service is queried.
    endpoint: String,
    /// Path relative to the feed's URL.
    path: String,
    /// Query or form parameters.
    pairs: BTreeMap<String, String>,
}

impl FakeRequest {
    pub(super) fn new(head: Parts, body: Bytes) -> Option<Self> {
        let whole = head.uri.path().trim_start_matches('/');
        let (kind, rest) = whole.split_once('/').unwrap_or((whole, ""));
        let (endpoint, path) = rest.split_once("/~/").unwrap_or(("", rest));
        let query = head.uri.query().or(std::str::from_utf8(&body).ok()).unwrap_or("");
        let pairs = Url::parse(&format!("http://fake/?{query}")).ok()?.query_pairs().into_owned().collect();
        Some(Self { kind: FeedKind::named(kind)?, endpoint: endpoint.into(), path: path.into(), pairs, head, body })
    }

    fn header(&self, name: &str) -> &str {
        self.head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
    }

    fn pair(&self, name: &str) -> &str {
        self.pairs.get(name).map_or("", String::as_str)
    }

    /// The region the request is signed for, if the signature is valid and dated within five minutes.
    fn signed(&self, snapshot: &RequestSnapshot, service: &str) -> Option<&str> {
        let given = self.header("authorization");
        let region = given.split('/').nth(2)?;
        let names = between(given, "SignedHeaders=", ",").split(';');
        let headers = &names.map(|name| (name, self.header(name))).collect::<Vec<_>>();
        let at = from_iso(self.header("x-amz-date")).filter(|at| at.0.abs_diff(snapshot.clock.0) < 300_000)?;
        let url = &format!("http://{}{}", self.header("host"), self.head.uri.path());
        let credentials = Credentials::new("FAKE", &snapshot.key, Some(format!("{}=", snapshot.key)), None, "fake");
        let expected =
            SignedPost { url, region, service, headers, body: &self.body, at }.signature_headers(credentials);
        expected.ok()?.iter().all(|(name, value)| self.header(name) == value).then_some(region)
    }
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    text.split_once(before).and_then(|(_, rest)| rest.split(after).next()).unwrap_or("")
}

/// `"#1.5#"` becomes the number 1.5, digit for digit.
fn ok(body: &Value) -> Reply {
    (200, body.to_string().replace("\"#", "").replace("#\"", ""))
}

fn number(value: i128) -> String {
    format!("#{}#", show(value))
}

impl RequestSnapshot {
    fn value(&self, measure: Measure, name: &str) -> Option<i128> {
        self.values.get(&(measure, name.to_owned())).copied()
    }

    /// Every list has two pages. The token needs escaping, as real ones do.
    fn page<'a, T>(&self, all: &'a [T], token: &str) -> (&'a [T], Option<&'static str>) {
        const NEXT: &str = "c2Vj+b25k/A==";
        let (first, second) = all.split_at(all.len() / 2);
        if token == NEXT && self.failure != Some(Failure::Endless) { (second, None) } else { (first, Some(NEXT)) }
    }

    fn datetime(&self) -> String {
        iso(self.values_at).replace('Z', &format!(".{:03}Z", self.values_at.0 % 1000))
    }

    fn days_later(&self, days: i64) -> String {
        iso(Wall(self.values_at.0 + days * 86_400_000))
    }
}

pub(super) fn answer(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let key = snapshot.key.as_str();
    let token = format!("session-{key}");
    let notice = snapshot.notices.get(&request.endpoint).copied();
    let if_header_is = |header, value: &str, reply| {
        if request.header(header) == value { reply } else { (401, "Unauthorized".into()) }
    };
    let absent = || (404, "Not Found".into());
    match (request.kind, request.head.method.as_str(), request.path.as_str()) {
        (FeedKind::AwsSpot, "POST", "") if request.pair("Action") == "DescribeSpotPriceHistory" => {
            aws_spot(request, snapshot)
        }
        (FeedKind::AwsOnDemand, "POST", "") if request.header("x-amz-target") == "AWSPriceListService.GetProducts" => {
            aws_products(request, snapshot)
        }
        (FeedKind::AzurePrices, "GET", "api/retail/prices") => azure_prices(request, snapshot),
        (FeedKind::GcpPrices, "GET", "v1/services/6F81-5844-456A/skus") => {
            if_header_is("x-goog-api-key", key, gcp_skus(request, snapshot))
        }
        (FeedKind::ElectricityMaps, "GET", "v4/carbon-intensity/latest") => {
            if_header_is("auth-token", key, electricity_maps(request, snapshot))
        }
        (FeedKind::WattTime, "GET", "login") => {
            let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("fake:{key}")));
            if_header_is("authorization", &basic, ok(&json!({"token": token})))
        }
        (FeedKind::WattTime, "GET", "v3/forecast") => {
            if_header_is("authorization", &format!("Bearer {token}"), watttime(request, snapshot))
        }
        (FeedKind::AwsNotices, "PUT", "latest/api/token")
            if !request.header("x-aws-ec2-metadata-token-ttl-seconds").is_empty() =>
        {
            (200, token)
        }
        (FeedKind::AwsNotices, "GET", "latest/meta-data/spot/instance-action") => {
            let action = notice.map_or_else(absent, |end| ok(&json!({"action": "terminate", "time": iso(end)})));
            if_header_is("x-aws-ec2-metadata-token", &token, action)
        }
        (FeedKind::AzureNotices, "GET", "metadata/instance/compute/name") => {
            if_header_is("metadata", "true", (200, format!("vm_{}", request.endpoint)))
        }
        (FeedKind::AzureNotices, "GET", "metadata/scheduledevents") => {
            if_header_is("metadata", "true", azure_events(request, snapshot))
        }
        (FeedKind::GcpNotices, "GET", "computeMetadata/v1/instance/preempted") => {
            if_header_is("metadata-flavor", "Google", (200, notice.map_or("FALSE", |_| "TRUE").into()))
        }
        (kind, "GET", "api/v1/query") if kind.is_prometheus() => {
            if_header_is("authorization", &format!("Bearer {key}"), prometheus(request, snapshot))
        }
        _ => absent(),
    }
}

/// Three zones with prices around the set value, last changed days ago, plus older prices for two of them.
fn aws_spot(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let Some(region) = request.signed(snapshot, "ec2") else {
        return (401, "<Response><Errors><Error><Code>AuthFailure</Code></Error></Errors></Response>".into());
    };
    // Each point is a zone, a price, and the days from now at which it was set.
    let points =
        |p: i128| [('b', p * 7, -9), ('a', p - p / 10, -2), ('b', p, -2), ('c', p + p / 10, -3), ('a', p * 5, -8)];
    let item = |(zone, price, days)| {
        format!(
            "<item><instanceType>{}</instanceType><productDescription>Linux/UNIX</productDescription>\
             <spotPrice>{}</spotPrice><timestamp>{}</timestamp><availabilityZone>{region}{zone}</availabilityZone></item>",
            request.pair("InstanceType.1"),
            show(price),
            snapshot.days_later(days)
        )
    };
    let items: Vec<_> = snapshot.value(Measure::Spot, region).into_iter().flat_map(points).map(item).collect();
    let (items, next) = snapshot.page(&items, request.pair("NextToken"));
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <DescribeSpotPriceHistoryResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>fake</requestId>\
         <spotPriceHistorySet>{}</spotPriceHistorySet><nextToken>{}</nextToken></DescribeSpotPriceHistoryResponse>",
        items.join("\n"),
        next.unwrap_or("")
    );
    (200, body)
}

fn aws_products(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    if request.signed(snapshot, "pricing") != Some("us-east-1") {
        return (400, json!({"__type": "InvalidSignatureException"}).to_string());
    }
    let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
    let filter = body["Filters"].as_array().into_iter().flatten().find(|filter| filter["Field"] == "regionCode");
    let region = filter.and_then(|filter| filter["Value"].as_str()).unwrap_or("");
    let term = |unit, price| json!({"SKU.TERM": {"priceDimensions": {"SKU.TERM.RATE": {"unit": unit, "pricePerUnit": {"USD": show(price)}}}}});
    let product = |(market, price)| {
        let terms = json!({"OnDemand": term("Hrs", price), "Reserved": term("Quantity", price * 5000)});
        json!({"product": {"attributes": {"regionCode": region, "marketoption": market}}, "terms": terms}).to_string()
    };
    let price = snapshot.value(Measure::OnDemand, region);
    let all: Vec<_> =
        price.into_iter().flat_map(|price| [("CapacityBlock", 0), ("OnDemand", price)]).map(product).collect();
    let (products, next) = snapshot.page(&all, body["NextToken"].as_str().unwrap_or(""));
    ok(&json!({"FormatVersion": "aws_v1", "PriceList": products, "NextToken": next}))
}

fn azure_prices(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let filter = request.pair("$filter");
    let region = between(filter, "armRegionName eq '", "'");
    let machine = between(filter, "armSkuName eq '", "'");
    let mut all = Vec::new();
    for (measure, purchase_option) in [(Measure::OnDemand, ""), (Measure::Spot, " Spot")] {
        let Some(price) = snapshot.value(measure, region) else { continue };
        for (system, purchase_option, price, days) in [
            (" Windows", purchase_option, price * 2, -10),
            ("", " Low Priority", price / 5, -10),
            ("", purchase_option, price, -20),
            ("", purchase_option, price * 4, -50),
            ("", purchase_option, price * 6, 10),
        ] {
            all.push(json!({
                "currencyCode": "USD", "retailPrice": number(price), "unitPrice": number(price), "unitOfMeasure": "1 Hour",
                "armRegionName": region, "armSkuName": machine, "skuName": format!("{machine}{purchase_option}"),
                "productName": format!("Virtual Machines Dsv5 Series{system}"), "serviceName": "Virtual Machines",
                "effectiveStartDate": snapshot.days_later(days), "type": "Consumption", "isPrimaryMeterRegion": true,
            }));
        }
    }
    let (items, next) = snapshot.page(&all, request.pair("$skip"));
    let here = format!("http://{}{}", request.header("host"), request.head.uri.path());
    let link = next.and_then(|next| Url::parse_with_params(&here, [("$filter", filter), ("$skip", next)]).ok());
    ok(&json!({"BillingCurrency": "USD", "Items": items, "NextPageLink": link.map(String::from), "Count": items.len()}))
}

/// The set value is the price of 2 cores and 8 GiB of N2.
fn gcp_skus(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let mut all = Vec::new();
    for ((measure, region), price) in &snapshot.values {
        let (usage, purchase_option) = match measure {
            Measure::OnDemand => ("OnDemand", ""),
            Measure::Spot => ("Preemptible", "Spot Preemptible "),
            _ => continue,
        };
        let whole = price / 1000;
        let ram = price / 32_000;
        for (what, unit, nanos) in [
            ("N2 Custom Instance Core", "h", whole),
            ("N2 Instance Core", "h", whole / 2 - 4 * ram),
            ("N2 Instance Ram", "GiBy.h", ram),
            ("N2D AMD Instance Ram", "GiBy.h", whole),
        ] {
            let units = (nanos / 1_000_000_000).to_string();
            let nanos = (nanos % 1_000_000_000) as i32;
            let rate =
                json!({"startUsageAmount": 0, "unitPrice": {"currencyCode": "USD", "units": units, "nanos": nanos}});
            all.push(json!({
                "description": format!("{purchase_option}{what} running in {region}"), "serviceRegions": [region],
                "category": {"resourceFamily": "Compute", "usageType": usage},
                "pricingInfo": [{"pricingExpression": {"usageUnit": unit, "tieredRates": [rate]}}],
            }));
        }
    }
    let (skus, next) = snapshot.page(&all, request.pair("pageToken"));
    ok(&json!({"skus": skus, "nextPageToken": next.unwrap_or("")}))
}

fn electricity_maps(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let (factor, method) = match request.pair("emissionFactorType") {
        "direct" => ("direct", CarbonMethod::AverageDirect),
        _ => ("lifecycle", CarbonMethod::AverageLifecycle),
    };
    let zone = request.pair("zone");
    ok(&json!({
        "zone": zone, "carbonIntensity": snapshot.value(Measure::Carbon(method), zone).map(number),
        "datetime": snapshot.datetime(), "updatedAt": iso(snapshot.date), "emissionFactorType": factor,
        "isEstimated": snapshot.failure != Some(Failure::Revised),
    }))
}

fn watttime(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let region = request.pair("region");
    let at = snapshot.datetime().replace('Z', "+00:00");
    // Pounds per kilogram. Deliberately not the poller's constant, so that each checks the other.
    let point = |grams: i128| json!({"point_time": at, "value": number(grams * 2_204_622_621_849 / 1_000_000_000_000)});
    let data = snapshot.value(Measure::Carbon(CarbonMethod::Marginal), region).map(point);
    let meta = json!({"region": region, "signal_type": request.pair("signal_type"), "units": "lbs_co2_per_mwh"});
    ok(&json!({"data": data.as_slice(), "meta": meta}))
}

/// Every instance's eviction notices, plus two events for this instance that are not evictions.
fn azure_events(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let own = [
        ("Freeze", &request.endpoint, snapshot.date),
        ("Redeploy", &request.endpoint, snapshot.date + Millis(86_400_000)),
    ];
    let all = own.into_iter().chain(snapshot.notices.iter().map(|(endpoint, end)| ("Preempt", endpoint, *end)));
    let event = |(event_type, endpoint, end): (&str, &String, Wall)| {
        let is_scheduled = end > snapshot.date;
        let status = if is_scheduled { "Scheduled" } else { "Started" };
        let from = if is_scheduled { http_date(end) } else { String::new() };
        json!({
            "EventId": format!("{event_type}-{endpoint}"), "EventType": event_type, "ResourceType": "VirtualMachine",
            "Resources": [format!("vm_{endpoint}")], "EventStatus": status, "NotBefore": from,
        })
    };
    ok(&json!({"DocumentIncarnation": snapshot.notices.len(), "Events": all.map(event).collect::<Vec<_>>()}))
}

fn prometheus(request: &FakeRequest, snapshot: &RequestSnapshot) -> Reply {
    let measure = if request.kind == FeedKind::PrometheusDemand { Measure::Demand } else { Measure::Available };
    let series =
        |value| json!({"metric": {}, "value": [number(i128::from(snapshot.values_at.0) * MILLI), show(value)]});
    let result = snapshot.value(measure, between(request.pair("query"), "of=\"", "\"")).map(series);
    ok(&json!({"status": "success", "data": {"resultType": "vector", "result": result.as_slice()}}))
}
