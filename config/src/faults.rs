//! Faults: errors that an earlier release accepted, so that a stored revision may have them.
//!
//! A fault does not stop a configuration from loading, or an upgrade would take the fleet down. The server raises an
//! alarm for the faults of the active revision, and refuses a new one that has any. A narrowing of residency is the
//! exception, because it must not wait for an unrelated repair.

pub(crate) mod lost_selectors;

use crate::Loaded;
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::redirects::{self, Leak};
use std::collections::BTreeSet;
use std::fmt;
use tidegate_domain::{
    ClassIx, ClassMatch, ClientGroup, Fleet, Listener, MoveKind, PolicyMask, Region, Service, ServiceIx,
};
use tidegate_jwks::KeySet;
use tidegate_process::terminal::escape;

/// An error that refuses a new revision, but not a stored one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The part of the configuration that is at fault. It is compared across revisions, so it names nothing that a
    /// narrowing changes.
    pub subject: String,
    /// The problem.
    pub what: String,
    /// The fix.
    pub hint: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape(&format!("{}; {}", self.what, self.hint)))
    }
}

impl Fault {
    /// Whether one of `faults` is about the same part of the configuration.
    #[must_use]
    pub fn is_among(&self, faults: &[Self]) -> bool {
        faults.iter().any(|other| other.subject == self.subject)
    }
}

impl Leak {
    /// `None` for a redirect that leaves the fleet, which is only a warning.
    pub(crate) fn fault(&self, fleet: &Fleet) -> Option<Fault> {
        let target = fleet.classes[self.into?.at()].service;
        let service = &fleet.services[self.service.at()];
        let reads_query = service.jwt.as_ref().is_some_and(|jwt| jwt.from.query_param.is_some());
        let hint = match &fleet.classes[self.class.at()].matched_by {
            // The class's own selector means nothing to another service.
            _ if target != self.service => {
                format!("give these requests an equally strict class in `{}`", fleet.services[target.at()].name)
            }
            ClassMatch::Host(host) => format!("redirect to `{host}` or to another host of an equally strict class"),
            ClassMatch::PathPrefix(prefix) => format!("redirect to a path below `{prefix}`"),
            ClassMatch::Claim { .. } if reads_query => {
                "give requests without a token an equally strict class, because no redirect keeps a token in the query"
                    .to_owned()
            }
            ClassMatch::Claim { .. } => "change only the path, because clients drop their token otherwise".to_owned(),
            ClassMatch::Header { .. } | ClassMatch::ClientCertificate(_) | ClassMatch::All => {
                "redirect to a URL of an equally strict class".to_owned()
            }
        };
        let route = &service.routes[self.route];
        let subject = format!("{} {} {:?}", service.name, route.prefix, route.options.redirect);
        Some(Fault { subject, what: self.describe(fleet), hint: format!("{hint}, or remove the redirect") })
    }
}

/// The faults of a fleet and of its policy.
#[must_use]
pub fn faults(fleet: &Fleet, mask: &PolicyMask) -> Vec<Fault> {
    let mut all: Vec<Fault> = redirects::leaks(fleet).iter().filter_map(|leak| leak.fault(fleet)).collect();
    all.extend(fleet.services.iter().filter_map(key_set_fault));
    all.extend(policy_faults(fleet, mask));
    all.extend(open_listeners(fleet));
    all.extend(fleet.regions.iter().filter_map(country_fault));
    for service in (0..fleet.services.len()).map(ServiceIx::from) {
        all.extend(lost_selectors::wider_fallback(fleet, service));
        all.extend(lost_selectors::wider_selectors(fleet, service));
    }
    all
}

/// A region that is declared in another country than its provider runs it in. Residency follows the declaration, so
/// classes would be served where they are forbidden.
pub(crate) fn country_fault(region: &Region) -> Option<Fault> {
    let what = region.contradiction()?;
    let known = region.name.known_country()?;
    Some(Fault {
        subject: format!("the country of {}", region.name),
        what,
        hint: format!("write `jurisdiction: {known}`, or rename the region if it is another one"),
    })
}

/// Whether it trusts every client; see `hops`.
fn is_open(listener: &Listener) -> bool {
    !listener.settings.tcp && listener.settings.trusted_hops.is_none()
}

pub(crate) fn open_services(fleet: &Fleet) -> impl Iterator<Item = &Service> {
    fleet.services.iter().filter(|service| is_open(&service.listener))
}

/// One fault for each open listener.
pub(crate) fn open_listeners(fleet: &Fleet) -> Vec<Fault> {
    let names: BTreeSet<&str> = open_services(fleet).map(|service| service.listener.name.as_str()).collect();
    names.into_iter().map(open_listener_fault).collect()
}

pub(crate) fn open_listener_fault(listener: &str) -> Fault {
    Fault {
        subject: format!("the hops of {listener}"),
        what: format!(
            "listener `{listener}` does not state `trustedHops`, so any client can forge forwarding and class headers"
        ),
        hint: "list the gateways in front of it in `trustedHops`, or write `trustedHops: []` if there are none"
            .to_owned(),
    }
}

