//! Database failover: every transition, every candidate rejection, and the conditions for a lease.

mod evictions;
mod notes;
mod old_copies;
mod operator;
mod restore;

use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseMembership, DatabaseRecord, Departures, Epoch, EpochStamp, FailoverBlocker,
    FailoverPhase, FenceProof, FencedBy, Health, Incarnation, Jurisdiction, LossBound, Lsn, MemberId, MemberSet,
    MilliRps, Millis, Mono, PrimarySample, PromotionDecision, SyncMode, WalPosition, Wall,
};
use tidegate_failover::core::{
    AgentStatus, BreakGlass, Evictions, FailoverAction, FailoverFacts, FailoverLimits, FailoverQuery, FailoverStage,
    FailoverStep, FailoverTrigger, LeaseClaim, LeaseDeniedError, LeaseTimes, MemberFacts, OperatorRequest,
    PostgresState, ProxyConfirmations, ReplicaStatus, RequestDeclinedError, StageTimer, TRANSITIONS, renew, step,
};

const A: MemberId = MemberId(0);
const B: MemberId = MemberId(1);
const C: MemberId = MemberId(2);
/// When the fence was recorded. Its wait is certainly over at `LATER`.
const BEGUN: Mono = Mono(100_000_000_000);
const LATER: Mono = Mono(110_000_000_000);

