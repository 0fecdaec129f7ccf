//! The agent: one event loop that owns the `tidegate-failover` state machine and executes its effects in order.
//!
//! It holds the connections to the watchdog, the store, other agents and PostgreSQL. Apart from keeping a standby
//! following its primary, it does only what the state machine requests.
//!
//! A *stamp* is the store's incarnation and the database's epoch. [`tidegate_failover::core`] has the protocol's rules.
//!
//! With WAL archiving, PostgreSQL pads its last segment when it stops, so each standby must receive up to 16 MB. Once
//! it can commit nothing more, it may go on sending beyond its lease: for up to 60 s, and only while a standby makes
//! progress. A long shutdown checkpoint or a stuck logical subscriber ends that early, so run `CHECKPOINT` before you
//! switch over a busy database.
//!
//! On SIGTERM, a primary's agent closes the writer gate and lets the WAL drain for up to 20 s. An ordinary failover
//! follows.

mod archive;
mod audit;
mod claims;
mod control;
mod data_dir;
mod diverged;
mod event_loop;
mod heartbeat;
mod limits;
mod link;
mod old_copy;
mod promote;
mod rejoin;
mod rewound_wal;
mod sign_of_life;
mod slots;
mod volumes;

pub(crate) use data_dir::DataDir;

use crate::clock;
use crate::gate::GateState;
use crate::member::MemberIdentity;
use crate::sql::Sql;
use crate::stamp_file::StampFile;
use crate::watchdog::WatchdogStatus;
use arc_swap::ArcSwap;
use event_loop::{EventLoop, Signals};
use heartbeat::run_heartbeat;
use link::{LinkEvent, WatchdogLink};
use rejoin::RejoinAction;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_domain::{EpochStamp, MemberSet, Mono, SyncMode};
use tidegate_failover::core::LeaseTimes;
use tidegate_failover::core::agent::{
    Agent, AgentEvent, AgentReport, AgentSettings, ConfirmationRequest, PostgresRole,
};
use tidegate_failover::wire::{AgentCommand, AgentResponse, MemberAudit};
use tidegate_failover::{Agents, DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tonic::Status;

/// Capacity of the loop's input queue. Callers get an error when it is full.
const INPUTS_MAX: usize = 256;
/// Timings shared by all members and coordinators.
const TIMES: LeaseTimes = LeaseTimes::DEFAULT;

const MAY_BE_OLD_COPY: &str = "it has less WAL than the primary had recorded when it started, so its disk may be an old \
    copy, and a failover that needs it may be BLOCKED: let it catch up with the primary, or put its newest disk back";

/// The agent's dependencies.
#[derive(Debug, Clone)]
pub(crate) struct AgentDeps {
    pub(crate) me: Arc<MemberIdentity>,
    /// The database's record in the store.
    pub(crate) records: DatabaseRecordStore,
    /// Clients for the other agents, replaced when the members change.
    pub(crate) agents: Arc<ArcSwap<Agents>>,
    pub(crate) data_dir: DataDir,
    /// Connection to the local PostgreSQL.
    pub(crate) sql: Sql,
    /// The persisted newest stamp.
    pub(crate) stamp_file: StampFile,
    /// The watchdog's socket.
    pub(crate) watchdog: PathBuf,
    /// Bytes of WAL that one standby's slot may retain.
    pub(crate) wal_retention: u64,
}

/// An input to the event loop.
#[derive(Debug)]
pub(super) enum AgentInput {
    /// Passed to the state machine unchanged.
    Event(AgentEvent),
    /// A coordinator's command. The reply is sent once all its effects are done.
    Command(Option<AgentEvent>, oneshot::Sender<AgentReport>),
    /// A primary's request for a promise (the `Hold` RPC). Dropping the sender refuses it.
    HoldRequest(ConfirmationRequest, oneshot::Sender<()>),
    /// The agent got SIGTERM. The sender is dropped when it may exit.
    Terminate(oneshot::Sender<()>),
    /// Result of reading the store's record.
    Read(Result<StoredDatabaseRecord, DatabaseRecordError>),
    /// Result of a lease renewal.
    Claimed(Mono, Result<StoredDatabaseRecord, DatabaseRecordError>),
    /// Result of preparing the data directory to start as a standby.
    Prepared(io::Result<()>),
    /// Whether the local standby can follow the primary with this stamp.
    Compared(EpochStamp, RejoinAction),
}

/// Handle to a running agent.
#[derive(Debug)]
pub(crate) struct RunningAgent {
    /// State shared with the gate.
    pub(crate) gate_state: Arc<GateState>,
    me: Arc<MemberIdentity>,
    sql: Sql,
    inputs: mpsc::Sender<AgentInput>,
    audit: watch::Receiver<MemberAudit>,
    start_error: watch::Receiver<Option<String>>,
}

impl RunningAgent {
    async fn submit<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> AgentInput) -> Result<T, Status> {
        let (reply, response) = oneshot::channel();
        let busy = |_| Status::unavailable("the agent is busy or shutting down");
        self.inputs.try_send(input(reply)).map_err(busy)?;
        // A dropped reply means that the request failed or was refused.
        response
            .await
            .map_err(|_| Status::failed_precondition("the agent refused the request or could not complete it"))
    }

    pub(crate) async fn execute(&self, command: AgentCommand) -> Result<AgentResponse, Status> {
        let event = match command {
            AgentCommand::Status => None,
            AgentCommand::Checkpoint => {
                let connection = self.sql.connect().await.map_err(Status::unavailable)?;
                connection.execute("checkpoint").await.map_err(Status::unavailable)?;
                None
            }
            AgentCommand::Seal(stamp) => Some(AgentEvent::Seal(stamp)),
            AgentCommand::HandOver(stamp) => Some(AgentEvent::HandOver(stamp)),
            AgentCommand::Promote(stamp) => Some(AgentEvent::Promote(stamp)),
            AgentCommand::Join(_) | AgentCommand::Leave(_) | AgentCommand::Bootstrap(_) | AgentCommand::Data(..) => {
                return Err(Status::invalid_argument("this member runs PostgreSQL, not MySQL"));
            }
        };
        let status = self.submit(|reply| AgentInput::Command(event, reply)).await?;
        let is_candidate = !status.primary && self.me.database().member(self.me.id).is_some_and(|me| me.promote);
        if is_candidate
            && command == AgentCommand::Seal(status.seen)
            && let Err(why) = promote::unblock_replay(&self.sql).await
        {
            tracing::debug!(why, "cannot end the readers that block replay");
        }
        let replica = match command {
            _ if status.primary => Ok(None),
            // Only positions reported under a fence are used for decisions, so only those need to be settled.
            AgentCommand::Seal(_) | AgentCommand::HandOver(_) => self.sql.settled().await,
            _ => self.sql.replica().await,
        };
        let mut replica = replica.unwrap_or_else(|why| {
            tracing::debug!(why, "cannot read the standby's position");
            None
        });
        let mut audit = self.audit.borrow().clone();
        audit.warnings.extend(self.start_error.borrow().clone());
        audit.receivers = Some(self.gate_state.receivers.recent(clock::now()));
        if let Some(replica) = &mut replica {
            let agent = self.gate_state.agent();
            replica.may_be_old_copy = agent.may_be_old_copy(replica.position());
            let is_behind = replica.may_be_old_copy && agent.recorded_at_start.is_some();
            // An asynchronous failover judges it by its lag, like any other standby.
            if is_behind && agent.settings.sync.quorum > 0 {
                audit.warnings.push(MAY_BE_OLD_COPY.to_owned());
            }
        }
        Ok(AgentResponse { status, replica, group: None, audit })
    }

    /// Closes a primary's writer gate, and waits while its remaining WAL reaches the standbys.
    pub(crate) async fn drain(&self) {
        let (blocker, may_exit) = oneshot::channel();
        if self.inputs.send(AgentInput::Terminate(blocker)).await.is_ok() {
            let _ = may_exit.await;
        }
    }

    pub(crate) async fn confirm(&self, request: ConfirmationRequest) -> Result<(), Status> {
        self.submit(|reply| AgentInput::HoldRequest(request, reply)).await
    }
}

