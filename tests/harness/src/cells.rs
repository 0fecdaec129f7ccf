//! The scenarios with a control plane per provider. `deployment::cells` starts their processes, and `runner::cells` has
//! their steps.

pub(crate) mod fleet;

use std::ops::Range;

/// The providers. Each gives its name to a cell and to that cell's client group.
pub const PROVIDERS: [&str; 3] = ["aws", "azure", "gcp"];
/// The cell that the servers of the stretched etcd become. Its client groups are `main-aws` and so on.
pub(crate) const MAIN: &str = "main";
/// The indexes of the cells' servers, in the order of the providers.
pub const CELLS: Range<usize> = 0..3;
/// The indexes of the stretched etcd's servers.
pub const STRETCHED: Range<usize> = 3..6;
pub const CELLS_FOLDER: &str = "cells";
pub const STRETCHED_FOLDER: &str = "stretched";
const RESTORED_FOLDER: &str = "cells-restored";
/// The subdirectories of a run, in running order. Each has one deployment.
pub(crate) const FOLDERS: [&str; 3] = [CELLS_FOLDER, RESTORED_FOLDER, STRETCHED_FOLDER];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellScenario {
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

    pub fn name(self) -> &'static str {
        match self {
            Self::Isolated => "cell-isolated",
            Self::GlobalStoreDown => "global-store-down",
            Self::DrainConflict => "drain-conflict",
            Self::Restored => "cell-restored",
            Self::Migration => "cell-migration",
        }
    }

    pub(crate) fn folder(self) -> &'static str {
        match self {
            Self::DrainConflict | Self::Isolated | Self::GlobalStoreDown => CELLS_FOLDER,
            // It needs traffic in the Netherlands. `GlobalStoreDown` forbids them for a while, and traffic has no reason
            // to return afterwards.
            Self::Restored => RESTORED_FOLDER,
            Self::Migration => STRETCHED_FOLDER,
        }
    }

    pub(crate) fn headline(self) -> &'static str {
        match self {
            Self::Isolated => "AWS is cut off with its users, and its cell keeps deciding for them",
            Self::GlobalStoreDown => "Consul stops: traffic still fails over, but nothing can widen",
            Self::DrainConflict => "Cells that cannot hear each other drain all regions of a class between them",
            Self::Restored => "A cell and the global store return from old backups, and a cell is evicted",
            Self::Migration => "One stretched etcd becomes three cells, and one again, under load",
        }
    }
}
