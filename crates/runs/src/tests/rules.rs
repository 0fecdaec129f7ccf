//! Tests of the rules for grants, one situation at a time.

use super::{DUE_MS, attestation, cluster, facts, job};
use crate::Action::{Delete, Start, Suspend};
use crate::grant::{COPY_WAIT_MS, ROOM_WAIT_MS};
use crate::record::STALLED_AFTER_MS;
use crate::step::{MAX_BYTES, MAX_ENDED_RUNS, MAX_OPEN_RUNS};
use crate::*;

/// A batch in three clusters, whose leader stores every step.
struct Batch {
    record: Record,
    facts: Facts,
}

impl Batch {
    fn adopted() -> Self {
        Self { record: step(None, &facts(3)), facts: Facts { now_ms: DUE_MS, ..facts(3) } }
    }

    fn due() -> Self {
        let mut batch = Self::adopted();
        batch.create("run", false);
        batch
    }

    fn running() -> Self {
        let mut batch = Self::due();
        batch.expect(&[("a", Start)]);
        batch.set(0, JobState::Running);
        batch.expect(&[]);
        batch
    }

    fn report(&mut self, cluster: usize) -> &mut Report {
        self.facts.clusters[cluster].report.as_mut().unwrap()
    }

    fn cron_job(&mut self, cluster: usize) -> &mut CronJob {
        self.report(cluster).cron_job.as_mut().unwrap()
    }

    fn create(&mut self, name: &str, is_manual: bool) {
        for report in self.facts.clusters.iter_mut().filter_map(|cluster| cluster.report.as_mut()) {
            report.jobs.push(job(name, self.facts.now_ms, is_manual));
        }
    }

    fn delete_jobs(&mut self) {
        (0..3).for_each(|cluster| self.report(cluster).jobs.clear());
    }

    fn set(&mut self, cluster: usize, state: JobState) {
        self.report(cluster).jobs[0].state = state;
    }

    fn lose(&mut self, cluster: usize) -> Option<Report> {
        self.facts.clusters[cluster].down = true;
        self.facts.clusters[cluster].report.take()
    }

    /// Takes a step, and checks its orders and that another step would write nothing.
    #[track_caller]
    fn expect(&mut self, expected: &[(&str, Action)]) {
        self.record = Record::decode(&step(Some(&self.record), &self.facts).encode()).unwrap();
        let orders = orders(&self.record, &self.facts);
        assert_eq!(orders.iter().map(|order| (order.cluster.as_str(), order.action)).collect::<Vec<_>>(), expected);
        assert_eq!(step(Some(&self.record), &self.facts), self.record);
    }

    fn finish(&mut self, name: &str, is_manual: bool) {
        self.create(name, is_manual);
        self.expect(&[("a", Start)]);
        self.set(0, JobState::Succeeded);
        self.expect(&[("b", Delete), ("c", Delete)]);
        self.delete_jobs();
        self.facts.now_ms += 60_000;
    }

    fn pages(&self) -> Vec<ProblemKind> {
        let problems = problems(&self.record, &self.facts);
        problems.into_iter().filter(|problem| problem.pages).map(|problem| problem.kind).collect()
    }

    fn attest(&mut self) -> Result<(), AttestError> {
        self.record = attest(&self.record, &self.facts, "run", attestation())?;
        Ok(())
    }
}

#[test]
fn finished_run_has_an_estimate_and_its_copies_are_deleted() {
    let mut batch = Batch::running();
    batch.facts.now_ms += 1_800_000;
    batch.set(0, JobState::Succeeded);
    batch.expect(&[("b", Delete), ("c", Delete)]);
    let estimate = batch.record.runs[0].grants[0].estimate(i64::MAX);
    assert_eq!(estimate, Estimate { microdollars: Some(5_000), milligrams: Some(2_500) });
    assert_eq!(batch.pages(), []);
}

#[test]
fn choice_puts_room_before_carbon_before_price() {
    let mut clusters = facts(2).clusters;
    let best = |clusters: &[ClusterFacts]| choose(clusters, 10).map(|best| (best.cluster, best.reason, best.pods));
    assert_eq!(best(&clusters), Some(("a".into(), Reason::Cheapest, 10)));
    clusters[0].over_carbon_ceiling = true;
    assert_eq!(best(&clusters), Some(("b".into(), Reason::UnderCarbonCeiling, 10)));
    clusters[0].room = Some(7);
    clusters[1].room = Some(6);
    assert_eq!(best(&clusters), Some(("a".into(), Reason::MostRoom, 7)));
}

