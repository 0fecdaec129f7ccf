//! The faults of one run: their targets, timing and effects. This is the ground truth that verdicts are checked
//! against.

use crate::regions::{region_named, server_regions};
use crate::scenario::{FailureMode, Fault, FaultKind, Scenario};
use crate::units::{MILLI, Nanos, SECOND, Share, Span};
use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidegate_detector::probe::ProbeKind;
use tidegate_domain::{EdgeIx, EndpointIx, Fleet, GroupIx, ProviderIx, RegionIx, Scope, ServiceIx, VantageIx};

/// The target of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultTarget {
    Provider(ProviderIx),
    Region(RegionIx),
    Endpoint(EndpointIx),
    /// All endpoints of one service in a region.
    Service(ServiceIx, RegionIx),
    Vantage(VantageIx),
    /// All proxies of a client group.
    Edge(EdgeIx),
    /// All servers, where there are several.
    Server,
    /// One server of several.
    OneServer(usize),
    /// The leader when the fault begins. Until then it may be any server.
    Leader,
    /// The leader's provider when the fault begins.
    LeaderProvider,
    Everything,
}

/// The source side of a broken path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathSource {
    Location(FaultTarget),
    Group(GroupIx),
}

/// The provider or region with this name.
fn location_named(fleet: &Fleet, name: &str) -> Option<FaultTarget> {
    let provider = fleet.providers.iter().position(|p| p.name.as_str() == name);
    provider.map(|i| FaultTarget::Provider(i.into())).or_else(|| region_named(fleet, name).map(FaultTarget::Region))
}

impl PathSource {
    fn named(fleet: &Fleet, name: &str) -> Option<Self> {
        let group = || fleet.groups.iter().position(|g| g.name.as_str() == name).map(|i| Self::Group(i.into()));
        location_named(fleet, name).map(Self::Location).or_else(group)
    }
    /// A client group is located in every region with its area and jurisdiction.
    pub(crate) fn has_region(self, fleet: &Fleet, region: RegionIx) -> bool {
        match self {
            Self::Location(target) => target.has_region(fleet, region),
            Self::Group(g) => {
                let (group, region) = (&fleet.groups[g.at()], &fleet.regions[region.at()]);
                (region.area, region.jurisdiction) == (group.area, group.jurisdiction)
            }
        }
    }
}

/// A fault of this run.
#[derive(Debug, Clone)]
pub(crate) struct PlannedFault {
    pub(crate) fault: Fault,
    pub(crate) target: FaultTarget,
    pub(crate) how: FailureMode,
    /// The source, for a path fault.
    pub(crate) side: Option<PathSource>,
    /// The smaller side of a split.
    pub(crate) minority: Vec<RegionIx>,
    /// Whether every server is on that side or in an affected region.
    pub(crate) with_server: bool,
    pub(crate) begins: Nanos,
    /// Repair time. Equals `begins` if there is nothing to repair.
    pub(crate) ends: Nanos,
    pub(crate) active: bool,
}

impl PlannedFault {
    /// Duration within a run that ends at `end`. A fault without its own end lasts until then.
    pub(crate) fn lasts(&self, end: Nanos) -> Nanos {
        let to = if self.ends > self.begins { self.ends.min(end) } else { end };
        to.saturating_sub(self.begins)
    }

    /// Whether the fault affects a region or the paths from it.
    pub(crate) fn touches(&self, fleet: &Fleet, location: RegionIx) -> bool {
        let at_source = self.side.is_some_and(|s| s.has_region(fleet, location));
        at_source || self.minority.contains(&location) || self.target.has_region(fleet, location)
    }
}

/// The warm-up period, during which no fault may start.
pub(crate) const SETTLE: Nanos = 30_000_000_000;

fn draw(rng: &mut StdRng, span: Span) -> Nanos {
    rng.random_range(span.from..=span.to)
}

