//! Visits every state of one run in two clusters, with the real [`step`], [`orders`] and [`problems`].
//!
//! Most faults need no events of their own, because the model allows all that they could cause:
//!
//! - A step sees each cluster as silent, or in any state that it has ever had. That covers partitions, stale reports
//!   and crashes, since a leader remembers nothing else. A silent cluster may also be wrongly declared down, and the
//!   cheaper one may be forbidden at any step.
//! - Every order that a stored record could give, on any reports, can arrive at any later time, repeatedly or never.
//!   That covers delayed patches and the orders of deposed leaders.
//!
//! One earlier record is saved, as the backup and as the read of a second leader. Attestations and starts by hand are
//! left to the unit tests, since they may rightly start a second copy.

use super::{DUE_MS, facts, job};
use crate::grant::COPY_WAIT_MS;
use crate::{
    Action, Cause, Facts, Job, JobState, LATE_AFTER_MS, MAX_CLOCK_SKEW_MS, Reason, Record, orders, problems, step,
};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

/// The cluster of each Job, by UID. The last replaces the first when that is deleted.
const CLUSTER_OF: [usize; 3] = [0, 1, 0];
const ACTIONS: [Action; 3] = [Action::Start, Action::Suspend, Action::Delete];
const STATES: [JobState; 5] =
    [JobState::Waiting, JobState::Withdrawn, JobState::Running, JobState::Suspended, JobState::Succeeded];

#[derive(Clone, Copy, Default)]
struct Scenario {
    manual: bool,
    safe_to_run_twice: bool,
    recreates: bool,
    restores: bool,
    without: Option<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    CompareAndSet,
    StoreBeforeOrdering,
    CheckUid,
    StartOnlyWaitingJobs,
    SilenceIsNoProof,
    AbsenceIsNoProof,
    MarkAfterRestore,
    DistrustRestoredRuns,
    BoundedClockSkew,
    Page,
}

#[derive(Debug, PartialEq)]
enum Violation {
    RanTwice,
    Restarted,
    Missed,
    OldCopyKeepsRunning,
}

/// A leader's knowledge of one cluster.
#[derive(Clone, Copy, PartialEq)]
enum View {
    Silent,
    Down,
    Empty,
    Job(usize, JobState),
}

/// An index into `Model::records`.
type RecordId = u16;

#[derive(Clone, Copy, Default)]
struct World {
    record: RecordId,
    saved: Option<RecordId>,
    restored: bool,
    jobs: [Option<JobState>; 3],
    /// A `state_bit` for each state that a Job has had.
    history: u16,
    /// An `order_bit` for each order that may arrive.
    orders: u16,
}

fn state_bit(uid: usize, state: JobState) -> u16 {
    1 << (uid * STATES.len() + state as usize)
}

fn order_bit(uid: usize, action: Action) -> u16 {
    1 << (uid * ACTIONS.len() + action as usize)
}

impl View {
    /// The history in which a leader can have this view.
    fn needs(self) -> u16 {
        if let Self::Job(uid, state) = self { state_bit(uid, state) } else { 0 }
    }
}

impl World {
    fn was(self, uid: usize, state: JobState) -> bool {
        self.history & state_bit(uid, state) != 0
    }

    fn with(mut self, uid: usize, state: Option<JobState>) -> Self {
        self.jobs[uid] = state;
        self.history |= state.map_or(0, |state| state_bit(uid, state));
        self
    }

    fn starts(self) -> usize {
        (0..3).filter(|&uid| self.was(uid, JobState::Running)).count()
    }

    fn view(self, cluster: usize) -> View {
        let mut uids = (0..3).filter(|&uid| CLUSTER_OF[uid] == cluster);
        uids.find_map(|uid| Some(View::Job(uid, self.jobs[uid]?))).unwrap_or(View::Empty)
    }

    /// Unoptimised, an array hashes much faster than fields. A Job's state follows from its history, unless it is gone.
    fn key(self) -> [u16; 8] {
        let exists = |uid: usize| u16::from(self.jobs[uid].is_some());
        let saved = self.saved.unwrap_or(RecordId::MAX);
        [self.record, saved, self.restored.into(), self.history, self.orders, exists(0), exists(1), exists(2)]
    }
}

struct Input {
    needs: u16,
    facts: Facts,
}

