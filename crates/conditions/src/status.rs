//! The parts of `status` that say what is wrong, and what is under way.

use crate::{diagnosis, outages};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::render::{self, plain_label};
use tidegate_api::{DatabaseLine, UnhealthyKind, UnhealthySubject, VolumeLine};
use tidegate_controller::Model;
use tidegate_domain::{Health, Mono, Reason, Subject};

/// The phases of a database between one primary and the next.
const FAILOVER_PHASES: [&str; 3] = ["fencing", "promoting", "routing"];

/// The alarms' messages. Each kind has at most `limit`, so that thousands of one kind hide no other.
#[must_use]
pub fn alarms(conditions: &[Condition], limit: usize) -> Vec<String> {
    let mut counts: BTreeMap<Kind, usize> = BTreeMap::new();
    let mut listed = Vec::new();
    for alarm in conditions.iter().filter(|condition| condition.is_active() && condition.kind.entry().is_alarm) {
        let count = counts.entry(alarm.kind).or_default();
        *count += 1;
        if *count <= limit {
            listed.push(alarm.evidence.clone());
        }
    }
    let rest = counts.values().sum::<usize>() - listed.len();
    if rest > 0 {
        listed.push(format!("and {rest} more"));
    }
    listed
}

/// The locations, services and endpoints that are not healthy.
#[must_use]
pub fn unhealthy(model: &Model, now: Mono) -> Vec<UnhealthySubject> {
    let mut all = render::unhealthy(&model.fleet, &model.verdicts, &model.findings(), now);
    for listed in &mut all {
        if let UnhealthyKind::Location(subject) = listed.kind
            && listed.health == Health::Down.as_str()
        {
            listed.evidence += &diagnosis::note(model, subject, now);
        } else if listed.kind == UnhealthyKind::NoQuorum {
            for region in outages::unreachable_regions(model) {
                listed.evidence += &diagnosis::note(model, Subject::Region(region), now);
            }
        }
    }
    let bypassed = outages::bypassed_sites(model, now);
    let requests = if bypassed.is_empty() { BTreeMap::new() } else { model.loads.by_service(now) };
    for site in bypassed {
        let service = model.fleet.services[site.service.at()].name.as_str();
        let what = format!("place {service} in {}", model.fleet.regions[site.region.at()].name);
        // Without requests, nothing could show that the failures have ended.
        let has_requests = requests.get(service).is_some_and(|sum| sum.issued > 0);
        if has_requests && all.iter().all(|listed| listed.what != what) {
            all.push(UnhealthySubject {
                kind: UnhealthyKind::Site,
                what,
                health: Health::Degraded.as_str().to_owned(),
                for_ms: now.since(site.since).0,
                evidence: site.evidence,
            });
        }
    }
    all.extend(outages::failing_endpoints(model, now));
    all.extend(outages::down_endpoints_entry(model, now));
    all
}

/// Describes the running failovers, moves and rollout.
#[must_use]
pub fn moves<'a>(
    model: &Model,
    databases: impl Iterator<Item = &'a DatabaseLine>,
    volumes: &[VolumeLine],
) -> Vec<String> {
    let mut all = Vec::new();
    for database in databases.filter(|database| FAILOVER_PHASES.contains(&database.phase.as_str())) {
        all.push(format!("database {} is changing its primary: {}", database.name, database.phase));
    }
    for VolumeLine { name, phase, migration, .. } in volumes {
        if let Some(running) = migration {
            all.push(format!(
                "{} of the volumes of {name} from {} to {}: {phase}",
                running.kind, running.from, running.to
            ));
        }
    }
    if let Some(rollout) = model.rollout.as_ref().filter(|rollout| rollout.ended.is_none()) {
        all.push(format!("rollout #{} on {}: {}", rollout.id, rollout.edge, plain_label(rollout.stage.as_str())));
    }
    let mut stepping = BTreeSet::new();
    for split in &model.report.splits {
        if split.waits.iter().any(|wait| matches!(wait, Reason::ShareCap { .. })) {
            stepping.insert(model.fleet.class_name(split.class));
        }
    }
    if !stepping.is_empty() {
        let classes = render::readiness::abridged(&Vec::from_iter(stepping), ", ");
        all.push(format!("the traffic of {classes} is moving in steps"));
    }
    all
}
