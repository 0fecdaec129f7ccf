//! Tracks each edge's latest load report and determines when a drained location is empty. Makes no routing decisions.
//!
//! An edge reports a region as long as its assignment lists it. Every permitted region with an endpoint is listed (a
//! drained one as DRAINING), so the latest report is complete. If a region leaves the assignment, because its endpoints
//! were ejected or it is no longer permitted, its open requests become invisible. The drain then waits for the longest
//! route timeout, or for the grace period if a route has no timeout.

pub(crate) mod progress;

use crate::observe::edge_drains::{DrainedLoad, DrainedNames, GroupLoad};
use crate::observe::names::NameIndex;
use crate::protocol::entry::EdgeRates;
use crate::protocol::input::{ClassLoad, LoadEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{ClassIx, Drain, EdgeIx, Fleet, GroupIx, Millis, Mono, Name, Plan, PodView, RegionIx, Serving};

/// An edge whose latest report is older counts as silent. Reports are requested every second.
const FRESH: Millis = Millis(5_000);
/// A stream that ends this soon after a report was closed by its proxy. Keepalives take longer to fail.
const CLOSED_WITHIN: Millis = Millis(3_000);
/// Silent edges are forgotten after this long.
const EDGE_TTL: Millis = Millis(3_600_000);
/// An edge that has lost its servers routes by its last weights, so its last reported load counts as in use for this
/// long.
const LAST_USE: Millis = Millis(600_000);
/// A longer gap between the time that reports cover and their arrival means that some were lost rather than delayed.
const BACKLOG_MAX: Millis = Millis(30_000);
/// Maximum edges tracked, with or without a stream.
const EDGES_MAX: usize = 20_000;

/// Class and region by name.
type ClassRegion = (String, String);

/// One edge's requests of one class to one region, in its latest report.
#[derive(Debug, Clone, Copy, Default)]
struct Row {
    issued: u64,
    errors: u64,
    interval_ms: u64,
    open: u64,
}

/// The requests of one service in the latest report of every edge, retries included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServiceRequests {
    pub issued: u64,
    pub errors: u64,
}

/// Requests that were open when an edge stopped listing the region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct UnlistedLoad {
    open: u64,
    at: Mono,
}

#[derive(Debug, Clone, Default)]
struct Edge {
    /// The server process that the edge reports to. `None` means this one.
    server: Option<Arc<str>>,
    /// The newest stream's number, which increases per server process.
    stream: u64,
    /// Its client group; empty before its first report.
    group: String,
    /// When that stream was opened.
    opened: Mono,
    open: bool,
    /// Time of the last message.
    last_seen: Mono,
    /// Time of the last load report.
    at: Option<Mono>,
    /// The estimated end of the time that the stream's reports have covered.
    covered: Option<Mono>,
    /// Shared, so that an edge that a snapshot holds is not copied row by row just before they are replaced.
    rows: Arc<BTreeMap<ClassRegion, Row>>,
    unlisted: BTreeMap<ClassRegion, UnlistedLoad>,
}

impl Edge {
    /// Whether a message belongs to the edge's newest stream. Across servers, that is the stream opened last. If its
    /// opening was missed, it is the one still reporting after the other has ended or fallen silent.
    fn is_newest(&self, server: Option<&Arc<str>>, stream: u64, load: &LoadEvent, at: Mono) -> bool {
        if self.server.as_ref() == server {
            return stream >= self.stream;
        }
        match load {
            LoadEvent::Opened { .. } => at >= self.opened,
            LoadEvent::Reported { .. } => !self.open || at.since(self.last_seen) > FRESH,
            LoadEvent::Gone { .. } => false,
        }
    }

    fn fresh(&self, now: Mono) -> bool {
        self.at.is_some_and(|at| now.since(at) <= FRESH)
    }

