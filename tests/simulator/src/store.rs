//! The simulated store: rows and blobs in memory, injected faults, and read access for the checkers. Reads and writes
//! go through the controller's own persistence code; timing is up to the world.

use crate::check;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::{Candidate, HeadRead, LoadedState, WriteResult, history, keys, persist};
use tidegate_domain::CycleInput;
use tidegate_store::record::{BlobHash, ChainLink, CommittedPlan, Decision, Entry, decode_entry, read_input};
use tidegate_store::{Memory, Op, Store, StoreError, Txn, Urgency};

/// The store's injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum StoreFault {
    #[default]
    None,
    Unavailable,
    Full,
}

/// The version that the simulated server reports.
pub(crate) const VERSION: &str = "simulated";

pub(crate) struct SimStore {
    pub(crate) memory: Memory,
    pub(crate) fault: StoreFault,
    /// With several servers, every plan ever stored, by generation.
    pub(crate) plans: BTreeMap<u64, Arc<CommittedPlan>>,
    /// Per server, the minimum fence its writes must carry after one went unanswered.
    pub(crate) fences: Vec<u64>,
    /// For testing the checkers: accept every write regardless of its comparisons.
    pub(crate) ignore_compares: bool,
}

/// The watched keys that a transaction writes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WrittenKeys {
    /// The term that it acquires.
    pub(crate) term: Option<u64>,
    pub(crate) leader: bool,
    pub(crate) plan: bool,
}

impl WrittenKeys {
    pub(crate) fn by(txn: &Txn) -> Self {
        let (mut wrote, nothing) = (Self::default(), Vec::new());
        for op in &txn.ops {
            let (key, value) = match op {
                Op::Put { key, value, .. } => (key, value),
                Op::Delete { key } => (key, &nothing),
            };
            match key.as_str() {
                keys::TERM => wrote.term = value.as_slice().try_into().ok().map(u64::from_be_bytes),
                keys::LEADER => wrote.leader = true,
                keys::PLAN => wrote.plan = true,
                _ => {}
            }
        }
        wrote
    }
}

impl SimStore {
    /// Creates a store for this many servers.
    pub(crate) fn new(servers: usize) -> Self {
        let (memory, fault) = (Memory::new(64), StoreFault::None);
        Self { memory, fault, plans: BTreeMap::new(), fences: vec![0; servers], ignore_compares: false }
    }

    /// Performs a write for a single server.
    pub(crate) fn write(
        &self,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: &[(BlobHash, Vec<u8>)],
        safety: bool,
    ) -> WriteResult {
        match self.fault {
            StoreFault::Unavailable => WriteResult::Unavailable { message: "time-out".to_owned() },
            StoreFault::Full if !safety => WriteResult::Full { message: "no space left on device".to_owned() },
            StoreFault::Full | StoreFault::None => {
                persist::write(&self.memory, end_revision, puts, blobs, safety, None)
            }
        }
    }

    pub(crate) fn head(&self) -> Result<HeadRead> {
        Ok(if self.fault == StoreFault::Unavailable { HeadRead::Unreadable } else { persist::head(&self.memory)? })
    }

    pub(crate) fn load(&self, candidate: &Candidate) -> Result<LoadedState> {
        Ok(persist::load(&self.memory, candidate.clone(), VERSION)?)
    }

    /// Runs a transaction for one of several servers, and records any plan in it. A full store accepts only safety
    /// moves, because the real store reserves part of etcd's quota for them.
    pub(crate) fn transact(&mut self, mut txn: Txn) -> Result<tidegate_store::TxnOutcome, StoreError> {
        if self.fault == StoreFault::Full && txn.urgency == Urgency::Ordinary {
            return Err(StoreError::Full { works: "reads and safety moves" });
        }
        if self.ignore_compares {
            txn.compares.clear();
        }
        let plan = WrittenKeys::by(&txn).plan;
        let outcome = self.memory.txn(txn)?;
        if plan
            && outcome.succeeded
            && let Ok(Some(committed)) = persist::committed(&self.memory)
        {
            self.plans.insert(committed.generation, Arc::new(committed));
        }
        Ok(outcome)
    }

    pub(crate) fn end(&self) -> Result<ChainLink> {
        Ok(history::end(&self.memory)?)
    }

    pub(crate) fn committed(&self) -> Result<Option<CommittedPlan>> {
        Ok(persist::committed(&self.memory)?)
    }

    pub(crate) fn entries(&self) -> Result<Vec<Entry>> {
        let (_, rows) = self.memory.range(keys::JOURNAL)?;
        rows.iter().map(|(_, row)| decode_entry(&row.value).context("an entry of the journal")).collect()
    }

    /// The decision with this ID and its input, if stored.
    pub(crate) fn decided(&self, id: u64) -> Result<Option<(Decision, CycleInput)>> {
        let Some(decision) = history::decision(&self.memory, id)? else { return Ok(None) };
        let input = read_input(decision.input, |hash| self.blob(hash))?;
        Ok(Some((decision, input)))
    }

    /// Checks I12 with the real planner. Returns the number of decisions replayed.
    pub(crate) fn replays(&self) -> Result<u64> {
        let (entries, end) = (self.entries()?, self.end()?);
        check::replays(&entries, end, |hash| self.blob(hash), tidegate_planner::cycle).map_err(anyhow::Error::msg)
    }

    pub(crate) fn blob(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.memory.get_blob(hash).ok().flatten()
    }
}
