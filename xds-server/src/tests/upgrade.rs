//! Tests of the rule that a server leads only once no older one can use the store.

use super::{TestServer, example};
use crate::cluster;
use crate::start;
use anyhow::{Context, Result, bail};
use prost::Message;
use std::sync::Arc;
use tidegate_api::{Checks, Status};
use tidegate_controller::{CampaignResult, Input, LeaderClaim, ServerIdentity, keys, persist};
use tidegate_proto::v1::{PeerDnsServer, ServerRow};
use tidegate_store::{Condition, Op, Store, Txn};
use tokio::sync::mpsc;

const OLD_TERM: u64 = 7;

/// A server on a store of layout 1 that has a plan.
fn server_on_old_store() -> Result<TestServer> {
    let server = TestServer::new()?;
    server.app.store.txn(Txn::of(vec![
        Op::put(keys::LAYOUT, 1_u32.to_be_bytes()),
        Op::put(keys::TERM_BEFORE_LAYOUT_2, OLD_TERM.to_be_bytes()),
        Op::delete(keys::TERM),
    ]))?;
    Ok(server)
}

/// Makes the writes that a server of 0.1.0 to 0.4.0 makes, under the same conditions.
struct FakeOldServer<'a> {
    name: &'static str,
    store: &'a dyn Store,
}

impl FakeOldServer<'_> {
    fn row_key(&self) -> String {
        format!("{}{}", keys::SERVERS, self.name)
    }

    fn renew(&self) -> Result<()> {
        let name = self.name.to_owned();
        let row = ServerRow { name, version: "0.4.0".to_owned(), layout: 1, ..ServerRow::default() };
        self.store.txn(Txn::of(vec![Op::put(self.row_key(), row.encode_to_vec())]))?;
        Ok(())
    }

    fn leave(&self) -> Result<()> {
        self.store.txn(Txn::of(vec![Op::delete(self.row_key())]))?;
        Ok(())
    }

    /// Returns whether it took the next term.
    fn campaign(&self) -> Result<bool> {
        let term = persist::term_of(self.store.get(keys::TERM_BEFORE_LAYOUT_2)?.as_ref())?;
        let unchanged = if term == 0 { Condition::Absent } else { Condition::Value(term.to_be_bytes().to_vec()) };
        let next = Txn::of(vec![Op::put(keys::TERM_BEFORE_LAYOUT_2, (term + 1).to_be_bytes())]);
        Ok(self.store.txn(next.when(keys::TERM_BEFORE_LAYOUT_2, unchanged))?.succeeded)
    }

    /// Returns whether the store accepts a heartbeat or a plan from the leader of `term`.
    fn can_write_in(&self, term: u64) -> Result<bool> {
        let is_current = Condition::Value(term.to_be_bytes().to_vec());
        let write = Txn::of(vec![Op::put("written by the old leader", "")]);
        Ok(self.store.txn(write.when(keys::TERM_BEFORE_LAYOUT_2, is_current))?.succeeded)
    }
}

fn campaign(server: &TestServer) -> CampaignResult {
    let me = ServerIdentity { name: "server-1".to_owned(), api: "http://10.0.0.1:8400".to_owned() };
    cluster::lead(&*server.app, LeaderClaim::default(), &me)
}

#[track_caller]
fn assert_waits_for(server: &TestServer, names: &str) {
    let result = campaign(server);
    let suffix = format!("still use the store: {names}");
    assert!(matches!(&result, CampaignResult::Unavailable { message } if message.ends_with(&suffix)), "{result:?}");
    assert_eq!(persist::layout(&*server.app.store).unwrap(), Some(1));
}

fn win(server: &TestServer) -> Result<u64> {
    match campaign(server) {
        CampaignResult::Won { term, .. } => Ok(term),
        other => bail!("{other:?}"),
    }
}

