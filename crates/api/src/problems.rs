//! `GET /v1/problems`: everything that is wrong, grouped by its cause.

use serde::{Deserialize, Serialize};

/// The current problems, as the queried server sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problems {
    /// `tidegate/v1`.
    pub api_version: String,
    /// When they were determined, in Unix milliseconds.
    pub at_ms: i64,
    /// The worst first, and at most 200.
    pub problems: Vec<Problem>,
    /// Number of further problems. None is worse than the last one listed.
    pub omitted: u32,
}

/// One cause, with everything that follows from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// Names the cause, such as `provider:aws` or `service:checkout`. It is the same on every server, and stays the
    /// same while the cause lasts. Treat it as opaque.
    pub id: String,
    pub severity: ProblemSeverity,
    /// One short sentence without a period, such as `aws is down`.
    pub title: String,
    /// When it began, in Unix milliseconds. It may have begun earlier if this server has started since.
    pub since_ms: i64,
    pub impact: ProblemImpact,
    /// What is wrong, in a sentence or two.
    pub cause: String,
    /// Where the fault lies; absent while the observations do not show that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Probes pass again, so they no longer show the cause. Only the server knows it.
    #[serde(skip)]
    pub is_recovering: bool,
    /// The observations that show it; at most 20.
    pub evidence: Vec<String>,
    /// The other things that are wrong because of it; at most 20 for each kind of subject, and a line for the rest.
    pub consequences: Vec<Consequence>,
    /// What Tidegate has done, or why it cannot act.
    pub response: String,
    pub next_step: NextStep,
    /// A name for `GET /v1/runbooks/{name}`.
    pub runbook: String,
    /// The things that the cause concerns, the main one first; at most 20.
    pub references: Vec<Reference>,
}

/// Where a fault lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Nothing in a provider or region answers, not even its probers.
    Cloud,
    /// The application, or something that it depends on.
    Application,
    /// The path to endpoints that work for others.
    Network,
    /// A configuration, a rule or a move that Tidegate carried out.
    OwnChange,
    /// Tidegate cannot see. That says nothing about the things that it watches.
    Blind,
    /// An edge, its certificate or DNS.
    Entry,
    /// There is more load than capacity.
    Capacity,
    /// A value from a newer server.
    #[serde(other)]
    Unknown,
}

/// How urgent a problem is. The order is from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ProblemSeverity {
    /// Something could not be verified.
    #[default]
    Notice,
    /// It can wait for working hours.
    Warning,
    /// An outage that users are not known to notice, or a fault that keeps Tidegate from acting.
    Major,
    /// Users' requests or writes fail.
    Critical,
}

/// The effect of a problem on users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProblemImpact {
    /// A sentence or two, such as `92 % of the requests to checkout fail.`
    pub summary: String,
    /// The services that the problem concerns and whose requests fail, the worst first; at most 20.
    pub services: Vec<AffectedService>,
}

/// A service whose clients see errors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AffectedService {
    pub service: String,
    /// Share of its requests that fail, in basis points.
    pub error_bps: u16,
}

/// Something that is wrong because of a problem.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Consequence {
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Reference>,
}

/// What an operator should do first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NextStep {
    pub text: String,
    /// A shell command that helps with it. It changes nothing, unless `text` asks for that change.
    pub command: String,
}

/// A thing that has a view of its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Reference {
    pub kind: ReferenceKind,
    /// Its name in the API, such as `aws/us-east-1`.
    pub name: String,
}

impl Reference {
    #[must_use]
    pub fn new(kind: ReferenceKind, name: impl std::fmt::Display) -> Self {
        Self { kind, name: name.to_string() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReferenceKind {
    Provider,
    Region,
    Service,
    Endpoint,
    Prober,
    /// A client group.
    Edge,
    DnsName,
    DnsServer,
    Server,
    StoreMember,
    Cell,
    Cluster,
    Workload,
    Database,
    /// The readiness for the loss of a provider or region.
    Loss,
}