/// An inline key set with which proxies can verify no token.
fn key_set_fault(service: &Service) -> Option<Fault> {
    let jwt = service.jwt.as_ref().filter(|jwt| jwt.remote_keys.is_none())?;
    let error = KeySet::parse(&jwt.jwks).err()?;
    Some(Fault {
        subject: format!("the keys of {}", service.name),
        what: format!("`jwt.jwks` of `{}` is not a set of usable public keys: {error}", service.name),
        hint: "paste the issuer's current public keys".to_owned(),
    })
}

/// The countries with edges for which the policy fails.
#[must_use]
pub fn policy_faults(fleet: &Fleet, mask: &PolicyMask) -> Vec<Fault> {
    let mut all = Vec::new();
    for ((class, country), error) in &mask.unanswered {
        all.push(Fault {
            subject: format!("the policy in {country}"),
            what: format!("the policy fails for {} in {country}, where edges serve it", fleet.class_name(*class)),
            hint: format!("make it answer for a country whose `place.providers` is empty ({error})"),
        });
    }
    all
}

/// Warnings about what the policy's narrower permitted sets do to edges, DNS names, redirects and unmatched requests.
#[must_use]
pub fn policy_warnings(fleet: &Fleet, mask: &PolicyMask) -> Vec<Diagnostic> {
    let restricted = fleet.restricted(mask, &[]);
    let mut all = edges_without_providers(&restricted, mask);
    if mask.excluded.is_empty() {
        return all;
    }
    all.extend(denied_edges(fleet, &restricted, mask));
    all.extend(names_without_edges(&restricted));
    let configured = faults(fleet, mask);
    for fault in faults(&restricted, mask).into_iter().filter(|fault| !fault.is_among(&configured)) {
        all.push(warning(format!("under the policy, {}", fault.what), &fault.hint));
    }
    for (index, service) in fleet.services.iter().enumerate() {
        let name = &service.name;
        if fleet.fallback_class(index.into()).is_some() && restricted.fallback_class(index.into()).is_none() {
            let what = format!("under the policy, `{name}` has no strictest class, so unmatched requests get HTTP 451");
            all.push(warning(what, "deny the country to its other classes too"));
        }
    }
    all
}

/// One warning for each client group and class whose country the policy denies only because it has no providers.
fn edges_without_providers(restricted: &Fleet, mask: &PolicyMask) -> Vec<Diagnostic> {
    let mut all = Vec::new();
    for (index, ClientGroup { name, jurisdiction: country, .. }) in restricted.groups.iter().enumerate() {
        if restricted.regions.iter().any(|region| region.jurisdiction == *country && !region.vantage_only) {
            continue;
        }
        for class in (0..restricted.classes.len()).map(ClassIx::from) {
            let denies = |kind: &MoveKind| mask.answers.get(&(class, *country, *kind)).is_some_and(|to| !to.allow);
            let is_denied = MoveKind::ALL.iter().all(denies) && !mask.unanswered.contains_key(&(class, *country));
            if is_denied && restricted.permits_group(class, index.into()) {
                let class = restricted.class_name(class);
                let what = format!(
                    "the edges of `{name}` serve `{class}`, because the policy denies {country} only for its empty \
                     `place.providers`"
                );
                all.push(warning(what, "to close them, deny that country by `place.jurisdiction`"));
            }
        }
    }
    all
}

/// One warning for each client group and class whose edges only the policy forbids.
fn denied_edges(fleet: &Fleet, restricted: &Fleet, mask: &PolicyMask) -> Vec<Diagnostic> {
    let mut all = Vec::new();
    for (index, ClientGroup { name, jurisdiction: country, .. }) in fleet.groups.iter().enumerate() {
        for class in (0..fleet.classes.len()).map(ClassIx::from) {
            if !fleet.permits_group(class, index.into()) || restricted.permits_group(class, index.into()) {
                continue;
            }
            let inherited = "a `backendRef` passes it the requests of a denied class";
            let reason = mask.excluded.get(&(class, *country)).map_or(inherited, String::as_str);
            let class = fleet.class_name(class);
            let what =
                format!("the edges of `{name}` refuse `{class}`, because the policy denies {country} ({reason})");
            all.push(warning(what, "send its clients to other edges, or let the policy allow one kind of move"));
        }
    }
    all
}

/// One warning for each DNS name whose edges are all forbidden.
fn names_without_edges(restricted: &Fleet) -> Vec<Diagnostic> {
    let mut all = Vec::new();
    for (index, name) in restricted.ingress.names.iter().enumerate() {
        if !name.edges().any(|edge| restricted.is_eligible(index.into(), edge)) {
            let what = format!("under the policy, `{}` has no permitted group, so it has no answer", name.name);
            all.push(warning(what, "list a group in a country that the policy allows"));
        }
    }
    all
}

fn warning(what: String, hint: &str) -> Diagnostic {
    let hint = hint.to_owned();
    Diagnostic { file: String::new(), line: None, key: String::new(), what, hint, severity: Severity::Warning }
}

impl Loaded {
    /// Treats the faults as errors, as for a new revision.
    pub fn refuse_faults(self) -> Result<Self, Diagnostics> {
        if self.faults.is_empty() {
            return Ok(self);
        }
        Err(Diagnostics { diagnostics: [self.faults, self.warnings].concat() })
    }
}
