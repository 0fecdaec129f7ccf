//! All observations of one server, and the view of them that the planner reads.

use crate::observe::clusters::Clusters;
use crate::observe::demand::Demand;
use crate::observe::economy::Economy;
use crate::observe::loads::{self, Loads};
use crate::observe::members::Members;
use crate::observe::names::Names;
use crate::observe::reports::Reports;
use crate::observe::window::Window;
use crate::protocol::input::Now;
use std::sync::Arc;
use tidegate_domain::{Arrived, Blame, Fleet, Intents, Mono, Plan, PodView, View};
use tidegate_store::record::KeptBooks;

/// The latest data from probers, edges, feeds and cluster agents, indexed by the current fleet.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    /// Name index of the current fleet.
    pub(crate) names: Names,
    pub(crate) reports: Reports,
    /// Shared with the read snapshot.
    pub(crate) loads: Arc<Loads>,
    pub(crate) demand: Demand,
    /// Shared with the read snapshot.
    pub(crate) economy: Arc<Economy>,
    /// Edge measurements from the last few seconds.
    pub(crate) window: Window,
    pub(crate) clusters: Clusters,
    /// Gossip members reachable from this server.
    pub(crate) members: Members,
}

impl Observations {
    /// Re-indexes everything for a new fleet.
    pub(crate) fn turn(&mut self, old: Option<&Fleet>, new: &Fleet) {
        self.names = Names::of(new);
        self.reports.turn(old, new);
        if let Some(old) = old {
            self.demand.turn(old, new);
            self.economy = Arc::new(self.economy.turned(old, new));
            self.window.turn(old, new);
        }
    }

    /// Brings the time-dependent observations up to date before a cycle.
    pub(crate) fn refresh(&mut self, fleet: &Fleet, blamed: &[Blame], now: Mono) {
        self.clusters.expect(fleet, now);
        self.demand.settle(fleet, now);
        self.window.forget(now);
        self.window.learn(blamed, now);
    }

    /// Takes readings from feeds. Returns whether a cycle is needed at once.
    pub(crate) fn read(&mut self, fleet: &Fleet, readings: &[Arrived], now: Now) -> bool {
        let economy = Arc::make_mut(&mut self.economy);
        let before = economy.weighed.evicted.len();
        for arrived in readings {
            match economy.take(fleet, &self.names, arrived, now.wall) {
                Ok(()) => economy.believed += 1,
                Err(why) => *economy.unbelieved.entry(why).or_default() += 1,
            }
        }
        // Prices wait for the next tick, but eviction notices apply immediately.
        economy.weighed.evicted.len() != before
    }

    /// Removes expired eviction notices. Returns whether there were any.
    pub(crate) fn expire_notices(&mut self, fleet: &Fleet, now: Now) -> bool {
        let expired = self.economy.notices.values().any(|until| *until <= now.wall);
        if expired {
            let economy = Arc::make_mut(&mut self.economy);
            economy.notices.retain(|_, until| *until > now.wall);
            economy.weighed.evicted = economy.evicted(fleet);
        }
        expired
    }

    /// Restores cost state saved before a restart, if it covers more time than the current state.
    pub(crate) fn reopen(&mut self, fleet: &Fleet, kept: &KeptBooks) {
        if kept.books.clock > self.economy.books.clock {
            let books = tidegate_planner::carry_books(&kept.fleet, &kept.books, fleet);
            Arc::make_mut(&mut self.economy).books = Arc::new(books);
        }
    }

    /// Starts a drain's grace period when the edges stop sending traffic there, whether or not a client is watching.
    pub(crate) fn note_drains(&mut self, fleet: &Fleet, plan: &Plan, intents: &Intents, acked: bool, now: Now) {
        let drains: Vec<(u64, bool)> =
            intents.drains.iter().map(|d| (d.id, loads::weightless(fleet, plan, d))).collect();
        if !self.loads.noted(&drains, acked, now.mono) {
            Arc::make_mut(&mut self.loads).note(&drains, acked, now.mono);
        }
    }

    /// Builds the planner's current view with the given intents.
    pub(crate) fn view(&self, fleet: Option<&Fleet>, intents: &Intents, plan_acknowledged: bool, now: Now) -> View {
        let (traffic, endpoints) = self.window.traffic(now.mono);
        View {
            reports: self.reports.newest.clone(),
            measured_demand: self.economy.with_demand(self.demand.measured(), now.wall),
            weighed: self.economy.weighed.clone(),
            traffic,
            endpoints,
            lost_members: fleet.map_or_else(Vec::new, |fleet| self.members.lost_for_good(fleet, now.mono)),
            held_receivers: Vec::new(),
            pods: fleet.map(|fleet| self.pod_view(fleet, plan_acknowledged, now)).unwrap_or_default(),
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
