//! Tests the views on records that the real rules produce.

use super::*;
use crate::audit::job_holders;
use crate::evacuations::Sighting;
use crate::runs::changes::{dependent_cron_jobs, suspension_warnings};
use crate::runs::{BatchState, Snapshot};
use tidegate_api::WhatIf;
use tidegate_api::runs::RunState;
use tidegate_domain::{Batch, ClassIx, ClusterIx, DeploymentName, Mono, Name};
use tidegate_readiness::data::Outcome;
use tidegate_runs::{ClusterFacts, Concurrency, CronJob, Job, Rates, Report, step};

const FLEET: &str = include_str!("../../../tests/simulator/scenarios/fleets/kubernetes/fleet.yaml");
const SCHEDULED_MS: i64 = 60_000;
/// The index of the cheaper cluster, which gets the grant.
const CHEAP: usize = 0;
const OTHER: usize = 1;

struct Case {
    fleet: Fleet,
    record: Record,
    facts: Facts,
}

fn cluster(fleet: &Fleet, index: usize, price: u64) -> ClusterFacts {
    let name = fleet.kubernetes.clusters[index].name.to_string();
    let cron_job = CronJob { time_zone: Some("Etc/UTC".to_owned()), template_suspended: true, ..CronJob::default() };
    let job = Job {
        name: "monthly-1".to_owned(),
        uid: name.clone(),
        scheduled_ms: Some(SCHEDULED_MS),
        created_ms: SCHEDULED_MS,
        parallelism: 10,
        ..Job::default()
    };
    let report = Some(Report { cron_job: Some(cron_job), jobs: vec![job] });
    let rates = Rates { microdollars_per_pod_hour: Some(price), ..Rates::default() };
    ClusterFacts { name, permitted: true, healthy: true, rates, report, ..ClusterFacts::default() }
}

impl Case {
    /// Both clusters have created their Job, and the rules have seen them once.
    fn new(mut facts: Facts) -> Self {
        let documents = vec![("fleet.yaml".to_owned(), FLEET.to_owned())];
        let mut fleet = tidegate_config::load_documents(documents).unwrap().fleet;
        fleet.kubernetes.batches.push(Batch {
            name: Name::new("payroll-run").unwrap(),
            class: ClassIx::from(0_usize),
            cron_job: DeploymentName { namespace: "payroll".to_owned(), name: "monthly".to_owned() },
            clusters: vec![ClusterIx::from(CHEAP), ClusterIx::from(OTHER)],
            safe_to_run_twice: facts.safe_to_run_twice,
        });
        let adopted = step(None, &facts);
        facts.now_ms = SCHEDULED_MS;
        facts.clusters = vec![cluster(&fleet, CHEAP, 100), cluster(&fleet, OTHER, 200)];
        Self { fleet, record: step(Some(&adopted), &facts), facts }
    }

    fn running(safe_to_run_twice: bool) -> Self {
        let mut case = Self::new(Facts { safe_to_run_twice, ..Facts::default() });
        case.report(JobState::Running);
        case
    }

    fn report(&mut self, state: JobState) {
        self.facts.clusters[CHEAP].report.as_mut().unwrap().jobs[0].state = state;
        self.advance();
    }

    fn advance(&mut self) {
        self.record = step(Some(&self.record), &self.facts);
    }

    fn snapshot(&self) -> Snapshot {
        let record = self.record.clone();
        let state = BatchState { record, facts: self.facts.clone(), ..BatchState::default() };
        Snapshot::from([("payroll-run".to_owned(), state)])
    }

    fn sighting(&self, cluster: usize, snapshot: &Snapshot) -> Sighting {
        let holders = job_holders(&self.fleet, &self.fleet.kubernetes.batches[0], snapshot.get("payroll-run"));
        let id = format!("runs:payroll-run@{}", self.fleet.kubernetes.clusters[cluster].name);
        holders.into_iter().find(|holder| holder.identity.id == id).unwrap().sighting
    }

    fn drain_must_wait(&self, cluster: usize) -> bool {
        self.sighting(cluster, &self.snapshot()) != Sighting::Empty
    }

