//! Chooses which verdicts on a large fleet's endpoints become events.
//!
//! A sweep or a lost region changes tens of thousands of verdicts. An endpoint therefore gets events only while it has
//! a problem that its region does not have, and when that problem ends.

use std::collections::BTreeSet;
use tidegate_domain::{Fleet, Name};
use tidegate_store::record::EventKind;

/// Maximum endpoints whose first event comes in one cycle.
const NEW_PER_CYCLE: usize = 64;
/// Maximum endpoints that are listed at a time. The journal's queue must hold their events if all recover together.
const LISTED_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(crate) struct EndpointEvents {
    /// The endpoints whose last event reported a problem.
    listed: BTreeSet<Name>,
    /// Endpoints that were listed in this cycle.
    added: usize,
    /// Problems of this cycle that got no event.
    omitted: usize,
}

impl EndpointEvents {
    /// Returns whether the endpoint's new verdict gets an event.
    pub(crate) fn admit(&mut self, endpoint: &Name, has_own_problem: bool) -> bool {
        if !has_own_problem {
            return self.listed.remove(endpoint);
        }
        if self.listed.contains(endpoint) {
            return true;
        }
        if self.added >= NEW_PER_CYCLE || self.listed.len() >= LISTED_MAX {
            self.omitted += 1;
            return false;
        }
        self.added += 1;
        self.listed.insert(endpoint.clone());
        true
    }

    /// Returns the event that counts the problems that got none, if there were any.
    pub(crate) fn end_cycle(&mut self) -> Option<EventKind> {
        self.added = 0;
        let omitted = std::mem::take(&mut self.omitted);
        (omitted > 0).then(|| EventKind::FindingChanged {
            about: "more endpoints".to_owned(),
            finding: "unhealthy".to_owned(),
            active: true,
            evidence: format!("{omitted} without an event of their own; see `tidegate verdicts`"),
        })
    }

    /// Forgets the endpoints that `fleet` no longer has.
    pub(crate) fn retain(&mut self, fleet: &Fleet) {
        let names = fleet.endpoints.iter().map(|endpoint| &endpoint.name);
        self.listed = names.filter(|name| self.listed.contains(*name)).cloned().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mass_failure_gets_bounded_events_and_each_is_ended() {
        let names: Vec<Name> = (0..1_000).map(|n| Name::new(&format!("web-{n}")).unwrap()).collect();
        let mut events = EndpointEvents::default();
        let failed: Vec<&Name> = names.iter().filter(|name| events.admit(name, true)).collect();
        assert_eq!(failed.len(), NEW_PER_CYCLE);
        let Some(EventKind::FindingChanged { evidence, .. }) = events.end_cycle() else { panic!("no summary") };
        assert!(evidence.starts_with("936 "), "{evidence}");
        let recovered: Vec<&Name> = names.iter().filter(|name| events.admit(name, false)).collect();
        assert_eq!(recovered, failed);
        assert_eq!(events.end_cycle(), None);
    }
}
