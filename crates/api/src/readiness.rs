//! `GET /v1/readiness`: what the failover after each loss needs, and the evidence that it is there.

use serde::{Deserialize, Serialize};

/// The readiness of the fleet for the loss of any one provider or region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Readiness {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Providers first, then regions.
    pub losses: Vec<LossReadiness>,
}

impl Readiness {
    /// The protection of the least protected loss. Without any loss, nothing was checked.
    #[must_use]
    pub fn protection(&self) -> Protection {
        let protections = self.losses.iter().map(|loss| loss.protection);
        protections.max().unwrap_or(Protection::Unverified)
    }
}

/// The readiness for one loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LossReadiness {
    /// The provider or region, such as `aws` or `aws/us-east-1`. Several that are lost together are joined by `, `.
    pub location: String,
    pub protection: Protection,
    /// Every item that applies to this loss.
    pub items: Vec<ReadinessItem>,
    /// End of the last drill of this location that ran to its end, in Unix milliseconds; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drilled_ms: Option<i64>,
    /// The services that are not meant to survive this loss. `protection` and `items` leave them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_gaps: Vec<AcceptedGapLine>,
}

/// A service that accepts a loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AcceptedGapLine {
    pub service: String,
    pub reason: String,
}

impl LossReadiness {
    /// The loss as alerts judge it. A manual item fails for good, so an alert on it would never end, and would hide
    /// every later fault of the same loss.
    #[must_use]
    pub fn without_manual_items(&self) -> Self {
        let mut loss = self.clone();
        loss.items.retain(|item| !item.is_manual);
        if loss.items.len() < self.items.len() {
            loss.protection = Protection::of(&loss.items);
        }
        loss
    }
}

/// Whether the failover after a loss would work. The order is from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Protection {
    /// Every item is verified.
    Protected,
    /// No item has failed, but at least one could not be checked.
    Unverified,
    /// At least one item has failed.
    Unprotected,
}

impl Protection {
    /// The protection that these items give. Without any item, nothing was checked.
    #[must_use]
    pub fn of(items: &[ReadinessItem]) -> Self {
        let protections = items.iter().map(|item| match item.state {
            ItemState::Verified { .. } => Self::Protected,
            ItemState::Unverified { .. } => Self::Unverified,
            ItemState::Failed { .. } => Self::Unprotected,
        });
        protections.max().unwrap_or(Self::Unverified)
    }

    /// The name in JSON, metrics and text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Protected => "protected",
            Self::Unverified => "unverified",
            Self::Unprotected => "unprotected",
        }
    }
}

/// One prerequisite of a failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReadinessItem {
    pub kind: ItemKind,
    /// The thing that is needed, such as `etcd quorum` or `checkout in cluster gcp-1`. It is unique within a kind and a
    /// loss, and the same in every loss that needs the thing.
    pub subject: String,
    pub state: ItemState,
    /// The item fails because the configuration leaves this failover to an operator, so there is nothing to repair. The
    /// loss is unprotected, but no alert is raised for the item.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_manual: bool,
}

impl ReadinessItem {
    #[must_use]
    pub fn new(kind: ItemKind, subject: impl Into<String>, state: ItemState) -> Self {
        Self { kind, subject: subject.into(), state, is_manual: false }
    }

    #[must_use]
    pub fn verified(kind: ItemKind, subject: impl Into<String>, evidence: impl Into<String>, age_ms: u64) -> Self {
        let state = ItemState::Verified { evidence: evidence.into(), age_ms };
        Self::new(kind, subject, state)
    }

    #[must_use]
    pub fn unverified(kind: ItemKind, subject: impl Into<String>, reason: impl Into<String>) -> Self {
        let state = ItemState::Unverified { reason: reason.into() };
        Self::new(kind, subject, state)
    }

    #[must_use]
    pub fn failed(
        kind: ItemKind,
        subject: impl Into<String>,
        problem: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let state = ItemState::Failed { problem: problem.into(), fix: fix.into() };
        Self::new(kind, subject, state)
    }
}

/// The result of checking an item against the live system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "result", rename_all = "lowercase")]
pub enum ItemState {
    Verified {
        /// The observation, such as `2 of 3 members are outside aws and answer`.
        evidence: String,
        /// Age of the oldest observation that it rests on, in milliseconds.
        age_ms: u64,
    },
    Unverified {
        /// Why it could not be checked, and how to make that possible.
        reason: String,
    },
    Failed {
        problem: String,
        fix: String,
    },
}

/// The kinds of prerequisite, in the order in which they are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ItemKind {
    /// The fleet's mode lets Tidegate act. It is listed only if it does not.
    Mode,
    /// A checked plan serves all demand after the loss, and automation may apply it.
    Plan,
    /// The receiving regions answer probes and requests.
    Receivers,
    /// Enough probers survive the loss to detect it.
    Probers,
    /// A server that can lead survives the loss.
    Servers,
    /// The store keeps its quorum and accepts writes.
    Store,
    /// The certificates of the surviving components are valid.
    Certificates,
    /// The surviving proxies are connected and accept their configuration.
    Proxies,
    /// Each DNS name keeps a live, permitted edge.
    Edges,
    /// Each zone keeps a DNS server.
    DnsServers,
    /// The receiving clusters accept the scale-up and have room for it.
    Capacity,
    /// The pods can start in the receiving clusters.
    Pods,
    /// A standby can be promoted.
    Database,
    /// The receiver can see a backup of the volumes.
    Backup,
    /// Another cluster can take the runs of a CronJob.
    Runs,
}

impl ItemKind {
    /// The name in JSON, metrics and text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Mode => "mode",
            Self::Plan => "plan",
            Self::Receivers => "receivers",
            Self::Probers => "probers",
            Self::Servers => "servers",
            Self::Store => "store",
            Self::Certificates => "certificates",
            Self::Proxies => "proxies",
            Self::Edges => "edges",
            Self::DnsServers => "dns-servers",
            Self::Capacity => "capacity",
            Self::Pods => "pods",
            Self::Database => "database",
            Self::Backup => "backup",
            Self::Runs => "runs",
        }
    }
}
