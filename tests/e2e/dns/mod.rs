//! DNS moves clients between edges. Every query stays in the network namespaces of its test.

mod authoritative;
#[cfg(feature = "slow")]
mod delegation;
#[cfg(feature = "slow")]
mod entry;
#[cfg(feature = "slow")]
mod resolvers;

use anyhow::{Result, ensure};
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::{skip, skip_unsupported};
use tidegate_harness::dns::{DnsProgram, Recording};
use tidegate_harness::dns_deployment::{DnsDeployment, DnsOptions};

/// A deployment with these resolvers. Its TTL is short, so that tests do not wait long for caches.
fn options(resolvers: &[DnsProgram]) -> DnsOptions {
    DnsOptions { resolvers: resolvers.to_vec(), ttl: Duration::from_secs(2), ..DnsOptions::default() }
}

/// Runs `test` on a deployment of its own, and prints the logs if it fails. `tools` are the programs that it needs
/// besides the resolvers.
async fn run(
    options: DnsOptions,
    tools: &[DnsProgram],
    test: impl AsyncFnOnce(&mut DnsDeployment) -> Result<()>,
) -> Result<()> {
    if let Some(reason) = DnsDeployment::unsupported()? {
        return skip_unsupported(&reason);
    }
    if let Some(reason) = DnsProgram::missing(&[&options.resolvers[..], tools].concat()) {
        return skip(&reason);
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    let mut dns = DnsDeployment::start(options, dir.path()).await?;
    let result = test(&mut dns).await;
    if result.is_err() {
        eprintln!("{}", dns.diagnostics().await);
    }
    result
}

fn check_answers(recording: &Recording) -> Result<()> {
    ensure!(recording.restricted_answers() > 0, "no answer for an EU name was recorded");
    let forbidden = recording.forbidden_answers();
    ensure!(forbidden.is_empty(), "EU names led to a forbidden country: {forbidden:?}");
    let empty = recording.empty_answers();
    ensure!(empty.is_empty(), "a surviving authoritative server gave empty answers: {empty:?}");
    Ok(())
}
