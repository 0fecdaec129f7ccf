//! Runs a real multi-member etcd cluster: starts, pauses and kills members, and finds or moves the leader. It does not
//! access Tidegate's data.

mod namespaced;

pub use namespaced::{NamespacedEtcd, PartitionScope};

use crate::ledger::{Slot, home};
use crate::network::Network;
use crate::paths::tool;
use crate::process::{Process, ProcessSpec, log_tails};
use crate::wait::until_some;
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Time allowed for an election on a busy host.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Client port of a member in its own namespace.
pub(crate) const CLIENT_PORT: u16 = 2379;
/// Peer port of a member in its own namespace.
pub(crate) const PEER_PORT: u16 = 2380;

/// PEM files for mutual TLS between members and clients.
#[derive(Debug, Clone)]
pub struct EtcdTls {
    /// CA that signed the client and member certificates.
    pub ca: PathBuf,
    /// The members' certificate, valid for all their addresses and for both server and client use.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug)]
struct Member {
    client: SocketAddr,
    spec: ProcessSpec,
    running: Option<Process>,
}

/// A cluster whose members can be killed, paused and started individually. Dropping it stops them all.
///
/// ```no_run
/// # async fn example(dir: &std::path::Path) -> anyhow::Result<()> {
/// let mut etcd = tidegate_harness::etcd::Etcd::on_loopback(dir, 3, None).await?;
/// let store = etcd.store_url("/tidegate"); // for `xds-server --store`
/// let leader = etcd.leader().await?;
/// etcd.kill(leader).await;
/// etcd.start(leader)?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
    uses_tls: bool,
    http: reqwest::Client,
    // Declared last, so that its recorded processes are killed after everything else is dropped.
    slot: Arc<Slot>,
}

impl Etcd {
    /// Starts `members` on separate loopback addresses, with data and logs in `dir`. Waits for a leader, unless TLS is
    /// enabled.
    pub async fn on_loopback(dir: &Path, members: u8, tls: Option<&EtcdTls>) -> Result<Self> {
        Self::started(dir, members, tls, None).await
    }

    /// Like [`Self::on_loopback`], but does not start member `stopped`.
    pub async fn with_one_stopped(dir: &Path, members: u8, stopped: usize) -> Result<Self> {
        Self::started(dir, members, None, Some(stopped)).await
    }

    async fn started(dir: &Path, members: u8, tls: Option<&EtcdTls>, stopped: Option<usize>) -> Result<Self> {
        let slot = Arc::new(Slot::take(&home())?);
        let network = Network::Loopback { slot: slot.number };
        let sites: Vec<(String, Ipv4Addr)> =
            (1..=members).map(|i| (format!("member-{i}"), network.address(i))).collect();
        let mut etcd = Self::at(&network, slot, &sites, dir, tls)?;
        for i in (0..sites.len()).filter(|i| Some(*i) != stopped) {
            etcd.start(i)?;
        }
        if !etcd.uses_tls {
            etcd.leader().await?;
        }
        Ok(etcd)
    }

    /// Configures a cluster with one member at each (site, address), without starting it. See [`Self::process_specs`].
    pub(crate) fn at(
        network: &Network,
        slot: Arc<Slot>,
        sites: &[(String, Ipv4Addr)],
        dir: &Path,
        tls: Option<&EtcdTls>,
    ) -> Result<Self> {
        let program = tool("etcd").context("no `etcd`: run `cargo xtask setup`")?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut addresses = Vec::new();
        for (_, ip) in sites {
            addresses.push((listen_address(network, *ip, CLIENT_PORT)?, listen_address(network, *ip, PEER_PORT)?));
        }
        let peers: Vec<String> =
            addresses.iter().enumerate().map(|(i, (_, peer))| format!("m{i}=http://{peer}")).collect();
        let mut members = Vec::new();
        for (i, ((site, _), (client, peer))) in sites.iter().zip(&addresses).enumerate() {
            let mut args = vec![
                format!("--name=m{i}"),
                format!("--data-dir={}", dir.join(format!("etcd-{i}")).display()),
                format!("--listen-client-urls={scheme}://{client}"),
                format!("--advertise-client-urls={scheme}://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={}", peers.join(",")),
            ];
            if let Some(EtcdTls { ca, certificate, key }) = tls {
                args.push(format!("--trusted-ca-file={}", ca.display()));
                args.push(format!("--cert-file={}", certificate.display()));
                args.push(format!("--key-file={}", key.display()));
                args.push("--client-cert-auth".to_owned());
            }
            let (name, log) = (format!("etcd {site}"), dir.join(format!("etcd-{i}.log")));
            let spec = ProcessSpec { name, site: site.clone(), program: program.clone(), args, env: Vec::new(), log };
            members.push(Member { client: *client, spec, running: None });
        }
        let http = crate::http_client(Duration::from_secs(1))?;
        Ok(Self { members, uses_tls: tls.is_some(), http, slot })
    }

