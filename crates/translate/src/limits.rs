//! Address lists, and the limits for one client and for one class.
//!
//! Envoy keeps a bucket in the configuration that defines it. The buckets are therefore in listeners: one in a route
//! would be that route's alone, and each new route configuration would refill it. The filters run before the router, so
//! a refused request reaches no cluster and no load report.
//!
//! Envoy has no setting for a client's connections. So `edge-proxy` reads everything from the listener's metadata, which
//! Envoy ignores. Releases that have no limits reject a listener with metadata.
//!
//! A request is checked in the order of these values of `x-tidegate-refusal`: `address`, `client-connections`,
//! `client-rate` and `class-rate`. On a TCP listener, the first two close the connection, and rates are not allowed. A
//! 429 has `Retry-After: 1`. The first three are checked before a token is verified. A class's rate covers all its
//! routes, including redirects, and all their `backendRefs`. A request on a route with `backendRef` belongs to that
//! service's class. Sidecars apply a class's rate on each outbound port. gRPC clients without a proxy ignore it.
//!
//! The client's entry in `X-Forwarded-For` may have a port: `192.0.2.1:4711` or `[2001:db8::1]:4711`. Without that
//! header, the hop itself is the client. If that entry is no address, a listener with `addresses` refuses the request.
//! Other listeners take the hop for the client. With `chainedHops`, Envoy finds no client if an earlier entry that it
//! reads has a port. The lists use the whole address, whatever the `ipv6Prefix`. An IPv4-mapped address, such as
//! `::ffff:10.0.0.1`, is its IPv4 address.
//!
//! Envoy counts each rate separately for each listener, and there for direct requests and those through trusted hops.
//! Each count remembers 20,000 clients, and forgets the one not seen for longest. A change of the keys refills the
//! listener's buckets.

use crate::filters::http_filter;
use crate::frontends::Frontend;
use crate::values::{header, inline, text, tidegate};
use envoy_types::pb::envoy::config::accesslog::v3::{
    AccessLogFilter, ExtensionFilter, access_log_filter::FilterSpecifier, extension_filter,
};
use envoy_types::pb::envoy::config::core::v3::Metadata;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{HttpFilter, ResponseMapper};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tidegate_domain::{AddressLists, Fleet, IpNet, ListenerSettings, RateLimit};
use tidegate_proto::{extensions, limits, metadata, refusal};
use tidegate_xds::message;
use tidegate_xds::typed_struct;

const RBAC_TYPE: &str = "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC";
const RATE_TYPE: &str = "type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit";
const CEL_TYPE: &str = "type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter";

/// The clients that one filter chain remembers. Envoy then forgets the one that it has not seen for longest.
const CLIENTS_MAX: u32 = 20_000;

const ALL_IPV4: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
const ALL_IPV6: IpNet = IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0);
/// The IPv6 form of IPv4 addresses. Envoy takes one for IPv6 if a hop or a load balancer reports it.
const MAPPED_IPV4: IpNet = IpNet::new_assert(IpAddr::V6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped()), 96);

/// Adds the frontend's lists and rates to `filters`, which end with the router.
pub(crate) fn add_filters(filters: &mut Vec<HttpFilter>, fleet: &Fleet, frontend: &Frontend<'_>) {
    // A token may select the class, so the class's rate follows the token filter. It precedes reading the body.
    let router_at = filters.len().saturating_sub(1);
    let class_at = filters.iter().rposition(|filter| filter.name == extensions::BUFFER).unwrap_or(router_at);
    let rates = class_rates(fleet, frontend);
    if !rates.is_empty() {
        filters.insert(class_at, class_rate_filter(&rates));
    }

    // A refused client must not cost the verification of a signature.
    let client_at = filters.iter().position(|filter| filter.name == extensions::JWT).unwrap_or(class_at);
    if let Some(client) = &frontend.settings.client_limits
        && let Some(rate) = client.requests
    {
        filters.insert(client_at, client_rate_filter(rate, client.ipv6_prefix));
    }
    if let Some(lists) = address_lists(&frontend.settings) {
        filters.insert(client_at, address_filter(lists));
    }
}

/// Selects the local replies whose response code details begin with `start`.
pub(crate) fn details_start_with(start: &str) -> AccessLogFilter {
    let condition = json!({ "expression": format!("response.code_details.startsWith('{start}')") });
    let filter = message!(ExtensionFilter {
        name: "envoy.access_loggers.extension_filters.cel".to_owned(),
        config_type: Some(extension_filter::ConfigType::TypedConfig(typed_struct::encode(CEL_TYPE, &condition))),
    });
    message!(AccessLogFilter { filter_specifier: Some(FilterSpecifier::ExtensionFilter(filter)) })
}

