//! A Tidegate-managed database and a Patroni cluster on one etcd, each with three members and synchronous commit to any
//! one standby. Injects and repairs each fault in the same way for both.

use super::SECOND;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidegate_harness::clock::{ms_between, now_ns};
use tidegate_harness::databases::patroni::Mode;
use tidegate_harness::databases::postgres::signal_all;
use tidegate_harness::databases::{
    ALL_PROCESSES, DATABASE, DatabaseTestbed, Host, MemberProcess, Patroni, TestDatabase, TestDatabaseSpec,
    WriteEvidence, WriteLoad, stall_fsync,
};
use tokio::time::{sleep, timeout};

/// Twice Patroni's `ttl`. Patroni never fails over from a primary that responds but does not commit.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(40);
const ETCD_MEMBERS: [usize; 3] = [0, 1, 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Tidegate,
    Patroni,
}

/// A fault that stops writes on the primary. The first two also take down an etcd member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    MachineKilled,
    BlackHoled,
    Gray,
    PostgresKilled,
    Switchover,
}

/// A component that stalls briefly. The Patroni process plays the role of both agent and watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disruption {
    Postgres,
    Agent,
    Watchdog,
    Machine,
    Store,
    StoreLeaderKilled,
    Fsync,
}

/// Effect of a brief disruption on writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterImpact {
    None,
    /// Sessions were terminated, but the primary did not change.
    SelfFence,
    Failover,
}

pub(super) struct PatroniComparison {
    peer: Patroni,
    db: TestDatabase,
    /// Acknowledged rows in each Tidegate run.
    pub acked: Vec<f64>,
    pub lost: Vec<f64>,
    /// Evidence of split brain across all Tidegate runs.
    pub split_brain: BTreeSet<String>,
    pub late_commits: usize,
}

impl PatroniComparison {
    pub(super) async fn start(testbed: Arc<DatabaseTestbed>) -> Result<Self> {
        let spec = TestDatabaseSpec { store_members: ETCD_MEMBERS.len(), ..TestDatabaseSpec::default() };
        let db = TestDatabase::start(testbed, &spec).await?;
        let peer = Patroni::start(&db.testbed, &db.store, "patroni", 3, Mode::Synchronous).await?;
        Ok(Self { peer, db, acked: Vec::new(), lost: Vec::new(), split_brain: BTreeSet::new(), late_commits: 0 })
    }

    pub(super) fn logs(&self) -> String {
        self.peer.logs() + &self.db.logs()
    }

    /// Returns milliseconds from the fault to the next commit, or for a switchover the gap between two commits. `None`
    /// on timeout.
    pub(super) async fn outage(&mut self, side: Side, outage: Outage, run: u32) -> Result<Option<i64>> {
        let old = self.steady(side).await?;
        let next = (old + 1) % ETCD_MEMBERS.len();
        // Kill the etcd leader in every third run, matching the odds with three members.
        self.db.store.move_leader(if run % 3 == 1 { old } else { next }).await?;
        let (load, host, data) = match side {
            Side::Tidegate => (self.db.load(), self.db.members[old].host, self.db.members[old].data()),
            Side::Patroni => (self.peer.load(), self.peer.nodes[old].host, self.peer.nodes[old].data()),
        };
        let (testbed, mut stall) = (Arc::clone(&self.db.testbed), None);
        let outlives_its_lease = (side, outage) == (Side::Tidegate, Outage::BlackHoled);
        let _job = if outlives_its_lease { Some(self.db.members[old].local_job().await?) } else { None };
        // Inject the fault at a random point between two lease renewals.
        load.run_for(SECOND + SECOND.mul_f64(rand::random())).await?;
        let begun = now_ns();
        match (outage, side) {
            (Outage::MachineKilled, Side::Tidegate) => self.db.members[old].kill(ALL_PROCESSES).await,
            (Outage::MachineKilled, Side::Patroni) => self.peer.nodes[old].kill_machine().await,
            (Outage::BlackHoled, _) => testbed.black_hole(host).and_then(|()| testbed.black_hole(Host::Store(old)))?,
            (Outage::Gray, _) => stall = Some(stall_fsync(&testbed, &data).await?),
            (Outage::PostgresKilled, _) => signal_all(&data, Signal::SIGKILL),
            (Outage::Switchover, Side::Patroni) => self.peer.switch_over(old, next).await?,
            (Outage::Switchover, Side::Tidegate) => {
                let to = &self.db.members[next].name;
                self.db.tidegate(&["switchover", DATABASE, "--to", to, "--reason", "bench"]).await?;
            }
        }
        if outage == Outage::MachineKilled {
            self.db.store.kill(old).await;
        }
        // If only PostgreSQL crashed, it may be restarted on the same member.
        let in_place_from = if outage == Outage::PostgresKilled { now_ns() } else { u64::MAX };
        let first = timeout(PEER_TIMEOUT, load.first(|ack| ack.member != old || ack.sent_ns > in_place_from)).await;
        let last = load.acks().into_iter().rfind(|ack| ack.member == old).context("the primary accepted no writes")?;
        drop(stall);
        match outage {
            Outage::MachineKilled => self.db.restart_store(&[old]).await?,
            Outage::BlackHoled => testbed.heal(host).and_then(|()| testbed.heal(Host::Store(old)))?,
            Outage::Gray | Outage::PostgresKilled | Outage::Switchover => {}
        }
        self.db.members[old].start()?;
        self.peer.nodes[old].start()?;
        self.steady(side).await?;
        if side == Side::Tidegate {
            self.audit(&load).await?;
        }
        let from = if outage == Outage::Switchover { last.acked_ns } else { begun };
        Ok(first.ok().transpose()?.map(|ack| ms_between(from, ack.acked_ns)))
    }

