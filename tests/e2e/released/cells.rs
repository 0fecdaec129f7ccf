//! The state of a cell in its own store, and the head, documents, layout and lock in the global store.

use super::V0_2;
use super::backup::Backup;
use anyhow::Result;
use tidegate_cells::{CellState, Phase, codec, global};
use tidegate_global::lock;

const LIFTED_DENY: &str = "one-1a2c13368e0";

fn cell_state() -> Result<CellState> {
    let backup = Backup::read(V0_2, "cells/cell.backup")?;
    let pieces: Vec<&[u8]> = backup.values("tidegate/v1/cell/").collect();
    Ok(codec::decode(&pieces.concat())?)
}

#[test]
fn cell_keeps_its_deny_drain_and_quotas() -> Result<()> {
    let state = cell_state()?;
    assert_eq!((state.name.as_str(), state.phase), ("one", Phase::Active));
    assert!(state.may_publish());

    let denies: Vec<_> = state.denies().collect();
    let [(id, record, deny)] = &denies[..] else { panic!("{denies:?}") };
    assert_eq!(*id, "two-1a2c1337868");
    assert_eq!((record.author.by.as_str(), record.author.reason.as_str()), ("alice", "court order"));
    assert_eq!((deny.country.to_string().as_str(), deny.scope.as_deref()), ("FR", Some("shop")));

    let drains = state.shared.intents().drains;
    let drains: Vec<_> = drains.iter().map(|drain| (drain.id, drain.location.to_string())).collect();
    assert_eq!(drains, [(2_700, "two/c".to_owned())]);

    let quotas: Vec<_> = state.own.quotas.iter().map(|(region, quota)| (region.as_str(), quota.amount)).collect();
    assert_eq!(quotas, [("one/a", 400_000), ("two/b", 400_000), ("two/c", 400_000)]);
    assert_eq!(state.own.ledgers["one/a"].granted(), 800_000);
    assert_eq!(state.peers["two"].leader, "server-two");
    // Cells compare this digest to find out whether they agree, so all versions must compute the same one.
    assert_eq!(state.shared.digest(), "0-160fdba25be396d629f1b706fb3eb5b2");
    Ok(())
}

#[test]
fn decisions_under_denies_and_quotas_replay_identically() -> Result<()> {
    let decisions = Backup::read(V0_2, "cells/cell.backup")?.replay_journal(29)?;
    assert_eq!(decisions.len(), 6);
    assert!(decisions.iter().any(|decision| decision.summary.contains("NL is outside the class's permitted set")));
    Ok(())
}

#[test]
fn global_store_keeps_its_head_documents_layout_and_lock() -> Result<()> {
    let store = Backup::read(V0_2, "cells/global.backup")?;
    let head = global::head(&store)?;
    assert_eq!((head.sequence, head.configuration.revision.as_str()), (4, "57897b4f681b"));
    assert_eq!(Vec::from_iter(head.members.keys()), ["one", "two"]);
    let owners: Vec<_> = head.owners.iter().map(|(region, owner)| (region.as_str(), owner.cell.as_str())).collect();
    assert_eq!(owners, [("one/a", "one"), ("two/b", "two"), ("two/c", "two")]);
    assert_eq!(head.lifted[LIFTED_DENY].author.reason, "withdrawn");
    assert_eq!(head, cell_state()?.head);

    let documents = global::documents(&store, &head)?;
    assert!(String::from_utf8_lossy(&documents).contains("kind: Placement\nname: mailer\n"));

    let (layouts, _) = global::layouts(&store)?;
    let sites = layouts["shop/mailer"].sites.iter();
    let sites: Vec<_> = sites.map(|(cluster, site)| (cluster.as_str(), site.possible, site.tenure)).collect();
    assert_eq!(sites, [("one-a", 4, 2), ("two-b", 4, 3)]);

    let locks = lock::list(&store)?;
    let [(name, lock)] = &locks[..] else { panic!("{locks:?}") };
    assert_eq!((name.as_str(), lock.owner.as_deref(), lock.token), ("workloads", Some("server-two"), 1));
    Ok(())
}
