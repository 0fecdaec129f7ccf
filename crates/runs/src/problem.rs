//! Everything about a batch that needs an operator.

use crate::facts::Facts;
use crate::input::{self, InputError};
use crate::job::JobState;
use crate::record::{Cause, Hold, Record, Run, RunState, Wait};
use crate::step::is_full;

/// How long a run may wait, or its cluster be silent, before it pages.
pub const LATE_AFTER_MS: i64 = 60_000;
/// How long a run that ended badly pages. No action of an operator would end that page.
const NOTICE_MS: i64 = 15 * 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub cluster: Option<String>,
    /// The name of the run's Jobs.
    pub run: Option<String>,
    pub pages: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProblemKind {
    Input(InputError),
    Late(Wait),
    /// The agent has not acted on the grant.
    NotStarted,
    Held(Hold),
    /// The run's cluster does not report, but is not known to be down.
    Silent,
    Ungranted,
    /// A cluster has pods of a run that another cluster holds.
    LeftoverPods,
    Failed,
    Deleted,
    NameReused,
    TooManyRuns,
    /// Leftover Jobs keep the next run from appearing.
    Blocked,
}

#[must_use]
pub fn problems(committed: &Record, facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |kind: ProblemKind, cluster: Option<&str>, run: Option<&str>| {
        // Bad input pages through the run that it makes late. An observed CronJob starts its own Jobs, so there only a
        // Job that nobody starts is Tidegate's concern.
        let pages = match kind {
            ProblemKind::Input(_) => false,
            ProblemKind::Late(_) => true,
            _ => !facts.observing,
        };
        problems.push(Problem { kind, cluster: cluster.map(str::to_owned), run: run.map(str::to_owned), pages });
    };
    let bad_input = input::check(committed, facts);
    if !facts.just_started && input::is_blocked_everywhere(&bad_input, facts) {
        add(ProblemKind::Blocked, None, None);
    }
    for found in bad_input {
        add(ProblemKind::Input(found.error), Some(found.cluster), found.job);
    }
    if is_full(committed) {
        add(ProblemKind::TooManyRuns, None, None);
    }
    let unrecorded = facts.jobs().filter(|job| job.state == JobState::Waiting && committed.run_of(job).is_none());
    let oldest = unrecorded.min_by_key(|job| job.created_ms);
    if let Some(job) = oldest.filter(|job| job.created_ms <= facts.now_ms - LATE_AFTER_MS) {
        add(ProblemKind::Late(Wait::Unrecorded), None, Some(&job.name));
    }
    for run in &committed.runs {
        for cluster in &facts.clusters {
            if cluster.copies(&run.id).any(|job| job.state == JobState::Waiting && run.is_name_reused_by(job)) {
                add(ProblemKind::NameReused, Some(&cluster.name), Some(&run.name));
            }
        }
        if run.settled_ms().is_some_and(|settled_ms| facts.now_ms > settled_ms + NOTICE_MS) {
            continue;
        }
        if let Some(kind) = state_problem(run, facts.now_ms) {
            add(kind, run.holder().map(|grant| grant.choice.cluster.as_str()), Some(&run.name));
        }
        if let Some(holder) = run.holder() {
            for cluster in run.leftover_pods.iter().filter(|cluster| **cluster != holder.choice.cluster) {
                add(ProblemKind::LeftoverPods, Some(cluster), Some(&run.name));
            }
        }
        let mut running = run.grants.iter().filter(|grant| grant.is_in_force() && grant.job == JobState::Running);
        let second_running = running.nth(1);
        let ungranted = run.grants.iter().find(|grant| grant.cause == Cause::Ungranted);
        if let Some(grant) = ungranted.or(second_running) {
            add(ProblemKind::Ungranted, Some(&grant.choice.cluster), Some(&run.name));
        }
    }
    problems
}

fn state_problem(run: &Run, now_ms: i64) -> Option<ProblemKind> {
    let is_overdue = |since_ms: i64| now_ms >= since_ms + LATE_AFTER_MS;
    match run.state {
        RunState::Waiting(wait) => is_overdue(run.seen_ms).then_some(ProblemKind::Late(wait)),
        RunState::Starting => is_overdue(run.holder()?.granted_ms).then_some(ProblemKind::NotStarted),
        RunState::Running => is_overdue(run.holder()?.silent_since_ms?).then_some(ProblemKind::Silent),
        RunState::Held(hold) => Some(ProblemKind::Held(hold)),
        RunState::Succeeded => None,
        RunState::Failed => Some(ProblemKind::Failed),
        RunState::Deleted => {
            // A run that went so long without a grant has paged, and its deletion is the operator's answer.
            let was_dropped =
                run.grants.is_empty() && run.ended_ms.is_some_and(|ended_ms| ended_ms > run.seen_ms + LATE_AFTER_MS);
            (!was_dropped).then_some(ProblemKind::Deleted)
        }
    }
}