/// Draws this seed's faults, ordered by start time. `servers` gives each server's region.
pub(crate) fn plan(
    scenario: &Scenario,
    fleet: &Fleet,
    servers: &[RegionIx],
    rng: &mut StdRng,
) -> Result<Vec<PlannedFault>> {
    let positioned: Vec<(String, &Fault)> = scenario.spec.faults_with_position().collect();
    let (named, drawn) = positioned.split_at(scenario.spec.faults.len());
    let mut faults = named.to_vec();
    for _ in 0..scenario.spec.random.as_ref().map_or(0, |r| r.count) {
        faults.push(drawn[rng.random_range(0..drawn.len())].clone());
    }
    let all =
        faults.into_iter().map(|(position, fault)| planned(fault, scenario, fleet, servers, rng).context(position));
    let mut all = all.collect::<Result<Vec<PlannedFault>>>()?;
    all.sort_by_key(|f| f.begins);
    Ok(all)
}

/// Every fault in the file once, including random ones, each as early and as long as possible.
pub(crate) fn longest(scenario: &Scenario, fleet: &Fleet) -> Result<Vec<PlannedFault>> {
    // The target is random, but its kind is not.
    let (mut rng, servers) = (StdRng::seed_from_u64(0), server_regions(scenario, fleet)?);
    let longest = |(position, fault): (String, &Fault)| {
        let mut planned = planned(fault, scenario, fleet, &servers, &mut rng).context(position)?;
        (planned.begins, planned.ends) = (fault.at.from, fault.at.from + fault.lasts.to);
        Ok(planned)
    };
    scenario.spec.faults_with_position().map(longest).collect()
}

/// Draws one fault's target, failure mode and times.
fn planned(
    fault: &Fault,
    scenario: &Scenario,
    fleet: &Fleet,
    servers: &[RegionIx],
    rng: &mut StdRng,
) -> Result<PlannedFault> {
    let target = resolve_target(fault, fleet, servers.len(), rng)?;
    if scenario.spec.gossip_only {
        use FaultTarget::{Everything, Provider, Region, Vantage};
        let has_members = matches!(target, Provider(_) | Region(_) | Vantage(_) | Everything);
        let needs_targets =
            fault.what.is_degradation() || matches!(fault.what, FaultKind::Follows | FaultKind::Api | FaultKind::Stall);
        ensure!(
            has_members && !needs_targets,
            "not possible with `gossipOnly`, which has neither a server nor targets"
        );
    }
    let minority =
        if fault.what == FaultKind::Split { partition_side(fault, target, fleet, servers, rng)? } else { Vec::new() };
    let modes = [FailureMode::Refuse, FailureMode::Hang, FailureMode::BlackHole, FailureMode::Err];
    let how = if fault.how == FailureMode::Any { modes[rng.random_range(0..modes.len())] } else { fault.how };
    let begins = draw(rng, fault.at);
    let ends = begins + draw(rng, fault.lasts);
    let side = fault.from.as_deref().map(|name| {
        let groups: Vec<&str> = fleet.groups.iter().map(|g| g.name.as_str()).collect();
        let groups = groups.join(", ");
        let unknown = || format!("`from: {name}` is not a provider, a region or one of the client groups {groups}");
        PathSource::named(fleet, name).with_context(unknown)
    });
    let (side, fault) = (side.transpose()?, fault.clone());
    let mut planned =
        PlannedFault { fault, target, how, side, minority, with_server: false, begins, ends, active: false };
    planned.with_server = servers.iter().all(|location| planned.touches(fleet, *location));
    Ok(planned)
}

/// The target's region plus others drawn from those with vantages.
fn partition_side(
    fault: &Fault,
    target: FaultTarget,
    fleet: &Fleet,
    servers: &[RegionIx],
    rng: &mut StdRng,
) -> Result<Vec<RegionIx>> {
    let first = match target {
        FaultTarget::Region(r) => r,
        FaultTarget::OneServer(server) => servers[server],
        _ => servers[0],
    };
    let mut others: Vec<RegionIx> = (0..fleet.regions.len())
        .map(RegionIx::from)
        .filter(|r| *r != first && fleet.vantages.iter().any(|v| v.region == *r))
        .collect();
    let wanted = fault.regions as usize;
    ensure!(wanted <= others.len(), "regions: {wanted} is too many: the other side would have no vantage");
    let mut minority = vec![first];
    while minority.len() < wanted {
        minority.push(others.swap_remove(rng.random_range(0..others.len())));
    }
    Ok(minority)
}

