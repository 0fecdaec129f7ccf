//! Flags and wiring: sockets, files, signals.

use crate::engine::{Engine, EngineSinks};
use crate::feed::{Server, TargetFeed};
use crate::handshake::run_handshakes;
use crate::local_errors::raise_descriptor_limit;
use crate::measure::{self, Protocol};
use crate::metrics::{self, Metrics};
use crate::probe::connectors;
use crate::sweep::{SweepServers, SweepService};
use crate::{join, targets};
use anyhow::{Context, bail};
use clap::{Args, Parser, Subcommand};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_detector::gossip::task::{self, Clock, EnvelopePort, GossipOptions, Handle, RunningGossip};
use tidegate_detector::gossip::{GossipAddress, GossipOutput, KeyFile, Role, Signing, follow_seeds, next_start};
use tidegate_detector::probe::{ProbeList, Tuning};
use tidegate_domain::{Millis, Name};
use tidegate_identity::{ComponentRole, Identity, TlsArgs};
use tidegate_process::file::{Mode, replace_file};
use tidegate_process::log::LogFormat;
use tidegate_process::shutdown_signal;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Probes a fleet's endpoints from one location and reports the results over gossip.
#[derive(Debug, Parser)]
#[command(version, subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    run: Option<Run>,
    // Not part of `run`: clap never treats an optional group as present if it flattens another.
    #[command(flatten)]
    tls: TlsArgs,
    #[command(subcommand)]
    other: Option<HiddenCommand>,
}

#[derive(Debug, Args)]
struct Run {
    /// Name of this vantage in the fleet configuration.
    #[arg(long, value_parser = name)]
    name: Name,
    /// Gossip address to listen on: UDP, plus TCP for reachability checks.
    #[arg(long)]
    gossip: SocketAddr,
    /// Gossip address that peers use, if different from --gossip. A host name is resolved once, at the start.
    #[arg(long)]
    advertise: Option<GossipAddress>,
    /// Gossip address of another member (repeatable). Members in the target list are added automatically.
    #[arg(long)]
    seed: Vec<SocketAddr>,
    /// Gossip keyring file, one key per line, readable only by its owner. Reloaded when it changes. If repeated, the
    /// last one wins.
    #[arg(long, overrides_with = "keyring")]
    keyring: PathBuf,
    /// File with a join token (mode 0600). If the keyring file is missing, it is fetched once from a --server.
    #[arg(long, value_name = "FILE", requires = "server")]
    join_token: Option<PathBuf>,
    /// Server to get targets from: https://host:port, or http:// for plaintext (repeatable, tried in order).
    #[arg(long)]
    server: Vec<String>,
    /// Allow plaintext connections to servers on other hosts.
    #[arg(long)]
    insecure_plaintext: bool,
    /// Directory for the cached target list and the incarnation number.
    #[arg(long)]
    state_dir: Option<PathBuf>,
    /// Use a fixed target list (JSON or a cached copy) instead of a server's.
    #[arg(long, conflicts_with = "server")]
    targets: Option<PathBuf>,
    /// Address of /metrics, /healthz and /readyz. The prober is ready once it has a target list.
    #[arg(long)]
    metrics: Option<SocketAddr>,
    /// Margin added to three times a target's baseline latency to get its timeout, in milliseconds.
    #[arg(long, default_value_t = 250)]
    timeout_margin_ms: u64,
    /// Log format.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum HiddenCommand {
    /// Measures start lateness and CPU against targets on loopback.
    #[command(hide = true)]
    Measure {
        #[arg(long, default_value_t = 500)]
        targets: usize,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        #[arg(long, value_enum, default_value_t = Protocol::Http)]
        by: Protocol,
    },
    #[command(hide = true)]
    ServeTargets {
        #[arg(long)]
        targets: usize,
        #[arg(long, value_enum)]
        by: Protocol,
    },
}

fn name(text: &str) -> anyhow::Result<Name> {
    Ok(Name::new(text)?)
}

/// Parses the flags and runs the prober. Exits with 0 after SIGTERM or SIGINT, and 1 on error.
pub fn main() -> ExitCode {
    let cli = tidegate_process::command_line::parse::<Cli>();
    // Probing is mostly waiting, so a second thread would cost more than it gains.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(run_command(cli))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("health-prober: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run_command(cli: Cli) -> anyhow::Result<()> {
    match (cli.other, cli.run) {
        (Some(HiddenCommand::Measure { targets, seconds, by }), _) => measure::run(targets, seconds, by).await,
        (Some(HiddenCommand::ServeTargets { targets, by }), _) => measure::serve(targets, by).await,
        (None, Some(run)) => serve(run, cli.tls).await,
        (None, None) => bail!("flags are missing; see --help"),
    }
}

