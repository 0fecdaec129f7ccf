//! The arguments of `bundle` and `decision-log`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum BundleVerb {
    /// Show the active bundle, and why a newer one is not active.
    Status {
        /// Also print the files of the bundle that is not active.
        #[arg(long)]
        files: bool,
    },
    /// Roll out a bundle that waits for an admin.
    Approve(Approve),
}

#[derive(Debug, Args)]
pub(crate) struct Approve {
    /// The ID that `bundle status` shows.
    pub(crate) id: String,
    /// Apply to all proxies at once, without a canary.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// Allow a bundle under which a failure scenario has no authorised plan, or a database stops taking writes.
    #[arg(long)]
    pub(crate) accept_gap: bool,
    /// Preview the result without changing anything. Exits with 3 if there are changes.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Reason, recorded in the audit log.
    #[arg(long)]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct DecisionLog {
    /// Number of the latest planner decisions to include.
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) last: u16,
}
