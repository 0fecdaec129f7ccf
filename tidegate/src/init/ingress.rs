//! Reads Ingress and HTTPRoute objects: the hosts and paths of an application, and the gateway in front of it.

use super::survey::Survey;
use super::template::{Gateway, PathMatch, Routing};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;
use std::collections::BTreeSet;

/// One path of an Ingress or HTTPRoute, and the Service that it leads to.
#[derive(Clone)]
pub(super) struct Rule {
    /// Empty for any host.
    hosts: Vec<String>,
    path: PathMatch,
    pub(super) service: String,
    /// The addresses of the load balancer that serves the rule.
    addresses: Vec<String>,
    /// Whether the load balancer terminates TLS, and so may refuse or redirect plain HTTP.
    pub(super) has_tls: bool,
}

impl Rule {
    pub(super) fn is_root(&self) -> bool {
        self.path == PathMatch::everything()
    }
}

/// The rules that lead to Services of `namespace`.
pub(super) fn rules(survey: &Survey, namespace: &str) -> Vec<Rule> {
    let mut rules = Vec::new();
    for ingress in survey.ingresses.iter().filter(|ingress| ingress.namespace().as_deref() == Some(namespace)) {
        rules.extend(ingress_rules(ingress));
    }
    for route in survey.http_routes.iter().filter(|route| route.namespace().as_deref() == Some(namespace)) {
        rules.extend(http_route_rules(route, namespace, &survey.gateways));
    }
    rules
}

/// The rules that lead to `service`, and the others on the same hosts.
pub(super) fn of_application(mut rules: Vec<Rule>, service: &str) -> Vec<Rule> {
    let own: Vec<Rule> = rules.iter().filter(|rule| rule.service == service).cloned().collect();
    rules.retain(|rule| {
        own.iter().any(|other| other.hosts == rule.hosts || other.hosts.iter().any(|host| rule.hosts.contains(host)))
    });
    rules
}

