//! A real etcd with each member in its own network namespace, so that a member can be partitioned from everything or
//! only from its peers.

use super::Etcd;
use crate::ledger::{Slot, home};
use crate::network::{Interconnect, Network, Site};
use anyhow::Result;
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

/// Last octet of the first member's address.
const FIRST_OCTET: u8 = 10;

/// Scope of a member's partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionScope {
    /// Unreachable for both peers and clients.
    Everybody,
    /// Unreachable for peers only. A former leader briefly continues to act as leader towards clients.
    Members,
}

/// An [`Etcd`] whose members can also be partitioned.
#[derive(Debug)]
pub struct NamespacedEtcd {
    // Declared before the network so that the members stop first.
    etcd: Etcd,
    network: Network,
    hosts: Vec<(String, Ipv4Addr)>,
}

impl Deref for NamespacedEtcd {
    type Target = Etcd;
    fn deref(&self) -> &Etcd {
        &self.etcd
    }
}
impl DerefMut for NamespacedEtcd {
    fn deref_mut(&mut self) -> &mut Etcd {
        &mut self.etcd
    }
}

impl NamespacedEtcd {
    /// Starts `members`, with data and logs in `dir`, and waits for a leader. The inner error says why namespaces are
    /// unavailable.
    pub async fn start(dir: &Path, members: u8) -> Result<Result<Self, String>> {
        let slot = Arc::new(Slot::take(&home())?);
        let sites: Vec<Site> = (0..members).map(|i| (format!("member-{i}"), vec![FIRST_OCTET + i])).collect();
        let (network, why) = Network::open(&slot, &sites, Interconnect::Bridge)?;
        if let Some(why) = why {
            return Ok(Err(why));
        }
        network.assign_addresses(&sites)?;
        let at = |(site, octets): &Site| (site.clone(), network.address(octets[0]));
        let hosts: Vec<(String, Ipv4Addr)> = sites.iter().map(at).collect();
        let etcd = Etcd::at(&network, slot, &hosts, dir, None)?;
        let mut cluster = Self { etcd, network, hosts };
        for i in 0..usize::from(members) {
            cluster.restart(i)?;
        }
        cluster.leader().await?;
        Ok(Ok(cluster))
    }

    /// Starts member `i` in its namespace, reusing its data if it ran before.
    pub fn restart(&mut self, i: usize) -> Result<()> {
        self.etcd.start_on(&self.network, i)
    }

    /// Drops packets between member `i` and `from`.
    pub fn cut(&self, i: usize, from: PartitionScope) -> Result<()> {
        let (site, own) = &self.hosts[i];
        match from {
            PartitionScope::Everybody => self.network.drop_packets(site, true),
            PartitionScope::Members => {
                let others: Vec<Ipv4Addr> = self.hosts.iter().map(|(_, ip)| *ip).filter(|ip| ip != own).collect();
                self.network.drop_between(site, &others)
            }
        }
    }

    /// Ends the partition of member `i`.
    pub fn heal(&self, i: usize) -> Result<()> {
        self.network.drop_packets(&self.hosts[i].0, false)
    }
}
