//! Judges each step on the way to one DNS name, from the probers' reports and the edges' own requests.
//!
//! An edge cannot serve a name if either of these holds:
//!
//! - A majority of probers, and at least two, saw its listener or its backends fail in two rounds in a row.
//! - A class that it served has nearly only failures there for 3 s, while the same region serves another edge. That
//!   takes 15 requests at each.

use crate::observe::edge_rates::RateHistory;
use crate::protocol::entry::{ClassRate, NameReport};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    ClassIx, DnsName, DnsNameIx, EdgeIx, EntryFinding, Fleet, Health, Millis, Mono, PlannerState, RegionIx,
};

/// An edge's requests must fail, and another's succeed, in each of this many seconds.
const REQUEST_SECONDS: usize = 3;
/// And there must be this many of them, in thousandths.
const REQUESTS_MIN: u64 = 15_000;
/// Its successes are compared with those of this many seconds.
const USUAL_SECONDS: usize = 90;
/// The time that an edge's check of a silent backend may take.
const CHECK_TIME: Millis = Millis(4_000);

/// The way in to one DNS name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameEntry {
    /// Whether the host leads to the name.
    pub host: EntryFinding,
    /// By the server's name.
    pub dns_servers: BTreeMap<String, EntryFinding>,
    /// The permitted edges, by client group.
    pub edges: BTreeMap<String, EdgeEntry>,
    /// The classes whose backends no edge reached, each with the time by which all edges would have seen a recovery.
    pub shared_faults: BTreeMap<String, Mono>,
    /// The classes whose backends only one edge reached, each with the time by which that edge would have seen a shared
    /// fault too. If it loses them later, it has a fault of its own.
    pub last_edges: BTreeMap<String, Mono>,
    /// By client group: when a prober's latest answer for the host last led to it.
    pub given_out: BTreeMap<String, Mono>,
}

impl NameEntry {
    /// Describes each edge that cannot serve `name`.
    pub fn failure_messages(&self, name: &str) -> impl Iterator<Item = String> {
        self.edges.iter().filter_map(move |(group, edge)| edge.failure_message(group, name))
    }
}

/// One edge of a name. Each finding is the worst of its live addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EdgeEntry {
    pub listener: EntryFinding,
    /// By [`Fleet::backend_check_id`].
    pub backends: BTreeMap<u64, EntryFinding>,
    /// Why it cannot serve the name. Backends that no edge reaches are no fault of this one.
    pub failure: Option<EntryFinding>,
    /// Some of its addresses or classes still work.
    pub is_partial: bool,
    /// It is seen to serve the name.
    pub serves: bool,
}

impl EdgeEntry {
    #[must_use]
    pub fn failure_message(&self, group: &str, name: &str) -> Option<String> {
        let part = if self.is_partial { "all users of " } else { "" };
        Some(format!("edge {group} cannot serve {part}{name}: {}", self.failure?.description()))
    }
}

/// An eligible prober with a current report.
pub(super) struct Voter<'a> {
    pub(super) region: RegionIx,
    pub(super) report: &'a NameReport,
}

/// The verdicts on one address.
struct Address {
    listener: EntryFinding,
    backends: BTreeMap<u64, EntryFinding>,
}

impl Address {
    /// `checks` are those of one class. Any of its regions is enough.
    fn reach(&self, checks: &[u64]) -> EntryFinding {
        checks.iter().filter_map(|id| self.backends.get(id)).copied().min().unwrap_or_default()
    }
}

pub(super) struct Ballot<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) state: &'a PlannerState,
    pub(super) rates: &'a RateHistory,
    pub(super) name: DnsNameIx,
    pub(super) voters: Vec<Voter<'a>>,
    /// Between rounds of probes.
    pub(super) interval: Millis,
}

/// A failure before an untried step, and that before a pass.
fn worst(findings: impl Iterator<Item = EntryFinding>) -> EntryFinding {
    findings.max_by_key(|finding| (*finding != EntryFinding::Passed, *finding)).unwrap_or_default()
}

