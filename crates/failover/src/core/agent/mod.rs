//! The agent beside one PostgreSQL: its lease, its gate, and what it promises to others.
//!
//! Owns when PostgreSQL may run as primary and when its clients are served. Refuses to decide who is primary: it obeys the store's
//! record and the newest epoch. [`Agent::handle`] takes an event and a time of `CLOCK_BOOTTIME`, which goes on while the machine
//! sleeps, and gives the effects for a shell. The numbers of rules are those of `docs/promotion.md`.

mod gate;
mod guard;
mod heartbeat;
#[cfg(test)]
mod tests;
mod words;

pub use gate::{Closed, Door, Session};
pub use guard::Guard;
pub use heartbeat::HeartbeatClock;
pub use words::{Call, Effect, Event, Senses, Word};

use crate::core::{Claim, Standing, Times};
use tidegate_domain::{MemberId, Members, Mono, Roster, Stamp, SyncMode, Wall};

/// What runs beside the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Postgres {
    /// Nothing.
    Stopped,
    /// A standby.
    Standby,
    /// A primary, or one that is being promoted, under this stamp.
    Primary(Stamp),
}

/// Leave to serve writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    /// Under which stamp.
    pub stamp: Stamp,
    /// It has ended then.
    pub until: Mono,
}

/// A question to all members, and who said yes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round {
    /// Before the first copy was sent: from here each confirmation counts.
    pub sent: Mono,
    /// Who confirmed.
    pub confirmed: Members,
}

/// What one agent is set to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Settings {
    /// Which member it stands beside.
    pub me: MemberId,
    /// As all agents and drivers of the database have them.
    pub times: Times,
    /// For how many of which standbys a write waits, when this member is primary.
    pub sync: SyncMode,
}

/// The machine. Only [`Agent::handle`] writes its fields; they are open to be shown and to be checked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Agent {
    /// What it is set to.
    pub settings: Settings,
    /// The newest stamp that it has seen. The only thing that it keeps on disk.
    pub seen: Stamp,
    /// Until then it becomes nobody's primary.
    pub promised: Mono,
    /// What runs here.
    pub postgres: Postgres,
    /// The newest stamp under which it was a primary here, as far as this run knows: a reader that was let in before could have
    /// written since.
    pub led: Stamp,
    /// Its leave to serve writers.
    pub lease: Option<Lease>,
    /// Its epoch is over and its writers are cut; PostgreSQL sends the rest of its log, and ends.
    pub hands_over: bool,
    /// Who belongs to the database, as the record last said.
    pub roster: Roster,
    /// Whose confirmations it needs when the store is away: all who may follow it by the record, or by a claim under way.
    pub counts: Members,
    /// Writes may have been acknowledged that too few standbys hold: it claims no synchronous mode.
    pub unsynced: bool,
    /// When its newest claim was sent.
    pub claimed: Mono,
    /// The question under way.
    pub round: Option<Round>,
    /// The newest sign of life of a primary that called, by its own clock: it says nothing of a primary of another stamp.
    pub alive: Option<(Stamp, Wall)>,
}

impl Agent {
    /// An agent that has just started, with what its disk says and what runs here. It may have promised something before, so it
    /// holds still for as long as a promise lasts; a primary that runs is stopped, since nobody knows under which lease (rule 11).
    #[must_use]
    pub fn start(settings: Settings, seen: Stamp, postgres: Postgres, now: Mono) -> (Self, Vec<Effect>) {
        let me = Members::only(settings.me);
        let agent = Self {
            settings,
            seen,
            promised: now + settings.times.promise(),
            postgres,
            led: seen,
            lease: None,
            hands_over: false,
            roster: Roster { members: me, acknowledged: me, leaving: Members::NONE },
            counts: me,
            unsynced: false,
            claimed: Mono(0),
            round: None,
            alive: None,
        };
        let effects = match postgres {
            Postgres::Primary(_) => vec![Effect::Cut, Effect::Stop],
            Postgres::Stopped => vec![Effect::Read],
            Postgres::Standby => Vec::new(),
        };
        (agent, effects)
    }

