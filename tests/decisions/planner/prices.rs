//! Current prices in the choice of a standby, and of the next cluster for a workload that runs in only one.

use crate::edges::with_pods;
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::cost::{self, CostInput};
use tidegate_store::record::{decode_view, encode_view};

const AZURE: usize = 1;
const GCP: usize = 2;

fn cents(cents: u64) -> PicoDollars {
    PicoDollars::DOLLAR.mul_div(cents, 100)
}

/// A class for Germany without a ceiling. By `costPerMillion` and by list price, the order is AWS, Azure, GCP.
fn shop(client_country: &str) -> FleetBuilder {
    three_areas()
        .region("aws/a", "DE", "europe", 800, 100)
        .region("azure/a", "DE", "europe", 800, 110)
        .region("gcp/a", "DE", "europe", 800, 120)
        .outside("north/frankfurt", "DE", "europe")
        .outside("south/munich", "DE", "europe")
        .group("clients", client_country, "europe")
        .vantage("north-1", "north/frankfurt")
        .vantage("south-1", "south/munich")
        .service("shop")
        .class("eu", only(&["DE"]), 0, &[("clients", 100)])
        .endpoints_everywhere(1)
}

fn economics() -> Economics {
    let pool = |index: usize| InstancePool {
        region: index.into(),
        list_price: cents([40, 100, 101][index]),
        spot_share: Bps::ZERO,
        spare: Bps::ZERO,
        watts: 100,
        carbon: Some(50_000),
    };
    let workloads = vec![Workload::compute_only(ClassIx(0), rps(100))];
    Economics { pools: (0..3).map(pool).collect(), workloads, ..Economics::default() }
}

fn fleet(client_country: &str, standby: Bps) -> Fleet {
    with_pods(Fleet { economics: Some(economics()), ..shop(client_country).build() }, standby)
}

/// Pods start at once, AWS holds any volumes, and traffic gets no cost decisions.
struct Market {
    world: World,
    quotes: Vec<Quote>,
    evaluation: CostEvaluation,
}

impl Market {
    fn new(fleet: Fleet) -> Self {
        Self { world: World::new(fleet), quotes: Vec::new(), evaluation: CostEvaluation::default() }
    }

    fn with_volumes(client_country: &str) -> Self {
        let mut fleet = fleet(client_country, Bps::ZERO);
        let regions = vec![RegionIx(2)];
        fleet.kubernetes.placements[0].volumes = Some(VolumeSettings {
            replicas: 10,
            backup_location: BackupLocation { name: "de".to_owned(), bucket: "de".to_owned(), regions, store: None },
            backup_every: Millis::HOUR,
            keep_for: Millis::HOUR,
            loss_max: Millis::HOUR,
            failover_after: Millis(1_000),
            fencing: Fencing::Lease,
            lease: Millis(1_000),
            copy_rate: 1_000,
            copy_timeout: Millis::HOUR,
        });
        Self::new(fleet)
    }

    fn economics(&mut self) -> &mut Economics {
        self.world.fleet.economics.as_mut().unwrap()
    }

    fn quote(&mut self, prices: [u64; 3]) {
        let at = self.world.wall();
        let reading = |price: u64| AcceptedValue { value: cents(price), at, fresh_until: at + Millis::HOUR };
        self.quotes = prices.map(|price| Quote { on_demand: Some(reading(price)), ..Quote::default() }).into();
    }

    fn pods(&self) -> PodView {
        let World { fleet, state, dead, .. } = &self.world;
        let clusters = vec![ClusterObservation::default(); 3];
        let mut view = PodView { clusters, plan_acknowledged: true, ..PodView::default() };
        for (pool, _) in fleet.pools() {
            let planned = state.plan.as_ref().and_then(|plan| plan.replicas_of(pool));
            let ready = planned.unwrap_or(0).max(fleet.placement_of(pool).min_replicas);
            view.pools.push(PoolObservation {
                fresh: !dead.contains(&fleet.cluster_of(pool).region),
                replicas: ready,
                ready,
                running: ready,
                has_address: true,
                ..PoolObservation::default()
            });
        }
        if let Some(settings) = &fleet.kubernetes.placements[0].volumes {
            view.volumes.push(VolumeSite { placement: PlacementIx(0), holder: PoolIx(0), bytes: 1, stopped: false });
            let holder = &mut view.pools[0];
            holder.replicas = settings.replicas;
            holder.ready = settings.replicas;
            holder.running = settings.replicas;
        }
        view
    }

