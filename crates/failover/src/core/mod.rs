//! The failover state machine for one database: from the stored record and known facts to the next record and effects.
//!
//! Covers the transition table, the proof of fencing, candidate election and lease renewal. It performs no I/O: the
//! failover coordinator calls [`step`], stores the record by compare-and-set, and only then runs the effects.
//! `tests/failover/model` model-checks this code.
//!
//! # Protocol rules
//!
//! The code cites these rules by number. The *coordinator* is the server that runs the failover, and the *incarnation*
//! counts store restores.
//!
//! 1. Every change to the record is a compare-and-set on the incarnation and epoch. Nothing acts on the change before
//!    that succeeds.
//! 2. A lease is timed from before its renewal is sent. A renewal succeeds only for this incarnation, epoch and member,
//!    and never in FENCING.
//! 3. Only a lease from the store opens a gate. A promotion does not.
//! 4. The gate checks the lease before forwarding a request, and again before relaying the reply.
//! 5. A session belongs to one epoch.
//! 6. When the lease ends, the agent stops PostgreSQL. If the agent is silent, the watchdog does.
//! 7. Without the store, the primary asks the other members to confirm its epoch. Confirmations keep a gate open but
//!    never open it.
//! 8. Every counted member must confirm. A confirmation is timed from before its request is sent.
//! 9. An agent confirms an epoch only if it has seen no newer one, and is not primary in that epoch or a newer one.
//! 10. A confirmation is a promise not to become primary for a fixed time.
//! 11. A restarted agent waits for that time, has no lease, and stops a running primary.
//! 12. Every wait outlasts the lease or promise that it waits for, under the worst clock drift.
//! 13. An agent starts PostgreSQL as primary only if the record names it and it has no open promise.
//! 14. A failover begins by raising the epoch. A new coordinator restarts the wait.
//! 15. Members are sealed with the new epoch: they store it on disk and confirm nothing older.
//! 16. The fence is proven when the old primary confirms that it has stopped, or when the wait is over and the
//!     candidate is sealed and its promise has ended. Without a gate, every proxy must confirm that it has cut the
//!     writer route; that mode (`route_fenced`) is model-checked but cannot be configured.
//! 17. A proxy confirms a cut only after closing its sessions. After a restart it has no writer route until it receives
//!     one.
//! 18. Positions are read after the fence is proven. In synchronous mode, the coordinator reads enough standbys to be
//!     sure that one of them holds every acknowledged write.
//! 19. The candidate is recorded before it is notified. It refuses an older epoch, and refuses while it has an open
//!     promise.
//! 20. The candidate becomes primary with its first lease. If it never gets one, it is fenced too.
//! 21. Only a member that the primary has counted can succeed it.
//! 22. Only the primary removes a member, once the remaining members hold all writes.
//! 23. A store restore starts a new incarnation, which voids earlier waits, proofs and leases.
//! 24. After a restore, every member reports its epoch, the epoch rises above all of them, and all are sealed.
//! 25. After a restore, only the full wait proves the fence, and the old primary is an ordinary candidate.
//! 26. A member's disk may be replaced whenever its PostgreSQL is stopped. A standby's position therefore counts for
//!     rule 18 only once it has reached the position that was recorded when it started, or that of rule 28.
//! 27. A member that the record names as primary or candidate does not start if its WAL ends before the recorded
//!     position.
//! 28. The primary records the last position that a disconnected standby acknowledged. No commit counts that standby
//!     from before this is recorded until a renewal has withdrawn it.
//! 29. An agent stores the primary's sign of life on disk before it confirms. Each step of a failover records the latest.
//! 30. A barred member serves no client and receives no WAL. To the other rules that is a network fault, so a member
//!     may be barred at any time. [`Evictions`] says when.
//!
//! The record holds the epoch, the lease's holder, the counted standbys and their quorum, the primary's position and
//! last sign of life, what a departed standby acknowledged, the requested target and any break-glass. A store restore
//! drops the last three. Waits and promises are only in memory, so a restart repeats them (rules 11 and 14).

pub mod agent;
pub mod coordinator;
mod elect;
mod evict;
mod facts;
mod fence;
pub mod group;
mod renew;
mod request;
mod table;
mod times;
mod verdict;

