//! Breaks the way in while every process stays alive.

use super::certificates::Authority;
use super::configuration::{CERTIFICATE_FILE, LABEL, USERS_PORT, edge_address, edge_site, name_servers};
use super::fleet::EntryFleet;
use super::processes::ipv4;
use crate::dns::hierarchy::{self, ns_records};
use crate::dns::{ZONE, host_of, name_of};
use crate::everyday::episode::{Cloud, Proxy};
use crate::network::HOST;
use anyhow::Result;
use std::time::{Duration, SystemTime};

/// Proxies refuse to load a certificate that has expired, so it expires this long after it is installed.
const LAST_SECONDS: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edge {
    InUse,
    Reserve,
}

impl Edge {
    pub(super) fn cloud(self) -> Cloud {
        Cloud::PERMITTED[self as usize]
    }
}

/// A fault of an edge, or of the DNS server beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryFault {
    BackendsDropped,
    BackendsReset,
    /// It reaches no server either, so no plan can withdraw it.
    EgressDropped,
    /// It reaches only the backends of the other cloud.
    OwnBackendsDropped,
    WrongName,
    Expired,
    OtherCa,
    MissingIntermediate,
    /// Its firewall admits only the fleet's own machines.
    UsersDropped,
    DnsDropped,
    NotDelegated,
    WrongGlue,
    /// The host has an address record for the edge in use, instead of the CNAME.
    OldRecord,
}

impl EntryFault {
    /// The ways in which an edge is alive but serves nobody.
    pub const USELESS_EDGE: [Self; 5] =
        [Self::BackendsDropped, Self::BackendsReset, Self::WrongName, Self::Expired, Self::OtherCa];
    /// The faults of the reserve that probers can see.
    pub const OF_RESERVE: [Self; 11] = [
        Self::BackendsDropped,
        Self::BackendsReset,
        Self::OwnBackendsDropped,
        Self::WrongName,
        Self::Expired,
        Self::OtherCa,
        Self::MissingIntermediate,
        Self::DnsDropped,
        Self::NotDelegated,
        Self::WrongGlue,
        Self::OldRecord,
    ];
}

impl EntryFleet {
    pub async fn inject(&self, edge: Edge, fault: EntryFault) -> Result<()> {
        let cloud = edge.cloud();
        let network = &self.testbed.network;
        let site = edge_site(cloud);
        let harness = [network.address(HOST)];
        let host = host_of(LABEL);
        let dns = &name_servers(network)[cloud as usize];
        let delegation = ns_records(ZONE, &dns.host(), dns.address);
        let ports = |clouds: &[Cloud]| -> Vec<u16> {
            let backends = self.backends.iter().filter(|backend| clouds.contains(&backend.cloud));
            backends.map(|backend| backend.address.port()).collect()
        };
        match fault {
            EntryFault::BackendsDropped => network.drop_ports_between(&site, &harness, &ports(&Cloud::PERMITTED)),
            EntryFault::EgressDropped => {
                let mut hosts = harness.to_vec();
                let mut blocked = ports(&Cloud::PERMITTED);
                for server in &self.servers {
                    hosts.push(ipv4(server.ads)?);
                    blocked.push(server.ads.port());
                }
                network.drop_ports_between(&site, &hosts, &blocked)
            }
            EntryFault::BackendsReset => network.reset_connections(&site, &ports(&Cloud::PERMITTED), true),
            EntryFault::OwnBackendsDropped => network.drop_ports_between(&site, &harness, &ports(&[cloud])),
            EntryFault::UsersDropped => network.drop_ports_between(&site, &harness, &[USERS_PORT]),
            EntryFault::WrongName => self.install(cloud, &self.authority.issue(&host_of("other"), None)?).await,
            EntryFault::Expired => {
                self.install(cloud, &self.authority.issue(&host, Some(SystemTime::now() + LAST_SECONDS))?).await
            }
            EntryFault::OtherCa => self.install(cloud, &Authority::root("other")?.issue(&host, None)?).await,
            EntryFault::MissingIntermediate => {
                self.install(cloud, &self.authority.intermediate()?.issue(&host, None)?).await
            }
            EntryFault::DnsDropped => network.drop_dns(&dns.site),
            EntryFault::NotDelegated => self.publish_parent_zone(|zone| zone.replace(&delegation, "")).await,
            EntryFault::WrongGlue => {
                let wrong = ns_records(ZONE, &dns.host(), hierarchy::provider(network).address);
                self.publish_parent_zone(|zone| zone.replace(&delegation, &wrong)).await
            }
            EntryFault::OldRecord => {
                let old = format!("A {}", edge_address(network, Cloud::Preferred, 0).ip());
                self.publish_parent_zone(|zone| zone.replace(&format!("CNAME {}.", name_of(LABEL)), &old)).await
            }
        }
    }

    pub async fn repair(&self, edge: Edge, fault: EntryFault) -> Result<()> {
        let cloud = edge.cloud();
        let network = &self.testbed.network;
        match fault {
            EntryFault::BackendsDropped
            | EntryFault::BackendsReset
            | EntryFault::EgressDropped
            | EntryFault::OwnBackendsDropped
            | EntryFault::UsersDropped => network.drop_packets(&edge_site(cloud), false),
            EntryFault::WrongName | EntryFault::Expired | EntryFault::OtherCa | EntryFault::MissingIntermediate => {
                self.install(cloud, &self.authority.issue(&host_of(LABEL), None)?).await
            }
            EntryFault::DnsDropped => network.drop_packets(&name_servers(network)[cloud as usize].site, false),
            EntryFault::NotDelegated | EntryFault::WrongGlue | EntryFault::OldRecord => {
                self.publish_parent_zone(|zone| zone).await
            }
        }
    }

    async fn install(&self, cloud: Cloud, pem: &str) -> Result<()> {
        self.write_certificate(cloud, pem)?;
        if self.options.proxy == Proxy::Haproxy {
            self.haproxy(cloud)?.replace_certificate(CERTIFICATE_FILE, pem).await?;
        }
        Ok(())
    }
}
