//! The state of a cell in its own store, and the head, documents, layout and lock in the global store.

use super::backup::Backup;
use super::{Release, V0_2, V0_4};
use anyhow::Result;
use tidegate_cells::{CellState, Phase, codec, global};
use tidegate_global::lock;

/// The IDs and the revision in a release's run of two cells.
struct Run {
    release: Release,
    lifted_deny: &'static str,
    deny: &'static str,
    drain: u64,
    revision: &'static str,
    journal_entries: usize,
    decisions: usize,
}

const RUNS: [Run; 2] = [
    Run {
        release: V0_2,
        lifted_deny: "one-1a2c13368e0",
        deny: "two-1a2c1337868",
        drain: 2_700,
        revision: "57897b4f681b",
        journal_entries: 29,
        decisions: 6,
    },
    Run {
        release: V0_4,
        lifted_deny: "one-1a2f85c034c",
        deny: "two-1a2f85c444b",
        drain: 3_400,
        revision: "d77f15a6f111",
        journal_entries: 34,
        decisions: 5,
    },
];

fn cell_state(release: Release) -> Result<CellState> {
    let backup = Backup::read(release, "cells/cell.backup")?;
    let pieces: Vec<&[u8]> = backup.values("tidegate/v1/cell/").collect();
    Ok(codec::decode(&pieces.concat())?)
}

#[test]
fn cell_keeps_its_deny_drain_and_quotas() -> Result<()> {
    for run in RUNS {
        let state = cell_state(run.release)?;
        assert_eq!((state.name.as_str(), state.phase), ("one", Phase::Active));
        assert!(state.may_publish());

        let denies: Vec<_> = state.denies().collect();
        let [(id, record, deny)] = &denies[..] else { panic!("{denies:?}") };
        assert_eq!(*id, run.deny);
        assert_eq!((record.author.by.as_str(), record.author.reason.as_str()), ("alice", "court order"));
        assert_eq!((deny.country.to_string().as_str(), deny.scope.as_deref()), ("FR", Some("shop")));

        let drains = state.shared.intents().drains;
        let drains: Vec<_> = drains.iter().map(|drain| (drain.id, drain.location.to_string())).collect();
        assert_eq!(drains, [(run.drain, "two/c".to_owned())]);

        let quotas: Vec<_> = state.own.quotas.iter().map(|(region, quota)| (region.as_str(), quota.amount)).collect();
        assert_eq!(quotas, [("one/a", 400_000), ("two/b", 400_000), ("two/c", 400_000)]);
        assert_eq!(state.own.ledgers["one/a"].granted(), 800_000);
        assert_eq!(state.peers["two"].leader, "server-two");
    }
    Ok(())
}

/// Cells compare this digest to find out whether they agree, so all versions must compute the same one.
#[test]
fn shared_state_keeps_its_digest() -> Result<()> {
    assert_eq!(cell_state(V0_2)?.shared.digest(), "0-160fdba25be396d629f1b706fb3eb5b2");
    Ok(())
}

#[test]
fn decisions_under_denies_and_quotas_replay() -> Result<()> {
    for run in RUNS {
        let decisions = Backup::read(run.release, "cells/cell.backup")?.replay_journal(run.journal_entries)?;
        assert_eq!(decisions.len(), run.decisions);
        assert!(decisions.iter().any(|decision| decision.summary.contains("NL is outside the class's permitted set")));
    }
    Ok(())
}

#[test]
fn global_store_keeps_its_head_and_documents() -> Result<()> {
    for run in RUNS {
        let store = Backup::read(run.release, "cells/global.backup")?;
        let head = global::head(&store)?;
        assert_eq!((head.sequence, head.configuration.revision.as_str()), (4, run.revision));
        assert_eq!(Vec::from_iter(head.members.keys()), ["one", "two"]);
        let owners: Vec<_> = head.owners.iter().map(|(region, owner)| (region.as_str(), owner.cell.as_str())).collect();
        assert_eq!(owners, [("one/a", "one"), ("two/b", "two"), ("two/c", "two")]);
        assert_eq!(head.lifted[run.lifted_deny].author.reason, "withdrawn");
        assert_eq!(head, cell_state(run.release)?.head);

        let documents = global::documents(&store, &head)?;
        assert!(String::from_utf8_lossy(&documents).contains("kind: Service\nname: shop\n"));
    }
    Ok(())
}

#[test]
fn global_store_keeps_the_layout_and_lock_of_a_worker() -> Result<()> {
    let store = Backup::read(V0_2, "cells/global.backup")?;
    let documents = global::documents(&store, &global::head(&store)?)?;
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
