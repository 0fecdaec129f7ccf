//! Leadership checks for several servers: time without a leader, writes under an old term, and one validation of every
//! stored plan. Independent of how the leader is elected.

use crate::units::{MILLI, Nanos, SECOND};
use std::collections::BTreeMap;

/// Time a server takes to retry the store after connectivity returns.
const STORE_RETRY: Nanos = SECOND;

/// A period without a leader.
#[derive(Debug, Clone, Copy)]
struct Gap {
    from: Nanos,
    /// The newest term when it began.
    term: u64,
    /// The longest part of it during which one server was continuously able to lead.
    waited: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct LeadershipChecker {
    /// The highest term acquired.
    pub(crate) newest: u64,
    /// The server that acquired each term.
    pub(crate) holders: BTreeMap<u64, usize>,
    /// Number of writes attempted under an old term.
    pub(crate) late: u64,
    /// Since when each server has been able to lead.
    able: Vec<Option<Nanos>>,
    /// Time of the last observation.
    pub(crate) observed_at: Nanos,
    gaps: Vec<Gap>,
    /// Whether the last gap is still open.
    idle: bool,
    /// For testing the checkers: servers trust stale state.
    pub(crate) trusts_stale_state: bool,
}

impl LeadershipChecker {
    /// Records that a server acquired a term, which restarts the wait for a leader.
    pub(crate) fn term_acquired(&mut self, term: u64, server: usize, now: Nanos) {
        self.newest = self.newest.max(term);
        self.holders.insert(term, server);
        if self.idle {
            self.gaps.push(Gap { from: now, term: self.newest, waited: 0 });
        }
    }

    /// Records which servers could lead and whether one does.
    pub(crate) fn observe(&mut self, able: &[bool], leads: bool, now: Nanos) {
        self.able.resize(able.len(), None);
        for (since, able) in self.able.iter_mut().zip(able) {
            *since = if *able { since.or(Some(now)) } else { None };
        }
        if !self.idle && !leads {
            self.gaps.push(Gap { from: now, term: self.newest, waited: 0 });
        }
        let first = self.able.iter().flatten().min().map(|able| able + STORE_RETRY);
        if let (Some(gap), Some(first)) = (self.gaps.last_mut().filter(|_| self.idle), first) {
            gap.waited = gap.waited.max(now.saturating_sub(first.max(gap.from)));
        }
        self.idle = !leads;
    }

    /// The avoidable leaderless time of each gap that ended in a new term, excluding startup.
    pub(crate) fn changes(&self) -> Vec<Nanos> {
        let next = self.gaps.iter().skip(1).map(|g| g.term).chain([self.newest]);
        let changed = self.gaps.iter().zip(next).filter(|(gap, next)| gap.term > 0 && gap.term < *next);
        changed.map(|(gap, _)| gap.waited).collect()
    }

    /// Whether there was a period without a leader after startup.
    pub(crate) fn was_idle(&self) -> bool {
        self.gaps.iter().any(|gap| gap.term > 0)
    }

    /// Messages for the gaps that exceed `limit`.
    pub(crate) fn unmet(&self, limit: Nanos) -> Vec<String> {
        let message = |gap: &Gap| {
            let (at, waited, ms) = (gap.from / SECOND, gap.waited / MILLI, limit / MILLI);
            format!("from {at} s there was no leader for {waited} ms though a server could lead; the limit is {ms} ms")
        };
        self.gaps.iter().filter(|gap| gap.waited > limit).map(message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds observations half a second apart: who could lead, and whether one does.
    fn observed(times: &[(&[bool], bool)]) -> LeadershipChecker {
        let mut terms = LeadershipChecker::default();
        terms.term_acquired(1, 0, 0);
        for (i, (able, leads)) in times.iter().enumerate() {
            terms.observe(able, *leads, i as Nanos * SECOND / 2);
        }
        terms
    }

    #[test]
    fn leaderless_time_counts_only_while_a_server_could_lead() {
        let (both, one, none): (&[bool], &[bool], &[bool]) = (&[true, true], &[false, true], &[false, false]);
        let start = [(both, true); 4];
        let then = |rest: &[(&[bool], bool)]| observed(&[&start[..], rest].concat());
        let lost = then(&[(one, false); 8]);
        assert!(lost.unmet(3 * SECOND)[0].contains("from 2 s there was no leader for 3500 ms"), "{lost:?}");
        assert_eq!(then(&[(one, false); 7]).unmet(3 * SECOND), Vec::<String>::new(), "just in time");
        assert_eq!(then(&[(none, false); 60]).unmet(3 * SECOND), Vec::<String>::new(), "no server could lead");
        // A server does not count if it loses eligibility again or has only just regained it.
        let flapping: Vec<(&[bool], bool)> = (0..30).map(|i| (if i % 4 == 0 { none } else { one }, false)).collect();
        assert_eq!(then(&flapping).unmet(3 * SECOND), Vec::<String>::new());
    }

    #[test]
    fn leader_change_is_timed_but_a_returning_leader_is_not() {
        let one: &[bool] = &[true, true];
        let mut terms = observed(&[(one, true), (one, true), (one, true), (one, false), (one, false), (one, true)]);
        assert_eq!(terms.changes(), Vec::<Nanos>::new(), "the same leader continues");
        terms.observe(one, false, 3 * SECOND);
        terms.observe(one, false, 5 * SECOND);
        terms.term_acquired(2, 1, 5 * SECOND);
        terms.observe(one, true, 6 * SECOND);
        assert_eq!(terms.changes(), [2 * SECOND]);
    }
}
