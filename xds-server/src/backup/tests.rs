//! Tests backup and restore, including their failure modes.

use super::*;
use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_domain::Millis;
use tidegate_store::record::BlobHash;
use tidegate_store::{Memory, Row, StoreHealth, TxnOutcome, UnavailableReason, Watch};
use tidegate_store_conformance::ManualClock;

const HEAD: BackupHeader = BackupHeader { at: Wall(1_700_000_000_000), version: String::new() };

fn memory() -> Memory {
    Memory::new(8)
}
/// A store with more rows than a page, some of them large, and a few blobs.
fn filled() -> Memory {
    let store = memory();
    layout::migrate(&store).unwrap();
    let puts = (0..600).map(|n| Op::put(keys::journal(n), vec![7; if n % 10 == 0 { 60_000 } else { 10 }]));
    for portion in puts.collect::<Vec<_>>().chunks(16) {
        store.txn(Txn::of(portion.to_vec())).unwrap();
    }
    for n in 0..20_u8 {
        store.put_blob(&[n; 9], Urgency::Ordinary).unwrap();
    }
    store.txn(Txn::of(vec![Op::put(keys::TERM, 12_u64.to_be_bytes()), Op::put(keys::LEADER, "lives")])).unwrap();
    store.txn(Txn::of(vec![Op::put(format!("{}one", keys::SERVERS), "lives")])).unwrap();
    store
}
fn backup(store: &dyn Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&*store.snapshot().unwrap(), &HEAD, &mut bytes).unwrap();
    bytes
}

/// Written by commit 3ed9be9 after its demo: an outage, a recovery and a drain.
const RELEASED_BACKUP: &[u8] = include_bytes!("../../fixtures/3ed9be9.backup");
/// The embedded store into which that commit's server restored [`RELEASED_BACKUP`], compressed afterwards.
const RELEASED_STORE: &[u8] = include_bytes!("../../fixtures/3ed9be9.redb.zst");

#[test]
fn released_backup_opens_with_its_whole_journal() {
    let store = memory();
    let summary = restore(Cursor::new(RELEASED_BACKUP), &store, HEAD.at).unwrap();
    assert!(summary.term.0 > 0, "the backup's term was not found");
    check_released_history(&store);
}

#[test]
fn released_embedded_store_opens_with_its_whole_journal() {
    let dir = tempfile::tempdir().unwrap();
    let store_dir = dir.path().join("store");
    std::fs::create_dir(&store_dir).unwrap();
    std::fs::write(store_dir.join("store.redb"), zstd::decode_all(RELEASED_STORE).unwrap()).unwrap();
    let store = Embedded::open(&store_dir, Options::default(), ManualClock::default().clock()).unwrap();
    let last_term = layout::last_term(&store).unwrap();
    layout::migrate(&store).unwrap();
    assert!(last_term > 0 && persist::term(&store).unwrap() > last_term);
    check_released_history(&store);

    let restored = memory();
    restore(Cursor::new(RELEASED_BACKUP), &restored, HEAD.at).unwrap();
    let last_entry = history::end(&restored).unwrap().sequence;
    assert_eq!(history::end(&store).unwrap().sequence, last_entry);
    let (stored, expected) = (rows(&store), rows(&restored));
    // The last entry records the restore, so it has each restore's own time.
    for key in (1..last_entry).map(keys::journal) {
        assert_eq!(stored[&key], expected[&key], "{key}");
    }
}

fn check_released_history(store: &dyn Store) {
    assert_eq!(persist::layout(store).unwrap(), Some(keys::CURRENT_LAYOUT));
    let checked = history::verified_page(store, 0, 10_000).unwrap();
    assert_eq!((checked.chain_error, checked.next), (None, None));
    let decisions = history::decisions(store, None, history::end(store).unwrap().sequence, 10_000).unwrap();
    assert!(decisions.len() >= 10);
    for decision in &decisions {
        let blob = |hash| store.get_blob(hash).unwrap();
        let replayed =
            tidegate_store::record::replay(decision, blob, tidegate_planner::VERSION, tidegate_planner::cycle);
        assert_eq!(replayed.unwrap().other_planner.as_deref(), Some("kernel-0.1.0+e3f27e164d136e16"));
    }
}

fn rows(store: &dyn Store) -> BTreeMap<String, Vec<u8>> {
    store.range("").unwrap().1.into_iter().map(|(key, row)| (key, row.value)).collect()
}

