//! Checks the servers' findings other than verdicts (failed paths, gossip partitions, cut-off probers) and their gossip
//! membership against actual connectivity. Provider APIs and edge requests are checked elsewhere, through the moves
//! they cause.

use crate::network::{Hindered, Network};
use crate::units::{MILLI, Nanos, SECOND, Share};
use crate::watch::{Spell, Watch};
use crate::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::Input;
use tidegate_domain::{Fleet, PathFrom, RegionIx, State, VantageIx};

/// A path failure or gossip partition needs at least this many probers.
const TWO: usize = 2;
/// A healthy, reachable member must be back in the server's member list within this time.
const HEARD_WITHIN: Nanos = 5 * SECOND;

/// A server's finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Path(PathFrom, RegionIx),
    Gossip,
    CutOff(VantageIx),
}

/// One server's false findings and gossip view.
#[derive(Debug, Clone, Default)]
struct Ear {
    /// Current false findings. Each counts once for as long as it lasts.
    standing: BTreeSet<Found>,
    /// Healthy members missing from gossip: since when, and whether that was reported.
    unheard: BTreeMap<usize, (Nanos, bool)>,
    /// The server incarnation and member list last sent to its control loop.
    heard: (u64, Vec<String>),
}

#[derive(Debug)]
pub(crate) struct Findings {
    /// Whether a prober has no path to a region, by vantage and region.
    lost: Vec<Vec<Spell>>,
    /// Whether a prober's connectivity is impaired towards all targets.
    blind: Vec<Spell>,
    ears: Vec<Ear>,
    pub(crate) wrong: u64,
}

impl Findings {
    pub(crate) fn new(fleet: &Fleet, servers: usize) -> Self {
        let lost = vec![vec![Spell::default(); fleet.regions.len()]; fleet.vantages.len()];
        let blind = vec![Spell::default(); fleet.vantages.len()];
        Self { lost, blind, ears: vec![Ear::default(); servers], wrong: 0 }
    }

    /// Updates the ground truth after faults began or ended.
    pub(crate) fn truth(&mut self, fleet: &Fleet, network: &Network, now: Nanos) {
        let serving: BTreeSet<RegionIx> = fleet.endpoints.iter().map(|e| e.region).collect();
        for (v, lost) in self.lost.iter_mut().enumerate() {
            for (r, lost) in lost.iter_mut().enumerate() {
                lost.turn(network.is_lost(v, RegionIx::from(r)), now);
            }
            let Hindered { loss, .. } = network.hindered[v];
            let without = serving.iter().filter(|r| network.is_lost(v, **r)).count();
            let alone = network.is_cut(fleet.vantages[v].region) || without * 2 > serving.len();
            self.blind[v].turn(alone || loss > Share(0), now);
        }
    }
}

impl Watch {
    /// Whether a server's finding is true, or was until recently.
    fn is_found(&self, fleet: &Fleet, (server, state): (usize, &State), found: Found, now: Nanos) -> bool {
        let unwell = |process: usize| self.unwell[process] > now;
        match found {
            Found::CutOff(v) => self.findings.blind[v.at()].was(now),
            Found::Gossip => {
                let lost = state.partition.iter().flat_map(|p| &p.lost).filter(|v| unwell(v.at())).count();
                unwell(fleet.vantages.len() + server) || lost >= TWO
            }
            Found::Path(from, to) => {
                let near = match from {
                    PathFrom::Group(g) => tidegate_planner::health::near(fleet, g),
                    PathFrom::Provider(p) => {
                        let all = (0..fleet.vantages.len()).map(VantageIx::from);
                        all.filter(|v| fleet.provider_of(fleet.vantages[v.at()].region) == p).collect()
                    }
                };
                let lost = near.iter().filter(|v| self.findings.lost[v.at()][to.at()].was(now)).count();
                lost >= TWO || self.region_was(fleet, to, now, |t| t.dead)
            }
        }
    }

    /// Records a server's current findings and returns the new false ones.
    fn found(&mut self, fleet: &Fleet, server: usize, state: &State, now: Nanos) -> Vec<Found> {
        let paths = state.paths.iter().map(|p| Found::Path(p.from, p.to));
        let probers = state.cut_off.iter().map(|c| Found::CutOff(c.vantage));
        let all = paths.chain(probers).chain(state.partition.iter().map(|_| Found::Gossip));
        let wrong: BTreeSet<Found> = all.filter(|f| !self.is_found(fleet, (server, state), *f, now)).collect();
        let standing = &mut self.findings.ears[server].standing;
        let new: Vec<Found> = wrong.difference(standing).copied().collect();
        *standing = wrong;
        self.findings.wrong += new.len() as u64;
        new
    }
}

impl World {
    /// Checks a server's findings, after they change and every second.
    pub(crate) fn findings(&mut self, server: usize) {
        let Some(model) = self.servers[server].controller.model() else { return };
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        if server == self.driver() {
            self.watch.apis.look(model.state.apis.iter().map(|t| t.provider).collect(), now);
        }
        for found in self.watch.found(&fleet, server, &model.state, now) {
            self.trace.note(now, || {
                let name = match found {
                    Found::Path(PathFrom::Group(g), to) => {
                        format!("path from {} to {}", fleet.groups[g.at()].name, fleet.regions[to.at()].name)
                    }
                    Found::Path(PathFrom::Provider(p), to) => {
                        format!("path from {} to {}", fleet.providers[p.at()].name, fleet.regions[to.at()].name)
                    }
                    Found::Gossip => "gossip of the server".to_owned(),
                    Found::CutOff(v) => format!("prober {}", fleet.vantages[v.at()].name),
                };
                format!("FALSE finding: {name} is healthy")
            });
        }
    }

