//! The part of a drain that moves clients off the edges in it.
//!
//! With `dns-server`, each step moves at most `shareCap` of a name's answers, and waits for `settle` or the TTL,
//! whichever is longer. A name at a DNS provider moves in one step. A name's last usable edge cannot be drained by
//! itself. A drain of a provider or region includes the groups that declare a `region` there, but leaves such a last
//! edge in DNS and says so. With `--service`, it moves only the names that serve no other service.

use super::{DnsStep, DrainError};
use crate::why::{moved_names, reason_message};
use tidegate_domain::{
    Bps, CycleReport, Drain, EdgeIx, EdgeShare, EdgeStatus, Fleet, Millis, NamePlan, Plan, Reason, Scope,
};

/// The edges of the name that the drain covers.
fn covered<'a>(fleet: &'a Fleet, drain: &'a Drain, name: &'a NamePlan) -> impl Iterator<Item = &'a EdgeShare> {
    name.edges.iter().filter(move |share| drain.covers_edge(fleet, name.name, share.edge))
}

fn drained_share(fleet: &Fleet, drain: &Drain, name: &NamePlan) -> u32 {
    covered(fleet, drain, name).map(|share| u32::from(share.share.get())).sum()
}

fn has_usable_edge(name: &NamePlan) -> bool {
    name.edges.iter().any(|share| share.status == EdgeStatus::Usable)
}

/// The step from the plan `old` to the plan `new`, if it takes a share from a drained edge.
pub(super) fn step(fleet: &Fleet, drain: &Drain, old: &Plan, new: &Plan, after: Millis) -> Option<DnsStep> {
    let has_fallen = |name: &NamePlan| {
        let before = old.dns.name(name.name).map_or(0, |old| drained_share(fleet, drain, old));
        drained_share(fleet, drain, name) < before
    };
    if !new.dns.names.iter().any(has_fallen) {
        return None;
    }
    Some(DnsStep { after, message: format!("points {}", moved_names(old, new, fleet).join(", ")) })
}

/// Whether some name has steps left. Fails if one of them waits for anything but its next step.
pub(super) fn has_steps_left(
    fleet: &Fleet,
    drain: &Drain,
    plan: &Plan,
    report: &CycleReport,
) -> Result<bool, DrainError> {
    let mut has_steps = false;
    for wait in &report.name_waits {
        let is_leaving = |name: &NamePlan| drained_share(fleet, drain, name) > 0 && has_usable_edge(name);
        if !plan.dns.name(wait.name).is_some_and(is_leaving) {
            continue;
        }
        let reason = reason_message(&wait.reason, fleet);
        if matches!(wait.reason, Reason::ReadyPods { .. } | Reason::Assertion { .. }) {
            let name = fleet.ingress.names[wait.name.at()].name.clone();
            return Err(DrainError::ClientsCannotMove { name, reason });
        }
        if !matches!(wait.reason, Reason::ShareCap { .. }) {
            return Err(DrainError::Held { reason });
        }
        has_steps = true;
    }
    Ok(has_steps)
}

/// Describes the clients that stay where they are in the drain's final `plan`. A drain of that group alone would achieve
/// nothing, so it is refused. One of a region or provider still has backends to move.
pub(super) fn notes(fleet: &Fleet, drain: &Drain, plan: &Plan) -> Result<Vec<String>, DrainError> {
    let is_direct = matches!(drain.scope, Scope::Edge(_));
    let mut notes = Vec::new();
    for name in plan.dns.names.iter().filter(|name| !has_usable_edge(name)) {
        for share in covered(fleet, drain, name).filter(|share| share.share > Bps::ZERO) {
            let name = fleet.ingress.names[name.name.at()].name.clone();
            let group = fleet.ingress.edges[share.edge.at()].group.to_string();
            if is_direct && share.status == EdgeStatus::Drained {
                return Err(DrainError::LastEdge { name, group });
            }
            notes.push(format!("{group} stays in the answers for {name}, which has no other usable group"));
        }
    }
    for (index, edge) in fleet.ingress.edges.iter().enumerate() {
        let index = EdgeIx::from(index);
        let is_covered = |name: &NamePlan| covered(fleet, drain, name).any(|share| share.edge == index);
        if !drain.scope.contains(fleet, Scope::Edge(index)) || plan.dns.names.iter().any(is_covered) {
            continue;
        }
        let group = edge.group.to_string();
        if is_direct {
            return Err(DrainError::NotInDns { group });
        }
        notes.push(format!("{group} keeps its clients, because the drain affects no DNS name that lists it"));
    }
    Ok(notes)
}
