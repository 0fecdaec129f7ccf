//! Simulated edges. Each spreads its group's declared demand by the published weights and sends a load report every
//! second.
//!
//! Models ejection after three consecutive failures. Retries and spill are not counted at their destination.

use crate::faults;
use crate::units::{MILLI, Nanos, SECOND, Share};
use crate::world::World;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tidegate_controller::{ClassLoad, EndpointLoad, EndpointLoads, LoadEvent, RegionLoad};
use tidegate_domain::{ClassSplit, EndpointIx, Fleet, GroupIx, Millis, Plan, RegionIx, ServiceIx, Serving};

/// Edges per client group.
pub(crate) const EDGES_PER_GROUP: usize = 3;
/// Consecutive failures before an endpoint is ejected, and for how long. Matches the shipped bootstrap.
const EJECTED_AFTER: u64 = 3;
const EJECTED_FOR: Nanos = 5 * SECOND;
/// Latency of a successful request in milliseconds, before faults multiply it.
const ANSWER_MS: u64 = 20;
/// Latency from an edge to the server.
pub(crate) const REPORT_LATENCY: Nanos = 20 * MILLI;

/// The client group of an edge: they are numbered group by group.
pub(crate) fn group(edge: usize) -> GroupIx {
    GroupIx::from(edge / EDGES_PER_GROUP)
}
/// An edge's name.
pub(crate) fn name(fleet: &Fleet, edge: usize) -> String {
    format!("{}-{}", fleet.groups[group(edge).at()].name, edge % EDGES_PER_GROUP + 1)
}

#[derive(Default)]
struct Edge {
    name: String,
    /// Its newest load report stream.
    stream: u64,
    ejected: BTreeMap<EndpointIx, Nanos>,
    /// This second's results by endpoint.
    rows: Vec<EndpointLoad>,
}

pub(crate) struct Edges {
    all: Vec<Edge>,
    by_region: BTreeMap<(usize, RegionIx), Vec<EndpointIx>>,
    /// For each fault that follows the traffic, the plan when it began.
    followed: BTreeMap<usize, Arc<Plan>>,
}

impl Edges {
    pub(crate) fn new(fleet: &Fleet, enabled: bool) -> Self {
        let groups = if enabled { fleet.groups.len() } else { 0 };
        let edge = |edge: usize| Edge { name: name(fleet, edge), ..Edge::default() };
        let mut by_region: BTreeMap<(usize, RegionIx), Vec<EndpointIx>> = BTreeMap::new();
        for (i, e) in fleet.endpoints.iter().enumerate() {
            by_region.entry((e.service.at(), e.region)).or_default().push(i.into());
        }
        let all = (0..groups * EDGES_PER_GROUP).map(edge).collect();
        Self { all, by_region, followed: BTreeMap::new() }
    }

    /// Records the start of a fault that follows the traffic.
    pub(crate) fn follow(&mut self, fault: usize, plan: Option<Arc<Plan>>) {
        self.followed.insert(fault, plan.unwrap_or_default());
    }
}

/// The window for recent requests, and how long a failing location may stay avoided.
const RECENT_WINDOW: Nanos = 5 * SECOND;
const AVOIDED_FOR: Nanos = 60 * SECOND;
/// Minimum number of failed requests before a location counts as failing.
const ERRORS_MIN: u64 = 5;

/// Results of one class's requests from one edge to one region in one second.
struct Served {
    issued: u64,
    errors: u64,
    /// Total latency of the successful requests.
    took: Millis,
}

/// A service in a region, or one endpoint of it.
pub(crate) type LoadKey = (ServiceIx, RegionIx, Option<EndpointIx>);
/// Requests and failures.
type Counts = BTreeMap<LoadKey, (u64, u64)>;

/// Request totals over all edges, by second and location.
#[derive(Debug, Default)]
pub(crate) struct RequestHistory {
    seconds: VecDeque<(Nanos, Counts)>,
    /// The last time at least half of the recent requests had failed.
    failed: BTreeMap<LoadKey, Nanos>,
}

impl RequestHistory {
    /// Records this second's totals.
    fn record(&mut self, now: Nanos, counts: Counts) {
        self.seconds.push_back((now, counts));
        while self.seconds.front().is_some_and(|(at, _)| at + RECENT_WINDOW < now) {
            self.seconds.pop_front();
        }
        let mut sums = Counts::new();
        // Try every window that ends now, since the server's may have begun later.
        for (_, counts) in self.seconds.iter().rev() {
            for (key, (issued, errors)) in counts {
                let sum = sums.entry(*key).or_default();
                *sum = (sum.0 + issued, sum.1 + errors);
                if sum.1 >= ERRORS_MIN && sum.1 * 2 >= sum.0 {
                    self.failed.insert(*key, now);
                }
            }
        }
    }

