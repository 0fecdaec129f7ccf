//! A failover coordinator's state between steps: its stage timer, the agents' responses, and signs of life.
//!
//! Decisions are made by [`crate::core::step`]. A coordinator that takes over starts with empty state, so that it
//! measures every wait itself.

use crate::core::{
    AgentStatus, Evictions, FailoverFacts, FailoverLimits, FailoverQuery, FailoverStep, LeaseTimes, Liveness,
    MemberFacts, OperatorRequest, PostgresState, ProxyConfirmations, RecordSummary, StageTimer, verdict,
};
use std::collections::BTreeMap;
use tidegate_domain::{
    DatabaseRecord, Health, Incarnation, Jurisdiction, MemberId, MemberSet, MilliRps, Millis, Mono, PrimarySample, Wall,
};

/// After this long without reading the record, the coordinator may have missed renewals and restarts its wait.
const READ_GAP_MAX: Millis = Millis(1000);
/// The time that a primary has to stop counting an evicted member. It takes about three renewals.
const UNCOUNT_TIME: Millis = Millis(5_000);

/// The facts about a member that do not come from its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberInfo {
    pub id: MemberId,
    pub jurisdiction: Jurisdiction,
    /// Whether this data is permitted there.
    pub permitted: bool,
    /// False for a standby that is declared never to become primary.
    pub promotable: bool,
    /// The probers' verdict on its region.
    pub health: Health,
    /// The load that it can serve.
    pub capacity: Option<MilliRps>,
}

/// The coordinator's external inputs, from the configuration, verdicts, proxies and operators.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CoordinatorInput {
    /// The configured members, most preferred first.
    pub members: Vec<MemberInfo>,
    /// The load that the primary was serving.
    pub load: Option<MilliRps>,
    pub proxies: ProxyConfirmations,
    /// An operator has paused safety moves.
    pub paused: bool,
    /// Permitted members to which the policy denies safety moves. Only a switchover makes one of them primary.
    pub switchover_only: MemberSet,
    /// Those of them whose country only waits for an admin's confirmation after a restore.
    pub withheld: MemberSet,
    /// PostgreSQL: the present and former members that are known to be in a forbidden country, and must leave.
    pub evicted: MemberSet,
}

impl CoordinatorInput {
    /// Whether residency lets this member be the next primary. Reopening the last primary moves nothing.
    #[must_use]
    pub fn permits_as_primary(&self, record: &DatabaseRecord, info: &MemberInfo) -> bool {
        let is_chosen = record.primary == Some(info.id) || record.switchover_target == Some(info.id);
        // A restored record names no primary, and a withheld member may have been it.
        let may_have_been_primary = record.primary.is_none() && self.withheld.contains(info.id);
        info.permitted && (is_chosen || may_have_been_primary || !self.switchover_only.contains(info.id))
    }

    /// The input with which to evaluate an operator's request.
    #[must_use]
    pub fn for_request(&self, request: OperatorRequest) -> Self {
        let is_switchover = matches!(request, OperatorRequest::Switchover(_));
        let switchover_only = if is_switchover { MemberSet::NONE } else { self.switchover_only };
        Self { switchover_only, ..self.clone() }
    }
}

/// An agent's latest response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AgentResponse {
    status: AgentStatus,
    alive: Option<Wall>,
    /// Since when it has reported a stop under this stamp.
    stopped: Option<Mono>,
    /// When it last reported a running PostgreSQL.
    last_running: Option<Mono>,
}

/// The primary's latest sample in the record, and when it was first read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Renewal {
    primary: Option<MemberId>,
    sample: Option<PrimarySample>,
    read: Mono,
    /// Its agent was not responding at that time.
    unreachable: bool,
}

