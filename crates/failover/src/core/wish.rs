//! What people ask of a database. A wish is one step of the table or a refusal: nothing of it waits anywhere to be fulfilled later.

use super::elect::{self, Election};
use super::{BreakGlass, Event, Facts, MemberFacts, Question, Runs, Stage, Step, recovered};
use tidegate_domain::{Health, LossBound, MemberId, Members, Millis, Obstacle, Phase};

/// Well above the age of a heartbeat in an answer that is a second old.
const BACKLOG_MAX: Millis = Millis(5_000);

/// What a person asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// The primary hands over to the first of these against which nothing speaks.
    Switchover(Members),
    /// A database without a working primary gets one.
    Promote {
        /// One of these; none: the best.
        among: Option<Members>,
        /// The loss that is accepted. It counts only once the fence is proven, when the loss can be named.
        loss: Option<LossBound>,
    },
    /// After a restore of the store: these members are destroyed, and never come back as they were.
    Vouch(Members),
}

/// Why a wish is not fulfilled. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Declined {
    /// The primary is where it is wanted.
    Already,
    /// The primary serves: a switchover moves it.
    Serves,
    /// There is no primary that could hand over.
    NoPrimary,
    /// An heir would wait for the end of a log that the primary's agent cannot read.
    EndUnknown,
    /// The heir holds so much log that it has not replayed: writers would wait for all of it.
    Backlog(MemberId, Millis),
    /// A failover is under way, and goes on by itself within seconds.
    UnderWay(Stage),
    /// No restore waits for these members: there was none, or they have answered.
    NotMissed(Members),
    /// This speaks against it.
    Obstacle(Obstacle),
}

impl Question<'_> {
    /// The step that fulfils `wish`, to be kept as any other.
    ///
    /// # Errors
    /// Says why there is none.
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

    /// Judged before the fence: a refusal then costs no write.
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

    /// By how much of the primary's time a standby's replay is behind, where that is too much for a switchover.
    fn backlog(&self, member: MemberId) -> Option<Millis> {
        let (sample, answer) = self.record.sample.zip(self.facts.member(member)?.answer)?;
        let Runs::Standby(replica) = answer.runs else { return None };
        let behind = sample.taken - replica.heartbeat?;
        (replica.replayed < Some(sample.position.lsn) && behind > BACKLOG_MAX).then_some(behind)
    }

    /// Begins the failover that automation would have begun.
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
            // This driver has just taken over, and proves the fence anew.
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
