//! Derives a user's name and roles from the claims of a verified ID token.

use super::id_token::{IdToken, one_or_many};
use super::refusal::SignInError;
use serde_json::Value;
use tidegate_api::access::{AuthMethod, Grants, Principal, SIGN_IN_PREFIX};
use tidegate_api::tokens::Role;
use tidegate_domain::Name;
use tidegate_domain::access::{AccessRole, GroupRole, Oidc};

/// The length of the longest email address.
const NAME_BYTES_MAX: usize = 254;

pub(super) fn principal(token: &IdToken, oidc: &Oidc, roles: &[GroupRole]) -> Result<Principal, SignInError> {
    let subject = subject(&token.claims, &oidc.subject_claim)?;
    let Some(groups) = token.claims.get(&oidc.groups_claim) else {
        return Err(SignInError::NoGroups { subject, claim: oidc.groups_claim.clone() });
    };
    let grants = grants(one_or_many(groups), roles);
    if grants.is_empty() {
        return Err(SignInError::NoRole { subject });
    }
    Ok(Principal { user: subject.clone(), subject, grants, method: AuthMethod::SignIn, until: Some(token.expires) })
}

fn subject(claims: &Value, claim: &str) -> Result<String, SignInError> {
    let Some(name) = claims[claim].as_str() else {
        return Err(SignInError::NoName { claim: claim.to_owned() });
    };
    if !is_plain_name(name) {
        return Err(SignInError::UnusableName { claim: claim.to_owned() });
    }
    if claim == "email" && is_email_unverified(claims) {
        return Err(SignInError::UnverifiedEmail);
    }
    Ok(format!("{SIGN_IN_PREFIX}{name}"))
}

/// Spaces, control characters and marks that reverse the writing direction could make a line of the audit log appear
/// to name someone else.
fn is_plain_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_graphic() || c.is_alphanumeric();
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.chars().all(is_plain)
}

/// Some providers omit the claim, and some write it as a string. Any other value than true counts as false.
fn is_email_unverified(claims: &Value) -> bool {
    let Some(verified) = claims.get("email_verified") else { return false };
    let is_true_as_text = verified.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
    verified.as_bool() != Some(true) && !is_true_as_text
}

fn grants(groups: &[Value], roles: &[GroupRole]) -> Grants {
    let is_member = |entry: &&GroupRole| groups.iter().any(|group| group.as_str() == Some(entry.group.as_str()));
    roles.iter().filter(is_member).map(grant).fold(Grants::default(), Grants::union)
}

fn grant(entry: &GroupRole) -> Grants {
    let role = match entry.role {
        AccessRole::Viewer => Role::Viewer,
        AccessRole::Operator => Role::Operator,
        AccessRole::Admin => Role::Admin,
    };
    if entry.services.is_empty() {
        return Grants::unlimited(role);
    }
    Grants::limited(role, entry.services.iter().map(Name::as_str))
}