/// Resolves a name such as `server-2`. Servers are numbered from 1.
fn server_named(name: &str, servers: usize) -> Option<FaultTarget> {
    let number: usize = name.strip_prefix("server-")?.parse().ok()?;
    (1..=servers).contains(&number).then(|| FaultTarget::OneServer(number - 1))
}

fn resolve_target(fault: &Fault, fleet: &Fleet, servers: usize, rng: &mut StdRng) -> Result<FaultTarget> {
    let of = fault.of.as_str();
    let serving: Vec<RegionIx> = (0..fleet.regions.len())
        .map(RegionIx::from)
        .filter(|r| fleet.endpoints.iter().any(|e| e.region == *r))
        .collect();
    let mut clouds: Vec<ProviderIx> = serving.iter().map(|r| fleet.provider_of(*r)).collect();
    clouds.dedup();
    let named = |name: &str| {
        let vantage = fleet.vantages.iter().position(|v| v.name.as_str() == name);
        let endpoint = fleet.endpoints.iter().position(|e| e.name.as_str() == name);
        let service = || {
            let (service, region) = name.split_once(" in ")?;
            let service = fleet.services.iter().position(|s| s.name.as_str() == service)?;
            Some(FaultTarget::Service(service.into(), region_named(fleet, region)?))
        };
        let edge = name.strip_prefix(Scope::GROUP_PREFIX).and_then(|group| fleet.ingress.edge(group));
        location_named(fleet, name)
            .or_else(service)
            .or_else(|| edge.map(FaultTarget::Edge))
            .or_else(|| vantage.map(|i| FaultTarget::Vantage(i.into())))
            .or_else(|| endpoint.map(|i| FaultTarget::Endpoint(i.into())))
    };
    let mut pick = |n: usize| rng.random_range(0..n);
    let several = servers > 1;
    let found = match of {
        "any-provider" => FaultTarget::Provider(clouds[pick(clouds.len())]),
        "any-region" => FaultTarget::Region(serving[pick(serving.len())]),
        "any-endpoint" => FaultTarget::Endpoint(pick(fleet.endpoints.len()).into()),
        "any-vantage" => FaultTarget::Vantage(pick(fleet.vantages.len()).into()),
        "server" => FaultTarget::Server,
        "any-server" if several => FaultTarget::OneServer(pick(servers)),
        "driver" if several => FaultTarget::Leader,
        "driver-provider" if several => FaultTarget::LeaderProvider,
        "everything" => FaultTarget::Everything,
        name => match server_named(name, servers).filter(|_| several).or_else(|| named(name)) {
            Some(found) => found,
            None => bail!(
                "`of: {name}` is not in the fleet: name a provider, region, vantage, endpoint, `group:NAME` or \
                 `SERVICE in REGION`, or write any-provider, any-region, any-endpoint, any-vantage, server or \
                 everything; with `servers`, also server-1 and so on, any-server, driver or driver-provider"
            ),
        },
    };
    fits(fault, found, fleet)?;
    Ok(found)
}

