//! Builds a run's configuration from the shipped example and writes it as the documents that the server reads. Only
//! addresses, TLS, and the prices and rules that a scenario changes, differ from the example.

pub mod clusters;
mod proxies;

use crate::fleet_builder::{document, file};
use crate::topology::Topology;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tidegate_domain::{
    Bps, CheckKind, ClassMatch, Endpoint, Fleet, KeyPairFiles, Millis, Permitted, PicoDollars, Service,
};

/// The written file that has the client groups, and nothing else.
pub(crate) const CLIENTS_FILE: &str = "clients.yaml";
/// The example's region in Belgium, which the classes with residency rules may not use.
pub(crate) const BELGIUM: &str = "gcp/europe-west1";
/// The example's regions in the United States. In the cost scenarios, the first hosts the database primary and fails.
pub(crate) const US_REGIONS: [&str; 3] = ["aws/us-east-1", "gcp/us-east4", "azure/eastus"];

/// A fleet with its policy documents.
#[derive(Debug, Clone)]
pub struct FleetConfig {
    pub fleet: Fleet,
    /// Policy and price documents as (path, text), passed through unchanged.
    pub policy: Vec<(String, String)>,
    pub server_flags: Vec<String>,
    /// A region that runs one process per endpoint, so that endpoints can be killed individually.
    pub machines: Option<&'static str>,
    /// Keep the declared demand instead of replacing it with the actual load.
    pub keep_demand: bool,
}

/// Reads the shipped example.
pub(crate) fn example() -> anyhow::Result<FleetConfig> {
    load_example(tidegate_config::example_payroll())
}

/// Reads the payroll example with some of its files replaced or added.
pub(crate) fn example_with(files: &[(&str, &str)]) -> anyhow::Result<FleetConfig> {
    let mut documents = tidegate_config::example_payroll();
    documents.retain(|(path, _)| files.iter().all(|(replaced, _)| replaced != path));
    documents.extend(files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())));
    load_example(documents)
}

impl FleetConfig {
    /// Adds a pass-through file and reloads the fleet.
    pub fn with_file(mut self, path: &str, text: String) -> anyhow::Result<Self> {
        self.policy.push((path.to_owned(), text));
        let loaded = tidegate_config::load_documents(documents(&self.fleet, &self.policy)?);
        Ok(Self { fleet: loaded.map_err(|faults| anyhow::anyhow!("{faults}"))?.fleet, ..self })
    }
}

fn load_example(documents: Vec<(String, String)>) -> anyhow::Result<FleetConfig> {
    let loaded = tidegate_config::load_documents(documents).map_err(|e| anyhow::anyhow!("the shipped example: {e}"))?;
    let names = |texts: &[(String, String)]| texts.iter().map(|(path, _)| path.clone()).collect::<Vec<_>>();
    let spec = json!({"files": names(&loaded.policy), "tests": names(&loaded.policy_tests)});
    let mut policy = vec![file("policy.yaml", &[document("Policy", "residency", &spec)])];
    policy.extend(loaded.policy);
    policy.extend(loaded.policy_tests);
    Ok(FleetConfig {
        fleet: without_gateway(loaded.fleet),
        policy,
        server_flags: Vec::new(),
        machines: None,
        keep_demand: false,
    })
}

/// The examples have a gateway in front that sets the class header. The harness's clients send it themselves.
fn without_gateway(mut fleet: Fleet) -> Fleet {
    for service in &mut fleet.services {
        service.listener.settings.trusted_hops = None;
    }
    for class in &mut fleet.classes {
        class.client_can_set |= matches!(class.matched_by, ClassMatch::Header { .. });
    }
    fleet
}

