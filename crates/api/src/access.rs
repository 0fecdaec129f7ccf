//! An authenticated caller and its roles, which may be limited to services.
//!
//! Everyone with a role from `viewer` upwards may read everything. A limit to services restricts only writes.

use crate::tokens::{Holder, Role};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use tidegate_domain::Wall;

/// Starts the subject of everyone who signs in. The subjects of token files and the reserved ones have no colon, so
/// nobody can get one of those by choosing a name at the provider.
pub const SIGN_IN_PREFIX: &str = "oidc:";

/// A message names at most this many services of a list.
const NAMED_SERVICES_MAX: usize = 10;

/// The roles of one caller. The default grants nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants {
    /// The role that is not limited to services.
    unlimited: Option<Role>,
    /// The services for which the caller has a higher role than `unlimited`.
    limited: BTreeMap<String, Role>,
}

impl Grants {
    /// Grants `role` for the whole fleet.
    #[must_use]
    pub fn unlimited(role: Role) -> Self {
        Self { unlimited: Some(role), limited: BTreeMap::new() }
    }

    /// Grants `role` for `services`, and reading for the whole fleet. An empty list grants only reading.
    #[must_use]
    pub fn limited<S: AsRef<str>>(role: Role, services: impl IntoIterator<Item = S>) -> Self {
        if role <= Role::Viewer {
            return Self::unlimited(role);
        }
        let limited = services.into_iter().map(|service| (service.as_ref().to_owned(), role)).collect();
        Self { unlimited: Some(Role::Viewer), limited }
    }

    /// Grants everything that either side grants.
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        let unlimited = self.unlimited.max(other.unlimited);
        for (service, role) in other.limited {
            let held = self.limited.entry(service).or_insert(role);
            *held = role.max(*held);
        }
        self.limited.retain(|_, role| Some(*role) > unlimited);
        Self { unlimited, limited: self.limited }
    }

    /// Whether the caller has no role at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.unlimited.is_none()
    }

    /// The role that the caller has for the whole fleet.
    #[must_use]
    pub fn unlimited_role(&self) -> Option<Role> {
        self.unlimited
    }

    /// Whether the caller has at least `role` for the whole fleet.
    #[must_use]
    pub fn allows(&self, role: Role) -> bool {
        self.unlimited >= Some(role)
    }

    /// Whether the caller has at least `role` for `service`.
    #[must_use]
    pub fn allows_service(&self, role: Role, service: &str) -> bool {
        self.allows(role) || self.limited.get(service).is_some_and(|held| *held >= role)
    }

    /// Whether the caller has at least `role` for the whole fleet or for any service.
    #[must_use]
    pub fn allows_any(&self, role: Role) -> bool {
        self.allows(role) || self.limited.values().any(|held| *held >= role)
    }

    /// Whether these grants allow everything that `other` allows.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let covers_services = other.limited.iter().all(|(service, role)| self.allows_service(*role, service));
        self.unlimited >= other.unlimited && covers_services
    }

    /// One line for each role, the highest first.
    #[must_use]
    pub fn lines(&self) -> Vec<GrantLine> {
        let mut by_role: BTreeMap<Role, Vec<String>> = BTreeMap::new();
        for (service, role) in &self.limited {
            by_role.entry(*role).or_default().push(service.clone());
        }
        let mut lines = Vec::new();
        for (role, services) in by_role.into_iter().rev() {
            lines.push(GrantLine { role: role.as_str().to_owned(), services: Some(services) });
        }
        if let Some(role) = self.unlimited {
            lines.push(GrantLine { role: role.as_str().to_owned(), services: None });
        }
        lines
    }
}

/// Writes each role with its services, the highest first.
impl fmt::Display for Grants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        let lines: Vec<String> = self.lines().iter().map(ToString::to_string).collect();
        f.write_str(&lines.join(" and "))
    }
}

/// One role of a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GrantLine {
    /// `machine`, `viewer`, `operator` or `admin`.
    pub role: String,
    /// The services to which the role is limited; null if it holds for the whole fleet.
    pub services: Option<Vec<String>>,
}

impl fmt::Display for GrantLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.services {
            Some(services) => write!(f, "{} of {}", self.role, service_list(services)),
            None => f.write_str(&self.role),
        }
    }
}

/// Writes `` `cart`, `shop` `` for a message, and counts the rest of a long list.
#[must_use]
pub fn service_list<S: AsRef<str>>(services: &[S]) -> String {
    let named = services.iter().take(NAMED_SERVICES_MAX);
    let named: Vec<String> = named.map(|service| format!("`{:.63}`", service.as_ref())).collect();
    match services.len() - named.len() {
        0 => named.join(", "),
        rest => format!("{} ({rest} more)", named.join(", ")),
    }
}

/// The role that a route of the API needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// No credential.
    Public,
    /// The route changes nothing, and needs this role for the whole fleet.
    Read(Role),
    /// A change that needs this role for the whole fleet.
    Write(Role),
    /// A change that needs this role for the services that it affects.
    ServiceWrite(Role),
    /// A report about an instance: from the instance itself, or from an operator of the whole fleet.
    Instance,
}

