//! Observes which server leads, and checks the plans that several servers publish.

use crate::check::limits::within_limits;
use crate::check::terms::PlanVersion;
use crate::check::{self, PublicationStamp};
use crate::subscribers::Offer;
use crate::world::World;
use std::sync::Arc;
use tidegate_domain::Plan;
use tidegate_store::record::CommittedPlan;

impl World {
    /// The leader, or the last leader if there is none.
    pub(crate) fn leader(&self) -> usize {
        let runs = |s: usize| self.processes.get(self.server_at() + s).is_some_and(|p| p.node.is_some());
        let leads = |s: &usize| runs(*s) && self.servers[*s].controller.is_leader();
        let last = self.monitor.terms.holders.values().next_back().copied();
        last.filter(leads).or_else(|| (0..self.servers.len()).find(leads)).or(last).unwrap_or(0)
    }

    /// Records whether one of several servers is leading now.
    pub(crate) fn observe_leadership(&mut self) {
        let able: Vec<bool> = (0..self.servers.len()).map(|server| self.can_lead(server)).collect();
        let leader = able.iter().zip(&self.servers).find(|(able, server)| **able && server.controller.is_leader());
        // A leader that reaches too few probers steps down for any server that reaches them. If it stays, there is no
        // such server.
        let sees_probers =
            leader.is_none_or(|(_, server)| server.controller.leader().is_some_and(|row| !row.stepping_down));
        let (leads, acts) = (leader.is_some(), sees_probers && able.contains(&true));
        let since = std::mem::replace(&mut self.monitor.terms.observed_at, self.now);
        if !acts {
            self.monitor.exclude_leaderless_time(self.now - since, self.now);
        }
        self.monitor.terms.observe(&able, leads, self.now);
    }

    /// Checks that a server publishes exactly the plan stored under that generation.
    pub(crate) fn check_shared_publication(&mut self, server: usize, plan: &Arc<Plan>, generation: u64) {
        let stored = self.store.plans.get(&generation).cloned();
        self.monitor.check(self.now, check::is_committed(stored.as_deref(), generation, plan));
        let checked = self.monitor.published.map_or(0, |p| p.generation);
        let unchecked = self.store.plans.values().filter(|p| p.generation > checked && p.generation <= generation);
        let new: Vec<Arc<CommittedPlan>> = unchecked.cloned().collect();
        new.iter().for_each(|committed| self.check_committed(committed));
        let held = PlanVersion { generation, term: stored.map_or(0, |c| c.term) };
        self.offer_all(server, Offer { held, plan: Arc::clone(plan) });
    }

    /// Checks a stored plan. Called in generation order.
    fn check_committed(&mut self, committed: &CommittedPlan) {
        let (fleet, now, plan) = (Arc::clone(&self.fleet), self.now, Arc::new(committed.plan.clone()));
        let (generation, term) = (committed.generation, committed.term);
        let clock = |world: &Self, term| {
            let server = world.monitor.terms.holders.get(&term).copied().unwrap_or(0);
            world.server_now(server).mono
        };
        if let Some(last) = self.monitor.published.filter(|last| last.term != term) {
            let (old, new) = (clock(self, last.term), clock(self, term));
            self.monitor.paced.rebase_clock(old, new);
        }
        let alarms = self.decided(&plan, committed.decision);
        self.monitor.check(now, check::permitted(&fleet, &plan));
        self.monitor.check(now, within_limits(&fleet, &plan, &alarms));
        self.monitor.published = Some(PublicationStamp { generation, term, decided: term, start: 0 });
        self.monitor.plan(&fleet, &plan, now);
    }
}
