//! The input of a step, besides the record.

use crate::job::{CronJob, Job, Report, RunId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    pub now_ms: i64,
    /// Any number that changes whenever the store is restored.
    pub incarnation: u64,
    /// Whether the fleet's mode is `observe`.
    pub observing: bool,
    pub safe_to_run_twice: bool,
    /// Whether the server has only just started, so that a silent agent may be about to connect.
    pub just_started: bool,
    /// Every cluster that may have the CronJob, including forbidden and silent ones.
    pub clusters: Vec<ClusterFacts>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    pub name: String,
    /// `provider/region`.
    pub region: String,
    pub country: String,
    /// Whether residency permits the batch here. Jobs elsewhere are suspended.
    pub permitted: bool,
    /// Whether policy refuses new runs here.
    pub denied_by_policy: bool,
    /// Whether a node is known to be in a country that residency forbids. It stops only new grants.
    pub has_forbidden_node: bool,
    pub healthy: bool,
    /// Whether there is the evidence that moves `safeToRunTwice` workers. An agent's silence is not enough.
    pub down: bool,
    pub drained: bool,
    /// How many of the batch's pods fit. If that is unknown, all are assumed to.
    pub room: Option<u32>,
    pub over_carbon_ceiling: bool,
    pub rates: Rates,
    /// The names of deleted Jobs that still have unfinished pods.
    pub deleted_with_pods: Vec<String>,
    /// `None` while the agent is silent, or cannot read its cluster.
    pub report: Option<Report>,
}

/// Estimates for one cluster. `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rates {
    pub microdollars_per_pod_hour: Option<u64>,
    pub milligrams_per_pod_hour: Option<u64>,
    pub grams_per_kwh: Option<u32>,
}

impl Facts {
    pub(crate) fn cluster(&self, name: &str) -> Option<&ClusterFacts> {
        self.clusters.iter().find(|cluster| cluster.name == name)
    }

    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.clusters.iter().flat_map(ClusterFacts::jobs)
    }

    pub(crate) fn permitted_cron_jobs(&self) -> impl Iterator<Item = &CronJob> {
        self.clusters.iter().filter(|cluster| cluster.permitted).filter_map(ClusterFacts::cron_job)
    }
}

impl ClusterFacts {
    pub(crate) fn cron_job(&self) -> Option<&CronJob> {
        self.report.as_ref()?.cron_job.as_ref()
    }

    pub(crate) fn jobs(&self) -> &[Job] {
        self.report.as_ref().map_or(&[], |report| &report.jobs)
    }

    pub(crate) fn job(&self, uid: &str) -> Option<&Job> {
        self.jobs().iter().find(|job| job.uid == uid)
    }

    pub(crate) fn copies(&self, run: &RunId) -> impl Iterator<Item = &Job> {
        self.jobs().iter().filter(move |job| job.is_copy_of(run))
    }
}