    fn replace_rows(&mut self, rows: BTreeMap<ClassRegion, Row>, listed: &dyn Fn(&ClassRegion) -> bool, now: Mono) {
        for (key, row) in self.rows.iter() {
            // A listed region without a report is idle. An unlisted one can no longer be observed.
            if (row.open > 0 || row.issued > 0) && !rows.contains_key(key) && !listed(key) {
                self.unlisted.insert(key.clone(), UnlistedLoad { open: row.open, at: now });
            }
        }
        self.unlisted.retain(|key, _| !rows.contains_key(key) && !listed(key));
        self.rows = Arc::new(rows);
        self.at = Some(now);
    }
}

/// The regions that each group's edges list under the published plan.
#[derive(Debug, Default)]
struct Listed {
    classes: BTreeMap<String, ClassIx>,
    regions: BTreeMap<String, RegionIx>,
    /// By class: the permitted regions that have an endpoint in service.
    regions_by_class: Vec<Vec<RegionIx>>,
    /// By group: the classes that its edges route.
    routed: BTreeMap<String, BTreeSet<ClassIx>>,
}

/// The latest load of every edge, and when each drained location lost its traffic. Cheap to clone for readers, because
/// edges are shared.
#[derive(Debug, Clone, Default)]
pub struct Loads {
    edges: BTreeMap<Arc<str>, Arc<Edge>>,
    listed: Arc<Listed>,
    /// When all edges acknowledged a plan with no weight in the location, by drain id. Reset by a restart.
    emptied: BTreeMap<u64, Mono>,
    /// The highest load of each drained client group, by drain id and group. Reset by a restart.
    pub(crate) peaks: BTreeMap<(u64, Name), GroupLoad>,
    /// The client groups that are Down, withdrawn from DNS, and report no load.
    lost_groups: BTreeSet<String>,
}

/// The load of one location.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ObservedLoad {
    /// New requests per second in thousandths.
    milli_rps: u64,
    /// Reported in-flight requests and streams.
    open: u64,
    /// Edges that no longer list the location, by name.
    unlisted: Vec<(String, UnlistedLoad)>,
    reporting: usize,
    /// Connected edges that are not reporting.
    silent: Vec<String>,
    /// Reporting edges whose latest report predates the removal of the weight.
    outdated: Vec<String>,
}

impl Loads {
    /// Records the regions that edges will list. Call before publishing a plan.
    pub(crate) fn set_plan(&mut self, fleet: &Fleet, plan: &Plan) {
        let mut is_excluded = vec![false; fleet.endpoints.len()];
        for endpoint in &plan.excluded_endpoints {
            if let Some(flag) = is_excluded.get_mut(endpoint.at()) {
                *flag = true;
            }
        }
        let mut regions_by_service: Vec<BTreeSet<RegionIx>> = vec![BTreeSet::new(); fleet.services.len()];
        for (endpoint, _) in fleet.endpoints.iter().zip(is_excluded).filter(|(_, is_excluded)| !is_excluded) {
            regions_by_service[endpoint.service.at()].insert(endpoint.region);
        }
        let mut listed = Listed::default();
        for (index, region) in fleet.regions.iter().enumerate() {
            listed.regions.insert(region.name.to_string(), RegionIx::from(index));
        }
        for (index, declared) in fleet.classes.iter().enumerate() {
            let class = ClassIx::from(index);
            let available = regions_by_service[declared.service.at()].iter().copied();
            listed.regions_by_class.push(available.filter(|region| fleet.permits(class, *region)).collect());
            listed.classes.insert(fleet.class_name(class), class);
        }
        for split in plan.splits.iter().filter(|s| matches!(s.serving, Serving::Routed { .. })) {
            listed.routed.entry(fleet.groups[split.group.at()].name.to_string()).or_default().insert(split.class);
        }
        self.listed = Arc::new(listed);
    }

