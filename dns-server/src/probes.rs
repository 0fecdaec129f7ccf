//! Connects a table to the prober's loop: the list of targets to probe, and the results in its reports.

use std::sync::Arc;
use tidegate_detector::gossip::OwnReport;
use tidegate_detector::probe::{ProbeList, Target};
use tidegate_dns::choice::{ProbeResults, Reachability};
use tidegate_dns::table::Table;
use tidegate_domain::{Revision, TargetState};
use tokio::sync::watch;

/// The instance's own probes. They run all the time, so that their results are there when the leader is lost.
#[derive(Debug)]
pub(crate) struct OwnProbes {
    lists: watch::Sender<Option<Arc<ProbeList>>>,
    targets: Vec<Target>,
    /// Counts the lists. It is sent as the list's revision, and so identifies the list that a report refers to.
    list_number: u64,
    pub(crate) results: ProbeResults,
}

impl OwnProbes {
    pub(crate) fn new(lists: watch::Sender<Option<Arc<ProbeList>>>) -> Self {
        Self { lists, targets: Vec::new(), list_number: 0, results: ProbeResults::default() }
    }

    /// Starts to probe the edges of `table`. A new list discards the probes in flight, so an equal one is not sent.
    pub(crate) fn follow(&mut self, table: &Table) {
        let targets = targets(table);
        if targets == self.targets {
            return;
        }
        self.targets.clone_from(&targets);
        self.list_number += 1;
        let mut revision = Revision::default();
        revision.0[..8].copy_from_slice(&self.list_number.to_be_bytes());
        self.lists.send_replace(Some(Arc::new(ProbeList { revision, targets, ..ProbeList::default() })));
    }

    /// Takes the results from a report on the edges of `table`. A report on an earlier list is ignored.
    pub(crate) fn record(&mut self, table: &Table, report: &OwnReport) {
        if report.revision_short != self.list_number {
            return;
        }
        self.results = ProbeResults::default();
        let mut states = report.states.iter();
        for edge in &table.edges {
            for (target, state) in edge.targets.iter().zip(&mut states) {
                let reachability = match state {
                    TargetState::Unseen => Reachability::Unknown,
                    TargetState::Ok | TargetState::Slow | TargetState::UserPath => Reachability::Passing,
                    TargetState::Failing => Reachability::Failing,
                };
                self.results.set(&edge.group, &target.host, reachability);
            }
        }
    }

    /// The number of targets in `table` that have this result.
    pub(crate) fn count(&self, table: &Table, wanted: Reachability) -> usize {
        let mut count = 0;
        for edge in &table.edges {
            count += edge.targets.iter().filter(|target| self.results.get(&edge.group, &target.host) == wanted).count();
        }
        count
    }
}

fn targets(table: &Table) -> Vec<Target> {
    let mut targets = Vec::new();
    for edge in &table.edges {
        targets.extend(edge.targets.iter().map(|target| Target {
            // The prober recognises an edge by this prefix, and does not take its failure for a stall of its own.
            endpoint: format!("edge/{}/{}", edge.group, target.host),
            host: target.host.clone(),
            port: edge.port,
            check: edge.check.clone(),
            assigned: true,
            sample: Vec::new(),
            tls: None,
        }));
    }
    targets
}
