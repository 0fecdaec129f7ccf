//! Blocking store access for the controller: one transaction per write, and the reads needed to start.
//!
//! The caller opens the store. Damaged data is reported as an error, never guessed at.

use crate::protocol::effect::{LeaderClaim, ServerIdentity};
use crate::protocol::input::{CampaignResult, Candidate, HeadRead, Input, LoadedState, WriteResult};
use crate::storage::history::{self, JournalReadError, damaged};
use crate::storage::keys;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::iter;
use std::net::IpAddr;
use tidegate_cells::{CellState, codec};
use tidegate_domain::{CycleInput, Fleet};
use tidegate_store::record::{
    BlobError, BlobHash, CommittedPlan, Decision, INCARNATION, LeaderRow, Rollout, assemble, base_of, chunk,
    decode_committed_plan, decode_fleet, decode_leader_row, decode_named_intents, decode_rollout, encode_leader_row,
    parts_of, read_input,
};
use tidegate_store::{Condition, Op, Row, Store, StoreError, Txn, Urgency};

/// Writes one transaction if the journal end is still at `end_revision` and `term`, when given, is still current.
#[must_use]
pub fn write(
    store: &dyn Store,
    end_revision: u64,
    puts: Vec<(String, Vec<u8>)>,
    blobs: &[(BlobHash, Vec<u8>)],
    safety: bool,
    term: Option<u64>,
) -> WriteResult {
    let urgency = if safety { Urgency::Safety } else { Urgency::Ordinary };
    if let Err(error) = store.put_blobs(blobs, urgency) {
        return write_failure(&error);
    }
    let mut txn = Txn::of(puts.into_iter().map(|(key, value)| Op::put(key, value)).collect())
        .when(keys::END, revision_is(end_revision));
    // Check the term too. A new leader rewrites the journal end with the same value, so the previous leader could
    // mistake it for the result of its own unanswered write.
    if let Some(term) = term {
        txn = txn.when(keys::TERM, term_is(term));
    }
    txn.urgency = urgency;
    commit(store, txn)
}

fn commit(store: &dyn Store, txn: Txn) -> WriteResult {
    match store.txn(txn) {
        Ok(outcome) if outcome.succeeded => WriteResult::Done { revision: outcome.revision },
        Ok(_) => WriteResult::Conflict,
        Err(error) => write_failure(&error),
    }
}

/// Returns the leader row and the revision that wrote it, or 0 if there is no leader.
pub fn leader(store: &dyn Store) -> Result<(u64, Option<LeaderRow>), JournalReadError> {
    leader_of(store.get(keys::LEADER)?.as_ref())
}

fn leader_of(row: Option<&Row>) -> Result<(u64, Option<LeaderRow>), JournalReadError> {
    let Some(row) = row else { return Ok((0, None)) };
    let leader_row = decode_leader_row(&row.value).map_err(|why| damaged(format!("the leader's row ({why})")))?;
    Ok((row.modified, Some(leader_row)))
}

/// Returns the store's [layout](HeadSnapshot::layout).
pub fn layout(store: &dyn Store) -> Result<Option<u32>, JournalReadError> {
    HeadSnapshot::read(store)?.layout()
}

/// The head keys, which point to everything else.
const HEAD_KEYS: [&str; 10] = [
    keys::LAYOUT,
    keys::LEADER,
    keys::PLAN,
    keys::INTENTS,
    keys::DOCUMENTS,
    keys::ROLLOUT,
    keys::END,
    keys::TERM,
    keys::RESTORING,
    INCARNATION,
];

