//! Runs of CronJobs on two real control planes, judged by the pods that their API servers showed.

#[cfg(feature = "slow")]
mod admission;
#[cfg(feature = "slow")]
mod bad_input;
mod faults;
#[cfg(feature = "slow")]
mod grants;

use anyhow::{Result, bail, ensure};
use tidegate_e2e::{NO_KUBERNETES, skip};
use tidegate_harness::batch::{BatchTestbed, Setup};
use tidegate_harness::timeline::Timeline;

/// The indexes of the clusters. The first is cheaper.
const AWS: usize = 0;
const GCP: usize = 1;

async fn play(setup: &Setup, case: impl AsyncFnOnce(&mut BatchTestbed) -> Result<()>) -> Result<()> {
    if !tidegate_harness::kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let dir = tempfile::tempdir()?;
    let mut testbed = Box::pin(BatchTestbed::start(setup, dir.path(), &Timeline::new(true))).await?;
    if let Err(error) = Box::pin(case(&mut testbed)).await {
        bail!("{error:#}\n{}", testbed.diagnostics().await);
    }
    testbed.close().await;
    Ok(())
}

/// Checks that exactly these clusters have ever had a pod of `job`.
fn check_pods(testbed: &BatchTestbed, job: &str, expected: &[usize]) -> Result<()> {
    let seen = testbed.pods.clusters_of(job);
    ensure!(seen == expected, "{job} had pods in the clusters {seen:?}, instead of {expected:?}");
    Ok(())
}

/// Waits until a run whose pods finish by themselves has ended in one cluster, and can no longer start in the other.
async fn await_single_run(testbed: &BatchTestbed, job: &str) -> Result<()> {
    let winner = testbed.await_start(job).await?;
    testbed.await_complete(job, winner).await?;
    testbed.await_deleted(job, if winner == AWS { GCP } else { AWS }).await?;
    check_pods(testbed, job, &[winner])
}
