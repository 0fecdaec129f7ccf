//! Tells why endpoints fail, from how their probes end and whether the probers beside them still report.
//!
//! A verdict only says that traffic must leave. A provider whose only service has crashed is as down as one that has
//! burnt, but the operator must look elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::Origin;
use tidegate_api::render::readiness::abridged;
use tidegate_controller::Model;
use tidegate_domain::{
    EndpointIx, Fleet, Health, Millis, Mono, ProbeFailure, RegionIx, ServiceIx, Subject, TargetState, VantageReport,
};

/// A prober that fell silent this long before a failure was noticed did not die with the endpoints.
const UNRELATED_SILENCE: Millis = Millis(30_000);
/// A report that arrives sooner after a failure was noticed may have been sent before it.
const IN_FLIGHT: Millis = Millis(500);

/// Probers notice a region's return one after another, and one endpoint at a time. For this long, what still fails says
/// nothing about the network or the application.
const RETURN_TIME: Millis = Millis(4_000);

/// The probers in the regions of the failing endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LocalProbers {
    None,
    /// One has reported since the failure.
    Running,
    Silent,
    /// It is too early to tell.
    Awaited,
}

#[derive(Debug)]
pub(crate) struct Diagnosis {
    /// The most common way in which the probes fail.
    failure: Option<ProbeFailure>,
    pub(crate) local_probers: LocalProbers,
    /// Each endpoint that fails for a prober works for another.
    works_for_others: bool,
    /// Probes pass again, and the verdict has yet to follow.
    pub(crate) is_recovering: bool,
    /// One of the endpoints or regions has just become healthy.
    has_just_returned: bool,
    pub(crate) services: BTreeSet<ServiceIx>,
}

impl Diagnosis {
    pub(crate) fn of_regions(model: &Model, regions: &[RegionIx], since: Mono, now: Mono) -> Self {
        let fleet = &model.fleet;
        // In a large fleet, the verdicts on regions rest on the sample alone.
        let mut own = if fleet.probing.has_sweep() {
            fleet.probing.sample.clone()
        } else {
            (0..fleet.endpoints.len()).map(EndpointIx::from).collect()
        };
        own.retain(|index| regions.contains(&fleet.endpoints[index.at()].region));
        Self::of(model, &own, regions, since, now)
    }

    /// Diagnoses `endpoints`, which lie in `regions` and were found to fail at `since`.
    pub(crate) fn of(model: &Model, endpoints: &[EndpointIx], regions: &[RegionIx], since: Mono, now: Mono) -> Self {
        let fleet = &model.fleet;
        let mut reports: Vec<&VantageReport> = model.reports.iter().flatten().collect();
        reports.retain(|report| now.since(report.arrived) <= fleet.rules.report_max_age);
        // A server that hears no prober at all learns nothing from the silence of these.
        let local_probers =
            if reports.is_empty() { LocalProbers::Awaited } else { local_probers(model, regions, since, now) };
        reports.retain(|report| report.revision == fleet.revision);

        let mut counts: BTreeMap<ProbeFailure, usize> = BTreeMap::new();
        let mut failing = BTreeSet::new();
        let mut working = BTreeSet::new();
        for report in reports {
            for endpoint in endpoints {
                let state = report.targets.get(endpoint.at()).copied().unwrap_or_default();
                if state == TargetState::Failing {
                    failing.insert(*endpoint);
                    if let Some(failure) = report.cause(endpoint.at()) {
                        *counts.entry(failure).or_default() += 1;
                    }
                } else if state != TargetState::Unseen && report.arrived >= since + IN_FLIGHT {
                    working.insert(*endpoint);
                }
            }
        }
        let concerned = endpoints.iter().filter(|endpoint| failing.is_empty() || failing.contains(endpoint));
        Self {
            failure: counts.into_iter().max_by_key(|(_, count)| *count).map(|(failure, _)| failure),
            local_probers,
            works_for_others: !failing.is_empty() && failing.is_subset(&working),
            is_recovering: failing.is_empty() && !working.is_empty(),
            has_just_returned: has_just_returned(model, endpoints, regions, now),
            services: concerned.map(|endpoint| fleet.endpoints[endpoint.at()].service).collect(),
        }
    }

    /// `None` if the observations fit several origins.
    pub(crate) fn origin(&self) -> Option<Origin> {
        use ProbeFailure::{NoAnswer, NoConnection, NotServing, Protocol, Refused, Status, Tls, Unreachable};
        match (self.failure, self.local_probers) {
            _ if self.is_recovering || self.has_just_returned => None,
            // A load balancer may answer for a cloud that has died behind it.
            (Some(Status(_) | NotServing | Tls), LocalProbers::Silent) => None,
            (Some(Status(502..=504)), LocalProbers::None | LocalProbers::Awaited) => None,
            (Some(Status(_) | NotServing), _) => Some(Origin::Application),
            (Some(Refused | Unreachable | NoConnection), _) if self.works_for_others => Some(Origin::Network),
            _ if self.works_for_others => None,
            (_, LocalProbers::Silent) => Some(Origin::Cloud),
            (Some(Refused | NoAnswer | Tls | Protocol), LocalProbers::Running) => Some(Origin::Application),
            (_, LocalProbers::Running | LocalProbers::None | LocalProbers::Awaited) => None,
        }
    }

