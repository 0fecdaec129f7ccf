//! The store: one record, changed by compare-and-set, and a backup of it.

use super::check::Mutation;
use super::scenario::Shape;
use super::world::{Caller, Event, World};
use super::{controller, member};
use tidegate_domain::{Epoch, FencedBy, Incarnation, MemberId, Members, Mono, Phase, Record, Roster, Stamp, SyncMode};
use tidegate_failover::core::{Claim, Standing, renew};

/// The record at one revision.
#[derive(Clone)]
pub(super) struct Kept {
    pub(super) record: Record,
    pub(super) life: Incarnation,
    pub(super) revision: u64,
}

impl Kept {
    pub(super) fn standing(&self) -> Option<Standing> {
        Standing::of(&self.record, self.life)
    }
}

pub(super) struct Store {
    pub(super) kept: Kept,
    pub(super) backup: Record,
}

/// Each request carries a number or time by which the caller matches the response.
pub(super) enum Input {
    Read(Caller, u64),
    /// The next record, with the revision it must replace.
    Keep(Caller, u64, Box<Kept>),
    Renew(Caller, Mono, Claim),
}

impl Store {
    /// The state after `replica-agent found`.
    pub(super) fn found(shape: Shape) -> Self {
        let (life, first) = (Incarnation(0), MemberId(0));
        let members = (0..shape.members).map(MemberId).collect();
        let record = Record {
            stamp: Stamp { incarnation: life, epoch: Epoch(1) },
            phase: Phase::Steady,
            primary: Some(first),
            tried: Members::NONE,
            roster: Roster { members, acknowledged: Members::only(first), leaving: Members::NONE },
            sample: None,
            sync: SyncMode { quorum: shape.writes_wait_for, of: Members::NONE },
            fenced_by: FencedBy::Lease,
            glass: None,
            heir: None,
            choice: None,
            peak_rate: 0,
        };
        Self { backup: record.clone(), kept: Kept { record, life, revision: 1 } }
    }

    /// Restores the backup under a new incarnation.
    pub(super) fn restore(&mut self) {
        let Kept { life, revision, .. } = self.kept;
        self.kept = Kept { record: self.backup.clone(), life: Incarnation(life.0 + 1), revision: revision + 1 };
    }
}

impl World {
    pub(super) fn at_store(&mut self, input: Input) {
        let (caller, answer) = match input {
            Input::Read(caller, call) => {
                let kept = Box::new(self.store.kept.clone());
                if caller.host < self.members.len() {
                    (caller, Event::Agent(member::Input::Read(call, kept)))
                } else {
                    (caller, Event::Controller(controller::Input::Read(call, kept)))
                }
            }
            Input::Keep(caller, call, next) => {
                let stands = next.revision == self.store.kept.revision || self.mutation == Some(Mutation::NoCompare);
                let kept = stands.then(|| self.keep(next.record));
                (caller, Event::Controller(controller::Input::Kept(call, kept)))
            }
            Input::Renew(caller, sent, claim) => {
                let next = renew(&self.store.kept.record, self.store.kept.life, &claim);
                (caller, Event::Agent(member::Input::Claimed(sent, next.ok().map(|next| self.keep(next)))))
            }
        };
        self.reply(self.store_host(), caller, answer);
    }

    fn keep(&mut self, next: Record) -> Box<Kept> {
        let old = &self.store.kept.record;
        let moved = (old.stamp, &old.phase) != (next.stamp, &next.phase);
        if moved || old.roster != next.roster {
            let Roster { acknowledged, leaving, .. } = next.roster;
            let said =
                format!("epoch {} {:?}, counted {acknowledged:?}, leaving {leaving:?}", next.stamp.epoch, next.phase);
            self.trace.event(self.now, "kept", 0, said.as_bytes());
            self.note(self.store_host(), || said);
        }
        if moved {
            self.check_step(&next);
            self.release_faults(&next.phase);
        }
        self.store.kept.record = next;
        self.store.kept.revision += 1;
        Box::new(self.store.kept.clone())
    }
}
