//! Counts the snapshots of the holder's disks, for providers that allow only so many in an hour.
//!
//! Each backup takes one. If the provider refuses it, Velero keeps trying, and starts no other backup meanwhile. The
//! writers of a move would be stopped for all of that time. Snapshots that others take are not seen.

use crate::facts::Facts;
use crate::record::VolumeRecord;
use tidegate_domain::{Millis, Wall};
use tidegate_proto::v1::task_report::State;

fn is_recent(taken_ms: i64, now: Wall) -> bool {
    now - Wall(taken_ms) < Millis::HOUR
}

impl VolumeRecord {
    /// Counts the ordered backup once the holder's agent has begun it. One that the agent refuses takes no snapshot.
    pub(crate) fn count_snapshot(&mut self, facts: &Facts) {
        let Some(task) = &self.task else { return };
        let Some((_, volumes)) = facts.report(&self.holder) else { return };
        let Some(report) = volumes.task.as_ref().filter(|report| report.name == task.name) else { return };
        let has_begun = match report.state() {
            State::Running => !report.message.is_empty(),
            State::Done => true,
            State::Failed => false,
        };
        if has_begun && volumes.snapshots_per_hour > 0 {
            self.snapshots_ms.insert(task.since_ms);
            self.snapshots_ms.retain(|taken_ms| is_recent(*taken_ms, facts.wall));
        }
    }

    /// Whether the provider allows `count` more snapshots now.
    pub(crate) fn may_take_snapshots(&self, count: usize, facts: &Facts) -> bool {
        let limit = facts.report(&self.holder).map_or(0, |(_, volumes)| volumes.snapshots_per_hour);
        let taken = self.snapshots_ms.iter().filter(|taken_ms| is_recent(**taken_ms, facts.wall)).count();
        limit == 0 || taken + count <= limit as usize
    }
}