#[test]
fn restore_brings_back_durable_keys_and_advances_counters() {
    let dir = tempfile::tempdir().unwrap();
    let old = filled();
    let new = Embedded::open(&dir.path().join("store"), Options::default(), ManualClock::default().clock()).unwrap();
    let now = Wall(HEAD.at.0 + 3_600_000);
    let ticks = 17_000_036_000_u64;
    let restored = restore(Cursor::new(backup(&old)), &new, now).unwrap();
    assert_eq!((restored.term, restored.generation, restored.entries), ((12, ticks), None, 1));
    let (mut was, mut is) = (rows(&old), rows(&new));
    for gone in [keys::LEADER, &format!("{}one", keys::SERVERS), keys::TERM] {
        was.remove(gone);
    }
    // Exclude what the restore itself wrote.
    assert_eq!(is.remove(keys::TERM), Some(ticks.to_be_bytes().to_vec()));
    assert!(is.remove(keys::END).is_some() && is.insert(keys::journal(1), vec![7; 10]).is_some());
    assert!(was == is, "{} rows became {}", was.len(), is.len());
    for n in 0..20_u8 {
        assert_eq!(new.get_blob(BlobHash::of(&[n; 9])).unwrap(), Some(vec![n; 9]));
    }
}

#[test]
fn two_restores_of_one_backup_use_different_start_numbers() {
    let old = memory();
    let start = |store: &Memory| persist::number_start(store, "one", |last| last.unwrap_or(0) + 100_000).unwrap();
    start(&old);
    let bytes = backup(&old);
    let after = |ms| {
        let new = memory();
        restore(Cursor::new(&bytes), &new, HEAD.at + Millis(ms)).unwrap();
        start(&new)
    };
    assert!(start(&old) < after(0), "even if the backup's age is unknown");
    assert_eq!(after(9_000) - after(5_000), 4_000);
}

#[test]
fn restore_rejects_non_empty_store_and_damaged_backup() {
    let (whole, full, empty) = (backup(&filled()), filled(), memory());
    let before = rows(&full);
    assert!(matches!(restore(Cursor::new(&whole), &full, HEAD.at), Err(BackupOperationError::NotEmpty)));
    assert!(rows(&full) == before);
    for cut in [0, 30, whole.len() / 2, whole.len() - 1] {
        let result = restore(Cursor::new(&whole[..cut]), &empty, HEAD.at);
        assert!(matches!(result, Err(BackupOperationError::Backup(_))), "cut at {cut}");
        assert_eq!(rows(&empty), BTreeMap::new());
    }
}

#[test]
fn interrupted_restore_starts_over() {
    let new = memory();
    new.txn(Txn::of(vec![Op::put(keys::RESTORING, ""), Op::put("left behind", "")])).unwrap();
    restore(Cursor::new(backup(&filled())), &new, HEAD.at).unwrap();
    let rows = rows(&new);
    assert!(!rows.contains_key("left behind") && !rows.contains_key(keys::RESTORING));
}

/// A store that never answers the last step of a restore. `applies` decides whether that write is applied, and
/// `recovers` whether later reads succeed.
#[derive(Debug)]
struct UnansweringStore {
    store: Memory,
    applies: bool,
    mute: AtomicBool,
    recovers: bool,
}
impl UnansweringStore {
    fn answer<T>(&self, answer: Result<T, StoreError>) -> Result<T, StoreError> {
        let away = || StoreError::unavailable(UnavailableReason::TimedOut, "no answer in 2s", WriteEffect::Perhaps);
        if self.mute.load(Ordering::Relaxed) { Err(away()) } else { answer }
    }
}
impl Store for UnansweringStore {
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        if !txn.ops.contains(&Op::delete(keys::RESTORING)) {
            return self.store.txn(txn);
        }
        if self.applies {
            self.store.txn(txn)?;
        }
        self.mute.store(true, Ordering::Relaxed);
        let answer = self.answer(self.store.revision()).map(|revision| TxnOutcome { revision, succeeded: true });
        self.mute.store(!self.recovers, Ordering::Relaxed);
        answer
    }
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        self.answer(self.store.get(key))
    }
    fn get_all(&self, keys: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        self.answer(self.store.get_all(keys))
    }
    fn revision(&self) -> Result<u64, StoreError> {
        self.store.revision()
    }
    fn range(&self, prefix: &str) -> Result<(u64, Vec<(String, Row)>), StoreError> {
        self.store.range(prefix)
    }
    fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StoreError> {
        self.store.watch(prefix, from)
    }
    fn put_blob(&self, bytes: &[u8], urgency: Urgency) -> Result<BlobHash, StoreError> {
        self.store.put_blob(bytes, urgency)
    }
    fn get_blob(&self, hash: BlobHash) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.get_blob(hash)
    }
    fn remove_blobs(&self, hashes: &[BlobHash], when: &[tidegate_store::Compare]) -> Result<u64, StoreError> {
        self.store.remove_blobs(hashes, when)
    }
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.store.snapshot()
    }
    fn health(&self) -> StoreHealth {
        self.store.health()
    }
}

