//! Validates the `Access` document: the identity provider, and the roles of its groups.

use super::key_sources::is_https_url;
use super::listener::file;
use super::{Table, names};
use crate::diagnostic::{Sink, Src};
use crate::raw::{AccessSpec, At, Doc, GroupRoleSpec, OidcSpec, Raw};
use crate::spelling::suggestion;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Access, AccessRole, Approval, GroupRole, Name, Oidc};

const DISPLAY_NAME_MAX_CHARS: usize = 60;
/// The limit for a client ID, a scope, a claim's name and a group.
const IDENTIFIER_MAX_CHARS: usize = 256;
const SCOPES_MAX: usize = 32;
const ROLES_MAX: usize = 1_000;

pub(super) fn lower(raw: &Raw, sink: &mut Sink) -> Option<Access> {
    for doc in raw.access.iter().skip(1) {
        let what = format!("a fleet can have only one Access; `{}` is a second one", doc.name.value);
        sink.error(&doc.src, doc.name.line, "name", what, "merge the two documents");
    }
    let doc = raw.access.first()?;
    let src = &doc.src;
    let spec = &doc.spec;
    check_roles_match_provider(doc, sink);
    let services = Table::new("Service", names(&raw.services), raw);
    let display_name = spec.display_name.as_ref();
    let access = Access {
        display_name: display_name.map(|name| text(name, DISPLAY_NAME_MAX_CHARS, src, "spec.displayName", sink)),
        oidc: spec.oidc.as_ref().map(|provider| oidc(&provider.value, src, sink)),
        roles: roles(&spec.roles, &services, src, sink),
        approval: Approval { residency: spec.approval.as_ref().is_some_and(|approval| approval.residency) },
    };
    // A document that sets nothing does not change the revision, so it must not change the stored fleet either.
    if access == Access::default() { None } else { Some(access) }
}

/// Roles and a provider are of use only together.
fn check_roles_match_provider(doc: &Doc<AccessSpec>, sink: &mut Sink) {
    match (&doc.spec.oidc, doc.spec.roles.first()) {
        (None, Some(first)) => {
            let what = "roles are given to the groups of an identity provider, but none is set";
            let hint = "add `spec.oidc`, or remove the roles; a token carries its own role";
            sink.error(&doc.src, first.group.line, "spec.roles", what, hint);
        }
        (Some(provider), None) => {
            let hint = "add an entry such as `{ group: sre, role: admin }`";
            sink.warn(&doc.src, provider.line, "spec.roles", "no group has a role, so nobody can sign in", hint);
        }
        (Some(_), Some(_)) | (None, None) => {}
    }
}

fn oidc(spec: &OidcSpec, src: &Src, sink: &mut Sink) -> Oidc {
    let provider = Oidc {
        issuer: issuer(&spec.issuer, src, sink),
        client_id: text(&spec.client_id, IDENTIFIER_MAX_CHARS, src, "spec.oidc.clientId", sink),
        ca_file: spec.ca_file.as_ref().map(|path| file(path, src, "spec.oidc.caFile", sink)),
        scopes: scopes(&spec.scopes, src, sink),
        subject_claim: match &spec.subject_claim {
            Some(claim) => text(claim, IDENTIFIER_MAX_CHARS, src, "spec.oidc.subjectClaim", sink),
            None => Oidc::DEFAULT_SUBJECT_CLAIM.to_owned(),
        },
        groups_claim: match &spec.groups_claim {
            Some(claim) => text(claim, IDENTIFIER_MAX_CHARS, src, "spec.oidc.groupsClaim", sink),
            None => Oidc::DEFAULT_GROUPS_CLAIM.to_owned(),
        },
    };
    if provider.subject_claim == "email" && !provider.scopes.iter().any(|scope| scope == "email") {
        let what = "users are named by their `email` claim, which a provider may omit without the scope `email`";
        sink.warn(src, spec.issuer.line, "spec.oidc.scopes", what, "add that scope, or set `subjectClaim`");
    }
    provider
}

fn issuer(url: &At<String>, src: &Src, sink: &mut Sink) -> String {
    let key = "spec.oidc.issuer";
    // The errors do not repeat the URL, which may contain a password.
    if !is_https_url(&url.value) || url.value.contains('?') {
        let hint = "write `https://HOST` or `https://HOST/PATH`, without a user name, password, spaces, `?` or `#`";
        sink.error(src, url.line, key, "the issuer is not a plain HTTPS URL", hint);
    } else if url.value.ends_with("/.well-known/openid-configuration") {
        let what = "this is the URL of the provider's discovery document";
        sink.error(src, url.line, key, what, "write the value of `issuer` in that document");
    }
    url.value.clone()
}