fn ingress_rules(ingress: &Ingress) -> Vec<Rule> {
    let Some(spec) = &ingress.spec else { return Vec::new() };
    let balancer = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let points = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let addresses: Vec<String> = points.flat_map(|point| point.ip.iter().chain(&point.hostname)).cloned().collect();
    let has_tls = spec.tls.as_ref().is_some_and(|tls| !tls.is_empty());
    let rule = |host: Option<&String>, path: PathMatch, backend: &IngressBackend| {
        let service = backend.service.as_ref()?.name.clone();
        Some(Rule { hosts: host.into_iter().cloned().collect(), path, service, addresses: addresses.clone(), has_tls })
    };
    let mut rules = Vec::new();
    rules.extend(spec.default_backend.as_ref().and_then(|backend| rule(None, PathMatch::everything(), backend)));
    for by_host in spec.rules.iter().flatten() {
        for path in by_host.http.iter().flat_map(|http| &http.paths) {
            let matched = path_match(&path.path_type, path.path.as_deref().unwrap_or("/"));
            rules.extend(rule(by_host.host.as_ref(), matched, &path.backend));
        }
    }
    rules
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn http_route_rules(route: &DynamicObject, namespace: &str, gateways: &[DynamicObject]) -> Vec<Rule> {
    let spec = &route.data["spec"];
    let mut addresses = Vec::new();
    let mut listeners: Vec<&Value> = Vec::new();
    let mut has_gateway = false;
    // A route whose parent is a Service configures a mesh, and exposes nothing.
    for parent in items(&spec["parentRefs"]).iter().filter(|parent| is_kind(parent, "Gateway")) {
        has_gateway = true;
        let parent_namespace = parent["namespace"].as_str().unwrap_or(namespace);
        let found = gateways.iter().find(|gateway| {
            gateway.namespace().as_deref() == Some(parent_namespace) && parent["name"] == gateway.name_any()
        });
        let Some(gateway) = found else { continue };
        addresses.extend(items(&gateway.data["status"]["addresses"]).iter().filter_map(|at| text(&at["value"])));
        let section = &parent["sectionName"];
        let all = items(&gateway.data["spec"]["listeners"]);
        listeners.extend(all.iter().filter(|listener| section.is_null() || listener["name"] == *section));
    }
    if !has_gateway {
        return Vec::new();
    }
    let mut hosts: Vec<String> = items(&spec["hostnames"]).iter().filter_map(text).collect();
    if hosts.is_empty() {
        // The route then has the hosts of its listeners. One listener without a host accepts any.
        let inherited: Option<Vec<String>> = listeners.iter().map(|listener| text(&listener["hostname"])).collect();
        hosts = inherited.unwrap_or_default();
    }
    let has_tls = !listeners.is_empty() && listeners.iter().all(|listener| listener["protocol"] == "HTTPS");
    let mut rules = Vec::new();
    for rule in items(&spec["rules"]) {
        for service in items(&rule["backendRefs"]).iter().filter_map(|backend| local_service(backend, namespace)) {
            for path in http_route_paths(rule) {
                let service = service.clone();
                rules.push(Rule { hosts: hosts.clone(), path, service, addresses: addresses.clone(), has_tls });
            }
        }
    }
    rules
}

/// Whether a reference names `kind`, which is also its default.
fn is_kind(reference: &Value, kind: &str) -> bool {
    reference["kind"].as_str().is_none_or(|named| named == kind)
}

fn local_service(backend: &Value, namespace: &str) -> Option<String> {
    let is_local = backend["namespace"].as_str().is_none_or(|named| named == namespace);
    if is_local && is_kind(backend, "Service") { text(&backend["name"]) } else { None }
}

fn http_route_paths(rule: &Value) -> Vec<PathMatch> {
    let matches = items(&rule["matches"]);
    if matches.is_empty() {
        return vec![PathMatch::everything()];
    }
    let paths = matches.iter().map(|matched| &matched["path"]);
    paths
        .map(|path| path_match(path["type"].as_str().unwrap_or("PathPrefix"), path["value"].as_str().unwrap_or("/")))
        .collect()
}

/// A match for at least the same requests. Routes have no patterns, so a pattern becomes a match for every path.
fn path_match(kind: &str, path: &str) -> PathMatch {
    let is_literal = path.starts_with('/') && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-~".contains(c));
    let trimmed = path.trim_end_matches('/');
    if !is_literal || kind == "RegularExpression" {
        PathMatch::everything()
    } else if kind == "Exact" {
        PathMatch::Exact(path.to_owned())
    } else if trimmed.is_empty() {
        PathMatch::everything()
    } else {
        // In Kubernetes, the prefix `/api/` also matches `/api`.
        PathMatch::Prefix(trimmed.to_owned())
    }
}

/// The hosts and paths that the rules accept together.
pub(super) fn routing(rules: &[Rule]) -> Routing {
    let mut domains = Vec::new();
    if rules.iter().all(|rule| !rule.hosts.is_empty()) {
        let distinct: BTreeSet<&String> = rules.iter().flat_map(|rule| &rule.hosts).collect();
        domains.extend(distinct.into_iter().cloned());
    }
    // Probes send the first domain as their host, so it should not be a wildcard.
    domains.sort_by_key(|domain: &String| domain.starts_with('*'));
    let distinct: BTreeSet<&PathMatch> = rules.iter().map(|rule| &rule.path).collect();
    let is_needed = |path: &PathMatch| !distinct.iter().any(|other| *other != path && other.covers(path));
    let mut paths: Vec<PathMatch> = distinct.iter().copied().filter(|path| is_needed(path)).cloned().collect();
    paths.retain(|path| *path != PathMatch::everything());
    Routing { domains, paths }
}

/// Whether the gateway sends a probe of `path` to `service`. It takes the longest match on the probe's host.
pub(super) fn routes_probe(rules: &[Rule], path: &str, service: &str) -> bool {
    let domains = routing(rules).domains;
    let probed = PathMatch::Exact(path.split('?').next().unwrap_or(path).to_owned());
    let has_host = |rule: &Rule| rule.hosts.is_empty() || domains.first().is_some_and(|host| rule.hosts.contains(host));
    let matching = rules.iter().filter(|rule| has_host(rule) && rule.path.covers(&probed));
    matching.max_by_key(|rule| rule.path.text().len()).is_some_and(|rule| rule.service == service)
}

/// The Service that has the address of the rules' load balancer. A cloud's own HTTP load balancer has none.
pub(super) fn gateway(rules: &[Rule], services: &[Service]) -> Option<Gateway> {
    let serves_all = |service: &&Service| {
        let own = addresses(service);
        !rules.is_empty() && rules.iter().all(|rule| rule.addresses.iter().any(|address| own.contains(address)))
    };
    let service = services.iter().find(serves_all)?;
    let ports = service.spec.as_ref()?.ports.as_ref()?;
    let port = ports.iter().min_by_key(|port| (port.port != 80, port.name.as_deref() != Some("http")))?;
    Some(Gateway { namespace: service.namespace()?, service: service.name_any(), port: port.port })
}

fn addresses(service: &Service) -> Vec<String> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let points = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let external = service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten());
    points.flat_map(|point| point.ip.iter().chain(&point.hostname)).chain(external).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object<T: serde::de::DeserializeOwned>(yaml: &str) -> T {
        serde_json::from_value(tidegate_yaml::from_str::<Value>(yaml).unwrap()).unwrap()
    }

    const CONTROLLER: &str = "
