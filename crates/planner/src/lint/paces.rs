//! Checks that each change from the previous plan is reported as a move and allowed now (I9, I10, I13, I16, E1, E2).

use super::{Lint, LintRule, demand_share, detours, shed};
use tidegate_domain::{Bps, ClassSplit, CostDecision, Move, MoveBasis, MoveEvidence, MoveKind, Reason, RegionIx};

/// Tolerance per split for rounding shares to basis points of demand.
const ROUNDING: u32 = 40;

pub(super) fn check(lint: &mut Lint) {
    let has_safety_move = lint.moves.values().any(|m| m.kind == MoveKind::Safety);
    let causes = if has_safety_move { safety_causes(lint) } else { Vec::new() };
    for (i, s) in lint.plan.splits.iter().enumerate() {
        let Some(old) = lint.old(s) else { continue };
        if old.weights == s.weights && old.serving == s.serving {
            continue;
        }
        let Some(m) = lint.moves.get(&(s.class, s.group)).copied() else {
            lint.report(LintRule::Unexplained, Some(s), None, "changed without a reported move");
            continue;
        };
        match m.kind {
            MoveKind::Safety if !causes[i] => {
                let message = "a safety move although nothing that affects it is Down, shed or over a limit";
                lint.report(LintRule::Unexplained, Some(s), None, message);
            }
            MoveKind::Safety => {}
            MoveKind::Voluntary if is_break_glass(lint, s, old) || returns_from_drill(lint, s, old) => {}
            MoveKind::Voluntary if matches!(m.cause, Reason::DetourEnded { .. }) => {
                detours::check(lint, s, old);
                chosen(lint, s, old);
            }
            MoveKind::Voluntary | MoveKind::Economic => {
                paced(lint, s, old, m);
                chosen(lint, s, old);
            }
        }
    }
}

/// I9: whether everything that moves leaves a location whose drain records a break-glass. Such a move is exempt from
/// pacing. The checks of residency, policy and limits have no exemption.
fn is_break_glass(lint: &Lint, s: &ClassSplit, old: &ClassSplit) -> bool {
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    let mut covered = 0;
    let mut other = 0;
    for region in old.weights.iter().map(|w| w.region) {
        let lost = demand_share(Some(old), region).saturating_sub(demand_share(Some(s), region));
        if lint.break_glass.contains(&(lint.service(s.class), region)) {
            covered += lost;
        } else {
            other += lost;
        }
    }
    covered > 0 && other <= slack
}

/// I9: whether only regions of an aborted drill gain a share. This is another exemption from pacing.
fn returns_from_drill(lint: &Lint, s: &ClassSplit, old: &ClassSplit) -> bool {
    let Some(drilled) = lint.input.view.entries.aborted_drill else { return false };
    let mut gaining = s.weights.iter().filter(|weight| weight.share > old.share(weight.region));
    gaining.all(|weight| drilled.covers(lint.fleet, weight.region))
}

/// I9: whether only regions that fail most requests lose a share. No freeze window or paused ramp holds such a step.
fn leaves_failing_regions(lint: &Lint, s: &ClassSplit, old: &ClassSplit) -> bool {
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    let service = lint.service(s.class);
    let loses = |region: &RegionIx| demand_share(Some(s), *region) + slack < demand_share(Some(old), *region);
    let failures = &lint.found.passive_failures;
    let fails = |region| failures.iter().any(|f| (f.service, f.region) == (service, region) && f.fails_most());
    let mut losers = old.weights.iter().map(|weight| weight.region).filter(loses).peekable();
    losers.peek().is_some() && losers.all(fails)
}

/// Checks a voluntary or economic move of the split `s` against the rules that pace such moves.
fn paced(lint: &mut Lint, s: &ClassSplit, old: &ClassSplit, m: &Move) {
    let input = lint.input;
    let rules = &lint.fleet.rules;
    let now = input.now;
    let wall = input.view.wall;
    let intents = &input.view.intents;
    let regions = || (0..lint.fleet.regions.len()).map(RegionIx::from);
    let shifted: u32 = regions().map(|r| demand_share(Some(s), r).saturating_sub(demand_share(Some(old), r))).sum();
    // The shed share may be rounded. Without shedding, the cap is exact.
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    let moved = input.state.moved.get(s.class.at()).copied().flatten();
    let mut violations = Vec::new();
    if shifted > u32::from(rules.share_cap.get()) + slack {
        violations.push((LintRule::ShareCap, format!("shifts {} at once", Bps::clamped(u64::from(shifted)))));
    }
    if moved.is_some_and(|t| t + rules.settle > now) {
        violations.push((LintRule::ShareCap, "steps before the settle time is over".to_owned()));
    }
    let ramping = lint.economic_ramps.contains(&(s.class, s.group));
    if m.kind == MoveKind::Economic {
        violations.extend(unproven(lint, s, old).map(|message| (LintRule::Evidence, message.to_owned())));
        if !ramping && moved.is_some_and(|t| t + rules.min_dwell > now) {
            violations.push((LintRule::Residency, "an economic move within the dwell time".to_owned()));
        }
        if !intents.automation.economic.is_on(wall) {
            violations.push((LintRule::Frozen, "an economic move while automation is off for it".to_owned()));
        }
    }
    if rules.freeze.iter().any(|f| f.from <= wall && wall < f.until) && !leaves_failing_regions(lint, s, old) {
        violations.push((LintRule::Frozen, "a paced move in a freeze window".to_owned()));
    }
    for (rule, message) in violations {
        lint.report(rule, Some(s), None, &message);
    }
}