/// Checks that the fault applies to this kind of target.
fn fits(fault: &Fault, found: FaultTarget, fleet: &Fleet) -> Result<()> {
    let (of, what) = (&fault.of, fault.what);
    let server = matches!(found, FaultTarget::Server | FaultTarget::OneServer(_) | FaultTarget::Leader);
    let process = server || matches!(found, FaultTarget::Vantage(_) | FaultTarget::Everything);
    let location = matches!(found, FaultTarget::Provider(_) | FaultTarget::Region(_));
    let fits = match what {
        FaultKind::Down | FaultKind::Cut if found == FaultTarget::LeaderProvider => true,
        FaultKind::Down if matches!(found, FaultTarget::Edge(_)) => true,
        FaultKind::Down | FaultKind::Slow | FaultKind::Errors | FaultKind::Lies => {
            location || matches!(found, FaultTarget::Endpoint(_) | FaultTarget::Service(..))
        }
        FaultKind::Crash | FaultKind::Pause | FaultKind::Clock => process,
        FaultKind::Mute | FaultKind::Deaf | FaultKind::GossipCut | FaultKind::Lossy => process,
        FaultKind::Cut | FaultKind::Path | FaultKind::Follows => location,
        FaultKind::Split => matches!(found, FaultTarget::Region(_) | FaultTarget::Server | FaultTarget::OneServer(_)),
        FaultKind::Api => matches!(found, FaultTarget::Provider(_)),
        FaultKind::Stall => found == FaultTarget::Everything,
        FaultKind::StoreAway => server,
        FaultKind::StoreFull | FaultKind::StoreStall => found == FaultTarget::Server,
    };
    ensure!(fits, "does not fit `of: {of}`: {}", what.valid_targets());
    if let (FaultKind::Api, FaultTarget::Provider(p)) = (what, found) {
        let is_probed = fleet.apis.iter().any(|a| a.provider == p);
        let name = &fleet.providers[p.at()].name;
        let fix = "give the Provider an `apiStatus`, or set `apis: true` in a generated fleet";
        ensure!(is_probed, "`of: {of}`: the API of {name} is not probed; {fix}");
    }
    Ok(())
}

impl FaultTarget {
    pub(crate) fn has_region(self, fleet: &Fleet, region: RegionIx) -> bool {
        match self {
            Self::Provider(p) => fleet.provider_of(region) == p,
            Self::Region(r) => r == region,
            Self::Everything | Self::LeaderProvider => true,
            Self::Endpoint(_) | Self::Service(..) | Self::Vantage(_) | Self::Edge(_) => false,
            Self::Server | Self::OneServer(_) | Self::Leader => false,
        }
    }
    pub(crate) fn has_endpoint(self, fleet: &Fleet, endpoint: EndpointIx) -> bool {
        let endpoint_spec = &fleet.endpoints[endpoint.at()];
        self == Self::Endpoint(endpoint) || self.has_service(fleet, endpoint_spec.service, endpoint_spec.region)
    }
    /// Whether it covers all of a service's endpoints in a region.
    pub(crate) fn has_service(self, fleet: &Fleet, service: ServiceIx, region: RegionIx) -> bool {
        self == Self::Service(service, region) || self.has_region(fleet, region)
    }
    /// A provider, a region, or one service there.
    pub(crate) fn is_location(self) -> bool {
        matches!(self, Self::Provider(_) | Self::Region(_) | Self::Service(..))
    }
    /// Processes are numbered vantages first, then servers. `servers` gives each server's region.
    pub(crate) fn has_process(self, fleet: &Fleet, servers: &[RegionIx], process: usize) -> bool {
        let server = process.checked_sub(fleet.vantages.len());
        match self {
            Self::Vantage(v) => v.at() == process,
            Self::Server | Self::Leader => server.is_some(),
            Self::OneServer(one) => server == Some(one),
            Self::Everything => true,
            Self::Provider(_) | Self::Region(_) | Self::LeaderProvider => {
                let location = server.map_or_else(|| fleet.vantages[process].region, |server| servers[server]);
                self.has_region(fleet, location)
            }
            Self::Endpoint(_) | Self::Service(..) | Self::Edge(_) => false,
        }
    }
    pub(crate) fn name(self, fleet: &Fleet) -> String {
        match self {
            Self::Provider(p) => fleet.providers[p.at()].name.to_string(),
            Self::Region(r) => fleet.regions[r.at()].name.to_string(),
            Self::Endpoint(e) => fleet.endpoints[e.at()].name.to_string(),
            Self::Service(s, r) => format!("{} in {}", fleet.services[s.at()].name, fleet.regions[r.at()].name),
            Self::Vantage(v) => fleet.vantages[v.at()].name.to_string(),
            Self::Edge(edge) => Scope::Edge(edge).name(fleet),
            Self::Server => "the server".to_owned(),
            Self::OneServer(server) => format!("server-{}", server + 1),
            Self::Leader => "the leader".to_owned(),
            Self::LeaderProvider => "the leader's provider".to_owned(),
            Self::Everything => "everything".to_owned(),
        }
    }
}

