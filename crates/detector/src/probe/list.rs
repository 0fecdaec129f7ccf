//! Validates the target list received from a server. A list in another format or with any value out of range is
//! rejected entirely.

use crate::gossip::GossipAddress;
use crate::probe::sweep_list::{SweepList, SweptEndpoint, SweptGroup};
use crate::probe::target::Target;
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::{CheckKind, CheckOptions, Header, HealthCheck, Millis, Probing, Revision, UserPath};
use tidegate_proto::v1;

/// Maximum targets in one report.
const TARGETS_MAX: usize = HealthCheck::TARGETS_MAX;
/// The largest encoded list that a prober accepts. It holds [`Probing::ENDPOINTS_MAX`] endpoints with the longest names
/// and host names.
pub const LIST_BYTES_MAX: usize = 64 << 20;
/// The format of a list without a sweep.
pub(crate) const FORMAT: u32 = 1;
/// The format of a list with one. Its targets are only a sample of the fleet.
pub(crate) const FORMAT_WITH_SWEEP: u32 = 2;

/// A validated target list. A target's position is its index in reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeList {
    /// Revision of the fleet configuration that the list was built from.
    pub revision: Revision,
    /// In index order, including targets assigned to other vantages.
    pub targets: Vec<Target>,
    /// Hosts outside the fleet, used to check the vantage's own connectivity.
    pub references: Vec<Reference>,
    /// Gossip addresses of the fleet's members.
    pub peers: Vec<GossipAddress>,
    /// This prober's share of the endpoints that are not among `targets`. Only a large fleet has one.
    pub sweep: Option<Arc<SweepList>>,
}

impl ProbeList {
    /// Validates a list that may repeat the `current` one's revision. A revision decides the sweep, so the current sweep
    /// is shared then, and the list need not have one of its own.
    pub fn after(current: Option<&Self>, wire: &v1::TargetList) -> Result<Self, ListError> {
        let is_repeat = |current: &&Self| wire.format == FORMAT_WITH_SWEEP && wire.revision == current.revision.0;
        let known = current.filter(is_repeat).and_then(|current| current.sweep.clone());
        let sweep = match (wire.format, &wire.sweep) {
            _ if known.is_some() => known,
            (FORMAT, None) => None,
            (FORMAT_WITH_SWEEP, Some(wire)) => Some(Arc::new(sweep_list(wire)?)),
            (FORMAT | FORMAT_WITH_SWEEP, _) => return Err(ListError::SweepAndFormat(wire.format)),
            (other, _) => return Err(ListError::Format(other)),
        };
        if wire.targets.len() > TARGETS_MAX {
            return Err(ListError::TooMany(wire.targets.len()));
        }
        let revision = wire.revision.as_slice().try_into();
        let revision = Revision(revision.map_err(|_| ListError::Revision(wire.revision.len()))?);
        let targets = wire.targets.iter().map(target).collect::<Result<_, _>>()?;
        let references = wire.references.iter().map(reference).collect::<Result<_, _>>()?;
        let peers = wire.peers.iter().filter_map(|peer| peer.parse().ok()).collect();
        Ok(Self { revision, targets, references, peers, sweep })
    }

    /// The probes per second that the assigned `targets` take, rounded up.
    pub(crate) fn full_rate(&self) -> u32 {
        let mut per_thousand_seconds = 0_u64;
        for target in self.targets.iter().filter(|target| target.assigned) {
            let user_path = target.check.user_path.as_ref().map(|user| user.interval);
            for interval in std::iter::once(target.check.interval).chain(user_path) {
                per_thousand_seconds += 1_000_000 / interval.0.max(1);
            }
        }
        u32::try_from(per_thousand_seconds.div_ceil(1_000)).unwrap_or(u32::MAX)
    }

    /// Whether this list has sampled addresses ([`Target::sample`]), and `other` differs at most in those.
    #[must_use]
    pub fn is_resampled(&self, other: &Self) -> bool {
        let without_samples = |list: &Self| {
            let targets = list.targets.iter().map(|target| Target { sample: Vec::new(), ..target.clone() });
            Self { targets: targets.collect(), ..list.clone() }
        };
        self.targets.iter().any(|target| !target.sample.is_empty()) && without_samples(self) == without_samples(other)
    }
}

/// A host outside the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// IP address or host name.
    pub host: String,
    pub port: u16,
    /// Two references count as independent when these differ.
    pub network: String,
}

