//! The results of one step on a user's way in: a DNS server, the host's records, a certificate or a backend.

/// A step has passed, has failed, or could not be tried. Probers send these numbers, and failures start at 100.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum EntryFinding {
    #[default]
    Unreported = 0,
    Passed = 1,
    Unsettled = 2,
    NotReached = 3,
    UnknownCa = 4,
    UnreadableCa = 5,
    NoSubjectNames = 6,
    UnknownPort = 7,
    RelaysTcp = 8,
    LeadsElsewhere = 9,
    NotFound = 10,
    Loopback = 11,
    DnsBlocked = 12,
    MayBeFlattened = 13,
    WrongName = 100,
    Expired = 101,
    Untrusted = 102,
    Handshake = 103,
    PortClosed = 104,
    NoBackend = 105,
    RequestsFail = 106,
    NoAnswer = 107,
    WrongAnswer = 108,
    NotDelegated = 109,
    BypassesName = 110,
    Unresolved = 111,
}

impl EntryFinding {
    const ALL: [Self; 26] = [
        Self::Unreported,
        Self::Passed,
        Self::Unsettled,
        Self::NotReached,
        Self::UnknownCa,
        Self::UnreadableCa,
        Self::NoSubjectNames,
        Self::UnknownPort,
        Self::RelaysTcp,
        Self::LeadsElsewhere,
        Self::NotFound,
        Self::Loopback,
        Self::DnsBlocked,
        Self::MayBeFlattened,
        Self::WrongName,
        Self::Expired,
        Self::Untrusted,
        Self::Handshake,
        Self::PortClosed,
        Self::NoBackend,
        Self::RequestsFail,
        Self::NoAnswer,
        Self::WrongAnswer,
        Self::NotDelegated,
        Self::BypassesName,
        Self::Unresolved,
    ];

    /// A number from a newer release counts as no report.
    #[must_use]
    pub fn from_code(code: u32) -> Self {
        Self::ALL.into_iter().find(|finding| *finding as u32 == code).unwrap_or_default()
    }

    #[must_use]
    pub fn is_failure(self) -> bool {
        self >= Self::WrongName
    }

    #[must_use]
    pub fn is_certificate_failure(self) -> bool {
        matches!(self, Self::WrongName | Self::Expired | Self::Untrusted | Self::Handshake)
    }

    /// Whether an edge's listener works in every respect that can be tried.
    #[must_use]
    pub fn accepts_users(self) -> bool {
        matches!(
            self,
            Self::Passed
                | Self::UnknownCa
                | Self::UnreadableCa
                | Self::NoSubjectNames
                | Self::RelaysTcp
                | Self::LeadsElsewhere
        )
    }

    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Unreported => "no prober has reported on it",
            Self::Passed => "it works",
            Self::Unsettled => "the probes have no steady majority on it",
            Self::NotReached => "probers have not reached it",
            Self::UnknownCa => "its certificate covers the host, but probers do not trust its issuer",
            Self::UnreadableCa => "the CA file is missing on probers, or has no PEM certificate",
            Self::NoSubjectNames => "its certificate lists no host names",
            Self::UnknownPort => "the port that users connect to is not known",
            Self::RelaysTcp => "it relays TCP, so a probe of its port would reach a backend",
            Self::LeadsElsewhere => "the host leads to an address that is no declared edge",
            Self::NotFound => "the probers' resolvers give no address for it",
            Self::Loopback => "the edges are on loopback, so probers send no DNS query to another machine",
            Self::DnsBlocked => "probers get no answer from any of the zone's servers",
            Self::MayBeFlattened => "the host leads straight to an edge, and may not follow a failover",
            Self::WrongName => "its certificate does not cover the host",
            Self::Expired => "its certificate has expired, or is not valid yet",
            Self::Untrusted => "its certificate does not chain to a trusted CA",
            Self::Handshake => "its TLS handshake for the host fails",
            Self::PortClosed => "it accepts no connection on the users' port",
            Self::NoBackend => "its proxies reach no backend",
            Self::RequestsFail => "nearly all its requests fail at backends that serve another edge's",
            Self::NoAnswer => "it does not answer at its public address",
            Self::WrongAnswer => "its public address does not answer with an edge",
            Self::NotDelegated => "the parent zone does not delegate to its address",
            Self::BypassesName => "the host leads straight to an edge, so it would not follow a failover",
            Self::Unresolved => "the host does not resolve",
        }
    }

    /// How to repair the step, or to let probers verify it.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Unreported => "check that probers run",
            Self::Passed => "",
            Self::Unsettled => "check that two probers run, and that firewalls treat them alike",
            Self::NotReached => {
                "let them connect to it, or set the DnsName's `probe.port` to the port that users connect to"
            }
            Self::UnknownCa => "set the DnsName's `probe.caFile`, or add the missing intermediate certificate",
            Self::UnreadableCa => "put the DnsName's `probe.caFile` on every prober",
            Self::NoSubjectNames => "issue one with the host as a subject alternative name",
            Self::UnknownPort => "set the DnsName's `probe.port`",
            Self::RelaysTcp => "try it with a drill",
            Self::LeadsElsewhere => {
                "behind a CDN, set the DnsName's `probe.host` to the origin's name; with split DNS, \
                 set `probe.resolver`"
            }
            Self::NotFound => {
                "create the records that `tidegate dns records` prints; with split DNS, set the \
                 DnsName's `probe.resolver`"
            }
            Self::Loopback => "set the DnsName's `probe.resolver`",
            Self::DnsBlocked => "let them send to UDP port 53",
            Self::WrongName => "install one that does; behind a CDN, set the DnsName's `probe.host`",
            Self::Expired => "replace its file",
            Self::Untrusted => {
                "install one with its intermediate certificates, or add its CA to the DnsName's `probe.caFile`"
            }
            Self::Handshake => "check the listener's certificates and any load balancer in front",
            Self::PortClosed => "check its firewall and its load balancer",
            Self::NoBackend => "check the firewalls, routes and TLS files between the group's proxies and the backends",
            Self::RequestsFail => "check the path from the group's proxies to the backends, and their access logs",
            Self::NoAnswer => "open UDP port 53, and check its `--listen` and its address in the DnsZone",
            Self::WrongAnswer => "check what listens on port 53 there",
            Self::NotDelegated => "create the records that `tidegate dns records` prints",
            Self::BypassesName | Self::MayBeFlattened => {
                "replace its records with a CNAME to the name; if your provider flattens that, set \
                 the DnsName's `probe.host` to the name"
            }
            Self::Unresolved => "create the records that `tidegate dns records` prints, and run `tidegate check`",
        }
    }
}