metadata: { name: controller, namespace: ingress }
spec: { ports: [{ name: https, port: 443 }, { name: plain, port: 80 }] }
status: { loadBalancer: { ingress: [{ hostname: lb.example }] } }";

    #[test]
    fn ingress_gives_the_hosts_paths_and_gateway_of_one_application() {
        let ingress = "
metadata: { name: shop, namespace: shop }
spec:
  rules:
    - host: shop.example
      http:
        paths:
          - { path: /app/, pathType: Prefix, backend: { service: { name: web } } }
          - { path: /app/api, pathType: Prefix, backend: { service: { name: api } } }
          - { path: /ready, pathType: Exact, backend: { service: { name: web } } }
    - host: admin.example
      http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: admin } } }] }
status: { loadBalancer: { ingress: [{ hostname: lb.example }] } }";
        let survey = Survey { ingresses: vec![object(ingress)], ..Survey::default() };
        assert!(rules(&survey, "other").is_empty());
        let found = of_application(rules(&survey, "shop"), "web");
        let paths = vec![PathMatch::Exact("/ready".into()), PathMatch::Prefix("/app".into())];
        assert_eq!(routing(&found), Routing { domains: vec!["shop.example".into()], paths });
        let probes = ["/ready?full=1", "/app/api/up", "/healthz"].map(|path| routes_probe(&found, path, "web"));
        assert_eq!(probes, [true, false, false]);
        let expected = Gateway { namespace: "ingress".into(), service: "controller".into(), port: 80 };
        assert_eq!(gateway(&found, &[object(CONTROLLER)]), Some(expected));
        assert_eq!(gateway(&found, &[object(&CONTROLLER.replace("lb.example", "other.example"))]), None);
    }

    #[test]
    fn http_route_inherits_its_listeners_host_and_a_mesh_route_is_ignored() {
        let parent = "
metadata: { name: main, namespace: ingress }
spec: { listeners: [{ name: web, protocol: HTTP, hostname: shop.example }, { name: tls, protocol: HTTPS }] }
status: { addresses: [{ value: lb.example }] }";
        let route = "
metadata: { name: shop, namespace: shop }
spec:
  parentRefs: [{ name: main, namespace: ingress, sectionName: web }]
  rules: [{ matches: [{ path: { type: RegularExpression, value: /a.b } }], backendRefs: [{ name: web }] }]";
        let mesh = route.replace("sectionName: web", "kind: Service");
        let http_routes = vec![object(route), object(&mesh)];
        let found = rules(&Survey { http_routes, gateways: vec![object(parent)], ..Survey::default() }, "shop");
        assert!(found.len() == 1 && !found[0].has_tls);
        assert_eq!(routing(&found), Routing { domains: vec!["shop.example".into()], paths: Vec::new() });
        assert!(gateway(&found, &[object(CONTROLLER)]).is_some());
    }
}
