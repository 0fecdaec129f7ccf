//! Runs the agent: its engine, its RPC service and its metrics.

use crate::args::RunArgs;
use crate::engine::Engine;
use crate::member::MemberIdentity;
use crate::metrics;
use crate::mysql::Mysql;
use crate::postgres::Postgres;
use crate::service::AgentService;
use anyhow::{Context, bail};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_config::DatabaseEngine;
use tidegate_identity::{ComponentRole, Identity, Listener, PortProtocol, refuse_plain_text};
use tidegate_proto::v1::database_agent_server::DatabaseAgentServer;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Server;

/// Interval between reads of the database's file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time from SIGTERM to the exit. Kubernetes allows 30 s by default.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves until `shutdown` completes. A PostgreSQL primary then sends its remaining WAL and stops. A standby, and MySQL,
/// keep running.
pub(crate) async fn serve(run: RunArgs, shutdown: impl Future<Output = ()>) -> anyhow::Result<()> {
    let me = Arc::new(MemberIdentity::load(&run.member_args)?);
    match me.database().engine {
        DatabaseEngine::Postgresql => serve_engine::<Postgres>(run, me, shutdown).await,
        DatabaseEngine::Mysql => serve_engine::<Mysql>(run, me, shutdown).await,
    }
}

async fn serve_engine<E: Engine>(
    run: RunArgs,
    me: Arc<MemberIdentity>,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    tokio::pin!(shutdown);
    if !run.tls.is_given() && !run.listen.ip().is_loopback() {
        refuse_plain_text(&[format!("--listen {}", run.listen)], run.member_args.insecure_plaintext)?;
    }
    std::fs::create_dir_all(&run.state_dir).with_context(|| format!("--state-dir {}", run.state_dir.display()))?;
    let identity = Identity::open(&run.tls, ComponentRole::Agent, Some(&me.certificate(&me.name)))?;
    // Bind first: an agent that cannot get its ports must not acquire a lease.
    let listener = Listener::bind(run.listen, PortProtocol::Grpc, identity.as_ref(), false).await?;
    let metrics = match run.metrics {
        Some(address) => Some(TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?),
        None => None,
    };
    let mut tasks = JoinSet::new();
    let mut services = JoinSet::<anyhow::Result<()>>::new();
    let engine = tokio::select! {
        started = E::start(&run, Arc::clone(&me), identity.clone(), &mut tasks) => started?,
        () = &mut shutdown => return Ok(()),
    };
    let (reload_errors, reload_error) = watch::channel(None);
    tasks.spawn(follow_file(run.member_args.config, Arc::clone(&me), Arc::clone(&engine), reload_errors));
    let service = DatabaseAgentServer::new(AgentService { me, engine: Arc::clone(&engine), reload_error });
    services.spawn(async move {
        Ok(Server::builder().add_service(service).serve_with_incoming(listener.incoming(|peer| peer)).await?)
    });
    if let Some((identity, file)) = identity.as_ref().zip(run.member_args.store_access.certificate.as_ref()) {
        identity.track_expiry("store", file);
    }
    if let Some(listener) = metrics {
        services.spawn(metrics::serve(listener, engine.clone(), identity.clone()));
    }
    tasks.spawn(async move { Identity::watch(identity).await });
    tokio::select! {
        () = shutdown => {
            if tokio::time::timeout(DRAIN_TIMEOUT, engine.drain()).await.is_err() {
                tracing::warn!("the standbys did not receive all WAL within {DRAIN_TIMEOUT:?}");
            }
            Ok(())
        }
        _ = tasks.join_next() => bail!("an agent task exited unexpectedly"),
        Some(ended) = services.join_next() => {
            ended?.context("a service failed")?;
            bail!("a service exited unexpectedly")
        }
    }
}

async fn follow_file<E: Engine>(
    file: PathBuf,
    me: Arc<MemberIdentity>,
    engine: Arc<E>,
    errors: watch::Sender<Option<String>>,
) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let error = match me.reload(&file, |next| engine.reconfigure(next)) {
            Err(error) => Some(format!("the agent ignores its changed file: {error:#}")),
            Ok(()) if me.database().quorum != me.quorum => Some("restart the agent to apply writesWaitFor".to_owned()),
            Ok(()) => None,
        };
        let previous_error = errors.send_replace(error.clone());
        if error != previous_error
            && let Some(error) = error
        {
            tracing::error!("{error}");
        }
    }
}
