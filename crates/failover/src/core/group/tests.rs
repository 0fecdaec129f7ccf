//! Tests of the decisions about a MySQL group.

use super::*;
use crate::core::coordinator::{CoordinatorInput, MemberInfo};
use std::collections::BTreeMap;
use tidegate_domain::{DatabaseMembership, Epoch, FencedBy, Jurisdiction, MilliRps, SyncMode, Wall};

const A: MemberId = MemberId(0);
const B: MemberId = MemberId(1);
const C: MemberId = MemberId(2);
const STORE: Incarnation = Incarnation(1);

struct Case {
    record: DatabaseRecord,
    input: CoordinatorInput,
    reports: BTreeMap<MemberId, GroupReport>,
    age: Millis,
}

impl Case {
    /// Three members online, of which A is the open primary of epoch 5.
    fn steady() -> Self {
        let all: MemberSet = [A, B, C].into_iter().collect();
        let info = |id| MemberInfo {
            id,
            jurisdiction: Jurisdiction::new("DE").unwrap(),
            permitted: true,
            promotable: true,
            health: Health::Down,
            capacity: Some(MilliRps(0)),
        };
        let record = DatabaseRecord {
            stamp: EpochStamp { incarnation: STORE, epoch: Epoch(5) },
            phase: FailoverPhase::Steady,
            primary: Some(A),
            tried: MemberSet::NONE,
            membership: DatabaseMembership { members: all, acknowledged: all, ..DatabaseMembership::default() },
            sample: None,
            sync: SyncMode::default(),
            fenced_by: FencedBy::Lease,
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        };
        let input =
            CoordinatorInput { members: all.iter().map(info).collect(), load: Some(MilliRps(0)), ..Default::default() };
        let mut case = Self { record, input, reports: BTreeMap::new(), age: Millis(0) };
        case.group(&[A, B, C], A);
        case.of(A).writable = true;
        case.record.sample = Some(restart::fingerprint(case.of(A)));
        case
    }

    fn report(&mut self, id: MemberId, status: GroupStatus) {
        let status = GroupStatus { uuid: id.to_string(), ..status };
        let sent_at = Mono(0) + Millis(100_000);
        self.reports.insert(id, GroupReport { status, seen: self.record.stamp, sent_at });
    }

    /// These members report one group with this primary, which is still read-only.
    fn group(&mut self, members: &[MemberId], primary: MemberId) {
        let status = GroupStatus {
            state: GroupState::Online,
            primary: Some(primary.to_string()),
            view: members.iter().map(|id| (id.to_string(), true)).collect(),
            transactions: "g:1-9".parse().unwrap(),
            heartbeat: Some(Wall(60_000)),
            ..GroupStatus::default()
        };
        members.iter().for_each(|id| self.report(*id, status.clone()));
    }

    fn offline(&mut self, id: MemberId, transactions: &str) {
        self.report(
            id,
            GroupStatus {
                state: GroupState::Offline,
                transactions: transactions.parse().unwrap(),
                ..Default::default()
            },
        );
    }

    fn silence(&mut self, id: MemberId) {
        self.reports.get_mut(&id).unwrap().sent_at = Mono(0);
    }

    fn of(&mut self, id: MemberId) -> &mut GroupStatus {
        &mut self.reports.get_mut(&id).unwrap().status
    }

    fn query(&self) -> GroupQuery<'_> {
        let now = Mono(0) + Millis(100_000);
        let view = GroupView {
            record: &self.record,
            input: &self.input,
            reports: &self.reports,
            lag_max: Millis(10_000),
            now,
        };
        GroupQuery { view, store: STORE, since: Mono(0) + Millis(100_000 - self.age.0) }
    }

    /// Takes steps until none is left, with every agent sealed at once. Returns the commands other than seals.
    fn settle(&mut self) -> Vec<(MemberId, GroupAction)> {
        while let Some((next, _)) = self.query().step() {
            self.store(next);
        }
        self.query().actions().into_iter().filter(|(_, action)| *action != GroupAction::Seal).collect()
    }

    fn store(&mut self, next: DatabaseRecord) {
        if next.stamp != self.record.stamp {
            self.age = Millis(0);
            for report in self.reports.values_mut() {
                (report.seen, report.status.election_failed) = (next.stamp, false);
            }
        }
        self.record = next;
    }

    fn request(&mut self, request: OperatorRequest) -> Result<(), RequestDeclinedError> {
        let (next, _) = self.query().grant(request)?;
        self.store(next);
        Ok(())
    }
}

