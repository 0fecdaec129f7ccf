//! Moving clients between edges, and the fleet and world that those tests share.

mod answers;
mod demand;
mod lint;
mod lockouts;
mod previews;
mod verdicts;

use crate::fixtures::failing_if;
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;

const TTL_MS: u64 = 15_000;
const EU: ClassIx = ClassIx(0);
const NAME: DnsNameIx = DnsNameIx(0);

/// Three clouds with one region and one prober each. Every group is nearest to the region that hosts it. `de` and `nl`
/// each have 100 requests a second, and the only class may not enter the country of `us`.
fn fleet_with_tiers(tiers: &[&[&str]]) -> Fleet {
    let mut fleet = three_areas()
        .region("aws/a", "DE", "europe", 800, 100)
        .region("azure/a", "NL", "us", 800, 100)
        .region("gcp/a", "DE", "asia", 800, 100)
        .group("de", "DE", "europe")
        .group("nl", "NL", "us")
        .group("spare", "DE", "asia")
        .group("us", "US", "us")
        .service("shop")
        .class("eu", only(&["DE", "NL"]), 0, &[("de", 100), ("nl", 100)])
        .endpoints_everywhere(1)
        .vantage("aws-1", "aws/a")
        .vantage("azure-1", "azure/a")
        .vantage("gcp-1", "gcp/a")
        .build();
    for (index, location) in ["aws/a", "azure/a", "gcp/a", "gcp/a"].into_iter().enumerate() {
        let edge = edge_in(&fleet, index.into(), location);
        fleet.ingress.edges.push(edge);
    }
    let member = |group: &&str| EdgeWeight { edge: edge(&fleet, group), weight: 1 };
    let tiers = tiers.iter().map(|tier| tier.iter().map(member).collect()).collect();
    fleet.ingress.names.push(DnsName {
        name: "eu.gslb.example".to_owned(),
        host: "shop.example".to_owned(),
        ttl: Millis(TTL_MS),
        classes: vec![EU],
        lists_classes: false,
        provider_delay: None,
        probe: Default::default(),
        tiers,
    });
    let server = |cloud: &str| DnsServer {
        name: name(cloud),
        host: format!("{cloud}.ns.example"),
        addresses: Vec::new(),
        region: Some(region(&fleet, &format!("{cloud}/a"))),
    };
    let servers = vec![server("aws"), server("gcp")];
    let hostmaster = "hostmaster.example".to_owned();
    fleet.ingress.zones.push(DnsZone { name: "gslb.example".to_owned(), hostmaster, servers, geography: Vec::new() });
    fleet
}

fn fleet() -> Fleet {
    fleet_with_tiers(&[&["de", "nl"], &["us"], &["spare"]])
}

fn edge_in(fleet: &Fleet, group: GroupIx, location: &str) -> Edge {
    let clients = &fleet.groups[group.at()];
    let location_of_clients = EdgeLocation::Addresses(vec![[192, 0, 2, 10 + group.at() as u8].into()]);
    let check = fleet.services[0].check.clone();
    Edge {
        group: clients.name.clone(),
        area: clients.area,
        jurisdiction: clients.jurisdiction,
        region: Some(region(fleet, location)),
        public: Some(PublicAddress { location: location_of_clients, port: 443, check }),
        demand: vec![ClassDemand { class: EU, load: fleet.demand(EU, group) }],
    }
}

fn edge(fleet: &Fleet, group: &str) -> EdgeIx {
    fleet.ingress.edge(group).unwrap()
}

/// Replaces the listed endpoints with pools whose pods take 10 requests a second each.
pub(crate) fn with_pods(mut fleet: Fleet, standby: Bps) -> Fleet {
    let service = ServicePort { namespace: "shop".to_owned(), name: "shop".to_owned(), port: "http".to_owned() };
    fleet.kubernetes.placements.push(Placement {
        name: "shop/eu".to_owned(),
        classes: vec![EU],
        deployment: DeploymentName { namespace: "shop".to_owned(), name: "shop".to_owned() },
        role: WorkloadRole::Server { service, per_pod: rps(10), standby },
        scaled_by: Scaler::Tidegate,
        min_replicas: 0,
        zero_minimum: true,
        is_estimated: false,
        is_optional: false,
        has_local_data: false,
        move_within: None,
        start_time: Millis(1_000),
        ready_timeout: Millis(600_000),
        scale_down_after: Millis(2_000),
        stateful_set: false,
        volumes: None,
    });
    for (index, endpoint) in fleet.endpoints.iter_mut().enumerate() {
        endpoint.host.clear();
        endpoint.port = 0;
        fleet.kubernetes.clusters.push(Cluster {
            name: name(&format!("cluster-{index}")),
            region: endpoint.region,
            pods_max: 100,
            start_rate: 10,
            reach: Reach::Pods,
            node_autoscaling: true,
            storage: Default::default(),
        });
        let pool = PodPool { placement: PlacementIx(0), cluster: index.into(), endpoint: Some(index.into()) };
        fleet.kubernetes.pools.push(pool);
    }
    fleet
}

