//! Derives the active alerts from the controller's latest snapshot.

use crate::outages::unreachable_regions;
use crate::runtime::Problem;
use std::collections::BTreeMap;
use std::fmt::Display;
use tidegate_controller::{Model, Now, StoreState};
use tidegate_domain::{Alarm, DnsNameIx, Fleet, Health, Millis, PathFrom, ProblemKind, ServiceIx, Subject};

/// A server with no cycle for this long is silent. Matches the rule `TidegateServerSilent`.
const SILENT: Millis = Millis(15_000);

/// The identity of an alert.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// Name of the rule.
    pub(crate) rule: &'static str,
    pub(crate) labels: BTreeMap<&'static str, String>,
}

/// All active alerts, each with its message. `problems` are those of the server's subsystems.
pub(crate) fn active_alerts(model: &Model, problems: &[Problem], now: Now) -> BTreeMap<Key, String> {
    let mut all = BTreeMap::new();
    all.extend(down_locations(model));
    all.extend(failing_paths(model));
    let mut add = |rule, labels, message: String| {
        all.insert(Key::new(rule, labels), message);
    };
    let fleet = &model.fleet;
    for line in &model.alarms {
        let (rule, labels) = alarm(fleet, &line.alarm);
        add(rule, labels, line.text.clone());
    }
    match &model.store {
        StoreState::Healthy => {}
        StoreState::Full { message } => add("TidegateStoreNotWell", vec![], format!("the store is full: {message}")),
        StoreState::Unavailable { message } => {
            add("TidegateStoreAway", vec![], format!("the store does not answer: {message}"));
        }
        StoreState::RolledBack { message } => {
            add("TidegateStoreNotWell", vec![], format!("the store was rolled back: {message}"));
        }
    }
    let mut messages_by_rule = BTreeMap::<_, Vec<&str>>::new();
    for problem in problems {
        messages_by_rule.entry(problem.alert).or_default().push(&problem.message);
    }
    for (rule, messages) in messages_by_rule {
        add(rule, vec![], messages.join("; "));
    }
    if model.is_leaderless() {
        add("TidegateNoDriver", vec![], "no Tidegate server is the leader".to_owned());
    }
    if is_silent(model, now) {
        let message = "no planning cycles are running, so this server makes no decisions";
        add("TidegateServerSilent", vec![], message.to_owned());
    }
    if !model.intents.automation.safety.is_on(now.wall) {
        add("TidegateSafetyAutomationOff", vec![], "safety moves are switched off".to_owned());
    }
    all
}

/// Whether this server has stopped planning.
pub(crate) fn is_silent(model: &Model, now: Now) -> bool {
    now.mono.since(model.cycled) > SILENT
}

/// An alert with its message.
type Line = (Key, String);

impl Key {
    fn new(rule: &'static str, labels: Vec<(&'static str, String)>) -> Self {
        Self { rule, labels: labels.into_iter().collect() }
    }
}

/// Alerts for providers that are down, and for down regions whose provider is not.
fn down_locations(model: &Model) -> Vec<Line> {
    let fleet = &model.fleet;
    let findings = model.findings();
    let down = || model.verdicts.iter().filter(|v| v.health == Health::Down);
    let is_provider_down = |provider| down().any(|v| v.subject == Subject::Provider(provider));
    let lines = down().filter_map(|verdict| {
        let name = fleet.subject_name(verdict.subject);
        let evidence = verdict.evidence(fleet, &findings);
        let message = format!("{name} is down: {evidence}");
        match verdict.subject {
            Subject::Provider(_) => Some((Key::new("TidegateProviderDown", vec![("provider", name)]), message)),
            Subject::Region(region) if !is_provider_down(fleet.provider_of(region)) => {
                let provider = fleet.providers[fleet.provider_of(region).at()].name.to_string();
                Some((Key::new("TidegateRegionDown", vec![("provider", provider), ("region", name)]), message))
            }
            Subject::Region(_) | Subject::Endpoint(_) => None,
        }
    });
    lines.collect()
}

