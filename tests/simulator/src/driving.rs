//! Of several servers one drives: whether one does whenever one could, what came under a term that was over, and every plan that was
//! kept, judged once, whoever made it.
//!
//! Owns the counting. Refuses to know how a server is chosen.

use crate::check::{self, Stamp, limits::within_limits, terms::Held};
use crate::subscribers::Offer;
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::World;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::Plan;
use tidegate_store::record::CommittedPlan;

/// Who has just got a way to the store back asks it again within so long.
const ASKS_AGAIN: Nanos = SECOND;

/// A time in which nobody drove.
#[derive(Debug, Clone, Copy)]
struct Gap {
    from: Nanos,
    /// The newest term when it began.
    term: u64,
    /// For how long of it one server could have driven, all the time.
    waited: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// The highest that was taken.
    pub(crate) newest: u64,
    by: BTreeMap<u64, usize>,
    /// Writes that came under a term that was over.
    pub(crate) late: u64,
    /// Since when each server could drive.
    able: Vec<Option<Nanos>>,
    /// When that was last looked at.
    looked: Nanos,
    gaps: Vec<Gap>,
    /// The last of these lasts.
    idle: bool,
    /// For tests of the checks: servers doubt nothing.
    pub(crate) credulous: bool,
}

impl Terms {
    /// A server has taken a term: whoever waits for a driver begins to wait anew.
    pub(crate) fn taken(&mut self, term: u64, server: usize, now: Nanos) {
        self.newest = self.newest.max(term);
        self.by.insert(term, server);
        if self.idle {
            self.gaps.push(Gap { from: now, term: self.newest, waited: 0 });
        }
    }

    /// Who could drive now, and whether one of them does.
    pub(crate) fn look(&mut self, able: &[bool], drives: bool, now: Nanos) {
        self.able.resize(able.len(), None);
        for (since, able) in self.able.iter_mut().zip(able) {
            *since = if *able { since.or(Some(now)) } else { None };
        }
        if !self.idle && !drives {
            self.gaps.push(Gap { from: now, term: self.newest, waited: 0 });
        }
        let first = self.able.iter().flatten().min().map(|able| able + ASKS_AGAIN);
        if let (Some(gap), Some(first)) = (self.gaps.last_mut().filter(|_| self.idle), first) {
            gap.waited = gap.waited.max(now.saturating_sub(first.max(gap.from)));
        }
        self.idle = !drives;
    }

    /// How long nobody drove though one could, wherever another then took over; the start is none of these.
    pub(crate) fn changes(&self) -> Vec<Nanos> {
        let next = self.gaps.iter().skip(1).map(|g| g.term).chain([self.newest]);
        let changed = self.gaps.iter().zip(next).filter(|(gap, next)| gap.term > 0 && gap.term < *next);
        changed.map(|(gap, _)| gap.waited).collect()
    }

    /// Whether there was a time without a driver, but for the start.
    pub(crate) fn was_idle(&self) -> bool {
        self.gaps.iter().any(|gap| gap.term > 0)
    }

    /// What does not meet the expectation, in sentences.
    pub(crate) fn unmet(&self, limit: Nanos) -> Vec<String> {
        let say = |gap: &Gap| {
            let (at, waited, ms) = (gap.from / SECOND, gap.waited / MILLI, limit / MILLI);
            format!("from {at} s on nobody drove for {waited} ms though a server could, expected within {ms} ms")
        };
        self.gaps.iter().filter(|gap| gap.waited > limit).map(say).collect()
    }
}

impl World {
    /// Whoever drives; where nobody does, whoever did last.
    pub(crate) fn driver(&self) -> usize {
        let runs = |s: usize| self.processes.get(self.server_at() + s).is_some_and(|p| p.node.is_some());
        let drives = |s: &usize| runs(*s) && self.servers[*s].controller.drives();
        let last = self.watch.terms.by.values().next_back().copied();
        last.filter(drives).or_else(|| (0..self.servers.len()).find(drives)).or(last).unwrap_or(0)
    }

