//! The state machine for a MySQL replication group.
//!
//! MySQL elects the primary, and a minority cannot commit, so there is no lease and no fence to prove. An elected server
//! stays read-only until it is opened from here. The record's fields have these meanings:
//!
//! - `tried`: members that may have been opened since `primary` was, were chosen to start the group, or whose election failed.
//! - `sample`: a fingerprint of the primary's data, renewed as it commits. Its timeline names the group's current run.
//! - `membership.acknowledged`: the online members that may serve readers.
//! - `membership.leaving`: members attested as destroyed, until they run again.
//!
//! INVARIANT (I1, I6): only a permitted member that a majority names as primary is opened, and only a permitted member
//! without errant transactions joins. `tests/failover/group` model-checks that no acknowledged row is lost unless an
//! operator has accepted that.
//!
//! The record uses PostgreSQL's rejections where they fit: `OtherSystem` for
//! data of another origin, `OtherTimeline` for a member that has lost its data, and `Behind` for a group that lacks
//! commits.
//!
//! With `promote: false`, a member votes but is in neither route. Events have these effects:
//!
//! - The primary dies or is cut off: the group elects another in about 7 s, which is opened once it has applied its
//!   backlog. If it may not be primary or has no agent, the group elects again. Readers that hold up the backlog are
//!   ended.
//! - Switchover: it rolls back running transactions, and ends the old primary's sessions and the readers that hold up
//!   the target. It is refused while the target's lag is over `lagMax` or unknown, the target has a global read lock,
//!   DDL is running, or a member joins.
//! - The disk of the primary's binary log is full: after 3 s, if the others still commit, the agent ends the waiting
//!   commits, MySQL exits, and the group elects another. Any other stall is reported as an outage after 10 s.
//! - A standby's disk is full: a warning names it. It keeps its vote, but leaves the reader route and is elected last.
//!   If it is elected anyway, it leaves once the others are a majority.
//! - Safety automation is paused: only `tidegate promote` opens a new primary, and no member rejoins.
//! - The servers or the store are down: the primary keeps serving. No new primary is opened, and no member rejoins.

mod data;
mod gtid;
mod restart;
#[cfg(test)]
mod tests;
mod view;

pub use data::{DataCommand, DataDigest, DataOrigin, DataReport, DataVerdict, OriginKind};
pub use gtid::{GtidError, GtidSet, Marker};
pub use view::{Errant, GroupReport, GroupState, GroupStatus, GroupView, WriteBlock};

use super::{FailoverStage, OperatorRequest, RequestDeclinedError};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseRecord, EpochStamp, FailoverBlocker, FailoverPhase, FenceProof, Health,
    Incarnation, LossBound, MemberId, MemberSet, Millis, Mono, PromotionDecision,
};

/// How long an election may take before the database counts as blocked. MySQL needs about 7 s.
const ELECTION_TIMEOUT: Millis = Millis(20_000);
/// How long a requested election may take, and the pause before members that the group refused are tried again. The agent
/// cancels its request sooner.
const SWITCHOVER_TIMEOUT: Millis = Millis(70_000);
/// How long to wait for the elected member's own report, before another is asked to take over.
const REPORT_TIMEOUT: Millis = Millis(3_000);
/// How long a majority waits for the other members before it starts a dissolved group. After a power cut, a slower one
/// may have a transaction that the primary never stored. It could not rejoin a group that started without it.
const RESTART_DELAY: Millis = Millis(10_000);

