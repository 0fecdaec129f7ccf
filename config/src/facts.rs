//! Describes a fleet as named objects with keys and values, spelled as in the files. Both the comparison of two fleets
//! and the revision are derived from this description.
//!
//! Every struct is destructured exhaustively, so a new field does not compile until it is described here. Add it to its
//! object's [`Object::text_keys`], and only if it is set: it then shows in diffs and changes the revision, while a
//! fleet that does not use it keeps its revision.

mod access;
mod economics;
mod ingress;
mod kubernetes;
mod proxies;

pub(crate) use access::ACCESS_OBJECT;

use std::collections::BTreeMap;
use tidegate_domain::{
    Area, AreaIx, Cell, CheckKind, Class, ClassMatch, ClientGroup, ControlPlane, Demand, Endpoint, Fleet, FreezeWindow,
    HealthCheck, Jurisdiction, Listener, Millis, Mode, Permitted, PicoDollars, Probing, Provider, ProviderApi,
    ReferenceHost, Region, RegionIx, Route, SafetyRules, Service, UserPath, Vantage,
};
use tidegate_process::timestamp::format_millis;

/// One object's keys and values, in sorted order.
pub(crate) type Keys = BTreeMap<String, String>;

/// One part of a fleet, such as a region or a class.
pub(crate) struct Object {
    /// For example `Region aws/us-east-1`, `class payroll/eu` or `Rules`.
    pub(crate) name: String,
    /// Keys whose values `canon` encodes in binary. That encoding is frozen, so a key added here would be missing from
    /// the revision. Their wording only affects diffs.
    pub(crate) binary_keys: Keys,
    /// Keys that the revision hashes as text, together with `name`. Rewording one would change revisions.
    pub(crate) text_keys: Keys,
}

impl Object {
    fn binary(name: String, binary_keys: Keys) -> Self {
        Self { name, binary_keys, text_keys: Keys::new() }
    }

    fn text(name: String, text_keys: Keys) -> Self {
        Self { name, binary_keys: Keys::new(), text_keys }
    }
}

/// Collects the keys that have a value.
#[derive(Default)]
struct PresentKeys {
    keys: Keys,
    /// Put before each key.
    prefix: String,
}

impl PresentKeys {
    /// Puts all later keys under `prefix`, until the next call.
    fn under(&mut self, prefix: &str) -> &mut Self {
        self.prefix = format!("{prefix}.");
        self
    }
    fn value(&mut self, key: &str, value: Option<impl ToString>) -> &mut Self {
        if let Some(value) = value {
            self.keys.insert(format!("{}{key}", self.prefix), value.to_string());
        }
        self
    }
    fn flag(&mut self, key: &str, is_set: bool) -> &mut Self {
        self.value(key, is_set.then_some(true))
    }
    fn time(&mut self, key: &str, span: Option<Millis>) -> &mut Self {
        self.value(key, span.map(time))
    }
    /// For items that contain no comma.
    fn list(&mut self, key: &str, items: &[impl ToString]) -> &mut Self {
        self.value(key, items.iter().map(ToString::to_string).reduce(|all, next| all + ", " + &next))
    }
    fn numbered(&mut self, key: &str, items: impl Iterator<Item = String>) -> &mut Self {
        for (i, item) in items.enumerate() {
            self.value(&format!("{key}[{i}]"), Some(item));
        }
        self
    }
}

/// All keys of a fleet, by the name of their object.
pub(crate) fn facts(fleet: &Fleet) -> BTreeMap<String, Keys> {
    let mut all: BTreeMap<String, Keys> = BTreeMap::new();
    for Object { name, binary_keys: mut keys, text_keys } in objects(fleet) {
        keys.extend(text_keys);
        all.insert(name, keys);
    }
    // The revision leaves out the default mode, but a comparison must name it.
    all.entry("Rules".to_owned()).or_default().insert("mode".to_owned(), fleet.rules.mode.to_string());
    all
}

