//! Schema of the JSON that benchmarks write. Other tools read it, so keys may be added but never renamed or removed.

use serde::{Deserialize, Serialize};

/// Output of `bench --json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BenchJson {
    /// For example `failover`.
    pub bench: String,
    pub machine: BenchHost,
    pub rows: Vec<BenchRow>,
}

/// The benchmark host and its load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BenchHost {
    pub cores: u64,
    pub kernel: String,
    /// Model of the first processor.
    pub cpu: String,
    /// One-minute load average at the start of the benchmark.
    pub load: f64,
    /// Kind of network between the sites.
    pub network: String,
    /// `debug` or `release`.
    pub profile: String,
}

/// One measured value against its target.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BenchRow {
    /// For example `provider-refused.fault_to_verdict_ms.max`.
    pub id: String,
    pub value: f64,
    pub unit: String,
    /// From `benches/targets.toml`, or null if there is none.
    pub target: Option<f64>,
    /// Whether the value is within the target; null without one.
    pub met: Option<bool>,
    /// The implementation it is compared with.
    pub peer: Option<String>,
    pub peer_value: Option<f64>,
    /// Value ÷ peer's value.
    pub ratio: Option<f64>,
    /// Samples behind the value.
    pub samples: u64,
    /// Median of the samples, where there are several.
    pub p50: Option<f64>,
    pub p99: Option<f64>,
    /// How the value was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
}

impl BenchRow {
    /// Sets the number of samples, for a value that was aggregated from them beforehand.
    pub(crate) fn with_samples(self, samples: usize) -> Self {
        Self { samples: samples as u64, ..self }
    }
}
