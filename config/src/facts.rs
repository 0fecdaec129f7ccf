//! Flattens a fleet into named objects with key-value pairs, spelled as in the files, for comparison. Every struct is
//! destructured exhaustively so that no new field is missed.

pub(crate) mod economics;
pub(crate) mod kubernetes;
pub(crate) mod proxies;

use std::collections::BTreeMap;
use tidegate_domain::{
    Area, AreaIx, Cell, CheckKind, Class, ClassMatch, ClientGroup, ControlPlane, Endpoint, Fleet, FreezeWindow,
    HealthCheck, Jurisdiction, Listener, Permitted, PicoDollars, Provider, ProviderApi, ReferenceHost, Region,
    RegionIx, Route, SafetyRules, Service, UserPath, Vantage,
};
use tidegate_process::timestamp::format_millis;

/// One object's keys and values, in sorted order.
pub(crate) type Keys = BTreeMap<String, String>;

/// All objects of a fleet by name, such as `Region aws/us-east-1`, `class payroll/eu` or `Rules`. Endpoints are keyed
/// by address, so that a changed derived name is not a new endpoint.
pub(crate) fn facts(fleet: &Fleet) -> BTreeMap<String, Keys> {
    let Fleet {
        economics,
        kubernetes: _,
        sidecars: _,
        control_plane: _,
        cells: _,
        local_cell: _,
        revision: _,
        providers,
        areas,
        regions,
        services,
        classes,
        endpoints,
        vantages,
        references,
        groups,
        rules: values,
        apis,
    } = fleet;
    let mut all = BTreeMap::new();
    for (i, Provider { name }) in providers.iter().enumerate() {
        let api = apis.iter().find(|a| a.provider.at() == i);
        let values = api.map_or_else(|| "none".to_owned(), api_status);
        all.insert(format!("Provider {name}"), keys([("apiStatus", values)]));
    }
    for Area { name, rings } in areas {
        let ring = |ring: &Vec<AreaIx>| format!("[{}]", listed(ring.iter().map(|a| &fleet.areas[a.at()].name)));
        let rings = format!("[{}]", listed(rings.iter().map(ring)));
        all.insert(format!("Area {name}"), keys([("rings", rings)]));
    }
    all.extend(regions.iter().map(|r| (format!("Region {}", r.name), region(r, fleet))));
    all.extend(services.iter().map(|s| (format!("Service {}", s.name), service(s, fleet))));
    for (object, keys) in proxies::facts(fleet) {
        all.entry(object).or_default().extend(keys);
    }
    let class_object = |i: usize| format!("class {}", fleet.class_name(i.into()));
    all.extend(classes.iter().enumerate().map(|(i, c)| (class_object(i), class(c, fleet))));
    for e in endpoints {
        all.insert(endpoint_fact(e, fleet), keys([("name", e.name.to_string())]));
    }
    for Vantage { name, region, gossip } in vantages {
        let region = fleet.regions[region.at()].name.to_string();
        all.insert(format!("Vantage {name}"), keys([("region", region), ("gossip", gossip.clone())]));
    }
    for ReferenceHost { name, address, network } in references {
        let values = keys([("address", address.clone()), ("network", network.to_string())]);
        all.insert(format!("Reference {name}"), values);
    }
    for ClientGroup { name, area, jurisdiction } in groups {
        let area = fleet.areas[area.at()].name.to_string();
        let values = keys([("area", area), ("jurisdiction", jurisdiction.to_string())]);
        all.insert(format!("ClientGroup {name}"), values);
    }
    all.insert("Rules".to_owned(), rules(values));
    all.extend(control_plane(fleet));
    all.extend(cells(fleet));
    all.extend(kubernetes::facts(fleet));
    all.extend(economics.iter().flat_map(|values| economics::facts(values, fleet)));
    all
}

/// The revision hashes these texts, so they must not change.
pub(crate) fn control_plane(fleet: &Fleet) -> Option<(String, Keys)> {
    let ControlPlane { servers, store } = fleet.control_plane.as_ref()?;
    let names = |regions: &[RegionIx]| format!("[{}]", listed(regions.iter().map(|r| &fleet.regions[r.at()].name)));
    Some(("ControlPlane".to_owned(), keys([("servers", names(servers)), ("store", names(store))])))
}

