//! The state machine of the agent next to one PostgreSQL: its lease, its gate, and its promises to other members.
//!
//! It decides when PostgreSQL may run as primary and when clients are served. It does not choose the primary, but
//! follows the store's record and the latest epoch. [`Agent::handle`] takes an event and a `CLOCK_BOOTTIME` reading,
//! which advances during suspend, and returns effects for the I/O task. Rule numbers refer to
//! [`crate::core`].
//!
//! - A *stamp* is the store's incarnation and the database's epoch. `a.follows(b)` means that `a` equals `b` or is newer.
//! - A *seal* is a coordinator's announcement of a new stamp. The agent persists it and obeys no older one.
//! - A *claim* is a primary's request to the store for a lease. It lists the *acknowledged* members: those that have
//!   caught up with this primary, and may therefore succeed it.
//! - [`AgentEffect::Cut`] closes the writers' sessions, and [`AgentEffect::Read`] reads the store's record.

mod gate;
mod heartbeat;
mod protocol;
#[cfg(test)]
mod tests;
mod watchdog;

pub use gate::{GateAccess, GateClosedError, GateSession};
pub use heartbeat::HeartbeatClock;
pub use protocol::{AgentEffect, AgentEvent, AgentReport, ConfirmationRequest, PrimaryStatus};
pub use watchdog::Watchdog;

use crate::core::{LeaseClaim, LeaseTimes, RecordSummary};
use tidegate_domain::{
    DatabaseMembership, Departures, EpochStamp, MemberId, MemberSet, Millis, Mono, SyncMode, WalPosition, Wall,
};

/// The state of the agent's PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PostgresRole {
    Stopped,
    Standby,
    /// A primary, or one that is being promoted, under this stamp.
    Primary(EpochStamp),
}

/// Permission to serve writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    /// The stamp under which it was granted.
    pub stamp: EpochStamp,
    pub until: Mono,
}

/// One round of confirmation requests to all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfirmationRound {
    /// The time just before the first request was sent. Every confirmation counts from then.
    pub sent: Mono,
    /// The members that have confirmed.
    pub confirmed: MemberSet,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentSettings {
    /// The agent's own member.
    pub me: MemberId,
    /// Must be the same for all agents and coordinators of the database.
    pub times: LeaseTimes,
    /// The synchronous replication mode to use when this member is primary.
    pub sync: SyncMode,
}

/// The agent's state machine. Only [`Agent::handle`] writes its fields; they are public for display and for checking.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Agent {
    pub settings: AgentSettings,
    /// The latest stamp that it has seen. It is persisted.
    pub seen: EpochStamp,
    /// It has promised not to become primary before this time.
    pub promised: Mono,
    pub postgres: PostgresRole,
    /// The latest stamp under which this member was primary since the agent started. A reader's session is
    /// tied to this stamp. A promotion changes it and so ends the sessions admitted on the standby, which could
    /// otherwise write without a lease.
    pub last_primary_stamp: EpochStamp,
    /// Its permission to serve writers.
    pub lease: Option<Lease>,
    /// A switchover, or the agent's exit, has closed its writers' sessions, and PostgreSQL is sending the rest of its
    /// WAL before it exits.
    pub handing_over: bool,
    /// The membership from the last record.
    pub membership: DatabaseMembership,
    /// The members whose confirmations it needs while the store is unreachable: all that could succeed it according to
    /// the record or to a pending claim.
    pub required: MemberSet,
    /// Set while some acknowledged writes may be on too few standbys. Its claims then report a quorum of 0.
    pub unsynced: bool,
    /// When its latest claim was sent.
    pub claimed: Mono,
    /// The current confirmation round.
    pub round: Option<ConfirmationRound>,
    /// When a primary that requested a confirmation was last alive, by that primary's clock. It applies only to the
    /// given stamp. An agent that starts sets it from what it has persisted.
    pub alive: Option<(EpochStamp, Wall)>,
    /// The primary's recorded position when this member's PostgreSQL last started. An agent that finds a standby
    /// running may set it from what it has persisted, and otherwise takes the next record's.
    pub recorded_at_start: Option<WalPosition>,
    /// The synchronous standbys that were disconnected at the latest claim.
    pub departed: MemberSet,
    /// When the first claim with that set was sent.
    pub departed_since: Mono,
    /// The standbys that no commit may count, because the record may have their last position (rule 28).
    pub excluded: MemberSet,
}