/// All objects of a fleet. The revision hashes their text keys in this order, so add new kinds without reordering
/// these.
pub(crate) fn objects(fleet: &Fleet) -> Vec<Object> {
    let Fleet {
        revision: _,
        local_cell: _, // not part of the configuration
        kubernetes,
        regions,
        services,
        sidecars,
        control_plane: own_control_plane,
        access: own_access,
        cells,
        economics,
        providers,
        apis,
        areas,
        classes,
        endpoints,
        vantages,
        probing,
        references,
        groups,
        ingress: own_ingress,
        rules: own_rules,
    } = fleet;
    let mut all = kubernetes::objects(kubernetes, fleet);
    all.extend(regions.iter().map(|own| region(own, fleet)));
    all.extend(services.iter().map(|own| service(own, fleet)));
    all.extend(sidecars.iter().map(|own| proxies::sidecar(own, fleet)));
    all.extend(own_control_plane.iter().map(|own| control_plane(own, fleet)));
    all.extend(cells.iter().map(|own| cell(own, fleet)));
    all.extend(economics.iter().flat_map(|own| economics::objects(own, fleet)));
    for (i, Provider { name }) in providers.iter().enumerate() {
        let api = apis.iter().find(|a| a.provider.at() == i);
        let status = api.map_or_else(|| "none".to_owned(), api_status);
        all.push(Object::binary(format!("Provider {name}"), keys([("apiStatus", status)])));
    }
    for Area { name, rings } in areas {
        let ring = |ring: &Vec<AreaIx>| format!("[{}]", listed(ring.iter().map(|a| &fleet.areas[a.at()].name)));
        let rings = format!("[{}]", listed(rings.iter().map(ring)));
        all.push(Object::binary(format!("Area {name}"), keys([("rings", rings)])));
    }
    for (i, own) in classes.iter().enumerate() {
        all.push(class(class_fact(i, fleet), own, fleet));
    }
    for endpoint in endpoints {
        all.push(Object::binary(endpoint_fact(endpoint, fleet), keys([("name", endpoint.name.to_string())])));
    }
    for Vantage { name, region, gossip } in vantages {
        let values = keys([("region", fleet.regions[region.at()].name.to_string()), ("gossip", gossip.clone())]);
        all.push(Object::binary(format!("Vantage {name}"), values));
    }
    for ReferenceHost { name, address, network } in references {
        let values = keys([("address", address.clone()), ("network", network.to_string())]);
        all.push(Object::binary(format!("Reference {name}"), values));
    }
    for ClientGroup { name, area, jurisdiction } in groups {
        let area = fleet.areas[area.at()].name.to_string();
        let binary_keys = keys([("area", area), ("jurisdiction", jurisdiction.to_string())]);
        let edge = own_ingress.edge(name.as_str()).map(|edge| &own_ingress.edges[edge.at()]);
        let text_keys = edge.map(|edge| ingress::edge(edge, fleet)).unwrap_or_default();
        all.push(Object { name: format!("ClientGroup {name}"), binary_keys, text_keys });
    }
    all.extend(own_ingress.names.iter().map(|own| ingress::name(own, fleet)));
    all.extend(own_ingress.zones.iter().map(|own| ingress::zone(own, fleet)));
    all.push(Object {
        name: "Rules".to_owned(),
        binary_keys: rules(own_rules),
        text_keys: optional_rules(own_rules.mode, probing),
    });
    all.extend(own_access.iter().map(access::object));
    all
}

/// The names of the objects that are classes or endpoints.
pub(crate) fn class_and_endpoint_objects(fleet: &Fleet) -> impl Iterator<Item = String> {
    let classes = (0..fleet.classes.len()).map(|index| class_fact(index, fleet));
    classes.chain(fleet.endpoints.iter().map(|endpoint| endpoint_fact(endpoint, fleet)))
}

fn class_fact(index: usize, fleet: &Fleet) -> String {
    format!("class {}", fleet.class_name(index.into()))
}

fn optional_rules(mode: Mode, probing: &Probing) -> Keys {
    // The sample is not written in any file. `canon` hashes it.
    let Probing { budget, sample: _ } = probing;
    let mut set = PresentKeys::default();
    set.value("probeBudget", *budget);
    set.value("mode", (mode != Mode::Full).then_some(mode));
    set.keys
}

fn control_plane(ControlPlane { servers, store, locations }: &ControlPlane, fleet: &Fleet) -> Object {
    let mut values = keys([
        ("servers", format!("[{}]", region_names(servers, fleet))),
        ("store", format!("[{}]", region_names(store, fleet))),
    ]);
    for location in locations {
        values.insert(format!("locations.{}", location.name), region_names(&[location.region], fleet));
    }
    Object::text("ControlPlane".to_owned(), values)
}

