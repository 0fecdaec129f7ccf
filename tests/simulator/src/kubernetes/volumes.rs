//! Managed volumes in the workload simulation: the real planner and coordinator around the model of `crate::volumes`.

#[cfg(test)]
mod tests;

use super::world::World;
use crate::volumes::{Action, Model as VolumeModel};
use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_controller::{Input, Model, VolumeHolder};
use tidegate_domain::{DeploymentName, Name, VolumeSettings};
use tidegate_volumes::{Cause, Coordinator, Facts, Phase, Request, VolumeRecord};

const CLUSTERS: [&str; 4] = ["aws-de", "azure-nl", "gcp-be", "gcp-nl"];
/// Virtual milliseconds that a backup or restore takes.
const COPY_MS: u64 = 4_000;

/// Gives `shop/eu` volumes, and every cluster a witness.
const EDITS: [(&str, &str); 3] = [
    (
        "scaledBy: tidegate # eu",
        "scaledBy: tidegate\n  replicas: 1\n  volumes:\n    backupLocation: { name: eu, bucket: eu, regions: [outside/frankfurt] }\n    backupEvery: 20s\n    lossMax: 2min\n    failoverAfter: 10s\n    lease: 4s\n    copyTimeout: 1min",
    ),
    ("edge: 400 rps", "edge: 10 rps"),
    ("startRate: 20/s", "startRate: 20/s, witness: \"https://agent.example:8403\""),
];

#[derive(Debug, Default)]
pub(super) struct Volumes {
    model: VolumeModel,
    /// No server runs.
    servers_down: bool,
    /// Backups and restores fail in these clusters.
    failing: BTreeSet<String>,
    /// Somebody runs a pod in these clusters, whatever the order says.
    stray: BTreeSet<String>,
    /// By cluster: its task, and when that ends.
    tasks: BTreeMap<String, (String, u64)>,
    blocked: Option<String>,
}

fn workload() -> DeploymentName {
    DeploymentName { namespace: "shop".to_owned(), name: "eu".to_owned() }
}

impl World {
    /// A world in which `aws-de` holds the volumes of `shop/eu`.
    fn with_volumes(edits: &[(&str, &str)]) -> Result<Self> {
        let mut world = Self::new(&[&EDITS, edits].concat())?;
        world.volumes = Some(Volumes { model: VolumeModel::new(&CLUSTERS, CLUSTERS[0]), ..Volumes::default() });
        world.run(30);
        Ok(world)
    }

    fn volumes(&mut self) -> &mut Volumes {
        self.volumes.get_or_insert_default()
    }

    fn volume_record(&mut self) -> VolumeRecord {
        self.volumes().model.record.clone().unwrap_or_default()
    }

    /// A cluster that is down keeps running, but reaches nothing.
    fn is_reachable(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|(name, state)| name.as_str() == cluster && !state.down)
    }

    fn has_agent(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|(name, state)| name.as_str() == cluster && !state.down && !state.agent_down)
    }

    fn volume_facts(&self, volumes: &Volumes, model: &Model) -> Option<Facts> {
        let report = |name: &Name| self.has_agent(name.as_str()).then(|| volumes.model.report(name.as_str()));
        model.volume_facts(&workload(), report, volumes.model.incarnation, || self.clock())
    }

    fn migrate(&mut self, request: &Request) -> Result<(), String> {
        let facts = self.volumes.as_ref().and_then(|volumes| self.volume_facts(volumes, &self.model()));
        let step = Coordinator::request(&self.volume_record(), &facts.ok_or("no facts")?, request)?;
        self.record(&format!("volumes {}", step.event.unwrap_or_default()));
        self.volumes().model.store(step.record);
        Ok(())
    }

    /// One step of the coordinator, the agents and the nodes. Returns the controller's input.
    pub(super) fn run_volumes(&mut self, model: &Model) -> Option<Input> {
        let mut volumes = self.volumes.take()?;
        volumes.model.now = self.clock().mono;
        if let Some(facts) = self.volume_facts(&volumes, model) {
            if !volumes.servers_down {
                let step = volumes.model.coordinate(&facts);
                step.event.iter().for_each(|event| self.record(&format!("volumes {event}")));
                volumes.blocked = step.blocked;
            }
            for name in CLUSTERS {
                let is_permitted = facts.clusters.get(name).is_some_and(|cluster| cluster.permitted);
                self.run_site(&mut volumes, name, &facts.settings, is_permitted);
            }
        }
        if let Err(violation) = volumes.model.check() {
            self.violate(&violation);
        }
        let holder =
            |r: &VolumeRecord| VolumeHolder { cluster: r.holder.clone(), bytes: r.bytes(), stopped: r.is_stopped() };
        let holders = volumes.model.current().map(|record| (workload(), holder(record))).into_iter().collect();
        self.volumes = Some(volumes);
        Some(Input::Volumes(holders))
    }

    fn run_site(&mut self, volumes: &mut Volumes, name: &str, settings: &VolumeSettings, is_permitted: bool) {
        let has_server = self.is_reachable(name) && !volumes.servers_down;
        let has_witnesses = self.is_reachable(name) && CLUSTERS.iter().all(|c| *c == name || self.has_agent(c));
        if has_server && self.has_agent(name) {
            volumes.model.act(name, Action::Obey, settings);
        }
        let site = &volumes.model.sites[name];
        let task = site.order.task.clone().unwrap_or_default().0;
        let before = volumes.tasks.remove(name).filter(|(before, _)| *before == task);
        let begins = before.is_none() && !task.is_empty();
        let ends = volumes.tasks.entry(name.to_owned()).or_insert(before.unwrap_or((task, self.now + COPY_MS))).1;
        if begins && !is_permitted && site.order.task.as_ref().is_some_and(|(_, backup)| backup.is_some()) {
            self.violate(&format!("I6: a backup is restored in {name}, which is forbidden"));
        }
        let runs = (site.order.replicas > 0 && is_permitted) || volumes.stray.contains(name);
        let actions = [
            (true, if runs { Action::Mount } else { Action::Unmount }),
            (!has_server && has_witnesses, Action::Confirm),
            (has_server, Action::Renew),
            (true, Action::Receive),
            (has_server, Action::Release),
            (ends <= self.now, Action::Finish(!volumes.failing.contains(name))),
        ];
        for (_, action) in actions.into_iter().filter(|(happens, _)| *happens) {
            volumes.model.act(name, action, settings);
        }
        let (replicas, now) = (volumes.model.sites[name].order.replicas, self.now);
        let Some(cluster) = self.clusters.iter_mut().find(|(known, _)| known.as_str() == name) else { return };
        let pods = cluster.1.deployments.entry(workload()).or_default();
        (pods.replicas, pods.has_volume_claims) = (replicas, true);
        pods.pods = vec![if volumes.model.can_write(name) { now } else { u64::MAX }; replicas as usize];
    }

    /// Whether the holder writes, and gets all the traffic.
    fn holder_serves(&mut self) -> bool {
        let record = self.volume_record();
        let writes = record.phase == Phase::Serving && self.volumes().model.can_write(&record.holder);
        writes && self.is_reachable(&record.holder) && self.serves_everything()
    }
}