impl Agent {
    /// Starts an agent from its persisted stamp and PostgreSQL's current state. It may have made a promise before the
    /// restart, so it waits for the length of one. A running primary is stopped: its lease is unknown (rule 11).
    #[must_use]
    pub fn start(
        settings: AgentSettings,
        seen: EpochStamp,
        postgres: PostgresRole,
        now: Mono,
    ) -> (Self, Vec<AgentEffect>) {
        let me = MemberSet::only(settings.me);
        let agent = Self {
            settings,
            seen,
            promised: now + settings.times.promise(),
            postgres,
            last_primary_stamp: seen,
            lease: None,
            handing_over: false,
            membership: DatabaseMembership { members: me, acknowledged: me, ..DatabaseMembership::default() },
            required: me,
            unsynced: false,
            claimed: Mono(0),
            round: None,
            alive: None,
            recorded_at_start: None,
            departed: MemberSet::NONE,
            departed_since: Mono(0),
            excluded: MemberSet::NONE,
        };
        let effects = match postgres {
            PostgresRole::Primary(_) => vec![AgentEffect::Cut, AgentEffect::Stop],
            PostgresRole::Stopped => vec![AgentEffect::Read],
            PostgresRole::Standby => Vec::new(),
        };
        (agent, effects)
    }

    /// Handles an event and returns the effects to run.
    pub fn handle(&mut self, event: AgentEvent, now: Mono) -> Vec<AgentEffect> {
        let mut effects = Vec::new();
        match event {
            AgentEvent::Tick if self.postgres == PostgresRole::Stopped => effects.push(AgentEffect::Read),
            AgentEvent::Tick => {}
            AgentEvent::Heartbeat(status) => self.heartbeat(&status, now, &mut effects),
            AgentEvent::Renewed { sent, summary } => self.renewed(sent, summary, now, &mut effects),
            AgentEvent::Recorded(summary) => self.recorded(summary, now, &mut effects),
            AgentEvent::Seal(stamp) if stamp.follows(self.seen) => self.adopt_stamp(stamp, &mut effects),
            AgentEvent::HandOver(stamp) if stamp.follows(self.seen) => self.hand_over(stamp, &mut effects),
            // A sender with an older stamp learns that from the response.
            AgentEvent::Seal(_) | AgentEvent::HandOver(_) => {}
            AgentEvent::Promote(stamp) => self.promote(stamp, now, &mut effects),
            AgentEvent::ConfirmationRequested(request) => self.confirmation_requested(request, now, &mut effects),
            AgentEvent::Confirmed { from, stamp, sent } => self.confirmed(from, stamp, sent, now, &mut effects),
            AgentEvent::Terminate if self.lease.is_some() => self.shut_down(&mut effects),
            AgentEvent::Terminate => {}
            AgentEvent::Stopped => {
                self.postgres = PostgresRole::Stopped;
                self.handing_over = false;
                self.drop_lease(&mut effects);
                self.reset_membership();
                self.departed_since = now;
                effects.push(AgentEffect::Read);
            }
        }
        // Checked last, because the event may have been a last-moment renewal.
        if self.lease.is_some_and(|lease| lease.until <= now) {
            self.stop(&mut effects);
        }
        effects
    }

    /// When [`AgentEvent::Tick`] is next due, if no other event occurs.
    #[must_use]
    pub fn deadline(&self, now: Mono) -> Option<Mono> {
        if let Some(lease) = self.lease {
            return Some(lease.until);
        }
        let start_awaits_promise = self.postgres == PostgresRole::Stopped && self.promised > now;
        start_awaits_promise.then_some(self.promised)
    }

    /// Its status, as reported to a coordinator.
    #[must_use]
    pub fn status(&self, now: Mono) -> AgentReport {
        AgentReport {
            seen: self.seen,
            promised: self.promised > now,
            leased: self.lease.is_some(),
            primary: matches!(self.postgres, PostgresRole::Primary(_)),
            draining: false,
            alive: self.alive.map(|(_, at)| at),
        }
    }

    /// Whether its standby, at `position`, may have started from a backup that lacks writes which it had acknowledged
    /// (rule 26).
    #[must_use]
    pub fn may_be_old_copy(&self, position: Option<WalPosition>) -> bool {
        self.recorded_at_start.is_none() || position < self.recorded_at_start
    }

