//! Runs a function that blocks on the store in virtual time, by rerunning it from the start after each response.
//! Earlier responses are replayed, and the first new request ends the run.
//!
//! Production functions thus run unchanged while time passes between their requests: others write, and the process may
//! die or pause. Blobs are content-addressed and immutable, so only their latency is simulated, and cached blobs have
//! none.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use tidegate_store::{
    BlobHash, Memory, Row, Snapshot, Store, StoreError, StoreHealth, Txn, TxnOutcome, UnavailableReason, Urgency,
    Watch, WriteEffect,
};

/// A request to the store.
#[derive(Debug, Clone)]
pub(crate) enum StoreOp {
    Get(String),
    GetAll(Vec<String>),
    Range(String),
    Write(Txn),
    /// Read or write all of these blobs at once.
    Blobs(Vec<BlobHash>),
}

/// The store's response.
#[derive(Debug, Clone)]
pub(crate) enum StoreOpResult {
    Row(Option<Row>),
    Each(Vec<Option<Row>>),
    Rows(u64, Vec<(String, Row)>),
    Written(TxnOutcome),
    Blobs(Vec<BlobHash>),
    Error(StoreError),
}

/// The store as seen by one run of a function.
#[derive(Debug)]
pub(crate) struct ReplayStore<'a> {
    blobs: &'a Memory,
    /// Blobs that the process had cached when the function began.
    known: &'a BTreeSet<BlobHash>,
    answers: &'a [StoreOpResult],
    /// The number of responses used, and the first request without one.
    progress: Mutex<(usize, Option<StoreOp>)>,
}

impl<'a> ReplayStore<'a> {
    /// `answers` are the responses to the function's requests so far, in order.
    pub(crate) fn new(blobs: &'a Memory, known: &'a BTreeSet<BlobHash>, answers: &'a [StoreOpResult]) -> Self {
        Self { blobs, known, answers, progress: Mutex::default() }
    }

    /// The request the function is waiting on. `None` if it finished and its result is valid.
    pub(crate) fn open(self) -> Option<StoreOp> {
        self.progress.into_inner().unwrap_or_else(PoisonError::into_inner).1
    }

    fn request(&self, op: StoreOp) -> Result<StoreOpResult, StoreError> {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let (used, open) = &mut *progress;
        let Some(answer) = self.answers.get(*used) else {
            open.get_or_insert(op);
            return Err(StoreError::unavailable(UnavailableReason::TimedOut, "not answered yet", WriteEffect::Perhaps));
        };
        *used += 1;
        match answer {
            StoreOpResult::Error(error) => Err(error.clone()),
            answer => Ok(answer.clone()),
        }
    }
}

/// Fails an unsupported or mismatched request. A function can only be rerun if its requests depend on nothing but
/// earlier responses.
fn no_answer<T>(to: &str) -> Result<T, StoreError> {
    Err(StoreError::Invalid { what: format!("{to} in virtual time") })
}

impl Store for ReplayStore<'_> {
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        match self.request(StoreOp::Get(key.to_owned()))? {
            StoreOpResult::Row(row) => Ok(row),
            _ => no_answer(key),
        }
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        match self.request(StoreOp::GetAll(keys.iter().map(|key| (*key).to_owned()).collect()))? {
            StoreOpResult::Each(rows) => Ok(rows),
            _ => no_answer("other keys"),
        }
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        match self.request(StoreOp::Range(prefix.to_owned()))? {
            StoreOpResult::Rows(revision, rows) => Ok((revision, rows)),
            _ => no_answer(prefix),
        }
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        match self.request(StoreOp::Write(txn))? {
            StoreOpResult::Written(outcome) => Ok(outcome),
            _ => no_answer("another transaction"),
        }
    }
    fn put_blob(&self, _: &[u8], _: Urgency) -> Result<BlobHash, StoreError> {
        no_answer("one blob")
    }
    fn put_blobs(&self, blobs: &[(BlobHash, Vec<u8>)], urgency: Urgency) -> Result<(), StoreError> {
        if !blobs.is_empty() {
            self.request(StoreOp::Blobs(blobs.iter().map(|(hash, _)| *hash).collect()))?;
        }
        self.blobs.put_blobs(blobs, urgency)
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.get_blobs(&[hash])?.pop().flatten())
    }
    fn get_blobs(&self, hashes: &[BlobHash]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let new: Vec<BlobHash> = hashes.iter().copied().filter(|hash| !self.known.contains(hash)).collect();
        if !new.is_empty() {
            self.request(StoreOp::Blobs(new))?;
        }
        self.blobs.get_blobs(hashes)
    }
    fn revision(&self) -> Result<u64, StoreError> {
        no_answer("the revision")
    }
    fn watch(&self, _: &str, _: u64) -> Result<Watch, StoreError> {
        no_answer("a watch")
    }
    fn remove_blobs(&self, _: &[BlobHash], _: &[tidegate_store::Compare]) -> Result<u64, StoreError> {
        no_answer("removing blobs")
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        no_answer("a snapshot")
    }
    fn health(&self) -> StoreHealth {
        self.blobs.health()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_store::Op;

    #[test]
    fn function_resumes_and_sees_concurrent_writes() {
        let memory = Memory::new(8);
        let put = |key: &str, value: &str| memory.txn(Txn::of(vec![Op::put(key, value)])).unwrap();
        put("a", "old");
        put("b", "old");
        let both = |store: &dyn Store| -> Result<Vec<Vec<u8>>, StoreError> {
            ["a", "b"].into_iter().filter_map(|key| store.get(key).transpose()).map(|row| Ok(row?.value)).collect()
        };
        let (known, mut answers) = (BTreeSet::new(), Vec::new());
        let read = loop {
            let steps = ReplayStore::new(&memory, &known, &answers);
            let read = both(&steps);
            match steps.open() {
                Some(StoreOp::Get(key)) => answers.push(StoreOpResult::Row(memory.get(&key).unwrap())),
                Some(other) => panic!("{other:?}"),
                None => break read.unwrap(),
            }
            // Another server writes both at once, while this one waits for the second.
            if answers.len() == 1 {
                memory.txn(Txn::of(vec![Op::put("a", "new"), Op::put("b", "new")])).unwrap();
            }
        };
        assert_eq!(read, [b"old".to_vec(), b"new".to_vec()], "separate reads are not atomic");
    }
}
