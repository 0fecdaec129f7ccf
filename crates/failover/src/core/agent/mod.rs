//! The state machine of the agent next to one PostgreSQL: its lease, its gate, and its promises to other members.
//!
//! It decides when PostgreSQL may run as primary and when clients are served. It does not choose the primary, but
//! follows the store's record and the latest epoch. [`Agent::handle`] takes an event and a `CLOCK_BOOTTIME` reading,
//! which advances during suspend, and returns effects for the I/O task. Rule numbers refer to
//! `docs/concepts/database-failover.md`.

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

/// The state of the agent's PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Postgres {
    /// Not running.
    Stopped,
    /// A standby.
    Standby,
    /// A primary, or one that is being promoted, under this stamp.
    Primary(Stamp),
}

/// Permission to serve writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    /// The stamp under which it was granted.
    pub stamp: Stamp,
    /// Expiry time.
    pub until: Mono,
}

/// One round of confirmation requests to all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round {
    /// The time just before the first request was sent. Every confirmation counts from then.
    pub sent: Mono,
    /// The members that have confirmed.
    pub confirmed: Members,
}

/// An agent's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Settings {
    /// The agent's own member.
    pub me: MemberId,
    /// Must be the same for all agents and coordinators of the database.
    pub times: Times,
    /// The synchronous replication mode to use when this member is primary.
    pub sync: SyncMode,
}

/// The agent's state machine. Only [`Agent::handle`] writes its fields; they are public for display and for checking.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Agent {
    pub settings: Settings,
    /// The latest stamp that it has seen. This is the only state that it persists.
    pub seen: Stamp,
    /// It has promised not to become primary before this time.
    pub promised: Mono,
    pub postgres: Postgres,
    /// The latest stamp under which this member was primary since the agent started. A reader admitted before then
    /// could since have written.
    pub led: Stamp,
    /// Its permission to serve writers.
    pub lease: Option<Lease>,
    /// Its epoch has ended and its writers are cut. PostgreSQL is sending the rest of its WAL before it exits.
    pub hands_over: bool,
    /// The membership from the last record.
    pub roster: Roster,
    /// The members whose confirmations it needs while the store is unreachable: all that could succeed it according to
    /// the record or to a pending claim.
    pub counts: Members,
    /// Writes may have been acknowledged that too few standbys have, so it claims no synchronous mode.
    pub unsynced: bool,
    /// When its latest claim was sent.
    pub claimed: Mono,
    /// The current confirmation round.
    pub round: Option<Round>,
    /// When a primary that requested a confirmation was last alive, by that primary's clock. It applies only to the
    /// given stamp.
    pub alive: Option<(Stamp, Wall)>,
}

impl Agent {
    /// Starts an agent from its persisted stamp and the current state of PostgreSQL. It may have made a promise before
    /// the restart, so it waits for the length of one. A running primary is stopped, because its lease is unknown (rule
    /// 11).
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