/// Adds the reason to the bare 403 of [`address_filter`].
pub(crate) fn address_reply(settings: &ListenerSettings) -> Option<ResponseMapper> {
    address_lists(settings)?;
    Some(message!(ResponseMapper {
        filter: Some(details_start_with("rbac_access_denied")),
        headers_to_add: vec![header(refusal::HEADER, limits::ADDRESS)],
        body: inline("403: this address may not use this listener.\n".to_owned())
    }))
}

/// The clients that a TCP listener gives to its [`limits::REFUSED_CHAIN`]. Empty for an HTTP listener.
///
/// Envoy's network RBAC filter would not do. It decides when the client first sends data, and by then Envoy has connected
/// to a backend, which may speak first.
pub(crate) fn refused_tcp_clients(settings: &ListenerSettings) -> Vec<IpNet> {
    let Some(lists) = address_lists(settings) else { return Vec::new() };
    if !settings.tcp {
        return Vec::new();
    }
    let mut refused = lists.deny.clone();
    if !lists.allow.is_empty() {
        refused.extend(subtract(ALL_IPV4, &lists.allow));
        refused.extend(subtract(ALL_IPV6, &lists.allow));
    }
    // The chain of the other clients matches every address, and Envoy allows no second chain that does.
    let narrower = |range: IpNet| if range.prefix_len() == 0 { halves(range) } else { vec![range] };
    let refused: Vec<IpNet> = refused.into_iter().flat_map(narrower).collect();
    with_mapped_forms(&refused)
}

/// The metadata of the frontend's own listener. `None` if nothing is limited.
pub(crate) fn listener_metadata(fleet: &Fleet, frontend: &Frontend<'_>) -> Option<Metadata> {
    let settings = &frontend.settings;
    let mut fields = connection_fields(settings);
    if let Some(lists) = address_lists(settings) {
        fields.insert("allow".to_owned(), range_texts(&lists.allow));
        fields.insert("deny".to_owned(), range_texts(&lists.deny));
    }
    if let Some(client) = &settings.client_limits
        && let Some(rate) = client.requests
    {
        fields.insert("client_rate".to_owned(), rate_fields(rate));
        fields.insert("ipv6_prefix".to_owned(), client.ipv6_prefix.into());
    }
    let rates = class_rates(fleet, frontend);
    if !rates.is_empty() {
        let by_class = rates.into_iter().map(|(class, rate)| (class, rate_fields(rate)));
        fields.insert("class_rates".to_owned(), Value::Object(by_class.collect()));
    }
    to_metadata(fields)
}

/// The metadata of a redirect or health port. These forward nothing, but their connections are as scarce as any.
pub(crate) fn extra_port_metadata(frontend: &Frontend<'_>) -> Option<Metadata> {
    to_metadata(connection_fields(&frontend.settings))
}

fn connection_fields(settings: &ListenerSettings) -> Map<String, Value> {
    let mut fields = Map::new();
    let Some(client) = &settings.client_limits else { return fields };
    let Some(connections) = client.connections else { return fields };
    fields.insert("connections".to_owned(), connections.into());
    fields.insert("ipv6_prefix".to_owned(), client.ipv6_prefix.into());
    if let Some(hops) = &settings.trusted_hops {
        fields.insert("hops".to_owned(), range_texts(&hops.ranges));
    }
    fields
}

fn to_metadata(fields: Map<String, Value>) -> Option<Metadata> {
    if fields.is_empty() {
        return None;
    }
    tidegate([(limits::LISTENER_KEY, text(Value::Object(fields).to_string()))])
}

fn rate_fields(rate: RateLimit) -> Value {
    json!({ "per_second": rate.per_second, "burst": rate.burst })
}

fn range_texts(ranges: &[IpNet]) -> Value {
    ranges.iter().map(ToString::to_string).collect()
}

fn address_lists(settings: &ListenerSettings) -> Option<&AddressLists> {
    settings.addresses.as_ref().filter(|lists| !lists.allow.is_empty() || !lists.deny.is_empty())
}

/// The rates of the frontend's classes, by the name that their routes carry.
fn class_rates(fleet: &Fleet, frontend: &Frontend<'_>) -> BTreeMap<String, RateLimit> {
    let mut rates = BTreeMap::new();
    for class in frontend.classes(fleet) {
        if let Some(rate) = fleet.classes[class.at()].rate_limit {
            rates.insert(fleet.class_name(class), rate);
        }
    }
    rates
}

