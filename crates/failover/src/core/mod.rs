//! The failover state machine for one database: from the stored record and the known facts to the next record and its
//! effects.
//!
//! Covers the transition table, the proof of fencing, candidate election and lease renewal. It performs no I/O: the
//! failover coordinator calls [`step`], stores the record by compare-and-set, and only then runs the effects. Each rule
//! was model-checked before it was implemented, and `crates/promotion/tests/model` checks this code too.

pub mod agent;
pub mod driver;
mod elect;
mod facts;
mod fence;
mod renew;
mod table;
mod times;
mod verdict;
mod wish;

pub use elect::behind_by;
pub use facts::{Answer, BreakGlass, Facts, MemberFacts, Proxies, Replica, Runs, Watch};
pub use renew::{Claim, Denied, Standing, renew};
pub use table::{Cue, Row, Stage, TABLE};
pub use times::{Limits, Times};
pub use verdict::{Signs, verdict};
pub use wish::{Declined, Wish};

use elect::Election;
use tidegate_domain::{
    Choice, Epoch, Health, LossBound, MemberId, Members, Mono, Obstacle, Phase, Record, Refusal, Roster, Stamp,
    SyncMode,
};

/// An action to run once the record is stored. Effects are idempotent, because a coordinator that takes over runs them
/// again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Effect {
    /// The incarnation and epoch. An agent that has seen a newer stamp ignores the effect.
    pub stamp: Stamp,
    pub act: Act,
}

/// The action of an [`Effect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Act {
    /// Query which epochs these agents have seen, without committing them to anything.
    Hear(Members),
    /// Seal these agents with the stamp, and query their WAL positions. A primary of an older epoch stops.
    Seal(Members),
    /// Like `Seal`, for a switchover: the old primary cuts its writers immediately, and sends all of its WAL to its
    /// standbys before it stops.
    HandOver(Members),
    /// Have every proxy close all writer sessions, whatever their destination, and then confirm.
    CutRoutes,
    /// Instruct this member to become primary.
    Promote(MemberId),
    /// Route writers to this member.
    Route(MemberId),
    /// Make these members replicate from the primary.
    Rebuild(Members),
}

/// The result of one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The transition that applies, or `None` if the record is unchanged.
    pub row: Option<&'static Row>,
    /// The record to store by compare-and-set before any effect runs, or `None` if it is unchanged.
    pub record: Option<Record>,
    /// The effects to run once the record is stored, or immediately if it is unchanged.
    pub effects: Vec<Effect>,
    /// The next time at which the result could change without new facts.
    pub wake: Option<Mono>,
    /// Set if the primary is down but is left alone, because no member could succeed it.
    pub held: Option<Obstacle>,
}

/// All inputs of one step.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    pub(crate) record: &'a Record,
    pub(crate) facts: &'a Facts<'a>,
    pub(crate) times: &'a Times,
    pub(crate) limits: &'a Limits,
    /// When this coordinator began to observe this stage of this epoch, by its own clock.
    pub(crate) since: Mono,
    pub(crate) now: Mono,
}

/// An event, with the data that it adds to the record.
enum Event {
    Mustered(Roster),
    Lost,
    Overdue,
    Asked(Option<MemberId>),
    Chosen(Choice),
    Refused(Obstacle),
    Unheard(Members),
    Restored(Epoch),
    Routed,
    Whole,
    Returned,
}

/// The result of a step in which no event occurred.
#[derive(Default)]
struct Calm {
    wake: Option<Mono>,
    held: Option<Obstacle>,
}

/// Computes the next step of a failover. See [`Question::step`].
#[must_use]
pub fn step(record: &Record, watch: Watch, facts: &Facts, times: &Times, limits: &Limits, now: Mono) -> Step {
    Question::new(record, watch, facts, times, limits, now).step()
}

impl<'a> Question<'a> {
    /// `watch` is this coordinator's own timer. If it belongs to another epoch, stage or store incarnation, it is
    /// ignored and all waits start now.
    #[must_use]
    pub fn new(
        record: &'a Record,
        watch: Watch,
        facts: &'a Facts<'a>,
        times: &'a Times,
        limits: &'a Limits,
        now: Mono,
    ) -> Self {
        let since = if watch.is_of(record, facts.store) { watch.since } else { now };
        Self { record, facts, times, limits, since, now }
    }

    /// The step that follows from the facts alone, without an operator request.
    #[must_use]
    pub fn step(&self) -> Step {
        observe(self).and_then(|event| self.take(event).ok_or_else(Calm::default)).unwrap_or_else(
            |Calm { wake, held }| Step {
                row: None,
                record: None,
                effects: effects(self.record, self.facts),
                wake,
                held,
            },
        )
    }

