//! Operator requests for a database. Each results in one transition or an error; none is queued for later.

use super::elect::{self, Election};
use super::{
    BreakGlass, FailoverEvent, FailoverFacts, FailoverQuery, FailoverStage, FailoverStep, MemberFacts, PostgresState,
    after_restore,
};
use tidegate_domain::{FailoverBlocker, FailoverPhase, Health, LossBound, MemberId, MemberSet, Millis};

/// Maximum replay lag of a switchover target. It is well above the age of a heartbeat in a response that is one second
/// old.
const BACKLOG_MAX: Millis = Millis(5_000);

/// An operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorRequest {
    /// Switch over to the first of these members that has no rejections.
    Switchover(MemberSet),
    /// Promote a member because the database has no working primary.
    Promote {
        /// The allowed candidates. `None` means any.
        candidates: Option<MemberSet>,
        /// The accepted data loss. It applies only once the fence is proven, when the loss can be quantified.
        loss: Option<LossBound>,
    },
    /// After a store restore: attests that these members are destroyed and will never return with their old state.
    AttestDestroyed(MemberSet),
}

/// The reason a request was declined. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestDeclinedError {
    /// The primary is already one of the requested members.
    AlreadyPrimary,
    /// The primary is serving; use a switchover to move it.
    PrimaryServing,
    /// There is no primary to switch over from.
    NoPrimary,
    /// The switchover target would wait for the end of a WAL that the primary's agent cannot read.
    WalEndUnknown,
    /// The switchover target has this much unreplayed WAL, and writers would have to wait for all of it.
    Backlog(MemberId, Millis),
    /// A failover is in progress, and will continue automatically within seconds.
    InProgress(FailoverStage),
    /// No restore is waiting for these members: there was none, or they have responded.
    NotAwaited(MemberSet),
    /// These members of a MySQL group answer, so they are not destroyed.
    NotDestroyed(MemberSet),
    /// A member of a MySQL group is joining or unreachable, so MySQL would refuse the election.
    GroupChanging,
    /// The request is blocked for this reason.
    Blocked(FailoverBlocker),
}

