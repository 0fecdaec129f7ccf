//! A database leaves a forbidden country or a drained provider, as its members' own tables show.

use crate::databases::fault_test::{FaultTest, SECOND};
use anyhow::{Context, Result, ensure};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_api::evacuations::{EvacuationItem, Evacuations, ItemState};
use tidegate_e2e::until;
use tidegate_harness::databases::{ALL_PROCESSES, EUROPE, Member, Region, TIMEOUT, TestDatabaseSpec, now_ns};
use tidegate_process::timestamp::format_millis;

const NETHERLANDS: Region = EUROPE[1];
const GERMANY: [Region; 2] = [EUROPE[0], EUROPE[2]];

fn members_in(regions: &[Region]) -> TestDatabaseSpec {
    TestDatabaseSpec { regions: regions.to_vec(), ..TestDatabaseSpec::default() }
}

async fn permit(test: &FaultTest, countries: &str, flags: &[&str]) -> Result<String> {
    let fleet = test.db.testbed.folder().join("fleet");
    let file = fleet.join("service.yaml");
    let text = std::fs::read_to_string(&file)?;
    let line = text.lines().find(|line| line.contains("permitted:")).context("no class")?;
    std::fs::write(&file, text.replace(line, &format!("      permitted: [{countries}]")))?;
    let apply = ["config", "apply", &fleet.to_string_lossy(), "--at-once", "--yes", "--reason", "a contract"];
    test.db.tidegate(&[&apply, flags].concat()).await
}

async fn await_evacuations(test: &FaultTest) -> Result<Vec<EvacuationItem>> {
    let printed = test.db.tidegate(&["evacuation", "show", "--wait", "--timeout", "50s", "-o", "json"]).await?;
    let found: Evacuations = serde_json::from_str(&printed)?;
    Ok(found.evacuations.into_iter().flat_map(|evacuation| evacuation.items).collect())
}

fn state_of(items: &[EvacuationItem], member: &str) -> Option<ItemState> {
    items.iter().find(|item| item.id == format!("member:payroll/{member}")).map(|item| item.state)
}

