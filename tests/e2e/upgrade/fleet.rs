//! A fleet of the last release under load: three servers on etcd, probers, proxies, PostgreSQL and a volume's lease.

use super::fake_node::FakeNode;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::Status;
use tidegate_e2e::process::released_program;
use tidegate_e2e::testbed::{admin_page, client};
use tidegate_e2e::{Backend, Load, Process, program, until};
use tidegate_harness::databases::proxy::Routes;
use tidegate_harness::databases::{
    DATABASE, DatabaseTestbed, Host, TIMEOUT, TestDatabase, TestDatabaseSpec, WriteLoad,
};
use tidegate_harness::envoy;
use tidegate_store::Store;
use tidegate_store_etcd::Etcd;
use tokio::task::block_in_place;

const PROGRAMS: [&str; 5] = ["xds-server", "health-prober", "edge-proxy", "replica-agent", "tidegate"];
pub(super) const SERVERS: usize = 3;
/// The index of the endpoint in NL. The other permitted ones are in DE.
const IN_NL: usize = 1;
const REQUEST_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, Copy)]
pub(super) enum Version {
    Old,
    New,
}

/// A proxy and its clients.
pub(super) struct Proxy {
    name: &'static str,
    requests: Load,
    process: Process,
}

impl Proxy {
    /// Ends the requests, as a load balancer would, and then stops the proxy. Fails if any request has failed.
    pub(super) async fn retire(mut self) -> Result<()> {
        let (sent, failed) = self.requests.counts();
        println!("{}: {failed} of {sent} requests failed", self.name);
        self.requests.expect_no_failure().await.with_context(|| self.process.log_tail())?;
        self.process.stop(TIMEOUT).await;
        Ok(())
    }
}

pub(super) struct Fleet {
    pub(super) proxies: Vec<Proxy>,
    /// Writes at each member's own address.
    pub(super) writes: WriteLoad,
    /// Envoy's listeners for the database.
    pub(super) routes: Routes,
    pub(super) node: FakeNode,
    backends: Vec<Backend>,
    first_timeline: usize,
    store: Arc<Etcd>,
    pub(super) db: TestDatabase,
}

fn install(testbed: &DatabaseTestbed, version: Version) -> Result<()> {
    for name in PROGRAMS {
        let path = match version {
            Version::Old => released_program(name)?,
            Version::New => program(name)?,
        };
        testbed.install(&path)?;
    }
    Ok(())
}

impl Fleet {
    pub(super) async fn start() -> Result<Self> {
        let testbed = DatabaseTestbed::without_programs()?;
        testbed.install(&program("tidegate-stage")?)?;
        install(&testbed, Version::Old)?;
        let routes = Routes::free(&testbed)?;
        let spec = TestDatabaseSpec { servers: SERVERS, routes: Some(routes), ..TestDatabaseSpec::default() };
        let mut db = TestDatabase::start(testbed, &spec).await?;
        for server in &mut db.servers {
            let archive = db.testbed.paths.file(&server.name).join("store-archive");
            server.flags.push(format!("--archive-dir={}", archive.display()));
        }
        // The testbed's own endpoints do not count their requests.
        let mut backends = Vec::new();
        for (endpoint, address) in db.fleet.endpoints.iter_mut().zip(&db.fleet.addresses) {
            endpoint.kill().await;
            backends.push(Backend::start("payroll", *address).await?);
        }
        let location = db.store.store_url("/tidegate").parse()?;
        let store = Arc::new(block_in_place(|| Etcd::open(location))?);
        let records = tidegate_global::over(Arc::clone(&store) as _);
        let servers = db.servers.iter().map(|server| server.xds).collect();
        let node = block_in_place(|| FakeNode::start(&*records, servers))?;
        let first_timeline = timeline(&db.members[0].superuser().await?).await?;
        let writes = db.load();
        let mut fleet = Self { proxies: Vec::new(), writes, routes, node, backends, first_timeline, store, db };
        fleet.start_envoy().await?;
        Ok(fleet)
    }

