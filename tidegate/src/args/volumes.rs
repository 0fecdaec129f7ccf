//! The arguments of `migrate`.

use super::duration_ms;
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Migrate {
    /// The Placement's name, or NAMESPACE/NAME of its Deployment or StatefulSet.
    pub(crate) workload: String,
    /// Target cluster.
    #[arg(long, value_name = "CLUSTER", required_unless_present = "abort")]
    pub(crate) to: Option<String>,
    /// Fence the holder and restore its newest backup, without a final backup. Later writes are lost.
    #[arg(long)]
    pub(crate) failover: bool,
    /// With --failover: a break-glass that accepts this period of lost writes instead of `lossMax`. Never bypasses
    /// residency or fencing. Requires the admin role.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, requires = "failover")]
    pub(crate) accept_loss: Option<u64>,
    /// With --failover and `fencing: unmount`: attest that the holder's nodes are off and will stay off, and say how
    /// you know. If that is false, two clusters write. Requires the admin role.
    #[arg(long, value_name = "TEXT", requires = "failover")]
    pub(crate) fenced: Option<String>,
    /// Abandon the move in progress and restart the source. Refused once the target may have written.
    #[arg(long, conflicts_with_all = ["to", "failover", "wait"])]
    pub(crate) abort: bool,
    /// Reason, recorded in the audit log.
    #[arg(long, required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
    /// Check the request and show its time, cost and data at risk, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Show the progress until the move has ended.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,
    /// Stop waiting after this long. The server continues regardless.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, requires = "wait")]
    pub(crate) timeout: Option<u64>,
}