/// The incarnation number of this start. Without a state directory it comes from the clock alone.
fn incarnation(state_dir: Option<&Path>) -> anyhow::Result<u64> {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    let mut start = u64::try_from(wall).unwrap_or(u64::MAX);
    if let Some(folder) = state_dir {
        let path = folder.join("incarnation");
        let last = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
        start = next_start(last, start);
        replace_file(&path, start.to_string(), Mode::DEFAULT)
            .with_context(|| format!("{} cannot be written", path.display()))?;
    }
    Ok(start)
}

async fn start_gossip(
    run: &Run,
    identity: Option<Arc<Identity>>,
    incarnation: u64,
    clock: Clock,
) -> anyhow::Result<(Handle, mpsc::Receiver<GossipOutput>, JoinSet<()>)> {
    let advertise = match &run.advertise {
        Some(address) => Some(address.resolve().await),
        None => None,
    };
    let start = GossipOptions {
        name: run.name.clone(),
        incarnation,
        bind: run.gossip,
        advertise,
        seeds: run.seed.clone(),
        keys: KeyFile::open(&run.keyring)?,
        role: Role::Prober,
        signing: identity.map_or(Signing::Off, Signing::Sign),
    };
    let RunningGossip { handle, outputs, task, advertise } = task::start(start, clock).await?;
    tracing::info!(name = %run.name, %advertise, "gossip");
    let mut owned = JoinSet::new();
    owned.spawn(async move {
        if let Err(error) = task.await {
            tracing::error!(%error, "gossip ended");
        }
    });
    Ok((handle, outputs, owned))
}

type Lists = watch::Sender<Option<Arc<ProbeList>>>;

/// The initial target list and the servers that update it.
fn lists(run: &Run, identity: Option<&Arc<Identity>>) -> anyhow::Result<(Lists, Vec<Server>)> {
    let server = |text: &String| Server::new(text, identity, run.insecure_plaintext);
    let servers = run.server.iter().map(server).collect::<Result<Vec<_>, _>>()?;
    let first = match (&run.targets, &run.state_dir) {
        (Some(file), _) => Some(targets::read(file)?),
        (None, Some(folder)) => targets::load_cache(folder).unwrap_or_else(|error| {
            tracing::error!(%error, "ignoring the cached target list");
            None
        }),
        (None, None) => None,
    };
    if first.is_none() && servers.is_empty() {
        bail!("nothing to probe: pass --server, --targets, or a --state-dir that holds a list");
    }
    Ok((watch::channel(first.map(Arc::new)).0, servers))
}

async fn serve(run: Run, tls: TlsArgs) -> anyhow::Result<()> {
    tidegate_process::log::init(run.log_format, "info");
    if let Some(folder) = &run.state_dir {
        std::fs::create_dir_all(folder).with_context(|| format!("--state-dir {}", folder.display()))?;
    }
    let mut shutdown = std::pin::pin!(shutdown_signal()?);
    // Keep probing and gossiping even if the certificate files are not valid yet.
    let identity = Identity::open_or_wait(&tls, ComponentRole::Prober, Some(run.name.as_str()))?;
    // Another component's certificate is a mistake in the flags, which no waiting corrects.
    if let Some(identity) = &identity {
        identity.check_owner()?;
    }
    let (list_out, servers) = lists(&run, identity.as_ref())?;
    if let Some(token) = &run.join_token {
        tokio::select! {
            joined = join::keyring(&run.keyring, token, &run.name, &servers) => joined?,
            () = &mut shutdown => return Ok(()),
        }
    }
    let descriptor_limit = raise_descriptor_limit();
    let incarnation = incarnation(run.state_dir.as_deref())?;
    let clock = Clock::start();
    let (handle, mut outputs, mut gossip) = tokio::select! {
        started = start_gossip(&run, identity.clone(), incarnation, clock) => started?,
        () = &mut shutdown => return Ok(()),
    };
    let handle = Arc::new(handle);
    let metrics = Arc::new(Metrics::new()?);
    let mut services: JoinSet<anyhow::Result<()>> = JoinSet::new();
    if let Some(address) = run.metrics {
        let listener = TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?;
        let shared = (Arc::clone(&metrics), handle.snapshot(), identity.clone());
        services.spawn(metrics::serve(listener, shared, list_out.subscribe()));
    }
    services.spawn(infallible(Identity::watch(identity.clone())));
    let publisher = Arc::clone(&handle);
    let sinks =
        EngineSinks { report: Box::new(move |report| publisher.publish_report(report)), lateness: Box::new(|_| {}) };
    let tuning = Tuning { margin: Millis(run.timeout_margin_ms), ..Tuning::default() };
    let engine = Engine::new(clock, tuning, Arc::clone(&metrics), connectors()?, sinks);
    let sweep = SweepService {
        vantage: run.name.clone(),
        incarnation,
        servers: SweepServers { from_flags: servers.clone(), identity, insecure_plaintext: run.insecure_plaintext },
        lists: list_out.subscribe(),
        trust: engine.trust(),
        tuning,
        metrics,
        descriptor_limit,
    };
    services.spawn(crate::entries::run(run.name.clone(), sweep.servers.clone(), list_out.subscribe()));
    services.spawn(sweep.run());
    services.spawn(infallible(engine.run(list_out.subscribe())));
    services.spawn(follow_peers(run.seed.clone(), list_out.subscribe(), Arc::clone(&handle)));
    // Without servers, no feed holds the sender. Its receivers must still not see the channel close.
    let keep_open = list_out.clone();
    follow_servers(run, servers, list_out, &handle.envelope_port(), &mut services);
    let ended = loop {
        tokio::select! {
            () = &mut shutdown => break Ok(()),
            Some(output) = outputs.recv() => log_output(&output),
            _ = gossip.join_next() => break Err(anyhow::anyhow!("the gossip task exited unexpectedly")),
            Some(ended) = services.join_next() => {
                let result = ended.map_err(anyhow::Error::from).flatten();
                break result.and_then(|()| bail!("a background task exited unexpectedly"));
            }
        }
    };
    drop(keep_open);
    services.shutdown().await;
    if let Some(handle) = Arc::into_inner(handle) {
        handle.leave().await;
    }
    tracing::info!("left");
    ended
}