/// Adapts `fleet` to the harness: sets its addresses, shortens the dwell time to 20 s, and declares the actual load as
/// demand. `loads` is requests per second by client group.
pub(crate) fn adapt_to_topology(mut fleet: Fleet, topology: &Topology, loads: &BTreeMap<String, u64>) -> Fleet {
    for endpoint in fleet.endpoints.iter_mut().filter(|e| !e.is_discovered()) {
        if let Some(at) = topology.regions.iter().find_map(|r| r.endpoints.get(endpoint.name.as_str())) {
            endpoint.host = at.ip().to_string();
            endpoint.port = at.port();
        }
    }
    for vantage in &mut fleet.vantages {
        if let Some(at) = topology.vantages.iter().find(|v| v.name == vantage.name.as_str()) {
            vantage.gossip = at.gossip.to_string();
        }
    }
    for reference in &mut fleet.references {
        if let Some(at) = topology.references.get(reference.name.as_str()) {
            reference.address = at.to_string();
        }
    }
    for (group, rps) in loads {
        let in_group = |d: &tidegate_domain::Demand| fleet.groups[d.group.at()].name.as_str() == group;
        let declared: u64 =
            fleet.classes.iter().flat_map(|c| &c.demand).filter(|d| in_group(d)).map(|d| d.load.0).sum();
        for demand in fleet.classes.iter_mut().flat_map(|c| c.demand.iter_mut()).filter(|d| declared > 0 && in_group(d))
        {
            demand.load.0 = demand.load.0 * rps * 1000 / declared;
        }
    }
    // Without namespaces all proxies share the host's ports. Envoy gets its own address here; edges get
    // theirs from a flag.
    if topology.network == "loopback"
        && let Some(envoy) = topology.proxy("envoy")
    {
        for service in &mut fleet.services {
            service.listener.address = envoy.address.ip().to_string();
        }
    }
    // Cost scenarios set their own dwell time.
    if fleet.economics.is_none() {
        fleet.rules.min_dwell = Millis(20_000);
    }
    fleet
}

/// Shortens recovery, including the hold-down that repeated outages earn. None of these settings affects failover.
pub(crate) fn shorten_recovery(fleet: &mut Fleet) {
    fleet.rules.up_after = Millis(2_000);
    fleet.rules.min_dwell = Millis(1_000);
    fleet.rules.settle = Millis(1_000);
}

/// With several servers, lets one provider carry 80% of a class, because under the example's cap none gets 60% of all
/// requests. Recovery then takes an extra step, so the demo does not use this.
pub(crate) fn concentrate(fleet: &mut Fleet, topology: &Topology) {
    if topology.servers.len() > 1 {
        fleet.classes.iter_mut().for_each(|class| class.provider_share_max = Bps::clamped(8_000));
    }
}

/// Makes `region` cost nothing.
pub(crate) fn make_free(fleet: &mut Fleet, region: &str) {
    for r in fleet.regions.iter_mut().filter(|r| r.name.to_string() == region) {
        r.cost_per_million = PicoDollars(0);
    }
}

/// Removes all residency restrictions, for the control run.
pub(crate) fn permit_everywhere(fleet: &mut Fleet) {
    for class in &mut fleet.classes {
        class.permitted = Permitted::Anywhere;
    }
}

/// Sets the health check path of every service.
pub(crate) fn set_health_path(fleet: &mut Fleet, new_path: &str) {
    for service in &mut fleet.services {
        if let CheckKind::Http { path, .. } = &mut service.check.kind {
            new_path.clone_into(path);
        }
    }
}

/// Adds a domain to the service under load. With `replace`, it replaces the domains that clients use.
pub(crate) fn add_domain(fleet: &mut Fleet, name: &str, replace: bool) {
    let Some(service) = fleet.services.first_mut() else { return };
    if replace {
        service.domains.clear();
    }
    service.domains.push(name.to_owned());
}

/// Scales every declared demand by a percentage.
pub(crate) fn scale_demand(fleet: &mut Fleet, percent: u64) {
    for demand in fleet.classes.iter_mut().flat_map(|c| c.demand.iter_mut()) {
        demand.load.0 = demand.load.0 * percent / 100;
    }
}

/// Scales every serving region's safe utilisation by a percentage.
pub(crate) fn scale_limits(fleet: &mut Fleet, percent: u64) {
    for region in fleet.regions.iter_mut().filter(|r| !r.vantage_only) {
        region.safe_utilisation = Bps::clamped(u64::from(region.safe_utilisation.get()) * percent / 100);
    }
}

/// The documents of `fleet`, followed by the policy files.
pub(crate) fn documents(fleet: &Fleet, policy: &[(String, String)]) -> anyhow::Result<Vec<(String, String)>> {
    anyhow::ensure!(fleet.rules.freeze.is_empty(), "the harness cannot write freeze windows");
    let mut out = vec![
        file("places.yaml", &locations(fleet)),
        file("senses.yaml", &probing(fleet)),
        file(CLIENTS_FILE, &clients(fleet)),
        file("rules.yaml", &[rules(fleet)]),
        file("service.yaml", &fleet.services.iter().map(|s| service(fleet, s)).collect::<Vec<_>>()),
    ];
    out.extend(policy.iter().cloned());
    Ok(out)
}