fn stamp(epoch: u64) -> EpochStamp {
    EpochStamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
fn set(members: &[MemberId]) -> MemberSet {
    members.iter().copied().collect()
}
fn only<T: Copy>(all: &[T]) -> T {
    assert_eq!(all.len(), 1);
    all[0]
}

/// A database of three members with asynchronous replication, whose primary A is down.
struct Case {
    record: DatabaseRecord,
    store: Incarnation,
    members: Vec<MemberFacts>,
    load: Option<MilliRps>,
    alive: Option<Wall>,
    proxies: ProxyConfirmations,
    break_glass: Option<BreakGlass>,
    paused: bool,
    draining_at: Option<Mono>,
    last_primary: Option<MemberId>,
    evictions: Evictions,
    since: Mono,
    now: Mono,
}

fn replica(lsn: u64) -> ReplicaStatus {
    let heartbeat = Some(Wall(50_000));
    ReplicaStatus {
        system_id: 7,
        timeline: 3,
        received: Some(Lsn(lsn)),
        replayed: Some(Lsn(lsn - 10)),
        heartbeat,
        may_be_old_copy: false,
    }
}

fn member(id: MemberId, lsn: u64) -> MemberFacts {
    let postgres = PostgresState::Standby(replica(lsn));
    MemberFacts {
        id,
        jurisdiction: Jurisdiction::new("DE").unwrap(),
        permitted: true,
        promotable: true,
        health: Health::Healthy,
        capacity: Some(MilliRps(500)),
        silent: Millis(0),
        destroyed: false,
        stopped: None,
        status: Some(AgentStatus {
            sent_at: LATER,
            received_at: LATER,
            seen: stamp(5),
            promised: false,
            leased: false,
            postgres,
        }),
    }
}

impl Case {
    fn new(phase: FailoverPhase) -> Self {
        let all = set(&[A, B, C]);
        let position = WalPosition { timeline: 3, lsn: Lsn(1000) };
        let record = DatabaseRecord {
            stamp: stamp(5),
            phase,
            primary: Some(A),
            tried: MemberSet::NONE,
            membership: DatabaseMembership { members: all, acknowledged: all, ..DatabaseMembership::default() },
            sample: Some(PrimarySample { position, system_id: 7, taken_at: Wall(51_000) }),
            sync: SyncMode::default(),
            fenced_by: FencedBy::Lease,
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        };
        let dead = MemberFacts { health: Health::Down, status: None, ..member(A, 1000) };
        Self {
            record,
            store: Incarnation(1),
            members: vec![dead, member(B, 1000), member(C, 900)],
            load: Some(MilliRps(400)),
            alive: None,
            proxies: ProxyConfirmations::default(),
            break_glass: None,
            paused: false,
            draining_at: None,
            last_primary: None,
            evictions: Evictions::default(),
            since: BEGUN,
            now: LATER,
        }
    }
    fn fencing() -> Self {
        Self::new(FailoverPhase::Fencing)
    }
    fn sync() -> Self {
        let mut case = Self::fencing();
        case.record.sync = SyncMode { quorum: 1, standbys: set(&[B, C]) };
        case
    }
    fn facts(&mut self, id: MemberId) -> &mut MemberFacts {
        self.members.iter_mut().find(|m| m.id == id).unwrap()
    }
    fn status(&mut self, id: MemberId) -> &mut AgentStatus {
        self.facts(id).status.as_mut().unwrap()
    }
    fn edit_replica(&mut self, id: MemberId, change: impl FnOnce(&mut ReplicaStatus)) {
        let PostgresState::Standby(replica) = &mut self.status(id).postgres else { panic!("a standby") };
        change(replica);
    }
    fn step(&self) -> FailoverStep {
        self.with_query(|q| q.step())
    }
    fn grant(&self, request: OperatorRequest) -> Result<DatabaseRecord, RequestDeclinedError> {
        self.with_query(|q| q.grant(request)).map(|step| step.record.unwrap())
    }
    fn choice(&self) -> PromotionDecision {
        self.step().record.unwrap().last_promotion.unwrap()
    }
    fn with_query<T>(&self, run: impl FnOnce(FailoverQuery) -> T) -> T {
        let facts = FailoverFacts {
            store: self.store,
            members: &self.members,
            load: self.load,
            alive: self.alive,
            proxies: self.proxies,
            break_glass: self.break_glass,
            paused: self.paused,
            draining_at: self.draining_at,
            last_primary: self.last_primary,
            evictions: self.evictions,
        };
        let timer = StageTimer::begin(&self.record, self.store, self.since);
        run(FailoverQuery::new(&self.record, timer, &facts, &LeaseTimes::DEFAULT, &FailoverLimits::DEFAULT, self.now))
    }
    fn phase(&self) -> FailoverPhase {
        self.step().record.expect("a step").phase
    }
    /// The rejections of `id` when no other member is eligible.
    fn rejections(&mut self, id: MemberId) -> Vec<CandidateRejection> {
        for other in self.members.iter_mut().filter(|m| m.id != id) {
            other.permitted = false;
        }
        let FailoverPhase::Blocked(FailoverBlocker::NoCandidate(all)) = self.phase() else {
            panic!("{:?}", self.step())
        };
        all.into_iter().find(|(m, _)| *m == id).unwrap().1
    }
}

#[test]
fn docs_contain_the_transition_table_and_diagram() {
    let page = include_str!("../../../../docs/concepts/database-failover.md");
    let after_a_restore =
        |trigger: FailoverTrigger| matches!(trigger, FailoverTrigger::MembersUnreachable | FailoverTrigger::Restored);
    let mut diagram = String::from("```mermaid\nstateDiagram-v2\n    [*] --> STEADY\n");
    let mut rows = String::from("| from | event | to | |\n|---|---|---|---|\n");
    for r in TRANSITIONS {
        let (from, to) = (r.from.as_str(), r.to.as_str());
        rows += &format!("| {from} | {:?} | {to} | {} |\n", r.trigger, r.message);
        if !after_a_restore(r.trigger) {
            diagram += &format!("    {from} --> {to}: {:?}\n", r.trigger);
        }
    }
    diagram += "```\n";
    assert!(page.contains(&diagram), "the diagram should now be:\n{diagram}");
    assert!(page.contains(&rows), "the table should now be:\n{rows}");
}

#[test]
fn each_stage_and_trigger_has_one_transition() {
    for (i, r) in TRANSITIONS.iter().enumerate() {
        assert!(TRANSITIONS[..i].iter().all(|other| (other.from, other.trigger) != (r.from, r.trigger)), "{r:?}");
    }
}

#[test]
fn a_lost_primary_is_fenced_before_anything_else() {
    for phase in [FailoverPhase::Steady, FailoverPhase::Routing, FailoverPhase::Rebuilding] {
        let step = Case::new(phase).step();
        let record = step.record.unwrap();
        assert_eq!((record.phase, record.stamp, record.primary), (FailoverPhase::Fencing, stamp(6), Some(A)));
        assert!(step.effects.iter().all(|e| e.stamp == stamp(6)));
        assert_eq!(step.effects[0].action, FailoverAction::Seal(set(&[A, B, C])));
    }
}

#[test]
fn primary_without_a_successor_is_not_fenced() {
    let mut case = Case::new(FailoverPhase::Steady);
    case.facts(B).permitted = false;
    case.facts(C).health = Health::Unknown;
    let step = case.step();
    assert_eq!(step.record, None);
    assert!(matches!(step.held, Some(FailoverBlocker::NoCandidate(all)) if all.len() == 2));
}

#[test]
fn primary_of_unknown_health_is_not_fenced() {
    let mut case = Case::new(FailoverPhase::Steady);
    case.facts(A).health = Health::Unknown;
    assert_eq!(case.step().record, None);
}

#[test]
fn most_advanced_standby_is_promoted_after_the_wait() {
    let case = Case::fencing();
    let step = case.step();
    assert_eq!(step.record.unwrap().phase, FailoverPhase::Promoting(B));
    assert_eq!(only(&step.effects.iter().map(|e| e.action).collect::<Vec<_>>()), FailoverAction::Promote(B));

    let wait = LeaseTimes::DEFAULT.wait();
    let mut early = Case::fencing();
    early.now = BEGUN + Millis(wait.0 - 1);
    for id in [B, C] {
        early.status(id).sent_at = early.now;
    }
    let step = early.step();
    assert_eq!((step.record, step.wake), (None, Some(BEGUN + wait)));
}

#[test]
fn degraded_candidate_wins_if_ahead_or_the_only_one() {
    let mut case = Case::fencing();
    case.facts(B).health = Health::Degraded;
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));
    case.edit_replica(C, |r| *r = replica(1000));
    assert_eq!(case.phase(), FailoverPhase::Promoting(C));
    case.facts(C).health = Health::Down;
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));
}

