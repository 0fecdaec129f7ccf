//! The requests of clients: how many there were, how many failed, and how long they took.

use serde::{Deserialize, Serialize};

/// The requests that ended in some period. A request fails if the client gets a status of 500 or more, from a backend
/// or from the proxy, or a gRPC status that corresponds to one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RequestFigures {
    /// A request counts once, however often it was retried. See `tries` for the exception.
    pub requests: u64,
    pub failed: u64,
    /// The part of `requests` that comes from proxies that report only tries. There, each retry counts as a request,
    /// and a request that no endpoint took may be missing. If this is 0, all figures are what clients saw.
    pub tries: u64,
    /// The part of `requests` that backends answered with 3xx, which counts as a success; absent if none is reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirects: Option<u64>,
    /// The same for 4xx.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_errors: Option<u64>,
    /// Further requests that proxies answered with 4xx themselves. Only the fleet's figures have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<u64>,
    /// `requests` as a rate, in thousandths of a request per second.
    pub milli_rps: u64,
    /// Share of `requests` that succeeded, in basis points, rounded down; absent without requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub success_bps: Option<u16>,
    /// Mean time to the end of a backend's response, with retries, in milliseconds; absent if no proxy reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean_latency_ms: Option<u64>,
    /// At least this many of `failed` were a backend's own response. Only the server uses it, to name a cause.
    #[serde(skip)]
    pub failed_by_backends: u64,
}

/// The requests of one service, class or region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImpactLine {
    /// Such as `payroll`, `payroll/eu` or `aws/eu-central-1`.
    pub name: String,
    /// `outage` if most requests fail, `failing` if at least 5 % do, `idle` without requests, or else `ok`. Fewer than
    /// five failures are never an outage, and are `failing` only if no request succeeded.
    pub state: String,
    pub figures: RequestFigures,
}

/// `GET /v1/impact`: the requests at the proxies of all servers. Every list has the worst first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Impact {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The period that the figures cover, which ends now. It is shorter just after the server has started.
    pub window_ms: u64,
    /// All requests of the fleet, whatever the query selects.
    pub fleet: RequestFigures,
    /// Number of selected services on all pages.
    pub total: u32,
    /// One page of the selected services.
    pub services: Vec<ImpactLine>,
    /// The classes of the services on this page.
    pub classes: Vec<ImpactLine>,
    /// The requests of all selected services, by the region of their last try. Regions without requests are left out,
    /// and so are requests that no endpoint took. Envoy reports only tries for regions.
    pub regions: Vec<ImpactLine>,
    /// Reasons why the figures are inexact or incomplete.
    pub notes: Vec<String>,
}

/// The part of [`Impact`] that `GET /v1/status` includes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImpactSummary {
    /// The period that the figures cover, which ends now.
    pub window_ms: u64,
    pub fleet: RequestFigures,
    /// Number of services whose state is `failing` or `outage`.
    pub failing_total: u32,
    /// The worst five services that had requests.
    pub services: Vec<ImpactLine>,
    /// The worst five classes that had requests; empty if no service with requests has several classes.
    pub classes: Vec<ImpactLine>,
    /// The worst five regions that had requests.
    pub regions: Vec<ImpactLine>,
    /// Reasons why the figures are inexact or incomplete.
    pub notes: Vec<String>,
}

/// `GET /v1/impact/history`: the requests of the fleet or of one service over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImpactHistory {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The server's time, in Unix milliseconds.
    pub now_ms: i64,
    /// Oldest first. There is no point for a period without requests, or in which this server did not run.
    pub points: Vec<ImpactPoint>,
}

/// The requests of one period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ImpactPoint {
    /// End of the period, in Unix milliseconds.
    pub at_ms: i64,
    /// Length of the period.
    pub period_ms: u64,
    pub figures: RequestFigures,
}

impl ImpactLine {
    /// Whether the state is `failing` or `outage`.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.state == "failing" || self.is_outage()
    }

    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.state == "outage"
    }
}

/// How far a service's load explains its errors. Only the server uses it, to name a cause. Stronger evidence is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overload {
    /// It gets more requests than usual, or its usual load is not known.
    Possible,
    /// It also completes more requests than usual, and more slowly.
    Shown { rps: u64, usual_rps: u64 },
}
