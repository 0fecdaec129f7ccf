//! Flags, logging, signals and the wiring of tasks.

use crate::batches::Batches;
use crate::desired::Desired;
use crate::link::Link;
use crate::metrics::{self, Metrics, Status};
use crate::reconcile::Reconciler;
use crate::rehearsals::Rehearsals;
use crate::witness;
use anyhow::{Context, anyhow};
use clap::Parser;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use tidegate_domain::Name;
use tidegate_identity::{ComponentRole, Identity, Listener, PortProtocol, TlsArgs, check_url, refuse_plain_text};
use tidegate_kubernetes::{Client, VolumeSettings};
use tidegate_process::log::LogFormat;
use tidegate_process::shutdown_signal;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Reports a Kubernetes cluster's workloads to Tidegate's servers, and scales them as the leader decides.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    /// Name of this cluster in the fleet's configuration.
    #[arg(long, value_name = "NAME", value_parser = |text: &str| Name::new(text).map_err(|error| error.to_string()))]
    cluster: Name,
    /// A server's xDS address (https://host:port, or http:// for plain text). Repeat it for every server.
    #[arg(long, value_name = "URL", required = true)]
    server: Vec<String>,
    /// Kubeconfig to use. Default: $KUBECONFIG, ~/.kube/config, or else the pod's service account.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig. Default: its current context.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Address of /metrics, /healthz and /readyz.
    #[arg(long, value_name = "ADDR")]
    metrics: Option<SocketAddr>,
    /// Address at which the nodes of other clusters confirm their volume leases while they reach no server.
    #[arg(long, value_name = "ADDR")]
    witness: Option<SocketAddr>,
    /// Namespace in which Velero runs.
    #[arg(long, value_name = "NAME", default_value = "velero")]
    velero_namespace: String,
    /// Also make dry runs of creating each workload's pods. Needs rehearsal-policy.yaml and rehearsal-role.yaml.
    #[arg(long)]
    rehearse_pods: bool,
    /// A namespace whose waiting Jobs show in the metrics even if no server has been reached yet. Repeat it for each.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    batch_namespace: Vec<String>,
    /// Allow plain text to servers on other machines, and on a --witness address other than loopback.
    #[arg(long)]
    insecure_plaintext: bool,
    /// Format of the log. TIDEGATE_LOG or RUST_LOG sets its level.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs the agent. The exit code is 0 after SIGTERM or SIGINT, and 1 after an error.
pub fn main() -> ExitCode {
    let cli = tidegate_process::command_line::parse::<Cli>();
    // kube-rs logs every failed request. While the API is down, each watch would log once a second.
    tidegate_process::log::init(cli.log_format, "info,kube_client=off");
    // Two threads, so that parsing a large list does not delay heartbeats.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let result = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        let result = runtime.block_on(run(cli));
        // A DNS lookup cannot be cancelled, and must not delay the exit.
        runtime.shutdown_background();
        result
    });
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("cluster-agent: {error:#}");
    ExitCode::FAILURE
}

async fn run(cli: Cli) -> anyhow::Result<()> {
    let shutdown = shutdown_signal()?;
    let identity = Identity::open(&cli.tls, ComponentRole::Cluster, Some(cli.cluster.as_str()))?;
    let check = |url: &String| check_url(&format!("--server {url}"), url, identity.is_some(), cli.insecure_plaintext);
    let servers = cli.server.iter().map(check).collect::<Result<Vec<_>, _>>()?;
    let client = Client::new(cli.kubeconfig.as_deref(), cli.context.as_deref()).await?;
    let metrics = Arc::new(Metrics::new()?);
    let desired = watch::Sender::new(Desired::default());
    let (publish, snapshots) = watch::channel(Arc::default());

    let mut tasks = JoinSet::new();
    if let Some(address) = cli.metrics {
        let listener = TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?;
        let status = Status {
            metrics: Arc::clone(&metrics),
            client: client.clone(),
            identity: identity.clone(),
            desired: desired.subscribe(),
            snapshots: snapshots.clone(),
        };
        tasks.spawn(metrics::serve(listener, status));
    }
    if let Some(address) = cli.witness {
        if identity.is_none() && !address.ip().is_loopback() {
            refuse_plain_text(&[format!("--witness {address}")], cli.insecure_plaintext)?;
        }
        let listener =
            Listener::bind(address, PortProtocol::Grpc, identity.as_ref(), false).await.context("--witness")?;
        tasks.spawn(witness::serve(listener, client.clone()));
    }
    for (index, uri) in servers.into_iter().enumerate() {
        let link = Link {
            index,
            endpoint: uri.into(),
            cluster: cli.cluster.to_string(),
            identity: identity.clone(),
            client: client.clone(),
            desired: desired.clone(),
            snapshots: snapshots.clone(),
        };
        tasks.spawn(link.run());
    }
    tasks.spawn(Identity::watch(identity));
    tasks.spawn(client.clone().monitor());
    let settings = VolumeSettings { cluster: cli.cluster.to_string(), velero_namespace: cli.velero_namespace };
    let rehearsals = Rehearsals::new(client.clone(), cli.rehearse_pods);
    let batches = Batches::new(client.clone(), cli.batch_namespace);
    tasks.spawn(Reconciler::new(client, settings, metrics, rehearsals, batches).run(desired.subscribe(), publish));
    let result = tokio::select! {
        () = shutdown => Ok(()),
        ended = tasks.join_next() => Err(anyhow!("a task ended unexpectedly: {ended:?}")),
    };
    tasks.shutdown().await;
    tracing::info!("stopped; replica counts stay as they are");
    result
}
