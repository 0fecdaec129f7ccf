//! The arguments of `backtest` and `policy diff`.

use clap::Args;
use std::path::PathBuf;

/// Selects from a price history that has several instance types or products.
#[derive(Debug, Args)]
pub(crate) struct PriceArgs {
    /// Use only this instance type of an AWS spot price history. By default, each type is a separate case.
    #[arg(long, value_name = "TYPE", requires = "traces")]
    pub(crate) instance_type: Option<String>,
    /// Use only this product of an AWS spot price history, such as `Windows`. Defaults to Linux/UNIX if there are several.
    #[arg(long, value_name = "NAME", requires = "traces")]
    pub(crate) product: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// A trace file or a directory of them: AWS spot price history, Electricity Maps exports, spot availability or a
    /// server's exported readings (docs/reference/traces.md). By default, a month of data is generated.
    #[arg(long, value_name = "DIR")]
    pub(crate) traces: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) prices: PriceArgs,
    /// Use this configuration directory instead of synthetic fleets.
    #[arg(long, value_name = "DIR")]
    pub(crate) fleet: Option<PathBuf>,
    /// Treat spot capacity as available where a trace has at least this many instances.
    #[arg(long, value_name = "INSTANCES", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) need: u32,
    /// Random seed for generated traces, synthetic prices and the choice of short runs in a sweep.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Backtest {
    #[command(flatten)]
    pub(crate) replayed: ReplayArgs,
    /// A Rego file or directory. Defaults to the fleet's policy, or the built-in one.
    #[arg(long, value_name = "FILE")]
    pub(crate) policy: Option<PathBuf>,
    /// Comma-separated baselines: Rego files, or static-home, static-best, greedy, greedy-20, greedy-20-dwell,
    /// four-hour, rent-or-buy, work-function. Defaults to all built-in baselines.
    #[arg(long, value_name = "BASELINE", value_delimiter = ',', num_args = 1..)]
    pub(crate) against: Vec<String>,
    /// Run all seven price models, and add short runs of 2 to 16 days. Takes about ten times as long.
    #[arg(long, conflicts_with = "fleet")]
    pub(crate) sweep: bool,
    /// Also write an HTML report with plots.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyDiff {
    /// The old policy: a Rego file, a directory of them, or a configuration directory.
    pub(crate) old: PathBuf,
    /// The new policy, in the same forms.
    pub(crate) new: PathBuf,
    #[command(flatten)]
    pub(crate) replayed: ReplayArgs,
}