#[derive(Default)]
struct Model {
    scenario: Scenario,
    /// Every input of a step, before and after the restore.
    inputs: [Rc<[Input]>; 2],
    records: Vec<Record>,
    ids: HashMap<Record, RecordId>,
    /// The orders that each record can give.
    orders: Vec<u16>,
    /// The result of a step, by record and `restored`, for each input that was tried.
    steps: HashMap<(RecordId, bool), Vec<Option<RecordId>>>,
    /// The distinct results, by record, `restored` and history.
    successors: HashMap<[u16; 3], Rc<[RecordId]>>,
}

impl Model {
    fn lacks(&self, rule: Rule) -> bool {
        self.scenario.without == Some(rule)
    }

    fn facts(&self, views: [View; 2], restored: bool) -> Facts {
        let mut facts = facts(2);
        facts.now_ms = DUE_MS;
        facts.incarnation = restored.into();
        facts.safe_to_run_twice = self.scenario.safe_to_run_twice || self.lacks(Rule::SilenceIsNoProof);
        for (index, cluster) in facts.clusters.iter_mut().enumerate() {
            let view = match views[index] {
                View::Empty if self.lacks(Rule::AbsenceIsNoProof) => View::Job(index, JobState::Withdrawn),
                view => view,
            };
            cluster.down = view == View::Down;
            match view {
                View::Silent | View::Down => cluster.report = None,
                View::Empty => {}
                View::Job(uid, state) => {
                    let job = Job { uid: uid.to_string(), state, ..job("run", DUE_MS, self.scenario.manual) };
                    cluster.report.as_mut().unwrap().jobs.push(job);
                }
            }
        }
        facts
    }

    fn all_inputs(&self, restored: bool) -> Rc<[Input]> {
        let mut views = [0, 1].map(|_| vec![View::Silent, View::Down, View::Empty]);
        for (uid, &cluster) in CLUSTER_OF.iter().enumerate().take(2 + usize::from(self.scenario.recreates)) {
            views[cluster].extend(STATES.map(|state| View::Job(uid, state)));
        }
        let mut inputs = Vec::new();
        for &first in &views[0] {
            for &second in &views[1] {
                for permitted in [true, false] {
                    let mut facts = self.facts([first, second], restored);
                    facts.clusters[0].permitted = permitted;
                    inputs.push(Input { needs: first.needs() | second.needs(), facts });
                }
            }
        }
        inputs.into()
    }

    /// Ends the wait for a better copy, and merges records that differ only in explanations.
    fn intern(&mut self, mut record: Record) -> RecordId {
        for run in &mut record.runs {
            run.seen_ms = DUE_MS - COPY_WAIT_MS;
            for grant in &mut run.grants {
                grant.choice.reason = Reason::Tie;
                grant.choice.rejected.clear();
                grant.silent_since_ms = None;
            }
        }
        if let Some(&id) = self.ids.get(&record) {
            return id;
        }
        let id = RecordId::try_from(self.records.len()).unwrap();
        let given = self.inputs[record.incarnation as usize].iter().flat_map(|input| orders(&record, &input.facts));
        self.orders.push(given.fold(0, |bits, order| bits | order_bit(order.uid.parse().unwrap(), order.action)));
        self.ids.insert(record.clone(), id);
        self.records.push(record);
        id
    }

    fn successors(&mut self, from: RecordId, world: World) -> Rc<[RecordId]> {
        let key = [from, world.restored.into(), world.history];
        if let Some(known) = self.successors.get(&key) {
            return known.clone();
        }
        let inputs = self.inputs[usize::from(world.restored)].clone();
        let mut steps = self.steps.remove(&(from, world.restored)).unwrap_or_else(|| vec![None; inputs.len()]);
        let mut distinct = BTreeSet::new();
        for (input, result) in inputs.iter().zip(&mut steps) {
            if input.needs & !world.history == 0 {
                distinct.insert(*result.get_or_insert_with(|| self.step(from, &input.facts)));
            }
        }
        self.steps.insert((from, world.restored), steps);
        self.successors.entry(key).or_insert(distinct.into_iter().collect()).clone()
    }