/// Adapts a task that cannot fail to the set of services.
async fn infallible(task: impl Future<Output = ()>) -> anyhow::Result<()> {
    task.await;
    Ok(())
}

/// Connects to every server and follows the target feed.
fn follow_servers(
    run: Run,
    servers: Vec<Server>,
    lists: Lists,
    port: &EnvelopePort,
    services: &mut JoinSet<anyhow::Result<()>>,
) {
    for server in &servers {
        services.spawn(infallible(run_handshakes(run.name.clone(), server.clone())));
        services.spawn(crate::connection::maintain(run.name.clone(), server.clone(), port.clone()));
    }
    if !servers.is_empty() {
        let feed = TargetFeed { vantage: run.name, servers, state_dir: run.state_dir, lists };
        services.spawn(infallible(feed.run()));
    }
}

/// Adds the target list's peers to the seeds from the flags.
async fn follow_peers(
    flags: Vec<SocketAddr>,
    mut lists: watch::Receiver<Option<Arc<ProbeList>>>,
    handle: Arc<Handle>,
) -> anyhow::Result<()> {
    loop {
        let peers = lists.borrow_and_update().as_ref().map(|list| list.peers.clone()).unwrap_or_default();
        let mut seeds: Vec<GossipAddress> = flags.iter().copied().map(GossipAddress::Ip).collect();
        seeds.extend_from_slice(&peers);
        // Lists change whenever pods do, which is no reason to look up the peers' names again.
        let has_other_peers = |list: &Option<Arc<ProbeList>>| list.as_ref().is_some_and(|list| list.peers != peers);
        let peers_changed = async { lists.wait_for(has_other_peers).await.is_ok() };
        tokio::select! {
            never = follow_seeds(&handle, &seeds) => match never {},
            is_open = peers_changed => {
                if !is_open {
                    return Ok(());
                }
            }
        }
    }
}

fn log_output(output: &GossipOutput) {
    match output {
        GossipOutput::MemberUp(name) => tracing::info!(%name, "member up"),
        GossipOutput::MemberDown(name) => tracing::warn!(%name, "no path to member"),
        GossipOutput::Report(report) => {
            let failing = report.states.iter().filter(|s| **s == tidegate_domain::TargetState::Failing).count();
            tracing::debug!(vantage = %report.vantage, sequence = report.sequence, failing, "report");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_flags_parse_with_and_without_tls_flags() {
        let flags = ["health-prober", "--name", "aws-1", "--gossip", "10.0.0.1:7946", "--keyring", "keyring"];
        let plain = Cli::try_parse_from(flags).unwrap();
        assert!(plain.run.is_some());
        let tls = Cli::try_parse_from(flags.iter().chain(&["--tls-cert", "aws-1.pem", "--tls-ca", "ca.pem"])).unwrap();
        assert!(tls.run.is_some() && tls.tls.is_given());
    }

    /// The shipped systemd unit names a keyring in /etc, where a joining prober cannot write.
    #[test]
    fn last_keyring_flag_wins() {
        let path = "/var/lib/tidegate-prober/gossip.key";
        let args =
            ["health-prober", "--name", "aws-1", "--gossip", "10.0.0.1:7946", "--keyring", "/etc/tidegate/gossip.key"];
        let run = Cli::try_parse_from(args.iter().chain(&["--keyring", path])).unwrap().run.unwrap();
        assert_eq!(run.keyring, PathBuf::from(path));
    }
}
