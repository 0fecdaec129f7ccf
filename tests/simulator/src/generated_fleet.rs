//! Generates a fleet configuration from a few numbers. It passes the same validation as a hand-written one.
//!
//! The fleet has providers `p1`, `p2`, … with regions `r1`, `r2`, … split over two areas, a vantage-only region
//! `outside/hub`, and services `s1`, `s2`, … with one class permitted anywhere. Total demand is 40 % of total capacity.

use anyhow::{Result, ensure};
use serde::Deserialize;
use std::fmt::Write;
use tidegate_domain::{EndpointIx, Fleet, Probing};

/// Upper limit on each count but that of the endpoints, because addresses are derived from indexes.
const COUNT_MAX: u32 = 10_000;

/// The size of a generated fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct FleetSize {
    pub providers: u32,
    /// Regions per provider.
    pub regions_each: u32,
    /// Number of vantages, assigned to regions round-robin across providers.
    pub vantages: u32,
    /// How many of the vantages are in `outside/hub`.
    #[serde(default)]
    pub outside: u32,
    /// Number of endpoints, assigned the same way.
    pub endpoints: u32,
    /// Number of services, which alternate within each region.
    #[serde(default = "one")]
    pub services: u32,
    /// Whether each provider's API is probed.
    #[serde(default)]
    pub apis: bool,
    /// Whether probers also check a user path.
    #[serde(default)]
    pub user_path: bool,
    /// Probe only this many endpoints of each region at the full rate, however small the fleet is.
    pub sample_per_region: Option<usize>,
    /// Probes per second for each prober of a fleet with a sweep.
    pub probe_budget: Option<u32>,
}

fn one() -> u32 {
    1
}

impl FleetSize {
    fn check(self) -> Result<()> {
        let Self { providers, regions_each, vantages, outside, endpoints, services, .. } = self;
        let regions = u64::from(providers) * u64::from(regions_each);
        let all = [providers, regions_each, vantages, services];
        ensure!(all.iter().all(|n| (1..=COUNT_MAX).contains(n)), "each number must be from 1 to {COUNT_MAX}");
        ensure!(endpoints as usize <= Probing::ENDPOINTS_MAX, "endpoints: at most {}", Probing::ENDPOINTS_MAX);
        ensure!(self.sample_per_region != Some(0), "samplePerRegion: write 1 or more");
        ensure!(regions <= 1_000, "providers × regionsEach = {regions}: at most 1000 regions");
        ensure!(outside <= vantages, "outside: {outside} of {vantages} vantages is too many");
        let least = regions * u64::from(services);
        ensure!(u64::from(endpoints) >= least, "endpoints: {least} at least, one for each service in each region");
        Ok(())
    }

    /// Provider and region numbers of region `i`, round-robin across providers.
    fn region(self, i: u32) -> (u32, u32) {
        (i % self.providers + 1, i / self.providers % self.regions_each + 1)
    }

    /// A region's capacity in requests per second. It grows with the services, so that each of them has some demand.
    fn capacity(self) -> u64 {
        (u64::from(self.services) * 10).max(1_000)
    }

    /// Applies the sample and the budget to the loaded fleet. The configuration gives no small fleet a sweep.
    pub fn set_probing(self, fleet: &mut Fleet) {
        fleet.probing.budget = self.probe_budget.or(fleet.probing.budget);
        let Some(per_region) = self.sample_per_region else { return };
        let mut sample = Vec::new();
        for region in 0..fleet.regions.len() {
            let inside: Vec<usize> =
                (0..fleet.endpoints.len()).filter(|at| fleet.endpoints[*at].region.at() == region).collect();
            let spacing = (inside.len() / per_region).max(1);
            sample.extend(inside.into_iter().step_by(spacing).take(per_region).map(EndpointIx::from));
        }
        sample.sort_unstable();
        fleet.probing.sample = sample;
    }

    /// The configuration, as (path, text) pairs.
    pub fn documents(self) -> Result<Vec<(String, String)>> {
        self.check()?;
        let all = [
            ("places.yaml", self.regions_yaml()?),
            ("clients.yaml", self.clients()?),
            ("senses.yaml", self.vantages_yaml()?),
            ("services.yaml", self.services()?),
        ];
        Ok(all.into_iter().map(|(path, text)| (path.to_owned(), text)).collect())
    }

    fn regions_yaml(self) -> Result<String> {
        let mut out = String::new();
        for p in 1..=self.providers {
            let spec = match self.apis {
                true => format!("{{ apiStatus: {{ url: \"https://10.4.{}.{}/ping\" }} }}", p / 250, p % 250 + 1),
                false => "{}".to_owned(),
            };
            document(&mut out, "Provider", &format!("p{p}"), &spec)?;
        }
        document(&mut out, "Provider", "outside", "{}")?;
        document(&mut out, "Area", "europe", "{ rings: [[europe], [america]] }")?;
        document(&mut out, "Area", "america", "{ rings: [[america], [europe]] }")?;
        for i in 0..self.providers * self.regions_each {
            let (p, r) = self.region(i);
            let (jurisdiction, area) = if r % 2 == 1 { ("DE", "europe") } else { ("US", "america") };
            let capacity = self.capacity();
            let spec = format!(
                "{{ jurisdiction: {jurisdiction}, area: {area}, capacity: {capacity} rps, costPerMillion: $0.30 }}"
            );
            document(&mut out, "Region", &format!("p{p}/r{r}"), &spec)?;
        }
        document(&mut out, "Region", "outside/hub", "{ jurisdiction: DE, area: europe, vantageOnly: true }")?;
        Ok(out)
    }

