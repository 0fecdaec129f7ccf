//! Maps a certificate's SPIFFE id to a Tidegate role and name.
//!
//! Defines Tidegate's id format and the mapping of ids from another PKI. Authorisation happens at each call site,
//! through [`expect`].

use std::fmt;
use std::str::FromStr;

/// The first path segment of our ids, so that a trust domain can hold other workloads too.
const PRODUCT_SEGMENT: &str = "tidegate";
/// The id prefix (SPIFFE-ID standard, section 2).
const SCHEME: &str = "spiffe://";

/// A role, name or mapping is invalid, or a peer has the wrong identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RoleError(String);

/// The role of a Tidegate component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ComponentRole {
    /// `xds-server`.
    Server,
    /// `health-prober`.
    Prober,
    /// An Envoy or an `edge-proxy` of one client group.
    Edge,
    /// An operator or program that uses `tidegate`.
    Operator,
    /// The agent beside a PostgreSQL member of a replicated database; named `DATABASE.MEMBER`.
    Agent,
    /// The `cluster-agent` of a Kubernetes cluster; named as the cluster is.
    Cluster,
    /// A `dns-server`; named as in the `servers` of its zones.
    Dns,
}

impl ComponentRole {
    pub const ALL: [Self; 7] =
        [Self::Server, Self::Prober, Self::Edge, Self::Operator, Self::Agent, Self::Cluster, Self::Dns];

    /// The role's name in an id.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Prober => "prober",
            Self::Edge => "edge",
            Self::Operator => "operator",
            Self::Agent => "agent",
            Self::Cluster => "cluster",
            Self::Dns => "dns",
        }
    }

    /// Whether callers connect to this role and verify its host name, so that its certificate needs host names. A
    /// cluster's agent also accepts connections, as a witness of volume leases. It does not count here, because its
    /// callers check the cluster's name instead.
    #[must_use]
    pub fn accepts_connections(self) -> bool {
        matches!(self, Self::Server | Self::Agent)
    }

    /// The command that issues a certificate for this role, for hints.
    pub(crate) fn issued_by(self) -> &'static str {
        match self {
            Self::Server => "`tidegate pki issue server NAME --san HOST`",
            Self::Prober => "`tidegate pki issue prober NAME`",
            Self::Edge => "`tidegate pki issue edge GROUP`",
            Self::Operator => "`tidegate pki issue operator NAME`",
            Self::Agent => "`tidegate pki issue agent DATABASE.MEMBER --san HOST`",
            Self::Cluster => "`tidegate pki issue cluster NAME`",
            Self::Dns => "`tidegate pki issue dns NAME`",
        }
    }
}

impl fmt::Display for ComponentRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ComponentRole {
    type Err = RoleError;
    fn from_str(text: &str) -> Result<Self, RoleError> {
        let known = Self::ALL.into_iter().find(|role| role.as_str() == text);
        known.ok_or_else(|| {
            RoleError(format!("`{text}` is not a role: write server, prober, edge, operator, agent, cluster or dns"))
        })
    }
}

/// A component's role and name, written `edge/edge-de`. An edge's name is that of its client group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ComponentId {
    pub role: ComponentRole,
    pub name: String,
}

impl fmt::Display for ComponentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

impl ComponentId {
    /// Validates that `name` can appear in an id: 1 to 63 letters, digits, `-`, `_`, `.`.
    pub fn new(role: ComponentRole, name: &str) -> Result<Self, RoleError> {
        if !is_path_segment(name) || name.len() > 63 {
            return Err(RoleError(format!(
                "`{name}` is not a valid certificate name: use 1 to 63 letters, digits, `-`, `_`, `.`"
            )));
        }
        Ok(Self { role, name: name.to_owned() })
    }

    /// `spiffe://DOMAIN/tidegate/edge/edge-de`.
    #[must_use]
    pub fn id(&self, domain: &str) -> String {
        format!("{SCHEME}{domain}/{PRODUCT_SEGMENT}/{self}")
    }
}

/// Whether `text` is a valid path segment of an id.
fn is_path_segment(text: &str) -> bool {
    let is_only_dots = text.bytes().all(|b| b == b'.');
    !is_only_dots && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// Whether `text` can be the trust domain of ids.
#[must_use]
pub fn is_domain(text: &str) -> bool {
    let good = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_.".contains(&b);
    (1..=255).contains(&text.len()) && text.bytes().all(good)
}

/// The trust domain of an id.
pub(crate) fn domain_of(id: &str) -> Option<&str> {
    id.strip_prefix(SCHEME)?.split('/').next().filter(|domain| is_domain(domain))
}

/// Maps ids of another PKI to a role: `ROLE[/NAME]=ID`. A trailing `*` in the id matches any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleMapping {
    role: ComponentRole,
    name: Option<String>,
    id: String,
    is_prefix: bool,
}