#[test]
fn choice_says_why_the_cheapest_cluster_lost() {
    let why = |change: fn(&mut ClusterFacts)| {
        let mut clusters = facts(2).clusters;
        change(&mut clusters[0]);
        let choice = choose(&clusters, 10).unwrap();
        assert_eq!(choice.cluster, "b");
        choice.rejected[0].why
    };
    assert_eq!(why(|a| a.permitted = false), Rejection::Forbidden);
    assert_eq!(why(|a| a.denied_by_policy = true), Rejection::DeniedByPolicy);
    assert_eq!(why(|a| a.healthy = false), Rejection::Unhealthy);
    assert_eq!(why(|a| a.drained = true), Rejection::Drained);
    assert_eq!(why(|a| a.report = None), Rejection::Silent);
    assert_eq!(why(|a| a.rates = Rates::default()), Rejection::NoPrice);
}

#[test]
fn run_waits_briefly_for_a_better_copy_and_is_not_overtaken() {
    let mut batch = Batch::due();
    batch.report(0).jobs.clear();
    batch.facts.now_ms += 60_000;
    batch.create("next", false);
    batch.expect(&[]);
    batch.facts.now_ms += COPY_WAIT_MS;
    batch.expect(&[("a", Start), ("b", Start)]);
}

#[test]
fn drain_price_and_silence_move_no_run() {
    let mut batch = Batch::running();
    batch.facts.safe_to_run_twice = true;
    batch.facts.clusters[0].drained = true;
    batch.facts.clusters[0].rates.microdollars_per_pod_hour = Some(9_000);
    batch.expect(&[]);
    batch.facts.clusters[0].report = None;
    batch.expect(&[]);
    batch.facts.now_ms += LATE_AFTER_MS;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Silent]);
}

#[test]
fn safe_run_is_rerun_once_when_its_cluster_is_down_and_silent() {
    let mut batch = Batch::running();
    batch.facts.safe_to_run_twice = true;
    batch.facts.clusters[0].down = true;
    batch.expect(&[]);
    let report = batch.lose(0);
    batch.expect(&[("b", Start)]);
    batch.lose(1);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::ClusterDown)]);
    batch.facts.clusters[0].report = report;
    batch.expect(&[("a", Suspend)]);
}

#[test]
fn other_run_moves_only_on_an_attestation() {
    let mut batch = Batch::running();
    assert_eq!(batch.attest(), Err(AttestError::StillRunning("a".into())));
    batch.lose(0);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::ClusterDown)]);
    batch.attest().unwrap();
    batch.expect(&[("b", Start)]);
    assert_eq!(batch.record.runs[0].grants[1].cause, Cause::Attested(attestation()));
    assert_eq!(batch.attest(), Err(AttestError::NotNeeded));
    batch.set(1, JobState::Failed);
    assert_eq!(batch.attest(), Err(AttestError::Ended));
}

#[test]
fn suspended_job_that_blocks_its_cron_job_is_reported() {
    let mut batch = Batch::running();
    batch.cron_job(0).concurrency = Concurrency::Forbid;
    batch.set(0, JobState::Suspended);
    batch.attest().unwrap();
    batch.expect(&[("b", Start)]);
    batch.set(1, JobState::Succeeded);
    batch.expect(&[("c", Delete)]);
    assert_eq!(problems(&batch.record, &batch.facts)[0].kind, ProblemKind::Input(InputError::LeftoverJob));
    assert_eq!(batch.pages(), []);
    batch.facts.clusters[1].permitted = false;
    assert_eq!(batch.pages(), []);
    batch.lose(2);
    assert_eq!(batch.pages(), [ProblemKind::Blocked]);
    batch.report(0).jobs.clear();
    assert_eq!(batch.pages(), []);
}

#[test]
fn forbidden_node_stops_only_new_grants() {
    let mut batch = Batch::due();
    batch.facts.clusters[0].has_forbidden_node = true;
    batch.expect(&[("b", Start)]);
    assert_eq!(batch.record.runs[0].grants[0].choice.rejected[0].why, Rejection::ForbiddenNode);
    assert_eq!(problems(&batch.record, &batch.facts)[0].kind, ProblemKind::Input(InputError::ForbiddenNode));
    batch.set(1, JobState::Running);
    batch.facts.clusters[1].has_forbidden_node = true;
    batch.expect(&[]);
}