/// Writes documents under `dir`.
pub(crate) fn write(dir: &Path, documents: &[(String, String)]) -> anyhow::Result<()> {
    for (path, text) in documents {
        let path = dir.join(path);
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::write(&path, text)?;
    }
    Ok(())
}

fn locations(fleet: &Fleet) -> Vec<String> {
    let mut out: Vec<String> =
        fleet.providers.iter().map(|p| document("Provider", p.name.as_str(), &json!({}))).collect();
    let area_name = |ix: tidegate_domain::AreaIx| fleet.areas[ix.at()].name.to_string();
    for area in &fleet.areas {
        let rings: Vec<Vec<String>> =
            area.rings.iter().map(|ring| ring.iter().map(|a| area_name(*a)).collect()).collect();
        out.push(document("Area", area.name.as_str(), &json!({ "rings": rings })));
    }
    for region in &fleet.regions {
        let mut spec = json!({"jurisdiction": region.jurisdiction.as_str(), "area": area_name(region.area)});
        if let Some(zone) = &region.zone {
            spec["zone"] = json!(zone.as_str());
        }
        if region.vantage_only {
            spec["vantageOnly"] = json!(true);
        } else {
            spec["capacity"] = json!(load(region.capacity.0));
            spec["safeUtilisation"] = json!(share(region.safe_utilisation.get()));
            spec["costPerMillion"] = json!(dollars(region.cost_per_million));
        }
        out.push(document("Region", &region.name.to_string(), &spec));
    }
    out
}

fn probing(fleet: &Fleet) -> Vec<String> {
    let mut out = Vec::new();
    for vantage in &fleet.vantages {
        let region = fleet.regions[vantage.region.at()].name.to_string();
        out.push(document("Vantage", vantage.name.as_str(), &json!({"region": region, "gossip": vantage.gossip})));
    }
    for reference in &fleet.references {
        let spec = json!({"address": reference.address, "network": reference.network.as_str()});
        out.push(document("Reference", reference.name.as_str(), &spec));
    }
    out
}

fn clients(fleet: &Fleet) -> Vec<String> {
    let mut out = Vec::new();
    for group in &fleet.groups {
        let area = fleet.areas[group.area.at()].name.as_str();
        let spec = json!({"area": area, "jurisdiction": group.jurisdiction.as_str()});
        out.push(document("ClientGroup", group.name.as_str(), &spec));
    }
    out
}

fn rules(fleet: &Fleet) -> String {
    let rules = &fleet.rules;
    let mut spec = json!({
        "minRegionsOn": rules.min_serving_regions,
        "shareCap": share(rules.share_cap.get()),
        "settle": time(rules.settle),
        "minResidency": time(rules.min_dwell),
        "reportFresh": time(rules.report_max_age),
        "doubtWindow": time(rules.mass_failure_window),
        "unknownAlarm": time(rules.unknown_alarm),
        "upAfter": time(rules.up_after),
        "economicMargin": share(rules.economic_margin.get()),
    });
    // Earlier releases refuse the key.
    if rules.mode != tidegate_domain::Mode::Full {
        spec["mode"] = json!(rules.mode.as_str());
    }
    document("Rules", "rules", &spec)
}