    /// Sends each server's gossip member list to its control loop.
    pub(crate) fn hear(&mut self) -> anyhow::Result<()> {
        (0..self.servers.len()).try_for_each(|server| self.hear_by(server))
    }

    /// Mirrors the server's I/O task, and checks that every running, healthy, reachable member is listed.
    fn hear_by(&mut self, number: usize) -> anyhow::Result<()> {
        let (first, now) = (self.server_at(), self.now);
        let server = first + number;
        let Some(of) = self.processes.get(server).filter(|s| s.paused == 0) else { return Ok(()) };
        let Some(node) = &of.node else { return Ok(()) };
        let heard: Vec<String> = node.members().iter().map(|m| m.name.to_string()).collect();
        let well = |p: usize| self.processes[p].node.is_some() && self.watch.unwell[p] <= now;
        let missing: Vec<usize> = (0..first)
            .filter(|v| well(*v) && well(server) && !heard.iter().any(|h| h == self.fleet.vantages[*v].name.as_str()))
            .collect();
        let unheard = &mut self.watch.findings.ears[number].unheard;
        unheard.retain(|v, _| missing.contains(v));
        let mut late = Vec::new();
        for v in missing {
            let (since, said) = unheard.entry(v).or_insert((now, false));
            if *since + HEARD_WITHIN <= now && !std::mem::replace(said, true) {
                late.push(v);
            }
        }
        for v in late {
            let (name, ms) = (&self.fleet.vantages[v].name, HEARD_WITHIN / MILLI);
            self.watch.fault(now, &format!("healthy member `{name}` has been missing from the server's gossip for {ms} ms"));
        }
        let heard = (self.life(server), heard);
        let told = &mut self.watch.findings.ears[number].heard;
        if *told == heard {
            return Ok(());
        }
        told.clone_from(&heard);
        self.feed(number, Input::Members(heard.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;
    use tidegate_domain::{CutOff, CutOffCause, GroupIx, Mono, Name, Partition, PathFailure};

    const TEXT: &str = "apiVersion: tidegate/v1
kind: Scenario
name: findings
spec:
  about: for tests
  lasts: 120s
  network: { delay: 1ms..2ms }
  faults: [ { at: 35s, lasts: 20s, what: WHAT } ]
  expect: { falseFindings: 0 }
";

    fn world(what: &str, until: Nanos) -> World {
        let scenario = Scenario::parse(&TEXT.replace("WHAT", what), std::path::Path::new("findings.yaml")).unwrap();
        let mut world = World::new(&scenario, crate::run::fleet(&scenario).unwrap(), 1, false).unwrap();
        world.run_until(until).unwrap();
        world
    }

    fn vantage(fleet: &Fleet, name: &str) -> VantageIx {
        fleet.vantage(&Name::new(name).unwrap()).unwrap()
    }

    /// All three kinds at once: two gcp probers lost, a prober cut off, and a path from the United States to aws/us-east-1.
    fn all(fleet: &Fleet) -> State {
        let to = fleet.regions.iter().position(|r| r.name.to_string() == "aws/us-east-1").unwrap().into();
        let from = fleet.groups.iter().position(|g| g.name.as_str() == "edge-us").map(GroupIx::from).unwrap();
        let (since, well_since) = (Mono(0), None);
        let path = PathFailure {
            from: PathFrom::Group(from),
            to,
            since,
            well_since,
            failing: 2,
            near: 3,
            well: 4,
            elsewhere: 4,
        };
        let lost = ["gcp-1", "gcp-2"].map(|v| vantage(fleet, v)).to_vec();
        let cause = CutOffCause::References { reached: 0 };
        let cut = CutOff { vantage: vantage(fleet, "gcp-1"), since, cause, well_since };
        State { paths: vec![path], cut_off: vec![cut], partition: Some(Partition { since, lost }), ..State::default() }
    }

    #[test]
    fn what_is_found_and_is_not_so_counts_once_as_long_as_it_stands() {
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
            let (fleet, state) = (Arc::clone(&world.fleet), all(&world.fleet));
            let found = world.watch.found(&fleet, 0, &state, 40 * SECOND);
            assert_eq!(found.len(), wrong, "{what}: {found:?}");
            assert!(world.watch.found(&fleet, 0, &state, 41 * SECOND).is_empty(), "{what}: reported only once");
            assert_eq!(world.watch.findings.wrong, wrong as u64, "{what}");
            let unmet = world.watch.unmet(&fleet, 0).join("; ");
            assert!(unmet.contains("false findings of paths, gossip or probers"), "{unmet}");
            // After the repair, all three findings must become false.
            world.run_until(60 * SECOND).unwrap();
            let before = world.watch.findings.wrong;
            world.watch.found(&fleet, 0, &state, 71 * SECOND);
            assert_eq!(world.watch.findings.wrong - before, 3, "{what}: a stale finding is still accepted");
        }
    }

    #[test]
    fn a_member_that_is_well_and_not_heard_by_the_server_trips() {
        let mut world = world("gossip-cut, of: aws-1", 36 * SECOND);
        let aws = vantage(&world.fleet, "aws-1").at();
        assert!(world.watch.unwell[aws] > world.now);
        world.run_until(45 * SECOND).unwrap();
        assert_eq!(world.watch.faults, Vec::<String>::new(), "it is unreachable");
        world.watch.unwell[aws] = 0;
        world.run_until(50 * SECOND).unwrap();
        assert_eq!(world.watch.faults, Vec::<String>::new());
        world.run_until(53 * SECOND).unwrap();
        assert_eq!(world.watch.faults.len(), 1, "{:?}", world.watch.faults);
        assert!(world.watch.faults[0].contains("`aws-1` has been missing"), "{:?}", world.watch.faults);
    }
}