#[test]
fn server_that_has_just_started_waits_for_every_cluster() {
    let without_report = |silent: usize| {
        let mut batch = Batch::due();
        batch.facts.just_started = true;
        batch.facts.clusters[silent].report = None;
        batch
    };
    let mut started_by_hand = without_report(1);
    started_by_hand.expect(&[]);
    started_by_hand.facts.clusters[1] = cluster(1);
    started_by_hand.report(1).jobs.push(Job { state: JobState::Running, ..job("run", DUE_MS, false) });
    started_by_hand.expect(&[]);
    assert_eq!(started_by_hand.pages(), [ProblemKind::Ungranted]);
    let mut batch = without_report(0);
    batch.expect(&[]);
    batch.facts.just_started = false;
    batch.expect(&[("b", Start)]);
}

#[test]
fn run_that_cannot_be_stored_gets_no_order_and_pages() {
    let mut batch = Batch::due();
    assert_eq!(batch.pages(), []);
    batch.facts.now_ms += LATE_AFTER_MS;
    assert_eq!(orders(&batch.record, &batch.facts), []);
    assert_eq!(batch.pages(), [ProblemKind::Late(Wait::Unrecorded)]);
}

#[test]
fn restored_attestation_is_not_used_again() {
    let mut batch = Batch::running();
    batch.lose(0);
    batch.attest().unwrap();
    batch.facts.incarnation += 1;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Skipped)]);
}

#[test]
fn restored_grant_starts_only_on_an_attestation() {
    let mut batch = Batch::due();
    batch.expect(&[("a", Start)]);
    batch.facts.incarnation += 1;
    assert_eq!(orders(&batch.record, &batch.facts), []);
    batch.expect(&[]);
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

#[test]
fn run_from_before_adoption_pages_and_keeps_its_jobs() {
    let mut batch = Batch::due();
    batch.record = step(None, &batch.facts);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Skipped)]);
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

#[test]
fn missing_job_pages_and_only_a_withdrawn_one_is_replaced() {
    let mut batch = Batch::due();
    batch.expect(&[("a", Start)]);
    batch.set(0, JobState::Withdrawn);
    batch.expect(&[("b", Start)]);
    batch.report(1).jobs.clear();
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::JobMissing)]);
    batch.delete_jobs();
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Deleted]);
    batch.facts.now_ms += 3_600_000;
    assert_eq!(batch.pages(), []);
}

#[test]
fn narrowing_suspends_a_job_and_widening_does_not_resume_it() {
    let mut batch = Batch::running();
    batch.facts.clusters[0].permitted = false;
    batch.expect(&[("a", Suspend)]);
    batch.set(0, JobState::Suspended);
    batch.facts.clusters[0].permitted = true;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Suspended)]);
}

#[test]
fn unused_grant_waits_and_pages_while_policy_denies_its_cluster() {
    let mut batch = Batch::due();
    batch.expect(&[("a", Start)]);
    batch.facts.clusters[0].denied_by_policy = true;
    batch.facts.now_ms += LATE_AFTER_MS;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::NotStarted]);
    batch.facts.clusters[0].denied_by_policy = false;
    batch.expect(&[("a", Start)]);
}

#[test]
fn copy_started_by_hand_pages_and_blocks_or_withdraws_the_grant() {
    let mut batch = Batch::due();
    batch.set(2, JobState::Running);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Ungranted]);

    let mut batch = Batch::due();
    batch.expect(&[("a", Start)]);
    batch.set(2, JobState::Running);
    batch.expect(&[("a", Suspend)]);
}

#[test]
fn forbid_and_the_deadline_hold_across_clusters() {
    let mut batch = Batch::running();
    batch.cron_job(1).concurrency = Concurrency::Forbid;
    batch.cron_job(1).starting_deadline_ms = Some(10_000);
    batch.facts.clusters[0].report = None;
    batch.facts.now_ms += 60_000;
    batch.create("next", false);
    batch.expect(&[]);
    assert_eq!(batch.record.runs[1].state, RunState::Waiting(Wait::OtherRun));
    batch.facts.now_ms += 10_001;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::PastDeadline)]);
}

#[test]
fn fast_cluster_clock_pages_and_does_not_advance_the_mark() {
    let mut batch = Batch::adopted();
    batch.report(0).jobs.push(job("early", DUE_MS * 9, false));
    batch.expect(&[]);
    batch.facts.now_ms += LATE_AFTER_MS;
    assert_eq!(batch.pages(), [ProblemKind::Late(Wait::Clock)]);
    assert_eq!(batch.record.mark_ms, MAX_CLOCK_SKEW_MS);
}