/// The distinct scopes, without `openid`, which is always requested.
fn scopes(listed: &[At<String>], src: &Src, sink: &mut Sink) -> Vec<String> {
    if let Some(excess) = listed.get(SCOPES_MAX) {
        let what = format!("{} scopes exceed the limit of {SCOPES_MAX}", listed.len());
        sink.error(src, excess.line, "spec.oidc.scopes", what, "list only those that add the subject and the groups");
    }
    let mut distinct = BTreeSet::new();
    for (i, scope) in listed.iter().enumerate() {
        if !is_scope(&scope.value) {
            let what = format!("{:?} is not a scope", scope.value);
            let hint = "write each scope as an item of its own, in ASCII and without spaces, quotes or backslashes";
            sink.error(src, scope.line, &format!("spec.oidc.scopes[{i}]"), what, hint);
        } else if scope.value != "openid" {
            distinct.insert(scope.value.clone());
        }
    }
    distinct.into_iter().collect()
}

/// Whether `name` is a `scope-token` of RFC 6749, section 3.3.
fn is_scope(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\';
    (1..=IDENTIFIER_MAX_CHARS).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// The valid entries, sorted by group and role.
fn roles(entries: &[GroupRoleSpec], services: &Table, src: &Src, sink: &mut Sink) -> Vec<GroupRole> {
    if let Some(excess) = entries.get(ROLES_MAX) {
        let what = format!("{} entries exceed the limit of {ROLES_MAX}", entries.len());
        sink.error(src, excess.group.line, "spec.roles", what, "give roles to fewer, larger groups");
        return Vec::new();
    }
    let mut sorted = BTreeMap::new();
    for (i, entry) in entries.iter().enumerate() {
        let key = format!("spec.roles[{i}]");
        let Some(granted) = group_role(entry, services, src, &key, sink) else { continue };
        if let Some(earlier) = sorted.insert((granted.group.clone(), granted.role), granted) {
            let what = format!("the group `{}` has the role {} twice", earlier.group, earlier.role.as_str());
            sink.error(src, entry.group.line, &key, what, "merge the two entries");
        }
    }
    sorted.into_values().collect()
}

/// `None` if the role is unknown.
fn group_role(entry: &GroupRoleSpec, services: &Table, src: &Src, key: &str, sink: &mut Sink) -> Option<GroupRole> {
    let group = text(&entry.group, IDENTIFIER_MAX_CHARS, src, &format!("{key}.group"), sink);
    let role = AccessRole::named(&entry.role.value);
    if role.is_none() {
        let what = format!("`{}` is not a role", entry.role.value);
        let hint = suggestion(&entry.role.value, &AccessRole::ALL.map(AccessRole::as_str));
        sink.error(src, entry.role.line, &format!("{key}.role"), what, &hint);
    }
    let services_key = format!("{key}.services");
    let limit = match &entry.services {
        None => Vec::new(),
        Some(listed) if role == Some(AccessRole::Viewer) => {
            let what = "a viewer cannot be limited to services: every role reads the whole fleet";
            sink.error(src, listed.line, &services_key, what, "remove `services`, which limits only changes");
            Vec::new()
        }
        Some(listed) => service_limit(listed, services, src, &services_key, sink),
    };
    Some(GroupRole { group, role: role?, services: limit })
}

fn service_limit(listed: &At<Vec<At<String>>>, services: &Table, src: &Src, key: &str, sink: &mut Sink) -> Vec<Name> {
    // The fleet stores "no limit" as an empty list. A template that yields no names must not grant everything.
    if listed.value.is_empty() {
        let hint = "name at least one service, or remove `services` to cover the whole fleet";
        sink.error(src, listed.line, key, "the list is empty", hint);
    }
    let mut distinct = BTreeSet::new();
    for service in &listed.value {
        // If a declared service has an invalid name, its own document gets the error.
        if services.at(service, src, key, sink).is_some()
            && let Ok(name) = Name::new(&service.value)
        {
            distinct.insert(name);
        }
    }
    distinct.into_iter().collect()
}

/// Validates one line of free text, such as a group's name.
fn text(written: &At<String>, max_chars: usize, src: &Src, key: &str, sink: &mut Sink) -> String {
    let value = &written.value;
    let length = value.chars().count();
    if !(1..=max_chars).contains(&length) {
        let what = format!("the value has {length} characters");
        sink.error(src, written.line, key, what, &format!("write 1 to {max_chars}"));
    } else if value.contains(char::is_control) || value.trim() != value.as_str() {
        let what = format!("{value:?} has a control character, or a space at its start or end");
        sink.error(src, written.line, key, what, "remove it");
    }
    value.clone()
}
