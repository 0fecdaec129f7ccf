//! Failover of one database: from what the store records and what is known, to the next record and what to do once it is kept.
//!
//! Owns the one table of the failover, the proof of the fence, the choice of a candidate and the terms of a lease. Refuses to
//! act: [`step`] is run by whoever drives, who keeps the record by compare-and-set first and runs the effects then.
//! Each rule was model-checked before it was built, and `crates/promotion/tests/model` checks this code again.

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

/// What to do once the record is kept. Each may be run again: whoever takes over does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Effect {
    /// Under which incarnation and epoch. Whoever has seen a newer one does not obey.
    pub stamp: Stamp,
    /// What.
    pub act: Act,
}

/// What an effect does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Act {
    /// Ask these agents which epochs they saw, and bind them to nothing.
    Hear(Members),
    /// Seal these agents with the stamp, and ask how far they are. A primary of an older epoch stops.
    Seal(Members),
    /// The same in a switchover: the old primary cuts its writers at once, and sends its standbys all that it has before it stops.
    HandOver(Members),
    /// Have every proxy close its writers' sessions, whomever they led to, then confirm.
    CutRoutes,
    /// Tell this member to become primary.
    Promote(MemberId),
    /// Lead writers to this member.
    Route(MemberId),
    /// Make these members follow the primary.
    Rebuild(Members),
}

/// What a step found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The row of the table that applies; none: the record stands.
    pub row: Option<&'static Row>,
    /// The record to keep by compare-and-set before any effect is run; none: the one that was given stands.
    pub record: Option<Record>,
    /// What to run once the record is kept, or now if it stands.
    pub effects: Vec<Effect>,
    /// Time alone changes something then.
    pub wake: Option<Mono>,
    /// Why a primary that is down is left alone: nobody could follow it.
    pub held: Option<Obstacle>,
}

/// All that one step looks at.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    pub(crate) record: &'a Record,
    pub(crate) facts: &'a Facts<'a>,
    pub(crate) times: &'a Times,
    pub(crate) limits: &'a Limits,
    /// Since when this driver has watched this stage of this epoch, by its own clock.
    pub(crate) since: Mono,
    pub(crate) now: Mono,
}

/// What happened, with what it brings into the record.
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

/// What was found where nothing happened.
#[derive(Default)]
struct Calm {
    wake: Option<Mono>,
    held: Option<Obstacle>,
}

/// The next step of a failover, or none: [`Question::step`].
#[must_use]
pub fn step(record: &Record, watch: Watch, facts: &Facts, times: &Times, limits: &Limits, now: Mono) -> Step {
    Question::new(record, watch, facts, times, limits, now).step()
}

impl<'a> Question<'a> {
    /// `watch` is this driver's own; one of another epoch, stage or life of the store counts for nothing, and its waits begin now.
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

    /// The step that the facts alone lead to, or none.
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

    /// Every standby, with what would speak against it if the primary stopped now.
    #[must_use]
    pub fn outlook(&self) -> Vec<(MemberId, Vec<Refusal>)> {
        elect::outlook(self)
    }

    /// None where the table has no such row.
    fn take(&self, event: Event) -> Option<Step> {
        let row = table::find(Stage::of(&self.record.phase), event.cue())?;
        let next = apply(self, event);
        Some(Step { row: Some(row), effects: effects(&next, self.facts), record: Some(next), wake: None, held: None })
    }
}

/// What happened; or nothing did.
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

/// It began the timeline of this epoch, stopped before its first lease, and is a standby again: it takes a new epoch to promote it.
fn is_spent(q: &Question, m: &MemberFacts) -> bool {
    m.answer.is_some_and(|a| matches!(a.runs, Runs::Standby(r) if Epoch(r.timeline.into()) == q.record.stamp.epoch))
}

/// After a restore every member says which epochs it saw: the next one is above all of them.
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

/// A primary that is down is fenced if somebody could follow it. Routes and members come after.
fn serving(q: &Question) -> Result<Event, Calm> {
    let primary = q.record.primary.and_then(|p| q.facts.member(p));
    if primary.is_some_and(|p| p.health == Health::Down) {
        // without anybody to follow it, a fence would only end what may still serve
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

/// Who belongs to the database now. Whom the primary counts is its own word alone: others are only asked to leave, so that
/// a standby that is silent does not cost the primary when the store is away.
fn muster(q: &Question) -> Roster {
    let old = q.record.roster;
    let named: Members = q.facts.members.iter().map(|m| m.id).collect();
    let staying: Members = q.facts.members.iter().filter(|m| is_here(q, m)).map(|m| m.id).collect();
    let primary = q.record.primary.map_or(Members::NONE, Members::only);
    // Who has left stays barred while its agent is silent: its PostgreSQL may stream on, and would be counted again.
    let members = named.and(old.acknowledged);
    Roster { members, leaving: members.but(staying).but(primary), ..old }
}

/// Its agent answers, and its PostgreSQL runs. A driver that has just taken over has seen no silence yet, and believes the record until it hears better.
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
            // The restored record may name the wrong primary and the wrong members, so all are asked and none is believed. An
            // acknowledged write is on the real primary and on as many standbys as count: one more than among standbys alone.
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

/// What the record asks for as it stands. A driver that takes over runs it again.
fn effects(record: &Record, facts: &Facts) -> Vec<Effect> {
    let all = record.roster.members;
    let acts = match &record.phase {
        Phase::Blocked(Obstacle::Unheard(silent)) => vec![Act::Hear(all.and(*silent))],
        // a record of another life of the store binds nobody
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
    /// What a person accepted to lose in the promotion of this very epoch.
    pub(crate) fn loss_accepted(&self, stamp: Stamp) -> Option<LossBound> {
        self.glass.filter(|g| g.stamp == stamp).map(|g| g.bound)
    }
}
