//! I9, I10, I13, I16: checks voluntary moves against the pacing rules and the class's earlier moves. I9 also covers
//! non-safety changes at a provider whose API is impaired, and safety moves that nothing forced.
//!
//! The return after a short fault is exempt from the share cap, the settle and dwell times, and freeze windows.

use super::Evidence;
use super::detour::{self, Departures};
use super::limits::capacity_used;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, ClassSplit, CycleInput, EndpointHealth, EndpointIx, Fleet, GroupIx, Health, Mono, Move, MoveKind,
    PathFrom, Plan, PlannerState, ProviderIx, RegionIx, Serving, TargetState, Vantage,
};
use tidegate_store::record::{Decision, MoveSummary};

/// Rounding tolerance above the cap, in basis points, when part of the demand is shed.
const ROUNDING: u64 = 40;
/// Steps of one economic move follow each other within this many settle times.
const ONE_RAMP: u64 = 6;

/// The recorded kind of each move in a decision.
pub type MoveKinds = BTreeMap<(ClassIx, GroupIx), MoveKind>;

/// Resolves the names in a decision's moves. A large decision lists only its first moves, and the rest are those of its
/// replay.
#[must_use]
pub fn move_kinds(fleet: &Fleet, decision: &Decision, replayed: &[Move]) -> MoveKinds {
    let classes: BTreeMap<String, ClassIx> =
        (0..fleet.classes.len()).map(ClassIx::from).map(|c| (fleet.class_name(c), c)).collect();
    let kind = |m: &MoveSummary| Some(((*classes.get(&m.class)?, fleet.group(&m.group)?), m.kind));
    let mut kinds: MoveKinds = decision.moves.iter().filter_map(kind).collect();
    if !kinds.is_empty() {
        let unlisted = replayed.iter().skip(decision.moves.len());
        kinds.extend(unlisted.map(|m| ((m.class, m.group), m.kind)));
    }
    kinds
}

/// Tracks when each class last moved.
#[derive(Debug, Clone, Default)]
pub struct PacingChecker {
    /// The newest move of a class, of any kind.
    moved: BTreeMap<ClassIx, Mono>,
    /// The newest step of an economic move of a class.
    economic: BTreeMap<ClassIx, Mono>,
    departures: Departures,
}

/// The part of a split's demand that `region` carries, in hundred-millionths.
pub(super) fn load_share(split: &ClassSplit, region: RegionIx) -> u64 {
    let shed = if let Serving::Routed { shed } = split.serving { u64::from(shed.get()) } else { 0 };
    u64::from(split.share(region).get()) * (10_000 - shed)
}

/// Whether a voluntary step takes traffic only from regions in which at least half of the requests fail.
fn leaves_failing_regions(fleet: &Fleet, found: &PlannerState, change: &Change<'_>) -> bool {
    let service = fleet.classes[change.new.class.at()].service;
    let failures = found.passive_failures.iter().filter(|f| f.service == service && f.rate.get() >= 5_000);
    let failing: Vec<RegionIx> = failures.filter(|f| f.health != Health::Healthy).map(|f| f.region).collect();
    let mut losers = change.old.weights.iter().filter(|weight| change.new.share(weight.region) < weight.share);
    change.kind == Some(MoveKind::Voluntary) && losers.all(|weight| failing.contains(&weight.region))
}

/// A split that a decision changes.
struct Change<'a> {
    old: &'a ClassSplit,
    new: &'a ClassSplit,
    /// `None` if the decision records no move for it.
    kind: Option<MoveKind>,
}

impl Change<'_> {
    fn name(&self, fleet: &Fleet) -> String {
        format!("{} at {}", fleet.class_name(self.new.class), fleet.groups[self.new.group.at()].name)
    }
}

/// Whether the change was forced: an old or new region is partly down or unreachable from the group, or the old split
/// was not permitted, over its limit or shed. Moves that make room for such a split count as forced too.
fn is_forced(input: &CycleInput, found: &PlannerState, (before, after): (&Plan, &Plan), change: &Change<'_>) -> bool {
    let (fleet, old, new) = (&*input.fleet, change.old, change.new);
    let sheds = |s: &ClassSplit| !matches!(s.serving, Serving::Routed { shed: Bps::ZERO });
    let service = fleet.classes[new.class.at()].service;
    let is_down = |r: RegionIx| {
        let own = fleet.endpoints.iter().zip(&found.endpoints).filter(|(e, _)| (e.service, e.region) == (service, r));
        let path = found
            .paths
            .iter()
            .any(|p| p.to == r && p.from == PathFrom::Group(new.group) && p.service.is_none_or(|s| s == service));
        path || own.into_iter().any(|(_, health)| health.health == Health::Down)
    };
    let demand = |s: &ClassSplit| {
        let measured = input.view.measured_demand.iter().find(|m| (m.0, m.1) == (s.class, s.group));
        measured.map_or(0, |m| m.2.0).max(super::limits::demand(fleet, after, s))
    };
    let is_over = |r: RegionIx| {
        // In ten-thousandths of a milli-request per second.
        let load = |s: &ClassSplit| (u128::from(load_share(s, r)) * u128::from(demand(s))).div_ceil(10_000) as u64;
        let used: u64 = before.splits.iter().map(|s| capacity_used(fleet, after, (s.class, r), load(s))).sum();
        let region = &fleet.regions[r.at()];
        used > region.capacity.0 * u64::from(region.safe_utilisation.get())
    };
    let mut regions = old.weights.iter().chain(&new.weights).map(|w| w.region);
    let forbidden = old.weights.iter().any(|w| !fleet.permits(old.class, w.region));
    forbidden || sheds(old) || sheds(new) || regions.any(|r| is_down(r) || is_over(r))
}

