//! Checks that the probers that can vote would notice a loss, by the rules that `config check` applies to the
//! configured ones.

use super::evidence::{ComponentHealth, ControlPlaneEvidence, Member};
use crate::Loss;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::readiness::{ItemKind, ReadinessItem};
use tidegate_api::render::counted;
use tidegate_domain::{Fleet, Mono, PoolIx, ProviderIx, RegionIx, VantageIx, WorkloadRole};
use tidegate_planner::health::assigned;

pub(super) const DETECTION: &str = "detection of the loss";
const VERDICT: &str = "a verdict on the loss";

/// The probers of each region with endpoints that are outside the loss.
type Panels = BTreeMap<RegionIx, Vec<VantageIx>>;

/// Says what the probers for which the function is true would see (`Ok`), or what they would miss (`Err`).
type Rule<'a> = &'a dyn Fn(&dyn Fn(VantageIx) -> bool) -> Result<String, String>;

/// The item on noticing the loss well enough to move traffic.
pub(super) fn item(
    loss: &Loss<'_>,
    evidence: &ControlPlaneEvidence,
    serving: &BTreeSet<RegionIx>,
    age_ms: u64,
    now: Mono,
) -> ReadinessItem {
    let panels = panels(loss, serving);
    let check = Check { loss, evidence, panels: &panels, age_ms, now };
    check.item(DETECTION, &|can_vote| detection(loss, &panels, can_vote))
}

/// Traffic leaves a region that a single prober and its own requests cannot reach, and workers follow it. But volumes,
/// and workers in a region without traffic, move only on a Down verdict. `None` if the loss takes none of them.
pub(super) fn verdict_item(
    loss: &Loss<'_>,
    evidence: &ControlPlaneEvidence,
    serving: &BTreeSet<RegionIx>,
    age_ms: u64,
    now: Mono,
) -> Option<ReadinessItem> {
    let fleet = loss.fleet;
    let mut probed = BTreeSet::new();
    for region in regions_awaiting_a_verdict(loss) {
        if serving.contains(&region) {
            probed.insert(region);
            continue;
        }
        // A region without endpoints is Down only with its provider.
        let provider = fleet.provider_of(region);
        let siblings: Vec<RegionIx> = serving.iter().copied().filter(|r| fleet.provider_of(*r) == provider).collect();
        if siblings.is_empty() || !siblings.iter().all(|sibling| loss.includes(*sibling)) {
            let name = &fleet.regions[region.at()].name;
            let problem = format!("nothing is probed in {name}, so its workers and volumes would not be replaced");
            let fix = format!("give a service an endpoint in {name}, or drain it when it fails");
            return Some(ReadinessItem::failed(ItemKind::Probers, VERDICT, problem, fix));
        }
        probed.extend(siblings);
    }
    if probed.is_empty() {
        return None;
    }
    let panels = panels(loss, &probed);
    let check = Check { loss, evidence, panels: &panels, age_ms, now };
    Some(check.item(VERDICT, &|can_vote| verdict(loss, &panels, can_vote)))
}

/// The regions that have endpoints. Finding them visits every endpoint.
pub(crate) fn serving_regions(fleet: &Fleet) -> BTreeSet<RegionIx> {
    let mut has_endpoints = vec![false; fleet.regions.len()];
    for endpoint in &fleet.endpoints {
        has_endpoints[endpoint.region.at()] = true;
    }
    (0..fleet.regions.len()).filter(|index| has_endpoints[*index]).map(RegionIx::from).collect()
}

/// The lost regions that run managed volumes, or that have no traffic and run workers that are replaced in an outage.
fn regions_awaiting_a_verdict(loss: &Loss<'_>) -> BTreeSet<RegionIx> {
    let fleet = loss.fleet;
    let mut regions = BTreeSet::new();
    for pool in (0..fleet.kubernetes.pools.len()).map(PoolIx::from) {
        let placement = fleet.placement_of(pool);
        let is_replaced_worker = matches!(placement.role, WorkloadRole::Worker { safe_to_run_twice: true, .. });
        let has_replicas = loss.before.replicas_of(pool).is_some_and(|replicas| replicas > 0);
        let region = fleet.cluster_of(pool).region;
        let is_worker_alone =
            is_replaced_worker && !loss.before.splits.iter().any(|split| split.receivers().any(|to| to == region));
        if (placement.volumes.is_some() || is_worker_alone) && has_replicas && loss.includes(region) {
            regions.insert(region);
        }
    }
    regions
}

