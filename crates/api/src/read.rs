//! Response types of the read-only endpoints.

use crate::NameChange;
use crate::{ClassShare, DrainState, EventLine, SplitLine, VoteLine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /v1/status`: outages, the latest decision, automation state, pending moves and unprotected failure scenarios.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Status {
    /// `tidegate/v1`.
    pub api_version: String,
    pub server_version: String,
    /// The connected programs whose version is not `server_version`; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_versions: Vec<String>,
    /// `ok`, `degraded`, `outage` or `alarm`. An unhealthy store or a missing leader also gives `alarm`, and
    /// paused safety automation at least `degraded`.
    pub summary: String,
    /// Absent in mode `full`. In mode `observe`, no decision, move or shedding is carried out.
    #[serde(default, skip_serializing_if = "crate::FleetMode::is_full")]
    pub mode: crate::FleetMode,
    /// What clients saw in the last minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::ImpactSummary>,
    /// Services of whose requests at least 5 % fail, the worst first; absent if there are none. Fewer than five errors
    /// count only if no request succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<FailingRequests>,
    /// Share of all requests that fail, in basis points, counted like `failing`; absent if proxies report none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_bps: Option<u16>,
    /// Everything that is down or degraded, providers first: `provider aws`, `region aws/us-east-1`,
    /// `place payroll in aws/us-east-1`, `edge edge-de`.
    #[serde(rename = "unwell")]
    pub unhealthy: Vec<UnhealthySubject>,
    /// The newest committed decision.
    pub decision: Option<DecisionLine>,
    /// The leader's term. Without a leader, the last term of this server, or 0 if it has never led.
    pub term: u64,
    /// The leader among servers that share a store; absent for a single server.
    #[serde(rename = "driver", default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderStatus>,
    /// Generation of the committed plan.
    pub generation: u64,
    /// Fleet revision, first 12 hex digits.
    pub fleet: String,
    /// Policy bundle, first 12 hex digits.
    pub policy: String,
    /// State of safety automation.
    pub automation_safety: SwitchState,
    /// State of automation for cost moves and failback.
    pub automation_economic: SwitchState,
    /// Active drains.
    pub drains: Vec<DrainState>,
    /// Freeze windows that are open now; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freezes: Vec<FreezeState>,
    /// Descriptions of active ramp pauses, ramp aborts and provider API overrides; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<String>,
    /// Descriptions of the moves and failovers that are running; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<String>,
    /// Conditions that the plan is waiting for.
    pub waits: Vec<String>,
    /// Active alarms.
    pub alarms: Vec<String>,
    /// Losses of one provider or region for which a prerequisite of the failover has failed, with the problems.
    pub unprotected: Vec<String>,
    /// The other losses that are not proved to be protected, with the reasons. If no loss could be assessed, one entry
    /// says why. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unverified: Vec<String>,
    /// Every loss of one provider or region; absent if none could be assessed. `GET /v1/readiness` has the evidence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<LossSummary>,
    /// Vantages eligible to vote.
    pub vantages_eligible: u32,
    /// Configured vantages.
    pub vantages_configured: u32,
    /// Edges connected to any server.
    pub edges: u32,
    /// Edges that have acknowledged the committed generation.
    pub edges_acked: u32,
    /// Share of demand being shed, for each class that sheds any.
    pub shed: Vec<ClassShare>,
    /// Whether the server uses plaintext on a non-loopback address.
    pub insecure_plaintext: bool,
    /// Store status: `ok`, or a description of the problem.
    pub store: String,
    /// Age of the last cycle in milliseconds.
    pub last_cycle_age_ms: u64,
    /// One-line summary of feeds, prices, budgets and eviction notices; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<String>,
    /// One-line summary of DNS names and DNS servers; absent if the fleet has no names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<String>,
}

/// The requests of one service in the last 10 to 15 seconds. A retry counts as a request only at proxies that report
/// nothing but tries; `impact` says whether there are any.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FailingRequests {
    pub service: String,
    pub requests: u64,
    /// Requests that failed.
    pub errors: u64,
    /// Their share, in basis points.
    pub error_bps: u16,
}

/// The protection against one loss, without its evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LossSummary {
    /// The provider or region.
    pub location: String,
    pub protection: crate::Protection,
    /// End of the last drill of this location that ran to its end, in Unix milliseconds; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drilled_ms: Option<i64>,
}

/// An open freeze window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FreezeState {
    pub reason: String,
    /// End of the window, in Unix milliseconds.
    pub until_ms: i64,
}

/// An unhealthy subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Unwell))]
pub struct UnhealthySubject {
    /// Only the server knows it.
    #[serde(skip)]
    pub kind: UnhealthyKind,
    /// The subject, such as `provider aws`.
    pub what: String,
    /// `down`, `degraded` or `unknown`; `in trouble` for a provider's API; `cut` for the gossip.
    pub health: String,
    /// Time in this state, in milliseconds.
    pub for_ms: u64,
    /// Summary of the votes, such as `both probers (azure, gcp) see it failing`.
    pub evidence: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnhealthyKind {
    Location(tidegate_domain::Subject),
    /// All locations without a verdict.
    NoQuorum,
    /// A service in one region.
    Site,
    /// An endpoint that fails, but has no verdict.
    UnconfirmedEndpoint,
    Edge,
    Path,
    Api,
    Gossip,
    Service,
    #[default]
    Other,
}

/// State of one kind of automation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SwitchState {
    /// Whether it is enabled.
    pub on: bool,
    /// Reason it was paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The operator who paused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// End of the pause, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
}

/// The current leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = DriverState))]
pub struct LeaderStatus {
    /// Whether the queried server is the leader.
    pub here: bool,
    /// The leader's name; empty if there is no leader.
    pub name: String,
    /// The leader's operator API.
    pub api: String,
}

impl LeaderStatus {
    /// Whether the queried server has seen no leader for several seconds.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        !self.here && self.name.is_empty()
    }
}

/// A decision in one line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DecisionLine {
    pub id: u64,
    /// Time of the decision, in Unix milliseconds.
    pub at_ms: i64,
    /// Generation that it committed.
    pub generation: u64,
    /// Summary, such as `safety: payroll/eu at edge-de left aws/eu-central-1 (down)`.
    pub summary: String,
}

/// `GET /v1/verdicts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Verdicts {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Verdicts on providers, regions and endpoints, and on edges that are not healthy.
    pub verdicts: Vec<VerdictLine>,
    /// Other findings: isolated probers, gossip partitions, impaired provider APIs, regions that some clients cannot
    /// reach, and locations where the edges' requests fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<FindingLine>,
    /// In a large fleet, the number of swept endpoints that `verdicts` leaves out, by health.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub omitted: BTreeMap<String, usize>,
}

/// An observation that is not a fleet-wide verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FindingLine {
    /// `prober`, `gossip`, `api`, `path`, `endpoint`, `service`, or `place` (a service in one region).
    pub kind: String,
    /// The subject, such as `aws-1` or `from edge-de to aws/us-east-1`.
    pub name: String,
    /// `cut off`, `cut` (partitioned), `in trouble` (impaired), `failing` or `erring` (returning errors).
    pub finding: String,
    /// Time in this state, in milliseconds.
    pub for_ms: u64,
    /// Description of the evidence.
    pub evidence: String,
}