#[test]
fn elected_primary_is_opened_under_a_higher_epoch_and_then_routed() {
    let mut case = Case::steady();
    assert_eq!(case.settle(), []);
    case.silence(A);
    assert_eq!((case.settle(), case.record.stamp.epoch), (vec![], Epoch(5)), "silence is no evidence");
    case.group(&[B, C], B);
    assert_eq!((case.settle(), case.record.stamp.epoch), (vec![(B, GroupAction::Open)], Epoch(6)));
    assert!(!case.record.is_serving(), "writers are routed only to a writable member");
    case.of(B).writable = true;
    assert_eq!((case.settle(), case.record.primary, &case.record.phase), (vec![], Some(B), &FailoverPhase::Steady));
    assert_eq!(case.record.membership.acknowledged, [B, C].into_iter().collect());
}

#[test]
fn primary_named_by_a_minority_is_not_opened() {
    let mut case = Case::steady();
    case.group(&[B], B);
    assert_eq!((case.settle(), case.record.stamp.epoch), (vec![(B, GroupAction::Leave)], Epoch(5)));
    case.report(A, GroupStatus::default());
    case.silence(C);
    assert_eq!(case.settle(), []);
    case.age = ELECTION_TIMEOUT;
    assert_eq!(case.settle(), []);
    assert_eq!(case.record.phase, FailoverPhase::Blocked(FailoverBlocker::NoMajority([A, C].into_iter().collect())));
}

#[test]
fn majority_outvotes_a_primary_that_still_names_itself() {
    let mut case = Case::steady();
    case.group(&[B, C], C);
    assert_eq!(case.settle(), [(C, GroupAction::Open)]);
}

#[test]
fn forbidden_or_unpromotable_winner_is_replaced_and_never_opened() {
    for forbid in [true, false] {
        let mut case = Case::steady();
        (case.input.members[1].permitted, case.input.members[1].promotable) = (!forbid, forbid);
        case.silence(A);
        case.group(&[B, C], B);
        assert_eq!(case.settle(), [(C, GroupAction::TakeOver)]);
        case.group(&[B, C], C);
        assert_eq!(case.settle(), [(C, GroupAction::Open)]);
        case.of(C).writable = true;
        assert_eq!(case.settle(), if forbid { vec![(B, GroupAction::Leave)] } else { vec![] });
    }
}

#[test]
fn member_that_is_denied_safety_moves_stays_in_the_group_and_takes_only_a_switchover() {
    let mut case = Case::steady();
    case.input.switchover_only = MemberSet::only(B);
    assert_eq!(case.settle(), []);
    case.silence(A);
    case.group(&[B, C], B);
    assert_eq!(case.settle(), [(C, GroupAction::TakeOver)]);

    let mut case = Case::steady();
    let request = OperatorRequest::Switchover(MemberSet::only(B));
    case.input.switchover_only = MemberSet::only(B);
    let input = case.input.for_request(request);
    let view = GroupView { input: &input, ..case.query().view };
    let (next, _) = GroupQuery { view, ..case.query() }.grant(request).unwrap();
    case.store(next);
    case.group(&[A, B, C], B);
    assert_eq!(case.settle(), [(B, GroupAction::Open)]);
    case.of(B).writable = true;
    assert_eq!((case.settle(), case.record.primary), (vec![], Some(B)));
}

