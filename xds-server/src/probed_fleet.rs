//! Decides when the probers get a new configuration.
//!
//! A proxy answers the probes of its edge only once it has the configuration that declares it. Until then it forwards
//! them to the application, whose 404 would read as an outage. So a change of edges or names reaches the proxies first.

use std::sync::Arc;
use tidegate_domain::{Fleet, Millis, Mono, Revision};
use tokio::sync::watch;

/// A proxy that does not acknowledge must not keep the probers from a new configuration for longer than this.
const WAIT_MAX: Millis = Millis(5_000);

#[derive(Debug)]
struct Waiting {
    fleet: Arc<Fleet>,
    until: Mono,
}

#[derive(Debug)]
pub(crate) struct ProbedFleet {
    probers: watch::Sender<Option<Arc<Fleet>>>,
    waiting: Option<Waiting>,
}

impl ProbedFleet {
    pub(crate) fn new(probers: watch::Sender<Option<Arc<Fleet>>>) -> Self {
        Self { probers, waiting: None }
    }

    pub(crate) fn set(&mut self, fleet: Arc<Fleet>, now: Mono) {
        // Reports count only for the last two configurations, so the probers must not fall further behind.
        if let Some(earlier) = self.waiting.take() {
            self.probers.send_replace(Some(earlier.fleet));
        }
        let changes_ingress = self.probers.borrow().as_ref().is_some_and(|probed| probed.ingress != fleet.ingress);
        if changes_ingress {
            self.waiting = Some(Waiting { fleet, until: now + WAIT_MAX });
        } else {
            self.probers.send_replace(Some(fleet));
        }
    }

    /// `acknowledged` is the published revision, if every proxy has it.
    pub(crate) fn release(&mut self, acknowledged: Option<Revision>, now: Mono) {
        // Every cell probes every edge, but knows only its own proxies.
        let has_arrived = |fleet: &Fleet| fleet.local_cell.is_none() && acknowledged == Some(fleet.revision);
        let is_due = |waiting: &mut Waiting| has_arrived(&waiting.fleet) || now >= waiting.until;
        if let Some(waiting) = self.waiting.take_if(is_due) {
            self.probers.send_replace(Some(waiting.fleet));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Edge;

    /// A fleet with this many edges, whose revision starts with `number`.
    fn fleet(number: u8, edges: usize) -> Arc<Fleet> {
        let mut fleet = crate::tests::example().unwrap().fleet;
        fleet.revision.0[0] = number;
        let group = &fleet.groups[0];
        let edge = Edge {
            group: group.name.clone(),
            area: group.area,
            jurisdiction: fleet.regions[0].jurisdiction,
            region: None,
            public: None,
            demand: Vec::new(),
        };
        fleet.ingress.edges = vec![edge; edges];
        Arc::new(fleet)
    }

    #[test]
    fn probers_get_new_edges_after_the_proxies_or_after_a_bounded_wait() {
        let (sender, probers) = watch::channel(None);
        let mut probed = ProbedFleet::new(sender);
        let number = || probers.borrow().as_ref().unwrap().revision.0[0];
        probed.set(fleet(1, 1), Mono(0));
        assert_eq!(number(), 1);
        probed.set(fleet(2, 1), Mono(0));
        assert_eq!(number(), 2);

        probed.set(fleet(3, 2), Mono(0));
        probed.release(Some(fleet(2, 1).revision), Mono(0));
        assert_eq!(number(), 2);
        probed.release(Some(fleet(3, 2).revision), Mono(0));
        assert_eq!(number(), 3);

        probed.set(fleet(4, 3), Mono(0));
        probed.set(fleet(5, 4), Mono(0));
        assert_eq!(number(), 4);
        probed.release(None, Mono(0) + WAIT_MAX);
        assert_eq!(number(), 5);
    }
}
