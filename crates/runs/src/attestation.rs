//! Lets an admin start a run that Tidegate cannot prove safe to start.

use crate::choice::exclusion;
use crate::facts::{ClusterFacts, Facts};
use crate::job::JobState;
use crate::record::{Attestation, Cause, Grant, Record, RunState};
use crate::step::step;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttestError {
    #[error("there is no run `{0}`; `tidegate runs` lists them")]
    UnknownRun(String),
    #[error("Tidegate starts no run in observe mode; change the mode, or start the Job by hand")]
    Observing,
    #[error("the run has ended; to repeat it, create a Job with a new name from the CronJob")]
    Ended,
    #[error("the run is not waiting for an attestation; `tidegate runs` shows its state")]
    NotNeeded,
    #[error("cluster {0} reports that the Job is running or still has pods; let it finish, or suspend it and wait")]
    StillRunning(String),
    #[error("cluster {0} last reported pods of the deleted Job; end them, and check that its agent is connected")]
    PodsRemain(String),
    #[error(
        "no permitted cluster has an unstarted, unedited Job of this run; delete its Jobs, and create one with a new name from the CronJob"
    )]
    NoCopy,
}

/// The record with the run's grants revoked. Once it is stored, the next step grants the run again.
pub fn attest(record: &Record, facts: &Facts, run_name: &str, attestation: Attestation) -> Result<Record, AttestError> {
    if facts.observing {
        return Err(AttestError::Observing);
    }
    // The run may have finished since the last step.
    let mut record = step(Some(record), facts);
    let run = record.runs.iter_mut().rfind(|run| run.name == run_name);
    let run = run.ok_or_else(|| AttestError::UnknownRun(run_name.to_owned()))?;
    if run.state.has_ended() {
        return Err(AttestError::Ended);
    }
    let runs_it = |cluster: &&ClusterFacts| cluster.copies(&run.id).any(|job| job.state == JobState::Running);
    if let Some(cluster) = facts.clusters.iter().find(runs_it) {
        return Err(AttestError::StillRunning(cluster.name.clone()));
    }
    if let Some(cluster) = run.leftover_pods.first() {
        return Err(AttestError::PodsRemain(cluster.clone()));
    }
    let is_silent = run.holder().is_some_and(|grant| grant.silent_since_ms.is_some());
    if !is_silent && !matches!(run.state, RunState::Held(_)) {
        return Err(AttestError::NotNeeded);
    }
    let may_have_copy = |cluster: &ClusterFacts| {
        cluster.report.is_none() || cluster.copies(&run.id).any(|job| job.state == JobState::Waiting)
    };
    if !facts.clusters.iter().filter(|cluster| cluster.permitted).any(may_have_copy) {
        return Err(AttestError::NoCopy);
    }

    run.uncertain = false;
    for grant in &mut run.grants {
        if can_still_start(grant, facts) {
            grant.cause = Cause::Attested(attestation.clone());
        } else {
            grant.revoke(facts.now_ms);
        }
    }
    run.attestation = run.holder().is_none().then_some(attestation);
    Ok(record)
}

/// A restore can leave an unused grant. Revoking it would waste what may be the run's only copy.
fn can_still_start(grant: &Grant, facts: &Facts) -> bool {
    let is_candidate = facts.cluster(&grant.choice.cluster).is_some_and(|cluster| exclusion(cluster).is_none());
    is_candidate && grant.job == JobState::Waiting && grant.ended_ms.is_none()
}
