//! Well-formed responses that hold other figures beside, or instead of, the requested one.

use crate::fixture::{load, now, until};
use crate::mock::{Mock, reply};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use tidegate_domain::{FeedFact, FeedValue, PicoDollars};
use tidegate_feeds::{FeedErrorKind, FeedStatus, Feeds};
use tidegate_process::timestamp::format_millis;

const AWS_KEY: &str = "[default]\naws_access_key_id = FAKE\naws_secret_access_key = fake-secret";

struct Poll {
    values: Vec<FeedValue>,
    status: FeedStatus,
}

impl Poll {
    #[track_caller]
    fn assert_fails(&self, cause: FeedErrorKind, fragment: &str) {
        let error = self.status.failing.values().next().unwrap_or_else(|| panic!("accepted {:?}", self.values));
        assert!(self.values.is_empty() && error.cause == cause && error.to_string().contains(fragment), "{error:?}");
    }
}

/// Polls once. An empty `key` means that the kind takes none.
async fn poll(kind: &str, subject: &str, key: &str, mock: &Mock) -> Poll {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("key"), key).unwrap();
    std::fs::set_permissions(directory.path().join("key"), PermissionsExt::from_mode(0o600)).unwrap();
    let (url, key) = (mock.url(), if key.is_empty() { "" } else { "keyFile: key," });
    let spec = format!(
        "feeds: [{{ kind: {kind}, url: '{url}', {key} requestsPerMinute: 60000, subjects: [{{ {subject} }}] }}]"
    );
    let (feeds, mut batches) = Feeds::start(&load(directory.path(), &spec).unwrap().feeds);
    let status = until("a poll", async || feeds.status().pop().filter(|status| status.polls > 0)).await;
    let readings = batches.try_recv().map(|batch| batch.readings).unwrap_or_default();
    let value = |fact| if let FeedFact::Region(_, value) = fact { Some(value) } else { None };
    Poll { values: readings.into_iter().filter_map(|reading| value(reading.fact)).collect(), status }
}

async fn responding(body: String) -> Mock {
    Mock::start(move |_| reply(200, body.clone())).await
}

fn cents(cents: u64) -> PicoDollars {
    PicoDollars::DOLLAR.mul_div(cents, 100)
}

