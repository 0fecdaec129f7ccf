//! The state machine for a MySQL replication group.
//!
//! MySQL elects the primary, and a minority cannot commit, so there is no lease and no fence to prove. An elected server
//! stays read-only until it is opened from here. The record's fields have these meanings:
//!
//! - `tried`: members that may have been opened since `primary` was, or whose election failed.
//! - `membership.acknowledged`: the online members that may serve readers.
//! - `membership.leaving`: members attested as destroyed, until there is a primary again.
//!
//! INVARIANT (I1, I6): only a permitted member that a majority names as primary is opened, and only a permitted member
//! without errant transactions joins.

mod gtid;
#[cfg(test)]
mod tests;
mod view;

pub use gtid::{GtidError, GtidSet};
pub use view::{GroupReport, GroupState, GroupStatus, GroupView};

use super::{FailoverStage, OperatorRequest, RequestDeclinedError};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseRecord, EpochStamp, FailoverBlocker, FailoverPhase, FenceProof, Health,
    Incarnation, LossBound, MemberId, MemberSet, Millis, Mono, PromotionDecision,
};

/// How long an election may take before the database counts as blocked. MySQL needs about 7 s.
const ELECTION_TIMEOUT: Millis = Millis(20_000);
/// How long a requested election may take. It includes applying the target's backlog.
const SWITCHOVER_TIMEOUT: Millis = Millis(60_000);
/// How long to wait for the elected member's own report, before another is asked to take over.
const REPORT_TIMEOUT: Millis = Millis(3_000);

/// A command to one member's agent, under the record's stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupAction {
    /// Persist the stamp, and ignore commands under older ones.
    Seal,
    /// Ask the group to elect this member.
    TakeOver,
    /// Accept writes, once the backlog is applied.
    Open,
    Join,
    Leave,
    /// Start the group again.
    Bootstrap,
}

/// A record to store by compare-and-set, with the reason for operators.
pub type Transition = (DatabaseRecord, &'static str);

/// All inputs of one step.
#[derive(Debug, Clone, Copy)]
pub struct GroupQuery<'a> {
    pub view: GroupView<'a>,
    /// The store's current incarnation.
    pub store: Incarnation,
    /// When this coordinator began to observe this stage of this epoch.
    pub since: Mono,
}