fn cell(Cell { name, groups, regions, servers }: &Cell, fleet: &Fleet) -> Object {
    let values = keys([
        ("clientGroups", format!("[{}]", listed(groups.iter()))),
        ("regions", format!("[{}]", region_names(regions, fleet))),
        ("servers", format!("[{}]", listed(servers.iter()))),
    ]);
    Object::text(format!("Cell {name}"), values)
}

/// The object name of an endpoint: its address, service and region. Its own name may be derived from its position in
/// a list, and a change of that must not look like a new endpoint.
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
        ClassMatch::Claim { parents, name, value, in_array } => {
            // A claim's name may contain dots, so a path is shown as a list.
            let path = listed(parents.iter().chain([name]));
            let claim = if parents.is_empty() { path } else { format!("[{path}]") };
            if *in_array {
                format!("token claim `{claim}` containing `{value}`")
            } else {
                format!("token claim `{claim}: {value}`")
            }
        }
        ClassMatch::All => "any host and path".to_owned(),
    }
}

fn keys<const N: usize>(values: [(&str, String); N]) -> Keys {
    values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn listed<T: ToString>(items: impl Iterator<Item = T>) -> String {
    items.map(|i| i.to_string()).collect::<Vec<_>>().join(", ")
}

fn region_names(regions: &[RegionIx], fleet: &Fleet) -> String {
    listed(regions.iter().map(|region| &fleet.regions[region.at()].name))
}

fn time(span: Millis) -> String {
    format!("{} ms", span.0)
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
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path: _, options: _ } = check;
    let url = match kind {
        CheckKind::Http { path, tls, host: _ } => format!("{}://{host}:{port}{path}", scheme(*tls)),
        CheckKind::Tcp | CheckKind::Grpc { .. } => format!("{host}:{port}"),
    };
    format!(
        "{url} (every {} ms, within {} ms, failing after {unhealthy_after}, healthy after {healthy_after})",
        interval.0, timeout.0
    )
}

fn region(region: &Region, fleet: &Fleet) -> Object {
    let Region {
        name,
        provider: _, // part of the name
        jurisdiction,
        area,
        zone,
        capacity,
        safe_utilisation,
        cost_per_million,
        vantage_only,
        is_estimated,
        address_ranges,
    } = region;
    let binary_keys = keys([
        ("jurisdiction", jurisdiction.to_string()),
        ("area", fleet.areas[area.at()].name.to_string()),
        ("zone", zone.as_ref().map_or("none".to_owned(), ToString::to_string)),
        ("capacity", capacity.to_string()),
        ("safeUtilisation", safe_utilisation.to_string()),
        ("costPerMillion", money(*cost_per_million)),
        ("vantageOnly", vantage_only.to_string()),
    ]);
    let mut set = PresentKeys::default();
    set.list("addressRanges", address_ranges).flag("estimated", *is_estimated);
    Object { name: format!("Region {name}"), binary_keys, text_keys: set.keys }
}

fn service(service: &Service, fleet: &Fleet) -> Object {
    let Service { name, listener, domains, routes, classes, unmatched, check, upstream, jwt, accepted_gaps } = service;
    let Listener { name: listener_name, address, port, settings } = listener;
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path, options } = check;
    let mut set = PresentKeys::default();
    for gap in accepted_gaps {
        set.under(&format!("acceptedGaps[{}]", gap.location)).value("reason", Some(&gap.reason));
    }
    proxies::listener(settings, set.under("listener"));
    proxies::health_check(options, set.under("healthCheck"));
    proxies::upstream(upstream, set.under("upstream"));
    if let Some(jwt) = jwt {
        proxies::jwt(jwt, set.under("jwt"));
    }
    let mut route_summaries = Vec::new();
    for (i, Route { prefix, timeout, per_try_timeout, retries, options }) in routes.iter().enumerate() {
        let wait = match options.response_headers_timeout {
            Some(limit) => format!("headers within {}", time(limit)),
            None => format!("timeout {}", time(*timeout)),
        };
        let limits = format!("{wait}, per try {}, {retries} retries", time(*per_try_timeout));
        route_summaries.push(format!("{prefix} ({limits})"));
        proxies::route(options, &format!("routes[{i}]"), &mut set);
    }
    let class_name = |c: &tidegate_domain::ClassIx| fleet.classes[c.at()].name.to_string();
    let binary_keys = keys([
        ("listener", format!("{listener_name} at {address}:{port}")),
        ("domains", listed(domains.iter())),
        ("routes", route_summaries.join(", ")),
        ("classes in order", listed(classes.iter().map(class_name))),
        ("unmatched", unmatched.as_ref().map_or("none".to_owned(), class_name)),
        ("healthCheck", check_summary(kind)),
        ("healthCheck.interval", time(*interval)),
        ("healthCheck.timeout", time(*timeout)),
        ("healthCheck.unhealthyAfter", unhealthy_after.to_string()),
        ("healthCheck.healthyAfter", healthy_after.to_string()),
        ("healthCheck.userPath", user_path.as_ref().map_or("none".to_owned(), user_path_summary)),
    ]);
    Object { name: format!("Service {name}"), binary_keys, text_keys: set.keys }
}

