//! The residency report, and the pages of the journal from which a client builds it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// An entry of the journal and its hash, which depends on every earlier entry. `GET /v1/journal/head` gives the newest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JournalHead {
    pub sequence: u64,
    /// SHA-256, in hexadecimal.
    pub hash: String,
}

impl JournalHead {
    /// The words before the head in a text or HTML document. Verification finds the head by them.
    pub const LABEL: &'static str = "journal head ";
}

impl fmt::Display for JournalHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}:{}", Self::LABEL, self.sequence, self.hash)
    }
}

/// `GET /v1/journal/head`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JournalEnd {
    /// `tidegate/v1`.
    pub api_version: String,
    pub head: JournalHead,
    /// Whether there is a leader and its store takes writes. Otherwise changes since the head may be unrecorded.
    pub recording: bool,
    /// The identity of the fleet that owns the store.
    #[serde(default)]
    pub fleet_id: Option<String>,
    /// The server that answered.
    #[serde(default)]
    pub server: String,
}

/// `GET /v1/journal`: consecutive entries in their stored form, so that a client can check their hashes itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JournalPage {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The entries, in Base64.
    pub entries: Vec<String>,
    /// The blobs that hold the inputs of their decisions, in Base64.
    pub blobs: Vec<String>,
    /// Why the page has no entries although the journal goes on, such as a missing archive file.
    pub unreadable: Option<String>,
    /// The `after` of the next page. Absent at the end of the journal.
    pub next: Option<u64>,
}

/// Where each class was permitted and where it went, as far as the journal proves it. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidencyReport {
    /// `tidegate/v1`.
    pub api_version: String,
    pub verdict: ResidencyVerdict,
    pub journal: JournalSummary,
    pub from_ms: i64,
    /// Exclusive. It is never later than `made_at_ms`.
    pub to_ms: i64,
    pub made_at_ms: i64,
    /// The version of the program that made the report.
    pub version: String,
    /// The cell whose journal this is. Each cell has its own.
    pub cell: Option<String>,
    #[serde(default)]
    pub fleet: ReportedFleet,
    /// Weaknesses of the configurations in this period, which do not change the verdict by themselves.
    #[serde(default)]
    pub configuration_warnings: Vec<String>,
    pub classes: Vec<ClassResidency>,
    pub violations: Vec<ResidencyViolation>,
    pub widenings: Vec<ResidencyWidening>,
    pub break_glass: Vec<BreakGlassUse>,
    /// The admins' statements that took the place of an observation. It has those from before the period too, because
    /// the verdict rests on them.
    #[serde(default)]
    pub attestations: Vec<ReportedAttestation>,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<ReportedRun>,
    pub missing_evidence: Vec<MissingEvidence>,
    pub access_logs: Vec<AccessLogSummary>,
    /// Whether a list reached its limit and lacks later items. A shorter period shows them.
    pub truncated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResidencyVerdict {
    /// The evidence covers the whole period, and shows no use of a forbidden country.
    Within,
    /// The evidence shows no use of a forbidden country, but some is missing.
    Incomplete,
    /// A forbidden country was used.
    Violated,
}

/// What tells this fleet from another, such as production from staging.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedFleet {
    /// The identity in its store. An archive does not have it.
    pub id: Option<String>,
    /// The server or archive that was read.
    pub source: String,
    /// The first few of the host names that it serves.
    pub hosts: Vec<String>,
}

/// The journal that a report was made from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalSummary {
    /// The head's sequence.
    pub sequence: u64,
    /// The head's hash.
    pub hash: String,
    pub entries_checked: u64,
    /// Whether every entry up to the head was read and follows its predecessor, also outside the report's period.
    pub intact: bool,
    /// The first damage that was found.
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassResidency {
    /// For example `payroll/eu`.
    pub class: String,
    /// Oldest first.
    pub permitted: Vec<PermittedPeriod>,
    /// Sorted by kind and country.
    pub used: Vec<CountryUsed>,
}

