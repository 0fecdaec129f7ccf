//! Cells: control planes that each own some client groups and regions, and decide for them alone.

use crate::ids::{Name, RegionIx};
use crate::units::MilliRps;

/// One group of servers with its own store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    pub name: Name,
    /// The client groups whose edges it serves, sorted. By name, because a cell's own fleet omits the others' groups.
    pub groups: Vec<Name>,
    /// The regions whose capacity it grants and whose clusters it scales, sorted.
    pub regions: Vec<RegionIx>,
    /// The gRPC URLs of its servers.
    pub servers: Vec<String>,
}

/// The limits that other cells set for one planning cycle.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CellView {
    /// By region: the load that this cell's edges may send there.
    pub quotas: Vec<MilliRps>,
    /// Whether this cell holds the lock under which workers are placed.
    pub places_workers: bool,
}
