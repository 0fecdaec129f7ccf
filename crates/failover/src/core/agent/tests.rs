//! Unit tests of the agent's rules, event by event.

use super::*;
use tidegate_domain::{Epoch, Incarnation, Millis, Sample};

const ME: MemberId = MemberId(0);
const B: MemberId = MemberId(1);
const C: MemberId = MemberId(2);
const LEASE: Millis = Times::DEFAULT.lease;
const START: Mono = Mono(1_000_000_000_000);

fn at(ms: u64) -> Mono {
    START + Millis(ms)
}
fn stamp(epoch: u64) -> Stamp {
    Stamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
fn set(members: &[MemberId]) -> Members {
    members.iter().copied().collect()
}
fn all() -> Roster {
    let all = set(&[ME, B, C]);
    Roster { members: all, acknowledged: all, leaving: Members::NONE }
}
fn standing(epoch: u64) -> Standing {
    Standing { stamp: stamp(epoch), primary: Some(ME), roster: all(), handover: false, quorum: 1 }
}
fn settings() -> Settings {
    Settings { me: ME, times: Times::DEFAULT, sync: SyncMode { quorum: 1, of: set(&[ME, B, C]) } }
}
/// A standby that has seen epoch 5 and has no outstanding promise.
fn standby() -> Agent {
    let (mut agent, _) = Agent::start(settings(), stamp(5), Postgres::Standby, Mono(0));
    agent.promised = Mono(0);
    agent
}
/// A primary whose lease of epoch 5 began at `START`.
fn primary() -> Agent {
    let mut agent = standby();
    agent.postgres = Postgres::Stopped;
    agent.handle(Event::Recorded(standing(5)), at(0));
    let senses = Senses { caught_up: set(&[B, C]), waits_for: set(&[B, C]), sample: None, overridden: false };
    agent.handle(Event::Beat(senses), at(0));
    agent.handle(Event::Renewed { sent: at(0), standing: standing(5) }, at(10));
    assert!(agent.admit(Door::Writer, at(10)).is_ok());
    agent
}
fn beat(agent: &mut Agent, ms: u64) -> Vec<Effect> {
    let waits_for = agent.waits_for();
    agent.handle(Event::Beat(Senses { caught_up: waits_for, waits_for, sample: None, overridden: false }), at(ms))
}
fn claims(effects: &[Effect]) -> Option<Members> {
    effects.iter().find_map(|e| if let Effect::Claim { claim, .. } = e { Some(claim.counts) } else { None })
}
fn calls(effects: &[Effect]) -> Option<(Call, Members)> {
    effects.iter().find_map(|e| if let Effect::Call(call, to) = e { Some((*call, *to)) } else { None })
}
fn call(epoch: u64) -> Call {
    Call { from: B, stamp: stamp(epoch), sent: Mono(77), alive: Some(Wall(9)) }
}

#[test]
fn a_lease_runs_from_before_it_was_asked_for() {
    let mut agent = primary();
    let last = Mono(at(0).0 + LEASE.0 * 1_000_000 - 1);
    assert!(agent.admit(Door::Writer, last).is_ok());
    assert_eq!(agent.admit(Door::Writer, at(LEASE.0)), Err(Closed::NoLease));
    assert_eq!(agent.deadline(at(10)), Some(at(LEASE.0)));
    assert_eq!(agent.handle(Event::Tick, at(LEASE.0)), [Effect::Cut, Effect::Stop]);
}

#[test]
fn synchronous_mode_is_claimed_while_it_is_in_force() {
    let mut agent = primary();
    let mut quorum = |ms, overridden, caught_up| {
        let effects = agent.handle(Event::Beat(Senses { overridden, caught_up, ..Senses::default() }), at(ms));
        effects.iter().find_map(|e| if let Effect::Claim { claim, .. } = e { Some(claim.sync.quorum) } else { None })
    };
    assert_eq!(quorum(100, true, set(&[B])), Some(0));
    assert_eq!(quorum(200, false, Members::NONE), Some(0), "what was written meanwhile is on no standby yet");
    assert_eq!(quorum(300, false, set(&[B])), Some(1));
}

#[test]
fn a_late_answer_gives_nothing() {
    let mut agent = primary();
    let late = Event::Renewed { sent: at(0), standing: standing(5) };
    agent.handle(late, at(LEASE.0));
    assert_eq!(agent.lease, None);
}

#[test]
fn a_reply_of_an_older_epoch_is_not_relayed() {
    let mut agent = primary();
    let session = agent.admit(Door::Writer, at(10)).unwrap();
    assert!(agent.passes(&session, at(20)));
    assert!(!agent.passes(&session, at(LEASE.0)), "the lease ended while PostgreSQL worked");
    agent.handle(Event::Stopped, at(30));
    agent.handle(Event::Recorded(standing(7)), at(40));
    beat(&mut agent, 50);
    agent.handle(Event::Renewed { sent: at(50), standing: standing(7) }, at(60));
    assert!(agent.admit(Door::Writer, at(70)).is_ok());
    assert!(!agent.passes(&session, at(70)), "the agent has a new lease, but the session belongs to the old one");
}

#[test]
fn the_doors_open_for_different_things() {
    let doors =
        |agent: &Agent, ms| [Door::Writer, Door::Replication, Door::Reader].map(|d| agent.admit(d, at(ms)).err());
    assert_eq!(doors(&primary(), 10), [None, None, None]);
    assert_eq!(doors(&primary(), LEASE.0), [Some(Closed::NoLease), None, Some(Closed::NoLease)]);
    assert_eq!(doors(&standby(), 10), [Some(Closed::NotPrimary), Some(Closed::NotPrimary), None]);
    let mut stopped = standby();
    stopped.postgres = Postgres::Stopped;
    assert_eq!(doors(&stopped, 10), [Some(Closed::NotRunning); 3]);
    let mut old = primary();
    old.seen = stamp(6);
    assert_eq!(old.admit(Door::Replication, at(10)), Err(Closed::NotPrimary), "replication is closed under an old epoch");
}

#[test]
fn a_reader_that_could_write_needs_a_lease() {
    let mut agent = standby();
    let before = agent.admit(Door::Reader, at(0)).unwrap();
    agent.handle(Event::Seal(stamp(6)), at(0));
    assert!(agent.passes(&before, at(0)), "a new epoch elsewhere cuts no reader");
    agent.handle(Event::Promote(stamp(7)), at(0));
    assert!(!agent.passes(&before, at(0)), "it was admitted on a standby, and could write now");
    assert_eq!(agent.admit(Door::Reader, at(0)), Err(Closed::NoLease));
    agent.handle(Event::Stopped, at(10));
    agent.handle(Event::Recorded(Standing { primary: Some(B), ..standing(7) }), at(20));
    assert!(!agent.passes(&before, at(30)), "what it wrote meanwhile is not acknowledged now");
    let at_primary = primary().admit(Door::Reader, at(10)).unwrap();
    assert_eq!(at_primary.door, Door::Writer);
}

#[test]
fn a_seal_stops_an_older_primary_and_is_kept_first() {
    let mut agent = primary();
    assert_eq!(agent.handle(Event::Seal(stamp(5)), at(20)), [], "its own epoch");
    assert_eq!(agent.handle(Event::Seal(stamp(6)), at(20)), [Effect::Keep(stamp(6)), Effect::Cut, Effect::Stop]);
    let word = agent.word(at(20));
    assert_eq!((word.seen, word.leased, word.primary), (stamp(6), false, true), "PostgreSQL is not gone yet");
    agent.handle(Event::Stopped, at(30));
    assert!(!agent.word(at(30)).primary);
    assert_eq!(agent.handle(Event::Seal(stamp(4)), at(40)), []);
    assert_eq!(agent.seen, stamp(6));
}

#[test]
fn a_sealed_agent_confirms_nothing_older() {
    let mut agent = standby();
    assert!(agent.handle(Event::Called(call(5)), at(0)).contains(&Effect::Confirm(call(5))));
    agent.handle(Event::Seal(stamp(6)), at(0));
    assert_eq!(agent.handle(Event::Called(call(5)), at(0)), []);
    let mut primary = primary();
    assert_eq!(primary.handle(Event::Called(call(5)), at(20)), [], "it is primary of that epoch itself");
}

#[test]
fn a_sign_of_life_counts_until_another_primary_serves() {
    let mut agent = standby();
    let mut after = |event| {
        agent.handle(event, at(0));
        agent.word(at(0)).alive
    };
    assert_eq!(after(Event::Called(call(5))), Some(Wall(9)));
    assert_eq!(
        after(Event::Recorded(Standing { primary: None, ..standing(6) })),
        Some(Wall(9)),
        "the election needs it"
    );
    assert_eq!(after(Event::Called(Call { alive: Some(Wall(2)), ..call(6) })), Some(Wall(2)), "another clock");
    assert_eq!(after(Event::Recorded(Standing { primary: Some(C), ..standing(7) })), None);
}

#[test]
fn a_promise_is_kept() {
    let mut agent = standby();
    agent.handle(Event::Called(call(5)), at(0));
    let over = Times::DEFAULT.promise().0;
    assert_eq!(agent.handle(Event::Promote(stamp(6)), at(over - 1)), []);
    assert!(agent.word(at(over - 1)).promised && !agent.word(at(over)).promised);
    assert!(agent.handle(Event::Promote(stamp(6)), at(over)).contains(&Effect::Promote));
}

#[test]
fn an_order_is_obeyed_once_and_never_when_it_is_old() {
    let mut agent = standby();
    assert_eq!(agent.handle(Event::Promote(stamp(4)), at(0)), []);
    let nobody = SyncMode { quorum: 1, of: Members::NONE };
    let expected = [Effect::Keep(stamp(6)), Effect::WaitFor(nobody), Effect::Guard(at(LEASE.0)), Effect::Promote];
    assert_eq!(agent.handle(Event::Promote(stamp(6)), at(0)), expected);
    assert_eq!(agent.handle(Event::Promote(stamp(6)), at(1)), []);
    assert_eq!(agent.admit(Door::Writer, at(1)), Err(Closed::NoLease), "a promotion opens nothing");
}

#[test]
fn an_agent_that_restarts_holds_still() {
    let (mut agent, effects) = Agent::start(settings(), stamp(5), Postgres::Primary(stamp(5)), at(0));
    assert_eq!(effects, [Effect::Cut, Effect::Stop]);
    agent.handle(Event::Stopped, at(1));
    let over = Times::DEFAULT.promise().0;
    assert_eq!(agent.handle(Event::Recorded(standing(5)), at(over - 1)), []);
    assert_eq!(agent.deadline(at(over - 1)), Some(at(over)));
    assert!(agent.handle(Event::Recorded(standing(5)), at(over)).contains(&Effect::StartPrimary));
}

#[test]
fn what_is_stopped_starts_as_primary_only_if_the_record_names_it() {
    let mut agent = standby();
    agent.postgres = Postgres::Stopped;
    assert_eq!(agent.handle(Event::Recorded(standing(4)), at(0)), [], "an old record");
    let other = Standing { primary: Some(B), ..standing(5) };
    assert_eq!(agent.handle(Event::Recorded(other), at(0)), [Effect::StartStandby]);
}

#[test]
fn while_the_store_is_away_every_member_must_confirm() {
    let mut agent = primary();
    assert_eq!(calls(&beat(&mut agent, 500)), None, "the store has just responded");
    let (call, to) = calls(&beat(&mut agent, 1500)).unwrap();
    assert_eq!((call.sent, to), (at(1500), set(&[B, C])));
    let yes = |from| Event::Confirmed { from, stamp: call.stamp, sent: call.sent };
    agent.handle(yes(B), at(1600));
    assert_eq!(agent.lease.unwrap().until, at(LEASE.0));
    let (again, to) = calls(&beat(&mut agent, 2000)).unwrap();
    assert_eq!((again.sent, to), (at(1500), set(&[C])), "a resent request keeps its original time");
    agent.handle(yes(C), at(2100));
    assert_eq!(agent.lease.unwrap().until, at(1500 + LEASE.0));
}

#[test]
fn confirmations_open_no_gate() {
    let mut agent = primary();
    let (call, _) = calls(&beat(&mut agent, 3900)).unwrap();
    for from in [B, C] {
        agent.handle(Event::Confirmed { from, stamp: call.stamp, sent: call.sent }, at(LEASE.0));
    }
    assert_eq!(agent.lease, None, "they arrived after the lease expired");
}

#[test]
fn who_joins_counts_from_the_claim_on() {
    let mut agent = primary();
    let two = Roster { acknowledged: set(&[ME, B]), ..all() };
    (agent.roster, agent.counts) = (two, two.acknowledged);
    let senses = Senses { caught_up: set(&[B, C]), waits_for: set(&[B]), sample: None, overridden: false };
    let effects = agent.handle(Event::Beat(senses), at(500));
    assert_eq!(claims(&effects), Some(set(&[ME, B, C])));
    assert_eq!((agent.counts, agent.waits_for()), (set(&[ME, B, C]), set(&[B])), "the store may have it already");
    // A response to an older claim does not undo that.
    agent.handle(Event::Renewed { sent: at(400), standing: Standing { roster: two, ..standing(5) } }, at(510));
    assert_eq!(agent.counts, set(&[ME, B, C]));
    let effects = agent.handle(Event::Renewed { sent: at(500), standing: standing(5) }, at(520));
    assert!(effects.contains(&Effect::WaitFor(SyncMode { quorum: 1, of: set(&[B, C]) })));
}

#[test]
fn who_leaves_goes_when_the_others_hold_everything() {
    let mut agent = primary();
    let leaving = Roster { leaving: set(&[C]), ..all() };
    beat(&mut agent, 500);
    agent.handle(Event::Renewed { sent: at(500), standing: Standing { roster: leaving, ..standing(5) } }, at(510));
    assert_eq!(agent.waits_for(), set(&[B]));
    let mut counts = |waits_for, caught_up, ms| {
        claims(&agent.handle(Event::Beat(Senses { waits_for, caught_up, sample: None, overridden: false }), at(ms)))
    };
    assert_eq!(counts(set(&[B, C]), set(&[B]), 600), Some(set(&[ME, B, C])), "PostgreSQL still waits for it");
    assert_eq!(counts(set(&[B]), set(&[]), 700), Some(set(&[ME, B, C])), "B has not caught up");
    assert_eq!(counts(set(&[B]), set(&[B]), 800), Some(set(&[ME, B])));
    assert_eq!(agent.counts, set(&[ME, B, C]), "until the store has accepted the claim");
}

#[test]
fn the_last_standby_that_writes_wait_for_stays() {
    let mut agent = primary();
    agent.roster = Roster { acknowledged: set(&[ME, B]), leaving: set(&[B]), ..all() };
    assert_eq!(agent.waits_for(), set(&[B]));
    assert_eq!(claims(&beat(&mut agent, 500)), Some(set(&[ME, B])));
}

#[test]
fn a_candidate_that_crashed_comes_back_as_a_standby() {
    let mut agent = standby();
    agent.handle(Event::Promote(stamp(6)), at(0));
    agent.handle(Event::Stopped, at(10));
    let promoting = Standing { primary: None, ..standing(6) };
    assert_eq!(agent.handle(Event::Recorded(promoting), at(20)), [Effect::StartStandby]);
    assert!(agent.handle(Event::Promote(stamp(6)), at(30)).contains(&Effect::Promote));
}

#[test]
fn the_guard_stops_what_the_agent_no_longer_speaks_for() {
    let mut guard = Guard::default();
    assert!(!guard.must_stop(at(0)), "a standby has no deadline");
    guard.allow(at(100));
    guard.allow(at(50));
    assert_eq!(guard.deadline(), Some(at(100)));
    assert!(!guard.must_stop(at(99)) && guard.must_stop(at(100)));
    guard.rest();
    assert!(!guard.must_stop(at(200)));
}

#[test]
fn a_claim_says_how_far_the_primary_is() {
    let mut agent = primary();
    let sample = Some(Sample { position: tidegate_domain::Position::default(), system: 7, taken: Wall(3) });
    let effects = agent.handle(Event::Beat(Senses { sample, ..Senses::default() }), at(1500));
    let said = effects.iter().find_map(|e| if let Effect::Claim { claim, .. } = e { claim.sample } else { None });
    assert_eq!((said, calls(&effects).unwrap().0.alive), (sample, Some(Wall(3))));
}

#[test]
fn a_handover_cuts_writers_and_goes_on_sending_the_log() {
    let recorded = Event::Recorded(Standing { primary: None, handover: true, ..standing(6) });
    for event in [Event::HandOver(stamp(6)), recorded] {
        let mut agent = primary();
        let [writer, standby] = [Door::Writer, Door::Replication].map(|door| agent.admit(door, at(10)).unwrap());
        assert_eq!(agent.handle(event, at(20)), [Effect::Keep(stamp(6)), Effect::Cut, Effect::ShutDown]);
        assert_eq!(agent.handle(event, at(30)), [], "a command may arrive twice");
        agent.handle(Event::Renewed { sent: at(15), standing: standing(5) }, at(30));
        assert!(!agent.passes(&writer, at(30)) && agent.passes(&standby, at(30)));
        assert!(agent.word(at(30)).primary, "no stop is confirmed yet");
        assert_eq!(agent.handle(Event::Seal(stamp(6)), at(40)), [Effect::Stop]);
        assert!(!agent.passes(&standby, at(40)));
    }
}

#[test]
fn a_restart_claims_no_synchronous_mode_before_a_standby_has_caught_up() {
    let mut agent = Agent { postgres: Postgres::Stopped, ..standby() };
    agent.handle(Event::Recorded(Standing { quorum: 0, ..standing(5) }), at(0));
    let quorum = |effects: Vec<Effect>| {
        effects.iter().find_map(|e| if let Effect::Claim { claim, .. } = e { Some(claim.sync.quorum) } else { None })
    };
    assert_eq!(quorum(agent.handle(Event::Beat(Senses::default()), at(0))), Some(0));
    assert_eq!(quorum(beat(&mut agent, 500)), Some(1));
}
