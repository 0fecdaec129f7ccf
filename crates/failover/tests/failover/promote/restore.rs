//! The failover that follows a restore of the store.

use super::*;

#[test]
fn after_a_restore_the_epoch_rises_above_every_member() {
    for phase in [
        FailoverPhase::Steady,
        FailoverPhase::Fencing,
        FailoverPhase::Promoting(B),
        FailoverPhase::Routing,
        FailoverPhase::Rebuilding,
    ] {
        let mut case = Case::new(phase);
        case.store = Incarnation(2);
        let step = case.step();
        case.record = step.record.unwrap();
        assert_eq!(case.record.phase, FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(set(&[A]))));
        assert_eq!(case.record.stamp, stamp(5), "no lease is granted under it");
        assert_eq!(only(&step.effects).action, FailoverAction::QueryEpochs(set(&[A, B, C])));
        assert_eq!(case.step().record, None);

        case.facts(A).status = member(A, 1000).status;
        case.status(C).seen = stamp(8);
        let record = case.step().record.unwrap();
        assert_eq!(record.stamp, EpochStamp { incarnation: Incarnation(2), epoch: Epoch(9) });
        assert_eq!((record.phase, record.primary), (FailoverPhase::Fencing, None));
        assert_eq!(record.sync, SyncMode { quorum: 1, standbys: set(&[A, B, C]) });
    }
}

#[test]
fn after_a_restore_an_operator_may_attest_a_member_destroyed() {
    let mut case = Case::new(FailoverPhase::Steady);
    case.store = Incarnation(2);
    case.facts(A).destroyed = true;
    let record = case.step().record.unwrap();
    assert_eq!((record.phase, record.membership.members), (FailoverPhase::Fencing, set(&[B, C])));
}

#[test]
fn after_a_restore_no_stop_proves_the_fence_and_all_are_sealed() {
    let mut case = Case::fencing();
    (case.record.primary, case.record.sync) = (None, SyncMode { quorum: 1, standbys: set(&[A, B, C]) });
    *case.facts(A) = member(A, 1100);
    assert_eq!(case.phase(), FailoverPhase::Promoting(A), "the old primary is a candidate like any other");
    case.status(C).seen = stamp(4);
    assert!(matches!(case.phase(), FailoverPhase::Blocked(_)));
    case.status(C).seen = stamp(5);
    case.now = BEGUN + Millis(300);
    for id in [A, B, C] {
        case.status(id).sent_at = case.now;
    }
    assert_eq!(case.step().record, None);
}

#[test]
fn after_a_restore_the_last_primary_is_awaited_for_a_limited_time() {
    let mut case = Case::fencing();
    case.record.primary = None;
    case.record.sync = SyncMode { quorum: 2, standbys: set(&[A, B, C]) };
    case.last_primary = Some(A);
    *case.facts(A) = member(A, 1100);
    case.status(A).postgres = PostgresState::Stopped;
    case.now = LATER + Millis(3_000);
    assert_eq!(case.step().record, None, "it is still recovering");

    case.facts(A).permitted = false;
    assert_eq!(case.phase(), FailoverPhase::Promoting(B), "it could not be elected anyway");
    case.facts(A).permitted = true;

    case.now = LATER + Millis(20_000);
    assert_eq!(case.phase(), FailoverPhase::Promoting(B), "it has not recovered in time");

    case.now = LATER + Millis(3_000);
    *case.facts(A) = member(A, 1100);
    assert_eq!(case.phase(), FailoverPhase::Promoting(A));
}
