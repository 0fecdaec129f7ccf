//! The names, addresses and configuration of a large fleet.
//!
//! Three providers have ten regions each. Every service has 100 endpoints, in one region of each provider, and sends
//! traffic to all three. The loss of any provider therefore changes every service.

use crate::fleet_builder::{FleetBuilder, ServingRegion, file, yaml_document};
use crate::ports::free_address;
use crate::topology::ServerAddresses;
use anyhow::Result;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

pub const PROVIDERS: [&str; 3] = ["one", "two", "three"];
pub const ENDPOINTS_PER_SERVICE: usize = 100;
pub(super) const GROUP: &str = "edge-de";
pub(super) const LISTENER: &str = "public";
const REGIONS_PER_PROVIDER: usize = 10;
const PROBERS_PER_PROVIDER: usize = 2;
const SERVICES_PER_FILE: usize = 100;

/// The size of a fleet, and the effort with which it is probed.
#[derive(Debug, Clone, Copy)]
pub struct FleetSize {
    /// Each has 100 endpoints.
    pub services: usize,
    /// Synthetic subscribers, which take ten services each. Together they must take every service.
    pub subscribers: usize,
    /// Probes per second for each prober.
    pub probe_budget: u32,
    pub probe_interval: Duration,
}

#[derive(Debug)]
pub(super) struct Prober {
    pub name: String,
    /// An index into [`PROVIDERS`].
    pub provider: usize,
    pub region: String,
    pub gossip: SocketAddr,
    pub metrics: SocketAddr,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Proxy {
    /// Its xDS node ID.
    pub name: &'static str,
    pub listener: SocketAddr,
    pub admin: SocketAddr,
}

#[derive(Debug)]
pub struct Layout {
    pub(super) size: FleetSize,
    pub(super) server: ServerAddresses,
    pub(super) probers: Vec<Prober>,
    pub(super) edge: Proxy,
    pub(super) envoy: Proxy,
    /// By provider: the port of all its endpoints.
    pub(super) backend_ports: [u16; 3],
    pub(super) reference_port: u16,
}

impl Layout {
    /// Reserves the ports of a fleet.
    pub fn reserve(size: FleetSize) -> Result<Self> {
        let mut probers = Vec::new();
        for (provider, provider_name) in PROVIDERS.iter().enumerate() {
            for number in 0..PROBERS_PER_PROVIDER {
                probers.push(Prober {
                    name: format!("prober-{provider_name}-{number}"),
                    provider,
                    region: region_name(provider, number),
                    gossip: free_address()?,
                    metrics: free_address()?,
                });
            }
        }
        let server = ServerAddresses::on_loopback()?;
        Ok(Self {
            size,
            server,
            probers,
            edge: Proxy { name: "edge", listener: free_address()?, admin: free_address()? },
            envoy: Proxy { name: "envoy", listener: free_address()?, admin: free_address()? },
            backend_ports: [free_address()?.port(), free_address()?.port(), free_address()?.port()],
            reference_port: free_address()?.port(),
        })
    }

    pub(super) fn proxies(&self) -> [Proxy; 2] {
        [self.edge, self.envoy]
    }

    /// Writes the fleet's configuration into `dir`.
    pub fn write(&self, dir: &Path) -> Result<()> {
        let mut files = vec![self.topology().file("topology.yaml")];
        let services: Vec<String> = (0..self.size.services).map(|service| self.service(service)).collect();
        for (number, documents) in services.chunks(SERVICES_PER_FILE).enumerate() {
            files.push(file(&format!("services-{number:02}.yaml"), documents));
        }
        crate::fleet_dir::write(dir, &files)
    }

    fn topology(&self) -> FleetBuilder {
        // A provider that returns gets its traffic back in one step, so that the next outage can follow soon. Only the
        // budget affects a failover.
        let rules = json!({
            "probeBudget": self.size.probe_budget,
            "shareCap": "100 %", "settle": "100ms", "minDwell": "100ms", "upAfter": "1s",
        });
        let mut fleet = FleetBuilder::default();
        fleet.document("Rules", "rules", rules);
        fleet.areas(&["europe"]);
        fleet.client_group(GROUP, "DE");
        for (provider, name) in PROVIDERS.into_iter().enumerate() {
            fleet.providers(&[name]);
            for number in 0..REGIONS_PER_PROVIDER {
                fleet.region(&region_name(provider, number), ServingRegion::in_europe("DE", 100_000, "$0.30"));
            }
        }
        for prober in &self.probers {
            fleet.vantage(&prober.name, &prober.region, prober.gossip);
        }
        fleet.loopback_references(self.reference_port);
        fleet
    }

    fn service(&self, service: usize) -> String {
        let endpoints: Vec<Value> = (0..ENDPOINTS_PER_SERVICE).map(|number| self.endpoint(service, number)).collect();
        let interval = format!("{}ms", self.size.probe_interval.as_millis());
        let listener = self.envoy.listener;
        let spec = json!({
            "listener": {"name": LISTENER, "address": listener.ip(), "port": listener.port()},
            "domains": [domain(service)],
            // A retry would hide an attempt on a dead endpoint.
            "routes": [{"prefix": "/", "timeout": "20s", "perTryTimeout": "10s", "retries": 0}],
            "healthCheck": {"http": {"path": "/healthz"}, "interval": interval},
            "classes": [{"name": "all", "permitted": ["DE"], "demand": {GROUP: "10 rps"}, "providerShareMax": "40 %"}],
            "endpoints": endpoints,
        });
        // Indentation would double the fleet's size.
        yaml_document("Service", &service_name(service), spec)
    }

    fn endpoint(&self, service: usize, number: usize) -> Value {
        let address = Ipv4Addr::new(127, 16 + (service / 250) as u8, (service % 250) as u8, 1 + number as u8);
        let provider = provider_of(address);
        let region = region_name(provider, service % REGIONS_PER_PROVIDER);
        json!({"region": region, "host": address, "port": self.backend_ports[provider]})
    }
}

/// The provider of the endpoint at `address`, as an index into [`PROVIDERS`].
pub(super) fn provider_of(address: Ipv4Addr) -> usize {
    usize::from(address.octets()[3]) % PROVIDERS.len()
}

pub(super) fn domain(service: usize) -> String {
    format!("{}.test", service_name(service))
}

/// The name of a service's only cluster, and of its endpoint assignment.
pub(super) fn cluster(service: usize) -> String {
    format!("{}/all", service_name(service))
}

fn service_name(service: usize) -> String {
    format!("s{service:04}")
}

fn region_name(provider: usize, number: usize) -> String {
    format!("{}/r{number}", PROVIDERS[provider])
}
