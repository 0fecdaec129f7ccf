//! The faults, and the random schedule of faults and requests.

use super::{CELLS, Outcome, POOL, REPLICAS, Request, Stored, TEN_MINUTES, World};

/// Each fault strikes one cell, for a number of ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Cuts it off from the other cells, their clusters and the global store.
    Isolate,
    CutFromCells,
    CutOneWay {
        to: usize,
    },
    /// It hears nobody, but is heard.
    Deafen,
    CutFromGlobalStore,
    CutFromAgent {
        cluster: usize,
    },
    CutEdge,
    Stop,
    /// Its server crashes between computing a state and storing it.
    Crash,
    /// Its edges stop too, so that it may be evicted.
    ShutOff,
    RestoreCell,
    Wipe,
    /// Its server pauses between computing a layout and writing it, so that another cell may take the lock meanwhile.
    PauseLockHolder,
    GlobalOutage,
    RestoreGlobalStore,
}

/// Something that happens to a cell, with a second random cell or region.
type Event = fn(&mut World, usize, usize) -> Outcome;

/// The global store is unreachable for this long after a restore. That is longer than a cell counts as just heard, so
/// no agreement from before the restore is used after it.
const RESTORE_TICKS: u64 = 8;

impl World {
    pub(crate) fn set_demand(&mut self, cell: usize, resource: usize, demand: u64) {
        self.trace(|| format!("demand of {} for resource {resource} is {demand}", CELLS[cell]));
        self.cells[cell].demand[resource] = demand;
    }

    pub(crate) fn place_workers(&mut self, placement: [u32; 3]) {
        self.trace(|| format!("the planners want the workers at {placement:?}"));
        self.placement = placement;
    }

    pub(crate) fn back_up(&mut self) {
        self.cells.iter_mut().for_each(|cell| cell.backups.push(cell.stored.clone()));
        self.global_backups.extend(self.global.back_up(self.wall(0)));
    }

    pub(crate) fn inject(&mut self, cell: usize, fault: Fault, ticks: u64) {
        self.trace(|| format!("{fault:?} of {} for {ticks}", CELLS[cell]));
        let (until, others) = (self.tick + ticks, [(cell + 1) % 3, (cell + 2) % 3]);
        let cut = |link: &mut u64| *link = until.max(*link);
        match fault {
            Fault::Isolate | Fault::CutFromCells => {
                for other in others {
                    cut(&mut self.cut_until[cell][other]);
                    cut(&mut self.cut_until[other][cell]);
                    if fault == Fault::Isolate {
                        cut(&mut self.agent_cut_until[cell][other]);
                        cut(&mut self.agent_cut_until[other][cell]);
                        cut(&mut self.global_cut_until[cell]);
                    }
                }
            }
            Fault::CutOneWay { to } => cut(&mut self.cut_until[cell][to]),
            Fault::Deafen => others.into_iter().for_each(|other| cut(&mut self.cut_until[other][cell])),
            Fault::CutFromGlobalStore => cut(&mut self.global_cut_until[cell]),
            Fault::CutFromAgent { cluster } => cut(&mut self.agent_cut_until[cell][cluster]),
            Fault::CutEdge => cut(&mut self.cells[cell].edges[0].cut_until),
            Fault::Stop => self.stop(cell, ticks),
            Fault::Crash => self.cells[cell].crashes = true,
            Fault::ShutOff => {
                self.stop(cell, ticks);
                (self.cells[cell].is_shut_off, self.cells[cell].edges) = (true, Default::default());
                self.note_losses();
            }
            Fault::RestoreCell | Fault::Wipe => self.replace_store(cell, fault == Fault::Wipe),
            Fault::PauseLockHolder => self.cells[cell].server.iter_mut().for_each(|server| server.pause = ticks),
            Fault::GlobalOutage => self.global_cut_until.iter_mut().for_each(cut),
            Fault::RestoreGlobalStore => self.restore_global_store(),
        }
        let is_partition = matches!(
            fault,
            Fault::Isolate | Fault::CutFromCells | Fault::CutOneWay { .. } | Fault::Deafen | Fault::CutFromGlobalStore
        );
        self.partitions += u64::from(is_partition);
    }

    fn replace_store(&mut self, at: usize, wipes: bool) {
        self.stop(at, 2);
        let cell = &mut self.cells[at];
        if wipes || cell.backups.is_empty() {
            (cell.stored, cell.store_incarnation) = (Stored::empty(at), 0);
        } else {
            cell.stored = cell.backups[self.random.index(cell.backups.len())].clone();
            (cell.store_incarnation, cell.stored.term) = (self.tick, self.tick);
        }
        self.note_losses();
    }

    fn restore_global_store(&mut self) {
        if self.global_backups.is_empty() {
            return;
        }
        let backup = self.random.index(self.global_backups.len());
        self.global.restore(&self.global_backups[backup], self.wall(0));
        self.global_cut_until = self.global_cut_until.map(|until| until.max(self.tick + RESTORE_TICKS));
        self.cells.iter_mut().flat_map(|cell| &mut cell.server).for_each(|server| server.head = None);
        self.truth.token = None;
        self.note_losses();
    }

