//! Carbon and cost in the placement of pods.

use crate::edges::with_pods;
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::cost::{self, CostInput, MovePolicy, ProposedMove};
use tidegate_store::record::{decode_view, encode_view};

fn cents(cents: u64) -> PicoDollars {
    PicoDollars::DOLLAR.mul_div(cents, 100)
}

/// Three equally near regions whose grids emit `grams` per kWh. Instances cost 40, 50 and 60 cents, and the only class
/// has a ceiling of 200.
fn fleet(grams: [u64; 3]) -> Fleet {
    let mut fleet = three_areas()
        .region("aws/a", "DE", "europe", 800, 100)
        .region("azure/a", "DE", "europe", 800, 110)
        .region("gcp/a", "DE", "europe", 800, 120)
        .group("de", "DE", "europe")
        .service("shop")
        .class("eu", only(&["DE"]), 0, &[("de", 100)])
        .endpoints_everywhere(1)
        .vantage("aws-1", "aws/a")
        .vantage("azure-1", "azure/a")
        .vantage("gcp-1", "gcp/a")
        .build();
    let pool = |index: usize| InstancePool {
        region: index.into(),
        list_price: cents([40, 50, 60][index]),
        spot_share: Bps::ZERO,
        spare: Bps::ZERO,
        watts: 100,
        carbon: Some(grams[index] * 1_000),
    };
    let workload = Workload { carbon_ceiling: Some(200_000), ..Workload::compute_only(ClassIx(0), rps(100)) };
    let pools = (0..3).map(pool).collect();
    fleet.economics = Some(Economics { pools, workloads: vec![workload], ..Economics::default() });
    fleet
}

fn replicas(world: &World) -> [u32; 3] {
    [0, 1, 2].map(|pool| world.state.plan.as_ref().and_then(|plan| plan.replicas_of(PoolIx(pool))).unwrap_or(0))
}

/// Every planned pod is ready.
fn pods(world: &World) -> PodView {
    let observe = |ready: u32| PoolObservation {
        fresh: true,
        replicas: ready,
        ready,
        running: ready,
        has_address: true,
        ..PoolObservation::default()
    };
    let clusters = vec![ClusterObservation::default(); 3];
    PodView { clusters, pools: replicas(world).map(observe).into(), plan_acknowledged: true, ..PodView::default() }
}

/// Plans for 20 seconds without a cost evaluation, and returns the replicas.
fn settled_replicas(world: &mut World) -> [u32; 3] {
    for _ in 0..40 {
        let pods = pods(world);
        world.tick_with(500, |input| {
            input.view.pods = pods;
            input.view.cost.intensities = cost::known_intensities(&input.fleet, &[]);
        });
    }
    replicas(world)
}

#[test]
fn standby_pods_prefer_a_region_within_the_ceiling() {
    for (grams, expected) in [([50, 700, 50], [10, 0, 10]), ([50, 201, 50], [10, 0, 10]), ([50, 700, 700], [10, 10, 0])]
    {
        let mut world = World::new(with_pods(fleet(grams), Bps::FULL));
        assert_eq!(settled_replicas(&mut world), expected, "{grams:?}");
    }
}

#[test]
fn standby_pods_stay_in_a_region_that_hovers_around_the_ceiling() {
    let mut world = World::new(with_pods(fleet([50; 3]), Bps::FULL));
    for (grams_in_azure, pods_in_gcp) in [(199, 0), (201, 0), (199, 0), (220, 0), (221, 10)] {
        world.fleet.economics.as_mut().unwrap().pools[1].carbon = Some(grams_in_azure * 1_000);
        assert_eq!(settled_replicas(&mut world)[2], pods_in_gcp, "{grams_in_azure}");
    }
}

#[test]
fn new_worker_starts_within_the_ceiling_before_any_price_is_known() {
    let mut fleet = with_worker(fleet([700, 700, 50]));
    fleet.kubernetes.placements[0].role = WorkloadRole::Worker { replicas: 3, safe_to_run_twice: false };
    assert_eq!(settled_replicas(&mut World::new(fleet)), [0, 0, 3]);
}

/// Vetoes every move to one region.
#[derive(Debug)]
struct Avoid(RegionIx);

impl MovePolicy for Avoid {
    fn veto(&self, _: &Fleet, proposed: &ProposedMove) -> Option<String> {
        proposed.to.iter().any(|facts| facts.region == self.0).then(|| "not there".to_owned())
    }
}

/// A worker of three replicas that has started in AWS. Moving it costs a little over $1.
struct WorkerWorld {
    world: World,
    costs: CostState,
    evaluation: CostEvaluation,
    policy: Option<Avoid>,
}

impl WorkerWorld {
    fn new(grams: [u64; 3], safe_to_run_twice: bool) -> Self {
        let mut fleet = with_worker(fleet(grams));
        fleet.kubernetes.placements[0].role = WorkloadRole::Worker { replicas: 3, safe_to_run_twice };
        fleet.rules.min_dwell = Millis(20_000);
        fleet.classes[0].migration_cost = cents(100);
        let world = World::new(fleet);
        let mut this = Self { world, costs: CostState::default(), evaluation: CostEvaluation::default(), policy: None };
        assert_eq!(this.run(), [3, 0, 0]);
        this
    }