    fn step(&mut self, from: RecordId, facts: &Facts) -> RecordId {
        let stored = &self.records[usize::from(from)];
        if stored.incarnation == facts.incarnation {
            return self.intern(step(Some(stored), facts));
        }
        // The worst case: no time has passed, and the clock of the first leader after the restore is behind.
        let skew_ms = MAX_CLOCK_SKEW_MS + i64::from(self.lacks(Rule::BoundedClockSkew));
        let mut record = step(Some(stored), &Facts { now_ms: DUE_MS - skew_ms, ..facts.clone() });
        if self.lacks(Rule::MarkAfterRestore) {
            record.mark_ms = stored.mark_ms;
            record.horizon_ms = stored.horizon_ms;
        }
        for run in &mut record.runs {
            run.uncertain &= stored.runs.is_empty() || !self.lacks(Rule::DistrustRestoredRuns);
            // Otherwise every record would exist once for each clock.
            let times = run
                .grants
                .iter_mut()
                .flat_map(|grant| [Some(&mut grant.granted_ms), grant.started_ms.as_mut(), grant.ended_ms.as_mut()]);
            times.flatten().chain(&mut run.ended_ms).for_each(|time| *time = DUE_MS);
        }
        self.intern(record)
    }

    fn server_events(&mut self, world: World, next: &mut Vec<World>) {
        let second_read = world.saved.filter(|&saved| saved == world.record || self.lacks(Rule::CompareAndSet));
        for read in [world.record].into_iter().chain(second_read) {
            for &record in self.successors(read, world).iter() {
                let orders = world.orders | self.orders[usize::from(record)];
                next.push(World { record, orders, ..world });
                if self.lacks(Rule::StoreBeforeOrdering) {
                    next.push(World { orders, ..world });
                }
            }
        }
        if self.scenario.restores && !world.restored {
            next.push(match world.saved {
                None => World { saved: Some(world.record), ..world },
                Some(record) => World { record, saved: None, restored: true, ..world },
            });
        }
    }

    fn cluster_events(&self, world: World, uid: usize, next: &mut Vec<World>) -> Result<(), Violation> {
        let Some(state) = world.jobs[uid] else {
            let replaces = self.scenario.recreates && world.was(0, JobState::Waiting) && world.jobs[0].is_none();
            if !world.was(uid, JobState::Waiting) && (uid < 2 || replaces) {
                next.push(world.with(uid, Some(JobState::Waiting)));
            }
            return Ok(());
        };
        // An order, an operator or the TTL deletes the Job. The agent may or may not see that it was still waiting.
        next.push(world.with(uid, None));
        match state {
            JobState::Waiting => next.push(world.with(uid, Some(JobState::Withdrawn)).with(uid, None)),
            JobState::Running => next.push(world.with(uid, Some(JobState::Succeeded))),
            _ => {}
        }
        let named = if self.lacks(Rule::CheckUid) { CLUSTER_OF[uid] } else { uid };
        let arrives = |action| world.orders & order_bit(named, action) != 0;
        let resumes = state == JobState::Suspended && self.lacks(Rule::StartOnlyWaitingJobs);
        if arrives(Action::Start) && (Action::Start.applies_to(state) || resumes) {
            if state != JobState::Waiting {
                return Err(Violation::Restarted);
            }
            next.push(world.with(uid, Some(JobState::Running)));
        }
        if arrives(Action::Suspend) && Action::Suspend.applies_to(state) {
            let stopped = if state == JobState::Waiting { JobState::Withdrawn } else { JobState::Suspended };
            next.push(world.with(uid, Some(stopped)));
        }
        Ok(())
    }

    /// If nothing else happens, a run that the leader can know of has succeeded, is seen running, or pages.
    fn check_progress(&self, world: World) -> Result<(), Violation> {
        let stored = &self.records[usize::from(world.record)];
        let [first, second] = [world.view(0), world.view(1)];
        for views in [[first, second], [View::Silent, second], [first, View::Down]] {
            let mut facts = self.facts(views, world.restored);
            let record = step(Some(stored), &facts);
            facts.now_ms += LATE_AFTER_MS;
            let pages = !self.lacks(Rule::Page) && problems(&record, &facts).iter().any(|problem| problem.pages);
            let count = |state| facts.jobs().filter(|job| job.state == state).count();
            let is_known = !stored.runs.is_empty() || count(JobState::Waiting) > 0;
            let succeeded = (0..3).any(|uid| world.was(uid, JobState::Succeeded));
            if is_known && !pages && !succeeded && count(JobState::Running) == 0 {
                return Err(Violation::Missed);
            }
            let suspends = || orders(&record, &facts).iter().any(|order| order.action == Action::Suspend);
            if count(JobState::Running) > 1 && !(suspends() || (world.restored && pages)) {
                return Err(Violation::OldCopyKeepsRunning);
            }
        }
        Ok(())
    }
}

