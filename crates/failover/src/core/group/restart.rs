//! Chooses the member from which a dissolved group is started again.

use super::{GroupState, GroupStatus, GroupView, GtidSet};
use tidegate_domain::{
    CandidateRejection, FailoverBlocker, Lsn, MemberId, MemberSet, PrimarySample, WalPosition, Wall,
};

/// Identifies a server's data: a hash of its `server_uuid`, and how many transactions it has.
pub(super) fn fingerprint(own: &GroupStatus) -> PrimarySample {
    let system_id = own.uuid.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    PrimarySample {
        position: WalPosition { timeline: 0, lsn: Lsn(own.transactions.len()) },
        system_id,
        taken_at: Wall(0),
    }
}

/// The last primary's status, if its data directory is still the one that was opened.
fn last_primary<'a>(view: &GroupView<'a>) -> Option<&'a GroupStatus> {
    let own = view.status(view.record.primary?)?;
    let recorded = view.record.sample?;
    let current = fingerprint(own);
    (current.system_id == recorded.system_id && current.position >= recorded.position).then_some(own)
}

/// The *founder*: the member from which to start the group again, or the reason why none qualifies.
///
/// `None` while a group may exist, or while a silent member may hold acknowledged writes that no other has.
///
/// Only members that were opened have acknowledged writes. If the last primary still has everything that the others have,
/// a majority that includes those members is enough. Otherwise all must answer. They must be offline, and sealed so that no
/// earlier command can still start a group.
pub(super) fn founder(view: &GroupView) -> Option<Result<MemberId, FailoverBlocker>> {
    let has_group = view.ids().any(|id| matches!(view.state(id), Some(GroupState::Joining | GroupState::Online)));
    if has_group || view.record.is_serving() {
        return None;
    }
    let is_offline = |id: &MemberId| view.state(*id) == Some(GroupState::Offline) && view.is_sealed(*id);
    let offline: Vec<_> = view.ids().filter(is_offline).filter_map(|id| Some((id, view.status(id)?))).collect();
    let primary = last_primary(view);
    // What another member wrote by itself was never the group's. That member stays out until it is rebuilt.
    let is_clean = |own: &GroupStatus| {
        primary
            .is_none_or(|primary| own.transactions.written_by(&own.uuid).difference(&primary.transactions).is_empty())
    };
    let clean = || offline.iter().filter(|(_, own)| is_clean(own)).map(|(id, own)| (*id, &own.transactions));
    // Whether `set` has every transaction of every clean member.
    let covers_all = |set: &GtidSet| clean().all(|(_, own)| own.difference(set).is_empty());
    let needed = if primary.is_some_and(|primary| covers_all(&primary.transactions)) {
        view.record.tried.union(view.record.primary.into_iter().collect())
    } else {
        view.voters()
    };
    let present: MemberSet = offline.iter().map(|(id, _)| *id).collect();
    if !view.is_majority(present) || !needed.intersection(view.voters()).is_subset(present) {
        return None;
    }
    let (_, largest) = clean().max_by_key(|(_, set)| set.len())?;
    let mut evaluated = Vec::new();
    for (id, own) in clean() {
        let Some(info) = view.info(id) else { continue };
        let mut reasons = Vec::new();
        if !info.permitted {
            reasons.push(CandidateRejection::Forbidden(info.jurisdiction));
        }
        let errant = own.difference(largest).len();
        if errant > 0 {
            reasons.push(CandidateRejection::Errant(errant));
        } else if !covers_all(own) {
            reasons.push(CandidateRejection::NotInGroup);
        }
        evaluated.push((id, reasons));
    }
    let complete = evaluated.iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| *id);
    // `false` sorts first, so the last primary is preferred.
    let founder = complete.min_by_key(|id| Some(*id) != view.record.primary);
    Some(founder.ok_or(FailoverBlocker::NoCandidate(evaluated)))
}
