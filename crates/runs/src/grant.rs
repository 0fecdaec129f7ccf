//! Decides one run's state, and whether it gets a grant.

use crate::choice::{Choice, Rejection, choose_among};
use crate::facts::{ClusterFacts, Facts};
use crate::job::{Job, JobState, RunId};
use crate::record::{Cause, Grant, Hold, Run, RunState, Wait};

/// How long a scheduled run waits for a better cluster's copy.
pub(crate) const COPY_WAIT_MS: i64 = 5_000;
/// A manual run often has only one copy, and then waits all of this.
const MANUAL_COPY_WAIT_MS: i64 = 1_500;
/// How long any run waits for the copy of a cluster where more of its pods fit. It ends before the run is late.
pub(crate) const ROOM_WAIT_MS: i64 = 45_000;

/// The limits that the rest of the batch puts on a run.
pub(crate) struct Limits {
    pub(crate) mark_ms: i64,
    pub(crate) bad_input: bool,
    /// A silent cluster may start its copy without a grant.
    pub(crate) unchecked_cluster: bool,
    /// Another run is active under `Forbid`.
    pub(crate) other_run: bool,
    /// An earlier scheduled run waits for a better copy.
    pub(crate) earlier_run_waits: bool,
}

pub(crate) fn advance(run: &mut Run, facts: &Facts, limits: &Limits) -> RunState {
    let Some(holder) = run.holder() else { return grant_unheld(run, facts, limits) };
    let state = holder_state(run, holder, facts);
    let may_rerun = facts.safe_to_run_twice && run.may_rerun() && !facts.observing && !limits.other_run;
    if state == RunState::Held(Hold::ClusterDown)
        && may_rerun
        && let Some(grant) = best_grant(run, facts, Cause::Rerun)
    {
        run.grants.iter_mut().for_each(|old| old.revoke(facts.now_ms));
        run.grants.push(grant);
        return RunState::Starting;
    }
    state
}

fn holder_state(run: &Run, holder: &Grant, facts: &Facts) -> RunState {
    let cluster = facts.cluster(&holder.choice.cluster);
    let reports = cluster.is_some_and(|cluster| cluster.report.is_some());
    let is_missing = reports && cluster.and_then(|cluster| cluster.job(&holder.uid)).is_none();
    let is_reported_running = facts.jobs().any(|job| job.is_copy_of(&run.id) && job.state == JobState::Running);
    // A silent cluster may have started the Job in time, unless it has reported otherwise.
    let is_state_known = if reports { !is_missing } else { run.state == RunState::Held(Hold::PastDeadline) };
    let has_missed_deadline = is_state_known && !run.uncertain && is_too_late(run, holder, facts);
    match holder.job {
        JobState::Succeeded => RunState::Succeeded,
        JobState::Failed => RunState::Failed,
        _ if holder.ended_ms.is_some() && run.copies.is_empty() => RunState::Deleted,
        JobState::Suspended if holder.cause == Cause::Edited => RunState::Held(Hold::Edited),
        JobState::Suspended => RunState::Held(Hold::Suspended),
        JobState::Waiting if has_missed_deadline => RunState::Held(Hold::PastDeadline),
        _ if cluster.is_some_and(|cluster| cluster.down) && !is_reported_running => RunState::Held(Hold::ClusterDown),
        _ if is_missing || holder.ended_ms.is_some() => RunState::Held(Hold::JobMissing),
        JobState::Running if reports && holder.stall_ms(facts.now_ms).is_some() => RunState::Held(Hold::Stalled),
        JobState::Running => RunState::Running,
        _ if run.uncertain => RunState::Held(Hold::Skipped),
        _ => RunState::Starting,
    }
}

/// The last time at which `startingDeadlineSeconds` lets a run start.
fn deadline_ms(run: &Run, facts: &Facts) -> Option<i64> {
    let RunId::Scheduled(at_ms) = run.id else { return None };
    let limit_ms = facts.permitted_cron_jobs().filter_map(|cron_job| cron_job.starting_deadline_ms).min()?;
    Some(at_ms.saturating_add(limit_ms))
}

fn is_past_deadline(run: &Run, facts: &Facts) -> bool {
    deadline_ms(run, facts).is_some_and(|last_ms| facts.now_ms > last_ms)
}

/// Whether the deadline forbids starting the Job of `grant` now (rule 11).
pub(crate) fn is_too_late(run: &Run, grant: &Grant, facts: &Facts) -> bool {
    matches!(grant.cause, Cause::First | Cause::NeverStarted) && is_past_deadline(run, facts)
}

