//! The part of the fleet that an incident or a service's chart concerns.

use crate::lines::Topic;
use crate::subjects::{DATABASE, ENDPOINT, PROVIDER, REGION, SERVICE, subject};
use crate::tracked::Symptom;
use std::collections::BTreeSet;
use tidegate_controller::{Model, Now};
use tidegate_domain::{Fleet, Health, Millis, Subject};
use tidegate_store::record::IncidentSubject;

/// An endpoint that has been unhealthy for longer than this is not taken for the start of a new incident.
const SYMPTOM_AGE_MAX: Millis = Millis(60_000);

/// A database, and the service to which its class belongs.
#[derive(Debug)]
pub struct DatabaseOwner {
    pub database: String,
    pub service: String,
}

/// The current configuration, which relates the names in the journal to each other.
#[derive(Debug, Clone, Copy)]
pub struct Topology<'a> {
    pub fleet: &'a Fleet,
    pub databases: &'a [DatabaseOwner],
}

impl Topology<'_> {
    /// Whether the subject of a verdict is an endpoint.
    pub(crate) fn is_endpoint(&self, name: &str) -> bool {
        !name.contains('/') && !self.fleet.providers.iter().any(|provider| provider.name.as_str() == name)
    }
}

#[derive(Debug)]
pub(crate) struct Scope<'a> {
    subjects: Vec<IncidentSubject>,
    /// Providers and regions.
    locations: BTreeSet<String>,
    endpoints: BTreeSet<&'a str>,
    services: BTreeSet<&'a str>,
}

impl<'a> Scope<'a> {
    /// If the main subject is a service, the scope is wherever the named services run, and their databases. Otherwise
    /// it is whatever runs in the named locations.
    pub(crate) fn new(subjects: &[IncidentSubject], topology: Topology<'a>) -> Self {
        let fleet = topology.fleet;
        let names =
            |kind: &str, name: &str| subjects.iter().any(|subject| subject.kind == kind && subject.name == name);
        let is_about_service = subjects.first().is_some_and(|main| main.kind == SERVICE);

        let named_services: Vec<bool> =
            fleet.services.iter().map(|service| names(SERVICE, service.name.as_str())).collect();
        let mut named_regions = Vec::new();
        for region in &fleet.regions {
            let name = &region.name;
            named_regions.push(names(PROVIDER, name.provider.as_str()) || names(REGION, &name.to_string()));
        }

        let mut has_service = named_services.clone();
        let mut has_region = named_regions.clone();
        let mut endpoints = BTreeSet::new();
        for endpoint in &fleet.endpoints {
            let service = endpoint.service.at();
            let region = endpoint.region.at();
            let is_inside = if is_about_service { named_services[service] } else { named_regions[region] };
            if is_inside {
                endpoints.insert(endpoint.name.as_str());
                has_service[service] = true;
                has_region[region] = true;
            }
        }

        let mut locations = BTreeSet::new();
        for (region, _) in fleet.regions.iter().zip(has_region).filter(|(_, is_inside)| *is_inside) {
            locations.extend([region.name.provider.to_string(), region.name.to_string()]);
        }
        let inside = fleet.services.iter().zip(has_service).filter(|(_, is_inside)| *is_inside);
        let services = inside.map(|(service, _)| service.name.as_str()).collect();

        let mut all_subjects = subjects.to_vec();
        if is_about_service {
            let owned = topology.databases.iter().filter(|owner| names(SERVICE, &owner.service));
            all_subjects.extend(owned.map(|owner| subject(DATABASE, &owner.database)));
        }
        Self { subjects: all_subjects, locations, endpoints, services }
    }

    pub(crate) fn covers(&self, topic: &Topic) -> bool {
        match topic {
            Topic::Fleet | Topic::NoChange => true,
            Topic::Location { name, service } => {
                self.has_location(name) && service.as_deref().is_none_or(|service| self.services.contains(service))
            }
            Topic::Services(services) => services.iter().any(|service| self.services.contains(service.as_str())),
            Topic::Subject(subject) => self.subjects.contains(subject),
            Topic::SameDecision | Topic::Incident(_) => false,
        }
    }

    fn has_location(&self, name: &str) -> bool {
        let is_named = || self.subjects.iter().any(|subject| subject.kind == ENDPOINT && subject.name == name);
        self.locations.contains(name) || self.endpoints.contains(name) || is_named()
    }
}

/// The endpoint at `subjects` that became unhealthy first, among those that did so recently.
pub fn first_failing_endpoint(model: &Model, subjects: &[IncidentSubject], now: Now) -> Option<Symptom> {
    let fleet: &Fleet = &model.fleet;
    let scope = Scope::new(subjects, Topology { fleet, databases: &[] });
    let mut first: Option<Symptom> = None;
    for verdict in model.verdicts.iter() {
        let Subject::Endpoint(endpoint) = verdict.subject else { continue };
        let age = now.mono.since(verdict.since);
        if !matches!(verdict.health, Health::Down | Health::Degraded) || age > SYMPTOM_AGE_MAX {
            continue;
        }
        let Some(endpoint) = fleet.endpoints.get(endpoint.at()) else { continue };
        let at_ms = now.wall.0.saturating_sub_unsigned(age.0);
        if first.as_ref().is_none_or(|first| at_ms < first.at_ms) && scope.has_location(endpoint.name.as_str()) {
            let region = &fleet.regions[endpoint.region.at()].name;
            let text = format!("Endpoint {} in {region} is {}", endpoint.name, verdict.health.as_str());
            first = Some(Symptom { at_ms, text });
        }
    }
    first
}
