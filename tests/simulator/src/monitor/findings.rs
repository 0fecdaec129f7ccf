//! Judges the servers' findings by the ground truth.

use crate::findings::ServerFinding;
use crate::monitor::Monitor;
use crate::units::Nanos;
use std::collections::BTreeSet;
use tidegate_domain::{Fleet, PathFrom, PlannerState, VantageIx};

/// A path failure or gossip partition needs at least this many probers.
const MIN_PROBERS: usize = 2;

impl Monitor {
    /// Whether a server's finding is true, or was until recently.
    fn is_true_finding(
        &self,
        fleet: &Fleet,
        (server, state): (usize, &PlannerState),
        found: ServerFinding,
        now: Nanos,
    ) -> bool {
        let unhealthy = |process: usize| self.unhealthy_until[process] > now;
        match found {
            ServerFinding::CutOff(v) => self.findings.blind[v.at()].was(now),
            ServerFinding::Gossip => {
                let lost = state.partition.iter().flat_map(|p| &p.lost).filter(|v| unhealthy(v.at())).count();
                unhealthy(fleet.vantages.len() + server) || lost >= MIN_PROBERS
            }
            // For one service, a single prober suffices together with the edges.
            ServerFinding::Path(_, to, Some(service)) => {
                let is_lost = self.findings.lost.iter().any(|by_region| by_region[to.at()].was(now));
                is_lost || self.service_was_bad(fleet, service, to, now)
            }
            ServerFinding::Path(from, to, None) => {
                let near = match from {
                    PathFrom::Group(g) => tidegate_planner::health::probers_near(fleet, g),
                    PathFrom::Provider(p) => {
                        let all = (0..fleet.vantages.len()).map(VantageIx::from);
                        all.filter(|v| fleet.provider_of(fleet.vantages[v.at()].region) == p).collect()
                    }
                };
                let lost = near.iter().filter(|v| self.findings.lost[v.at()][to.at()].was(now)).count();
                lost >= MIN_PROBERS || self.region_was(fleet, to, now, |t| t.dead)
            }
        }
    }

    /// Records a server's current findings and returns the new false ones.
    pub(crate) fn found(
        &mut self,
        fleet: &Fleet,
        server: usize,
        state: &PlannerState,
        now: Nanos,
    ) -> Vec<ServerFinding> {
        // A path that is held down after a relapse is known to work again.
        let failing = state.paths.iter().filter(|p| p.recoveries == 0 || p.healthy_since.is_none());
        let paths = failing.map(|p| ServerFinding::Path(p.from, p.to, p.service));
        let probers = state.cut_off.iter().map(|c| ServerFinding::CutOff(c.vantage));
        let all = paths.chain(probers).chain(state.partition.iter().map(|_| ServerFinding::Gossip));
        let wrong: BTreeSet<ServerFinding> =
            all.filter(|f| !self.is_true_finding(fleet, (server, state), *f, now)).collect();
        let current = &mut self.findings.views[server].false_findings;
        let new: Vec<ServerFinding> = wrong.difference(current).copied().collect();
        *current = wrong;
        self.findings.wrong += new.len() as u64;
        new
    }
}