/// `base` with the fields of `changes`.
fn with(mut base: Value, changes: &Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

pub(crate) fn spot_history(items: &[[&str; 5]]) -> String {
    let item = |[zone, id, machine, product, price]: &[&str; 5]| {
        format!(
            "<item><availabilityZone>{zone}</availabilityZone><availabilityZoneId>{id}</availabilityZoneId>\
             <instanceType>{machine}</instanceType><productDescription>{product}</productDescription>\
             <spotPrice>{price}</spotPrice><timestamp>2024-05-01T08:00:00.000Z</timestamp></item>"
        )
    };
    let items: String = items.iter().map(item).collect();
    format!(
        "<DescribeSpotPriceHistoryResponse><spotPriceHistorySet>{items}</spotPriceHistorySet><nextToken/></DescribeSpotPriceHistoryResponse>"
    )
}

#[tokio::test]
async fn aws_spot_averages_only_the_requested_product_and_zones() {
    let mock = responding(spot_history(&[
        ["us-west-2a", "usw2-az1", "m5.large", "Linux/UNIX", "0.03"],
        ["us-west-2b", "usw2-az2", "m5.large", "Linux/UNIX (Amazon VPC)", "0.05"],
        ["us-west-2-lax-1a", "usw2-lax1-az1", "m5.large", "Linux/UNIX", "0.10"],
        ["us-west-2-wl1-sea-wlz-1", "usw2-wl1-sea-wlz1", "m5.large", "Linux/UNIX", "0.20"],
        ["us-west-1a", "usw1-az1", "m5.large", "Linux/UNIX", "0.30"],
        ["us-west-2c", "usw2-az3", "m5.large", "Windows", "0.40"],
        ["us-west-2c", "usw2-az3", "m5.large", "SUSE Linux", "0.50"],
        ["us-west-2c", "usw2-az3", "m5.xlarge", "Linux/UNIX", "0.60"],
    ]))
    .await;
    let zones = async |zones| {
        poll("aws-spot", &format!("region: aws/us-west-2, machine: m5.large, zones: [{zones}]"), AWS_KEY, &mock).await
    };
    for (listed, price) in [("", 4), ("usw2-lax1-az1", 10), ("us-west-2b, usw2-az2", 5)] {
        let Poll { values, status } = zones(listed).await;
        assert_eq!((values, status.warnings.len()), (vec![FeedValue::Spot(cents(price))], 0), "{listed}");
    }
    let Poll { values, status } = zones("usw2-az1, usw2-az22").await;
    assert_eq!((values, status.failing.len()), (vec![FeedValue::Spot(cents(3))], 0));
    assert!(status.warnings["aws/us-west-2"].contains(r#"["usw2-az22"]"#));
    zones("usw2-az22").await.assert_fails(FeedErrorKind::Missing, "usw2-az22");
    let china = poll("aws-spot", "region: aws/cn-north-1, machine: m5.large", AWS_KEY, &mock).await;
    china.assert_fails(FeedErrorKind::Implausible, "yuan");
}

#[tokio::test]
async fn aws_on_demand_ignores_other_products_and_refuses_to_guess() {
    let product = |changes: &Value, price: &str| {
        let attributes = json!({"instanceType": "m5.large", "regionCode": "us-west-2", "operatingSystem": "Linux"});
        let rate = json!({"unit": "Hrs", "pricePerUnit": {"USD": price}});
        let terms = json!({"OnDemand": {"A.B": {"priceDimensions": {"A.B.C": rate}}}});
        json!({"product": {"attributes": with(attributes, changes)}, "terms": terms}).to_string()
    };
    let prices = async |products: Vec<String>| {
        let mock = responding(json!({"PriceList": products}).to_string()).await;
        poll("aws-on-demand", "region: aws/us-west-2, machine: m5.large", AWS_KEY, &mock).await
    };
    let right = product(&json!({"marketoption": "OnDemand", "locationType": "AWS Region"}), "0.1000000000");
    for other in [
        json!({"instanceType": "m5.xlarge"}),
        json!({"regionCode": "us-west-2-lax-1"}),
        json!({"locationType": "AWS Local Zone"}),
        json!({"locationType": "AWS Outposts"}),
        json!({"operatingSystem": "Windows"}),
        json!({"tenancy": "Dedicated"}),
        json!({"preInstalledSw": "SQL Web"}),
        json!({"capacitystatus": "UnusedCapacityReservation"}),
        json!({"marketoption": "CapacityBlock"}),
        json!({"operation": "RunInstances:0g00"}),
    ] {
        let both = prices(vec![product(&other, "0.9"), right.clone()]).await;
        assert_eq!(both.values, [FeedValue::OnDemand(cents(10))], "{other}");
        prices(vec![product(&other, "0.9")]).await.assert_fails(FeedErrorKind::Missing, "no price");
    }
    let unknown = product(&json!({"newAttribute": "x"}), "0.9");
    prices(vec![unknown, right]).await.assert_fails(FeedErrorKind::Implausible, "from $0.1 to $0.9");
}

pub(crate) fn azure_item(changes: &Value) -> Value {
    let item = json!({
        "currencyCode": "USD", "retailPrice": 0.1, "tierMinimumUnits": 0.0, "unitOfMeasure": "1 Hour",
        "armRegionName": "westeurope", "armSkuName": "Standard_D2s_v5", "skuName": "D2s v5", "meterName": "D2s v5",
        "productName": "Virtual Machines Dsv5 Series", "serviceName": "Virtual Machines", "type": "Consumption",
        "effectiveStartDate": "2022-01-01T00:00:00Z", "isPrimaryMeterRegion": true,
    });
    with(item, changes)
}

pub(crate) const AZURE_SUBJECT: &str = "region: azure/westeurope, machine: Standard_D2s_v5";

#[tokio::test]
async fn azure_ignores_other_products_and_refuses_to_guess() {
    let prices = async |items: &[Value]| {
        let mock = responding(json!({"Items": items, "NextPageLink": null}).to_string()).await;
        poll("azure-prices", AZURE_SUBJECT, "", &mock).await
    };
    let newer = |changes| {
        with(azure_item(&json!({"retailPrice": 0.9, "effectiveStartDate": "2024-01-01T00:00:00Z"})), &changes)
    };
    let right = azure_item(&json!({}));
    for other in [
        json!({"productName": "Virtual Machines Dsv5 Series Windows"}),
        json!({"productName": "Virtual Machines Dsv5 Srs Win"}),
        json!({"productName": "Dsv5 Series CloudServices"}),
        json!({"productName": "Dsv5 Series Dedicated Host"}),
        json!({"serviceName": "HDInsight"}),
        json!({"meterName": "D2s v5 Low Priority"}),
        json!({"type": "DevTestConsumption"}),
        json!({"type": "Reservation"}),
        json!({"armRegionName": "northeurope"}),
        json!({"armSkuName": null}),
        json!({"tierMinimumUnits": 744.0}),
        json!({"isPrimaryMeterRegion": false}),
        json!({"effectiveEndDate": "2024-06-30T23:59:00Z"}),
        json!({"effectiveStartDate": "2999-01-01T00:00:00Z"}),
    ] {
        let both = prices(&[newer(other.clone()), right.clone()]).await;
        assert_eq!(both.values, [FeedValue::OnDemand(cents(10))], "{other}");
    }
    let spot = newer(json!({"meterName": "D2s v5 Spot", "isPrimaryMeterRegion": false}));
    assert_eq!(prices(&[spot]).await.values, [FeedValue::Spot(cents(90))]);
    let unknown = newer(json!({"productName": "Virtual Machines Dsv5 Series Plus"}));
    prices(&[unknown, right]).await.assert_fails(FeedErrorKind::Implausible, "2 prices");
}

#[tokio::test]
async fn azure_retry_header_pauses_every_subject() {
    let mock = Mock::start(|_| {
        let response = hyper::Response::builder().status(429).header("x-ms-ratelimit-retailPrices-retry-after", "60");
        response.body(String::new()).unwrap()
    })
    .await;
    let control = Mock::start(|_| reply(429, "")).await;
    let directory = tempfile::tempdir().unwrap();
    let start = |mock: &Mock| {
        let subjects = "[{ region: a/b, machine: D2 }, { region: a/c, machine: D2 }]";
        let settings = format!("url: '{}', every: 200ms, requestsPerMinute: 60, subjects: {subjects}", mock.url());
        Feeds::start(&load(directory.path(), &format!("feeds: [{{ kind: azure-prices, {settings} }}]")).unwrap().feeds)
    };
    let _feeds = [start(&mock), start(&control)];
    until("the feed without the header retries", async || (control.requests().len() >= 3).then_some(())).await;
    assert_eq!(mock.requests().len(), 1);
}

/// A SKU in `europe-west4`. Each price list has a start time and the cents of each tier.
pub(crate) fn google_sku(description: &str, usage: &str, price_lists: &[(&str, &[u32])]) -> Value {
    let unit = if description.contains("Core") { "h" } else { "GiBy.h" };
    let rate = |cents: &u32| json!({"unitPrice": {"currencyCode": "USD", "units": "0", "nanos": cents * 10_000_000}});
    let pricing = |(time, tiers): &(&str, &[u32])| {
        let rates: Vec<_> = tiers.iter().map(rate).collect();
        json!({"effectiveTime": time, "pricingExpression": {"usageUnit": unit, "tieredRates": rates}})
    };
    json!({
        "description": format!("{description} running in Netherlands"), "category": {"usageType": usage},
        "serviceRegions": ["europe-west4"], "pricingInfo": price_lists.iter().map(pricing).collect::<Vec<_>>(),
    })
}

pub(crate) const GOOGLE_SUBJECT: &str = "region: gcp/europe-west4, sku: N2 Instance, cores: 1, gib: 1";

#[tokio::test]
async fn google_uses_the_current_first_paid_tier_of_the_region() {
    let [old, current, future] = ["2020-01-01T00:00:00Z", "2024-01-01T00:00:00.123Z", "2999-01-01T00:00:00Z"];
    let sku = |description, usage, cents| google_sku(description, usage, &[(current, &[cents])]);
    let mut skus = vec![
        google_sku("N2 Instance Core", "OnDemand", &[(old, &[70]), (current, &[0, 8, 5]), (future, &[80])]),
        sku("N2 Instance RAM", "OnDemand", 2),
        with(sku("N2 Instance Core", "OnDemand", 60), &json!({"serviceRegions": ["europe-west1", "europe-west4"]})),
        with(sku("N2 Instance Core", "OnDemand", 50), &json!({"serviceRegions": ["us-east1"]})),
        sku("N2 Instance Core", "Commit1Yr", 4),
        sku("N2 Sole Tenancy Instance Core", "OnDemand", 40),
        sku("Spot Preemptible N2 Instance Core", "OnDemand", 2),
        sku("Spot Preemptible N2 Instance Ram", "Preemptible", 1),
    ];
    let prices = async |skus: &[Value]| {
        poll("gcp-prices", GOOGLE_SUBJECT, "fake-secret", &responding(json!({"skus": skus}).to_string()).await).await
    };
    assert_eq!(prices(&skus).await.values, [FeedValue::OnDemand(cents(10)), FeedValue::Spot(cents(3))]);
    skus.push(sku("N2 Instance Ram", "OnDemand", 3));
    prices(&skus).await.assert_fails(FeedErrorKind::Implausible, "2 prices");
}

#[tokio::test]
async fn electricity_maps_accepts_only_real_hourly_consumption_data() {
    let latest = async |changes: Value| {
        let body = json!({
            "zone": "NL", "carbonIntensity": 250, "datetime": format_millis(now().0), "emissionFactorType": "lifecycle",
            "isEstimated": true, "estimationMethod": "TIME_SLICER_AVERAGE", "temporalGranularity": "15_minutes",
        });
        let mock = responding(with(body, &changes).to_string()).await;
        poll("electricity-maps", "region: a/b, grid: NL", "fake-secret", &mock).await
    };
    assert!(matches!(latest(json!({"unit": "gCO2eq/kWh"})).await.values[..], [FeedValue::Carbon(250_000, _)]));
    for (changes, cause, fragment) in [
        (json!({"estimationMethod": "SANDBOX_MODE_DATA"}), FeedErrorKind::Key, "sandbox key"),
        (json!({"_disclaimer": "Sandbox mode: not real"}), FeedErrorKind::Key, "sandbox key"),
        (json!({"zone": "DE"}), FeedErrorKind::Implausible, "a free key covers one"),
        (json!({"temporalGranularity": "yearly"}), FeedErrorKind::Implausible, "temporalGranularity"),
        (json!({"flowTraced": false}), FeedErrorKind::Implausible, "flowTraced"),
        (json!({"unit": "%"}), FeedErrorKind::Implausible, "unit"),
        (json!({"carbonIntensity": null}), FeedErrorKind::Missing, "no value"),
    ] {
        latest(changes).await.assert_fails(cause, fragment);
    }
}

#[tokio::test]
async fn watttime_uses_the_present_point_of_a_forecast() {
    let point = |ahead, value| json!({"point_time": format_millis(now().0 + ahead), "value": value});
    let meta = json!({"region": "NL", "signal_type": "co2_moer", "units": "lbs_co2_per_mwh"});
    let mock =
        responding(json!({"token": "t", "data": [point(300_000, 900), point(0, 0)], "meta": meta}).to_string()).await;
    let Poll { values, .. } = poll("watttime", "region: a/b, grid: NL", "user:fake-secret", &mock).await;
    assert!(matches!(values[..], [FeedValue::Carbon(0, _)]), "{values:?}");
}

#[tokio::test]
async fn prometheus_partial_results_are_refused_and_its_messages_are_shown() {
    let query = async |status, body: String| {
        let mock = Mock::start(move |_| reply(status, body.clone())).await;
        poll("prometheus-availability", "region: a/b, query: up", "fake-secret", &mock).await
    };
    let success = |changes| {
        let data = json!({"resultType": "vector", "result": [{"metric": {}, "value": [now().0 / 1000, "1"]}]});
        with(json!({"status": "success", "data": data}), &changes).to_string()
    };
    for harmless in [json!({"warnings": []}), json!({"infos": ["x"]}), json!({"warnings": ["PromQL info: a name"]})] {
        assert_eq!(query(200, success(harmless)).await.values, [FeedValue::Available(true)]);
    }
    let failure = |message| json!({"status": "error", "error": message}).to_string();
    for (status, body, cause, fragment) in [
        (200, success(json!({"warnings": ["remote read: refused"]})), FeedErrorKind::Partial, "remote read: refused"),
        (200, success(json!({"isPartial": true})), FeedErrorKind::Partial, "isPartial"),
        (400, failure("1:5: parse error near fake-secret"), FeedErrorKind::Refused, "1:5: parse error near [key]"),
        (422, failure("bucket: AccessDenied"), FeedErrorKind::Refused, "bucket: AccessDenied"),
        (503, failure("query timed out"), FeedErrorKind::Server, "query timed out"),
        (401, "no org id\n".to_owned(), FeedErrorKind::Key, "set `tenant`"),
    ] {
        query(status, body).await.assert_fails(cause, fragment);
    }
}
