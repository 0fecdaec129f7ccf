//! Keeps the pods that a scale-down is removing from counting as ready.
//!
//! The planner counts no more ready pods than the plan wants. But a plan may lower a count and raise it again before the
//! agent has reported the scale-down. The last report then still has pods that are gone, and they would get traffic.

use tidegate_domain::{Millis, Mono, PoolObservation};

/// An agent never reports a scale-down that was refused, or that it skipped because it saw only the later, higher count.
/// Its reports are trusted after this time.
const REPORT_DELAY_MAX: Millis = Millis(3_000);

/// The replicas that the committed plan wants for one pool.
#[derive(Debug, Default)]
pub(super) struct PlannedCount {
    count: u32,
    unreported: Option<ScaleDown>,
}

/// One or more steps down whose result the agent has not reported.
#[derive(Debug, Clone, Copy)]
struct ScaleDown {
    lowest: u32,
    /// When the plan last lowered the count.
    lowered: Mono,
    /// When the plan first raised the count again.
    raised: Option<Mono>,
}

impl PlannedCount {
    pub(super) fn set(&mut self, count: u32, now: Mono) {
        self.unreported.take_if(|down| now.since(down.raised.unwrap_or(down.lowered)) >= REPORT_DELAY_MAX);
        if count < self.count {
            let down = self.unreported.get_or_insert(ScaleDown { lowest: count, lowered: now, raised: None });
            down.lowered = now;
            down.lowest = down.lowest.min(count);
        }
        if count > self.count
            && let Some(down) = &mut self.unreported
        {
            down.raised.get_or_insert(now);
        }
        self.count = count;
    }

    pub(super) fn on_report(&mut self, observed: &PoolObservation) {
        let has_happened = |down: &mut ScaleDown| observed.replicas.max(observed.ready) <= down.lowest;
        // An agent lowers nothing while it waits for the plan to take over someone else's count.
        self.unreported.take_if(|down| has_happened(down) || observed.externally_scaled);
    }

    /// Those of the `reported` ready pods that no scale-down can have removed since.
    pub(super) fn ready(&self, reported: u32, now: Mono) -> u32 {
        match self.unreported {
            Some(ScaleDown { lowest, raised: Some(at), .. }) if now.since(at) < REPORT_DELAY_MAX => {
                reported.min(lowest)
            }
            Some(_) | None => reported,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::fixtures::at;

    fn after(counts: &[u32]) -> PlannedCount {
        let mut planned = PlannedCount::default();
        counts.iter().for_each(|count| planned.set(*count, at(0)));
        planned
    }

    fn report(replicas: u32, ready: u32) -> PoolObservation {
        PoolObservation { replicas, ready, ..PoolObservation::default() }
    }

    #[test]
    fn report_is_capped_only_after_a_step_down_and_up() {
        assert_eq!(after(&[4, 8]).ready(8, at(0)), 8);
        assert_eq!(after(&[8, 4]).ready(8, at(0)), 8, "the planner waits for the true count to fall");
        assert_eq!(after(&[8, 4, 8]).ready(8, at(0)), 4);
        assert_eq!(after(&[8, 2, 8, 4, 8]).ready(8, at(0)), 2);
    }

    #[test]
    fn cap_ends_when_the_pods_are_reported_gone() {
        let mut planned = after(&[8, 4, 8]);
        planned.on_report(&report(4, 8));
        assert_eq!(planned.ready(8, at(0)), 4);
        planned.on_report(&report(4, 4));
        assert_eq!(planned.ready(8, at(0)), 8);
    }

    #[test]
    fn scale_down_that_was_refused_long_ago_caps_nothing() {
        let mut planned = after(&[4, 0]);
        planned.set(4, at(3_000));
        assert_eq!(planned.ready(4, at(3_000)), 4);
    }

    #[test]
    fn cap_ends_if_the_agent_never_scaled_down() {
        let mut planned = after(&[8, 2, 8]);
        assert_eq!(planned.ready(8, at(3_000)), 8);
        planned.set(6, at(3_000));
        planned.set(8, at(3_000));
        assert_eq!(planned.ready(8, at(3_000)), 6, "the earlier scale-down is forgotten");
    }
}
