//! Summaries of regions and services, and the caller's identity.

use crate::RegionShare;
use crate::access::{GrantLine, Principal};
use crate::impact::ImpactLine;
use crate::tokens::Role;
use serde::{Deserialize, Serialize};

/// `GET /v1/whoami`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WhoAmI {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The name under which the caller's actions are audited.
    pub subject: String,
    /// The role for the whole fleet: `viewer`, `operator` or `admin`. `grants` may give more for some services.
    pub role: String,
    /// The accountable user: the creator of a stored token, and otherwise the subject.
    #[serde(default)]
    pub user: Option<String>,
    /// Each of the caller's roles, the highest first.
    #[serde(default)]
    pub grants: Vec<GrantLine>,
    /// `token_file`, `certificate`, `stored_token` or `sign_in`.
    #[serde(default)]
    pub method: Option<String>,
    /// When the credential expires, in Unix milliseconds; null if it never does.
    #[serde(default)]
    pub until_ms: Option<i64>,
}

impl WhoAmI {
    #[must_use]
    pub fn of(caller: &Principal) -> Self {
        Self {
            api_version: crate::VERSION.to_owned(),
            subject: caller.subject.clone(),
            role: caller.grants.unlimited_role().map_or("none", Role::as_str).to_owned(),
            user: Some(caller.user.clone()),
            grants: caller.grants.lines(),
            method: Some(caller.method.as_str().to_owned()),
            until_ms: caller.until.map(|until| until.0),
        }
    }
}

/// `GET /v1/regions`: each region's health and its share of the selected traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Regions {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Number of selected classes.
    pub classes: u32,
    /// The countries that the configuration permits for at least one selected class; null if one may run anywhere.
    pub permitted: Option<Vec<String>>,
    /// The regions that may have endpoints.
    pub regions: Vec<RegionLine>,
    /// The client groups that send any of the selected traffic.
    pub groups: Vec<GroupLine>,
    /// Whether the fleet has prices that a what-if can change.
    pub has_prices: bool,
}

/// One region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RegionLine {
    /// `provider/region`.
    pub name: String,
    /// The region's country.
    pub jurisdiction: String,
    /// `healthy`, `degraded`, `down` or `unknown`; `unreachable` if clients cannot reach it but there is no quorum;
    /// `empty` if it has no endpoints. With one service selected, `down` if all of its endpoints there are.
    pub health: String,
    /// Planned share of the selected traffic in basis points, weighted by demand.
    pub share_bps: u16,
    /// Measured rate of all classes, in thousandths of a request per second; 0 if no edge reports any.
    pub milli_rps: u64,
    /// Declared capacity, in thousandths of a request per second.
    pub capacity_milli_rps: u64,
    /// Number of selected classes that residency or policy forbids here.
    pub forbidden_classes: u32,
}

/// One client group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupLine {
    pub name: String,
    /// The country of its edges.
    pub jurisdiction: String,
    /// The destinations of its part of the selected traffic.
    pub shares: Vec<RegionShare>,
}

/// `GET /v1/services`: one page of services. Those with unhealthy endpoints come first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Services {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Number of matching services on all pages.
    pub total: u32,
    pub services: Vec<ServiceLine>,
    /// Reasons why the request figures are inexact or incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// One service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceLine {
    pub name: String,
    pub domains: Vec<String>,
    pub classes: Vec<ClassLine>,
    /// Number of configured endpoints.
    pub endpoints: u32,
    /// Number of endpoints that are healthy.
    pub endpoints_healthy: u32,
    /// Number of endpoints without a verdict, such as those that have not been probed yet.
    pub endpoints_unknown: u32,
    /// Planned shares of all its classes, weighted by demand.
    pub shares: Vec<RegionShare>,
    /// Its requests in the last minute, as in `GET /v1/impact`. Absent for a second after the service is added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<ImpactLine>,
}

/// One residency class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClassLine {
    /// Class name, such as `payroll/eu`.
    pub name: String,
    /// The countries that the configuration permits; null for anywhere. Policy may forbid some of them.
    pub permitted: Option<Vec<String>>,
}

/// `GET /v1/services/{name}/history`: the changes of a service's shares and pods that this server has seen, also before
/// a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceHistory {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The server's time, in Unix milliseconds.
    pub now_ms: i64,
    /// Oldest first. Each holds until the next. The oldest are dropped when the server's limit is reached.
    pub samples: Vec<ServiceSample>,
}

/// A service's shares and pods from one moment on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceSample {
    /// Unix milliseconds.
    pub at_ms: i64,
    /// Planned shares of all its classes, weighted by the demand at that time.
    pub shares: Vec<RegionShare>,
    /// Empty if the service has no workloads.
    pub pods: Vec<RegionPods>,
}

/// A service's pods in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RegionPods {
    /// `provider/region`.
    pub region: String,
    /// Ready pods, as last reported.
    pub ready: u32,
    /// Replicas that Tidegate wants.
    pub wanted: u32,
}