/// Returns the causes of all the grants that occurred.
fn explore(scenario: Scenario) -> Result<HashSet<Cause>, Violation> {
    let mut model = Model { scenario, ..Model::default() };
    model.inputs = [false, true].map(|restored| model.all_inputs(restored));
    let start = World { record: model.intern(step(None, &facts(2))), ..World::default() };
    let mut seen = HashSet::from([start.key()]);
    let mut checked = HashSet::new();
    let mut level = vec![start];
    let mut next = Vec::new();
    while !level.is_empty() {
        for world in std::mem::take(&mut level) {
            if world.starts() > 1 + usize::from(scenario.safe_to_run_twice) {
                return Err(Violation::RanTwice);
            }
            let succeeded = (0..3).any(|uid| world.was(uid, JobState::Succeeded));
            let checks_progress = matches!(scenario.without, None | Some(Rule::Page));
            if checks_progress && checked.insert((world.record, world.restored, world.jobs, succeeded)) {
                model.check_progress(world)?;
            }
            model.server_events(world, &mut next);
            (0..3).try_for_each(|uid| model.cluster_events(world, uid, &mut next))?;
            level.extend(next.drain(..).filter(|world| seen.insert(world.key())));
        }
    }
    println!("{} states, {} records", seen.len(), model.records.len());
    let grants = model.records.iter().flat_map(|record| &record.runs).flat_map(|run| &run.grants);
    Ok(grants.map(|grant| grant.cause.clone()).collect())
}

const PLAIN: Scenario =
    Scenario { manual: false, safe_to_run_twice: false, recreates: false, restores: false, without: None };
const RECREATED: Scenario = Scenario { recreates: true, ..PLAIN };
const RESTORED: Scenario = Scenario { restores: true, ..PLAIN };
const MANUAL_RESTORED: Scenario = Scenario { manual: true, ..RESTORED };

#[test]
fn run_starts_once_or_pages_when_jobs_are_recreated() {
    assert_eq!(explore(RECREATED), Ok([Cause::First, Cause::NeverStarted].into()));
}

#[test]
fn scheduled_run_starts_once_or_pages_across_a_restore() {
    assert_eq!(explore(RESTORED), Ok([Cause::First, Cause::NeverStarted, Cause::Found].into()));
}

#[test]
fn manual_run_starts_once_or_pages_across_a_restore() {
    assert_eq!(explore(MANUAL_RESTORED), Ok([Cause::First, Cause::NeverStarted, Cause::Found].into()));
}

#[test]
fn rerun_always_suspends_the_old_copy() {
    let scenario = Scenario { safe_to_run_twice: true, ..PLAIN };
    assert_eq!(explore(scenario), Ok([Cause::First, Cause::NeverStarted, Cause::Rerun].into()));
}

#[test]
fn checker_detects_each_removed_rule() {
    for (rule, scenario, violation) in [
        (Rule::CompareAndSet, RESTORED, Violation::RanTwice),
        (Rule::StoreBeforeOrdering, PLAIN, Violation::RanTwice),
        (Rule::CheckUid, RECREATED, Violation::RanTwice),
        (Rule::StartOnlyWaitingJobs, PLAIN, Violation::Restarted),
        (Rule::SilenceIsNoProof, PLAIN, Violation::RanTwice),
        (Rule::AbsenceIsNoProof, PLAIN, Violation::RanTwice),
        (Rule::MarkAfterRestore, RESTORED, Violation::RanTwice),
        (Rule::DistrustRestoredRuns, MANUAL_RESTORED, Violation::RanTwice),
        (Rule::BoundedClockSkew, MANUAL_RESTORED, Violation::RanTwice),
        (Rule::Page, PLAIN, Violation::Missed),
    ] {
        assert_eq!(explore(Scenario { without: Some(rule), ..scenario }), Err(violation), "{rule:?}");
    }
}

/// Run `cargo xtask test --suite models` when the rules change.
mod exhaustive {
    use super::{MANUAL_RESTORED, RESTORED, Scenario, explore};

    #[test]
    fn run_starts_once_or_pages_with_all_faults_together() {
        for scenario in [RESTORED, MANUAL_RESTORED, Scenario { safe_to_run_twice: true, ..RESTORED }] {
            assert_eq!(explore(Scenario { recreates: true, ..scenario }).err(), None);
        }
    }
}