impl FailoverQuery<'_> {
    /// Returns the step that fulfils `request`. It must be stored like any other step.
    pub fn grant(&self, request: OperatorRequest) -> Result<FailoverStep, RequestDeclinedError> {
        let in_progress = || RequestDeclinedError::InProgress(FailoverStage::of(&self.record.phase));
        // `None` means that a failover or a restore is in progress.
        let step = match (request, &self.record.phase) {
            (OperatorRequest::AttestDestroyed(destroyed), _) => self.attest_destroyed(destroyed)?,
            (_, FailoverPhase::Blocked(blocker @ FailoverBlocker::MembersUnreachable(_))) => {
                return Err(RequestDeclinedError::Blocked(blocker.clone()));
            }
            _ if self.record.stamp.incarnation != self.facts.store => None,
            (_, FailoverPhase::Fencing | FailoverPhase::Promoting(_)) => None,
            (OperatorRequest::Switchover(_), FailoverPhase::Blocked(_)) => return Err(RequestDeclinedError::NoPrimary),
            (OperatorRequest::Promote { candidates, loss }, FailoverPhase::Blocked(_)) => {
                self.unblock(candidates, loss)?
            }
            (
                OperatorRequest::Switchover(to),
                FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding,
            ) => self.switch(to)?,
            (
                OperatorRequest::Promote { candidates, loss: _ },
                FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding,
            ) => self.fence(candidates)?,
        };
        step.ok_or_else(in_progress)
    }

    /// A primary is Degraded while it is given time to restart. An operator need not wait for that.
    pub(super) fn is_primary_down(&self) -> bool {
        let primary = self.record.primary.and_then(|id| self.facts.member(id));
        primary.is_some_and(|primary| matches!(primary.health, Health::Down | Health::Degraded))
    }

    /// Picks the switchover target. This happens before fencing, so that a refusal does not interrupt writes.
    fn switchover_target(&self, candidates: MemberSet) -> Result<MemberId, RequestDeclinedError> {
        let mut evaluated = self.outlook();
        evaluated.retain(|(id, _)| candidates.contains(*id));
        let unrejected = evaluated.iter().find(|(_, rejections)| rejections.is_empty()).map(|(id, _)| *id);
        unrejected.ok_or(RequestDeclinedError::Blocked(FailoverBlocker::NoCandidate(evaluated)))
    }

    fn switch(&self, to: MemberSet) -> Result<Option<FailoverStep>, RequestDeclinedError> {
        if self.is_primary_down() {
            return Err(RequestDeclinedError::NoPrimary);
        }
        if self.record.primary.is_some_and(|primary| to.contains(primary)) {
            return Err(RequestDeclinedError::AlreadyPrimary);
        }
        let target = self.ready_target(to)?;
        Ok(self.transition(FailoverEvent::Requested(Some(target))))
    }

    /// The first of these members that could take over without keeping writers waiting.
    pub(super) fn ready_target(&self, to: MemberSet) -> Result<MemberId, RequestDeclinedError> {
        let target = self.switchover_target(to)?;
        let Some(backlog) = self.backlog(target) else { return Ok(target) };
        let ready = to.iter().filter(|id| self.backlog(*id).is_none()).collect();
        self.switchover_target(ready).map_err(|_| RequestDeclinedError::Backlog(target, backlog))
    }

    /// A standby's replay lag by the primary's clock, if it is too large for a switchover.
    fn backlog(&self, member: MemberId) -> Option<Millis> {
        let sample = self.record.sample?;
        let answer = self.facts.member(member)?.status?;
        let PostgresState::Standby(replica) = answer.postgres else { return None };
        let behind = sample.taken_at - replica.heartbeat?;
        (replica.replayed < Some(sample.position.lsn) && behind > BACKLOG_MAX).then_some(behind)
    }

    /// Starts the failover that automation would have started.
    fn fence(&self, candidates: Option<MemberSet>) -> Result<Option<FailoverStep>, RequestDeclinedError> {
        if !self.is_primary_down() {
            return Err(RequestDeclinedError::PrimaryServing);
        }
        if let Some(blocker) = elect::no_successor(self) {
            return Err(RequestDeclinedError::Blocked(blocker));
        }
        let unleased =
            self.record.primary.and_then(|id| self.facts.member(id)?.status).is_some_and(|status| !status.leased);
        if candidates.is_some() && self.record.sync.quorum == 0 && unleased {
            return Err(RequestDeclinedError::WalEndUnknown);
        }
        let target = candidates.map(|candidates| self.switchover_target(candidates)).transpose()?;
        Ok(self.transition(target.map_or(FailoverEvent::Requested(None), FailoverEvent::Appointed)))
    }

    fn unblock(
        &self,
        candidates: Option<MemberSet>,
        loss: Option<LossBound>,
    ) -> Result<Option<FailoverStep>, RequestDeclinedError> {
        let break_glass = loss.map(|bound| BreakGlass { stamp: self.record.stamp, bound });
        let query = FailoverQuery { facts: &FailoverFacts { break_glass, ..*self.facts }, ..*self };
        match elect::elect(&query, candidates) {
            Election::Chosen(choice) => Ok(query.transition(FailoverEvent::Chosen(choice))),
            // This coordinator has just taken over, and must prove the fence again.
            Election::Wait(_) => Err(RequestDeclinedError::InProgress(FailoverStage::Fencing)),
            Election::Blocked(blocker) => Err(RequestDeclinedError::Blocked(blocker)),
        }
    }

    fn attest_destroyed(&self, destroyed: MemberSet) -> Result<Option<FailoverStep>, RequestDeclinedError> {
        let FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(silent)) = self.record.phase else {
            return Err(RequestDeclinedError::NotAwaited(destroyed));
        };
        if !destroyed.is_subset(silent) {
            return Err(RequestDeclinedError::NotAwaited(destroyed.difference(silent)));
        }
        let attested = |m: &MemberFacts| MemberFacts { destroyed: destroyed.contains(m.id), ..*m };
        let members: Vec<MemberFacts> = self.facts.members.iter().map(attested).collect();
        let query = FailoverQuery { facts: &FailoverFacts { members: &members, ..*self.facts }, ..*self };
        match after_restore(&query) {
            Ok(FailoverEvent::MembersUnreachable(rest)) => {
                Err(RequestDeclinedError::Blocked(FailoverBlocker::MembersUnreachable(rest)))
            }
            Ok(restored) => Ok(query.transition(restored)),
            Err(_) => Err(RequestDeclinedError::Blocked(FailoverBlocker::MembersUnreachable(silent))),
        }
    }
}
