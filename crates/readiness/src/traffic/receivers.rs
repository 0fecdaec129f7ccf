//! Checks the regions that would serve the traffic that a loss moves.
//!
//! The planner sends traffic to a doubtful region if it has no better one, so a plan without gaps does not show that
//! the receivers work.

use super::TrafficEvidence;
use crate::loss::Loss;
use crate::observed::{STALE_AFTER, fresh_age};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{ItemKind, ReadinessItem};
use tidegate_controller::FailingSite;
use tidegate_domain::{
    Backends, ClassIx, EndpointIx, Fleet, GroupIx, Health, Millis, Mono, PathFailure, Plan, RegionIx, ServiceIx,
};

/// Fewer failures in a row may be chance, so they leave a receiver unverified, not failed. They cannot be ignored: a
/// proxy that has ejected a region tries it with only one request every ten seconds.
const CONCLUSIVE_ERRORS: u64 = 5;
/// Proxies report at different times. After one reports a stray error, the others get this long to report successes.
const SUCCESS_WAIT: Millis = Millis(2_000);

/// The traffic that one region would serve.
#[derive(Debug, Default)]
struct Arrivals {
    classes: BTreeSet<ClassIx>,
    /// The client groups that would send it, by service.
    senders: BTreeMap<ServiceIx, BTreeSet<GroupIx>>,
}

/// The evidence on one region.
#[derive(Debug, Clone)]
struct RegionEvidence {
    /// By backend, the health of its best endpoint here, because the plan leaves out the others. `None` if it has none.
    backends: Vec<Option<Health>>,
    /// The services with errors, and their totals here.
    requests: BTreeMap<ServiceIx, RequestTotals>,
}

#[derive(Debug, Clone, Copy, Default)]
struct RequestTotals {
    issued: u64,
    errors: u64,
}

/// Sorts the evidence by region, in one pass over the endpoints.
fn region_evidence(fleet: &Fleet, backends: &Backends, evidence: &TrafficEvidence) -> Vec<RegionEvidence> {
    let empty = RegionEvidence { backends: vec![None; backends.count()], requests: BTreeMap::new() };
    let mut by_region = vec![empty; fleet.regions.len()];
    for (index, endpoint, backend) in backends.members(fleet) {
        if evidence.idle_endpoints.contains(&EndpointIx::from(index)) {
            continue;
        }
        let health = evidence.endpoints.get(index).copied().unwrap_or_default();
        let best = by_region[endpoint.region.at()].backends[backend].get_or_insert(health);
        *best = std::cmp::min_by_key(*best, health, |health| severity(*health));
    }
    let with_errors: BTreeSet<ServiceIx> =
        evidence.requests.iter().filter(|row| row.errors > 0).map(|row| row.service).collect();
    for row in evidence.requests.iter().filter(|row| with_errors.contains(&row.service)) {
        let Some(region) = by_region.get_mut(row.region.at()) else { continue };
        let totals = region.requests.entry(row.service).or_default();
        totals.issued += row.issued;
        totals.errors += row.errors;
    }
    by_region
}

pub(super) fn items(loss: &Loss<'_>, after: &Plan, evidence: &TrafficEvidence, now: Mono) -> Vec<ReadinessItem> {
    let backends = Backends::of(loss.fleet);
    let by_region = region_evidence(loss.fleet, &backends, evidence);
    let item = |(region, arrivals): (RegionIx, Arrivals)| {
        let local = &by_region[region.at()];
        Receiver { fleet: loss.fleet, backends: &backends, evidence, local, region, arrivals }.item(now)
    };
    arrivals(loss, after, is_under_way(loss, evidence)).into_iter().filter_map(item).collect()
}

/// Whether the lost endpoints are Down already. Their traffic has then moved, and the plan would not change.
fn is_under_way(loss: &Loss<'_>, evidence: &TrafficEvidence) -> bool {
    let endpoints = loss.fleet.endpoints.iter().zip(&evidence.endpoints);
    let lost = endpoints.filter(|(endpoint, _)| loss.includes(endpoint.region));
    let healths: Vec<Health> = lost.map(|(_, health)| *health).collect();
    healths.contains(&Health::Down) && !healths.contains(&Health::Healthy)
}

/// If the loss `is_under_way`, any region may have received its traffic, so all that serve are listed.
fn arrivals(loss: &Loss<'_>, after: &Plan, is_under_way: bool) -> BTreeMap<RegionIx, Arrivals> {
    let mut by_region = BTreeMap::<RegionIx, Arrivals>::new();
    for split in after.splits.iter().filter(|split| !loss.includes_group(split.group)) {
        // A region whose share stays the same counts too. If it fails, retries overload the others.
        if !is_under_way && !loss.affects(split) {
            continue;
        }
        let service = loss.fleet.classes[split.class.at()].service;
        for region in split.receivers().filter(|region| !loss.includes(*region)) {
            let arrivals = by_region.entry(region).or_default();
            arrivals.classes.insert(split.class);
            arrivals.senders.entry(service).or_default().insert(split.group);
        }
    }
    by_region
}