    /// Services in regions, and endpoints, that edges have reason to avoid.
    pub(crate) fn failing(&self, now: Nanos) -> BTreeSet<LoadKey> {
        self.failed.iter().filter(|(_, at)| *at + AVOIDED_FOR >= now).map(|(key, _)| *key).collect()
    }
}

impl World {
    /// The plan that an edge uses.
    fn used_by(&self, edge: usize) -> Option<Arc<Plan>> {
        if self.is_clustered() {
            Some(Arc::clone(&self.subscribers[edge].uses.as_ref()?.plan))
        } else {
            self.monitor.plan.clone()
        }
    }

    /// Simulates one second of traffic and sends each edge's load report.
    pub(crate) fn traffic(&mut self) {
        if self.monitor.plan.is_none() {
            return;
        }
        let fleet = Arc::clone(&self.fleet);
        let (first, several) = (self.server_at(), self.is_clustered());
        let incarnation = self.incarnation(first);
        let mut edges = std::mem::take(&mut self.edges.all);
        // Edges are on the larger side of a partition.
        let partitioned = !several && self.network.is_partitioned(first);
        let mut counts = Counts::new();
        for (i, edge) in edges.iter_mut().enumerate() {
            let Some(plan) = self.used_by(i) else { continue };
            let (mut classes, group) = (Vec::new(), group(i));
            edge.rows.clear();
            for split in plan.splits.iter().filter(|s| s.group == group) {
                classes.extend(self.sent(&fleet, &plan, split, edge, &mut counts));
            }
            let single_server = (!partitioned).then_some((0, incarnation));
            let Some((server, stream)) = (if several { self.reports_to(i) } else { single_server }) else { continue };
            let name = edge.name.clone();
            if edge.stream != stream {
                edge.stream = stream;
                self.send_load(server, LoadEvent::Opened { edge: name.clone(), stream });
            }
            let group = fleet.groups[group.at()].name.to_string();
            let endpoints = EndpointLoads { revision: fleet.revision, rows: std::mem::take(&mut edge.rows) };
            self.send_load(server, LoadEvent::Reported { edge: name, group, stream, classes, endpoints });
        }
        self.edges.all = edges;
        if !partitioned {
            self.monitor.requests.record(self.now, counts);
        }
    }

    /// One edge's load for one class over the last second. `None` if the class is not routed.
    fn sent(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        split: &ClassSplit,
        edge: &mut Edge,
        counts: &mut Counts,
    ) -> Option<ClassLoad> {
        let Serving::Routed { shed } = split.serving else { return None };
        let demand = fleet.demand(split.class, split.group).0 / EDGES_PER_GROUP as u64;
        let dropped = shed.of(demand) / 1_000;
        let mut regions = Vec::new();
        for weight in &split.weights {
            let milli = weight.share.of(demand - shed.of(demand));
            // Round the fractional request up at random.
            let more = u64::from(self.rng.random_range(0..1_000) < milli % 1_000);
            let first_row = edge.rows.len();
            let Served { issued, errors, took } =
                self.served(fleet, plan, split, weight.region, milli / 1_000 + more, edge);
            if issued > 0 {
                let service = fleet.classes[split.class.at()].service;
                let sum = counts.entry((service, weight.region, None)).or_default();
                *sum = (sum.0 + issued, sum.1 + errors);
                for row in &edge.rows[first_row..] {
                    let sum = counts.entry((service, weight.region, Some(row.endpoint))).or_default();
                    *sum = (sum.0 + row.issued, sum.1 + row.errors);
                }
                let region = fleet.regions[weight.region.at()].name.to_string();
                regions.push(RegionLoad { region, issued, errors, open: 0, timed: issued - errors, took });
            }
        }
        Some(ClassLoad { class: fleet.class_name(split.class), interval: Millis(1_000), dropped, regions })
    }

