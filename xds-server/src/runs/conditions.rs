//! The problems of batches, as conditions and metrics.

use super::{BatchState, Runs};
use crate::runtime::{clock, lock};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::Model;
use tidegate_domain::Batch;
use tidegate_process::metrics::Registry;
use tidegate_runs::{Facts, Hold, Problem, ProblemKind};

/// How long a CronJob may be unseen before it pages. A hand-over adds the Placement before the agents get access.
const UNSEEN_AFTER_MS: i64 = 15 * 60_000;
/// The name and help of the gauge that counts each kind.
const GAUGES: [(Kind, &str, &str); 6] = [
    (Kind::RunLate, "late", "Runs that should have started."),
    (Kind::RunSkipped, "skipped", "Runs that Tidegate will not start by itself."),
    (Kind::RunStranded, "stranded", "Runs that move only on an admin's attestation."),
    (Kind::RunUngranted, "ungranted", "Runs that started without a grant."),
    (Kind::RunFailed, "failed", "Runs that recently failed or were deleted unfinished."),
    (Kind::CronJobUnusable, "unusable", "Problems with CronJobs, their records or the agents' access to them."),
];

impl Runs {
    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let snapshot = self.snapshot();
        let mut all = Vec::new();
        for batch in &model.fleet.kubernetes.batches {
            let Some(state) = snapshot.get(batch.name.as_str()) else { continue };
            let mut found = unrecorded_conditions(batch, state);
            let is_raised = |problem: &&Problem| problem.pages || !state.facts.observing;
            for problem in state.problems.iter().filter(is_raised) {
                let message = problem.message(&batch.cron_job.to_string());
                found.push(Condition::failed(kind(&problem.kind), message).with_fix(problem.fix(batch.name.as_str())));
            }
            found.extend(self.agent_conditions(model, batch, state));
            all.extend(found.into_iter().map(|condition| condition.about("batch", &batch.name)));
        }
        if all.is_empty() && !snapshot.is_empty() {
            all.push(Condition::ok(Kind::RunLate, "no run needs attention"));
        }
        all
    }

    fn agent_conditions(&self, model: &Model, batch: &Batch, state: &BatchState) -> Vec<Condition> {
        let reports = lock(&self.shared.reports);
        // Agents need a moment to learn of a new batch.
        let is_new = state.facts.now_ms <= state.record.horizon_ms;
        let mut found = Vec::new();
        for (index, cluster) in model.fleet.kubernetes.clusters.iter().enumerate() {
            let Some(agent) = reports.fresh(&cluster.name, clock::mono()) else { continue };
            let is_listed = batch.clusters.iter().any(|listed| listed.at() == index);
            let error = match agent.cron_job(&batch.cron_job) {
                Some(report) if !report.write_error.is_empty() => report.write_error.as_str(),
                Some(report) if state.facts.observing && report.is_current => continue,
                Some(report) if is_listed && !report.access_error.is_empty() => report.access_error.as_str(),
                None if is_listed && !is_new => "the agent does not report it; if that lasts, upgrade the agent",
                _ => continue,
            };
            let message = format!("CronJob {} in cluster {}: {error}", batch.cron_job, cluster.name);
            found.push(Condition::failed(Kind::CronJobUnusable, message));
        }
        found
    }

    /// The metrics in Prometheus text format.
    pub(crate) fn page(&self, model: Option<&Model>) -> String {
        let conditions = model.map(|model| self.conditions(model)).unwrap_or_default();
        metrics(&conditions).unwrap_or_else(|error| format!("# runs: {error}\n"))
    }
}

fn kind(problem: &ProblemKind) -> Kind {
    match problem {
        ProblemKind::Input(_) => Kind::CronJobUnusable,
        ProblemKind::Late(_) | ProblemKind::NotStarted | ProblemKind::TooManyRuns | ProblemKind::Blocked => {
            Kind::RunLate
        }
        ProblemKind::Held(Hold::Skipped | Hold::PastDeadline | Hold::UncheckedCluster) | ProblemKind::NameReused => {
            Kind::RunSkipped
        }
        ProblemKind::Held(_) | ProblemKind::Silent => Kind::RunStranded,
        ProblemKind::Ungranted | ProblemKind::LeftoverPods => Kind::RunUngranted,
        ProblemKind::Failed | ProblemKind::Deleted => Kind::RunFailed,
    }
}