/// The failover coordinator of one database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coordinator {
    times: LeaseTimes,
    limits: FailoverLimits,
    /// Silence is measured from this time.
    started: Mono,
    timer: Option<StageTimer>,
    responded: BTreeMap<MemberId, AgentResponse>,
    /// Status requests left unanswered since each member's last response.
    unanswered: BTreeMap<MemberId, u32>,
    renewal: Option<Renewal>,
    /// When the record was last read.
    read: Mono,
    /// When the current series of reads without a gap of [`READ_GAP_MAX`] began.
    reading_since: Mono,
    /// The latest sign of life that any agent has reported since the last renewal. An agent that loses its state
    /// directory stops reporting it.
    latest_alive: Option<Wall>,
    /// The last primary that a record named. A restore erases it there.
    last_primary: Option<MemberId>,
    /// See [`FailoverFacts::draining_at`].
    draining_at: Option<Mono>,
    /// Since when the record has asked the primary to stop counting each member.
    leaving_since: BTreeMap<MemberId, Mono>,
}

impl Coordinator {
    #[must_use]
    pub fn new(times: LeaseTimes, limits: FailoverLimits, now: Mono) -> Self {
        Self {
            times,
            limits,
            started: now,
            timer: None,
            responded: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            renewal: None,
            read: now,
            reading_since: now,
            latest_alive: None,
            last_primary: None,
            draining_at: None,
            leaving_since: BTreeMap::new(),
        }
    }

    /// Notes a record that was just read from or written to the store.
    pub fn read(&mut self, record: &DatabaseRecord, store: Incarnation, now: Mono) {
        let begin = || StageTimer::begin(record, store, now);
        self.timer = Some(self.timer.map_or_else(begin, |timer| timer.continued(record, store, now)));
        if now.since(self.read) >= READ_GAP_MAX {
            self.reading_since = now;
        }
        self.read = now;
        let leaving = record.membership.leaving;
        self.leaving_since.retain(|member, _| leaving.contains(*member));
        for member in leaving.iter() {
            self.leaving_since.entry(member).or_insert(now);
        }
        let primary = record.primary;
        self.last_primary = primary.or(self.last_primary);
        let sample = record.sample;
        if self.renewal.is_some_and(|last| last.primary != primary) && primary.is_some() {
            // The `alive` times are on the previous primary's clock, and a dead agent would never update the one it
            // sent.
            self.responded.values_mut().for_each(|response| response.alive = None);
        }
        if self.renewal.is_none_or(|last| (last.primary, last.sample) != (primary, sample)) {
            self.latest_alive = None;
            let unreachable = primary.is_some_and(|primary| self.unanswered.contains_key(&primary));
            self.renewal = Some(Renewal { primary, sample, read: now, unreachable });
        }
    }

    /// Notes that the primary is shutting down, and that its remaining WAL still reaches a standby.
    pub fn note_draining(&mut self, now: Mono) {
        self.draining_at = Some(now);
    }

    /// Records an agent's response. Responses may arrive out of order; the one to the latest request counts.
    pub fn responded(&mut self, member: MemberId, status: AgentStatus, alive: Option<Wall>) {
        let previous = self.responded.get(&member);
        if previous.is_some_and(|response| response.status.sent_at > status.sent_at) {
            return;
        }
        // A stop counts from the first response in a row that reported it under this stamp.
        let under_same_stamp = previous.filter(|response| response.status.seen == status.seen);
        let first_stop = under_same_stamp.and_then(|response| response.stopped).unwrap_or(status.received_at);
        let stopped = status.reports_stop().then_some(first_stop);
        let last_running = if status.postgres == PostgresState::Stopped {
            self.last_running(member)
        } else {
            Some(status.received_at)
        };
        self.latest_alive = self.latest_alive.max(alive);
        self.responded.insert(member, AgentResponse { status, alive, stopped, last_running });
        self.unanswered.remove(&member);
    }

    /// Records that an agent did not answer a status request.
    pub fn missed_response(&mut self, member: MemberId) {
        let unanswered = self.unanswered.entry(member).or_default();
        *unanswered = unanswered.saturating_add(1);
    }

    /// The latest response of this member's agent.
    #[must_use]
    pub fn last_status(&self, member: MemberId) -> Option<AgentStatus> {
        self.responded.get(&member).map(|response| response.status)
    }

