//! Injects a sequence of faults into a database under load, and checks invariants after each.

use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::time::Duration;
use tidegate_harness::databases::{Cell, Evidence, Ground, Load, Member, Plan, Server, left_out, now_ns};
use tokio::sync::Semaphore;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Longer than a lease, so a primary that still serves after this has renewed it.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
pub(crate) const MISSING: &str = "PostgreSQL and etcd are required: run `cargo xtask setup`";
/// Limits concurrent test databases. Each has about forty processes, and all share one disk.
pub(crate) static CELLS: Semaphore = Semaphore::const_new(2);

pub(crate) struct Trial {
    pub load: Load,
    pub cell: Cell,
    /// The primary when the database was last steady.
    pub primary: usize,
}

impl Trial {
    /// Runs `faults` on loopback, and [recovers](Self::recover) at the end.
    pub(crate) async fn run(plan: Plan, faults: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let _turn = CELLS.acquire().await?;
        Self::run_on(Ground::on_loopback()?, plan, faults).await
    }

    /// Like [`Self::run`], for callers that already hold a permit of [`CELLS`].
    pub(crate) async fn run_on(
        ground: Arc<Ground>,
        plan: Plan,
        faults: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        if !Cell::is_possible() {
            return left_out(MISSING);
        }
        let cell = Cell::start(ground, &plan).await?;
        let mut trial = Self { load: cell.load(), cell, primary: 0 };
        let played = async {
            trial.recover("the start").await?;
            faults(&mut trial).await?;
            trial.recover("the end").await
        };
        played.await.with_context(|| trial.cell.words())
    }

    pub(crate) fn old(&mut self) -> &mut Member {
        &mut self.cell.members[self.primary]
    }

    /// Indexes of the standbys, most preferred first.
    pub(crate) fn standbys(&self) -> Vec<usize> {
        (0..self.cell.members.len()).filter(|i| *i != self.primary).collect()
    }

    /// Waits until another member acknowledges a write.
    pub(crate) async fn fails_over(&self) -> Result<usize> {
        let now = now_ns();
        Ok(self.load.first(|ack| ack.door != self.primary && ack.acked_ns > now).await?.door)
    }

    /// Checks that writes continue for `time` without failures.
    pub(crate) async fn undisturbed(&self, time: Duration) -> Result<()> {
        let door = self.load.goes_on_for(time).await?.door;
        ensure!(door == self.primary && self.load.failed() == 0, "{} writes failed; {door} serves", self.load.failed());
        Ok(())
    }

    /// Waits until the database is blocked with `why` among the reasons, and checks that no gate is open.
    pub(crate) async fn blocked(&self, why: &str) -> Result<()> {
        self.cell
            .wait_for(why, |line| line.phase == "blocked" && line.obstacles.iter().any(|o| o.why.contains(why)))
            .await?;
        ensure!(self.cell.writer().await.is_err(), "a blocked database lets writers in");
        Ok(())
    }

    /// Restarts everything that was killed and waits for a steady database. Checks that it has every acknowledged row
    /// and never had two primaries.
    pub(crate) async fn recover(&mut self, from: &str) -> Result<()> {
        self.cell.members.iter_mut().try_for_each(Member::start)?;
        self.cell.servers.iter_mut().try_for_each(Server::start)?;
        self.load.goes_on_for(Duration::ZERO).await.with_context(|| from.to_owned())?;
        self.primary = self.cell.steady().await.with_context(|| from.to_owned())?;
        self.load.goes_on_for(SECOND / 5).await?;
        self.load.forget_failures();
        let evidence = Evidence::gather(&self.cell, &self.load).await?;
        let (lost, signs): (Vec<_>, _) = (evidence.lost().collect(), evidence.split_brain());
        ensure!(lost.is_empty() && signs.is_empty(), "after {from}: lost {lost:?}; {signs:?}");
        println!("after {from}: {} is primary, with all {} rows", self.old().name, evidence.acks.len());
        Ok(())
    }
}