/// A backend's processing time per request, drawn each time. Faults multiply it.
pub(crate) const WORK: std::ops::Range<Nanos> = MILLI / 2..3 * MILLI;
/// A lower bound on the time for which a prober waits.
const PROBE_TIMEOUT: Nanos = 250 * MILLI;

/// Whether this slowdown makes half of the answers time out, which is down rather than gray.
pub(crate) fn is_hanging(times: u32) -> bool {
    (WORK.start + WORK.end) / 2 * u64::from(times) >= PROBE_TIMEOUT
}

/// Whether a stall with this delay makes some probes and requests time out.
pub(crate) fn times_out(delay: Nanos) -> bool {
    delay + WORK.end >= PROBE_TIMEOUT
}

/// Draws the time that an answer waits for a stall. No answer waits beyond the stall's end.
pub(crate) fn stall_delay(faults: &[PlannedFault], now: Nanos, rng: &mut StdRng) -> Nanos {
    let stalls = faults.iter().filter(|f| f.active && f.fault.what == FaultKind::Stall);
    stalls.map(|f| rng.random_range(0..=f.fault.delay.0).min(f.ends.saturating_sub(now))).max().unwrap_or(0)
}

/// Whether a stall is so severe that proxies send no reports until it ends.
pub(crate) fn is_frozen(faults: &[PlannedFault]) -> bool {
    faults.iter().any(|f| f.active && f.fault.what == FaultKind::Stall && f.fault.delay.0 >= SECOND)
}

/// The state of the hosts in a region, regardless of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostState {
    Runs,
    /// Accepts connections but does nothing.
    Frozen,
    /// Nobody listens.
    Gone,
}

/// The state of the hosts in a region that are not simulated processes, such as etcd members.
pub(crate) fn host_state(faults: &[PlannedFault], fleet: &Fleet, location: RegionIx) -> HostState {
    let state = |f: &PlannedFault| match (f.fault.what, f.how) {
        (FaultKind::Down, FailureMode::Refuse) => HostState::Gone,
        (FaultKind::Crash, _) if f.target == FaultTarget::Everything => HostState::Gone,
        (FaultKind::Down, FailureMode::Hang) => HostState::Frozen,
        (FaultKind::Pause, _) if f.target == FaultTarget::Everything => HostState::Frozen,
        _ => HostState::Runs,
    };
    let here = faults.iter().filter(|f| f.active && f.target.has_region(fleet, location));
    here.map(state).find(|m| *m != HostState::Runs).unwrap_or(HostState::Runs)
}

/// How a backend handles a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    /// Answers `times` slower than normal, with an error in `error_ppm` of a million requests.
    Serves {
        times: u32,
        error_ppm: u32,
    },
    Refuses,
    Hangs,
    Errors,
}

/// An endpoint's behaviour under these faults. Network cuts are not considered here.
pub(crate) fn backend(faults: &[PlannedFault], fleet: &Fleet, endpoint: EndpointIx, kind: ProbeKind) -> Backend {
    let (mut times, mut error_ppm) = (1, 0);
    for f in faults.iter().filter(|f| f.active && f.target.has_endpoint(fleet, endpoint)) {
        match (f.fault.what, f.how) {
            (FaultKind::Down, FailureMode::Refuse | FailureMode::Any) => return Backend::Refuses,
            (FaultKind::Down, FailureMode::Hang | FailureMode::BlackHole) => return Backend::Hangs,
            (FaultKind::Down, FailureMode::Err) => return Backend::Errors,
            (FaultKind::Slow, _) => times = times.max(f.fault.times),
            (FaultKind::Errors, _) => error_ppm = error_ppm.max(f.fault.share.0),
            // The user path behaves like real requests.
            (FaultKind::Lies, _) if kind == ProbeKind::UserPath => {
                (times, error_ppm) = (times.max(f.fault.times), error_ppm.max(f.fault.share.0));
            }
            _ => {}
        }
    }
    Backend::Serves { times, error_ppm }
}