    /// Disrupts both primaries at once. Returns the impact on Tidegate, then on Patroni.
    pub(super) async fn disrupt(&mut self, disruption: Disruption, time: Duration) -> Result<[WriterImpact; 2]> {
        let (theirs, ours) = (self.steady(Side::Patroni).await?, self.steady(Side::Tidegate).await?);
        let loads = [(self.db.load(), ours), (self.peer.load(), theirs)];
        let run_load = |time| futures::future::try_join_all(loads.iter().map(move |(load, _)| load.run_for(time)));
        run_load(SECOND.mul_f64(rand::random())).await?;
        let (member, node) = (&self.db.members[ours], &self.peer.nodes[theirs]);
        let pause = async |parts: &[MemberProcess]| {
            let send = |signal| {
                member.signal(parts, signal);
                for part in parts {
                    match part {
                        MemberProcess::Postgres => signal_all(&node.data(), signal),
                        MemberProcess::Agent | MemberProcess::Watchdog => node.signal(signal),
                    }
                }
            };
            send(Signal::SIGSTOP);
            sleep(time).await;
            send(Signal::SIGCONT);
        };
        match disruption {
            Disruption::Postgres => pause(&[MemberProcess::Postgres]).await,
            Disruption::Agent => pause(&[MemberProcess::Agent]).await,
            Disruption::Watchdog => pause(&[MemberProcess::Watchdog]).await,
            Disruption::Machine => pause(ALL_PROCESSES).await,
            Disruption::Store => {
                ETCD_MEMBERS.into_iter().for_each(|i| self.db.store.freeze(i));
                sleep(time).await;
                ETCD_MEMBERS.into_iter().for_each(|i| self.db.store.thaw(i));
            }
            Disruption::StoreLeaderKilled => {
                let leader = self.db.store.leader().await?;
                self.db.store.kill(leader).await;
                sleep(time).await;
                self.db.restart_store(&[leader]).await?;
            }
            Disruption::Fsync => {
                let (testbed, data) = (&self.db.testbed, [member.data(), node.data()]);
                let _stalls = tokio::try_join!(stall_fsync(testbed, &data[0]), stall_fsync(testbed, &data[1]))?;
                sleep(time).await;
            }
        }
        // Wait longer than a lease, so that any consequences have played out.
        run_load(5 * SECOND).await?;
        self.db.steady().await?;
        self.audit(&loads[0].0).await?;
        Ok(loads.map(|(load, old)| match load.failed() {
            _ if load.acks().iter().any(|ack| ack.member != old) => WriterImpact::Failover,
            0 => WriterImpact::None,
            _ => WriterImpact::SelfFence,
        }))
    }

    /// Counts Tidegate's failed writes while all of etcd is down for `time`. With `evicted`, a dead standby is first
    /// evicted from the membership.
    pub(super) async fn store_dead(&mut self, time: Duration, evicted: bool) -> Result<u64> {
        let standby = (self.steady(Side::Tidegate).await? + 1) % self.db.members.len();
        let load = self.db.load();
        if evicted {
            self.db.members[standby].kill(ALL_PROCESSES).await;
            self.db.wait_for("the standby is evicted", |line| !line.members[standby].counted).await?;
        }
        load.run_for(SECOND).await?;
        for i in ETCD_MEMBERS {
            self.db.store.kill(i).await;
        }
        sleep(time).await;
        self.db.restart_store(&ETCD_MEMBERS).await?;
        self.db.members[standby].start()?;
        load.run_for(5 * SECOND).await?;
        self.db.steady().await?;
        self.audit(&load).await?;
        Ok(load.failed())
    }

    async fn steady(&self, side: Side) -> Result<usize> {
        self.db.await_store_healthy().await?;
        match side {
            Side::Tidegate => self.db.steady().await,
            Side::Patroni => self.peer.steady().await,
        }
    }

    /// Adds the lost rows and the signs of split brain from one Tidegate run to the totals.
    async fn audit(&mut self, load: &WriteLoad) -> Result<()> {
        let evidence = WriteEvidence::gather(&self.db, load).await?;
        self.acked.push(evidence.acks.len() as f64);
        self.lost.push(evidence.lost().count() as f64);
        self.split_brain.extend(evidence.split_brain());
        self.late_commits = evidence.late_commits().context("PostgreSQL has logged no commit")?;
        Ok(())
    }
}
