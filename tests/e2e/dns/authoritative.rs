//! The answers of `dns-server` itself, with and without an `xds-server`.

use super::{check_answers, options, run};
use crate::metrics::{is_about_dns, metrics_in_rules};
use anyhow::{Result, ensure};
use tidegate_harness::dns_deployment::PRIMARY;

/// The EU names list the edge in the US before the one in the Netherlands.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_leave_a_dead_cloud_and_skip_the_forbidden_edge() -> Result<()> {
    run(options(&[]), &[], async |dns| {
        let traffic = dns.start_traffic().await?;
        dns.black_hole(&traffic)?;
        traffic.await_answers_change().await?;
        check_answers(&traffic.stop().await)?;

        let pages = dns.metrics().await?;
        for name in metrics_in_rules()?.iter().filter(|name| is_about_dns(name)) {
            let is_exported = pages.lines().any(|line| line.split(['{', ' ']).next() == Some(name.as_str()));
            ensure!(is_exported, "an alert rule uses {name}, which nothing exports:\n{pages}");
        }
        Ok(())
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_without_a_server_answers_from_the_saved_table_and_still_fails_over() -> Result<()> {
    run(options(&[]), &[], async |dns| {
        dns.await_tables_acknowledged().await?;
        dns.kill_server().await;
        dns.restart_name_servers().await?;
        dns.await_answers(PRIMARY).await?;

        let traffic = dns.start_traffic().await?;
        dns.black_hole(&traffic)?;
        traffic.await_answers_change().await?;
        check_answers(&traffic.stop().await)
    })
    .await
}
