//! Withdraws the edges that are alive but cannot serve a name, while another edge can.
//!
//! An edge with some working classes or addresses leaves only if nothing more would be shed.

use super::demand::DemandModel;
use super::shares::Edges;
use super::{PlanWeights, fit};
use crate::context::PlanQuery;
use tidegate_domain::{EdgeShare, EdgeStatus, EntryVerdict, NamePlan};

pub(super) fn withdraw_failing(
    q: PlanQuery,
    edges: &Edges,
    model: &DemandModel,
    names: &mut [NamePlan],
    plan_weights: PlanWeights,
) {
    for verdict in q.view.entries.verdicts.iter().filter(|verdict| verdict.is_held_down) {
        let name = &names[verdict.name.at()];
        let mut without = name.clone();
        let Some(share) = without.edges.iter_mut().find(|share| share.edge == verdict.edge) else { continue };
        if share.status >= EdgeStatus::Down {
            continue;
        }
        share.status = EdgeStatus::NoRoute;
        let must_leave = verdict.fails && has_serving_edge(edges, name, verdict);
        if stays_withdrawn(q, edges, name, verdict) || (must_leave && !verdict.is_partial) {
            names[verdict.name.at()] = without;
        } else if must_leave {
            // It still serves some of its clients, who must not lose that for a receiver without capacity.
            edges.leave_unusable(&mut without);
            fit::take_steps(q, model, names, &[without], plan_weights);
        }
    }
}

/// Whether another edge is seen to serve the name. A drained one is better only than an edge that serves nobody.
fn has_serving_edge(edges: &Edges, name: &NamePlan, failing: &EntryVerdict) -> bool {
    name.edges.iter().any(|share| {
        let serves = edges.view.entries.verdict(name.name, share.edge).is_some_and(|verdict| verdict.serves);
        let is_available =
            share.status == EdgeStatus::Usable || (share.status == EdgeStatus::Drained && !failing.is_partial);
        serves && is_available && edges.responds(share.edge)
    })
}

/// A gap in the evidence on the receivers brings no edge back. Their failure does.
fn stays_withdrawn(q: PlanQuery, edges: &Edges, name: &NamePlan, verdict: &EntryVerdict) -> bool {
    let before = q.state.plan.as_ref().and_then(|plan| plan.dns.name(name.name)?.edge(verdict.edge));
    let is_sound = |share: &EdgeShare| {
        share.status == EdgeStatus::Usable && !edges.view.entries.is_held_down(name.name, share.edge)
    };
    before.is_some_and(|before| before.status == EdgeStatus::NoRoute) && name.edges.iter().any(is_sound)
}
