//! `services`, `regions` and `endpoints`: the same lists as the console's views of these names.

use crate::args::Output;
use crate::args::fleet::EndpointFilter;
use crate::client::{Client, path_segment};
use crate::failure::Failure;
use crate::ui::{age, out, percent, request_rate, shares, show, state, table};
use tidegate_api::endpoints::{EndpointLine, Endpoints};
use tidegate_api::{RegionLine, Regions, ServiceLine, Services};

/// Shown in place of a figure that is not known.
const NO_VALUE: &str = "-";

pub(crate) async fn services(client: &Client, out: Output, search: Option<&str>) -> Result<u8, Failure> {
    let found: Services = client.get(&with_query("/v1/services", &[("search", search)])).await?;
    show(out, &found, |found| {
        if found.services.is_empty() {
            return eprintln!("no service was found");
        }
        let header = ["SERVICE", "HEALTHY ENDPOINTS", "LOAD", "SUCCESS", "SHARES"];
        out!("{}", table(&header, found.services.iter().map(service_row)));
        for note in &found.notes {
            eprintln!("note: {note}");
        }
        if found.services.len() < found.total as usize {
            eprintln!("listed {} of {}; give part of a name to find the others", found.services.len(), found.total);
        }
    })
}

fn service_row(service: &ServiceLine) -> Vec<String> {
    let mut healthy = format!("{} of {}", service.endpoints_healthy, service.endpoints);
    if service.endpoints_unknown > 0 {
        healthy += &format!(", {} unknown", service.endpoints_unknown);
    }
    let figures = service.impact.as_ref().map(|impact| &impact.figures);
    let load = figures.map_or(NO_VALUE.to_owned(), |figures| request_rate(figures.milli_rps));
    let success = figures.and_then(|figures| figures.success_bps).map_or(NO_VALUE.to_owned(), percent);
    vec![service.name.clone(), healthy, load, success, shares(&service.shares)]
}

pub(crate) async fn regions(client: &Client, out: Output, service: Option<&str>) -> Result<u8, Failure> {
    let found: Regions = client.get(&with_query("/v1/regions", &[("traffic", service)])).await?;
    show(out, &found, |found| {
        let header = ["REGION", "COUNTRY", "HEALTH", "SHARE", "TOTAL LOAD", "CAPACITY", "RESIDENCY"];
        out!("{}", table(&header, found.regions.iter().map(|region| region_row(region, found.classes))));
    })
}

fn region_row(region: &RegionLine, classes: u32) -> Vec<String> {
    let residency = match region.forbidden_classes {
        0 => "permitted".to_owned(),
        forbidden if forbidden == classes => "forbidden".to_owned(),
        forbidden => format!("forbidden for {forbidden} of {classes} classes"),
    };
    vec![
        region.name.clone(),
        region.jurisdiction.clone(),
        state(&region.health),
        percent(region.share_bps),
        request_rate(region.milli_rps),
        request_rate(region.capacity_milli_rps),
        residency,
    ]
}

pub(crate) async fn endpoints(client: &Client, out: Output, filter: &EndpointFilter) -> Result<u8, Failure> {
    let limit = filter.limit.to_string();
    let parameters = [
        ("service", filter.service.as_deref()),
        ("location", filter.location.as_deref()),
        ("health", filter.health.as_deref()),
        ("limit", Some(limit.as_str())),
    ];
    let found: Endpoints = client.get(&with_query("/v1/endpoints", &parameters)).await?;
    show(out, &found, |found| {
        if found.endpoints.is_empty() {
            return eprintln!("no endpoint was found");
        }
        let header = ["ENDPOINT", "SERVICE", "REGION", "ADDRESS", "HEALTH", "DURATION", "EXCLUDED"];
        out!("{}", table(&header, found.endpoints.iter().map(endpoint_row)));
        if found.endpoints.len() < found.total {
            eprintln!("listed {} of {}; add a filter, or raise --limit", found.endpoints.len(), found.total);
        }
    })
}

fn endpoint_row(endpoint: &EndpointLine) -> Vec<String> {
    vec![
        endpoint.name.clone(),
        endpoint.service.clone(),
        endpoint.region.clone(),
        endpoint.address.as_deref().unwrap_or("pods").to_owned(),
        state(&endpoint.health),
        endpoint.for_ms.map_or(NO_VALUE.to_owned(), age),
        if endpoint.excluded { "yes" } else { "no" }.to_owned(),
    ]
}

/// Appends the parameters that have a value.
fn with_query(path: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let given: Vec<String> =
        parameters.iter().filter_map(|&(name, value)| Some(format!("{name}={}", path_segment(value?)))).collect();
    if given.is_empty() { path.to_owned() } else { format!("{path}?{}", given.join("&")) }
}
