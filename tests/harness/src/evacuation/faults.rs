//! Injects and repairs the faults.

use super::config::{PLACES, provider};
use super::fleet::EvacuationFleet;
use super::plan::Fault;
use crate::databases::{Host, MemberProcess};
use crate::disk::SmallDisk;
use anyhow::{Result, bail};
use std::net::{IpAddr, Ipv4Addr};

/// The file that fills a disk.
const BALLAST: &str = "ballast";

impl Fault {
    /// The name of the deployment's process that it kills.
    pub(super) fn killed_process(self) -> Option<String> {
        match self {
            Self::KillServer => Some("server-1".to_owned()),
            Self::KillProxy(name) => Some(name.to_owned()),
            Self::KillClusterAgent(place) => Some(format!("agent {}", PLACES[place].name)),
            _ => None,
        }
    }
}

impl EvacuationFleet {
    /// Injects the fault, or repairs it. A killed replica agent is restarted by the episode's supervision.
    pub(super) async fn set_fault(&mut self, fault: Fault, is_on: bool) -> Result<()> {
        match fault {
            Fault::KillServer | Fault::KillProxy(_) | Fault::KillClusterAgent(_) => {
                let names = Vec::from_iter(fault.killed_process());
                if !is_on {
                    return self.testbed.tidegate.restart(&names);
                }
                self.testbed.tidegate.kill(&names).await;
                Ok(())
            }
            Fault::KillReplicaAgent(place) => {
                if is_on {
                    self.database.members[place].kill(&[MemberProcess::Agent]).await;
                }
                Ok(())
            }
            Fault::CutProxy(name) => self.set_cut_from_control(name, is_on),
            Fault::CutProvider(place) => {
                self.set_cut_from_control(provider(place), is_on)?;
                self.set_cut_from_control(&Host::Member(place).site().0, is_on)
            }
            Fault::CutMember(place) => self.testbed.tidegate.network.drop_packets(&Host::Member(place).site().0, is_on),
            Fault::FillEdgeDisk => set_full(&self.disks.edge, is_on),
            Fault::FillMemberDisk(place) => set_full(&self.disks.members[place], is_on),
            Fault::FillServerDisk => set_full(&self.disks.server, is_on),
        }
    }

    fn set_cut_from_control(&self, site: &str, is_cut: bool) -> Result<()> {
        let network = &self.testbed.tidegate.network;
        if is_cut { network.drop_between(site, &self.control_addresses()?) } else { network.drop_packets(site, false) }
    }

    /// The addresses of the server and of etcd.
    fn control_addresses(&self) -> Result<[Ipv4Addr; 2]> {
        let IpAddr::V4(server) = self.testbed.tidegate.topology.servers[0].api.ip() else {
            bail!("the server has no IPv4 address");
        };
        Ok([server, self.database.testbed.ip(Host::Store(0))])
    }
}

fn set_full(disk: &SmallDisk, is_full: bool) -> Result<()> {
    if is_full { disk.fill(BALLAST, u64::MAX).map(drop) } else { disk.free(BALLAST) }
}
