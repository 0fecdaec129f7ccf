//! A real Patroni cluster, used as the peer in `bench promotion` and to test the Patroni adapter.
//!
//! It uses the shortest timings that Patroni accepts: `ttl` 20 s, `loop_wait` 1 s, `retry_timeout` 3 s.

use super::load::{SCHEMA, WriteLoad};
use super::postgres::{bin, chown_to_postgres, connect, processes, signal_all};
use super::{DatabaseTestbed, Host, TIMEOUT, output};
use crate::etcd::Etcd;
use crate::process::Process;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::process::Command;
use tokio_postgres::{Client, Config};

/// The system interpreter. One in a home directory may be inaccessible to the PostgreSQL user.
const PYTHON: &str = "/usr/bin/python3";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Writes do not wait for standbys.
    Asynchronous,
    /// Writes wait for any one standby.
    Synchronous,
    /// A standby cluster, whose leader follows the PostgreSQL at this address.
    StandbyOf(SocketAddr),
}

/// One Patroni with its PostgreSQL.
#[derive(Debug)]
pub struct Node {
    /// `SCOPE-0` and so on.
    pub name: String,
    pub host: Host,
    /// REST API address, plaintext and unauthenticated.
    pub api: SocketAddr,
    /// PostgreSQL address, with `trust` authentication.
    pub postgres: SocketAddr,
    process: Option<Process>,
    testbed: Arc<DatabaseTestbed>,
}

impl Node {
    /// PostgreSQL's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.testbed.paths.file(&self.name)
    }

    /// Starts Patroni if it is not running.
    pub fn start(&mut self) -> Result<()> {
        if self.process.is_none() {
            let library = format!("PYTHONPATH={}", self.testbed.paths.file("python").display());
            let args = [&library, PYTHON, "-m", "patroni", &self.config_file().to_string_lossy()].map(str::to_owned);
            self.process =
                Some(self.testbed.start_unprivileged(&self.name, self.host, Path::new("env"), args.into())?);
        }
        Ok(())
    }

    /// Signals only the Patroni process.
    pub fn signal(&self, signal: Signal) {
        self.process.iter().for_each(|process| process.signal_if_running(signal));
    }

    /// Edits the configuration file and triggers a reload.
    pub fn reconfigure(&self, change: impl FnOnce(&mut Value)) -> Result<()> {
        let mut config = serde_json::from_slice(&std::fs::read(self.config_file())?)?;
        change(&mut config);
        std::fs::write(self.config_file(), config.to_string())?;
        self.signal(Signal::SIGHUP);
        Ok(())
    }

    /// Kills Patroni and PostgreSQL.
    pub async fn kill_machine(&mut self) {
        self.signal(Signal::SIGKILL);
        signal_all(&self.data(), Signal::SIGKILL);
        if let Some(mut process) = self.process.take() {
            process.kill().await;
        }
    }

    /// Connects as superuser.
    pub async fn superuser(&self) -> Result<Client> {
        connect(Config::new().hostaddr(self.postgres.ip()).port(self.postgres.port())).await
    }

    fn config_file(&self) -> PathBuf {
        self.data().with_extension("json")
    }

    fn configure(&self, scope: &str, store: &[SocketAddr], mode: Mode) -> Result<()> {
        let mut shared = json!({
            "ttl": 20, "loop_wait": 1, "retry_timeout": 3, "failsafe_mode": true,
            "postgresql": { "use_pg_rewind": true },
        });
        match mode {
            Mode::Asynchronous => {}
            Mode::Synchronous => {
                shared["synchronous_mode"] = json!("quorum");
                shared["synchronous_mode_strict"] = json!(true);
            }
            Mode::StandbyOf(primary) => {
                shared["standby_cluster"] = json!({ "host": primary.ip(), "port": primary.port() })
            }
        }
        let config = json!({
            "scope": scope,
            "name": self.name,
            "restapi": { "listen": self.api, "connect_address": self.api },
            "etcd3": { "hosts": store },
            "watchdog": { "mode": "off" },
            "bootstrap": { "dcs": shared, "initdb": ["data-checksums", "no-sync", { "wal-segsize": "1" }] },
            "postgresql": {
                "listen": self.postgres,
                "connect_address": self.postgres,
                "data_dir": self.data(),
                "bin_dir": bin().context("no PostgreSQL")?,
                "pgpass": self.data().with_extension("pgpass"),
                "authentication": { "superuser": { "username": "postgres" }, "replication": { "username": "replicator" } },
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "basebackup": { "checkpoint": "fast" },
                "parameters": { "unix_socket_directories": "", "wal_retrieve_retry_interval": "250ms" },
            },
        });
        std::fs::write(self.config_file(), config.to_string())?;
        chown_to_postgres(&self.config_file())
    }
}

