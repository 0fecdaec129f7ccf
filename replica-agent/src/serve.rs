//! Wires up the agent, its gate and its metrics.

use crate::agent::{
    AgentDeps, CachedConnection, DataDir, MemberIdentity, ReplicationLogin, RunningAgent, Sql, StampFile, start,
};
use crate::cli::{MemberArgs, RunArgs};
use crate::gate::{Gate, GateSettings, certificate};
use crate::metrics;
use anyhow::{Context, bail};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use tidegate_config::{Database, load_database};
use tidegate_failover::core::LeaseTimes;
use tidegate_failover::core::agent::GateAccess;
use tidegate_failover::{AgentAddress, Agents, DatabaseRecordStore};
use tidegate_identity::{ComponentRole, Identity, Listener, PortProtocol, refuse_plain_text};
use tidegate_store::Store;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::Server;

/// Connects to the store, waiting until it responds.
pub(crate) async fn store(args: &MemberArgs) -> anyhow::Result<Arc<dyn Store>> {
    let mut location: tidegate_store_etcd::EtcdLocation = args.store.parse()?;
    location.access = args.store_access.clone();
    location.access.insecure_plaintext = args.insecure_plaintext;
    Ok(Arc::new(tidegate_store_etcd::Etcd::wait_for(location).await?))
}

/// Loads the database's configuration and identifies this member.
pub(crate) fn load_identity(args: &MemberArgs) -> anyhow::Result<MemberIdentity> {
    let database: Database = load_database(&args.config)?;
    let Some(id) = database.named(&args.member).map(|member| member.id) else {
        let names: Vec<&str> = database.members.iter().map(|m| m.name.as_str()).collect();
        bail!("--member {}: not in {}, whose members are {}", args.member, args.config.display(), names.join(", "));
    };
    Ok(MemberIdentity { database, id, times: LeaseTimes::DEFAULT })
}

fn bind_ports(run: &RunArgs) -> anyhow::Result<BTreeMap<GateAccess, StdListener>> {
    let all = [
        (GateAccess::Writer, Some(run.writer)),
        (GateAccess::Replication, Some(run.replication)),
        (GateAccess::Reader, run.reader),
    ];
    let bind = |(port, address): (GateAccess, Option<SocketAddr>)| {
        let address = address?;
        Some(StdListener::bind(address).map(|bound| (port, bound)).with_context(|| format!("{port:?} at {address}")))
    };
    all.into_iter().filter_map(bind).collect()
}

/// Refuses plaintext beyond loopback unless it is explicitly allowed.
fn check_plain_text(run: &RunArgs) -> anyhow::Result<()> {
    let (mut exposed, is_remote) = (Vec::new(), |at: &SocketAddr| !at.ip().is_loopback());
    if run.gate_cert.is_none() {
        let ports = [Some(run.writer), Some(run.replication), run.reader];
        exposed.extend(
            ports.into_iter().flatten().filter(is_remote).map(|at| format!("the gate port at {at} (--gate-cert)")),
        );
    }
    if !run.tls.is_given() && is_remote(&run.listen) {
        exposed.push(format!("--listen {}", run.listen));
    }
    Ok(refuse_plain_text(&exposed, run.member_args.insecure_plaintext)?)
}