    /// Takes what happened and says what to do.
    pub fn handle(&mut self, event: Event, now: Mono) -> Vec<Effect> {
        let mut out = Vec::new();
        match event {
            Event::Tick if self.postgres == Postgres::Stopped => out.push(Effect::Read),
            Event::Tick => {}
            Event::Beat(senses) => self.beat(&senses, now, &mut out),
            Event::Renewed { sent, standing } => self.renewed(sent, standing, now, &mut out),
            Event::Recorded(standing) => self.recorded(standing, now, &mut out),
            Event::Seal(stamp) if stamp.follows(self.seen) => self.learn(stamp, &mut out),
            Event::HandOver(stamp) if stamp.follows(self.seen) => self.hand_over(stamp, &mut out),
            // whoever is behind hears of it by the answer
            Event::Seal(_) | Event::HandOver(_) => {}
            Event::Promote(stamp) => self.promote(stamp, now, &mut out),
            Event::Called(call) => self.called(call, now, &mut out),
            Event::Confirmed { from, stamp, sent } => self.confirmed(from, stamp, sent, now, &mut out),
            Event::Stopped => {
                (self.postgres, self.hands_over) = (Postgres::Stopped, false);
                self.drop_lease(&mut out);
                self.count_nobody();
                out.push(Effect::Read);
            }
        }
        // Looked at last: the event may have been a renewal that came at the last moment.
        if self.lease.is_some_and(|lease| lease.until <= now) {
            self.stop(&mut out);
        }
        out
    }

    /// When [`Event::Tick`] is due though nothing else happens.
    #[must_use]
    pub fn deadline(&self, now: Mono) -> Option<Mono> {
        let waits = self.postgres == Postgres::Stopped && self.promised > now;
        self.lease.map(|lease| lease.until).or(waits.then_some(self.promised))
    }

    /// What it says of itself to a driver.
    #[must_use]
    pub fn word(&self, now: Mono) -> Word {
        Word {
            seen: self.seen,
            promised: self.promised > now,
            leased: self.lease.is_some(),
            primary: matches!(self.postgres, Postgres::Primary(_)),
            alive: self.alive.map(|(_, at)| at),
        }
    }

    /// For whom PostgreSQL is to wait: who the record says may follow. Those that are to leave are left out first, and stay
    /// if there would be too few without them.
    #[must_use]
    pub fn waits_for(&self) -> Members {
        let all = self.standbys(self.roster.acknowledged);
        let rest = all.but(self.roster.leaving);
        if rest.len() >= u32::from(self.settings.sync.quorum) { rest } else { all }
    }

    fn standbys(&self, of: Members) -> Members {
        self.settings.sync.of.both(of).but(Members::only(self.settings.me))
    }

    /// Renews the lease, and asks the members when the store seems to be away.
    fn beat(&mut self, senses: &Senses, now: Mono, out: &mut Vec<Effect>) {
        let Postgres::Primary(stamp) = self.postgres else { return };
        if stamp != self.seen || self.promised > now {
            return;
        }
        let times = self.settings.times;
        if self.lease.is_none() {
            // no writer comes in yet, and the guard sees that the agent lives
            out.push(Effect::Guard(now + times.lease));
        }
        let held = senses.caught_up.both(self.waits_for()).len() >= u32::from(self.settings.sync.quorum);
        self.unsynced = senses.overridden || (self.unsynced && !held);
        // Two claims of one moment could not be told apart by their answers.
        if self.claimed < now {
            let claim = self.claim(stamp, senses);
            // from here on the store may name them as candidates
            self.counts = self.counts.and(claim.counts);
            self.claimed = now;
            out.push(Effect::Claim { claim, sent: now });
        }
        // A renewal is answered long before a quarter of the lease is over, or the store is away.
        let late = |lease: &Lease| lease.until.since(now).0 * 4 <= times.lease.0 * 3;
        if self.lease.as_ref().is_some_and(late) {
            self.call(stamp, senses, now, out);
        }
    }

