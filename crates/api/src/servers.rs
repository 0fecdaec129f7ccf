//! The fleet's servers, for a client that needs another one when its own fails.

use serde::{Deserialize, Serialize};

/// `GET /v1/servers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Servers {
    pub api_version: String,
    /// The queried server, then those that share its store, then those of other cells.
    pub servers: Vec<FleetServer>,
}

/// One server, as the queried server knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetServer {
    /// Its name, or its gRPC address if it belongs to another cell and has not reported one.
    pub name: String,
    /// Absent in a fleet without cells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    /// Its region, such as `aws/us-east-1`, if the `ControlPlane` document gives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Its `--api-url` without a trailing slash. The console is at `/console/` below it, and pages of any origin may
    /// fetch `/healthz`. Absent if it is unknown, or is not a URL that a browser could open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Whether it is the queried server.
    pub here: bool,
    /// Whether it is the leader of the queried server. Always false for a server of another cell.
    pub is_leader: bool,
    /// Whether the queried server reaches it.
    pub is_reachable: bool,
}
