//! Decides what each kind of subscriber gets: the ports or names at which it accepts requests, and the services behind
//! them. Listeners and routes are built from these.
//!
//! A gRPC client can also dial a domain or a class's host, unless it has a wildcard or two services share it. A refused
//! call fails with `UNAVAILABLE`.

use crate::names;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    ClassIx, ClassMatch, EnvoyFilter, Fleet, Listener, ListenerSettings, Service, ServiceIx, Sidecar, UpstreamProtocol,
};

/// A kind of subscriber. Each gets its own set of resources within a client group.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Profile<'a> {
    /// An Envoy or `edge-proxy` that serves every listener of the fleet.
    Edge,
    Sidecar(&'a Sidecar),
    /// A gRPC client without a proxy.
    Grpc,
}

/// A listener, or a name that a gRPC client can dial.
#[derive(Debug)]
pub(crate) struct Frontend<'a> {
    /// Name of the xDS listener, and of its route configuration.
    pub(crate) name: String,
    pub(crate) address: &'a str,
    pub(crate) port: u16,
    /// The listener's settings, with the certificates of all of its services.
    pub(crate) settings: ListenerSettings,
    pub(crate) services: Vec<ServiceIx>,
    /// Every request is for its single service, whatever the host.
    pub(crate) any_host: bool,
    /// A class that every request selects.
    pub(crate) class: Option<ClassIx>,
    pub(crate) filters: &'a [EnvoyFilter],
    /// It is an edge's listener, and some client group has a public address. All groups share their listeners, so this
    /// does not depend on the group.
    pub(crate) is_public: bool,
}

impl<'a> Profile<'a> {
    /// The profiles that `fleet` serves, starting with [`Profile::Edge`].
    pub(crate) fn all(fleet: &'a Fleet) -> Vec<Self> {
        let grpc = fleet.services.iter().any(|service| supports_grpc_clients(fleet, service)).then_some(Self::Grpc);
        [Self::Edge].into_iter().chain(fleet.sidecars.iter().map(Self::Sidecar)).chain(grpc).collect()
    }

    /// What follows the group's name in the name of this profile's snapshot variant.
    pub(crate) fn suffix(self) -> String {
        match self {
            Self::Edge => String::new(),
            Self::Sidecar(sidecar) => format!("/{}", names::sidecar(sidecar.name.as_str())),
            Self::Grpc => format!("/{}", names::GRPC),
        }
    }

    pub(crate) fn frontends(self, fleet: &'a Fleet) -> Vec<Frontend<'a>> {
        match self {
            Self::Edge => edge(fleet),
            Self::Sidecar(sidecar) => outbound(fleet, sidecar),
            Self::Grpc => grpc(fleet),
        }
    }
}

impl<'a> Frontend<'a> {
    /// A frontend on loopback, still without a port, whose requests are all for `service`.
    fn single(name: String, service: ServiceIx, class: Option<ClassIx>) -> Self {
        let settings = ListenerSettings::default();
        let services = vec![service];
        Self {
            name,
            address: "127.0.0.1",
            port: 0,
            settings,
            services,
            any_host: true,
            class,
            filters: &[],
            is_public: false,
        }
    }

    /// The classes that its requests can belong to, including those of the services that its routes pass requests to.
    pub(crate) fn classes(&self, fleet: &Fleet) -> BTreeSet<ClassIx> {
        let own = self.services.iter().map(|service| &fleet.services[service.at()]);
        let routes = own.clone().flat_map(|service| &service.routes);
        let backends = routes.flat_map(|route| route.options.backend_names()).filter_map(|name| fleet.service(name));
        own.chain(backends.map(|backend| &fleet.services[backend.at()]))
            .flat_map(|s| s.classes.iter().copied())
            .collect()
    }

    /// Whether connections from trusted hops get their own filter chain and routes.
    pub(crate) fn has_trusted_hops(&self) -> bool {
        self.settings.trusted_hops.as_ref().is_some_and(|hops| !hops.ranges.is_empty())
    }

