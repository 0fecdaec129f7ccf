//! Brings the record up to date with the agents' reports.

use crate::choice::{Choice, choose};
use crate::facts::{ClusterFacts, Facts};
use crate::grant::{self, Limits};
use crate::input;
use crate::job::{Concurrency, Job, JobState, RunId};
use crate::record::{Cause, Grant, Hold, Record, Run, RunState, Wait};
use std::collections::BTreeSet;

/// The largest difference between the clocks of servers and clusters for which a store restore is safe.
pub const MAX_CLOCK_SKEW_MS: i64 = 5_000;
/// Further runs page, and are recorded once others have ended.
pub(crate) const MAX_OPEN_RUNS: usize = 32;
pub(crate) const MAX_ENDED_RUNS: usize = 32;
/// The store takes values of 64 KiB. The rest is headroom for an attestation.
pub(crate) const MAX_BYTES: usize = 56 * 1024;

/// The next record. Store it by compare-and-set if it differs from `stored`.
#[must_use]
pub fn step(stored: Option<&Record>, facts: &Facts) -> Record {
    let mut record = stored.cloned().unwrap_or_default();
    if stored.is_none() || (record.observing && !facts.observing) {
        let permitted = facts.clusters.iter().filter(|cluster| cluster.permitted);
        record.unreported = permitted.map(|cluster| cluster.name.clone()).collect();
    }
    if stored.is_none() || record.incarnation != facts.incarnation || record.observing != facts.observing {
        adopt(&mut record, facts);
    }
    doubt_held_runs(&mut record, facts);
    note_templates(&mut record, facts);
    add_runs(&mut record, facts);
    for run in &mut record.runs {
        observe(run, facts);
    }
    decide(&mut record, facts);
    forget_rejections(&mut record);
    forget_old_runs(&mut record, facts);
    record
}

/// Rule 5.
fn adopt(record: &mut Record, facts: &Facts) {
    record.incarnation = facts.incarnation;
    record.observing = facts.observing;
    record.horizon_ms = record.horizon_ms.max(facts.now_ms + MAX_CLOCK_SKEW_MS);
    record.mark_ms = record.mark_ms.max(record.horizon_ms);
    for run in &mut record.runs {
        run.uncertain = true;
        run.attestation = None;
    }
}

/// Rule 10. A cluster that returns without its copy of a held run may have run it, and removed the finished Job.
fn doubt_held_runs(record: &mut Record, facts: &Facts) {
    if facts.safe_to_run_twice {
        return;
    }
    for cluster in facts.clusters.iter().filter(|cluster| cluster.report.is_some()) {
        if !record.unreported.contains(&cluster.name) && !record.unsuspended.contains(&cluster.name) {
            continue;
        }
        for run in &mut record.runs {
            let is_held = run.state == RunState::Held(Hold::UncheckedCluster) && run.attestation.is_none();
            if is_held && cluster.copies(&run.id).next().is_none() {
                run.uncertain = true;
            }
        }
    }
}

/// A cluster that starts Jobs by itself still does so when it is cut off, so the record remembers it.
fn note_templates(record: &mut Record, facts: &Facts) {
    record.unreported.retain(|name| facts.cluster(name).is_some_and(|cluster| cluster.report.is_none()));
    let starts_jobs = |cluster: &&ClusterFacts| match cluster.report {
        Some(_) => cluster.cron_job().is_some_and(|cron_job| !cron_job.suspended && !cron_job.template_suspended),
        None => record.unsuspended.contains(&cluster.name),
    };
    record.unsuspended = facts.clusters.iter().filter(starts_jobs).map(|cluster| cluster.name.clone()).collect();
}