fn service(fleet: &Fleet, service: &Service) -> String {
    let limit = |m: Millis| if m.0 == 0 { "none".to_owned() } else { time(m) };
    let route = |route: &tidegate_domain::Route| {
        let per_try = limit(route.per_try_timeout);
        let mut spec = json!({"prefix": route.prefix, "perTryTimeout": per_try, "retries": route.retries});
        if route.options.response_headers_timeout.is_none() {
            spec["timeout"] = json!(limit(route.timeout));
        }
        proxies::set_route_options(&mut spec, &route.options);
        spec
    };
    let routes: Vec<Value> = service.routes.iter().map(route).collect();
    let mut check = json!({"interval": time(service.check.interval), "timeout": time(service.check.timeout),
        "unhealthyAfter": service.check.unhealthy_after, "healthyAfter": service.check.healthy_after});
    match &service.check.kind {
        CheckKind::Tcp => check["tcp"] = json!({}),
        CheckKind::Http { path, tls, host } => {
            check["http"] = json!({"path": path, "tls": tls});
            if let Some(host) = host {
                check["http"]["host"] = json!(host);
            }
        }
        CheckKind::Grpc { service, tls, host } => {
            check["grpc"] = json!({"service": service, "tls": tls});
            if let Some(host) = host {
                check["grpc"]["host"] = json!(host);
            }
        }
    }
    let classes: Vec<Value> = service.classes.iter().map(|c| class(fleet, &fleet.classes[c.at()])).collect();
    let own = |e: &&Endpoint| fleet.services[e.service.at()].name == service.name && !e.is_discovered();
    let endpoint = |endpoint: &Endpoint| {
        let region = fleet.regions[endpoint.region.at()].name.to_string();
        json!({"name": endpoint.name.as_str(), "region": region, "host": endpoint.host, "port": endpoint.port})
    };
    let endpoints: Vec<Value> = fleet.endpoints.iter().filter(own).map(endpoint).collect();
    let mut spec = json!({
        "domains": service.domains,
        "routes": routes,
        "healthCheck": check,
        "classes": classes,
        "endpoints": endpoints,
    });
    set_connections(&mut spec, service);
    if let Some(provider) = &service.jwt {
        spec["jwt"] = proxies::jwt(provider);
    }
    if let Some(class) = service.unmatched {
        spec["unmatched"] = json!(fleet.classes[class.at()].name.as_str());
    }
    document("Service", service.name.as_str(), &spec)
}

/// Writes the listener of `service`, and its TLS to endpoints, into a Service document's `spec`.
pub(crate) fn set_connections(spec: &mut Value, service: &Service) {
    let listener = &service.listener;
    spec["listener"] = json!({"name": listener.name.as_str(), "address": listener.address, "port": listener.port});
    proxies::set_client_limits(&mut spec["listener"], &listener.settings);
    if let Some(tls) = &listener.settings.tls {
        spec["listener"]["tls"] = json!({"certificates": tls.certificates.iter().map(key_pair).collect::<Value>()});
    }
    if let Some(tls) = &service.upstream.tls {
        let own = tls.client_certificate.as_ref().map(key_pair);
        spec["upstream"] = json!({"tls": {"caFile": tls.ca_file, "hostname": tls.hostname, "clientCertificate": own}});
    }
    if let Some(timeout) = service.upstream.connect_timeout {
        spec["upstream"]["connectTimeout"] = json!(time(timeout));
    }
}

pub(crate) fn key_pair(files: &KeyPairFiles) -> Value {
    json!({"certificateFile": files.certificate_file, "keyFile": files.key_file})
}

fn class(fleet: &Fleet, class: &tidegate_domain::Class) -> Value {
    let permitted: Vec<String> = match &class.permitted {
        Permitted::Anywhere => vec!["anywhere".to_owned()],
        Permitted::Only(set) => set.iter().map(ToString::to_string).collect(),
    };
    let mut spec = json!({
        "name": class.name.as_str(),
        "permitted": permitted,
        "priority": class.priority,
        "providerShareMax": share(class.provider_share_max.get()),
        "migrationCost": dollars(class.migration_cost),
    });
    match &class.matched_by {
        ClassMatch::Header { name, value } => {
            spec["match"] = json!({"header": {"name": name, "value": value}});
            spec["clientCanSet"] = json!(class.client_can_set);
        }
        ClassMatch::Host(host) => spec["match"] = json!({ "host": host }),
        ClassMatch::PathPrefix(prefix) => spec["match"] = json!({ "pathPrefix": prefix }),
        ClassMatch::ClientCertificate(name) => spec["match"] = json!({ "clientCertificate": name }),
        ClassMatch::Claim { parents, name, value, in_array } => {
            let path: Vec<&String> = parents.iter().chain([name]).collect();
            let comparison = if *in_array { "contains" } else { "value" };
            spec["match"] = json!({ "jwtClaim": { "path": path, comparison: value } });
        }
        ClassMatch::All => {}
    }
    if let Some(limit) = class.rate_limit {
        spec["rateLimit"] = proxies::rate(limit);
    }
    let demand = class.demand.iter().map(|d| (fleet.groups[d.group.at()].name.to_string(), json!(load(d.load.0))));
    spec["demand"] = Value::Object(demand.collect());
    spec
}

