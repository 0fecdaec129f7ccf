//! A cell's report: the state that only it writes, and that the others relay.

use crate::quota::{Ledger, Quota, Want};
use crate::version::Version;
use crate::workers::LayoutVersion;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The state that a cell's edges have acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Confirmed {
    /// [`crate::Head::revised`] of the configuration that they follow.
    pub revised: u64,
    /// The ids of the denies that they obey.
    pub denies: BTreeSet<String>,
    /// The drains that are done in this cell.
    pub drains: BTreeSet<u64>,
    /// Edges that disconnected without acknowledging.
    pub missing_edges: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Report {
    pub version: Version,
    /// Whether it has finished joining. Until then its quotas may be out of date.
    pub active: bool,
    /// The cell was restored, wiped or evicted, and its edges have not acknowledged a new plan yet. They may still
    /// follow a plan that it has forgotten, and so use more than its quotas say.
    pub recovering: bool,
    pub leader: String,
    /// The sequence of the head that it has adopted.
    pub head: u64,
    pub revision: String,
    /// The digest of its shared set.
    pub shared: String,
    /// The newest incarnation that it knows of each other cell. It refuses reports from earlier ones. A joining cell
    /// looks for its own incarnation here, as proof that this report was made after it began to join.
    pub known: BTreeMap<String, u64>,
    pub confirmed: Confirmed,
    /// By resource that it could use.
    pub wants: BTreeMap<String, Want>,
    /// By resource.
    pub quotas: BTreeMap<String, Quota>,
    /// By resource that it owns.
    pub ledgers: BTreeMap<String, Ledger>,
    /// By worker: the layout that it applies to its clusters.
    pub layouts: BTreeMap<String, LayoutVersion>,
}
