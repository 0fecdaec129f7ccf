//! A real etcd with each member in a network namespace of its own, so that one can be cut off: from everybody, or from the other
//! members alone.

use super::Etcd;
use crate::ledger::{Slot, home};
use crate::network::{Joined, Network, Site};
use anyhow::Result;
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

/// Last number of the first member's address.
const FIRST: u8 = 10;

/// Whom a member no longer hears, nor is heard by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Nobody hears it.
    Everybody,
    /// The other members do not hear it, and clients do: one that led believes for a while that it still leads.
    Members,
}

/// Members that can be cut off, beside all that can be done to those on loopback.
#[derive(Debug)]
pub struct Apart {
    // Before the network: its members end first.
    etcd: Etcd,
    network: Network,
    places: Vec<(String, Ipv4Addr)>,
}

impl Deref for Apart {
    type Target = Etcd;
    fn deref(&self) -> &Etcd {
        &self.etcd
    }
}
impl DerefMut for Apart {
    fn deref_mut(&mut self) -> &mut Etcd {
        &mut self.etcd
    }
}

impl Apart {
    /// Starts `members`, with data and logs in `dir`; returns when they have a leader. Or why this machine has no namespaces for them.
    ///
    /// # Errors
    /// When there is no `etcd` on PATH, or a member does not come up.
    pub async fn start(dir: &Path, members: u8) -> Result<Result<Self, String>> {
        let slot = Arc::new(Slot::take(&home())?);
        let sites: Vec<Site> = (0..members).map(|i| (format!("member-{i}"), vec![FIRST + i])).collect();
        let (network, why) = Network::open(&slot, &sites, Joined::Bridge)?;
        if let Some(why) = why {
            return Ok(Err(why));
        }
        for (site, lasts) in &sites {
            network.give(site, lasts)?;
        }
        let at = |(site, lasts): &Site| (site.clone(), network.address(lasts[0]));
        let places: Vec<(String, Ipv4Addr)> = sites.iter().map(at).collect();
        let etcd = Etcd::at(&network, slot, &places, dir, None)?;
        let mut apart = Self { etcd, network, places };
        for i in 0..usize::from(members) {
            apart.start_again(i)?;
        }
        apart.leader().await?;
        Ok(Ok(apart))
    }

    /// Starts member `i` in its namespace, on its data where it has run before.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_again(&mut self, i: usize) -> Result<()> {
        self.etcd.start_on(&self.network, i)
    }

    /// Drops the packets between member `i` and these.
    ///
    /// # Errors
    /// When the rules cannot be set.
    pub fn cut(&self, i: usize, from: Cut) -> Result<()> {
        let (place, own) = &self.places[i];
        match from {
            Cut::Everybody => self.network.drop_packets(place, true),
            Cut::Members => {
                let others: Vec<Ipv4Addr> = self.places.iter().map(|(_, ip)| *ip).filter(|ip| ip != own).collect();
                self.network.drop_between(place, &others)
            }
        }
    }

    /// Lets them pass again.
    ///
    /// # Errors
    /// When nothing was cut.
    pub fn heal(&self, i: usize) -> Result<()> {
        self.network.drop_packets(&self.places[i].0, false)
    }
}