    fn clients(self) -> Result<String> {
        let mut out = String::new();
        document(&mut out, "ClientGroup", "edge-de", "{ area: europe, jurisdiction: DE }")?;
        document(&mut out, "ClientGroup", "edge-us", "{ area: america, jurisdiction: US }")?;
        Ok(out)
    }

    fn vantages_yaml(self) -> Result<String> {
        let mut out = String::new();
        for i in 0..self.vantages {
            let region = match i.checked_sub(self.vantages - self.outside) {
                Some(_) => "outside/hub".to_owned(),
                None => {
                    let (p, r) = self.region(i);
                    format!("p{p}/r{r}")
                }
            };
            let spec = format!("{{ region: {region}, gossip: \"10.1.{}.{}:7946\" }}", i / 250, i % 250 + 1);
            document(&mut out, "Vantage", &format!("v{}", i + 1), &spec)?;
        }
        for (n, network) in ["north", "south", "west"].iter().enumerate() {
            let spec = format!("{{ address: \"10.3.{n}.1:9000\", network: {network} }}");
            document(&mut out, "Reference", &format!("reference-{network}"), &spec)?;
        }
        Ok(out)
    }

    fn services(self) -> Result<String> {
        let mut out = String::new();
        let regions = self.providers * self.regions_each;
        let user_path = if self.user_path { ", userPath: { path: /ping }" } else { "" };
        let demand = u64::from(regions) * self.capacity() * 2 / 5 / 2 / u64::from(self.services);
        for s in 0..self.services {
            let mut spec = format!(
                "\n  listener: {{ name: public, address: 0.0.0.0, port: 10000 }}\n  domains: [s{n}.example]\n  routes: \
                 [{{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 3 }}]\n  healthCheck: {{ http: {{ path: \
                 /healthz }}, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3{user_path} \
                 }}\n  classes:\n    - {{ name: all, permitted: [anywhere], match: {{ header: {{ name: x-class, value: all }} }}, \
                 clientCanSet: false, priority: 0, demand: {{ edge-de: {demand} rps, edge-us: {demand} rps }}, \
                 providerShareMax: {most} %, migrationCost: $0 }}\n  endpoints:\n",
                n = s + 1,
                // Expensive providers carry some traffic too, so every outage is noticed.
                most = (100 / self.providers + 10).min(100)
            );
            // The services take turns, and each turn has one endpoint in every region.
            let turns = (s * regions..self.endpoints).step_by((regions * self.services) as usize);
            for i in turns.flat_map(|first| first..(first + regions).min(self.endpoints)) {
                let (p, r) = self.region(i);
                let host = format!("10.{}.{}.{}", 2 + i / 62_500 * 10, i / 250 % 250, i % 250 + 1);
                writeln!(spec, "    - {{ region: p{p}/r{r}, host: {host}, port: 8080 }}")?;
            }
            document(&mut out, "Service", &format!("s{}", s + 1), &spec)?;
        }
        Ok(out)
    }
}

pub(crate) fn document(out: &mut String, kind: &str, name: &str, spec: &str) -> std::fmt::Result {
    writeln!(out, "---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {spec}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: FleetSize = FleetSize {
        providers: 2,
        regions_each: 2,
        vantages: 8,
        outside: 2,
        endpoints: 8,
        services: 2,
        apis: false,
        user_path: false,
        sample_per_region: None,
        probe_budget: None,
    };

    #[test]
    fn generated_fleet_has_requested_size_and_is_valid() {
        let size = FleetSize { providers: 5, regions_each: 4, vantages: 32, endpoints: 64, ..SMALL };
        let size = FleetSize { apis: true, user_path: true, ..size };
        let fleet = tidegate_config::load_documents(size.documents().unwrap()).unwrap_or_else(|f| panic!("{f}")).fleet;
        assert_eq!((fleet.providers.len(), fleet.regions.len()), (6, 21), "including `outside/hub`");
        assert_eq!((fleet.vantages.len(), fleet.endpoints.len(), fleet.services.len()), (32, 64, 2));
        assert!(fleet.services.iter().all(|s| s.check.user_path.is_some()));
        let outside = fleet.vantages.iter().filter(|v| fleet.regions[v.region.at()].vantage_only).count();
        assert_eq!((outside, fleet.apis.len()), (2, 5), "`outside` has no API");
        let serving = (0..fleet.regions.len()).filter(|r| !fleet.regions[*r].vantage_only);
        let smallest = serving.map(|r| fleet.endpoints.iter().filter(|e| e.region.at() == r).count()).min();
        assert_eq!(smallest, Some(3), "spread evenly");
    }

    #[test]
    fn numbers_that_do_not_fit_are_refused() {
        assert!(SMALL.documents().is_ok());
        for (bad, expected) in [
            (FleetSize { providers: 0, ..SMALL }, "from 1"),
            (FleetSize { outside: 9, ..SMALL }, "9 of 8"),
            (FleetSize { endpoints: 7, ..SMALL }, "8 at least"),
            (FleetSize { providers: 600, endpoints: 9_999, ..SMALL }, "at most 1000"),
        ] {
            assert!(bad.documents().unwrap_err().to_string().contains(expected), "{bad:?}");
        }
    }
}
