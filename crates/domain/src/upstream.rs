//! How proxies connect to a service's endpoints, and which addresses they may connect to.

use crate::{CheckKind, Fleet, Millis, Region, RegionIx, Service};
use std::net::IpAddr;

/// The HTTP version that proxies use towards endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamProtocol {
    Http1,
    /// HTTP/2 with prior knowledge, which gRPC needs.
    Http2,
}

/// A service's connection settings, as written. [`Service`] supplies the defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UpstreamSettings {
    pub protocol: Option<UpstreamProtocol>,
    pub idle_timeout: Option<Millis>,
}

impl Service {
    /// The configured protocol. Without one, a gRPC health check implies HTTP/2.
    #[must_use]
    pub fn upstream_protocol(&self) -> UpstreamProtocol {
        self.upstream.protocol.unwrap_or(match self.check.kind {
            CheckKind::Grpc { .. } => UpstreamProtocol::Http2,
            CheckKind::Tcp | CheckKind::Http { .. } => UpstreamProtocol::Http1,
        })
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
