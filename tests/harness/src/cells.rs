//! The scenarios with a control plane per provider. `deployment::cells` starts their processes, and `runner::cells` has
//! their steps.

pub(crate) mod fleet;

use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::runner::ScenarioRunner;
use crate::scenarios::{DemoScenario, Step};
use crate::timeline::Timeline;
use crate::topology::ControlPlane;
use anyhow::Result;
use std::ops::Range;

/// The providers. Each gives its name to a cell and to that cell's client group.
pub(crate) const PROVIDERS: [&str; 3] = ["aws", "azure", "gcp"];
/// The cell that the servers of the stretched etcd become. Its client groups are `main-aws` and so on.
pub(crate) const MAIN: &str = "main";
/// The indexes of the cells' servers, in the order of the providers.
pub(crate) const CELLS: Range<usize> = 0..3;
/// The indexes of the stretched etcd's servers.
pub(crate) const STRETCHED: Range<usize> = 3..6;
pub(crate) const CELLS_FOLDER: &str = "cells";
pub(crate) const STRETCHED_FOLDER: &str = "stretched";
const RESTORED_FOLDER: &str = "cells-restored";
/// The subdirectories of a run, in running order. Each has one deployment.
pub(crate) const FOLDERS: [&str; 3] = [CELLS_FOLDER, RESTORED_FOLDER, STRETCHED_FOLDER];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CellScenario {
    Isolated,
    GlobalStoreDown,
    DrainConflict,
    Restored,
    Migration,
}

impl CellScenario {
    /// In running order.
    pub(crate) const ALL: [Self; 5] =
        [Self::DrainConflict, Self::Isolated, Self::GlobalStoreDown, Self::Restored, Self::Migration];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Isolated => "cell-isolated",
            Self::GlobalStoreDown => "global-store-down",
            Self::DrainConflict => "drain-conflict",
            Self::Restored => "cell-restored",
            Self::Migration => "cell-migration",
        }
    }

    fn folder(self) -> &'static str {
        match self {
            Self::DrainConflict | Self::Isolated | Self::GlobalStoreDown => CELLS_FOLDER,
            // It needs traffic in the Netherlands. `GlobalStoreDown` forbids them for a while, and traffic has no reason
            // to return afterwards.
            Self::Restored => RESTORED_FOLDER,
            Self::Migration => STRETCHED_FOLDER,
        }
    }

    fn headline(self) -> &'static str {
        match self {
            Self::Isolated => "AWS is cut off with its users, and its cell keeps deciding for them",
            Self::GlobalStoreDown => "Consul stops: traffic still fails over, but nothing can widen",
            Self::DrainConflict => "Cells that cannot hear each other drain all regions of a class between them",
            Self::Restored => "A cell and the global store return from old backups, and a cell is evicted",
            Self::Migration => "One stretched etcd becomes three cells, and one again, under load",
        }
    }
}

/// Runs `wanted`. Those with the same folder share a deployment.
pub(crate) async fn run(wanted: &[CellScenario], options: &DeploymentOptions, timeline: &Timeline) -> Result<()> {
    for folder in FOLDERS {
        let own = wanted.iter().filter(|scenario| scenario.folder() == folder);
        let own: Vec<_> = own.map(|s| DemoScenario::new(s.name(), s.headline(), vec![Step::Cells(*s)])).collect();
        if own.is_empty() {
            continue;
        }
        timeline.title("Tidegate", "Three simulated clouds, each with its own server, probers, proxies and users.");
        let servers = ControlPlane::Cells { is_stretched: folder == STRETCHED_FOLDER, round_trip_ms: 0 };
        let options = DeploymentOptions { runs: options.runs.join(folder), servers, links: None, ..options.clone() };
        let deployment = TestDeployment::open_cells(options, timeline).await?;
        let mut runner = ScenarioRunner::run_all(deployment, &own, timeline).await?;
        runner.replay_all().await;
        runner.close().await;
    }
    Ok(())
}