#[test]
fn wait_for_a_better_candidate_is_bounded() {
    let mut case = Case::fencing();
    case.facts(B).status = None;
    case.now = BEGUN + LeaseTimes::DEFAULT.wait();
    case.status(C).sent_at = case.now;
    assert_eq!(case.step().record, None, "B may be ahead");
    case.now = LATER;
    assert_eq!(case.phase(), FailoverPhase::Promoting(C));
}

#[test]
fn timer_from_another_epoch_stage_or_store_is_ignored() {
    let case = Case::fencing();
    let facts = |store| FailoverFacts {
        store,
        members: &case.members,
        load: case.load,
        alive: None,
        proxies: case.proxies,
        break_glass: None,
        paused: false,
        draining_at: None,
        last_primary: None,
        evictions: Evictions::default(),
    };
    let old = DatabaseRecord { stamp: stamp(4), ..case.record.clone() };
    let steady = DatabaseRecord { phase: FailoverPhase::Steady, ..case.record.clone() };
    let foreign = StageTimer::begin(&case.record, Incarnation(0), BEGUN);
    for timer in [StageTimer::begin(&old, case.store, BEGUN), StageTimer::begin(&steady, case.store, BEGUN), foreign] {
        let found =
            step(&case.record, timer, &facts(case.store), &LeaseTimes::DEFAULT, &FailoverLimits::DEFAULT, LATER);
        assert_eq!((found.record, found.wake), (None, Some(LATER + LeaseTimes::DEFAULT.wait())));
    }
}

#[test]
fn a_confirmed_stop_needs_no_wait() {
    let mut case = Case::fencing();
    let confirmed_at = BEGUN + Millis(100);
    let stopped = AgentStatus {
        sent_at: BEGUN,
        received_at: confirmed_at,
        postgres: PostgresState::Stopped,
        ..member(A, 1000).status.unwrap()
    };
    case.now = BEGUN + Millis(300);
    case.facts(A).status = Some(stopped);
    for id in [B, C] {
        case.status(id).sent_at = BEGUN + Millis(200);
    }
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));

    let not_proven = |change: &dyn Fn(&mut Case)| {
        let mut case = Case { members: case.members.clone(), record: case.record.clone(), ..Case::fencing() };
        case.now = BEGUN + Millis(300);
        change(&mut case);
        assert_eq!(case.step().record, None);
    };
    not_proven(&|case| case.status(A).seen = stamp(4));
    not_proven(&|case| case.status(A).leased = true);
    not_proven(&|case| case.status(A).postgres = PostgresState::Primary);
    not_proven(&|case| case.record.tried = set(&[MemberId(9)]));
    // The positions were read before the stop was confirmed, or at the same moment.
    not_proven(&|case| [B, C].iter().for_each(|id| case.status(*id).sent_at = confirmed_at));
}

