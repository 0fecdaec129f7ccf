//! One thing to be probed, and the kinds of probe that it can get.

use std::net::SocketAddr;
use tidegate_domain::HealthCheck;
use tidegate_proto::v1;

/// The host of a target whose addresses are discovered. It is never looked up.
pub(crate) const DISCOVERED_HOST: &str = "discovered.invalid";

/// Starts the name of an edge's target. No endpoint has a slash in its name.
pub(crate) const EDGE_PREFIX: &str = "edge/";

/// One endpoint, provider API or address of an edge to be probed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub endpoint: String,
    /// IP address or host name.
    pub host: String,
    /// TCP port, not 0.
    pub port: u16,
    /// The check, within the bounds of [`HealthCheck`].
    pub check: HealthCheck,
    /// Whether this vantage probes it.
    pub assigned: bool,
    /// For discovered pods: the addresses over which probes rotate, instead of `host` and `port`.
    pub sample: Vec<SocketAddr>,
    /// If `None`, a probe with TLS accepts any certificate.
    pub tls: Option<v1::VerifiedTls>,
}

impl Target {
    /// Whether it is an address of an edge.
    #[must_use]
    pub fn is_edge(&self) -> bool {
        self.endpoint.starts_with(EDGE_PREFIX)
    }

    /// Where a probe of this kind goes, if requests go to `serving`.
    #[must_use]
    pub fn probed_address(&self, kind: ProbeKind, serving: SocketAddr) -> SocketAddr {
        match (kind, self.check.options.port) {
            (ProbeKind::Health, Some(port)) => SocketAddr::new(serving.ip(), port),
            (ProbeKind::Health, None) | (ProbeKind::UserPath, _) => serving,
        }
    }
}

/// The kind of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    /// The target's health check.
    Health,
    /// A request like a real user's: [`HealthCheck::user_path`].
    UserPath,
}

impl ProbeKind {
    /// The name used in logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Health => "health check",
            Self::UserPath => "user path",
        }
    }
}
