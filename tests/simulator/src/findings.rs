//! Checks the servers' findings other than verdicts (failed paths, gossip partitions, cut-off probers) and their gossip
//! membership against actual connectivity. Provider APIs and edge requests are checked elsewhere, through the moves
//! they cause.

use crate::detection::RecentFlag;
use crate::network::{Impairment, Network};
use crate::units::{Nanos, Share};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, PathFrom, RegionIx, ServiceIx, VantageIx};

/// A server's finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServerFinding {
    Path(PathFrom, RegionIx, Option<ServiceIx>),
    Gossip,
    CutOff(VantageIx),
}

/// One server's false findings and gossip view.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerView {
    /// Current false findings. Each counts once for as long as it lasts.
    pub(crate) false_findings: BTreeSet<ServerFinding>,
    /// Healthy members missing from gossip: since when, and whether that was reported.
    pub(crate) missing: BTreeMap<usize, (Nanos, bool)>,
    /// The server incarnation and member list last sent to its control loop.
    pub(crate) members: (u64, Vec<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Whether a prober has no path to a region, by vantage and region.
    pub(crate) lost: Vec<Vec<RecentFlag>>,
    /// Whether a prober's connectivity is impaired towards all targets.
    pub(crate) blind: Vec<RecentFlag>,
    pub(crate) views: Vec<ServerView>,
    /// Number of false findings.
    pub(crate) wrong: u64,
}

impl Findings {
    pub(crate) fn new(fleet: &Fleet, servers: usize) -> Self {
        let lost = vec![vec![RecentFlag::default(); fleet.regions.len()]; fleet.vantages.len()];
        let blind = vec![RecentFlag::default(); fleet.vantages.len()];
        Self { lost, blind, views: vec![ServerView::default(); servers], wrong: 0 }
    }

    /// Updates the ground truth after faults began or ended.
    pub(crate) fn truth(&mut self, fleet: &Fleet, network: &Network, now: Nanos) {
        let serving: BTreeSet<RegionIx> = fleet.endpoints.iter().map(|e| e.region).collect();
        for (v, lost) in self.lost.iter_mut().enumerate() {
            for (r, lost) in lost.iter_mut().enumerate() {
                lost.set(network.is_lost(v, RegionIx::from(r)), now);
            }
            let Impairment { loss, .. } = network.impairments[v];
            let unreachable = serving.iter().filter(|r| network.is_lost(v, **r)).count();
            let isolated = network.is_cut(fleet.vantages[v].region) || unreachable * 2 > serving.len();
            self.blind[v].set(isolated || loss > Share(0), now);
        }
    }
}
