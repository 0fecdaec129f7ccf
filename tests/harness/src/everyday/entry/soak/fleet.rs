//! The fleet with a DNS name and a database, on one network.

use crate::clock::ticks;
use crate::databases::proxy::Routes;
use crate::databases::{DatabaseTestbed, Region, TestDatabase, TestDatabaseSpec, app};
use crate::everyday::entry::configuration::{EntryOptions, Setup, edge_address};
use crate::everyday::entry::fleet::{EntryFleet, POLL, TIMEOUT};
use crate::everyday::episode::{Cloud, Proxy};
use crate::server_api::ApiClient;
use crate::until_every;
use anyhow::{Result, bail, ensure};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

const WRITER_PORT: u16 = 5432;
const READER_PORT: u16 = 5433;
/// These two are shorter than the defaults, so that traffic can move and return within a round.
const TTL: Duration = Duration::from_secs(5);
const SETTLE: Duration = Duration::from_secs(4);
/// What an open console reads.
const VIEWS: [&str; 8] =
    ["status", "problems", "services", "regions", "readiness", "incidents", "impact/history", "services/shop/history"];
const VIEW_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct SoakFleet {
    pub entry: EntryFleet,
    pub database: TestDatabase,
    /// Knows every server.
    pub api: ApiClient,
}

impl SoakFleet {
    /// Returns once users are served, and both proxies reach the primary.
    pub(super) async fn start(dir: &Path, retention: Duration) -> Result<Self> {
        if let Some(reason) = EntryFleet::unsupported()? {
            bail!("the soak cannot run here: {reason}");
        }
        ensure!(TestDatabase::is_available(), "PostgreSQL or etcd was not found: run `cargo xtask setup`");
        // Commands are split at spaces.
        ensure!(!dir.to_string_lossy().contains(' '), "{} has a space: choose another `--runs-dir`", dir.display());
        let options = EntryOptions { proxy: Proxy::EdgeProxy, ttl: TTL, setup: Setup::Soak, settle: Some(SETTLE) };
        let mut entry = EntryFleet::prepare(options, dir)?;
        let database = start_database(&entry).await?;
        for server in &database.servers {
            let own = dir.join(&server.name);
            let mut flags = server.coordinator_flags();
            flags.extend([
                format!("--store={}", server.store),
                format!("--retention-age={}s", retention.as_secs()),
                format!("--archive-dir={}", own.join("archive").display()),
                format!("--cost-dir={}", own.join("cost").display()),
            ]);
            entry.server_flags.insert(server.name.clone(), flags);
        }
        let apis: Vec<SocketAddr> = entry.servers.iter().map(|server| server.api).collect();
        let api = ApiClient::new(&apis, &entry.secrets.token)?;
        let mut fleet = Self { entry, database, api };
        let started = fleet.start_programs().await;
        fleet.entry.explain(started).await?;
        Ok(fleet)
    }

    async fn start_programs(&mut self) -> Result<()> {
        self.entry.start_all().await?;
        self.database.managed_by(self.api.clone()).await?;
        for cloud in Cloud::PERMITTED {
            let route = self.writer_route(cloud);
            until_every(POLL, "the proxy reaches the primary", TIMEOUT, || app(route)).await?;
        }
        let entry = &self.entry;
        let served = until_every(POLL, "users are served", TIMEOUT, || async {
            entry.visit("/").await?.error_for_status()?;
            Ok(())
        });
        served.await
    }

    pub(super) fn writer_route(&self, cloud: Cloud) -> SocketAddr {
        edge_address(&self.entry.testbed.network, cloud, WRITER_PORT)
    }

    /// Reads from each server in turn, until it is cancelled. Errors are ignored, because the server may be paused.
    pub(super) async fn read_views(&self) -> Infallible {
        let mut ticks = ticks(VIEW_INTERVAL);
        loop {
            for index in 0..self.entry.servers.len() {
                ticks.tick().await;
                let server = self.api.at(index);
                let _ = server.metrics().await;
                for view in VIEWS {
                    let _ = server.get::<serde_json::Value>(&format!("/v1/{view}")).await;
                }
            }
        }
    }
}

async fn start_database(entry: &EntryFleet) -> Result<TestDatabase> {
    let testbed = DatabaseTestbed::beside(&entry.testbed)?;
    // The database's directory is temporary, but its logs must outlast the run.
    let logs = testbed.paths.file("logs");
    std::fs::remove_dir(&logs)?;
    std::os::unix::fs::symlink(entry.testbed.paths.file("logs"), logs)?;
    let on_each_proxy = |port: u16| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    let spec = TestDatabaseSpec {
        regions: Cloud::PERMITTED.map(|cloud| Region { name: cloud.region(), jurisdiction: cloud.country() }).to_vec(),
        lag_max: Some("5s"),
        servers: entry.servers.len(),
        routes: Some(Routes { writer: on_each_proxy(WRITER_PORT), reader: on_each_proxy(READER_PORT) }),
        ..TestDatabaseSpec::asynchronous()
    };
    TestDatabase::start_unmanaged(testbed, &spec, "shop/default").await
}
