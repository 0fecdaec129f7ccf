//! Summaries of regions and services, and the caller's identity.

use super::auth::Caller;
use super::extract::{PathParams, QueryParams};
use super::{HttpError, JsonResult, Shared};
use crate::runtime::clock;
use crate::shares::Shares;
use axum::Json;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api as api;
use tidegate_conditions::outages;
use tidegate_controller::Model;
use tidegate_domain::{ClassIx, Fleet, Health, MoveKind, Permitted, RegionIx, Service};

/// Default and maximum number of services on a page.
const PAGE_MAX: usize = 1_000;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/whoami", responses((status = 200, body = api::WhoAmI))))]
pub(super) async fn whoami(caller: Caller) -> Json<api::WhoAmI> {
    Json(api::WhoAmI::of(&caller))
}

#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct RegionQuery {
    /// A service such as `payroll`, or a class such as `payroll/eu`. The default is all traffic.
    traffic: Option<String>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/regions", params(RegionQuery), responses((status = 200, body = api::Regions))))]
pub(super) async fn regions(_: Caller, app: Shared, query: QueryParams<RegionQuery>) -> JsonResult<api::Regions> {
    let model = app.model()?;
    let fleet = &model.fleet;
    let shares = Shares::new(&model);
    let classes = match query.0.traffic.as_deref() {
        Some(traffic) => selected_classes(fleet, traffic)?,
        None => (0..fleet.classes.len()).map(ClassIx::from).collect(),
    };
    let groups = fleet.groups.iter().enumerate().map(|(i, group)| api::GroupLine {
        name: group.name.to_string(),
        jurisdiction: group.jurisdiction.to_string(),
        shares: shares.of(&classes, Some(i.into())),
    });
    Ok(Json(api::Regions {
        api_version: api::VERSION.to_owned(),
        classes: count(classes.len()),
        permitted: permitted(fleet, &classes),
        regions: region_lines(&model, &classes, &shares.of(&classes, None)),
        groups: groups.filter(|group| !group.shares.is_empty()).collect(),
        has_prices: fleet.economics.is_some(),
    }))
}

fn region_lines(model: &Model, classes: &[ClassIx], shares: &[api::RegionShare]) -> Vec<api::RegionLine> {
    let fleet = &model.fleet;
    let loads = model.loads.by_region(clock::mono());
    let unreachable = outages::unreachable_regions(model);
    // A region is healthy while any service works there, which says too little about one selected service. So with one
    // service selected, a region also counts as down if all of that service's endpoints there are.
    let services: BTreeSet<_> = classes.iter().map(|class| fleet.classes[class.at()].service).collect();
    let mut is_down: BTreeMap<RegionIx, bool> = BTreeMap::new();
    for (endpoint, state) in fleet.endpoints.iter().zip(&model.state.endpoints) {
        if services.len() == 1 && services.contains(&endpoint.service) {
            let all_down = is_down.entry(endpoint.region).or_insert(true);
            *all_down &= state.health == Health::Down;
        }
    }
    let serving = fleet.regions.iter().enumerate().filter(|(_, region)| !region.vantage_only);
    let lines = serving.map(|(i, region)| {
        let ix = RegionIx::from(i);
        let name = region.name.to_string();
        // Policy has answers only for countries with endpoints.
        let denies = |class: ClassIx, kind: MoveKind| {
            model.mask.answers.get(&(class, region.jurisdiction, kind)).is_some_and(|answer| !answer.allow)
        };
        let forbids = |class: ClassIx| !fleet.permits(class, ix) || MoveKind::ALL.iter().all(|k| denies(class, *k));
        let health = if is_down.get(&ix) == Some(&true) {
            Health::Down.as_str()
        } else if unreachable.contains(&ix) {
            "unreachable"
        } else if !fleet.has_endpoints(ix) {
            "empty"
        } else {
            outages::region_health(model, ix).as_str()
        };
        api::RegionLine {
            jurisdiction: region.jurisdiction.to_string(),
            health: health.to_owned(),
            share_bps: shares.iter().find(|share| share.region == name).map_or(0, |share| share.share_bps),
            milli_rps: loads.get(&name).map_or(0, |(rate, _)| *rate),
            capacity_milli_rps: region.capacity.0,
            forbidden_classes: count(classes.iter().filter(|class| forbids(**class)).count()),
            name,
        }
    });
    lines.collect()
}

