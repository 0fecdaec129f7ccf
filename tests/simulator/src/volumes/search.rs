//! The model check: every order of actions in two clusters, within the bounds below.

use super::{Action, Model, Rule};
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use tidegate_domain::{BackupLocation, Fencing, Millis, Mono, VolumeSettings, Wall};
use tidegate_volumes::{Cause, ClusterFacts, Coordinator, Facts, Phase, Request};

const CLUSTERS: [&str; 2] = ["a", "b"];
const FOREVER: Millis = Millis(1 << 40);
/// A lease can be extended one tick after its renewal. After two it has ended, and so has the wait for it.
const TICK: Millis = Millis(1_500);
const LEASE: Millis = Millis(2_400);
/// Sessions per node.
const SESSIONS_MAX: u32 = 2;

/// How often each of the events that would make the search endless may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Budget {
    ticks: u8,
    /// Moves, failovers and aborts.
    requests: u8,
    /// Leader changes, failed tasks, forced deletions and stray pods.
    faults: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State(Model, Budget);

#[derive(Debug, Clone, Copy)]
enum Event {
    Tick,
    Coordinate,
    NewLeader,
    Move,
    Failover,
    Abort,
    In(&'static str, Action),
}

pub(super) fn settings() -> VolumeSettings {
    VolumeSettings {
        replicas: 1,
        backup_location: BackupLocation {
            name: "eu".to_owned(),
            bucket: "eu".to_owned(),
            regions: Vec::new(),
            store: None,
        },
        backup_every: FOREVER,
        keep_for: FOREVER,
        loss_max: FOREVER,
        failover_after: FOREVER,
        fencing: Fencing::Lease,
        lease: LEASE,
        copy_rate: 1,
        copy_timeout: FOREVER,
    }
}

/// The wall clock is fixed, so that timeouts are left to `Event::Abort`.
pub(super) fn facts(model: &Model) -> Facts {
    let cluster = |name: &str| {
        let report = Some(model.report(name));
        (name.to_owned(), ClusterFacts { report, permitted: true, witness: name.to_owned(), ..Default::default() })
    };
    Facts {
        workload: "shop/db".to_owned(),
        settings: settings(),
        ready_timeout: FOREVER,
        min_dwell: FOREVER,
        clusters: CLUSTERS.map(cluster).into(),
        bucket_forbidden: None,
        advice: None,
        routed_to: model.record.as_ref().map(|record| record.holder.clone()),
        incarnation: 0,
        wall: Wall(0),
        now: model.now,
    }
}

/// `a` is writing, one backup is recorded, and a second is running.
fn start(without: Option<Rule>) -> Model {
    let mut model = Model::new(&CLUSTERS, "a");
    for round in 0..3 {
        if round == 2 {
            model.coordinate(&facts(&model));
            model.record.as_mut().unwrap().next_backup_ms = 0;
        }
        model.coordinate(&facts(&model));
        CLUSTERS.iter().for_each(|name| model.act(name, Action::Obey, &settings()));
        let actions = [Action::Mount, Action::Renew, Action::Receive, Action::Mount, Action::Finish(true)];
        actions.into_iter().filter(|_| round < 2).for_each(|action| model.act("a", action, &settings()));
    }
    assert!(model.can_write("a") && model.record.as_ref().is_some_and(|r| r.backups.len() == 1 && r.task.is_some()));
    Model { without, ..model }
}

fn events() -> Vec<Event> {
    use Action::*;
    let actions =
        [Obey, ObeyStale, Mount, Unmount, ForceDelete, Renew, Confirm, Receive, Release, Finish(true), Finish(false)];
    let mut all = vec![Event::Tick, Event::NewLeader, Event::Move, Event::Failover, Event::Abort, Event::Coordinate];
    all.extend(CLUSTERS.into_iter().flat_map(|name| actions.map(|action| Event::In(name, action))));
    all
}

fn apply(state: &State, event: Event) -> Option<State> {
    let (record, mut budget) = (state.0.record.as_ref()?, state.1);
    let is_stray = |name: &str| state.0.sites[name].order.replicas == 0;
    // After the last hand-over, only the former holder can break the invariant.
    let is_over = budget.requests == 0 && record.phase >= Phase::Starting;
    match event {
        Event::Coordinate | Event::NewLeader if is_over => return None,
        Event::In(name, action) if is_over && name == record.holder && action != Action::ObeyStale => return None,
        Event::NewLeader if record.phase != Phase::Fencing => return None,
        Event::Tick => budget.ticks = budget.ticks.checked_sub(1)?,
        Event::Move | Event::Failover | Event::Abort => budget.requests = budget.requests.checked_sub(1)?,
        Event::In(name, action) if !is_enabled(&state.0, name, action) => return None,
        Event::In(name, Action::Mount) if !is_stray(name) || state.0.sites[name].session.is_some() => {}
        Event::NewLeader | Event::In(_, Action::Finish(false) | Action::ForceDelete | Action::Mount) => {
            budget.faults = budget.faults.checked_sub(1)?;
        }
        Event::Coordinate | Event::In(..) => {}
    }
    let mut model = state.0.clone();
    let (to, cause) = (if record.holder == "a" { "b" } else { "a" }.to_owned(), Cause::Operator(String::new()));
    let request = match event {
        Event::Move => Request::Move { to, cause },
        Event::Failover => Request::Failover { to, cause, accept_loss: None, attestation: None },
        Event::Abort => Request::Abort { cause },
        Event::Tick | Event::NewLeader | Event::Coordinate | Event::In(..) => {
            match event {
                Event::Tick => model.now = model.now + TICK,
                Event::Coordinate => drop(model.coordinate(&facts(&model))),
                Event::In(name, action) => model.act(name, action, &settings()),
                _ => model.coordinator = Coordinator::default(),
            }
            return (model != state.0).then_some(State(model, budget));
        }
    };
    model.store(Coordinator::request(record, &facts(&model), &request).ok()?.record);
    Some(State(model, budget))
}

/// Whether the action can change anything. Asking first saves most copies of the state.
fn is_enabled(model: &Model, name: &str, action: Action) -> bool {
    let (site, record) = (&model.sites[name], model.record.as_ref());
    let session = site.session.as_ref();
    match action {
        Action::Obey => record.is_some_and(|record| record.revision != site.order.stamp.1),
        Action::ObeyStale => site.earlier.is_some(),
        Action::Mount => site.claim.is_some() && (session.is_some() || site.sessions < SESSIONS_MAX),
        Action::Unmount => site.order.replicas == 0 && (site.pod || session.is_some()),
        Action::ForceDelete => site.order.replicas == 0 && site.pod,
        Action::Renew | Action::Confirm => session.is_some_and(|session| session.answer.is_none()),
        Action::Receive => session.is_some_and(|session| session.answer.is_some()),
        Action::Release => !site.ended.is_empty() || !model.has(Rule::ReleaseAfterUnmount),
        Action::Finish(_) => site.order.task.is_some() && site.outcome.is_none(),
    }
}

/// Breadth first, so that a violation is found even where a missing rule makes some runs endless.
fn search(without: Option<Rule>, budget: Budget) -> Result<usize, String> {
    let (events, mut seen, mut has_moved) = (events(), HashSet::new(), false);
    let mut queue = VecDeque::from([(State(start(without), budget), Vec::new())]);
    while let Some((state, path)) = queue.pop_front() {
        state.0.check().map_err(|violation| format!("{violation} after {path:?}"))?;
        has_moved |= state.0.owner == "b";
        for &event in &events {
            let is_new = |next: &State| seen.insert(BuildHasherDefault::<DefaultHasher>::default().hash_one(next));
            queue.extend(apply(&state, event).filter(is_new).map(|next| (next, [&path[..], &[event]].concat())));
        }
    }
    assert!(has_moved, "no run completes a move");
    Ok(seen.len())
}

const SMALL: Budget = Budget { ticks: 3, requests: 1, faults: 1 };

/// `TIDEGATE_VOLUME_BUDGET=TICKS,REQUESTS,FAULTS` runs a longer search.
#[test]
fn i18_holds_in_every_order_of_events() {
    let long = std::env::var("TIDEGATE_VOLUME_BUDGET").ok();
    let long = long.map(|text| text.split(',').map(|count| count.parse().unwrap()).collect::<Vec<u8>>());
    let budget = long.map_or(SMALL, |counts| Budget { ticks: counts[0], requests: counts[1], faults: counts[2] });
    println!("{} states", search(None, budget).unwrap());
}

#[test]
fn i18_breaks_without_any_one_rule() {
    use Rule::*;
    for rule in [
        Watchdog,
        WitnessChecksSeal,
        AgentIgnoresOlderOrders,
        LeaseTimedFromRequest,
        ReleaseAfterUnmount,
        GateChecksLease,
        ServerChecksEpoch,
        OnlyRecordedBackups,
    ] {
        assert!(search(Some(rule), SMALL).is_err_and(|violation| violation.starts_with("I18")), "{rule:?}");
    }
}

#[test]
fn lease_is_not_extended_once_it_has_expired() {
    let mut lease = tidegate_volumes::NodeLease::default();
    lease.grant(Mono(0), Millis(2_000));
    let late = Mono(0) + Millis(1_600);
    lease.confirm(late, late);
    assert!(!lease.is_valid(late));
}
