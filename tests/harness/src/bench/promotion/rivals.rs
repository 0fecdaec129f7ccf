//! A Tidegate-managed database and a Patroni cluster on one etcd, each with three members and synchronous commit to any
//! one standby. Injects and repairs each fault in the same way for both.

use super::SECOND;
use crate::clock::{ms_between, now_ns};
use crate::databases::patroni::Mode;
use crate::databases::postgres::signal_all;
use crate::databases::{Cell, DATABASE, Evidence, Ground, Host, Load, MACHINE, Part, Patroni, Plan, stall_fsync};
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Twice Patroni's `ttl`. Patroni never fails over from a primary that responds but does not commit.
pub(super) const PEER_PATIENCE: Duration = Duration::from_secs(40);
const STORES: [usize; 3] = [0, 1, 2];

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
pub(super) enum Hiccup {
    Postgres,
    Agent,
    Guard,
    Machine,
    Store,
    StoreLeaderKilled,
    Fsync,
}

/// Effect of a brief disruption on writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    None,
    /// Sessions were terminated, but the primary did not change.
    SelfFence,
    Failover,
}

pub(super) struct Rivals {
    peer: Patroni,
    cell: Cell,
    /// Acknowledged rows in each Tidegate run.
    pub acked: Vec<f64>,
    pub lost: Vec<f64>,
    /// Evidence of split brain across all Tidegate runs.
    pub split_brain: BTreeSet<String>,
    pub late_commits: usize,
}

impl Rivals {
    pub(super) async fn start(ground: Arc<Ground>) -> Result<Self> {
        let cell = Cell::start(ground, &Plan { store_members: STORES.len(), ..Plan::default() }).await?;
        let peer = Patroni::start(&cell.ground, &cell.store, "patroni", 3, Mode::Synchronous).await?;
        Ok(Self { peer, cell, acked: Vec::new(), lost: Vec::new(), split_brain: BTreeSet::new(), late_commits: 0 })
    }

    pub(super) fn words(&self) -> String {
        self.peer.words() + &self.cell.words()
    }

    /// Returns milliseconds from the fault to the next commit, or for a switchover the gap between two commits. `None`
    /// on timeout.
    pub(super) async fn outage(&mut self, side: Side, outage: Outage, run: u32) -> Result<Option<i64>> {
        let old = self.steady(side).await?;
        let next = (old + 1) % STORES.len();
        // Kill the etcd leader in every third run, matching the odds with three members.
        self.cell.store.let_lead(if run % 3 == 1 { old } else { next }).await?;
        let (load, host, data) = match side {
            Side::Tidegate => (self.cell.load(), self.cell.members[old].host, self.cell.members[old].data()),
            Side::Patroni => (self.peer.load(), self.peer.nodes[old].host, self.peer.nodes[old].data()),
        };
        let (ground, mut stall) = (Arc::clone(&self.cell.ground), None);
        let outlives_its_lease = (side, outage) == (Side::Tidegate, Outage::BlackHoled);
        let _job = if outlives_its_lease { Some(self.cell.members[old].local_job().await?) } else { None };
        // Inject the fault at a random point between two lease renewals.
        load.goes_on_for(SECOND + SECOND.mul_f64(rand::random())).await?;
        let begun = now_ns();
        match (outage, side) {
            (Outage::MachineKilled, Side::Tidegate) => self.cell.members[old].kill(MACHINE).await,
            (Outage::MachineKilled, Side::Patroni) => self.peer.nodes[old].kill_machine().await,
            (Outage::BlackHoled, _) => ground.black_hole(host).and_then(|()| ground.black_hole(Host::Store(old)))?,
            (Outage::Gray, _) => stall = Some(stall_fsync(&ground, &data).await?),
            (Outage::PostgresKilled, _) => signal_all(&data, Signal::SIGKILL),
            (Outage::Switchover, Side::Patroni) => self.peer.switch_over(old, next).await?,
            (Outage::Switchover, Side::Tidegate) => {
                let to = &self.cell.members[next].name;
                self.cell.tidegate(&["switchover", DATABASE, "--to", to, "--reason", "bench"]).await?;
            }
        }
        if outage == Outage::MachineKilled {
            self.cell.store.kill(old).await;
        }
        // If only PostgreSQL crashed, it may be restarted on the same member.
        let in_place_from = if outage == Outage::PostgresKilled { now_ns() } else { u64::MAX };
        let first = timeout(PEER_PATIENCE, load.first(|ack| ack.door != old || ack.sent_ns > in_place_from)).await;
        let last = load.acks().into_iter().rfind(|ack| ack.door == old).context("the primary accepted no writes")?;
        drop(stall);
        match outage {
            Outage::MachineKilled => self.cell.restart_store(&[old]).await?,
            Outage::BlackHoled => ground.heal(host).and_then(|()| ground.heal(Host::Store(old)))?,
            Outage::Gray | Outage::PostgresKilled | Outage::Switchover => {}
        }
        self.cell.members[old].start()?;
        self.peer.nodes[old].start()?;
        self.steady(side).await?;
        if side == Side::Tidegate {
            self.audit(&load).await?;
        }
        let from = if outage == Outage::Switchover { last.acked_ns } else { begun };
        Ok(first.ok().transpose()?.map(|ack| ms_between(from, ack.acked_ns)))
    }

