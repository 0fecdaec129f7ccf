//! The order of one cell's reports.

use serde::{Deserialize, Serialize};

/// Orders the reports of one cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Version {
    /// Rises whenever the cell joins, so that its reports outrank those that a restored or wiped store has forgotten. 0
    /// until it has chosen one.
    pub incarnation: u64,
    /// Rises with every change of the report within one incarnation.
    pub sequence: u64,
}