    /// Replaces the programs on disk. Each process changes its version when it is next started.
    pub(super) fn install(&self, version: Version) -> Result<()> {
        block_in_place(|| install(&self.db.testbed, version))
    }

    async fn start_envoy(&mut self) -> Result<()> {
        let testbed = &self.db.testbed;
        let mut flags = vec![format!("--admin={}", testbed.address(Host::Control)?)];
        flags.extend(self.db.servers.iter().map(|server| format!("--xds={}", server.xds)));
        let mut command = vec!["bootstrap", "envoy", "--node=envoy", "--group=edge-de"];
        command.extend(flags.iter().map(String::as_str));
        let file = testbed.paths.file("envoy.json");
        std::fs::write(&file, self.db.tidegate(&command).await?)?;
        let program = envoy::find().context(tidegate_e2e::NO_ENVOY)?;
        let process = testbed.start("envoy", Host::Control, &program, envoy::arguments(&file, 0, 1))?;
        let listener = self.db.fleet.listener.context("the fleet has no listener")?;
        self.add_proxy("envoy", process, listener).await
    }

    pub(super) async fn start_edge(&mut self, name: &'static str) -> Result<()> {
        let testbed = &self.db.testbed;
        let listener = testbed.address(Host::Control)?;
        let routes = Routes::free(testbed)?;
        let mut args = vec![
            format!("--node={name}"),
            "--group=edge-de".to_owned(),
            format!("--state-dir={}", testbed.paths.file(name).display()),
            format!("--admin={}", testbed.address(Host::Control)?),
            format!("--listen-override=public={listener}"),
            format!("--listen-override=database/{DATABASE}/writer={}", routes.writer),
            format!("--listen-override=database/{DATABASE}/reader={}", routes.reader),
            "--drain-grace=1s".to_owned(),
            "--insecure-plaintext".to_owned(),
        ];
        args.extend(self.db.servers.iter().map(|server| format!("--server=http://{}", server.xds)));
        let process = testbed.start(name, Host::Control, &testbed.program("edge-proxy")?, args)?;
        self.add_proxy(name, process, listener).await
    }

    /// Waits until the proxy serves, and then puts it under load.
    async fn add_proxy(&mut self, name: &'static str, process: Process, listener: SocketAddr) -> Result<()> {
        let client = client()?;
        let request =
            || client.get(format!("http://{listener}/")).header("host", "payroll.test").header("x-class", "eu");
        let serves = || async { Ok(request().send().await?.error_for_status()?) };
        until(&format!("{name} serves"), TIMEOUT, serves).await.with_context(|| process.log_tail())?;
        self.proxies.push(Proxy { name, requests: Load::repeat(request(), REQUEST_INTERVAL), process });
        Ok(())
    }

    pub(super) async fn await_status(&self, server: usize, what: &str, holds: impl Fn(&Status) -> bool) -> Result<()> {
        until(what, TIMEOUT, || async {
            let status = self.db.status_at(server).await?;
            ensure!(holds(&status), "{status:?}");
            Ok(())
        })
        .await
    }

    /// Waits until one of the servers with these indexes leads, and returns its index.
    pub(super) async fn leader_among(&self, servers: &[usize]) -> Result<usize> {
        until(&format!("one of the servers {servers:?} leads"), TIMEOUT, || async {
            for server in servers {
                if self.db.status_at(*server).await?.leader.is_some_and(|leader| leader.here) {
                    return Ok(*server);
                }
            }
            anyhow::bail!("none does")
        })
        .await
    }

    /// Restarts a server with the installed program, and waits for the readiness probe of the chart.
    pub(super) async fn replace_server(&mut self, index: usize) -> Result<()> {
        let server = &mut self.db.servers[index];
        server.stop().await;
        server.start()?;
        let api = server.api;
        until(&format!("{} is ready", server.name), TIMEOUT, || admin_page(api, "/readyz")).await.map(drop)
    }

    /// The store's value of a key of the servers, such as `layout`.
    pub(super) fn stored(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let row = block_in_place(|| self.store.get(&format!("tidegate/v1/{name}")))?;
        Ok(row.map(|row| row.value))
    }

