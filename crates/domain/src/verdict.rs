//! Health verdicts and other findings, with their evidence.

use crate::fleet::Fleet;
use crate::ids::{EdgeIx, EndpointIx, GroupIx, ProviderIx, RegionIx, ServiceIx, VantageIx};
use crate::time::{Millis, Mono};
use crate::units::Bps;

/// Health of an endpoint, region or provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Health {
    /// Most of the probers that have probed it get a response.
    Healthy,
    /// A quorum sees it slow or partly failing.
    Degraded,
    /// A quorum sees it failing.
    Down,
    /// No quorum either way. Weights stay unchanged.
    #[default]
    Unknown,
}
impl Health {
    /// The lower-case name, such as `down`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    Endpoint(EndpointIx),
    Region(RegionIx),
    Provider(ProviderIx),
}
impl Subject {
    /// `provider`, `region` or `endpoint`.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Self::Provider(_) => "provider",
            Self::Region(_) => "region",
            Self::Endpoint(_) => "endpoint",
        }
    }
}

impl Fleet {
    #[must_use]
    pub fn subject_name(&self, subject: Subject) -> String {
        match subject {
            Subject::Provider(p) => self.providers[p.at()].name.to_string(),
            Subject::Region(r) => self.regions[r.at()].name.to_string(),
            Subject::Endpoint(e) => self.endpoints[e.at()].name.to_string(),
        }
    }
}

/// How one voter was counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VoteKind {
    /// Sees it healthy.
    Up,
    /// Sees it slow.
    Slow,
    /// Sees the health check pass but the user path fail or be slow. Counts as `Slow`.
    UserPath,
    /// Sees it failing.
    Down,
    /// Has not probed it enough.
    Unseen,
    /// Not eligible: it has no fresh report.
    Stale,
    /// Not eligible: it reaches too few references, or reports failures that the others do not see ([`CutOffProber`]).
    CutOff,
    /// Not eligible: it reports its own observations as unreliable.
    Unreliable,
    /// Not eligible: its report is for another fleet revision.
    OtherRevision,
    /// Sees it failing or slow, but does not count: the fleet has no references, and it reaches no other provider.
    Isolated,
}

impl VoteKind {
    /// Whether this is a vote for gray failure.
    #[must_use]
    pub fn is_gray(self) -> bool {
        matches!(self, Self::Slow | Self::UserPath)
    }
}

/// One voter's vote, kept for the explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    pub vantage: VantageIx,
    pub kind: VoteKind,
    /// Age of the report at the time of the verdict, if there was a report.
    pub age: Option<Millis>,
}

/// The evidence that a prober is cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CutOffCause {
    /// It reaches too few references.
    References { reached: u8 },
    /// It reports nearly all of its targets as failing, across several providers, while other probers see them healthy.
    Contradicted {
        /// Targets that it reports as failing and others see healthy.
        failing: u32,
        /// Targets outside its own region that it has probed.
        targets: u32,
        /// Number of providers among the `failing` targets.
        providers: u16,
        /// Minimum number of other probers that see each of those targets healthy.
        others: u16,
    },
}

/// A prober whose report is fresh but whose votes are ignored, because it is cut off itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CutOffProber {
    pub vantage: VantageIx,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    pub cause: CutOffCause,
    /// During recovery: when the evidence against it ended.
    pub healthy_since: Option<Mono>,
}

/// The side from which a region is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathFrom {
    /// The probers near a client group. That group's weights follow the finding.
    Group(GroupIx),
    /// The probers in one provider. The finding is reported but does not affect weights.
    Provider(ProviderIx),
}

/// A region, or one service in it, that one side cannot reach. It is not a verdict, and affects only that side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PathFailure {
    pub from: PathFrom,
    pub to: RegionIx,
    /// The service that is unreachable there. `None` means every service.
    pub service: Option<ServiceIx>,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    /// When that side began to see it healthy again without interruption.
    pub healthy_since: Option<Mono>,
    /// How often it recently ended and began again.
    pub recoveries: u8,
    /// Probers on that side that see it failing.
    pub failing: u16,
    /// Eligible probers on that side.
    pub near: u16,
    /// Probers elsewhere that see it healthy.
    pub healthy: u16,
    /// Eligible probers elsewhere.
    pub elsewhere: u16,
}

