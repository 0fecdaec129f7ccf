//! Proves that the old primary can no longer acknowledge writes.
//!
//! INVARIANT: a position that was read before the proof never counts. See counterexample 1 in `tests/model`.

use super::FailoverQuery;
use super::facts::{AgentStatus, MemberFacts};
use tidegate_domain::{FenceProof, FencedBy, MemberId, MemberSet, Mono};

/// The proof of fencing that already held when `status` was requested, if any.
pub(crate) fn proof(q: &FailoverQuery, member: &MemberFacts, status: &AgentStatus) -> Option<FenceProof> {
    // Equal timestamps do not establish an order, so only a strictly later request counts.
    let after = |proof: Option<Mono>| proof.is_some_and(|at| status.sent_at > at);
    match q.record.fenced_by {
        _ if after(stopped(q)) => Some(FenceProof::ConfirmedStop),
        FencedBy::Lease => is_waited_out(q, member, status).then_some(FenceProof::LeaseWaitedOut),
        FencedBy::Routes => after(cut(q)).then_some(FenceProof::RoutesCut),
    }
}

/// When the last possible lease holder confirmed its stop: sealed, lease dropped and PostgreSQL stopped.
fn stopped(q: &FailoverQuery) -> Option<Mono> {
    // After a restore, the record does not say who held the lease.
    let suspects = MemberSet::only(q.record.primary?).union(q.record.tried);
    let confirmed = |m: MemberId| {
        let member = q.facts.member(m)?;
        let status = member.status?;
        (is_sealed(q, &status) && status.reports_stop()).then_some(member.stopped.unwrap_or(status.received_at))
    };
    suspects.iter().map(confirmed).collect::<Option<Vec<Mono>>>()?.into_iter().max()
}

/// Whether the lease has expired on every clock. The old primary can also keep serving on confirmations from all of its
/// members, so one member must additionally be sealed with its promise expired.
fn is_waited_out(q: &FailoverQuery, member: &MemberFacts, status: &AgentStatus) -> bool {
    let confirms_nothing =
        is_sealed(q, status) && !status.promised && q.record.membership.acknowledged.contains(member.id);
    status.sent_at >= q.since + q.times.wait() && confirms_nothing && are_all_sealed_after_a_restore(q)
}

/// After a restore, the real primary and the members that it depends on are unknown, so all members must be sealed.
fn are_all_sealed_after_a_restore(q: &FailoverQuery) -> bool {
    let sealed = |m: MemberId| q.facts.member(m).and_then(|m| m.status).is_some_and(|a| is_sealed(q, &a));
    q.record.primary.is_some() || q.record.membership.members.iter().all(sealed)
}

/// When the last proxy confirmed closing its sessions to the old primary.
fn cut(q: &FailoverQuery) -> Option<Mono> {
    (unconfirmed_proxies(q) == 0).then_some(q.facts.proxies.cut_at)
}

/// How many proxies have not confirmed the cut of this epoch.
pub(crate) fn unconfirmed_proxies(q: &FailoverQuery) -> u32 {
    let proxies = &q.facts.proxies;
    let confirmed = if proxies.stamp == q.record.stamp { proxies.cut } else { 0 };
    // Without any configured proxy, the cut can never be confirmed.
    proxies.all.max(1).saturating_sub(confirmed)
}

/// Whether the fence can only be proven by proxy confirmations that are still missing.
pub(crate) fn awaits_proxies(q: &FailoverQuery) -> bool {
    q.record.fenced_by == FencedBy::Routes && unconfirmed_proxies(q) > 0 && stopped(q).is_none()
}

fn is_sealed(q: &FailoverQuery, status: &AgentStatus) -> bool {
    status.seen.follows(q.record.stamp)
}
