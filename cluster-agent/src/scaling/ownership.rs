//! Tells the owner's changes of one object's count from the agent's own.
//!
//! If a chart sets `replicas`, Helm 4 fails with a conflict once Tidegate has changed the count, and Helm 3 or
//! `--force-conflicts` removes the added pods. A chart's autoscaler minimum is the floor unless the Placement has
//! `minReplicas`, and six resets within 15 minutes are a conflict.
//!
//! Argo CD must ignore the fields by `jsonPointers` and not `managedFieldsManagers`, because the agent does not keep
//! the ownership of a minimum. The agent cannot see this setting, and may still warn that a sync sets the field.

use std::time::Instant;
use tidegate_kubernetes::{LastWrite, Scalable};

/// The history of one object's count. After a restart it is rebuilt from the object's annotations.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    uid: String,
    /// The owner's count, if it is known.
    pub(super) original: Option<u32>,
    /// The last count that the agent wrote, or that the object and the plan both had.
    agreed: Option<u32>,
    /// Since when the count has been below the plan's because someone lowered it by hand.
    pub(super) lowered_by_hand: Option<Instant>,
}

impl Ownership {
    /// Reads the original count. `object` must show every earlier write.
    pub(super) fn observe(&mut self, object: &Scalable) {
        let last_written = match object.last_write {
            LastWrite::Count(count) => Some(count),
            LastWrite::Unrecorded | LastWrite::Released => None,
        };
        if self.uid != object.uid {
            *self = Self { uid: object.uid.clone(), ..Self::default() };
        }
        if self.agreed.is_none() {
            self.agreed = if object.held { Some(object.value) } else { last_written };
        }
        // The first write records a workload's original. Until then, pods that someone adds must not become its floor.
        let keeps_first = object.kind.is_workload() && last_written.is_none();
        self.original =
            if keeps_first { self.original.or(object.original()) } else { object.original().or(self.original) };
    }

    /// Compares the object with the count that the agent would give it.
    pub(super) fn compare(&mut self, now: Instant, object: &Scalable, target: u32) {
        if object.value == target {
            self.agreed = Some(target);
        }
        let was_lowered = self.agreed.is_some_and(|agreed| object.value < agreed);
        if was_lowered && object.value < target && object.is_set_by_hand() {
            self.lowered_by_hand.get_or_insert(now);
        } else {
            self.lowered_by_hand = None;
        }
    }

    pub(super) fn record_write(&mut self, count: u32) {
        self.agreed = Some(count);
        self.lowered_by_hand = None;
    }

    /// Whether the object has a count that neither the agent nor the plan chose.
    pub(super) fn is_external(&self, object: &Scalable) -> bool {
        self.agreed != Some(object.value)
    }
}