    /// Every standby, with the rejections that it would get if the primary stopped now.
    #[must_use]
    pub fn outlook(&self) -> Vec<(MemberId, Vec<Refusal>)> {
        elect::outlook(self)
    }

    /// Applies `event`. Returns `None` if the table has no such transition.
    fn take(&self, event: Event) -> Option<Step> {
        let row = table::find(Stage::of(&self.record.phase), event.cue())?;
        let next = apply(self, event);
        Some(Step { row: Some(row), effects: effects(&next, self.facts), record: Some(next), wake: None, held: None })
    }
}

/// Determines the event that has occurred, if any.
fn observe(q: &Question) -> Result<Event, Calm> {
    if q.record.stamp.incarnation != q.facts.store {
        return recovered(q);
    }
    match &q.record.phase {
        Phase::Steady | Phase::Routing | Phase::Rebuilding => serving(q),
        Phase::Fencing | Phase::Blocked(_) => match elect::elect(q, None) {
            Election::Chosen(choice) => Ok(Event::Chosen(choice)),
            Election::Wait(until) => Err(Calm { wake: Some(until), held: None }),
            Election::Blocked(why) if q.record.phase == Phase::Blocked(why.clone()) => Err(Calm::default()),
            Election::Blocked(why) => Ok(Event::Refused(why)),
        },
        Phase::Promoting(candidate) => {
            let until = q.since + q.limits.promotion;
            let dead = q.facts.member(*candidate).is_none_or(|m| m.health == Health::Down || is_spent(q, m));
            if dead || until <= q.now { Ok(Event::Overdue) } else { Err(Calm { wake: Some(until), held: None }) }
        }
    }
}

/// Whether the candidate started this epoch's timeline, stopped before its first lease, and is a standby again.
/// Promoting it then requires a new epoch.
fn is_spent(q: &Question, m: &MemberFacts) -> bool {
    m.answer.is_some_and(|a| matches!(a.runs, Runs::Standby(r) if Epoch(r.timeline.into()) == q.record.stamp.epoch))
}

/// After a restore, collects the epochs that every member has seen. The next epoch is higher than all of them.
fn recovered(q: &Question) -> Result<Event, Calm> {
    let heard = |m: &MemberFacts| m.answer.filter(|a| a.asked >= q.since);
    let living = || q.facts.members.iter().filter(|m| !m.destroyed);
    let known: Members = living().filter(|m| heard(m).is_some()).map(|m| m.id).collect();
    let asked: Members = living().map(|m| m.id).collect();
    let destroyed: Members = q.facts.members.iter().filter(|m| m.destroyed).map(|m| m.id).collect();
    let silent = asked.and(q.record.roster.members).but(destroyed).but(known);
    if !silent.is_empty() {
        let stands = q.record.phase == Phase::Blocked(Obstacle::Unheard(silent));
        return if stands { Err(Calm::default()) } else { Ok(Event::Unheard(silent)) };
    }
    let seen = living().filter_map(heard).map(|a| a.seen.epoch).max();
    Ok(Event::Restored(seen.max(Some(q.record.stamp.epoch)).unwrap_or_default().next()))
}

/// Fences a primary that is down, if some member could succeed it. Otherwise handles routes and membership.
fn serving(q: &Question) -> Result<Event, Calm> {
    let primary = q.record.primary.and_then(|p| q.facts.member(p));
    if primary.is_some_and(|p| p.health == Health::Down) {
        // Without a successor, fencing would only stop a primary that may still be serving.
        let held = elect::hopeless(q).or_else(|| elect::outruns(q));
        return if held.is_some() || q.facts.paused { Err(Calm { wake: None, held }) } else { Ok(Event::Lost) };
    }
    let roster = muster(q);
    let here: Members = q.facts.members.iter().filter(|m| is_here(q, m)).map(|m| m.id).collect();
    let astray = !here.within(q.record.roster.acknowledged);
    match q.record.phase {
        _ if roster != q.record.roster => Ok(Event::Mustered(roster)),
        Phase::Steady if astray => Ok(Event::Returned),
        Phase::Routing if q.facts.proxies.routed(q.record.stamp) => Ok(Event::Routed),
        Phase::Rebuilding if !astray => Ok(Event::Whole),
        Phase::Steady
        | Phase::Routing
        | Phase::Rebuilding
        | Phase::Fencing
        | Phase::Promoting(_)
        | Phase::Blocked(_) => Err(Calm::default()),
    }
}

/// Computes the current membership. Only the primary decides which members it acknowledges; others are merely marked as
/// leaving, so that a silent standby does not take the primary down while the store is unreachable.
fn muster(q: &Question) -> Roster {
    let old = q.record.roster;
    let named: Members = q.facts.members.iter().map(|m| m.id).collect();
    let staying: Members = q.facts.members.iter().filter(|m| is_here(q, m)).map(|m| m.id).collect();
    let primary = q.record.primary.map_or(Members::NONE, Members::only);
    // A member that has left stays barred while its agent is silent, because its PostgreSQL may keep streaming and
    // would be acknowledged again.
    let members = named.and(old.acknowledged);
    Roster { members, leaving: members.but(staying).but(primary), ..old }
}

