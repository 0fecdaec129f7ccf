//! Constructors for small protobuf values used by all resource types.

use envoy_types::pb::envoy::config::core::v3::CidrRange;
use envoy_types::pb::envoy::config::core::v3::{
    Address, AggregatedConfigSource, ApiVersion, ConfigSource, DataSource, HeaderValue, HeaderValueOption, Metadata,
    SocketAddress, TcpKeepalive, address, config_source, data_source, header_value_option::HeaderAppendAction,
    socket_address,
};
use envoy_types::pb::envoy::config::endpoint::v3::{Endpoint, LbEndpoint, lb_endpoint::HostIdentifier};
use envoy_types::pb::envoy::r#type::matcher::v3::{StringMatcher, string_matcher::MatchPattern};
use envoy_types::pb::google::protobuf::{Any, Duration, ListValue, Struct, UInt32Value, Value, value::Kind};
use prost::{Message, Name};
use std::collections::HashMap;
use std::net::IpAddr;
use tidegate_domain::IpNet;
use tidegate_proto::keepalive::{INTERVAL_SECONDS, PROBES};
use tidegate_proto::metadata;
use tidegate_xds::message;

pub(crate) fn millis(ms: u64) -> Option<Duration> {
    let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
    Some(message!(Duration { seconds, nanos: i32::try_from(ms % 1000).unwrap_or(0) * 1_000_000 }))
}

pub(crate) fn uint(value: u32) -> Option<UInt32Value> {
    Some(message!(UInt32Value { value }))
}

pub(crate) fn cidr_range(net: &IpNet) -> CidrRange {
    message!(CidrRange { address_prefix: net.addr().to_string(), prefix_len: uint(net.prefix_len().into()) })
}

pub(crate) fn any<M: Message + Name>(message: &M) -> Any {
    message!(Any { type_url: M::type_url(), value: message.encode_to_vec() })
}

pub(crate) fn address(ip: &str, port: u16) -> Option<Address> {
    let socket = message!(SocketAddress {
        address: ip.to_owned(),
        port_specifier: Some(socket_address::PortSpecifier::PortValue(u32::from(port)))
    });
    Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }))
}

/// An endpoint at `host` and `port`. `hostname` is the name that `host` was resolved from, or empty.
pub(crate) fn lb_endpoint(host: &str, port: u16, hostname: String, metadata: Option<Metadata>) -> LbEndpoint {
    let endpoint = message!(Endpoint { address: address(host, port), hostname });
    message!(LbEndpoint { host_identifier: Some(HostIdentifier::Endpoint(endpoint)), metadata })
}

/// Parses `host` as an IP address, which Envoy can bind or connect to without resolution.
pub(crate) fn ip(host: &str) -> Option<IpAddr> {
    host.parse().ok()
}

/// ADS with no initial fetch timeout. After its default 15 s, Envoy would continue with an empty cluster or route
/// table, losing routes if the control plane died between two messages.
pub(crate) fn ads() -> Option<ConfigSource> {
    Some(message!(ConfigSource {
        resource_api_version: ApiVersion::V3 as i32,
        initial_fetch_timeout: millis(0),
        config_source_specifier: Some(config_source::ConfigSourceSpecifier::Ads(message!(AggregatedConfigSource {})))
    }))
}

pub(crate) fn keepalive() -> Option<TcpKeepalive> {
    let every = uint(INTERVAL_SECONDS);
    Some(message!(TcpKeepalive { keepalive_probes: uint(PROBES), keepalive_time: every, keepalive_interval: every }))
}

pub(crate) fn inline(text: String) -> Option<DataSource> {
    Some(message!(DataSource { specifier: Some(data_source::Specifier::InlineString(text)) }))
}

/// A header that replaces one of the same name.
pub(crate) fn header(key: &str, value: &str) -> HeaderValueOption {
    message!(HeaderValueOption {
        header: Some(message!(HeaderValue { key: key.to_owned(), value: value.to_owned() })),
        append_action: HeaderAppendAction::OverwriteIfExistsOrAdd as i32
    })
}

pub(crate) fn string_matcher(pattern: MatchPattern, ignore_case: bool) -> StringMatcher {
    message!(StringMatcher { match_pattern: Some(pattern), ignore_case })
}

pub(crate) fn text(value: impl Into<String>) -> Value {
    message!(Value { kind: Some(Kind::StringValue(value.into())) })
}

pub(crate) fn list(values: impl IntoIterator<Item = String>) -> Value {
    message!(Value {
        kind: Some(Kind::ListValue(message!(ListValue { values: values.into_iter().map(text).collect() })))
    })
}

/// Tidegate's metadata with these fields.
pub(crate) fn tidegate<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Option<Metadata> {
    let mut fields: HashMap<String, Value> = fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
    in_key_order(&mut fields);
    let filter_metadata = HashMap::from([(metadata::NAMESPACE.to_owned(), message!(Struct { fields }))]);
    Some(message!(Metadata { filter_metadata }))
}

/// Makes a map iterate, and so encode, in key order. The generated type is a `HashMap`, whose order varies
/// between instances, so equal content would hash differently and be resent. Clones keep the order, since they keep the
/// hasher and buckets. With at most four keys there are 24 orders, so a few dozen attempts suffice.
pub(crate) fn in_key_order<V>(map: &mut HashMap<String, V>) {
    debug_assert!(map.len() <= 4, "too many fields to find a sorted order by retrying");
    while !map.keys().is_sorted() {
        *map = std::mem::take(map).into_iter().collect();
    }
}
