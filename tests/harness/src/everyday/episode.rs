//! The mix of fleets, rates and events, and the episode that a seed draws from it.

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Requests per second.
const RATES: [u32; 5] = [1, 5, 15, 50, 200];
/// The seconds of ordinary traffic before the first event.
pub(super) const WARM_UP_S: u64 = 10;
/// Tidegate drains in three steps, ten seconds apart.
const DRAIN_S: u64 = 25;
/// The share of writes in realistic traffic, and the two shares with which they fail behind a passing check.
const WRITE_PERCENT: u32 = 20;
const FAILING_WRITE_PERCENTS: [u32; 2] = [4, 25];
/// Consecutive seeds go through these, each at every rate. So no round lacks a case by chance.
const THEMES: [Theme; 8] = [
    Theme::NoFault,
    Theme::HiddenErrors,
    Theme::HiddenFailingWrites,
    Theme::HiddenHang,
    Theme::CutBodiesOrDeploy,
    Theme::Mixed,
    Theme::Mixed,
    Theme::DnsName,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    NoFault,
    HiddenErrors,
    HiddenFailingWrites,
    HiddenHang,
    CutBodiesOrDeploy,
    /// One or two events that are not hidden.
    Mixed,
    DnsName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Traffic {
    /// One quick page and one quick form, without sessions. Every request succeeds on a healthy fleet.
    Plain,
    /// Many users and kinds of request, with slow ones, errors and harmless bursts.
    Realistic { write_percent: u32 },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Proxy {
    /// The baseline.
    #[default]
    Haproxy,
    EdgeProxy,
    Envoy,
}

impl Proxy {
    pub const ALL: [Self; 3] = [Self::Haproxy, Self::EdgeProxy, Self::Envoy];
    pub const OF_TIDEGATE: [Self; 2] = [Self::EdgeProxy, Self::Envoy];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum FleetKind {
    TwoClouds,
    /// The second cheapest of them is in a forbidden country.
    ThreeClouds,
    /// `init --namespace`, with two clusters.
    Kubernetes,
    /// The same with `--scale`.
    KubernetesScaled,
    /// Two clouds with an edge each, behind a DNS name. The baseline is gdnsd, which checks the page through each HAProxy.
    DnsName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cloud {
    Preferred,
    Standby,
    Forbidden,
}

impl Cloud {
    pub(super) const PERMITTED: [Self; 2] = [Self::Preferred, Self::Standby];

    pub(super) fn provider(self) -> &'static str {
        match self {
            Self::Preferred => "aws",
            Self::Standby => "azure",
            Self::Forbidden => "gcp",
        }
    }

    pub(super) fn region(self) -> &'static str {
        match self {
            Self::Preferred => "aws/eu-central-1",
            Self::Standby => "azure/northeurope",
            Self::Forbidden => "gcp/us-east1",
        }
    }

    pub(super) fn country(self) -> &'static str {
        match self {
            Self::Preferred => "DE",
            Self::Standby => "IE",
            Self::Forbidden => "US",
        }
    }
}

impl FleetKind {
    #[must_use]
    pub fn has_pods(self) -> bool {
        matches!(self, Self::Kubernetes | Self::KubernetesScaled)
    }

    /// The cheapest comes first.
    pub(super) fn clouds(self) -> &'static [Cloud] {
        if self == Self::ThreeClouds {
            &[Cloud::Preferred, Cloud::Forbidden, Cloud::Standby]
        } else {
            &Cloud::PERMITTED
        }
    }
}

