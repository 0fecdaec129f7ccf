//! Database failover: every transition, every candidate rejection, and the conditions for a lease.

use tidegate_domain::{
    Choice, Epoch, FencedBy, Health, Incarnation, Jurisdiction, Loss, LossBound, Lsn, MemberId, Members, MilliRps,
    Millis, Mono, Obstacle, Phase, Position, Proof, Record, Refusal, Roster, Sample, Stamp, SyncMode, Wall,
};
use tidegate_failover::core::{
    Act, Answer, BreakGlass, Claim, Cue, Declined, Denied, Facts, Limits, MemberFacts, Proxies, Question, Replica,
    Runs, Stage, Step, TABLE, Times, Watch, Wish, renew, step,
};

const A: MemberId = MemberId(0);
const B: MemberId = MemberId(1);
const C: MemberId = MemberId(2);
/// When the fence was recorded. Its wait is certainly over at `LATER`.
const BEGUN: Mono = Mono(100_000_000_000);
const LATER: Mono = Mono(110_000_000_000);

fn stamp(epoch: u64) -> Stamp {
    Stamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
fn set(members: &[MemberId]) -> Members {
    members.iter().copied().collect()
}
fn only<T: Copy>(all: &[T]) -> T {
    assert_eq!(all.len(), 1);
    all[0]
}

/// A database of three members with asynchronous replication, whose primary A is down.
struct Case {
    record: Record,
    store: Incarnation,
    members: Vec<MemberFacts>,
    load: Option<MilliRps>,
    alive: Option<Wall>,
    proxies: Proxies,
    glass: Option<BreakGlass>,
    paused: bool,
    since: Mono,
    now: Mono,
}

fn replica(lsn: u64) -> Replica {
    let heartbeat = Some(Wall(50_000));
    Replica { system: 7, timeline: 3, received: Some(Lsn(lsn)), replayed: Some(Lsn(lsn - 10)), heartbeat }
}

fn member(id: MemberId, lsn: u64) -> MemberFacts {
    let runs = Runs::Standby(replica(lsn));
    MemberFacts {
        id,
        place: Jurisdiction::new("DE").unwrap(),
        permitted: true,
        health: Health::Healthy,
        capacity: Some(MilliRps(500)),
        silent: Millis(0),
        destroyed: false,
        stopped: None,
        answer: Some(Answer { asked: LATER, heard: LATER, seen: stamp(5), promised: false, leased: false, runs }),
    }
}

impl Case {
    fn new(phase: Phase) -> Self {
        let all = set(&[A, B, C]);
        let position = Position { timeline: 3, lsn: Lsn(1000) };
        let record = Record {
            stamp: stamp(5),
            phase,
            primary: Some(A),
            tried: Members::NONE,
            roster: Roster { members: all, acknowledged: all, leaving: Members::NONE },
            sample: Some(Sample { position, system: 7, taken: Wall(51_000) }),
            sync: SyncMode::default(),
            fenced_by: FencedBy::Lease,
            glass: None,
            heir: None,
            choice: None,
            peak_rate: 0,
        };
        let dead = MemberFacts { health: Health::Down, answer: None, ..member(A, 1000) };
        Self {
            record,
            store: Incarnation(1),
            members: vec![dead, member(B, 1000), member(C, 900)],
            load: Some(MilliRps(400)),
            alive: None,
            proxies: Proxies::default(),
            glass: None,
            paused: false,
            since: BEGUN,
            now: LATER,
        }
    }
    fn fencing() -> Self {
        Self::new(Phase::Fencing)
    }
    fn sync() -> Self {
        let mut case = Self::fencing();
        case.record.sync = SyncMode { quorum: 1, of: set(&[B, C]) };
        case
    }
    fn of(&mut self, id: MemberId) -> &mut MemberFacts {
        self.members.iter_mut().find(|m| m.id == id).unwrap()
    }
    fn answer(&mut self, id: MemberId) -> &mut Answer {
        self.of(id).answer.as_mut().unwrap()
    }
    fn says(&mut self, id: MemberId, change: impl FnOnce(&mut Replica)) {
        let Runs::Standby(replica) = &mut self.answer(id).runs else { panic!("a standby") };
        change(replica);
    }
    fn step(&self) -> Step {
        self.ask(|q| q.step())
    }
    fn grant(&self, wish: Wish) -> Result<Record, Declined> {
        self.ask(|q| q.grant(wish)).map(|step| step.record.unwrap())
    }
    fn choice(&self) -> Choice {
        self.step().record.unwrap().choice.unwrap()
    }
    fn ask<T>(&self, ask: impl FnOnce(Question) -> T) -> T {
        let facts = Facts {
            store: self.store,
            members: &self.members,
            load: self.load,
            alive: self.alive,
            proxies: self.proxies,
            glass: self.glass,
            paused: self.paused,
        };
        let watch = Watch::begin(&self.record, self.store, self.since);
        ask(Question::new(&self.record, watch, &facts, &Times::DEFAULT, &Limits::DEFAULT, self.now))
    }
    fn phase(&self) -> Phase {
        self.step().record.expect("a step").phase
    }
    /// The rejections of `id` when no other member is eligible.
    fn against(&mut self, id: MemberId) -> Vec<Refusal> {
        for other in self.members.iter_mut().filter(|m| m.id != id) {
            other.permitted = false;
        }
        let Phase::Blocked(Obstacle::NoCandidate(all)) = self.phase() else { panic!("{:?}", self.step()) };
        all.into_iter().find(|(m, _)| *m == id).unwrap().1
    }
}

#[test]
fn the_table_and_its_drawing_stand_in_the_docs() {
    let page = include_str!("../../../../docs/concepts/database-failover.md");
    let after_a_restore = |cue: Cue| matches!(cue, Cue::Unheard | Cue::Restored);
    let mut drawing = String::from("```mermaid\nstateDiagram-v2\n    [*] --> STEADY\n");
    let mut rows = String::from("| from | event | to | |\n|---|---|---|---|\n");
    for r in TABLE {
        let (from, to) = (r.from.word(), r.to.word());
        rows += &format!("| {from} | {:?} | {to} | {} |\n", r.cue, r.sentence);
        if !after_a_restore(r.cue) {
            drawing += &format!("    {from} --> {to}: {:?}\n", r.cue);
        }
    }
    drawing += "```\n";
    assert!(page.contains(&drawing), "the diagram should now be:\n{drawing}");
    assert!(page.contains(&rows), "the table should now be:\n{rows}");
}

#[test]
fn an_event_leads_to_one_stage() {
    for (i, r) in TABLE.iter().enumerate() {
        assert!(TABLE[..i].iter().all(|other| (other.from, other.cue) != (r.from, r.cue)), "{r:?}");
    }
}

#[test]
fn a_lost_primary_is_fenced_before_anything_else() {
    for phase in [Phase::Steady, Phase::Routing, Phase::Rebuilding] {
        let step = Case::new(phase).step();
        let record = step.record.unwrap();
        assert_eq!((record.phase, record.stamp, record.primary), (Phase::Fencing, stamp(6), Some(A)));
        assert!(step.effects.iter().all(|e| e.stamp == stamp(6)));
        assert_eq!(step.effects[0].act, Act::Seal(set(&[A, B, C])));
    }
}

#[test]
fn a_primary_that_nobody_could_follow_is_left_alone() {
    let mut case = Case::new(Phase::Steady);
    case.of(B).permitted = false;
    case.of(C).health = Health::Unknown;
    let step = case.step();
    assert_eq!(step.record, None);
    assert!(matches!(step.held, Some(Obstacle::NoCandidate(all)) if all.len() == 2));
}

#[test]
fn an_unknown_primary_stays() {
    let mut case = Case::new(Phase::Steady);
    case.of(A).health = Health::Unknown;
    assert_eq!(case.step().record, None);
}

#[test]
fn the_most_advanced_is_promoted_once_the_wait_is_over() {
    let case = Case::fencing();
    let step = case.step();
    assert_eq!(step.record.unwrap().phase, Phase::Promoting(B));
    assert_eq!(only(&step.effects.iter().map(|e| e.act).collect::<Vec<_>>()), Act::Promote(B));

    let wait = Times::DEFAULT.wait();
    let mut early = Case::fencing();
    early.now = BEGUN + Millis(wait.0 - 1);
    for id in [B, C] {
        early.answer(id).asked = early.now;
    }
    let step = early.step();
    assert_eq!((step.record, step.wake), (None, Some(BEGUN + wait)));
}

#[test]
fn a_slow_one_is_taken_when_it_holds_more_or_there_is_no_other() {
    let mut case = Case::fencing();
    case.of(B).health = Health::Degraded;
    assert_eq!(case.phase(), Phase::Promoting(B));
    case.says(C, |r| *r = replica(1000));
    assert_eq!(case.phase(), Phase::Promoting(C));
    case.of(C).health = Health::Down;
    assert_eq!(case.phase(), Phase::Promoting(B));
}

#[test]
fn the_best_is_waited_for_but_not_for_ever() {
    let mut case = Case::fencing();
    case.of(B).answer = None;
    case.now = BEGUN + Times::DEFAULT.wait();
    case.answer(C).asked = case.now;
    assert_eq!(case.step().record, None, "B may be ahead");
    case.now = LATER;
    assert_eq!(case.phase(), Phase::Promoting(C));
}

#[test]
fn a_wait_of_another_driver_epoch_or_store_counts_for_nothing() {
    let case = Case::fencing();
    let facts = |store| Facts {
        store,
        members: &case.members,
        load: case.load,
        alive: None,
        proxies: case.proxies,
        glass: None,
        paused: false,
    };
    let old = Record { stamp: stamp(4), ..case.record.clone() };
    let steady = Record { phase: Phase::Steady, ..case.record.clone() };
    let foreign = Watch::begin(&case.record, Incarnation(0), BEGUN);
    for watch in [Watch::begin(&old, case.store, BEGUN), Watch::begin(&steady, case.store, BEGUN), foreign] {
        let found = step(&case.record, watch, &facts(case.store), &Times::DEFAULT, &Limits::DEFAULT, LATER);
        assert_eq!((found.record, found.wake), (None, Some(LATER + Times::DEFAULT.wait())));
    }
}

#[test]
fn a_confirmed_stop_needs_no_wait() {
    let mut case = Case::fencing();
    let heard = BEGUN + Millis(100);
    let stopped = Answer { asked: BEGUN, heard, runs: Runs::Nothing, ..member(A, 1000).answer.unwrap() };
    case.now = BEGUN + Millis(300);
    case.of(A).answer = Some(stopped);
    for id in [B, C] {
        case.answer(id).asked = BEGUN + Millis(200);
    }
    assert_eq!(case.phase(), Phase::Promoting(B));

    let not_proven = |change: &dyn Fn(&mut Case)| {
        let mut case = Case { members: case.members.clone(), record: case.record.clone(), ..Case::fencing() };
        case.now = BEGUN + Millis(300);
        change(&mut case);
        assert_eq!(case.step().record, None);
    };
    not_proven(&|case| case.answer(A).seen = stamp(4));
    not_proven(&|case| case.answer(A).leased = true);
    not_proven(&|case| case.answer(A).runs = Runs::Primary);
    not_proven(&|case| case.record.tried = set(&[MemberId(9)]));
    // The positions were read before the stop was confirmed, or at the same moment.
    not_proven(&|case| [B, C].iter().for_each(|id| case.answer(*id).asked = heard));
}

#[test]
fn without_a_gate_only_the_proxies_prove_the_fence() {
    let mut case = Case::fencing();
    case.record.fenced_by = FencedBy::Routes;
    case.proxies = Proxies { all: 3, stamp: stamp(5), cut: 2, cut_at: BEGUN, led: 0 };
    assert_eq!(case.phase(), Phase::Blocked(Obstacle::Uncut(1)));
    case.proxies.cut = 3;
    assert_eq!(case.phase(), Phase::Promoting(B));
    case.proxies.stamp = stamp(4);
    assert_eq!(case.phase(), Phase::Blocked(Obstacle::Uncut(3)), "a cut of an older epoch");
    case.proxies = Proxies::default();
    assert_eq!(case.phase(), Phase::Blocked(Obstacle::Uncut(1)), "without proxies, the cut cannot be confirmed");
}

#[test]
fn whatever_speaks_against_a_candidate_is_said() {
    let check = |change: &dyn Fn(&mut Case), expected: Refusal| {
        let mut case = Case::fencing();
        change(&mut case);
        assert_eq!(only(&case.against(B)), expected);
        assert!(!expected.to_string().is_empty() && !expected.lifted_by().is_empty());
    };
    let de = Jurisdiction::new("DE").unwrap();
    check(&|c| c.of(B).permitted = false, Refusal::Forbidden(de));
    check(&|c| c.of(B).health = Health::Down, Refusal::Unwell(Health::Down));
    check(&|c| c.of(B).health = Health::Unknown, Refusal::Unwell(Health::Unknown));
    check(&|c| c.record.roster.acknowledged = set(&[A, C]), Refusal::Unacknowledged);
    check(&|c| c.of(B).answer = None, Refusal::Silent);
    check(&|c| c.answer(B).seen = stamp(4), Refusal::Silent);
    check(&|c| c.answer(B).asked = BEGUN, Refusal::Silent);
    check(&|c| c.answer(B).promised = true, Refusal::Promised);
    check(&|c| c.answer(B).runs = Runs::Nothing, Refusal::NoPosition);
    check(&|c| c.says(B, |r| (r.received, r.replayed) = (None, None)), Refusal::NoPosition);
    check(&|c| c.says(B, |r| r.system = 8), Refusal::OtherSystem { has: 8, wants: 7 });
    check(&|c| c.says(B, |r| r.timeline = 2), Refusal::OtherTimeline { has: 2, wants: 3 });
    check(&|c| c.says(B, |r| r.timeline = 4), Refusal::OtherTimeline { has: 4, wants: 3 });
    check(&|c| c.record.sample = None, Refusal::NothingRecorded);
    check(&|c| c.of(B).capacity = None, Refusal::CapacityUnknown);
    check(&|c| c.load = None, Refusal::CapacityUnknown);
    check(&|c| c.load = Some(MilliRps(501)), Refusal::TooSmall { has: MilliRps(500), needs: MilliRps(501) });
}

#[test]
fn lag_is_the_age_of_the_heartbeat_at_the_last_sign_of_life() {
    let limit = Limits::DEFAULT.lag;
    let lag = |lsn: u64, heartbeat: Option<i64>, alive: Option<i64>| {
        let mut case = Case::fencing();
        case.says(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(lsn)), None, heartbeat.map(Wall)));
        case.alive = alive.map(Wall);
        if case.phase() == Phase::Promoting(B) { None } else { Some(only(&case.against(B))) }
    };
    let mut case = Case::fencing();
    case.of(C).permitted = false;
    assert_eq!(case.phase(), Phase::Promoting(B));

    // It has all recorded WAL, so nothing is missing however idle the primary was.
    assert_eq!(lag(1000, None, None), None);
    assert_eq!(lag(1000, Some(0), Some(61_000)), None);
    let lost = |lag, bytes| Some(Refusal::Lagging { lag: Millis(lag), limit, bytes });
    assert_eq!(lag(950, Some(40_999), None), lost(10_001, 50));
    assert_eq!(lag(950, None, None), Some(Refusal::LagUnknown));
    let recorded = Refusal::RecordedTooEarly { age: Millis(10_001), limit: Limits::DEFAULT.recorded };
    assert_eq!(lag(1000, Some(61_000), Some(61_001)), Some(recorded));
}

