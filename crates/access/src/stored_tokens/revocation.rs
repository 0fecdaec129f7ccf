//! Decides which tokens a revocation ends, and which ones return after a restore.
//!
//! An admin may revoke any token, a user their own, and a stored token itself and those made with it. `--created-by`
//! ignores case and the prefix `oidc:`. After `--forget-server`, a server is still named until it leaves the member
//! list, a minute after its end. A server that is named by its URL must be started, or its URL removed from its `Cell`.

use super::table::{Change, Table, USER_TOKENS_MAX};
use super::token::{StoredToken, TokenState};
use tidegate_api::access::{AuthMethod, Principal, is_same_user};
use tidegate_api::stored_tokens::RevokeTokenRequest;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_domain::Wall;

/// The most servers that one revocation forgets. They share its transaction with the tokens.
const FORGOTTEN_MAX: usize = 5;

/// Revokes the selected tokens, and all that were made with them.
pub fn revoke(
    table: &Table,
    request: &RevokeTokenRequest,
    caller: &Principal,
    now: Wall,
) -> Result<Change, Box<ApiError>> {
    let selected = select(table, request, now)?;
    let own = own_tokens(table, caller, now);
    if let Some(token) = selected.iter().find(|token| !may_revoke(caller, &own, token)) {
        let why = format!("only an admin, or its creator with its role, may revoke `{}`", token.subject());
        return Err(Box::new(ApiError::new(Code::Forbidden, why, "use a token of role admin")));
    }
    let mut forgotten_servers = request.forget_servers.clone();
    forgotten_servers.sort();
    forgotten_servers.dedup();
    if forgotten_servers.len() > FORGOTTEN_MAX {
        let why = format!("one revocation can forget at most {FORGOTTEN_MAX} servers");
        return Err(Box::new(ApiError::new(Code::BadRequest, why, "repeat it for the others")));
    }
    let mut change = Change { forgotten_servers, ..Change::default() };
    for token in selected {
        if token.is_live(now) {
            change.written.push(StoredToken { revoked_ms: Some(now.0), ..token.clone() });
        } else {
            change.unchanged.push(token.clone());
        }
    }
    Ok(change)
}

/// A user's own tokens are all that count as them. A stored token has only itself and those made with it, because its
/// creator may have given the others to other teams.
fn own_tokens<'a>(table: &'a Table, caller: &Principal, now: Wall) -> Vec<&'a StoredToken> {
    if caller.method == AuthMethod::StoredToken {
        return table.presented_by(caller, now).map(|token| with_descendants(table, token)).unwrap_or_default();
    }
    table.tokens().filter(|token| token.user == caller.user).collect()
}

fn may_revoke(caller: &Principal, own: &[&StoredToken], token: &StoredToken) -> bool {
    let is_own = own.iter().any(|other| other.id == token.id);
    (is_own && caller.grants.covers(&token.grants())) || caller.grants.allows(Role::Admin)
}

fn select<'a>(
    table: &'a Table,
    request: &RevokeTokenRequest,
    now: Wall,
) -> Result<Vec<&'a StoredToken>, Box<ApiError>> {
    match (&request.token, &request.created_by) {
        (Some(name_or_id), None) => Ok(with_descendants(table, table.find(name_or_id, now)?)),
        (None, Some(user)) => {
            let unexpired = table.tokens().filter(|token| !token.has_expired(now));
            let found: Vec<&StoredToken> = unexpired.filter(|token| is_same_user(&token.user, user)).collect();
            if found.is_empty() {
                let why = format!("no unexpired stored token counts as `{user:.80}`");
                return Err(Box::new(ApiError::new(Code::NotFound, why, "`tidegate token list` shows them")));
            }
            Ok(found)
        }
        (None, None) | (Some(_), Some(_)) => {
            let why = "a revocation needs exactly one of `token` and `created_by`";
            Err(Box::new(ApiError::new(Code::BadRequest, why, "name a token or a user")))
        }
    }
}

/// `root`, the tokens that it created, those that they created, and so on.
fn with_descendants<'a>(table: &'a Table, root: &'a StoredToken) -> Vec<&'a StoredToken> {
    let mut found = vec![root];
    let mut visited = 0;
    while let Some(parent) = found.get(visited).copied() {
        // Each token has one parent, so even damaged records can lead back only to the root.
        let children = table.tokens().filter(|token| token.parent.as_ref() == Some(&parent.id));
        found.extend(children.filter(|child| child.id != root.id));
        visited += 1;
    }
    found
}

/// Makes suspended tokens valid in the store's present incarnation.
pub fn resume(table: &Table, names_or_ids: &[String], now: Wall) -> Result<Change, Box<ApiError>> {
    if !(1..=USER_TOKENS_MAX).contains(&names_or_ids.len()) {
        let why = format!("the request names {} tokens", names_or_ids.len());
        return Err(Box::new(ApiError::new(Code::BadRequest, why, format!("name 1 to {USER_TOKENS_MAX}"))));
    }
    let mut change = Change::default();
    for name_or_id in names_or_ids {
        let token = table.find(name_or_id, now)?;
        if change.tokens().any(|earlier| earlier.id == token.id) {
            continue;
        }
        match token.state(table.incarnation, now) {
            TokenState::Active => change.unchanged.push(token.clone()),
            TokenState::Suspended => {
                change.written.push(StoredToken { incarnation: table.incarnation.0, ..token.clone() });
            }
            state @ (TokenState::Expired | TokenState::Revoked) => {
                let why = format!("`{}` cannot be resumed, because it is {}", token.name, state.as_str());
                return Err(Box::new(ApiError::new(Code::TokenRefused, why, "create a new token")));
            }
        }
    }
    Ok(change)
}
