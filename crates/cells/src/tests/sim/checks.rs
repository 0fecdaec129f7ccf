//! The invariants, judged by what the edges, clusters and operators did.

use super::server::forbidden;
use super::{CAPACITY, CELLS, COUNTRIES, LIMIT, POOL, REPLICAS, RESOURCES, WORKER};
use super::{Cell, Documents, Outcome, Request, Stored, World, region_of};
use crate::workers::{Layout, LayoutVersion};
use crate::{Head, global};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::AutomationSwitch;
use tidegate_global::lock;

/// After the last fault, the cells have this many ticks to converge.
const CONVERGE_WITHIN: u64 = 200;
/// They must then store nothing for this many.
const QUIET_FOR: u64 = 6;
/// Compaction leaves fewer ended entries than this.
const ENDED_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Invariant {
    WithinCapacity,
    WithinLimitUnlessLent,
    GrantedPodsStay,
    NoTrafficOnceEnforced,
    NarrowingStays,
    DenyStays,
    IntentStays,
    EndedStaysEnded,
    WorkerRunsOnce,
    NoStaleToken,
    MoveIsRecorded,
    Converges,
}

/// A narrowing or a deny.
#[derive(Debug, Default)]
pub(super) struct Ban {
    country: usize,
    /// Some cell has adopted this narrowing.
    is_adopted: bool,
    /// Some cell has reported it as enforced.
    is_enforced: bool,
    /// An operator has widened or lifted it, or it was lost with every store that had it.
    may_end: bool,
}

/// An entry of the shared set.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) request: Request,
    drain: u64,
    /// A request that saw it has ended it.
    pub(super) is_ended: bool,
    /// It, or its end, was lost with every store that had it. A message under way may still have it.
    is_in_doubt: bool,
}

#[derive(Default)]
pub(super) struct Truth {
    /// By the id of the deny, or the number of the narrowing's revision.
    pub(super) bans: BTreeMap<String, Ban>,
    pub(super) entries: BTreeMap<String, Entry>,
    /// The highest token, and the cell that got it.
    pub(super) token: Option<(u64, usize)>,
    /// By region: whether a loan or its recall is under way.
    lent: [bool; 3],
    /// By resource: nobody remembers what two of the cells use, and one of them has yet to find out.
    is_unknown: [bool; 4],
    recorded: Vec<Layout>,
    /// By cluster.
    obeyed: [LayoutVersion; 3],
    writes: u64,
}

impl Ban {
    pub(super) fn of(country: usize) -> Self {
        Self { country, ..Self::default() }
    }
}

impl Entry {
    pub(super) fn new(request: Request, drain: u64) -> Self {
        Self { request, drain, is_ended: false, is_in_doubt: false }
    }
}

impl Truth {
    /// Records that an operator has lifted a deny. If it was enforced, a narrowing of the same country that is already
    /// committed must keep traffic out without a gap, so that narrowing counts as enforced from here on.
    pub(super) fn lift(&mut self, id: &str, documents: &Documents) {
        self.entries.get_mut(id).unwrap().is_ended = true;
        let deny = self.bans.get_mut(id).unwrap();
        let (country, was_enforced) = (deny.country, deny.is_enforced && !deny.may_end);
        deny.may_end = true;
        for (number, _) in documents.narrowings.iter().filter(|(_, narrowed)| *narrowed == country) {
            self.bans.get_mut(&number.to_string()).unwrap().is_enforced |= was_enforced;
        }
    }
}

impl Stored {
    fn narrowings(&self) -> impl Iterator<Item = String> {
        self.documents.narrowings.iter().map(|(number, _)| number.to_string())
    }

    fn bans(&self) -> BTreeSet<String> {
        self.state.denies().map(|(id, ..)| id.to_owned()).chain(self.narrowings()).collect()
    }

    fn live(&self) -> BTreeSet<String> {
        self.state.shared.live().map(|(id, _)| id.to_owned()).collect()
    }
}

impl World {
    fn require(&self, holds: bool, invariant: Invariant, what: impl FnOnce() -> String) -> Outcome {
        if holds { Ok(()) } else { Err((invariant, format!("at tick {}, {}", self.tick, what()))) }
    }

    pub(super) fn head(&self) -> Head {
        global::head(&*self.global.direct()).unwrap()
    }

    fn loads(&self, resource: usize) -> [u64; 3] {
        [0, 1, 2].map(|cell| self.load(cell, resource))
    }