/// Reason a list was rejected. The current list stays in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// Another version of the message.
    #[error("the list has format {0}, this program reads 1 and 2")]
    Format(u32),
    #[error("the list has format {0}, but format 2 must have a sweep and format 1 must not")]
    SweepAndFormat(u32),
    #[error("the list's sweep is invalid: {0}")]
    Sweep(&'static str),
    #[error("the list's revision has {0} bytes instead of 32")]
    Revision(usize),
    #[error("the list has {0} targets, over the limit of {TARGETS_MAX}")]
    TooMany(usize),
    /// The target's name and the problem.
    #[error("target `{0}`: {1}")]
    Target(String, &'static str),
    /// The reference's name and address.
    #[error("reference `{0}`: `{1}` is not `host:port`")]
    Reference(String, String),
}

impl TryFrom<&v1::TargetList> for ProbeList {
    type Error = ListError;
    /// Validates the whole list. Peers that are not `host:port` are skipped; see [`skipped_peers`].
    fn try_from(wire: &v1::TargetList) -> Result<Self, ListError> {
        Self::after(None, wire)
    }
}

/// The peers in `wire` that [`ProbeList`] skips because they are not `host:port`, for logging.
pub fn skipped_peers(wire: &v1::TargetList) -> impl Iterator<Item = &str> {
    wire.peers.iter().map(String::as_str).filter(|peer| peer.parse::<GossipAddress>().is_err())
}

fn target(wire: &v1::Target) -> Result<Target, ListError> {
    let bad = |why| ListError::Target(wire.endpoint.clone(), why);
    let check = health_check(wire.check.as_ref()).map_err(bad)?;
    let port = checked_port(&wire.host, wire.port).map_err(bad)?;
    let sample: Result<Vec<SocketAddr>, _> = wire.sample.iter().map(|address| address.parse()).collect();
    Ok(Target {
        endpoint: wire.endpoint.clone(),
        host: wire.host.clone(),
        tls: wire.tls.clone(),
        port,
        check,
        assigned: wire.assigned,
        sample: sample.map_err(|_| bad("a sampled address is not `ip:port`"))?,
    })
}

fn sweep_list(wire: &v1::Sweep) -> Result<SweepList, ListError> {
    if wire.budget == 0 {
        return Err(ListError::Sweep("its budget is 0"));
    }
    let mut groups = Vec::with_capacity(wire.groups.len());
    let mut endpoints = Vec::with_capacity(wire.groups.iter().map(|group| group.names.len()).sum());
    for (number, group) in (0_u32..).zip(&wire.groups) {
        let count = group.endpoints.len();
        if [group.names.len(), group.hosts.len(), group.ports.len()] != [count; 3] {
            return Err(ListError::Sweep("the lists of a group differ in length"));
        }
        let check = health_check(group.check.as_ref()).map_err(ListError::Sweep)?;
        groups.push(SweptGroup::new(check, group.tls.clone()));
        for (at, name) in group.names.iter().enumerate() {
            let bad = |why| ListError::Target(name.clone(), why);
            let index = group.endpoints[at];
            if index as usize >= Probing::ENDPOINTS_MAX {
                return Err(bad("its index is beyond the largest fleet"));
            }
            let port = checked_port(&group.hosts[at], group.ports[at]).map_err(bad)?;
            endpoints.push(SweptEndpoint::new(index, number, name, &group.hosts[at], port));
        }
    }
    SweepList::new(wire.budget, wire.servers.clone(), groups, endpoints)
        .map_err(|name| ListError::Target(name, "it is in the sweep twice"))
}

/// Validates an address and returns its port.
fn checked_port(host: &str, port: u32) -> Result<u16, &'static str> {
    let port = u16::try_from(port).ok().filter(|port| *port != 0).ok_or("bad port")?;
    if host.is_empty() || !HealthCheck::is_sendable(host) {
        return Err("the host must not be empty or contain spaces or control characters");
    }
    Ok(port)
}

