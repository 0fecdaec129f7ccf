//! The defaults of a service's connection settings, and the addresses that its endpoints may have.

use crate::upstream::{UpstreamProtocol, VerifiedTls};
use crate::{CheckKind, ClassIx, Fleet, Millis, Region, RegionIx, Service};
use std::collections::BTreeSet;
use std::net::IpAddr;

impl Service {
    /// The configured protocol. Without one, a gRPC health check implies HTTP/2.
    #[must_use]
    pub fn upstream_protocol(&self) -> UpstreamProtocol {
        self.upstream.protocol.unwrap_or(match self.check.kind {
            CheckKind::Grpc { .. } => UpstreamProtocol::Http2,
            CheckKind::Tcp | CheckKind::Http { .. } => UpstreamProtocol::Http1,
        })
    }

    /// Whether proxies use TLS towards the endpoints. Without a setting, a health check with TLS implies it.
    #[must_use]
    pub fn uses_upstream_tls(&self) -> bool {
        let implied = matches!(self.check.kind, CheckKind::Http { tls: true, .. } | CheckKind::Grpc { tls: true, .. });
        self.upstream.tls.as_ref().map_or(implied, |tls| !tls.disabled)
    }

    /// How long a proxy keeps an unused connection to an endpoint.
    ///
    /// An HTTP/1.1 request fails if the server closes the connection just as it is sent, so the default is below the
    /// keep-alive time of common servers (gunicorn 2 s, Node.js and Apache 5 s). An HTTP/2 server announces its close.
    #[must_use]
    pub fn upstream_idle_timeout(&self) -> Millis {
        self.upstream.idle_timeout.unwrap_or(match self.upstream_protocol() {
            UpstreamProtocol::Http1 => Millis(1_500),
            UpstreamProtocol::Http2 => Millis(60_000),
        })
    }
}

impl Region {
    /// Whether `address` is in one of the region's declared ranges.
    #[must_use]
    pub fn declares(&self, address: IpAddr) -> bool {
        self.address_ranges.iter().any(|range| range.contains(&address.to_canonical()))
    }
}

impl Fleet {
    /// The TLS settings towards the endpoints of `class`, or `None` for plain text.
    ///
    /// Without a configured name, an endpoint may present one of the service's domains, or the host of any endpoint that
    /// the class permits.
    #[must_use]
    pub fn upstream_tls(&self, class: ClassIx) -> Option<VerifiedTls> {
        let index = self.classes[class.at()].service;
        let service = &self.services[index.at()];
        if !service.uses_upstream_tls() {
            return None;
        }
        let stated = service.upstream.tls.clone().unwrap_or_default();
        let probe_host = match &service.check.kind {
            CheckKind::Http { host, .. } | CheckKind::Grpc { host, .. } => host.as_ref(),
            CheckKind::Tcp => None,
        };
        let hostname = stated.hostname.or_else(|| probe_host.map(|host| host.to_ascii_lowercase()));
        let mut names = stated.subject_alt_names;
        if names.is_empty() {
            names.extend(hostname.clone());
        }
        if names.is_empty() {
            let listed = self.endpoints_of(index).filter(|e| !e.is_discovered());
            let hosts = listed.filter(|e| self.permits(class, e.region)).map(|e| e.host.to_ascii_lowercase());
            let domains = service.domains.iter().filter(|domain| !domain.contains('*')).cloned();
            names.extend(hosts.chain(domains).collect::<BTreeSet<_>>());
        }
        Some(VerifiedTls {
            ca_file: stated.ca_file.unwrap_or_else(|| VerifiedTls::SYSTEM_CA_FILE.to_owned()),
            sni: hostname.filter(|name| name.parse::<IpAddr>().is_err()),
            names,
            client_certificate: stated.client_certificate,
        })
    }

    /// Explains why the declared address ranges rule out `address` for an endpoint of `region`. The text continues a
    /// sentence that starts with the address.
    #[must_use]
    pub fn range_violation(&self, region: RegionIx, address: IpAddr) -> Option<String> {
        let own = &self.regions[region.at()];
        if !own.address_ranges.is_empty() {
            return (!own.declares(address)).then(|| format!("is outside the address ranges of {}", own.name));
        }
        let other = self.regions.iter().find(|r| r.jurisdiction != own.jurisdiction && r.declares(address))?;
        Some(format!("is in the address ranges of {} ({})", other.name, other.jurisdiction))
    }
}
