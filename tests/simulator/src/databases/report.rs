//! A readable summary of all seeds of a scenario.

use super::{Outcome, Scenario};
use crate::units::{SECOND, Share};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum number of failing seeds printed in detail.
const DETAILED_FAILURES: usize = 5;

/// Totals over many seeds, with the command to reproduce each failure.
#[derive(Debug, Clone, Copy)]
pub struct Report<'a> {
    pub scenario: &'a Scenario,
    /// The scenario's name on the command line.
    pub named: &'a str,
    /// One for each seed.
    pub outcomes: &'a [Outcome],
}

impl Report<'_> {
    /// Whether no seed violated a rule and enough seeds attempted a promotion.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.outcomes.iter().all(|o| o.broken.is_empty()) && self.missed_share().is_none()
    }

    fn sum<T: Into<u64>>(&self, count: impl Fn(&Outcome) -> T) -> u64 {
        self.outcomes.iter().map(|o| count(o).into()).sum()
    }

    fn never_attempted(&self) -> u64 {
        self.sum(|o| o.promotions == 0 && o.blocked.is_empty())
    }

    /// The limit on seeds without a promotion attempt, if it was exceeded. A single seed never counts.
    fn missed_share(&self) -> Option<Share> {
        let (never, all) = (self.never_attempted(), self.outcomes.len() as u64);
        let limit = self.scenario.spec.expect.never_attempted_below;
        limit.filter(|limit| never > 1 && never * u64::from(Share::ALL) >= all * u64::from(limit.0))
    }

    fn counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, seeds, never) = (&self.scenario.name, self.outcomes.len(), self.never_attempted());
        let (minutes, faults) = (self.sum(|o| o.lasted / SECOND) / 60, self.sum(|o| o.injected.len() as u64));
        writeln!(f, "{name}: {seeds} seeds, {minutes} minutes of virtual time, {faults} faults and operator actions")?;
        let (promoted, all, planned) =
            (self.sum(|o| o.promotions > 0), self.sum(|o| o.promotions), self.sum(|o| o.switchovers));
        writeln!(f, "  promoted: {promoted} seeds ({all} promotions, {planned} of them planned)")?;
        writeln!(f, "  refused until the old primary was back: {} seeds", seeds as u64 - promoted - never)?;
        writeln!(f, "  never attempted: {never} seeds ({:.2} %)", never as f64 * 100.0 / seeds.max(1) as f64)?;
        writeln!(f, "  blocked or refused for a time: {} seeds", self.sum(|o| !o.blocked.is_empty()))?;
        let mut reasons = BTreeMap::<&str, u64>::new();
        self.outcomes.iter().flat_map(|o| &o.blocked).for_each(|reason| *reasons.entry(reason).or_default() += 1);
        for (reason, count) in reasons {
            writeln!(f, "  {count:>7} {reason}")?;
        }
        for (mode, synchronous) in [("synchronous", true), ("asynchronous", false)] {
            let sum =
                |count: fn(&Outcome) -> u64| self.sum(|o| if o.synchronous == synchronous { count(o) } else { 0 });
            let (all, lost, accepted) = (sum(|o| o.acknowledged), sum(|o| o.lost), sum(|o| o.lost_by_consent));
            writeln!(f, "  {mode}: {all} writes acknowledged, {lost} lost, {accepted} given up by a break-glass")?;
        }
        writeln!(f, "  members rewound after diverging: {}", self.sum(|o| o.rewound))
    }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts(f)?;
        let mut broken = self.outcomes.iter().filter(|o| !o.broken.is_empty());
        for Outcome { seed, broken, .. } in broken.by_ref().take(DETAILED_FAILURES) {
            for (rule, what) in broken {
                writeln!(f, "  seed {seed} breaks {rule:?} at {what}")?;
            }
            writeln!(f, "    {}", crate::run::rerun_hint(self.named, *seed))?;
        }
        let rest: Vec<String> = broken.map(|o| o.seed.to_string()).collect();
        if !rest.is_empty() {
            writeln!(f, "  and seeds {}", rest.join(", "))?;
        }
        match self.missed_share() {
            Some(limit) => writeln!(f, "  too many seeds never attempted a promotion: expected below {limit}"),
            None => Ok(()),
        }
    }
}
