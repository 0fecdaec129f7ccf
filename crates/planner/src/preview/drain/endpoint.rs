//! Drains of one endpoint. It leaves routing at once, and its region loses that part of its capacity.
//!
//! Any excess load moves to other regions in one step. That needs break-glass if it exceeds `shareCap` or falls in a
//! freeze. `--wait` gives open requests the service's longest route timeout, up to `--grace`.

use super::{DrainError, DrainPreview, DrainStep};
use crate::context::pauses::steps_paused;
use crate::context::{LocationStatus, PlanQuery, PlanningContext};
use crate::cycle::plan_traffic;
use crate::why::reason_message;
use tidegate_domain::{Drain, EndpointIx, Millis, Move, MoveKind, Plan, Serving};

/// Compares the next cycle `without` and `with` the drain.
pub(super) fn check(
    without: PlanQuery,
    with: PlanQuery,
    drain: &Drain,
    endpoint: EndpointIx,
) -> Result<DrainPreview, DrainError> {
    let fleet = with.fleet;
    let endpoint = &with.fleet.endpoints[endpoint.at()];
    let before = PlanningContext::build(without);
    let after = PlanningContext::build(with);
    let status = |cx: &PlanningContext, split: usize| {
        let location = cx.location_of(cx.backend_of(split), endpoint.region);
        let is_used = cx.service_of(split) == endpoint.service
            && cx.is_candidate(split, endpoint.region)
            && location.drain.is_none();
        if is_used { location.status } else { LocationStatus::Down }
    };
    let gets_worse = |split: &usize| match (status(&before, *split), status(&after, *split)) {
        (LocationStatus::Down, _) | (LocationStatus::Unknown, LocationStatus::Unknown) => false,
        // Without a quorum, an endpoint that every prober sees failing is Unknown rather than Down.
        (_, after) => matches!(after, LocationStatus::Down | LocationStatus::Unknown),
    };
    if before.sequence.iter().any(gets_worse) {
        let service = &fleet.services[endpoint.service.at()].name;
        let region = &fleet.regions[endpoint.region.at()].name;
        return Err(DrainError::LastEndpoint { service: service.to_string(), region: region.to_string() });
    }
    let baseline = plan_traffic(without);
    let output = plan_traffic(with);
    let old = baseline.state.plan.unwrap_or_default();
    let plan = output.state.plan.unwrap_or_default();
    // Moves are in the order of their splits.
    let happens_anyway = |m: &Move| {
        let found = baseline.report.moves.binary_search_by_key(&(m.class, m.group), |own| (own.class, own.group));
        found.is_ok_and(|at| baseline.report.moves[at] == *m)
    };
    let forced = |m: &&Move| m.kind == MoveKind::Safety && !happens_anyway(m);
    let moves: Vec<Move> = output.report.moves.iter().filter(forced).cloned().collect();
    for m in &moves {
        let shed = |plan: &Plan| match plan.split(m.class, m.group).map(|s| s.serving) {
            Some(Serving::Routed { shed }) => u32::from(shed.get()),
            Some(Serving::WrongJurisdiction | Serving::NoRegion) | None => 0,
        };
        if shed(&plan) > shed(&old) {
            let class = fleet.class_name(m.class);
            let group = fleet.groups[m.group.at()].name.to_string();
            return Err(DrainError::DoesNotFit { class, group, left_bps: shed(&plan) - shed(&old) });
        }
    }
    if !drain.break_glass
        && let Some(largest) = moves.iter().max_by_key(|m| m.share)
    {
        if let Some(pause) = steps_paused(&after) {
            return Err(DrainError::Held { reason: reason_message(&pause.reason, fleet) });
        }
        if largest.share > fleet.rules.share_cap {
            let class = fleet.class_name(largest.class);
            return Err(DrainError::OverShareCap { class, share: largest.share, cap: fleet.rules.share_cap });
        }
    }
    let steps = if moves.is_empty() { Vec::new() } else { vec![DrainStep { after: Millis(0), moves }] };
    Ok(DrainPreview { steps, plan, report: output.report, ..DrainPreview::default() })
}
