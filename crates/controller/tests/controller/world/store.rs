//! Simulates the server's store I/O over an in-memory store, with fault injection.

use std::fmt;
use std::sync::Arc;
use tidegate_controller::{Candidate, HeadRead, LoadedState, WriteResult, keys};
use tidegate_store::conformance::ManualClock;
use tidegate_store::record::*;
use tidegate_store::{Condition, Memory, Op, Store, Txn};

/// An injected store fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFault {
    /// Writes succeed.
    None,
    /// The disk is full; the reserve takes safety moves.
    Full,
    /// The reserve is used up too.
    FullForAll,
    /// Writes time out. `kept` says whether they are persisted anyway, and `head` whether the head can be read.
    Timeout { kept: bool, head: bool },
    /// Hangs: there is no answer until [`super::World::unhang`].
    Hung,
    /// Reports success but writes nothing, to test the checks.
    Liar,
    /// Persists a decision without its plan (a torn write), to test the checks.
    Torn,
}

#[derive(Clone)]
pub struct SimulatedStore {
    pub store: Arc<dyn Store>,
    pub fault: StoreFault,
    /// Writes attempted, and writes persisted.
    pub writes: usize,
    pub persisted: usize,
    /// Kills the server at this write number. The flag says whether that write is persisted. No later one is.
    pub cut: Option<(usize, bool)>,
}
impl fmt::Debug for SimulatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedStore").field("fault", &self.fault).finish_non_exhaustive()
    }
}

impl SimulatedStore {
    pub fn memory() -> Self {
        Self::on(Arc::new(Memory::new(ManualClock::default().clock(), 64)))
    }
    pub fn on(store: Arc<dyn Store>) -> Self {
        Self { store, fault: StoreFault::None, writes: 0, persisted: 0, cut: None }
    }

    pub fn write(
        &mut self,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: &[(BlobHash, Vec<u8>)],
        safety: bool,
    ) -> WriteResult {
        self.writes += 1;
        if let Some((at, kept)) = self.cut
            && self.writes >= at
        {
            if self.writes == at && kept {
                self.persist(end_revision, puts, blobs);
            }
            return WriteResult::Unavailable { message: "killed".to_owned() };
        }
        let message = || "no space left on device".to_owned();
        match self.fault {
            StoreFault::Liar => WriteResult::Done { revision: end_revision + 1 },
            StoreFault::Full if !safety => WriteResult::Full { message: message() },
            StoreFault::FullForAll => WriteResult::Full { message: message() },
            StoreFault::None | StoreFault::Full | StoreFault::Hung => self.persist(end_revision, puts, blobs),
            StoreFault::Torn => {
                let rest = puts.into_iter().filter(|(key, _)| key != keys::PLAN);
                self.persist(end_revision, rest.collect(), blobs)
            }
            StoreFault::Timeout { kept, .. } => {
                if kept {
                    self.persist(end_revision, puts, blobs);
                }
                WriteResult::Unavailable { message: "time-out".to_owned() }
            }
        }
    }

    fn persist(
        &mut self,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: &[(BlobHash, Vec<u8>)],
    ) -> WriteResult {
        for (hash, bytes) in blobs {
            assert_eq!(self.store.put_blob(bytes, tidegate_store::Urgency::Ordinary).unwrap(), *hash);
        }
        let condition = if end_revision == 0 { Condition::Absent } else { Condition::Modified(end_revision) };
        let ops = puts.into_iter().map(|(key, value)| Op::put(key, value)).collect();
        let outcome = self.store.txn(Txn::of(ops).when(keys::END, condition)).unwrap();
        self.persisted += usize::from(outcome.succeeded);
        if outcome.succeeded { WriteResult::Done { revision: outcome.revision } } else { WriteResult::Conflict }
    }

    pub fn head(&self) -> HeadRead {
        match self.fault {
            StoreFault::Timeout { head: false, .. } => HeadRead::Unreadable,
            _ => HeadRead::Found { end: self.end().0, revision: self.end().1 },
        }
    }

    pub fn end(&self) -> (ChainLink, u64) {
        let row = self.store.get(keys::END).unwrap();
        row.map_or((ChainLink::default(), 0), |row| (keys::decode_end(&row.value).unwrap(), row.modified))
    }
    /// Simulates a write by another server.
    pub fn foreign_write(&self) {
        let other = ChainLink { sequence: 1 << 40, hash: [9; 32] };
        self.store.txn(Txn::of(vec![Op::put(keys::END, keys::encode_end(&other))])).unwrap();
    }

    pub fn body(&self, root: BlobHash) -> Vec<u8> {
        assemble(root, |hash| self.store.get_blob(hash).unwrap()).unwrap()
    }
    fn root(&self, key: &str) -> Option<BlobHash> {
        self.store.get(key).unwrap().map(|row| BlobHash(row.value.try_into().unwrap()))
    }
    pub fn committed(&self) -> Option<CommittedPlan> {
        self.root(keys::PLAN).map(|root| decode_committed_plan(&self.body(root)).unwrap())
    }
    /// Returns the most recent rollout.
    pub fn rollout(&self) -> Option<Rollout> {
        self.store.get(keys::ROLLOUT).unwrap().map(|row| decode_rollout(&row.value).unwrap())
    }
    pub fn intents(&self) -> Option<NamedIntents> {
        self.store.get(keys::INTENTS).unwrap().map(|row| decode_named_intents(&row.value).unwrap())
    }
    pub fn entries(&self) -> Vec<Entry> {
        self.store.range(keys::JOURNAL).unwrap().1.iter().map(|(_, row)| decode_entry(&row.value).unwrap()).collect()
    }

    pub fn load(&self, candidate: Candidate) -> LoadedState {
        let (end, end_revision) = self.end();
        let committed = self.committed();
        let number =
            |key: &str| self.store.get(key).unwrap().map_or(0, |row| u64::from_be_bytes(row.value.try_into().unwrap()));
        LoadedState {
            end_revision,
            end,
            term: number(keys::TERM),
            committed_fleet: committed.as_ref().map(|c| decode_fleet(&self.body(c.fleet_blob)).unwrap()),
            decision_sequence: committed.as_ref().map_or(0, |c| number(&keys::decision(c.decision))),
            decision: committed.as_ref().and_then(|c| {
                self.entries().into_iter().find_map(|e| match e.body {
                    EntryBody::Decision(d) if d.id == c.decision => Some(d),
                    EntryBody::Decision(_) | EntryBody::Event(_) => None,
                })
            }),
            committed,
            intents: self.intents(),
            rollout: self.rollout(),
            canary: None,
            documents: self.root(keys::DOCUMENTS),
            candidate,
            version: "test".to_owned(),
        }
    }
}