    /// The members' client addresses, in order.
    #[must_use]
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|m| m.client).collect()
    }
    /// The `--store` value for this cluster.
    #[must_use]
    pub fn store_url(&self, prefix: &str) -> String {
        self.store_url_preferring(0, prefix)
    }
    /// The `--store` value that lists member `i` first.
    pub(crate) fn store_url_preferring(&self, i: usize, prefix: &str) -> String {
        let mut members: Vec<String> = self.members.iter().map(|m| m.client.to_string()).collect();
        members.rotate_left(i);
        format!("etcd://{}{prefix}", members.join(","))
    }
    /// Adds a flag to every member's next start.
    pub fn add_flag(&mut self, flag: &str) {
        self.members.iter_mut().for_each(|member| member.spec.args.push(flag.to_owned()));
    }
    /// The members' process specifications, for a deployment that starts and stops them along with their sites.
    pub(crate) fn process_specs(&self) -> Vec<ProcessSpec> {
        self.members.iter().map(|m| m.spec.clone()).collect()
    }

    /// Waits until a majority agrees on a leader and returns its index. Fails if TLS is enabled, since the query
    /// presents no client certificate.
    pub async fn leader(&self) -> Result<usize> {
        ensure!(!self.uses_tls, "cannot query the leader when TLS is enabled");
        until_some("etcd has a leader", ELECTION_TIMEOUT, || async {
            let mut statuses = Vec::new();
            for member in &self.members {
                statuses.push(self.status(member.client).await);
            }
            let led =
                |leader: &str| statuses.iter().flatten().filter(|(_, l)| l == leader).count() * 2 > statuses.len();
            statuses.iter().position(|s| s.as_ref().is_some_and(|(own, leader)| own == leader && led(own)))
        })
        .await
        .with_context(|| self.log_tail())
    }
    /// Whether all members respond and report the same leader.
    pub(crate) async fn agrees(&self) -> bool {
        let statuses = futures::future::join_all(self.members.iter().map(|m| self.status(m.client))).await;
        let leaders: Option<std::collections::BTreeSet<String>> = statuses.into_iter().map(|s| Some(s?.1)).collect();
        leaders.is_some_and(|l| l.len() == 1 && !l.contains("0"))
    }
    /// The member's own id and its leader's.
    async fn status(&self, client: SocketAddr) -> Option<(String, String)> {
        let request = self.http.post(format!("http://{client}/v3/maintenance/status")).body("{}");
        let statuses: serde_json::Value = serde_json::from_str(&request.send().await.ok()?.text().await.ok()?).ok()?;
        let string = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        Some((string(&statuses["header"]["member_id"])?, string(&statuses["leader"])?))
    }

    /// Moves leadership to member `i`. It and the current leader must both be healthy.
    pub async fn move_leader(&self, i: usize) -> Result<()> {
        let leader = self.leader().await?;
        if leader == i {
            return Ok(());
        }
        let (id, _) = self.status(self.members[i].client).await.context("the intended leader does not respond")?;
        let program = tool("etcdctl").context("no `etcdctl`: run `cargo xtask setup`")?;
        let mut etcdctl = tokio::process::Command::new(program);
        etcdctl.env("ETCDCTL_API", "3").arg(format!("--endpoints={}", self.members[leader].client));
        crate::process::output(etcdctl.args(["move-leader", &format!("{:x}", id.parse::<u64>()?)])).await?;
        until_some("the member leads", ELECTION_TIMEOUT, || async { (self.leader().await.ok()? == i).then_some(()) })
            .await
    }

    /// Overwrites a key of another client until the quota is exceeded, which raises the alarm `NOSPACE`.
    pub(crate) async fn fill(&self) -> Result<()> {
        // The gateway takes base64. The key is `filler`, and the value is 600 kB of zeros.
        let put = serde_json::json!({"key": "ZmlsbGVy", "value": "AAAA".repeat(200_000)});
        for _ in 0..1_000 {
            let response = self.post("kv/put", &put).await?;
            if !response.status().is_success() {
                let error = response.text().await?;
                ensure!(error.contains("space exceeded"), "etcd refused a write: {error}");
                return Ok(());
            }
        }
        bail!("etcd took 600 MB: start it with a smaller quota")
    }

    /// Raises the alarm `NOSPACE` or `CORRUPT` for the first member.
    pub(crate) async fn raise_alarm(&self, alarm: &str) -> Result<()> {
        let (id, _) = self.status(self.members[0].client).await.context("the first member does not respond")?;
        let request = serde_json::json!({"action": "ACTIVATE", "memberID": id, "alarm": alarm});
        self.post("maintenance/alarm", &request).await?.error_for_status()?;
        Ok(())
    }

    async fn post(&self, path: &str, body: &serde_json::Value) -> Result<reqwest::Response> {
        let request = self.http.post(format!("http://{}/v3/{path}", self.members[0].client));
        Ok(request.json(body).timeout(ELECTION_TIMEOUT).send().await?)
    }

    /// Kills member `i` with SIGKILL and waits for it to exit.
    pub async fn kill(&mut self, i: usize) {
        if let Some(mut running) = self.members[i].running.take() {
            running.kill().await;
        }
    }
    /// Starts member `i`, reusing its data if it ran before.
    pub fn start(&mut self, i: usize) -> Result<()> {
        self.start_on(&Network::Loopback { slot: self.slot.number }, i)
    }
    /// Like [`Self::start`], but in the given network.
    pub(crate) fn start_on(&mut self, network: &Network, i: usize) -> Result<()> {
        let member = &mut self.members[i];
        member.running = Some(member.spec.start(network, &self.slot)?);
        Ok(())
    }
    /// Pauses member `i` with SIGSTOP. Its connections stay open but get no response.
    pub fn freeze(&self, i: usize) {
        self.members[i].running.iter().for_each(Process::freeze);
    }
    /// Resumes member `i`.
    pub fn thaw(&self, i: usize) {
        self.members[i].running.iter().for_each(|process| process.signal_if_running(Signal::SIGCONT));
    }

    /// The tail of every member's log, for diagnostics.
    #[must_use]
    pub fn log_tail(&self) -> String {
        log_tails(self.members.iter().filter_map(|member| member.running.as_ref()))
    }
}

/// Uses the default port in a namespace, and a free one on loopback.
fn listen_address(network: &Network, ip: Ipv4Addr, default_port: u16) -> Result<SocketAddr> {
    match network {
        Network::Namespaces { .. } => Ok((ip, default_port).into()),
        Network::Loopback { .. } => crate::ports::reserve(ip.into()),
    }
}
