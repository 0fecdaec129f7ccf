//! The relay's delay queue, a deterministic state machine without I/O or a clock.
//!
//! Packets on one link are never reordered, whatever the jitter. Packets that do not fit in the queue are dropped and
//! counted.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Queue capacity: two seconds of traffic on a network far busier than any test.
const WAITING_MAX: usize = 65_536;
const UDP: u8 = 17;

/// One-way delays between sites, by index. Pairs that are not listed have no delay.
#[derive(Debug, Clone, Default)]
pub struct Delays {
    /// (from, to) → one-way delay.
    pub one_way: BTreeMap<(usize, usize), Duration>,
    /// Maximum extra delay as a percentage of the link's delay, drawn per packet.
    pub jitter_percent: u32,
}

/// Monotonic packet counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RelayCounters {
    /// Packets received from sites.
    pub received: u64,
    /// UDP packets among them.
    pub udp: u64,
    /// UDP packets dropped to emulate loss.
    pub lost: u64,
    /// Packets with an unknown address or format.
    pub unroutable: u64,
    /// Packets dropped because the queue was full.
    pub overflow: u64,
}

#[derive(Debug)]
pub(crate) struct DelayQueue {
    sites: BTreeMap<Ipv4Addr, usize>,
    delays: Delays,
    /// UDP packet loss, in basis points.
    loss_bps: u32,
    rng: StdRng,
    /// Keyed by due time in ns, then arrival order.
    waiting: BTreeMap<(u64, u64), (usize, Vec<u8>)>,
    /// Due time of each link's latest packet.
    last: BTreeMap<(usize, usize), u64>,
    pub counts: RelayCounters,
}

impl DelayQueue {
    pub(crate) fn new(sites: BTreeMap<Ipv4Addr, usize>, delays: Delays, seed: u64) -> Self {
        let (waiting, last, counts) = (BTreeMap::new(), BTreeMap::new(), RelayCounters::default());
        Self { sites, delays, loss_bps: 0, rng: StdRng::seed_from_u64(seed), waiting, last, counts }
    }

    /// Sets UDP packet loss, in basis points.
    pub(crate) fn set_loss(&mut self, bps: u32) {
        self.loss_bps = bps;
    }

    /// Enqueues a packet at `now` (ns).
    pub(crate) fn enqueue(&mut self, packet: &[u8], now: u64) {
        self.counts.received += 1;
        let Some((from, to, udp)) = self.ends(packet) else {
            self.counts.unroutable += 1;
            return;
        };
        if udp {
            self.counts.udp += 1;
            if self.rng.random_range(0..10_000) < self.loss_bps {
                self.counts.lost += 1;
                return;
            }
        }
        if self.waiting.len() >= WAITING_MAX {
            self.counts.overflow += 1;
            return;
        }
        let delay = self.delays.one_way.get(&(from, to)).copied().unwrap_or_default();
        let delay = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        let max_jitter = delay / 100 * u64::from(self.delays.jitter_percent);
        let jitter = if max_jitter == 0 { 0 } else { self.rng.random_range(0..=max_jitter) };
        let last = self.last.entry((from, to)).or_default();
        let due = now.saturating_add(delay).saturating_add(jitter).max(*last);
        *last = due;
        self.waiting.insert((due, self.counts.received), (to, packet.to_vec()));
    }

    /// Returns the source site, the destination site, and whether the packet is UDP.
    fn ends(&self, packet: &[u8]) -> Option<(usize, usize, bool)> {
        // Only IPv4 is expected, and its header has at least 20 bytes.
        let head: &[u8; 20] = packet.first_chunk()?;
        if head[0] >> 4 != 4 {
            return None;
        }
        let at = |i: usize| Ipv4Addr::new(head[i], head[i + 1], head[i + 2], head[i + 3]);
        Some((*self.sites.get(&at(12))?, *self.sites.get(&at(16))?, head[9] == UDP))
    }

    /// Dequeues the next due packet, with its destination site.
    pub(crate) fn due(&mut self, now: u64) -> Option<(usize, Vec<u8>)> {
        let first = self.waiting.first_entry().filter(|e| e.key().0 <= now)?;
        Some(first.remove())
    }

    /// The time at which the next packet is due, in ns.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.waiting.keys().next().map(|(at, _)| *at)
    }
}