#[test]
fn without_a_gate_only_the_proxies_prove_the_fence() {
    let mut case = Case::fencing();
    case.record.fenced_by = FencedBy::Routes;
    case.proxies = ProxyConfirmations { all: 3, stamp: stamp(5), cut: 2, cut_at: BEGUN, switched: 0 };
    assert_eq!(case.phase(), FailoverPhase::Blocked(FailoverBlocker::ProxiesUnconfirmed(1)));
    case.proxies.cut = 3;
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));
    case.proxies.stamp = stamp(4);
    assert_eq!(case.phase(), FailoverPhase::Blocked(FailoverBlocker::ProxiesUnconfirmed(3)), "a cut of an older epoch");
    case.proxies = ProxyConfirmations::default();
    assert_eq!(
        case.phase(),
        FailoverPhase::Blocked(FailoverBlocker::ProxiesUnconfirmed(1)),
        "without proxies, the cut cannot be confirmed"
    );
}

#[test]
fn every_candidate_rejection_is_reported() {
    let check = |change: &dyn Fn(&mut Case), expected: CandidateRejection| {
        let mut case = Case::fencing();
        change(&mut case);
        assert_eq!(only(&case.rejections(B)), expected);
        assert!(!expected.to_string().is_empty() && !expected.remedy().is_empty());
    };
    let de = Jurisdiction::new("DE").unwrap();
    check(&|c| c.facts(B).permitted = false, CandidateRejection::Forbidden(de));
    check(&|c| c.facts(B).health = Health::Down, CandidateRejection::Unhealthy(Health::Down));
    check(&|c| c.facts(B).health = Health::Unknown, CandidateRejection::Unhealthy(Health::Unknown));
    check(&|c| c.record.membership.acknowledged = set(&[A, C]), CandidateRejection::Unacknowledged);
    check(&|c| c.facts(B).status = None, CandidateRejection::Unresponsive);
    check(&|c| c.status(B).seen = stamp(4), CandidateRejection::Unresponsive);
    check(&|c| c.status(B).sent_at = BEGUN, CandidateRejection::Unresponsive);
    check(&|c| c.status(B).promised = true, CandidateRejection::Promised);
    check(&|c| c.status(B).postgres = PostgresState::Stopped, CandidateRejection::NoPosition);
    check(&|c| c.edit_replica(B, |r| (r.received, r.replayed) = (None, None)), CandidateRejection::NoPosition);
    check(&|c| c.edit_replica(B, |r| r.system_id = 8), CandidateRejection::OtherSystem { actual: 8, expected: 7 });
    check(&|c| c.edit_replica(B, |r| r.timeline = 2), CandidateRejection::OtherTimeline { actual: 2, expected: 3 });
    check(&|c| c.edit_replica(B, |r| r.timeline = 4), CandidateRejection::OtherTimeline { actual: 4, expected: 3 });
    check(&|c| c.record.sample = None, CandidateRejection::NothingRecorded);
    check(&|c| c.facts(B).capacity = None, CandidateRejection::CapacityUnknown);
    check(&|c| c.load = None, CandidateRejection::CapacityUnknown);
    check(
        &|c| c.load = Some(MilliRps(501)),
        CandidateRejection::TooSmall { capacity: MilliRps(500), needs: MilliRps(501) },
    );
}

#[test]
fn lag_is_the_age_of_the_heartbeat_at_the_last_sign_of_life() {
    // `lagMax` is 10 s, and the primary may have served for a lease of 4 s after its last sign of life.
    let limit = Millis(6_000);
    let lag = |lsn: u64, heartbeat: Option<i64>, alive: Option<i64>| {
        let mut case = Case::fencing();
        case.edit_replica(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(lsn)), None, heartbeat.map(Wall)));
        case.alive = alive.map(Wall);
        if case.phase() == FailoverPhase::Promoting(B) { None } else { Some(only(&case.rejections(B))) }
    };
    let mut case = Case::fencing();
    case.facts(C).permitted = false;
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));

    // It has all recorded WAL, so nothing is missing however idle the primary was.
    assert_eq!(lag(1000, None, None), None);
    assert_eq!(lag(1000, Some(0), Some(57_000)), None);
    let lost = |lag, bytes| Some(CandidateRejection::Lagging { lag: Millis(lag), limit, bytes });
    assert_eq!(lag(1000, Some(0), Some(57_001)), lost(6_001, 0));
    assert_eq!(lag(950, Some(40_999), None), lost(10_001, 50));
    assert_eq!(lag(950, Some(44_999), None), lost(6_001, 50));
    assert_eq!(lag(950, None, None), Some(CandidateRejection::LagUnknown));
    let recorded = CandidateRejection::RecordTooOld { age: Millis(10_001), limit: FailoverLimits::DEFAULT.record_age };
    assert_eq!(lag(1000, Some(61_000), Some(61_001)), Some(recorded));
}

