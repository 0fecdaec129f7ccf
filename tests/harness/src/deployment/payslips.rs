//! The default demo's gRPC service: its configuration, and the sidecar that calls it.

use crate::backend::CLASS_HEADER;
use crate::fleet_builder::{document, file};
use crate::fleet_dir::{self, BELGIUM, US_REGIONS};
use crate::network::Network;
use crate::tls::SIDECAR;
use crate::topology::{DATA_PORT, Groups, Proxy, Topology};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use tidegate_domain::Fleet;

pub(super) const SERVICE: &str = "payslips";
pub(super) const DOMAIN: &str = "payslips.example";
/// Calls per second.
pub(super) const RATE: u64 = 20;
/// The first region is nearest to the sidecar and fails. Belgium is cheapest, and forbidden for the class `us`.
pub(super) const REGIONS: [&str; 3] = [US_REGIONS[0], "gcp/europe-west4", BELGIUM];
/// Last octet of the first endpoint's address.
const FIRST_ENDPOINT: u8 = 90;

/// Adds the service's endpoints and a sidecar in the United States to `topology`, and returns the file that declares
/// them. The service shares the listener, the TLS settings and the residency rules of the fleet's first service.
pub(super) fn add_service(fleet: &Fleet, network: &Network, topology: &mut Topology) -> Result<(String, String)> {
    let identity = topology.tls.as_ref().context("the gRPC service needs TLS")?.key_pair(SIDECAR);
    let (group, jurisdiction) = Groups::of(fleet)?.us;
    let mut endpoints = Vec::new();
    for (last, region) in (FIRST_ENDPOINT..).zip(topology.regions.iter_mut().filter(|r| REGIONS.contains(&&*r.name))) {
        let name = format!("{SERVICE}-{}", region.name.replace('/', "-"));
        let address = SocketAddr::from((network.address(last), DATA_PORT));
        endpoints.push(json!({"name": name, "region": region.name, "host": address.ip(), "port": DATA_PORT}));
        region.endpoints.insert(name, address);
    }
    let total: u64 = topology.classes.iter().filter_map(|class| class.demand.get(&group)).sum();
    let classes = topology.classes.iter().filter_map(|class| {
        let demand = format!("{} rps", RATE * class.demand.get(&group)? / total);
        let permitted = if class.permitted.is_empty() { json!(["anywhere"]) } else { json!(class.permitted) };
        Some(json!({"name": class.name, "permitted": permitted, "priority": class.priority,
            "match": {"header": {"name": CLASS_HEADER, "value": class.name}}, "clientCanSet": true,
            "demand": {&group: demand}, "providerShareMax": "100 %", "migrationCost": "$0"}))
    });
    let mut service = json!({
        "domains": [DOMAIN],
        "routes": [{"prefix": "/", "timeout": "2s"}],
        "healthCheck": {"grpc": {}, "interval": "500ms", "timeout": "400ms", "unhealthyAfter": 2, "healthyAfter": 3},
        "classes": classes.collect::<Value>(),
        "endpoints": endpoints,
    });
    fleet_dir::set_connections(&mut service, &fleet.services[0]);
    let reserve = || crate::ports::reserve(Ipv4Addr::LOCALHOST.into());
    let (address, admin) = (reserve()?, reserve()?);
    let sidecar =
        json!({"identity": fleet_dir::key_pair(&identity), "outbound": [{"service": SERVICE, "port": address.port()}]});
    topology.proxies.push(Proxy { name: SIDECAR.to_owned(), provider: None, group, jurisdiction, address, admin });
    Ok(file("payslips.yaml", &[document("Service", SERVICE, &service), document("Sidecar", SIDECAR, &sidecar)]))
}