    /// Whom it counts from now on: those before, those that have caught up, and not those that left (rule 22).
    fn claim(&self, stamp: Stamp, senses: &Senses) -> Claim {
        let Roster { members, acknowledged, leaving } = self.roster;
        let rest = self.waits_for();
        // PostgreSQL has stopped waiting for them, and those that stay hold all that was written until then
        let may_go = senses.waits_for == rest && rest.both(leaving).is_empty() && rest.within(senses.caught_up);
        let before = if may_go { acknowledged.but(leaving) } else { acknowledged };
        let joined = senses.caught_up.both(members).but(leaving);
        let counts = before.and(joined).and(Members::only(self.settings.me));
        let quorum = if self.unsynced { 0 } else { self.settings.sync.quorum };
        let sync = SyncMode { quorum, of: self.standbys(counts) };
        Claim { stamp, member: self.settings.me, counts, sync, sample: senses.sample }
    }

    /// Asks everybody who could follow it. A round lasts for half a lease; a copy that was lost is sent again with its first time.
    fn call(&mut self, stamp: Stamp, senses: &Senses, now: Mono, out: &mut Vec<Effect>) {
        let half = tidegate_domain::Millis(self.settings.times.lease.0 / 2);
        let fresh = Round { sent: now, confirmed: Members::only(self.settings.me) };
        let round = self.round.filter(|r| r.sent + half > now).unwrap_or(fresh);
        self.round = Some(round);
        let call = Call { from: self.settings.me, stamp, sent: round.sent, alive: senses.sample.map(|s| s.taken) };
        let missing = self.counts.but(round.confirmed);
        if missing.is_empty() {
            self.prolong(round, now, out);
        } else {
            out.push(Effect::Call(call, missing));
        }
    }

    /// The store's leave: it alone opens the gate (rule 3).
    fn renewed(&mut self, sent: Mono, standing: Standing, now: Mono, out: &mut Vec<Effect>) {
        let Standing { stamp, primary, roster, handover: _, quorum: _ } = standing;
        let until = sent + self.settings.times.lease;
        let mine = primary == Some(self.settings.me) && self.postgres == Postgres::Primary(stamp) && stamp == self.seen;
        if !mine || self.promised > now || until <= now {
            return;
        }
        // The answer to an older claim does not know what a newer one has told the store.
        if sent == self.claimed {
            self.counts = roster.acknowledged;
        }
        let before = self.waits_for();
        self.roster = roster;
        if self.waits_for() != before || self.lease.is_none() {
            out.push(Effect::WaitFor(SyncMode { of: self.waits_for(), ..self.settings.sync }));
        }
        self.extend(Lease { stamp, until }, out);
    }

    /// All members hold still: an open gate stays open. A closed one is never opened by this (rule 7).
    fn confirmed(&mut self, from: MemberId, stamp: Stamp, sent: Mono, now: Mono, out: &mut Vec<Effect>) {
        let Some(mut round) = self.round.filter(|r| r.sent == sent) else { return };
        if self.postgres != Postgres::Primary(stamp) {
            return;
        }
        round.confirmed = round.confirmed.and(Members::only(from));
        self.round = Some(round);
        if self.counts.within(round.confirmed) {
            self.prolong(round, now, out);
        }
    }

    fn prolong(&mut self, round: Round, now: Mono, out: &mut Vec<Effect>) {
        let until = round.sent + self.settings.times.lease;
        if let Some(lease) = self.lease.filter(|lease| lease.until > now) {
            self.extend(Lease { until, ..lease }, out);
        }
    }

    fn extend(&mut self, lease: Lease, out: &mut Vec<Effect>) {
        if self.lease.is_none_or(|old| old.until < lease.until) {
            self.lease = Some(lease);
            out.push(Effect::Guard(lease.until));
        }
    }