/// A verdict needs a majority of the probers that could try the step, and a failure needs `quorum` of them.
fn vote(findings: impl Iterator<Item = EntryFinding>, quorum: usize) -> EntryFinding {
    let mut all: Vec<EntryFinding> = findings.filter(|finding| *finding != EntryFinding::Unreported).collect();
    all.sort();
    let failing: Vec<EntryFinding> = all.iter().copied().filter(|finding| finding.is_failure()).collect();
    let passing: Vec<EntryFinding> = all.iter().copied().filter(|finding| finding.accepts_users()).collect();
    let unsettled = all.iter().filter(|finding| **finding == EntryFinding::Unsettled).count();
    let cast = failing.len() + passing.len() + unsettled;
    if failing.len() * 2 > cast && failing.len() >= quorum {
        failing[0]
    } else if passing.len() * 2 > cast {
        passing[0]
    } else if cast > 0 {
        EntryFinding::Unsettled
    } else {
        all.first().copied().unwrap_or_default()
    }
}

impl Ballot<'_> {
    fn config(&self) -> &DnsName {
        &self.fleet.ingress.names[self.name.at()]
    }

    fn group(&self, edge: EdgeIx) -> &str {
        self.fleet.ingress.edges[edge.at()].group.as_str()
    }

    fn vote(&self, finding: impl Fn(&NameReport) -> Option<EntryFinding>) -> EntryFinding {
        vote(self.voters.iter().filter_map(|voter| finding(voter.report)), self.fleet.vantages.len().min(2))
    }

    pub(super) fn count(&self, previous: Option<&NameEntry>, now: Mono) -> NameEntry {
        let fleet = self.fleet;
        // With split DNS, only some probers see the CDN.
        let has_cdn = self.voters.iter().any(|voter| voter.report.host == EntryFinding::LeadsElsewhere);
        let host = if has_cdn { EntryFinding::LeadsElsewhere } else { self.vote(|report| Some(report.host)) };
        let permitted = self.config().edges().filter(|edge| fleet.is_eligible(self.name, *edge));
        let mut addresses: BTreeMap<EdgeIx, Vec<Address>> =
            permitted.map(|edge| (edge, self.addresses(edge, host))).collect();
        if !has_cdn {
            fail_odd_issuers(&mut addresses);
        }

        let classes: BTreeSet<ClassIx> =
            self.config().classes.iter().map(|class| fleet.checked_class(*class)).collect();
        let mut shared_faults = previous.map(|entry| entry.shared_faults.clone()).unwrap_or_default();
        shared_faults.retain(|_, until| now < *until);
        let mut last_edges = BTreeMap::new();
        let mut served = Vec::new();
        for class in classes {
            let checks: Vec<u64> =
                (0..fleet.regions.len()).map(|region| fleet.backend_check_id(class, region.into())).collect();
            let count_edges = |finding: EntryFinding| {
                addresses.values().filter(|own| own.iter().any(|address| address.reach(&checks) == finding)).count()
            };
            let reaching = count_edges(EntryFinding::Passed);
            let is_failing = count_edges(EntryFinding::NoBackend) > 0;
            let name = fleet.class_name(class);
            let seen_by_all = now + CHECK_TIME + self.interval;
            let last_edge = previous.and_then(|entry| entry.last_edges.get(&name)).copied();
            if reaching > 0 && !shared_faults.contains_key(&name) {
                served.push(checks);
            }
            if reaching == 1 && is_failing {
                last_edges.insert(name, last_edge.unwrap_or(seen_by_all));
            } else if reaching == 0 && is_failing {
                // Users must not wait for the others if the edges have failed one by one.
                match last_edge.filter(|alone_since| *alone_since <= now) {
                    Some(alone_since) => last_edges.insert(name, alone_since),
                    None => shared_faults.insert(name, seen_by_all),
                };
            }
        }

        let mut edges = BTreeMap::new();
        for (edge, own) in &addresses {
            let mut entry = probed_entry(own, &served);
            self.add_requests(*edge, &mut entry);
            edges.insert(self.group(*edge).to_owned(), entry);
        }
        let given_out = self.given_out(previous, now);
        NameEntry { host, dns_servers: self.dns_servers(), edges, shared_faults, last_edges, given_out }
    }

    /// One prober is enough, because a provider may answer each location differently.
    fn given_out(&self, previous: Option<&NameEntry>, now: Mono) -> BTreeMap<String, Mono> {
        let is_answer = |host: &String| self.voters.iter().any(|voter| voter.report.given_out.contains(host));
        let mut all = BTreeMap::new();
        for edge in self.config().edges() {
            let group = self.group(edge);
            let public = self.fleet.ingress.edges[edge.at()].public.as_ref();
            let is_given_out = public.is_some_and(|public| public.location.hosts().iter().any(is_answer));
            let earlier = previous.and_then(|entry| entry.given_out.get(group)).copied();
            if let Some(at) = if is_given_out { Some(now) } else { earlier } {
                all.insert(group.to_owned(), at);
            }
        }
        all
    }

    /// A prober in a server's own region does not pass the firewall at its border. Nothing moves on this verdict, so
    /// one prober is enough.
    fn dns_servers(&self) -> BTreeMap<String, EntryFinding> {
        let mut verdicts = BTreeMap::new();
        for server in self.fleet.ingress.zone_of(self.name).into_iter().flat_map(|zone| &zone.servers) {
            let outside = self.voters.iter().filter(|voter| Some(voter.region) != server.region);
            let findings = outside.filter_map(|voter| voter.report.dns_servers.get(server.name.as_str()).copied());
            verdicts.insert(server.name.to_string(), vote(findings, 1));
        }
        verdicts
    }

    /// The edge's addresses that are not Down.
    fn addresses(&self, edge: EdgeIx, host_finding: EntryFinding) -> Vec<Address> {
        let ingress = &self.fleet.ingress;
        let hosts = ingress.edges[edge.at()].public.iter().flat_map(|public| public.location.hosts());
        let mut addresses = Vec::new();
        for (target, host) in ingress.target_range(edge).zip(hosts) {
            if self.state.edges.targets.get(target).is_some_and(|verdict| verdict.health == Health::Down) {
                continue;
            }
            let mut listener = self.vote(|report| Some(report.targets.get(&host)?.listener));
            // A CDN in front may ask for another name, or verify nothing.
            let may_have_cdn = matches!(host_finding, EntryFinding::LeadsElsewhere | EntryFinding::Unreported);
            if listener.is_certificate_failure() && may_have_cdn {
                listener = host_finding;
            }
            let reports = self.voters.iter().filter_map(|voter| voter.report.targets.get(&host));
            let ids: BTreeSet<u64> = reports.flat_map(|report| report.backends.keys()).copied().collect();
            let backend = |id: u64| (id, self.vote(|report| report.targets.get(&host)?.backends.get(&id).copied()));
            addresses.push(Address { listener, backends: ids.into_iter().map(backend).collect() });
        }
        addresses
    }

    /// The sum of the latest seconds, if each of them has requests that `is_like` describes.
    fn steady_requests(&self, edge: EdgeIx, class: &str, is_like: fn(&ClassRate) -> bool) -> Option<ClassRate> {
        let samples = self.rates.of_class(self.group(edge), class, REQUEST_SECONDS);
        let mut sum = ClassRate::default();
        for sample in &samples {
            sum.served = sum.served.saturating_add(sample.served);
            sum.failed = sum.failed.saturating_add(sample.failed);
            sum.regions.extend(sample.regions.iter().cloned());
        }
        let is_steady = samples.len() == REQUEST_SECONDS && samples.into_iter().all(is_like);
        (is_steady && sum.served.max(sum.failed) >= REQUESTS_MIN).then_some(sum)
    }

    /// A client that repeats a broken page adds failures too, but takes no successes away.
    fn has_lost_successes(&self, edge: EdgeIx, class: &str, latest: &ClassRate) -> bool {
        let samples = self.rates.of_class(self.group(edge), class, USUAL_SECONDS);
        let served = samples.iter().map(|sample| sample.served).fold(0, u64::saturating_add);
        let usual = served / samples.len().max(REQUEST_SECONDS) as u64 * REQUEST_SECONDS as u64;
        usual >= REQUESTS_MIN && latest.served <= usual / 10
    }

    /// Adds what the proxies report. That covers proxies that run no checks, and faults that a small request passes.
    fn add_requests(&self, edge: EdgeIx, entry: &mut EdgeEntry) {
        let succeeding = |edge, class: &str| self.steady_requests(edge, class, |rate| rate.failed <= rate.served / 20);
        let mut has_successes = false;
        let mut has_failures = false;
        let mut is_at_fault = false;
        for class in self.config().classes.iter().map(|class| self.fleet.class_name(*class)) {
            has_successes |= succeeding(edge, &class).is_some();
            let Some(failing) = self.steady_requests(edge, &class, |rate| rate.served <= rate.failed / 20) else {
                continue;
            };
            has_failures = true;
            // Errors are the backends' own, unless the same region serves another edge.
            let mut others = self.config().edges().filter_map(|other| succeeding(other, &class));
            let serves_another = others.any(|other| !other.regions.is_disjoint(&failing.regions));
            is_at_fault |= serves_another && self.has_lost_successes(edge, &class, &failing);
        }
        if is_at_fault && entry.failure.is_none() {
            entry.failure = Some(EntryFinding::RequestsFail);
        }
        if matches!(entry.failure, Some(EntryFinding::RequestsFail | EntryFinding::NoBackend)) {
            entry.is_partial |= has_successes;
        }
        // Open connections keep succeeding after a shared fault, so successes count only where probes cannot tell.
        let is_unprobed =
            entry.backends.is_empty() || matches!(entry.listener, EntryFinding::NotReached | EntryFinding::UnknownPort);
        entry.serves |= has_successes && is_unprobed && entry.listener != EntryFinding::Unsettled;
        entry.serves &= entry.failure.is_none() && (has_successes || !has_failures);
    }
}