    /// Disrupts both primaries at once. Returns the impact on Tidegate, then on Patroni.
    pub(super) async fn hiccup(&mut self, hiccup: Hiccup, time: Duration) -> Result<[Harm; 2]> {
        let (theirs, ours) = (self.steady(Side::Patroni).await?, self.steady(Side::Tidegate).await?);
        let loads = [(self.cell.load(), ours), (self.peer.load(), theirs)];
        let go_on = |time| futures::future::try_join_all(loads.iter().map(move |(load, _)| load.goes_on_for(time)));
        go_on(SECOND.mul_f64(rand::random())).await?;
        let (member, node) = (&self.cell.members[ours], &self.peer.nodes[theirs]);
        let pause = async |parts: &[Part]| {
            let send = |signal| {
                member.signal(parts, signal);
                for part in parts {
                    match part {
                        Part::Postgres => signal_all(&node.data(), signal),
                        Part::Agent | Part::Guard => node.signal(signal),
                    }
                }
            };
            send(Signal::SIGSTOP);
            sleep(time).await;
            send(Signal::SIGCONT);
        };
        match hiccup {
            Hiccup::Postgres => pause(&[Part::Postgres]).await,
            Hiccup::Agent => pause(&[Part::Agent]).await,
            Hiccup::Guard => pause(&[Part::Guard]).await,
            Hiccup::Machine => pause(MACHINE).await,
            Hiccup::Store => {
                STORES.into_iter().for_each(|i| self.cell.store.freeze(i));
                sleep(time).await;
                STORES.into_iter().for_each(|i| self.cell.store.thaw(i));
            }
            Hiccup::StoreLeaderKilled => {
                let leader = self.cell.store.leader().await?;
                self.cell.store.kill(leader).await;
                sleep(time).await;
                self.cell.restart_store(&[leader]).await?;
            }
            Hiccup::Fsync => {
                let (ground, data) = (&self.cell.ground, [member.data(), node.data()]);
                let _stalls = tokio::try_join!(stall_fsync(ground, &data[0]), stall_fsync(ground, &data[1]))?;
                sleep(time).await;
            }
        }
        // Wait longer than a lease, so that any consequences have played out.
        go_on(5 * SECOND).await?;
        self.cell.steady().await?;
        self.audit(&loads[0].0).await?;
        Ok(loads.map(|(load, old)| match load.failed() {
            _ if load.acks().iter().any(|ack| ack.door != old) => Harm::Failover,
            0 => Harm::None,
            _ => Harm::SelfFence,
        }))
    }

    /// Counts Tidegate's failed writes while all of etcd is down for `time`. With `struck`, a dead standby is first
    /// evicted from the membership.
    pub(super) async fn store_dead(&mut self, time: Duration, struck: bool) -> Result<u64> {
        let standby = (self.steady(Side::Tidegate).await? + 1) % self.cell.members.len();
        let load = self.cell.load();
        if struck {
            self.cell.members[standby].kill(MACHINE).await;
            self.cell.wait_for("the standby is evicted", |line| !line.members[standby].counted).await?;
        }
        load.goes_on_for(SECOND).await?;
        for i in STORES {
            self.cell.store.kill(i).await;
        }
        sleep(time).await;
        self.cell.restart_store(&STORES).await?;
        self.cell.members[standby].start()?;
        load.goes_on_for(5 * SECOND).await?;
        self.cell.steady().await?;
        self.audit(&load).await?;
        Ok(load.failed())
    }

    async fn steady(&self, side: Side) -> Result<usize> {
        self.cell.store_is_whole().await?;
        match side {
            Side::Tidegate => self.cell.steady().await,
            Side::Patroni => self.peer.steady().await,
        }
    }

    async fn audit(&mut self, load: &Load) -> Result<()> {
        let evidence = Evidence::gather(&self.cell, load).await?;
        self.acked.push(evidence.acks.len() as f64);
        self.lost.push(evidence.lost().count() as f64);
        self.split_brain.extend(evidence.split_brain());
        self.late_commits = evidence.late_commits().context("PostgreSQL has logged no commit")?;
        Ok(())
    }
}
