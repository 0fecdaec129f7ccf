//! The arguments of `evacuation`.

use super::duration_ms;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum EvacuationVerb {
    /// List what is leaving, gone, staying or unknown.
    Show(Show),
    /// State that items are gone, although Tidegate cannot observe that. Requires the admin role.
    Attest(Items),
    /// Let Tidegate take out database members that were in a forbidden country when it first saw them. Writes may stop.
    /// Requires the admin role.
    Confirm(Items),
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// `residency`, or the ID of a drain or drill. Defaults to all of them.
    pub(crate) id: Option<String>,
    /// Wait until no item is moving or unknown.
    #[arg(long)]
    pub(crate) wait: bool,
    /// With --wait: stop waiting after this long.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30m")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Items {
    /// `residency`, or the ID of a drain or drill.
    pub(crate) id: String,
    /// The items, as `tidegate evacuation show` names them, such as `member:payroll/pg-a`.
    #[arg(value_name = "ITEM", required = true)]
    pub(crate) items: Vec<String>,
    /// Reason, recorded in the audit log and the residency report.
    #[arg(long)]
    pub(crate) reason: String,
}
