//! Configuration of the test fleets. The small one has two providers, one outside location, one service and one class.
//! The wide one adds a third provider and has two vantages per location.

use std::net::SocketAddr;
use tidegate_harness::fleet_builder::{FleetBuilder, ServingRegion};

/// All addresses of a fleet.
#[derive(Debug, Clone)]
pub struct Addresses {
    /// Endpoints of `one/a`.
    pub one: Vec<SocketAddr>,
    /// Endpoints of `two/b`.
    pub two: Vec<SocketAddr>,
    /// Endpoints of `three/c`; none in the small fleet.
    pub three: Vec<SocketAddr>,
    /// Gossip addresses of the vantages, in the order of [`vantages`].
    pub gossip: Vec<SocketAddr>,
    pub references: Vec<SocketAddr>,
    /// Listen address of the edges.
    pub listener: SocketAddr,
}

/// Names and regions of the vantages, in configuration order.
#[must_use]
pub fn vantages(wide: bool) -> &'static [(&'static str, &'static str)] {
    if wide {
        &[
            ("one-1", "one/a"),
            ("one-2", "one/a"),
            ("two-1", "two/b"),
            ("two-2", "two/b"),
            ("three-1", "three/c"),
            ("three-2", "three/c"),
            ("outside-1", "outside/x"),
            ("outside-2", "outside/x"),
        ]
    } else {
        &[("one-1", "one/a"), ("two-1", "two/b"), ("outside-1", "outside/x"), ("outside-2", "outside/x")]
    }
}

impl Addresses {
    fn wide(&self) -> bool {
        !self.three.is_empty()
    }

    /// All documents, as (file, text).
    #[must_use]
    pub fn documents(&self) -> Vec<(String, String)> {
        let mut fleet = FleetBuilder::default();
        fleet.providers(&["one", "two", "outside"]);
        fleet.areas(&["europe"]);
        fleet.client_group("edge-de", "DE");
        fleet.region("one/a", ServingRegion::in_europe("DE", 1000, "$0.20"));
        fleet.region("two/b", ServingRegion::in_europe("NL", 1000, "$0.30"));
        fleet.vantage_region("outside/x", "DE");
        if self.wide() {
            fleet.providers(&["three"]);
            fleet.region("three/c", ServingRegion::in_europe("NL", 1000, "$0.40"));
        }
        for ((name, region), gossip) in vantages(self.wide()).iter().zip(&self.gossip) {
            fleet.vantage(name, region, gossip);
        }
        for (i, address) in self.references.iter().enumerate() {
            fleet.reference(&format!("ref-{i}"), address, &format!("net-{i}"));
        }
        fleet.document("Rules", "rules", "\n  settle: 500ms\n  minResidency: 1s\n  upAfter: 1500ms");
        vec![fleet.file("places.yaml"), ("service.yaml".to_owned(), self.service())]
    }

    fn service(&self) -> String {
        let mut endpoints = String::new();
        for (region, short, list) in
            [("one/a", "a", &self.one), ("two/b", "b", &self.two), ("three/c", "c", &self.three)]
        {
            for (i, address) in list.iter().enumerate() {
                let (host, port) = (address.ip(), address.port());
                endpoints +=
                    &format!("    - {{ name: shop-{short}-{i}, region: {region}, host: {host}, port: {port} }}\n");
            }
        }
        format!(
            r#"apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: {{ name: public, address: {}, port: {} }}
  domains: ["shop.test"]
  routes:
    - {{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 2 }}
  healthCheck:
    http: {{ path: /healthz }}
    interval: 250ms
    timeout: 250ms
    unhealthyAfter: 2
    healthyAfter: 2
  classes:
    - name: eu
      permitted: [DE, NL]
      match: {{ header: {{ name: x-class, value: eu }} }}
      clientCanSet: true
      priority: 0
      demand: {{ edge-de: 100 rps }}
      providerShareMax: 60 %
      migrationCost: $0
  endpoints:
{endpoints}"#,
            self.listener.ip(),
            self.listener.port()
        )
    }
}
