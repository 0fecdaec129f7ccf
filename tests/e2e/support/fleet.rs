//! Configuration of the test fleets. The small one has two providers, one outside location, one service and one class.
//! The wide one adds a third provider and has two vantages per location.

use std::net::SocketAddr;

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

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec:{spec}\n")
}

/// A region that serves at `cost` per million requests, or that only hosts vantages if it has no cost.
fn region(name: &str, jurisdiction: &str, cost: Option<&str>) -> String {
    let serving = |cost| format!("capacity: 1000 rps\n  safeUtilisation: 80 %\n  costPerMillion: {cost}");
    let rest = cost.map_or_else(|| "vantageOnly: true".to_owned(), serving);
    document("Region", name, &format!("\n  jurisdiction: {jurisdiction}\n  area: europe\n  {rest}"))
}

impl Addresses {
    fn wide(&self) -> bool {
        !self.three.is_empty()
    }

    /// All documents, as (file, text).
    #[must_use]
    pub fn documents(&self) -> Vec<(String, String)> {
        let mut all = ["one", "two", "outside"].map(|name| document("Provider", name, " {}")).to_vec();
        all.push(document("Area", "europe", "\n  rings: [[europe]]"));
        all.push(document("ClientGroup", "edge-de", " { area: europe, jurisdiction: DE }"));
        all.extend([region("one/a", "DE", Some("$0.20")), region("two/b", "NL", Some("$0.30"))]);
        all.push(region("outside/x", "DE", None));
        if self.wide() {
            all.extend([document("Provider", "three", " {}"), region("three/c", "NL", Some("$0.40"))]);
        }
        for ((name, at), gossip) in vantages(self.wide()).iter().zip(&self.gossip) {
            all.push(document("Vantage", name, &format!(" {{ region: {at}, gossip: \"{gossip}\" }}")));
        }
        for (i, address) in self.references.iter().enumerate() {
            let spec = format!(" {{ address: \"{address}\", network: net-{i} }}");
            all.push(document("Reference", &format!("ref-{i}"), &spec));
        }
        all.push(document("Rules", "rules", "\n  settle: 500ms\n  minResidency: 1s\n  upAfter: 1500ms"));
        vec![("places.yaml".to_owned(), all.join("---\n")), ("service.yaml".to_owned(), self.service())]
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
      clientCanSet: false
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
