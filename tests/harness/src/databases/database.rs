//! A replicated test database with its members, etcd, servers and surrounding fleet.

use super::fleet::{self, EUROPE, Fleet, Region};
use super::load::{SCHEMA, WriteLoad, app};
use super::postgres::{SMALL_SEGMENT_MB, bin, chown_to_postgres, init_with_segments, newest_bin, run_single_user};
use super::proxy::Routes;
use super::{DATABASE, DatabaseTestbed, Member, Server, TIMEOUT, output};
use crate::consul::Consul;
use crate::etcd::Etcd;
use crate::paths::tool;
use crate::programs::{self, Secrets};
use crate::server_api;
use crate::timeline::{Icon, Timeline};
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use futures::future::select_ok;
use std::sync::Arc;
use tidegate_api::{DatabaseLine, ReplicaLine, Status};
use tokio::process::Command;
use tokio_postgres::Client;

const PREFIX: &str = "/tidegate";

/// Layout of a test database. The default is three synchronous members in Europe, one etcd member and one server.
#[derive(Debug, Clone)]
pub struct TestDatabaseSpec {
    /// One member per region, at most three. The first starts as the primary.
    pub regions: Vec<Region>,
    /// Number of standbys that must have a write before it is acknowledged. 0 means asynchronous.
    pub writes_wait_for: u8,
    /// The database's `lagMax`.
    pub lag_max: Option<&'static str>,
    /// The database's `restartGrace`.
    pub restart_grace: Option<&'static str>,
    pub wal_segment_mb: u32,
    /// Number of etcd members, at most three.
    pub store_members: usize,
    pub servers: usize,
    /// TCP routes declared in the database's configuration.
    pub routes: Option<Routes>,
    /// Use the newest supported PostgreSQL instead of Debian's.
    pub newest: bool,
    /// PostgreSQL settings, as `NAME = VALUE`.
    pub settings: &'static [&'static str],
}

impl Default for TestDatabaseSpec {
    fn default() -> Self {
        Self {
            regions: EUROPE.to_vec(),
            writes_wait_for: 1,
            lag_max: None,
            restart_grace: None,
            wal_segment_mb: SMALL_SEGMENT_MB,
            store_members: 1,
            servers: 1,
            routes: None,
            newest: false,
            settings: &[],
        }
    }
}

impl TestDatabaseSpec {
    /// The default layout, except that writes do not wait for a standby.
    pub fn asynchronous() -> Self {
        Self { writes_wait_for: 0, ..Self::default() }
    }
}

/// The database `payroll`, with a role `app` and a table `written`. Dropping it stops all its processes.
///
/// ```no_run
/// # use tidegate_harness::databases::{TestDatabase, DatabaseTestbed, TestDatabaseSpec};
/// # async fn example() -> anyhow::Result<()> {
/// let db = TestDatabase::start(DatabaseTestbed::on_loopback()?, &TestDatabaseSpec::default()).await?;
/// let load = db.load();
/// db.tidegate(&["switchover", "payroll", "--to", "pg-b", "--reason", "practice"]).await?;
/// assert_eq!(db.steady().await?, 1);
/// assert!(load.lost(&db.writer().await?).await?.is_empty());
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct TestDatabase<M = Member> {
    /// `pg-a`, `pg-b` and `pg-c`, or `my-a`, `my-b` and `my-c`.
    pub members: Vec<M>,
    /// One of these is the failover coordinator.
    pub servers: Vec<Server>,
    /// The shared etcd. Each agent tries the member with its own index first.
    pub store: Etcd,
    pub fleet: Fleet,
    pub(super) api: server_api::ApiClient,
    secrets: Secrets,
    /// The keys of the database's `spec`, apart from its members and routes.
    pub(super) head: Vec<String>,
    pub(super) routes: Option<Routes>,
    pub testbed: Arc<DatabaseTestbed>,
}

impl<M: Sync> TestDatabase<M> {
    /// Starts etcd, and prepares the CA and the servers.
    pub(super) async fn without_members(
        testbed: Arc<DatabaseTestbed>,
        spec: &TestDatabaseSpec,
        head: Vec<String>,
    ) -> Result<Self> {
        let (store, secrets) = (testbed.etcd(spec.store_members).await?, programs::secrets(&testbed.paths)?);
        output(Command::new(testbed.program("tidegate")?).args(["pki", "init", "--dir"]).arg(testbed.folder())).await?;
        chown_to_postgres(&testbed.paths.file("ca.pem"))?;
        let mut servers = Vec::new();
        for i in 0..spec.servers {
            let store_url = store.store_url_preferring(i % spec.store_members, PREFIX);
            servers.push(Server::new(&testbed, i, store_url, secrets.clone()).await?);
        }
        let api = server_api::ApiClient::new(&servers.iter().map(|s| s.api).collect::<Vec<_>>(), &secrets.token)?;
        let (members, fleet, routes) = (Vec::new(), Fleet::default(), spec.routes);
        Ok(Self { members, servers, store, fleet, api, secrets, head, routes, testbed })
    }

