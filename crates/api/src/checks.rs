//! The response of `GET /v1/checks`.

use crate::{CheckLine, Dns};
use serde::{Deserialize, Serialize};

/// Maximum tolerated clock skew in milliseconds.
pub const MAX_CLOCK_SKEW_MS: u64 = 500;

/// `GET /v1/checks`: the results shown by `tidegate check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Checks {
    /// `tidegate/v1`.
    pub api_version: String,
    pub checks: Vec<CheckLine>,
    /// The hosts and zones, for a client to check by DNS queries of its own; absent if the fleet has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<Dns>,
}

/// The warning for a fleet without a `ControlPlane` document, and its hint.
pub const UNDECLARED_CONTROL_PLANE: (&str, &str) = (
    "the fleet does not say where its servers and store run, so a loss may take them with it",
    "add a document of kind ControlPlane",
);
