//! The store in virtual time: what it holds, what hinders it, and what the checkers read of it.
//!
//! Owns the rows and blobs, in memory. What is written and read at a start is the controller's own code. Refuses to decide, and to
//! say when anything is answered: that is the world's.

use crate::check;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::{Candidate, Head, Loaded, Stored, history, keys, persist};
use tidegate_domain::{CycleInput, Mono};
use tidegate_store::record::{BlobHash, CommittedPlan, Decision, Entry, Link, decode_entry, read_input};
use tidegate_store::{Memory, Op, Store, StoreError, Txn, Urgency};

/// What hinders the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Trouble {
    #[default]
    None,
    Away,
    Full,
}

/// What the program says of itself.
pub(crate) const VERSION: &str = "simulated";

pub(crate) struct Shelf {
    pub(crate) store: Memory,
    pub(crate) trouble: Trouble,
    /// Where several servers write: every plan that was ever kept, by generation.
    pub(crate) plans: BTreeMap<u64, Arc<CommittedPlan>>,
    /// By server: what its writes must carry at least, after one of them got no answer.
    pub(crate) fences: Vec<u64>,
    /// For tests of the checks: whatever a write compares, it is kept.
    pub(crate) careless: bool,
}

/// What a transaction writes that others watch for.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Wrote {
    /// The term that it takes.
    pub(crate) term: Option<u64>,
    pub(crate) driver: bool,
    pub(crate) plan: bool,
}

impl Wrote {
    pub(crate) fn by(txn: &Txn) -> Self {
        let (mut wrote, nothing) = (Self::default(), Vec::new());
        for op in &txn.ops {
            let (key, value) = match op {
                Op::Put { key, value, .. } => (key, value),
                Op::Delete { key } => (key, &nothing),
            };
            match key.as_str() {
                keys::TERM => wrote.term = value.as_slice().try_into().ok().map(u64::from_be_bytes),
                keys::DRIVER => wrote.driver = true,
                keys::PLAN => wrote.plan = true,
                _ => {}
            }
        }
        wrote
    }
}

impl Shelf {
    /// For so many servers.
    pub(crate) fn new(servers: usize) -> Self {
        let clock: tidegate_store::Clock = Arc::new(|| Mono(0));
        let (store, trouble) = (Memory::new(clock, 64), Trouble::None);
        Self { store, trouble, plans: BTreeMap::new(), fences: vec![0; servers], careless: false }
    }

    /// The answer to a write of the only server.
    pub(crate) fn write(
        &self,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: &[(BlobHash, Vec<u8>)],
        safety: bool,
    ) -> Stored {
        match self.trouble {
            Trouble::Away => Stored::Unavailable { words: "time-out".to_owned() },
            Trouble::Full if !safety => Stored::Full { words: "no space left on device".to_owned() },
            Trouble::Full | Trouble::None => persist::write(&self.store, end_revision, puts, blobs, safety, None),
        }
    }

    pub(crate) fn head(&self) -> Result<Head> {
        Ok(if self.trouble == Trouble::Away { Head::Unreadable } else { persist::head(&self.store)? })
    }

    pub(crate) fn load(&self, candidate: &Candidate) -> Result<Loaded> {
        Ok(persist::load(&self.store, candidate.clone(), VERSION)?)
    }

    /// A transaction of one of several servers. A plan in it is remembered.
    ///
    /// # Errors
    /// When the store is full and this is no safety move: the last part of an etcd's quota is for those.
    pub(crate) fn transact(&mut self, mut txn: Txn) -> Result<tidegate_store::TxnOutcome, StoreError> {
        if self.trouble == Trouble::Full && txn.urgency == Urgency::Ordinary {
            return Err(StoreError::Full { works: "reads and safety moves" });
        }
        if self.careless {
            txn.compares.clear();
        }
        let plan = Wrote::by(&txn).plan;
        let outcome = self.store.txn(txn)?;
        if plan
            && outcome.succeeded
            && let Ok(Some(committed)) = persist::committed(&self.store)
        {
            self.plans.insert(committed.generation, Arc::new(committed));
        }
        Ok(outcome)
    }

    pub(crate) fn end(&self) -> Result<Link> {
        Ok(history::end(&self.store)?)
    }

    pub(crate) fn committed(&self) -> Result<Option<CommittedPlan>> {
        Ok(persist::committed(&self.store)?)
    }

    pub(crate) fn entries(&self) -> Result<Vec<Entry>> {
        let (_, rows) = self.store.range(keys::JOURNAL)?;
        rows.iter().map(|(_, row)| decode_entry(&row.value).context("an entry of the journal")).collect()
    }

    /// The decision of this id, and what it was made of; none where it is not kept.
    ///
    /// # Errors
    /// When what is kept cannot be read.
    pub(crate) fn decided(&self, id: u64) -> Result<Option<(Decision, CycleInput)>> {
        let Some(decision) = history::decision(&self.store, id)? else { return Ok(None) };
        let input = read_input(decision.input, |hash| self.blob(hash))?;
        Ok(Some((decision, input)))
    }

    /// I12, with the shipped kernel. How many decisions replayed.
    ///
    /// # Errors
    /// With what does not hold.
    pub(crate) fn replays(&self) -> Result<u64> {
        let (entries, end) = (self.entries()?, self.end()?);
        check::replays(&entries, end, |hash| self.blob(hash), tidegate_planner::cycle).map_err(anyhow::Error::msg)
    }

    pub(crate) fn blob(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.store.get_blob(hash).ok().flatten()
    }
}
