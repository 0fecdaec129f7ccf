//! Derives what operators see of batch runs from their snapshot. Nothing here affects a grant.

mod lines;
mod outlook;
#[cfg(test)]
mod tests;

pub(crate) use lines::{intended_runs, status};
pub(crate) use outlook::{add_to_preview, predictions};

use std::collections::BTreeSet;
use tidegate_domain::{Fleet, RegionIx};
use tidegate_runs::{Cause, Facts, JobState, Record};

const UNREAD: &str = "this server has no current record of its runs";
/// Longer than the pause between two samples of the countries in use.
const NEWLY_FOUND_MS: i64 = 30_000;

/// A Job that may have pods, now or without a further decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LiveJob<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) name: &'a str,
    pub(crate) evidence: JobEvidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobEvidence {
    /// Its agent reports it running, with or without a grant.
    Running,
    /// It has the grant, and its agent reports that it has yet to start.
    Starting,
    /// It has the grant, and its cluster is silent.
    Silent,
    /// It has lost the grant, and its cluster has been silent since.
    Abandoned,
}

pub(crate) fn live_jobs<'a>(record: &'a Record, facts: &'a Facts) -> BTreeSet<LiveJob<'a>> {
    let mut live = BTreeSet::new();
    for cluster in &facts.clusters {
        let reported = || cluster.report.iter().flat_map(|report| &report.jobs);
        for job in reported().filter(|job| job.state == JobState::Running) {
            live.insert(LiveJob { cluster: &cluster.name, name: &job.name, evidence: JobEvidence::Running });
        }
        for run in &record.runs {
            for grant in run.grants.iter().filter(|grant| grant.choice.cluster == cluster.name && grant.job.may_run()) {
                let is_waiting = reported().any(|job| job.uid == grant.uid && job.state == JobState::Waiting);
                let evidence = match &cluster.report {
                    None if grant.revoked => JobEvidence::Abandoned,
                    None if grant.ended_ms.is_none() => JobEvidence::Silent,
                    Some(_) if is_waiting && !grant.revoked => JobEvidence::Starting,
                    Some(_) | None => continue,
                };
                live.insert(LiveJob { cluster: &cluster.name, name: &run.name, evidence });
            }
        }
    }
    live
}

/// The Jobs that were just found to have started without a grant. One that was short, or that ran while its cluster
/// was silent, is never seen running.
pub(crate) fn newly_ungranted_jobs(record: &Record, now_ms: i64) -> Vec<LiveJob<'_>> {
    let mut found = Vec::new();
    for run in &record.runs {
        for grant in &run.grants {
            if grant.cause == Cause::Ungranted && now_ms < grant.granted_ms + NEWLY_FOUND_MS {
                found.push(LiveJob { cluster: &grant.choice.cluster, name: &run.name, evidence: JobEvidence::Running });
            }
        }
    }
    found
}

pub(crate) fn region_of(fleet: &Fleet, cluster: &str) -> Option<RegionIx> {
    fleet.kubernetes.clusters.iter().find(|known| known.name.as_str() == cluster).map(|known| known.region)
}