impl FromStr for RoleMapping {
    type Err = RoleError;
    fn from_str(text: &str) -> Result<Self, RoleError> {
        let form = "write ROLE[/NAME]=ID, as in prober=spiffe://corp.example/ns/probers/sa/*";
        let (component, id) = text.split_once('=').ok_or_else(|| RoleError(format!("`{text}` has no `=`: {form}")))?;
        let (role, name) = component.split_once('/').map_or((component, None), |(role, name)| (role, Some(name)));
        let role = role.parse()?;
        if let Some(name) = name {
            // Only validates the name.
            ComponentId::new(role, name)?;
        }
        let (id, is_prefix) = id.strip_suffix('*').map_or((id, false), |id| (id, true));
        // Without a complete trust domain, a pattern would match everybody.
        if domain_of(id).is_none() || !id[SCHEME.len()..].contains('/') {
            return Err(RoleError(format!("`{id}` is not a SPIFFE id with a trust domain and a path: {form}")));
        }
        Ok(Self { role, name: name.map(str::to_owned), id: id.to_owned(), is_prefix })
    }
}

impl fmt::Display for RoleMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.as_ref().map_or_else(String::new, |name| format!("/{name}"));
        write!(f, "{}{name}={}{}", self.role, self.id, if self.is_prefix { "*" } else { "" })
    }
}

impl RoleMapping {
    /// Returns the identity for `id` if this mapping matches. Without an explicit name, the name is the text matched by
    /// `*`, or else the last path segment.
    fn of(&self, id: &str) -> Option<ComponentId> {
        let rest = id.strip_prefix(self.id.as_str())?;
        // A `*` must match some text, and without one the whole id must be equal.
        let is_match = if self.is_prefix { !rest.is_empty() } else { rest.is_empty() };
        if !is_match {
            return None;
        }
        let last_segment = id.rsplit('/').next().unwrap_or_default();
        let default_name = if self.is_prefix { rest } else { last_segment };
        let name = self.name.clone().unwrap_or_else(|| default_name.to_owned());
        Some(ComponentId { role: self.role, name })
    }
}

/// The rules for mapping ids to roles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    /// Our trust domain. `None` accepts any, for a client without its own certificate.
    pub(crate) domain: Option<String>,
    pub(crate) mapped: Vec<RoleMapping>,
}

impl Roles {
    /// Returns the role and name for this id.
    pub(crate) fn of(&self, id: &str) -> Option<ComponentId> {
        if let Some(component) = self.mapped.iter().find_map(|mapped| mapped.of(id)) {
            return Some(component);
        }
        let domain = domain_of(id)?;
        if self.domain.as_deref().is_some_and(|ours| ours != domain) {
            return None;
        }
        // The path is `tidegate/ROLE/NAME`.
        let path = id[SCHEME.len() + domain.len()..].strip_prefix('/')?;
        let (product, component) = path.split_once('/')?;
        if product != PRODUCT_SEGMENT {
            return None;
        }
        let (role, name) = component.split_once('/')?;
        ComponentId::new(role.parse().ok()?, name).ok()
    }

    /// Server id patterns for Envoy: (text, whether it is a prefix).
    pub(crate) fn servers(&self) -> Vec<(String, bool)> {
        let mut patterns = Vec::new();
        if let Some(domain) = &self.domain {
            // Any server of our own trust domain, whatever its name.
            let is_prefix = true;
            patterns.push((format!("{SCHEME}{domain}/{PRODUCT_SEGMENT}/{}/", ComponentRole::Server), is_prefix));
        }
        let mapped = self.mapped.iter().filter(|mapping| mapping.role == ComponentRole::Server);
        patterns.extend(mapped.map(|mapping| (mapping.id.clone(), mapping.is_prefix)));
        patterns
    }
}