/// The revision hashes these texts, so they must not change.
pub(crate) fn cells(fleet: &Fleet) -> impl Iterator<Item = (String, Keys)> {
    fleet.cells.iter().map(|Cell { name, groups, regions, servers }| {
        let regions = format!("[{}]", listed(regions.iter().map(|r| &fleet.regions[r.at()].name)));
        let groups = format!("[{}]", listed(groups.iter()));
        let servers = format!("[{}]", listed(servers.iter()));
        (format!("Cell {name}"), keys([("clientGroups", groups), ("regions", regions), ("servers", servers)]))
    })
}

/// The object name of an endpoint: its address, service and region.
pub(crate) fn endpoint_fact(endpoint: &Endpoint, fleet: &Fleet) -> String {
    let Endpoint { name, service, region, host, port } = endpoint;
    let service = &fleet.services[service.at()].name;
    let region = &fleet.regions[region.at()].name;
    let address = if endpoint.is_discovered() { name.to_string() } else { format!("{host}:{port}") };
    format!("endpoint {address} of {service} in {region}")
}

/// Formats a permitted set.
pub(crate) fn permitted(permitted: &Permitted) -> String {
    match permitted {
        Permitted::Anywhere => "anywhere".to_owned(),
        Permitted::Only(set) => listed(set.iter().map(Jurisdiction::to_string)),
    }
}

/// Formats a class selector, such as `x-residency-class: eu`.
pub(crate) fn matched(matched_by: &ClassMatch) -> String {
    match matched_by {
        ClassMatch::Header { name, value } => format!("header `{name}: {value}`"),
        ClassMatch::Host(host) => format!("host `{host}`"),
        ClassMatch::PathPrefix(prefix) => format!("path prefix `{prefix}`"),
        ClassMatch::ClientCertificate(name) => format!("client certificate `{name}`"),
        ClassMatch::Claim { name, value } => format!("token claim `{name}: {value}`"),
        ClassMatch::All => "any host and path".to_owned(),
    }
}

fn keys<const N: usize>(values: [(&str, String); N]) -> Keys {
    values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn listed<T: ToString>(items: impl Iterator<Item = T>) -> String {
    items.map(|i| i.to_string()).collect::<Vec<_>>().join(", ")
}

/// Formats a non-negative amount without rounding, as in the files: `$0.087`.
#[must_use]
pub fn money(PicoDollars(pico): PicoDollars) -> String {
    let whole = pico / 1_000_000_000_000;
    let part = pico % 1_000_000_000_000;
    let part = format!("{part:012}");
    format!("${whole}.{:0<2}", part.trim_end_matches('0'))
}

fn scheme(tls: bool) -> &'static str {
    if tls { "https" } else { "http" }
}

fn api_status(api: &ProviderApi) -> String {
    let ProviderApi { provider: _, host, port, check } = api;
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path: _ } = check;
    let url = match kind {
        CheckKind::Http { path, tls, host: _ } => format!("{}://{host}:{port}{path}", scheme(*tls)),
        CheckKind::Tcp | CheckKind::Grpc { .. } => format!("{host}:{port}"),
    };
    format!(
        "{url} (every {} ms, within {} ms, failing after {unhealthy_after}, healthy after {healthy_after})",
        interval.0, timeout.0
    )
}

fn region(region: &Region, fleet: &Fleet) -> Keys {
    let Region {
        name: _,
        provider: _, // part of the name
        jurisdiction,
        area,
        zone,
        capacity,
        safe_utilisation,
        cost_per_million,
        vantage_only,
        address_ranges: _,
    } = region;
    keys([
        ("jurisdiction", jurisdiction.to_string()),
        ("area", fleet.areas[area.at()].name.to_string()),
        ("zone", zone.as_ref().map_or("none".to_owned(), ToString::to_string)),
        ("capacity", capacity.to_string()),
        ("safeUtilisation", safe_utilisation.to_string()),
        ("costPerMillion", money(*cost_per_million)),
        ("vantageOnly", vantage_only.to_string()),
    ])
}

