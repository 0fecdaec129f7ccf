//! A cluster of 32 members of one implementation: starts and kills them, tracks their views and measures their
//! overhead.

use super::testbed::{GossipTestbed, MemberEvent, MemberKind, TARGET_PORT, last_octet};
use super::{HEADER_BYTES, MEMBERS};
use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_harness::clock::now_ns;
use tokio::process::Child;

#[derive(Debug, Default)]
struct Member {
    child: Option<Child>,
    alive: bool,
    /// Incarnation, incremented at each restart.
    incarnation: u64,
    /// Members that this one considers up.
    peers: BTreeSet<usize>,
}

/// Members of one kind.
#[derive(Debug)]
pub(super) struct GossipCluster {
    pub(super) kind: MemberKind,
    members: Vec<Member>,
    /// Every "down" event, as (time, observer, subject).
    downs: Vec<(u64, usize, usize)>,
    /// "Down" events about members that were running.
    pub(super) false_downs: u64,
}

/// Resources used by all members over an interval.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct GossipOverhead {
    /// Members × seconds.
    pub(super) node_seconds: f64,
    pub(super) datagrams: f64,
    /// Encrypted datagram bytes.
    pub(super) sealed: f64,
    /// Datagram bytes before encryption.
    pub(super) payload: f64,
    pub(super) cpu_s: f64,
    pub(super) peer_cpu_s: f64,
    pub(super) false_downs: u64,
}

impl GossipOverhead {
    /// Bytes sent per second per node, including IP and UDP headers.
    pub(super) fn sealed_rate(&self) -> f64 {
        (self.sealed + HEADER_BYTES * self.datagrams) / self.node_seconds
    }
    /// The same rate before encryption.
    pub(super) fn payload_rate(&self) -> f64 {
        (self.payload + HEADER_BYTES * self.datagrams) / self.node_seconds
    }
    /// CPU use per node of the equally large peer cluster over the same interval.
    pub(super) fn peer_cpu_percent(&self) -> f64 {
        self.peer_cpu_s / self.node_seconds * 100.0
    }
    pub(super) fn cpu_percent(&self) -> f64 {
        self.cpu_s / self.node_seconds * 100.0
    }
}

impl GossipCluster {
    pub(super) async fn start(testbed: &GossipTestbed, kind: MemberKind) -> Result<Self> {
        let mut cluster = Self { kind, members: Vec::new(), downs: Vec::new(), false_downs: 0 };
        if kind == MemberKind::OursReporting {
            let listener = tokio::net::TcpListener::bind((testbed.network.address(1), TARGET_PORT)).await?;
            tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        }
        for i in 0..MEMBERS {
            let child = Some(testbed.start(kind, i, 0)?);
            cluster.members.push(Member { child, alive: true, ..Member::default() });
        }
        Ok(cluster)
    }

    pub(super) fn record(&mut self, event: &MemberEvent) {
        let alive = self.members.get(event.subject).is_some_and(|m| m.alive);
        let observer = self.members.get_mut(event.observer).filter(|m| m.alive && m.incarnation == event.incarnation);
        let Some(observer) = observer.filter(|_| event.kind == self.kind && event.subject != event.observer) else {
            return;
        };
        if event.up {
            observer.peers.insert(event.subject);
        } else {
            observer.peers.remove(&event.subject);
            self.downs.push((event.at_ns, event.observer, event.subject));
            self.false_downs += u64::from(alive);
        }
    }

    /// Whether every live member sees exactly the other live members.
    pub(super) fn is_converged(&self) -> bool {
        let live: BTreeSet<usize> = (0..self.members.len()).filter(|i| self.members[*i].alive).collect();
        live.iter().all(|i| live.iter().filter(|j| *j != i).eq(self.members[*i].peers.iter()))
    }

    /// Describes how far the cluster is from convergence.
    pub(super) fn missing(&self) -> String {
        let lacks = |m: &&Member| m.alive && m.peers.len() + 1 < self.members.len();
        let count = self.members.iter().filter(lacks).count();
        format!("{:?}: {count} of {} members have an incomplete view", self.kind, self.members.len())
    }

    /// Times at which each other member first reported `victim` down after `since`.
    pub(super) fn seen_down(&self, victim: usize, since: u64) -> Vec<u64> {
        let mut seen = BTreeMap::new();
        for (at, observer, _) in self.downs.iter().filter(|(at, _, subject)| *at >= since && *subject == victim) {
            seen.entry(*observer).or_insert(*at);
        }
        seen.into_values().collect()
    }

    /// Sends SIGKILL and returns the time it was sent.
    pub(super) async fn kill(&mut self, member: usize) -> Result<u64> {
        let m = &mut self.members[member];
        let mut child = m.child.take().context("the member is not running")?;
        let pid = child.id().and_then(|p| i32::try_from(p).ok()).context("the member has already exited")?;
        m.alive = false;
        let at = now_ns();
        kill(Pid::from_raw(pid), Signal::SIGKILL)?;
        child.wait().await?;
        Ok(at)
    }

    pub(super) fn restart(&mut self, testbed: &GossipTestbed, member: usize) -> Result<()> {
        let incarnation = self.members[member].incarnation + 1;
        let child = Some(testbed.start(self.kind, member, incarnation)?);
        self.members[member] = Member { child, alive: true, incarnation, peers: BTreeSet::new() };
        Ok(())
    }