    /// Evaluates cost and plans for 30 seconds. Each cycle gets the evaluation as a replay would.
    fn run(&mut self) {
        for _ in 0..60 {
            let CycleInput { fleet, mask, state, mut view, now } = self.world.input();
            view.pods = self.pods();
            view.cost = self.evaluation.clone();
            let input = CostInput {
                fleet: &fleet,
                mask: &mask,
                state: &state,
                view: &view,
                quotes: &self.quotes,
                writers: &[],
                policy: None,
                now,
            };
            let output = cost::evaluate(&input, &mut CostState::default(), &[], Millis(500));
            self.evaluation.cheapest = output.cheapest;
            self.evaluation.has_price_feed = output.has_price_feed;
            self.evaluation.intensities = cost::known_intensities(&fleet, &self.quotes);
            let recorded = encode_view(&Observations { cost: self.evaluation.clone(), ..Observations::default() });
            self.world.tick_with(500, |input| {
                input.view.pods = view.pods;
                input.view.cost = decode_view(&recorded).unwrap().cost;
            });
        }
    }

    fn lose_aws(&mut self) {
        self.run();
        self.world.kill("aws");
        self.run();
    }

    fn standby(&self) -> Option<usize> {
        self.world.report().pools.iter().position(|pool| pool.standby > 0)
    }
}

fn next_holder(report: &CycleReport) -> Option<usize> {
    report.pools.iter().position(|pool| pool.status == PoolStatus::WantsVolumes)
}

#[test]
fn standby_moves_only_to_save_the_economic_margin() {
    let mut market = Market::new(fleet("DE", Bps::FULL));
    for (prices, expected) in [
        ([40, 100, 101], AZURE),
        ([40, 100, 96], AZURE),
        ([200, 100, 96], AZURE),
        ([40, 100, 94], GCP),
        ([40, 100, 104], GCP),
        ([40, 100, 106], AZURE),
    ] {
        market.quote(prices);
        market.run();
        assert_eq!(market.standby(), Some(expected), "{prices:?}");
    }
}

#[test]
fn order_has_a_margin_only_with_a_standby_and_a_price_feed() {
    for (standby, has_feed, second) in [(Bps::FULL, true, AZURE), (Bps::ZERO, true, GCP), (Bps::FULL, false, GCP)] {
        let mut market = Market::new(fleet("DE", standby));
        market.run();
        market.economics().pools[GCP].list_price = cents(99);
        if has_feed {
            market.quote([40, 100, 99]);
        }
        market.run();
        let order = market.evaluation.cheapest.iter().map(|region| region.at());
        assert_eq!(order.filter(|region| *region <= GCP).nth(1), Some(second), "{standby:?} {has_feed}");
        assert_eq!(market.evaluation.has_price_feed, has_feed);
    }
}

fn with_local_data() -> Fleet {
    let mut fleet = fleet("DE", Bps::ZERO);
    let kubernetes = &mut fleet.kubernetes;
    kubernetes.placements[0].min_replicas = 10;
    kubernetes.placements[0].zero_minimum = false;
    let leaders = vec![Leader { placement: PlacementIx(0), size: FollowerSize::PerPod(rps(100)) }];
    let store = Placement {
        name: "store".to_owned(),
        deployment: DeploymentName { namespace: "shop".to_owned(), name: "store".to_owned() },
        role: WorkloadRole::Follower { leaders },
        has_local_data: true,
        ..kubernetes.placements[0].clone()
    };
    kubernetes.placements.push(store);
    for cluster in 0..3 {
        kubernetes.pools.push(PodPool { placement: PlacementIx(1), cluster: ClusterIx(cluster), endpoint: None });
    }
    fleet
}