impl Needs {
    /// The role without which a request does not reach the handler. `None` if it needs no credential.
    ///
    /// The role for a change depends on the request: a preview may need less, and break-glass needs more. So the handler
    /// checks it, and journals a refusal with the request's description and reason.
    #[must_use]
    pub fn least_role(self) -> Option<Role> {
        match self {
            Self::Public => None,
            Self::Read(role) => Some(role),
            Self::Write(_) | Self::ServiceWrite(_) => Some(Role::Viewer),
            Self::Instance => Some(Role::Machine),
        }
    }

    #[must_use]
    pub fn is_write(self) -> bool {
        matches!(self, Self::Write(_) | Self::ServiceWrite(_) | Self::Instance)
    }
}

/// Writes the sentence for the OpenAPI document.
impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Public => f.write_str("Needs no token."),
            Self::Read(Role::Viewer) => f.write_str("Needs the role viewer."),
            Self::Read(role) | Self::Write(role) => write!(f, "Needs the role {} for the whole fleet.", role.as_str()),
            Self::ServiceWrite(role) => write!(f, "Needs the role {} for the affected services.", role.as_str()),
            Self::Instance => {
                f.write_str("Needs the role operator for the whole fleet, or machine with the endpoint as its subject.")
            }
        }
    }
}

/// How a caller authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    /// A token that the server's token file lists.
    TokenFile,
    /// A client certificate that the server's token file lists.
    Certificate,
    /// A token from `tidegate token create`.
    StoredToken,
    /// An ID token of the fleet's identity provider.
    SignIn,
    /// A task of the server itself, such as the bundle poller.
    Internal,
}

impl AuthMethod {
    /// The name in the API, such as `sign_in`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TokenFile => "token_file",
            Self::Certificate => "certificate",
            Self::StoredToken => "stored_token",
            Self::SignIn => "sign_in",
            Self::Internal => "internal",
        }
    }
}

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The name that the audit log records. It also owns the caller's drains.
    pub subject: String,
    /// The accountable user: the creator of a stored token, and otherwise the subject.
    pub user: String,
    pub grants: Grants,
    pub method: AuthMethod,
    /// When the credential expires, if ever.
    pub until: Option<Wall>,
}

impl Principal {
    /// The caller that a line of the token file describes. Such a line is never limited to services.
    #[must_use]
    pub fn of_holder(holder: &Holder, method: AuthMethod) -> Self {
        Self {
            subject: holder.subject.clone(),
            user: holder.subject.clone(),
            grants: Grants::unlimited(holder.role),
            method,
            until: holder.until,
        }
    }
}

/// Whether two values of [`Principal::user`] may be one user. Identity providers do not all keep the case of a name,
/// and someone who signs in may have the same name in a token file. Use it only to restrict, never to grant.
#[must_use]
pub fn is_same_user(one: &str, other: &str) -> bool {
    let name = |user: &str| user.strip_prefix(SIGN_IN_PREFIX).unwrap_or(user).to_lowercase();
    name(one) == name(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_role_reads_everything_and_writes_only_its_services() {
        let grants = Grants::limited(Role::Admin, ["shop"]);
        assert!(grants.allows(Role::Viewer));
        assert!(!grants.allows(Role::Operator));
        assert!(grants.allows_service(Role::Operator, "shop"));
        assert!(!grants.allows_service(Role::Operator, "shop-2"));
    }

    #[test]
    fn empty_limit_grants_only_reading() {
        assert_eq!(Grants::limited(Role::Admin, Vec::<String>::new()), Grants::unlimited(Role::Viewer));
        assert!(!Grants::default().allows(Role::Machine));
    }

    #[test]
    fn union_does_not_combine_one_grants_role_with_anothers_services() {
        let grants = Grants::unlimited(Role::Viewer)
            .union(Grants::limited(Role::Admin, ["shop"]))
            .union(Grants::limited(Role::Operator, ["cart", "shop"]));
        assert!(!grants.allows(Role::Operator));
        assert!(!grants.allows_service(Role::Admin, "cart"));
        assert_eq!(grants.to_string(), "admin of `shop` and operator of `cart` and viewer");
        assert_eq!(grants.union(Grants::unlimited(Role::Operator)).to_string(), "admin of `shop` and operator");
    }

    #[test]
    fn grants_cover_only_what_they_allow() {
        let shop = Grants::limited(Role::Admin, ["shop"]);
        assert!(shop.covers(&Grants::limited(Role::Operator, ["shop"])));
        assert!(!shop.covers(&Grants::limited(Role::Operator, ["shop", "cart"])));
        assert!(!shop.covers(&Grants::unlimited(Role::Operator)));
        assert!(Grants::unlimited(Role::Admin).covers(&shop));
    }

    #[test]
    fn long_list_of_services_is_counted() {
        let services: Vec<String> = (0..12).map(|number| format!("s{number}")).collect();
        assert!(service_list(&services).ends_with("`s9` (2 more)"));
    }
}