/// A consistent snapshot of the head keys, read in one request because the store may be far away.
#[derive(Debug, Clone)]
pub struct HeadSnapshot(BTreeMap<&'static str, Row>);

impl HeadSnapshot {
    pub fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let keys = [&HEAD_KEYS[..], &keys::CELL].concat();
        let rows = keys.iter().copied().zip(store.get_all(&keys)?);
        Ok(Self(rows.filter_map(|(key, row)| Some((key, row?))).collect()))
    }
    /// Returns the store's layout, or `None` if the store is empty. Fails if this build does not know the layout.
    pub fn layout(&self) -> Result<Option<u32>, JournalReadError> {
        let Some(row) = self.0.get(keys::LAYOUT) else {
            // A store that has a journal but no version is layout 0.
            return Ok(self.0.contains_key(keys::END).then_some(0));
        };
        // A value that this build cannot read counts as a newer layout.
        let found = row.value.as_slice().try_into().map_or(u32::MAX, u32::from_be_bytes);
        if found > keys::CURRENT_LAYOUT {
            return Err(JournalReadError::NewerLayout { found });
        }
        Ok(Some(found))
    }
    /// Returns the leader row and the revision that wrote it, or 0 if there was no leader.
    pub fn leader(&self) -> Result<(u64, Option<LeaderRow>), JournalReadError> {
        leader_of(self.0.get(keys::LEADER))
    }
    /// Returns the root hash of the stored configuration documents, or `None` for an empty store.
    pub fn documents(&self) -> Result<Option<BlobHash>, JournalReadError> {
        self.root(keys::DOCUMENTS)
    }
    /// Returns the state of the store's cell, if it has one.
    pub fn cell(&self) -> Result<Option<CellState>, JournalReadError> {
        let bytes: Vec<u8> =
            keys::CELL.iter().filter_map(|key| self.0.get(key)).flat_map(|row| row.value.clone()).collect();
        if bytes.is_empty() {
            return Ok(None);
        }
        let state = codec::decode(&bytes).map_err(|why| damaged(format!("the cell's state ({why})")))?;
        Ok(Some(state))
    }
    fn root(&self, key: &str) -> Result<Option<BlobHash>, JournalReadError> {
        root_of_row(key, self.0.get(key))
    }
    /// The store's incarnation, or 0 if it has none.
    fn incarnation(&self) -> u64 {
        self.0.get(INCARNATION).and_then(number_of).unwrap_or(0)
    }

    /// The revision that wrote `key`, or 0 if it is absent.
    fn written(&self, key: &str) -> u64 {
        self.0.get(key).map_or(0, |row| row.modified)
    }
}

/// The head revisions that a server last saw in a shared store.
#[derive(Debug, Clone, Copy, Default)]
pub struct HeadPoller {
    leader: Option<u64>,
    /// Revisions of the plan, the intents, the documents, the latest rollout and the cell's state.
    revisions: Option<[u64; 5]>,
}

/// Changes since the last poll.
#[derive(Debug)]
pub struct HeadChanges {
    /// The leader row if it changed, for `Input::Leader`.
    pub leader: Option<(u64, Option<LeaderRow>)>,
    /// Whether persisted state changed and must be read for `Input::Followed`.
    pub state_changed: bool,
    /// The head keys that point to that state.
    pub heads: HeadSnapshot,
}

impl HeadPoller {
    /// Polls the store. Each change is reported once, so call [`Self::forget`] if the result could not be used. After
    /// an error nothing is marked as seen.
    pub fn poll(&mut self, store: &dyn Store) -> Result<HeadChanges, JournalReadError> {
        let heads = HeadSnapshot::read(store)?;
        heads.layout()?;
        let (revision, leader_row) = heads.leader()?;
        let written =
            [keys::PLAN, keys::INTENTS, keys::DOCUMENTS, keys::ROLLOUT, keys::CELL[0]].map(|key| heads.written(key));
        let leader_changed = self.leader != Some(revision);
        let state_changed = self.revisions != Some(written);
        self.leader = Some(revision);
        self.revisions = Some(written);
        Ok(HeadChanges { leader: leader_changed.then_some((revision, leader_row)), state_changed, heads })
    }
    /// Polls the store and returns the changes as controller inputs. State is `read` only if `follows`, checked after
    /// the poll, is true, because a leader knows its own writes. After an error the changes are reported again.
    pub fn poll_inputs<E: From<JournalReadError>>(
        &mut self,
        store: &dyn Store,
        follows: impl FnOnce() -> bool,
        read: impl FnOnce(&HeadSnapshot) -> Result<LoadedState, E>,
    ) -> Result<Vec<Input>, E> {
        let before = *self;
        let inputs = self.poll(store).map_err(E::from).and_then(|changes| {
            let mut inputs =
                Vec::from_iter(changes.leader.map(|(revision, leader)| Input::Leader { revision, leader }));
            if changes.state_changed && follows() {
                inputs.push(Input::Followed(Box::new(read(&changes.heads)?)));
            }
            Ok(inputs)
        });
        if inputs.is_err() {
            *self = before;
        }
        inputs
    }
    /// Makes the next poll report everything as changed.
    pub fn forget(&mut self) {
        *self = Self::default();
    }
}

