//! Parses a listener's address lists and limits. Its metadata has all of them, including those that Envoy cannot apply.

use super::{InvalidResourceError, refused, text};
use envoy_types::pb::envoy::config::core::v3::Metadata;
use ipnet::IpNet;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use tidegate_proto::limits::LISTENER_KEY;

/// A token bucket. Both numbers are at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Rate {
    pub(crate) per_second: u32,
    pub(crate) burst: u32,
}

/// The default limits nothing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ListenerLimits {
    /// If empty, all are allowed.
    allow: AddressSet,
    deny: AddressSet,
    pub(crate) client_rate: Option<Rate>,
    /// Open connections of one client.
    pub(crate) connections: Option<u32>,
    /// The trusted hops, whose connections carry the requests of many clients.
    pub(crate) hops: AddressSet,
    /// The last bits of an IPv6 address, which a client can choose freely.
    ipv6_host_bits: u32,
    /// By the class's full name.
    pub(crate) class_rates: BTreeMap<String, Rate>,
}

impl ListenerLimits {
    pub(crate) fn has_lists(&self) -> bool {
        !self.allow.0.is_empty() || !self.deny.0.is_empty()
    }

    /// Whether the address lists let this client in.
    pub(crate) fn permits(&self, address: IpAddr) -> bool {
        let is_allowed = self.allow.0.is_empty() || self.allow.contains(address);
        is_allowed && !self.deny.contains(address)
    }

    /// The one address that represents all addresses of the same client.
    pub(crate) fn client(&self, address: IpAddr) -> IpAddr {
        match address.to_canonical() {
            IpAddr::V4(address) => IpAddr::V4(address),
            IpAddr::V6(address) => {
                let mask = u128::MAX.checked_shl(self.ipv6_host_bits).unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from(u128::from(address) & mask))
            }
        }
    }

    /// Whether the connections that were opened under `self` are counted as `other` needs them to be.
    pub(crate) fn counts_like(&self, other: &Self) -> bool {
        let same_clients = self.ipv6_host_bits == other.ipv6_host_bits && self.hops == other.hops;
        other.connections.is_none() || (self.connections.is_some() && same_clients)
    }
}

/// Address ranges, sorted and without overlaps, so that a long list can be searched quickly.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressSet(Vec<IpNet>);

impl AddressSet {
    fn new(mut ranges: Vec<IpNet>) -> Self {
        ranges.sort_by_key(|range| (range.network(), range.prefix_len()));
        ranges.dedup_by(|later, earlier| earlier.contains(&*later));
        Self(ranges)
    }

    /// An IPv4-mapped address counts as its IPv4 address.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let end = self.0.partition_point(|range| range.network() <= address);
        self.0[..end].last().is_some_and(|range| range.contains(&address))
    }
}

pub(super) fn listener_limits(metadata: Option<&Metadata>) -> Result<ListenerLimits, InvalidResourceError> {
    if metadata.is_none() {
        return Ok(ListenerLimits::default());
    }
    match text(metadata, LISTENER_KEY) {
        Some(json) => ListenerLimits::parse(&json),
        None => refused("the setting `Listener.metadata` is not supported, except for limits"),
    }
}

impl ListenerLimits {
    pub(crate) fn parse(json: &str) -> Result<Self, InvalidResourceError> {
        let Ok(fields) = serde_json::from_str::<Map<String, Value>>(json) else {
            return refused("its limits are not a JSON object");
        };
        let mut limits = Self::default();
        for (key, value) in &fields {
            if limits.set(key, value).is_none() {
                return refused(format!("the limit `{key}` is not supported in this form"));
            }
        }
        Ok(limits)
    }

    /// Returns `None` if the key is unknown or the value is invalid.
    fn set(&mut self, key: &str, value: &Value) -> Option<()> {
        match key {
            "allow" => self.allow = address_set(value)?,
            "deny" => self.deny = address_set(value)?,
            "hops" => self.hops = address_set(value)?,
            "client_rate" => self.client_rate = Some(rate(value)?),
            "connections" => self.connections = Some(positive(value)?),
            "ipv6_prefix" => self.ipv6_host_bits = 128_u32.checked_sub(number(value)?)?,
            "class_rates" => {
                for (class, limit) in value.as_object()? {
                    self.class_rates.insert(class.clone(), rate(limit)?);
                }
            }
            _ => return None,
        }
        Some(())
    }
}

fn address_set(value: &Value) -> Option<AddressSet> {
    let mut ranges = Vec::new();
    for range in value.as_array()? {
        ranges.push(range.as_str()?.parse::<IpNet>().ok()?);
    }
    Some(AddressSet::new(ranges))
}

fn rate(value: &Value) -> Option<Rate> {
    if value.as_object()?.len() != 2 {
        return None;
    }
    Some(Rate { per_second: positive(&value["per_second"])?, burst: positive(&value["burst"])? })
}

fn number(value: &Value) -> Option<u32> {
    u32::try_from(value.as_u64()?).ok()
}

fn positive(value: &Value) -> Option<u32> {
    number(value).filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn deny_wins_and_mapped_addresses_count_as_ipv4() {
        let lists = r#"{"allow": ["10.2.0.0/16", "10.0.0.0/8", "::/0"], "deny": ["10.1.0.0/16", "2001:db8::/32"]}"#;
        let limits = ListenerLimits::parse(lists).unwrap();
        for address in ["10.0.0.0", "10.2.0.1", "10.3.0.1", "::ffff:10.0.0.1", "2001:db9::1"] {
            assert!(limits.permits(ip(address)), "{address}");
        }
        for address in ["9.255.255.255", "11.0.0.0", "10.1.0.1", "::ffff:10.1.0.1", "::ffff:11.0.0.1", "2001:db8::1"] {
            assert!(!limits.permits(ip(address)), "{address}");
        }
    }

    #[test]
    fn ipv6_prefix_groups_only_ipv6_addresses() {
        let limits = ListenerLimits::parse(r#"{"ipv6_prefix": 64}"#).unwrap();
        assert_eq!(limits.client(ip("2001:db8:0:1:ffff::9")), ip("2001:db8:0:1::"));
        assert_eq!(limits.client(ip("::ffff:192.0.2.1")), ip("192.0.2.1"));
        for (prefix, client) in [(0, "::"), (128, "2001:db8::1")] {
            let limits = ListenerLimits::parse(&format!(r#"{{"ipv6_prefix": {prefix}}}"#)).unwrap();
            assert_eq!(limits.client(ip("2001:db8::1")), ip(client));
        }
    }

    #[test]
    fn unknown_or_invalid_limit_is_rejected() {
        for json in [
            "[]",
            r#"{"bandwidth": 1}"#,
            r#"{"connections": 0}"#,
            r#"{"ipv6_prefix": 129}"#,
            r#"{"deny": ["10.0.0.0/33"]}"#,
            r#"{"client_rate": {"per_second": 0, "burst": 1}}"#,
            r#"{"class_rates": {"shop/eu": {"per_second": 1, "burst": 1, "delay": 1}}}"#,
        ] {
            assert!(ListenerLimits::parse(json).is_err(), "{json}");
        }
    }
}
