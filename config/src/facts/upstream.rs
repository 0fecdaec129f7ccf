//! The address ranges of regions and the upstream settings of services, where they are set. The revision hashes these
//! texts, so they must not change.

use super::Keys;
use tidegate_domain::{Fleet, UpstreamProtocol, UpstreamSettings};

pub(crate) fn facts(fleet: &Fleet) -> impl Iterator<Item = (String, Keys)> {
    let regions = fleet.regions.iter().map(|region| {
        let ranges = region.address_ranges.iter().map(ToString::to_string).reduce(|all, next| all + ", " + &next);
        (format!("Region {}", region.name), present([("addressRanges", ranges)]))
    });
    let services = fleet.services.iter().map(|service| {
        let UpstreamSettings { protocol, idle_timeout } = service.upstream;
        let protocol = protocol.map(|protocol| match protocol {
            UpstreamProtocol::Http1 => "http1".to_owned(),
            UpstreamProtocol::Http2 => "http2".to_owned(),
        });
        let idle_timeout = idle_timeout.map(|time| format!("{} ms", time.0));
        let keys = present([("upstream.protocol", protocol), ("upstream.idleTimeout", idle_timeout)]);
        (format!("Service {}", service.name), keys)
    });
    regions.chain(services).filter(|(_, keys)| !keys.is_empty())
}

fn present<const N: usize>(keys: [(&str, Option<String>); N]) -> Keys {
    keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}