/// The countries that the configuration, the policy and the denies left to a class during one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermittedPeriod {
    pub from_ms: i64,
    pub to_ms: i64,
    /// `None` means anywhere.
    pub countries: Option<Vec<String>>,
    /// Whether the set applied only to the edge that was trying a configuration.
    pub canary: bool,
}

/// The way in which a country was used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResidencyUse {
    /// Proxies there were configured to accept the class.
    Edges,
    /// A region there had a share of the class's requests.
    Requests,
    /// Proxies were allowed to send requests there by themselves if the planned regions failed.
    Fallback,
    /// An access log shows requests that were sent there.
    LoggedRequests,
    Pods,
    Databases,
    Backups,
    Volumes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountryUsed {
    pub kind: ResidencyUse,
    pub country: String,
    /// Some of the client groups, regions, clusters, database members or buckets.
    pub names: Vec<String>,
    /// The beginning of the first use within the report's period.
    pub first_ms: i64,
    /// The end of the last use.
    pub last_ms: i64,
    /// The number of logged requests. Absent for the other kinds.
    pub requests: Option<u64>,
}

/// A use of a country that was forbidden at the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidencyViolation {
    pub from_ms: i64,
    pub to_ms: i64,
    pub class: String,
    pub kind: ResidencyUse,
    /// `None` if the journal names the country only in `detail`.
    pub country: Option<String>,
    pub detail: String,
}

/// A change that let data go where it could not go before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidencyWidening {
    pub at_ms: i64,
    /// The journal entry that shows it.
    pub sequence: u64,
    /// `None` if the journal does not show who made it.
    pub by: Option<String>,
    /// The second admin, if the change needed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    pub reason: String,
    pub changes: Vec<String>,
    /// Whether it applied only to the edge that was trying the configuration.
    pub canary: bool,
}

/// The grant of a CronJob's run to a cluster. A run that was started again has several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedRun {
    pub at_ms: i64,
    /// The journal entry that shows it.
    pub sequence: u64,
    /// The Placement's name.
    pub batch: String,
    pub job: String,
    /// Counts the run's grants, from 1.
    pub attempt: u32,
    pub cluster: String,
    pub country: String,
    /// Why the run went there.
    pub reason: String,
}

/// A request to override a safety rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakGlassUse {
    pub at_ms: i64,
    pub sequence: u64,
    pub by: String,
    pub reason: String,
    pub action: String,
}

/// An admin's statement about one item of an evacuation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedAttestation {
    pub at_ms: i64,
    /// The journal entry that shows it.
    pub sequence: u64,
    pub by: String,
    pub reason: String,
    pub statement: String,
}

/// A period about which the journal proves nothing, or not everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingEvidence {
    pub from_ms: i64,
    pub to_ms: i64,
    pub cause: MissingCause,
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingCause {
    BeforeJournal,
    AfterArchive,
    /// Entries are missing or were altered.
    Damaged,
    /// The store was restored from a backup, which lacks what followed it.
    Restored,
    NoLeader,
    /// The leader's regular record is overdue.
    Silence,
    /// The leader's release does not record pods, databases and backups.
    NotRecorded,
    /// A decision's input cannot be read, or its plan cannot be established.
    UnknownPlan,
    UnknownCountry,
    /// Tidegate only observed, so no request followed its plans.
    Observing,
    /// A proxy in a forbidden country read requests before it refused them.
    RefusedAbroad,
    /// A clock went backwards, so the order of events is known but their times are not.
    Clock,
}

/// The lines of one access log, by what became of them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccessLogSummary {
    pub file: String,
    /// Requests within the period that were compared with the countries permitted at their time.
    pub checked: u64,
    /// Requests that the proxy answered itself, so that they reached no country.
    pub not_forwarded: u64,
    pub outside_period: u64,
    /// Forwarded requests that name no country, or for whose class and time the journal shows no permitted set.
    pub unchecked: u64,
    /// Lines that are not access log entries.
    pub unreadable: u64,
}