    fn economics(&mut self) -> &mut Economics {
        self.world.fleet.economics.as_mut().unwrap()
    }

    /// Evaluates cost and plans every second for a minute, and returns the replicas. Traffic gets no cost decisions.
    fn run(&mut self) -> [u32; 3] {
        for _ in 0..60 {
            let CycleInput { fleet, mask, state, mut view, now } = self.world.input();
            view.pods = pods(&self.world);
            view.cost = self.evaluation.clone();
            let policy = self.policy.as_ref().map(|policy| policy as &dyn MovePolicy);
            let input = CostInput {
                fleet: &fleet,
                mask: &mask,
                state: &state,
                view: &view,
                quotes: &[],
                writers: &[],
                policy,
                now,
            };
            let output = cost::evaluate(&input, &mut self.costs, &[], Millis(1_000));
            self.evaluation.workers = output.workers;
            self.evaluation.intensities = cost::known_intensities(&fleet, &[]);
            view.pods.prices = output.instance_prices;
            let recorded = encode_view(&Observations { cost: self.evaluation.clone(), ..Observations::default() });
            self.world.tick_with(1_000, |input| {
                input.view.pods = view.pods;
                input.view.cost = decode_view(&recorded).unwrap().cost;
            });
        }
        replicas(&self.world)
    }

    fn stay(&self) -> Option<StayReason> {
        self.evaluation.workers[0].outcome.stay.clone()
    }
}

#[test]
fn worker_avoids_and_leaves_regions_above_the_ceiling() {
    for safe_to_run_twice in [true, false] {
        let mut worker = WorkerWorld::new([50, 700, 50], safe_to_run_twice);
        worker.economics().pools[1].list_price = cents(30);
        assert_eq!(worker.run(), [3, 0, 0]);
        worker.economics().payback_window = Some(Millis::HOUR);
        worker.economics().pools[0].carbon = Some(700_000);
        assert_eq!(worker.run(), [0, 0, 3]);
    }
}

#[test]
fn worker_leaves_a_region_that_hovers_around_the_ceiling_once() {
    for safe_to_run_twice in [true, false] {
        let mut worker = WorkerWorld::new([199, 700, 195], safe_to_run_twice);
        for (grams, expected) in [(201, [0, 0, 3]), (199, [0, 0, 3]), (181, [0, 0, 3]), (180, [3, 0, 0])] {
            worker.economics().pools[0].carbon = Some(grams * 1_000);
            assert_eq!(worker.run(), expected, "{grams}");
        }
    }
}

#[test]
fn worker_moves_only_if_that_pays_back() {
    // The move saves 30 cents an hour.
    let mut worker = WorkerWorld::new([50; 3], true);
    worker.economics().pools[1].list_price = cents(30);
    worker.economics().payback_window = Some(Millis(3 * Millis::HOUR.0));
    assert_eq!(worker.run(), [3, 0, 0]);
    assert_eq!(worker.stay(), Some(StayReason::Payback));
    worker.economics().payback_window = Some(Millis(4 * Millis::HOUR.0));
    assert_eq!(worker.run(), [0, 3, 0]);
}

#[test]
fn worker_is_charged_once_and_its_budget_holds_no_drain() {
    for safe_to_run_twice in [true, false] {
        let mut worker = WorkerWorld::new([50; 3], safe_to_run_twice);
        let before = worker.costs.spent[0].moves;
        let moves = Some(before + cents(150));
        worker.economics().budgets.push(Budget { service: ServiceIx(0), moves, total: None });
        worker.economics().pools[1].list_price = cents(30);
        assert_eq!(worker.run(), [0, 3, 0]);
        let charged = worker.costs.spent[0].moves - before;
        assert!((cents(100)..cents(101)).contains(&charged), "{charged}");
        worker.economics().pools[2].list_price = cents(20);
        assert_eq!(worker.run(), [0, 3, 0]);
        assert_eq!(worker.stay(), Some(StayReason::Budget(cents(150) - charged)));
        worker.world.drain(1, Scope::Region(RegionIx(1)));
        assert_eq!(worker.run(), [0, 0, 3]);
    }
}

#[test]
fn vetoed_worker_stays_or_makes_the_next_best_move() {
    for safe_to_run_twice in [true, false] {
        let mut worker = WorkerWorld::new([50; 3], safe_to_run_twice);
        worker.policy = Some(Avoid(RegionIx(1)));
        worker.economics().pools[1].list_price = cents(20);
        assert_eq!(worker.run(), [3, 0, 0]);
        assert_eq!(worker.stay(), Some(StayReason::Vetoed("not there".to_owned())));
        worker.economics().pools[2].list_price = cents(30);
        assert_eq!(worker.run(), [0, 0, 3]);
    }
}

#[test]
fn unrestricted_worker_moves_for_price_and_records_nothing() {
    let mut worker = WorkerWorld::new([50, 700, 50], true);
    worker.economics().workloads[0].carbon_ceiling = None;
    worker.economics().pools[1].list_price = cents(30);
    assert_eq!(worker.run(), [0, 3, 0]);
    assert_eq!(worker.evaluation, CostEvaluation::default());
}
