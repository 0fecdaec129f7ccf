//! Decides the writes for one workload and detects conflicts. A pure state machine: no I/O, and time is an argument.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidegate_kubernetes::{Fence, Pause, Scalable, ScalableKind, Setting, Targets, Write, WriteError, problems};
use tidegate_proto::v1::{Scaler, WorkloadProblem};

/// Two undone writes within this time are a conflict. Argo CD syncs every 3 minutes by default, Flux often every 10.
const UNDO_WINDOW: Duration = Duration::from_mins(15);
const CONFLICT_PAUSE: Duration = Duration::from_mins(10);
/// The longest wait for the watch to deliver the agent's own write.
const ECHO_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_UNAVAILABLE: Duration = Duration::from_secs(1);
const RETRY_REFUSED: Duration = Duration::from_secs(5);

/// The part of the desired state that concerns one workload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Goal {
    pub(crate) scaler: Scaler,
    pub(crate) replicas: Option<u32>,
    pub(crate) forbidden: bool,
    pub(crate) fence: Fence,
    /// Without the leader the goal may be outdated, so nothing is lowered.
    pub(crate) leader_connected: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Decision {
    /// The caller must pass its result to [`Scaling::finish`].
    pub(crate) write: Option<Write>,
    pub(crate) problems: Vec<WorkloadProblem>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Sets the replica count to exactly this.
    Set(u32),
    /// Raises a Deployment to its HPA's minimum without waiting for the HPA, which may then choose any count but 0.
    Raise(u32),
    Pause,
}

impl Step {
    fn is_satisfied_by(self, object: &Scalable) -> bool {
        match self {
            Self::Set(number) => object.value == number && object.pause != Pause::Agent,
            Self::Raise(_) => object.value > 0,
            Self::Pause => object.pause == Pause::Agent,
        }
    }

    fn lowers(self, object: &Scalable) -> bool {
        match self {
            Self::Set(number) | Self::Raise(number) => number < object.value,
            Self::Pause => true,
        }
    }
}

#[derive(Debug)]
struct Written {
    step: Step,
    uid: String,
    version: u64,
    at: Instant,
}

#[derive(Debug)]
struct Failed {
    step: Step,
    write: Write,
    error: WriteError,
    at: Instant,
}

#[derive(Debug)]
struct Conflict {
    kind: ScalableKind,
    /// The object's field managers when the conflict began.
    managers: Vec<String>,
    problem: WorkloadProblem,
    since: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Scaling {
    /// The goal's scaler and `forbidden`. A change starts afresh, so an old conflict never delays emptying a cluster.
    mode: (Scaler, bool),
    in_flight: Option<(Step, Write)>,
    written: BTreeMap<ScalableKind, Written>,
    failed: Option<Failed>,
    last_undo: BTreeMap<ScalableKind, Instant>,
    conflict: Option<Conflict>,
    /// The HPA minimum to which [`Step::Raise`] has already raised the Deployment.
    raised_to: Option<u32>,
}

fn objects(targets: &Targets) -> impl Iterator<Item = &Scalable> {
    targets.deployment.iter().chain(&targets.autoscaler)
}

impl Scaling {
    /// With `may_start` false it only reports problems.
    pub(crate) fn decide(&mut self, now: Instant, goal: &Goal, targets: &Targets, may_start: bool) -> Decision {
        if self.mode != (goal.scaler, goal.forbidden) && self.in_flight.is_none() {
            *self = Self { mode: (goal.scaler, goal.forbidden), ..Self::default() };
        }
        // A new write may be decided only from objects that show every earlier write.
        let can_check_writes = targets.current && self.in_flight.is_none();
        let settled = can_check_writes && self.check_writes(now, targets);
        self.expire_conflict(now, targets);
        let mut decision = Decision { write: None, problems: setup_problems(goal, targets) };
        if let Some(conflict) = &self.conflict {
            decision.problems.push(conflict.problem.clone());
            return decision;
        }
        let Some((object, step)) = self.next_step(goal, targets) else {
            self.failed = None;
            return decision;
        };
        if object.fence > goal.fence {
            decision.problems.push(problems::stale_term(object));
            return decision;
        }
        decision.problems.extend(self.failed.as_ref().and_then(Failed::problem));
        let waiting = self.failed.as_ref().is_some_and(|failed| failed.delays(now, object, step));
        let is_safe = goal.leader_connected || !step.lowers(object);
        if settled && may_start && !waiting && is_safe {
            let setting = match step {
                Step::Set(number) | Step::Raise(number) => Setting::Number(number),
                Step::Pause => Setting::Pause,
            };
            let write = Write { object: object.clone(), setting, fence: goal.fence };
            self.in_flight = Some((step, write.clone()));
            decision.write = Some(write);
        }
        decision
    }

    /// Records the result of the write in flight: the object's new version, or an error.
    pub(crate) fn finish(&mut self, now: Instant, result: Result<u64, WriteError>) {
        let Some((step, write)) = self.in_flight.take() else { return };
        match result {
            Ok(version) => {
                self.failed = None;
                if let Step::Raise(floor) = step {
                    self.raised_to = Some(floor);
                }
                self.written.insert(write.object.kind, Written { step, uid: write.object.uid, version, at: now });
            }
            Err(error) => self.failed = Some(Failed { step, write, error, at: now }),
        }
    }