fn service(service: &Service, fleet: &Fleet) -> Keys {
    let Service { name: _, listener, domains, routes, classes, unmatched, check, upstream: _, jwt: _ } = service;
    let Listener { name, address, port, settings: _ } = listener;
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path } = check;
    let for_host = |host: &Option<String>| host.as_ref().map_or(String::new(), |h| format!(" for host {h}"));
    let kind = match kind {
        CheckKind::Tcp => "tcp".to_owned(),
        CheckKind::Http { path, tls, host } => format!("{}://{path}{}", scheme(*tls), for_host(host)),
        CheckKind::Grpc { service, tls, host } => {
            let target = if service.is_empty() { "the whole server" } else { service };
            format!("grpc {target}{}{}", if *tls { " over TLS" } else { "" }, for_host(host))
        }
    };
    let route = |Route { prefix, timeout, per_try_timeout, retries, options: _ }: &Route| {
        format!("{prefix} (timeout {} ms, per try {} ms, {retries} retries)", timeout.0, per_try_timeout.0)
    };
    let class_name = |c: &tidegate_domain::ClassIx| fleet.classes[c.at()].name.to_string();
    keys([
        ("listener", format!("{name} at {address}:{port}")),
        ("domains", listed(domains.iter())),
        ("routes", listed(routes.iter().map(route))),
        ("classes in order", listed(classes.iter().map(class_name))),
        ("unmatched", unmatched.as_ref().map_or("none".to_owned(), class_name)),
        ("healthCheck", kind),
        ("healthCheck.interval", format!("{} ms", interval.0)),
        ("healthCheck.timeout", format!("{} ms", timeout.0)),
        ("healthCheck.unhealthyAfter", unhealthy_after.to_string()),
        ("healthCheck.healthyAfter", healthy_after.to_string()),
        ("healthCheck.userPath", user_path.as_ref().map_or("none".to_owned(), user_path_summary)),
    ])
}

fn user_path_summary(user_path: &UserPath) -> String {
    let UserPath { path, tls, host, header, interval, timeout } = user_path;
    let host = host.as_ref().map_or(String::new(), |host| format!(" for host {host}"));
    let header = header.as_ref().map_or(String::new(), |(name, value)| format!(" with {name}: {value}"));
    format!("{}://{path}{host}{header} (every {} ms, within {} ms)", scheme(*tls), interval.0, timeout.0)
}

fn class(class: &Class, fleet: &Fleet) -> Keys {
    let Class {
        name: _,
        service: _, // part of the full name
        permitted: permitted_set,
        matched_by,
        client_can_set,
        priority,
        demand,
        provider_share_max,
        migration_cost,
    } = class;
    let demand = demand.iter().map(|d| format!("{} {}", fleet.groups[d.group.at()].name, d.load));
    keys([
        ("permitted", permitted(permitted_set)),
        ("match", matched(matched_by)),
        ("clientCanSet", client_can_set.to_string()),
        ("priority", priority.to_string()),
        ("demand", listed(demand)),
        ("providerShareMax", provider_share_max.to_string()),
        ("migrationCost", money(*migration_cost)),
    ])
}

fn rules(rules: &SafetyRules) -> Keys {
    let SafetyRules {
        min_serving_regions,
        share_cap,
        settle,
        min_dwell,
        report_max_age,
        mass_failure_window,
        unknown_alarm,
        up_after,
        economic_margin,
        freeze,
    } = rules;
    let window = |FreezeWindow { from, until, reason }: &FreezeWindow| {
        format!("{} to {} ({reason})", format_millis(from.0), format_millis(until.0))
    };
    keys([
        ("minRegionsOn", min_serving_regions.to_string()),
        ("shareCap", share_cap.to_string()),
        ("settle", format!("{} ms", settle.0)),
        ("minDwell", format!("{} ms", min_dwell.0)),
        ("reportFresh", format!("{} ms", report_max_age.0)),
        ("massFailureWindow", format!("{} ms", mass_failure_window.0)),
        ("unknownAlarm", format!("{} ms", unknown_alarm.0)),
        ("upAfter", format!("{} ms", up_after.0)),
        ("economicMargin", economic_margin.to_string()),
        ("freeze", listed(freeze.iter().map(window))),
    ])
}