impl PathFailure {
    /// How long that side must see it healthy for the failure to end. It grows like a flapping endpoint's.
    #[must_use]
    pub fn recovery_delay(&self, up_after: Millis) -> Millis {
        EndpointHealth { health: Health::Down, recoveries: self.recoveries, ..EndpointHealth::default() }
            .recovery_delay(up_after)
    }

    /// The entry of the sorted `paths` with exactly this side, region and service.
    #[must_use]
    pub fn find(paths: &[Self], from: PathFrom, to: RegionIx, service: Option<ServiceIx>) -> Option<&Self> {
        paths.binary_search_by_key(&(from, to, service), |p| (p.from, p.to, p.service)).ok().map(|at| &paths[at])
    }

    /// The entry of the sorted `paths` that keeps `group` from reaching `service` in `region`.
    #[must_use]
    pub fn blocking(paths: &[Self], group: GroupIx, service: ServiceIx, region: RegionIx) -> Option<&Self> {
        let find = |service| Self::find(paths, PathFrom::Group(group), region, service);
        find(None).or_else(|| find(Some(service)))
    }
}

/// A region that one side sees failing while the last reports from elsewhere show it healthy. It becomes a path failure
/// once newer reports from elsewhere confirm that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SuspectedPath {
    pub from: PathFrom,
    pub to: RegionIx,
    /// Start of the uninterrupted suspicion, by the server's monotonic clock.
    pub since: Mono,
}

/// In a large fleet, fewer than half of the vantages outside a provider are, or recently were, reporting. A quorum
/// among those few is not yet a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LowVisibility {
    pub provider: ProviderIx,
    /// Failure votes count from this time on. `None` while too few vantages are reporting.
    pub until: Option<Mono>,
}

/// A passive health check failure: edges see a service in one region as degraded or failing on real requests,
/// regardless of what probers see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PassiveFailure {
    pub service: ServiceIx,
    pub region: RegionIx,
    /// Degraded or Down. Healthy means that it has ended and is kept only to detect a relapse.
    pub health: Health,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    /// When edges last observed the failure.
    pub last_seen: Mono,
    /// How many times it recurred soon after ending.
    pub relapses: u8,
    /// Edges that reported it most recently.
    pub affected: u32,
    /// Total edges that sent enough requests.
    pub edges: u32,
    /// The error rate of their requests.
    pub rate: Bps,
}

/// An endpoint that fails passive health checks while its siblings are healthy. Only this endpoint is ejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outlier {
    pub endpoint: EndpointIx,
    /// The failure details. The service and region are the endpoint's.
    pub failure: PassiveFailure,
}
impl Outlier {
    /// Whether the endpoint is currently ejected. If not, the entry is kept only to detect a relapse.
    #[must_use]
    pub fn is_ejected(&self) -> bool {
        matches!(self.failure.health, Health::Degraded | Health::Down)
    }
}

/// A region that took over a service's traffic from a region failing passive health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diversion {
    pub service: ServiceIx,
    /// The region that the traffic left.
    pub from: RegionIx,
    /// The region that received it.
    pub to: RegionIx,
    /// When it first received traffic, by the server's monotonic clock.
    pub since: Mono,
    /// When it last received more.
    pub at: Mono,
    /// Its error rate when the first traffic arrived. Zero if edges had no measurements.
    pub baseline: Bps,
}

/// A failure that followed the traffic to another region, which means that the requests or the load cause it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FollowedFailure {
    pub service: ServiceIx,
    /// The region that the traffic left.
    pub from: RegionIx,
    /// The region where the failure is most visible.
    pub to: RegionIx,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    /// No new passive health check failure is recorded for the service until this time.
    pub until: Mono,
    /// The error rate in the original region.
    pub origin_rate: Bps,
    /// The error rate in the new region.
    pub rate: Bps,
}

