//! The records of a PostgreSQL database, a MySQL group and an external database, and the state directory of an agent.

use super::backup::Backup;
use super::server::Server;
use super::{Release, V0_2, V0_3, V0_4, Workspace, enter_own_network, free_address};
use anyhow::{Context, Result, ensure};
use prost::Message;
use tidegate_api::Databases;
use tidegate_domain::{DataLoss, DatabaseRecord, Epoch, FailoverPhase, FenceProof, MemberId, MemberSet, Wall};
use tidegate_e2e::testbed::{TIMEOUT, admin_page};
use tidegate_e2e::until;
use tidegate_global::GlobalStore;
use tidegate_proto::v1::{PeerRoute, WriterHistory};
use tidegate_store::record::{database_key, decode_database, decode_notes_into, notes_prefix};

const FIRST: MemberId = MemberId(0);
const SECOND: MemberId = MemberId(1);

fn stored_record(store: &Backup) -> Result<DatabaseRecord> {
    let row = store.get(&database_key("payroll"))?.context("no record")?;
    Ok(decode_database(&row.value)?)
}

/// A record of 0.2.0, whose databases have three members.
fn record(backup: &str) -> Result<DatabaseRecord> {
    let record = stored_record(&Backup::read(V0_2, backup)?)?;
    assert_eq!(record.membership.members, (0..3).map(MemberId).collect::<MemberSet>());
    Ok(record)
}

/// Checks that the second member has replaced the first as primary in `epoch`, without loss.
fn assert_failed_over(record: &DatabaseRecord, epoch: Epoch, proof: FenceProof) -> Result<()> {
    assert_eq!(record.phase, FailoverPhase::Steady);
    assert_eq!((record.stamp.epoch, record.primary), (epoch, Some(SECOND)));
    let promotion = record.last_promotion.as_ref().context("no promotion")?;
    assert_eq!((promotion.from, promotion.to, promotion.epoch), (Some(FIRST), SECOND, epoch));
    assert_eq!((promotion.planned, promotion.proof, promotion.loss), (false, proof, DataLoss::Nothing));
    Ok(())
}

#[test]
fn postgresql_record_keeps_a_failover_in_progress() -> Result<()> {
    let record = record("databases/postgresql-fencing.backup")?;
    assert_eq!(record.phase, FailoverPhase::Fencing);
    assert_eq!((record.stamp.epoch, record.primary), (Epoch(2), Some(FIRST)));
    assert_eq!((record.sync.quorum, record.sync.standbys), (1, MemberSet::from_iter([SECOND, MemberId(2)])));
    assert_eq!(record.sample.context("no sample of the old primary")?.position.timeline, 1);
    Ok(())
}

#[test]
fn postgresql_record_keeps_its_primary_and_last_promotion() -> Result<()> {
    assert_failed_over(&record("databases/postgresql.backup")?, Epoch(2), FenceProof::LeaseWaitedOut)
}

#[test]
fn mysql_record_keeps_its_primary_and_last_promotion() -> Result<()> {
    assert_failed_over(&record("databases/mysql.backup")?, Epoch(3), FenceProof::GroupMajority)
}

#[test]
fn postgresql_record_keeps_a_promotion_that_may_have_lost_rows() -> Result<()> {
    let record = stored_record(&Backup::read(V0_4, "databases/postgresql.backup")?)?;
    assert_eq!((&record.phase, record.stamp.epoch, record.primary), (&FailoverPhase::Steady, Epoch(2), Some(SECOND)));
    let promotion = record.last_promotion.context("no promotion")?;
    assert_eq!((promotion.from, promotion.proof), (Some(FIRST), FenceProof::LeaseWaitedOut));
    assert_ne!(promotion.loss, DataLoss::Nothing);
    Ok(())
}