#[test]
fn restarted_standby_counts_its_replayed_wal() {
    let mut case = Case::fencing();
    case.edit_replica(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(512)), Some(Lsn(1000)), None));
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));
}

#[test]
fn synchronous_failover_needs_a_read_quorum() {
    let mut case = Case::sync();
    case.facts(B).health = Health::Unknown;
    let behind = CandidateRejection::Behind { of: B, bytes: 100 };
    assert_eq!(only(&case.rejections(C)), behind, "B may have acknowledged writes");

    let mut case = Case::sync();
    case.facts(B).status = None;
    let few = FailoverBlocker::TooFewPositions { read: 1, needed: 2, silent: set(&[B]) };
    assert_eq!(case.phase(), FailoverPhase::Blocked(few));
    // With a quorum of two out of two, reading one is enough.
    case.record.sync.quorum = 2;
    assert_eq!(case.phase(), FailoverPhase::Promoting(C));
}

#[test]
fn older_timeline_is_behind_regardless_of_lsn() {
    let mut case = Case::sync();
    case.record.tried = set(&[B]);
    case.facts(B).health = Health::Down;
    case.edit_replica(B, |r| (r.timeline, r.received, r.replayed) = (4, Some(Lsn(5)), None));
    assert_eq!(only(&case.rejections(C)), CandidateRejection::Behind { of: B, bytes: 0 });
}

#[test]
fn a_candidate_that_never_served_may_have_begun_a_timeline() {
    let mut case = Case::fencing();
    case.record.tried = set(&[B]);
    case.edit_replica(B, |r| r.timeline = 4);
    assert_eq!(case.phase(), FailoverPhase::Promoting(B));
}

#[test]
fn a_loss_is_accepted_for_one_epoch_and_within_its_bound() {
    let mut case = Case::fencing();
    case.facts(C).permitted = false;
    case.edit_replica(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(10)), None, Some(Wall(21_000))));
    let break_glass = |epoch, bound| Some(BreakGlass { stamp: stamp(epoch), bound });
    assert!(matches!(case.phase(), FailoverPhase::Blocked(_)));
    case.break_glass = break_glass(5, LossBound::UpTo(Millis(29_999)));
    assert!(matches!(case.phase(), FailoverPhase::Blocked(_)));
    case.break_glass = break_glass(4, LossBound::Unbounded);
    assert!(matches!(case.phase(), FailoverPhase::Blocked(_)), "it was given for another epoch");
    case.break_glass = break_glass(5, LossBound::UpTo(Millis(30_000)));
    let record = case.step().record.unwrap();
    assert_eq!(
        (record.phase, record.accepted_loss),
        (FailoverPhase::Promoting(B), Some(LossBound::UpTo(Millis(30_000))))
    );

    let mut case = Case::sync();
    case.facts(B).status = None;
    case.break_glass = break_glass(5, LossBound::Unbounded);
    assert_eq!(case.phase(), FailoverPhase::Promoting(C));
}

#[test]
fn break_glass_cannot_bypass_residency_or_fencing() {
    let unbounded = Some(BreakGlass { stamp: stamp(5), bound: LossBound::Unbounded });
    let mut case = Case { break_glass: unbounded, ..Case::fencing() };
    case.facts(B).permitted = false;
    assert_eq!(only(&case.rejections(B)), CandidateRejection::Forbidden(Jurisdiction::new("DE").unwrap()));
    let mut case = Case { break_glass: unbounded, ..Case::fencing() };
    case.status(B).sent_at = BEGUN;
    assert_eq!(only(&case.rejections(B)), CandidateRejection::Unresponsive);
    let mut case = Case { break_glass: unbounded, ..Case::fencing() };
    case.record.fenced_by = FencedBy::Routes;
    assert_eq!(case.phase(), FailoverPhase::Blocked(FailoverBlocker::ProxiesUnconfirmed(1)));
}