#[test]
fn manual_run_leaves_the_mark_and_its_name_runs_once() {
    let mut batch = Batch::adopted();
    batch.finish("run", true);
    assert_eq!(batch.record.mark_ms, MAX_CLOCK_SKEW_MS);
    batch.report(1).jobs.push(job("run", DUE_MS + 60_000, true));
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::NameReused]);
}

#[test]
fn copy_of_a_forgotten_run_is_skipped() {
    for is_manual in [false, true] {
        let mut batch = Batch::adopted();
        (0..=MAX_ENDED_RUNS).for_each(|number| batch.finish(&format!("run-{number}"), is_manual));
        assert_eq!(batch.record.runs.len(), MAX_ENDED_RUNS);
        batch.report(0).jobs.push(job("run-0", DUE_MS, is_manual));
        batch.expect(&[]);
        assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Skipped)]);
    }
}

#[test]
fn too_many_open_runs_page_and_the_record_fits_the_store() {
    let mut batch = Batch::adopted();
    let more = (0..30).map(|number| ClusterFacts { name: format!("production-europe-{number}"), ..cluster(2) });
    batch.facts.clusters.extend(more);
    (0..=MAX_OPEN_RUNS).for_each(|number| batch.create(&format!("run-{number}"), true));
    batch.expect(&[("a", Start); MAX_OPEN_RUNS]);
    assert_eq!(batch.pages(), [ProblemKind::TooManyRuns]);
    assert!(batch.record.encode().len() <= MAX_BYTES);
}

#[test]
fn observing_records_the_choice_and_gives_no_orders() {
    let mut batch = Batch::due();
    batch.facts.observing = true;
    batch.expect(&[]);
    assert_eq!(batch.record.runs[0].would_choose.as_ref().unwrap().cluster, "a");
    assert_eq!(batch.attest(), Err(AttestError::Observing));
    batch.facts.clusters[1].permitted = false;
    for state in [JobState::Running, JobState::Succeeded] {
        batch.set(1, state);
        batch.expect(&[]);
        assert_eq!(batch.pages(), []);
    }
}

#[test]
fn bad_input_blocks_the_grant_and_names_the_object_and_the_fix() {
    let check = |change: fn(&mut CronJob), field: &str| {
        let mut batch = Batch::due();
        change(batch.cron_job(1));
        batch.expect(&[]);
        let problems = problems(&batch.record, &batch.facts);
        assert_eq!(problems.len(), 1);
        assert!(problems[0].message("hr/payroll").starts_with("CronJob hr/payroll in cluster b "));
        assert!(problems[0].fix("pay").contains(field), "{problems:?}");
        batch.facts.now_ms += LATE_AFTER_MS;
        assert_eq!(batch.pages(), [ProblemKind::Late(Wait::BadInput)]);
    };
    check(|spec| spec.schedule = "0 3 1 * *".into(), "spec.schedule");
    check(|spec| spec.time_zone = Some("Europe/Berlin".into()), "spec.timeZone");
    check(|spec| spec.time_zone = None, "spec.timeZone");
    check(|spec| spec.template_suspended = false, "jobTemplate.spec.suspend");
    check(|spec| spec.concurrency = Concurrency::Replace, "concurrencyPolicy");
    check(|spec| spec.has_volume_claims = true, "claim");
    check(|spec| spec.queue = Some("team".into()), "queue-name");
}

/// Kubernetes counts from each CronJob's creation (`pkg/controller/cronjob/utils.go`), so no two Jobs would be copies.
#[test]
fn interval_schedule_is_refused_even_if_all_clusters_have_it() {
    let mut batch = Batch::due();
    (0..3).for_each(|cluster| batch.cron_job(cluster).schedule = "@every 1h".into());
    batch.expect(&[]);
    assert_eq!(problems(&batch.record, &batch.facts)[0].kind, ProblemKind::Input(InputError::IntervalSchedule));
}

#[test]
fn unsuspended_template_blocks_grants_while_its_cluster_is_silent() {
    let mut batch = Batch::adopted();
    batch.cron_job(1).template_suspended = false;
    batch.expect(&[]);
    batch.lose(1);
    batch.create("run", false);
    batch.expect(&[]);
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

fn adopted_without_b() -> Batch {
    let mut facts = facts(3);
    facts.clusters[1].report = None;
    Batch { record: step(None, &facts), facts: Facts { now_ms: DUE_MS, ..facts } }
}

#[test]
fn cluster_that_never_reported_is_named_early_and_holds_a_run_until_attested() {
    let mut batch = adopted_without_b();
    assert_eq!(problems(&batch.record, &batch.facts)[0].kind, ProblemKind::Input(InputError::Unchecked));
    batch.lose(1);
    batch.create("run", false);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::UncheckedCluster)]);
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

