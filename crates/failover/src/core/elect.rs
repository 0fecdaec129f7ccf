//! Elects the next primary, and records why each other member was rejected.
//!
//! A switchover promotes its target only if that has all of the old primary's WAL. If the old primary is lost first,
//! the eligible member with the most WAL is promoted, and the target only among equals. With asynchronous replication,
//! the target of `promote --to` is preferred even if it is behind. After a failed promotion, the most WAL wins.
//!
//! An asynchronous failover records its possible loss as a time. It also records an estimate in bytes, which a
//! last-moment burst can exceed.

use super::facts::{AgentStatus, MemberFacts, PostgresState, ReplicaStatus};
use super::{FailoverQuery, fence};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseRecord, Epoch, FailoverBlocker, Health, LossBound, MemberId, MemberSet,
    MilliRps, Millis, Mono, PrimarySample, PromotionDecision, WalPosition, Wall,
};

/// How long an old primary has to report where its WAL ends, once it has stopped sending it.
const AFTER_DRAIN: Millis = Millis(3_000);
/// How much longer than the other members the last primary has to report its position after a restore of the store.
const AFTER_RESTORE: Millis = Millis(10_000);

pub(crate) enum Election {
    Chosen(PromotionDecision),
    /// More responses may arrive until this time.
    Wait(Mono),
    /// No member can be chosen, and waiting will not help.
    Blocked(FailoverBlocker),
}

/// The ranking criteria, most significant first. Every ranked candidate already has the data that must not be lost.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CandidateRank {
    /// An operator chose it when the primary was already down, and so accepted what it lacks.
    is_manual_choice: bool,
    /// Set if writes may be lost. Keeping more writes then outranks health, and also the target of a switchover, which
    /// was requested on the promise that nothing is lost.
    retained: Option<WalPosition>,
    /// An operator requested it as the switchover target.
    is_target: bool,
    /// It is the old primary, which stays if the switchover target cannot take over.
    is_old_primary: bool,
    /// Neither slow nor returning errors.
    healthy: bool,
    position: Option<WalPosition>,
}
impl CandidateRank {
    /// `lossless` means that every candidate has all acknowledged writes.
    fn of(query: &FailoverQuery, member: &MemberFacts, lossless: bool) -> Self {
        let position = replica(query, member).ok().and_then(|r| r.position());
        let is_old_primary = query.record.switchover_target.is_some() && query.record.primary == Some(member.id);
        let is_target = switchover_target(query) == Some(member.id);
        Self {
            is_manual_choice: is_target && query.record.notes.manual_failover == Some(query.record.stamp),
            retained: if lossless { None } else { position },
            is_target,
            is_old_primary,
            healthy: member.health == Health::Healthy,
            position,
        }
    }
}