/// A fault of one service in one region that this server saw begin, and that has lasted less than a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortFault {
    pub service: ServiceIx,
    pub region: RegionIx,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    /// When all that failed began to pass its checks again without interruption.
    pub passing_since: Option<Mono>,
    /// Proxies report their load, and have reported no errors there. Such a fault does not count as a flap.
    pub is_harmless: bool,
}

impl ShortFault {
    /// A fault that lasts this long is an outage.
    pub const LENGTH_MAX: Millis = Millis(60_000);

    /// When the checks will have passed for `up_after`, and for half of the fault's length. `None` while they fail.
    #[must_use]
    pub fn ends(&self, up_after: Millis) -> Option<Mono> {
        let passing_since = self.passing_since?;
        let half = Millis(passing_since.since(self.since).0 / 2);
        Some(passing_since + up_after.max(half))
    }

    /// The entry of the sorted `faults` for this service and region.
    #[must_use]
    pub fn find(faults: &[Self], service: ServiceIx, region: RegionIx) -> Option<&Self> {
        faults.binary_search_by_key(&(service, region), |f| (f.service, f.region)).ok().map(|at| &faults[at])
    }
}

/// The evidence that a provider's API is impaired.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApiCause {
    /// A quorum of the probers outside the provider sees it failing.
    Probed {
        /// When they began to see it healthy again without interruption.
        healthy_since: Option<Mono>,
        /// Probers that see it failing.
        failing: u16,
        /// Eligible probers.
        eligible: u16,
        /// Probers outside the provider that probe it.
        voters: u16,
    },
    /// The operator `by` declared it impaired ([`crate::ApiOverride`]).
    Override { by: String, reason: String },
}

/// A gossip partition: this server has lost contact with probers whose regions are healthy, so the problem is
/// connectivity to the probers rather than an outage.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    /// Lost probers whose regions are healthy, sorted by index.
    pub lost: Vec<VantageIx>,
}

/// A provider whose API is impaired, even if its traffic is healthy. Only safety moves may change anything there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiImpairment {
    pub provider: ProviderIx,
    /// Start time, by the server's monotonic clock.
    pub since: Mono,
    pub cause: ApiCause,
}

/// A verdict with its evidence. docs/concepts/detection.md states the votes that each verdict needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub subject: Subject,
    pub health: Health,
    /// When the verdict last changed, by the server's monotonic clock.
    pub since: Mono,
    /// Number of voters: the vantages outside the subject, and those inside it if the verdict rests on them.
    pub voters: u16,
    /// Number of eligible voters.
    pub eligible: u16,
    /// Number of eligible voters that agree with `health`.
    pub agreeing: u16,
    /// Number of providers among the agreeing voters.
    pub agreeing_providers: u16,
    /// One per voter, sorted by vantage; empty for Healthy endpoints. For a region or provider, each vote is what that
    /// vantage alone would conclude, using the same failure thresholds.
    pub votes: Vec<Vote>,
}

/// A verdict on a probed edge. It is Down if all its addresses are. It never counts towards a verdict on a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EdgeVerdict {
    pub edge: EdgeIx,
    pub health: Health,
    /// When the verdict last changed, by the server's monotonic clock.
    pub since: Mono,
    /// Number of eligible voters.
    pub eligible: u16,
    /// Number of eligible voters that agree with `health`.
    pub agreeing: u16,
    /// One per voter, sorted by vantage. Empty while the edge is Healthy.
    pub votes: Vec<Vote>,
}

/// An observed problem that is not a global verdict on a location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// One of `prober`, `path`, `place` (a service in a region), `region`, `endpoint`, `service`, `api` and `gossip`.
    pub kind: &'static str,
    /// The affected object, such as the prober `aws-1`.
    pub name: String,
    /// The service and region of a `place`.
    pub site: Option<(ServiceIx, RegionIx)>,
    /// A label such as `cut off`. The labels are values in the API, and must not change.
    pub status: &'static str,
    pub since: Mono,
    pub evidence: String,
}