    /// Runs a random schedule, heals every fault, and waits for the cells to converge.
    pub(crate) fn explore(&mut self) -> Outcome {
        self.noise = [5, 15, 35][self.random.index(3)];
        // Each run has its own mix, so that some are calm enough to reach states that take many steps.
        let mut rate = |most: u64| if self.random.percent(25) { 0 } else { self.random.below(most) + 1 };
        let [partitions, failures, disasters, revisions, bans, intents, demands, moves] =
            [16, 10, 4, 12, 8, 12, 40, 12].map(&mut rate);
        let intents = if self.random.percent(15) { 70 } else { intents };
        let outage = self.random.percent(2).then(|| self.random.below(150));
        for at in 0..160 {
            let events: [(u64, Event); 8] = [
                (partitions, Self::partition),
                (failures, Self::failure),
                (disasters, Self::disaster),
                (revisions, Self::revise),
                (bans, Self::ban),
                (intents, Self::intend),
                (demands, Self::vary_demand),
                (moves, Self::move_workers),
            ];
            for (chance, event) in events {
                if self.random.percent(chance) {
                    let (cell, other) = (self.random.index(3), self.random.index(3));
                    event(self, cell, other)?;
                }
            }
            if self.random.percent(6) {
                self.back_up();
            }
            let (cell, evicted) = (self.random.index(3), self.random.index(3));
            if self.cells[evicted].is_shut_off {
                self.request(cell, Request::Evict { cell: evicted })?;
            }
            if outage == Some(at) {
                self.inject(cell, Fault::GlobalOutage, TEN_MINUTES);
                self.run(TEN_MINUTES - 20)?;
            }
            self.step()?;
        }
        self.converge()
    }

    fn duration(&mut self) -> u64 {
        let longest = if self.random.percent(35) { 60 } else { 12 };
        1 + self.random.below(longest)
    }

    fn partition(&mut self, cell: usize, _: usize) -> Outcome {
        let one_way = Fault::CutOneWay { to: (cell + 1 + self.random.index(2)) % 3 };
        let faults = [Fault::Isolate, Fault::CutFromCells, one_way, Fault::Deafen, Fault::CutFromGlobalStore];
        self.inject_any(cell, &faults)
    }

    fn failure(&mut self, cell: usize, cluster: usize) -> Outcome {
        let (holder, agent) = (self.lock_holder().unwrap_or(cell), Fault::CutFromAgent { cluster });
        match self.random.below(6) {
            0 => self.inject_any(holder, &[Fault::PauseLockHolder]),
            1 => self.inject_any(cell, &[Fault::Stop, Fault::GlobalOutage]),
            _ => self.inject_any(cell, &[Fault::Crash, Fault::Crash, Fault::CutEdge, agent]),
        }
    }

    fn disaster(&mut self, cell: usize, _: usize) -> Outcome {
        let fault = [Fault::ShutOff, Fault::RestoreCell, Fault::Wipe, Fault::RestoreGlobalStore][self.random.index(4)];
        let ticks = 10 + self.random.below(50);
        self.inject(cell, fault, ticks);
        Ok(())
    }

    fn inject_any(&mut self, cell: usize, faults: &[Fault]) -> Outcome {
        let (fault, ticks) = (faults[self.random.index(faults.len())], self.duration());
        self.inject(cell, fault, ticks);
        Ok(())
    }

    fn request_any(&mut self, cell: usize, requests: &[Request]) -> Outcome {
        let request = requests[self.random.index(requests.len())];
        self.request(cell, request)
    }

    fn revise(&mut self, cell: usize, region: usize) -> Outcome {
        let (hand_over, widen) = (Request::HandOver { region, to: self.random.index(3) }, Request::Widen(region));
        self.request_any(cell, &[Request::Narrow(region), widen, widen, Request::Edit, hand_over, hand_over])?;
        if self.random.percent(30) { self.request((cell + 1) % 3, Request::Edit) } else { Ok(()) }
    }

    fn ban(&mut self, cell: usize, country: usize) -> Outcome {
        self.request_any(cell, &[Request::Deny(country), Request::Lift(country), Request::Lift(country)])
    }

    fn intend(&mut self, cell: usize, region: usize) -> Outcome {
        let (pause, restore) = (Request::Pause { until: self.random.below(1_000) as i64 }, Request::Restore(region));
        self.request_any(
            cell,
            &[Request::Drain(region), Request::Drain(region), restore, restore, pause, Request::Resume],
        )
    }

    fn vary_demand(&mut self, cell: usize, _: usize) -> Outcome {
        let resource = self.random.index(4);
        let demand =
            if self.random.percent(20) { 0 } else { self.random.below(if resource == POOL { 12 } else { 90 }) };
        self.set_demand(cell, resource, demand);
        Ok(())
    }

    fn move_workers(&mut self, first: usize, second: usize) -> Outcome {
        let mut placement = [0; 3];
        placement[first] += 1;
        placement[second] += REPLICAS - 1;
        self.place_workers(placement);
        Ok(())
    }
}