/// Unless stated, an event happens in the preferred cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum EventKind {
    /// Each backend in turn leaves gracefully and is replaced.
    RollingDeploy,
    /// Traffic switches to a second set of backends. On Kubernetes this happens in both clusters, and the first set stays.
    BlueGreen,
    /// One backend leaves gracefully, and its successor takes a while. On Kubernetes a side service's only pod does too.
    ReplacedPod,
    /// One user keeps requesting a page that answers 500 in every cloud.
    BrokenPage,
    /// A service that no request needs has no ready pod in either cluster, until the episode ends.
    BrokenSideService,
    /// Health checks and POSTs fail, as after the loss of a database. GETs work.
    FailingWrites,
    /// Everything answers 503, health checks included.
    Blip,
    /// The same in every cloud.
    BlipEverywhere,
    /// The proxy gets no CPU.
    StalledProxy,
    /// Three times the traffic.
    Surge,
    /// The health path answers 404 in every cloud. Requests work.
    WrongHealthCheck,
    /// A route's rewrite turns every response into 404, until the operator notices.
    BadConfiguration,
    /// An operator drains the cloud, until the episode ends.
    Drain,
    /// The server is killed and starts again. HAProxy has none, and is left alone.
    ServerRestart,
    /// The same for the cloud's prober, and its cluster agent if it has one.
    AgentRestart,
    /// The proxy is killed and starts again.
    ProxyRestart,
    /// The cloud refuses connections, and its prober and agent are dead.
    LostCloud,
    /// The cloud answers nothing, and its prober and agent are dead.
    HungCloud,
    /// One backend accepts requests and never answers, as in a deadlock.
    HungBackend,
    /// One backend is killed every few seconds, as when it runs out of memory.
    CrashLoop,
    /// Every response in every cloud takes 1.5 s longer, health checks included, as with a slow shared database.
    SlowDependency,
    /// Requests get 503 in every cloud, but health checks pass. Retries then multiply the load on whatever failed.
    FailedDependency,
    /// Requests get 500, but health checks pass. So they do in the next five.
    HiddenErrors,
    /// The same at one backend.
    BadPod,
    /// POSTs get 500.
    HiddenFailingWrites,
    /// Requests get no answer.
    HiddenHang,
    /// The same at one backend.
    HiddenHungBackend,
    /// One backend closes the connection in the middle of each response.
    CutBodies,
    /// A firewall keeps the edge in use from all backends. This and the rest need a DNS name.
    CutOffEdge,
    /// Its new certificate is for another host.
    WrongCertificate,
    ExpiredCertificate,
    DeadEdge,
    /// The edge in reserve reaches no backend.
    BrokenReserve,
    /// A firewall drops the queries to one of the two DNS servers.
    BlockedDnsServer,
    DeadDnsServer,
}

impl EventKind {
    const OF_EDGE: [Self; 4] = [Self::CutOffEdge, Self::WrongCertificate, Self::ExpiredCertificate, Self::DeadEdge];
    const OF_DNS_SERVER: [Self; 2] = [Self::BlockedDnsServer, Self::DeadDnsServer];
    /// These overlap with the faults of the way in. Moving users to another edge repairs none of them.
    const BEHIND_EDGES: [Self; 7] = [
        Self::BrokenPage,
        Self::Surge,
        Self::Blip,
        Self::BlipEverywhere,
        Self::WrongHealthCheck,
        Self::SlowDependency,
        Self::FailedDependency,
    ];

    /// Whether requests fail in the preferred cloud alone, while all health checks pass.
    pub(super) fn is_hidden(self) -> bool {
        self.is_hidden_error() || matches!(self, Self::HiddenHang | Self::HiddenHungBackend | Self::CutBodies)
    }

    /// Whether it causes 500s behind a passing health check.
    #[must_use]
    pub fn is_hidden_error(self) -> bool {
        matches!(self, Self::HiddenErrors | Self::BadPod | Self::HiddenFailingWrites)
    }

    /// Whether backends stop answering, whatever their health checks do.
    #[must_use]
    pub fn is_hang(self) -> bool {
        matches!(self, Self::HiddenHang | Self::HiddenHungBackend | Self::HungCloud | Self::HungBackend)
    }

    fn is_on_way_in(self) -> bool {
        Self::OF_EDGE.contains(&self) || Self::OF_DNS_SERVER.contains(&self) || self == Self::BrokenReserve
    }

    /// How long it may last. For an event that takes its own time, this only bounds the start of the second event.
    pub(super) fn seconds(self) -> RangeInclusive<u64> {
        match self {
            Self::StalledProxy | Self::ProxyRestart => 1..=3,
            Self::Blip | Self::BlipEverywhere | Self::ServerRestart | Self::AgentRestart => 1..=10,
            Self::RollingDeploy | Self::BlueGreen | Self::ReplacedPod | Self::BrokenSideService => 8..=10,
            Self::Drain => DRAIN_S..=DRAIN_S + 10,
            Self::BrokenPage
            | Self::FailingWrites
            | Self::Surge
            | Self::WrongHealthCheck
            | Self::BadConfiguration
            | Self::LostCloud
            | Self::HungCloud
            | Self::HungBackend
            | Self::CrashLoop
            | Self::SlowDependency
            | Self::FailedDependency => 15..=25,
            // Long enough for 15 s of failures, which in a hang begin only when clients time out.
            Self::HiddenErrors
            | Self::BadPod
            | Self::HiddenFailingWrites
            | Self::HiddenHang
            | Self::HiddenHungBackend
            | Self::CutBodies => 22..=26,
            Self::CutOffEdge
            | Self::WrongCertificate
            | Self::ExpiredCertificate
            | Self::DeadEdge
            | Self::BrokenReserve
            | Self::BlockedDnsServer
            | Self::DeadDnsServer => 20..=30,
        }
    }

