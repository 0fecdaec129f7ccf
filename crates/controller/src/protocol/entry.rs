//! The inputs on users' way in: probers' results, and the request rates of edges.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::EntryFinding;

/// All current results of one prober's entry probes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryReport {
    pub vantage: String,
    pub names: BTreeMap<String, NameReport>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameReport {
    pub host: EntryFinding,
    /// By the server's name.
    pub dns_servers: BTreeMap<String, EntryFinding>,
    /// By an edge's address or host name.
    pub targets: BTreeMap<String, TargetReport>,
    /// The addresses and host names of edges to which the host resolved last.
    pub given_out: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetReport {
    pub listener: EntryFinding,
    /// By [`tidegate_domain::Fleet::backend_check_id`].
    pub backends: BTreeMap<u64, EntryFinding>,
}

/// The tries of one class at one client group, in thousandths per second.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClassRate {
    pub served: u64,
    pub failed: u64,
    /// The regions to which they went.
    pub regions: BTreeSet<String>,
}

/// By client group, and then by class. A group whose load is not known is absent.
pub type EdgeRates = BTreeMap<String, BTreeMap<String, ClassRate>>;