const FAULT_KINDS: [&str; 10] = [
    "partition",
    "silent agent",
    "servers down",
    "failing copies",
    "stray pod",
    "drain",
    "move",
    "failover",
    "abort",
    "restart",
];

pub(super) fn random_faults(seed: u64) -> Result<(World, String)> {
    let (mut rng, mut world) = (StdRng::seed_from_u64(seed), World::with_volumes(&[])?);
    let mut backup = world.volume_record();
    for _ in 0..16 {
        let (name, on) = (CLUSTERS[rng.random_range(0..CLUSTERS.len())], rng.random_bool(0.5));
        let (kind, provider) = (FAULT_KINDS[rng.random_range(0..FAULT_KINDS.len())], name.split('-').next());
        let (to, cause) = (name.to_owned(), Cause::Operator("sre".to_owned()));
        let set = |set: &mut BTreeSet<String>| _ = if on { set.insert(name.to_owned()) } else { set.remove(name) };
        world.record(&format!("FAULT {kind} {on} ({name})"));
        // A request may be denied, which is fine here.
        match (kind, provider.context("no provider")?) {
            ("partition", own) => {
                ["aws", "azure", "gcp"].iter().for_each(|p| world.set_provider_down(p, on && *p == own))
            }
            ("silent agent", _) => world.clusters.entry(Name::new(name)?).or_default().agent_down = on,
            ("servers down", _) => world.volumes().servers_down = on && rng.random(),
            ("failing copies", _) => set(&mut world.volumes().failing),
            ("stray pod", _) => set(&mut world.volumes().stray),
            ("drain", provider) if on => _ = world.drain(provider),
            ("drain", provider) => _ = world.restore(provider),
            ("move", _) => _ = world.migrate(&Request::Move { to, cause }),
            ("failover", _) => {
                _ = world.migrate(&Request::Failover { to, cause, accept_loss: None, attestation: None })
            }
            ("abort", _) => _ = world.migrate(&Request::Abort { cause }),
            _ => {
                world.restart_server()?;
                let (now, model) = (world.volume_record(), &mut world.volumes().model);
                model.coordinator = Coordinator::default();
                if on {
                    // The store is restored from a backup that was taken at the previous restart.
                    (model.incarnation, model.record) = (model.incarnation + 1, Some(backup));
                }
                backup = now;
            }
        }
        let seconds = if rng.random() { 8 } else { 40 };
        world.run(rng.random_range(1..seconds));
    }
    world.record("FAULT all repaired");
    world.clusters.values_mut().for_each(|cluster| (cluster.down, cluster.agent_down) = (false, false));
    let volumes = world.volumes();
    (volumes.servers_down, volumes.failing, volumes.stray) = Default::default();
    ["aws", "azure", "gcp"].iter().for_each(|provider| _ = world.restore(provider));
    if world.run_until(600, World::holder_serves).is_none() {
        let (record, blocked) = (world.volume_record(), world.volumes().blocked.clone());
        world.violations.push(format!("not serving 10 min after the last fault: {blocked:?} {record:?}"));
    }
    Ok((world, String::new()))
}
