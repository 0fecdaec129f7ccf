//! Simulated edges. Each spreads its group's declared demand by the published weights and sends a load report every
//! second.
//!
//! Models Envoy's ejection after three consecutive failures, or runs `edge-proxy`'s judge. Retries and spill are counted at their destination
//! only if the scenario sets `retries`.

pub(crate) mod dns;
pub(crate) mod judged;

use crate::detection::LAG;
use crate::scenario::Spec;
use crate::units::{MILLI, Nanos, SECOND};
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tidegate_balance::Judge;
use tidegate_controller::EndpointLoad;
use tidegate_domain::{EndpointIx, Fleet, GroupIx, Plan, RegionIx, ServiceIx};

/// Default and maximum number of edges in a client group.
const EDGES_PER_GROUP: usize = 3;
const EDGES_PER_GROUP_MAX: usize = 100;
/// Latency from an edge to the server.
pub(crate) const REPORT_LATENCY: Nanos = 20 * MILLI;

/// An edge's identity. Edges are numbered group by group.
pub(crate) struct EdgeId {
    pub(crate) name: String,
    pub(crate) group: GroupIx,
    /// Number of edges in the group, which share its demand equally.
    pub(crate) peers: u64,
}

#[derive(Default)]
pub(crate) struct Edge {
    /// Its index in [`Edges::ids`].
    pub(crate) number: usize,
    /// Seconds for which it was stalled. Its next report covers them too.
    pub(crate) missed: u64,
    /// Its newest load report stream.
    pub(crate) stream: u64,
    pub(crate) ejected: BTreeMap<EndpointIx, Nanos>,
    /// By service. `None` for an Envoy.
    pub(crate) judges: Option<BTreeMap<ServiceIx, Judge>>,
    /// This second's results by endpoint.
    pub(crate) rows: Vec<EndpointLoad>,
}

pub(crate) struct Edges {
    pub(crate) ids: Vec<EdgeId>,
    /// Empty if edges send no load reports.
    pub(crate) all: Vec<Edge>,
    pub(crate) retries: bool,
    pub(crate) by_region: BTreeMap<(usize, RegionIx), Vec<EndpointIx>>,
    /// For each fault that follows the traffic, the plan when it began.
    pub(crate) followed: BTreeMap<usize, Arc<Plan>>,
    /// When the published plan last kept the offered load within the limits.
    pub(crate) within_limits_at: Nanos,
}

impl Edges {
    pub(crate) fn new(fleet: &Fleet, spec: &Spec) -> Result<Self> {
        for (name, count) in &spec.proxies {
            let exists = fleet.groups.iter().any(|group| group.name.as_str() == name);
            ensure!(exists, "spec.proxies: the fleet has no client group `{name}`");
            ensure!((1..=EDGES_PER_GROUP_MAX).contains(count), "spec.proxies.{name}: write 1 to {EDGES_PER_GROUP_MAX}");
        }
        let mut ids = Vec::new();
        for (i, group) in fleet.groups.iter().enumerate() {
            let peers = spec.proxies.get(group.name.as_str()).copied().unwrap_or(EDGES_PER_GROUP) as u64;
            ids.extend((1..=peers).map(|n| EdgeId { name: format!("{}-{n}", group.name), group: i.into(), peers }));
        }
        let mut by_region: BTreeMap<(usize, RegionIx), Vec<EndpointIx>> = BTreeMap::new();
        for (i, e) in fleet.endpoints.iter().enumerate() {
            by_region.entry((e.service.at(), e.region)).or_default().push(i.into());
        }
        let reporting = if spec.load_reports && !spec.gossip_only { ids.len() } else { 0 };
        let all = (0..reporting)
            .map(|number| Edge { number, judges: spec.edge_proxy.then(BTreeMap::new), ..Edge::default() })
            .collect();
        Ok(Self { ids, all, retries: spec.retries, by_region, followed: BTreeMap::new(), within_limits_at: 0 })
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

/// A service in a region, or one endpoint of it.
pub(crate) type LoadKey = (ServiceIx, RegionIx, Option<EndpointIx>);
/// Requests and failures.
pub(crate) type Counts = BTreeMap<LoadKey, (u64, u64)>;

/// Request totals over all edges, by second and location.
#[derive(Debug, Default)]
pub(crate) struct RequestHistory {
    seconds: VecDeque<(Nanos, Counts)>,
    /// The last time at least half of the recent requests had failed.
    failed: BTreeMap<LoadKey, Nanos>,
    /// The last time that any request to a service failed, even if a retry then succeeded.
    last_error: BTreeMap<ServiceIx, Nanos>,
}

impl RequestHistory {
    /// Records this second's totals.
    pub(crate) fn record(&mut self, now: Nanos, counts: Counts) {
        self.last_error.extend(counts.iter().filter(|(_, (_, errors))| *errors > 0).map(|(key, _)| (key.0, now)));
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

    /// Whether a request to the service failed recently.
    pub(crate) fn had_errors(&self, service: ServiceIx, now: Nanos) -> bool {
        self.last_error.get(&service).is_some_and(|at| now < at + LAG)
    }

    /// Services in regions, and endpoints, that edges have reason to avoid.
    pub(crate) fn failing(&self, now: Nanos) -> BTreeSet<LoadKey> {
        self.failed.iter().filter(|(_, at)| *at + AVOIDED_FOR >= now).map(|(key, _)| *key).collect()
    }
}

/// Time from a publication to the last edge's acknowledgement.
pub(crate) const ACK_LATENCY: Nanos = 40 * MILLI;