    /// Another primary asks (rules 9 and 10).
    fn called(&mut self, call: Call, now: Mono, out: &mut Vec<Effect>) {
        let newer = matches!(self.postgres, Postgres::Primary(mine) if mine.follows(call.stamp));
        if newer || !call.stamp.follows(self.seen) {
            return;
        }
        self.learn(call.stamp, out);
        self.promised = self.promised.max(now + self.settings.times.promise());
        self.alive = self.alive.max(call.alive.map(|at| (call.stamp, at)));
        out.push(Effect::Confirm(call));
    }

    /// Becomes primary, unless it has seen something newer or holds still for somebody (rule 19).
    fn promote(&mut self, stamp: Stamp, now: Mono, out: &mut Vec<Effect>) {
        if !stamp.follows(self.seen) || self.promised > now {
            return;
        }
        self.learn(stamp, out);
        if self.postgres == Postgres::Standby {
            (self.postgres, self.led) = (Postgres::Primary(stamp), stamp);
            self.count_nobody();
            // nobody follows it yet, and what it inherited names the old primary's standbys
            out.push(Effect::WaitFor(SyncMode { of: Members::NONE, ..self.settings.sync }));
            out.push(Effect::Guard(now + self.settings.times.lease));
            out.push(Effect::Promote);
        }
    }

    /// Starts what is stopped: as primary only if the record says so and nobody was promised otherwise (rule 13).
    fn recorded(&mut self, standing: Standing, now: Mono, out: &mut Vec<Effect>) {
        let Standing { stamp, primary, roster, handover, quorum } = standing;
        if !stamp.follows(self.seen) {
            return;
        }
        self.alive.take_if(|(of, _)| primary.is_some() && *of != stamp);
        if handover {
            self.hand_over(stamp, out);
        } else {
            self.learn(stamp, out);
        }
        if self.postgres != Postgres::Stopped {
            return;
        }
        if primary != Some(self.settings.me) {
            // A candidate that crashed comes back as a standby too: the driver tells it again.
            self.postgres = Postgres::Standby;
            out.push(Effect::StartStandby);
        } else if self.promised <= now {
            (self.postgres, self.led) = (Postgres::Primary(stamp), stamp);
            (self.roster, self.counts) = (roster, roster.acknowledged);
            // What was acknowledged before this start may have waited for fewer.
            self.unsynced |= quorum < self.settings.sync.quorum;
            out.push(Effect::WaitFor(SyncMode { of: self.waits_for(), ..self.settings.sync }));
            out.push(Effect::Guard(now + self.settings.times.lease));
            out.push(Effect::StartPrimary);
        }
    }

    /// A seal that lets a serving primary end in order. Writers are cut as soon as by any other.
    fn hand_over(&mut self, stamp: Stamp, out: &mut Vec<Effect>) {
        if stamp != self.seen && self.lease.is_some() {
            (self.seen, self.hands_over) = (stamp, true);
            out.push(Effect::Keep(stamp));
            self.drop_lease(out);
            out.push(Effect::ShutDown);
        } else if stamp != self.seen || !self.hands_over {
            self.learn(stamp, out);
        }
    }

    /// A stamp that is in force somewhere. Whoever serves under an older one stops.
    fn learn(&mut self, stamp: Stamp, out: &mut Vec<Effect>) {
        if stamp != self.seen {
            self.seen = stamp;
            out.push(Effect::Keep(stamp));
        }
        if matches!(self.postgres, Postgres::Primary(mine) if mine != stamp) {
            self.stop(out);
        }
    }

    /// Who counts is learnt from the record before the gate opens again.
    fn count_nobody(&mut self) {
        self.counts = Members::only(self.settings.me);
        self.roster = Roster { members: self.counts, acknowledged: self.counts, leaving: Members::NONE };
    }

    fn stop(&mut self, out: &mut Vec<Effect>) {
        self.hands_over = false;
        self.drop_lease(out);
        out.push(Effect::Stop);
    }

    fn drop_lease(&mut self, out: &mut Vec<Effect>) {
        self.round = None;
        if self.lease.take().is_some() {
            out.push(Effect::Cut);
        }
    }
}
