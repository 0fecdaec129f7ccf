//! Paces the dry runs of all workloads, and keeps their results for the reports.
//!
//! The agent makes a dry run for each scaled workload every 15 s, with the Cluster's `podsMax` as the count. If that is
//! refused, it finds the highest count that is accepted, so a rule that caps replicas fails only the losses that need
//! more. At most 16 workloads are rehearsed in a second, and none starts while a real write is in flight. No plan
//! depends on their results.
//!
//! RBAC cannot tell a dry run of a pod from a real request, so the chart refuses `rehearsePods` without
//! `admissionPolicy`.

use crate::Key;
use crate::desired::Desired;
use crate::reports::Snapshot;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidegate_kubernetes::{Client, Rehearsal, RehearsalResult, Scalable, Targets};
use tidegate_proto::v1::prerequisite_check::Outcome;
use tidegate_proto::v1::{DesiredWorkload, PrerequisiteCheck, Scaler, WorkloadReport};
use tokio::task::JoinSet;

const INTERVAL: Duration = Duration::from_secs(15);
/// The interval after a result that is not final. A webhook that restarts refuses writes for a few seconds.
const RECHECK: Duration = Duration::from_secs(10);
/// The interval after an object changed during its dry run.
const RETRY_OUTDATED: Duration = Duration::from_secs(1);
/// After this many such tries in a row, the last result is withdrawn. A webhook can refuse with the same status code.
const OUTDATED_RETRIES_MAX: u32 = 3;
/// Rehearsals start in batches, at least this far apart. With more workloads than fit, each is rehearsed less often.
const BATCH_GAP: Duration = Duration::from_millis(500);
const IN_FLIGHT_MAX: usize = 8;

/// The rehearsals of one workload.
#[derive(Debug)]
struct History {
    /// `None` while one is running.
    due: Option<Instant>,
    /// The last result as the API gave it.
    last: Option<RehearsalResult>,
    /// The same, without the failures that a second rehearsal has yet to confirm.
    reported: Option<RehearsalResult>,
    outdated_retries: u32,
}

impl History {
    fn new(now: Instant) -> Self {
        Self { due: Some(now), last: None, reported: None, outdated_retries: 0 }
    }

    fn record(&mut self, now: Instant, result: RehearsalResult) {
        if result.is_outdated && self.outdated_retries < OUTDATED_RETRIES_MAX {
            self.outdated_retries += 1;
            self.due = Some(now + RETRY_OUTDATED);
            return;
        }
        self.outdated_retries = 0;
        let before = self.last.replace(result.clone()).unwrap_or_default();
        let scale_up = confirmed(result.scale_up, Some(&before.scale_up));
        let pod_creation = result.pod_creation.map(|check| confirmed(check, before.pod_creation.as_ref()));
        let is_final = pod_creation.iter().chain([&scale_up]).all(|check| check.outcome() != Outcome::Unknown);
        self.due = Some(now + if is_final { INTERVAL } else { RECHECK });
        self.reported = Some(RehearsalResult { scale_up, pod_creation, ..result });
    }
}

/// A failure counts once it has been seen twice in a row. Until then the outcome is unknown.
fn confirmed(mut check: PrerequisiteCheck, before: Option<&PrerequisiteCheck>) -> PrerequisiteCheck {
    let failed_before = before.is_some_and(|before| before.outcome() == Outcome::Failed);
    if check.outcome() == Outcome::Failed && !failed_before {
        check.set_outcome(Outcome::Unknown);
    }
    check
}

#[derive(Debug)]
struct Finished {
    key: Key,
    result: RehearsalResult,
}

#[derive(Debug)]
pub(crate) struct Rehearsals {
    client: Client,
    rehearses_pods: bool,
    workloads: BTreeMap<Key, History>,
    running: JoinSet<Finished>,
    next_batch: Instant,
}

impl Rehearsals {
    pub(crate) fn new(client: Client, rehearses_pods: bool) -> Self {
        Self { client, rehearses_pods, workloads: BTreeMap::new(), running: JoinSet::new(), next_batch: Instant::now() }
    }

    /// Takes in the results of the rehearsals that have finished. It never waits.
    pub(crate) fn collect(&mut self) {
        while let Some(joined) = self.running.try_join_next() {
            // After a panic, the workload's last result grows stale, and servers report it as unverified.
            let Ok(Finished { key, result }) = joined else { continue };
            let Some(history) = self.workloads.get_mut(&key) else { continue };
            let known = history.reported.as_ref().map(findings).unwrap_or_default();
            history.record(Instant::now(), result);
            let found = history.reported.as_ref().map(findings).unwrap_or_default();
            for message in found.iter().filter(|message| !known.contains(message)) {
                tracing::warn!("{message}");
            }
        }
    }