fn term_is(term: u64) -> Condition {
    Condition::Value(term.to_be_bytes().to_vec())
}

fn revision_is(revision: u64) -> Condition {
    if revision == 0 { Condition::Absent } else { Condition::Modified(revision) }
}

/// The term of the newest server; 0 before the first.
pub fn term(store: &dyn Store) -> Result<u64, JournalReadError> {
    term_of(store.get(keys::TERM)?.as_ref())
}

/// Decodes the row of a term; 0 if there is none.
pub fn term_of(row: Option<&Row>) -> Result<u64, JournalReadError> {
    let Some(row) = row else { return Ok(0) };
    number_of(row).ok_or_else(|| damaged("the term"))
}

/// Decodes a row of eight bytes, big-endian. `None` if it has another length.
fn number_of(row: &Row) -> Option<u64> {
    let bytes: [u8; 8] = row.value.as_slice().try_into().ok()?;
    Some(u64::from_be_bytes(bytes))
}

/// Takes the next term if `claim` still holds and nothing was written since `loaded` was read. Rewrites the journal
/// end, which fences late writes from the previous leader. Returns the term and its state, or `None` if another server
/// won. After an error the term may have been taken.
pub fn take_term(
    store: &dyn Store,
    claim: LeaderClaim,
    me: &ServerIdentity,
    loaded: LoadedState,
) -> Result<Option<(u64, LoadedState)>, JournalReadError> {
    let term = loaded.term.max(claim.above) + 1;
    let before = if loaded.term == 0 { Condition::Absent } else { term_is(loaded.term) };
    let row = LeaderRow { term, heartbeat: 0, name: me.name.clone(), api: me.api.clone(), stepping_down: false };
    let txn = Txn::of(vec![
        Op::put(keys::LEADER, encode_leader_row(&row)),
        Op::put(keys::TERM, term.to_be_bytes()),
        Op::put(keys::END, keys::encode_end(&loaded.end)),
    ]);
    let end = revision_is(loaded.end_revision);
    let mut txn = txn.when(keys::END, end).when(keys::TERM, before);
    if let Some(revision) = claim.row {
        txn = txn.when(keys::LEADER, revision_is(revision));
    }
    let outcome = store.txn(txn.urgent())?;
    Ok(outcome.succeeded.then_some((term, LoadedState { end_revision: outcome.revision, term, ..loaded })))
}

/// Executes an [`crate::Effect::Campaign`]. State is `read` before the term is taken, so that the new leader can send
/// heartbeats immediately.
pub fn take_over<E: From<JournalReadError> + Display>(
    store: &dyn Store,
    claim: LeaderClaim,
    me: &ServerIdentity,
    read: impl FnOnce() -> Result<LoadedState, E>,
) -> CampaignResult {
    match read().and_then(|loaded| take_term(store, claim, me, loaded).map_err(E::from)) {
        Ok(Some((term, loaded))) => CampaignResult::Won { term, loaded: Box::new(loaded) },
        Ok(None) => CampaignResult::Lost,
        Err(error) => CampaignResult::Unavailable { message: format!("{error:#}") },
    }
}

/// Writes the leader's heartbeat if its term is still current.
#[must_use]
pub fn heartbeat(store: &dyn Store, row: &LeaderRow) -> WriteResult {
    let txn = Txn::of(vec![Op::put(keys::LEADER, encode_leader_row(row))]);
    commit(store, txn.when(keys::TERM, term_is(row.term)).urgent())
}

/// Deletes the leader row so that another server takes over immediately. On failure the others notice the missing
/// heartbeats.
pub fn resign(store: &dyn Store, term: u64) -> Result<(), StoreError> {
    let txn = Txn::of(vec![Op::delete(keys::LEADER)]);
    store.txn(txn.when(keys::TERM, term_is(term))).map(|_| ())
}

/// Computes and stores the next start number of the server `name`.
pub fn number_start(store: &dyn Store, name: &str, next: impl Fn(Option<u64>) -> u64) -> Result<u64, StoreError> {
    let key = format!("{}{name}", keys::START);
    let last = store.get(&key)?.as_ref().and_then(number_of);
    let start = next(last);
    store.txn(Txn::of(vec![Op::put(key, start.to_be_bytes())]).urgent())?;
    Ok(start)
}