#[test]
fn blocked_failover_reports_smallest_remedy_and_resumes_automatically() {
    let mut case = Case::fencing();
    (case.facts(B).permitted, case.facts(B).capacity, case.facts(C).health) = (false, None, Health::Down);
    case.facts(A).capacity = None;
    let FailoverPhase::Blocked(blocker) = case.phase() else { panic!("blocked") };
    assert_eq!(blocker.remedies(), ["member 2: its agent answers"]);
    case.record.phase = FailoverPhase::Blocked(blocker);
    assert_eq!(case.step().record, None, "an unchanged blocker is not written again");
    case.facts(C).capacity = None;
    assert!(matches!(case.phase(), FailoverPhase::Blocked(_)), "a changed blocker is written");
    (case.facts(C).capacity, case.facts(C).health) = (Some(MilliRps(400)), Health::Healthy);
    assert_eq!(case.phase(), FailoverPhase::Promoting(C));
}

#[test]
fn candidate_that_fails_to_promote_is_fenced() {
    let mut case = Case::new(FailoverPhase::Promoting(B));
    assert_eq!(case.step().record, None);
    case.facts(B).health = Health::Down;
    let record = case.step().record.unwrap();
    assert_eq!((record.phase, record.stamp, record.tried), (FailoverPhase::Fencing, stamp(6), set(&[B])));
    case.facts(B).health = Health::Healthy;
    case.now = BEGUN + FailoverLimits::DEFAULT.promotion;
    assert_eq!(case.phase(), FailoverPhase::Fencing);
}

#[test]
fn routes_and_members_follow_the_new_primary() {
    let mut case = Case::new(FailoverPhase::Routing);
    case.record.primary = Some(B);
    case.record.membership.acknowledged = set(&[B]);
    case.proxies = ProxyConfirmations { all: 2, stamp: stamp(5), switched: 1, ..ProxyConfirmations::default() };
    assert_eq!(only(&case.step().effects).action, FailoverAction::Route(B));
    assert_eq!(case.step().record, None);
    case.proxies.switched = 2;
    let step = case.step();
    case.record = step.record.unwrap();
    assert_eq!(
        (&case.record.phase, only(&step.effects).action),
        (&FailoverPhase::Rebuilding, FailoverAction::Rebuild(set(&[A, C])))
    );
    assert_eq!(case.step().record, None);
    case.record.membership.acknowledged = set(&[B, C]);
    assert_eq!(case.step().record, None, "A responds but is not replicating yet");
    case.facts(A).silent = FailoverLimits::DEFAULT.silence;
    case.record = case.step().record.unwrap();
    assert_eq!(case.phase(), FailoverPhase::Steady, "a dead member is not waited for");
}

#[test]
fn silent_member_is_marked_leaving_and_rebuilt_on_return() {
    let mut case = Case::new(FailoverPhase::Steady);
    case.facts(A).health = Health::Healthy;
    assert_eq!(case.step().record, None);
    case.facts(C).silent = FailoverLimits::DEFAULT.silence;
    let membership = case.step().record.unwrap().membership;
    assert_eq!(
        (membership.leaving, membership.acknowledged),
        (set(&[C]), set(&[A, B, C])),
        "only the primary removes it"
    );
    // The primary has removed it.
    case.record.membership = DatabaseMembership { acknowledged: set(&[A, B]), ..membership };
    assert_eq!(case.step().record, None, "it stays marked as leaving");
    (case.facts(C).silent, case.facts(C).status) = (Millis(0), None);
    assert_eq!(case.step().record, None, "also for a coordinator that has just started");
    *case.facts(C) = member(C, 900);
    case.record = case.step().record.unwrap();
    assert_eq!(case.record.membership.leaving, MemberSet::NONE);
    assert_eq!(case.phase(), FailoverPhase::Rebuilding);
}

fn wal_sample(system_id: u64, lsn: u64, taken_at_ms: i64) -> PrimarySample {
    PrimarySample { position: WalPosition { timeline: 3, lsn: Lsn(lsn) }, system_id, taken_at: Wall(taken_at_ms) }
}

fn claim(member: MemberId, epoch: u64, acknowledged: &[MemberId]) -> LeaseClaim {
    LeaseClaim {
        stamp: stamp(epoch),
        member,
        acknowledged: set(acknowledged),
        sync: SyncMode::default(),
        sample: None,
        departures: Departures::default(),
    }
}