    pub(super) fn is_migrated(&self) -> Result<bool> {
        Ok(self.stored("layout")?.context("the store has no layout")? != 1_u32.to_be_bytes())
    }

    /// The backup that a server without `--store-backups` writes.
    pub(super) fn backup_of(&self, server: usize) -> PathBuf {
        self.db.testbed.paths.file(&self.db.servers[server].name).join("store-backups/layout-1.backup")
    }

    pub(super) fn config_dir(&self) -> PathBuf {
        self.db.testbed.paths.file("fleet")
    }

    pub(super) fn requests_in_nl(&self) -> u64 {
        self.backends[IN_NL].count()
    }

    /// Forbids NL while requests go there. Returns their number once the proxies have stopped sending them.
    pub(super) async fn narrow_residency(&self, leader: usize) -> Result<u64> {
        // The regions cost the same, so the first one that is not drained gets all requests.
        self.db.tidegate(&["drain", "aws", "--reason=to use NL"]).await?;
        let before = self.requests_in_nl();
        let is_used = || async { (self.requests_in_nl() > before).then_some(()).context("none") };
        until("requests go to NL", TIMEOUT, is_used).await?;
        replace_in(&self.config_dir().join("service.yaml"), "permitted: [DE, NL]", "permitted: [DE]")?;
        let dir = self.config_dir().display().to_string();
        self.db
            .tidegate(&["config", "apply", &dir, "--yes", "--yes-remove", "--accept-gap", "--reason=a new law"])
            .await?;
        let proxies = u32::try_from(self.proxies.len())?;
        let is_acknowledged = |status: &Status| status.edges == proxies && status.edges_acked == proxies;
        self.await_status(leader, "every proxy has the narrowing", is_acknowledged).await?;
        // Each client sends one request at a time, so its next one was routed after the acknowledgement.
        for proxy in &self.proxies {
            let (sent, _) = proxy.requests.counts();
            let has_moved_on = || async { (proxy.requests.counts().0 > sent).then_some(()).context("not yet") };
            until("the request in flight ends", TIMEOUT, has_moved_on).await?;
        }
        Ok(self.requests_in_nl())
    }

    /// Fails if the database lacks an acknowledged row, or if other members than `primaries`, in this order, have
    /// acknowledged any. PostgreSQL starts a timeline with each promotion, so it also shows one that no client saw.
    pub(super) async fn check_database(&self, primaries: &[usize]) -> Result<()> {
        let acks = self.writes.acks();
        let mut writers: Vec<usize> = acks.iter().map(|ack| ack.member).collect();
        writers.dedup();
        ensure!(writers == primaries, "these members acknowledged writes: {writers:?}");
        let primary = self.db.members[*primaries.last().context("no primary")?].superuser().await?;
        let switchovers = primaries.len() - 1;
        let failovers = timeline(&primary).await? - self.first_timeline - switchovers;
        let lost = self.writes.lost(&primary).await?;
        let failed = self.writes.failed();
        println!("{} of {} rows were lost; {failed} writes failed; {failovers} failovers", lost.len(), acks.len());
        ensure!(lost.is_empty() && failed == 0 && failovers == 0, "lost: {lost:?}");
        Ok(())
    }

    /// Fails if any client of a proxy saw a failure, or if the volume's lease lapsed.
    pub(super) async fn end_requests(&mut self) -> Result<()> {
        self.node.check_lease()?;
        for proxy in self.proxies.drain(..) {
            proxy.retire().await?;
        }
        Ok(())
    }
}

async fn timeline(primary: &tokio_postgres::Client) -> Result<usize> {
    let segment: String = primary.query_one("select pg_walfile_name(pg_current_wal_lsn())", &[]).await?.get(0);
    Ok(usize::from_str_radix(&segment[..8], 16)?)
}

fn replace_in(file: &Path, old: &str, new: &str) -> Result<()> {
    let text = std::fs::read_to_string(file)?;
    ensure!(text.contains(old), "{} lacks `{old}`", file.display());
    Ok(std::fs::write(file, text.replace(old, new))?)
}
