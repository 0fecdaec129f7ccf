//! What the doors know of the agent, and the word to the sessions when that changes.

use super::wire::Refused;
use crate::clock;
use arc_swap::ArcSwap;
use std::sync::Arc;
use tidegate_failover::core::agent::{Agent, Closed, Door, Session};
use tokio::sync::watch;

/// Written by the agent alone, read by every session before each reply. Whoever writes it tells others of the change afterwards:
/// so no reply is relayed once a driver has heard that the lease was dropped.
#[derive(Debug)]
pub struct Desk {
    agent: ArcSwap<Agent>,
    /// Where writers are served now, for people.
    primary: ArcSwap<Option<String>>,
    /// Rises when a session may have lost its leave.
    changes: watch::Sender<u64>,
}

impl Desk {
    /// As `agent` is now.
    #[must_use]
    pub fn new(agent: Agent) -> Self {
        Self { agent: ArcSwap::from_pointee(agent), primary: ArcSwap::default(), changes: watch::Sender::new(0) }
    }

    /// The agent is like this from now on. Sessions that it no longer stands for are closed.
    pub fn show(&self, agent: &Agent) {
        let whom = |agent: &Agent| {
            (agent.postgres, agent.seen, agent.led, agent.hands_over, agent.lease.map(|lease| lease.stamp))
        };
        let begun = clock::now();
        let before = self.agent.swap(Arc::new(agent.clone()));
        // Each span is told at its widest, so that an auditor can lay those of all members side by side.
        if before.lease.map(|lease| lease.stamp) != agent.lease.map(|lease| lease.stamp) {
            if let Some(lease) = before.lease {
                tracing::info!(epoch = %lease.stamp.epoch, boottime_ns = lease.until.min(clock::now()).0, "the gate closes");
            }
            if let Some(lease) = agent.lease {
                tracing::info!(epoch = %lease.stamp.epoch, boottime_ns = begun.0, "the gate opens");
            }
        }
        if whom(&before) != whom(agent) {
            self.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// The agent as it was shown last.
    #[must_use]
    pub fn agent(&self) -> Arc<Agent> {
        self.agent.load_full()
    }

    /// Who serves writers, as people should call it.
    pub fn name_primary(&self, primary: Option<String>) {
        self.primary.store(Arc::new(primary));
    }

    pub(super) fn admit(&self, door: Door) -> Result<Session, Refused> {
        self.agent.load().admit(door, clock::now()).map_err(|closed| self.closed(closed))
    }

    pub(super) fn passes(&self, session: &Session) -> bool {
        self.agent.load().passes(session, clock::now())
    }

    /// Ends when `session` has lost its leave and the agent knows.
    pub(super) async fn cut(&self, session: &Session) {
        let mut changes = self.changes.subscribe();
        while self.passes(session) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// For who comes to a closed door: drivers go on to the next host of their list.
    fn closed(&self, closed: Closed) -> Refused {
        self.led(Refused::new("57P03", format!("the gate is closed: {closed}")))
    }

    /// For who was inside. What became of a statement without an answer is not known.
    pub(super) fn sent_away(&self) -> Refused {
        self.led(Refused::new("57P01", "terminating connection: this member may not answer writers any more"))
    }

    fn led(&self, refused: Refused) -> Refused {
        match &**self.primary.load() {
            Some(primary) => refused.hint(format!("The primary is {primary}.")),
            None => refused.hint("There is no primary now; one is chosen within seconds where that is safe."),
        }
    }
}
