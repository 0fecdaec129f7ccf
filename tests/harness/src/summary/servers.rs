//! Measures leadership changes in a scenario and their effect on subscribers, from the servers' events and the
//! subscribers' records.

use super::span::StorySpan;
use super::{CARRIES_NS, Run};
use crate::backend::ANCHOR;
use crate::clock::ms_between;
use crate::network::stands_at;
use crate::raw::{ServerLine, Traffic};
use crate::shape::Servers;
use std::collections::BTreeMap;

/// Resource types that get a response on every new stream, even if nothing changed.
const ALWAYS_ANSWERED: [&str; 2] = ["CDS", "LDS"];

impl Run {
    /// Returns `None` if there was only one server.
    pub(super) fn servers(&self, story: &StorySpan) -> Option<Servers> {
        if self.facts.topology.servers.len() < 2 {
            return None;
        }
        let (from, to) = story.span();
        let drove: Vec<(u64, &str)> = self.said.iter().filter_map(drives).collect();
        let driver = drove.iter().filter(|(t, _)| *t < from).max_by_key(|(t, _)| *t).map_or("", |(_, s)| *s);
        let later = || drove.iter().filter(|(t, _)| (from..to).contains(t));
        let taken = later().filter(|(_, s)| *s != driver).map(|(t, _)| *t).min();
        let (left, moved) = self.moved(driver, from, to);
        Some(Servers {
            way: story.way.clone(),
            driver: driver.to_owned(),
            store_leader_died: self.store_led(from).is_some_and(|at| story.dead.iter().any(|dead| stands_at(at, dead))),
            dead_share_bps: self.dead_share_bps(story),
            takeover_ms: taken.map(|t| ms_between(from, t)),
            terms: later().count() as u64,
            changed_resources: self.changed_resources(from, to),
            moved: left,
            moved_ms: moved.map(|t| ms_between(from, t)),
            moved_bytes: moved.map(|t| self.bytes_between(from, t, |line| line.read + line.written)),
            moved_bytes_from_servers: moved.map(|t| self.bytes_between(from, t, |line| line.read)),
        })
    }

    fn store_led(&self, by: u64) -> Option<&str> {
        self.said.iter().rev().find_map(|line| match line {
            ServerLine::StoreLed { t_ns, place } if *t_ns <= by => Some(place.as_str()),
            _ => None,
        })
    }

    fn dead_share_bps(&self, story: &StorySpan) -> u64 {
        let (from, _) = story.span();
        let dead =
            |endpoint: &str| self.facts.topology.region_of(endpoint).is_some_and(|r| story.dead.contains(&r.provider));
        let before = from.saturating_sub(CARRIES_NS)..from;
        let all = self.served.iter().filter(|s| s.proxy != ANCHOR && before.contains(&s.t_ns));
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

    /// Returns how many synthetic subscribers were connected to `driver`, and when the last was served by another
    /// server, if all were.
    fn moved(&self, driver: &str, from: u64, to: u64) -> (u64, Option<u64>) {
        let at = self.facts.topology.servers.iter().find(|s| s.name == driver);
        let at = at.map(|s| format!("http://{}", s.ads)).unwrap_or_default();
        let before = self.received.iter().filter(|line| line.t_ns < from);
        let stood: BTreeMap<&str, &str> = before.map(|line| (line.node.as_str(), line.server.as_str())).collect();
        let left: Vec<&str> = stood.into_iter().filter(|(_, server)| *server == at).map(|(node, _)| node).collect();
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

fn drives(line: &ServerLine) -> Option<(u64, &str)> {
    match line {
        ServerLine::Drives { t_ns, server, .. } => Some((*t_ns, server)),
        _ => None,
    }
}