fn grant_unheld(run: &mut Run, facts: &Facts, limits: &Limits) -> RunState {
    if let Some(state) = blocker(run, facts, limits) {
        return state;
    }
    let cause = match &run.attestation {
        Some(attestation) => Cause::Attested(attestation.clone()),
        None if run.grants.is_empty() => Cause::First,
        None => Cause::NeverStarted,
    };
    let Some(mut grant) = best_grant(run, facts, cause) else { return RunState::Waiting(Wait::NoCandidate) };
    if grant.cause == Cause::First && (limits.earlier_run_waits || expects_better_copy(run, facts, &grant)) {
        return RunState::Waiting(Wait::BetterCopy);
    }
    // The best cluster does not wait for the others' copies, but it was compared with those clusters too.
    if grant.cause == Cause::First
        && let Some(best) = choose_expected(run, facts)
        && best.cluster == grant.choice.cluster
    {
        grant.choice = best;
    }
    run.attestation = None;
    run.grants.push(grant);
    RunState::Starting
}

/// The state of a run that has no holder, and must not get one now.
fn blocker(run: &Run, facts: &Facts, limits: &Limits) -> Option<RunState> {
    let scheduled_ms = match run.id {
        RunId::Scheduled(at_ms) => Some(at_ms),
        RunId::Manual(_) => None,
    };
    let is_behind_mark = run.grants.is_empty() && scheduled_ms.is_some_and(|at_ms| at_ms <= limits.mark_ms);
    let is_attested = run.attestation.is_some();

    Some(if run.grants.iter().any(|grant| grant.job == JobState::Succeeded) {
        RunState::Succeeded
    } else if run.copies.is_empty() {
        RunState::Deleted
    } else if facts.observing {
        RunState::Waiting(Wait::Observing)
    } else if (run.uncertain || is_behind_mark) && !is_attested {
        RunState::Held(Hold::Skipped)
    } else if is_past_deadline(run, facts) && !is_attested {
        RunState::Held(Hold::PastDeadline)
    } else if scheduled_ms.is_some_and(|at_ms| at_ms > facts.now_ms) {
        RunState::Waiting(Wait::Clock)
    } else if limits.bad_input {
        RunState::Waiting(Wait::BadInput)
    } else if limits.unchecked_cluster && !is_attested {
        RunState::Held(Hold::UncheckedCluster)
    } else if limits.other_run {
        RunState::Waiting(Wait::OtherRun)
    } else {
        return None;
    })
}

fn unused_copy<'a>(run: &Run, cluster: &'a ClusterFacts) -> Option<&'a Job> {
    let mut waiting = cluster.copies(&run.id).filter(|job| job.state == JobState::Waiting && job.queue.is_none());
    waiting.find(|job| run.grant_of(&cluster.name, job).is_none())
}

/// The best cluster that has an unused copy of `run`.
#[must_use]
pub fn choose_copy(run: &Run, facts: &Facts) -> Option<Choice> {
    choose_among(&facts.clusters, run.parallelism, |cluster| unused_copy(run, cluster).is_some())
}

fn best_grant(run: &Run, facts: &Facts, cause: Cause) -> Option<Grant> {
    let choice = choose_copy(run, facts)?;
    let job = unused_copy(run, facts.cluster(&choice.cluster)?)?;
    Some(Grant::new(choice, job, cause, facts.now_ms))
}

fn expects_better_copy(run: &Run, facts: &Facts, grant: &Grant) -> bool {
    // While no server ran, an operator may have started the copy of any cluster, so all get time to reconnect.
    if facts.just_started && facts.clusters.iter().any(|cluster| cluster.permitted && cluster.report.is_none()) {
        return true;
    }
    if deadline_ms(run, facts).is_some_and(|last_ms| last_ms <= facts.now_ms + COPY_WAIT_MS) {
        return false;
    }
    let Some(best) = choose_expected(run, facts) else { return false };
    let Some(loser) = best.rejected.iter().find(|loser| loser.cluster == grant.choice.cluster) else { return false };
    let wait_ms = match run.id {
        _ if loser.why == Rejection::LessRoom => ROOM_WAIT_MS,
        RunId::Manual(_) => MANUAL_COPY_WAIT_MS,
        RunId::Scheduled(_) => COPY_WAIT_MS,
    };
    facts.now_ms < run.seen_ms + wait_ms
}

/// The best cluster that has a copy of `run`, or may get one.
fn choose_expected(run: &Run, facts: &Facts) -> Option<Choice> {
    let is_manual = matches!(run.id, RunId::Manual(_));
    let may_get_copy = |cluster: &ClusterFacts| cluster.cron_job().is_some_and(|spec| is_manual || !spec.suspended);
    choose_among(&facts.clusters, run.parallelism, may_get_copy)
}