    /// Whether it only replaces healthy backends, and so gives no reason to leave the cloud.
    pub(super) fn is_routine(self) -> bool {
        matches!(self, Self::RollingDeploy | Self::BlueGreen | Self::ReplacedPod)
    }

    /// Whether two events would both control the same thing.
    fn conflicts_with(self, other: Self) -> bool {
        const GROUPS: [&[EventKind]; 6] = [
            &EventKind::OF_EDGE,
            &EventKind::OF_DNS_SERVER,
            &[EventKind::RollingDeploy, EventKind::BlueGreen, EventKind::ReplacedPod],
            &[EventKind::BlueGreen, EventKind::BadConfiguration],
            &[EventKind::StalledProxy, EventKind::ProxyRestart],
            &[EventKind::LostCloud, EventKind::HungCloud, EventKind::AgentRestart],
        ];
        self == other || GROUPS.iter().any(|group| group.contains(&self) && group.contains(&other))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub kind: EventKind,
    /// Seconds since the clients began.
    pub start_s: u64,
    pub seconds: u64,
}

impl Event {
    pub(super) fn covers(&self, time: Duration) -> bool {
        (self.start_s..self.start_s + self.seconds).contains(&time.as_secs())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    pub seed: u64,
    pub fleet: FleetKind,
    /// Backends in each cloud.
    pub backends: u32,
    /// Requests per second.
    pub rate: u32,
    pub traffic: Traffic,
    pub events: Vec<Event>,
}

impl Episode {
    /// This many consecutive seeds have every theme at every rate.
    pub const ROUND: u64 = (THEMES.len() * RATES.len()) as u64;

    /// The seed's position in its round fixes the theme and the rate. A third of the fleets without a DNS name run on
    /// Kubernetes.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let position = (seed % Self::ROUND) as usize;
        let theme = THEMES[position / RATES.len()];
        // A theme's two variants alternate from one rate to the next, and from one round to the next.
        let variant = (position + (seed / Self::ROUND % 2) as usize) % 2;
        let on_pods = choose(&mut rng, &[FleetKind::Kubernetes, FleetKind::KubernetesScaled]);
        let fleet = choose(&mut rng, &[FleetKind::TwoClouds, FleetKind::ThreeClouds, on_pods]);
        let deploy = choose(&mut rng, &[EventKind::RollingDeploy, EventKind::BlueGreen, EventKind::ReplacedPod]);
        let mut alone =
            |kind: EventKind| vec![Event { kind, start_s: WARM_UP_S, seconds: rng.random_range(kind.seconds()) }];
        let events = match theme {
            Theme::NoFault => Vec::new(),
            Theme::HiddenErrors => alone([EventKind::HiddenErrors, EventKind::BadPod][variant]),
            Theme::HiddenFailingWrites => alone(EventKind::HiddenFailingWrites),
            Theme::HiddenHang => alone([EventKind::HiddenHang, EventKind::HiddenHungBackend][variant]),
            Theme::CutBodiesOrDeploy => alone([EventKind::CutBodies, deploy][variant]),
            Theme::Mixed => mixed_events(fleet, &mut rng),
            Theme::DnsName => return Self::with_dns_name(seed, &mut rng),
        };
        let write_percent =
            if theme == Theme::HiddenFailingWrites { FAILING_WRITE_PERCENTS[variant] } else { WRITE_PERCENT };
        let traffic = Traffic::Realistic { write_percent };
        Self { seed, fleet, backends: rng.random_range(2..=4), rate: RATES[position % RATES.len()], traffic, events }
    }

    /// Each request has a TLS handshake, so the rates are lower. The first event meets a cached answer of any age.
    fn with_dns_name(seed: u64, rng: &mut StdRng) -> Self {
        let mut kinds = EventKind::value_variants().to_vec();
        kinds.retain(|kind| kind.is_on_way_in());
        let kind = choose(rng, &[&kinds[..], &[EventKind::HungCloud]].concat());
        let first =
            Event { kind, start_s: WARM_UP_S + rng.random_range(0..10), seconds: rng.random_range(kind.seconds()) };
        let mut events = vec![first];
        if rng.random_ratio(2, 3) {
            kinds.retain(|other| first.kind != EventKind::HungCloud && !other.conflicts_with(first.kind));
            kinds.extend(EventKind::BEHIND_EDGES);
            let kind = choose(rng, &kinds);
            let start_s = first.start_s + rng.random_range(0..first.seconds);
            events.push(Event { kind, start_s, seconds: rng.random_range(kind.seconds()) });
        }
        let traffic = Traffic::Realistic { write_percent: WRITE_PERCENT };
        Self { seed, fleet: FleetKind::DnsName, backends: 2, rate: choose(rng, &RATES[..3]), traffic, events }
    }

