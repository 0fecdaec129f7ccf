//! Decides the writes for one workload and detects conflicts. A pure state machine: no I/O, and time is an argument.
//!
//! `steps` finds the next write. This module holds it back while someone else's change must be respected.
//!
//! These cases are special:
//!
//! - Without a leader, no count is reduced. During `automation pause`, none is lowered, and no pod that was removed by
//!   hand is restored, even in an outage.
//! - An autoscaler's floor is the minimum that its owner last gave it. KEDA rejects 0 when its only triggers are CPU or
//!   memory.
//! - `tidegate/pause-scaling` raises an alarm, and a drain that needs more of that workload's pods is refused.
//! - A minimum that is given back is not lowered during a pause or, with `nobody`, while a cluster of the workload is
//!   down. A removed Placement is given back only by an agent that runs at the time.
//! - An autoscaler that is pointed at another workload keeps its minimum, and `tidegate/original` has the owner's.
//! - A Deployment that an operator, an Argo Rollout (`workloadRef`) or a Flagger Canary controls is not scaled, and
//!   raises an alarm until it has `scaledBy: nobody`.
//! - A canary Deployment behind the same Service gets traffic but is never scaled, so a drain leaves its pods running.
//! - When a forbidden cluster is permitted again, the owner's KEDA pause returns. A Deployment's original pods do not,
//!   and a warning says so.

mod ownership;
mod setup;
mod steps;

use ownership::Ownership;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use steps::{Change, Step};
use tidegate_kubernetes::{Fence, Pause, Scalable, ScalableKind, Targets, Write, WriteError, problems};
use tidegate_proto::v1::{Scaler, ScalingRules, WorkloadProblem};

/// Undone writes within this time add up to a conflict. Argo CD syncs every 3 minutes by default, Flux often every 10.
const UNDO_WINDOW: Duration = Duration::from_mins(15);
/// The undone writes to a Deployment that are a conflict. Each of them may stop pods.
const WORKLOAD_UNDOS: usize = 2;
/// The same for an autoscaler. Every upgrade of its chart resets its minimum, which by itself stops no pod.
const AUTOSCALER_UNDOS: usize = 6;
const CONFLICT_PAUSE: Duration = Duration::from_mins(10);
/// The time that the planner gets to take over a count that was lowered by hand, before that is a conflict.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);
/// The least time between two writes during a conflict. The other client may answer each of them at once.
const CONFLICT_WRITE_GAP: Duration = Duration::from_secs(1);
/// The longest wait for the watch to deliver the agent's own write.
const ECHO_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_UNAVAILABLE: Duration = Duration::from_secs(1);
const RETRY_REFUSED: Duration = Duration::from_secs(5);
/// For writes that the plan does not need. Denials fill audit logs.
const RETRY_OPTIONAL: Duration = Duration::from_secs(60);

/// The part of the desired state that concerns one workload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Goal {
    pub(crate) scaler: Scaler,
    pub(crate) replicas: Option<u32>,
    pub(crate) forbidden: bool,
    /// `replicas` comes from a volume order, which keeps the workload from running in two clusters.
    pub(crate) has_volumes: bool,
    pub(crate) rules: ScalingRules,
    pub(crate) fence: Fence,
    /// Without the leader the goal may be outdated, so nothing is lowered.
    pub(crate) leader_connected: bool,
}

impl Goal {
    /// Whether residency or fencing requires the change, whatever anyone else has set.
    fn enforces(&self, change: Change) -> bool {
        let starts_or_stops = change.step == Step::Set(0) || change.object.value == 0;
        self.forbidden || (self.has_volumes && starts_or_stops)
    }

    /// Whether the change is made despite the workload's pause annotation. Giving up a field changes no count.
    fn overrides_annotation(&self, change: Change) -> bool {
        let prevents_second_copy = self.rules.must_be_empty && change.step.lowers(change.object);
        self.enforces(change) || prevents_second_copy || matches!(change.step, Step::Disown | Step::Release)
    }

    /// Whether the plan can do without the step. Its failure is then only a warning.
    fn can_spare(&self, step: Step) -> bool {
        self.scaler == Scaler::Nobody || step == Step::Disown
    }
}

#[derive(Debug, Default)]
pub(crate) struct Decision {
    /// The caller must pass its result to [`Scaling::finish`].
    pub(crate) write: Option<Write>,
    pub(crate) problems: Vec<WorkloadProblem>,
    /// The floor that the owner's count sets, or 0.
    pub(crate) kept_replicas: u32,
    /// Someone else has set a count that the planner should take over.
    pub(crate) externally_scaled: bool,
}