/// Reads the member list as often as it takes to see that a server is gone. Only the `alive` ones renew their rows.
fn watch_members(server: &TestServer, alive: &[&FakeOldServer<'_>]) -> Result<()> {
    for _ in 0..6 {
        alive.iter().try_for_each(|old| old.renew())?;
        server.app.peers.renew_membership(1)?;
    }
    Ok(())
}

#[tokio::test]
async fn server_leads_as_soon_as_the_last_older_one_has_left() -> Result<()> {
    let server = server_on_old_store()?;
    let old = FakeOldServer { name: "old", store: &*server.app.store };
    old.renew()?;
    assert_waits_for(&server, "old");
    watch_members(&server, &[&old])?;
    assert_waits_for(&server, "old");
    assert!(old.campaign()?, "the older server must be able to lead meanwhile");

    old.leave()?;
    assert!(win(&server)? > OLD_TERM + 1, "agents refuse a lower term");
    assert_eq!(persist::layout(old.store)?, Some(keys::CURRENT_LAYOUT));
    Ok(())
}

#[tokio::test]
async fn server_leads_only_once_every_older_one_is_dead() -> Result<()> {
    let server = server_on_old_store()?;
    let first = FakeOldServer { name: "first", store: &*server.app.store };
    let second = FakeOldServer { name: "second", store: first.store };
    watch_members(&server, &[&first, &second])?;
    assert_waits_for(&server, "first, second");
    watch_members(&server, &[&second])?;
    assert_waits_for(&server, "second");

    // It returns between two reads of the member list.
    watch_members(&server, &[])?;
    first.renew()?;
    assert_waits_for(&server, "first");

    watch_members(&server, &[])?;
    win(&server).map(drop)
}

#[tokio::test]
async fn older_leader_that_wakes_after_the_migration_can_neither_write_nor_lead() -> Result<()> {
    let server = server_on_old_store()?;
    let old = FakeOldServer { name: "old", store: &*server.app.store };
    watch_members(&server, &[&old])?;
    assert!(old.can_write_in(OLD_TERM)?);
    watch_members(&server, &[])?;
    let term = win(&server)?;

    old.renew()?;
    assert!(!old.can_write_in(OLD_TERM)?);
    assert!(!old.campaign()?);
    assert_eq!(win(&server)?, term + 1, "it must not hold up later elections");
    Ok(())
}

#[tokio::test]
async fn server_that_cannot_use_the_stored_state_shuts_nobody_out() -> Result<()> {
    let server = server_on_old_store()?;
    let old = FakeOldServer { name: "old", store: &*server.app.store };
    old.store.txn(Txn::of(vec![Op::put(keys::INTENTS, "not readable here")]))?;
    assert!(win(&server).is_err());
    assert!(old.campaign()?);
    Ok(())
}

#[tokio::test]
async fn server_stops_when_a_later_release_migrates_the_store() -> Result<()> {
    let server = TestServer::new()?;
    server.app.store.txn(Txn::of(vec![Op::put(keys::LAYOUT, (keys::CURRENT_LAYOUT + 1).to_be_bytes())]))?;
    assert!(win(&server).is_err());
    let (inputs, mut received) = mpsc::channel(16);
    let watching = tokio::spawn(cluster::watch(Arc::clone(&server.app), inputs));
    let followed: Option<Input> = received.recv().await;
    assert!(followed.is_none(), "{followed:?}");
    let error = watching.await?.expect_err("the server must exit");
    assert!(format!("{error:#}").contains("use the newer build"), "{error:#}");
    Ok(())
}

#[tokio::test]
async fn single_server_migrates_at_its_start_but_only_after_a_backup() -> Result<()> {
    let server = server_on_old_store()?;
    let app = &server.app;
    let prepare = async |folder: &std::path::Path| {
        let mut flags = app.flags.clone();
        flags.store_backups = Some(folder.to_owned());
        let candidate = start::candidate(example()?, &app.metrics.widenings_refused);
        let loaded = persist::load(&*app.store, candidate.ok().context("no candidate")?, "0.0.0")?;
        start::prepare_store(&flags, Arc::clone(&app.store), Arc::clone(&app.global), loaded).await
    };
    let file = server.dir.path().join("file");
    std::fs::write(&file, "")?;
    let refusal = prepare(&file).await.map(drop).expect_err("a file is no directory");
    assert!(refusal.to_string().contains("--store-backups"), "{refusal}");
    assert_eq!(persist::layout(&*app.store)?, Some(1));

    let folder = server.dir.path().join("backups");
    assert!(prepare(&folder).await?.term > OLD_TERM);
    assert!(folder.join("layout-1.backup").is_file());
    assert_eq!(persist::layout(&*app.store)?, Some(keys::CURRENT_LAYOUT));
    Ok(())
}

#[tokio::test]
async fn status_and_check_name_what_runs_another_version() -> Result<()> {
    let server = TestServer::new()?;
    let dns_server = |name: &str, version: &str| PeerDnsServer {
        name: name.to_owned(),
        version: version.to_owned(),
        ..PeerDnsServer::default()
    };
    let dns_servers = vec![dns_server("current", env!("CARGO_PKG_VERSION")), dns_server("forgotten", "0.4.0")];
    server.app.peers.set_dns_servers(dns_servers);
    let status: Status = server.get("/v1/status").await?;
    assert_eq!(status.other_versions, ["DNS server forgotten runs 0.4.0"]);
    let checks: Checks = server.get("/v1/checks").await?;
    let line = checks.checks.iter().find(|line| line.name == "servers and probers are of one version");
    let line = line.context("no such check")?;
    assert!(line.grade == "warning" && line.found.contains("0.4.0 (DNS server forgotten)"), "{line:?}");
    Ok(())
}
