//! Calls to the agents of one database: by drivers and by each other.
//!
//! A connection is kept until a call fails; the next one shows the certificates as they stand then.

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

/// A member that is gone must not cost others their turn. A standby is read twice within this.
const ANSWER: Duration = Duration::from_millis(1500);
/// A machine that went without a word is noticed after two of these.
const ALIVE: Duration = Duration::from_secs(1);

/// Where a member's agent is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Who.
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
    /// Agents that are called when they are needed. Plain text is for this machine, or where it is `allowed`.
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

    /// Gives an agent an order, and hears how it is.
    ///
    /// # Errors
    /// In words. The order may have come all the same.
    pub async fn ask(&self, member: MemberId, order: Order) -> Result<Told, String> {
        let asked = asked_out(&self.database, member, order);
        let answer = async {
            let answer = self.client(member).await?.ask(asked).await;
            answer.map_err(|status| why(&status))
        };
        told(self.in_time(member, answer).await?.into_inner())
    }

    /// Asks another member to hold still for this one.
    ///
    /// # Errors
    /// In words. It may have promised all the same.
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

/// What an agent says stands for itself; what befell the connection is told with all that it came from.
fn why(status: &Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), |cause| explained(&whole(cause)))
}
