//! Sums an edge's request statistics and chooses the canary edge. The planner decides what counts as a regression.

use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::{ClassLoad, ConnectedEdge};
use std::collections::BTreeMap;
use tidegate_domain::{Fleet, Millis, Mono};
use tidegate_planner::canary::RequestStats;

/// An error this long after a verdict is that of a trial, or shows that the verdict has outlived one.
const TRIAL_WAIT: Millis = Millis(5_000);

/// Sums a report over all classes. Shed requests count as failed.
pub(crate) fn request_stats(classes: &[ClassLoad]) -> RequestStats {
    let mut sum = RequestStats::default();
    let mut add = |issued: u64, failed: u64| {
        sum.issued = sum.issued.saturating_add(issued);
        sum.failed = sum.failed.saturating_add(failed);
    };
    for class in classes {
        add(class.dropped, class.dropped);
        class.regions.iter().for_each(|region| add(region.issued.max(region.errors), region.errors));
    }
    // All classes cover the same interval.
    sum.period = classes.iter().map(|c| c.interval).max().unwrap_or_default();
    sum
}

/// The names of a service and a region.
type SiteNames = (String, String);

/// Finds the endpoints that a canary's edge has begun to avoid. It soon sends them almost nothing, so its error rate
/// hardly rises.
#[derive(Debug, Default)]
pub(crate) struct VerdictWatch {
    failing_before: BTreeMap<SiteNames, u64>,
    more_failing_since: BTreeMap<SiteNames, Mono>,
    confirmed: Option<SiteNames>,
}

impl VerdictWatch {
    pub(crate) fn new(failing_before: BTreeMap<SiteNames, u64>) -> Self {
        Self { failing_before, ..Self::default() }
    }

    pub(crate) fn record(&mut self, classes: &[ClassLoad], now: Mono) {
        for class in classes {
            let Some((service, _)) = class.class.split_once('/') else { continue };
            for load in &class.regions {
                let Some(judgement) = load.judgement else { continue };
                let site = (service.to_owned(), load.region.clone());
                if judgement.failing > self.failing_before.get(&site).copied().unwrap_or(0) {
                    let since = *self.more_failing_since.entry(site.clone()).or_insert(now);
                    if load.errors > 0 && since + TRIAL_WAIT <= now {
                        self.confirmed = Some(site);
                    }
                } else {
                    self.more_failing_since.remove(&site);
                }
            }
        }
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        !self.more_failing_since.is_empty()
    }

    pub(crate) fn regression(&self) -> Option<String> {
        let (service, region) = self.confirmed.as_ref()?;
        Some(format!("it avoids endpoints of {service} in {region}, because their requests fail"))
    }
}

/// Sort key of a canary candidate. The smallest wins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Preference<'a> {
    /// False only if nothing but `Sidecar` documents changed and this candidate's is one of them, because no other
    /// proxy would exercise the change. If services changed too, it is true for all, so a full edge wins.
    unchanged_sidecar: bool,
    has_own_routes: bool,
    /// Sidecars and gRPC clients get only a part of the configuration.
    partial: bool,
    /// An idle edge proves only that it accepts the configuration.
    idle: bool,
    /// Number of changes that too few of its requests exercise.
    unexercised: usize,
    /// A local edge can be rolled back without the store.
    remote: bool,
    /// Prefer fewer requests, to limit exposure. Among idle edges prefer more.
    requests: i128,
    name: &'a str,
}