fn write_failure(error: &StoreError) -> WriteResult {
    let message = error.to_string();
    match error {
        StoreError::Full { .. } => WriteResult::Full { message },
        _ => WriteResult::Unavailable { message },
    }
}

/// Returns those of the wanted blobs that exist.
fn blobs(store: &dyn Store, wanted: &[BlobHash]) -> Result<BTreeMap<BlobHash, Vec<u8>>, StoreError> {
    let found = wanted.iter().copied().zip(store.get_blobs(wanted)?);
    Ok(found.filter_map(|(hash, bytes)| Some((hash, bytes?))).collect())
}

/// Reads and verifies a chunked value: first its root, then all chunks in one request. The base of a delta follows.
pub fn body(store: &dyn Store, root: BlobHash) -> Result<Vec<u8>, JournalReadError> {
    let broken = |why: BlobError| damaged(format!("the blob {root} ({why})"));
    let mut found: BTreeMap<BlobHash, Vec<u8>> = BTreeMap::new();
    let mut next = Some(root);
    while let Some(version) = next {
        found.extend(blobs(store, &[version])?);
        let mut others = parts_of(version, |hash| found.get(&hash).cloned()).map_err(broken)?;
        others.retain(|part| !found.contains_key(part));
        if !others.is_empty() {
            found.extend(blobs(store, &others)?);
        }
        next = base_of(version, |hash| found.get(&hash).cloned()).map_err(broken)?;
    }
    assemble(root, |hash| found.get(&hash).cloned()).map_err(broken)
}

/// Returns the root hash that a head key holds.
pub fn root_at(store: &dyn Store, key: &str) -> Result<Option<BlobHash>, JournalReadError> {
    root_of_row(key, store.get(key)?.as_ref())
}

fn root_of_row(key: &str, row: Option<&Row>) -> Result<Option<BlobHash>, JournalReadError> {
    let Some(row) = row else { return Ok(None) };
    let bytes: [u8; 32] = row.value.as_slice().try_into().map_err(|_| damaged(format!("`{key}`")))?;
    Ok(Some(BlobHash(bytes)))
}

/// Document names and contents.
type Documents = Vec<(String, Vec<u8>)>;

/// Computes the root hash that [`HeadSnapshot::documents`] would return for these documents.
#[must_use]
pub fn root_of(documents: &[(String, Vec<u8>)]) -> Option<BlobHash> {
    chunk(&keys::encode_documents(documents)).ok().map(|c| c.root)
}

/// Returns the stored configuration documents.
pub fn documents(store: &dyn Store) -> Result<Option<Documents>, JournalReadError> {
    root_at(store, keys::DOCUMENTS)?.map(|root| documents_of(store, root)).transpose()
}

/// Returns the documents with this root hash.
pub fn documents_of(store: &dyn Store, root: BlobHash) -> Result<Documents, JournalReadError> {
    let bytes = body(store, root)?;
    keys::decode_documents(&bytes).ok_or_else(|| damaged("the configuration"))
}

/// The keys and values that store a cell's state, which can be larger than one value. The last key takes all that is
/// left, so a state that is too large for all of them is refused by the store instead of being cut short.
pub(crate) fn cell_rows(state: &CellState) -> Vec<(String, Vec<u8>)> {
    let mut rest = codec::encode(state);
    let row = |(at, key): (usize, &str)| {
        let length = if at + 1 == keys::CELL.len() { rest.len() } else { rest.len().min(tidegate_store::VALUE_MAX) };
        (key.to_owned(), rest.drain(..length).collect())
    };
    keys::CELL.into_iter().enumerate().map(row).collect()
}

/// Maximum bytes of host names and addresses per key.
const RESOLVED_BYTES: usize = 48 * 1024;
/// Maximum keys for resolved addresses. More would not fit in one transaction, and this is enough for 10,000 names.
const RESOLVED_KEYS: usize = 24;

fn resolved_key(part: usize) -> String {
    if part == 0 { keys::RESOLVED.to_owned() } else { format!("{}/{part:02}", keys::RESOLVED) }
}

