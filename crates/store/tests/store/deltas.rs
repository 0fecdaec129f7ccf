//! Tests of decisions that are stored as deltas.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::*;
use tidegate_store::record::*;

const VANTAGES: usize = 7;
const ENDPOINTS_PER_SERVICE: usize = 100;

fn input(services: usize) -> CycleInput {
    let count = services * ENDPOINTS_PER_SERVICE;
    let endpoint = |index: usize| Endpoint {
        name: Name::new(&format!("web-{index}")).unwrap(),
        service: (index / ENDPOINTS_PER_SERVICE).into(),
        region: (index % 30).into(),
        host: "192.0.2.1".to_owned(),
        port: 80,
    };
    let probing = Probing { budget: None, sample: vec![EndpointIx(0)] };
    let fleet = Fleet { endpoints: (0..count).map(endpoint).collect(), probing, ..Fleet::default() };
    let split = |class: usize| ClassSplit {
        class: class.into(),
        group: 0_usize.into(),
        serving: Serving::Routed { shed: Bps::ZERO },
        weights: vec![Weight { region: (class % 30).into(), share: Bps::FULL }],
        spill: Vec::new(),
    };
    let plan = Plan { splits: (0..services).map(split).collect(), ..Plan::default() };
    // A sweep finds a few endpoints at a time, so their times differ.
    let health = |index: usize| EndpointHealth {
        health: Health::Healthy,
        since: Mono(1_000_000_007 * (index as u64 % 61 + 1)),
        ..EndpointHealth::default()
    };
    let endpoints = (0..count).map(health).collect();
    let state = PlannerState { endpoints, plan: Some(plan), ..PlannerState::default() };
    let report = |vantage: usize| VantageReport {
        vantage: vantage.into(),
        incarnation: 1,
        sequence: 1,
        revision: fleet.revision,
        arrived: Mono(1),
        local_health: VantageHealth::default(),
        targets: vec![TargetState::Ok; count],
        rtt: vec![RttClass(15); count],
        causes: Vec::new(),
    };
    let view = Observations { reports: (0..VANTAGES).map(report).map(Some).collect(), ..Observations::default() };
    CycleInput { fleet: Arc::new(fleet), mask: Arc::default(), state, view, now: Mono(1) }
}

/// Changes the input as the loss of one endpoint does.
fn lose(input: &mut CycleInput, endpoint: usize) {
    input.now = input.now + Millis(1_000);
    for report in input.view.reports.iter_mut().flatten() {
        report.sequence += 1;
        report.arrived = input.now;
        report.targets[endpoint] = TargetState::Failing;
    }
    let state = &mut input.state;
    state.endpoints[endpoint] = EndpointHealth { health: Health::Down, since: input.now, ..EndpointHealth::default() };
    state.recent_downs.push((endpoint.into(), input.now));
    let plan = state.plan.as_mut().unwrap();
    state.before_downs = vec![WeightSnapshot { at: input.now, plan: plan.clone() }];
    plan.excluded_endpoints.push(endpoint.into());
}

fn committed(input: &CycleInput, fleet_blob: BlobHash) -> CommittedPlan {
    CommittedPlan {
        generation: input.now.0,
        term: 1,
        fleet: input.fleet.revision,
        decision: input.now.0,
        plan: input.state.plan.clone().unwrap(),
        fleet_blob,
        returning: Vec::new(),
        displaced: Vec::new(),
        ramps: Vec::new(),
    }
}

#[derive(Default)]
struct History {
    recorder: Recorder,
    blobs: BTreeMap<BlobHash, Vec<u8>>,
}

struct Recorded {
    input: BlobHash,
    plan: BlobHash,
    bytes: usize,
}

impl History {
    /// Records a decision, and checks that its input and plan can be read back.
    fn record(&mut self, input: &CycleInput) -> Recorded {
        let stored_input = self.recorder.add_input(input).unwrap();
        let plan = committed(input, stored_input.fleet);
        let stored_plan = self.recorder.add_plan(&plan).unwrap();
        let mut bytes = 0;
        for (hash, blob) in stored_input.blobs.into_iter().chain(stored_plan.blobs) {
            assert!(blob.len() <= BLOB_MAX);
            bytes += blob.len();
            self.blobs.insert(hash, blob);
        }
        assert!(read_input(stored_input.root, |hash| self.get(hash)).unwrap() == *input);
        assert!(assemble(stored_plan.root, |hash| self.get(hash)).unwrap() == encode_committed_plan(&plan));
        Recorded { input: stored_input.root, plan: stored_plan.root, bytes }
    }

    fn get(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.blobs.get(&hash).cloned()
    }

    fn base(&self, root: BlobHash) -> Option<BlobHash> {
        base_of(root, |hash| self.get(hash)).unwrap()
    }
}

#[test]
fn bytes_for_one_lost_endpoint_do_not_grow_with_the_fleet() {
    let written = |services: usize| {
        let mut input = input(services);
        let mut history = History::default();
        history.record(&input);
        lose(&mut input, services * ENDPOINTS_PER_SERVICE / 2);
        history.record(&input).bytes
    };
    let small = written(10);
    let large = written(100);
    assert!(large < 2_000 && 2 * large <= 3 * small, "{small} and {large} bytes");
}

#[test]
fn checkpoint_ends_every_chain() {
    let mut input = input(1);
    let mut history = History::default();
    let mut checkpoints = Vec::new();
    let mut plan_checkpoints = Vec::new();
    for decision in 0..DELTAS_MAX + 3 {
        let recorded = history.record(&input);
        if history.base(recorded.input).is_none() {
            checkpoints.push(decision);
        }
        if history.base(recorded.plan).is_none() {
            plan_checkpoints.push(decision);
        }
        lose(&mut input, decision);
    }
    assert_eq!(checkpoints, [0, DELTAS_MAX + 1]);
    assert_eq!(plan_checkpoints, [0, 17, 34, 51]);
}

#[test]
fn fleet_that_changes_within_a_revision_is_stored_again() {
    let mut input = input(1);
    let mut history = History::default();
    history.record(&input);
    Arc::make_mut(&mut input.fleet).endpoints[0].port = 81;
    let root = history.record(&input).input;
    assert_eq!(history.base(root), None);
}

#[test]
fn delta_names_its_base_and_cannot_be_read_without_it() {
    let mut input = input(1);
    let mut history = History::default();
    let first = history.record(&input).input;
    lose(&mut input, 5);
    let second = history.record(&input).input;
    let mut expected = vec![first];
    expected.extend(input_values(first, |hash| history.get(hash)).unwrap());
    assert_eq!(input_values(second, |hash| history.get(hash)).unwrap(), expected);
    assert_eq!(expected.len(), 3, "the base, the fleet and the mask");
    history.blobs.remove(&first);
    assert_eq!(read_input(second, |hash| history.get(hash)), Err(InputError::Blob(BlobError::Missing(first))));
}

#[test]
fn fleet_without_a_sweep_stores_whole_values() {
    let mut input = input(1);
    Arc::make_mut(&mut input.fleet).probing = Probing::default();
    let mut recorder = Recorder::default();
    for endpoint in 0..2 {
        lose(&mut input, endpoint);
        assert_eq!(recorder.add_input(&input), chunk_input(&input));
        let plan = committed(&input, BlobHash::default());
        assert_eq!(recorder.add_plan(&plan), chunk(&encode_committed_plan(&plan)));
    }
}