#[derive(Debug)]
struct Attempt {
    step: Step,
    write: Write,
    /// See [`Goal::can_spare`].
    is_optional: bool,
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
    attempt: Attempt,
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
    in_flight: Option<Attempt>,
    written: BTreeMap<ScalableKind, Written>,
    last_write: Option<Instant>,
    failed: Option<Failed>,
    /// When writes were undone, within [`UNDO_WINDOW`].
    undos: BTreeMap<ScalableKind, Vec<Instant>>,
    conflict: Option<Conflict>,
    ownership: BTreeMap<ScalableKind, Ownership>,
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
        let settled = can_check_writes && self.check_writes(now, goal, targets);
        if settled {
            objects(targets).for_each(|object| self.ownership_of(object).observe(object));
        }
        self.expire_conflict(now, targets);
        let mut decision = Decision { problems: setup::problems(goal, targets), ..Decision::default() };
        decision.problems.extend(self.conflict.as_ref().map(|conflict| conflict.problem.clone()));
        let next = match goal.scaler {
            _ if goal.forbidden => steps::to_empty(goal, targets),
            Scaler::Nobody => steps::to_release(targets),
            Scaler::Tidegate | Scaler::Hpa | Scaler::Keda => self.scale(now, goal, targets, settled, &mut decision),
        };
        let is_retargeted = next.is_none();
        let Some(change) = next.or_else(|| steps::to_release_autoscaler(targets.retargeted.as_ref())) else {
            self.failed = None;
            return decision;
        };
        let is_paused = targets.deployment.as_ref().is_some_and(|workload| workload.is_scaling_paused);
        if is_paused && !goal.overrides_annotation(change) {
            return decision;
        }
        if self.yields(now, goal, change, &mut decision) {
            return decision;
        }
        let Change { object, step } = change;
        let is_optional = is_retargeted || goal.can_spare(step);
        if object.fence > goal.fence {
            decision.problems.extend((!is_optional).then(|| problems::stale_term(object)));
            return decision;
        }
        decision.problems.extend(self.failed.as_ref().and_then(Failed::problem));
        let waiting = self.failed.as_ref().is_some_and(|failed| failed.delays(now, object, step));
        let is_safe = goal.leader_connected || !(is_optional || step.lowers(object));
        if settled && may_start && !waiting && is_safe {
            let original = if is_retargeted { object.original() } else { self.ownership_of(object).original };
            let write = Write { object: object.clone(), setting: step.setting(), original, fence: goal.fence };
            self.in_flight = Some(Attempt { step, write: write.clone(), is_optional });
            decision.write = Some(write);
        }
        decision
    }

    /// Records the result of the write in flight: the object's new version, or an error.
    pub(crate) fn finish(&mut self, now: Instant, result: Result<u64, WriteError>) {
        let Some(attempt) = self.in_flight.take() else { return };
        let version = match result {
            Ok(version) => version,
            Err(error) => {
                self.failed = Some(Failed { attempt, error, at: now });
                return;
            }
        };
        let object = attempt.write.object;
        // Disowning keeps the count, and it is the count that someone may undo.
        let step = if attempt.step == Step::Disown { Step::Set(object.value) } else { attempt.step };
        if let Step::Set(count) | Step::Raise(count) = step {
            self.ownership_of(&object).record_write(count);
        }
        if let Step::Raise(floor) = step {
            self.raised_to = Some(floor);
        }
        self.failed = None;
        self.last_write = Some(now);
        self.written.insert(object.kind, Written { step, uid: object.uid, version, at: now });
    }

    fn ownership_of(&mut self, object: &Scalable) -> &mut Ownership {
        self.ownership.entry(object.kind.clone()).or_default()
    }

    /// The next step towards the plan's count. Also reports the owner's counts in `decision`.
    fn scale<'a>(
        &mut self,
        now: Instant,
        goal: &Goal,
        targets: &'a Targets,
        settled: bool,
        decision: &mut Decision,
    ) -> Option<Change<'a>> {
        let deployment = targets.deployment.as_ref()?;
        let object = steps::scaled_object(goal, targets)?;
        let ownership = self.ownership_of(object);
        let kept = if goal.rules.keeps_original { ownership.original.unwrap_or(0) } else { 0 };
        decision.kept_replicas = kept;
        let wanted = goal.replicas?;
        let target = steps::target(goal, object, wanted, kept);
        if settled {
            ownership.compare(now, object, target);
            let is_surplus = object.value > target && ownership.is_external(object);
            decision.externally_scaled = goal.rules.yields && (is_surplus || ownership.lowered_by_hand.is_some());
        }
        let is_hpa = goal.scaler == Scaler::Hpa;
        // An HPA cannot go below 1 in any case.
        if target == kept && kept > u32::from(is_hpa) {
            decision.problems.push(problems::keeps_original(object, kept));
        }
        if object.kind.is_workload() && target < kept && object.has_agents_value() {
            decision.problems.push(problems::below_original(object, kept));
        }
        if goal.rules.keeps_original && object.has_agents_value() && object.recorded_original.is_none() {
            decision.problems.push(problems::original_unrecorded(object));
        }
        let has_competitor = goal.scaler == Scaler::Tidegate && targets.autoscaler.is_some();
        if has_competitor && target <= object.value {
            return None;
        }
        if self.raised_to != Some(target) {
            self.raised_to = None;
        }
        // Raise the Deployment once for each floor, and then leave it to the HPA. An HPA ignores a Deployment at 0,
        // so that one is always raised.
        let may_raise = deployment.controller.is_none() && (self.raised_to.is_none() || deployment.value == 0);
        // So does KEDA while a trigger fails, as one does whose queue or Prometheus was in the lost cloud.
        let wakes_keda = goal.scaler == Scaler::Keda
            && deployment.value == 0
            && object.pause == Pause::None
            && object.defeats_minimum.is_none();
        let raises = (is_hpa || wakes_keda) && may_raise && wanted > 0 && deployment.value < target;
        if is_hpa && settled {
            // Any count but 0 is the HPA's choice, or one that it will correct.
            let expected = if raises && deployment.value == 0 { target } else { deployment.value };
            self.ownership_of(deployment).compare(now, deployment, expected);
        }
        steps::to_scale(object, target, raises.then_some(deployment))
    }

    /// Whether `change` must wait, because of a pause or of a count that someone else has set.
    fn yields(&mut self, now: Instant, goal: &Goal, change: Change, decision: &mut Decision) -> bool {
        let Change { object, step } = change;
        let rules = goal.rules;
        let lowered_by_hand = if rules.yields { self.ownership_of(object).lowered_by_hand } else { None };
        if lowered_by_hand.is_some_and(|since| now >= since + TAKEOVER_WAIT) {
            decision.problems.push(problems::lowered_by_hand(object));
        }
        let in_conflict = self.conflict.is_some();
        let is_for_outage = rules.overrides_conflict && !rules.paused && step.raises(object);
        if goal.enforces(change) || is_for_outage {
            let is_contested = in_conflict || is_for_outage;
            return is_contested && self.last_write.is_some_and(|at| now < at + CONFLICT_WRITE_GAP);
        }
        let keeps_pods = step.lowers(object) && (decision.externally_scaled || (rules.paused && !goal.has_volumes));
        // An outage's write to an autoscaler is disowned like any other.
        (in_conflict && step != Step::Disown) || lowered_by_hand.is_some() || keeps_pods
    }

    /// Counts writes that were undone. Returns false while the watch has not yet delivered one of them.
    fn check_writes(&mut self, now: Instant, goal: &Goal, targets: &Targets) -> bool {
        let mut delivered = true;
        for object in objects(targets) {
            let Some(written) = self.written.remove(&object.kind).filter(|written| written.uid == object.uid) else {
                continue;
            };
            if object.version < written.version {
                if now < written.at + ECHO_TIMEOUT {
                    delivered = false;
                    self.written.insert(object.kind.clone(), written);
                }
            } else if written.step.is_satisfied_by(object) {
                self.written.insert(object.kind.clone(), written);
            } else if !(goal.rules.yields && object.is_set_by_hand()) {
                self.count_undo(now, object);
            }
        }
        delivered
    }

    fn count_undo(&mut self, now: Instant, object: &Scalable) {
        let undos = self.undos.entry(object.kind.clone()).or_default();
        undos.retain(|at| now < *at + UNDO_WINDOW);
        undos.push(now);
        let limit = if object.kind.is_workload() { WORKLOAD_UNDOS } else { AUTOSCALER_UNDOS };
        if undos.len() >= limit {
            let managers: Vec<String> = object.managers.iter().map(|manager| manager.name.clone()).collect();
            let problem = problems::conflict(object, &managers);
            self.conflict = Some(Conflict { kind: object.kind.clone(), managers, problem, since: now });
        }
    }

    /// Ends a conflict after its pause, or earlier once the other managers have given up the field. A Deployment whose
    /// field is given up falls to one replica, so the agent must not wait then.
    fn expire_conflict(&mut self, now: Instant, targets: &Targets) {
        let Some(conflict) = &self.conflict else { return };
        let had_managers = !conflict.managers.is_empty();
        // The agent's own write in an outage also displaces them, but they have not given up.
        let is_given_up = |object: &Scalable| object.managers.is_empty() && !object.has_agents_value();
        let released = objects(targets).any(|object| object.kind == conflict.kind && is_given_up(object));
        if now >= conflict.since + CONFLICT_PAUSE || (had_managers && released) {
            self.conflict = None;
        }
    }
}

impl Failed {
    fn problem(&self) -> Option<WorkloadProblem> {
        let object = &self.attempt.write.object;
        match &self.error {
            WriteError::Outdated | WriteError::Unavailable(_) => None,
            WriteError::Denied | WriteError::Refused(_) if self.attempt.is_optional => {
                Some(problems::not_released(object))
            }
            WriteError::Denied => Some(problems::write_denied(object)),
            WriteError::Refused(reason) => Some(problems::write_refused(object, reason)),
        }
    }

    /// Whether this failure is too recent to try `step` on `object`.
    fn delays(&self, now: Instant, object: &Scalable, step: Step) -> bool {
        let attempt = &self.attempt;
        let retry_refused = if attempt.is_optional { RETRY_OPTIONAL } else { RETRY_REFUSED };
        match self.error {
            WriteError::Outdated => object.version == attempt.write.object.version && now < self.at + RETRY_UNAVAILABLE,
            WriteError::Unavailable(_) => now < self.at + RETRY_UNAVAILABLE,
            WriteError::Denied | WriteError::Refused(_) => step == attempt.step && now < self.at + retry_refused,
        }
    }
}

#[cfg(test)]
mod tests;
