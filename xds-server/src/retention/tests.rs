//! Tests of retention with the production controller, in virtual time.

mod faults;
mod server;
mod year;

use super::garbage::GRACE;
use super::*;
use crate::backup;
use anyhow::Context;
use faults::FullStore;
use server::{Server, limit, settle, stored_bytes, verify};
use std::fs;
use std::io::Cursor;
use std::path::Path;
use std::sync::atomic::Ordering;
use tempfile::{TempDir, tempdir};
use tidegate_controller::{Now, history, keys, persist};
use tidegate_domain::{Millis, Wall};
use tidegate_store::record::BackupHeader;
use tidegate_store::{Memory, Op, Store, Txn};

const LIMIT: u64 = 128 << 10;
const YEAR: Millis = Millis(365 * 24 * Millis::HOUR.0);

fn memory() -> Arc<dyn Store> {
    Arc::new(Memory::new(8))
}

/// A server whose history is over the limit, and whose worker has not run yet.
fn over_the_limit() -> Result<(Server, TempDir)> {
    let dir = tempdir()?;
    let mut server = Server::start(memory(), &dir.path().join("archive"), limit(LIMIT))?;
    server.flaps(30)?;
    assert!(stored_bytes(&*server.store)? > LIMIT);
    Ok((server, dir))
}

fn restored(backup: &[u8]) -> Result<Arc<dyn Store>> {
    let store = memory();
    backup::restore(Cursor::new(backup), &*store, Wall(0))?;
    Ok(store)
}

fn backup_of(store: &dyn Store) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    backup::write(&*store.snapshot()?, &BackupHeader { at: Wall(0), version: String::new() }, &mut bytes)?;
    Ok(bytes)
}

fn worker(name: &str, store: Arc<dyn Store>, archive: &Path, flags: Flags) -> (Worker, Arc<Retention>) {
    let retention = Arc::new(Retention::new(archive.to_owned()));
    (Worker::new(name, store, Arc::clone(&retention), flags), retention)
}

/// Runs a server's retention as it would a year from now.
pub(crate) fn run_in_a_year(task: &RetentionTask) {
    let mut now = Now { wall: clock::wall() + YEAR, ..clock::now() };
    task.report(&settle(&mut task.worker(), task.model.leader_term(), &mut now));
}

#[test]
fn old_history_is_pruned_by_default_but_live_state_stays() -> Result<()> {
    let dir = tempdir()?;
    let mut server = Server::start(memory(), dir.path(), Flags::default())?;
    server.flaps(8)?;
    server.settle();
    assert!(server.cut()? == 0 && !server.retention.archive.files()?.is_empty(), "young history is only archived");
    server.pass(YEAR);
    server.settle();
    assert_eq!(server.cut()?, history::end(&*server.store)?.sequence);
    let rows = |server: &Server, prefix| server.store.range(prefix).map(|(_, rows)| rows.len());
    assert_eq!((rows(&server, keys::JOURNAL)?, rows(&server, keys::DECISION)?), (1, 1), "the current decision");
    let (current, without_archive) = (server.verify()?, Retention::new(dir.path().join("none")));
    let (decision, blobs) = without_archive.decision(&*server.store, current)?.context("the current decision")?;
    tidegate_store::record::read_input(decision.input, blobs)?;
    // After a restart the chain continues, and the decision goes once another replaces it.
    let mut server = Server::start(Arc::clone(&server.store), dir.path(), Flags::default())?;
    server.flaps(2)?;
    server.settle();
    assert!(server.verify()? > current && history::decision(&*server.store, current)?.is_none());
    Ok(())
}

#[test]
fn bases_of_deltas_outlast_their_pruned_decisions() -> Result<()> {
    let dir = tempdir()?;
    let mut server = Server::start_with_deltas(memory(), dir.path())?;
    let without_archive = Retention::new(dir.path().join("none"));
    // The second round continues the chain of the first, whose entries are pruned by then.
    for _ in 0..2 {
        server.flaps(3)?;
        server.settle();
        server.pass(YEAR);
        assert_eq!(server.settle().error, None);
        assert_eq!(server.cut()?, history::end(&*server.store)?.sequence);
        let current = server.verify()?;
        let copy = restored(&backup_of(&*server.store)?)?;
        let (decision, blobs) = without_archive.decision(&*copy, current)?.context("the current decision")?;
        assert!(tidegate_store::record::base_of(decision.input, &blobs)?.is_some());
        tidegate_store::record::read_input(decision.input, blobs)?;
    }
    Ok(())
}