/// Returns the last resolved addresses of host names. Empty if none were stored or they cannot be read.
#[must_use]
pub fn resolved(store: &dyn Store) -> BTreeMap<String, Vec<IpAddr>> {
    let rows = store.range(keys::RESOLVED).map(|(_, rows)| rows).unwrap_or_default();
    let named = rows.iter().filter_map(|(_, row)| keys::decode_documents(&row.value)).flatten();
    let addresses = |text: &[u8]| String::from_utf8_lossy(text).lines().filter_map(|l| l.parse().ok()).collect();
    named.map(|(host, text)| (host, addresses(&text))).collect()
}

/// Stores resolved addresses for the next start and for followers, unless `term` has ended. A failure only loses this
/// cache.
pub fn save_resolved(
    store: &dyn Store,
    resolved: &BTreeMap<String, Vec<IpAddr>>,
    term: Option<u64>,
) -> Result<(), StoreError> {
    let mut parts = vec![Vec::new()];
    let mut remaining = RESOLVED_BYTES;
    for (host, all) in resolved {
        let lines = all.iter().map(|a| format!("{a}\n")).collect::<String>().into_bytes();
        // The encoding puts a length of four bytes before each of the two.
        let bytes = host.len() + lines.len() + 8;
        if bytes > remaining {
            parts.push(Vec::new());
            remaining = RESOLVED_BYTES;
        }
        remaining = remaining.saturating_sub(bytes);
        if let Some(part) = parts.last_mut() {
            part.push((host.clone(), lines));
        }
    }
    let puts = parts.iter().enumerate().map(|(n, part)| Op::put(resolved_key(n), keys::encode_documents(part)));
    let unused = (parts.len()..RESOLVED_KEYS).map(|n| Op::delete(resolved_key(n)));
    let mut txn = Txn::of(puts.chain(unused).collect());
    if let Some(term) = term {
        txn = txn.when(keys::TERM, term_is(term));
    }
    store.txn(txn).map(|_| ())
}

/// Writes or deletes the last known state of a pool, unless `term` has ended.
pub fn save_pool(store: &dyn Store, key: &str, value: Option<Vec<u8>>, term: u64) -> Result<(), StoreError> {
    let op = value.map_or_else(|| Op::delete(key), |value| Op::put(key, value));
    store.txn(Txn::of(vec![op]).when(keys::TERM, term_is(term))).map(|_| ())
}

/// Loads the controller's initial state. `version` is the software version.
pub fn load(store: &dyn Store, candidate: Candidate, version: &str) -> Result<LoadedState, JournalReadError> {
    let mut loaded = load_of(store, &HeadSnapshot::read(store)?, candidate, version)?;
    if loaded.decision_input.is_none() {
        loaded.decision_input = input_of(store, loaded.decision.as_ref(), &loaded.candidate.fleet);
    }
    Ok(loaded)
}

/// For [`LoadedState::decision_input`]. It only ranks regions, so an unreadable input must not stop a server.
fn input_of(store: &dyn Store, decision: Option<&Decision>, fleet: &Fleet) -> Option<Box<CycleInput>> {
    let decision = decision.filter(|_| fleet.economics.is_some())?;
    read_input(decision.input, |hash| store.get_blob(hash).ok().flatten()).ok().map(Box::new)
}