/// If probers trust one edge's certificate, the name has no private CA. An unknown issuer at another is then a mistake,
/// such as a missing intermediate certificate.
fn fail_odd_issuers(addresses: &mut BTreeMap<EdgeIx, Vec<Address>>) {
    if addresses.values().flatten().any(|address| address.listener == EntryFinding::Passed) {
        for address in addresses.values_mut().flatten().filter(|address| address.listener == EntryFinding::UnknownCa) {
            address.listener = EntryFinding::Untrusted;
        }
    }
}

/// `served` has the checks of each class that some edge reaches.
fn probed_entry(addresses: &[Address], served: &[Vec<u64>]) -> EdgeEntry {
    let mut entry =
        EdgeEntry { listener: worst(addresses.iter().map(|address| address.listener)), ..EdgeEntry::default() };
    let mut works_in_part = false;
    let mut is_unsettled = false;
    for address in addresses {
        for id in address.backends.keys() {
            let findings = addresses.iter().map(|address| address.backends.get(id).copied().unwrap_or_default());
            entry.backends.insert(*id, worst(findings));
        }
        let reach: Vec<EntryFinding> = served.iter().map(|checks| address.reach(checks)).collect();
        let overall = worst(reach.iter().copied());
        entry.failure = entry.failure.or([address.listener, overall].into_iter().find(|finding| finding.is_failure()));
        entry.serves |= address.listener.accepts_users() && overall == EntryFinding::Passed;
        is_unsettled |= address.listener == EntryFinding::Unsettled || overall == EntryFinding::Unsettled;
        works_in_part |= !address.listener.is_failure() && reach.contains(&EntryFinding::Passed);
    }
    entry.serves &= !is_unsettled;
    entry.is_partial = entry.failure.is_some() && works_in_part;
    entry
}