    /// Waits for `settle_time`, then measures the resources used by this cluster and by `peer` during `window`.
    pub(super) async fn measure_overhead(
        &mut self,
        testbed: &GossipTestbed,
        (settle_time, window): (Duration, Duration),
        peer: Option<&Self>,
    ) -> Result<GossipOverhead> {
        self.listen_for(testbed, settle_time).await;
        let peer_cpu = || peer.map_or(Ok(0.0), Self::cpu);
        let (before, peer_before, began) = (self.usage(testbed).await?, peer_cpu()?, now_ns());
        self.listen_for(testbed, window).await;
        let (after, seconds) = (self.usage(testbed).await?, (now_ns() - began) as f64 / 1e9);
        let increase = |i: usize| after[i] - before[i];
        Ok(GossipOverhead {
            node_seconds: seconds * self.members.len() as f64,
            datagrams: increase(0),
            sealed: increase(1),
            payload: increase(2),
            cpu_s: increase(3),
            peer_cpu_s: peer_cpu()? - peer_before,
            false_downs: self.false_downs,
        })
    }

    async fn listen_for(&mut self, testbed: &GossipTestbed, time: Duration) {
        let end = tokio::time::Instant::now() + time;
        while let Ok(event) = tokio::time::timeout_at(end, testbed.next_event()).await {
            self.record(&event);
        }
    }

    /// Total datagrams, encrypted bytes, payload bytes and CPU seconds since the members started.
    async fn usage(&self, testbed: &GossipTestbed) -> Result<[f64; 4]> {
        const NAMES: [&str; 3] = [
            "tidegate_gossip_datagrams_total{direction=\"sent\"}",
            "tidegate_gossip_sent_bytes_total",
            "tidegate_gossip_payload_bytes_total",
        ];
        let http = tidegate_harness::http_client(Duration::from_secs(2))?;
        let mut sum = [0.0; 4];
        for i in 0..self.members.len() {
            let url = format!("http://{}:9102/metrics", testbed.network.address(last_octet(i)));
            let page = http.get(url).send().await?.text().await?;
            for (k, name) in NAMES.into_iter().enumerate() {
                let found = page.lines().find_map(|l| l.strip_prefix(name)?.trim().parse::<f64>().ok());
                sum[k] += found.with_context(|| format!("member n{i} does not export {name}"))?;
            }
        }
        sum[3] = self.cpu()?;
        Ok(sum)
    }

    /// Total CPU seconds since the members started.
    fn cpu(&self) -> Result<f64> {
        let pid = |m: &Member| m.child.as_ref().and_then(Child::id).context("a member exited unexpectedly");
        self.members.iter().map(|m| cpu_seconds(pid(m)?)).sum()
    }

    pub(super) async fn stop(&mut self) {
        for member in &mut self.members {
            member.alive = false;
            if let Some(mut child) = member.child.take() {
                let _ = child.start_kill();
                let _ = child.wait().await;
            }
        }
    }
}

/// User plus system time from `/proc/PID/stat`, in seconds.
fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The parenthesised name may contain spaces.
    let (_, rest) = stat.rsplit_once(')').context("/proc/PID/stat has no name")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|f| f.parse::<f64>().ok()).context("no ticks in /proc/PID/stat");
    let per_second = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)?.unwrap_or(100);
    Ok((ticks(11)? + ticks(12)?) / per_second as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> GossipCluster {
        let members = (0..3).map(|_| Member { alive: true, incarnation: 1, ..Member::default() }).collect();
        GossipCluster { kind: MemberKind::Serf, members, downs: Vec::new(), false_downs: 0 }
    }
    fn member_event(observer: usize, incarnation: u64, subject: usize, up: bool) -> MemberEvent {
        MemberEvent { at_ns: 5, kind: MemberKind::Serf, observer, incarnation, subject, up }
    }

    #[test]
    fn cluster_converges_when_all_live_members_see_each_other() {
        let mut cluster = cluster();
        assert!(!cluster.is_converged());
        for (observer, subject) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0)] {
            cluster.record(&member_event(observer, 1, subject, true));
        }
        assert!(!cluster.is_converged());
        cluster.record(&member_event(2, 1, 1, true));
        assert!(cluster.is_converged());
        cluster.members[2].alive = false;
        assert!(!cluster.is_converged(), "the dead member is still considered up");
        cluster.record(&member_event(0, 1, 2, false));
        cluster.record(&member_event(1, 1, 2, false));
        assert!(cluster.is_converged());
        assert_eq!((cluster.seen_down(2, 5).len(), cluster.seen_down(2, 6).len(), cluster.false_downs), (2, 0, 0));
    }
    #[test]
    fn counts_false_downs_and_ignores_stale_events() {
        let mut cluster = cluster();
        cluster.record(&member_event(0, 0, 1, false));
        cluster.record(&MemberEvent { kind: MemberKind::Ours, ..member_event(0, 1, 1, false) });
        assert_eq!((cluster.downs.len(), cluster.false_downs), (0, 0), "stale and foreign events must be ignored");
        cluster.record(&member_event(0, 1, 1, false));
        assert_eq!(cluster.false_downs, 1);
    }
    #[test]
    fn reads_cpu_time_of_running_process() {
        assert!(cpu_seconds(std::process::id()).is_ok_and(|s| s >= 0.0));
        assert!(cpu_seconds(u32::MAX).is_err());
    }
}
