//! Proves that the old primary can no longer acknowledge writes.
//!
//! INVARIANT: a position that was read before the proof never counts. See counterexample 1 in
//! `crates/promotion/tests/model`.

use super::Question;
use super::facts::{Answer, MemberFacts};
use tidegate_domain::{FencedBy, MemberId, Members, Mono, Proof};

/// The proof of fencing that already held when `answer` was requested, if any.
pub(crate) fn proof(q: &Question, member: &MemberFacts, answer: &Answer) -> Option<Proof> {
    // Equal timestamps do not establish an order, so only a strictly later request counts.
    let after = |proof: Option<Mono>| proof.is_some_and(|at| answer.asked > at);
    match q.record.fenced_by {
        _ if after(stopped(q)) => Some(Proof::ConfirmedStop),
        FencedBy::Lease => is_waited_out(q, member, answer).then_some(Proof::LeaseWaitedOut),
        FencedBy::Routes => after(cut(q)).then_some(Proof::RoutesCut),
    }
}

/// When the last possible lease holder confirmed its stop: sealed, lease dropped and PostgreSQL stopped.
fn stopped(q: &Question) -> Option<Mono> {
    // After a restore, the record does not say who held the lease.
    let suspects = Members::only(q.record.primary?).and(q.record.tried);
    let confirmed = |m: MemberId| {
        let member = q.facts.member(m)?;
        let answer = member.answer?;
        (is_sealed(q, &answer) && answer.tells_of_a_stop()).then_some(member.stopped.unwrap_or(answer.heard))
    };
    suspects.iter().map(confirmed).collect::<Option<Vec<Mono>>>()?.into_iter().max()
}

/// Whether the lease has expired on every clock. The old primary can also keep serving on confirmations from all of its
/// members, so one member must additionally be sealed with its promise expired.
fn is_waited_out(q: &Question, member: &MemberFacts, answer: &Answer) -> bool {
    let confirms_nothing = is_sealed(q, answer) && !answer.promised && q.record.roster.acknowledged.has(member.id);
    answer.asked >= q.since + q.times.wait() && confirms_nothing && are_all_sealed_after_a_restore(q)
}

/// After a restore, neither the real primary nor the members that it depends on are known, so every member must be
/// sealed.
fn are_all_sealed_after_a_restore(q: &Question) -> bool {
    let sealed = |m: MemberId| q.facts.member(m).and_then(|m| m.answer).is_some_and(|a| is_sealed(q, &a));
    q.record.primary.is_some() || q.record.roster.members.iter().all(sealed)
}

/// When the last proxy confirmed closing its sessions to the old primary.
fn cut(q: &Question) -> Option<Mono> {
    (uncut(q) == 0).then_some(q.facts.proxies.cut_at)
}

/// How many proxies have not confirmed the cut of this epoch.
pub(crate) fn uncut(q: &Question) -> u32 {
    let proxies = &q.facts.proxies;
    let confirmed = if proxies.stamp == q.record.stamp { proxies.cut } else { 0 };
    // Without any configured proxy, the cut can never be confirmed.
    proxies.all.max(1).saturating_sub(confirmed)
}

/// Whether the fence can only be proven by proxy confirmations that are still missing.
pub(crate) fn lacks_a_cut(q: &Question) -> bool {
    q.record.fenced_by == FencedBy::Routes && uncut(q) > 0 && stopped(q).is_none()
}

fn is_sealed(q: &Question, answer: &Answer) -> bool {
    answer.seen.follows(q.record.stamp)
}
