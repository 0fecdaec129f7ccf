//! Cache of resolved host names. A failed or empty answer keeps the previous addresses, and each name has at most one
//! lookup in flight.

use crate::probe::list::ProbeList;
use crate::probe::target::DISCOVERED_HOST;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{Millis, Mono};

/// Matches the servers' refresh interval for edges, so the probed addresses are the ones in use.
const RESOLVE_EVERY: Millis = Millis(5_000);
/// Retry interval after a failed lookup.
const RESOLVE_RETRY: Millis = Millis(2_000);
/// A name is missing after the resolver has denied it this often without an address in between.
const MISSING_AFTER: u8 = 2;

#[derive(Debug)]
struct DnsEntry {
    addresses: Vec<IpAddr>,
    /// The answers since the last address which stated that the name has none.
    denials: u8,
    refresh_at: Mono,
    in_flight: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DnsCache {
    known: BTreeMap<String, DnsEntry>,
}

impl DnsCache {
    /// The address to use for `host`, round-robin if it has several. `None` until it is resolved.
    pub(crate) fn address(&self, host: &str, round: usize) -> Option<IpAddr> {
        if let Ok(ip) = host.parse() {
            return Some(ip);
        }
        let known = self.known.get(host)?;
        known.addresses.get(round % known.addresses.len().max(1)).copied()
    }

    /// Tracks exactly the host names in `list`.
    pub(crate) fn follow(&mut self, list: &ProbeList, now: Mono) {
        let hosts = list.targets.iter().map(|t| &t.host).chain(list.references.iter().map(|r| &r.host));
        let wanted: BTreeSet<&String> =
            hosts.filter(|host| host.parse::<IpAddr>().is_err() && *host != DISCOVERED_HOST).collect();
        self.known.retain(|host, _| wanted.contains(host));
        for host in wanted {
            let new = || DnsEntry { addresses: Vec::new(), denials: 0, refresh_at: now, in_flight: false };
            self.known.entry(host.clone()).or_insert_with(new);
        }
    }

    /// Returns up to `limit` names that are due for lookup, and marks them in flight.
    pub(crate) fn due(&mut self, now: Mono, limit: usize) -> Vec<String> {
        let due = self.known.iter_mut().filter(|(_, known)| !known.in_flight && known.refresh_at <= now);
        let start = |(host, known): (&String, &mut DnsEntry)| {
            known.in_flight = true;
            known.refresh_at = now + RESOLVE_RETRY;
            host.clone()
        };
        due.take(limit).map(start).collect()
    }

    /// Records an answer. An empty one keeps the previous addresses.
    pub(crate) fn learn(&mut self, host: &str, addresses: Vec<IpAddr>, now: Mono) {
        let Some(known) = self.known.get_mut(host) else { return };
        known.in_flight = false;
        if !addresses.is_empty() {
            known.addresses = addresses;
            known.denials = 0;
            known.refresh_at = now + RESOLVE_EVERY;
        }
    }

    /// Records an answer that `host` has no address. The previous addresses stay, as after any failed lookup.
    pub(crate) fn learn_denial(&mut self, host: &str) {
        let Some(known) = self.known.get_mut(host) else { return };
        known.in_flight = false;
        known.denials = known.denials.saturating_add(1);
    }

    pub(crate) fn is_missing(&self, host: &str) -> bool {
        self.known.get(host).is_some_and(|known| known.denials >= MISSING_AFTER)
    }
}
