//! Finds a workload's former autoscaler after its owner has pointed it at another workload.
//!
//! It would otherwise keep that workload at a minimum which was meant for the first.

use crate::scalable::{Hpa, Scalable, ScaledObject};
use crate::watch::Watch;

/// The UIDs of one workload's autoscalers.
#[derive(Debug, Default)]
pub(crate) struct AutoscalerHistory {
    current: Option<String>,
    former: Option<String>,
    /// The former autoscaler's minimum is back at its original.
    is_restored: bool,
}

impl AutoscalerHistory {
    /// Notes the `current` autoscaler. Returns the former one until the agent has released it.
    pub(crate) fn retargeted(
        &mut self,
        current: Option<&Scalable>,
        hpas: Option<&Watch<Hpa>>,
        scaled_objects: Option<&Watch<ScaledObject>>,
    ) -> Option<Scalable> {
        let current = current.map(|autoscaler| autoscaler.uid.clone());
        if self.current != current {
            let previous = std::mem::replace(&mut self.current, current);
            self.former = previous.or(self.former.take());
            self.is_restored = false;
        }
        if self.former == self.current {
            self.former = None;
        }
        let uid = self.former.as_ref()?;
        let mut found = None;
        let mut visit = |autoscaler: &Scalable| {
            if autoscaler.uid == *uid {
                found = Some(autoscaler.clone());
            }
        };
        if let Some(watch) = hpas {
            watch.for_each(|hpa| visit(&hpa.0));
        }
        if let Some(watch) = scaled_objects {
            watch.for_each(|object| visit(&object.0));
        }
        // An object is briefly missing while the watch regroups it, so only a release ends the search.
        let autoscaler = found?;
        // If the agent also scales the new target, a later minimum is meant for that.
        let was_restored = self.is_restored;
        self.is_restored = autoscaler.original() == Some(autoscaler.value);
        if !autoscaler.is_claimed() || (was_restored && !self.is_restored) {
            self.former = None;
            return None;
        }
        Some(autoscaler)
    }
}