#[test]
fn narrowing_moves_the_primary_and_keeps_the_member_out() {
    let mut case = Case::steady();
    case.input.members[0].permitted = false;
    assert_eq!(case.settle(), [(B, GroupAction::TakeOver)]);
    case.group(&[B, C], B);
    case.of(B).writable = true;
    case.offline(A, "g:1-9");
    assert_eq!((case.settle(), case.record.primary), (vec![], Some(B)));
}

#[test]
fn member_joins_only_once_expelled_and_without_errant_transactions() {
    let mut case = Case::steady();
    case.offline(C, "g:1-7");
    assert_eq!(case.settle(), []);
    case.group(&[A, B], A);
    case.of(A).writable = true;
    assert_eq!(case.settle(), [(C, GroupAction::Join)]);
    case.offline(C, "g:1-7,c:1-2");
    assert_eq!(case.settle(), []);
    assert_eq!(case.query().view.outlook()[1], (C, vec![CandidateRejection::Errant(2)]));
}

#[test]
fn switchover_is_refused_over_the_lag_limit_or_with_unknown_lag() {
    let lagging = CandidateRejection::Lagging { lag: Millis(10_001), limit: Millis(10_000), bytes: 0 };
    for (member, heartbeat, rejection) in [
        (B, Some(Wall(50_000)), None),
        (B, Some(Wall(49_999)), Some(lagging)),
        (B, None, Some(CandidateRejection::LagUnknown)),
        (A, None, Some(CandidateRejection::LagUnknown)),
    ] {
        let mut case = Case::steady();
        case.of(member).heartbeat = heartbeat;
        let refusal =
            rejection.map(|why| RequestDeclinedError::Blocked(FailoverBlocker::NoCandidate(vec![(B, vec![why])])));
        assert_eq!(case.request(OperatorRequest::Switchover(MemberSet::only(B))).err(), refusal);
    }
}

#[test]
fn election_is_followed_whatever_the_lag() {
    let mut case = Case::steady();
    case.group(&[B, C], B);
    case.of(B).heartbeat = Some(Wall(0));
    assert_eq!(case.settle(), [(B, GroupAction::Open)]);
}

#[test]
fn old_primary_resumes_after_a_refused_switchover() {
    let mut case = Case::steady();
    case.request(OperatorRequest::Switchover(MemberSet::only(B))).unwrap();
    assert_eq!(case.settle(), [(B, GroupAction::TakeOver)]);
    case.of(B).election_failed = true;
    assert_eq!((case.settle(), case.record.primary, case.record.is_serving()), (vec![], Some(A), true));
}

#[test]
fn dissolved_group_restarts_from_the_member_with_every_transaction() {
    let dissolved = |sets: [Option<&str>; 3]| {
        let mut case = Case::steady();
        case.offline(A, "g:1-9");
        case.settle();
        for (id, set) in [A, B, C].into_iter().zip(sets) {
            match set {
                Some(set) => case.offline(id, set),
                None => case.silence(id),
            }
        }
        case
    };
    for (sets, founder, why) in [
        ([Some("g:1-9"), Some("g:1-10"), Some("g:1-7")], Some(B), "it has the most"),
        ([Some("g:1-9"), None, Some("g:1-7")], Some(A), "the last primary is in the majority"),
        ([Some("g:1-9"), None, None], None, "no majority"),
        ([Some(""), None, Some("g:1-7")], None, "the last primary was wiped, and the silent member may have more"),
        ([Some("g:1-9"), None, Some("g:1-12")], None, "the last primary may be an old copy"),
        ([Some("g:1-9"), Some("g:1-7,x:1"), Some("g:1")], None, "none has everything"),
        ([Some("g:1-9"), Some("g:1-9,member 1:1-50"), None], Some(A), "errant transactions do not spread"),
    ] {
        let mut case = dissolved(sets);
        case.settle();
        case.age = RESTART_DELAY;
        assert_eq!(case.settle(), Vec::from_iter(founder.map(|id| (id, GroupAction::Bootstrap))), "{why}");
        assert!(founder.is_none_or(|id| case.record.tried.contains(id)), "the choice is persisted first");
    }

    let mut case = dissolved([None, Some("g:1-8"), Some("g:1-7")]);
    assert_eq!(case.settle(), [], "only the last primary is sure to have every acknowledged write");
    let attest = |id| OperatorRequest::AttestDestroyed(MemberSet::only(id));
    assert_eq!(case.request(attest(B)), Err(RequestDeclinedError::NotDestroyed(MemberSet::only(B))));
    case.request(attest(A)).unwrap();
    assert_eq!(case.settle(), [(B, GroupAction::Bootstrap)]);
    case.group(&[B, C], B);
    assert_eq!(case.settle(), [(B, GroupAction::Open)]);
    assert_eq!(case.record.last_promotion.unwrap().loss, DataLoss::Unknown);
}

