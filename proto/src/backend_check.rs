//! The checks with which an edge shows probers that it reaches backends.
//!
//! The route of `PATH/NAME` lists its checks in its metadata, and responds with 200. A proxy
//! that runs the checks adds the header [`HEADER`], with `ID=1` or `ID=0` for each check that has a result.

use std::collections::BTreeMap;

pub const PATH: &str = "/.tidegate/backends";
pub const HEADER: &str = "x-tidegate-backends";
/// The only namespace of a route's metadata that Envoy shows to scripts.
pub const NAMESPACE: &str = "envoy.filters.http.lua";
pub const KEY: &str = "checks";
/// On the health URL of an offered name, the IDs of its checks, with commas between them.
///
/// Servers withdraw an edge that reaches no backend, because they can compare it with the others. An edge that reaches
/// no server either would never learn of that. So it responds with 503 by itself while all these checks fail.
pub const IDS_KEY: &str = "check_ids";
/// The body of that response.
pub const ISOLATED: &str = "503: this proxy reaches no backend and no server.";
/// A check tries this many hosts of its region, and passes if one responds with any status.
pub const HOSTS: usize = 2;
pub const USER_AGENT: &str = "tidegate-backend-check";

/// The check of one cluster in one region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendCheck {
    pub id: u64,
    pub cluster: String,
    pub region: String,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    /// The path of a GET. If it is empty, the check only connects.
    pub path: String,
    /// If it is empty, each endpoint gets its own address as the host.
    pub host: String,
    /// Further headers of the GET, as (name, value).
    pub headers: Vec<(String, String)>,
}

impl BackendCheck {
    /// The fields with a space between them, which none of them can contain. The headers follow, one on each line.
    #[must_use]
    pub fn encode(&self) -> String {
        let Self { id, cluster, region, interval_ms, timeout_ms, path, host, headers } = self;
        let mut lines = vec![format!("{id:x} {cluster} {region} {interval_ms} {timeout_ms} {path} {host}")];
        lines.extend(headers.iter().map(|(name, value)| format!("{name} {value}")));
        lines.join("\n")
    }

    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut fields = lines.next()?.split(' ');
        let header = |line: &str| line.split_once(' ').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Some(Self {
            id: u64::from_str_radix(fields.next()?, 16).ok()?,
            cluster: fields.next()?.to_owned(),
            region: fields.next()?.to_owned(),
            interval_ms: fields.next()?.parse().ok()?,
            timeout_ms: fields.next()?.parse().ok()?,
            path: fields.next()?.to_owned(),
            host: fields.next()?.to_owned(),
            headers: lines.map(header).collect::<Option<_>>()?,
        })
    }
}

/// Whether each check in the value of [`HEADER`] has passed.
#[must_use]
pub fn results(header: &str) -> BTreeMap<u64, bool> {
    let pairs = header.split(',').filter_map(|pair| pair.trim().split_once('='));
    pairs.filter_map(|(id, result)| Some((u64::from_str_radix(id, 16).ok()?, result == "1"))).collect()
}
