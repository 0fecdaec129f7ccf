//! Our database and Patroni's on one etcd: three members each, whose writes wait for any one standby. Owns how each fault is made
//! and mended, alike for both.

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

/// Twice Patroni's `ttl`. It never leaves a primary that answers and does not commit.
pub(super) const PEER_PATIENCE: Duration = Duration::from_secs(40);
const STORES: [usize; 3] = [0, 1, 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Tidegate,
    Patroni,
}

/// What ends a primary's writes. The first two take a member of etcd along.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    MachineKilled,
    BlackHoled,
    Gray,
    PostgresKilled,
    Switchover,
}

/// What stands still for a moment. Patroni is agent and guard in one.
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

/// What a hiccup did to writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    None,
    /// Their sessions were ended, and the same member went on.
    SelfFence,
    Failover,
}

pub(super) struct Rivals {
    peer: Patroni,
    cell: Cell,
    /// Rows of each of our runs.
    pub acked: Vec<f64>,
    pub lost: Vec<f64>,
    /// Of all our runs together.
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

    /// Milliseconds from the fault to the next commit; of a switchover, between two commits. None: there was none in time.
    pub(super) async fn outage(&mut self, side: Side, outage: Outage, run: u32) -> Result<Option<i64>> {
        let old = self.steady(side).await?;
        let next = (old + 1) % STORES.len();
        // One of three members leads: so the one that dies does in every third run.
        self.cell.store.let_lead(if run % 3 == 1 { old } else { next }).await?;
        let (load, host, data) = match side {
            Side::Tidegate => (self.cell.load(), self.cell.members[old].host, self.cell.members[old].data()),
            Side::Patroni => (self.peer.load(), self.peer.nodes[old].host, self.peer.nodes[old].data()),
        };
        let (ground, mut stall) = (Arc::clone(&self.cell.ground), None);
        let outlives_its_lease = (side, outage) == (Side::Tidegate, Outage::BlackHoled);
        let _job = if outlives_its_lease { Some(self.cell.members[old].local_job().await?) } else { None };
        // At any point between two renewals.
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
        // A PostgreSQL that has died alone may be started again in its place.
        let in_place_from = if outage == Outage::PostgresKilled { now_ns() } else { u64::MAX };
        let first = timeout(PEER_PATIENCE, load.first(|ack| ack.door != old || ack.sent_ns > in_place_from)).await;
        let last = load.acks().into_iter().rfind(|ack| ack.door == old).context("the primary took no write")?;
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

    /// Both primaries suffer it at the same time. Ours comes first in the answer.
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
        // Longer than a lease: whatever the hiccup has set off has happened by then.
        go_on(5 * SECOND).await?;
        self.cell.steady().await?;
        self.audit(&loads[0].0).await?;
        Ok(loads.map(|(load, old)| match load.failed() {
            _ if load.acks().iter().any(|ack| ack.door != old) => Harm::Failover,
            0 => Harm::None,
            _ => Harm::SelfFence,
        }))
    }

    /// Our failed writes when all of etcd is killed for `time`; with `struck`, after a dead standby has left the members.
    pub(super) async fn store_dead(&mut self, time: Duration, struck: bool) -> Result<u64> {
        let standby = (self.steady(Side::Tidegate).await? + 1) % self.cell.members.len();
        let load = self.cell.load();
        if struck {
            self.cell.members[standby].kill(MACHINE).await;
            self.cell.wait_for("the standby is struck", |line| !line.members[standby].counted).await?;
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