    fn lose(&self, cluster: usize) -> WhatIf {
        let region = self.fleet.kubernetes.clusters[cluster].region;
        let mut plan = WhatIf { lost: vec![self.fleet.regions[region.at()].name.to_string()], ..WhatIf::default() };
        add_to_preview(&self.fleet, &self.snapshot(), Mono(0), &mut plan);
        plan
    }
}

#[test]
fn run_shows_its_cluster_the_reason_and_only_known_estimates() {
    let mut case = Case::running(false);
    case.facts.now_ms += 3_600_000;
    let run = status(&case.fleet, &case.snapshot()).runs.remove(0);
    assert_eq!(run.state, RunState::Running);
    assert_eq!(run.cluster(), Some(case.facts.clusters[CHEAP].name.as_str()));
    assert!(run.grants[0].reason.contains("more expensive"), "{run:?}");
    assert_eq!(run.grants[0].cost_micros, Some(1_000));
    assert_eq!(run.grants[0].carbon_grams, None);
    assert!(intended_runs(&case.snapshot()).is_empty());
}

#[test]
fn observed_run_has_an_intended_cluster_and_no_grant() {
    let case = Case::new(Facts { observing: true, ..Facts::default() });
    let run = intended_runs(&case.snapshot()).remove(0);
    assert!(run.grants.is_empty());
    assert_eq!(run.intended.unwrap().cluster, case.facts.clusters[CHEAP].name);
}

#[test]
fn drain_waits_from_the_grant_until_the_job_ends() {
    let mut case = Case::new(Facts::default());
    assert!(case.drain_must_wait(CHEAP));
    case.report(JobState::Running);
    assert!(case.drain_must_wait(CHEAP));
    assert!(!case.drain_must_wait(OTHER), "an unstarted copy holds nothing");
    case.report(JobState::Succeeded);
    assert!(!case.drain_must_wait(CHEAP));
    assert!(matches!(case.sighting(CHEAP, &Snapshot::new()), Sighting::Silent(_)), "the record is unread");
}

#[test]
fn drain_waits_for_a_silent_cluster_even_after_its_run_has_moved() {
    let mut case = Case::running(true);
    case.facts.clusters[CHEAP].report = None;
    case.advance();
    assert!(case.drain_must_wait(CHEAP));
    assert_eq!(status(&case.fleet, &case.snapshot()).runs[0].state, RunState::Stalled);
    case.facts.clusters[CHEAP].down = true;
    case.facts.now_ms += 10_000;
    case.advance();
    assert!(case.drain_must_wait(CHEAP), "its first copy may still run");
    assert!(live_jobs(&case.record, &case.facts).iter().any(|job| job.evidence == JobEvidence::Abandoned));
}

#[test]
fn loss_needs_an_admin_only_for_an_interrupted_run_that_is_unsafe_to_repeat() {
    let safe = Case::running(true).lose(CHEAP);
    assert!(safe.gaps.is_empty() && safe.runs[0].contains("monthly-1 would start again"), "{safe:?}");
    let mut case = Case::running(false);
    assert!(case.lose(CHEAP).gaps[0].contains("attestation"));
    assert!(case.lose(OTHER).gaps.is_empty());
    case.report(JobState::Succeeded);
    assert!(case.lose(CHEAP).gaps.is_empty());
}

#[test]
fn loss_promises_no_rerun_of_a_suspended_job() {
    let mut case = Case::running(true);
    case.report(JobState::Suspended);
    assert!(case.lose(CHEAP).gaps[0].contains("attestation"));
}

#[test]
fn scheduled_run_without_a_second_copy_is_not_fixed_by_a_manual_job() {
    let mut case = Case::running(true);
    case.facts.clusters[OTHER].report.as_mut().unwrap().jobs.clear();
    let holder = case.fleet.kubernetes.clusters[CHEAP].region;
    let predicted = super::outlook::predictions(&case.fleet, &case.snapshot(), &|region| region == holder, Mono(0));
    let Outcome::Manual { fix, .. } = &predicted[0].outcome else { panic!("{predicted:?}") };
    assert!(fix.starts_with("deploy the CronJob"), "{fix}");
}

