//! Debian's DNS programs. They are only unpacked, each with the dependencies that this machine lacks, so that no
//! service is started or enabled. The harness overlays `/usr` with these files for the processes that need them.

use super::debian;
use crate::shell::{output, tools};
use anyhow::Result;
use std::fs;

#[derive(Debug, Clone, Copy)]
pub(crate) struct DnsPackage {
    name: &'static str,
    why: &'static str,
}

const UNBOUND: DnsPackage = DnsPackage { name: "unbound", why: "the resolver and the private root of `edge-lost`" };
const BIND: DnsPackage = DnsPackage { name: "bind9", why: "a resolver that must follow a failover" };
const KNOT: DnsPackage = DnsPackage { name: "knot-resolver", why: "a resolver that must follow a failover" };
const GDNSD: DnsPackage = DnsPackage { name: "gdnsd", why: "polls health URLs, and is the baseline of `bench dns`" };
const DNSPERF: DnsPackage = DnsPackage { name: "dnsperf", why: "the load generator of `bench dns`" };
const ZONEMASTER: DnsPackage = DnsPackage { name: "zonemaster-cli", why: "a test checks the delegated zone with it" };

pub(crate) const FOR_DEMO: &[DnsPackage] = &[UNBOUND];
pub(crate) const FOR_BENCHMARK: &[DnsPackage] = &[UNBOUND, BIND, KNOT, GDNSD, DNSPERF];
pub(crate) const FOR_SLOW_SUITE: &[DnsPackage] = &[UNBOUND, BIND, KNOT, GDNSD, ZONEMASTER];

/// Unpacks the missing ones among `packages`. They run in network namespaces, so only root needs them. A failure is
/// only printed, because whatever needs the program then says that it is missing.
pub(crate) fn unpack(packages: &[DnsPackage], dry_run: bool) {
    if !debian::is_root() || !debian::has_apt() {
        return;
    }
    for DnsPackage { name, why } in packages {
        if tools().join("dns").join(name).join("installed.txt").exists() {
            continue;
        }
        eprintln!("missing: {name} (Debian, unpacked only): {why}");
        if !dry_run && let Err(error) = unpack_with_dependencies(name) {
            eprintln!("setup: {name} could not be unpacked: {error:#}");
        }
    }
}

fn unpack_with_dependencies(name: &str) -> Result<()> {
    let simulate = format!("apt-get --simulate --no-install-recommends --reinstall install {name}");
    let plan = output("sh", &["-c", &format!("{simulate} || (apt-get update -qq && {simulate})")])?;
    let packages = packages_to_install(&plan);
    let dir = tools().join("dns").join(name);
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    debian::unpack(&packages, &dir)?.iter().try_for_each(fs::remove_file)?;
    Ok(fs::write(dir.join("installed.txt"), packages.join("\n"))?)
}

/// The packages that a simulated `apt-get install` would install or upgrade.
fn packages_to_install(plan: &str) -> Vec<&str> {
    plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_install_lists_new_and_upgraded_packages() {
        let plan = "The following NEW packages will be installed:\n  unbound\n\
                    Inst libssl3 [3.0.1] (3.0.2 Debian:12.15/oldstable [amd64])\n\
                    Inst unbound (1.17.1-2 Debian:12.15/oldstable [amd64])\n\
                    Conf unbound (1.17.1-2 Debian:12.15/oldstable [amd64])\n";
        assert_eq!(packages_to_install(plan), ["libssl3", "unbound"]);
    }
}