#[test]
fn dissolved_group_waits_for_a_slower_member_that_may_have_more() {
    let mut case = Case::steady();
    case.offline(A, "g:1-9");
    case.offline(B, "g:1-7");
    case.report(C, GroupStatus::default());
    assert_eq!(case.settle(), []);
    case.offline(C, "g:1-10");
    assert_eq!(case.settle(), [(C, GroupAction::Bootstrap)]);
}

#[test]
fn new_group_starts_only_when_every_member_has_answered() {
    let mut case = Case::steady();
    (case.record.phase, case.record.sample) = (FailoverPhase::Fencing, None);
    [A, B].into_iter().for_each(|id| case.offline(id, ""));
    case.silence(C);
    assert_eq!(case.settle(), []);
    case.offline(C, "member 2:1-5");
    assert_eq!(case.settle(), [(C, GroupAction::Bootstrap)]);
}

#[test]
fn second_group_is_dissolved_and_never_joined() {
    let mut case = Case::steady();
    case.group(&[C], C);
    assert_eq!(case.settle(), [(C, GroupAction::Leave)]);
    assert!(!case.record.membership.acknowledged.contains(C));
    case.offline(A, "g:1-20");
    case.offline(B, "g:1-5");
    assert_eq!(case.settle(), []);
    case.age = ELECTION_TIMEOUT;
    assert_eq!(case.settle(), [(C, GroupAction::Leave)]);
}

#[test]
fn member_that_stays_online_after_the_others_have_left_is_taken_out() {
    let mut case = Case::steady();
    case.offline(A, "g:1-9");
    case.offline(B, "g:1-9");
    assert_eq!(case.settle(), [], "MySQL usually notices by itself");
    case.age = ELECTION_TIMEOUT;
    assert_eq!(case.settle(), [(C, GroupAction::Leave)]);
    case.offline(C, "g:1-9");
    assert_eq!(case.settle(), [(A, GroupAction::Bootstrap)]);
}

#[test]
fn primary_that_others_see_is_neither_fenced_nor_attested_as_destroyed() {
    let mut case = Case::steady();
    case.age = ELECTION_TIMEOUT;
    case.report(A, GroupStatus::default());
    assert_eq!((case.settle(), case.record.is_serving()), (vec![], true), "its agent has a wrong socket");
    [A, B].into_iter().for_each(|id| case.silence(id));
    assert_eq!((case.settle(), case.query().held()), (vec![], None));
    assert!(case.request(OperatorRequest::AttestDestroyed(MemberSet::only(A))).is_err());
}

#[test]
fn route_to_a_silent_primary_closes_when_a_majority_has_left_its_group() {
    for (last_seen_with, is_routed) in [(&[A, B, C][..], false), (&[A][..], true)] {
        let mut case = Case::steady();
        case.age = REPORT_TIMEOUT;
        case.group(last_seen_with, A);
        case.silence(A);
        case.offline(B, "g:1-9");
        case.offline(C, "g:1-9");
        assert_eq!(case.settle(), []);
        assert_eq!(case.record.is_serving(), is_routed);
    }
}

