//! API types for replicated databases: the primary, replication lag, and failover blockers.

use crate::EventLine;
use crate::tokens::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_domain::Millis;

/// [`DatabaseLine::engine`] of a database that its owner runs and promotes.
pub const EXTERNAL_ENGINE: &str = "external";

/// `GET /v1/databases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Databases {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Every database whose failover the server manages, and every external one.
    pub databases: Vec<DatabaseLine>,
    /// The databases whose lock this server does not hold, each with a message that says who does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub elsewhere: BTreeMap<String, String>,
}

/// One database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DatabaseLine {
    pub name: String,
    /// `postgresql`, `mysql` or `external`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub engine: String,
    /// `steady`, `fencing`, `promoting`, `routing`, `rebuilding` or `blocked`; `unread` until its record is loaded.
    /// An external database is `steady` or, while its writer route leads nowhere, `closed`.
    pub phase: String,
    /// Increases with every failover.
    pub epoch: u64,
    /// The current or most recent primary; absent after the store is restored from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// Error reading the record. If present, the other fields show the last known state.
    #[serde(rename = "trouble", default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Everything that blocks a promotion. If the phase is not `blocked`, the primary is down and these prevent a
    /// failover from starting.
    #[serde(rename = "obstacles")]
    pub blockers: Vec<BlockerLine>,
    /// The smallest set of changes that would unblock promotion.
    #[serde(rename = "lifted_by")]
    pub remedies: Vec<String>,
    /// The member that `remedies` concern. Only the server knows it.
    #[serde(skip)]
    pub nearest_member: Option<String>,
    /// Configured members.
    pub members: Vec<ReplicaLine>,
    /// Whether a primary is acknowledging writes.
    #[serde(default)]
    pub serves: bool,
    /// Why writes are not being acknowledged; absent if they are, or if the record is not loaded yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
    /// Number of standbys that must have a write before it is acknowledged; 0 for asynchronous replication. For
    /// MySQL, the number that forms a majority with the primary.
    #[serde(default)]
    pub writes_wait_for: u8,
    /// Blockers each standby would face if the current primary stopped now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outlook: Vec<BlockerLine>,
    /// One message per current risk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<String>,
    /// Settings and states that could make a failover fail or lose data, each with its fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// One message for each report of writes that a failover discarded, until somebody has reviewed it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_writes: Vec<String>,
    /// For an external database: the alarm while a member is writable that is neither the writer nor its replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_writer: Option<String>,
    /// The latest promotion, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion: Option<PromotionLine>,
    /// One message per TCP route: its target and how many proxies have applied it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
    /// Events of the latest failover in journal order: verdicts, traffic moves, fencing, promotion and route changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<EventLine>,
}

/// A recorded promotion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PromotionLine {
    /// Epoch of the new primary.
    pub epoch: u64,
    /// The old primary; absent after the store is restored from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The new primary.
    pub to: String,
    /// Whether this was an operator-requested switchover without data loss.
    pub planned: bool,
    /// `confirmed-stop`, `lease-waited-out`, `routes-cut` or, for MySQL, `group-majority`.
    pub fence_proof: String,
    /// Maximum bytes of log lost, assuming load stayed within its recent peak; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound_bytes: Option<u64>,
    /// Maximum window of lost writes in milliseconds; 0 for no loss, absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound_ms: Option<u64>,
    /// If writes may be lost, all writes acknowledged before this time are safe. Unix milliseconds on the old primary's
    /// clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_until_ms: Option<i64>,
    /// Reasons the other members were not chosen.
    pub passed_over: Vec<BlockerLine>,
}

impl PromotionLine {
    /// Describes the old and new primary, the fence proof and the possible loss, without a final period.
    #[must_use]
    pub fn message(&self) -> String {
        let loss = match self.bound_ms.zip(self.bound_bytes) {
            Some((0, _)) => "no acknowledged write is lost".to_owned(),
            Some((ms, bytes)) => {
                let period = Millis(ms).upper_bound();
                format!("up to {period} of writes may be lost, {bytes} bytes of log at the recent peak rate")
            }
            None => "the amount of data lost is unknown".to_owned(),
        };
        let from = self.from.as_deref().unwrap_or("an unknown primary");
        format!("{} replaces {from} in epoch {}; fence: {}; {loss}", self.to, self.epoch, self.fence_proof)
    }
}

