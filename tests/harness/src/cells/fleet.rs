//! The fleet of the cell scenarios. All its users are in Germany, and no region can carry them all.

use super::{CELLS, MAIN, PROVIDERS, STRETCHED};
use crate::fleet_builder::{FleetBuilder, ServingRegion, document, file};
use crate::fleet_dir::{self, FleetConfig};
use crate::topology::{CELL_RATE, Topology};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_domain::Bps;

/// The regions' capacity as a percentage of their safe limit.
pub(crate) const CAPACITY_PERCENT: u64 = 125;
/// The first two of each provider have a prober. No class is permitted in Belgium.
const REGIONS: [(&str, &str); 10] = [
    ("aws/eu-central-1", "DE"),
    ("aws/eu-west-1", "IE"),
    ("aws/eu-west-3", "FR"),
    ("aws/eu-north-1", "SE"),
    ("azure/germanywestcentral", "DE"),
    ("azure/northeurope", "IE"),
    ("azure/westeurope", "NL"),
    ("gcp/europe-west3", "DE"),
    ("gcp/europe-west4", "NL"),
    ("gcp/europe-west1", "BE"),
];

/// Cheapest first. Each provider's share of a class goes to its cheapest permitted region.
const BY_PRICE: [&str; 6] = ["BE", "IE", "FR", "NL", "SE", "DE"];

/// What a revision declares for the three providers' cells, or for the cell `main`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Declared {
    Nothing,
    /// Client groups, in a fleet without cells.
    Groups,
    /// A cell without client groups.
    Cell,
    CellWithGroups,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    pub cells: Declared,
    pub main: Declared,
    /// A country that the class `eu` no longer permits.
    pub without: Option<&'static str>,
}

impl Revision {
    pub(crate) const CELLS: Self = Self::of(Declared::CellWithGroups, Declared::Nothing);
    pub(crate) const STRETCHED: Self = Self::of(Declared::Nothing, Declared::Groups);
    pub(crate) const BOTH: Self = Self::of(Declared::CellWithGroups, Declared::CellWithGroups);

    pub(crate) const fn of(cells: Declared, main: Declared) -> Self {
        Self { cells, main, without: None }
    }

    /// The fleet with placeholder addresses, and without its cells.
    pub(crate) fn config(self) -> Result<FleetConfig> {
        let has_groups = |declared| matches!(declared, Declared::Groups | Declared::CellWithGroups);
        let groups = CELLS.filter(|_| has_groups(self.cells)).chain(STRETCHED.filter(|_| has_groups(self.main)));
        let groups: Vec<String> = groups.map(group).collect();
        let mut clients = FleetBuilder::default();
        for name in &groups {
            clients.client_group(name, "DE");
        }
        let files = [
            places().file("places.yaml"),
            probers().file("senses.yaml"),
            clients.file("clients.yaml"),
            file("service.yaml", &[document("Service", "payroll", &self.service(&groups))]),
        ];
        let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        Ok(FleetConfig { keep_demand: true, ..fleet_dir::example_with(&files)? })
    }

    /// The complete configuration. The providers' cells own the regions while they have client groups.
    pub(crate) fn documents(self, topology: &Topology) -> Result<Vec<(String, String)>> {
        let FleetConfig { fleet, mut policy, .. } = self.config()?;
        let mut fleet = fleet_dir::adapt_to_topology(fleet, topology, &BTreeMap::new());
        fleet_dir::shorten_recovery(&mut fleet);
        fleet.rules.share_cap = Bps::clamped(10_000);
        let cell = |name: &str, declared, servers: &[usize], providers: &[&str]| {
            let groups = servers.iter().filter(|_| declared == Declared::CellWithGroups).map(|i| group(*i));
            let urls = servers.iter().map(|i| format!("http://{}", topology.servers[*i].ads));
            let (groups, urls): (Value, Value) = (groups.collect(), urls.collect());
            let spec = json!({"providers": providers, "clientGroups": groups, "servers": urls});
            matches!(declared, Declared::Cell | Declared::CellWithGroups).then(|| document("Cell", name, &spec))
        };
        let owned = usize::from(self.cells == Declared::CellWithGroups);
        let cells = CELLS.filter_map(|i| cell(PROVIDERS[i], self.cells, &[i], &PROVIDERS[i..i + owned]));
        let main = cell(MAIN, self.main, &Vec::from_iter(STRETCHED), &PROVIDERS[owned * PROVIDERS.len()..]);
        let cells: Vec<String> = cells.chain(main).collect();
        policy.extend((!cells.is_empty()).then(|| file("cells.yaml", &cells)));
        fleet_dir::documents(&fleet, &policy)
    }

    fn service(self, groups: &[String]) -> Value {
        let class = |name: &str, permitted: &[&str], rps: u64| {
            let demand: Value = groups.iter().map(|group| (group.clone(), format!("{rps} rps"))).collect();
            json!({"name": name, "permitted": permitted, "priority": 0, "demand": demand, "migrationCost": "$0",
                "match": {"header": {"name": crate::backend::CLASS_HEADER, "value": name}}, "clientCanSet": true,
                "providerShareMax": "40 %"})
        };
        let mut europe = vec!["DE", "FR", "IE", "NL", "SE"];
        europe.retain(|country| Some(*country) != self.without);
        let endpoint = |i: usize| json!({"region": REGIONS[i].0, "host": format!("127.0.1.{}", i + 1), "port": 8080});
        json!({
            "listener": {"name": "public", "address": "0.0.0.0", "port": 10_000},
            "domains": ["payroll.example"],
            "routes": [{"prefix": "/", "timeout": "2s", "perTryTimeout": "400ms", "retries": 7}],
            "healthCheck": {"http": {"path": "/healthz"}, "interval": "500ms", "timeout": "400ms",
                "unhealthyAfter": 2, "healthyAfter": 3},
            "classes": [class("eu", &europe, CELL_RATE * 3 / 2), class("de", &["DE"], CELL_RATE / 2)],
            "endpoints": (0..REGIONS.len()).map(endpoint).collect::<Value>(),
        })
    }
}

/// The client group next to the server with this index.
pub(crate) fn group(server: usize) -> String {
    let provider = PROVIDERS[server % PROVIDERS.len()];
    if CELLS.contains(&server) { provider.to_owned() } else { format!("{MAIN}-{provider}") }
}

fn places() -> FleetBuilder {
    let mut fleet = FleetBuilder::default();
    fleet.providers(&PROVIDERS);
    fleet.areas(&["europe"]);
    for (name, country) in REGIONS {
        let cents = 20 + 2 * BY_PRICE.iter().take_while(|cheaper| **cheaper != country).count();
        fleet.region(name, ServingRegion::in_europe(country, 100, &format!("$0.{cents}")));
    }
    fleet
}

fn probers() -> FleetBuilder {
    let mut fleet = FleetBuilder::default();
    for (i, provider) in PROVIDERS.into_iter().enumerate() {
        for (n, (region, _)) in (1..=2).zip(REGIONS.iter().filter(|(name, _)| name.starts_with(provider))) {
            fleet.vantage(&format!("{provider}-{n}"), region, format!("127.2.{i}.{n}:7946"));
        }
        fleet.reference(&format!("reference-{i}"), format!("127.0.3.{}:9000", i + 1), &format!("network-{i}"));
    }
    fleet
}