    /// Counts writes that were undone. Returns false while the watch has not yet delivered one of them.
    fn check_writes(&mut self, now: Instant, targets: &Targets) -> bool {
        let mut delivered = true;
        for object in objects(targets) {
            let Some(written) = self.written.remove(&object.kind).filter(|written| written.uid == object.uid) else {
                continue;
            };
            if object.version < written.version {
                if now < written.at + ECHO_TIMEOUT {
                    delivered = false;
                    self.written.insert(object.kind, written);
                }
            } else if written.step.is_satisfied_by(object) {
                self.written.insert(object.kind, written);
            } else {
                // Something has undone the write. A second time within the window is a conflict.
                let previous_undo = self.last_undo.insert(object.kind, now);
                if previous_undo.is_some_and(|last| now < last + UNDO_WINDOW) {
                    let managers: Vec<String> = object.managers.iter().map(|manager| manager.name.clone()).collect();
                    let problem = problems::conflict(object, &managers);
                    self.conflict = Some(Conflict { kind: object.kind, managers, problem, since: now });
                }
            }
        }
        delivered
    }

    /// Ends a conflict after its pause, or earlier once the other managers have given up the field. A Deployment whose
    /// field is given up falls to one replica, so the agent must not wait then.
    fn expire_conflict(&mut self, now: Instant, targets: &Targets) {
        let Some(conflict) = &self.conflict else { return };
        let had_managers = !conflict.managers.is_empty();
        let released = objects(targets).any(|object| object.kind == conflict.kind && object.managers.is_empty());
        if now >= conflict.since + CONFLICT_PAUSE || (had_managers && released) {
            self.conflict = None;
        }
    }

    fn next_step<'a>(&mut self, goal: &Goal, targets: &'a Targets) -> Option<(&'a Scalable, Step)> {
        let wanted = goal.replicas?;
        let deployment = targets.deployment.as_ref()?;
        let needed = |object: &'a Scalable, step: Step| (!step.is_satisfied_by(object)).then_some((object, step));
        match (goal.scaler, &targets.autoscaler) {
            (Scaler::Nobody, _) => None,
            _ if goal.forbidden && wanted > 0 => None,
            // KEDA would restart the pods unless it is paused first. An HPA leaves a Deployment at 0 alone.
            (Scaler::Keda, Some(keda)) if goal.forbidden => {
                needed(keda, Step::Pause).or_else(|| needed(deployment, Step::Set(0)))
            }
            _ if goal.forbidden => needed(deployment, Step::Set(0)),
            (Scaler::Tidegate, None) => needed(deployment, Step::Set(wanted)),
            (Scaler::Tidegate, Some(_)) | (_, None) => None,
            (Scaler::Keda, Some(keda)) => needed(keda, Step::Set(wanted.min(keda.max.unwrap_or(u32::MAX)))),
            (Scaler::Hpa, Some(hpa)) => {
                let floor = wanted.min(hpa.max.unwrap_or(u32::MAX)).max(1);
                if self.raised_to != Some(floor) {
                    self.raised_to = None;
                }
                // Raise the Deployment once for each floor, and then leave it to the HPA. An HPA ignores a Deployment
                // at 0, so that one is always raised.
                let may_raise = self.raised_to.is_none() || deployment.value == 0;
                let raise = wanted > 0 && deployment.value < floor && may_raise;
                needed(hpa, Step::Set(floor)).or(raise.then_some((deployment, Step::Raise(floor))))
            }
        }
    }
}

impl Failed {
    fn problem(&self) -> Option<WorkloadProblem> {
        match &self.error {
            WriteError::Denied => Some(problems::write_denied(&self.write.object)),
            WriteError::Refused(reason) => Some(problems::write_refused(&self.write.object, reason)),
            WriteError::Outdated | WriteError::Unavailable(_) => None,
        }
    }

    /// Whether this failure is too recent to try `step` on `object`.
    fn delays(&self, now: Instant, object: &Scalable, step: Step) -> bool {
        match self.error {
            WriteError::Outdated => object.version == self.write.object.version && now < self.at + RETRY_UNAVAILABLE,
            WriteError::Unavailable(_) => now < self.at + RETRY_UNAVAILABLE,
            WriteError::Denied | WriteError::Refused(_) => step == self.step && now < self.at + RETRY_REFUSED,
        }
    }
}

/// Problems that show in the objects alone, before any write.
fn setup_problems(goal: &Goal, targets: &Targets) -> Vec<WorkloadProblem> {
    if goal.forbidden {
        return Vec::new();
    }
    let Some(deployment) = &targets.deployment else { return Vec::new() };
    match (goal.scaler, &targets.autoscaler) {
        (Scaler::Tidegate, None) => problems::set_by_manifest(deployment).into_iter().collect(),
        (Scaler::Tidegate, Some(hpa)) => vec![problems::competing_autoscaler(hpa, deployment)],
        (Scaler::Nobody, _) | (_, None) => Vec::new(),
        (scaler, Some(autoscaler)) => {
            let is_hpa = scaler == Scaler::Hpa;
            let mut found = Vec::from_iter(problems::set_by_manifest(autoscaler));
            if is_hpa {
                found.extend(problems::set_by_manifest(deployment));
            }
            if is_hpa && goal.replicas == Some(0) && deployment.value > 0 {
                found.push(problems::floor_cannot_empty(autoscaler));
            }
            if goal.replicas > autoscaler.max {
                found.push(problems::above_maximum(autoscaler));
            }
            if autoscaler.pause == Pause::Other {
                found.push(problems::paused(autoscaler));
            }
            found
        }
    }
}

#[cfg(test)]
mod tests;
