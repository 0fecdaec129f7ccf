//! The requests of operators, and what each of them is meant to change.

use super::checks::{Ban, Entry};
use super::{CELLS, COUNTRIES, Documents, Outcome, RESOURCES, World};
use crate::global::{self, Proposer};
use crate::{Author, HeadChange};
use std::rc::Rc;
use tidegate_domain::{AutomationSwitch, Deny, Jurisdiction, Millis, Principal, Wall};
use tidegate_store::record::{Location, NamedDrain, NamedRestore};

/// The numbers are those of a region or its country, unless they are named.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request {
    Narrow(usize),
    Widen(usize),
    /// A revision that changes nothing else.
    Edit,
    HandOver {
        region: usize,
        to: usize,
    },
    Evict {
        cell: usize,
    },
    Deny(usize),
    Lift(usize),
    Drain(usize),
    Restore(usize),
    Pause {
        until: i64,
    },
    Resume,
}

impl World {
    /// Sends a request to `cell`, which may refuse it.
    pub(crate) fn request(&mut self, cell: usize, request: Request) -> Outcome {
        if self.cells[cell].server.is_none() || !self.state(cell).may_publish() || self.cells[cell].is_shut_off {
            return Ok(());
        }
        self.trace(|| format!("{request:?} at {}", CELLS[cell]));
        let (number, author) = (self.next_number(), Author::default());
        let mut documents = Documents { number, ..self.cells[cell].stored.documents.clone() };
        match request {
            Request::Narrow(country) => drop(documents.narrowings.insert((number, country))),
            Request::Widen(country) => documents.narrowings.retain(|(_, narrowed)| *narrowed != country),
            Request::Edit => {}
            Request::HandOver { region, to } => documents.owners[region] = to,
            Request::Evict { cell: evicted } => return self.evict(cell, evicted),
            Request::Deny(country) => return self.deny(cell, country),
            Request::Lift(country) => {
                let found = self.state(cell).denies().find(|(.., deny)| deny.country.as_str() == COUNTRIES[country]);
                let Some(id) = found.map(|(id, ..)| id.to_owned()) else { return Ok(()) };
                if self.commit(cell, HeadChange::Lift { deny: id.clone(), author, approval: None }, &documents)? {
                    self.truth.lift(&id, &documents);
                }
                return Ok(());
            }
            Request::Drain(_) | Request::Restore(_) | Request::Pause { .. } | Request::Resume => {
                return self.change_intents(cell, request, number);
            }
        }
        self.commit(cell, HeadChange::Configure(documents.configuration().0), &documents).map(drop)
    }

    /// Returns whether the store has the change, whatever answer the cell received.
    fn commit(&mut self, cell: usize, change: HeadChange, documents: &Documents) -> Outcome<bool> {
        self.connect(cell);
        let (state, agreeing) = (Rc::clone(&self.cells[cell].stored.state), self.agreeing(cell));
        let proposer = Proposer { state: &state, agreeing: &agreeing, wall: self.wall(cell) };
        let bytes = matches!(change, HeadChange::Configure(_)).then(|| documents.configuration().1);
        let before = self.head();
        let running = self.cells[cell].stored.documents.clone();
        if let Ok(head) = global::commit(&*self.global, proposer, change, bytes.as_deref()) {
            self.server(cell).head = Some((head, if bytes.is_some() { documents.clone() } else { running.clone() }));
        }
        if self.head() == before {
            return Ok(false);
        }
        self.trace(|| format!("committed as {}", self.head().sequence));
        self.check_commit(&running, documents).map(|()| true)
    }

    fn evict(&mut self, cell: usize, evicted: usize) -> Outcome {
        let is_off = self.cells[evicted].is_shut_off && self.cells[evicted].server.is_none();
        let is_member = self.state(cell).others().any(|(name, _)| name == CELLS[evicted]);
        if !is_off || !is_member || self.agreeing(cell).contains(CELLS[evicted]) {
            return Ok(());
        }
        let change = HeadChange::Evict { cell: CELLS[evicted].to_owned(), author: Author::default() };
        self.commit(cell, change, &self.cells[cell].stored.documents.clone()).map(drop)
    }

    fn deny(&mut self, cell: usize, country: usize) -> Outcome {
        let deny = Deny { country: Jurisdiction::new(COUNTRIES[country]).unwrap(), scope: None };
        let (next, id) = self.state(cell).with_deny(&deny, &Author::default(), self.wall(cell)).unwrap();
        self.truth.bans.insert(id.clone(), Ban::of(country));
        self.truth.entries.insert(id.clone(), Entry::new(Request::Deny(country), 0));
        if !self.store(cell, next, None)? {
            self.truth.bans.remove(&id);
            self.truth.entries.remove(&id);
        }
        Ok(())
    }

    fn change_intents(&mut self, cell: usize, request: Request, id: u64) -> Outcome {
        let (state, at) = (Rc::clone(&self.cells[cell].stored.state), self.wall(cell));
        let (before, by, reason) = (state.shared.intents(), Principal(String::new()), String::new());
        let (mut after, place) = (before.clone(), |region: usize| Location::new(RESOURCES[region]).unwrap());
        match request {
            Request::Drain(region) => {
                let (location, service, until, grace) = (place(region), None, None, Millis(0));
                let break_glass = false;
                let drill = false;
                after.drains.push(NamedDrain {
                    id,
                    location,
                    service,
                    until,
                    grace,
                    break_glass,
                    drill,
                    moves_databases: false,
                    reason,
                    by,
                    at,
                });
            }
            Request::Restore(region) => {
                after.drains.retain(|drain| drain.location != place(region));
                after.restores.retain(|restore| restore.location != place(region));
                after.restores.push(NamedRestore { location: place(region), service: None, at });
            }
            Request::Pause { until } => {
                let reason = id.to_string();
                after.automation.safety = AutomationSwitch::Paused { reason, by, until: Some(Wall(until)) };
            }
            _ => after.automation.safety = AutomationSwitch::On,
        }
        let Ok(next) = state.with_intents(&before, &after, &Author::default(), at) else { return Ok(()) };
        let known = self.truth.entries.clone();
        for (seen, _) in state.shared.live() {
            let Some(entry) = self.truth.entries.get_mut(seen) else { continue };
            let ends = match (request, entry.request) {
                (Request::Restore(region), Request::Drain(other) | Request::Restore(other)) => region == other,
                (Request::Pause { .. } | Request::Resume, Request::Pause { .. }) => true,
                _ => false,
            };
            entry.is_ended |= ends;
        }
        for (added, _) in next.shared.live().filter(|(added, _)| state.shared.live().all(|(old, _)| old != *added)) {
            self.truth.entries.insert(added.to_owned(), Entry::new(request, id));
        }
        if !self.store(cell, next, None)? {
            self.truth.entries = known;
        }
        Ok(())
    }
}