#[test]
fn forbidden_primary_leaves_if_the_group_elects_no_other() {
    let mut case = Case::steady();
    case.input.members[0].permitted = false;
    for target in [B, C] {
        assert_eq!(case.settle(), [(target, GroupAction::TakeOver)]);
        case.of(target).election_failed = true;
    }
    case.settle();
    case.age = REPORT_TIMEOUT;
    assert_eq!(case.settle(), [(A, GroupAction::Leave)]);
}

#[test]
fn switchover_is_refused_while_a_member_joins() {
    let mut case = Case::steady();
    case.of(A).view.insert(C.to_string(), false);
    assert_eq!(case.request(OperatorRequest::Switchover(MemberSet::only(B))), Err(RequestDeclinedError::GroupChanging));
}

#[test]
fn paused_automation_waits_for_an_operator() {
    let mut case = Case::steady();
    case.input.paused = true;
    case.group(&[B, C], B);
    assert_eq!(case.settle(), []);
    case.request(OperatorRequest::Promote { candidates: None, loss: None }).unwrap();
    assert_eq!(case.settle(), [(B, GroupAction::Open)]);
}

#[test]
fn epoch_rises_above_all_that_agents_saw_after_a_store_restore() {
    let mut case = Case::steady();
    case.record.stamp = EpochStamp { incarnation: Incarnation(0), epoch: Epoch(2) };
    case.record.primary = Some(C);
    assert_eq!(case.query().actions(), []);
    case.settle();
    assert_eq!((case.record.stamp, case.record.primary), (EpochStamp { incarnation: STORE, epoch: Epoch(6) }, Some(A)));
}

#[test]
fn undeclared_server_in_the_group_is_reported() {
    let mut case = Case::steady();
    case.of(A).view.insert("other".to_owned(), true);
    assert_eq!(case.query().view.undeclared(), ["other".to_owned()].into());
}

const FIRST_RUN: Marker = Marker { run: 1, position: 1 };

fn data(id: u64, kind: OriginKind) -> Option<DataReport> {
    Some(DataReport { origin: Some(DataOrigin { id, kind }), has_tables: true, was_member: true, digest: None })
}

#[test]
fn member_that_had_more_at_a_restart_stays_out_after_its_numbers_are_reused() {
    let mut case = Case::steady();
    case.group(&[A, B], A);
    case.of(A).writable = true;
    let history = format!("{FIRST_RUN},{},g:1-200", Marker { run: 2, position: 11 });
    for id in [A, B] {
        case.of(id).transactions = history.parse().unwrap();
    }
    case.offline(C, &format!("{FIRST_RUN},g:1-49"));
    assert_eq!(case.settle(), []);
    assert_eq!(case.query().view.errant(C), Some(Errant { count: 40, gtids: None }));
    case.offline(C, &format!("{FIRST_RUN},g:1-9"));
    assert_eq!(case.settle(), [(C, GroupAction::Join)]);
}

#[test]
fn last_primary_with_a_replaced_or_restored_disk_blocks_until_it_is_attested() {
    for (uuid, transactions) in [("new", ""), ("member 0", "g:1-20"), ("restored", "g:1-20,restored:1-55")] {
        let mut case = Case::steady();
        case.of(A).executed = Some(49);
        case.settle();
        case.offline(A, transactions);
        case.of(A).uuid = uuid.to_owned();
        case.offline(B, "g:1-30");
        case.offline(C, "g:1-9");
        assert_eq!(case.settle(), []);
        let lost = vec![(A, vec![CandidateRejection::OtherTimeline { actual: 0, expected: 0 }])];
        assert_eq!(case.record.phase, FailoverPhase::Blocked(FailoverBlocker::NoCandidate(lost)));
        case.request(OperatorRequest::AttestDestroyed(MemberSet::only(A))).unwrap();
        assert_eq!(case.settle(), [(B, GroupAction::Bootstrap)]);
    }
}

