//! Decides whether each DNS name can use each of its edges.

use super::shares::Edges;
use crate::context::{LocationStatus, PlanQuery, PlanningContext};
use std::collections::BTreeSet;
use tidegate_domain::{Bps, ClassIx, DnsNameIx, EdgeIx, EdgeShare, EdgeStatus, Health, Lockout, NamePlan};

/// Every name with the current status of its edges, and with the shares that they have in the active plan.
pub(super) fn names(q: PlanQuery, edges: &Edges) -> Vec<NamePlan> {
    let active = q.state.plan.as_ref().map(|plan| &plan.dns);
    let active_shares = active.into_iter().flat_map(|dns| &dns.names).flat_map(|name| &name.edges);
    let was_down: BTreeSet<EdgeIx> =
        active_shares.filter(|share| share.status == EdgeStatus::Down).map(|share| share.edge).collect();
    let mut names = Vec::new();
    for (index, config) in q.fleet.ingress.names.iter().enumerate() {
        let name = DnsNameIx::from(index);
        let mut shares = Vec::new();
        for edge in config.edges() {
            let before = active.and_then(|dns| dns.name(name)?.edge(edge));
            let share = before.map_or(Bps::ZERO, |before| before.share);
            shares.push(EdgeShare { edge, status: status(edges, name, edge, was_down.contains(&edge)), share });
        }
        shares.sort_by_key(|share| share.edge);
        names.push(NamePlan { name, edges: shares });
    }
    // Edges differ in where they can route only if some cannot reach a region.
    if !q.health.paths.is_empty() {
        let cx = PlanningContext::build(q);
        for name in &mut names {
            mark_unroutable(&cx, edges, name);
        }
    }
    names
}

/// A DNS provider gives out every usable edge, with or without a share. For a name that one serves, an edge that has
/// recovered or been restored therefore keeps its earlier status until its step is taken. It gets that status again
/// if the step is undone.
pub(super) fn delay_returns(q: PlanQuery, edges: &Edges, name: &mut NamePlan, lockouts: &[Lockout]) {
    let active = q.state.plan.as_ref().and_then(|plan| plan.dns.name(name.name));
    let is_served = name.edges.iter().any(|share| share.status == EdgeStatus::Usable && share.share > Bps::ZERO);
    if q.fleet.ingress.zone_of(name.name).is_some() || !is_served {
        return;
    }
    let goal = edges.goal(name);
    let lockout = lockouts.iter().find(|lockout| lockout.name == goal.name);
    for (share, wanted) in name.edges.iter_mut().zip(&goal.edges) {
        let last_planned = active.and_then(|active| active.edge(share.edge));
        let before_step = lockout.and_then(|lockout| lockout.receiver(share.edge));
        let mut earlier = last_planned.into_iter().chain(before_step);
        let withdrawn = earlier.find(|before| matches!(before.status, EdgeStatus::Down | EdgeStatus::Drained));
        let is_waiting = share.share == Bps::ZERO && wanted.share > Bps::ZERO;
        if is_waiting && let Some(before) = withdrawn {
            share.status = before.status;
        }
    }
}

/// A name of the active plan, without the effect of [`delay_returns`].
pub(super) fn without_delays(edges: &Edges, name: &NamePlan) -> NamePlan {
    let mut current = name.clone();
    for share in &mut current.edges {
        if matches!(share.status, EdgeStatus::Down | EdgeStatus::Drained) {
            share.status = status(edges, name.name, share.edge, share.status == EdgeStatus::Down);
        }
    }
    current
}

fn status(edges: &Edges, name: DnsNameIx, edge: EdgeIx, was_down: bool) -> EdgeStatus {
    let health = edges.health(edge);
    // Losing sight of a dead edge does not bring it back.
    let is_down = health == Health::Down || (health == Health::Unknown && was_down);
    if !edges.fleet.is_eligible(name, edge) {
        EdgeStatus::Forbidden
    } else if is_down {
        EdgeStatus::Down
    } else if edges.drains(name, edge).next().is_some() {
        EdgeStatus::Drained
    } else {
        EdgeStatus::Usable
    }
}

/// Withdraws each edge for which a live one can route everything that it can, and more. The edges that can route the
/// most always remain, so a name never loses all its edges this way.
fn mark_unroutable(cx: &PlanningContext, edges: &Edges, name: &mut NamePlan) {
    let classes = &cx.q.fleet.ingress.names[name.name.at()].classes;
    let cut_off = |edge: EdgeIx| -> BTreeSet<ClassIx> {
        classes.iter().copied().filter(|class| is_cut_off(cx, *class, edge)).collect()
    };
    let is_live = |share: &&EdgeShare| {
        matches!(share.status, EdgeStatus::Usable | EdgeStatus::Drained) && edges.responds(share.edge)
    };
    let alternatives: Vec<BTreeSet<ClassIx>> =
        name.edges.iter().filter(is_live).map(|share| cut_off(share.edge)).collect();
    for share in name.edges.iter_mut().filter(|share| share.status == EdgeStatus::Usable) {
        let own = cut_off(share.edge);
        if alternatives.iter().any(|other| other.len() < own.len() && other.is_subset(&own)) {
            share.status = EdgeStatus::NoRoute;
        }
    }
}

/// Whether the class is known to run somewhere, but the edge reaches no region that may be serving it. The paths of
/// another cell's edge are not known here, so it counts as reaching them.
fn is_cut_off(cx: &PlanningContext, class: ClassIx, edge: EdgeIx) -> bool {
    let Some(group) = cx.q.fleet.group_of(edge) else { return false };
    let split = cx.splits_of(class).start + group.at();
    let mut runs_somewhere = false;
    for region in cx.all_regions().filter(|region| cx.is_candidate(split, *region)) {
        let status = cx.location_of(cx.backend_of(split), region).status;
        if status != LocationStatus::Down && cx.failed_path(split, region).is_none() {
            return false;
        }
        runs_somewhere |= matches!(status, LocationStatus::Healthy | LocationStatus::Degraded);
    }
    runs_somewhere
}
