//! Checks the records of a scenario against the outages and the forbidden countries that it has marked.

use super::{RunRecords, ScenarioSpan};
use crate::cells::CellScenario;
use crate::raw::{Mark, MarkKind, RequestOutcome, SentRequest, ServedRequest};
use crate::scenarios::application::APPLICATION_MOVE;
use std::collections::HashMap;

impl RunRecords {
    fn marks_of<'a>(&'a self, scenario: &'a ScenarioSpan) -> impl DoubleEndedIterator<Item = &'a Mark> {
        self.marks.iter().filter(|mark| mark.scenario == scenario.name)
    }

    /// Counts the failed and shed requests that overlap no outage. `None` in scenarios that mark no outages.
    pub(super) fn lost_outside_outages(&self, scenario: &ScenarioSpan) -> Option<u64> {
        let has_cells = CellScenario::ALL.iter().any(|known| known.name() == scenario.name);
        let has_marks = self.marks_of(scenario).any(|mark| matches!(mark.what, MarkKind::Outage { .. }));
        if !has_cells && !has_marks && ![APPLICATION_MOVE, "all-down"].contains(&scenario.name.as_str()) {
            return None;
        }
        let mut outages: Vec<(u64, u64)> = Vec::new();
        for mark in self.marks_of(scenario) {
            match (&mark.what, outages.last_mut()) {
                (MarkKind::Outage { lasts: true }, _) => outages.push((mark.t_ns, u64::MAX)),
                (MarkKind::Outage { lasts: false }, Some((_, end))) => *end = mark.t_ns,
                _ => {}
            }
        }
        let is_excused = |s: &SentRequest| outages.iter().any(|(from, to)| s.t_done_ns >= *from && s.t_sched_ns < *to);
        let lost = self.sent.iter().filter(|s| matches!(s.outcome, RequestOutcome::Failed | RequestOutcome::Shed));
        Some(lost.filter(|sent| scenario.contains(sent) && !is_excused(sent)).count() as u64)
    }

    /// Counts the requests that were sent while a country was marked as forbidden, and reached a backend there.
    pub(super) fn served_against_marks(&self, scenario: &ScenarioSpan) -> u64 {
        let is_rule = |mark: &&Mark| matches!(mark.what, MarkKind::Forbidden { .. } | MarkKind::Permitted { .. });
        let rules: Vec<&Mark> = self.marks_of(scenario).filter(is_rule).collect();
        if rules.is_empty() {
            return 0;
        }
        let (topology, end) = (&self.metadata.topology, scenario.span().1);
        let due: HashMap<&str, u64> = self.sent.iter().map(|s| (s.id.as_str(), s.t_sched_ns)).collect();
        let is_forbidden = |served: &ServedRequest| {
            let at = due.get(served.id.as_str()).copied().filter(|at| *at < end)?;
            let (here, from) = (&topology.region_of(&served.endpoint)?.jurisdiction, topology.proxy(&served.proxy)?);
            rules.iter().rev().find_map(|mark| match &mark.what {
                MarkKind::Permitted { country } if country == here && mark.t_ns <= served.t_ns => Some(false),
                MarkKind::Forbidden { country, group } if country == here && mark.t_ns <= at => {
                    group.as_ref().is_none_or(|group| *group == from.group).then_some(true)
                }
                _ => None,
            })
        };
        self.served.iter().filter(|served| is_forbidden(served) == Some(true)).count() as u64
    }
}
