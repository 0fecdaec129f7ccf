//! Measures cost-driven moves and evictions in a scenario.

use super::RunRecords;
use super::span::ScenarioSpan;
use crate::clock::ms_between;
use crate::fleet_dir::BELGIUM;
use crate::raw::{ServedRequest, ServerLine};
use crate::scenarios::cost::{CLASS, POOL};
use crate::schema::{CostMeasures, EvictionMeasures};
use std::collections::{BTreeMap, BTreeSet};

/// Window over which load is counted.
const SPAN_NS: u64 = 5_000_000_000;

impl RunRecords {
    fn served_in<'a>(&'a self, region: &'a str, from: u64, to: u64) -> impl Iterator<Item = &'a ServedRequest> {
        let in_region =
            move |s: &&ServedRequest| self.metadata.topology.region_of(&s.endpoint).is_some_and(|r| r.name == region);
        self.served.iter().filter(move |s| (from..to).contains(&s.t_ns)).filter(in_region)
    }

    /// Returns `None` if there were no cost decisions.
    pub(super) fn cost(&self, scenario: &ScenarioSpan) -> Option<CostMeasures> {
        let (mut m, mut moving, (_, end)) = (CostMeasures::default(), BTreeMap::new(), scenario.span());
        let mut arrived = false;
        for line in &self.server_lines {
            let ServerLine::CostDecided { t_ns, class, group, hourly_micros, decision } = line else { continue };
            let is_move = decision.outcome == "moves";
            let begins = moving.insert((class, group), is_move) != Some(true) && is_move;
            let evidence = decision.evidence.as_ref();
            let justified = evidence.is_some_and(|e| e.has_micros >= e.needs_micros && e.saving_micros > e.cost_micros);
            m.unfounded_moves += u64::from(begins && !justified);
            if class == CLASS {
                m.refusals += u64::from(!is_move && decision.outcome != "best" && decision.evidence.is_some());
                m.moves += u64::from(begins);
                m.spike_to_move_ms =
                    m.spike_to_move_ms.or(scenario.spiked.filter(|_| begins).map(|at| ms_between(at, *t_ns)));
                if !arrived {
                    (m.hourly_peak_micros, m.hourly_end_micros) =
                        (m.hourly_peak_micros.max(*hourly_micros), *hourly_micros);
                }
                arrived |= m.moves > 0 && !is_move;
            }
        }
        if moving.is_empty() {
            return None;
        }
        // A retry after a slow attempt may go to any permitted region regardless of weight, so exclude late requests.
        let late = self.sent.iter().filter(|s| s.t_done_ns.saturating_sub(s.t_sched_ns) > super::LATE_NS);
        let late: BTreeSet<&str> = late.map(|s| s.id.as_str()).collect();
        let at_azure = self.served_in(POOL, end.saturating_sub(SPAN_NS), end);
        m.left_at_azure = at_azure.filter(|s| s.class == "eu" && !late.contains(s.id.as_str())).count() as u64;
        for served in self.served_in(BELGIUM, 0, u64::MAX) {
            *if served.class == "open" { &mut m.belgium_open } else { &mut m.belgium_others } += 1;
        }
        Some(m)
    }

    /// Returns `None` if no instance was evicted.
    pub(super) fn storm(&self, scenario: &ScenarioSpan) -> Option<EvictionMeasures> {
        let (first, last, end) = (*scenario.noticed.values().min()?, *scenario.evicted.values().max()?, scenario.end?);
        let regions = &self.metadata.topology.regions;
        let pool = regions.iter().find(|r| r.name == POOL)?;
        let machines = pool.endpoints.len() as u64;
        let emptied = scenario.evicted.keys().filter_map(|name| {
            Some(ms_between(*scenario.noticed.get(name)?, self.served.iter().rfind(|s| s.endpoint == *name)?.t_ns))
        });
        let emptied: Vec<i64> = emptied.collect();
        let load =
            |region: &str, until: u64| self.served_in(region, until.saturating_sub(SPAN_NS), until).count() as u64;
        let gains: Vec<u64> = regions.iter().map(|r| load(&r.name, end).saturating_sub(load(&r.name, first))).collect();
        // Allow 20% for randomness: a few instances get a few hundred requests by weighted random choice.
        let spared = machines.saturating_sub(scenario.noticed.len() as u64);
        let limit = |milli_rps: u64| milli_rps * (SPAN_NS / 1_000_000_000) / 1_000 * 6 / 5;
        let over = |from: &u64| {
            let stayed =
                self.served_in(POOL, *from, from + SPAN_NS).filter(|s| !scenario.noticed.contains_key(&s.endpoint));
            stayed.count() as u64 > limit(pool.safe_milli_rps * spared / machines)
                || regions.iter().any(|r| load(&r.name, from + SPAN_NS) > limit(r.safe_milli_rps))
        };
        Some(EvictionMeasures {
            machines,
            evicted: emptied.len() as u64,
            within_ms: ms_between(first, last),
            notice_to_empty_ms: emptied.into_iter().max()?,
            largest_gain_bps: gains.iter().max()? * 10_000 / gains.iter().sum::<u64>().max(1),
            spans_over_limit: (first..end).step_by(SPAN_NS as usize).filter(over).count() as u64,
        })
    }
}
