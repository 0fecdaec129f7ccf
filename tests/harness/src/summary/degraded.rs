//! Measures a degraded region that passes health checks: how soon its weight fell and how many requests failed
//! meanwhile. Weights come from the server's records, and requests from the generator's and backends'.

use super::RunRecords;
use super::span::ScenarioSpan;
use crate::clock::ms_between;
use crate::raw::{RequestOutcome, ServerLine};
use crate::schema::DegradedMeasures;

/// Time after the fault from which only probes may reach the region.
const EMPTY_BY_NS: u64 = 15_000_000_000;
/// Failures are counted until this long after the region is empty.
const AFTER_NS: u64 = 30_000_000_000;

impl RunRecords {
    /// Returns `None` if the scenario has no degraded region.
    pub(super) fn degraded(
        &self,
        scenario: &ScenarioSpan,
        includes: impl Fn(&str) -> bool,
        steered: bool,
    ) -> Option<DegradedMeasures> {
        let (region, (from, to)) = (scenario.degraded.as_deref()?, scenario.span());
        let until = scenario.repaired.unwrap_or(to);
        let weights: Vec<(u64, u64)> = self.weights(region, scenario.begin, to);
        let before = weights.iter().rev().find(|(t, _)| *t <= from).map_or(0, |(_, bps)| *bps);
        let during = || weights.iter().filter(|(t, _)| (from..until).contains(t));
        let gone = during().find(|(_, bps)| *bps == 0).map(|(t, _)| *t);
        let mut out =
            DegradedMeasures { region: region.to_owned(), weight_before_bps: before, ..DegradedMeasures::default() };
        if steered {
            out.weight_falls_ms = during().find(|(_, bps)| *bps < before).map(|(t, _)| ms_between(from, *t));
            out.weight_gone_ms = gone.map(|t| ms_between(from, t));
            let after = weights.iter().filter(|(t, _)| *t >= until).collect::<Vec<_>>();
            out.falls_after_repair = after.windows(2).filter(|w| w[1].1 < w[0].1).count() as u64;
            let back = after.iter().find(|(_, bps)| *bps * 10 >= before * 9);
            out.back_after_repair_ms = back.map(|(t, _)| ms_between(until, *t));
        }
        let window_end = gone.map_or(until, |t| t + AFTER_NS).min(until);
        out.window_ms = ms_between(from, window_end);
        let (mut before_ns, mut during_ns) = (Vec::new(), Vec::new());
        let in_region = |endpoint: &str| self.metadata.topology.region_of(endpoint).is_some_and(|r| r.name == region);
        for sent in self.sent.iter().filter(|s| includes(&s.proxy)) {
            if !sent.slow && in_region(&sent.endpoint) && sent.t_sched_ns >= scenario.begin && sent.t_sched_ns < until {
                let latencies = if sent.t_sched_ns < from { &mut before_ns } else { &mut during_ns };
                latencies.push(sent.t_done_ns.saturating_sub(sent.t_sched_ns));
            }
            // A 451 cannot fail.
            if !(from..window_end).contains(&sent.t_sched_ns) || sent.outcome == RequestOutcome::Refused451 {
                continue;
            }
            let failed = u64::from(sent.outcome == RequestOutcome::Failed);
            let (failures, total) = match sent.method.as_str() {
                "GET" => (&mut out.failed_get, &mut out.get),
                _ => (&mut out.failed_post, &mut out.post),
            };
            *failures += failed;
            *total += 1;
        }
        (out.p99_before_us, out.p99_during_us) = (p99_us(before_ns), p99_us(during_ns));
        for served in self.served.iter().filter(|s| includes(&s.proxy) && (from..until).contains(&s.t_ns)) {
            if in_region(&served.endpoint) {
                out.answered_there += 1;
                out.errors_there += u64::from(served.status >= 500);
                out.reached_after_15s += u64::from(served.t_ns >= from + EMPTY_BY_NS);
            }
        }
        Some(out)
    }

    /// The region's recorded weights during the scenario, with their times.
    fn weights(&self, region: &str, begin: u64, end: u64) -> Vec<(u64, u64)> {
        let weight = |line: &ServerLine| match line {
            ServerLine::Weight { t_ns, region: r, bps } if r == region => Some((*t_ns, *bps)),
            _ => None,
        };
        self.server_lines.iter().filter_map(weight).filter(|(t, _)| (begin..=end).contains(t)).collect()
    }
}

/// The p99 in microseconds, or `None` with fewer than 100 samples.
fn p99_us(mut times: Vec<u64>) -> Option<u64> {
    times.sort_unstable();
    let at = (times.len() * 99).div_ceil(100).checked_sub(1)?;
    (times.len() >= 100).then(|| times[at] / 1000)
}
