//! The agent's state as seen by the gate, with change notifications for sessions.

use super::feedback::StandbyFeedback;
use super::receivers::Receivers;
use super::wire::FatalError;
use crate::clock;
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidegate_domain::{MemberId, MemberSet};
use tidegate_failover::core::agent::{Agent, GateAccess, GateClosedError, GateSession};
use tokio::sync::watch;

/// An admitted connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Admission {
    pub(super) session: GateSession,
    /// The member that it comes from. `None` for any other client.
    member: Option<MemberId>,
}

/// Written only by the agent, and read by every session before each reply. The agent updates it before reporting a
/// change to anyone else, so no reply is relayed after a coordinator learns that the lease was dropped.
#[derive(Debug)]
pub struct GateState {
    agent: ArcSwap<Agent>,
    /// Name and address of the current primary, for error hints.
    primary: ArcSwap<Option<String>>,
    /// Incremented when a session may have lost permission to continue.
    changes: watch::Sender<u64>,
    /// Filled only while the primary hands over.
    pub(crate) feedback: StandbyFeedback,
    pub(crate) receivers: Receivers,
    /// The bits of the members that the record bars.
    barred: AtomicU64,
}

impl GateState {
    #[must_use]
    pub fn new(agent: Agent) -> Self {
        Self {
            agent: ArcSwap::from_pointee(agent),
            primary: ArcSwap::default(),
            changes: watch::Sender::new(0),
            feedback: StandbyFeedback::default(),
            receivers: Receivers::default(),
            barred: AtomicU64::new(0),
        }
    }

    /// Publishes the agent's new state. Sessions that it no longer permits are closed.
    pub fn publish(&self, agent: &Agent) {
        // The fields that decide which sessions may continue. A renewal changes none of them, and so wakes no session.
        let admission_key = |agent: &Agent| {
            (
                agent.postgres,
                agent.seen,
                agent.last_primary_stamp,
                agent.handing_over,
                agent.lease.map(|lease| lease.stamp),
            )
        };
        let begun = clock::now();
        let before = self.agent.swap(Arc::new(agent.clone()));
        // Log the earliest possible opening and the latest possible closing time, so that an audit can check that no
        // two gates were ever open at once.
        if before.lease.map(|lease| lease.stamp) != agent.lease.map(|lease| lease.stamp) {
            if let Some(lease) = before.lease {
                tracing::info!(epoch = %lease.stamp.epoch, boottime_ns = lease.until.min(clock::now()).0, "the gate closes");
            }
            if let Some(lease) = agent.lease {
                tracing::info!(epoch = %lease.stamp.epoch, boottime_ns = begun.0, "the gate opens");
            }
        }
        if admission_key(&before) != admission_key(agent) {
            self.changes.send_modify(|changes| *changes += 1);
        }
    }

    /// The most recently published state.
    #[must_use]
    pub fn agent(&self) -> Arc<Agent> {
        self.agent.load_full()
    }

    /// Sets the primary that error hints name.
    pub fn set_primary_hint(&self, primary: Option<String>) {
        self.primary.store(Arc::new(primary));
    }

    /// Publishes the members that the record bars, and closes the sessions that this forbids.
    pub fn set_barred(&self, barred: MemberSet) {
        if self.barred.swap(barred.bits(), Ordering::SeqCst) != barred.bits() {
            tracing::info!(%barred, "the barred members have changed");
            self.changes.send_modify(|changes| *changes += 1);
        }
    }

    pub(crate) fn barred(&self) -> MemberSet {
        MemberSet::from_bits(self.barred.load(Ordering::SeqCst))
    }

    /// A member's connection depends on whether that member is barred, and any other on whether this one is.
    fn bars(&self, agent: &Agent, member: Option<MemberId>) -> bool {
        self.barred().contains(member.unwrap_or(agent.settings.me))
    }

    pub(super) fn admit(&self, port: GateAccess, member: Option<MemberId>) -> Result<Admission, FatalError> {
        let agent = self.agent.load();
        if self.bars(&agent, member) {
            let who = if member.is_some() { "the connecting member" } else { "this member" };
            let why = format!("the gate is closed: {who} was removed, or residency forbids its country");
            return Err(FatalError::new("57P03", why).hint("`tidegate evacuation show` has the details."));
        }
        let session = agent.admit(port, clock::now()).map_err(|closed| self.closed(closed))?;
        Ok(Admission { session, member })
    }

    pub(super) fn permits(&self, admission: &Admission) -> bool {
        let agent = self.agent.load();
        agent.passes(&admission.session, clock::now()) && !self.bars(&agent, admission.member)
    }

    /// Completes once a published state no longer permits `session`.
    pub(super) async fn revoked(&self, session: &Admission) {
        let mut changes = self.changes.subscribe();
        while self.permits(session) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// The error for a new connection to a closed gate. Client libraries respond by trying their next host.
    fn closed(&self, closed: GateClosedError) -> FatalError {
        self.with_primary_hint(FatalError::new("57P03", format!("the gate is closed: {closed}")))
    }

    /// The error for an established session. The outcome of any unanswered statement is unknown.
    pub(super) fn terminated(&self) -> FatalError {
        self.with_primary_hint(FatalError::new(
            "57P01",
            "terminating connection: this member may no longer serve writers",
        ))
    }

    fn with_primary_hint(&self, refused: FatalError) -> FatalError {
        match &**self.primary.load() {
            Some(primary) => refused.hint(format!("The primary is {primary}.")),
            None => refused.hint("There is currently no primary. One is elected within seconds if that is safe."),
        }
    }
}
