//! Chooses the member from which a dissolved group is started again, and finds members that have lost their data.
//!
//! When the group loses its majority, the writer route closes. The group starts again once all members are running, or
//! 10 s after a majority that includes the last primary is. A later member stays out if it has a write that the others
//! never stored.
//!
//! If the last primary returns with a replaced or older disk, the database is BLOCKED until an admin accepts the loss.
//! A restored disk is recognised by the primary's position, which a server records about twice a second. A snapshot
//! that is newer than the last recorded position looks like a crash.

use super::data::{DataReport, DataVerdict, OriginKind};
use super::{GroupState, GroupStatus, GroupView, GtidSet};
use tidegate_domain::{
    CandidateRejection, FailoverBlocker, Lsn, MemberId, MemberSet, PrimarySample, WalPosition, Wall,
};

/// An offline member that no earlier command can still start a group on.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    id: MemberId,
    status: &'a GroupStatus,
}

/// Identifies a server's data: a hash of its `server_uuid`, its newest marker, and how many transactions it has
/// committed.
pub(super) fn fingerprint(own: &GroupStatus) -> PrimarySample {
    let system_id = own.uuid.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    let committed = own.executed.unwrap_or_else(|| own.transactions.len());
    let position = WalPosition { timeline: own.transactions.timeline(), lsn: Lsn(committed) };
    PrimarySample { position, system_id, taken_at: Wall(0) }
}

fn reaches(transactions: &GtidSet, position: WalPosition) -> bool {
    transactions.has_timeline(position.timeline) && transactions.len() >= position.lsn.0
}

/// The position that the next primary must have reached. `None` once an operator has given up the last primary's data.
pub(super) fn required_position(view: &GroupView) -> Option<WalPosition> {
    let record = view.record;
    let is_attested = record.primary.is_none_or(|primary| record.membership.leaving.contains(primary));
    if record.accepted_loss.is_some() && is_attested { None } else { Some(record.sample?.position) }
}

/// Whether the server lacks transactions that the last primary had committed.
pub(super) fn is_behind(view: &GroupView, own: &GroupStatus) -> bool {
    required_position(view).is_some_and(|position| !reaches(&own.transactions, position))
}

/// The last primary's status, if its data directory is still the one that served.
pub(super) fn last_primary<'a>(view: &GroupView<'a>) -> Option<&'a GroupStatus> {
    let own = view.status(view.record.primary?)?;
    let recorded = view.record.sample?;
    let is_same = fingerprint(own).system_id == recorded.system_id && reaches(&own.transactions, recorded.position);
    is_same.then_some(own)
}

/// Whether the member may have acknowledged writes, and has come back with a replaced or older disk.
///
/// A commit is durable only on the primary that acknowledged it, so nobody can tell what the other members lack.
pub(super) fn has_lost_data(view: &GroupView, id: MemberId) -> bool {
    let record = view.record;
    let Some(own) = view.status(id).filter(|own| own.state == GroupState::Offline) else { return false };
    match record.primary {
        Some(primary) if primary == id => record.sample.is_some() && last_primary(view).is_none(),
        Some(_) => record.tried.contains(id) && is_behind(view, own),
        // After a restore of the store, any member may have been the last primary.
        None => is_behind(view, own),
    }
}

/// The *founder*: the member from which to start the group again, or the reason why none qualifies.
///
/// `None` while a group may exist, or while a silent member may hold acknowledged writes that no other has.
///
/// Only members that were opened have acknowledged writes. If the last primary still has everything that the others have,
/// a majority that includes those members is enough. Otherwise all must answer. They must be offline, and sealed so
/// that no earlier command can still start a group.
pub(super) fn founder(view: &GroupView) -> Option<Result<MemberId, FailoverBlocker>> {
    let record = view.record;
    let has_group = view.ids().any(|id| matches!(view.state(id), Some(GroupState::Joining | GroupState::Online)));
    if has_group || record.is_serving() {
        return None;
    }
    if let Some(blocker) = lost_data(view) {
        return Some(Err(blocker));
    }
    let is_offline = |id: &MemberId| view.state(*id) == Some(GroupState::Offline) && view.is_sealed(*id);
    let candidate = |id| Some(Candidate { id, status: view.status(id)? });
    let offline: Vec<_> = view.ids().filter(is_offline).filter_map(candidate).collect();
    if record.sample.is_none() && offline.iter().any(|own| own.status.data.is_some_and(DataReport::is_pending)) {
        return None;
    }
    let clean: Vec<_> = offline.iter().copied().filter(|own| is_clean(view, own.status, &offline)).collect();
    let needed = if last_primary(view).is_some_and(|primary| covers_all(primary, &clean)) {
        record.tried.union(record.primary.into_iter().collect())
    } else {
        view.voters()
    };
    let present: MemberSet = offline.iter().map(|own| own.id).collect();
    if !view.is_majority(present) || !needed.intersection(view.voters()).is_subset(present) || clean.is_empty() {
        return None;
    }
    let evaluated: Vec<_> = clean.iter().map(|own| (own.id, rejections(view, *own, &clean))).collect();
    let complete = evaluated.iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| *id);
    // `false` sorts first, so the last primary is preferred.
    let founder = complete.min_by_key(|id| Some(*id) != record.primary);
    Some(founder.ok_or(FailoverBlocker::NoCandidate(evaluated)))
}

