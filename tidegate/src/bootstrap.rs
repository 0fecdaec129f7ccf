//! Prints a bootstrap for Envoy or for a gRPC client. With `--static`, also writes the current resources as files.

use crate::args::{BootstrapEnvoy, BootstrapGrpc, Global};
use crate::failure::{Failure, TIMED_OUT};
use crate::ui::print_json;
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::GroupIx;
use tidegate_identity::{ComponentRole, Identity, TlsArgs, connect, explain_tls_error, is_local_address};
use tidegate_process::file::{Mode, replace_file};
use tidegate_translate::bootstrap::{
    self, BootstrapParams, GrpcFiles, HostPort, Source, Tls, envoy as document, extension_references, files,
    references, secrets,
};
use tidegate_translate::{GroupResources, names};
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{AdsClient, ClientConfig, ClientEvent, Connect, NodeIdentity};

/// Timeout for fetching one group's resources.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Encoded xDS resources, by type and name.
type Received = BTreeMap<TypeUrl, BTreeMap<String, Vec<u8>>>;

/// Opens the certificate with which the subscriber connects to `servers`. Refuses plain text to another host.
fn identity(servers: &[String], group: &str, global: &Global) -> Result<Option<Arc<Identity>>, Failure> {
    // An explicit request for plaintext overrides the command's own certificate.
    if global.insecure_plaintext {
        return Ok(None);
    }
    let identity = Identity::open(&global.tls, ComponentRole::Edge, Some(group))?;
    if identity.is_none()
        && let Some(remote) = servers.iter().find(|server| !is_local_address(server))
    {
        return Err(Failure::usage(
            format!("--xds {remote}: the subscriber would use plaintext to another host"),
            "pass the proxy's certificate with --tls-cert and --tls-ca, or use --insecure-plaintext on a trusted network",
        ));
    }
    Ok(identity)
}

fn absolute(file: &Path) -> Result<String, Failure> {
    let file = std::path::absolute(file)
        .map_err(|e| Failure::usage(format!("invalid certificate path: {e}"), "use an absolute path"))?;
    Ok(file.display().to_string())
}

/// The TLS files of one connection, or `None` without a CA. The key is in the certificate's file unless it has its own.
fn grpc_files(ca: Option<&Path>, certificate: Option<&Path>, key: Option<&Path>) -> Result<Option<GrpcFiles>, Failure> {
    let Some(ca) = ca else { return Ok(None) };
    let key_pair = match certificate {
        Some(certificate) => Some((absolute(certificate)?, absolute(key.unwrap_or(certificate))?)),
        None => None,
    };
    Ok(Some(GrpcFiles { ca: absolute(ca)?, key_pair }))
}

pub(crate) fn grpc(args: &BootstrapGrpc, global: &Global) -> Result<u8, Failure> {
    args.xds.iter().try_for_each(|server| host_port("--xds", server).map(drop))?;

    let access = &global.tls;
    let has_identity = identity(&args.xds, &args.group, global)?.is_some();
    let own_files = grpc_files(access.tls_ca.as_deref(), access.tls_cert.as_deref(), access.tls_key.as_deref())?;
    let control = if has_identity { own_files } else { None };
    let backends = grpc_files(args.backend_ca.as_deref(), args.backend_cert.as_deref(), args.backend_key.as_deref())?;
    print_json(&bootstrap::grpc(&args.node, &args.group, &args.xds, control.as_ref(), backends.as_ref()))
}

fn node_cluster(args: &BootstrapEnvoy) -> String {
    args.sidecar.as_deref().map_or_else(|| args.group.clone(), names::sidecar)
}

pub(crate) async fn envoy(args: &BootstrapEnvoy, global: &Global) -> Result<u8, Failure> {
    let servers = args.xds.iter().map(|s| host_port("--xds", s)).collect::<Result<Vec<_>, _>>()?;
    let identity = identity(&args.xds, &args.group, global)?;
    if servers.len() == 1 && args.static_dir.is_none() {
        eprintln!(
            "tidegate: only one server given: an Envoy that restarts while it is down serves nothing; pass --xds at least twice"
        );
    }
    let source = match &args.static_dir {
        Some(dir) => {
            let absolute =
                std::path::absolute(dir).map_err(|e| Failure::usage(format!("--static {}: {e}", dir.display()), ""))?;
            let resources = fetch(args, identity).await?;
            write(&absolute, &files(&resources))?;
            Source::Files(absolute.display().to_string())
        }
        None => {
            let tls = identity.map(|identity| tls(&global.tls, &identity)).transpose()?;
            Source::Servers { servers, tls }
        }
    };
    let params = BootstrapParams {
        node_id: args.node.clone(),
        node_cluster: node_cluster(args),
        group: args.group.clone(),
        admin: host_port("--admin", &args.admin)?,
        source,
    };
    print_json(&document(&params))
}

fn host_port(flag: &str, text: &str) -> Result<HostPort, Failure> {
    let bad = || Failure::usage(format!("{flag} `{text}` is not a valid host:port"), "use a form like 10.0.0.1:8401");
    let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
    let port = port.parse().ok().filter(|p| *p != 0).ok_or_else(bad)?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    if host.is_empty() { Err(bad()) } else { Ok(HostPort { host, port }) }
}