/// Starts the agent. It waits for the watchdog, then stays passive until any promise made before the restart has
/// expired. Fails if the persisted stamp cannot be read.
pub(crate) async fn start(deps: AgentDeps, tasks: &mut JoinSet<()>) -> io::Result<RunningAgent> {
    let seen = deps.stamp_file.read()?;
    let (watchdog, mut link_events, link_task) = WatchdogLink::open(deps.watchdog.clone());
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
    tracing::info!(epoch = %seen.epoch, ?postgres, "agent started; waiting {} for earlier promises to expire", TIMES.promise());
    // Any member may be a synchronous standby here, and the record narrows that down. With the members from the file, a
    // change to it could drop one before that is safe.
    let sync = SyncMode { quorum: deps.me.quorum, standbys: MemberSet::from_bits(u64::MAX) };
    let settings = AgentSettings { me: deps.me.id, times: TIMES, sync };
    let (mut machine, effects) = Agent::start(settings, seen, postgres, clock::now());
    if postgres == PostgresRole::Standby {
        // It has kept running, and so has kept its disk.
        machine.recorded_at_start = deps.data_dir.start_mark();
    }
    machine.alive = deps.data_dir.sign_of_life()?;
    let gate_state = Arc::new(GateState::new(machine.clone()));
    let (inputs, input_rx) = mpsc::channel(INPUTS_MAX);
    let (audits, audit) = watch::channel(MemberAudit::default());
    let signals = Signals {
        inputs: inputs.clone(),
        heartbeat_urgent: watch::Sender::new(None),
        start_error: watch::Sender::new(None),
    };
    let me = Arc::clone(&deps.me);
    let sql = deps.sql.clone();
    let start_error = signals.start_error.subscribe();
    tasks.spawn(run_heartbeat(sql.clone(), Arc::clone(&deps.me), signals.heartbeat_urgent.subscribe(), inputs.clone()));
    tasks.spawn(archive::fill_gaps(sql.clone(), deps.data_dir.clone()));
    tasks.spawn(audit::run(deps.clone(), audits));
    let event_loop = EventLoop::new(machine, Arc::clone(&gate_state), deps, watchdog, signals);
    tasks.spawn(event_loop.run(effects, input_rx, link_events));
    Ok(RunningAgent { gate_state, me, sql, inputs, audit, start_error })
}
