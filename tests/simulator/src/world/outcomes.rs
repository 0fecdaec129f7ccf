//! Gives the outcome checkers the faults, the plan and the evidence for readiness.

use crate::faults::{self, HostState};
use crate::world::World;
use tidegate_controller::{Model, StoreState};
use tidegate_domain::Mono;
use tidegate_readiness::Evidence;
use tidegate_readiness::control_plane::{ComponentHealth, Member, Server, StoreEvidence};
use tidegate_readiness::traffic::{ProxyState, ProxyStream};

impl World {
    /// Updates the checkers when fault `i` begins or ends, before any server has noticed.
    pub(crate) fn outcomes_after_fault(&mut self, i: usize) {
        // Gossip-only runs have no server, and check no predictions.
        let leader = self.monitor.outcomes.predictions.is_some().then(|| self.leader());
        let leader =
            leader.and_then(|leader| Some((self.servers[leader].controller.model()?, self.server_now(leader))));
        let plan = self.monitor.plan.as_deref();
        self.monitor.outcomes.fault_changed(&self.fleet, &self.faults, &self.faults[i], plan, leader, self.now);
        self.check_outcomes();
    }

    /// Checks the current plan and the leader's alarms.
    pub(crate) fn check_outcomes(&mut self) {
        let Some(plan) = self.monitor.plan.clone() else { return };
        self.assess_readiness();
        let leader = &self.servers[self.leader()].controller;
        self.monitor.outcomes.observe(&self.fleet, &plan, leader, &self.monitor.requests, self.now);
    }

    /// Runs the readiness model on the leader, or on any running server, as the server's task does.
    fn assess_readiness(&mut self) {
        let now = self.now;
        let Some(checker) = &mut self.monitor.outcomes.readiness else { return };
        if !checker.begin_assessment(now) {
            return;
        }
        let mut candidates = std::iter::once(self.leader()).chain(0..self.servers.len());
        let Some(server) = candidates.find(|server| self.is_server_running(*server)) else { return };
        let Some(model) = self.servers[server].controller.model() else { return };
        let at = self.server_now(server);
        let evidence = self.readiness_evidence(&model, at.mono);
        if let Some(checker) = &mut self.monitor.outcomes.readiness {
            checker.assess(server, &model, evidence, at);
        }
    }

    fn is_server_running(&self, server: usize) -> bool {
        let process = &self.processes[self.server_at() + server];
        process.node.is_some() && process.paused == 0 && !self.network.is_cut(self.server_regions[server])
    }

    /// The controller's own evidence, with what a real server learns from its peers, its store and its proxies.
    fn readiness_evidence(&self, model: &Model, now: Mono) -> Evidence {
        let mut evidence = Evidence::from_model(model, now);
        for (index, server) in self.servers.iter().enumerate() {
            let works = self.is_server_running(index) && !server.io.unavailable;
            let member = Member::new(format!("server-{}", index + 1), condition(works, now));
            let mut unreachable_store_members = Vec::new();
            for (region, number) in self.quorum.iter().flat_map(|quorum| &quorum.regions).zip(1..) {
                if !self.network.is_open(self.server_regions[index], *region) {
                    unreachable_store_members.push(format!("member-{number}"));
                }
            }
            evidence.control_plane.servers.push(Server { member, unreachable_store_members, ..Server::default() });
        }
        let is_healthy = model.store == StoreState::Healthy;
        let mut store = StoreEvidence { observed: now, condition: condition(is_healthy, now), ..Default::default() };
        for (region, number) in self.quorum.iter().flat_map(|quorum| &quorum.regions).zip(1..) {
            let runs = faults::host_state(&self.faults, &self.fleet, *region) == HostState::Runs;
            let works = runs && !self.network.is_cut(*region);
            store.members.push(Member::new(format!("member-{number}"), condition(works, now)));
        }
        evidence.control_plane.store = Some(store);
        // No fault of the simulator stops a proxy or makes it reject a plan.
        for group in &self.fleet.groups {
            evidence.traffic.proxies.push(ProxyStream {
                node: group.name.to_string(),
                group: group.name.to_string(),
                is_edge: true,
                state: ProxyState::Synced,
                has_expired_certificate: false,
                observed_at: now,
            });
        }
        evidence
    }
}

fn condition(works: bool, now: Mono) -> ComponentHealth {
    if works { ComponentHealth::Working } else { ComponentHealth::broken("it does not answer", now) }
}
