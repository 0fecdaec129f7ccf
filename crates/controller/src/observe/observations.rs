//! All observations of one server, and the view of them that the planner reads.

use crate::observe::cells::CellObservations;
use crate::observe::clusters::Clusters;
use crate::observe::demand::Demand;
use crate::observe::economy::Economy;
use crate::observe::entries::{Entries, SAMPLE_INTERVAL};
use crate::observe::errors::ErrorRates;
use crate::observe::failing_sites::FailingSites;
use crate::observe::loads::{self, Loads};
use crate::observe::members::Members;
use crate::observe::names::NameIndex;
use crate::observe::reports::Reports;
use crate::observe::resolver_caches::ResolverCaches;
use crate::observe::signals::Signals;
use crate::observe::suspects::{self, Suspects};
use crate::observe::window::TrafficWindow;
use crate::policy::Bundle;
use crate::protocol::input::{ClassLoad, IncomingSweep, Now};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    AvailableReading, Bps, EdgeIx, Fleet, Health, Intents, Millis, Mono, MovedPrimary, Observations, Plan,
    PlannerState, PodView,
};
use tidegate_store::record::SavedCostState;

/// In a fleet with a sweep, the progress of drains is checked at most this often, because it visits the whole plan.
const DRAIN_CHECK_INTERVAL: Millis = Millis(250);

/// The latest data from probers, edges, feeds and cluster agents, indexed by the current fleet.
#[derive(Debug, Default)]
pub(crate) struct Observers {
    pub(crate) names: NameIndex,
    pub(crate) reports: Reports,
    pub(crate) suspects: Suspects,
    /// Shared with the read snapshot.
    pub(crate) loads: Arc<Loads>,
    pub(crate) demand: Demand,
    /// Shared with the read snapshot.
    pub(crate) economy: Arc<Economy>,
    /// Edge measurements from the last few seconds.
    pub(crate) window: TrafficWindow,
    pub(crate) signals: Signals,
    pub(crate) errors: ErrorRates,
    pub(crate) entries: Entries,
    pub(crate) failing_sites: FailingSites,
    pub(crate) clusters: Clusters,
    /// Gossip members reachable from this server.
    pub(crate) members: Members,
    pub(crate) cells: CellObservations,
    pub(crate) resolver_caches: ResolverCaches,
    /// By the name of a database's class: when it last began to change its primary.
    pub(crate) moved_primaries: BTreeMap<String, Mono>,
    drains_checked_at: Mono,
}

impl Observers {
    /// Re-indexes everything for a new fleet.
    pub(crate) fn reindex(&mut self, old: Option<&Fleet>, new: &Fleet, bundle: &Bundle) {
        self.names = NameIndex::of(new);
        self.reports.reindex(old, new);
        self.suspects.reindex(old, new);
        self.signals = Signals::default();
        self.failing_sites.reindex();
        self.resolver_caches.switch_fleet(old, new);
        if let Some(old) = old {
            self.demand.reindex(old, new);
            self.economy = Arc::new(self.economy.reindexed(old, new, bundle));
            self.window = TrafficWindow::default();
            self.entries.arrivals.reindex(old, new);
        } else {
            Arc::make_mut(&mut self.economy).update_intensities(new);
        }
    }

    /// Brings the time-dependent observations up to date before a cycle.
    pub(crate) fn refresh(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) {
        // The other probers may have no result for these endpoints, or one from before the outage.
        let lasting_faults = self.reports.follow_outages(fleet, state, now);
        self.suspects.record_probe_failures(&lasting_faults, now);
        self.reports.merge_due(fleet, now);
        self.clusters.expect(fleet, now);
        self.note_lost_groups(fleet, state, now);
        self.demand.settle(fleet, now);
        self.demand.note_reporting(&self.loads.reporting_groups(&self.names, now), now);
        self.window.expire(now);
        self.signals.expire(now);
        self.signals.follow(&state.outliers);
        self.window.follow(&state.outliers);
    }

    /// Samples the edges' rates and judges the ways in, if that is due. Returns whether a cycle is needed at once.
    pub(crate) fn watch_entries(
        &mut self,
        fleet: &Fleet,
        state: &PlannerState,
        intents: &Intents,
        clocks: Now,
    ) -> bool {
        let now = clocks.mono;
        let entries = &mut self.entries;
        let is_sample_due = now >= entries.next_sample;
        let has_names = !fleet.ingress.names.is_empty() || !entries.names.is_empty();
        if !has_names || !(is_sample_due || entries.has_changed) {
            return false;
        }
        let before = entries.view(fleet, now);
        if is_sample_due {
            let is_on_time = now < entries.next_sample + SAMPLE_INTERVAL;
            entries.next_sample = if is_on_time { entries.next_sample } else { now } + SAMPLE_INTERVAL;
            Arc::make_mut(&mut entries.rates).push(self.loads.edge_rates(fleet, now), now);
            if let Some(plan) = &state.plan {
                let drill = intents.drains.iter().find(|drain| drain.drill);
                entries.arrivals.update(fleet, plan, drill, &entries.rates, clocks);
            }
        }
        entries.judge(fleet, state, &self.reports.newest, now);
        entries.view(fleet, now) != before
    }