#[test]
fn blocked_postgresql_record_keeps_when_its_primary_was_last_alive() -> Result<()> {
    let store = Backup::read(V0_4, "databases/postgresql-blocked.backup")?;
    let mut record = stored_record(&store)?;
    for notes in store.values(&notes_prefix("payroll")) {
        decode_notes_into(&mut record, notes)?;
    }
    assert!(matches!(record.phase, FailoverPhase::Blocked { .. }), "{record:?}");
    assert_eq!(record.notes.alive, Some(Wall(1_799_465_232_613)));
    Ok(())
}

#[test]
fn mysql_record_keeps_a_switchover() -> Result<()> {
    let record = stored_record(&Backup::read(V0_4, "databases/mysql.backup")?)?;
    assert_eq!((&record.phase, record.stamp.epoch, record.primary), (&FailoverPhase::Steady, Epoch(3), Some(SECOND)));
    let promotion = record.last_promotion.context("no promotion")?;
    assert_eq!((promotion.planned, promotion.proof), (true, FenceProof::GroupMajority));
    Ok(())
}

/// Both engines keep their epoch in the same file. A MySQL agent shows it without a database server or a store.
#[tokio::test]
async fn agent_remembers_the_newest_epoch() -> Result<()> {
    check_agent(V0_2).await?;
    check_agent(V0_4).await
}

async fn check_agent(release: Release) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("databases/seen", "state/seen")?;
    let mut database = "apiVersion: tidegate/v1\nkind: Database\nname: payroll\n".to_owned();
    database += "spec:\n  engine: mysql\n  class: payroll/eu\n  members:\n";
    for (number, provider) in ["aws", "azure", "gcp"].into_iter().enumerate() {
        let addresses = format!("agent: 'http://{}', writer: '{}'", free_address()?, free_address()?);
        database += &format!("    - {{ name: my-{provider}, number: {number}, region: {provider}/a, {addresses} }}\n");
    }
    workspace.write("database.yaml", database)?;
    let metrics = free_address()?;
    let args = format!(
        "run --config ./database.yaml --member my-azure --state-dir ./state --mysql-socket ./mysql.sock \
         --listen {} --metrics {metrics}",
        free_address()?
    );
    let agent = workspace.start("replica-agent", &args)?;
    let page = until("the agent starts", TIMEOUT, || admin_page(metrics, "/metrics"));
    let page = page.await.with_context(|| agent.printed())?;
    assert!(page.lines().any(|line| line == "tidegate_database_epoch 3"), "{page}");
    Ok(())
}

#[test]
fn external_route_keeps_its_deposed_writer_and_its_history() -> Result<()> {
    let history = WriterHistory { established: Some(1), ..WriterHistory::default() };
    for (release, history) in [(V0_3, None), (V0_4, Some(history))] {
        let store = Backup::read(release, "server/store.backup")?;
        let row = store.get("databases/routes/orders")?.context("no route")?;
        let route = PeerRoute::decode(row.value.as_slice())?;
        assert_eq!(route.encode_to_vec(), row.value, "a field is lost");
        assert_eq!((route.epoch, route.primary), (1, Some(1)));
        assert_eq!((route.deposed, route.standbys), (0b01, 0));
        assert_eq!(route.history, history);
    }
    Ok(())
}

/// No member answers a poll, so the writer can only come from the store.
#[tokio::test]
async fn external_route_still_leads_to_the_promoted_member() -> Result<()> {
    enter_own_network()?;
    check_external_route(V0_3).await?;
    check_external_route(V0_4).await
}

async fn check_external_route(release: Release) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("server/databases", "databases")?;
    let server = Server::on_embedded_store(workspace, "--databases ./databases").await?;
    until("the server has the saved route", TIMEOUT, || async {
        let Databases { databases, .. } = server.json("/v1/databases").await?;
        let orders = databases.first().context("no database is listed")?;
        ensure!((orders.epoch, orders.primary.as_deref()) == (1, Some("c")), "{orders:?}");
        Ok(())
    })
    .await
}