fn add_runs(record: &mut Record, facts: &Facts) {
    let mut jobs: Vec<&Job> = facts.jobs().filter(|job| job.state.may_run() || !record.is_behind_mark(job)).collect();
    jobs.sort_by_key(|job| job.scheduled_ms.unwrap_or(job.created_ms));
    for job in jobs {
        if record.run_of(job).is_some() || is_full(record) {
            continue;
        }
        let id = job.run_id();
        let uncertain = facts.jobs().any(|copy| copy.is_copy_of(&id) && record.is_behind_mark(copy));
        record.runs.push(Run {
            id,
            name: job.name.clone(),
            state: RunState::Waiting(Wait::NoCandidate),
            parallelism: job.parallelism,
            seen_ms: facts.now_ms,
            ended_ms: None,
            uncertain,
            copies: BTreeSet::new(),
            leftover_pods: BTreeSet::new(),
            grants: Vec::new(),
            attestation: None,
            would_choose: if facts.observing { choose(&facts.clusters, job.parallelism) } else { None },
        });
    }
}

pub(crate) fn is_full(record: &Record) -> bool {
    record.runs.iter().filter(|run| !run.state.has_ended()).count() >= MAX_OPEN_RUNS
}

fn observe(run: &mut Run, facts: &Facts) {
    run.copies.retain(|name| facts.cluster(name).is_some_and(|cluster| cluster.report.is_none()));
    let is_only_silent = |cluster: &ClusterFacts| cluster.report.is_none() && !cluster.down;
    run.leftover_pods.retain(|name| facts.cluster(name).is_some_and(is_only_silent));
    for cluster in &facts.clusters {
        if cluster.deleted_with_pods.contains(&run.name) {
            run.leftover_pods.insert(cluster.name.clone());
        }
        for job in cluster.copies(&run.id) {
            if job.state.may_run() || job.state == JobState::Suspended {
                run.copies.insert(cluster.name.clone());
            }
            if job.state.has_started() && !job.is_only_edited {
                // An edited Job that starts after all is recorded again.
                run.grants.retain(|old| {
                    old.cause != Cause::Edited
                        || old.revoked
                        || old.uid != job.uid
                        || old.choice.cluster != cluster.name
                });
            }
            if job.state.has_started() && run.grant_of(&cluster.name, job).is_none() {
                let cause = if job.is_only_edited {
                    Cause::Edited
                } else if run.uncertain || facts.observing {
                    Cause::Found
                } else {
                    Cause::Ungranted
                };
                // A name that is used again and again must not grow the record.
                run.grants.retain(|old| old.cause != cause || !has_expired(old, cluster));
                run.grants.push(Grant::new(Choice::found_in(cluster, job.parallelism), job, cause, facts.now_ms));
                run.attestation = None;
            }
        }
    }
    for grant in run.grants.iter_mut().filter(|grant| !grant.job.has_finished()) {
        observe_grant(grant, facts);
    }
}

fn has_expired(grant: &Grant, cluster: &ClusterFacts) -> bool {
    grant.choice.cluster == cluster.name && cluster.job(&grant.uid).is_none()
}

fn observe_grant(grant: &mut Grant, facts: &Facts) {
    let Some(cluster) = facts.cluster(&grant.choice.cluster).filter(|cluster| cluster.report.is_some()) else {
        if grant.ended_ms.is_none() {
            grant.silent_since_ms.get_or_insert(facts.now_ms);
        }
        return;
    };
    grant.silent_since_ms = None;
    observe_pods(grant, cluster, facts.now_ms);
    let reported = cluster.job(&grant.uid).map(|job| job.state);
    grant.job = match reported {
        // A new leader's report can be older than the record.
        None | Some(JobState::Waiting) => grant.job,
        Some(JobState::Withdrawn) if grant.job.has_started() => JobState::Suspended,
        Some(state) => state,
    };
    if grant.job.has_started() {
        grant.started_ms.get_or_insert(facts.now_ms);
    }
    if reported.is_some() && grant.job.may_run() && !grant.revoked {
        grant.ended_ms = None;
    } else {
        grant.ended_ms.get_or_insert(facts.now_ms);
    }
}