/// Checks that writes go on, and that none of those sent from now on reaches the member.
async fn gets_no_new_row(test: &FaultTest, member: &Member) -> Result<()> {
    let from = now_ns();
    test.load.run_for(2 * SECOND).await?;
    let ids = Vec::from_iter(test.load.acks().iter().filter(|ack| ack.sent_ns > from).map(|ack| ack.id));
    let query = "select count(*) from written where id = any($1)";
    let count = || async { Ok(member.superuser().await?.query_one(query, &[&ids]).await?.get::<_, i64>(0)) };
    let arrived = until("the member answers", TIMEOUT, count).await?;
    ensure!(arrived == 0, "{arrived} of {} new rows reached {}", ids.len(), member.name);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_primary_is_switched_over_and_its_copy_stays_until_it_is_attested() -> Result<()> {
    FaultTest::run(members_in(&[NETHERLANDS, GERMANY[0], GERMANY[1]]), async |test| {
        permit(test, "DE", &["--accept-gap"]).await?;
        let items = await_evacuations(test).await?;
        ensure!(state_of(&items, "pg-a") == Some(ItemState::Staying), "{items:?}");
        gets_no_new_row(test, &test.db.members[0]).await?;

        test.db.servers[0].kill().await;
        test.db.servers[0].start()?;
        test.db.members[0].stop().await;
        test.db.members[0].start()?;
        await_evacuations(test).await?;
        gets_no_new_row(test, &test.db.members[0]).await?;

        let attest = ["evacuation", "attest", "residency", "member:payroll/pg-a", "--reason", "wiped"];
        until("the running copy cannot be attested", TIMEOUT, || async {
            let shown = test.db.tidegate(&["evacuation", "show"]).await?;
            ensure!(shown.contains("stop it and delete its data"), shown);
            Ok(())
        })
        .await?;
        ensure!(test.db.tidegate(&attest).await.is_err(), "a running copy was attested");
        test.db.members[0].stop().await;
        until("the stopped copy is attested", TIMEOUT, || test.db.tidegate(&attest)).await?;
        let attested = format_millis(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?);
        ensure!(state_of(&await_evacuations(test).await?, "pg-a") == Some(ItemState::Gone));
        let report = test.db.tidegate(&["report", "residency", "--from", &attested, "--to", "now"]).await;
        // This fleet has no proxy, so the report is incomplete.
        let report = report.unwrap_or_else(|failed| failed.to_string());
        ensure!(report.contains("ATTESTATIONS") && report.contains("wiped") && !report.contains("NL(!)"), report);

        permit(test, "DE, NL", &["--accept-gap"]).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_standby_that_keeps_running_gets_no_more_rows() -> Result<()> {
    FaultTest::run(members_in(&[GERMANY[0], GERMANY[1], NETHERLANDS]), async |test| {
        let mut removed = test.db.members.pop().context("no member")?;
        // Its agent would notice the removal. PostgreSQL alone goes on replicating.
        removed.signal(&[tidegate_harness::databases::MemberProcess::Agent], nix::sys::signal::Signal::SIGSTOP);
        test.db.write_file()?;
        permit(test, "DE", &["--accept-gap"]).await?;
        let items = await_evacuations(test).await?;
        ensure!(state_of(&items, "pg-c") == Some(ItemState::Staying), "{items:?}");
        gets_no_new_row(test, &removed).await?;
        removed.kill(ALL_PROCESSES).await;
        test.undisturbed(SECOND / 10).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_primary_without_a_successor_closes_its_gate_and_pages() -> Result<()> {
    FaultTest::run(members_in(&[NETHERLANDS, GERMANY[0], GERMANY[1]]), async |test| {
        for standby in &mut test.db.members[1..] {
            standby.stop().await;
        }
        permit(test, "DE", &["--accept-gap"]).await?;
        until("the gate closes", TIMEOUT, || async {
            ensure!(test.db.writer().await.is_err(), "it is open");
            Ok(())
        })
        .await?;
        let waited = test.db.tidegate(&["evacuation", "show", "--wait", "--timeout", "1s"]).await;
        ensure!(waited.is_err(), "{waited:?}");
        until("an alarm names the primary", TIMEOUT, || async {
            let alarms = test.db.status_at(0).await?.alarms;
            ensure!(alarms.iter().any(|alarm| alarm.contains("pg-a") && alarm.contains("forbid")), "{alarms:?}");
            Ok(())
        })
        .await?;

        test.db.members.iter_mut().try_for_each(Member::start)?;
        await_evacuations(test).await?;
        gets_no_new_row(test, &test.db.members[0]).await?;
        permit(test, "DE, NL", &["--accept-gap"]).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrowing_that_would_stop_writes_says_so_and_changes_nothing() -> Result<()> {
    FaultTest::run(members_in(&[GERMANY[0], NETHERLANDS]), async |test| {
        let refusal = permit(test, "DE", &[]).await.err().context("it was applied")?.to_string();
        for text in ["writes to database payroll would wait", "--accept-gap", "member:payroll/pg-b"] {
            ensure!(refusal.contains(text), "no `{text}` in {refusal}");
        }
        test.undisturbed(SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_of_a_provider_is_done_only_after_its_primary_has_left() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let drain = ["drain", "aws", "--wait", "--timeout", "50s", "--reason", "maintenance"];
        let kept = test.db.tidegate(&[&drain[..], &["--keep-databases"]].concat()).await?;
        ensure!(kept.contains("is the primary, and keeps taking writes"), kept);
        test.undisturbed(SECOND).await?;
        test.db.tidegate(&["restore", "aws", "--reason", "postponed"]).await?;

        test.db.tidegate(&drain).await?;
        let done = now_ns();
        test.load.run_for(SECOND).await?;
        let late = test.load.acks().iter().filter(|ack| ack.member == 0 && ack.acked_ns > done).count();
        ensure!(late == 0, "pg-a acknowledged {late} writes after the drain was done");
        Ok(())
    })
    .await
}