/// Checks that a peer has `role`, and `name` if given. `proven` is its certificate's identity, formatted as a
/// [`ComponentId`]. `None` means an allowed plaintext peer, whose own claim is trusted. An error is a message for the
/// peer.
pub fn expect(proven: Option<&str>, role: ComponentRole, name: Option<&str>) -> Result<(), RoleError> {
    let Some(component) = proven else { return Ok(()) };
    let (peer_role, peer_name) = component.split_once('/').unwrap_or((component, ""));
    if peer_role == role.as_str() && name.is_none_or(|name| name == peer_name) {
        return Ok(());
    }
    let article =
        if matches!(role, ComponentRole::Edge | ComponentRole::Operator | ComponentRole::Agent) { "an" } else { "a" };
    let wanted = name.map_or_else(|| format!("{article} {role}"), |name| format!("`{role}/{name}`"));
    let hint = role.issued_by();
    Err(RoleError(format!(
        "the certificate is of `{component}`, but only {wanted} is allowed here: {hint} issues such a certificate"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roles(mapped: &[&str]) -> Roles {
        let mapped = mapped.iter().map(|text| text.parse().unwrap()).collect();
        Roles { domain: Some("tidegate.internal".to_owned()), mapped }
    }

    #[test]
    fn our_ids_map_to_a_role() {
        for role in ComponentRole::ALL {
            let component = ComponentId::new(role, "a-1").unwrap();
            assert_eq!(roles(&[]).of(&component.id("tidegate.internal")), Some(component.clone()));
            assert_eq!(roles(&[]).of(&component.id("elsewhere.example")), None, "another trust domain");
            assert_eq!(Roles::default().of(&component.id("elsewhere.example")), Some(component));
        }
        for foreign_id in [
            "spiffe://tidegate.internal/tidegate/edge",
            "spiffe://tidegate.internal/tidegate/edge/",
            "spiffe://tidegate.internal/tidegate/edge/a/b",
            "spiffe://tidegate.internal/tidegate/edge/..",
            "spiffe://tidegate.internal/tidegate/king/a",
            "spiffe://tidegate.internal/tidegatex/edge/a",
            "spiffe://tidegate.internal/other/edge/a",
            "spiffe://tidegate.internal.evil.example/tidegate/edge/a",
            "https://tidegate.internal/tidegate/edge/a",
            "",
        ] {
            assert_eq!(roles(&[]).of(foreign_id), None, "{foreign_id}");
        }
    }

    #[test]
    fn foreign_ids_follow_the_role_mappings() {
        let roles = roles(&[
            "server=spiffe://corp.example/ns/tidegate/sa/control",
            "prober=spiffe://corp.example/ns/probers/sa/*",
            "edge/edge-de=spiffe://corp.example/ns/berlin/*",
        ]);
        for (id, component) in [
            ("spiffe://corp.example/ns/tidegate/sa/control", Some("server/control")),
            ("spiffe://corp.example/ns/tidegate/sa/control-2", None),
            ("spiffe://corp.example/ns/probers/sa/aws-1", Some("prober/aws-1")),
            ("spiffe://corp.example/ns/probers/sa/", None),
            ("spiffe://corp.example/ns/berlin/sa/envoy", Some("edge/edge-de")),
            ("spiffe://corp.example/ns/paris/sa/envoy", None),
            ("spiffe://tidegate.internal/tidegate/edge/edge-fr", Some("edge/edge-fr")),
        ] {
            assert_eq!(roles.of(id).map(|w| w.to_string()).as_deref(), component, "{id}");
        }
        assert_eq!(roles.servers().len(), 2);
    }

    #[test]
    fn invalid_mapping_is_rejected_with_its_syntax() {
        for (text, fragment) in [
            ("server", "has no `=`"),
            ("king=spiffe://a/b", "`king` is not a role"),
            ("edge/a b=spiffe://a/b", "not a valid certificate name"),
            ("edge=spiffe://*", "not a SPIFFE id"),
            ("edge=spiffe://corp.example*", "not a SPIFFE id"),
            ("edge=*", "not a SPIFFE id"),
            ("edge=https://corp.example/a", "not a SPIFFE id"),
        ] {
            let error = text.parse::<RoleMapping>().unwrap_err().to_string();
            assert!(error.contains(fragment), "{text}: {error}");
        }
        let text = "prober=spiffe://corp.example/ns/probers/sa/*";
        assert_eq!(text.parse::<RoleMapping>().unwrap().to_string(), text);
    }

    #[test]
    fn peer_with_another_identity_is_rejected() {
        assert_eq!(
            expect(None, ComponentRole::Edge, Some("edge-de")),
            Ok(()),
            "a plaintext peer has no proven identity"
        );
        assert_eq!(expect(Some("edge/edge-de"), ComponentRole::Edge, Some("edge-de")), Ok(()));
        assert_eq!(expect(Some("server/s-1"), ComponentRole::Server, None), Ok(()));
        for (proven, role, name) in [
            ("prober/edge-de", ComponentRole::Edge, Some("edge-de")),
            ("edge/edge-fr", ComponentRole::Edge, Some("edge-de")),
            ("edge/edge-de", ComponentRole::Server, None),
            ("", ComponentRole::Server, None),
        ] {
            let message = expect(Some(proven), role, name).unwrap_err().to_string();
            assert!(message.contains(&format!("of `{proven}`")) && message.contains(role.issued_by()), "{message}");
        }
    }
}
