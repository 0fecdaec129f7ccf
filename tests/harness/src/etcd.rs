//! A real etcd of several members: each a process of its own, at a place of its own.
//!
//! Owns their addresses, starting, stopping and killing them, and who leads. Refuses to speak etcd's own protocol: what is
//! kept there is its users' matter.

mod apart;

pub use apart::{Apart, Cut};

use crate::ledger::{Slot, home};
use crate::network::{Network, on_path};
use crate::process::{Recipe, Running, until};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Patience for an election on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Ports of a member in a namespace of its own.
pub(crate) const CLIENTS: u16 = 2379;
/// Where members speak to each other there.
pub(crate) const PEERS: u16 = 2380;

/// Files that guard the members towards their clients; all PEM.
#[derive(Debug, Clone)]
pub struct Guard {
    /// Authority that signed clients and members.
    pub ca: PathBuf,
    /// The members' certificate: good for all their addresses, as server and as client.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

#[derive(Debug)]
struct Member {
    client: SocketAddr,
    recipe: Recipe,
    running: Option<Running>,
}

/// A cluster whose members can be killed, stopped and started one by one. All end when it is dropped.
///
/// ```no_run
/// # async fn story(dir: &std::path::Path) -> anyhow::Result<()> {
/// let mut etcd = tidegate_harness::etcd::Etcd::on_loopback(dir, 3, None).await?;
/// let store = etcd.place("/tidegate"); // for `xds-server --store`
/// let leader = etcd.leader().await?;
/// etcd.kill(leader).await;
/// etcd.start(leader)?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
    guarded: bool,
    http: reqwest::Client,
    // Last: what it has on record is killed after all else is gone.
    slot: Arc<Slot>,
}

impl Etcd {
    /// Starts `members` on loopback, each at an address and ports of its own, with data and logs in `dir`. Returns when they
    /// have a leader; guarded ones do not say whether they have.
    ///
    /// # Errors
    /// When there is no `etcd` on PATH, or a member does not come up.
    pub async fn on_loopback(dir: &Path, members: u8, guard: Option<&Guard>) -> Result<Self> {
        Self::started(dir, members, guard, None).await
    }

    /// The same, with member `away` not yet started.
    ///
    /// # Errors
    /// As [`Self::on_loopback`].
    pub async fn with_one_away(dir: &Path, members: u8, away: usize) -> Result<Self> {
        Self::started(dir, members, None, Some(away)).await
    }

    async fn started(dir: &Path, members: u8, guard: Option<&Guard>, away: Option<usize>) -> Result<Self> {
        let slot = Arc::new(Slot::take(&home())?);
        let network = Network::Loopback { slot: slot.number };
        let places: Vec<(String, Ipv4Addr)> =
            (1..=members).map(|i| (format!("member-{i}"), network.address(i))).collect();
        let mut etcd = Self::at(&network, slot, &places, dir, guard)?;
        for i in (0..places.len()).filter(|i| Some(*i) != away) {
            etcd.start(i)?;
        }
        if !etcd.guarded {
            etcd.leader().await?;
        }
        Ok(etcd)
    }

    /// A cluster with a member at each of these places of a network (a cloud of a story, and the address that it gives the
    /// member). None is started yet: see [`Self::recipes`].
    pub(crate) fn at(
        network: &Network,
        slot: Arc<Slot>,
        places: &[(String, Ipv4Addr)],
        dir: &Path,
        guard: Option<&Guard>,
    ) -> Result<Self> {
        let program = on_path("etcd").context("no `etcd` on PATH: run `cargo xtask setup`")?;
        let scheme = if guard.is_some() { "https" } else { "http" };
        let mut addresses = Vec::new();
        for (_, ip) in places {
            addresses.push((free(network, *ip, CLIENTS)?, free(network, *ip, PEERS)?));
        }
        let peers: Vec<String> =
            addresses.iter().enumerate().map(|(i, (_, peer))| format!("m{i}=http://{peer}")).collect();
        let mut members = Vec::new();
        for (i, ((place, _), (client, peer))) in places.iter().zip(&addresses).enumerate() {
            let mut args = vec![
                format!("--name=m{i}"),
                format!("--data-dir={}", dir.join(format!("etcd-{i}")).display()),
                format!("--listen-client-urls={scheme}://{client}"),
                format!("--advertise-client-urls={scheme}://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={}", peers.join(",")),
            ];
            if let Some(Guard { ca, certificate, key }) = guard {
                args.push(format!("--trusted-ca-file={}", ca.display()));
                args.push(format!("--cert-file={}", certificate.display()));
                args.push(format!("--key-file={}", key.display()));
                args.push("--client-cert-auth".to_owned());
            }
            let recipe = Recipe {
                name: format!("etcd {place}"),
                place: place.clone(),
                program: program.clone(),
                args,
                env: Vec::new(),
                log: dir.join(format!("etcd-{i}.log")),
            };
            members.push(Member { client: *client, recipe, running: None });
        }
        crate::install_crypto();
        let http = reqwest::Client::builder().timeout(Duration::from_secs(1)).no_proxy().build()?;
        Ok(Self { members, guarded: guard.is_some(), http, slot })
    }

