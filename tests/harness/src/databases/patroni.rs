//! A real Patroni cluster: the peer of `bench promotion`, and what the adaptor for Patroni's users is tested with.
//!
//! Its times are the shortest that Patroni accepts: `ttl` 20 s, `loop_wait` 1 s, `retry_timeout` 3 s.

use super::load::{Load, SCHEMA};
use super::postgres::{bin, connect, give, processes, signal_all};
use super::{Ground, Host, PATIENCE, output, until};
use crate::etcd::Etcd;
use crate::process::Running;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::process::Command;
use tokio_postgres::{Client, Config};

/// The system's own: one in somebody's home may be closed to PostgreSQL's user.
const PYTHON: &str = "/usr/bin/python3";

/// How a cluster replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Writes wait for nobody.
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
    /// Its machine.
    pub host: Host,
    /// Its REST API, in plain text and without a password.
    pub api: SocketAddr,
    /// Its PostgreSQL, which trusts everybody.
    pub postgres: SocketAddr,
    process: Option<Running>,
    ground: Arc<Ground>,
}

impl Node {
    /// PostgreSQL's data.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.ground.paths.file(&self.name)
    }

    /// Starts Patroni, unless it runs.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&mut self) -> Result<()> {
        if self.process.is_none() {
            let library = format!("PYTHONPATH={}", self.ground.paths.file("python").display());
            let args = [&library, PYTHON, "-m", "patroni", &self.config_file().to_string_lossy()].map(str::to_owned);
            self.process =
                Some(self.ground.start_unprivileged(&self.name, self.host, Path::new("env"), args.into())?);
        }
        Ok(())
    }

    /// Sends a signal to Patroni alone.
    pub fn signal(&self, signal: Signal) {
        self.process.iter().for_each(|process| process.signal(signal));
    }

    /// Changes its configuration file, and has Patroni read it again soon.
    ///
    /// # Errors
    /// When the file cannot be read or written.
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

    /// A session of the superuser.
    ///
    /// # Errors
    /// When PostgreSQL does not serve.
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
        give(&self.config_file())
    }
}

/// A cluster with the role `app` and the table `written`. Several can share a ground and an etcd.
#[derive(Debug)]
pub struct Patroni {
    /// Its members.
    pub nodes: Vec<Node>,
    mode: Mode,
    http: reqwest::Client,
}

impl Patroni {
    /// Whether `cargo xtask setup` has installed it.
    #[must_use]
    pub fn is_possible() -> bool {
        installed().is_dir() && super::Cell::is_possible()
    }

    /// Starts the cluster `scope` with one to three nodes, and waits until it is [steady](Self::steady).
    ///
    /// # Errors
    /// With the nodes' last words, when it does not come up.
    pub async fn start(ground: &Arc<Ground>, store: &Etcd, scope: &str, nodes: usize, mode: Mode) -> Result<Self> {
        ensure!(Self::is_possible(), "no Patroni in {}: run `cargo xtask setup`", installed().display());
        let library = ground.paths.file("python");
        if !library.exists() {
            output(Command::new("cp").arg("-aH").arg(installed()).arg(&library)).await?;
            output(Command::new("chmod").args(["-R", "a+rX"]).arg(&library)).await?;
        }
        let http = reqwest::Client::builder().timeout(PATIENCE).no_proxy().build()?;
        let mut cluster = Self { nodes: Vec::new(), mode, http };
        for i in 0..nodes {
            let (name, host) = (format!("{scope}-{i}"), Host::Patroni(i));
            let (api, postgres) = (ground.address(host)?, ground.address(host)?);
            let mut node = Node { name, host, api, postgres, process: None, ground: Arc::clone(ground) };
            node.configure(scope, &store.clients(), mode)?;
            node.start()?;
            cluster.nodes.push(node);
        }
        let leader = cluster.steady().await.with_context(|| cluster.words())?;
        if !matches!(mode, Mode::StandbyOf(_)) {
            cluster.nodes[leader].superuser().await?.batch_execute(SCHEMA).await?;
        }
        Ok(cluster)
    }

    /// Waits until one node leads, and all others stream and could follow it. Gives the leader's number.
    ///
    /// # Errors
    /// When that does not come in time.
    pub async fn steady(&self) -> Result<usize> {
        let follows = if self.mode == Mode::Synchronous { "quorum" } else { "replica" };
        let leader = until("Patroni is steady", PATIENCE * 2, || async {
            let mut leaders = Vec::new();
            for (i, node) in self.nodes.iter().enumerate() {
                let ask = |path: &str| self.http.get(format!("http://{}/{path}", node.api)).send();
                if ask("primary").await?.status().is_success() || ask("standby-leader").await?.status().is_success() {
                    node.superuser().await?;
                    leaders.push(i);
                    continue;
                }
                let said: Value = ask(follows).await?.error_for_status()?.json().await?;
                ensure!(said["replication_state"] == "streaming", "{said}");
            }
            ensure!(leaders.len() == 1, "{leaders:?} lead");
            Ok(leaders[0])
        });
        let leader = leader.await?;
        // Its PostgreSQL would outlive a stage that is killed: the next run then ends it.
        for node in &self.nodes {
            processes(&node.data()).into_iter().for_each(|pid| node.ground.slot.process(pid.unsigned_abs()));
        }
        Ok(leader)
    }

    /// Hands over from the leader `from` to the node `to`, by `POST /switchover`.
    ///
    /// # Errors
    /// With Patroni's words, when it refuses.
    pub async fn switch_over(&self, from: usize, to: usize) -> Result<()> {
        let wish = json!({ "leader": self.nodes[from].name, "candidate": self.nodes[to].name });
        let answer = self.http.post(format!("http://{}/switchover", self.nodes[from].api)).json(&wish).send().await?;
        ensure!(answer.status().is_success(), "Patroni's switchover: {}", answer.text().await?);
        Ok(())
    }

    /// Begins to write at every node.
    #[must_use]
    pub fn load(&self) -> Load {
        Load::start(self.nodes.iter().map(|node| node.postgres))
    }

    /// The end of each node's log, for whoever asks why.
    #[must_use]
    pub fn words(&self) -> String {
        self.nodes.iter().map(|node| node.ground.last_words(&node.name)).collect()
    }
}

fn installed() -> PathBuf {
    crate::kubernetes::tools().join("patroni")
}