#[test]
fn group_that_lacks_recorded_commits_is_not_opened() {
    let mut case = Case::steady();
    case.of(A).executed = Some(49);
    case.settle();
    case.silence(A);
    case.group(&[B, C], B);
    assert_eq!(case.settle(), []);
    case.age = REPORT_TIMEOUT;
    assert_eq!(case.settle(), []);
    assert!(matches!(case.record.phase, FailoverPhase::Blocked(FailoverBlocker::NoCandidate(_))));
}

#[test]
fn joiner_of_another_origin_is_cloned_only_if_it_has_no_tables() {
    let clone = GroupAction::Data(DataCommand::CloneFrom(A));
    for (id, has_tables, action) in [(7, true, Some(GroupAction::Join)), (0, false, Some(clone)), (8, true, None)] {
        let mut case = Case::steady();
        case.group(&[A, B], A);
        case.of(A).writable = true;
        case.of(A).data = data(7, OriginKind::Founded);
        case.of(B).data = data(7, OriginKind::Founded);
        case.offline(C, "");
        case.of(C).data =
            data(id, OriginKind::Founded).map(|data| DataReport { has_tables, was_member: false, ..data });
        assert_eq!(case.settle(), Vec::from_iter(action.map(|action| (C, action))));
    }
}

#[test]
fn first_group_starts_from_the_empty_member_with_transactions_and_the_others_clone_it() {
    let mut case = Case::steady();
    case.record.phase = FailoverPhase::Fencing;
    case.record.sample = None;
    let empty =
        |id| data(id, OriginKind::Founded).map(|data| DataReport { has_tables: false, was_member: false, ..data });
    for (id, transactions, origin) in [(A, "", 0), (B, "", 0), (C, "member 2:1-2", 7)] {
        case.offline(id, transactions);
        case.of(id).data = empty(origin);
    }
    assert_eq!(case.settle(), [(C, GroupAction::Bootstrap)]);
    case.group(&[C], C);
    case.of(C).data = data(7, OriginKind::Founded);
    let clone = GroupAction::Data(DataCommand::CloneFrom(C));
    assert_eq!(case.settle(), [(A, clone), (B, clone)]);
}

#[test]
fn member_that_was_loaded_from_a_dump_joins_unverified() {
    let mut case = Case::steady();
    case.group(&[A, B], A);
    case.of(A).writable = true;
    for id in [A, B] {
        case.of(id).data = data(7, OriginKind::Founded);
    }
    case.offline(C, "g:1-9");
    case.of(C).data = data(8, OriginKind::Adopted);
    assert_eq!(case.settle(), [(C, GroupAction::Join)]);
    assert_eq!(case.query().view.data_verdict(C), Some(DataVerdict::Unverified));
    assert!(!case.query().view.is_copy_of_primary(C));
}

#[test]
fn online_member_is_counted_until_a_comparison_shows_other_rows() {
    let mut case = Case::steady();
    let compared = |origin, value, position| {
        let digest = Some(DataDigest { value, position: Some(position) });
        Some(DataReport { origin, has_tables: true, was_member: true, digest })
    };
    let origin = DataOrigin { id: 7, kind: OriginKind::Adopted };
    let differs = DataOrigin { kind: OriginKind::Differs, ..origin };
    case.of(A).data = compared(Some(origin), 1, 9);
    case.of(B).data = compared(None, 1, 8);
    case.of(C).data = compared(None, 2, 8);
    let commands = [DataCommand::Compare, DataCommand::SetOrigin(origin), DataCommand::Compare].map(GroupAction::Data);
    assert_eq!(case.settle(), [A, B, C].into_iter().zip(commands).collect::<Vec<_>>());
    assert!(case.record.membership.acknowledged.contains(C));
    case.of(C).data = compared(None, 2, 9);
    assert_eq!(case.settle()[2], (C, GroupAction::Data(DataCommand::SetOrigin(differs))));
    case.of(C).data = compared(Some(differs), 2, 9);
    case.settle();
    assert!(!case.record.membership.acknowledged.contains(C));
    case.silence(C);
    case.settle();
    assert!(!case.record.membership.acknowledged.contains(C), "its agent's silence does not make it count again");
}