    pub(super) fn check_world(&self) -> Outcome {
        for (resource, name) in RESOURCES.iter().enumerate() {
            let loads = self.loads(resource);
            let (load, what) = (loads.iter().sum::<u64>(), || format!("the cells send {loads:?} to {name}"));
            if self.truth.is_unknown[resource] {
                // Two restored cells may overload a resource while nobody remembers what they use. The model allows
                // that.
            } else if resource == POOL {
                let what = || format!("{}, which has {} pods", what(), self.pods);
                self.require(load <= self.pods, Invariant::GrantedPodsStay, what)?;
            } else {
                self.require(load <= CAPACITY, Invariant::WithinCapacity, what)?;
                self.require(load <= LIMIT || self.truth.lent[resource], Invariant::WithinLimitUnlessLent, what)?;
            }
            for (id, ban) in self.truth.bans.iter().filter(|(_, ban)| ban.country == region_of(resource)) {
                let holds = load == 0 || !ban.is_enforced || ban.may_end;
                self.require(holds, Invariant::NoTrafficOnceEnforced, || format!("{} despite {id}", what()))?;
            }
        }
        let running = self.clusters.each_ref().map(|cluster| cluster.workers.max(cluster.workers_requested));
        let what = || format!("the clusters run {running:?} workers");
        self.require(running.iter().sum::<u32>() <= REPLICAS, Invariant::WorkerRunsOnce, what)
    }

    /// Tracks when a region may be above its limit. That begins when its owner finds a cell silent and so may lend, and
    /// ends when the present owner's reservations are within the limit again.
    pub(super) fn note_loans(&mut self, cell: usize, finds_silence: bool) {
        for (resource, name) in RESOURCES.iter().enumerate() {
            let Some(ledger) = self.state(cell).own.ledgers.get(*name) else { continue };
            let estimates = ledger.grants.values().filter(|grant| grant.is_estimate).count();
            let is_recovering = |other: &Cell| other.stored.state.own.recovering;
            let stays = self.truth.is_unknown[resource] && self.cells.iter().any(is_recovering);
            self.truth.is_unknown[resource] = estimates > 1 || stays;
        }
        for (region, name) in RESOURCES[..3].iter().enumerate() {
            let Some(ledger) = self.state(cell).own.ledgers.get(*name) else { continue };
            let is_newest =
                |other: &Cell| other.stored.state.head.owners.get(*name).is_none_or(|o| o.since <= ledger.since);
            let is_recalled =
                ledger.reserved() <= LIMIT && self.cells.iter().all(is_newest) && !self.cells[cell].is_shut_off;
            self.truth.lent[region] = !is_recalled && (self.truth.lent[region] || finds_silence);
        }
    }

    /// A restore or wipe can destroy the last copy of a change, and no protocol could keep it then. This excuses such
    /// changes from the invariants. A copy in a cell that is shut off does not count, because that cell may be evicted.
    pub(super) fn note_losses(&mut self) {
        let head = self.head();
        let documents = global::documents(&*self.global.direct(), &head).ok();
        let documents: Option<Documents> = documents.map(|bytes| serde_json::from_slice(&bytes).unwrap());
        let stores: Vec<&Stored> = self.cells.iter().filter(|cell| !cell.is_shut_off).map(|c| &c.stored).collect();
        let mut bans: BTreeSet<String> = stores.iter().flat_map(|stored| stored.bans()).collect();
        bans.extend(documents.iter().flat_map(|d| &d.narrowings).map(|(number, _)| number.to_string()));
        self.truth.bans.iter_mut().for_each(|(id, ban)| ban.may_end |= !bans.contains(id));
        let live: BTreeSet<String> = stores.iter().flat_map(|stored| stored.live()).collect();
        for (id, entry) in &mut self.truth.entries {
            let has_end = head.lifted.contains_key(id)
                || stores.iter().any(|stored| stored.ended.contains(id) || stored.state.head.lifted.contains_key(id));
            entry.is_in_doubt |= if entry.is_ended { !has_end } else { !live.contains(id) };
        }
    }

    /// Checks an operator's commit of `new`, which was edited from `old`. It may end only narrowings that the operator
    /// saw.
    pub(super) fn check_commit(&mut self, old: &Documents, new: &Documents) -> Outcome {
        self.truth.writes += 1;
        for (number, country) in old.narrowings.symmetric_difference(&new.narrowings) {
            let ban = self.truth.bans.entry(number.to_string()).or_insert(Ban::of(*country));
            ban.may_end |= old.narrowings.contains(&(*number, *country));
        }
        for (id, ban) in self.truth.bans.iter().filter(|(_, ban)| ban.is_adopted && !ban.may_end) {
            let is_kept = new.narrowings.contains(&(id.parse().unwrap(), ban.country));
            self.require(is_kept, Invariant::NarrowingStays, || format!("a commit undoes narrowing {id}"))?;
        }
        Ok(())
    }