#[test]
fn cluster_that_never_reported_holds_a_safe_run_only_until_it_is_down() {
    let mut batch = adopted_without_b();
    batch.facts.safe_to_run_twice = true;
    batch.create("run", false);
    batch.expect(&[]);
    batch.lose(1);
    batch.expect(&[("a", Start)]);
}

#[test]
fn held_run_starts_only_if_the_unchecked_cluster_returns_with_its_copy() {
    let after_return = |jobs: Vec<Job>| {
        let mut batch = adopted_without_b();
        batch.create("run", false);
        batch.expect(&[]);
        batch.facts.clusters[1] = cluster(1);
        batch.report(1).jobs = jobs;
        batch
    };
    after_return(vec![job("run", DUE_MS, false)]).expect(&[("a", Start)]);
    let mut batch = after_return(Vec::new());
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Skipped)]);
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

#[test]
fn withdrawn_copy_is_deleted_when_its_run_is_dropped() {
    let mut batch = Batch::due();
    batch.expect(&[("a", Start)]);
    batch.set(0, JobState::Withdrawn);
    batch.report(1).jobs.clear();
    batch.report(2).jobs.clear();
    batch.expect(&[("a", Delete)]);
    assert_eq!(batch.record.runs[0].state, RunState::Deleted);
}

#[test]
fn second_copy_pages_however_late_it_is_reported() {
    let mut batch = Batch::running();
    let report = batch.lose(1);
    batch.set(0, JobState::Succeeded);
    batch.expect(&[("c", Delete)]);
    batch.facts.now_ms += 86_400_000;
    batch.facts.clusters[1].report = report;
    batch.set(1, JobState::Succeeded);
    batch.expect(&[("c", Delete)]);
    assert_eq!(batch.pages(), [ProblemKind::Ungranted]);
}

#[test]
fn dead_cluster_that_reported_once_holds_no_run_even_after_a_restore() {
    let mut batch = adopted_without_b();
    batch.facts.clusters[1] = cluster(1);
    batch.expect(&[]);
    batch.lose(1);
    batch.facts.incarnation += 1;
    batch.expect(&[]);
    batch.facts.now_ms += 60_000;
    batch.create("run", false);
    batch.expect(&[("a", Start)]);
}

fn granted_with_deadline() -> Batch {
    let mut batch = Batch::due();
    batch.facts.safe_to_run_twice = true;
    batch.cron_job(1).starting_deadline_ms = Some(10_000);
    batch.expect(&[("a", Start)]);
    batch
}

#[test]
fn grant_that_is_unused_at_the_deadline_starts_only_on_an_attestation() {
    let mut batch = granted_with_deadline();
    batch.facts.now_ms += 10_001;
    assert_eq!(orders(&batch.record, &batch.facts), []);
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::PastDeadline)]);
    let healthy = batch.facts.clone();
    batch.lose(0);
    batch.expect(&[]);
    batch.facts = healthy;
    batch.attest().unwrap();
    batch.expect(&[("a", Start)]);
}

#[test]
fn deadline_stops_no_rerun() {
    let mut batch = granted_with_deadline();
    batch.set(0, JobState::Running);
    batch.facts.now_ms += 10_001;
    batch.expect(&[]);
    batch.lose(0);
    batch.expect(&[("b", Start)]);
}

#[test]
fn run_near_its_deadline_waits_for_no_better_copy() {
    let mut batch = Batch::due();
    batch.cron_job(1).starting_deadline_ms = Some(COPY_WAIT_MS);
    batch.report(0).jobs.clear();
    batch.expect(&[("b", Start)]);
}

#[test]
fn job_without_running_pods_pages_and_costs_nothing_until_one_runs() {
    let mut batch = Batch::running();
    batch.report(0).jobs[0].is_idle = true;
    batch.expect(&[]);
    assert_eq!(batch.pages(), []);
    batch.facts.now_ms += STALLED_AFTER_MS;
    for (is_idle, pages) in [(true, vec![ProblemKind::Held(Hold::Stalled)]), (false, vec![])] {
        batch.report(0).jobs[0].is_idle = is_idle;
        batch.expect(&[]);
        assert_eq!(batch.pages(), pages);
        assert_eq!(batch.record.runs[0].grants[0].estimate(batch.facts.now_ms).microdollars, Some(0));
    }
}