#[test]
fn a_standby_that_restarted_holds_what_it_replayed() {
    let mut case = Case::fencing();
    case.says(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(512)), Some(Lsn(1000)), None));
    assert_eq!(case.phase(), Phase::Promoting(B));
}

#[test]
fn where_writes_wait_for_standbys_enough_of_them_are_read() {
    let mut case = Case::sync();
    case.of(B).health = Health::Unknown;
    let behind = Refusal::Behind { of: B, bytes: 100 };
    assert_eq!(only(&case.against(C)), behind, "B may have acknowledged writes");

    let mut case = Case::sync();
    case.of(B).answer = None;
    let few = Obstacle::TooFewRead { read: 1, needed: 2, silent: set(&[B]) };
    assert_eq!(case.phase(), Phase::Blocked(few));
    // With a quorum of two out of two, reading one is enough.
    case.record.sync.quorum = 2;
    assert_eq!(case.phase(), Phase::Promoting(C));
}

#[test]
fn an_older_timeline_is_behind_wherever_it_stands() {
    let mut case = Case::sync();
    case.record.tried = set(&[B]);
    case.of(B).health = Health::Down;
    case.says(B, |r| (r.timeline, r.received, r.replayed) = (4, Some(Lsn(5)), None));
    assert_eq!(only(&case.against(C)), Refusal::Behind { of: B, bytes: 0 });
}