    /// The standbys that PostgreSQL must wait for: those that could succeed it according to the record. Leaving members
    /// are excluded, unless too few would remain.
    #[must_use]
    pub fn waits_for(&self) -> MemberSet {
        let all = self.standbys(self.membership.acknowledged);
        let staying = all.difference(self.membership.leaving);
        if staying.len() >= u32::from(self.settings.sync.quorum) { staying } else { all }
    }

    /// The configured synchronous standbys among `members`, without this member.
    fn standbys(&self, members: MemberSet) -> MemberSet {
        self.settings.sync.standbys.intersection(members).difference(MemberSet::only(self.settings.me))
    }

    /// Renews the lease, and requests confirmations from the members if the store seems unreachable.
    fn heartbeat(&mut self, status: &PrimaryStatus, now: Mono, effects: &mut Vec<AgentEffect>) {
        let PostgresRole::Primary(stamp) = self.postgres else { return };
        if stamp != self.seen || self.promised > now || self.handing_over {
            return;
        }
        let times = self.settings.times;
        if self.lease.is_none() {
            // No writer is admitted yet, so just show the watchdog that the agent is alive.
            effects.push(AgentEffect::ExtendWatchdog(now + times.lease));
        }
        let quorum_caught_up =
            status.caught_up.intersection(self.waits_for()).len() >= u32::from(self.settings.sync.quorum);
        if status.overridden {
            // PostgreSQL's own settings let commits wait for fewer standbys than the quorum.
            self.unsynced = true;
        } else if quorum_caught_up {
            // Enough standbys have everything, including the writes that did not wait for them.
            self.unsynced = false;
        }
        // The responses to two claims with the same timestamp could not be told apart.
        if self.claimed < now {
            let departed = status.departures.members().intersection(self.waits_for());
            if self.settings.sync.quorum > 0 && departed != self.departed {
                self.departed = departed;
                self.departed_since = now;
            }
            let claim = self.claim(stamp, status);
            // From now on, the store may name these members as candidates.
            self.required = self.required.union(claim.acknowledged);
            self.claimed = now;
            effects.push(AgentEffect::Claim { claim, sent: now });
        }
        // A reachable store answers a renewal long before a quarter of the lease has passed. If no more than three
        // quarters are left, the store is taken to be unreachable.
        let three_quarters = Millis(times.lease.0 * 3 / 4);
        if self.lease.is_some_and(|lease| lease.until.since(now) <= three_quarters) {
            self.request_confirmations(stamp, status, now, effects);
        }
    }

    /// Builds a claim. Its acknowledged members are this one, those acknowledged before, and those that have caught up
    /// since. Members marked as leaving are dropped once that is safe (rule 22).
    fn claim(&self, stamp: EpochStamp, status: &PrimaryStatus) -> LeaseClaim {
        let DatabaseMembership { members, acknowledged, leaving, barred: _ } = self.membership;
        let sync_standbys = self.waits_for();
        // Leaving members may go once PostgreSQL has stopped waiting for them, and the remaining ones have everything
        // written until then.
        let is_applied = status.waits_for == sync_standbys;
        let excludes_leaving = sync_standbys.intersection(leaving).is_empty();
        let all_caught_up = sync_standbys.is_subset(status.caught_up);
        let may_drop_leaving = is_applied && excludes_leaving && all_caught_up;
        let retained = if may_drop_leaving { acknowledged.difference(leaving) } else { acknowledged };
        let joined = status.caught_up.intersection(members).difference(leaving);
        let claimed_members = retained.union(joined).union(MemberSet::only(self.settings.me));
        let quorum = if self.unsynced { 0 } else { self.settings.sync.quorum };
        let sync = SyncMode { quorum, standbys: self.standbys(claimed_members) };
        let uncounted = self.departed.intersection(self.excluded).difference(status.waits_for);
        let departures = Departures::among(uncounted, |member| status.departures.position(member));
        LeaseClaim {
            stamp,
            member: self.settings.me,
            acknowledged: claimed_members,
            sync,
            sample: status.sample,
            departures,
        }
    }

