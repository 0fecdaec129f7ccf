//! Tries a fleet's translation before the fleet is committed, and so before it has a plan.

use crate::frontends::Profile;
use crate::index::FleetIndex;
use crate::{FleetResources, TranslateError, routes};
use std::collections::BTreeMap;
use tidegate_domain::{Bps, ClassIx, ClassSplit, Fleet, GroupIx, Jurisdiction, Plan, Serving};

/// The size of a resource beyond which a new configuration is refused. A stored one is still published, because its
/// failovers and narrowings must reach the proxies.
pub const RESOURCE_BYTES_MAX: usize = 64 << 20;

/// The reason for which proxies should not be given a fleet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrialError {
    #[error("the routes of listener `{listener}` take more than the limit of {} MiB", RESOURCE_BYTES_MAX >> 20)]
    RoutesTooLarge { listener: String },
    #[error(transparent)]
    Translate(#[from] TranslateError),
}

impl TrialError {
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::RoutesTooLarge { .. } => {
                "spread its services over several listeners, or give a service fewer classes or routes"
            }
            Self::Translate(_) => "correct that value",
        }
    }
}

/// Checks that every plan of `fleet` can be published. It takes up to the time of a first publication.
pub fn try_translation(fleet: &Fleet) -> Result<(), TrialError> {
    try_within(fleet, RESOURCE_BYTES_MAX)
}

pub(crate) fn try_within(fleet: &Fleet, bytes_max: usize) -> Result<(), TrialError> {
    let index = FleetIndex::of(fleet);
    for profile in Profile::all(fleet) {
        FleetResources::of(fleet, &index, profile, &profile.frontends(fleet))?;
    }
    // A sidecar or gRPC client gets only some of an edge's routes.
    let frontends = Profile::Edge.frontends(fleet);
    for group in one_group_per_country(fleet) {
        let plan = routing_everything(fleet, group);
        for frontend in frontends.iter().filter(|frontend| !frontend.settings.tcp) {
            if routes::exceeds(fleet, &index, &plan, group, frontend, bytes_max) {
                return Err(TrialError::RoutesTooLarge { listener: frontend.name.clone() });
            }
        }
    }
    Ok(())
}

/// The groups of one country may serve the same classes, and so get the same routes.
fn one_group_per_country(fleet: &Fleet) -> Vec<GroupIx> {
    let groups = fleet.groups.iter().enumerate();
    let by_country: BTreeMap<Jurisdiction, GroupIx> =
        groups.map(|(index, group)| (group.jurisdiction, index.into())).collect();
    by_country.into_values().collect()
}

/// The plan with the most routes: a class that has no region needs only one refusal.
fn routing_everything(fleet: &Fleet, group: GroupIx) -> Plan {
    let serving = Serving::Routed { shed: Bps::ZERO };
    let split = |class| ClassSplit { class, group, serving, weights: Vec::new(), spill: Vec::new() };
    let splits = (0..fleet.classes.len()).map(ClassIx::from).map(split).collect();
    Plan { fleet: fleet.revision, splits, ..Plan::default() }
}
