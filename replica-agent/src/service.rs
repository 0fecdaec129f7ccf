//! The agent's gRPC service, called by failover coordinators and other agents.

use crate::engine::Engine;
use crate::member::MemberIdentity;
use std::sync::Arc;
use tidegate_failover::wire::{decode_command, decode_hold, encode_response};
use tidegate_identity::{ComponentRole, Peer, expect};
use tidegate_proto::v1::database_agent_server::DatabaseAgent;
use tidegate_proto::v1::{AgentReply, AgentRequest, HoldReply, HoldRequest};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// Authenticates requests and passes them to the engine.
#[derive(Debug)]
pub(crate) struct AgentService<E> {
    pub(crate) me: Arc<MemberIdentity>,
    pub(crate) engine: Arc<E>,
    /// Why the database's changed file is not in effect.
    pub(crate) reload_error: watch::Receiver<Option<String>>,
}

fn peer_identity<T>(request: &Request<T>) -> Option<String> {
    request.extensions().get::<Peer>().and_then(|peer| peer.component.as_ref()).map(ToString::to_string)
}

#[tonic::async_trait]
impl<E: Engine> DatabaseAgent for AgentService<E> {
    async fn ask(&self, request: Request<AgentRequest>) -> Result<Response<AgentReply>, Status> {
        expect(peer_identity(&request).as_deref(), ComponentRole::Server, None)
            .map_err(|e| Status::permission_denied(e.to_string()))?;
        let database = self.me.database();
        let command = decode_command(request.into_inner(), (database.name.as_str(), self.me.id))
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let mut response = Arc::clone(&self.engine).execute(command).await?;
        response.audit.warnings.extend(self.reload_error.borrow().clone());
        let names: Vec<&str> = database.members.iter().map(|member| member.name.as_str()).collect();
        response.audit.settings.insert("the agent's list of members".to_owned(), names.join(" "));
        Ok(Response::new(encode_response(response)))
    }

    async fn hold(&self, request: Request<HoldRequest>) -> Result<Response<HoldReply>, Status> {
        let identity = peer_identity(&request);
        let database = self.me.database();
        let call = decode_hold(request.into_inner(), (database.name.as_str(), self.me.id))
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let caller = database.member(call.from).map(|member| self.me.certificate(&member.name));
        let caller = caller.ok_or_else(|| Status::invalid_argument(format!("{} is unknown here", call.from)))?;
        expect(identity.as_deref(), ComponentRole::Agent, Some(&caller))
            .map_err(|e| Status::permission_denied(e.to_string()))?;
        self.engine.confirm(call).await?;
        Ok(Response::new(HoldReply {}))
    }
}