    /// Simulates requests to one region, round-robin over its endpoints. Three consecutive failures eject an endpoint;
    /// if all are ejected, nothing is sent.
    fn served(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        split: &ClassSplit,
        region: RegionIx,
        requests: u64,
        edge: &mut Edge,
    ) -> Served {
        let now = self.now;
        edge.ejected.retain(|_, until| *until > now);
        let service = fleet.classes[split.class.at()].service.at();
        let endpoints = self.edges.by_region.get(&(service, region)).map_or(&[][..], Vec::as_slice);
        let mut rotation: Vec<(EndpointIx, u32, u64, u64)> = endpoints
            .iter()
            .filter(|e| !plan.excluded_endpoints.contains(e) && !edge.ejected.contains_key(e))
            .map(|e| (*e, self.fails(fleet, *e, split), 0, self.latency_ms(fleet, *e)))
            .collect();
        let mut rows: BTreeMap<EndpointIx, EndpointLoad> = BTreeMap::new();
        let mut next = 0;
        for _ in 0..requests {
            if rotation.is_empty() {
                break;
            }
            next = (next + 1) % rotation.len();
            let (endpoint, error_ppm, in_a_row, latency_ms) = &mut rotation[next];
            let (endpoint, took) = (*endpoint, Millis(0));
            let row = rows.entry(endpoint).or_insert(EndpointLoad { endpoint, issued: 0, errors: 0, timed: 0, took });
            row.issued += 1;
            if self.rng.random_range(0..Share::ALL) >= *error_ppm {
                *in_a_row = 0;
                (row.timed, row.took) = (row.timed + 1, Millis(row.took.0 + *latency_ms));
                continue;
            }
            row.errors += 1;
            *in_a_row += 1;
            if *in_a_row >= EJECTED_AFTER {
                edge.ejected.insert(endpoint, now + EJECTED_FOR);
                rotation.swap_remove(next);
            }
        }
        let sum = |field: fn(&EndpointLoad) -> u64| rows.values().map(field).sum();
        let served = Served { issued: sum(|r| r.issued), errors: sum(|r| r.errors), took: Millis(sum(|r| r.took.0)) };
        edge.rows.extend(rows.into_values());
        served
    }

    /// The latency of a successful request, in milliseconds.
    fn latency_ms(&self, fleet: &Fleet, endpoint: EndpointIx) -> u64 {
        ANSWER_MS * u64::from(faults::slowdown(&self.faults, fleet, endpoint))
    }

    /// The share of the split's requests that fail at an endpoint, in millionths.
    fn fails(&self, fleet: &Fleet, endpoint: EndpointIx, split: &ClassSplit) -> u32 {
        let region = fleet.endpoints[endpoint.at()].region;
        let gained_traffic = |fault: usize| {
            let then = self.edges.followed.get(&fault);
            let share = |plan: &Plan| plan.split(split.class, split.group).map(|s| s.share(region));
            then.is_some_and(|then| self.monitor.plan.as_ref().is_some_and(|now| share(now) > share(then)))
        };
        faults::failing(&self.faults, fleet, endpoint, split.group, gained_traffic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{one_fault, world_at};

    /// Requests and errors per region for one second of traffic at `at` ms, without reporting to the server.
    fn counted(what: &str, target: &str, at: u64) -> BTreeMap<String, (u64, u64)> {
        let fault = format!("at: 35500ms, lasts: 20s, what: {what}, of: {target}");
        let mut world = world_at(&one_fault("60s", &fault, "falseRegionVerdicts: 0"), 1, at * MILLI);
        let (fleet, plan) = (Arc::clone(&world.fleet), world.monitor.plan.clone().unwrap());
        let mut edges = std::mem::take(&mut world.edges.all);
        let mut sums: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for (i, edge) in edges.iter_mut().enumerate() {
            for split in plan.splits.iter().filter(|s| s.group == group(i)) {
                let class = world.sent(&fleet, &plan, split, edge, &mut Counts::new());
                for load in class.into_iter().flat_map(|class| class.regions) {
                    let sum = sums.entry(load.region).or_default();
                    *sum = (sum.0 + load.issued, sum.1 + load.errors);
                }
            }
        }
        sums
    }

    #[test]
    fn edges_send_the_declared_demand_and_count_what_fails() {
        let healthy = counted("lies, share: 40 %", "aws", 34_000);
        let all: u64 = healthy.values().map(|(issued, _)| issued).sum();
        assert!((390..=410).contains(&all), "400 rps are declared: {all}");
        assert!(healthy.values().all(|(_, errors)| *errors == 0), "{healthy:?}");
        let lying = counted("lies, share: 40 %", "aws", 35_700);
        for (region, (issued, errors)) in &lying {
            let part = errors * 100 / issued;
            assert!(if region.starts_with("aws/") { (20..60).contains(&part) } else { part == 0 }, "{lying:?}");
        }
        let dead = counted("down, how: refuse", "aws", 35_700);
        let (issued, errors) = dead["aws/eu-central-1"];
        assert!(issued == errors && issued < healthy["aws/eu-central-1"].0, "dead endpoints are ejected: {dead:?}");
    }
}
