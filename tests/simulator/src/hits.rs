//! Applies the start and end of a fault to processes, the network and the store. Targets are drawn in advance, except
//! the leader, which is resolved when the fault begins.

use crate::faults::{Planned, Whom};
use crate::network::Shut;
use crate::scenario::{How, What};
use crate::server;
use crate::servers::Stops;
use crate::shelf::Trouble;
use crate::units::{MILLI, Share};
use crate::world::{Due, World};
use anyhow::Result;
use rand::RngExt;
use std::sync::Arc;
use tidegate_detector::gossip::Event;
use tidegate_domain::{Fleet, RegionIx};

impl World {
    pub(crate) fn turn_fault(&mut self, i: usize, begins: bool) -> Result<()> {
        self.faults[i].active = begins && self.faults[i].ends > self.faults[i].begins;
        if begins {
            self.find_driver(i);
        }
        let planned = self.faults[i].clone();
        let Planned { fault, whom, how, .. } = &planned;
        self.trace.event(self.now, if begins { "begin" } else { "end" }, i, &[]);
        let fleet = Arc::clone(&self.fleet);
        self.trace.note(self.now, || {
            let word = if begins { "FAULT" } else { "MENDED" };
            format!("{word} {:?} of {} ({how:?})", fault.what, whom.name(&fleet))
        });
        let places = self.places.clone();
        for process in (0..self.processes.len()).filter(|p| whom.has_process(&fleet, &places, *p)) {
            self.hit(process, &planned, begins)?;
        }
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            let black_hole = |f: &Planned| f.fault.what == What::Down && f.how == How::BlackHole;
            let here = |f: &&Planned| f.active && f.whom.has_region(&fleet, region) && f.whom != Whom::Everything;
            let shut: Vec<&Planned> =
                self.faults.iter().filter(here).filter(|f| f.fault.what == What::Cut || black_hole(f)).collect();
            let both = shut.iter().any(|f| !f.fault.one_way);
            self.network.cut[region.at()] = Shut { out: !shut.is_empty(), into: both };
            let apart = |f: &Planned| f.active && f.part.contains(&region);
            self.network.part[region.at()] = self.faults.iter().position(apart).map_or(0, |i| i + 1);
        }
        self.sever(&fleet);
        if fault.what == What::Follows && begins {
            self.edges.follow(i, self.watch.plan.clone());
        }
        if fault.what == What::Split && !begins {
            self.watch.heals.push((self.now, None));
            self.push(self.now, Due::Met);
        }
        self.hinder_store(&planned, begins);
        self.turn_members();
        self.notice();
        self.watch.truth(self.now, &self.fleet, &self.faults);
        self.watch.findings.truth(&self.fleet, &self.network, self.now);
        Ok(())
    }

    /// Resolves a fault that targets the leader or its provider.
    fn find_driver(&mut self, i: usize) {
        let driver = self.driver();
        let whom = match self.faults[i].whom {
            Whom::Driver => Whom::OneServer(driver),
            Whom::DriverProvider => Whom::Provider(self.fleet.provider_of(self.places[driver])),
            _ => return,
        };
        let fleet = Arc::clone(&self.fleet);
        let planned = &mut self.faults[i];
        planned.whom = whom;
        planned.with_server = self.places.iter().all(|place| planned.touches(&fleet, *place));
        self.watch.lose(planned);
    }

    /// Recomputes the paths broken by path faults.
    fn sever(&mut self, fleet: &Fleet) {
        let regions = || (0..fleet.regions.len()).map(RegionIx::from);
        let mut severed = Vec::new();
        for f in self.faults.iter().filter(|f| f.active) {
            let Some(side) = f.side else { continue };
            for a in regions().filter(|r| side.has_region(fleet, *r)) {
                for b in regions().filter(|b| f.whom.has_region(fleet, *b)) {
                    severed.extend([(a, b), (b, a)].into_iter().take(if f.fault.one_way { 1 } else { 2 }));
                }
            }
        }
        self.network.severed = severed;
    }

    /// Applies faults to a single server's disk, or to the shared store and each server's path to it.
    fn hinder_store(&mut self, planned: &Planned, begins: bool) {
        if planned.whom == Whom::Server {
            self.shelf.trouble = match (planned.fault.what, begins) {
                (What::StoreAway, true) if !self.several() => Trouble::Away,
                (What::StoreFull, true) => Trouble::Full,
                (What::StoreAway | What::StoreFull, false) => Trouble::None,
                _ => self.shelf.trouble,
            };
        }
        let first = self.server_at();
        for (server, of) in self.servers.iter_mut().enumerate() {
            let process = first + server;
            let mut away = self.faults.iter().filter(|f| {
                f.active && f.fault.what == What::StoreAway && f.whom.has_process(&self.fleet, &self.places, process)
            });
            // Some faults drop only the responses.
            let shut = |f: &Planned| if f.how == How::Hang { server::Shut::Back } else { server::Shut::Both };
            of.shell.shut = away.next().map(shut);
        }
    }

    /// Applies a fault to one process.
    fn hit(&mut self, process: usize, planned: &Planned, begins: bool) -> Result<()> {
        let Planned { fault, how, whom, .. } = planned;
        let hindered = &mut self.network.hindered[process];
        match fault.what {
            What::Crash if begins => self.kill(process),
            What::Down if begins && *how == How::Refuse => self.kill(process),
            What::Crash => self.rise(process)?,
            What::Down if *how == How::Refuse => self.rise(process)?,
            What::Pause if begins && *whom != Whom::Everything => self.halt(process),
            What::Pause if begins => self.processes[process].paused += 1,
            What::Down if begins && *how == How::Hang => self.processes[process].paused += 1,
            // The pause was waiting for a store call, and none came.
            What::Pause if self.processes[process].stops.take().is_some() => {}
            What::Pause => self.resume(process)?,
            What::Down if *how == How::Hang => self.resume(process)?,
            What::Mute => hindered.mute = begins,
            What::Deaf => hindered.deaf = begins,
            What::GossipCut => hindered.gossip_cut = begins,
            What::Lossy => hindered.loss = if begins { fault.share } else { Share(0) },
            What::Clock => {
                let clock = &mut self.processes[process].clock;
                let ms = i64::try_from(fault.step.0 / MILLI).unwrap_or(0);
                if begins {
                    clock.step(if fault.back { -ms } else { ms });
                }
                clock.drift(if begins == fault.back { -fault.drift.0 } else { fault.drift.0 }, self.now);
                let wall_ms = u64::try_from(self.wall(process).0).unwrap_or(0);
                self.gossip(process, Event::Clock(wall_ms))?;
            }
            What::Down | What::Slow | What::Errs | What::Lies | What::Follows => {}
            What::Cut | What::Split | What::Path | What::Api => {}
            What::StoreAway | What::StoreFull | What::StoreStall => {}
        }
        Ok(())
    }

    /// Restarts a process. One of several servers stays down while another fault still kills it.
    fn rise(&mut self, process: usize) -> Result<()> {
        let kills = |f: &Planned| f.fault.what == What::Crash || (f.fault.what == What::Down && f.how == How::Refuse);
        let dead = |f: &Planned| f.active && kills(f) && f.whom.has_process(&self.fleet, &self.places, process);
        if self.several() && process >= self.server_at() && self.faults.iter().any(dead) {
            return Ok(());
        }
        self.start(process)
    }

    /// Pauses a process. With several servers, the seed decides whether it pauses at once or just before its next store
    /// call, which then arrives late.
    fn halt(&mut self, process: usize) {
        let waits = self.several() && process >= self.server_at();
        let drawn = if waits { self.rng.random_range(0..3) } else { 0 };
        let of = &mut self.processes[process];
        match [None, Some(Stops::Asking), Some(Stops::Writing)][drawn] {
            Some(stops) if of.paused == 0 && of.stops.is_none() => of.stops = Some(stops),
            _ => of.paused += 1,
        }
    }
}