    /// The episode that measures how far retries multiply the load on failing backends.
    pub fn for_amplification() -> Self {
        let event = Event { kind: EventKind::FailedDependency, start_s: WARM_UP_S, seconds: 30 };
        Self {
            seed: 0,
            fleet: FleetKind::TwoClouds,
            backends: 2,
            rate: 10,
            traffic: Traffic::Plain,
            events: vec![event],
        }
    }

    /// Whether it has events, and all are of such a kind.
    pub fn has_only(&self, is_wanted: fn(EventKind) -> bool) -> bool {
        !self.events.is_empty() && self.events.iter().all(|event| is_wanted(event.kind))
    }

    pub fn event(&self, kind: EventKind) -> Option<&Event> {
        self.events.iter().find(|event| event.kind == kind)
    }
}

/// Two thirds are pairs that overlap.
fn mixed_events(fleet: FleetKind, rng: &mut StdRng) -> Vec<Event> {
    let mut kinds = EventKind::value_variants().to_vec();
    kinds.retain(|kind| !kind.is_on_way_in() && !kind.is_hidden());
    kinds.retain(|kind| fleet.has_pods() || *kind != EventKind::BrokenSideService);

    let kind = choose(rng, &kinds);
    let first = Event { kind, start_s: WARM_UP_S, seconds: rng.random_range(kind.seconds()) };
    let mut events = vec![first];
    if rng.random_ratio(2, 3) {
        kinds.retain(|other| !other.conflicts_with(first.kind));
        let kind = choose(rng, &kinds);
        let start_s = first.start_s + rng.random_range(0..first.seconds);
        events.push(Event { kind, start_s, seconds: rng.random_range(kind.seconds()) });
    }
    events
}

fn choose<T: Copy>(rng: &mut StdRng, options: &[T]) -> T {
    options[rng.random_range(0..options.len())]
}

fn write_name(value: &impl ValueEnum, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    out.write_str(value.to_possible_value().ok_or(fmt::Error)?.get_name())
}

impl fmt::Display for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, out)
    }
}

impl fmt::Display for FleetKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, out)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, out)
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "seed {}: {}, {} backends each, {} requests/s", self.seed, self.fleet, self.backends, self.rate)?;
        if let Traffic::Realistic { write_percent } = self.traffic {
            write!(out, ", {write_percent}% writes")?;
        }
        for Event { kind, start_s, seconds } in &self.events {
            write!(out, "; {kind} at {start_s} s for {seconds} s")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_drawn_alone_and_unless_hidden_in_overlapping_pairs() {
        let episodes: Vec<Episode> = (0..6_000).map(Episode::draw).collect();
        for kind in EventKind::value_variants() {
            let is_drawn =
                |count| episodes.iter().any(|episode| episode.events.len() == count && episode.event(*kind).is_some());
            assert!(is_drawn(1), "{kind}");
            assert_eq!(is_drawn(2), !kind.is_hidden(), "{kind}");
        }
        for episode in &episodes {
            assert_eq!(*episode, Episode::draw(episode.seed));
            assert!(episode.events.iter().all(|event| episode.events[0].covers(Duration::from_secs(event.start_s))));
        }
    }

    #[test]
    fn two_rounds_have_no_fault_and_each_hidden_one_at_every_rate() {
        let episodes: Vec<Episode> = (0..2 * Episode::ROUND).map(Episode::draw).collect();
        for rate in RATES {
            let at_rate = || episodes.iter().filter(|episode| episode.rate == rate);
            assert!(at_rate().any(|episode| episode.events.is_empty()));
            for kind in EventKind::value_variants().iter().filter(|kind| kind.is_hidden()) {
                assert!(at_rate().any(|episode| episode.event(*kind).is_some()), "{kind} at {rate}");
            }
            for write_percent in FAILING_WRITE_PERCENTS {
                assert!(at_rate().any(|episode| episode.traffic == Traffic::Realistic { write_percent }));
            }
        }
    }
}