    /// Checks the state that `cell` has just stored against the one `before`, and notes which bans it reports as
    /// enforced.
    pub(super) fn check_transition(&mut self, cell: usize, before: &Stored) -> Outcome {
        self.truth.writes += 1;
        let stored = self.cells[cell].stored.clone();
        for id in before.bans().difference(&stored.bans()) {
            let invariant = if id.contains('-') { Invariant::DenyStays } else { Invariant::NarrowingStays };
            let may_end = self.truth.bans.get(id).is_none_or(|ban| ban.may_end);
            self.require(may_end, invariant, || format!("{} drops {id}", CELLS[cell]))?;
        }
        let state = &stored.state;
        // Operators do not rely on a cell that publishes nothing, or that they have shut off.
        let reports = state.may_publish() && !self.cells[cell].is_shut_off;
        let is_enforced = reports && state.enforcement(|confirmed| confirmed.revised >= state.head.revised).enforced;
        for id in stored.narrowings() {
            let ban = self.truth.bans.get_mut(&id).unwrap();
            (ban.is_adopted, ban.is_enforced) = (true, ban.is_enforced || is_enforced);
        }
        for (id, ..) in state.denies().filter(|_| reports) {
            if let Some(ban) = self.truth.bans.get_mut(id) {
                ban.is_enforced |= state.enforcement(|confirmed| confirmed.denies.contains(id)).enforced;
            }
        }
        if state.shared != before.state.shared {
            self.check_entries(cell, before)?;
        }
        Ok(())
    }

    fn check_entries(&mut self, cell: usize, before: &Stored) -> Outcome {
        let (name, live) = (CELLS[cell], self.cells[cell].stored.live());
        for id in before.live().difference(&live) {
            let entry = self.truth.entries.get(id);
            let may_end = entry.is_none_or(|entry| entry.is_ended || entry.is_in_doubt);
            self.require(may_end, Invariant::IntentStays, || format!("{name} drops {id}: {entry:?}"))?;
            self.cells[cell].stored.ended.insert(id.clone());
        }
        let (mut drains, mut strictest) = (BTreeSet::new(), None);
        for id in &live {
            let entry = self.truth.entries.get(id);
            let what = || format!("{name} has {id}, which was never confirmed to an operator");
            self.require(entry.is_some(), Invariant::EndedStaysEnded, what)?;
            let Entry { request, drain, is_in_doubt, .. } = *entry.unwrap();
            let holds = !before.ended.contains(id) || is_in_doubt;
            self.require(holds, Invariant::EndedStaysEnded, || format!("{id} returns at {name}"))?;
            match request {
                Request::Drain(_) => drop(drains.insert(drain)),
                Request::Pause { until } => strictest = strictest.max(Some(until)),
                _ => {}
            }
        }
        let intents = self.state(cell).shared.intents();
        let pause = match intents.automation.safety {
            AutomationSwitch::Paused { until, .. } => until.map(|until| until.0),
            AutomationSwitch::On => None,
        };
        let applies = pause == strictest && intents.drains.iter().map(|drain| drain.id).eq(drains);
        self.require(applies, Invariant::IntentStays, || format!("{name} does not apply its drains or strictest pause"))
    }

    /// Checks an attempt of `cell` to record `layout`. If the store has it, it must carry the lock's current token.
    pub(super) fn check_layout(&mut self, cell: usize, layout: Layout) -> Outcome {
        let store = self.global.direct();
        if global::layouts(&*store).unwrap().0.get(WORKER) != Some(&layout) {
            return Ok(());
        }
        self.trace(|| {
            let sites = Vec::from_iter(layout.sites.values().map(|site| (site.count, site.possible)));
            format!("{} records {:?}: {sites:?}", CELLS[cell], layout.version)
        });
        let is_current = lock::list(&*store).unwrap().iter().all(|(_, lock)| lock.token == layout.version.token);
        self.require(is_current, Invariant::NoStaleToken, || format!("{} records {:?}", CELLS[cell], layout.version))?;
        self.truth.writes += 1;
        self.truth.recorded.push(layout);
        Ok(())
    }

