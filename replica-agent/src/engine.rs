//! The interface between the agent's shared parts and one kind of database server.

use crate::args::{BootstrapArgs, RunArgs};
use crate::member::MemberIdentity;
use std::sync::Arc;
use tidegate_config::Database;
use tidegate_domain::{Epoch, FailoverPhase};
use tidegate_failover::core::agent::ConfirmationRequest;
use tidegate_failover::wire::{AgentCommand, AgentResponse};
use tidegate_identity::Identity;
use tidegate_process::metrics::Registry;
use tokio::task::JoinSet;
use tonic::Status;

/// The state of the local database server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Role {
    #[default]
    Stopped,
    Standby,
    Primary,
}

#[tonic::async_trait]
pub(crate) trait Engine: Send + Sync + Sized + 'static {
    /// Checks that this member can be a new database's first primary. Returns the epoch and phase of the first record.
    async fn found(args: &BootstrapArgs) -> anyhow::Result<(Epoch, FailoverPhase)>;

    /// Starts managing the local server. Background work goes into `tasks`, none of which may finish.
    async fn start(
        run: &RunArgs,
        me: Arc<MemberIdentity>,
        identity: Option<Arc<Identity>>,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Arc<Self>>;

    /// Runs a coordinator's command, and reports the state after it.
    async fn execute(self: Arc<Self>, command: AgentCommand) -> Result<AgentResponse, Status>;

    /// Promises another member's agent not to become primary.
    async fn confirm(&self, _: ConfirmationRequest) -> Result<(), Status> {
        Err(Status::unimplemented("this engine has no leases"))
    }

    /// Finishes what the agent's exit would interrupt.
    async fn drain(&self) {}

    /// Prepares for a changed file. An error keeps the previous one in effect.
    fn reconfigure(&self, _: &Database) -> anyhow::Result<()> {
        Ok(())
    }

    /// The local server's role, and the newest epoch that this member has seen.
    fn role(&self) -> (Role, Epoch);

    /// Registers the metrics that only this engine has.
    fn register_metrics(&self, _: &Registry) -> prometheus::Result<()> {
        Ok(())
    }
}
