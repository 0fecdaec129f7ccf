//! Passes verdicts, decisions and publications to the monitor, and writes the trace.

use crate::check::limits::{with_measured_demand, within_limits, within_shares};
use crate::check::paced::move_kinds;
use crate::check::{self, PublicationStamp};
use crate::units::SECOND;
use crate::world::World;
use std::sync::Arc;
use tidegate_domain::{
    Alarm, ClassIx, CycleOutput, Fleet, GroupIx, Health, Name, PathFrom, Plan, PlannerState, RegionIx, Subject,
};

/// Whether a split could move to this region immediately: it is permitted, fully healthy and not still recovering.
fn is_open(fleet: &Fleet, state: &PlannerState, class: ClassIx, group: GroupIx, region: RegionIx) -> bool {
    let service = fleet.classes[class.at()].service;
    let mut own =
        fleet.endpoints.iter().zip(&state.endpoints).filter(|(e, _)| (e.service, e.region) == (service, region));
    let provider = fleet.provider_of(region);
    let degraded = state.returning.contains(&region)
        || state.apis.iter().any(|a| a.provider == provider)
        || state.passive_failures.iter().any(|b| (b.service, b.region) == (service, region))
        || state
            .paths
            .iter()
            .any(|p| p.to == region && p.from == PathFrom::Group(group) && p.service.is_none_or(|s| s == service));
    let all = fleet.endpoints.iter().any(|e| (e.service, e.region) == (service, region));
    fleet.permits(class, region) && all && !degraded && own.all(|(_, h)| h.health == Health::Healthy)
}

impl World {
    /// Records that `observer` saw another come up or go down.
    pub(crate) fn member(&mut self, observer: usize, name: &Name, up: bool) {
        let member = self.process_named(name);
        self.trace.event(self.now, if up { "up" } else { "gone" }, observer, name.as_str().as_bytes());
        if up {
            return;
        }
        let now = self.now;
        for death in self.monitor.deaths.iter_mut().filter(|d| d.process == member && (d.from..=d.to).contains(&now)) {
            death.seen.entry(observer).or_insert(now);
        }
        let healthy = |p: usize| self.monitor.unhealthy_until[p] <= now;
        if healthy(observer) && healthy(member) {
            self.monitor.false_member_downs += 1;
            self.trace.note(now, || format!("FALSE member {name} declared down by process {observer}"));
        }
    }

    fn process_named(&self, name: &Name) -> usize {
        let vantage = self.fleet.vantages.iter().position(|v| v.name == *name);
        let number = || name.as_str().strip_prefix("server-")?.parse::<usize>().ok()?.checked_sub(1);
        vantage.unwrap_or_else(|| self.server_at() + number().unwrap_or(0))
    }

    /// Checks a single server's publication.
    pub(crate) fn published(&mut self, plan: &Arc<Plan>, generation: u64, decision: u64) {
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        let Some(model) = self.servers[0].controller.model() else { return };
        let alarms = model.report.alarms.clone();
        let committed = self.store.committed().ok().flatten();
        let (start, decided) = (self.incarnation(self.server_at()), committed.as_ref().map_or(0, |c| c.term));
        let stamp = PublicationStamp { generation, term: model.term, decided, start };
        let is_committed = check::is_committed(committed.as_ref(), generation, plan);
        // Proxies shed less than the declared demand needs while the measured load is lower. The other checks work with
        // declared demand, so they take the plan as it was committed.
        let plan = &match committed {
            Some(committed) if is_committed.is_ok() => Arc::new(committed.plan),
            Some(_) | None => Arc::clone(plan),
        };
        let checks = [
            check::monotonic(self.monitor.published, stamp),
            check::permitted(&fleet, plan),
            within_limits(&fleet, plan, &alarms),
            is_committed,
        ];
        checks.into_iter().for_each(|result| self.monitor.check(now, result));
        // A restarted server republishes the stored plan, which is not a new decision.
        if self.monitor.published.is_some_and(|last| last.generation < generation) {
            self.decided(plan, decision);
        }
        self.monitor.published = Some(stamp);
        self.monitor.plan(&fleet, plan, now);
    }

    /// Checks I8 for classes, I9, I10, I13, I16 and I19 against the decision's input. Returns its alarms.
    pub(crate) fn decided(&mut self, plan: &Arc<Plan>, decision: u64) -> Vec<Alarm> {
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        let stored = match self.store.decided(decision) {
            Ok(stored) => stored.ok_or_else(|| format!("I12: decision {decision} is not stored")),
            Err(error) => Err(format!("I12: decision {decision}: {error:#}")),
        };
        let Ok((decision, input)) = stored.inspect_err(|violation| self.monitor.violation(now, violation)) else {
            return Vec::new();
        };
        let CycleOutput { state: found, report, .. } = tidegate_planner::cycle(&input);
        let Some(before) = self.monitor.plan.clone() else { return report.alarms };
        let kinds = move_kinds(&fleet, &decision, &report.moves);
        let undone = self.monitor.undo.decided(decision.term, (&input, &found), (&before, plan), &kinds);
        self.monitor.check(now, undone);
        let open = |c, g, r| [&input.state, &found].into_iter().all(|s| is_open(&fleet, s, c, g, r));
        let measured = with_measured_demand(&fleet, plan, &input.view);
        self.monitor.check(now, within_shares(&fleet, &before, &measured, open));
        if let Err(violations) = self.monitor.paced.decided(&input, &found, (&before, plan), &kinds) {
            violations.iter().for_each(|violation| self.monitor.violation(now, violation));
        }
        report.alarms
    }