struct Receiver<'a> {
    fleet: &'a Fleet,
    backends: &'a Backends,
    evidence: &'a TrafficEvidence,
    local: &'a RegionEvidence,
    region: RegionIx,
    arrivals: Arrivals,
}

impl Receiver<'_> {
    /// `None` if nothing runs in the region yet. The items on pods cover that case.
    fn item(&self, now: Mono) -> Option<ReadinessItem> {
        let kind = ItemKind::Receivers;
        let name = self.fleet.regions[self.region.at()].name.to_string();
        let age = match fresh_age(kind, &name, self.evidence.observed_at, now) {
            Ok(age) => age,
            Err(item) => return Some(item),
        };
        let healths = self.service_healths();
        if healths.is_empty() {
            return None;
        }
        if let Some(problem) = healths.iter().find_map(|(service, health)| self.problem(*service, *health)) {
            let fix = format!("repair it; `tidegate explain region {name}` shows the evidence");
            return Some(ReadinessItem::failed(kind, name, problem, fix));
        }
        if let Some(site) = self.failing_site(&name, now) {
            return Some(failing_site_item(site, now));
        }
        if let Some((service, _)) = healths.iter().find(|(_, health)| **health == Health::Unknown) {
            let service = &self.fleet.services[service.at()].name;
            let reason = format!("the probers have no verdict on {service} in {name}; see `tidegate verdicts`");
            return Some(ReadinessItem::unverified(kind, name, reason));
        }
        Some(ReadinessItem::verified(kind, name, "the services that it would serve pass their probes", age.0))
    }

    /// For each arriving service that runs here, the health of its worst backend.
    fn service_healths(&self) -> BTreeMap<ServiceIx, Health> {
        let mut by_service = BTreeMap::<ServiceIx, Health>::new();
        for class in &self.arrivals.classes {
            let backend = self.backends.of_class(*class);
            let Some(health) = self.local.backends[backend] else { continue };
            let worst = by_service.entry(self.backends.service(backend)).or_insert(health);
            *worst = std::cmp::max_by_key(*worst, health, |health| severity(*health));
        }
        by_service
    }

    /// Why requests for `service` would fail here.
    fn problem(&self, service: ServiceIx, health: Health) -> Option<String> {
        let name = &self.fleet.services[service.at()].name;
        let region = &self.fleet.regions[self.region.at()].name;
        if matches!(health, Health::Degraded | Health::Down) {
            return Some(format!("{name} would be served in {region}, where it is {}", health.as_str()));
        }
        if self.do_most_requests_fail(service) {
            return Some(format!("{name} would be served in {region}, where most of its requests fail"));
        }
        let paths = &self.evidence.failing_paths;
        let mut senders = self.arrivals.senders.get(&service)?.iter();
        let cut_off = senders.find(|group| PathFailure::blocking(paths, **group, service, self.region).is_some())?;
        Some(format!("{name} would be served in {region}, which {} cannot reach", self.fleet.groups[cut_off.at()].name))
    }

    /// The arriving class with the most failed requests here since its last success.
    fn failing_site(&self, region: &str, now: Mono) -> Option<&FailingSite> {
        let arrives = |name: &str| self.arrivals.classes.iter().any(|class| self.fleet.class_name(*class) == name);
        let sites = self.evidence.failing_sites.iter().filter(|site| site.region == region && arrives(&site.class));
        let lasts =
            |site: &&FailingSite| site.errors >= CONCLUSIVE_ERRORS || now.since(site.first_error) >= SUCCESS_WAIT;
        sites.filter(lasts).max_by_key(|site| site.errors)
    }

    /// Errors that every region has make no region Degraded, so the verdicts do not show them.
    fn do_most_requests_fail(&self, service: ServiceIx) -> bool {
        self.local.requests.get(&service).is_some_and(|totals| totals.errors > totals.issued / 2)
    }
}

/// The region passes its probes, so only a request can show that it works again.
fn failing_site_item(site: &FailingSite, now: Mono) -> ReadinessItem {
    let FailingSite { class, region, errors, last_error, .. } = site;
    let requests = if *errors == 1 { "request".to_owned() } else { format!("{errors} requests") };
    let problem = format!("the last {requests} of {class} to {region} failed, although it passes its probes");
    let age = now.since(*last_error);
    if age > STALE_AFTER {
        let reason =
            format!("{problem}, and it has had none for {age}; repair it, then run a drill to send it requests");
        return ReadinessItem::unverified(ItemKind::Receivers, region, reason);
    }
    if *errors < CONCLUSIVE_ERRORS {
        let reason = format!("{problem}; it is verified again when a request succeeds there");
        return ReadinessItem::unverified(ItemKind::Receivers, region, reason);
    }
    ReadinessItem::failed(ItemKind::Receivers, region, problem, "repair the service there")
}

fn severity(health: Health) -> u8 {
    match health {
        Health::Healthy => 0,
        Health::Unknown => 1,
        Health::Degraded => 2,
        Health::Down => 3,
    }
}
