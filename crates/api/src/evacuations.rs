//! Evacuations: everything that a drain, a drill or residency takes out of a location, and how far each item has got.

use serde::{Deserialize, Serialize};

/// The ID of the evacuation that lists whatever is in a forbidden country. Each other one has its drain's ID.
pub const RESIDENCY: &str = "residency";

/// `GET /v1/evacuations`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Evacuations {
    /// `tidegate/v1`.
    pub api_version: String,
    /// One for each active drain or drill, and then `residency`.
    pub evacuations: Vec<Evacuation>,
}

/// `GET /v1/evacuations/{id}`. The JSON form is also a stored format, so only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Evacuation {
    /// `residency`, or the ID of a drain or drill.
    pub id: String,
    /// For example `the drain of aws`.
    pub title: String,
    pub result: EvacuationResult,
    /// Unfinished items come first.
    pub items: Vec<EvacuationItem>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EvacuationResult {
    /// Some item is still leaving.
    #[default]
    Moving,
    /// Nothing is seen to move, but some item cannot be observed.
    Unknown,
    /// Every item is gone, or stays for the reason that it gives.
    Done,
}

impl EvacuationResult {
    /// The one rule for when an evacuation is done.
    pub fn of<'a>(items: impl IntoIterator<Item = &'a EvacuationItem>) -> Self {
        match items.into_iter().map(|item| item.state).min() {
            Some(ItemState::Moving) => Self::Moving,
            Some(ItemState::Unknown) => Self::Unknown,
            Some(ItemState::Staying | ItemState::Gone) | None => Self::Done,
        }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Moving => "moving",
            Self::Unknown => "unknown",
            Self::Done => "done",
        }
    }
}

/// One thing that serves, writes or holds data in the location that is being left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EvacuationItem {
    /// For example `member:payroll/pg-a`.
    pub id: String,
    pub kind: ItemKind,
    pub state: ItemState,
    /// What is happening to it, why it stays, or why it is unknown.
    pub detail: String,
    /// When it got this state, in Unix milliseconds.
    #[serde(default)]
    pub since_ms: i64,
    /// In `residency`: the classes that it must not hold or read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<String>,
    /// What an admin can do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<ItemAction>,
    /// Set if it counts as gone because an admin said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attestation: Option<ItemAttestation>,
}

impl EvacuationItem {
    #[must_use]
    pub fn new(id: impl Into<String>, kind: ItemKind, state: ItemState, detail: impl Into<String>) -> Self {
        let id = id.into();
        let detail = detail.into();
        Self { id, kind, state, detail, since_ms: 0, classes: Vec::new(), action: None, attestation: None }
    }

    /// Whether it keeps its evacuation from being done.
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        EvacuationResult::of([self]) != EvacuationResult::Done
    }

    /// For example `member:payroll/pg-a is moving: …`.
    #[must_use]
    pub fn message(&self) -> String {
        format!("{} is {}: {}", self.id, self.state.as_str(), self.detail)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = EvacuationItemKind))]
#[serde(rename_all = "snake_case")]
pub enum ItemKind {
    DnsAnswers,
    /// Requests, open streams and the clients of edges.
    Requests,
    Proxies,
    Cell,
    Pods,
    Runs,
    DatabaseMember,
    /// A replication client of a database that is none of its members.
    LogReceiver,
    Volumes,
    Backups,
}

/// The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = EvacuationItemState))]
#[serde(rename_all = "snake_case")]
pub enum ItemState {
    Moving,
    Unknown,
    Staying,
    /// It was seen to be gone, or an admin attested that.
    Gone,
}

impl ItemState {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Moving => "moving",
            Self::Unknown => "unknown",
            Self::Staying => "staying",
            Self::Gone => "gone",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ItemAction {
    /// State that it is gone. No observation contradicts that.
    Attest,
    /// Let Tidegate take out a database member that was in a forbidden country when it was first seen.
    Confirm,
    /// Confirm the permitted countries after a restore, by applying a configuration.
    ConfirmRestore,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ItemAttestation {
    pub by: String,
    pub reason: String,
    /// In Unix milliseconds.
    pub at_ms: i64,
}

/// `POST /v1/evacuations/{id}/actions`. It needs an admin, and applies to all of the items or to none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ItemActionRequest {
    pub action: ItemAction,
    /// The IDs of the items.
    pub items: Vec<String>,
    /// Reason, recorded in the audit log and the residency report.
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evacuation_is_done_only_without_moving_and_unknown_items() {
        use ItemState::{Gone, Moving, Staying, Unknown};
        for (states, result) in [
            (&[][..], EvacuationResult::Done),
            (&[Gone, Staying], EvacuationResult::Done),
            (&[Staying, Unknown], EvacuationResult::Unknown),
            (&[Unknown, Moving, Gone], EvacuationResult::Moving),
        ] {
            let items = Vec::from_iter(states.iter().map(|state| EvacuationItem::new("", ItemKind::Pods, *state, "")));
            assert_eq!(EvacuationResult::of(&items), result, "{states:?}");
        }
    }
}
