//! The agent at work: one loop that owns the machine of `tidegate-promotion` and runs what it wants, in that order.
//!
//! Owns the line to the guard, to the store, to other agents and to PostgreSQL. Refuses to do anything that the machine did not ask for,
//! but what makes a standby follow.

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

/// Inputs that wait for the loop. Callers are told when there is no room.
const INPUTS_MAX: usize = 256;

/// Which member of which database this is.
#[derive(Debug)]
pub struct Me {
    /// As the shared file has it.
    pub database: Database,
    /// This member's number in it.
    pub id: MemberId,
    /// As all members and drivers have them.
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
    /// What PostgreSQL calls the standbys for which it waits.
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

/// Everything that the agent works with.
#[derive(Debug, Clone)]
pub struct Parts {
    /// Who it is.
    pub me: Arc<Me>,
    /// The record.
    pub ledger: Ledger,
    /// The others.
    pub agents: Arc<Agents>,
    /// PostgreSQL's data.
    pub folder: Folder,
    /// PostgreSQL's socket.
    pub sql: Sql,
    /// What it must not forget.
    pub seals: Seals,
    /// The guard's socket.
    pub guard: PathBuf,
}

/// What the loop takes in.
#[derive(Debug)]
pub(super) enum Input {
    /// For the machine as it is.
    Event(Event),
    /// From a driver; the answer is given once all is done that it led to.
    Asked(Order, oneshot::Sender<Word>),
    /// From another primary. No answer: no.
    Called(Call, oneshot::Sender<()>),
    /// The store's record, or why it could not be read.
    Read(Result<Kept, KeptError>),
    /// The store's answer to a renewal.
    Claimed(Mono, Result<Kept, KeptError>),
    /// The folder is ready to start as a standby's, or why not.
    Prepared(io::Result<()>),
    /// Whether the standby here can follow the primary of this stamp.
    Compared(Stamp, Fate),
}

/// An agent that has begun. All of it ends when this is dropped.
#[derive(Debug)]
pub struct Running {
    /// What its gate needs.
    pub desk: Arc<Desk>,
    /// What others ask: for a gRPC server.
    pub service: DatabaseAgentServer<Service>,
    /// Its parts. None ends by itself.
    pub work: JoinSet<()>,
}

/// Begins: waits for the guard, and holds still for as long as a promise of before may last.
///
/// # Errors
/// When what was kept cannot be read.
pub async fn begin(parts: Parts) -> io::Result<Running> {
    let seen = parts.seals.read()?;
    let (guard, mut heard, keep) = Link::open(parts.guard.clone());
    let mut work = JoinSet::new();
    work.spawn(keep);
    let runs = loop {
        match heard.recv().await {
            Some(Heard::Met(news)) => break news,
            Some(Heard::Said(_) | Heard::Lost) => {}
            None => return Err(io::Error::other("the line to the guard has ended")),
        }
    };
    let postgres = match runs {
        News::Stopped => Postgres::Stopped,
        News::Runs if parts.folder.is_standby() => Postgres::Standby,
        News::Runs => Postgres::Primary(seen),
    };
    tracing::info!(epoch = %seen.epoch, ?postgres, "the agent begins, and holds still for {}", parts.me.times.promise());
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
