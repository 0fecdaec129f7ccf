//! Counts what should not have happened: attempts to failed providers, requests to drained ones, and stale or missing
//! resources.

use super::RunRecords;
use super::span::ScenarioSpan;
use crate::backend::BASELINE_PROXY;
use crate::raw::AttemptsLine;
use crate::schema::Measures;
use std::collections::{BTreeMap, BTreeSet};

/// Total increase of a counter over ordered readings. A decrease means that the process restarted.
fn growth(readings: &[&AttemptsLine], count: impl Fn(&AttemptsLine) -> u64) -> u64 {
    let step = |pair: &[&AttemptsLine]| {
        let (was, now) = (count(pair[0]), count(pair[1]));
        now.checked_sub(was).unwrap_or(now)
    };
    readings.windows(2).map(step).sum()
}

impl RunRecords {
    /// Counts attempts to the failed providers, before and after each proxy's acknowledgement.
    pub(super) fn count_attempts(&self, m: &mut Measures, scenario: &ScenarioSpan, includes: impl Fn(&str) -> bool) {
        let (from, end) = scenario.span();
        if scenario.dead.is_empty() {
            return;
        }
        let end = scenario.repaired.unwrap_or(end);
        for proxy in self.metadata.proxies.iter().filter(|p| includes(p)) {
            for provider in &scenario.dead {
                let readings =
                    self.tries.iter().filter(|t| &t.proxy == proxy && &t.provider == provider && t.t_ns <= end);
                let readings: Vec<&AttemptsLine> = readings.collect();
                let Some(first) = readings.iter().rposition(|t| t.t_ns <= from) else { continue };
                let acked = scenario.acked_by(proxy).and_then(|at| readings.iter().position(|t| t.t_ns >= at));
                let acked = acked.unwrap_or(readings.len() - 1).max(first);
                // Count by start time: a connection that fails after the acknowledgement may have been opened before
                // it.
                let after = growth(&readings[acked..], |t| t.begun);
                // Started attempts may be counted twice, so take the smaller of the two counters.
                let later = growth(&readings[acked..], |t| t.tries).min(after);
                let before = growth(&readings[first..], |t| t.tries).saturating_sub(later);
                m.reached_dead_before_ack += before;
                m.reached_dead_after_ack += after;
                let count = m.by_proxy.entry(proxy.clone()).or_default();
                count.reached_dead_before_ack += before;
                count.reached_dead_after_ack += after;
            }
        }
    }

    /// Requests that reached a drained provider after it was reported empty.
    pub(super) fn reached_drained(&self, scenario: &ScenarioSpan) -> u64 {
        let hosts = |provider: &str, endpoint: &str| {
            self.metadata.topology.region_of(endpoint).is_some_and(|r| r.provider == provider)
        };
        let ours = self.served.iter().filter(|s| s.proxy != BASELINE_PROXY);
        let seen = |s: &&crate::raw::ServedRequest| {
            scenario.emptied.iter().any(|(p, from, until)| (*from..*until).contains(&s.t_ns) && hosts(p, &s.endpoint))
        };
        ours.filter(seen).count() as u64
    }

    /// Counts responses after the server's restart that had an older generation than the subscriber held before the
    /// kill, removed a resource, or emptied an assignment.
    pub(super) fn empty_or_older(&self, scenario: &ScenarioSpan) -> u64 {
        let (Some(killed), Some(back)) = (scenario.server_killed, scenario.server_back) else { return 0 };
        let end = scenario.end.unwrap_or(u64::MAX);
        let mut newest: BTreeMap<&str, u64> = BTreeMap::new();
        let mut filled: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let mut wrong = 0;
        for line in &self.received {
            let node = line.node.as_str();
            let assignments = || line.resources.iter().filter(|_| line.kind == "EDS").map(String::as_str);
            if line.t_ns < killed {
                let known = newest.entry(node).or_default();
                *known = (*known).max(line.generation.unwrap_or(0));
                let non_empty = filled.entry(node).or_default();
                for name in assignments() {
                    if line.empty.iter().any(|empty| empty == name) {
                        non_empty.remove(name);
                    } else {
                        non_empty.insert(name);
                    }
                }
            } else if (back..=end).contains(&line.t_ns) {
                let older = line.generation < newest.get(node).copied();
                let emptied =
                    line.empty.iter().any(|e| filled.get(node).is_some_and(|names| names.contains(e.as_str())));
                wrong += u64::from(older || emptied || !line.removed.is_empty());
            }
        }
        wrong
    }

    /// For `forbidden-cheapest`: whole seconds in which the forbidden region served none of the class permitted there.
    /// It must remain a candidate throughout, or the residency rule was not really tested.
    pub(super) fn idle_forbidden_s(&self, scenario: &ScenarioSpan) -> u64 {
        if scenario.name != "forbidden-cheapest" {
            return 0;
        }
        const SECOND: u64 = 1_000_000_000;
        let (from, to) = scenario.span();
        let belgium =
            |endpoint: &str| self.metadata.topology.region_of(endpoint).is_some_and(|r| r.jurisdiction == "BE");
        let succeeded = self.served.iter().filter(|s| s.proxy != BASELINE_PROXY && s.status == 200);
        let in_belgium = succeeded.filter(|s| (from..to).contains(&s.t_ns) && belgium(&s.endpoint));
        let served: BTreeSet<u64> = in_belgium.map(|s| (s.t_ns - from) / SECOND).collect();
        (to.saturating_sub(from) / SECOND).saturating_sub(served.len() as u64)
    }
}