    /// Requests confirmations from every member that could succeed it. A round lasts half a lease, and a lost request
    /// is resent with its original time.
    fn request_confirmations(
        &mut self,
        stamp: EpochStamp,
        status: &PrimaryStatus,
        now: Mono,
        effects: &mut Vec<AgentEffect>,
    ) {
        let half_lease = Millis(self.settings.times.lease.0 / 2);
        let new_round = ConfirmationRound { sent: now, confirmed: MemberSet::only(self.settings.me) };
        let round = self.round.filter(|round| round.sent + half_lease > now).unwrap_or(new_round);
        self.round = Some(round);
        let request = ConfirmationRequest {
            from: self.settings.me,
            stamp,
            sent: round.sent,
            alive: status.sample.map(|s| s.taken_at),
        };
        let missing = self.required.difference(round.confirmed);
        if missing.is_empty() {
            self.extend_by_round(round, now, effects);
        } else {
            effects.push(AgentEffect::RequestConfirmation(request, missing));
        }
    }

    /// Handles a lease granted by the store. Only this opens the gate (rule 3).
    fn renewed(&mut self, sent: Mono, summary: RecordSummary, now: Mono, effects: &mut Vec<AgentEffect>) {
        let RecordSummary { stamp, primary, membership, .. } = summary;
        let until = sent + self.settings.times.lease;
        let is_current_primary =
            primary == Some(self.settings.me) && self.postgres == PostgresRole::Primary(stamp) && stamp == self.seen;
        if !is_current_primary || self.promised > now || until <= now || self.handing_over {
            return;
        }
        // The response to an older claim does not reflect what a newer one has written to the store.
        if sent == self.claimed {
            self.required = membership.acknowledged;
        }
        let before = self.waits_for();
        self.membership = membership;
        let excluded_before = self.excluded;
        // Neither this claim nor a later one has the position of a standby that has returned.
        if sent >= self.departed_since {
            self.excluded = self.departed;
        }
        if self.waits_for() != before || self.excluded != excluded_before || self.lease.is_none() {
            effects.push(AgentEffect::WaitFor(SyncMode { standbys: self.waits_for(), ..self.settings.sync }));
        }
        self.extend(Lease { stamp, until }, effects);
    }

    /// Handles a confirmation. Once all members have promised to wait, an open gate stays open. This never opens a
    /// closed gate (rule 7).
    fn confirmed(&mut self, from: MemberId, stamp: EpochStamp, sent: Mono, now: Mono, effects: &mut Vec<AgentEffect>) {
        let Some(mut round) = self.round.filter(|r| r.sent == sent) else { return };
        if self.postgres != PostgresRole::Primary(stamp) {
            return;
        }
        round.confirmed = round.confirmed.union(MemberSet::only(from));
        self.round = Some(round);
        if self.required.is_subset(round.confirmed) {
            self.extend_by_round(round, now, effects);
        }
    }

    fn extend_by_round(&mut self, round: ConfirmationRound, now: Mono, effects: &mut Vec<AgentEffect>) {
        let until = round.sent + self.settings.times.lease;
        if let Some(lease) = self.lease.filter(|lease| lease.until > now) {
            self.extend(Lease { until, ..lease }, effects);
        }
    }

    fn extend(&mut self, lease: Lease, effects: &mut Vec<AgentEffect>) {
        if self.lease.is_none_or(|old| old.until < lease.until) {
            self.lease = Some(lease);
            effects.push(AgentEffect::ExtendWatchdog(lease.until));
        }
    }

    /// Handles a confirmation request from another primary (rules 9 and 10).
    fn confirmation_requested(&mut self, request: ConfirmationRequest, now: Mono, effects: &mut Vec<AgentEffect>) {
        let is_rival_primary = matches!(self.postgres, PostgresRole::Primary(mine) if mine.follows(request.stamp));
        if is_rival_primary || !request.stamp.follows(self.seen) {
            return;
        }
        self.adopt_stamp(request.stamp, effects);
        self.promised = self.promised.max(now + self.settings.times.promise());
        // Times under different stamps may be from different clocks. So the newer stamp wins, and the later time only
        // within one stamp.
        let sign_of_life = request.alive.map(|at| (request.stamp, at));
        self.alive = self.alive.max(sign_of_life);
        effects.push(AgentEffect::Confirm(request));
    }

