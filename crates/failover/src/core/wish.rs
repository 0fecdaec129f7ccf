//! Operator requests for a database. Each results in one transition or an error; none is queued for later.

use super::elect::{self, Election};
use super::{BreakGlass, Event, Facts, MemberFacts, Question, Runs, Stage, Step, recovered};
use tidegate_domain::{Health, LossBound, MemberId, Members, Millis, Obstacle, Phase};

/// Comfortably above the age of a heartbeat in a response that is one second old.
const BACKLOG_MAX: Millis = Millis(5_000);

/// An operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// Switch over to the first of these members that has no rejections.
    Switchover(Members),
    /// Promote a member because the database has no working primary.
    Promote {
        /// The allowed candidates. `None` means any.
        among: Option<Members>,
        /// The accepted data loss. It applies only once the fence is proven, when the loss can be quantified.
        loss: Option<LossBound>,
    },
    /// After a restore of the store: attests that these members are destroyed and will never return with their old
    /// state.
    Vouch(Members),
}

/// The reason a request was declined. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Declined {
    /// The primary is already one of the requested members.
    Already,
    /// The primary is serving; use a switchover to move it.
    Serves,
    /// There is no primary to switch over from.
    NoPrimary,
    /// The switchover target would wait for the end of a WAL that the primary's agent cannot read.
    EndUnknown,
    /// The switchover target has this much unreplayed WAL, and writers would have to wait for all of it.
    Backlog(MemberId, Millis),
    /// A failover is in progress, and will continue automatically within seconds.
    UnderWay(Stage),
    /// No restore is waiting for these members: there was none, or they have responded.
    NotMissed(Members),
    /// The request is blocked for this reason.
    Obstacle(Obstacle),
}

impl Question<'_> {
    /// Returns the step that fulfils `wish`. It must be stored like any other step.
    ///
    /// # Errors
    /// When the request is declined.
    pub fn grant(&self, wish: Wish) -> Result<Step, Declined> {
        let under_way = || Declined::UnderWay(Stage::of(&self.record.phase));
        let step = match (wish, &self.record.phase) {
            (Wish::Vouch(destroyed), _) => self.vouch(destroyed)?,
            (_, Phase::Blocked(why @ Obstacle::Unheard(_))) => return Err(Declined::Obstacle(why.clone())),
            _ if self.record.stamp.incarnation != self.facts.store => None,
            (_, Phase::Fencing | Phase::Promoting(_)) => None,
            (Wish::Switchover(_), Phase::Blocked(_)) => return Err(Declined::NoPrimary),
            (Wish::Promote { among, loss }, Phase::Blocked(_)) => self.unblock(among, loss)?,
            (Wish::Switchover(to), Phase::Steady | Phase::Routing | Phase::Rebuilding) => self.switch(to)?,
            (Wish::Promote { among, loss: _ }, Phase::Steady | Phase::Routing | Phase::Rebuilding) => {
                self.fence(among)?
            }
        };
        step.ok_or_else(under_way)
    }

    fn is_primary_down(&self) -> bool {
        self.record.primary.and_then(|p| self.facts.member(p)).is_some_and(|p| p.health == Health::Down)
    }

    /// Picks the switchover target. This happens before fencing, so that a refusal does not interrupt writes.
    fn heir(&self, among: Members) -> Result<MemberId, Declined> {
        let mut judged = self.outlook();
        judged.retain(|(id, _)| among.has(*id));
        let free = judged.iter().find(|(_, against)| against.is_empty()).map(|(id, _)| *id);
        free.ok_or(Declined::Obstacle(Obstacle::NoCandidate(judged)))
    }

    fn switch(&self, to: Members) -> Result<Option<Step>, Declined> {
        if self.is_primary_down() {
            return Err(Declined::NoPrimary);
        }
        if self.record.primary.is_some_and(|primary| to.has(primary)) {
            return Err(Declined::Already);
        }
        let mut heir = self.heir(to)?;
        if let Some(backlog) = self.backlog(heir) {
            let ready = to.iter().filter(|id| self.backlog(*id).is_none()).collect();
            heir = self.heir(ready).map_err(|_| Declined::Backlog(heir, backlog))?;
        }
        Ok(self.take(Event::Asked(Some(heir))))
    }

    /// A standby's replay lag in the primary's time, if it is too large for a switchover.
    fn backlog(&self, member: MemberId) -> Option<Millis> {
        let (sample, answer) = self.record.sample.zip(self.facts.member(member)?.answer)?;
        let Runs::Standby(replica) = answer.runs else { return None };
        let behind = sample.taken - replica.heartbeat?;
        (replica.replayed < Some(sample.position.lsn) && behind > BACKLOG_MAX).then_some(behind)
    }

    /// Starts the failover that automation would have started.
    fn fence(&self, among: Option<Members>) -> Result<Option<Step>, Declined> {
        if !self.is_primary_down() {
            return Err(Declined::Serves);
        }
        if let Some(why) = elect::hopeless(self) {
            return Err(Declined::Obstacle(why));
        }
        let unleased = self.record.primary.and_then(|p| self.facts.member(p)?.answer).is_some_and(|a| !a.leased);
        if among.is_some() && self.record.sync.quorum == 0 && unleased {
            return Err(Declined::EndUnknown);
        }
        Ok(self.take(Event::Asked(among.map(|among| self.heir(among)).transpose()?)))
    }

    fn unblock(&self, among: Option<Members>, loss: Option<LossBound>) -> Result<Option<Step>, Declined> {
        let glass = loss.map(|bound| BreakGlass { stamp: self.record.stamp, bound });
        let q = Question { facts: &Facts { glass, ..*self.facts }, ..*self };
        match elect::elect(&q, among) {
            Election::Chosen(choice) => Ok(q.take(Event::Chosen(choice))),
            // This coordinator has just taken over, and must prove the fence again.
            Election::Wait(_) => Err(Declined::UnderWay(Stage::Fencing)),
            Election::Blocked(why) => Err(Declined::Obstacle(why)),
        }
    }

    fn vouch(&self, destroyed: Members) -> Result<Option<Step>, Declined> {
        let Phase::Blocked(Obstacle::Unheard(silent)) = self.record.phase else {
            return Err(Declined::NotMissed(destroyed));
        };
        if !destroyed.within(silent) {
            return Err(Declined::NotMissed(destroyed.but(silent)));
        }
        let vouched = |m: &MemberFacts| MemberFacts { destroyed: destroyed.has(m.id), ..*m };
        let members: Vec<MemberFacts> = self.facts.members.iter().map(vouched).collect();
        let q = Question { facts: &Facts { members: &members, ..*self.facts }, ..*self };
        match recovered(&q) {
            Ok(Event::Unheard(rest)) => Err(Declined::Obstacle(Obstacle::Unheard(rest))),
            Ok(restored) => Ok(q.take(restored)),
            Err(_) => Err(Declined::Obstacle(Obstacle::Unheard(silent))),
        }
    }
}