    /// The `--store` of the member with this index.
    pub(super) fn store_url(&self, i: usize) -> String {
        self.store.store_url_preferring(i % self.store.clients().len(), PREFIX)
    }

    pub(super) fn start_servers(&mut self) -> Result<()> {
        self.fleet = Fleet::start(&self.testbed, &self.servers, &self.secrets)?;
        self.servers.iter_mut().try_for_each(Server::start)
    }

    /// Runs `tidegate` with an admin token and returns its standard output.
    pub async fn tidegate(&self, args: &[&str]) -> Result<String> {
        let apis = self.servers.iter().map(|server| server.api);
        let mut command = Command::from(self.testbed.paths.cli(apis, &self.secrets.token_file)?);
        output(command.args(args).arg("--insecure-plaintext")).await
    }

    /// The status according to the server with this index.
    pub async fn status_at(&self, server: usize) -> Result<Status> {
        self.api.at(server).status().await
    }

    /// Returns the coordinator's index and its view of the database.
    pub async fn coordinator(&self) -> Result<(usize, DatabaseLine)> {
        let query = |i| Box::pin(async move { anyhow::Ok((i, self.api.at(i).database(DATABASE).await?)) });
        Ok(select_ok((0..self.servers.len()).map(query)).await?.0)
    }

    /// Polls `GET /v1/databases` until the database satisfies `holds`.
    pub async fn wait_for(&self, what: &str, holds: impl Fn(&DatabaseLine) -> bool) -> Result<DatabaseLine> {
        until(what, TIMEOUT, || async {
            let (_, line) = self.coordinator().await?;
            ensure!(holds(&line), "{line:?}");
            Ok(line)
        })
        .await
    }
}

impl TestDatabase {
    /// Whether PostgreSQL and etcd are installed.
    #[must_use]
    pub fn is_available() -> bool {
        bin().is_some() && tool("etcd").is_some()
    }

    /// Creates the database, starts everything, and waits until it is [steady](Self::steady).
    pub async fn start(testbed: Arc<DatabaseTestbed>, spec: &TestDatabaseSpec) -> Result<Self> {
        let mut db = Self::start_unmanaged(testbed, spec, "payroll/eu").await?;
        db.start_servers()?;
        db.steady().await.with_context(|| db.logs())?;
        Ok(db)
    }

    /// Like [`Self::start`], but each of the two servers is a cell. The global store is `consul`, or else the etcd.
    pub async fn start_in_cells(
        testbed: Arc<DatabaseTestbed>,
        spec: &TestDatabaseSpec,
        consul: Option<&Consul>,
    ) -> Result<Self> {
        let mut db = Self::start_members(testbed, spec, "payroll/eu", consul).await?;
        db.fleet = Fleet::start(&db.testbed, &db.servers, &db.secrets)?;
        fleet::split_into_cells(&db.testbed, &mut db.servers, &db.members[0].store)?;
        db.servers.iter_mut().try_for_each(Server::start)?;
        db.steady().await.with_context(|| db.logs())?;
        Ok(db)
    }

    /// Starts only the members and their etcd, with data of `class`. No server or fleet is started.
    pub(crate) async fn start_unmanaged(
        testbed: Arc<DatabaseTestbed>,
        spec: &TestDatabaseSpec,
        class: &str,
    ) -> Result<Self> {
        Self::start_members(testbed, spec, class, None).await
    }

    async fn start_members(
        testbed: Arc<DatabaseTestbed>,
        spec: &TestDatabaseSpec,
        class: &str,
        consul: Option<&Consul>,
    ) -> Result<Self> {
        let bin = if spec.newest { newest_bin(testbed.folder()).await? } else { bin().context("no PostgreSQL")? };
        let lag = spec.lag_max.map(|lag| format!("lagMax: {lag}"));
        let head =
            [format!("writesWaitFor: {}", spec.writes_wait_for), format!("class: {class}")].into_iter().chain(lag);
        let grace = spec.restart_grace.map(|grace| format!("restartGrace: {grace}"));
        let mut db = Self::without_members(testbed, spec, head.chain(grace).collect()).await?;
        for (i, region) in spec.regions.iter().enumerate() {
            let store = consul.map_or_else(|| db.store_url(i), |consul| consul.store_url_preferring(i, PREFIX));
            db.members.push(Member::new(&db.testbed, i, *region, store, bin.clone()).await?);
        }
        db.write_file()?;
        let first = db.members.first().context("a database needs a member")?;
        init_with_segments(&bin, &first.data(), spec.wal_segment_mb).await?;
        // The evidence parser expects Unix timestamps.
        let settings = ["log_line_prefix = '%n '"]
            .iter()
            .chain(spec.settings)
            .map(|setting| format!("\nalter system set {setting}"));
        let roles = format!("create role tidegate_standby superuser replication login; {SCHEMA}");
        run_single_user(&bin, &first.data(), &(roles + &settings.collect::<String>())).await?;
        first.bootstrap().await?;
        db.members.iter_mut().try_for_each(Member::start)?;
        Ok(db)
    }