#[test]
fn promotion_states_no_loss_only_for_a_verified_member() {
    for (origin, has_unshared_rows, loss) in
        [(7, false, DataLoss::Nothing), (8, false, DataLoss::Unknown), (7, true, DataLoss::Unknown)]
    {
        let mut case = Case::steady();
        case.of(A).has_unshared_rows = has_unshared_rows;
        case.of(A).data = data(7, OriginKind::Adopted);
        case.silence(A);
        case.group(&[B, C], B);
        case.of(B).data = data(origin, OriginKind::Adopted);
        case.settle();
        assert_eq!(case.record.last_promotion.unwrap().loss, loss);
    }
}

#[test]
fn frozen_primary_is_left_read_only() {
    let mut case = Case::steady();
    case.of(A).writable = false;
    case.of(A).write_block = Some(WriteBlock::Frozen);
    assert_eq!(case.settle(), []);
    assert_eq!(case.record.stamp.epoch, Epoch(5));
}

#[test]
fn primary_with_a_full_disk_leaves_only_if_the_others_can_replace_it() {
    let mut case = Case::steady();
    case.of(A).write_block = Some(WriteBlock::DiskFull);
    for id in [A, B, C] {
        case.of(id).executed = Some(9);
    }
    assert_eq!(case.settle(), [], "the others commit nothing either");
    for id in [B, C] {
        case.of(id).executed = Some(10);
    }
    assert_eq!(case.settle(), [(A, GroupAction::Leave)]);
    case.silence(C);
    assert_eq!(case.settle(), []);
}

#[test]
fn standby_with_a_full_disk_keeps_only_its_vote_and_leaves_if_it_is_elected() {
    let mut case = Case::steady();
    let fill_disk_of_b = |case: &mut Case| {
        for id in [A, C] {
            case.of(id).executed = Some(9);
        }
        case.of(B).executed = Some(5);
        case.of(B).transactions = "g:1-5".parse().unwrap();
        case.of(B).write_block = Some(WriteBlock::DiskFull);
    };
    fill_disk_of_b(&mut case);
    assert_eq!(case.settle(), []);
    assert!(!case.record.membership.acknowledged.contains(B));

    case.group(&[A, B, C], B);
    case.of(B).transactions = "g:1-5".parse().unwrap();
    assert_eq!(case.settle(), [(B, GroupAction::Open)], "it may only be slow");
    fill_disk_of_b(&mut case);
    assert_eq!(case.settle(), [(B, GroupAction::Leave)]);
}

#[test]
fn copy_with_the_primarys_uuid_neither_joins_nor_is_taken_for_it() {
    let mut case = Case::steady();
    case.group(&[B, C], B);
    case.offline(A, "g:1-9");
    case.of(A).uuid = B.to_string();
    assert_eq!(case.settle(), [(B, GroupAction::Open)]);
    assert_eq!(case.query().view.duplicate(A), Some(B));
}

#[test]
fn unverified_member_stays_out_if_joining_would_clone_over_it() {
    for (origin, joins) in [(7, true), (8, false)] {
        let mut case = Case::steady();
        case.group(&[A, B], A);
        case.of(A).writable = true;
        // B reports neither.
        case.of(A).data = data(7, OriginKind::Adopted);
        case.of(A).purged = Some("g:1-8".parse().unwrap());
        case.offline(C, "g:1-5");
        case.of(C).data = data(origin, OriginKind::Adopted);
        assert_eq!(case.settle().contains(&(C, GroupAction::Join)), joins);
    }
}

#[test]
fn last_primary_rejoins_a_group_of_members_with_other_rows() {
    let mut case = Case::steady();
    case.group(&[B, C], B);
    for id in [B, C] {
        case.of(id).data = data(7, OriginKind::Differs);
    }
    case.offline(A, "g:1-9");
    case.of(A).data = data(7, OriginKind::Adopted);
    assert_eq!(case.settle(), [(A, GroupAction::Join)]);
}
