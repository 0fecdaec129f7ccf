//! Client for one database's agents, used by coordinators and by other agents.
//!
//! A connection is reused until a call fails. The next connection uses the current certificates.

use crate::core::agent::Call;
use crate::wire::{Order, Told, asked_out, call_out, told};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_domain::MemberId;
use tidegate_identity::{Fault, Identity, Part, connect_to, explained, may_call, whole};
use tidegate_proto::v1::database_agent_client::DatabaseAgentClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Call timeout. Short enough that a dead member does not delay others, and long enough to read a standby twice.
const ANSWER: Duration = Duration::from_millis(1500);
/// Keep-alive interval and timeout. A vanished host is noticed after two of these.
const ALIVE: Duration = Duration::from_secs(1);

/// The address of a member's agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// `https://HOST:PORT`.
    pub agent: String,
}

#[derive(Debug)]
struct Line {
    endpoint: Endpoint,
    client: Mutex<Option<DatabaseAgentClient<Channel>>>,
}

impl Line {
    fn kept(&self) -> MutexGuard<'_, Option<DatabaseAgentClient<Channel>>> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The agents of one database.
#[derive(Debug)]
pub struct Agents {
    database: String,
    identity: Option<Arc<Identity>>,
    lines: BTreeMap<MemberId, Line>,
}

impl Agents {
    /// Creates a client that connects lazily. Plaintext is permitted only to this host, or if `allowed`.
    ///
    /// # Errors
    /// [`Fault`] when an address cannot be called.
    pub fn new(
        database: &str,
        members: &[Member],
        identity: Option<Arc<Identity>>,
        allowed: bool,
    ) -> Result<Self, Fault> {
        let line = |member: &Member| -> Result<(MemberId, Line), Fault> {
            let uri = may_call(&format!("agent: {}", member.agent), &member.agent, identity.is_some(), allowed)?;
            let endpoint = Endpoint::from(uri)
                .connect_timeout(ALIVE)
                .http2_keep_alive_interval(ALIVE)
                .keep_alive_timeout(ALIVE)
                .keep_alive_while_idle(true);
            Ok((member.id, Line { endpoint, client: Mutex::default() }))
        };
        let lines = members.iter().map(line).collect::<Result<_, Fault>>()?;
        Ok(Self { database: database.to_owned(), identity, lines })
    }

    /// Sends a command to an agent and returns its status.
    ///
    /// # Errors
    /// A message. The command may have arrived anyway.
    pub async fn ask(&self, member: MemberId, order: Order) -> Result<Told, String> {
        let asked = asked_out(&self.database, member, order);
        let answer = async {
            let answer = self.client(member).await?.ask(asked).await;
            answer.map_err(|status| why(&status))
        };
        told(self.in_time(member, answer).await?.into_inner())
    }

    /// Asks another member to promise not to be promoted while this primary's lease runs.
    ///
    /// # Errors
    /// A message. The member may have promised anyway.
    pub async fn call(&self, member: MemberId, call: Call) -> Result<(), String> {
        let asked = call_out(&self.database, member, call);
        let answer = async {
            let answer = self.client(member).await?.hold(asked).await;
            answer.map_err(|status| why(&status))
        };
        self.in_time(member, answer).await.map(drop)
    }

    fn line(&self, member: MemberId) -> Result<&Line, String> {
        self.lines.get(&member).ok_or_else(|| format!("{member} has no agent by the configuration"))
    }

    async fn client(&self, member: MemberId) -> Result<DatabaseAgentClient<Channel>, String> {
        let line = self.line(member)?;
        let known = line.kept().clone();
        if let Some(client) = known {
            return Ok(client);
        }
        let channel = connect_to(Part::Agent, line.endpoint.clone(), self.identity.as_deref()).await?;
        Ok(line.kept().insert(DatabaseAgentClient::new(channel)).clone())
    }

    async fn in_time<T>(&self, member: MemberId, answer: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let answer = timeout(ANSWER, answer).await.unwrap_or_else(|_| Err(format!("no answer within {ANSWER:?}")));
        if answer.is_err() {
            *self.line(member)?.kept() = None;
        }
        answer
    }
}

/// Formats an error: an agent's message as it is, or a transport error with its causes.
fn why(status: &Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), |cause| explained(&whole(cause)))
}