    /// Records the drains that all edges have applied. Forgets drains that ended or have weight again, and long-silent
    /// edges. `drains` pairs each drain's id with whether its location has no weight, and `acked` is whether all edges
    /// have acknowledged the plan.
    pub(crate) fn note_drains(&mut self, drains: &[(u64, bool)], acked: bool, now: Mono) {
        self.emptied.retain(|id, _| drains.contains(&(*id, true)));
        if acked {
            for (id, _) in drains.iter().filter(|(_, empty)| *empty) {
                self.emptied.entry(*id).or_insert(now);
            }
        }
        self.edges.retain(|_, e| now.since(e.last_seen) < EDGE_TTL);
    }

    /// Whether [`Self::note_drains`] would change nothing.
    pub(crate) fn is_up_to_date(&self, drains: &[(u64, bool)], acked: bool, now: Mono) -> bool {
        let is_recorded = |(id, empty): &(u64, bool)| {
            let is_noted = self.emptied.contains_key(id);
            if *empty { is_noted || !acked } else { !is_noted }
        };
        drains.iter().all(is_recorded)
            && self.emptied.keys().all(|id| drains.contains(&(*id, true)))
            && self.edges.values().all(|e| now.since(e.last_seen) < EDGE_TTL)
    }

    pub(crate) fn lost_groups(&self) -> &BTreeSet<String> {
        &self.lost_groups
    }

    pub(crate) fn set_lost_groups(&mut self, groups: BTreeSet<String>) {
        self.lost_groups = groups;
    }

    /// The load that a group's edges report, for one service or all. `None` if none of them reports.
    pub(crate) fn group_load(&self, group: &str, service: Option<&Name>, now: Mono) -> Option<GroupLoad> {
        let prefix = service.map_or(String::new(), |service| format!("{service}/"));
        let mut total = None;
        for edge in self.edges.values().filter(|edge| edge.group == group && edge.fresh(now)) {
            let rows = edge.rows.iter().filter(|((class, _), _)| class.starts_with(&prefix));
            let loads = rows.map(|(_, row)| GroupLoad { milli_rps: row.milli_rps(), open: row.open });
            total = Some(loads.fold(total.unwrap_or_default(), GroupLoad::plus));
        }
        total
    }

    /// The latest rates of the groups with a public address.
    #[must_use]
    pub fn edge_rates(&self, fleet: &Fleet, now: Mono) -> EdgeRates {
        let public = fleet.ingress.edges.iter().filter(|edge| edge.public.is_some());
        let groups: BTreeSet<&str> = public.map(|edge| edge.group.as_str()).collect();
        let proxies = || self.edges.values().filter(|proxy| groups.contains(proxy.group.as_str()));
        let mut rates = EdgeRates::new();
        for proxy in proxies().filter(|proxy| proxy.fresh(now)) {
            let classes = rates.entry(proxy.group.clone()).or_default();
            for ((class, region), row) in proxy.rows.iter().filter(|(_, row)| row.issued > 0 || row.errors > 0) {
                let rate = classes.entry(class.clone()).or_default();
                rate.served = rate.served.saturating_add(row.rate_of(row.issued.saturating_sub(row.errors)));
                rate.failed = rate.failed.saturating_add(row.rate_of(row.errors));
                rate.regions.insert(region.clone());
            }
        }
        rates
    }

    /// Whether a proxy closed its load stream itself, and was not cut off.
    #[must_use]
    pub fn has_closed(&self, proxy: &str) -> bool {
        let Some(edge) = self.edges.get(proxy) else { return false };
        !edge.open && edge.at.is_some_and(|at| edge.last_seen.since(at) <= CLOSED_WITHIN)
    }

    /// The classes and regions, by name, with new or open requests in a proxy's latest report, and the time of that.
    #[must_use]
    pub fn latest_use(&self, proxy: &str) -> Option<(Mono, Vec<&ClassRegion>)> {
        let edge = self.edges.get(proxy)?;
        let used = edge.rows.iter().filter(|(_, row)| row.issued > 0 || row.open > 0);
        Some((edge.at?, used.map(|(key, _)| key).collect()))
    }

