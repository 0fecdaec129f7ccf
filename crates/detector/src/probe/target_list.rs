//! Builds the target list that servers send to a vantage. [`crate::probe::ProbeList`] is the receiving side.

use crate::probe::list::{DISCOVERED_HOST, EDGE_PREFIX};
use tidegate_domain::{CheckKind, ClassIx, Discovered, EdgeTarget, Fleet, Millis, ProviderApi};
use tidegate_proto::v1::{
    Check, GrpcCheck, HttpCheck, ReferenceHost, Target, TargetList, TcpCheck, UserPath, VerifiedTls, check,
};

/// Version of `TargetList`.
const FORMAT: u32 = 1;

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
    let is_set = |flags: &[bool], at: usize| flags.get(at).copied().unwrap_or(false);
    let tls_by_class: Vec<_> = (0..fleet.classes.len()).map(|class| verified_tls(fleet, class.into())).collect();
    let endpoints = fleet.endpoints.iter().map(|e| {
        let service = &fleet.services[e.service.at()];
        let assigned = is_set(&assignment.regions, e.region.at());
        let class = service.classes.iter().find(|class| fleet.permits(**class, e.region)).or(service.classes.first());
        let tls = class.and_then(|class| tls_by_class[class.at()].clone());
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
        let target = &mut endpoints[endpoint.at()];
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
    TargetList {
        format: FORMAT,
        revision: fleet.revision.0.to_vec(),
        targets: endpoints.into_iter().chain(apis).chain(edges).collect(),
        references: references.collect(),
        peers: peers.collect(),
    }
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
    let to_send = |stated: &Option<String>| stated.clone().unwrap_or_else(|| host.to_owned());
    let kind = match &check.kind {
        CheckKind::Tcp => check::Kind::Tcp(TcpCheck {}),
        CheckKind::Http { path, tls, host } => {
            check::Kind::Http(HttpCheck { path: path.clone(), tls: *tls || verified.is_some(), host: to_send(host) })
        }
        CheckKind::Grpc { service, tls, host } => check::Kind::Grpc(GrpcCheck {
            service: service.clone(),
            tls: *tls || verified.is_some(),
            host: to_send(host),
        }),
    };
    let ms = |m: Millis| u32::try_from(m.0).unwrap_or(u32::MAX);
    let user_path = check.user_path.as_ref().map(|user| {
        let (header_name, header_value) = user.header.clone().unwrap_or_default();
        UserPath {
            http: Some(HttpCheck {
                path: user.path.clone(),
                tls: user.tls || verified.is_some(),
                host: to_send(&user.host),
            }),
            header_name,
            header_value,
            interval_ms: ms(user.interval),
            timeout_ms: ms(user.timeout),
        }
    });
    Target {
        endpoint: name,
        host: host.to_owned(),
        port: u32::from(port),
        check: Some(Check {
            kind: Some(kind),
            interval_ms: ms(check.interval),
            timeout_ms: ms(check.timeout),
            unhealthy_after: u32::from(check.unhealthy_after),
            healthy_after: u32::from(check.healthy_after),
            user_path,
        }),
        assigned,
        sample: Vec::new(),
        tls: verified,
    }
}