/// Admits the clients that the lists permit, and anyone's request for a health URL.
fn address_filter(lists: &AddressLists) -> HttpFilter {
    let any_of = |ranges: &[IpNet]| {
        let ids: Vec<Value> = with_mapped_forms(ranges).iter().map(|net| json!({ "remote_ip": cidr(net) })).collect();
        json!({ "or_ids": { "ids": ids } })
    };
    let mut conditions = Vec::new();
    if !lists.allow.is_empty() {
        conditions.push(any_of(&lists.allow));
    }
    if !lists.deny.is_empty() {
        conditions.push(json!({ "not_id": any_of(&lists.deny) }));
    }
    let is_permitted = json!({ "and_ids": { "ids": conditions } });
    let policy = json!({ "permissions": [{ "any": true }], "principals": [is_permitted, is_health_check()] });
    let config = json!({ "rules": { "policies": { "clients": policy } } });
    http_filter(limits::ADDRESS_FILTER, typed_struct::encode(RBAC_TYPE, &config))
}

/// Completes the address lists among the `filters` for trusted hops, if there are any. If the last entry of
/// `X-Forwarded-For` is no address, Envoy takes the hop for the client, and the lists may well permit the hop.
pub(crate) fn refuse_unnamed_clients(filters: &mut Vec<HttpFilter>) {
    let Some(lists_at) = filters.iter().position(|filter| filter.name == limits::ADDRESS_FILTER) else { return };
    // Envoy has appended the hop's address by now, so a comma shows that the hop sent the header.
    let has_header = json!({ "header": { "name": "x-forwarded-for", "string_match": { "contains": "," } } });
    // `source.port != 0`: an address that Envoy took from the header has no port.
    let port = json!({ "select_expr": { "operand": { "ident_expr": { "name": "source" } }, "field": "port" } });
    let zero = json!({ "const_expr": { "int64_value": "0" } });
    let is_hop = json!({ "call_expr": { "function": "_!=_", "args": [port, zero] } });
    let policy =
        json!({ "permissions": [has_header], "principals": [{ "not_id": is_health_check() }], "condition": is_hop });
    let config = json!({ "rules": { "action": "DENY", "policies": { "unnamed": policy } } });
    filters.insert(lists_at, http_filter(limits::ADDRESS_FILTER, typed_struct::encode(RBAC_TYPE, &config)));
}

/// A group without a public address forwards the same paths to backends, so the route decides, and not the path.
fn is_health_check() -> Value {
    let health_mark = json!({
        "filter": metadata::NAMESPACE,
        "path": [{ "key": limits::HEALTH_ROUTE_KEY }],
        "value": { "present_match": true },
    });
    json!({ "sourced_metadata": { "metadata_source": "ROUTE", "metadata_matcher": health_mark } })
}

fn client_rate_filter(rate: RateLimit, ipv6_prefix: u8) -> HttpFilter {
    let mut health = route_metadata(limits::HEALTH_ROUTE_KEY);
    health["metadata"]["default_value"] = "false".into();
    // The client's name in the table, for the addresses inside or outside `ranges`.
    let rule = |name: &str, ranges: &[IpNet], is_inverted: bool| {
        let ranges: Vec<Value> = ranges.iter().map(cidr).collect();
        let matcher = json!({ "ranges": ranges, "invert_match": is_inverted });
        let client = json!({ "descriptor_key": "client", "descriptor_value": name, "address_matcher": matcher });
        json!({ "actions": [health, { "remote_address_match": client }] })
    };
    // Both forms of an IPv4 address get the same name. With the IPv6 prefix, all mapped addresses would be one client.
    let network = format!("%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT({ipv6_prefix})%");
    let rules = [
        rule("::ffff:%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", &[ALL_IPV4], false),
        rule("%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", &[MAPPED_IPV4], false),
        rule(&network, &[ALL_IPV4, MAPPED_IPV4], true),
    ];
    // An entry without a value has a bucket for each value.
    let entries = json!([{ "key": limits::HEALTH_ROUTE_KEY, "value": "false" }, { "key": "client" }]);
    let mut config = rate_config(limits::CLIENT_RATE, &rules, &[bucket(&entries, rate)]);
    config["max_dynamic_descriptors"] = CLIENTS_MAX.into();
    http_filter(limits::CLIENT_RATE_FILTER, typed_struct::encode(RATE_TYPE, &config))
}

fn class_rate_filter(rates: &BTreeMap<String, RateLimit>) -> HttpFilter {
    let rule = json!({ "actions": [route_metadata(metadata::CLASS)] });
    let mut buckets = Vec::new();
    for (class, rate) in rates {
        buckets.push(bucket(&json!([{ "key": metadata::CLASS, "value": class }]), *rate));
    }
    let config = rate_config(limits::CLASS_RATE, &[rule], &buckets);
    http_filter(limits::CLASS_RATE_FILTER, typed_struct::encode(RATE_TYPE, &config))
}

