//! Client for one database's agents, used by coordinators and by other agents.
//!
//! A connection is reused until a call fails. The next connection uses the current certificates.

use crate::core::agent::ConfirmationRequest;
use crate::wire::{AgentCommand, AgentResponse, decode_response, encode_command, encode_hold};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_domain::MemberId;
use tidegate_identity::{
    ComponentRole, Identity, IdentityError, check_url, connect_to, error_chain, explain_tls_error,
};
use tidegate_proto::v1::database_agent_client::DatabaseAgentClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Call timeout. Short enough that a dead member does not delay others, and long enough to read a standby twice.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Keep-alive interval and timeout. A vanished host is noticed after two of these.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Why a call to an agent failed. The agent may still have received it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CallError(String);

#[derive(Debug)]
struct AgentConnection {
    endpoint: Endpoint,
    client: Mutex<Option<DatabaseAgentClient<Channel>>>,
}

impl AgentConnection {
    fn cached_client(&self) -> MutexGuard<'_, Option<DatabaseAgentClient<Channel>>> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The agents of one database.
#[derive(Debug)]
pub struct Agents {
    database: String,
    identity: Option<Arc<Identity>>,
    connections: BTreeMap<MemberId, AgentConnection>,
}

impl Agents {
    /// Creates a client for the agents at these URLs, which connects lazily. Plaintext is permitted only to this host, or
    /// if `allow_plaintext`.
    pub fn new<'a>(
        database: &str,
        members: impl Iterator<Item = (MemberId, &'a str)>,
        identity: Option<Arc<Identity>>,
        allow_plaintext: bool,
    ) -> Result<Self, IdentityError> {
        let connection = |(id, url): (MemberId, &str)| -> Result<(MemberId, AgentConnection), IdentityError> {
            let uri = check_url(&format!("agent: {url}"), url, identity.is_some(), allow_plaintext)?;
            let endpoint = Endpoint::from(uri)
                .connect_timeout(KEEP_ALIVE)
                .http2_keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE)
                .keep_alive_while_idle(true);
            Ok((id, AgentConnection { endpoint, client: Mutex::default() }))
        };
        let connections = members.map(connection).collect::<Result<_, IdentityError>>()?;
        Ok(Self { database: database.to_owned(), identity, connections })
    }

    /// Sends a command to an agent and returns its status. On error, the command may still have arrived.
    pub async fn command(&self, member: MemberId, command: AgentCommand) -> Result<AgentResponse, CallError> {
        let request = encode_command(&self.database, member, command);
        let answer = async {
            let answer = self.client(member).await?.ask(request).await;
            answer.map_err(|status| CallError(describe_status(&status)))
        };
        let reply = self.with_timeout(member, answer).await?;
        decode_response(reply.into_inner()).map_err(|error| CallError(error.to_string()))
    }

    /// Asks a member to promise not to be promoted during this primary's lease. On error, it may still have promised.
    pub async fn request_confirmation(&self, member: MemberId, call: ConfirmationRequest) -> Result<(), CallError> {
        let request = encode_hold(&self.database, member, call);
        let answer = async {
            let answer = self.client(member).await?.hold(request).await;
            answer.map_err(|status| CallError(describe_status(&status)))
        };
        self.with_timeout(member, answer).await.map(drop)
    }

    fn connection(&self, member: MemberId) -> Result<&AgentConnection, CallError> {
        self.connections.get(&member).ok_or_else(|| CallError(format!("no agent is configured for {member}")))
    }

    async fn client(&self, member: MemberId) -> Result<DatabaseAgentClient<Channel>, CallError> {
        let connection = self.connection(member)?;
        let cached = connection.cached_client().clone();
        if let Some(client) = cached {
            return Ok(client);
        }
        let channel = connect_to(ComponentRole::Agent, connection.endpoint.clone(), self.identity.as_deref()).await;
        let channel = channel.map_err(|error| CallError(error.to_string()))?;
        Ok(connection.cached_client().insert(DatabaseAgentClient::new(channel)).clone())
    }

    async fn with_timeout<T>(
        &self,
        member: MemberId,
        answer: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let answer = timeout(CALL_TIMEOUT, answer)
            .await
            .unwrap_or_else(|_| Err(CallError(format!("no answer within {CALL_TIMEOUT:?}"))));
        if answer.is_err() {
            *self.connection(member)?.cached_client() = None;
        }
        answer
    }
}

/// Formats an error: an agent's message as it is, or a transport error with its causes.
fn describe_status(status: &Status) -> String {
    std::error::Error::source(status)
        .map_or_else(|| status.message().to_owned(), |cause| explain_tls_error(&error_chain(cause)))
}