    /// The latest time at which any agent saw the primary alive, by the primary's own clock.
    #[must_use]
    pub fn alive(&self) -> Option<Wall> {
        self.responded.values().filter_map(|response| response.alive).chain(self.latest_alive).max()
    }

    /// The verdict on a member, given the health of its region.
    #[must_use]
    pub fn health(&self, record: &DatabaseRecord, member: MemberId, region_health: Health, now: Mono) -> Health {
        let serves = RecordSummary::of(record, record.stamp.incarnation).is_some_and(|s| s.primary == Some(member));
        let renewed =
            self.renewal.filter(|renewal| serves && renewal.primary == Some(member)).map(|renewal| renewal.read);
        let response = self.last_status(member).map(|status| status.received_at);
        let last_sign_of_life = response.max(renewed).unwrap_or_default();
        // Renewals may have been missed before `reading_since`, so no silence is counted from earlier than that.
        let silent = now.since(self.reading_since.max(last_sign_of_life));
        let unanswered = self.unanswered.get(&member).copied().unwrap_or_default();
        let unleased_status = self.last_status(member).filter(|status| !status.leased);
        // Fencing would cut off the acknowledged writes that an asynchronous primary is still sending.
        let draining = if record.sync.quorum == 0 { self.draining_at } else { None };
        let unrenewed_since = self.reading_since.max(renewed.max(draining).unwrap_or_default());
        let unleased = unleased_status.map_or(Millis(0), |status| status.sent_at.since(unrenewed_since));
        // The old primary has every write, so an unhealthy region makes it only Degraded: it stays a candidate, but
        // ranks behind others that lose no writes. It is also Degraded if it was declared lost under synchronous
        // replication, because whatever made its commits hang may recur.
        let lost_while_synchronous = record.switchover_target.is_none() && record.sync.quorum > 0;
        let is_old_primary = record.primary == Some(member);
        // An unhealthy region also makes any member whose agent answers only Degraded: the application that probers
        // check may be failing only because it has no database.
        let is_degraded = (is_old_primary && lost_while_synchronous)
            || (region_health != Health::Healthy && (is_old_primary || response.is_some()));
        let region_health = if is_degraded { Health::Degraded } else { region_health };
        let unreachable = self.renewal.is_some_and(|renewal| renewal.unreachable);
        let restart_grace = self.limits.restart_grace;
        verdict(region_health, Liveness { serves, unanswered, silent, unreachable, unleased, restart_grace })
    }

    #[must_use]
    pub fn step(
        &self,
        record: &DatabaseRecord,
        store: Incarnation,
        input: &CoordinatorInput,
        now: Mono,
    ) -> FailoverStep {
        self.with_query(record, store, input, now, |query| query.step())
    }

    /// Builds a query from everything known and passes it to `run`. Used for operator requests and outlooks.
    pub fn with_query<T>(
        &self,
        record: &DatabaseRecord,
        store: Incarnation,
        input: &CoordinatorInput,
        now: Mono,
        run: impl FnOnce(FailoverQuery) -> T,
    ) -> T {
        let last_primary = record.primary.or(self.last_primary);
        let is_withheld_standby = |id| input.withheld.contains(id) && last_primary != Some(id);
        // If no other member can take over, a barred primary must be able to resume: only it can send the missing WAL,
        // and its gate stays closed.
        let is_barred_primary = |id| record.primary == Some(id) && record.membership.barred.contains(id);
        let member_facts = |info: &MemberInfo| MemberFacts {
            permitted: is_barred_primary(info.id)
                || (input.permits_as_primary(record, info) && !is_withheld_standby(info.id)),
            ..self.facts(record, *info, now)
        };
        let mut members: Vec<MemberFacts> = input.members.iter().map(member_facts).collect();
        if record.primary.is_none() {
            // Among equals the first is elected, and a restore should move no primary.
            members.sort_by_key(|member| last_primary != Some(member.id));
        }
        let alive = self.alive();
        let CoordinatorInput { members: _, load, proxies, paused, switchover_only: _, withheld: _, evicted: _ } = input;
        // Without configured proxies, there is nothing to wait for.
        let proxies = if proxies.all == 0 { ProxyConfirmations { stamp: record.stamp, ..*proxies } } else { *proxies };
        // Break-glass and destroyed members come with an operator request, and apply only to that request.
        let facts = FailoverFacts {
            store,
            members: &members,
            load: *load,
            alive,
            proxies,
            break_glass: None,
            paused: *paused,
            draining_at: self.draining_at,
            last_primary,
            evictions: self.evictions(record, input, now),
        };
        let timer = self.timer.unwrap_or_else(|| StageTimer::begin(record, store, now));
        run(FailoverQuery::new(record, timer, &facts, &self.times, &self.limits, now))
    }

