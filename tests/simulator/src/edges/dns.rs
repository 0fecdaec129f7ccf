//! Simulated DNS servers, and the clients that follow their answers.
//!
//! Each server answers from the real table with the real `answer` function. Its feed and its own probes are modelled
//! once a second: it gets the newest plan if it can reach the control plane, and sees an edge as the network shows it.

use crate::units::Nanos;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_dns::leadership::Leadership;
use tidegate_dns::table::Table;
use tidegate_domain::{DnsNameIx, Fleet, Name, Plan, RegionIx};

pub(crate) struct DnsServer {
    pub(crate) name: Name,
    pub(crate) region: Option<RegionIx>,
    /// The plan that `table` was built from.
    pub(crate) plan: Option<Arc<Plan>>,
    pub(crate) table: Option<Table>,
    pub(crate) leadership: Leadership,
}

#[derive(Debug, Clone, Default)]
pub struct DnsCounts {
    /// Answers that were checked.
    pub answers: u64,
    /// Those for which a server used its own probes.
    pub by_own_probes: u64,
    /// For each period in which a server gave out a dead edge although the name had a live one, its length.
    pub dead_edge_periods: Vec<Nanos>,
}

#[derive(Default)]
pub(crate) struct Dns {
    pub(crate) servers: Vec<DnsServer>,
    /// By server and name: since when its answers have included a dead edge.
    pub(crate) dead_since: BTreeMap<(usize, DnsNameIx), Nanos>,
    pub(crate) counts: DnsCounts,
}

impl Dns {
    pub(crate) fn new(fleet: &Fleet) -> Self {
        let mut servers: Vec<DnsServer> = Vec::new();
        for declared in fleet.ingress.zones.iter().flat_map(|zone| &zone.servers) {
            if servers.iter().all(|known| known.name != declared.name) {
                let name = declared.name.clone();
                servers.push(DnsServer {
                    name,
                    region: declared.region,
                    plan: None,
                    table: None,
                    leadership: Leadership::default(),
                });
            }
        }
        Self { servers, ..Self::default() }
    }
}