    /// Finds the client groups that are Down, withdrawn and silent, and drops their demand. A group that still reports
    /// has clients, whatever the probers see. So may one that a name still leads to, and no plan has given its demand
    /// to other groups yet.
    fn note_lost_groups(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) {
        let mut lost = BTreeSet::new();
        for (index, edge) in fleet.ingress.edges.iter().enumerate() {
            let group = edge.group.as_str();
            if is_down(fleet, state, index.into())
                && is_withdrawn(state, index.into())
                && let Some(own) = self.names.group(group)
                && self.loads.group_load(group, None, now).is_none()
            {
                self.demand.forget_group(own);
                lost.insert(group.to_owned());
            }
        }
        if lost != *self.loads.lost_groups() {
            Arc::make_mut(&mut self.loads).set_lost_groups(lost);
        }
    }

    /// Lets resolvers' caches expire once this cell's edges and DNS servers have acknowledged `generation`.
    pub(crate) fn note_acknowledged(&mut self, generation: u64, now: Mono) {
        let is_acknowledged = self.cells.acknowledged.as_ref().is_some_and(|(acked, _)| *acked == generation);
        self.resolver_caches.update(is_acknowledged, now);
    }

    /// Records an edge's requests as signals. Returns whether they newly fail while a prober reports a failure, which
    /// needs a cycle at once.
    pub(crate) fn record_signals(
        &mut self,
        fleet: &Fleet,
        edge: &str,
        group: &str,
        classes: &[ClassLoad],
        at: Mono,
    ) -> bool {
        let began_failing = self.signals.record(fleet, &self.names, edge, group, classes, at);
        if fleet.probing.has_sweep() {
            // In so large a fleet some endpoint is always failing, so only a failure in the same site counts.
            return began_failing.iter().any(|(region, service)| self.reports.shows_failure((*service, *region)));
        }
        !began_failing.is_empty() && self.reports.failing_sites().next().is_some()
    }

    /// Records results of a prober's sweep. Returns whether they show a new failure, which needs a cycle at once.
    pub(crate) fn record_sweep(
        &mut self,
        fleet: &Fleet,
        state: &PlannerState,
        sweep: &IncomingSweep,
        now: Mono,
    ) -> bool {
        let failures = self.reports.record_sweep(fleet, sweep, |region| suspects::is_region_down(state, region), now);
        self.suspects.record_probe_failures(&failures, now);
        !failures.is_empty()
    }

    /// Counts an edge's requests and errors, for the classes and regions that the fleet has. The report arrived `at`,
    /// and its interval ended at `until`.
    pub(crate) fn record_errors(&mut self, fleet: &Fleet, classes: &[ClassLoad], at: Mono, until: Mono) {
        for class in classes {
            let Some(known) = self.names.class(&class.class) else { continue };
            let service = &fleet.services[fleet.classes[known.at()].service.at()];
            self.errors.record(class, service.listener.settings.tcp, at);
            for region in class.regions.iter().filter(|region| self.names.region(&region.region).is_some()) {
                self.errors.record_region(&class.class, region, at);
                self.failing_sites.record(&self.names, class, region, until);
            }
        }
    }

    /// Leaves the failures that probes see too to the verdicts.
    pub(crate) fn forget_probed_failures(&mut self, fleet: &Fleet, now: Mono) {
        self.failing_sites.forget_outages(fleet, &self.names, &self.reports.newest, self.reports.failing_sites(), now);
    }

    /// Applies feed readings. Returns whether a cycle is needed at once.
    pub(crate) fn apply_readings(&mut self, fleet: &Fleet, readings: &[AvailableReading], now: Now) -> bool {
        let economy = Arc::make_mut(&mut self.economy);
        let before = economy.evaluation.evicted.len();
        for arrived in readings {
            match economy.apply_reading(fleet, &self.names, arrived, now.wall) {
                Ok(()) => economy.accepted += 1,
                Err(why) => *economy.rejected.entry(why).or_default() += 1,
            }
        }
        economy.update_intensities(fleet);
        // Prices wait for the next tick, but eviction notices apply immediately.
        economy.evaluation.evicted.len() != before
    }

