//! The PostgreSQL engine: wires up the event loop and the gate.
//!
//! The agent manages these settings:
//!
//! - `listen_addresses`, `port`, socket settings, `hot_standby`, `recovery_target*`, `primary_conninfo`,
//!   `primary_slot_name`: pins them.
//! - `synchronous_standby_names`, `wal_keep_size`, `wal_receiver_timeout`, `wal_retrieve_retry_interval`: sets them,
//!   but `ALTER SYSTEM` and lines after its `include_if_exists` win.
//! - `client_min_messages`: sets it to `notice`, because a warning tells the gate that a commit's wait was cancelled.
//! - `max_connections`, `max_worker_processes`, `max_wal_senders`, `max_prepared_transactions`,
//!   `max_locks_per_transaction`: restarts a standby with the primary's limit if its own is lower.
//! - `max_standby_streaming_delay`: ends the readers that hold up replay during a failover.
//!
//! While the restore of a dump locks the schema `tidegate`, lag appears to grow and can block an asynchronous failover.

use crate::agent::{self, AgentDeps, DataDir, RunningAgent};
use crate::args::{BootstrapArgs, RunArgs};
use crate::clock;
use crate::engine::{Engine, Role};
use crate::gate::{Gate, GateSettings, MemberAccess, OpenPorts, certificate};
use crate::global_store::store;
use crate::member::{MemberIdentity, ReplicationLogin, slot_name};
use crate::sql::Sql;
use crate::stamp_file::StampFile;
use anyhow::{Context, ensure};
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidegate_config::Database;
use tidegate_domain::{Epoch, FailoverPhase};
use tidegate_failover::core::agent::{ConfirmationRequest, GateAccess, PostgresRole};
use tidegate_failover::wire::{AgentCommand, AgentResponse};
use tidegate_failover::{Agents, DatabaseRecordStore};
use tidegate_identity::{Identity, refuse_plain_text};
use tidegate_process::metrics::Registry;
use tokio::task::JoinSet;
use tonic::Status;

#[derive(Debug)]
pub(crate) struct Postgres {
    agent: RunningAgent,
    gate: Arc<Gate>,
    peers: Arc<ArcSwap<Agents>>,
    identity: Option<Arc<Identity>>,
    insecure_plaintext: bool,
    _ports: OpenPorts,
}

fn bind_ports(run: &RunArgs) -> anyhow::Result<BTreeMap<GateAccess, TcpListener>> {
    let all = [
        (GateAccess::Writer, Some(run.writer.context("PostgreSQL needs --writer")?)),
        (GateAccess::Replication, Some(run.replication.context("PostgreSQL needs --replication")?)),
        (GateAccess::Reader, run.reader),
    ];
    let all = all.into_iter().filter_map(|(port, address)| Some((port, address?)));
    let exposed = all.clone().filter(|(_, at)| run.gate_cert.is_none() && !at.ip().is_loopback());
    let exposed: Vec<_> = exposed.map(|(_, at)| format!("the gate port at {at} (--gate-cert)")).collect();
    refuse_plain_text(&exposed, run.member_args.insecure_plaintext)?;
    let bind = |(port, address): (GateAccess, SocketAddr)| {
        TcpListener::bind(address).map(|bound| (port, bound)).with_context(|| format!("{port:?} at {address}"))
    };
    all.map(bind).collect()
}

fn peers(database: &Database, identity: Option<Arc<Identity>>, insecure_plaintext: bool) -> anyhow::Result<Agents> {
    let members = database.members.iter().map(|member| (member.id, member.agent.as_str()));
    Ok(Agents::new(database.name.as_str(), members, identity, insecure_plaintext)?)
}

fn replication_login(run: &RunArgs) -> anyhow::Result<ReplicationLogin> {
    // PostgreSQL resolves relative paths from its data directory.
    let absolute_path = |file: Option<&PathBuf>| file.map(std::path::absolute).transpose();
    // With a CA file, libpq verifies the certificate even under `require`.
    let default_ca = if run.standby_sslmode.starts_with("verify") { run.tls.tls_ca.as_ref() } else { None };
    Ok(ReplicationLogin {
        user: run.standby_user.clone(),
        passfile: absolute_path(run.standby_passfile.as_ref())?,
        sslrootcert: absolute_path(run.standby_ca.as_ref().or(default_ca))?,
        sslmode: run.standby_sslmode.clone(),
    })
}

#[tonic::async_trait]
impl Engine for Postgres {
    /// The epoch equals the current timeline, so that each promotion's timeline matches its epoch.
    async fn found(args: &BootstrapArgs) -> anyhow::Result<(Epoch, FailoverPhase)> {
        let data = args.paths.data()?;
        let program = args.paths.bin.join("pg_controldata");
        let output = std::process::Command::new(&program).env("LC_ALL", "C").arg("-D").arg(&data).output();
        let output = output.with_context(|| program.display().to_string())?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        let text = String::from_utf8_lossy(&output.stdout);
        let timeline =
            text.lines().find_map(|line| line.strip_prefix("Latest checkpoint's TimeLineID:")?.trim().parse().ok());
        ensure!(
            data.join("postgresql.conf").is_file(),
            "{} contains no postgresql.conf. Debian keeps it in /etc/postgresql: move it here with pg_hba.conf and \
             pg_ident.conf, and remove the lines that set file and directory paths",
            data.display()
        );
        let timeline = timeline.with_context(|| format!("{}: no timeline", program.display()))?;
        Ok((Epoch(timeline), FailoverPhase::Steady))
    }