#[test]
fn a_candidate_that_never_served_may_have_begun_a_timeline() {
    let mut case = Case::fencing();
    case.record.tried = set(&[B]);
    case.says(B, |r| r.timeline = 4);
    assert_eq!(case.phase(), Phase::Promoting(B));
}

#[test]
fn a_loss_is_accepted_for_one_epoch_and_within_its_bound() {
    let mut case = Case::fencing();
    case.of(C).permitted = false;
    case.says(B, |r| (r.received, r.replayed, r.heartbeat) = (Some(Lsn(10)), None, Some(Wall(21_000))));
    let glass = |epoch, bound| Some(BreakGlass { stamp: stamp(epoch), bound });
    assert!(matches!(case.phase(), Phase::Blocked(_)));
    case.glass = glass(5, LossBound::UpTo(Millis(29_999)));
    assert!(matches!(case.phase(), Phase::Blocked(_)));
    case.glass = glass(4, LossBound::Whatever);
    assert!(matches!(case.phase(), Phase::Blocked(_)), "it was given for another epoch");
    case.glass = glass(5, LossBound::UpTo(Millis(30_000)));
    let record = case.step().record.unwrap();
    assert_eq!((record.phase, record.glass), (Phase::Promoting(B), Some(LossBound::UpTo(Millis(30_000)))));

    let mut case = Case::sync();
    case.of(B).answer = None;
    case.glass = glass(5, LossBound::Whatever);
    assert_eq!(case.phase(), Phase::Promoting(C));
}

