//! Checks the servers' findings other than verdicts (failed paths, gossip partitions, cut-off probers) and their gossip
//! membership against actual connectivity. Provider APIs and edge requests are checked elsewhere, through the moves
//! they cause.

use crate::monitor::{Monitor, RecentFlag};
use crate::network::{Impairment, Network};
use crate::units::{MILLI, Nanos, SECOND, Share};
use crate::world::{Process, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::Input;
use tidegate_domain::{Fleet, PathFrom, PlannerState, RegionIx, ServiceIx, VantageIx};

/// A path failure or gossip partition needs at least this many probers.
const MIN_PROBERS: usize = 2;
/// A healthy, reachable member must be back in the server's member list within this time.
const VISIBLE_WITHIN: Nanos = 5 * SECOND;

/// A server's finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ServerFinding {
    Path(PathFrom, RegionIx, Option<ServiceIx>),
    Gossip,
    CutOff(VantageIx),
}

/// One server's false findings and gossip view.
#[derive(Debug, Clone, Default)]
struct ServerView {
    /// Current false findings. Each counts once for as long as it lasts.
    false_findings: BTreeSet<ServerFinding>,
    /// Healthy members missing from gossip: since when, and whether that was reported.
    missing: BTreeMap<usize, (Nanos, bool)>,
    /// The server incarnation and member list last sent to its control loop.
    members: (u64, Vec<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Whether a prober has no path to a region, by vantage and region.
    lost: Vec<Vec<RecentFlag>>,
    /// Whether a prober's connectivity is impaired towards all targets.
    blind: Vec<RecentFlag>,
    views: Vec<ServerView>,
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
    fn found(&mut self, fleet: &Fleet, server: usize, state: &PlannerState, now: Nanos) -> Vec<ServerFinding> {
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

impl World {
    /// Checks a server's findings, after they change and every second.
    pub(crate) fn findings(&mut self, server: usize) {
        let Some(model) = self.servers[server].controller.model() else { return };
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        if server == self.leader() {
            self.monitor.apis.observe(model.state.apis.iter().map(|t| t.provider).collect(), now);
        }
        for found in self.monitor.found(&fleet, server, &model.state, now) {
            self.trace.note(now, || {
                let name = match found {
                    ServerFinding::Path(PathFrom::Group(g), to, _) => {
                        format!("path from {} to {}", fleet.groups[g.at()].name, fleet.regions[to.at()].name)
                    }
                    ServerFinding::Path(PathFrom::Provider(p), to, _) => {
                        format!("path from {} to {}", fleet.providers[p.at()].name, fleet.regions[to.at()].name)
                    }
                    ServerFinding::Gossip => "gossip of the server".to_owned(),
                    ServerFinding::CutOff(v) => format!("prober {}", fleet.vantages[v.at()].name),
                };
                format!("FALSE finding: {name} is healthy")
            });
        }
    }

    /// Sends each server's gossip member list to its control loop.
    pub(crate) fn feed_members(&mut self) -> anyhow::Result<()> {
        (0..self.servers.len()).try_for_each(|server| self.feed_members_to(server))
    }

    /// Mirrors the server's I/O task, and checks that every running, healthy, reachable member is listed.
    fn feed_members_to(&mut self, number: usize) -> anyhow::Result<()> {
        let (first, now) = (self.server_at(), self.now);
        let server = first + number;
        let Some(Process { node: Some(node), paused: 0, .. }) = self.processes.get(server) else { return Ok(()) };
        let members: Vec<String> = node.members().iter().map(|m| m.name.to_string()).collect();
        let healthy = |p: usize| self.processes[p].node.is_some() && self.monitor.unhealthy_until[p] <= now;
        let is_listed = |v: usize| members.iter().any(|name| name == self.fleet.vantages[v].name.as_str());
        let missing: Vec<usize> = (0..first).filter(|v| healthy(*v) && healthy(server) && !is_listed(*v)).collect();
        let missing_since = &mut self.monitor.findings.views[number].missing;
        missing_since.retain(|v, _| missing.contains(v));
        let mut late = Vec::new();
        for v in missing {
            let (since, reported) = missing_since.entry(v).or_insert((now, false));
            if *since + VISIBLE_WITHIN <= now && !std::mem::replace(reported, true) {
                late.push(v);
            }
        }
        for v in late {
            let (name, ms) = (&self.fleet.vantages[v].name, VISIBLE_WITHIN / MILLI);
            let message = format!("healthy member `{name}` has been missing from the server's gossip for {ms} ms");
            self.monitor.violation(now, &message);
        }
        let members = (self.incarnation(server), members);
        let last_sent = &mut self.monitor.findings.views[number].members;
        if *last_sent == members {
            return Ok(());
        }
        last_sent.clone_from(&members);
        self.feed(number, Input::Members(members.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{one_fault, path_failure, region, unmet, vantage, world_at};
    use tidegate_domain::{CutOffCause, CutOffProber, Mono, Name, Partition};

    fn world(what: &str, until: Nanos) -> World {
        world_at(&one_fault("120s", &format!("at: 35s, lasts: 20s, what: {what}"), "falseFindings: 0"), 1, until)
    }

    /// One finding of each kind: a gossip partition, a cut-off prober, and a failed path to aws/us-east-1.
    fn three_findings(fleet: &Fleet) -> PlannerState {
        let from = PathFrom::Group(fleet.group(&Name::new("edge-us").unwrap()).unwrap());
        let (since, healthy_since) = (Mono(0), None);
        let paths = vec![path_failure(from, region(fleet, "aws/us-east-1"), since)];
        let lost = ["gcp-1", "gcp-2"].map(|v| vantage(fleet, v)).to_vec();
        let cause = CutOffCause::References { reached: 0 };
        let cut = CutOffProber { vantage: vantage(fleet, "gcp-1"), since, cause, healthy_since };
        PlannerState { paths, cut_off: vec![cut], partition: Some(Partition { since, lost }), ..Default::default() }
    }

    #[test]
    fn false_finding_counts_once_while_it_lasts() {
        // The injected fault, and how many of the three findings are then false.
        for (what, wrong) in [
            ("pause, of: aws-1", 3),
            ("mute, of: gcp-1", 2),
            ("errs, of: aws/us-east-1, share: 30 %", 3),
            ("path, of: aws/us-east-1, from: edge-us", 2),
            ("cut, of: gcp", 1),
            ("gossip-cut, of: server", 2),
        ] {
            let mut world = world(what, 40 * SECOND);
            let (fleet, state) = (Arc::clone(&world.fleet), three_findings(&world.fleet));
            let found = world.monitor.found(&fleet, 0, &state, 40 * SECOND);
            assert_eq!(found.len(), wrong, "{what}: {found:?}");
            assert!(world.monitor.found(&fleet, 0, &state, 41 * SECOND).is_empty(), "{what}: reported only once");
            assert_eq!(world.monitor.findings.wrong, wrong as u64, "{what}");
            let unmet = unmet(&world);
            assert!(unmet.contains("false findings of paths, gossip or probers"), "{unmet}");
            // After the repair, all three findings must become false.
            world.run_until(60 * SECOND).unwrap();
            let before = world.monitor.findings.wrong;
            world.monitor.found(&fleet, 0, &state, 71 * SECOND);
            assert_eq!(world.monitor.findings.wrong - before, 3, "{what}: a stale finding is still accepted");
        }
    }

    #[test]
    fn healthy_member_missing_from_gossip_trips() {
        let mut world = world("gossip-cut, of: aws-1", 36 * SECOND);
        let aws = vantage(&world.fleet, "aws-1").at();
        assert!(world.monitor.unhealthy_until[aws] > world.now);
        world.run_until(45 * SECOND).unwrap();
        assert_eq!(world.monitor.violations, Vec::<String>::new(), "it is unreachable");
        world.monitor.unhealthy_until[aws] = 0;
        world.run_until(50 * SECOND).unwrap();
        assert_eq!(world.monitor.violations, Vec::<String>::new());
        world.run_until(53 * SECOND).unwrap();
        assert_eq!(world.monitor.violations.len(), 1, "{:?}", world.monitor.violations);
        assert!(world.monitor.violations[0].contains("`aws-1` has been missing"), "{:?}", world.monitor.violations);
    }
}