/// Describes a user path failure seen by `affected` of `eligible` vantages. A cycle's hashed output may contain it.
#[must_use]
pub fn user_path_message(affected: usize, eligible: usize) -> String {
    format!("the health check passes but the user path fails or is slow at {affected} of {eligible} vantages")
}

impl Verdict {
    /// Whether probers support the verdict: two thirds of the eligible ones, from at least two providers. A minority
    /// does not count as evidence.
    #[must_use]
    pub fn is_by_probers(&self) -> bool {
        self.agreeing_providers >= 2 && u32::from(self.agreeing) * 3 >= u32::from(self.eligible) * 2
    }

    /// Describes the evidence from probers, edges or both, without a full stop. `found` comes from the planner's
    /// `why::findings`.
    #[must_use]
    pub fn evidence(&self, fleet: &Fleet, found: &[Finding]) -> String {
        let votes = self.vote_summary(fleet);
        let mut parts = Vec::new();
        if self.is_by_probers() {
            parts.push(votes.clone());
        }
        if !matches!(self.health, Health::Healthy | Health::Unknown) {
            parts.extend(self.evidence_from_edges(fleet, found));
        }
        if parts.is_empty() { votes } else { parts.join("; ") }
    }

    /// Describes the passive failures in the subject's location, and the ejection of the subject itself.
    fn evidence_from_edges(&self, fleet: &Fleet, found: &[Finding]) -> Vec<String> {
        let failures = found.iter().filter_map(|f| {
            let (service, region) = f.site?;
            let is_here = match self.subject {
                Subject::Provider(provider) => fleet.provider_of(region) == provider,
                Subject::Region(own) => region == own,
                // Failures of another service in the same region are not evidence about this endpoint.
                Subject::Endpoint(e) => {
                    let endpoint = &fleet.endpoints[e.at()];
                    endpoint.region == region && endpoint.service == service
                }
            };
            is_here.then(|| format!("{} is {}: {}", fleet.services[service.at()].name, f.status, f.evidence))
        });
        let is_own_ejection = |f: &&Finding| match self.subject {
            Subject::Endpoint(e) => f.kind == "endpoint" && f.name == fleet.endpoints[e.at()].name.as_str(),
            Subject::Region(_) | Subject::Provider(_) => false,
        };
        let ejections = found.iter().filter(is_own_ejection).map(|f| format!("it is {}: {}", f.status, f.evidence));
        failures.chain(ejections).collect()
    }
}

/// The stored verdict of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EndpointHealth {
    pub health: Health,
    /// When the verdict last changed.
    pub since: Mono,
    /// While not yet Healthy: when a quorum began to see it healthy without interruption.
    pub healthy_since: Option<Mono>,
    /// How often it recently recovered from failing its health checks, at most [`Self::RECOVERIES_MAX`]. A
    /// [harmless](ShortFault::is_harmless) fault does not count.
    pub recoveries: u8,
}
impl EndpointHealth {
    pub const RECOVERIES_MAX: u8 = 5;

    /// Whether it is Down again soon after recovering.
    #[must_use]
    pub fn is_held_down(&self) -> bool {
        self.health == Health::Down && self.recoveries > 0
    }
    /// How long it must pass its checks to recover. A hold-down starts at four times `up_after`, because a prober that
    /// has seen earlier failures takes longer to report the next, which makes a flapping endpoint's good periods look
    /// longer than they are. It then doubles.
    #[must_use]
    pub fn recovery_delay(&self, up_after: Millis) -> Millis {
        let factor = if self.is_held_down() { 2 << self.recoveries.min(Self::RECOVERIES_MAX) } else { 1 };
        Millis(up_after.0.saturating_mul(factor))
    }
}