fn time(duration: Millis) -> String {
    format!("{}ms", duration.0)
}
fn share(bps: u16) -> String {
    format!("{}.{:02} %", bps / 100, bps % 100)
}
fn load(milli: u64) -> String {
    format!("{}.{:03} rps", milli / 1000, milli % 1000)
}
fn dollars(m: PicoDollars) -> String {
    format!("${}.{:012}", m.0 / 1_000_000_000_000, m.0.rem_euclid(1_000_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;
    use crate::topology::{ControlPlane, Groups, Layout, Sites, lay_out};

    #[test]
    fn written_fleet_round_trips() {
        let config = example().expect("example");
        let groups = Groups::of(&config.fleet).ok();
        let layout = Layout { groups, site_per: Sites::Provider, control: ControlPlane::Single };
        let topology = lay_out(&config.fleet, &Network::Loopback { slot: 3 }, &layout).expect("topology");
        let loads = BTreeMap::from([("edge-de".to_owned(), 400), ("edge-us".to_owned(), 200)]);
        let fleet = adapt_to_topology(config.fleet, &topology, &loads);
        let total: u64 = fleet.classes.iter().flat_map(|c| &c.demand).map(|d| d.load.0).sum();
        assert_eq!(total, 600_000, "declared demand equals the load sent");
        let documents = documents(&fleet, &config.policy).expect("documents");
        let mut back = tidegate_config::load_documents(documents).expect("loads").fleet;
        back.revision = fleet.revision;
        assert_eq!(back, fleet);
    }
    #[test]
    fn limits_tokens_and_route_options_round_trip() {
        let spec = json!({
            "listener": {
                "name": "app", "address": "0.0.0.0", "port": 8080,
                "clientLimits": {"requests": {"perSecond": 5}, "connections": 3},
                "addresses": {"deny": ["10.1.0.0/16"]},
            },
            "jwt": {
                "issuer": "https://id.test", "discovery": true,
                "from": {"cookie": "session"}, "allowedOrigins": ["https://a.test"],
            },
            "routes": [{
                "prefix": "/", "queryParams": [{"name": "a", "value": "b"}], "idleTimeout": "3s",
                "backendRefs": [{"name": "app", "weight": 2}], "cors": {"allowOrigins": ["*"]},
            }],
            "classes": [{
                "name": "eu", "permitted": ["DE"], "rateLimit": {"perSecond": 7},
                "match": {"jwtClaim": {"path": ["org", "regions"], "contains": "eu"}},
            }],
            "endpoints": [{"region": "aws/eu-central-1", "host": "10.7.0.1", "port": 80}],
        });
        let text = document("Service", "app", &spec);
        let config = example_with(&[("app.yaml", text.as_str())]).expect("loads");
        let documents = documents(&config.fleet, &config.policy).expect("documents");
        let back = tidegate_config::load_documents(documents).expect("loads").fleet;
        assert_eq!(back.services[0], config.fleet.services[0]);
        assert_eq!(back.classes, config.fleet.classes);
    }
    #[test]
    fn removing_the_client_domain_passes_all_static_checks() {
        let config = example().expect("example");
        let mut fleet = config.fleet.clone();
        add_domain(&mut fleet, "pay.example", true);
        let sent = documents(&fleet, &config.policy).expect("documents");
        let sent = tidegate_config::load_documents(sent).expect("loads").fleet;
        let change = tidegate_config::compare(&config.fleet, &sent);
        assert!(change.changes.iter().any(|c| c.contains("pay.example")), "{change}");
        assert!(tidegate_config::guard(&change, false).is_ok() && change.widenings.is_empty(), "{change}");
    }
    #[test]
    fn example_has_the_layout_scenarios_expect() {
        let config = example().expect("example");
        assert_eq!(config.fleet.regions.iter().filter(|r| !r.vantage_only).count(), 9);
        assert_eq!(config.fleet.vantages.len(), 8);
        assert!(config.fleet.references.len() >= 3);
        assert!(Groups::of(&config.fleet).is_ok());
        let names: Vec<String> = config.fleet.providers.iter().map(|p| p.name.to_string()).collect();
        assert!(["aws", "azure", "gcp"].iter().all(|p| names.iter().any(|n| n == p)), "{names:?}");
    }
    #[test]
    fn the_shipped_matrix_names_every_region_of_the_example() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../simulator/scenarios/latency/invented.csv");
        let matrix = crate::relay::LatencyMatrix::read(Path::new(path)).expect("matrix");
        let fleet = example().expect("example").fleet;
        for a in &fleet.regions {
            for b in &fleet.regions {
                matrix.one_way(&a.name.to_string(), &b.name.to_string()).expect("a round-trip time");
            }
        }
    }
}