fn check_summary(kind: &CheckKind) -> String {
    let for_host = |host: &Option<String>| host.as_ref().map_or(String::new(), |h| format!(" for host {h}"));
    match kind {
        CheckKind::Tcp => "tcp".to_owned(),
        CheckKind::Http { path, tls, host } => format!("{}://{path}{}", scheme(*tls), for_host(host)),
        CheckKind::Grpc { service, tls, host } => {
            let target = if service.is_empty() { "the whole server" } else { service };
            format!("grpc {target}{}{}", if *tls { " over TLS" } else { "" }, for_host(host))
        }
    }
}

fn user_path_summary(user_path: &UserPath) -> String {
    let UserPath { path, tls, host, header, interval, timeout } = user_path;
    let host = host.as_ref().map_or(String::new(), |host| format!(" for host {host}"));
    let header = header.as_ref().map_or(String::new(), |(name, value)| format!(" with {name}: {value}"));
    format!("{}://{path}{host}{header} (every {} ms, within {} ms)", scheme(*tls), interval.0, timeout.0)
}

fn class(name: String, class: &Class, fleet: &Fleet) -> Object {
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
        rate_limit,
    } = class;
    let demand = demand.iter().map(|Demand { group, load }| format!("{} {load}", fleet.groups[group.at()].name));
    let binary_keys = keys([
        ("permitted", permitted(permitted_set)),
        ("match", matched(matched_by)),
        ("clientCanSet", client_can_set.to_string()),
        ("priority", priority.to_string()),
        ("demand", listed(demand)),
        ("providerShareMax", provider_share_max.to_string()),
        ("migrationCost", money(*migration_cost)),
    ]);
    let mut set = PresentKeys::default();
    proxies::rate("rateLimit", *rate_limit, &mut set);
    Object { name, binary_keys, text_keys: set.keys }
}

fn rules(rules: &SafetyRules) -> Keys {
    let SafetyRules {
        mode: _, // a text key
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
        ("settle", time(*settle)),
        ("minDwell", time(*min_dwell)),
        ("reportFresh", time(*report_max_age)),
        ("massFailureWindow", time(*mass_failure_window)),
        ("unknownAlarm", time(*unknown_alarm)),
        ("upAfter", time(*up_after)),
        ("economicMargin", economic_margin.to_string()),
        ("freeze", listed(freeze.iter().map(window))),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of keys that `canon` encodes for each kind of object. It never grows.
    const BINARY_KEYS: [(&str, usize); 15] = [
        ("Area", 1),
        ("Budget", 2),
        ("ClientGroup", 2),
        ("Economics", 4),
        ("Pool", 5),
        ("Provider", 1),
        ("Reference", 2),
        ("Region", 7),
        ("Rules", 10),
        ("Service", 11),
        ("Tariff", 9),
        ("Vantage", 2),
        ("Workload", 15),
        ("class", 7),
        ("endpoint", 1),
    ];

    #[test]
    fn no_key_is_compared_but_left_out_of_the_revision() {
        let mut found = BTreeMap::new();
        for (_, files) in crate::EXAMPLES {
            let files = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
            let fleet = crate::load_documents(files.collect()).unwrap().fleet;
            for object in objects(&fleet).iter().filter(|object| !object.binary_keys.is_empty()) {
                let kind = object.name.split(' ').next().unwrap();
                found.insert(kind.to_owned(), object.binary_keys.len());
            }
        }
        let expected = BTreeMap::from(BINARY_KEYS.map(|(kind, count)| (kind.to_owned(), count)));
        assert_eq!(found, expected, "a new key belongs in `text_keys`");
    }
}
