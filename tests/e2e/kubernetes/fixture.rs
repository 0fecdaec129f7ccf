//! A control plane with the shipped manifests, agent processes, and builders for objects.

use crate::kubernetes::fake_server::{FakeServer, TIMEOUT};
use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{NO_KUBERNETES, Process, skip, until_every};
use tidegate_harness::kubernetes::{self, ControlPlane, FakeNodes, NodeOptions, Rates};
use tidegate_harness::paths::Paths;
use tidegate_proto::v1::{DesiredWorkload, Scaler};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(crate) const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/kubernetes");
pub(crate) const NODES: u32 = 2;
pub(crate) const POD_PORT: u16 = 8080;
const PODS_PER_NODE: u32 = 100;

/// Polls until `attempt` succeeds. It pauses for long, because most attempts start `kubectl`.
pub(crate) async fn eventually<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    until_every(Duration::from_millis(400), "the expected state", TIMEOUT, || async { attempt().await }).await
}

pub(crate) struct Cluster {
    pub(crate) nodes: FakeNodes,
    pub(crate) plane: ControlPlane,
    /// Kubeconfig of the agent's service account.
    pub(crate) kubeconfig: PathBuf,
    pub(crate) paths: Paths,
}

impl Cluster {
    /// If Kubernetes is not installed, skips the test and returns `None`.
    pub(crate) async fn start_two() -> Result<Option<(Self, Self)>> {
        if !kubernetes::is_installed() {
            return skip(NO_KUBERNETES).map(|()| None);
        }
        futures::try_join!(Self::start(), Self::start()).map(Some)
    }

    pub(crate) async fn start() -> Result<Self> {
        let paths = Paths::temporary(tempfile::tempdir()?)?;
        let plane = ControlPlane::start(&paths.work, Rates::Raised).await?;
        let http_port = nix::unistd::geteuid().is_root().then_some(POD_PORT);
        let options =
            NodeOptions { count: NODES as usize, pods_per_node: PODS_PER_NODE, http_port, ..NodeOptions::default() };
        let nodes = FakeNodes::start(&plane, options).await?;
        for file in ["rbac", "admission-policy", "flow-schema"] {
            plane.kubectl(&["apply", "-f", &format!("{MANIFESTS}/{file}.yaml")]).await?;
        }
        plane.kubectl(&["apply", "--dry-run=server", "-f", &format!("{MANIFESTS}/agent.yaml")]).await?;
        let kubeconfig = plane.service_account_kubeconfig("tidegate", "cluster-agent").await?;
        Ok(Self { nodes, plane, kubeconfig, paths })
    }

    /// Refers to a namespace without creating it.
    pub(crate) fn existing(&self, name: &'static str) -> Namespace<'_> {
        Namespace { cluster: self, name }
    }

    /// Creates a namespace with the shipped Role and these objects.
    pub(crate) async fn namespace(&self, name: &'static str, objects: &[Value]) -> Result<Namespace<'_>> {
        let namespace = self.existing(name);
        let documents: Vec<String> =
            [with_role(name)?].into_iter().chain(objects.iter().map(Value::to_string)).collect();
        namespace.kubectl_with_input("create --validate=false -f -", &documents.join("\n---\n")).await?;
        Ok(namespace)
    }

    /// Creates empty namespaces with the shipped Role.
    pub(crate) async fn namespaces(&self, names: impl Iterator<Item = &'static str>) -> Result<()> {
        let documents = names.map(with_role).collect::<Result<Vec<_>>>()?.join("\n---\n");
        self.plane.kubectl_with_input(&["create", "--validate=false", "-f", "-"], &documents).await.map(drop)
    }

    /// Starts an agent and its only server.
    pub(crate) async fn agent(&self) -> Result<(Agent, FakeServer)> {
        let server = FakeServer::start(None).await?;
        Ok((self.agent_with(&["--server", &server.url])?, server))
    }

    pub(crate) fn agent_with(&self, args: &[&str]) -> Result<Agent> {
        let program = tidegate_e2e::program("cluster-agent")?;
        let metrics = free(LISTEN_IP)?;
        // `env -i` keeps the caller's proxy settings and Kubernetes variables from the agent.
        let mut command = vec!["-i".to_owned(), program.display().to_string()];
        command.extend(["--cluster", "test", "--metrics", &metrics.to_string()].map(str::to_owned));
        command.extend(args.iter().map(|arg| (*arg).to_owned()));
        command.extend(["--kubeconfig".to_owned(), self.kubeconfig.display().to_string()]);
        let log = self.paths.log(&format!("agent {}", metrics.port()));
        Ok(Agent { process: Process::start(Path::new("env"), &command, &log)?, metrics })
    }
}

fn with_role(namespace: &str) -> Result<String> {
    let role = std::fs::read_to_string(format!("{MANIFESTS}/workload-role.yaml"))?;
    let role = role.replace("metadata:\n", &format!("metadata:\n  namespace: {namespace}\n"));
    Ok(format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {namespace}}}\n---\n{role}"))
}

pub(crate) struct Namespace<'a> {
    cluster: &'a Cluster,
    name: &'static str,
}