#[test]
fn unanswered_last_step_is_resolved_by_a_read() {
    let whole = backup(&filled());
    let run = |applies, recovers| {
        let new = UnansweringStore { store: memory(), applies, mute: AtomicBool::new(false), recovers };
        let first = restore(Cursor::new(&whole), &new, HEAD.at);
        (first, restore(Cursor::new(&whole), &new.store, HEAD.at))
    };
    let (applied, again) = run(true, true);
    assert_eq!(applied.unwrap().entries, 1);
    assert!(matches!(again, Err(BackupOperationError::NotEmpty)));
    let (lost, again) = run(false, true);
    assert!(matches!(lost, Err(BackupOperationError::Store(_))), "{lost:?}");
    again.unwrap();
    let (unknown, again) = run(true, false);
    let message = unknown.unwrap_err().to_string();
    assert!(message.contains("run the same command again"), "{message}");
    assert!(matches!(again, Err(BackupOperationError::NotEmpty)));
}

#[test]
fn store_is_not_marked_if_a_server_has_just_started_on_it() {
    // A server takes its term between the emptiness check and the marker write.
    let store = memory();
    let looked = store.snapshot().unwrap();
    store.txn(Txn::of(vec![Op::put(keys::TERM, 1_u64.to_be_bytes())])).unwrap();
    assert!(matches!(mark(&store, &*looked), Err(BackupOperationError::NotEmpty)));
    assert_eq!(store.get(keys::RESTORING).unwrap(), None);
}

#[test]
fn counters_exceed_values_issued_since_the_backup() {
    let made = HEAD.at;
    let first = advanced(57, made, Wall(made.0 + 60_000));
    let again = advanced(57, made, Wall(made.0 + 120_000));
    assert!(first > 57 && again >= first + 600, "a second restore of the same backup: {first}, {again}");
    assert_eq!(advanced(57, made, Wall(0)), advanced(57, made, made), "a clock that went back");
    assert_eq!(advanced(u64::MAX / 2, made, made), u64::MAX / 2 + 1);
}

#[test]
fn restore_starts_a_new_database_incarnation() {
    let (old, new, again) = (memory(), memory(), memory());
    old.txn(Txn::of(vec![Op::put(format!("{DATABASES}payroll"), "record")])).unwrap();
    let incarnation = |store: &Memory| store.get(INCARNATION).unwrap().map(|row| row.value);
    restore(Cursor::new(backup(&old)), &new, HEAD.at).unwrap();
    restore(Cursor::new(backup(&new)), &again, HEAD.at).unwrap();
    assert!(incarnation(&old).is_none() && incarnation(&new).is_some() && incarnation(&again) > incarnation(&new));
}

#[test]
fn restore_keeps_the_records_of_batches_under_a_new_incarnation() {
    let (old, new) = (memory(), memory());
    let key = format!("{RUNS}pay/monthly");
    old.txn(Txn::of(vec![Op::put(key.clone(), "record")])).unwrap();
    restore(Cursor::new(backup(&old)), &new, HEAD.at).unwrap();
    assert!(new.get(&key).unwrap().is_some());
    assert!(new.get(INCARNATION).unwrap().is_some());
}

#[test]
fn a_copied_directory_is_restored_too() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let open = |at: &Path| Embedded::open(at, Options::default(), ManualClock::default().clock()).unwrap();
    open(&old).txn(Txn::of(vec![Op::put("a", "1")])).unwrap();
    let new = open(&new);
    restore_from(&old, &new, HEAD.at, "0.1.0").unwrap();
    assert_eq!(rows(&new).get("a"), Some(&b"1".to_vec()));
}
