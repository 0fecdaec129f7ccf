//! The arguments of `patroni`.

use super::duration_ms;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use tidegate_domain::{LossBound, Millis};

#[derive(Debug, Subcommand)]
pub(crate) enum PatroniVerb {
    /// Demote the primary cluster and promote its standby cluster, if residency, lag and fencing allow it.
    Promote(Promote),
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// REST API URLs of all members of the current primary cluster, including dead ones.
    #[arg(long, required = true, value_delimiter = ',', value_name = "URL,...", value_parser = url)]
    pub(crate) primary: Vec<String>,
    /// REST API URLs of all members of the standby cluster.
    #[arg(long, required = true, value_delimiter = ',', value_name = "URL,...", value_parser = url)]
    pub(crate) standby: Vec<String>,
    /// The fleet's configuration directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) config: PathBuf,
    /// The class whose residency rules apply to this data, such as `payroll/eu`.
    #[arg(long)]
    pub(crate) class: String,
    /// File (mode 0600) containing USER:PASSWORD for both clusters' REST APIs.
    #[arg(long, value_name = "FILE")]
    pub(crate) login_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the REST APIs. Defaults to the system roots.
    #[arg(long, value_name = "FILE")]
    pub(crate) patroni_ca: Option<PathBuf>,
    /// Maximum time for the primary's writes to reach the standby cluster.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "10s")]
    pub(crate) max_lag: u64,
    /// Attest that unreachable members of --primary are stopped and will stay stopped. This is not verified.
    #[arg(long)]
    pub(crate) fenced: bool,
    /// If the primary is gone: accept losing commits from this long ago until now, such as `5m`, or `unknown` for any
    /// loss.
    #[arg(long, value_name = "DURATION|unknown", value_parser = loss_bound)]
    pub(crate) loss_bound: Option<LossBound>,
    /// Timeout for each Patroni step.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "2m")]
    pub(crate) timeout: u64,
    /// Preview the result without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn url(text: &str) -> Result<String, &'static str> {
    let url = reqwest::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.filter(|url| url.password().is_none()).ok_or("use https://HOST:8008; put any password in --login-file")?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

fn loss_bound(text: &str) -> Result<LossBound, tidegate_process::duration::DurationError> {
    if text == "unknown" { Ok(LossBound::Unbounded) } else { duration_ms(text).map(|ms| LossBound::UpTo(Millis(ms))) }
}