/// Like [`load`], from head keys that were already read.
pub fn load_of(
    store: &dyn Store,
    heads: &HeadSnapshot,
    candidate: Candidate,
    version: &str,
) -> Result<LoadedState, JournalReadError> {
    if heads.0.contains_key(keys::RESTORING) {
        return Err(JournalReadError::HalfRestored);
    }
    heads.layout()?;
    let (end, end_revision) = history::end_of(heads.0.get(keys::END))?;
    let committed = heads.root(keys::PLAN)?.map(|root| plan(store, root)).transpose()?;
    let documents = heads.documents()?;
    // A follower loads every new plan, and a large fleet takes longer to read than a failover may. The stored fleet is
    // needed only to translate the plan's indexes. Without stored documents, the candidate may not be put to use.
    // A cell's own part of the fleet has the revision of the whole.
    let fleet = &candidate.fleet;
    let can_use_candidate = fleet.probing.has_sweep() && documents.is_some();
    let needs_fleet = |plan: &&CommittedPlan| !can_use_candidate || plan.fleet != fleet.revision;
    let committed_fleet = committed.as_ref().filter(needs_fleet).map(|c| fleet_of(store, c)).transpose()?;
    let term = term_of(heads.0.get(keys::TERM))?;
    let intents = heads.0.get(keys::INTENTS).map(|row| decode_named_intents(&row.value)).transpose();
    let intents = intents.map_err(|why| damaged(format!("the record of operator intents ({why})")))?;
    let (decision_sequence, decision) = match &committed {
        None => (0, None),
        Some(committed) => decision(store, committed.decision, end.sequence)?,
    };
    let rollout = heads.0.get(keys::ROLLOUT).map(|row| decode_rollout(&row.value)).transpose();
    let rollout = rollout.map_err(|why| damaged(format!("`{}` ({why})", keys::ROLLOUT)))?;
    let root = rollout.as_ref().filter(|r| r.stage.is_canary()).and_then(|r| r.plan);
    let canary_plan = root.map(|root| plan(store, root)).transpose()?;
    let canary_fleet = canary_plan.as_ref().map(|plan| fleet_of(store, plan)).transpose()?;
    let version = version.to_owned();
    // The input contains the fleet, so a large one is read only at startup.
    let decision_input = if can_use_candidate { None } else { input_of(store, decision.as_ref(), fleet) };
    Ok(LoadedState {
        end_revision,
        end,
        term,
        committed,
        committed_fleet,
        decision_sequence,
        decision,
        decision_input,
        intents,
        rollout,
        canary: canary_plan.zip(canary_fleet),
        documents,
        cell: heads.cell()?,
        store_incarnation: heads.incarnation(),
        candidate,
        version,
    })
}

/// Returns all rollouts, oldest first.
pub fn rollouts(store: &dyn Store) -> Result<Vec<Rollout>, JournalReadError> {
    let (_, rows) = store.range(keys::CONFIG)?;
    let decode = |(key, row): (String, Row)| decode_rollout(&row.value).map_err(|e| damaged(format!("`{key}` ({e})")));
    rows.into_iter().map(decode).collect()
}

/// Returns the committed plan's decision and its journal sequence. It is usually among the last entries before `end`,
/// so those are fetched with the index to save a round trip.
fn decision(store: &dyn Store, id: u64, end: u64) -> Result<(u64, Option<Decision>), JournalReadError> {
    const PREFETCHED: u64 = 8;
    let prefetched: Vec<u64> = (end.saturating_sub(PREFETCHED) + 1..=end).collect();
    let wanted_keys: Vec<String> =
        iter::once(keys::decision(id)).chain(prefetched.iter().map(|n| keys::journal(*n))).collect();
    let wanted_keys: Vec<&str> = wanted_keys.iter().map(String::as_str).collect();
    let mut rows = store.get_all(&wanted_keys)?.into_iter();
    let index_row = rows.next().flatten();
    let sequence =
        index_row.as_ref().and_then(number_of).ok_or_else(|| damaged(format!("the index of decision {id}")))?;
    let row = match prefetched.into_iter().zip(rows).find(|(number, _)| *number == sequence) {
        Some((_, row)) => row,
        None => store.get(&keys::journal(sequence))?,
    };
    Ok((sequence, history::decision_in(sequence, row)?))
}

/// Reads the journal end, to resolve a write with an unknown outcome.
pub fn head(store: &dyn Store) -> Result<HeadRead, JournalReadError> {
    history::end_of(store.get(keys::END)?.as_ref()).map(|(end, revision)| HeadRead::Found { end, revision })
}

/// Returns the committed plan, or `None` before the first.
pub fn committed(store: &dyn Store) -> Result<Option<CommittedPlan>, JournalReadError> {
    root_at(store, keys::PLAN)?.map(|root| plan(store, root)).transpose()
}

fn plan(store: &dyn Store, root: BlobHash) -> Result<CommittedPlan, JournalReadError> {
    decode_committed_plan(&body(store, root)?).map_err(|why| damaged(format!("the plan ({why})")))
}

fn fleet_of(store: &dyn Store, committed: &CommittedPlan) -> Result<Fleet, JournalReadError> {
    decode_fleet(&body(store, committed.fleet_blob)?).map_err(|why| damaged(format!("the fleet ({why})")))
}

#[cfg(test)]
#[path = "persist_tests.rs"]
mod tests;