/// The reason of the step that records the primary's position. It is taken several times a second, so it is not
/// journaled.
pub(crate) const PROGRESS: &str = "the primary has committed more transactions";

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
    Data(DataCommand),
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
        let view = &self.view;
        let record = self.view.record;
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
        let view = &self.view;
        let record = self.view.record;
        if record.stamp.incarnation != self.store {
            return Vec::new();
        }
        let founder = restart::founder(view).and_then(Result::ok).filter(|id| record.tried.contains(*id));
        let are_all_back = view.voters().iter().all(|id| view.state(id) == Some(GroupState::Offline));
        let may_restart = are_all_back || self.age() >= RESTART_DELAY;
        let is_permitted = |id| view.info(id).is_some_and(|info| info.permitted);
        let is_target = |id| record.phase == FailoverPhase::Fencing && record.switchover_target == Some(id);
        let action = |id: MemberId| match view.status(id) {
            _ if record.phase == FailoverPhase::Promoting(id) && is_permitted(id) => GroupAction::Open,
            _ if is_target(id) => GroupAction::TakeOver,
            _ if founder == Some(id) && may_restart => GroupAction::Bootstrap,
            Some(own) if own.state == GroupState::Offline && is_permitted(id) && self.may_join(id) => {
                self.admission(id)
            }
            Some(own) if self.must_leave(own, is_permitted(id)) || self.must_step_down(id, own) => GroupAction::Leave,
            Some(_) | None => view.comparison_step(id).map_or(GroupAction::Seal, GroupAction::Data),
        };
        view.ids().map(|id| (id, action(id))).collect()
    }

    /// Set if the primary is silent, and no other member sees it or a successor.
    #[must_use]
    pub fn held(&self) -> Option<FailoverBlocker> {
        let view = &self.view;
        let is_unseen =
            view.record.primary.is_some_and(|id| view.status(id).is_none() && view.is_online(id) != Some(true));
        (view.record.is_serving() && is_unseen && view.elected().is_none() && self.age() >= REPORT_TIMEOUT)
            .then(|| FailoverBlocker::NoMajority(view.absent()))
    }

    /// Returns the change that fulfils `request`.
    pub fn grant(&self, request: OperatorRequest) -> Result<Transition, RequestDeclinedError> {
        let view = &self.view;
        let record = self.view.record;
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
            (OperatorRequest::Switchover(to), ..) => {
                self.switch(view.outlook().into_iter().filter(|(id, _)| to.contains(*id)).collect())
            }
            (_, _, Some(why)) => Err(RequestDeclinedError::Blocked(why)),
            _ if !is_down => Err(RequestDeclinedError::PrimaryServing),
            (OperatorRequest::Promote { candidates: Some(wanted), .. }, ..) => {
                let wanted = view.input.members.iter().filter(|info| wanted.contains(info.id));
                self.switch(wanted.map(|info| (info.id, view.rejections(info))).collect())
            }
            _ => Ok((
                self.fenced(None),
                "an operator started the failover: the epoch rises, and the writer route closes",
            )),
        }
    }

    /// Time in the current stage of the current epoch.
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
        let view = &self.view;
        let record = self.view.record;
        let primary = record.primary.and_then(|id| view.info(id));
        if primary.is_none_or(|info| view.is_lost(info.id)) {
            let message = if primary.and_then(|info| view.status(info.id)).is_some_and(GroupStatus::is_disk_full) {
                "the primary's disk is full: the epoch rises, and the writer route closes"
            } else {
                "the primary has lost its role: the epoch rises, and the writer route closes"
            };
            return (!view.input.paused).then(|| (self.fenced(None), message));
        }
        if primary.is_some_and(|info| self.has_lost_group(info.id)) && !view.input.paused {
            let message =
                "the primary is silent, and a majority is in no group: the epoch rises, and the writer route closes";
            return Some((self.fenced(None), message));
        }
        if primary.is_some_and(|info| !info.permitted) {
            return Some((
                self.fenced(None),
                "the primary is no longer permitted: the epoch rises, and the writer route closes",
            ));
        }
        let mut next = record.clone();
        let serves_readers = |id: &MemberId| {
            let was_counted = record.membership.acknowledged.contains(*id);
            let is_online = view.is_online(*id).unwrap_or(was_counted);
            // While its agent is silent, nothing new is known of its data.
            let has_data = view.data_verdict(*id).map_or(was_counted, |verdict| verdict != DataVerdict::Different);
            let is_stuck = view.status(*id).is_some_and(|own| own.is_disk_full() && !own.is_primary());
            is_online && has_data && !is_stuck && view.info(*id).is_some_and(|info| info.promotable)
        };
        next.membership.members = view.ids().collect();
        next.membership.acknowledged = view.ids().filter(serves_readers).collect();
        next.membership.leaving = record.membership.leaving.iter().filter(|id| !self.runs(*id)).collect();
        if next != *record {
            return Some((next, "the group's membership changed"));
        }
        let is_routed = record.phase != FailoverPhase::Steady
            && (view.input.proxies.all == 0 || view.input.proxies.routed(record.stamp));
        if is_routed {
            let message = "proxies route writers to the new primary, or the wait for them has expired";
            return Some((DatabaseRecord { phase: FailoverPhase::Steady, ..next }, message));
        }
        self.progress()
    }

    /// Whether the group of a silent primary has dissolved. Its MySQL may then come back writable on a restored or new
    /// disk, with no agent to close it. A primary that was last seen alone may still be serving.
    fn has_lost_group(&self, primary: MemberId) -> bool {
        let view = &self.view;
        let offline: MemberSet = view.ids().filter(|id| view.state(*id) == Some(GroupState::Offline)).collect();
        let was_alone = view.reports.get(&primary).is_some_and(|last| last.status.view.len() == 1);
        self.held().is_some() && view.is_majority(offline) && !was_alone
    }

    /// Records the primary's position, so that a disk which comes back with less is recognised.
    fn progress(&self) -> Option<Transition> {
        let record = self.view.record;
        let own = self.view.status(record.primary?).filter(|own| own.is_primary() && own.executed.is_some())?;
        let current = restart::fingerprint(own);
        let has_advanced = record.sample.is_none_or(|recorded| current.position.lsn > recorded.position.lsn);
        has_advanced.then(|| (DatabaseRecord { sample: Some(current), ..record.clone() }, PROGRESS))
    }

    /// Every member, with the reasons why it may not be opened.
    fn evaluate(&self) -> Vec<(MemberId, Vec<CandidateRejection>)> {
        let view = &self.view;
        let is_behind = |id| view.status(id).is_some_and(|own| view.works(own) && restart::is_behind(view, own));
        // A group has every commit, unless somebody started it by hand from an outdated member. If one member has them,
        // the elected one is only slow, and is opened once it has applied them.
        let is_elected_behind = view.elected().and_then(|uuid| view.member(uuid)).is_some_and(is_behind);
        let is_group_behind = is_elected_behind && view.working().all(|peer| restart::is_behind(view, peer));
        let mut evaluated = Vec::new();
        for info in &view.input.members {
            let mut reasons = view.rejections(info);
            if is_group_behind && is_behind(info.id) {
                reasons.push(CandidateRejection::Behind { of: view.record.primary.unwrap_or(info.id), bytes: 0 });
            }
            evaluated.push((info.id, reasons));
        }
        evaluated
    }

    /// The step while no primary is open: accept the elected member, ask for another, restart the group, or block.
    fn electing(&self) -> Option<Transition> {
        let view = &self.view;
        let record = self.view.record;
        let evaluated = self.evaluate();
        let eligible: Vec<_> = evaluated.iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| *id).collect();
        let elected = view.elected().and_then(|uuid| view.member(uuid));
        let winner = elected.filter(|id| eligible.contains(id) && !view.is_deposed(*id));
        if let Some(target) = record.switchover_target.filter(|target| winner != Some(*target)) {
            return self.awaiting(target);
        }
        if let Some(winner) = winner {
            return Some((self.chosen(winner, evaluated), "a majority names this primary, and it is permitted"));
        }
        let elected_status = elected.and_then(|id| view.status(id));
        let is_departing = elected_status.is_some_and(|own| !own.is_primary() || own.is_disk_full());
        let report_is_overdue = self.age() >= REPORT_TIMEOUT;
        let is_joining = view.ids().any(|id| view.state(id) == Some(GroupState::Joining));
        let blocker = match (view.elected(), restart::founder(view)) {
            // The elected member has died or stepped down, and the others have yet to notice.
            (Some(_), _) if is_departing && self.age() < ELECTION_TIMEOUT => return None,
            (Some(_), _) => {
                let may_retry = self.age() >= SWITCHOVER_TIMEOUT;
                let target = eligible.iter().find(|id| !record.tried.contains(**id) || may_retry);
                if let Some(target) = target
                    && (elected_status.is_some() || report_is_overdue)
                    && !view.is_changing()
                {
                    let message = "the elected member may not be primary: the group is asked to elect another";
                    return Some((self.fenced(Some(*target)), message));
                }
                let unelected = |(id, reasons): (MemberId, Vec<_>)| {
                    (id, if reasons.is_empty() { vec![CandidateRejection::NotElected] } else { reasons })
                };
                let is_blocked = report_is_overdue && (target.is_none() || self.age() >= ELECTION_TIMEOUT);
                if !is_blocked {
                    return None;
                }
                FailoverBlocker::NoCandidate(evaluated.into_iter().map(unelected).collect())
            }
            // In a new epoch, so that no command to another member is still valid.
            (None, Some(Ok(founder))) if !record.tried.contains(founder) => {
                let mut next = self.fenced(None);
                next.tried = record.tried.union(MemberSet::only(founder));
                next.membership.acknowledged = MemberSet::NONE;
                return Some((next, "no group is running: it is started from a member that has every transaction"));
            }
            // The founder is already recorded, and is starting the group.
            (None, Some(Ok(_))) => return None,
            (None, Some(Err(blocker))) => blocker,
            (None, None) if is_joining && self.age() < SWITCHOVER_TIMEOUT => return None,
            (None, None) if self.age() < ELECTION_TIMEOUT => return None,
            (None, None) => FailoverBlocker::NoMajority(view.absent()),
        };
        let phase = FailoverPhase::Blocked(blocker);
        (phase != record.phase).then(|| (DatabaseRecord { phase, ..record.clone() }, "no primary can be opened"))
    }

    /// Gives up a requested election that has failed.
    fn awaiting(&self, target: MemberId) -> Option<Transition> {
        let view = &self.view;
        let has_failed = view.is_sealed(target) && view.status(target).is_some_and(|own| own.election_failed);
        let is_gone = view.state(target) != Some(GroupState::Online) && self.age() >= REPORT_TIMEOUT;
        let next = DatabaseRecord { tried: view.record.tried.union(MemberSet::only(target)), ..self.fenced(None) };
        (has_failed || is_gone || self.age() >= SWITCHOVER_TIMEOUT)
            .then_some((next, "the group did not elect the requested member"))
    }

    fn chosen(&self, to: MemberId, mut passed_over: Vec<(MemberId, Vec<CandidateRejection>)>) -> DatabaseRecord {
        let record = self.view.record;
        passed_over.retain(|(id, _)| *id != to);
        let from = record.primary;
        // Nobody is replaced when the first primary is opened, or the same member again.
        let replaces = from != Some(to) && record.sample.is_some();
        // After a restore of the store, nobody knows whose disk a restarted group should have been checked against.
        let is_unchecked_restart = from.is_none() && !record.tried.is_empty();
        let is_unproven = replaces && (is_unchecked_restart || !self.view.is_copy_of_primary(to));
        let loss = if record.accepted_loss.is_some() || is_unproven { DataLoss::Unknown } else { DataLoss::Nothing };
        let planned = record.switchover_target == Some(to);
        let promotion = PromotionDecision {
            epoch: record.stamp.epoch,
            from,
            to,
            planned,
            proof: FenceProof::GroupMajority,
            loss,
            passed_over,
        };
        let is_change = replaces || loss != DataLoss::Nothing;
        let last_promotion = if is_change { Some(promotion) } else { record.last_promotion.clone() };
        let mut next = DatabaseRecord { phase: FailoverPhase::Promoting(to), last_promotion, ..record.clone() };
        // It can acknowledge a write before its opening is recorded. From here on a restart must therefore wait for it,
        // even if it was attested, and must have a position to check its disk against.
        next.membership.leaving = record.membership.leaving.difference(MemberSet::only(to));
        if restart::required_position(&self.view).is_none() {
            next.primary = Some(to);
            next.sample = self.view.status(to).map(restart::fingerprint);
            next.tried = MemberSet::NONE;
        }
        next
    }

    /// Waits for as long as the candidate needs to apply its backlog: any other member would have to apply it too.
    fn opening(&self, candidate: MemberId) -> Option<Transition> {
        let view = &self.view;
        let is_forbidden = view.info(candidate).is_none_or(|info| !info.permitted);
        let is_silent = view.status(candidate).is_none() && self.age() >= REPORT_TIMEOUT;
        let is_stuck = view.status(candidate).is_some_and(GroupStatus::is_disk_full);
        if is_forbidden || is_silent || is_stuck || view.is_deposed(candidate) {
            return Some((self.fenced(None), "the elected member was lost before it accepted writes"));
        }
        let own = view.status(candidate).filter(|own| own.writable && view.is_sealed(candidate))?;
        let next = DatabaseRecord {
            phase: FailoverPhase::Routing,
            primary: Some(candidate),
            sample: Some(restart::fingerprint(own)),
            tried: MemberSet::NONE,
            switchover_target: None,
            accepted_loss: None,
            ..view.record.clone()
        };
        Some((next, "the new primary has applied its backlog and accepts writes"))
    }

    /// Whether the group that exists is a minority, and lacks transactions of the last primary.
    fn is_stray_group(&self) -> bool {
        let view = &self.view;
        let has_more = |id: MemberId| restart::required_position(view).is_some() && view.errant(id).is_some();
        view.elected().is_none() && view.record.primary.is_some_and(has_more)
    }

    /// Whether an offline member should join now.
    ///
    /// A group refuses a server until it has expelled that server's previous process. While automation is paused, an
    /// operator may have taken it out.
    fn may_join(&self, id: MemberId) -> bool {
        let view = &self.view;
        let record = self.view.record;
        let uuid = self.view.uuid(id).unwrap_or_default();
        let is_wanted = if record.is_serving() { !view.input.paused } else { record.switchover_target.is_none() };
        is_wanted
            && view.working().next().is_some()
            && view.working().all(|peer| !peer.view.contains_key(uuid))
            && view.errant(id).is_none()
            && view.duplicate(id).is_none()
            && !self.is_stray_group()
    }

    /// How a member that may join gets the group's data. A clone erases data, so it is allowed only for a member that is
    /// verified or has no tables.
    fn admission(&self, id: MemberId) -> GroupAction {
        let view = &self.view;
        let join_unless_cloned = if view.needs_clone(id) { GroupAction::Seal } else { GroupAction::Join };
        let is_last_primary = view.record.primary == Some(id) && restart::last_primary(view).is_some();
        match (view.data_verdict(id), view.reference()) {
            (Some(DataVerdict::Verified), _) => GroupAction::Join,
            (Some(DataVerdict::Unverified), _) => join_unless_cloned,
            (Some(DataVerdict::Empty), Some(donor)) => GroupAction::Data(DataCommand::CloneFrom(donor)),
            // Only members with other rows are left in the group, and none of them may be primary.
            (None, None) if is_last_primary => join_unless_cloned,
            (Some(DataVerdict::Empty | DataVerdict::Pending | DataVerdict::Different) | None, _) => GroupAction::Seal,
        }
    }

    /// A primary with a full disk cannot hand over, so it leaves, provided that the others can replace it. A standby
    /// stays, because its vote needs no disk.
    fn must_step_down(&self, id: MemberId, own: &GroupStatus) -> bool {
        let view = &self.view;
        if !own.is_disk_full() || !own.is_primary() || (view.input.paused && view.record.is_serving()) {
            return false;
        }
        // The others' disks may be full too. One that still has space has committed the transaction that waits here.
        let has_space =
            |peer: &MemberId| view.status(*peer).is_some_and(|peer| view.works(peer) && peer.executed > own.executed);
        let others: MemberSet = view.ids().filter(|peer| *peer != id).filter(has_space).collect();
        let can_succeed = |info| view.rejections(info).is_empty();
        view.is_majority(others) && others.iter().filter_map(|peer| view.info(peer)).any(can_succeed)
    }

    /// A forbidden member stays while its vote is needed to replace the primary, unless it accepts writes and that fails.
    fn must_leave(&self, own: &GroupStatus, is_permitted: bool) -> bool {
        let view = &self.view;
        let record = self.view.record;
        let is_blocked = matches!(record.phase, FailoverPhase::Blocked(_));
        match own.state {
            GroupState::Stopped | GroupState::Offline => false,
            _ if record.is_serving() => !is_permitted || (own.primary.is_some() && !view.works(own)),
            GroupState::Joining | GroupState::Online => {
                is_blocked && ((!is_permitted && own.writable) || self.is_stray_group() || view.is_deserted(own))
            }
        }
    }

    fn switch(&self, evaluated: Vec<(MemberId, Vec<CandidateRejection>)>) -> Result<Transition, RequestDeclinedError> {
        let message = "another primary was requested: the epoch rises, and the group is asked to elect it";
        match evaluated.iter().find(|(_, reasons)| reasons.is_empty()) {
            Some(_) if self.view.is_changing() => Err(RequestDeclinedError::GroupChanging),
            Some((target, _)) => Ok((self.fenced(Some(*target)), message)),
            None => Err(RequestDeclinedError::Blocked(FailoverBlocker::NoCandidate(evaluated))),
        }
    }

    /// Whether its own agent or another member shows that its MySQL runs.
    fn runs(&self, id: MemberId) -> bool {
        self.view.state(id).is_some_and(|state| state != GroupState::Stopped) || self.view.is_online(id) == Some(true)
    }

    fn attest(&self, destroyed: MemberSet) -> Result<Transition, RequestDeclinedError> {
        let runs_with_data = |id: &MemberId| self.runs(*id) && !restart::has_lost_data(&self.view, *id);
        let running: MemberSet = destroyed.iter().filter(runs_with_data).collect();
        if !running.is_empty() {
            return Err(RequestDeclinedError::NotDestroyed(running));
        }
        let gone = destroyed.iter().filter(|id| !self.runs(*id)).collect();
        if self.view.voters().is_subset(gone) {
            return Err(RequestDeclinedError::Blocked(FailoverBlocker::NoMajority(destroyed)));
        }
        let mut next = DatabaseRecord { accepted_loss: Some(LossBound::Unbounded), ..self.fenced(None) };
        next.membership.leaving = next.membership.leaving.union(destroyed);
        Ok((next, "an operator attested that members are destroyed: a majority of the others is enough"))
    }
}