/// Builds Envoy's TLS settings, and writes the secret files that point to the certificates next to them.
fn tls(access: &TlsArgs, identity: &Identity) -> Result<Tls, Failure> {
    let path = |file: Option<&PathBuf>| absolute(file.map_or(Path::new(""), PathBuf::as_path));
    let certificate = path(access.tls_cert.as_ref())?;
    let ca = path(access.tls_ca.as_ref())?;
    let key = path(access.tls_key.as_ref().or(access.tls_cert.as_ref()))?;
    let directory = &Path::new(&certificate).parent().unwrap_or(Path::new("/")).to_owned();
    let tls = Tls { ca, certificate, key, servers: identity.servers(), directory: directory.display().to_string() };
    write(directory, &secrets(&tls).map(|(name, content)| (name, content.to_string().into_bytes())))?;
    Ok(tls)
}

/// Fetches the resources currently served to the group, acting as one of its Envoys.
async fn fetch(args: &BootstrapEnvoy, identity: Option<Arc<Identity>>) -> Result<GroupResources, Failure> {
    let next = "check that the server is running and that --group is one of its client groups";
    let failed = |e: &dyn std::fmt::Display| Failure::new(format!("cannot fetch the resources: {e}"), next);
    let node = NodeIdentity {
        id: format!("{}-files", args.node),
        cluster: node_cluster(args),
        region: args.group.clone(),
        user_agent: "tidegate".to_owned(),
        user_agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..NodeIdentity::default()
    };
    let scheme = if identity.is_some() { "https" } else { "http" };
    let servers = args.xds.iter().map(|s| format!("{scheme}://{s}")).collect();
    let everything = || vec!["*".to_owned()];
    let mut config = ClientConfig::new(servers, node);
    config.subscriptions = vec![(TypeUrl::Cds, everything()), (TypeUrl::Lds, everything())];
    config.connect = Connect::new(move |endpoint| {
        let identity = identity.clone();
        Box::pin(async move { Ok(connect(endpoint, identity.as_deref()).await?) })
    });
    let (client, mut events, task) = AdsClient::spawn(config).map_err(|e| failed(&e))?;
    let mut received: Received = BTreeMap::new();
    let mut last_error = "no server has answered yet".to_owned();
    let pulled = tokio::time::timeout(FETCH_TIMEOUT, async {
        while let Some(event) = events.recv().await {
            let update = match event {
                ClientEvent::Update(update) => update,
                ClientEvent::Disconnected { server, reason } => {
                    last_error = format!("{server}: {}", explain_tls_error(&reason));
                    continue;
                }
                ClientEvent::Connected { .. } => continue,
            };
            let kind = update.token.type_url;
            received.entry(kind).or_default().extend(update.added.into_iter().map(|a| (a.name, a.value.to_vec())));
            client.ack(&update.token).await.map_err(|e| failed(&e))?;
            let resources = decode(&received).map_err(|e| failed(&e))?;
            // Clusters name their endpoint assignments, and listeners their routes and filters. Those are subscribed to
            // when their parents arrive, and the fetch is complete once all of them have been received.
            let (assignments, routes) = references(&resources);
            let mut is_complete = [TypeUrl::Cds, TypeUrl::Lds].iter().all(|kind| received.contains_key(kind));
            let children = [
                (TypeUrl::Cds, TypeUrl::Eds, assignments),
                (TypeUrl::Lds, TypeUrl::Rds, routes),
                (TypeUrl::Lds, TypeUrl::Ecds, extension_references(&resources)),
            ];
            for (parent, child, names) in children {
                is_complete &= names.iter().all(|name| received.get(&child).is_some_and(|all| all.contains_key(name)));
                if kind == parent && !names.is_empty() {
                    client.subscribe(child, names).await.map_err(|e| failed(&e))?;
                }
            }
            if is_complete {
                return Ok(resources);
            }
        }
        Err(failed(&"the stream ended"))
    });
    let outcome = pulled.await;
    drop(client);
    task.abort();
    outcome.map_err(|_| failed(&last_error).with_code(TIMED_OUT))?
}

fn decode(received: &Received) -> Result<GroupResources, prost::DecodeError> {
    fn all<M: Message + Default>(received: &Received, kind: TypeUrl) -> Result<Vec<(String, M)>, prost::DecodeError> {
        let resources = received.get(&kind).into_iter().flatten();
        resources.map(|(name, bytes)| Ok((name.clone(), M::decode(bytes.as_slice())?))).collect()
    }
    Ok(GroupResources {
        // The files use names. The index has no meaning outside the server.
        group: GroupIx(0),
        clusters: all(received, TypeUrl::Cds)?,
        endpoints: all(received, TypeUrl::Eds)?,
        listeners: all(received, TypeUrl::Lds)?,
        routes: all(received, TypeUrl::Rds)?,
        extensions: all(received, TypeUrl::Ecds)?,
    })
}

/// Writes each file atomically by renaming it into place, which is also the event that Envoy watches for.
fn write(dir: &Path, all: &[(&str, Vec<u8>)]) -> Result<(), Failure> {
    let failed =
        |path: &Path, e: std::io::Error| Failure::new(format!("{}: {e}", path.display()), "use a writable directory");
    std::fs::create_dir_all(dir).map_err(|e| failed(dir, e))?;
    for (name, bytes) in all {
        let path = dir.join(name);
        replace_file(&path, bytes, Mode::DEFAULT).map_err(|e| failed(&path, e))?;
        eprintln!("{}: {} bytes", path.display(), bytes.len());
    }
    Ok(())
}
