//! Entry probes, which try the way that users come in: their settings and their cost.

use crate::fleet::Fleet;
use crate::fleet::ingress::DnsName;
use crate::ids::{ClassIx, Name, RegionIx, ServiceIx};
use crate::redirect::covers;
use crate::time::Millis;
use std::collections::BTreeMap;

/// DNS is probed once in this many rounds.
pub const DNS_EVERY_ROUNDS: u32 = 5;
const ROUND_MIN: Millis = Millis(1_000);
/// Entry probes take at most one part in this many of `probeBudget`.
const BUDGET_ONE_IN: u32 = 10;

impl DnsName {
    /// The host, or an example of it if it is a wildcard.
    #[must_use]
    pub fn sample_host(&self) -> String {
        self.host.replace('*', "tidegate-probe")
    }

    /// The time from a change of the plan until all clients should have followed it.
    #[must_use]
    pub fn follow_time(&self) -> Millis {
        Millis(self.ttl.0 + self.provider_delay.unwrap_or_default().0)
    }
}

impl Fleet {
    /// Whether `name` may lead to some edge in this fleet to which it may not lead in `new`.
    #[must_use]
    pub fn loses_an_edge(&self, name: crate::DnsNameIx, new: &Self) -> bool {
        let before = &self.ingress.names[name.at()];
        let Some(new_name) = new.ingress.name(&before.name) else { return true };
        let is_kept = |group: &str| {
            let Some(edge) = new.ingress.edge(group) else { return false };
            let is_listed = new.ingress.names[new_name.at()].edges().any(|listed| listed == edge);
            is_listed && new.is_eligible(new_name, edge)
        };
        let mut eligible = before.edges().filter(|edge| self.is_eligible(name, *edge));
        eligible.any(|edge| !is_kept(self.ingress.edges[edge.at()].group.as_str()))
    }

    /// The services that receive requests for `host`, in fleet order: on each listener, the one with the most specific
    /// domain.
    #[must_use]
    pub fn receiving_services(&self, host: &str) -> Vec<ServiceIx> {
        let mut by_listener: BTreeMap<&Name, BTreeMap<usize, ServiceIx>> = BTreeMap::new();
        for (index, service) in self.services.iter().enumerate() {
            for domain in service.domains.iter().filter(|domain| covers(domain, host)) {
                // An exact domain beats a wildcard, and a longer wildcard beats a shorter one.
                let specificity = if domain.starts_with('*') { domain.len() } else { usize::MAX };
                by_listener.entry(&service.listener.name).or_default().insert(specificity, index.into());
            }
        }
        let most_specific = by_listener.values().filter_map(|services| services.values().next_back());
        let mut services: Vec<ServiceIx> = most_specific.copied().collect();
        services.sort();
        services
    }

    /// The class whose backends an edge checks on behalf of `class`. Classes with the same backends share one check.
    #[must_use]
    pub fn checked_class(&self, class: ClassIx) -> ClassIx {
        let own = &self.classes[class.at()];
        let siblings = &self.services[own.service.at()].classes;
        let mut placed = self.kubernetes.placements.iter().flat_map(|placement| &placement.classes);
        if placed.any(|placed| siblings.contains(placed)) {
            return class;
        }
        siblings.iter().copied().find(|other| self.classes[other.at()].permitted == own.permitted).unwrap_or(class)
    }

    /// Identifies an edge's check of a [checked class](Self::checked_class) in a region. Anyone can read the results,
    /// so it is a hash (FNV-1a) instead of the names.
    #[must_use]
    pub fn backend_check_id(&self, class: ClassIx, region: RegionIx) -> u64 {
        let text = format!("{} {}", self.class_name(class), self.regions[region.at()].name);
        text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    }

    fn shortest_round(&self, class: ClassIx) -> Millis {
        self.services[self.classes[class.at()].service.at()].check.interval.max(ROUND_MIN)
    }

    /// It is shorter than a round of probes. So if one edge fails two rounds by a fault that all share, the others
    /// fail the second.
    #[must_use]
    pub fn backend_check_interval(&self, class: ClassIx) -> Millis {
        Millis(self.shortest_round(class).max(self.round_by_budget()).0 * 3 / 4)
    }

    /// An upper estimate of the connections and DNS queries in one round over all names.
    fn entry_probes_per_round(&self) -> u32 {
        let ingress = &self.ingress;
        let mut count = 0;
        for (index, name) in ingress.names.iter().enumerate() {
            let addresses: usize = name.edges().map(|edge| ingress.edges[edge.at()].target_count()).sum();
            let dns_servers = ingress.zone_of(index.into()).map_or(0, |zone| zone.servers.len());
            count += 2 * addresses + dns_servers + 2;
        }
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    fn entry_probe_rate(&self) -> u32 {
        self.entry_probes_per_round().min(self.probing.budget_or_default().div_ceil(BUDGET_ONE_IN))
    }

    fn round_by_budget(&self) -> Millis {
        Millis(u64::from(self.entry_probes_per_round()) * 1_000 / u64::from(self.entry_probe_rate().max(1)))
    }

    /// The probes per second that `probeBudget` leaves beside entry probes.
    #[must_use]
    pub fn health_probe_budget(&self) -> u32 {
        (self.probing.budget_or_default() - self.entry_probe_rate()).max(1)
    }

    /// The interval between the rounds of each name's entry probes, by name.
    #[must_use]
    pub fn entry_intervals(&self) -> Vec<Millis> {
        let by_budget = self.round_by_budget();
        let interval = |name: &DnsName| {
            let edges = name.edges().filter_map(|edge| self.ingress.edges[edge.at()].public.as_ref());
            let of_classes = name.classes.iter().map(|class| self.shortest_round(*class));
            edges.map(|public| public.check.interval).chain(of_classes).fold(by_budget, Millis::max)
        };
        self.ingress.names.iter().map(interval).collect()
    }
}