    /// Handles an event and returns the effects to run.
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
            // A sender with an older stamp learns that from the response.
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
        // Checked last, because the event may have been a last-moment renewal.
        if self.lease.is_some_and(|lease| lease.until <= now) {
            self.stop(&mut out);
        }
        out
    }

    /// When [`Event::Tick`] is next due, if no other event occurs.
    #[must_use]
    pub fn deadline(&self, now: Mono) -> Option<Mono> {
        let waits = self.postgres == Postgres::Stopped && self.promised > now;
        self.lease.map(|lease| lease.until).or(waits.then_some(self.promised))
    }

    /// Its status, as reported to a coordinator.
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

    /// The standbys that PostgreSQL must wait for: those that could succeed it according to the record. Leaving members
    /// are excluded, unless too few would remain.
    #[must_use]
    pub fn waits_for(&self) -> Members {
        let all = self.standbys(self.roster.acknowledged);
        let rest = all.but(self.roster.leaving);
        if rest.len() >= u32::from(self.settings.sync.quorum) { rest } else { all }
    }

    fn standbys(&self, of: Members) -> Members {
        self.settings.sync.of.both(of).but(Members::only(self.settings.me))
    }

    /// Renews the lease, and requests confirmations from the members if the store seems unreachable.
    fn beat(&mut self, senses: &Senses, now: Mono, out: &mut Vec<Effect>) {
        let Postgres::Primary(stamp) = self.postgres else { return };
        if stamp != self.seen || self.promised > now {
            return;
        }
        let times = self.settings.times;
        if self.lease.is_none() {
            // No writer is admitted yet, so just show the watchdog that the agent is alive.
            out.push(Effect::Guard(now + times.lease));
        }
        let held = senses.caught_up.both(self.waits_for()).len() >= u32::from(self.settings.sync.quorum);
        self.unsynced = senses.overridden || (self.unsynced && !held);
        // The responses to two claims with the same timestamp could not be told apart.
        if self.claimed < now {
            let claim = self.claim(stamp, senses);
            // From now on, the store may name these members as candidates.
            self.counts = self.counts.and(claim.counts);
            self.claimed = now;
            out.push(Effect::Claim { claim, sent: now });
        }
        // A reachable store answers a renewal long before a quarter of the lease has passed.
        let late = |lease: &Lease| lease.until.since(now).0 * 4 <= times.lease.0 * 3;
        if self.lease.as_ref().is_some_and(late) {
            self.call(stamp, senses, now, out);
        }
    }

    /// Builds a claim that acknowledges the previous members and those that have caught up, except those that have left
    /// (rule 22).
    fn claim(&self, stamp: Stamp, senses: &Senses) -> Claim {
        let Roster { members, acknowledged, leaving } = self.roster;
        let rest = self.waits_for();
        // Leaving members may go once PostgreSQL has stopped waiting for them, and the remaining ones have everything
        // written until then.
        let may_go = senses.waits_for == rest && rest.both(leaving).is_empty() && rest.within(senses.caught_up);
        let before = if may_go { acknowledged.but(leaving) } else { acknowledged };
        let joined = senses.caught_up.both(members).but(leaving);
        let counts = before.and(joined).and(Members::only(self.settings.me));
        let quorum = if self.unsynced { 0 } else { self.settings.sync.quorum };
        let sync = SyncMode { quorum, of: self.standbys(counts) };
        Claim { stamp, member: self.settings.me, counts, sync, sample: senses.sample }
    }

    /// Requests confirmations from every member that could succeed it. A round lasts half a lease, and a lost request
    /// is resent with its original time.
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

    /// Handles a lease granted by the store. Only this opens the gate (rule 3).
    fn renewed(&mut self, sent: Mono, standing: Standing, now: Mono, out: &mut Vec<Effect>) {
        let Standing { stamp, primary, roster, handover: _, quorum: _ } = standing;
        let until = sent + self.settings.times.lease;
        let mine = primary == Some(self.settings.me) && self.postgres == Postgres::Primary(stamp) && stamp == self.seen;
        if !mine || self.promised > now || until <= now {
            return;
        }
        // The response to an older claim does not reflect what a newer one has written to the store.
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

    /// Handles a confirmation. Once all members have promised to wait, an open gate stays open. This never opens a
    /// closed gate (rule 7).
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

    /// Handles a confirmation request from another primary (rules 9 and 10).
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

    /// Becomes primary, unless it has seen a newer stamp or has an outstanding promise (rule 19).
    fn promote(&mut self, stamp: Stamp, now: Mono, out: &mut Vec<Effect>) {
        if !stamp.follows(self.seen) || self.promised > now {
            return;
        }
        self.learn(stamp, out);
        if self.postgres == Postgres::Standby {
            (self.postgres, self.led) = (Postgres::Primary(stamp), stamp);
            self.count_nobody();
            // No standby replicates from it yet, and the inherited setting names the old primary's standbys.
            out.push(Effect::WaitFor(SyncMode { of: Members::NONE, ..self.settings.sync }));
            out.push(Effect::Guard(now + self.settings.times.lease));
            out.push(Effect::Promote);
        }
    }

    /// Handles a record. Starts a stopped PostgreSQL, as primary only if the record says so and there is no outstanding
    /// promise (rule 13).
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
            // A candidate that crashed also comes back as a standby, and the coordinator promotes it again.
            self.postgres = Postgres::Standby;
            out.push(Effect::StartStandby);
        } else if self.promised <= now {
            (self.postgres, self.led) = (Postgres::Primary(stamp), stamp);
            (self.roster, self.counts) = (roster, roster.acknowledged);
            // Writes acknowledged before this start may have waited for fewer standbys.
            self.unsynced |= quorum < self.settings.sync.quorum;
            out.push(Effect::WaitFor(SyncMode { of: self.waits_for(), ..self.settings.sync }));
            out.push(Effect::Guard(now + self.settings.times.lease));
            out.push(Effect::StartPrimary);
        }
    }

    /// A seal that lets a serving primary shut down cleanly. Writers are cut just as early as with any other seal.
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

    /// Adopts a stamp that is current somewhere, and stops a primary that serves under an older one.
    fn learn(&mut self, stamp: Stamp, out: &mut Vec<Effect>) {
        if stamp != self.seen {
            self.seen = stamp;
            out.push(Effect::Keep(stamp));
        }
        if matches!(self.postgres, Postgres::Primary(mine) if mine != stamp) {
            self.stop(out);
        }
    }

    /// Resets the membership, which is learned from the record again before the gate reopens.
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