/// One verdict with its votes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VerdictLine {
    /// `provider`, `region`, `endpoint` or `edge`.
    pub kind: String,
    /// Name of the subject.
    pub name: String,
    /// `healthy`, `degraded`, `down`, `unknown`.
    pub health: String,
    /// Time in this state, in milliseconds.
    pub for_ms: u64,
    /// Number of voters.
    #[serde(rename = "electorate")]
    pub voters: u16,
    /// Number of eligible voters.
    pub eligible: u16,
    /// Number of voters that agree.
    pub agreeing: u16,
    /// Number of distinct providers among the agreeing voters.
    pub agreeing_providers: u16,
    /// Individual votes, if recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub votes: Vec<VoteLine>,
}

/// `GET /v1/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Members {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Configured vantages, then other members.
    pub members: Vec<MemberLine>,
    /// Servers sharing the store, starting with the queried one; absent for a single server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ServerLine>,
}

/// A server sharing the store, as seen by the queried server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServerLine {
    pub name: String,
    /// Its operator API, as a URL.
    pub api: String,
    /// Program version.
    pub version: String,
    /// Whether it is the leader.
    #[serde(rename = "drives")]
    pub is_leader: bool,
    /// `alive`; `unheard` if it is running but unreachable from here, so its edges are unknown; `silent` if it is not
    /// running.
    pub state: String,
    /// Reason it is unreachable.
    pub why_not: String,
    /// Number of edges connected to it, if known.
    pub edges: u32,
    /// The generation it last reported serving.
    pub generation: u64,
    /// How long its generation has differed from the queried server's, in milliseconds.
    #[serde(rename = "apart_ms")]
    pub diverged_ms: u64,
    /// Clock offset from the queried server in milliseconds, positive if ahead; null if unknown.
    pub ahead_ms: Option<i64>,
    /// Margin of error of the offset (half the round trip), in milliseconds.
    pub ahead_error_ms: u64,
}