    /// Whether one of several servers drives now.
    pub(crate) fn driven(&mut self) {
        let able: Vec<bool> = (0..self.servers.len()).map(|server| self.can_drive(server)).collect();
        let driver = able.iter().zip(&self.servers).find(|(able, server)| **able && server.controller.drives());
        // One that hears too few probers hands over to any server that hears them: if it goes on, there is none.
        let hears = driver.is_none_or(|(_, server)| server.controller.driver().is_some_and(|row| !row.yields));
        let (drives, acts) = (driver.is_some(), hears && able.contains(&true));
        let since = std::mem::replace(&mut self.watch.terms.looked, self.now);
        if !acts {
            self.watch.excuse(self.now - since, self.now);
        }
        self.watch.terms.look(&able, drives, self.now);
    }

    /// One of several servers publishes: what was kept under that generation, and no other.
    pub(crate) fn published_among(&mut self, server: usize, plan: &Arc<Plan>, generation: u64) {
        let kept = self.shelf.plans.get(&generation).cloned();
        if let Err(fault) = check::is_committed(kept.as_deref(), generation, plan) {
            self.watch.fault(self.now, &fault);
        }
        let judged = self.watch.published.map_or(0, |p| p.generation);
        let new: Vec<Arc<CommittedPlan>> = self
            .shelf
            .plans
            .values()
            .filter(|p| p.generation > judged && p.generation <= generation)
            .cloned()
            .collect();
        new.iter().for_each(|committed| self.judge(committed));
        let held = Held { generation, term: kept.map_or(0, |c| c.term) };
        self.offer_all(server, Offer { held, plan: Arc::clone(plan) });
    }

    /// A plan that was kept, in the order of generations.
    fn judge(&mut self, committed: &CommittedPlan) {
        let (fleet, now, plan) = (Arc::clone(&self.fleet), self.now, Arc::new(committed.plan.clone()));
        let (generation, term) = (committed.generation, committed.term);
        let clock = |world: &Self, term| {
            let server = world.watch.terms.by.get(&term).copied().unwrap_or(0);
            world.server_now(server).mono
        };
        if let Some(last) = self.watch.published.filter(|last| last.term != term) {
            let (old, new) = (clock(self, last.term), clock(self, term));
            self.watch.paced.turn(old, new);
        }
        let alarms = self.decided(&plan, committed.decision);
        let checks = [check::permitted(&fleet, &plan), within_limits(&fleet, &plan, &alarms)];
        checks.into_iter().filter_map(Result::err).for_each(|fault| self.watch.fault(now, &fault));
        self.watch.published = Some(Stamp { generation, term, decided: term, start: 0 });
        self.watch.plan(&fleet, &plan, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Half a second at a time: who could drive, and whether one does.
    fn looked(times: &[(&[bool], bool)]) -> Terms {
        let mut terms = Terms::default();
        terms.taken(1, 0, 0);
        for (i, (able, drives)) in times.iter().enumerate() {
            terms.look(able, *drives, i as Nanos * SECOND / 2);
        }
        terms
    }

    #[test]
    fn a_time_without_a_driver_counts_while_another_could_drive() {
        let (both, one, none): (&[bool], &[bool], &[bool]) = (&[true, true], &[false, true], &[false, false]);
        let start = [(both, true); 4];
        let then = |rest: &[(&[bool], bool)]| looked(&[&start[..], rest].concat());
        let lost = then(&[(one, false); 8]);
        assert!(lost.unmet(3 * SECOND)[0].contains("from 2 s on nobody drove for 3500 ms"), "{lost:?}");
        assert_eq!(then(&[(one, false); 7]).unmet(3 * SECOND), Vec::<String>::new(), "just in time");
        assert_eq!(then(&[(none, false); 60]).unmet(3 * SECOND), Vec::<String>::new(), "nobody could");
        // Whoever could and no longer can does not count, nor does one that has only now got its way back.
        let turns: Vec<(&[bool], bool)> = (0..30).map(|i| (if i % 4 == 0 { none } else { one }, false)).collect();
        assert_eq!(then(&turns).unmet(3 * SECOND), Vec::<String>::new());
    }

    #[test]
    fn a_change_of_hands_is_timed_and_a_driver_that_comes_back_is_none() {
        let one: &[bool] = &[true, true];
        let mut terms = looked(&[(one, true), (one, true), (one, true), (one, false), (one, false), (one, true)]);
        assert_eq!(terms.changes(), Vec::<Nanos>::new(), "the same goes on");
        terms.look(one, false, 3 * SECOND);
        terms.look(one, false, 5 * SECOND);
        terms.taken(2, 1, 5 * SECOND);
        terms.look(one, true, 6 * SECOND);
        assert_eq!(terms.changes(), [2 * SECOND]);
    }
}
