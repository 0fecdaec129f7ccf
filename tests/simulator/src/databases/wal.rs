//! All write-ahead logs of a run as one tree. Each promotion starts a branch, and a data directory is a point in the
//! tree.

use tidegate_domain::{Lsn, WalPosition, Wall};

/// The size of every record, in bytes.
pub(super) const RECORD: u64 = 128;

/// The end of a record, and with it the whole log up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Point {
    branch: usize,
    pub(super) system: u64,
    pub(super) position: WalPosition,
    /// The value of the heartbeat row at this point.
    pub(super) heartbeat: Option<Wall>,
}

struct Branch {
    from: Option<Point>,
    end: Lsn,
}

#[derive(Default)]
pub(super) struct Wal {
    branches: Vec<Branch>,
}

impl Wal {
    /// Creates a database with a new system identifier and WAL up to `position`.
    pub(super) fn initdb(&mut self, position: WalPosition) -> Point {
        let branch = self.branches.len();
        self.branches.push(Branch { from: None, end: position.lsn });
        Point { branch, system: 7000 + branch as u64, position, heartbeat: None }
    }

    /// The first record of a new branch.
    pub(super) fn fork(&mut self, from: Point, timeline: u32) -> Point {
        let lsn = Lsn(from.position.lsn.0 + RECORD);
        self.branches.push(Branch { from: Some(from), end: lsn });
        Point { branch: self.branches.len() - 1, position: WalPosition { timeline, lsn }, ..from }
    }

    /// Appends a record. Writing where another server already wrote forks the history within the same timeline.
    pub(super) fn append(&mut self, mut tip: Point) -> Point {
        if self.branches[tip.branch].end != tip.position.lsn {
            return self.fork(tip, tip.position.timeline);
        }
        tip.position.lsn.0 += RECORD;
        self.branches[tip.branch].end = tip.position.lsn;
        tip
    }

    /// Whether the log that ends at `tip` has `record` in it.
    pub(super) fn holds(&self, tip: Point, record: Point) -> bool {
        std::iter::successors(Some(tip), |point| self.branches[point.branch].from)
            .any(|point| point.branch == record.branch && point.position.lsn >= record.position.lsn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn branch_contains_its_ancestors_but_not_its_siblings() {
        let mut wal = Wal::default();
        let shared = wal.initdb(WalPosition::default());
        let (old, new) = (wal.append(shared), wal.fork(shared, 2));
        assert!(wal.holds(old, shared) && wal.holds(new, shared));
        assert!(!wal.holds(new, old) && !wal.holds(old, new) && !wal.holds(shared, old));
        let twin = wal.append(shared);
        assert!(twin.position == old.position && !wal.holds(twin, old), "equal positions prove nothing");
    }
}