#[test]
fn no_glass_opens_a_forbidden_place_nor_an_unproven_fence() {
    let whatever = Some(BreakGlass { stamp: stamp(5), bound: LossBound::Whatever });
    let mut case = Case { glass: whatever, ..Case::fencing() };
    case.of(B).permitted = false;
    assert_eq!(only(&case.against(B)), Refusal::Forbidden(Jurisdiction::new("DE").unwrap()));
    let mut case = Case { glass: whatever, ..Case::fencing() };
    case.answer(B).asked = BEGUN;
    assert_eq!(only(&case.against(B)), Refusal::Silent);
    let mut case = Case { glass: whatever, ..Case::fencing() };
    case.record.fenced_by = FencedBy::Routes;
    assert_eq!(case.phase(), Phase::Blocked(Obstacle::Uncut(1)));
}

#[test]
fn blocked_says_the_least_that_would_lift_it_and_goes_on_by_itself() {
    let mut case = Case::fencing();
    (case.of(B).permitted, case.of(B).capacity, case.of(C).health) = (false, None, Health::Down);
    case.of(A).capacity = None;
    let Phase::Blocked(why) = case.phase() else { panic!("blocked") };
    assert_eq!(why.lifted_by(), ["member 2: the probers report it healthy"]);
    case.record.phase = Phase::Blocked(why);
    assert_eq!(case.step().record, None, "it is written once");
    case.of(C).capacity = None;
    assert!(matches!(case.phase(), Phase::Blocked(_)), "another reason is written");
    (case.of(C).capacity, case.of(C).health) = (Some(MilliRps(400)), Health::Healthy);
    assert_eq!(case.phase(), Phase::Promoting(C));
}