    /// Whether any proxy has reported within the last hour.
    #[must_use]
    pub fn has_had_proxies(&self) -> bool {
        !self.edges.is_empty()
    }

    /// The load of the groups that clients are to leave. Omits those that are lost, or that report to another cell.
    fn drained_loads(
        &self,
        fleet: &Fleet,
        drain: &Drain,
        names: &DrainedNames,
        now: Mono,
    ) -> BTreeMap<EdgeIx, DrainedLoad> {
        let service = drain.service.map(|service| &fleet.services[service.at()].name);
        let mut loads = BTreeMap::new();
        for edge in names.leaving.keys().copied() {
            let group = &fleet.ingress.edges[edge.at()].group;
            if fleet.group_of(edge).is_none() || self.lost_groups.contains(group.as_str()) {
                continue;
            }
            let present = self.group_load(group.as_str(), service, now);
            let earlier = self.peaks.get(&(drain.id, group.clone())).copied().unwrap_or_default();
            loads.insert(edge, DrainedLoad { present, peak: earlier.peak(present.unwrap_or_default()) });
        }
        loads
    }

    /// [`Self::peaks`] with the present load taken in, and without the drains that have ended.
    pub(crate) fn raised_peaks(
        &self,
        fleet: &Fleet,
        plan: &Plan,
        drains: &[Drain],
        now: Mono,
    ) -> BTreeMap<(u64, Name), GroupLoad> {
        let mut peaks = BTreeMap::new();
        for drain in drains {
            let names = DrainedNames::of(fleet, plan, drain);
            for (edge, load) in self.drained_loads(fleet, drain, &names, now) {
                peaks.insert((drain.id, fleet.ingress.edges[edge.at()].group.clone()), load.peak);
            }
        }
        peaks
    }

    /// When all edges had stopped routing to the drain's location.
    fn emptied(&self, drain: u64) -> Option<Mono> {
        self.emptied.get(&drain).copied()
    }

    /// Sums the load of the (class, region) pairs that `wanted` selects. `since` is when their weight was removed.
    fn observed_load(
        &self,
        connected: &BTreeSet<String>,
        since: Option<Mono>,
        now: Mono,
        wanted: &dyn Fn(&ClassRegion) -> bool,
    ) -> ObservedLoad {
        let edges = &self.edges;
        let silent = connected.iter().filter(|name| !edges.get(name.as_str()).is_some_and(|e| e.fresh(now)));
        let mut observed = ObservedLoad { silent: silent.cloned().collect(), ..ObservedLoad::default() };
        for (name, edge) in edges.iter() {
            let fresh = edge.fresh(now);
            if !fresh && !connected.contains(&**name) {
                continue;
            }
            for (_, load) in edge.unlisted.iter().filter(|(key, _)| wanted(key)) {
                observed.unlisted.push((name.to_string(), *load));
            }
            if !fresh {
                continue;
            }
            observed.reporting += 1;
            if since.is_some_and(|since| edge.at.is_none_or(|at| at <= since)) {
                observed.outdated.push(name.to_string());
            }
            for (_, row) in edge.rows.iter().filter(|(key, _)| wanted(key)) {
                observed.milli_rps = observed.milli_rps.saturating_add(row.milli_rps());
                observed.open = observed.open.saturating_add(row.open);
            }
        }
        observed
    }

    /// Returns (new requests per second in thousandths, in-flight requests) for each region of the fleet.
    #[must_use]
    pub fn by_region(&self, now: Mono) -> BTreeMap<String, (u64, u64)> {
        let mut all: BTreeMap<String, (u64, u64)> = self.listed.regions.keys().map(|r| (r.clone(), (0, 0))).collect();
        for edge in self.edges.values().filter(|e| e.fresh(now)) {
            for ((_, region), row) in edge.rows.iter() {
                if let Some((rate, open)) = all.get_mut(region) {
                    *rate = rate.saturating_add(row.milli_rps());
                    *open = open.saturating_add(row.open);
                }
            }
        }
        all
    }