/// One gossip member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberLine {
    pub name: String,
    /// Region, or empty for a server.
    #[serde(rename = "place")]
    pub location: String,
    /// Gossip state of the member itself, not of its probe targets: `alive`, `suspect`, `down` or `never seen`.
    pub gossip: String,
    /// Whether it is eligible to vote.
    pub eligible: bool,
    /// Reason it is ineligible.
    pub why_not: String,
    /// Age of its newest report in milliseconds.
    pub report_age_ms: Option<u64>,
    /// Number of reference targets it reaches.
    pub references_reached: u8,
    /// Number of targets it reports as failing.
    pub failing: u32,
    /// Program version; empty if not reported.
    #[serde(default)]
    pub version: String,
    /// Clock offset from the queried server in milliseconds, positive if ahead; absent if unknown.
    #[serde(default)]
    pub ahead_ms: Option<i64>,
    /// Margin of error of the offset, in milliseconds.
    #[serde(default)]
    pub ahead_error_ms: u64,
}

/// `GET /v1/edges`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Edges {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Committed generation.
    pub generation: u64,
    /// Edges connected to any server.
    pub edges: Vec<EdgeLine>,
}

/// One xDS client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EdgeLine {
    /// Node id.
    pub node: String,
    /// Client group.
    pub group: String,
    /// User agent, such as `envoy/1.40.0`.
    pub agent: String,
    /// Remote address of the connection.
    pub peer: String,
    /// The server that it is connected to.
    #[serde(default)]
    pub server: String,
    /// Worst state among its resource types: `synced`, `stale`, `nacked` or `not sent`.
    pub state: String,
    /// State per resource type.
    pub types: Vec<EdgeType>,
}

/// State of one resource type for one xDS client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EdgeType {
    /// `CDS`, `EDS`, `LDS`, `RDS`.
    pub kind: String,
    /// `synced`, `stale`, `nacked`, `not sent`.
    pub state: String,
    /// Generation last sent.
    pub sent: u64,
    /// Generation last acknowledged.
    pub acked: u64,
    /// Generation last rejected, if the rejection is unresolved.
    pub nacked: Option<u64>,
    /// Error message from the client.
    pub error: Option<String>,
    /// Milliseconds since the client last responded.
    pub age_ms: Option<u64>,
}

/// `GET /v1/splits`: the traffic split served to each client group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Splits {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Committed generation.
    pub generation: u64,
    /// Absent in mode `full`. In mode `observe`, no traffic follows these splits.
    #[serde(default, skip_serializing_if = "crate::FleetMode::is_full")]
    pub mode: crate::FleetMode,
    /// One per class and group.
    pub splits: Vec<SplitLine>,
}

/// `GET /v1/plan?lose=PLACE,PLACE&price=PLACE=3x`: the result of losing these locations together, at these prices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WhatIf {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Providers and regions assumed lost.
    pub lost: Vec<String>,
    /// Splits before the loss, one per class and group.
    pub before: Vec<SplitLine>,
    /// Splits after the loss, in the same order; empty if there is no plan and the weights would not change.
    pub after: Vec<SplitLine>,
    /// The DNS names whose answers would change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<NameChange>,
    /// Traffic that would go unserved and limits that would be exceeded; empty if the loss is covered.
    pub gaps: Vec<String>,
    /// The pods that would have to start before `after` is reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pod_starts: Vec<crate::PodStartLine>,
    /// The outcome for each database not listed in `gaps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<String>,
    /// The outcome for each workload with managed volumes in a lost region, unless it is listed in `gaps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The outcome for each CronJob with a cluster in a lost region, unless it is listed in `gaps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<String>,
    /// Cost moves that would follow; absent if no class is evaluated for cost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<crate::CostOutlook>,
    /// The prerequisites of this failover; absent if nothing is lost, or the plan was made from configuration files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<crate::LossReadiness>,
}

