//! A cloud dies, or the store forgets a grant, during a run.

use super::{AWS, GCP, await_single_run, check_pods, play};
use anyhow::{Result, ensure};
use tidegate_api::runs::RunState;
use tidegate_harness::batch::{BatchPlan, BatchTestbed, EEMSHAVEN, FRANKFURT, LEAP_DAY, Setup, Store, TIMEOUT};
use tidegate_harness::until;

/// The other copy appears only after the start, because a busy machine could otherwise make it the winner.
async fn start_in_aws(testbed: &BatchTestbed, batch: &str) -> Result<String> {
    let run = testbed.next_run(batch).await?;
    testbed.create_copy(&run, AWS).await?;
    testbed.await_start_in(&run.job, AWS).await?;
    testbed.create_copy(&run, GCP).await?;
    testbed.await_run(&run.job, |line| line.state == RunState::Running).await?;
    Ok(run.job)
}

async fn await_page(testbed: &BatchTestbed, job: &str, alert: &str) -> Result<()> {
    until(&format!("{alert} pages for {job}"), TIMEOUT, || async {
        let pages = testbed.pages(job);
        ensure!(pages.iter().any(|page| page == alert), "its pages are {pages:?}");
        Ok(())
    })
    .await
}

async fn attest(testbed: &BatchTestbed, job: &str, cluster: &str) -> Result<String> {
    testbed.cli(&["rerun", "payments", job, "--stopped-in", cluster, "--reason", "its nodes are off"]).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_cloud_moves_a_safe_run_by_itself_and_another_on_attestation() -> Result<()> {
    let batches = vec![BatchPlan::new("reports", LEAP_DAY).safe_to_run_twice(), BatchPlan::new("payments", LEAP_DAY)];
    play(&Setup { batches, ..Setup::default() }, async |testbed| {
        let reports = start_in_aws(testbed, "reports").await?;
        let payments = start_in_aws(testbed, "payments").await?;
        check_pods(testbed, &reports, &[AWS])?;

        testbed.lose_cloud(AWS).await?;
        testbed.await_start_in(&reports, GCP).await?;
        await_page(testbed, &payments, "TidegateRunStranded").await?;
        let mistaken = attest(testbed, &payments, EEMSHAVEN.name).await;
        ensure!(mistaken.is_err(), "an attestation for the wrong cluster was accepted: {mistaken:?}");
        check_pods(testbed, &payments, &[AWS])?;

        attest(testbed, &payments, FRANKFURT.name).await?;
        testbed.await_start_in(&payments, GCP).await?;

        // One run ends before the cloud returns, and the other afterwards.
        testbed.finish(&reports, GCP).await?;
        testbed.recover_cloud(AWS).await?;
        testbed.await_suspended(&reports, AWS).await?;
        testbed.await_suspended(&payments, AWS).await?;
        testbed.finish(&payments, GCP).await
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_outlive_the_cloud_of_the_leader_with_etcd() -> Result<()> {
    grants_outlive_a_cloud(Store::Etcd).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_outlive_the_cloud_of_a_cell() -> Result<()> {
    grants_outlive_a_cloud(Store::Cells).await
}

/// The cloud takes a server and a member of etcd with it.
async fn grants_outlive_a_cloud(store: Store) -> Result<()> {
    let batches = vec![BatchPlan::new("reports", LEAP_DAY).safe_to_run_twice(), BatchPlan::new("payments", LEAP_DAY)];
    play(&Setup { store, batches, ..Setup::default() }, async |testbed| {
        let reports = start_in_aws(testbed, "reports").await?;
        let payments = start_in_aws(testbed, "payments").await?;

        testbed.lose_cloud(AWS).await?;
        testbed.await_start_in(&reports, GCP).await?;
        testbed.await_run(&payments, |line| line.state == RunState::Stalled).await?;

        // The dead cloud holds no new run, whose start also shows that the old one had time to start again.
        let next = testbed.next_run("payments").await?;
        testbed.create_copy(&next, GCP).await?;
        testbed.await_start_in(&next.job, GCP).await?;
        check_pods(testbed, &payments, &[AWS])
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_that_a_restored_store_forgot_pages_and_does_not_start_again() -> Result<()> {
    let batches = vec![BatchPlan::new("payments", LEAP_DAY), BatchPlan::new("later", LEAP_DAY).finishing()];
    play(&Setup { batches, ..Setup::default() }, async |testbed| {
        // The backup must have a mark that would let the run start.
        testbed.next_run("payments").await?;
        let backup = testbed.back_up_store().await?;
        let job = start_in_aws(testbed, "payments").await?;

        // The restored server sees only the suspended copy.
        testbed.kill_agent(AWS).await;
        testbed.restore_store(&backup).await?;
        await_page(testbed, &job, "TidegateRunSkipped").await?;
        testbed.await_suspended(&job, GCP).await?;

        testbed.restart_agent(AWS)?;
        let later = testbed.trigger("later").await?;
        await_single_run(testbed, &later).await?;
        testbed.finish(&job, AWS).await?;
        check_pods(testbed, &job, &[AWS])
    })
    .await
}
