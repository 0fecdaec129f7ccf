//! The cost scenarios. Each runs on its own deployment of the priced example, with fake provider feeds that the server
//! polls.
//!
//! They run on loopback, the only network on which a feed's key may be sent in plaintext.

use crate::cost_fixtures::{CostFixtures, populate_feeds};
use crate::databases::{DatabaseTestbed, Region, TestDatabase, TestDatabaseSpec};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_dir::{self, FleetConfig, US_REGIONS};
use crate::pod_scenarios::payroll;
use crate::runner::ScenarioRunner;
use crate::scenarios::cost::{CLASS, CostStep, PAYROLL, PAYROLL_KUBERNETES, POOL, SPIKE, STORM, has_database};
use crate::scenarios::{DemoScenario, Step};
use crate::timeline::{Icon, Timeline};
use crate::topology::ControlPlane;
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_domain::{Endpoint, MilliRps, Millis, Name, PicoDollars, RegionName};
use tidegate_feeds::{FeedKind, fake::FakeFeeds};

/// Requests per second per proxy. The scenarios' savings and capacity thresholds are tuned to this rate.
const RATE: u64 = 100;

fn scenario(name: &'static str) -> DemoScenario {
    use Step::{Act, After, Before, Cost};
    let watch = |seconds| Step::Watch(Duration::from_secs(seconds));
    let (headline, steps) = match name {
        SPIKE => (
            "Azure's spot price triples: traffic stays during a short spike, and moves once moving pays off",
            vec![
                Cost(CostStep::Show("cost feeds")),
                Act("the first spike lasts ten simulated minutes"),
                Cost(CostStep::AzurePrice(3)),
                watch(10),
                Cost(CostStep::AzurePrice(1)),
                watch(8),
                Step::SharesSame,
                Cost(CostStep::AzurePrice(3)),
                watch(5),
                Cost(CostStep::Show("cost explain payroll/eu")),
                Cost(CostStep::AwaitMove),
                After,
                watch(5),
                Cost(CostStep::AzurePrice(1)),
                watch(15),
                Cost(CostStep::Show("cost report")),
            ],
        ),
        STORM => (
            "Azure evicts 6 of a pool's 10 spot instances, each with 30 s of notice: no request fails",
            vec![
                watch(3),
                Act("the evictions begin"),
                Cost(CostStep::Storm(&[0, 0, 10, 20, 20, 20])),
                watch(12),
                After,
                Cost(CostStep::Show("audit")),
            ],
        ),
        PAYROLL_KUBERNETES => (payroll::HEADLINE, payroll::steps()),
        _ => (
            "us-east-1 fails and takes the database primary with it, while Azure's price spikes and Belgium is free and carbon-free",
            vec![
                Cost(CostStep::Show("plan --price azure=3x --lose aws/us-east-1")),
                Cost(CostStep::AzurePrice(3)),
                watch(3),
                Cost(CostStep::KillRegion),
                Cost(CostStep::AwaitPromotion),
                Cost(CostStep::Explain),
                Cost(CostStep::Show("cost explain payroll/eu")),
                Cost(CostStep::AwaitMove),
                watch(8),
                After,
                Cost(CostStep::Show("cost report")),
            ],
        ),
    };
    DemoScenario::new(name, headline, [vec![Cost(CostStep::AwaitPrices), Before, watch(3)], steps].concat())
}