/// Evaluates every member once the fence is proven, and chooses the best unrejected one of `candidates`.
pub(crate) fn elect(query: &FailoverQuery, candidates: Option<MemberSet>) -> Election {
    let wait_ends = query.since + query.times.wait();
    let deadline = response_deadline(query);
    let wait_or_block = |blocker: FailoverBlocker| match query.now {
        now if now < wait_ends => Election::Wait(wait_ends),
        now if now < deadline => Election::Wait(deadline),
        _ => Election::Blocked(blocker),
    };
    if fence::awaits_proxies(query) {
        return wait_or_block(FailoverBlocker::ProxiesUnconfirmed(fence::unconfirmed_proxies(query)));
    }
    let furthest = match furthest(query) {
        Ok(furthest) => furthest,
        Err(blocker) => return wait_or_block(blocker),
    };
    let evaluated: Vec<(MemberId, Vec<CandidateRejection>)> =
        query.facts.members.iter().map(|member| (member.id, rejections(query, member, furthest))).collect();
    let wanted = || evaluated.iter().filter(|(id, _)| candidates.is_none_or(|candidates| candidates.contains(*id)));
    let recovery_deadline = deadline + AFTER_RESTORE;
    if query.now < recovery_deadline && wanted().any(|(id, reasons)| is_recovering_primary(query, *id, reasons)) {
        return Election::Wait(recovery_deadline);
    }
    let unrejected = wanted().filter(|(_, reasons)| reasons.is_empty()).filter_map(|(id, _)| query.facts.member(*id));
    // An unbounded accepted loss also admits the members that are behind the furthest one.
    let lossless = furthest.is_some() && query.facts.loss_accepted(query.record.stamp) != Some(LossBound::Unbounded);
    // Among equals the first is preferred, but `max_by_key` returns the last.
    let best = unrejected.rev().max_by_key(|member| CandidateRank::of(query, member, lossless));
    // Unless the best position is known, a member that has not responded yet may be better.
    let may_still_respond = |reasons: &[CandidateRejection]| {
        !reasons.is_empty()
            && reasons.iter().all(|r| matches!(r, CandidateRejection::Unresponsive | CandidateRejection::Promised))
    };
    let awaited = |id: MemberId| furthest.is_none() || switchover_target(query) == Some(id);
    let may_learn_more =
        is_target_outdated(query) || wanted().any(|(id, reasons)| awaited(*id) && may_still_respond(reasons));
    let awaits_response = query.now < deadline && may_learn_more;
    if !awaits_response
        && let Some(member) = best
        && let Some(choice) = decision(query, member, lossless, &evaluated)
    {
        return Election::Chosen(choice);
    }
    wait_or_block(FailoverBlocker::NoCandidate(wanted().cloned().collect()))
}

/// Whether this member was the primary before a restore of the store, and lacks only a position to be elected again.
/// The restore has fenced it, so it is the only member that must first recover as from a crash. A restore should move
/// no primary, so it is awaited.
fn is_recovering_primary(query: &FailoverQuery, member: MemberId, reasons: &[CandidateRejection]) -> bool {
    let was_primary = query.record.primary.is_none() && query.facts.last_primary == Some(member);
    let is_temporary = |reason: &CandidateRejection| {
        matches!(reason, CandidateRejection::Unresponsive | CandidateRejection::NoPosition)
    };
    was_primary && !query.record.tried.contains(member) && !reasons.is_empty() && reasons.iter().all(is_temporary)
}

/// The deadline for members to respond.
fn response_deadline(query: &FailoverQuery) -> Mono {
    let usual = query.since + query.times.wait().max(query.times.promise()) + query.limits.response;
    query.facts.draining_at.map_or(usual, |at| usual.max(at + AFTER_DRAIN))
}

/// Whether the switchover target was last read while the old primary was still sending WAL to it.
fn is_target_outdated(query: &FailoverQuery) -> bool {
    let status = switchover_target(query).and_then(|target| query.facts.member(target)?.status);
    query.facts.draining_at.is_some_and(|at| at >= query.since)
        && status.zip(fence::stopped(query)).is_some_and(|(status, stopped)| status.sent_at <= stopped)
}

/// The switchover target, unless it was already tried and failed to become primary.
fn switchover_target(query: &FailoverQuery) -> Option<MemberId> {
    query.record.switchover_target.filter(|target| !query.record.tried.contains(*target))
}

