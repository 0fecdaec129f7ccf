//! The observations from which problems are derived.

use crate::runtime::Problem as Alert;
use tidegate_api::{Checks, DatabaseLine, FailingRequests, ImpactLine, Readiness, Status};
use tidegate_controller::{Model, Now};
use tidegate_domain::{RegionIx, RegionName, ServiceIx};
use tidegate_readiness::control_plane::ControlPlaneEvidence;

pub(crate) struct Inputs<'a> {
    pub(crate) model: &'a Model,
    pub(crate) now: Now,
    /// Its `alarms` leave out those of `model`, which are read from there.
    pub(crate) status: &'a Status,
    /// The services whose clients see failures now.
    pub(crate) failing: &'a [ImpactLine],
    /// The services whose endpoints fail tries in the latest load reports. Retries may hide that from clients.
    pub(crate) failing_tries: &'a [FailingRequests],
    /// Whether the proxies report any requests.
    pub(crate) has_requests: bool,
    pub(crate) checks: &'a Checks,
    pub(crate) readiness: &'a Readiness,
    pub(crate) control_plane: &'a ControlPlaneEvidence,
    /// Empty on a follower, which does not know their state.
    pub(crate) databases: &'a [DatabaseState],
    pub(crate) volumes: &'a [tidegate_api::VolumeLine],
    /// The alerts of the server's subsystems.
    pub(crate) alerts: &'a [Alert],
}

#[derive(Debug, Clone)]
pub(crate) struct DatabaseState {
    pub(crate) line: DatabaseLine,
    /// The service to which the database's class belongs.
    pub(crate) service: Option<ServiceIx>,
}

impl Inputs<'_> {
    pub(super) fn region_named(&self, name: &str) -> Option<RegionIx> {
        self.model.fleet.region(&RegionName::new(name).ok()?)
    }

    pub(super) fn region_name(&self, region: RegionIx) -> String {
        self.model.fleet.regions[region.at()].name.to_string()
    }

    pub(super) fn service_name(&self, service: ServiceIx) -> String {
        self.model.fleet.services[service.at()].name.to_string()
    }
}
