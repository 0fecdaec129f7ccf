//! Checks that a store keeps its quorum and accepts writes after a loss.

use super::evidence::{ComponentHealth, ControlPlaneEvidence, MAX_AGE, Member, Server, StoreEvidence};
use super::{servers, survivors};
use crate::Loss;
use tidegate_api::readiness::{ItemKind, ItemState, ReadinessItem};
use tidegate_domain::{Mono, RegionIx};

pub(super) const REPAIR_MEMBER: &str =
    "start the member, or replace it; see `tidegate explain runbook store-member-down`";
pub(super) const REPAIR_STORE: &str =
    "if it is full, run `tidegate explain runbook store-full`; otherwise `tidegate explain runbook store-away`";

/// The item for the servers' own store. That every member answers this server is not enough: if the other clouds cannot
/// reach each other, the loss of this one leaves no quorum.
pub(super) fn own_item(
    loss: &Loss<'_>,
    subject: &str,
    evidence: &ControlPlaneEvidence,
    declared: &[RegionIx],
    now: Mono,
) -> ReadinessItem {
    let as_seen_here = item(loss, subject, evidence.store.as_ref(), declared, now);
    let (ItemState::Verified { .. }, Some(store)) = (&as_seen_here.state, &evidence.store) else { return as_seen_here };
    let mut candidates = Vec::new();
    let mut causes = Vec::new();
    for server in &evidence.servers {
        let mut candidate = server.member.clone();
        if candidate.condition.works() && !reaches_quorum(loss, server, store, declared, now) {
            let cause = format!("{} cannot reach {}", candidate.name, server.unreachable_store_members.join(", "));
            candidate.condition = ComponentHealth::Unknown(cause.clone());
            causes.push(cause);
        }
        candidates.push(candidate);
    }
    if causes.is_empty() || servers::count(loss, evidence, &candidates, now).at_least > 0 {
        return as_seen_here;
    }
    let reason = format!("no server is known to reach a majority of the members that are left: {}", causes.join("; "));
    ReadinessItem::unverified(ItemKind::Store, subject, reason)
}

/// Whether a quorum would be left without the members that `server` cannot reach.
fn reaches_quorum(loss: &Loss<'_>, server: &Server, store: &StoreEvidence, declared: &[RegionIx], now: Mono) -> bool {
    if server.unreachable_store_members.is_empty() {
        return true;
    }
    let mut members = store.members.clone();
    for member in &mut members {
        if member.condition.works() && server.unreachable_store_members.contains(&member.name) {
            member.condition = ComponentHealth::Unknown("unreachable".to_owned());
        }
    }
    survivors::count(loss, &members, declared, 0, now).at_least > members.len() / 2
}

/// `declared` has the region of each member, if the fleet lists them.
pub(super) fn item(
    loss: &Loss<'_>,
    subject: &str,
    store: Option<&StoreEvidence>,
    declared: &[RegionIx],
    now: Mono,
) -> ReadinessItem {
    let kind = ItemKind::Store;
    let Some(store) = store.filter(|store| now.since(store.observed) <= MAX_AGE) else {
        return ReadinessItem::unverified(kind, subject, "its state has not been read recently");
    };
    if let Some(problem) = store.condition.problem()
        && store.condition.has_failed(now)
    {
        return ReadinessItem::failed(kind, subject, problem, REPAIR_STORE);
    }
    let total = store.members.len();
    let quorum = total / 2 + 1;
    let left = survivors::count(loss, &store.members, declared, 0, now);
    if total > 0 && left.at_most < quorum {
        return without_quorum(subject, &store.members, left.at_most);
    }
    if let Some(problem) = store.condition.problem() {
        return ReadinessItem::unverified(kind, subject, problem);
    }
    let age_ms = now.since(store.observed).0;
    if total == 0 {
        return ReadinessItem::verified(kind, subject, "the server's embedded store is healthy", age_ms);
    }
    if left.at_least >= quorum {
        let found = format!("{} of {total} members are outside {} and answer", left.at_least, loss.location());
        return ReadinessItem::verified(kind, subject, found, age_ms);
    }
    let reasons = survivors::explain_range(loss.fleet, &store.members, left);
    let reason = format!("it is not known whether {quorum} of {total} members would be left; {}", reasons.join("; "));
    ReadinessItem::unverified(kind, subject, reason)
}

fn without_quorum(subject: &str, members: &[Member], left: usize) -> ReadinessItem {
    let mut causes: Vec<String> = members.iter().filter_map(Member::problem).collect();
    let fix = if causes.is_empty() { "spread the members so that a majority survives" } else { REPAIR_MEMBER };
    let total = members.len();
    causes.insert(0, format!("only {left} of {total} store members would be left, so nothing could be stored"));
    ReadinessItem::failed(ItemKind::Store, subject, causes.join("; "), fix)
}
