//! Unit tests of the agent's rules, event by event.

use super::*;
use tidegate_domain::{Epoch, Incarnation, Lsn, Millis, PrimarySample};

const ME: MemberId = MemberId(0);
const B: MemberId = MemberId(1);
const C: MemberId = MemberId(2);
const LEASE: Millis = LeaseTimes::DEFAULT.lease;
const START: Mono = Mono(1_000_000_000_000);

fn at(ms: u64) -> Mono {
    START + Millis(ms)
}
fn stamp(epoch: u64) -> EpochStamp {
    EpochStamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
fn set(members: &[MemberId]) -> MemberSet {
    members.iter().copied().collect()
}
fn all() -> DatabaseMembership {
    let all = set(&[ME, B, C]);
    DatabaseMembership { members: all, acknowledged: all, ..DatabaseMembership::default() }
}
fn summary(epoch: u64) -> RecordSummary {
    RecordSummary {
        stamp: stamp(epoch),
        primary: Some(ME),
        membership: all(),
        handover: false,
        quorum: 1,
        candidate: None,
        position: None,
    }
}
fn settings() -> AgentSettings {
    AgentSettings { me: ME, times: LeaseTimes::DEFAULT, sync: SyncMode { quorum: 1, standbys: set(&[ME, B, C]) } }
}
/// A standby that has seen epoch 5 and has no outstanding promise.
fn standby() -> Agent {
    let (mut agent, _) = Agent::start(settings(), stamp(5), PostgresRole::Standby, Mono(0));
    agent.promised = Mono(0);
    agent
}
/// A primary whose lease of epoch 5 began at `START`.
fn primary() -> Agent {
    let mut agent = standby();
    agent.postgres = PostgresRole::Stopped;
    agent.handle(AgentEvent::Recorded(summary(5)), at(0));
    let status = PrimaryStatus { caught_up: set(&[B, C]), waits_for: set(&[B, C]), ..PrimaryStatus::default() };
    agent.handle(AgentEvent::Heartbeat(status), at(0));
    agent.handle(AgentEvent::Renewed { sent: at(0), summary: summary(5) }, at(10));
    assert!(agent.admit(GateAccess::Writer, at(10)).is_ok());
    agent
}
fn heartbeat(agent: &mut Agent, ms: u64) -> Vec<AgentEffect> {
    let waits_for = agent.waits_for();
    agent.handle(
        AgentEvent::Heartbeat(PrimaryStatus { caught_up: waits_for, waits_for, ..PrimaryStatus::default() }),
        at(ms),
    )
}
fn claim(effects: &[AgentEffect]) -> Option<LeaseClaim> {
    effects.iter().find_map(|e| if let AgentEffect::Claim { claim, .. } = e { Some(*claim) } else { None })
}
fn claimed_members(effects: &[AgentEffect]) -> Option<MemberSet> {
    claim(effects).map(|claim| claim.acknowledged)
}
fn sent_request(effects: &[AgentEffect]) -> Option<(ConfirmationRequest, MemberSet)> {
    effects
        .iter()
        .find_map(|e| if let AgentEffect::RequestConfirmation(request, to) = e { Some((*request, *to)) } else { None })
}
fn request(epoch: u64) -> ConfirmationRequest {
    ConfirmationRequest { from: B, stamp: stamp(epoch), sent: Mono(77), alive: Some(Wall(9)) }
}

#[test]
fn lease_runs_from_when_the_claim_was_sent() {
    let mut agent = primary();
    let last = Mono(at(0).0 + LEASE.0 * 1_000_000 - 1);
    assert!(agent.admit(GateAccess::Writer, last).is_ok());
    assert_eq!(agent.admit(GateAccess::Writer, at(LEASE.0)), Err(GateClosedError::NoLease));
    assert_eq!(agent.deadline(at(10)), Some(at(LEASE.0)));
    assert_eq!(agent.handle(AgentEvent::Tick, at(LEASE.0)), [AgentEffect::Cut, AgentEffect::Stop]);
}

#[test]
fn synchronous_mode_is_claimed_only_while_effective() {
    let mut agent = primary();
    let mut quorum = |ms, overridden, caught_up| {
        let effects = agent
            .handle(AgentEvent::Heartbeat(PrimaryStatus { overridden, caught_up, ..PrimaryStatus::default() }), at(ms));
        claim(&effects).map(|claim| claim.sync.quorum)
    };
    assert_eq!(quorum(100, true, set(&[B])), Some(0));
    assert_eq!(quorum(200, false, MemberSet::NONE), Some(0), "writes made meanwhile are on no standby yet");
    assert_eq!(quorum(300, false, set(&[B])), Some(1));
}

#[test]
fn late_renewal_grants_no_lease() {
    let mut agent = primary();
    let late = AgentEvent::Renewed { sent: at(0), summary: summary(5) };
    agent.handle(late, at(LEASE.0));
    assert_eq!(agent.lease, None);
}

#[test]
fn a_reply_of_an_older_epoch_is_not_relayed() {
    let mut agent = primary();
    let session = agent.admit(GateAccess::Writer, at(10)).unwrap();
    assert!(agent.passes(&session, at(20)));
    assert!(!agent.passes(&session, at(LEASE.0)), "the lease expired while PostgreSQL ran the query");
    agent.handle(AgentEvent::Stopped, at(30));
    agent.handle(AgentEvent::Recorded(summary(7)), at(40));
    heartbeat(&mut agent, 50);
    agent.handle(AgentEvent::Renewed { sent: at(50), summary: summary(7) }, at(60));
    assert!(agent.admit(GateAccess::Writer, at(70)).is_ok());
    assert!(!agent.passes(&session, at(70)), "the agent has a new lease, but the session belongs to the old one");
}

#[test]
fn gate_admits_each_kind_of_access_by_its_own_rule() {
    let rejections = |agent: &Agent, ms| {
        [GateAccess::Writer, GateAccess::Replication, GateAccess::Reader]
            .map(|access| agent.admit(access, at(ms)).err())
    };
    assert_eq!(rejections(&primary(), 10), [None, None, None]);
    assert_eq!(rejections(&primary(), LEASE.0), [Some(GateClosedError::NoLease), None, Some(GateClosedError::NoLease)]);
    assert_eq!(
        rejections(&standby(), 10),
        [Some(GateClosedError::NotPrimary), Some(GateClosedError::NotPrimary), None]
    );
    let mut stopped = standby();
    stopped.postgres = PostgresRole::Stopped;
    assert_eq!(rejections(&stopped, 10), [Some(GateClosedError::NotRunning); 3]);
    let mut old = primary();
    old.seen = stamp(6);
    assert_eq!(
        old.admit(GateAccess::Replication, at(10)),
        Err(GateClosedError::NotPrimary),
        "replication is closed under an old epoch"
    );
}

#[test]
fn a_reader_that_could_write_needs_a_lease() {
    let mut agent = standby();
    let before = agent.admit(GateAccess::Reader, at(0)).unwrap();
    agent.handle(AgentEvent::Seal(stamp(6)), at(0));
    assert!(agent.passes(&before, at(0)), "a new epoch elsewhere cuts no reader");
    agent.handle(AgentEvent::Promote(stamp(7)), at(0));
    assert!(!agent.passes(&before, at(0)), "it was admitted on a standby, and could write now");
    assert_eq!(agent.admit(GateAccess::Reader, at(0)), Err(GateClosedError::NoLease));
    agent.handle(AgentEvent::Stopped, at(10));
    agent.handle(AgentEvent::Recorded(RecordSummary { primary: Some(B), ..summary(7) }), at(20));
    assert!(!agent.passes(&before, at(30)), "its writes in between must not be acknowledged");
    let at_primary = primary().admit(GateAccess::Reader, at(10)).unwrap();
    assert_eq!(at_primary.access, GateAccess::Writer);
}

#[test]
fn seal_is_persisted_and_then_stops_an_older_primary() {
    let mut agent = primary();
    assert_eq!(agent.handle(AgentEvent::Seal(stamp(5)), at(20)), [], "its own epoch");
    assert_eq!(
        agent.handle(AgentEvent::Seal(stamp(6)), at(20)),
        [AgentEffect::Persist(stamp(6)), AgentEffect::Cut, AgentEffect::Stop]
    );
    let report = agent.status(at(20));
    assert_eq!((report.seen, report.leased, report.primary), (stamp(6), false, true), "PostgreSQL is not gone yet");
    agent.handle(AgentEvent::Stopped, at(30));
    assert!(!agent.status(at(30)).primary);
    assert_eq!(agent.handle(AgentEvent::Seal(stamp(4)), at(40)), []);
    assert_eq!(agent.seen, stamp(6));
}

#[test]
fn a_sealed_agent_confirms_nothing_older() {
    let mut agent = standby();
    assert!(
        agent.handle(AgentEvent::ConfirmationRequested(request(5)), at(0)).contains(&AgentEffect::Confirm(request(5)))
    );
    agent.handle(AgentEvent::Seal(stamp(6)), at(0));
    assert_eq!(agent.handle(AgentEvent::ConfirmationRequested(request(5)), at(0)), []);
    let mut primary = primary();
    assert_eq!(
        primary.handle(AgentEvent::ConfirmationRequested(request(5)), at(20)),
        [],
        "it is primary of that epoch itself"
    );
}

#[test]
fn a_sign_of_life_counts_until_another_primary_serves() {
    let mut agent = standby();
    let mut after = |event| {
        agent.handle(event, at(0));
        agent.status(at(0)).alive
    };
    assert_eq!(after(AgentEvent::ConfirmationRequested(request(5))), Some(Wall(9)));
    assert_eq!(
        after(AgentEvent::Recorded(RecordSummary { primary: None, ..summary(6) })),
        Some(Wall(9)),
        "the election needs it"
    );
    assert_eq!(
        after(AgentEvent::ConfirmationRequested(ConfirmationRequest { alive: Some(Wall(2)), ..request(6) })),
        Some(Wall(2)),
        "the new primary has a different clock"
    );
    assert_eq!(after(AgentEvent::Recorded(RecordSummary { primary: Some(C), ..summary(7) })), None);
}

#[test]
fn promise_blocks_promotion_until_it_expires() {
    let mut agent = standby();
    agent.handle(AgentEvent::ConfirmationRequested(request(5)), at(0));
    let promise_ms = LeaseTimes::DEFAULT.promise().0;
    assert_eq!(agent.handle(AgentEvent::Promote(stamp(6)), at(promise_ms - 1)), []);
    assert!(agent.status(at(promise_ms - 1)).promised && !agent.status(at(promise_ms)).promised);
    assert!(agent.handle(AgentEvent::Promote(stamp(6)), at(promise_ms)).contains(&AgentEffect::Promote));
}

#[test]
fn promote_is_idempotent_and_ignored_when_stale() {
    let mut agent = standby();
    assert_eq!(agent.handle(AgentEvent::Promote(stamp(4)), at(0)), []);
    let nobody = SyncMode { quorum: 1, standbys: MemberSet::NONE };
    let expected = [
        AgentEffect::Persist(stamp(6)),
        AgentEffect::WaitFor(nobody),
        AgentEffect::ExtendWatchdog(at(LEASE.0)),
        AgentEffect::Promote,
    ];
    assert_eq!(agent.handle(AgentEvent::Promote(stamp(6)), at(0)), expected);
    assert_eq!(agent.handle(AgentEvent::Promote(stamp(6)), at(1)), []);
    assert_eq!(
        agent.admit(GateAccess::Writer, at(1)),
        Err(GateClosedError::NoLease),
        "promotion does not open the gate"
    );
}

#[test]
fn restarted_agent_waits_out_a_possible_promise() {
    let (mut agent, effects) = Agent::start(settings(), stamp(5), PostgresRole::Primary(stamp(5)), at(0));
    assert_eq!(effects, [AgentEffect::Cut, AgentEffect::Stop]);
    agent.handle(AgentEvent::Stopped, at(1));
    let promise_ms = LeaseTimes::DEFAULT.promise().0;
    assert_eq!(agent.handle(AgentEvent::Recorded(summary(5)), at(promise_ms - 1)), []);
    assert_eq!(agent.deadline(at(promise_ms - 1)), Some(at(promise_ms)));
    assert!(agent.handle(AgentEvent::Recorded(summary(5)), at(promise_ms)).contains(&AgentEffect::StartPrimary));
}

#[test]
fn postgres_starts_as_primary_only_if_the_record_names_it() {
    let mut agent = standby();
    agent.postgres = PostgresRole::Stopped;
    assert_eq!(agent.handle(AgentEvent::Recorded(summary(4)), at(0)), [], "an old record");
    let other = RecordSummary { primary: Some(B), ..summary(5) };
    assert_eq!(agent.handle(AgentEvent::Recorded(other), at(0)), [AgentEffect::StartStandby]);
}

#[test]
fn every_member_must_confirm_while_the_store_is_unreachable() {
    let mut agent = primary();
    assert_eq!(sent_request(&heartbeat(&mut agent, 500)), None, "the store has just responded");
    let (request, to) = sent_request(&heartbeat(&mut agent, 1500)).unwrap();
    assert_eq!((request.sent, to), (at(1500), set(&[B, C])));
    let confirmed = |from| AgentEvent::Confirmed { from, stamp: request.stamp, sent: request.sent };
    agent.handle(confirmed(B), at(1600));
    assert_eq!(agent.lease.unwrap().until, at(LEASE.0));
    let (again, to) = sent_request(&heartbeat(&mut agent, 2000)).unwrap();
    assert_eq!((again.sent, to), (at(1500), set(&[C])), "a resent request keeps its original time");
    agent.handle(confirmed(C), at(2100));
    assert_eq!(agent.lease.unwrap().until, at(1500 + LEASE.0));
}

#[test]
fn confirmations_do_not_reopen_a_closed_gate() {
    let mut agent = primary();
    let (request, _) = sent_request(&heartbeat(&mut agent, 3900)).unwrap();
    for from in [B, C] {
        agent.handle(AgentEvent::Confirmed { from, stamp: request.stamp, sent: request.sent }, at(LEASE.0));
    }
    assert_eq!(agent.lease, None, "they arrived after the lease expired");
}

#[test]
fn joining_member_is_required_once_the_claim_is_sent() {
    let mut agent = primary();
    let two = DatabaseMembership { acknowledged: set(&[ME, B]), ..all() };
    (agent.membership, agent.required) = (two, two.acknowledged);
    let status = PrimaryStatus { caught_up: set(&[B, C]), waits_for: set(&[B]), ..PrimaryStatus::default() };
    let effects = agent.handle(AgentEvent::Heartbeat(status), at(500));
    assert_eq!(claimed_members(&effects), Some(set(&[ME, B, C])));
    assert_eq!((agent.required, agent.waits_for()), (set(&[ME, B, C]), set(&[B])), "the store may have it already");
    // A response to an older claim does not undo that.
    agent.handle(
        AgentEvent::Renewed { sent: at(400), summary: RecordSummary { membership: two, ..summary(5) } },
        at(510),
    );
    assert_eq!(agent.required, set(&[ME, B, C]));
    let effects = agent.handle(AgentEvent::Renewed { sent: at(500), summary: summary(5) }, at(520));
    assert!(effects.contains(&AgentEffect::WaitFor(SyncMode { quorum: 1, standbys: set(&[B, C]) })));
}

#[test]
fn leaving_member_is_dropped_once_the_others_have_caught_up() {
    let mut agent = primary();
    let leaving = DatabaseMembership { leaving: set(&[C]), ..all() };
    heartbeat(&mut agent, 500);
    agent.handle(
        AgentEvent::Renewed { sent: at(500), summary: RecordSummary { membership: leaving, ..summary(5) } },
        at(510),
    );
    assert_eq!(agent.waits_for(), set(&[B]));
    let mut claimed =
        |waits_for, caught_up, ms| {
            claimed_members(&agent.handle(
                AgentEvent::Heartbeat(PrimaryStatus { waits_for, caught_up, ..PrimaryStatus::default() }),
                at(ms),
            ))
        };
    assert_eq!(claimed(set(&[B, C]), set(&[B]), 600), Some(set(&[ME, B, C])), "PostgreSQL still waits for it");
    assert_eq!(claimed(set(&[B]), set(&[]), 700), Some(set(&[ME, B, C])), "B has not caught up");
    assert_eq!(claimed(set(&[B]), set(&[B]), 800), Some(set(&[ME, B])));
    assert_eq!(agent.required, set(&[ME, B, C]), "until the store has accepted the claim");
}

#[test]
fn last_synchronous_standby_is_not_dropped() {
    let mut agent = primary();
    agent.membership = DatabaseMembership { acknowledged: set(&[ME, B]), leaving: set(&[B]), ..all() };
    assert_eq!(agent.waits_for(), set(&[B]));
    assert_eq!(claimed_members(&heartbeat(&mut agent, 500)), Some(set(&[ME, B])));
}

#[test]
fn a_candidate_that_crashed_comes_back_as_a_standby() {
    let mut agent = standby();
    agent.handle(AgentEvent::Promote(stamp(6)), at(0));
    agent.handle(AgentEvent::Stopped, at(10));
    let promoting = RecordSummary { primary: None, ..summary(6) };
    assert_eq!(agent.handle(AgentEvent::Recorded(promoting), at(20)), [AgentEffect::StartStandby]);
    assert!(agent.handle(AgentEvent::Promote(stamp(6)), at(30)).contains(&AgentEffect::Promote));
}

#[test]
fn watchdog_stops_postgres_at_its_deadline() {
    let mut watchdog = Watchdog::default();
    assert!(!watchdog.must_stop(at(0)), "a standby has no deadline");
    watchdog.allow(at(100));
    watchdog.allow(at(50));
    assert_eq!(watchdog.deadline(), Some(at(100)));
    assert!(!watchdog.must_stop(at(99)) && watchdog.must_stop(at(100)));
    watchdog.disarm();
    assert!(!watchdog.must_stop(at(200)));
}

#[test]
fn claim_carries_the_wal_position() {
    let mut agent = primary();
    let sample =
        Some(PrimarySample { position: tidegate_domain::WalPosition::default(), system_id: 7, taken_at: Wall(3) });
    let effects = agent.handle(AgentEvent::Heartbeat(PrimaryStatus { sample, ..PrimaryStatus::default() }), at(1500));
    let claimed = claim(&effects).and_then(|claim| claim.sample);
    assert_eq!((claimed, sent_request(&effects).unwrap().0.alive), (sample, Some(Wall(3))));
}

#[test]
fn handover_cuts_writers_and_keeps_sending_wal() {
    let recorded = AgentEvent::Recorded(RecordSummary { primary: None, handover: true, ..summary(6) });
    for event in [AgentEvent::HandOver(stamp(6)), recorded] {
        let mut agent = primary();
        let [writer, standby] =
            [GateAccess::Writer, GateAccess::Replication].map(|access| agent.admit(access, at(10)).unwrap());
        assert_eq!(
            agent.handle(event, at(20)),
            [AgentEffect::Persist(stamp(6)), AgentEffect::Cut, AgentEffect::ShutDown]
        );
        assert_eq!(agent.handle(event, at(30)), [], "a command may arrive twice");
        agent.handle(AgentEvent::Renewed { sent: at(15), summary: summary(5) }, at(30));
        assert!(!agent.passes(&writer, at(30)) && agent.passes(&standby, at(30)));
        assert!(agent.status(at(30)).primary, "no stop is confirmed yet");
        assert_eq!(agent.handle(AgentEvent::Seal(stamp(6)), at(40)), [AgentEffect::Stop]);
        assert!(!agent.passes(&standby, at(40)));
    }
}

#[test]
fn a_restart_claims_no_synchronous_mode_before_a_standby_has_caught_up() {
    let mut agent = Agent { postgres: PostgresRole::Stopped, ..standby() };
    agent.handle(AgentEvent::Recorded(RecordSummary { quorum: 0, ..summary(5) }), at(0));
    let quorum = |effects: Vec<AgentEffect>| claim(&effects).map(|claim| claim.sync.quorum);
    assert_eq!(quorum(agent.handle(AgentEvent::Heartbeat(PrimaryStatus::default()), at(0))), Some(0));
    assert_eq!(quorum(heartbeat(&mut agent, 500)), Some(1));
}

#[test]
fn standby_may_be_an_old_copy_until_it_reaches_the_position_recorded_at_its_start() {
    let position = |lsn| Some(WalPosition { timeline: 5, lsn: Lsn(lsn) });
    let recorded =
        |lsn| AgentEvent::Recorded(RecordSummary { primary: Some(B), position: position(lsn), ..summary(5) });
    let mut agent = standby();
    assert!(agent.may_be_old_copy(position(100)), "it has not read the record");
    agent.handle(recorded(100), at(0));
    agent.handle(recorded(200), at(500));
    assert!(agent.may_be_old_copy(position(99)));
    assert!(!agent.may_be_old_copy(position(100)), "a standby that keeps running only lags");
    agent.handle(AgentEvent::Stopped, at(600));
    agent.handle(recorded(200), at(700));
    assert!(agent.may_be_old_copy(position(100)));
}
