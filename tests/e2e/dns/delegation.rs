//! The delegated zone as Zonemaster and `tidegate check` see it, from the root down.

use super::{options, run};
use anyhow::{Result, ensure};
use tidegate_harness::dns::{DnsProgram, host_of, name_of};
use tidegate_harness::dns_deployment::{DnsDeployment, EU_CLASS, FORBIDDEN, Finished};

/// Zonemaster objects to the test network's addresses, which RFC 2544 reserves.
const RESERVED_ADDRESS: &str = "NAMESERVER_IP_PRIVATE_NETWORK";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zonemaster_finds_no_error_in_the_zone() -> Result<()> {
    run(options(&[DnsProgram::Unbound]), &[DnsProgram::Zonemaster], async |dns| {
        let Finished { is_success, printed } = dns.zonemaster().await?;
        // The last of these tags comes from its last test case.
        let has_run = ["ARE_AUTHORITATIVE", "EDNS0_SUPPORT", "ONE_SOA "].iter().all(|tag| printed.contains(tag));
        ensure!(is_success && has_run, "Zonemaster did not test the whole zone:\n{printed}");
        let is_error = |line: &&str| matches!(line.split_whitespace().nth(1), Some("ERROR" | "CRITICAL"));
        let errors: Vec<&str> =
            printed.lines().filter(is_error).filter(|line| !line.contains(RESERVED_ADDRESS)).collect();
        ensure!(errors.is_empty(), "{errors:#?}\n{printed}");
        Ok(())
    })
    .await
}

async fn check(dns: &DnsDeployment, flags: &[&str]) -> Result<Finished> {
    let resolver = format!("--resolver={}", dns.resolver_address(DnsProgram::Unbound)?);
    dns.tidegate(&[&["check", resolver.as_str()], flags].concat()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_fails_on_a_forbidden_record_and_on_a_wrong_delegation() -> Result<()> {
    run(options(&[DnsProgram::Unbound]), &[], async |dns| {
        let correct = check(dns, &["--wait=60s"]).await?;
        ensure!(correct.is_success, "{}", correct.printed);
        let zone = dns.parent_zone()?;

        let forbidden = format!("A {}", dns.addresses(FORBIDDEN)[0]);
        dns.set_parent_zone(&zone.replace(&format!("CNAME {}.", name_of(EU_CLASS)), &forbidden)).await?;
        let Finished { is_success, printed } = check(dns, &[]).await?;
        let cause = format!("leads to {} in US, which is forbidden", FORBIDDEN.name);
        ensure!(!is_success && printed.contains(&host_of(EU_CLASS)) && printed.contains(&cause), "{printed}");

        // The parent lists a server that the configuration does not, and omits one that it does.
        dns.set_parent_zone(&zone.replace("dns-gcp.", "dns-old.")).await?;
        let Finished { is_success, printed } = check(dns, &[]).await?;
        ensure!(
            !is_success && printed.contains("its parent delegates it to") && printed.contains("dns-old"),
            "{printed}"
        );
        Ok(())
    })
    .await
}
