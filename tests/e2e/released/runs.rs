//! The records of two CronJobs whose runs lost their cloud. Only `reports` is safe to run twice.

use super::V0_4;
use super::backup::Backup;
use anyhow::{Context, Result};
use tidegate_global::GlobalStore;
use tidegate_runs::{Attestation, Cause, Hold, Record, Run, RunState};

fn only_run(store: &Backup, cron_job: &str) -> Result<Run> {
    let row = store.get(&format!("runs/payroll/{cron_job}"))?.context("no record")?;
    let record = Record::decode(&row.value)?;
    assert_eq!(record.encode(), row.value, "a field is lost");
    let [run] = &record.runs[..] else { panic!("{record:?}") };
    Ok(run.clone())
}

#[test]
fn record_keeps_a_held_run_and_its_grant() -> Result<()> {
    let run = only_run(&Backup::read(V0_4, "runs/held.backup")?, "payments")?;
    assert_eq!(run.state, RunState::Held(Hold::ClusterDown));
    let holder = run.holder().context("no grant is in force")?;
    assert_eq!((holder.choice.cluster.as_str(), &holder.cause), ("aws-de-1", &Cause::First));
    Ok(())
}

#[test]
fn record_keeps_an_attestation_and_the_grant_that_it_revoked() -> Result<()> {
    let run = only_run(&Backup::read(V0_4, "runs/attested.backup")?, "payments")?;
    assert_eq!((run.name.as_str(), run.state), ("payments-1799464831", RunState::Running));
    let [first, second] = &run.grants[..] else { panic!("{run:?}") };
    assert!(first.revoked && !second.revoked, "{run:?}");
    let attestation =
        Attestation { by: "demo".to_owned(), reason: "its nodes are off".to_owned(), at_ms: 1_799_464_834_783 };
    assert_eq!((second.choice.cluster.as_str(), &second.cause), ("gcp-nl-1", &Cause::Attested(attestation)));
    Ok(())
}

#[test]
fn record_remembers_that_a_run_has_used_its_rerun() -> Result<()> {
    let run = only_run(&Backup::read(V0_4, "runs/attested.backup")?, "reports")?;
    assert_eq!(run.state, RunState::Succeeded);
    assert!(!run.may_rerun());
    Ok(())
}

#[test]
fn journal_with_grants_verifies() -> Result<()> {
    assert_eq!(Backup::read(V0_4, "runs/attested.backup")?.replay_journal(47)?.len(), 2);
    Ok(())
}
