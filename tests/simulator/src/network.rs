//! The simulated network: reachability, delay, loss, duplicates and reordering. Nothing is delivered across a cut.

use crate::matrix;
use crate::scenario::Network as Spec;
use crate::units::{MILLI, Nanos, SECOND, Share};
use crate::weather::Weather;
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::Path;
use tidegate_domain::{Fleet, RegionIx};

/// Linux's initial SYN retransmission timeout and minimum data retransmission timeout (RFC 6298, tcp(7)).
const SYN_AGAIN: Nanos = SECOND;
const DATA_AGAIN: Nanos = 200 * MILLI;
/// Retransmissions after which an exchange is abandoned. Every probe has timed out by then.
const AGAIN_MAX: u32 = 4;
/// Maximum extra delay of a reordered datagram.
pub(crate) const REORDER: Nanos = 50 * MILLI;

/// Network impairments of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Hindered {
    pub(crate) mute: bool,
    pub(crate) deaf: bool,
    pub(crate) gossip_cut: bool,
    pub(crate) loss: Share,
}

/// Which directions of a region's external traffic are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Shut {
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
    places: Vec<RegionIx>,
    pub(crate) hindered: Vec<Hindered>,
    /// Cut directions by region.
    pub(crate) cut: Vec<Shut>,
    /// Pairs of regions with no path from the first to the second.
    pub(crate) severed: Vec<(RegionIx, RegionIx)>,
    /// Partition number by region. Regions in different partitions cannot reach each other.
    pub(crate) part: Vec<usize>,
    /// Burst loss. A link goes from a process to a process or a region.
    pub(crate) weather: Option<Weather>,
    rng: StdRng,
}