/// How an edge handles a connection. It shares the fate of its region's hosts, but not the errors of the backends there.
pub(crate) fn edge(faults: &[PlannedFault], fleet: &Fleet, edge: EdgeIx) -> Backend {
    let is_own = |f: &&PlannedFault| f.active && f.target == FaultTarget::Edge(edge);
    let region = fleet.ingress.edges[edge.at()].region;
    let host = region.map_or(HostState::Runs, |region| host_state(faults, fleet, region));
    match (faults.iter().find(is_own).map(|f| f.how), host) {
        (Some(FailureMode::Refuse | FailureMode::Any), _) | (_, HostState::Gone) => Backend::Refuses,
        (Some(FailureMode::Hang | FailureMode::BlackHole), _) | (_, HostState::Frozen) => Backend::Hangs,
        (Some(FailureMode::Err), HostState::Runs) => Backend::Errors,
        (None, HostState::Runs) => Backend::Serves { times: 1, error_ppm: 0 },
    }
}

/// How a provider's API handles a connection. It is outside all regions, so no other fault affects it.
pub(crate) fn api(faults: &[PlannedFault], provider: ProviderIx) -> Backend {
    let here =
        |f: &&PlannedFault| f.active && f.fault.what == FaultKind::Api && f.target == FaultTarget::Provider(provider);
    match faults.iter().find(here).map(|f| f.how) {
        None => Backend::Serves { times: 1, error_ppm: 0 },
        Some(FailureMode::Refuse | FailureMode::Any) => Backend::Refuses,
        Some(FailureMode::Hang | FailureMode::BlackHole) => Backend::Hangs,
        Some(FailureMode::Err) => Backend::Errors,
    }
}

/// The share of a group's requests that fail at an endpoint, in millionths. `gained_traffic` says whether the
/// endpoint's region has gained traffic since the `follows` fault with that index began.
pub(crate) fn failing(
    faults: &[PlannedFault],
    fleet: &Fleet,
    endpoint: EndpointIx,
    group: GroupIx,
    gained_traffic: impl Fn(usize) -> bool,
) -> u32 {
    let mut worst = 0;
    for (i, f) in faults.iter().enumerate().filter(|(_, f)| f.active) {
        let here = f.target.has_endpoint(fleet, endpoint);
        worst = worst.max(match f.fault.what {
            FaultKind::Down | FaultKind::Cut if here => Share::ALL,
            // Edges are on the larger side.
            FaultKind::Split if f.minority.contains(&fleet.endpoints[endpoint.at()].region) => Share::ALL,
            FaultKind::Path if here && f.side == Some(PathSource::Group(group)) => Share::ALL,
            FaultKind::Errors | FaultKind::Lies if here => f.fault.share.0,
            FaultKind::Follows if here || gained_traffic(i) => f.fault.share.0,
            _ => 0,
        });
    }
    worst
}

/// Whether the endpoint serves no outside clients, for any reason. An endpoint that only a server on the smaller side
/// of a partition cannot reach is not down.
pub(crate) fn is_down(faults: &[PlannedFault], fleet: &Fleet, endpoint: EndpointIx) -> bool {
    let dead = |f: &PlannedFault| f.fault.what.is_outage();
    let partitioned = |f: &PlannedFault| !f.with_server && f.minority.contains(&fleet.endpoints[endpoint.at()].region);
    faults.iter().any(|f| f.active && (partitioned(f) || dead(f) && f.target.has_endpoint(fleet, endpoint)))
}

/// Whether a fault makes a process count as unhealthy.
pub(crate) fn impairs(f: &PlannedFault, fleet: &Fleet, servers: &[RegionIx], process: usize) -> bool {
    use FaultKind::{Crash, Cut, Deaf, GossipCut, Lossy, Mute, Path, Pause, Split};
    // Members on opposite sides of a partition or broken path cannot reach each other.
    let at_source = match fleet.vantages.get(process) {
        Some(vantage) => f.side.is_some_and(|s| s.has_region(fleet, vantage.region)),
        None => f.touches(fleet, servers[process - fleet.vantages.len()]),
    };
    let hit = f.target.has_process(fleet, servers, process) || at_source || f.fault.what == FaultKind::Split;
    let own = matches!(f.fault.what, Crash | Pause | Mute | Deaf | GossipCut | Lossy | Cut | Split | Path);
    hit && (own || (f.fault.what == FaultKind::Down && f.how != FailureMode::Err))
}