/// Checks the rules that also hold for the end of a detour: paused ramps, impaired provider APIs and `minRegionsOn`.
fn chosen(lint: &mut Lint, s: &ClassSplit, old: &ClassSplit) {
    let fleet = lint.fleet;
    let rules = &fleet.rules;
    let wall = lint.input.view.wall;
    let intents = &lint.input.view.intents;
    let regions = || (0..fleet.regions.len()).map(RegionIx::from);
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    let mut violations = Vec::new();
    let changed = |r: &RegionIx| demand_share(Some(s), *r).abs_diff(demand_share(Some(old), *r)) > slack;
    for r in regions().filter(|r| lint.frozen[lint.fleet.provider_of(*r).at()] && changed(r)) {
        let name = &lint.fleet.regions[r.at()].name;
        violations.push((LintRule::Api, format!("changes {name}, whose provider's API is impaired")));
    }
    let are_ramps_held = intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|u| u > wall);
    if are_ramps_held && !leaves_failing_regions(lint, s, old) {
        violations.push((LintRule::Frozen, "a step of a ramp that an operator paused or aborted".to_owned()));
    }
    let candidates = regions().filter(|r| lint.is_candidate(s.class, *r)).count();
    let keep = usize::from(rules.min_serving_regions).min(candidates).min(old.weights.len());
    if s.weights.len() < keep {
        let message = format!("leaves {} serving regions, but {keep} are required", s.weights.len());
        violations.push((LintRule::Assertion, message));
    }
    for (rule, message) in violations {
        lint.report(rule, Some(s), None, &message);
    }
}

/// Whether only regions from which the split was displaced gain a share.
fn is_failback(lint: &Lint, s: &ClassSplit, old: &ClassSplit) -> bool {
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    let displaced = &lint.input.state.displaced;
    s.weights.iter().all(|w| {
        let gains = demand_share(Some(s), w.region) > demand_share(Some(old), w.region) + slack;
        !gains || displaced.iter().any(|d| (d.class, d.group, d.region) == (s.class, s.group, w.region))
    })
}

/// The reason an economic move is unjustified, if any.
fn unproven(lint: &Lint, s: &ClassSplit, old: &ClassSplit) -> Option<&'static str> {
    let view = &lint.input.view;
    if !lint.fleet.optimises() {
        return (!is_failback(lint, s, old)).then_some("an economic move other than failback in `failover` mode");
    }
    if !lint.fleet.is_cost_managed(s.class) {
        return None;
    }
    let decision = view.cost.decision(s.class, s.group).filter(|r| r.stay.is_none());
    let Some(decision @ CostDecision { evidence: Some(evidence), .. }) = decision else {
        return Some("an economic move without a cost decision");
    };
    let MoveEvidence { basis, accumulated, regret, cost, saving, horizon, .. } = *evidence;
    // The percentages repeat those of `cost::work_function`, because the linter shares no code with the planner.
    let (enough, has_regret) = match basis {
        MoveBasis::Forecast => (accumulated >= cost.mul_div(115, 100), regret >= cost.mul_div(45, 100)),
        MoveBasis::Overflow | MoveBasis::RegretLimit => (accumulated >= cost, regret >= cost.mul_div(45, 100)),
        MoveBasis::Free => (accumulated.0 > 0, cost.0 == 0),
        MoveBasis::Limits | MoveBasis::CarbonCeiling => (true, true),
    };
    let window = lint.fleet.economics.as_ref().and_then(|economics| economics.payback_window);
    let pays_back = basis.is_limit() || window.is_none_or(|window| horizon <= window && saving > cost);
    let goal_share = |r: RegionIx| decision.goal.iter().find(|w| w.region == r).map_or(Bps::ZERO, |w| w.share);
    let beyond = |r: RegionIx| demand_share(Some(s), r) > u32::from(old.share(r).max(goal_share(r)).get());
    let violations = [
        (decision.until <= view.wall, "an economic move on stale figures"),
        (!enough, "an economic move whose evidence does not cover its cost"),
        (!has_regret, "an economic move without past regret"),
        (!pays_back, "an economic move that does not save its cost within the payback window"),
        (s.weights.iter().any(|w| beyond(w.region)), "an economic move beyond the goal of its cost decision"),
    ];
    violations.into_iter().find(|(violated, _)| *violated).map(|(_, message)| message)
}

