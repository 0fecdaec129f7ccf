//! Builds the target list that servers send to a vantage. [`crate::probe::ProbeList`] is the receiving side.

use crate::probe::list::{FORMAT, FORMAT_WITH_SWEEP};
use crate::probe::target::{DISCOVERED_HOST, EDGE_PREFIX};
use std::collections::BTreeMap;
use tidegate_domain::{
    CheckKind, ClassIx, Discovered, EdgeTarget, Endpoint, EndpointIx, Fleet, Header, Millis, ProviderApi,
};
use tidegate_proto::v1::{
    Check, CheckHeader, CheckOptions, GrpcCheck, HttpCheck, ReferenceHost, Sweep, SweptGroup, Target, TargetList,
    TcpCheck, UserPath, VerifiedTls, check,
};

/// The targets that the planner assigns to one vantage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignment {
    /// Per region, whether its endpoints are probed. Missing entries mean no.
    pub regions: Vec<bool>,
    /// Per entry of [`Fleet::apis`], whether that provider's API is probed. Missing entries mean no.
    pub apis: Vec<bool>,
}

/// Builds one vantage's list: the endpoints, the provider APIs, named `api/PROVIDER` (which no endpoint can be), and
/// the edges' addresses, named `edge/GROUP/HOST`. Every vantage probes every edge. `servers` are gossip addresses in
/// addition to the vantages'.
///
/// In a fleet with a sweep, the endpoints are only those of the sample. The vantage's share of the others is in `sweep`.
#[must_use]
pub fn build_target_list(
    fleet: &Fleet,
    assignment: &Assignment,
    servers: &[String],
    discovered: &Discovered,
) -> TargetList {
    let references = fleet.references.iter().map(|r| ReferenceHost {
        name: r.name.to_string(),
        address: r.address.clone(),
        network: r.network.to_string(),
    });
    let peers = fleet.vantages.iter().map(|v| v.gossip.clone()).chain(servers.iter().cloned());
    let tls_by_class: Vec<_> = (0..fleet.classes.len()).map(|class| verified_tls(fleet, class.into())).collect();
    let at_full_rate: Vec<EndpointIx> = if fleet.probing.has_sweep() {
        fleet.probing.sample.clone()
    } else {
        (0..fleet.endpoints.len()).map(EndpointIx::from).collect()
    };
    let endpoints = at_full_rate.iter().map(|index| {
        let e = &fleet.endpoints[index.at()];
        let service = &fleet.services[e.service.at()];
        let assigned = is_set(&assignment.regions, e.region.at());
        let tls = class_of(fleet, e).and_then(|class| tls_by_class[class.at()].clone());
        if !e.is_discovered() {
            return target(e.name.to_string(), &e.host, e.port, &service.check, tls, assigned);
        }
        // A shared gateway routes by host name, so the probe sends the one that clients send.
        let domain =
            service.domains.iter().find(|domain| !domain.contains('*')).map_or(service.name.as_str(), String::as_str);
        Target {
            host: DISCOVERED_HOST.to_owned(),
            ..target(e.name.to_string(), domain, 80, &service.check, tls, assigned)
        }
    });
    let mut endpoints: Vec<Target> = endpoints.collect();
    for (pool, endpoint) in fleet.pools().filter_map(|(index, pool)| Some((index, pool.endpoint?))) {
        let Ok(position) = at_full_rate.binary_search(&endpoint) else { continue };
        let target = &mut endpoints[position];
        target.sample =
            discovered.get(&fleet.pool_key(pool)).iter().flat_map(|a| &a.sample).map(ToString::to_string).collect();
        target.assigned &= !target.sample.is_empty();
    }
    let apis = fleet.apis.iter().enumerate().map(|(i, ProviderApi { provider, host, port, check })| {
        let name = format!("api/{}", fleet.providers[provider.at()].name);
        target(name, host, *port, check, None, is_set(&assignment.apis, i))
    });
    let edges = fleet.ingress.targets().into_iter().map(|EdgeTarget { edge, host, public }| {
        let name = format!("{EDGE_PREFIX}{}/{host}", fleet.ingress.edges[edge.at()].group);
        target(name, &host, public.port, &public.check, None, true)
    });
    let sweep = fleet.probing.has_sweep().then(|| build_sweep(fleet, assignment, &tls_by_class));
    TargetList {
        format: if sweep.is_some() { FORMAT_WITH_SWEEP } else { FORMAT },
        revision: fleet.revision.0.to_vec(),
        targets: endpoints.into_iter().chain(apis).chain(edges).collect(),
        references: references.collect(),
        peers: peers.collect(),
        sweep,
    }
}

fn is_set(flags: &[bool], at: usize) -> bool {
    flags.get(at).copied().unwrap_or(false)
}

/// The class whose TLS settings an endpoint's probes use.
fn class_of(fleet: &Fleet, endpoint: &Endpoint) -> Option<ClassIx> {
    let classes = &fleet.services[endpoint.service.at()].classes;
    classes.iter().find(|class| fleet.permits(**class, endpoint.region)).or(classes.first()).copied()
}