pub use elect::{behind_by, may_have_lost_wal};
pub use evict::Evictions;
pub use facts::{
    AgentStatus, BreakGlass, FailoverFacts, MemberFacts, PostgresState, ProxyConfirmations, ReplicaStatus, StageTimer,
};
pub use renew::{LeaseClaim, LeaseDeniedError, RecordSummary, renew};
pub use request::{OperatorRequest, RequestDeclinedError};
pub use table::{FailoverStage, FailoverTransition, FailoverTrigger, TRANSITIONS};
pub use tidegate_domain::LeaseTimes;
pub use times::FailoverLimits;
pub use verdict::{Liveness, verdict};

use elect::Election;
use tidegate_domain::{
    CandidateRejection, DatabaseMembership, DatabaseRecord, Departures, Epoch, EpochStamp, FailoverBlocker,
    FailoverPhase, Health, LossBound, MemberId, MemberSet, Mono, PromotionDecision, SyncMode,
};

/// An action to run once the record is stored. Idempotent, because a coordinator that takes over runs it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FailoverEffect {
    /// The incarnation and epoch. An agent that has seen a newer stamp ignores the effect.
    pub stamp: EpochStamp,
    pub action: FailoverAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailoverAction {
    /// Query which epochs these agents have seen, without committing them to anything.
    QueryEpochs(MemberSet),
    /// Seal these agents with the stamp, and query their WAL positions. A primary of an older epoch stops.
    Seal(MemberSet),
    /// Like `Seal`, for a switchover: the old primary cuts its writers immediately, and sends all of its WAL to its
    /// standbys before it stops.
    HandOver(MemberSet),
    /// Have every proxy close all writer sessions, whatever their destination, and then confirm.
    CutRoutes,
    /// Instruct this member to become primary.
    Promote(MemberId),
    /// Route writers to this member.
    Route(MemberId),
    /// Make these members replicate from the primary.
    Rebuild(MemberSet),
}

/// The result of one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailoverStep {
    /// The transition that applies, or `None` if the record is unchanged.
    pub transition: Option<&'static FailoverTransition>,
    /// The record to store by compare-and-set before any effect runs, or `None` if it is unchanged.
    pub record: Option<DatabaseRecord>,
    /// The effects to run once the record is stored, or immediately if it is unchanged.
    pub effects: Vec<FailoverEffect>,
    /// The next time at which the result could change without new facts.
    pub wake: Option<Mono>,
    /// Set if the primary is down but is left alone, because no member could succeed it.
    pub held: Option<FailoverBlocker>,
}

/// All inputs of one step.
#[derive(Debug, Clone, Copy)]
pub struct FailoverQuery<'a> {
    pub(crate) record: &'a DatabaseRecord,
    pub(crate) facts: &'a FailoverFacts<'a>,
    pub(crate) times: &'a LeaseTimes,
    pub(crate) limits: &'a FailoverLimits,
    /// When this coordinator began to observe this stage of this epoch, by its own clock.
    pub(crate) since: Mono,
    pub(crate) now: Mono,
}

/// An event, with the data that it adds to the record.
enum FailoverEvent {
    MembershipChanged(DatabaseMembership),
    PrimaryLost,
    Overdue,
    Requested(Option<MemberId>),
    /// Residency forbids the primary, and this member can take over.
    Evicted(MemberId),
    /// An operator chose the successor of a primary that is down.
    Appointed(MemberId),
    Chosen(PromotionDecision),
    Blocked(FailoverBlocker),
    MembersUnreachable(MemberSet),
    Restored(Epoch),
    Routed,
    Rebuilt,
    MemberReturned,
}

/// The result of a step in which no event occurred.
#[derive(Default)]
struct NoEvent {
    wake: Option<Mono>,
    held: Option<FailoverBlocker>,
}

/// Computes the next step of a failover. See [`FailoverQuery::step`].
#[must_use]
pub fn step(
    record: &DatabaseRecord,
    timer: StageTimer,
    facts: &FailoverFacts,
    times: &LeaseTimes,
    limits: &FailoverLimits,
    now: Mono,
) -> FailoverStep {
    FailoverQuery::new(record, timer, facts, times, limits, now).step()
}

impl<'a> FailoverQuery<'a> {
    /// `timer` is this coordinator's own. If it belongs to another epoch, stage or store incarnation, all waits start
    /// now.
    #[must_use]
    pub fn new(
        record: &'a DatabaseRecord,
        timer: StageTimer,
        facts: &'a FailoverFacts<'a>,
        times: &'a LeaseTimes,
        limits: &'a FailoverLimits,
        now: Mono,
    ) -> Self {
        let since = if timer.is_of(record, facts.store) { timer.since } else { now };
        Self { record, facts, times, limits, since, now }
    }