/// A cluster with the role `app` and the table `written`. Several can share a testbed and an etcd.
#[derive(Debug)]
pub struct Patroni {
    pub nodes: Vec<Node>,
    mode: Mode,
    http: reqwest::Client,
}

impl Patroni {
    /// Whether `cargo xtask setup` has installed it.
    #[must_use]
    pub fn is_available() -> bool {
        installed().is_dir() && super::TestDatabase::is_available()
    }

    /// Starts the cluster `scope` with one to three nodes, and waits until it is [steady](Self::steady).
    pub async fn start(
        testbed: &Arc<DatabaseTestbed>,
        store: &Etcd,
        scope: &str,
        nodes: usize,
        mode: Mode,
    ) -> Result<Self> {
        ensure!(Self::is_available(), "no Patroni in {}: run `cargo xtask setup`", installed().display());
        let library = testbed.paths.file("python");
        if !library.exists() {
            output(Command::new("cp").arg("-aH").arg(installed()).arg(&library)).await?;
            output(Command::new("chmod").args(["-R", "a+rX"]).arg(&library)).await?;
        }
        let http = crate::http_client(TIMEOUT)?;
        let mut cluster = Self { nodes: Vec::new(), mode, http };
        for i in 0..nodes {
            let (name, host) = (format!("{scope}-{i}"), Host::Patroni(i));
            let (api, postgres) = (testbed.address(host)?, testbed.address(host)?);
            let mut node = Node { name, host, api, postgres, process: None, testbed: Arc::clone(testbed) };
            node.configure(scope, &store.clients(), mode)?;
            node.start()?;
            cluster.nodes.push(node);
        }
        let leader = cluster.steady().await.with_context(|| cluster.logs())?;
        if !matches!(mode, Mode::StandbyOf(_)) {
            cluster.nodes[leader].superuser().await?.batch_execute(SCHEMA).await?;
        }
        Ok(cluster)
    }

    /// Waits until one node leads and all others are streaming and promotable. Returns the leader's index.
    pub async fn steady(&self) -> Result<usize> {
        let follows = if self.mode == Mode::Synchronous { "quorum" } else { "replica" };
        let leader = until("Patroni is steady", TIMEOUT * 2, || async {
            let mut leaders = Vec::new();
            for (i, node) in self.nodes.iter().enumerate() {
                let get = |path: &str| self.http.get(format!("http://{}/{path}", node.api)).send();
                if get("primary").await?.status().is_success() || get("standby-leader").await?.status().is_success() {
                    node.superuser().await?;
                    leaders.push(i);
                    continue;
                }
                let status: Value = get(follows).await?.error_for_status()?.json().await?;
                ensure!(status["replication_state"] == "streaming", "{status}");
            }
            ensure!(leaders.len() == 1, "expected one leader, found {leaders:?}");
            Ok(leaders[0])
        });
        let leader = leader.await?;
        // PostgreSQL would outlive a killed harness, so record its pids for the next run to clean up.
        for node in &self.nodes {
            processes(&node.data()).into_iter().for_each(|pid| node.testbed.slot.process(pid.unsigned_abs()));
        }
        Ok(leader)
    }

    /// Switches over from the leader `from` to the node `to` with `POST /switchover`.
    pub async fn switch_over(&self, from: usize, to: usize) -> Result<()> {
        let request = json!({ "leader": self.nodes[from].name, "candidate": self.nodes[to].name });
        let response =
            self.http.post(format!("http://{}/switchover", self.nodes[from].api)).json(&request).send().await?;
        ensure!(response.status().is_success(), "Patroni's switchover: {}", response.text().await?);
        Ok(())
    }

    /// Starts a write load on every node.
    #[must_use]
    pub fn load(&self) -> WriteLoad {
        WriteLoad::start(self.nodes.iter().map(|node| node.postgres))
    }

    /// The tail of each node's log, for diagnostics.
    #[must_use]
    pub fn logs(&self) -> String {
        self.nodes.iter().map(|node| node.testbed.log_tail(&node.name)).collect()
    }
}

fn installed() -> PathBuf {
    crate::paths::tools().join("patroni")
}