fn health_check(wire: Option<&v1::Check>) -> Result<HealthCheck, &'static str> {
    let check = wire.ok_or("no check")?;
    let kind = match check.kind.as_ref().ok_or("unknown kind of check")? {
        v1::check::Kind::Tcp(v1::TcpCheck {}) => CheckKind::Tcp,
        v1::check::Kind::Http(request) => {
            let HttpRequest { path, tls, host } = http(request)?;
            CheckKind::Http { path, tls, host }
        }
        v1::check::Kind::Grpc(v1::GrpcCheck { service, tls, host }) => {
            if !HealthCheck::is_sendable(service) || !HealthCheck::is_sendable(host) {
                return Err("gRPC service and host must not contain spaces or control characters");
            }
            let host = Some(host.clone()).filter(|host| !host.is_empty());
            CheckKind::Grpc { service: service.clone(), tls: *tls, host }
        }
    };
    let (interval, timeout) = times(check.interval_ms, check.timeout_ms)?;
    let user_path = check.user_path.as_ref().map(user_path).transpose()?;
    let streak = |n: u32| u8::try_from(n.max(1)).map_err(|_| "streaks must lie between 1 and 255");
    Ok(HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: streak(check.unhealthy_after)?,
        healthy_after: streak(check.healthy_after)?,
        user_path,
        options: check.options.as_ref().map(options).transpose()?.unwrap_or_default(),
    })
}

fn options(wire: &v1::CheckOptions) -> Result<CheckOptions, &'static str> {
    let port = |port: u32| u16::try_from(port).ok().filter(|port| *port != 0).ok_or("the check has a bad port");
    let status = |status: &u32| {
        let status = u16::try_from(*status).ok().filter(|status| CheckOptions::STATUSES.contains(status));
        status.ok_or("expected statuses must lie between 200 and 599")
    };
    if wire.headers.len() > CheckOptions::HEADERS_MAX {
        return Err("the check has too many headers");
    }
    let mut headers = Vec::new();
    for v1::CheckHeader { name, value } in &wire.headers {
        let is_repeated = headers.iter().any(|earlier: &Header| earlier.name == *name);
        if is_repeated || !CheckOptions::is_header_name(name) || !UserPath::is_header_value(value) {
            return Err("a header of the check is not allowed in probes");
        }
        headers.push(Header { name: name.clone(), value: value.clone() });
    }
    Ok(CheckOptions {
        port: wire.port.map(port).transpose()?,
        headers,
        expected_statuses: wire.expected_statuses.iter().map(status).collect::<Result<_, _>>()?,
    })
}

/// The validated fields of an HTTP check.
struct HttpRequest {
    path: String,
    tls: bool,
    /// The host to send, if the check names one.
    host: Option<String>,
}

fn http(check: &v1::HttpCheck) -> Result<HttpRequest, &'static str> {
    let v1::HttpCheck { path, tls, host } = check;
    if !path.starts_with('/') || !HealthCheck::is_sendable(path) || !HealthCheck::is_sendable(host) {
        return Err("path must start with `/`; path and host must not contain spaces or control characters");
    }
    Ok(HttpRequest { path: path.clone(), tls: *tls, host: Some(host.clone()).filter(|host| !host.is_empty()) })
}

fn times(interval_ms: u32, timeout_ms: u32) -> Result<(Millis, Millis), &'static str> {
    let interval = Millis(u64::from(interval_ms));
    let timeout = Millis(u64::from(timeout_ms));
    if !(HealthCheck::INTERVAL_MIN..=HealthCheck::INTERVAL_MAX).contains(&interval) {
        return Err("interval must lie between 50 ms and 10 min");
    }
    if !(HealthCheck::TIMEOUT_MIN..=HealthCheck::TIMEOUT_MAX).contains(&timeout) {
        return Err("timeout must lie between 10 ms and 60 s");
    }
    Ok((interval, timeout))
}

fn user_path(wire: &v1::UserPath) -> Result<UserPath, &'static str> {
    let check = wire.http.as_ref().ok_or("a user path without a path")?;
    let HttpRequest { path, tls, host } = http(check)?;
    let name = &wire.header_name;
    let value = &wire.header_value;
    let is_absent = name.is_empty() && value.is_empty();
    let is_sendable = UserPath::is_header_name(name) && UserPath::is_header_value(value);
    let header = if is_absent {
        None
    } else if is_sendable {
        Some((name.clone(), value.clone()))
    } else {
        return Err("the user path's header is not allowed in probes");
    };
    let (interval, timeout) = times(wire.interval_ms, wire.timeout_ms)?;
    Ok(UserPath { path, tls, host, header, interval, timeout })
}

fn reference(wire: &v1::ReferenceHost) -> Result<Reference, ListError> {
    let bad = || ListError::Reference(wire.name.clone(), wire.address.clone());
    let (host, port) = wire.address.rsplit_once(':').ok_or_else(bad)?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    if host.is_empty() {
        return Err(bad());
    }
    Ok(Reference { host, port: port.parse().map_err(|_| bad())?, network: wire.network.clone() })
}