/// A copy of `plan` that also leaves out each dead endpoint beside one that answers.
///
/// While every endpoint of a class is Down, its routes keep them all. If some then pass their checks again, proxies retry
/// on those, so the others' share of the region's capacity is lost as if they had been removed.
fn without_dead_endpoints(fleet: &Fleet, found: &PlannerState, plan: &Plan) -> Plan {
    let is_dead = |health: &EndpointHealth| health.health == Health::Down && health.healthy_since.is_none();
    let endpoints = || fleet.endpoints.iter().zip(&found.endpoints);
    let answering = endpoints().filter(|(_, health)| !is_dead(health));
    let answering_locations: BTreeSet<_> = answering.map(|(endpoint, _)| (endpoint.service, endpoint.region)).collect();
    let mut removed: BTreeSet<EndpointIx> = plan.excluded_endpoints.iter().copied().collect();
    for (index, (endpoint, health)) in endpoints().enumerate() {
        if is_dead(health) && answering_locations.contains(&(endpoint.service, endpoint.region)) {
            removed.insert(index.into());
        }
    }
    Plan { excluded_endpoints: removed.into_iter().collect(), ..plan.clone() }
}

impl PacingChecker {
    /// Rebases times onto a new leader whose clock reads `new` when the old leader's read `old`. Times from before the
    /// new clock started are too old to matter.
    pub fn rebase_clock(&mut self, old: Mono, new: Mono) {
        // A new leader ends no detour of the old one.
        self.departures = Departures::default();
        for moments in [&mut self.moved, &mut self.economic] {
            moments.retain(|_, at| {
                let then = new.0.checked_sub(old.0.saturating_sub(at.0));
                *at = Mono(then.unwrap_or(0));
                then.is_some()
            });
        }
    }

    /// Checks a decision, given its input, the state it `found`, the plans before and after, and its recorded moves.
    /// Returns all violations.
    pub fn decided(
        &mut self,
        input: &CycleInput,
        found: &PlannerState,
        (before, after): (&Plan, &Plan),
        kinds: &MoveKinds,
    ) -> Result<(), Vec<String>> {
        let mut violations = Vec::new();
        let mut changes = Vec::new();
        for new in &after.splits {
            let old =
                before.split(new.class, new.group).filter(|o| o.weights != new.weights || o.serving != new.serving);
            let kind = kinds.get(&(new.class, new.group)).copied();
            changes.extend(old.map(|old| Change { old, new, kind }));
        }
        let reduced = without_dead_endpoints(&input.fleet, found, after);
        let forced = changes.iter().any(|c| is_forced(input, found, (before, &reduced), c));
        for change in &changes {
            if change.kind == Some(MoveKind::Safety) && !forced {
                violations.push(format!("I9: {}: a safety move that nothing forces", change.name(&input.fleet)));
            }
            self.check_change(input, found, change, &mut violations);
        }
        for change in &changes {
            self.moved.insert(change.new.class, input.now);
            self.departures.record(change.old, change.new, input.now);
            if change.kind == Some(MoveKind::Economic) {
                self.economic.insert(change.new.class, input.now);
            }
        }
        if violations.is_empty() { Ok(()) } else { Err(violations) }
    }

