//! Replicated databases: who writes, how far the others are, and why nobody is promoted.

use crate::EventLine;
use crate::tokens::Role;
use serde::{Deserialize, Serialize};
use tidegate_domain::Millis;
use utoipa::ToSchema;

/// `GET /v1/databases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Databases {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Every database whose failover the server drives.
    pub databases: Vec<DatabaseLine>,
}

/// One database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatabaseLine {
    /// Its name.
    pub name: String,
    /// `steady`, `fencing`, `promoting`, `routing`, `rebuilding` or `blocked`; `unread` until its record is known.
    pub phase: String,
    /// Rises with every failover.
    pub epoch: u64,
    /// The member that serves writers, or did so last; absent after a restore of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// Why the record cannot be read now: the rest is as it was read last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// All that speaks against a new primary; where the database is not blocked, its primary is down and left alone for that.
    pub obstacles: Vec<ObstacleLine>,
    /// The smallest set of facts that would lift it.
    pub lifted_by: Vec<String>,
    /// The members that are configured.
    pub members: Vec<ReplicaLine>,
    /// A primary holds its lease, and enough standbys follow it for writes to be acknowledged.
    #[serde(default)]
    pub serves: bool,
    /// How many standbys hold a write before it is acknowledged; 0: replication is asynchronous.
    #[serde(default)]
    pub writes_wait_for: u8,
    /// While there is a primary: what would speak against each standby if it stopped now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outlook: Vec<ObstacleLine>,
    /// What puts it at risk, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<String>,
    /// The newest promotion; absent if there never was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion: Option<PromotionLine>,
    /// Where its TCP routes lead and how many proxies have followed, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
    /// The newest failover in the journal's order: verdicts on its places, moves of traffic, fence, promotion and routes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<EventLine>,
}

/// One promotion, as it was decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PromotionLine {
    /// Of the new primary.
    pub epoch: u64,
    /// The old primary; absent after a restore of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The new one.
    pub to: String,
    /// A person asked for it, and nothing was lost.
    pub planned: bool,
    /// `confirmed-stop`, `lease-waited-out` or `routes-cut`.
    pub fence_proof: String,
    /// Bytes of log that may be lost, if the load did not rise above its recent peak; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound_bytes: Option<u64>,
    /// The writes of so many milliseconds may be lost; 0: none; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound_ms: Option<u64>,
    /// Where something may be lost: all that was acknowledged before is kept. Milliseconds since 1970 by the old primary's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_until_ms: Option<i64>,
    /// What spoke against the other members.
    pub passed_over: Vec<ObstacleLine>,
}

impl PromotionLine {
    /// Who followed whom, by which proof, at what loss; without full stop.
    #[must_use]
    pub fn sentence(&self) -> String {
        let loss = match self.bound_ms.zip(self.bound_bytes) {
            Some((0, _)) => "no acknowledged write is lost".to_owned(),
            Some((ms, bytes)) => format!(
                "the writes of at most {} may be lost, {bytes} bytes of log at the recent peak rate",
                Millis(ms)
            ),
            None => "nobody can say how much is lost".to_owned(),
        };
        let from = self.from.as_deref().unwrap_or("an unknown primary");
        format!("{} follows {from} in epoch {}; fence: {}; {loss}", self.to, self.epoch, self.fence_proof)
    }
}

/// `POST /v1/databases/{name}/orders`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseRequest {
    /// What is wanted.
    pub order: DatabaseOrder,
    /// Why; stands in the audit.
    pub reason: String,
    /// Only say what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// How a database is to come by another primary. A place is a member, a region or a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum DatabaseOrder {
    /// The primary hands over.
    Switchover {
        /// To this place.
        to: String,
    },
    /// A database without a working primary gets one.
    Promote {
        /// At this place; absent: the best member.
        to: Option<String>,
        /// The loss that is accepted beyond the lag limit.
        break_glass: Option<AcceptedLoss>,
    },
    /// After a restore of the store: members that cannot be heard are destroyed, and never come back as they were.
    Vouch {
        /// Their names.
        destroyed: Vec<String>,
    },
}

/// What a break-glass accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AcceptedLoss {
    /// A lag of so many milliseconds.
    UpToMs(u64),
    /// Whatever is missing.
    Unknown,
}

impl DatabaseRequest {
    /// Who may ask: what can lose data is for an admin.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.order {
            _ if self.dry_run => Role::Viewer,
            DatabaseOrder::Switchover { .. } | DatabaseOrder::Promote { break_glass: None, .. } => Role::Operator,
            DatabaseOrder::Promote { break_glass: Some(_), .. } | DatabaseOrder::Vouch { .. } => Role::Admin,
        }
    }

    /// As the audit calls it.
    #[must_use]
    pub fn noun(&self, database: &str) -> String {
        let noun = match &self.order {
            DatabaseOrder::Switchover { to } => format!("a switchover of {database} to {to}"),
            DatabaseOrder::Vouch { destroyed } => {
                format!("a recovery of {database} without {}, vouched for as destroyed", destroyed.join(", "))
            }
            DatabaseOrder::Promote { to, break_glass } => {
                let glass = match break_glass {
                    None => String::new(),
                    Some(AcceptedLoss::UpToMs(ms)) => format!(" by break-glass, accepting a lag of {}", Millis(*ms)),
                    Some(AcceptedLoss::Unknown) => " by break-glass, accepting any loss".to_owned(),
                };
                format!("a promotion of {} in {database}{glass}", to.as_deref().unwrap_or("the best member"))
            }
        };
        if self.dry_run { format!("a preview of {noun}") } else { noun }
    }
}

/// What an order has begun, or would.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatabaseAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The epoch in which the new primary is to serve; absent: the primary is where it is wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Who that is; absent: it is chosen once the fence is proven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// What happens, in order.
    pub steps: Vec<String>,
}

/// One thing that speaks against a new primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObstacleLine {
    /// The member that it speaks against; absent: against all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// What it is.
    pub why: String,
    /// What would lift it.
    pub lift: String,
    /// The page that says what to do: `tidegate explain runbook NAME`.
    #[serde(default)]
    pub runbook: String,
}

/// One member of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaLine {
    /// Its name.
    pub name: String,
    /// Its number, by which logs call it.
    pub number: u8,
    /// Its region in the fleet.
    pub region: String,
    /// The verdict on it: `healthy`, `degraded`, `down`, `unknown`.
    pub health: String,
    /// `primary`, `standby` or `nothing`, by its agent's last answer; `unheard` if there was none.
    pub runs: String,
    /// Whether the primary counts it: nobody else may follow the primary.
    pub counted: bool,
    /// Whether it had a lease when it answered last.
    pub leased: bool,
    /// How far its log is, as in `0/3000148 on timeline 1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// How old the newest write is that a standby surely holds, in milliseconds; up to a second more than it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// Since its agent answered last, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ms: Option<u64>,
}