impl Problem {
    /// `cron_job` is `NAMESPACE/NAME`.
    #[must_use]
    pub fn message(&self, cron_job: &str) -> String {
        let job = self.run.as_ref().map(|run| format!("Job {run} of ")).unwrap_or_default();
        let cluster = self.cluster.as_ref().map(|cluster| format!(" in cluster {cluster}")).unwrap_or_default();
        let subject = format!("{job}CronJob {cron_job}{cluster}");
        match &self.kind {
            ProblemKind::Input(error) => format!("{subject} {error}"),
            ProblemKind::Late(wait) => format!("{subject} is late: {wait}"),
            ProblemKind::NotStarted => format!("{subject} has a grant, but is not reported started"),
            ProblemKind::Held(hold) => format!("{subject} is held: {hold}"),
            ProblemKind::Silent => format!("{subject} was running when its agent stopped reporting"),
            ProblemKind::Ungranted => format!("{subject} started without a grant"),
            ProblemKind::LeftoverPods => format!("{subject} still has pods, although the run has moved"),
            ProblemKind::Failed => format!("{subject} failed"),
            ProblemKind::Deleted => format!("{subject} was deleted before it was reported finished"),
            ProblemKind::NameReused => format!("{subject} has the name of a finished run, and will not start"),
            ProblemKind::TooManyRuns => format!("{subject} has too many open runs, so no new one starts"),
            ProblemKind::Blocked => format!("{subject} is blocked by a leftover Job in every usable cluster"),
        }
    }

    #[must_use]
    pub fn fix(&self, placement: &str) -> String {
        let fix = match &self.kind {
            ProblemKind::Input(error) => error.fix(),
            ProblemKind::Late(Wait::OtherRun) => {
                "Wait for the other run, or delete its Jobs and pods. Its cluster's agent must be connected."
            }
            ProblemKind::Late(Wait::BadInput) => "Correct the CronJob as `tidegate runs` says.",
            ProblemKind::Late(Wait::Unrecorded) => "Check that there is a leader, and that it can write to the store.",
            ProblemKind::Late(Wait::Clock) => "Synchronise the clocks of the servers and the clusters.",
            ProblemKind::Late(Wait::Observing) => "Unsuspend the Job by hand, in one cluster only.",
            ProblemKind::Late(Wait::NoCandidate | Wait::BetterCopy) => {
                "Restore a permitted cluster that has the Job, or end its drain."
            }
            ProblemKind::NotStarted => {
                "Check that the cluster's agent is connected and may patch Jobs, and that policy allows its country."
            }
            ProblemKind::Held(Hold::Stalled) => {
                "Remove the cause that the events of the Job and its pods name. To move the run, suspend the Job first."
            }
            ProblemKind::Held(Hold::Edited) => {
                "Make sure that it never ran. Then delete its Jobs, and create one with a new name from the CronJob."
            }
            ProblemKind::LeftoverPods => "Delete those pods, and check for work that was done twice.",
            ProblemKind::Held(_) | ProblemKind::Silent => return self.rerun_fix(placement),
            ProblemKind::Ungranted => "Check that only one cluster runs it, and that every template is suspended.",
            ProblemKind::Failed | ProblemKind::Deleted => {
                "Check how much work was done. To repeat it, create a Job with a new name from the CronJob."
            }
            ProblemKind::NameReused => "Delete the Job, and create it under a new name.",
            ProblemKind::TooManyRuns => "Delete the Jobs of the runs that are no longer needed.",
            ProblemKind::Blocked => "Delete the suspended Jobs that `tidegate runs` names.",
        };
        fix.to_owned()
    }

    fn rerun_fix(&self, placement: &str) -> String {
        let job = self.run.as_deref().unwrap_or("JOB");
        let flag = self.cluster.as_ref().map(|cluster| format!(" --stopped-in {cluster}")).unwrap_or_default();
        let command = format!("tidegate rerun {placement} {job}{flag} --reason WHY");
        format!("Make sure that no cluster runs it, then start it with `{command}`. To drop it, delete its Jobs.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_run_names_its_cause_and_the_flags_that_it_needs() {
        let kind = ProblemKind::Held(Hold::Suspended);
        let granted = Problem { kind, cluster: Some("eks".into()), run: Some("may".into()), pages: true };
        assert!(granted.message("pay/monthly").contains("residency"));
        assert!(granted.fix("pay").contains("rerun pay may --stopped-in eks"));
        let skipped = Problem { kind: ProblemKind::Held(Hold::Skipped), cluster: None, ..granted };
        assert!(!skipped.fix("pay").contains("--stopped-in"));
    }
}
