//! A real Kubernetes control plane: etcd, kube-apiserver, kube-controller-manager and kube-scheduler, without nodes.

use super::program;
use crate::etcd::Etcd;
use crate::kube_client::connect;
use crate::ledger::{Slot, home};
use crate::network::Network;
use crate::paths::write_private;
use crate::process::{Process, ProcessSpec};
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tidegate_identity::ca::generate_key;
use tokio::io::AsyncWriteExt;

/// A start takes 5 s on an idle machine, and several times that on a busy one.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// The addresses of Services. They exist only inside a node's network namespace.
pub(super) const SERVICES: &str = "10.96.0.0/16";
/// The first of them, at which pods reach the API server.
const API_SERVICE: &str = "10.96.0.1";

/// Client-side rate limits of the controller manager and the scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rates {
    /// Kubernetes defaults: 20 requests per second for each controller, 50 for the scheduler.
    Default,
    /// 2,000 requests per second, so that the processor is the limit.
    Raised,
}

/// Where a control plane runs.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub network: Arc<Network>,
    pub slot: Arc<Slot>,
    /// The site whose network namespace it runs in; ignored on loopback.
    pub site: String,
    pub ip: Ipv4Addr,
}

/// A running control plane. Dropping it kills its processes.
pub struct ControlPlane {
    dir: PathBuf,
    address: SocketAddr,
    client: kube::Client,
    api_server: Process,
    others: Vec<Process>,
    // Last, because dropping the slot removes the network.
    pub(super) host: Host,
}

impl std::fmt::Debug for ControlPlane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ControlPlane({} in {})", self.address, self.dir.display())
    }
}

impl Drop for ControlPlane {
    /// Removes etcd's data, which is over 100 MB even for an empty cluster. The logs stay.
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.dir.join("etcd-0"));
    }
}

impl ControlPlane {
    /// Starts on free loopback ports, with state and logs in `dir`. Returns once the controllers are running.
    pub async fn start(dir: &Path, rates: Rates) -> Result<Self> {
        let slot = Arc::new(Slot::take(&home())?);
        let network = Arc::new(Network::Loopback { slot: slot.number });
        Self::start_on(Host { ip: network.address(1), site: String::new(), network, slot }, dir, rates).await
    }