fn observe_pods(grant: &mut Grant, cluster: &ClusterFacts, now_ms: i64) {
    if cluster.job(&grant.uid).is_some_and(|job| job.is_idle) {
        grant.idle_since_ms.get_or_insert(now_ms);
        return;
    }
    if let Some(stall_ms) = grant.stall_ms(now_ms) {
        grant.stalled_ms = Some(stall_ms.saturating_add(grant.stalled_ms.unwrap_or(0)));
    }
    grant.idle_since_ms = None;
}

fn decide(record: &mut Record, facts: &Facts) {
    let bad_input = input::check(record, facts).iter().any(|found| found.error.blocks_grants());
    let unchecked_cluster = input::unchecked_cluster(record, facts).is_some();
    let forbid = facts.permitted_cron_jobs().any(|cron_job| cron_job.concurrency == Concurrency::Forbid);
    // Earlier runs go first, or the mark would pass them.
    let mut indexes: Vec<usize> = (0..record.runs.len()).collect();
    indexes.sort_by_key(|&index| match record.runs[index].id {
        RunId::Scheduled(at_ms) => at_ms,
        RunId::Manual(_) => record.runs[index].seen_ms,
    });
    let mut earlier_run_waits = false;
    for index in indexes {
        let other_run = forbid && is_other_run_active(record, facts, &record.runs[index].id);
        let limits = Limits { mark_ms: record.mark_ms, bad_input, unchecked_cluster, other_run, earlier_run_waits };
        let run = &mut record.runs[index];
        run.state = grant::advance(run, facts, &limits);
        run.ended_ms = run.state.has_ended().then_some(run.ended_ms.unwrap_or(facts.now_ms));
        if let RunId::Scheduled(at_ms) = run.id {
            earlier_run_waits |= run.state == RunState::Waiting(Wait::BetterCopy);
            if run.state == RunState::Starting {
                record.mark_ms = record.mark_ms.max(at_ms);
            }
        }
    }
}

fn is_other_run_active(record: &Record, facts: &Facts, id: &RunId) -> bool {
    let mut others = record.runs.iter().filter(|run| run.id != *id && !run.state.has_ended());
    others.any(|run| run.holder().is_some_and(|grant| grant.job.may_run()))
        || record.runs.iter().any(|run| !run.leftover_pods.is_empty())
        || facts.jobs().any(|job| job.state == JobState::Running && !job.is_copy_of(id))
}

fn is_too_large(record: &Record) -> bool {
    record.runs.len() > 1 && record.encode().len() > MAX_BYTES
}

/// With many clusters, the reasons why each lost make up most of the record. Those of the oldest runs go first.
fn forget_rejections(record: &mut Record) {
    for index in 0..record.runs.len() {
        if !is_too_large(record) {
            return;
        }
        let run = &mut record.runs[index];
        let choices = run.grants.iter_mut().map(|grant| &mut grant.choice).chain(&mut run.would_choose);
        choices.for_each(|choice| choice.rejected.clear());
    }
}

/// Rule 6. Runs that left a Job in some cluster go last, since that Job has yet to be suspended or deleted.
fn forget_old_runs(record: &mut Record, facts: &Facts) {
    loop {
        let ended = record.runs.iter().enumerate().filter(|(_, run)| run.state.has_ended());
        if ended.clone().count() <= MAX_ENDED_RUNS && !is_too_large(record) {
            return;
        }
        let oldest = ended.min_by_key(|(_, run)| (!run.copies.is_empty(), run.ended_ms));
        let Some((index, _)) = oldest else { return };
        let run = record.runs.remove(index);
        let latest_ms = run.ended_ms.unwrap_or(facts.now_ms) + MAX_CLOCK_SKEW_MS;
        match run.id {
            RunId::Scheduled(at_ms) => record.mark_ms = record.mark_ms.max(at_ms.min(latest_ms)),
            RunId::Manual(_) => record.horizon_ms = record.horizon_ms.max(latest_ms),
        }
    }
}
