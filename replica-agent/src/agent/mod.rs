//! The agent: one event loop that owns the `tidegate-failover` state machine and executes its effects in order.
//!
//! It holds the connections to the watchdog, the store, other agents and PostgreSQL. Apart from keeping a standby
//! following its primary, it does only what the state machine requests.

mod archive;
mod claims;
mod data_dir;
mod diverged;
mod event_loop;
mod heartbeat;
mod limits;
mod link;
mod promote;
mod rejoin;
mod service;
mod sql;
mod stamp_file;

pub use data_dir::{DataDir, ReplicationLogin, Upstream};
pub use service::AgentService;
pub use sql::{CachedConnection, Sql};
pub use stamp_file::StampFile;

use crate::clock;
use crate::gate::GateState;
use crate::watchdog::WatchdogStatus;
use data_dir::standby_names;
use event_loop::EventLoop;
use heartbeat::run_heartbeat;
use link::{LinkEvent, WatchdogLink};
use rejoin::RejoinAction;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_config::Database;
use tidegate_domain::{EpochStamp, MemberId, MemberSet, Mono, SyncMode};
use tidegate_failover::core::LeaseTimes;
use tidegate_failover::core::agent::{
    Agent, AgentEvent, AgentReport, AgentSettings, ConfirmationRequest, PostgresRole,
};
use tidegate_failover::wire::AgentCommand;
use tidegate_failover::{Agents, DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
use tidegate_proto::v1::database_agent_server::DatabaseAgentServer;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// Capacity of the loop's input queue. Callers get an error when it is full.
const INPUTS_MAX: usize = 256;

/// This member's identity and its database's configuration.
#[derive(Debug)]
pub struct MemberIdentity {
    /// The database, from the shared configuration file.
    pub database: Database,
    /// This member's number.
    pub id: MemberId,
    /// Timings shared by all members and coordinators.
    pub times: LeaseTimes,
}

impl MemberIdentity {
    fn address(&self) -> (&str, MemberId) {
        (self.database.name.as_str(), self.id)
    }
    /// The name in the certificate of a member's agent.
    #[must_use]
    pub fn certificate(&self, member: &str) -> String {
        format!("{}.{member}", self.database.name)
    }
    /// The `synchronous_standby_names` value for `sync`.
    fn standby_setting(&self, sync: SyncMode) -> String {
        let standbys = self.database.members.iter().filter(|m| sync.standbys.contains(m.id));
        standby_names(sync.quorum, &standbys.map(|m| m.name.as_str()).collect::<Vec<_>>())
    }
    fn settings(&self) -> AgentSettings {
        let standbys: MemberSet = self.database.members.iter().map(|m| m.id).collect();
        AgentSettings { me: self.id, times: self.times, sync: SyncMode { quorum: self.database.quorum, standbys } }
    }
    fn upstream(&self, id: MemberId) -> Option<Upstream> {
        let member = self.database.member(id).filter(|_| id != self.id)?;
        Some(Upstream { replication: member.replication.clone(), writer: member.writer.clone() })
    }
}

/// The agent's dependencies.
#[derive(Debug, Clone)]
pub struct AgentDeps {
    pub me: Arc<MemberIdentity>,
    /// The database's record in the store.
    pub records: DatabaseRecordStore,
    /// Clients for the other agents.
    pub agents: Arc<Agents>,
    pub data_dir: DataDir,
    /// Connection to the local PostgreSQL.
    pub sql: Sql,
    /// The persisted newest stamp.
    pub stamp_file: StampFile,
    /// The watchdog's socket.
    pub watchdog: PathBuf,
}

/// An input to the event loop.
#[derive(Debug)]
pub(super) enum AgentInput {
    /// Passed to the state machine unchanged.
    Event(AgentEvent),
    /// A coordinator's command. The reply is sent once all its effects are done.
    Command(AgentCommand, oneshot::Sender<AgentReport>),
    /// A primary's request for a promise (the `Hold` RPC). Dropping the sender refuses it.
    HoldRequest(ConfirmationRequest, oneshot::Sender<()>),
    /// Result of reading the store's record.
    Read(Result<StoredDatabaseRecord, DatabaseRecordError>),
    /// Result of a lease renewal.
    Claimed(Mono, Result<StoredDatabaseRecord, DatabaseRecordError>),
    /// Result of preparing the data directory to start as a standby.
    Prepared(io::Result<()>),
    /// Whether the local standby can follow the primary with this stamp.
    Compared(EpochStamp, RejoinAction),
}

/// A running agent. Dropping it stops all its tasks.
#[derive(Debug)]
pub struct RunningAgent {
    /// State shared with the gate.
    pub gate_state: Arc<GateState>,
    /// gRPC service for coordinators and other agents.
    pub service: DatabaseAgentServer<AgentService>,
    /// Background tasks. None is expected to finish.
    pub tasks: JoinSet<()>,
}

/// Starts the agent. It waits for the watchdog, then stays passive until any promise made before the restart has
/// expired. Fails if the persisted stamp cannot be read.
pub async fn start(deps: AgentDeps) -> io::Result<RunningAgent> {
    let seen = deps.stamp_file.read()?;
    let (watchdog, mut link_events, link_task) = WatchdogLink::open(deps.watchdog.clone());
    let mut tasks = JoinSet::new();
    tasks.spawn(link_task);
    let initial_status = loop {
        match link_events.recv().await {
            Some(LinkEvent::Connected(status)) => break status,
            Some(LinkEvent::Changed(_) | LinkEvent::Lost) => {}
            None => return Err(io::Error::other("the watchdog connection ended")),
        }
    };
    let postgres = match initial_status {
        WatchdogStatus::Stopped => PostgresRole::Stopped,
        WatchdogStatus::Running if deps.data_dir.is_standby() => PostgresRole::Standby,
        WatchdogStatus::Running => PostgresRole::Primary(seen),
    };
    tracing::info!(epoch = %seen.epoch, ?postgres, "agent started; waiting {} for earlier promises to expire", deps.me.times.promise());
    let (machine, effects) = Agent::start(deps.me.settings(), seen, postgres, clock::now());
    let gate_state = Arc::new(GateState::new(machine.clone()));
    let (inputs, input_rx) = mpsc::channel(INPUTS_MAX);
    let service = AgentService { me: Arc::clone(&deps.me), sql: deps.sql.clone(), inputs: inputs.clone() };
    let heartbeat_urgent = watch::Sender::new(false);
    tasks.spawn(run_heartbeat(deps.sql.clone(), heartbeat_urgent.subscribe(), inputs.clone()));
    tasks.spawn(archive::fill_gaps(deps.sql.clone(), deps.data_dir.clone()));
    let event_loop = EventLoop::new(machine, Arc::clone(&gate_state), deps, watchdog, (inputs, heartbeat_urgent));
    tasks.spawn(event_loop.run(effects, input_rx, link_events));
    Ok(RunningAgent { gate_state, service: DatabaseAgentServer::new(service), tasks })
}
