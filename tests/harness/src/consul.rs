//! Runs a real Consul datacenter: starts, pauses and kills its servers. It does not access the stored data.

use crate::ledger::{Slot, home};
use crate::network::Network;
use crate::paths::on_path;
use crate::process::{Process, ProcessSpec, log_tails};
use crate::wait::until_some;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Time allowed for an election on a busy host.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The HTTP, server RPC and gossip ports of a server in its own namespace.
pub(crate) const DEFAULT_PORTS: [u16; 3] = [8500, 8300, 8301];

/// Where one server runs.
#[derive(Debug, Clone)]
pub struct ConsulHost {
    /// On loopback the server gets free ports, and elsewhere Consul's default ones.
    pub ip: Ipv4Addr,
    /// The command that runs a program on this host, such as `ip netns exec NAME`. May be empty.
    pub prefix: Vec<String>,
}

#[derive(Debug)]
struct Server {
    http: SocketAddr,
    /// Its address in Raft.
    rpc: SocketAddr,
    spec: ProcessSpec,
    running: Option<Process>,
}

/// Servers that can be killed, paused and started individually. Dropping it stops them all.
#[derive(Debug)]
pub struct Consul {
    servers: Vec<Server>,
    http: reqwest::Client,
    // Declared last, so that its recorded processes are killed after everything else is dropped.
    slot: Arc<Slot>,
}

impl Consul {
    /// The pinned `consul`, or else one on PATH.
    #[must_use]
    pub fn program() -> Option<PathBuf> {
        let pinned = crate::paths::tools().join("consul/bin/consul");
        Some(pinned).filter(|path| path.is_file()).or_else(|| on_path("consul"))
    }

    /// Starts `servers` on loopback, with data and logs in `dir`, and waits for a leader. `settings` is a JSON object
    /// of more configuration.
    pub async fn on_loopback(dir: &Path, servers: usize, settings: &Value) -> Result<Self> {
        Self::on_hosts(dir, &vec![ConsulHost { ip: Ipv4Addr::LOCALHOST, prefix: Vec::new() }; servers], settings).await
    }

    /// Like [`Self::on_loopback`], with one server on each host.
    pub async fn on_hosts(dir: &Path, hosts: &[ConsulHost], settings: &Value) -> Result<Self> {
        let program = Self::program().context("no `consul`: run `cargo xtask setup`")?;
        let addresses: Vec<_> = hosts.iter().map(|host| addresses(host.ip)).collect::<Result<_>>()?;
        let peers: Vec<String> = addresses.iter().map(|[_, _, gossip]| gossip.to_string()).collect();
        let (mut servers, more) = (Vec::new(), dir.join("consul-settings.json"));
        std::fs::write(&more, settings.to_string())?;
        for (i, (host, [http, rpc, gossip])) in hosts.iter().zip(addresses).enumerate() {
            let (name, file) = (format!("consul-{i}"), dir.join(format!("consul-{i}.json")));
            let config = json!({
                "server": true, "bootstrap_expect": hosts.len(), "node_name": name, "data_dir": dir.join(&name),
                "bind_addr": host.ip, "client_addr": host.ip, "retry_join": peers, "retry_interval": "1s",
                "disable_update_check": true, "disable_anonymous_signature": true, "disable_host_node_id": true,
                "ports": {"http": http.port(), "server": rpc.port(), "serf_lan": gossip.port(), "serf_wan": -1, "dns": -1},
                "performance": {"raft_multiplier": 1},
            });
            std::fs::write(&file, config.to_string())?;
            let mut args = host.prefix.clone();
            args.extend([program.display().to_string(), "agent".to_owned()]);
            args.extend([&file, &more].map(|file| format!("-config-file={}", file.display())));
            let (program, log) = (args.remove(0).into(), dir.join(format!("{name}.log")));
            let spec = ProcessSpec { site: name.clone(), name, program, args, env: Vec::new(), log };
            servers.push(Server { http, rpc, spec, running: None });
        }
        let (http, slot) = (crate::http_client(Duration::from_secs(1))?, Arc::new(Slot::take(&home())?));
        let mut consul = Self { servers, http, slot };
        (0..hosts.len()).try_for_each(|i| consul.start(i))?;
        consul.leader().await?;
        Ok(consul)
    }

    /// The servers' HTTP addresses, in order.
    #[must_use]
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.http).collect()
    }

    /// The `--global-store` value for this datacenter. `prefix` begins with a slash.
    #[must_use]
    pub fn store_url(&self, prefix: &str) -> String {
        self.store_url_preferring(0, prefix)
    }

    /// The `--global-store` value that lists server `i` first.
    pub(crate) fn store_url_preferring(&self, i: usize, prefix: &str) -> String {
        let mut all: Vec<String> = self.clients().iter().map(ToString::to_string).collect();
        all.rotate_left(i);
        format!("consul://{}{prefix}", all.join(","))
    }

    /// Waits until a server leads and answers consistent reads, and returns its index.
    pub async fn leader(&self) -> Result<usize> {
        let found = || async {
            let leads = futures::future::join_all(self.servers.iter().map(|server| self.leads(server))).await;
            leads.iter().position(|leads| *leads == Some(true))
        };
        until_some("Consul has a leader", ELECTION_TIMEOUT, found).await.with_context(|| self.log_tail())
    }

    async fn leads(&self, server: &Server) -> Option<bool> {
        let get = |path: &str| self.http.get(format!("http://{}/v1/{path}", server.http)).send();
        let leader: SocketAddr = get("status/leader").await.ok()?.json().await.ok()?;
        Some(leader == server.rpc && get("catalog/nodes?consistent").await.ok()?.status().is_success())
    }

    /// Starts server `i`, reusing its data if it ran before.
    pub fn start(&mut self, i: usize) -> Result<()> {
        let server = &mut self.servers[i];
        server.running = Some(server.spec.start(&Network::Loopback { slot: self.slot.number }, &self.slot)?);
        Ok(())
    }

    /// Kills server `i` with SIGKILL and waits for it to exit.
    pub async fn kill(&mut self, i: usize) {
        if let Some(mut running) = self.servers[i].running.take() {
            running.kill().await;
        }
    }

    /// Pauses server `i` with SIGSTOP. Its connections stay open but get no response.
    pub fn freeze(&self, i: usize) {
        self.servers[i].running.iter().for_each(Process::freeze);
    }

    /// Resumes server `i`.
    pub fn thaw(&self, i: usize) {
        self.servers[i].running.iter().for_each(|process| process.signal_if_running(Signal::SIGCONT));
    }

    /// The tail of every server's log, for diagnostics.
    #[must_use]
    pub fn log_tail(&self) -> String {
        log_tails(self.servers.iter().filter_map(|server| server.running.as_ref()))
    }
}

fn addresses(ip: Ipv4Addr) -> Result<[SocketAddr; 3]> {
    let free = || crate::ports::reserve(ip.into());
    Ok(if ip.is_loopback() { [free()?, free()?, free()?] } else { DEFAULT_PORTS.map(|port| (ip, port).into()) })
}
