//! The arguments of `notice`.

use super::duration_ms;
use clap::{Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum NoticeVerb {
    /// Run on a spot instance: watch its metadata service and relay eviction notices to every server until
    /// stopped.
    Watch {
        /// This instance's endpoint name, or its host as configured. Must match the subject of a token with the
        /// `machine` role.
        endpoint: String,
        /// The instance's cloud provider.
        #[arg(long, value_enum)]
        cloud: Cloud,
        /// URL of the metadata service, if not the default link-local address.
        #[arg(long, value_name = "URL")]
        metadata: Option<String>,
    },
    /// Immediately take an endpoint, or all endpoints of a host, out of service.
    Give {
        /// Endpoint name or host.
        endpoint: String,
        /// Duration of the notice, such as `10m`; at most one hour.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "10m")]
        for_ms: u64,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Withdraw a notice before it expires.
    Withdraw {
        /// Endpoint name or host, as given in the notice.
        endpoint: String,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Cloud {
    Aws,
    Azure,
    Gcp,
}
