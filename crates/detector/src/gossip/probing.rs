//! Per-member probe timeouts based on measured round-trip time.
//!
//! Round trips are estimated from acks to our numbered pings (RFC 6298, section 2). foca only supports fixed timeouts,
//! so its two probe timers are held here, never for longer than [`LONGEST`]. INVARIANT: foca gets both timers of every
//! probe that is not abandoned exactly once, the indirect-probe timer first. Tested by `tests::probing`.

use crate::gossip::identity::{Id, WireCodec};
use foca::{Codec, Message, ProbeNumber, Timer};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use tidegate_domain::{Millis, Mono};

/// Minimum delay before indirect probes, since a nearby member may just be busy.
pub(crate) const INDIRECT_DELAY_MIN: Millis = Millis(150);
/// Margin added to 1.5 round trips before indirect probes start.
const INDIRECT_MARGIN: Millis = Millis(50);
/// Maximum delay before indirect probes.
const INDIRECT_DELAY_MAX: Millis = Millis(1_000);
/// Assumed round trip to a member that has not answered yet; most paths on Earth are shorter. It never extends the
/// probe period, so a new fleet detects failures as quickly.
const DEFAULT_RTT: Millis = Millis(200);
/// Maximum duration of an unanswered probe.
pub(crate) const LONGEST: Millis = Millis(2_000);
/// Number of recent pings whose acks still yield a round-trip sample.
const RECENT_PINGS: usize = 8;

const NANOS_PER_MS: u64 = 1_000_000;

/// Round-trip estimate for one member, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RoundTrip {
    smoothed: u64,
    variation: u64,
}

impl RoundTrip {
    fn first(sample: u64) -> Self {
        Self { smoothed: sample, variation: sample / 2 }
    }

    /// RFC 6298, section 2.3: weight 1/8 for the sample and 1/4 for its deviation.
    fn update(&mut self, sample: u64) {
        let deviation = self.smoothed.abs_diff(sample);
        self.variation = self.variation - self.variation / 4 + deviation / 4;
        self.smoothed = self.smoothed - self.smoothed / 8 + sample / 8;
    }

    /// Delay before indirect probes: the smoothed round trip plus half of it, or plus four variations if that is
    /// longer.
    fn indirect_delay(self) -> u64 {
        let allowance = (self.smoothed / 2 + INDIRECT_MARGIN.0 * NANOS_PER_MS).max(self.variation.saturating_mul(4));
        self.smoothed
            .saturating_add(allowance)
            .clamp(INDIRECT_DELAY_MIN.0 * NANOS_PER_MS, INDIRECT_DELAY_MAX.0 * NANOS_PER_MS)
    }
}

/// The probe in progress.
#[derive(Debug)]
struct Probe {
    serial: u64,
    id: Id,
    number: Option<ProbeNumber>,
    began: Mono,
    ends: Mono,
    answered: bool,
    /// foca's timer that starts indirect probes, until it is handed back.
    indirect: Option<Timer<Id>>,
    /// foca's timer that ends this probe and starts the next.
    next: Option<Timer<Id>>,
}

#[derive(Debug)]
struct Ping {
    addr: SocketAddr,
    number: ProbeNumber,
    at: Mono,
}

/// Deadlines of a newly started probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProbeDeadlines {
    /// Identifies the probe.
    pub(crate) serial: u64,
    /// When indirect probes start.
    pub(crate) indirect: Mono,
    /// When the probe ends if it was answered.
    pub(crate) over: Mono,
}

/// Action to take when a probe's deadline fires.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProbeEnd {
    /// The probe has already ended.
    Nothing,
    /// Still waiting for an answer; check again at this time.
    At(Mono),
    /// The probe ended after this long. Pass these timers to foca, in order.
    Fire(Millis, Vec<Timer<Id>>),
}

/// State of this node's probes.
#[derive(Debug, Default)]
pub(crate) struct Probing {
    serial: u64,
    /// Number of the newest probe. foca increments it and wraps around.
    newest: ProbeNumber,
    current: Option<Probe>,
    pings: VecDeque<Ping>,
    known: BTreeMap<SocketAddr, RoundTrip>,
}

impl Probing {
    /// Starts tracking a probe whose ping is among `sends`, and holds its indirect-probe and end timers.
    pub(crate) fn begin(
        &mut self,
        id: Id,
        indirect: Timer<Id>,
        next: Timer<Id>,
        period: Millis,
        sends: &[(SocketAddr, Vec<u8>)],
        now: Mono,
    ) -> ProbeDeadlines {
        let number = sends.iter().filter(|(to, _)| *to == id.addr).find_map(|(_, data)| match parse_header(data) {
            Some((_, Message::Ping(number))) => Some(number),
            _ => None,
        });
        self.serial += 1;
        if let Some(number) = number {
            self.newest = number;
            self.pings.truncate(RECENT_PINGS - 1);
            self.pings.push_front(Ping { addr: id.addr, number, at: now });
        }
        let unknown = RoundTrip { smoothed: DEFAULT_RTT.0 * NANOS_PER_MS, variation: 0 };
        let wait = self.known.get(&id.addr).copied().unwrap_or(unknown).indirect_delay();
        let indirect_at = later(now, wait);
        let serial = self.serial;
        let ends = later(indirect_at, INDIRECT_MARGIN.0 * NANOS_PER_MS).max(now + period);
        self.current = Some(Probe {
            serial,
            id,
            number,
            began: now,
            ends,
            answered: false,
            indirect: Some(indirect),
            next: Some(next),
        });
        ProbeDeadlines { serial, indirect: indirect_at, over: now + period }
    }