    /// A barred member stays evicted until it is known to be permitted. A new leader or another cell may not know yet
    /// why it was barred.
    fn evictions(&self, record: &DatabaseRecord, input: &CoordinatorInput, now: Mono) -> Evictions {
        let permitted: MemberSet = input.members.iter().filter(|info| info.permitted).map(|info| info.id).collect();
        let cleared = permitted.difference(input.withheld);
        let members = input.evicted.union(record.membership.barred).difference(cleared);
        let is_overdue = |id: &MemberId| self.leaving_since.get(id).is_some_and(|at| now.since(*at) >= UNCOUNT_TIME);
        Evictions { members, overdue: members.iter().filter(is_overdue).collect() }
    }

    fn last_running(&self, member: MemberId) -> Option<Mono> {
        self.responded.get(&member)?.last_running
    }

    fn facts(&self, record: &DatabaseRecord, info: MemberInfo, now: Mono) -> MemberFacts {
        let MemberInfo { id, jurisdiction, permitted, promotable, health, capacity } = info;
        let status = self.last_status(id);
        let health = self.health(record, id, health, now);
        let silent: Millis = now.since(self.last_running(id).unwrap_or(self.started));
        let stopped = self.responded.get(&id).and_then(|response| response.stopped);
        let destroyed = false;
        MemberFacts { id, jurisdiction, permitted, promotable, health, capacity, silent, destroyed, status, stopped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{
        DatabaseMembership, Epoch, EpochStamp, FailoverPhase, FencedBy, PrimarySample, SyncMode, WalPosition,
    };

    const B: MemberId = MemberId(1);
    const STORE: Incarnation = Incarnation(1);

    fn new_coordinator() -> Coordinator {
        Coordinator::new(LeaseTimes::DEFAULT, FailoverLimits::DEFAULT, Mono(0))
    }
    fn at_ms(ms: u64) -> Mono {
        Mono(0) + Millis(ms)
    }
    fn fencing() -> DatabaseRecord {
        let members: MemberSet = [MemberId(0), B].into_iter().collect();
        DatabaseRecord {
            stamp: EpochStamp { incarnation: STORE, epoch: Epoch(2) },
            phase: FailoverPhase::Fencing,
            primary: Some(MemberId(0)),
            tried: MemberSet::NONE,
            membership: DatabaseMembership { members, acknowledged: members, ..DatabaseMembership::default() },
            sample: Some(PrimarySample { position: WalPosition::default(), system_id: 7, taken_at: Wall(0) }),
            sync: SyncMode { quorum: 1, standbys: MemberSet::only(B) },
            fenced_by: FencedBy::Lease,
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        }
    }
    fn answer(sent_at: Mono) -> AgentStatus {
        let seen = EpochStamp { incarnation: STORE, epoch: Epoch(2) };
        AgentStatus {
            sent_at,
            received_at: sent_at + Millis(1),
            seen,
            promised: false,
            leased: false,
            postgres: PostgresState::Stopped,
        }
    }

    #[test]
    fn returned_primary_ranks_last_unless_only_it_has_every_write() {
        let coordinator = new_coordinator();
        let old = |record: DatabaseRecord| coordinator.health(&record, MemberId(0), Health::Healthy, Mono(0));
        assert_eq!(old(fencing()), Health::Degraded);
        assert_eq!(old(DatabaseRecord { sync: SyncMode::default(), ..fencing() }), Health::Healthy);
        assert_eq!(old(DatabaseRecord { switchover_target: Some(B), ..fencing() }), Health::Healthy, "it was not lost");
    }

    #[test]
    fn region_verdict_does_not_veto_a_standby_that_answers() {
        let mut coordinator = new_coordinator();
        assert_eq!(coordinator.health(&fencing(), B, Health::Down, Mono(0)), Health::Down);
        coordinator.responded(B, answer(Mono(0)), None);
        for region in [Health::Down, Health::Unknown] {
            assert_eq!(coordinator.health(&fencing(), B, region, at_ms(5)), Health::Degraded);
        }
    }

    #[test]
    fn signs_of_life_are_cleared_when_the_primary_changes() {
        let mut coordinator = new_coordinator();
        coordinator.responded(B, answer(Mono(0)), Some(Wall(300_000)));
        for (primary, alive) in [(MemberId(0), Some(Wall(300_000))), (MemberId(0), Some(Wall(300_000))), (B, None)] {
            coordinator.read(&DatabaseRecord { primary: Some(primary), ..fencing() }, STORE, Mono(0));
            assert_eq!(coordinator.alive(), alive);
        }
    }

    #[test]
    fn new_coordinator_restarts_the_wait() {
        let (record, input, wait) = (fencing(), CoordinatorInput::default(), LeaseTimes::DEFAULT.wait());
        let mut coordinator = new_coordinator();
        coordinator.read(&record, STORE, Mono(0));
        coordinator.read(&record, STORE, at_ms(3000));
        assert_eq!(coordinator.step(&record, STORE, &input, at_ms(3000)).wake, Some(Mono(0) + wait));
        let mut other = new_coordinator();
        other.read(&record, STORE, at_ms(3000));
        assert_eq!(other.step(&record, STORE, &input, at_ms(3001)).wake, Some(at_ms(3000) + wait));
    }

    #[test]
    fn denial_of_safety_moves_rejects_a_standby_for_everything_but_a_switchover() {
        let jurisdiction = Jurisdiction::new("NL").expect("a country");
        let health = Health::Healthy;
        let info = MemberInfo { id: B, jurisdiction, permitted: true, promotable: true, health, capacity: None };
        let only_b = MemberSet::only(B);
        let input = CoordinatorInput { members: vec![info], switchover_only: only_b, ..CoordinatorInput::default() };
        let is_rejected = |record: &DatabaseRecord, input: &CoordinatorInput| {
            let outlook = new_coordinator().with_query(record, STORE, input, Mono(0), |query| query.outlook());
            outlook[0].1.contains(&tidegate_domain::CandidateRejection::Forbidden(jurisdiction))
        };
        let promote = OperatorRequest::Promote { candidates: Some(only_b), loss: None };
        assert!(is_rejected(&fencing(), &input));
        assert!(is_rejected(&fencing(), &input.for_request(promote)));
        assert!(!is_rejected(&fencing(), &input.for_request(OperatorRequest::Switchover(only_b))));
        assert!(!is_rejected(&DatabaseRecord { switchover_target: Some(B), ..fencing() }, &input));
        assert!(input.permits_as_primary(&DatabaseRecord { primary: Some(B), ..fencing() }, &info));
    }

    #[test]
    fn barred_member_stays_evicted_until_it_is_known_to_be_permitted() {
        let only_b = MemberSet::only(B);
        let mut record = fencing();
        record.membership.barred = only_b;
        record.membership.leaving = only_b;
        let mut coordinator = new_coordinator();
        coordinator.read(&record, STORE, Mono(0));
        let evictions = |permitted: bool, withheld: MemberSet, ms: u64| {
            let jurisdiction = Jurisdiction::new("DE").expect("a country");
            let health = Health::Healthy;
            let info = MemberInfo { id: B, jurisdiction, permitted, promotable: true, health, capacity: None };
            let input = CoordinatorInput { members: vec![info], withheld, ..CoordinatorInput::default() };
            coordinator.evictions(&record, &input, at_ms(ms))
        };
        assert_eq!(evictions(false, MemberSet::NONE, 0), Evictions { members: only_b, overdue: MemberSet::NONE });
        assert_eq!(evictions(true, only_b, 5_000), Evictions { members: only_b, overdue: only_b });
        assert_eq!(evictions(true, MemberSet::NONE, 5_000), Evictions::default());
    }

    #[test]
    fn sign_of_life_outlasts_the_agent_that_reported_it() {
        let mut coordinator = new_coordinator();
        coordinator.read(&fencing(), STORE, Mono(0));
        coordinator.responded(B, answer(Mono(0)), Some(Wall(25_000)));
        coordinator.responded(B, answer(at_ms(1)), None);
        assert_eq!(coordinator.alive(), Some(Wall(25_000)));
    }

    #[test]
    fn response_to_the_latest_request_wins() {
        let info = MemberInfo {
            id: B,
            jurisdiction: Jurisdiction::new("DE").expect("a country"),
            permitted: true,
            promotable: true,
            health: Health::Healthy,
            capacity: None,
        };
        let mut coordinator = new_coordinator();
        let now = at_ms(20_000);
        assert_eq!(
            coordinator.facts(&fencing(), info, now).silent,
            Millis(20_000),
            "silent since the coordinator started"
        );
        coordinator.responded(B, answer(now), None);
        coordinator.responded(B, answer(Mono(5)), None);
        assert_eq!(coordinator.facts(&fencing(), info, now).status, Some(answer(now)));
        coordinator.responded(B, answer(now + Millis(50)), None);
        assert_eq!(
            coordinator.facts(&fencing(), info, now).stopped,
            Some(answer(now).received_at),
            "a stop counts from its first report"
        );
        assert_eq!(
            coordinator.facts(&fencing(), info, now).silent,
            Millis(20_000),
            "an agent without a running PostgreSQL counts as silent"
        );
        coordinator.responded(B, AgentStatus { postgres: PostgresState::Primary, ..answer(now + Millis(60)) }, None);
        assert_eq!(coordinator.facts(&fencing(), info, now + Millis(70)).silent, Millis(9));
    }

    #[test]
    fn primary_is_down_without_responses_or_renewals_while_store_is_up() {
        let mut record = DatabaseRecord { phase: FailoverPhase::Steady, ..fencing() };
        let primary = MemberId(0);
        let mut coordinator = new_coordinator();
        let mut at = |coordinator: &mut Coordinator, ms: u64, renews: bool| {
            if renews {
                let taken_at = Wall(i64::try_from(ms).expect("small"));
                record.sample = Some(PrimarySample { position: WalPosition::default(), system_id: 7, taken_at });
            }
            coordinator.missed_response(primary);
            coordinator.read(&record, STORE, at_ms(ms));
            coordinator.health(&record, primary, Health::Unknown, at_ms(ms))
        };
        for ms in (0..6000).step_by(500) {
            assert_eq!(
                at(&mut coordinator, ms, true),
                Health::Healthy,
                "its agent is unreachable, but it renews its lease"
            );
        }
        assert_eq!(at(&mut coordinator, 6400, false), Health::Healthy);
        assert_eq!(at(&mut coordinator, 6500, false), Health::Down);
        // The store was unreachable, so no renewal was possible.
        assert_eq!(at(&mut coordinator, 19_000, false), Health::Healthy);
        coordinator.responded(primary, answer(at_ms(19_100)), None);
        assert_eq!(coordinator.health(&record, primary, Health::Down, at_ms(60_000)), Health::Healthy);
        assert_eq!(
            coordinator.health(&fencing(), primary, Health::Down, at_ms(60_000)),
            Health::Degraded,
            "it can still hand over"
        );
    }
}
