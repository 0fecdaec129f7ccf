//! The conditions that the controller's snapshot shows.

use crate::diagnosis;
use crate::outages::unreachable_regions;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::{AlarmLine, Model, Now, StoreState};
use tidegate_domain::{Alarm, Fleet, Health, Millis, Mono, PathFrom, ProblemKind, Subject};

/// A server with no cycle for this long is silent. Matches the rule `TidegateServerSilent`.
const SILENT: Millis = Millis(15_000);

#[must_use]
pub fn conditions(model: &Model, now: Now) -> Vec<Condition> {
    let mut all = down_locations(model, now.mono);
    all.extend(failing_paths(model));
    all.extend(model.alarms.iter().map(|line| alarm(&model.fleet, line)));
    all.extend(store(&model.store));
    if model.is_leaderless() {
        all.push(Condition::failed(Kind::NoLeader, "no Tidegate server is the leader"));
    }
    let idle = now.mono.since(model.cycled);
    if idle > SILENT {
        let evidence = format!("no planning cycle has run for {idle}, so this server makes no decisions");
        all.push(Condition::failed(Kind::ServerSilent, evidence));
    }
    if !model.intents.automation.safety.is_on(now.wall) {
        all.push(Condition::warning(Kind::SafetyAutomationOff, "safety moves are switched off"));
    }
    all
}

fn store(state: &StoreState) -> Option<Condition> {
    let (kind, evidence) = match state {
        StoreState::Healthy => return None,
        StoreState::Full { message } => (Kind::StoreNotWell, format!("the store is full: {message}")),
        StoreState::Unavailable { message } => (Kind::StoreAway, format!("the store does not answer: {message}")),
        StoreState::RolledBack { message } => (Kind::StoreNotWell, format!("the store was rolled back: {message}")),
    };
    Some(Condition::failed(kind, evidence))
}

/// The providers that are down, and the down regions whose provider is not.
fn down_locations(model: &Model, now: Mono) -> Vec<Condition> {
    let fleet = &model.fleet;
    let locations = model.verdicts.iter().filter(|verdict| !matches!(verdict.subject, Subject::Endpoint(_)));
    let down: Vec<_> = locations.filter(|verdict| verdict.health == Health::Down).collect();
    let findings = if down.is_empty() { Vec::new() } else { model.findings() };
    let mut all = Vec::new();
    for verdict in &down {
        let name = fleet.subject_name(verdict.subject);
        let evidence = format!(
            "{name} is down: {}{}",
            verdict.evidence(fleet, &findings),
            diagnosis::note(model, verdict.subject, now)
        );
        let Subject::Region(region) = verdict.subject else {
            all.push(Condition::failed(Kind::ProviderDown, evidence).about("provider", name));
            continue;
        };
        let provider = Subject::Provider(fleet.provider_of(region));
        if down.iter().all(|other| other.subject != provider) {
            let condition = Condition::failed(Kind::RegionDown, evidence);
            all.push(condition.about("provider", fleet.subject_name(provider)).about("region", name));
        }
    }
    all
}

/// The failing paths. A region that no prober sees healthy has a second condition, which pages.
fn failing_paths(model: &Model) -> Vec<Condition> {
    let fleet = &model.fleet;
    let mut all = Vec::new();
    if model.state.paths.is_empty() {
        return all;
    }
    // A path may be listed once for each service.
    for same_path in model.state.paths.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to)) {
        let path = &same_path[0];
        let from = match path.from {
            PathFrom::Group(group) => &fleet.groups[group.at()].name,
            PathFrom::Provider(provider) => &fleet.providers[provider.at()].name,
        };
        let region = &fleet.regions[path.to.at()].name;
        let condition = Condition::warning(Kind::PathFailing, format!("{region} fails its probes from {from}"));
        all.push(condition.about("from", from).about("region", region));
    }
    for index in unreachable_regions(model) {
        let region = &fleet.regions[index.at()].name;
        let note = diagnosis::note(model, Subject::Region(index), model.cycled);
        let evidence = format!("{region} fails its probes, and no prober sees it healthy{note}");
        all.push(Condition::failed(Kind::RegionUnreachable, evidence).about("region", region));
    }
    all
}

pub(crate) fn alarm(fleet: &Fleet, line: &AlarmLine) -> Condition {
    let of = |kind| Condition::failed(kind, &line.text);
    match &line.alarm {
        Alarm::AllDown { class } => of(Kind::AllDown).about("class", fleet.class_name(*class)),
        Alarm::NoRegion { class } => of(Kind::NoRegion).about("class", fleet.class_name(*class)),
        Alarm::MassFailureHold { service } => {
            of(Kind::MassFailureHold).about("service", &fleet.services[service.at()].name)
        }
        Alarm::Shedding { class, group, .. } => {
            of(Kind::Shedding).about("class", fleet.class_name(*class)).about("group", &fleet.groups[group.at()].name)
        }
        Alarm::LongUnknown { region } => of(Kind::LongUnknown).about("region", &fleet.regions[region.at()].name),
        Alarm::CutOff { vantage } => of(Kind::ProberCutOff).about("vantage", &fleet.vantages[vantage.at()].name),
        Alarm::ApiImpaired { provider } => {
            of(Kind::ApiImpaired).about("provider", &fleet.providers[provider.at()].name)
        }
        Alarm::Partition => of(Kind::GossipCut),
        Alarm::FailureFollowed { service } => {
            of(Kind::FailureFollowed).about("service", &fleet.services[service.at()].name)
        }
        Alarm::ClusterUnreachable { cluster, .. } => {
            of(Kind::ClusterUnreachable).about("cluster", &fleet.kubernetes.clusters[cluster.at()].name)
        }
        Alarm::Workload { pool, problem } => {
            let kind = if problem.kind == ProblemKind::Forbidden { Kind::ForbiddenPods } else { Kind::WorkloadProblem };
            of(kind)
                .about("workload", &fleet.placement_of(*pool).name)
                .about("cluster", &fleet.cluster_of(*pool).name)
                .about("kind", problem.kind.as_str())
        }
        Alarm::EdgeDown { edge } => of(Kind::EdgeDown).about("group", &fleet.ingress.edges[edge.at()].group),
        Alarm::NameFailsOpen { name } => of(Kind::NameFailsOpen).about("name", &fleet.ingress.names[name.at()].name),
        Alarm::NameForbidden { name } => of(Kind::NameForbidden).about("name", &fleet.ingress.names[name.at()].name),
        Alarm::PlanRefused { .. } => of(Kind::PlanRefused),
    }
}