#[test]
fn loss_is_a_gap_if_the_remaining_cluster_is_drained_or_its_cron_job_is_refused() {
    let mut case = Case::running(true);
    case.report(JobState::Succeeded);
    case.facts.clusters[OTHER].drained = true;
    assert!(case.lose(CHEAP).gaps[0].contains("no remaining cluster"));
    case.facts.clusters[CHEAP].report.as_mut().unwrap().cron_job.as_mut().unwrap().time_zone = None;
    assert!(case.lose(OTHER).gaps[0].contains("time zone"));
}

#[test]
fn loss_is_a_gap_if_a_leftover_job_blocks_the_remaining_cluster() {
    let mut case = Case::running(true);
    case.report(JobState::Succeeded);
    case.facts.clusters[OTHER].room = Some(4);
    assert!(case.lose(CHEAP).runs[0].contains("4 of 10 pods"));
    let report = case.facts.clusters[OTHER].report.as_mut().unwrap();
    report.cron_job.as_mut().unwrap().concurrency = Concurrency::Forbid;
    report.jobs[0].state = JobState::Suspended;
    assert!(case.lose(CHEAP).gaps[0].contains("left suspended"));
}

#[test]
fn loss_is_a_gap_if_the_other_copy_cannot_start_or_the_lost_cluster_starts_its_own() {
    let mut case = Case::running(true);
    case.facts.clusters[OTHER].report.as_mut().unwrap().jobs[0].state = JobState::Suspended;
    assert!(case.lose(CHEAP).gaps[0].contains("no other cluster"));

    let mut case = Case::running(false);
    case.facts.clusters[OTHER].report.as_mut().unwrap().cron_job = Some(CronJob::default());
    case.advance();
    assert!(case.lose(OTHER).gaps[0].contains("suspended template"));
}

#[test]
fn ungranted_job_that_was_never_seen_running_still_counts_for_residency() {
    let mut case = Case::running(false);
    assert!(newly_ungranted_jobs(&case.record, SCHEDULED_MS).is_empty());
    case.facts.clusters[OTHER].report.as_mut().unwrap().jobs[0].state = JobState::Succeeded;
    case.advance();
    assert_eq!(newly_ungranted_jobs(&case.record, SCHEDULED_MS)[0].cluster, case.facts.clusters[OTHER].name);
    assert!(newly_ungranted_jobs(&case.record, SCHEDULED_MS + NEWLY_FOUND_MS).is_empty());
}

#[test]
fn cron_job_depends_on_tidegate_while_a_template_is_suspended_or_unknown() {
    let count = |case: &Case| dependent_cron_jobs(&case.fleet, &case.fleet, &case.snapshot()).len();
    let mut case = Case::running(false);
    assert_eq!(count(&case), 2);
    for cluster in &mut case.facts.clusters {
        cluster.report.as_mut().unwrap().cron_job = Some(CronJob::default());
    }
    assert_eq!(count(&case), 0);
    case.facts.clusters[OTHER].report = None;
    assert_eq!(count(&case), 1);
    assert_eq!(dependent_cron_jobs(&case.fleet, &case.fleet, &Snapshot::new()).len(), 1);
}

#[test]
fn change_warns_of_the_job_of_a_silent_cluster() {
    let mut case = Case::running(false);
    case.facts.clusters[CHEAP].report = None;
    case.advance();
    let mut new = case.fleet.clone();
    new.kubernetes.batches[0].clusters = vec![ClusterIx::from(OTHER)];
    assert!(suspension_warnings(&case.fleet, &new, &case.snapshot())[0].contains("running Job monthly-1"));
}

#[test]
fn change_warns_of_the_jobs_that_it_suspends_or_abandons() {
    let case = Case::running(false);
    let warnings = |new: &Fleet| suspension_warnings(&case.fleet, new, &case.snapshot()).join("; ");
    let mut new = case.fleet.clone();
    new.kubernetes.batches[0].clusters = vec![ClusterIx::from(CHEAP)];
    assert_eq!(warnings(&new), "");
    new.kubernetes.batches[0].clusters = vec![ClusterIx::from(OTHER)];
    assert!(warnings(&new).contains("suspends the running Job monthly-1"));
    new.kubernetes.batches.clear();
    assert!(warnings(&new).contains("later Jobs of CronJob payroll/monthly stay suspended"));
}