#[test]
fn a_candidate_that_does_not_come_is_fenced_as_well() {
    let mut case = Case::new(Phase::Promoting(B));
    assert_eq!(case.step().record, None);
    case.of(B).health = Health::Down;
    let record = case.step().record.unwrap();
    assert_eq!((record.phase, record.stamp, record.tried), (Phase::Fencing, stamp(6), set(&[B])));
    case.of(B).health = Health::Healthy;
    case.now = BEGUN + Limits::DEFAULT.promotion;
    assert_eq!(case.phase(), Phase::Fencing);
}

#[test]
fn routes_and_members_follow_the_new_primary() {
    let mut case = Case::new(Phase::Routing);
    case.record.primary = Some(B);
    case.record.roster.acknowledged = set(&[B]);
    case.proxies = Proxies { all: 2, stamp: stamp(5), led: 1, ..Proxies::default() };
    assert_eq!(only(&case.step().effects).act, Act::Route(B));
    assert_eq!(case.step().record, None);
    case.proxies.led = 2;
    let step = case.step();
    case.record = step.record.unwrap();
    assert_eq!((&case.record.phase, only(&step.effects).act), (&Phase::Rebuilding, Act::Rebuild(set(&[A, C]))));
    assert_eq!(case.step().record, None);
    case.record.roster.acknowledged = set(&[B, C]);
    assert_eq!(case.step().record, None, "A responds but is not replicating yet");
    case.of(A).silent = Limits::DEFAULT.silence;
    case.record = case.step().record.unwrap();
    assert_eq!(case.phase(), Phase::Steady, "a dead member is not waited for");
}

#[test]
fn who_falls_silent_is_asked_to_leave_and_who_is_back_is_rebuilt() {
    let mut case = Case::new(Phase::Steady);
    case.of(A).health = Health::Healthy;
    assert_eq!(case.step().record, None);
    case.of(C).silent = Limits::DEFAULT.silence;
    let roster = case.step().record.unwrap().roster;
    assert_eq!((roster.leaving, roster.acknowledged), (set(&[C]), set(&[A, B, C])), "only the primary removes it");
    // The primary has removed it.
    case.record.roster = Roster { acknowledged: set(&[A, B]), ..roster };
    assert_eq!(case.step().record, None, "it stays barred");
    (case.of(C).silent, case.of(C).answer) = (Millis(0), None);
    assert_eq!(case.step().record, None, "also for a coordinator that has just started");
    *case.of(C) = member(C, 900);
    case.record = case.step().record.unwrap();
    assert_eq!(case.record.roster.leaving, Members::NONE);
    assert_eq!(case.phase(), Phase::Rebuilding);
}

#[test]
fn after_a_restore_everybody_is_heard_and_the_epoch_rises_above_all() {
    for phase in [Phase::Steady, Phase::Fencing, Phase::Promoting(B), Phase::Routing, Phase::Rebuilding] {
        let mut case = Case::new(phase);
        case.store = Incarnation(2);
        let step = case.step();
        case.record = step.record.unwrap();
        assert_eq!(case.record.phase, Phase::Blocked(Obstacle::Unheard(set(&[A]))));
        assert_eq!(case.record.stamp, stamp(5), "no lease is granted under it");
        assert_eq!(only(&step.effects).act, Act::Hear(set(&[A, B, C])));
        assert_eq!(case.step().record, None);

        case.of(A).answer = member(A, 1000).answer;
        case.answer(C).seen = stamp(8);
        let record = case.step().record.unwrap();
        assert_eq!(record.stamp, Stamp { incarnation: Incarnation(2), epoch: Epoch(9) });
        assert_eq!((record.phase, record.primary), (Phase::Fencing, None));
        assert_eq!(record.sync, SyncMode { quorum: 1, of: set(&[A, B, C]) });
    }
}

#[test]
fn after_a_restore_a_person_may_vouch_that_one_is_gone() {
    let mut case = Case::new(Phase::Steady);
    case.store = Incarnation(2);
    case.of(A).destroyed = true;
    let record = case.step().record.unwrap();
    assert_eq!((record.phase, record.roster.members), (Phase::Fencing, set(&[B, C])));
}

