//! The arguments of `endpoints`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct EndpointFilter {
    /// List only the endpoints of this service.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// List only the endpoints in this provider or region, such as `aws` or `aws/us-east-1`.
    #[arg(long)]
    pub(crate) location: Option<String>,
    /// List only the endpoints in this state.
    #[arg(long, value_parser = ["healthy", "degraded", "down", "unknown"])]
    pub(crate) health: Option<String>,
    /// List at most this many endpoints.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) limit: u16,
}