/// Names the members that have lost their data, and that no operator has attested yet.
fn lost_data(view: &GroupView) -> Option<FailoverBlocker> {
    let expected = view.record.sample?.position.timeline;
    let rejection = |id| {
        let actual = view.status(id)?.transactions.timeline();
        Some((id, vec![CandidateRejection::OtherTimeline { actual, expected }]))
    };
    let unattested = view.ids().filter(|id| !view.record.membership.leaving.contains(*id));
    let lost: Vec<_> = unattested.filter(|id| has_lost_data(view, *id)).filter_map(rejection).collect();
    (!lost.is_empty()).then_some(FailoverBlocker::NoCandidate(lost))
}

/// Whether the server's transactions can be the group's. Any other server has no say in the choice of the founder, and
/// stays out afterwards.
fn is_clean(view: &GroupView, own: &GroupStatus, offline: &[Candidate]) -> bool {
    let Some(recorded) = view.record.sample else {
        // The first group must start from a member with tables, if there is one.
        let has_tables = |status: &GroupStatus| status.data.map(|data| data.has_tables);
        return has_tables(own) != Some(false) || offline.iter().all(|peer| has_tables(peer.status) != Some(true));
    };
    // A member that missed an earlier restart, and had more than its founder, has other rows under the group's numbers.
    let is_current = |peer: &&Candidate| {
        peer.status.transactions.has_timeline(recorded.position.timeline)
            && !view.record.membership.leaving.contains(peer.id)
    };
    let has_diverged =
        offline.iter().filter(is_current).any(|peer| own.transactions.overrun(&peer.status.transactions) > 0);
    if has_diverged || own.has_origin(OriginKind::Differs) {
        return false;
    }
    let Some(primary) = last_primary(view) else {
        return !offline.iter().filter(is_current).any(|peer| has_strayed(own, peer.status));
    };
    let own_writes = own.transactions.written_by(&own.uuid).difference(&primary.transactions);
    own_writes.is_empty() && own.compare_data(primary) != DataVerdict::Different
}

/// Whether `own` is an older copy of `peer` that was then written to outside the group.
fn has_strayed(own: &GroupStatus, peer: &GroupStatus) -> bool {
    let own_writes = own.transactions.written_by(&own.uuid).difference(&peer.transactions);
    let own_history = own.transactions.difference(&own_writes);
    let peer_history = peer.transactions.difference(&peer.transactions.written_by(&peer.uuid));
    let is_older = own_history.missing_from(&peer.transactions) == 0 && peer_history.missing_from(&own_history) > 0;
    is_older && !own_writes.is_empty()
}

/// Whether `own` has every transaction of every clean member.
fn covers_all(own: &GroupStatus, clean: &[Candidate]) -> bool {
    clean.iter().all(|peer| peer.status.transactions.missing_from(&own.transactions) == 0)
}

fn rejections(view: &GroupView, own: Candidate, clean: &[Candidate]) -> Vec<CandidateRejection> {
    let mut reasons = Vec::new();
    if let Some(info) = view.info(own.id).filter(|info| !info.permitted) {
        reasons.push(CandidateRejection::Forbidden(info.jurisdiction));
    }
    // Before the first start, nothing tells which of two members with different tables holds the database.
    if view.record.sample.is_none()
        && own.status.data.is_some_and(|data| data.has_tables)
        && let Some(origin) = own.status.origin()
        && let Some(other) = clean.iter().filter_map(|peer| peer.status.origin()).find(|other| other.id != origin.id)
    {
        reasons.push(CandidateRejection::OtherSystem { actual: origin.id, expected: other.id });
        return reasons;
    }
    let largest = clean.iter().map(|peer| &peer.status.transactions).max_by_key(|set| set.len());
    let errant = largest.map_or(0, |largest| own.status.transactions.missing_from(largest));
    if errant > 0 {
        reasons.push(CandidateRejection::Errant(errant));
    } else if !covers_all(own.status, clean) {
        reasons.push(CandidateRejection::NotInGroup);
    }
    reasons
}
