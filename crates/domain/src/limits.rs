//! What one proxy accepts from one client, and for one class. Proxies do not share their counts.

use crate::IpNet;

/// A token bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimit {
    /// Requests a second, in the long run. At least 1.
    pub per_second: u32,
    /// Requests that may arrive at once. At least 1.
    pub burst: u32,
}

/// A listener's limits for each client address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientLimits {
    pub requests: Option<RateLimit>,
    /// Open connections. At least 1.
    pub connections: Option<u32>,
    /// IPv6 addresses that share this many leading bits count as one client.
    pub ipv6_prefix: u8,
}

/// The clients that may use a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressLists {
    /// If not empty, all other clients are refused. Sorted.
    pub allow: Vec<IpNet>,
    /// These are refused even if `allow` has them. Sorted.
    pub deny: Vec<IpNet>,
}