    pub(crate) fn redirect_port(&self) -> Option<u16> {
        self.settings.tls.as_ref()?.redirect_port
    }
}

/// One frontend for each listener name. Services that share a listener add their certificates to it.
fn edge(fleet: &Fleet) -> Vec<Frontend<'_>> {
    let is_public = fleet.ingress.edges.iter().any(|edge| edge.public.is_some());
    let mut by_name = BTreeMap::new();
    for (i, service) in fleet.services.iter().enumerate() {
        let Listener { name, address, port, settings } = &service.listener;
        let frontend = by_name.entry(name).or_insert_with(|| Frontend {
            address,
            port: *port,
            settings: settings.clone(),
            services: Vec::new(),
            any_host: false,
            is_public,
            ..Frontend::single(name.to_string(), i.into(), None)
        });
        frontend.services.push(i.into());
        if let (Some(shared), Some(own)) = (&mut frontend.settings.tls, &settings.tls) {
            let new: Vec<_> =
                own.certificates.iter().filter(|pair| !shared.certificates.contains(pair)).cloned().collect();
            shared.certificates.extend(new);
        }
    }
    by_name.into_values().collect()
}

fn outbound<'a>(fleet: &Fleet, sidecar: &'a Sidecar) -> Vec<Frontend<'a>> {
    let each = sidecar.outbound.iter().map(|outbound| {
        let service = &fleet.services[outbound.service.at()];
        let port = outbound.port;
        let tcp = service.listener.settings.tcp;
        let access_log = sidecar.access_log.clone();
        Frontend {
            port,
            settings: ListenerSettings { tcp, access_log, ..ListenerSettings::default() },
            filters: &outbound.filters,
            ..Frontend::single(format!("outbound/{}-{port}", service.name), outbound.service, outbound.class)
        }
    });
    each.collect()
}

/// Whether gRPC clients without a proxy may call `service`. gRPC verifies no tokens and ignores the matchers for paths
/// and certificates, so it could pick the wrong class. Services that need any of those are not offered.
fn supports_grpc_clients(fleet: &Fleet, service: &Service) -> bool {
    let is_understood = |class: &ClassIx| {
        matches!(
            fleet.classes[class.at()].matched_by,
            ClassMatch::Header { .. } | ClassMatch::Host(_) | ClassMatch::All
        )
    };
    service.upstream_protocol() == UpstreamProtocol::Http2
        && !service.listener.settings.tcp
        && service.jwt.is_none()
        && service.classes.iter().all(is_understood)
}

/// One frontend for each name that a client can dial: a service's name, `service/class`, or one of its hosts. A name
/// that two services have does not say which is meant, so it is left out.
fn grpc(fleet: &Fleet) -> Vec<Frontend<'_>> {
    let mut targets: BTreeMap<String, BTreeMap<ServiceIx, Option<ClassIx>>> = BTreeMap::new();
    for (i, service) in fleet.services.iter().enumerate().filter(|(_, service)| supports_grpc_clients(fleet, service)) {
        let mut add = |name: String, class| targets.entry(name).or_default().insert(i.into(), class);
        let exact_domains = service.domains.iter().filter(|domain| !domain.contains('*'));
        for name in exact_domains.cloned().chain([service.name.to_string()]) {
            add(name, None);
        }
        for class in &service.classes {
            add(fleet.class_name(*class), Some(*class));
            if let ClassMatch::Host(host) = &fleet.classes[class.at()].matched_by {
                add(host.to_ascii_lowercase(), Some(*class));
            }
        }
    }
    let mut frontends = Vec::new();
    for (name, mut services) in targets {
        if services.len() == 1
            && let Some((service, class)) = services.pop_first()
        {
            frontends.push(Frontend::single(name, service, class));
        }
    }
    frontends
}