#[test]
fn first_home_of_a_single_cluster_application_is_within_the_ceiling() {
    let mut market = Market::new(with_local_data());
    market.economics().workloads[0].carbon_ceiling = Some(200_000);
    market.economics().pools[0].carbon = Some(700_000);
    market.run();
    assert_eq!(market.world.plan().splits[0].share(AZURE.into()), Bps::FULL);
}

#[test]
fn single_cluster_application_fails_over_by_current_prices() {
    for (prices, expected) in [([40, 100, 150], AZURE), ([40, 150, 100], GCP)] {
        let mut market = Market::new(with_local_data());
        market.quote(prices);
        market.lose_aws();
        assert_eq!(market.world.plan().splits[0].share(expected.into()), Bps::FULL, "{prices:?}");
    }
}

/// The region that takes nearly all of the shop from a dead AWS, when a class of lower priority fills every region.
fn receiver_after_preemption(ceiling: Option<u64>, evaluation: &CostEvaluation) -> Option<usize> {
    let builder = shop("DE").service("reports").class("eu", only(&["DE"]), 1, &[("clients", 5_000)]);
    let mut economics = economics();
    economics.workloads[0].carbon_ceiling = ceiling;
    let mut world = World::new(Fleet { economics: Some(economics), ..builder.endpoints_everywhere(1).build() });
    for step in 0..120 {
        if step == 60 {
            world.kill("aws");
        }
        world.tick_with(500, |input| input.view.cost = evaluation.clone());
    }
    (0..3).find(|region| world.plan().splits[0].share((*region).into()).get() > 9_000)
}

#[test]
fn preemption_follows_the_ceiling_and_the_prices_of_a_feed() {
    let cheapest = [0, GCP, AZURE, 3, 4].map(RegionIx::from).to_vec();
    let listed = CostEvaluation { cheapest, ..CostEvaluation::default() };
    assert_eq!(receiver_after_preemption(None, &listed), Some(AZURE));
    assert_eq!(receiver_after_preemption(None, &CostEvaluation { has_price_feed: true, ..listed }), Some(GCP));
    let grid = |region: usize| GridIntensity { region: region.into(), milligrams: [50_000, 700_000, 50_000][region] };
    let dirty_azure = CostEvaluation { intensities: (0..3).map(grid).collect(), ..CostEvaluation::default() };
    assert_eq!(receiver_after_preemption(Some(200_000), &dirty_azure), Some(GCP));
}

#[test]
fn volumes_fail_over_by_current_prices() {
    let mut market = Market::with_volumes("DE");
    market.quote([40, 150, 100]);
    market.lose_aws();
    assert_eq!(next_holder(market.world.report()), Some(GCP));
}

#[test]
fn volumes_keep_the_declared_order_without_a_price_feed() {
    let mut market = Market::with_volumes("DE");
    market.economics().pools[AZURE].list_price = cents(150);
    market.lose_aws();
    assert!(!market.evaluation.has_price_feed);
    assert_eq!(next_holder(market.world.report()), Some(AZURE));
}

#[test]
fn volumes_prefer_the_ceiling_to_the_price_with_or_without_permitted_clients() {
    for client_country in ["DE", "NL"] {
        for (grams_in_azure, expected) in [(200, AZURE), (201, GCP)] {
            let mut market = Market::with_volumes(client_country);
            market.economics().workloads[0].carbon_ceiling = Some(200_000);
            market.economics().pools[AZURE].carbon = Some(grams_in_azure * 1_000);
            market.quote([40, 100, 150]);
            market.lose_aws();
            assert_eq!(next_holder(market.world.report()), Some(expected), "{client_country} {grams_in_azure}");
        }
    }
}
