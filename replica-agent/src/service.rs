//! The agent's gRPC service, called by failover coordinators and other agents.

use super::sql::Sql;
use super::{AgentInput, MemberIdentity};
use std::sync::Arc;
use tidegate_failover::wire::{AgentCommand, AgentResponse, decode_command, decode_hold, encode_response};
use tidegate_identity::{ComponentRole, Peer, expect};
use tidegate_proto::v1::database_agent_server::DatabaseAgent;
use tidegate_proto::v1::{AgentReply, AgentRequest, HoldReply, HoldRequest};
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

/// Forwards requests to the event loop that owns the state machine.
#[derive(Debug)]
pub struct AgentService {
    pub(super) me: Arc<MemberIdentity>,
    pub(super) sql: Sql,
    pub(super) inputs: mpsc::Sender<AgentInput>,
}

fn peer_identity<T>(request: &Request<T>) -> Option<String> {
    request.extensions().get::<Peer>().and_then(|peer| peer.component.as_ref()).map(ToString::to_string)
}

impl AgentService {
    async fn submit<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> AgentInput) -> Result<T, Status> {
        let (reply, response) = oneshot::channel();
        let busy = |_| Status::unavailable("the agent is busy or shutting down");
        self.inputs.try_send(input(reply)).map_err(busy)?;
        // A dropped reply means that the request failed or was refused.
        response
            .await
            .map_err(|_| Status::failed_precondition("the agent refused the request or could not complete it"))
    }
}

#[tonic::async_trait]
impl DatabaseAgent for AgentService {
    async fn ask(&self, request: Request<AgentRequest>) -> Result<Response<AgentReply>, Status> {
        expect(peer_identity(&request).as_deref(), ComponentRole::Server, None)
            .map_err(|e| Status::permission_denied(e.to_string()))?;
        let command = decode_command(request.into_inner(), self.me.address())
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        if command == AgentCommand::Checkpoint {
            let written = async { self.sql.connect().await?.execute("checkpoint").await };
            written.await.map_err(Status::unavailable)?;
        }
        let status = self.submit(|reply| AgentInput::Command(command, reply)).await?;
        let replica = match command {
            _ if status.primary => Ok(None),
            // Only positions reported under a fence are used for decisions, so only those need to be settled.
            AgentCommand::Seal(_) | AgentCommand::HandOver(_) => self.sql.settled().await,
            AgentCommand::Status | AgentCommand::Checkpoint | AgentCommand::Promote(_) => self.sql.replica().await,
        };
        let replica = replica.unwrap_or_else(|why| {
            tracing::debug!(why, "cannot read the standby's position");
            None
        });
        Ok(Response::new(encode_response(&AgentResponse { status, replica })))
    }

    async fn hold(&self, request: Request<HoldRequest>) -> Result<Response<HoldReply>, Status> {
        let identity = peer_identity(&request);
        let call = decode_hold(request.into_inner(), self.me.address())
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let caller = self.me.database.member(call.from).map(|member| self.me.certificate(member.name.as_str()));
        let caller = caller.ok_or_else(|| Status::invalid_argument(format!("{} is unknown here", call.from)))?;
        expect(identity.as_deref(), ComponentRole::Agent, Some(&caller))
            .map_err(|e| Status::permission_denied(e.to_string()))?;
        self.submit(|reply| AgentInput::HoldRequest(call, reply)).await?;
        Ok(Response::new(HoldReply {}))
    }
}
