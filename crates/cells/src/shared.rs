//! The set of operator intents and denies that every cell may change, as an Automerge document with flat keys.
//!
//! `entry/ID` adds an entry and `ended/ID` removes it, so a removal ends exactly the entries that its author saw.
//! Automerge keeps all history, so the document would grow forever. To bound it, one cell starts a new document, in the
//! next epoch, with only the live entries.
//!
//! Denies, drains and pauses share one document. Their history is compacted only when all cells agree, and at 1,000
//! entries new drains and pauses are refused. Roles that are limited to services can use only the first 500.

use crate::codec::digest;
use crate::head::Author;
use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, AutoCommit, ROOT, ReadDoc};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_domain::Wall;

const ENTRY: &str = "entry/";
const ENDED: &str = "ended/";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// One drain, restore, pause or override, as an encoded `NamedIntents`.
    Intent(Vec<u8>),
    Deny {
        country: String,
        scope: Option<String>,
    },
    Ended,
}

/// The value of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cell that wrote it.
    pub cell: String,
    /// Unix milliseconds. Ids and watermarks are derived from it, so each change of a cell gets a higher value than its
    /// last, even if the clock goes back.
    pub at: i64,
    pub author: Author,
    pub body: Body,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Saved {
    epoch: u64,
    /// By cell: the time of its newest record when this epoch began. A set from an earlier epoch may have a record that
    /// this one lacks. If that record is no newer than the watermark, compaction dropped it, and it must not return.
    watermarks: BTreeMap<String, i64>,
    document: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Saved", into = "Saved")]
pub struct SharedSet {
    saved: Saved,
    /// The document's contents.
    records: BTreeMap<String, Record>,
}

impl From<SharedSet> for Saved {
    fn from(set: SharedSet) -> Self {
        set.saved
    }
}

impl TryFrom<Saved> for SharedSet {
    type Error = String;

    fn try_from(saved: Saved) -> Result<Self, String> {
        let document = AutoCommit::load(&saved.document).map_err(|error| error.to_string())?;
        Ok(Self { records: read(&document)?, saved })
    }
}

fn read(document: &AutoCommit) -> Result<BTreeMap<String, Record>, String> {
    let record = |key: String| {
        let value = document.get(ROOT, &key).map_err(|error| error.to_string())?;
        let text = value.as_ref().and_then(|(value, _)| value.as_str()).unwrap_or_default();
        let record: Record = serde_json::from_str(text).map_err(|error| error.to_string())?;
        Ok((key, record))
    };
    document.keys(ROOT).map(record).collect()
}

impl SharedSet {
    /// The entries that have not ended, with their ids.
    pub fn live(&self) -> impl Iterator<Item = (&str, &Record)> {
        let entries = self.records.iter().filter_map(|(key, record)| Some((key.strip_prefix(ENTRY)?, record)));
        entries.filter(|(id, _)| self.end_of(id).is_none())
    }

    /// The record that ended an entry, until a compaction drops both.
    #[must_use]
    pub fn end_of(&self, id: &str) -> Option<&Record> {
        self.records.get(&format!("{ENDED}{id}"))
    }

    /// The number of entries, ended ones included.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.records.keys().filter(|key| key.starts_with(ENTRY)).count()
    }

    pub(crate) fn ended(&self) -> usize {
        self.records.len() - self.entries()
    }

    /// Equal for sets that have the same epoch and contents.
    #[must_use]
    pub fn digest(&self) -> String {
        let keys: Vec<&str> = self.records.keys().map(String::as_str).collect();
        format!("{}-{}", self.saved.epoch, digest(keys.join(" ").as_bytes()))
    }

    /// Adds an entry, and returns its id.
    pub(crate) fn add(&mut self, cell: &str, author: &Author, body: Body, wall: Wall) -> String {
        let at = self.next_time(cell, wall);
        let id = format!("{cell}-{at:x}");
        self.put(vec![(format!("{ENTRY}{id}"), Record { cell: cell.to_owned(), at, author: author.clone(), body })]);
        id
    }

    pub(crate) fn end(&mut self, ids: &[String], cell: &str, author: &Author, wall: Wall) {
        let at = self.next_time(cell, wall);
        let record = Record { cell: cell.to_owned(), at, author: author.clone(), body: Body::Ended };
        self.put(ids.iter().map(|id| (format!("{ENDED}{id}"), record.clone())).collect());
    }

    /// Takes in everything that `other` knows. Returns whether that changed anything.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        if other.epoch() > self.epoch() {
            let older = std::mem::replace(self, other.clone());
            self.merge(&older);
            return true;
        }
        let is_known = |key: &String, record: &Record| {
            let compacted = self.saved.watermarks.get(&record.cell).is_some_and(|mark| record.at <= *mark);
            self.records.contains_key(key) || (compacted && other.epoch() < self.epoch())
        };
        let missing = other.records.iter().filter(|(key, record)| !is_known(key, record));
        let missing: Vec<(String, Record)> = missing.map(|(key, record)| (key.clone(), record.clone())).collect();
        if missing.is_empty() {
            return false;
        }
        let mut document = self.document();
        // Documents of different epochs share no history, and an Automerge merge would bring back all that compaction
        // dropped. So the missing records are copied instead.
        let is_merged = other.epoch() == self.epoch() && document.merge(&mut other.document()).is_ok();
        if is_merged {
            self.save(document);
        } else {
            self.put(missing);
        }
        true
    }

    /// Starts the next epoch with only the live entries.
    pub(crate) fn compact(&mut self, remember_ended: bool) {
        let mut watermarks = self.saved.watermarks.clone();
        if remember_ended {
            for record in self.records.values() {
                let mark = watermarks.entry(record.cell.clone()).or_insert(record.at);
                *mark = record.at.max(*mark);
            }
        }
        let live = self.live().map(|(id, record)| (format!("{ENTRY}{id}"), record.clone())).collect();
        let saved = Saved { epoch: self.saved.epoch + 1, watermarks, document: Vec::new() };
        *self = Self { saved, records: BTreeMap::new() };
        self.put(live);
    }

    /// Orders compactions. The number alone is not enough: a cell that was restored from a backup may compact into the
    /// same epoch a second time. It knows more records by then, so the watermarks break the tie.
    fn epoch(&self) -> (u64, &BTreeMap<String, i64>) {
        (self.saved.epoch, &self.saved.watermarks)
    }

    /// The time for a new record of `cell`: now, but later than all its earlier records, including compacted ones.
    fn next_time(&self, cell: &str, wall: Wall) -> i64 {
        let own = self.records.values().filter(|record| record.cell == cell).map(|record| record.at);
        let watermark = self.saved.watermarks.get(cell).copied();
        let newest = own.chain(watermark).max();
        newest.map_or(wall.0, |at| wall.0.max(at + 1))
    }

    fn document(&self) -> AutoCommit {
        AutoCommit::load(&self.saved.document).expect("it was loaded or saved before")
    }

    fn save(&mut self, mut document: AutoCommit) {
        self.records = read(&document).expect("every value was read or written as a record");
        self.saved.document = document.save();
    }

    fn put(&mut self, records: Vec<(String, Record)>) {
        if records.is_empty() {
            return;
        }
        let text = |record: &Record| serde_json::to_string(record).expect("a record has no maps");
        let values: Vec<(String, String)> = records.into_iter().map(|(key, record)| (key, text(&record))).collect();
        let mut document = self.document();
        // Automerge numbers each actor's changes, and cannot merge two different changes with the same actor and
        // number. With a fixed actor per cell, a restore from a backup would produce such a pair. So the actor is
        // derived from the change and its parents, and never makes another.
        let heads: Vec<String> = document.get_heads().iter().map(ToString::to_string).collect();
        let change = serde_json::to_vec(&(heads, &values)).expect("lists of strings");
        document.set_actor(ActorId::from(&digest(&change).as_bytes()[..16]));
        for (key, value) in values {
            document.put(ROOT, key, value).expect("the root is a map");
        }
        document.commit_with(CommitOptions::default().with_time(0));
        self.save(document);
    }
}
