//! Checks the regions that would serve the traffic that a loss moves.
//!
//! The planner sends traffic to a doubtful region if it has no better one, so a plan without gaps does not show that
//! the receivers work.
//!
//! A receiver that passes its probes is *unverified* once a proxy reports only failures there, and no success follows
//! within 2 s. It is *failed* after five such failures, and stays *unverified* after the traffic has left it. Repair
//! it, then run a drill to send it requests again.
//!
//! A receiver's earlier failures are forgotten when a server restarts, or when its probes fail too. For 30 s after such
//! an outage, a load report's failures count only if it also has a new request. So a timeout may go unnoticed then.

use super::TrafficEvidence;
use super::regions::{RegionEvidence, Regions, severity};
use crate::loss::Loss;
use crate::observed::{STALE_AFTER, fresh_age};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{ItemKind, ReadinessItem};
use tidegate_controller::FailingSite;
use tidegate_domain::{
    Backends, ClassIx, Fleet, GroupIx, Health, Millis, Mono, PathFailure, Plan, RegionIx, ServiceIx,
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

pub(super) fn items(
    loss: &Loss<'_>,
    after: &Plan,
    evidence: &TrafficEvidence,
    regions: &Regions,
    now: Mono,
) -> Vec<ReadinessItem> {
    let item = |(region, arrivals): (RegionIx, Arrivals)| {
        let local = regions.get(region);
        Receiver { fleet: loss.fleet, backends: &regions.backends, evidence, local, region, arrivals }.item(now)
    };
    arrivals(loss, after, regions.is_under_way(loss)).into_iter().filter_map(item).collect()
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
        for (service, health) in &healths {
            let Some(problem) = self.problem(*service, *health) else { continue };
            let service = &self.fleet.services[service.at()].name;
            let fix = format!("make {service} work in {name}; `tidegate explain region {name}` shows the evidence");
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
            return Some(format!("{name} would be served in {region}, where its requests fail"));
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