/// The endpoints outside the sample in the assigned regions. A group states its check once, without a host of its own.
fn build_sweep(fleet: &Fleet, assignment: &Assignment, tls_by_class: &[Option<VerifiedTls>]) -> Sweep {
    let mut groups = BTreeMap::new();
    for (index, endpoint) in fleet.endpoints.iter().enumerate() {
        let is_assigned = is_set(&assignment.regions, endpoint.region.at());
        // Discovered addresses change within a revision, so they can only be probed in the sample.
        if !is_assigned || endpoint.is_discovered() || !fleet.probing.is_swept(EndpointIx::from(index)) {
            continue;
        }
        let class = class_of(fleet, endpoint);
        let group: &mut SweptGroup = groups.entry((endpoint.service, class)).or_insert_with(|| {
            let tls = class.and_then(|class| tls_by_class[class.at()].clone());
            let check = wire_check(&fleet.services[endpoint.service.at()].check, "", tls.is_some());
            SweptGroup { check: Some(check), tls, ..SweptGroup::default() }
        });
        group.endpoints.push(index as u32);
        group.names.push(endpoint.name.to_string());
        group.hosts.push(endpoint.host.clone());
        group.ports.push(u32::from(endpoint.port));
    }
    // Each cell decides on every endpoint for itself, but a prober is started with the servers of one cell only.
    let servers = fleet.cells.iter().flat_map(|cell| &cell.servers).cloned().collect();
    Sweep { budget: fleet.health_probe_budget(), groups: groups.into_values().collect(), servers }
}

/// Probes use the proxies' TLS settings if the service states them. They then fail exactly when requests would.
fn verified_tls(fleet: &Fleet, class: ClassIx) -> Option<VerifiedTls> {
    let service = &fleet.services[fleet.classes[class.at()].service.at()];
    // Without TLS settings of its own, the service gets no verification.
    service.upstream.tls.as_ref()?;
    let tidegate_domain::VerifiedTls { ca_file, sni, names, client_certificate } = fleet.upstream_tls(class)?;
    let (certificate_file, key_file) = client_certificate.map(|pair| (pair.certificate_file, pair.key_file)).unzip();
    Some(VerifiedTls { ca_file, sni, names, certificate_file, key_file: key_file.unwrap_or_default() })
}

fn target(
    name: String,
    host: &str,
    port: u16,
    check: &tidegate_domain::HealthCheck,
    verified: Option<VerifiedTls>,
    assigned: bool,
) -> Target {
    Target {
        endpoint: name,
        host: host.to_owned(),
        port: u32::from(port),
        check: Some(wire_check(check, host, verified.is_some())),
        assigned,
        sample: Vec::new(),
        tls: verified,
    }
}

/// `host` is sent in requests unless the check names another.
fn wire_check(check: &tidegate_domain::HealthCheck, host: &str, is_verified: bool) -> Check {
    let to_send = |stated: &Option<String>| stated.clone().unwrap_or_else(|| host.to_owned());
    // A management port often speaks plain HTTP although the port for requests has TLS.
    let shares_tls = is_verified && check.options.port.is_none();
    let kind = match &check.kind {
        CheckKind::Tcp => check::Kind::Tcp(TcpCheck {}),
        CheckKind::Http { path, tls, host } => {
            check::Kind::Http(HttpCheck { path: path.clone(), tls: *tls || shares_tls, host: to_send(host) })
        }
        CheckKind::Grpc { service, tls, host } => {
            check::Kind::Grpc(GrpcCheck { service: service.clone(), tls: *tls || shares_tls, host: to_send(host) })
        }
    };
    let ms = |m: Millis| u32::try_from(m.0).unwrap_or(u32::MAX);
    let user_path = check.user_path.as_ref().map(|user| {
        let (header_name, header_value) = user.header.clone().unwrap_or_default();
        UserPath {
            http: Some(HttpCheck { path: user.path.clone(), tls: user.tls || is_verified, host: to_send(&user.host) }),
            header_name,
            header_value,
            interval_ms: ms(user.interval),
            timeout_ms: ms(user.timeout),
        }
    });
    Check {
        kind: Some(kind),
        interval_ms: ms(check.interval),
        timeout_ms: ms(check.timeout),
        unhealthy_after: u32::from(check.unhealthy_after),
        healthy_after: u32::from(check.healthy_after),
        user_path,
        options: wire_options(&check.options),
    }
}

fn wire_options(options: &tidegate_domain::CheckOptions) -> Option<CheckOptions> {
    if *options == tidegate_domain::CheckOptions::default() {
        return None;
    }
    let header = |header: &Header| CheckHeader { name: header.name.clone(), value: header.value.clone() };
    Some(CheckOptions {
        port: options.port.map(u32::from),
        headers: options.headers.iter().map(header).collect(),
        expected_statuses: options.expected_statuses.iter().copied().map(u32::from).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::tests::world::http_check;

    #[test]
    fn check_on_its_own_port_does_not_take_the_tls_of_requests() {
        for (port, uses_tls) in [(None, true), (Some(9_000), false)] {
            let mut check = http_check();
            check.options.port = port;
            let kind = wire_check(&check, "10.0.0.1", true).kind;
            assert!(matches!(kind, Some(check::Kind::Http(http)) if http.tls == uses_tls));
        }
    }
}