#[test]
fn disputed_clock_suspends_the_limit_on_age_but_not_on_size() -> Result<()> {
    let (mut server, dir) = over_the_limit()?;
    let term = Some(persist::term(&*server.store)?);
    let (mut disputed, _) = worker("one", Arc::clone(&server.store), &dir.path().join("archive"), limit(LIMIT));
    disputed.is_clock_disputed = true;
    settle(&mut disputed, term, &mut server.now);
    assert!(server.cut()? > 0 && stored_bytes(&*server.store)? <= LIMIT);
    server.pass(YEAR);
    settle(&mut disputed, term, &mut server.now);
    assert!(!state::sealed(&*server.store)?.is_empty(), "old history was pruned");
    Ok(())
}

#[test]
fn released_store_is_not_pruned_until_retention_is_turned_on() -> Result<()> {
    let (dir, store) = (tempdir()?, restored(include_bytes!("../../fixtures/3ed9be9.backup"))?);
    initialise(&*store)?;
    let (before, term) = (backup_of(&*store)?, Some(persist::term(&*store)?));
    let run = |retention| {
        let (mut worker, shared) =
            worker("one", Arc::clone(&store), dir.path(), Flags { retention, ..Flags::default() });
        (settle(&mut worker, term, &mut Now { wall: Wall(i64::MAX / 2), ..clock::now() }), shared)
    };
    assert!(run(None).0.setting.is_none() && backup_of(&*store)? == before && fs::read_dir(&dir)?.count() == 0);
    let (_, shared) = run(Some(true));
    assert_eq!(cut(&*store)?.link, history::end(&*store)?);
    assert!(verify(&*store, &shared, false)? >= 10 && backup_of(&*store)?.len() < before.len() / 2);
    // The setting outlives the flag.
    assert!(run(None).0.setting.is_some() && run(Some(false)).0.setting.is_none() && run(None).0.setting.is_none());
    Ok(())
}

#[test]
fn unwritable_archive_prunes_nothing_and_blocks_no_decision() -> Result<()> {
    let (mut server, dir) = over_the_limit()?;
    fs::write(dir.path().join("archive"), "a file in the directory's place")?;
    let before = server.verify()?;
    assert!(server.settle().error.context("an error")?.contains("archive cannot be used"));
    server.flaps(1)?;
    assert!(server.cut()? == 0 && server.verify()? > before);
    fs::remove_file(dir.path().join("archive"))?;
    assert!(server.settle().error.is_none() && stored_bytes(&*server.store)? <= LIMIT);
    server.verify().map(|_| ())
}

#[test]
fn file_damaged_before_pruning_is_rewritten() -> Result<()> {
    let (mut server, _dir) = over_the_limit()?;
    server.settle();
    for sealed in state::sealed(&*server.store)? {
        fs::write(server.retention.archive.path(sealed.span), "damaged")?;
    }
    server.pass(YEAR);
    server.settle();
    assert_eq!(server.cut()?, history::end(&*server.store)?.sequence);
    server.verify().map(|_| ())
}

#[test]
fn broken_chain_is_never_pruned() -> Result<()> {
    let (mut server, _dir) = over_the_limit()?;
    server.store.txn(Txn::of(vec![Op::delete(keys::journal(2))]))?;
    assert!(server.settle().error.context("an error")?.contains("entry 2 is missing"));
    assert_eq!(server.cut()?, 0);
    Ok(())
}