/// Chooses the canary edge: `named` if it is given, or else the best by [`Preference`].
pub(crate) fn choose<'a>(
    old: &Fleet,
    new: &Fleet,
    named: Option<&str>,
    edges: &'a [ConnectedEdge],
    stats: impl Fn(&str) -> RequestStats,
    count_unexercised: impl Fn(&str) -> usize,
) -> Result<&'a ConnectedEdge, Denial> {
    let has_group = |fleet: &Fleet, group: &str| fleet.groups.iter().any(|g| g.name.as_str() == group);
    let sidecars = super::config_diff::sidecars(old, new);
    let only_sidecars_changed = !sidecars.is_empty() && super::config_diff::between(old, new).is_empty();
    let is_eligible = |edge: &&ConnectedEdge| {
        let group_stays = has_group(old, &edge.group) && has_group(new, &edge.group);
        let is_removed_sidecar = edge.profile.starts_with("sidecar/") && !sidecars.contains_key(&edge.profile);
        group_stays && !is_removed_sidecar
    };
    let eligible: Vec<&ConnectedEdge> = edges.iter().filter(is_eligible).collect();
    let remedy = "`tidegate edges` shows the connected edges and their configuration; --at-once applies it to all without a canary";
    if let Some(named) = named {
        return eligible.iter().copied().find(|e| e.name == named).ok_or_else(|| {
            let why = format!("edge `{named}` cannot be the canary: it is not connected, is not on the current configuration, or its group is being added or removed");
            let names: Vec<&str> = eligible.iter().map(|e| e.name.as_str()).collect();
            let details = if names.is_empty() { Vec::new() } else { vec![format!("eligible edges: {}", names.join(", "))] };
            Denial { details, ..Denial::new(DenialKind::NoCanaryEdge, why, remedy) }
        });
    }
    let preference = |edge: &&'a ConnectedEdge| {
        let name = edge.name.as_str();
        let stats = stats(&edge.name);
        let issued = i128::from(stats.issued);
        let idle = !stats.is_significant();
        let requests = if idle { -issued } else { issued };
        let exercises_sidecar_change = only_sidecars_changed && sidecars.get(&edge.profile) == Some(&true);
        let partial = !edge.profile.is_empty();
        Preference {
            unchanged_sidecar: !exercises_sidecar_change,
            has_own_routes: edge.has_own_routes,
            partial,
            idle,
            unexercised: count_unexercised(name),
            remote: edge.remote,
            requests,
            name,
        }
    };
    eligible.iter().copied().min_by_key(preference).ok_or_else(|| {
        let why =
            "no edge can be the canary: no connected edge is on the current configuration and in a group that stays";
        Denial::new(DenialKind::NoCanaryEdge, why, remedy)
    })
}

/// The period after a canary ends during which its edge's reports still cover it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CanaryCooldown {
    pub(crate) edge: String,
    pub(crate) until: Mono,
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{AreaIx, ClientGroup, Jurisdiction, Name};

    #[test]
    fn canary_is_the_least_busy_non_idle_edge() {
        let jurisdiction = Jurisdiction::new("DE").unwrap();
        let group = |name: &str| ClientGroup { name: Name::new(name).unwrap(), area: AreaIx(0), jurisdiction };
        let old = Fleet { groups: vec![group("de"), group("gone")], ..Fleet::default() };
        let new = Fleet { groups: vec![group("de"), group("fresh")], ..Fleet::default() };
        let edge = |name: &str, group: &str| ConnectedEdge {
            name: name.into(),
            group: group.into(),
            profile: String::new(),
            has_own_routes: false,
            remote: name == "far",
        };
        let edges = [edge("busy", "de"), edge("calm", "de"), edge("idle", "de"), edge("least", "gone")];
        let stats = |name: &str| {
            let issued = match name {
                "busy" => 900,
                "calm" => 40,
                "idle" => 3,
                _ => 25,
            };
            RequestStats { issued, ..RequestStats::default() }
        };
        let choose = |named: Option<&str>, edges: &[ConnectedEdge]| {
            let chosen = super::choose(&old, &new, named, edges, stats, |_| 0);
            chosen.map(|e| e.name.clone()).map_err(|d| (d.kind, d.details.join("")))
        };
        assert_eq!(choose(None, &edges).unwrap(), "calm");
        assert_eq!(choose(None, &edges[2..]).unwrap(), "idle", "an idle edge is better than none");
        assert_eq!(choose(Some("busy"), &edges).unwrap(), "busy");
        let with_own_routes = [ConnectedEdge { has_own_routes: true, ..edge("calm", "de") }, edge("busy", "de")];
        assert_eq!(choose(None, &with_own_routes).unwrap(), "busy");
        let remote_and_local = [edge("far", "de"), edge("busy", "de")];
        assert_eq!(choose(None, &remote_and_local).unwrap(), "busy", "a local edge is preferred");
        let (kind, eligible) = choose(Some("least"), &edges).unwrap_err();
        assert_eq!((kind, eligible.as_str()), (DenialKind::NoCanaryEdge, "eligible edges: busy, calm, idle"));
        assert_eq!(choose(None, &edges[3..]).unwrap_err().0, DenialKind::NoCanaryEdge);
    }
}