/// A [`World`] whose probers also probe edges. Every cycle is linted, and repeated to check that it is idempotent.
struct EdgeWorld {
    w: World,
    /// Groups or addresses that fail their probes. The edges in dead regions fail too.
    failing: Vec<&'static str>,
    /// Groups that no prober has a result for.
    unseen: Vec<&'static str>,
    /// The groups that report their load, in index order, with their requests per second.
    loads: Vec<(&'static str, u64)>,
    /// By pool: the ready pods.
    ready: Vec<u32>,
    /// Whether pods become ready one cycle after the plan wants them.
    starts_pods: bool,
    quotas: Option<CellView>,
}

impl EdgeWorld {
    fn new(fleet: Fleet) -> Self {
        Self {
            ready: vec![0; fleet.kubernetes.pools.len()],
            w: World::new(fleet),
            failing: Vec::new(),
            unseen: Vec::new(),
            loads: Vec::new(),
            starts_pods: true,
            quotas: None,
        }
    }

    /// A world in which the first plan's waits are over.
    fn steady(fleet: Fleet) -> Self {
        let mut world = Self::new(fleet);
        world.run(20_000);
        world
    }

    /// Runs one cycle on the input as `edit` leaves it.
    fn tick_with(&mut self, ms: u64, edit: impl FnOnce(&mut CycleInput)) {
        if self.starts_pods
            && let Some(plan) = &self.w.state.plan
        {
            for replicas in &plan.replicas {
                self.ready[replicas.pool.at()] = replicas.count;
            }
        }
        let fleet = &self.w.fleet;
        let probes: Vec<TargetState> = fleet.ingress.targets().iter().map(|target| self.probe(target)).collect();
        let loads: Vec<_> = self.loads.iter().map(|(name, load)| (EU, group(fleet, name), rps(*load))).collect();
        let pods = self.pods();
        let quotas = self.quotas.clone();
        self.w.tick_with(ms, |input| {
            for report in input.view.reports.iter_mut().flatten() {
                report.targets.extend(&probes);
            }
            input.view.measured_load = loads;
            input.view.pods = pods;
            input.view.cell = quotas;
            edit(input);
        });
        self.w.repeat_cycle();
    }

    fn probe(&self, target: &EdgeTarget<'_>) -> TargetState {
        let edge = &self.w.fleet.ingress.edges[target.edge.at()];
        let is_named = |name: &&str| *name == edge.group.as_str() || *name == target.host;
        if self.unseen.iter().any(is_named) {
            return TargetState::Unseen;
        }
        failing_if(self.failing.iter().any(is_named) || edge.region.is_some_and(|at| self.w.dead.contains(&at)))
    }

    fn pods(&self) -> PodView {
        let fleet = &self.w.fleet;
        let observe = |ready: &u32| PoolObservation {
            fresh: true,
            replicas: *ready,
            ready: *ready,
            running: *ready,
            has_address: true,
            ..PoolObservation::default()
        };
        PodView {
            clusters: vec![ClusterObservation::default(); self.ready.len()],
            pools: self.ready.iter().map(observe).collect(),
            plan_acknowledged: true,
            measured_groups: self.loads.iter().map(|(name, _)| group(fleet, name)).collect(),
            receiving: vec![(EU, region(fleet, "azure/a"))],
            ..PodView::default()
        }
    }

    fn tick(&mut self) {
        self.tick_with(500, |_| ());
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 500 {
            self.tick();
        }
    }

    /// The input of the last cycle, with the state that it left.
    fn input(&self) -> CycleInput {
        let (input, _) = self.w.last.as_ref().unwrap();
        CycleInput { state: self.w.state.clone(), ..input.clone() }
    }

    fn edge(&self, group: &str) -> EdgeIx {
        edge(&self.w.fleet, group)
    }

    fn dns(&self) -> &DnsPlan {
        &self.w.plan().dns
    }

    /// The shares of `de`, `nl` and `spare`, in basis points.
    fn shares(&self) -> [u16; 3] {
        let answers = self.dns().name(NAME).unwrap();
        ["de", "nl", "spare"].map(|group| answers.edge(self.edge(group)).map_or(0, |share| share.share.get()))
    }

    fn status(&self, group: &str) -> EdgeStatus {
        self.dns().name(NAME).unwrap().edge(self.edge(group)).unwrap().status
    }

    fn health(&self, group: &str) -> Health {
        self.w.output().edge_verdicts[self.edge(group).at()].health
    }

    /// The planned demand of a group in whole requests per second, if clients have moved.
    fn demand(&self, name: &str) -> Option<u64> {
        let group = group(&self.w.fleet, name);
        self.dns().demand.iter().find(|entry| entry.group == group).map(|entry| entry.load.0 / 1_000)
    }

    fn drain(&mut self, group: &str) -> Drain {
        let id = self.w.intents.drains.len() as u64 + 1;
        let scope = Scope::Edge(self.edge(group));
        self.w.drain(id, scope)
    }

    fn wait(&self) -> Option<&Reason> {
        self.w.report().name_waits.first().map(|wait| &wait.reason)
    }

    fn has_alarm(&self, alarm: &Alarm) -> bool {
        self.w.report().alarms.contains(alarm)
    }
}
