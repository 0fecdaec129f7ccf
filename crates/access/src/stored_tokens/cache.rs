//! This server's copy of the stored tokens, from which it authenticates requests.

use super::table::{TOKENS_MAX, Table};
use super::token::{TokenState, hash};
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_api::access::Principal;
use tidegate_api::{ApiError, Code};
use tidegate_domain::Wall;

#[derive(Debug, Default)]
pub struct Cache {
    /// `None` until the store has been read, and again during shutdown.
    pub table: Option<Arc<Table>>,
    /// Why the last read failed.
    pub error: Option<String>,
    /// IDs whose revocation another server has announced. They are apart from the table, because this server may be
    /// cut off from the store, or may be about to finish a read that began before the revocation.
    revoked: BTreeSet<String>,
}

impl Cache {
    pub fn admit(&self, secret: &str, now: Wall) -> Result<Principal, Box<ApiError>> {
        let Some(table) = &self.table else {
            let cause = if self.error.is_some() { ", because the store does not respond" } else { "" };
            let why = format!("this server has not read the stored tokens{cause}");
            let remedy = "use another server, or a token from the token file";
            return Err(Box::new(ApiError::new(Code::NotReady, why, remedy).retryable()));
        };
        let refused = |why: &str, remedy: &str| Box::new(ApiError::new(Code::Unauthenticated, why, remedy));
        let replace = "use another token; `tidegate token list` shows the stored ones";
        let Some(token) = table.by_hash.get(&hash(secret)) else {
            if self.error.is_some() {
                let why = "the token is unknown to this server, which cannot read the store at present";
                return Err(refused(why, "if the token is new, use another server"));
            }
            return Err(refused("the token is unknown", replace));
        };
        let is_revoked = self.revoked.contains(&token.id);
        let state = if is_revoked { TokenState::Revoked } else { token.state(table.incarnation, now) };
        match state {
            TokenState::Active => Ok(token.principal()),
            TokenState::Expired => Err(refused("the token has expired", replace)),
            TokenState::Revoked => Err(refused("the token was revoked", replace)),
            TokenState::Suspended => {
                let remedy = format!("an admin can run `tidegate token resume {} --reason REASON`", token.name);
                Err(refused("the token is suspended, because the store was restored from a backup", &remedy))
            }
        }
    }

    /// Refuses these tokens from now on, whatever the table says.
    pub fn refuse(&mut self, ids: &[String]) {
        if self.revoked.len() > TOKENS_MAX {
            // Only the IDs for which the table has no revocation still matter.
            let tokens = self.table.iter().flat_map(|table| table.tokens());
            let unrevoked: BTreeSet<&String> =
                tokens.filter(|token| token.revoked_ms.is_none()).map(|token| &token.id).collect();
            self.revoked.retain(|id| unrevoked.contains(id));
        }
        self.revoked.extend(ids.iter().take(TOKENS_MAX).cloned());
    }

    /// Whether the token with this ID would be admitted.
    pub fn accepts(&self, id: &str, now: Wall) -> bool {
        let Some(table) = &self.table else { return false };
        let is_active = table.tokens().any(|token| token.id == id && table.is_active(token, now));
        is_active && !self.revoked.contains(id)
    }
}
