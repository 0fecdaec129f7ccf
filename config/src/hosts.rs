//! Finds the services that receive a host's requests, and the classes that those requests can get.
//!
//! DNS sees only the host, and no port, header, token or path. A name may therefore lead only to edges that are
//! permitted for all of these classes. The rules are those of the module `selection` in `tidegate-translate`.
//!
//! These classes count:
//!
//! - A class has `match: { host }` for it: that class, and each class of another selector that has the same countries
//!   or fewer.
//! - No class has: each class that is not selected by host, and the class of unmatched requests.
//! - A route has a `backendRef`: also the other service's class of the same name.
//! - Services on several listeners cover the host: those of each. A TCP service, or one without `domains`, covers every
//!   host.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::redirect::covers;
use tidegate_domain::{Class, ClassIx, ClassMatch, DnsName, Fleet, ListenerSettings, Service, ServiceIx};

/// The domains of all services, by the address and port of their listener.
pub(crate) struct DomainIndex<'a> {
    by_listener: BTreeMap<(&'a str, u16), BTreeMap<&'a str, &'a Service>>,
}

impl<'a> DomainIndex<'a> {
    pub(crate) fn of(fleet: &'a Fleet) -> Self {
        let mut index = Self { by_listener: BTreeMap::new() };
        for service in &fleet.services {
            let listener = &service.listener;
            let domains = index.by_listener.entry((listener.address.as_str(), listener.port)).or_default();
            domains.extend(service.domains.iter().map(|domain| (domain.as_str(), service)));
        }
        index
    }

    /// The service at this address and port with the most specific domain for `host`.
    pub(crate) fn receiver(&self, address: &'a str, port: u16, host: &str) -> Option<&'a Service> {
        let domains = self.by_listener.get(&(address, port))?;
        // An exact domain beats a wildcard, and a longer wildcard beats a shorter one.
        let mut covering = vec![host.to_owned()];
        let dots = host.match_indices('.').map(|(at, _)| at).filter(|at| *at > 0);
        covering.extend(dots.map(|at| format!("*{}", &host[at..])));
        covering.push("*".to_owned());
        covering.iter().find_map(|domain| domains.get(domain.as_str()).copied())
    }
}

/// The classes as which requests for `host` can be served, sorted.
pub(crate) fn selectable_classes(fleet: &Fleet, host: &str) -> Vec<ClassIx> {
    let mut all = BTreeSet::new();
    for host in covered_hosts(fleet, host) {
        for service in fleet.receiving_services(host) {
            for class in own_classes(fleet, service, host) {
                all.insert(class);
                all.extend(backend_classes(fleet, class));
            }
        }
    }
    all.into_iter().collect()
}

/// The host and, for a wildcard, the fleet's hosts below it. A wildcard record answers for those too, unless they have
/// records of their own.
fn covered_hosts<'a>(fleet: &'a Fleet, host: &'a str) -> BTreeSet<&'a str> {
    let domains = fleet.services.iter().flat_map(|service| &service.domains);
    let of_classes = fleet.classes.iter().filter_map(|class| match &class.matched_by {
        ClassMatch::Host(selected) => Some(selected),
        _ => None,
    });
    let below =
        domains.chain(of_classes).filter(|other| host.starts_with('*') && covers(host, &other.to_ascii_lowercase()));
    below.map(String::as_str).chain([host]).collect()
}

/// The classes that the name's host can select, but that its `classes` leave out.
pub(crate) fn omitted_classes(fleet: &Fleet, name: &DnsName) -> Vec<ClassIx> {
    let mut classes = selectable_classes(fleet, &name.host);
    classes.retain(|class| !name.classes.contains(class));
    classes
}

/// The classes of one service that requests for `host` can get.
fn own_classes(fleet: &Fleet, index: ServiceIx, host: &str) -> Vec<ClassIx> {
    let service = &fleet.services[index.at()];
    let is_selected_by_host = |class: &ClassIx| match &fleet.classes[class.at()].matched_by {
        ClassMatch::Host(selected) => selected.eq_ignore_ascii_case(host),
        _ => false,
    };
    let mut classes = service.classes.clone();
    classes.retain(|class| is_selectable_at_any_host(service, &fleet.classes[class.at()]));
    match service.classes.iter().copied().find(is_selected_by_host) {
        // A request that selects a second class gets the stricter of the two, and is refused if neither is.
        Some(by_host) => {
            classes.retain(|class| fleet.is_class_within(*class, by_host));
            classes.push(by_host);
        }
        None => classes.extend(fleet.fallback_class(index)),
    }
    classes
}

fn is_selectable_at_any_host(service: &Service, class: &Class) -> bool {
    match class.matched_by {
        ClassMatch::Host(_) => false,
        ClassMatch::Header { .. } => accepts_class_header(&service.listener.settings),
        ClassMatch::PathPrefix(_) | ClassMatch::ClientCertificate(_) | ClassMatch::Claim { .. } | ClassMatch::All => {
            true
        }
    }
}

/// Whether a listener accepts a class header from anybody at all.
pub(crate) fn accepts_class_header(settings: &ListenerSettings) -> bool {
    settings.lets_anyone_set_class() || settings.trusted_hops.as_ref().is_some_and(|hops| !hops.ranges.is_empty())
}

/// The classes of other services to which routes pass requests of `class`.
fn backend_classes(fleet: &Fleet, class: ClassIx) -> Vec<ClassIx> {
    let own = &fleet.classes[class.at()];
    let routes = &fleet.services[own.service.at()].routes;
    let backends = routes.iter().flat_map(|route| route.options.backend_names()).filter_map(|name| fleet.service(name));
    backends.filter_map(|backend| fleet.class_of(backend, own.name.as_str())).collect()
}
