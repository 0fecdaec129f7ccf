//! Flags, logging, signals and the wiring of tasks.

use crate::driver::Driver;
use crate::gate::Gate;
use crate::peers::Peers;
use crate::state::{Phase, StateDir};
use crate::status::Reporter;
use crate::{fence, metrics, proxy, sessions};
use anyhow::{Context, anyhow, ensure};
use clap::Parser;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use tidegate_domain::Name;
use tidegate_identity::{ComponentRole, Identity, TlsArgs, check_url};
use tidegate_kubernetes::{Client, VolumeIndex};
use tidegate_process::log::LogFormat;
use tidegate_process::shutdown_signal;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Lets a Kubernetes node write a managed volume only while it holds the lease.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Format of the log. TIDEGATE_LOG or RUST_LOG sets its level.
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Forwards the kubelet's calls to a CSI driver, and refuses to mount a managed volume without a lease.
    Proxy(Box<ProxyArgs>),
    /// Kills the pods whose lease ends and hides their volumes, even if the proxy is dead.
    Watchdog {
        /// The proxy's --state-dir.
        #[arg(long, value_name = "DIR")]
        state_dir: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
struct ProxyArgs {
    /// Unix socket to create, which is registered with the kubelet.
    #[arg(long, value_name = "SOCKET")]
    listen: PathBuf,
    /// Unix socket of the CSI driver.
    #[arg(long, value_name = "SOCKET")]
    driver: PathBuf,
    /// Directory for leases and mounts, one per driver. It must outlive the container: use the node's /run.
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
    /// Name of this cluster in the fleet's configuration.
    #[arg(long, value_name = "NAME", value_parser = |text: &str| Name::new(text).map_err(|error| error.to_string()))]
    cluster: Name,
    /// Name of this node in Kubernetes.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    node: String,
    /// A server's xDS address (https://host:port, or http:// for plain text). Repeat it for every server.
    #[arg(long, value_name = "URL", required = true)]
    server: Vec<String>,
    /// The kubelet's --root-dir, in which volumes that are already mounted are found.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    kubelet_dir: PathBuf,
    /// Kubeconfig to use. Default: $KUBECONFIG, ~/.kube/config, or else the pod's service account.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Address of /metrics and /healthz.
    #[arg(long, value_name = "ADDR")]
    metrics: Option<SocketAddr>,
    /// Allow plain text to servers and witnesses on other machines.
    #[arg(long)]
    insecure_plaintext: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs the proxy or the watchdog. The exit code is 0 after SIGTERM or SIGINT, and 1 after an error.
pub fn main() -> ExitCode {
    let cli = tidegate_process::command_line::parse::<Cli>();
    // kube-rs logs every failed request. While the API is down, each watch would log once a second.
    tidegate_process::log::init(cli.log_format, "info,kube_client=off");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let result = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        let result = runtime.block_on(run(cli.command));
        // A DNS lookup or a flush cannot be cancelled, and must not delay the exit.
        runtime.shutdown_background();
        result
    });
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("csi-gate: {error:#}");
    ExitCode::FAILURE
}

async fn run(command: Command) -> anyhow::Result<()> {
    let shutdown = shutdown_signal()?;
    // Fencing finds a pod's processes in `/proc` and kills them by PID. Outside the node's PID namespace, a pod would
    // seem to have no processes, or another process would be killed in its place.
    let pid = std::process::id();
    ensure!(
        pid != 1 && fs::read_link("/proc/self")? == Path::new(&pid.to_string()),
        "the node's processes are not visible: run with `hostPID: true`"
    );
    let work = async {
        match command {
            Command::Proxy(args) => run_proxy(*args).await,
            Command::Watchdog { state_dir } => {
                let directory = StateDir::create(state_dir)?;
                tracing::info!(directory = %directory.0.display(), "watching leases");
                match fence::watch(directory).await {}
            }
        }
    };
    tokio::select! {
        () = shutdown => tracing::info!("stopped; leases and mounts stay as they are"),
        result = work => return result,
    }
    Ok(())
}

async fn run_proxy(args: ProxyArgs) -> anyhow::Result<()> {
    let identity = Identity::open(&args.tls, ComponentRole::Cluster, Some(args.cluster.as_str()))?;
    for url in &args.server {
        check_url(&format!("--server {url}"), url, identity.is_some(), args.insecure_plaintext)?;
    }
    ensure!(args.listen != args.driver, "--listen and --driver are the same socket: give the driver another one");
    let directory = StateDir::create(args.state_dir)?;
    let lock = fs::File::create(directory.0.join("proxy.lock")).context("--state-dir")?;
    lock.try_lock().context("another proxy uses this --state-dir: give each driver its own")?;
    let mut state = directory.load()?;
    // The kubelet got no answer to these calls, and repeats them.
    state.mounts.retain(|_, mount| mount.phase != Phase::Publishing);
    let index = VolumeIndex::start(Client::new(args.kubeconfig.as_deref(), None).await?);
    let gate =
        Arc::new(Gate { node: args.node, directory, index, state: watch::Sender::new(state), refusals: 0.into() });
    let peers = Arc::new(Peers {
        cluster: args.cluster.to_string(),
        servers: args.server,
        identity: identity.clone(),
        insecure_plaintext: args.insecure_plaintext,
        ..Peers::default()
    });

    let mut tasks = JoinSet::new();
    if let Some(address) = args.metrics {
        let listener = TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?;
        tasks.spawn(metrics::serve(listener, Arc::clone(&gate), identity.clone()));
    }
    if fs::symlink_metadata(&args.listen).is_ok_and(|file| file.file_type().is_socket()) {
        fs::remove_file(&args.listen)?;
    }
    let listener = UnixListener::bind(&args.listen).with_context(|| format!("--listen {}", args.listen.display()))?;
    tracing::info!(socket = %args.listen.display(), "listening");
    let driver = Driver(args.driver);
    tokio::spawn(Arc::clone(&gate).discover(driver.clone(), args.kubelet_dir));
    tasks.spawn(Identity::watch(identity));
    let process_id = fastrand::u64(..);
    let reporter = Reporter { gate: Arc::clone(&gate), driver: driver.clone(), peers: Arc::clone(&peers), process_id };
    for url in &peers.servers {
        tasks.spawn(reporter.clone().run(url.clone()));
    }
    tasks.spawn(sessions::run(Arc::clone(&gate), peers));
    tasks.spawn(Arc::clone(&gate).enforce());
    tasks.spawn(Arc::clone(&gate).classify());
    tasks.spawn(proxy::serve(listener, gate, driver));
    Err(anyhow!("a task ended unexpectedly: {:?}", tasks.join_next().await))
}