impl Network {
    /// `places` gives each process's region.
    pub(crate) fn new(spec: &Spec, fleet: &Fleet, places: Vec<RegionIx>, folder: &Path, seed: u64) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let matrix = spec.latency.as_ref().map(|l| matrix::read(l, fleet, folder)).transpose()?;
        let n = fleet.regions.len();
        let mut one_way = |a: usize, b: usize| {
            let drawn = rng.random_range(spec.delay.from..=spec.delay.to);
            let known = matrix.as_ref().and_then(|m| m.get(&(a.min(b), a.max(b))));
            known.copied().unwrap_or(drawn)
        };
        let delay: Vec<Vec<Nanos>> = (0..n).map(|a| (0..n).map(|b| one_way(a, b)).collect()).collect();
        let (hindered, cut, part) = (vec![Hindered::default(); places.len()], vec![Shut::default(); n], vec![0; n]);
        let weather = spec.bursts.map(|bursts| Weather::new(bursts, places.len(), places.len() + n));
        Ok(Self { spec: spec.clone(), delay, places, hindered, cut, part, severed: Vec::new(), weather, rng })
    }

    /// Whether packets from `a` reach `b`.
    fn way(&self, a: RegionIx, b: RegionIx) -> bool {
        let open = !self.cut[a.at()].out && !self.cut[b.at()].into && self.part[a.at()] == self.part[b.at()];
        a == b || (open && !self.severed.contains(&(a, b)))
    }

    /// Whether `a` and `b` can exchange packets in both directions.
    pub(crate) fn is_open(&self, a: RegionIx, b: RegionIx) -> bool {
        self.way(a, b) && self.way(b, a)
    }

    /// Whether a region is cut off in either direction.
    pub(crate) fn is_cut(&self, place: RegionIx) -> bool {
        self.cut[place.at()] != Shut::default()
    }

    /// Whether a process's region is cut off or on the smaller side of a partition.
    pub(crate) fn is_apart(&self, process: usize) -> bool {
        let place = self.places[process];
        self.is_cut(place) || self.part[place.at()] != 0
    }

    /// Whether a process cannot complete any request to a region.
    pub(crate) fn is_lost(&self, process: usize, place: RegionIx) -> bool {
        let Hindered { mute, deaf, .. } = self.hindered[process];
        mute || deaf || !self.is_open(self.places[process], place)
    }

    /// Delays after which a datagram arrives: none, one or two.
    pub(crate) fn datagram(&mut self, from: usize, to: usize, now: Nanos) -> Vec<Nanos> {
        let (sender, receiver) = (self.hindered[from], self.hindered[to]);
        let shut = sender.mute || receiver.deaf || sender.gossip_cut || receiver.gossip_cut;
        if shut || !self.way(self.places[from], self.places[to]) {
            return Vec::new();
        }
        let mut arrivals = Vec::new();
        let copies = 1 + usize::from(self.spec.duplicates.hits(&mut self.rng));
        for _ in 0..copies {
            if self.lost(from, to, now) {
                continue;
            }
            let late = if self.spec.reorders.hits(&mut self.rng) { self.rng.random_range(0..=REORDER) } else { 0 };
            arrivals.push(self.one_way(self.places[from], self.places[to]) + late);
        }
        arrivals
    }

    /// Time to connect to a region and complete a request. `None` if longer than any timeout.
    pub(crate) fn exchange(&mut self, from: usize, to: RegionIx, now: Nanos) -> Option<Nanos> {
        if self.is_lost(from, to) {
            return None;
        }
        let link = (from, self.hindered.len() + to.at());
        let mut took = 0;
        for again in [SYN_AGAIN, SYN_AGAIN, DATA_AGAIN, DATA_AGAIN] {
            let mut tries = 0;
            while self.lost(link.0, link.1, now + took) {
                tries += 1;
                if tries > AGAIN_MAX {
                    return None;
                }
                took += again << (tries - 1);
            }
            took += self.one_way(self.places[from], to);
        }
        Some(took)
    }

    /// Time to connect to another process's host. `None` if it fails.
    pub(crate) fn connect(&mut self, from: usize, to: usize, now: Nanos) -> Option<Nanos> {
        let shut = self.hindered[to].mute || self.hindered[to].deaf;
        if shut { None } else { self.exchange(from, self.places[to], now).map(|t| t / 2) }
    }

    /// Latency from a process to a region over an open connection. `None` if the message is lost.
    pub(crate) fn there(&mut self, process: usize, place: RegionIx, now: Nanos) -> Option<Nanos> {
        let open = !self.hindered[process].mute && self.way(self.places[process], place);
        if open { self.carried(process, place, now) } else { None }
    }

    /// The same from the region to the process.
    pub(crate) fn back(&mut self, process: usize, place: RegionIx, now: Nanos) -> Option<Nanos> {
        let open = !self.hindered[process].deaf && self.way(place, self.places[process]);
        if open { self.carried(process, place, now) } else { None }
    }

    fn carried(&mut self, process: usize, place: RegionIx, now: Nanos) -> Option<Nanos> {
        let link = self.hindered.len() + place.at();
        let mut late = 0;
        for again in 0..=AGAIN_MAX {
            if !self.lost(process, link, now + late) {
                return Some(late + self.one_way(self.places[process], place));
            }
            late += DATA_AGAIN << again;
        }
        None
    }

    /// Round trip between two regions without loss.
    pub(crate) fn round_trip(&self, a: RegionIx, b: RegionIx) -> Nanos {
        self.delay[a.at()][b.at()] + self.delay[b.at()][a.at()]
    }

    /// Request time to a host outside the fleet, using the latency within the process's own region.
    pub(crate) fn outside(&mut self, from: usize, now: Nanos) -> Option<Nanos> {
        let place = self.places[from];
        if self.is_cut(place) { None } else { self.exchange(from, place, now) }
    }

    fn one_way(&mut self, a: RegionIx, b: RegionIx) -> Nanos {
        self.delay[a.at()][b.at()] + self.rng.random_range(0..=self.spec.jitter.0)
    }

    fn lost(&mut self, from: usize, to: usize, now: Nanos) -> bool {
        let hindered = |of: usize| self.hindered.get(of).map_or(Share::default(), |h| h.loss);
        let (own, theirs, rng) = (hindered(from), hindered(to), &mut self.rng);
        [self.spec.loss, own, theirs].into_iter().any(|share| share.hits(rng))
            || self.weather.as_mut().is_some_and(|weather| weather.takes(from, to, now, rng))
    }
}