/// By split: whether the safety tier has a cause to move it.
///
/// Direct causes: one of its regions is Down, unreachable, no longer permitted or over its limit, or the split was or
/// is shed. A split also has a cause if it shares a region with one that moved for a cause, since one frees headroom
/// for the other. The same applies next to a class that is all-down or recovering, whose held weights distort limits
/// and headroom. Down is no cause during a mass-failure hold, and only residency is a cause while safety moves are
/// paused. A cell may still end shedding then, because its quotas keep changing.
fn safety_causes(lint: &Lint) -> Vec<bool> {
    let over = over_before(lint);
    let regions = lint.fleet.regions.len();
    let mut causes: Vec<bool> = lint.plan.splits.iter().map(|s| is_cause(lint, s, &over)).collect();
    let changed = |s: &ClassSplit| lint.old(s).is_none_or(|o| o.weights != s.weights || o.serving != s.serving);
    let moved: Vec<bool> = lint.plan.splits.iter().map(changed).collect();
    let mut affected = vec![false; regions];
    let regions_of = |s| lint.old(s).into_iter().chain([s]).flat_map(|x| &x.weights).map(|w| w.region.at());
    for s in lint.plan.splits.iter().filter(|s| !lint.paused && lint.is_all_down(s.class)) {
        mark(&mut affected, regions_of(s));
    }
    // A split that sheds may displace others from any region that it could use, even if it gains nothing there.
    for s in lint.plan.splits.iter().filter(|s| !lint.paused && shed(s) > 0) {
        mark(&mut affected, (0..regions).filter(|r| lint.is_candidate(s.class, (*r).into())));
    }
    loop {
        let before = affected.clone();
        for (i, s) in lint.plan.splits.iter().enumerate().filter(|(i, _)| moved[*i]) {
            causes[i] |= regions_of(s).any(|r| r < regions && affected[r]);
            if causes[i] {
                mark(&mut affected, regions_of(s));
            }
        }
        // Only a split with a cause marks a region, and every split that moves there then has a cause too.
        if affected == before {
            return causes;
        }
    }
}

/// Sets the flag of each of the `regions`, skipping those that the fleet does not have.
fn mark(flags: &mut [bool], regions: impl Iterator<Item = usize>) {
    for region in regions {
        if let Some(flag) = flags.get_mut(region) {
            *flag = true;
        }
    }
}

/// Whether the split has a direct cause for a safety move. `over` comes from [`over_before`].
fn is_cause(lint: &Lint, s: &ClassSplit, over: &[bool]) -> bool {
    let regions = lint.fleet.regions.len();
    let Some(old) = lint.old(s) else { return !s.weights.is_empty() };
    let forbidden = !lint.fleet.permits_group(s.class, s.group)
        || old.weights.iter().any(|w| w.region.at() >= regions || !lint.is_candidate(s.class, w.region));
    if forbidden || lint.paused {
        return forbidden || (lint.input.view.cell.is_some() && shed(s) < shed(old));
    }
    let down = |r: RegionIx| {
        let site = lint.site(s.class, r);
        site.down == site.total && !lint.is_held(s.class)
    };
    let backend = lint.backends.of_class(s.class);
    lint.is_all_down(s.class)
        || lint.is_undone(s)
        || shed(old) + shed(s) > 0
        || old
            .weights
            .iter()
            .any(|w| down(w.region) || lint.may_be_cut(s, w.region) || over[backend * regions + w.region.at()])
}

/// By backend and region: the previous load exceeds the region's limit or the capacity of the live endpoints, or
/// the measured load exceeds that of the pods. It is false for a site without weight in the previous plan, since no
/// split can leave such a site.
fn over_before(lint: &Lint) -> Vec<bool> {
    let regions = lint.fleet.regions.len();
    let mut load = vec![0_u128; regions];
    let mut own = vec![0_u128; lint.sites.len()];
    let mut measured = vec![0_u128; lint.sites.len()];
    let mut weighted_sites = Vec::new();
    let demand = super::limits::demands(lint);
    for (i, s) in lint.plan.splits.iter().enumerate() {
        let Some(old) = lint.old(s) else { continue };
        let rate = lint.input.view.load_of(s.class, s.group).map_or(0, |load| u128::from(load.0));
        for w in old.weights.iter().filter(|w| w.region.at() < regions) {
            let at = lint.backends.of_class(s.class) * regions + w.region.at();
            let part = u128::from(10_000 - shed(old)) * u128::from(w.share.get());
            load[w.region.at()] += lint.sites[at].usage(demand[i], part);
            own[at] += demand[i] * part;
            measured[at] += rate * part;
            weighted_sites.push(at);
        }
    }
    let limits: Vec<u128> = (0..regions).map(|r| lint.input.view.limit(lint.fleet, r.into()) * 10_000).collect();
    let is_over = |at: usize| {
        let site = lint.sites[at];
        let limit = limits[at % regions];
        let alive = u128::from(site.total - site.down);
        let pods = || super::pods::capacity(lint, at / regions, (at % regions).into(), true);
        let overloads_pods = measured[at] > 0 && pods().is_some_and(|capacity| measured[at] > capacity);
        load[at % regions] > limit || own[at] * u128::from(site.total.max(1)) > limit * alive || overloads_pods
    };
    let mut over = vec![false; own.len()];
    for at in weighted_sites {
        over[at] = is_over(at);
    }
    over
}