#[test]
fn crash_after_any_write_to_a_full_store_loses_nothing() -> Result<()> {
    let mut server = Server::start(memory(), tempdir()?.path(), Flags::default())?;
    server.flaps(2)?;
    let (backup, now) = (backup_of(&*server.store)?, Now { wall: server.now.wall + YEAR, ..server.now });
    let mut sizes = Vec::new();
    for writes in 0.. {
        let (dir, store) = (tempdir()?, restored(&backup)?);
        let (term, crashing) = (Some(persist::term(&*store)?), FullStore::new(&store, writes));
        let (mut first, shared) = worker("one", crashing.clone(), dir.path(), limit(LIMIT));
        settle(&mut first, term, &mut now.clone());
        drop(first);
        verify(&*store, &shared, false).with_context(|| format!("after {writes} writes"))?;
        let (mut second, shared) = worker("one", FullStore::new(&store, i64::MAX), dir.path(), limit(LIMIT));
        assert!(settle(&mut second, term, &mut now.clone()).error.is_none());
        verify(&*store, &shared, false)?;
        assert_eq!(shared.archive.chain(cut(&*store)?)?, shared.archive.files()?, "no file is left over");
        sizes.push(stored_bytes(&*store)?);
        if crashing.writes_left.load(Ordering::SeqCst) > 0 {
            break;
        }
    }
    assert!(sizes.len() > 8 && sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
    Ok(())
}

#[test]
fn pruning_waits_until_every_server_has_archived() -> Result<()> {
    let (mut leader, dir) = over_the_limit()?;
    let member = |name| format!("{}{name}", keys::SERVERS);
    leader.store.txn(Txn::of(["one", "two", "older"].map(|name| Op::put(member(name), "")).to_vec()))?;
    assert_eq!(leader.settle().waiting_for, ["older", "two"]);
    let shared = FullStore::new(&leader.store, i64::MAX);
    let (mut follower, copy) = worker("two", shared, &dir.path().join("two"), Flags::default());
    settle(&mut follower, None, &mut leader.now);
    assert_eq!((leader.settle().waiting_for, leader.cut()?), (vec!["older".to_owned()], 0));
    leader.store.txn(Txn::of(vec![Op::delete(member("older"))]))?;
    assert!(leader.settle().waiting_for.is_empty() && stored_bytes(&*leader.store)? <= LIMIT);
    assert_eq!(verify(&*leader.store, &copy, true)?, leader.verify()?);
    Ok(())
}

/// Prunes everything, and stops while the garbage is found but not yet due.
fn prune_without_deleting(server: &mut Server) {
    server.pass(YEAR);
    while server.step().progressed {}
}

#[test]
fn former_leader_deletes_nothing() -> Result<()> {
    let (mut server, _dir) = over_the_limit()?;
    prune_without_deleting(&mut server);
    server.store.txn(Txn::of(vec![Op::put(keys::TERM, 99_u64.to_be_bytes())]))?;
    let before = backup_of(&*server.store)?;
    server.pass(GRACE);
    assert_eq!(server.step().error.as_deref(), Some("another server became the leader"));
    assert!(backup_of(&*server.store)? == before);
    Ok(())
}

#[test]
fn commit_that_reuses_a_collected_blob_keeps_it() -> Result<()> {
    let dir = tempdir()?;
    let mut server = Server::start(memory(), dir.path(), Flags::default())?;
    (35..39).try_for_each(|cents| server.apply(cents))?;
    let documents: Vec<_> = persist::rollouts(&*server.store)?.iter().map(|rollout| rollout.documents).collect();
    prune_without_deleting(&mut server);
    server.apply(35)?;
    server.settle();
    server.verify()?;
    let stored = documents.iter().map(|root| server.store.get_blob(*root).map(|blob| blob.is_some()));
    // The reused revision stays, and so do the two that were active and the rollback target at the time.
    assert_eq!(stored.collect::<Result<Vec<_>, _>>()?, [false, true, false, true, true]);
    assert_eq!(persist::rollouts(&*server.store)?.len(), 3);
    let archive = &server.retention.archive;
    let mut archived = Vec::new();
    for span in archive.files()? {
        let segment = archive.read(span)?;
        for rollout in &segment.rollouts {
            let size = tidegate_store::record::assemble(rollout.documents, |hash| segment.blob(hash))?.len();
            archived.push((rollout.documents, size > tidegate_store::BLOB_MAX));
        }
    }
    assert_eq!(archived[..5], documents.into_iter().zip([false, true, false, false, false]).collect::<Vec<_>>());
    Ok(())
}

#[test]
fn restore_of_a_pruned_store_keeps_its_setting_and_overwrites_no_history() -> Result<()> {
    let (mut server, dir) = over_the_limit()?;
    server.settle();
    let (backup, cut) = (backup_of(&*server.store)?, server.cut()?);
    server.flaps(30)?;
    server.settle();
    let mut again = Server::start(restored(&backup)?, &dir.path().join("archive"), Flags::default())?;
    assert!(cut > 0 && again.cut()? == cut);
    again.verify()?;
    again.flaps(30)?;
    again.settle();
    assert!(again.cut()? > cut && stored_bytes(&*again.store)? <= LIMIT);
    again.verify().and(server.verify()).map(|_| ())
}

#[test]
fn emptied_store_gets_its_setting_back() -> Result<()> {
    let (mut server, _dir) = over_the_limit()?;
    let setting = server.settle().setting;
    for (key, _) in server.store.range("")?.1 {
        server.store.txn(Txn::of(vec![Op::delete(key)]))?;
    }
    server.settle();
    assert!(setting.is_some() && state::get(&*server.store, keys::RETENTION, settings::Setting::decode)? == setting);
    Ok(())
}
