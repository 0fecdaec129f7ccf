//! The description of a run, which a deployment writes and `summary` reads.

use crate::topology::Topology;
use serde::{Deserialize, Serialize};

/// Name of the run's metadata file.
pub(crate) const RUN_FILE: &str = "run.json";
/// Name suffix of a scenario's control run.
pub(crate) const CONTROL_SUFFIX: &str = "/control";

/// Contents of `run.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunMetadata {
    pub version: u32,
    /// Version of the real Envoy, or empty.
    pub envoy_version: String,
    pub topology: Topology,
    /// Proxies that ran.
    pub proxies: Vec<String>,
    /// Number of proxies and synthetic subscribers that must acknowledge each plan.
    pub subscribers: u64,
    /// Scenarios that were scheduled to run.
    #[serde(rename = "stories")]
    pub scenarios: Vec<String>,
}