    /// Where clients reach the members, in order.
    #[must_use]
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|m| m.client).collect()
    }
    /// What `--store` takes for this cluster.
    #[must_use]
    pub fn place(&self, prefix: &str) -> String {
        self.place_beside(0, prefix)
    }
    /// The same for whoever stands beside member `i`: that one is asked first.
    pub(crate) fn place_beside(&self, i: usize, prefix: &str) -> String {
        let mut members: Vec<String> = self.members.iter().map(|m| m.client.to_string()).collect();
        members.rotate_left(i);
        format!("etcd://{}{prefix}", members.join(","))
    }
    /// How the members are started, for a cast that starts and ends them with all else that stands at their places.
    pub(crate) fn recipes(&self) -> Vec<Recipe> {
        self.members.iter().map(|m| m.recipe.clone()).collect()
    }

    /// Who leads, as a majority of the members says; waits for an election.
    ///
    /// # Errors
    /// When there is none in time. Not for guarded members: they would ask for a certificate.
    pub async fn leader(&self) -> Result<usize> {
        ensure!(!self.guarded, "guarded members do not say who leads");
        until("etcd has a leader", PATIENCE, || async {
            let mut said = Vec::new();
            for member in &self.members {
                said.push(self.status(member.client).await);
            }
            let led = |leader: &str| said.iter().flatten().filter(|(_, l)| l == leader).count() * 2 > said.len();
            said.iter().position(|s| s.as_ref().is_some_and(|(own, leader)| own == leader && led(own)))
        })
        .await
        .with_context(|| self.last_words())
    }
    /// Whether all members answer and name one leader.
    pub(crate) async fn agrees(&self) -> bool {
        let said = futures::future::join_all(self.members.iter().map(|m| self.status(m.client))).await;
        let leaders: Option<std::collections::BTreeSet<String>> = said.into_iter().map(|s| Some(s?.1)).collect();
        leaders.is_some_and(|l| l.len() == 1 && !l.contains("0"))
    }
    /// The member's own id and its leader's.
    async fn status(&self, client: SocketAddr) -> Option<(String, String)> {
        let request = self.http.post(format!("http://{client}/v3/maintenance/status")).body("{}");
        let said: serde_json::Value = serde_json::from_str(&request.send().await.ok()?.text().await.ok()?).ok()?;
        let word = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        Some((word(&said["header"]["member_id"])?, word(&said["leader"])?))
    }

    /// Makes member `i` lead; both it and the one that leads must be well.
    pub(crate) async fn let_lead(&self, i: usize) -> Result<()> {
        let leader = self.leader().await?;
        if leader == i {
            return Ok(());
        }
        let (id, _) =
            self.status(self.members[i].client).await.context("the member that is to lead does not answer")?;
        let program = on_path("etcdctl").context("no `etcdctl` on PATH: run `cargo xtask setup`")?;
        let asked = tokio::process::Command::new(program)
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints={}", self.members[leader].client))
            .args(["move-leader", &format!("{:x}", id.parse::<u64>()?)])
            .output()
            .await?;
        ensure!(asked.status.success(), "etcdctl move-leader: {}", String::from_utf8_lossy(&asked.stderr));
        until("the member leads", PATIENCE, || async { (self.leader().await.ok()? == i).then_some(()) }).await
    }

    /// Kills member `i` (SIGKILL) and waits for its end.
    pub async fn kill(&mut self, i: usize) {
        if let Some(mut running) = self.members[i].running.take() {
            running.kill().await;
        }
    }
    /// Starts member `i`, on its data where it has run before.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&mut self, i: usize) -> Result<()> {
        self.start_on(&Network::Loopback { slot: self.slot.number }, i)
    }
    /// The same in a network that is not this machine's own.
    pub(crate) fn start_on(&mut self, network: &Network, i: usize) -> Result<()> {
        let member = &mut self.members[i];
        member.running = Some(member.recipe.start(network, &self.slot)?);
        Ok(())
    }
    /// Lets member `i` stand still (SIGSTOP): its connections stay open and nothing answers.
    pub fn freeze(&self, i: usize) {
        self.members[i].running.iter().for_each(Running::freeze);
    }
    /// Lets it go on.
    pub fn thaw(&self, i: usize) {
        self.signal(i, Signal::SIGCONT);
    }
    fn signal(&self, i: usize, signal: Signal) {
        if let Some(running) = &self.members[i].running {
            running.signal(signal);
        }
    }

    /// The last lines of every member's log, for a person who asks why it did not come up.
    #[must_use]
    pub fn last_words(&self) -> String {
        let told = self.members.iter().filter_map(|m| m.running.as_ref());
        told.map(|r| format!("{}:\n{}\n", r.recipe.name, r.last_words())).collect()
    }
}

/// In a namespace the usual port is free; on loopback one is picked.
fn free(network: &Network, ip: Ipv4Addr, usual: u16) -> Result<SocketAddr> {
    match network {
        Network::Namespaces { .. } => Ok((ip, usual).into()),
        Network::Loopback { .. } => crate::ports::reserve(ip.into()),
    }
}