    async fn start(
        run: &RunArgs,
        me: Arc<MemberIdentity>,
        identity: Option<Arc<Identity>>,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Arc<Self>> {
        let database = me.database();
        let insecure_plaintext = run.member_args.insecure_plaintext;
        let data = run.paths.data()?;
        let login = replication_login(run)?;
        let ports = bind_ports(run)?;
        let tls = run.gate_cert.as_deref().map(certificate).transpose()?;
        let peers = Arc::new(ArcSwap::from_pointee(peers(&database, identity.clone(), insecure_plaintext)?));
        let sql = || Sql::new(run.paths.run.clone(), run.role.clone());
        let os_user = nix::unistd::User::from_uid(nix::unistd::geteuid())?.map(|user| user.name);
        let settings = GateSettings {
            socket: run.paths.run.join(".s.PGSQL.5432"),
            sessions_max: run.sessions_max,
            threads: run.gate_threads,
            own_roles: os_user.into_iter().chain([run.role.clone()]).collect(),
            trusts_network: run.insecure_trust,
            tls,
            member: Some(Arc::new(MemberAccess::new(Arc::clone(&me), sql(), login.clone()))),
        };
        let state = run.state_dir.clone();
        let deps = AgentDeps {
            data_dir: DataDir {
                data,
                bin: run.paths.bin.clone(),
                state,
                name: me.name.to_string(),
                slot: slot_name(me.id),
                login,
            },
            sql: sql(),
            stamp_file: StampFile::new(&run.state_dir),
            watchdog: run.paths.watchdog_socket(),
            records: DatabaseRecordStore::new(store(&run.member_args).await?, database.name.as_str()),
            agents: Arc::clone(&peers),
            wal_retention: u64::from(run.wal_retention) << 20,
            me,
        };
        let agent = agent::start(deps, tasks).await.context("--state-dir")?;
        let gate = Arc::new(Gate::new(settings, Arc::clone(&agent.gate_state)));
        if let Some(file) = &run.gate_cert {
            identity.iter().for_each(|identity| identity.track_expiry("door", file));
            tasks.spawn(Arc::clone(&gate).watch_certificate(file.clone()));
        }
        Ok(Arc::new(Self { _ports: gate.open(&ports)?, agent, gate, peers, identity, insecure_plaintext }))
    }

    async fn execute(self: Arc<Self>, command: AgentCommand) -> Result<AgentResponse, Status> {
        self.agent.execute(command).await
    }

    async fn confirm(&self, request: ConfirmationRequest) -> Result<(), Status> {
        self.agent.confirm(request).await
    }

    async fn drain(&self) {
        self.agent.drain().await;
    }

    fn reconfigure(&self, next: &Database) -> anyhow::Result<()> {
        self.peers.store(Arc::new(peers(next, self.identity.clone(), self.insecure_plaintext)?));
        Ok(())
    }

    fn role(&self) -> (Role, Epoch) {
        let agent = self.agent.gate_state.agent();
        let role = match agent.postgres {
            PostgresRole::Stopped => Role::Stopped,
            PostgresRole::Standby => Role::Standby,
            PostgresRole::Primary(_) => Role::Primary,
        };
        (role, agent.seen.epoch)
    }

    fn register_metrics(&self, registry: &Registry) -> prometheus::Result<()> {
        let agent = self.agent.gate_state.agent();
        let counts = self.gate.counts();
        let gauges = [
            (
                "lease_left_milliseconds",
                "Time until the lease expires unless renewed; 0 if writers are not being served.",
                agent.lease.map_or(0, |lease| lease.until.since(clock::now()).0),
            ),
            (
                "members_counted",
                "Members whose confirmation this primary needs while the store is unavailable.",
                agent.required.len().into(),
            ),
            ("sessions", "Open writer and reader sessions at the gate.", self.gate.sessions() as u64),
        ];
        let counters = [
            ("sessions_total", "Sessions admitted by the gate.", &counts.admitted),
            ("refused_total", "Connections refused by the gate.", &counts.refused),
            ("cut_total", "Sessions terminated because this member may no longer serve them.", &counts.cut),
            (
                "held_back_bytes_total",
                "Bytes of PostgreSQL replies withheld because they arrived after the lease ended.",
                &counts.held_back,
            ),
        ];
        for (name, help, value) in gauges {
            registry.gauge_of(name, help, value)?;
        }
        for (name, help, count) in counters {
            registry.counter(name, help)?.inc_by(count.load(Ordering::Relaxed));
        }
        Ok(())
    }
}
