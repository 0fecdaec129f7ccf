//! Derives from the fleet whether each database member may become primary, and the health of its region.

use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_config::Database;
use tidegate_controller::Model;
use tidegate_domain::{
    ClassIx, Fleet, Health, Jurisdiction, MilliRps, MoveKind, PolicyMask, RegionIx, Subject, Verdict, Wall,
};
use tidegate_failover::core::coordinator::{CoordinatorInput, MemberInfo};

/// Placeholder country code for a member whose region is not in the fleet.
const NOWHERE: &str = "ZZ";

/// Logs unknown classes and regions, which make members ineligible, before a failover needs those members.
pub(crate) fn warn_of_unknown_names(database: &Database, fleet: &Fleet) {
    let name = &database.name;
    if class(database, fleet).is_none() {
        let class = database.class.as_deref().unwrap_or_default();
        tracing::error!("database {name}: the fleet has no class `{class}`, so no member can become primary");
    }
    for member in database.members.iter().filter(|m| m.region.as_ref().and_then(|r| fleet.region(r)).is_none()) {
        tracing::error!(
            "database {name}: the region of {} is not in the fleet, so it cannot become primary",
            member.name
        );
    }
}

fn class(database: &Database, fleet: &Fleet) -> Option<ClassIx> {
    let wanted = database.class.as_deref()?;
    (0..fleet.classes.len()).map(ClassIx::from).find(|class| fleet.class_name(*class) == wanted)
}

/// Derives a database's planning inputs from the latest snapshot.
pub(crate) fn current_input(database: &Database, model: &Model) -> CoordinatorInput {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let paused = !model.intents.automation.safety.is_on(Wall(i64::try_from(now).unwrap_or(i64::MAX)));
    let mut known = coordinator_input(database, &model.fleet, &model.mask, &model.verdicts);
    for (info, member) in known.members.iter_mut().zip(&database.members) {
        let region = member.region.as_ref().and_then(|name| model.fleet.region(name));
        if info.health == Health::Unknown && region.is_some_and(|region| is_idle_and_reporting(model, region)) {
            info.health = Health::Healthy;
        }
    }
    CoordinatorInput { paused, ..known }
}

/// A region whose clusters are scaled to zero has nothing to probe, and so no verdict. A report from there shows that it
/// is alive, so a standby in it stays eligible.
fn is_idle_and_reporting(model: &Model, region: RegionIx) -> bool {
    let mut clusters = model.fleet.kubernetes.clusters.iter().zip(&model.pods.clusters);
    model.verdicts.iter().all(|verdict| verdict.subject != Subject::Region(region))
        && clusters.any(|(cluster, observed)| cluster.region == region && observed.is_current())
}

/// Derives each member's eligibility, health and capacity from the fleet.
pub(crate) fn coordinator_input(
    database: &Database,
    fleet: &Fleet,
    mask: &PolicyMask,
    verdicts: &[Verdict],
) -> CoordinatorInput {
    let class = class(database, fleet);
    let members = database.members.iter().filter_map(|member| {
        let region = member.region.as_ref().and_then(|name| fleet.region(name));
        let country = region.map(|region| fleet.regions[region.at()].jurisdiction);
        let may =
            |class, region, country| fleet.permits(class, region) && mask.allows(class, country, MoveKind::Safety);
        Some(MemberInfo {
            id: member.id,
            jurisdiction: country.or_else(|| Jurisdiction::new(NOWHERE).ok())?,
            permitted: class.zip(region).zip(country).is_some_and(|((class, region), at)| may(class, region, at)),
            health: region.map_or(Health::Unknown, |region| region_health(fleet, verdicts, region)),
            // Without a configured load, every member has enough capacity.
            capacity: database.load.map_or(Some(MilliRps(0)), |_| member.capacity),
        })
    });
    let load = Some(database.load.unwrap_or_default());
    CoordinatorInput { members: members.collect(), load, ..CoordinatorInput::default() }
}

/// The verdict on a region, or `Down` if its provider is down.
fn region_health(fleet: &Fleet, verdicts: &[Verdict], region: RegionIx) -> Health {
    let on = |of| verdicts.iter().find(|verdict| verdict.subject == of).map(|verdict| verdict.health);
    let provider = on(Subject::Provider(fleet.provider_of(region)));
    match provider {
        Some(Health::Down) => Health::Down,
        _ => on(Subject::Region(region)).unwrap_or_default(),
    }
}