fn panels(loss: &Loss<'_>, regions: &BTreeSet<RegionIx>) -> Panels {
    let mut panels = Panels::new();
    for &region in regions {
        let mut probers = assigned(loss.fleet, region);
        probers.retain(|prober| !loss.includes(loss.fleet.vantages[prober.at()].region));
        panels.insert(region, probers);
    }
    panels
}

struct Check<'a> {
    loss: &'a Loss<'a>,
    evidence: &'a ControlPlaneEvidence,
    panels: &'a Panels,
    age_ms: u64,
    now: Mono,
}

impl Check<'_> {
    /// Applies `rule` to the configured probers, to those that vote, and to those that may only be restarting.
    fn item(&self, subject: &str, rule: Rule<'_>) -> ReadinessItem {
        let kind = ItemKind::Probers;
        if let Err(problem) = rule(&|_| true) {
            let fix = format!("add a prober outside {}", self.loss.location());
            return ReadinessItem::failed(kind, subject, problem, fix);
        }
        let vantages = self.loss.fleet.vantages.iter();
        let probers: Vec<Member> = vantages.map(|vantage| observed(self.evidence, vantage.name.as_str())).collect();
        let problem = match rule(&|prober| probers[prober.at()].condition.works()) {
            Ok(found) => return ReadinessItem::verified(kind, subject, found, self.age_ms),
            Err(problem) => problem,
        };
        let needed: BTreeSet<VantageIx> = self.panels.values().flatten().copied().collect();
        let causes: Vec<String> = needed.iter().filter_map(|prober| probers[prober.at()].problem()).collect();
        let mut message = format!("{problem}, because prober {}", causes.first().map_or("", String::as_str));
        if causes.len() > 1 {
            message.push_str(&format!(" ({} more cannot vote)", causes.len() - 1));
        }
        match rule(&|prober| !probers[prober.at()].condition.has_failed(self.now)) {
            Ok(_) => ReadinessItem::unverified(kind, subject, message),
            Err(_) => {
                ReadinessItem::failed(kind, subject, message, "run `tidegate members`, then repair those probers")
            }
        }
    }
}

fn observed(evidence: &ControlPlaneEvidence, name: &str) -> Member {
    let unknown = |reason: &str| Member::new(name, ComponentHealth::Unknown(reason.to_owned()));
    // Only the reports of the process that started last are used, and that one may run anywhere.
    if evidence.duplicates.iter().any(|duplicate| duplicate.name == name) {
        return unknown("several processes use its name");
    }
    let found = evidence.probers.iter().find(|prober| prober.name == name);
    found.cloned().unwrap_or_else(|| unknown("it has not been observed yet"))
}

fn detection(loss: &Loss<'_>, panels: &Panels, can_vote: &dyn Fn(VantageIx) -> bool) -> Result<String, String> {
    let fleet = loss.fleet;
    let mut fewest = usize::MAX;
    for (region, probers) in panels {
        let voters = probers.iter().filter(|prober| can_vote(**prober)).count();
        if voters == 0 {
            return Err(format!("no prober would be left to probe {}", fleet.regions[region.at()].name));
        }
        if !loss.includes(*region) {
            continue;
        }
        fewest = fewest.min(voters);
        // A single prober moves traffic only if failed requests confirm its report, and Envoy counts none for TCP.
        if voters == 1 {
            let endpoints = fleet.endpoints.iter().filter(|endpoint| endpoint.region == *region);
            let mut services = endpoints.map(|endpoint| &fleet.services[endpoint.service.at()]);
            if let Some(service) = services.find(|service| service.listener.settings.tcp) {
                return Err(format!("only one prober would be left to probe the TCP service {}", service.name));
            }
        }
    }
    Ok(format!("each lost region is probed by {} that can vote", counted(fewest, "outside prober")))
}

/// A verdict needs half of a region's outside probers, from two providers.
fn verdict(loss: &Loss<'_>, panels: &Panels, can_vote: &dyn Fn(VantageIx) -> bool) -> Result<String, String> {
    let fleet = loss.fleet;
    for (region, probers) in panels {
        let voters: Vec<VantageIx> = probers.iter().copied().filter(|prober| can_vote(*prober)).collect();
        let providers: BTreeSet<ProviderIx> =
            voters.iter().map(|voter| fleet.provider_of(fleet.vantages[voter.at()].region)).collect();
        if voters.len() * 2 < probers.len() || providers.len() < 2 {
            let name = &fleet.regions[region.at()].name;
            return Err(format!(
                "the workers and volumes in {name} move only on a verdict, which needs half of its outside probers, \
                 from two providers"
            ));
        }
    }
    Ok("half of the outside probers can vote, from at least two providers".to_owned())
}
