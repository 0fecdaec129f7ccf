//! Members that were removed, or that residency forbids.

use super::*;

/// A synchronous database with the primary A, from which `evicted` must leave.
fn serving(evicted: &[MemberId]) -> Case {
    let mut case = Case::new(FailoverPhase::Steady);
    case.record.sync = SyncMode { quorum: 1, standbys: set(&[B, C]) };
    *case.facts(A) = member(A, 1000);
    case.status(A).postgres = PostgresState::Primary;
    for id in evicted {
        case.facts(*id).permitted = false;
    }
    case.evictions.members = set(evicted);
    case
}

/// Takes the next step, and returns the membership after it.
fn advance(case: &mut Case) -> DatabaseMembership {
    case.record = case.step().record.unwrap();
    case.record.membership
}

#[test]
fn forbidden_primary_hands_over_even_during_a_pause() {
    let mut case = serving(&[A, C]);
    case.paused = true;
    assert_eq!(advance(&mut case).barred, set(&[A, C]));
    assert_eq!(case.record.phase, FailoverPhase::Fencing);
    assert_eq!(case.record.switchover_target, Some(B));
}

#[test]
fn forbidden_primary_without_a_successor_closes_its_gate_and_hands_over_later() {
    let mut case = serving(&[A]);
    for id in [B, C] {
        case.facts(id).health = Health::Down;
    }
    assert_eq!(advance(&mut case).barred, set(&[A]));
    assert_eq!(case.record.phase, FailoverPhase::Steady);
    assert_eq!(case.step().record, None);

    case.facts(B).health = Health::Healthy;
    advance(&mut case);
    assert_eq!(case.record.switchover_target, Some(B));
}

#[test]
fn forbidden_or_removed_standby_is_barred_once_it_is_not_counted() {
    let mut removed = serving(&[]);
    removed.members.retain(|member| member.id != C);
    for mut case in [serving(&[C]), removed] {
        let asked = advance(&mut case);
        assert_eq!(asked.leaving, set(&[C]));
        assert!(asked.barred.is_empty(), "the primary still counts it");
        assert_eq!(case.step().record, None);

        case.record.membership.acknowledged = set(&[A, B]);
        let dropped = advance(&mut case);
        assert_eq!(dropped.members, set(&[A, B]));
        assert_eq!(dropped.barred, set(&[C]));
        assert_eq!(case.step().record, None);
    }
}

#[test]
fn forbidden_standby_on_which_writes_depend_is_barred_but_stays_counted() {
    let mut case = serving(&[B, C]);
    advance(&mut case);
    case.evictions.overdue = set(&[B, C]);
    let membership = advance(&mut case);
    assert_eq!(membership.barred, set(&[B, C]));
    assert_eq!(membership.acknowledged, set(&[A, B, C]), "a failover must still read their positions");
}

#[test]
fn member_that_is_permitted_again_is_readmitted() {
    let mut case = serving(&[]);
    let two = set(&[A, B]);
    case.record.membership =
        DatabaseMembership { members: two, acknowledged: two, leaving: MemberSet::NONE, barred: set(&[C]) };
    let membership = advance(&mut case);
    assert!(membership.barred.is_empty() && membership.members.contains(C), "{membership:?}");
}
