//! Measures two rollouts in a scenario: a bad configuration, then a good one. Stages come from the server's records,
//! and which proxies had each from their responses.

use super::Run;
use super::span::StorySpan;
use crate::backend::ANCHOR;
use crate::clock::ms_between;
use crate::raw::{Named, Outcome, ServerLine};
use crate::shape::Rollout;
use std::collections::BTreeSet;

/// A proxy's threads switch configuration one by one. This long after one has reverted, all have.
const THREADS_NS: u64 = 100_000_000;

impl Run {
    /// Returns `None` if no canary ran.
    pub(super) fn rollout(&self, story: &StorySpan) -> Option<Rollout> {
        let (_, end) = story.span();
        let bad = *story.applied.first()?;
        let sound = story.applied.get(1).copied().unwrap_or(end);
        let stages = |from: u64, to: u64| self.said.iter().filter_map(stage).filter(move |s| (from..to).contains(&s.0));
        let came =
            |from: u64, to: u64, word: &str| stages(from, to).find(|s| s.2 == word).map(|s| ms_between(from, s.0));
        let (tried, edge, _) = stages(bad, sound).next()?;
        let named = |from: u64, to: u64| self.named.iter().filter(move |n| (from..to).contains(&n.t_ns));
        let there: Vec<&Named> = named(bad, sound).filter(|n| n.proxy == edge).collect();
        let rid = there.iter().rposition(|n| n.knows).and_then(|last| there.get(last + 1));
        let rid = rid.map_or(sound, |n| n.t_ns + THREADS_NS);
        let failed = self.sent.iter().filter(|s| s.outcome == Outcome::Failed && s.proxy != ANCHOR && story.holds(s));
        let (failed_there, failed_elsewhere): (Vec<_>, Vec<_>) =
            failed.partition(|s| s.proxy == edge && s.t_sched_ns < rid);
        let told: BTreeSet<&str> =
            named(bad, sound).filter(|n| n.knows && n.proxy != edge).map(|n| n.proxy.as_str()).collect();
        let first = |proxy: &String| named(sound, end).find(|n| n.knows && n.proxy == *proxy).map(|n| n.t_ns);
        let all: Option<Vec<u64>> = self.facts.proxies.iter().filter(|p| *p != ANCHOR).map(first).collect();
        Some(Rollout {
            edge: edge.to_owned(),
            tried_ms: ms_between(bad, tried),
            rolled_back_ms: came(bad, sound, "rolled back"),
            failed_there: failed_there.len() as u64,
            failed_elsewhere: failed_elsewhere.len() as u64,
            told_elsewhere: told.into_iter().map(str::to_owned).collect(),
            taken_ms: came(sound, end, "taken"),
            all_have_ms: all.and_then(|times| times.into_iter().max()).map(|t| ms_between(sound, t)),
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