    fn check_change(
        &self,
        input: &CycleInput,
        found: &PlannerState,
        change: &Change<'_>,
        violations: &mut Vec<String>,
    ) {
        let (fleet, class) = (&*input.fleet, change.new.class);
        let name = change.name(fleet);
        let mut report = |invariant: &str, what: &str| violations.push(format!("{invariant}: {name}: {what}"));
        let Some(kind) = change.kind else { return report("I9", "changes, but the decision records no move") };
        if kind == MoveKind::Safety {
            return;
        }
        let (rules, wall, now) = (&fleet.rules, input.view.wall, input.now);
        let ends_detour = kind == MoveKind::Voluntary
            && detour::is_return(input, found, change.old, change.new)
            && self.departures.cover(input, found, change.old, change.new);
        if !ends_detour && shifted(fleet, change) > cap(rules.share_cap, change) {
            report("I9", &format!("a {} step above the share cap", kind.as_str()));
        }
        let moved = self.moved.get(&class).copied();
        if !ends_detour && moved.is_some_and(|at| at + rules.settle > now) {
            report("I9", &format!("a {} step before the last move has settled", kind.as_str()));
        }
        let serving = change.new.weights.len();
        if serving < change.old.weights.len() && serving < usize::from(rules.min_serving_regions) {
            report("I9", &format!("{serving} regions keep traffic, the minimum is {}", rules.min_serving_regions));
        }
        let frozen = rules.freeze.iter().any(|f| f.from <= wall && wall < f.until);
        if frozen && !ends_detour && !leaves_failing_regions(fleet, found, change) {
            let invariant = if kind == MoveKind::Economic { "I16" } else { "I9" };
            report(invariant, &format!("{} move in a freeze window", kind.as_str()));
        }
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            if change.new.share(region) != change.old.share(region) && api_impaired(input, fleet.provider_of(region)) {
                let region_name = &fleet.regions[region.at()].name;
                report("I9", &format!("a {} step at {region_name}, whose provider's API is impaired", kind.as_str()));
            }
        }
        if kind == MoveKind::Economic {
            if !input.view.intents.automation.economic.is_on(wall) {
                report("I9", "an economic move while automation is off for it");
            }
            self.economic(input, change, moved, &mut report);
        }
    }

    fn economic(
        &self,
        input: &CycleInput,
        change: &Change<'_>,
        moved: Option<Mono>,
        report: &mut impl FnMut(&str, &str),
    ) {
        let (fleet, now) = (&*input.fleet, input.now);
        let settle = fleet.rules.settle;
        let last = self.economic.get(&change.new.class).copied();
        let same_ramp = last.is_some_and(|at| now.since(at).0 <= ONE_RAMP * settle.0);
        if !same_ramp && moved.is_some_and(|at| at + fleet.rules.min_dwell > now) {
            report("I10", "an economic move within the dwell time of the class's last move");
        }
        let evidence = Evidence { reports: &input.view.reports, now, failing: &BTreeSet::new(), cut_off: &[] };
        for region in (0..fleet.regions.len()).map(RegionIx::from) {
            let gains = load_share(change.new, region) > load_share(change.old, region);
            if gains && !evidence.seen_serving(fleet, region) {
                let region_name = &fleet.regions[region.at()].name;
                report("I13", &format!("an economic move to {region_name}, which no quorum has recently seen serving"));
            }
        }
    }
}

/// Whether a quorum outside the provider sees its API failing, or an operator override says so.
fn api_impaired(input: &CycleInput, provider: ProviderIx) -> bool {
    let (fleet, view) = (&*input.fleet, &input.view);
    let api_override = view.intents.api_overrides.iter().find(|w| w.provider == provider && view.wall < w.until);
    if let Some(api_override) = api_override {
        return api_override.impaired;
    }
    let Some(api) = fleet.apis.iter().position(|a| a.provider == provider) else { return false };
    let evidence =
        Evidence { reports: &view.reports, now: input.now, failing: &BTreeSet::new(), cut_off: &input.state.cut_off };
    let target = fleet.endpoints.len() + api;
    let probers = evidence.probers_of_targets(fleet, &[target], provider);
    evidence.probers_see_failing(fleet, target, &probers, &|vantage| fleet.provider_of(vantage.region) != provider)
}

/// The traffic that changes region, in hundred-millionths of the demand.
fn shifted(fleet: &Fleet, change: &Change<'_>) -> u64 {
    let gain = |r: RegionIx| load_share(change.new, r).saturating_sub(load_share(change.old, r));
    (0..fleet.regions.len()).map(RegionIx::from).map(gain).sum()
}

fn cap(cap: Bps, change: &Change<'_>) -> u64 {
    let sheds = |s: &ClassSplit| matches!(s.serving, Serving::Routed { shed } if shed > Bps::ZERO);
    let slack = if sheds(change.old) || sheds(change.new) { ROUNDING } else { 0 };
    (u64::from(cap.get()) + slack) * 10_000
}

impl Evidence<'_> {
    /// Whether half of the voters are eligible and two thirds of those see some endpoint of the region answer.
    fn seen_serving(&self, fleet: &Fleet, region: RegionIx) -> bool {
        let outside = |v: &Vantage| v.region != region;
        let (mut voters, mut eligible, mut answers) = (0, 0, 0);
        for v in self.probers_of(fleet, region).into_iter().filter(|v| outside(&fleet.vantages[*v])) {
            voters += 1;
            let Some(report) = self.voter(fleet, v) else { continue };
            eligible += 1;
            let endpoints = (0..fleet.endpoints.len()).filter(|e| fleet.endpoints[*e].region == region);
            let seen = |e: usize| {
                matches!(report.targets.get(e), Some(TargetState::Ok | TargetState::Slow | TargetState::UserPath))
            };
            answers += usize::from(endpoints.into_iter().any(seen));
        }
        eligible * 2 >= voters && answers * 3 >= eligible * 2 && answers > 0
    }
}

#[cfg(test)]
#[path = "paced_tests.rs"]
mod tests;
