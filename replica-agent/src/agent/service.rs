//! The agent's gRPC service, called by failover coordinators and other agents.

use super::sql::Sql;
use super::{Input, Me};
use std::sync::Arc;
use tidegate_failover::wire::{Order, Told, asked, call, told_out};
use tidegate_identity::{Part, Peer, expect};
use tidegate_proto::v1::database_agent_server::DatabaseAgent;
use tidegate_proto::v1::{AgentAsked, AgentTold, HoldAsked, HoldTold};
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

/// Forwards requests to the event loop that owns the state machine.
#[derive(Debug)]
pub struct Service {
    pub(super) me: Arc<Me>,
    pub(super) sql: Sql,
    pub(super) inputs: mpsc::Sender<Input>,
}

fn proven<T>(request: &Request<T>) -> Option<String> {
    request.extensions().get::<Peer>().and_then(|peer| peer.who.as_ref()).map(ToString::to_string)
}

impl Service {
    async fn put<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> Input) -> Result<T, Status> {
        let (reply, answer) = oneshot::channel();
        let busy = |_| Status::unavailable("the agent is busy or shutting down");
        self.inputs.try_send(input(reply)).map_err(busy)?;
        // A dropped reply means that the request failed or was refused.
        answer.await.map_err(|_| Status::failed_precondition("no"))
    }
}

#[tonic::async_trait]
impl DatabaseAgent for Service {
    async fn ask(&self, request: Request<AgentAsked>) -> Result<Response<AgentTold>, Status> {
        expect(proven(&request).as_deref(), Part::Server, None).map_err(Status::permission_denied)?;
        let order = asked(request.into_inner(), self.me.address()).map_err(Status::invalid_argument)?;
        if order == Order::Checkpoint {
            let written = async { self.sql.connect().await?.tell("checkpoint").await };
            written.await.map_err(Status::unavailable)?;
        }
        let word = self.put(|reply| Input::Asked(order, reply)).await?;
        let replica = match order {
            _ if word.primary => Ok(None),
            // Only positions reported under a fence are used for decisions, so only those need to be settled.
            Order::Seal(_) | Order::HandOver(_) => self.sql.settled().await,
            Order::Hear | Order::Checkpoint | Order::Promote(_) => self.sql.replica().await,
        };
        let replica = replica.unwrap_or_else(|why| {
            tracing::debug!(why, "cannot read the standby's position");
            None
        });
        Ok(Response::new(told_out(&Told { word, replica })))
    }

    async fn hold(&self, request: Request<HoldAsked>) -> Result<Response<HoldTold>, Status> {
        let proven = proven(&request);
        let call = call(request.into_inner(), self.me.address()).map_err(Status::invalid_argument)?;
        let caller = self.me.database.member(call.from).map(|member| self.me.certificate(member.name.as_str()));
        let caller = caller.ok_or_else(|| Status::invalid_argument(format!("{} is unknown here", call.from)))?;
        expect(proven.as_deref(), Part::Agent, Some(&caller)).map_err(Status::permission_denied)?;
        self.put(|reply| Input::Called(call, reply)).await?;
        Ok(Response::new(HoldTold {}))
    }
}
