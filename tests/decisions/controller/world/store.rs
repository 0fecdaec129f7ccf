//! Simulates the server's store I/O over an in-memory store, with fault injection.

use std::sync::Arc;
use tidegate_controller::{Candidate, HeadRead, LoadedState, WriteResult, history, keys, persist};
use tidegate_store::record::*;
use tidegate_store::{Condition, Memory, Op, Store, Txn};

/// An injected store fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFault {
    /// Every write succeeds.
    None,
    /// The disk is full; the reserve takes safety moves.
    Full,
    /// The reserve is used up too.
    FullForAll,
    /// Writes time out. `persisted` says whether they are stored anyway, and `head` whether the head can be read.
    Timeout { persisted: bool, head: bool },
    /// Hangs: there is no answer until [`super::World::unhang`].
    Hung,
    /// Reports success but writes nothing, to test the checks.
    DropsWrites,
    /// Persists a decision without its plan (a torn write), to test the checks.
    Torn,
}

#[derive(Debug, Clone)]
pub struct SimulatedStore {
    pub store: Arc<dyn Store>,
    pub fault: StoreFault,
    /// Number of writes attempted.
    pub writes: usize,
    /// Kills the server at this write number. The flag says whether that write is persisted. No later one is.
    pub cut: Option<(usize, bool)>,
}

impl Default for SimulatedStore {
    fn default() -> Self {
        Self::on(Arc::new(Memory::new(64)))
    }
}

impl SimulatedStore {
    pub fn on(store: Arc<dyn Store>) -> Self {
        Self { store, fault: StoreFault::None, writes: 0, cut: None }
    }

    pub fn write(
        &mut self,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: &[(BlobHash, Vec<u8>)],
        safety: bool,
    ) -> WriteResult {
        self.writes += 1;
        if let Some((at, persisted)) = self.cut
            && self.writes >= at
        {
            if self.writes == at && persisted {
                self.persist(end_revision, puts, blobs);
            }
            return WriteResult::Unavailable { message: "killed".to_owned() };
        }
        let message = || "no space left on device".to_owned();
        match self.fault {
            StoreFault::DropsWrites => WriteResult::Done { revision: end_revision + 1 },
            StoreFault::Full if !safety => WriteResult::Full { message: message() },
            StoreFault::FullForAll => WriteResult::Full { message: message() },
            StoreFault::None | StoreFault::Full | StoreFault::Hung => self.persist(end_revision, puts, blobs),
            StoreFault::Torn => {
                let rest = puts.into_iter().filter(|(key, _)| key != keys::PLAN);
                self.persist(end_revision, rest.collect(), blobs)
            }
            StoreFault::Timeout { persisted, .. } => {
                if persisted {
                    self.persist(end_revision, puts, blobs);
                }
                WriteResult::Unavailable { message: "time-out".to_owned() }
            }
        }
    }

    fn persist(&self, end_revision: u64, puts: Vec<(String, Vec<u8>)>, blobs: &[(BlobHash, Vec<u8>)]) -> WriteResult {
        for (hash, bytes) in blobs {
            assert_eq!(self.store.put_blob(bytes, tidegate_store::Urgency::Ordinary).unwrap(), *hash);
        }
        let condition = if end_revision == 0 { Condition::Absent } else { Condition::Modified(end_revision) };
        let ops = puts.into_iter().map(|(key, value)| Op::put(key, value)).collect();
        let outcome = self.store.txn(Txn::of(ops).when(keys::END, condition)).unwrap();
        if outcome.succeeded { WriteResult::Done { revision: outcome.revision } } else { WriteResult::Conflict }
    }

    pub fn head(&self) -> HeadRead {
        match self.fault {
            StoreFault::Timeout { head: false, .. } => HeadRead::Unreadable,
            _ => persist::head(&*self.store).unwrap(),
        }
    }

    pub fn end(&self) -> ChainLink {
        history::end(&*self.store).unwrap()
    }
    /// Simulates a write by another server.
    pub fn foreign_write(&self) {
        let other = ChainLink { sequence: 1 << 40, hash: [9; 32] };
        self.store.txn(Txn::of(vec![Op::put(keys::END, keys::encode_end(&other))])).unwrap();
    }

    pub fn body(&self, root: BlobHash) -> Vec<u8> {
        persist::body(&*self.store, root).unwrap()
    }
    pub fn committed(&self) -> Option<CommittedPlan> {
        persist::committed(&*self.store).unwrap()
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
        persist::load(&*self.store, candidate, "test").unwrap()
    }
}