    pub(crate) fn add_to(&self, key: &Key, report: &mut WorkloadReport) {
        let Some(prerequisites) = &mut report.prerequisites else { return };
        let Some(result) = self.workloads.get(key).and_then(|history| history.reported.clone()) else { return };
        prerequisites.scale_up = Some(result.scale_up);
        prerequisites.accepted_replicas = result.accepted_replicas;
        prerequisites.pod_creation = result.pod_creation;
    }

    /// Starts the rehearsals that have waited longest, and forgets the workloads that need none.
    pub(crate) fn start_due(&mut self, desired: &Desired, workloads: &[&DesiredWorkload], snapshot: &Snapshot) {
        let now = Instant::now();
        // A write must carry the leader's term. With a former leader's, the admission policy may refuse it.
        if now < self.next_batch || !desired.leader_connected() {
            return;
        }
        self.next_batch = now + BATCH_GAP;
        let rehearsed = workloads.iter().copied().filter(|spec| spec.rehearse_up_to > 0 && !spec.forbidden);
        let specs: BTreeMap<Key, &DesiredWorkload> =
            rehearsed.map(|spec| ((spec.namespace.clone(), spec.deployment.clone()), spec)).collect();
        self.workloads.retain(|key, _| specs.contains_key(key));
        for key in specs.keys() {
            self.workloads.entry(key.clone()).or_insert_with(|| History::new(now));
        }
        let mut waiting: Vec<_> =
            self.workloads.iter_mut().filter(|(_, history)| history.due.is_some_and(|due| due <= now)).collect();
        waiting.sort_by_key(|(_, history)| history.due);
        for (key, history) in waiting {
            if self.running.len() >= IN_FLIGHT_MAX {
                break;
            }
            let Some(spec) = specs.get(key) else { continue };
            let Some(observation) = snapshot.workloads.get(key) else { continue };
            let Some(objects) = written_objects(spec.scaler(), &observation.targets) else { continue };
            let rehearsal = Rehearsal {
                objects,
                replicas: spec.rehearse_up_to,
                accepted_before: history.last.as_ref().map_or(0, |last| last.accepted_replicas),
                fence: desired.fence(),
                pods_of: if self.rehearses_pods { observation.targets.deployment.clone() } else { None },
            };
            history.due = None;
            let client = self.client.clone();
            let key = key.clone();
            self.running.spawn(async move { Finished { key, result: client.rehearse(&rehearsal).await } });
        }
    }
}

/// The messages of the checks that did not pass.
fn findings(result: &RehearsalResult) -> Vec<String> {
    let checks = result.pod_creation.iter().chain([&result.scale_up]);
    checks.filter(|check| check.outcome() != Outcome::Passed).map(|check| check.message.clone()).collect()
}

/// The objects that a scale-up writes. `None` if there is none, or if one is missing or may be outdated.
fn written_objects(scaler: Scaler, targets: &Targets) -> Option<Vec<Scalable>> {
    if !targets.current {
        return None;
    }
    let deployment = targets.deployment.clone()?;
    match scaler {
        Scaler::Nobody => None,
        Scaler::Tidegate => Some(vec![deployment]),
        Scaler::Hpa if deployment.controller.is_none() => Some(vec![targets.autoscaler.clone()?, deployment]),
        Scaler::Hpa | Scaler::Keda => Some(vec![targets.autoscaler.clone()?]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(outcome: Outcome) -> RehearsalResult {
        let scale_up = PrerequisiteCheck { outcome: outcome.into(), ..PrerequisiteCheck::default() };
        RehearsalResult { scale_up, ..RehearsalResult::default() }
    }

    #[test]
    fn refusal_is_reported_as_a_failure_only_when_it_repeats() {
        let now = Instant::now();
        let mut history = History::new(now);
        for (found, reported, wait) in [
            (Outcome::Failed, Outcome::Unknown, RECHECK),
            (Outcome::Passed, Outcome::Passed, INTERVAL),
            (Outcome::Failed, Outcome::Unknown, RECHECK),
            (Outcome::Failed, Outcome::Failed, INTERVAL),
        ] {
            history.record(now, result(found));
            assert_eq!(history.reported.as_ref().unwrap().scale_up.outcome(), reported);
            assert_eq!(history.due, Some(now + wait));
        }
    }

    #[test]
    fn object_that_changed_during_its_dry_run_keeps_the_last_result_for_a_few_tries() {
        let now = Instant::now();
        let mut history = History::new(now);
        let outdated = RehearsalResult { is_outdated: true, ..result(Outcome::Unknown) };
        history.record(now, result(Outcome::Passed));
        for _ in 0..OUTDATED_RETRIES_MAX {
            history.record(now, outdated.clone());
            assert_eq!(history.reported.as_ref().unwrap().scale_up.outcome(), Outcome::Passed);
            assert_eq!(history.due, Some(now + RETRY_OUTDATED));
        }
        history.record(now, outdated);
        assert_eq!(history.reported.unwrap().scale_up.outcome(), Outcome::Unknown);
    }
}