/// The action that describes a request by one key of its route's metadata.
fn route_metadata(key: &str) -> Value {
    let metadata_key = json!({ "key": metadata::NAMESPACE, "path": [{ "key": key }] });
    json!({ "metadata": { "descriptor_key": key, "source": "ROUTE_ENTRY", "metadata_key": metadata_key } })
}

fn bucket(entries: &Value, rate: RateLimit) -> Value {
    let tokens = json!({ "max_tokens": rate.burst, "tokens_per_fill": rate.per_second, "fill_interval": "1s" });
    json!({ "entries": entries, "token_bucket": tokens })
}

/// `rules` describe a request, which takes from the bucket with that description. Without such a bucket it passes.
fn rate_config(reason: &str, rules: &[Value], buckets: &[Value]) -> Value {
    let always = json!({ "default_value": { "numerator": 100 } });
    json!({
        "stat_prefix": reason,
        "filter_enabled": always,
        "filter_enforced": always,
        "rate_limits": rules,
        "descriptors": buckets,
        "response_headers_to_add": [
            { "header": { "key": refusal::HEADER, "value": reason } },
            { "header": { "key": "retry-after", "value": limits::RETRY_AFTER_SECONDS } },
        ],
    })
}

fn cidr(range: &IpNet) -> Value {
    json!({ "address_prefix": range.addr().to_string(), "prefix_len": range.prefix_len() })
}

/// Ranges with which Envoy treats a mapped address exactly like its IPv4 address. Sorted, and without repeats.
pub(crate) fn with_mapped_forms(ranges: &[IpNet]) -> Vec<IpNet> {
    let mut all = BTreeSet::new();
    for range in ranges.iter().map(IpNet::trunc) {
        match range.addr() {
            IpAddr::V4(address) => {
                all.insert(range);
                all.extend(IpNet::new(address.to_ipv6_mapped().into(), 96 + range.prefix_len()).ok());
            }
            IpAddr::V6(_) => all.extend(subtract(range, &[MAPPED_IPV4])),
        }
    }
    all.into_iter().collect()
}

/// The parts of `range` that are in none of `holes`.
fn subtract(range: IpNet, holes: &[IpNet]) -> Vec<IpNet> {
    if holes.iter().any(|hole| hole.contains(&range)) {
        return Vec::new();
    }
    let inside: Vec<IpNet> = holes.iter().copied().filter(|hole| range.contains(hole)).collect();
    if inside.is_empty() {
        return vec![range];
    }
    halves(range).into_iter().flat_map(|half| subtract(half, &inside)).collect()
}

/// Empty for a single address.
fn halves(range: IpNet) -> Vec<IpNet> {
    let half_with = |address: IpAddr| IpNet::new(address, range.prefix_len() + 1).ok().map(|half| half.trunc());
    [range.network(), range.broadcast()].into_iter().filter_map(half_with).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp_settings(allow: &[&str], deny: &[&str]) -> ListenerSettings {
        let parse = |ranges: &[&str]| ranges.iter().map(|range| range.parse().unwrap()).collect::<Vec<IpNet>>();
        let lists = AddressLists { allow: parse(allow), deny: parse(deny) };
        ListenerSettings { tcp: true, addresses: Some(lists), ..ListenerSettings::default() }
    }

    fn is_refused(settings: &ListenerSettings, address: &str) -> bool {
        let address: IpAddr = address.parse().unwrap();
        refused_tcp_clients(settings).iter().any(|range| range.contains(&address))
    }

    #[test]
    fn tcp_listener_refuses_denied_and_unlisted_clients_in_both_forms() {
        let settings = tcp_settings(&["10.0.0.0/8", "255.255.255.255/32", "2001:db8::/32"], &["10.1.0.0/16"]);
        for address in ["10.0.0.1", "10.255.255.255", "::ffff:10.0.0.1", "255.255.255.255", "2001:db8::1"] {
            assert!(!is_refused(&settings, address), "{address}");
        }
        for address in ["10.1.0.1", "::ffff:10.1.0.1", "11.0.0.0", "::ffff:9.255.255.255", "2001:db9::", "::1"] {
            assert!(is_refused(&settings, address), "{address}");
        }
    }

    #[test]
    fn denying_all_of_ipv6_spares_mapped_addresses() {
        let settings = tcp_settings(&[], &["::/0"]);
        assert!(is_refused(&settings, "2001:db8::1"));
        assert!(!is_refused(&settings, "::ffff:192.0.2.1"));
    }

    #[test]
    fn refused_chain_has_no_range_of_all_addresses() {
        let settings = tcp_settings(&["2001:db8::/32"], &["0.0.0.0/0"]);
        assert!(is_refused(&settings, "192.0.2.1"));
        assert!(refused_tcp_clients(&settings).iter().all(|range| range.prefix_len() > 0));
    }
}
