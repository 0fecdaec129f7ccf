//! Checks a move that claims to return traffic after a short fault, and so is exempt from pacing (I9, I10, I16).
//!
//! The limits, the ready pods and the place of local data are checked as for every other plan.

use super::{Lint, LintRule, demand_share, shed};
use tidegate_domain::{ClassSplit, Detour, Health, Millis, RegionIx, ShortFault};

/// Tolerance for rounding shares to basis points of demand.
const ROUNDING: u32 = 40;
/// Repeats the planner's limit, because the linter shares no code with it.
const SHORT: Millis = Millis(60_000);

pub(super) fn check(lint: &mut Lint, s: &ClassSplit, old: &ClassSplit) {
    let input = lint.input;
    let automation = &input.view.intents.automation;
    if !automation.safety.is_on(input.view.wall) || !automation.economic.is_on(input.view.wall) {
        lint.report(LintRule::Frozen, Some(s), None, "a return from a detour while automation is paused");
    }
    let detours = &input.state.detours;
    let first = detours.partition_point(|detour| (detour.class, detour.group) < (s.class, s.group));
    let own = || detours[first..].iter().take_while(|detour| (detour.class, detour.group) == (s.class, s.group));
    let slack = if shed(s) + shed(old) > 0 { ROUNDING } else { 0 };
    for region in (0..lint.fleet.regions.len()).map(RegionIx::from) {
        let was = demand_share(Some(old), region);
        let is = demand_share(Some(s), region);
        let home = own().next().map_or(0, |detour| u32::from(detour.home_share(region).get()));
        let problem = if is + slack < was {
            (is + ROUNDING < home).then_some("loses more than it took over")
        } else if is <= was + slack {
            None
        } else if is > home + ROUNDING {
            Some("gains more than it had before the detour")
        } else {
            match own().find(|detour| detour.region == region) {
                Some(detour) => objection(lint, s, detour),
                None => Some("gains, but the split has no detour from it"),
            }
        };
        if let Some(message) = problem {
            lint.report(LintRule::Detour, Some(s), Some(region), message);
        }
    }
}

/// The reason that the detour may not end now, if any.
fn objection(lint: &Lint, s: &ClassSplit, detour: &Detour) -> Option<&'static str> {
    let view = &lint.input.view;
    let service = lint.service(s.class);
    let site = (service, detour.region);
    let fault = ShortFault::find(&lint.found.short_faults, service, detour.region);
    let Some(fault) = fault.filter(|fault| fault.since == detour.fault_since) else {
        return Some("its fault is not known to be short");
    };
    let Some(passing_since) = fault.passing_since else { return Some("it does not pass its checks") };
    let length = passing_since.since(fault.since);
    let passed = lint.input.now.since(passing_since);
    let mut failures = lint.found.passive_failures.iter();
    let has_failure = failures.any(|f| (f.service, f.region) == site && f.health != Health::Healthy);
    let mut rows = view.traffic.iter().filter(|row| (row.service, row.region) == site);
    let has_errors = rows.any(|row| row.degraded > 0 || row.failing > 0);
    let primary_has_moved = view.moved_primaries.iter().any(|m| m.service == service && m.at >= fault.since);
    let objections = [
        (length >= SHORT, "its fault lasted a minute or more"),
        (passed < lint.fleet.rules.up_after || passed.0 < length.0 / 2, "it has not passed its checks for long enough"),
        (has_failure || has_errors, "requests fail there"),
        (primary_has_moved || lint.fleet.is_single_site(s.class), "the application's data has moved"),
    ];
    objections.into_iter().find(|(applies, _)| *applies).map(|(_, message)| message)
}