/// Builds the decision for `member`. `lossless` means that it has all acknowledged writes.
fn decision(
    query: &FailoverQuery,
    member: &MemberFacts,
    lossless: bool,
    evaluated: &[(MemberId, Vec<CandidateRejection>)],
) -> Option<PromotionDecision> {
    let position = replica(query, member).ok()?.position()?;
    let branched = query.record.sample.is_some_and(|sample| position.timeline > sample.position.timeline);
    // A timeline started by an earlier candidate looks ahead of all others, but lacks whatever that candidate lacked.
    let last_promotion = query.record.last_promotion.as_ref();
    let failed_promotion = last_promotion.filter(|earlier| branched && query.record.tried.contains(earlier.to));
    let loss = match failed_promotion {
        _ if is_intact_old_primary(query, member.id, position) => DataLoss::Nothing,
        Some(earlier) if earlier.to == member.id || (lossless && earlier.loss == DataLoss::Nothing) => earlier.loss,
        Some(_) => DataLoss::Unknown,
        None if lossless => DataLoss::Nothing,
        None => loss_bound(query, member).unwrap_or(DataLoss::Unknown),
    };
    Some(PromotionDecision {
        epoch: query.record.stamp.epoch,
        from: query.record.primary,
        to: member.id,
        planned: lossless && loss == DataLoss::Nothing && query.record.switchover_target.is_some(),
        proof: fence::proof(query, member, &member.status?)?,
        loss,
        passed_over: evaluated.iter().filter(|(id, _)| *id != member.id).cloned().collect(),
    })
}

/// The writes that `member` may be missing. The old primary may have served for one lease after it was last seen alive.
fn loss_bound(query: &FailoverQuery, member: &MemberFacts) -> Option<DataLoss> {
    // A restored record does not reflect the primary's most recent activity.
    let sample = query.record.primary.and(query.record.sample)?;
    let replica = replica(query, member).ok()?;
    let safe_until = replicated_until(&sample, &replica)?;
    let last_possible_write = last_alive(query, &sample).max(safe_until) + query.times.lease;
    // WAL written after the last sample is estimated from the peak rate, in bytes per second.
    let unrecorded = query.record.peak_rate.saturating_mul((last_possible_write - sample.taken_at).0).div_ceil(1000);
    let bytes = sample.position.lsn.bytes_since(replica.position()?.lsn).saturating_add(unrecorded);
    Some(DataLoss::Bounded { safe_until, span: last_possible_write - safe_until, bytes })
}

/// The rejections that each standby would get if the primary stopped now, based on their last responses. Advisory only.
pub(crate) fn outlook(query: &FailoverQuery) -> Vec<(MemberId, Vec<CandidateRejection>)> {
    let evaluate = |member: &MemberFacts| {
        let mut reasons = static_rejections(query, member);
        if !member.promotable {
            return (member.id, reasons);
        }
        if member.status.is_some_and(|answer| answer.promised) {
            reasons.push(CandidateRejection::Promised);
        }
        reasons.extend(match member.status.map(|answer| answer.postgres) {
            Some(PostgresState::Standby(replica)) => match replica.position() {
                Some(position) => diverged(query, member.id, &replica).or_else(|| lag(query, position, &replica)),
                None => Some(CandidateRejection::NoPosition),
            },
            Some(PostgresState::Stopped | PostgresState::Primary) | None => Some(CandidateRejection::NoPosition),
        });
        (member.id, reasons)
    };
    query.facts.members.iter().filter(|member| Some(member.id) != query.record.primary).map(evaluate).collect()
}

/// The reason no member could succeed a primary that is not fenced yet, as far as that is known in advance.
pub(crate) fn no_successor(query: &FailoverQuery) -> Option<FailoverBlocker> {
    let others = query.facts.members.iter().filter(|member| Some(member.id) != query.record.primary);
    let evaluated: Vec<(MemberId, Vec<CandidateRejection>)> =
        others.map(|member| (member.id, static_rejections(query, member))).collect();
    evaluated.iter().all(|(_, reasons)| !reasons.is_empty()).then_some(FailoverBlocker::NoCandidate(evaluated))
}

/// Blocks the failover of an unreachable primary that still serves on its members' promises, if none of them has enough
/// data to succeed it. A dead primary requests no more promises, so it is fenced once they expire, and an operator can
/// then accept the loss.
pub(crate) fn primary_outruns_standbys(query: &FailoverQuery) -> Option<FailoverBlocker> {
    let mut evaluated = outlook(query);
    evaluated.retain(|(id, _)| query.record.membership.acknowledged.contains(*id));
    let is_alive = |id: MemberId| query.facts.member(id).is_some_and(|member| member.health != Health::Down);
    // `Promised` shows that the primary still asks it for confirmations. Any further rejection makes it unfit.
    let is_promised_and_unfit = |(id, found): &(MemberId, Vec<CandidateRejection>)| {
        is_alive(*id) && found.contains(&CandidateRejection::Promised) && found.len() > 1
    };
    (query.record.sync.quorum == 0 && evaluated.iter().all(is_promised_and_unfit))
        .then_some(FailoverBlocker::NoCandidate(evaluated))
}