    /// The step that follows from the facts alone, without an operator request.
    #[must_use]
    pub fn step(&self) -> FailoverStep {
        match observe(self) {
            Ok(event) => self.transition(event).unwrap_or_else(|| self.unchanged(NoEvent::default())),
            Err(no_event) => self.unchanged(no_event),
        }
    }

    /// The step that leaves the record as it is, and repeats its effects.
    fn unchanged(&self, NoEvent { wake, held }: NoEvent) -> FailoverStep {
        FailoverStep { transition: None, record: None, effects: effects(self.record, self.facts), wake, held }
    }

    /// Every standby, with the rejections that it would get if the primary stopped now.
    #[must_use]
    pub fn outlook(&self) -> Vec<(MemberId, Vec<CandidateRejection>)> {
        elect::outlook(self)
    }

    /// Applies `event`. Returns `None` if the table has no such transition.
    fn transition(&self, event: FailoverEvent) -> Option<FailoverStep> {
        let row = table::find(FailoverStage::of(&self.record.phase), event.trigger())?;
        let next = apply(self, event);
        Some(FailoverStep {
            transition: Some(row),
            effects: effects(&next, self.facts),
            record: Some(next),
            wake: None,
            held: None,
        })
    }
}

/// Determines the event that has occurred, if any.
fn observe(query: &FailoverQuery) -> Result<FailoverEvent, NoEvent> {
    if query.record.stamp.incarnation != query.facts.store {
        return after_restore(query);
    }
    match &query.record.phase {
        FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding => serving(query),
        FailoverPhase::Fencing | FailoverPhase::Blocked(_) => match elect::elect(query, None) {
            Election::Chosen(choice) => Ok(FailoverEvent::Chosen(choice)),
            Election::Wait(until) => Err(NoEvent { wake: Some(until), held: None }),
            Election::Blocked(blocker) if query.record.phase == FailoverPhase::Blocked(blocker.clone()) => {
                Err(NoEvent::default())
            }
            Election::Blocked(blocker) => Ok(FailoverEvent::Blocked(blocker)),
        },
        FailoverPhase::Promoting(candidate) => {
            let until = query.since + query.limits.promotion;
            let dead =
                query.facts.member(*candidate).is_none_or(|m| m.health == Health::Down || has_used_epoch(query, m));
            if dead || until <= query.now {
                Ok(FailoverEvent::Overdue)
            } else {
                Err(NoEvent { wake: Some(until), held: None })
            }
        }
    }
}

/// Whether the candidate started this epoch's timeline, stopped before its first lease, and is a standby again.
/// Promoting it then requires a new epoch.
fn has_used_epoch(query: &FailoverQuery, member: &MemberFacts) -> bool {
    let Some(PostgresState::Standby(replica)) = member.status.map(|status| status.postgres) else { return false };
    Epoch(replica.timeline.into()) == query.record.stamp.epoch
}

/// After a restore, collects the epochs that every member has seen. The next epoch is higher than all of them.
fn after_restore(query: &FailoverQuery) -> Result<FailoverEvent, NoEvent> {
    let fresh_status = |m: &MemberFacts| m.status.filter(|status| status.sent_at >= query.since);
    let living = || query.facts.members.iter().filter(|m| !m.destroyed);
    let known: MemberSet = living().filter(|m| fresh_status(m).is_some()).map(|m| m.id).collect();
    let queried: MemberSet = living().map(|m| m.id).collect();
    let destroyed: MemberSet = query.facts.members.iter().filter(|m| m.destroyed).map(|m| m.id).collect();
    let silent = queried.union(query.record.membership.members).difference(destroyed).difference(known);
    if !silent.is_empty() {
        let unchanged = query.record.phase == FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(silent));
        return if unchanged { Err(NoEvent::default()) } else { Ok(FailoverEvent::MembersUnreachable(silent)) };
    }
    let reported_epochs = living().filter_map(fresh_status).map(|status| status.seen.epoch);
    let highest = reported_epochs.fold(query.record.stamp.epoch, Ord::max);
    Ok(FailoverEvent::Restored(highest.next()))
}