/// Alerts for failing paths. A region that no prober reaches gets a second one, which pages.
fn failing_paths(model: &Model) -> Vec<Line> {
    let fleet = &model.fleet;
    let lost = unreachable_regions(model);
    let mut lines = Vec::new();
    // A path may be listed once for each service, and gets one alert.
    for same_path in model.state.paths.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to)) {
        let path = &same_path[0];
        let from = match path.from {
            PathFrom::Group(g) => &fleet.groups[g.at()].name,
            PathFrom::Provider(p) => &fleet.providers[p.at()].name,
        };
        let region = fleet.regions[path.to.at()].name.to_string();
        let message = format!("{region} is unreachable from {from}");
        if lost.contains(&path.to) {
            let message = format!("{region} is unreachable, and no prober sees it healthy");
            lines.push((Key::new("TidegateRegionUnreachable", vec![("region", region.clone())]), message));
        }
        lines.push((Key::new("TidegatePathFailing", vec![("from", from.to_string()), ("region", region)]), message));
    }
    lines
}

/// The alert rule and labels for an alarm.
pub(crate) fn alarm(fleet: &Fleet, alarm: &Alarm) -> (&'static str, Vec<(&'static str, String)>) {
    let class_label = |class| ("class", fleet.class_name(class));
    let label = |key, name: &dyn Display| (key, name.to_string());
    let service_label = |service: ServiceIx| vec![label("service", &fleet.services[service.at()].name)];
    let name_label = |name: DnsNameIx| vec![label("name", &fleet.ingress.names[name.at()].name)];
    match alarm {
        Alarm::AllDown { class } => ("TidegateAllDown", vec![class_label(*class)]),
        Alarm::NoRegion { class } => ("TidegateNoPlace", vec![class_label(*class)]),
        Alarm::MassFailureHold { service } => ("TidegateDoubt", service_label(*service)),
        Alarm::Shedding { class, group, shed: _ } => {
            ("TidegateShedding", vec![class_label(*class), label("group", &fleet.groups[group.at()].name)])
        }
        Alarm::LongUnknown { region } => {
            ("TidegateLongUnknown", vec![label("region", &fleet.regions[region.at()].name)])
        }
        Alarm::CutOff { vantage } => {
            ("TidegateProberCutOff", vec![label("vantage", &fleet.vantages[vantage.at()].name)])
        }
        Alarm::ApiImpaired { provider } => {
            ("TidegateProviderApiTrouble", vec![label("provider", &fleet.providers[provider.at()].name)])
        }
        Alarm::Partition => ("TidegateGossipCut", vec![]),
        Alarm::FailureFollowed { service } => ("TidegateProblemFollowed", service_label(*service)),
        Alarm::ClusterUnreachable { cluster, api_error: _ } => {
            ("TidegateClusterUnreachable", vec![label("cluster", &fleet.kubernetes.clusters[cluster.at()].name)])
        }
        Alarm::Workload { pool, problem } => {
            let forbidden = problem.kind == ProblemKind::Forbidden;
            let labels = vec![
                ("workload", fleet.placement_of(*pool).name.clone()),
                ("cluster", fleet.cluster_of(*pool).name.to_string()),
                ("kind", problem.kind.as_str().to_owned()),
            ];
            (if forbidden { "TidegateForbiddenPods" } else { "TidegateWorkloadProblem" }, labels)
        }
        Alarm::EdgeDown { edge } => ("TidegateEdgeDown", vec![label("group", &fleet.ingress.edges[edge.at()].group)]),
        Alarm::NameFailsOpen { name } => ("TidegateNameFailsOpen", name_label(*name)),
        Alarm::NameForbidden { name } => ("TidegateNameForbidden", name_label(*name)),
        Alarm::PlanRefused { violation: _ } => ("TidegatePlanRefused", vec![]),
    }
}
