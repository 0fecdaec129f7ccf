//! Crash tests: kills the server at every write, with the write applied or lost, and restarts it on the resulting
//! store.

use crate::wire;
use crate::world::shell::{Fault, Shelf};
use crate::world::*;
use std::sync::Arc;
use tidegate_store::conformance::Hand;
use tidegate_store::{Embedded, Options};

/// Runs a drain, an outage, a restore and a reload, unless the store is cut off first.
fn life(w: &mut World) {
    w.start();
    w.run(8_000);
    w.ask_only(drain("azure/westeurope"));
    w.run(3_000);
    w.kill("aws");
    w.run(4_000);
    w.dead.clear();
    w.ask_only(restore("azure/westeurope"));
    w.run(3_000);
    let new = payroll(&[("settle: 10s", "settle: 5s")]);
    let ask = reload(&new, w.model().fleet.revision);
    w.ask_only(ask);
    w.run(2_000);
}

#[test]
fn a_kill_at_every_write_leaves_the_old_state_or_the_new() {
    let mut whole = World::new(payroll(&[]));
    life(&mut whole);
    checks::whole(&whole).unwrap();
    let writes = whole.shelf.writes;
    assert!(writes >= 10, "{writes}");
    for at in 1..=writes {
        for kept in [false, true] {
            let mut w = World::new(payroll(&[]));
            w.shelf.cut = Some((at, kept));
            life(&mut w);
            let (found, shown) = (w.shelf.committed(), w.published.last().cloned());
            w.shelf.cut = None;
            w.dead.clear();
            if let Some(then) = found.as_ref().filter(|f| f.fleet != w.candidate.fleet.revision) {
                // The reload was persisted, so the next start uses the new configuration.
                w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
                assert_eq!(then.fleet, w.candidate.fleet.revision);
            }
            // Nothing published is missing from the store, and the store is ahead by at most the interrupted write.
            let (has, saw) = (found.map_or(0, |f| f.generation), shown.map_or(0, |s| s.generation));
            assert!(has == saw || (kept && has == saw + 1), "cut {at} (kept: {kept}): {has} stored, {saw} shown");
            w.restart();
            w.run(3_000);
            assert!(!w.stopped && w.published.last().unwrap().generation >= has.max(1), "cut {at}");
            checks::whole(&w).unwrap();
            wire::lawful(&w.fleet(), &w.plan()).unwrap();
        }
    }
}

#[test]
fn the_embedded_store_carries_a_life_and_its_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let options = Options { reserve_bytes: 256 * 1024, ..Options::default() };
        Shelf::on(Arc::new(Embedded::open(&dir.path().join("store"), options, Hand::default().clock()).unwrap()))
    };
    let mut w = World::new(payroll(&[]));
    w.shelf = open();
    life(&mut w);
    w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
    let (generation, stood) = (w.published.last().unwrap().generation, w.plan());
    let decisions = checks::whole(&w).unwrap();
    assert!(decisions >= 4, "{decisions} decisions replay");
    // Close the file and reopen it.
    w.shelf = Shelf::memory();
    w.shelf = open();
    w.restart();
    let last = w.published.last().unwrap();
    assert_eq!((last.generation, &last.plan), (generation, &stood));
    w.fault(Fault::None);
    w.run(3_000);
    checks::whole(&w).unwrap();
}

#[test]
fn a_life_goes_on_from_its_backup_above_what_was_seen() {
    let mut w = World::new(payroll(&[]));
    life(&mut w);
    w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
    let head = tidegate_store::record::BackupHead {
        at: tidegate_domain::Wall(1_700_000_000_000),
        version: "0.1.0".to_owned(),
    };
    let (mut backup, stood) = (Vec::new(), w.plan());
    xds_server::backup::write(&*w.shelf.store.snapshot().unwrap(), &head, &mut backup).unwrap();
    w.kill("aws");
    w.run(4_000);
    let seen = w.published.last().unwrap().generation;
    w.dead.clear();

    w.shelf = Shelf::memory();
    xds_server::backup::restore(std::io::Cursor::new(backup), &*w.shelf.store, head.at).unwrap();
    w.restart();
    let last = w.published.last().unwrap();
    assert!(last.generation > seen, "{} after {seen}", last.generation);
    assert_eq!(last.plan, stood);
    w.run(3_000);
    let kept = checks::journal(&w.shelf).unwrap();
    assert!(kept.len() > 80, "{} entries", kept.len());
}