/// Fences a primary that is down, if some member could succeed it. Otherwise handles routes and membership.
fn serving(query: &FailoverQuery) -> Result<FailoverEvent, NoEvent> {
    if let Some(event) = evict::move_primary(query) {
        return Ok(event);
    }
    let primary = query.record.primary.and_then(|p| query.facts.member(p));
    if primary.is_some_and(|p| p.health == Health::Down) {
        // Without a successor, fencing would only stop a primary that may still be serving.
        let held = elect::no_successor(query).or_else(|| elect::primary_outruns_standbys(query));
        return if held.is_some() || query.facts.paused {
            Err(NoEvent { wake: None, held })
        } else {
            Ok(FailoverEvent::PrimaryLost)
        };
    }
    let members_now = membership(query);
    let present: MemberSet = query.facts.members.iter().filter(|m| is_present(query, m)).map(|m| m.id).collect();
    let needs_rebuild = !present.is_subset(query.record.membership.acknowledged);
    match query.record.phase {
        _ if members_now != query.record.membership => Ok(FailoverEvent::MembershipChanged(members_now)),
        FailoverPhase::Steady if needs_rebuild => Ok(FailoverEvent::MemberReturned),
        FailoverPhase::Routing if query.facts.proxies.routed(query.record.stamp) => Ok(FailoverEvent::Routed),
        FailoverPhase::Rebuilding if !needs_rebuild => Ok(FailoverEvent::Rebuilt),
        FailoverPhase::Steady
        | FailoverPhase::Routing
        | FailoverPhase::Rebuilding
        | FailoverPhase::Fencing
        | FailoverPhase::Promoting(_)
        | FailoverPhase::Blocked(_) => Err(NoEvent::default()),
    }
}

/// Computes the current membership. Only the primary decides which members it acknowledges; others are merely marked as
/// leaving, so that a silent standby does not take the primary down while the store is unreachable.
fn membership(query: &FailoverQuery) -> DatabaseMembership {
    let old = query.record.membership;
    let configured: MemberSet = query.facts.members.iter().map(|m| m.id).collect();
    let staying: MemberSet = query.facts.members.iter().filter(|m| is_present(query, m)).map(|m| m.id).collect();
    let primary = query.record.primary.map_or(MemberSet::NONE, MemberSet::only);
    // A member stays in `leaving` while its agent is silent. Otherwise the primary would acknowledge it again, because
    // its PostgreSQL may still be streaming.
    let wanted = configured.difference(query.facts.evictions.members);
    let members = wanted.union(old.acknowledged);
    let leaving = members.difference(staying).difference(primary);
    DatabaseMembership { members, leaving, barred: evict::barred(query, wanted), ..old }
}

/// Whether its agent responds and its PostgreSQL is running. A coordinator that has just taken over has observed no
/// silence yet, and trusts the record until it learns otherwise. A member that is never promoted is never present, so
/// that no write depends on it.
fn is_present(query: &FailoverQuery, member: &MemberFacts) -> bool {
    let runs = member.status.is_some_and(|answer| answer.postgres != PostgresState::Stopped);
    member.promotable
        && member.silent < query.limits.silence
        && !member.destroyed
        && !query.facts.evictions.members.contains(member.id)
        && (runs || !query.record.membership.leaving.contains(member.id))
}

