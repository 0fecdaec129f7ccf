//! The simulated network: reachability, delay, loss, duplicates and reordering. Nothing is delivered across a cut.

use crate::burst_loss::BurstLoss;
use crate::matrix;
use crate::scenario::Network as Spec;
use crate::units::{MILLI, Nanos, SECOND, Share};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::Path;
use tidegate_domain::{Fleet, RegionIx};

/// Linux's initial SYN retransmission timeout and minimum data retransmission timeout (RFC 6298, tcp(7)).
const SYN_RTO: Nanos = SECOND;
const DATA_RTO: Nanos = 200 * MILLI;
/// Retransmissions after which an exchange is abandoned. Every probe has timed out by then.
const RETRANSMITS_MAX: u32 = 4;
/// Maximum extra delay of a reordered datagram.
pub(crate) const REORDER: Nanos = 50 * MILLI;

/// Network impairments of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Impairment {
    pub(crate) mute: bool,
    pub(crate) deaf: bool,
    pub(crate) gossip_cut: bool,
    pub(crate) loss: Share,
}

/// Which directions of a region's external traffic are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct CutDirections {
    /// Outbound.
    pub(crate) out: bool,
    /// Inbound.
    pub(crate) into: bool,
}

#[derive(Debug)]
pub(crate) struct Network {
    spec: Spec,
    /// One-way latency by pair of regions.
    delay: Vec<Vec<Nanos>>,
    regions: Vec<RegionIx>,
    pub(crate) impairments: Vec<Impairment>,
    /// Cut directions by region.
    pub(crate) cut: Vec<CutDirections>,
    /// Pairs of regions with no path from the first to the second.
    pub(crate) severed: Vec<(RegionIx, RegionIx)>,
    /// Partition number by region. Regions in different partitions cannot reach each other.
    pub(crate) partition: Vec<usize>,
    /// Burst loss. A link goes from a process to a process or a region.
    pub(crate) bursts: Option<BurstLoss>,
    rng: StdRng,
}