    /// Returns a number for a ping that is not a probe. It is half the number space away (a minute of probes), so
    /// neither we nor foca mistake its ack for a probe's.
    pub(crate) fn unused_number(&self) -> ProbeNumber {
        self.newest.wrapping_add(ProbeNumber::MAX / 2 + 1)
    }

    /// Drops the current probe and its timers, because foca has started another cycle. After 256 changes of identity it
    /// would accept them again, and the two cycles would restart each other for ever.
    pub(crate) fn abandon(&mut self) {
        self.current = None;
    }

    /// Takes foca's indirect-probe timer, at most once.
    pub(crate) fn take_indirect_timer(&mut self, serial: u64) -> Option<Timer<Id>> {
        self.current.as_mut().filter(|probe| probe.serial == serial)?.indirect.take()
    }

    /// Extends the deadline to cover indirect probes through `others`. The helper-to-member distance is estimated as
    /// the detour through us; unknown distances count as zero.
    pub(crate) fn extend_for_indirect(&mut self, others: &[SocketAddr], now: Mono) {
        let Some(probe) = &self.current else { return };
        let farthest = others.iter().map(|other| self.round_trip(*other)).max().unwrap_or_default();
        let detour = farthest.saturating_mul(2).saturating_add(self.round_trip(probe.id.addr));
        let ends = later(now, detour.saturating_add(INDIRECT_MARGIN.0 * NANOS_PER_MS)).min(probe.began + LONGEST);
        if let Some(probe) = &mut self.current {
            probe.ends = probe.ends.max(ends);
        }
    }

    /// Handles the end of a probe's period or deadline.
    pub(crate) fn over(&mut self, serial: u64, now: Mono) -> ProbeEnd {
        let Some(probe) = self.current.as_ref().filter(|probe| probe.serial == serial) else {
            return ProbeEnd::Nothing;
        };
        if !probe.answered && now < probe.ends {
            return ProbeEnd::At(probe.ends);
        }
        let took = now.since(probe.began);
        let timers = self.current.take().into_iter().flat_map(|probe| probe.indirect.into_iter().chain(probe.next));
        ProbeEnd::Fire(took, timers.collect())
    }

    /// Inspects a received message. Returns the probe's serial if this is its first answer.
    pub(crate) fn on_message(&mut self, payload: &[u8], now: Mono) -> Option<u64> {
        let (from, message) = parse_header(payload)?;
        let (member, number) = match message {
            Message::Ack(number) => (from, number),
            Message::ForwardedAck { origin, probe_number } => return self.answer(&origin, probe_number),
            _ => return None,
        };
        // Sample late acks too, or a distant member's round trip would never be learned.
        let ping = self.pings.iter().position(|ping| (ping.addr, ping.number) == (member.addr, number));
        if let Some(ping) = ping.and_then(|i| self.pings.remove(i)) {
            let sample = now.0.saturating_sub(ping.at.0);
            let known = self.known.entry(member.addr);
            known.and_modify(|known| known.update(sample)).or_insert_with(|| RoundTrip::first(sample));
        }
        self.answer(&member, number)
    }

    fn answer(&mut self, member: &Id, number: ProbeNumber) -> Option<u64> {
        let probe = self.current.as_mut().filter(|probe| probe.number == Some(number) && probe.id == *member)?;
        if probe.answered {
            return None;
        }
        probe.answered = true;
        Some(probe.serial)
    }

    /// Elapsed time of the current probe.
    pub(crate) fn elapsed(&self, now: Mono) -> Millis {
        self.current.as_ref().map_or(Millis(0), |probe| now.since(probe.began))
    }

    /// Excludes a local stall of `nanos` from round-trip samples and from the probe's time.
    pub(crate) fn compensate_stall(&mut self, nanos: u64) {
        self.pings.clear();
        if let Some(probe) = &mut self.current {
            probe.began = later(probe.began, nanos);
            probe.ends = later(probe.ends, nanos);
        }
    }

    /// Forgets a departed member, since the next node at that address may be elsewhere.
    pub(crate) fn forget(&mut self, addr: SocketAddr) {
        self.known.remove(&addr);
        self.pings.retain(|ping| ping.addr != addr);
    }

    fn round_trip(&self, addr: SocketAddr) -> u64 {
        self.known.get(&addr).map_or(0, |known| known.smoothed)
    }
    #[cfg(test)]
    pub(crate) fn known(&self) -> usize {
        self.known.len()
    }
}

fn parse_header(payload: &[u8]) -> Option<(Id, Message<Id>)> {
    let header = WireCodec.decode_header(payload).ok()?;
    Some((header.src, header.message))
}

fn later(at: Mono, nanos: u64) -> Mono {
    Mono(at.0.saturating_add(nanos))
}
