//! Clients behind real caching resolvers follow outages, drains and denies.

use super::{check_answers, options, run};
use crate::grafana::{DNS_DASHBOARD, Prometheus};
use anyhow::{Result, ensure};
use std::net::Ipv4Addr;
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{scenarios, skip, skip_unsupported, until};
use tidegate_harness::dns::{DnsProgram, host_of};
use tidegate_harness::dns_deployment::{Authority, DnsDeployment, DnsOptions, EU_CLASS, PRIMARY, RESERVE};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unbound_bind_and_knot_follow_a_failover() -> Result<()> {
    run(options(&DnsProgram::RESOLVERS), &[], async |dns| {
        let traffic = dns.start_traffic().await?;
        dns.black_hole(&traffic)?;
        traffic.await_recovery().await?;
        traffic.await_clients_at(RESERVE).await?;
        check_answers(&traffic.stop().await)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polling_provider_follows_the_health_url_through_a_drain_and_a_death() -> Result<()> {
    let options = DnsOptions { authority: Authority::PollingProvider, ..options(&[DnsProgram::Unbound]) };
    run(options, &[DnsProgram::Gdnsd], async |dns| {
        let traffic = dns.start_traffic().await?;
        let group = format!("group:{}", PRIMARY.name);
        dns.operate(&["drain", &group]).await?;
        // The answer has both addresses only if Envoy and edge-proxy both answer the health URL.
        dns.await_answers(RESERVE).await?;
        traffic.await_clients_at(RESERVE).await?;

        dns.operate(&["restore", &group]).await?;
        dns.await_answers(PRIMARY).await?;
        traffic.await_clients_at(PRIMARY).await?;

        dns.black_hole(&traffic)?;
        traffic.await_recovery().await?;
        traffic.await_clients_at(RESERVE).await?;
        check_answers(&traffic.stop().await)
    })
    .await
}

/// Waits until unbound resolves the host of [`EU_CLASS`] to `expected`, which is sorted.
async fn await_resolved(dns: &DnsDeployment, expected: &[Ipv4Addr]) -> Result<()> {
    until(&format!("the host leads to {expected:?}"), TIMEOUT, || async {
        let mut addresses = dns.resolve(DnsProgram::Unbound, &host_of(EU_CLASS)).await?.addresses;
        addresses.sort();
        ensure!(addresses == expected, "it leads to {addresses:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deny_removes_a_country_from_the_answers_even_if_none_is_left() -> Result<()> {
    let options = DnsOptions { as_cell: true, ttl: Duration::from_secs(4), ..options(&[DnsProgram::Unbound]) };
    run(options, &[], async |dns| {
        let class = format!("payroll/{EU_CLASS}");
        await_resolved(dns, &dns.addresses(PRIMARY)).await?;
        dns.operate(&["deny", "DE", "--class", &class, "--wait"]).await?;
        // A deny counts as enforced only a TTL after the DNS servers have it, so the cached answer has run out. unbound
        // counts in whole seconds, and may still give it out with a TTL of zero.
        let answer = dns.resolve(DnsProgram::Unbound, &host_of(EU_CLASS)).await?;
        let is_denied = answer.addresses.iter().any(|address| dns.addresses(PRIMARY).contains(address));
        ensure!(!is_denied || answer.ttl.is_zero(), "the deny is enforced, but the resolver answers {answer:?}");
        await_resolved(dns, &dns.addresses(RESERVE)).await?;

        // The edge in the US is healthy and listed, but residency fails closed.
        dns.operate(&["deny", "NL", "--class", &class]).await?;
        await_resolved(dns, &[]).await?;
        let other = dns.resolve(DnsProgram::Unbound, &host_of("eu-1")).await?;
        ensure!(!other.addresses.is_empty(), "the denies of one class emptied the name of another");
        Ok(())
    })
    .await
}

/// The scenario also provides the data for the DNS dashboard's queries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scenario_edge_lost_serves_every_client_again() -> Result<()> {
    if let Some(reason) = DnsDeployment::unsupported()? {
        return skip_unsupported(&reason);
    }
    if let Some(reason) = DnsProgram::missing(&[DnsProgram::Unbound]) {
        return skip(&reason);
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let targets = dir.path().join("runs/edge-lost/targets.json");
    let prometheus = Prometheus::start(&targets)?;
    let args = ["--scenario", "edge-lost", "--untimed"];
    let Some(summary) = scenarios::demo(&args, dir.path(), Duration::from_secs(240)).await? else { return Ok(()) };
    ensure!(summary == scenarios::verify(dir.path()).await?, "the raw files give a different summary");
    let row = &summary["stories"][0];
    ensure!(row["name"] == "edge-lost" && row["skipped"].is_null(), "{row:#}");
    ensure!(row["failed_get"].as_u64() > Some(0), "no client noticed the outage, so it proves nothing: {row:#}");
    ensure!(row["dns"]["clients_recovered_ms"].is_i64() && row["dns"]["forbidden_answers"] == 0, "{row:#}");
    match prometheus {
        Some(prometheus) => prometheus.check_dashboards(|uid| uid == DNS_DASHBOARD).await,
        None => Ok(()),
    }
}
