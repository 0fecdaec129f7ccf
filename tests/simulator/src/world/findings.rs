//! Passes the servers' findings and gossip membership to the monitor.

use crate::findings::ServerFinding;
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{Process, World};
use std::sync::Arc;
use tidegate_controller::Input;
use tidegate_domain::PathFrom;

/// A healthy, reachable member must be back in the server's member list within this time.
const VISIBLE_WITHIN: Nanos = 5 * SECOND;

impl World {
    /// Checks a server's findings, after they change and every second.
    pub(crate) fn findings(&mut self, server: usize) {
        let Some(model) = self.servers[server].controller.model() else { return };
        let (fleet, now) = (Arc::clone(&self.fleet), self.now);
        if server == self.leader() {
            self.monitor.apis.observe(model.state.apis.iter().map(|t| t.provider).collect(), now);
        }
        for found in self.monitor.found(&fleet, server, &model.state, now) {
            self.trace.note(now, || {
                let name = match found {
                    ServerFinding::Path(PathFrom::Group(g), to, _) => {
                        format!("path from {} to {}", fleet.groups[g.at()].name, fleet.regions[to.at()].name)
                    }
                    ServerFinding::Path(PathFrom::Provider(p), to, _) => {
                        format!("path from {} to {}", fleet.providers[p.at()].name, fleet.regions[to.at()].name)
                    }
                    ServerFinding::Gossip => "gossip of the server".to_owned(),
                    ServerFinding::CutOff(v) => format!("prober {}", fleet.vantages[v.at()].name),
                };
                format!("FALSE finding: {name} is healthy")
            });
        }
    }

    /// Sends each server's gossip member list to its control loop.
    pub(crate) fn feed_members(&mut self) -> anyhow::Result<()> {
        (0..self.servers.len()).try_for_each(|server| self.feed_members_to(server))
    }

    /// Mirrors the server's I/O task, and checks that every running, healthy, reachable member is listed.
    fn feed_members_to(&mut self, number: usize) -> anyhow::Result<()> {
        let (first, now) = (self.server_at(), self.now);
        let server = first + number;
        let Some(Process { node: Some(node), paused: 0, .. }) = self.processes.get(server) else { return Ok(()) };
        let members: Vec<String> = node.members().iter().map(|m| m.name.to_string()).collect();
        let healthy = |p: usize| self.processes[p].node.is_some() && self.monitor.unhealthy_until[p] <= now;
        let is_listed = |v: usize| members.iter().any(|name| name == self.fleet.vantages[v].name.as_str());
        let missing: Vec<usize> = (0..first).filter(|v| healthy(*v) && healthy(server) && !is_listed(*v)).collect();
        let missing_since = &mut self.monitor.findings.views[number].missing;
        missing_since.retain(|v, _| missing.contains(v));
        let mut late = Vec::new();
        for v in missing {
            let (since, reported) = missing_since.entry(v).or_insert((now, false));
            if *since + VISIBLE_WITHIN <= now && !std::mem::replace(reported, true) {
                late.push(v);
            }
        }
        for v in late {
            let (name, ms) = (&self.fleet.vantages[v].name, VISIBLE_WITHIN / MILLI);
            let message = format!("healthy member `{name}` has been missing from the server's gossip for {ms} ms");
            self.monitor.violation(now, &message);
        }
        let members = (self.incarnation(server), members);
        let last_sent = &mut self.monitor.findings.views[number].members;
        if *last_sent == members {
            return Ok(());
        }
        last_sent.clone_from(&members);
        self.feed(number, Input::Members(members.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{one_fault, path_failure, region, unmet, vantage, world_at};
    use tidegate_domain::{CutOffCause, CutOffProber, Mono, Name, Partition};
    use tidegate_domain::{Fleet, PlannerState};

    fn world(what: &str, until: Nanos) -> World {
        world_at(&one_fault("120s", &format!("at: 35s, lasts: 20s, what: {what}"), "falseFindings: 0"), 1, until)
    }

    /// One finding of each kind: a gossip partition, a cut-off prober, and a failed path to aws/us-east-1.
    fn three_findings(fleet: &Fleet) -> PlannerState {
        let from = PathFrom::Group(fleet.group(&Name::new("edge-us").unwrap()).unwrap());
        let (since, healthy_since) = (Mono(0), None);
        let paths = vec![path_failure(from, region(fleet, "aws/us-east-1"), since)];
        let lost = ["gcp-1", "gcp-2"].map(|v| vantage(fleet, v)).to_vec();
        let cause = CutOffCause::References { reached: 0 };
        let cut = CutOffProber { vantage: vantage(fleet, "gcp-1"), since, cause, healthy_since };
        PlannerState { paths, cut_off: vec![cut], partition: Some(Partition { since, lost }), ..Default::default() }
    }

    #[test]
    fn false_finding_counts_once_while_it_lasts() {
        // The injected fault, and how many of the three findings are then false.
        for (what, wrong) in [
            ("pause, of: aws-1", 3),
            ("mute, of: gcp-1", 2),
            ("errs, of: aws/us-east-1, share: 30 %", 3),
            ("path, of: aws/us-east-1, from: edge-us", 2),
            ("cut, of: gcp", 1),
            ("gossip-cut, of: server", 2),
        ] {
            let mut world = world(what, 40 * SECOND);
            let (fleet, state) = (Arc::clone(&world.fleet), three_findings(&world.fleet));
            let found = world.monitor.found(&fleet, 0, &state, 40 * SECOND);
            assert_eq!(found.len(), wrong, "{what}: {found:?}");
            assert!(world.monitor.found(&fleet, 0, &state, 41 * SECOND).is_empty(), "{what}: reported only once");
            assert_eq!(world.monitor.findings.wrong, wrong as u64, "{what}");
            let unmet = unmet(&world);
            assert!(unmet.contains("false findings of paths, gossip or probers"), "{unmet}");
            // After the repair, all three findings must become false.
            world.run_until(60 * SECOND).unwrap();
            let before = world.monitor.findings.wrong;
            world.monitor.found(&fleet, 0, &state, 71 * SECOND);
            assert_eq!(world.monitor.findings.wrong - before, 3, "{what}: a stale finding is still accepted");
        }
    }

    #[test]
    fn healthy_member_missing_from_gossip_trips() {
        let mut world = world("gossip-cut, of: aws-1", 36 * SECOND);
        let aws = vantage(&world.fleet, "aws-1").at();
        assert!(world.monitor.unhealthy_until[aws] > world.now);
        world.run_until(45 * SECOND).unwrap();
        assert_eq!(world.monitor.violations, Vec::<String>::new(), "it is unreachable");
        world.monitor.unhealthy_until[aws] = 0;
        world.run_until(50 * SECOND).unwrap();
        assert_eq!(world.monitor.violations, Vec::<String>::new());
        world.run_until(53 * SECOND).unwrap();
        assert_eq!(world.monitor.violations.len(), 1, "{:?}", world.monitor.violations);
        assert!(world.monitor.violations[0].contains("`aws-1` has been missing"), "{:?}", world.monitor.violations);
    }
}