#[test]
fn lease_is_renewed_only_for_the_primary_of_the_current_epoch() {
    let steady = Case::new(FailoverPhase::Steady).record;
    let all = [A, B, C];
    let store = Incarnation(1);
    assert!(renew(&steady, store, &claim(A, 5, &all)).is_ok());
    assert_eq!(renew(&steady, store, &claim(B, 5, &all)), Err(LeaseDeniedError::NotPrimary));
    assert_eq!(renew(&steady, store, &claim(A, 4, &all)), Err(LeaseDeniedError::Superseded(stamp(5))));
    assert_eq!(renew(&steady, store, &claim(B, 6, &all)), Err(LeaseDeniedError::StoreRolledBack(stamp(5))));
    assert_eq!(renew(&steady, Incarnation(2), &claim(A, 5, &all)), Err(LeaseDeniedError::Restored));
    let blocked = FailoverPhase::Blocked(FailoverBlocker::ProxiesUnconfirmed(1));
    for phase in [FailoverPhase::Fencing, FailoverPhase::Promoting(B), blocked] {
        assert_eq!(renew(&Case::new(phase).record, store, &claim(A, 5, &all)), Err(LeaseDeniedError::NotPrimary));
    }
}

#[test]
fn an_old_copy_or_another_database_gets_no_lease() {
    let with = |system_id, lsn| {
        let sample = Some(wal_sample(system_id, lsn, 60_000));
        renew(
            &Case::new(FailoverPhase::Steady).record,
            Incarnation(1),
            &LeaseClaim { sample, ..claim(A, 5, &[A, B, C]) },
        )
        .err()
    };
    assert_eq!(
        [with(7, 1000), with(7, 999), with(8, 1000)],
        [None, Some(LeaseDeniedError::WalRegressed), Some(LeaseDeniedError::OtherSystem)]
    );
}

#[test]
fn first_lease_makes_the_candidate_primary() {
    let mut record = Case::new(FailoverPhase::Promoting(B)).record;
    record.tried = set(&[C]);
    let next = renew(&record, Incarnation(1), &claim(B, 5, &[B])).unwrap();
    assert_eq!((next.phase, next.primary, next.tried), (FailoverPhase::Routing, Some(B), MemberSet::NONE));
    assert_eq!(next.membership.acknowledged, set(&[B]), "no standby replicates from it yet");
    let row = TRANSITIONS.iter().find(|r| r.trigger == FailoverTrigger::Leased).unwrap();
    assert_eq!((row.from, row.to), (FailoverStage::Promoting, FailoverStage::Routing));
}

#[test]
fn overtaken_claim_is_denied() {
    let record = Case::new(FailoverPhase::Steady).record;
    let sample = Some(wal_sample(7, 900, 50_000));
    assert_eq!(
        renew(&record, Incarnation(1), &LeaseClaim { sample, ..claim(A, 5, &[A, B, C]) }),
        Err(LeaseDeniedError::Overtaken)
    );
}

#[test]
fn candidate_with_another_system_id_gets_no_lease() {
    let record = Case::new(FailoverPhase::Promoting(B)).record;
    let sample = record.sample.map(|sample| PrimarySample { system_id: 8, ..sample });
    assert_eq!(
        renew(&record, Incarnation(1), &LeaseClaim { sample, ..claim(B, 5, &[B]) }),
        Err(LeaseDeniedError::OtherSystem)
    );
}

#[test]
fn old_primary_with_intact_wal_is_promoted_without_loss() {
    for mut case in [Case::fencing(), Case::sync()] {
        (case.alive, case.facts(C).status) = (Some(Wall(99_000)), None);
        *case.facts(A) = member(A, 990);
        assert!(matches!(case.phase(), FailoverPhase::Blocked(_)), "it returned with less WAL than it recorded");
        *case.facts(A) = member(A, 1100);
        assert_eq!((case.choice().to, case.choice().loss), (A, DataLoss::Nothing));
    }
}

#[test]
fn rechosen_candidate_keeps_its_earlier_loss_bound() {
    let mut case = Case::fencing();
    *case.facts(B) = member(B, 950);
    let first = case.choice();
    (case.record.last_promotion, case.record.tried) = (Some(first.clone()), set(&[B]));
    case.edit_replica(B, |r| r.timeline = 4);
    assert_eq!(case.choice().loss, first.loss);
    case.edit_replica(B, |r| r.timeline = 5);
    assert_eq!(
        case.rejections(B),
        [CandidateRejection::OtherTimeline { actual: 5, expected: 3 }],
        "no epoch has started that timeline"
    );
    case.facts(C).permitted = true;
    case.edit_replica(C, |r| r.timeline = 4);
    assert_eq!(
        case.rejections(C),
        [CandidateRejection::OtherTimeline { actual: 4, expected: 3 }],
        "it was never instructed to promote"
    );
}