/// `POST /v1/databases/{name}/orders`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DatabaseRequest {
    /// The command to run.
    #[serde(rename = "order")]
    pub command: DatabaseOrder,
    /// Reason, recorded in the audit log.
    pub reason: String,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// A command that changes a database's primary. A target is a member, a region or a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum DatabaseOrder {
    /// Planned handover from a working primary.
    Switchover {
        /// Target member, region or provider.
        to: String,
    },
    /// Promotes a standby when there is no working primary.
    Promote {
        /// Target member, region or provider; defaults to the best member.
        to: Option<String>,
        /// Data loss accepted beyond the lag limit.
        break_glass: Option<AcceptedLoss>,
    },
    /// After a store restore, attests that unreachable members are destroyed and will never return with their old data.
    #[serde(rename = "vouch")]
    Attest {
        /// Names of the destroyed members.
        destroyed: Vec<String>,
    },
    /// Routes the writers of an external database to a member that is writable already.
    NameWriter {
        /// The member's name.
        member: String,
    },
}

/// Data loss accepted by a break-glass promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AcceptedLoss {
    /// Replication lag of up to this many milliseconds.
    UpToMs(u64),
    /// Any amount of loss.
    Unknown,
}

impl DatabaseRequest {
    /// Required role. Commands that can lose data need admin.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.command {
            _ if self.dry_run => Role::Viewer,
            DatabaseOrder::Switchover { .. } | DatabaseOrder::Promote { break_glass: None, .. } => Role::Operator,
            DatabaseOrder::Promote { break_glass: Some(_), .. }
            | DatabaseOrder::Attest { .. }
            | DatabaseOrder::NameWriter { .. } => Role::Admin,
        }
    }

    /// Describes the request for the audit log.
    #[must_use]
    pub fn description(&self, database: &str) -> String {
        let noun = match &self.command {
            DatabaseOrder::Switchover { to } => format!("a switchover of {database} to {to}"),
            DatabaseOrder::NameWriter { member } => {
                format!("a change of the writer of {database} to {member} by break-glass")
            }
            DatabaseOrder::Attest { destroyed } => {
                format!("a recovery of {database} without {}, attested as destroyed", destroyed.join(", "))
            }
            DatabaseOrder::Promote { to, break_glass } => {
                let glass = match break_glass {
                    None => String::new(),
                    Some(AcceptedLoss::UpToMs(ms)) => {
                        format!(" by break-glass, accepting a lag of {}", Millis(*ms).upper_bound())
                    }
                    Some(AcceptedLoss::Unknown) => " by break-glass, accepting any loss".to_owned(),
                };
                format!("a promotion of {} in {database}{glass}", to.as_deref().unwrap_or("the best member"))
            }
        };
        if self.dry_run { format!("a preview of {noun}") } else { noun }
    }
}

/// The result or preview of a database command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DatabaseAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Epoch of the new primary; absent if the primary is already at the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The new primary; absent if it will be chosen after fencing is proven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Steps, in order.
    pub steps: Vec<String>,
}

/// A condition that blocks promotion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = ObstacleLine))]
pub struct BlockerLine {
    /// The blocked member; absent if all members are blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Description of the blocker.
    pub why: String,
    /// How to clear the blocker.
    #[serde(rename = "lift")]
    pub remedy: String,
    /// Runbook name, for `tidegate explain runbook NAME`.
    #[serde(default)]
    pub runbook: String,
}

/// One member of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReplicaLine {
    pub name: String,
    /// Member number, as used in logs.
    pub number: u8,
    /// The member's region.
    pub region: String,
    /// Health verdict: `healthy`, `degraded`, `down` or `unknown`.
    pub health: String,
    /// Role last reported by its agent: `primary`, `standby` or `nothing`, and for MySQL also `joining` or
    /// `offline`; `unheard` if the agent has not reported.
    pub runs: String,
    /// Whether the primary counts this member as a standby. Only counted members can succeed the primary.
    pub counted: bool,
    /// MySQL: whether its data is the group's. One of `verified`, `unverified` (counted, but not compared yet), `empty`
    /// and `different`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// Whether it held a lease at its last report. For MySQL and external databases, whether it accepted writes.
    pub leased: bool,
    /// Log position, such as `0/3000148 on timeline 1`, or `1204 transactions` for MySQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// Age of the latest write the standby is known to have, in milliseconds. May overestimate by up to one second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// Milliseconds since its agent last responded.
    #[serde(rename = "heard_ms", default, skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
}
