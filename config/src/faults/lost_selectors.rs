//! Finds the classes whose requests get a wider class when they lose their selector on the way.
//!
//! A proxy cannot tell such a request from one that never had a selector, so it is served outside its countries.

use super::Fault;
use std::collections::BTreeSet;
use std::mem::discriminant;
use tidegate_domain::{Class, ClassMatch, Fleet, Jurisdiction, Permitted, ServiceIx};

/// Envoy's HTTP/1 codec removes such a header and its name in `Connection` before any extension runs.
const ENVOY_LIMIT: &str = " (Envoy itself drops a header that `Connection` names, and cannot see that it did, so only \
                           `edge-proxy` refuses such a request)";

/// All faults of a service share one subject. Once a service has any, a narrowing can change which of its classes are
/// exposed and how, and that must not refuse the narrowing.
fn subject(fleet: &Fleet, service: ServiceIx) -> String {
    format!("the selectors of {}", fleet.services[service.at()].name)
}

/// The fault of a service whose `unmatched` is wider than another class.
pub(crate) fn wider_fallback(fleet: &Fleet, service: ServiceIx) -> Option<Fault> {
    let fallback = &fleet.classes[fleet.services[service.at()].unmatched?.at()];
    let exposed: Vec<&Class> = fleet.exposed_classes(service).iter().map(|class| &fleet.classes[class.at()]).collect();
    if exposed.is_empty() {
        return None;
    }
    let names: Vec<String> = exposed.iter().map(|class| format!("`{}`", class.name)).collect();
    let losses: BTreeSet<&str> = exposed.iter().filter_map(|class| how_lost(fleet, class)).collect();
    let has_header =
        exposed.iter().any(|class| matches!(class.matched_by, ClassMatch::Header { .. } | ClassMatch::Claim { .. }));
    let what = format!(
        "in service `{}`, the `unmatched` class `{}` is wider than {}, whose requests leave their countries if {}{}",
        fleet.services[service.at()].name,
        fallback.name,
        names.join(", "),
        Vec::from_iter(losses).join(", or "),
        if has_header { ENVOY_LIMIT } else { "" }
    );
    let other_fix = match fleet.strictest_class(service) {
        Some(strictest) => format!("write `unmatched: {}`", fleet.classes[strictest.at()].name),
        None => "remove `unmatched`, so that requests without a class get HTTP 451".to_owned(),
    };
    Some(Fault { subject: subject(fleet, service), what, hint: hint(fallback, &exposed, other_fix) })
}

/// One fault for each wider class that a request can still select after it has lost its class header or token.
pub(crate) fn wider_selectors(fleet: &Fleet, service: ServiceIx) -> Vec<Fault> {
    let classes = &fleet.services[service.at()].classes;
    let mut all = Vec::new();
    for &class in classes {
        if fleet.wider_class_without_header(class).is_none() {
            continue;
        }
        let own = &fleet.classes[class.at()];
        let Some(loss) = how_lost(fleet, own) else { continue };
        for other in classes.iter().map(|other| &fleet.classes[other.at()]) {
            let is_same_kind = discriminant(&other.matched_by) == discriminant(&own.matched_by);
            if is_same_kind || other.permitted.is_within(&own.permitted) {
                continue;
            }
            let what = format!(
                "requests of `{}` that also match the wider class `{}` leave their countries if {loss}{ENVOY_LIMIT}",
                fleet.class_name(class),
                other.name
            );
            let other_fix = format!("select `{}` by the same header or claim as `{}`", other.name, own.name);
            all.push(Fault { subject: subject(fleet, service), what, hint: hint(other, &[own], other_fix) });
        }
    }
    all
}

/// Offers to narrow `wider` to the countries that it shares with all `exposed` classes, if there are any. An operator
/// who has just narrowed one of those learns from it what else must be narrowed.
fn hint(wider: &Class, exposed: &[&Class], other_fix: String) -> String {
    let mut shared: BTreeSet<Jurisdiction> = BTreeSet::new();
    for class in exposed {
        if let Permitted::Only(countries) = &class.permitted {
            shared.extend(countries);
        }
    }
    shared.retain(|country| wider.permitted.contains(*country));
    shared.retain(|country| exposed.iter().all(|class| class.permitted.contains(*country)));
    if shared.is_empty() {
        return other_fix;
    }
    let countries: Vec<String> = shared.iter().map(ToString::to_string).collect();
    format!("narrow `{}` to [{}], or {other_fix}", wider.name, countries.join(", "))
}

/// How a request can lose the selector of `class` before a proxy classifies it.
fn how_lost(fleet: &Fleet, class: &Class) -> Option<&'static str> {
    let jwt = fleet.services[class.service.at()].jwt.as_ref();
    match class.matched_by {
        ClassMatch::Claim { .. } if jwt.is_some_and(|jwt| jwt.from.cookie.is_some()) => {
            Some("the client sends no token, as when its cookie has expired")
        }
        ClassMatch::Header { .. } => Some("a hop drops the header"),
        ClassMatch::Claim { .. } => Some("the token is not in `Authorization`, as with a cookie"),
        ClassMatch::Host(_) => Some("they use another host or an IP address"),
        ClassMatch::PathPrefix(_) => Some("a hop strips the path prefix"),
        ClassMatch::ClientCertificate(_) => Some("the certificate is missing or has another name"),
        ClassMatch::All => None,
    }
}