    /// Sums the requests by service. Unlike the planner's input, this includes edges that send only a few.
    #[must_use]
    pub fn by_service(&self, now: Mono) -> BTreeMap<&str, ServiceRequests> {
        let mut all: BTreeMap<&str, ServiceRequests> = BTreeMap::new();
        for edge in self.edges.values().filter(|edge| edge.fresh(now)) {
            for ((class, _), row) in edge.rows.iter() {
                let service = class.split_once('/').map_or(class.as_str(), |(service, _)| service);
                let sum = all.entry(service).or_default();
                sum.issued = sum.issued.saturating_add(row.issued);
                sum.errors = sum.errors.saturating_add(row.errors);
            }
        }
        all
    }

    /// For each client group that has or had edges: whether they all report their load. The load of a lost group is
    /// known to be zero, so it counts as reported.
    pub(crate) fn reporting_groups(&self, names: &NameIndex, now: Mono) -> BTreeMap<GroupIx, bool> {
        /// The edges of one group. Rates are in thousandths of a request per second.
        #[derive(Default)]
        struct Group {
            measured: Option<u64>,
            /// The last rate of edges that lost their stream. They may still be routing.
            lost: u64,
            /// An edge has an open stream, but sends no reports on it.
            stalled: bool,
        }
        let mut groups: BTreeMap<GroupIx, Group> = BTreeMap::new();
        for edge in self.edges.values() {
            if let Some(group) = names.group(&edge.group) {
                let group = groups.entry(group).or_default();
                let rate = edge.rows.values().map(|row| row.milli_rps()).fold(0, u64::saturating_add);
                if edge.fresh(now) {
                    group.measured = Some(rate.saturating_add(group.measured.unwrap_or(0)));
                } else if now.since(edge.last_seen) < LAST_USE {
                    group.lost = group.lost.saturating_add(rate);
                    group.stalled |= edge.open;
                }
            }
        }
        // Sidecars come and go all the time, so a group still counts as measured if the edges that it lost carried at
        // most an eighth of the rate that the others report.
        let is_measured = |group: &Group| !group.stalled && group.measured.is_some_and(|rate| group.lost <= rate / 8);
        let mut reporting: BTreeMap<GroupIx, bool> =
            groups.iter().map(|(index, group)| (*index, is_measured(group))).collect();
        reporting.extend(self.lost_groups.iter().filter_map(|group| Some((names.group(group)?, true))));
        reporting
    }

    /// Adds to `view` which groups are measured and which regions are in use, before pods are removed.
    pub(crate) fn describe_use(&self, names: &NameIndex, now: Mono, view: &mut PodView) {
        /// The use of one region by one class.
        #[derive(Default)]
        struct RegionUse {
            receiving: bool,
            in_flight: bool,
        }
        let groups = self.reporting_groups(names, now);
        (view.measured_groups, view.silent_groups) = groups.keys().partition(|group| groups[*group]);
        let mut uses: BTreeMap<&ClassRegion, RegionUse> = BTreeMap::new();
        let may_route = |edge: &Edge| now.since(edge.last_seen) < LAST_USE && !self.lost_groups.contains(&edge.group);
        for edge in self.edges.values().filter(|edge| may_route(edge)) {
            for (key, row) in edge.rows.iter() {
                let used = uses.entry(key).or_default();
                used.receiving |= row.issued > 0;
                used.in_flight |= row.open > 0;
            }
        }
        for ((class, region), used) in uses {
            let Some(key) = names.class(class).zip(names.region(region)) else { continue };
            if used.receiving {
                view.receiving.push(key);
            }
            if used.in_flight {
                view.in_flight.push(key);
            }
        }
        view.receiving.sort_unstable();
        view.in_flight.sort_unstable();
    }

    /// When the interval of the edge's latest report ended. After a stall of the server or the network, several reports
    /// arrive at once, and would look like a surge if all were counted at that time.
    pub(crate) fn covered_until(&self, edge: &str) -> Option<Mono> {
        self.edges.get(edge)?.covered
    }

