//! From one stretched etcd to cells and back, as an operator would do it. That etcd stays the global store.

use super::{AWS, only, state_of};
use crate::cells::fleet::{Declared, Revision};
use crate::cells::{CELLS, MAIN, STRETCHED};
use crate::etcd::Etcd;
use crate::runner::ScenarioRunner;
use crate::timeline::Icon;
use anyhow::Result;
use std::ops::Range;
use tidegate_api::Cells;

const ALL: Range<usize> = CELLS.start..STRETCHED.end;

impl ScenarioRunner<'_> {
    pub(super) async fn cell_migration(&mut self) -> Result<()> {
        let stores = self.deployment.start_cell_stores()?;
        self.log(Icon::Act, "the servers restart in turn as the cell `main`");
        // The leader is last, so that it changes only once.
        for i in STRETCHED.rev() {
            self.deployment.stop_servers(only(i)).await;
            self.deployment.start_server(i, true)?;
            self.deployment.await_server(i).await?;
        }
        self.deployment.await_healthy(STRETCHED).await?;
        futures::future::try_join_all(stores.iter().map(Etcd::leader)).await?;
        self.commit(STRETCHED.start, Revision::BOTH, STRETCHED).await?;
        // A server with an empty store needs Cell documents.
        let documents = Revision::BOTH.documents(&self.deployment.topology)?;
        crate::fleet_dir::write(&self.deployment.paths.file("fleet"), &documents)?;
        self.hand_over(STRETCHED, CELLS).await?;
        self.commit(AWS, Revision::of(Declared::CellWithGroups, Declared::Cell), ALL).await?;
        self.await_no_quota(AWS, |cell| cell == MAIN).await?;
        self.commit(AWS, Revision::CELLS, CELLS).await?;
        self.deployment.await_converged(CELLS).await?;
        let is_gone = |view: &Cells| view.cells.len() == CELLS.len() && state_of(view, MAIN).is_empty();
        self.expect_cells("three cells run the fleet, without `main`", CELLS, is_gone).await?;
        self.deployment.stop_servers(STRETCHED).await;

        self.log(Icon::Act, "and back");
        self.commit(AWS, Revision::BOTH, CELLS).await?;
        self.hand_over(CELLS, STRETCHED).await?;
        self.commit(STRETCHED.start, Revision::of(Declared::Cell, Declared::CellWithGroups), ALL).await?;
        self.await_no_quota(STRETCHED.start, |cell| cell != MAIN).await?;
        self.commit(STRETCHED.start, Revision::of(Declared::Nothing, Declared::CellWithGroups), STRETCHED).await?;
        self.deployment.stop_servers(CELLS).await;
        self.commit(STRETCHED.start, Revision::STRETCHED, STRETCHED).await?;
        self.deployment.await_using(STRETCHED, &crate::cells::PROVIDERS).await?;
        self.expect_cells("the fleet has no cells again", STRETCHED, |view| view.cells.is_empty()).await
    }

    /// Starts the servers `to`, and replaces the proxies of `from` with theirs.
    async fn hand_over(&mut self, from: Range<usize>, to: Range<usize>) -> Result<()> {
        self.log(Icon::Act, "the new servers start, and the probers are pointed at them");
        to.clone().try_for_each(|i| self.deployment.start_server(i, true))?;
        self.deployment.await_converged(ALL).await?;
        self.deployment.point_probers_at(to.clone()).await?;
        self.log(Icon::Act, "the new proxies start, and the old ones stop");
        self.deployment.start_groups(to).await?;
        self.deployment.stop_groups(from).await;
        Ok(())
    }

    async fn await_no_quota(&self, server: usize, leaves: impl Fn(&str) -> bool) -> Result<()> {
        let is_idle = |view: &Cells| view.enforcement.enforced && !view.quotas.iter().any(|quota| leaves(&quota.cell));
        self.expect_cells("no quota is left to the cells that leave", only(server), is_idle).await
    }
}
