//! How much of its plans Tidegate carries out.

use serde::{Deserialize, Serialize};
use tidegate_domain::Mode;

/// The `mode` of the fleet's Rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum FleetMode {
    /// Plans are recorded, but not carried out.
    Observe,
    /// Cost and carbon moves are only reported.
    Failover,
    #[default]
    Full,
}

impl FleetMode {
    #[must_use]
    pub fn is_full(&self) -> bool {
        *self == Self::Full
    }

    /// The mode's name, and what it means for the fleet.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Observe => "observe: Tidegate moves nothing, and its plans show what it would have done",
            Self::Failover => "failover: Tidegate acts on outages, and only reports cost and carbon moves",
            Self::Full => "full: Tidegate acts on outages, cost and carbon",
        }
    }
}

impl From<Mode> for FleetMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Observe => Self::Observe,
            Mode::Failover => Self::Failover,
            Mode::Full => Self::Full,
        }
    }
}