    /// Applies a load event from an edge of `server` (`None` for this one). Returns false if it is from a superseded
    /// stream or the edge limit is reached.
    pub(crate) fn record(&mut self, server: Option<&Arc<str>>, load: &LoadEvent, now: Mono) -> bool {
        let (edge, stream) = match load {
            LoadEvent::Opened { edge, stream }
            | LoadEvent::Gone { edge, stream }
            | LoadEvent::Reported { edge, stream, .. } => (edge.as_str(), *stream),
        };
        if self.edges.len() >= EDGES_MAX && !self.edges.contains_key(edge) {
            return false;
        }
        let listed = Arc::clone(&self.listed);
        let known = self.edges.entry(Arc::from(edge)).or_default();
        if !known.is_newest(server, stream, load, now) {
            return false;
        }
        let known = Arc::make_mut(known);
        if known.server.as_ref() != server || known.stream != stream {
            known.server = server.cloned();
            known.stream = stream;
            known.opened = now;
            known.covered = None;
        }
        known.open = !matches!(load, LoadEvent::Gone { .. });
        known.last_seen = now;
        if let LoadEvent::Reported { group, classes, .. } = load {
            known.group.clone_from(group);
            let interval = classes.iter().map(|class| class.interval.0).max();
            // A backlog arrives at once. When reports come at their usual pace again, the missing ones were lost.
            let gap = known.at.map(|at| now.since(at).0);
            let is_paced = gap.zip(interval).is_some_and(|(gap, interval)| gap.abs_diff(interval) < interval / 8);
            known.covered = Some(if is_paced { now } else { covered_after(known.covered, interval, now) });
            let is_listed = |key: &ClassRegion| listed.contains(group, key);
            known.replace_rows(listed.rows(classes), &is_listed, now);
        }
        true
    }
}

/// The end of the time that a stream's reports cover, after one more report of `interval_ms` has arrived at `now`.
fn covered_after(covered: Option<Mono>, interval_ms: Option<u64>, now: Mono) -> Mono {
    let (Some(covered), Some(interval_ms)) = (covered, interval_ms) else { return now };
    // The extra eighth makes up for clock drift and dropped reports.
    let end = covered + Millis(interval_ms.saturating_add(interval_ms / 8));
    let was_delayed = end < now && now.since(end) < BACKLOG_MAX;
    if was_delayed { end } else { now }
}

impl Listed {
    /// Whether the edges of `group` list the region for the class.
    fn contains(&self, group: &str, key: &ClassRegion) -> bool {
        let (class, region) = key;
        let Some((class, region)) = self.classes.get(class).zip(self.regions.get(region)) else { return false };
        let is_routed = self.routed.get(group).is_some_and(|classes| classes.contains(class));
        is_routed && self.regions_by_class[class.at()].contains(region)
    }

    /// Returns the rows of a report whose class and region are in the fleet.
    fn rows(&self, classes: &[ClassLoad]) -> BTreeMap<ClassRegion, Row> {
        let mut rows: BTreeMap<ClassRegion, Row> = BTreeMap::new();
        for class in classes.iter().filter(|c| self.classes.contains_key(&c.class)) {
            for load in class.regions.iter().filter(|l| self.regions.contains_key(&l.region)) {
                let row = rows.entry((class.class.clone(), load.region.clone())).or_default();
                row.issued = row.issued.saturating_add(load.issued);
                row.errors = row.errors.saturating_add(load.errors);
                row.open = row.open.saturating_add(load.open);
                row.interval_ms = class.interval.0.max(1);
            }
        }
        rows
    }
}

impl Row {
    fn milli_rps(self) -> u64 {
        self.rate_of(self.issued)
    }

    fn rate_of(self, count: u64) -> u64 {
        count.saturating_mul(1_000_000) / self.interval_ms.max(1)
    }
}

#[cfg(test)]
#[path = "loads_tests.rs"]
mod tests;