/// Whether its agent responds and its PostgreSQL is running. A coordinator that has just taken over has observed no
/// silence yet, and trusts the record until it learns otherwise.
fn is_here(q: &Question, m: &MemberFacts) -> bool {
    let runs = m.answer.is_some_and(|answer| answer.runs != Runs::Nothing);
    m.silent < q.limits.silence && !m.destroyed && (runs || !q.record.roster.leaving.has(m.id))
}

/// The record after `event`.
fn apply(q: &Question, event: Event) -> Record {
    let old = q.record;
    let mut next = old.clone();
    match event {
        Event::Mustered(roster) => next.roster = roster,
        Event::Routed | Event::Returned => next.phase = Phase::Rebuilding,
        Event::Whole => next.phase = Phase::Steady,
        Event::Refused(why) => next.phase = Phase::Blocked(why),
        Event::Unheard(silent) => next.phase = Phase::Blocked(Obstacle::Unheard(silent)),
        Event::Asked(heir) => next = Record { heir, ..apply(q, Event::Lost) },
        Event::Chosen(choice) => {
            next.phase = Phase::Promoting(choice.to);
            next.choice = Some(choice);
            next.glass = q.facts.loss_accepted(old.stamp);
        }
        Event::Lost | Event::Overdue => {
            if let Phase::Promoting(candidate) = old.phase {
                next.tried = old.tried.and(Members::only(candidate));
            }
            next.stamp.epoch = old.stamp.epoch.next();
            next.phase = Phase::Fencing;
            next.glass = None;
        }
        Event::Restored(epoch) => {
            next.stamp = Stamp { incarnation: q.facts.store, epoch };
            next.phase = Phase::Fencing;
            next.glass = None;
            next.heir = None;
            next.tried = Members::NONE;
            // The restored record may name the wrong primary and members, so query all of them and trust none. An
            // acknowledged write is on the real primary as well as on the quorum of standbys, so the quorum grows by
            // one.
            next.primary = None;
            let quorum = old.sync.quorum + u8::from(old.primary.is_some());
            let known: Members = q.facts.members.iter().map(|m| m.id).collect();
            let all = known.and(old.roster.members);
            next.sync = SyncMode { quorum, of: all };
            let destroyed: Members = q.facts.members.iter().filter(|m| m.destroyed).map(|m| m.id).collect();
            let left = all.but(destroyed);
            next.roster = Roster { members: left, acknowledged: left, leaving: Members::NONE };
        }
    }
    next
}

/// The effects that the record currently calls for. A coordinator that takes over runs them again.
fn effects(record: &Record, facts: &Facts) -> Vec<Effect> {
    let all = record.roster.members;
    let acts = match &record.phase {
        Phase::Blocked(Obstacle::Unheard(silent)) => vec![Act::Hear(all.and(*silent))],
        // A record from another store incarnation is not binding on any member.
        _ if record.stamp.incarnation != facts.store => vec![Act::Hear(all)],
        Phase::Fencing if record.heir.is_some() => vec![Act::HandOver(all), Act::CutRoutes],
        Phase::Fencing | Phase::Blocked(_) => vec![Act::Seal(all), Act::CutRoutes],
        Phase::Promoting(candidate) => vec![Act::Promote(*candidate)],
        Phase::Routing => record.primary.map(Act::Route).into_iter().collect(),
        Phase::Rebuilding => vec![Act::Rebuild(all.but(record.roster.acknowledged))],
        Phase::Steady => Vec::new(),
    };
    acts.into_iter().map(|act| Effect { stamp: record.stamp, act }).collect()
}

impl Event {
    fn cue(&self) -> Cue {
        match self {
            Self::Mustered(_) => Cue::Mustered,
            Self::Lost => Cue::Lost,
            Self::Asked(_) => Cue::Asked,
            Self::Overdue => Cue::Overdue,
            Self::Chosen(_) => Cue::Chosen,
            Self::Refused(_) => Cue::Refused,
            Self::Unheard(_) => Cue::Unheard,
            Self::Restored(_) => Cue::Restored,
            Self::Routed => Cue::Routed,
            Self::Whole => Cue::Whole,
            Self::Returned => Cue::Returned,
        }
    }
}

impl Facts<'_> {
    /// The loss that an operator has accepted for exactly this epoch's promotion.
    pub(crate) fn loss_accepted(&self, stamp: Stamp) -> Option<LossBound> {
        self.glass.filter(|g| g.stamp == stamp).map(|g| g.bound)
    }
}
