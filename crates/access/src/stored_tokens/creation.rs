//! Decides whether a caller may create a token, and what its record is.
//!
//! Any operator or admin may create a token, even if their role is limited to services. A token can name up to 50
//! services. It never outlives the token that created it, but does outlive a sign-in. It counts as its creator also
//! through a chain of tokens, and its name in the audit log owns its drains.
//!
//! Each user may have 50 active or suspended tokens, and there may be 1,000 in all. Revoked and expired tokens stay
//! listed for 30 days or more, unless the limit is reached.

use super::table::{Change, TOKENS_MAX, Table, USER_TOKENS_MAX};
use super::token::{SECRET_PREFIX, StoredToken, hash};
use std::collections::BTreeSet;
use tidegate_api::access::{AuthMethod, Principal, is_same_user};
use tidegate_api::stored_tokens::CreateTokenRequest;
use tidegate_api::tokens::{Role, hex};
use tidegate_api::{ApiError, Code};
use tidegate_domain::{Millis, Name, Wall};

const DAY_MS: u64 = 86_400_000;
pub const DEFAULT_LIFETIME: Millis = Millis(30 * DAY_MS);
/// Only an admin of the whole fleet may give a token a longer life.
const LIFETIME_MAX: Millis = Millis(90 * DAY_MS);
/// The record of a revoked or expired token stays this long, so that the servers can still confirm its revocation.
const RECORD_RETENTION: Millis = Millis(30 * DAY_MS);
/// The most old records that one creation deletes.
const PRUNED_MAX: usize = 20;
/// The most services of one token.
const SERVICES_MAX: usize = 50;

/// The random parts of a new token.
#[expect(missing_debug_implementations, reason = "the secret must not reach a log")]
pub struct NewCredential {
    id: String,
    pub secret: String,
}

impl NewCredential {
    /// `random` must come from a cryptographically secure source.
    pub fn new(id: String, random: [u8; 24]) -> Self {
        Self { id, secret: format!("{SECRET_PREFIX}{}", hex(&random)) }
    }
}

fn error(code: Code, message: impl Into<String>, remedy: &str) -> Box<ApiError> {
    Box::new(ApiError::new(code, message, remedy))
}

/// Checks everything that does not depend on other tokens, and returns the record for [`create`].
pub fn draft(
    request: &CreateTokenRequest,
    creator: &Principal,
    credential: &NewCredential,
    now: Wall,
) -> Result<StoredToken, Box<ApiError>> {
    let name = Name::new(&request.name).map_err(|_| {
        let why = format!("`{:.80}` is not a valid name for a token", request.name);
        error(Code::BadRequest, why, "use 1 to 63 of a-z, 0-9, `-`, `_` and `.`, with a letter or digit first")
    })?;
    let services: BTreeSet<String> = request.services.iter().cloned().collect();
    if services.len() > SERVICES_MAX {
        let why = format!("the token names {} services, and the limit is {SERVICES_MAX}", services.len());
        return Err(error(Code::BadRequest, why, "create several tokens"));
    }
    let token = StoredToken {
        id: credential.id.clone(),
        name: name.as_str().to_owned(),
        hash: hash(&credential.secret),
        role: role(request)?.as_str().to_owned(),
        services: services.into_iter().collect(),
        user: creator.user.clone(),
        created_by: creator.subject.clone(),
        parent: None,
        created_ms: now.0,
        until_ms: expiry(request, creator, now)?.map(|until| until.0),
        incarnation: 0,
        revoked_ms: None,
    };
    if !creator.grants.covers(&token.grants()) {
        let why = format!(
            "a token cannot have more than its creator: it would be {}, and `{}` is {}",
            token.grant_line(),
            creator.subject,
            creator.grants
        );
        return Err(error(Code::Forbidden, why, "choose a lower role, or limit it to your services with --service"));
    }
    Ok(token)
}

fn role(request: &CreateTokenRequest) -> Result<Role, Box<ApiError>> {
    match request.role.parse::<Role>() {
        Ok(Role::Machine) => {
            let why = "a stored token cannot have the role instance, whose subject must be the instance's name";
            Err(error(Code::BadRequest, why, "use `xds-server token` and the token file"))
        }
        Ok(Role::Viewer) if !request.services.is_empty() => {
            let why = "a viewer cannot be limited to services, because everyone may read everything";
            Err(error(Code::BadRequest, why, "omit the services, or choose the role operator"))
        }
        Ok(role) => Ok(role),
        Err(_) => {
            let why = format!("`{:.80}` is not a role", request.role);
            Err(error(Code::BadRequest, why, "use viewer, operator or admin"))
        }
    }
}

