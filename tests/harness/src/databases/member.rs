//! A database member: its watchdog, agent and PostgreSQL, each of which can be killed, paused and restarted.

use super::fleet::MemberEntry;
use super::postgres::{chown_to_postgres, connect, processes, signal_all, unprivileged_command};
use super::testbed::{DatabaseTestbed, Host, flags};
use super::{DATABASE, Region, certificate, output};
use crate::clock::now_ns;
use crate::process::Process;
use anyhow::Result;
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_postgres::{Client, Config};

/// A component running on a member's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberProcess {
    /// `replica-agent run`, with the gate.
    Agent,
    /// `replica-agent guard`.
    Watchdog,
    /// All processes of PostgreSQL.
    Postgres,
}

/// Every component on a member's host.
pub const ALL_PROCESSES: &[MemberProcess] = &[MemberProcess::Agent, MemberProcess::Watchdog, MemberProcess::Postgres];

/// A path at which each member sees its own directory, as separate hosts would. Tablespaces need that.
pub const OWN_DIRECTORY: &str = "/proc/self/fd/9";

#[derive(Debug)]
pub struct Member {
    /// `pg-a`, `pg-b` or `pg-c`.
    pub name: String,
    pub region: Region,
    pub host: Host,
    /// The agent's RPC address.
    pub agent: SocketAddr,
    /// Gate address for writers.
    pub writer: SocketAddr,
    /// Gate address for standbys.
    pub replication: SocketAddr,
    /// Gate address for readers.
    pub reader: SocketAddr,
    pub metrics: SocketAddr,
    /// Whether it may become primary.
    pub promote: bool,
    /// Directory of PostgreSQL's programs.
    pub bin: PathBuf,
    /// More flags for the agent, applied at its next start.
    pub flags: Vec<String>,
    /// The agent's environment, applied at its next start.
    pub env: Vec<(String, String)>,
    /// Value of `--store`, applied at the next start.
    pub store: String,
    /// Times at which the agent was killed, in ns since boot. The gate closed at those times without logging it.
    pub(super) killed_ns: Vec<u64>,
    watchdog_process: Option<Process>,
    agent_process: Option<Process>,
    testbed: Arc<DatabaseTestbed>,
}

impl Member {
    pub(super) async fn new(
        testbed: &Arc<DatabaseTestbed>,
        number: usize,
        region: Region,
        store: String,
        bin: PathBuf,
    ) -> Result<Self> {
        let host = Host::Member(number);
        let member = Self {
            name: format!("pg-{}", char::from(b'a' + number as u8)),
            region,
            host,
            agent: testbed.address(host)?,
            writer: testbed.address(host)?,
            replication: testbed.address(host)?,
            reader: testbed.address(host)?,
            metrics: testbed.address(host)?,
            promote: true,
            bin,
            flags: Vec::new(),
            env: Vec::new(),
            store,
            killed_ns: Vec::new(),
            watchdog_process: None,
            agent_process: None,
            testbed: Arc::clone(testbed),
        };
        for folder in ["", "run", "state"].map(|name| member.file(name)) {
            std::fs::create_dir_all(&folder)?;
            chown_to_postgres(&folder)?;
        }
        certificate(testbed, "agent", &format!("{DATABASE}.{}", member.name), host, &member.file("own.pem")).await?;
        Ok(member)
    }