    /// The same for a part of a region. Its other endpoints work, so the cloud is not dead.
    pub(crate) fn origin_within_region(&self) -> Option<Origin> {
        self.origin().filter(|origin| *origin != Origin::Cloud)
    }

    /// Such as ` (HTTP 503)`. Empty if no prober has said how its probes fail.
    pub(crate) fn how(&self) -> String {
        match self.failure {
            None => String::new(),
            Some(ProbeFailure::Status(status)) => format!(" (HTTP {status})"),
            Some(ProbeFailure::Refused) => " (connection refused)".to_owned(),
            Some(other) => format!(" ({other})"),
        }
    }

    /// Such as `notes fails its health check in aws/eu-central-1`.
    pub(crate) fn observation(&self, fleet: &Fleet, location: &str) -> String {
        let names: Vec<&str> = self.services.iter().map(|service| fleet.services[service.at()].name.as_str()).collect();
        let verb = match (self.is_recovering, names.len()) {
            (true, 1) => "is recovering",
            (true, _) => "are recovering",
            (false, 1) => "fails its health check",
            (false, _) => "fail their health checks",
        };
        format!("{} {verb} in {location}", abridged(&names, ", "))
    }

    /// A sentence on what follows from the observation.
    pub(crate) fn conclusion(&self) -> &'static str {
        match (self.origin(), self.local_probers) {
            _ if self.is_recovering => "Probes pass again, and must keep passing for a while",
            (Some(Origin::Network), _) => "Other probers reach the same endpoints, so check the network and firewalls",
            (Some(Origin::Application), LocalProbers::Running) => {
                "The prober there is running, so check the application"
            }
            (Some(Origin::Application), _) => "The endpoints are reachable, so check the application",
            (_, LocalProbers::Silent) => "The probers there are silent too",
            (_, LocalProbers::Running) => "The prober there is running, so check the hosts and their firewall",
            (_, LocalProbers::None) => {
                "No prober runs there, so the cause may be the cloud, the network or the application"
            }
            (_, LocalProbers::Awaited) => "It is not yet known whether the rest of the cloud works",
        }
    }

    /// The observation and the conclusion, without a final full stop.
    pub(crate) fn describe(&self, fleet: &Fleet, location: &str) -> String {
        format!("{}{}. {}", self.observation(fleet, location), self.how(), self.conclusion())
    }
}

/// A region's first endpoint is healthy a moment before the region is.
fn has_just_returned(model: &Model, endpoints: &[EndpointIx], regions: &[RegionIx], now: Mono) -> bool {
    let is_new = |health: Health, since: Mono| health == Health::Healthy && now.since(since) < RETURN_TIME;
    let mut of_regions = regions.iter().filter_map(|region| model.state.regions.get(region.at()));
    let mut of_endpoints = endpoints.iter().filter_map(|endpoint| model.state.endpoints.get(endpoint.at()));
    of_regions.any(|(health, since)| is_new(*health, *since))
        || of_endpoints.any(|endpoint| is_new(endpoint.health, endpoint.since))
}

pub(crate) fn local_probers(model: &Model, regions: &[RegionIx], since: Mono, now: Mono) -> LocalProbers {
    let vantages = &model.fleet.vantages;
    if !vantages.iter().any(|vantage| regions.contains(&vantage.region)) {
        return LocalProbers::None;
    }
    let local = vantages.iter().zip(model.reports.iter()).filter(|(vantage, _)| regions.contains(&vantage.region));
    match local.filter_map(|(_, report)| Some(report.as_ref()?.arrived)).max() {
        // This server may have started during the outage.
        None => LocalProbers::Silent,
        Some(arrived) if arrived + UNRELATED_SILENCE < since => LocalProbers::None,
        Some(arrived) if now.since(arrived) > model.fleet.rules.report_max_age => LocalProbers::Silent,
        Some(arrived) if arrived >= since + IN_FLIGHT => LocalProbers::Running,
        Some(_) => LocalProbers::Awaited,
    }
}

pub(crate) fn regions_of(fleet: &Fleet, subject: Subject) -> Vec<RegionIx> {
    match subject {
        Subject::Provider(provider) => {
            let all = (0..fleet.regions.len()).map(RegionIx::from);
            all.filter(|region| fleet.provider_of(*region) == provider).collect()
        }
        Subject::Region(region) => vec![region],
        Subject::Endpoint(_) => Vec::new(),
    }
}

/// The diagnosis of a provider or region, to follow the evidence of its verdict. Empty unless probes fail there.
#[must_use]
pub fn note(model: &Model, subject: Subject, now: Mono) -> String {
    let fleet = &model.fleet;
    let Some(verdict) = model.verdicts.iter().find(|verdict| verdict.subject == subject) else { return String::new() };
    let diagnosis = Diagnosis::of_regions(model, &regions_of(fleet, subject), verdict.since, now);
    if diagnosis.failure.is_none() || verdict.health == tidegate_domain::Health::Healthy {
        return String::new();
    }
    format!("; {}", diagnosis.describe(fleet, &fleet.subject_name(subject)))
}
