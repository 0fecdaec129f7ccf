//! Gossip addresses as operators write them, where a load balancer's host name may stand for an IP address.
//!
//! A member's identity contains one socket address, and it accepts only announcements to that address. A name can have
//! several, so the member and its peers all choose the lowest.

use crate::gossip::task::Handle;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

/// Interval between lookups of a member's own name, while it does not resolve.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between lookups of the peers' names.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The address at which a member's peers reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GossipAddress {
    Ip(SocketAddr),
    Name { host: String, port: u16 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write an IP address or a host name and a port, such as 10.0.1.5:7946 or probers.example:7946")]
pub struct ParseAddressError;

impl FromStr for GossipAddress {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let (host, port) = text.rsplit_once(':').ok_or(ParseAddressError)?;
        let port: u16 = port.parse().map_err(|_| ParseAddressError)?;
        if port == 0 || !is_host_name(host) {
            return Err(ParseAddressError);
        }
        Ok(Self::Name { host: host.to_owned(), port })
    }
}

fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    // A mistyped IP address must fail at once, and not wait forever to be resolved.
    let ends_in_number = host.rsplit('.').next().is_some_and(|label| label.bytes().all(|b| b.is_ascii_digit()));
    host.split('.').all(is_label) && !ends_in_number
}

impl fmt::Display for GossipAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl GossipAddress {
    /// The address, if it needs no lookup.
    #[must_use]
    pub fn known(&self) -> Option<SocketAddr> {
        match self {
            Self::Ip(address) => Some(*address),
            Self::Name { .. } => None,
        }
    }

    async fn look_up(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Ip(address) => Ok(*address),
            Self::Name { host, port } => {
                let addresses = tokio::net::lookup_host((host.as_str(), *port)).await?;
                addresses.min().ok_or_else(|| io::Error::other("the name has no address"))
            }
        }
    }

    /// Waits until the address resolves. A new load balancer gets its name minutes after its pod has started.
    pub async fn resolve(&self) -> SocketAddr {
        loop {
            match self.look_up().await {
                Ok(address) => return address,
                Err(error) => tracing::warn!(%error, "waiting until --advertise {self} resolves"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Makes `peers` the node's seeds, and follows the addresses of their names. A failed lookup keeps the last address.
pub async fn follow_seeds(handle: &Handle, peers: &[GossipAddress]) -> Infallible {
    let mut seeds = BTreeMap::new();
    let mut names = Vec::new();
    for peer in peers {
        if let Some(address) = peer.known() {
            seeds.insert(peer, address);
        } else {
            names.push(peer);
        }
    }
    // A slow resolver must not delay the peers that need none.
    let addresses = seeds.values().copied().collect();
    handle.set_seeds(addresses).await;
    if names.is_empty() {
        std::future::pending::<()>().await;
    }
    loop {
        for &name in &names {
            match name.look_up().await {
                Ok(address) if seeds.get(name) == Some(&address) => {}
                Ok(address) => {
                    seeds.insert(name, address);
                    let addresses = seeds.values().copied().collect();
                    handle.set_seeds(addresses).await;
                }
                Err(error) => tracing::warn!(%error, "cannot resolve the gossip peer {name}"),
            }
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_parse_and_mistyped_ones_do_not() {
        for good in ["10.0.1.5:7946", "[2001:db8::7]:8402", "k8s-a1-b2.elb.eu-west-1.amazonaws.com:7946"] {
            assert_eq!(good.parse::<GossipAddress>().unwrap().to_string(), good);
        }
        for bad in ["7946", ":7946", "a.example", "a.example:0", "10.0.1.500:7946", "2001:db8::7:1", "udp://a:1"] {
            assert_eq!(bad.parse::<GossipAddress>(), Err(ParseAddressError), "{bad}");
        }
    }
}