    /// Checks a layout that the agent of `cluster` is about to obey. If it changes the count, it must have been
    /// recorded, and be no older than any that the agent has obeyed.
    pub(super) fn check_order(&mut self, cluster: usize, layout: &Layout, count: u32) -> Outcome {
        if count != self.clusters[cluster].workers_requested {
            let what = || format!("cluster {cluster} obeys {:?}", layout.version);
            self.require(self.truth.recorded.contains(layout), Invariant::MoveIsRecorded, what)?;
            self.require(layout.version >= self.truth.obeyed[cluster], Invariant::NoStaleToken, what)?;
        }
        self.truth.obeyed[cluster] = self.truth.obeyed[cluster].max(layout.version);
        Ok(())
    }

    /// An operator lets the edges and agents of a cell back once every cell that it knows lists it as a member.
    pub(super) fn readmit(&mut self, cell: usize) {
        if self.cells[cell].is_shut_off && self.cells[cell].server.is_some() {
            let (state, newest) = (self.state(cell), self.head().sequence);
            let is_newest = (0..3).all(|other| self.state(other).head.sequence <= newest);
            if is_newest && state.head.sequence == newest && state.is_registered() && state.may_publish() {
                self.trace(|| format!("{} gets its edges back", CELLS[cell]));
                self.cells[cell].is_shut_off = false;
            }
        }
    }

    /// Heals every fault, and runs until the cells agree and store nothing more.
    pub(crate) fn converge(&mut self) -> Outcome {
        self.trace(|| "everything heals".to_owned());
        (self.cut_until, self.global_cut_until, self.agent_cut_until, self.noise) = Default::default();
        for cell in &mut self.cells {
            (cell.stopped_until, cell.crashes, cell.edges[0].cut_until) = (0, false, 0);
            cell.server.iter_mut().for_each(|server| server.pause = 0);
        }
        let (deadline, mut quiet) = (self.tick + CONVERGE_WITHIN, 0);
        loop {
            let writes = self.truth.writes;
            self.step()?;
            quiet = if self.truth.writes == writes { quiet + 1 } else { 0 };
            let why = if quiet < QUIET_FOR { Some("the cells keep writing".to_owned()) } else { self.divergence() };
            let Some(why) = why else { return Ok(()) };
            self.require(self.tick < deadline, Invariant::Converges, || why)?;
        }
    }

    fn divergence(&self) -> Option<String> {
        let (head, first) = (self.head(), &self.cells[0].stored);
        let live = first.live();
        for (name, Cell { stored, is_shut_off, .. }) in CELLS.iter().zip(&self.cells) {
            let state = &stored.state;
            let is_enforced = state.enforcement(|confirmed| confirmed.revised >= head.revised).enforced
                && state.denies().all(|(id, ..)| state.enforcement(|c| c.denies.contains(id)).enforced);
            let problems = [
                (!state.may_publish() || !state.is_registered() || *is_shut_off, "has not joined"),
                (state.head != head, "has another head"),
                (state.shared.digest() != first.state.shared.digest() || stored.live() != live, "has another set"),
                (state.shared.entries() >= live.len() + ENDED_MAX, "has not compacted"),
                (!is_enforced, "awaits confirmations"),
            ];
            if let Some((_, problem)) = problems.into_iter().find(|(applies, _)| *applies) {
                return Some(format!("{name} {problem}"));
            }
        }
        let is_wrong = |(id, entry): &(&String, &Entry)| !entry.is_in_doubt && live.contains(*id) == entry.is_ended;
        if let Some((id, entry)) = self.truth.entries.iter().find(is_wrong) {
            return Some(format!("the set is wrong about {id}: {entry:?}"));
        }
        let forbidden = forbidden(&first.state, &first.documents);
        for (resource, name) in RESOURCES.iter().enumerate() {
            let demand: u64 = self.cells.iter().map(|cell| cell.demand[resource]).sum();
            let demand = if forbidden[region_of(resource)] { 0 } else { demand };
            let (served, is_wasteful) = match resource {
                POOL => (demand, self.pods != demand),
                _ => (demand.min(LIMIT), self.truth.lent[resource]),
            };
            if self.loads(resource).iter().sum::<u64>() != served || is_wasteful {
                let country = COUNTRIES[region_of(resource)];
                return Some(format!("{name} in {country} serves {:?} of {demand}", self.loads(resource)));
            }
        }
        let keys = self.global.direct().range("cells/").unwrap().len();
        let workers = || format!("the workers are at {:?}, not {:?}", self.workers(), self.placement);
        let garbage = || format!("the global store has {keys} keys");
        (self.workers() != self.placement).then(workers).or_else(|| (keys > 12).then(garbage))
    }
}
