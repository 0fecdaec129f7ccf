//! Measures leadership changes in a scenario and their effect on subscribers, from the servers' events and the
//! subscribers' records.

use super::span::ScenarioSpan;
use super::{ACTIVITY_WINDOW_NS, RunRecords};
use crate::backend::BASELINE_PROXY;
use crate::clock::ms_between;
use crate::network::is_within;
use crate::raw::{ServerLine, Traffic};
use crate::schema::ServerMeasures;
use std::collections::BTreeMap;

/// Resource types that get a response on every new stream, even if nothing changed.
const ALWAYS_ANSWERED: [&str; 2] = ["CDS", "LDS"];

impl RunRecords {
    /// Returns `None` if there was only one server.
    pub(super) fn servers(&self, scenario: &ScenarioSpan) -> Option<ServerMeasures> {
        if self.metadata.topology.servers.len() < 2 {
            return None;
        }
        let (from, to) = scenario.span();
        let elections: Vec<(u64, &str)> = self.server_lines.iter().filter_map(elected_leader).collect();
        let leader = elections.iter().filter(|(t, _)| *t < from).max_by_key(|(t, _)| *t).map_or("", |(_, s)| *s);
        let later = || elections.iter().filter(|(t, _)| (from..to).contains(t));
        let taken = later().filter(|(_, s)| *s != leader).map(|(t, _)| *t).min();
        let is_dead = |site: &str| scenario.dead.iter().any(|dead| is_within(site, dead));
        let (left, moved) = self.moved(leader, from, to);
        Some(ServerMeasures {
            failure_mode: scenario.failure_mode.clone(),
            leader: leader.to_owned(),
            store_leader_died: self.store_leader_at(from).is_some_and(is_dead),
            dead_share_bps: self.dead_share_bps(scenario),
            takeover_ms: taken.map(|t| ms_between(from, t)),
            terms: later().count() as u64,
            changed_resources: self.changed_resources(from, to),
            moved: left,
            moved_ms: moved.map(|t| ms_between(from, t)),
            moved_bytes: moved.map(|t| self.bytes_between(from, t, |line| line.read + line.written)),
            moved_bytes_from_servers: moved.map(|t| self.bytes_between(from, t, |line| line.read)),
        })
    }

    fn store_leader_at(&self, by: u64) -> Option<&str> {
        self.server_lines.iter().rev().find_map(|line| match line {
            ServerLine::StoreLeader { t_ns, place } if *t_ns <= by => Some(place.as_str()),
            _ => None,
        })
    }

    fn dead_share_bps(&self, scenario: &ScenarioSpan) -> u64 {
        let (from, _) = scenario.span();
        let dead = |endpoint: &str| {
            self.metadata.topology.region_of(endpoint).is_some_and(|r| scenario.dead.contains(&r.provider))
        };
        let before = from.saturating_sub(ACTIVITY_WINDOW_NS)..from;
        let all = self.served.iter().filter(|s| s.proxy != BASELINE_PROXY && before.contains(&s.t_ns));
        let (died, all) = all.fold((0, 0_u64), |(d, n), s| (d + u64::from(dead(&s.endpoint)), n + 1));
        died * 10_000 / all.max(1)
    }

    fn changed_resources(&self, from: u64, to: u64) -> u64 {
        let mut held: BTreeMap<(&str, &str, &str), &str> = BTreeMap::new();
        let mut changed = 0;
        for line in self.received.iter().filter(|line| line.t_ns < to) {
            let key = |name| (line.node.as_str(), line.kind.as_str(), name);
            for (name, version) in line.resources.iter().zip(&line.versions) {
                let other = held.insert(key(name.as_str()), version).is_none_or(|was| was != version);
                changed += u64::from(other && line.t_ns >= from);
            }
            for name in &line.removed {
                let had = held.remove(&key(name.as_str())).is_some();
                changed += u64::from(had && line.t_ns >= from);
            }
        }
        changed
    }

    /// Returns how many synthetic subscribers were connected to `leader`, and the time by which other servers had
    /// served them all. The time is `None` if any of them was never served.
    fn moved(&self, leader: &str, from: u64, to: u64) -> (u64, Option<u64>) {
        let at = self.metadata.topology.servers.iter().find(|s| s.name == leader);
        let at = at.map(|s| format!("http://{}", s.ads)).unwrap_or_default();
        let before = self.received.iter().filter(|line| line.t_ns < from);
        let connected: BTreeMap<&str, &str> = before.map(|line| (line.node.as_str(), line.server.as_str())).collect();
        let left: Vec<&str> = connected.into_iter().filter(|(_, server)| *server == at).map(|(node, _)| node).collect();
        let mut answered: BTreeMap<(&str, &str), u64> = BTreeMap::new();
        for line in self.received.iter().filter(|line| (from..to).contains(&line.t_ns) && line.server != at) {
            answered.entry((&line.node, &line.kind)).or_insert(line.t_ns);
        }
        let served = |node: &&str| {
            let times = ALWAYS_ANSWERED.map(|kind| answered.get(&(*node, kind)).copied());
            times.into_iter().collect::<Option<Vec<u64>>>()?.into_iter().max()
        };
        let times: Option<Vec<u64>> = left.iter().map(served).collect();
        (left.len() as u64, times.and_then(|times| times.into_iter().max()))
    }

    /// Counts up to the first sample after `to`, so that the last response is included.
    fn bytes_between(&self, from: u64, to: u64, sum: fn(&Traffic) -> u64) -> u64 {
        let before = self.traffic.iter().rev().find(|line| line.t_ns <= from).map_or(0, sum);
        let after = self.traffic.iter().find(|line| line.t_ns >= to).or(self.traffic.last()).map_or(0, sum);
        after.saturating_sub(before)
    }
}

fn elected_leader(line: &ServerLine) -> Option<(u64, &str)> {
    match line {
        ServerLine::LeaderElected { t_ns, server, .. } => Some((*t_ns, server)),
        _ => None,
    }
}