/// `GET /v1/explain/service/{name}`, `/v1/explain/provider/{name}`, `/v1/explain/region/{provider}/{region}`,
/// `/v1/explain/endpoint/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Explanation {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The subject of the query.
    pub about: String,
    /// The explanation, as a list of messages.
    #[serde(rename = "sentences")]
    pub messages: Vec<String>,
    /// Per class, group and region: share and reasons.
    #[serde(rename = "places")]
    pub locations: Vec<LocationLine>,
    /// Relevant verdicts, with votes.
    pub verdicts: Vec<VerdictLine>,
    /// For a provider, region or endpoint: conditions that would change its verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub would_change: Vec<String>,
    /// For a provider, region or endpoint: recent events, oldest first.
    #[serde(rename = "lately", default, skip_serializing_if = "Vec::is_empty")]
    pub recent_events: Vec<EventLine>,
}

/// A region's share of traffic and the reasons for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = PlaceLine))]
pub struct LocationLine {
    pub class: String,
    /// Client group.
    pub group: String,
    pub region: String,
    pub jurisdiction: String,
    /// Share in basis points; 0 where it carries nothing.
    pub share_bps: u16,
    /// `carries`, `idle`, `excluded`.
    pub disposition: String,
    /// Reasons, the deciding one first.
    pub reasons: Vec<String>,
}

/// `GET /v1/decisions/{id}`, and each of `GET /v1/decisions`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DecisionDetail {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The decision.
    pub line: DecisionLine,
    /// One message per traffic move.
    pub moves: Vec<String>,
    pub term: u64,
    /// Fleet revision in hex.
    pub fleet: String,
    /// Policy bundle in hex.
    pub policy: String,
    /// Planner version.
    #[serde(rename = "kernel")]
    pub planner: String,
    /// Hash of the recorded input.
    pub input: String,
    /// Hash of the recorded output.
    pub output: String,
    /// Verdicts at the time, with votes.
    pub verdicts: Vec<VerdictLine>,
    /// Reasons at the time.
    #[serde(rename = "places")]
    pub locations: Vec<LocationLine>,
    /// Whether `verdicts` and `places` match the original decision. False if this server's planner produces different
    /// output from the recorded input.
    #[serde(rename = "same_kernel", default = "yes")]
    pub same_planner: bool,
    /// Time until all edges connected at the decision had acknowledged it; null while some have not.
    pub acked_after_ms: Option<u64>,
}

/// `POST /v1/decisions/{id}/replay`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Replay {
    /// `tidegate/v1`.
    pub api_version: String,
    pub id: u64,
    /// Whether the replayed output is byte-identical.
    pub same: bool,
    /// The original planner version, if it differs from this server's. A mismatch then does not indicate tampering.
    #[serde(rename = "other_kernel", default, skip_serializing_if = "Option::is_none")]
    pub other_planner: Option<String>,
    /// Hash on record.
    pub expected: String,
    /// Hash of the replay.
    pub got: String,
    /// Bytes compared.
    pub bytes: u64,
    /// For a replay that differs: how the plan on record broke the residency rules of its time. Empty if it kept them,
    /// and absent if it was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub residency_violations: Option<Vec<String>>,
}

/// `GET /v1/audit`: one page of operator actions from the journal, oldest first. Hashes are verified starting from the
/// previous page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Audit {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Whether the hash chain is intact on this page. The journal is intact if every page is.
    pub chain_intact: bool,
    /// Description of where the chain breaks.
    #[serde(rename = "chain_fault")]
    pub chain_error: Option<String>,
    pub entries_checked: u64,
    /// Operator actions.
    #[serde(rename = "acts")]
    pub actions: Vec<EventLine>,
    /// The `after` value for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CheckLine {
    pub name: String,
    /// `ok`, `warning` or `failed`.
    pub grade: String,
    /// The observed result.
    pub found: String,
    /// Suggested fix; empty if the grade is `ok`.
    #[serde(rename = "mend")]
    pub hint: String,
}

fn yes() -> bool {
    true
}