#[test]
fn pods_of_a_deleted_job_refute_an_attestation() {
    let mut batch = Batch::running();
    batch.report(0).jobs.clear();
    batch.facts.clusters[0].deleted_with_pods.push("run".into());
    assert_eq!(batch.attest(), Err(AttestError::PodsRemain("a".into())));
    batch.facts.clusters[0].deleted_with_pods.clear();
    batch.attest().unwrap();
    batch.expect(&[("b", Start)]);
}

/// A run whose Job was deleted from the first cluster, which reported its pods and then fell silent.
fn silent_with_leftover_pods() -> (Batch, Option<Report>) {
    let mut batch = Batch::running();
    batch.report(0).jobs.clear();
    batch.facts.clusters[0].deleted_with_pods.push("run".into());
    batch.expect(&[]);
    batch.facts.clusters[0].deleted_with_pods.clear();
    let report = batch.facts.clusters[0].report.take();
    (batch, report)
}

#[test]
fn leftover_pods_count_until_their_cluster_is_down_and_page_if_it_returns() {
    let (mut batch, report) = silent_with_leftover_pods();
    assert_eq!(batch.attest(), Err(AttestError::PodsRemain("a".into())));
    batch.lose(0);
    batch.attest().unwrap();
    batch.expect(&[("b", Start)]);
    batch.set(1, JobState::Running);

    batch.facts.clusters[0].report = report;
    batch.facts.clusters[0].deleted_with_pods.push("run".into());
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::LeftoverPods]);
}

#[test]
fn leftover_pods_of_a_silent_cluster_hold_the_next_run_under_forbid() {
    let (mut batch, report) = silent_with_leftover_pods();
    batch.cron_job(1).concurrency = Concurrency::Forbid;
    batch.report(1).jobs.clear();
    batch.report(2).jobs.clear();
    batch.facts.now_ms += 60_000;
    batch.create("next", false);
    batch.expect(&[]);
    assert_eq!(batch.record.runs[1].state, RunState::Waiting(Wait::OtherRun));

    batch.facts.clusters[0].report = report;
    batch.facts.now_ms += 60_000;
    batch.expect(&[("b", Start)]);
}

#[test]
fn first_copy_without_room_waits_for_a_cluster_with_room() {
    let mut batch = Batch::adopted();
    batch.facts.clusters[0].room = Some(0);
    batch.report(0).jobs.push(job("run", DUE_MS, true));
    batch.expect(&[]);
    batch.facts.now_ms += ROOM_WAIT_MS - 1;
    batch.expect(&[]);
    batch.report(1).jobs.push(job("run", DUE_MS, true));
    batch.expect(&[("b", Start)]);
    assert_eq!(batch.record.runs[0].grants[0].choice.reason, Reason::Cheapest);
}

#[test]
fn edited_copies_are_named_as_such_and_cannot_be_rerun() {
    let mut batch = Batch::due();
    for cluster in 0..3 {
        batch.set(cluster, JobState::Suspended);
        batch.report(cluster).jobs[0].is_only_edited = true;
    }
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Edited)]);
    assert_eq!(batch.attest(), Err(AttestError::NoCopy));
    batch.set(0, JobState::Running);
    batch.report(0).jobs[0].is_only_edited = false;
    batch.expect(&[]);
    assert_eq!(batch.pages(), [ProblemKind::Ungranted]);
}

#[test]
fn dropping_a_skipped_run_ends_its_page() {
    let mut batch = Batch::due();
    batch.record = step(None, &batch.facts);
    batch.facts.now_ms += LATE_AFTER_MS + 1;
    assert_eq!(batch.pages(), [ProblemKind::Held(Hold::Skipped)]);
    batch.delete_jobs();
    batch.expect(&[]);
    assert_eq!(batch.pages(), []);
}

#[test]
fn stored_format_is_pinned_and_others_are_refused() {
    let golden = include_str!("record.json").trim_end();
    assert_eq!(String::from_utf8(Batch::running().record.encode()).unwrap(), golden);
    assert!(matches!(Record::decode(br#"{"format":2,"record":[]}"#), Err(DecodeError::Format(2))));
    assert!(matches!(Record::decode(&golden.as_bytes()[..50]), Err(DecodeError::Damaged(_))));
}