    pub(crate) async fn start_on(host: Host, dir: &Path, rates: Rates) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let dir = std::path::absolute(dir)?;
        let etcd = Etcd::at(&host.network, Arc::clone(&host.slot), &[(host.site.clone(), host.ip)], &dir, None)?;
        let address = match *host.network {
            Network::Namespaces { .. } => (host.ip, 6443).into(),
            Network::Loopback { .. } => crate::ports::reserve(host.ip.into())?,
        };
        write_credentials(&dir, address)?;
        let others = vec![etcd.process_specs()[0].start(&host.network, &host.slot)?];
        let api_server = spawn(&host, &dir, "kube-apiserver", api_server_flags(&dir, address, etcd.clients()[0]))?;
        let client = connect(&dir.join("admin.kubeconfig")).await?;
        let mut this = Self { dir, address, client, api_server, others, host };
        this.wait_for("/readyz").await?;
        this.start_controllers(rates)?;
        this.wait_for("/api/v1/namespaces/default/serviceaccounts/default").await?;
        Ok(this)
    }

    fn start_controllers(&mut self, rates: Rates) -> Result<()> {
        let dir = self.dir.display();
        let mut common = vec!["--leader-elect=false".to_owned(), "--secure-port=0".to_owned()];
        if rates == Rates::Raised {
            common.extend(["--kube-api-qps=2000".to_owned(), "--kube-api-burst=4000".to_owned()]);
        }
        let manager = vec![
            format!("--kubeconfig={dir}/admin.kubeconfig"),
            format!("--root-ca-file={dir}/tls.crt"),
            format!("--flex-volume-plugin-dir={dir}/flex"),
        ];
        let scheduler = vec![format!("--kubeconfig={dir}/scheduler.kubeconfig")];
        for (name, flags) in [("kube-controller-manager", manager), ("kube-scheduler", scheduler)] {
            self.others.push(spawn(&self.host, &self.dir, name, [flags, common.clone()].concat())?);
        }
        Ok(())
    }

    async fn wait_for(&self, path: &str) -> Result<()> {
        let answers = || async {
            let request = http::Request::get(path).body(Vec::new())?;
            tokio::time::timeout(Duration::from_secs(5), self.client.request_text(request)).await??;
            Ok(())
        };
        // Polling faster takes processor time from the programs that are starting.
        until_every(Duration::from_millis(200), &format!("Kubernetes answers {path}"), START_TIMEOUT, answers)
            .await
            .with_context(|| format!("logs are in {}:\n{}", self.dir.display(), self.api_server.log_tail()))
    }

    /// A client with every permission.
    #[must_use]
    pub fn client(&self) -> kube::Client {
        self.client.clone()
    }

    /// Routes a range of pod addresses to this machine, and returns the first. Needs root.
    pub(crate) fn route_pod_range(&self) -> Result<Ipv4Addr> {
        crate::network::route_pod_range(&self.host.slot)
    }

    /// The address of the API server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A kubeconfig with every permission.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.kubeconfig")
    }

    /// Writes a kubeconfig with a real token of an existing service account.
    pub async fn service_account_kubeconfig(&self, namespace: &str, name: &str) -> Result<PathBuf> {
        let token = self.kubectl(&["create", "token", name, "--namespace", namespace, "--duration=24h"]).await?;
        write_kubeconfig(&self.dir, &format!("{namespace}.{name}"), self.address, token.trim())
    }

    /// Applies YAML or JSON manifests on the server side, as the field manager `kubectl`.
    pub async fn apply(&self, manifests: &str) -> Result<()> {
        self.kubectl_with_input(&["apply", "--server-side", "-f", "-"], manifests).await.map(drop)
    }

    /// Runs kubectl as the administrator and returns its output.
    pub async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.kubectl_with_input(args, "").await
    }

    /// Runs kubectl with `input` on its standard input.
    pub async fn kubectl_with_input(&self, args: &[&str], input: &str) -> Result<String> {
        let mut command = tokio::process::Command::new(program("kubectl")?);
        command.args(args).env("KUBECONFIG", self.kubeconfig()).env("KUBECACHEDIR", self.dir.join("cache"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        let mut stdin = child.stdin.take().context("kubectl has no standard input")?;
        let write = async move { stdin.write_all(input.as_bytes()).await };
        let (written, output) = tokio::join!(write, child.wait_with_output());
        let output = output?;
        ensure!(output.status.success(), "kubectl {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
        written?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Restarts the API server with an audit log of every request of `user`, and returns the log's path. Each line is an
    /// event in JSON, written before the request is handled (<https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/>).
    pub async fn audit(&mut self, user: &str) -> Result<PathBuf> {
        let rules = json!([{ "level": "Metadata", "users": [user] }]);
        let policy = json!({ "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules });
        let policy_file = self.dir.join("audit-policy.json");
        std::fs::write(&policy_file, policy.to_string())?;
        let log = self.dir.join("audit.log");
        self.api_server.spec.args.push(format!("--audit-policy-file={}", policy_file.display()));
        self.api_server.spec.args.push(format!("--audit-log-path={}", log.display()));
        self.restart_api_server().await?;
        Ok(log)
    }

    /// Kills the API server with SIGKILL. The other programs keep running.
    pub async fn kill_api_server(&mut self) {
        self.api_server.kill().await;
    }

    /// Restarts the API server at the same address and waits until it is ready.
    pub async fn restart_api_server(&mut self) -> Result<()> {
        self.api_server.kill().await;
        self.api_server = self.api_server.spec.start(&self.host.network, &self.host.slot)?;
        self.wait_for("/readyz").await
    }
}

fn spawn(host: &Host, dir: &Path, name: &str, args: Vec<String>) -> Result<Process> {
    let (program, log) = (program(name)?, dir.join(format!("{name}.log")));
    let spec = ProcessSpec { name: name.to_owned(), site: host.site.clone(), program, args, env: Vec::new(), log };
    spec.start(&host.network, &host.slot)
}

fn api_server_flags(dir: &Path, address: SocketAddr, etcd: SocketAddr) -> Vec<String> {
    let (dir, ip) = (dir.display(), address.ip());
    vec![
        format!("--etcd-servers=http://{etcd}"),
        format!("--bind-address={ip}"),
        format!("--advertise-address={ip}"),
        format!("--secure-port={}", address.port()),
        format!("--tls-cert-file={dir}/tls.crt"),
        format!("--tls-private-key-file={dir}/tls.key"),
        format!("--token-auth-file={dir}/tokens.csv"),
        format!("--service-account-key-file={dir}/accounts.pub"),
        format!("--service-account-signing-key-file={dir}/accounts.key"),
        "--service-account-issuer=https://cluster.invalid".to_owned(),
        format!("--service-cluster-ip-range={SERVICES}"),
        "--authorization-mode=RBAC".to_owned(),
        // A request for a pod's log would otherwise look up its node's host name in DNS.
        "--kubelet-preferred-address-types=InternalIP".to_owned(),
        // The reconciler refuses to publish a loopback address.
        "--endpoint-reconciler-type=none".to_owned(),
    ]
}

fn write_credentials(dir: &Path, address: SocketAddr) -> Result<()> {
    let tls = crate::self_signed([address.ip().to_string(), API_SERVICE.to_owned()])?;
    std::fs::write(dir.join("tls.crt"), tls.cert.pem())?;
    write_private(&dir.join("tls.key"), &tls.signing_key.serialize_pem())?;
    let accounts = generate_key()?;
    std::fs::write(dir.join("accounts.pub"), accounts.public_key_pem())?;
    write_private(&dir.join("accounts.key"), &accounts.serialize_pem())?;
    let (admin, scheduler) = (crate::random_hex(16), crate::random_hex(16));
    write_kubeconfig(dir, "admin", address, &admin)?;
    write_kubeconfig(dir, "scheduler", address, &scheduler)?;
    let tokens = format!("{admin},admin,1,system:masters\n{scheduler},system:kube-scheduler,2\n");
    write_private(&dir.join("tokens.csv"), &tokens)
}

fn write_kubeconfig(dir: &Path, user: &str, address: SocketAddr, token: &str) -> Result<PathBuf> {
    let cluster = json!({ "server": format!("https://{address}"), "certificate-authority": dir.join("tls.crt") });
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{ "name": "test", "context": { "cluster": "test", "user": user } }],
        "clusters": [{ "name": "test", "cluster": cluster }],
        "users": [{ "name": user, "user": { "token": token } }],
    });
    let path = dir.join(format!("{user}.kubeconfig"));
    write_private(&path, &serde_json::to_string_pretty(&config)?)?;
    Ok(path)
}
