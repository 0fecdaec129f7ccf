//! The addresses that DNS answers omit, and the edges that ask their clients to resolve their name again.

use super::steps::Pacing;
use crate::context::PlanQuery;
use std::collections::BTreeSet;
use tidegate_domain::{Bps, EdgeIx, EdgeStatus, Health, NamePlan};

/// The dead addresses of edges that have another one. An omitted address stays so while its health is unknown, and none
/// is added while safety moves are paused.
pub(super) fn excluded_targets(q: PlanQuery) -> Vec<u32> {
    let ingress = &q.fleet.ingress;
    let is_safety_on = q.view.intents.automation.safety.is_on(q.view.wall);
    let before = q.state.plan.as_ref().map(|plan| plan.dns.excluded_targets.as_slice()).unwrap_or_default();
    let is_out = |target: &usize| {
        let was_excluded = before.binary_search(&(*target as u32)).is_ok();
        match q.health.edge_targets.get(*target).map_or(Health::Unknown, |verdict| verdict.health) {
            Health::Down => is_safety_on || was_excluded,
            Health::Unknown => was_excluded,
            Health::Healthy | Health::Degraded => false,
        }
    };
    let mut excluded = Vec::new();
    for edge in (0..ingress.edges.len()).map(EdgeIx::from) {
        let targets = ingress.target_range(edge);
        if !targets.clone().all(|target| is_out(&target)) {
            excluded.extend(targets.filter(is_out).map(|target| target as u32));
        }
    }
    excluded
}

/// The edges that are withdrawn, and those that have recently lost a share. Without the second kind, clients
/// with open connections would never follow a step of a drain, or leave a reserve edge after a failback.
pub(super) fn recycling(q: PlanQuery, names: &[NamePlan], pacing: &Pacing) -> Vec<EdgeIx> {
    let active = q.state.plan.as_ref().map(|plan| &plan.dns);
    // Recycling costs a connection for every request, so an edge that any name still leads to does it only for a while.
    let shares = names.iter().flat_map(|name| &name.edges);
    let in_use: BTreeSet<EdgeIx> = shares.filter(|share| share.share > Bps::ZERO).map(|share| share.edge).collect();
    let mut recycling = BTreeSet::new();
    let mut continuing = BTreeSet::new();
    let mut gaining = BTreeSet::new();
    for name in names {
        let is_settling = q.now < pacing.settles_at(q, name.name);
        for share in &name.edges {
            let before = active.and_then(|dns| dns.name(name.name)?.edge(share.edge));
            let share_before = before.map_or(Bps::ZERO, |before| before.share);
            let is_unusable = matches!(share.status, EdgeStatus::NoRoute | EdgeStatus::Drained | EdgeStatus::Down);
            if share.share < share_before || (is_unusable && !in_use.contains(&share.edge)) {
                recycling.insert(share.edge);
            } else if share.share > share_before {
                gaining.insert(share.edge);
            } else if is_settling && active.is_some_and(|dns| dns.recycling.contains(&share.edge)) {
                continuing.insert(share.edge);
            }
        }
    }
    recycling.extend(continuing.difference(&gaining).copied());
    recycling.into_iter().collect()
}