    pub(super) fn entry(&self) -> MemberEntry<'_> {
        let Self { name, region, host, agent, writer, replication, reader, promote, .. } = self;
        let more = format!("writer: {writer}, replication: {replication}, reader: {reader}, promote: {promote}");
        MemberEntry { name, host: *host, region: *region, agent: *agent, more }
    }

    /// A path in the member's directory. `state` is the agent's `--state-dir`, and `run` holds the sockets.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.testbed.folder().join(&self.name).join(name)
    }

    /// PostgreSQL's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.file("data")
    }

    /// Pids of its PostgreSQL processes.
    #[must_use]
    pub fn postgres(&self) -> Vec<i32> {
        processes(&self.data())
    }

    /// Its agent and its watchdog, if they were started.
    pub(crate) fn agent_processes(&self) -> impl Iterator<Item = &Process> {
        self.agent_process.iter().chain(&self.watchdog_process)
    }

    /// Connects as superuser to PostgreSQL's socket, bypassing the gate.
    pub async fn superuser(&self) -> Result<Client> {
        connect(Config::new().host_path(self.file("run"))).await
    }

    /// Signals those of `parts` that are running.
    pub fn signal(&self, parts: &[MemberProcess], signal: Signal) {
        for part in parts {
            match part {
                MemberProcess::Agent => self.agent_process.iter().for_each(|process| process.signal_if_running(signal)),
                MemberProcess::Watchdog => {
                    self.watchdog_process.iter().for_each(|process| process.signal_if_running(signal))
                }
                MemberProcess::Postgres => signal_all(&self.data(), signal),
            }
        }
    }

    /// Kills `parts` simultaneously, so that none observes another's exit.
    pub async fn kill(&mut self, parts: &[MemberProcess]) {
        self.signal(parts, Signal::SIGSTOP);
        if parts.contains(&MemberProcess::Agent) {
            self.killed_ns.push(now_ns());
        }
        self.signal(parts, Signal::SIGKILL);
        let children =
            [(MemberProcess::Agent, &mut self.agent_process), (MemberProcess::Watchdog, &mut self.watchdog_process)];
        for (part, process) in children {
            if let Some(mut process) = process.take_if(|_| parts.contains(&part)) {
                process.kill().await;
            }
        }
    }

    /// Stops the agent and watchdog with SIGTERM, as a service manager would. PostgreSQL shuts down cleanly.
    pub async fn stop(&mut self) {
        for mut process in [self.agent_process.take(), self.watchdog_process.take()].into_iter().flatten() {
            process.stop(super::TIMEOUT).await;
            self.killed_ns.push(now_ns());
        }
    }

    /// Starts the watchdog and agent if they are not running.
    pub fn start(&mut self) -> Result<()> {
        self.watchdog_process.take_if(|process| process.exit_status().is_some());
        self.agent_process.take_if(|process| process.exit_status().is_some());
        let program = vec![self.testbed.shared_program("replica-agent")?.display().to_string()];
        if self.watchdog_process.is_none() {
            self.watchdog_process =
                Some(self.spawn("guard", [program.clone(), self.subcommand_args("guard")].concat())?);
        }
        if self.agent_process.is_none() {
            // Set the environment after switching user; otherwise a preloaded library would create its files as root.
            let env = self.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let args = [
                env,
                program,
                self.subcommand_args("run"),
                self.identity_args(),
                self.listener_args(),
                self.flags.clone(),
            ];
            self.agent_process = Some(self.spawn("agent", args.concat())?);
        }
        Ok(())
    }

    /// Runs `env` with these arguments, and with [`OWN_DIRECTORY`].
    fn spawn(&self, part: &str, args: Vec<String>) -> Result<Process> {
        let shell = vec!["-c".to_owned(), "exec env \"$@\" 9<\"$0\"".to_owned(), self.file("").display().to_string()];
        self.testbed.start_unprivileged(
            &format!("{} {part}", self.name),
            self.host,
            Path::new("sh"),
            [shell, args].concat(),
        )
    }

    /// Writes the database's initial record, with this member as primary.
    pub(super) async fn bootstrap(&self) -> Result<()> {
        let mut command = unprivileged_command(&self.testbed.shared_program("replica-agent")?, "KILL");
        output(command.args(self.subcommand_args("found")).args(self.identity_args())).await.map(drop)
    }

    fn subcommand_args(&self, verb: &str) -> Vec<String> {
        let (data, bin, run) = (self.data(), &self.bin, self.file("run"));
        let owned = flags(&[("--data", &data.display()), ("--bin", &bin.display()), ("--run", &run.display())]);
        [vec![verb.to_owned()], owned].concat()
    }

    fn identity_args(&self) -> Vec<String> {
        let config = super::fleet::database_file(&self.testbed);
        let mut args = flags(&[("--config", &config.display()), ("--member", &self.name), ("--store", &self.store)]);
        args.extend(self.testbed.can_cut().then(|| "--insecure-plaintext".to_owned()));
        args
    }

    fn listener_args(&self) -> Vec<String> {
        let certificate = self.file("own.pem");
        let mut args = flags(&[
            ("--state-dir", &self.file("state").display()),
            ("--listen", &self.agent),
            ("--writer", &self.writer),
            ("--replication", &self.replication),
            ("--reader", &self.reader),
            ("--metrics", &self.metrics),
            ("--tls-cert", &certificate.display()),
            ("--tls-ca", &self.testbed.paths.file("ca.pem").display()),
        ]);
        // The load uses plaintext, which a listener with a certificate accepts only from loopback.
        args.extend(if self.testbed.can_cut() {
            ["--standby-sslmode=disable", "--insecure-trust"].map(str::to_owned).to_vec()
        } else {
            flags(&[("--gate-cert", &certificate.display())])
        });
        args
    }
}
