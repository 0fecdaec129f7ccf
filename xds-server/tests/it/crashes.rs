//! Crash tests: kills the server at every write, with the write applied or lost, and restarts it on the resulting
//! store.

use crate::wire;
use crate::world::store::{SimulatedStore, StoreFault};
use crate::world::*;
use std::sync::Arc;
use tidegate_store::record::BackupHeader;
use tidegate_store::{Embedded, Options};
use tidegate_store_conformance::ManualClock;

/// Runs a drain, an outage, a restore and a reload, unless the store is cut off first.
fn run_scenario(w: &mut World) {
    w.start();
    w.run(8_000);
    w.send_command(drain("azure/westeurope"));
    w.run(3_000);
    w.kill("aws");
    w.run(4_000);
    w.dead.clear();
    w.send_command(restore("azure/westeurope"));
    w.run(3_000);
    w.send_command(reload(&payroll(&[("settle: 10s", "settle: 5s")]), w.model().fleet.revision));
    w.run(2_000);
}

#[test]
fn crash_at_any_write_leaves_old_or_new_state() {
    let mut whole = World::new(payroll(&[]));
    run_scenario(&mut whole);
    checks::all_invariants(&whole).unwrap();
    let writes = whole.sim_store.writes;
    assert!(writes >= 8, "{writes}");
    assert_eq!(whole.model().fleet.revision, payroll(&[("settle: 10s", "settle: 5s")]).fleet.revision);
    for at in 1..=writes {
        for persisted in [false, true] {
            let mut w = World::new(payroll(&[]));
            w.sim_store.cut = Some((at, persisted));
            run_scenario(&mut w);
            let (found, shown) = (w.sim_store.committed(), w.published.last().cloned());
            w.sim_store.cut = None;
            w.dead.clear();
            if let Some(then) = found.as_ref().filter(|f| f.fleet != w.candidate.fleet.revision) {
                // The reload was persisted, so the next start uses the new configuration.
                w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
                assert_eq!(then.fleet, w.candidate.fleet.revision);
            }
            // Nothing published is missing from the store, and the store is ahead by at most the interrupted write.
            let (stored, published) = (found.map_or(0, |f| f.generation), shown.map_or(0, |s| s.generation));
            let consistent = stored == published || (persisted && stored == published + 1);
            assert!(consistent, "cut {at} (persisted: {persisted}): {stored} stored, {published} published");
            w.restart();
            w.run(3_000);
            assert!(!w.stopped && w.generation() >= stored.max(1), "cut {at}");
            checks::all_invariants(&w).unwrap();
            wire::check_residency(&w.fleet(), &w.plan()).unwrap();
        }
    }
}

#[test]
fn embedded_store_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let options = Options { reserve_bytes: 256 * 1024, ..Options::default() };
        let store = Embedded::open(&dir.path().join("store"), options, ManualClock::default().clock());
        SimulatedStore::on(Arc::new(store.unwrap()))
    };
    let mut w = World::new(payroll(&[]));
    w.sim_store = open();
    run_scenario(&mut w);
    w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
    let (generation, plan_before) = (w.generation(), w.plan());
    let decisions = checks::all_invariants(&w).unwrap();
    assert!(decisions >= 4, "{decisions} decisions replay");
    // Close the file and reopen it.
    w.sim_store = SimulatedStore::default();
    w.sim_store = open();
    w.restart();
    let last = w.published.last().unwrap();
    assert_eq!((last.generation, &last.plan), (generation, &plan_before));
    w.fault(StoreFault::None);
    w.run(3_000);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn restored_backup_continues_above_published_generation() {
    let mut w = World::new(payroll(&[]));
    run_scenario(&mut w);
    w.candidate = payroll(&[("settle: 10s", "settle: 5s")]);
    let head = BackupHeader { at: tidegate_domain::Wall(1_700_000_000_000), version: "0.1.0".to_owned() };
    let (mut backup, plan_before) = (Vec::new(), w.plan());
    xds_server::backup::write(&*w.sim_store.store.snapshot().unwrap(), &head, &mut backup).unwrap();
    w.kill("aws");
    w.run(4_000);
    let seen = w.generation();
    w.dead.clear();

    w.sim_store = SimulatedStore::default();
    xds_server::backup::restore(std::io::Cursor::new(backup), &*w.sim_store.store, head.at).unwrap();
    w.restart();
    let last = w.published.last().unwrap();
    assert!(last.generation > seen, "{} after {seen}", last.generation);
    assert_eq!(last.plan, plan_before);
    w.run(3_000);
    let persisted = checks::journal(&w.sim_store).unwrap();
    assert!(persisted.len() > 80, "{} entries", persisted.len());
}