#[test]
fn after_a_restore_no_stop_proves_the_fence_and_all_are_sealed() {
    let mut case = Case::fencing();
    (case.record.primary, case.record.sync) = (None, SyncMode { quorum: 1, of: set(&[A, B, C]) });
    *case.of(A) = member(A, 1100);
    assert_eq!(case.phase(), Phase::Promoting(A), "the old primary is a candidate like any other");
    case.answer(C).seen = stamp(4);
    assert!(matches!(case.phase(), Phase::Blocked(_)));
    case.answer(C).seen = stamp(5);
    case.now = BEGUN + Millis(300);
    for id in [A, B, C] {
        case.answer(id).asked = case.now;
    }
    assert_eq!(case.step().record, None);
}

fn claim(member: MemberId, epoch: u64, counts: &[MemberId]) -> Claim {
    Claim { stamp: stamp(epoch), member, counts: set(counts), sync: SyncMode::default(), sample: None }
}

#[test]
fn a_lease_is_renewed_for_the_primary_of_this_epoch_alone() {
    let steady = Case::new(Phase::Steady).record;
    let all = [A, B, C];
    let store = Incarnation(1);
    assert!(renew(&steady, store, &claim(A, 5, &all)).is_ok());
    assert_eq!(renew(&steady, store, &claim(B, 5, &all)), Err(Denied::NotPrimary));
    assert_eq!(renew(&steady, store, &claim(A, 4, &all)), Err(Denied::Superseded(stamp(5))));
    assert_eq!(renew(&steady, store, &claim(B, 6, &all)), Err(Denied::Forgotten(stamp(5))));
    assert_eq!(renew(&steady, Incarnation(2), &claim(A, 5, &all)), Err(Denied::Restored));
    let blocked = Phase::Blocked(Obstacle::Uncut(1));
    for phase in [Phase::Fencing, Phase::Promoting(B), blocked] {
        assert_eq!(renew(&Case::new(phase).record, store, &claim(A, 5, &all)), Err(Denied::NotPrimary));
    }
}

#[test]
fn an_old_copy_or_another_database_gets_no_lease() {
    let with = |system, lsn| {
        let sample = Some(Sample { position: Position { timeline: 3, lsn: Lsn(lsn) }, system, taken: Wall(60_000) });
        renew(&Case::new(Phase::Steady).record, Incarnation(1), &Claim { sample, ..claim(A, 5, &[A, B, C]) }).err()
    };
    assert_eq!([with(7, 1000), with(7, 999), with(8, 1000)], [None, Some(Denied::WentBack), Some(Denied::OtherSystem)]);
}

#[test]
fn a_candidate_s_first_lease_makes_it_primary() {
    let mut record = Case::new(Phase::Promoting(B)).record;
    record.tried = set(&[C]);
    let next = renew(&record, Incarnation(1), &claim(B, 5, &[B])).unwrap();
    assert_eq!((next.phase, next.primary, next.tried), (Phase::Routing, Some(B), Members::NONE));
    assert_eq!(next.roster.acknowledged, set(&[B]), "no standby replicates from it yet");
    let row = TABLE.iter().find(|r| r.cue == Cue::Leased).unwrap();
    assert_eq!((row.from, row.to), (Stage::Promoting, Stage::Routing));
}

#[test]
fn a_claim_that_was_overtaken_takes_nothing_back() {
    let record = Case::new(Phase::Steady).record;
    let sample = Some(Sample { position: Position { timeline: 3, lsn: Lsn(900) }, system: 7, taken: Wall(50_000) });
    assert_eq!(renew(&record, Incarnation(1), &Claim { sample, ..claim(A, 5, &[A, B, C]) }), Err(Denied::Overtaken));
}

#[test]
fn a_candidate_whose_data_was_exchanged_gets_no_lease() {
    let record = Case::new(Phase::Promoting(B)).record;
    let sample = record.sample.map(|sample| Sample { system: 8, ..sample });
    assert_eq!(renew(&record, Incarnation(1), &Claim { sample, ..claim(B, 5, &[B]) }), Err(Denied::OtherSystem));
}

#[test]
fn the_old_primary_s_own_log_lifts_every_doubt_about_loss() {
    for mut case in [Case::fencing(), Case::sync()] {
        (case.alive, case.of(C).answer) = (Some(Wall(99_000)), None);
        *case.of(A) = member(A, 990);
        assert!(matches!(case.phase(), Phase::Blocked(_)), "it is back with less than it recorded");
        *case.of(A) = member(A, 1100);
        assert_eq!((case.choice().to, case.choice().loss), (A, Loss::Nothing));
    }
}

