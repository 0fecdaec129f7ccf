//! The agent: one event loop that owns the `tidegate-promotion` state machine and executes its effects in order.
//!
//! It holds the connections to the watchdog, the store, other agents and PostgreSQL. Apart from keeping a standby
//! following its primary, it does only what the state machine requests.

mod claims;
mod diverged;
mod folder;
mod link;
mod promote;
mod pulse;
mod rejoin;
mod seals;
mod service;
mod shell;
mod sql;

pub use folder::{Folder, Leader, Login};
pub use seals::Seals;
pub use service::Service;
pub use sql::{Spare, Sql};

use crate::clock;
use crate::gate::Desk;
use crate::guard::News;
use folder::standby_names;
use link::{Heard, Link};
use pulse::pulse;
use rejoin::Fate;
use shell::Shell;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_config::Database;
use tidegate_domain::{MemberId, Members, Mono, Stamp, SyncMode};
use tidegate_failover::core::Times;
use tidegate_failover::core::agent::{Agent, Call, Event, Postgres, Settings, Word};
use tidegate_failover::wire::Order;
use tidegate_failover::{Agents, Kept, KeptError, Ledger};
use tidegate_proto::v1::database_agent_server::DatabaseAgentServer;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// Capacity of the loop's input queue. Callers get an error when it is full.
const INPUTS_MAX: usize = 256;

/// This member's identity and its database's configuration.
#[derive(Debug)]
pub struct Me {
    /// The database, from the shared configuration file.
    pub database: Database,
    /// This member's number.
    pub id: MemberId,
    /// Timings shared by all members and coordinators.
    pub times: Times,
}

impl Me {
    fn address(&self) -> (&str, MemberId) {
        (self.database.name.as_str(), self.id)
    }
    /// The name in the certificate of a member's agent.
    #[must_use]
    pub fn certificate(&self, member: &str) -> String {
        format!("{}.{member}", self.database.name)
    }
    /// The `synchronous_standby_names` value for `sync`.
    fn names(&self, sync: SyncMode) -> String {
        let of = self.database.members.iter().filter(|m| sync.of.has(m.id));
        standby_names(sync.quorum, &of.map(|m| m.name.as_str()).collect::<Vec<_>>())
    }
    fn settings(&self) -> Settings {
        let of: Members = self.database.members.iter().map(|m| m.id).collect();
        Settings { me: self.id, times: self.times, sync: SyncMode { quorum: self.database.quorum, of } }
    }
    fn leader(&self, id: MemberId) -> Option<Leader> {
        let member = self.database.member(id).filter(|_| id != self.id)?;
        Some(Leader { replication: member.replication.clone(), writer: member.writer.clone() })
    }
}

/// The agent's dependencies.
#[derive(Debug, Clone)]
pub struct Parts {
    pub me: Arc<Me>,
    /// The database's record in the store.
    pub ledger: Ledger,
    /// Clients for the other agents.
    pub agents: Arc<Agents>,
    pub folder: Folder,
    /// Connection to the local PostgreSQL.
    pub sql: Sql,
    /// The persisted newest stamp.
    pub seals: Seals,
    /// The watchdog's socket.
    pub guard: PathBuf,
}

/// An input to the event loop.
#[derive(Debug)]
pub(super) enum Input {
    /// Passed to the state machine unchanged.
    Event(Event),
    /// A coordinator's command. The reply is sent once all its effects are done.
    Asked(Order, oneshot::Sender<Word>),
    /// A hold request from a primary. Dropping the sender refuses it.
    Called(Call, oneshot::Sender<()>),
    /// Result of reading the store's record.
    Read(Result<Kept, KeptError>),
    /// Result of a lease renewal.
    Claimed(Mono, Result<Kept, KeptError>),
    /// Result of preparing the data directory to start as a standby.
    Prepared(io::Result<()>),
    /// Whether the local standby can follow the primary with this stamp.
    Compared(Stamp, Fate),
}

/// A running agent. Dropping it stops all its tasks.
#[derive(Debug)]
pub struct Running {
    /// State shared with the gate.
    pub desk: Arc<Desk>,
    /// gRPC service for coordinators and other agents.
    pub service: DatabaseAgentServer<Service>,
    /// Background tasks. None is expected to finish.
    pub work: JoinSet<()>,
}

/// Starts the agent. It waits for the watchdog, then stays passive until any promise made before the restart has
/// expired.
///
/// # Errors
/// If the persisted stamp cannot be read.
pub async fn begin(parts: Parts) -> io::Result<Running> {
    let seen = parts.seals.read()?;
    let (guard, mut heard, keep) = Link::open(parts.guard.clone());
    let mut work = JoinSet::new();
    work.spawn(keep);
    let runs = loop {
        match heard.recv().await {
            Some(Heard::Met(news)) => break news,
            Some(Heard::Said(_) | Heard::Lost) => {}
            None => return Err(io::Error::other("the watchdog connection ended")),
        }
    };
    let postgres = match runs {
        News::Stopped => Postgres::Stopped,
        News::Runs if parts.folder.is_standby() => Postgres::Standby,
        News::Runs => Postgres::Primary(seen),
    };
    tracing::info!(epoch = %seen.epoch, ?postgres, "agent started; waiting {} for earlier promises to expire", parts.me.times.promise());
    let (machine, effects) = Agent::start(parts.me.settings(), seen, postgres, clock::now());
    let desk = Arc::new(Desk::new(machine.clone()));
    let (inputs, given) = mpsc::channel(INPUTS_MAX);
    let service = Service { me: Arc::clone(&parts.me), sql: parts.sql.clone(), inputs: inputs.clone() };
    let awaited = watch::Sender::new(false);
    work.spawn(pulse(parts.sql.clone(), awaited.subscribe(), inputs.clone()));
    let shell = Shell::new(machine, Arc::clone(&desk), parts, guard, (inputs, awaited));
    work.spawn(shell.run(effects, given, heard));
    Ok(Running { desk, service: DatabaseAgentServer::new(service), work })
}
