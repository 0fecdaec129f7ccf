//! Shares of traffic, which several responses list.

use serde::{Deserialize, Serialize};

/// A class and a share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClassShare {
    /// Class name, such as `payroll/open`.
    pub class: String,
    /// Client group.
    pub group: String,
    /// Share in basis points.
    pub share_bps: u16,
}

/// One split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SplitLine {
    /// Class name, such as `payroll/eu`.
    pub class: String,
    /// Client group.
    pub group: String,
    /// `routed`, `wrong-jurisdiction` (451) or `no-place` (503).
    pub serving: String,
    /// Shed share in basis points.
    pub shed_bps: u16,
    /// Regions and their shares.
    pub weights: Vec<RegionShare>,
}

/// A region and its share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RegionShare {
    /// Region name, such as `aws/us-east-1`.
    pub region: String,
    /// Share in basis points.
    pub share_bps: u16,
}

/// How the answers for one name change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NameChange {
    pub name: String,
    pub before: Vec<GroupShare>,
    /// Empty if the name would have no answer.
    pub after: Vec<GroupShare>,
}

/// A client group and its share of a name's answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupShare {
    pub group: String,
    /// Share in basis points.
    pub share_bps: u16,
}