/// Serves until `shutdown` completes. PostgreSQL then keeps running under its watchdog until the lease expires.
pub(crate) async fn serve(run: RunArgs, shutdown: impl Future<Output = ()>) -> anyhow::Result<()> {
    check_plain_text(&run)?;
    let me = load_identity(&run.member_args)?;
    std::fs::create_dir_all(&run.state_dir).with_context(|| format!("--state-dir {}", run.state_dir.display()))?;
    let identity = Identity::open(&run.tls, ComponentRole::Agent, Some(&me.certificate(&run.member_args.member)))?;
    let tls = run.gate_cert.as_deref().map(certificate).transpose()?;
    // Bind first: an agent that cannot get its ports must not acquire a lease.
    let ports = bind_ports(&run)?;
    let listener = Listener::bind(run.listen, PortProtocol::Grpc, identity.as_ref(), false).await?;
    let metrics = match run.metrics {
        Some(address) => Some(TcpListener::bind(address).await.with_context(|| format!("--metrics {address}"))?),
        None => None,
    };
    tokio::pin!(shutdown);
    let agent = tokio::select! {
        agent = start_agent(&run, me, identity.clone()) => agent?,
        () = &mut shutdown => return Ok(()),
    };
    let RunningAgent { gate_state, service, mut tasks } = agent;
    let os_user = nix::unistd::User::from_uid(nix::unistd::geteuid())?.map(|user| user.name);
    let settings = GateSettings {
        socket: run.paths.run.join(".s.PGSQL.5432"),
        sessions_max: run.sessions_max,
        threads: run.gate_threads,
        own_roles: os_user.into_iter().chain([run.role]).collect(),
        trusts_network: run.insecure_trust,
        tls,
    };
    let gate = Arc::new(Gate::new(settings, Arc::clone(&gate_state)));
    let _open = gate.open(&ports)?;
    let mut services: JoinSet<anyhow::Result<()>> = JoinSet::new();
    services.spawn(async move {
        Ok(Server::builder().add_service(service).serve_with_incoming(listener.incoming(|peer| peer)).await?)
    });
    if let Some(file) = run.gate_cert {
        identity.iter().for_each(|identity| identity.track_expiry("door", &file));
        tasks.spawn(Arc::clone(&gate).watch_certificate(file));
    }
    identity
        .iter()
        .zip(&run.member_args.store_access.certificate)
        .for_each(|(identity, file)| identity.track_expiry("store", file));
    if let Some(listener) = metrics {
        services.spawn(metrics::serve(listener, (gate_state, gate, identity.clone())));
    }
    services.spawn(async move {
        Identity::watch(identity).await;
        Ok(())
    });
    tokio::select! {
        () = shutdown => Ok(()),
        _ = tasks.join_next() => bail!("an agent task exited unexpectedly"),
        Some(ended) = services.join_next() => {
            ended?.context("a service failed")?;
            bail!("a service exited unexpectedly")
        }
    }
}

async fn start_agent(
    run: &RunArgs,
    me: MemberIdentity,
    identity: Option<Arc<Identity>>,
) -> anyhow::Result<RunningAgent> {
    let name = me.database.name.as_str();
    let members: Vec<AgentAddress> =
        me.database.members.iter().map(|m| AgentAddress { id: m.id, agent: m.agent.clone() }).collect();
    let agents = Arc::new(Agents::new(name, &members, identity, run.member_args.insecure_plaintext)?);
    let records = DatabaseRecordStore::new(store(&run.member_args).await?, name);
    // PostgreSQL resolves relative paths from its data directory.
    let absolute_path = |file: Option<&std::path::PathBuf>| file.map(std::path::absolute).transpose();
    // With a CA file, libpq verifies the certificate even under `require`.
    let default_ca = run.tls.tls_ca.as_ref().filter(|_| run.standby_sslmode.starts_with("verify"));
    let login = ReplicationLogin {
        user: run.standby_user.clone(),
        passfile: absolute_path(run.standby_passfile.as_ref())?,
        sslrootcert: absolute_path(run.standby_ca.as_ref().or(default_ca))?,
        sslmode: run.standby_sslmode.clone(),
    };
    let (data, bin) = (run.paths.data.clone(), run.paths.bin.clone());
    let names = me.database.members.iter().map(|m| (m.name.to_string(), m.id)).collect();
    let deps = AgentDeps {
        data_dir: DataDir { data, bin, state: run.state_dir.clone(), name: run.member_args.member.clone(), login },
        sql: Sql {
            run: run.paths.run.clone(),
            role: run.role.clone(),
            names,
            quorum: me.database.quorum,
            cached: CachedConnection::default(),
        },
        stamp_file: StampFile::new(&run.state_dir),
        watchdog: run.paths.watchdog_socket(),
        me: Arc::new(me),
        records,
        agents,
    };
    start(deps).await.context("--state-dir")
}