/// The problems that the record cannot show, because nobody can write it or no agent sees the Jobs.
fn unrecorded_conditions(batch: &Batch, state: &BatchState) -> Vec<Condition> {
    let cron_job = &batch.cron_job;
    let mut found = Vec::new();
    if let Some(error) = &state.store_error {
        let message = format!("no run of CronJob {cron_job} can be granted: {error}");
        let fix = "Check the leader and the store with `tidegate status`.";
        found.push(Condition::failed(Kind::CronJobUnusable, message).with_fix(fix));
    }
    if state.unseen_since_ms.is_some_and(|since_ms| state.facts.now_ms - since_ms >= UNSEEN_AFTER_MS) {
        let message =
            format!("no permitted cluster reports CronJob {cron_job} as active, so a run may be late unnoticed");
        let fix = "Check that it exists without `spec.suspend`, and that the agents are connected and may list it.";
        found.push(Condition::failed(Kind::RunLate, message).with_fix(fix));
    }
    found
}

/// The next value of [`BatchState::unseen_since_ms`].
pub(super) fn unseen_since(previous: Option<&BatchState>, facts: &Facts) -> Option<i64> {
    let permitted = facts.clusters.iter().filter(|cluster| cluster.permitted);
    let all_report = permitted.clone().all(|cluster| cluster.report.is_some());
    let mut cron_jobs = permitted.filter_map(|cluster| cluster.report.as_ref()?.cron_job.as_ref());
    // A CronJob that is suspended everywhere was paused on purpose. Otherwise a silent cluster may have the only runs.
    let is_seen = cron_jobs.any(|cron_job| !cron_job.suspended || all_report);
    if is_seen || facts.observing {
        return None;
    }
    Some(previous.and_then(|state| state.unseen_since_ms).unwrap_or(facts.now_ms))
}

fn metrics(conditions: &[Condition]) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate_runs")?;
    for (kind, name, help) in GAUGES {
        let active = conditions.iter().filter(|condition| condition.kind == kind && condition.is_active());
        registry.gauge_of(name, help, active.count())?;
    }
    registry.page()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_runs::{ClusterFacts, CronJob, Report};

    #[test]
    fn suspended_cron_job_counts_as_seen_only_while_every_cluster_reports() {
        let cron_job = Some(CronJob { suspended: true, ..CronJob::default() });
        let report = Some(Report { cron_job, jobs: Vec::new() });
        let cluster = ClusterFacts { permitted: true, report, ..ClusterFacts::default() };
        let mut facts = Facts { now_ms: 9, clusters: vec![cluster; 2], ..Facts::default() };
        assert_eq!(unseen_since(None, &facts), None);
        facts.clusters[0].report = None;
        assert_eq!(unseen_since(None, &facts), Some(9));
    }

    #[test]
    fn cron_job_is_unseen_until_a_permitted_cluster_reports_it() {
        let report = Some(Report { cron_job: Some(CronJob::default()), jobs: Vec::new() });
        let clusters = vec![ClusterFacts { report, ..ClusterFacts::default() }];
        let mut facts = Facts { now_ms: 9, clusters, ..Facts::default() };
        let previous = BatchState { unseen_since_ms: Some(1), ..BatchState::default() };
        assert_eq!(unseen_since(None, &facts), Some(9));
        assert_eq!(unseen_since(Some(&previous), &facts), Some(1));
        assert_eq!(unseen_since(Some(&previous), &Facts { observing: true, ..facts.clone() }), None);
        facts.clusters[0].permitted = true;
        assert_eq!(unseen_since(Some(&previous), &facts), None);
    }
}