impl GroupQuery<'_> {
    /// The change to the record that the reports call for, if any.
    #[must_use]
    pub fn step(&self) -> Option<Transition> {
        let (view, record) = (&self.view, self.view.record);
        let seen = || view.reports.values().map(|report| report.seen);
        // An agent's stamp is newer than the record if another coordinator has written since it was read. The
        // compare-and-set then fails.
        if record.stamp.incarnation != self.store || seen().any(|seen| seen.epoch > record.stamp.epoch) {
            let epoch = seen().map(|seen| seen.epoch).fold(record.stamp.epoch, Ord::max).next();
            let stamp = EpochStamp { incarnation: self.store, epoch };
            let next = DatabaseRecord { stamp, primary: None, ..self.fenced(None) };
            return Some((next, "the store was restored: the epoch rises, and a majority must name the primary again"));
        }
        match record.phase {
            FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding => self.serving(),
            FailoverPhase::Fencing | FailoverPhase::Blocked(_) => self.electing(),
            FailoverPhase::Promoting(candidate) => self.opening(candidate),
        }
    }

    /// The commands that the record calls for. They are idempotent.
    #[must_use]
    pub fn actions(&self) -> Vec<(MemberId, GroupAction)> {
        let (view, record) = (&self.view, self.view.record);
        if record.stamp.incarnation != self.store {
            return Vec::new();
        }
        let founder = self.founder().and_then(Result::ok);
        let is_permitted = |id| view.info(id).is_some_and(|info| info.permitted);
        let may_evict = record.is_serving() && record.primary.is_some_and(is_permitted);
        let action = |id: MemberId| match view.state(id) {
            _ if record.phase == FailoverPhase::Promoting(id) && is_permitted(id) => GroupAction::Open,
            _ if record.phase == FailoverPhase::Fencing && record.switchover_target == Some(id) => {
                GroupAction::TakeOver
            }
            _ if founder == Some(id) => GroupAction::Bootstrap,
            Some(GroupState::Offline) if is_permitted(id) && self.may_join(id) => GroupAction::Join,
            Some(GroupState::Online | GroupState::Joining) if may_evict && !is_permitted(id) => GroupAction::Leave,
            Some(_) | None => GroupAction::Seal,
        };
        view.ids().map(|id| (id, action(id))).collect()
    }

    /// Set if the primary is silent, and no majority says who is primary.
    #[must_use]
    pub fn held(&self) -> Option<FailoverBlocker> {
        let view = &self.view;
        let is_silent = view.record.primary.is_some_and(|primary| view.status(primary).is_none());
        (view.record.is_serving() && is_silent && view.elected().is_none() && self.age() >= REPORT_TIMEOUT)
            .then(|| FailoverBlocker::NoMajority(view.absent()))
    }

    /// Returns the change that fulfils `request`.
    pub fn grant(&self, request: OperatorRequest) -> Result<Transition, RequestDeclinedError> {
        let (view, record) = (&self.view, self.view.record);
        let is_down = record.primary.is_none_or(|id| view.health(id) == Health::Down) || self.held().is_some();
        match (request, &record.phase, self.held()) {
            (OperatorRequest::AttestDestroyed(destroyed), ..) if is_down || !record.is_serving() => {
                self.attest(destroyed)
            }
            (OperatorRequest::Switchover(_), FailoverPhase::Blocked(_), _) => Err(RequestDeclinedError::NoPrimary),
            (OperatorRequest::Promote { .. }, FailoverPhase::Blocked(why), _) => {
                Err(RequestDeclinedError::Blocked(why.clone()))
            }
            _ if !record.is_serving() => Err(RequestDeclinedError::InProgress(FailoverStage::of(&record.phase))),
            (OperatorRequest::Switchover(_), ..) if is_down => Err(RequestDeclinedError::NoPrimary),
            (OperatorRequest::Switchover(to), ..) if record.primary.is_some_and(|primary| to.contains(primary)) => {
                Err(RequestDeclinedError::AlreadyPrimary)
            }
            (OperatorRequest::Switchover(to), ..) => self.switch(to),
            (_, _, Some(why)) => Err(RequestDeclinedError::Blocked(why)),
            _ if !is_down => Err(RequestDeclinedError::PrimaryServing),
            _ => Ok((
                self.fenced(None),
                "an operator started the failover: the epoch rises, and the writer route closes",
            )),
        }
    }

    fn age(&self) -> Millis {
        self.view.now.since(self.since)
    }

    /// The record in the next epoch, without an open primary.
    fn fenced(&self, switchover_target: Option<MemberId>) -> DatabaseRecord {
        let record = self.view.record;
        let stamp = EpochStamp { epoch: record.stamp.epoch.next(), ..record.stamp };
        let candidate = if let FailoverPhase::Promoting(candidate) = record.phase { Some(candidate) } else { None };
        let tried = record.tried.union(candidate.into_iter().collect());
        DatabaseRecord { stamp, phase: FailoverPhase::Fencing, switchover_target, tried, ..record.clone() }
    }

    fn serving(&self) -> Option<Transition> {
        let (view, record) = (&self.view, self.view.record);
        let primary = record.primary.and_then(|id| view.info(id));
        if primary.is_none_or(|info| view.is_lost(info.id)) {
            let message = "the primary has lost its role: the epoch rises, and the writer route closes";
            return (!view.input.paused).then(|| (self.fenced(None), message));
        }
        if primary.is_some_and(|info| !info.permitted)
            && let Ok((next, _)) = self.switch(view.voters())
        {
            return Some((next, "the primary is no longer permitted: the group is asked to elect another member"));
        }
        let mut next = record.clone();
        let serves_readers = |id: &MemberId| {
            let is_online = view.is_online(*id).unwrap_or(record.membership.acknowledged.contains(*id));
            is_online && view.info(*id).is_some_and(|info| info.promotable)
        };
        (next.membership.members, next.membership.acknowledged) =
            (view.ids().collect(), view.ids().filter(serves_readers).collect());
        if next != *record {
            return Some((next, "the group's membership changed"));
        }
        let is_routed = record.phase != FailoverPhase::Steady
            && (view.input.proxies.all == 0 || view.input.proxies.routed(record.stamp));
        let message = "proxies route writers to the new primary, or the wait for them has expired";
        is_routed.then_some((DatabaseRecord { phase: FailoverPhase::Steady, ..next }, message))
    }

    fn electing(&self) -> Option<Transition> {
        let (view, record) = (&self.view, self.view.record);
        let evaluated: Vec<_> = view.input.members.iter().map(|info| (info.id, view.rejections(info))).collect();
        let eligible: Vec<_> = evaluated.iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| *id).collect();
        let elected = view.elected().and_then(|uuid| view.member(uuid));
        let winner = elected.filter(|id| eligible.contains(id) && !view.is_deposed(*id));
        if let Some(target) = record.switchover_target.filter(|target| winner != Some(*target)) {
            return self.awaiting(target);
        }
        if let Some(winner) = winner {
            return Some((self.chosen(winner, evaluated), "a majority names this primary, and it is permitted"));
        }
        let (own, is_due) = (elected.and_then(|id| view.status(id)), self.age() >= REPORT_TIMEOUT);
        let is_joining = view.ids().any(|id| view.state(id) == Some(GroupState::Joining));
        let blocker = match (view.elected(), self.founder()) {
            // It has died or stepped down, and the others have yet to notice.
            (Some(_), _) if own.is_some_and(|own| !own.is_primary()) && self.age() < ELECTION_TIMEOUT => return None,
            (Some(_), _) => {
                let untried = eligible.iter().find(|id| !record.tried.contains(**id));
                let target = if is_due { untried.or(eligible.first()) } else { untried.filter(|_| own.is_some()) };
                if let Some(target) = target {
                    let message = "the elected member may not be primary: the group is asked to elect another";
                    return Some((self.fenced(Some(*target)), message));
                }
                is_due.then_some(FailoverBlocker::NoCandidate(evaluated))?
            }
            (None, Some(founder)) => founder.err()?,
            (None, None) if is_joining && self.age() < SWITCHOVER_TIMEOUT => return None,
            (None, None) => (self.age() >= ELECTION_TIMEOUT).then(|| FailoverBlocker::NoMajority(view.absent()))?,
        };
        let phase = FailoverPhase::Blocked(blocker);
        (phase != record.phase).then(|| (DatabaseRecord { phase, ..record.clone() }, "no primary can be opened"))
    }

    /// Gives up a requested election that has failed.
    fn awaiting(&self, target: MemberId) -> Option<Transition> {
        let view = &self.view;
        let has_failed = self.is_sealed(target) && view.status(target).is_some_and(|own| own.election_failed);
        let is_gone = view.state(target) != Some(GroupState::Online) && self.age() >= REPORT_TIMEOUT;
        let next = DatabaseRecord { tried: view.record.tried.union(MemberSet::only(target)), ..self.fenced(None) };
        (has_failed || is_gone || self.age() >= SWITCHOVER_TIMEOUT)
            .then_some((next, "the group did not elect the requested member"))
    }

    fn chosen(&self, to: MemberId, mut passed_over: Vec<(MemberId, Vec<CandidateRejection>)>) -> DatabaseRecord {
        let record = self.view.record;
        passed_over.retain(|(id, _)| *id != to);
        let loss = if record.accepted_loss.is_some() { DataLoss::Unknown } else { DataLoss::Nothing };
        let (epoch, from, planned) = (record.stamp.epoch, record.primary, record.switchover_target == Some(to));
        let promotion =
            PromotionDecision { epoch, from, to, planned, proof: FenceProof::GroupMajority, loss, passed_over };
        // Nobody is replaced when the same member is opened again.
        let is_change = from != Some(to) || loss != DataLoss::Nothing;
        let last_promotion = if is_change { Some(promotion) } else { record.last_promotion.clone() };
        DatabaseRecord { phase: FailoverPhase::Promoting(to), last_promotion, ..record.clone() }
    }

    /// Waits for as long as the candidate needs to apply its backlog: any other member would have to apply it too.
    fn opening(&self, candidate: MemberId) -> Option<Transition> {
        let view = &self.view;
        let is_forbidden = view.info(candidate).is_none_or(|info| !info.permitted);
        let is_silent = view.status(candidate).is_none() && self.age() >= REPORT_TIMEOUT;
        if is_forbidden || is_silent || view.is_deposed(candidate) {
            return Some((self.fenced(None), "the elected member was lost before it accepted writes"));
        }
        let mut next = DatabaseRecord {
            phase: FailoverPhase::Routing,
            primary: Some(candidate),
            tried: MemberSet::NONE,
            switchover_target: None,
            accepted_loss: None,
            ..view.record.clone()
        };
        next.membership.leaving = MemberSet::NONE;
        (self.is_sealed(candidate) && view.status(candidate)?.writable)
            .then_some((next, "the new primary has applied its backlog and accepts writes"))
    }

    fn is_sealed(&self, id: MemberId) -> bool {
        self.view.reports.get(&id).is_some_and(|report| report.seen == self.view.record.stamp)
    }

    /// A group refuses a server until it has expelled that server's previous process.
    fn may_join(&self, id: MemberId) -> bool {
        let (view, uuid) = (&self.view, self.view.uuid(id).unwrap_or_default());
        view.working().next().is_some()
            && view.working().all(|peer| !peer.view.contains_key(uuid))
            && view.errant(id).is_none()
    }

    /// The member from which a dissolved group may be started again. `None` while a group may exist, or while a silent
    /// member may hold acknowledged writes that no other has.
    ///
    /// Only members that were opened have acknowledged writes. They must be offline, and sealed so that no earlier
    /// command can still start a group.
    fn founder(&self) -> Option<Result<MemberId, FailoverBlocker>> {
        let (view, record) = (&self.view, self.view.record);
        let is_offline = |id: &MemberId| view.state(*id) == Some(GroupState::Offline) && self.is_sealed(*id);
        let offline: MemberSet = view.voters().iter().filter(is_offline).collect();
        let opened = record.primary.map_or(view.voters(), MemberSet::only).union(record.tried);
        let has_group = view.ids().any(|id| matches!(view.state(id), Some(GroupState::Joining | GroupState::Online)));
        if !matches!(record.phase, FailoverPhase::Fencing | FailoverPhase::Blocked(_))
            || has_group
            || !view.is_majority(offline)
            || !opened.intersection(view.voters()).is_subset(offline)
        {
            return None;
        }
        let sets = || {
            view.ids().filter(|id| offline.contains(*id)).filter_map(|id| Some((id, &view.status(id)?.transactions)))
        };
        let (_, largest) = sets().max_by_key(|(_, set)| set.len())?;
        let rejections = |(id, own): (MemberId, &GtidSet)| {
            let info = view.info(id)?;
            let (errant, is_behind) = (own.difference(largest).len(), !largest.difference(own).is_empty());
            let found = [
                (!info.permitted).then_some(CandidateRejection::Forbidden(info.jurisdiction)),
                (errant > 0).then_some(CandidateRejection::Errant(errant)),
                (errant == 0 && is_behind).then_some(CandidateRejection::NotInGroup),
            ];
            Some((id, found.into_iter().flatten().collect::<Vec<_>>()))
        };
        let evaluated: Vec<_> = sets().filter_map(rejections).collect();
        let complete = evaluated.iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| *id);
        let founder = complete.min_by_key(|id| Some(*id) != record.primary);
        let has_all = sets().all(|(_, own)| own.difference(largest).is_empty());
        let rejected = evaluated.into_iter().filter(|(_, reasons)| !reasons.is_empty()).collect();
        Some(founder.filter(|_| has_all).ok_or(FailoverBlocker::NoCandidate(rejected)))
    }

    fn switch(&self, to: MemberSet) -> Result<Transition, RequestDeclinedError> {
        let mut evaluated = self.view.outlook();
        evaluated.retain(|(id, _)| to.contains(*id));
        match evaluated.iter().find(|(_, reasons)| reasons.is_empty()) {
            Some((target, _)) => Ok((
                self.fenced(Some(*target)),
                "a switchover was requested: the epoch rises, and the group is asked to elect the target",
            )),
            None => Err(RequestDeclinedError::Blocked(FailoverBlocker::NoCandidate(evaluated))),
        }
    }

    fn attest(&self, destroyed: MemberSet) -> Result<Transition, RequestDeclinedError> {
        let runs = |id: &MemberId| self.view.state(*id).is_some_and(|state| state != GroupState::Stopped);
        let running: MemberSet = destroyed.iter().filter(runs).collect();
        if !running.is_empty() {
            return Err(RequestDeclinedError::NotDestroyed(running));
        }
        let mut next = DatabaseRecord { accepted_loss: Some(LossBound::Unbounded), ..self.fenced(None) };
        next.membership.leaving = destroyed;
        if self.view.ids().all(|id| destroyed.contains(id)) {
            return Err(RequestDeclinedError::Blocked(FailoverBlocker::NoMajority(destroyed)));
        }
        Ok((next, "an operator attested that members are destroyed: a majority of the others is enough"))
    }
}
