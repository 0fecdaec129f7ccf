//! Converts the records of runs to API types.

use super::UNREAD;
use crate::runs::Snapshot;
use std::cmp::Reverse;
use tidegate_api::runs::{self as api, BatchLine, RunGrant, RunLine};
use tidegate_domain::Fleet;
use tidegate_runs::{Cause, Choice, Grant, Hold, Run, RunId, RunState};

pub(crate) fn status(fleet: &Fleet, snapshot: &Snapshot) -> api::Runs {
    let mut batches = Vec::new();
    for batch in &fleet.kubernetes.batches {
        let mut line = BatchLine {
            name: batch.name.to_string(),
            cron_job: batch.cron_job.to_string(),
            safe_to_run_twice: batch.safe_to_run_twice,
            ..BatchLine::default()
        };
        if let Some(state) = snapshot.get(batch.name.as_str()) {
            line.mark_ms = Some(state.record.mark_ms).filter(|mark_ms| *mark_ms > 0);
            line.problems.extend(state.store_error.clone());
            for problem in &state.problems {
                line.problems.push(format!("{}. {}", problem.message(&line.cron_job), problem.fix(&line.name)));
            }
        } else {
            line.problems.push(UNREAD.to_owned());
        }
        batches.push(line);
    }
    let api_version = tidegate_api::VERSION.to_owned();
    api::Runs { api_version, mode: fleet.rules.mode.into(), batches, runs: all_runs(snapshot) }
}

/// The runs for which a cluster was chosen while observing.
pub(crate) fn intended_runs(snapshot: &Snapshot) -> Vec<RunLine> {
    let mut runs = all_runs(snapshot);
    runs.retain(|run| run.intended.is_some());
    runs
}

fn all_runs(snapshot: &Snapshot) -> Vec<RunLine> {
    let mut lines = Vec::new();
    for (batch, state) in snapshot {
        lines.extend(state.record.runs.iter().rev().map(|run| run_line(batch, run, state.facts.now_ms)));
    }
    lines.sort_by_key(|line| Reverse(line.seen_ms));
    lines
}

fn run_line(batch: &str, run: &Run, now_ms: i64) -> RunLine {
    let scheduled_ms = match run.id {
        RunId::Scheduled(at_ms) => Some(at_ms),
        RunId::Manual(_) => None,
    };
    let detail = match run.state {
        RunState::Waiting(wait) => Some(wait.to_string()),
        RunState::Held(hold) => Some(hold.to_string()),
        RunState::Starting | RunState::Running | RunState::Succeeded | RunState::Failed | RunState::Deleted => None,
    };
    let mut grants = Vec::from_iter(&run.grants);
    grants.sort_by_key(|grant| run.holder() == Some(*grant));
    RunLine {
        batch: batch.to_owned(),
        job: run.name.clone(),
        scheduled_ms,
        seen_ms: run.seen_ms,
        state: state_of(run),
        detail,
        grants: grants.into_iter().map(|grant| grant_line(grant, now_ms)).collect(),
        intended: run.would_choose.as_ref().map(|choice| choice_line(choice, run.seen_ms)),
    }
}

fn state_of(run: &Run) -> api::RunState {
    let is_silent = run.holder().is_some_and(|grant| grant.silent_since_ms.is_some());
    match run.state {
        RunState::Waiting(_) => api::RunState::Waiting,
        RunState::Starting | RunState::Running if is_silent => api::RunState::Stalled,
        RunState::Starting => api::RunState::Granted,
        RunState::Running => api::RunState::Running,
        RunState::Held(Hold::Skipped | Hold::PastDeadline | Hold::UncheckedCluster) => api::RunState::Skipped,
        RunState::Held(Hold::ClusterDown | Hold::JobMissing | Hold::Suspended | Hold::Stalled | Hold::Edited) => {
            api::RunState::Stalled
        }
        RunState::Succeeded => api::RunState::Succeeded,
        RunState::Failed => api::RunState::Failed,
        RunState::Deleted => api::RunState::Deleted,
    }
}

fn grant_line(grant: &Grant, now_ms: i64) -> RunGrant {
    let mut line = choice_line(&grant.choice, grant.granted_ms);
    match &grant.cause {
        Cause::First => {}
        Cause::Found | Cause::Ungranted | Cause::Edited => line.reason = grant.cause.to_string(),
        Cause::NeverStarted | Cause::Rerun | Cause::Attested(_) => {
            line.reason = format!("{}; {}", grant.cause, line.reason);
        }
    }
    let estimate = grant.estimate(now_ms);
    line.ended_ms = grant.ended_ms;
    line.cost_micros = estimate.microdollars.and_then(|micros| i64::try_from(micros).ok());
    line.carbon_grams = estimate.milligrams.map(|milligrams| milligrams.div_ceil(1_000));
    line
}

fn choice_line(choice: &Choice, granted_ms: i64) -> RunGrant {
    let others = Vec::from_iter(choice.rejected.iter().map(|other| format!("{}: {}", other.cluster, other.why)));
    let mut reason = choice.reason.to_string();
    if !others.is_empty() {
        reason = format!("{reason} ({})", others.join(", "));
    }
    let country = Some(choice.country.clone());
    RunGrant { cluster: choice.cluster.clone(), country, granted_ms, reason, ..RunGrant::default() }
}
