//! The changes that agents must make to Jobs.

use crate::facts::{ClusterFacts, Facts};
use crate::grant::is_too_late;
use crate::job::{Job, JobState};
use crate::record::{Grant, Record, Run};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    pub cluster: String,
    /// The Job's name.
    pub job: String,
    pub uid: String,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Start,
    /// Also withdraws a waiting Job, so that a delayed `Start` cannot follow.
    Suspend,
    Delete,
}

impl Action {
    /// Whether an agent may do this to a Job in `state` (rule 2).
    #[must_use]
    pub fn applies_to(self, state: JobState) -> bool {
        match self {
            Self::Start => state == JobState::Waiting,
            Self::Suspend => state.may_run(),
            Self::Delete => !state.has_started(),
        }
    }
}

/// The orders that follow from a stored record. Each is repeated until its effect is reported.
#[must_use]
pub fn orders(committed: &Record, facts: &Facts) -> Vec<Order> {
    let mut orders = Vec::new();
    if facts.observing || committed.observing || committed.incarnation != facts.incarnation {
        return orders;
    }
    for cluster in &facts.clusters {
        for job in cluster.jobs().iter().filter(|job| job.queue.is_none()) {
            let action = committed.run_of(job).and_then(|run| action(run, cluster, job, facts));
            if let Some(action) = action.filter(|action| action.applies_to(job.state)) {
                orders.push(Order {
                    cluster: cluster.name.clone(),
                    job: job.name.clone(),
                    uid: job.uid.clone(),
                    action,
                });
            }
        }
    }
    orders
}

fn action(run: &Run, cluster: &ClusterFacts, job: &Job, facts: &Facts) -> Option<Action> {
    if run.has_finished() && !job.state.has_started() {
        return (!run.is_name_reused_by(job)).then_some(Action::Delete);
    }
    if run.state.has_ended() && job.state == JobState::Withdrawn {
        return Some(Action::Delete);
    }
    let grant = run.grant_of(&cluster.name, job)?;
    let is_unstarted = grant.job == JobState::Waiting;
    let preempts = |other: &Grant| other.is_in_force() && other.job.has_started();
    if grant.revoked || !cluster.permitted || (is_unstarted && run.grants.iter().any(preempts)) {
        return Some(Action::Suspend);
    }
    let is_held = run.uncertain || cluster.denied_by_policy || is_too_late(run, grant, facts);
    (is_unstarted && !is_held).then_some(Action::Start)
}
