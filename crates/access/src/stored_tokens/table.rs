//! All stored tokens at one version of the store, and a change to them.

use super::token::{StoredToken, TokenState};
use std::collections::BTreeMap;
use tidegate_api::access::Principal;
use tidegate_api::stored_tokens::StoredTokenLine;
use tidegate_api::{ApiError, Code};
use tidegate_domain::{Incarnation, Wall};

/// The most records, including those of revoked and expired tokens.
pub(super) const TOKENS_MAX: usize = 1_000;
/// The most live tokens of one user. Revoking all of them must fit one transaction of the global store.
pub const USER_TOKENS_MAX: usize = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// `None` until the first token is created.
    pub version: Option<Vec<u8>>,
    pub incarnation: Incarnation,
    /// Keyed by hash, so that the time of a lookup reveals nothing about a token.
    pub by_hash: BTreeMap<String, StoredToken>,
}

/// The effect of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The records to store.
    pub written: Vec<StoredToken>,
    /// Selected tokens that an earlier request has changed already. The servers confirm them again.
    pub unchanged: Vec<StoredToken>,
    /// IDs of the records to delete.
    pub pruned: Vec<String>,
    /// Servers to remove from the list of those that cache tokens.
    pub forgotten_servers: Vec<String>,
}

impl Change {
    pub fn tokens(&self) -> impl Iterator<Item = &StoredToken> {
        self.written.iter().chain(&self.unchanged)
    }

    pub fn ids(&self) -> Vec<String> {
        self.tokens().map(|token| token.id.clone()).collect()
    }
}

impl Table {
    pub fn empty() -> Self {
        Self { version: None, incarnation: Incarnation(0), by_hash: BTreeMap::new() }
    }

    pub fn tokens(&self) -> impl Iterator<Item = &StoredToken> {
        self.by_hash.values()
    }

    pub(super) fn is_active(&self, token: &StoredToken, now: Wall) -> bool {
        token.state(self.incarnation, now) == TokenState::Active
    }

    /// The token with which `caller` authenticated, if it is a stored one and still active.
    pub(super) fn presented_by(&self, caller: &Principal, now: Wall) -> Option<&StoredToken> {
        self.tokens().find(|token| self.is_active(token, now) && token.principal() == *caller)
    }

    /// Finds a token by its ID or its name. A name means the live token that has it, or else the newest.
    pub(super) fn find(&self, name_or_id: &str, now: Wall) -> Result<&StoredToken, Box<ApiError>> {
        let by_id = self.tokens().find(|token| token.id == name_or_id);
        let named = self.tokens().filter(|token| token.name == name_or_id);
        let by_name = named.max_by_key(|token| (token.is_live(now), token.created_ms));
        by_id.or(by_name).ok_or_else(|| {
            let why = format!("there is no stored token `{name_or_id:.80}`");
            let remedy = "`tidegate token list` shows them; a token in a token file ends when you delete its line \
                          on every server";
            Box::new(ApiError::new(Code::NotFound, why, remedy))
        })
    }

    /// Describes `tokens`, sorted by name and age.
    pub fn lines<'a>(&self, tokens: impl Iterator<Item = &'a StoredToken>, now: Wall) -> Vec<StoredTokenLine> {
        let mut lines: Vec<StoredTokenLine> = tokens.map(|token| token.line(self.incarnation, now)).collect();
        lines.sort_by(|a, b| a.name.cmp(&b.name).then(a.created_ms.cmp(&b.created_ms)));
        lines
    }
}
