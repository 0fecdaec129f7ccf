//! The base of the demo's deployment, the database testbed and the benchmarks: a network, a working directory, and the
//! processes started in them.

use crate::etcd::Etcd;
use crate::ledger::{Slot, home};
use crate::network::{Interconnect, Network, Site};
use crate::paths::Paths;
use crate::process::{Process, ProcessSpec};
use anyhow::Result;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

/// An address range and a directory that belong to one run. Once it and everything started on it are dropped, any
/// process that is left is killed and the network is removed.
#[derive(Debug)]
pub struct BaseTestbed {
    pub network: Arc<Network>,
    /// Why the network is on loopback addresses, if it is.
    pub(crate) loopback_reason: Option<String>,
    pub slot: Arc<Slot>,
    // Declared after the slot, so that a temporary directory is removed after the processes that write to it are killed.
    pub paths: Paths,
}

impl BaseTestbed {
    /// Creates the network of `sites`. The working directory stays until another run takes the same slot.
    pub fn open(sites: &[Site], interconnect: Interconnect) -> Result<Self> {
        let slot = Slot::take(&home())?;
        let work = home().join(format!("slot-{}.d", slot.number));
        let _ = std::fs::remove_dir_all(&work);
        Self::connect(slot, Paths::create(work)?, sites, interconnect)
    }

    /// Like [`Self::open`], with a working directory that the caller chose.
    pub fn open_in(paths: Paths, sites: &[Site], interconnect: Interconnect) -> Result<Self> {
        Self::connect(Slot::take(&home())?, paths, sites, interconnect)
    }

    fn connect(slot: Slot, paths: Paths, sites: &[Site], interconnect: Interconnect) -> Result<Self> {
        let (network, loopback_reason) = Network::open(&slot, sites, interconnect)?;
        network.assign_addresses(sites)?;
        Ok(Self { network: Arc::new(network), loopback_reason, slot: Arc::new(slot), paths })
    }

    /// A testbed on the same network, with another working directory.
    pub(crate) fn share(&self, paths: Paths) -> Self {
        let loopback_reason = self.loopback_reason.clone();
        Self { network: Arc::clone(&self.network), loopback_reason, slot: Arc::clone(&self.slot), paths }
    }

    /// Starts a process at its site.
    pub fn spawn(&self, spec: &ProcessSpec) -> Result<Process> {
        spec.start(&self.network, &self.slot)
    }

    /// Configures an etcd with one member at each (site, address) and its data in `dir`, without starting it.
    pub(crate) fn configure_etcd(&self, members: &[(String, Ipv4Addr)], dir: &Path) -> Result<Etcd> {
        Etcd::at(&self.network, Arc::clone(&self.slot), members, dir, None)
    }
}
