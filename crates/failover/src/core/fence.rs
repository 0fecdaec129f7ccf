//! What proves that the old primary can acknowledge nothing any more.
//!
//! INVARIANT: no position counts that was read before the proof: counterexample 1 of `crates/promotion/tests/model`.

use super::Question;
use super::facts::{Answer, MemberFacts};
use tidegate_domain::{FencedBy, MemberId, Members, Mono, Proof};

/// What had proven the old primary to be cut off when `answer` was asked for.
pub(crate) fn proof(q: &Question, member: &MemberFacts, answer: &Answer) -> Option<Proof> {
    // A time at which two things happened does not tell which was first: only what is later counts.
    let after = |proof: Option<Mono>| proof.is_some_and(|at| answer.asked > at);
    match q.record.fenced_by {
        _ if after(stopped(q)) => Some(Proof::ConfirmedStop),
        FencedBy::Lease => is_waited_out(q, member, answer).then_some(Proof::LeaseWaitedOut),
        FencedBy::Routes => after(cut(q)).then_some(Proof::RoutesCut),
    }
}

/// When the last of those who may have held the lease confirmed its stop: sealed, its lease dropped, PostgreSQL gone.
fn stopped(q: &Question) -> Option<Mono> {
    // After a restore the record does not know who held it.
    let suspects = Members::only(q.record.primary?).and(q.record.tried);
    let confirmed = |m: MemberId| {
        let member = q.facts.member(m)?;
        let answer = member.answer?;
        (is_sealed(q, &answer) && answer.tells_of_a_stop()).then_some(member.stopped.unwrap_or(answer.heard))
    };
    suspects.iter().map(confirmed).collect::<Option<Vec<Mono>>>()?.into_iter().max()
}

/// The lease has run out by any clock. The old primary may live on by its members' confirmations, of which it needs all: that
/// has ended too when one of them is sealed and its promise is over.
fn is_waited_out(q: &Question, member: &MemberFacts, answer: &Answer) -> bool {
    let confirms_nothing = is_sealed(q, answer) && !answer.promised && q.record.roster.acknowledged.has(member.id);
    answer.asked >= q.since + q.times.wait() && confirms_nothing && are_all_sealed_after_a_restore(q)
}

/// After a restore nobody knows whose confirmations the real primary needs, nor who that is: each member must be sealed.
fn are_all_sealed_after_a_restore(q: &Question) -> bool {
    let sealed = |m: MemberId| q.facts.member(m).and_then(|m| m.answer).is_some_and(|a| is_sealed(q, &a));
    q.record.primary.is_some() || q.record.roster.members.iter().all(sealed)
}

/// When the last proxy had closed its sessions to the old primary and said so.
fn cut(q: &Question) -> Option<Mono> {
    (uncut(q) == 0).then_some(q.facts.proxies.cut_at)
}

/// How many proxies have not confirmed the cut of this epoch.
pub(crate) fn uncut(q: &Question) -> u32 {
    let proxies = &q.facts.proxies;
    let confirmed = if proxies.stamp == q.record.stamp { proxies.cut } else { 0 };
    // a database without any configured proxy has nobody who could confirm
    proxies.all.max(1).saturating_sub(confirmed)
}

/// Whether nothing can prove the fence but what has not been confirmed yet.
pub(crate) fn lacks_a_cut(q: &Question) -> bool {
    q.record.fenced_by == FencedBy::Routes && uncut(q) > 0 && stopped(q).is_none()
}

fn is_sealed(q: &Question, answer: &Answer) -> bool {
    answer.seen.follows(q.record.stamp)
}