impl Namespace<'_> {
    /// Runs kubectl with space-separated arguments.
    pub(crate) async fn kubectl(&self, args: &str) -> Result<String> {
        self.kubectl_with_input(args, "").await
    }

    pub(crate) async fn kubectl_with_input(&self, args: &str, input: &str) -> Result<String> {
        let args: Vec<&str> = ["-n", self.name].into_iter().chain(args.split(' ')).collect();
        self.cluster.plane.kubectl_with_input(&args, input).await
    }

    pub(crate) async fn create(&self, objects: &[Value]) -> Result<()> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        self.kubectl_with_input("create --validate=false -f -", &list.to_string()).await.map(drop)
    }

    pub(crate) async fn patch(&self, object: &str, patch: &Value) -> Result<()> {
        self.kubectl(&format!("patch {object} --type=merge -p {patch}")).await.map(drop)
    }

    pub(crate) async fn get(&self, object: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.kubectl(&format!("get {object} -o json --show-managed-fields")).await?)?)
    }

    /// A workload with a Service of the same name.
    pub(crate) fn workload(&self, name: &str, scaler: Scaler, replicas: Option<u32>) -> DesiredWorkload {
        DesiredWorkload {
            namespace: self.name.into(),
            deployment: name.into(),
            service: name.into(),
            scaler: scaler.into(),
            replicas,
            ..DesiredWorkload::default()
        }
    }

    pub(crate) fn worker(&self, name: &str, scaler: Scaler, replicas: Option<u32>) -> DesiredWorkload {
        DesiredWorkload { service: String::new(), ..self.workload(name, scaler, replicas) }
    }
}

pub(crate) struct Agent {
    process: Process,
    metrics: SocketAddr,
}

impl Agent {
    /// Waits until the response, including its status line, contains `text`.
    pub(crate) async fn until_page(&self, path: &str, text: &str) -> Result<()> {
        eventually(async || {
            let (mut stream, mut page) = (tokio::net::TcpStream::connect(self.metrics).await?, String::new());
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
            stream.read_to_string(&mut page).await?;
            ensure!(page.contains(text), "no `{text}` in {page}");
            Ok(())
        })
        .await
    }

    pub(crate) async fn until_metric(&self, sample: &str) -> Result<()> {
        self.until_page("/metrics", &format!("\ntidegate_cluster_agent_{sample}\n")).await
    }

    pub(crate) fn log(&self) -> String {
        self.process.printed()
    }

    pub(crate) fn peak_memory_mib(&self) -> Result<u64> {
        Ok(self.process.memory_kib("VmHWM")? / 1024)
    }

    pub(crate) async fn terminate(&mut self) -> Result<()> {
        self.process.signal(Signal::SIGTERM)?;
        let status = self.process.wait_for_exit(TIMEOUT).await?;
        ensure!(status.success(), "{status}: {}", self.log());
        Ok(())
    }
}

pub(crate) fn object(api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// A Deployment whose pods listen on the port `web`.
pub(crate) fn deployment(name: &str, replicas: u32) -> Value {
    let container = json!({
        "name": "app",
        "image": format!("registry.invalid/{name}"),
        "ports": [{"name": "web", "containerPort": POD_PORT}],
        "resources": {"requests": {"cpu": "100m"}},
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    });
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    object("apps/v1", "Deployment", name, &spec)
}

/// A Service that maps port 80 (`http`) to the pods' port `web`.
pub(crate) fn service(name: &str) -> Value {
    let ports = json!([{"name": "http", "port": 80, "targetPort": "web"}]);
    object("v1", "Service", name, &json!({"selector": {"app": name}, "ports": ports}))
}