#[test]
fn lag_is_unknown_after_the_clock_was_set_back() {
    let mut case = Case::fencing();
    case.edit_replica(C, |r| r.heartbeat = Some(Wall(300_000)));
    assert_eq!(case.rejections(C), [CandidateRejection::LagUnknown]);
}

#[test]
fn claim_may_drop_only_leaving_members() {
    let mut record = Case::new(FailoverPhase::Steady).record;
    let store = Incarnation(1);
    record.sync = SyncMode { quorum: 1, standbys: set(&[B, C]) };
    let unknown_member = MemberId(9);
    let stale = LeaseClaim {
        sync: SyncMode { quorum: 1, standbys: set(&[B, unknown_member]) },
        ..claim(A, 5, &[A, B, unknown_member])
    };
    let next = renew(&record, store, &stale).unwrap();
    assert_eq!(
        (next.membership, next.sync),
        (record.membership, record.sync),
        "a claim based on an old membership is corrected"
    );
    record.membership.leaving = set(&[C]);
    let next = renew(&record, store, &claim(A, 5, &[A, B])).unwrap();
    assert_eq!((next.membership.acknowledged, next.membership.leaving), (set(&[A, B]), set(&[C])));
    let waits = SyncMode { quorum: 1, standbys: set(&[C]) };
    let inconsistent = LeaseClaim { sync: waits, ..claim(A, 5, &[A, B]) };
    assert_eq!(renew(&record, store, &inconsistent), Err(LeaseDeniedError::Miscounted(set(&[C]))));
}

#[test]
fn waits_outlast_the_lease_under_clock_drift() {
    for (lease, watchdog, drift_ppm) in [(4000, 500, 1000), (1, 0, 0), (10_000, 1, 200_000)] {
        let times = LeaseTimes { lease: Millis(lease), watchdog: Millis(watchdog), drift_ppm };
        let slowest = |wait: Millis| wait.0 * (1_000_000 - drift_ppm);
        assert!(slowest(times.wait()) >= lease * (1_000_000 + drift_ppm) + watchdog * 1_000_000);
        assert!(slowest(times.promise()) >= lease * (1_000_000 + drift_ppm));
    }
    assert_eq!((LeaseTimes::DEFAULT.wait(), LeaseTimes::DEFAULT.promise()), (Millis(4509), Millis(4009)));
}

#[test]
fn promotion_records_fence_proof_and_possible_loss() {
    let choice = Case::sync().choice();
    assert_eq!(
        (choice.from, choice.to, choice.proof, choice.loss),
        (Some(A), B, FenceProof::LeaseWaitedOut, DataLoss::Nothing)
    );
    assert_eq!(choice.passed_over[1], (C, vec![CandidateRejection::Behind { of: B, bytes: 100 }]));

    let mut case = Case::new(FailoverPhase::Steady);
    let sample = Some(wal_sample(7, 1500, 51_500));
    let renewed = renew(&case.record, case.store, &LeaseClaim { sample, ..claim(A, 5, &[A, B, C]) }).unwrap();
    case.record = DatabaseRecord { phase: FailoverPhase::Fencing, ..renewed };
    // B is missing 500 recorded bytes, and a 4 s lease at 1,000 bytes per second may have followed.
    assert_eq!(case.choice().loss, DataLoss::Bounded { safe_until: Wall(50_000), span: Millis(5500), bytes: 4500 });
}

#[test]
fn a_candidate_that_stopped_on_its_new_timeline_is_not_waited_for() {
    let mut case = Case::new(FailoverPhase::Promoting(B));
    assert_eq!(case.step().record, None);
    case.edit_replica(B, |r| r.timeline = 5);
    assert_eq!(case.phase(), FailoverPhase::Fencing);
}

#[test]
fn a_primary_that_serves_by_promises_is_not_fenced_for_standbys_that_lag() {
    let mut case = Case::new(FailoverPhase::Steady);
    [B, C].into_iter().for_each(|id| case.status(id).promised = true);
    assert_eq!(case.phase(), FailoverPhase::Fencing, "they could succeed it");
    [B, C]
        .into_iter()
        .for_each(|id| case.edit_replica(id, |r| *r = ReplicaStatus { heartbeat: Some(Wall(0)), ..replica(100) }));
    assert!(case.step().held.is_some() && case.step().record.is_none());
    case.status(C).promised = false;
    assert_eq!(case.phase(), FailoverPhase::Fencing, "it is no longer serving");
}
