//! `GET /v1/endpoints`: the endpoints of all services, filtered and a page at a time.

use super::auth::Caller;
use super::extract::{QueryParams, bad_request};
use super::{HttpError, JsonResult, Shared};
use crate::runtime::clock;
use axum::Json;
use serde::Deserialize;
use std::collections::BTreeMap;
use tidegate_api::endpoints::{EndpointLine, Endpoints};
use tidegate_controller::Model;
use tidegate_domain::{Endpoint, EndpointIx, Fleet, Health, Mono, ServiceIx};

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1_000;
/// The order in which endpoints are listed.
const WORST_FIRST: [Health; 4] = [Health::Down, Health::Degraded, Health::Unknown, Health::Healthy];

#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct EndpointQuery {
    /// Return only the endpoints of this service.
    service: Option<String>,
    /// Return only the endpoints in this provider or region, such as `aws` or `aws/us-east-1`.
    location: Option<String>,
    /// Return only the endpoints that are `healthy`, `degraded`, `down` or `unknown`.
    health: Option<String>,
    /// Return only the endpoints whose name or host contains this text.
    search: Option<String>,
    /// Skip this many endpoints.
    offset: Option<usize>,
    /// Maximum number of endpoints, up to 1,000. The default is 100.
    limit: Option<usize>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/endpoints", params(EndpointQuery), responses((status = 200, body = Endpoints))))]
pub(super) async fn endpoints(_: Caller, app: Shared, query: QueryParams<EndpointQuery>) -> JsonResult<Endpoints> {
    let model = app.model()?;
    let query = query.0;
    let filter = Filter::new(&model.fleet, &query)?;
    let healths = selected_healths(query.health.as_deref())?;

    let mut selected: BTreeMap<Health, Vec<usize>> = BTreeMap::new();
    for (index, endpoint) in model.fleet.endpoints.iter().enumerate() {
        if filter.selects(endpoint) {
            let health = model.state.endpoints.get(index).map_or(Health::Unknown, |state| state.health);
            selected.entry(health).or_default().push(index);
        }
    }
    let count = |health: &Health| selected.get(health).map_or(0, Vec::len);
    let in_order = healths.iter().filter_map(|health| selected.get(health)).flatten();
    let limit = query.limit.unwrap_or(PAGE_DEFAULT).min(PAGE_MAX);
    let page = in_order.skip(query.offset.unwrap_or(0)).take(limit);
    let now = clock::mono();
    Ok(Json(Endpoints {
        api_version: tidegate_api::VERSION.to_owned(),
        total: healths.iter().map(count).sum(),
        by_health: WORST_FIRST.iter().map(|health| (health.as_str().to_owned(), count(health))).collect(),
        endpoints: page.map(|index| line(&model, *index, now)).collect(),
    }))
}

/// The conditions of a query, other than the health.
struct Filter {
    service: Option<ServiceIx>,
    /// Whether each region is selected.
    regions: Vec<bool>,
    search: String,
}

impl Filter {
    fn new(fleet: &Fleet, query: &EndpointQuery) -> Result<Self, HttpError> {
        let mut filter = Self {
            service: None,
            regions: vec![true; fleet.regions.len()],
            // Names and hosts are written in lower case.
            search: query.search.as_deref().unwrap_or_default().to_ascii_lowercase(),
        };
        if let Some(name) = &query.service {
            let unknown = || HttpError::unknown_service(name);
            filter.service = Some(fleet.service_named(name).ok_or_else(unknown)?);
        }
        if let Some(location) = query.location.as_deref() {
            let names = fleet.regions.iter().map(|region| &region.name);
            filter.regions =
                names.map(|name| name.provider.as_str() == location || name.to_string() == location).collect();
            if !filter.regions.contains(&true) {
                let why = format!("the fleet has no provider or region `{location}`");
                return Err(HttpError::not_found(why, "`tidegate regions` lists them"));
            }
        }
        Ok(filter)
    }

    fn selects(&self, endpoint: &Endpoint) -> bool {
        self.service.is_none_or(|service| service == endpoint.service)
            && self.regions[endpoint.region.at()]
            && (endpoint.name.as_str().contains(&self.search) || endpoint.host.contains(&self.search))
    }
}

fn selected_healths(wanted: Option<&str>) -> Result<Vec<Health>, HttpError> {
    let Some(wanted) = wanted else { return Ok(WORST_FIRST.to_vec()) };
    match WORST_FIRST.into_iter().find(|health| health.as_str() == wanted) {
        Some(health) => Ok(vec![health]),
        None => {
            Err(bad_request(format!("`{wanted}` is not a health"), "use healthy, degraded, down or unknown").into())
        }
    }
}

fn line(model: &Model, index: usize, now: Mono) -> EndpointLine {
    let fleet = &model.fleet;
    let endpoint = &fleet.endpoints[index];
    let state = model.state.endpoints.get(index).filter(|state| state.health != Health::Unknown);
    // The indexes in a plan are those of its own revision.
    let plan = model.plan.as_ref().filter(|plan| plan.fleet == fleet.revision);
    EndpointLine {
        name: endpoint.name.to_string(),
        service: fleet.services[endpoint.service.at()].name.to_string(),
        region: fleet.regions[endpoint.region.at()].name.to_string(),
        address: address(endpoint),
        health: state.map_or(Health::Unknown, |state| state.health).as_str().to_owned(),
        for_ms: state.map(|state| now.since(state.since).0),
        excluded: plan.is_some_and(|plan| plan.excluded_endpoints.binary_search(&EndpointIx::from(index)).is_ok()),
    }
}

fn address(endpoint: &Endpoint) -> Option<String> {
    let Endpoint { host, port, .. } = endpoint;
    if endpoint.is_discovered() {
        return None;
    }
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}