#[test]
fn a_candidate_that_is_chosen_again_lacks_what_it_lacked() {
    let mut case = Case::fencing();
    *case.of(B) = member(B, 950);
    let first = case.choice();
    (case.record.choice, case.record.tried) = (Some(first.clone()), set(&[B]));
    case.says(B, |r| r.timeline = 4);
    assert_eq!(case.choice().loss, first.loss);
    case.says(B, |r| r.timeline = 5);
    assert_eq!(case.against(B), [Refusal::OtherTimeline { has: 5, wants: 3 }], "no epoch has started that timeline");
    case.of(C).permitted = true;
    case.says(C, |r| r.timeline = 4);
    assert_eq!(case.against(C), [Refusal::OtherTimeline { has: 4, wants: 3 }], "it was never instructed to promote");
}

#[test]
fn a_heartbeat_from_before_the_clock_was_set_back_tells_no_lag() {
    let mut case = Case::fencing();
    case.says(C, |r| r.heartbeat = Some(Wall(300_000)));
    assert_eq!(case.against(C), [Refusal::LagUnknown]);
}

#[test]
fn only_those_that_were_asked_to_leave_may_go() {
    let mut record = Case::new(Phase::Steady).record;
    let store = Incarnation(1);
    record.sync = SyncMode { quorum: 1, of: set(&[B, C]) };
    let stranger = MemberId(9);
    let stale = Claim { sync: SyncMode { quorum: 1, of: set(&[B, stranger]) }, ..claim(A, 5, &[A, B, stranger]) };
    let next = renew(&record, store, &stale).unwrap();
    assert_eq!((next.roster, next.sync), (record.roster, record.sync), "a claim based on an old membership is corrected");
    record.roster.leaving = set(&[C]);
    let next = renew(&record, store, &claim(A, 5, &[A, B])).unwrap();
    assert_eq!((next.roster.acknowledged, next.roster.leaving), (set(&[A, B]), set(&[C])));
    let waits = SyncMode { quorum: 1, of: set(&[C]) };
    let odd = Claim { sync: waits, ..claim(A, 5, &[A, B]) };
    assert_eq!(renew(&record, store, &odd), Err(Denied::Miscounted(set(&[C]))));
}

#[test]
fn whoever_waits_waits_longer_than_whoever_runs() {
    for (lease, guard, drift_ppm) in [(4000, 500, 1000), (1, 0, 0), (10_000, 1, 200_000)] {
        let times = Times { lease: Millis(lease), guard: Millis(guard), drift_ppm };
        let slowest = |wait: Millis| wait.0 * (1_000_000 - drift_ppm);
        assert!(slowest(times.wait()) >= lease * (1_000_000 + drift_ppm) + guard * 1_000_000);
        assert!(slowest(times.promise()) >= lease * (1_000_000 + drift_ppm));
    }
    assert_eq!((Times::DEFAULT.wait(), Times::DEFAULT.promise()), (Millis(4509), Millis(4009)));
}

#[test]
fn a_choice_says_what_proved_the_fence_and_what_may_be_lost() {
    let choice = Case::sync().choice();
    assert_eq!((choice.from, choice.to, choice.proof, choice.loss), (Some(A), B, Proof::LeaseWaitedOut, Loss::Nothing));
    assert_eq!(choice.passed_over[1], (C, vec![Refusal::Behind { of: B, bytes: 100 }]));

    let mut case = Case::new(Phase::Steady);
    let sample = Some(Sample { position: Position { timeline: 3, lsn: Lsn(1500) }, system: 7, taken: Wall(51_500) });
    let renewed = renew(&case.record, case.store, &Claim { sample, ..claim(A, 5, &[A, B, C]) }).unwrap();
    case.record = Record { phase: Phase::Fencing, ..renewed };
    // B is missing 500 recorded bytes, and a 4 s lease at 1,000 bytes per second may have followed.
    assert_eq!(case.choice().loss, Loss::Bounded { safe_until: Wall(50_000), span: Millis(5500), bytes: 4500 });
}

#[test]
fn a_switchover_is_judged_before_any_writer_is_cut() {
    let mut case = Case::new(Phase::Steady);
    let to = |case: &Case, members| case.grant(Wish::Switchover(set(members)));
    assert_eq!(to(&case, &[B]), Err(Declined::NoPrimary));
    case.of(A).health = Health::Healthy;
    assert_eq!(to(&case, &[A, B]), Err(Declined::Already));
    assert_eq!(case.grant(Wish::Promote { among: None, loss: None }), Err(Declined::Serves));
    case.of(B).permitted = false;
    let record = to(&case, &[B, C]).unwrap();
    assert_eq!((record.phase, record.stamp, record.heir), (Phase::Fencing, stamp(6), Some(C)));
    case.says(C, |replica| replica.heartbeat = Some(Wall(0)));
    let Err(Declined::Obstacle(Obstacle::NoCandidate(all))) = to(&case, &[B, C]) else { panic!("granted") };
    assert!(matches!((only(&all[0].1), only(&all[1].1)), (Refusal::Forbidden(_), Refusal::Lagging { .. })));
    assert_eq!(to(&Case::fencing(), &[B]), Err(Declined::UnderWay(Stage::Fencing)));
}

