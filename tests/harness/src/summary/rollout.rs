//! Measures two rollouts in a scenario: a bad configuration, then a good one. The server's records give the stages.
//! The proxies' responses show which configuration each proxy had.

use super::RunRecords;
use super::span::ScenarioSpan;
use crate::backend::BASELINE_PROXY;
use crate::clock::ms_between;
use crate::raw::{DomainCheck, RequestOutcome, ServerLine};
use crate::schema::RolloutMeasures;
use std::collections::BTreeSet;

/// A proxy's threads switch configuration one by one. All have reverted this long after the first one.
const THREAD_LAG_NS: u64 = 100_000_000;

impl RunRecords {
    /// Returns `None` if no canary ran.
    pub(super) fn rollout(&self, scenario: &ScenarioSpan) -> Option<RolloutMeasures> {
        let (_, end) = scenario.span();
        let bad = *scenario.applied.first()?;
        let good = scenario.applied.get(1).copied().unwrap_or(end);
        let stages =
            |from: u64, to: u64| self.server_lines.iter().filter_map(stage).filter(move |s| (from..to).contains(&s.0));
        let reached =
            |from: u64, to: u64, wanted: &str| stages(from, to).find(|s| s.2 == wanted).map(|s| ms_between(from, s.0));
        let (tried, edge, _) = stages(bad, good).next()?;
        let named = |from: u64, to: u64| self.domain_checks.iter().filter(move |n| (from..to).contains(&n.t_ns));
        let on_canary: Vec<&DomainCheck> = named(bad, good).filter(|n| n.proxy == edge).collect();
        let reverted = on_canary.iter().rposition(|n| n.recognised).and_then(|last| on_canary.get(last + 1));
        let reverted = reverted.map_or(good, |n| n.t_ns + THREAD_LAG_NS);
        let failed = self.sent.iter().filter(|s| s.outcome == RequestOutcome::Failed);
        let failed = failed.filter(|s| s.proxy != BASELINE_PROXY && scenario.contains(s));
        let (failed_there, failed_elsewhere): (Vec<_>, Vec<_>) =
            failed.partition(|s| s.proxy == edge && s.t_sched_ns < reverted);
        let leaked: BTreeSet<&str> =
            named(bad, good).filter(|n| n.recognised && n.proxy != edge).map(|n| n.proxy.as_str()).collect();
        let first = |proxy: &String| named(good, end).find(|n| n.recognised && n.proxy == *proxy).map(|n| n.t_ns);
        let all: Option<Vec<u64>> = self.metadata.proxies.iter().filter(|p| *p != BASELINE_PROXY).map(first).collect();
        Some(RolloutMeasures {
            edge: edge.to_owned(),
            tried_ms: ms_between(bad, tried),
            rolled_back_ms: reached(bad, good, "rolled back"),
            failed_there: failed_there.len() as u64,
            failed_elsewhere: failed_elsewhere.len() as u64,
            leaked_to: leaked.into_iter().map(str::to_owned).collect(),
            taken_ms: reached(good, end, "taken"),
            all_have_ms: all.and_then(|times| times.into_iter().max()).map(|t| ms_between(good, t)),
        })
    }
}

/// Extracts the time, canary edge and stage of a rollout line.
fn stage(line: &ServerLine) -> Option<(u64, &str, &str)> {
    match line {
        ServerLine::Rollout { t_ns, edge, stage } => Some((*t_ns, edge, stage)),
        _ => None,
    }
}