/// A token never outlives the token or certificate line that created it, because its holder could otherwise extend it
/// for ever. A sign-in is no such bound: it is short, but the user can renew it.
fn expiry(request: &CreateTokenRequest, creator: &Principal, now: Wall) -> Result<Option<Wall>, Box<ApiError>> {
    let bound = if creator.method == AuthMethod::SignIn { None } else { creator.until };
    let lifetime = match (request.for_ms, request.no_expiry) {
        (None, false) => {
            let until = now + DEFAULT_LIFETIME;
            return Ok(Some(bound.map_or(until, |bound| bound.min(until))));
        }
        (Some(_), true) => {
            return Err(error(Code::BadRequest, "`for_ms` contradicts `no_expiry`", "give only one of them"));
        }
        (Some(0), false) => return Err(error(Code::BadRequest, "the lifetime is zero", "give one such as 30d")),
        (Some(for_ms), false) => Some(Millis(for_ms)),
        (None, true) => None,
    };
    if lifetime.is_none_or(|lifetime| lifetime > LIFETIME_MAX) && !creator.grants.allows(Role::Admin) {
        let why = format!("a token that lasts more than {} days needs the role admin", LIFETIME_MAX.0 / DAY_MS);
        return Err(error(Code::Forbidden, why, "choose a shorter lifetime"));
    }
    let until = lifetime.map(|lifetime| now + lifetime);
    if let Some(bound) = bound
        && until.is_none_or(|until| until > bound)
    {
        let minutes = (bound - now).0 / 60_000;
        let why = format!("the token would outlive that of `{}`, which expires in {minutes} min", creator.subject);
        return Err(error(Code::Forbidden, why, "choose a shorter lifetime, or omit it"));
    }
    Ok(until)
}

/// Adds the record that [`draft`] made to `table`.
pub fn create(table: &Table, drafted: &StoredToken, creator: &Principal, now: Wall) -> Result<Change, Box<ApiError>> {
    let live: Vec<&StoredToken> = table.tokens().filter(|token| token.is_live(now)).collect();
    if let Some(other) = live.iter().find(|token| token.name == drafted.name) {
        let why = format!("`{}` already has a token named `{}`", other.user, other.name);
        return Err(error(Code::TokenRefused, why, "choose another name, or revoke that token first"));
    }
    if live.iter().filter(|token| is_same_user(&token.user, &drafted.user)).count() >= USER_TOKENS_MAX {
        let why = format!("`{}` has {USER_TOKENS_MAX} tokens, which is the limit for one user", drafted.user);
        return Err(error(Code::TokenRefused, why, "revoke those that are not needed"));
    }
    if live.len() >= TOKENS_MAX {
        let why = format!("the fleet has {TOKENS_MAX} tokens, which is the limit");
        return Err(error(Code::TokenRefused, why, "revoke those that are not needed"));
    }
    let parent = parent(table, creator, now)?;
    let token = StoredToken { parent, incarnation: table.incarnation.0, ..drafted.clone() };
    Ok(Change { written: vec![token], pruned: prunable(table, now), ..Change::default() })
}

/// The ID of the stored token that `creator` presented. The cache admitted it, but it may have been revoked since,
/// and a token that it made now would escape that revocation.
fn parent(table: &Table, creator: &Principal, now: Wall) -> Result<Option<String>, Box<ApiError>> {
    if creator.method != AuthMethod::StoredToken {
        return Ok(None);
    }
    match table.presented_by(creator, now) {
        Some(parent) => Ok(Some(parent.id.clone())),
        None => {
            let why = format!("the token `{}` is no longer active", creator.subject);
            Err(error(Code::Unauthenticated, why, "use another token"))
        }
    }
}

/// The IDs of the records that ended long ago. A full table gives up its oldest ended record early.
fn prunable(table: &Table, now: Wall) -> Vec<String> {
    let mut ended = Vec::new();
    for token in table.tokens() {
        if let Some(at) = token.ended_at(now) {
            ended.push((at, token.id.clone()));
        }
    }
    ended.sort();
    let old = ended.iter().filter(|(at, _)| now - *at > RECORD_RETENTION).count();
    let needed = usize::from(table.by_hash.len() >= TOKENS_MAX);
    ended.into_iter().take(old.clamp(needed, PRUNED_MAX)).map(|(_, id)| id).collect()
}