fn selected_classes(fleet: &Fleet, traffic: &str) -> Result<Vec<ClassIx>, HttpError> {
    let name = traffic.split('/').next().unwrap_or(traffic);
    let mut classes = service(fleet, name)?.classes.clone();
    classes.retain(|class| name == traffic || fleet.class_name(*class) == traffic);
    if classes.is_empty() {
        return Err(HttpError::not_found(
            format!("the fleet has no class `{traffic}`"),
            "`tidegate services` lists them",
        ));
    }
    Ok(classes)
}

fn service<'a>(fleet: &'a Fleet, name: &str) -> Result<&'a Service, HttpError> {
    let found = fleet.services.iter().find(|service| service.name.as_str() == name);
    found.ok_or_else(|| HttpError::unknown_service(name))
}

/// The union of the classes' permitted countries, or `None` for anywhere.
fn permitted(fleet: &Fleet, classes: &[ClassIx]) -> Option<Vec<String>> {
    let mut all = BTreeSet::new();
    for class in classes {
        let Permitted::Only(countries) = &fleet.classes[class.at()].permitted else { return None };
        all.extend(countries.iter().map(ToString::to_string));
    }
    Some(all.into_iter().collect())
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ServiceQuery {
    /// Return only services whose name or domain contains this text, in any case. An exact name comes first.
    search: Option<String>,
    /// Skip this many services.
    offset: Option<usize>,
    /// Maximum number of services, up to 1,000.
    limit: Option<usize>,
}

/// The endpoints of one service, by health.
#[derive(Debug, Clone, Copy, Default)]
struct EndpointCounts {
    all: u32,
    healthy: u32,
    unknown: u32,
}

impl EndpointCounts {
    fn has_failing(self) -> bool {
        self.all > self.healthy + self.unknown
    }
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/services",  params(ServiceQuery), responses((status = 200, body = api::Services))))]
pub(super) async fn services(_: Caller, app: Shared, query: QueryParams<ServiceQuery>) -> JsonResult<api::Services> {
    let model = app.model()?;
    let ServiceQuery { search, offset, limit } = query.0;
    let fleet = &model.fleet;
    let shares = Shares::new(&model);
    let search = search.unwrap_or_default().to_lowercase();
    let mut endpoints: BTreeMap<usize, EndpointCounts> = BTreeMap::new();
    for (i, endpoint) in fleet.endpoints.iter().enumerate() {
        let counts = endpoints.entry(endpoint.service.at()).or_default();
        counts.all += 1;
        let health = model.state.endpoints.get(i).map_or(Health::Unknown, |state| state.health);
        counts.healthy += u32::from(health == Health::Healthy);
        counts.unknown += u32::from(health == Health::Unknown);
    }
    let matches = |s: &Service| s.name.as_str().contains(&search) || s.domains.iter().any(|d| d.contains(&search));
    let found = fleet.services.iter().enumerate().filter(|(_, service)| matches(service));
    let mut found: Vec<_> = found.map(|(i, s)| (s, endpoints.get(&i).copied().unwrap_or_default())).collect();
    // An exact name comes first, and then the services that have a failing endpoint.
    found.sort_by_key(|(service, counts)| (service.name.as_str() != search, !counts.has_failing()));
    let page_size = limit.unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let page = found.iter().skip(offset.unwrap_or(0)).take(page_size);
    let class = |c: &ClassIx| api::ClassLine { name: fleet.class_name(*c), permitted: permitted(fleet, &[*c]) };
    let now = clock::mono();
    let lines = page.map(|(service, counts)| api::ServiceLine {
        name: service.name.to_string(),
        domains: service.domains.clone(),
        classes: service.classes.iter().map(class).collect(),
        endpoints: counts.all,
        endpoints_healthy: counts.healthy,
        endpoints_unknown: counts.unknown,
        shares: shares.of(&service.classes, None),
        impact: app.impact.service_line(service.name.as_str(), now),
    });
    let services = lines.collect();
    let notes = super::impact::summary(&app, &model, now).notes;
    Ok(Json(api::Services { api_version: api::VERSION.to_owned(), total: count(found.len()), services, notes }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/services/{name}/history", params(("name" = String, Path)), responses((status = 200, body = api::ServiceHistory))))]
pub(super) async fn service_history(
    _: Caller,
    app: Shared,
    PathParams(name): PathParams<String>,
) -> JsonResult<api::ServiceHistory> {
    // Fail for a service that the fleet does not have.
    service(&app.model()?.fleet, &name)?;
    let samples = app.service_history.of(&name);
    Ok(Json(api::ServiceHistory { api_version: api::VERSION.to_owned(), now_ms: clock::wall().0, samples }))
}
