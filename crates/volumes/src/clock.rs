//! Corrects the times that a server stored while its clock was ahead.
//!
//! Left as they are, they would pause backups and retries until that time comes, and understate a failover's loss.

use crate::facts::Facts;
use crate::record::VolumeRecord;
use tidegate_domain::Millis;

/// A stored time that is at most this far in the future may come from ordinary skew between servers.
const SKEW_MAX: Millis = Millis(60_000);

impl VolumeRecord {
    /// Returns a line for the journal, if the age of a backup was wrong.
    pub(crate) fn correct_future_times(&mut self, facts: &Facts) -> Option<String> {
        let now = facts.wall.0;
        let limit = facts.wall + SKEW_MAX;
        let at_most_now = |at: i64| if at > limit.0 { now } else { at };
        self.moved_ms = self.moved_ms.map(at_most_now);
        self.snapshots_ms = self.snapshots_ms.iter().copied().map(at_most_now).collect();
        if let Some(last) = &mut self.last {
            last.ended_ms = at_most_now(last.ended_ms);
        }
        if self.next_backup_ms > (limit + facts.settings.backup_every).0 {
            self.next_backup_ms = 0;
        }

        // All that is known of such a backup is that it is newer than the one before it.
        let mut earlier_ms = 0;
        let mut event = None;
        for backup in self.backups.iter_mut().rev() {
            if backup.point_ms > limit.0 {
                backup.point_ms = earlier_ms;
                event = Some(format!(
                    "backup {} is dated in the future, so its age is unknown: check the servers' clocks",
                    backup.name
                ));
            }
            earlier_ms = backup.point_ms;
        }
        event
    }
}
