//! Sends each second's requests through the edges, and reports their load.

use crate::check::limits::within_limits_as_published;
use crate::edges::{Counts, Edge, judged};
use crate::faults;
use crate::units::{MILLI, Nanos, SECOND, Share};
use crate::world::World;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{ClassLoad, EndpointLoad, EndpointLoads, Judgement, LoadEvent, RegionLoad};
use tidegate_domain::{ClassSplit, EndpointIx, Fleet, Millis, Plan, RegionIx, Serving};

/// Regions that one request may fail in, and the time after which each attempt fails. Matches the shipped example.
const ATTEMPTS: usize = 4;
const PER_TRY_TIMEOUT_MS: u64 = 250;
/// Consecutive failures before an endpoint is ejected, and for how long. Matches the shipped bootstrap.
const EJECTED_AFTER: u64 = 3;
const EJECTED_FOR: Nanos = 5 * SECOND;

/// Results of one class's requests from one edge to one region in one second.
struct Served {
    issued: u64,
    errors: u64,
    judgement: Option<Judgement>,
}

impl Served {
    /// Sums `rows`, and adds them to the edge's next report.
    fn of(rows: Vec<EndpointLoad>, judgement: Option<Judgement>, edge: &mut Edge) -> Self {
        let sum = |field: fn(&EndpointLoad) -> u64| rows.iter().map(field).sum();
        let served = Self { issued: sum(|r| r.issued), errors: sum(|r| r.errors), judgement };
        edge.rows.extend(rows);
        served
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

    /// Shedding follows a rate that is measured over twelve seconds, so an excess may last that long and one more plan.
    fn check_published_limits(&mut self, committed: &Arc<Plan>) {
        const EXCESS_MAX: Nanos = 15 * SECOND;
        let offered = |split: &ClassSplit| self.arriving_demand(committed, split.class, split.group);
        let result = within_limits_as_published(&self.fleet, committed, &Arc::clone(committed).enforced(), offered);
        if result.is_ok() {
            self.edges.within_limits_at = self.now;
        } else if self.now > self.edges.within_limits_at + EXCESS_MAX {
            self.monitor.check(self.now, result);
        }
    }

    /// Simulates one second of traffic and sends each edge's load report.
    pub(crate) fn traffic(&mut self) {
        let Some(committed) = self.monitor.plan.clone() else { return };
        self.check_published_limits(&committed);
        let fleet = Arc::clone(&self.fleet);
        let (first, several) = (self.server_at(), self.is_clustered());
        let incarnation = self.incarnation(first);
        let mut edges = std::mem::take(&mut self.edges.all);
        // Edges are on the larger side of a partition.
        let partitioned = !several && self.network.is_partitioned(first);
        let mut counts = Counts::new();
        for (i, edge) in edges.iter_mut().enumerate() {
            let Some(plan) = self.used_by(i) else { continue };
            if fleet.edge_of(self.edges.ids[i].group).is_some_and(|public| !self.is_edge_alive(public)) {
                continue;
            }
            if faults::is_frozen(&self.faults) {
                edge.missed += 1;
                continue;
            }
            let (mut classes, group) = (Vec::new(), self.edges.ids[i].group);
            edge.rows.clear();
            for split in plan.splits.iter().filter(|s| s.group == group) {
                classes.extend(self.sent(&fleet, &plan, split, edge, &mut counts));
            }
            edge.missed = 0;
            let single_server = (!partitioned).then_some((0, incarnation));
            let Some((server, stream)) = (if several { self.reports_to(i) } else { single_server }) else { continue };
            let name = self.edges.ids[i].name.clone();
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

    /// One edge's load for one class since its last report. `None` if the class is not routed.
    fn sent(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        split: &ClassSplit,
        edge: &mut Edge,
        counts: &mut Counts,
    ) -> Option<ClassLoad> {
        let Serving::Routed { shed } = split.serving else { return None };
        let seconds = 1 + edge.missed;
        let demand = self.arriving_demand(plan, split.class, split.group) * seconds / self.edges.ids[edge.number].peers;
        let dropped = if shed.get() == 0 { 0 } else { self.whole_requests(shed.of(demand)) };
        let (mut regions, first_row) = (BTreeMap::<RegionIx, RegionLoad>::new(), edge.rows.len());
        for weight in &split.weights {
            let mut requests = self.whole_requests(weight.share.of(demand - shed.of(demand)));
            // Requests that fail or find no endpoint go to the split's other regions, and then to its spill.
            let siblings = split.weights.iter().map(|w| w.region).filter(|region| *region != weight.region);
            let mut attempts = 0;
            for region in [weight.region].into_iter().chain(siblings).chain(split.spill.iter().flatten().copied()) {
                let Served { issued, errors, judgement } = self.served(fleet, plan, split, region, requests, edge);
                if issued > 0 {
                    let load = regions.entry(region).or_default();
                    (load.issued, load.errors) = (load.issued + issued, load.errors + errors);
                    load.successful = Some(load.issued - load.errors);
                    load.judgement = judgement;
                }
                (requests, attempts) = (requests + errors - issued, attempts + usize::from(errors > 0));
                if !self.edges.retries || requests == 0 || attempts == ATTEMPTS {
                    break;
                }
            }
        }
        for row in &edge.rows[first_row..] {
            let endpoint = &fleet.endpoints[row.endpoint.at()];
            for part in [None, Some(row.endpoint)] {
                let sum = counts.entry((endpoint.service, endpoint.region, part)).or_default();
                *sum = (sum.0 + row.issued, sum.1 + row.errors);
            }
        }
        let named =
            |(r, load): (RegionIx, RegionLoad)| RegionLoad { region: fleet.regions[r.at()].name.to_string(), ..load };
        let regions = regions.into_iter().map(named).collect();
        Some(ClassLoad { class: fleet.class_name(split.class), interval: Millis(seconds * 1_000), dropped, regions })
    }

    /// Rounds a fractional request up at random, so that a low rate is right on average.
    fn whole_requests(&mut self, milli: u64) -> u64 {
        milli / 1_000 + u64::from(self.rng.random_range(0..1_000) < milli % 1_000)
    }

    /// Simulates requests to one region, round-robin over its endpoints. Three consecutive failures make Envoy eject one;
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
        let mut rotation: Vec<(EndpointIx, u32, u64)> = endpoints
            .iter()
            .filter(|e| !plan.excluded_endpoints.contains(e) && !edge.ejected.contains_key(e))
            .map(|e| (*e, self.fails(fleet, *e, split), 0))
            .collect();
        if let Some(judges) = &mut edge.judges {
            let judge = judges.entry(service.into()).or_default();
            let targets: Vec<judged::Target> = rotation.iter().map(|(endpoint, ppm, _)| (*endpoint, *ppm)).collect();
            let name = fleet.regions[region.at()].name.to_string();
            let now = Duration::from_nanos(now);
            let (rows, judgement) = judged::send(judge, &name, &targets, requests, now, &mut self.rng);
            return Served::of(rows, Some(judgement), edge);
        }
        let mut rows: BTreeMap<EndpointIx, EndpointLoad> = BTreeMap::new();
        let mut next = 0;
        for request in 0..requests {
            if rotation.is_empty() {
                break;
            }
            next = (next + 1) % rotation.len();
            let (endpoint, error_ppm, in_a_row) = &mut rotation[next];
            let endpoint = *endpoint;
            let row =
                rows.entry(endpoint).or_insert(EndpointLoad { endpoint, issued: 0, errors: 0, is_failing: false });
            row.issued += 1;
            // One request was in flight while the edge itself was stalled.
            let frozen_ms = if request == 0 { edge.missed * 1_000 } else { 0 };
            let stalled_ms = frozen_ms + faults::stall_delay(&self.faults, now, &mut self.rng) / MILLI;
            if self.rng.random_range(0..Share::ALL) >= *error_ppm && stalled_ms < PER_TRY_TIMEOUT_MS {
                *in_a_row = 0;
                continue;
            }
            row.errors += 1;
            *in_a_row += 1;
            if *in_a_row >= EJECTED_AFTER {
                edge.ejected.insert(endpoint, now + EJECTED_FOR);
                rotation.swap_remove(next);
            }
        }
        Served::of(rows.into_values().collect(), None, edge)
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
    use crate::fixtures::{scenario_with, world_at};

    /// Requests and errors per region for one second of traffic at `at` ms, without reporting to the server.
    fn counted(what: &str, target: &str, at: u64) -> BTreeMap<String, (u64, u64)> {
        counted_with("retries: false", what, target, at)
    }

    fn counted_with(keys: &str, what: &str, target: &str, at: u64) -> BTreeMap<String, (u64, u64)> {
        let fault = format!("at: 35500ms, lasts: 20s, what: {what}, of: {target}");
        let keys = format!("{keys}, lasts: 60s, faults: [{{ {fault} }}], expect: {{ falseRegionVerdicts: 0 }}");
        let mut world = world_at(&scenario_with(&keys), 1, at * MILLI);
        let (fleet, plan) = (Arc::clone(&world.fleet), world.monitor.plan.clone().unwrap());
        let mut edges = std::mem::take(&mut world.edges.all);
        let mut sums: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for (i, edge) in edges.iter_mut().enumerate() {
            let group = world.edges.ids[i].group;
            for split in plan.splits.iter().filter(|s| s.group == group) {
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
    fn retries_serve_all_demand_and_stalls_cause_timeouts_everywhere() {
        let retried = counted_with("retries: true, proxies: { edge-de: 1 }", "down, how: refuse", "aws", 35_700);
        let served: u64 = retried.values().map(|(issued, errors)| issued - errors).sum();
        assert!((390..=410).contains(&served) && retried["aws/eu-central-1"].1 > 0, "{retried:?}");
        for (delay, fails) in [("200ms", false), ("800ms", true)] {
            let stalled = counted(&format!("stall, delay: {delay}"), "everything", 35_700);
            assert!(stalled.values().all(|(_, errors)| (*errors > 0) == fails), "{delay}: {stalled:?}");
        }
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