    /// Becomes primary, unless it has seen a newer stamp or has an outstanding promise (rule 19).
    fn promote(&mut self, stamp: EpochStamp, now: Mono, effects: &mut Vec<AgentEffect>) {
        if !stamp.follows(self.seen) || self.promised > now {
            return;
        }
        self.adopt_stamp(stamp, effects);
        if self.postgres == PostgresRole::Standby {
            self.postgres = PostgresRole::Primary(stamp);
            self.last_primary_stamp = stamp;
            self.reset_membership();
            // No standby replicates from it yet, and the inherited setting names the old primary's standbys.
            effects.push(AgentEffect::WaitFor(SyncMode { standbys: MemberSet::NONE, ..self.settings.sync }));
            effects.push(AgentEffect::ExtendWatchdog(now + self.settings.times.lease));
            effects.push(AgentEffect::Promote);
        }
    }

    /// Handles a record. Starts a stopped PostgreSQL, as primary only if the record says so and there is no outstanding
    /// promise (rule 13).
    fn recorded(&mut self, summary: RecordSummary, now: Mono, effects: &mut Vec<AgentEffect>) {
        let RecordSummary { stamp, primary, membership, handover, quorum, candidate: _, position } = summary;
        if !stamp.follows(self.seen) {
            return;
        }
        if self.postgres == PostgresRole::Stopped || self.recorded_at_start.is_none() {
            self.recorded_at_start = position;
        }
        // The old primary's last sign of life is needed until the failover ends, to judge the candidates' lag. It is
        // obsolete once a primary serves under another stamp.
        if primary.is_some() && self.alive.is_some_and(|(seen_under, _)| seen_under != stamp) {
            self.alive = None;
        }
        if handover {
            self.hand_over(stamp, effects);
        } else {
            self.adopt_stamp(stamp, effects);
        }
        if self.postgres != PostgresRole::Stopped {
            return;
        }
        if primary != Some(self.settings.me) {
            // A candidate that crashed also comes back as a standby, and the coordinator promotes it again.
            self.postgres = PostgresRole::Standby;
            effects.push(AgentEffect::StartStandby);
        } else if self.promised <= now {
            self.postgres = PostgresRole::Primary(stamp);
            self.last_primary_stamp = stamp;
            self.membership = membership;
            self.required = membership.acknowledged;
            // Writes acknowledged before this start may have waited for fewer standbys.
            self.unsynced |= quorum < self.settings.sync.quorum;
            effects.push(AgentEffect::WaitFor(SyncMode { standbys: self.waits_for(), ..self.settings.sync }));
            effects.push(AgentEffect::ExtendWatchdog(now + self.settings.times.lease));
            effects.push(AgentEffect::StartPrimary);
        }
    }

    /// A seal that lets a serving primary shut down cleanly. Writers are cut just as early as with any other seal.
    fn hand_over(&mut self, stamp: EpochStamp, effects: &mut Vec<AgentEffect>) {
        let is_new_stamp = stamp != self.seen;
        if self.handing_over && !is_new_stamp {
            // The command is a repeat. Adopting the stamp would stop PostgreSQL before it has sent all of its WAL.
            return;
        }
        if is_new_stamp && self.lease.is_some() {
            self.seen = stamp;
            effects.push(AgentEffect::Persist(stamp));
            self.shut_down(effects);
        } else {
            self.adopt_stamp(stamp, effects);
        }
    }

    /// Persists a stamp learned from the store or a peer, and stops PostgreSQL if it is primary under an older one.
    fn adopt_stamp(&mut self, stamp: EpochStamp, effects: &mut Vec<AgentEffect>) {
        if stamp != self.seen {
            self.seen = stamp;
            effects.push(AgentEffect::Persist(stamp));
        }
        if matches!(self.postgres, PostgresRole::Primary(mine) if mine != stamp) {
            self.stop(effects);
        }
    }

    /// Resets the membership, which is learned from the record again before the gate reopens.
    fn reset_membership(&mut self) {
        self.departed = MemberSet::NONE;
        self.required = MemberSet::only(self.settings.me);
        self.membership =
            DatabaseMembership { members: self.required, acknowledged: self.required, ..DatabaseMembership::default() };
    }

    fn shut_down(&mut self, effects: &mut Vec<AgentEffect>) {
        self.handing_over = true;
        self.drop_lease(effects);
        effects.push(AgentEffect::ShutDown);
    }

    fn stop(&mut self, effects: &mut Vec<AgentEffect>) {
        self.handing_over = false;
        self.drop_lease(effects);
        effects.push(AgentEffect::Stop);
    }

    fn drop_lease(&mut self, effects: &mut Vec<AgentEffect>) {
        self.round = None;
        if self.lease.take().is_some() {
            effects.push(AgentEffect::Cut);
        }
    }
}
