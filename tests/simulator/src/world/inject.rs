//! Applies the start and end of a fault to processes, the network and the store. Targets are drawn in advance, except
//! the leader, which is resolved when the fault begins.

use crate::faults::{FaultTarget, PlannedFault};
use crate::network::CutDirections;
use crate::scenario::{FailureMode, FaultKind};
use crate::server;
use crate::servers::PausePoint;
use crate::store::StoreFault;
use crate::units::{MILLI, Share};
use crate::world::{World, WorldEvent};
use anyhow::Result;
use rand::RngExt;
use std::sync::Arc;
use tidegate_detector::gossip::Event;
use tidegate_domain::{Fleet, RegionIx};

impl World {
    pub(crate) fn toggle_fault(&mut self, i: usize, begins: bool) -> Result<()> {
        self.faults[i].active = begins && self.faults[i].ends > self.faults[i].begins;
        if begins {
            self.resolve_leader(i);
        }
        let planned = self.faults[i].clone();
        let PlannedFault { fault, target, how, .. } = &planned;
        self.trace.event(self.now, if begins { "begin" } else { "end" }, i, &[]);
        let fleet = Arc::clone(&self.fleet);
        self.trace.note(self.now, || {
            let label = if begins { "FAULT" } else { "REPAIRED" };
            format!("{label} {:?} of {} ({how:?})", fault.what, target.name(&fleet))
        });
        let server_regions = self.server_regions.clone();
        for process in (0..self.processes.len()).filter(|p| target.has_process(&fleet, &server_regions, *p)) {
            self.apply_to_process(process, &planned, begins)?;
        }
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            let black_hole = |f: &PlannedFault| f.fault.what == FaultKind::Down && f.how == FailureMode::BlackHole;
            let here = |f: &&PlannedFault| {
                f.active && f.target.has_region(&fleet, region) && f.target != FaultTarget::Everything
            };
            let cuts: Vec<&PlannedFault> =
                self.faults.iter().filter(here).filter(|f| f.fault.what == FaultKind::Cut || black_hole(f)).collect();
            let both = cuts.iter().any(|f| !f.fault.one_way);
            self.network.cut[region.at()] = CutDirections { out: !cuts.is_empty(), into: both };
            let partitioned = |f: &PlannedFault| f.active && f.minority.contains(&region);
            self.network.partition[region.at()] = self.faults.iter().position(partitioned).map_or(0, |i| i + 1);
        }
        self.sever(&fleet);
        if fault.what == FaultKind::Follows && begins {
            self.edges.follow(i, self.monitor.plan.clone());
        }
        if fault.what == FaultKind::Split && !begins {
            self.monitor.heals.push((self.now, None));
            self.push(self.now, WorldEvent::CheckConvergence);
        }
        self.impair_store(&planned, begins);
        self.update_store_leader();
        self.update_connections();
        self.monitor.truth(self.now, &self.fleet, &self.faults);
        self.monitor.findings.truth(&self.fleet, &self.network, self.now);
        self.outcomes_after_fault(i);
        Ok(())
    }

    /// Resolves a fault that targets the leader or its provider.
    fn resolve_leader(&mut self, i: usize) {
        let leader = self.leader();
        let target = match self.faults[i].target {
            FaultTarget::Leader => FaultTarget::OneServer(leader),
            FaultTarget::LeaderProvider => FaultTarget::Provider(self.fleet.provider_of(self.server_regions[leader])),
            _ => return,
        };
        let fleet = Arc::clone(&self.fleet);
        let planned = &mut self.faults[i];
        planned.target = target;
        planned.with_server = self.server_regions.iter().all(|region| planned.touches(&fleet, *region));
        self.monitor.lose(planned);
    }

    /// Recomputes the paths broken by path faults.
    fn sever(&mut self, fleet: &Fleet) {
        let regions = || (0..fleet.regions.len()).map(RegionIx::from);
        let mut severed = Vec::new();
        for f in self.faults.iter().filter(|f| f.active) {
            let Some(side) = f.side else { continue };
            for a in regions().filter(|r| side.has_region(fleet, *r)) {
                for b in regions().filter(|b| f.target.has_region(fleet, *b)) {
                    severed.extend([(a, b), (b, a)].into_iter().take(if f.fault.one_way { 1 } else { 2 }));
                }
            }
        }
        self.network.severed = severed;
    }

    /// Applies faults to a single server's disk, or to the shared store and each server's path to it.
    fn impair_store(&mut self, planned: &PlannedFault, begins: bool) {
        if planned.target == FaultTarget::Server {
            self.store.fault = match (planned.fault.what, begins) {
                (FaultKind::StoreAway, true) if !self.is_clustered() => StoreFault::Unavailable,
                (FaultKind::StoreFull, true) => StoreFault::Full,
                (FaultKind::StoreAway | FaultKind::StoreFull, false) => StoreFault::None,
                _ => self.store.fault,
            };
        }
        let first = self.server_at();
        for (server, state) in self.servers.iter_mut().enumerate() {
            let process = first + server;
            let mut store_faults = self.faults.iter().filter(|f| {
                f.active
                    && f.fault.what == FaultKind::StoreAway
                    && f.target.has_process(&self.fleet, &self.server_regions, process)
            });
            // Some faults drop only the responses.
            let block = |f: &PlannedFault| {
                if f.how == FailureMode::Hang { server::StoreBlock::Responses } else { server::StoreBlock::Both }
            };
            state.io.blocked = store_faults.next().map(block);
        }
    }

    /// Applies a fault to one process.
    fn apply_to_process(&mut self, process: usize, planned: &PlannedFault, begins: bool) -> Result<()> {
        let PlannedFault { fault, how, target, .. } = planned;
        let impairment = &mut self.network.impairments[process];
        match fault.what {
            FaultKind::Crash if begins => self.kill(process),
            FaultKind::Down if begins && *how == FailureMode::Refuse => self.kill(process),
            FaultKind::Crash => self.restart(process)?,
            FaultKind::Down if *how == FailureMode::Refuse => self.restart(process)?,
            FaultKind::Pause if begins && *target != FaultTarget::Everything => self.halt(process),
            FaultKind::Pause if begins => self.processes[process].paused += 1,
            FaultKind::Down if begins && *how == FailureMode::Hang => self.processes[process].paused += 1,
            // The pause was waiting for a store call, and none came.
            FaultKind::Pause if self.processes[process].pause_at.take().is_some() => {}
            FaultKind::Pause => self.resume(process)?,
            FaultKind::Down if *how == FailureMode::Hang => self.resume(process)?,
            FaultKind::Mute => impairment.mute = begins,
            FaultKind::Deaf => impairment.deaf = begins,
            FaultKind::GossipCut => impairment.gossip_cut = begins,
            FaultKind::Lossy => impairment.loss = if begins { fault.share } else { Share(0) },
            FaultKind::Clock => {
                let clock = &mut self.processes[process].clock;
                let ms = i64::try_from(fault.step.0 / MILLI).unwrap_or(0);
                if begins {
                    clock.step(if fault.back { -ms } else { ms });
                }
                clock.drift(if begins == fault.back { -fault.drift.0 } else { fault.drift.0 }, self.now);
                let wall_ms = u64::try_from(self.wall(process).0).unwrap_or(0);
                self.gossip(process, Event::Clock(wall_ms))?;
            }
            FaultKind::Down | FaultKind::Slow | FaultKind::Errors | FaultKind::Lies | FaultKind::Follows => {}
            FaultKind::Cut | FaultKind::Split | FaultKind::Path | FaultKind::Api | FaultKind::Stall => {}
            FaultKind::StoreAway | FaultKind::StoreFull | FaultKind::StoreStall => {}
        }
        Ok(())
    }

    /// Restarts a process. One of several servers stays down while another fault still kills it.
    fn restart(&mut self, process: usize) -> Result<()> {
        let kills = |f: &PlannedFault| {
            f.fault.what == FaultKind::Crash || (f.fault.what == FaultKind::Down && f.how == FailureMode::Refuse)
        };
        let dead =
            |f: &PlannedFault| f.active && kills(f) && f.target.has_process(&self.fleet, &self.server_regions, process);
        if self.is_clustered() && process >= self.server_at() && self.faults.iter().any(dead) {
            return Ok(());
        }
        self.start(process)
    }

    /// Pauses a process. With several servers, the seed decides whether it pauses at once or just before its next store
    /// call, which then arrives late.
    fn halt(&mut self, process: usize) {
        let waits = self.is_clustered() && process >= self.server_at();
        let drawn = if waits { self.rng.random_range(0..3) } else { 0 };
        let state = &mut self.processes[process];
        match [None, Some(PausePoint::AnyWrite), Some(PausePoint::DecisionWrite)][drawn] {
            Some(point) if state.paused == 0 && state.pause_at.is_none() => state.pause_at = Some(point),
            _ => state.paused += 1,
        }
    }
}