/// Runs one of [`crate::scenarios::cost::NAMES`] and leaves its deployment running.
pub(crate) async fn run<'a>(
    name: &'static str,
    defaults: &DeploymentOptions,
    timeline: &'a Timeline,
) -> Result<ScenarioRunner<'a>> {
    timeline.title("Tidegate", "The proxies and requests are real. The clouds and their prices are simulated.");
    let (feeds, runs) = (FakeFeeds::start().await?, defaults.runs.join(name));
    let mut config = fleet(name)?;
    config.server_flags.push(format!("--signals={}", populate_feeds(&feeds, &config.fleet, &runs.join("feeds"))?));
    let mut db = None;
    if has_database(name) {
        ensure!(TestDatabase::is_available(), "`{name}` needs PostgreSQL and etcd: run `cargo xtask setup`");
        let (regions, class) = match name {
            PAYROLL => (US_REGIONS.map(|name| Region { name, jurisdiction: "US" }), "payroll/us-ca"),
            _ => (payroll::DATABASE_REGIONS, "payroll/us"),
        };
        let spec = TestDatabaseSpec { regions: regions.to_vec(), ..TestDatabaseSpec::default() };
        let started = db.insert(TestDatabase::start_unmanaged(DatabaseTestbed::on_loopback()?, &spec, class).await?);
        config.server_flags.extend(started.coordinator_flags());
        timeline.note("Belgium is configured as free and carbon-free; a feed that reported this would be rejected");
    }
    if name != STORM {
        timeline.note("prices run 60 times faster than real time, and a workload stays at least 30 s after each move");
    }
    let servers = ControlPlane::Single;
    let (rate, tls) = if name == PAYROLL_KUBERNETES { (payroll::RATE, true) } else { (RATE, false) };
    let options = DeploymentOptions {
        runs,
        servers,
        loopback: true,
        baseline: false,
        links: None,
        rate,
        tls,
        ..defaults.clone()
    };
    let mut deployment = TestDeployment::prepare(options, config.clone(), timeline)?;
    let mut clusters = Vec::new();
    if name == PAYROLL_KUBERNETES {
        timeline.note("requests and probes use TLS with certificates made for this run; the control plane does not");
        deployment.add_grpc_service()?;
        clusters = payroll::start_clusters(&mut deployment, timeline).await?;
    }
    deployment.start_all(&config, timeline).await?;
    deployment.write_scrape_targets(db.as_ref().map(|db| db.members.as_slice()).unwrap_or_default())?;
    if name == STORM {
        deployment.start_watchers(POOL, |machine| feeds.notices_url(FeedKind::AzureNotices, machine)).await?;
        timeline.note("this scenario runs in real time, and each spot instance watches for its own eviction notice");
    }
    if let Some(db) = &mut db {
        db.managed_by(deployment.server.clone()).await?;
        timeline
            .log(Icon::Seen, &format!("a PostgreSQL primary accepts writes in {}, with two standbys", US_REGIONS[0]));
    }
    deployment.write_metadata(&[name])?;
    let mut runner = ScenarioRunner::new(deployment, timeline).await?;
    runner.cost_fixtures = Some(CostFixtures { feeds, database: db.map(|db| (db.load(), db)), decision: 0 });
    runner.clusters = clusters;
    runner.run_cost_scenario(&scenario(name)).await;
    runner.replay_all().await;
    Ok(runner)
}

/// The priced example, starting from its cheapest placement. Except in [`PAYROLL`], cost is evaluated only for
/// [`CLASS`].
fn fleet(name: &str) -> Result<FleetConfig> {
    let (mut config, prices) = match name {
        PAYROLL_KUBERNETES => (payroll::fleet()?, payroll::PRICES),
        _ => (fleet_dir::example()?, tidegate_config::EXAMPLE_PRICES),
    };
    let keep = |document: &&str| has_database(name) || !document.contains("kind: Workload") || document.contains(CLASS);
    let mut prices = prices.split_inclusive("---\n").filter(keep).collect::<String>();
    let mut edit = |from: &str, to: &str| {
        ensure!(prices.contains(from), "the priced example no longer contains `{from}`");
        prices = prices.replacen(from, to, 1);
        Ok(())
    };
    edit("  carbonPrice", if name == STORM { "  tick: 1s\n  carbonPrice" } else { "  hour: 1min\n  carbonPrice" })?;
    if has_database(name) {
        edit("listPrice: $0.10", "listPrice: $0")?;
        edit("110 g/kWh", "0 g/kWh")?;
    }
    let fleet = &mut config.fleet;
    let pool = fleet.region(&RegionName::new(POOL)?).context("the example has no such pool")?;
    fleet.regions[pool.at()].cost_per_million = PicoDollars::DOLLAR.mul_div(25, 100);
    if name == STORM {
        fleet.regions[pool.at()].capacity = MilliRps(180_000);
        let template = fleet.endpoints.iter().find(|e| e.region == pool).context("the pool is empty")?.clone();
        fleet.endpoints.retain(|e| e.region != pool);
        for n in 0..10 {
            let name = Name::new(&format!("spot-{n}"))?;
            fleet.endpoints.push(Endpoint { name, port: template.port + n, ..template.clone() });
        }
        config.machines = Some(POOL);
    } else {
        (fleet.rules.min_dwell, fleet.rules.settle) = (Millis(30_000), Millis(5_000));
    }
    config.with_file("prices.yaml", prices)
}

#[cfg(test)]
mod tests {
    #[test]
    fn shipped_example_yields_a_fleet_for_each_scenario() {
        let workload_count = |name| super::fleet(name).unwrap().fleet.economics.unwrap().workloads.len();
        assert_eq!(crate::scenarios::cost::NAMES.map(workload_count), [1, 1, 5, 3]);
    }
}
