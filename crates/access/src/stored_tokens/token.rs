//! One stored token: its record, its identity and its state.

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tidegate_api::access::{AuthMethod, GrantLine, Grants, Principal};
use tidegate_api::stored_tokens::{SUBJECT_PREFIX, StoredTokenLine};
use tidegate_api::tokens::{Role, hex};
use tidegate_domain::{Incarnation, Wall};

/// Starts every stored token. Those of `xds-server token` start with `tg_`.
pub const SECRET_PREFIX: &str = "tgs_";

/// The SHA-256 of a token, in hexadecimal.
pub(super) fn hash(secret: &str) -> String {
    hex(digest(&SHA256, secret.as_bytes()).as_ref())
}

/// The stored record, as JSON. A field of a later release may restrict the token, so a record with one is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredToken {
    pub id: String,
    pub(super) name: String,
    pub hash: String,
    pub(super) role: String,
    /// Empty if the role holds for the whole fleet.
    pub(super) services: Vec<String>,
    /// The creator of the first token of the chain.
    pub(super) user: String,
    /// The subject that created this token.
    pub(super) created_by: String,
    /// The ID of the stored token with which this one was created.
    pub(super) parent: Option<String>,
    pub(super) created_ms: i64,
    pub until_ms: Option<i64>,
    /// The store's incarnation when the token was created or last resumed.
    pub(super) incarnation: u64,
    pub revoked_ms: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenState {
    Active,
    /// The store was restored since the token was created or last resumed.
    Suspended,
    Expired,
    Revoked,
}

impl TokenState {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        }
    }
}

impl StoredToken {
    /// The name in the audit log. A token file allows no colon, so none of its subjects can be equal. It includes the
    /// user, because another user may reuse the name later, and must not inherit the drains or the history.
    pub fn subject(&self) -> String {
        format!("{SUBJECT_PREFIX}{}/{}", self.name, self.user)
    }

    /// A role that this release does not know grants nothing.
    pub(super) fn grants(&self) -> Grants {
        match self.role.parse::<Role>() {
            Ok(role) if self.services.is_empty() => Grants::unlimited(role),
            Ok(role) => Grants::limited(role, &self.services),
            Err(_) => Grants::default(),
        }
    }

    pub fn grant_line(&self) -> GrantLine {
        let services = if self.services.is_empty() { None } else { Some(self.services.clone()) };
        GrantLine { role: self.role.clone(), services }
    }

    pub(super) fn principal(&self) -> Principal {
        Principal {
            subject: self.subject(),
            user: self.user.clone(),
            grants: self.grants(),
            method: AuthMethod::StoredToken,
            until: self.until_ms.map(Wall),
        }
    }

    pub(super) fn has_expired(&self, now: Wall) -> bool {
        self.until_ms.is_some_and(|until| until <= now.0)
    }

    /// When the token was revoked or expired. `None` while it is active or suspended.
    pub(super) fn ended_at(&self, now: Wall) -> Option<Wall> {
        match self.revoked_ms {
            Some(revoked) => Some(Wall(revoked)),
            None if self.has_expired(now) => self.until_ms.map(Wall),
            None => None,
        }
    }

    /// Whether the token is active, or can be resumed.
    pub(super) fn is_live(&self, now: Wall) -> bool {
        self.ended_at(now).is_none()
    }

    pub fn state(&self, incarnation: Incarnation, now: Wall) -> TokenState {
        if self.revoked_ms.is_some() {
            TokenState::Revoked
        } else if self.has_expired(now) {
            TokenState::Expired
        } else if self.incarnation == incarnation.0 {
            TokenState::Active
        } else {
            TokenState::Suspended
        }
    }

    pub(super) fn line(&self, incarnation: Incarnation, now: Wall) -> StoredTokenLine {
        StoredTokenLine {
            id: self.id.clone(),
            name: self.name.clone(),
            subject: self.subject(),
            grant: self.grant_line(),
            user: self.user.clone(),
            created_by: self.created_by.clone(),
            created_ms: self.created_ms,
            until_ms: self.until_ms,
            state: self.state(incarnation, now).as_str().to_owned(),
        }
    }
}