    /// Checks a server's changed verdicts against ground truth.
    pub(crate) fn verdicts(&mut self, server: usize) {
        let Some(model) = self.servers[server].controller.model() else { return };
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        let mono = self.server_now(server).mono;
        self.monitor.servers[server].cut_off.clone_from(&model.state.cut_off);
        // One cycle of a large fleet may announce thousands of verdicts, and the first call checks them all.
        let checked = self.monitor.servers[server].checked.replace(Arc::clone(&model.verdicts));
        if fleet.probing.has_sweep() && checked.is_some_and(|checked| Arc::ptr_eq(&checked, &model.verdicts)) {
            return;
        }
        for verdict in model.verdicts.iter() {
            let before = self.monitor.servers[server].verdicts.insert(verdict.subject, verdict.health);
            if before != Some(verdict.health) && self.monitor.verdict(&fleet, server, verdict, (mono, now)) {
                self.monitor.recovery.counted(server, verdict.subject, now);
                self.trace.note(now, || format!("FALSE verdict: {} is healthy", fleet.subject_name(verdict.subject)));
            }
        }
        self.recover();
    }

    /// Runs the time-based checks and writes the trace line, once a second.
    pub(crate) fn second(&mut self) {
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        self.monitor.mark_moved(&fleet, now);
        self.recover();
        let mut probers: String = (0..fleet.vantages.len()).map(|p| self.process_symbol(p)).collect();
        if self.is_clustered() {
            probers.push(' ');
            probers.extend((self.server_at()..self.processes.len()).map(|p| self.process_symbol(p)));
        }
        let regions: String = (0..fleet.regions.len()).map(|r| self.region_symbol(RegionIx::from(r))).collect();
        let generation = self.monitor.published.map_or(0, |p| p.generation);
        let store = format!("{:?}", self.store.fault).to_lowercase().replace("none", "ok");
        self.trace.line(|| format!("t={:>4} {probers} {regions} gen={generation} store={store}", now / SECOND));
    }

    fn process_symbol(&self, process: usize) -> char {
        let (state, impairment) = (&self.processes[process], self.network.impairments[process]);
        let server = process.checked_sub(self.server_at());
        let region = server.map_or_else(|| self.fleet.vantages[process].region, |server| self.server_regions[server]);
        if state.node.is_none() {
            'x'
        } else if state.paused > 0 {
            'p'
        } else if impairment.mute || impairment.deaf || impairment.gossip_cut || self.network.is_cut(region) {
            'm'
        } else if impairment.loss.0 > 0 {
            's'
        } else if server.is_some_and(|server| self.servers[server].controller.is_leader()) {
            'D'
        } else {
            'o'
        }
    }

    fn region_symbol(&self, region: RegionIx) -> String {
        let result = match self.monitor.servers[self.leader()].verdicts.get(&Subject::Region(region)) {
            Some(Health::Healthy) => '.',
            Some(Health::Down) => 'D',
            Some(Health::Degraded) => '~',
            Some(Health::Unknown) | None => '?',
        };
        let in_region = |e: &usize| self.fleet.endpoints[*e].region == region;
        let bad = (0..self.fleet.endpoints.len()).filter(in_region).any(|e| self.monitor.truth[e].bad.active);
        if bad { format!("{result}!") } else { result.to_string() }
    }

    /// Checks recovery every second and when a verdict changes.
    pub(crate) fn recover(&mut self) {
        let (fleet, now, leader) = (Arc::clone(&self.fleet), self.now, self.leader());
        for server in 0..self.servers.len() {
            let process = self.processes.get(self.server_at() + server);
            let runs = process.is_some_and(|p| p.node.is_some() && p.paused == 0);
            let Some(model) = self.servers[server].controller.model().filter(|_| runs) else { continue };
            let recovery = &mut self.monitor.recovery;
            for subject in recovery.observe_verdicts(&fleet, (server, server == leader), &model.verdicts, now) {
                self.monitor.outlived += 1;
                self.monitor.count_false(subject);
                let name = fleet.subject_name(subject);
                self.trace.note(now, || format!("FALSE verdict: {name} recovered long ago"));
            }
        }
        if let Some(plan) = self.monitor.plan.clone() {
            self.monitor.recovery.observe_plan(&fleet, &plan, now);
        }
    }
}