/// The record after `event`.
fn apply(query: &FailoverQuery, event: FailoverEvent) -> DatabaseRecord {
    let old = query.record;
    let mut next = old.clone();
    match event {
        FailoverEvent::MembershipChanged(members_now) => next.membership = members_now,
        FailoverEvent::Routed | FailoverEvent::MemberReturned => next.phase = FailoverPhase::Rebuilding,
        FailoverEvent::Rebuilt => next.phase = FailoverPhase::Steady,
        FailoverEvent::Blocked(blocker) => next.phase = FailoverPhase::Blocked(blocker),
        FailoverEvent::MembersUnreachable(silent) => {
            next.phase = FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(silent))
        }
        FailoverEvent::Requested(target) => {
            next = DatabaseRecord { switchover_target: target, ..apply(query, FailoverEvent::PrimaryLost) }
        }
        FailoverEvent::Evicted(target) => {
            next = apply(query, FailoverEvent::Requested(Some(target)));
            // The new primary must send them nothing, not even until the coordinator's next step.
            next.membership.barred = old.membership.barred.union(query.facts.evictions.members);
        }
        FailoverEvent::Appointed(target) => {
            next = apply(query, FailoverEvent::Requested(Some(target)));
            next.notes.manual_failover = Some(next.stamp);
        }
        FailoverEvent::Chosen(choice) => {
            next.phase = FailoverPhase::Promoting(choice.to);
            next.last_promotion = Some(choice);
            next.accepted_loss = query.facts.loss_accepted(old.stamp);
        }
        FailoverEvent::PrimaryLost | FailoverEvent::Overdue => {
            if let FailoverPhase::Promoting(candidate) = old.phase {
                next.tried = old.tried.union(MemberSet::only(candidate));
            }
            next.stamp.epoch = old.stamp.epoch.next();
            next.phase = FailoverPhase::Fencing;
            next.accepted_loss = None;
        }
        FailoverEvent::Restored(epoch) => {
            next.stamp = EpochStamp { incarnation: query.facts.store, epoch };
            next.phase = FailoverPhase::Fencing;
            next.accepted_loss = None;
            next.switchover_target = None;
            next.tried = MemberSet::NONE;
            // These standbys may have connected again after the backup.
            next.notes.departures = Departures::default();
            // The restored record may name the wrong primary and members, so query all and trust none. An acknowledged
            // write is on the real primary as well as on the quorum of standbys, so the quorum grows by one.
            next.primary = None;
            let quorum = old.sync.quorum + u8::from(old.primary.is_some());
            let known: MemberSet = query.facts.members.iter().map(|m| m.id).collect();
            let all = known.union(old.membership.members);
            next.sync = SyncMode { quorum, standbys: all };
            let destroyed: MemberSet = query.facts.members.iter().filter(|m| m.destroyed).map(|m| m.id).collect();
            let surviving = all.difference(destroyed);
            next.membership = DatabaseMembership {
                members: surviving,
                acknowledged: surviving,
                leaving: MemberSet::NONE,
                ..old.membership
            };
        }
    }
    if !next.is_serving() {
        let renewed_at = old.sample.map(|sample| sample.taken_at);
        next.notes.alive = old.notes.alive.max(query.facts.alive).filter(|alive| Some(*alive) > renewed_at);
    }
    next
}

/// The effects that the record currently calls for. A coordinator that takes over runs them again.
fn effects(record: &DatabaseRecord, facts: &FailoverFacts) -> Vec<FailoverEffect> {
    let all = record.membership.members;
    let actions = match &record.phase {
        FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(silent)) => {
            vec![FailoverAction::QueryEpochs(all.union(*silent))]
        }
        // A record from another store incarnation is not binding on any member.
        _ if record.stamp.incarnation != facts.store => vec![FailoverAction::QueryEpochs(all)],
        FailoverPhase::Fencing if record.switchover_target.is_some() => {
            vec![FailoverAction::HandOver(all), FailoverAction::CutRoutes]
        }
        FailoverPhase::Fencing | FailoverPhase::Blocked(_) => {
            vec![FailoverAction::Seal(all), FailoverAction::CutRoutes]
        }
        FailoverPhase::Promoting(candidate) => vec![FailoverAction::Promote(*candidate)],
        FailoverPhase::Routing => record.primary.map(FailoverAction::Route).into_iter().collect(),
        FailoverPhase::Rebuilding => vec![FailoverAction::Rebuild(all.difference(record.membership.acknowledged))],
        FailoverPhase::Steady => Vec::new(),
    };
    actions.into_iter().map(|action| FailoverEffect { stamp: record.stamp, action }).collect()
}

impl FailoverEvent {
    fn trigger(&self) -> FailoverTrigger {
        match self {
            Self::MembershipChanged(_) => FailoverTrigger::MembershipChanged,
            Self::PrimaryLost => FailoverTrigger::PrimaryLost,
            Self::Requested(_) | Self::Evicted(_) | Self::Appointed(_) => FailoverTrigger::Requested,
            Self::Overdue => FailoverTrigger::Overdue,
            Self::Chosen(_) => FailoverTrigger::Chosen,
            Self::Blocked(_) => FailoverTrigger::Blocked,
            Self::MembersUnreachable(_) => FailoverTrigger::MembersUnreachable,
            Self::Restored(_) => FailoverTrigger::Restored,
            Self::Routed => FailoverTrigger::Routed,
            Self::Rebuilt => FailoverTrigger::Rebuilt,
            Self::MemberReturned => FailoverTrigger::MemberReturned,
        }
    }
}

impl FailoverFacts<'_> {
    /// The loss that an operator has accepted for exactly this epoch's promotion.
    pub(crate) fn loss_accepted(&self, stamp: EpochStamp) -> Option<LossBound> {
        self.break_glass.filter(|break_glass| break_glass.stamp == stamp).map(|break_glass| break_glass.bound)
    }
}