#[test]
fn no_writer_is_cut_for_an_heir_that_has_much_to_replay() {
    let mut case = Case::new(Phase::Steady);
    case.of(A).health = Health::Healthy;
    case.says(B, |replica| replica.heartbeat = Some(Wall(0)));
    let heir = |members| case.grant(Wish::Switchover(set(members))).map(|record| record.heir);
    assert_eq!((heir(&[B]), heir(&[B, C])), (Err(Declined::Backlog(B, Millis(51_000))), Ok(Some(C))));
}

#[test]
fn an_heir_follows_with_the_whole_log_or_not_at_all() {
    let mut case = Case::fencing();
    case.record.heir = Some(C);
    *case.of(A) = MemberFacts { stopped: Some(BEGUN), ..member(A, 1000) };
    assert_eq!(case.choice().to, A, "C is missing WAL, and B was not requested");
    *case.of(C) = member(C, 1000);
    let choice = case.choice();
    assert_eq!((choice.to, choice.planned, choice.proof, choice.loss), (C, true, Proof::ConfirmedStop, Loss::Nothing));
    case.answer(A).runs = Runs::Nothing;
    assert_eq!(case.phase(), Phase::Blocked(Obstacle::TooFewRead { read: 0, needed: 1, silent: set(&[A]) }));
    case.of(A).health = Health::Down;
    assert!(matches!(case.choice(), Choice { planned: false, loss: Loss::Bounded { .. }, .. }), "a failover now");
}

#[test]
fn while_automation_is_paused_a_person_begins_the_failover() {
    let case = Case { paused: true, ..Case::new(Phase::Steady) };
    assert_eq!(case.step().record, None);
    let record = case.grant(Wish::Promote { among: None, loss: Some(LossBound::Whatever) }).unwrap();
    assert_eq!((record.phase, record.glass), (Phase::Fencing, None), "no loss is accepted before it can be quantified");
    assert_eq!(Case { paused: true, ..Case::fencing() }.phase(), Phase::Promoting(B));
}

#[test]
fn a_person_unblocks_by_accepting_the_loss() {
    let mut case = Case::fencing();
    case.alive = Some(Wall(71_000));
    case.record.phase = case.phase();
    let with = |loss| case.grant(Wish::Promote { among: Some(set(&[C])), loss });
    assert!(matches!(with(None), Err(Declined::Obstacle(_))));
    assert!(matches!(with(Some(LossBound::UpTo(Millis(15_000)))), Err(Declined::Obstacle(_))));
    let loss = Some(LossBound::UpTo(Millis(30_000)));
    assert_eq!(with(loss).map(|record| (record.phase, record.glass)), Ok((Phase::Promoting(C), loss)));
}

#[test]
fn a_person_vouches_for_the_unheard_alone() {
    let mut case = Case::new(Phase::Steady);
    assert_eq!(case.grant(Wish::Vouch(set(&[A]))), Err(Declined::NotMissed(set(&[A]))));
    (case.store, case.of(C).answer) = (Incarnation(2), None);
    case.record.phase = case.phase();
    assert_eq!(case.grant(Wish::Vouch(set(&[A, B]))), Err(Declined::NotMissed(set(&[B]))));
    assert_eq!(case.grant(Wish::Vouch(set(&[A]))), Err(Declined::Obstacle(Obstacle::Unheard(set(&[C])))));
    let record = case.grant(Wish::Vouch(set(&[A, C]))).unwrap();
    assert_eq!((record.phase, record.roster.members), (Phase::Fencing, set(&[B])));
}

#[test]
fn a_candidate_that_stopped_on_its_new_timeline_is_not_waited_for() {
    let mut case = Case::new(Phase::Promoting(B));
    assert_eq!(case.step().record, None);
    case.says(B, |r| r.timeline = 5);
    assert_eq!(case.phase(), Phase::Fencing);
}

#[test]
fn a_primary_that_serves_by_promises_is_not_fenced_for_standbys_that_lag() {
    let mut case = Case::new(Phase::Steady);
    [B, C].into_iter().for_each(|id| case.answer(id).promised = true);
    assert_eq!(case.phase(), Phase::Fencing, "they could succeed it");
    [B, C].into_iter().for_each(|id| case.says(id, |r| *r = Replica { heartbeat: Some(Wall(0)), ..replica(100) }));
    assert!(case.step().held.is_some() && case.step().record.is_none());
    case.answer(C).promised = false;
    assert_eq!(case.phase(), Phase::Fencing, "it is no longer serving");
}

#[test]
fn no_heir_is_named_that_would_wait_for_a_dead_postgres() {
    let mut case = Case::new(Phase::Steady);
    case.of(A).answer = Some(Answer { runs: Runs::Nothing, ..*case.answer(B) });
    assert_eq!(case.grant(Wish::Promote { among: Some(set(&[B])), loss: None }), Err(Declined::EndUnknown));
    assert!(case.grant(Wish::Promote { among: None, loss: None }).is_ok());
}
