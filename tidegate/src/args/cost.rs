//! The arguments of `cost`.

use super::duration_ms;
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum CostVerb {
    /// Break down a service's cost by region, and show excluded regions, the deciding term and whether a move pays off.
    Explain {
        /// A service such as `payroll`, or a class such as `payroll/eu`.
        service: String,
    },
    /// Show the saving against never having moved, spending, the best choice in hindsight, its bound, and budgets.
    Report,
    /// Show feed status, accepted figures and active eviction notices.
    Feeds,
    /// Show the active prices for egress, NAT, DNS, addresses and snapshots, with the source and age of each.
    Tariffs {
        /// Show the tariffs of this configuration directory instead.
        #[arg(long, value_name = "DIR")]
        config: Option<PathBuf>,
        /// Show the built-in tariff table instead.
        #[arg(long, conflicts_with = "config")]
        shipped: bool,
    },
    /// Export a server's history: costs.csv in FOCUS columns, and readings.csv for backtests.
    Export {
        /// Output directory. Created if missing; existing files are never overwritten.
        dir: PathBuf,
        /// Period to export, such as `12h` or `30d`; at most 400 days.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30d")]
        last: u64,
    },
}
