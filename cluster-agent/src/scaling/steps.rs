//! Chooses the next write that brings a workload's objects to their goal. Whether it may be made is decided elsewhere.

use super::Goal;
use tidegate_kubernetes::{LastWrite, Pause, Scalable, Setting, Targets};
use tidegate_proto::v1::Scaler;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Sets the replica count to exactly this.
    Set(u32),
    /// Raises a Deployment to its HPA's minimum without waiting for the HPA, which may then choose any count but 0.
    Raise(u32),
    Pause,
    /// Gives up the ownership of an autoscaler's minimum. Its manifest usually states one, and the owner's next
    /// server-side apply would fail with a conflict.
    Disown,
    /// Gives the count back to its owner.
    Release,
}

impl Step {
    pub(super) fn is_satisfied_by(self, object: &Scalable) -> bool {
        match self {
            Self::Set(number) => object.value == number && object.pause != Pause::Agent,
            Self::Raise(_) => object.value > 0,
            Self::Pause => object.pause == Pause::Agent,
            Self::Disown => !object.held,
            Self::Release => !object.is_claimed(),
        }
    }

    pub(super) fn lowers(self, object: &Scalable) -> bool {
        match self {
            Self::Set(number) | Self::Raise(number) => number < object.value,
            Self::Pause => true,
            Self::Disown | Self::Release => false,
        }
    }

    pub(super) fn raises(self, object: &Scalable) -> bool {
        matches!(self, Self::Set(number) | Self::Raise(number) if number > object.value)
    }

    pub(super) fn setting(self) -> Setting {
        match self {
            Self::Set(number) | Self::Raise(number) => Setting::Number(number),
            Self::Pause => Setting::Pause,
            Self::Disown => Setting::Disown,
            Self::Release => Setting::Release,
        }
    }

    /// This step for `object`, unless it is done.
    fn on(self, object: &Scalable) -> Option<Change<'_>> {
        (!self.is_satisfied_by(object)).then_some(Change { object, step: self })
    }
}

/// A step and its object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) object: &'a Scalable,
    pub(super) step: Step,
}

/// The object whose count the plan sets in a permitted cluster.
pub(super) fn scaled_object<'a>(goal: &Goal, targets: &'a Targets) -> Option<&'a Scalable> {
    match goal.scaler {
        _ if goal.forbidden || controlled(goal, targets).is_some() => None,
        Scaler::Nobody => None,
        // An HPA would undo every write, which is worth trying only in an outage.
        Scaler::Tidegate if targets.autoscaler.is_some() && !goal.rules.overrides_conflict => None,
        Scaler::Tidegate => targets.deployment.as_ref(),
        Scaler::Hpa | Scaler::Keda => targets.autoscaler.as_ref(),
    }
}

/// The object whose controller keeps the agent from scaling the workload. Volume orders override any controller.
pub(super) fn controlled<'a>(goal: &Goal, targets: &'a Targets) -> Option<&'a Scalable> {
    if goal.has_volumes {
        return None;
    }
    let deployment = targets.deployment.as_ref()?;
    let object = match (goal.scaler, &targets.autoscaler) {
        (Scaler::Nobody, _) => return None,
        (Scaler::Tidegate, _) | (_, None) => deployment,
        (_, Some(autoscaler)) if autoscaler.controller.is_some() => autoscaler,
        // A minimum starts no pod of a Deployment at 0 under an HPA, or under a paused ScaledObject.
        (Scaler::Hpa, Some(_)) if deployment.value == 0 => deployment,
        (Scaler::Keda, Some(keda)) if keda.pause == Pause::Other => deployment,
        (Scaler::Hpa | Scaler::Keda, Some(_)) => return None,
    };
    object.controller.is_some().then_some(object)
}

/// The count for `object`, given the plan's and the floor that its owner's count sets.
pub(super) fn target(goal: &Goal, object: &Scalable, wanted: u32, kept: u32) -> u32 {
    if object.kind.is_workload() {
        // The floor stops a scale-down, but restarts no pod that someone else has removed.
        return wanted.max(kept.min(object.value));
    }
    let least = u32::from(goal.scaler == Scaler::Hpa);
    wanted.max(kept).min(object.max.unwrap_or(u32::MAX)).max(least)
}

/// The next step that empties a forbidden cluster, even if another controller owns its objects.
pub(super) fn to_empty<'a>(goal: &Goal, targets: &'a Targets) -> Option<Change<'a>> {
    if goal.replicas != Some(0) || goal.scaler == Scaler::Nobody {
        return None;
    }
    let deployment = targets.deployment.as_ref()?;
    // KEDA would restart the pods unless it is paused first. An HPA leaves a Deployment at 0 alone.
    let keda = if goal.scaler == Scaler::Keda { targets.autoscaler.as_ref() } else { None };
    keda.and_then(|keda| Step::Pause.on(keda)).or_else(|| Step::Set(0).on(deployment))
}

/// The next step that gives `object` the count `target`. `raise` also takes the Deployment to an HPA's minimum.
pub(super) fn to_scale<'a>(object: &'a Scalable, target: u32, raise: Option<&'a Scalable>) -> Option<Change<'a>> {
    let raise = raise.map(|object| Change { object, step: Step::Raise(target) });
    let disown = if object.kind.is_workload() { None } else { Step::Disown.on(object) };
    Step::Set(target).on(object).or(raise).or(disown)
}

/// The next step that gives the objects back to their owner.
///
/// An autoscaler gets its original minimum, and then sizes the workload by its own metrics. A Deployment keeps its
/// replicas: fewer might not carry its traffic, and more might run a worker twice.
pub(super) fn to_release(targets: &Targets) -> Option<Change<'_>> {
    to_release_autoscaler(targets.autoscaler.as_ref()).or_else(|| Step::Release.on(targets.deployment.as_ref()?))
}

/// The next step that gives an autoscaler its original minimum, and then gives it back to its owner.
pub(super) fn to_release_autoscaler(autoscaler: Option<&Scalable>) -> Option<Change<'_>> {
    let autoscaler = autoscaler.filter(|autoscaler| autoscaler.controller.is_none());
    let changed = autoscaler.filter(|autoscaler| autoscaler.is_claimed() || autoscaler.pause == Pause::Agent);
    let restore = changed.and_then(|autoscaler| {
        let original = autoscaler.original().unwrap_or(autoscaler.value);
        Step::Set(original.min(autoscaler.max.unwrap_or(u32::MAX))).on(autoscaler)
    });
    restore.or_else(|| Step::Release.on(autoscaler?))
}

/// Whether an object that the agent has stopped scaling still has the agent's count instead of its owner's.
pub(super) fn is_left_behind(object: &Scalable) -> bool {
    let is_unchanged = match object.last_write {
        LastWrite::Released => object.managers.is_empty(),
        LastWrite::Unrecorded | LastWrite::Count(_) => object.has_agents_value(),
    };
    is_unchanged && object.recorded_original != Some(object.value)
}
