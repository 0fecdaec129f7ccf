//! The keys that limit clients and classes.

use super::{At, present};
use schemars::JsonSchema;
use serde::Deserialize;

/// A request rate. Each proxy counts by itself.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RateLimitSpec {
    /// Requests per second in the long run, from 1 to 1,000,000.
    pub(crate) per_second: At<u32>,
    /// Requests that may arrive at once, from 1 to 1,000,000. Defaults to `perSecond`.
    pub(crate) burst: Option<At<u32>>,
}

/// Limits for each client address. Set at least one of `requests` and `connections`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClientLimitsSpec {
    /// Requests over this rate get 429.
    pub(crate) requests: Option<RateLimitSpec>,
    /// Open connections, from 1 to 1,000,000. Only `edge-proxy` enforces this.
    pub(crate) connections: Option<At<u32>>,
    /// IPv6 addresses that share this many leading bits count as one client. Defaults to 64.
    pub(crate) ipv6_prefix: Option<At<u32>>,
}

/// Client addresses in CIDR notation, up to 1,000 in each list. A refused request gets 403.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct AddressListsSpec {
    /// If set, all other clients are refused.
    #[serde(default, deserialize_with = "present")]
    pub(crate) allow: Option<At<Vec<At<String>>>>,
    /// These clients are refused, even if `allow` has them.
    #[serde(default)]
    pub(crate) deny: Vec<At<String>>,
}
