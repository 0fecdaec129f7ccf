//! Limits for clients and classes, and address lists.

use super::text::number_in;
use super::upstream::address_ranges;
use crate::diagnostic::{Sink, Src};
use crate::raw::{AddressListsSpec, At, ClientLimitsSpec, RateLimitSpec, Raw};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use tidegate_domain::{AddressLists, ClientLimits, Fleet, IpNet, Listener, Name, RateLimit, Service};

/// The range of rates, bursts and connection counts.
const COUNTS: RangeInclusive<u32> = 1..=1_000_000;
/// A site gets at least a /64, and a host there can use any address in it.
const DEFAULT_IPV6_PREFIX: u32 = 64;
/// Maximum ranges in one address list.
const RANGES_MAX: usize = 1_000;

const CLIENT_LIMITS: &str = "spec.listener.clientLimits";

pub(super) fn rate(spec: &RateLimitSpec, src: &Src, key: &str, sink: &mut Sink) -> RateLimit {
    let per_second = number_in(&spec.per_second, COUNTS, src, &format!("{key}.perSecond"), sink);
    let burst = spec.burst.as_ref().map(|burst| number_in(burst, COUNTS, src, &format!("{key}.burst"), sink));
    RateLimit { per_second, burst: burst.unwrap_or(per_second) }
}

pub(super) fn for_clients(spec: &At<ClientLimitsSpec>, src: &Src, sink: &mut Sink) -> ClientLimits {
    let At { value: spec, line } = spec;
    let key = |name: &str| format!("{CLIENT_LIMITS}.{name}");
    if spec.requests.is_none() && spec.connections.is_none() {
        sink.error(src, *line, CLIENT_LIMITS, "nothing is limited", "set `requests` or `connections`");
    }
    let prefix = spec.ipv6_prefix.as_ref().map(|bits| number_in(bits, 1..=128, src, &key("ipv6Prefix"), sink));
    ClientLimits {
        requests: spec.requests.as_ref().map(|requests| rate(requests, src, &key("requests"), sink)),
        connections: spec.connections.as_ref().map(|count| number_in(count, COUNTS, src, &key("connections"), sink)),
        ipv6_prefix: prefix.unwrap_or(DEFAULT_IPV6_PREFIX) as u8,
    }
}

/// `None` if the lists refuse nobody.
pub(super) fn addresses(spec: &AddressListsSpec, src: &Src, sink: &mut Sink) -> Option<AddressLists> {
    let allow_key = "spec.listener.addresses.allow";
    let mut allow = Vec::new();
    if let Some(listed) = &spec.allow {
        // An empty list could mean everybody or nobody, and a template that lost its values must not open the listener.
        if listed.value.is_empty() {
            sink.error(src, listed.line, allow_key, "the list is empty", "list the clients, or remove it to allow all");
        }
        allow = client_ranges(&listed.value, src, allow_key, sink);
    }
    let lists = AddressLists { allow, deny: client_ranges(&spec.deny, src, "spec.listener.addresses.deny", sink) };
    (lists != AddressLists::default()).then_some(lists)
}

fn client_ranges(texts: &[At<String>], src: &Src, key: &str, sink: &mut Sink) -> Vec<IpNet> {
    if let Some(excess) = texts.get(RANGES_MAX) {
        let what = format!("the list has more than {RANGES_MAX} ranges");
        sink.error(src, excess.line, key, what, "merge neighbouring ranges, or use a firewall");
    }
    let ranges = address_ranges(texts, src, key, sink);
    let is_mapped = |range: &&IpNet| matches!(range, IpNet::V6(range) if range.addr().to_ipv4_mapped().is_some());
    if let (Some(range), Some(first)) = (ranges.iter().find(is_mapped), texts.first()) {
        let what = format!("`{range}` would match nobody, because proxies see such clients as IPv4 addresses");
        sink.error(src, first.line, key, what, "write it as an IPv4 range");
    }
    ranges
}

/// Warns about the limits that Envoy does not enforce as they are written.
pub(super) fn envoy_warnings(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    let listeners = listeners_by_backend(fleet);
    let mut warned = BTreeSet::new();
    for (doc, service) in raw.services.iter().zip(&fleet.services) {
        let client_limits = doc.spec.listener.client_limits.as_ref();
        if let Some(connections) = client_limits.and_then(|limits| limits.value.connections.as_ref())
            && warned.insert(&service.listener.name)
        {
            let what = "Envoy cannot limit the connections of one client, so only `edge-proxy` enforces this";
            let hint = "run `edge-proxy` on this listener, or limit connections in front of Envoy";
            sink.warn(&doc.src, connections.line, &format!("{CLIENT_LIMITS}.connections"), what, hint);
        }
        let buckets = envoy_buckets(service, &listeners);
        for (i, class) in doc.spec.declared_classes().iter().enumerate() {
            if let Some(rate) = &class.rate_limit
                && buckets > 1
            {
                let what = format!(
                    "Envoy may accept {buckets} times this rate, because it counts separately on each listener that \
                     reaches the class, and for trusted hops and other clients"
                );
                let hint = "allow for that, or run `edge-proxy`, which counts once";
                sink.warn(&doc.src, rate.per_second.line, &format!("spec.classes[{i}].rateLimit"), what, hint);
            }
        }
    }
}

/// By service: the listeners, by name, that have a route with it as a backend.
type ListenersByBackend<'a> = BTreeMap<&'a Name, BTreeMap<&'a Name, &'a Listener>>;

fn listeners_by_backend(fleet: &Fleet) -> ListenersByBackend<'_> {
    let mut all = ListenersByBackend::new();
    for Service { listener, routes, .. } in &fleet.services {
        for backend in routes.iter().flat_map(|route| route.options.backend_names()) {
            all.entry(backend).or_default().insert(&listener.name, listener);
        }
    }
    all
}

/// The number of filter chains that reach the classes of `service`. Envoy keeps a class's token bucket in each.
fn envoy_buckets(service: &Service, by_backend: &ListenersByBackend<'_>) -> usize {
    let chains = |listener: &Listener| {
        let has_hops = listener.settings.trusted_hops.as_ref().is_some_and(|hops| !hops.ranges.is_empty());
        if has_hops { 2 } else { 1 }
    };
    let mut count = chains(&service.listener);
    for (name, listener) in by_backend.get(&service.name).into_iter().flatten() {
        if **name != service.listener.name {
            count += chains(listener);
        }
    }
    count
}