    /// Removes expired eviction notices. Returns whether there were any.
    pub(crate) fn expire_notices(&mut self, fleet: &Fleet, now: Now) -> bool {
        let expired = self.economy.notices.values().any(|until| *until <= now.wall);
        if expired {
            let economy = Arc::make_mut(&mut self.economy);
            economy.notices.retain(|_, until| *until > now.wall);
            economy.evaluation.evicted = economy.evicted(fleet);
        }
        expired
    }

    /// Restores cost state saved before a restart, if it covers more time than the current state.
    pub(crate) fn restore_cost_state(&mut self, fleet: &Fleet, saved: &SavedCostState) {
        if saved.cost_state.clock > self.economy.cost_state.clock {
            let cost_state = tidegate_planner::remap_cost_state(&saved.fleet, &saved.cost_state, fleet);
            Arc::make_mut(&mut self.economy).cost_state = Arc::new(cost_state);
        }
    }

    /// Starts a drain's grace period when the edges stop sending traffic there, whether or not a client is watching.
    pub(crate) fn note_drains(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        pods: &PodView,
        intents: &Intents,
        acked: bool,
        now: Now,
    ) {
        if fleet.probing.has_sweep() && now.mono.since(self.drains_checked_at) < DRAIN_CHECK_INTERVAL {
            return;
        }
        self.drains_checked_at = now.mono;
        let drains: Vec<(u64, bool)> =
            intents.drains.iter().map(|d| (d.id, loads::progress::has_no_weight(fleet, plan, pods, d))).collect();
        if !self.loads.is_up_to_date(&drains, acked, now.mono) {
            Arc::make_mut(&mut self.loads).note_drains(&drains, acked, now.mono);
        }
        let peaks = self.loads.raised_peaks(fleet, plan, &intents.drains, now.mono);
        if peaks != self.loads.peaks {
            Arc::make_mut(&mut self.loads).peaks = peaks;
        }
    }

    /// Builds the planner's current view with the given intents.
    pub(crate) fn view(
        &self,
        fleet: Option<&Fleet>,
        intents: &Intents,
        plan_acknowledged: bool,
        now: Now,
    ) -> Observations {
        let (traffic, endpoints) = self.window.traffic(now.mono);
        let loads = fleet.map_or_else(Vec::new, |fleet| self.demand.loads(fleet, now.mono));
        let signals = fleet.map_or_else(Vec::new, |fleet| self.signals.view(fleet, &self.reports, now.mono));
        let needed_outliers = fleet.map_or_else(Vec::new, |fleet| self.signals.needed_outliers(fleet, now.mono));
        let moved_primary =
            |(class, at): (&String, &Mono)| Some(MovedPrimary { service: self.names.service_of(class)?, at: *at });
        Observations {
            reports: self.reports.newest.clone(),
            measured_demand: self.economy.with_demand(self.demand.measured(), now.wall),
            measured_load: self.economy.with_load(loads, now.wall),
            cost: self.economy.evaluation.clone(),
            traffic,
            endpoints,
            needed_outliers,
            signals,
            lost_members: fleet.map_or_else(Vec::new, |fleet| self.members.confirmed_lost(fleet, now.mono)),
            moved_primaries: self.moved_primaries.iter().filter_map(moved_primary).collect(),
            held_receivers: Vec::new(),
            pods: fleet.map(|fleet| self.pod_view(fleet, plan_acknowledged, now)).unwrap_or_default(),
            entries: fleet.map(|fleet| self.entries.view(fleet, now.mono)).unwrap_or_default(),
            cell: None,
            intents: intents.clone(),
            wall: now.wall,
        }
    }

    /// The observations that sizing needs.
    fn pod_view(&self, fleet: &Fleet, plan_acknowledged: bool, now: Now) -> PodView {
        if fleet.kubernetes.clusters.is_empty() {
            return PodView::default();
        }
        let prices = self.economy.instance_prices.clone();
        let mut view = PodView { plan_acknowledged, prices, ..self.clusters.view(fleet, now.mono) };
        self.loads.describe_use(&self.names, now.mono, &mut view);
        view
    }
}

/// Whether the edge is probed, and all its addresses are Down.
fn is_down(fleet: &Fleet, state: &PlannerState, edge: EdgeIx) -> bool {
    let targets = state.edges.targets.get(fleet.ingress.target_range(edge)).unwrap_or_default();
    !targets.is_empty() && targets.iter().all(|target| target.health == Health::Down)
}

/// Whether some DNS name lists the edge, and none leads to it in the committed plan.
fn is_withdrawn(state: &PlannerState, edge: EdgeIx) -> bool {
    let names = state.plan.iter().flat_map(|plan| &plan.dns.names);
    let largest_share = names.filter_map(|name| name.edge(edge)).map(|planned| planned.share).max();
    largest_share == Some(Bps::ZERO)
}