/// The most advanced standby that may have acknowledged writes, with its position. `None` if replication is
/// asynchronous or an operator has accepted a loss.
fn furthest(query: &FailoverQuery) -> Result<Option<(MemberId, WalPosition)>, FailoverBlocker> {
    let sync = query.record.sync;
    let position = |id: MemberId| {
        let replica = replica(query, query.facts.member(id)?).ok()?;
        if diverged(query, id, &replica).is_some() || may_have_lost_wal(query.record, id, &replica) {
            return None;
        }
        Some((id, replica.position()?))
    };
    let positions: Vec<(MemberId, WalPosition)> = sync.standbys.iter().filter_map(position).collect();
    if query.record.switchover_target.is_some()
        && let Some(old) = query.record.primary
    {
        // Only the old primary knows where its WAL ends. Wait for it while it is alive, unless the end is otherwise
        // known.
        if let Some(end) = position(old) {
            return Ok(positions.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let is_alive = query.facts.member(old).is_some_and(|member| member.health != Health::Down);
        let must_wait = (sync.quorum == 0 || query.now < response_deadline(query))
            && query.facts.loss_accepted(query.record.stamp).is_none();
        if is_alive && must_wait {
            return Err(FailoverBlocker::TooFewPositions { read: 0, needed: 1, silent: MemberSet::only(old) });
        }
    }
    if may_lose(query) {
        return Ok(None);
    }
    let known = u32::try_from(positions.len()).unwrap_or(u32::MAX);
    let needed = sync.read_quorum();
    if known < needed {
        // Too few standbys have answered, but an old primary that is back with its own WAL has every acknowledged
        // write.
        let old_primary = query.record.primary.and_then(position);
        if let Some(end) = old_primary.filter(|(old, position)| is_intact_old_primary(query, *old, *position)) {
            return Ok(positions.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let silent = sync.standbys.difference(positions.iter().map(|(id, _)| *id).collect::<MemberSet>());
        return Err(FailoverBlocker::TooFewPositions { read: known, needed, silent });
    }
    Ok(positions.into_iter().max_by_key(|(_, position)| *position))
}

/// Whether a standby may have acknowledged writes that it does not have any more (rule 26). A disk that was restored from
/// a backup looks like one that lagged, so the standby's position says nothing about what is on the other members.
#[must_use]
pub fn may_have_lost_wal(record: &DatabaseRecord, member: MemberId, replica: &ReplicaStatus) -> bool {
    let mut recorded = record.sample.map(|sample| sample.position);
    if let Some(recorded) = &mut recorded
        && let Some(acknowledged) = record.notes.departures.position(member)
    {
        recorded.lsn = acknowledged;
    }
    replica.may_be_old_copy && replica.position() < recorded
}

/// Whether the member is the old primary, back with its own WAL, and so has every acknowledged write.
fn is_intact_old_primary(query: &FailoverQuery, member: MemberId, position: WalPosition) -> bool {
    query.record.primary == Some(member) && query.record.sample.is_some_and(|sample| position >= sample.position)
}

/// Whether a bounded loss is allowed: replication is asynchronous, or an operator has accepted one.
fn may_lose(query: &FailoverQuery) -> bool {
    query.record.sync.quorum == 0 || query.facts.loss_accepted(query.record.stamp).is_some()
}

/// All reasons to reject `member`.
fn rejections(
    query: &FailoverQuery,
    member: &MemberFacts,
    furthest: Option<(MemberId, WalPosition)>,
) -> Vec<CandidateRejection> {
    let mut reasons = static_rejections(query, member);
    if !member.promotable || reasons.contains(&CandidateRejection::Unacknowledged) {
        // Its responses prove nothing, so there is no need to evaluate them.
        return reasons;
    }
    match replica(query, member) {
        Err(rejection) => reasons.push(rejection),
        Ok(replica) => {
            reasons.extend(diverged(query, member.id, &replica));
            reasons.extend(match (replica.position(), furthest) {
                (None, _) => Some(CandidateRejection::NoPosition),
                (Some(position), Some((of, furthest))) => behind(position, of, furthest),
                (Some(position), None) if may_lose(query) && !is_intact_old_primary(query, member.id, position) => {
                    lag(query, position, &replica)
                }
                (Some(_), None) => None,
            });
        }
    }
    if query.facts.loss_accepted(query.record.stamp) == Some(LossBound::Unbounded) {
        reasons.retain(|r| !r.is_overridable());
    }
    reasons
}

/// The reasons to reject `member` that do not depend on its WAL.
fn static_rejections(query: &FailoverQuery, member: &MemberFacts) -> Vec<CandidateRejection> {
    let acknowledged = query.record.membership.acknowledged.contains(member.id);
    let found = [
        (!member.permitted).then_some(CandidateRejection::Forbidden(member.jurisdiction)),
        matches!(member.health, Health::Down | Health::Unknown).then_some(CandidateRejection::Unhealthy(member.health)),
        (!member.promotable).then_some(CandidateRejection::NeverPromoted),
        (member.promotable && !acknowledged).then_some(CandidateRejection::Unacknowledged),
        lacks_capacity(member.capacity, query.facts.load),
    ];
    found.into_iter().flatten().collect()
}

pub(super) fn lacks_capacity(capacity: Option<MilliRps>, load: Option<MilliRps>) -> Option<CandidateRejection> {
    match (capacity, load) {
        (Some(capacity), Some(needs)) => (capacity < needs).then_some(CandidateRejection::TooSmall { capacity, needs }),
        (None, _) | (_, None) => Some(CandidateRejection::CapacityUnknown),
    }
}

/// The member's replication status, if it was reported after the fence was proven.
fn replica(query: &FailoverQuery, member: &MemberFacts) -> Result<ReplicaStatus, CandidateRejection> {
    let sealed = |status: &AgentStatus| status.seen.follows(query.record.stamp);
    let answer = member.status.filter(sealed).ok_or(CandidateRejection::Unresponsive)?;
    // It would refuse to become primary.
    if answer.promised {
        return Err(CandidateRejection::Promised);
    }
    if fence::proof(query, member, &answer).is_none() {
        return Err(CandidateRejection::Unresponsive);
    }
    match answer.postgres {
        PostgresState::Standby(replica) => Ok(replica),
        PostgresState::Stopped | PostgresState::Primary => Err(CandidateRejection::NoPosition),
    }
}

/// Checks whether its WAL belongs to a different history from the primary's.
fn diverged(query: &FailoverQuery, member: MemberId, replica: &ReplicaStatus) -> Option<CandidateRejection> {
    let Some(sample) = query.record.sample else { return Some(CandidateRejection::NothingRecorded) };
    if replica.system_id != sample.system_id {
        return Some(CandidateRejection::OtherSystem { actual: replica.system_id, expected: sample.system_id });
    }
    let actual = replica.timeline;
    let expected = sample.position.timeline;
    let may_be_behind = actual < expected && query.record.sync.quorum > 0;
    let is_acceptable =
        actual == expected || may_be_behind || (actual > expected && is_explained(query, member, actual));
    if is_acceptable { None } else { Some(CandidateRejection::OtherTimeline { actual, expected }) }
}

/// Whether one of Tidegate's promotions, and not a manual one, started this timeline beyond the recorded one.
///
/// A candidate that was promoted but never served starts a timeline with its epoch's number, which no other member
/// follows. After a store restore, the record does not know the latest timeline.
fn is_explained(query: &FailoverQuery, member: MemberId, timeline: u32) -> bool {
    let record = query.record;
    let epoch = Epoch(timeline.into());
    let used_by_other = record.last_promotion.as_ref().is_some_and(|promotion| {
        promotion.epoch == epoch && promotion.to != member && record.tried.contains(promotion.to)
    });
    epoch < record.stamp.epoch && !used_by_other && (record.tried.contains(member) || record.primary.is_none())
}

/// Checks whether a standby at `position` may be missing writes that the member `of`, at `furthest`, acknowledged.
fn behind(position: WalPosition, of: MemberId, furthest: WalPosition) -> Option<CandidateRejection> {
    let bytes = if position.timeline == furthest.timeline { furthest.lsn.bytes_since(position.lsn) } else { 0 };
    (position < furthest).then_some(CandidateRejection::Behind { of, bytes })
}

/// The age of a standby's latest heartbeat when the primary was last seen alive, by the primary's clock. `None` if it
/// has no heartbeat.
#[must_use]
pub fn behind_by(sample: &PrimarySample, alive: Wall, replica: &ReplicaStatus) -> Option<Millis> {
    replicated_until(sample, replica).map(|newest| alive - newest)
}

/// When the primary was last seen alive, by its own clock.
fn last_alive(query: &FailoverQuery, sample: &PrimarySample) -> Wall {
    query.facts.alive.max(query.record.notes.alive).map_or(sample.taken_at, |seen| seen.max(sample.taken_at))
}

/// The time before which the standby has everything that the primary wrote.
fn replicated_until(sample: &PrimarySample, replica: &ReplicaStatus) -> Option<Wall> {
    // Received WAL counts even if it is not replayed yet, so the recorded position can be more informative than the
    // heartbeat row.
    let has_reached_sample = replica.position().is_some_and(|position| position >= sample.position);
    let recorded = has_reached_sample.then_some(sample.taken_at);
    // A heartbeat from before that position with a later timestamp means that the clock was set back, so ignore it.
    let heartbeat = replica.heartbeat.filter(|heartbeat| has_reached_sample || *heartbeat <= sample.taken_at);
    heartbeat.max(recorded)
}

/// The largest lag at which a standby is promoted without an operator's consent.
fn automatic_lag_limit(query: &FailoverQuery) -> Millis {
    let lag_max = query.limits.lag;
    if query.record.sync.quorum > 0 {
        return lag_max;
    }
    // The primary may serve for one more lease after it was last seen, and those writes are lost too.
    let lease = query.times.lease;
    let within_lag_max = Millis(lag_max.0.saturating_sub(lease.0));
    // With a small `lagMax`, that would leave too little for a healthy standby, and block every failover.
    within_lag_max.max(lag_max.min(lease))
}

/// Checks whether it is missing too much of what the primary wrote before it was last seen alive.
fn lag(query: &FailoverQuery, position: WalPosition, replica: &ReplicaStatus) -> Option<CandidateRejection> {
    let sample = query.record.sample?;
    let limit = |default: Millis| match query.facts.loss_accepted(query.record.stamp) {
        Some(LossBound::UpTo(bound)) => bound,
        Some(LossBound::Unbounded) | None => default,
    };
    let alive = last_alive(query, &sample);
    let age = alive - sample.taken_at;
    let age_limit = limit(query.limits.record_age);
    if age > age_limit {
        return Some(CandidateRejection::RecordTooOld { age, limit: age_limit });
    }
    let Some(lag) = behind_by(&sample, alive, replica) else { return Some(CandidateRejection::LagUnknown) };
    let limit = limit(automatic_lag_limit(query));
    let bytes = sample.position.lsn.bytes_since(position.lsn);
    (lag > limit).then_some(CandidateRejection::Lagging { lag, limit, bytes })
}
