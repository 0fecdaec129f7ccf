//! Corrects the times that a server stored while its clock was ahead.
//!
//! Left as they are, they would pause backups and retries until that time comes, and understate a failover's loss.
//!
//! A failover's loss counts from the time of its backup. It is unknown if the leader's clock is set back to before the
//! failover began. Running servers keep each backup's age across a smaller jump, but cannot see one that happens while
//! they are all down.

use crate::facts::Facts;
use crate::record::VolumeRecord;
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono};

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

/// The clocks are read one after the other, so a smaller difference between them is no jump.
const JUMP_MIN_MS: i64 = 100;

/// Keeps the ages of a record's times when this server's clock is set back, or is behind that of the previous leader.
#[derive(Debug, Default)]
pub struct AgeKeeper {
    /// For each stored time, the monotonic time in milliseconds to which it corresponded when it was first read.
    anchors: BTreeMap<i64, i64>,
}

impl AgeKeeper {
    /// Returns the next revision of `record` if some of its times have become too late. Store that before any step.
    /// Call it on followers too.
    pub fn corrected(&mut self, record: &VolumeRecord, facts: &Facts) -> Option<VolumeRecord> {
        let wall = facts.wall.0;
        let elapsed = i64::try_from(facts.now.since(Mono(0)).0).ok()?;
        let known = std::mem::take(&mut self.anchors);
        let mut next = record.clone();
        for time in next.loss_times() {
            let anchor = match known.get(time) {
                Some(anchor) => *anchor,
                // Its age is unknown, which `correct_future_times` deals with.
                None if *time > (facts.wall + SKEW_MAX).0 => continue,
                None => elapsed - (wall - *time).max(0),
            };
            self.anchors.insert(*time, anchor);
            let by_elapsed_time = wall - (elapsed - anchor);
            if *time - by_elapsed_time >= JUMP_MIN_MS {
                *time = by_elapsed_time;
            }
        }
        if next == *record {
            return None;
        }
        next.revision += 1;
        Some(next)
    }
}

impl VolumeRecord {
    /// The times from which a loss is counted. The time of the fence stays, because a later one only overstates it.
    fn loss_times(&mut self) -> Vec<&mut i64> {
        let mut times: Vec<&mut i64> = self.backups.iter_mut().map(|backup| &mut backup.point_ms).collect();
        times.extend(self.task.as_mut().map(|task| &mut task.since_ms));
        let source = self.migration.as_mut().and_then(|migration| migration.source.as_mut());
        times.extend(source.map(|backup| &mut backup.point_ms));
        times
    }
}
