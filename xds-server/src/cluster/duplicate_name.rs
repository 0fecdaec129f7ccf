//! Detects another server running under this server's name, from the member list row that both write.
//!
//! One late write from a dead process is not a conflict, so a server restarted after a crash continues at once.

use tidegate_proto::v1::ServerRow;

/// Consecutive foreign writes that prove a live duplicate. A dead process may leave one write in flight.
const CONFLICT_THRESHOLD: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct DuplicateNameDetector {
    /// Store revision of this server's last write to its row, if known.
    last_write: Option<u64>,
    /// Number of consecutive times another process had overwritten the row.
    conflicts: u8,
}

impl DuplicateNameDetector {
    pub(crate) fn record_write(&mut self, revision: u64) {
        self.last_write = Some(revision);
    }

    /// Checks the row and its revision before renewing it. Returns true if a live server with this name started before
    /// this one, whose incarnation is `own`, so this one must exit. If the incarnations are equal, both exit and
    /// restart with different ones.
    pub(crate) fn must_exit(&mut self, own: u64, row: Option<(u64, &ServerRow)>) -> bool {
        let overwritten = match (self.last_write.take(), row) {
            (Some(own_revision), Some((stored_revision, _))) => stored_revision != own_revision,
            _ => false,
        };
        self.conflicts = if overwritten { self.conflicts.saturating_add(1) } else { 0 };
        self.conflicts >= CONFLICT_THRESHOLD && row.is_some_and(|(_, row)| row.start <= own)
    }
}