impl Network {
    /// `regions` gives each process's region.
    pub(crate) fn new(spec: &Spec, fleet: &Fleet, regions: Vec<RegionIx>, folder: &Path, seed: u64) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let matrix = spec.latency.as_ref().map(|l| matrix::read(l, fleet, folder)).transpose()?;
        let n = fleet.regions.len();
        let mut one_way = |a: usize, b: usize| {
            let drawn = rng.random_range(spec.delay.from..=spec.delay.to);
            let known = matrix.as_ref().and_then(|m| m.get(&(a.min(b), a.max(b))));
            known.copied().unwrap_or(drawn)
        };
        let delay: Vec<Vec<Nanos>> = (0..n).map(|a| (0..n).map(|b| one_way(a, b)).collect()).collect();
        Ok(Self {
            spec: spec.clone(),
            delay,
            impairments: vec![Impairment::default(); regions.len()],
            cut: vec![CutDirections::default(); n],
            partition: vec![0; n],
            severed: Vec::new(),
            bursts: spec.bursts.map(|bursts| BurstLoss::new(bursts, regions.len(), regions.len() + n)),
            regions,
            rng,
        })
    }

    /// Whether packets from `a` reach `b`.
    fn has_path(&self, a: RegionIx, b: RegionIx) -> bool {
        let open = !self.cut[a.at()].out && !self.cut[b.at()].into && self.partition[a.at()] == self.partition[b.at()];
        a == b || (open && !self.severed.contains(&(a, b)))
    }

    /// Whether `a` and `b` can exchange packets in both directions.
    pub(crate) fn is_open(&self, a: RegionIx, b: RegionIx) -> bool {
        self.has_path(a, b) && self.has_path(b, a)
    }

    /// Whether a region is cut off in either direction.
    pub(crate) fn is_cut(&self, region: RegionIx) -> bool {
        self.cut[region.at()] != CutDirections::default()
    }

    /// Whether a process's region is cut off or on the smaller side of a partition.
    pub(crate) fn is_partitioned(&self, process: usize) -> bool {
        let region = self.regions[process];
        self.is_cut(region) || self.partition[region.at()] != 0
    }

    /// Whether a process cannot complete any request to a region.
    pub(crate) fn is_lost(&self, process: usize, region: RegionIx) -> bool {
        let Impairment { mute, deaf, .. } = self.impairments[process];
        mute || deaf || !self.is_open(self.regions[process], region)
    }

    /// Delays after which a datagram arrives: none, one or two.
    pub(crate) fn datagram(&mut self, from: usize, to: usize, now: Nanos) -> Vec<Nanos> {
        let (sender, receiver) = (self.impairments[from], self.impairments[to]);
        let blocked = sender.mute || receiver.deaf || sender.gossip_cut || receiver.gossip_cut;
        if blocked || !self.has_path(self.regions[from], self.regions[to]) {
            return Vec::new();
        }
        let mut arrivals = Vec::new();
        let copies = 1 + usize::from(self.spec.duplicates.hits(&mut self.rng));
        for _ in 0..copies {
            if self.lost(from, to, now) {
                continue;
            }
            let late = if self.spec.reorders.hits(&mut self.rng) { self.rng.random_range(0..=REORDER) } else { 0 };
            arrivals.push(self.one_way(self.regions[from], self.regions[to]) + late);
        }
        arrivals
    }

    /// Time to connect to a region and complete a request. `None` if longer than any timeout.
    pub(crate) fn exchange(&mut self, from: usize, to: RegionIx, now: Nanos) -> Option<Nanos> {
        if self.is_lost(from, to) {
            return None;
        }
        let link = (from, self.impairments.len() + to.at());
        let mut took = 0;
        for rto in [SYN_RTO, SYN_RTO, DATA_RTO, DATA_RTO] {
            let mut attempts = 0;
            while self.lost(link.0, link.1, now + took) {
                attempts += 1;
                if attempts > RETRANSMITS_MAX {
                    return None;
                }
                took += rto << (attempts - 1);
            }
            took += self.one_way(self.regions[from], to);
        }
        Some(took)
    }

    /// Time to connect to another process's host. `None` if it fails.
    pub(crate) fn connect(&mut self, from: usize, to: usize, now: Nanos) -> Option<Nanos> {
        let blocked = self.impairments[to].mute || self.impairments[to].deaf;
        if blocked { None } else { self.exchange(from, self.regions[to], now).map(|t| t / 2) }
    }

    /// Latency from a process to a region over an open connection. `None` if the message is lost.
    pub(crate) fn there(&mut self, process: usize, region: RegionIx, now: Nanos) -> Option<Nanos> {
        let open = !self.impairments[process].mute && self.has_path(self.regions[process], region);
        if open { self.latency_with_retransmits(process, region, now) } else { None }
    }

    /// The same from the region to the process.
    pub(crate) fn back(&mut self, process: usize, region: RegionIx, now: Nanos) -> Option<Nanos> {
        let open = !self.impairments[process].deaf && self.has_path(region, self.regions[process]);
        if open { self.latency_with_retransmits(process, region, now) } else { None }
    }

    fn latency_with_retransmits(&mut self, process: usize, region: RegionIx, now: Nanos) -> Option<Nanos> {
        let link = self.impairments.len() + region.at();
        let mut late = 0;
        for attempt in 0..=RETRANSMITS_MAX {
            if !self.lost(process, link, now + late) {
                return Some(late + self.one_way(self.regions[process], region));
            }
            late += DATA_RTO << attempt;
        }
        None
    }

    /// Round trip between two regions without loss.
    pub(crate) fn round_trip(&self, a: RegionIx, b: RegionIx) -> Nanos {
        self.delay[a.at()][b.at()] + self.delay[b.at()][a.at()]
    }

    /// Request time to a host outside the fleet, using the latency within the process's own region.
    pub(crate) fn outside(&mut self, from: usize, now: Nanos) -> Option<Nanos> {
        let region = self.regions[from];
        if self.is_cut(region) { None } else { self.exchange(from, region, now) }
    }

    fn one_way(&mut self, a: RegionIx, b: RegionIx) -> Nanos {
        self.delay[a.at()][b.at()] + self.rng.random_range(0..=self.spec.jitter.0)
    }

    fn lost(&mut self, from: usize, to: usize, now: Nanos) -> bool {
        let impairments = |process: usize| self.impairments.get(process).map_or(Share::default(), |h| h.loss);
        let (own, theirs, rng) = (impairments(from), impairments(to), &mut self.rng);
        [self.spec.loss, own, theirs].into_iter().any(|share| share.hits(rng))
            || self.bursts.as_mut().is_some_and(|burst_loss| burst_loss.drops(from, to, now, rng))
    }
}