    /// Writes the current members into the database's file, which running agents and servers reread.
    pub fn write_file(&self) -> Result<()> {
        fleet::write_database(&self.testbed, &self.head, self.members.iter().map(Member::entry), self.routes)
    }

    /// Declares and starts one more member.
    pub async fn add_member(&mut self, promote: bool) -> Result<()> {
        let (i, bin) = (self.members.len(), self.members[0].bin.clone());
        let mut member = Member::new(&self.testbed, i, EUROPE[i], self.store_url(i), bin).await?;
        member.promote = promote;
        self.members.push(member);
        self.write_file()?;
        self.members[i].start()
    }

    /// Flags that let another deployment's server replace the first server here.
    pub(crate) fn coordinator_flags(&self) -> Vec<String> {
        let own = vec![
            format!("--store={}", self.servers[0].store),
            format!("--cost-dir={}", self.testbed.paths.file("cost").display()),
        ];
        [own, self.servers[0].coordinator_flags()].concat()
    }

    /// Directs further queries to `api` and waits until the database is steady.
    pub(crate) async fn managed_by(&mut self, api: server_api::ApiClient) -> Result<()> {
        self.api = api;
        self.steady().await.map(drop).with_context(|| self.logs())
    }

    /// Waits until the primary accepts writes and all other members are streaming and promotable. Returns the primary's
    /// index.
    pub async fn steady(&self) -> Result<usize> {
        until("the database is steady", TIMEOUT, || async {
            let (_, line) = self.coordinator().await?;
            let ready =
                line.outlook.iter().all(|b| b.runbook == "blocked-forbidden" || b.why.contains("promote: false"));
            let is_fit = |(shown, member): (&ReplicaLine, &Member)| {
                let is_healthy = shown.health == "healthy" || (shown.health == "degraded" && self.fleet.is_down);
                is_healthy && shown.counted == member.promote && shown.position.is_some()
            };
            let healthy =
                line.members.len() == self.members.len() && line.members.iter().zip(&self.members).all(is_fit);
            ensure!(line.phase == "steady" && line.error.is_none() && ready && healthy, "{line:?}");
            let primary = self.members.iter().position(|m| Some(&m.name) == line.primary.as_ref());
            let primary = primary.context("no primary")?;
            let streaming = "select 1 from pg_stat_replication where state = 'streaming'";
            let standbys = self.members[primary].superuser().await?.query(streaming, &[]).await?.len();
            ensure!(standbys + 1 == self.members.len(), "{standbys} standbys are streaming: {line:?}");
            app(self.members[primary].writer).await?;
            Ok(primary)
        })
        .await
    }

    /// Connects as `app` to the current primary's writer port.
    pub async fn writer(&self) -> Result<Client> {
        Ok(select_ok(self.members.iter().map(|member| Box::pin(app(member.writer)))).await?.0)
    }

    /// Waits until a member other than the initial primary acknowledges a write, then prints and returns that member.
    pub(crate) async fn await_first_commit(&self, load: &WriteLoad, timeline: &Timeline) -> Result<&Member> {
        let first = load.first(|ack| ack.member != 0).await?;
        let member = &self.members[first.member];
        let text = format!("first commit on {} in {}", member.name, member.region.name);
        timeline.log_at(first.acked_ns, Icon::Moved, &text);
        Ok(member)
    }

    /// Starts a write load on every member's writer port.
    #[must_use]
    pub fn load(&self) -> WriteLoad {
        WriteLoad::start(self.members.iter().map(|member| member.writer))
    }

    /// The tail of each component's log, for diagnostics.
    #[must_use]
    pub fn logs(&self) -> String {
        let members = self.members.iter().flat_map(|m| ["guard", "agent"].map(|part| format!("{} {part}", m.name)));
        members.chain(self.servers.iter().map(|s| s.name.clone())).map(|name| self.testbed.log_tail(&name)).collect()
    }
}
