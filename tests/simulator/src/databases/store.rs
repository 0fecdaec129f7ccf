//! The store: one record, changed by compare-and-set, and a backup of it.

use super::check::Mutation;
use super::scenario::Shape;
use super::world::{Caller, Event, World};
use super::{controller, member};
use tidegate_domain::{
    DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverPhase, FencedBy, Incarnation, MemberId, MemberSet,
    Mono, SyncMode,
};
use tidegate_failover::core::{LeaseClaim, RecordSummary, renew};

/// The record at one revision.
#[derive(Clone)]
pub(super) struct StoredRecord {
    pub(super) record: DatabaseRecord,
    pub(super) incarnation: Incarnation,
    pub(super) revision: u64,
}

impl StoredRecord {
    pub(super) fn summary(&self) -> Option<RecordSummary> {
        RecordSummary::of(&self.record, self.incarnation)
    }
}

pub(super) struct Store {
    pub(super) current: StoredRecord,
    pub(super) backup: DatabaseRecord,
}

/// Each request carries a number or time by which the caller matches the response.
pub(super) enum Input {
    Read(Caller, u64),
    /// The next record, with the revision it must replace.
    Write(Caller, u64, Box<StoredRecord>),
    Renew(Caller, Mono, LeaseClaim),
}

impl Store {
    /// The state after `replica-agent found`.
    pub(super) fn bootstrap(shape: Shape) -> Self {
        let (incarnation, first) = (Incarnation(0), MemberId(0));
        let members = (0..shape.members).map(MemberId).collect();
        let record = DatabaseRecord {
            stamp: EpochStamp { incarnation, epoch: Epoch(1) },
            phase: FailoverPhase::Steady,
            primary: Some(first),
            tried: MemberSet::NONE,
            membership: DatabaseMembership {
                members,
                acknowledged: MemberSet::only(first),
                ..DatabaseMembership::default()
            },
            sample: None,
            sync: SyncMode { quorum: shape.writes_wait_for, standbys: MemberSet::NONE },
            fenced_by: FencedBy::Lease,
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        };
        Self { backup: record.clone(), current: StoredRecord { record, incarnation, revision: 1 } }
    }

    /// Restores the backup under a new incarnation.
    pub(super) fn restore(&mut self) {
        self.current.record = self.backup.clone();
        self.current.incarnation.0 += 1;
        self.current.revision += 1;
    }
}

impl World {
    pub(super) fn at_store(&mut self, input: Input) {
        let (caller, answer) = match input {
            Input::Read(caller, call) => {
                let stored = Box::new(self.store.current.clone());
                if caller.host < self.members.len() {
                    (caller, Event::Agent(member::Input::Read(call, stored)))
                } else {
                    (caller, Event::Controller(controller::Input::Read(call, stored)))
                }
            }
            Input::Write(caller, call, next) => {
                let matches =
                    next.revision == self.store.current.revision || self.mutation == Some(Mutation::NoCompare);
                let stored = matches.then(|| self.write_record(next.record));
                (caller, Event::Controller(controller::Input::Stored(call, stored)))
            }
            Input::Renew(caller, sent, claim) => {
                let next = renew(&self.store.current.record, self.store.current.incarnation, &claim);
                (caller, Event::Agent(member::Input::Claimed(sent, next.ok().map(|next| self.write_record(next)))))
            }
        };
        self.reply(self.store_host(), caller, answer);
    }

    fn write_record(&mut self, next: DatabaseRecord) -> Box<StoredRecord> {
        let old = &self.store.current.record;
        let moved = (old.stamp, &old.phase) != (next.stamp, &next.phase);
        if moved || old.membership != next.membership {
            let DatabaseMembership { acknowledged, leaving, .. } = next.membership;
            let description =
                format!("epoch {} {:?}, counted {acknowledged:?}, leaving {leaving:?}", next.stamp.epoch, next.phase);
            self.trace.event(self.now, "kept", 0, description.as_bytes());
            self.note(self.store_host(), || description);
        }
        if moved {
            self.check_step(&next);
            self.release_faults(&next.phase);
        }
        self.store.current.record = next;
        self.store.current.revision += 1;
        Box::new(self.store.current.clone())
    }
}
